//! Clients that do not belong to the cluster connect to both planes of a running node, over the transport in
//! `CHRONIK_CLUSTER_TRANSPORT`, with TLS. Each connection is closed, and the cluster does not change: the term, the
//! leaders, the committed offset and the logs stay the same, and the sessions between the nodes continue.

use chronik_core::ids::{NodeId, Offset};
use chronik_e2e::cluster::{Cluster, make_certs, transport};
use chronik_e2e::relay::Plane as Which;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{check, create_topic};
use chronik_link::handshake::{HELLO, HandshakeError, Identity, Place, Plane, greet};
use chronik_link::raft::RAFT;
use chronik_link::tls::Tls;
use chronik_link::{Endpoint, Frame, Lane, LaneClass, Link, LinkError};
use chronik_proto_cluster::raft as wire;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// A node closes connections without a handshake within this time. Only a hang takes longer.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// The node's transport with these certificates, or without TLS.
fn link(tls: Option<Tls>) -> Arc<dyn Link> {
    match transport().as_str() {
        "tcp" => Arc::new(chronik_link_tcp::TcpLink::new(tls, Default::default())),
        "grpc" => Arc::new(chronik_link_grpc::GrpcLink::new(tls, Default::default())),
        _ => Arc::new(chronik_link_quic::QuicLink::new(tls, Default::default()).expect("it has certificates")),
    }
}

fn tls(directory: &Path, node: i32) -> Tls {
    let file = |name: String| directory.join(name);
    let (cert, key) = (file(format!("node-{node}.pem")), file(format!("node-{node}.key")));
    Tls::load(NodeId(node), &cert, &key, &directory.join("ca.pem")).expect("certificates")
}

fn identity(plane: Plane, node: i32, cluster_id: &str) -> Identity {
    // A node refuses a handshake with an older registration than the one that it knows. This one is newer than any.
    Identity::new(NodeId(node), [9; 16], plane, cluster_id.to_owned(), Some(Offset(i64::MAX)))
}

async fn within_limit<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIME_LIMIT, future).await.unwrap_or_else(|_| panic!("{what}: timed out"))
}

/// Sends bytes of another protocol and checks that the connection is closed. A node does not respond to such datagrams.
async fn send_garbage(at: &Endpoint, bytes: &[u8]) {
    let to = ("127.0.0.1", at.port);
    if transport() == "quic" {
        let socket = UdpSocket::bind(("127.0.0.1", 0)).await.expect("a socket");
        for datagram in bytes.chunks(1_200) {
            socket.send_to(datagram, to).await.expect("it is sent");
        }
        return;
    }
    let mut stream = TcpStream::connect(to).await.expect("it listens");
    let _ = stream.write_all(bytes).await;
    let mut received = Vec::new();
    // The node may send a TLS alert or reset the connection. The test needs only the end of the connection.
    let _ = within_limit("bytes that mean nothing", stream.read_to_end(&mut received)).await;
    assert!(received.len() < 100, "the node sent {} bytes to a foreign client", received.len());
}

/// Sends a frame and checks that the connection is closed without a response.
async fn expect_closed(what: &str, lane: Result<Lane, LinkError>, frame: Frame) {
    let Ok(mut lane) = lane else { return };
    if lane.sender.send(&mut VecDeque::from([frame])).await.is_err() {
        return;
    }
    let received = within_limit(what, lane.receiver.receive()).await;
    assert!(!matches!(received, Ok(Some(_))), "{what}: the node responded: {received:?}");
}

/// The reason with which a handshake is refused.
async fn refusal(link: &dyn Link, at: &Endpoint, own: &Identity, class: LaneClass) -> String {
    let mut lane = within_limit("dialling", link.dial(at, class)).await.expect("its certificate is good");
    let place = Place { session: 1, lane: 0, lanes: 1, is_probe: false };
    match within_limit("greeting", greet(&mut lane, own, at, place)).await {
        Err(HandshakeError::RefusedBy { words, .. }) => words,
        other => panic!("the handshake was not refused: {other:?}"),
    }
}

/// A vote request and an append request with a higher term than any node has. If a node accepted one of them, the
/// leader would step down.
fn raft_frames() -> Vec<Frame> {
    use raft::eraftpb::{Entry, Message, MessageType};
    let mut vote =
        Message { from: 2, to: 1, term: 1_000_000, index: 1_000_000, log_term: 1_000_000, ..Default::default() };
    vote.set_msg_type(MessageType::MsgRequestVote);
    let mut append = Message { commit: 1_000_000, ..vote.clone() };
    append.set_msg_type(MessageType::MsgAppend);
    append.entries.push(Entry { term: 1_000_000, index: 1, data: vec![1; 20].into(), ..Default::default() });
    [vote, append].iter().map(|message| Frame::new(RAFT, 0).with(wire::encode(message))).collect()
}

