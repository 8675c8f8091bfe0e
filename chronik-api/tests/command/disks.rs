//! Three processes whose disks are put back to snapshots, cloned or lost.

use crate::executable::{Ran, Run, TIMEOUT, program};
use crate::isolation::nodes::Nodes;
use chronik_kit::broker::{Process, is_ready, read_log};
use chronik_kit::http::Request;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// The index of a process that is not one of the three nodes.
const SPARE: usize = 4;

/// Three nodes and a spare host, with the default timeouts and threads.
pub struct Cluster(Nodes);

impl Cluster {
    /// Three nodes with the topic `t`, whose six partitions have three replicas.
    pub fn start() -> Self {
        let mut cluster = Self(Nodes::new(SPARE));
        for node in 1..=3 {
            cluster.configure(node, node);
            cluster.launch(node, &["--bootstrap"]);
        }
        cluster.wait("all are ready", |cluster| (1..=3).all(|node| cluster.is_ready(node)));
        cluster.client(&["topic", "create", "t", "--partitions", "6"], "");
        cluster
    }

    fn path(&self, name: &str, host: usize) -> PathBuf {
        self.0.path(host, name)
    }

    pub fn address(&self, host: usize, port: usize) -> String {
        self.0.address(host, port).to_string()
    }

    fn configure(&self, host: usize, node: usize) {
        let [kafka, admin, raft, replication] = [0, 1, 2, 3].map(|port| self.address(host, port));
        let voters: Vec<_> = (1..=3).map(|voter| format!("{voter}@{}", self.address(voter, 2))).collect();
        let text = format!(
            "node = {{ id = {node}, data_dir = {:?} }}\nkafka.listen = {kafka:?}\nadmin.listen = {admin:?}\nraft.listen = {raft:?}\n\
             replication.listen = {replication:?}\ncluster.voters = {voters:?}\n\
             topics = {{ default_replication_factor = 3, min_insync_replicas = 2 }}\n",
            self.path("data", host)
        );
        fs::write(self.path("config", host), text).expect("it is written");
    }

    /// Takes effect at the next start.
    pub fn rename_listener(&self, host: usize, name: &str) {
        let (path, address) = (self.path("config", host), self.address(host, 0));
        let before = format!("kafka.listen = {address:?}");
        let after = format!("kafka.listeners = [{{ name = {name:?}, listen = {address:?} }}]");
        let text = fs::read_to_string(&path).expect("it exists");
        fs::write(path, text.replace(&before, &after)).expect("it is written");
    }

    pub fn launch(&mut self, host: usize, flags: &[&str]) {
        let config = self.path("config", host);
        self.0.start_by(host, program().args(["serve", "--config"]).arg(config).args(flags));
    }

    pub fn process(&self, host: usize) -> &Process {
        self.0.process(host)
    }

    pub fn stop(&self, host: usize) {
        assert!(self.process(host).terminate(TIMEOUT).is_some(), "it stops");
    }

    fn copy_data(&self, host: usize, to: PathBuf) {
        self.process(host).signal(Signal::STOP);
        let copied = Command::new("cp").arg("-R").arg(self.path("data", host)).arg(to).status();
        self.process(host).signal(Signal::CONT);
        assert!(copied.is_ok_and(|status| status.success()));
    }

    fn put_back(&self, host: usize) {
        fs::remove_dir_all(self.path("data", host)).expect("it exists");
        fs::rename(self.path("snapshot", host), self.path("data", host)).expect("it exists");
    }

    pub fn get(&self, host: usize, path: &str) -> String {
        let response = Request::get(path).timeout(Duration::from_secs(5)).send(self.address(host, 1));
        response.map(|response| response.body).unwrap_or_default()
    }

    pub fn is_ready(&self, host: usize) -> bool {
        is_ready(&self.address(host, 1))
    }

    fn log(&self, host: usize) -> String {
        self.0.log(host)
    }

