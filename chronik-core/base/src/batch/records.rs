//! Reads the records of a batch without copying them. Their fields are varint-coded:
//!
//! ```text
//! length varint, attributes i8, timestamp delta varlong, offset delta varint,
//! key length varint (−1 = null), key, value length varint, value, headers count varint, {key length, key, value length, value}…
//! ```

/// Why bytes are not a valid record, in Kafka's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotARecord {
    #[error("a record ends beyond its batch")]
    Truncated,
    #[error("a variable-length integer is longer than its type allows")]
    LongVarint,
    #[error("a record's length is {0}")]
    Length(i32),
    #[error("a record's header count is {0}")]
    HeaderCount(i32),
    #[error("a record's header has no key")]
    NullHeaderKey,
    #[error("a record holds {0} bytes more than its fields")]
    Surplus(usize),
    #[error("a record has {bytes} bytes, and max.decompressed.message.bytes allows {max_bytes}")]
    TooLong { bytes: usize, max_bytes: usize },
}

/// One record, borrowed from its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    header_count: u32,
    header_bytes: &'a [u8],
}

/// One header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
}

impl<'a> Record<'a> {
    /// Splits an encoded record into its attributes, its timestamp delta, and the rest.
    pub fn split(record: &'a [u8]) -> Result<(u8, i64, &'a [u8]), NotARecord> {
        let mut cursor = Cursor(record);
        let length = cursor.varint()?;
        let mut fields = Cursor(cursor.take(length)?);
        Ok((fields.byte()?, fields.varlong()?, fields.0))
    }

    /// The record's headers. Their encoding was checked when the record was read.
    pub fn headers(&self) -> impl Iterator<Item = RecordHeader<'a>> + use<'a> {
        let mut cursor = Cursor(self.header_bytes);
        (0..self.header_count).map_while(move |_| cursor.header().ok())
    }
}

/// Decodes a zigzag-coded integer.
#[inline]
pub(super) fn signed32(raw: u32) -> i32 {
    (raw >> 1) as i32 ^ -((raw & 1) as i32)
}

#[inline]
pub(super) fn signed64(raw: u64) -> i64 {
    (raw >> 1) as i64 ^ -((raw & 1) as i64)
}

/// Reads a varint of at most `bits` bits, 7 per byte, without decoding the zigzag. Bits beyond the type's width are
/// lost. `None` if it has more bytes.
pub fn unsigned_varint<E>(bits: u32, mut byte: impl FnMut() -> Result<u8, E>) -> Result<Option<u64>, E> {
    let mut raw = 0u64;
    for shift in (0..bits).step_by(7) {
        let byte = byte()?;
        raw |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(Some(raw));
        }
    }
    Ok(None)
}

pub(super) fn varint<E: From<NotARecord>>(bits: u32, byte: impl FnMut() -> Result<u8, E>) -> Result<u64, E> {
    unsigned_varint(bits, byte)?.ok_or_else(|| NotARecord::LongVarint.into())
}

/// Reads varint-coded fields from the front of a slice.
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    #[inline]
    fn byte(&mut self) -> Result<u8, NotARecord> {
        let (&first, rest) = self.0.split_first().ok_or(NotARecord::Truncated)?;
        self.0 = rest;
        Ok(first)
    }

    /// A zigzag-coded `i32` of at most five bytes. Nearly all fields of a record have at most three bytes, which
    /// `short` reads without a loop.
    #[inline]
    fn varint(&mut self) -> Result<i32, NotARecord> {
        let raw = match self.short() {
            Some(raw) => raw,
            None => self.long(35)? as u32,
        };
        Ok(signed32(raw))
    }

    /// A zigzag-coded `i64` of at most ten bytes.
    #[inline]
    fn varlong(&mut self) -> Result<i64, NotARecord> {
        let raw = match self.short() {
            Some(raw) => u64::from(raw),
            None => self.long(70)?,
        };
        Ok(signed64(raw))
    }

    /// Reads the next varint, without decoding the zigzag, if it has at most three bytes.
    #[inline]
    fn short(&mut self) -> Option<u32> {
        let seven = |byte: u8| u32::from(byte & 0x7f);
        let (raw, rest) = match *self.0 {
            [a, ref rest @ ..] if a < 0x80 => (seven(a), rest),
            [a, b, ref rest @ ..] if b < 0x80 => (seven(a) | seven(b) << 7, rest),
            [a, b, c, ref rest @ ..] if c < 0x80 => (seven(a) | seven(b) << 7 | seven(c) << 14, rest),
            _ => return None,
        };
        self.0 = rest;
        Some(raw)
    }

    /// Reads a varint of any length up to `bits` bits.
    #[cold]
    fn long(&mut self, bits: u32) -> Result<u64, NotARecord> {
        varint(bits, || self.byte())
    }

    #[inline]
    fn take(&mut self, len: i32) -> Result<&'a [u8], NotARecord> {
        let len = usize::try_from(len).map_err(|_| NotARecord::Length(len))?;
        let (taken, rest) = self.0.split_at_checked(len).ok_or(NotARecord::Truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    /// A negative length means null, as in Kafka.
    #[inline]
    fn nullable(&mut self) -> Result<Option<&'a [u8]>, NotARecord> {
        match self.varint()? {
            ..0 => Ok(None),
            len => self.take(len).map(Some),
        }
    }

    fn header(&mut self) -> Result<RecordHeader<'a>, NotARecord> {
        let key = self.nullable()?.ok_or(NotARecord::NullHeaderKey)?;
        Ok(RecordHeader { key, value: self.nullable()? })
    }

    #[inline]
    pub(super) fn record(&mut self) -> Result<Record<'a>, NotARecord> {
        let length = self.varint()?;
        let mut fields = Cursor(self.take(length)?);
        let _attributes = fields.byte()?;
        let timestamp_delta = fields.varlong()?;
        let offset_delta = fields.varint()?;
        let key = fields.nullable()?;
        let value = fields.nullable()?;
        let count = fields.varint()?;
        let header_count = u32::try_from(count).map_err(|_| NotARecord::HeaderCount(count))?;
        let header_bytes = fields.0;
        for _ in 0..header_count {
            fields.header()?;
        }
        match fields.0.len() {
            0 => Ok(Record { timestamp_delta, offset_delta, key, value, header_count, header_bytes }),
            surplus => Err(NotARecord::Surplus(surplus)),
        }
    }
}

/// Iterator over the records of an uncompressed body. Ends after the first error.
#[derive(Debug)]
pub struct Records<'a> {
    rest: &'a [u8],
}

impl<'a> Records<'a> {
    pub fn new(body: &'a [u8]) -> Self {
        Self { rest: body }
    }

    /// Bytes not yet read.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, NotARecord>;
    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let mut cursor = Cursor(self.rest);
        let record = cursor.record();
        self.rest = if record.is_ok() { cursor.0 } else { &[] };
        Some(record)
    }
}
