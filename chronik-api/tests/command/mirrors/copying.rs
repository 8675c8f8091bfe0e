//! `chronik mirror run`: what it copies, and when a topic stops.

use super::*;
use crate::producer::{Producer, Protocol, committed};
use std::sync::atomic::{AtomicBool, Ordering};

fn lines(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("record {number}\n")).collect()
}

impl Pair {
    #[track_caller]
    fn has_equal(&self, topic: &str, partitions: usize) {
        assert_eq!(self.target.ends(topic), self.source.ends(topic));
        for partition in 0..partitions {
            assert!(self.target.content(topic, partition) == self.source.content(topic, partition), "{partition}");
        }
    }

    /// Checks that `t` stops for this reason, and that its records stay.
    #[track_caller]
    fn stops_with(&self, reason: &str) {
        let before = self.target.content("t", 0);
        self.mirror("run t --once").ends(1, reason);
        assert!(self.becomes("t", State::Stopped).mirror.reason.contains(reason));
        assert_eq!(self.target.content("t", 0), before);
    }

    /// Compacts `t` at the source, until it has this many records.
    fn compact(&self, records: i32) {
        self.source.run("topic compact t").ok();
        let count = || self.source.log("t", 0).1.iter().map(|batch| batch.header.records_count).sum::<i32>();
        until("the source is compacted", || (count() == records).then_some(()));
    }
}

#[test]
fn records_and_starts_are_copied_with_their_offsets() {
    let pair = Pair::start();
    pair.source.run("topic create t --partitions 3").ok();
    pair.source.produce("t --partition 0 --compression zstd --header a=b --record-key k", &lines(0..100)).ok();
    pair.source.produce("t --partition 1", &lines(0..40)).ok();
    // One start is inside a batch, and one is the end of its log.
    pair.source.run("topic delete-records t --partition 0 --before-offset 30").ok();
    pair.source.run("topic delete-records t --partition 1 --before-offset 40").ok();
    let summary = pair.copy("t --json").json();
    assert_eq!((&summary["topics"], &summary["lag"]), (&1.into(), &0.into()));
    assert_eq!(pair.target.ends("t"), [100, 40, 0]);
    pair.has_equal("t", 3);

    pair.source.produce("t --partition 1", &lines(40..50)).ok();
    pair.source.run("topic delete-records t --partition 0 --before-offset 60").ok();
    // The addresses are those of the first run.
    pair.target.run("mirror run --once").ends(0, "following 1 topic, lag 0 offsets");
    pair.has_equal("t", 3);
    assert_eq!(pair.target.log("t", 0).0, 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_keep_their_outcomes() {
    let pair = Pair::start();
    pair.source.run("topic create t").ok();
    let mut producer = Producer::new(&pair.source.running(), Protocol::V2).await;
    for commits in [true, false] {
        producer.write("t", &["a", "b"]).await;
        producer.end(commits).await;
    }
    producer.write("t", &["open"]).await;
    pair.copy("t");
    let (stable, aborted, _) = committed(&mut pair.target.raw().await, "t").await;
    assert_eq!((stable, aborted, pair.target.ends("t")), (6, vec![3], vec![7]));
    producer.end(true).await;
    until("the marker is written", || (pair.source.ends("t") == [8]).then_some(()));
    pair.copy("t");
    assert_eq!(committed(&mut pair.target.raw().await, "t").await.0, 8);
    pair.has_equal("t", 1);
}

#[test]
fn copiers_and_brokers_can_be_killed_and_two_copiers_do_no_harm() {
    // A killed broker must not lose records that it has served.
    let mut pair = Pair::with(&["topics.durability=fsync"], &["topics.durability=fsync"]);
    pair.source.run("topic create t --partitions 4").ok();
    pair.copy("t");
    let (mut first, second) = (pair.follow("t"), pair.follow("t"));
    for round in 0..4 {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    pair.source.produce("t", &lines(0..2_000));
                }
            });
            let sum = || pair.target.ends("t").iter().sum::<i64>();
            let (before, began) = (sum(), Instant::now());
            while sum() < before + 4_000 && began.elapsed() < TIMEOUT {
                std::thread::sleep(Duration::from_millis(20));
            }
            is_over.store(true, Ordering::Relaxed);
            assert!(sum() > before, "nothing was copied in round {round}");
        });
        match round {
            0 => second.prints("following 1 topic"),
            1 => pair.source.restart(),
            2 => pair.target.restart(),
            _ => {}
        }
        first.process.kill();
        first = pair.follow("t");
    }
    pair.caught_up("t");
    pair.has_equal("t", 4);
    let ends = pair.source.ends("t");
    let is_current =
        |seen: &chronik_core::metadata::mirror::Seen| seen.ends.iter().map(|it| it.copied.0).eq(ends.clone());
    until("the ends are reported", || pair.target.mirrored("t")?.seen.filter(is_current));
    assert!(second.process.terminate(TIMEOUT).is_some_and(|status| status.success()));
}

