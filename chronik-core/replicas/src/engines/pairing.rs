//! The calls that go to two logs at once, until both have answered.
//!
//! During a move, the caller gets the lesser of the two results, so that both logs hold what it acknowledges. With a
//! shadow, it gets the result of the serving log at once. If the future or shadow log fails or is slow, the pairing
//! *ends* and the callers continue without it. During a handover they continue only when it is decided which log
//! serves.

use chronik_core::causes::with_causes;
use chronik_core::ids::Offset;
use chronik_core::time::Monotonic;
use chronik_core::wal::{LogState, WalError};
use chronik_runtime::metrics::stages::StageTimes;
use chronik_runtime::{Runtime, lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The result of a call: the written or the durable end. Calls without a result have zero.
pub(super) type Outcome = Result<Offset, WalError>;
pub(super) type Caller = Box<dyn FnOnce(Outcome) + Send>;

/// Describes an error of a future or shadow log. [`WalError::Io`] adds nothing to its cause.
pub fn in_words(error: &WalError) -> String {
    match error {
        WalError::Io(cause) => with_causes(cause.get()),
        _ => with_causes(error),
    }
}

/// The kind of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Append,
    Sync,
    /// A truncation, or a change of stored values.
    Change,
}

/// The durations of calls, for the log that served first and for the other one.
#[derive(Debug, Default)]
pub struct Timings {
    pub append: [StageTimes; 2],
    pub sync: [StageTimes; 2],
    pub read: [StageTimes; 2],
}

struct Waiting {
    call: Call,
    began: Monotonic,
    /// When the first log answered.
    answered: Option<Monotonic>,
    /// The lowest offset at which the log was truncated since the call. Its result applies only below.
    cut: Option<Offset>,
    outcomes: [Option<Outcome>; 2],
    caller: Option<Caller>,
}

#[derive(Default)]
struct State {
    waiting: BTreeMap<u64, Waiting>,
    next: u64,
    /// The index of the serving log.
    serving: usize,
    /// Why the future or shadow log receives no more calls.
    ended: Option<String>,
    is_handing_over: bool,
    /// The handover is a [`super::disks::takeover`].
    is_takeover: bool,
    /// Whether the logs were truncated since the last append.
    is_cut: bool,
    /// Whether the next two are the ends that may be reported.
    limits: bool,
    written_end: Offset,
    durable_end: Offset,
}

impl State {
    /// A call that began after the truncation keeps its result: a sync may also cover the appends that follow.
    fn lower_ends(&mut self, from: Offset) {
        self.waiting.values_mut().for_each(|waiting| waiting.cut = waiting.cut.map(|cut| cut.min(from)));
        self.written_end = self.written_end.min(from);
        self.durable_end = self.durable_end.min(from);
    }
}

/// The calls of two paired logs.
pub struct Pairing {
    runtime: Runtime,
    /// Whether callers wait for the future or shadow log.
    waits: bool,
    timings: Arc<Timings>,
    state: Mutex<State>,
}

impl Pairing {
    pub(super) fn new(runtime: Runtime, waits: bool, timings: Arc<Timings>) -> Self {
        Self { runtime, waits, timings, state: Mutex::default() }
    }

    /// From now on, the reported ends advance beyond these only when both logs have. No call from before the pairing may be in
    /// progress, since its result would exceed them.
    pub(super) fn limit_from(&self, serving: LogState) {
        let state = &mut *lock(&self.state);
        (state.limits, state.written_end, state.durable_end) = (self.waits, serving.written_end, serving.durable_end);
    }

    /// Why the future or shadow log receives no more calls.
    pub fn ended(&self) -> Option<String> {
        lock(&self.state).ended.clone()
    }

    /// Whether one of the logs has not yet answered a truncation, or a change of stored values.
    pub(crate) fn is_changing(&self) -> bool {
        lock(&self.state).waiting.values().any(|waiting| waiting.call == Call::Change)
    }

    /// Registers a call. Returns its number, the index of the serving log, and whether the future or shadow log gets
    /// the call.
    pub(super) fn begin(&self, call: Call, caller: Caller) -> (u64, usize, bool) {
        let began = self.runtime.monotonic();
        let state = &mut *lock(&self.state);
        state.next += 1;
        let (outcomes, caller) = ([None, None], Some(caller));
        state.waiting.insert(state.next, Waiting { call, began, answered: None, cut: None, outcomes, caller });
        (state.next, state.serving, state.ended.is_none())
    }

    /// Forgets a call that the serving log has refused.
    pub(super) fn forget(&self, number: u64) {
        lock(&self.state).waiting.remove(&number);
    }

    /// Both logs have begun to remove the suffix from this offset on. No append has followed yet.
    pub(super) fn cut(&self, from: Offset) {
        let state = &mut *lock(&self.state);
        state.waiting.values_mut().for_each(|waiting| waiting.cut = waiting.cut.or(Some(from)));
        state.lower_ends(from);
        state.is_cut = true;
    }

