//! Mirrored topics with backups, drains and plug-ins.

use super::*;
use crate::producer::{Producer, Protocol};
use chronik_proto_kafka::ErrorCode;

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_topic_has_the_copies_without_open_transactions_and_does_not_follow() {
    let pair = Pair::with(&["transactions.state_partitions=1"], &[]);
    pair.source.produce("t", "deleted\na\n").ok();
    pair.source.run("topic delete-records t --before-offset 1").ok();
    let mut producer = Producer::new(&pair.source.running(), Protocol::V2).await;
    producer.write("t", &["open"]).await;
    pair.copy("t");
    pair.target.run("transaction abort --topic t --partition 0 --offset 2").ends(1, "belongs to its source");
    pair.target.run("topic delete-records t --before-offset 2").ends(1, "mirror finish");
    pair.target.run("backup create backup").ok();
    pair.target.run("backup restore backup --data-dir restored").ok();
    let data_dir = format!("node.data_dir={}", pair.target.home.path().join("restored").display());
    let pair = Pair { target: Side::start(&[&data_dir]), source: pair.source };
    assert_eq!(producer.end(true).await, ErrorCode::NONE);

    assert_eq!(pair.target.mirrored("t").map(|it| it.mirror.state), Some(State::Restored));
    pair.source.produce("t", "b\n").ok();
    pair.mirror("run t --once").ends(1, "was restored");
    pair.target.run("mirror status").ends(0, "never follows");
    pair.target.produce("t", "own\n").ok();
    assert_eq!(
        pair.target.run("consume t --from-beginning --exit-at-end --isolation-level read_committed").ok().out,
        "a\nown\n"
    );
    assert_eq!(pair.target.ends("t"), [5]);
}

#[test]
fn a_plugin_stores_copies_and_follows_the_start_of_the_source() {
    let scratch = tempfile::tempdir().expect("a directory");
    let library = chronik_plugin_plain_c::build(scratch.path()).expect("a C compiler builds the example");
    let mut pair = Pair::with(&[], &["storage.engine=plugin", &format!("storage.plugin.path={}", library.display())]);
    for lines in ["0\n1\n", "2\n3\n", "4\n"] {
        pair.source.produce("t", lines).ok();
    }
    pair.source.run("topic delete-records t --before-offset 3").ok();
    pair.copy("t");
    pair.target.restart();
    pair.source.produce("t", "5\n").ok();
    pair.copy("t");
    assert_eq!(pair.target.content("t", 0), pair.source.content("t", 0));
    pair.mirror("switch t --producers-are-stopped").ok();
    pair.target.produce("t", "6\n").ok();
    assert_eq!(pair.target.run("consume t --from-beginning --exit-at-end").ok().out, "3\n4\n5\n6\n");
}

#[test]
fn a_node_is_drained_while_its_topics_follow() {
    let port = || chronik_kit::ports::free_port().expect("a free port");
    let raft = [port(), port()];
    let node = |id: usize| {
        let settings = [
            format!("node.id={id}"),
            format!("raft.listen=127.0.0.1:{}", raft[id - 1]),
            format!("replication.listen=127.0.0.1:{}", port()),
            format!("cluster.voters=1@127.0.0.1:{}", raft[0]),
            "cluster.session_timeout_ms=30000".to_owned(),
            "topics.default_replication_factor=1".to_owned(),
        ];
        Side::start(&Vec::from_iter(settings.iter().map(String::as_str).chain((id == 1).then_some("--bootstrap"))))
    };
    let (pair, _second) = (Pair { source: Side::start(&[]), target: node(1) }, node(2));
    until("both nodes serve", || {
        pair.target.client().metadata(Some(&[]), false).ok().filter(|it| it.brokers.len() == 2)
    });
    pair.source.run("topic create t --partitions 4").ok();
    let lines: String = (0..200).map(|number| format!("{number}:{number}\n")).collect();
    pair.source.produce("t -k :", &lines).ok();
    pair.source.run("topic delete-records t --before-offset 5").ok();
    let _copier = pair.follow("t");
    pair.caught_up("t");
    let leaders = || Vec::from_iter(pair.target.client().topic("t", false).expect("it exists").leaders.into_values());
    assert!(leaders().contains(&2));

    let _drain = pair.target.spawn("cluster drain 2");
    until("node 2 leads nothing", || {
        pair.source.produce("t -k :", &lines).ok();
        (leaders() == [1; 4]).then_some(())
    });
    pair.source.produce("t -k :", &lines).ok();
    pair.caught_up("t");
    for partition in 0..4 {
        assert_eq!(pair.target.content("t", partition), pair.source.content("t", partition));
    }
    assert_eq!(pair.target.mirrored("t").map(|it| it.mirror.state), Some(State::Following));
}
