//! Chooses the offsets at which a backup ends.
//!
//! **Transactions.** The ends are read while no commit is under way. Each transaction then either has its commit markers below
//! the ends of all its partitions, or has none there, and a restore aborts it. The coordinators store a commit before they
//! write its first marker, and its completion after the last one. So `__transaction_state` proves that there was no commit:
//! none is incomplete before the ends are read, and none was stored afterwards. The brokers delay commits meanwhile, or a busy
//! cluster would never have such a moment.
//!
//! **Groups.** The ends of their topics are read first. So no group has an offset beyond the end of its partition, or has
//! passed records whose results the backup lacks.
//!
//! **Schemas.** The end of their topic is read last. So the backup has the schema of each of its records.
//!
//! **Metadata.** It is read before and after the ends, and must have the same partitions and leaders both times.

use crate::BackupError;
use crate::source::{self, Offsets, View};
use chronik_client::fetcher::{Position, batches, not_now};
use chronik_client::leaders::{Led, by_leader};
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, check};
use chronik_core::batch::{Batch, Records};
use chronik_core::ids::LogId;
use chronik_core::metadata::backup::is_backed_up;
use chronik_core::names::{SCHEMAS, TRANSACTION_STATE, is_internal};
use chronik_core::txn::{State, records};
use chronik_kafka::commit_hold::HOLD_MAX;
use chronik_proto_kafka::ErrorCode;
use chronik_wire::printable;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long commits are delayed in the hope that those under way end. They usually take milliseconds.
const WAIT_MAX: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// The topics whose ends are read together, in this order.
const ORDER: [fn(&str) -> bool; 3] = [
    |topic| is_backed_up(topic) && is_internal(topic),
    |topic| !is_internal(topic) && topic != SCHEMAS,
    |topic| topic == SCHEMAS,
];

/// The offsets of all partitions of a backup, and their metadata.
pub struct Cut {
    pub view: View,
    pub starts: Offsets,
    pub ends: Offsets,
    /// The last stable offsets from before the ends were read. Empty if the cut is not consistent.
    pub stable: Offsets,
}

impl Cut {
    /// The current offsets, which need not be consistent.
    pub fn anywhere(client: &mut Client, view: View) -> Result<Self, BackupError> {
        let partitions = view.of(is_backed_up);
        let starts = source::offsets(client, &partitions, EARLIEST)?;
        let ends = source::offsets(client, &partitions, LATEST)?;
        Ok(Self { view, starts, ends, stable: Offsets::new() })
    }

    /// Consistent offsets. Fails with a transient error if something has interfered.
    pub fn consistent(client: &mut Client, before: &View) -> Result<Self, BackupError> {
        let starts = source::offsets(client, &before.of(is_backed_up), EARLIEST)?;
        let stable = source::offsets_in(client, &before.of(|it| !is_internal(it)), LATEST, Isolation::ReadCommitted)?;
        let mut commits = Commits::new(client, before.of(|topic| topic == TRANSACTION_STATE))?;
        // Most of it is read before commits wait.
        commits.catch_up(client)?;
        let coordinators: BTreeSet<i32> = commits.partitions.iter().map(|partition| partition.leader).collect();
        let held = coordinators.iter().try_for_each(|node| source::hold_commits(client, *node, HOLD_MAX));
        let ends = held.and_then(|()| ends_between_commits(client, before, &mut commits));
        for node in coordinators {
            let _ends_by_itself = source::hold_commits(client, node, Duration::ZERO);
        }
        let (ends, view) = (ends?, View::take(client, &before.selection)?);
        if view.partitions != before.partitions {
            return Err(interfered("topics or leaders have changed meanwhile".into()).into());
        }
        Ok(Self { view, starts, ends, stable })
    }
}

fn interfered(why: String) -> ClientError {
    not_now("reading the ends of all partitions".into(), why)
}