    /// A log that was truncated after a gap ends before the gap. An isolated plug-in reports that only on completion.
    pub(super) fn before_append(&self, end: impl FnOnce() -> Offset) {
        let is_cut = std::mem::take(&mut lock(&self.state).is_cut);
        if is_cut {
            let end = end();
            lock(&self.state).lower_ends(end);
        }
    }

    /// The log with this index has answered.
    pub(super) fn answered(&self, number: u64, log: usize, outcome: Outcome) {
        let now = self.runtime.monotonic();
        let state = &mut *lock(&self.state);
        let Some(waiting) = state.waiting.get_mut(&number) else { return };
        let took = now.0.saturating_sub(waiting.began.0);
        match waiting.call {
            Call::Append => self.timings.append[log].observe(took),
            Call::Sync => self.timings.sync[log].observe(took),
            Call::Change => {}
        }
        let failure = outcome.as_ref().err().map(in_words);
        waiting.answered.get_or_insert(now);
        waiting.outcomes[log] = Some(outcome);
        match failure {
            Some(why) if log != state.serving && state.ended.is_none() => self.end_with(state, why),
            // The two logs may differ now.
            Some(why) if state.ended.is_none() => self.end_with(state, format!("the serving log has failed: {why}")),
            _ => self.settle(state, number),
        }
    }

    /// Completes a call if it has all results that it needs, and forgets it if no more will come.
    fn settle(&self, state: &mut State, number: u64) {
        let Some(waiting) = state.waiting.get_mut(&number) else { return };
        let is_alone = state.ended.is_some() && !state.is_handing_over;
        let outcome = match (&waiting.outcomes[state.serving], &waiting.outcomes[1 - state.serving]) {
            (None, _) => return,
            (Some(Ok(own)), Some(Ok(other))) if self.waits => Ok(*own.min(other)),
            (Some(Ok(_)), _) if self.waits && !is_alone => return,
            (Some(outcome), _) => outcome.clone(),
        };
        if let Ok(end) = &outcome {
            let end = waiting.cut.unwrap_or(*end).min(*end);
            state.written_end = state.written_end.max(end);
            if waiting.call == Call::Sync {
                state.durable_end = state.durable_end.max(end);
            }
        }
        if let Some(caller) = waiting.caller.take() {
            caller(outcome);
        }
        if state.ended.is_some() || waiting.outcomes.iter().all(Option::is_some) {
            state.waiting.remove(&number);
        }
    }

    fn end_with(&self, state: &mut State, why: String) {
        state.ended.get_or_insert(why);
        let numbers: Vec<u64> = state.waiting.keys().copied().collect();
        numbers.into_iter().for_each(|number| self.settle(state, number));
    }

    /// Continues without the future or shadow log.
    pub fn end(&self, why: String) {
        self.end_with(&mut lock(&self.state), why);
    }

    /// Continues without the future or shadow log if it has not answered a call within this time after the serving log.
    pub(crate) fn end_if_late(&self, limit: Duration) {
        let now = self.runtime.monotonic();
        let state = &mut *lock(&self.state);
        let is_late = |waiting: &Waiting| {
            waiting.outcomes[1 - state.serving].is_none() && waiting.answered.is_some_and(|at| at + limit < now)
        };
        if state.ended.is_none() && state.waiting.values().any(is_late) {
            self.end_with(state, format!("it has not answered a call within {} s", limit.as_secs()));
        }
    }

    /// Completes all calls with this error.
    pub(super) fn fail(&self, error: &WalError) {
        let state = &mut *lock(&self.state);
        state.ended.get_or_insert_with(|| in_words(error));
        let callers = std::mem::take(&mut state.waiting).into_values().filter_map(|waiting| waiting.caller);
        callers.for_each(|caller| caller(Err(error.clone())));
    }

    /// From now on, either log may serve after a crash. Returns `false` if the pairing has ended.
    pub(super) fn begin_handover(&self) -> bool {
        let state = &mut *lock(&self.state);
        state.is_handing_over = state.ended.is_none();
        state.is_handing_over
    }

    /// Like [`Self::begin_handover`], and appends are refused until that ends.
    pub(super) fn begin_takeover(&self) -> bool {
        lock(&self.state).is_takeover = true;
        self.begin_handover()
    }

    pub(super) fn refuses_appends(&self) -> bool {
        let state = lock(&self.state);
        state.is_takeover && state.is_handing_over
    }

    /// Lets the future log serve. Returns `false` if the pairing has ended.
    pub(super) fn swap(&self) -> bool {
        let state = &mut *lock(&self.state);
        if state.ended.is_none() {
            (state.serving, state.is_handing_over) = (1 - state.serving, false);
        }
        state.ended.is_none()
    }

