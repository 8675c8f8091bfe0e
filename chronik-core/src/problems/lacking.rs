//! The problem of partitions whose elections wait, because replicas [lack](crate::metadata::log_comparison::Comparison::lacking)
//! committed records, and that of only copies which continue without some.

use super::remedy::{Needed, TOPICS_MAX};
use super::{Facts, Kind, Problem, Remedy};
use crate::copies::loss::PartitionLoss;
use crate::ids::NodeId;
use crate::words::{have, nodes};
use std::collections::BTreeSet;

/// All such partitions.
#[derive(Default)]
pub(super) struct Waiting {
    partitions: Vec<String>,
    topics: BTreeSet<String>,
    lacking: BTreeSet<NodeId>,
    unreported: BTreeSet<NodeId>,
}

impl Waiting {
    pub fn add(&mut self, partition: String, topic: &str, lacking: &BTreeSet<NodeId>, unreported: Vec<NodeId>) {
        self.partitions.push(partition);
        if self.topics.len() < TOPICS_MAX {
            self.topics.insert(topic.to_owned());
        }
        self.lacking.extend(lacking);
        self.unreported.extend(unreported);
    }

    pub fn problem(&self, facts: &Facts<'_>) -> Option<Problem> {
        if self.partitions.is_empty() {
            return None;
        }
        let what = format!(
            "{} no leader: committed records are missing on {}, and the election waits for {}, which may have them.",
            have(&self.partitions),
            nodes(&self.lacking),
            nodes(&self.unreported)
        );
        let stopped = BTreeSet::from_iter(self.unreported.iter().copied().filter(|node| facts.is_down(*node)));
        let first_step = if stopped.is_empty() {
            Remedy::SolveOther { nodes: self.unreported.clone() }
        } else {
            Remedy::Start { nodes: stopped, needed: Needed::AsReplica }
        };
        let remedies = [first_step, Remedy::ElectUnclean { topics: self.topics.clone() }];
        Some(Problem::with_remedies(Kind::NoLeader, true, what, remedies).with_command(&*facts.status_command))
    }
}

/// One problem for all such partitions of a node. Its log names each.
pub(super) fn of_lost_records(node: NodeId, all: &[PartitionLoss]) -> Option<Problem> {
    let first = all.first()?;
    let names = Vec::from_iter(all.iter().map(|loss| loss.name.clone()));
    let what = format!(
        "{} lost acknowledged records in the storage of node {node}, which has the only copy. {}.",
        have(&names),
        first.in_one_line()
    );
    let advice = "Check that disk. The node's log has the offsets for each partition. If you find the missing files, keep them: \
                  `chronik log dump --records` reads them. Produce again what is needed.";
    let remedies = [Remedy::inspect(advice), Remedy::Scrub];
    Some(Problem::with_remedies(Kind::RecordsLost, false, what, remedies).with_command("chronik cluster scrub"))
}
