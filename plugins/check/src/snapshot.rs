//! The observable state of a store, and its expected state after each step.

use crate::Subject;
use crate::step::Step;
use crate::subject::whole;
use bytes::Bytes;
use chronik_base::wal::WalEngine;
use chronik_conformance::wal::expect::{Shown, bytes_mismatch, mismatch, ok};
use chronik_conformance::wal::{Log, Model};
use futures::executor::block_on;
use std::collections::BTreeMap;
use std::path::Path;

/// The log that every store has. It is created when it is first opened.
pub(crate) const FIRST_LOG: u8 = 1;
/// The keys of the two values that steps set.
pub(crate) const KEYS: [&str; 2] = ["one", "other"];

/// The state of a log.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct LogSnapshot {
    pub start: i64,
    pub end: i64,
    pub last_epoch: i32,
    pub max_timestamp: i64,
    pub bytes: Bytes,
    pub values: [Option<String>; 2],
}

impl LogSnapshot {
    async fn of(log: &Log) -> Self {
        let state = log.state();
        // Also copies a single buffer, so that the snapshot does not depend on the plug-in's memory.
        let bytes = log.read_all(state.start).await.slices().collect::<Vec<_>>().concat();
        Self {
            start: state.start.0,
            end: state.end.0,
            last_epoch: state.last_epoch.0,
            max_timestamp: state.max_timestamp.0,
            bytes: bytes.into(),
            values: [log.get(KEYS[0]).await, log.get(KEYS[1]).await],
        }
    }

    /// The first thing that is not as expected.
    fn difference(&self, expected: &Self, number: u8) -> Option<String> {
        let fields = [
            ("start", self.start, expected.start),
            ("end", self.end, expected.end),
            ("last_epoch", self.last_epoch.into(), expected.last_epoch.into()),
            ("max_timestamp", self.max_timestamp, expected.max_timestamp),
        ];
        if let Some((field, found, expected)) = fields.iter().find(|(_, found, expected)| found != expected) {
            return Some(mismatch(found, expected, format_args!("ck_state.{field} of log {number}")));
        }
        if let Some(at) = (0..KEYS.len()).find(|at| self.values[*at] != expected.values[*at]) {
            let call = format!("meta_get({:?}) of log {number}", KEYS[at]);
            return Some(mismatch(self.values[at].shown(), expected.values[at].shown(), call));
        }
        bytes_mismatch(&self.bytes, &expected.bytes, format_args!("the runs of log {number}"))
    }
}

/// The state of a store.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Snapshot(BTreeMap<u8, LogSnapshot>);

impl Snapshot {
    pub fn first(&self) -> &LogSnapshot {
        &self.0[&FIRST_LOG]
    }

    /// The first thing that is not as expected.
    pub fn difference(&self, expected: &Self) -> Option<String> {
        let numbers = |snapshot: &Self| snapshot.0.keys().copied().collect::<Vec<_>>();
        if numbers(self) != numbers(expected) {
            return Some(mismatch(numbers(self).shown(), numbers(expected).shown(), "the logs of engine_list"));
        }
        self.0.iter().find_map(|(number, log)| log.difference(&expected.0[number], *number))
    }

    /// Starts an engine on a store that is not in use, reads the state, and closes the engine.
    ///
    /// # Errors
    /// The engine's error message.
    pub fn of(subject: &Subject, directory: &Path) -> Result<Self, String> {
        let engine = subject.start(directory).map_err(|error| whole(&error))?;
        let snapshot = Self::taken(&engine);
        block_on(engine.close()).map_err(|error| whole(&error))?;
        Ok(snapshot)
    }

    /// Reads all logs. Every listed one must be usable.
    pub fn taken(engine: &dyn WalEngine) -> Self {
        block_on(async {
            let listed = ok(engine.list().await, "engine_list");
            let mut logs = BTreeMap::new();
            let others = listed.iter().filter_map(|log| u8::try_from(log.partition).ok());
            for number in others.filter(|number| *number != FIRST_LOG).chain([FIRST_LOG]) {
                logs.insert(number, LogSnapshot::of(&Log::open(engine, number).await).await);
            }
            Self(logs)
        })
    }
}

/// The expected state of a log.
#[derive(Clone, Default)]
pub(crate) struct ExpectedLog {
    pub model: Model,
    pub values: [Option<String>; 2],
    /// A power failure must not lose the runs below it.
    pub durable_end: i64,
}

