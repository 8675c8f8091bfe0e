//! The replication transport. Partitions are distributed over the lanes to each peer by their ids.
//!
//! All messages of a partition use the same lane, so they stay in order. Records are sent as slices of the leader's
//! log: whole batches after some fixed fields. The receiver's records are slices of the frame. Updates of offsets, and
//! messages without records, replace earlier ones that still wait. A new high watermark is deferred unless consumers may
//! wait for it: with many partitions, it would otherwise be every third packet between nodes.
//!
//! Records keep their permits while they wait, so a slow lane makes the leaders read less. All other messages are answers or
//! updates, of which a partition has only a few waiting.
//!
//! The lanes also carry Kafka requests for callers, and their answers. Their sender bounds them, and they yield to records.

use crate::handshake::{Identity, Peer, Plane};
use crate::hub::Hub;
use crate::lane::{Bound, Order};
use crate::link::{Endpoint, Frame, Incoming, Link};
use crate::lock;
use crate::session::{Owner, PeerStatus, Session, Settings};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_core::batch::Batch;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use chronik_core::pending::{Done, Started};
use chronik_core::replication::{
    Attach, Attached, Event, FilePart, Message, ObjectId, Permit, Progress, Records, RemovedTombstones,
    ReplicationChannel, Span, Stored,
};
use chronik_core::time::Timestamp;
use chronik_core::wal::FileInfo;
use chronik_proto_cluster::frames::{ABANDON, CALL, CALLED, STORED, UNREAD};
pub use chronik_proto_cluster::frames::{ATTACH, ATTACHED, FILE_PART, PROGRESS, RECORDS};
use smallvec::SmallVec;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// The settings of sessions on the replication plane.
pub fn settings(lanes: u32) -> Settings {
    Settings {
        lanes,
        // A batch is sent as one frame and may be as large as a produce request.
        frame_bytes_max: 128 << 20,
        // Permits bound the records. Only a peer that asks without reading the answers reaches these limits.
        bound: Bound { frames: 1 << 22, bytes: 2 << 30 },
        ..Settings::default()
    }
}

/// Receives events on the tasks that read from the lanes. Must not block.
pub trait Events: Send + Sync + 'static {
    fn take(&self, event: Event);

    /// Checks whether a peer may replicate: it must be a broker of the cluster. The error is the reason for a refusal.
    fn admits(&self, peer: NodeId, broker_epoch: Offset) -> Result<(), String>;

    /// Whether consumers may be sent to the peer's followers, where they wait for the high watermark. Asked once for a session.
    #[doc(hidden)]
    fn awaits_watermarks(&self, _peer: NodeId) -> bool {
        true
    }

    /// The counter for the bytes of all frames from the peer. Asked once for a session.
    #[doc(hidden)]
    fn byte_counter(&self, _peer: NodeId) -> Option<Arc<AtomicU64>> {
        None
    }

    /// Takes a frame of [`ReplicationLanes::send_call`].
    #[doc(hidden)]
    fn take_call(&self, _from: NodeId, _kind: u8, _number: u64, _body: Bytes) {}
}

/// The lanes of the replication plane.
pub struct ReplicationLanes {
    hub: Arc<Hub>,
}

impl ReplicationLanes {
    /// Creates the transport. Events start only with [`ReplicationLanes::listen`] or [`ReplicationLanes::set_peers`].
    /// Followers send a request to their leader once when its session begins, so they must have these lanes by then.
    /// Must be called inside the plane's Tokio runtime.
    pub fn new(link: Arc<dyn Link>, own: Identity, settings: Settings, events: Arc<dyn Events>) -> Arc<Self> {
        debug_assert_eq!(own.plane, Plane::Replication);
        Arc::new(Self { hub: Hub::new(link, own, settings, Arc::new(Inbox(events))) })
    }

