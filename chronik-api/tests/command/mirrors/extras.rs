//! What `chronik mirror run` copies besides records.

use super::*;
use crate::producer::{GROUP, Producer, Protocol};
use chronik_client::offsets::{BY_NAME, Committer, Offsets};
use chronik_client::{To, groups};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use chronik_proto_kafka::api::offset_commit::OffsetCommitRequestPartition;
use chronik_proto_kafka::api::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use chronik_proto_kafka::api::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, Subtopology, Topology};
use serde_json::json;

impl Side {
    pub(super) fn run_all(&self, lines: &[&str]) {
        lines.iter().for_each(|line| drop(self.run(line).ok()));
    }

    /// Commits an offset in partition 0 of `t`, with a leader epoch.
    pub(super) fn commit(&self, group: &str, committed_offset: i64, metadata: &str) {
        let committed_metadata = Some(metadata.into());
        let at = OffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset,
            committed_leader_epoch: 0,
            committed_metadata,
        };
        let (by, offsets) = (Committer { group, member_id: "", generation: -1 }, [("t", at)]);
        groups::at_coordinator(&mut self.client(), group, &mut To::Any, |client, to| by.send(client, to, &offsets))
            .expect("committed");
    }

    /// The first offset of a group, with its leader epoch and its metadata.
    pub(super) fn committed(&self, group: &str) -> Option<(i64, i32, String)> {
        let mut client = self.client();
        chronik_client::offsets::committed(&mut client, group).expect("its coordinator answers");
        let groups = vec![OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() }];
        let request = OffsetFetchRequest { groups, ..Default::default() };
        let answer = client.ask_waiting(To::Any, &request, BY_NAME, Duration::ZERO).expect("answered");
        let at = answer.groups[0].topics.first()?.partitions.first()?;
        Some((at.committed_offset, at.committed_leader_epoch, at.metadata.as_deref().unwrap_or_default().to_owned()))
    }

    pub(super) fn offset(&self, group: &str) -> Option<i64> {
        self.committed(group).map(|(offset, ..)| offset)
    }

    fn topic_config(&self, topic: &str, name: &str) -> String {
        let owner = chronik_admin::configs::Owner::Topic(topic);
        chronik_admin::configs::value(&mut self.client(), To::Any, owner, name, "asking").expect("described")
    }

    fn topic_names(&self) -> Vec<String> {
        let topics =
            self.client().metadata(None, false).expect("answered").topics.into_iter().filter(|it| !it.is_internal);
        let mut names = Vec::from_iter(topics.filter_map(|topic| Some(topic.name?.to_string())));
        names.sort();
        names
    }

    /// The resource, the principal and the permission of each rule.
    pub(super) fn acls(&self) -> Vec<String> {
        let all = self.run("acl list --json").ok().json();
        let words = |it: &Value| format!("{} {} {}", it["name"], it["principal"], it["permission"]).replace('"', "");
        all.as_array().expect("a list").iter().map(words).collect()
    }
}

/// The source has a topic `t` with five records.
pub(super) fn with_topic(source: &[&str], target: &[&str]) -> Pair {
    let pair = Pair::with(source, target);
    pair.source.run("topic create t --partitions 1").ok();
    pair.source.produce("t", "a\nb\nc\nd\ne\n").ok();
    pair
}