impl ExpectedLog {
    fn step(&mut self, step: &Step) {
        match step {
            Step::Order(shape) => self.model.append(shape.run()),
            Step::Sync | Step::Reopen => self.durable_end = self.model.end,
            Step::Suffix(at) => self.model.truncate_suffix(*at),
            Step::Prefix(at) => self.model.truncate_prefix(*at),
            Step::Reset(at) => self.model.reset(*at),
            Step::Put(one, other) => self.values = [Some(one.clone()), Some(other.clone())],
            Step::Unset => self.values = [None, None],
            Step::Replace(from, upto, shapes) => {
                self.model.runs.retain(|run| !(*from..*upto).contains(&run.base.0));
                self.model.runs.extend(shapes.iter().map(|shape| shape.run()));
                self.model.runs.sort_by_key(|run| run.base);
            }
            _ => {}
        }
        self.durable_end = self.durable_end.clamp(self.model.start, self.model.end);
    }

    fn snapshot(&self) -> LogSnapshot {
        let slices: Vec<_> = self.model.live().flat_map(|run| run.bytes.slices()).collect();
        LogSnapshot {
            start: self.model.start,
            end: self.model.end,
            last_epoch: self.model.last_epoch(),
            max_timestamp: self.model.live().map(|run| run.max_timestamp.0).max().unwrap_or(-1),
            bytes: slices.concat().into(),
            values: self.values.clone(),
        }
    }
}

/// The expected state of a store, updated step by step.
#[derive(Clone)]
pub(crate) struct Expected {
    pub logs: BTreeMap<u8, ExpectedLog>,
    /// The log that the next steps concern.
    pub used: u8,
}

impl Default for Expected {
    fn default() -> Self {
        Self { logs: BTreeMap::from([(FIRST_LOG, ExpectedLog::default())]), used: FIRST_LOG }
    }
}

impl Expected {
    /// The model of the used log.
    pub fn model(&self) -> &Model {
        &self.logs[&self.used].model
    }

    pub fn step(&mut self, step: &Step) {
        match step {
            Step::Begin(step) => self.step(step),
            Step::Restart => self.logs.values_mut().for_each(|log| log.step(&Step::Reopen)),
            Step::Create(number) => drop(self.logs.insert(*number, ExpectedLog::default())),
            Step::Use(number) => self.used = *number,
            Step::Delete(number) | Step::Aside(number) => drop(self.logs.remove(number)),
            _ => self.logs.entry(self.used).or_default().step(step),
        }
    }

    /// This state, and the state after each of the steps.
    pub fn moments(&self, steps: &[Step]) -> Vec<Self> {
        let mut moments = vec![self.clone()];
        let mut expected = self.clone();
        for step in steps {
            expected.step(step);
            moments.push(expected.clone());
        }
        moments
    }

    pub fn snapshot(&self) -> Snapshot {
        Snapshot(self.logs.iter().map(|(number, log)| (*number, log.snapshot())).collect())
    }

    /// This state without the runs that a power failure may lose and that `found` lacks.
    pub fn without_lost_runs(&self, found: &Snapshot) -> Self {
        let mut left = self.clone();
        for (number, log) in &mut left.logs {
            let end = found.0.get(number).map_or(log.model.end, |found| found.end.max(log.durable_end));
            if log.model.is_boundary(end) {
                log.model.truncate_suffix(end);
            }
        }
        left
    }
}

/// Finds the last of the possible states that matches `found`. The first one is the acknowledged state. A new writer
/// continues from the result.
pub(crate) fn find_state(possible: &[Expected], found: &Snapshot) -> Result<Expected, String> {
    if let Some(moment) = possible.iter().rev().find(|moment| moment.snapshot() == *found) {
        return Ok(Expected { used: FIRST_LOG, ..moment.clone() });
    }
    let difference = |moment: Option<&Expected>| moment.and_then(|moment| found.difference(&moment.snapshot()));
    let acknowledged = difference(possible.first()).unwrap_or_default();
    let mut message = format!("what was acknowledged was not kept: {acknowledged}");
    if let Some(later) = difference(possible.last()).filter(|later| *later != acknowledged) {
        message += &format!("\nthe calls in progress have not taken effect as a whole either: {later}");
    }
    Err(message)
}
