//! `chronik mirror return|verify`.

use super::*;
use crate::producer::{Producer, Protocol};
use chronik_core::batch::Compression;
use serde_json::json;

/// A topic `t` with one partition and two records, which is switched. `options` are for its creation.
fn switched(source: &[&str], options: &str) -> Pair {
    let pair = Pair::with(source, &[]);
    pair.source.run(format!("topic create t --partitions 1 {options}").trim()).ok();
    pair.source.produce("t -k :", "k:a\nk:b\n").ok();
    pair.copy("t");
    pair.mirror(if source.is_empty() { "switch t --producers-are-stopped" } else { "switch t" }).ok();
    pair
}

/// What a consumer of committed records gets.
fn records(side: &Side) -> Vec<Value> {
    let consumed = side.run("consume t --from-beginning -e --json --isolation-level read-committed").ok();
    let fields = |line| {
        let record: Value = serde_json::from_str(line).expect("JSON");
        ["partition", "offset", "timestamp_ms", "key", "value", "headers"]
            .map(|field| record[field].clone())
            .into_iter()
            .collect()
    };
    consumed.out.lines().map(fields).collect()
}

#[track_caller]
fn assert_returned(pair: &Pair, count: usize) {
    let (here, mirror) = (records(&pair.target), pair.target.mirrored("t").expect("it is mirrored").mirror);
    assert_eq!((here.len(), mirror.state, mirror.source_changes), (count, State::Following, vec![]));
    assert!(here.iter().all(|record| record[1].is_i64() && !record[2].is_null() && record[4].is_string()), "{here:?}");
    assert!(records(&pair.source) == here && pair.source.ends("t") == pair.target.ends("t"));
    assert_eq!(pair.mirror("verify --json").ok().json()[0]["equal"], count);
}

fn state(pair: &Pair) -> State {
    pair.target.mirrored("t").expect("it is mirrored").mirror.state
}

/// Writes pairs of interleaved transactions, of which one is aborted: a committed record, and `aborted + 2` other offsets.
async fn transactions(side: &Side, pairs: usize, aborted: usize) {
    let mut good = Producer::new(&side.running(), Protocol::V2).await;
    let mut bad = Producer::new(&side.running(), Protocol::V1).await;
    good.become_producer("good").await;
    for number in 0..pairs {
        bad.write("t", &vec!["aborted"; aborted]).await;
        good.write("t", &[&format!("committed {number}")]).await;
        assert_eq!([bad.end(false).await.0, good.end(true).await.0], [0, 0]);
    }
}

#[tokio::test]
async fn a_topic_returns_with_equal_offsets_follows_again_and_can_be_switched_again() {
    let pair = switched(&WITH_ACLS, "--config message.timestamp.type=LogAppendTime");
    pair.target.produce("t -k : -H colour=red -c zstd", "k:c\nl:d\n").ok();
    transactions(&pair.target, 3, 2).await;
    pair.target.run("topic configure t max.message.bytes=3000000").ok();
    pair.target.produce("t", &"large".repeat(400_000)).ok();
    pair.target.run("group reset-offsets g --topic t --to-offset 4").ok();
    let configuration = pair.source.run("topic describe t --json").ok().json()["configs"].clone();

    let plan = pair.mirror("return t --dry-run");
    plan.ends(0, "set message.timestamp.type=CreateTime")
        .ends(0, "remove DENY User:* WRITE")
        .ends(0, "set max.message.bytes=3375000");
    assert_eq!((state(&pair), pair.source.ends("t")), (State::Switched, vec![2]));
    let returned = pair.mirror("return t --json").ok().json();
    assert_eq!(returned["topics"], json!([{ "topic": "t", "state": "following", "records": 6, "markers": 12 }]));
    assert_returned(&pair, 8);
    assert_eq!(pair.source.log("t", 0).1[1].header.attributes.compression(), Some(Compression::Zstd));
    assert!(
        !configuration.is_null() && pair.source.run("topic describe t --json").ok().json()["configs"] == configuration
    );
    assert_eq!(pair.source.run("acl list --json").ok().json(), json!([]));
    let offsets = chronik_client::offsets::committed(&mut pair.source.client(), "g").expect("answered");
    assert_eq!((Vec::from_iter(offsets.into_values()), &returned["groups"]), (vec![4], &json!(1)));
    pair.mirror("return t").ends(0, "Nothing was changed");

    let _copier = pair.follow("t");
    for round in 1..=2 {
        pair.source.produce("t", "there\n").ok();
        pair.caught_up("t");
        pair.mirror("switch t").ok();
        transactions(&pair.target, 1, 1).await;
        pair.mirror("return t").ends(0, "Start all clients");
        assert_returned(&pair, 8 + 2 * round);
    }
}

#[tokio::test]
async fn a_return_survives_kills_of_the_command_and_of_both_brokers_and_a_second_command() {
    let mut pair = switched(&[], "");
    transactions(&pair.target, 10, 100).await;
    let line = format!("mirror return t --from {}", pair.source.address);
    let passes = |pair: &Pair, end| {
        until("the source grows", || (pair.source.ends("t")[0] > end || state(pair) == State::Following).then_some(()))
    };
    let killed = pair.target.spawn(&line);
    passes(&pair, 100);
    drop(killed);
    let first = pair.target.spawn(&line);
    passes(&pair, pair.source.ends("t")[0] + 100);
    pair.source.restart();
    pair.target.restart();
    // On a fast machine, the first command may have ended by now.
    let is_running = state(&pair) != State::Following;
    pair.mirror("return t").ok();
    assert_returned(&pair, 12);
    if is_running {
        until("the first command ends", || {
            ["has taken over", "Start all"].iter().any(|it| first.output().contains(it)).then_some(())
        });
    }
}

