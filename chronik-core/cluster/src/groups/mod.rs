//! The groups of this broker: those in the partitions of `__consumer_offsets` that it leads.
//!
//! [`crate::coordinators`] runs their coordinators. [`regex`]: subscriptions by regular expression.

pub mod regex;

use crate::coordinators::lookup::{self, CoordinatorLookup, LookupContext};
use crate::coordinators::shard::Shard;
use crate::coordinators::{Coordinators, Kind};
use bytes::Bytes;
use chronik_config::{ByteSize, Config, ConsumerGroups as ConsumerGroupsConfig, MigrationPolicy};
use chronik_core::coordinator::snapshot;
use chronik_core::group::consumer::assignor::Assignor;
use chronik_core::group::consumer::{self, Migration};
use chronik_core::group::records::CommittedOffset;
use chronik_core::group::soft_deleted_offsets::{is_soft_deleted, soft_deleted_id};
use chronik_core::group::{Coordinator, Reply, Settings};
use chronik_core::ids::{NodeId, TopicId};
use chronik_core::metadata::controller::NewTopic;
use chronik_core::metadata::{Image, Topic};
use chronik_core::names::CONSUMER_OFFSETS;
use chronik_core::time::{Monotonic, Now, Timestamp};
use chronik_proto_kafka::api::heartbeat::HeartbeatRequest;
use chronik_proto_kafka::{ErrorCode, decode_response};
use chronik_replicas::error_codes::code_of;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::metadata::settings::coordinator_replicas;
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::Runtime;
use chronik_runtime::metrics::{GroupSample, Metrics, PartitionLag};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The coordinator of the groups in one partition.
pub type GroupShard = Shard<ConsumerGroups>;

/// The coordinators of consumer groups.
pub struct ConsumerGroups {
    settings: Settings,
    metadata: MetadataLog,
}

impl Kind for ConsumerGroups {
    type Reply = Reply;
    type Machine = Coordinator<oneshot::Sender<Reply>>;

    const TOPIC: &'static str = CONSUMER_OFFSETS;
    const WHAT: &'static str = "consumer groups";
    const HAS_DEPENDENT_RECORDS: bool = true;

    fn machine(&self) -> Self::Machine {
        Coordinator::new(self.settings.clone())
    }

    /// Deletes the offsets of topics that were deleted after the commit, even if another topic has their name now. The
    /// metadata must not be older than the log of the groups, which holds if both are on the same node. Offsets of
    /// topics that can be restored are kept.
    fn loaded(&self, machine: &mut Self::Machine, now: Now) {
        let image = self.metadata.image();
        machine.set_image(&image);
        machine.loaded(now, |name: &str, committed: &CommittedOffset| match image.topic(name) {
            _ if is_soft_deleted(&image, name, committed) => false,
            Some(topic) => committed.topic != TopicId::NONE && committed.topic != topic.id,
            None => true,
        });
        machine.follow_topics(&image);
    }

    fn act(&self, _: &Arc<Shard<Self>>, action: Infallible) {
        match action {}
    }

    /// A heartbeat of a member that does not exist.
    fn confirmation(id: char) -> Option<Bytes> {
        let id = id.to_string();
        let heartbeat = HeartbeatRequest { group_id: id.as_str().into(), generation_id: -1, ..Default::default() };
        Some(lookup::frame(&heartbeat, HEARTBEAT_VERSION))
    }

    fn is_confirmed(answer: Bytes) -> bool {
        // The coordinator knows that this member does not exist.
        decode_response::<HeartbeatRequest>(answer, HEARTBEAT_VERSION)
            .is_ok_and(|(_, answer)| ErrorCode(answer.error_code) == ErrorCode::UNKNOWN_MEMBER_ID)
    }
}

const HEARTBEAT_VERSION: i16 = 3;

/// All consumer groups that this broker coordinates.
pub struct Groups {
    coordinators: Arc<Coordinators<ConsumerGroups>>,
    pub lookup: CoordinatorLookup<ConsumerGroups>,
    runtime: Runtime,
    metadata: MetadataLog,
    partitions: Arc<PartitionTable>,
    assignors: Vec<Assignor>,
}

