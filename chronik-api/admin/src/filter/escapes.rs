//! Resolves the escapes of JSON. `"Zo\u00eb"` and `"Zoë"` are the same string, and a search for text must find both.

use super::fields;
use chronik_schema::framing;
use std::ops::Range;

/// Whether the bytes begin as JSON does, possibly after the id of a schema. In other text, a backslash means something else.
/// They need not be valid: Python writes `NaN`, and a value may have several lines of JSON.
fn is_json(bytes: &[u8]) -> bool {
    let payload = framing::split(bytes).map_or(bytes, |(_, payload)| payload);
    matches!(fields::trimmed(payload), [b'{' | b'[' | b'"', ..])
}

/// The bytes with the characters in place of their escapes. `None` if they are not JSON, or have no escape.
pub(super) fn resolved(json: &[u8]) -> Option<Vec<u8>> {
    if !is_json(json) || !json.contains(&b'\\') {
        return None;
    }
    let mut text = Vec::with_capacity(json.len());
    let mut copied = 0;
    for (range, character) in escapes(json) {
        text.extend_from_slice(&json[copied..range.start]);
        text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        copied = range.end;
    }
    if copied == 0 {
        return None;
    }
    text.extend_from_slice(&json[copied..]);
    Some(text)
}

/// The offset in the JSON for an offset in its [`resolved`] text.
pub(super) fn offset_in_json(json: &[u8], resolved_offset: usize) -> usize {
    let mut offset = resolved_offset;
    for (range, character) in escapes(json) {
        if range.start >= offset {
            break;
        }
        offset += range.len() - character.len_utf8();
    }
    offset
}

/// The byte range and the character of each valid escape.
fn escapes(json: &[u8]) -> impl Iterator<Item = (Range<usize>, char)> {
    let mut next = 0;
    std::iter::from_fn(move || {
        loop {
            let start = next + json[next..].iter().position(|byte| *byte == b'\\')?;
            next = start + 1;
            if let Some((character, length)) = escape(&json[start..]) {
                next = start + length;
                return Some((start..next, character));
            }
        }
    })
}

/// The character of the escape at the start, and the length of the escape.
fn escape(text: &[u8]) -> Option<(char, usize)> {
    let character = match text.get(1)? {
        letter @ (b'"' | b'\\' | b'/') => char::from(*letter),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => {
            // A character beyond 16 bits takes two escapes.
            let units = text.as_chunks::<6>().0.iter().take(2).map_while(|escape| code_unit(escape));
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
    };
    Some((character, 2))
}

/// The number in `\uXXXX`.
fn code_unit(escape: &[u8]) -> Option<u16> {
    let digits = escape.strip_prefix(b"\\u").filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}