    /// The serving log also serves after a crash.
    pub(super) fn give_up_handover(&self, why: String) {
        let state = &mut *lock(&self.state);
        state.is_handing_over = false;
        self.end_with(state, why);
    }

    /// Lowers the ends of the serving log to those that both logs have reached.
    pub(super) fn limit(&self, serving: LogState) -> LogState {
        let state = lock(&self.state);
        if !state.limits || state.ended.is_some() && !state.is_handing_over {
            return serving;
        }
        let written_end = serving.written_end.min(state.written_end.max(serving.start));
        let durable_end = serving.durable_end.min(state.durable_end.max(serving.start));
        LogState { written_end, durable_end, ..serving }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_runtime::clock::Clock;

    type Results = Arc<Mutex<Vec<Option<i64>>>>;

    fn pairing(waits: bool) -> (Pairing, Results) {
        let runtime = Runtime::tokio_without_writes(Clock::start());
        let pairing = Pairing::new(runtime, waits, Arc::default());
        pairing.limit_from(LogState::default());
        (pairing, Results::default())
    }

    /// Begins a sync, which the serving log completes at this offset.
    fn sync((pairing, results): &(Pairing, Results), end: i64) -> u64 {
        let results = results.clone();
        let caller = Box::new(move |outcome: Outcome| lock(&results).push(outcome.ok().map(|end| end.0)));
        let (number, serving, _) = pairing.begin(Call::Sync, caller);
        pairing.answered(number, serving, Ok(Offset(end)));
        number
    }

    /// The results so far, and the durable end if the serving log has 100.
    fn seen((pairing, results): &(Pairing, Results)) -> (Vec<Option<i64>>, i64) {
        let (end, written_end, durable_end) = (Offset(100), Offset(100), Offset(100));
        let state = pairing.limit(LogState { end, written_end, durable_end, ..LogState::default() });
        (lock(results).clone(), state.durable_end.0)
    }

    #[tokio::test]
    async fn a_move_reports_only_what_both_logs_hold() {
        let both = pairing(true);
        let number = sync(&both, 9);
        assert_eq!(seen(&both), (vec![], 0));
        both.0.answered(number, 1, Ok(Offset(7)));
        assert_eq!(seen(&both), (vec![Some(7)], 7));

        let number = sync(&both, 9);
        both.0.cut(Offset(3));
        both.0.answered(number, 1, Ok(Offset(9)));
        assert_eq!(seen(&both).1, 3, "that sync was for records that are gone");

        let number = sync(&both, 12);
        both.0.answered(number, 1, Err(WalError::Full));
        assert_eq!(seen(&both), (vec![Some(7), Some(9), Some(12)], 100));
        assert!(!both.0.begin_handover());
    }

    #[tokio::test]
    async fn a_call_from_before_a_truncation_counts_for_the_remaining_records() {
        let both = pairing(true);
        let number = sync(&both, 9);
        both.0.cut(Offset(5));
        both.0.cut(Offset(8));
        both.0.answered(number, 1, Ok(Offset(9)));
        assert_eq!(seen(&both).1, 5);
    }

    #[tokio::test]
    async fn only_calls_from_before_a_truncation_are_capped_at_the_next_append() {
        let both = pairing(true);
        let before = sync(&both, 9);
        both.0.cut(Offset(5));
        let after = sync(&both, 7);
        both.0.before_append(|| Offset(3));
        both.0.answered(before, 1, Ok(Offset(9)));
        assert_eq!(seen(&both).1, 3);
        both.0.answered(after, 1, Ok(Offset(7)));
        assert_eq!(seen(&both).1, 7);
    }

    #[tokio::test]
    async fn a_failure_during_a_handover_holds_results_until_it_is_given_up() {
        let both = pairing(true);
        assert!(both.0.begin_handover());
        let number = sync(&both, 9);
        both.0.answered(number, 1, Err(WalError::Full));
        sync(&both, 12);
        assert!(!both.0.swap());
        assert_eq!(seen(&both), (vec![], 0));
        both.0.give_up_handover("full".into());
        assert_eq!(seen(&both), (vec![Some(9), Some(12)], 100));
    }

    #[tokio::test]
    async fn after_a_handover_the_new_log_decides() {
        let both = pairing(true);
        let number = sync(&both, 9);
        assert!(both.0.begin_handover() && both.0.swap());
        both.0.answered(number, 1, Err(WalError::Full));
        assert_eq!(seen(&both).0, [None]);
    }

    #[tokio::test]
    async fn a_shadow_delays_nothing_and_ends_when_it_is_late() {
        let both = pairing(false);
        sync(&both, 9);
        assert_eq!(seen(&both), (vec![Some(9)], 100));
        both.0.end_if_late(Duration::from_secs(600));
        assert_eq!(both.0.ended(), None);
        tokio::time::sleep(Duration::from_millis(2)).await;
        both.0.end_if_late(Duration::ZERO);
        assert!(both.0.ended().is_some());
    }
}
