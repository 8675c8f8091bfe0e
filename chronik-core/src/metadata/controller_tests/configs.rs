//! Changes of configurations.

use super::*;
use crate::metadata::describe_config;
use crate::metadata::engines::{EngineTraits, StorageEngines};
use crate::metadata::group_config::{GroupType, Times};
use crate::metadata::image::ConfigResource;
use crate::metadata::topic_config::InvalidConfig;
use crate::wal::Survives;

/// A cluster with these defaults and no broker.
fn with_defaults(defaults: ClusterDefaults) -> Cluster {
    let mut cluster = Cluster::blank();
    cluster.image = Image::empty(defaults);
    cluster.carry_out(bootstrap(&cluster.image, FirstStart { cluster_id: [9; 16] }));
    cluster
}

/// Replaces all configurations of a resource.
fn replace(cluster: &mut Cluster, kind: i8, name: &str, configs: &[(&str, &str)]) -> Result<(), AlterConfigError> {
    let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
    let alteration = ResourceAlteration { resource: AlterResource { kind, name: name.into() }, configs };
    cluster.carry_out(replace_configs(&cluster.image, &[alteration], SuperUsers::Any)).0.remove(0).1
}

#[test]
fn configurations_can_be_set_removed_and_edited() {
    let mut cluster = Cluster::of(&[1]);
    cluster.create(named("t")).expect("created");
    let own = |cluster: &Cluster| cluster.image.overrides(&ConfigResource::Topic("t".into())).clone();
    cluster
        .alter(2, "t", &[("retention.ms", set("5000")), ("cleanup.policy", AlterOp::Append(Some("compact".into())))])
        .expect("altered");
    assert_eq!(own(&cluster)["cleanup.policy"], "delete,compact", "appended to the default");
    let config = cluster.image.topic("t").expect("there").config.clone();
    assert_eq!(config.retention_ms, Some(5000));
    assert!(config.cleanup_policy.compact && config.cleanup_policy.delete);
    cluster
        .alter(
            2,
            "t",
            &[("retention.ms", AlterOp::Delete), ("cleanup.policy", AlterOp::Subtract(Some("delete".into())))],
        )
        .expect("altered");
    assert_eq!(own(&cluster).into_iter().collect::<Vec<_>>(), [("cleanup.policy".into(), "compact".into())]);
    cluster.alter(2, "t", &[("never.heard.of", AlterOp::Delete)]).expect("there is nothing to delete");

    replace(&mut cluster, 2, "t", &[("segment.ms", "60000")]).expect("replaced");
    assert_eq!(own(&cluster).into_iter().collect::<Vec<_>>(), [("segment.ms".into(), "60000".into())]);
}

#[test]
fn replacing_the_configurations_of_all_brokers_keeps_goals_and_kept_settings() {
    let mut cluster = Cluster::of(&[1, 2]);
    let kept = [
        ("chronik.drain", "2"),
        ("chronik.move.rate", "5"),
        ("chronik.raft.transport", "grpc"),
        ("chronik.rebalance", "off"),
        ("chronik.replication.transport", "tcp,1-2=quic"),
        ("default.replication.factor", "1"),
        ("super.users", "User:a"),
    ];
    for (name, value) in kept.into_iter().chain([("max.connections", "9")]) {
        cluster.alter(4, "", &[(name, set(value))]).expect("altered");
    }
    replace(&mut cluster, 4, "", &[]).expect("replaced");
    let after = cluster.image.overrides(&ConfigResource::AllBrokers);
    assert_eq!(after.iter().map(|(name, value)| (&**name, &**value)).collect::<Vec<_>>(), kept);
}

