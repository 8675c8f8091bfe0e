//! Decides which way a leader's records take, and holds them until their object is written.
//!
//! One object is open at a time. The host calls [`Outbox::seal`] when it closes, writes it, and reports with [`Outbox::written`].
//! Objects may be written in any order. Their references are sent in the order of the objects.
//!
//! **Only records wait here.** Before any other message of a stream uses the link, the records that wait for it are sent there, too.
//! So the order holds, and a waiting message keeps no permit that other topics need.

use super::layout::StreamPositions;
use super::{MESSAGE_BYTES, Memory, StreamId, bytes_of, only_watermark};
use crate::batch::Batch;
use crate::ids::{NodeId, TopicId};
use crate::replication::{Message, ObjectId, Permit, Records, ReplicationChannel, Stored};
use crate::time::{Backoff, Monotonic};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// An object closes early when it has this much for one follower, so that its write stays far below the time limit.
pub(super) const FOLLOWER_BYTES_MAX: u64 = 8 << 20;
/// The same for all followers together.
const OBJECT_BYTES_MAX: u64 = 4 * FOLLOWER_BYTES_MAX;
/// After enough records for an object, small amounts wait for the next ones for this many intervals.
const BUSY_INTERVALS: u32 = 4;
/// How long the link is used after a failure. Each new attempt may delay records by the time limit.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(120));
/// After this time without a failure, the pause is the first one again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
/// A failure is reported for this long after the next write. By then its read or deletion has failed, if the cause remains.
const REPORTED_FOR: Duration = Duration::from_secs(10);

/// A late follower is reported for this long. That covers the time in which it catches up, uses the store, and falls behind again.
const LATE_REPORTED_FOR: Duration = Duration::from_secs(30);

/// Why a follower gets records over the link although no request has failed. The leader cannot tell the causes apart, since it
/// does not know how long the follower's reads take.
pub(super) const LATE: &str = "a follower lags too far behind, and no request to the store has failed. Either that follower \
                               has a problem, such as a full disk or a cut link, or the store is slow";

/// Why a leader or a follower cannot hold more records.
pub const NO_MEMORY: &str = "replication.store.memory_bytes is used up";

/// How records reach a follower in another rack. All ways but the first use the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Store,
    /// A write would cost more than it saves.
    Small,
    Failure,
    Memory,
    /// The follower is behind, or its stream or the configuration has changed.
    Other,
}

impl Way {
    pub const ALL: [Self; 5] = [Self::Store, Self::Small, Self::Failure, Self::Memory, Self::Other];

    pub fn name(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::Small => "small",
            Self::Failure => "failure",
            Self::Memory => "memory",
            Self::Other => "other",
        }
    }
}

/// The keys of `[replication.store]`.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub interval: Duration,
    pub bytes_min: u64,
    /// For the records that wait, and as much again for the objects that are being written.
    pub memory_bytes: u64,
}

/// A new object is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    pub number: u64,
    pub closes_at: Monotonic,
    /// The object before it is full, and closes now.
    pub full: Option<u64>,
}

/// What must be written.
pub struct Sealed {
    pub streams: BTreeMap<StreamId, Vec<Batch>>,
    /// For the object's content.
    pub memory: Permit,
}

#[derive(Default)]
struct Object {
    /// No list is empty.
    streams: BTreeMap<StreamId, Vec<(Records, Permit)>>,
    is_sealed: bool,
    /// Where its records are, or why they use the link.
    outcome: Option<Result<(ObjectId, StreamPositions), Way>>,
}

struct Open {
    number: u64,
    bytes: BTreeMap<NodeId, u64>,
}

impl Open {
    fn has_room(&self, to: NodeId) -> bool {
        self.bytes.get(&to).is_none_or(|bytes| *bytes < FOLLOWER_BYTES_MAX)
            && self.bytes.values().sum::<u64>() < OBJECT_BYTES_MAX
    }
}

/// The last failure of the way to one node.
struct Pause {
    until: Monotonic,
    lengths: Backoff,
    why: String,
    /// A request of this node has failed, not a read of the follower.
    is_own: bool,
    /// When references were sent again.
    retried_at: Option<Monotonic>,
}

impl Pause {
    fn reported_until(&self) -> Monotonic {
        self.retried_at.map_or(self.until, |at| at.max(self.until)) + REPORTED_FOR
    }
}

