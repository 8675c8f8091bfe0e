//! The tokens of a `.proto` file, and the parts of its grammar that declare nothing: names, numbers, strings and options.

use super::file::{Declarations, Setting, Value, check_depth, is_identifier};
use super::literals;
use crate::SchemaError;
use crate::limits::PROTOBUF_NAME_BYTES_MAX;
use crate::text::excerpt;

type Result<T> = std::result::Result<T, SchemaError>;

pub struct Tokens<'a> {
    text: &'a str,
    /// The next token: a word, a number, a string with its quotes, or one other character. It is empty at the end.
    pub next: &'a str,
    /// Where `next` begins.
    at: usize,
    pub declarations: &'a mut Declarations,
}

impl<'a> Tokens<'a> {
    pub fn new(text: &'a str, declarations: &'a mut Declarations) -> Result<Self> {
        let mut tokens = Self { text, next: "", at: 0, declarations };
        tokens.take()?;
        Ok(tokens)
    }

    /// Returns the next token and moves past it.
    pub fn take(&mut self) -> Result<&'a str> {
        let taken = self.next;
        match scan(self.text, self.at + taken.len()) {
            Ok(token) => (self.at, self.next) = token,
            Err((at, cause)) => {
                self.at = at;
                return Err(self.error(cause));
            }
        }
        Ok(taken)
    }

    /// The token after the next one.
    pub fn second(&self) -> &'a str {
        scan(self.text, self.at + self.next.len()).map_or("", |(_, token)| token)
    }

    /// Moves past the next token if it is this one.
    pub fn accept(&mut self, token: &str) -> Result<bool> {
        if self.next == token { self.take().map(|_| true) } else { Ok(false) }
    }

    pub fn expect(&mut self, token: &str) -> Result<()> {
        if self.accept(token)? { Ok(()) } else { Err(self.expected(&format!("\"{token}\""))) }
    }

    pub fn expected(&self, what: &str) -> SchemaError {
        let found = match self.next {
            "" => "the end of the text".to_owned(),
            string if self.is_string() => excerpt(string).into_owned(),
            other if other.is_ascii() => format!("\"{}\"", excerpt(other)),
            other => format!("the character {}", other.escape_unicode()),
        };
        self.error(&format!("expected {what}, found {found}"))
    }

    /// An error at the next token.
    pub fn error(&self, cause: &str) -> SchemaError {
        let before = &self.text[..self.at];
        let line = 1 + before.bytes().filter(|&byte| byte == b'\n').count();
        let column = 1 + before.chars().rev().take_while(|&char| char != '\n').count();
        SchemaError::Invalid(format!("invalid Protobuf at line {line}, column {column}: {cause}"))
    }

    pub fn identifier(&mut self, what: &str) -> Result<String> {
        if is_identifier(self.next) { self.take().map(str::to_owned) } else { Err(self.expected(what)) }
    }

    /// Identifiers with dots between them, and perhaps one before them.
    pub fn dotted_name(&mut self, what: &str) -> Result<String> {
        let mut name = String::from(if self.accept(".")? { "." } else { "" });
        loop {
            name += if is_name_part(self.next) { self.take()? } else { return Err(self.expected(what)) };
            check_name(name.strip_prefix('.').unwrap_or(&name))?;
            if !self.accept(".")? {
                return Ok(name);
            }
            name.push('.');
        }
    }

    pub fn integer(&mut self, what: &str) -> Result<i32> {
        let sign = if self.accept("-")? { -1 } else { 1 };
        let value = literals::integer(self.next).and_then(|value| i32::try_from(sign * value).ok());
        let value = value.ok_or_else(|| self.expected(what))?;
        self.take().map(|_| value)
    }

    pub fn is_string(&self) -> bool {
        self.next.starts_with(['"', '\''])
    }

    /// One string, or several that follow each other.
    fn bytes(&mut self) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while self.is_string() {
            let part = literals::unescape(&self.next[1..self.next.len() - 1]);
            bytes.append(
                &mut part.ok_or_else(|| self.error("the string has an invalid escape; write a backslash as \\\\"))?,
            );
            self.take()?;
        }
        Ok(bytes)
    }

    pub fn string(&mut self, what: &str) -> Result<String> {
        if !self.is_string() {
            return Err(self.expected(&format!("{what} in quotes")));
        }
        String::from_utf8(self.bytes()?).map_err(|_| self.error(&format!("{what} is not valid UTF-8")))
    }

    /// `name = value`
    pub fn setting(&mut self) -> Result<Setting> {
        let mut name = Vec::new();
        loop {
            self.declarations.add()?;
            if self.accept("(")? {
                name.push(format!("({})", self.dotted_name("the name of an option")?));
                self.expect(")")?;
            } else {
                name.push(self.identifier("the name of an option")?);
            }
            check_depth("the values of an option", name.len())?;
            if !self.accept(".")? {
                break;
            }
        }
        self.expect("=")?;
        let value = self.value_or_list(name.len())?;
        Ok(Setting { name, value })
    }

    fn value_or_list(&mut self, depth: usize) -> Result<Value> {
        if !self.accept("[")? {
            return self.value(depth);
        }
        let mut items = Vec::new();
        while !self.accept("]")? {
            items.push(self.value(depth)?);
            if self.next != "]" {
                self.expect(",")?;
            }
        }
        Ok(Value::List(items))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        check_depth("the values of an option", depth)?;
        self.declarations.add()?;
        if self.is_string() {
            return self.bytes().map(Value::Text);
        }
        if let "{" | "<" = self.next {
            let end = if self.take()? == "{" { "}" } else { ">" };
            return self.members(end, depth).map(Value::Message);
        }
        let sign = if self.accept("-")? { "-" } else { "" };
        if !is_identifier(self.next) && literals::float(self.next).parse::<f64>().is_err() {
            return Err(self.expected("a value"));
        }
        Ok(Value::Word([sign, self.take()?].concat()))
    }

    fn members(&mut self, end: &str, depth: usize) -> Result<Vec<(String, Value)>> {
        let mut members = Vec::new();
        while !self.accept(end)? {
            self.declarations.add()?;
            let key = if self.accept("[")? {
                let mut name = self.dotted_name("the name of an extension")?;
                if self.accept("/")? {
                    name = format!("{name}/{}", self.dotted_name("the name of a message")?);
                }
                self.expect("]")?;
                format!("[{name}]")
            } else {
                self.identifier(&format!("the name of a field or \"{end}\""))?
            };
            if !self.accept(":")? && !matches!(self.next, "{" | "<" | "[") {
                return Err(self.expected("\":\""));
            }
            members.push((key, self.value_or_list(depth + 1)?));
            _ = self.accept(",")? || self.accept(";")?;
        }
        Ok(members)
    }
}

