//! Which disk a configured directory holds.
//!
//! Each disk stores an [`Identity`], and the data directory lists the disks that the node has ([`Known`]). Disks are found by
//! their ids, so they may be mounted at other paths.
//!
//! **Age.** The node raises the counter of a disk periodically and at a stop. A start without the disk changes nothing.
//!
//! | Step | A crash leaves |
//! |---|---|
//! | 1. The disk stores N+1 | N or N+1 on the disk, N in the data directory |
//! | 2. The data directory stores N+1 | N+1 on the disk, N or N+1 in the data directory |
//!
//! So a lower counter proves that the disk is an older copy. One that is higher by two proves that the data directory is.

use super::{DiskState, Number};
use crate::ids::NodeId;
use std::collections::BTreeSet;

/// Whose a disk is, and how new it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: String,
    pub node: NodeId,
    pub id: String,
    pub counter: u64,
}

/// What a directory holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// With the reason.
    Unreadable(String),
    /// Neither an identity nor logs.
    Empty,
    /// Logs without an intact identity.
    Unidentified,
    Disk {
        identity: Identity,
        has_logs: bool,
    },
}

impl Found {
    pub fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Disk { identity, .. } => Some(identity),
            _ => None,
        }
    }
}

/// A disk that the data directory lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Known {
    pub number: Number,
    pub id: String,
    /// Where it was last used.
    pub path: String,
    /// `None` if the data directory has recorded none.
    pub counter: Option<u64>,
    pub is_draining: bool,
}

impl Known {
    pub fn is_older(&self, found: &Identity) -> bool {
        self.counter.is_some_and(|recorded| found.counter < recorded)
    }

    /// Whether the disk proves that the data directory is an older copy.
    pub fn is_outdated_by(&self, found: &Identity) -> bool {
        found.id == self.id && self.counter.is_some_and(|recorded| found.counter > recorded.saturating_add(1))
    }

    /// The counter that the disk stores next. It stays until the data directory has recorded it.
    pub fn next_counter(&self, found: &Identity) -> u64 {
        self.counter.unwrap_or(found.counter).saturating_add(1).max(found.counter)
    }
}

/// What becomes of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It holds this disk, which may be used.
    Own(Number),
    /// It may become a new disk.
    New,
    /// Nothing is written there. The number is that of the disk that is expected at this path.
    Offline(DiskState, Option<Number>),
}

impl Verdict {
    pub fn number(self) -> Option<Number> {
        match self {
            Self::Own(number) => Some(number),
            Self::New => None,
            Self::Offline(_, number) => number,
        }
    }
}

/// What the node knows about its disks.
#[derive(Clone, Copy, Debug)]
pub struct Owner<'a> {
    /// `None` if the metadata was not read.
    pub cluster: Option<&'a str>,
    pub node: NodeId,
    /// Without the data directory.
    pub known: &'a [Known],
    /// The paths that have had a disk. An empty directory there is never a new disk.
    pub used_paths: &'a BTreeSet<String>,
}

impl Owner<'_> {
    pub fn owns(&self, identity: &Identity) -> bool {
        identity.node == self.node && self.cluster.is_none_or(|cluster| cluster == identity.cluster)
    }

    /// The verdicts for all configured directories, which are given with their paths.
    pub fn judge(&self, directories: &[(&str, &Found)]) -> Vec<Verdict> {
        let mut verdicts: Vec<_> = directories.iter().map(|(path, found)| self.of_stranger(path, found)).collect();
        let mut missing = Vec::new();
        for disk in self.known {
            let identities =
                directories.iter().enumerate().filter_map(|(at, (_, found))| Some((at, found.identity()?)));
            let copies: Vec<_> = identities.filter(|(_, identity)| identity.id == disk.id).collect();
            let newest = copies.iter().max_by_key(|(at, it)| (it.counter, directories[*at].0 == disk.path));
            let Some((at, identity)) = newest else {
                missing.push(disk);
                continue;
            };
            copies.iter().for_each(|(at, _)| verdicts[*at] = Verdict::Offline(DiskState::Clone, None));
            verdicts[*at] = match disk.is_older(identity) {
                true => Verdict::Offline(DiskState::OlderCopy, Some(disk.number)),
                false => Verdict::Own(disk.number),
            };
        }
        // Each missing disk is expected at its own path, if no other disk is there.
        missing.retain(|disk| !expect(disk, directories, &mut verdicts, |path, _| path == disk.path));
        for disk in missing {
            if directories.iter().any(|(path, _)| *path == disk.path) {
                // Its mount was swapped with another.
                expect(disk, directories, &mut verdicts, |_, _| true);
            } else if !disk.is_draining {
                // Its path was renamed in the configuration.
                expect(disk, directories, &mut verdicts, |_, verdict| verdict == Verdict::New);
            }
        }
        verdicts
    }

    /// The verdict if the directory holds no known disk, and none is expected there.
    fn of_stranger(&self, path: &str, found: &Found) -> Verdict {
        let state = match found {
            Found::Unreadable(_) => DiskState::Failed,
            Found::Unidentified => DiskState::Unidentified,
            Found::Disk { identity, .. } if !self.owns(identity) => DiskState::Foreign,
            Found::Disk { has_logs: true, .. } => DiskState::Unused,
            _ if self.used_paths.contains(path) => DiskState::Unused,
            // With an identity, a crash has interrupted its first use.
            _ => return Verdict::New,
        };
        Verdict::Offline(state, None)
    }
}

/// Expects a missing disk in the first directory that has no disk and `fits`. Returns whether there is one.
fn expect(
    disk: &Known,
    directories: &[(&str, &Found)],
    verdicts: &mut [Verdict],
    fits: impl Fn(&str, Verdict) -> bool,
) -> bool {
    for ((path, found), verdict) in directories.iter().zip(verdicts) {
        if verdict.number().is_none() && fits(path, *verdict) {
            let state = match *verdict {
                Verdict::Offline(state, _) if **found != Found::Empty => state,
                _ => DiskState::Absent,
            };
            *verdict = Verdict::Offline(state, Some(disk.number));
            return true;
        }
    }
    false
}