#[test]
fn a_source_that_has_lost_records_stops_the_topic() {
    let mut pair = Pair::start();
    let replace = |source: &mut Side, from: &str, to: &str| {
        assert!(source.process.terminate(TIMEOUT).is_some());
        let _ = std::fs::remove_dir_all(source.home.path().join(to));
        assert!(Command::new("cp").args(["-a", from, to]).current_dir(&source.home).status().expect("cp").success());
        source.restart();
    };
    pair.source.produce("t", &lines(0..10)).ok();
    replace(&mut pair.source, "chronik-data", "earlier");
    pair.source.produce("t", &lines(10..20)).ok();
    pair.copy("t");
    replace(&mut pair.source, "chronik-data", "later");

    replace(&mut pair.source, "earlier", "chronik-data");
    pair.stops_with("truncated to offset 10");
    // The source is in the same leader epoch as when it had the copied records, so only they show the difference.
    pair.source.produce("t", &lines(50..70)).ok();
    pair.target.run("mirror resume t").ends(0, "resumed 1 topic");
    pair.stops_with("has other records");

    replace(&mut pair.source, "later", "chronik-data");
    pair.source.produce("t", &lines(20..30)).ok();
    pair.target.run("mirror resume t").ok();
    pair.copy("t");
    pair.has_equal("t", 1);
}

#[test]
fn a_deleted_or_recreated_topic_stops_and_can_be_copied_again() {
    let pair = Pair::start();
    for topic in ["t", "u"] {
        pair.source.produce(topic, &lines(0..10)).ok();
    }
    pair.copy("t u");
    pair.source.run("topic delete t").ok();
    pair.stops_with("was deleted at the source");
    pair.source.produce("t", &lines(20..50)).ok();
    pair.source.produce("u", &lines(10..20)).ok();
    pair.target.run("mirror resume t").ok();
    pair.mirror("run --once").ends(1, "another topic has its name now");
    assert_eq!((pair.target.ends("t"), pair.target.ends("u")), (vec![10], vec![20]));

    let copier = pair.follow("t");
    copier.prints("Only if they are not needed, run `chronik topic delete t`");
    pair.target.run("topic delete t").ok();
    pair.caught_up("t");
    pair.has_equal("t", 1);
}

#[test]
fn a_topic_that_is_only_missing_for_a_while_goes_on() {
    let pair = Pair::start();
    pair.source.produce("t", &lines(0..10)).ok();
    pair.copy("t");
    // A source without any topic looks like one that has just started.
    pair.source.run("topic delete t").ok();
    pair.target.run("mirror run t --once --timeout 3").ends(1, "does not have the topic");
    pair.becomes("t", State::Following);
    pair.source.run("topic create other").ok();
    pair.stops_with("was deleted at the source");
    pair.source.run("topic restore t").ok();
    pair.source.produce("t", &lines(10..20)).ok();
    pair.copy("t").ends(0, "follows again");
    pair.has_equal("t", 1);
}

#[test]
fn deleted_records_stop_a_topic_unless_kafka_streams_has_purged_them() {
    let pair = Pair::start();
    let topics = ["t", "app-words-repartition"];
    topics.iter().for_each(|topic| drop(pair.source.produce(topic, &lines(0..10)).ok()));
    pair.copy("*");
    for topic in topics {
        pair.source.produce(topic, &lines(10..30)).ok();
        pair.source.run(&format!("topic delete-records {topic} --before-offset 20")).ok();
    }
    pair.stops_with("deleted the offsets from 10 up to 20");
    pair.copy("app-*").ends(0, "The copy continues after them");
    pair.has_equal(topics[1], 1);
}