#[tokio::test]
async fn an_open_transaction_delays_a_return_which_can_be_prepared_and_taken_back() {
    let pair = switched(&WITH_ACLS, "");
    pair.target.produce("t", "c\n").ok();
    let mut producer = Producer::new(&pair.target.running(), Protocol::V2).await;
    producer.write("t", &["open"]).await;
    let consumer = pair.target.spawn("consume t --group g");
    let has_member = |group: chronik_client::groups::Group| group.members.iter().any(|it| !it.partitions.is_empty());
    until("it has joined", || {
        chronik_client::groups::find(&mut pair.target.client(), "g").is_ok_and(has_member).then_some(())
    });
    pair.mirror("return t").ends(1, "these groups have members here: g");

    pair.mirror("return t --prepare").ok();
    let mirror = pair.target.mirrored("t").expect("it is mirrored").mirror;
    assert_eq!((mirror.state, mirror.partitions[0].switch_offset.map(|it| it.0)), (State::Switched, Some(3)));
    pair.source.produce("t", "late\n").ends(1, "TOPIC_AUTHORIZATION_FAILED");
    drop(consumer);

    let line = format!("mirror return t --ignore-group g --from {}", pair.source.address);
    let waiting = pair.target.spawn(&line);
    waiting.prints("a transaction is open here since offset 3");
    pair.target.produce("t --timeout 1", "refused\n").ends(1, "NOT_ENOUGH_REPLICAS");
    pair.mirror("return t --prepare").ends(1, "is ending-return");
    pair.mirror("return t --cancel").ok();
    waiting.prints("another command has taken over topic t");
    pair.source.produce("t", "late\n").ends(1, "TOPIC_AUTHORIZATION_FAILED");
    pair.target.produce("t", "d\n").ok();

    let _waiting = pair.target.spawn(&line);
    pair.becomes("t", State::EndingReturn);
    assert_eq!(producer.end(true).await.0, 0);
    pair.becomes("t", State::Following);
    assert_returned(&pair, 5);
}

#[tokio::test]
async fn a_return_that_gives_up_lets_clients_write_and_stops_at_a_foreign_record() {
    let pair = switched(&[], "");
    pair.target.produce("t", "c\n").ok();
    let mut producer = Producer::new(&pair.target.running(), Protocol::V2).await;
    producer.write("t", &["open"]).await;
    pair.mirror("return t --wait 1").ends(1, "a transaction is open").ends(1, "Clients can write here");
    assert_eq!((state(&pair), producer.end(true).await.0), (State::Returning, 0));

    pair.source.produce("t", "foreign\n").ok();
    pair.mirror("return t").ends(1, "something else has written to the source");
    assert_eq!((pair.source.ends("t"), records(&pair.target).len()), (vec![4], 4));
    until("the transaction has ended", || (pair.target.ends("t") == [5]).then_some(()));
    pair.mirror("verify t").ends(3, "t partition 0, offset 3: the values differ");
}

#[test]
fn a_return_to_another_cluster_or_another_topic_is_refused() {
    let pair = switched(&[], "");
    pair.target.produce("t", "c\n").ok();
    let other = Side::start(&[]);
    pair.target.run(&format!("mirror return t --from {}", other.address)).ends(1, "is mirrored from cluster");
    pair.mirror("return t --cancel").ends(0, "Nothing was changed");
    pair.target.run("topic create t2").ok();
    pair.mirror("return t* --dry-run").ends(0, "the source does not get the records: topic t2");
    assert_eq!(pair.mirror("verify --json").ok().json()[0]["other_offsets_here"], 1);

    pair.source.run("topic delete t").ok();
    pair.source.run("topic create t --partitions 1").ok();
    pair.source.produce("t -k :", "k:a\nk:b\n").ok();
    pair.mirror("return t").ends(1, "another topic has its name now");
    pair.mirror("verify").ends(3, "deleted and created again");
    assert_eq!((state(&pair), pair.source.ends("t")), (State::Switched, vec![2]));
    pair.target.run("mirror finish t").ok();
    pair.mirror("return t").ends(1, "It has no way back");
}

#[test]
fn verify_accepts_a_lag_and_a_compaction_on_one_side() {
    let pair = Pair::start();
    pair.source.run("topic create t --partitions 1 --config cleanup.policy=compact").ok();
    pair.source.produce("t -k :", "k:1\nl:1\nk:2\n").ok();
    pair.copy("t");
    pair.source.produce("t -k :", "l:2\n").ok();
    pair.source.run("topic compact t").ok();
    until("it is compacted", || (records(&pair.source).len() == 2).then_some(()));
    let verified = pair.mirror("verify --json").ok().json();
    let counts =
        ["equal", "compacted", "different", "other_offsets_at_source"].map(|field| verified[0][field].as_i64());
    assert_eq!(counts, [1, 2, 0, 1].map(Some));

    pair.source.run("topic configure t cleanup.policy=delete").ok();
    pair.mirror("verify").ends(3, "only this cluster has a record");
    pair.copy("t").ends(0, "run `chronik mirror verify t`");
}
