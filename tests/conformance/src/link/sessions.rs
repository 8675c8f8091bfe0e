//! Rules for the beginning and end of sessions. The other end is a test peer that performs the handshake and then sends
//! whatever the test needs.

use super::raft::{RaftNode, peer, raft_node};
use super::replication::{EventLog, LOG, Replica, progress, replica};
use super::{Setup, TIME_LIMIT, identity, listener, within_limit};
use chronik_core::ids::{NodeId, Offset};
use chronik_core::raft_transport::RaftTransport;
use chronik_core::replication::{Event, ReplicationChannel};
use chronik_link::handshake::{HELLO, Identity, PING, PONG, Place, Plane, greet};
use chronik_link::raft::RaftLanes;
use chronik_link::replication::{Events, ReplicationLanes, encode, settings};
use chronik_link::session::Settings;
use chronik_link::{Endpoint, Frame, Lane, LaneClass, LinkError};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;

/// With a long time-out, since a test peer does not answer pings and the machine may be slow.
pub fn with_long_time_out(settings: Settings) -> Settings {
    Settings { silence_max: TIME_LIMIT * 2, ..settings }
}

/// One lane of a session made by a test peer.
pub async fn test_peer_lane(setup: &Setup, node: i32, plane: Plane, at: &Endpoint, place: Place) -> Lane {
    let link = (setup.node)(node);
    let mut lane = link.dial(at, plane.class(place.lane)).await.expect("it is reached");
    // The lanes of a session must name the same process.
    static PEERS: Mutex<BTreeMap<(i32, Plane), Identity>> = Mutex::new(BTreeMap::new());
    let own =
        PEERS.lock().expect("no panic").entry((node, plane)).or_insert_with(|| identity(node, plane, "c")).clone();
    within_limit("a greeting", greet(&mut lane, &own, at, place)).await.expect("it is welcome");
    lane.receiver.set_frame_bytes_max(64 << 20);
    lane
}

/// All lanes of a session made by a test peer.
pub async fn test_peer(setup: &Setup, node: i32, plane: Plane, at: &Endpoint, session: u64, lanes: u32) -> Vec<Lane> {
    let mut made = Vec::new();
    for lane in 0..lanes {
        made.push(test_peer_lane(setup, node, plane, at, Place { session, lane, lanes, is_probe: false }).await);
    }
    made
}

pub async fn send(lane: &mut Lane, frame: Frame) -> Result<(), LinkError> {
    lane.sender.send(&mut VecDeque::from([frame])).await
}

/// Reads until the lane ends.
async fn wait_for_end(lane: &mut Lane) {
    while let Ok(Some(_)) = lane.receiver.receive().await {}
}

fn up(node: i32) -> Event {
    Event::Up { peer: NodeId(node), broker_epoch: Offset(100 + i64::from(node)) }
}

fn down(node: i32) -> Event {
    Event::Down { peer: NodeId(node) }
}

fn heard(node: i32, end: i64) -> Event {
    Event::Message { from: NodeId(node), log: LOG, message: progress(end) }
}

fn said(end: i64) -> Frame {
    encode(&LOG, progress(end))
}

pub async fn begin_with_a_handshake(setup: &Setup) {
    let Replica { lanes, events, at } = replica(setup, 2, with_long_time_out(settings(1))).await;
    for first in
        [said(1), Frame::new(HELLO, 1), Frame::new(HELLO, u64::from_be_bytes(*b"CHRONIK\x01")), Frame::new(0, 0)]
    {
        let link = (setup.node)(1);
        let mut lane = link.dial(&at, LaneClass::Replication(0)).await.expect("it is reached");
        let _ = send(&mut lane, first).await;
        let _ = send(&mut lane, said(2)).await;
        within_limit("the end of a lane without a greeting", wait_for_end(&mut lane)).await;
    }
    assert_eq!(events.all(), [], "no events before the handshake");
    let mut good = test_peer(setup, 1, Plane::Replication, &at, 1, 1).await;
    send(&mut good[0], said(3)).await.expect("it is sent");
    let all = events.until("a session", |all| all.len() > 1).await;
    assert_eq!(all, [up(1), heard(1, 3)]);
    lanes.stop();
}

pub async fn consist_of_all_lanes(setup: &Setup) {
    let Replica { lanes, events, at } = replica(setup, 2, with_long_time_out(settings(2))).await;
    let place = |lane| Place { session: 7, lane, lanes: 2, is_probe: false };
    let mut first = test_peer_lane(setup, 1, Plane::Replication, &at, place(0)).await;
    send(&mut first, said(1)).await.expect("it is sent");
    assert_eq!(events.all(), [], "a session needs both lanes");
    let second = test_peer_lane(setup, 1, Plane::Replication, &at, place(1)).await;
    let all = events.until("the session", |all| all.len() > 1).await;
    assert_eq!(all, [up(1), heard(1, 1)], "early frames are delivered when the session begins");
    // If one lane fails, the session ends.
    drop(second);
    events.until("its end", |all| all.last() == Some(&down(1))).await;
    let _ = send(&mut first, said(2)).await;
    within_limit("the end of the other lane", wait_for_end(&mut first)).await;
    let mut again = test_peer(setup, 1, Plane::Replication, &at, 8, 2).await;
    send(&mut again[1], said(3)).await.expect("it is sent");
    let all = events.until("the next session", |all| all.last() == Some(&heard(1, 3))).await;
    assert_eq!(all[2..], [down(1), up(1), heard(1, 3)], "no frames of the old session");
    lanes.stop();
}

