//! Tests a transport with a lane that belongs to no session: a handshake, a small ping and a large one.
//!
//! In a check all nodes test all transports at once, and their handshakes delay each other. So a check goes on with small pings,
//! and reports the shortest round trip.

use super::{Hub, random};
use crate::handshake::{self, HandshakeError, PING, PONG, Place};
use crate::lane::Order;
use crate::link::{Endpoint, Frame, Lane, LaneClass, Link, LinkError};
use crate::session::Session;
use crate::{lock, route, running_time};
use bytes::Bytes;
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use chronik_proto_cluster::frames::{CHECK, CHECKED};
use chronik_proto_cluster::transports::{Checked, Probed};
use prost::Message;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;

/// The bodies of the pings. The large one fills packets of any MTU, which some paths drop without a message.
const PINGS: [&[u8]; 2] = [&[], &[0; 64 << 10]];

/// A ping that fills a jumbo frame, and the time for it beside some round trips.
const PACKET_BYTES: usize = 10_000;
const PACKETS_WITHIN: Duration = Duration::from_millis(1_500);
/// The further pings of a check, and the pause before each.
const MEASURING_PINGS: usize = 10;
const MEASURING_PAUSE: Duration = Duration::from_millis(50);

/// The result of a successful probe.
pub(super) struct Proven {
    pub round_trip: Duration,
    pub mtu_bytes: Option<u32>,
    pub is_encrypted: bool,
    lane: Lane,
}

impl Proven {
    /// Returns the shortest round trip that is found in this time.
    async fn measure(self, time: Duration) -> Duration {
        let Self { mut round_trip, mut lane, .. } = self;
        let pings = async {
            for _ in 0..MEASURING_PINGS {
                tokio::time::sleep(MEASURING_PAUSE).await;
                let Ok(took) = ping(&mut lane, &[]).await else { return };
                round_trip = round_trip.min(took);
            }
        };
        let _ = tokio::time::timeout(time, pings).await;
        round_trip
    }
}

/// Checks of all links.
pub(super) struct Checks {
    /// The answers that this node waits for, by the number of the request.
    awaited: Mutex<BTreeMap<u64, oneshot::Sender<Checked>>>,
    /// One check that this node has started, and one for another node, run at a time.
    own: tokio::sync::Mutex<()>,
    for_others: Arc<Semaphore>,
}

impl Default for Checks {
    fn default() -> Self {
        Self { awaited: Mutex::default(), own: tokio::sync::Mutex::default(), for_others: Arc::new(Semaphore::new(1)) }
    }
}

impl Checks {
    pub fn answered(&self, frame: Frame) {
        let awaited = lock(&self.awaited).remove(&frame.number);
        if let Some((sender, checked)) = awaited.zip(Checked::decode(frame.into_body()).ok()) {
            let _ = sender.send(checked);
        }
    }
}

/// Sends the pings of a probe back.
pub(super) async fn answer(mut lane: Lane) {
    lane.receiver.set_frame_bytes_max(PINGS[1].len());
    for _ in 0..PINGS.len() + MEASURING_PINGS {
        let Ok(Some(ping)) = lane.receiver.receive().await else { return };
        if lane.sender.send(&mut VecDeque::from([Frame { kind: PONG, ..ping }])).await.is_err() {
            return;
        }
    }
    // The peer closes the lane. If this end did, the last pong could be lost.
    let _ = lane.receiver.receive().await;
}

async fn ping(lane: &mut Lane, body: &'static [u8]) -> Result<Duration, HandshakeError> {
    let sent = Instant::now();
    lane.sender.send(&mut VecDeque::from([Frame::new(PING, 0).with(Bytes::from_static(body))])).await?;
    let pong = lane.receiver.receive().await?.ok_or(LinkError::Ended)?;
    match pong.kind == PONG && pong.body_bytes() == body.len() {
        true => Ok(sent.elapsed()),
        false => Err(HandshakeError::InvalidHandshake("a ping came back changed".into())),
    }
}

impl Hub {
    /// Returns the lane and the time of the handshake.
    async fn dial_probe(&self, link: &dyn Link, to: &Endpoint) -> Result<(Lane, Duration), HandshakeError> {
        let mut lane = link.dial(to, LaneClass::Control).await?;
        self.check_encryption(&lane)?;
        let place = Place { session: random(), lane: 0, lanes: self.settings.lanes, is_probe: true };
        let began = Instant::now();
        handshake::greet(&mut lane, &self.own, to, place).await?;
        lane.receiver.set_frame_bytes_max(PINGS[1].len());
        Ok((lane, began.elapsed()))
    }

    /// See [`chronik_core::replication::ReplicationChannel::passes_large_packets`].
    pub(crate) async fn passes_large_packets(&self, to: NodeId) -> Option<bool> {
        let transport =
            self.session(to).map(|it| it.transport).or_else(|| Some(self.peers().dialled.get(&to)?.transport))?;
        let link = lock(&self.transports).links.iter().find(|link| link.name() == transport)?.clone();
        let at = self.endpoint(to)?;
        let dial = || async { running_time::timeout(PACKETS_WITHIN, self.dial_probe(&*link, &at)).await?.ok() };
        let (mut lane, round_trip) = dial().await?;
        match running_time::timeout(PACKETS_WITHIN + 8 * round_trip, ping(&mut lane, &PINGS[1][..PACKET_BYTES])).await {
            Some(pong) => pong.ok().map(|_| true),
            // The peer may have stopped in between.
            None => dial().await.map(|_| false),
        }
    }

