//! The contract between the broker and an object store.
//!
//! A write is atomic. When it has succeeded, the object is durable and can be read. A write or a deletion that has failed or was
//! dropped may still take effect, also later. Listings may be out of date. Callers repeat requests. They also set
//! the deadlines, unless [`RemoteStore::has_time_limit`].

use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;

/// Content that begins at a multiple of this in memory can be written to a device without a copy.
pub const ALIGNMENT: usize = 4 << 10;

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("it does not exist")]
    NotFound,
    /// The text has the cause.
    #[error("{0}")]
    Failed(String),
    /// The store has answered, and its answer says what has to change. `why` has its status and its reason.
    #[doc(hidden)]
    #[error("{why}{}", kind.remedy("remote.url").map(|remedy| format!(". {remedy}")).unwrap_or_default())]
    Refused { kind: Refusal, why: String },
}

/// What the answer of a store means.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The store asks for fewer requests. Only this kind passes with time.
    Busy,
    /// The credentials are wrong, or lack a right.
    Denied,
    Expired,
    NoBucket,
    /// The bucket is in another region, or has another endpoint.
    Elsewhere,
    /// The store lacks a feature that the request uses.
    NotImplemented,
    /// Any other request that the store never accepts.
    Invalid,
}

impl Refusal {
    /// What to change, or `None` if waiting helps. `url` says where the bucket is named.
    pub fn remedy(self, url: &str) -> Option<String> {
        Some(match self {
            Self::Busy => return None,
            Self::Denied => "Check the credentials, and their rights in this bucket".into(),
            Self::Expired => "Renew the credentials: their token has expired or is invalid".into(),
            Self::NoBucket => format!("Create the bucket, or correct {url} and remote.endpoint"),
            Self::Elsewhere => "Set remote.region or remote.endpoint to that of the bucket".into(),
            Self::NotImplemented => "Check that the store supports the options in [remote]".into(),
            Self::Invalid => "Check remote.endpoint and the options that the bucket requires. With Object Lock, set \
                              remote.checksum=sha256"
                .into(),
        })
    }
}

impl StoreError {
    /// Whether the store asks for fewer requests.
    #[doc(hidden)]
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::Refused { kind: Refusal::Busy, .. })
    }

    /// Whether the store refuses the request until the configuration or the bucket changes.
    #[doc(hidden)]
    pub fn is_lasting(&self) -> bool {
        matches!(self, Self::Refused { .. }) && !self.is_busy()
    }
}

/// A part of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// In ascending order.
    pub keys: Vec<String>,
    /// More keys may follow the last one.
    pub has_more: bool,
}

/// An object store. Keys are paths with `/` between their parts. A folder is such a path without a last `/`.
#[async_trait]
pub trait RemoteStore: Send + Sync {
    async fn put(&self, key: &str, content: Bytes) -> Result<(), StoreError>;

    /// Reads a range of an object, or all of it. A short object gives fewer bytes, or none.
    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError>;

    /// Like [`RemoteStore::get`], for bytes that never change. A cache may return its copy if that has this CRC-32C.
    async fn get_chunk(&self, key: &str, range: Range<u64>, crc: u32) -> Result<Bytes, StoreError> {
        let _ = crc;
        self.get(key, Some(range)).await
    }

    /// Removes the copies of [`RemoteStore::get_chunk`] from this machine.
    async fn clear_cache(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Also succeeds if the object does not exist.
    async fn delete(&self, key: &str) -> Result<(), StoreError>;

    /// The first keys below a folder, at any depth, that are greater than `after`.
    async fn list(&self, folder: &str, after: Option<&str>) -> Result<Listing, StoreError>;

    /// Whether the store ends a request that makes no progress. Callers then set no deadline, which a slow transfer would miss.
    fn has_time_limit(&self) -> bool {
        false
    }
}