pub async fn are_replaced_by_later_ones(setup: &Setup) {
    let Replica { lanes, events, at } = replica(setup, 2, with_long_time_out(settings(1))).await;
    let mut former = test_peer(setup, 1, Plane::Replication, &at, 1, 1).await;
    events.until("a session", |all| *all == [up(1)]).await;
    let mut other = test_peer(setup, 3, Plane::Replication, &at, 1, 1).await;
    events.until("another node's session", |all| *all == [up(1), up(3)]).await;
    let mut latter = test_peer(setup, 1, Plane::Replication, &at, 2, 1).await;
    events.until("the later session", |all| *all == [up(1), up(3), down(1), up(1)]).await;
    let _ = send(&mut former[0], said(1)).await;
    within_limit("the end of the former's lane", wait_for_end(&mut former[0])).await;
    send(&mut latter[0], said(2)).await.expect("it is sent");
    events.until("the later session's frame", |all| all[4..] == [heard(1, 2)]).await;
    send(&mut other[0], said(4)).await.expect("it is sent");
    events.until("the other node's frame", |all| all[5..] == [heard(3, 4)]).await;
    lanes.stop();
}

/// Handles the end of a session slowly, and waits while no other session begins.
#[derive(Default)]
struct SlowOwner {
    events: EventLog,
    ending: AtomicBool,
}

