//! What the metadata knows of its claims in the object store ([`crate::remote::owner`]).

use super::apply::ApplyError;
use super::controller::Decision;
use super::image::Image;
use super::records::Record;
use crate::ids::Offset;
use crate::metadata::history::History;
use crate::metadata::remote::Head;
use prost::Message;

/// The last claims of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ownership {
    /// The greatest claim that the cluster may have written.
    pub planned: Option<Claim>,
    /// The last claim that the store has confirmed. `None` while the cluster has nothing there.
    pub written: Option<Claim>,
    /// The cluster reads the objects of another one, and never changes the store.
    pub is_read_only: bool,
}

/// See [`Ownership`]. The claims are their keys.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OwnershipRecord {
    #[prost(string, optional, tag = "1")]
    pub planned: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub written: Option<String>,
    #[prost(bool, tag = "3")]
    pub is_read_only: bool,
}

impl Ownership {
    pub const READ_ONLY: Self = Self { planned: None, written: None, is_read_only: true };

    /// That of a cluster whose claim is in the store.
    pub fn of(claim: Claim) -> Self {
        Self { planned: Some(claim), written: Some(claim), is_read_only: false }
    }

    /// The generation of the store in which the cluster writes.
    pub fn generation(&self) -> u32 {
        self.planned.map_or(0, |claim| claim.generation)
    }

    pub fn to_record(self) -> Record {
        let [planned, written] = [self.planned, self.written].map(|claim| claim.as_ref().map(Claim::key));
        Record::Ownership(OwnershipRecord { planned, written, is_read_only: self.is_read_only })
    }
}

/// Replaces `was`, with which the store was compared. Replies whether it was still current.
pub fn change(image: &Image, was: Ownership, is: Ownership) -> Decision<bool> {
    let holds = image.ownership == was;
    Decision::new(holds.then(|| is.to_record()).into_iter().collect(), holds)
}

impl Image {
    pub fn ownership(&self) -> Ownership {
        self.ownership
    }

    /// Whether the cluster has objects in the store, or is about to write some.
    pub fn uses_store(&self) -> bool {
        self.uses_remote()
    }

    /// The claim that follows the planned one. The image must be committed. `nonce` is random.
    pub fn next_claim(&self, nonce: u64) -> Claim {
        let metadata_position = self.metadata_position();
        let position = self
            .ownership
            .planned
            .map_or(metadata_position.position, |last| metadata_position.position.max(last.position + 1));
        Claim { generation: self.ownership.generation(), position, nonce, history: metadata_position.history }
    }

    /// Whether the metadata was recovered, and has not taken over the store since.
    pub fn has_unclaimed_history(&self) -> bool {
        self.ownership.planned.map(|claim| claim.history).unwrap_or_default() != self.history()
    }

    /// The version of the manifest after this one.
    pub fn next_version(&self, head: &Head) -> i64 {
        (head.stamp.version + 1).max(first_version(self.ownership.generation()))
    }

    /// Whether a former owner of the store may have committed later manifests than this one.
    pub fn may_lack_versions(&self, head: &Head) -> bool {
        let is_inherited = head.stamp.version < first_version(self.ownership.generation());
        !self.ownership.is_read_only && (is_inherited || self.has_unclaimed_history())
    }

    pub(super) fn ownership_record(&self) -> Option<Record> {
        (self.ownership != Ownership::default()).then(|| self.ownership.to_record())
    }

    pub(super) fn apply_ownership(&mut self, record: &OwnershipRecord) -> Result<(), ApplyError> {
        if !self.has_marks() {
            return Err(ApplyError::Malformed("a claim of the object store, while chronik.marks is not finalized"));
        }
        let parse = |key: &str| Claim::parse(key).ok_or(ApplyError::Malformed("a claim of the object store"));
        let [planned, written] = [&record.planned, &record.written].map(|key| key.as_deref().map(parse).transpose());
        self.ownership = Ownership { planned: planned?, written: written?, is_read_only: record.is_read_only };
        Ok(())
    }
}

/// The folder of [`crate::remote::owner`].
pub const OWNERS: &str = "owners";

/// The bits of a version that count the manifests of one generation.
pub(crate) const VERSION_BITS: u32 = 40;

/// The versions of later generations would be negative.
const GENERATION_MAX: u32 = (i64::MAX >> VERSION_BITS) as u32;

/// An object in the store that names the store's owner. Its key has all fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    pub generation: u32,
    /// Zero in a grant.
    pub position: Offset,
    /// Random. A grant repeats that of the last claim of its receiver.
    pub nonce: u64,
    pub history: History,
}

impl Claim {
    /// The grant for a restored broker, whose history and store have this generation. `id` is random.
    pub fn of_restore(generation: u32, id: [u8; 16]) -> Self {
        Self::grant(generation, History { generation, id }, None)
    }

    /// The grant for metadata with this history, whose last claim is `planned`.
    pub fn grant(generation: u32, history: History, planned: Option<Claim>) -> Self {
        Self { generation, position: Offset::ZERO, nonce: planned.map_or(0, |planned| planned.nonce), history }
    }

    pub fn key(&self) -> String {
        let Self { generation, position, nonce, history } = self;
        let id = u128::from_be_bytes(history.id);
        format!("{OWNERS}/{generation}-{position}-{nonce:016x}-{}-{id:032x}", history.generation)
    }

    /// `None` if [`Claim::key`] does not return such a key.
    pub fn parse(key: &str) -> Option<Self> {
        let mut parts = key.rsplit_once('/')?.1.split('-');
        let (generation, position) = (parts.next()?.parse().ok()?, Offset(parts.next()?.parse().ok()?));
        let (nonce, of_history) = (u64::from_str_radix(parts.next()?, 16).ok()?, parts.next()?.parse().ok()?);
        let id = u128::from_str_radix(parts.next()?, 16).ok()?.to_be_bytes();
        let claim = Self { generation, position, nonce, history: History { generation: of_history, id } };
        (claim.key() == key && generation <= GENERATION_MAX).then_some(claim)
    }
}

/// No manifest of this generation has a lower version.
pub fn first_version(generation: u32) -> i64 {
    i64::from(generation) << VERSION_BITS
}
