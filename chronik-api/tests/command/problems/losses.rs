//! An accepted loss takes only what its inventory names. The disks are plain directories.

use super::disks::parsed;
use super::inventory::{create_beside, outputs, position_of, records, with_disks, write};
use super::*;
use crate::producer::{Producer, Protocol, all_ended};
use crate::repairs::spoil;
use chronik_proto_kafka::ErrorCode;

/// Two nodes that have the records number 0 to 2 of the topic `t` on their disks `b`. Returns the paths of those.
fn with_two_copies() -> (Nodes, [String; 2]) {
    let (mut nodes, [a, b]) = with_disks();
    create_beside(&nodes, &a, "t", 1);
    let other = add_copy(&mut nodes);
    (nodes, [b, other])
}

/// Starts the other node, which gets a replica of `t` on its only further disk. Returns the path of that.
fn add_copy(nodes: &mut Nodes) -> String {
    let disk = nodes.path(OTHER, "b").display().to_string();
    nodes.edit(OTHER, "kafka.listen", &format!("storage.disks = [{disk:?}]\nkafka.listen"));
    nodes.join(OTHER);
    wait_for(nodes, OTHER, &disk, "online");
    nodes.run("topic replicas t 2", "");
    nodes.run("cluster health --wait 60s", "");
    disk
}

fn wait_for(nodes: &Nodes, node: usize, disk: &str, state: &str) {
    nodes.wait(&format!("{disk} is {state}"), || {
        let all = parsed(&nodes.run(&format!("disk list {node} --json"), ""));
        list(&all).iter().any(|it| it["path"] == disk && it["state"] == state)
    });
}

fn pull(nodes: &Nodes, node: usize, disk: &str) {
    fs::rename(disk, format!("{disk}-away")).expect("moved");
    wait_for(nodes, node, disk, "absent");
}

fn put_back(disk: &str) {
    fs::rename(format!("{disk}-away"), disk).expect("moved");
}

#[test]
fn the_log_on_a_further_disk_leads_after_its_data_directory_was_replaced() {
    let (mut nodes, [behind, _]) = with_two_copies();
    pull(&nodes, 1, &behind);
    write(&nodes, "t", 3..5);
    nodes.stop(OTHER);
    fs::remove_dir_all(nodes.path(OTHER, "data")).expect("removed");
    put_back(&behind);
    wait_for(&nodes, 1, &behind, "online");
    nodes.start_without_bootstrap(OTHER, &["--replace"]);
    nodes.wait_until_ready(OTHER);
    assert_eq!(nodes.records("t"), records("t", &[0, 1, 2, 3, 4]));
}

#[test]
fn a_forgotten_disk_that_is_mounted_again_is_named_and_its_log_can_lead() {
    let (nodes, [first, second]) = with_two_copies();
    pull(&nodes, 1, &first);
    pull(&nodes, OTHER, &second);
    nodes.run(&format!("disk forget 1 {first} --give-up --no-wait"), "");
    put_back(&first);
    let remedy = format!("disk replace 1 {first}");
    nodes.shows(OTHER, Kind::DiskOffline, &remedy);
    let forget = format!("disk forget {OTHER} {second} --give-up");
    let [_, inventory] = outputs(nodes.command(&format!("{forget} --dry-run")));
    assert!(inventory.contains(&remedy), "{inventory}");
    nodes.run(&format!("{remedy} --no-wait"), "");
    nodes.run(&format!("{forget} --no-wait"), "");
    assert_eq!(nodes.records("t"), records("t", &[0, 1, 2]));
}

#[test]
fn damage_is_given_up_on_request_although_the_other_copy_is_on_an_offline_disk() {
    let (mut nodes, [damaged, offline]) = with_two_copies();
    pull(&nodes, OTHER, &offline);
    nodes.stop(1);
    spoil(position_of(&damaged, "t", 1));
    nodes.join(1);
    let refusal = nodes.try_run("cluster scrub t --give-up", "").expect_err("it waits");
    assert!(refusal.contains(&format!("the disk {offline} of node {OTHER} is offline")), "{refusal}");
    nodes.run("cluster scrub t --give-up --ignore-offline-disks", "");
    assert_eq!(nodes.records("t"), records("t", &[0, 2]));
}

#[tokio::test]
async fn a_transaction_whose_marker_is_given_up_gets_its_proven_outcome() {
    for (protocol, commits) in [(Protocol::V1, true), (Protocol::V1, false), (Protocol::V2, true)] {
        let (mut nodes, [a, b]) = with_disks();
        create_beside(&nodes, &a, "t", 1);
        nodes.run(&format!("broker configure --node 1 cordoned.log.dirs={b}"), "");
        let mut producer = Producer::of(nodes.client(1).await, protocol).await;
        let behind = add_copy(&mut nodes);
        producer.write("t", &["t-record-3"]).await;
        pull(&nodes, OTHER, &behind);
        assert_eq!(producer.end(commits).await, ErrorCode::NONE);
        all_ended(&mut producer.client, "t", 5).await;
        pull(&nodes, 1, &b);
        put_back(&behind);
        wait_for(&nodes, OTHER, &behind, "online");
        let [_, inventory] = outputs(nodes.command(&format!("disk forget 1 {b} --give-up --no-wait")));
        assert!(inventory.contains(&format!("\n  t-0: producer {}, from offset 3\n", producer.id)), "{inventory}");

        write(&nodes, "t", 4..5);
        nodes.wait("the transaction has ended", || nodes.records("t").contains("t-record-4"));
        assert_eq!(nodes.records("t"), records("t", if commits { &[0, 1, 2, 3, 4] } else { &[0, 1, 2, 4] }));
        nodes.ends(Kind::RecordsLost);
    }
}

#[tokio::test]
async fn a_transaction_whose_only_state_is_given_up_is_aborted_and_named_until_a_scrub() {
    let (mut nodes, [a, b]) = with_disks();
    create_beside(&nodes, &b, "t", 1);
    nodes.run(&format!("broker configure --node 1 cordoned.log.dirs={a}"), "");
    let mut former = Producer::of(nodes.client(1).await, Protocol::V1).await;
    former.write("t", &["forgotten"]).await;
    nodes.run("broker configure --node 1 --reset cordoned.log.dirs", "");
    pull(&nodes, 1, &b);
    let [_, inventory] = outputs(nodes.command(&format!("disk forget 1 {b} --give-up")));
    assert!(inventory.contains("its running producers are fenced"), "{inventory}");

    let problem = nodes.shows(1, Kind::RecordsLost, "read_uncommitted");
    assert!(problem["what"].to_string().contains(&format!("producer {} in t-0 from offset 3", former.id)), "{problem}");
    assert_eq!(all_ended(&mut former.client, "t", 5).await, [3]);
    let mut next = Producer::of(nodes.client(1).await, Protocol::V1).await;
    assert_ne!(next.id, former.id);
    next.write("t", &["t-record-3"]).await;
    assert_eq!(next.end(true).await, ErrorCode::NONE);
    all_ended(&mut next.client, "t", 7).await;
    assert_eq!(nodes.records("t"), records("t", &[0, 1, 2, 3]));

    nodes.restart(1, &[]);
    nodes.shows(1, Kind::RecordsLost, "`chronik cluster scrub`");
    nodes.run("cluster scrub", "");
    nodes.ends(Kind::RecordsLost);
}
