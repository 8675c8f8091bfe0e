//! The rules for transports between nodes, and for the Raft and replication planes on top of them. A transport's own tests
//! create it and call [`plain`], [`encrypted`] and [`on_bad_paths`].
//!
//! - `frames`: frames on a lane.
//! - `strangers`: connections that must not get a lane.
//! - `renewal`: certificates that are replaced while connections are open.
//! - `sessions`: the beginning and end of sessions. The other end is a test peer that only performs the handshake.
//! - `changes`: links that change their transport.
//! - `members`: data directories and addresses on the Raft plane.
//! - `raft`, `replication`: the messages of the two planes.
//! - `checks`: what the check of all links reports.
//! - `paths`: slow, lossy and blocked paths, which `network` makes.

pub mod authority;
mod changes;
mod checks;
mod frames;
mod members;
mod network;
mod paths;
mod platform;
mod raft;
mod renewal;
mod replication;
mod sessions;
mod strangers;

use authority::Authority;
use bytes::Bytes;
use chronik_core::ids::{NodeId, Offset};
use chronik_link::handshake::{Identity, Plane};
use chronik_link::tls::Tls;
use chronik_link::{Endpoint, Frame, Incoming, Lane, LaneClass, Link};
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

/// The deadline for each step. It is longer than any step takes on a slow machine.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Creates the transport, with TLS or without.
pub type Make = fn(Option<Tls>) -> Arc<dyn Link>;

/// The kind of port that the transport listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Tcp,
    Udp,
}

/// Checks all rules without TLS.
pub async fn plain(make: Make, port: Port) {
    all(&Setup { node: Box::new(move |_| make(None)), strangers: Vec::new(), port, certified: false }).await;
}

/// Checks all rules with TLS, including those about certificates. `or_plain`: the transport also works without TLS.
pub async fn encrypted(make: Make, port: Port, or_plain: bool) {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let mut strangers = vec![
        ("one of another authority", make(Some(theirs.node(1)))),
        ("one whose certificate has expired", make(Some(ours.expired(1)))),
        ("one whose certificate names no node", make(Some(ours.without_node()))),
        ("one whose certificate names two nodes", make(Some(ours.named(&[1, 3])))),
        ("one without a certificate", make(Some(ours.without_certificate()))),
    ];
    if or_plain {
        strangers.push(("one without TLS", make(None)));
    }
    let node = Box::new(move |node| make(Some(ours.node(node))));
    all(&Setup { node, strangers, port, certified: true }).await;
    renewal::files_that_do_not_fit_together_are_not_used(make).await;
    renewal::changes_the_authority_without_losing_a_connection(make).await;
}

/// Checks the rules for bad paths, with TLS. They need a network of their own, so this runs the calling test again in a new
/// namespace: `test` is its full name. Says so and returns if the system does not allow that.
pub async fn on_bad_paths(test: &str, make: Make, port: Port) {
    let Some(network) = network::Network::enter(test) else { return };
    let authority = Authority::new();
    let node = Box::new(move |node| make(Some(authority.node(node))));
    let setup = &Setup { node, strangers: Vec::new(), port, certified: true };
    paths::a_name_is_reached_at_any_of_its_addresses(setup, &network).await;
    paths::a_lane_that_loses_its_packets_is_replaced(setup, &network).await;
    paths::a_slow_frame_is_no_silence(setup, &network).await;
    paths::losses_are_repaired_and_reported(setup, &network).await;
    paths::a_sender_slows_down_at_a_bottleneck(setup, &network).await;
}

/// Checks that lanes leave from the local address that the transport is created with.
pub async fn from_a_local_address(make: fn(Tls, Option<IpAddr>) -> Arc<dyn Link>) {
    let local = IpAddr::from([127, 0, 0, 7]);
    if let Err(why) = UdpSocket::bind((local, 0)) {
        return eprintln!("NOT RUN: this machine lacks the address {local}: {why}");
    }
    let authority = Authority::new();
    let mut incoming = make(authority.node(2), None).listen(loopback()).await.expect("it listens");
    let port = incoming.local_address().expect("it has an address").port();
    let at = Endpoint { node: NodeId(2), host: "127.0.0.1".into(), port };
    let link = make(authority.node(1), Some(local));
    let (_dialled, accepted) = within_limit("a lane", lane(&*link, &at, &mut *incoming)).await;
    assert_eq!(accepted.remote.ip(), local);

    let of_other_family = make(authority.node(1), Some(Ipv6Addr::LOCALHOST.into()));
    let refused = of_other_family.dial(&at, LaneClass::Control).await.err().expect("no lane");
    assert!(format!("{refused:?}").contains("127.0.0.1 has no IPv6 address"), "{refused:?}");
}

