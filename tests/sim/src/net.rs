//! The network between nodes.
//!
//! **Raft messages** are best effort: each may be lost, duplicated or reordered. **Replication sessions** are ordered
//! and reliable until they end: messages on a cut link are delivered later and in order, until one end has received
//! nothing for too long and ends the session. Both ends learn of the beginning and the end of a session at different
//! times, and an end that has learned of the session's end gets no more of its messages.

use crate::rt::{Process, SIMULATION, Sim};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::raft_transport as raft;
use chronik_core::replication::{self, Message};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Time without messages after which an end closes its session, as in production.
const SILENCE_MAX: Duration = Duration::from_millis(1_500);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Maximum pause before a cut link is tried again.
const RESEND: Duration = Duration::from_millis(200);
/// Number of lanes of a session. Partitions on different lanes may overtake each other.
const LANES: u64 = 3;

/// The conditions on the links in a run.
#[derive(Clone, Copy, Debug)]
pub struct LinkConditions {
    pub delay_least: Duration,
    pub delay_most: Duration,
    /// Lost Raft messages per thousand.
    pub lost: u64,
    pub doubled: u64,
    /// Strongly delayed messages per thousand.
    pub straggles: u64,
    /// Whether connections to an ended process are refused.
    pub tells_gone: bool,
}

impl LinkConditions {
    pub fn fair() -> Self {
        let (delay_least, delay_most) = (Duration::from_micros(100), Duration::from_millis(2));
        Self { delay_least, delay_most, lost: 0, doubled: 0, straggles: 0, tells_gone: true }
    }
}

type Take<E> = Rc<dyn Fn(E)>;

/// A process that can be reached.
#[derive(Clone)]
struct Host {
    process: Process,
    raft: Take<raft::Event>,
    replicates: Option<Replicates>,
}

#[derive(Clone)]
struct Replicates {
    broker_epoch: Offset,
    admits: Rc<dyn Fn(NodeId, Offset) -> bool>,
    take: Take<replication::Event>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionState {
    /// It has not learned of the session's beginning yet.
    Coming,
    Up,
    Over,
}

struct End {
    node: NodeId,
    process: Process,
    state: SessionState,
    heard: Duration,
    /// Messages that it has sent and that have not arrived, by lane.
    lanes: [VecDeque<(LogId, Message)>; LANES as usize],
}

struct Session {
    ends: [End; 2],
    epochs: [Offset; 2],
}

impl Session {
    fn of(&mut self, node: NodeId) -> &mut End {
        let at = usize::from(self.ends[0].node != node);
        &mut self.ends[at]
    }

