//! Reads the compacted logs of all replicas at the end of a run.

use crate::check::Violation;
use crate::check::compaction::check_values;
use crate::facts::{Fact, Replica};
use crate::keyed::{KeyedRecord, keyed_records};
use crate::simulation::Simulation;
use chronik_core::pending::Pending;
use chronik_core::wal::{ReadRange, Wal};

/// With less `delete.retention.ms` than this, tombstones may be removed during a run. The clocks jump by hours.
const KEEPS_TOMBSTONES_MS: i64 = 24 * 60 * 60 * 1_000;

/// The records of a whole log; `None` if a part cannot be read.
async fn read_all(log: &dyn Wal) -> Option<Vec<KeyedRecord>> {
    let (mut all, state) = (Vec::new(), log.state());
    let mut from = state.start;
    while from < state.end {
        let range = ReadRange { from, upto: state.end, max_bytes: 1 << 20, min_one: true };
        let chunk = Pending::start(|done| log.read(range, done)).await.ok()?;
        all.extend(keyed_records(&chunk.bytes)?);
        from = chunk.next_offset;
    }
    Some(all)
}

impl Simulation {
    /// Checks that each replica still has the last value of each key, and no record that it has removed.
    pub async fn read_compacted_logs(&self) -> Result<(), Violation> {
        let Some(image) = self.image() else { return Ok(()) };
        for node in self.running() {
            for partition in node.broker().map(|broker| broker.partitions.all()).unwrap_or_default() {
                let log = partition.id();
                let Some(topic) = image.topic_by_id(log.topic) else { continue };
                if !self.rules.borrow().cluster.forms.is_compacted(log) {
                    continue;
                }
                let keeps_tombstones = topic.config.delete_retention_ms >= KEEPS_TOMBSTONES_MS;
                let state = partition.log_state();
                let Some(records) = read_all(&**partition.log()).await else {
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
        Ok(())
    }
}
