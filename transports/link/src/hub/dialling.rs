//! Maintains a session with each peer, and reports why there is none.
//!
//! A peer is dialled over the transport that has worked last. If that does not succeed soon, probes look for another one.
//! Without [`crate::session::Settings::falls_back`], they only try the one that is chosen for the link.

use super::{Hub, changing, random};
use crate::handshake::{self, HandshakeError, Peer, Place};
use crate::link::{Endpoint, Lane, LaneClass, LinkError};
use crate::{lock, running_time};
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use chronik_core::time::Backoff;
use std::convert::Infallible;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Initial pause before a peer is dialled again.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
/// Maximum pause before a peer is dialled again.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time that the node with the higher id waits for the other node to dial.
const WAIT_FOR_PEER: Duration = Duration::from_millis(500);
/// Time between the end of a session and the check whether the peer still listens. A process closes its listener last.
const EXIT_CHECK_AFTER: Duration = Duration::from_millis(25);
/// If a session ends sooner than this, there is a pause before the next one.
const SHORT_LIVED: Duration = Duration::from_secs(2);
/// Time for which a recorded refusal is used to explain why the peer cannot be dialled. A peer dials at least once a
/// second.
const REFUSAL_VALID_FOR: Duration = Duration::from_secs(10);

/// Time that a transport has before others are probed, and again before one of them replaces it.
const OTHER_TRANSPORT_AFTER: Duration = Duration::from_millis(500);

/// What [`connect`] and [`find_other_transport`] tell each other.
#[derive(Default)]
struct Attempts {
    /// The failures have a cause that another transport would not remove.
    is_explained: AtomicBool,
    /// The peer has answered a probe. It may just have started, so the pause before the next attempt ends.
    has_answered: Notify,
}

/// Runs as long as the hub exists.
pub(super) async fn maintain_session(hub: Weak<Hub>, node: NodeId, endpoints: Vec<Endpoint>) {
    // The index of the address where the peer was reached last.
    let (mut pause, mut first, mut was_connected) = (Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX), 0, false);
    loop {
        let Some(session) = hub.upgrade().map(|hub| hub.session(node)) else { return };
        let Some(session) = session else {
            let attempts = Attempts::default();
            tokio::select! {
                () = connect(&hub, node, &endpoints, &mut first, &mut pause, &attempts) => {}
                () = find_other_transport(&hub, node, &endpoints, &attempts) => pause.reset(),
                never = notice_exit(&hub, node, &endpoints), if was_connected => match never {},
            }
            continue;
        };
        was_connected = true;
        let ready = tokio::select! {
            () = session.is_over() => None,
            ready = changing::due(&hub, &session) => Some(ready),
        };
        match ready.zip(hub.upgrade()) {
            // In this task, so that the end of the old session causes no other attempt.
            Some((ready, hub)) => hub.change(&session, ready).await,
            // Something ends the sessions soon after they begin.
            None if session.age() < SHORT_LIVED => pause_before_retry(&mut pause).await,
            None => pause.reset(),
        }
    }
}

/// Dials until there is a session.
async fn connect(
    hub: &Weak<Hub>,
    node: NodeId,
    endpoints: &[Endpoint],
    first: &mut usize,
    pause: &mut Backoff,
    attempts: &Attempts,
) {
    while let Some(hub) = hub.upgrade() {
        // The node with the lower id should dial.
        if hub.is_up_within(node, if hub.own.node > node { WAIT_FOR_PEER } else { Duration::ZERO }).await {
            return;
        }
        let mut failures = Vec::new();
        for at in (*first..endpoints.len()).chain(0..*first) {
            match hub.in_time(hub.dial(hub.transport_to(node), &endpoints[at])).await {
                // Even if the peer has connected meanwhile: for the peer this session is the later one.
                Ok((peer, number, lanes)) => {
                    *first = at;
                    return drop(hub.establish(peer, number, lanes).await);
                }
                Err(why) => failures.push((&endpoints[at], why)),
            }
        }
        // The peer may have connected meanwhile.
        if hub.is_up(node) {
            return;
        }
        attempts.is_explained.store(failures.iter().any(|(_, why)| detail_of(why) > LITTLE_DETAIL), Ordering::Relaxed);
        hub.report_failure(node, failures);
        drop(hub);
        tokio::select! {
            () = pause_before_retry(pause) => {}
            () = attempts.has_answered.notified() => {}
        }
    }
}

/// Reports that the peer's process has exited. The node with the higher id would learn that only after [`WAIT_FOR_PEER`].
async fn notice_exit(hub: &Weak<Hub>, node: NodeId, endpoints: &[Endpoint]) -> Infallible {
    tokio::time::sleep(EXIT_CHECK_AFTER).await;
    if let Some(hub) = hub.upgrade().filter(|hub| hub.own.node > node && !hub.is_up(node)) {
        let mut is_gone = !endpoints.is_empty();
        for at in endpoints {
            is_gone = is_gone && hub.ask_identity(at).await.is_err_and(|why| is_refused(&why));
        }
        if is_gone {
            hub.owner.gone(node);
        }
    }
    std::future::pending().await
}

