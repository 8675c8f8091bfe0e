//! The parts of Avro's binary encoding. Integers are zigzag varints; arrays and maps are blocks that begin with a count.

use crate::RecordError;

/// The error is boxed, so that results fit in registers.
pub type Read<T> = Result<T, Box<RecordError>>;

#[cold]
#[inline(never)]
pub fn fault<T>(cause: std::fmt::Arguments<'_>) -> Read<T> {
    Err(Box::new(RecordError::new(cause.to_string())))
}

/// The bytes of a record that have not been read.
pub struct Input<'a>(&'a [u8]);

/// The start of a block of an array or a map.
pub struct Block {
    /// Zero ends the array or map.
    pub count: u64,
    /// The bytes that are left after the block, if the writer has stated its size.
    pub left_after: Option<usize>,
}

impl<'a> Input<'a> {
    pub fn new(payload: &'a [u8]) -> Self {
        Self(payload)
    }

    pub fn left(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub fn take(&mut self, length: usize) -> Read<&'a [u8]> {
        let Some((taken, rest)) = self.0.split_at_checked(length) else {
            return ends_early(length as u64, self.left());
        };
        self.0 = rest;
        Ok(taken)
    }

    pub fn array<const LENGTH: usize>(&mut self) -> Read<[u8; LENGTH]> {
        Ok(self.take(LENGTH)?.try_into().unwrap_or([0; LENGTH]))
    }

    #[inline]
    pub fn boolean(&mut self) -> Read<bool> {
        match self.take(1)?[0] {
            byte @ 2.. => fault(format_args!("a boolean is the byte 0 or 1, but this is {byte}")),
            byte => Ok(byte == 1),
        }
    }

    #[inline]
    pub fn int(&mut self) -> Read<i64> {
        let left = self.left();
        let value = self.long()?;
        if i32::try_from(value).is_err() || left - self.left() > 5 {
            return fault(format_args!("the number {} is not encoded as an int, which has 32 bits", { value }));
        }
        Ok(value)
    }

    #[inline]
    pub fn long(&mut self) -> Read<i64> {
        let zigzag = match self.0 {
            [byte @ ..0x80, rest @ ..] => {
                self.0 = rest;
                u64::from(*byte)
            }
            _ => self.long_varint()?,
        };
        Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
    }

    fn long_varint(&mut self) -> Read<u64> {
        let mut value = 0;
        for (position, &byte) in self.0.iter().enumerate().take(10) {
            if position == 9 && byte > 1 {
                return fault(format_args!("a number has more than 64 bits"));
            }
            value |= u64::from(byte & 0x7f) << (7 * position);
            if byte < 0x80 {
                self.0 = &self.0[position + 1..];
                return Ok(value);
            }
        }
        fault(format_args!("the record ends before this value does"))
    }

    #[inline]
    pub fn bytes(&mut self) -> Read<&'a [u8]> {
        let length = self.length()?;
        self.take(length)
    }

    /// The bytes of a string, which are valid UTF-8.
    #[inline]
    pub fn string(&mut self) -> Read<&'a [u8]> {
        let bytes = self.bytes()?;
        if bytes.is_ascii() || str::from_utf8(bytes).is_ok() {
            return Ok(bytes);
        }
        fault(format_args!("the string is not valid UTF-8"))
    }

    #[inline]
    pub fn branch(&mut self, count: usize) -> Read<usize> {
        self.position(count, "branch", "the union")
    }

    #[inline]
    pub fn symbol(&mut self, count: usize) -> Read<usize> {
        self.position(count, "symbol", "the enum")
    }

    #[inline]
    pub fn block(&mut self) -> Read<Block> {
        let count = self.long()?;
        let size = if count < 0 { Some(self.length()?) } else { None };
        Ok(Block { count: count.unsigned_abs(), left_after: size.map(|size| self.left() - size) })
    }

    /// A number of bytes that the record still has.
    #[inline]
    fn length(&mut self) -> Read<usize> {
        match self.long()? {
            length if length as u64 <= self.left() as u64 => Ok(length as usize),
            length @ ..0 => fault(format_args!("the length {length} is negative")),
            length => ends_early(length as u64, self.left()),
        }
    }

    #[inline]
    fn position(&mut self, count: usize, part: &'static str, whole: &'static str) -> Read<usize> {
        let position = self.long()?;
        if (position as u64) < count as u64 { Ok(position as usize) } else { unknown(position, count, part, whole) }
    }
}

#[cold]
fn ends_early<T>(needed: u64, left: usize) -> Read<T> {
    fault(format_args!("the record ends before this value does (bytes needed: {needed}, left: {left})"))
}

#[cold]
fn unknown(position: i64, count: usize, part: &str, whole: &str) -> Read<usize> {
    fault(format_args!("there is no {part} {position}: {whole} has {count}, counted from 0"))
}

pub fn write_long(out: &mut Vec<u8>, value: i64) {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}
