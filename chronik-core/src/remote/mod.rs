//! Tiered storage (KIP-405): the older records of a partition are in an object store.
//!
//! ```text
//! metadata            object store
//! Pointer ──────────▶ manifest ──▶ pages ──▶ older objects of records
//! start, end, version          └───────────▶ newer objects of records
//! ```
//!
//! The leader writes objects, then a manifest, and then commits a [`Pointer`] to it. No key of a partition is written twice, so
//! the store needs no conditional writes.
//!
//! Invariants:
//!
//! - **Only the current leader commits**, and each version follows the previous one ([`crate::metadata::remote`]).
//! - **A local log is trimmed only below [`Pointer::floor`]** of applied metadata. Each later leader knows that pointer.
//! - **Local records are deleted only after their objects were read back** (`cover`), or below the log start.
//! - **A manifest drops a lost object only for new ones with its records** that were read back (`replace`).
//! - **Below the floor the remote tier counts.** A replica whose log does not continue it is reset before it leads ([`Floor`]).
//! - **An object is deleted only if no current or future manifest can name it** ([`garbage`]).
//! - **Only the owner of the store writes to it, deletes in it, and trims its local logs** ([`owner`]).
//!
//! [`store`]: the contract of object stores. [`keys`], [`manifest`], [`object`], [`offsets`], [`schemas`], `shares`, [`earlier`]: what is stored.
//! [`plan`]: when records are uploaded, and when they expire. `stream`: replication through the same store.

pub mod cover;
pub mod earlier;
pub mod garbage;
pub mod keys;
pub mod manifest;
pub mod object;
pub mod offsets;
pub mod owner;
pub mod plan;
pub mod replace;
pub mod schemas;
pub mod shares;
pub mod stream;
#[cfg(test)]
mod tests;

pub use chronik_base::remote::store;

use crate::coordinator::NotARecord;
use crate::crc32c::crc32c;
use crate::ids::{LeaderEpoch, Offset};
use crate::partition::recovery::Recovered;
use crate::record_fields::{self, Field};
use crate::time::Timestamp;
use bytes::Bytes;
use keys::{Kind, Name, Stamp};

/// The version of manifests, pages, footers and the state of the cluster.
const FORMAT: i16 = 0;

/// What the metadata contains of a partition's remote tier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pointer {
    /// The log start that clients see. It advances without the store, and may pass the end of the manifest.
    pub start: Offset,
    pub head: Head,
}

/// The summary of a manifest. A manifest without objects is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    pub stamp: Stamp,
    /// The last version without objects, or of a replacement. All versions since then have the same record at each offset.
    pub generation: i64,
    pub start: Offset,
    pub end: Offset,
    /// The leader epoch of the last record.
    pub last_epoch: LeaderEpoch,
    pub max_timestamp: Timestamp,
    /// The size of the batches.
    pub bytes: u64,
    pub objects: u64,
}

impl Head {
    /// `None` if there are no objects.
    pub fn manifest(&self) -> Option<Name> {
        (self.objects > 0).then_some(Name { kind: Kind::Manifest, end: self.end, stamp: self.stamp })
    }
}

impl Pointer {
    /// All records below this offset are uploaded or deleted.
    pub fn floor(&self) -> Offset {
        self.start.max(self.head.end)
    }

    pub fn has_records(&self) -> bool {
        self.start < self.head.end
    }
}

/// What the log of a leader must continue. The default accepts all logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floor {
    pub offset: Offset,
    /// The epoch of the record before `offset`, if the log may have another record there.
    pub last_epoch: Option<LeaderEpoch>,
}

impl Floor {
    pub fn is_continued_by(&self, Recovered { log, checkpoint, .. }: &Recovered) -> bool {
        let matches = |epoch| log.start >= self.offset || checkpoint.epochs.at(self.offset + -1) == Some(epoch);
        log.end >= self.offset && self.last_epoch.is_none_or(matches)
    }
}

/// Why the bytes of an object cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    #[error("its checksum is wrong")]
    Checksum,
    #[error("this release cannot read it: {0}")]
    Unreadable(#[from] NotARecord),
    #[error("its content does not match its name or its manifest")]
    Mismatch,
}

/// Encodes a value with its format, followed by the CRC-32C of both.
pub fn seal(value: &impl Field) -> Bytes {
    let body = record_fields::value(FORMAT, FORMAT, value);
    [&body[..], &crc32c(&body).to_be_bytes()].concat().into()
}

/// Reads the result of [`seal`].
pub fn unseal<T: Field>(bytes: &Bytes) -> Result<T, Damage> {
    match bytes.split_last_chunk() {
        Some((body, crc)) if crc32c(body) == u32::from_be_bytes(*crc) => {
            Ok(record_fields::decode(bytes.slice(..body.len()), FORMAT)?)
        }
        _ => Err(Damage::Checksum),
    }
}
