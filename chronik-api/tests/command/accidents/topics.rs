//! Backups of some topics, and the restore of one into a running cluster (`chronik-api/docs/backup-topics.md`). Queues after a
//! restore from the object store.

use super::requests::{EARLIEST, LATEST, Producer, TopicPartition};
use super::site::{Site, ensure, files, until};
use crate::broker::unpack;
use crate::executable::Ran;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::time::Timestamp;
use chronik_kit::broker::Process;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use chronik_proto_kafka::api::share_fetch::ShareFetchRequest;
use chronik_proto_kafka::api::{fetch, list_offsets, offset_for_leader_epoch as epochs};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// Written by release 0.4.0. `backup` has format 4, with topic `t`: the records 0, 1 and 2, and offset 2 of the group. `data-1` has
/// an interrupted restore of it as `copy`. `store` has the queue of [`queue`].
const RELEASE_0_4: &[u8] = include_bytes!("topics_0_4.zst");
const T: TopicPartition<'static> = ("t", 0);

fn write(site: &Site, producer: &mut Producer, target: TopicPartition<'_>, values: &[u64]) {
    let pairs = Vec::from_iter(values.iter().map(|value| (0, Some(*value))));
    producer.write(site, target, &pairs, 10);
}

/// The offsets and values that a consumer of committed records gets.
fn read(site: &Site, target: TopicPartition<'_>) -> Vec<(i64, u64)> {
    site.read(target, site.offset(target, LATEST)).iter().filter_map(|it| Some((it.offset, it.value?))).collect()
}

fn restore(site: &Site, words: &str) -> Value {
    serde_json::from_str(&site.admin(&format!("backup restore-topic {words} --json"))).expect("JSON")
}

/// Changes the last byte of each file of records. A second call takes that back.
fn damage(site: &Site) {
    for path in files(&site.path("backup/records")) {
        let mut bytes = fs::read(&path).expect("read");
        *bytes.last_mut().expect("a byte") ^= 1;
        fs::write(path, bytes).expect("written");
    }
}

fn in_background(site: &Site, words: &str) -> Process {
    let mut command = Command::new(crate::executable::optimised());
    command.args(words.split(' ')).args(["--bootstrap", &site.address(1)]);
    Process::spawn_with_log(&mut command, &site.path("consumer.log")).expect("it starts")
}

#[test]
fn a_restore_names_the_state_with_records_that_were_deleted_before_the_last_run() {
    let site = Site::started();
    site.admin("topic create t");
    site.admin("topic create whole");
    write(&site, &mut Producer::new(&site, None), T, &[7, 8]);
    site.admin("backup create backup");
    site.admin("topic delete-records t --before-offset 2");
    site.admin("backup create backup");

    let said = site.admin("backup restore-topic backup t --as copy");
    assert!(said.contains("later removed or replaced: 1. ") && said.contains("--state NUMBER"), "{said}");
    let said = site.admin("backup restore-topic backup t --as earlier --state 1");
    assert!(!said.contains("--state"), "{said}");
    assert_eq!(read(&site, ("earlier", 0)), [(0, 7), (1, 8)]);
    let said = site.admin("backup restore-topic backup whole --as other");
    assert!(!said.contains("--state"), "{said}");
}

#[test]
fn a_restore_names_all_of_many_states_with_deleted_records() {
    let site = Site::started();
    site.admin("topic create t");
    write(&site, &mut Producer::new(&site, None), T, &[0; 12]);
    site.admin("backup create backup --keep 20");
    for offset in 1..=11 {
        site.admin(&format!("topic delete-records t --before-offset {offset}"));
        site.admin("backup create backup");
    }

    let said = site.admin("backup restore-topic backup t --as copy");
    assert!(said.contains("later removed or replaced: 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11. "), "{said}");
}

