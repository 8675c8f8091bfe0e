//! Rules about committed records: each offset has one value on all replicas, and the records are durable if the topic
//! requires it.

use super::cluster_state::{ClusterState, Known};
use super::{Rule, Violation, violation};
use crate::facts::{Fact, Replica};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::Topic;
use chronik_core::partition::leader::Durability;
use std::collections::BTreeMap;

/// Below its high watermark, a replica has exactly the committed records.
#[derive(Default)]
pub struct Committed {
    /// The offset up to which a replica's log was compared and has not changed since.
    compared: BTreeMap<(NodeId, LogId), Offset>,
}

impl Rule for Committed {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let (replica, status) = match fact {
            Fact::Stands { replica, status } => (replica, status),
            Fact::Appended { replica, run } => return self.changed(replica, run.base),
            Fact::Cut { replica, from } => return self.changed(replica, *from),
            Fact::Opened { replica, .. } | Fact::Reset { replica, .. } => {
                return self.changed(replica, Offset::ZERO);
            }
            _ => return Ok(()),
        };
        let (Some(content), Some(history)) = (cluster.content(replica), cluster.histories.get(&replica.log)) else {
            return Ok(());
        };
        if cluster.is_unsettled(replica) || history.is_void(status.epoch) {
            return Ok(());
        }
        let watermark = status.high_watermark.min(content.end);
        if watermark > history.end && status.epoch.0 >= 0 {
            return violation(
                "high watermarks stay within the committed records",
                format!(
                    "n{} {} has the high watermark {watermark}, but only {} is committed",
                    replica.node, replica.log, history.end
                ),
            );
        }
        let compared = self.compared.entry((replica.node, replica.log)).or_insert(Offset::ZERO);
        if *compared >= watermark {
            return Ok(());
        }
        for own in content.batches.range(*compared..watermark) {
            if own.next > watermark {
                // The high watermark will pass this batch as a whole.
                *compared = own.base;
                return Ok(());
            }
            if history.batches.get(own.base).is_none_or(|batch| !ClusterState::is_same(own, batch))
                && own.base >= history.start
            {
                return violation(
                    "no offset has two values",
                    format!(
                        "n{} {} has {own:?} below its watermark {watermark}; committed is {:?}",
                        replica.node,
                        replica.log,
                        history.batches.get(own.base)
                    ),
                );
            }
        }
        *compared = watermark;
        Ok(())
    }
}

impl Committed {
    /// The log has changed from this offset on and must be compared again.
    fn changed(&mut self, replica: &Replica, from: Offset) -> Result<(), Violation> {
        if let Some(compared) = self.compared.get_mut(&(replica.node, replica.log)) {
            *compared = from.min(*compared);
        }
        Ok(())
    }
}

/// With `durability=fsync`, a record is durable on all in-sync replicas when it is committed.
pub struct Durable;

impl Rule for Durable {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let Fact::Stands { replica, status } = fact else { return Ok(()) };
        if !status.leads {
            return Ok(());
        }
        let Some((_, upto)) = cluster.just_committed else { return Ok(()) };
        let LogId { topic, partition: number } = replica.log;
        let Some(topic) = cluster.image.as_ref().and_then(|image| image.topic_by_id(topic)) else { return Ok(()) };
        let Some(partition) = topic.partition(number) else { return Ok(()) };
        if topic.config.durability != Durability::Fsync || partition.unsynced {
            return Ok(());
        }
        let others =
            partition.isr.iter().filter(|node| partition.leader_epoch == status.epoch || **node == replica.node);
        for member in others {
            let Some(known) = cluster.replicas.get(&(*member, replica.log)).filter(|known| known.is_open) else {
                continue;
            };
            let registered = cluster.image.as_ref().and_then(|image| image.broker(*member));
            // The disk has lost data after reporting it as durable. No broker can know this yet.
            let had_them = cluster.lost_durable_ends.get(&(*member, replica.log)).is_some_and(|end| *end >= upto);
            let is_untold =
                (known.is_spoiled || had_them) && registered.map(|broker| broker.epoch) == known.opened_under;
            if known.content.durable_end < upto && !is_untold {
                return violation(
                    "committed records are durable on all in-sync replicas",
                    format!(
                        "n{} commits {} up to {upto}, but n{member} is only durable up to {}",
                        replica.node, replica.log, known.content.durable_end
                    ),
                );
            }
        }
        Ok(())
    }
}

