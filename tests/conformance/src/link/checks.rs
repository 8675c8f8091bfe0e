//! The rule for the check of all links.

use super::replication::{EventLog, replica};
use super::sessions::with_long_time_out;
use super::{Setup, identity, listener, within_limit};
use async_trait::async_trait;
use chronik_link::handshake::Plane;
use chronik_link::replication::{ReplicationLanes, settings};
use chronik_link::{Frame, Incoming, Lane, LaneSender, LinkError};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const DELAY: Duration = Duration::from_millis(200);
/// The answers to the handshake and to the two pings of a probe.
const DELAYED_ANSWERS: u32 = 3;

/// A listener whose lanes are slow at first, as those of a node with many handshakes are.
struct Busy(Box<dyn Incoming>);

#[async_trait]
impl Incoming for Busy {
    fn local_address(&self) -> Result<SocketAddr, LinkError> {
        self.0.local_address()
    }

    async fn accept(&mut self) -> Result<Lane, LinkError> {
        let lane = self.0.accept().await?;
        Ok(Lane { sender: Box::new(SlowAtFirst { sender: lane.sender, sent: 0 }), ..lane })
    }
}

struct SlowAtFirst {
    sender: Box<dyn LaneSender>,
    sent: u32,
}

#[async_trait]
impl LaneSender for SlowAtFirst {
    async fn send(&mut self, frames: &mut VecDeque<Frame>) -> Result<(), LinkError> {
        self.sent += 1;
        if self.sent <= DELAYED_ANSWERS {
            tokio::time::sleep(DELAY).await;
        }
        self.sender.send(frames).await
    }

    async fn finish(&mut self) {
        self.sender.finish().await;
    }
}

pub async fn report_the_round_trip_without_the_delays_of_the_handshakes(setup: &Setup) {
    let settings = with_long_time_out(settings(1));
    let (incoming, at) = listener(setup, 2).await;
    let events = Arc::new(EventLog::default());
    let busy = ReplicationLanes::new((setup.node)(2), identity(2, Plane::Replication, "c"), settings, events);
    busy.listen(Box::new(Busy(incoming)));
    let one = replica(setup, 1, settings).await;
    one.lanes.set_peers(vec![at]);
    one.events.until("a session", |all| !all.is_empty()).await;
    // On a busy machine, a check may run out of time.
    let checks = async {
        loop {
            let (probes, _) = one.lanes.hub().check_links().await;
            if probes.iter().any(|probe| probe.failure.is_empty() && Duration::from_micros(probe.round_trip_us) < DELAY)
            {
                return;
            }
        }
    };
    within_limit("a round trip without the delay", checks).await;
    [busy, one.lanes].iter().for_each(|lanes| lanes.stop());
}
