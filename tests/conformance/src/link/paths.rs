//! Rules for slow, lossy and blocked paths. Node 1 dials node 2 through the [`Network`], and sends records to it.

use super::network::{FAR, NAMES, NEAR, Network, Shape};
use super::replication::{EventLog, LOG, Replica, progress, records_of};
use super::sessions::with_long_time_out;
use super::{Setup, identity, within_limit};
use chronik_core::ids::{LogId, NodeId};
use chronik_core::partition::follower::CREDIT_BYTES;
use chronik_core::replication::{Event, Message, ReplicationChannel};
use chronik_link::Endpoint;
use chronik_link::handshake::Plane;
use chronik_link::replication::{ReplicationLanes, settings};
use chronik_link::session::Settings;
use std::sync::Arc;
use std::time::{Duration, Instant};

const ROUND_TRIP: Duration = Duration::from_millis(40);
/// The bytes per second of 1 Mbit/s.
const MBIT: u32 = 125_000;

struct Nodes {
    one: Replica,
    two: Replica,
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.one.lanes.stop();
        self.two.lanes.stop();
    }
}

async fn node(setup: &Setup, node: i32, host: &str, settings: Settings) -> Replica {
    let link = (setup.node)(node);
    let incoming = link.listen((NEAR, 0).into()).await.expect("it listens");
    let port = incoming.local_address().expect("it has an address").port();
    let events = Arc::new(EventLog::default());
    let lanes = ReplicationLanes::new(link, identity(node, Plane::Replication, "c"), settings, events.clone());
    lanes.listen(incoming);
    Replica { lanes, events, at: Endpoint { node: NodeId(node), host: host.into(), port } }
}

impl Nodes {
    async fn connect(setup: &Setup, network: &Network, shape: Shape, settings: Settings) -> Self {
        Self::connect_to(&FAR.to_string(), setup, network, shape, settings).await
    }

    async fn connect_to(host: &str, setup: &Setup, network: &Network, shape: Shape, settings: Settings) -> Self {
        let (one, two) = (node(setup, 1, host, settings).await, node(setup, 2, host, settings).await);
        network.shape(two.at.port, shape);
        one.lanes.set_peers(vec![two.at.clone()]);
        for node in [&one, &two] {
            node.events.until(&format!("a session with {host}"), |all| !all.is_empty()).await;
        }
        Self { one, two }
    }

