//! Decisions of the controller for a single broker, applied to an image.

mod acls;
mod configs;
mod cordons;
mod credentials;
mod quotas;
mod random;
mod registry;
mod remote;
mod second_engines;
mod sessions;

use super::controller::*;
use super::features::LOG_FORMAT;
use super::image::{ClusterDefaults, Image, Listener};
use super::records::{METADATA_VERSION_LATEST, Record};
use super::{ApplyError, Change, Delta};
use crate::ids::{LeaderEpoch, NodeId, Offset, TopicId};
use crate::names::BadTopicName;
use std::collections::BTreeMap;

/// A cluster's log and its image.
struct Cluster {
    image: Image,
    log: Vec<Record>,
    next_id: u8,
}

impl Cluster {
    /// A cluster without records.
    fn blank() -> Self {
        Cluster { image: Image::empty(ClusterDefaults::default()), log: Vec::new(), next_id: 0 }
    }

    /// A new cluster with these brokers.
    fn of(brokers: &[i32]) -> Self {
        let mut cluster = Cluster::blank();
        let first = bootstrap(&cluster.image, FirstStart { cluster_id: [9; 16] });
        cluster.carry_out(first);
        for id in brokers {
            cluster.start_broker(*id);
        }
        cluster
    }

    fn carry_out<R>(&mut self, decision: Decision<R>) -> (R, Delta) {
        let mut delta = Delta::default();
        let mut image = self.image.clone();
        for record in &decision.records {
            let at = image.position().next;
            image.apply(at, LeaderEpoch(1), record, &mut delta).expect("a decision can be applied");
            // All records must survive encoding.
            assert_eq!(Record::from_bytes(&record.to_bytes()).as_ref(), Ok(record));
        }
        self.image = image;
        self.log.extend(decision.records);
        (decision.reply, delta)
    }

    fn start_broker(&mut self, id: i32) -> Delta {
        let listener = Listener { name: "main".into(), host: "localhost".into(), port: 9092 };
        let registration = Registration {
            node: NodeId(id),
            // Small numbers are the bytes of the tests' secrets.
            incarnation: [(self.log.len() + 100) as u8; 16],
            directory_id: [id as u8; 16],
            rack: None,
            listeners: vec![listener],
            clean: true,
            lost: Lost::NOTHING,
            replication_address: None,
            features: supported_features(),
            after: None,
        };
        self.carry_out(register_broker(&registration)).1
    }

    fn create_all(&mut self, topics: &[NewTopic]) -> Vec<(String, Result<CreatedTopic, CreateTopicError>)> {
        let mut next = self.next_id;
        let decision = create_topics(&self.image, topics, || {
            next += 1;
            TopicId([next; 16])
        });
        self.next_id = next;
        self.carry_out(decision).0
    }

    fn create(&mut self, topic: NewTopic) -> Result<CreatedTopic, CreateTopicError> {
        self.create_all(&[topic]).remove(0).1
    }

    fn alter(&mut self, kind: i8, name: &str, configs: &[(&str, AlterOp)]) -> Result<(), AlterConfigError> {
        let alteration = ResourceAlteration {
            resource: AlterResource { kind, name: name.into() },
            configs: configs.iter().map(|(name, op)| ((*name).to_owned(), op.clone())).collect(),
        };
        self.carry_out(alter_configs(&self.image, &[alteration], SuperUsers::Any)).0.remove(0).1
    }
}

fn named(name: &str) -> NewTopic {
    NewTopic::with_defaults(name)
}

fn set(value: &str) -> AlterOp {
    AlterOp::Set(Some(value.into()))
}

#[test]
fn bootstrapping_happens_only_once() {
    let mut cluster = Cluster::of(&[]);
    assert_eq!(cluster.image.cluster_id().len(), 22);
    assert_eq!(cluster.image.metadata_version(), METADATA_VERSION_LATEST);
    assert!(cluster.image.features().keys().eq(supported_features().keys()), "only supported features are finalized");
    assert_eq!((cluster.image.group_version(), cluster.image.feature_level(LOG_FORMAT)), (1, 2));
    let again = bootstrap(&cluster.image, FirstStart { cluster_id: [1; 16] });
    assert_eq!(again.records, []);
    cluster.start_broker(1);
    assert_eq!(cluster.image.broker(NodeId(1)).map(|broker| broker.epoch), Some(Offset(15)));
}

#[test]
fn new_topics_use_the_defaults() {
    let mut cluster = Cluster::of(&[1]);
    let created = cluster.create(named("orders")).expect("created");
    assert_eq!((created.partitions, created.replication_factor), (1, 1));
    let topic = cluster.image.topic("orders").expect("the topic exists");
    assert_eq!(cluster.image.topic_by_id(created.id), Some(topic));
    let partition = topic.partition(0).expect("the partition exists");
    assert_eq!(partition.leader, Some(NodeId(1)));
    assert_eq!(partition.leader_epoch, LeaderEpoch(0));
    assert_eq!(partition.isr, [NodeId(1)]);
    assert!(!topic.internal);
    cluster.create(named("__consumer_offsets")).expect("created");
    assert!(cluster.image.topic("__consumer_offsets").expect("the topic exists").internal);
}

