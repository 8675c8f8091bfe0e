//! quinn's statistics of a connection, as a [`Path`].

use crate::Held;
use chronik_link::path::{Path, PathSample};
use std::sync::Weak;

#[derive(Debug)]
pub struct ConnectionPath(pub Weak<Held>);

impl Path for ConnectionPath {
    /// Counts the data of all lanes. They share their packets, and a lane may wait long behind those with a higher priority.
    fn arrivals(&self) -> Option<u64> {
        Some(self.0.upgrade()?.0.stats().frame_rx.stream)
    }

    fn sample(&self) -> Option<PathSample> {
        let stats = self.0.upgrade()?.0.stats();
        Some(PathSample {
            round_trip: stats.path.rtt,
            window_bytes: stats.path.cwnd,
            sent_packets: stats.path.sent_packets,
            lost_packets: stats.path.lost_packets,
            sent_bytes: stats.udp_tx.bytes,
            // QUIC sends the content of a lost packet in new ones.
            retransmitted_bytes: stats.path.lost_bytes,
        })
    }
}
