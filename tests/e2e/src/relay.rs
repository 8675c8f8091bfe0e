//! Relays between the nodes of a cluster, on which tests inject network faults.
//!
//! - [`socket_owner`]: finds the process to which a connection belongs.
//! - [`tcp`]: relays connections.
//! - [`udp`]: relays datagrams.
//!
//! Each plane of each node has a relay, and the other nodes know only the relay's address. All nodes connect to the
//! same address, so the relay identifies the sender by the process that owns the other end of the socket. Thus each
//! pair of nodes has its own [`Rule`] for each plane and each direction.
//!
//! **Invariant:** a cut connection is silent. No connection is refused, closed or reset across a cut, even if the
//! process at the other end has died. Bytes of a connection that are held back by a cut are delivered when the cut
//! ends, as a real network retransmits them; datagrams are lost. If a node is down and its network is not cut, its port
//! refuses connections, as on a real machine.

mod socket_owner;
mod tcp;
mod udp;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;

/// Nodes have separate listeners for metadata (Raft) and for records (replication).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Plane {
    Raft,
    Replication,
}

pub const PLANES: [Plane; 2] = [Plane::Raft, Plane::Replication];

/// The treatment of everything that one node sends to another on one plane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// Nothing arrives, and neither end is notified.
    pub cut: bool,
    /// Existing connections and new ones are closed at once.
    pub close: bool,
    pub delay_ms: u64,
    /// 0: unlimited.
    pub bytes_per_s: u64,
    /// One byte in this many is changed. 0: none.
    pub corrupt_every_bytes: u64,
    /// A connection stalls at the first larger piece, as on a path with a smaller MTU. 0: unlimited.
    pub piece_bytes_max: usize,
    /// Lost datagrams per thousand.
    pub drop_per_mille: u64,
    /// Datagrams per thousand that are delivered after the next one.
    pub reorder_per_mille: u64,
}

/// One direction between two nodes on one plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Direction {
    plane: Plane,
    from: usize,
    to: usize,
}

impl Direction {
    fn reverse(self) -> Self {
        Self { plane: self.plane, from: self.to, to: self.from }
    }
}

/// The address of a relay and of the node behind it.
#[derive(Clone, Copy, Debug)]
struct RelayedPort {
    plane: Plane,
    node: usize,
    relay: SocketAddr,
    target: SocketAddr,
}

#[derive(Default)]
struct State {
    rules: BTreeMap<Direction, Rule>,
    /// The process ids of the running nodes.
    processes: BTreeMap<usize, u32>,
}

pub(crate) struct Shared {
    state: Mutex<State>,
    changed: watch::Sender<()>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the mutex is not poisoned")
    }

    fn rule(&self, direction: Direction) -> Rule {
        self.state().rules.get(&direction).copied().unwrap_or_default()
    }

    fn processes(&self) -> BTreeMap<usize, u32> {
        self.state().processes.clone()
    }

    /// Whether the relay's port accepts connections: the node is up, or a cut hides from the other nodes that it is
    /// down.
    fn accepts_connections(&self, node: usize) -> bool {
        let state = self.state();
        let touches = |direction: &Direction| direction.from == node || direction.to == node;
        state.processes.contains_key(&node)
            || state.rules.iter().any(|(direction, rule)| touches(direction) && rule.cut)
    }

    async fn wait_until(&self, mut is_so: impl FnMut(&Self) -> bool) {
        let mut changed = self.changed.subscribe();
        while !is_so(self) {
            // This cannot fail: the sender is a field of `self`.
            let _ = changed.changed().await;
        }
    }

    async fn wait_until_open(&self, direction: Direction) {
        self.wait_until(|shared| !shared.rule(direction).cut).await;
    }

    async fn wait_until_closed(&self, direction: Direction) {
        self.wait_until(|shared| shared.rule(direction).close || shared.rule(direction.reverse()).close).await;
    }
}

/// The relays of a cluster. They run in their own thread.
pub struct Network {
    shared: Arc<Shared>,
    nodes: usize,
    stop: Option<tokio::sync::oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

/// The ports of one node's planes: those on which it listens, and those of its relays.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    pub raft: u16,
    pub replication: u16,
    pub raft_relay: u16,
    pub replication_relay: u16,
}

impl Network {
    /// Starts relays for nodes 1, 2, …. `datagrams`: the nodes use UDP.
    pub fn start(nodes: &[Ports], datagrams: bool) -> Self {
        let (changed, _) = watch::channel(());
        let shared = Arc::new(Shared { state: Mutex::default(), changed });
        let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut relayed = Vec::new();
        for (node, ports) in (1..).zip(nodes) {
            let planes = [
                (Plane::Raft, ports.raft_relay, ports.raft),
                (Plane::Replication, ports.replication_relay, ports.replication),
            ];
            for (plane, relay, target) in planes {
                relayed.push(RelayedPort { plane, node, relay: local(relay), target: local(target) });
            }
        }
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let of_thread = shared.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async move {
                for port in relayed {
                    match datagrams {
                        true => tokio::spawn(udp::relay(of_thread.clone(), port)),
                        false => tokio::spawn(tcp::relay(of_thread.clone(), port)),
                    };
                }
                let _ = stopped.await;
            });
        });
        Self { shared, nodes: nodes.len(), stop: Some(stop), thread: Some(thread) }
    }

    /// Sets the process id of a node, or `None` when the process has ended.
    pub fn set_process(&self, node: usize, process: Option<u32>) {
        match process {
            Some(process) => self.shared.state().processes.insert(node, process),
            None => self.shared.state().processes.remove(&node),
        };
        self.shared.changed.send_replace(());
    }

    /// Sets the rule for everything that `from` sends to `to` on this plane.
    pub fn set(&self, plane: Plane, from: usize, to: usize, rule: Rule) {
        self.shared.state().rules.insert(Direction { plane, from, to }, rule);
        self.shared.changed.send_replace(());
    }

    /// Sets the rule for everything that a node sends on these planes.
    pub fn set_outbound(&self, planes: &[Plane], node: usize, rule: Rule) {
        for other in (1..=self.nodes).filter(|other| *other != node) {
            planes.iter().for_each(|plane| self.set(*plane, node, other, rule));
        }
    }

    /// Sets the rule for everything that is sent to a node on these planes.
    pub fn set_inbound(&self, planes: &[Plane], node: usize, rule: Rule) {
        for other in (1..=self.nodes).filter(|other| *other != node) {
            planes.iter().for_each(|plane| self.set(*plane, other, node, rule));
        }
    }

    /// Removes all rules.
    pub fn heal(&self) {
        self.shared.state().rules.clear();
        self.shared.changed.send_replace(());
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = self.stop.take().map(|stop| stop.send(()));
        let _ = self.thread.take().map(std::thread::JoinHandle::join);
    }
}

/// How long the transfer of `bytes` takes at this rule's speed.
fn transfer_time(rule: Rule, bytes: usize) -> Duration {
    match rule.bytes_per_s {
        0 => Duration::ZERO,
        speed => Duration::from_micros(bytes as u64 * 1_000_000 / speed),
    }
}

/// Changes every n-th byte, counted over all bytes that have passed.
fn corrupt(rule: Rule, passed: &mut u64, bytes: &mut [u8]) {
    for byte in bytes {
        *passed += 1;
        if rule.corrupt_every_bytes > 0 && passed.is_multiple_of(rule.corrupt_every_bytes) {
            *byte ^= 0x40;
        }
    }
}

#[cfg(test)]
mod tests;
