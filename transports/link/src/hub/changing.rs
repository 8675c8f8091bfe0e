//! Changes the transport of a link while the cluster runs, and switches TLS on in the same way.
//!
//! Nodes announce which transports they accept and the state of their links. The node with the lower id tests the new transport
//! with a probe, and then dials a session over it. The old session ends only when the new one is complete. After a failure the
//! link stays as it is, and the attempt is repeated.
//!
//! **Links take turns**, so that at most one of a plane has no session. They are ordered by their nodes, those of the controller
//! last.

use super::Hub;
use crate::lane::Order;
use crate::link::Frame;
use crate::lock;
use crate::session::Session;
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use chronik_proto_cluster::frames::ANNOUNCEMENT;
use chronik_proto_cluster::transports::{Announcement, LinkState};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How often a node compares its links with what they should be, and announces changes. Sessions send pings as often.
const TICK: Duration = Duration::from_millis(250);
/// Time for all nodes to learn of a new configuration, and to announce which links will change.
const NOTICE: Duration = TICK.saturating_mul(3);
/// Time after a change before the next link changes. Followers need one round trip to receive records again.
const SETTLING: Duration = Duration::from_millis(300);
/// The longest wait for one other link. Its node may hang.
const OTHER_LINK_WAIT_MAX: Duration = Duration::from_secs(15);
/// The pause after a failed change. A probe costs a connection, and the operator should not wait long after a repair.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// What the cluster's metadata says about links. Called often, so it must not block.
pub trait Preferences: Send + Sync + 'static {
    /// The transport of a link. `None`: the one in the configuration file of the node with the lower id.
    fn transport(&self, one: NodeId, other: NodeId) -> Option<&'static str>;
    fn controller(&self) -> Option<NodeId>;
    /// False for a node that was removed from the cluster. Configuration files may still name it.
    fn is_member(&self, node: NodeId) -> bool;
}

/// What a link should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Goal {
    transport: &'static str,
    needs_tls: bool,
}

/// A change that has failed.
pub(super) struct Failure {
    goal: Goal,
    why: String,
    at: Instant,
}

impl Session {
    /// Why the peer does not accept a transport, if that is known.
    pub(super) fn refuses(&self, transport: &str) -> Option<String> {
        let node = self.peer.node;
        let lacks = lock(&self.announced).as_ref().is_some_and(|it| !it.accepts.iter().any(|name| name == transport));
        lacks.then(|| lacks_transport(node, transport))
    }
}

fn lacks_transport(node: NodeId, transport: &str) -> String {
    format!("node {node} does not accept {transport}: it needs certificates in cluster.tls for QUIC, and a free port")
}

impl Hub {
    /// What a link should be, if it is not so.
    fn goal(&self, session: &Session) -> Option<Goal> {
        let (own, peer) = (self.own.node, session.peer.node);
        let of_file = if own < peer { self.configured } else { session.transport };
        let transport = self.preferences.get()?.transport(own, peer).unwrap_or(of_file);
        let has_certificate = lock(&session.announced).as_ref().is_some_and(|it| it.has_certificate);
        let needs_tls = has_certificate && self.credentials().is_some();
        let is_reached = transport == session.transport && (session.is_encrypted() || !needs_tls);
        (!is_reached).then_some(Goal { transport, needs_tls })
    }

    /// Why no attempt can succeed.
    fn blocker(&self, session: &Session, goal: Goal) -> Option<String> {
        let own = self.link(goal.transport).is_none().then(|| lacks_transport(self.own.node, goal.transport));
        own.or_else(|| session.refuses(goal.transport))
    }

    /// The reason and the time of the last attempt, if it has failed.
    fn failure(&self, peer: NodeId, goal: Goal) -> Option<(String, Instant)> {
        let peers = self.peers();
        let failure = peers.dialled.get(&peer)?.failed_change.as_ref().filter(|failure| failure.goal == goal)?;
        Some((failure.why.clone(), failure.at))
    }

    pub(super) fn sessions(&self) -> Vec<Arc<Session>> {
        self.peers().live.values().cloned().collect()
    }

