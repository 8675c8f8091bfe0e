//! Java's login configurations (JAAS): the value of `sasl.jaas.config`, and files with sections.

use std::collections::BTreeMap;
use std::mem::take;

/// A login module: `CLASS required name="value" …;`. It has no `Debug`, since it contains passwords.
pub struct Module {
    /// The name before the braces in a file. Otherwise empty.
    pub section: String,
    pub class: String,
    pub options: BTreeMap<String, String>,
}

/// Reads all modules. It accepts any text: callers report the options that they miss.
pub fn parse(text: &str) -> Vec<Module> {
    let (mut modules, mut section) = (Vec::new(), "");
    let (mut first_word, mut options) = (None, BTreeMap::new());
    let mut rest = text;
    loop {
        rest = without_blanks(rest);
        let next = rest.chars().next();
        match next {
            Some('{') => section = first_word.take().unwrap_or_default(),
            None | Some(';' | '}') => {
                let (class, options) = (first_word.take().unwrap_or_default(), take(&mut options));
                if !class.is_empty() || !BTreeMap::is_empty(&options) {
                    modules.push(Module { section: section.to_owned(), class: class.to_owned(), options });
                }
            }
            Some(_) => {
                let (word, behind) = until(rest, "{};=");
                rest = behind;
                if let Some(behind) = behind.trim_start().strip_prefix('=') {
                    let (value, behind) = value(behind.trim_start());
                    options.insert(word.to_owned(), value);
                    rest = behind;
                } else {
                    first_word.get_or_insert(word);
                }
                continue;
            }
        }
        let Some(behind) = rest.get(1..) else { return modules };
        rest = behind;
    }
}

/// Whether the text begins like a file: with a name and a brace.
pub(super) fn begins_with_section(text: &str) -> bool {
    let (name, rest) = until(without_blanks(text), "{};=");
    !name.is_empty() && without_blanks(rest).starts_with('{')
}

/// Skips white space and comments.
fn without_blanks(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let end = match text.get(..2) {
            Some("//") => "\n",
            Some("/*") => "*/",
            _ => return text,
        };
        text = text.split_once(end).map_or("", |(_, behind)| behind);
    }
}

/// Splits a text at the first white space, or at one of these characters.
fn until<'a>(text: &'a str, ends: &str) -> (&'a str, &'a str) {
    text.split_at(text.find(|c: char| c.is_whitespace() || ends.contains(c)).unwrap_or(text.len()))
}

/// The value at the beginning of a text, and what is behind it. It is quoted if it contains spaces.
fn value(text: &str) -> (String, &str) {
    if let Some(quote) = text.chars().next().filter(|first| matches!(first, '"' | '\'')) {
        return quoted(&text[1..], quote);
    }
    let (value, behind) = until(text, ";");
    (value.to_owned(), behind)
}

/// The text up to a quotation mark, with the escapes of Java's `StreamTokenizer`, and what is behind it.
fn quoted(text: &str, quote: char) -> (String, &str) {
    let mut value = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next().filter(|character| *character != quote) {
        let escaped = if character == '\\' { characters.next() } else { None };
        value.push(match escaped {
            None => character,
            Some('a') => '\x07',
            Some('b') => '\x08',
            Some('t') => '\t',
            Some('n') => '\n',
            Some('v') => '\x0b',
            Some('f') => '\x0c',
            Some('r') => '\r',
            Some(first @ '0'..='7') => {
                // Up to three octal digits, and not more than 255.
                let more = characters.as_str().chars().take_while(|next| matches!(next, '0'..='7'));
                let more: String = more.take(if first <= '3' { 2 } else { 1 }).collect();
                characters = characters.as_str()[more.len()..].chars();
                u8::from_str_radix(&format!("{first}{more}"), 8).map_or(first, char::from)
            }
            Some(other) => other,
        });
    }
    (value, characters.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_of_login_modules_are_read_as_by_java() {
        let text = r#"Module required username = "al ice"  password='a\tb\"\101\\';  "#;
        let expected = [("password", "a\tb\"A\\"), ("username", "al ice")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(parse(text)[0].options, BTreeMap::from(expected));
        assert_eq!(parse("Module required a=b;")[0].options["a"], "b");
    }

    #[test]
    fn a_file_has_sections_and_comments() {
        let text = "// a=0\nServer{ One required /* a=0; */ a=\"//};\"; Two optional a=2; };\nClient { Three required a=ü };= ü";
        let shown = |it: &Module| format!("{} {} {:?}", it.section, it.class, it.options.values());
        let expected = [r#"Server One ["//};"]"#, r#"Server Two ["2"]"#, r#"Client Three ["ü"]"#];
        assert_eq!(parse(text).iter().map(shown).collect::<Vec<_>>()[..3], expected);
    }
}
