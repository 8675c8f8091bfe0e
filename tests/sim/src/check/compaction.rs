//! Rules about compaction, and the original form of compacted batches.
//!
//! Each replica compacts its own log, so replicas have different batches for the same records. The other rules compare
//! batches. [`CompactedForms`] therefore replaces the compacted batches of events by the batches in whose place they stand.

use super::cluster_state::{ClusterState, CommittedHistory};
use super::{Rule, Violation, violation};
use crate::facts::{Fact, LoggedBatch, Replica};
use crate::keyed::KeyedRecord;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use std::collections::{BTreeMap, BTreeSet};

/// What compactions have removed and written.
#[derive(Default)]
pub struct CompactedForms(BTreeMap<LogId, Forms>);

#[derive(Default)]
struct Forms {
    /// All batches that were compacted. A leader epoch gives each offset to one batch.
    originals: BTreeMap<(LeaderEpoch, Offset), LoggedBatch>,
    /// The base offsets and checksums of all batches that were written by compactions.
    written: BTreeSet<(Offset, u32)>,
    /// The keys of the originals of which a compaction has left no record.
    emptied: BTreeSet<(LeaderEpoch, Offset)>,
}

impl Forms {
    /// Adds the batches for which this one stands; the batch itself if it is no compacted one.
    fn expand(&self, batch: &LoggedBatch, into: &mut Vec<LoggedBatch>) {
        // A leader may send the rest of a batch without records, which no compaction has written.
        let is_compacted = batch.is_filler || self.written.contains(&(batch.base, batch.crc));
        let (known, mut at) = (into.len(), batch.base);
        while is_compacted && at < batch.next {
            // The log of a follower may begin inside a batch.
            let before = self.originals.range((batch.epoch, Offset::ZERO)..=(batch.epoch, at)).next_back();
            let Some((_, original)) = before.filter(|(_, original)| original.next > at) else { break };
            into.push(*original);
            at = original.next;
        }
        if at != batch.next {
            into.truncate(known);
            into.push(*batch);
        }
    }

    fn expand_all(&self, batches: &[LoggedBatch]) -> Vec<LoggedBatch> {
        let mut all = Vec::with_capacity(batches.len());
        batches.iter().for_each(|batch| self.expand(batch, &mut all));
        all
    }
}

impl CompactedForms {
    /// The events with the original batches; `None` if the event has no batch of a compacted log.
    pub fn with_originals(&self, fact: &Fact) -> Option<Vec<Fact>> {
        match fact {
            Fact::Appended { replica, run } => {
                let runs = self.0.get(&replica.log)?.expand_all(&[*run]);
                Some(runs.into_iter().map(|run| Fact::Appended { replica: *replica, run }).collect())
            }
            Fact::Opened { replica, start, end, runs, unreadable_from } => {
                let runs = self.0.get(&replica.log)?.expand_all(runs);
                let (replica, start, end, unreadable_from) = (*replica, *start, *end, *unreadable_from);
                Some(vec![Fact::Opened { replica, start, end, runs, unreadable_from }])
            }
            Fact::Read { consumer, node, epoch, log, from, batches } => {
                let batches = self.0.get(log)?.expand_all(batches);
                let (consumer, node, epoch, log, from) = (*consumer, *node, *epoch, *log, *from);
                Some(vec![Fact::Read { consumer, node, epoch, log, from, batches }])
            }
            _ => None,
        }
    }

    /// Records a compaction. `originals` are the batches of the replica in its range.
    pub fn add<'a>(&mut self, log: LogId, originals: impl Iterator<Item = &'a LoggedBatch>, written: &[LoggedBatch]) {
        let forms = self.0.entry(log).or_default();
        forms.originals.extend(originals.map(|batch| ((batch.epoch, batch.base), *batch)));
        forms.written.extend(written.iter().map(|batch| (batch.base, batch.crc)));
    }

    /// Remembers the batches that a compaction has left without records. `records` are the remaining ones, without
    /// markers.
    pub(crate) fn record_emptied(&mut self, log: LogId, written: &[LoggedBatch], records: &[KeyedRecord]) {
        let forms = self.0.entry(log).or_default();
        for batch in written {
            let first = records.partition_point(|record| record.offset < batch.base);
            let has_records = records.get(first).is_some_and(|record| record.offset < batch.next);
            let is_marker = !batch.is_filler && batch.sequence < 0;
            if !has_records && !is_marker {
                let originals = forms.expand_all(&[*batch]);
                forms.emptied.extend(originals.iter().map(|original| (original.epoch, original.base)));
            }
        }
    }

    /// Whether a replica may have no record of this committed batch.
    pub(crate) fn may_be_empty(&self, log: LogId, batch: &LoggedBatch) -> bool {
        batch.is_filler || self.0.get(&log).is_some_and(|forms| forms.emptied.contains(&(batch.epoch, batch.base)))
    }

    pub fn is_compacted(&self, log: LogId) -> bool {
        self.0.contains_key(&log)
    }
}

