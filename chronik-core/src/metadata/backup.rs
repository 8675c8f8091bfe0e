//! The metadata in a backup, and that of the single broker that is restored from it.
//!
//! A backup has no brokers. The restored broker is a new cluster, so that no node of the old one can join it. Its topics keep
//! their ids, which the records of groups contain.

use super::apply::{ApplyError, Delta};
use super::config_roles::Role;
use super::controller::{self, Decision, Registration};
use super::engines::STORAGE;
use super::history::{History, finalize_marks};
use super::image::{ClusterDefaults, ConfigResource, Image, Partition, Topic};
use super::ownership::Ownership;
use super::records::{ClusterRecord, Facts, METADATA_VERSION, NotARecord, ProducerIdsRecord, Record};
use super::remote::pointer_record;
use super::schema_ids;
use super::snapshot::{config_record, partition_record, push_topic, topic_record};
use super::topic_config::{self, REMOTE_ENABLE, table_default};
use super::undo::{Hidden, Lowered, StoredRetention, Undo, UndoState};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset};
use crate::metadata::remote::Pointer;
use crate::names::{self, SCHEMAS, TRANSACTION_STATE};
use crate::time::Timestamp;
use std::collections::BTreeMap;

/// Clients of the old cluster may know leader epochs from after the backup, and ignore leaders with lower ones. So the
/// restored partitions skip more epochs than a cluster uses up between two backups.
pub const EPOCHS_SKIPPED: i32 = 10_000;
/// Likewise, producers may have ids from after the backup. No other producer must get them.
pub const PRODUCER_IDS_SKIPPED: i64 = 1 << 32;

/// The configuration of all brokers that has the time of the last complete backup, in milliseconds since 1970. Only
/// [`record_backup`] sets it. No backup contains it, or each one would differ from the one before.
pub(super) const LAST_BACKUP: &str = "chronik.backup.last.ms";

/// The configuration of all brokers that has the time of a restore which has lost the progress of share groups.
pub(super) const SHARES_LOST: &str = "chronik.shares.lost.ms";
/// For how long after such a restore a share group without a state may be one of the old cluster: until all workers have returned.
pub const SHARES_LOST_DAYS: i64 = 7;

const RETENTION: [&str; 2] = ["retention.bytes", "retention.ms"];
/// The configurations of topics whose defaults a backup has, since they decide which records are deleted.
const DELETING: [&str; 3] = ["retention.bytes", "retention.ms", "cleanup.policy"];

/// Why the metadata of a backup cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotABackup {
    #[error("a record is not supported: {0}")]
    Record(#[from] NotARecord),
    #[error(transparent)]
    Apply(#[from] ApplyError),
}

/// The broker that is restored.
#[derive(Clone, Copy, Debug)]
pub struct NewBroker {
    pub node: NodeId,
    /// Random.
    pub cluster_id: [u8; 16],
    /// Random.
    pub directory_id: [u8; 16],
    /// Its topics delete no records, however old they are.
    pub keeps_all_records: bool,
}

/// What a broker gets that is restored from the object store.
#[derive(Clone, Copy, Debug)]
pub struct FromStore<'a> {
    pub pointers: &'a BTreeMap<LogId, Pointer>,
    pub history: History,
    pub ownership: Ownership,
    /// The time for an undo counts from here, if that is later.
    pub now: Timestamp,
}

/// The metadata of a restored broker.
#[derive(Clone, Debug)]
pub struct Restored {
    pub image: Image,
    /// The configurations that it does not have.
    pub left_out: Vec<(ConfigResource, String)>,
}

/// Whether a backup has the records of this topic. A restore ends all transactions, so their coordinators begin anew. That
/// also fences the producers of the old cluster.
pub fn is_backed_up(topic: &str) -> bool {
    topic != TRANSACTION_STATE
}

/// Stores the moment whose state a complete backup has.
pub fn record_backup(taken: Timestamp) -> Decision<()> {
    Decision::new(vec![config_record(&ConfigResource::AllBrokers, LAST_BACKUP, Some(taken.0.to_string()))], ())
}

