//! The state files of the disks.
//!
//! | State file | Content | Written |
//! |---|---|---|
//! | [`DISKS`] | the disks, and the disks of each replica | when that changes |
//! | [`DISK_COUNTERS`] | the counter of each disk, and whether one has failed | in each round, and at a stop |
//! | [`super::IDENTITY_FILE`], on each further disk | its [`Identity`] | the same, before the counters |

use super::state::State;
use crate::engines::disks::DiskManager;
use crate::engines::state_files::{self, Content, DISK_COUNTERS, DISKS, StateFileStore};
use chronik_core::disks::identity::{Identity, Known};
use chronik_core::disks::{DATA_DIRECTORY, Number};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, TopicId};
use chronik_runtime::lock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

#[derive(Serialize, Deserialize)]
struct StoredIdentity {
    cluster: String,
    node: i32,
    id: String,
    counter: u64,
}

pub(super) fn encode_identity(Identity { cluster, node, id, counter }: Identity) -> io::Result<Vec<u8>> {
    state_files::encode(StoredIdentity { cluster, node: node.0, id, counter })
}

/// `None` if the bytes are damaged, or in a later format.
pub fn decode_identity(bytes: Vec<u8>) -> Option<Identity> {
    match state_files::content(super::IDENTITY_FILE, Ok(bytes)) {
        Ok(Content::Intact(StoredIdentity { cluster, node, id, counter })) => {
            Some(Identity { cluster, node: NodeId(node), id, counter })
        }
        _ => None,
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredCounters {
    /// By the ids of the disks.
    pub counters: BTreeMap<String, u64>,
    /// A disk may have lost unsynced records, so the next registration is not clean.
    pub is_unclean: bool,
}

/// The counters that a data directory has recorded, by the ids of the disks.
pub fn recorded_counters(state_files: &dyn StateFileStore) -> io::Result<BTreeMap<String, u64>> {
    Ok(match state_files::read::<StoredCounters>(state_files, DISK_COUNTERS)? {
        Content::Intact(stored) => stored.counters,
        Content::Missing | Content::Damaged => BTreeMap::new(),
    })
}

/// Whether the list in a data directory names a replica. `None` if there is no intact list.
pub fn lists_replicas(state_files: &dyn StateFileStore) -> Option<bool> {
    let list = state_files::read::<StoredList>(state_files, DISKS).ok()?.intact()?;
    Some(list.entries().any(|(_, entry)| !entry.disks.is_empty()))
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredDisk {
    pub number: Number,
    id: String,
    path: String,
    is_draining: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredList {
    /// With the data directory, so it is never empty.
    pub disks: Vec<StoredDisk>,
    pub last_number: Number,
    pub used_paths: BTreeSet<String>,
    /// By the id of the topic, and the partition.
    pub replicas: BTreeMap<String, BTreeMap<i32, Entry>>,
    /// See [`State::doubts_metadata`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub doubts_metadata: bool,
}

impl StoredList {
    /// The further disks.
    pub fn known(&self, counters: &StoredCounters) -> Vec<Known> {
        let known = |StoredDisk { number, id, path, is_draining }: &StoredDisk| Known {
            number: *number,
            id: id.clone(),
            path: path.clone(),
            counter: counters.counters.get(id).copied(),
            is_draining: *is_draining,
        };
        self.disks.iter().filter(|disk| disk.number != DATA_DIRECTORY).map(known).collect()
    }

    pub(crate) fn is_data_dir_draining(&self) -> bool {
        self.disks.iter().any(|disk| disk.number == DATA_DIRECTORY && disk.is_draining)
    }

    pub fn entries(self) -> impl Iterator<Item = (LogId, Entry)> {
        let topics = self.replicas.into_iter().filter_map(|(topic, all)| Some((topic.parse::<TopicId>().ok()?, all)));
        topics.flat_map(|(topic, all)| all.into_iter().map(move |(partition, it)| (LogId { topic, partition }, it)))
    }
}

/// What is recorded about one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The disks that may have the log with its records. During a move, the target is the last one. A number without a disk
    /// stands for one that was given up.
    pub disks: Vec<Number>,
    /// Its size when it was last open, to find space for it.
    pub bytes: u64,
    /// The disk that an operator has chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered: Option<Number>,
    /// Its log was found on another disk than the recorded one, and the controller has not been told.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_doubted: bool,
    /// Its log is a promoted stale copy. It returns to these disks if another node leads next. Release 0.4.0 ignores
    /// this and the next field, and lets that log follow, as it does with each former log that it uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted_from: Option<Vec<Number>>,
    /// It was given up as an only copy, before this leader epoch. The metadata does not show that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lossy_epoch: Option<i32>,
    /// Its log has all records, and must still get the copy role `serves` with this number: see [`super::takeover`].
    /// Release 0.4.0 ignores this, and leaves that log unused and unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "takeover_mark")]
    pub takeover_number: Option<u64>,
}

/// The entries of all replicas in the built-in engine.
#[derive(Default)]
pub struct ReplicaLocations {
    entries: BTreeMap<LogId, Entry>,
    counts: BTreeMap<Number, usize>,
    counts_of_topics: BTreeMap<(Number, TopicId), usize>,
    /// The number of changes so far, and of those that are durable.
    changes: u64,
    recorded: u64,
    /// The replicas whose logs must not be used before this change is durable.
    awaited: BTreeMap<LogId, u64>,
}

impl ReplicaLocations {
    pub fn iter(&self) -> impl Iterator<Item = (LogId, &Entry)> {
        self.entries.iter().map(|(id, entry)| (*id, entry))
    }

    /// The replicas that may have a log on this disk.
    pub fn on(&self, number: Number) -> impl Iterator<Item = LogId> {
        self.iter().filter(move |(_, entry)| entry.disks.contains(&number)).map(|(id, _)| id)
    }

    pub fn disks(&self, id: LogId) -> &[Number] {
        self.entries.get(&id).map_or(&[], |entry| &entry.disks)
    }

    pub fn bytes(&self, id: LogId) -> u64 {
        self.entries.get(&id).map_or(0, |entry| entry.bytes)
    }

    pub fn ordered(&self, id: LogId) -> Option<Number> {
        self.entries.get(&id)?.ordered
    }

    pub fn is_doubted(&self, id: LogId) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.is_doubted)
    }

    pub fn promoted_from(&self, id: LogId) -> Option<&[Number]> {
        self.entries.get(&id)?.promoted_from.as_deref()
    }

    pub fn lossy_epoch(&self, id: LogId) -> Option<LeaderEpoch> {
        self.entries.get(&id)?.lossy_epoch.map(LeaderEpoch)
    }

    /// The disk and the number of an unfinished takeover.
    pub(super) fn takeover(&self, id: LogId) -> Option<(Number, u64)> {
        let entry = self.entries.get(&id)?;
        let [disk] = entry.disks[..] else { return None };
        Some((disk, entry.takeover_number?))
    }

    pub fn count(&self, number: Number) -> usize {
        self.counts.get(&number).copied().unwrap_or(0)
    }

    pub(crate) fn count_of_topic(&self, number: Number, topic: TopicId) -> usize {
        self.counts_of_topics.get(&(number, topic)).copied().unwrap_or(0)
    }

    /// The list is written in the next round.
    pub(crate) fn record_change(&mut self) {
        self.changes += 1;
    }

    /// Changes an entry. One without a disk and without an order is removed.
    pub fn change(&mut self, id: LogId, change: impl FnOnce(&mut Entry)) {
        let before = self.entries.remove(&id).unwrap_or_default();
        let mut entry = before.clone();
        change(&mut entry);
        if entry.disks.is_empty() && entry.ordered.is_none() {
            entry = Entry::default();
        }
        if entry != before {
            self.record_change();
            for number in &before.disks {
                self.counts.entry(*number).and_modify(|count| *count -= 1);
                if *self.counts_of_topics.entry((*number, id.topic)).and_modify(|count| *count -= 1).or_default() == 0 {
                    self.counts_of_topics.remove(&(*number, id.topic));
                }
            }
            for number in &entry.disks {
                *self.counts.entry(*number).or_default() += 1;
                *self.counts_of_topics.entry((*number, id.topic)).or_default() += 1;
            }
        }
        if entry != Entry::default() {
            self.entries.insert(id, entry);
        }
    }

    /// Like [`Self::change`], but the replica's log is not used before the change is durable.
    pub(in crate::engines) fn change_before_use(&mut self, id: LogId, change: impl FnOnce(&mut Entry)) {
        self.change(id, change);
        self.awaited.insert(id, self.changes);
    }

    /// Returns whether the size has changed. That alone does not make the list due.
    pub(super) fn set_bytes(&mut self, id: LogId, bytes: u64) -> bool {
        self.entries.get_mut(&id).is_some_and(|entry| std::mem::replace(&mut entry.bytes, bytes) != bytes)
    }
}

impl State {
    fn stored_list(&self) -> StoredList {
        let mut replicas = BTreeMap::<TopicId, BTreeMap<i32, Entry>>::new();
        for (id, entry) in self.locations.iter() {
            replicas.entry(id.topic).or_default().insert(id.partition, entry.clone());
        }
        let stored = |Known { number, id, path, is_draining, .. }| StoredDisk { number, id, path, is_draining };
        StoredList {
            disks: self.disks.values().map(|disk| stored(disk.known.clone())).collect(),
            last_number: self.last_number,
            used_paths: self.used_paths.clone(),
            doubts_metadata: self.doubts_metadata,
            replicas: replicas.into_iter().map(|(topic, all)| (topic.to_string(), all)).collect(),
        }
    }
}

impl DiskManager {
    /// Returns when the changes of this replica, or all changes, are durable. Waiting callers share one write.
    pub async fn record(&self, id: Option<LogId>) -> io::Result<()> {
        let Some(disks) = &self.set else { return Ok(()) };
        let is_due = |locations: &ReplicaLocations| match id {
            Some(id) => locations.awaited.get(&id).is_some_and(|change| *change > locations.recorded),
            None => locations.changes > locations.recorded,
        };
        if !is_due(&lock(&disks.state).locations) {
            return Ok(());
        }
        let _guard = disks.writing_list.lock().await;
        let (list, changes) = {
            let state = lock(&disks.state);
            if !is_due(&state.locations) {
                return Ok(());
            }
            (state.stored_list(), state.locations.changes)
        };
        self.state_files.write(DISKS, list).await?;
        let mut state = lock(&disks.state);
        state.has_list = true;
        state.locations.recorded = changes;
        state.locations.awaited.retain(|_, change| *change > changes);
        Ok(())
    }

    /// Records the counters that the disks have stored. The state file follows the list, so it proves that there was
    /// one.
    pub(super) async fn record_counters(&self) -> io::Result<()> {
        let Some(disks) = &self.set else { return Ok(()) };
        let _guard = disks.writing_counters.lock().await;
        let stored = {
            let state = lock(&disks.state);
            if !state.has_list {
                return Ok(());
            }
            let further = state.disks.values().filter(|disk| disk.known.number != DATA_DIRECTORY);
            let counters =
                further.filter_map(|disk| Some((disk.known.id.clone(), disk.stored_counter.max(disk.known.counter)?)));
            StoredCounters { counters: counters.collect(), is_unclean: state.was_unclean || state.has_failed }
        };
        self.state_files.write(DISK_COUNTERS, &stored).await?;
        for disk in lock(&disks.state).disks.values_mut() {
            disk.known.counter = disk.known.counter.max(stored.counters.get(&disk.known.id).copied());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: TopicId = TopicId([7; 16]);

    fn read<T: serde::de::DeserializeOwned>(content: &str) -> T {
        let state_file = format!(r#"{{"format":1,"content":{content}}}"#);
        state_files::content(DISKS, Ok(state_file.into_bytes())).expect("read").intact().expect("intact")
    }

    #[test]
    fn the_state_files_of_format_1_are_read() {
        let identity = br#"{"format":1,"content":{"cluster":"c","node":2,"id":"a","counter":7}}"#;
        let wanted = Identity { cluster: "c".into(), node: NodeId(2), id: "a".into(), counter: 7 };
        assert_eq!(decode_identity(identity.to_vec()), Some(wanted));
        let counters: StoredCounters = read(r#"{"counters":{"a":7},"is_unclean":true}"#);
        let list: StoredList = read(
            r#"{"disks":[{"number":0,"id":"","path":"/data","is_draining":true},
                         {"number":3,"id":"a","path":"/a","is_draining":false}],
                "last_number":3,"used_paths":["/a"],
                "replicas":{"07070707070707070707070707070707":{"4":{"disks":[0,3],"bytes":90,"ordered":3}}}}"#,
        );
        let known = Known { number: 3, id: "a".into(), path: "/a".into(), counter: Some(7), is_draining: false };
        assert_eq!(list.known(&counters), [known]);
        assert!(counters.is_unclean && list.is_data_dir_draining());
        let entry = Entry { disks: vec![0, 3], bytes: 90, ordered: Some(3), ..Entry::default() };
        assert_eq!(Vec::from_iter(list.entries()), [(LogId { topic: TOPIC, partition: 4 }, entry)]);
    }

    #[test]
    fn the_counts_follow_the_entries() {
        let mut locations = ReplicaLocations::default();
        let [first, second] = [0, 1].map(|partition| LogId { topic: TOPIC, partition });
        locations.change(first, |entry| entry.disks = vec![1, 2]);
        locations.change(second, |entry| entry.disks = vec![1]);
        locations.change(first, |entry| entry.disks = vec![2]);
        assert_eq!([1, 2].map(|disk| (locations.count(disk), locations.count_of_topic(disk, TOPIC))), [(1, 1); 2]);
        [first, second].into_iter().for_each(|id| locations.change(id, |entry| entry.disks.clear()));
        assert!(locations.entries.is_empty() && locations.counts_of_topics.is_empty() && locations.count(1) == 0);
    }
}
