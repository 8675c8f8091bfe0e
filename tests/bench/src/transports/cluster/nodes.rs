//! A cluster of three new nodes on this machine with one transport, for one turn.

use crate::admin::get;
use crate::broker::{self, BrokerError, Volumes};
use crate::network::Ends;
use crate::requests::topics::Cluster;
use crate::transports::layer::{Layer, Transport, label};
use crate::transports::paths::Samples;
use crate::transports::store;
use chronik_kit::broker::Process;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time limit for nodes to become ready, to restart, and to get in sync.
const WITHIN: Duration = Duration::from_secs(90);
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// Length of a node's log that is shown if it does not start.
const LOG_SHOWN_BYTES: usize = 2_048;

struct Node {
    id: i32,
    kafka: u16,
    raft: u16,
    replication: u16,
    admin: u16,
    process: Option<Arc<Process>>,
}

impl Node {
    fn admin(&self) -> String {
        format!("127.0.0.1:{}", self.admin)
    }
}

/// Where the nodes keep their data, and what their processes get besides their settings.
#[derive(Default)]
pub struct Surroundings<'a> {
    /// The parent of their temporary directory.
    pub parent: Option<&'a Path>,
    /// The data directory of each node. Without them, the data is in the temporary directory.
    pub volumes: &'a [PathBuf],
    pub environment: &'a [(&'static str, PathBuf)],
}

/// The cluster. **Invariant:** its processes do not outlive this value.
pub struct Nodes {
    binary: PathBuf,
    layer: Layer,
    ends: Ends,
    certs: PathBuf,
    settings: Vec<String>,
    environment: Vec<(&'static str, PathBuf)>,
    home: tempfile::TempDir,
    volumes: Volumes,
    nodes: Vec<Node>,
}

impl Nodes {
    /// Starts the nodes, and waits until all are ready and in sync.
    pub fn start(
        binary: &Path,
        layer: Layer,
        ends: Ends,
        certs: &Path,
        surroundings: &Surroundings<'_>,
        settings: &[String],
        ids: &[i32],
    ) -> Result<Self, BrokerError> {
        let home = broker::directory(surroundings.parent)?;
        let volumes = Volumes::take(surroundings.volumes)?;
        let environment = surroundings.environment.to_vec();
        let node = |id: &i32| -> Result<Node, BrokerError> {
            let port = || chronik_kit::ports::free_port().ok_or(BrokerError::NoPort);
            Ok(Node { id: *id, kafka: port()?, raft: port()?, replication: port()?, admin: port()?, process: None })
        };
        let nodes = ids.iter().map(node).collect::<Result<_, _>>()?;
        let (certs, settings) = (certs.to_owned(), settings.to_vec());
        let mut all =
            Self { binary: binary.to_owned(), layer, ends, certs, settings, environment, home, volumes, nodes };
        for &id in ids {
            all.spawn(id)?;
        }
        all.until_whole()?;
        Ok(all)
    }