fn applied(records: impl IntoIterator<Item = Record>) -> Result<Image, ApplyError> {
    let mut image = Image::empty(ClusterDefaults::default());
    for (offset, record) in (0..).zip(records) {
        image.apply(Offset(offset), LeaderEpoch(0), &record, &mut Delta::default())?;
    }
    Ok(image)
}

impl Image {
    /// The moment of the last complete backup. `None` if the cluster knows of none.
    pub fn last_backup(&self) -> Option<Timestamp> {
        self.overrides(&ConfigResource::AllBrokers).get(LAST_BACKUP)?.parse().ok().map(Timestamp)
    }

    /// Records in the metadata of a restored broker that it lacks the progress of some share groups.
    pub fn record_lost_shares(&mut self, now: Timestamp) -> Result<(), ApplyError> {
        let record = config_record(&ConfigResource::AllBrokers, SHARES_LOST, Some(now.0.to_string()));
        let position = self.position();
        self.apply(position.next, position.epoch, &record, &mut Delta::default())
    }

    /// Whether a share group without a state must begin at the start of a log, because a restore may have lost its
    /// position.
    pub fn may_have_lost_shares(&self, now: Timestamp) -> bool {
        let restored = self.overrides(&ConfigResource::AllBrokers).get(SHARES_LOST).and_then(|ms| ms.parse().ok());
        restored.is_some_and(|ms: i64| now.0.saturating_sub(ms) < SHARES_LOST_DAYS * 86_400_000)
    }

    /// The metadata for a backup. It contains the hashes of passwords and the secret of the delegation tokens. Topics that are being
    /// restored are left out, since they cannot be read.
    pub fn to_backup(&self) -> Vec<u8> {
        let topics = self.topic_records(|topic| !topic.is_being_restored(), true);
        Facts { term: 0, records: [self.first_records(), topics].concat() }.to_bytes()
    }

    /// The metadata for a backup of some topics, and of the internal ones. It has no users, tokens, rights or quotas.
    pub fn to_partial_backup(&self, is_selected: impl Fn(&str) -> bool) -> Vec<u8> {
        let mut records = vec![Record::Cluster(ClusterRecord { cluster_id: self.cluster_id.to_string() })];
        records.extend(self.feature_records());
        records.push(Record::ProducerIds(ProducerIdsRecord { next: self.next_producer_id }));
        records.extend(self.history_record());
        records.extend(self.topic_records(|topic| topic.internal || is_selected(&topic.name), false));
        Facts { term: 0, records }.to_bytes()
    }

    /// The defaults of the configurations that decide which records a topic deletes.
    pub fn deleting_defaults(&self) -> Vec<(String, String)> {
        let defs = DELETING.into_iter().filter_map(topic_config::definition);
        defs.map(|def| (def.name.to_owned(), self.topic_default(def))).collect()
    }

    /// Like [`Image::to_backup`], for the object store: with the pointers to its manifests, and with what can be undone.
    pub fn to_remote_backup(&self) -> Vec<u8> {
        let mut records = self.first_records();
        // Each deleted topic frees its name before the next topic needs it.
        for soft_deleted in self.soft_deleted.values() {
            push_topic(&mut records, &soft_deleted.topic, &soft_deleted.configs);
        }
        records.extend(self.topic_records(|_| true, true));
        let with_undo = self.topics().filter(|topic| *topic.undo != Undo::default());
        records.extend(with_undo.map(|topic| topic.undo.to_record(topic.id)));
        records.extend(self.pointers().map(pointer_record));
        Facts { term: 0, records }.to_bytes()
    }

    fn first_records(&self) -> Vec<Record> {
        let mut records = vec![Record::Cluster(ClusterRecord { cluster_id: self.cluster_id.to_string() })];
        records.extend(self.settings_and_access(self.next_producer_id));
        records.extend(self.history_record());
        records
    }