#[test]
fn invalid_changes_are_refused_with_a_reason() {
    let mut cluster = Cluster::of(&[1]);
    cluster.create(named("t")).expect("created");
    let before = cluster.image.clone();
    let mut refusal = |kind, name: &str, configs: &[(&str, AlterOp)]| {
        cluster.alter(kind, name, configs).expect_err("refused").to_string()
    };
    assert_eq!(refusal(2, "t", &[("retention.msec", set("1"))]), "Unknown topic config name: retention.msec");
    assert!(refusal(2, "t", &[("retention.ms", set("1")), ("segment.ms", set("0"))]).contains("at least 1"));
    assert!(refusal(2, "t", &[("retention.ms", AlterOp::Append(Some("1".into())))]).contains("not LIST"));
    assert!(refusal(2, "t", &[("retention.ms", set("1")), ("retention.ms", set("2"))]).contains("duplicate"));
    assert!(refusal(2, "t", &[("retention.ms", AlterOp::Set(None))]).contains("Null value"));
    assert!(refusal(2, "t", &[("retention.ms", AlterOp::Unknown(9))]).contains("9"));
    assert!(
        refusal(2, "t", &[("min.compaction.lag.ms", set("9")), ("max.compaction.lag.ms", set("1"))]).contains("> max")
    );
    assert!(refusal(2, "t", &[("remote.storage.enable", set("true"))]).contains("Tiered Storage"));
    assert!(refusal(2, "missing", &[]).contains("does not exist"));
    assert!(refusal(2, "a/b", &[]).contains("holds only"));
    assert!(refusal(4, "1", &[("min.insync.replicas", set("1"))]).contains("for all brokers"));
    assert!(refusal(4, "1", &[("chronik.durability", set("fsync"))]).contains("for all brokers"));
    assert!(refusal(4, "1", &[("num.partitions", set("1"))]).contains("read-only: set topics.default_partitions"));
    assert!(refusal(4, "1", &[("num.io.threads", set("1"))]).contains("read-only: set node.worker_threads"));
    assert!(refusal(4, "1", &[("log.cleaner.enable", set("false"))]).contains("read-only: this release"));
    assert!(refusal(4, "", &[("listeners", set("x"))]).contains("read-only: set kafka.listen"));
    let renewal = refusal(4, "1", &[("listener.name.outside.ssl.keystore.location", set("/etc/new.pem"))]);
    assert!(renewal.contains("set kafka.tls.cert") && renewal.ends_with("renewed in the same file needs neither."));
    assert!(refusal(4, "1", &[("sasl.jaas.config", set("x"))]).contains("set kafka.sasl.mechanisms"));
    let hours = "Unknown broker config name: log.retention.hours. Alter log.retention.ms instead";
    assert_eq!(refusal(4, "", &[("log.retention.hours", set("1"))]), hours);
    assert!(refusal(4, "1", &[("log.retention.ms", set("soon"))]).contains("configuration log.retention.ms: Not a"));
    let long = format!("0:1{}", ",0:1".repeat(10_000));
    assert!(refusal(2, "t", &[("leader.replication.throttled.replicas", set(&long))]).contains("40003 bytes"));
    assert!(refusal(4, "", &[("log.roll.ms", set("0"))]).contains("configuration log.roll.ms"));
    assert!(refusal(4, "7", &[]).contains("No broker 7"));
    assert!(refusal(4, "x", &[]).contains("integer"));
    assert!(refusal(8, "1", &[]).contains("loggers"));
    assert!(refusal(3, "1", &[]).contains("Unknown resource type 3"));
    assert_eq!(cluster.image, before);
}