fn ends_between_commits(client: &mut Client, view: &View, commits: &mut Commits<'_>) -> Result<Offsets, ClientError> {
    let began = Instant::now();
    let mut ends = None;
    loop {
        let has_new = commits.catch_up(client)?;
        if let Some(ends) = ends.take().filter(|_| !has_new) {
            return Ok(ends);
        }
        let incomplete = commits.incomplete.first();
        if began.elapsed() >= WAIT_MAX && (has_new || incomplete.is_some()) {
            return Err(interfered(match incomplete {
                Some(id) => format!(
                    "the commit of transactional id {} does not end. `chronik transaction describe` shows its partitions",
                    printable(id)
                ),
                None => "transactions were committed meanwhile".into(),
            }));
        }
        if incomplete.is_some() {
            std::thread::sleep(LOOK_EVERY);
            continue;
        }
        let mut all = Offsets::new();
        for is_due in ORDER {
            all.extend(source::offsets(client, &view.of(is_due), LATEST)?);
        }
        ends = Some(all);
    }
}

/// Follows `__transaction_state`.
struct Commits<'a> {
    partitions: Vec<&'a Led>,
    positions: BTreeMap<LogId, i64>,
    /// The transactional ids whose commit is stored and not complete.
    incomplete: BTreeSet<String>,
}

impl<'a> Commits<'a> {
    fn new(client: &mut Client, partitions: Vec<&'a Led>) -> Result<Self, ClientError> {
        let positions = source::offsets(client, &partitions, EARLIEST)?;
        Ok(Self { partitions, positions, incomplete: BTreeSet::new() })
    }

    /// Reads at least up to the current ends. Returns whether there was a commit.
    fn catch_up(&mut self, client: &mut Client) -> Result<bool, ClientError> {
        let ends = source::offsets(client, &self.partitions, LATEST)?;
        let mut has_commits = false;
        for mut left in by_leader(self.partitions.iter().copied()).into_values() {
            loop {
                left.retain(|partition| self.positions[&partition.id] < ends[&partition.id]);
                let Some(first) = left.first().copied() else { break };
                let from = self.positions[&first.id];
                let at =
                    |partition: &&'a Led| Position { partition, offset: self.positions[&partition.id], last_epoch: -1 };
                let fetched = source::fetch(client, left.iter().map(at))?;
                let is_throttled = fetched.is_empty();
                for (partition, data) in fetched {
                    let unreadable = |why: String| not_now(format!("reading {partition}"), why);
                    if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
                        return Err(unreadable("its records were replaced meanwhile".into()));
                    }
                    check(data.error_code, None, || format!("reading {partition}"))?;
                    for batch in batches(data.records.as_ref()) {
                        let batch = batch.map_err(unreadable)?;
                        has_commits |= self.add_batch(&batch).map_err(unreadable)?;
                        self.positions.insert(partition.id, batch.header.next_offset().0);
                    }
                }
                if !is_throttled && self.positions[&first.id] <= from {
                    return Err(not_now(format!("reading {first}"), "the broker sends no records"));
                }
            }
        }
        Ok(has_commits)
    }

    /// Returns whether the batch has a commit.
    fn add_batch(&mut self, batch: &Batch) -> Result<bool, String> {
        let mut has_commits = false;
        for record in Records::new(&batch.records) {
            let record = record.map_err(|why| why.to_string())?;
            let shared = |bytes| batch.records.slice_ref(bytes);
            let decoded = records::decode(record.key.map(shared).unwrap_or_default(), record.value.map(shared));
            let (id, transaction) = decoded.map_err(|why| why.to_string())?;
            if transaction.is_some_and(|transaction| transaction.state == State::PrepareCommit) {
                self.incomplete.insert(id);
                has_commits = true;
            } else {
                self.incomplete.remove(&id);
            }
        }
        Ok(has_commits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::names::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};

    #[test]
    fn the_ends_of_groups_are_read_before_those_of_records_and_that_of_schemas_after_them() {
        let turns = |topic| (0..ORDER.len()).filter(|turn| ORDER[*turn](topic)).collect::<Vec<_>>();
        let topics = [TRANSACTION_STATE, CONSUMER_OFFSETS, SHARE_GROUP_STATE, "_schemas", SCHEMAS];
        assert_eq!(topics.map(turns), [vec![], vec![0], vec![0], vec![1], vec![2]]);
    }
}
