//! The parser of JSON (RFC 8259), with limits on depth, values and numbers.

use std::fmt;

use super::{Number, Object, Value};
use crate::limits::{JSON_DEPTH_MAX, NUMBER_BYTES_MAX, RECORD_ITEMS_MAX};
use crate::{RecordError, SchemaError};

/// The largest exponent of a number, so that computations with exponents cannot overflow.
pub(super) const EXPONENT_MAX: i64 = 999_999_999;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How deeply arrays and objects may be nested. The parser and the methods of [`Value`] recurse that deep.
    pub depth_max: usize,
    pub values_max: usize,
    /// Whether `//` and `/* */` count as white space, as in Avro's schema files.
    pub comments: bool,
    /// Whether half a surrogate pair is an error. Otherwise it becomes U+FFFD.
    pub is_lossless: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { depth_max: JSON_DEPTH_MAX, values_max: RECORD_ITEMS_MAX, comments: false, is_lossless: false }
    }
}

/// Why a text is not accepted as JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The first line is 1.
    pub line: usize,
    /// In characters. The first is 1.
    pub column: usize,
    pub cause: String,
    /// The text is beyond a limit, and may be valid.
    pub is_limit: bool,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.is_limit { "JSON beyond a limit" } else { "invalid JSON" };
        write!(f, "{what} at line {}, column {}: {}", self.line, self.column, self.cause)
    }
}

impl std::error::Error for Error {}

impl From<Error> for SchemaError {
    fn from(error: Error) -> Self {
        if error.is_limit { Self::TooLarge(error.to_string()) } else { Self::Invalid(error.to_string()) }
    }
}

impl From<Error> for RecordError {
    fn from(error: Error) -> Self {
        Self::new(error.to_string())
    }
}

/// Parses a text that holds exactly one value. An escaped half of a surrogate pair without its partner becomes U+FFFD.
pub fn parse(text: &str) -> Result<Value, Error> {
    parse_with(text, Options::default())
}

pub fn parse_with(text: &str, options: Options) -> Result<Value, Error> {
    let mut parser = Parser { text, at: 0, values: 0, options };
    let value = parser.value(0)?;
    match parser.next_token()? {
        None => Ok(value),
        Some(_) => Err(parser.expected("the end of the text")),
    }
}

struct Parser<'a> {
    text: &'a str,
    /// The position in bytes. It is always at the start of a character.
    at: usize,
    values: usize,
    options: Options,
}

