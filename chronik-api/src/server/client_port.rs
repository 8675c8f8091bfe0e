//! Checks whether a client listener of this node is unreachable.
//!
//! A node that receives nothing from clients asks two peers to test its advertised addresses. Nodes need not reach these addresses,
//! so a failure counts only if the two reach each other there. A connection alone proves nothing: in a container, `localhost` is the
//! peer itself. The expected node must answer ([`chronik_node::kafka::probe`]).

use crate::config::Config;
use chronik_cluster::quorum::demotion_reasons::OwnDemotionReasons;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Listener;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_core::outlier::Episode;
use chronik_kafka::broker::Broker;
use chronik_node::kafka::admission::Admission;
use chronik_node::kafka::probe;
use chronik_wire::operations::reports::Reach;
use chronik_wire::operations::{ExpectProbe, ProbeListeners};
use futures_util::future::{join, join_all};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// A test begins after this time without a byte from a client, and is repeated while that lasts.
const SILENCE: Duration = Duration::from_secs(2);
const TEST_EVERY: Duration = Duration::from_secs(10);
/// Long enough for one lost packet.
const CONNECT_WITHIN: Duration = Duration::from_millis(1_500);
/// The time for a peer's test and its report.
const REPORT_WITHIN: Duration = probe::EXPECTED_FOR.saturating_add(Duration::from_secs(1));

pub(super) fn serve_operations(broker: &Broker, admission: Arc<Admission>) {
    broker.operations.serve(move |call, ExpectProbe {}| {
        std::future::ready(Ok(admission.probes.expect(call.broker.runtime.identity())))
    });
    broker
        .operations
        .serve(|call, ProbeListeners { node }| async move { Ok(probe_listeners(&call.broker, NodeId(node)).await) });
}

fn listeners_of(broker: &Broker, node: NodeId) -> Vec<Listener> {
    broker.metadata.image().broker(node).map(|it| it.listeners.clone()).unwrap_or_default()
}

async fn connect(listener: &Listener) -> io::Result<TcpStream> {
    timeout(CONNECT_WITHIN, TcpStream::connect((listener.host.as_str(), listener.port))).await?
}

/// Tests the listeners of another node. A late result is left out, since one of the two processes may have been paused.
async fn probe_listeners(broker: &Broker, node: NodeId) -> Vec<(String, Reach)> {
    let until = Instant::now() + probe::EXPECTED_FOR;
    let Some(token) = broker.peers().operate(node, &ExpectProbe {}, CONNECT_WITHIN).await else { return Vec::new() };
    let test = async |listener: Listener| {
        let reach = timeout_at(until, reach(&listener, &token, &broker.config)).await.ok()?;
        (Instant::now() < until).then_some((listener.name, reach))
    };
    join_all(listeners_of(broker, node).into_iter().map(test)).await.into_iter().flatten().collect()
}

async fn reach(listener: &Listener, token: &str, config: &Config) -> Reach {
    let mut socket = match connect(listener).await {
        Ok(socket) => socket,
        // The connection was accepted, such as by a node that turns clients away.
        Err(why) if why.kind() == io::ErrorKind::ConnectionReset => return Reach::Other,
        Err(_) => return Reach::NoConnection,
    };
    if !leads_to_own_port(&socket, config) && probe::send(&mut socket, token).await {
        Reach::Node
    } else {
        Reach::Other
    }
}

/// Whether this process has certainly connected to itself. It would log the token as an invalid request.
fn leads_to_own_port(socket: &TcpStream, config: &Config) -> bool {
    let (Ok(local), Ok(remote)) = (socket.local_addr(), socket.peer_addr()) else { return false };
    let of_clients = config.listeners_with_sections().into_iter().map(|(_, listener)| listener.listen);
    let mut own = of_clients.chain([config.raft.listen.clone(), config.replication.listen.clone()]);
    local.ip() == remote.ip() && own.any(|listen| listen.is_wildcard() && listen.port == remote.port())
}

/// Runs forever.
pub(super) async fn watch(broker: Arc<Broker>, demotion_reasons: Arc<OwnDemotionReasons>, admission: Arc<Admission>) {
    // The second test in a row decides.
    let (mut episode, mut test_at) = (Episode::new(SILENCE), Instant::now() + TEST_EVERY);
    let received = || broker.metrics.received_bytes.get();
    let mut is_suspected = false;
    loop {
        let before = received();
        sleep(SILENCE).await;
        // Clients on this machine may still get through, so only a test clears the demotion reason.
        let is_due = is_suspected || received() == before && test_at <= Instant::now();
        let fault = if is_due { unreached(&broker, &admission).await } else { None };
        if is_due {
            (is_suspected, test_at) = (fault.is_some(), Instant::now() + TEST_EVERY);
        }
        demotion_reasons.observe(DemotionReason::ClientPort, &mut episode, broker.runtime.monotonic(), fault);
    }
}

async fn unreached(broker: &Broker, admission: &Admission) -> Option<String> {
    let (image, own, peers) = (broker.metadata.image(), broker.node, broker.peers());
    let is_fit = |node: &NodeId| *node != own && image.is_active(*node);
    let mut others = image.brokers().keys().copied().filter(is_fit);
    let (one, other, peers) = (others.next()?, others.next()?, &peers);
    let tested =
        |from, to: NodeId| async move { peers.operate(from, &ProbeListeners { node: to.0 }, REPORT_WITHIN).await };

    let count_before = admission.closed_or_delayed.load(Ordering::Relaxed);
    let (by_one, by_other) = join(tested(one, own), tested(other, own)).await;
    // A probe that this node has closed itself looks like the answer of another process.
    let has_closed_or_delayed = admission.closed_or_delayed.load(Ordering::Relaxed) != count_before;
    let is_failure = |reach| reach == Reach::NoConnection || reach == Reach::Other && !has_closed_or_delayed;
    let by_one = by_one?;
    let mut listeners = image.broker(own)?.listeners.clone();
    for found in [&by_one, &by_other?] {
        listeners.retain(|listener| result_for(listener, found).is_some_and(is_failure));
    }
    for (from, to) in [(one, other), (other, one)] {
        listeners.first()?;
        let found = tested(from, to).await?;
        listeners.retain(|listener| result_for(listener, &found) == Some(Reach::Node));
    }

    let listener = listeners.first()?;
    let port = format!("its client port {}:{} (listener {})", listener.host, listener.port, listener.name);
    Some(match result_for(listener, &by_one)? {
        Reach::NoConnection => format!("nodes {one} and {other} cannot connect to {port}"),
        _ => format!("nodes {one} and {other} get no answer from it at {port}: another process has that address"),
    })
}

fn result_for(listener: &Listener, found: &[(String, Reach)]) -> Option<Reach> {
    found.iter().find(|(name, _)| *name == listener.name).map(|(_, reach)| *reach)
}
