//! The types of message fields.
//!
//! [`Wire`] is a type's encoding. [`Field`] adds null: an `Option<T>` may be null if the field's [`Spec`] allows it.

use crate::decode::{DecodeError, Decoder, Malformed};
use crate::encode::{Encoder, InFile, Part};
use crate::invalid_text;
use bytes::{BufMut, Bytes};
use smallvec::SmallVec;
use std::fmt;

/// The versions in which a field exists and may be null. Built in `const` context with [`since`].
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    first: i16,
    last: i16,
    null_first: i16,
    tag: Option<u32>,
    is_free_text: bool,
}

/// A field that exists from `version` on.
pub const fn since(version: i16) -> Spec {
    Spec { first: version, last: i16::MAX, null_first: i16::MAX, tag: None, is_free_text: false }
}

impl Spec {
    /// Limits the field to versions up to and including `version`.
    pub const fn until(self, version: i16) -> Spec {
        Spec { last: version, ..self }
    }

    /// The field may be null from `version` on.
    pub const fn null(self, version: i16) -> Spec {
        Spec { null_first: version, ..self }
    }

    /// The field is a tagged field (KIP-482).
    pub const fn tag(self, tag: u32) -> Spec {
        Spec { tag: Some(tag), ..self }
    }

    /// The field is a nullable string that selects neither data nor rights. See [`invalid_text`].
    pub(crate) const fn free_text(self) -> Spec {
        Spec { is_free_text: true, ..self }
    }

    pub const fn tag_number(&self) -> Option<u32> {
        self.tag
    }

    pub const fn is_in(&self, version: i16) -> bool {
        self.first <= version && version <= self.last
    }

    pub const fn may_be_null(&self, version: i16) -> bool {
        self.null_first <= version
    }
}

/// The version and encoding in which a message is read or written.
#[derive(Clone, Copy, Debug)]
pub struct Form {
    pub version: i16,
    /// Whether lengths are compact and there are tagged fields (KIP-482).
    pub flexible: bool,
}

/// A type with an encoding.
pub trait Wire: Sized {
    fn put(&self, out: &mut Encoder, form: Form);
    fn get(input: &mut Decoder, form: Form) -> Result<Self, DecodeError>;

    /// Writes a value that may be null. The default is the encoding of structs: one byte, −1 for null.
    fn put_nullable(value: Option<&Self>, out: &mut Encoder, form: Form) {
        out.out().put_i8(if value.is_some() { 1 } else { -1 });
        if let Some(value) = value {
            value.put(out, form);
        }
    }

    fn get_nullable(input: &mut Decoder, form: Form) -> Result<Option<Self>, DecodeError> {
        let [marker] = input.array()?;
        if (marker as i8) < 0 { Ok(None) } else { Self::get(input, form).map(Some) }
    }

    /// Like [`Wire::get_nullable`], for a field that is declared as free text.
    fn get_free_text(input: &mut Decoder, form: Form) -> Result<Option<Self>, DecodeError> {
        Self::get_nullable(input, form)
    }
}

/// A type that a field of a message may have.
pub trait Field: Sized {
    fn put_field(&self, out: &mut Encoder, form: Form, spec: Spec);
    fn get_field(input: &mut Decoder, form: Form, spec: Spec) -> Result<Self, DecodeError>;
}

impl<T: Wire> Field for T {
    fn put_field(&self, out: &mut Encoder, form: Form, _: Spec) {
        self.put(out, form);
    }

    fn get_field(input: &mut Decoder, form: Form, _: Spec) -> Result<Self, DecodeError> {
        T::get(input, form)
    }
}

impl<T: Wire + Default> Field for Option<T> {
    /// In versions where the field cannot be null, `None` is written as the type's default.
    fn put_field(&self, out: &mut Encoder, form: Form, spec: Spec) {
        if spec.may_be_null(form.version) {
            T::put_nullable(self.as_ref(), out, form);
        } else if let Some(value) = self {
            value.put(out, form);
        } else {
            T::default().put(out, form);
        }
    }

    fn get_field(input: &mut Decoder, form: Form, spec: Spec) -> Result<Self, DecodeError> {
        if !spec.may_be_null(form.version) {
            T::get(input, form).map(Some)
        } else if spec.is_free_text {
            T::get_free_text(input, form)
        } else {
            T::get_nullable(input, form)
        }
    }
}