    pub fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }

    /// Starts to accept peers.
    pub fn listen(&self, incoming: Box<dyn Incoming>) {
        self.hub.listen(incoming);
    }

    /// Maintains sessions with these nodes only.
    pub fn set_peers(&self, endpoints: Vec<Endpoint>) {
        self.hub.set_peers(endpoints);
    }

    pub fn status(&self) -> Vec<PeerStatus> {
        self.hub.status()
    }

    pub fn stop(&self) {
        self.hub.stop();
    }

    /// Queues a frame of a request for a caller. Those with the same number keep their order. If this returns true, the frame
    /// arrives, or the end of the session is reported afterwards.
    #[doc(hidden)]
    pub fn send_call(&self, to: NodeId, kind: u8, number: u64, body: SmallVec<[Bytes; 4]>) -> bool {
        let Some(session) = self.hub.session(to).filter(|session| !session.has_ended()) else { return false };
        // No topic has this id. Only frames of streams can be overtaken.
        let stream = LogId { topic: TopicId::NONE, partition: number as i32 };
        let mut permit = Permit::unlimited();
        permit.is_catch_up = true;
        let frame = Frame { body, ..Frame::new(kind, number) };
        session.outbox(lane_of(&stream)).push_with(frame, Order::Each(stream), Some(permit)).is_ok()
    }

    fn queue(&self, to: NodeId, log: LogId, message: Message, permit: Option<Permit>) {
        let Some(session) = self.hub.session(to) else { return };
        let order = match &message {
            Message::Progress(_) => Order::Latest(log, PROGRESS),
            Message::Records(records) if records.batches.is_empty() => Order::Latest(log, RECORDS),
            Message::Records(_) => Order::Joined(log, RECORDS),
            _ => Order::Each(log),
        };
        let outbox = session.outbox(lane_of(&log));
        let is_deferred = match &message {
            Message::Records(records) if records.batches.is_empty() => {
                lock(&session.deferral).may_wait(log, records.log_start)
            }
            _ => false,
        };
        let frame = encode(&log, message);
        let queued = if is_deferred { outbox.defer(frame, order) } else { outbox.push_with(frame, order, permit) };
        if let Err(why) = queued {
            tracing::warn!(node = to.0, "closing the connection to node {to}: {why}");
            session.end();
        }
    }
}

impl ReplicationChannel for ReplicationLanes {
    fn send(&self, to: NodeId, log: LogId, message: Message) {
        self.queue(to, log, message, None);
    }

    fn send_with_permit(&self, to: NodeId, log: LogId, message: Message, permit: Permit) {
        self.queue(to, log, message, Some(permit));
    }

    fn round_trip(&self, to: NodeId) -> Option<Duration> {
        self.hub.session(to)?.shortest_round_trip()
    }

    fn passes_large_packets(&self, to: NodeId, done: Done<Option<bool>>) -> Started<Option<bool>> {
        let hub = self.hub.clone();
        self.hub.spawn(async move { done.complete(hub.passes_large_packets(to).await) });
        Started::Later
    }
}

/// Both nodes must compute the same lane.
fn lane_of(log: &LogId) -> usize {
    let [.., a, b, c, d] = log.topic.0;
    (u32::from_be_bytes([a, b, c, d]).wrapping_add(log.partition as u32)) as usize
}

struct Inbox(Arc<dyn Events>);

impl Owner for Inbox {
    fn admits(&self, peer: &Peer) -> Result<(), String> {
        self.0.admits(peer.node, peer.broker_epoch)
    }

    fn up(&self, session: &Arc<Session>) {
        let node = session.peer.node;
        tracing::info!(plane = "replication", node = node.0, transport = session.transport, "connected to node {node}");
        lock(&session.deferral).is_allowed = !self.0.awaits_watermarks(node);
        if let Some(counter) = self.0.byte_counter(node) {
            session.received.get_or_init(|| counter);
        }
        self.0.take(Event::Up { peer: node, broker_epoch: session.peer.broker_epoch });
    }

    fn frame(&self, session: &Arc<Session>, _: usize, frame: Frame) {
        let from = session.peer.node;
        let kind = frame.kind;
        if matches!(kind, CALL | CALLED | ABANDON) {
            return self.0.take_call(from, kind, frame.number, frame.into_body());
        }
        match decode(kind, frame.into_body()) {
            Some((log, message)) => self.0.take(Event::Message { from, log, message }),
            None => {
                tracing::warn!(node = from.0, kind, "invalid message from node {from}; closing the connection");
                session.end();
            }
        }
    }