#[test]
fn a_topic_returns_with_its_offsets_transactions_configuration_and_groups() {
    let site = Site::started();
    site.admin("topic create t --partitions 2 --config max.message.bytes=999 --config remote.storage.enable=true");
    let mut plain = Producer::new(&site, None);
    write(&site, &mut plain, T, &[0]);
    write(&site, &mut plain, T, &[1, 2]);
    write(&site, &mut plain, ("t", 1), &[0]);
    let mut producers = ["committed", "aborted", "open"].map(|name| Producer::new(&site, Some(name)));
    (3..).zip(&mut producers).for_each(|(value, producer)| write(&site, producer, T, &[value]));
    producers.iter_mut().zip([true, false]).for_each(|(producer, commits)| producer.end(&site, commits, &[T]));
    write(&site, &mut plain, T, &[8]);
    site.admin("topic delete-records t --partition 0 --before-offset 2");
    site.admin("topic delete-records t --partition 1 --before-offset 1");
    site.commit_offset(T, 3, "");
    site.admin("group reset-offsets workers --share --topic t --to-start");
    site.admin("backup create backup");
    let former = site.topics()["t"].topic_id;

    let said = site.refused("backup restore-topic backup t", "topic t exists, and is never overwritten");
    assert!(said.contains("a client creates it automatically"), "{said}");
    site.refused("backup restore-topic backup other", "has no topic other");
    site.refused("backup restore-topic backup __consumer_offsets --as x", "Internal topics");
    site.refused("backup restore-topic backup t --as __share_group_state", "name of an internal topic");
    site.refused("backup restore-topic backup t --as copy --group typo", "has no group typo");
    let member = in_background(&site, "consume t --group readers");
    until(|| ensure(site.admin("group describe readers").contains("Stable"), || "it has not joined".into()));
    site.refused("backup restore-topic backup t --as copy --group *", "group readers cannot get its offsets");
    assert!(member.terminate(super::site::TIMEOUT).is_some());
    assert!(!site.topics().contains_key("copy"));

    let other = Site::started();
    other.admin("topic create t");
    other.admin("group reset-offsets readers --share --topic t --to-start");
    let line = format!("backup restore-topic {} t --as copy --group readers", site.path("backup").display());
    other.refused(&line, "it is a share group here, and a consumer group in the backup");
    assert!(!other.topics().contains_key("copy"));
    drop(other);

    let said = restore(&site, "backup t --as copy");
    assert_eq!((&said["abort_markers"], &said["groups"]), (&json!(1), &json!([])));
    assert_eq!(said["configs_left_out"], json!(["remote.storage.enable of topic t"]));
    assert_eq!(site.committed_offset(("copy", 0)), -1);
    site.admin("topic delete t --now");
    assert_eq!(restore(&site, "backup t --group *")["groups"], json!(["readers", "workers"]));
    assert_ne!(site.topics()["t"].topic_id, former);
    assert_eq!(site.committed_offset(T), 3);
    assert_eq!(site.admin("consume t --share-group workers --max-messages 1").trim(), "2");
    for topic in ["copy", "t"] {
        assert_eq!([EARLIEST, LATEST].map(|time| [0, 1].map(|at| site.offset((topic, at), time))), [[2, 1], [10, 1]]);
        assert_eq!(read(&site, (topic, 0)), [(2, 2), (3, 3), (8, 8)]);
        assert!(site.admin(&format!("topic describe {topic}")).contains("999"));
    }
    // Its first batch has the producer id and the sequence number of a restored one, and is no duplicate.
    write(&site, &mut plain, ("copy", 0), &[10]);
    assert_eq!(read(&site, ("copy", 0)).pop(), Some((10, 10)));
    site.refused("mirror failover copy", "no mirrored topic copy");
    site.admin("topic delete-records copy --partition 0 --before-offset 3");
}