/// The records that clients have sent, by the log and the checksum of their batch. Their offsets count from the batch's first
/// one.
pub type SentRecords = BTreeMap<(LogId, u32), Vec<KeyedRecord>>;

/// The records of committed batches, as they were sent. Leaves out what the simulated clients have not sent.
fn committed<'a>(
    sent: &'a SentRecords,
    log: LogId,
    batches: impl Iterator<Item = &'a LoggedBatch>,
) -> impl Iterator<Item = KeyedRecord> {
    batches.flat_map(move |batch| {
        let records = sent.get(&(log, batch.crc)).into_iter().flatten();
        records.map(|record| KeyedRecord { offset: batch.base + record.offset.0, ..*record })
    })
}

/// The last record of each key.
fn last_of_keys(records: impl Iterator<Item = KeyedRecord>) -> BTreeMap<u64, KeyedRecord> {
    records.filter_map(|record| Some((record.key?, record))).collect()
}

/// The offsets of the committed records that no compaction may remove.
pub fn last_values(cluster: &ClusterState, log: LogId, history: &CommittedHistory) -> Vec<Offset> {
    let last = last_of_keys(committed(&cluster.sent, log, history.batches.iter()));
    last.into_values().filter(|record| record.value.is_some()).map(|record| record.offset).collect()
}

/// A compaction changes only committed records. It removes those that a later one replaces, and tombstones, but never the last
/// record.
pub struct Compactions;

impl Rule for Compactions {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let Fact::Compacted { replica, from, upto, batches, records } = fact else { return Ok(()) };
        let (Some(content), Some(history)) = (cluster.content(replica), cluster.histories.get(&replica.log)) else {
            return Ok(());
        };
        // Its records may be those that an unclean election has discarded.
        if history.unclean.is_some() {
            return Ok(());
        }
        let Replica { node, log, .. } = replica;
        if *upto > history.end {
            return violation(
                "only committed records are compacted",
                format!("n{node} compacts {log} from {from} to {upto}, but only {} is committed", history.end),
            );
        }
        // What was deleted before is gone.
        let start = content.start.max(*from);
        let mut at = start;
        for batch in batches {
            if batch.base > at {
                return violation(
                    "compacted logs have no gaps",
                    format!("n{node} compacts {log} from {from} to {upto} and has {batch:?} at {at}"),
                );
            }
            at = batch.next;
        }
        let last = last_of_keys(committed(&cluster.sent, *log, history.batches.iter()));
        let kept: BTreeMap<Offset, &KeyedRecord> = records.iter().map(|record| (record.offset, record)).collect();
        let before = committed(&cluster.sent, *log, content.between(*from, *upto));
        for was in before.filter(|was| was.offset >= start) {
            match kept.get(&was.offset) {
                Some(is) if **is != was => {
                    return violation(
                        "compaction changes no record",
                        format!("n{node} compacts {log}: {was:?} becomes {is:?}"),
                    );
                }
                None if was.value.is_some()
                    && was.key.and_then(|key| last.get(&key)).is_some_and(|last| last.offset == was.offset) =>
                {
                    return violation(
                        "compaction keeps the last value of each key",
                        format!("n{node} compacts {log} from {from} to {upto} and removes {was:?}"),
                    );
                }
                None if was.offset + 1 == history.end => {
                    return violation(
                        "compaction keeps the last record of a log",
                        format!("n{node} compacts {log} from {from} to {upto} and removes {was:?}"),
                    );
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Compares a compacted log, as it was read at the end, with what was committed. `keeps_tombstones`: none was old enough
/// to be removed.
pub fn check_values(
    cluster: &ClusterState,
    node: NodeId,
    log: LogId,
    read: Vec<KeyedRecord>,
    keeps_tombstones: bool,
) -> Result<(), Violation> {
    let Some(history) = cluster.histories.get(&log).filter(|history| history.unclean.is_none()) else { return Ok(()) };
    let CommittedHistory { start, batches, .. } = history;
    let there = last_of_keys(read.into_iter());
    for (key, last) in last_of_keys(committed(&cluster.sent, log, batches.iter())) {
        let found = there.get(&key);
        let is_right = match found {
            Some(found) => *found == last,
            None => last.value.is_none() && !keeps_tombstones || last.offset < *start,
        };
        if !is_right {
            return violation(
                "the last value of each key is readable",
                format!("n{node} has {found:?} in {log}, which starts at {start}, but {last:?} was committed"),
            );
        }
    }
    Ok(())
}