fn consumer_settings(config: &ConsumerGroupsConfig) -> consumer::Settings {
    let policy = config.migration_policy;
    let allows = |one| policy == one || policy == MigrationPolicy::Bidirectional;
    consumer::Settings {
        members_max: usize::try_from(config.max_size).unwrap_or(usize::MAX),
        assignors: config.assignors.0.iter().filter_map(|one| Assignor::of_name(one.word())).collect(),
        migration: Migration {
            upgrades: allows(MigrationPolicy::Upgrade),
            downgrades: allows(MigrationPolicy::Downgrade),
        },
        regex_refresh: config.regex_refresh_interval_ms.duration(),
    }
}

/// The settings of a coordinator.
pub fn settings(config: &Config, snapshot: snapshot::Settings) -> Settings {
    let groups = &config.groups;
    Settings {
        session_timeout_ms_min: groups.min_session_timeout_ms.as_i32(),
        session_timeout_ms_max: groups.max_session_timeout_ms.as_i32(),
        initial_rebalance_delay: groups.initial_rebalance_delay_ms.duration(),
        group_members_max: usize::try_from(groups.max_size).unwrap_or(usize::MAX),
        // Handlers check the sum over all coordinators.
        groups_max: groups.max_groups as usize,
        offset_metadata_bytes_max: groups.offset_metadata_bytes.as_usize(),
        offsets_retention_ms: i64::try_from(groups.offsets_retention_minutes.duration().as_millis())
            .unwrap_or(i64::MAX),
        consumer: consumer_settings(&groups.consumer),
        share_members_max: usize::try_from(groups.share.max_size).unwrap_or(usize::MAX),
        streams_members_max: usize::try_from(groups.streams.max_size).unwrap_or(usize::MAX),
        snapshot,
    }
}

impl Groups {
    /// Starts the coordinators for the existing partitions of `__consumer_offsets`. Groups are loaded in the
    /// background. Until then, requests are answered with COORDINATOR_LOAD_IN_PROGRESS.
    pub fn start(
        config: &Config,
        context: LookupContext,
        partitions: Arc<PartitionTable>,
        snapshot: snapshot::Settings,
    ) -> Arc<Self> {
        let groups = &config.groups;
        let settings = settings(config, snapshot);
        let assignors = settings.consumer.assignors.clone();
        let configs = vec![
            ("cleanup.policy".to_owned(), Some("compact".to_owned())),
            ("segment.bytes".to_owned(), Some(groups.offsets_segment_bytes.max(ByteSize::mib(1)).as_u64().to_string())),
        ];
        let wanted =
            NewTopic { partitions: groups.offsets_partitions, configs, ..NewTopic::with_defaults(CONSUMER_OFFSETS) };
        let metadata = context.metadata.clone();
        let kind = ConsumerGroups { settings, metadata: metadata.clone() };
        let coordinators = Coordinators::start(kind, context.node, metadata.clone(), partitions.clone());
        let coordinators = Arc::new(coordinators);
        let [replicas, ..] = coordinator_replicas(config);
        Arc::new(Self {
            lookup: CoordinatorLookup::new(context, coordinators.clone(), wanted, replicas),
            coordinators,
            runtime: partitions.runtime().clone(),
            metadata,
            partitions,
            assignors,
        })
    }

    /// The supported server-side assignors.
    pub fn assignors(&self) -> &[Assignor] {
        &self.assignors
    }

    /// The node that coordinates a group; see [`CoordinatorLookup::coordinator`].
    pub async fn coordinator(&self, group: &str, deadline: Monotonic) -> Result<NodeId, ErrorCode> {
        self.lookup.coordinator(group, deadline).await
    }

    /// Starts and stops coordinators according to the image; see [`Coordinators::update`].
    pub fn update_shards(&self, image: Arc<Image>) {
        self.coordinators.update(image);
    }

    /// Whether `__consumer_offsets` exists. Without it there are no groups.
    pub fn topic_exists(&self) -> bool {
        self.metadata.image().topic(CONSUMER_OFFSETS).is_some()
    }

    /// The coordinator of a group, if it runs on this broker.
    pub fn find(&self, group: &str) -> Result<Arc<GroupShard>, ErrorCode> {
        self.coordinators.find(group)
    }

