//! Builds a decision in several steps. Each step sees the changes of the previous ones.

use super::Decision;
use super::partition_state::{Lead, Loss, choose_leader_and_isr};
use crate::ids::{LogId, NodeId, TopicId};
use crate::metadata::apply::{Change, Delta};
use crate::metadata::image::{Broker, Image, Partition, Topic};
use crate::metadata::records::Record;
use crate::metadata::schema_ids;
use crate::metadata::snapshot::{broker_state_record, partition_record};
use std::collections::BTreeSet;

/// The records of a decision, and the image after applying them.
pub(super) struct Draft {
    image: Image,
    records: Vec<Record>,
    reconfigured: BTreeSet<TopicId>,
}

impl Draft {
    pub fn new(image: &Image) -> Self {
        Draft { image: image.clone(), records: Vec::new(), reconfigured: BTreeSet::new() }
    }

    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Adds a record, even if it cannot be applied. The caller applies all records before they are written, and refuses
    /// the decision with the reason.
    pub fn push(&mut self, record: Record) {
        let (at, mut delta) = (self.image.position().next, Delta::default());
        // A refused record does not change the image.
        let _ = self.image.apply_at(at, &record, &mut delta);
        for change in delta.changes {
            if let Change::TopicConfig(id) = change {
                self.reconfigured.insert(id);
            }
        }
        self.records.push(record);
    }

    /// The topics of `before` whose configuration the records may have changed, in the order of their names.
    pub fn reconfigured<'a>(&self, before: &'a Image) -> Vec<&'a Topic> {
        let mut topics: Vec<&Topic> =
            self.reconfigured.iter().filter_map(|id| Some(&**before.topic_by_id(*id)?)).collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        topics
    }

    /// Changes the state of a broker. Writes no record if the state stays the same.
    pub fn set_state(&mut self, node: NodeId, change: impl FnOnce(&mut Broker)) {
        let Some(was) = self.image.broker(node) else { return };
        let mut is = Broker::clone(was);
        change(&mut is);
        is.offline.sort_unstable();
        is.offline.dedup();
        if is != **was {
            self.push(broker_state_record(&is));
        }
    }

    /// All partitions with a replica on one of these nodes.
    pub fn partitions_on(&self, nodes: &BTreeSet<NodeId>) -> Vec<LogId> {
        if !nodes.iter().any(|node| self.image.topics.has_replicas_on(*node)) {
            return Vec::new();
        }
        self.partitions(|partition| partition.replicas.iter().any(|node| nodes.contains(node)))
    }

    pub fn partitions(&self, which: impl Fn(&Partition) -> bool) -> Vec<LogId> {
        self.image.partitions_where(which)
    }

    /// Updates a partition to the current state of its brokers. Returns whether it has changed.
    pub fn update(&mut self, log: LogId, loss: Option<Loss>, lead: Lead<'_>) -> bool {
        match self.image.partition(log.topic, log.partition).cloned() {
            Some(state) => self.update_from(log, state, loss, lead),
            None => false,
        }
    }

    /// Like [`Draft::update`], but starts from a changed state.
    pub fn update_from(&mut self, log: LogId, target: Partition, loss: Option<Loss>, lead: Lead<'_>) -> bool {
        let Some(next) = choose_leader_and_isr(&self.image, log, target, loss, lead) else { return false };
        if self.image.partition(log.topic, log.partition).is_some_and(|was| was.unclean_epoch != next.unclean_epoch) {
            self.record_data_loss(log);
        }
        self.push(partition_record(log.topic, log.partition, &next));
        true
    }

    /// The partition continues, although it may lack committed records.
    pub fn record_data_loss(&mut self, log: LogId) {
        if self.image.schemas_log() == Some(log) {
            self.push(schema_ids::after_loss(&self.image));
        }
    }

    pub fn update_all(&mut self, nodes: &BTreeSet<NodeId>) {
        for log in self.partitions_on(nodes) {
            self.update(log, None, Lead::Keep);
        }
    }

    pub fn decide<R>(self, reply: R) -> Decision<R> {
        Decision::new(self.records, reply)
    }
}
