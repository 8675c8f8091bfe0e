//! When the controller [migrates](chronik_core::metadata::migration) the metadata of an earlier release.
//!
//! It waits while a node of an earlier release runs: the operator may have begun a rolling upgrade by mistake. Until then it
//! decides nothing, and it hands its role to such a node if it can.

use super::Node;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::Decision;
use chronik_core::metadata::migration::{MIGRATING, migration};
use chronik_core::metadata::raft::Input;
use chronik_core::time::{Monotonic, PauseDetector};
use chronik_replicas::metadata::writer::DecisionProposal;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::oneshot;

/// The time between two attempts to hand over the controller's role.
const HAND_OVER_EVERY: Duration = Duration::from_secs(2);
/// After a longer pause of this process, it knows nothing of the running nodes.
const GAP_MAX: Duration = Duration::from_secs(1);

/// The state of a controller that has not migrated yet.
pub(super) struct Migration {
    /// Since when no node of an earlier release was seen.
    clear_since: Monotonic,
    hands_over_at: Monotonic,
    pauses: PauseDetector,
}

impl Migration {
    pub(super) fn new(now: Monotonic) -> Self {
        Self { clear_since: now, hands_over_at: now, pauses: PauseDetector::default() }
    }
}

impl Node {
    /// See [`super::QuorumStatus::earlier_releases`].
    pub(super) fn blocking_releases(&self) -> BTreeMap<NodeId, String> {
        if self.image.is_migrated() {
            return BTreeMap::new();
        }
        let mut earlier = self.transport.earlier_releases();
        // Connected ones work with this node, unless the metadata is older than their release.
        earlier.retain(|node, _| self.image.metadata_version() > 0 || !self.transport.is_up(*node));
        earlier
    }

    /// Whether this node is a controller that must not decide anything yet.
    pub(super) fn awaits_migration(&self) -> bool {
        self.controller.as_ref().is_some_and(|state| state.image.metadata_version() > 0 && !state.image.is_migrated())
    }

    pub(super) fn migrate(&mut self) {
        let (now, own) = (self.now(), self.raft.own().node());
        let are_all_up = self.member_nodes(false).into_iter().all(|node| node == own || self.transport.is_up(node));
        // In this order, because sessions begin on other threads.
        let earlier = self.transport.earlier_releases();
        let successor = self.raft.successor_among(&|node| earlier.contains_key(&node) && self.transport.is_up(node));
        let Some(Migration { clear_since, hands_over_at, pauses }) =
            self.controller.as_mut().map(|it| &mut it.migration)
        else {
            return;
        };
        if !pauses.missed(now, GAP_MAX).is_zero() || !earlier.is_empty() {
            *clear_since = now;
            if let Some(to) = successor.filter(|_| *hands_over_at <= now) {
                *hands_over_at = now + HAND_OVER_EVERY;
                tracing::info!(
                    node = to.0,
                    "transferring leadership to node {to}, whose release works with this metadata"
                );
                self.raft.handle(now, Input::TransferLeader { to });
            }
        } else if (are_all_up || *clear_since + self.settings.session <= now)
            && let Some(mut batch) = self.new_batch()
        {
            // A member that has been absent for a session counts as stopped. The next round repeats an entry that fails.
            tracing::info!("{MIGRATING}");
            let decide = |image: &Image| Ok::<_, Infallible>(Decision::new(migration(image), ()));
            batch.take(Box::new(DecisionProposal::new(decide, oneshot::channel().0)));
            self.write_batch(batch);
        }
    }
}
