//! Small files of a data directory that are damaged, missing or outdated.

use super::*;
use chronik_replicas::engines::state_files::{CREATED_LOGS, IDENTIFIED_LOGS, LOST_ENDS, STATE_FILES, WATERMARKS};

/// A single broker with one record, the directory of its log, and the log's name.
fn with_log() -> (Nodes, PathBuf, String) {
    let mut nodes = Nodes::new(1);
    nodes.configure("", None);
    nodes.start_all();
    nodes.run("topic create t", "");
    write(&nodes, 0..1);
    let directory = position_of(&nodes, 1, 0).0.parent().expect("a directory").to_owned();
    let name = directory.file_name().expect("a name").to_string_lossy().into_owned();
    (nodes, directory, name)
}

fn file(nodes: &Nodes, name: &str) -> PathBuf {
    nodes.path(1, "data").join(name)
}

fn wait_for_status(nodes: &Nodes, text: &str) {
    nodes.wait(text, || nodes.status(1).contains(text));
}

fn set_lost_ends(nodes: &Nodes, content: Value) {
    fs::write(file(nodes, LOST_ENDS), json!({ "format": 1, "content": content }).to_string()).expect("written");
}

#[test]
fn each_damaged_state_file_is_named_until_the_remedy_is_followed() {
    let (mut nodes, ..) = with_log();
    while_stopped(&mut nodes, |nodes| {
        STATE_FILES.iter().for_each(|name| fs::write(file(nodes, name), "").expect("emptied"))
    });
    // Only the nodes of a cluster use the stored watermarks.
    for name in STATE_FILES.iter().filter(|name| **name != WATERMARKS) {
        wait_for_status(&nodes, &format!("has found the file {name}"));
    }
    nodes.wait("all are written again", || !nodes.status(1).contains("writes it again"));
    nodes.run("cluster scrub", "");
    nodes.wait("the reports end", || !nodes.status(1).contains("file_damaged"));
    while_stopped(&mut nodes, |_| {});
    assert!(nodes.records("t") == records(0..1));
    assert!(!nodes.status(1).contains("file_damaged"));
}

#[test]
fn a_missing_log_stays_offline_if_a_list_of_logs_is_damaged() {
    let wrong_bit: fn(PathBuf) = |path| spoil((path, 30));
    let removal: fn(PathBuf) = |path| fs::remove_file(path).expect("removed");
    for (name, damage) in [(CREATED_LOGS, wrong_bit), (CREATED_LOGS, removal), (IDENTIFIED_LOGS, wrong_bit)] {
        let (mut nodes, log, _) = with_log();
        while_stopped(&mut nodes, |nodes| {
            damage(file(nodes, name));
            fs::rename(&log, nodes.path(1, "kept")).and_then(|()| fs::create_dir(&log)).expect("emptied");
        });
        wait_for_status(&nodes, "has written it again");
        while_stopped(&mut nodes, |_| {});
        nodes.wait_for_log(1, "the log with its records is missing");
        assert!(!log.exists(), "{name}");
        while_stopped(&mut nodes, |nodes| fs::rename(nodes.path(1, "kept"), &log).expect("moved"));
        assert!(nodes.records("t") == records(0..1));
    }
}

#[test]
fn an_outdated_list_of_lost_ends_truncates_nothing_and_forgets_former_logs() {
    let (mut nodes, _, log) = with_log();
    let former = format!("{}-0", "7".repeat(32));
    write(&nodes, 1..3);
    let (segment, length) = position_of(&nodes, 1, 2);
    while_stopped(&mut nodes, |nodes| {
        shorten((segment.clone(), length));
        set_lost_ends(nodes, json!([log, former]));
    });
    nodes.wait_for_log(1, "`--serve-copy t` gives it up");
    assert_eq!(fs::read(segment).expect("it exists").len(), length);
    nodes.wait("it is forgotten", || fs::read_to_string(file(&nodes, LOST_ENDS)).is_ok_and(|it| !it.contains(&former)));
}

#[tokio::test]
async fn an_open_transaction_is_aborted_only_if_the_end_of_its_log_was_given_up() {
    let (mut nodes, _, log) = with_log();
    let mut producer = Producer::of(nodes.client(1).await, Protocol::V1).await;
    producer.write("t", &["open"]).await;

    // The next start is as cautious.
    while_stopped(&mut nodes, |nodes| fs::write(file(nodes, LOST_ENDS), "").expect("emptied"));
    nodes.wait_for_log(1, "lost-ends.json is damaged, so the end of this log may have been given up");
    while_stopped(&mut nodes, |nodes| {
        assert_eq!(fs::read_to_string(file(nodes, LOST_ENDS)).expect("it exists"), "");
        // A record follows the offset of this truncation.
        set_lost_ends(nodes, json!([log, format!("{log}@1")]));
    });
    let (stable, aborted, _) = committed(&mut nodes.client(1).await, "t").await;
    assert_eq!((stable, aborted), (1, vec![]));

    while_stopped(&mut nodes, |nodes| set_lost_ends(nodes, json!([log, format!("{log}@2")])));
    let (stable, aborted, _) = committed(&mut nodes.client(1).await, "t").await;
    assert_eq!((stable, aborted), (3, vec![1]));
}
