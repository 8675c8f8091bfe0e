//! Reads records from a stream, for example from a decompressor, in one pass and without holding them in memory.
//!
//! A record that lies in one buffer is parsed in place. If a record spans several buffers, its fields are read and its
//! keys, values and headers are skipped. So a record larger than the memory limit needs no additional memory.

use super::records::{Cursor, NotARecord, signed32, signed64, varint};
use std::io::{self, BufRead};

/// The fields of a record that batch validation and look-ups by timestamp need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHead {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub has_key: bool,
}

/// Why reading a stream of records failed.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error("a record cannot be read: {0}")]
    Record(#[from] NotARecord),
    /// The stream itself failed, for example because the compressed data is invalid.
    #[error(transparent)]
    Read(#[from] io::Error),
}

/// Calls `each` for every record with its index, and returns the number of records.
///
/// Records are checked as in [`super::Records`]. A record of more than `record_bytes_max` bytes is an error.
pub fn read_records<R: BufRead, E: From<StreamError>>(
    input: &mut R,
    record_bytes_max: usize,
    mut each: impl FnMut(usize, RecordHead) -> Result<(), E>,
) -> Result<usize, E> {
    let mut count = 0;
    loop {
        let piece = input.fill_buf().map_err(StreamError::from)?;
        if piece.is_empty() {
            return Ok(count);
        }
        let mut rest = piece;
        if piece.len() <= record_bytes_max {
            let mut cursor = Cursor(piece);
            while let Ok(record) = cursor.record() {
                let (timestamp_delta, offset_delta) = (record.timestamp_delta, record.offset_delta);
                each(count, RecordHead { timestamp_delta, offset_delta, has_key: record.key.is_some() })?;
                count += 1;
                rest = cursor.0;
            }
        }
        let (used, is_used_up) = (piece.len() - rest.len(), rest.is_empty());
        input.consume(used);
        if !is_used_up {
            // The next record continues in another buffer, or is invalid.
            each(count, SpanningRecord { input, left: usize::MAX }.record(record_bytes_max)?)?;
            count += 1;
        }
    }
}

/// Reads the fields of a record that may span several buffers.
struct SpanningRecord<'r, R> {
    input: &'r mut R,
    /// Bytes of the record that were not read yet.
    left: usize,
}