/// With `flush.messages`, every in-sync replica has synced the committed records, except for fewer than that number.
pub struct Flushed;

impl Rule for Flushed {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let Fact::Stands { replica, status } = fact else { return Ok(()) };
        let Some((_, upto)) = cluster.just_committed.filter(|_| status.leads) else { return Ok(()) };
        let Some(image) = &cluster.image else { return Ok(()) };
        let Some(partition) = image.partition(replica.log.topic, replica.log.partition) else { return Ok(()) };
        // A leader that does not know its successor yet uses an older in-sync set.
        let counted =
            partition.isr.iter().filter(|node| partition.leader_epoch == status.epoch || **node == replica.node);
        for member in counted {
            let known = cluster.replicas.get(&(*member, replica.log)).filter(|known| known.is_open);
            // A replica with fewer records was restarted since it acknowledged them, and leaves the set.
            let Some(known) = known.filter(|known| !known.is_spoiled && known.content.end >= upto) else { continue };
            // Earlier records may have been counted under the previous setting.
            let Some((messages, _)) = known.flushes.filter(|(_, since)| upto > *since) else { continue };
            if upto.since(known.content.durable_end) >= messages {
                return violation(
                    "committed records are synced according to flush.messages",
                    format!(
                        "n{} commits {} up to {upto}; n{member} has synced it up to {}, and at most {} records may be unsynced",
                        replica.node,
                        replica.log,
                        known.content.durable_end,
                        messages - 1
                    ),
                );
            }
        }
        Ok(())
    }
}

/// Every member of the in-sync set, and every eligible leader replica (KIP-966), has all committed records.
pub struct InSync;

impl Rule for InSync {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        match fact {
            Fact::Stands { replica, status } if status.leads => Self::look(cluster, replica.log),
            // New members may be elected immediately.
            Fact::Applied { index, image, .. } | Fact::Installed { index, image, .. }
                if *index == cluster.image_index =>
            {
                let of = |topic: &Topic| {
                    let (topic, count) = (topic.id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
                    (0..count).map(move |partition| LogId { topic, partition })
                };
                image.topics().flat_map(|topic| of(topic)).try_for_each(|log| Self::look(cluster, log))
            }
            _ => Ok(()),
        }
    }
}

impl InSync {
    fn look(cluster: &ClusterState, log: LogId) -> Result<(), Violation> {
        let (Some(image), Some(history)) = (&cluster.image, cluster.histories.get(&log)) else { return Ok(()) };
        let Some(partition) = image.partition(log.topic, log.partition) else { return Ok(()) };
        if history.reconciled != history.unclean {
            return Ok(());
        }
        // A restarted replica may have lost unsynced data or its disk. It leaves the sets when its broker registers,
        // and has no role before.
        let is_idle = |known: &Known| known.status.is_none_or(|status| status.epoch.0 < 0);
        for member in partition.isr.iter().chain(&partition.elr) {
            let Some(known) = cluster.replicas.get(&(*member, log)).filter(|known| known.is_open) else { continue };
            // Its node may not know of the damage. An election compares its log with the others.
            let is_compared = known.is_spoiled && partition.comparison.unverified.contains(member);
            if is_idle(known) || is_compared {
                continue;
            }
            if known.content.end < history.end {
                return violation(
                    "in-sync replicas have all committed records",
                    format!(
                        "n{member} is in sync or eligible for {log} and ends at {}, but {} is committed: {partition:?}",
                        known.content.end, history.end
                    ),
                );
            }
        }
        Ok(())
    }
}
