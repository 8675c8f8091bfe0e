//! Compares the data directory with the further disks, before a start changes anything.
//!
//! A node of a cluster gets missing metadata from the others. A single broker has no other source, so it does not start
//! if its disks prove that its data directory is missing or older. Starts without these disks can bring older metadata
//! past the metadata positions of newer logs. So the start that accepts it keeps all logs that it does not name.

use super::Directory;
use super::list::StoredList;
use super::start::Recorded;
use super::state::State;
use crate::engines::state_files::{self, DISKS, StateFileStore};
use chronik_core::disks::Number;
use chronik_core::disks::identity::{Found, Known};
use chronik_core::ids::NodeId;
use chronik_core::problems::{Refused, Remedy};
use std::collections::BTreeSet;
use std::io;

/// What a directory has. It may block, and changes nothing.
pub fn look(directory: &dyn Directory) -> Found {
    super::watch::look(directory)
}

/// The check of a single broker. `look` returns what the directories have, or `None` for one that has not answered.
pub fn check_single(
    state_files: &dyn StateFileStore,
    node: NodeId,
    has_metadata: bool,
    look: impl FnOnce() -> Vec<(String, Option<Found>)>,
) -> Result<(), Refused> {
    let recorded = Recorded::read(state_files).map_err(|why| why.to_string())?;
    let found = look();
    let answers = Vec::from_iter(found.iter().filter_map(|(path, found)| Some((path.as_str(), found.as_ref()?))));
    let known = recorded.known();
    for (path, found) in &answers {
        let Found::Disk { identity, has_logs } = found else { continue };
        if !has_metadata && *has_logs && identity.node == node {
            let why = format!("the data directory has no metadata, but the disk {path} has logs of this broker");
            return Err(Refused::new(why, [Remedy::MountDataDirectory, Remedy::MoveLogsOfDisksAway]));
        }
        if known.iter().any(|disk| disk.is_outdated_by(identity)) {
            return Err(older_copy(&format!("the disk {path}")));
        }
    }
    // Without a list, only the cluster's id tells whether the disks are those of this broker.
    if recorded.had_list && answers.len() == found.len() {
        recorded.decide(None, node, &answers)?;
    }
    Ok(())
}

pub(super) fn older_copy(disk: &str) -> Refused {
    let why = format!("the data directory is an older copy: {disk} was used after it");
    Refused::new(why, [Remedy::MountDataDirectory, Remedy::AcceptOlderDataDirectory])
}

impl State {
    /// Ends [`State::doubts_metadata`] with the next list that is written.
    pub fn trust_metadata(&mut self) {
        self.doubts_metadata = false;
        self.locations.record_change();
    }
}

/// The paths at which the node has recorded a disk. `None` if it had a list, and that is lost.
pub fn used_paths(state_files: &dyn StateFileStore) -> Option<BTreeSet<String>> {
    let recorded = Recorded::read(state_files).ok().filter(|it| it.list.is_some() || !it.had_list)?;
    Some(recorded.known().into_iter().map(|disk| disk.path).collect())
}

/// The listed disk with this identity, if it has no replicas.
pub fn unused_disk(state_files: &dyn StateFileStore, identity: Vec<u8>) -> Option<Known> {
    let id = super::decode_identity(identity)?.id;
    let recorded = Recorded::read(state_files).ok()?;
    let disk = recorded.known().into_iter().find(|disk| disk.id == id)?;
    recorded.list?.entries().all(|(_, entry)| !entry.disks.contains(&disk.number)).then_some(disk)
}

/// Removes a disk without replicas from the list of a node that has not started its disks.
pub fn forget(state_files: &dyn StateFileStore, number: Number) -> io::Result<()> {
    let Some(mut list) = state_files::read::<StoredList>(state_files, DISKS)?.intact() else { return Ok(()) };
    list.disks.retain(|disk| disk.number != number);
    state_files::write(state_files, DISKS, list)
}
