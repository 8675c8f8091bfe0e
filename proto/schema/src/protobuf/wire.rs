//! Protobuf's binary encoding: tags, varints and lengths.

use std::fmt;

use crate::RecordError;
use crate::limits::RECORD_DEPTH_MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Bytes = 2,
    GroupStart = 3,
    GroupEnd = 4,
    Fixed32 = 5,
}

impl WireType {
    pub fn description(self) -> &'static str {
        match self {
            Self::Varint => "a varint",
            Self::Fixed64 => "8 bytes",
            Self::Bytes => "a length and bytes",
            Self::GroupStart | Self::GroupEnd => "a group",
            Self::Fixed32 => "4 bytes",
        }
    }
}

/// Why bytes are no Protobuf message, whatever its type.
#[derive(Clone, Copy)]
pub enum Damage {
    CutShort,
    LongVarint,
    Tag,
    GroupEnd,
    TooDeep,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CutShort => f.write_str("the bytes end in the middle of a value"),
            Self::LongVarint => f.write_str("a varint has more than 10 bytes"),
            Self::Tag => f.write_str("a tag has no valid field number and wire type"),
            Self::GroupEnd => f.write_str("a group ends that has not begun"),
            Self::TooDeep => write!(f, "messages are nested more than {RECORD_DEPTH_MAX} levels deep"),
        }
    }
}

impl From<Damage> for RecordError {
    #[cold]
    fn from(damage: Damage) -> Self {
        Self::new(damage.to_string())
    }
}

/// A value on the wire. A group has the bytes between its tags.
#[derive(Clone, Copy)]
pub enum Raw<'a> {
    Bits(u64),
    Bytes(&'a [u8]),
}

impl<'a> Raw<'a> {
    pub fn bits(self) -> u64 {
        if let Self::Bits(bits) = self { bits } else { 0 }
    }

    pub fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }
}

/// The bytes that are not read yet.
#[derive(Clone, Copy)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn varint(&mut self) -> Result<u64, Damage> {
        if let [first @ 0..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok((*first).into());
        }
        let mut value = 0;
        for (index, byte) in self.0.iter().take(10).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if *byte < 0x80 {
                self.0 = &self.0[index + 1..];
                return Ok(value);
            }
        }
        Err(if self.0.len() < 10 { Damage::CutShort } else { Damage::LongVarint })
    }

    /// The number and the wire type of the next field.
    #[inline]
    pub fn tag(&mut self) -> Result<(u32, WireType), Damage> {
        let tag = u32::try_from(self.varint()?).ok().filter(|tag| *tag >= 8).ok_or(Damage::Tag)?;
        let wire_type = match tag & 7 {
            0 => WireType::Varint,
            1 => WireType::Fixed64,
            2 => WireType::Bytes,
            3 => WireType::GroupStart,
            4 => WireType::GroupEnd,
            5 => WireType::Fixed32,
            _ => return Err(Damage::Tag),
        };
        Ok((tag >> 3, wire_type))
    }

    /// A length and that many bytes.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], Damage> {
        let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
        let (bytes, rest) = self.0.split_at_checked(length).ok_or(Damage::CutShort)?;
        self.0 = rest;
        Ok(bytes)
    }

    #[inline]
    fn fixed<const BYTES: usize>(&mut self) -> Result<[u8; BYTES], Damage> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(Damage::CutShort)?;
        self.0 = rest;
        Ok(*bytes)
    }

    /// The value after a tag. `depth` is that of the message which has the field.
    #[inline(always)]
    pub fn value(&mut self, number: u32, wire_type: WireType, depth: usize) -> Result<Raw<'a>, Damage> {
        Ok(match wire_type {
            WireType::Varint => Raw::Bits(self.varint()?),
            WireType::Fixed64 => Raw::Bits(u64::from_le_bytes(self.fixed()?)),
            WireType::Fixed32 => Raw::Bits(u32::from_le_bytes(self.fixed()?).into()),
            WireType::Bytes => Raw::Bytes(self.bytes()?),
            WireType::GroupStart => Raw::Bytes(self.group(number, depth + 1)?),
            WireType::GroupEnd => return Err(Damage::GroupEnd),
        })
    }

    fn group(&mut self, group: u32, depth: usize) -> Result<&'a [u8], Damage> {
        if depth > RECORD_DEPTH_MAX {
            return Err(Damage::TooDeep);
        }
        let start = self.0;
        loop {
            let length = start.len() - self.0.len();
            match self.tag()? {
                (number, WireType::GroupEnd) if number == group => return Ok(&start[..length]),
                (number, wire_type) => _ = self.value(number, wire_type, depth)?,
            }
        }
    }

    /// The next field of a message, or nothing at its end.
    pub fn field(&mut self) -> Result<Option<(u32, WireType, Raw<'a>)>, Damage> {
        if self.is_empty() {
            return Ok(None);
        }
        let (number, wire_type) = self.tag()?;
        Ok(Some((number, wire_type, self.value(number, wire_type, 0)?)))
    }
}

pub fn from_zigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}

pub fn to_zigzag(value: i64) -> u64 {
    (value << 1 ^ value >> 63) as u64
}

#[derive(Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    pub fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    /// A number without a tag, as in a packed list.
    pub fn bits(&mut self, wire_type: WireType, bits: u64) {
        match wire_type {
            WireType::Fixed64 => self.0.extend_from_slice(&bits.to_le_bytes()),
            WireType::Fixed32 => self.0.extend_from_slice(&(bits as u32).to_le_bytes()),
            _ => self.varint(bits),
        }
    }

    pub fn field(&mut self, number: u32, wire_type: WireType, value: Raw<'_>) {
        let tag = u64::from(number) << 3;
        self.varint(tag | wire_type as u64);
        match value {
            Raw::Bits(bits) => self.bits(wire_type, bits),
            Raw::Bytes(bytes) if wire_type == WireType::GroupStart => {
                self.0.extend_from_slice(bytes);
                self.varint(tag | WireType::GroupEnd as u64);
            }
            Raw::Bytes(bytes) => {
                self.varint(bytes.len() as u64);
                self.0.extend_from_slice(bytes);
            }
        }
    }

    pub fn integer(&mut self, number: u32, value: i64) {
        self.field(number, WireType::Varint, Raw::Bits(value as u64));
    }

    pub fn bytes(&mut self, number: u32, bytes: &[u8]) {
        self.field(number, WireType::Bytes, Raw::Bytes(bytes));
    }

    pub fn text(&mut self, number: u32, text: &str) {
        self.bytes(number, text.as_bytes());
    }
}