impl Parser<'_> {
    fn value(&mut self, depth: usize) -> Result<Value, Error> {
        let first = self.next_token()?;
        self.values += 1;
        if self.values > self.options.values_max {
            return Err(self.limit("it has more than", self.options.values_max, "values"));
        }
        match first {
            Some(b'{' | b'[') if depth >= self.options.depth_max => {
                Err(self.limit("it is nested more than", self.options.depth_max, "levels deep"))
            }
            Some(b'{') => self.object(depth + 1),
            Some(b'[') => self.array(depth + 1),
            Some(b'"') => self.string().map(Value::String),
            Some(b'-' | b'0'..=b'9') => self.number().map(Value::Number),
            _ if self.take("true") => Ok(Value::Bool(true)),
            _ if self.take("false") => Ok(Value::Bool(false)),
            _ if self.take("null") => Ok(Value::Null),
            _ => Err(self.expected("a value")),
        }
    }

    fn object(&mut self, depth: usize) -> Result<Value, Error> {
        let mut members = Vec::new();
        while self.has_item(members.is_empty(), b'}')? {
            if self.next_token()? != Some(b'"') {
                return Err(self.expected("a key in double quotes"));
            }
            let key = self.string()?;
            if self.next_token()? != Some(b':') {
                return Err(self.expected("':'"));
            }
            self.at += 1;
            members.push((key, self.value(depth)?));
        }
        Ok(Value::Object(Object::new(members)))
    }

    fn array(&mut self, depth: usize) -> Result<Value, Error> {
        let mut items = Vec::new();
        while self.has_item(items.is_empty(), b']')? {
            items.push(self.value(depth)?);
        }
        items.shrink_to_fit();
        Ok(Value::Array(items))
    }

    /// Passes the opening bracket or the comma before an item, or else the closing bracket.
    fn has_item(&mut self, is_first: bool, close: u8) -> Result<bool, Error> {
        self.at += usize::from(is_first);
        let token = self.next_token()?;
        if token == Some(close) {
            self.at += 1;
            return Ok(false);
        }
        if !is_first && !self.take(",") {
            return Err(self.expected(if close == b']' { "',' or ']'" } else { "',' or '}'" }));
        }
        Ok(true)
    }

    fn string(&mut self) -> Result<String, Error> {
        self.at += 1;
        let mut string = String::new();
        loop {
            let start = self.at;
            while self.peek().is_some_and(|byte| !matches!(byte, 0..0x20 | b'"' | b'\\')) {
                self.at += 1;
            }
            string.push_str(&self.text[start..self.at]);
            match self.peek() {
                Some(b'"') => break,
                Some(b'\\') => string.push(self.escape()?),
                Some(_) => return Err(self.expected("'\"', or an escape such as \\n for a control character")),
                None => return Err(self.expected("'\"'")),
            }
        }
        self.at += 1;
        Ok(string)
    }

    fn escape(&mut self) -> Result<char, Error> {
        if let Some(unit) = self.utf16_unit() {
            self.at += 6;
            let low =
                self.utf16_unit().filter(|low| (0xd800..0xdc00).contains(&unit) && (0xdc00..0xe000).contains(low));
            self.at += if low.is_some() { 6 } else { 0 };
            let decoded = char::decode_utf16([unit].into_iter().chain(low)).next().and_then(Result::ok);
            let replacement = (!self.options.is_lossless).then_some(char::REPLACEMENT_CHARACTER);
            return decoded.or(replacement).ok_or_else(|| self.expected("both halves of a surrogate pair"));
        }
        self.at += 1;
        let char = match self.peek() {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            _ => return Err(self.expected("an escape such as \\\\, \\n or \\u00e4 after the backslash")),
        };
        self.at += 1;
        Ok(char)
    }

    /// The value of a `\uXXXX` at the position.
    fn utf16_unit(&self) -> Option<u16> {
        let digits = self.text[self.at..].strip_prefix("\\u")?.get(..4)?;
        u16::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
    }

    fn number(&mut self) -> Result<Number, Error> {
        let start = self.at;
        self.take("-");
        if !self.take("0") {
            self.digits()?;
        }
        if self.take(".") {
            self.digits()?;
        }
        if self.take("e") || self.take("E") {
            _ = self.take("+") || self.take("-");
            if !self.digits()?.parse().is_ok_and(|exponent: i64| exponent <= EXPONENT_MAX) {
                return Err(self.limit("an exponent has more than", 9, "digits"));
            }
        }
        if self.at - start > NUMBER_BYTES_MAX {
            return Err(self.limit("a number has more than", NUMBER_BYTES_MAX, "characters"));
        }
        Ok(Number(self.text[start..self.at].into()))
    }

    fn digits(&mut self) -> Result<&str, Error> {
        let start = self.at;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        if self.at == start { Err(self.expected("a digit")) } else { Ok(&self.text[start..self.at]) }
    }

    /// Passes white space, and returns the byte after it.
    fn next_token(&mut self) -> Result<Option<u8>, Error> {
        loop {
            match self.peek() {
                Some(b' ' | b'\t' | b'\n' | b'\r') => self.at += 1,
                Some(b'/') if self.options.comments && self.take("//") => {
                    let rest = &self.text[self.at..];
                    self.at += rest.find(['\n', '\r']).unwrap_or(rest.len());
                }
                Some(b'/') if self.options.comments && self.take("/*") => match self.text[self.at..].find("*/") {
                    Some(length) => self.at += length + 2,
                    None => return Err(self.error("the comment does not end".to_owned(), false)),
                },
                token => return Ok(token),
            }
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline]
    fn take(&mut self, token: &str) -> bool {
        let is_next = self.text.as_bytes()[self.at..].starts_with(token.as_bytes());
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    #[cold]
    fn expected(&self, what: &str) -> Error {
        let cause = match self.text[self.at..].chars().next() {
            Some(found) => format!("expected {what}, found {found:?}"),
            None => format!("expected {what}, but the text ends"),
        };
        self.error(cause, false)
    }

    #[cold]
    fn limit(&self, what: &str, limit: usize, unit: &str) -> Error {
        self.error(format!("{what} {limit} {unit}"), true)
    }

    fn error(&self, cause: String, is_limit: bool) -> Error {
        let before = &self.text[..self.at];
        let line = 1 + before.matches('\n').count();
        let column = 1 + before.chars().rev().take_while(|&char| char != '\n').count();
        Error { line, column, cause, is_limit }
    }
}