    fn is_over(&self) -> bool {
        self.ends.iter().all(|end| end.state == SessionState::Over)
    }
}

#[derive(Default)]
struct State {
    hosts: BTreeMap<NodeId, Host>,
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Links on which only metadata gets through, as with a firewall between the replication ports.
    cut_for_records: BTreeSet<(NodeId, NodeId)>,
    /// Links with additional delay.
    clogged: BTreeMap<(NodeId, NodeId), Duration>,
    sessions: BTreeMap<u64, Session>,
    next: u64,
}

/// A message that a host has sent in this step.
pub enum Outgoing {
    Raft { from: NodeId, to: NodeId, message: raft::Message },
    Replication { from: NodeId, to: NodeId, log: LogId, message: Message },
}

/// What hosts know about the network, and the messages that they send.
#[derive(Default)]
pub struct Reachable {
    connections: Mutex<Connections>,
    /// Whether there are messages in `sent`.
    is_any: AtomicBool,
}

#[derive(Default)]
struct Connections {
    /// The processes that can be reached, by address.
    addresses: BTreeMap<String, (NodeId, [u8; 16])>,
    cut: BTreeSet<(NodeId, NodeId)>,
    /// The nodes whose links lose large packets.
    lossy: BTreeSet<NodeId>,
    sent: Vec<Outgoing>,
}

impl Reachable {
    fn lock(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn send(&self, message: Outgoing) {
        self.lock().sent.push(message);
        self.is_any.store(true, Ordering::Relaxed);
    }

    /// Whether the process of a node can be reached.
    pub fn is_up(&self, from: NodeId, to: NodeId) -> bool {
        let connections = self.lock();
        let is_cut = connections.cut.contains(&(from, to)) || connections.cut.contains(&(to, from));
        !is_cut && connections.addresses.values().any(|(node, _)| *node == to)
    }

    pub fn loses_large_packets(&self, from: NodeId, to: NodeId) -> bool {
        self.lock().lossy.iter().any(|node| [from, to].contains(node))
    }

    pub fn set_lossy(&self, node: NodeId, is_lossy: bool) {
        let lossy = &mut self.lock().lossy;
        if is_lossy {
            lossy.insert(node)
        } else {
            lossy.remove(&node)
        };
    }

    /// The node and the data directory at an address.
    pub fn at(&self, address: &str) -> Option<(NodeId, [u8; 16])> {
        self.lock().addresses.get(address).copied()
    }
}

/// The simulated network.
pub struct Net {
    sim: Sim,
    reachable: Arc<Reachable>,
    /// Empty, with room for the messages of the next step.
    taken: RefCell<Vec<Outgoing>>,
    link_conditions: RefCell<LinkConditions>,
    state: RefCell<State>,
}

fn lane_of(log: &LogId) -> usize {
    let spread = log.topic.0.iter().fold(log.partition as u64, |sum, byte| sum.wrapping_mul(31) + u64::from(*byte));
    (spread % LANES) as usize
}

impl Net {
    pub fn new(sim: Sim, link_conditions: LinkConditions) -> Rc<Self> {
        let net = Rc::new(Self {
            sim,
            reachable: Arc::default(),
            taken: RefCell::default(),
            link_conditions: RefCell::new(link_conditions),
            state: RefCell::default(),
        });
        net.clone().look_later();
        net
    }

    pub fn set_link_conditions(&self, link_conditions: LinkConditions) {
        *self.link_conditions.borrow_mut() = link_conditions;
    }

    pub fn reachable(&self) -> Arc<Reachable> {
        self.reachable.clone()
    }

    /// Sends the messages of the last step.
    pub fn carry_out(self: &Rc<Self>) {
        if !self.reachable.is_any.load(Ordering::Relaxed) {
            return;
        }
        self.reachable.is_any.store(false, Ordering::Relaxed);
        let mut sent = self.taken.borrow_mut();
        std::mem::swap(&mut self.reachable.lock().sent, &mut *sent);
        for message in sent.drain(..) {
            match message {
                Outgoing::Raft { from, to, message } => self.send(from, to, message),
                Outgoing::Replication { from, to, log, message } => self.replicate_to(from, to, log, message),
            }
        }
    }

    /// A process can be reached now, at this address and with this data directory.
    pub fn join(
        &self,
        (node, directory, address): (NodeId, [u8; 16], String),
        process: Process,
        raft: Take<raft::Event>,
    ) {
        self.reachable.lock().addresses.insert(address, (node, directory));
        self.state.borrow_mut().hosts.insert(node, Host { process, raft, replicates: None });
    }

    /// Makes sessions with this process from now on.
    pub fn replicate(
        &self,
        node: NodeId,
        broker_epoch: Offset,
        admits: Rc<dyn Fn(NodeId, Offset) -> bool>,
        take: Take<replication::Event>,
    ) {
        if let Some(host) = self.state.borrow_mut().hosts.get_mut(&node) {
            host.replicates = Some(Replicates { broker_epoch, admits, take });
        }
    }