/// The records of one node on their way into the store.
pub struct Outbox {
    settings: Settings,
    link: Arc<dyn ReplicationChannel>,
    waiting: Arc<Memory>,
    writing: Arc<Memory>,
    /// The topics that use the store.
    topics: BTreeSet<TopicId>,
    /// The nodes in other racks that have a session.
    peers: BTreeSet<NodeId>,
    objects: BTreeMap<u64, Object>,
    open: Option<Open>,
    next_number: u64,
    closed_at: Monotonic,
    busy_until: Monotonic,
    /// The beginning of the present interval while the node is not busy, and the bytes since then.
    quiet: (Monotonic, u64),
    pauses: BTreeMap<NodeId, Pause>,
    /// When records last used the link for lack of memory.
    full_at: Option<Monotonic>,
    /// When each peer last got references in its session.
    referred_at: BTreeMap<NodeId, Monotonic>,
    /// When records last used the link because their follower has become late while it used the store.
    late_at: Option<Monotonic>,
    /// The node hands over its partitions, so all records use the link.
    is_stopping: bool,
    sent_bytes: [u64; Way::ALL.len()],
}

impl Outbox {
    pub fn new(settings: Settings, link: Arc<dyn ReplicationChannel>) -> Self {
        Self {
            settings,
            link,
            waiting: Memory::new(settings.memory_bytes),
            writing: Memory::new(settings.memory_bytes),
            topics: BTreeSet::new(),
            peers: BTreeSet::new(),
            objects: BTreeMap::new(),
            open: None,
            next_number: 0,
            closed_at: Monotonic::default(),
            busy_until: Monotonic::default(),
            quiet: (Monotonic::default(), 0),
            pauses: BTreeMap::new(),
            full_at: None,
            referred_at: BTreeMap::new(),
            late_at: None,
            is_stopping: false,
            sent_bytes: [0; Way::ALL.len()],
        }
    }

    pub fn set_topic(&mut self, topic: TopicId, uses_store: bool) {
        if uses_store {
            self.topics.insert(topic);
        } else {
            self.topics.remove(&topic);
        }
        if self.topics.is_empty() {
            self.pauses.clear();
        }
    }

    pub fn has_topics(&self) -> bool {
        !self.topics.is_empty()
    }

    /// A session with a node in another rack began.
    pub fn session_up(&mut self, peer: NodeId) {
        self.peers.insert(peer);
    }

    /// Discards what waits for the node.
    pub fn session_down(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
        self.referred_at.remove(&peer);
        for object in self.objects.values_mut() {
            object.streams.retain(|(_, to), _| *to != peer);
        }
    }

    /// Sends the waiting records and all later ones over the link. Returns when a follower last got references.
    pub fn stop(&mut self) -> Option<Monotonic> {
        self.is_stopping = true;
        let streams: BTreeSet<StreamId> = self.objects.values().flat_map(|it| it.streams.keys().copied()).collect();
        for stream in streams {
            self.flush(stream, Way::Other);
        }
        self.referred_at.values().copied().max()
    }

    /// Whether the configuration and the racks let the stream use the store.
    pub fn applies_to(&self, (log, to): StreamId) -> bool {
        self.topics.contains(&log.topic) && self.peers.contains(&to)
    }

    /// Sends a message over the link, or adds its records to the open object.
    pub fn send(
        &mut self,
        now: Monotonic,
        stream: StreamId,
        message: Message,
        permit: Option<Permit>,
    ) -> Option<Opened> {
        let (log, to) = stream;
        let message = match message {
            Message::Records(bounds) if bounds.batches.is_empty() => Message::Records(self.overtaking(stream, bounds)),
            Message::Records(records) if self.applies_to(stream) => {
                match self.admit(now, stream, &records, permit.as_ref()) {
                    Ok(memory) => return self.add(now, stream, records, memory),
                    Err(way) => {
                        self.flush(stream, way);
                        self.sent_bytes[way as usize] += bytes_of(&records);
                        Message::Records(records)
                    }
                }
            }
            other => {
                self.flush(stream, Way::Other);
                other
            }
        };
        match permit {
            Some(permit) => self.link.send_with_permit(to, log, message, permit),
            None => self.link.send(to, log, message),
        }
        None
    }

    /// What may be sent at once of a message without records. The records that wait get the rest.
    fn overtaking(&mut self, stream: StreamId, bounds: Records) -> Records {
        let last = self.objects.values_mut().rev().find_map(|object| object.streams.get_mut(&stream)?.last_mut());
        let Some((last, _)) = last else { return bounds };
        last.high_watermark = bounds.high_watermark;
        last.log_start = bounds.log_start;
        only_watermark(&bounds)
    }

