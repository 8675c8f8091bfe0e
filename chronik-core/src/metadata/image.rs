//! The cluster's metadata at one position of the log: immutable once published, cheap to clone, and shared.
//!
//! All maps are ordered. A clone only copies pointers. Maps that grow with the topics share all entries that a change
//! leaves alone; the others are copied on write. Readers look up entries by name and by id without locks.
//!
//! Two parts are not replicated: [`ClusterDefaults`], which come from this node's configuration file, and everything
//! derived from them ([`Topic::config`]). All nodes of a cluster should have the same values in this file.
//! [`Topic::config`] also differs between nodes if a default was set for a single broker.
//! [`TopicConfigDef::cluster_wide`] excludes this for configurations on which all replicas of a partition must agree.

use super::access::Access;
use super::client_quotas::ClientQuotas;
use super::credentials::Credentials;
use super::demotion_reasons::DemotionReasons;
use super::dynamic_broker_config::{DynamicBrokerConfig, DynamicBrokerConfigDef};
use super::engines::StorageEngines;
use super::group_config::GroupDefaults;
use super::log_comparison::Comparison;
use super::mirror::{Mirror, Seen};
use super::topic_config::{self, Durability, InvalidConfig, TOPIC_CONFIGS, TopicConfig, TopicConfigDef, Unit};
use super::topics::{SharedMap, SoftDeletedTopics, Topics};
use super::undo::{StoredRetention, Undo};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use crate::names;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The position of an image in its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Offset of the next record to apply.
    pub next: Offset,
    /// Epoch (or term) of the last applied record.
    pub epoch: LeaderEpoch,
}

/// An address at which clients reach a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub id: NodeId,
    /// The offset of its latest registration. Increases with every start of the process.
    pub epoch: Offset,
    pub incarnation: [u8; 16],
    pub directory_id: [u8; 16],
    pub rack: Option<String>,
    pub listeners: Vec<Listener>,
    /// The previous process was shut down cleanly, with everything synced.
    pub clean: bool,
    /// Logs that have lost records.
    pub damaged: Vec<LogId>,
    /// The broker leads no partition and is in no in-sync set, because it has not caught up with its registration, or
    /// has sent no heartbeats for too long.
    pub fenced: bool,
    /// The broker is shutting down. It does not become leader and joins no in-sync set.
    pub in_controlled_shutdown: bool,
    /// Logs that have failed on the broker since it registered, in order.
    pub offline: Vec<LogId>,
    /// The address at which other brokers open sessions with it, `host:port`.
    pub replication_address: Option<String>,
    /// The levels that its release supports, by feature.
    pub features: BTreeMap<String, RangeInclusive<i16>>,
    /// The number of this process's last decided request; zero if there is none. Requests with this or a lower number
    /// are refused.
    pub last_seq: i64,
}

impl Broker {
    /// Whether the broker may become leader or join an in-sync set.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// Whether the broker can serve this log: it is not fenced, and the log has not failed.
    pub fn serves(&self, log: LogId) -> bool {
        !self.fenced && self.offline.binary_search(&log).is_err()
    }
}

/// The state of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    pub leader: Option<NodeId>,
    /// Never decreases for a topic id.
    pub leader_epoch: LeaderEpoch,
    /// Increases with every change of this partition.
    pub partition_epoch: i32,
    /// In order of preference: the first one is the preferred leader, unless the topic prefers other racks.
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
    /// Eligible leader replicas (KIP-966): replicas that are out of sync but have all committed records. Empty while
    /// there are enough in-sync replicas, because records are then committed without the others.
    pub elr: Vec<NodeId>,
    /// Replicas that were in either set since the in-sync set became too small, and are in neither now.
    pub last_known_elr: Vec<NodeId>,
    /// The last leader, if there is no leader now.
    pub last_known_leader: Option<NodeId>,
    /// Replicas that a reassignment adds (KIP-455). They are included in `replicas`.
    pub adding: Vec<NodeId>,
    /// See [`Partition::added_in`].
    pub adding_since: BTreeMap<NodeId, i32>,
    /// Replicas that the reassignment removes when the added ones are in sync. They are the last ones of `replicas`.
    pub removing: Vec<NodeId>,
    /// The last leader epoch that began with an unclean election. A replica whose last records are from an earlier
    /// epoch may have to truncate its log below its high watermark. For all others this would be an error, and they go
    /// offline instead.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// Records were acknowledged while `chronik.durability=replicated` was in effect, and are not known to be synced by
    /// all in-sync replicas. Until the leader reports this, elections treat the partition as `replicated`.
    pub unsynced: bool,
    pub comparison: Comparison,
    /// The candidates that an election has passed over without comparing their logs, each with the leader epoch that began
    /// then. They may have committed records that the leader lacks. An entry ends when its replica is in sync.
    pub uncompared: BTreeMap<NodeId, LeaderEpoch>,
}

