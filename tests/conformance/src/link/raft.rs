//! Rules for the Raft transport.

use super::sessions::{send, test_peer, with_long_time_out};
use super::{Port, Setup, identity, listener, within_limit};
use ::raft::eraftpb::{self, MessageType};
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::raft_transport::{Event, Message, Peer, RaftTransport};
use chronik_link::handshake::Plane;
use chronik_link::lane::Bound;
use chronik_link::raft::{ANSWER, ASK, RAFT, RaftLanes, settings};
use chronik_link::session::Settings;
use chronik_link::{Frame, Lane};
use chronik_proto_cluster::raft::encode;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

pub struct RaftNode {
    pub lanes: Arc<RaftLanes>,
    pub events: mpsc::Receiver<Event>,
    pub address: String,
}

pub async fn raft_node(setup: &Setup, node: i32, cluster: &str) -> RaftNode {
    let (incoming, at) = listener(setup, node).await;
    let (sender, events) = mpsc::channel(1_000);
    let link = (setup.node)(node);
    let own = identity(node, Plane::Raft, cluster);
    let lanes = RaftLanes::start(link, incoming, own, settings(), sender);
    RaftNode { lanes, events, address: format!("127.0.0.1:{}", at.port) }
}

pub fn peer(node: i32, address: &str) -> Peer {
    Peer { node: NodeId(node), address: address.to_owned() }
}

async fn next_message(node: &mut RaftNode) -> (NodeId, Message) {
    let next = async {
        loop {
            match node.events.recv().await.expect("the transport lives") {
                Event::Message { from, message } => return (from, message),
                Event::Unreachable { .. } | Event::Gone { .. } => {}
            }
        }
    };
    within_limit("a message", next).await
}

