//! The nodes of a `chronik dev` cluster: their files and processes.

use super::access::{Access, TOKEN_FILE};
use super::{DevArgs, command};
use crate::cli::cannot;
use crate::cli::cluster::certs;
use chronik_admin::failure::Failure;
use chronik_client::security::Security;
use chronik_client::{Client, ClientError};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The timeout for stopping a node before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// The distance between the ports of two nodes.
const PORTS_APART: u16 = 10;
/// The range for free ports. It is below the range for outgoing connections, which begins at 32768 on Linux and at
/// 49152 on other systems: a connection of another process could take such a port while its node starts or is down.
const FREE_PORTS: Range<u16> = 12_000..32_000;

/// The ports of one node.
#[derive(Clone, Copy, Debug)]
struct Ports {
    kafka: u16,
    raft: u16,
    replication: u16,
    admin: u16,
    registry: u16,
    http: u16,
    console: u16,
}

/// The number of worker threads per node. The nodes share the machine's cores, and more threads cost more in context
/// switches than they gain: three nodes and their client on two cores accepted 1.4 to 1.8 times as many records with
/// one thread each as with two, with 0.45 to 0.61 of the processor time.
fn worker_threads(cores: usize, nodes: usize) -> usize {
    (cores / nodes.max(1)).max(1)
}

/// The configuration of the cluster.
pub(super) struct Plan {
    pub args: DevArgs,
    pub dir: PathBuf,
    /// The connections between nodes are encrypted.
    pub tls: bool,
    ports: Vec<Ports>,
}

impl Plan {
    pub fn new(args: DevArgs) -> Result<Self, Failure> {
        // Authorization needs certificates between nodes.
        let tls = args.tls || args.secure || args.transport == "quic";
        let temporary = || std::env::temp_dir().join(format!("chronik-dev-{}", std::process::id()));
        let first_port = if args.port == 0 { free_ports(args.nodes)? } else { args.port };
        let ports = (0..u16::from(args.nodes)).map(|node| ports(first_port, node)).collect::<Result<_, _>>()?;
        Ok(Self { dir: args.dir.clone().unwrap_or_else(temporary), args, tls, ports })
    }

    /// The option of `chronik serve` that says what the nodes are for.
    fn purpose(&self) -> &'static str {
        if self.args.faults { "--faults" } else { "--development" }
    }

    fn address(port: u16) -> String {
        format!("127.0.0.1:{port}")
    }

    pub fn bootstrap(&self) -> String {
        self.ports.iter().map(|ports| Self::address(ports.kafka)).collect::<Vec<_>>().join(",")
    }

    /// The first node's admin port.
    pub fn admin(&self) -> String {
        self.ports.first().map(|ports| Self::address(ports.admin)).unwrap_or_default()
    }

    /// The URLs of the nodes' schema registry. Empty without `--registry`.
    pub fn registry_urls(&self) -> Vec<String> {
        self.ports.iter().filter(|_| self.args.registry).map(|ports| self.url(ports.registry)).collect()
    }

    /// The URLs for records over HTTP. Empty without `--http`.
    pub fn http_urls(&self) -> Vec<String> {
        self.ports.iter().filter(|_| self.args.http).map(|ports| self.url(ports.http)).collect()
    }

    /// The URL of the first node's console. `None` without `--console`.
    pub fn console_url(&self) -> Option<String> {
        self.ports.first().filter(|_| self.args.console).map(|ports| self.url(ports.console))
    }

    fn url(&self, port: u16) -> String {
        format!("{}://{}", if self.args.secure { "https" } else { "http" }, Self::address(port))
    }

    /// The link to the first node's web page, with the key that shows records.
    pub fn page(&self) -> String {
        let key = chronik_web::page::key::fragment_in(&self.data_dir(1)).unwrap_or_default();
        format!("http://{}/{key}", self.admin())
    }

    fn config_file(&self, node: usize) -> PathBuf {
        self.dir.join(format!("node-{node}.toml"))
    }

    fn data_dir(&self, node: usize) -> PathBuf {
        self.dir.join(format!("node-{node}"))
    }

    fn log_file(&self, node: usize) -> PathBuf {
        self.dir.join(format!("node-{node}.log"))
    }

    fn config(&self, node: usize, ports: &Ports) -> String {
        let voters: Vec<String> =
            (1..).zip(&self.ports).map(|(node, ports)| format!("\"{node}@{}\"", Self::address(ports.raft))).collect();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let quoted = |path: PathBuf| toml::Value::String(path.display().to_string());
        let file = |name: String| quoted(self.dir.join("certs").join(name));
        let [cert, key] = ["pem", "key"].map(|kind| file(format!("node-{node}.{kind}")));
        let for_clients = match self.args.secure {
            true => format!(
                "tls = {{ cert = {cert}, key = {key} }}\nsasl = {{ mechanisms = [\"SCRAM-SHA-256\", \"SCRAM-SHA-512\"] }}\n\n\
                 [authorization]\nenabled = true\n"
            ),
            false => String::new(),
        };
        let token = match self.args.secure {
            true => format!("token_file = {}\n", quoted(self.dir.join(TOKEN_FILE))),
            false => String::new(),
        };
        let mut text = format!(
            "[node]\nid = {node}\ndata_dir = {}\nworker_threads = {}\n\n[kafka]\nlisten = \"{}\"\n{for_clients}\n[admin]\nlisten = \"{}\"\n{token}\n\
             [cluster]\nvoters = [{}]\n",
            quoted(self.data_dir(node)),
            worker_threads(cores, self.ports.len()),
            Self::address(ports.kafka),
            Self::address(ports.admin),
            voters.join(", "),
        );
        if self.tls {
            text += &format!("tls = {{ cert = {cert}, key = {key}, ca = {} }}\n", file("ca.pem".into()));
        }
        for (plane, port) in [("raft", ports.raft), ("replication", ports.replication)] {
            let (at, transport) = (Self::address(port), &self.args.transport);
            text += &format!("\n[{plane}]\nlisten = \"{at}\"\ntransport = \"{transport}\"\n");
        }
        if self.args.registry {
            text += &format!("\n[registry]\nlisten = \"{}\"\n", Self::address(ports.registry));
        }
        if self.args.http {
            text += &format!("\n[http]\nlisten = \"{}\"\n", Self::address(ports.http));
        }
        if self.args.console {
            let (at, url) = (Self::address(ports.console), self.url(ports.console));
            text += &format!("\n[console]\nlisten = \"{at}\"\nurl = \"{url}\"\nchanges = true\n");
            text += &format!("\n[audit]\nfile = {}\n", quoted(self.dir.join(format!("audit-{node}.log"))));
        }
        text
    }
}

