//! What a transport knows about the connection below a lane: whether data arrives, and how well it sends.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

/// The state of a connection, for the direction in which this node sends. The counters begin with the connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PathSample {
    /// The transport's smoothed estimate, which includes the queues of the network.
    pub round_trip: Duration,
    /// The congestion window.
    pub window_bytes: u64,
    /// Includes the packets that were sent again.
    pub sent_packets: u64,
    /// Packets that the transport has taken for lost.
    pub lost_packets: u64,
    pub sent_bytes: u64,
    pub retransmitted_bytes: u64,
}

/// The connection below a lane. Lanes that share a connection return the same `Arc`. It does not keep the connection open.
pub trait Path: Debug + Send + Sync {
    /// A number that changes whenever data of a lane arrives, also a part of a frame. Acknowledgements and keep-alive packets
    /// must not change it. `None` if it is unknown.
    fn arrivals(&self) -> Option<u64>;

    /// `None` if the state is unknown, or if the connection was closed.
    fn sample(&self) -> Option<PathSample>;
}

/// The sum of the connections to one peer, each counted once. The round trip is the shortest one, because that of a connection
/// with little traffic includes delayed acknowledgements.
pub fn total(paths: &[Arc<dyn Path>]) -> Option<PathSample> {
    let is_first = |at: usize, path| !paths[..at].iter().any(|earlier| Arc::ptr_eq(earlier, path));
    let distinct = paths.iter().enumerate().filter(|(at, path)| is_first(*at, path));
    distinct.filter_map(|(_, path)| path.sample()).reduce(|one, other| PathSample {
        round_trip: one.round_trip.min(other.round_trip),
        window_bytes: one.window_bytes + other.window_bytes,
        sent_packets: one.sent_packets + other.sent_packets,
        lost_packets: one.lost_packets + other.lost_packets,
        sent_bytes: one.sent_bytes + other.sent_bytes,
        retransmitted_bytes: one.retransmitted_bytes + other.retransmitted_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Fixed(u64);

    fn sample(round_trip_ms: u64, count: u64) -> PathSample {
        PathSample {
            round_trip: Duration::from_millis(round_trip_ms),
            window_bytes: count,
            sent_packets: 2 * count,
            lost_packets: 3 * count,
            sent_bytes: 4 * count,
            retransmitted_bytes: 5 * count,
        }
    }

    impl Path for Fixed {
        fn arrivals(&self) -> Option<u64> {
            None
        }

        fn sample(&self) -> Option<PathSample> {
            Some(sample(self.0, self.0))
        }
    }

    #[test]
    fn a_connection_that_lanes_share_counts_once() {
        let [shared, other]: [Arc<dyn Path>; 2] = [Arc::new(Fixed(10)), Arc::new(Fixed(3))];
        assert_eq!(total(&[shared.clone(), other, shared]), Some(sample(3, 13)));
        assert_eq!(total(&[]), None);
    }
}
