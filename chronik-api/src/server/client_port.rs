//! Checks whether a client listener of this node is unreachable.
//!
//! A node that receives nothing from clients asks two peers to connect to its advertised addresses. Nodes need not reach these
//! addresses, so a failure counts only if the two reach each other there.

use chronik_client::operations::TestListeners;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Listener;
use chronik_core::metadata::obstacles::Obstacle;
use chronik_core::vitals::Episode;
use chronik_host::cluster::obstacles::OwnObstacles;
use chronik_host::kafka::broker::Broker;
use futures_util::future::{join, join_all};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// A test begins after this time without a byte from a client, and is repeated while that lasts.
const SILENCE: Duration = Duration::from_secs(2);
const TEST_EVERY: Duration = Duration::from_secs(10);
/// Long enough for one lost packet.
const CONNECT_WITHIN: Duration = Duration::from_millis(1_500);

pub(super) fn serve_operation(broker: &Broker) {
    broker.operations.serve(|call, TestListeners { node }| async move {
        let listeners = call.broker.metadata.image().broker(NodeId(node)).map(|it| it.listeners.clone());
        let test = |Listener { name, host, port }| async move {
            timeout(CONNECT_WITHIN, TcpStream::connect((host, port))).await.ok()?.ok().map(|_| name)
        };
        Ok(join_all(listeners.into_iter().flatten().map(test)).await.into_iter().flatten().collect())
    });
}

/// Runs forever.
pub(super) async fn watch(broker: Arc<Broker>, obstacles: Arc<OwnObstacles>) {
    // The second test in a row decides.
    let (mut episode, mut test_at) = (Episode::new(SILENCE), Instant::now() + TEST_EVERY);
    let received = || broker.metrics.received_bytes.get();
    let mut is_suspected = false;
    loop {
        let before = received();
        sleep(SILENCE).await;
        // Clients on this machine may still get through, so only a test ends the obstacle.
        let is_due = is_suspected || received() == before && test_at <= Instant::now();
        let fault = if is_due { unreached(&broker).await } else { None };
        if is_due {
            (is_suspected, test_at) = (fault.is_some(), Instant::now() + TEST_EVERY);
        }
        obstacles.observe(Obstacle::ClientPort, &mut episode, broker.runtime.monotonic(), fault);
    }
}

async fn unreached(broker: &Broker) -> Option<String> {
    let (image, own, peers) = (broker.metadata.image(), broker.node, broker.peers());
    let is_fit = |node: &NodeId| *node != own && image.is_active(*node) && image.compares_with_peers(*node);
    let mut others = image.brokers().keys().copied().filter(is_fit);
    let (one, other, peers) = (others.next()?, others.next()?, &peers);
    let reached =
        |from, to: NodeId| async move { peers.operate(from, &TestListeners { node: to.0 }, 2 * CONNECT_WITHIN).await };
    let (by_one, by_other) = join(reached(one, own), reached(other, own)).await;
    let (here, mut listeners) = ([by_one?, by_other?].concat(), image.broker(own)?.listeners.clone());
    listeners.retain(|listener| !here.contains(&listener.name));
    for (from, to) in [(one, other), (other, one)] {
        listeners.first()?;
        let there = reached(from, to).await?;
        listeners.retain(|listener| there.contains(&listener.name));
    }
    let Listener { name, host, port } = listeners.first()?;
    Some(format!("nodes {one} and {other} cannot connect to its client port {host}:{port} (listener {name})"))
}
