//! Keeps deleted topics, and restores them.
//!
//! The partitions of a deleted topic are like those whose brokers have all stopped: they have no leader, and the
//! replicas with all committed records are eligible. A broker that registers with a lost log is no longer eligible. So
//! a restore elects by the usual rules, in a later leader epoch. A running broker reports the logs on its offline
//! disks, and is not elected for them.

use super::{UndoError, erase, has_undo};
use crate::ids::{LeaderEpoch, LogId, NodeId, ProducerId, TopicId};
use crate::metadata::controller::delete_topics::check_guards;
use crate::metadata::controller::draft::Draft;
use crate::metadata::controller::partition_state::Lead;
use crate::metadata::controller::{Decision, PARTITIONS_PER_REQUEST_MAX, partition_limit_message};
use crate::metadata::image::{ConfigResource, Image, Partition, Topic};
use crate::metadata::records::{Record, TopicDeletedRecord};
use crate::metadata::topic_config::Durability;
use crate::metadata::topics::Used;
use crate::metadata::undo::{Restore, Undo};
use crate::time::Timestamp;
use crate::{names, words};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The partitions of all soft-deleted topics. As many as one request can create or restore. A node of a cluster checks
/// their logs at each start.
pub const SOFT_DELETED_PARTITIONS_MAX: usize = PARTITIONS_PER_REQUEST_MAX;
/// The size of their configurations, which are part of each snapshot of the metadata.
pub const SOFT_DELETED_CONFIG_BYTES_MAX: usize = 1 << 20;

impl Used {
    fn fits(self) -> bool {
        self.partitions <= SOFT_DELETED_PARTITIONS_MAX && self.config_bytes <= SOFT_DELETED_CONFIG_BYTES_MAX
    }

    /// Adds a topic if it is within the limits then.
    fn add(&mut self, topic: &Topic, configs: &BTreeMap<String, String>) -> bool {
        let sum = self.with(Self::of(topic, configs));
        if sum.fits() {
            *self = sum;
        }
        sum.fits()
    }
}

/// Changes a decision of [`crate::metadata::controller::delete_topics()`], so that the topics can be restored. Beyond the limits,
/// those that were deleted first are erased.
pub fn soft_delete_topics<R>(image: &Image, decision: Decision<R>, now: Timestamp) -> Decision<R> {
    let (mut draft, mut used) = (Draft::new(image), Used::default());
    for record in decision.records {
        let topic = match &record {
            Record::TopicDeleted(deleted) => deleted.topic_id[..].try_into().ok().map(TopicId),
            _ => None,
        };
        let topic = topic.and_then(|id| image.topic_by_id(id)).filter(|topic| {
            has_undo(topic) && used.add(topic, image.overrides(&ConfigResource::Topic(topic.name.to_string())))
        });
        let Some(topic) = topic else {
            draft.push(record);
            continue;
        };
        draft.push(topic.undo.deleted_at(image, now).to_record(topic.id));
        for (partition, state) in (0..).zip(&topic.partitions) {
            // The default durability may change before the restore.
            let target = Partition { unsynced: state.is_unsynced(&topic.config), ..state.clone() };
            draft.update_from(LogId { topic: topic.id, partition }, target, None, Lead::Keep);
        }
    }
    let mut all = used.with(image.soft_deleted.used());
    for soft_deleted in image.soft_deleted.oldest_first() {
        if used.partitions == 0 || all.fits() {
            break;
        }
        all = all.without(Used::of(&soft_deleted.topic, &soft_deleted.configs));
        draft.push(erase(&soft_deleted.topic));
    }
    draft.decide(decision.reply)
}

/// The record that stores these outcomes, if it changes anything.
pub(super) fn store_outcomes(topic: &Topic, outcomes: &[(ProducerId, bool)]) -> Option<Record> {
    let mut undo = Undo::clone(&topic.undo);
    outcomes.iter().for_each(|(producer, commits)| Arc::make_mut(&mut undo.outcomes).add(*producer, *commits));
    (undo != *topic.undo).then(|| undo.to_record(topic.id))
}

