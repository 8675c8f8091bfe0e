//! Rules for the replication transport.

use super::sessions::{send, test_peer, with_long_time_out};
use super::{Setup, identity, listener, within_limit};
use bytes::Bytes;
use chronik_core::batch::{Batch, Builder, RecordOut};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use chronik_core::replication::{Event, Message, Progress, Records, ReplicationChannel};
use chronik_core::time::Timestamp;
use chronik_link::handshake::Plane;
use chronik_link::lane::Bound;
use chronik_link::replication::{Events, ReplicationLanes, encode, settings};
use chronik_link::session::Settings;
use chronik_link::tls::Credentials;
use chronik_link::{Endpoint, Incoming, Lane, LaneClass, Link, LinkError};
use chronik_proto_cluster::frames::{ABANDON, CALL, CALLED};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

pub const LOG: LogId = LogId { topic: TopicId([5; 16]), partition: 3 };

#[derive(Default)]
pub struct EventLog(Mutex<Vec<Event>>);

impl Events for EventLog {
    fn take(&self, event: Event) {
        self.0.lock().expect("no rule panics in here").push(event);
    }

    fn admits(&self, _: NodeId, _: Offset) -> Result<(), String> {
        Ok(())
    }
}

impl EventLog {
    pub fn all(&self) -> Vec<Event> {
        self.0.lock().expect("no rule panics in here").clone()
    }