/// Returns when another transport works while there is no session. That one is dialled from then on.
async fn find_other_transport(hub: &Weak<Hub>, node: NodeId, endpoints: &[Endpoint], attempts: &Attempts) {
    let mut pause = Backoff::new(OTHER_TRANSPORT_AFTER, RETRY_PAUSE_MAX);
    loop {
        pause_before_retry(&mut pause).await;
        let Some(hub) = hub.upgrade() else { return };
        let (failing, links) = (hub.transport_to(node), lock(&hub.transports).links.clone());
        let chosen = hub.chosen_transport(node);
        let is_candidate = |name| name != failing && (hub.settings.falls_back || name == chosen);
        for link in links.iter().filter(|link| is_candidate(link.name())) {
            for at in endpoints {
                let began = Instant::now();
                if hub.is_up(node)
                    || attempts.is_explained.load(Ordering::Relaxed)
                    || hub.probe(&**link, at).await.is_err()
                {
                    continue;
                }
                attempts.has_answered.notify_one();
                // The peer may be far away: a session takes about as long as one probe, and as two with several lanes.
                if !hub.is_up_within(node, OTHER_TRANSPORT_AFTER + began.elapsed() * hub.settings.lanes.min(2)).await {
                    let (plane, other) = (hub.own.plane.name(), link.name());
                    tracing::info!(plane, node = node.0, "node {node} answers over {other}, but not over {failing}");
                    hub.peers().dialled.entry(node).and_modify(|dialled| dialled.transport = other);
                    return;
                }
            }
        }
    }
}

async fn pause_before_retry(backoff: &mut Backoff) {
    let pause = backoff.pause();
    // Random variation, so that many nodes do not dial at the same time.
    tokio::time::sleep(pause + pause * (random() % 32) as u32 / 64).await;
}

impl Hub {
    async fn is_up_within(&self, peer: NodeId, time: Duration) -> bool {
        let until_up = async {
            loop {
                let changed = self.changed.notified();
                if self.is_up(peer) {
                    return;
                }
                changed.await;
            }
        };
        running_time::timeout(time, until_up).await;
        self.is_up(peer)
    }

