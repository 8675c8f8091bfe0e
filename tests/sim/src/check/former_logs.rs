//! The rule that the log of a former replica never becomes a new one.

use super::cluster_state::ClusterState;
use super::{Rule, Violation, violation};
use crate::facts::Fact;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use chronik_core::metadata::Image;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A replica that a reassignment adds begins with an empty log, once logs have identities.
#[derive(Default)]
pub struct NewReplicas {
    image: Option<Arc<Image>>,
    /// The logs that still exist, each with the leader epoch that began with the removal of its replica.
    former: BTreeMap<(NodeId, LogId), LeaderEpoch>,
}

impl Rule for NewReplicas {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let Some(image) = &cluster.image else { return Ok(()) };
        match fact {
            Fact::Applied { .. } | Fact::Installed { .. } => {
                let before = self.image.replace(image.clone()).filter(|before| !Arc::ptr_eq(before, image));
                let Some(before) = before else { return Ok(()) };
                for (node, log) in cluster.replicas.keys().copied() {
                    if let Some(is) = image.partition(log.topic, log.partition)
                        && !is.replicas.contains(&node)
                        && before.replica_of(node, log).is_some()
                    {
                        self.former.entry((node, log)).or_insert(is.leader_epoch);
                    }
                }
            }
            Fact::Deleted { replica } | Fact::Opened { replica, end: Offset::ZERO, .. } => {
                self.former.remove(&(replica.node, replica.log));
            }
            Fact::Ended { node, disk: true, .. } => self.former.retain(|(of, _), _| of != node),
            Fact::Stands { replica, status } => {
                let (node, log) = (replica.node, replica.log);
                let has_returned = self.former.get(&(node, log)).is_some_and(|removed| status.epoch >= *removed);
                // Without log identities a node may keep the log, which is then that of the new replica.
                if has_returned && self.former.remove(&(node, log)).is_some() && image.is_new_replica(node, log) {
                    let what = format!("n{node} uses its former log of {log}, which ends at {}", status.log_end);
                    return violation("a new replica begins with an empty log", what);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
