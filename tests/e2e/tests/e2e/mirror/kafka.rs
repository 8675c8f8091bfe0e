//! Apache Kafka, as `tests/bench/kafka` prepares it. Each node is a process that can be killed.

use super::wait;
use chronik_client::Client;
use chronik_e2e::client::cache;
use chronik_kit::broker::{Process, read_log};
use chronik_kit::manual::root;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// The options for the earliest tested release, which runs with ZooKeeper. `tests/e2e/prepare` names it, too.
pub const KAFKA_2: &str = "--release 2.8.2";
/// The options for the earliest tested release in KRaft mode. `tests/e2e/prepare` names it, too.
pub const KAFKA_3: &str = "--release 3.9.1";
/// The release of MirrorMaker 2. `tests/e2e/prepare` names it, too.
pub const MIRROR_MAKER: &str = "4.4.0";
/// A killed node can register again when its session has ended.
const SHORT_SESSIONS: &str = "--set broker.session.timeout.ms=6000 --set broker.heartbeat.interval.ms=1000 \
                              --set zookeeper.session.timeout.ms=6000";
/// Bytes at the end of each log that are printed when a test fails.
const LOG_SHOWN_BYTES: usize = 3 * 1024;

fn script(options: &str, directory: &Path) -> String {
    let mut script = Command::new(root().join("tests/bench/kafka"));
    script.args(options.split_whitespace()).env("CHRONIK_E2E_CACHE", cache()).current_dir(directory);
    let done = script.output().expect("the script runs");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8_lossy(&done.stdout).into_owned()
}

/// The class path of a release, with MirrorMaker 2.
pub fn jars(release: &str) -> String {
    let list = script(&format!("--only-fetch --release {release}"), &root());
    std::fs::read_to_string(list.trim()).expect("it names a file")
}

/// **Invariant:** no process outlives this value.
pub struct Kafka {
    nodes: Vec<Option<Process>>,
    /// Keeps running while a node is killed.
    zookeeper: Option<Process>,
    first_port: u16,
    home: TempDir,
}

impl Kafka {
    /// Starts the nodes with these options of the script, and waits until all serve. Paths are relative to [`Kafka::file`].
    pub fn start(count: usize, options: &str) -> Self {
        let home = tempfile::Builder::new().prefix("chronik-e2e-").tempdir().expect("a temporary directory");
        let first_port = chronik_kit::ports::free_block().expect("free ports").start;
        let options = format!("--no-start --data data --nodes {count} --port {first_port} {SHORT_SESSIONS} {options}");
        script(&options, home.path());
        let mut kafka = Self { nodes: (0..count).map(|_| None).collect(), zookeeper: None, first_port, home };
        if kafka.file("data/start-zookeeper").exists() {
            kafka.zookeeper = Some(kafka.run("data/start-zookeeper", "zookeeper.log"));
        }
        (1..=count).for_each(|id| kafka.spawn(id));
        kafka.wait_until_whole();
        kafka
    }

    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn addresses(&self, listener: usize) -> String {
        let address = |nth| format!("127.0.0.1:{}", usize::from(self.first_port) + 10 * nth + listener);
        (0..self.nodes()).map(address).collect::<Vec<_>>().join(",")
    }

    /// The listener without encryption and login.
    pub fn bootstrap(&self) -> String {
        self.addresses(0)
    }

    /// The listener of `--tls`.
    pub fn encrypted(&self) -> String {
        self.addresses(2)
    }

    /// The listener of `--kerberos`.
    pub fn with_gssapi(&self) -> String {
        self.addresses(4).replace("127.0.0.1", "localhost")
    }

    fn run(&self, script: &str, log: &str) -> Process {
        Process::spawn_with_log(Command::new("bash").arg(self.file(script)), &self.file(log)).expect("it starts")
    }

    fn spawn(&mut self, id: usize) {
        self.nodes[id - 1] = Some(self.run(&format!("data/start-{id}"), &format!("node-{id}.log")));
    }

    /// `kill -9`.
    pub fn kill(&mut self, id: usize) {
        self.nodes[id - 1].take().expect("a running node").kill();
    }

    /// Starts a node that was killed, and waits until all replicas are in sync.
    pub fn restart(&mut self, id: usize) {
        self.spawn(id);
        self.wait_until_whole();
    }

    fn wait_until_whole(&self) {
        let is_whole = |address: &str| {
            let metadata = Client::connect(address, Duration::from_secs(10)).ok()?.metadata(None, false).ok()?;
            let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            let are_in_sync = partitions.all(|it| it.leader_id >= 0 && it.isr_nodes.len() == it.replica_nodes.len());
            (are_in_sync && metadata.brokers.len() == self.nodes()).then_some(())
        };
        wait("all nodes of Kafka", || {
            assert!(!self.nodes.iter().flatten().any(Process::has_ended), "a node of Kafka has ended");
            assert!(!self.zookeeper.as_ref().is_some_and(Process::has_ended), "ZooKeeper has ended");
            self.bootstrap().split(',').try_for_each(is_whole)
        });
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        self.nodes.fill_with(|| None);
        if self.zookeeper.take().is_some() && std::thread::panicking() {
            let log = read_log(&self.file("zookeeper.log"), LOG_SHOWN_BYTES);
            eprintln!("-- the log of ZooKeeper:\n{log}\n-- end");
        }
        for id in (1..=self.nodes()).filter(|_| std::thread::panicking()) {
            let log = read_log(&self.file(&format!("node-{id}.log")), LOG_SHOWN_BYTES);
            eprintln!("-- the log of Kafka's node {id}:\n{log}\n-- end");
        }
    }
}