    /// The transport of the rule for the link to this peer, or else that of this node's file.
    pub(super) fn chosen_transport(&self, peer: NodeId) -> &'static str {
        self.preferences.get().and_then(|it| it.transport(self.own.node, peer)).unwrap_or(self.configured)
    }

    pub(super) fn transport_to(&self, peer: NodeId) -> &'static str {
        self.peers().dialled.get(&peer).map_or(self.configured, |dialled| dialled.transport)
    }

    /// The address that the peer has announced, or else the first of its possible ones.
    pub(super) fn endpoint(&self, peer: NodeId) -> Option<Endpoint> {
        let announced = self.session(peer).and_then(|session| Endpoint::parse(peer, &session.peer.address));
        announced.or_else(|| self.peers().dialled.get(&peer)?.endpoints.first().cloned())
    }

    async fn dial_lane(&self, transport: &str, to: &Endpoint, class: LaneClass) -> Result<Lane, HandshakeError> {
        let link = self.link(transport).ok_or_else(|| LinkError::Layer(format!("this node cannot use {transport}")))?;
        let lane = link.dial(to, class).await?;
        self.check_encryption(&lane)?;
        Ok(lane)
    }

    /// Connects all lanes of a session.
    pub(super) async fn dial(&self, transport: &str, to: &Endpoint) -> Result<(Peer, u64, Vec<Lane>), HandshakeError> {
        let number = random();
        let greeted = |lane| async move {
            let place = Place { session: number, lane, lanes: self.settings.lanes, is_probe: false };
            let mut dialled = self.dial_lane(transport, to, self.own.plane.class(lane)).await?;
            handshake::greet(&mut dialled, &self.own, to, place).await.map(|peer| (peer, dialled))
        };
        // A refusal takes one connection. The other lanes connect together, since both nodes limit the time for all of them.
        let (peer, first) = greeted(0).await?;
        let mut made = vec![first];
        for (other, lane) in futures_util::future::try_join_all((1..self.settings.lanes).map(greeted)).await? {
            // A node may have registered, or learnt its cluster, between two greetings.
            if (other.node, other.directory_id, other.process) != (peer.node, peer.directory_id, peer.process) {
                return Err(HandshakeError::Refused("its lanes lead to different nodes".into()));
            }
            made.push(lane);
        }
        self.admits(&peer).map_err(HandshakeError::Refused)?;
        Ok((peer, number, made))
    }

    /// Returns the node id and data directory of the node at an address, or `None` if there is none. Does not create a
    /// session.
    pub async fn identify_node(&self, at: &Endpoint) -> Option<(NodeId, [u8; 16])> {
        self.identify(at).await.map(|peer| (peer.node, peer.directory_id))
    }

    /// Like [`Hub::identify_node`], with all that the node says about itself.
    pub async fn identify(&self, at: &Endpoint) -> Option<Peer> {
        self.ask_identity(at).await.ok()
    }

    async fn ask_identity(&self, at: &Endpoint) -> Result<Peer, HandshakeError> {
        let asked = async {
            let mut lane = self.dial_lane(self.transport_to(at.node), at, LaneClass::Control).await?;
            let place = Place { session: random(), lane: 0, lanes: self.settings.lanes, is_probe: true };
            handshake::identify(&mut lane, &self.own, at.node, place).await
        };
        self.in_time(asked).await
    }

    /// Reports that a peer was not reached at any of its addresses.
    fn report_failure(&self, peer: NodeId, failures: Vec<(&Endpoint, HandshakeError)>) {
        let is_gone = failures.iter().all(|(_, why)| is_refused(why));
        let Some((at, why)) = failures.iter().max_by_key(|(_, why)| detail_of(why)) else { return };
        let words = self.explain_failure(peer, why).unwrap_or_else(|| with_causes(why) + &self.hint(peer, why));
        {
            let mut peers = self.peers();
            let Some(dialled) = peers.dialled.get_mut(&peer) else { return };
            if dialled.trouble.as_ref() != Some(&words) {
                // Logged only when the reason changes, because the peer is dialled repeatedly.
                tracing::warn!(
                    plane = self.own.plane.name(),
                    node = peer.0,
                    address = %at,
                    "cannot connect to node {peer}: {words}"
                );
            }
            dialled.trouble = Some(words);
            dialled.is_trouble_of_tls = is_of_tls(why);
        }
        self.owner.unreachable(peer);
        if is_gone {
            self.owner.gone(peer);
        }
    }

    /// The reason that the peer was given when it dialled this node. Used if the transport's error has little detail.
    fn explain_failure(&self, peer: NodeId, why: &HandshakeError) -> Option<String> {
        let (when, words) = self.peers().dialled.get(&peer)?.refusal.clone()?;
        (detail_of(why) <= LITTLE_DETAIL && when.elapsed() < REFUSAL_VALID_FOR).then_some(words)
    }

    /// A hint at possible configuration errors, if the peer's response was unexpected or missing.
    fn hint(&self, peer: NodeId, why: &HandshakeError) -> String {
        let is_unclear = matches!(
            why,
            HandshakeError::InvalidHandshake(_)
                | HandshakeError::TimedOut
                | HandshakeError::Link(LinkError::Ended | LinkError::Broken(_) | LinkError::TooLarge { .. })
        );
        if !is_unclear {
            return String::new();
        }
        let transport = self.transport_to(peer);
        let question =
            format!("; does a firewall or proxy let {transport} through to node {peer}, and is TLS the same on both?");
        if self.settings.falls_back {
            return question;
        }
        format!("{question} {}.fallback is false, so no other transport is tried", self.own.plane.name())
    }
}

/// Whether the connection was refused because no process listens at the address.
fn is_refused(why: &HandshakeError) -> bool {
    matches!(why, HandshakeError::Link(LinkError::Unreachable(why)) if why.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Whether a process has answered at the address, and TLS has failed.
fn is_of_tls(why: &HandshakeError) -> bool {
    match why {
        HandshakeError::Plaintext
        | HandshakeError::OtherCertificate { .. }
        | HandshakeError::Link(LinkError::Untrusted(_) | LinkError::NotTrusted(_) | LinkError::TlsOnPlaintext) => true,
        HandshakeError::Link(LinkError::Broken(why)) => chronik_tls::error_in(why).is_some(),
        _ => false,
    }
}

/// A [`detail_of`] of at most this value: the transports may differ, or the node may not be running.
const LITTLE_DETAIL: u8 = 1;

/// How much detail an error has about its cause.
fn detail_of(why: &HandshakeError) -> u8 {
    match why {
        HandshakeError::Link(LinkError::Unreachable(_)) => 0,
        HandshakeError::TimedOut | HandshakeError::InvalidHandshake(_) => LITTLE_DETAIL,
        HandshakeError::Link(LinkError::Untrusted(_) | LinkError::NotTrusted(_)) => 3,
        HandshakeError::Link(_) => LITTLE_DETAIL,
        // The address may belong to another node now, so an error from the right node has more detail.
        HandshakeError::Refused(_) | HandshakeError::Plaintext | HandshakeError::OtherCertificate { .. } => 2,
        HandshakeError::RefusedBy { .. } | HandshakeError::RefusedPeer { .. } => 3,
    }
}