    fn down(&self, session: &Arc<Session>) {
        self.0.take(Event::Down { peer: session.peer.node });
    }
}

/// Capacity for the fields before the batches. Only the messages about the object store are longer.
const FIELDS_BYTES: usize = 80;

/// Encodes a message. The batches' records are shared, not copied.
pub fn encode(log: &LogId, message: Message) -> Frame {
    let mut fields = BytesMut::with_capacity(FIELDS_BYTES);
    fields.put_slice(&log.topic.0);
    fields.put_i32(log.partition);
    let kind = match &message {
        Message::Attach(attach) => {
            fields.put_i32(attach.epoch.0);
            fields.put_i64(attach.log_start.0);
            fields.put_i64(attach.log_end.0);
            fields.put_i32(attach.last_epoch.map_or(-1, |epoch| epoch.0));
            fields.put_u64(attach.credit_bytes);
            attach.files_from.into_iter().for_each(|offset| fields.put_i64(offset.0));
            ATTACH
        }
        Message::Progress(progress) => {
            fields.put_i32(progress.epoch.0);
            fields.put_i64(progress.log_start.0);
            fields.put_i64(progress.written_end.0);
            fields.put_i64(progress.durable_end.0);
            fields.put_u64(progress.credit_bytes);
            PROGRESS
        }
        Message::Attached(attached) => {
            let none = LeaderEpoch(-1);
            let (kind, epoch, last_epoch, offset) = match attached {
                Attached::Stream { epoch, high_watermark, .. } => (0, *epoch, none, *high_watermark),
                Attached::Diverged { epoch, last_epoch, end } => (1, *epoch, *last_epoch, *end),
                Attached::Reset { epoch, start, .. } => (2, *epoch, none, *start),
                Attached::Fenced { current } => (3, *current, none, Offset(-1)),
                Attached::NotYet { epoch } => (4, *epoch, none, Offset(-1)),
            };
            fields.put_u8(kind);
            fields.put_i32(epoch.0);
            fields.put_i32(last_epoch.0);
            fields.put_i64(offset.0);
            // Nodes record such removals from level 3 of `chronik.release` on, so release 0.5.0 never gets these
            // fields.
            if let Attached::Stream { removed, .. } = attached
                && *removed != RemovedTombstones::default()
            {
                fields.put_i64(removed.end.0);
                fields.put_i64(removed.end_since_empty.0);
            }
            ATTACHED
        }
        Message::Records(records) => {
            fields.put_i32(records.epoch.0);
            fields.put_i64(records.high_watermark.0);
            fields.put_i64(records.log_start.0);
            RECORDS
        }
        Message::FilePart(part) => {
            fields.put_i32(part.epoch.0);
            fields.put_i64(part.file.base.0);
            fields.put_i64(part.file.end.0);
            fields.put_u64(part.file.bytes);
            fields.put_u64(part.position);
            FILE_PART
        }
        Message::Stored(stored) => {
            fields.put_i32(stored.epoch.0);
            fields.put_i64(stored.high_watermark.0);
            fields.put_i64(stored.log_start.0);
            fields.put_i64(stored.object.time.0);
            fields.put_u64(stored.object.nonce);
            fields.put_u64(stored.span.range.start);
            fields.put_u64(stored.span.range.end);
            fields.put_slice(&stored.span.digest);
            fields.put_u32(stored.references);
            fields.put_u64(stored.range.start);
            fields.put_u64(stored.range.end);
            STORED
        }
        Message::Unread(why) => {
            fields.put_slice(why.as_bytes());
            UNREAD
        }
    };
    let mut frame = Frame::new(kind, 0).with(fields.freeze());
    match message {
        Message::Records(records) => {
            records.batches.into_iter().for_each(|batch| frame.body.extend(batch.to_payload()))
        }
        Message::FilePart(part) => frame = frame.with(part.bytes),
        Message::Attached(Attached::Reset { known, .. }) => frame = frame.with(known),
        _ => {}
    }
    frame
}