#[test]
fn cluster_wide_defaults_apply_to_topics_without_overrides() {
    let mut cluster = Cluster::of(&[1]);
    let overridden = cluster.create(configured("overridden", &[("retention.ms", "1")])).expect("created");
    let plain = cluster.create(named("plain")).expect("created");
    cluster.alter(4, "", &[("log.retention.ms", set("777"))]).expect("altered");
    assert_eq!(cluster.image.topic("plain").expect("there").config.retention_ms, Some(777));
    assert_eq!(cluster.image.topic("overridden").expect("there").config.retention_ms, Some(1));

    let entries =
        describe_config::topic_entries(&cluster.image, &BTreeMap::from([("retention.ms".into(), "1".into())]), 1);
    let entry = entries.iter().find(|entry| entry.name == "retention.ms").expect("listed");
    let synonyms: Vec<_> =
        entry.synonyms.iter().map(|synonym| (&*synonym.name, synonym.value.as_str(), synonym.source as i8)).collect();
    assert_eq!(synonyms, [("retention.ms", "1", 1), ("log.retention.ms", "777", 3), ("log.retention.hours", "168", 5)]);
    let of_all = describe_config::all_brokers_entries(&cluster.image);
    assert_eq!(
        of_all.iter().map(|entry| &*entry.name).collect::<Vec<_>>(),
        ["log.retention.ms", "min.insync.replicas"]
    );
    assert!(entries.iter().all(|entry| !entry.name.starts_with("internal.")));

    let removed = alter_configs(
        &cluster.image,
        &[ResourceAlteration {
            resource: AlterResource { kind: 4, name: String::new() },
            configs: vec![("log.retention.ms".into(), AlterOp::Delete)],
        }],
        SuperUsers::Any,
    );
    let (_, delta) = cluster.carry_out(removed);
    assert!(delta.changes.contains(&Change::TopicConfig(plain.id)));
    assert!(!delta.changes.contains(&Change::TopicConfig(overridden.id)), "its configuration has not changed");
}

#[test]
fn configurations_of_a_broker_take_precedence_over_cluster_wide_ones() {
    const RATE: &str = "leader.replication.throttled.rate";
    let mut cluster = Cluster::of(&[1, 2]);
    let rates = |cluster: &Cluster| [1, 2].map(|id| cluster.image.broker_config(NodeId(id)).leader_throttled_rate);
    let described = |cluster: &Cluster, id| {
        let entries = describe_config::broker_entries(&cluster.image, NodeId(id), &Default::default());
        let entry = entries.into_iter().find(|entry| entry.name == RATE).expect("the configuration is always listed");
        assert!(!entry.read_only);
        (entry.value.expect("it has one"), entry.source as i8, entry.synonyms.len())
    };
    assert_eq!(rates(&cluster), [None, None]);
    assert_eq!(described(&cluster, 1), (i64::MAX.to_string(), 5, 1), "a default");
    cluster.alter(4, "", &[(RATE, set("100"))]).expect("altered");
    cluster.alter(4, "2", &[(RATE, set("7"))]).expect("altered");
    assert_eq!(rates(&cluster), [Some(100), Some(7)]);
    assert_eq!(described(&cluster, 1), ("100".into(), 3, 2));
    assert_eq!(described(&cluster, 2), ("7".into(), 2, 3));
    let of_all = describe_config::all_brokers_entries(&cluster.image);
    let of_all: Vec<_> = of_all.iter().map(|entry| (&*entry.name, entry.value.as_deref().unwrap_or("null"))).collect();
    assert_eq!(of_all, [(RATE, "100")], "several nodes have no min.insync.replicas for all topics");
    cluster.alter(4, "", &[(RATE, AlterOp::Delete)]).expect("altered");
    assert_eq!(rates(&cluster), [None, Some(7)]);
    let refusal = |cluster: &mut Cluster, config| cluster.alter(4, "2", &[config]).expect_err("refused").to_string();
    assert!(refusal(&mut cluster, (RATE, set("-1"))).contains("at least 0"));
    assert!(refusal(&mut cluster, (RATE, AlterOp::Append(Some("1".into())))).contains("not LIST"));
    assert!(refusal(&mut cluster, ("follower.throttle", set("1"))).contains("Unknown broker config name"));
    let unknown = "replica.move.io.max.bytes.per.second";
    assert!(refusal(&mut cluster, (unknown, set("1"))).contains("Unknown broker config name"));
    let clears = ["leader.replication.throttled.rate", "follower.replication.throttled.rate", unknown];
    cluster
        .alter(4, "2", &clears.map(|name| (name, AlterOp::Delete)))
        .expect("unknown names can be deleted, as Kafka's tool does for throttles");
    assert_eq!(rates(&cluster), [None, None]);
}