/// Repeats a message until it arrives, since the transport may drop messages.
async fn send_until_received(from: &RaftNode, to: &mut RaftNode, whom: i32, number: u64) -> (NodeId, Message) {
    let telling = async {
        loop {
            from.lanes.send(NodeId(whom), Message::Ask { number, body: Bytes::from_static(b"what") });
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        heard = next_message(to) => heard,
        () = telling => unreachable!("it never ends"),
    }
}

fn of_kind(kind: MessageType) -> eraftpb::Message {
    let mut message = eraftpb::Message::default();
    message.set_msg_type(kind);
    (message.from, message.to, message.term) = (11, 12, 3);
    message
}

pub async fn messages_arrive_and_peers_reconnect(setup: &Setup) {
    let mut one = raft_node(setup, 1, "c").await;
    let mut two = raft_node(setup, 2, "c").await;
    one.lanes.set_peers(vec![peer(2, &two.address)]);
    two.lanes.set_peers(vec![peer(1, &one.address)]);
    let (from, message) = send_until_received(&one, &mut two, 2, 7).await;
    assert_eq!((from, message), (NodeId(1), Message::Ask { number: 7, body: Bytes::from_static(b"what") }));
    two.lanes.send(NodeId(1), Message::Answer { number: 7, body: Bytes::from(vec![3; 100_000]) });
    let (from, message) = next_message(&mut one).await;
    assert_eq!((from, message), (NodeId(2), Message::Answer { number: 7, body: Bytes::from(vec![3; 100_000]) }));
    let mut append = of_kind(MessageType::MsgAppend);
    let entry = eraftpb::Entry { index: 5, data: Bytes::from(vec![4; 300_000]), ..eraftpb::Entry::default() };
    append.set_entries(vec![entry; 3]);
    let append = Message::Raft(Box::new(append));
    two.lanes.send(NodeId(1), append.clone());
    assert_eq!(next_message(&mut one).await, (NodeId(2), append));
    let status = one.lanes.status();
    assert!(status.len() == 1 && status[0].is_up && status[0].transport == (setup.node)(1).name(), "{status:?}");
    // The peer stops, which must be noticed, and restarts at the same address.
    let address: SocketAddr = two.address.parse().expect("an address");
    drop(two);
    let noticed = async { while !matches!(one.events.recv().await, Some(Event::Unreachable { peer: NodeId(2) })) {} };
    within_limit("a peer that goes is noticed", noticed).await;
    if setup.port == Port::Tcp {
        let gone = async { while !matches!(one.events.recv().await, Some(Event::Gone { peer: NodeId(2) })) {} };
        within_limit("a refused connection is reported", gone).await;
    }
    let link = (setup.node)(2);
    let again = async {
        loop {
            match link.listen(address).await {
                Ok(incoming) => return incoming,
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    let incoming = within_limit("the address is free again", again).await;
    let (sender, events) = mpsc::channel(1_000);
    let own = identity(2, Plane::Raft, "c");
    let lanes = RaftLanes::start(link, incoming, own, settings(), sender);
    let mut two = RaftNode { lanes, events, address: address.to_string() };
    let (from, _) = send_until_received(&one, &mut two, 2, 8).await;
    assert_eq!(from, NodeId(1));
}

/// A node, and a test peer that only performs the handshake.
async fn with_test_peer(setup: &Setup, settings: Settings) -> (RaftNode, Vec<Lane>) {
    let (incoming, at) = listener(setup, 2).await;
    let (sender, events) = mpsc::channel(1_000);
    let link = (setup.node)(2);
    let own = identity(2, Plane::Raft, "c");
    let lanes = RaftLanes::start(link, incoming, own, with_long_time_out(settings), sender);
    let node = RaftNode { lanes, events, address: String::new() };
    let test_peer = test_peer(setup, 1, Plane::Raft, &at, 1, settings.lanes).await;
    let is_up = async {
        while !node.lanes.status().iter().any(|peer| peer.is_up) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    within_limit("the session", is_up).await;
    (node, test_peer)
}

pub async fn an_invalid_message_ends_the_session(setup: &Setup) {
    let entries_of_no_kind = Bytes::from_static(&[0x08, 3, 0x3a, 2, 0x08, 77]);
    let wrong = [
        Frame::new(RAFT, 0).with(Bytes::from(vec![0xff; 100])),
        Frame::new(RAFT, 0).with(encode(&of_kind(MessageType::MsgHup))),
        Frame::new(RAFT, 0).with(entries_of_no_kind),
        Frame::new(200, 0),
    ];
    for wrong in wrong {
        let (mut node, mut test_peer) = with_test_peer(setup, settings()).await;
        let right = Frame::new(RAFT, 0).with(encode(&of_kind(MessageType::MsgHeartbeat)));
        send(&mut test_peer[0], right).await.expect("it is sent");
        let (from, message) = next_message(&mut node).await;
        assert_eq!((from, message), (NodeId(1), Message::Raft(Box::new(of_kind(MessageType::MsgHeartbeat)))));
        send(&mut test_peer[0], wrong).await.expect("it is sent");
        let _ = send(&mut test_peer[0], Frame::new(ASK, 1)).await;
        let next = within_limit("the end of the session", node.events.recv()).await;
        assert_eq!(next, Some(Event::Unreachable { peer: NodeId(1) }), "no message after the invalid one");
    }
}

pub async fn drops_excess_messages_without_waiting(setup: &Setup) {
    const MESSAGES: u64 = 3_000;
    let settings = Settings { bound: Bound { frames: 64, bytes: 1 << 20 }, ..settings() };
    let (node, mut lanes) = with_test_peer(setup, settings).await;
    let body = Bytes::from(vec![1; 64 << 10]);
    for number in 0..MESSAGES {
        node.lanes.send(NodeId(1), Message::Ask { number, body: body.clone() });
    }
    let reading = async {
        let (mut came, mut before) = (0, None);
        loop {
            // When there is space in the queue again, messages are sent again.
            node.lanes.send(NodeId(1), Message::Ask { number: MESSAGES, body: Bytes::new() });
            let frame = lanes[0].receiver.receive().await.expect("a frame").expect("not the end");
            if frame.kind != ASK {
                continue;
            }
            assert!(before.is_none_or(|before| before < frame.number), "messages on a lane must stay in order");
            if frame.number == MESSAGES {
                return came;
            }
            (came, before) = (came + 1, Some(frame.number));
        }
    };
    let came = within_limit("a later message", reading).await;
    assert!((1..MESSAGES).contains(&came), "{came} of {MESSAGES} messages arrived, but the queue is limited");
}

pub async fn a_snapshot_does_not_delay_heartbeats(setup: &Setup) {
    let (node, mut lanes) = with_test_peer(setup, settings()).await;
    let mut snapshot = of_kind(MessageType::MsgSnapshot);
    snapshot.mut_snapshot().data = Bytes::from(vec![1; 24 << 20]);
    for _ in 0..2 {
        node.lanes.send(NodeId(1), Message::Raft(Box::new(snapshot.clone())));
    }
    let mut append = of_kind(MessageType::MsgAppend);
    let entry = eraftpb::Entry { data: Bytes::from(vec![2; 24 << 20]), ..eraftpb::Entry::default() };
    append.set_entries(vec![entry]);
    node.lanes.send(NodeId(1), Message::Raft(Box::new(append)));
    let records = Bytes::from(vec![3; 1 << 20]);
    node.lanes.send_bulk(NodeId(1), Message::Ask { number: 1, body: records.clone() });
    node.lanes.send_bulk(NodeId(1), Message::Answer { number: 2, body: records });
    node.lanes.send_bulk(NodeId(1), Message::Ask { number: 3, body: Bytes::from_static(b"a marker") });
    let mut requests = Vec::new();
    // The peer does not read its other lanes.
    let beating = async {
        for beat in 1..=20 {
            let mut heartbeat = of_kind(MessageType::MsgHeartbeat);
            heartbeat.commit = beat;
            node.lanes.send(NodeId(1), Message::Raft(Box::new(heartbeat.clone())));
            loop {
                let frame = lanes[0].receiver.receive().await.expect("a frame").expect("not the end");
                if frame.kind == RAFT {
                    assert_eq!(frame.into_body(), encode(&heartbeat));
                    break;
                }
                requests.extend([ASK, ANSWER].contains(&frame.kind).then_some(frame.number));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    within_limit("heartbeats beside a snapshot that is not read", beating).await;
    assert_eq!(requests, [3], "only small requests share the lane of the heartbeats");
}
