//! A plane of a node: its listener, and a session with each peer.
//!
//! - [`dialling`]: establishes and maintains a session with each peer.
//! - [`accepting`]: accepts peers that dial.
//! - [`changing`]: changes the transport of a link, or switches TLS on.
//! - [`clones`]: refuses a second process with the data directory of a running node.
//! - [`panics`]: starts the tasks again after a panic.
//! - [`probing`]: tests a transport without a session.
//!
//! **Which node dials.** The node with the lower id. The other one also dials if it has waited for some time, because the
//! first may not know it yet, for example when it joins. If there are two sessions between the same nodes, the later one is
//! kept.
//!
//! **Duplicate node ids.** On the Raft plane a session is only replaced by one with the same data directory, or by one whose
//! directory is a member of the quorum if its own is not. So a node that was started with another node's id by mistake cannot
//! replace that node while it runs.
//!
//! **Authorities that are not trusted any more.** A certificate is checked only when a connection is made. When this node reads
//! other authorities, it ends the sessions with certificates that none of them has signed. They are established again at once,
//! with the present certificates.

mod accepting;
mod changing;
mod clones;
mod dialling;
pub(crate) mod panics;
mod probing;

pub use changing::Preferences;
pub use chronik_proto_cluster::transports::{LinkState, Probed};

use crate::handshake::{HandshakeError, Identity, Peer, Plane};
use crate::link::{Endpoint, Frame, Incoming, Lane, Link};
use crate::session::{self, Owner, PeerStatus, Session, Settings};
use crate::tls::Credentials;
use crate::{lock, running_time};
use accepting::IncompleteSession;
use chronik_core::ids::NodeId;
use chronik_proto_cluster::frames::{ANNOUNCEMENT, CHECK};
use panics::Panics;
use prost::Message;
use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockWriteGuard, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

#[derive(Default)]
struct Peers {
    dialled: BTreeMap<NodeId, Dialled>,
    live: BTreeMap<NodeId, Arc<Session>>,
}

struct Dialled {
    /// The peer's possible addresses, at least one.
    endpoints: Vec<Endpoint>,
    task: AbortHandle,
    trouble: Option<String>,
    /// Whether `trouble` shows that the peer runs, and that TLS fails.
    is_trouble_of_tls: bool,
    /// When and why this node refused the peer when it dialled.
    refusal: Option<(Instant, String)>,
    /// The transport that is dialled: the one that has worked last.
    transport: &'static str,
    /// The last change of the link's transport, if it has failed.
    failed_change: Option<changing::Failure>,
    /// When this node has last changed the link's transport.
    changed_at: Option<Instant>,
}

/// The transports of a plane on this node.
#[derive(Clone)]
pub struct Transports {
    /// Those that it can dial, in the order in which they are tried.
    pub links: Vec<Arc<dyn Link>>,
    /// The names of those that it listens for.
    pub accepted: Vec<&'static str>,
    /// Lanes without TLS are refused as soon as all peers have sessions with TLS.
    pub ends_plaintext: bool,
}

/// The sessions of one plane.
pub struct Hub {
    me: Weak<Hub>,
    /// The transport of the configuration file.
    configured: &'static str,
    transports: Mutex<Transports>,
    preferences: OnceLock<Arc<dyn Preferences>>,
    /// Set when [`Transports::ends_plaintext`] has taken effect.
    refuses_plaintext: Arc<AtomicBool>,
    checks: probing::Checks,
    own: Identity,
    settings: Settings,
    owner: Arc<dyn Owner>,
    peers: RwLock<Peers>,
    /// Sessions whose lanes are not complete yet, with the lanes received so far.
    incomplete: Mutex<HashMap<(NodeId, u64), IncompleteSession>>,
    /// Serialises the establishment of sessions.
    establishing: tokio::sync::Mutex<()>,
    /// Notified when a session begins or ends.
    changed: Notify,
    tasks: Mutex<Vec<AbortHandle>>,
    panics: Panics,
    stopped: AtomicBool,
    runtime: Handle,
}