#[test]
fn topic_defaults_of_a_broker_apply_only_there() {
    // The same records on a node without an id and on two brokers.
    let image_of = |node| {
        let mut defaults = ClusterDefaults::default();
        defaults.node = node;
        defaults.set("retention.ms", "4000").expect("known");
        Image::empty(defaults)
    };
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.create(named("t")).expect("created");
    cluster.create(configured("overridden", &[("retention.ms", "1")])).expect("created");
    cluster.alter(4, "", &[("log.retention.ms", set("3000"))]).expect("altered");
    cluster.alter(4, "2", &[("log.retention.ms", set(" 2000 ")), ("log.roll.ms", set("9"))]).expect("altered");
    let read = |node| {
        let mut image = image_of(node);
        let mut delta = Delta::default();
        for (offset, record) in (0..).map(Offset).zip(cluster.image.to_records()) {
            image.apply(offset, LeaderEpoch(0), &record, &mut delta).expect("valid records");
        }
        image
    };
    let retention = |image: &Image, topic: &str| image.topic(topic).expect("there").config.retention_ms;
    let images = [None, Some(NodeId(1)), Some(NodeId(2))].map(read);
    assert_eq!(images.each_ref().map(|image| retention(image, "t")), [Some(3_000), Some(3_000), Some(2_000)]);
    assert_eq!(images.each_ref().map(|image| retention(image, "overridden")), [Some(1); 3]);

    let [_, _, mut second] = images;
    let entries = describe_config::topic_entries(&second, &BTreeMap::new(), 1);
    let entry = entries.iter().find(|entry| entry.name == "retention.ms").expect("listed");
    let synonyms: Vec<_> = entry.synonyms.iter().map(|of| (&*of.name, of.value.as_str(), of.source as i8)).collect();
    let name = "log.retention.ms";
    assert_eq!(synonyms, [(name, "2000", 2), (name, "3000", 3), (name, "4000", 4), ("log.retention.hours", "168", 5)]);

    let mut delta = Delta::default();
    let removed = crate::metadata::snapshot::config_record(&ConfigResource::Broker(NodeId(2)), name, None);
    second.apply(second.position().next, LeaderEpoch(0), &removed, &mut delta).expect("valid records");
    assert_eq!(retention(&second, "t"), Some(3_000));
    let topic = second.topic("t").expect("there").id;
    assert_eq!(delta.changes, [Change::BrokerConfig, Change::TopicConfig(topic)]);
}

#[test]
fn segment_sizes_set_at_run_time_take_precedence_over_the_file() {
    let mut defaults = ClusterDefaults::default();
    defaults.set("internal.segment.bytes", "4096").expect("known");
    let mut cluster = with_defaults(defaults);
    cluster.start_broker(1);
    cluster.create(named("t")).expect("created");
    let size = |cluster: &Cluster| cluster.image.topic("t").expect("there").config.segment_bytes;
    assert_eq!(size(&cluster), 4096);
    cluster.alter(4, "", &[("log.segment.bytes", set("2097152"))]).expect("altered");
    assert_eq!(size(&cluster), 2_097_152);
    cluster.alter(2, "t", &[("segment.bytes", set("1048576"))]).expect("altered");
    assert_eq!(size(&cluster), 1_048_576);
    cluster.alter(2, "t", &[("internal.segment.bytes", set("512"))]).expect("altered");
    assert_eq!(size(&cluster), 512);
}