impl Partition {
    /// The minimum number of in-sync replicas for commits: `min.insync.replicas`, but at most the number of replicas.
    /// Replicas that are still being added do not count.
    ///
    /// They count while there are eligible replicas. Controllers of earlier releases always count them, and elect eligible
    /// replicas in the belief that nothing is committed meanwhile.
    pub fn in_sync_min(&self, config: &TopicConfig) -> usize {
        let count = if self.elr.is_empty() { self.complete_count() } else { self.replicas.len() };
        config.min_insync_replicas.of(count).min(count)
    }

    /// The number of replicas, without those that are still being added.
    fn complete_count(&self) -> usize {
        self.replicas.iter().filter(|node| !self.adding.contains(node)).count().max(1)
    }

    /// Whether replicas are missing in the in-sync set. As in Kafka, those that are still being added are not missed.
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.complete_count()
    }

    /// Whether no other replica has committed records that this one lacks, or may get them from elsewhere.
    pub fn is_only_copy(&self, node: NodeId) -> bool {
        let is_empty = |other: &NodeId| self.adding.contains(other) && !self.depends_on(*other);
        self.replicas.iter().all(|other| *other == node || is_empty(other))
    }

    /// Whether the partition is being reassigned (KIP-455).
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas that remain after the reassignment, in order of preference.
    pub fn staying(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|node| !self.removing.contains(node))
    }

    /// Whether a replica that was not shut down cleanly may have lost committed records, because they were not synced
    /// everywhere.
    pub fn is_unsynced(&self, config: &TopicConfig) -> bool {
        self.unsynced || config.durability == Durability::Replicated
    }

    /// Whether the records of a replica may be needed: it is in a set from which leaders are elected, or was one of the
    /// last members of these sets. All other replicas can be replicated again from the leader.
    pub fn depends_on(&self, node: NodeId) -> bool {
        [&self.isr, &self.elr, &self.last_known_elr].into_iter().any(|set| set.contains(&node))
            || self.last_known_leader == Some(node)
    }

    /// Whether records that were committed before `epoch` may have been lost since.
    pub fn was_unclean_since(&self, epoch: LeaderEpoch) -> bool {
        self.unclean_epoch.is_some_and(|unclean| unclean > epoch)
    }
}

/// A topic and its partitions, indexed by their numbers.
#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    pub id: TopicId,
    pub name: Arc<str>,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub internal: bool,
    pub partitions: Vec<Partition>,
    /// The effective configuration on this node: overrides and defaults.
    pub config: Arc<TopicConfig>,
    pub undo: Arc<Undo>,
    /// `None` if the topic has never followed another cluster.
    pub mirror: Option<Arc<Mirror>>,
}

impl Topic {
    pub fn partition(&self, number: i32) -> Option<&Partition> {
        self.partitions.get(usize::try_from(number).ok()?)
    }

    /// The number of replicas of the first partition, after its reassignment if there is one.
    pub fn replication_factor(&self) -> usize {
        self.partitions.first().map_or(0, |partition| partition.staying().count())
    }

    /// The most replicas that count for `min.insync.replicas` in one of its partitions.
    pub fn complete_replicas(&self) -> usize {
        self.partitions.iter().map(Partition::complete_count).max().unwrap_or(1)
    }
}

/// A resource that has configurations.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigResource {
    Topic(String),
    Broker(NodeId),
    /// All brokers: the cluster-wide defaults.
    AllBrokers,
    /// A consumer group, which need not exist.
    Group(String),
}

/// The two configurations that [`ClusterDefaults::segment_bytes`] reads. The second one has no lower limit.
const SEGMENT_BYTES: &str = "segment.bytes";
const INTERNAL_SEGMENT_BYTES: &str = "internal.segment.bytes";

