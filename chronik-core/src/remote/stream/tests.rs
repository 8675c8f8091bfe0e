//! An outbox with a link that records what it gets, and the content of objects.

use super::layout::{StreamPositions, pack, unpack};
use super::outbox::{FOLLOWER_BYTES_MAX, LATE, NO_MEMORY, Opened, Outbox, Settings, Way};
use super::*;
use crate::batch::{Batch, Builder, RecordOut};
use crate::crc32c::crc32c;
use crate::ids::{LeaderEpoch, TopicId};
use crate::replication::{Attached, Message, ReplicationChannel, Stored};
use crate::time::Monotonic;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

const LOG: LogId = LogId { topic: TopicId([1; 16]), partition: 0 };
const B: StreamId = (LOG, NodeId(2));
const C: StreamId = (LOG, NodeId(3));
const EPOCH: LeaderEpoch = LeaderEpoch(4);
const OBJECT: ObjectId = ObjectId { time: Timestamp(5), nonce: 6 };

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

fn digest(bytes: &[u8]) -> [u8; 32] {
    let mut digest = [0; 32];
    digest[..4].copy_from_slice(&crc32c(bytes).to_be_bytes());
    digest
}

fn batch(offset: i64, bytes: usize) -> Batch {
    let mut builder = Builder::new(Timestamp(1));
    builder.push(&RecordOut { value: Some(&vec![7; bytes]), ..RecordOut::default() });
    let mut batch = builder.build();
    batch.header.base_offset = Offset(offset);
    batch
}

fn records(batches: Vec<Batch>) -> Records {
    Records { epoch: EPOCH, high_watermark: Offset(0), log_start: Offset(0), batches }
}

#[derive(Default)]
struct Link(Mutex<Vec<(NodeId, Message)>>);

impl ReplicationChannel for Link {
    fn send(&self, to: NodeId, _: LogId, message: Message) {
        self.0.lock().expect("no test panics in here").push((to, message));
    }
}

struct Node {
    outbox: Outbox,
    link: Arc<Link>,
}

impl Node {
    fn new(bytes_min: u64, memory_bytes: u64) -> Self {
        let link = Arc::new(Link::default());
        let settings = Settings { interval: Duration::from_millis(250), bytes_min, memory_bytes };
        let mut outbox = Outbox::new(settings, link.clone());
        outbox.set_topic(LOG.topic, true);
        outbox.session_up(B.1);
        outbox.session_up(C.1);
        Self { outbox, link }
    }

    fn send(&mut self, ms: u64, stream: StreamId, batch: Batch) -> Option<Opened> {
        self.outbox.send(at(ms), stream, Message::Records(records(vec![batch])), None)
    }

    fn seal(&mut self, ms: u64, number: u64) -> Option<(ObjectId, StreamPositions)> {
        let sealed = self.outbox.seal(at(ms), number)?;
        Some((OBJECT, pack(&sealed.streams, digest).1))
    }

    fn write(&mut self, ms: u64, number: u64) {
        let written = self.seal(ms, number);
        self.outbox.written(at(ms), number, written);
    }

    fn failure(&self, ms: u64, followers: &[NodeId]) -> Option<&str> {
        self.outbox.failure(at(ms), &followers.iter().copied().collect())
    }