    /// The process has ended. `is_told`: its machine still runs and closes its connections.
    pub fn leave(self: &Rc<Self>, node: NodeId, is_told: bool) {
        self.reachable.lock().addresses.retain(|_, (at, _)| *at != node);
        let gone = self.state.borrow_mut().hosts.remove(&node);
        if gone.is_none() {
            return;
        }
        let mut others = Vec::new();
        for (number, session) in &mut self.state.borrow_mut().sessions {
            if session.ends.iter().any(|end| end.node == node && end.state != SessionState::Over) {
                session.of(node).state = SessionState::Over;
                others.extend(session.ends.iter().filter(|end| end.node != node).map(|end| (*number, end.node)));
            }
        }
        if !is_told {
            return;
        }
        for (number, other) in others {
            self.end_soon(number, other);
        }
        if self.link_conditions.borrow().tells_gone {
            let hosts: Vec<_> = self.state.borrow().hosts.iter().map(|(id, host)| (*id, host.clone())).collect();
            for (other, host) in hosts {
                if self.is_open(node, other) && self.is_open(other, node) {
                    let span = self.delay(node, other);
                    let net = self.clone();
                    self.sim.after(host.process, span, move || {
                        if !net.state.borrow().hosts.contains_key(&node) {
                            (host.raft)(raft::Event::Gone { peer: node });
                        }
                    });
                }
            }
        }
    }

    pub fn is_open(&self, from: NodeId, to: NodeId) -> bool {
        !self.state.borrow().cut.contains(&(from, to))
    }

    /// Whether replication sessions work on this link.
    pub fn carries_records(&self, from: NodeId, to: NodeId) -> bool {
        self.is_open(from, to) && !self.state.borrow().cut_for_records.contains(&(from, to))
    }

    /// Cuts the link for records, but not for metadata.
    pub fn cut_for_records(&self, from: NodeId, to: NodeId) {
        self.state.borrow_mut().cut_for_records.insert((from, to));
    }

    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.state.borrow_mut().cut.insert((from, to));
        self.reachable.lock().cut.insert((from, to));
    }

    pub fn clog(&self, from: NodeId, to: NodeId, by: Duration) {
        self.state.borrow_mut().clogged.insert((from, to), by);
    }

    pub fn mend(&self, from: NodeId, to: NodeId) {
        self.reachable.lock().cut.remove(&(from, to));
        let mut state = self.state.borrow_mut();
        state.cut.remove(&(from, to));
        state.cut_for_records.remove(&(from, to));
        state.clogged.remove(&(from, to));
    }

    pub fn unclog_all(&self) {
        self.state.borrow_mut().clogged.clear();
    }

    pub fn mend_all(&self) {
        self.reachable.lock().cut.clear();
        let mut state = self.state.borrow_mut();
        state.cut.clear();
        state.cut_for_records.clear();
        state.clogged.clear();
    }

    fn delay(&self, from: NodeId, to: NodeId) -> Duration {
        let link_conditions = *self.link_conditions.borrow();
        let clogged = self.state.borrow().clogged.get(&(from, to)).copied().unwrap_or_default();
        let span = self.sim.roll(|rng| {
            let most = if rng.per_mille(link_conditions.straggles) {
                link_conditions.delay_most * 40
            } else {
                link_conditions.delay_most
            };
            rng.span(link_conditions.delay_least, most)
        });
        span + clogged
    }

    /// Sends a Raft message or a request to the controller: best effort.
    pub fn send(self: &Rc<Self>, from: NodeId, to: NodeId, message: raft::Message) {
        let link_conditions = *self.link_conditions.borrow();
        let (lost, copies) = self
            .sim
            .roll(|rng| (rng.per_mille(link_conditions.lost), 1 + u64::from(rng.per_mille(link_conditions.doubled))));
        let (sender, receiver) = {
            let state = self.state.borrow();
            (state.hosts.get(&from).cloned(), state.hosts.get(&to).cloned())
        };
        let Some(sender) = sender else { return };
        let receiver = match receiver {
            Some(receiver) if self.is_open(from, to) => receiver,
            _ => {
                // The transport mostly detects this.
                if self.sim.roll(|rng| rng.once_in(4)) {
                    let span = self.delay(from, to) * 4;
                    self.sim.after(sender.process, span, move || (sender.raft)(raft::Event::Unreachable { peer: to }));
                }
                return;
            }
        };
        if lost {
            return;
        }
        for _ in 0..copies {
            let (net, message, take) = (self.clone(), message.clone(), receiver.raft.clone());
            self.sim.after(receiver.process, self.delay(from, to), move || {
                if net.is_open(from, to) {
                    take(raft::Event::Message { from, message });
                }
            });
        }
    }

