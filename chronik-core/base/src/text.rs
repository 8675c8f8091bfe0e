//! Text that people type or save: files as their editors write them, and escapes.

use std::char::{REPLACEMENT_CHARACTER, decode_utf16};
use std::io::{self, Read};
use std::iter::Peekable;
use std::str::Chars;

/// The byte order mark that some editors write before UTF-8.
const BOM: &[u8] = b"\xef\xbb\xbf";

/// The limit for files with settings, passwords and certificates. A system's list of authorities has about 200 KiB.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// Reads a file with settings, passwords or certificates. A wrong path may name a log, or a device without an end.
pub fn read_file(file: impl Read) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)? as u64 > FILE_BYTES_MAX {
        let why = format!("it is larger than {} MiB, the limit for such files. Check the path", FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(content)
}

/// `SCHEME`, if the text begins with `SCHEME://`.
#[doc(hidden)]
pub fn scheme_of(text: &str) -> Option<&str> {
    let (scheme, _) = text.split_once("://")?;
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "+-.".contains(it);
    (scheme.starts_with(|it: char| it.is_ascii_alphabetic()) && scheme.chars().all(is_allowed)).then_some(scheme)
}

/// Whether the text is what a PEM file has between its marks: a DER sequence in Base64. The shortest key has 64 characters.
fn is_bare_pem(text: &str) -> bool {
    let is_base64 = |it: u8| it.is_ascii_alphanumeric() || it.is_ascii_whitespace() || b"+/=\\".contains(&it);
    let text = text.trim().as_bytes();
    matches!(text, [b'M', b'A'..=b'P', ..]) && text.len() >= 64 && text.iter().copied().all(is_base64)
}

/// Whether the text is a key like `page.key`, or a JSON Web Token.
fn is_token(text: &str) -> bool {
    let is_jwt = text.starts_with("eyJ") && text.matches('.').count() == 2;
    text.len() >= 32 && (is_jwt || text.bytes().all(|it| it.is_ascii_hexdigit()))
}

/// Refuses a token or the content of a PEM file in place of its path, also in Base64 or without its marks. The error omits it,
/// since it may be a secret.
#[doc(hidden)]
pub fn check_not_pem(text: &str) -> Result<(), String> {
    if ["-----BEGIN", "-----END", "LS0tLS1CRUdJTi"].iter().any(|mark| text.contains(mark)) || is_bare_pem(text) {
        return Err("is the content of a PEM file, but a path is needed. Save it as a file, and name that file".into());
    }
    if is_token(text.trim()) {
        return Err(
            "is a key or a token, but a path is needed. Name its file. For a file with such a name, write ./NAME"
                .into(),
        );
    }
    Ok(())
}

/// Refuses PEM and a URL. As a path, a URL would name a local folder `SCHEME:`. The error omits the rest, which may have a
/// password.
#[doc(hidden)]
pub fn check_path(text: &str) -> Result<(), String> {
    check_not_pem(text)?;
    let Some(scheme) = scheme_of(text) else { return Ok(()) };
    Err(format!("begins with {scheme}://, but must be a local path. For a folder `{scheme}:`, write ./{scheme}:/…"))
}

/// Why bytes are no text in UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("it is in UTF-16. Save it as UTF-8, as with: iconv -f UTF-16 -t UTF-8")]
    Utf16,
    #[error(
        "it is not in UTF-8: line {line} has the byte 0x{byte:02X}. Save it as UTF-8 in your editor, or with iconv"
    )]
    Other { line: usize, byte: u8 },
}

/// Removes the byte order mark before UTF-8.
pub fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(BOM).unwrap_or(bytes)
}

/// Whether the bytes begin like text in UTF-16: with its byte order mark, or with so many zeros as English text has.
pub fn is_utf16(bytes: &[u8]) -> bool {
    let beginning = &bytes[..bytes.len().min(1_000)];
    let zeros = beginning.iter().filter(|byte| **byte == 0).count();
    bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") || zeros * 3 > beginning.len()
}

/// Decodes a file in UTF-8, without its byte order mark.
pub fn decode(bytes: &[u8]) -> Result<&str, NotText> {
    if is_utf16(bytes) {
        return Err(NotText::Utf16);
    }
    let bytes = without_bom(bytes);
    std::str::from_utf8(bytes).map_err(|why| {
        let (before, rest) = bytes.split_at(why.valid_up_to());
        let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
        NotText::Other { line, byte: rest.first().copied().unwrap_or_default() }
    })
}

/// Decodes a file with a single value, such as a password: everything but the line ends that editors add at its end.
pub fn decode_value(bytes: &[u8]) -> Result<&str, NotText> {
    Ok(decode(bytes)?.trim_end_matches(['\r', '\n']))
}

