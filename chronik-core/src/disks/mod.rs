//! The disks of one node. A disk is a log location: the metadata does not name it.
//!
//! - [`fitness`]: whether a disk can take a new replica.
//! - [`identity`]: which disk a configured directory holds, and whether it may be used.
//! - [`names`]: which of several paths to one directory is used.
//! - [`placement`]: which disk gets a replica, and which replicas move to even out the disks.

pub mod fitness;
pub mod identity;
pub mod names;
pub mod placement;
#[cfg(test)]
mod tests;

/// Names a disk on its node. No number is used twice.
pub type Number = u32;

/// The disk that also has the metadata. The node does not run without it.
pub const DATA_DIRECTORY: Number = 0;

/// The state of a disk, or of a configured directory. Logs are read and written only while it is online.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    Online,
    Absent,
    Failed,
    OlderCopy,
    Foreign,
    Clone,
    Unidentified,
    Unused,
    /// An empty directory that is about to become a disk.
    New,
    Unlisted,
}

impl DiskState {
    /// The name in reports and metrics.
    pub fn word(self) -> &'static str {
        match self {
            Self::Online => "online",
            Self::Absent => "absent",
            Self::Failed => "failed",
            Self::OlderCopy => "older_copy",
            Self::Foreign => "foreign",
            Self::Clone => "clone",
            Self::Unidentified => "unidentified",
            Self::Unused => "unused",
            Self::New => "new",
            Self::Unlisted => "unlisted",
        }
    }

    /// What the state means, for operators.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Online => "it works",
            Self::Absent => "the directory is empty or missing: the disk may not be mounted",
            Self::Failed => "it cannot be read or written",
            Self::OlderCopy => "it is an older copy of the disk, and may lack records",
            Self::Foreign => "it belongs to another node or cluster",
            Self::Clone => "it is a copy of another disk of this node",
            Self::Unidentified => "it has logs, and its file logs/disk.json is missing or damaged",
            Self::Unused => "the disk at this path was forgotten, or was left out when disks.json was written anew",
            Self::New => "it is new, and is being prepared",
            Self::Unlisted => "storage.disks no longer names it",
        }
    }
}