    /// Sends a message in the current session, if there is one.
    pub fn replicate_to(self: &Rc<Self>, from: NodeId, to: NodeId, log: LogId, message: Message) {
        let lane = lane_of(&log);
        let number = {
            let mut state = self.state.borrow_mut();
            let live = state.sessions.iter_mut().rev().find(|(_, session)| {
                let has = |node| session.ends.iter().any(|end| end.node == node);
                has(from) && has(to) && session.ends.iter().any(|end| end.node == from && end.state == SessionState::Up)
            });
            let Some((number, session)) = live else { return };
            let queue = &mut session.of(from).lanes[lane];
            // Offsets and updates without records replace earlier ones that still wait.
            let last = queue.iter_mut().rev().find(|(of, _)| *of == log).map(|(_, earlier)| earlier);
            match (last, &message) {
                (Some(earlier @ Message::Progress(_)), Message::Progress(_)) => *earlier = message,
                (Some(Message::Records(earlier)), Message::Records(news))
                    if earlier.batches.is_empty() && news.batches.is_empty() =>
                {
                    *earlier = news.clone();
                }
                _ => queue.push_back((log, message)),
            }
            if queue.len() > 1 {
                return;
            }
            *number
        };
        self.carry_later(number, from, to, lane, self.delay(from, to));
    }

    fn carry_later(self: &Rc<Self>, number: u64, from: NodeId, to: NodeId, lane: usize, after: Duration) {
        let net = self.clone();
        self.sim.after(SIMULATION, after, move || net.carry(number, from, to, lane));
    }

    /// Delivers the first message of a lane if the link works.
    fn carry(self: &Rc<Self>, number: u64, from: NodeId, to: NodeId, lane: usize) {
        let resend = self.sim.roll(|rng| rng.span(RESEND / 8, RESEND));
        if !self.carries_records(from, to) {
            if self.state.borrow().sessions.contains_key(&number) {
                self.carry_later(number, from, to, lane, resend);
            }
            return;
        }
        let (message, process, more) = {
            let mut state = self.state.borrow_mut();
            let Some(session) = state.sessions.get_mut(&number) else { return };
            match session.of(to).state {
                SessionState::Coming => {
                    drop(state);
                    return self.carry_later(number, from, to, lane, resend / 16);
                }
                SessionState::Over => {
                    session.of(from).lanes.iter_mut().for_each(VecDeque::clear);
                    return;
                }
                SessionState::Up => {}
            }
            let process = session.of(to).process;
            let queue = &mut session.of(from).lanes[lane];
            let is_large = matches!(queue.front(), Some((_, Message::Records(it))) if !it.batches.is_empty());
            if is_large && self.reachable.loses_large_packets(from, to) {
                return self.carry_later(number, from, to, lane, resend);
            }
            let Some(message) = queue.pop_front() else { return };
            (message, process, !queue.is_empty())
        };
        if more {
            let after = self.delay(from, to) / 4;
            self.carry_later(number, from, to, lane, after);
        }
        let (log, message) = message;
        let net = self.clone();
        // A paused process gets the message when it continues.
        self.sim.after(process, Duration::ZERO, move || {
            if net.is_up_in(number, to)
                && let Some(take) = net.taker(to)
            {
                take(replication::Event::Message { from, log, message });
            }
        });
    }

