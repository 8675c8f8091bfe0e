//! Nodes with several disks, on real mounts and with real clients.
//!
//! - [`faults`]: disks are pulled out, return old, are swapped, hang and fill up. [`limits`]: how long clients pause then.
//! - [`moves`]: drains and balancing. [`only_copies`]: a single broker.
//! - [`kafka_tools`]: Kafka's tools, compared with Kafka.

mod faults;
mod kafka_tools;
mod limits;
mod moves;
mod only_copies;

use chronik_e2e::client::{self, TIMEOUT};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::mounts::MountPoint;
use chronik_e2e::request::ask;
use chronik_e2e::workload::clients::Clients;
use chronik_e2e::workload::replicas::replicas_are_the_same_on;
use chronik_e2e::workload::{PARTITIONS, TOPIC, client_of, create_topic};
use chronik_kit::wait::Wait;
use chronik_proto_kafka::api::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use chronik_proto_kafka::api::describe_log_dirs::DescribeLogDirsRequest;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

pub const WAIT: Wait = Wait::at_most(TIMEOUT).pause_ms(100);
/// The size of the values of [`write_numbered`].
const VALUE_BYTES: usize = 10_000;

/// The setting for these disks.
pub fn disks_setting<'a>(paths: impl IntoIterator<Item = &'a Path>) -> String {
    format!("storage.disks={:?}", Vec::from_iter(paths))
}

/// Runs a command of `chronik` with a node as its broker. Returns whether it succeeded, and its output.
pub fn command(cluster: &Cluster, id: usize, line: &str) -> (bool, String) {
    let bootstrap = cluster.bootstrap_of(id);
    cluster.run(&Vec::from_iter(line.split(' ').chain(["--bootstrap", &bootstrap])))
}

pub fn must(cluster: &Cluster, id: usize, line: &str) -> String {
    let (is_ok, said) = command(cluster, id, line);
    assert!(is_ok, "{line}: {said}");
    said
}

/// The row of a disk in `chronik disk list`. Null if there is none, or if the node does not answer.
pub fn listed(cluster: &Cluster, id: usize, disk: &MountPoint) -> Value {
    let (_, said) = command(cluster, id, &format!("disk list {id} --json"));
    // Notes may follow the list.
    let first = serde_json::Deserializer::from_str(&said).into_iter::<Vec<Value>>().next();
    let rows = first.and_then(Result::ok).unwrap_or_default();
    rows.into_iter().find(|row| row["path"] == disk.name()).unwrap_or_default()
}

/// Waits until a disk is in one of these states.
#[track_caller]
pub fn await_state(cluster: &Cluster, id: usize, disk: &MountPoint, states: &[&str]) {
    WAIT.until(&format!("{} of node {id} is {states:?}", disk.name()), || {
        let row = listed(cluster, id, disk);
        if states.iter().any(|state| row["state"] == *state) { Ok(()) } else { Err(row) }
    });
}

/// The partitions of a topic that a disk serves, as Kafka's clients see them.
pub fn partitions_on(bootstrap: &str, disk: &Path, topic: &str) -> BTreeSet<i32> {
    let response = ask(bootstrap, 4, &DescribeLogDirsRequest { topics: None });
    let of_disk = response.results.iter().filter(|it| it.error_code == 0 && Path::new(&*it.log_dir) == disk);
    let partitions = of_disk.flat_map(|it| &it.topics).filter(|it| *it.name == *topic).flat_map(|it| &it.partitions);
    partitions.filter(|it| !it.is_future_key).map(|it| it.partition_index).collect()
}

/// Orders the move of the first partition of a topic to a disk.
pub fn begin_move(bootstrap: &str, topic: &str, disk: &Path) {
    let topics = vec![AlterReplicaLogDirTopic { name: topic.into(), partitions: vec![0] }];
    let dirs = vec![AlterReplicaLogDir { path: disk.display().to_string().into(), topics }];
    let request = AlterReplicaLogDirsRequest { dirs };
    WAIT.until("the move is accepted", || ask(bootstrap, 2, &request).results[0].partitions[0].error_code == 0);
}

/// The same, and waits for its end.
pub fn move_to(bootstrap: &str, topic: &str, disk: &Path) {
    begin_move(bootstrap, topic, disk);
    WAIT.until("the replica has moved", || partitions_on(bootstrap, disk, topic).contains(&0));
}

/// The number of logs on a disk, with the quarantined ones.
pub fn log_folders(disk: &Path) -> usize {
    let entries = std::fs::read_dir(disk.join("logs")).into_iter().flatten().flatten();
    entries.filter(|entry| entry.path().is_dir()).count()
}

