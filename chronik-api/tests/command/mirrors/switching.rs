//! `chronik mirror switch|finish|failover`.

use super::*;
use crate::producer::{Producer, Protocol, committed};
use chronik_proto_kafka::ErrorCode;
use serde_json::json;

const LOCK: [&str; 2] =
    ["add ALLOW User:* ALL on TOPIC LITERAL t from *", "add DENY User:* WRITE on TOPIC LITERAL t from *"];

/// A topic `t` with one partition and two records, which are copied.
fn mirrored_from(source: &[&str]) -> Pair {
    let pair = Pair::with(source, &[]);
    pair.source.run("topic create t --partitions 1").ok();
    pair.source.produce("t", "a\nb\n").ok();
    pair.copy("t");
    pair
}

impl Pair {
    /// Like "deny write", for each rule of the source.
    fn rules(&self) -> Vec<String> {
        let all = self.source.run("acl list --json").ok().json();
        let words = |rule: &Value| format!("{} {}", rule["permission"], rule["operation"]).replace('"', "");
        all.as_array().expect("a list").iter().map(words).collect()
    }

    fn state(&self) -> State {
        self.target.mirrored("t").expect("it is mirrored").mirror.state
    }
}

fn offset_of(side: &Side, group: &str) -> Option<i64> {
    chronik_client::offsets::committed(&mut side.client(), group).expect("answered").into_values().next()
}

#[test]
fn a_switch_locks_the_source_and_moves_the_rest_and_the_groups() {
    let pair = mirrored_from(&WITH_ACLS);
    pair.source.produce("t", "c\n").ok();
    pair.source.run("group reset-offsets g --topic t --to-offset 3").ok();

    let plan = pair.mirror("switch t --dry-run --json").ends(0, LOCK[0]).json();
    assert_eq!((&plan["plan"]["steps"][0]["source_changes"], &plan["dry_run"]), (&json!(LOCK), &json!(true)));
    assert_eq!((pair.state(), pair.rules().len()), (State::Following, 0));
    pair.mirror("switch t --max-lag 0").ends(1, "1 offset behind");
    pair.target.run("mirror finish t").ends(1, "its state is following");

    // The source's address is stored with the topic.
    let switched = pair.target.run("mirror switch t --json --timeout 60").ends(0, LOCK[1]).json();
    assert_eq!(
        switched["topics"],
        json!([{ "topic": "t", "state": "switched", "switch_offsets": [3], "source_changes": LOCK }])
    );
    assert_eq!((offset_of(&pair.target, "g"), &switched["groups"]), (Some(3), &json!(1)));
    pair.source.produce("t", "late\n").ends(1, "TOPIC_AUTHORIZATION_FAILED");
    assert_eq!(pair.source.content("t", 0), pair.target.content("t", 0), "the source can still be read");
    pair.target.produce("t", "d\n").ok();
    assert_eq!(pair.target.ends("t"), [4]);

    pair.mirror("switch t").ends(0, "switched already");
    pair.mirror("switch t --cancel").ends(1, "chronik mirror return");
    pair.target.run("mirror failover t").ends(0, "accept writes already");
    pair.target.run("mirror finish t --dry-run").ends(0, LOCK[1]);
    assert_eq!(pair.state(), State::Switched);
    pair.target.run("mirror finish t").ends(0, "finished topic t");
    pair.target.run("mirror finish t").ends(0, "finished already");
    assert_eq!((pair.state(), pair.rules()), (State::Finished, vec!["allow all".into(), "deny write".into()]));
}

#[test]
fn a_switch_that_could_lose_records_is_refused() {
    let pair = mirrored_from(&[]);
    pair.mirror("switch t").ends(1, "--producers-are-stopped");
    pair.mirror("switch u").ends(1, "no mirrored topic u");
    let other = Side::start(&[]);
    pair.target.run(&format!("mirror switch t --from {}", other.address)).ends(1, "is mirrored from cluster");
    pair.source.run("topic create t2").ok();
    pair.mirror("switch t* --producers-are-stopped").ends(1, "topic t2 at the source, which is not mirrored");
    pair.mirror("switch t* --producers-are-stopped --exclude t2 --dry-run").ends(0, "The source is not locked");

    let consumer = pair.source.spawn("consume t --group g");
    let has_member = |group: chronik_client::groups::Group| group.members.iter().any(|it| !it.partitions.is_empty());
    until("it has joined", || {
        chronik_client::groups::find(&mut pair.source.client(), "g").is_ok_and(has_member).then_some(())
    });
    pair.mirror("switch t --producers-are-stopped").ends(1, "members of group g");
    pair.mirror("switch t --producers-are-stopped --dry-run").ends(1, "Accept writes here");
    pair.mirror("switch t --producers-are-stopped --dry-run --ignore-group g").ok();
    drop(consumer);

    pair.source.run("topic delete t").ok();
    pair.source.run("topic create t --partitions 1").ok();
    pair.source.produce("t", "x\ny\n").ok();
    pair.mirror("switch t --producers-are-stopped").ends(1, "the source has deleted it");
    assert_eq!(pair.state(), State::Following);
}

