//! A single broker that can grow to three nodes, with its object store and its backups in one directory.

use crate::executable::{Ran, Run, optimised};
use chronik_kit::broker::{Process, read_log};
use chronik_kit::http::Request;
use chronik_kit::ports::free_port;
use chronik_kit::wait::Wait;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// No step takes this long, unless the test fails.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The name of the second storage engine.
pub const PLUGIN: &str = "other";
const LOG_BYTES_SHOWN: usize = 6_000;

/// The ports of a node: for clients, the admin endpoint, Raft, replication and the schema registry.
type Ports = [u16; 5];

pub struct Site {
    running: BTreeMap<i32, Process>,
    ports: [Ports; 3],
    pub connections: RefCell<BTreeMap<i32, TcpStream>>,
    /// The number of nodes in `cluster.voters`; 0 for a single broker.
    pub voters: i32,
    /// The directory of the object store, below [`Site::path`].
    pub store: String,
    /// Variables for all brokers and commands.
    pub environment: Vec<(&'static str, OsString)>,
    home: TempDir,
}

/// Repeats `attempt` until it succeeds.
#[track_caller]
pub fn until<T>(attempt: impl FnMut() -> Result<T, String>) -> T {
    Wait::at_most(TIMEOUT).pause_ms(50).until("success", attempt)
}

pub fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}

/// All files below a directory, in the order of their names.
pub fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<_> = paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

impl Site {
    /// No broker runs yet.
    pub fn new() -> Self {
        let ports = [(); 3].map(|()| [(); 5].map(|()| free_port().expect("a free port")));
        let home = tempfile::tempdir().expect("a directory");
        Self {
            running: BTreeMap::new(),
            ports,
            connections: RefCell::default(),
            voters: 0,
            store: "store".into(),
            environment: Vec::new(),
            home,
        }
    }