pub(super) fn restore(image: &Image, topic: &Topic, how: Restore, now: Timestamp) -> Result<Vec<Record>, UndoError> {
    let name = topic.name.to_string();
    let key = names::collision_key(&name);
    if let Some(other) = image.topics.with_key(&key).filter(|other| **other != *name) {
        return Err(UndoError::Collides { name, existing: other.to_owned() });
    }
    let mut draft = Draft::new(image);
    if let Some(present) = image.topic(&name) {
        if names::is_registry(&name, present.id) {
            return Err(UndoError::NameOfRegistry(name));
        }
        if !how.replaces {
            return Err(UndoError::NameTaken(name));
        }
        if present.mirror.as_ref().is_some_and(|mirror| mirror.is_in_procedure()) {
            return Err(UndoError::NameOfMirror(name));
        }
        check_guards(image, &name).map_err(UndoError::Guarded)?;
        // The restored topic no longer counts as soft-deleted, so the replaced one may use its part of the limit.
        let mut others = Draft::new(image);
        others.push(erase(topic));
        let deletion = Record::TopicDeleted(TopicDeletedRecord { topic_id: present.id.0.to_vec() });
        let replaced = soft_delete_topics(others.image(), Decision::new(vec![deletion], ()), now);
        replaced.records.into_iter().for_each(|record| draft.push(record));
    }
    if topic.partitions.len() > draft.image().partitions_left() {
        return Err(UndoError::TooManyPartitions(partition_limit_message(draft.image())));
    }
    let mut undo = Undo { deleted: None, ..Undo::clone(&topic.undo) };
    for (partition, state) in (0..).zip(&topic.partitions) {
        undo.state.entry(partition).or_default().restored = Some(state.leader_epoch);
    }
    draft.push(undo.to_record(topic.id));
    // Each partition gets its leader in the next epoch.
    let epochs = topic.partitions.iter().map(|state| LeaderEpoch(state.leader_epoch.0.saturating_add(1)));
    if let Some(mirror) = &topic.mirror {
        draft.push(mirror.restored(epochs, now).to_record(topic.id));
    }
    let (mut incomplete, mut awaited) = (Vec::new(), BTreeSet::new());
    let mut without_disk = BTreeSet::new();
    for (partition, was) in (0..).zip(&topic.partitions) {
        let log = LogId { topic: topic.id, partition };
        let target = with_present_replicas(image, topic, was).ok_or(UndoError::NoReplicas(partition))?;
        let lead = if how.allows_loss { Lead::AnyReplica } else { Lead::Keep };
        draft.update_from(log, target, None, lead);
        let is = draft.image().partition(topic.id, partition);
        let has_clean_leader = is.is_some_and(|is| is.leader.is_some() && is.unclean_epoch == was.unclean_epoch);
        let compares_eligible =
            is.is_some_and(|is| is.comparison.is_pending() && is.elr.iter().any(|node| image.is_active(*node)));
        if !has_clean_leader && !compares_eligible {
            incomplete.push(format!("{name}-{partition}"));
            for node in &was.elr {
                if image.broker(*node).is_some_and(|broker| !broker.fenced && !broker.serves(log)) {
                    without_disk.insert(*node);
                } else {
                    awaited.insert(*node);
                }
            }
        }
    }
    if incomplete.is_empty() || how.allows_loss {
        return Ok(draft.decide(()).records);
    }
    let mut remedies = Vec::new();
    if !awaited.is_empty() {
        remedies.push(format!("Start {}, and repeat the command.", words::nodes(&awaited)));
    }
    if !without_disk.is_empty() {
        remedies.push(format!(
            "The logs on {} are offline, or their disk was given up. If `chronik disk list` shows an offline disk, put it back, and \
             repeat the command.",
            words::nodes(&without_disk)
        ));
    }
    if remedies.is_empty() {
        remedies.push("All replicas may have lost records.".to_owned());
    }
    Err(UndoError::WouldLose { partitions: words::have(&incomplete), remedy: remedies.join(" ") })
}

/// The state that a restored partition starts from: without the nodes that have left the cluster, and with all verified
/// eligible replicas in sync, since nothing was committed without them. `None` if no replica is left.
fn with_present_replicas(image: &Image, topic: &Topic, was: &Partition) -> Option<Partition> {
    let present = |nodes: &[NodeId]| nodes.iter().copied().filter(|node| image.broker(*node).is_some()).collect();
    let mut is = Partition {
        replicas: present(&was.replicas),
        isr: present(&was.elr),
        adding: present(&was.adding),
        removing: present(&was.removing),
        unsynced: was.unsynced && topic.config.durability == Durability::Fsync,
        ..was.clone()
    };
    is.isr.retain(|node| !was.comparison.unverified.contains(node));
    if is.replicas != was.replicas {
        // A reassignment could otherwise end with fewer replicas than it began with.
        is.removing.clear();
    }
    is.replicas.iter().any(|node| !is.adding.contains(node)).then_some(is)
}
