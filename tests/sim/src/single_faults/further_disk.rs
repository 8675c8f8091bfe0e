//! The cases in which each node has a further disk. That has all replicas, and the data directory can take them over.

use super::case::FileFault;
use super::files::{JOURNALS, OnDisk};
use super::{PREPARED, Run};
use crate::check::{Violation, violation};
use crate::disk::SimDisk;
use crate::node::Disks;
use crate::node::mount_point::path_of;
use crate::several_disks::is_outdated;
use chronik_core::ids::NodeId;
use chronik_replicas::engines::disks::IDENTITY_FILE;
use chronik_runtime::lock;

const KEEPS_DISK: &str = "only failed reads, a damaged journal or identity, and the disk's own faults need a new disk";
/// The index of the mount point.
const FURTHER: usize = 0;

impl Run {
    /// The disk of a node with the file of the case.
    pub(super) fn disk_with_file(&self, node: NodeId) -> SimDisk {
        let disks = self.disks(node);
        match self.case.file.disk {
            OnDisk::Further => disks.further[FURTHER].own_disk().expect("only a fault of the whole disk unmounts it"),
            _ if self.case.file.directory.is_metadata() => disks.metadata,
            _ => disks.records,
        }
    }

    /// While the data directories are drained, new replicas go to the further disks.
    pub(super) async fn drain_data_directories(&self, is_draining: bool) -> Result<(), Violation> {
        for node in self.replicas.into_iter().filter(|_| self.case.file.disk != OnDisk::Only) {
            let is_set = self.simulation.set_draining(node, Disks::DATA_DIR, is_draining).await;
            let is_placed =
                |log| self.broker(node).is_some_and(|it| it.replicas.disks.path_of(log) == path_of(FURTHER));
            if !is_set || !self.all_logs().into_iter().all(is_placed) {
                return violation(PREPARED, format!("n{node} has {:?}", self.simulation.disk_reports(node)));
            }
        }
        Ok(())
    }

    /// Takes the copy that returns later, and waits until the node could recognise it.
    pub(super) async fn copy_further_disk(&self) -> Result<(), Violation> {
        if self.case.fault != FileFault::Old {
            return Ok(());
        }
        let copy = self.disk_with_file(self.faulty()).if_killed();
        self.until(PREPARED, || is_outdated(&copy, &self.disks(self.faulty()).records)).await?;
        lock(&self.drives).old_copy = Some(copy);
        Ok(())
    }

    pub(super) fn inject_into_disk(&self) {
        let node = self.faulty();
        let point = self.simulation.mount_point(node, FURTHER);
        let old_copy = lock(&self.drives).old_copy.take();
        self.simulation.sim.log(|| format!("-- {:?}: the further disk of n{node}", self.case.fault));
        match (self.case.fault, old_copy) {
            (FileFault::Failing, _) => point.set_fails(true),
            (FileFault::Hanging, _) => point.set_hangs(true),
            (_, None) => self.simulation.destroy_disk(node, FURTHER, SimDisk::default()),
            (_, Some(copy)) => {
                self.simulation.destroy_disk(node, FURTHER, copy);
                point.put_back();
            }
        }
        lock(&self.drives).affected.insert(String::new());
    }

    /// Mounts a blank disk, unless an older copy is mounted, and runs `chronik disk replace`.
    pub(super) async fn replace_further_disk(&self) -> Result<(), Violation> {
        let node = self.faulty();
        let may_be_needed = [IDENTITY_FILE, JOURNALS[0]].contains(&self.case.file.suffix);
        if self.case.file.disk != OnDisk::Further || !may_be_needed && self.case.fault != FileFault::FailedRead {
            return violation(KEEPS_DISK, self.status_text());
        }
        let point = self.simulation.mount_point(node, FURTHER);
        if !point.content().is_lost {
            self.simulation.destroy_disk(node, FURTHER, SimDisk::default());
            lock(&self.drives).unreadable.clear();
        }
        point.put_back();
        self.simulation.rules.borrow_mut().count("remedy: disk replaced");
        self.simulation.replace_disk(node, FURTHER).await;
        Ok(())
    }
}