impl Hub {
    /// Creates a hub without sessions. They begin only after [`Hub::listen`] or [`Hub::set_peers`], so that an owner
    /// which sends messages in reply to events can get the hub first. Must be called inside the Tokio runtime for the
    /// plane.
    pub fn new(link: Arc<dyn Link>, own: Identity, settings: Settings, owner: Arc<dyn Owner>) -> Arc<Self> {
        let credentials = link.credentials().cloned();
        let configured = link.name();
        let transports = Transports { links: vec![link], accepted: vec![configured], ends_plaintext: false };
        let hub = Arc::new_cyclic(|me| Self {
            me: me.clone(),
            configured,
            transports: Mutex::new(transports),
            preferences: OnceLock::new(),
            refuses_plaintext: Arc::default(),
            checks: probing::Checks::default(),
            own,
            settings,
            owner,
            peers: RwLock::default(),
            incomplete: Mutex::default(),
            establishing: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            tasks: Mutex::default(),
            panics: Panics::default(),
            stopped: AtomicBool::new(false),
            runtime: Handle::current(),
        });
        if let Some(credentials) = credentials {
            hub.watch_authorities(credentials);
        }
        hub.spawn(hub.restarting("link announcements", changing::announce));
        hub
    }

    /// `receiver` gets the name of each task that panics, and returns the pause before it begins again.
    #[doc(hidden)]
    pub fn on_panic(&self, receiver: impl Fn(&'static str, Box<dyn Any + Send>) -> Duration + Send + Sync + 'static) {
        self.panics.set_receiver(Box::new(receiver));
    }

    /// A task that begins again after a panic.
    fn restarting<S, F>(&self, name: &'static str, start: S) -> impl Future<Output = ()> + Send + use<S, F>
    where
        S: Fn(Weak<Hub>) -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let me = self.me.clone();
        self.panics.clone().keep_running(name, move || start(me.clone()))
    }

    fn watch_authorities(&self, credentials: Credentials) {
        self.spawn(self.restarting("link certificates", move |hub| check_again(hub, credentials.clone())));
    }

    /// Runs a task in the plane's runtime until the hub stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = lock(&self.tasks);
        if !self.stopped.load(Ordering::Acquire) {
            tasks.push(self.runtime.spawn(task).abort_handle());
        }
    }

    /// Starts to accept peers. A plane may have several listeners.
    pub fn listen(&self, incoming: Box<dyn Incoming>) {
        // It outlasts each run of the task.
        let incoming = Arc::new(tokio::sync::Mutex::new(incoming));
        self.spawn(self.restarting("link listener", move |hub| {
            let incoming = incoming.clone();
            async move { accepting::listen(hub, &mut **incoming.lock().await).await }
        }));
    }

    /// Replaces the transports, which must include the configured one. Sessions continue.
    pub fn set_transports(&self, transports: Transports) {
        let had_credentials = self.credentials().is_some();
        *lock(&self.transports) = transports;
        if let Some(credentials) = self.credentials().filter(|_| !had_credentials) {
            self.watch_authorities(credentials);
        }
    }

    /// From now on, links change to the transports that they should use. Before, a link keeps the one that works.
    pub fn set_preferences(&self, preferences: Arc<dyn Preferences>) {
        let _ = self.preferences.set(preferences);
    }

    fn link(&self, name: &str) -> Option<Arc<dyn Link>> {
        lock(&self.transports).links.iter().find(|link| link.name() == name).cloned()
    }

    fn credentials(&self) -> Option<Credentials> {
        lock(&self.transports).links.iter().find_map(|link| link.credentials().cloned())
    }

    /// Checks a new lane before anything is read from it.
    fn check_encryption(&self, lane: &Lane) -> Result<(), HandshakeError> {
        if lane.certified.is_none() && self.refuses_plaintext.load(Ordering::Acquire) {
            return Err(HandshakeError::Plaintext);
        }
        Ok(())
    }

    /// Becomes true when all links have changed to TLS.
    #[doc(hidden)]
    pub fn refuses_plaintext(&self) -> Arc<AtomicBool> {
        self.refuses_plaintext.clone()
    }

    pub fn identity(&self) -> &Identity {
        &self.own
    }