#[test]
fn a_compacted_topic_is_copied_unless_tombstones_may_be_gone() {
    let pair = Pair::start();
    let write = |text: &str| drop(pair.source.produce("t --key-separator : --null-marker null", text).ok());
    pair.source.run("topic create t --config cleanup.policy=compact").ok();
    ["a:1\nb:1\n", "a:2\nc:1\n", "a:3\n"].into_iter().for_each(write);
    pair.compact(3);
    pair.copy("t");
    pair.has_equal("t", 1);
    ["d:1\n", "d:2\n"].into_iter().for_each(write);
    pair.compact(4);
    pair.copy("t");
    pair.has_equal("t", 1);

    pair.source.run("topic configure t delete.retention.ms=1").ok();
    ["b:null\n", "b:2\n"].into_iter().for_each(write);
    pair.compact(4);
    pair.stops_with("may lack tombstones");
    pair.target.run("mirror resume t").ends(1, "cannot follow again");
}

#[test]
fn a_topic_that_is_compacted_only_here_waits_for_the_policy_of_the_source() {
    let pair = Pair::with(&WITH_ACLS, &[]);
    let create = "topic create t --partitions 1 --config cleanup.policy=compact --config delete.retention.ms=0";
    pair.source.run(create).ok();
    pair.source.produce("t -k :", "a:1\n").ok();
    pair.copy("t");
    // The copy keeps its policy while the uncopied records cannot be searched for gaps.
    let rule = "--principal * -o read --topic t --deny";
    pair.source.run_all(&["acl add --principal * -o all --topic t", &format!("acl add {rule}")]);
    pair.source.run("topic configure t cleanup.policy=delete").ok();
    pair.source.produce("t -k :", "a:2\na:3\n").ok();
    let refused = pair.target.run("mirror run t --once --timeout 10");
    refused.ends(1, "topic t keeps its earlier configuration").ends(1, "topic t is compacted only here");
    assert_eq!(pair.target.ends("t"), [1]);

    pair.source.run(&format!("acl remove {rule}")).ok();
    pair.copy("t").ends(0, "the source no longer compacts topic t");
    pair.has_equal("t", 1);
}

#[test]
fn a_later_configuration_does_not_hide_missed_tombstones() {
    for (change, command) in [
        ("delete.retention.ms=86400000", "switch t --producers-are-stopped"),
        ("cleanup.policy=delete", "run t --once"),
    ] {
        let pair = Pair::start();
        let create = "--partitions 1 --config cleanup.policy=compact --config delete.retention.ms=0";
        for topic in ["t", "whole"] {
            pair.source.run(&format!("topic create {topic} {create}")).ok();
            pair.source.produce(&format!("{topic} -k :"), "a:1\n").ok();
        }
        pair.copy("t whole");
        pair.source.produce("whole -k :", "b:1\n").ok();
        pair.source.produce("t -k :", "b:1\nb:2\n").ok();
        pair.compact(2);
        pair.source.run_all(&[&format!("topic configure t {change}"), &format!("topic configure whole {change}")]);
        pair.mirror("switch t --producers-are-stopped --dry-run").ends(1, "may lack tombstones");
        pair.becomes("t", State::Following);
        pair.mirror(command).ends(1, "may lack tombstones");
        pair.becomes("t", State::Stopped);
        pair.copy("whole");
        pair.has_equal("whole", 1);
    }
}

#[test]
fn a_source_that_cannot_read_its_store_is_named() {
    let (store, empty) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let url = |scratch: &Path| format!("remote.url=file://{}", scratch.display());
    let mut pair = Pair::with(&["topics.retention_check_interval_ms=1s", &url(store.path())], &[]);
    pair.source.run("topic create t --config remote.storage.enable=true --config local.retention.ms=1000").ok();
    pair.source.produce("t", "a\n").ok();
    let is_remote = |line: &str| line.split_whitespace().take(4).eq(["t", "1", "0", "B"]);
    until("only the store has the record", || {
        pair.source.run("remote status").out.lines().any(is_remote).then_some(())
    });
    *pair.source.settings.last_mut().expect("the store") = url(empty.path());
    pair.source.restart();
    let copier = pair.follow("t");
    copier.prints("KAFKA_STORAGE_ERROR");
}

