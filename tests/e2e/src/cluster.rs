//! Several brokers as one cluster. Each is a process that can be killed, paused, stopped and restarted.

use crate::broker::{binary, free_port, get};
use crate::disk::Disk;
use crate::relay::{Network, Ports};
use chronik_kit::broker::{Process, is_ready, read_log};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Much longer than any of these operations takes, even if the machine is blocked for a minute. Only a hang exceeds it.
pub const TIMEOUT: Duration = Duration::from_secs(600);
/// The time for a response of an admin port.
const HTTP_LIMIT: Duration = Duration::from_secs(5);
/// Bytes at the end of each log that are printed when a test fails.
const LOG_SHOWN_BYTES: usize = 6 * 1024;

/// **Invariant:** no process outlives this value.
pub struct Cluster {
    nodes: Vec<Node>,
    /// The number of initial voters: the first nodes, listed in `cluster.voters`.
    voters: usize,
    network: Option<Network>,
    /// One per node, or empty.
    disks: Vec<Disk>,
    home: TempDir,
}

struct Node {
    kafka: u16,
    admin: u16,
    planes: Ports,
    process: Option<Process>,
    settings: Vec<String>,
    /// The broker's binary.
    program: PathBuf,
    /// Further environment variables.
    variables: Vec<(String, String)>,
    /// The verifier file for the first start.
    first_user: Option<PathBuf>,
}

impl Node {
    fn new(settings: Vec<String>) -> Self {
        let (kafka, admin, planes) = (free_port(), free_port(), new_planes());
        Self {
            kafka,
            admin,
            planes,
            process: None,
            settings,
            program: binary(),
            variables: Vec::new(),
            first_user: None,
        }
    }
}

fn new_planes() -> Ports {
    Ports { raft: free_port(), replication: free_port(), raft_relay: free_port(), replication_relay: free_port() }
}

/// Creates certificates for these nodes, for example "1,2,3", and their certificate authority.
pub fn make_certs(directory: &Path, nodes: &str) {
    let mut certs = Command::new(binary());
    certs.args(["cluster", "certs"]).arg(directory).args(["--nodes", nodes]);
    let made = certs.output().expect("it runs");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
}

/// The value of `CHRONIK_CLUSTER_TRANSPORT`.
pub fn transport() -> String {
    std::env::var("CHRONIK_CLUSTER_TRANSPORT").unwrap_or_else(|_| "tcp".into())
}

impl Cluster {
    /// Starts this many blank nodes together, each with these settings of the form `key=value`, and waits until all of
    /// them are ready. The transport between them is the value of `CHRONIK_CLUSTER_TRANSPORT`: "tcp", "grpc" or "quic",
    /// all with TLS.
    pub fn start(count: usize, settings: &[&str]) -> Self {
        Self::start_with(count, |_| settings.iter().map(ToString::to_string).collect())
    }

    /// As [`Cluster::start`], with separate settings for each node.
    pub fn start_with(count: usize, settings: impl Fn(usize) -> Vec<String>) -> Self {
        Self::start_cluster(count, settings, |_| Ok(Vec::new()), false).expect("no disk is mounted")
    }

    /// As [`Cluster::start_with`], with the first user in this verifier file.
    pub fn start_with_first_user(count: usize, verifier: &Path, settings: impl Fn(usize) -> Vec<String>) -> Self {
        let node = |id| Node { first_user: Some(verifier.to_owned()), ..Node::new(settings(id)) };
        Self::start_nodes((1..=count).map(node).collect(), |_| Ok(Vec::new()), false).expect("no disk is mounted")
    }

    /// As [`Cluster::start`], with further environment variables. `settings` gets each node's port for clients.
    pub fn start_with_variables(
        count: usize,
        variables: &[(String, String)],
        settings: impl Fn(u16) -> Vec<String>,
    ) -> Self {
        let node = |_| {
            let node = Node::new(Vec::new());
            Node { settings: settings(node.kafka), variables: variables.to_vec(), ..node }
        };
        Self::start_nodes((0..count).map(node).collect(), |_| Ok(Vec::new()), false).expect("no disk is mounted")
    }

    /// As [`Cluster::start`], with the binary of another release.
    pub fn start_release(count: usize, program: &Path) -> Self {
        Self::start_release_with(count, program, &[])
    }

