//! Takes valid JSON apart without building its values.

use chronik_wire::schemas::decoder::json::{self, Value};
use std::fmt::Write;

/// The strings with their quotes, the numbers, the words and the punctuation. White space is left out.
pub fn tokens(json: &str) -> impl Iterator<Item = &str> {
    let mut rest = json;
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let bytes = rest.as_bytes();
        let length = match bytes.first()? {
            b'"' => {
                let mut at = 1;
                while let Some(byte) = bytes.get(at).filter(|byte| **byte != b'"') {
                    at += if *byte == b'\\' { 2 } else { 1 };
                }
                at + 1
            }
            b'[' | b']' | b'{' | b'}' | b',' | b':' => 1,
            _ => bytes.iter().position(|byte| b"]},: \t\r\n".contains(byte)).unwrap_or(bytes.len()),
        };
        let token;
        (token, rest) = rest.split_at_checked(length)?;
        Some(token)
    })
}

/// The UTF-16 of a token that is a string.
pub fn units(string: &str) -> impl Iterator<Item = u16> {
    let mut units = string[1..string.len() - 1].encode_utf16();
    std::iter::from_fn(move || {
        let unit = units.next()?;
        if unit != u16::from(b'\\') {
            return Some(unit);
        }
        Some(match units.next()? as u8 {
            b'u' => {
                (0..4).try_fold(0, |sum, _| Some(16 * sum + char::from(units.next()? as u8).to_digit(16)? as u16))?
            }
            letter => SHORT_ESCAPES.iter().find(|(_, known)| *known == letter).map_or(letter, |(byte, _)| *byte).into(),
        })
    })
}

/// Each character, and what follows the backslash.
const SHORT_ESCAPES: [(u8, u8); 7] =
    [(b'"', b'"'), (b'\\', b'\\'), (8, b'b'), (b'\t', b't'), (b'\n', b'n'), (12, b'f'), (b'\r', b'r')];

/// The JSON as Jackson writes it in UTF-8, and so as Confluent's proxy stores it. `None` if that changes nothing.
pub(crate) fn as_jackson_writes(json: &str) -> Option<String> {
    let is_plain = |token: &str| token.bytes().all(|byte| byte != b'\\' && byte < 0xf0);
    if json.starts_with('"') && is_plain(json) {
        return None;
    }
    let mut out = String::with_capacity(json.len());
    for token in tokens(json) {
        match token.as_bytes() {
            [b'"', ..] if !is_plain(token) => write_string(&mut out, token),
            [b'-' | b'0'..=b'9', ..] if let Ok(Value::Number(number)) = json::parse(token) => {
                number.write_as_java_double(&mut out);
            }
            _ => out.push_str(token),
        }
    }
    Some(out)
}

fn write_string(out: &mut String, string: &str) {
    out.push('"');
    for unit in units(string) {
        let short = SHORT_ESCAPES.iter().find(|(byte, _)| u16::from(*byte) == unit);
        match (short, char::from_u32(unit.into())) {
            (Some((_, letter)), _) => out.extend(['\\', char::from(*letter)]),
            (None, Some(char @ ' '..)) => out.push(char),
            // Also both halves of a surrogate pair.
            (None, _) => _ = write!(out, "\\u{unit:04X}"),
        }
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_a_key_get_the_same_bytes() {
        for (expected, spellings) in [
            (r#""Zoë/&""#, &[r#""Zo\u00eb\/\u0026""#, r#""Zo\u00EB/&""#, r#""Zoë/&""#][..]),
            (r#""\uD83D\uDE00\n\u001F\\\"""#, &[r#""😀\u000a\u001f\u005c\u0022""#, r#""\ud83d\ude00\n\u001F\\\"""#]),
            (
                r#"{"a b":[1000.0,1.5,12345678901234567890,null]}"#,
                &["{ \"a\\u0020b\" :\n[1e3, 1.50,12345678901234567890 ,null ] }"],
            ),
        ] {
            for json in spellings {
                assert_eq!(as_jackson_writes(json).as_deref().unwrap_or(json), expected);
            }
        }
    }
}
