//! Control file of a log: its start offset, small values that are stored with it, and an unfinished change.
//!
//! The file is replaced as a whole, so each update is atomic. A change of several files (a truncation across segments,
//! a reset) is first recorded here as an *intent*, then carried out, and then the intent is removed. Opening a log
//! completes an unfinished change. A log that never needed any of this has no control file.
//!
//! **Format 2.** The file gets another magic before the log's first table ([`crate::extent`]) is written. Releases that do not
//! know tables then refuse to open the log and leave it unchanged. Otherwise they would truncate it as a torn tail.

use crate::disk::{Disk, Durable, read_small, replace};
use crate::frame::{i64_at, u32_at};
use bytes::Bytes;
use chronik_base::crc32c;
use chronik_base::ids::{LeaderEpoch, Offset};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

const FILE: &str = "control";
const MAGIC: [u8; 4] = *b"cRc1";
const MAGIC_WITH_TABLES: [u8; 4] = *b"cRc2";
const FIXED_BYTES: usize = 37;

/// Maximum total size of the values of one log, including their keys. All values are written each time.
pub const VALUES_BYTES_MAX: usize = 1 << 20;

/// The file is larger than its values only by their lengths and the fixed fields.
const FILE_BYTES_MAX: usize = 8 * VALUES_BYTES_MAX;

/// A change of several files that must be completed after it has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Remove the runs that extend past this offset.
    Cut(Offset),
    /// Remove every run.
    Reset,
    /// A segment may have replaced several others. Remove those that begin before its end.
    ///
    /// Earlier versions do not know this intent. They refuse to open the log and leave it unchanged.
    Merge,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Control {
    pub start: Offset,
    /// Leader epoch to report when no run extends past `start`.
    pub epoch_before_start: LeaderEpoch,
    pub intent: Option<Intent>,
    /// The log's segments may have tables.
    pub has_tables: bool,
    pub values: BTreeMap<String, Bytes>,
}

impl Control {
    /// Reads the control file of a log. Returns the default if there is none, and [`io::ErrorKind::InvalidData`] if it
    /// is damaged.
    pub fn load(disk: &dyn Disk, dir: &Path) -> io::Result<Self> {
        let Some(bytes) = read_small(disk, &dir.join(FILE), FILE_BYTES_MAX)? else { return Ok(Self::default()) };
        Self::decode(&bytes).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the control file is damaged"))
    }

    /// Stores the control file durably.
    pub fn store(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        replace(disk, dir, FILE, &self.encode(), Durable::Now)
    }

    /// Total length of keys and values.
    pub fn values_bytes(&self) -> usize {
        self.values.iter().map(|(key, value)| key.len() + value.len()).sum()
    }

    fn encode(&self) -> Vec<u8> {
        let (tag, offset) = match self.intent {
            None => (0, Offset::ZERO),
            Some(Intent::Cut(from)) => (1, from),
            Some(Intent::Reset) => (2, Offset::ZERO),
            Some(Intent::Merge) => (3, Offset::ZERO),
        };
        let mut bytes = Vec::with_capacity(FIXED_BYTES + self.values_bytes() + 8 * self.values.len());
        bytes.extend_from_slice(if self.has_tables { &MAGIC_WITH_TABLES } else { &MAGIC });
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&self.start.0.to_le_bytes());
        bytes.extend_from_slice(&self.epoch_before_start.0.to_le_bytes());
        bytes.push(tag);
        bytes.extend_from_slice(&offset.0.to_le_bytes());
        bytes.extend_from_slice(&(self.values.len() as u64).to_le_bytes());
        for (key, value) in &self.values {
            for field in [key.as_bytes(), value] {
                bytes.extend_from_slice(&(field.len() as u32).to_le_bytes());
                bytes.extend_from_slice(field);
            }
        }
        let crc = checksum(&bytes, self.has_tables);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let has_tables = match *bytes.first_chunk()? {
            MAGIC => false,
            MAGIC_WITH_TABLES => true,
            _ => return None,
        };
        if bytes.len() < FIXED_BYTES || checksum(bytes, has_tables) != u32_at(bytes, 4) {
            return None;
        }
        let offset_at = |at| Some(Offset(i64_at(bytes, at))).filter(|offset| *offset >= Offset::ZERO);
        let start = offset_at(8)?;
        let intent = match bytes[20] {
            0 => None,
            1 => Some(Intent::Cut(offset_at(21)?)),
            2 => Some(Intent::Reset),
            3 => Some(Intent::Merge),
            _ => return None,
        };
        let mut rest = &bytes[FIXED_BYTES..];
        let mut field = || {
            let (length, after) = rest.split_first_chunk()?;
            let (field, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = after;
            Some(field)
        };
        let mut values = BTreeMap::new();
        for _ in 0..i64_at(bytes, 29) {
            let key = String::from_utf8(field()?.to_vec()).ok()?;
            values.insert(key, Bytes::copy_from_slice(field()?));
        }
        if !rest.is_empty() {
            return None;
        }
        let epoch_before_start = LeaderEpoch(u32_at(bytes, 16).cast_signed());
        Some(Self { start, epoch_before_start, intent, has_tables, values })
    }
}

/// The magic is not among the checked bytes, so it determines the initial value.
fn checksum(file: &[u8], has_tables: bool) -> u32 {
    crc32c::crc32c_append(u32::from(has_tables), &file[8..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_offsets_and_trailing_bytes_are_rejected() {
        let of = |start: i64, cut: i64| Control {
            start: Offset(start),
            intent: Some(Intent::Cut(Offset(cut))),
            ..Control::default()
        };
        assert!(Control::decode(&of(0, 0).encode()).is_some());
        assert_eq!(Control::decode(&of(-1, 0).encode()), None);
        assert_eq!(Control::decode(&of(0, i64::MIN).encode()), None);
        let mut longer = of(0, 0).encode();
        longer.push(0);
        let crc = crc32c::crc32c(&longer[8..]);
        longer[4..8].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Control::decode(&longer), None);
    }

    #[test]
    fn a_control_file_round_trips_and_damage_is_detected() {
        let control = Control {
            start: Offset(7),
            epoch_before_start: LeaderEpoch(-3),
            intent: Some(Intent::Cut(Offset(9))),
            has_tables: true,
            values: [("vote".into(), Bytes::from_static(b"1")), ("".into(), Bytes::new())].into(),
        };
        let bytes = control.encode();
        assert_eq!(Control::decode(&bytes), Some(control));
        assert_eq!(Control::decode(&Control::default().encode()), Some(Control::default()));
        for at in 0..bytes.len() {
            assert_eq!(Control::decode(&bytes[..at]), None, "cut at {at}");
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(Control::decode(&damaged), None, "flipped at {at}");
        }
    }
}
