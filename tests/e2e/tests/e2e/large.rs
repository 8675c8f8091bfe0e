//! A cluster of production size goes through the procedures of its operator, while clients write and read.
//!
//! Nothing acknowledged may be lost, no healthy node may be fenced, and no node may exceed [`MEMORY_BYTES_MAX`]. The time of
//! each step is printed and not checked. `CHRONIK_LARGE_TOPICS` scales the partitions and the bytes.

mod tiered;

use crate::restarts::restart;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::clients::Clients;
use chronik_e2e::workload::wide::{self, Wide};
use chronik_e2e::workload::{create_topic, number};
use chronik_kit::wait::Wait;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

const TOPICS: u64 = 400;
const MEMORY_BYTES_MAX: u64 = 1_000_000_000;
/// The first record of each partition.
const FIRST_BYTES: usize = 32_000;
/// What an absent node misses in each partition: 3 GB in all. At most four copies exist at a time.
const MISSED_RECORDS: u64 = 6;
const MISSED_RECORD_BYTES: usize = 125_000;
/// The clients in other languages print each record, and this process keeps all their lines.
const WRITER_PAUSE: Duration = Duration::from_millis(500);
/// The status of thousands of partitions is too large to ask for it more often.
const WAIT: Wait = Wait::at_most(TIMEOUT).pause_ms(500);

/// Checks the memory and the fencing of all nodes.
struct Watch {
    step_began: Instant,
    /// The lines about fencing in each node's log that were checked.
    checked_lines: [usize; 4],
}

impl Watch {
    /// The nodes that a controller has fenced since the last call. The status would miss a short fencing.
    fn newly_fenced(&mut self, cluster: &Cluster) -> BTreeSet<usize> {
        let mut fenced = BTreeSet::new();
        for (id, checked) in cluster.ids().zip(&mut self.checked_lines) {
            let node = |line: &str| line.split_once(" is fenced: it has stopped")?.0.rsplit(' ').next()?.parse().ok();
            let all: Vec<usize> = cluster.log(id).lines().filter_map(node).collect();
            fenced.extend(&all[std::mem::replace(checked, all.len())..]);
        }
        fenced
    }

    /// Waits until the running nodes know that this one has ended. Returns whether it was fenced for its silence.
    fn is_down(&mut self, cluster: &Cluster, down: usize) -> bool {
        let is_active = |node: &Value| node["node"] == down && node["fenced"] == false;
        let knows = |id| Some(!cluster.status(id)?["nodes"].as_array()?.iter().any(is_active));
        WAIT.until("the node is fenced", || running(cluster).all(|id| knows(id) == Some(true)));
        let mut fenced = self.newly_fenced(cluster);
        let was_silent = fenced.remove(&down);
        assert!(fenced.is_empty(), "without node {down}: the healthy nodes {fenced:?} were fenced");
        was_silent
    }

    fn kill(&mut self, cluster: &mut Cluster, id: usize) {
        cluster.kill(id);
        assert!(self.is_down(cluster, id), "no log has the line by which this test sees a fencing");
    }

    /// Ends a step. Nodes are stopped only right after it, so the peak of each process is seen.
    fn done(&mut self, cluster: &Cluster, step: &str) {
        let peaks: Vec<u64> = running(cluster).map(|id| cluster.process(id).peak_bytes()).collect();
        let took = std::mem::replace(&mut self.step_began, Instant::now()).elapsed().as_secs_f64();
        eprintln!(
            "step {took:6.1} s  {step}; peaks in MB: {:?}",
            Vec::from_iter(peaks.iter().map(|it| it / 1_000_000))
        );
        assert!(peaks.iter().all(|peak| *peak <= MEMORY_BYTES_MAX), "{step}: a node has used too much memory");
        let fenced = self.newly_fenced(cluster);
        assert!(fenced.is_empty(), "{step}: the healthy nodes {fenced:?} were fenced");
        for log in cluster.ids().map(|id| cluster.log(id)) {
            let alarms = ["this node hands over its partitions", "turns all clients away", "records are damaged"];
            assert_eq!(log.lines().find(|line| alarms.iter().any(|alarm| line.contains(alarm))), None, "{step}");
        }
    }
}

fn running(cluster: &Cluster) -> impl Iterator<Item = usize> {
    cluster.ids().filter(|id| cluster.is_running(*id))
}

/// Runs a command that must succeed, as a client of the cluster.
fn must(cluster: &Cluster, line: &str) -> String {
    let line = format!("{line} --timeout 120 --bootstrap {}", cluster.bootstrap());
    let (ok, said) = cluster.run(&Vec::from_iter(line.split(' ')));
    assert!(ok, "{line}: {said}");
    said
}