    fn node(&self, id: i32) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    fn arguments(&self, node: &Node) -> Vec<String> {
        let Ends { listen, dial } = self.ends;
        let at = |port: u16| format!("127.0.0.1:{port}");
        let voters: Vec<String> = self.nodes.iter().map(|node| format!("{}@{dial}:{}", node.id, node.raft)).collect();
        let volume = self.nodes.iter().position(|other| other.id == node.id).and_then(|index| self.volumes.get(index));
        let data_dir = volume.cloned().unwrap_or_else(|| self.home.path().join(format!("node-{}", node.id)));
        let mut settings = vec![
            format!("node.id={}", node.id),
            format!("node.data_dir={}", data_dir.display()),
            format!("kafka.listen={}", at(node.kafka)),
            format!("admin.listen={}", at(node.admin)),
            format!("raft.listen={listen}:{}", node.raft),
            format!("replication.listen={listen}:{}", node.replication),
            format!("replication.advertise={dial}:{}", node.replication),
            format!("cluster.voters={}", voters.join(",")),
            // The client of the latencies has a request in flight for each record, also on a long path.
            "limits.pending_requests_per_connection=10000".to_owned(),
        ];
        if self.layer.via_store {
            settings.push(format!("node.rack=zone-{}", node.id));
        }
        if !listen.is_loopback() && !self.layer.tls {
            // The network namespace belongs to this run.
            settings.push("cluster.unsafe_plaintext_beyond_loopback=true".to_owned());
        }
        for plane in ["raft", "replication"] {
            settings.push(format!("{plane}.transport={}", self.layer.transport.name()));
            // Also for the transports that `--broker-set` or a firewall makes the nodes use.
            for transport in [Transport::Tcp, Transport::Grpc, Transport::Quic].map(Transport::name) {
                settings
                    .extend(self.layer.congestion.map(|it| format!("{plane}.{transport}.congestion={}", it.name())));
            }
            // The default is not set, because a `--broker-binary` of an earlier release refuses the key.
            if self.layer.is_direct {
                settings.push(format!("{plane}.grpc.codec=direct"));
            }
            if self.layer.transport == Transport::Quic {
                settings.push(format!("{plane}.quic.mtu_bytes={}", self.layer.mtu_bytes));
            }
        }
        if self.layer.tls {
            let files = [
                ("cert", format!("node-{}.pem", node.id)),
                ("key", format!("node-{}.key", node.id)),
                ("ca", "ca.pem".into()),
            ];
            settings.extend(files.map(|(key, file)| format!("cluster.tls.{key}={}", self.certs.join(file).display())));
        }
        settings.extend(self.settings.iter().cloned());
        let pairs = settings.into_iter().flat_map(|setting| ["--set".to_owned(), setting]);
        ["serve", "--bootstrap"].map(str::to_owned).into_iter().chain(pairs).collect()
    }

    /// Starts a node without waiting for it.
    pub fn spawn(&mut self, id: i32) -> Result<(), BrokerError> {
        let Some(node) = self.node(id) else { return Ok(()) };
        let log = self.home.path().join(format!("node-{id}.log"));
        let log =
            std::fs::File::options().create(true).append(true).open(log).map_err(broker::io("write a node's log"))?;
        let errors = log.try_clone().map_err(broker::io("write a node's log"))?;
        let mut command = Command::new(&self.binary);
        command.args(self.arguments(node)).envs(self.environment.clone()).stdout(log).stderr(errors);
        let child = broker::start_process(&mut command)?;
        if let Some(node) = self.nodes.iter_mut().find(|node| node.id == id) {
            node.process = Some(child);
        }
        Ok(())
    }

    pub fn is_via_store(&self) -> bool {
        self.layer.via_store
    }

    /// Makes a new topic replicate in the way of the candidate.
    pub fn route(&self, topic: &str) -> io::Result<()> {
        if !self.layer.via_store {
            return Ok(());
        }
        match (Cluster { bootstrap: &self.bootstrap(), tls: None }).configure(topic, store::OF_TOPIC)? {
            Some(why) => Err(io::Error::other(format!("the nodes do not replicate through the store: {why}"))),
            None => Ok(()),
        }
    }

    /// The addresses of the admin ports.
    pub fn admins(&self) -> Vec<String> {
        self.nodes.iter().map(Node::admin).collect()
    }