/// What a backslash may precede, besides `t`, `n`, `r`, `f`, `uXXXX` and another backslash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Escapes {
    /// Options of commands: `0`, and `xNN` for an ASCII character. Anything else is refused, since it is a mistake.
    InOptions,
    /// Java's properties: before any other character, the backslash has no meaning.
    InProperties,
}

/// An escape that does not exist or is incomplete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadEscape {
    #[error("\\{0} is none of \\t \\n \\r \\f \\0 \\xNN \\uXXXX \\\\")]
    Unknown(char),
    #[error("\\{0} needs {1} hexadecimal digits{2}")]
    Digits(char, u32, &'static str),
}

/// Replaces escapes by the characters that they stand for. A backslash at the end stands for itself in options.
pub fn unescape(text: &str, escapes: Escapes) -> Result<String, BadEscape> {
    let mut plain = String::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    // Characters beyond U+FFFF are two escapes in a row.
    let mut utf16: Vec<u16> = Vec::new();
    while let Some(character) = characters.next() {
        let escaped = if character == '\\' { characters.next() } else { None };
        if escaped == Some('u') {
            utf16.push(hexadecimal('u', 4, &mut characters)?);
            continue;
        }
        flush(&mut utf16, &mut plain);
        plain.push(match (character, escaped) {
            ('\\', Some('t')) => '\t',
            ('\\', Some('n')) => '\n',
            ('\\', Some('r')) => '\r',
            ('\\', Some('f')) => '\x0c',
            ('\\', Some('\\')) => '\\',
            ('\\', Some(other)) if escapes == Escapes::InProperties => other,
            ('\\', Some('0')) => '\0',
            ('\\', Some('x')) => match u8::try_from(hexadecimal('x', 2, &mut characters)?) {
                Ok(byte) if byte.is_ascii() => char::from(byte),
                _ => return Err(BadEscape::Digits('x', 2, " up to 7F; for other characters write \\uXXXX")),
            },
            ('\\', Some(other)) => return Err(BadEscape::Unknown(other)),
            ('\\', None) if escapes == Escapes::InProperties => break,
            (character, _) => character,
        });
    }
    flush(&mut utf16, &mut plain);
    Ok(plain)
}

fn flush(utf16: &mut Vec<u16>, plain: &mut String) {
    plain.extend(decode_utf16(utf16.drain(..)).map(|read| read.unwrap_or(REPLACEMENT_CHARACTER)));
}

fn hexadecimal(escape: char, digits: u32, characters: &mut Peekable<Chars<'_>>) -> Result<u16, BadEscape> {
    (0..digits).try_fold(0, |number: u16, _| {
        let digit = characters.next_if(char::is_ascii_hexdigit).and_then(|digit| digit.to_digit(16));
        let digit = digit.ok_or(BadEscape::Digits(escape, digits, ""))?;
        Ok((number << 4) | digit as u16)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_above_the_limit_is_refused() {
        let read = |bytes| read_file(io::repeat(b'x').take(bytes)).map(|content| content.len() as u64);
        assert_eq!(read(FILE_BYTES_MAX).expect("it fits"), FILE_BYTES_MAX);
        assert_eq!(read(u64::MAX).expect_err("it has no end").kind(), io::ErrorKind::FileTooLarge);
    }

    #[test]
    fn files_are_decoded_as_editors_write_them() {
        assert_eq!(decode(b"\xef\xbb\xbfa\r\nb"), Ok("a\r\nb"));
        assert_eq!(decode_value("\u{feff} p\u{e4}ss \r\n".as_bytes()), Ok(" p\u{e4}ss "));
        assert_eq!(decode_value(b"one\ntwo\n\n"), Ok("one\ntwo"));
        assert_eq!(decode(b"a\nb\xfc"), Err(NotText::Other { line: 2, byte: 0xfc }));
        assert_eq!(decode(b"\xff\xfea\0"), Err(NotText::Utf16));
        assert_eq!(decode(b"a\0b\0c\0\n\0"), Err(NotText::Utf16));
        assert_eq!(decode(b""), Ok(""));
    }

    #[test]
    fn escapes_in_options_and_properties_differ_only_for_unknown_ones() {
        use Escapes::{InOptions, InProperties};
        for escapes in [InOptions, InProperties] {
            let plain = unescape(r"a\tb\\n\n\r\f\u00e4\uD83D\ude00.", escapes);
            assert_eq!(plain.as_deref(), Ok("a\tb\\n\n\r\x0c\u{e4}\u{1f600}."));
            assert_eq!(unescape(r"\u12", escapes), Err(BadEscape::Digits('u', 4, "")));
        }
        assert_eq!(unescape(r"\0\x1f|\", InOptions).as_deref(), Ok("\0\x1f|\\"));
        assert_eq!(unescape(r"\0\x1f|\:\", InProperties).as_deref(), Ok("0x1f|:"));
        for wrong in [r"\|", r"\x1", r"\xff"] {
            assert!(unescape(wrong, InOptions).is_err(), "{wrong}");
        }
    }
}