/// The defaults for topics and groups from this node's configuration file.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterDefaults {
    /// The id of this node. Defaults that are set for this node alone apply to its topics. With `None`, only those for
    /// all brokers apply.
    pub node: Option<NodeId>,
    /// The number of partitions if the creator of a topic does not specify it.
    pub partitions: i32,
    /// `None`: see [`super::replication_defaults`].
    pub replication_factor: Option<i16>,
    /// The nodes in `cluster.voters`.
    pub voters: BTreeSet<NodeId>,
    /// `delete.topic.enable`.
    pub allows_deletion: bool,
    /// The maximum number of partitions in the cluster.
    pub partitions_max: usize,
    /// The maximum is at least this number for each broker that is not drained.
    pub partitions_per_broker: usize,
    /// The configured storage engines.
    pub storage: StorageEngines,
    /// `remote.url` is set.
    pub has_remote_store: bool,
    /// `registry.listen` is set.
    pub has_registry: bool,
    pub groups: GroupDefaults,
    /// `groups.offsets_retention_minutes`.
    pub offsets_retention_ms: i64,
    /// By the name of the topic configuration.
    topic: BTreeMap<String, String>,
}

impl Default for ClusterDefaults {
    fn default() -> Self {
        Self {
            node: None,
            partitions: 1,
            replication_factor: None,
            voters: BTreeSet::new(),
            allows_deletion: true,
            partitions_max: usize::MAX,
            partitions_per_broker: 0,
            storage: StorageEngines::default(),
            has_remote_store: false,
            has_registry: false,
            groups: GroupDefaults::default(),
            offsets_retention_ms: 7 * 86_400_000,
            topic: BTreeMap::new(),
        }
    }
}

impl ClusterDefaults {
    /// Sets a default by the name of the topic configuration or of one of its broker synonyms (`log.retention.hours`).
    pub fn set(&mut self, name: &str, text: &str) -> Result<(), InvalidConfig> {
        let by_synonym = |def: &'static TopicConfigDef| {
            def.synonyms.iter().find(|synonym| synonym.name == name).map(|synonym| (def, synonym.unit))
        };
        let (def, unit) = topic_config::definition(name)
            .map(|def| (def, Unit::Same))
            .or_else(|| TOPIC_CONFIGS.iter().find_map(by_synonym))
            .ok_or_else(|| InvalidConfig::UnknownName(name.to_owned()))?;
        let factor = unit.milliseconds();
        let value = def.parse(text)?;
        let text = if factor == 1 { text.to_owned() } else { scaled(value.as_i64(), factor).to_string() };
        def.parse(&text)?;
        self.topic.insert(def.name.to_owned(), text);
        Ok(())
    }

    /// The value in the configuration file, if there is one.
    pub fn topic(&self, name: &str) -> Option<&str> {
        self.topic.get(name).map(String::as_str)
    }

    /// The segment size in the configuration file, which may be below Kafka's minimum.
    pub fn segment_bytes(&self) -> Option<&str> {
        self.topic(INTERNAL_SEGMENT_BYTES).or_else(|| self.topic(SEGMENT_BYTES))
    }

    /// The default if none was set at run time.
    pub fn topic_or_table(&self, def: &TopicConfigDef) -> String {
        self.topic(def.name).map_or_else(|| topic_config::table_default(def), str::to_owned)
    }
}

/// Negative numbers mean "no limit" in any unit.
fn scaled(value: i64, factor: i64) -> i64 {
    if value < 0 { -1 } else { value.saturating_mul(factor) }
}

/// A part that no record contains, so snapshots do not either. Therefore it is ignored when images are compared.
#[derive(Clone, Debug, Default)]
pub(super) struct Unrecorded<T>(pub(super) Arc<T>);

impl<T> PartialEq for Unrecorded<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The values of one configuration resource, by name.
type Configs = Arc<BTreeMap<String, String>>;