    /// Tests a transport. The error says what does not work.
    pub(super) async fn probe(&self, link: &dyn Link, to: &Endpoint) -> Result<Proven, String> {
        let mut is_greeted = false;
        let probed = async {
            let (mut lane, mut round_trip) = self.dial_probe(link, to).await?;
            is_greeted = true;
            for body in PINGS {
                round_trip = round_trip.min(ping(&mut lane, body).await?);
            }
            let (mtu_bytes, is_encrypted) = (route::mtu_bytes(lane.remote), lane.certified.is_some());
            Ok(Proven { round_trip, mtu_bytes, is_encrypted, lane })
        };
        let probed = self.in_time(probed).await;
        let port = format!("{} port {} of {}", if link.over_tcp().is_some() { "TCP" } else { "UDP" }, to.port, to.host);
        probed.map_err(|why| match why {
            HandshakeError::TimedOut if is_greeted => {
                format!("small packets reach {port}, but large ones do not: the MTU of the path may be smaller than that of the interface")
            }
            HandshakeError::TimedOut => format!("{port} does not answer: a firewall is a likely cause"),
            why => format!("{port}: {}", with_causes(&why)),
        })
    }

    /// Tests all transports from this node to all of its peers.
    async fn probe_all(self: Arc<Self>) -> Vec<Probed> {
        let peers: Vec<NodeId> = self.peers().dialled.keys().copied().collect();
        let links = lock(&self.transports).links.clone();
        let mut probes = JoinSet::new();
        for (to, link) in peers.into_iter().flat_map(|peer| links.iter().map(move |link| (peer, link.clone()))) {
            let hub = self.clone();
            probes.spawn(async move {
                let probed =
                    Probed { from: hub.own.node.0, to: to.0, transport: link.name().into(), ..Probed::default() };
                let (session, began) = (hub.session(to), Instant::now());
                let result = match (session.as_deref().and_then(|it| it.refuses(link.name())), hub.endpoint(to)) {
                    (Some(why), _) => Err(why),
                    (None, Some(at)) => hub.probe(&*link, &at).await,
                    (None, None) => Err(format!("node {to} has left the cluster")),
                };
                match result {
                    Ok(proven) => {
                        let mtu_bytes = proven.mtu_bytes.unwrap_or(0);
                        // The peer ends the probe at its limit for handshakes, and logs a warning.
                        let left = (hub.settings.handshake_within * 2 / 3).saturating_sub(began.elapsed());
                        let round_trip_us = u64::try_from(proven.measure(left).await.as_micros()).unwrap_or(u64::MAX);
                        Probed { round_trip_us, mtu_bytes, ..probed }
                    }
                    Err(failure) => Probed { failure, ..probed },
                }
            });
        }
        probes.join_all().await
    }

    /// A request during another check is ignored. Its sender reports the missing answer.
    pub(super) fn answer_check(self: &Arc<Self>, session: &Arc<Session>, number: u64) {
        let Ok(permit) = self.checks.for_others.clone().try_acquire_owned() else { return };
        let (hub, session) = (self.clone(), session.clone());
        self.runtime.spawn(async move {
            let checked = Checked { probes: hub.probe_all().await };
            drop(permit);
            let _ = session.send(0, Frame::new(CHECKED, number).with(checked.encode_to_vec().into()), Order::Alone);
        });
    }

    /// Lets all connected nodes test all transports to each other. Also returns the nodes that have not taken part.
    pub async fn check_links(self: &Arc<Self>) -> (Vec<Probed>, Vec<NodeId>) {
        let _one_at_a_time = self.checks.own.lock().await;
        lock(&self.checks.awaited).clear();
        let peers: Vec<NodeId> = self.peers().dialled.keys().copied().collect();
        let ask = |peer: NodeId| {
            let (number, (sender, answer)) = (random(), oneshot::channel());
            if let Some(session) = self.session(peer) {
                lock(&self.checks.awaited).insert(number, sender);
                let _ = session.send(0, Frame::new(CHECK, number), Order::Alone);
            }
            (peer, answer)
        };
        let asked: Vec<_> = peers.into_iter().map(ask).collect();
        let until = tokio::time::Instant::now() + self.settings.handshake_within + self.settings.silence_max;
        // In the plane's runtime, which drives the sockets of its transports.
        let mut probes = self.runtime.spawn(self.clone().probe_all()).await.unwrap_or_default();
        let mut silent = Vec::new();
        for (peer, answer) in asked {
            match tokio::time::timeout_at(until, answer).await {
                Ok(Ok(checked)) => probes.extend(checked.probes),
                _ => silent.push(peer),
            }
        }
        probes.sort_by_key(|probe| (probe.from, probe.to));
        (probes, silent)
    }
}
