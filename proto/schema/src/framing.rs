//! How a record names its schema.
//!
//! A key or value begins with the byte 0 and a 4-byte id, or with the byte 1 and a 16-byte guid. A header may hold that
//! prefix instead, and then the key or value has none. For Protobuf the message's path follows the id, also in the header.

use std::borrow::Cow;
use std::error::Error;
use std::fmt;

use crate::Guid;

/// The header that names the schema of the record's key.
pub const KEY_HEADER: &str = "__key_schema_id";

/// The header that names the schema of the record's value.
pub const VALUE_HEADER: &str = "__value_schema_id";

const NUMBER_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// An id, which is unique in its context.
    Number(i32),
    Guid(Guid),
}

impl SchemaId {
    /// The bytes that stand before the payload, or in the header.
    pub fn prefix(self) -> Vec<u8> {
        match self {
            Self::Number(number) => [&[NUMBER_MAGIC][..], &number.to_be_bytes()].concat(),
            Self::Guid(guid) => [&[GUID_MAGIC][..], guid.as_bytes()].concat(),
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// Why bytes do not begin with a schema id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FramingError {
    Empty,
    /// The first byte, which is neither 0 nor 1.
    UnknownMagic(u8),
    TooShort {
        bytes: usize,
        needed: usize,
    },
    /// The record has the header, but it holds no id.
    Header,
}

impl fmt::Display for FramingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("it has no schema id: it is empty"),
            Self::UnknownMagic(byte) => write!(f, "it has no schema id: its first byte is {byte:#04x}, not 0 or 1"),
            Self::TooShort { bytes, needed } => {
                write!(f, "it has no schema id: that takes {needed} bytes, and it has {bytes}")
            }
            Self::Header => f.write_str("its header for the schema id has neither 0 and an id, nor 1 and a guid"),
        }
    }
}

impl Error for FramingError {}

/// Splits a key, a value or a header into the id and the bytes after it.
#[inline]
pub fn split(bytes: &[u8]) -> Result<(SchemaId, &[u8]), FramingError> {
    let too_short = |needed| FramingError::TooShort { bytes: bytes.len(), needed };
    match bytes {
        [NUMBER_MAGIC, rest @ ..] => {
            let (number, payload) = rest.split_first_chunk().ok_or(too_short(5))?;
            Ok((SchemaId::Number(i32::from_be_bytes(*number)), payload))
        }
        [GUID_MAGIC, rest @ ..] => {
            let (guid, payload) = rest.split_first_chunk().ok_or(too_short(17))?;
            Ok((SchemaId::Guid(Guid::from_bytes(*guid)), payload))
        }
        [other, ..] => Err(FramingError::UnknownMagic(*other)),
        [] => Err(FramingError::Empty),
    }
}

/// A key or value whose schema is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Framed<'a> {
    pub id: SchemaId,
    /// What follows the id in the header: the path of a Protobuf message. It is empty if the id is not in a header.
    pub path: &'a [u8],
    /// The key or value, without the id.
    pub body: &'a [u8],
}

impl<'a> Framed<'a> {
    /// Finds the id of a key or value. `header` is the value of the last [`KEY_HEADER`] or [`VALUE_HEADER`], and wins.
    #[inline]
    pub fn new(header: Option<&'a [u8]>, bytes: &'a [u8]) -> Result<Self, FramingError> {
        match header {
            Some(header) => {
                split(header).map(|(id, path)| Self { id, path, body: bytes }).or(Err(FramingError::Header))
            }
            None => split(bytes).map(|(id, body)| Self { id, path: &[], body }),
        }
    }

    /// The payload for the methods of [`Schema`](crate::Schema). It is a copy only if a header has a message's path.
    pub fn payload(&self) -> Cow<'a, [u8]> {
        if self.path.is_empty() { Cow::Borrowed(self.body) } else { Cow::Owned([self.path, self.body].concat()) }
    }

    /// Like [`payload`](Self::payload), but a copy goes to a buffer that the caller keeps for many records.
    #[inline]
    pub fn payload_in<'b>(&self, buffer: &'b mut Vec<u8>) -> &'b [u8]
    where
        'a: 'b,
    {
        if self.path.is_empty() {
            return self.body;
        }
        buffer.clear();
        buffer.extend_from_slice(self.path);
        buffer.extend_from_slice(self.body);
        buffer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_a_number_or_a_guid() {
        assert_eq!(SchemaId::Number(258).prefix(), [0, 0, 0, 1, 2]);
        assert_eq!(split(&[0, 0, 0, 1, 2, 9]), Ok((SchemaId::Number(258), &[9][..])));
        let guid = SchemaId::Guid(Guid::from_bytes([7; 16]));
        assert_eq!(guid.prefix()[..2], [1, 7]);
        assert_eq!(split(&guid.prefix()), Ok((guid, &[][..])));
    }

    #[test]
    fn other_bytes_are_refused_with_the_reason() {
        assert_eq!(split(b""), Err(FramingError::Empty));
        assert_eq!(split(b"{}"), Err(FramingError::UnknownMagic(b'{')));
        assert_eq!(split(&[0; 4]), Err(FramingError::TooShort { bytes: 4, needed: 5 }));
        assert_eq!(split(&[1; 16]), Err(FramingError::TooShort { bytes: 16, needed: 17 }));
    }

    #[test]
    fn a_header_wins_and_may_have_the_path_of_a_message() {
        let value = [0, 0, 0, 0, 1, 8];
        let plain = Framed::new(None, &value).unwrap();
        assert_eq!((plain.id, &*plain.payload()), (SchemaId::Number(1), &[8][..]));
        let headed = Framed::new(Some(&[0, 0, 0, 0, 2]), &value).unwrap();
        assert_eq!((headed.id, &*headed.payload()), (SchemaId::Number(2), &value[..]));
        let with_path = Framed::new(Some(&[0, 0, 0, 0, 2, 2, 4]), &[8, 1]).unwrap();
        assert_eq!(*with_path.payload(), [2, 4, 8, 1]);
        assert_eq!(with_path.payload_in(&mut vec![9]), [2, 4, 8, 1]);
        assert_eq!(Framed::new(Some(b"2"), &value), Err(FramingError::Header));
    }
}
