//! The configurations and the pointers of tiered storage.

use super::*;
use crate::ids::LogId;
use crate::metadata::remote::{Commit, Head, Stamp, commit_all, purged};
use std::sync::Arc;

const ENABLE: &str = "remote.storage.enable=true";

/// Changes topic `t`. The settings are separated by spaces.
fn change(cluster: &mut Cluster, settings: &str) -> Result<(), String> {
    let pairs = settings.split(' ').filter_map(|setting| setting.split_once('='));
    cluster
        .alter(2, "t", &pairs.map(|(name, value)| (name, set(value))).collect::<Vec<_>>())
        .map_err(|why| why.to_string())
}

fn with_store(mut cluster: Cluster) -> (Cluster, LogId) {
    Arc::make_mut(&mut cluster.image.defaults).has_remote_store = true;
    let topic = cluster.create(named("t")).expect("created").id;
    (cluster, LogId { topic, partition: 0 })
}

#[test]
fn configurations_follow_the_rules_of_kafka() {
    let (mut cluster, _) = with_store(Cluster::of(&[1]));
    assert_eq!(change(&mut cluster, &format!("{ENABLE} retention.bytes=100 local.retention.ms=5")), Ok(()));
    let tiering = cluster.image.topic("t").and_then(|topic| topic.config.tiering).expect("enabled");
    let limits = [tiering.local, tiering.lag].map(|limits| (limits.age_ms_max, limits.bytes_max));
    assert_eq!(limits, [(Some(5), Some(100)), (Some(0), Some(100))]);
    for (settings, expected) in [
        ("cleanup.policy=compact,delete", "not compacted"),
        ("local.retention.bytes=101", "exceeds retention.bytes, which is 100"),
        ("local.retention.bytes=-1", "exceeds retention.bytes"),
        ("retention.ms=4", "exceeds retention.ms"),
        ("remote.copy.lag.ms=6", "exceeds local.retention.ms"),
        ("remote.copy.lag.bytes=101", "exceeds local.retention.bytes"),
        ("remote.log.copy.disable=true", "Set local.retention.ms to -2"),
        ("remote.storage.enable=false", "remote.log.delete.on.disable=true"),
    ] {
        let refused = change(&mut cluster, settings).expect_err(settings);
        assert!(refused.contains(expected), "{refused}");
    }
    assert!(cluster.alter(4, "", &[("log.cleanup.policy", set("compact"))]).is_err(), "the topic uses the default");
    assert_eq!(change(&mut cluster, "remote.log.copy.disable=true local.retention.ms=-2 cleanup.policy="), Ok(()));
    assert_eq!(change(&mut cluster, "remote.storage.enable=false remote.log.delete.on.disable=true"), Ok(()));
}

#[test]
fn replication_through_the_store_needs_a_store() {
    const VIA: &str = "chronik.replication.via=store";
    let (mut cluster, _) = with_store(Cluster::of(&[1]));
    assert_eq!(change(&mut cluster, VIA), Ok(()));
    assert!(cluster.image.topic("t").is_some_and(|topic| topic.config.is_via_store));
    let configs = BTreeMap::from([("chronik.replication.via".to_owned(), "store".to_owned())]);
    let internal = crate::metadata::topic_config::check_via(&cluster.image, "__consumer_offsets", &configs);
    assert!(internal.is_err_and(|why| why.to_string().contains("internal topic")));

    Arc::make_mut(&mut cluster.image.defaults).has_remote_store = false;
    assert_eq!(change(&mut cluster, "retention.ms=5"), Ok(()), "the topic can still be changed");
    assert_eq!(change(&mut cluster, "chronik.replication.via=link"), Ok(()));
    assert!(change(&mut cluster, VIA).is_err_and(|why| why.contains("Set remote.url")));
}

#[test]
fn only_the_leader_commits_and_pointers_outlive_their_topic() {
    let (mut cluster, log) = with_store(Cluster::of(&[1]));
    let asked = |epoch, version, nonce| {
        let stamp = Stamp { epoch: LeaderEpoch(epoch), version, nonce };
        let head = Head { stamp, end: Offset(version * 10), objects: 1, ..Head::default() };
        Commit { log, epoch: stamp.epoch, start: Offset::ZERO, head: Some(head) }
    };
    let holds =
        |cluster: &mut Cluster, node, asked| cluster.carry_out(commit_all(&cluster.image, NodeId(node), &[asked])).0[0];
    assert!(!holds(&mut cluster, 1, asked(0, 1, 0)), "the topic has no remote tier");
    change(&mut cluster, ENABLE).expect("enabled");
    let attempts = [(2, 1, 0), (1, 2, 0), (1, 1, 0), (1, 1, 0), (1, 1, 7)];
    let outcomes = attempts.map(|(node, version, nonce)| holds(&mut cluster, node, asked(0, version, nonce)));
    assert_eq!(outcomes, [false, false, true, true, false]);
    assert!(holds(&mut cluster, 1, Commit { start: Offset(4), head: None, ..asked(0, 0, 0) }));
    cluster.start_broker(1);
    assert_eq!([0, 1].map(|epoch| holds(&mut cluster, 1, asked(epoch, 2, 0))), [false, true]);
    assert_eq!(cluster.image.pointer(log).map(|it| (it.start.0, it.floor().0)), Some((4, 20)));

    assert_eq!(purged(&cluster.image, log.topic).records, [], "the topic exists");
    cluster.carry_out(delete_topics(&cluster.image, &[TopicRef { name: None, id: log.topic }]));
    let mut snapshot = Cluster::blank();
    snapshot.carry_out(Decision::new(cluster.image.to_records(), ()));
    assert!(
        snapshot.image.pointers().eq(cluster.image.pointers()) && snapshot.image.erased_remote_topics().eq([log.topic])
    );
    cluster.carry_out(purged(&cluster.image, log.topic));
}

#[test]
fn each_commit_of_a_batch_sees_the_earlier_ones_and_has_its_own_answer() {
    let (mut cluster, log) = with_store(Cluster::of(&[1]));
    change(&mut cluster, ENABLE).expect("enabled");
    let other = LogId { topic: cluster.create(named("u")).expect("created").id, partition: 0 };
    let epoch = LeaderEpoch(0);
    let head =
        |nonce| Head { stamp: Stamp { epoch, version: 1, nonce }, end: Offset(10), objects: 1, ..Head::default() };
    let upload = |nonce| Commit { log, epoch, start: Offset::ZERO, head: Some(head(nonce)) };
    let expiry = |log, start| Commit { log, epoch, start: Offset(start), head: None };
    let batch = [
        expiry(log, 4),
        expiry(LogId { partition: 99, ..log }, 4),
        upload(1),
        upload(2),
        Commit { epoch: LeaderEpoch(1), ..expiry(log, 9) },
        expiry(log, 2),
        expiry(other, 3),
    ];
    let expected = [true, false, true, false, false, true, true];
    let decision = commit_all(&cluster.image, NodeId(1), &batch);
    assert_eq!(decision.records.len(), 2, "one for each changed partition");
    assert_eq!(cluster.carry_out(decision).0, expected);
    assert_eq!(cluster.image.pointer(log).map(|it| (it.start, it.head)), Some((Offset(4), head(1))));
    assert_eq!(cluster.image.pointer(other).map(|it| it.start), Some(Offset(3)));

    let repeated = commit_all(&cluster.image, NodeId(1), &batch);
    assert_eq!(repeated.records, []);
    assert_eq!(repeated.reply, expected);
}