#[test]
fn chosen_topics_get_the_partitions_and_the_effective_configurations_of_the_source() {
    let pair = Pair::start();
    let defaults = |side: &Side, values: &str| side.run(&format!("broker configure {values}")).ok();
    defaults(&pair.source, "log.retention.ms=-1");
    defaults(&pair.target, "log.retention.bytes=1000 message.max.bytes=5000");
    pair.source.run_all(&["topic create a1 --partitions 2", "topic create a2", "topic create b", "topic create _a"]);
    pair.source
        .run("topic configure a1 cleanup.policy=compact min.insync.replicas=2 leader.replication.throttled.replicas=*")
        .ok();

    pair.mirror("run a* c --once").ends(1, "the source has no topic c");
    pair.mirror("run a,b --once").ends(2, "write the name of one topic");
    pair.mirror("run a1 --replicas 2 --once").ends(1, "a1 cannot be created");
    assert_eq!(pair.target.topic_names(), [""; 0]);
    pair.copy("*a* x? --exclude *2").ends(0, "created topic a1 with 2 partitions").ends(0, "no topic x? yet");
    assert_eq!(pair.target.topic_names(), ["a1"]);
    let expected = [
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("max.message.bytes", "1048588"),
        ("cleanup.policy", "compact"),
        ("min.insync.replicas", "1"),
        ("leader.replication.throttled.replicas", ""),
    ];
    expected.iter().for_each(|(name, value)| assert_eq!(pair.target.topic_config("a1", name), *value, "{name}"));

    // A topic that is in the way refuses a new mirror, but does not end one that exists.
    pair.target.run("topic create b").ok();
    pair.mirror("run b a2 --once").ends(1, "topic b cannot be mirrored: it exists here");
    assert_eq!(pair.target.topic_names(), ["a1", "b"]);
    let copier = pair.follow("* --exclude a2");
    copier.prints("topic b cannot be mirrored");
    pair.source.run_all(&[
        "topic configure a1 retention.ms=123456 --reset cleanup.policy",
        "topic add-partitions a1 --total 3",
        "topic create new",
    ]);
    copier.prints("topic a1 has 3 partitions now");
    copier.prints("created topic new");
    assert_eq!(
        ["retention.ms", "cleanup.policy"].map(|name| pair.target.topic_config("a1", name)),
        ["123456", "delete"]
    );
    assert_eq!(copier.output().matches("topic b cannot be mirrored").count(), 1);
    assert_eq!(pair.target.topic_names(), ["a1", "b", "new"]);
}