    /// Maintains sessions with these peers, and ends those with peers that are no longer listed. A peer with several
    /// possible addresses is listed several times.
    pub fn set_peers(&self, endpoints: Vec<Endpoint>) {
        let mut wanted: BTreeMap<NodeId, Vec<Endpoint>> = BTreeMap::new();
        for endpoint in endpoints.into_iter().filter(|endpoint| endpoint.node != self.own.node) {
            let of_peer = wanted.entry(endpoint.node).or_default();
            if !of_peer.contains(&endpoint) {
                of_peer.push(endpoint);
            }
        }
        let mut peers = self.peers();
        let mut before = std::mem::take(&mut peers.dialled);
        for (node, endpoints) in wanted {
            let dialled = match before.remove(&node) {
                Some(same) if same.endpoints == endpoints => same,
                other => {
                    let moved = other.inspect(|moved| moved.task.abort()).map(|moved| moved.transport);
                    let live = peers.live.get(&node).map(|session| session.transport);
                    let addresses = endpoints.clone();
                    let dial = move |hub| dialling::maintain_session(hub, node, addresses.clone());
                    let task = self.runtime.spawn(self.restarting("link dialling", dial));
                    Dialled {
                        endpoints,
                        task: task.abort_handle(),
                        trouble: None,
                        is_trouble_of_tls: false,
                        refusal: None,
                        transport: live.or(moved).unwrap_or(self.configured),
                        failed_change: None,
                        changed_at: None,
                    }
                }
            };
            peers.dialled.insert(node, dialled);
        }
        for (node, gone) in before {
            gone.task.abort();
            if let Some(session) = peers.live.get(&node) {
                session.end();
            }
        }
    }

    /// Ends sessions with data directories that are no longer members of the quorum, if another directory of the same
    /// node is.
    pub fn end_replaced(&self) {
        let peers = self.peers();
        let replaced = |session: &&Arc<Session>| {
            let peer = &session.peer;
            self.own.is_member(peer.node) && !self.own.takes_part(peer.node, &peer.directory_id)
        };
        // A node that is about to join is not a member yet.
        let ended = peers.live.values().filter(|session| !session.peer.cluster_id.is_empty()).filter(replaced);
        ended.for_each(|session| session.end());
    }

    fn peers(&self) -> RwLockWriteGuard<'_, Peers> {
        self.peers.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current session with a peer. It is needed for each frame, so callers do not wait for each other.
    pub fn session(&self, peer: NodeId) -> Option<Arc<Session>> {
        self.peers.read().unwrap_or_else(PoisonError::into_inner).live.get(&peer).cloned()
    }

    pub fn status(&self) -> Vec<PeerStatus> {
        let peers = self.peers();
        let up = |session: &Session, address| PeerStatus {
            node: session.peer.node,
            address,
            is_up: true,
            round_trip: session.round_trip(),
            transport: session.transport,
            is_encrypted: session.is_encrypted(),
            trouble: None,
            is_trouble_of_tls: false,
            protocol_revision: Some(session.peer.protocol_revision),
            release: session.peer.release.clone(),
            commit: session.peer.commit.clone(),
            path: session.path(),
        };
        let known = peers.dialled.iter().map(|(node, dialled)| {
            let configured = dialled.endpoints.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ");
            match peers.live.get(node) {
                Some(live) if live.peer.address.is_empty() => up(live, configured),
                Some(live) => up(live, live.peer.address.clone()),
                None => PeerStatus {
                    node: *node,
                    address: configured,
                    is_up: false,
                    round_trip: None,
                    transport: dialled.transport,
                    is_encrypted: false,
                    trouble: dialled.trouble.clone(),
                    is_trouble_of_tls: dialled.trouble.is_some() && dialled.is_trouble_of_tls,
                    protocol_revision: None,
                    release: String::new(),
                    commit: String::new(),
                    path: None,
                },
            }
        });
        let others = peers.live.values().filter(|live| !peers.dialled.contains_key(&live.peer.node));
        known.chain(others.map(|live| up(live, live.remote.to_string()))).collect()
    }