    pub fn wait(&self, what: &str, is_so: impl Fn(&Self) -> bool) {
        let end = Instant::now() + TIMEOUT;
        while !is_so(self) {
            let logs = || (1..=SPARE).map(|host| read_log(&self.path("log", host), 4_000)).collect::<Vec<_>>();
            assert!(Instant::now() < end, "not seen: {what}\n{}\n{}", self.get(1, "/cluster"), logs().join("\n---\n"));
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until three nodes vote with their present disks and have all records.
    fn wait_until_whole(&self) {
        self.wait("the cluster is whole", |cluster| {
            let status: Value = serde_json::from_str(&cluster.get(1, "/cluster")).unwrap_or_default();
            let members = status["raft"].as_array().cloned().unwrap_or_default();
            let text = run(&["cluster", "status", "--admin", &cluster.address(1, 1)], "").all();
            (1..=3).all(|node| cluster.is_ready(node))
                && members.len() == 3
                && members.iter().all(|member| member["role"] != "learner" && member["former_disk"] == false)
                && text.contains("\nAll replicas")
        });
    }

    pub fn client(&self, words: &[&str], input: &str) -> String {
        run(&[words, &["--bootstrap", &self.address(1, 0)]].concat(), input).ok().all()
    }

    pub fn write(&self, numbers: std::ops::Range<usize>) {
        self.client(&["produce", "t", "-k", ":"], &numbers.map(|it| format!("{it}:{it}\n")).collect::<String>());
    }

    fn read(&self) -> Vec<usize> {
        let text = self.client(&["consume", "t", "--from-beginning", "--exit-at-end"], "");
        let mut numbers: Vec<usize> = text.lines().filter_map(|line| line.parse().ok()).collect();
        numbers.sort_unstable();
        numbers
    }

    fn recover(&self, host: usize, flags: &[&str]) -> Ran {
        let config = self.path("config", host).display().to_string();
        run(&[&["cluster", "recover", "--config", &config], flags].concat(), "")
    }
}

fn run(words: &[&str], input: &str) -> Ran {
    program().args(words).pipe(input)
}

fn numbers(count: usize) -> Vec<usize> {
    (0..count).collect()
}

#[test]
fn a_snapshot_from_before_the_last_start_neither_votes_nor_leads() {
    let mut cluster = Cluster::start();
    cluster.write(0..100);
    cluster.stop(2);
    cluster.copy_data(2, cluster.path("snapshot", 2));
    cluster.launch(2, &[]);
    cluster.wait_until_whole();
    cluster.write(100..200);
    (1..=3).for_each(|node| cluster.stop(node));
    cluster.put_back(2);
    (1..=2).for_each(|node| cluster.launch(node, &[]));
    let without_vote = "node 2 runs with another data directory, which has no vote";
    cluster.wait(without_vote, |cluster| cluster.get(1, "/readyz").contains(without_vote));
    assert!(cluster.get(1, "/readyz").contains("no majority: 1 of 3 voters reachable"));
    assert!(cluster.log(2).contains("node 1 knows a later start of it"));
    cluster.launch(3, &[]);
    cluster.wait_until_whole();
    assert_eq!(cluster.read(), numbers(200));
}

#[test]
fn a_snapshot_of_a_running_node_rejoins_a_running_cluster() {
    let mut cluster = Cluster::start();
    let controller = serde_json::from_str::<Value>(&cluster.get(1, "/cluster")).expect("JSON")["controller"].as_u64();
    let node = if controller == Some(2) { 3 } else { 2 };
    cluster.copy_data(node, cluster.path("snapshot", node));
    cluster.client(&["topic", "create", "later"], "");
    cluster.write(0..100);
    cluster.stop(node);
    cluster.put_back(node);
    cluster.launch(node, &[]);
    cluster.wait_until_whole();
    assert_eq!(cluster.read(), numbers(100));
}

#[test]
fn followers_replace_a_leader_that_lacks_committed_records() {
    let mut cluster = Cluster::start();
    cluster.write(0..100);
    cluster.wait_until_whole();
    cluster.copy_data(2, cluster.path("snapshot", 2));
    cluster.write(100..200);
    // The followers learn from these records that the others are committed.
    cluster.write(200..300);
    // Node 2 stops last, and so leads first. Its metadata stays, so that only its records show the loss.
    [1, 3, 2].into_iter().for_each(|node| cluster.stop(node));
    let logs = |name| cluster.path(name, 2).join("logs");
    fs::remove_dir_all(logs("data")).and_then(|()| fs::rename(logs("snapshot"), logs("data"))).expect("they exist");
    // With this file, the node would know of its loss.
    fs::remove_file(cluster.path("data", 2).join("watermarks.json")).expect("the stop has written it");
    (1..=2).for_each(|node| cluster.launch(node, &[]));
    cluster.wait("node 2 leads", |cluster| cluster.log(1).contains("the leader lacks records from offset"));
    // Node 3 is eligible, and node 1 is not.
    cluster.launch(3, &[]);
    cluster.wait_until_whole();
    assert_eq!(cluster.read(), numbers(300));
}

#[test]
fn a_clone_is_refused_and_its_original_continues() {
    let mut cluster = Cluster::start();
    cluster.copy_data(2, cluster.path("data", SPARE));
    cluster.configure(SPARE, 2);
    cluster.launch(SPARE, &[]);
    let advice = "A further node needs an empty data directory and its own node.id";
    cluster.wait(advice, |cluster| cluster.get(SPARE, "/readyz").contains(advice));
    cluster.write(0..100);
    assert!(!cluster.process(2).has_ended() && !cluster.log(2).contains("older copy"), "{}", cluster.log(2));
    // The clone does not use the moment in which the original is away.
    cluster.stop(2);
    cluster.launch(2, &[]);
    cluster.wait_until_whole();
    assert!(!cluster.is_ready(SPARE));
    assert_eq!(cluster.read(), numbers(100));
}

#[test]
fn a_survivor_continues_alone_and_grows_again() {
    let mut cluster = Cluster::start();
    cluster.client(&["topic", "create", "single", "--partitions", "3", "--replication-factor", "1"], "");
    for partition in ["0", "1", "2"] {
        cluster.client(&["produce", "single", "--partition", partition], "only-there\n");
    }
    cluster.write(0..100);
    cluster.wait_until_whole();
    assert!(cluster.recover(1, &[]).all().contains("stop the node first"));
    (1..=3).for_each(|node| cluster.process(node).signal(Signal::STOP));
    (1..=3).for_each(|node| cluster.process(node).kill());
    fs::rename(cluster.path("data", 2), cluster.path("snapshot", 2)).expect("it exists");
    fs::remove_dir_all(cluster.path("data", 3)).expect("it exists");
    (1..=3).for_each(|node| cluster.launch(node, &[]));
    cluster.wait("the loss is reported", |cluster| cluster.get(1, "/readyz").contains("Waiting does not help"));
    assert!(cluster.get(1, "/readyz").contains("no majority: 1 of 3 voters reachable"));
    (1..=2).for_each(|node| cluster.stop(node));
    assert!(cluster.recover(2, &[]).all().contains("it has no metadata of a cluster"));

    let text = cluster.recover(1, &["--json"]).all();
    let (json, inventory) = text.split_once("Inventory: ").expect("standard error has it");
    assert_eq!(inventory.matches("  continues     an empty log on node 1\n").count(), 2, "{inventory}");
    let plan: Value = serde_json::from_str(json).expect("JSON");
    let counts = |topic: &Value| ["complete", "behind", "absent"].map(|it| topic[it].as_array().map_or(0, Vec::len));
    assert_eq!([counts(&plan["topics"][0]), counts(&plan["topics"][1])], [[1, 0, 2], [6, 0, 0]], "{plan}");
    let confirm = ["--confirm", plan["directory_id"].as_str().expect("an id")];
    // The former disk of node 2 is found again.
    cluster.put_back(2);
    cluster.launch(2, &[]);
    cluster.wait("node 2 runs", |cluster| cluster.get(2, "/readyz").contains("no majority"));
    let text = cluster.recover(1, &confirm).fails().all();
    assert!(text.contains("Nodes of this cluster still run: 2."), "{text}");
    cluster.stop(2);
    cluster.recover(1, &confirm).ends(0, "All records of 2 partitions without a log on this node");
    assert!(cluster.recover(1, &confirm).all().contains("it was recovered already"));

    (1..=2).for_each(|node| cluster.launch(node, &[]));
    cluster.wait("the survivor serves", |cluster| cluster.is_ready(1));
    cluster.write(100..200);
    cluster.wait("the former node is refused", |cluster| cluster.get(2, "/readyz").contains("or to an empty one"));
    cluster.stop(2);
    let kept = crate::repairs::find(&cluster.path("data", 2), "only-there");
    assert!(kept.is_some(), "the recovery has left the only copy of a partition on the former node");
    fs::remove_dir_all(cluster.path("data", 2)).expect("it exists");
    cluster.launch(2, &[]);
    cluster.wait_until_whole();
    cluster.client(&["topic", "replicas", "--all", "3"], "");
    cluster.wait_until_whole();
    assert_eq!(cluster.read(), numbers(200));
}