/// Finds unused ports for this number of nodes, and returns the first. Another process may still take one; then the
/// node reports it.
fn free_ports(nodes: u8) -> Result<u16, Failure> {
    let one_cluster = PORTS_APART * u16::from(nodes).max(1);
    let clusters = (FREE_PORTS.end - FREE_PORTS.start) / one_cluster;
    // Several commands that start at the same time should try different ports.
    let begin = std::process::id() % u32::from(clusters);
    let mut tried = (0..u32::from(clusters))
        .map(|nth| FREE_PORTS.start + ((begin + nth) % u32::from(clusters)) as u16 * one_cluster);
    let is_free = |first: &u16| {
        (*first..first + one_cluster).all(|port| {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
                && UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        })
    };
    tried.find(is_free).ok_or_else(|| Failure::failed(format!("there are no free ports in {FREE_PORTS:?}")))
}

fn ports(first: u16, node: u16) -> Result<Ports, Failure> {
    let kafka = first.checked_add(node * PORTS_APART).filter(|port| *port <= u16::MAX - 6);
    let kafka = kafka.ok_or_else(|| Failure::usage("--port leaves no room for the other nodes' ports"))?;
    Ok(Ports {
        kafka,
        raft: kafka + 1,
        replication: kafka + 2,
        admin: kafka + 3,
        registry: kafka + 4,
        http: kafka + 5,
        console: kafka + 6,
    })
}

/// The running processes.
pub(super) struct Nodes {
    pub plan: Plan,
    /// Only with `--secure`.
    pub access: Option<Access>,
    /// How this process connects.
    pub security: Security,
    running: Vec<(usize, Child)>,
}

