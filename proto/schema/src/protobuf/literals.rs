//! Strings and numbers as a `.proto` file spells them.

use std::fmt::Write;

pub fn boolean(text: &str) -> Option<bool> {
    match text {
        "true" | "True" | "t" | "1" => Some(true),
        "false" | "False" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// The value of a decimal, octal or hexadecimal integer.
pub fn integer(text: &str) -> Option<i128> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', ..] => (8, digits),
        _ => (10, digits),
    };
    u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+')).map(|value| sign * i128::from(value))
}

/// A number in the form that Rust's parser of floats reads.
pub fn float(text: &str) -> String {
    match integer(text) {
        Some(value) if value != 0 => value.to_string(),
        _ if text.contains(|char: char| char.is_ascii_digit()) => text.trim_end_matches(['f', 'F']).to_owned(),
        _ => text.to_owned(),
    }
}

/// The bytes that the text between two quotes stands for, or nothing if it has an invalid escape.
pub fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let letter = escape.chars().next()?;
        rest = &escape[letter.len_utf8()..];
        match letter {
            '0'..='7' => {
                rest = escape;
                bytes.push(digits(&mut rest, 8, 1, 3)? as u8);
            }
            'x' | 'X' => bytes.push(digits(&mut rest, 16, 1, 2)? as u8),
            'u' | 'U' => {
                let count = if letter == 'u' { 4 } else { 8 };
                let mut code = digits(&mut rest, 16, count, count)?;
                if (0xd800..0xdc00).contains(&code) {
                    rest = rest.strip_prefix("\\u")?;
                    let low = digits(&mut rest, 16, 4, 4).filter(|low| (0xdc00..0xe000).contains(low))?;
                    code = 0x1_0000 + ((code - 0xd800) << 10) + (low - 0xdc00);
                }
                bytes.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
            }
            '?' => bytes.push(b'?'),
            _ => bytes.push(ESCAPES.iter().find(|(_, escaped)| *escaped == letter)?.0),
        }
    }
    bytes.extend_from_slice(rest.as_bytes());
    Some(bytes)
}

const ESCAPES: [(u8, char); 10] = [
    (7, 'a'),
    (8, 'b'),
    (9, 't'),
    (10, 'n'),
    (11, 'v'),
    (12, 'f'),
    (13, 'r'),
    (b'"', '"'),
    (b'\'', '\''),
    (b'\\', '\\'),
];

fn digits(text: &mut &str, radix: u32, count_min: usize, count_max: usize) -> Option<u32> {
    let count = text.chars().take(count_max).take_while(|char| char.is_digit(radix)).count();
    let (digits, rest) = text.split_at(count);
    *text = rest;
    u32::from_str_radix(digits, radix).ok().filter(|_| count >= count_min)
}

/// The string with its quotes. Valid UTF-8 stays as it is.
pub fn quote(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match ESCAPES.iter().find(|(byte, _)| char::from(*byte) == char) {
                Some((_, letter)) => text.extend(['\\', *letter]),
                None if char.is_ascii_control() => _ = write!(text, "\\{:03o}", char as u32),
                None => text.push(char),
            }
        }
        chunk.invalid().iter().for_each(|byte| _ = write!(text, "\\{byte:03o}"));
    }
    text + "\""
}

/// The default value of a `bytes` field as a descriptor has it: only ASCII, and no quotes around it.
pub fn escape_bytes(bytes: &[u8]) -> String {
    let mut text = String::new();
    for &byte in bytes {
        match byte {
            b' '..=b'~' | b'\t' | b'\n' | b'\r' => text.extend(byte.escape_ascii().map(char::from)),
            _ => _ = write!(text, "\\{byte:03o}"),
        }
    }
    text
}