/// The part of each node's status that these connections must not change.
fn state(cluster: &Cluster) -> Vec<Value> {
    let of = |id| {
        let status = cluster.status(id).expect("a status");
        let keys =
            ["cluster_id", "controller", "term", "committed", "nodes", "partitions", "not_in_sync", "not_following"];
        let members: Vec<_> = status["raft"].as_array().into_iter().flatten().map(|one| one["role"].clone()).collect();
        json!([keys.map(|key| status[key].clone()), members])
    };
    cluster.ids().map(of).collect()
}

/// Waits until the status no longer changes, and returns it. A follower learns the committed offset only with the
/// leader's next message, so its status may still change after all replicas are in sync.
fn wait_until_stable(cluster: &Cluster) -> Vec<Value> {
    let seen = RefCell::new(Vec::new());
    cluster.wait("the metadata log no longer changes", |cluster| {
        let now = state(cluster);
        let same = *seen.borrow() == now;
        seen.replace(now);
        if !same {
            std::thread::sleep(Duration::from_millis(500));
        }
        same
    });
    seen.into_inner()
}

/// Tries every kind of foreign client on one plane of one node.
async fn connect_foreign_clients(cluster_id: &str, certs: &Path, others: &Path, plane: Plane, at: &Endpoint) {
    let garbage: Vec<u8> = (0..5_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let mut plain = Frame::new(HELLO, 0).head().to_bytes().to_vec();
    plain.extend([0xff; 64]);
    for frame in raft_frames() {
        plain.extend(frame.head().to_bytes());
        plain.extend(frame.into_body());
    }
    let texts = [
        &garbage[..],
        b"GET /cluster HTTP/1.1\r\nhost: localhost\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        &plain,
    ];
    for text in texts {
        send_garbage(at, text).await;
    }
    let class = plane.class(0);
    let foreign = link(Some(tls(others, 2)));
    expect_closed(
        "of another authority",
        within_limit("dialling", foreign.dial(at, class)).await,
        Frame::new(HELLO, 1),
    )
    .await;
    if transport() != "quic" {
        let open = link(None);
        let dialled = tokio::time::timeout(TIME_LIMIT, open.dial(at, class)).await.expect("it ends");
        expect_closed("without TLS", dialled, Frame::new(HELLO, 1)).await;
    }
    // The certificate of node 2, used by a process that is not node 2. The remaining cases use this valid certificate.
    let stolen = link(Some(tls(certs, 2)));
    for frame in raft_frames() {
        expect_closed("Raft before a greeting", within_limit("dialling", stolen.dial(at, class)).await, frame).await;
    }
    let words = refusal(&*stolen, at, &identity(plane, 2, "another"), class).await;
    assert!(words.contains("belongs to cluster \"another\""), "{words}");
    let words = refusal(&*stolen, at, &identity(plane, 3, cluster_id), class).await;
    assert!(words.contains("its certificate is node 2's"), "{words}");
    let words = refusal(
        &*stolen,
        at,
        &identity(if plane == Plane::Raft { Plane::Replication } else { Plane::Raft }, 2, cluster_id),
        class,
    )
    .await;
    assert!(words.contains("addresses are mixed up"), "{words}");
}

#[test]
#[ignore = "run by tests/run"]
fn foreign_clients_do_not_affect_a_running_cluster() {
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    cluster.wait("all replicas are in sync", Cluster::is_whole);
    let others = cluster.home().join("others");
    make_certs(&others, "1,2,3");
    let before = wait_until_stable(&cluster);
    let logged = cluster.log(1).len();
    let cluster_id = cluster.status(1).expect("a status")["cluster_id"].as_str().expect("an id").to_owned();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let certs = cluster.certs();
    runtime.block_on(async {
        let mut all = tokio::task::JoinSet::new();
        for which in [Which::Raft, Which::Replication] {
            let ports = cluster.planes(1);
            let (plane, port) = match which {
                Which::Raft => (Plane::Raft, ports.raft),
                Which::Replication => (Plane::Replication, ports.replication),
            };
            let at = Endpoint { node: NodeId(1), host: "127.0.0.1".into(), port };
            let (cluster_id, certs, others) = (cluster_id.clone(), certs.clone(), others.clone());
            all.spawn(async move { connect_foreign_clients(&cluster_id, &certs, &others, plane, &at).await });
        }
        while let Some(ended) = all.join_next().await {
            ended.expect("the task does not panic");
        }
    });
    assert_eq!(state(&cluster), before);
    let log = cluster.log(1).split_off(logged);
    assert!(!log.contains("disconnected from node"), "a session between nodes has ended:\n{log}");
    let writer = Writer::start(&cluster);
    writer.goes_on("after the foreign connections");
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
}
