//! A single broker has the only copy of each replica. Without its disk, such a replica stays offline, and gets no empty log.

use super::faults::PULLED;
use super::{WAIT, await_state, check_numbered, command, disks_setting, log_folders, move_to, must, write_numbered};
use chronik_e2e::client;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::mounts::{Medium, MountPoint};
use chronik_e2e::request::ask;
use chronik_e2e::workload::client_of;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use std::time::Duration;

const REFILL_AFTER: Duration = Duration::from_secs(1);
/// Several times the wait before a refill, and several rounds of the node.
const WATCHED_FOR: Duration = Duration::from_secs(6);

fn is_served(cluster: &Cluster, topic: &str) -> bool {
    let partitions = vec![FetchPartition { partition_max_bytes: 1, ..Default::default() }];
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    let response = ask(&cluster.bootstrap(), 12, &FetchRequest { topics, ..Default::default() });
    response.responses[0].partitions[0].error_code == 0
}

fn restart(cluster: &mut Cluster) {
    cluster.terminate(1);
    cluster.restart(1);
    cluster.wait("the broker serves", |cluster| cluster.is_ready(1));
}

#[test]
#[ignore = "run by tests/run"]
fn an_only_copy_waits_for_its_disk_until_the_operator_gives_it_up() {
    let Some(mut disk) = MountPoint::with_blank_disk() else { return };
    let mut cluster = Cluster::start_alone();
    let bootstrap = cluster.bootstrap();
    let data = cluster.data(1);
    for topic in ["staying", "moved"] {
        must(&cluster, 1, &format!("topic create {topic} --partitions 1"));
        write_numbered(&bootstrap, topic, 1, 0..100);
    }
    assert!(!data.join("disks.json").exists(), "a broker with one directory stores nothing about disks");
    let logs_before_moves = log_folders(&data);

    cluster.set(1, &disks_setting([&*data, disk.path()]));
    cluster.set(1, &format!("storage.refill_after_ms={}", REFILL_AFTER.as_millis()));
    restart(&mut cluster);
    await_state(&cluster, 1, &disk, &["online"]);
    move_to(&bootstrap, "staying", &data);
    move_to(&bootstrap, "moved", disk.path());
    let snapshot = disk.snapshot();
    write_numbered(&bootstrap, "moved", 1, 100..200);
    restart(&mut cluster);
    write_numbered(&bootstrap, "moved", 1, 200..300);

    let check_offline = |cluster: &Cluster, logs: usize| {
        std::thread::sleep(WATCHED_FOR);
        assert!(!is_served(cluster, "moved"));
        assert!(log_folders(&data) <= logs, "the data directory has got a log");
        check_numbered(&bootstrap, "staying", 100);
    };
    let logs = log_folders(&data);
    let pulled = disk.pull();
    await_state(&cluster, 1, &disk, PULLED);
    check_offline(&cluster, logs);
    restart(&mut cluster);
    check_offline(&cluster, logs);
    assert!(disk.is_empty(), "the mount point has {:?}", disk.files());
    disk.mount(snapshot);
    await_state(&cluster, 1, &disk, &["older_copy"]);
    check_offline(&cluster, logs);
    for order in ["replace", "forget"] {
        let (is_ok, said) = command(&cluster, 1, &format!("disk {order} 1 {}", disk.name()));
        assert!(!is_ok && said.contains("moved-0") && said.contains("--give-up"), "{said}");
    }
    drop(disk.pull());
    disk.mount(pulled);
    WAIT.until("the replica is back", || is_served(&cluster, "moved"));
    check_numbered(&bootstrap, "moved", 300);

    // The partition would continue with that log.
    WAIT.until("the log from before the move is deleted", || log_folders(&data) < logs_before_moves);
    drop(disk.pull());
    await_state(&cluster, 1, &disk, PULLED);
    disk.mount(Medium::blank());
    let said = must(&cluster, 1, &format!("disk replace 1 {} --give-up", disk.name()));
    assert!(said.contains("moved-0"), "{said}");
    write_numbered(&bootstrap, "moved", 1, 0..10);
    restart(&mut cluster);
    check_numbered(&bootstrap, "moved", 10);
    check_numbered(&bootstrap, "staying", 100);
}

#[test]
#[ignore = "run by tests/run"]
fn the_logs_of_other_disks_are_compacted_while_a_disk_hangs() {
    let Some(disk) = MountPoint::with_blank_disk() else { return };
    let mut cluster = Cluster::start_alone();
    let bootstrap = cluster.bootstrap();
    let data = cluster.data(1);
    cluster.set(1, &disks_setting([&*data, disk.path()]));
    restart(&mut cluster);
    await_state(&cluster, 1, &disk, &["online"]);
    for (topic, path) in [("staying", &*data), ("hung", disk.path())] {
        must(&cluster, 1, &format!("topic create {topic} --partitions 1 --config cleanup.policy=compact"));
        move_to(&bootstrap, topic, path);
        let producer: BaseProducer = client_of(&bootstrap).create().expect("a producer");
        for value in ["first", "last"] {
            producer.send(BaseRecord::to(topic).key("key").payload(value)).expect("the queue has room");
            producer.flush(client::TIMEOUT).expect("it is acknowledged");
        }
    }
    let _hang = disk.hang();
    must(&cluster, 1, "topic compact hung");
    await_state(&cluster, 1, &disk, &["failed"]);
    must(&cluster, 1, "topic compact staying --wait=2m");
    assert_eq!(client::values(&bootstrap, "staying"), "last\n");
}
