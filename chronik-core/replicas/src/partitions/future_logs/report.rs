//! The state of the future and shadow logs on this broker, for `chronik topic shadow`, `move-storage` and the metrics.

use super::{Entry, FutureLogs, Wanted};
use crate::engines::pairing::Timings;
use crate::partitions::table::Assignment;
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::second_engine::SecondEngine;
use chronik_core::problems::{Kind, Problem, Remedy};
use chronik_runtime::lock;
use chronik_runtime::metrics::stages::StageTimes;
use chronik_wire::operations::reports::{self, Durations, LogFailure};
use std::collections::BTreeMap;

/// The failures that a report lists, and the length of each: a configuration value has at most 32 KiB.
const FAILURES_MAX: usize = 10;
const FAILURE_CHARS_MAX: usize = 500;

/// How far the future or shadow log of a replica is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Copying,
    /// Records that were copied are read back.
    Comparing,
    /// All copied records were compared, and both logs receive the appends.
    Equal,
    Failed,
}

impl Phase {
    const ALL: [Self; 4] = [Self::Copying, Self::Comparing, Self::Equal, Self::Failed];

    pub fn word(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Comparing => "comparing",
            Self::Equal => "equal",
            Self::Failed => "failed",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The shadow or move that the other fields describe.
    pub of: Option<SecondEngine>,
    pub phase: Phase,
    /// The offsets that the phase still has to copy or compare.
    pub offsets_left: i64,
    pub compared_bytes: u64,
    /// The space of the serving log, and of the future or shadow log.
    pub bytes: [u64; 2],
    /// The last failure. That of a shadow stays after its restart.
    pub failure: Option<String>,
}

impl Entry {
    /// A replica whose task has not seen the last change is copying.
    fn phase(&self) -> Phase {
        let is_current = self.wanted.as_ref().is_some_and(|wanted| wanted.second == self.progress.of);
        if is_current { self.progress.phase } else { Phase::Copying }
    }
}

fn durations<'a>(all: impl Iterator<Item = &'a StageTimes>) -> Durations {
    let (mut seconds, mut buckets) = (0.0, Vec::<(f64, u64)>::new());
    for times in all {
        seconds += times.sum_seconds();
        let more = times.buckets();
        buckets.resize(more.len(), (0.0, 0));
        buckets.iter_mut().zip(more).for_each(|(sum, (bound, count))| *sum = (bound, sum.1 + count));
    }
    let calls: u64 = buckets.iter().map(|(_, count)| count).sum();
    let mut seen = 0;
    let p99 = buckets.iter().find(|(_, count)| {
        seen += count;
        seen * 100 >= calls * 99
    });
    let (mean, p99) = (seconds / calls.max(1) as f64, p99.map_or(0.0, |(bound, _)| *bound));
    Durations { calls, mean_ms: mean * 1e3, p99_below_ms: Some(p99 * 1e3) }
}

impl FutureLogs {
    /// The number of future and shadow logs in each phase.
    pub fn phases(&self) -> Vec<(&'static str, usize)> {
        let entries = lock(&self.entries);
        Phase::ALL.map(|phase| (phase.word(), entries.values().filter(|it| it.phase() == phase).count())).to_vec()
    }

    /// The bytes of a replica's copy, and the offsets that it lacks. `None` before the first ones are copied.
    pub(in crate::partitions) fn copied(&self, id: LogId) -> Option<(u64, i64)> {
        let entries = lock(&self.entries);
        let progress = &entries.get(&id)?.progress;
        let lacking = if progress.phase == Phase::Copying { progress.offsets_left } else { 0 };
        (progress.bytes != [0; 2]).then_some((progress.bytes[1], lacking))
    }

    /// Describes each replica that has failed to move to its topic's engine, as after a rebuild.
    pub fn failed_moves(&self) -> Vec<String> {
        let describe = |(id, entry): (&LogId, &Entry)| {
            let why = entry.move_failure.as_ref()?;
            let Wanted { topic, storage, .. } = entry.wanted.as_ref()?;
            let serving = self.engines.paired_log(*id)?.serving().location;
            let partition = id.partition;
            (serving.engine() != storage)
                .then(|| format!("{topic}-{partition} from {serving} to {storage}: {why:.FAILURE_CHARS_MAX$}"))
        };
        lock(&self.entries).iter().filter_map(describe).collect()
    }

    /// One problem for all replicas that have failed to move to their topics' engines.
    pub fn problem(&self, node: NodeId) -> Option<Problem> {
        let failed = self.failed_moves();
        let first = failed.first()?;
        let what = match failed.len() {
            1 => format!("Node {node} cannot move the log of {first}."),
            count => format!("Node {node} cannot move {count} logs, such as that of {first}."),
        };
        let todo = "Remove the cause before the disk is full. The node retries, and keeps the records in the present storage engine \
                    meanwhile. Its log has the reason for each partition.";
        Some(Problem::with_remedies(Kind::MaintenanceFails, false, what, [Remedy::inspect(todo)]))
    }

    /// The report on this broker's replicas of a topic.
    pub fn report(&self, topic: TopicId) -> serde_json::Value {
        serde_json::json!(self.report_with(topic, &[]))
    }

    /// `refused` are the replicas that cannot be opened, with the reasons.
    pub(in crate::partitions) fn report_with(
        &self,
        topic: TopicId,
        refused: &[(Assignment, String)],
    ) -> reports::SecondLogs {
        let entries = lock(&self.entries);
        let range = LogId { topic, partition: 0 }..=LogId { topic, partition: i32::MAX };
        let all: Vec<_> = entries.range(range).filter(|(_, entry)| entry.wanted.is_some()).collect();
        let mut serving: BTreeMap<String, u64> = BTreeMap::new();
        for log in all.iter().filter_map(|(id, _)| self.engines.paired_log(**id)) {
            *serving.entry(log.serving().location.engine().to_owned()).or_default() += 1;
        }
        let sum = |of: fn(&Progress) -> u64| all.iter().map(|(_, entry)| of(&entry.progress)).sum::<u64>();
        let count = |phase| all.iter().filter(|(_, it)| it.phase() == phase).count() as u64;
        let failures = all.iter().filter_map(|(id, entry)| Some((**id, entry.progress.failure.as_ref()?)));
        let failures = refused.iter().map(|(replica, why)| (replica.id, why)).chain(failures).map(|(id, why)| {
            LogFailure { partition: id.partition, why: why.chars().take(FAILURE_CHARS_MAX).collect() }
        });
        let timed = |of: fn(&Timings) -> &[StageTimes; 2]| {
            [0, 1].map(|log| durations(all.iter().map(|(_, entry)| &of(&entry.timings)[log])))
        };
        let wanted = all.first().and_then(|(_, entry)| entry.wanted.as_ref()?.second.as_ref());
        let wanted = wanted.or_else(|| refused.first()?.0.second_engine.as_ref());
        reports::SecondLogs {
            of: wanted.map(SecondEngine::to_string),
            phases: Phase::ALL.map(|phase| (phase.word().to_owned(), count(phase))).into(),
            serving,
            offsets_left: sum(|it| it.offsets_left.unsigned_abs()),
            compared_bytes: sum(|it| it.compared_bytes),
            bytes: [sum(|it| it.bytes[0]), sum(|it| it.bytes[1])],
            failures: failures.take(FAILURES_MAX).collect(),
            append: timed(|it| &it.append),
            sync: timed(|it| &it.sync),
            read: timed(|it| &it.read),
        }
    }
}