/// The complete metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct Image {
    pub(super) position: Position,
    pub(super) cluster_id: Arc<str>,
    pub(super) lineage: super::history::Lineage,
    pub(super) features: Arc<BTreeMap<String, i16>>,
    pub(super) features_epoch: i64,
    pub(super) brokers: Arc<BTreeMap<NodeId, Arc<Broker>>>,
    /// The data directories of unregistered brokers, as far as this node has applied their unregistration.
    pub(super) former_directories: Unrecorded<BTreeMap<NodeId, [u8; 16]>>,
    /// Only set in the controller's image.
    pub(super) demotion_reasons: Unrecorded<DemotionReasons>,
    /// Likewise.
    pub(super) cluster_space: Unrecorded<Option<Arc<super::cluster_space::ClusterSpace>>>,
    pub(super) topics: Topics,
    pub(super) configs: SharedMap<ConfigResource, Configs>,
    /// Deleted topics that can be restored. They are in none of the other maps.
    pub(super) soft_deleted: SoftDeletedTopics,
    pub(super) retentions: Arc<BTreeMap<NodeId, StoredRetention>>,
    pub(super) remote: super::remote::Pointers,
    /// Not part of the topics, so that a report changes no topic.
    pub(super) mirrors_seen: SharedMap<TopicId, Arc<Seen>>,
    pub(super) ownership: super::ownership::Ownership,
    /// The parsed value of [`super::moves::DRAIN`].
    pub(super) drained: Arc<BTreeSet<NodeId>>,
    /// The parsed value of [`super::rebalancing::PLAN`].
    pub(super) rebalancing: Arc<super::rebalancing::Plan>,
    pub(super) client_quotas: Arc<ClientQuotas>,
    pub(super) next_producer_id: i64,
    pub(super) credentials: Credentials,
    pub(super) sessions: Arc<super::sessions::Sessions>,
    pub(super) mirrored_settings: super::mirror::settings::MirroredSettings,
    pub(super) access: Access,
    pub(super) defaults: Arc<ClusterDefaults>,
}

impl Image {
    /// The image before the first record.
    pub fn empty(defaults: ClusterDefaults) -> Self {
        Image {
            position: Position::default(),
            cluster_id: Arc::from(""),
            lineage: super::history::Lineage::default(),
            features: Arc::default(),
            // Kafka's value for "unknown": no features are finalized yet.
            features_epoch: -1,
            brokers: Arc::default(),
            former_directories: Unrecorded::default(),
            demotion_reasons: Unrecorded::default(),
            cluster_space: Unrecorded::default(),
            topics: Topics::default(),
            configs: SharedMap::default(),
            soft_deleted: SoftDeletedTopics::default(),
            retentions: Arc::default(),
            remote: SharedMap::default(),
            mirrors_seen: SharedMap::default(),
            ownership: super::ownership::Ownership::default(),
            drained: Arc::default(),
            rebalancing: Arc::default(),
            client_quotas: Arc::default(),
            next_producer_id: 0,
            credentials: Credentials::default(),
            sessions: Arc::default(),
            mirrored_settings: Default::default(),
            access: Access::default(),
            defaults: Arc::new(defaults),
        }
    }

    pub fn position(&self) -> Position {
        self.position
    }

    /// Empty before the first record of the cluster.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The finalized features and their levels.
    pub fn features(&self) -> &BTreeMap<String, i16> {
        &self.features
    }

    /// Never decreases. −1 before any feature is finalized.
    pub fn features_epoch(&self) -> i64 {
        self.features_epoch
    }

    /// The finalized level of the record formats; zero if it is not finalized yet.
    pub fn metadata_version(&self) -> i16 {
        self.feature_level(super::records::METADATA_VERSION)
    }

    pub fn brokers(&self) -> &BTreeMap<NodeId, Arc<Broker>> {
        &self.brokers
    }

    pub fn broker(&self, id: NodeId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// The data directory of a broker. For an unregistered broker, its last one if it is known.
    pub(super) fn directory_of(&self, id: NodeId) -> Option<[u8; 16]> {
        let former = || self.former_directories.0.get(&id).copied();
        self.broker(id).map(|broker| broker.directory_id).or_else(former)
    }

    /// Whether the broker is registered and may become leader or join an in-sync set.
    pub fn is_active(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| broker.is_active())
    }

    /// Why brokers should not lead. Only the controller's image contains this.
    pub fn demotion_reasons(&self) -> &Arc<DemotionReasons> {
        &self.demotion_reasons.0
    }

    pub fn set_demotion_reasons(&mut self, demotion_reasons: Arc<DemotionReasons>) {
        self.demotion_reasons = Unrecorded(demotion_reasons);
    }