    /// Ends all sessions and stops the hub permanently.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        lock(&self.tasks).drain(..).for_each(|task| task.abort());
        let mut peers = self.peers();
        std::mem::take(&mut peers.dialled).values().for_each(|dialled| dialled.task.abort());
        peers.live.values().for_each(|session| session.end());
    }

    /// Applies the time limit for dialling and the handshake.
    async fn in_time<T>(&self, work: impl Future<Output = Result<T, HandshakeError>>) -> Result<T, HandshakeError> {
        running_time::timeout(self.settings.handshake_within, work).await.unwrap_or(Err(HandshakeError::TimedOut))
    }

    fn is_up(&self, peer: NodeId) -> bool {
        self.peers().live.contains_key(&peer)
    }

    /// Checks whether a session with the peer may begin. The error is the reason for a refusal.
    fn admits(&self, peer: &Peer) -> Result<(), String> {
        if self.own.plane == Plane::Raft {
            self.check_no_rival_session(peer)?;
        }
        self.owner.admits(peer)
    }

    fn check_no_rival_session(&self, peer: &Peer) -> Result<(), String> {
        let Some(live) = self.session(peer.node) else { return Ok(()) };
        if self.session_of_twin(peer).is_some() {
            let (node, address) = (peer.node, &live.peer.address);
            return Err(format!(
                "another process with the same data directory is connected as node {node} at {address}"
            ));
        }
        let takes_part = |peer: &Peer| self.own.takes_part(peer.node, &peer.directory_id);
        if live.peer.directory_id == peer.directory_id || (takes_part(peer) && !takes_part(&live.peer)) {
            return Ok(());
        }
        let address = match live.peer.address.as_str() {
            "" => live.remote.to_string(),
            address => address.to_owned(),
        };
        Err(format!("node {} is already running at {address} with another data directory", peer.node))
    }

    /// Begins a session when all of its lanes are connected.
    async fn establish(&self, peer: Peer, number: u64, lanes: Vec<Lane>) -> Option<Arc<Session>> {
        let me = self.me.upgrade()?;
        let _one_after_the_other = self.establishing.lock().await;
        if let Err(why) = self.admits(&peer) {
            // Another session has begun while this one's lanes were connected.
            tracing::debug!(node = peer.node.0, "a session is given up before it began: {why}");
            return None;
        }
        let earlier = self.session(peer.node);
        if let Some(earlier) = earlier {
            earlier.end();
            earlier.is_over().await;
        }
        let session = Arc::new(Session::new(number, peer, &lanes, &self.settings)?);
        {
            let mut peers = self.peers();
            if self.stopped.load(Ordering::Acquire) {
                return None;
            }
            peers.live.insert(session.peer.node, session.clone());
            if let Some(dialled) = peers.dialled.get_mut(&session.peer.node) {
                (dialled.trouble, dialled.refusal, dialled.transport) = (None, None, session.transport);
            }
        }
        if !self.panics.tell_owner(|| self.owner.up(&session)) {
            session.end();
        }
        self.changed.notify_waiters();
        // Other authorities may have been read since its handshake.
        self.end_untrusted(&session);
        tokio::spawn(me.serve(session.clone(), lanes));
        Some(session)
    }

    /// Ends a session if its certificates are not trusted any more.
    fn end_untrusted(&self, session: &Session) {
        let Some(credentials) = self.credentials() else { return };
        if !session.certified.iter().all(|certified| credentials.trusts(certified)) {
            tracing::info!(
                plane = self.own.plane.name(),
                node = session.peer.node.0,
                "connecting to node {} again: its certificate was signed by an authority that is not trusted any more",
                session.peer.node
            );
            session.end();
        }
    }

    fn about_transports(self: &Arc<Self>, session: &Arc<Session>, frame: Frame) {
        match frame.kind {
            ANNOUNCEMENT => *lock(&session.announced) = Message::decode(frame.into_body()).ok(),
            CHECK => self.answer_check(session, frame.number),
            _ => self.checks.answered(frame),
        }
    }

    /// Runs a session until it ends.
    async fn serve(self: Arc<Self>, session: Arc<Session>, lanes: Vec<Lane>) {
        let hub = self.clone();
        let about_transports = Arc::new(move |session: &Arc<Session>, frame| hub.about_transports(session, frame));
        let why = session::carry(&session, lanes, &self.owner, about_transports, &self.settings, &self.panics).await;
        tracing::info!(
            plane = self.own.plane.name(),
            node = session.peer.node.0,
            "disconnected from node {}: {why}",
            session.peer.node
        );
        // Reported while this is still the current session. The next session waits for [`Session::is_over`], so it is
        // not mistaken for the one that has ended.
        self.panics.tell_owner(|| self.owner.down(&session));
        {
            let mut peers = self.peers();
            if peers.live.get(&session.peer.node).is_some_and(|live| Arc::ptr_eq(live, &session)) {
                peers.live.remove(&session.peer.node);
            }
        }
        session::mark_ended(&session);
        self.changed.notify_waiters();
    }
}

/// Checks the sessions whenever other authorities are trusted.
async fn check_again(hub: Weak<Hub>, credentials: Credentials) {
    let mut authorities = credentials.authorities();
    while authorities.changed().await.is_ok() {
        let Some(hub) = hub.upgrade() else { return };
        hub.sessions().iter().for_each(|session| hub.end_untrusted(session));
    }
}

pub(crate) fn random() -> u64 {
    // The number only has to differ between sessions and nodes. It does not need to be unpredictable.
    getrandom::u64().unwrap_or_else(|_| {
        let since = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        since.as_nanos() as u64 ^ u64::from(std::process::id()).rotate_left(40)
    })
}