    /// As [`Cluster::start_release`], with settings.
    pub fn start_release_with(count: usize, program: &Path, settings: &[&str]) -> Self {
        let settings: Vec<String> = settings.iter().map(ToString::to_string).collect();
        let nodes = (0..count).map(|_| Node { program: program.to_owned(), ..Node::new(settings.clone()) }).collect();
        Self::start_nodes(nodes, |_| Ok(Vec::new()), false).expect("no disk is mounted")
    }

    /// Starts one broker without `cluster.voters`, and waits until it is ready. See [`Cluster::name_voters`].
    pub fn start_alone() -> Self {
        Self::start_alone_with(None, &[])
    }

    /// As [`Cluster::start_alone`], with settings. `archive` has the content of the data directory, packed with `tar -z`.
    pub fn start_alone_with(archive: Option<&Path>, settings: &[&str]) -> Self {
        let node = Node::new(settings.iter().map(ToString::to_string).collect());
        let home = tempfile::Builder::new().prefix("chronik-e2e-").tempdir().expect("a temporary directory");
        let mut cluster = Self { voters: 0, nodes: vec![node], network: None, disks: Vec::new(), home };
        make_certs(&cluster.certs(), "1");
        if let Some(archive) = archive {
            fs::create_dir(cluster.data(1)).expect("a new directory");
            let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(cluster.data(1)).status();
            assert!(unpacked.expect("tar runs").success());
        }
        cluster.configure(1);
        cluster.spawn(1, &[]);
        cluster.wait("the broker serves", |cluster| cluster.is_ready(1));
        cluster
    }

    /// Names this many of the first nodes in `cluster.voters` of all nodes, for their next start.
    pub fn name_voters(&mut self, count: usize) {
        self.voters = count;
        self.ids().for_each(|id| self.configure(id));
    }

    /// As [`Cluster::start`], with relays between the nodes: see [`Cluster::network`].
    pub fn start_on_relays(count: usize, settings: &[&str]) -> Self {
        let settings = |_| settings.iter().map(ToString::to_string).collect();
        Self::start_cluster(count, settings, |_| Ok(Vec::new()), true).expect("no disk is mounted")
    }

    /// As [`Cluster::start`], with disks for [`Cluster::cut_power_and_restart`]. Prints the reason and returns `None`
    /// if this machine or this user cannot mount them.
    pub fn start_on_disks(count: usize, settings: &[&str]) -> Option<Self> {
        let disks = |home: &Path| {
            let disk = |id| Disk::mounted(home.join(format!("disk-{id}.img")), home.join(format!("node-{id}")));
            (1..=count).map(disk).collect()
        };
        match Self::start_cluster(count, |_| settings.iter().map(ToString::to_string).collect(), disks, false) {
            Ok(cluster) => Some(cluster),
            Err(why) => {
                assert!(std::env::var_os("CI").is_none(), "separate disks cannot be mounted here: {why}");
                eprintln!("NOT RUN: this test needs python3, mkfs.ext4 and permission to mount: {why}");
                None
            }
        }
    }

    fn start_cluster(
        count: usize,
        settings: impl Fn(usize) -> Vec<String>,
        disks: impl FnOnce(&Path) -> Result<Vec<Disk>, String>,
        relays: bool,
    ) -> Result<Self, String> {
        Self::start_nodes((1..=count).map(|id| Node::new(settings(id))).collect(), disks, relays)
    }

    fn start_nodes(
        nodes: Vec<Node>,
        disks: impl FnOnce(&Path) -> Result<Vec<Disk>, String>,
        relays: bool,
    ) -> Result<Self, String> {
        let home = tempfile::Builder::new().prefix("chronik-e2e-").tempdir().expect("a temporary directory");
        let planes: Vec<Ports> = nodes.iter().map(|node| node.planes).collect();
        let network = relays.then(|| Network::start(&planes, transport() == "quic"));
        let disks = disks(home.path())?;
        let mut cluster = Self { voters: nodes.len(), nodes, network, disks, home };
        let ids: Vec<String> = cluster.ids().map(|id| id.to_string()).collect();
        make_certs(&cluster.certs(), &ids.join(","));
        for id in cluster.ids() {
            cluster.configure(id);
            cluster.spawn(id, &["--bootstrap"]);
        }
        cluster.wait("all nodes serve", |cluster| cluster.ids().all(|id| cluster.is_ready(id)));
        Ok(cluster)
    }