    /// The coordinator of the groups in this partition of `__consumer_offsets`, if it runs on this broker.
    pub(crate) fn find_partition(&self, topic: &Topic, index: i32) -> Result<Arc<GroupShard>, ErrorCode> {
        self.coordinators.find_partition(topic, index)
    }

    pub fn shards(&self) -> Vec<Arc<GroupShard>> {
        self.coordinators.shards()
    }

    /// Deletes the committed offsets of a deleted topic, or all groups if it is `__consumer_offsets`.
    pub fn topic_deleted(&self, topic: &str, id: TopicId) {
        if topic == CONSUMER_OFFSETS {
            self.coordinators.topic_deleted(id);
            return self.lookup.create_again();
        }
        for shard in self.shards() {
            // Coordinators that are still loading check the topics afterwards.
            shard.if_loaded(|coordinator, _| coordinator.topic_deleted(topic, id));
        }
    }

    /// Moves or deletes the committed offsets of a topic that is soft-deleted, was restored, or was erased.
    pub fn follow_topic(&self, image: &Image, id: TopicId) {
        for shard in self.shards() {
            shard.if_loaded(|coordinator, _| {
                coordinator.follow_topic(image, id);
                if image.existing_or_soft_deleted(id).is_none() {
                    coordinator.forget_shared_topics(|topic| topic == id);
                }
            });
        }
    }

    /// Deletes expired offsets. Returns their number.
    pub fn expire(&self) -> usize {
        let now = self.runtime.expiry_time();
        let now = Timestamp(now.0.saturating_sub(self.metadata.image().offsets_kept_longer_ms(now)));
        let expire = |shard: &Arc<GroupShard>| shard.if_loaded(|coordinator, _| coordinator.expire_offsets(now));
        self.shards().iter().filter_map(expire).sum()
    }

    /// Stops all coordinators.
    pub async fn stop(&self) {
        self.coordinators.stop().await;
    }

    /// Every group with what it has committed. Its lag is not looked up.
    pub fn committed(&self) -> Vec<GroupSample> {
        let mut samples = Vec::new();
        for shard in self.shards().iter().filter(|shard| shard.is_loaded()) {
            shard.read(|coordinator| {
                samples.extend(coordinator.groups().map(|(id, group)| {
                    GroupSample {
                        group: id.to_owned(),
                        kind: group.group_type().map_or("classic", |group_type| group_type.name()),
                        protocol_type: group.protocol_type.clone().unwrap_or_default(),
                        state: group.state_name().to_owned(),
                        members: group.member_ids().count(),
                        partitions: group
                            .offsets
                            .iter()
                            .filter(|(topic, ..)| soft_deleted_id(topic).is_none())
                            .map(|(topic, partition, committed)| PartitionLag {
                                topic: topic.to_owned(),
                                partition,
                                committed: committed.offset,
                                lag: 0,
                            })
                            .collect(),
                    }
                }));
            });
        }
        samples
    }

    /// All groups with their lag, for metrics.
    pub fn samples(&self, image: &Image) -> Vec<GroupSample> {
        // The partitions are read after the coordinator's lock is released.
        let mut samples = self.committed();
        for sample in &mut samples {
            sample.partitions.retain_mut(|partition| {
                let led = image.topic(&partition.topic);
                let led = led.and_then(|topic| self.partitions.get(topic.id, partition.partition));
                led.inspect(|led| {
                    partition.lag = (led.status().high_watermark.0 - partition.committed).max(0);
                })
                .is_some()
            });
        }
        samples
    }

    /// Deletes expired offsets periodically, forever.
    pub async fn run_expiry(self: Arc<Self>, every: std::time::Duration, metrics: Arc<Metrics>) {
        let mut timer = self.runtime.interval(self.runtime.monotonic(), every);
        loop {
            timer.tick().await;
            self.coordinators.with_current_image(|image, groups| {
                groups.forget_shared_topics(|topic| image.existing_or_soft_deleted(topic).is_none());
                groups.follow_topics(image);
            });
            metrics.groups_expired_offsets.add(self.expire() as u64);
        }
    }
}

/// Waits until a change is stored. If there is no reply, the coordinator has stopped.
pub async fn stored(answer: oneshot::Receiver<Reply>) -> ErrorCode {
    match answer.await {
        Ok(Reply::Stored(outcome)) => code_of(&outcome),
        Ok(_) | Err(_) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
    }
}
