//! Broker processes with the plug-in `cold`, and a writer that tracks which records were acknowledged.

use crate::broker::{Client, batch, sealed};
use crate::executable::{Run, TIMEOUT, program};
use chronik_kit::broker::{Process, is_ready, read_log};
use chronik_kit::http::Request;
use chronik_kit::ports::free_port;
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataResponsePartition};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

pub const ISOLATED: &str = "isolation = 'process'";

pub fn segment_plugin() -> PathBuf {
    chronik_kit::built::plugin("segment")
}

/// Builds `faulty.c`, and replaces the library as a package does.
pub fn compile(directory: &Path, name: &str, defines: &[&str]) -> PathBuf {
    let (root, new) = (Path::new(env!("CARGO_MANIFEST_DIR")), directory.join("new.so"));
    let mut cc = Command::new("cc");
    cc.args(["-std=c23", "-w", "-fPIC", "-shared", "-pthread"]).args(defines);
    cc.args(["abi/include", "examples/plain-c"].map(|path| format!("-I{}/../plugins/{path}", root.display())));
    let compiled = cc.arg(root.join("tests/command/isolation/faulty.c")).arg("-o").arg(&new).status();
    assert!(compiled.is_ok_and(|status| status.success()), "a C compiler named cc builds faulty.c");
    fs::rename(new, directory.join(name)).expect("renamed");
    directory.join(name)
}

/// Node ids begin with 1.
pub struct Nodes {
    /// Declared first, so that the processes end before their directory is removed.
    processes: BTreeMap<usize, Process>,
    /// For clients, administration, Raft and replication.
    ports: Vec<[u16; 4]>,
    home: tempfile::TempDir,
    /// Variables of the nodes and of the commands.
    pub environment: Vec<(&'static str, PathBuf)>,
}

impl Nodes {
    pub fn new(count: usize) -> Self {
        let ports = (0..count).map(|_| [0; 4].map(|_| free_port().expect("a free port"))).collect();
        let home = tempfile::tempdir().expect("a directory");
        let nodes = Self { processes: BTreeMap::new(), ports, home, environment: Vec::new() };
        nodes.ids().for_each(|node| fs::create_dir(nodes.path(node, "")).expect("created"));
        nodes
    }

    /// Started nodes with `faulty.c` and these keys of the plug-in. They have the topic `p` in it, and `s` in `segment`.
    pub fn with_topics(count: usize, defines: &[&str], keys: &str) -> Self {
        let mut nodes = Self::new(count);
        let library = nodes.compile(defines);
        nodes.configure("", Some((&library, keys)));
        nodes.start_all();
        nodes.run("topic create p --config chronik.storage=cold", "");
        nodes.run("topic create s", "");
        nodes
    }

    pub fn compile(&self, defines: &[&str]) -> PathBuf {
        compile(self.home.path(), "cold.so", defines)
    }

    pub fn ids(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.ports.len()
    }

    /// In the node's working directory.
    pub fn path(&self, node: usize, name: &str) -> PathBuf {
        self.home.path().join(node.to_string()).join(name)
    }

    /// `port`: 0 for clients, 1 for administration, 2 for Raft, 3 for replication.
    pub fn address(&self, node: usize, port: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[node - 1][port]).into()
    }

    pub fn configure(&self, keys: &str, plugin: Option<(&Path, &str)>) {
        let voters: Vec<_> = self.ids().map(|voter| format!("{voter}@{}", self.address(voter, 2))).collect();
        for node in self.ids() {
            let [kafka, admin, raft, replication] = [0, 1, 2, 3].map(|port| self.address(node, port));
            let mut text = format!(
                "node = {{ id = {node}, data_dir = 'data', worker_threads = 2 }}\nkafka.listen = '{kafka}'\n\
                 admin.listen = '{admin}'\n{keys}\n"
            );
            if voters.len() > 1 {
                text += &format!(
                    "raft.listen = '{raft}'\nreplication.listen = '{replication}'\n\
                     cluster = {{ voters = {voters:?}, session_timeout_ms = 30000 }}\n\
                     topics = {{ default_replication_factor = 3, min_insync_replicas = 2 }}\n"
                );
            }
            text.extend(
                plugin.map(|(path, keys)| format!("[[storage.plugins]]\nname = 'cold'\npath = {path:?}\n{keys}\n")),
            );
            fs::write(self.path(node, "chronik.toml"), text).expect("written");
        }
    }

    /// Does not wait until the node is ready.
    pub fn start(&mut self, node: usize) {
        self.start_with(node, &[]);
    }

    pub fn start_with(&mut self, node: usize, flags: &[&str]) {
        let mut flags = flags.to_vec();
        flags.extend((self.ports.len() > 1).then_some("--bootstrap"));
        self.start_without_bootstrap(node, &flags);
    }

    pub fn start_without_bootstrap(&mut self, node: usize, flags: &[&str]) {
        let mut command = program();
        command.current_dir(self.path(node, "")).args(["serve", "--config", "chronik.toml"]).args(flags);
        self.start_by(node, command.envs(self.environment.clone()));
    }

    /// Runs this command as the node.
    pub fn start_by(&mut self, node: usize, command: &mut Command) {
        let process = Process::spawn_with_log(command, &self.path(node, "log")).expect("it starts");
        self.processes.insert(node, process);
    }

    pub fn start_all(&mut self) {
        self.ids().for_each(|node| self.start(node));
        self.wait("all nodes are ready", || self.ids().all(|node| is_ready(&self.address(node, 1).to_string())));
    }