#[test]
fn topics_of_a_request_are_created_independently() {
    let mut cluster = Cluster::of(&[1]);
    cluster.create(named("a.b")).expect("created");
    let wide = NewTopic { replication_factor: 3, ..named("wide") };
    let none = NewTopic { partitions: 0, ..named("none") };
    let huge = NewTopic { partitions: 10_001, ..named("huge") };
    let outcomes = cluster.create_all(&[
        named("good"),
        named("a_b"),
        named("a.b"),
        named("x/y"),
        named("twice"),
        named("twice"),
        named("__cluster_metadata"),
        wide,
        none,
        huge,
    ]);
    let errors: Vec<String> =
        outcomes.into_iter().map(|(_, outcome)| outcome.map_or_else(|why| why.to_string(), |_| "ok".into())).collect();
    assert_eq!(
        errors,
        [
            "ok",
            "Topic 'a_b' collides with existing topic: a.b",
            "Topic 'a.b' already exists.",
            &BadTopicName::BadCharacter.to_string(),
            "Duplicate topic name.",
            "Duplicate topic name.",
            "Creation of internal topic __cluster_metadata is prohibited.",
            "Unable to replicate the partition 3 time(s): The target replication factor of 3 cannot be reached because \
             only 1 broker(s) are registered.",
            "Number of partitions was set to an invalid non-positive value.",
            "Excessively large number of partitions per request: at most 10000 are possible.",
        ]
    );
    assert_eq!(cluster.image.topics_count(), 2);
    let colliding = cluster.create_all(&[named("c.d"), named("c_d")]);
    assert!(colliding[0].1.is_ok());
    assert!(matches!(colliding[1].1, Err(CreateTopicError::Collides { .. })), "also within one request");
}

#[test]
fn the_number_of_partitions_is_limited() {
    let mut defaults = ClusterDefaults::default();
    defaults.partitions_max = 5;
    let mut cluster = Cluster::blank();
    cluster.image = Image::empty(defaults);
    cluster.carry_out(bootstrap(&cluster.image, FirstStart { cluster_id: [9; 16] }));
    cluster.start_broker(1);
    let of = |name: &str, partitions| NewTopic { partitions, ..named(name) };
    let outcomes = cluster.create_all(&[of("a", 4), of("b", 2), of("c", 1)]);
    assert!(outcomes[0].1.is_ok() && outcomes[2].1.is_ok());
    assert!(matches!(outcomes[1].1, Err(CreateTopicError::TooManyPartitions(_))));
    let why = cluster.create(of("d", 1)).expect_err("refused").to_string();
    assert_eq!(
        why,
        "The cluster has 5 partitions, and limits.partitions is 5. Raise it on all nodes, or delete topics."
    );
    let more = MorePartitions { topic: "a".into(), count: 5, assignments: None };
    let (reply, _) = cluster.carry_out(create_partitions(&cluster.image, &[more]));
    assert!(matches!(reply[0].1, Err(CreatePartitionsError::TooMany(_))));
}

#[test]
fn replicas_can_be_assigned_manually() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let by_hand = |assignments: &[(i32, &[i32])]| NewTopic {
        assignments: assignments.iter().map(|(p, ids)| (*p, ids.iter().copied().map(NodeId).collect())).collect(),
        ..named("hand")
    };
    let mut refusal = |topic: NewTopic| cluster.create(topic).expect_err("refused").to_string();
    assert!(refusal(by_hand(&[(0, &[])])).contains("empty replica list"));
    assert!(refusal(by_hand(&[(0, &[1, 1])])).contains("more than once"));
    assert!(refusal(by_hand(&[(0, &[4])])).contains("no such broker"));
    assert!(refusal(by_hand(&[(0, &[1, 2]), (1, &[1])])).contains("not consistent"));
    assert!(refusal(by_hand(&[(0, &[1]), (0, &[2])])).contains("multiple manual"));
    assert!(refusal(by_hand(&[(0, &[1]), (2, &[2])])).contains("consecutive"));
    assert!(refusal(NewTopic { partitions: 1, ..by_hand(&[(0, &[1])]) }).contains("numPartitions"));
    assert!(refusal(NewTopic { replication_factor: 1, ..by_hand(&[(0, &[1])]) }).contains("replicationFactor"));
    let created = cluster.create(by_hand(&[(1, &[3, 1]), (0, &[2, 3])])).expect("created");
    assert_eq!((created.partitions, created.replication_factor), (2, 2));
    assert_eq!(cluster.image.partition(created.id, 0).expect("there").leader, Some(NodeId(2)));
    assert_eq!(cluster.image.partition(created.id, 1).expect("there").leader, Some(NodeId(3)));
}