impl Nodes {
    pub fn start(plan: Plan) -> Result<Self, Failure> {
        let failed = |what: &str, why: std::io::Error| Failure::failed(format!("cannot {what}: {why}"));
        fs::create_dir_all(&plan.dir).map_err(cannot("make", &plan.dir))?;
        if plan.tls {
            certs::make(plan.dir.join("certs"), (1..).take(plan.ports.len()).collect())?;
        }
        let executable = std::env::current_exe().map_err(|why| failed("find this program", why))?;
        let access = plan.args.secure.then(|| Access::prepare(&plan.dir, plan.bootstrap())).transpose()?;
        let security = access.as_ref().map(Access::security).transpose()?.unwrap_or_default();
        let mut nodes = Self { running: Vec::new(), plan, access, security };
        for (node, ports) in (1..).zip(nodes.plan.ports.clone()) {
            let (config, log) = (nodes.plan.config_file(node), nodes.plan.log_file(node));
            fs::write(&config, nodes.plan.config(node, &ports)).map_err(|why| failed("write a configuration", why))?;
            let log = File::create(&log).map_err(|why| failed("write a log", why))?;
            let errors = log.try_clone().map_err(|why| failed("write a log", why))?;
            let mut start = Command::new(&executable);
            start.args(["serve", nodes.plan.purpose(), "--bootstrap", "--config"]).arg(&config);
            if let Some(access) = &nodes.access {
                start.arg("--first-user").arg(access.first_user());
            }
            for set in &nodes.plan.args.set {
                start.args(["--set", set]);
            }
            // The node gets its own process group: Ctrl-C only reaches this command, which then stops the nodes
            // cleanly.
            let child = start.stdin(Stdio::null()).stdout(log).stderr(errors).process_group(0).spawn();
            nodes.running.push((node, child.map_err(|why| failed("start a node", why))?));
        }
        Ok(nodes)
    }

    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Waits until all nodes answer and know each other, and the users exist.
    pub fn wait_until_ready(&mut self, timeout: Duration) -> Result<(), Failure> {
        let (deadline, logs) = (Instant::now() + timeout, format!("{}/node-*.log", self.plan.dir.display()));
        let failed = |line: String| Err(Failure::failed(format!("{line}\n  Its log: {logs}")));
        for ports in self.plan.ports.clone() {
            loop {
                if let Some(line) = self.ended().into_iter().next() {
                    return failed(line);
                }
                match self.knows_all(&ports) {
                    Ok(()) => break,
                    Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(100)),
                    Err(why) => return failed(format!("the nodes do not come up: {}", Failure::from(why).text())),
                }
            }
        }
        self.access.as_ref().map_or(Ok(()), Access::create_application)
    }

    /// Asks one node, with a short timeout.
    fn knows_all(&self, ports: &Ports) -> Result<(), ClientError> {
        let address = Plan::address(ports.kafka);
        let mut client = Client::connect_with(&address, Duration::from_secs(2), self.security.clone())?;
        let known = client.metadata(Some(&[]), false)?.brokers.len();
        if known < self.plan.ports.len() { Err(ClientError::not_yet("waiting for nodes")) } else { Ok(()) }
    }

    /// Returns messages about nodes that have exited.
    pub fn ended(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        let plan = &self.plan;
        self.running.retain_mut(|(node, child)| match child.try_wait() {
            Ok(Some(status)) => {
                let again = command(plan.purpose(), &plan.config_file(*node));
                lines.push(format!("node {node} has ended ({}); to start it again: {again}", words(status)));
                false
            }
            _ => true,
        });
        lines
    }

    /// Stops all nodes and removes the temporary directory.
    pub fn stop(mut self) -> Result<(), Failure> {
        for (_, child) in &self.running {
            // The process id cannot be reused before the child was waited for.
            let _ = kill_process(Pid::from_child(child), Signal::TERM);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.running.iter_mut().any(|(_, child)| matches!(child.try_wait(), Ok(None)))
            && Instant::now() < deadline
        {
            std::thread::sleep(Duration::from_millis(20));
        }
        self.kill();
        if self.plan.args.dir.is_none() {
            fs::remove_dir_all(&self.plan.dir).map_err(cannot("remove", &self.plan.dir))?;
        }
        Ok(())
    }

    fn kill(&mut self) {
        for (_, mut child) in self.running.drain(..) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Nodes {
    /// After an error, kills the remaining processes.
    fn drop(&mut self) {
        self.kill();
    }
}

fn words(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "no one knows how".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_share_the_cores_and_have_at_least_one_thread() {
        assert_eq!([1, 2, 8, 64].map(|cores| worker_threads(cores, 3)), [1, 1, 2, 21]);
        assert_eq!(worker_threads(8, 1), 8);
    }

    #[test]
    fn a_cluster_gets_unused_ports() {
        let first = free_ports(3).expect("some are free");
        assert!(FREE_PORTS.contains(&first));
        let last = first + 2 * PORTS_APART + 3;
        assert_eq!(ports(first, 2).map(|ports| ports.admin).ok(), Some(last));
        for taken_by_tcp in [true, false] {
            let at = (Ipv4Addr::LOCALHOST, last);
            let (_tcp, _udp) = match taken_by_tcp {
                true => (Some(TcpListener::bind(at).expect("it is free")), None),
                false => (None, Some(UdpSocket::bind(at).expect("it is free"))),
            };
            assert_ne!(free_ports(3).expect("others are free"), first);
        }
    }
}