    /// The memory for records that may wait, or why they use the link.
    fn admit(
        &mut self,
        now: Monotonic,
        stream: StreamId,
        records: &Records,
        permit: Option<&Permit>,
    ) -> Result<Permit, Way> {
        if self.is_stopping || permit.is_some_and(|permit| permit.is_catch_up) {
            return Err(Way::Other);
        }
        if permit.is_some_and(|permit| permit.is_late) {
            if self.referred_at.get(&stream.1).is_some_and(|at| now < *at + LATE_REPORTED_FOR) {
                self.late_at = Some(now);
            }
            return Err(Way::Other);
        }
        if self.is_paused(now, stream.1) {
            return Err(Way::Failure);
        }
        let bytes = bytes_of(records);
        if !self.objects.values().any(|object| object.streams.contains_key(&stream)) {
            // Otherwise a transaction would wait for the store twice.
            let are_markers = records.batches.iter().all(|batch| batch.header.attributes.is_control());
            if are_markers || (!self.awaits_retry(now, stream.1) && self.stays_quiet(now, bytes)) {
                return Err(Way::Small);
            }
        }
        let memory = self.waiting.reserve(bytes + MESSAGE_BYTES);
        if memory.is_none() {
            self.full_at = Some(now);
        }
        memory.ok_or(Way::Memory)
    }

    /// Whether the node sends too little for an object, also with these bytes. Waiting would then only add latency.
    fn stays_quiet(&mut self, now: Monotonic, bytes: u64) -> bool {
        if now < self.busy_until {
            return false;
        }
        if self.quiet.0 + self.settings.interval <= now {
            self.quiet = (now, 0);
        }
        self.quiet.1 += bytes;
        if self.quiet.1 < self.settings.bytes_min {
            return true;
        }
        self.busy_until = now + self.settings.interval * BUSY_INTERVALS;
        false
    }

    fn add(&mut self, now: Monotonic, stream: StreamId, records: Records, memory: Permit) -> Option<Opened> {
        let full = self.open.take_if(|open| !open.has_room(stream.1)).map(|open| open.number);
        if full.is_some() {
            self.closed_at = now;
        }
        let mut opened = None;
        if self.open.is_none() {
            self.next_number += 1;
            // The interval counts from the last object. A producer that waits for each answer has used a part of it.
            let interval = self.settings.interval;
            let closes_at = (self.closed_at + interval).max(now + interval / 5);
            opened = Some(Opened { number: self.next_number, closes_at, full });
        }
        let number = self.next_number;
        let open = self.open.get_or_insert_with(|| Open { number, bytes: BTreeMap::new() });
        *open.bytes.entry(stream.1).or_default() += bytes_of(&records);
        self.objects.entry(number).or_default().streams.entry(stream).or_default().push((records, memory));
        opened
    }

    /// Sends the waiting records of a stream over the link.
    fn flush(&mut self, stream: StreamId, way: Way) {
        let waiting = self.objects.values_mut().filter_map(|object| object.streams.remove(&stream));
        let messages: Vec<_> = waiting.flatten().collect();
        self.send_over_link(stream, messages, way);
    }

    fn send_over_link(&mut self, (log, to): StreamId, messages: Vec<(Records, Permit)>, way: Way) {
        for (records, memory) in messages {
            self.sent_bytes[way as usize] += bytes_of(&records);
            self.link.send_with_permit(to, log, Message::Records(records), memory);
        }
    }

    /// Closes an object. `None` if it was closed before, or if its records use the link.
    pub fn seal(&mut self, now: Monotonic, number: u64) -> Option<Sealed> {
        let object = self.objects.get_mut(&number).filter(|object| !object.is_sealed)?;
        object.is_sealed = true;
        if self.open.take_if(|open| open.number == number).is_some() {
            self.closed_at = now;
        }
        let object = self.objects.get(&number)?;
        let bytes: u64 = object.streams.values().flatten().map(|(records, _)| bytes_of(records)).sum();
        let is_retry = object.streams.keys().any(|(_, to)| self.awaits_retry(now, *to));
        if bytes < self.settings.bytes_min.max(1) && !is_retry {
            self.resolve(now, number, Err(Way::Small));
            return None;
        }
        self.busy_until = now + self.settings.interval * BUSY_INTERVALS;
        let Some(memory) = self.writing.reserve(bytes) else {
            self.full_at = Some(now);
            self.resolve(now, number, Err(Way::Memory));
            return None;
        };
        let mut streams = BTreeMap::new();
        for (stream, messages) in &object.streams {
            let batches: Vec<Batch> = messages.iter().flat_map(|(records, _)| &records.batches).cloned().collect();
            streams.insert(*stream, batches);
        }
        Some(Sealed { streams, memory })
    }