impl<R: BufRead> SpanningRecord<'_, R> {
    fn byte(&mut self) -> Result<u8, StreamError> {
        let first = self.input.fill_buf()?.first().copied().filter(|_| self.left > 0);
        let first = first.ok_or(NotARecord::Truncated)?;
        self.input.consume(1);
        self.left -= 1;
        Ok(first)
    }

    fn varint(&mut self) -> Result<i32, StreamError> {
        Ok(signed32(varint(35, || self.byte())? as u32))
    }

    fn skip(&mut self, len: usize) -> Result<(), StreamError> {
        self.left = self.left.checked_sub(len).ok_or(NotARecord::Truncated)?;
        let mut rest = len;
        while rest > 0 {
            let piece = self.input.fill_buf()?.len().min(rest);
            if piece == 0 {
                return Err(NotARecord::Truncated.into());
            }
            self.input.consume(piece);
            rest -= piece;
        }
        Ok(())
    }

    /// Skips a length-prefixed field. Returns false if it is null.
    fn nullable(&mut self) -> Result<bool, StreamError> {
        match usize::try_from(self.varint()?) {
            Ok(len) => self.skip(len).map(|()| true),
            Err(_) => Ok(false),
        }
    }

    fn record(mut self, record_bytes_max: usize) -> Result<RecordHead, StreamError> {
        let length = self.varint()?;
        self.left = usize::try_from(length).map_err(|_| NotARecord::Length(length))?;
        if self.left > record_bytes_max {
            return Err(NotARecord::TooLong { bytes: self.left, max_bytes: record_bytes_max }.into());
        }
        let _attributes = self.byte()?;
        let timestamp_delta = signed64(varint(70, || self.byte())?);
        let offset_delta = self.varint()?;
        let has_key = self.nullable()?;
        self.nullable()?;
        let header_count = self.varint()?;
        if header_count < 0 {
            return Err(NotARecord::HeaderCount(header_count).into());
        }
        for _ in 0..header_count {
            if !self.nullable()? {
                return Err(NotARecord::NullHeaderKey.into());
            }
            self.nullable()?;
        }
        match self.left {
            0 => Ok(RecordHead { timestamp_delta, offset_delta, has_key }),
            surplus => Err(NotARecord::Surplus(surplus).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, RecordOut, Records};
    use crate::time::Timestamp;
    use std::io::Read;

    /// Returns its bytes in pieces of `length` bytes.
    struct Pieces<'a> {
        rest: &'a [u8],
        length: usize,
        /// Unread bytes of the current piece.
        open: usize,
    }

    impl Read for Pieces<'_> {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            let read = self.fill_buf()?.read(into)?;
            self.consume(read);
            Ok(read)
        }
    }

    impl BufRead for Pieces<'_> {
        fn fill_buf(&mut self) -> io::Result<&[u8]> {
            if self.open == 0 {
                self.open = self.length.min(self.rest.len());
            }
            Ok(&self.rest[..self.open])
        }

        fn consume(&mut self, bytes: usize) {
            self.open = self.open.checked_sub(bytes).expect("consumes at most the piece");
            self.rest = &self.rest[bytes..];
        }
    }

    fn read(records: &[u8], length: usize) -> Result<Vec<RecordHead>, String> {
        let mut heads = Vec::new();
        let mut pieces = Pieces { rest: records, length, open: 0 };
        let count = read_records(&mut pieces, usize::MAX, |at, head| {
            assert_eq!(at, heads.len());
            heads.push(head);
            Ok::<_, StreamError>(())
        });
        assert_eq!(count.map_err(|error| error.to_string())?, heads.len());
        Ok(heads)
    }

    fn records() -> Vec<u8> {
        let mut builder = Builder::new(Timestamp(1_000_000));
        let headers: [(&[u8], Option<&[u8]>); 3] = [(b"", Some(b"")), (b"one", Some(&[1; 70])), (b"two", None)];
        let long = [7; 300];
        for (step, (key, value)) in
            [(None, None), (Some(&b"k"[..]), Some(&long[..])), (Some(b""), Some(b"")), (None, Some(b"v"))]
                .into_iter()
                .enumerate()
        {
            let timestamp = Some(Timestamp(1_000_000 - 70_000 * step as i64));
            builder.push(&RecordOut { timestamp, key, value, headers: &headers[..step] });
        }
        builder.build().records.to_vec()
    }

    #[test]
    fn piece_length_does_not_change_the_result() {
        let records = records();
        let expected: Vec<RecordHead> = Records::new(&records)
            .map(|record| {
                let record = record.expect("a record");
                let (timestamp_delta, offset_delta) = (record.timestamp_delta, record.offset_delta);
                RecordHead { timestamp_delta, offset_delta, has_key: record.key.is_some() }
            })
            .collect();
        assert_eq!(expected.len(), 4);
        for length in 1..=records.len() {
            assert_eq!(read(&records, length).as_ref(), Ok(&expected), "pieces of {length} bytes");
        }
    }

    #[test]
    fn invalid_records_are_errors_for_any_piece_length() {
        let good = records();
        let first_error = |bytes: &[u8]| Records::new(bytes).find_map(Result::err);
        let mut seen = 0;
        for at in 0..good.len() {
            for value in [0, 1, 0x7f, 0x80, 0xff] {
                let mut bytes = good.clone();
                bytes[at] = value;
                let expected = first_error(&bytes);
                seen += usize::from(expected.is_some());
                for length in [1, 7, 64, bytes.len()] {
                    let found = read(&bytes, length);
                    assert_eq!(
                        found.is_err(),
                        expected.is_some(),
                        "byte {at} = {value}, pieces of {length}: {found:?}"
                    );
                }
            }
            let cut = read(&good[..at], 16);
            assert_eq!(cut.is_err(), first_error(&good[..at]).is_some(), "cut at {at}");
        }
        assert!(seen > 100, "only {seen} inputs were wrong");
    }
}
