//! The faults of a further disk. One that has not ended with the faults of the run lasts through the check of progress.

use crate::disk::SimDisk;
use crate::node::mount_point::path_of;
use crate::node::state_files::DiskStateFiles;
use crate::rng::Rng;
use crate::simulation::Simulation;
use chronik_core::disks::DiskState;
use chronik_core::ids::NodeId;
use chronik_core::partition::removed;
use chronik_replicas::engines::disks::{IDENTITY_FILE, decode_identity, recorded_counters};
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The only node that loses disks.
const LOSER: NodeId = NodeId(1);
/// Longer than a node needs to find a hang and to begin the refill.
const LASTS_MAX: Duration = Duration::from_secs(12);
/// A node that runs finds a pulled disk, and records a higher counter, within this time.
const NOTICES_WITHIN: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiskFault {
    Fails,
    Hangs,
    Fills,
    Pulled,
    Swapped,
    Foreign,
    Cloned,
    Destroyed,
    ReturnsOld,
}
use DiskFault::*;

impl DiskFault {
    fn name(self) -> &'static str {
        match self {
            Fails => "further disk fails",
            Hangs => "further disk hangs",
            Fills => "further disk full",
            Pulled => "further disk pulled out",
            Swapped => "further disks swapped",
            Foreign => "disk of another node mounted",
            Cloned => "clone of a disk mounted",
            Destroyed => "further disk destroyed",
            ReturnsOld => "further disk returns old",
        }
    }
}

/// Whether the data directory has durably recorded a later state of the disk than this copy has. No node can recognise the copy
/// before that.
pub(crate) fn is_outdated(copy: &SimDisk, data_dir: &SimDisk) -> bool {
    let identity = copy.file(Path::new(IDENTITY_FILE)).and_then(decode_identity);
    // The copy of the data directory has no faults, and only what is durable.
    let recorded = recorded_counters(&DiskStateFiles(Arc::new(data_dir.if_power_cut(None)))).unwrap_or_default();
    identity.is_some_and(|it| recorded.get(&it.id).is_some_and(|counter| *counter > it.counter))
}

/// The names of the logs on a disk.
pub(super) fn logs_on(disk: &SimDisk) -> BTreeSet<String> {
    let folders = disk.files().into_iter().filter_map(|path| Some(path.parent()?.to_str()?.to_owned()));
    folders.filter(|name| name.contains('-') && !name.contains('.') && name != removed::DIRECTORY).collect()
}

impl Simulation {
    pub(crate) fn disk_state(&self, node: NodeId, index: usize) -> Option<DiskState> {
        self.disk_reports(node).into_iter().find(|disk| disk.path == path_of(index)).map(|disk| disk.state)
    }

    /// The further disks that the node uses. It cannot tell an empty mount point from a new disk at any other path.
    fn online_disks(&self, node: NodeId) -> Vec<usize> {
        let points = self.mount_points(node);
        let is_online =
            |index: &usize| points[*index].works() && self.disk_state(node, *index) == Some(DiskState::Online);
        (0..points.len()).filter(is_online).collect()
    }

    fn record_fault(&self, fault: DiskFault, node: NodeId, index: usize) {
        self.count_fault(fault.name());
        self.rules.borrow_mut().cluster.had_disk_fault.insert(node);
        self.sim.log(|| format!("-- {}: {} of n{node}", fault.name(), path_of(index)));
    }

    pub(super) async fn disturb_disk(self: &Rc<Self>, node: NodeId, rng: &mut Rng) {
        let mut faults = vec![Fails, Hangs, Fills];
        // A copy of all disks must not be taken or put back while one of them is elsewhere.
        if !self.scenario.replaces_all_disks() {
            faults.extend([Pulled, Pulled, Swapped, Foreign, Cloned]);
        }
        if self.scenario.node.several_disks.has_losses && node == LOSER {
            faults.extend([Destroyed, ReturnsOld].repeat(4));
        }
        let fault = faults[rng.index(faults.len())];
        let online = self.online_disks(node);
        let Some(index) = rng.pick(&online).copied() else { return };
        let other = online.iter().copied().find(|other| *other != index);
        let span = rng.span(Duration::from_millis(50), LASTS_MAX);
        match (fault, other) {
            (Fails | Hangs | Fills | Pulled, _) => self.disturb_for(fault, node, index, span).await,
            (Swapped, Some(other)) => self.swap_disks(node, [index, other], rng.once_in(2)).await,
            (Cloned, Some(other)) => {
                if let Some(clone) = self.outdated_copy(node, other).await {
                    self.mount_wrong_for(fault, (node, index), clone, span).await;
                }
            }
            (Foreign, _) => {
                let others = self.ids().into_iter().filter(|id| *id != node);
                let mut used = others.filter_map(|id| self.mount_point(id, *self.online_disks(id).first()?).own_disk());
                if let Some(foreign) = used.next() {
                    self.mount_wrong_for(fault, (node, index), foreign.if_killed(), span).await;
                }
            }
            (Destroyed | ReturnsOld, _) => self.lose_disk(fault, (node, index), span, rng.once_in(4)).await,
            (Swapped | Cloned, None) => {}
        }
    }