    fn state_of(&self, session: &Session) -> LinkState {
        let (own, peer, goal) = (self.own.node, session.peer.node, self.goal(session));
        let why = goal.and_then(|goal| self.blocker(session, goal).or_else(|| Some(self.failure(peer, goal)?.0)));
        let changed_at = self.peers().dialled.get(&peer).map(|dialled| dialled.changed_at);
        // Only a peer that is dialled has a task that changes its link.
        let is_changing = changed_at
            .is_some_and(|at| (goal.is_some() && why.is_none()) || at.is_some_and(|at| at.elapsed() < SETTLING));
        let in_own_file = self.configured.to_owned();
        let in_its_file = lock(&session.announced).as_ref().map(|it| it.in_file.clone()).unwrap_or_default();
        let [in_file_of_lower, in_file_of_higher] =
            if own < peer { [in_own_file, in_its_file] } else { [in_its_file, in_own_file] };
        LinkState {
            lower: own.min(peer).0,
            higher: own.max(peer).0,
            transport: session.transport.into(),
            is_encrypted: session.is_encrypted(),
            wanted: goal.map_or(session.transport, |goal| goal.transport).into(),
            why: why.unwrap_or_default(),
            is_changing: is_changing && own < peer,
            in_file_of_lower,
            in_file_of_higher,
        }
    }

    /// The links of the plane that have a session, also those between other nodes, in the order of their nodes.
    pub fn links(&self) -> Vec<LinkState> {
        let mut all = BTreeMap::new();
        let mut add = |reporter: NodeId, link: LinkState| {
            let key = (link.lower, link.higher);
            if reporter.0 == link.lower || (reporter.0 == link.higher && !all.contains_key(&key)) {
                all.insert(key, link);
            }
        };
        for session in self.sessions() {
            add(self.own.node, self.state_of(&session));
            let announced = lock(&session.announced).as_ref().map(|it| it.links.clone());
            announced.into_iter().flatten().for_each(|link| add(session.peer.node, link));
        }
        all.into_values().collect()
    }

    /// The first link that changes before the one to this peer.
    fn waits_for(&self, peer: NodeId) -> Option<(i32, i32)> {
        let controller = self.preferences.get().and_then(|it| it.controller()).map(|node| node.0);
        let rank =
            |(lower, higher): (i32, i32)| (controller.is_some_and(|it| it == lower || it == higher), lower, higher);
        let changing = self.links().into_iter().filter(|link| link.is_changing).map(|link| (link.lower, link.higher));
        changing.filter(|link| rank(*link) < rank((self.own.node.0, peer.0))).min_by_key(|link| rank(*link))
    }

    /// Changes the transport of a session's link, which has been proven. The old session continues after a failure.
    pub(super) async fn change(&self, old: &Session, proven: Ready) {
        let (Ready { goal, at }, peer) = (proven, old.peer.node);
        match self.in_time(self.dial(goal.transport, &at)).await {
            Ok((known, number, lanes)) => {
                if let Some(dialled) = self.peers().dialled.get_mut(&peer) {
                    (dialled.failed_change, dialled.changed_at) = (None, Some(Instant::now()));
                }
                if let Some(new) = self.establish(known, number, lanes).await {
                    let (plane, from, to) = (self.own.plane.name(), described(old), described(&new));
                    tracing::info!(plane, node = peer.0, "the link to node {peer} has changed from {from} to {to}");
                }
            }
            Err(why) => self.record_failure(old, goal, with_causes(&why)),
        }
    }

    fn record_failure(&self, session: &Session, goal: Goal, why: String) {
        let peer = session.peer.node;
        if self.failure(peer, goal).is_none_or(|(before, _)| before != why) {
            let (plane, now) = (self.own.plane.name(), described(session));
            tracing::warn!(plane, node = peer.0, "the link to node {peer} stays on {now}: {why}");
        }
        if let Some(dialled) = self.peers().dialled.get_mut(&peer) {
            dialled.failed_change = Some(Failure { goal, why, at: Instant::now() });
        }
    }

