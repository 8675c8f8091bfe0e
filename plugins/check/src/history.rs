//! Builds sequences of steps that the contract allows, with the state that they must lead to.

use crate::Subject;
use crate::snapshot::{Expected, FIRST_LOG};
use crate::step::{Shape, Step};
use crate::trial::introduce;
use chronik_base::wal::Survives;
use chronik_conformance::wal::{Model, Rng};
use chronik_plugin_host::{CAP_REPLACE, CAP_SET_ASIDE};

/// The log that [`History::every_change`] changes.
pub(crate) const CHANGED_LOG: u8 = 2;

/// What an engine declares.
#[derive(Clone, Copy)]
pub(crate) struct Abilities {
    pub survives: Survives,
    pub segments: bool,
    pub replaces: bool,
    pub sets_aside: bool,
}

impl Abilities {
    pub fn of(subject: &Subject) -> Self {
        let is = introduce(subject).unwrap_or_else(|error| panic!("{}", crate::whole(&error)));
        Self {
            survives: is.survives,
            segments: is.segments,
            replaces: is.segments && is.info.capabilities & CAP_REPLACE != 0,
            sets_aside: is.info.capabilities & CAP_SET_ASIDE != 0,
        }
    }
}

pub(crate) struct History {
    pub steps: Vec<Step>,
    /// The state after the steps.
    pub expected: Expected,
    pub rng: Rng,
    /// New runs have at least this epoch.
    pub epoch: i32,
    /// New runs have timestamps up to a second after this one, in any order.
    pub time: i64,
}

impl History {
    pub fn after(expected: Expected, seed: u64) -> Self {
        Self { steps: Vec::new(), expected, rng: Rng(seed), epoch: 0, time: 0 }
    }

    pub fn model(&self) -> &Model {
        self.expected.model()
    }

    pub fn add(&mut self, steps: impl IntoIterator<Item = Step>) {
        for step in steps {
            self.expected.step(&step);
            self.steps.push(step);
        }
    }

    /// A small run that may be appended next.
    pub fn next_run(&mut self) -> Shape {
        Shape {
            base: self.model().end,
            records: 2 + self.rng.below(4) as i64,
            epoch: self.model().last_epoch().max(self.epoch).saturating_add(self.rng.below(2) as i32),
            time: self.time + self.rng.below(1000) as i64,
            bytes: 1 + self.rng.below(400) as usize,
        }
    }

    pub fn append(&mut self, shape: Shape) {
        self.add([Step::Order(shape), Step::Wait]);
    }

    /// Starts some appends, and then waits for them.
    pub fn appends(&mut self, count: u64) {
        for _ in 0..count {
            let shape = self.next_run();
            self.add([Step::Order(shape)]);
        }
        self.add([Step::Wait]);
    }

    /// Like [`Self::appends`], with a random number of runs, of which some are larger than a segment.
    pub fn random_appends(&mut self) {
        for _ in 0..=self.rng.below(4) {
            let shape = self.next_run();
            let bytes = if self.rng.once_in(20) { 9000 } else { shape.bytes };
            self.add([Step::Order(Shape { bytes, ..shape })]);
        }
        self.add([Step::Wait]);
    }

    pub fn put(&mut self) {
        let value = self.rng.below(1 << 40).to_string();
        let other = value.repeat(1 + self.rng.index(20));
        self.add([Step::Put(value, other)]);
    }

    /// Any offset from the start to the end.
    pub fn any_offset(&mut self) -> i64 {
        let Model { start, end, .. } = *self.model();
        start + self.rng.below((end - start + 1) as u64) as i64
    }

    /// The base of a run, counted from the end. The last run is number 1.
    pub fn base_of_last(&self, number: usize) -> i64 {
        let runs = &self.model().runs;
        runs[runs.len() - number].base.0
    }

    /// Fills two segments and seals them. Returns the step that replaces them by every other run.
    pub fn replacement(&mut self) -> Step {
        self.appends(1);
        self.add([Step::Roll]);
        let from = self.model().end;
        for _ in 0..2 {
            self.appends(3);
            self.add([Step::Roll]);
        }
        let upto = self.model().end;
        let replaced = self.model().live().filter(|run| run.base.0 >= from);
        let mut shapes: Vec<_> = replaced.skip(1).step_by(2).map(Shape::of).collect();
        // Compaction also removes records from a batch.
        shapes[0].bytes = shapes[0].bytes.div_ceil(2);
        self.appends(1);
        self.add([Step::Sync]);
        Step::Replace(from, upto, shapes)
    }