#[test]
fn topics_are_not_created_with_invalid_configurations() {
    let mut cluster = Cluster::of(&[1]);
    let mut with = |name: &str, value: Option<&str>| {
        let config = (name.to_owned(), value.map(str::to_owned));
        cluster.create(NewTopic { configs: vec![config], ..named("t") })
    };
    let unknown = CreateTopicError::InvalidConfig(InvalidConfig::UnknownName("x".into()));
    assert_eq!(with("x", Some("1")), Err(unknown));
    assert!(with("retention.ms", None).unwrap_err().to_string().contains("Null value"));
    let created = with("cleanup.policy", Some("compact")).expect("accepted");
    assert_eq!(created.configs["cleanup.policy"], "compact");
}

/// A broker with three storage engines. The default one has no segments.
fn with_engines() -> Cluster {
    with_default_engine("plain")
}

fn with_default_engine(name: &str) -> Cluster {
    let of = |label: &str, survives, segments| {
        Ok(EngineTraits { label: label.into(), survives, segments, replaces_segments: segments })
    };
    let configured = BTreeMap::from([
        ("segment".to_owned(), of("segment", Survives::PowerLoss, true)),
        ("memory".to_owned(), of("memory", Survives::Nothing, true)),
        ("plain".to_owned(), of("plain", Survives::PowerLoss, false)),
    ]);
    let mut defaults = ClusterDefaults::default();
    defaults.storage = StorageEngines::new(name, configured);
    let mut cluster = with_defaults(defaults);
    cluster.start_broker(1);
    cluster
}

fn configured(name: &str, configs: &[(&str, &str)]) -> NewTopic {
    let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
    NewTopic { configs, ..named(name) }
}

#[test]
fn the_storage_engine_of_a_topic_does_not_follow_the_default() {
    let mut cluster = with_engines();
    let engine = |cluster: &Cluster, name: &str| cluster.image.topic(name).expect("there").config.storage.clone();
    let asked = |engine: &str| [("chronik.storage".to_owned(), engine.to_owned())].into();
    assert_eq!(cluster.create(named("by-default")).expect("created").configs, asked("plain"));
    assert_eq!(
        cluster.create(configured("chosen", &[("chronik.storage", "segment")])).expect("created").configs,
        asked("segment")
    );
    cluster.create(configured("__consumer_offsets", &[("cleanup.policy", "compact")])).expect("created");
    assert_eq!(
        ["by-default", "chosen", "__consumer_offsets"].map(|name| engine(&cluster, name)),
        ["plain", "segment", "segment"]
    );

    // The same records on a broker with a different default.
    let mut other = Image::empty(ClusterDefaults::default());
    let mut delta = Delta::default();
    for record in &cluster.log {
        let at = other.position().next;
        other.apply(at, LeaderEpoch(1), record, &mut delta).expect("valid records");
    }
    let of = |name: &str| other.topic(name).expect("there").config.storage.clone();
    assert_eq!(["by-default", "chosen", "__consumer_offsets"].map(of), ["plain", "segment", "segment"]);

    let entries = describe_config::topic_entries(&cluster.image, &asked("plain"), 1);
    let entry = entries.iter().find(|entry| entry.name == "chronik.storage").expect("listed");
    assert_eq!((entry.value.as_deref(), entry.source as i8, entry.read_only), (Some("plain"), 1, true));
    let mut refusal =
        |configs: &[(&str, &str)]| cluster.create(configured("t", configs)).expect_err("refused").to_string();
    assert!(
        refusal(&[("chronik.storage", "plane")])
            .contains("no storage engine of that name is configured on this broker, which has memory, plain, segment")
    );
    assert!(refusal(&[("chronik.storage", "../etc")]).contains("Not an engine's name"));
    let synced = [("chronik.storage", "memory"), ("chronik.durability", "fsync")];
    assert!(refusal(&synced).contains("chronik.durability=fsync cannot be kept"));
    assert!(refusal(&[("cleanup.policy", "compact")]).contains("the storage engine (plain) keeps no segments"));
    assert!(refusal(&[("retention.bytes", "1")]).contains("dropped by size"));
}