    pub async fn until(&self, what: &str, found: impl Fn(&[Event]) -> bool) -> Vec<Event> {
        let look = async {
            loop {
                let all = self.all();
                if found(&all) {
                    return all;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        match tokio::time::timeout(super::TIME_LIMIT, look).await {
            Ok(all) => all,
            Err(_) => panic!("{what}: only {:?}", self.all()),
        }
    }
}

pub struct Replica {
    pub lanes: Arc<ReplicationLanes>,
    pub events: Arc<EventLog>,
    pub at: Endpoint,
}

pub async fn replica(setup: &Setup, node: i32, settings: Settings) -> Replica {
    let (incoming, at) = listener(setup, node).await;
    let events = Arc::new(EventLog::default());
    let link = (setup.node)(node);
    let own = identity(node, Plane::Replication, "c");
    let lanes = ReplicationLanes::new(link, own, settings, events.clone());
    lanes.listen(incoming);
    Replica { lanes, events, at }
}

pub fn records_of(number: i64, value: &[u8]) -> Message {
    let mut builder = Builder::new(Timestamp(1));
    builder.push(&RecordOut { value: Some(value), ..RecordOut::default() });
    let mut batch = builder.build();
    batch.header.base_offset = Offset(number);
    let (epoch, high_watermark) = (LeaderEpoch(1), Offset(number));
    Message::Records(Records { epoch, high_watermark, log_start: Offset(0), batches: vec![batch.clone(), batch] })
}

fn records(number: i64) -> Message {
    records_of(number, &[7; 3_000])
}

fn update(high_watermark: i64) -> Message {
    let (epoch, high_watermark) = (LeaderEpoch(1), Offset(high_watermark));
    Message::Records(Records { epoch, high_watermark, log_start: Offset(0), batches: Vec::new() })
}

pub fn progress(end: i64) -> Message {
    let end = Offset(end);
    let epoch = LeaderEpoch(1);
    Message::Progress(Progress { epoch, log_start: Offset(0), written_end: end, durable_end: end, credit_bytes: 1 })
}

pub async fn is_ordered_and_each_session_is_independent(setup: &Setup) {
    // A busy machine must not end the session. The end of a silent peer is still noticed within the time limit.
    let patient = || Settings { silence_max: super::TIME_LIMIT / 3, ..settings(2) };
    let one = replica(setup, 1, patient()).await;
    let two = replica(setup, 2, patient()).await;
    one.lanes.send(NodeId(2), LOG, records(0));
    one.lanes.set_peers(vec![two.at.clone()]);
    two.lanes.set_peers(vec![one.at.clone()]);
    let is_up = |node: i32| {
        move |all: &[Event]| {
            all.contains(&Event::Up { peer: NodeId(node), broker_epoch: Offset(100 + i64::from(node)) })
        }
    };
    one.events.until("node 2 comes up", is_up(2)).await;
    two.events.until("node 1 comes up", is_up(1)).await;
    for number in 1..=300 {
        one.lanes.send(NodeId(2), LOG, records(number));
        one.lanes.send(NodeId(2), LOG, update(number + 1));
        two.lanes.send(NodeId(1), LOG, progress(number));
    }
    let heard = |message| Event::Message { from: NodeId(1), log: LOG, message };
    let last = heard(update(301));
    let all = two.events.until("all messages arrive", |all| all.last() == Some(&last)).await;
    // Messages that wait together may be combined, so the batches are compared.
    let batches = |message: &Message| match message {
        Message::Records(records) => records.batches.clone(),
        other => panic!("{other:?}"),
    };
    let came: Vec<Batch> = all[1..]
        .iter()
        .flat_map(|event| match event {
            Event::Message { from: NodeId(1), log: LOG, message } => batches(message),
            other => panic!("{other:?}"),
        })
        .collect();
    let expected: Vec<Batch> = (1..=300).flat_map(|number| batches(&records(number))).collect();
    assert!(came == expected, "messages of the session must arrive once and in order, and earlier ones not at all");
    let marks = all[1..].iter().map(|event| match event {
        Event::Message { message: Message::Records(records), .. } => records.high_watermark,
        other => panic!("{other:?}"),
    });
    assert!(marks.is_sorted(), "updates must not overtake records");
    let last = Event::Message { from: NodeId(2), log: LOG, message: progress(300) };
    let all = one.events.until("the last progress comes", |all| all.last() == Some(&last)).await;
    assert!(all.len() <= 301, "progress updates may be skipped but not repeated");
    two.lanes.stop();
    let down = Event::Down { peer: NodeId(2) };
    one.events.until("the end is reported", |all| all.last() == Some(&down)).await;
    // A new session does not continue the old one.
    one.lanes.send(NodeId(2), LOG, records(501));
    let again = replica(setup, 2, patient()).await;
    one.lanes.set_peers(vec![again.at.clone()]);
    again.lanes.set_peers(vec![one.at.clone()]);
    again.events.until("it comes up again", is_up(1)).await;
    one.events.until("and this is reported", |all| matches!(all.last(), Some(Event::Up { .. }))).await;
    one.lanes.send(NodeId(2), LOG, records(502));
    let all = again.events.until("records come", |all| all.len() > 1).await;
    assert_eq!(all[1], heard(records(502)), "no message of the old session");
}

pub async fn works_between_nodes_with_different_numbers_of_lanes(setup: &Setup) {
    for (dialling, accepting) in [(3, 1), (2, 5)] {
        let one = replica(setup, 1, with_long_time_out(settings(dialling))).await;
        let two = replica(setup, 2, with_long_time_out(settings(accepting))).await;
        one.lanes.set_peers(vec![two.at.clone()]);
        for node in [&one, &two] {
            node.events.until("a session", |all| !all.is_empty()).await;
        }
        for (from, to) in [(&one, &two), (&two, &one)] {
            (0..6).for_each(|partition| from.lanes.send(to.at.node, LogId { partition, ..LOG }, progress(1)));
            let is_message = |event: &&Event| matches!(event, Event::Message { .. });
            to.events.until("a message of each partition", |all| all.iter().filter(is_message).count() == 6).await;
        }
        [one, two].iter().for_each(|node| node.lanes.stop());
    }
}

/// Sends each request for a caller back as its answer, and keeps the other frames.
#[derive(Default)]
struct Calls {
    lanes: OnceLock<Arc<ReplicationLanes>>,
    received: Mutex<Vec<(u8, u64, Bytes)>>,
    events: EventLog,
}

impl Events for Calls {
    fn take(&self, event: Event) {
        self.events.take(event);
    }

    fn admits(&self, _: NodeId, _: Offset) -> Result<(), String> {
        Ok(())
    }

    fn take_call(&self, from: NodeId, kind: u8, number: u64, body: Bytes) {
        if let (CALL, Some(lanes)) = (kind, self.lanes.get()) {
            lanes.send_call(from, CALLED, number, [body.clone()].into_iter().collect());
        }
        self.received.lock().expect("no rule panics in here").push((kind, number, body));
    }
}

pub async fn carries_the_requests_of_callers(setup: &Setup) {
    const REQUESTS: u64 = 40;
    let (incoming, at) = listener(setup, 2).await;
    let [one, two] = [1, 2].map(|node| {
        let calls = Arc::new(Calls::default());
        let own = identity(node, Plane::Replication, "c");
        let settings = with_long_time_out(settings(2));
        calls.lanes.get_or_init(|| ReplicationLanes::new((setup.node)(node), own, settings, calls.clone()));
        calls
    });
    let [asking, serving] = [&one, &two].map(|calls| calls.lanes.get().expect("they were set").clone());
    assert!(!asking.send_call(NodeId(2), ABANDON, 0, Default::default()), "there is no session");
    serving.listen(incoming);
    asking.set_peers(vec![at]);
    for node in [&one, &two] {
        node.events.until("a session", |all| !all.is_empty()).await;
    }
    let parts = |number: u64| [Bytes::from_static(b"caller"), vec![number as u8; 1 + 3_000 * number as usize].into()];
    for number in 0..REQUESTS {
        assert!(asking.send_call(NodeId(2), CALL, number, parts(number).into_iter().collect()));
        assert!(asking.send_call(NodeId(2), ABANDON, number, Default::default()));
    }
    let received = |calls: &Calls| calls.received.lock().expect("no rule panics in here").clone();
    let count = REQUESTS as usize;
    one.events.until("all frames arrive", |_| received(&one).len() == count && received(&two).len() == 2 * count).await;
    for number in 0..REQUESTS {
        let of = |calls| Vec::from_iter(received(calls).into_iter().filter(|frame| frame.1 == number));
        let body = Bytes::from(parts(number).concat());
        assert!(of(&two) == [(CALL, number, body.clone()), (ABANDON, number, Bytes::new())], "request {number}");
        assert!(of(&one) == [(CALLED, number, body)], "answer {number}");
    }
    serving.stop();
    one.events.until("the end is reported", |all| all.contains(&Event::Down { peer: NodeId(2) })).await;
    assert!(!asking.send_call(NodeId(2), ABANDON, 0, Default::default()), "the session has ended");
    asking.stop();
}

/// A transport whose connections take half a second, as between continents.
struct Distant(Arc<dyn Link>);

#[async_trait::async_trait]
impl Link for Distant {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    async fn listen(&self, at: SocketAddr) -> Result<Box<dyn Incoming>, LinkError> {
        self.0.listen(at).await
    }

    async fn dial(&self, to: &Endpoint, class: LaneClass) -> Result<Lane, LinkError> {
        tokio::time::sleep(Duration::from_millis(500)).await;
        self.0.dial(to, class).await
    }

    fn credentials(&self) -> Option<&Credentials> {
        self.0.credentials()
    }
}

pub async fn connects_many_lanes_to_a_distant_node(setup: &Setup) {
    let two = replica(setup, 2, settings(8)).await;
    let (link, own) = (Arc::new(Distant((setup.node)(1))), identity(1, Plane::Replication, "c"));
    let one = ReplicationLanes::new(link, own, settings(8), Arc::new(EventLog::default()));
    one.set_peers(vec![two.at.clone()]);
    two.events.until("a session", |all| !all.is_empty()).await;
    [one, two.lanes].iter().for_each(|lanes| lanes.stop());
}

/// Sends a request to its leader once when the session begins, like a follower.
#[derive(Default)]
struct RequestsOnce(OnceLock<Arc<ReplicationLanes>>);

impl Events for RequestsOnce {
    fn take(&self, event: Event) {
        if let Event::Up { peer, .. } = event {
            self.0.get().expect("there are lanes before there is a session").send(peer, LOG, progress(1));
        }
    }

    fn admits(&self, _: NodeId, _: Offset) -> Result<(), String> {
        Ok(())
    }
}

pub async fn has_lanes_before_the_first_session(setup: &Setup) {
    let (incoming, at) = listener(setup, 2).await;
    let leader = replica(setup, 1, settings(2)).await;
    leader.lanes.set_peers(vec![at]);
    let link = (setup.node)(2);
    let own = identity(2, Plane::Replication, "c");
    let asks = Arc::new(RequestsOnce::default());
    let lanes = ReplicationLanes::new(link, own, settings(2), asks.clone());
    // Long enough for a session to begin if that were possible.
    tokio::time::sleep(Duration::from_millis(100)).await;
    let _ = asks.0.set(lanes.clone());
    lanes.listen(incoming);
    let asked = Event::Message { from: NodeId(2), log: LOG, message: progress(1) };
    leader.events.until("the leader gets the request", |all| all.last() == Some(&asked)).await;
}

/// More than any transport buffers for a peer that does not read.
const MUCH_BYTES: usize = 192 << 20;

pub async fn reads_while_its_sends_are_blocked(setup: &Setup) {
    let hub = replica(setup, 2, with_long_time_out(settings(1))).await;
    let mut lane = test_peer(setup, 1, Plane::Replication, &hub.at, 1, 1).await.remove(0);
    hub.events.until("the session", |all| !all.is_empty()).await;
    let large = records_of(1, &vec![7; 1 << 20]);
    for _ in 0..MUCH_BYTES / (2 << 20) {
        hub.lanes.send(NodeId(1), LOG, large.clone());
    }
    for number in 1..=300 {
        within_limit("a frame to one that cannot send", send(&mut lane, encode(&LOG, progress(number))))
            .await
            .expect("it is sent");
    }
    let last = Event::Message { from: NodeId(1), log: LOG, message: progress(300) };
    let all = hub.events.until("all progress comes", |all| all.last() == Some(&last)).await;
    assert_eq!(all.len(), 301, "all frames of the peer must be delivered");
}

pub async fn ends_the_session_when_too_much_waits(setup: &Setup) {
    let settings = Settings { bound: Bound { frames: 100, bytes: 8 << 20 }, ..settings(1) };
    let hub = replica(setup, 2, with_long_time_out(settings)).await;
    let _unread = test_peer(setup, 1, Plane::Replication, &hub.at, 1, 1).await;
    hub.events.until("the session", |all| !all.is_empty()).await;
    let large = records_of(1, &vec![7; 1 << 20]);
    for _ in 0..MUCH_BYTES / (2 << 20) {
        hub.lanes.send(NodeId(1), LOG, large.clone());
    }
    hub.events.until("its end", |all| all.last() == Some(&Event::Down { peer: NodeId(1) })).await;
}