    pub fn process(&self, node: usize) -> &Process {
        &self.processes[&node]
    }

    pub fn is_running(&self, node: usize) -> bool {
        self.processes.get(&node).is_some_and(|process| !process.has_ended())
    }

    pub fn log(&self, node: usize) -> String {
        read_log(&self.path(node, "log"), 1 << 20)
    }

    pub fn status(&self, node: usize) -> String {
        Request::get("/cluster").send(self.address(node, 1)).map(|response| response.body).unwrap_or_default()
    }

    /// Fails with the ends of the logs if the time since `began` is over.
    pub fn check_time(&self, began: Instant, what: &str) {
        let logs = || self.ids().map(|node| read_log(&self.path(node, "log"), 5_000)).collect::<Vec<_>>();
        assert!(began.elapsed() < TIMEOUT, "not seen: {what}\n{}", logs().join("\n---\n"));
    }

    pub fn wait(&self, what: &str, is_so: impl Fn() -> bool) {
        let began = Instant::now();
        while !is_so() {
            self.check_time(began, what);
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    pub fn wait_for_log(&self, node: usize, text: &str) {
        self.wait(text, || self.log(node).contains(text));
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn run(&self, words: &str, input: &str) -> String {
        self.try_run(words, input).unwrap_or_else(|why| panic!("{words}: {why}\n{}", self.log(1)))
    }

    /// A command for this cluster.
    pub fn command(&self, words: &str) -> Command {
        let mut command = program();
        command.args(words.split(' ')).args(["--timeout", "60", "--bootstrap", &self.address(1, 0).to_string()]);
        command.envs(self.environment.clone());
        command
    }

    /// Returns the output of a command, or its errors.
    pub fn try_run(&self, words: &str, input: &str) -> Result<String, String> {
        let ran = self.command(words).pipe(input);
        if ran.is_ok() { Ok(ran.out) } else { Err(ran.err) }
    }

    pub fn records(&self, topic: &str) -> String {
        self.run(&format!("consume {topic} --from-beginning --exit-at-end"), "")
    }

    /// The id of the plug-in's process, if it runs: it locks its file.
    pub fn plugin(&self, node: usize) -> Option<Pid> {
        let path = self.path(node, "data/plugins/cold.pid");
        fs::File::open(&path).ok()?.try_lock_shared().err()?;
        Pid::from_raw(fs::read_to_string(path).ok()?.trim().parse().ok()?)
    }

    pub fn signal_plugin(&self, node: usize, signal: Signal) -> Pid {
        let process = self.plugin(node).expect("the plug-in runs");
        kill_process(process, signal).expect("it exists");
        process
    }

    pub async fn partition(&self, node: usize, topic: &str) -> MetadataResponsePartition {
        let all = MetadataRequest { topics: None, ..Default::default() };
        let topics = Client::at(self.address(node, 0)).await.ask_in(12, all).await.topics;
        let found = topics.into_iter().find(|it| it.name.as_deref() == Some(topic));
        found.and_then(|mut topic| topic.partitions.pop()).unwrap_or_default()
    }

    /// Waits until the topic has a leader and all its replicas are in sync. Returns the leader.
    pub async fn settled(&self, topic: &str) -> usize {
        let began = Instant::now();
        loop {
            let partition = self.partition(1, topic).await;
            if partition.leader_id > 0 && partition.isr_nodes.len() == self.ports.len() {
                return partition.leader_id as usize;
            }
            self.check_time(began, "all replicas are in sync");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub async fn client(&self, node: usize) -> Client {
        Client::at(self.address(node, 0)).await
    }
}

/// Writes numbered records with acks=all to whichever node accepts them.
#[derive(Default)]
pub struct Writer {
    pub acknowledged: AtomicUsize,
    pub must_stop: AtomicBool,
}

impl Writer {
    /// Checks at the end that the topic has each acknowledged record at its offset. Returns the errors after the first record.
    pub async fn run(&self, nodes: &Nodes, topic: &str, pause: Duration) -> Vec<i16> {
        let (mut clients, mut at, mut records, mut errors) = (Vec::new(), 0, Vec::new(), Vec::new());
        for node in nodes.ids() {
            clients.push(nodes.client(node).await);
        }
        while !self.must_stop.load(Ordering::Relaxed) {
            let value = format!("{:01000}", records.len() + errors.len());
            let answer = clients[at].produce(topic, -1, sealed(batch(&[&value]))).await;
            if answer.error_code == 0 {
                records.push((answer.base_offset, value));
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(pause).await;
            } else {
                errors.extend((!records.is_empty()).then_some(answer.error_code));
                at = (at + 1) % clients.len();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        let stored = nodes.records(topic);
        let stored: Vec<_> = stored.lines().collect();
        for (offset, value) in &records {
            assert!(
                stored.get(*offset as usize) == Some(&value.as_str()),
                "{topic} has lost the record at offset {offset}"
            );
        }
        eprintln!("{topic}: {} acknowledged records, {} errors", records.len(), errors.len());
        errors
    }

    /// Waits until some more records are acknowledged.
    pub async fn goes_on(&self, nodes: &Nodes) {
        let (began, before) = (Instant::now(), self.acknowledged.load(Ordering::Relaxed));
        while self.acknowledged.load(Ordering::Relaxed) < before + 3 {
            nodes.check_time(began, "records are acknowledged");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