/// Decodes a received frame; `None` if it is invalid. Batches are slices of the body, and only their lengths are
/// checked.
pub fn decode(kind: u8, mut body: Bytes) -> Option<(LogId, Message)> {
    let mut topic = [0; 16];
    body.try_copy_to_slice(&mut topic).ok()?;
    let log = LogId { topic: TopicId(topic), partition: body.try_get_i32().ok()? };
    let message = match kind {
        ATTACH => Message::Attach(Attach {
            epoch: LeaderEpoch(body.try_get_i32().ok()?),
            log_start: Offset(body.try_get_i64().ok()?),
            log_end: Offset(body.try_get_i64().ok()?),
            last_epoch: Some(body.try_get_i32().ok()?).filter(|epoch| *epoch >= 0).map(LeaderEpoch),
            credit_bytes: body.try_get_u64().ok()?,
            files_from: body.try_get_i64().ok().map(Offset),
        }),
        PROGRESS => Message::Progress(Progress {
            epoch: LeaderEpoch(body.try_get_i32().ok()?),
            log_start: Offset(body.try_get_i64().ok()?),
            written_end: Offset(body.try_get_i64().ok()?),
            durable_end: Offset(body.try_get_i64().ok()?),
            credit_bytes: body.try_get_u64().ok()?,
        }),
        ATTACHED => {
            let kind = body.try_get_u8().ok()?;
            let epoch = LeaderEpoch(body.try_get_i32().ok()?);
            let last_epoch = LeaderEpoch(body.try_get_i32().ok()?);
            let offset = Offset(body.try_get_i64().ok()?);
            Message::Attached(match kind {
                0 => Attached::Stream { epoch, high_watermark: offset, removed: decode_removed(&mut body)? },
                1 => Attached::Diverged { epoch, last_epoch, end: offset },
                // The content is decoded only where it is needed.
                2 => return Some((log, Message::Attached(Attached::Reset { epoch, start: offset, known: body }))),
                3 => Attached::Fenced { current: epoch },
                4 => Attached::NotYet { epoch },
                _ => return None,
            })
        }
        RECORDS => {
            let mut records = Records {
                epoch: LeaderEpoch(body.try_get_i32().ok()?),
                high_watermark: Offset(body.try_get_i64().ok()?),
                log_start: Offset(body.try_get_i64().ok()?),
                batches: Vec::new(),
            };
            while !body.is_empty() {
                records.batches.push(Batch::split_from(&mut body).ok()?);
            }
            return Some((log, Message::Records(records)));
        }
        FILE_PART => Message::FilePart(FilePart {
            epoch: LeaderEpoch(body.try_get_i32().ok()?),
            file: FileInfo {
                base: Offset(body.try_get_i64().ok()?),
                end: Offset(body.try_get_i64().ok()?),
                bytes: body.try_get_u64().ok()?,
            },
            position: body.try_get_u64().ok()?,
            bytes: std::mem::take(&mut body),
        }),
        STORED => Message::Stored(Box::new(Stored {
            epoch: LeaderEpoch(body.try_get_i32().ok()?),
            high_watermark: Offset(body.try_get_i64().ok()?),
            log_start: Offset(body.try_get_i64().ok()?),
            object: ObjectId { time: Timestamp(body.try_get_i64().ok()?), nonce: body.try_get_u64().ok()? },
            span: decode_span(&mut body)?,
            references: body.try_get_u32().ok()?,
            range: body.try_get_u64().ok()?..body.try_get_u64().ok()?,
        })),
        UNREAD => Message::Unread(String::from_utf8(std::mem::take(&mut body).to_vec()).ok()?),
        _ => return None,
    };
    // Additional bytes would have an unknown meaning, so the message is refused.
    body.is_empty().then_some((log, message))
}

fn decode_removed(body: &mut Bytes) -> Option<RemovedTombstones> {
    if body.is_empty() {
        return Some(RemovedTombstones::default());
    }
    Some(RemovedTombstones { end: Offset(body.try_get_i64().ok()?), end_since_empty: Offset(body.try_get_i64().ok()?) })
        .filter(|removed| removed.end > Offset::ZERO)
}

