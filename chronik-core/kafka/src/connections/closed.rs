//! The latest closed connections.
//!
//! Each [`Kind`] has its own queue, so health checks cannot push out refused logins. Within a queue, one address cannot push
//! out all others.

use super::activity::millis;
use chronik_wire::operations::connections::Row;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

/// The length of each queue. All four take less than 3 MB, also with the longest texts.
pub(super) const KEPT_MAX: usize = 200;
/// In a full queue, an address with this many entries replaces its own oldest one.
const OF_ADDRESS_MAX: usize = KEPT_MAX / 4;

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// The client has sent no request, like a health check or a port scanner.
    Silent,
    /// By a limit, by TLS, at the login, or by a node that is cut off.
    Refused,
    /// By an invalid request, a time limit or the network.
    Broken,
    Ordinary,
}

#[derive(Debug)]
pub(super) struct Closed {
    pub peer: SocketAddr,
    pub at: Instant,
    pub row: Row,
}

impl Closed {
    pub fn row(&self, now: Instant) -> Row {
        Row { idle_ms: millis(now.saturating_duration_since(self.at)), ..self.row.clone() }
    }
}

/// One queue for each kind, with the oldest entry first.
#[derive(Debug, Default)]
pub(super) struct Latest([VecDeque<Arc<Closed>>; 4]);

impl Latest {
    pub fn add(&mut self, kind: Kind, closed: Arc<Closed>) {
        let queue = &mut self.0[kind as usize];
        if queue.len() >= KEPT_MAX {
            let is_same = |other: &Arc<Closed>| other.peer.ip() == closed.peer.ip();
            let has_its_share = queue.iter().filter(|other| is_same(other)).count() >= OF_ADDRESS_MAX;
            let oldest = if has_its_share { queue.iter().position(is_same) } else { None };
            queue.remove(oldest.unwrap_or(0));
        }
        queue.push_back(closed);
    }

    pub fn all(&self) -> Vec<Arc<Closed>> {
        self.0.iter().flatten().cloned().collect()
    }
}