#[test]
fn clients_wait_for_an_interrupted_restore_which_only_the_same_command_continues() {
    let mut site = Site::started();
    site.admin("topic create t");
    write(&site, &mut Producer::new(&site, None), T, &[0, 1, 2]);
    site.admin("backup create backup");
    damage(&site);
    let said = site.refused("backup restore-topic backup t --as copy", "Clients cannot use topic copy yet");
    assert!(said.contains("repeat the command without --state"), "{said}");
    let said = site.refused("backup verify backup", "Damaged topics in the latest state: t.");
    assert!(said.contains("as a whole") && said.contains("restore-topic"), "{said}");
    damage(&site);
    site.kill(1);
    site.start(&[1], &[]);
    assert!(site.topics().contains_key("copy"));

    let partitions = vec![fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![fetch::FetchTopic { topic: "copy".into(), partitions, ..Default::default() }];
    let fetched = site.ask(1, crate::broker::NAMED_FETCH, &fetch::FetchRequest { topics, ..Default::default() });
    let partitions = vec![list_offsets::ListOffsetsPartition { timestamp: LATEST, ..Default::default() }];
    let topics = vec![list_offsets::ListOffsetsTopic { name: "copy".into(), partitions }];
    let listed = site.ask(1, 11, &list_offsets::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
    let topics = vec![epochs::OffsetForLeaderTopic { topic: "copy".into(), partitions: vec![Default::default()] }];
    let ended = site.ask(1, 4, &epochs::OffsetForLeaderEpochRequest { replica_id: -1, topics });
    let topic_id = site.topics()["copy"].topic_id;
    let request = ShareFetchRequest {
        group_id: Some("workers".into()),
        member_id: Some("worker".into()),
        max_records: 100,
        topics: vec![AcknowledgeTopic { topic_id, partitions: vec![AcknowledgePartition::default()] }],
        ..Default::default()
    };
    let shared = site.ask(1, 1, &request);
    let codes = [
        shared.expect("an answer").responses[0].partitions[0].error_code,
        ended.expect("an answer").topics[0].partitions[0].error_code,
        fetched.expect("an answer").responses[0].partitions[0].error_code,
        listed.expect("an answer").topics[0].partitions[0].error_code,
    ];
    assert_eq!(codes, [ErrorCode::NOT_LEADER_OR_FOLLOWER.0; 4]);
    until(|| {
        let code = produce(&site, "copy", b"x");
        ensure(code == ErrorCode::NOT_ENOUGH_REPLICAS, || code.to_string())
    });
    for command in ["failover", "resume", "finish"] {
        site.refused(&format!("mirror {command} copy"), "no mirrored topic copy");
    }
    site.refused(
        "backup restore-topic backup t --as copy --no-retention",
        "with other options: `t --as copy --state 1`",
    );
    let Ran { code, out: printed, err: warned, .. } = site.try_run("backup create other --timeout 60");
    assert!(code == Some(0) && printed.contains("1 topic,"), "the backup of the cluster goes on without it: {warned}");
    assert!(warned.contains("their restore is not complete: copy."), "{warned}");

    // A scheduled run has made another state, with the same topic.
    site.commit_offset(T, 1, "");
    site.admin("backup create backup");
    assert_eq!(restore(&site, "backup t --as copy")["state"], 2);
    assert_eq!(read(&site, ("copy", 0)), [(0, 0), (1, 1), (2, 2)]);
    site.refused("backup restore-topic backup t --as copy", "is never overwritten");

    // An undo would open it.
    damage(&site);
    site.refused("backup restore-topic backup t --as half", "has a wrong checksum");
    assert!(!site.admin("topic delete half").contains("topic restore"));
    assert!(!site.admin("topic list --deleted").contains("half"));
}

/// Writes a record with the time 1 to partition 0, once.
fn produce(site: &Site, topic: &str, value: &[u8]) -> ErrorCode {
    let mut builder = Builder::new(Timestamp(1));
    builder.push(&RecordOut { value: Some(value), ..RecordOut::default() });
    let request = crate::broker::produce_to(topic, -1, builder.build().to_payload().to_bytes());
    let answer = site.ask(1, crate::broker::NAMED_PRODUCE, &request).expect("an answer");
    ErrorCode(answer.responses[0].partition_responses[0].error_code)
}

#[test]
fn another_cluster_names_schemas_that_it_lacks_and_keeps_what_the_backups_cluster_kept() {
    let source = Site::started();
    source.admin("topic create t");
    let ids = ["same", "first", "second"].map(|doc| source.register("t-value", doc) as i32);
    source.register("unused", "unused");
    for id in ids.into_iter().chain([77]) {
        let value = [&[0][..], &id.to_be_bytes()].concat();
        until(|| ensure(produce(&source, "t", &value) == ErrorCode::NONE, || "it is refused".into()));
    }
    source.admin("backup create backup --topic t");
    let (site, backup) = (Site::started(), source.path("backup").display().to_string());
    site.admin("broker configure log.retention.ms=3600000");
    site.register("t-value", "same");
    site.register("t-value", "other");
    let said = site.refused(&format!("backup restore-topic {backup} t"), "Clients cannot use topic t yet");
    assert!(
        said.contains("registry lacks: 3.") && said.contains("other schemas in this cluster's registry: 2."),
        "{said}"
    );
    assert_eq!(produce(&site, "t", b"x"), ErrorCode::NOT_ENOUGH_REPLICAS);
    let said = restore(&site, &format!("{backup} t --allow-schema-mismatch"));
    assert_eq!([&said["schemas_differing"], &said["schemas_missing"]], [&json!(["2"]), &json!(["3"])], "{said}");
    assert_eq!(said["has_expired_records"], false);
    let retention = |topic: &str| {
        let described = site.admin(&format!("topic describe {topic}"));
        described.lines().any(|line| line.contains("retention.ms") && line.contains("-1"))
    };
    assert!(retention("t"));

    // With the schemas, the same command opens the topic.
    let empty = Site::started();
    empty.refused(&format!("backup restore-topic {backup} t"), "registry lacks: 1, 2, 3.");
    let mut beside = Site::new();
    beside.restore_backup(&backup);
    empty.admin(&format!("schema import --from http://{}", beside.registry_address(1)));
    assert_eq!(restore(&empty, &format!("{backup} t"))["schemas_missing"], json!([]));

    // The new record keeps both clusters from deleting the old one.
    source.admin("topic create old --config retention.ms=86400000");
    write(&source, &mut Producer::new(&source, None), ("old", 0), &[0]);
    until(|| ensure(produce(&source, "old", b"x") == ErrorCode::NONE, || "it is refused".into()));
    fs::remove_dir_all(&backup).expect("removed");
    source.admin("backup create backup");
    assert_eq!(restore(&site, &format!("{backup} old"))["has_expired_records"], false);
    assert_eq!([EARLIEST, LATEST].map(|time| site.offset(("old", 0), time)), [0, 2]);
    assert_eq!(restore(&site, &format!("{backup} old --as kept --no-retention"))["has_expired_records"], false);
    assert!(retention("kept") && !retention("old"));
}

#[test]
fn a_compacted_topic_returns_with_its_gaps_and_tombstones() {
    let site = Site::started();
    site.admin("topic create t --config cleanup.policy=compact");
    let mut producer = Producer::new(&site, None);
    for pair in [(1, Some(0)), (2, Some(1)), (3, Some(2)), (1, Some(3)), (3, None)] {
        producer.write(&site, T, &[pair], 10);
    }
    site.admin("topic compact t");
    let all = |topic| site.read((topic, 0), 5);
    until(|| ensure(all("t").len() == 3, || "it is not compacted".into()));
    site.admin("backup create backup");
    assert_eq!(restore(&site, "backup t --as copy --group *")["groups"], json!([]), "a pattern need not match");
    assert_eq!(all("copy"), all("t"));
}

#[test]
fn transactions_whose_markers_are_lost_keep_their_outcomes() {
    let site = Site::started();
    unpack(super::backups::FORMAT_2, &site.path(""));
    restore(&site, "backup t");
    assert_eq!(Vec::from_iter(read(&site, T).into_iter().map(|(_, value)| value)), [1, 2, 3]);
}

#[test]
fn a_partial_backup_keeps_its_selection_and_has_no_credentials() {
    let site = Site::started();
    fs::write(site.path("password"), "secret").expect("written");
    site.admin("user create alice-the-user --new-password-file password");
    for topic in ["t", "orders-1", "private-topic"] {
        site.admin(&format!("topic create {topic}"));
        write(&site, &mut Producer::new(&site, None), (topic, 0), &[0]);
    }
    site.refused("backup create backup --topic typo", "the cluster has no topic typo");
    site.refused("backup create backup --topic __consumer_offsets", "is an internal topic");
    assert!(site.admin("backup create backup --topic t --topic orders-*").contains("2 topics"));
    assert!(fs::read(site.path("backup/manifest")).expect("read").starts_with(b"chronik-backup 4 "));
    site.admin("topic create orders-2");
    assert!(site.admin("backup create backup").contains("3 topics"));
    site.admin("backup create backup --topic orders-* --topic t");
    site.refused("backup create backup --topic t", "has only orders-*, t, and cannot change to only t");
    site.run("backup verify backup");
    site.refused("backup restore-topic backup private-topic --as copy", "it was created with only orders-*, t");
    site.admin("backup create emptied --topic orders-2");
    site.admin("topic delete orders-2 --now");
    let Ran { code, err: warned, .. } = site.try_run("backup create emptied --timeout 60");
    assert!(code == Some(0) && warned.contains("(orders-2) matches no topic"), "{warned}");
    let has = |directory: &str, word: &str| {
        let contents = files(&site.path(directory)).into_iter().map(|path| fs::read(path).expect("read"));
        contents.into_iter().any(|bytes| bytes.windows(word.len()).any(|it| it == word.as_bytes()))
    };
    assert_eq!(["alice-the-user", "private-topic"].map(|word| has("backup", word)), [false; 2]);
    assert!(!has("data-1", "chronik.backup.last.ms"), "it does not count as the cluster's backup");

    site.admin("backup create whole");
    assert!(has("whole", "alice-the-user") && has("data-1", "chronik.backup.last.ms"));
    site.refused("backup create whole --topic t", "has the whole cluster");

    // A broker beside the cluster is the way to the schemas.
    site.register("t-value", "kept");
    site.admin("backup create backup");
    let mut beside = Site::new();
    beside.restore_backup(&site.path("backup").display().to_string());
    assert!(beside.schema("t-value", 1).is_some() && !beside.topics().contains_key("private-topic"));
    assert_eq!(read(&beside, T), [(0, 0)]);
}

/// Group `workers` has finished two of the five uploaded jobs. Its progress is in the store.
fn queue() -> Site {
    let site = Site::started();
    site.admin("topic create jobs --config remote.storage.enable=true --config local.retention.ms=1");
    let mut producer = Producer::new(&site, None);
    (0..5).for_each(|job| write(&site, &mut producer, ("jobs", 0), &[job]));
    site.admin("group reset-offsets workers --share --topic jobs --to-offset 2");
    until(|| ensure(site.offset(("jobs", 0), super::requests::EARLIEST_LOCAL) == 5, || "not uploaded".into()));
    site.until_stored("state/metadata", "__share_group_state");
    until(|| {
        let objects = Vec::from_iter(shares(&site).into_iter().filter_map(|path| fs::read(path).ok()));
        let has_group = objects.iter().any(|bytes| bytes.windows(7).any(|it| it == b"workers"));
        let is_whole = objects.len() == site.topics()["__share_group_state"].partitions.len();
        ensure(has_group && is_whole, || "the progress is not uploaded".into())
    });
    site
}

fn shares(site: &Site) -> Vec<std::path::PathBuf> {
    let is_share = |path: &std::path::PathBuf| path.parent().is_some_and(|it| it.ends_with("state/shares"));
    // An object has a name such as `49#1` while it is being written.
    let is_complete = |path: &std::path::PathBuf| !path.to_string_lossy().contains('#');
    files(&site.path("store")).into_iter().filter(is_share).filter(is_complete).collect()
}

fn work(site: &Site, jobs: usize) -> Vec<String> {
    let done = site.admin(&format!("consume jobs --share-group workers --max-messages {jobs}"));
    done.split_whitespace().map(String::from).collect()
}

#[test]
fn the_waiting_jobs_of_a_queue_are_delivered_after_a_restore_from_the_store() {
    let mut site = queue();
    assert!(!site.restore_store().contains("Warning"));
    assert!(site.admin("group describe workers").contains("lag: 3"));
    assert_eq!(work(&site, 3), ["2", "3", "4"]);

    // As in the store of an earlier release.
    site.kill(1);
    shares(&site).into_iter().for_each(|path| fs::remove_file(path).expect("removed"));
    let Ran { code, out: printed, err: progress, .. } =
        site.try_run("remote restore --read-only --config 1.toml --set node.data_dir=drill");
    assert!(code == Some(0) && printed.contains("may lack the progress of some share groups"), "{printed}{progress}");
    assert!(progress.contains("1 of 1 partition found in the store"), "{progress}");
    fs::remove_dir_all(site.path("data-1")).expect("removed");
    site.restore_store();
    // The workers return only after a second accident.
    site.admin("backup create backup");
    site.restore_backup("backup");
    assert_eq!(work(&site, 5), ["0", "1", "2", "3", "4"]);
}

#[test]
fn the_formats_of_release_0_4_are_read() {
    let mut site = Site::new();
    unpack(RELEASE_0_4, &site.path(""));
    site.run("backup verify backup");
    site.start(&[1], &[]);
    site.refused("backup restore-topic backup t --as copy --no-retention", "is being restored");
    restore(&site, "backup t --as copy --group readers");
    assert_eq!((read(&site, ("copy", 0)), site.committed_offset(("copy", 0))), (vec![(0, 0), (1, 1), (2, 2)], 2));

    let mut site = Site::new();
    unpack(RELEASE_0_4, &site.path(""));
    fs::remove_dir_all(site.path("data-1")).expect("removed");
    assert!(!site.restore_store().contains("Warning"));
    assert_eq!(work(&site, 3), ["2", "3", "4"]);
}