#[test]
fn a_switch_says_beforehand_that_there_is_no_way_back() {
    let pair = mirrored_from(&WITH_ACLS);
    pair.source.run("acl add --principal * --topic t -o read -o describe-configs").ok();
    pair.mirror("switch t").ends(1, "lacks these rights at the source: WRITE on the topic, ALTER_CONFIGS on the topic");
    assert_eq!(pair.state(), State::Following);
    pair.mirror("switch t --one-way").ends(0, "Topic t cannot return");
    assert_eq!(pair.rules(), ["allow describe-configs", "allow read", "deny write"], "the topic stays closed");
}

#[test]
fn a_super_user_passes_the_lock_and_the_copier_reports_that() {
    let pair = mirrored_from(&SUPER_USER);
    pair.source.run("topic add-partitions t --total 2").ok();
    let _copier = pair.follow("t");
    pair.mirror("switch t").ends(0, "2 partitions");
    assert_eq!(pair.rules(), ["deny write"], "the topic is not opened to everyone");
    pair.source.produce("t", "late\n").ok();
    let written = || pair.target.mirrored("t").and_then(|it| Some(it.mirror.written_at_source(it.seen.as_ref()?)));
    until("the record is reported", || (written() == Some(1)).then_some(()));
    pair.target.run("mirror finish t").ends(0, "The source has got 1 offset of topic t since the switch");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_waits_for_transactions_and_is_taken_back_or_repeated_after_a_crash() {
    let mut pair = mirrored_from(&WITH_ACLS);
    let mut producer = Producer::new(&pair.source.running(), Protocol::V1).await;
    // The partition does not know this transaction, which will write a marker there.
    assert_eq!(producer.add(3, &[("t", 0)]).await, [ErrorCode::NONE]);
    pair.mirror("switch t --wait 1s").ends(1, "open transactions of shop").ends(1, "take it back with --cancel");
    assert_eq!((pair.state(), pair.rules().len()), (State::Switching, 2));
    let refused = pair.target.run("topic delete t").ends(1, "deleting topic t");
    assert!(!refused.err.contains("The lock stays"), "{refused:?}");

    let from = pair.source.address;
    let running = pair.target.spawn(&format!("mirror switch t --from {from} --timeout 60"));
    running.prints("Accept writes here");
    pair.mirror("switch t --cancel").ends(0, "remove DENY User:* WRITE");
    running.prints("another command has cancelled the switch");
    pair.mirror("switch t --cancel").ends(0, "there is no switch to cancel");
    assert_eq!((pair.state(), pair.rules().len()), (State::Following, 0));
    assert_eq!(producer.send("t", &["c"]).await, ErrorCode::NONE);

    let killed = pair.target.spawn(&format!("mirror switch t --from {from} --timeout 60"));
    until("the source is locked", || (pair.rules().len() == 2).then_some(()));
    drop(killed);
    pair.target.restart();
    let repeated = pair.target.spawn(&format!("mirror switch t --from {from} --timeout 60"));
    repeated.prints("Open now: shop");
    assert_eq!(producer.send("t", &["d"]).await, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    repeated.prints("switched topic t");
    let mirror = pair.becomes("t", State::Switched).mirror;
    assert_eq!(mirror.partitions[0].switch_offset.map(|offset| offset.0), Some(4));
    let (stable, aborted, _) = committed(&mut pair.target.raw().await, "t").await;
    assert_eq!((stable, aborted), (4, vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_needs_no_source_and_says_what_is_missing() {
    let pair = mirrored_from(&[]);
    let mut producer = Producer::new(&pair.source.running(), Protocol::V2).await;
    producer.write("t", &["open"]).await;
    pair.copy("t");
    pair.source.process.kill();
    // The last report of a copier that has seen five more offsets.
    until("the report is stored", || {
        let topic = pair.target.mirrored("t")?;
        let mut seen = topic.seen.expect("the copier has reported");
        let is_stored = std::mem::replace(&mut seen.ends[0].source.0, 8) == 8;
        pair.target.client().report_mirrors(vec![(topic.id, seen)]).expect("reported");
        is_stored.then_some(())
    });

    assert_eq!(pair.target.run("mirror failover t --dry-run --json").ok().json()["topics"][0]["missing"], 5);
    assert_eq!(pair.state(), State::Following);
    for _ in 0..2 {
        let shown = pair.target.run("mirror failover t --json --timeout 60").ok().json();
        let topic = &shown["topics"][0];
        assert_eq!(
            [&topic["state"], &topic["switch_offsets"], &topic["missing"]],
            [&json!("failed-over"), &json!([3]), &json!(5)]
        );
    }
    pair.target.produce("t", "c\n").ok();
    assert_eq!(
        crate::producer::all_ended(&mut pair.target.raw().await, "t", 5).await,
        [2],
        "the transaction is aborted"
    );
    pair.mirror("switch t").ends(1, "never follows again");
}
