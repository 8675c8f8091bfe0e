//! The handlers of `chronik disk`, and the disks of this node as the status and the metrics show them.

use super::promotions;
use super::{Outcome, invalid};
use crate::broker::Broker;
use crate::handler::Call;
use chronik_core::disks::fitness::Lack;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::problems::disks::DiskFacts;
use chronik_core::security::{Operation, Resource};
use chronik_replicas::partitions::disks::DiskReport;
use chronik_wire::operations::disks::{Disk, NodeDisks};
use chronik_wire::operations::{DescribeDisks, DrainDisk, ForgetDisk, ReplaceDisk};
use std::time::Duration;

/// How long a change of `cordoned.log.dirs` waits for the disks of its node, which has them in memory.
const PATHS_TIMEOUT: Duration = Duration::from_secs(5);

impl Broker {
    pub fn describe_disks(&self) -> Vec<Disk> {
        let moves = self.replicas.disks.moves();
        let all = self.replicas.disks.report();
        let describe = |(index, disk): (usize, &DiskReport)| {
            let leaving = Vec::from_iter(moves.iter().filter(|it| it.from == disk.path));
            let same = all[..index].iter().find(|it| it.file_system.is_some() && it.file_system == disk.file_system);
            Disk {
                node: self.node.0,
                path: disk.path.clone(),
                id: disk.id.clone(),
                state: disk.state.word().into(),
                why: disk.why.clone(),
                offline_since_ms: disk.since.map(|since| since.0),
                is_data_dir: disk.is_data_dir,
                is_listed: disk.is_listed,
                is_cordoned: disk.is_cordoned,
                is_draining: disk.is_draining,
                is_full: disk.is_full,
                takes_no_replicas: disk.lack.as_ref().map(Lack::to_string),
                ordered: disk.ordered,
                total_bytes: disk.total_bytes,
                free_bytes: disk.free_bytes,
                same_file_system_as: same.map(|it| it.path.clone()),
                replicas: disk.replicas.len(),
                kept: disk.soft_deleted,
                log_bytes: disk.log_bytes,
                left_to_drain: disk.left_to_drain,
                moves_in: moves.iter().filter(|it| it.to == disk.path).count(),
                moves_out: leaving.len(),
                bytes_to_move: leaving.iter().map(|it| it.bytes.saturating_sub(it.copied_bytes)).sum(),
                stuck: disk.stuck.clone().or_else(|| leaving.iter().find_map(|it| it.failure.clone())),
                set_aside: disk.set_aside.clone(),
            }
        };
        all.iter().enumerate().map(describe).collect()
    }

    /// The free space on a node's only disk is a problem of the node, so it is left out here.
    pub(crate) fn disk_facts(&self) -> Vec<DiskFacts> {
        let mut all = self.replicas.disks.report();
        if let [only] = &mut all[..] {
            if only.lack.as_ref().is_none_or(|lack| *lack == Lack::Space) {
                return Vec::new();
            }
            only.is_full = false;
            only.total_bytes = None;
        }
        let image = self.metadata.image();
        let lacks_leader = |log: LogId| image.partition(log.topic, log.partition).is_some_and(|it| it.leader.is_none());
        let facts = |disk: DiskReport| DiskFacts {
            has_needed_logs: self
                .replicas
                .partitions
                .engines()
                .disks
                .state()
                .is_some_and(|it| it.has_unused_logs(&disk.path))
                && self.replicas.disks.awaiting_refill().into_iter().any(lacks_leader),
            has_only_copies: disk.state != chronik_core::disks::DiskState::Online
                && self.replicas.disks.only_copies(&disk.path).is_ok_and(|partitions| !partitions.is_empty()),
            path: disk.path,
            state: disk.state,
            why: disk.why,
            replicas: disk.replicas.len(),
            is_full: disk.is_full,
            lack: disk.lack,
            ordered: disk.ordered,
            device: disk.total_bytes.zip(disk.free_bytes),
            drain_waits: disk.stuck.filter(|_| disk.is_draining),
        };
        all.into_iter().map(facts).collect()
    }

    /// The paths of a node's disks that take replicas. `None` if the node does not answer.
    pub(crate) async fn log_dirs_of(&self, node: NodeId) -> Option<Vec<String>> {
        let disks = if node == self.node {
            self.describe_disks()
        } else {
            self.peers().operate(node, &DescribeDisks {}, PATHS_TIMEOUT).await?.disks
        };
        Some(disks.into_iter().filter(|disk| disk.is_listed).map(|disk| disk.path).collect())
    }
}

pub(super) async fn describe(call: Call, _: DescribeDisks) -> Outcome<NodeDisks> {
    let mut disks = call.broker.describe_disks();
    let mut refill_waits = call.broker.replicas.disks.why_refill_waits();
    let shows = |topic: &str| call.shows(Operation::Describe, Resource::Topic(topic));
    let image = call.broker.metadata.image();
    if !image.topics().chain(image.soft_deleted_topics()).all(|topic| shows(&topic.name)) {
        for why in disks.iter_mut().flat_map(|disk| &mut disk.stuck).chain(&mut refill_waits) {
            *why = "a replica waits. The reason needs the right Describe on all topics".into();
        }
    }
    Ok(NodeDisks { disks, awaiting_refill: call.broker.replicas.disks.awaiting_refill().len(), refill_waits })
}

pub(super) async fn drain(call: Call, DrainDisk { path, drains }: DrainDisk) -> Outcome<()> {
    call.broker.replicas.disks.drain(&path, drains).await.map_err(invalid)
}

pub(super) async fn replace(call: Call, ReplaceDisk { path, gives_up, dry_run }: ReplaceDisk) -> Outcome<Vec<String>> {
    call.broker.replicas.disks.check_replace(&path).map_err(invalid)?;
    let only_copies = call.broker.replicas.disks.only_copies(&path).map_err(invalid)?;
    if !dry_run {
        let promote =
            async { if gives_up { promotions::before_loss(&call.broker, &path, true).await } else { Ok(()) } };
        call.broker.replicas.disks.replace_after(&path, gives_up, promote).await.map_err(invalid)?;
    }
    Ok(only_copies)
}

pub(super) async fn forget(call: Call, ForgetDisk { path, gives_up, dry_run }: ForgetDisk) -> Outcome<Vec<String>> {
    call.broker.replicas.disks.check_forget(&path).map_err(invalid)?;
    let only_copies = call.broker.replicas.disks.only_copies(&path).map_err(invalid)?;
    if !dry_run {
        if gives_up {
            promotions::before_loss(&call.broker, &path, false).await.map_err(invalid)?;
        }
        call.broker.replicas.disks.forget(&path, gives_up).await.map_err(invalid)?;
    }
    Ok(only_copies)
}
