//! All lanes between two nodes.
//!
//! **A session consists of all of its lanes.** It begins when all lanes are connected. It ends when one of them fails,
//! or when nothing was received on one for too long; the other lanes are then closed too. The end is reported only after the
//! last frame was delivered. The next session has another number. [`crate::hub`] creates sessions.
//!
//! Frames are handled on the task that reads them, which avoids switching tasks.

mod deferral;
mod silence;

use crate::handshake::{PING, PONG, Peer};
use crate::hub::panics::Panics;
use crate::in_place;
use crate::lane::{Bound, Order, Outbox, SendError};
use crate::link::{Frame, HEAD_BYTES, Lane, LaneReceiver, LinkError};
use crate::path::{self, Path, PathSample};
use crate::tls::Certified;
use chronik_core::causes::with_causes;
use chronik_core::ids::{LogId, NodeId};
use chronik_proto_cluster::frames::{ANNOUNCEMENT, CHECK, CHECKED};
use chronik_proto_cluster::transports::Announcement;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// The settings of sessions.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Number of lanes of the sessions that this node dials.
    pub lanes: u32,
    /// Maximum length of a frame's body.
    pub frame_bytes_max: usize,
    /// The limits of each lane's queue.
    pub bound: Bound,
    /// Time limit for dialling and the handshake.
    pub handshake_within: Duration,
    pub ping_every: Duration,
    /// A session ends if nothing was received for this time, even if the connection seems to work. A single lane may be
    /// silent four times as long.
    pub silence_max: Duration,
    /// Whether a link whose transport fails may use one that neither the file nor a rule has chosen.
    #[doc(hidden)]
    pub falls_back: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            lanes: 1,
            frame_bytes_max: 64 << 20,
            bound: Bound { frames: 4_096, bytes: 64 << 20 },
            handshake_within: Duration::from_secs(3),
            ping_every: Duration::from_millis(250),
            silence_max: Duration::from_millis(1_500),
            falls_back: true,
        }
    }
}

/// Receives the events of sessions. Called from the tasks that read, so it must not block.
pub trait Owner: Send + Sync + 'static {
    /// Checks whether a peer may connect, in addition to the checks of the handshake. The error is the reason for a
    /// refusal.
    fn admits(&self, peer: &Peer) -> Result<(), String>;
    fn up(&self, session: &Arc<Session>);
    fn frame(&self, session: &Arc<Session>, lane: usize, frame: Frame);
    /// The session has ended, and no more frames are delivered.
    fn down(&self, session: &Arc<Session>);
    /// A peer cannot be reached.
    fn unreachable(&self, _peer: NodeId) {}
    /// The connection to a peer was refused because no process listens at its address. Called in addition to
    /// [`Owner::unreachable`].
    fn gone(&self, _peer: NodeId) {}
}

/// A session with a peer.
#[derive(Debug)]
pub struct Session {
    pub number: u64,
    pub peer: Peer,
    pub remote: SocketAddr,
    pub transport: &'static str,
    /// The peer's latest announcement.
    pub(crate) announced: Mutex<Option<Announcement>>,
    /// What the other end of each lane has shown; none without TLS.
    pub(crate) certified: Vec<Certified>,
    pub(crate) deferral: Mutex<deferral::Deferral>,
    /// Counts the bytes of received frames, if the owner has set it.
    pub(crate) received: OnceLock<Arc<AtomicU64>>,
    lanes: Vec<Outbox<LogId>>,
    ended: AtomicBool,
    end: Notify,
    over: AtomicBool,
    gone: Notify,
    /// For each lane: its connection, and when its last frame was received.
    paths: Vec<Option<Arc<dyn Path>>>,
    heard_ms: Vec<AtomicU64>,
    round_trip_us: AtomicU64,
    /// `u64::MAX` until one is measured.
    shortest_round_trip_us: AtomicU64,
    began: Instant,
}

