//! Java's properties files, as `java.util.Properties` reads them: comments, continued lines and escapes.

use chronik_core::text::{self, BadEscape, Escapes, NotText, unescape};

/// Java's white space. A line end is none.
const BLANK: [char; 3] = [' ', '\t', '\x0c'];

/// One property. Its value may end with spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// The number of its first line.
    pub line: usize,
    pub name: String,
    pub value: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("in line {line} {why}")]
pub struct NotProperties {
    pub line: usize,
    pub why: BadEscape,
}

/// Decodes a file. Only comments may have undecodable bytes.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let file = text::decode(bytes)?;
    // A line that a shell has appended to UTF-16 would be an unknown name, which has no effect.
    let is_wrong = |whole: &str| file.is_undecodable(whole) || file.is_utf16 && !split(whole).0.is_ascii();
    match settings(&file.text).into_iter().find(|(_, whole)| is_wrong(whole)) {
        Some((line, _)) => Err(NotText { line }),
        None => Ok(file.text.into_owned()),
    }
}

/// Reads all properties, in the order of the file. Later ones override earlier ones with the same name.
pub fn parse(text: &str) -> Result<Vec<Property>, NotProperties> {
    let property = |(line, whole): (usize, String)| {
        let (name, value) = split(&whole);
        let plain = |text| unescape(text, Escapes::InProperties).map_err(|why| NotProperties { line, why });
        Ok(Property { line, name: plain(name)?, value: plain(value)? })
    };
    settings(text).into_iter().map(property).collect()
}

/// The lines that are no comments, with their numbers. Continued lines are joined.
fn settings(text: &str) -> Vec<(usize, String)> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut settings = Vec::new();
    let mut lines = (1..).zip(text.split('\n').map(|line| line.trim_start_matches(BLANK)));
    while let Some((line, first)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = first.to_owned();
        while whole.chars().rev().take_while(|character| *character == '\\').count() % 2 == 1 {
            whole.pop();
            let Some((_, next)) = lines.next() else { break };
            whole.push_str(next);
        }
        settings.push((line, whole));
    }
    settings
}

/// A name ends at the first `=`, `:` or blank that is not escaped.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.char_indices().find(|(_, character)| {
        let ends = !escaped && (matches!(character, '=' | ':') || BLANK.contains(character));
        escaped = !escaped && *character == '\\';
        ends
    });
    let (name, rest) = line.split_at(end.map_or(line.len(), |(at, _)| at));
    let rest = rest.trim_start_matches(BLANK);
    (name, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANK))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each property as `LINE NAME VALUE`.
    fn read(bytes: &[u8]) -> Vec<(usize, String, String)> {
        let properties = parse(&decode(bytes).expect("text")).expect("right");
        properties.into_iter().map(|one| (one.line, one.name, one.value)).collect()
    }

    #[test]
    fn properties_are_read_as_by_java() {
        let text = "# comment \\\n! another\n\n \t\n a = b \nlong = one, \\\r\n  \t two\rc:d\ne f g\n\
                    path=C:\\\\x\\u0041\\q\nempty=\nalone\nk\\ e\\=y==v\\n\nlast=\\";
        let expected = [
            (5, "a", "b "),
            (6, "long", "one, two"),
            (8, "c", "d"),
            (9, "e", "f g"),
            (10, "path", "C:\\xAq"),
            (11, "empty", ""),
            (12, "alone", ""),
            (13, "k e=y", "=v\n"),
            (14, "last", ""),
        ];
        assert_eq!(read(text.as_bytes()), expected.map(|(line, name, value)| (line, name.into(), value.into())));
        let wrong = parse("a=b\nc=\\u12").expect_err("Java refuses it, too").to_string();
        assert!(wrong.starts_with("in line 2 \\u needs 4"), "{wrong}");
    }

    #[test]
    fn only_comments_may_have_undecodable_bytes() {
        let expected = [(2, "a".to_owned(), "\u{fc}".to_owned())];
        assert_eq!(read(b"! f\xfcr\na=\xc3\xbc\n"), expected);
        assert_eq!(decode(b"# f\xfcr\na=\xfc\n"), Err(NotText { line: 2 }));
        assert_eq!(decode(b"a=b\\\n#\xfc\n"), Err(NotText { line: 1 }), "a continued line is no comment");
        let utf16 = Vec::from_iter("\u{feff}#\na=\u{fc}\n".encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(read(&utf16), expected);
        assert_eq!(decode(&[&utf16[..], b"security.protocol=SSL\n"].concat()), Err(NotText { line: 3 }));
        assert_eq!(read("\u{feff}# f\u{fc}r\na=\u{fc}\n".as_bytes()), expected);
        assert_eq!(read("\u{feff}a=\u{fc}".as_bytes())[0].1, "a", "the mark is no part of the name");
    }
}
