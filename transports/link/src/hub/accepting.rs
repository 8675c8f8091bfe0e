//! Accepts peers that dial, with a separate task for each lane.

use super::{Hub, probing};
use crate::handshake::{self, HandshakeError, Peer, Place, Plane};
use crate::link::{Incoming, Lane};
use crate::{lock, running_time};
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// Maximum number of concurrent handshakes.
const HANDSHAKES_MAX: usize = 64;

/// The lanes of a session that is not complete yet.
pub(super) struct IncompleteSession {
    peer: Peer,
    lanes_wanted: u32,
    lanes: BTreeMap<u32, Lane>,
}

/// Accepts lanes as long as the hub exists.
pub(super) async fn listen(hub: Weak<Hub>, incoming: &mut dyn Incoming) {
    let slots = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let lane = match incoming.accept().await {
            Ok(lane) => lane,
            Err(why) => {
                tracing::debug!(error = &why as &dyn std::error::Error, "a connection between nodes was not accepted");
                // Whatever the cause, an immediate retry could use all processor time.
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            }
        };
        // Limits concurrent handshakes; each one has a time limit.
        let Ok(slot) = slots.clone().acquire_owned().await else { return };
        let Some(hub) = hub.upgrade() else { return };
        tokio::spawn(async move {
            let remote = lane.remote;
            if let Err(why) = hub.in_time(hub.answer(lane)).await {
                tracing::warn!(plane = hub.own.plane.name(), %remote, "refused a connection from another node: {}", with_causes(&why));
                if let HandshakeError::RefusedPeer { node, words } = why {
                    hub.record_refusal(node, words);
                }
            }
            drop(slot);
        });
    }
}

impl Hub {
    async fn answer(&self, mut lane: Lane) -> Result<(), HandshakeError> {
        self.check_encryption(&lane)?;
        let transport = lane.transport;
        let admits = |peer: &Peer, place: Place| self.check_session(peer, place, transport);
        let (hello, sender) = handshake::receive_hello(&mut lane, &self.own).await?;
        let is_clone = match &sender {
            Some(sender) => self.is_clone(sender).await,
            None => false,
        };
        let (peer, place) = handshake::welcome(&mut lane, &self.own, hello, is_clone, admits).await?;
        if place.is_probe {
            probing::answer(lane).await;
            return Ok(());
        }
        let key = (peer.node, place.session);
        let complete = {
            let mut incomplete = lock(&self.incomplete);
            let one = incomplete.entry(key).or_insert_with(|| {
                self.runtime.spawn(drop_incomplete(self.me.clone(), key, self.settings.handshake_within));
                IncompleteSession { peer: peer.clone(), lanes_wanted: place.lanes, lanes: BTreeMap::new() }
            });
            if one.peer != peer || one.lanes_wanted != place.lanes {
                return Err(HandshakeError::Refused("lanes of one session say different things".into()));
            }
            one.lanes.insert(place.lane, lane);
            if one.lanes.len() == place.lanes as usize { incomplete.remove(&key) } else { None }
        };
        if let Some(IncompleteSession { peer, lanes, .. }) = complete {
            self.establish(peer, place.session, lanes.into_values().collect()).await;
        }
        Ok(())
    }

    fn check_session(&self, peer: &Peer, place: Place, transport: &str) -> Result<(), String> {
        // Each lane of Raft has its purpose. Those of replication are equal, so the node that dials chooses their number.
        if self.own.plane == Plane::Raft && place.lanes != self.settings.lanes {
            let (theirs, ours) = (place.lanes, self.settings.lanes);
            let plane = self.own.plane.name();
            return Err(format!(
                "{plane}.lanes gives {theirs} on node {}, and {ours} on node {}",
                peer.node, self.own.node
            ));
        }
        // A probe carries no data, and `chronik cluster check-links` tests all transports.
        if !place.is_probe {
            self.check_fallback(peer.node, transport)?;
        }
        // A peer may have some abandoned attempts, but not this many.
        if lock(&self.incomplete).len() > HANDSHAKES_MAX {
            return Err("too many sessions are half made".into());
        }
        self.admits(peer)
    }

    /// Without the fallback, a link may use the transport of its rule, or the one that it has had last. It may also use that of the
    /// file, because a node that starts does not know the rules yet.
    fn check_fallback(&self, peer: NodeId, transport: &str) -> Result<(), String> {
        if self.settings.falls_back {
            return Ok(());
        }
        let chosen = self.chosen_transport(peer);
        if [chosen, self.transport_to(peer), self.configured].contains(&transport) {
            return Ok(());
        }
        let plane = self.own.plane.name();
        Err(format!(
            "node {} uses {chosen} and refuses {transport}, because its {plane}.fallback is false: choose the same transport on both \
             nodes, and let it through the firewall",
            self.own.node
        ))
    }

    /// Records the reason for a refusal: the peer may be unreachable for the same reason. Ignored if there is a
    /// session, since the refused node is then a different one.
    fn record_refusal(&self, node: NodeId, words: String) {
        let mut peers = self.peers();
        if peers.live.contains_key(&node) {
            return;
        }
        if let Some(dialled) = peers.dialled.get_mut(&node) {
            dialled.refusal = Some((Instant::now(), words));
        }
    }
}

/// Drops the lanes of a session that is not complete after the time limit.
async fn drop_incomplete(hub: Weak<Hub>, key: (NodeId, u64), after: Duration) {
    running_time::sleep(after).await;
    if let Some(hub) = hub.upgrade() {
        lock(&hub.incomplete).remove(&key);
    }
}