impl Session {
    /// `None` without lanes.
    pub(crate) fn new(number: u64, peer: Peer, lanes: &[Lane], settings: &Settings) -> Option<Self> {
        let &Lane { remote, transport, .. } = lanes.first()?;
        Some(Self {
            number,
            peer,
            remote,
            transport,
            announced: Mutex::default(),
            certified: lanes.iter().filter_map(|lane| lane.certified.clone()).collect(),
            lanes: lanes.iter().map(|_| Outbox::new(settings.bound, settings.frame_bytes_max)).collect(),
            deferral: Mutex::default(),
            received: OnceLock::new(),
            ended: AtomicBool::new(false),
            end: Notify::new(),
            over: AtomicBool::new(false),
            gone: Notify::new(),
            paths: lanes.iter().map(|lane| lane.sender.path()).collect(),
            heard_ms: lanes.iter().map(|_| AtomicU64::new(0)).collect(),
            round_trip_us: AtomicU64::new(0),
            shortest_round_trip_us: AtomicU64::new(u64::MAX),
            began: Instant::now(),
        })
    }

    /// Whether all lanes use TLS.
    pub fn is_encrypted(&self) -> bool {
        self.certified.len() == self.lanes.len()
    }

    /// Queues a frame on a lane.
    pub fn send(&self, lane: usize, frame: Frame, order: Order<LogId>) -> Result<(), SendError> {
        self.outbox(lane).push(frame, order)
    }

    pub(crate) fn outbox(&self, lane: usize) -> &Outbox<LogId> {
        &self.lanes[lane % self.lanes.len()]
    }