#[test]
fn leaders_are_spread_over_brokers() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let topic = NewTopic { partitions: 6, replication_factor: 2, ..named("spread") };
    let id = cluster.create(topic).expect("created").id;
    let mut led = BTreeMap::new();
    for partition in &cluster.image.topic_by_id(id).expect("there").partitions {
        *led.entry(partition.leader).or_insert(0) += 1;
        assert_eq!(partition.replicas.len(), 2);
        assert_ne!(partition.replicas[0], partition.replicas[1]);
    }
    assert_eq!(led.into_values().collect::<Vec<_>>(), [2, 2, 2]);
}

#[test]
fn unusable_topic_ids_are_replaced() {
    let cluster = Cluster::of(&[1]);
    let mut ids = [TopicId::NONE, TopicId::METADATA, TopicId([0xf8; 16]), TopicId([7; 16])].into_iter();
    let decision = create_topics(&cluster.image, &[named("t")], || ids.next().expect("the fourth id is usable"));
    assert_eq!(decision.reply[0].1.as_ref().map(|created| created.id), Ok(TopicId([7; 16])));
}

#[test]
fn a_topic_is_deleted_by_name_or_id_with_its_configurations() {
    let mut cluster = Cluster::of(&[1]);
    let config = ("retention.ms".to_owned(), Some("1000".to_owned()));
    let first = cluster.create(NewTopic { configs: vec![config], ..named("t") }).expect("created");
    let by = |name: Option<&str>, id: TopicId| TopicRef { name: name.map(str::to_owned), id };
    let asked = [
        by(Some("missing"), TopicId::NONE),
        by(None, TopicId([99; 16])),
        by(Some("t"), first.id),
        by(None, TopicId::NONE),
        by(Some("t"), TopicId::NONE),
        by(None, first.id),
    ];
    let (reply, _) = cluster.carry_out(delete_topics(&cluster.image, &asked));
    let errors: Vec<_> = reply.into_iter().map(Result::unwrap_err).collect();
    use DeleteTopicError::*;
    assert_eq!(errors, [UnknownName, UnknownId, NameAndId, NeitherNameNorId, Duplicate, Duplicate]);

    let (reply, delta) = cluster.carry_out(delete_topics(&cluster.image, &[by(None, first.id)]));
    assert_eq!(reply, [Ok(DeletedTopic { name: "t".into(), id: first.id })]);
    assert!(matches!(&delta.changes[..], [Change::TopicDeleted(topic)] if topic.id == first.id));
    assert!(cluster.image.topic("t").is_none() && cluster.image.topic_by_id(first.id).is_none());

    let second = cluster.create(named("t")).expect("the name is free again");
    assert_ne!(second.id, first.id);
    let topic = cluster.image.topic("t").expect("there");
    assert_eq!(topic.config.retention_ms, Some(604_800_000), "the configuration of the old topic was deleted");
}

#[test]
fn partitions_can_be_added_but_not_removed() {
    let mut cluster = Cluster::of(&[1]);
    cluster.create(NewTopic { partitions: 3, ..named("t") }).expect("created");
    cluster.create(named("__consumer_offsets")).expect("created");
    let more = |topic: &str, count| MorePartitions { topic: topic.into(), count, assignments: None };
    let asked = [more("t", 2), more("missing", 2), more("__consumer_offsets", 60)];
    let (reply, _) = cluster.carry_out(create_partitions(&cluster.image, &asked));
    assert!(reply[0].1.as_ref().unwrap_err().to_string().contains("2 would not be an increase"));
    assert_eq!(reply[1].1, Err(CreatePartitionsError::UnknownTopic));
    assert!(matches!(reply[2].1, Err(CreatePartitionsError::Fixed(_))));
    let (reply, _) = cluster.carry_out(create_partitions(&cluster.image, &[more("t", 3)]));
    assert_eq!(reply[0].1, Err(CreatePartitionsError::HasThem(3)));
    let (reply, delta) = cluster.carry_out(create_partitions(&cluster.image, &[more("t", 5)]));
    assert_eq!(reply[0].1, Ok(()));
    let id = cluster.image.topic("t").expect("there").id;
    let added = |partition| Change::PartitionAdded { topic: id, partition };
    assert_eq!(delta.changes, [added(3), added(4)]);
    let given = MorePartitions { assignments: Some(vec![vec![NodeId(1)]]), ..more("t", 7) };
    let (reply, _) = cluster.carry_out(create_partitions(&cluster.image, &[given]));
    assert!(reply[0].1.as_ref().unwrap_err().to_string().contains("2 additional"));
}

