//! Text that people type or save: files as their editors write them, and escapes.

use std::borrow::Cow;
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

/// A line with an undecodable byte, or with a zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is no text in UTF-8; save the file as UTF-8")]
pub struct NotText {
    pub line: usize,
}

impl NotText {
    /// The error for the line that follows this text.
    pub fn after(before: &[u8]) -> Self {
        Self { line: 1 + before.iter().filter(|byte| **byte == b'\n').count() }
    }
}

/// Removes the byte order mark before UTF-8.
pub fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(BOM).unwrap_or(bytes)
}

/// The text of a file, with U+FFFD for undecodable bytes. Comments may have these, so the reader of each format refuses them in
/// its settings.
#[derive(Debug)]
pub struct Decoded<'a> {
    pub text: Cow<'a, str>,
    pub is_utf16: bool,
    has_errors: bool,
}

/// Decodes a file as UTF-8, or as its byte order mark says.
pub fn decode(bytes: &[u8]) -> Result<Decoded<'_>, NotText> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    refuse_zero(&text)?;
    Ok(Decoded { text, is_utf16: encoding != encoding_rs::UTF_8, has_errors })
}

impl<'a> Decoded<'a> {
    /// Whether this part of the text had an undecodable byte.
    pub fn is_undecodable(&self, part: &str) -> bool {
        self.has_errors && part.contains(REPLACEMENT_CHARACTER)
    }

    /// The text of a format in which a line is a comment if it begins with one of these characters.
    pub fn with_comments(self, starts: &[char]) -> Result<Cow<'a, str>, NotText> {
        let wrong =
            self.text.lines().position(|line| !line.trim_start().starts_with(starts) && self.is_undecodable(line));
        wrong.map_or(Ok(self.text), |index| Err(NotText { line: index + 1 }))
    }
}

/// Reads a file with a password or a token. Its bytes are not converted. Only what editors add is removed: the byte order mark
/// of UTF-8, and line ends at its end.
pub fn decode_value(bytes: &[u8]) -> Result<&str, NotText> {
    let bytes = without_bom(bytes);
    let text = str::from_utf8(bytes).map_err(|why| NotText::after(&bytes[..why.valid_up_to()]))?;
    refuse_zero(text)?;
    Ok(text.trim_end_matches(['\r', '\n']))
}

/// No text file has a zero. A binary file has one, and so does UTF-16 without a byte order mark.
fn refuse_zero(text: &str) -> Result<(), NotText> {
    text.split_once('\0').map_or(Ok(()), |(before, _)| Err(NotText::after(before.as_bytes())))
}

/// Two hexadecimal digits for each byte, in lower case.
pub fn hex<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> String {
    let digits = bytes.into_iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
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
        let read = |bytes| decode(bytes)?.with_comments(&['#']);
        let saved = "\u{feff}a=\u{1f600}\u{fffd}\r\nb";
        let utf16 = |order: fn(u16) -> [u8; 2]| Vec::from_iter(saved.encode_utf16().flat_map(order));
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        for bytes in [saved.as_bytes(), &saved.as_bytes()[3..], &little, &big] {
            assert_eq!(read(bytes).as_deref(), Ok(&saved[3..]));
        }
        assert_eq!(read(b" # f\xfcr\na").as_deref(), Ok(" # f\u{fffd}r\na"));
        assert_eq!(read(b"# f\xfcr\nb\xfc"), Err(NotText { line: 2 }));
        assert_eq!(read(b"\xff\xfea\0\n\0b"), Err(NotText { line: 2 }));
        assert_eq!(read(b"a\0b\0c\0\n\0"), Err(NotText { line: 1 }));
        assert_eq!(read(b"").as_deref(), Ok(""));
    }

    #[test]
    fn a_password_keeps_its_bytes() {
        assert_eq!(decode_value("\u{feff} p\u{e4}ss \r\n".as_bytes()), Ok(" p\u{e4}ss "));
        assert_eq!(decode_value(b"one\ntwo\n\n"), Ok("one\ntwo"));
        for (bytes, line) in [(&b"a\nb\xfc"[..], 2), (b"\xff\xfea\0", 1), (b"a\0b\0", 1)] {
            assert_eq!(decode_value(bytes), Err(NotText { line }));
        }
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