struct Setup {
    /// Creates the transport of a node of the cluster.
    node: Box<dyn Fn(i32) -> Arc<dyn Link> + Send + Sync>,
    /// Transports that must be refused, each with a description.
    strangers: Vec<(&'static str, Arc<dyn Link>)>,
    port: Port,
    certified: bool,
}

/// Checks all rules one after the other.
async fn all(setup: &Setup) {
    frames::arrive_complete_and_in_order(setup).await;
    frames::before_the_handshake_are_limited(setup).await;
    frames::above_the_limit_are_refused(setup).await;
    frames::have_an_orderly_end(setup).await;
    frames::block_the_sender_if_not_read(setup).await;
    frames::do_not_block_other_lanes(setup).await;
    strangers::a_lane_names_both_nodes(setup).await;
    strangers::invalid_data_affects_no_other_lane(setup).await;
    strangers::silent_connections_delay_no_other(setup).await;
    strangers::an_unresponsive_node_delays_no_other(setup).await;
    strangers::are_refused(setup).await;
    sessions::begin_with_a_handshake(setup).await;
    sessions::consist_of_all_lanes(setup).await;
    sessions::are_replaced_by_later_ones(setup).await;
    sessions::begin_after_the_previous_end_was_reported(setup).await;
    sessions::end_after_silence(setup).await;
    sessions::are_dialled_again_after_a_panic(setup).await;
    sessions::are_refused_with_a_reason(setup).await;
    changes::of_the_transport_take_turns_and_need_a_probe(setup).await;
    changes::of_the_transport_do_not_follow_from_a_late_start(setup).await;
    changes::of_the_transport_need_a_choice_if_the_fallback_is_forbidden(setup).await;
    checks::report_the_round_trip_without_the_delays_of_the_handshakes(setup).await;
    members::have_one_data_directory(setup).await;
    members::have_one_process(setup).await;
    members::are_found_at_any_address(setup).await;
    raft::messages_arrive_and_peers_reconnect(setup).await;
    raft::an_invalid_message_ends_the_session(setup).await;
    raft::drops_excess_messages_without_waiting(setup).await;
    raft::a_snapshot_does_not_delay_heartbeats(setup).await;
    replication::is_ordered_and_each_session_is_independent(setup).await;
    replication::works_between_nodes_with_different_numbers_of_lanes(setup).await;
    replication::carries_the_requests_of_callers(setup).await;
    replication::connects_many_lanes_to_a_distant_node(setup).await;
    replication::has_lanes_before_the_first_session(setup).await;
    replication::reads_while_its_sends_are_blocked(setup).await;
    replication::ends_the_session_when_too_much_waits(setup).await;
}

async fn within_limit<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(TIME_LIMIT, future).await {
        Ok(done) => done,
        Err(_) => panic!("{what}: not within {TIME_LIMIT:?}"),
    }
}

fn loopback() -> SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

/// A node's listener and its endpoint.
async fn listener(setup: &Setup, node: i32) -> (Box<dyn Incoming>, Endpoint) {
    let incoming = (setup.node)(node).listen(loopback()).await.expect("it listens");
    let port = incoming.local_address().expect("it has an address").port();
    (incoming, Endpoint { node: NodeId(node), host: "127.0.0.1".into(), port })
}

/// Both ends of a lane from node 1 to node 2.
struct Pair {
    dialler: Lane,
    listener: Lane,
    incoming: Box<dyn Incoming>,
    at: Endpoint,
}

async fn pair(setup: &Setup) -> Pair {
    let (mut incoming, at) = listener(setup, 2).await;
    let link = (setup.node)(1);
    let (dialler, listener) = within_limit("a lane", lane(&*link, &at, &mut *incoming)).await;
    Pair { dialler, listener, incoming, at }
}

/// The listener may accept a lane only after the first frame, so one is sent.
async fn lane(link: &dyn Link, at: &Endpoint, incoming: &mut dyn Incoming) -> (Lane, Lane) {
    let dialled = async {
        let mut lane = link.dial(at, LaneClass::Replication(0)).await.expect("it is reached");
        lane.sender.send(&mut VecDeque::from([Frame::new(9, 9)])).await.expect("it is sent");
        lane
    };
    let accepted = async {
        let mut lane = incoming.accept().await.expect("it is accepted");
        assert_eq!(lane.receiver.receive().await.expect("a frame"), Some(Frame::new(9, 9)));
        lane
    };
    let (mut dialler, mut listener) = tokio::join!(dialled, accepted);
    dialler.receiver.set_frame_bytes_max(64 << 20);
    listener.receiver.set_frame_bytes_max(64 << 20);
    (dialler, listener)
}

/// A frame with unique content, its body in parts of these lengths.
fn frame(number: u64, parts: &[usize]) -> Frame {
    let part = |bytes: &usize| {
        let pattern: Vec<u8> = (0..251u64).map(|at| (at * 31 + number) as u8).collect();
        let mut whole = pattern.repeat(bytes / pattern.len() + 1);
        whole.truncate(*bytes);
        Bytes::from(whole)
    };
    let mut frame = Frame::new((number % 200) as u8, number);
    frame.flags = (number % 3) as u8;
    frame.body = parts.iter().map(part).collect();
    frame
}

fn identity(node: i32, plane: Plane, cluster: &str) -> Identity {
    Identity::new(NodeId(node), [node as u8; 16], plane, cluster.into(), Some(Offset(100 + i64::from(node))))
}