    /// What the link has got since the last call.
    fn sent(&self) -> String {
        let messages = std::mem::take(&mut *self.link.0.lock().expect("no test panics in here"));
        let text = |(to, message): (NodeId, Message)| match message {
            Message::Records(it) if it.batches.is_empty() => {
                format!("{to}: bounds {}..{}", it.log_start, it.high_watermark)
            }
            Message::Records(it) => format!("{to}: batch {}", it.batches[0].header.base_offset),
            Message::Stored(it) => format!("{to}: stored {}..{}", it.log_start, it.high_watermark),
            _ => format!("{to}: other"),
        };
        messages.into_iter().map(text).collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn one_object_serves_all_followers_and_holds_no_permit() {
    let mut node = Node::new(0, 1 << 20);
    let budget = Memory::new(1 << 20);
    let message = Message::Records(records(vec![batch(0, 1_000)]));
    let opened = node.outbox.send(at(0), B, message, budget.reserve(1_000));
    assert_eq!(opened, Some(Opened { number: 1, closes_at: at(250), full: None }));
    assert_eq!(budget.used_bytes(), 0, "other topics need it");
    assert_eq!(node.send(1, C, batch(0, 1_000)), None);
    let written = node.seal(250, 1);
    assert_eq!(node.sent(), "");
    node.outbox.written(at(300), 1, written);
    assert_eq!(node.sent(), "2: stored 0..0, 3: stored 0..0");
    assert_eq!(node.outbox.sent_bytes(Way::Store), 2 * batch(0, 1_000).header.size_bytes() as u64);
    assert_eq!(node.outbox.memory_bytes(), 0);
    assert_eq!(node.send(350, B, batch(1, 10)).map(|it| it.closes_at), Some(at(500)), "four objects a second");
}

#[test]
fn other_topics_racks_and_lagging_followers_use_the_link() {
    let mut node = Node::new(0, 1 << 20);
    node.send(0, (LogId::default(), B.1), batch(0, 10));
    node.send(0, (LOG, NodeId(4)), batch(1, 10));
    for (offset, is_catch_up, is_late) in [(2, true, false), (3, false, true)] {
        let mut permit = Permit::unlimited();
        permit.is_catch_up = is_catch_up;
        permit.is_late = is_late;
        node.outbox.send(at(0), B, Message::Records(records(vec![batch(offset, 10)])), Some(permit));
    }
    assert_eq!(node.sent(), "2: batch 0, 4: batch 1, 2: batch 2, 2: batch 3");
}

#[test]
fn a_message_on_the_link_takes_the_waiting_records_along() {
    let mut node = Node::new(0, 1 << 20);
    node.send(0, B, batch(0, 10));
    node.send(0, C, batch(0, 10));
    let written = node.seal(250, 1);
    node.send(260, B, batch(1, 10));
    node.outbox.send(at(270), C, Message::Attached(Attached::NotYet { epoch: EPOCH }), None);
    node.outbox.set_topic(LOG.topic, false);
    node.send(280, B, batch(2, 10));
    assert_eq!(node.sent(), "3: batch 0, 3: other, 2: batch 0, 2: batch 1, 2: batch 2");
    node.outbox.written(at(300), 1, written);
    assert!(node.seal(500, 2).is_none());
    assert_eq!(node.sent(), "");
}

#[test]
fn objects_keep_their_order_whichever_write_ends_first() {
    let mut node = Node::new(0, 64 << 20);
    node.send(0, B, batch(0, FOLLOWER_BYTES_MAX as usize));
    let opened = node.send(10, B, batch(1, 10));
    assert_eq!(opened, Some(Opened { number: 2, closes_at: at(260), full: Some(1) }));
    assert!(node.seal(10, 1).is_some());
    assert!(node.seal(250, 1).is_none(), "its timer finds it closed");
    node.write(260, 2);
    assert_eq!(node.sent(), "");
    node.outbox.written(at(400), 1, None);
    assert_eq!(node.sent(), "2: batch 0, 2: stored 0..0");
}

#[test]
fn only_the_high_watermark_overtakes_records() {
    let mut node = Node::new(0, 1 << 20);
    let bounds = Message::Records(Records { high_watermark: Offset(9), log_start: Offset(3), ..records(Vec::new()) });
    node.send(0, B, batch(9, 10));
    node.outbox.send(at(1), B, bounds.clone(), None);
    node.outbox.send(at(1), C, bounds, None);
    node.write(250, 1);
    assert_eq!(node.sent(), "2: bounds 0..9, 3: bounds 3..9, 2: stored 3..9");
}

#[test]
fn small_amounts_and_lone_markers_do_not_wait() {
    let mut node = Node::new(5_000, 1 << 20);
    for offset in 0..3 {
        node.send(300 * offset as u64, B, batch(offset, 3_000));
    }
    assert_eq!(node.sent(), "2: batch 0, 2: batch 1, 2: batch 2");
    assert!(node.send(610, B, batch(3, 3_000)).is_some(), "enough in one interval");
    let mut marker = batch(4, 10);
    marker.header.attributes = marker.header.attributes.with_control();
    node.send(620, B, marker.clone());
    node.send(620, C, marker);
    assert_eq!(node.sent(), "3: batch 4");
    assert!(node.seal(660, 1).is_none(), "too small for a write");
    assert_eq!(node.sent(), "2: batch 3, 2: batch 4");
    assert!(node.send(2_000, B, batch(5, 10)).is_none());
    assert_eq!(node.sent(), "2: batch 5");
}

#[test]
fn records_beyond_the_memory_use_the_link_in_order() {
    let mut node = Node::new(0, 3_000);
    for offset in 0..3 {
        node.send(0, B, batch(offset, 1_000));
        assert!(node.outbox.memory_bytes() <= 3_000);
    }
    assert_eq!(node.sent(), "2: batch 0, 2: batch 1, 2: batch 2");
    assert_eq!(node.outbox.sent_bytes(Way::Memory), 3 * batch(0, 1_000).header.size_bytes() as u64);
    assert_eq!([9_999, 10_000].map(|ms| node.failure(ms, &[])), [Some(NO_MEMORY), None]);
}

#[test]
fn a_node_says_when_the_racks_leave_the_store_unused() {
    let (a, b) = (Some("a"), Some("b"));
    assert_eq!(lack_of_racks(None, &[a, b]), Some("it has no node.rack"));
    assert_eq!(lack_of_racks(a, &[a, None]), Some("no node has another node.rack"));
    assert_eq!(lack_of_racks(a, &[a, None, b]), None);
    assert_eq!(lack_of_racks(None, &[]), None, "it has no followers");
}

#[test]
fn a_failure_pauses_the_store_for_a_growing_time() {
    let mut node = Node::new(0, 1 << 20);
    node.send(0, B, batch(0, 10));
    node.send(0, C, batch(0, 10));
    assert!(node.outbox.failed(at(100), Some(B.1), "denied"));
    assert!(!node.outbox.failed(at(200), Some(B.1), "denied again"));
    node.write(250, 1);
    node.send(5_099, B, batch(1, 10));
    node.send(5_100, B, batch(2, 10));
    assert_eq!(node.sent(), "2: batch 0, 3: stored 0..0, 2: batch 1");
    assert_eq!([15_099, 15_100].map(|ms| node.failure(ms, &[])), [Some("denied"), None]);

    assert!(node.outbox.failed(at(6_000), None, "down"));
    node.send(15_999, B, batch(3, 10));
    node.send(15_999, C, batch(1, 10));
    assert_eq!(node.sent(), "2: batch 2, 2: batch 3");
    node.outbox.set_topic(LOG.topic, false);
    assert_eq!(node.failure(16_000, &[B.1]), None, "no topic asks for the store");
}

#[test]
fn a_failure_is_reported_until_the_store_has_worked_again() {
    let (both, hour) = ([B.1, C.1], 3_600_000);
    // A write for any follower shows that writes work. Only its own reads show that for a follower.
    for (follower, after_other) in [(None, None), (Some(B.1), Some("denied"))] {
        let mut node = Node::new(0, 1 << 20);
        node.outbox.failed(at(0), follower, "denied");
        assert_eq!(node.failure(hour, &both), Some("denied"));
        assert_eq!(node.failure(hour, &[]), None, "the node leads no such partition");
        node.send(hour, C, batch(0, 10));
        node.write(hour, 1);
        assert_eq!([9_999, 10_000].map(|ms| node.failure(hour + ms, &both)), [Some("denied"), after_other]);
        node.send(2 * hour, B, batch(0, 10));
        node.write(2 * hour, 2);
        assert_eq!(node.failure(3 * hour, &both), None);
    }
}

#[test]
fn a_small_amount_tries_the_store_once_after_a_pause() {
    let mut node = Node::new(5_000, 1 << 20);
    node.outbox.failed(at(0), None, "denied");
    node.send(5_000, B, batch(0, 10));
    node.write(5_050, 1);
    node.send(9_000, B, batch(1, 10));
    assert_eq!(node.sent(), "2: stored 0..0, 2: batch 1");
}

#[test]
fn a_follower_that_becomes_late_through_the_store_is_reported() {
    let mut node = Node::new(0, 1 << 20);
    node.send(0, B, batch(0, 10));
    node.write(1_900, 1);
    for (stream, is_catch_up, failure) in [(C, false, None), (B, true, None), (B, false, Some(LATE))] {
        let mut permit = Permit::unlimited();
        permit.is_catch_up = is_catch_up;
        permit.is_late = true;
        node.outbox.send(at(4_000), stream, Message::Records(records(vec![batch(1, 10)])), Some(permit));
        assert_eq!(node.failure(4_000, &[]), failure, "{stream:?}");
    }
    assert_eq!([33_999, 34_000].map(|ms| node.failure(ms, &[B.1])), [Some(LATE), None]);
    let reported = node.failure(4_000, &[]).unwrap_or_default();
    assert!(["full disk", "cut link", "store is slow"].iter().all(|cause| reported.contains(cause)), "{reported}");
}

#[test]
fn nothing_reaches_the_next_session() {
    let mut node = Node::new(0, 1 << 20);
    node.send(0, B, batch(0, 10));
    node.send(0, C, batch(0, 10));
    let written = node.seal(250, 1);
    node.outbox.session_down(B.1);
    node.outbox.session_up(B.1);
    node.outbox.written(at(300), 1, written);
    assert_eq!(node.sent(), "3: stored 0..0");
    assert_eq!(node.outbox.memory_bytes(), 0);
}

/// Returns the size of the object, after each stream has got its batches back.
fn packed_bytes(streams: &BTreeMap<StreamId, Vec<Batch>>) -> usize {
    let (content, positions) = pack(streams, digest);
    for (stream, batches) in streams {
        let (span, range) = positions.of(*stream).expect("it has a place");
        let read = content.slice(span.range.start as usize..span.range.end as usize);
        assert_eq!(digest(&read), span.digest);
        let Records { epoch, high_watermark, log_start, .. } = records(Vec::new());
        let stored = Stored { epoch, high_watermark, log_start, object: OBJECT, span, references: 1, range };
        assert_eq!(unpack(&stored, &read), Some(records(batches.clone())));
        assert_eq!(unpack(&stored, &Bytes::new()), None);
        let shorter = Stored { range: stored.range.start..stored.range.end - 1, ..stored };
        assert_eq!(unpack(&shorter, &read), None);
    }
    content.len()
}

#[test]
fn an_object_has_each_batch_once() {
    let run = |offsets: std::ops::Range<i64>| offsets.map(|offset| batch(offset, 100)).collect::<Vec<_>>();
    let size = batch(0, 100).header.size_bytes();
    for (of_b, of_c, count) in [(0..3, 0..3, 3), (2..5, 0..3, 5), (0..5, 1..2, 5), (0..1, 3..4, 2)] {
        assert_eq!(packed_bytes(&BTreeMap::from([(B, run(of_b)), (C, run(of_c))])), count * size);
    }
    let compacted = vec![batch(0, 100), batch(1, 90)];
    assert_eq!(packed_bytes(&BTreeMap::from([(B, run(0..2)), (C, compacted)])), 4 * size - 10);
}

#[test]
fn a_follower_does_not_read_the_partitions_of_others() {
    let stream = |partition: i32| (LogId { partition, ..LOG }, NodeId(2 + partition % 2));
    let streams: BTreeMap<_, _> = (0..6).map(|partition| (stream(partition), vec![batch(0, 100)])).collect();
    let half = packed_bytes(&streams) as u64 / 2;
    let positions = pack(&streams, digest).1;
    let spans = [0, 1].map(|partition| positions.of(stream(partition)).map(|(span, _)| span.range));
    assert_eq!(spans, [Some(0..half), Some(half..2 * half)]);
}

/// The engine's limit of unwritten bytes counts only the batches.
#[test]
fn a_small_part_does_not_keep_its_span_in_memory() {
    let other = (LogId { partition: 1, ..LOG }, B.1);
    let (content, positions) =
        pack(&BTreeMap::from([(B, vec![batch(0, 100)]), (other, vec![batch(0, 10_000)])]), digest);
    let (span, range) = positions.of(B).expect("it has a place");
    let read = Bytes::copy_from_slice(&content[span.range.start as usize..span.range.end as usize]);
    let Records { epoch, high_watermark, log_start, .. } = records(Vec::new());
    let stored = Stored { epoch, high_watermark, log_start, object: OBJECT, span, references: 2, range };
    let unpacked = unpack(&stored, &read);
    assert!(read.is_unique());
    assert_eq!(unpacked, Some(records(vec![batch(0, 100)])));
}

#[test]
fn keys_tell_their_time() {
    assert_eq!(key(NodeId(7), OBJECT), "stream/0000000000005-7-0000000000000006");
    assert_eq!(written_at(&key(NodeId(7), OBJECT)), Some(OBJECT.time));
    assert_eq!(["stream/notes", "streams/5-7-6"].map(written_at), [None, None]);
}

#[test]
fn a_stopping_node_sends_what_waits_over_the_link() {
    let mut node = Node::new(0, 1 << 20);
    node.send(0, B, batch(0, 10));
    node.write(250, 1);
    node.send(300, B, batch(1, 10));
    assert_eq!(node.outbox.stop(), Some(at(250)));
    assert_eq!(node.sent(), "2: stored 0..0, 2: batch 1");
    node.send(310, B, batch(2, 10));
    assert_eq!(node.sent(), "2: batch 2");
}

#[test]
fn only_lasting_delays_make_a_store_slow() {
    let first_slow = |interval_ms, bytes, times_ms: &[u64]| {
        let mut slowness = slowness::Slowness::new(Duration::from_millis(interval_ms));
        let mut times = times_ms.iter().cycle().take(200);
        times.position(|ms| slowness.record("read", bytes, Duration::from_millis(*ms)).is_some())
    };
    assert_eq!(first_slow(250, 0, &[1_000]), Some(4));
    assert_eq!(first_slow(250, 0, &[1_500, 50]), Some(6));
    assert_eq!(first_slow(250, 0, &[1_999, 50, 50, 50, 50, 50]), None);
    assert_eq!(first_slow(250, 8 << 20, &[650]), None, "large objects take longer");
    assert_eq!(first_slow(500, 0, &[500]), None, "a request may take as long as the interval");
}