    async fn prove(&self, session: &Session, goal: Goal) -> Option<Ready> {
        let (link, at) = self.link(goal.transport).zip(self.endpoint(session.peer.node))?;
        let why = match self.probe(&*link, &at).await {
            Ok(probed) if probed.is_encrypted || !goal.needs_tls => return Some(Ready { goal, at }),
            Ok(_) => format!("no TLS connection to {at} succeeds"),
            Err(why) => why,
        };
        self.record_failure(session, goal, why);
        None
    }

    fn end_plaintext_if_unused(&self) {
        let Some(preferences) = self.preferences.get().filter(|_| lock(&self.transports).ends_plaintext) else {
            return;
        };
        let peers = self.peers();
        let is_done = peers.dialled.keys().all(|node| peers.live.contains_key(node) || !preferences.is_member(*node))
            && peers.live.values().all(|session| session.is_encrypted());
        if is_done && !self.refuses_plaintext.swap(true, Ordering::AcqRel) {
            tracing::info!(
                plane = self.own.plane.name(),
                "all links use TLS: nodes without it are refused from now on"
            );
        }
    }
}

/// A change whose probe has succeeded.
pub(super) struct Ready {
    goal: Goal,
    at: crate::link::Endpoint,
}

fn described(session: &Session) -> String {
    format!("{} {} TLS", session.transport, if session.is_encrypted() { "with" } else { "without" })
}

/// Returns when this node should change the link of a session, it is that link's turn, and a probe has succeeded.
pub(super) async fn due(hub: &Weak<Hub>, session: &Session) -> Ready {
    let peer = session.peer.node;
    let mut noticed: Option<(Goal, Instant)> = None;
    let mut waiting: Option<((i32, i32), Instant)> = None;
    loop {
        tokio::time::sleep(TICK).await;
        let Some(hub) = hub.upgrade().filter(|hub| hub.own.node < peer) else { return std::future::pending().await };
        let goal = hub.goal(session).filter(|goal| hub.blocker(session, *goal).is_none());
        noticed = goal.map(|goal| noticed.filter(|(before, _)| *before == goal).unwrap_or((goal, Instant::now())));
        let Some((goal, _)) = noticed.filter(|(_, since)| since.elapsed() >= NOTICE) else { continue };
        if hub.failure(peer, goal).is_some_and(|(_, at)| at.elapsed() < RETRY_PAUSE) {
            continue;
        }
        let first = hub.waits_for(peer);
        waiting = first.map(|link| waiting.filter(|(before, _)| *before == link).unwrap_or((link, Instant::now())));
        if waiting.is_none_or(|(_, since)| since.elapsed() >= OTHER_LINK_WAIT_MAX)
            && let Some(proven) = hub.prove(session, goal).await
        {
            return proven;
        }
    }
}

/// Sends this node's announcement over each new session, and over all when it has changed. Runs as long as the hub exists.
pub(super) async fn announce(hub: Weak<Hub>) {
    let (mut last, mut informed) = (Announcement::default(), Vec::new());
    loop {
        tokio::time::sleep(TICK).await;
        let Some(hub) = hub.upgrade() else { return };
        hub.end_plaintext_if_unused();
        let sessions = hub.sessions();
        let accepts = lock(&hub.transports).accepted.iter().map(|name| (*name).to_owned()).collect();
        let links = sessions.iter().map(|session| hub.state_of(session)).collect();
        let now = Announcement {
            accepts,
            has_certificate: hub.credentials().is_some(),
            links,
            in_file: hub.configured.into(),
        };
        if now != last {
            (last, informed) = (now, Vec::new());
        }
        // After a full queue, the next tick tries again.
        let inform = |session: &Session| {
            session.send(0, Frame::new(ANNOUNCEMENT, 0).with(last.encode_to_vec().into()), Order::Alone).is_ok()
        };
        informed =
            sessions.iter().filter(|it| informed.contains(&it.number) || inform(it)).map(|it| it.number).collect();
    }
}