/// Writes values that begin with these numbers to the partitions in turn.
pub fn write_numbered(bootstrap: &str, topic: &str, partitions: i32, numbers: std::ops::Range<i32>) {
    let mut config = client_of(bootstrap);
    let producer: BaseProducer = config.set("enable.idempotence", "true").create().expect("a producer");
    for number in numbers {
        let value = format!("{number:08}").repeat(VALUE_BYTES / 8);
        let record = BaseRecord::<(), str>::to(topic).payload(&value).partition(number % partitions);
        producer.send(record).expect("the queue has room");
    }
    producer.flush(TIMEOUT).expect("each is acknowledged");
}

/// Checks that a topic has the values of [`write_numbered`] from 0 on, each once.
#[track_caller]
pub fn check_numbered(bootstrap: &str, topic: &str, count: i32) {
    let number = |value: &str| {
        assert_eq!(value, value[..8].repeat(VALUE_BYTES / 8));
        value[..8].parse::<i32>().expect("a number")
    };
    let mut numbers = Vec::from_iter(client::values(bootstrap, topic).lines().map(number));
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..count), "{topic}");
}

/// Three nodes with three disks each, and the topic of the workload. Their data directories have no replicas.
struct Site {
    cluster: Cluster,
    /// By node. They are unmounted after the processes have ended.
    disks: Vec<Vec<MountPoint>>,
}

impl Site {
    /// `None` if this machine cannot mount disks.
    fn start(settings: &[&str]) -> Option<Self> {
        let three = || (0..3).map(|_| MountPoint::with_blank_disk()).collect::<Option<Vec<_>>>();
        let disks = vec![three()?, three()?, three()?];
        let cluster = Cluster::start_with(3, |id| {
            let own = disks_setting(disks[id - 1].iter().map(MountPoint::path));
            settings.iter().map(ToString::to_string).chain([own]).collect()
        });
        let site = Self { cluster, disks };
        for id in site.cluster.ids() {
            (0..3).for_each(|disk| site.await_state(id, disk, &["online"]));
        }
        create_topic(&site.cluster);
        for id in site.cluster.ids() {
            site.await_all_partitions(id);
            let counts = [0, 1, 2].map(|disk| site.partitions(id, disk).len());
            assert_eq!(counts, [PARTITIONS as usize / 3; 3], "the topic is spread over the disks of node {id}");
        }
        Some(site)
    }

    fn disk(&self, id: usize, disk: usize) -> &MountPoint {
        &self.disks[id - 1][disk]
    }

    fn disk_mut(&mut self, id: usize, disk: usize) -> &mut MountPoint {
        &mut self.disks[id - 1][disk]
    }

    #[track_caller]
    fn await_state(&self, id: usize, disk: usize, states: &[&str]) {
        await_state(&self.cluster, id, self.disk(id, disk), states);
    }

    /// The partitions of the workload that a disk serves.
    fn partitions(&self, id: usize, disk: usize) -> BTreeSet<i32> {
        partitions_on(&self.cluster.bootstrap_of(id), self.disk(id, disk).path(), TOPIC)
    }

    fn await_all_partitions(&self, id: usize) {
        let served = || (0..self.disks[id - 1].len()).map(|disk| self.partitions(id, disk).len()).sum::<usize>();
        WAIT.until("the node serves each partition from one disk", || served() == PARTITIONS as usize);
    }

    /// Waits until the status of each node has a problem of this kind that names the disk.
    fn await_problem(&self, kind: &str, id: usize, disk: usize) {
        let path = self.disk(id, disk).name();
        for asked in self.cluster.ids() {
            WAIT.until(&format!("node {asked} names {path} in {kind}"), || {
                let problems = self.cluster.status(asked).unwrap_or_default()["problems"].take();
                let is_it = |it: &Value| it["problem"] == kind && it["what"].to_string().contains(&path);
                if problems.as_array().is_some_and(|all| all.iter().any(is_it)) { Ok(()) } else { Err(problems) }
            });
        }
    }

    fn await_whole(&self) {
        self.cluster.wait("all replicas are in sync", Cluster::is_whole);
    }

    /// Stops a node in order, and starts it after the change.
    fn restart(&mut self, id: usize, change: impl FnOnce(&mut Self)) {
        self.cluster.terminate(id);
        change(self);
        self.cluster.restart(id);
        self.cluster.wait("the node serves", |cluster| cluster.is_ready(id));
    }

    /// Checks that nothing acknowledged is lost, that all replicas are equal, and that no copy of a log is left.
    fn finish(mut self, clients: Clients) {
        self.await_whole();
        clients.go_on("at the end");
        clients.finish(&self.cluster);
        for id in self.cluster.ids() {
            for disk in &self.disks[id - 1] {
                WAIT.until("a disk has only the logs of its replicas", || {
                    let row = listed(&self.cluster, id, disk);
                    let is_settled = row["replicas"] == log_folders(disk.path()) && row["moves_out"] == 0;
                    if is_settled { Ok(()) } else { Err(format!("{row}, {:?}", disk.files())) }
                });
            }
        }
        let paths = |id: usize| self.disks[id - 1].iter().map(|disk| disk.path().to_owned()).collect();
        replicas_are_the_same_on(&mut self.cluster, paths);
    }
}