#[test]
fn groups_of_all_types_get_their_offsets_and_keep_progress_made_here() {
    let pair = with_topic(&[], &[]);
    let Pair { source, target } = &pair;
    for (group, offset) in [("plain", 2), ("beyond", 99), ("moved", 1), ("clash", 1)] {
        source.commit(group, offset, "state");
    }
    source.run_all(&["topic create other", "group reset-offsets stranger --topic other --to-start"]);
    source.run("group reset-offsets workers --share --topic t --to-offset 3").ok();
    source.run("group configure workers share.delivery.count.limit=3 share.isolation.level=read_committed").ok();
    target.run("group configure workers share.delivery.count.limit=4").ok();

    pair.copy("t --skip groups");
    assert_eq!(target.offset("plain"), None);
    target.commit("moved", 4, "here");
    target.run("group reset-offsets clash --share --topic t --to-start").ok();
    pair.copy("t").ends(0, "the offsets of group clash are not copied");
    assert_eq!(target.committed("plain"), Some((2, -1, "state".into())));
    assert_eq!(target.committed("beyond"), Some((5, -1, "chronik/mirror/000000000000000000005".into())));
    assert_eq!(target.committed("moved"), Some((4, 0, "here".into())));
    assert_eq!(target.offset("stranger"), None);
    let starts = Offsets::Start.read(&mut target.client(), "workers").expect("described");
    assert_eq!(Vec::from_iter(starts.values().map(|progress| progress.offset)), [3]);
    let configs = target.run("group configure workers --json").ok().json();
    let values = ["share.delivery.count.limit", "share.isolation.level"].map(|name| &configs[name]["value"]);
    assert_eq!(values, ["4", "read_committed"]);

    source.commit("plain", 3, "later");
    source.commit("beyond", 0, "");
    pair.mirror("switch t --producers-are-stopped").ends(1, "group clash");
    pair.mirror("switch t --producers-are-stopped --ignore-group clash").ends(0, "group moved continues at offset 4");
    assert_eq!(target.committed("plain"), Some((3, -1, "later".into())));
    assert_eq!(target.offset("beyond"), Some(0), "a new process knows the copy by its mark, and follows the reset");
    assert_eq!(target.run("consume t --group plain -n 1").ok().out, "d\n");
    assert_eq!(target.run("consume t --share-group workers -n 1").ok().out, "d\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_the_new_protocols_take_over_a_copied_group_with_its_offsets() {
    let pair = with_topic(&[], &[]);
    ["consumers", "streams"].iter().for_each(|group| pair.source.commit(group, 2, "state"));
    pair.copy("t");
    let mut client = pair.target.raw().await;
    let consumer = ConsumerGroupHeartbeatRequest {
        group_id: "consumers".into(),
        member_id: "a".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(client.ask(consumer).await.error_code, 0);
    let subtopology = Subtopology { subtopology_id: "0".into(), source_topics: vec!["t".into()], ..Default::default() };
    let streams = StreamsGroupHeartbeatRequest {
        group_id: "streams".into(),
        member_id: "b".into(),
        rebalance_timeout_ms: 60_000,
        process_id: Some("p".into()),
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(client.ask(streams).await.error_code, 0);

    // Their members now decide the offsets.
    ["consumers", "streams"].iter().for_each(|group| pair.source.commit(group, 4, ""));
    assert!(!pair.copy("t").err.contains("not copied"));
    for (group, kind) in [("consumers", "consumer"), ("streams", "streams")] {
        assert_eq!(groups::find(&mut pair.target.client(), group).expect("described").kind, kind);
        assert_eq!(pair.target.committed(group), Some((2, -1, "state".into())));
    }
    pair.mirror("switch t --producers-are-stopped").ends(1, "2 groups (consumers, streams)");
}

#[test]
fn a_running_copier_follows_a_reset_and_names_groups_with_members_on_both_sides() {
    let pair = with_topic(&[], &[]);
    // With metadata of its own, the copied offset lacks the mirror's metadata.
    pair.source.commit("g", 4, "state");
    pair.copy("t");
    pair.source.commit("g", 5, "state");
    let _consumers = [&pair.source, &pair.target].map(|side| side.spawn("consume t --group twice"));
    let _copier = pair.follow("t");
    until("the offset is copied", || (pair.target.offset("g") == Some(5)).then_some(()));
    pair.source.commit("g", 1, "");
    until("the reset is copied", || (pair.target.offset("g") == Some(1)).then_some(()));
    until("the group is named", || {
        pair.target.mirrored("t")?.seen.filter(|seen| seen.groups_on_both_sides == ["twice"])
    });
}

#[test]
fn a_reset_that_no_copier_has_seen_refuses_the_switch() {
    let pair = with_topic(&[], &[]);
    let reset =
        |side: &Side, offset| side.run(&format!("group reset-offsets workers --share --topic t --to-offset {offset}"));
    pair.source.commit("g", 4, "state");
    reset(&pair.source, 4).ok();
    pair.copy("t");
    pair.source.commit("g", 1, "state");
    reset(&pair.source, 1).ok();
    pair.mirror("switch t --producers-are-stopped")
        .ends(1, "Group g has offset 4")
        .ends(1, "Group workers has offset 4");
    pair.becomes("t", State::Following);

    reset(&pair.target, 1).ok();
    pair.mirror("switch t --producers-are-stopped --ignore-group g").ends(0, "group g continues at offset 4");
    assert_eq!(pair.target.run("consume t --share-group workers -n 1").ok().out, "b\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_in_an_open_transaction_is_not_copied_and_holds_up_the_switch() {
    let pair = with_topic(&[], &[]);
    // This starts the group coordinators.
    pair.source.commit("other", 1, "");
    // The transaction has the group's first offset, and no record of `t`.
    let mut producer = Producer::new(&pair.source.running(), Protocol::V2).await;
    assert_eq!(producer.commit_offset(4).await, ErrorCode::NONE);
    pair.copy("t");
    assert_eq!(pair.target.offset(GROUP), None);

    let switch = pair.target.spawn("mirror switch t --producers-are-stopped --timeout 60");
    switch.prints("an open transaction at the source has offsets of group readers");
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    switch.prints("switched topic t");
    assert_eq!(pair.target.offset(GROUP), Some(4));
}

#[test]
fn own_acls_and_quotas_stay_and_a_lock_stays_at_the_source() {
    let pair = with_topic(&WITH_ACLS, &SUPER_USER);
    let Pair { source, target } = &pair;
    source.run_all(&["topic create u1", "topic create unchosen"]);
    source.run_all(&[
        "acl add --principal * --operation all --topic u --prefixed",
        "acl add --principal bob --operation read --topic u1 --deny",
        "acl add --principal bob --operation read --topic unchosen",
        "acl add --principal * --operation write --topic u1 --deny",
        "acl add --principal bob --operation read --group billing",
        "quota set user=bob --produce 1000 --fetch 2000",
        "quota set user client-id=app --request 50",
    ]);
    target.run_all(&["acl add --principal own --operation read --topic z", "quota set user=bob --fetch 3000"]);

    pair.copy("t u1 --skip acls,quotas");
    assert_eq!(target.acls(), ["z User:own allow"]);
    pair.mirror("switch t").ends(0, "DENY User:* WRITE").ends(0, "ALLOW User:* ALL");
    pair.copy("t u1")
        .ends(0, "added 3 ACLs")
        .ends(0, "consumer_byte_rate of user=bob is 3000 here, and 2000 at the source. It stays")
        .ends(0, "u1 from * is not copied");
    assert_eq!(target.acls(), ["billing User:bob allow", "u User:* allow", "u1 User:bob deny", "z User:own allow"]);
    let quotas = target.run("quota list --json").ok().json();
    let of_bob = json!({ "entity": { "user": "bob" }, "producer_byte_rate": 1000.0, "consumer_byte_rate": 3000.0 });
    let of_app = json!({ "entity": { "user": null, "client-id": "app" }, "request_percentage": 50.0 });
    assert!([of_bob, of_app].iter().all(|it| quotas.as_array().expect("a list").contains(it)), "{quotas}");

    let open = Side::start(&[]);
    let copy = |topic| open.run(&format!("mirror run {topic} --once --from {} --timeout 60", source.address));
    copy("u1").ends(1, "the source protects it");
    copy("t").ends(0, "ACLs are not copied");
}

#[test]
fn schemas_are_copied_with_their_ids_if_a_registry_is_named() {
    let [http, own] = [(); 2].map(|()| format!("127.0.0.1:{}", chronik_kit::ports::free_port().expect("a free port")));
    let pair = with_topic(&[&format!("registry.listen={http}")], &[&format!("registry.listen={own}")]);
    let register = |subject: &str, text: &str| {
        std::fs::write(pair.source.home.path().join("schema.avsc"), text).expect("written");
        pair.source.run(&format!("schema register {subject} schema.avsc")).ok();
    };
    let listed = |side: &Side| side.run("schema list --json").ok().json();
    register("t-value", r#""int""#);
    pair.copy("t");
    assert_eq!(listed(&pair.target), json!([]));
    pair.mirror("run t --once --from-registry-user bob").ends(2, "--from-registry URL");
    pair.copy(&format!("t --from-registry http://{http}")).ends(0, "copied 1 schema version");
    register("t-key", r#""string""#);
    pair.copy("t --schemas").ends(0, "copied 1 schema version, which makes 2");
    assert_eq!(listed(&pair.target), listed(&pair.source));
}

pub(super) fn with_registries() -> Pair {
    let [source, target] = [(); 2]
        .map(|()| format!("registry.listen=127.0.0.1:{}", chronik_kit::ports::free_port().expect("a free port")));
    with_topic(&[&source], &[&target])
}

pub(super) fn register_type(side: &Side, subject: &str, name: &str) {
    std::fs::write(side.home.path().join("schema.avsc"), json!(name).to_string()).expect("written");
    side.run(&format!("schema register {subject} schema.avsc")).ok();
}

#[test]
fn a_schema_id_with_two_contents_fails_each_command_that_examines_schemas() {
    let (pair, conflict) = (with_registries(), "its id 1 has another content");
    register_type(&pair.source, "t-value", "int");
    register_type(&pair.target, "other-value", "string");
    pair.mirror("run t --once --schemas").ends(1, conflict);
    pair.mirror("verify t --schemas").ends(3, conflict);
    pair.mirror("verify t").ends(0, "Schemas are not examined");
    pair.mirror("switch t --producers-are-stopped --schemas").ends(1, conflict);
    pair.mirror("switch t --producers-are-stopped").ends(0, "Schemas are not examined");
    pair.mirror("return t --schemas").ends(1, conflict);
}

#[test]
fn the_last_schemas_are_copied_and_a_switched_topic_keeps_its_settings() {
    let pair = with_registries();
    pair.copy("t");
    register_type(&pair.source, "t-value", "int");
    pair.source.run("schema configure t-value --compatibility FULL").ok();
    pair.mirror("verify t --schemas").ends(3, "lacks schemas: version 1 of t-value");
    pair.mirror("switch t --producers-are-stopped --schemas").ends(0, "copied 1 schema version");
    pair.mirror("verify t --schemas").ok();

    pair.target.run("schema configure t-value --compatibility NONE").ok();
    register_type(&pair.source, "t-key", "long");
    pair.copy("t --schemas").ends(0, "which makes 2");
    // Only the level NONE accepts this.
    register_type(&pair.target, "t-value", "string");
    pair.mirror("return t --schemas --dry-run").ends(0, "The source lacks schemas: version 2 of t-value");
}

#[test]
fn a_switch_names_missing_acls_and_a_later_copy_adds_them() {
    let pair = with_topic(&WITH_ACLS, &SUPER_USER);
    pair.copy("t");
    pair.source.run("acl add --principal bob --operation read --group billing").ok();
    pair.mirror("switch t").ends(0, "lacks 1 ACL of the source");
    pair.copy("t");
    assert_eq!(pair.target.acls(), ["billing User:bob allow"]);
}

#[test]
fn a_group_without_offsets_gets_its_configuration() {
    let pair = with_topic(&[], &[]);
    pair.source.run("group configure later share.delivery.count.limit=3 chronik.delivery.paused=true").ok();
    pair.copy("t");
    assert_ne!(pair.target.run("group configure later --json").ok().json()["chronik.delivery.paused"]["value"], "true");
    assert_eq!(pair.target.run("group configure later --json").ok().json()["share.delivery.count.limit"]["value"], "3");
    pair.source.run("group configure later --reset chronik.delivery.paused").ok();
    pair.target.run("group configure later chronik.delivery.paused=true").ok();
    pair.mirror("run t --once").ends(0, "is paused here, but not at the source");
    pair.source.run("group configure later chronik.delivery.paused=false").ok();
    pair.mirror("run t --once").ends(0, "is paused here, but not at the source");
}

#[test]
fn a_dead_letter_topic_that_is_not_mirrored_is_named() {
    let pair = with_topic(&[], &[]);
    pair.source.run("topic create dlq.w -c errors.deadletterqueue.group.enable=true").ok();
    pair.source.run("group configure w errors.deadletterqueue.topic.name=dlq.w").ok();
    pair.copy("t").ends(0, "the dead-letter topic dlq.w of group w does not exist");
    assert!(!pair.copy("t dlq.w").err.contains("dead-letter"));
}