fn decode_span(body: &mut Bytes) -> Option<Span> {
    let range = body.try_get_u64().ok()?..body.try_get_u64().ok()?;
    let mut digest = [0; 32];
    body.try_copy_to_slice(&mut digest).ok()?;
    Some(Span { range, digest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};

    const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 12 };

    fn batch(value: &[u8]) -> Batch {
        let mut builder = Builder::new(Timestamp(1));
        builder.push(&RecordOut { value: Some(value), ..RecordOut::default() });
        builder.build()
    }

    fn messages() -> Vec<Message> {
        let (epoch, end) = (LeaderEpoch(3), Offset(40));
        let attach =
            Attach { epoch, log_start: Offset(1), log_end: end, last_epoch: None, credit_bytes: 77, files_from: None };
        let progress =
            Progress { epoch, log_start: Offset(1), written_end: end, durable_end: Offset(39), credit_bytes: 5 };
        let records = |batches| Records { epoch, high_watermark: end, log_start: Offset(2), batches };
        vec![
            Message::Attach(attach),
            Message::Attach(Attach { last_epoch: Some(LeaderEpoch(0)), files_from: Some(Offset(9)), ..attach }),
            Message::FilePart(FilePart {
                epoch,
                file: FileInfo { base: end, end: Offset(50), bytes: 900 },
                position: 70,
                bytes: Bytes::from_static(b"frames"),
            }),
            Message::Progress(progress),
            Message::Stored(Box::new(Stored {
                epoch,
                high_watermark: end,
                log_start: Offset(2),
                object: ObjectId { time: Timestamp(5), nonce: 6 },
                span: Span { range: 10..90, digest: [8; 32] },
                references: 4,
                range: 20..70,
            })),
            Message::Unread("it does not exist".into()),
            Message::Attached(Attached::Stream { epoch, high_watermark: end, removed: RemovedTombstones::default() }),
            Message::Attached(Attached::Stream {
                epoch,
                high_watermark: end,
                removed: RemovedTombstones { end: Offset(30), end_since_empty: Offset(7) },
            }),
            Message::Attached(Attached::Diverged { epoch, last_epoch: LeaderEpoch(2), end }),
            Message::Attached(Attached::Reset { epoch, start: end, known: Bytes::from_static(b"known") }),
            Message::Attached(Attached::Fenced { current: epoch }),
            Message::Attached(Attached::NotYet { epoch }),
            Message::Records(records(Vec::new())),
            Message::Records(records(vec![batch(b"one"), batch(b"another")])),
        ]
    }

    #[test]
    fn every_message_is_decoded_unchanged_and_records_are_not_copied() {
        for message in messages() {
            let frame = encode(&LOG, message.clone());
            let (kind, body) = (frame.kind, frame.into_body());
            let (log, back) = decode(kind, body.clone()).expect("it can be read");
            assert_eq!((log, &back), (LOG, &message));
            if let Message::Records(records) = back {
                for batch in &records.batches {
                    assert!(body.as_ptr_range().contains(&batch.records.as_ptr()), "shared");
                }
            }
        }
    }

    #[test]
    fn truncated_messages_and_trailing_bytes_are_refused() {
        for message in messages() {
            let frame = encode(&LOG, message.clone());
            let (kind, body) = (frame.kind, frame.into_body());
            let opaque = match &message {
                Message::Attached(Attached::Reset { known: bytes, .. }) | Message::FilePart(FilePart { bytes, .. }) => {
                    bytes.len()
                }
                Message::Unread(why) => why.len(),
                _ => 0,
            };
            if opaque == 0 {
                let with_more = [body.as_ref(), b"x"].concat();
                assert_eq!(decode(kind, with_more.into()), None, "{message:?}");
            }
            let shorter = decode(kind, body.slice(..body.len() - opaque - 1));
            assert_eq!(shorter, None, "{message:?}");
        }
        assert_eq!(decode(99, Bytes::from_static(&[0; 40])), None);
    }
}