    /// The records of the wanted topics with their configurations. `with_others`: also the configurations of groups, and
    /// those of brokers that do not concern the records.
    fn topic_records(&self, is_wanted: impl Fn(&Topic) -> bool, with_others: bool) -> Vec<Record> {
        let mut records = Vec::new();
        for topic in self.topics().filter(|topic| is_wanted(topic)) {
            records.push(topic_record(topic.id, &topic.name));
            records
                .extend((0..).zip(&topic.partitions).map(|(number, state)| partition_record(topic.id, number, state)));
            records.extend(topic.mirror.as_ref().map(|mirror| mirror.to_record(topic.id)));
        }
        for (resource, values) in self.configs.iter() {
            let is_kept = match resource {
                ConfigResource::Topic(name) => self.topic(name).map_or(with_others, |topic| is_wanted(topic)),
                _ => with_others,
            };
            let concerns_records = |name: &str| {
                let is_default = topic_config::definition_by_synonym(name).is_some();
                *resource == ConfigResource::AllBrokers
                    && (is_default || [SHARES_LOST, schema_ids::SKIPPED].contains(&name))
            };
            let values = values.iter().filter(|(name, _)| (is_kept || concerns_records(name)) && *name != LAST_BACKUP);
            records.extend(values.map(|(name, value)| config_record(resource, name, Some(value.clone()))));
        }
        // A restored broker with another configuration file would otherwise delete records that this cluster keeps.
        for def in DELETING.into_iter().filter_map(topic_config::definition) {
            let value = self.topic_default(def);
            let is_set = |name: &&str| self.overrides(&ConfigResource::AllBrokers).contains_key(*name);
            if let Some(name) = def.synonym().filter(|name| !is_set(name) && value != table_default(def)) {
                records.push(config_record(&ConfigResource::AllBrokers, name, Some(value)));
            }
        }
        records
    }

    /// Reads the result of [`Image::to_backup`]. The image has the history of its source, but not its position.
    pub fn from_backup(bytes: &[u8]) -> Result<Image, NotABackup> {
        Ok(applied(Facts::from_bytes(bytes)?.records)?)
    }

    fn feature_records(&self) -> Vec<Record> {
        // The level that all other records depend on comes first.
        let (gate, others): (Vec<_>, Vec<_>) = self.features.iter().partition(|(name, _)| *name == METADATA_VERSION);
        gate.into_iter().chain(others).map(|(name, level)| controller::feature_level(name, *level)).collect()
    }

    /// The records of features, quotas, producer ids, users and rights.
    fn settings_and_access(&self, next_producer_id: i64) -> Vec<Record> {
        let mut records = self.feature_records();
        records.extend(self.client_quotas.to_records());
        records.push(Record::ProducerIds(ProducerIdsRecord { next: next_producer_id }));
        records.extend(self.credentials.to_records());
        records.extend(self.access.to_records());
        records
    }

    /// The metadata of a single broker that has the only replica of each partition of this backup.
    pub fn restored(&self, broker: &NewBroker) -> Result<Restored, ApplyError> {
        self.restored_with(broker, None)
    }

    /// With `pointers`, the broker takes over the objects of the old cluster, and therefore its id, and begins the next
    /// history. Otherwise it has all records itself, and no remote tier.
    pub fn restored_with(
        &self,
        broker: &NewBroker,
        pointers: Option<&BTreeMap<LogId, Pointer>>,
    ) -> Result<Restored, ApplyError> {
        let (history, ownership) = (self.history().next(broker.cluster_id), Ownership::default());
        self.restore(broker, pointers.map(|pointers| FromStore { pointers, history, ownership, now: Timestamp::NONE }))
    }

    /// The metadata of a single broker that continues with the objects of this cluster. It keeps the deleted topics that have
    /// pointers, and the removed records.
    pub fn restored_from(&self, broker: &NewBroker, store: FromStore<'_>) -> Result<Restored, ApplyError> {
        self.restore(broker, Some(store))
    }