    /// Fills the first log, which must not change afterwards, and creates [`CHANGED_LOG`] with the same offsets.
    pub fn two_logs() -> Self {
        let mut history = Self::after(Expected::default(), 1);
        for _ in 0..8 {
            let shape = Shape { records: 9, bytes: 20, ..history.next_run() };
            history.add([Step::Order(shape)]);
        }
        history.add([Step::Wait, Step::Sync]);
        history.put();
        history.add([Step::Create(CHANGED_LOG), Step::Use(CHANGED_LOG)]);
        history.appends(3);
        history.put();
        history.add([Step::Sync]);
        history
    }

    /// Runs that an engine may write in parts. The later ones arrive while it writes the first one.
    pub fn large_appends() -> Self {
        let mut history = Self::after(Expected::default(), 1);
        for bytes in [100_000, 300_000, 100] {
            let shape = Shape { bytes, ..history.next_run() };
            history.add([Step::Order(shape)]);
        }
        history.add([Step::Wait]);
        history
    }

    /// Makes each call that changes a log, in the situations in which engines do it differently.
    pub fn every_change(abilities: Abilities) -> Self {
        let mut history = Self::two_logs();
        history.truncations(abilities);
        if abilities.replaces {
            let replacement = history.replacement();
            history.add([replacement]);
            history.add([Step::Suffix(history.base_of_last(2))]);
        }
        history.appends(1);
        history.add([Step::Reopen, Step::Unset]);
        history.put();
        history.add([Step::Reset(3)]);
        history.overlapping_calls();
        let mut removals = vec![Step::Delete(CHANGED_LOG)];
        if abilities.sets_aside {
            // Twice, because the second call also removes what the first one has quarantined.
            removals.extend([Step::Aside(CHANGED_LOG), Step::Aside(CHANGED_LOG), Step::Delete(CHANGED_LOG)]);
        }
        for removal in removals {
            history.add([Step::Use(FIRST_LOG), removal, Step::Create(CHANGED_LOG), Step::Use(CHANGED_LOG)]);
            history.appends(2);
            history.put();
        }
        if abilities.survives != Survives::Nothing {
            history.add([Step::Restart]);
        }
        history
    }

    /// Truncates both ends, of synced and of unsynced runs, and across segments.
    fn truncations(&mut self, abilities: Abilities) {
        let large = Shape { bytes: 5000, ..self.next_run() };
        self.append(large);
        self.appends(2);
        self.put();
        if abilities.segments {
            self.add([Step::Roll]);
        }
        self.appends(1);
        self.add([Step::Sync, Step::Suffix(large.base)]);
        self.appends(2);
        self.add([Step::Suffix(self.base_of_last(1))]);
        self.add([Step::Prefix(1)]);
        let large = Shape { bytes: 5000, ..self.next_run() };
        self.append(large);
        self.appends(2);
        self.add([Step::Prefix(self.base_of_last(2) + 1)]);
    }

    /// Changes the log while a sync, a truncation, a reset and a change of values are pending.
    fn overlapping_calls(&mut self) {
        self.appends(2);
        self.append_during(Step::Sync);
        self.add([Step::Sync]);
        self.append_during(Step::Suffix(self.base_of_last(2)));
        self.append_during(Step::Reset(40));
        // The sync covers the removed runs, and not the one that gets their offsets.
        self.appends(4);
        self.add([Step::Begin(Box::new(Step::Sync))]);
        self.append_during(Step::Suffix(self.base_of_last(3)));
        // The first truncation must remove nothing for the second one, which is not stored yet.
        self.appends(2);
        let starts = [self.base_of_last(3), self.base_of_last(1)];
        self.add([Step::Sync]);
        self.add(starts.map(|start| Step::Begin(Box::new(Step::Prefix(start)))));
        self.add([Step::Finish]);
        // The second call changes nothing, but its values are not stored yet.
        let put = Step::Put("same".to_owned(), "again".to_owned());
        self.add([Step::Begin(Box::new(put.clone())), put, Step::Finish]);
    }

    fn append_during(&mut self, step: Step) {
        self.add([Step::Begin(Box::new(step))]);
        self.appends(1);
        self.add([Step::Finish]);
    }
}