    /// The relays between the nodes, if the cluster was started with them.
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("it was started on relays")
    }

    /// The ports of a node's planes: those on which it listens and those that other nodes connect to.
    pub fn planes(&self, id: usize) -> Ports {
        self.nodes[id - 1].planes
    }

    /// Passes the node's process id to the relays.
    fn update_relay_process(&self, id: usize) {
        if let Some(network) = &self.network {
            network.set_process(id, self.nodes[id - 1].process.as_ref().map(Process::pid));
        }
    }

    pub fn ids(&self) -> impl Iterator<Item = usize> + use<> {
        1..=self.nodes.len()
    }

    /// Writes a node's configuration for its next start.
    pub fn configure(&self, id: usize) {
        fs::write(self.config_path(id), self.config(id)).expect("the configuration is written");
    }

    /// Adds a node that is not a voter, with a certificate for its id. It is not started.
    pub fn add(&mut self, settings: &[&str]) -> usize {
        self.nodes.push(Node::new(settings.iter().map(ToString::to_string).collect()));
        let id = self.nodes.len();
        make_certs(&self.certs(), &id.to_string());
        self.configure(id);
        id
    }

    /// Kills the node that was added last, which has never joined.
    pub fn remove_last(&mut self) {
        self.kill(self.nodes.len());
        self.nodes.pop();
    }

    /// Gives the node's planes new ports from its next start. Only its own configuration is changed.
    pub fn relocate(&mut self, id: usize) {
        self.nodes[id - 1].planes = new_planes();
        self.configure(id);
    }

    /// Installs the binary of another release on a node, for its next start.
    pub fn install(&mut self, id: usize, program: &Path) {
        self.nodes[id - 1].program = program.to_owned();
    }

    /// Changes a setting of one node for its next start.
    pub fn set(&mut self, id: usize, setting: &str) {
        let key = setting.split('=').next().unwrap_or_default().to_owned() + "=";
        self.nodes[id - 1].settings.retain(|known| !known.starts_with(&key));
        self.nodes[id - 1].settings.push(setting.to_owned());
        self.configure(id);
    }

    pub fn config_path(&self, id: usize) -> PathBuf {
        self.home.path().join(format!("node-{id}.toml"))
    }

    fn log_path(&self, id: usize) -> PathBuf {
        self.home.path().join(format!("node-{id}.log"))
    }

    pub fn data(&self, id: usize) -> PathBuf {
        self.home.path().join(format!("node-{id}"))
    }

    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// The directory with the certificates of the nodes and of their authority.
    pub fn certs(&self) -> PathBuf {
        self.home.path().join("certs")
    }

    fn config(&self, id: usize) -> String {
        let own = &self.nodes[id - 1];
        let raft = |planes: Ports| if self.network.is_some() { planes.raft_relay } else { planes.raft };
        let voters = (1..=self.voters).map(|id| format!("{id}@127.0.0.1:{}", raft(self.planes(id))));
        let at = |port: u16| format!("127.0.0.1:{port}");
        let mut keys = BTreeMap::from([
            ("node.id", id.to_string()),
            ("node.data_dir", self.data(id).display().to_string()),
            ("kafka.listen", at(own.kafka)),
            ("admin.listen", at(own.admin)),
            ("cluster.voters", voters.collect::<Vec<_>>().join(",")),
            ("raft.listen", at(own.planes.raft)),
            ("replication.listen", at(own.planes.replication)),
            ("raft.transport", transport()),
            ("replication.transport", transport()),
        ]);
        if self.network.is_some() {
            keys.insert("replication.advertise", at(own.planes.replication_relay));
        }
        for setting in &own.settings {
            let (key, value) = setting.split_once('=').expect("key=value");
            keys.insert(key, value.to_owned());
        }
        // The certificate belongs to the id in the configuration.
        let id = &keys["node.id"];
        let files = [
            ("cluster.tls.cert", format!("node-{id}.pem")),
            ("cluster.tls.key", format!("node-{id}.key")),
            ("cluster.tls.ca", "ca.pem".into()),
        ];
        for (key, file) in files {
            keys.entry(key).or_insert_with(|| self.certs().join(file).display().to_string());
        }
        if self.voters == 0 {
            keys.retain(|key, _| !["cluster.", "raft.", "replication."].iter().any(|section| key.starts_with(section)));
        }
        // A setting without a value leaves the key out.
        keys.retain(|_, value| !value.is_empty());
        let line = |(key, value): (&str, String)| match key {
            "cluster.voters" => {
                let voters: Vec<String> = value.split(',').map(|voter| format!("{voter:?}")).collect();
                format!("{key} = [{}]\n", voters.join(", "))
            }
            // Other lists are written as in the file.
            _ if value.starts_with('[') => format!("{key} = {value}\n"),
            _ if value.parse::<i64>().is_ok() || value == "true" || value == "false" => format!("{key} = {value}\n"),
            _ => format!("{key} = {value:?}\n"),
        };
        keys.into_iter().map(line).collect()
    }

    fn spawn(&mut self, id: usize, flags: &[&str]) {
        let log = self.log_path(id);
        let mut command = Command::new(&self.nodes[id - 1].program);
        command.arg("serve").args(flags).arg("--config").arg(self.config_path(id));
        let node = &mut self.nodes[id - 1];
        command.envs(node.variables.iter().cloned());
        if let Some(verifier) = node.first_user.take() {
            command.arg("--first-user").arg(verifier);
        }
        assert!(node.process.is_none(), "node {id} runs");
        node.process = Some(Process::spawn_with_log(&mut command, &log).expect("the node starts"));
        self.update_relay_process(id);
    }

    /// Restarts a node that was killed or stopped, without waiting until it is ready.
    pub fn restart(&mut self, id: usize) {
        // `--bootstrap` has no effect on a node that already has data.
        self.spawn(id, &["--bootstrap"]);
    }

    /// Starts a node with these flags of `chronik serve`, without waiting until it is ready.
    pub fn start_node(&mut self, id: usize, flags: &[&str]) {
        self.spawn(id, flags);
    }

    /// Runs a command of the broker's binary. Returns whether it succeeded, and its output.
    pub fn run(&self, words: &[&str]) -> (bool, String) {
        let output = Command::new(binary()).args(words).output().expect("it runs");
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&text).into_owned())
    }

    /// The address of a node's health checks and metrics.
    pub fn admin(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.nodes[id - 1].admin)
    }

    pub fn bootstrap(&self) -> String {
        self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.kafka)).collect::<Vec<_>>().join(",")
    }

    pub fn bootstrap_of(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.nodes[id - 1].kafka)
    }

    pub fn is_running(&self, id: usize) -> bool {
        self.nodes[id - 1].process.is_some()
    }

    /// Whether the node's process has ended by itself. If so, the node can be started again.
    pub fn has_ended(&mut self, id: usize) -> bool {
        let ended = self.nodes[id - 1].process.as_ref().is_none_or(Process::has_ended);
        if ended {
            self.nodes[id - 1].process = None;
            self.update_relay_process(id);
        }
        ended
    }

    /// `kill -9`.
    pub fn kill(&mut self, id: usize) {
        self.nodes[id - 1].process.take().expect("a running node").kill();
        self.update_relay_process(id);
    }

    /// Sends `kill -9` to all nodes and restarts them, without waiting until they are ready.
    pub fn kill_all_and_restart(&mut self) {
        for id in self.ids() {
            self.kill(id);
        }
        for id in self.ids() {
            self.restart(id);
        }
    }

    /// Cuts the power of all nodes at the same moment, which removes everything that was not synced. Then restarts all
    /// nodes, without waiting until they are ready. Returns the number of lost bytes.
    pub fn cut_power_and_restart(&mut self) -> u64 {
        // All processes are paused first, so that none of them writes or responds to a client after another one has
        // lost its power.
        let running: Vec<usize> = self.ids().filter(|id| self.is_running(*id)).collect();
        running.iter().for_each(|id| self.pause(*id));
        running.iter().for_each(|id| self.kill(*id));
        let unsynced_data: Vec<_> = self.disks.iter().map(Disk::unsynced_data).collect();
        Disk::cut_power(&self.disks);
        let gone = self.disks.iter().zip(&unsynced_data).map(|(disk, unsynced_data)| disk.remount(unsynced_data)).sum();
        for id in self.ids() {
            self.restart(id);
        }
        gone
    }

    /// Sends SIGSTOP: the process keeps its connections and does nothing.
    pub fn pause(&self, id: usize) {
        self.signal(id, Signal::STOP);
    }

    pub fn resume(&self, id: usize) {
        self.signal(id, Signal::CONT);
    }

    /// Sends SIGHUP: the node reads its configuration again.
    pub fn reload(&self, id: usize) {
        self.signal(id, Signal::HUP);
    }

    fn signal(&self, id: usize, signal: Signal) {
        self.process(id).signal(signal);
    }

    pub fn process(&self, id: usize) -> &Process {
        self.nodes[id - 1].process.as_ref().expect("a running node")
    }

    /// Sends SIGTERM and waits until the process has ended.
    pub fn terminate(&mut self, id: usize) {
        let status = self.nodes[id - 1].process.take().expect("a running node").terminate(TIMEOUT);
        let status = status.unwrap_or_else(|| panic!("node {id} does not stop"));
        assert!(status.success(), "node {id} ended with {status}");
        self.update_relay_process(id);
    }

    /// A response of a node's admin port, head and body. `None` if the port does not respond.
    pub fn http(&self, id: usize, path: &str) -> Option<String> {
        Some(get(self.admin(id), &self.data(id), path, HTTP_LIMIT)?.to_string())
    }

    pub fn is_ready(&self, id: usize) -> bool {
        is_ready(&self.admin(id))
    }

    /// A node's view of the cluster, as JSON.
    pub fn status(&self, id: usize) -> Option<Value> {
        serde_json::from_str(&get(self.admin(id), &self.data(id), "/cluster", HTTP_LIMIT)?.body).ok()
    }

    /// The transports of a plane's links, in the order of their nodes, as one node sees them.
    pub fn transports(&self, id: usize, plane: &str) -> Vec<String> {
        let links = self.status(id).and_then(|status| status["links"].as_array().cloned()).unwrap_or_default();
        let of_plane = links.iter().filter(|link| link["plane"] == plane);
        of_plane.filter_map(|link| Some(link["transport"].as_str()?.to_owned())).collect()
    }

    /// True if every node reports that all nodes are ready and not fenced, that every replica is in sync, and that
    /// every node votes with its current directory. In this state a cluster of three tolerates the loss of any one
    /// node.
    pub fn is_whole(&self) -> bool {
        self.ids().all(|id| {
            self.is_ready(id)
                && self.status(id).is_some_and(|status| {
                    let list = |key: &str| status[key].as_array().cloned().unwrap_or_default();
                    let empty = status["not_in_sync"].as_array().is_some_and(Vec::is_empty);
                    let active = list("nodes").iter().filter(|node| node["fenced"] == false).count();
                    let raft = list("raft");
                    let vote = raft.iter().all(|member| member["role"] != "learner" && member["former_disk"] != true);
                    empty && active == self.nodes.len() && raft.len() == self.nodes.len() && vote
                })
        })
    }

    pub fn wait(&self, what: &str, is_so: impl Fn(&Self) -> bool) {
        let end = Instant::now() + TIMEOUT;
        while !is_so(self) {
            assert!(Instant::now() < end, "timed out waiting until {what}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn log(&self, id: usize) -> String {
        read_log(&self.log_path(id), usize::MAX)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for id in self.ids().filter(|id| self.is_running(*id)) {
                let status = self.status(id).unwrap_or_default();
                for key in ["term", "controller", "nodes", "not_in_sync", "not_following", "waiting_to_be_committed"] {
                    eprintln!("-- node {id}: {key}: {:.LOG_SHOWN_BYTES$}", status[key].to_string());
                }
            }
        }
        for node in &mut self.nodes {
            node.process = None;
        }
        if std::thread::panicking() {
            for id in self.ids() {
                let log = read_log(&self.log_path(id), LOG_SHOWN_BYTES);
                eprintln!("-- the log of node {id}:\n{log}\n-- end");
            }
            self.home.disable_cleanup(true);
            eprintln!("-- all files are kept in {}", self.home.path().display());
        }
    }
}