    /// Sends messages of one partition, as many at a time as its credit allows, and waits for them. The session must not end.
    async fn transfer(&self, messages: usize, message_bytes: usize) {
        // A message has two batches.
        let message = records_of(1, &vec![7; message_bytes / 2]);
        let arrived = || {
            let batches = self.two.events.all().into_iter().map(|event| match event {
                Event::Message { message: Message::Records(records), .. } => records.batches.len(),
                Event::Down { .. } => panic!("the session has ended while data was arriving"),
                _ => 0,
            });
            batches.sum::<usize>() / 2
        };
        let (mut sent, window) = (arrived(), CREDIT_BYTES as usize / message_bytes);
        let end = sent + messages;
        let all = async {
            while arrived() < end {
                while sent < end.min(arrived() + window) {
                    self.one.lanes.send(NodeId(2), LOG, message.clone());
                    sent += 1;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        within_limit("all records", all).await;
    }
}

pub async fn a_name_is_reached_at_any_of_its_addresses(setup: &Setup, network: &Network) {
    for name in NAMES {
        let addresses = tokio::net::lookup_host((name, 0)).await.expect("the name is known");
        assert_eq!(addresses.count(), 2, "the addresses of {name}");
        Nodes::connect_to(name, setup, network, Shape::default(), settings(2)).await;
    }
}

pub async fn a_lane_that_loses_its_packets_is_replaced(setup: &Setup, network: &Network) {
    /// Less than the time after which the kernel gives a connection up.
    const NOTICED_WITHIN: Duration = Duration::from_secs(20);
    let nodes = Nodes::connect(setup, network, Shape::default(), settings(2)).await;
    let Nodes { one, two } = &nodes;
    {
        // The connection of the last lane.
        let mut state = network.state();
        state.blocked_port = state.dialling_ports.last().copied();
    }
    let began = Instant::now();
    one.events.until("the end of the session", |all| all.contains(&Event::Down { peer: NodeId(2) })).await;
    assert!(began.elapsed() < NOTICED_WITHIN, "it was noticed after {:?}", began.elapsed());
    let logs = [0, 1].map(|partition| LogId { partition, ..LOG });
    let heard = logs.map(|log| Event::Message { from: NodeId(1), log, message: progress(1) });
    let repeated = async {
        while !heard.iter().all(|event| two.events.all().contains(event)) {
            logs.iter().for_each(|log| one.lanes.send(NodeId(2), *log, progress(1)));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    within_limit("a message on each lane of a new session", repeated).await;
}

pub async fn a_slow_frame_is_no_silence(setup: &Setup, network: &Network) {
    let shape = Shape { bottleneck: Some((3 * MBIT, 60_000)), ..Shape::default() };
    // With one lane, the pings wait behind the frame, which takes more than 5 s.
    let settings = Settings { silence_max: Duration::from_secs(3), ..settings(1) };
    Nodes::connect(setup, network, shape, settings).await.transfer(1, 2_000_000).await;
}

pub async fn losses_are_repaired_and_reported(setup: &Setup, network: &Network) {
    const BYTES: u64 = 1_500_000;
    let shape = Shape { round_trip: ROUND_TRIP, loses_one_of: Some(100), ..Shape::default() };
    let nodes = Nodes::connect(setup, network, shape, with_long_time_out(settings(2))).await;
    let measured = async {
        while nodes.one.lanes.round_trip(NodeId(2)).is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within_limit("the answer to a ping", measured).await;
    nodes.transfer(1, BYTES as usize).await;
    let path = nodes.one.lanes.status()[0].path.expect("the transport reports its path");
    let (packets, dropped) = counts(network);
    let said = format!("{dropped} of {packets} packets were dropped: {path:?}");
    assert!(path.round_trip >= ROUND_TRIP * 9 / 10 && path.window_bytes > 2_000, "{said}");
    assert!((packets * 8 / 10..packets * 12 / 10).contains(&path.sent_packets), "{said}");
    // On a busy machine, a transport also takes late packets for lost.
    assert!((dropped / 2..packets / 4).contains(&path.lost_packets), "{said}");
    assert!((dropped * 500..=path.lost_packets * 1_500).contains(&path.retransmitted_bytes), "{said}");
    assert!((BYTES..BYTES * 3 / 2).contains(&path.sent_bytes), "{said}");
    assert!(nodes.one.lanes.round_trip(NodeId(2)).is_some_and(|time| time >= ROUND_TRIP), "{said}");
}

fn counts(network: &Network) -> (u64, u64) {
    let state = network.state();
    (state.packets, state.dropped)
}

/// RFC 9002, section 7.
pub async fn a_sender_slows_down_at_a_bottleneck(setup: &Setup, network: &Network) {
    const MESSAGE_BYTES: usize = 250_000;
    let (rate, seconds) = (20 * MBIT, 6);
    // The queue is as long as a round trip.
    let queue_bytes = rate / 1_000 * ROUND_TRIP.as_millis() as u32;
    let shape = Shape { bottleneck: Some((rate, queue_bytes)), round_trip: ROUND_TRIP, ..Shape::default() };
    let nodes = Nodes::connect(setup, network, shape, with_long_time_out(settings(2))).await;
    let began = Instant::now();
    nodes.transfer(rate as usize * seconds / MESSAGE_BYTES, MESSAGE_BYTES).await;
    let (filled, (packets, dropped)) = (seconds as f64 / began.elapsed().as_secs_f64(), counts(network));
    let said = format!("{:.0} % of {} Mbit/s, {dropped} of {packets} packets dropped", filled * 100.0, rate / MBIT);
    eprintln!("{}: {said}", (setup.node)(1).name());
    assert!(dropped * 6 < packets, "{said}");
}
