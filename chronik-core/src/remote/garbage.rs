//! Decides which objects of a partition are deleted.
//!
//! The name of an object contains the version and the leader epoch that it was written for. If that commit can no longer
//! succeed, and the manifest does not name the object, no later manifest will. So no clock is involved, an upload may take any
//! time, and a former leader that continues to delete does no harm.

use super::keys::{Kind, Name};
use crate::ids::LeaderEpoch;
use crate::metadata::remote::Head;
use std::collections::BTreeSet;

/// A partition's state in the metadata at some earlier time. Readers of still older states must have ended.
#[derive(Clone, Debug)]
pub struct Sweep {
    pub epoch: LeaderEpoch,
    pub head: Head,
    /// The pages and records that the manifest names. Without them, those of failed uploads stay until they expire.
    pub named: Option<BTreeSet<Name>>,
}

impl Sweep {
    pub fn is_garbage(&self, name: &Name) -> bool {
        if name.stamp.version > self.head.stamp.version {
            return name.stamp.epoch < self.epoch;
        }
        match (name.kind, &self.named) {
            (Kind::Manifest, _) => self.head.manifest() != Some(*name),
            (_, Some(named)) => !named.contains(name),
            (_, None) => name.end <= self.head.start,
        }
    }

    /// Whether the listing of a folder may end at this object.
    pub fn ends_at(&self, name: &Name) -> bool {
        name.kind != Kind::Manifest && self.named.is_none() && name.end > self.head.start
    }
}