    fn restore(&self, broker: &NewBroker, store: Option<FromStore<'_>>) -> Result<Restored, ApplyError> {
        let node = broker.node;
        let cluster_id = store.map_or(names::cluster_id_text(broker.cluster_id), |_| self.cluster_id.to_string());
        let mut records = vec![Record::Cluster(ClusterRecord { cluster_id })];
        records.extend(self.settings_and_access(self.next_producer_id.saturating_add(PRODUCER_IDS_SKIPPED)));
        records.push(schema_ids::after_restore(self, broker.cluster_id));
        if let Some(FromStore { history, ownership, .. }) = store {
            records.extend(finalize_marks(self));
            records.extend([history.to_record(), ownership.to_record()]);
        }
        // With it, the data directory belongs to this node, and the broker can grow before it has ever run alone.
        let registration = Registration::of_directory(node, broker.directory_id);
        records.extend(controller::register_broker(&registration).records);
        if self.stores_retention() {
            // A lower retention in the new broker's file is then a change that can be undone.
            records.push(StoredRetention { file: self.defaults.retention(), former_offsets: None }.to_record(node));
        }
        let mut left_out = Vec::new();
        let mut configs = |records: &mut Vec<Record>, resource: &ConfigResource, values: &BTreeMap<String, String>| {
            for (name, value) in values {
                let is_left_out = match (resource, Role::of(name)) {
                    // The workers may not have returned since the last restore.
                    _ if name == SHARES_LOST => false,
                    (_, Role::Private) => continue,
                    // No operator has chosen the engine of the registry.
                    (ConfigResource::Topic(topic), _) if name == STORAGE && topic == SCHEMAS => continue,
                    (ConfigResource::Topic(_), _) if name == REMOTE_ENABLE => store.is_none(),
                    (ConfigResource::Broker(id), _) => *id != node,
                    (_, role) => !role.is_restored(),
                };
                if is_left_out {
                    left_out.push((resource.clone(), name.clone()));
                } else {
                    records.push(config_record(resource, name, Some(value.clone())));
                }
            }
        };
        // Each deleted topic frees its name before the next topic needs it.
        let soft_deleted = self
            .soft_deleted
            .values()
            .filter(|soft_deleted| store.is_some() && self.remote.contains_key(&soft_deleted.topic.id));
        let existing = self.topics().filter(|topic| is_backed_up(&topic.name));
        for (topic, soft_deleted_configs) in
            soft_deleted.map(|it| (&it.topic, Some(&*it.configs))).chain(existing.map(|it| (it, None)))
        {
            records.push(topic_record(topic.id, &topic.name));
            let partitions = Vec::from_iter((0..).zip(&topic.partitions).map(|(partition, was)| {
                let pointer = store.and_then(|store| store.pointers.get(&LogId { topic: topic.id, partition }));
                alone(node, was, pointer, soft_deleted_configs.is_some())
            }));
            records.extend((0..).zip(&partitions).map(|(number, state)| partition_record(topic.id, number, state)));
            let epochs = partitions.iter().map(|state| state.leader_epoch);
            let now = store.map_or(Timestamp::NONE, |store| store.now);
            records.extend(topic.mirror.as_ref().map(|mirror| match topic.is_being_restored() {
                // It stays closed until its own restore is repeated.
                true => mirror.to_record(topic.id),
                false => mirror.restored(epochs, now).to_record(topic.id),
            }));
            let resource = ConfigResource::Topic(topic.name.to_string());
            configs(&mut records, &resource, soft_deleted_configs.unwrap_or(self.overrides(&resource)));
            if broker.keeps_all_records && !topic.internal {
                records.extend(RETENTION.map(|name| config_record(&resource, name, Some("-1".into()))));
            }
            let undo = store.map(|store| store.undo_of(topic)).filter(|undo| *undo != Undo::default());
            records.extend(undo.map(|undo| undo.to_record(topic.id)));
        }
        let pointers = store.into_iter().flat_map(|store| store.pointers);
        records.extend(pointers.map(|(log, pointer)| pointer_record((*log, *pointer))));
        for (resource, values) in self.configs.iter().filter(|(it, _)| !matches!(it, ConfigResource::Topic(_))) {
            configs(&mut records, resource, values);
        }
        Ok(Restored { image: applied(records)?, left_out })
    }
}

/// A partition whose only replica is on this node. That of a deleted topic has no leader.
fn alone(node: NodeId, was: &Partition, pointer: Option<&Pointer>, is_deleted: bool) -> Partition {
    let latest = pointer.map_or(was.leader_epoch, |pointer| pointer.head.stamp.epoch.max(was.leader_epoch));
    let leader_epoch = LeaderEpoch(latest.0.saturating_add(EPOCHS_SKIPPED));
    let idle = Partition { leader_epoch, replicas: vec![node], ..Partition::default() };
    match is_deleted {
        true => Partition { elr: vec![node], ..idle },
        false => Partition { leader: Some(node), isr: vec![node], ..idle },
    }
}

