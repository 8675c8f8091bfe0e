//! The rules about several disks. [`crate::node::mount_point`] reports each write to a wrong one.

use super::faults::logs_on;
use crate::node::mount_point::{MountPoint, path_of};
use crate::simulation::Simulation;
use chronik_core::disks::DiskState;
use chronik_core::ids::{LogId, NodeId};
use std::collections::BTreeSet;

impl Simulation {
    /// Whether no fault of a further disk concerns this replica.
    pub(crate) fn has_working_disk(&self, node: NodeId, log: LogId) -> bool {
        let path = self.node(node).and_then(|node| node.broker()).map(|broker| broker.replicas.disks.path_of(log));
        let is_concerned = |index: usize, point: &MountPoint| {
            let content = point.content();
            // A crash during a move leaves a replica that needs both its disks.
            let has_log = content.pulled.or(content.mounted).is_some_and(|it| logs_on(&it).contains(&log.to_string()));
            has_log || path.as_ref().is_none_or(|path| *path == path_of(index))
        };
        // A disk that has failed several times returns only after a pause.
        let is_in_use = |index| self.disk_state(node, index).is_none_or(|state| state == DiskState::Online);
        let points = self.mount_points(node);
        points.iter().enumerate().all(|(index, point)| point.works() && is_in_use(index) || !is_concerned(index, point))
    }

    /// In the end all disks are online, drains and moves are complete, and each log is on one disk.
    pub(crate) fn unsettled_disk(&self, node: NodeId) -> Option<String> {
        let broker = self.node(node).filter(|_| self.scenario.node.several_disks.is_on)?.broker()?;
        let reports = broker.replicas.disks.report();
        // Topics may still have copies in their second storage engines. Orders for them wait.
        let has_engine_moves = self.scenario.node.moves;
        for disk in &reports {
            let is_usable = matches!(disk.state, DiskState::Online | DiskState::Unused);
            // A data directory that is not listed is drained for good.
            let drains = disk.is_draining && (disk.is_listed || disk.left_to_drain > 0 && self.can_drain(&reports));
            if !is_usable || drains || disk.copies > 0 && !has_engine_moves {
                return Some(format!("n{node} has the disk {disk:?}"));
            }
        }
        if let Some(unfinished) = broker.replicas.disks.moves().iter().find(|it| it.is_running || !has_engine_moves) {
            return Some(format!("n{node} has not finished {unfinished:?}"));
        }
        if let Some(log) = broker.replicas.disks.awaiting_refill().first() {
            return Some(format!("n{node} has not filled {log} again"));
        }
        let mut logs = BTreeSet::new();
        self.with_disks(node, |disks| logs = logs_on(&disks.records));
        let further = self.mount_points(node).into_iter().filter_map(|point| point.own_disk());
        let twice = further.flat_map(|disk| logs_on(&disk)).find(|log| !logs.insert(log.clone()));
        twice.map(|log| format!("n{node} has {log} on two disks"))
    }
}
