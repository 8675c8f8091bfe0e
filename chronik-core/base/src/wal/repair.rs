//! Finding and replacing the damaged ranges of a log. The calls may block on the device, and may overlap all others.

use super::{Chunk, Replacement, WalError};
use crate::ids::Offset;
use bytes::Bytes;
use std::ops::Range;

/// What the device has at an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Inspected {
    /// At least one run.
    Intact(Chunk),
    Damaged(Damage),
}

/// Offsets that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub offsets: Range<Offset>,
    pub corrupt_data: CorruptData,
}

/// What is left of damaged runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CorruptData {
    /// Their file is missing.
    Nothing,
    /// The wrong bytes of one run, and the CRC-32C of the right ones.
    Run { bytes: Bytes, checksum: u32 },
    /// Bytes whose structure is unknown.
    Unknown,
    /// The device returns errors.
    Unreadable,
}

/// See [`super::Segmented::repairable`].
pub trait Repairable: Send + Sync {
    /// Checks about `bytes` of the runs that begin in a range, or contain its start. Reads them from the device, without the page
    /// cache. The start must be written. An error says nothing about the data: a resource is lacking, or the log has changed.
    fn inspect(&self, range: Range<Offset>, bytes: usize) -> Result<Inspected, WalError>;

    /// The ranges whose files were missing when the log was opened. Does not block.
    fn missing(&self) -> Vec<Range<Offset>>;

    /// Like [`super::Segmented::replace`], for a segment that may be unreadable.
    fn rewrite(&self, segment: Range<Offset>) -> Result<Box<dyn Rewrite>, WalError>;
}

/// The new content of a damaged segment.
pub trait Rewrite: Replacement {
    /// Adds a range that stays damaged. Returns [`WalError::Corrupt`] if its corrupt data would be lost.
    fn keep(&mut self, damage: Damage) -> Result<(), WalError>;
}