    pub fn replication_ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.replication).collect()
    }

    pub fn bootstrap(&self) -> String {
        self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.kafka)).collect::<Vec<_>>().join(",")
    }

    /// The node that serves clients at this address.
    pub fn id_of(&self, address: &str) -> Option<i32> {
        self.nodes.iter().find(|node| address.ends_with(&format!(":{}", node.kafka))).map(|node| node.id)
    }

    /// What each node reports of its replication links. Older releases report nothing.
    pub fn paths(&self) -> Samples {
        let mut samples = Samples::new();
        for node in &self.nodes {
            let status = self.status(node).unwrap_or_default();
            samples.extend(status["replication_peers"].as_array().into_iter().flatten().filter_map(|peer| {
                let to = i32::try_from(peer["node"].as_i64()?).ok()?;
                Some(((node.id, to), serde_json::from_value(peer["path"].clone()).ok()?))
            }));
        }
        samples
    }

    pub fn is_in_sync(&self) -> bool {
        let is_in_sync = |status: Value| status["not_in_sync"].as_array().is_some_and(Vec::is_empty);
        self.nodes.iter().all(|node| self.status(node).is_some_and(is_in_sync))
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(|node| Some(node.process.as_ref()?.pid())).collect()
    }

    fn take_process(&mut self, id: i32) -> Option<Arc<Process>> {
        self.nodes.iter_mut().find(|node| node.id == id)?.process.take()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self, id: i32) {
        self.take_process(id).inspect(|process| process.kill());
    }

    /// Sends SIGTERM and waits until the process has ended.
    pub fn stop(&mut self, id: i32) {
        self.take_process(id).and_then(|process| process.terminate(Duration::MAX));
    }

    /// What the nodes report of their connections: one label if all are alike, otherwise those of each plane.
    pub fn links(&self) -> String {
        let statuses: Vec<Value> = self.nodes.iter().filter_map(|node| self.status(node)).collect();
        let [raft, replication] = ["raft_peers", "replication_peers"].map(|plane| {
            let peers = statuses.iter().flat_map(|status| status[plane].as_array().into_iter().flatten());
            let of = |peer: &Value| Some(label(peer["transport"].as_str()?, peer["encrypted"].as_bool()?));
            let labels: BTreeSet<String> = peers.filter(|peer| peer["up"] == true).filter_map(of).collect();
            labels.into_iter().collect::<Vec<_>>().join(" and ")
        });
        if raft == replication { raft } else { format!("raft {raft}, replication {replication}") }
    }

    /// Whether every node reports that all nodes are ready, none is fenced, and all replicas are in sync.
    fn is_whole(&self) -> bool {
        self.nodes.iter().all(|node| {
            let is_ready = get(&node.admin(), "/readyz").is_some_and(|(status, _)| status == 200);
            is_ready && self.status(node).is_some_and(|status| is_whole(&status, self.nodes.len()))
        })
    }

    fn status(&self, node: &Node) -> Option<Value> {
        serde_json::from_str(&get(&node.admin(), "/cluster")?.1).ok()
    }

    pub fn until_whole(&self) -> Result<(), BrokerError> {
        let until = Instant::now() + WITHIN;
        while !self.is_whole() {
            if let Some(node) = self.nodes.iter().find(|node| node.process.as_deref().is_some_and(Process::has_ended)) {
                return Err(BrokerError::Ended(self.log(node.id)));
            }
            if Instant::now() > until {
                return Err(BrokerError::NotReady);
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }

    /// Waits until all other nodes report that this node is gone.
    pub fn until_missed(&self, id: i32) -> Result<(), BrokerError> {
        let until = Instant::now() + WITHIN;
        let missed = |node: &Node| {
            let status = self.status(node)?;
            let nodes = status["nodes"].as_array()?;
            Some(nodes.iter().any(|other| other["node"] == id && other["fenced"] == true))
        };
        while !self.nodes.iter().filter(|node| node.process.is_some()).all(|node| missed(node) == Some(true)) {
            if Instant::now() > until {
                return Err(BrokerError::NotReady);
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }

    /// The end of each node's log.
    pub fn logs(&self) -> String {
        self.nodes.iter().map(|node| format!("\nnode {}:\n{}", node.id, self.log(node.id))).collect()
    }

    fn log(&self, id: i32) -> String {
        let log = std::fs::read(self.home.path().join(format!("node-{id}.log"))).unwrap_or_default();
        String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_SHOWN_BYTES)..]).into_owned()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        let ids: Vec<i32> = self.nodes.iter().map(|node| node.id).collect();
        ids.into_iter().for_each(|id| self.kill(id));
    }
}

fn is_whole(status: &Value, nodes: usize) -> bool {
    let all_in_sync = status["not_in_sync"].as_array().is_some_and(Vec::is_empty);
    let known = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    let peers = status["replication_peers"].as_array().map_or(&[][..], Vec::as_slice);
    all_in_sync
        && peers.iter().all(|peer| peer["up"] == true)
        && known.iter().filter(|node| node["fenced"] == false).count() == nodes
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_cluster_is_complete_when_all_nodes_are_in_sync() {
        let node = |fenced: bool| json!({ "node": 1, "fenced": fenced });
        let status = |nodes: Vec<Value>, behind: Vec<Value>| json!({ "nodes": nodes, "not_in_sync": behind });
        assert!(is_whole(&status(vec![node(false), node(false)], vec![]), 2));
        assert!(!is_whole(&status(vec![node(false), node(true)], vec![]), 2));
        assert!(!is_whole(&status(vec![node(false)], vec![]), 2));
        assert!(!is_whole(&status(vec![node(false), node(false)], vec![json!({})]), 2));
        assert!(!is_whole(&json!({ "alone": true }), 1));
    }
}
