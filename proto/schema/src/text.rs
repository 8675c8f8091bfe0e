//! Text as editors save it, and text in error messages.

use std::borrow::Cow;
use std::fmt::Write;

use crate::SchemaError;

/// The characters of a name or value that an error message shows.
const EXCERPT_CHARS_MAX: usize = 80;

/// The text of a schema file, without what editors add: a byte order mark, and CR before LF. Files in UTF-16 with a byte order
/// mark, as PowerShell writes them, are converted.
pub fn from_file(bytes: &[u8]) -> Result<String, SchemaError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let line = 1 + bytes[..error.utf8_error().valid_up_to()].iter().filter(|&&byte| byte == b'\n').count();
            SchemaError::Invalid(format!("line {line} is not valid UTF-8; save the file as UTF-8"))
        }),
    }?;
    Ok(without_byte_order_mark(&text).replace("\r\n", "\n"))
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, SchemaError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).collect();
    (text.ok().filter(|_| rest.is_empty()))
        .ok_or_else(|| SchemaError::Invalid("the file is not valid UTF-16; save it as UTF-8".to_owned()))
}

pub fn without_byte_order_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// A name or value from the input, for an error message: it is shortened, and control characters are escaped.
pub fn excerpt(text: &str) -> Cow<'_, str> {
    if text.len() <= EXCERPT_CHARS_MAX && !text.contains(char::is_control) {
        return Cow::Borrowed(text);
    }
    let mut chars = text.chars();
    let mut shown = String::new();
    for char in chars.by_ref().take(EXCERPT_CHARS_MAX) {
        if char.is_control() {
            _ = write!(shown, "{}", char.escape_default());
        } else {
            shown.push(char);
        }
    }
    if chars.next().is_some() {
        shown.push('…');
    }
    Cow::Owned(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_editors_save_them() {
        let saved = "\u{feff}{\r\n\"doc\": \"größe 😀\"\r\n}\r\n";
        let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [saved.as_bytes(), &saved.as_bytes()[3..], &little, &big] {
            assert_eq!(from_file(bytes).unwrap(), "{\n\"doc\": \"größe 😀\"\n}\n");
        }
        assert!(from_file(&little[..little.len() - 1]).is_err());
        let latin = from_file(b"{\n\"gr\xf6\xdfe\"").unwrap_err();
        assert_eq!(latin.to_string(), "line 2 is not valid UTF-8; save the file as UTF-8");
    }

    #[test]
    fn excerpts_are_short_and_have_no_control_characters() {
        assert_eq!(excerpt("a\n\u{1b}[0m"), "a\\n\\u{1b}[0m");
        assert_eq!(excerpt(&"ä".repeat(80)), "ä".repeat(80));
        assert_eq!(excerpt(&"ä".repeat(81)), "ä".repeat(80) + "…");
    }
}