#[test]
fn only_a_topic_in_memory_gets_another_durability_than_the_default() {
    let mut cluster = with_engines();
    for (engine, durability) in [("memory", Some("replicated")), ("plain", None), ("segment", None)] {
        cluster.create(configured(engine, &[("chronik.storage", engine)])).expect("created");
        let own = cluster.image.overrides(&crate::metadata::image::ConfigResource::Topic(engine.to_owned()));
        assert_eq!(own.get("chronik.durability").map(String::as_str), durability, "{engine}");
    }
}

#[test]
fn changes_that_the_storage_engine_does_not_support_are_refused() {
    let mut cluster = with_engines();
    let volatile = [("chronik.storage", "memory"), ("chronik.durability", "replicated")];
    cluster.create(configured("volatile", &volatile)).expect("created");
    cluster.create(named("t")).expect("created");
    let before = cluster.image.clone();
    let mut refusal = |kind, name: &str, configs: &[(&str, AlterOp)]| {
        cluster.alter(kind, name, configs).expect_err("refused").to_string()
    };
    let fixed = "chronik.storage is set when a topic is created and cannot be altered: it is plain. Use `chronik topic move-storage`";
    assert_eq!(refusal(2, "t", &[("chronik.storage", set("memory"))]), fixed);
    assert_eq!(refusal(2, "t", &[("chronik.storage", AlterOp::Delete)]), fixed);
    assert!(refusal(2, "volatile", &[("chronik.durability", set("fsync"))]).contains("does not survive the process"));
    let follows = refusal(2, "volatile", &[("chronik.durability", AlterOp::Delete)]);
    assert!(follows.contains("does not survive the process"), "the default would apply: {follows}");
    assert!(refusal(2, "t", &[("cleanup.policy", AlterOp::Append(Some("compact".into())))]).contains("compaction"));
    assert!(
        refusal(4, "", &[("log.cleanup.policy", set("compact"))]).contains("compaction"),
        "new topics would use it"
    );
    assert!(refusal(4, "", &[("chronik.storage", set("memory"))]).contains("Unknown broker config name"));
    assert_eq!(cluster.image, before);

    cluster
        .alter(2, "t", &[("chronik.storage", set("plain")), ("retention.ms", set("5"))])
        .expect("the storage engine is unchanged");
    replace(&mut cluster, 2, "t", &[("retention.ms", "7")]).expect("replacing all keeps the storage engine");
    let config = &cluster.image.topic("t").expect("there").config;
    assert_eq!((config.storage.as_str(), config.retention_ms), ("plain", Some(7)));
}

#[test]
fn defaults_that_an_existing_topic_does_not_support_are_refused() {
    let mut cluster = with_engines();
    cluster.alter(4, "", &[("chronik.durability", set("replicated"))]).expect("altered");
    cluster.create(configured("follows", &[("chronik.storage", "memory")])).expect("created");
    let why = cluster.alter(4, "", &[("chronik.durability", AlterOp::Delete)]).expect_err("refused").to_string();
    assert!(why.starts_with("for topic follows: chronik.durability=fsync cannot be kept"), "{why}");
    cluster.alter(2, "follows", &[("chronik.durability", set("replicated"))]).expect("altered");
    cluster.alter(4, "", &[("chronik.durability", AlterOp::Delete)]).expect("the topic has its own value now");
}

#[test]
fn defaults_that_a_deleted_topic_does_not_support_are_refused() {
    let mut cluster = with_engines();
    cluster.alter(4, "", &[("chronik.durability", set("replicated"))]).expect("altered");
    cluster.create(configured("t", &[("chronik.storage", "memory")])).expect("created");
    let deletion = delete_topics(&cluster.image, &[TopicRef { name: Some("t".into()), id: TopicId::NONE }]);
    cluster.carry_out(soft_delete_topics(&cluster.image, deletion, crate::time::Timestamp(1)));
    let why = cluster.alter(4, "", &[("chronik.durability", set("fsync"))]).expect_err("refused").to_string();
    assert!(why.starts_with("for the deleted topic t: chronik.durability=fsync cannot be kept"), "{why}");
}

