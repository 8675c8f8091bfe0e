//! A path with a rate, a queue, a delay and losses, in a network namespace of the test's own.
//!
//! A TUN device returns each packet for [`FAR`] with its addresses exchanged. So a listener on [`NEAR`] is reached at [`FAR`], and
//! both directions pass the device. Only packets to the listener pass the bottleneck.

use super::platform;
use std::fs::File;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::time::{Duration, Instant};

pub const NEAR: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 1);
pub const FAR: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 2);
/// Names with [`FAR`] and an address that never answers, in both orders.
pub const NAMES: [&str; 2] = ["far-first", "far-last"];
const HOSTS: &str = "10.9.0.2 far-first\n10.9.0.3 far-first\n10.9.0.3 far-last\n10.9.0.2 far-last\n";

/// Set for the second process: the network namespace of the first one.
const OUTER_NAMESPACE: &str = "CHRONIK_TEST_OUTER_NAMESPACE";
const DEVICE: &str = "path";

#[derive(Clone, Copy, Debug, Default)]
pub struct Shape {
    /// The bytes per second and the bytes of the queue.
    pub bottleneck: Option<(u32, u32)>,
    pub round_trip: Duration,
    /// Of this many packets to the listener, the last one is lost.
    pub loses_one_of: Option<u64>,
}

#[derive(Debug, Default)]
pub struct State {
    shape: Shape,
    listener_port: u16,
    /// The ports that have sent to the listener, in the order of their first packets.
    pub dialling_ports: Vec<u16>,
    /// All packets from and to this port are dropped.
    pub blocked_port: Option<u16>,
    /// Packets to the listener, and those of them that the shape has dropped.
    pub packets: u64,
    pub dropped: u64,
    /// When the bottleneck has sent all that waits.
    free_at: Option<Instant>,
}

pub struct Network(Arc<Mutex<State>>);

impl Network {
    /// In the first process, runs the test in a second one and returns `None`. In the second one, returns the network.
    pub fn enter(test: &str) -> Option<Self> {
        let namespace = std::fs::read_link("/proc/self/ns/net").unwrap_or_default();
        if let Some(outer) = std::env::var_os(OUTER_NAMESPACE) {
            assert!(
                outer.to_string_lossy().starts_with("net:") && outer != namespace,
                "{OUTER_NAMESPACE} must not be set"
            );
            return Some(Self::start());
        }
        let mut hosts = tempfile::NamedTempFile::new().expect("a temporary file");
        hosts.write_all(HOSTS.as_bytes()).expect("it is written");
        let inside = |script: &str| {
            let mut command = Command::new("unshare");
            command.args(["--user", "--map-root-user", "--net", "--mount", "sh", "-c"]);
            command.arg(format!("mount --bind \"$0\" /etc/hosts && {script}")).arg(hosts.path());
            command
        };
        let is_possible = inside("ip tuntap add mode tun").output().is_ok_and(|output| output.status.success());
        if !is_possible || !chronik_link::tcp::REPORTS_PATHS {
            eprintln!("NOT RUN: the rules for bad paths need the build for Linux, namespaces and a TUN device");
            return None;
        }
        let again = inside("exec \"$@\"")
            .arg(std::env::current_exe().expect("a running program has a path"))
            .args(["--exact", test, "--nocapture"])
            .env(OUTER_NAMESPACE, namespace)
            // Otherwise glibc may read only the first address of a name.
            .env("RESOLV_MULTI", "on")
            .output()
            .expect("it runs");
        eprint!("{}", String::from_utf8_lossy(&again.stderr));
        let said = String::from_utf8_lossy(&again.stdout);
        assert!(again.status.success() && said.contains(" 1 passed"), "{said}");
        None
    }

    fn start() -> Self {
        let device = Arc::new(platform::create_device(DEVICE).expect("a TUN device"));
        let script = format!("ip addr add {NEAR}/24 dev {DEVICE} && ip link set {DEVICE} up txqueuelen 20000");
        assert!(Command::new("sh").args(["-c", &script]).status().is_ok_and(|status| status.success()), "{script}");
        let state = Arc::<Mutex<State>>::default();
        let network = Self(state.clone());
        let directions = [deliver(device.clone()), deliver(device.clone())];
        std::thread::spawn(move || {
            let mut buffer = [0; 2_048];
            while let Ok(length) = (&*device).read(&mut buffer) {
                let mut packet = buffer[..length].to_vec();
                let passed = state.lock().expect("no rule panics in here").pass(&packet);
                if let Some((is_to_listener, due)) = passed {
                    // The checksums stay valid.
                    packet[12..20].rotate_left(4);
                    let _ = directions[usize::from(is_to_listener)].send((due, packet));
                }
            }
        });
        network
    }

    /// Begins a new path to a listener.
    pub fn shape(&self, listener_port: u16, shape: Shape) {
        *self.state() = State { shape, listener_port, ..State::default() };
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no rule panics in here")
    }
}

/// Starts a thread that writes packets when they are due. The window of the transport limits how many wait.
fn deliver(device: Arc<File>) -> mpsc::Sender<(Instant, Vec<u8>)> {
    let (sender, packets) = mpsc::channel::<(Instant, Vec<u8>)>();
    std::thread::spawn(move || {
        for (due, packet) in packets {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = (&*device).write(&packet);
        }
    });
    sender
}

impl State {
    /// Whether the packet is for the listener, and when it arrives. `None` if it is dropped.
    fn pass(&mut self, packet: &[u8]) -> Option<(bool, Instant)> {
        // IPv4 without options. The headers of TCP and UDP begin with the two ports.
        let [0x45, .., a, b, c, d, e, f, g, h] = *packet.first_chunk::<24>()? else { return None };
        let (from, to) = (u16::from_be_bytes([e, f]), u16::from_be_bytes([g, h]));
        if Ipv4Addr::new(a, b, c, d) != FAR || self.blocked_port.is_some_and(|port| port == from || port == to) {
            return None;
        }
        let (mut at, is_to_listener) = (Instant::now(), to == self.listener_port);
        if is_to_listener {
            if !self.dialling_ports.contains(&from) {
                self.dialling_ports.push(from);
            }
            self.packets += 1;
            let free_at = self.free_at.map_or(at, |free_at| free_at.max(at));
            let takes = |bytes: u32, rate: u32| Duration::from_secs(bytes.into()) / rate;
            let is_full = self.shape.bottleneck.is_some_and(|(rate, queue)| free_at - at > takes(queue, rate));
            if is_full || self.shape.loses_one_of.is_some_and(|count| self.packets.is_multiple_of(count)) {
                self.dropped += 1;
                return None;
            }
            at = free_at + self.shape.bottleneck.map_or(Duration::ZERO, |(rate, _)| takes(packet.len() as u32, rate));
            self.free_at = Some(at);
        }
        Some((is_to_listener, at + self.shape.round_trip / 2))
    }
}
