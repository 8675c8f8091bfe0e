//! Logs in plug-ins of which no replica is wholly intact.

use super::*;
use crate::isolation::nodes::segment_plugin;

fn in_plugin(count: usize) -> Nodes {
    filled(count, NO_SCRUB, "chronik.storage=cold")
}

fn wait_until_only_the_plugin_has_records(nodes: &Nodes) {
    let has_copy = |node| find(&nodes.path(node, "data/logs"), "record-00").is_some();
    nodes.wait("the logs have moved back", || !nodes.ids().any(has_copy));
}

#[test]
fn replicas_that_are_damaged_at_different_positions_repair_each_other() {
    let mut nodes = in_plugin(3);
    // Each of these records has one intact copy.
    for (node, record) in [(1, 2), (2, 2), (2, 4), (3, 4), (1, 6), (3, 6)] {
        spoil(position_of(&nodes, node, record));
    }
    nodes.wait("all are repaired", || nodes.try_run("cluster scrub", "").is_ok());
    wait_until_only_the_plugin_has_records(&nodes);
    while_stopped(&mut nodes, |_| {});
    assert_repaired(&nodes);
}

#[test]
fn a_plugin_with_segments_is_repaired_by_reads_after_a_restart() {
    let mut nodes = Nodes::new(3);
    nodes.configure(NO_SCRUB, Some((&segment_plugin(), "")));
    nodes.start_all();
    nodes.run("topic create t --partitions 1 --config segment.bytes=1048576 --config chronik.storage=cold", "");
    write(&nodes, 0..25);
    healthy(&nodes);
    while_stopped(&mut nodes, |nodes| nodes.ids().for_each(|node| spoil(position_of(nodes, node, 6 * node))));
    assert!(nodes.records("t") == records(0..25));
    nodes.wait("all are repaired", || nodes.try_run("cluster scrub", "").is_ok());
    wait_until_only_the_plugin_has_records(&nodes);
    assert_repaired(&nodes);
}

#[test]
fn the_advice_gives_up_only_the_records_without_a_copy() {
    let nodes = in_plugin(3);
    for node in nodes.ids() {
        [4, 5, 7, 10 + node].map(|record| position_of(&nodes, node, record)).into_iter().for_each(spoil);
    }
    let why = nodes.try_run("cluster scrub t", "").expect_err("damage is left");
    assert!(why.contains("chronik cluster scrub t --give-up"), "{why}");
    nodes.run("cluster scrub t --give-up", "");
    assert!(nodes.records("t") == records(0..4) + &records(6..7) + &records(8..25));
    healthy(&nodes);
    assert_eq!(scrub(&nodes), json!([[], [], []]));
}

#[test]
fn a_rebuilt_log_moves_back_after_a_crash() {
    for is_deleted in [false, true] {
        let mut nodes = in_plugin(1);
        spoil(position_of(&nodes, 1, 4));
        nodes.run("cluster scrub t --give-up", "");
        nodes.process(1).kill();
        nodes.wait("the plug-in has ended", || nodes.plugin(1).is_none());
        // On a busy machine, the log may have moved back before the kill.
        if is_deleted && find(&nodes.path(1, "data/plugins"), "secord-04").is_some() {
            fs::remove_dir_all(nodes.path(1, "data/plugins/cold")).expect("removed");
        }
        nodes.start_all();
        write(&nodes, 25..26);
        // This plug-in does not open its damaged log again. So nothing shows that it lacks the record that was given up.
        let rebuilt = || find(&nodes.path(1, "data/logs"), "record-00");
        nodes.wait("it moves back or names a remedy", || rebuilt().is_none() || nodes.log(1).contains("--delete-log"));
        if let Some((segment, _)) = rebuilt() {
            assert!(!is_deleted, "only the former log can be in the way");
            let log = segment.parent().and_then(|folder| folder.file_name()?.to_str()).expect("a folder");
            nodes.stop(1);
            nodes.start_with(1, &["--delete-log", log]);
        }
        wait_until_only_the_plugin_has_records(&nodes);
        assert!(nodes.records("t") == records(0..4) + &records(5..26));
    }
}

#[test]
fn a_rebuilt_log_is_named_until_it_can_move_back() {
    let nodes = in_plugin(1);
    spoil(position_of(&nodes, 1, 4));
    fs::write(nodes.path(1, "opens-nothing"), "").expect("written");
    nodes.run("cluster scrub t --give-up", "");
    nodes.wait("it is named", || nodes.status(1).contains("Node 1 cannot move the log of t-0 from segment to cold"));
    assert!(nodes.status(1).contains("maintenance_fails"));
    write(&nodes, 25..26);
    fs::remove_file(nodes.path(1, "opens-nothing")).expect("removed");
    wait_until_only_the_plugin_has_records(&nodes);
    nodes.wait("the report ends", || !nodes.status(1).contains("maintenance_fails"));
    assert!(nodes.records("t") == records(0..4) + &records(5..26));
}

#[test]
fn an_only_copy_is_repaired_from_the_other_log_of_its_move() {
    let mut nodes = in_plugin(1);
    nodes.run("topic move-storage t segment --without-shadow", "");
    while_stopped(&mut nodes, |nodes| spoil(find(&nodes.path(1, "data/logs"), "record-04").expect("it was moved")));
    assert!(nodes.records("t") == records(0..25));
}
