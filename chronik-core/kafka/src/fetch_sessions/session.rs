//! One fetch session: its partitions in their order, and which of them the next fetch must read.
//!
//! **Invariant.** Each partition is due, or its replica reports its next change to the session's [`Watch`], with the
//! partition's number in the fetch order as the key. Only a completed fetch ends being due, so a cancelled one loses no
//! change.

use super::{PartitionResult, Target, TopicRef};
use crate::handler::Call;
use chronik_core::metadata::Position;
use chronik_core::time::Timestamp;
use chronik_replicas::partitions::watch::Watch;
use chronik_runtime::identity::Identity;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// What the result for a partition depends on, besides its replica and the consumer's position.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct View {
    pub metadata: Position,
    pub connection: u64,
    pub identity: Arc<Identity>,
    pub version: i16,
    pub read_committed: bool,
    pub rack: String,
}

impl View {
    pub fn of(call: &Call, read_committed: bool, rack: String) -> Self {
        Self {
            metadata: call.broker.metadata.image().position(),
            connection: call.context.connection.number,
            identity: call.context.identity.clone(),
            version: call.version(),
            read_committed,
            rack,
        }
    }
}

struct Entry {
    target: Target,
    last_sent: Option<(i64, i64)>,
}

pub(crate) struct Session {
    /// The epoch of the next request.
    pub epoch: i32,
    pub watch: Arc<Watch>,
    pub(super) by_topic_id: bool,
    pub(super) created: Timestamp,
    pub(super) last_used: Timestamp,
    /// By their numbers in the fetch order, which only grow.
    entries: BTreeMap<u64, Entry>,
    ranks: HashMap<(TopicRef, i32), u64>,
    last_rank: u64,
    due: BTreeSet<u64>,
    /// The view in which the other partitions were idle.
    view: Option<View>,
}

impl Session {
    pub(super) fn new(by_topic_id: bool, now: Timestamp) -> Self {
        Self {
            epoch: 1,
            watch: Arc::default(),
            by_topic_id,
            created: now,
            last_used: now,
            entries: BTreeMap::new(),
            ranks: HashMap::new(),
            last_rank: 0,
            due: BTreeSet::new(),
            view: None,
        }
    }

    pub fn partitions(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn want(&mut self, target: Target) {
        let rank = *self.ranks.entry((target.topic.clone(), target.partition)).or_insert(self.last_rank + 1);
        self.last_rank = self.last_rank.max(rank);
        let wanted = target.wanted;
        self.entries.entry(rank).or_insert(Entry { target, last_sent: None }).target.wanted = wanted;
        self.due.insert(rank);
    }

    pub(super) fn forget(&mut self, key: &(TopicRef, i32)) {
        if let Some(rank) = self.ranks.remove(key) {
            self.entries.remove(&rank);
            self.due.remove(&rank);
        }
    }

    #[cfg(test)]
    pub(super) fn rank_of(&self, target: &Target) -> Option<u64> {
        self.ranks.get(&(target.topic.clone(), target.partition)).copied()
    }

    /// The partitions whose replicas have changed become due. Returns their numbers in the fetch order.
    pub fn take_changes(&mut self) -> Vec<u64> {
        let mut changed = self.watch.take();
        changed.retain(|rank| self.entries.contains_key(rank));
        self.due.extend(&changed);
        changed
    }

    /// In another view, all partitions become due.
    pub(crate) fn set_view(&mut self, view: &View) {
        if self.view.as_ref() != Some(view) {
            self.view = Some(view.clone());
            self.due = self.entries.keys().copied().collect();
        }
    }

    /// The partitions to read, in their order.
    pub fn due(&self) -> impl Iterator<Item = (u64, &Target)> {
        self.due.iter().filter_map(|rank| Some((*rank, self.target(*rank)?)))
    }

    pub fn target(&self, rank: u64) -> Option<&Target> {
        self.entries.get(&rank).map(|entry| &entry.target)
    }

    /// Stores a result. Returns whether an incremental response must contain it.
    pub(crate) fn record_result(&mut self, rank: u64, result: PartitionResult) -> bool {
        let offsets = Some((result.high_watermark, result.log_start));
        let entry = self.entries.get_mut(&rank);
        entry.is_none_or(|entry| std::mem::replace(&mut entry.last_sent, offsets) != offsets) || result.must_send
    }

    /// Moves a partition to the end of the order. It stays due.
    pub(crate) fn move_to_end(&mut self, rank: u64) {
        let Some(entry) = self.entries.remove(&rank) else { return };
        self.due.remove(&rank);
        self.last_rank += 1;
        self.ranks.insert((entry.target.topic.clone(), entry.target.partition), self.last_rank);
        self.entries.insert(self.last_rank, entry);
        self.due.insert(self.last_rank);
    }

    /// The partition has nothing for the consumer, and its replica is watched.
    pub(crate) fn set_idle(&mut self, rank: u64) {
        self.due.remove(&rank);
    }
}