    /// A sealed object is in the store. With `None` its write has failed.
    pub fn written(&mut self, now: Monotonic, number: u64, written: Option<(ObjectId, StreamPositions)>) {
        self.resolve(now, number, written.ok_or(Way::Failure));
    }

    /// Sends the records or the references of the objects that wait for nothing any more.
    fn resolve(&mut self, now: Monotonic, number: u64, outcome: Result<(ObjectId, StreamPositions), Way>) {
        if let Some(object) = self.objects.get_mut(&number) {
            object.outcome = Some(outcome);
        }
        while let Some(mut first) = self.objects.first_entry() {
            let Some(outcome) = first.get_mut().outcome.take() else { return };
            let streams = first.remove().streams;
            match outcome {
                Ok((id, positions)) => self.send_references(now, streams, id, &positions),
                Err(way) => {
                    for (stream, messages) in streams {
                        self.send_over_link(stream, messages, way);
                    }
                }
            }
        }
    }

    fn send_references(
        &mut self,
        now: Monotonic,
        streams: BTreeMap<StreamId, Vec<(Records, Permit)>>,
        object: ObjectId,
        positions: &StreamPositions,
    ) {
        let mut counts = BTreeMap::<NodeId, u32>::new();
        for (_, to) in streams.keys() {
            *counts.entry(*to).or_default() += 1;
        }
        for (stream, messages) in streams {
            let (log, to) = stream;
            let bounds = messages.last().map(|(last, _)| (last.epoch, last.high_watermark, last.log_start));
            let position = positions.of(stream).filter(|_| !self.is_paused(now, to));
            let (Some((epoch, high_watermark, log_start)), Some((span, range))) = (bounds, position) else {
                self.send_over_link(stream, messages, Way::Failure);
                continue;
            };
            self.sent_bytes[Way::Store as usize] += range.end - range.start;
            let stored = Stored { epoch, high_watermark, log_start, object, span, references: counts[&to], range };
            self.link.send(to, log, Message::Stored(Box::new(stored)));
            self.referred_at.insert(to, now);
            for (peer, pause) in &mut self.pauses {
                if pause.is_own || *peer == to {
                    pause.retried_at.get_or_insert(now);
                }
            }
        }
    }

    /// Whether a pause is over, and the store has not been used since. Then any amount uses it, so that the report can end.
    fn awaits_retry(&self, now: Monotonic, peer: NodeId) -> bool {
        self.pauses.get(&peer).is_some_and(|pause| pause.until <= now && pause.retried_at.is_none())
    }

    fn is_paused(&self, now: Monotonic, peer: NodeId) -> bool {
        self.pauses.get(&peer).is_some_and(|pause| now < pause.until)
    }

    /// The store has failed for one follower, or with `None` for this node. Returns whether a pause begins.
    pub fn failed(&mut self, now: Monotonic, follower: Option<NodeId>, why: &str) -> bool {
        let mut peers: Vec<NodeId> = self.peers.iter().copied().collect();
        peers.retain(|peer| follower.is_none_or(|it| it == *peer) && !self.is_paused(now, *peer));
        for peer in &peers {
            let earlier = self.pauses.get(peer).filter(|earlier| now < earlier.until + FORGOTTEN_AFTER);
            let mut lengths = earlier.map_or(PAUSES, |earlier| earlier.lengths);
            let until = now + lengths.pause();
            self.pauses.insert(
                *peer,
                Pause { until, lengths, why: why.to_owned(), is_own: follower.is_none(), retried_at: None },
            );
        }
        !peers.is_empty()
    }

    /// Why records use the link although their topic asks for the store. A failure lasts until the store has worked again,
    /// if it concerns one of the `followers` of such topics. No records would try the store for another node.
    pub fn failure(&self, now: Monotonic, followers: &BTreeSet<NodeId>) -> Option<&str> {
        if !self.has_topics() {
            return None;
        }
        let reported = self.pauses.iter().filter(|(peer, pause)| {
            let is_unresolved = pause.retried_at.is_none() && followers.contains(*peer) && self.peers.contains(*peer);
            is_unresolved || now < pause.reported_until()
        });
        if let Some((_, last)) = reported.max_by_key(|(_, pause)| pause.until) {
            return Some(&last.why);
        }
        if self.full_at.is_some_and(|at| now < at + REPORTED_FOR) {
            return Some(NO_MEMORY);
        }
        self.late_at.is_some_and(|at| now < at + LATE_REPORTED_FOR).then_some(LATE)
    }

    pub fn sent_bytes(&self, way: Way) -> u64 {
        self.sent_bytes[way as usize]
    }

    pub fn memory_bytes(&self) -> u64 {
        self.waiting.used_bytes() + self.writing.used_bytes()
    }
}