impl FromStore<'_> {
    /// What can be undone of a topic that has only its uploaded records. New records get the offsets after them, so these offsets
    /// must not be hidden.
    fn undo_of(&self, topic: &Topic) -> Undo {
        let state = topic.undo.state.iter().filter_map(|(&partition, state)| {
            let (hidden, pointer) = (state.hidden?, self.pointers.get(&LogId { topic: topic.id, partition })?);
            let hidden = Some(Hidden { below: hidden.below.min(pointer.floor()), ..hidden });
            Some((partition, UndoState { hidden, ..UndoState::default() }))
        });
        Undo {
            deleted: topic.undo.deleted.map(|at| at.max(self.now)),
            lowered: topic.undo.lowered.map(|lowered| Lowered { at: lowered.at.max(self.now), ..lowered }),
            state: state.collect(),
            outcomes: Default::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::TopicId;
    use crate::metadata::controller::FirstStart;
    use crate::metadata::image::Position;
    use crate::metadata::moves::{DEFAULT_REPLICAS, DRAIN};
    use crate::metadata::records::METADATA_VERSION_LATEST;

    const BROKER: NewBroker =
        NewBroker { node: NodeId(2), cluster_id: [2; 16], directory_id: [3; 16], keeps_all_records: false };

    fn topic(name: &str) -> ConfigResource {
        ConfigResource::Topic(name.into())
    }

    /// The backup of a cluster in the middle of a drain, whose configuration file keeps records for ever.
    fn backup() -> Image {
        let mut defaults = ClusterDefaults::default();
        defaults.set("retention.ms", "-1").expect("valid");
        let mut image = Image::empty(defaults);
        let mut records = controller::bootstrap(&image, FirstStart { cluster_id: [1; 16] }).records;
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
        let moving = Partition {
            leader: Some(NodeId(3)),
            leader_epoch: LeaderEpoch(7),
            replicas: nodes(&[4, 3, 1]),
            isr: nodes(&[3, 1]),
            adding: nodes(&[4]),
            removing: nodes(&[1]),
            ..Partition::default()
        };
        for (id, name) in [(TopicId([5; 16]), "t"), (TopicId([6; 16]), TRANSACTION_STATE)] {
            records.extend([topic_record(id, name), partition_record(id, 0, &moving)]);
        }
        let configs = [
            (topic("t"), "min.insync.replicas", "2"),
            (topic("t"), STORAGE, "plugin"),
            (topic(TRANSACTION_STATE), "min.insync.replicas", "2"),
            (ConfigResource::Broker(NodeId(1)), "max.connections", "1"),
            (ConfigResource::Broker(NodeId(2)), "max.connections", "2"),
            (ConfigResource::AllBrokers, DRAIN, "1"),
            (ConfigResource::AllBrokers, DEFAULT_REPLICAS, "3"),
        ];
        records.extend(configs.map(|(resource, name, value)| config_record(&resource, name, Some(value.into()))));
        records.push(Record::ProducerIds(ProducerIdsRecord { next: 3_000 }));
        image.apply_entry(Offset(0), LeaderEpoch(1), &records, &mut Delta::default()).expect("consistent");
        Image::from_backup(&image.to_backup()).expect("it is read")
    }

    #[test]
    fn a_restored_broker_is_a_new_cluster_of_one_node() {
        let backup = backup();
        let Restored { image, left_out } = backup.restored(&BROKER).expect("consistent");
        assert_ne!(image.cluster_id(), backup.cluster_id());
        assert_eq!((image.metadata_version(), image.features()), (METADATA_VERSION_LATEST, backup.features()));
        assert_eq!(image.broker(NodeId(2)).map(|broker| broker.directory_id), Some([3; 16]));
        assert_eq!(image.next_producer_id(), 3_000 + PRODUCER_IDS_SKIPPED);
        assert_eq!(image.topics_count(), 1, "without the state of transactions");
        let topic = image.topic_by_id(TopicId([5; 16])).expect("it has kept its id");
        let (partition, config) = (&topic.partitions[0], &topic.config);
        assert_eq!((partition.leader, &partition.replicas[..]), (Some(NodeId(2)), &[NodeId(2)][..]));
        assert_eq!((partition.leader_epoch.0, partition.is_reassigning()), (7 + EPOCHS_SKIPPED, false));
        assert_eq!((config.min_insync_replicas.of(1), partition.in_sync_min(config)), (2, 1));
        assert_eq!((config.storage.as_str(), config.retention_ms), ("segment", None));
        assert_eq!((image.drained().len(), image.default_replication_factor()), (0, 1));
        assert_eq!(image.broker_config(NodeId(2)).connections_max, Some(2));
        let names: Vec<_> = left_out.iter().map(|(_, name)| name.as_str()).collect();
        assert_eq!(names, [STORAGE, "max.connections", DRAIN, DEFAULT_REPLICAS]);
    }

    #[test]
    fn a_restore_from_the_store_begins_a_history_that_its_backups_have() {
        let first = backup();
        let restored = first.restored_with(&BROKER, Some(&BTreeMap::new())).expect("consistent").image;
        assert_eq!((restored.cluster_id(), restored.history()), (first.cluster_id(), first.history().next([2; 16])));
        for bytes in [restored.to_backup(), restored.to_remote_backup()] {
            let copy = Image::from_backup(&bytes).expect("it is read");
            assert_eq!(copy.history(), restored.history());
            assert_eq!(copy.restored(&BROKER).expect("consistent").image.history(), first.history());
        }
    }

    #[test]
    fn the_time_of_a_backup_is_private_and_in_no_backup() {
        let mut image = backup();
        let (before, records) = (image.to_backup(), record_backup(Timestamp(1_234)).records);
        assert_eq!(image.last_backup(), None);
        let Position { next, epoch } = image.position();
        image.apply_entry(next, epoch, &records, &mut Delta::default()).expect("consistent");
        assert_eq!((image.last_backup(), Role::of(LAST_BACKUP)), (Some(Timestamp(1_234)), Role::Private));
        assert_eq!(image.to_backup(), before);
    }

    #[test]
    fn restores_skip_different_numbers_of_schema_ids_and_add_them_up() {
        let restore = |image: &Image, id: u8| {
            let backup = Image::from_backup(&image.to_backup()).expect("it is read");
            backup.restored(&NewBroker { cluster_id: [id; 16], ..BROKER }).expect("consistent").image
        };
        let [first, again] = [0, 9].map(|id| restore(&backup(), id));
        let skipped = again.schema_ids_skipped();
        assert_eq!(first.schema_ids_skipped(), schema_ids::SCHEMA_IDS_SKIPPED);
        assert!(skipped > schema_ids::SCHEMA_IDS_SKIPPED && skipped <= schema_ids::SCHEMA_IDS_SKIPPED_MAX);
        assert_eq!(restore(&again, 0).schema_ids_skipped(), skipped + schema_ids::SCHEMA_IDS_SKIPPED);
        assert_eq!(Role::of(schema_ids::SKIPPED), Role::Private);
    }

    #[test]
    fn a_partial_backup_has_the_defaults_of_topics_and_the_skipped_schema_ids() {
        let mut image = backup().restored(&BROKER).expect("consistent").image;
        let default = config_record(&ConfigResource::AllBrokers, "log.cleaner.delete.retention.ms", Some("7".into()));
        let Position { next, epoch } = image.position();
        image.apply(next, epoch, &default, &mut Delta::default()).expect("consistent");
        let copy = Image::from_backup(&image.to_partial_backup(|_| true)).expect("it is read");
        assert_eq!(copy.topic("t").map(|topic| topic.config.delete_retention_ms), Some(7));
        assert!(copy.schema_ids_skipped() > 0 && copy.schema_ids_skipped() == image.schema_ids_skipped());
    }

    #[test]
    fn a_restored_broker_compares_its_file_with_the_retention_that_the_restore_has_assumed() {
        let image = backup().restored(&BROKER).expect("consistent").image;
        let stored = image.stored_retention(BROKER.node).expect("it is stored");
        assert_eq!(stored.file.limits.deleting().age_ms_max, Some(7 * 86_400_000));
    }

    #[test]
    fn retention_can_be_switched_off() {
        let image = backup().restored(&NewBroker { keeps_all_records: true, ..BROKER }).expect("consistent").image;
        assert!(RETENTION.iter().all(|name| image.overrides(&topic("t"))[*name] == "-1"));
    }
}