macro_rules! number {
    ($($type:ty),*) => {$(
        impl Wire for $type {
            fn put(&self, out: &mut Encoder, _: Form) {
                out.out().put_slice(&self.to_be_bytes());
            }
            fn get(input: &mut Decoder, _: Form) -> Result<Self, DecodeError> {
                input.array().map(<$type>::from_be_bytes)
            }
        }
    )*};
}

number!(i8, i16, u16, i32, u32, i64, f64);

impl Wire for bool {
    fn put(&self, out: &mut Encoder, _: Form) {
        out.out().put_u8(u8::from(*self));
    }

    fn get(input: &mut Decoder, _: Form) -> Result<Self, DecodeError> {
        input.array().map(|[byte]| byte != 0)
    }
}

/// Identifies a topic or a directory. Its text form is URL-safe base64 without padding, 22 characters, as in Kafka.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// Means no id.
    pub const ZERO: Uuid = Uuid([0; 16]);
}

const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const UUID_DIGITS: usize = 22;

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // 128 bits and four bits of padding at the end make 22 digits of six bits.
        let bits = u128::from_be_bytes(self.0);
        for digit in 0..UUID_DIGITS {
            let shift = 122 - 6 * digit as i32;
            let six = if shift >= 0 { bits >> shift } else { bits << -shift };
            write!(f, "{}", char::from(BASE64[(six & 0x3f) as usize]))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The text is not a valid [`Uuid`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an id is 22 characters of URL-safe base64")]
pub struct NotAUuid;

impl std::str::FromStr for Uuid {
    type Err = NotAUuid;
    fn from_str(text: &str) -> Result<Self, NotAUuid> {
        let digits = text.as_bytes();
        if digits.len() != UUID_DIGITS {
            return Err(NotAUuid);
        }
        let mut bits = 0u128;
        for (at, digit) in digits.iter().enumerate() {
            let six = BASE64.iter().position(|known| known == digit).ok_or(NotAUuid)? as u128;
            let shift = 122 - 6 * at as i32;
            bits |= if shift >= 0 { six << shift } else { six >> -shift };
        }
        Ok(Uuid(bits.to_be_bytes()))
    }
}

impl Wire for Uuid {
    fn put(&self, out: &mut Encoder, _: Form) {
        out.out().put_slice(&self.0);
    }

    fn get(input: &mut Decoder, _: Form) -> Result<Self, DecodeError> {
        input.array().map(Uuid)
    }
}

/// Maximum length of a string in a message. Kafka limits strings to a length of two bytes even if the encoding allows
/// more.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// A string that is a slice of its frame or owns its bytes.
///
/// A string longer than [`STRING_BYTES_MAX`] is refused when read and truncated when written. Names were received over
/// the wire and fit, so only human-readable texts such as error messages are ever truncated.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Str(Bytes);

impl Str {
    pub const fn from_static(text: &'static str) -> Self {
        Self(Bytes::from_static(text.as_bytes()))
    }

    pub fn as_str(&self) -> &str {
        // The bytes are always valid UTF-8. Checking again costs a few nanoseconds for a name but avoids unsafe code.
        // The default is never used.
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    /// Truncates the string to the maximum length, without splitting a character.
    fn cut(&self) -> Str {
        Str(self.0.slice(..self.as_str().floor_char_boundary(STRING_BYTES_MAX)))
    }
}

impl std::ops::Deref for Str {
    type Target = str;
    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl std::borrow::Borrow<str> for Str {
    fn borrow(&self) -> &str {
        self
    }
}

impl AsRef<str> for Str {
    fn as_ref(&self) -> &str {
        self
    }
}

impl From<&str> for Str {
    fn from(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<String> for Str {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl PartialEq<str> for Str {
    fn eq(&self, other: &str) -> bool {
        *self.0 == *other.as_bytes()
    }
}

impl PartialEq<&str> for Str {
    fn eq(&self, other: &&str) -> bool {
        *self.0 == *other.as_bytes()
    }
}

impl fmt::Display for Str {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}

impl fmt::Debug for Str {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl Wire for Str {
    fn put(&self, out: &mut Encoder, form: Form) {
        Self::put_nullable(Some(self), out, form);
    }

    fn get(input: &mut Decoder, form: Form) -> Result<Self, DecodeError> {
        Self::get_nullable(input, form)?.ok_or_else(|| input.error(Malformed::Null))
    }

    fn put_nullable(value: Option<&Self>, out: &mut Encoder, form: Form) {
        let cut = value.filter(|text| text.0.len() > STRING_BYTES_MAX).map(Str::cut);
        let value = cut.as_ref().or(value);
        out.length(value.map(|text| text.0.len()), form.flexible, true);
        if let Some(text) = value {
            out.splice(&text.0);
        }
    }

    fn get_nullable(input: &mut Decoder, form: Form) -> Result<Option<Self>, DecodeError> {
        Self::read(input, form, invalid_text::escape)
    }

    fn get_free_text(input: &mut Decoder, form: Form) -> Result<Option<Self>, DecodeError> {
        Self::read(input, form, invalid_text::replace)
    }
}

impl Str {
    /// Reads a nullable string. One that is not UTF-8 is **copied** by `convert`.
    fn read(input: &mut Decoder, form: Form, convert: fn(&[u8]) -> String) -> Result<Option<Self>, DecodeError> {
        let Some(length) = input.length(form.flexible, true)? else { return Ok(None) };
        if length > STRING_BYTES_MAX {
            return Err(input.error(Malformed::LongString));
        }
        let text = input.take(length)?;
        if std::str::from_utf8(&text).is_ok() {
            return Ok(Some(Str(text)));
        }
        if !input.accepts_invalid_text {
            return Err(input.error(Malformed::NotUtf8));
        }
        let converted = convert(&text);
        if converted.len() > STRING_BYTES_MAX {
            return Err(input.error(Malformed::LongString));
        }
        input.deduct_memory(converted.len())?;
        // The copy has no spare capacity.
        Ok(Some(converted.as_str().into()))
    }
}

impl Wire for Bytes {
    fn put(&self, out: &mut Encoder, form: Form) {
        Self::put_nullable(Some(self), out, form);
    }

    fn get(input: &mut Decoder, form: Form) -> Result<Self, DecodeError> {
        Self::get_nullable(input, form)?.ok_or_else(|| input.error(Malformed::Null))
    }

    fn put_nullable(value: Option<&Self>, out: &mut Encoder, form: Form) {
        out.length(value.map(Bytes::len), form.flexible, false);
        if let Some(bytes) = value {
            out.splice(bytes);
        }
    }

    fn get_nullable(input: &mut Decoder, form: Form) -> Result<Option<Self>, DecodeError> {
        match input.length(form.flexible, false)? {
            Some(length) => input.take(length).map(Some),
            None => Ok(None),
        }
    }
}

/// A bytes field that must not appear in logs, such as a password. [`fmt::Debug`] shows its length only.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(pub Bytes);

impl std::ops::Deref for Secret {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{} secret bytes]", self.0.len())
    }
}

impl Wire for Secret {
    fn put(&self, out: &mut Encoder, form: Form) {
        self.0.put(out, form);
    }

    fn get(input: &mut Decoder, form: Form) -> Result<Self, DecodeError> {
        Bytes::get(input, form).map(Secret)
    }

    fn put_nullable(value: Option<&Self>, out: &mut Encoder, form: Form) {
        Bytes::put_nullable(value.map(|secret| &secret.0), out, form);
    }

    fn get_nullable(input: &mut Decoder, form: Form) -> Result<Option<Self>, DecodeError> {
        Ok(Bytes::get_nullable(input, form)?.map(Secret))
    }
}

/// A records field: record batches as a list of parts. Decoding yields one slice of the frame. Fetch responses may
/// contain file ranges.
#[derive(Clone, Debug, Default)]
pub struct Records(pub SmallVec<[Part; 2]>);

impl Records {
    pub fn len(&self) -> usize {
        self.0.iter().map(Part::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(Part::is_empty)
    }

    /// Returns the records as one slice, or `None` if there are file ranges. **Copies**, unless there is only one
    /// slice, as after decoding.
    pub fn in_memory(&self) -> Option<Bytes> {
        let mut parts: SmallVec<[Bytes; 2]> = self.0.iter().cloned().map(Part::in_memory).collect::<Option<_>>()?;
        Some(match parts.len() {
            0 => Bytes::new(),
            1 => parts.remove(0),
            _ => parts.concat().into(),
        })
    }

    /// Like [`Records::in_memory`], for decoded records, which are always in memory.
    pub fn to_bytes(&self) -> Bytes {
        self.in_memory().expect("decoded records have no file ranges")
    }
}

impl From<Bytes> for Records {
    fn from(bytes: Bytes) -> Self {
        Self(SmallVec::from_iter([bytes.into()]))
    }
}

impl FromIterator<Bytes> for Records {
    fn from_iter<I: IntoIterator<Item = Bytes>>(parts: I) -> Self {
        Self(parts.into_iter().map(Part::Bytes).collect())
    }
}

impl FromIterator<InFile> for Records {
    fn from_iter<I: IntoIterator<Item = InFile>>(parts: I) -> Self {
        Self(parts.into_iter().map(Part::InFile).collect())
    }
}

/// Compares the content, regardless of how it is split. File ranges are not read and not equal to anything.
impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        self.in_memory().is_some_and(|bytes| Some(bytes) == other.in_memory())
    }
}

impl Wire for Records {
    fn put(&self, out: &mut Encoder, form: Form) {
        Self::put_nullable(Some(self), out, form);
    }

    fn get(input: &mut Decoder, form: Form) -> Result<Self, DecodeError> {
        Bytes::get(input, form).map(Records::from)
    }

    fn put_nullable(value: Option<&Self>, out: &mut Encoder, form: Form) {
        out.length(value.map(Records::len), form.flexible, false);
        for part in value.iter().flat_map(|records| &records.0) {
            match part {
                Part::Bytes(bytes) => out.splice(bytes),
                Part::InFile(part) => out.splice_in_file(part),
            }
        }
    }

    fn get_nullable(input: &mut Decoder, form: Form) -> Result<Option<Self>, DecodeError> {
        Ok(Bytes::get_nullable(input, form)?.map(Records::from))
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Encoder, form: Form) {
        Self::put_nullable(Some(self), out, form);
    }

    fn get(input: &mut Decoder, form: Form) -> Result<Self, DecodeError> {
        Self::get_nullable(input, form)?.ok_or_else(|| input.error(Malformed::Null))
    }

    fn put_nullable(value: Option<&Self>, out: &mut Encoder, form: Form) {
        out.length(value.map(Vec::len), form.flexible, false);
        for element in value.into_iter().flatten() {
            element.put(out, form);
        }
    }

    fn get_nullable(input: &mut Decoder, form: Form) -> Result<Option<Self>, DecodeError> {
        let Some(count) = input.length(form.flexible, false)? else { return Ok(None) };
        input.elements(count, |input| T::get(input, form)).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(out: Encoder) -> Bytes {
        crate::in_memory(out.finish()).expect("there are no file ranges").concat().into()
    }

    #[test]
    fn a_string_above_32767_bytes_is_refused_when_read_and_truncated_when_written() {
        for flexible in [false, true] {
            let form = Form { version: 0, flexible };
            let round = |text: &str| {
                let mut out = Encoder::new();
                Str::from(text).put(&mut out, form);
                Str::get(&mut Decoder::new(written(out)), form)
            };
            let longest = "x".repeat(STRING_BYTES_MAX);
            assert_eq!(round(&longest).as_deref(), Ok(longest.as_str()));
            assert_eq!(round(&format!("{longest}y")).as_deref(), Ok(longest.as_str()));
            // The last character would have to be split.
            let snow = "\u{2603}".repeat(STRING_BYTES_MAX / 3 + 1);
            assert_eq!(round(&snow).map(|text| text.len()), Ok(STRING_BYTES_MAX / 3 * 3));
        }
        let mut long = Encoder::new();
        long.unsigned_varint(STRING_BYTES_MAX as u32 + 2);
        long.out().put_bytes(b'x', STRING_BYTES_MAX + 1);
        let mut input = Decoder::new(written(long));
        let error = Str::get(&mut input, Form { version: 0, flexible: true });
        assert_eq!(error.map_err(|error| error.what), Err(Malformed::LongString));
    }

    #[test]
    fn secrets_are_not_shown() {
        assert_eq!(format!("{:?}", Secret(Bytes::from_static(b"hunter2"))), "[7 secret bytes]");
    }

    #[test]
    fn a_uuid_is_parsed_from_its_text() {
        let id = Uuid(*b"\x01\x02\xff\x00\x80abcdefghijk");
        assert_eq!(id.to_string().len(), 22);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(Uuid::ZERO.to_string(), "A".repeat(22));
        assert_eq!(Uuid([0xff; 16]).to_string(), "_____________________w");
        assert_eq!("short".parse::<Uuid>(), Err(NotAUuid));
    }
}
