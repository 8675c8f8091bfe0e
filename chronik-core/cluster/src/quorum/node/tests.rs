//! The order in which a node takes its inputs, and requests that arrive out of order.

use super::LocalRequest;
use super::copies::tests::markers;
use crate::quorum::disk::{Disk, NoReserve};
use crate::quorum::forward::own_request;
use crate::quorum::opening::{self, NodeHandle, Opened, Opening};
use async_trait::async_trait;
use chronik_config::Config;
use chronik_core::ids::NodeId;
use chronik_core::metadata::ClusterDefaults;
use chronik_core::metadata::controller::Heartbeat;
use chronik_core::metadata::raft::{Member, MemberDirectories, Members, Recovered};
use chronik_core::metadata::requests::{Answer, Request, RequestError};
use chronik_core::raft_transport::{Event, Message, Peer, RaftNetwork, RaftTransport, Replaced};
use chronik_proto_cluster::frames::ASK_CONTROLLER;
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, oneshot};

/// A network without sessions. It keeps the answers that the node sends.
#[derive(Default)]
struct Unconnected {
    answers: Mutex<Vec<(u64, Answer)>>,
}

impl RaftTransport for Unconnected {
    fn send(&self, _: NodeId, message: Message) {
        if let Message::Answer { number, body } = message {
            let answer = Answer::from_bytes(body.slice(1..)).expect("an answer");
            self.answers.lock().expect("no panic").push((number, answer));
        }
    }

    fn set_peers(&self, _: Vec<Peer>) {}
}

#[async_trait]
impl RaftNetwork for Unconnected {
    fn is_up(&self, _: NodeId) -> bool {
        false
    }

    fn earlier_releases(&self) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    fn announced(&self, _: NodeId, _: &[u8; 16]) -> Option<String> {
        None
    }

    async fn identify_node(&self, _: &Peer) -> Option<(NodeId, [u8; 16])> {
        None
    }

    fn set_member_directories(&self, _: MemberDirectories) {}

    fn cluster_id(&self) -> String {
        String::new()
    }

    fn set_cluster_id(&self, _: &str) {}

    fn replaced(&self) -> Option<Replaced> {
        None
    }

    fn is_removed(&self) -> bool {
        false
    }
}

/// Opens node 1 of two. Its broker does not run.
async fn open(dir: &Path, network: Arc<Unconnected>, events: mpsc::Receiver<Event>) -> (Opened, NodeHandle) {
    let runtime = Runtime::tokio(Clock::start()).expect("a thread");
    let engine = Arc::new(SegmentEngine::start(dir.join("raft"), SegmentOptions::default()).expect("it opens"));
    let (disk, mut start) =
        Disk::open(runtime.clone(), engine, Arc::new(NoReserve), NodeId(1)).await.expect("it opens");
    let own = Member::new(NodeId(1), start.directory_id, "host:1").expect("a member");
    let other = Member::new(NodeId(2), [2; 16], "host:2").expect("a member");
    start.recovered = Recovered::genesis(&Members::from_iter([own.clone(), other]));
    let (channels, handle) = opening::channels();
    let config = Config::default();
    let opening = Opening {
        serving: runtime.clone(),
        runtime,
        settings: opening::settings(&config),
        config,
        defaults: ClusterDefaults::default(),
        disk,
        start,
        own,
        network,
        events,
        channels,
        bootstrap: false,
        has_logs: false,
        first_user: None,
        first_level: |feature| feature.latest,
        replace: false,
        is_for_controller: |_| false,
        metrics: Arc::default(),
        observer: None,
    };
    (opening::open(opening, &|_| {}).await.expect("it opens"), handle)
}

/// Otherwise busy peers could get the controller's own broker fenced.
#[tokio::test]
async fn the_own_heartbeat_does_not_wait_for_the_messages_of_other_nodes() {
    let dir = tempfile::tempdir().expect("a directory");
    let (peers, events) = mpsc::channel(1);
    let (mut opened, _handle) = open(dir.path(), Arc::default(), events).await;
    let (broker, locals) = mpsc::channel(1);
    opened.node.locals = locals;

    // The node ends after the last message of its peers. So it answers only if it takes the heartbeat before that.
    let message = Message::Ask { number: 1, body: bytes::Bytes::new() };
    assert!(peers.try_send(Event::Message { from: NodeId(2), message }).is_ok());
    drop(peers);
    let (reply, answer) = oneshot::channel();
    assert!(broker.try_send(LocalRequest { request: Request::Heartbeat(Heartbeat::default()), reply }).is_ok());
    opened.node.run().await.expect("it ends without an error");
    assert!(answer.await.is_ok());
}

/// Otherwise it could end the producer's next transaction.
#[tokio::test]
async fn a_marker_that_arrives_after_its_retry_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let network = Arc::new(Unconnected::default());
    let (peers, events) = mpsc::channel(3);
    let (opened, _handle) = open(dir.path(), network.clone(), events).await;
    let request = own_request(markers(&[7], 0)).to_bytes();
    for number in [2, 1, 3] {
        let message = Message::Ask { number, body: [&[ASK_CONTROLLER], &request[..]].concat().into() };
        assert!(peers.try_send(Event::Message { from: NodeId(2), message }).is_ok());
    }
    drop(peers);
    opened.node.run().await.expect("it ends without an error");

    let for_the_absent_broker = Answer::Refused(RequestError::Unknown);
    let late = Answer::Refused(RequestError::Decided);
    let expected = [(2, for_the_absent_broker.clone()), (1, late), (3, for_the_absent_broker)];
    assert_eq!(*network.answers.lock().expect("no panic"), expected);
}
