//! Kafka's encoding of the keys and values in internal topics, so that Kafka's tools can read the records.
//!
//! Each value starts with a version of two bytes. Its latest version is flexible: lengths are varints, increased by one, and tagged
//! fields follow each structure (KIP-915). Keys are never flexible.
//!
//! **All encoded records can be decoded.** A record that cannot be read would make all groups of its partition
//! unavailable. Therefore text that is too long for its length field is truncated at a character boundary.

use crate::coordinator::NotARecord;
use crate::ids::{LeaderEpoch, Offset, ProducerId, TopicId};
use crate::time::Timestamp;
use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeSet;

/// The maximum length of a string with a two-byte length field.
pub const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// Writes fields in the classic or the flexible encoding.
#[derive(Debug, Default)]
pub struct Writer {
    out: Vec<u8>,
    pub version: i16,
    is_flexible: bool,
}

/// Reads fields in the classic or the flexible encoding.
#[derive(Debug)]
pub struct Reader {
    rest: Bytes,
    pub version: i16,
    is_flexible: bool,
    replaces_invalid_text: bool,
}

/// Writes the value of a tagged field; `None` omits it.
pub type Tagged<'a> = Option<&'a dyn Fn(&mut Writer)>;

/// A field of a record.
pub trait Field: Sized {
    fn put(&self, out: &mut Writer);

    fn take(input: &mut Reader) -> Result<Self, NotARecord>;
}

/// Encodes a key: the type of the record, and its fields.
pub fn key(kind: i16, fields: impl FnOnce(&mut Writer)) -> Bytes {
    let mut writer = Writer::default();
    kind.put(&mut writer);
    fields(&mut writer);
    writer.out.into()
}

/// Encodes a value. `flexible` is its first flexible version.
pub fn value(version: i16, flexible: i16, value: &impl Field) -> Bytes {
    let mut writer = Writer { out: Vec::new(), version, is_flexible: version >= flexible };
    version.put(&mut writer);
    value.put(&mut writer);
    writer.out.into()
}

/// Decodes a value. `latest` is its latest supported version, and the first flexible one.
pub fn decode<T: Field>(bytes: Bytes, latest: i16) -> Result<T, NotARecord> {
    let mut reader = Reader::of_key(bytes);
    reader.version = i16::take(&mut reader)?;
    if !(0..=latest).contains(&reader.version) {
        return Err(NotARecord::Version(reader.version));
    }
    reader.is_flexible = reader.version >= latest;
    T::take(&mut reader)
}

impl Writer {
    pub fn length(&mut self, length: Option<usize>, is_wide: bool) {
        match (self.is_flexible, length) {
            (true, length) => self.varint(length.map_or(0, |length| length as u32 + 1)),
            // The lengths of bytes and arrays are limited by the size of a request, those of text by `TEXT_BYTES_MAX`.
            (false, length) if is_wide => self.out.put_i32(length.map_or(-1, |length| length as i32)),
            (false, length) => self.out.put_i16(length.map_or(-1, |length| length as i16)),
        }
    }

    fn text(&mut self, text: Option<&str>) {
        let text = text.map(|text| &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
        self.length(text.map(str::len), false);
        self.out.put_slice(text.unwrap_or_default().as_bytes());
    }

    pub fn varint(&mut self, value: u32) {
        crate::batch::put_unsigned_varint(&mut self.out, value.into());
    }

    /// Ends a structure, with those tagged fields that have a value.
    pub fn tagged<const N: usize>(&mut self, fields: [Tagged<'_>; N]) {
        if !self.is_flexible {
            return;
        }
        self.varint(fields.iter().flatten().count() as u32);
        for (tag, field) in fields.iter().enumerate().filter_map(|(tag, field)| Some((tag, (*field)?))) {
            let mut value = Writer { out: Vec::new(), ..*self };
            field(&mut value);
            self.varint(tag as u32);
            self.varint(value.out.len() as u32);
            self.out.put_slice(&value.out);
        }
    }
}

impl Reader {
    pub fn of_key(bytes: Bytes) -> Self {
        Self { rest: bytes, version: 0, is_flexible: false, replaces_invalid_text: false }
    }

    /// For a subscription or an assignment of a classic consumer. As in Kafka, bytes that are not UTF-8 become U+FFFD, which no
    /// topic has in its name.
    pub(crate) fn of_consumer(bytes: Bytes) -> Self {
        Self { replaces_invalid_text: true, ..Self::of_key(bytes) }
    }

    fn bytes(&mut self, len: usize) -> Result<Bytes, NotARecord> {
        if self.rest.len() < len { Err(NotARecord::Truncated) } else { Ok(self.rest.split_to(len)) }
    }

    pub fn varint(&mut self) -> Result<u32, NotARecord> {
        let raw = crate::batch::unsigned_varint(35, || self.bytes(1).map(|byte| byte[0]))?;
        raw.map(|raw| raw as u32).ok_or(NotARecord::Length)
    }

    /// Reads a length; `None` means null. In the classic encoding a wide one has four bytes instead of two.
    pub fn length(&mut self, is_wide: bool) -> Result<Option<usize>, NotARecord> {
        if self.is_flexible {
            return Ok((self.varint()? as usize).checked_sub(1));
        }
        let length = if is_wide { i32::take(self)? } else { i32::from(i16::take(self)?) };
        Ok(usize::try_from(length).ok())
    }

    /// Reads the tagged fields at the end of a structure and passes each one to `field`.
    pub fn tagged(
        &mut self,
        mut field: impl FnMut(u32, &mut Reader) -> Result<(), NotARecord>,
    ) -> Result<(), NotARecord> {
        if self.is_flexible {
            for _ in 0..self.varint()? {
                let tag = self.varint()?;
                let len = self.varint()? as usize;
                field(tag, &mut Reader { rest: self.bytes(len)?, ..*self })?;
            }
        }
        Ok(())
    }
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn put(&self, out: &mut Writer) {
                out.out.put_slice(&self.to_be_bytes());
            }

            fn take(input: &mut Reader) -> Result<Self, NotARecord> {
                input.bytes(size_of::<Self>()).map(|mut bytes| {
                    let mut number = [0; size_of::<Self>()];
                    bytes.copy_to_slice(&mut number);
                    Self::from_be_bytes(number)
                })
            }
        }
    )*};
}