impl Events for SlowOwner {
    fn take(&self, event: Event) {
        if matches!(event, Event::Down { .. }) {
            let before = self.events.all().len();
            self.ending.store(true, Ordering::Release);
            // Lets the thread's other tasks continue on other threads.
            tokio::task::block_in_place(|| {
                for _ in 0..50 {
                    if self.events.all().len() > before {
                        break;
                    }
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
        }
        self.events.take(event);
    }

    fn admits(&self, _: NodeId, _: Offset) -> Result<(), String> {
        Ok(())
    }
}

/// A session that begins while the end of the previous one is being reported must not be mistaken for the previous one.
pub async fn begin_after_the_previous_end_was_reported(setup: &Setup) {
    let (incoming, at) = listener(setup, 2).await;
    let slow = Arc::new(SlowOwner::default());
    let link = (setup.node)(2);
    let own = identity(2, Plane::Replication, "c");
    let lanes = ReplicationLanes::new(link, own, with_long_time_out(settings(1)), slow.clone());
    lanes.listen(incoming);
    let former = test_peer(setup, 1, Plane::Replication, &at, 1, 1).await;
    slow.events.until("a session", |all| *all == [up(1)]).await;
    drop(former);
    within_limit("its end", async {
        while !slow.ending.load(Ordering::Acquire) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
    let mut latter = test_peer(setup, 1, Plane::Replication, &at, 2, 1).await;
    send(&mut latter[0], said(1)).await.expect("it is sent");
    let all = slow.events.until("the later session", |all| all.len() > 3).await;
    assert_eq!(all, [up(1), down(1), up(1), heard(1, 1)]);
    lanes.stop();
}

pub async fn end_after_silence(setup: &Setup) {
    let settings =
        Settings { ping_every: Duration::from_millis(50), silence_max: Duration::from_secs(2), ..settings(1) };
    let Replica { lanes, events, at } = replica(setup, 2, settings).await;
    let mut peer = test_peer(setup, 1, Plane::Replication, &at, 1, 1).await.remove(0);
    let answering = async {
        loop {
            let frame = peer.receiver.receive().await.expect("a frame").expect("not the end");
            if frame.kind == PING {
                send(&mut peer, Frame::new(PONG, frame.number)).await.expect("it is sent");
            }
            if let Some(round_trip) = lanes.status().first().and_then(|status| status.round_trip) {
                return round_trip;
            }
        }
    };
    within_limit("a round trip", answering).await;
    assert_eq!(events.all(), [up(1)]);
    // From now on the peer reads but sends nothing, and does not close the connection.
    let noticed =
        async { tokio::join!(wait_for_end(&mut peer), events.until("its end", |all| *all == [up(1), down(1)])) };
    within_limit("that it is silent", noticed).await;
    lanes.stop();
}

/// Waits until the status shows this reason for a missing session.
pub async fn wait_for_reason(node: &RaftNode, what: &str) {
    let look = async {
        let says = |node: &RaftNode| {
            node.lanes.status().into_iter().filter_map(|peer| peer.trouble).any(|words| words.contains(what))
        };
        while !says(node) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    if tokio::time::timeout(TIME_LIMIT, look).await.is_err() {
        panic!("{what:?} missing in {:?}", node.lanes.status());
    }
}

pub async fn are_refused_with_a_reason(setup: &Setup) {
    let one = raft_node(setup, 1, "mine").await;
    let two = raft_node(setup, 2, "theirs").await;
    one.lanes.set_peers(vec![peer(2, &two.address)]);
    wait_for_reason(&one, "to cluster \"theirs\"").await;
    let three = raft_node(setup, 3, "mine").await;
    one.lanes.set_peers(vec![peer(4, &three.address)]);
    wait_for_reason(&one, "this is node 3, and not node 4").await;
    let same = raft_node(setup, 1, "mine").await;
    one.lanes.set_peers(vec![peer(2, &same.address)]);
    wait_for_reason(&one, "two nodes have the same node.id").await;
    let records = replica(setup, 2, settings(2)).await;
    one.lanes.set_peers(vec![peer(2, &format!("127.0.0.1:{}", records.at.port))]);
    wait_for_reason(&one, "this is the address of replication").await;
    records.lanes.stop();
    let fewer = Settings { lanes: 2, ..chronik_link::raft::settings() };
    let less = node_with_settings(setup, 2, fewer).await;
    one.lanes.set_peers(vec![peer(2, &less.address)]);
    wait_for_reason(&one, "raft.lanes gives 3 on node 1, and 2 on node 2").await;
    if setup.certified {
        // A node with node 3's certificate and node 2's id, at either end.
        let (incoming, at) = listener(setup, 3).await;
        let (sender, _events) = mpsc::channel(10);
        let link = (setup.node)(3);
        let own = identity(2, Plane::Raft, "mine");
        let liar = RaftLanes::start(link, incoming, own, chronik_link::raft::settings(), sender);
        one.lanes.set_peers(vec![peer(2, &format!("127.0.0.1:{}", at.port))]);
        wait_for_reason(&one, "its certificate is node 3's").await;
        assert!(one.lanes.status().iter().any(|peer| peer.is_trouble_of_tls), "the status would call the node down");
        one.lanes.set_peers(Vec::new());
        liar.set_peers(vec![peer(1, &one.address)]);
        let liar = RaftNode { lanes: liar, address: String::new(), events: mpsc::channel(1).1 };
        wait_for_reason(&liar, "its certificate is node 3's").await;
    }
    for node in [&one, &two, &three, &same, &less] {
        assert!(node.lanes.status().iter().all(|peer| !peer.is_up), "no peer must be accepted");
    }
}

async fn node_with_settings(setup: &Setup, node: i32, settings: Settings) -> RaftNode {
    let (incoming, at) = listener(setup, node).await;
    let (sender, events) = mpsc::channel(10);
    let own = identity(node, Plane::Raft, "mine");
    let lanes = RaftLanes::start((setup.node)(node), incoming, own, settings, sender);
    RaftNode { lanes, events, address: format!("127.0.0.1:{}", at.port) }
}

/// Panics once at the beginning of a session, once at its end, and once at a message.
#[derive(Default)]
struct PanicsOnce {
    seen: Mutex<Vec<std::mem::Discriminant<Event>>>,
    log: EventLog,
}

impl Events for PanicsOnce {
    fn take(&self, event: Event) {
        let kind = std::mem::discriminant(&event);
        let mut seen = self.seen.lock().expect("it is unlocked before the panic");
        if !seen.contains(&kind) {
            seen.push(kind);
            drop(seen);
            std::panic::resume_unwind(Box::new("on purpose"));
        }
        self.log.take(event);
    }

    fn admits(&self, _: NodeId, _: Offset) -> Result<(), String> {
        Ok(())
    }
}

pub async fn are_dialled_again_after_a_panic(setup: &Setup) {
    let other = replica(setup, 2, with_long_time_out(settings(1))).await;
    let events = Arc::new(PanicsOnce::default());
    let own = identity(1, Plane::Replication, "c");
    let lanes = ReplicationLanes::new((setup.node)(1), own, with_long_time_out(settings(1)), events.clone());
    let reported = Arc::new(Mutex::new(Vec::new()));
    let list = reported.clone();
    lanes.hub().on_panic(move |task, _| {
        list.lock().expect("no panic").push(task);
        Duration::ZERO
    });
    lanes.set_peers(vec![other.at.clone()]);
    let until_heard = async {
        while !events.log.all().contains(&heard(2, 7)) {
            other.lanes.send(NodeId(1), LOG, progress(7));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    within_limit("a message after the panics", until_heard).await;
    assert_eq!(*reported.lock().expect("no panic"), ["link session"; 3]);
    lanes.stop();
    other.lanes.stop();
}