#[test]
fn defaults_that_a_moving_topic_does_not_support_are_refused() {
    let mut cluster = with_default_engine("segment");
    cluster.alter(4, "", &[("chronik.durability", set("replicated"))]).expect("altered");
    cluster.create(configured("t", &[("chronik.storage", "memory")])).expect("created");
    cluster.alter(2, "t", &[("chronik.storage.move", set("memory,segment"))]).expect("the move begins");
    cluster.alter(2, "t", &[("chronik.storage", set("segment"))]).expect("the replicas may change their engine");
    cluster.create(named("u")).expect("created");
    cluster.alter(2, "u", &[("chronik.storage.move", set("segment,plain"))]).expect("the move begins");
    let defaults = [("chronik.durability", set("fsync")), ("log.cleanup.policy", set("compact"))];
    for (default, reason) in
        defaults.iter().zip(["t: chronik.durability=fsync cannot", "u: cleanup.policy=compact cannot"])
    {
        let why = cluster.alter(4, "", std::slice::from_ref(default)).expect_err("refused").to_string();
        assert!(why.starts_with(&format!("for topic {reason}")), "{why}");
    }
    for topic in ["t", "u"] {
        cluster.alter(2, topic, &[("chronik.storage.move", AlterOp::Delete)]).expect("the move ends");
    }
    cluster.alter(4, "", &defaults).expect("altered");
}

#[test]
fn groups_have_configurations_within_the_limits_of_the_file() {
    const GROUP: i8 = 32;
    const SESSION: &str = "consumer.session.timeout.ms";
    const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
    let mut cluster = Cluster::of(&[1]);
    cluster.alter(GROUP, "g", &[(SESSION, set("50000")), (HEARTBEAT, set("6000"))]).expect("altered");
    let config = |cluster: &Cluster, group| cluster.image.group_times(GroupType::Consumer, group);
    let usual = config(&cluster, "other");
    assert_eq!(
        (usual.session_timeout_ms, usual.heartbeat_interval_ms, usual.assignment_interval_ms),
        (45_000, 5_000, 1_000)
    );
    let altered = Times { session_timeout_ms: 50_000, heartbeat_interval_ms: 6_000, ..usual };
    assert_eq!(config(&cluster, "g"), altered);
    assert_eq!(cluster.image.configured_groups().collect::<Vec<_>>(), ["g"]);
    let mut restored = Image::empty(ClusterDefaults::default());
    restored
        .apply_entry(Offset(0), LeaderEpoch(1), &cluster.image.to_records(), &mut Delta::default())
        .expect("applied");
    assert!(restored.has_same_content(&cluster.image));

    let mut refusal =
        |name: &str, config, op| cluster.alter(GROUP, name, &[(config, op)]).expect_err("refused").to_string();
    // Kafka's messages, with more advice.
    assert_eq!(refusal("", SESSION, set("50000")), "Default group resources are not allowed.");
    assert!(
        refusal("g", SESSION, set("60001"))
            .starts_with(&format!("{SESSION} must be in the range 45000 to 60000 inclusive."))
    );
    assert!(refusal("g", SESSION, set("0")).ends_with("Value must be at least 1"));
    assert!(refusal("g", HEARTBEAT, set("soon")).ends_with("Not a number of type INT"));
    assert_eq!(refusal("g", "retention.ms", set("1")), "Unknown group config name: retention.ms");
    for (name, value, why) in [
        ("share.delivery.count.limit", "11", "2 to 10 inclusive. [groups.share]"),
        ("share.auto.offset.reset", "none", "must be earliest, latest, or by_duration"),
        ("errors.deadletterqueue.topic.name", "__letters", "must not begin with __"),
        ("streams.num.standby.replicas", "3", "0 to 2 inclusive. [groups.streams]"),
        ("streams.num.warmup.replicas", "1", "warm-up tasks, which are never assigned"),
    ] {
        assert!(refusal("g", name, set(value)).contains(why), "{name}");
    }

    replace(&mut cluster, GROUP, "g", &[(SESSION, "55000")]).expect("replaced");
    assert_eq!(config(&cluster, "g"), Times { session_timeout_ms: 55_000, ..usual });
    cluster.alter(GROUP, "g", &[(SESSION, AlterOp::Delete)]).expect("removed");
    assert_eq!((config(&cluster, "g"), cluster.image.configured_groups().count()), (usual, 0));
}