    async fn disturb_for(&self, fault: DiskFault, node: NodeId, index: usize, span: Duration) {
        let set = |is_on: bool| {
            let point = self.mount_point(node, index);
            match fault {
                Fails => point.set_fails(is_on),
                Hangs => point.set_hangs(is_on),
                Fills => point.own_disk().into_iter().for_each(|disk| disk.set_full(is_on)),
                _ if is_on => self.pull_disk(node, index),
                _ => point.put_back(),
            }
        };
        self.record_fault(fault, node, index);
        set(true);
        if self.wait_during_faults(span, |_| false).await {
            set(false);
        }
    }

    /// The disk loses what was not synced, unless such records may be committed: only an operator could then continue.
    pub(crate) fn pull_disk(&self, node: NodeId, index: usize) {
        self.mount_point(node, index).pull(|disk| match self.scenario.unsynced {
            true => disk.after_kill(),
            false => self.sim.roll(|rng| disk.after_power_cut(rng)),
        });
    }

    /// Waits until the node knows that the disks are gone, as it does when an operator mounts others. Returns false if it does not.
    pub(super) async fn await_offline(&self, node: NodeId, indexes: &[usize]) -> bool {
        let is_offline = |index: &usize| self.disk_state(node, *index).is_some_and(|it| it != DiskState::Online);
        let is_known = || self.node(node).is_none() || indexes.iter().all(is_offline);
        self.wait_during_faults(NOTICES_WITHIN, |_| is_known()).await && is_known()
    }

    /// A copy of a disk, when the node can recognise it as older.
    pub(super) async fn outdated_copy(&self, node: NodeId, index: usize) -> Option<SimDisk> {
        let copy = self.mount_point(node, index).own_disk()?.if_killed();
        let is_recognisable = || {
            let mut is_so = false;
            self.with_disks(node, |disks| is_so = is_outdated(&copy, &disks.records));
            is_so
        };
        let goes_on = self.wait_during_faults(NOTICES_WITHIN, |_| is_recognisable()).await;
        (goes_on && is_recognisable()).then_some(copy)
    }

    async fn swap_disks(&self, node: NodeId, indexes: [usize; 2], is_stopped: bool) {
        self.record_fault(Swapped, node, indexes[0]);
        if is_stopped {
            self.end(node, false, false, false);
        }
        indexes.into_iter().for_each(|index| self.pull_disk(node, index));
        if is_stopped || self.await_offline(node, &indexes).await {
            let [first, second] = indexes.map(|index| self.mount_point(node, index));
            first.change(|first| second.change(|second| std::mem::swap(&mut first.pulled, &mut second.pulled)));
        }
        if !self.is_ending() {
            indexes.into_iter().for_each(|index| self.mount_point(node, index).put_back());
        }
    }

    async fn mount_wrong_for(&self, fault: DiskFault, (node, index): (NodeId, usize), wrong: SimDisk, span: Duration) {
        self.record_fault(fault, node, index);
        self.pull_disk(node, index);
        if self.await_offline(node, &[index]).await {
            self.mount_point(node, index).mount_wrong(wrong);
        }
        if self.wait_during_faults(span, |_| false).await {
            self.mount_point(node, index).put_back();
        }
    }

    /// Pulls a disk out for good. `successor` is mounted when it is put back.
    pub(crate) fn destroy_disk(&self, node: NodeId, index: usize, successor: SimDisk) {
        let point = self.mount_point(node, index);
        point.own_disk().iter().flat_map(logs_on).for_each(|log| self.spoiled(node, &log));
        self.pull_disk(node, index);
        point.change(|content| {
            content.pulled = Some(successor);
            content.is_lost = true;
        });
    }

    async fn lose_disk(&self, fault: DiskFault, (node, index): (NodeId, usize), span: Duration, is_forgotten: bool) {
        let successor = match fault {
            ReturnsOld => self.outdated_copy(node, index).await,
            _ => Some(SimDisk::default()),
        };
        let Some(successor) = successor.filter(|_| self.is_survived_without(node)) else { return };
        self.record_fault(fault, node, index);
        self.destroy_disk(node, index, successor);
        if !self.await_offline(node, &[index]).await {
            return;
        }
        self.mount_point(node, index).put_back();
        if !self.wait_during_faults(span, |_| false).await {
            return;
        }
        if is_forgotten { self.forget_disk(node, index).await } else { self.replace_disk(node, index).await }
    }
}
