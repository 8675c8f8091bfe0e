//! Reads the compacted logs of all replicas at the end of a run.

use crate::check::Violation;
use crate::check::compaction::check_values;
use crate::facts::{Fact, Replica};
use crate::keyed::{KeyedRecord, records_of};
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::batch::{Batch, batches};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::pending::Pending;
use chronik_core::wal::{ReadRange, Wal};
use chronik_replicas::partitions::Partition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// With less `delete.retention.ms` than this, tombstones may be removed during a run. The clocks jump by hours.
const KEEPS_TOMBSTONES_MS: i64 = 24 * 60 * 60 * 1_000;

/// A compaction during a read can make replicas seem different, so they are compared this often.
const COMPARISONS: u32 = 3;

/// The last record of each key that is not deleted.
pub(crate) type Values = BTreeMap<u64, KeyedRecord>;

/// The records of a whole log, without markers and the batches that `is_skipped`. `None` if a part cannot be read.
async fn read_all(log: &dyn Wal, is_skipped: impl Fn(&Batch) -> bool) -> Option<Vec<KeyedRecord>> {
    let (mut all, state) = (Vec::new(), log.state());
    let mut from = state.start;
    while from < state.end {
        let range = ReadRange { from, upto: state.end, max_bytes: 1 << 20, min_one: true };
        let chunk = Pending::start(|done| log.read(range, done)).await.ok()?;
        for batch in batches(&chunk.bytes) {
            let batch = batch.ok()?;
            if !batch.header.attributes.is_control() && !is_skipped(&batch) {
                all.extend(records_of(&batch)?);
            }
        }
        from = chunk.next_offset;
    }
    Some(all)
}

/// What a reader of committed records gets from a replica.
pub(crate) async fn committed_values(partition: &Partition) -> Option<Values> {
    let status = partition.status();
    let aborted = partition.aborted(status.log_start, status.log_end);
    let is_hidden = |Batch { header, .. }: &Batch| {
        let mut own =
            aborted.iter().filter(|it| header.attributes.is_transactional() && it.producer == header.producer_id);
        header.base_offset >= status.last_stable_offset
            || own.any(|it| (it.first..it.last).contains(&header.base_offset))
    };
    let records = read_all(&**partition.log(), is_hidden).await?;
    let mut values = Values::from_iter(records.into_iter().filter_map(|record| Some((record.key?, record))));
    values.retain(|_, record| record.value.is_some());
    Some(values)
}

impl Simulation {
    /// Checks that each replica still has the last value of each key, and no record that it has removed.
    pub async fn read_compacted_logs(&self) -> Result<(), Violation> {
        let Some(image) = self.image() else { return Ok(()) };
        let mut compacted = BTreeSet::new();
        for node in self.running() {
            for partition in node.broker().map(|broker| broker.replicas.partitions.all()).unwrap_or_default() {
                let log = partition.id();
                let Some(topic) = image.topic_by_id(log.topic) else { continue };
                if !self.rules.borrow().cluster.forms.is_compacted(log) {
                    continue;
                }
                compacted.insert(log);
                let keeps_tombstones = topic.config.delete_retention_ms >= KEEPS_TOMBSTONES_MS;
                let state = partition.log_state();
                let Some(records) = read_all(&**partition.log(), |_| false).await else {
                    if self.scenario.has_bad_disks() {
                        continue;
                    }
                    let what = format!("n{} cannot read {log}", node.context.node);
                    return Err(Violation { rule: "compacted logs can be read", what });
                };
                // A compaction during the read may have removed some of these records.
                if partition.log_state() == state {
                    let replica = Replica { node: node.context.node, life: node.context.reporter.life, log };
                    let offsets = records.iter().map(|record| record.offset).collect();
                    let holds = Fact::Holds { replica, from: state.start, upto: state.end, records: offsets };
                    self.rules.borrow_mut().observe(&self.sim, &holds);
                }
                // A topic may get a remote tier after its compaction was turned off.
                let records = [self.uploaded_records(log).unwrap_or_default(), records].concat();
                let mut rules = self.rules.borrow_mut();
                rules.count("compacted log read at the end");
                check_values(&rules.cluster, node.context.node, log, records, keeps_tombstones)?;
            }
        }
        for log in compacted {
            self.compare_replicas(log).await?;
        }
        Ok(())
    }

    /// Checks that all replicas of a log give a reader of committed records the same values.
    pub(crate) async fn compare_replicas(&self, log: LogId) -> Result<(), Violation> {
        let mut left = COMPARISONS;
        while let Some(what) = self.difference(log).await {
            left -= 1;
            if left == 0 {
                return Err(Violation { rule: "replicas of a compacted log give readers the same values", what });
            }
            self.sim.sleep(SIMULATION, Duration::from_secs(1)).await;
        }
        self.rules.borrow_mut().count("replicas of a compacted log compared");
        Ok(())
    }

    async fn difference(&self, log: LogId) -> Option<String> {
        let mut start = Offset::ZERO;
        let mut replicas: Vec<(NodeId, Offset, Values)> = Vec::new();
        for node in self.running() {
            let partition = node.broker().and_then(|broker| broker.replicas.partitions.get(log.topic, log.partition));
            let Some(partition) = partition else { continue };
            let end = partition.status().high_watermark;
            replicas.extend(committed_values(&partition).await.map(|values| (node.context.node, end, values)));
            start = start.max(partition.log_state().start);
        }
        // Retention and tiers trim each replica at another time.
        replicas.iter_mut().for_each(|(.., values)| values.retain(|_, record| record.offset >= start));
        let mut pairs = replicas.iter().flat_map(|one| replicas.iter().map(move |other| (one, other)));
        pairs.find_map(|((node, end, values), (other, other_end, others))| {
            let (key, record) =
                values.iter().find(|(key, record)| end == other_end && others.get(key) != Some(record))?;
            Some(format!("n{node} gives {record:?} of {log}, but n{other} gives {:?}", others.get(key)))
        })
    }
}