#[test]
fn the_waits_of_a_group_need_a_maximum_that_fits() {
    let first = [("chronik.retry.backoff.ms", set("7200000"))];
    let mut cluster = Cluster::of(&[1]);
    cluster.alter(32, "g", &first).expect("accepted");
    assert_eq!(cluster.image.share_group_config("g").limits.waits.backoff_max.as_secs(), 7_200);
    let why = cluster.alter(32, "g", &[("chronik.retry.backoff.max.ms", set("5"))]).expect_err("refused").to_string();
    assert!(why.contains("must be at least chronik.retry.backoff.ms"), "{why}");
}

#[test]
fn sessions_are_longer_than_the_heartbeat_interval() {
    let mut defaults = ClusterDefaults::default();
    defaults.groups.times[0].session_timeout_ms.min = 1_000;
    let mut cluster = with_defaults(defaults);
    let why = cluster.alter(32, "g", &[("consumer.session.timeout.ms", set("5000"))]).expect_err("refused").to_string();
    assert_eq!(why, "consumer.session.timeout.ms must be greater than consumer.heartbeat.interval.ms");
}

#[test]
fn the_storage_engine_changes_only_within_a_move() {
    const MOVE: &str = "chronik.storage.move";
    let mut cluster = with_engines();
    cluster.create(configured("t", &[("chronik.storage", "segment")])).expect("created");
    let created = cluster.create(configured("u", &[(MOVE, "plain,segment")]));
    assert!(created.is_err_and(|why| why.to_string().contains("only be set after the topic was created")));
    let (storage, shadow) = ("chronik.storage", "chronik.storage.shadow");
    for (change, refusal) in [
        (&[(MOVE, set("plain,segment"))][..], "must begin with the topic's engine, segment"),
        (&[(MOVE, set("segment"))], "Write two engines"),
        (&[(MOVE, set("segment,plane"))], "no storage engine of that name"),
        (&[(MOVE, set("segment,memory"))], "loses all records at a restart"),
        (&[(MOVE, set("segment,plain")), (storage, set("plain"))], "cannot be altered"),
        (&[(MOVE, set("segment,plain")), ("retention.bytes", set("5"))], "keeps no segments"),
        (&[(MOVE, set("segment,plain"))], ""),
        (&[(shadow, set("memory"))], "cannot have both"),
        (&[(MOVE, set("plain,segment"))], "confirm or cancel that move first"),
        (&[("cleanup.policy", set("compact"))], "keeps no segments, which compaction needs"),
        (&[(storage, set("memory"))], "cannot be altered"),
        (&[(storage, set("plain")), (MOVE, AlterOp::Delete)], "cannot be altered"),
        (&[(storage, set("plain"))], ""),
        (&[(storage, AlterOp::Delete)], ""),
        (&[(storage, set("plain"))], ""),
        (&[(MOVE, AlterOp::Delete), (shadow, set("memory,kill,3"))], ""),
        (&[(storage, set("memory"))], "cannot be altered"),
    ] {
        let said = cluster.alter(2, "t", change).err().map(|why| why.to_string()).unwrap_or_default();
        assert!(said.contains(refusal) && said.is_empty() == refusal.is_empty(), "{change:?}: {said}");
    }
    assert_eq!(cluster.image.topic("t").expect("there").config.storage, "plain");
}