numbers!(i8, i16, u16, i32, u32, i64, u64, u128);

macro_rules! newtypes {
    ($($type:ident($inner:ty) = $to:expr, $from:expr;)*) => {$(
        impl Field for $type {
            fn put(&self, out: &mut Writer) {
                <$inner>::put(&$to(self), out);
            }

            fn take(input: &mut Reader) -> Result<Self, NotARecord> {
                <$inner>::take(input).map($from)
            }
        }
    )*};
}

newtypes! {
    Timestamp(i64) = |time: &Timestamp| time.0, Timestamp;
    Offset(i64) = |offset: &Offset| offset.0, Offset;
    LeaderEpoch(i32) = |epoch: &LeaderEpoch| epoch.0, LeaderEpoch;
    ProducerId(i64) = |id: &ProducerId| id.0, ProducerId;
    TopicId(u128) = |id: &TopicId| u128::from_be_bytes(id.0), |id: u128| TopicId(id.to_be_bytes());
}

impl Field for Option<String> {
    fn put(&self, out: &mut Writer) {
        out.text(self.as_deref());
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        match input.length(false)? {
            Some(len) if input.replaces_invalid_text => {
                let mut text = String::from_utf8_lossy(&input.bytes(len)?).into_owned();
                text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
                Ok(Some(text))
            }
            Some(len) => String::from_utf8(input.bytes(len)?.to_vec()).map(Some).map_err(|_| NotARecord::NotUtf8),
            None => Ok(None),
        }
    }
}

impl Field for String {
    fn put(&self, out: &mut Writer) {
        out.text(Some(self));
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        <Option<String> as Field>::take(input)?.ok_or(NotARecord::Null)
    }
}

impl Field for Bytes {
    fn put(&self, out: &mut Writer) {
        out.length(Some(self.len()), true);
        out.out.put_slice(self);
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        let len = input.length(true)?.ok_or(NotARecord::Null)?;
        input.bytes(len)
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, out: &mut Writer) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        Ok((A::take(input)?, B::take(input)?))
    }
}

/// A null array is read as an empty one. Nothing is allocated for elements that do not follow.
impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Writer) {
        out.length(Some(self.len()), true);
        self.iter().for_each(|one| one.put(out));
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        (0..input.length(true)?.unwrap_or(0)).map(|_| T::take(input)).collect()
    }
}

impl<T: Field + Ord> Field for BTreeSet<T> {
    fn put(&self, out: &mut Writer) {
        out.length(Some(self.len()), true);
        self.iter().for_each(|one| one.put(out));
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        (0..input.length(true)?.unwrap_or(0)).map(|_| T::take(input)).collect()
    }
}

/// Implements [`Field`] for a structure with these fields in this order. A field that was added later has the version since when it
/// exists, and its value in earlier versions. Tagged fields follow after a semicolon, from tag 0 on, each with the value with
/// which it is omitted.
macro_rules! structure {
    ($type:ident { $($field:ident $(($since:literal, $before:expr))?),* $(; $($tagged:ident ($omitted:expr)),*)? }) => {
        impl $crate::record_fields::Field for $type {
            fn put(&self, out: &mut $crate::record_fields::Writer) {
                $(if true $(&& out.version >= $since)? {
                    self.$field.put(out);
                })*
                out.tagged([$($((self.$tagged != $omitted).then_some(&|out| self.$tagged.put(out))),*)?]);
            }

            fn take(input: &mut $crate::record_fields::Reader) -> Result<Self, $crate::coordinator::NotARecord> {
                use $crate::record_fields::Field;
                $(let $field = $(if input.version < $since { $before } else)? { Field::take(input)? };)*
                $($(let mut $tagged = $omitted;)*)?
                input.tagged(|_tag, _field| {
                    let mut _next = 0..;
                    $($(if _next.next() == Some(_tag) {
                        $tagged = Field::take(_field)?;
                    })*)?
                    Ok(())
                })?;
                Ok(Self { $($field,)* $($($tagged),*)? })
            }
        }
    };
}

pub(crate) use structure;
