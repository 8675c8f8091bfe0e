//! What the unit tests of several modules share.

use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId};
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::Durability;
use chronik_core::partition::replicas::Membership;
use chronik_replicas::partitions::NoPeers;
use chronik_replicas::partitions::partition::PartitionContext;
use chronik_replicas::partitions::table::Assignment;
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_runtime::metrics::Metrics;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const ME: NodeId = NodeId(1);

pub(crate) fn context(clock: Clock) -> PartitionContext {
    PartitionContext::new(ME, Arc::new(NoPeers), Runtime::tokio(clock).expect("a thread"))
}

/// The role of the only replica, which is the leader.
fn single_replica() -> RoleChange {
    let membership = Membership {
        replicas: BTreeSet::from([ME]),
        in_sync: BTreeSet::from([ME]),
        in_sync_min: 1,
        partition_epoch: 0,
    };
    let part = Part::Lead {
        membership,
        lag_max: Duration::from_secs(1),
        floor: Default::default(),
        read_only: None,
        unclean_epoch: None,
    };
    RoleChange {
        epoch: LeaderEpoch(0),
        durability: Durability::Replicated,
        flush: Flush::default(),
        throttled: false,
        part,
    }
}

/// The only replica of a partition in the memory engine.
pub(crate) fn assignment() -> Assignment {
    Assignment {
        id: LogId::default(),
        topic: "t".into(),
        storage: "memory".into(),
        second_engine: None,
        metrics: Metrics::default().topic("t"),
        role_change: single_replica(),
        segment_bytes: 1 << 20,
        is_replaceable: false,
        may_create: true,
        is_only_copy: true,
        undo_state: Default::default(),
        outcomes: Default::default(),
        tier: None,
        mirrored: None,
    }
}