    fn is_up_in(&self, number: u64, node: NodeId) -> bool {
        let mut state = self.state.borrow_mut();
        state.sessions.get_mut(&number).is_some_and(|session| session.of(node).state == SessionState::Up)
    }

    fn taker(&self, node: NodeId) -> Option<Take<replication::Event>> {
        self.state.borrow().hosts.get(&node)?.replicates.as_ref().map(|replicates| replicates.take.clone())
    }

    /// Reports the session's end to one node.
    fn end_soon(self: &Rc<Self>, number: u64, node: NodeId) {
        let Some(process) = self.state.borrow_mut().sessions.get_mut(&number).map(|session| session.of(node).process)
        else {
            return;
        };
        let net = self.clone();
        let span = self.sim.roll(|rng| rng.span(Duration::ZERO, Duration::from_millis(20)));
        self.sim.after(process, span, move || net.end_at(number, node));
    }

    fn end_at(self: &Rc<Self>, number: u64, node: NodeId) {
        let other = {
            let mut state = self.state.borrow_mut();
            let Some(session) = state.sessions.get_mut(&number) else { return };
            let was = std::mem::replace(&mut session.of(node).state, SessionState::Over);
            if was == SessionState::Over {
                return;
            }
            let other = session.ends.iter().find(|end| end.node != node).map(|end| end.node);
            if was == SessionState::Coming {
                other.map(|other| (other, false))
            } else {
                other.map(|other| (other, true))
            }
        };
        let Some((other, tells)) = other else { return };
        if tells && let Some(take) = self.taker(node) {
            take(replication::Event::Down { peer: other });
        }
        // The node closes its end, and the other node learns of it if the link works.
        if self.carries_records(node, other) {
            self.end_soon(number, other);
        }
    }

    fn look_later(self: Rc<Self>) {
        let sim = self.sim.clone();
        let span = sim.roll(|rng| rng.span(LOOK_EVERY / 2, LOOK_EVERY));
        sim.after(SIMULATION, span, move || {
            self.look();
            self.look_later();
        });
    }

    /// Checks for silent sessions, and starts missing ones.
    fn look(self: &Rc<Self>) {
        let now = self.sim.elapsed();
        let mut silent = Vec::new();
        {
            let mut state = self.state.borrow_mut();
            let State { sessions, cut, cut_for_records, .. } = &mut *state;
            sessions.retain(|_, session| !session.is_over());
            for (number, session) in sessions {
                for at in 0..2 {
                    let (other, process) = (session.ends[1 - at].node, session.ends[1 - at].process);
                    // An end that has closed the session sends nothing.
                    let speaks = self.sim.is_running(process) && session.ends[1 - at].state != SessionState::Over;
                    let end = &mut session.ends[at];
                    let link = (other, end.node);
                    if speaks && !cut.contains(&link) && !cut_for_records.contains(&link) {
                        end.heard = now;
                    } else if end.state != SessionState::Over && now.saturating_sub(end.heard) > SILENCE_MAX {
                        silent.push((*number, end.node));
                    }
                    if !self.sim.is_alive(end.process) {
                        end.state = SessionState::Over;
                    }
                }
            }
        }
        for (number, node) in silent {
            self.end_soon(number, node);
        }
        let hosts: Vec<_> = self.state.borrow().hosts.iter().map(|(id, host)| (*id, host.clone())).collect();
        for (index, (a, host_a)) in hosts.iter().enumerate() {
            for (b, host_b) in &hosts[index + 1..] {
                let (Some(repl_a), Some(repl_b)) = (&host_a.replicates, &host_b.replicates) else { continue };
                let reaches = self.carries_records(*a, *b) && self.carries_records(*b, *a);
                let runs = self.sim.is_running(host_a.process) && self.sim.is_running(host_b.process);
                let state = self.state.borrow().sessions.values().any(|session| {
                    session.ends[0].node == *a
                        && session.ends[1].node == *b
                        && session.ends.iter().all(|end| end.state != SessionState::Over)
                });
                let admitted = || (repl_a.admits)(*b, repl_b.broker_epoch) && (repl_b.admits)(*a, repl_a.broker_epoch);
                if reaches && runs && !state && admitted() && !self.sim.roll(|rng| rng.once_in(3)) {
                    let epochs = [repl_a.broker_epoch, repl_b.broker_epoch];
                    self.establish([(*a, host_a.process), (*b, host_b.process)], epochs);
                }
            }
        }
    }

