//! The problem of partitions whose elections wait, because replicas [lack](crate::metadata::log_comparison::Comparison::lacking)
//! committed records.

use super::words::{have, nodes, shell_quoted};
use super::{Facts, Kind, Problem};
use crate::ids::NodeId;
use std::collections::BTreeSet;

/// All such partitions.
#[derive(Default)]
pub(super) struct Waiting<'a> {
    partitions: Vec<String>,
    first_topic: Option<&'a str>,
    lacking: BTreeSet<NodeId>,
    unreported: BTreeSet<NodeId>,
}

impl<'a> Waiting<'a> {
    pub fn add(&mut self, partition: String, topic: &'a str, lacking: &BTreeSet<NodeId>, unreported: Vec<NodeId>) {
        self.partitions.push(partition);
        self.first_topic.get_or_insert(topic);
        self.lacking.extend(lacking);
        self.unreported.extend(unreported);
    }

    pub fn problem(&self, facts: &Facts<'_>) -> Option<Problem> {
        let topic = shell_quoted(self.first_topic?);
        let what = format!(
            "{} no leader: committed records are missing on {}, and the election waits for {}, which may have them.",
            have(&self.partitions),
            nodes(&self.lacking),
            nodes(&self.unreported)
        );
        let stopped = BTreeSet::from_iter(self.unreported.iter().copied().filter(|node| facts.is_down(*node)));
        let first_step = if stopped.is_empty() {
            format!("Look at the disks and logs of {}.", nodes(&self.unreported))
        } else {
            format!("Start {}.", nodes(&stopped))
        };
        let todo = format!(
            "{first_step} Only if those logs are lost, run `chronik topic configure {topic} unclean.leader.election.enable=true`, \
             likewise for other topics. The best log of the running replicas then leads, and records may be lost. Set it to \
             false again afterwards."
        );
        Some(Problem::new(Kind::NoLeader, true, what, todo).with_command(&*facts.status_command))
    }
}