#[test]
fn registering_a_broker_begins_new_leader_epochs() {
    let mut cluster = Cluster::of(&[1, 2]);
    let hands = vec![(0, vec![NodeId(1), NodeId(2)]), (1, vec![NodeId(2), NodeId(1)])];
    let id = cluster.create(NewTopic { assignments: hands, ..named("t") }).expect("created").id;
    let before = cluster.image.broker(NodeId(1)).expect("registered").epoch;
    let delta = cluster.start_broker(1);
    assert_eq!(
        delta.changes,
        [Change::BrokerRegistered(NodeId(1)), Change::PartitionChanged { topic: id, partition: 0 }]
    );
    assert!(cluster.image.broker(NodeId(1)).expect("registered").epoch > before);
    let epoch = |partition| cluster.image.partition(id, partition).expect("there").leader_epoch;
    assert_eq!((epoch(0), epoch(1)), (LeaderEpoch(1), LeaderEpoch(0)));
}

#[test]
fn a_single_node_needs_no_elections() {
    let mut cluster = Cluster::of(&[1]);
    cluster.create(named("t")).expect("created");
    let asked = [("t".to_owned(), 0), ("t".to_owned(), 5), ("missing".to_owned(), 0)];
    for kind in [ElectionKind::Preferred, ElectionKind::Unclean] {
        let decision = elect_leaders(&cluster.image, kind, &asked);
        assert_eq!(decision.records, []);
        assert_eq!(decision.reply[0].2, Err(ElectLeaderError::NotNeeded));
        assert!(matches!(decision.reply[1].2, Err(ElectLeaderError::UnknownPartition { .. })));
        assert!(matches!(decision.reply[2].2, Err(ElectLeaderError::UnknownTopic(_))));
        assert_eq!(elect_all_leaders(&cluster.image, kind).reply, []);
    }
}

#[test]
fn producer_ids_are_assigned_only_once() {
    let mut cluster = Cluster::of(&[1]);
    let decision = reserve_producer_ids(&cluster.image).expect("producer ids are left");
    let first = cluster.carry_out(decision).0;
    let decision = reserve_producer_ids(&cluster.image).expect("producer ids are left");
    let second = cluster.carry_out(decision).0;
    assert_eq!(second.first.0, first.first.0 + first.count);
}

#[test]
fn inconsistent_records_are_refused() {
    let mut cluster = Cluster::of(&[1]);
    let id = cluster.create(named("t")).expect("created").id;
    cluster.start_broker(1);
    let state = cluster.image.partition(id, 0).expect("there").clone();
    let mut refused = |record: Record| {
        let before = cluster.image.clone();
        let at = cluster.image.position().next;
        let why = cluster.image.apply(at, LeaderEpoch(1), &record, &mut Delta::default()).expect_err("refused");
        assert_eq!(cluster.image, before, "the image is unchanged");
        why
    };
    use super::snapshot::{partition_record, topic_record};
    let older = super::Partition { leader_epoch: LeaderEpoch(0), partition_epoch: 99, ..state.clone() };
    assert!(matches!(refused(partition_record(id, 0, &older)), ApplyError::EpochFell { was: 1, is: 0, .. }));
    assert!(matches!(refused(partition_record(id, 0, &state)), ApplyError::EpochFell { .. }));
    assert!(matches!(refused(partition_record(id, 2, &state)), ApplyError::NoSuchTopic(_)));
    assert!(matches!(refused(partition_record(TopicId([50; 16]), 0, &state)), ApplyError::NoSuchTopic(_)));
    assert!(matches!(refused(topic_record(TopicId([51; 16]), "t")), ApplyError::TopicExists(_)));
    let other = super::records::ClusterRecord { cluster_id: "another".into() };
    assert!(matches!(refused(Record::Cluster(other)), ApplyError::OtherCluster { .. }));
    let feature = |name: &str, level| {
        Record::FeatureLevel(super::records::FeatureLevelRecord { name: name.into(), level, features_epoch: None })
    };
    let latest = METADATA_VERSION_LATEST;
    for (name, level, known) in [("metadata.version", latest + 1, (30, latest)), ("group.version", 2, (0, 1))] {
        let (name, (min, max)) = (name.to_owned(), known);
        assert_eq!(refused(feature(&name, level.into())), ApplyError::UnknownLevel { name, level, min, max });
    }
    let unknown = refused(feature("future.version", 1));
    assert_eq!(unknown, ApplyError::UnknownFeature { name: "future.version".into(), level: 1 });

    let mut blank = Cluster::blank();
    let early = topic_record(TopicId([1; 16]), "t");
    let why = blank.image.apply(Offset(0), LeaderEpoch(0), &early, &mut Delta::default());
    assert!(matches!(why, Err(ApplyError::Gated { needs: 30, level: 0 })), "no records before the first level");
}
