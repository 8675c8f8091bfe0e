//! Compares the state of the group's coordinator with its log at the end of a run.

use crate::check::Violation;
use crate::clients::members::GROUP;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::batch::{Records, batches};
use chronik_core::coordinator::{StateMachine, snapshot};
use chronik_core::group::consumer::records::Change;
use chronik_core::group::records::{CommittedOffset, StoredGroup};
use chronik_core::group::{Coordinator, Settings, consumer};
use chronik_core::ids::Offset;
use chronik_core::pending::Pending;
use chronik_core::wal::{ReadRange, Wal};
use std::time::Duration;

/// How often the log is read until that succeeds without a write or a deletion in the meantime.
const ATTEMPTS: usize = 100;

/// Everything about the group that is stored.
#[derive(Debug, Default, PartialEq)]
struct Stored {
    generation: Option<StoredGroup>,
    members: Vec<Change>,
    offsets: Vec<(String, i32, CommittedOffset)>,
}

fn stored<K>(coordinator: &Coordinator<K>) -> Stored {
    let Some(group) = coordinator.group(GROUP) else { return Stored::default() };
    let offset =
        |(topic, partition, committed): (&str, i32, &CommittedOffset)| (topic.to_owned(), partition, committed.clone());
    Stored {
        generation: group.stored.clone(),
        members: group.consumers.records().collect(),
        offsets: group.offsets.iter().map(offset).collect(),
    }
}

/// Only the limits of requests depend on the settings, not the replay.
fn settings() -> Settings {
    Settings {
        session_timeout_ms_min: 0,
        session_timeout_ms_max: i32::MAX,
        initial_rebalance_delay: Duration::ZERO,
        group_members_max: usize::MAX,
        groups_max: usize::MAX,
        offset_metadata_bytes_max: usize::MAX,
        offsets_retention_ms: i64::MAX,
        consumer: consumer::Settings::default(),
        share_members_max: usize::MAX,
        streams_members_max: usize::MAX,
        snapshot: snapshot::Settings { log_bytes_min: u64::MAX, part_bytes: u64::MAX },
    }
}

/// Builds a coordinator from its log; `None` if a part cannot be read.
async fn rebuild(log: &dyn Wal, start: Offset, end: Offset) -> Option<Coordinator<u64>> {
    let mut coordinator = Coordinator::new(settings());
    let mut from = start;
    while from < end {
        let range = ReadRange { from, upto: end, max_bytes: 1 << 20, min_one: true };
        let chunk = Pending::start(|done| log.read(range, done)).await.ok()?;
        for batch in batches(&chunk.bytes) {
            let batch = batch.ok()?;
            // The group's members commit without transactions.
            if batch.header.attributes.is_control() || batch.header.attributes.is_transactional() {
                continue;
            }
            for record in Records::new(&batch.records) {
                let record = record.ok()?;
                let slice = |bytes| batch.records.slice_ref(bytes);
                coordinator.replay(slice(record.key?), record.value.map(slice)).ok()?;
            }
        }
        from = chunk.next_offset;
    }
    Some(coordinator)
}

impl Simulation {
    /// Checks that the log has what the coordinator of the group knows.
    pub async fn rebuild_group(&self) -> Result<(), Violation> {
        for _ in 0..ATTEMPTS {
            self.sim.sleep(SIMULATION, Duration::from_millis(10)).await;
            let coordinators =
                self.running().into_iter().filter_map(|node| node.broker()?.coordinators.groups.find(GROUP).ok());
            let Some(shard) = coordinators.into_iter().find(|shard| shard.is_loaded()) else { continue };
            let (partition, live) = (shard.partition().clone(), shard.read(stored));
            let status = partition.status();
            // A refused write is not in the log, but is undone only after a pause.
            if status.high_watermark != status.log_end || shard.read(|it| it.has_pending_writes(GROUP)) {
                continue;
            }
            let rebuilt = rebuild(&**partition.log(), status.log_start, status.log_end).await;
            let Some(rebuilt) = rebuilt.filter(|_| partition.status().log_start == status.log_start) else {
                continue;
            };
            self.rules.borrow_mut().count("group rebuilt at the end");
            let rebuilt = stored(&rebuilt);
            if rebuilt != live {
                let what = format!("the coordinator has {live:?}, and its log {rebuilt:?}");
                return Err(Violation { rule: "a rebuilt coordinator has the same state", what });
            }
            return Ok(());
        }
        Ok(())
    }
}
