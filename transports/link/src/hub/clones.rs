//! Distinguishes a node that has restarted from a clone of its data directory.
//!
//! Both dial with the directory id of an existing session, from another process. The address of that session decides: after a
//! restart the new process answers there, and beside a clone the former one does. Without an answer, the new process is refused
//! until the session ends by itself.

use super::Hub;
use crate::handshake::{Peer, Plane};
use crate::link::Endpoint;
use crate::session::Session;
use std::sync::Arc;
use std::time::Duration;

/// How long the handshake of the new process waits for the answer at the address: far less than its own limit.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

impl Hub {
    /// The session with another process that has the same data directory.
    pub(super) fn session_of_twin(&self, peer: &Peer) -> Option<Arc<Session>> {
        let is_twin = |live: &Peer| {
            live.directory_id == peer.directory_id
                && live.process != peer.process
                && ![live.process, peer.process].contains(&0)
                && !live.address.is_empty()
        };
        self.session(peer.node).filter(|live| self.own.plane == Plane::Raft && is_twin(&live.peer))
    }

    /// Whether the peer is a clone of a running node. Ends the session with a process that the peer has replaced.
    pub(super) async fn is_clone(&self, peer: &Peer) -> bool {
        let Some(live) = self.session_of_twin(peer) else { return false };
        let Some(at) = Endpoint::parse(peer.node, &live.peer.address) else { return false };
        let found = tokio::select! {
            found = tokio::time::timeout(ANSWER_WITHIN, self.identify(&at)) => found.ok().flatten(),
            () = live.is_over() => None,
        };
        let process = found.map(|found| found.process);
        if process == Some(peer.process) {
            live.end();
            live.is_over().await;
        }
        process == Some(live.peer.process)
    }
}