fn rejoin(cluster: &mut Cluster, id: usize, flags: &[&str]) {
    cluster.start_node(id, flags);
    must(cluster, "cluster health --wait");
    WAIT.until("the node votes and is in sync", || cluster.is_whole());
}

/// Takes a backup, verifies it, and removes it. It must have at least so many bytes.
fn back_up(cluster: &Cluster, bytes_min: u64) {
    let directory = cluster.home().join("backup").display().to_string();
    let said = must(cluster, &format!("backup create {directory} --json"));
    let created = serde_json::Deserializer::from_str(&said).into_iter::<Value>().next().and_then(Result::ok);
    assert!(created.is_some_and(|created| created["bytes"].as_u64() >= Some(bytes_min)), "{said}");
    let (ok, said) = cluster.run(&["backup", "verify", &directory]);
    assert!(ok, "{said}");
    fs::remove_dir_all(directory).expect("it is removed");
}

/// Deletes the topics, and waits until their logs are gone.
fn delete(cluster: &Cluster, topics: u64) {
    let logs =
        |id| fs::read_dir(cluster.data(id).join("logs")).expect("the logs").flatten().filter(|it| it.path().is_dir());
    let count = || running(cluster).flat_map(logs).count() as u64;
    let left = count() - 3 * topics * wide::PARTITIONS;
    must(cluster, &format!("topic delete --now {}", Vec::from_iter((0..topics).map(wide::topic)).join(" ")));
    WAIT.until("the logs are erased", || count() <= left);
}

#[test]
#[ignore = "run by tests/run"]
fn a_cluster_of_production_size_survives_its_procedures() {
    let topics = number("CHRONIK_LARGE_TOPICS", TOPICS);
    let missed_bytes = topics * wide::PARTITIONS * MISSED_RECORDS * MISSED_RECORD_BYTES as u64;
    let mut watch = Watch { step_began: Instant::now(), checked_lines: [0; 4] };
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let clients = Clients::start_with_pause(&cluster, WRITER_PAUSE);
    watch.done(&cluster, "start");
    let wide = Wide::start(&cluster, topics);
    wide.write_to_each(1, FIRST_BYTES);
    watch.done(&cluster, &format!("create and fill {} partitions", topics * wide::PARTITIONS));
    let mut began = Instant::now();
    let mut done = |watch: &mut Watch, cluster: &Cluster, step: &str| {
        watch.done(cluster, step);
        wide.goes_on();
        clients.print_pauses(&format!("in \"{step}\""), std::mem::replace(&mut began, Instant::now()));
        watch.done(cluster, "  all partitions and clients go on");
    };

    for id in cluster.ids() {
        restart(&mut cluster, id, |cluster| _ = watch.is_down(cluster, id));
        done(&mut watch, &cluster, &format!("restart node {id}"));
    }

    let controller = WAIT.until("a controller is known", || cluster.status(1)?["controller"].as_u64()) as usize;
    watch.kill(&mut cluster, controller);
    done(&mut watch, &cluster, "kill the controller");
    rejoin(&mut cluster, controller, &[]);
    done(&mut watch, &cluster, "rejoin after the kill");

    cluster.terminate(3);
    watch.is_down(&cluster, 3);
    wide.write_to_each(MISSED_RECORDS, MISSED_RECORD_BYTES);
    done(&mut watch, &cluster, &format!("write {} MB without node 3", missed_bytes / 1_000_000));
    rejoin(&mut cluster, 3, &[]);
    done(&mut watch, &cluster, "catch up");

    watch.kill(&mut cluster, 2);
    fs::remove_dir_all(cluster.data(2)).expect("it is removed");
    rejoin(&mut cluster, 2, &["--replace"]);
    done(&mut watch, &cluster, "replace the disk of node 2");

    let fourth = cluster.add(&[]);
    cluster.start_node(fourth, &[]);
    WAIT.until("the new node serves", || cluster.is_ready(fourth));
    // Other data may fill most of this machine's disk.
    must(&cluster, "broker configure chronik.move.disk.percent=100");
    let said = must(&cluster, "cluster drain 1");
    assert!(said.contains("Node 1 is empty"), "{said}");
    done(&mut watch, &cluster, "drain node 1");
    cluster.terminate(1);
    watch.is_down(&cluster, 1);
    fs::remove_dir_all(cluster.data(1)).expect("it is removed");

    back_up(&cluster, missed_bytes);
    done(&mut watch, &cluster, "back up and verify");

    // Each remaining node has got most of its records by catching up.
    wide.check(&cluster);
    watch.done(&cluster, "read and compare all records");

    let began = Instant::now();
    delete(&cluster, topics);
    watch.done(&cluster, &format!("delete {topics} topics"));
    clients.print_pauses("in the deletion", began);
    clients.finish(&cluster);
    watch.done(&cluster, "compare the records of the remaining topic");
}
