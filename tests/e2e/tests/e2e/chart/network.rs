//! The network of Kubernetes. The test is a machine in namespaces of its own, and routes between a namespace for each pod and
//! one for clients outside. Nothing leads to the real network.

use super::release::is_unprepared;
use chronik_e2e::client::is_missing;
use chronik_e2e::debian::succeeds;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

/// Set in the namespaces to the network namespace that the test has left.
const LEFT: &str = "CHRONIK_E2E_LEFT_NETWORK";
/// The link of the clients outside. Each pod has one with a higher number.
pub const OUTSIDE: u32 = 0;
/// A name of the machine.
pub const MACHINE: &str = "machine.example";

/// Proves that this process has its own network and mounts.
pub struct Isolated(());

/// Runs the test of this name again in new namespaces, and returns `None` when it has passed. Returns the proof there.
pub fn isolate(module: &str, test: &str) -> Option<Isolated> {
    if is_unprepared() || is_missing("namespaces") || is_missing("kubernetes") {
        return None;
    }
    let network = fs::read_link("/proc/self/ns/net").expect("Linux has it");
    if let Some(left) = std::env::var_os(LEFT) {
        assert_ne!(network, Path::new(&left), "{LEFT} is not for users");
        return Some(Isolated(()));
    }
    let name = format!("{}::{test}", module.split_once("::").expect("it begins with the crate").1);
    let mut again = Command::new("unshare");
    again.args(["--net", "--mount", "--propagation", "private"]).arg(std::env::current_exe().expect("it has a path"));
    again.args(["--exact", &name, "--ignored", "--nocapture"]).env(LEFT, network).stderr(Stdio::inherit());
    let output = again.output().expect("it runs");
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "see above");
    None
}

fn shell(script: &str) {
    succeeds(Command::new("sh").args(["-ec", script]));
}

pub struct Network {
    is_ipv6: bool,
    links: u32,
    hosts: File,
    names: BTreeMap<String, IpAddr>,
    /// Changes of the names, each with its time.
    changes: Vec<(Instant, String, IpAddr)>,
}

impl Network {
    pub fn new(_: Isolated, home: &Path, is_ipv6: bool) -> Self {
        let hosts = File::create(home.join("hosts")).expect("created");
        fs::write(home.join("nsswitch.conf"), "passwd: files\ngroup: files\nhosts: files\n").expect("written");
        let home = home.display();
        // Packets to former addresses of pods get no answer, also no error.
        shell(&format!(
            "mount --bind {home}/hosts /etc/hosts; mount --bind {home}/nsswitch.conf /etc/nsswitch.conf
             mount -t tmpfs tmpfs /run
             ip link set lo up
             ip link add void type veth peer name unused; ip link set void up arp off; ip link set unused up
             ip route add 10.77.0.0/16 dev void
             echo 1 >/proc/sys/net/{}/conf/all/forwarding",
            if is_ipv6 { "ipv6" } else { "ipv4" }
        ));
        let mut network = Self { is_ipv6, links: 0, hosts, names: BTreeMap::new(), changes: Vec::new() };
        assert_eq!(network.add_link(), OUTSIDE);
        network.set_name("localhost".into(), [127, 0, 0, 1].into(), Instant::now());
        network.set_name(MACHINE.into(), network.machine(), Instant::now());
        network
    }

    fn address(&self, link: u32, host: u32) -> IpAddr {
        let address = if self.is_ipv6 { format!("fd77:{link}::{host}") } else { format!("10.77.{link}.{host}") };
        address.parse().expect("an address")
    }

    /// The only address that clients outside can reach.
    pub fn machine(&self) -> IpAddr {
        self.address(OUTSIDE, 1)
    }

    pub fn pod(&self, link: u32) -> IpAddr {
        self.address(link, 2)
    }

    /// Creates a namespace with a new address.
    pub fn add_link(&mut self) -> u32 {
        let link = self.links;
        self.links += 1;
        let (near, far, prefix) = (self.address(link, 1), self.pod(link), if self.is_ipv6 { "64 nodad" } else { "24" });
        let route = if link == OUTSIDE { String::new() } else { format!("ip route add default via {near}") };
        shell(&format!(
            "ip netns add n{link}; ip link add v{link} type veth peer name eth0 netns n{link}
             ip address add {near}/{prefix} dev v{link}; ip link set v{link} up
             nsenter --net=/run/netns/n{link} sh -ec \
                 'ip link set lo up; ip address add {far}/{prefix} dev eth0; ip link set eth0 up; {route}'"
        ));
        link
    }

    pub fn remove_link(&self, link: u32) {
        shell(&format!("ip link delete v{link}; ip netns delete n{link}"));
    }

    /// Runs a program in the namespace of a link.
    pub fn command(&self, link: u32, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/n{link}")).arg(program);
        command
    }

    /// Forwards these ports of the machine, and no others.
    pub fn forward(&self, ports: &[(u64, SocketAddr)]) {
        let (family, machine) = (if self.is_ipv6 { "ip6" } else { "ip" }, self.machine());
        let rule = |(port, to): &(u64, SocketAddr)| format!("{family} daddr {machine} tcp dport {port} dnat to {to}\n");
        let rules: String = ports.iter().map(rule).collect();
        shell(&format!(
            "nft 'table {family} services; flush table {family} services
                  table {family} services {{ chain ports {{ type nat hook prerouting priority -100\n{rules}}}\n}}'"
        ));
    }

    pub fn set_name(&mut self, name: String, address: IpAddr, from: Instant) {
        self.changes.push((from, name, address));
        self.update_names();
    }

    /// Applies the changes whose time has come.
    pub fn update_names(&mut self) {
        let now = Instant::now();
        let due: Vec<_> = self.changes.extract_if(.., |(from, ..)| *from <= now).collect();
        if !due.is_empty() {
            self.names.extend(due.into_iter().map(|(_, name, address)| (name, address)));
            // Readers never see a shorter file, and a new address shifts no line.
            let line = |(name, address): (&String, &IpAddr)| format!("{:40} {name}\n", address.to_string());
            self.hosts.write_all_at(self.names.iter().map(line).collect::<String>().as_bytes(), 0).expect("written");
        }
    }
}