    pub fn started() -> Self {
        let mut site = Self::new();
        site.start(&[1], &[]);
        site
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub fn nodes(&self) -> Vec<i32> {
        self.running.keys().copied().collect()
    }

    fn addresses(&self, node: i32) -> [String; 5] {
        self.ports[node as usize - 1].map(|port| format!("127.0.0.1:{port}"))
    }

    pub fn address(&self, node: i32) -> String {
        self.addresses(node)[0].clone()
    }

    pub fn registry_address(&self, node: i32) -> String {
        self.addresses(node)[4].clone()
    }

    /// Writes the configuration file `NODE.toml`. Segments are tiny and intervals short, so that a test needs little of both.
    fn configure(&self, node: i32) {
        let ([kafka, admin, raft, replication, registry], store) = (self.addresses(node), self.path(&self.store));
        fs::create_dir_all(&store).expect("created");
        let plugin = chronik_kit::built::plugin_beside(&optimised(), "segment");
        let store = store.display();
        let mut text = format!(
            r#"node = {{ id = {node}, data_dir = "data-{node}", worker_threads = 2 }}
kafka = {{ listen = "{kafka}" }}
admin = {{ listen = "{admin}" }}
registry = {{ listen = "{registry}" }}
storage = {{ plugins = [{{ name = "{PLUGIN}", path = {plugin:?} }}] }}
remote = {{ url = "file://{store}", memory_bytes = "1MiB", delete_delay_ms = 2000, state_interval_ms = 1000 }}
topics = {{ segment_bytes = 1024, max_message_bytes = 1024, retention_ms = -1, retention_check_interval_ms = 300 }}
groups = {{ offsets_partitions = 1 }}
transactions = {{ state_partitions = 1 }}
"#
        );
        if self.voters > 0 {
            let voters: Vec<_> = (1..=self.voters).map(|id| format!("{id}@{}", self.addresses(id)[2])).collect();
            text += &format!(
                "cluster = {{ voters = {voters:?}, session_timeout_ms = 4000 }}\nraft = {{ listen = {raft:?} }}\n\
                 replication = {{ listen = {replication:?} }}\n"
            );
        }
        fs::write(self.path(&format!("{node}.toml")), text).expect("written");
    }

    fn command(&self) -> Command {
        let mut command = Command::new(optimised());
        command.current_dir(self.home.path()).envs(self.environment.iter().cloned());
        command
    }

    /// Starts these nodes, and waits until they serve.
    pub fn start(&mut self, nodes: &[i32], flags: &[&str]) {
        for &node in nodes {
            self.configure(node);
            let (mut command, log) = (self.command(), self.path(&format!("{node}.log")));
            command.args(["serve", "--config", &format!("{node}.toml")]).args(flags);
            self.running.insert(node, Process::spawn_with_log(&mut command, &log).expect("it starts"));
        }
        for node in nodes {
            assert!(self.running[node].becomes_ready(&self.addresses(*node)[1], TIMEOUT), "node {node} does not serve");
        }
    }

    pub fn kill(&mut self, node: i32) {
        self.running.remove(&node);
        self.connections.get_mut().remove(&node);
    }

    pub fn lose_disk(&mut self, node: i32) {
        self.kill(node);
        fs::remove_dir_all(self.path(&format!("data-{node}"))).expect("removed");
    }

    /// Loses all disks, and starts a single broker that this command has restored. Returns what the command has printed.
    pub fn restore(&mut self, line: &str) -> String {
        self.nodes().into_iter().for_each(|node| self.lose_disk(node));
        self.voters = 0;
        self.configure(1);
        let said = self.run(line);
        self.start(&[1], &[]);
        said
    }

    /// `words` are the directory of the backup, and further options. The broker is a new cluster, and gets a new store.
    pub fn restore_backup(&mut self, words: &str) -> String {
        self.store.push('+');
        self.restore(&format!("backup restore --data-dir data-1 {words}"))
    }

    pub fn restore_store(&mut self) -> String {
        self.restore("remote restore --old-cluster-is-gone --config 1.toml")
    }

    /// Makes the single broker a cluster, and adds two nodes.
    pub fn grow(&mut self) {
        self.kill(1);
        self.voters = 1;
        self.start(&[1], &[]);
        self.voters = 3;
        self.start(&[2, 3], &[]);
        self.until_all_vote();
    }

    /// A command that runs in the directory of the site.
    pub fn command_of(&self, line: &str) -> Command {
        let mut command = self.command();
        let bootstrap: Vec<_> = self.running.keys().map(|node| self.address(*node)).collect();
        command.env("CHRONIK_BOOTSTRAP", if bootstrap.is_empty() { self.address(1) } else { bootstrap.join(",") });
        command.args(line.split_whitespace());
        command
    }

    pub fn try_run(&self, line: &str) -> Ran {
        self.command_of(line).run().text()
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.try_run(line).ok().out
    }

    /// Runs a command that is a client of the brokers.
    #[track_caller]
    pub fn admin(&self, line: &str) -> String {
        self.run(&format!("{line} --timeout {}", TIMEOUT.as_secs()))
    }

    /// Runs a command that must fail with these words, and returns all that it has said about it.
    #[track_caller]
    pub fn refused(&self, line: &str, words: &str) -> String {
        self.try_run(line).exits(1).fails_with(words).err
    }

    /// Waits until all nodes have their votes.
    pub fn until_all_vote(&self) {
        for node in self.nodes().into_iter().filter(|_| self.voters > 0) {
            until(|| {
                let body = Request::get("/cluster").send(&self.addresses(node)[1]).map_err(|why| why.to_string())?.body;
                let status: Value = serde_json::from_str(&body).map_err(|why| why.to_string())?;
                let members = status["raft"].as_array().cloned().unwrap_or_default();
                let votes = |member: &Value| member["role"] != "learner" && member["former_disk"] != true;
                ensure(members.len() == self.running.len() && members.iter().all(votes), || body)
            });
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.running.clear();
            self.home.disable_cleanup(true);
            let end_of = |node| read_log(&self.path(&format!("{node}.log")), LOG_BYTES_SHOWN);
            let logs = [1, 2, 3].map(|node| format!("--- node {node}\n{}", end_of(node))).concat();
            eprintln!("{logs}--- all files are kept in {}", self.home.path().display());
        }
    }
}
