//! Damaged metadata on the node that a cluster has grown from.

use super::*;
use std::os::unix::fs::MetadataExt;

const FORMER_LOG: &str = "logs/00000000000000000000000000000001-0";

/// Three nodes, of which the first has written the records of `t` as a single broker.
fn grown() -> Nodes {
    let mut nodes = Nodes::new(3);
    nodes.configure(NO_SCRUB, None);
    let path = nodes.path(1, "chronik.toml");
    let in_cluster = fs::read_to_string(&path).expect("written");
    let (alone, _) = in_cluster.split_once("raft.listen").expect("the first key of a cluster");
    let (first, _) = in_cluster.split_once(", \"2@").expect("the second voter");
    let only_voter = format!("{first}] }}\n");

    fs::write(&path, alone).expect("written");
    nodes.start_without_bootstrap(1, &[]);
    nodes.wait_for_log(1, " is ready");
    nodes.run("topic create t --partitions 1 --config segment.bytes=1048576", "");
    write(&nodes, 0..2);
    assert!(nodes.process(1).terminate(TIMEOUT).is_some());
    fs::write(&path, only_voter).expect("written");
    nodes.ids().for_each(|node| nodes.start_without_bootstrap(node, &[]));
    nodes.wait("all have the topic", || nodes.try_run("topic replicas --all 3", "").is_ok());
    nodes.run("cluster health --can-stop 1 --wait 60s", "");
    assert!(nodes.process(1).terminate(TIMEOUT).is_some());
    fs::write(&path, &in_cluster).expect("written");
    nodes
}

/// Starts node 1, and removes the folder that its error names.
fn follow(nodes: &mut Nodes, advice: &str, folder: &str) {
    nodes.start_without_bootstrap(1, &[]);
    nodes.wait_for_log(1, advice);
    nodes.wait("it has ended", || nodes.process(1).has_ended());
    fs::remove_dir_all(nodes.path(1, "data").join(folder)).expect("removed");
}

#[test]
fn each_damaged_metadata_log_has_a_remedy_that_keeps_the_records() {
    // The topic is in the log of snapshots. A start reads the log of entries beside it earlier, and in other code.
    for (damaged, is_each_log) in [("metadata", false), ("metadata", true), (FORMER_LOG, false)] {
        let mut nodes = grown();
        let (file, _) = find(&nodes.path(1, "data").join(damaged), "segment.bytes").expect("the record of the topic");
        fs::write(file.with_file_name("control"), [0xff; 100]).expect("written");
        if is_each_log {
            let entries = nodes.path(1, "data/metadata").read_dir().expect("it exists").flatten();
            for control in entries.map(|entry| entry.path().join("control")).filter(|path| path.exists()) {
                fs::write(control, [0xff; 100]).expect("written");
            }
        }
        if damaged == "metadata" {
            follow(&mut nodes, "move the folder `metadata` out of", damaged);
        }
        follow(&mut nodes, &format!("move {FORMER_LOG} out of"), FORMER_LOG);
        let segment = fs::File::open(position_of(&nodes, 1, 0).0).expect("it exists");
        nodes.start_without_bootstrap(1, &[]);
        nodes.wait("it is ready again", || nodes.log(1).matches(" is ready").count() == 3);
        healthy(&nodes);
        assert!(nodes.records("t") == records(0..2));
        assert_eq!(segment.metadata().expect("it is open").nlink(), 1, "the log was deleted");
        assert!(!nodes.log(1).contains("was quarantined"));
    }
}
