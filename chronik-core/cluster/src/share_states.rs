//! The share coordinators of this broker: those of the partitions of `__share_group_state` that it leads.
//!
//! [`crate::coordinators`] runs them. The share partitions whose states they store are in `chronik_kafka::shares`.

use crate::coordinators::lookup::{CoordinatorLookup, LookupContext};
use crate::coordinators::shard::Shard;
use crate::coordinators::{Coordinators, Kind};
use chronik_config::Config;
use chronik_core::coordinator::snapshot;
use chronik_core::ids::TopicId;
use chronik_core::metadata::controller::NewTopic;
use chronik_core::names::SHARE_GROUP_STATE;
use chronik_core::share::coordinator::{Coordinator, Reply};
use chronik_core::time::Now;
use chronik_core::wal::Survives;
use chronik_replicas::metadata::settings::coordinator_replicas;
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::Runtime;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The kind of these coordinators.
pub struct ShareKind {
    snapshot: snapshot::Settings,
}

impl Kind for ShareKind {
    type Reply = Reply;
    type Machine = Coordinator<oneshot::Sender<Reply>>;

    const TOPIC: &'static str = SHARE_GROUP_STATE;
    const WHAT: &'static str = "share partitions";
    const HAS_DEPENDENT_RECORDS: bool = false;

    fn machine(&self) -> Self::Machine {
        Coordinator::new(self.snapshot)
    }

    fn loaded(&self, _: &mut Self::Machine, _: Now) {}

    fn act(&self, _: &Arc<Shard<Self>>, action: Infallible) {
        match action {}
    }
}

/// All share coordinators of this broker.
pub struct ShareStates {
    pub coordinators: Arc<Coordinators<ShareKind>>,
    pub lookup: CoordinatorLookup<ShareKind>,
    runtime: Runtime,
}

impl ShareStates {
    /// Starts the coordinators for the existing partitions of `__share_group_state`.
    pub fn start(
        config: &Config,
        context: LookupContext,
        partitions: Arc<PartitionTable>,
        snapshot: snapshot::Settings,
    ) -> Arc<Self> {
        let share = &config.groups.share;
        let mut configs = vec![
            ("cleanup.policy", "delete".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("min.insync.replicas", share.state_min_insync_replicas.to_string()),
            ("retention.bytes", "-1".to_owned()),
            ("retention.ms", "-1".to_owned()),
            ("segment.bytes", share.state_segment_bytes.as_u64().to_string()),
        ];
        // If a first start offset were lost, `latest` would be applied again, and records would be skipped.
        let stored = partitions.engines().registry.stored(config.storage.engine_of_internal_topics().word());
        if stored.is_some_and(|stored| stored.survives == Survives::PowerLoss) {
            configs.push(("chronik.durability", "fsync".to_owned()));
        }
        let configs = configs.into_iter().map(|(name, value)| (name.to_owned(), Some(value))).collect();
        let topic =
            NewTopic { partitions: share.state_partitions, configs, ..NewTopic::with_defaults(SHARE_GROUP_STATE) };
        let [.., replicas] = coordinator_replicas(config);
        let (runtime, metadata) = (context.runtime.clone(), context.metadata.clone());
        let coordinators = Arc::new(Coordinators::start(ShareKind { snapshot }, context.node, metadata, partitions));
        Arc::new(Self {
            lookup: CoordinatorLookup::new(context, coordinators.clone(), topic, replicas),
            coordinators,
            runtime,
        })
    }

    /// Deletes the states of a deleted topic, or stops all coordinators if it is `__share_group_state`.
    pub fn topic_deleted(&self, name: &str, id: TopicId) {
        if name == SHARE_GROUP_STATE {
            self.coordinators.topic_deleted(id);
            return self.lookup.create_again();
        }
        for shard in self.coordinators.shards() {
            shard.if_loaded(|states, _| states.forget_topics(|topic| topic == id));
        }
    }

    /// Periodically deletes the states of topics that were deleted while their coordinator was not running.
    pub async fn run_cleanup(self: Arc<Self>, every: Duration) {
        loop {
            self.runtime.sleep(every).await;
            self.coordinators.with_current_image(|image, states| {
                states.forget_topics(|topic| image.existing_or_soft_deleted(topic).is_none());
            });
        }
    }
}
