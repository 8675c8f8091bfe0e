//! Decides about the copies of a replica's records: which log serves, repairs, is copied, is kept or is deleted.
//!
//! A copy is deleted, truncated or overwritten only if it is *redundant*, or for a committed deletion of its records,
//! or by an operator's order that names it. The manual's page `copies.md` has the kinds and the rules.
//!
//! - [`role`]: which of a replica's logs has its records.
//! - [`choice`]: the next step for the logs of one replica.
//! - [`redundancy`]: whether an in-sync replica or the store has the records of a copy.
//! - [`quarantine`]: when a quarantined log is deleted.
//! - [`inventory`] and [`loss`]: which copies exist before an operator accepts a loss, and what is lost.

pub mod choice;
#[cfg(test)]
mod enumeration;
pub mod inventory;
pub mod loss;
pub mod quarantine;
pub mod redundancy;
pub mod role;

use crate::disks::{DATA_DIRECTORY, Number};
use crate::ids::{LeaderEpoch, Offset};
use crate::metadata::engines::BUILT_IN;
use role::CopyRole;
use std::fmt;

/// Between the engine's name and the number in the name of a location. No name of an engine has these characters.
const BEFORE_NUMBER: &str = " (disk ";

/// Where a node can have one log of a replica. It is displayed with the name that messages and released signatures use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LogLocation {
    /// The built-in engine on this disk. A node without further disks has only [`DATA_DIRECTORY`].
    Disk(Number),
    /// Any other engine.
    Engine(String),
}

impl LogLocation {
    /// The location of an engine. For the built-in one, it is the data directory.
    pub fn of_engine(name: &str) -> Self {
        if name == BUILT_IN { Self::Disk(DATA_DIRECTORY) } else { Self::Engine(name.to_owned()) }
    }

    /// The location that is displayed like this. It is only for names that come from outside the node.
    pub fn named(name: &str) -> Self {
        let number = || name.strip_prefix(BUILT_IN)?.strip_prefix(BEFORE_NUMBER)?.strip_suffix(')')?.parse().ok();
        number().map_or_else(|| Self::of_engine(name), Self::Disk)
    }

    pub fn engine(&self) -> &str {
        match self {
            Self::Disk(_) => BUILT_IN,
            Self::Engine(name) => name,
        }
    }

    /// `None` for a location in another engine than the built-in one.
    pub fn disk(&self) -> Option<Number> {
        match self {
            Self::Disk(number) => Some(*number),
            Self::Engine(_) => None,
        }
    }
}

impl fmt::Display for LogLocation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(number) if *number != DATA_DIRECTORY => write!(out, "{BUILT_IN}{BEFORE_NUMBER}{number})"),
            _ => out.write_str(self.engine()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum Kind {
    /// The log that the list of disks and the copy roles name.
    Serving,
    /// Any other log of the replica. It repairs the serving log, and serves only when a loss is accepted.
    #[serde(rename = "Spare")]
    StaleCopy,
    /// The objects that the partition's pointer names.
    Upload,
    /// A log that was quarantined for the operator. It neither serves nor repairs.
    #[serde(rename = "Remains")]
    Quarantined,
}

/// One copy of a replica's records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Copy {
    pub location: LogLocation,
    pub kind: Kind,
    /// The node looks at this log when it opens the replica. A stale copy that is not listed is a *former* log.
    pub is_listed: bool,
    /// If this is false, the log cannot be opened because it is damaged, and the fields below are unknown.
    pub is_readable: bool,
    pub role: CopyRole,
    /// False for a log of another node, cluster or history of the metadata.
    pub is_own: bool,
    pub start: Offset,
    pub end: Offset,
    /// The leader epoch of the last record. `None` without records.
    pub last_epoch: Option<LeaderEpoch>,
    /// From its last checkpoint, so later records may be committed, too.
    pub high_watermark: Offset,
    pub is_compacted: bool,
    /// It has missed a compaction, so its records and its checkpoint may not fit each other. It never serves.
    pub is_incomplete: bool,
}

impl Copy {
    /// A log of this node that cannot be opened.
    pub fn unreadable(location: LogLocation, kind: Kind) -> Self {
        Self {
            location,
            kind,
            is_listed: false,
            is_readable: false,
            role: CopyRole::None,
            is_own: true,
            start: Offset::ZERO,
            end: Offset::ZERO,
            last_epoch: None,
            high_watermark: Offset::ZERO,
            is_compacted: false,
            is_incomplete: false,
        }
    }

    pub fn may_serve(&self) -> bool {
        self.is_readable && self.is_own && !self.is_incomplete
    }
}

/// The log that continues when a loss is accepted: that with the highest last epoch, and then with the highest end. Of equal
/// ones it is the serving log.
pub fn best<'a>(copies: impl IntoIterator<Item = &'a Copy>) -> Option<&'a Copy> {
    let logs =
        copies.into_iter().filter(|copy| matches!(copy.kind, Kind::Serving | Kind::StaleCopy) && copy.may_serve());
    logs.max_by_key(|copy| (copy.last_epoch, copy.end, copy.kind == Kind::Serving, copy.is_listed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_keep_their_released_names() {
        let locations =
            [LogLocation::Disk(DATA_DIRECTORY), LogLocation::Disk(12), LogLocation::Engine("segment2".into())];
        for (location, name) in locations.into_iter().zip(["segment", "segment (disk 12)", "segment2"]) {
            assert_eq!((location.to_string(), LogLocation::named(name)), (name.to_owned(), location));
        }
    }
}