    /// Begins a new session beside one that works. Returns whether there was one.
    pub fn replace_any_session(self: &Rc<Self>) -> bool {
        let works = |session: &&Session| {
            let [one, other] = &session.ends;
            session.ends.iter().all(|end| end.state == SessionState::Up && self.sim.is_running(end.process))
                && self.carries_records(one.node, other.node)
                && self.carries_records(other.node, one.node)
        };
        let pair = |session: &Session| (session.ends.each_ref().map(|end| (end.node, end.process)), session.epochs);
        let all: Vec<_> = self.state.borrow().sessions.values().filter(works).map(pair).collect();
        let is_settled = |(pair, _): &&([(NodeId, Process); 2], _)| {
            let is_coming = |end: &End| end.state == SessionState::Coming && pair.iter().any(|it| it.0 == end.node);
            !self.state.borrow().sessions.values().any(|session| session.ends.iter().any(is_coming))
        };
        let chosen = self.sim.roll(|rng| rng.pick(&all)).filter(is_settled);
        chosen.map(|(pair, epochs)| self.establish(*pair, *epochs)).is_some()
    }

    fn establish(self: &Rc<Self>, pair: [(NodeId, Process); 2], epochs: [Offset; 2]) {
        let heard = self.sim.elapsed();
        let number = {
            let mut state = self.state.borrow_mut();
            state.next += 1;
            let end = |(node, process)| End {
                node,
                process,
                state: SessionState::Coming,
                heard,
                lanes: std::array::from_fn(|_| VecDeque::new()),
            };
            let number = state.next;
            state.sessions.insert(number, Session { ends: pair.map(end), epochs });
            number
        };
        for (node, process) in pair {
            let (net, span) = (self.clone(), self.delay(pair[0].0, pair[1].0) * 2);
            self.sim.after(process, span, move || net.begin_at(number, node));
        }
    }

    fn begin_at(self: &Rc<Self>, number: u64, node: NodeId) {
        let (peer, broker_epoch, earlier) = {
            let mut state = self.state.borrow_mut();
            let Some(session) = state.sessions.get_mut(&number) else { return };
            if session.of(node).state != SessionState::Coming {
                return;
            }
            let at = usize::from(session.ends[0].node == node);
            let (peer, broker_epoch) = (session.ends[at].node, session.epochs[at]);
            let earlier: Vec<u64> = state
                .sessions
                .iter()
                .filter(|(other, session)| {
                    **other != number
                        && session.ends.iter().any(|end| end.node == node && end.state != SessionState::Over)
                        && session.ends.iter().any(|end| end.node == peer)
                })
                .map(|(other, _)| *other)
                .collect();
            (peer, broker_epoch, earlier)
        };
        // Of two sessions between the same nodes the later one is kept, after the end of the other was reported.
        for other in earlier {
            self.end_at(other, node);
        }
        if let Some(session) = self.state.borrow_mut().sessions.get_mut(&number) {
            session.of(node).state = SessionState::Up;
        }
        if let Some(take) = self.taker(node) {
            take(replication::Event::Up { peer, broker_epoch });
        }
    }

    /// Number of sessions that are open at both ends.
    pub fn sessions(&self) -> usize {
        let state = self.state.borrow();
        state.sessions.values().filter(|session| session.ends.iter().all(|end| end.state == SessionState::Up)).count()
    }

    /// Releases all references to the nodes.
    pub fn close(&self) {
        *self.state.borrow_mut() = State::default();
        *self.reachable.lock() = Connections::default();
    }
}