    /// Ends the session.
    pub fn end(&self) {
        if !self.ended.swap(true, Ordering::AcqRel) {
            self.lanes.iter().for_each(Outbox::close);
            self.end.notify_one();
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// The last measured round-trip time.
    pub fn round_trip(&self) -> Option<Duration> {
        match self.round_trip_us.load(Ordering::Relaxed) {
            0 => None,
            us => Some(Duration::from_micros(us)),
        }
    }

    /// The shortest round-trip time of this session, which includes no queues.
    pub fn shortest_round_trip(&self) -> Option<Duration> {
        let us = self.shortest_round_trip_us.load(Ordering::Relaxed);
        (us < u64::MAX).then(|| Duration::from_micros(us))
    }

    /// The statistics of all connections together.
    pub fn path(&self) -> Option<PathSample> {
        let total = path::total(&self.paths.iter().flatten().cloned().collect::<Vec<_>>())?;
        // On an idle link, TCP's estimate includes delayed acknowledgements. On a busy one, pings wait behind frames.
        Some(PathSample { round_trip: total.round_trip.min(self.round_trip().unwrap_or(Duration::MAX)), ..total })
    }

    fn elapsed_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// The duration of the session until now.
    pub(crate) fn age(&self) -> Duration {
        self.began.elapsed()
    }

    /// Waits until the session has ended and its end was reported.
    pub(crate) async fn is_over(&self) {
        loop {
            let gone = self.gone.notified();
            if self.over.load(Ordering::Acquire) {
                return;
            }
            gone.await;
        }
    }
}

/// The state of the connection to a peer, for status output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub node: NodeId,
    /// The configured address, or that of the incoming connection.
    pub address: String,
    pub is_up: bool,
    pub round_trip: Option<Duration>,
    /// That of the session, or the one that is dialled.
    pub transport: &'static str,
    pub is_encrypted: bool,
    /// Why there is no session.
    pub trouble: Option<String>,
    /// Whether that reason shows that the peer runs, and that TLS fails.
    #[doc(hidden)]
    pub is_trouble_of_tls: bool,
    /// The additions to the protocol that the peer knows. `None` if there is no session.
    pub protocol_revision: Option<u32>,
    /// The version of its program. Empty if there is no session, or if it names none.
    pub release: String,
    /// The commit of its program. Empty in the same cases.
    pub commit: String,
    /// `None` if there is no session, or if the transport reports nothing.
    pub path: Option<PathSample>,
}

/// Takes the frames about transports, which are not for the [`Owner`]. Must not block.
pub(crate) type AboutTransports = Arc<dyn Fn(&Arc<Session>, Frame) + Send + Sync>;

/// Transfers frames until the session ends, and returns the reason. No frames are delivered afterwards.
pub(crate) async fn carry(
    session: &Arc<Session>,
    lanes: Vec<Lane>,
    owner: &Arc<dyn Owner>,
    about_transports: AboutTransports,
    settings: &Settings,
    panics: &Panics,
) -> String {
    let mut tasks = JoinSet::new();
    for (number, Lane { mut sender, receiver, .. }) in lanes.into_iter().enumerate() {
        let (of, owner) = (session.clone(), owner.clone());
        let receiving = receive_all(of, owner, about_transports.clone(), number, receiver, settings.frame_bytes_max);
        tasks.spawn(in_place::scope(receiving));
        let of = session.clone();
        tasks.spawn(in_place::sender(async move {
            let sent = match of.lanes.get(number) {
                Some(outbox) => outbox.send_all(&mut *sender).await,
                None => Ok(()),
            };
            if sent.is_ok() {
                sender.finish().await;
            }
            sent
        }));
    }
    let why = tokio::select! {
        ended = tasks.join_next() => match ended {
            Some(Ok(Err(why))) => with_causes(&why),
            Some(Err(failed)) => {
                let why = format!("a bug: {failed}");
                if let Ok(payload) = failed.try_into_panic() {
                    panics.report_of_session(payload);
                }
                why
            }
            _ => "the other node closed the connection".into(),
        },
        silent = silence::watch(session, settings) => silent,
        () = session.end.notified() => "closed by this node".into(),
    };
    session.end();
    tasks.shutdown().await;
    why
}

/// Marks the session's end as reported, so that the next one may begin.
pub(crate) fn mark_ended(session: &Session) {
    session.over.store(true, Ordering::Release);
    session.gone.notify_waiters();
}

async fn receive_all(
    session: Arc<Session>,
    owner: Arc<dyn Owner>,
    about_transports: AboutTransports,
    lane: usize,
    mut receiver: Box<dyn LaneReceiver>,
    frame_bytes_max: usize,
) -> Result<(), LinkError> {
    // Tokio lets other tasks run after a number of operations of any size. A full lane must do so after 1 MiB.
    const OPERATIONS_PER_POLL: usize = 128;
    const BYTES_PER_OPERATION: usize = (1 << 20) / OPERATIONS_PER_POLL;
    receiver.set_frame_bytes_max(frame_bytes_max);
    while let Some(frame) = receiver.receive().await? {
        if session.ended.load(Ordering::Acquire) {
            return Ok(());
        }
        session.heard_ms[lane].store(session.began.elapsed().as_millis() as u64, Ordering::Relaxed);
        let body_bytes = frame.body_bytes();
        if let Some(received) = session.received.get() {
            received.fetch_add((HEAD_BYTES + body_bytes) as u64, Ordering::Relaxed);
        }
        let operations = (body_bytes / BYTES_PER_OPERATION).min(OPERATIONS_PER_POLL);
        match frame.kind {
            PING if lane > 0 => {}
            PING => drop(session.send(0, Frame::new(PONG, frame.number), Order::Alone)),
            PONG => {
                let us = session.elapsed_us().saturating_sub(frame.number).max(1);
                session.round_trip_us.store(us, Ordering::Relaxed);
                session.shortest_round_trip_us.fetch_min(us, Ordering::Relaxed);
            }
            ANNOUNCEMENT | CHECK | CHECKED => about_transports(&session, frame),
            _ => owner.frame(&session, lane, frame),
        }
        for _ in 0..operations {
            tokio::task::coop::consume_budget().await;
        }
    }
    Ok(())
}