/// Refuses a long name, because the full names of all declarations in a package or message repeat it.
pub fn check_name(name: &str) -> Result<()> {
    if name.len() <= PROTOBUF_NAME_BYTES_MAX {
        return Ok(());
    }
    Err(SchemaError::TooLarge(format!(
        "the name {} has more than {PROTOBUF_NAME_BYTES_MAX} bytes; use shorter names",
        excerpt(name)
    )))
}

/// The first token at or after `at` with its position, or the position and the cause of a fault.
fn scan(text: &str, mut at: usize) -> std::result::Result<(usize, &str), (usize, &'static str)> {
    let bytes = text.as_bytes();
    loop {
        at += match &bytes[at..] {
            [b' ' | b'\t'..=b'\r', ..] => 1,
            [b'/', b'/', ..] => text[at..].find('\n').unwrap_or(text.len() - at),
            [b'/', b'*', ..] => {
                4 + text[at + 2..].find("*/").ok_or((at, "the comment has no end; close it with */"))?
            }
            _ => break,
        };
    }
    let rest = &bytes[at..];
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let mut length = 1;
    match rest {
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let is_sign = |index: usize| matches!(rest[index - 1..=index], [b'e' | b'E', b'+' | b'-']);
            while rest.get(length).is_some_and(|&byte| is_word(byte) || byte == b'.' || is_sign(length)) {
                length += 1;
            }
        }
        [quote @ (b'"' | b'\''), ..] => loop {
            match rest.get(length) {
                None | Some(b'\n') => return Err((at, "the string has no closing quote in its line")),
                Some(b'\\') => length += 2,
                Some(byte) if byte == quote => break length += 1,
                Some(_) => length += 1,
            }
        },
        [first, ..] if is_word(*first) => {
            length = rest.iter().take_while(|&&byte| is_word(byte) || byte == b'-').count()
        }
        _ => length = text[at..].chars().next().map_or(0, char::len_utf8),
    }
    Ok((at, &text[at..at + length]))
}

/// A part of a package or of a reference to a type. Unlike `protoc`, other registries accept hyphens there.
pub fn is_name_part(text: &str) -> bool {
    is_identifier(&text.replace('-', "0"))
}
