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
//! - **Local records are deleted only after their objects were read back** ([`redundancy`]), or below the log start.
//! - **A manifest drops a lost object only for new ones with its records** that were read back (`replace`).
//! - **Below the floor the remote tier counts.** A replica whose log does not continue it is reset before it leads ([`Floor`]).
//! - **An object is deleted only if no current or future manifest can name it** ([`garbage`]).
//! - **Only the owner of the store writes to it, deletes in it, and trims its local logs** ([`owner`]).
//!
//! [`store`]: the contract of object stores. [`keys`], [`manifest`], [`object`], [`offsets`], [`schemas`], `shares`, [`earlier`]: what is stored.
//! [`plan`]: when records are uploaded, and when they expire. `stream`: replication through the same store.
//!
//! [`Pointer`]: crate::metadata::remote::Pointer
//! [`Pointer::floor`]: crate::metadata::remote::Pointer::floor
//! [`Floor`]: crate::metadata::remote::Floor

pub mod earlier;
pub mod garbage;
pub mod keys;
pub mod manifest;
pub mod object;
pub mod offsets;
pub mod owner;
pub mod plan;
pub mod redundancy;
pub mod replace;
pub mod schemas;
pub mod shares;
pub mod stream;
#[cfg(test)]
mod tests;

pub use chronik_base::remote::store;

use crate::coordinator::NotARecord;
use crate::crc32c::crc32c;
use crate::metadata::remote::Head;
use crate::record_fields::{self, Field};
use bytes::Bytes;
use keys::{Kind, Name};

/// The version of manifests, pages, footers and the state of the cluster.
const FORMAT: i16 = 0;

impl Head {
    /// `None` if there are no objects.
    pub fn manifest(&self) -> Option<Name> {
        (self.objects > 0).then_some(Name { kind: Kind::Manifest, end: self.end, stamp: self.stamp })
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
