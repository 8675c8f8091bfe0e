//! Rules about consumer groups: each partition has one member per generation, and members continue from the committed
//! offsets.

use super::cluster_state::ClusterState;
use super::{Rule, Violation, violation};
use crate::facts::{ALONE, Fact};
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::names::CONSUMER_OFFSETS;
use std::collections::{BTreeMap, BTreeSet};

/// In a generation each partition is assigned to one member.
#[derive(Default)]
pub struct OneOwner {
    owners: BTreeMap<(i32, LogId), String>,
}

impl Rule for OneOwner {
    fn observe(&mut self, fact: &Fact, _: &ClusterState) -> Result<(), Violation> {
        let Fact::Assigned { generation, member, logs } = fact else { return Ok(()) };
        for log in logs {
            let owner = self.owners.entry((*generation, *log)).or_insert_with(|| member.clone());
            if owner != member {
                return violation(
                    "a partition has one member per generation",
                    format!("{log} is assigned to {owner} and {member} in generation {generation}"),
                );
            }
        }
        Ok(())
    }
}

/// Of the members that the coordinator knows, one reads a partition at a time.
#[derive(Default)]
pub struct OneReader {
    owned: BTreeMap<String, BTreeSet<LogId>>,
    /// The group's members. Others may still read, but cannot commit any more.
    known: BTreeSet<String>,
    /// Members whose assignment is from a former coordinator that does not know its successor yet.
    misled: BTreeSet<String>,
    /// See [`Fact::Unconfirmed`].
    unconfirmed: BTreeSet<(String, LogId)>,
}

impl Rule for OneReader {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        match fact {
            Fact::Members { of, epoch, to, .. } if is_past(cluster, of, *epoch) => {
                self.misled.insert(to.clone());
            }
            Fact::Members { members, .. } => self.known.clone_from(members),
            Fact::Unconfirmed { member, logs } => {
                self.unconfirmed.extend(logs.iter().map(|log| (member.clone(), *log)))
            }
            Fact::Owned { member, logs } if logs.is_empty() => {
                self.unconfirmed.retain(|(of, _)| of != member);
                self.misled.remove(member);
                self.owned.remove(member);
            }
            Fact::Owned { member, logs } => {
                self.unconfirmed.retain(|(of, log)| of != member || logs.contains(log));
                self.owned.insert(member.clone(), logs.clone());
                let is_sure = |member: &String, log: &LogId| !self.unconfirmed.contains(&(member.clone(), *log));
                let counts = |member: &String| self.known.contains(member) && !self.misled.contains(member);
                let others = self.owned.iter().filter(|(other, _)| *other != member && counts(other));
                let mut shared =
                    others.flat_map(|(other, theirs)| theirs.intersection(logs).map(move |log| (other, log)));
                if let Some((other, log)) =
                    shared.find(|(other, log)| counts(member) && is_sure(member, log) && is_sure(other, log))
                {
                    let what = format!("{member} begins to read {log}, which {other} still reads");
                    return violation("a partition has one reader", what);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Committed offsets never go back, and fetches return the last one.
#[derive(Default)]
pub struct CommittedOffsets {
    /// How far members have read each log.
    read: BTreeMap<LogId, Offset>,
    /// The last acknowledged offset of each log.
    known: BTreeMap<LogId, Offset>,
    generation: i32,
}

/// Whether another replica leads the coordinator's partition in a later epoch, which this coordinator does not know
/// yet. The offsets that it returns may be old, and those that it writes are never committed.
fn is_past(cluster: &ClusterState, of: &LogId, epoch: LeaderEpoch) -> bool {
    let newest = cluster.image.as_ref().and_then(|image| image.partition(of.topic, of.partition));
    newest.is_none_or(|partition| partition.leader_epoch != epoch)
}

impl Rule for CommittedOffsets {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let log = match fact {
            Fact::OffsetSent { log, offset } => {
                let read = self.read.entry(*log).or_insert(*offset);
                *read = (*read).max(*offset);
                return Ok(());
            }
            Fact::OffsetCommitted { log, .. } | Fact::OffsetFetched { log, .. } => log,
            _ => return Ok(()),
        };
        // If the topic may lose records, consumers may have to go back.
        let may_go_back = cluster.histories.get(log).is_some_and(|history| history.unclean.is_some());
        let is_there = cluster.image.as_ref().is_some_and(|image| image.partition(log.topic, log.partition).is_some());
        match fact {
            Fact::OffsetCommitted { of, epoch, offset, .. } if is_past(cluster, of, *epoch) => {
                // The offset was stored before the change of leaders and is acknowledged now because the coordinator
                // was paused. The group may have continued since.
                let known = self.known.entry(*log).or_insert(*offset);
                *known = (*known).max(*offset);
            }
            Fact::OffsetCommitted { generation, offset, .. } => {
                if *generation >= 0 && *generation < self.generation {
                    return violation(
                        "only the current generation commits offsets",
                        format!("{log}: generation {generation} commits {offset} after {} did", self.generation),
                    );
                }
                self.generation = self.generation.max(*generation);
                let known = self.known.insert(*log, *offset);
                if known.is_some_and(|known| known > *offset) && !may_go_back {
                    return violation(
                        "committed offsets never go back",
                        format!("{log}: {offset} is committed after {known:?}"),
                    );
                }
            }
            Fact::OffsetFetched { of, epoch, offset, .. } => {
                let read = self.read.get(log).copied().unwrap_or(Offset::ZERO);
                if offset.is_some_and(|offset| offset > read.0) {
                    return violation(
                        "members skip no records",
                        format!("{log}: {offset:?} is returned, but no member has read further than {read}"),
                    );
                }
                if is_past(cluster, of, *epoch) || may_go_back || !is_there {
                    return Ok(());
                }
                let Some(known) = self.known.get(log) else { return Ok(()) };
                if offset.is_none_or(|offset| offset < known.0) {
                    return violation(
                        "fetches return the last committed offset",
                        format!("{log}: {offset:?} is returned, but {known} is committed"),
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// `__consumer_offsets` has as many replicas as configured from its creation on, unless the cluster grows from one broker.
#[derive(Default)]
pub struct EnoughReplicas {
    /// There is nothing to check any more.
    is_settled: bool,
    /// Metadata from after a recovery has been applied.
    is_recovered: bool,
}

/// The configured number, in the simulation.
const OFFSETS_REPLICAS: usize = 3;

impl Rule for EnoughReplicas {
    fn observe(&mut self, fact: &Fact, _: &ClusterState) -> Result<(), Violation> {
        let Fact::Applied { image, term, .. } = fact else { return Ok(()) };
        self.is_settled |= *term == ALONE;
        if !self.is_recovered && image.history().generation > 0 {
            self.is_recovered = true;
            // A recovery gives up the replicas of the lost nodes, also of a topic whose creation no node had applied.
            self.is_settled |= image.topic(CONSUMER_OFFSETS).is_some();
        }
        let Some(topic) = image.topic(CONSUMER_OFFSETS).filter(|_| !self.is_settled) else { return Ok(()) };
        // Later an operator may reassign its partitions.
        self.is_settled = true;
        let few = topic.partitions.iter().find(|partition| partition.replicas.len() < OFFSETS_REPLICAS);
        match few {
            Some(few) => {
                violation("groups are stored on enough brokers", format!("a new partition is on {:?}", few.replicas))
            }
            None => Ok(()),
        }
    }
}