#[test]
fn a_wrong_source_and_a_topic_with_own_records_are_refused() {
    let (pair, other) = (Pair::start(), Side::start(&[]));
    for (side, topic) in [(&pair.source, "t"), (&pair.source, "own"), (&pair.target, "own"), (&other, "t")] {
        side.produce(topic, &lines(0..3)).ok();
    }
    let run = |options: String| pair.target.run(&format!("mirror run t --once {options}"));
    run("--json".into()).ends(2, "name the source with --from");
    pair.mirror("run own --once").ends(1, "exists here");
    assert!(pair.target.mirrored("own").is_none());
    run(format!("--from {}", pair.target.address)).ends(1, "the same cluster id");
    run(format!("--from SSL://{}", pair.source.address)).ends(2, "--source-config");
    let closed_port = chronik_kit::ports::free_port().expect("a free port");
    run(format!("--from 127.0.0.1:{closed_port}")).ends(1, "Check --from");
    let with_profiles = |line: &str| pair.target.command(line).env("HOME", pair.target.home.path()).run().text().err;
    with_profiles(&format!("profile create old -b 127.0.0.1:{closed_port}"));
    let errors = with_profiles("mirror check --from-profile old");
    assert!(errors.contains("login of profile old"), "{errors}");

    let file = format!("\u{feff}bootstrap.servers={}\r\n", pair.source.address);
    std::fs::write(pair.target.home.path().join("source.properties"), file).expect("written");
    run("--source-config source.properties".into()).ok();
    other.produce("t", &lines(3..9)).ok();
    run(format!("--from {}", other.address)).ends(1, "belongs to cluster");
    assert_eq!((pair.target.ends("t"), pair.becomes("t", State::Following).mirror.version), (vec![3], 0));
}

#[test]
fn the_rate_is_limited() {
    let pair = Pair::start();
    let line = format!("{}\n", "x".repeat(999));
    for _ in 0..6 {
        pair.source.produce("t", &line.repeat(50)).ok();
    }
    // The first second's bytes and the last batch are free.
    let began = Instant::now();
    pair.copy("t --rate 100000");
    assert!(began.elapsed() >= Duration::from_millis(1_400), "{:?}", began.elapsed());
    pair.has_equal("t", 1);
}

#[test]
fn a_single_run_copies_the_policy_again_that_it_waits_for() {
    let pair = Pair::with(&WITH_ACLS, &[]);
    pair.source
        .run("topic create t --partitions 1 --config cleanup.policy=compact --config delete.retention.ms=0")
        .ok();
    pair.source.produce("t -k :", "a:1\n").ok();
    pair.copy("t");
    let rule = "--principal * -o read --topic t --deny";
    pair.source.run_all(&["acl add --principal * -o all --topic t", &format!("acl add {rule}")]);
    pair.source.run("topic configure t cleanup.policy=delete").ok();
    pair.source.produce("t -k :", "a:2\na:3\n").ok();
    let run = pair.follow("t --once --timeout 60");
    run.prints("copying from cluster");

    pair.source.run(&format!("acl remove {rule}")).ok();
    assert!(until("the command ends", || run.process.status()).success());
    run.prints("the source no longer compacts topic t");
    assert_eq!(pair.target.ends("t"), [3]);
}

#[test]
fn a_single_run_that_fails_names_the_topics_that_it_has_created() {
    let pair = Pair::with(&WITH_ACLS, &[]);
    pair.source.produce("t", "a\n").ok();
    pair.source.run_all(&["acl add --principal * -o all --topic t", "acl add --principal * -o read --topic t --deny"]);
    pair.mirror("run t --once --skip acls")
        .ends(1, "TOPIC_AUTHORIZATION_FAILED")
        .ends(1, "created topic t with 1 partition");
}