    /// All topics, in the order of their names.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.all()
    }

    pub fn topics_count(&self) -> usize {
        self.topics.count()
    }

    pub fn partitions_count(&self) -> usize {
        self.topics.partitions()
    }

    /// The number of topics and partitions, with the soft-deleted ones.
    pub fn topics_and_partitions(&self) -> usize {
        self.topics.count() + self.topics.partitions() + self.soft_deleted.count() + self.soft_deleted.used().partitions
    }

    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.named(name)
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(id)
    }

    pub fn partition(&self, topic: TopicId, partition: i32) -> Option<&Partition> {
        self.topic_by_id(topic)?.partition(partition)
    }

    pub(super) fn partitions_max(&self) -> usize {
        self.defaults.partitions_max.max(self.defaults.partitions_per_broker * self.staying_brokers().count())
    }

    /// How many partitions a request may still create, given the limits of a request and of the cluster.
    pub(super) fn partitions_left(&self) -> usize {
        let room = self.partitions_max().saturating_sub(self.partitions_count());
        room.min(super::controller::PARTITIONS_PER_REQUEST_MAX)
    }

    /// The configurations that were set for a resource itself.
    pub fn overrides(&self, resource: &ConfigResource) -> &BTreeMap<String, String> {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        self.configs.get(resource).map_or(&NONE, |configs| configs)
    }

    /// All producer ids below this one have been assigned.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    pub fn defaults(&self) -> &ClusterDefaults {
        &self.defaults
    }

    /// The value of a configuration for topics on this node that do not set it.
    pub fn topic_default(&self, def: &TopicConfigDef) -> String {
        self.altered_default(def).cloned().unwrap_or_else(|| self.defaults.topic_or_table(def))
    }

    /// The default that was set at run time for this node or for all nodes.
    fn altered_default(&self, def: &TopicConfigDef) -> Option<&String> {
        self.altered_default_on(self.defaults.node, def)
    }

    pub(super) fn altered_default_on(&self, node: Option<NodeId>, def: &TopicConfigDef) -> Option<&String> {
        let name = def.synonym()?;
        let this = node.filter(|_| !def.cluster_wide).map(ConfigResource::Broker);
        let own = this.and_then(|resource| self.overrides(&resource).get(name));
        own.or_else(|| self.overrides(&ConfigResource::AllBrokers).get(name))
    }

    /// The value that was set at run time for one broker or for all brokers.
    pub fn broker_config_text(&self, broker: NodeId, def: &DynamicBrokerConfigDef) -> Option<&String> {
        let own = self.overrides(&ConfigResource::Broker(broker)).get(def.name);
        own.or_else(|| self.overrides(&ConfigResource::AllBrokers).get(def.name))
    }

    /// The typed configuration that was set at run time for one broker or for all brokers.
    pub fn broker_config(&self, broker: NodeId) -> DynamicBrokerConfig {
        DynamicBrokerConfig::resolve(|def| self.broker_config_text(broker, def).cloned())
    }

    /// The typed configuration of a topic with these overrides.
    pub fn effective_config(&self, overrides: &BTreeMap<String, String>) -> TopicConfig {
        // The configuration file may set smaller segments than Kafka allows. A size that was set later takes precedence
        // over it.
        let resized = topic_config::definition(SEGMENT_BYTES)
            .is_some_and(|def| overrides.contains_key(def.name) || self.altered_default(def).is_some());
        let mut config = TopicConfig::resolve(|def| match overrides.get(def.name) {
            Some(text) => text.clone(),
            None if def.internal && resized => String::new(),
            None => self.topic_default(def),
        });
        if !self.configures_min_in_sync(overrides) {
            config.min_insync_replicas = self.default_min_in_sync();
        }
        config
    }

    /// A new topic without partitions.
    pub(super) fn new_topic(&self, id: TopicId, name: &str) -> Topic {
        let config = self.effective_config(self.overrides(&ConfigResource::Topic(name.to_owned())));
        Topic {
            id,
            name: Arc::from(name),
            internal: names::is_internal(name) || names::is_registry(name, id),
            partitions: Vec::new(),
            config: Arc::new(config),
            undo: Arc::default(),
            mirror: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_can_be_set_by_topic_and_broker_names() {
        let mut defaults = ClusterDefaults::default();
        defaults.set("log.retention.hours", "2").expect("a synonym of retention.ms");
        defaults.set("min.insync.replicas", "2").expect("a topic configuration");
        defaults.set("log.roll.hours", "1").expect("a synonym of segment.ms");
        assert_eq!(defaults.topic("retention.ms"), Some("7200000"));
        assert_eq!(defaults.topic("segment.ms"), Some("3600000"));
        defaults.set("log.retention.minutes", "-1").expect("no limit");
        assert_eq!(defaults.topic("retention.ms"), Some("-1"));
        assert_eq!(defaults.set("retention.msec", "1"), Err(InvalidConfig::UnknownName("retention.msec".into())));
        let config = Image::empty(defaults).effective_config(&BTreeMap::new());
        assert_eq!((config.retention_ms, config.min_insync_replicas.of(1)), (None, 2));
    }
}
