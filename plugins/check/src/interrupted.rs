//! Rules that interrupt every call which changes a log, at its system calls.
//!
//! An engine executes a history once, while a [`Watch`] records its files. Then a new engine is started on what a kill
//! or a power failure would have left at each point. It must find a state that the contract allows, and go on from
//! there.

pub(crate) mod faults;

use crate::actor::{Actor, Failure};
use crate::examine;
use crate::history::{Abilities, CHANGED_LOG, History};
use crate::judge::{Judge, situation, steps_in_words};
use crate::process::{closed, temp_dir};
use crate::snapshot::{Expected, FIRST_LOG, Snapshot, find_state};
use crate::step::Step;
use crate::system_calls::Stops;
use crate::watch::{Crash, Fault, Files, Image, Point, Progress, SystemCall, Watch, is_sync};
use chronik_base::wal::{LogState, WalEngine};
use chronik_conformance::wal::expect::{mismatch, same};
use futures::executor::block_on;
use std::collections::HashSet;
use std::mem::discriminant;
use std::thread;
use std::time::Duration;

/// The most system calls of one step at which it is interrupted.
const CALLS_OF_A_STEP_MAX: usize = 16;
/// The same for appends, which the history has many of.
const CALLS_OF_AN_APPEND_MAX: usize = 2;
/// The same for successive calls of one kind on one file. A database makes two writes for each page, so its state between
/// two transactions is seen at many of them.
const EQUAL_CALLS_MAX: usize = 4;
/// An image is compared with so many earlier ones, so that an engine is started only once on equal ones.
const IMAGES_COMPARED: usize = 8;

/// A history as an engine has executed it.
struct Executed {
    steps: Vec<Step>,
    /// The expected state before the steps, and after each one.
    moments: Vec<Expected>,
    points: Vec<Point>,
    /// The system call that has had the planned fault.
    failed: Option<SystemCall>,
    /// How the step has failed that has ended the history early.
    failure: Option<Failure>,
}

/// Executes steps on an engine that starts on these files. With a fault, a step may fail, which ends the history. The
/// fault is planned after the first step. The last two points are those before and after the engine is closed.
fn execute(
    judge: &Judge,
    watch: &Watch,
    from: (&Files, &Expected),
    steps: &[Step],
    fault: Option<(usize, Fault)>,
) -> Executed {
    let (files, expected) = from;
    let scratch = temp_dir();
    watch.begin(scratch.path(), files, fault.is_none());
    let mut actor = Actor::start(&judge.subject, scratch.path());
    let mut moments = vec![expected.clone()];
    let mut progress = Progress::default();
    let mut is_overlapping = false;
    let mut last_failure = None;
    for step in steps {
        let mut moment = moments[progress.begun].clone();
        moment.step(step);
        moments.push(moment);
        progress.begun += 1;
        watch.begin_step(progress);
        match step {
            Step::Begin(_) => watch.delay_next_sync(),
            Step::Finish => {
                // An engine may take the runs that were appended during one sync for durable, until the next one.
                watch.move_delay();
                wait_for_delay(&actor, watch);
                let moment = &mut moments[progress.begun];
                let is_durable =
                    |(number, state): (u8, LogState)| number == moment.used && state.durable_end == state.end;
                if steps[progress.begun - 2] == Step::Wait && actor.states().any(is_durable) {
                    moment.step(&Step::Sync);
                    watch.record_reported(Progress { written: progress.begun, durable: progress.begun, ..progress });
                }
                watch.end_delay();
            }
            _ => {}
        }
        let mut outcome = actor.try_to(step);
        if outcome.as_ref().is_err_and(|failure| failure.may_retry) {
            outcome = actor.try_to(step);
        }
        match outcome {
            Ok(()) => {}
            Err(failure) if fault.is_some() => {
                last_failure = Some(failure);
                break;
            }
            Err(failure) => panic!("{}", mismatch(failure.why, "CK_OK", step.call())),
        }
        match step {
            Step::Order(_) => continue,
            Step::Begin(_) => {
                is_overlapping = true;
                wait_for_delay(&actor, watch);
                continue;
            }
            Step::Finish => is_overlapping = false,
            _ => {}
        }
        progress.written = progress.begun;
        if !is_overlapping {
            for (number, state) in actor.states() {
                let log = moments[progress.begun].logs.entry(number).or_default();
                let what = format_args!("ck_state.start and end of log {number} after {}", step.call());
                same((state.start.0, state.end.0), (log.model.start, log.model.end), what);
                // What the engine calls durable must survive, too.
                log.durable_end = log.durable_end.max(state.durable_end.0);
            }
            progress.durable = progress.begun;
        }
        watch.end_step(progress);
        if let (1, Some((calls_before, fault))) = (progress.begun, fault) {
            watch.plan_fault(calls_before, fault);
        }
    }
    let failed = watch.end_fault();
    watch.end_step(progress);
    if failed.is_some() {
        let _it_may_report_the_fault = block_on(actor.engine.close());
    } else {
        closed(&actor.engine);
    }
    watch.end_step(progress);
    Executed { steps: steps.to_vec(), moments, points: watch.end(), failed, failure: last_failure }
}

/// Waits until a sync is delayed, or the calls that were begun have completed.
fn wait_for_delay(actor: &Actor, watch: &Watch) {
    while actor.is_waiting() && !watch.has_delayed_sync() {
        thread::sleep(Duration::from_millis(1));
    }
}

/// At most `max` items, evenly spread, with the first and the last one.
fn spread<T>(items: Vec<T>, max: usize) -> impl Iterator<Item = T> {
    let last = items.len().saturating_sub(1);
    let chosen: Vec<_> = (0..max).map(|number| number * last / (max - 1)).collect();
    items.into_iter().enumerate().filter(move |(at, _)| chosen.contains(at)).map(|(_, item)| item)
}

impl Executed {
    fn last_files(&self, before_close: bool) -> &Point {
        let mut between_steps = self.points.iter().rev().filter(|point| point.call.is_none());
        between_steps.nth(usize::from(before_close)).expect("there are points before and after the close")
    }

    /// The points between steps, and those of the chosen system calls up to the limits. A step is not interrupted if an
    /// earlier one of its kind has made the same calls.
    fn chosen_points(&self, is_chosen: impl Fn(&SystemCall) -> bool) -> Vec<&Point> {
        let mut chosen = Vec::new();
        let mut seen = HashSet::new();
        for points in self.points.chunk_by(|one, next| one.progress == next.progress) {
            chosen.extend(points.iter().filter(|point| point.call.is_none()));
            let step = points[0].progress.begun.checked_sub(1).map(|at| &self.steps[at]);
            let calls: Vec<_> = points.iter().filter_map(Point::call_in_words).collect();
            if !seen.insert((step.map(discriminant), calls)) {
                continue;
            }
            let mut of_step = Vec::new();
            for equal in points.chunk_by(|one, next| one.call_in_words() == next.call_in_words()) {
                let wanted = equal.iter().filter(|point| point.call.as_ref().is_some_and(&is_chosen));
                of_step.extend(spread(wanted.collect(), EQUAL_CALLS_MAX));
            }
            let is_append = matches!(step, Some(Step::Order(_) | Step::Wait));
            chosen.extend(spread(of_step, if is_append { CALLS_OF_AN_APPEND_MAX } else { CALLS_OF_A_STEP_MAX }));
        }
        chosen
    }

    fn describe(&self, point: &Point, crash: Crash) -> String {
        let Progress { begun, written, .. } = point.progress;
        let when = match (&point.call, written == begun && begun > 0) {
            _ if point.is_reported => {
                "during a sync of these calls, when ck_state.durable_end was the end already".to_owned()
            }
            (Some(call), false) => format!("during the last of these calls, before its {}", call.in_words),
            (Some(call), true) => format!("after these calls, before the engine's {}", call.in_words),
            (None, false) => "after the last of these calls had failed".to_owned(),
            (None, true) => "after these calls had completed".to_owned(),
        };
        format!("{} {when}:\n{}", crash.in_words(), steps_in_words(&self.steps[..begun]))
    }

    /// The state that the contract allows after this crash and that matches `found`.
    fn allowed(&self, point: &Point, crash: Crash, found: &Snapshot) -> Result<Expected, String> {
        let Progress { begun, written, durable } = point.progress;
        if crash == Crash::Kill {
            return find_state(&self.moments[written..=begun], found);
        }
        let possible: Vec<_> = self.moments[durable..=begun].iter().map(|it| it.without_lost_runs(found)).collect();
        find_state(&possible, found)
    }

    /// Starts an engine on what each crash leaves. `cause` is said first in a message.
    fn check<'a>(&self, judge: &Judge, cause: &str, crashes: impl IntoIterator<Item = (&'a Point, Crash)>) {
        let mut checked: Vec<(Image, Snapshot)> = Vec::new();
        for (point, crash) in crashes {
            situation(&format!("{cause}{}", self.describe(point, crash)));
            let allowed = |found: &Snapshot| self.allowed(point, crash, found).unwrap_or_else(|why| panic!("{why}"));
            let image = point.files.after(crash);
            if let Some((_, found)) = checked.iter().rev().take(IMAGES_COMPARED).find(|(other, _)| *other == image) {
                allowed(found);
                continue;
            }
            let scratch = temp_dir();
            image.write(scratch.path()).unwrap_or_else(|error| panic!("the files cannot be written: {error}"));
            let mut actor = Actor::start(&judge.subject, scratch.path());
            let found = Snapshot::taken(&actor.engine);
            go_on(&mut actor, allowed(&found));
            closed(&actor.engine);
            checked.push((image, found));
        }
        situation("");
    }
}

/// Leftovers of an interrupted call may only show when the log is created again, or appended to and opened again.
fn go_on(actor: &mut Actor, expected: Expected) {
    let mut history = History::after(expected, 2);
    if !history.expected.logs.contains_key(&CHANGED_LOG) {
        history.add([Step::Create(CHANGED_LOG)]);
    }
    history.add([Step::Use(CHANGED_LOG)]);
    history.appends(1);
    history.add([Step::Reopen]);
    history.steps.iter().for_each(|step| actor.must(step));
    examine::one_log(&actor.engine, &history.expected, CHANGED_LOG);
}

fn execute_new(judge: &Judge, watch: &Watch, history: &History) -> Executed {
    execute(judge, watch, (&Files::default(), &Expected::default()), &history.steps, None)
}

fn execute_every_change(judge: &Judge, watch: &Watch) -> Executed {
    execute_new(judge, watch, &History::every_change(Abilities::of(&judge.subject)))
}

pub(crate) fn killed(judge: &Judge) {
    let executions = Watch::during(Stops::Changes, |watch| {
        [execute_every_change(judge, watch), execute_new(judge, watch, &History::large_appends())]
    });
    for executed in executions {
        // A sync changes nothing that a kill leaves, so the next point has the same files.
        let points = executed.chosen_points(|call| !is_sync(&call.effect));
        executed.check(judge, "", points.into_iter().map(|point| (point, Crash::Kill)));
    }
}

/// The most is lost just before a sync. A power failure that loses nothing is left to the rule about kills.
fn check_power_failures(judge: &Judge, cause: &str, executed: &Executed) {
    let points = executed.chosen_points(|call| is_sync(&call.effect));
    let crashes = points.into_iter().flat_map(|point| point.power_failures().map(move |crash| (point, crash)));
    let losses = crashes.filter(|(point, crash)| point.files.after(*crash) != point.files.after(Crash::Kill));
    executed.check(judge, cause, losses);
}

pub(crate) fn power(judge: &Judge) {
    let (every_change, after_kill) = Watch::during(Stops::Changes, |watch| {
        let every_change = execute_every_change(judge, watch);
        // After a kill, the engine finds runs that are only in the system's cache.
        let mut history = History::two_logs();
        history.appends(2);
        let killed = execute_new(judge, watch, &history);
        let from = (&killed.last_files(true).files, &Expected { used: FIRST_LOG, ..history.expected });
        (every_change, execute(judge, watch, from, &[Step::Use(CHANGED_LOG), Step::Sync], None))
    });
    check_power_failures(judge, "", &every_change);
    check_power_failures(
        judge,
        "The process was killed after appends without a sync, and started again. ",
        &after_kill,
    );
}

#[cfg(test)]
mod tests {
    use super::spread;

    #[test]
    fn spread_items_include_both_ends() {
        let spread = |count: usize, max| spread((0..count).collect(), max).collect::<Vec<_>>();
        assert_eq!(spread(0, 4), [0; 0]);
        assert_eq!(spread(3, 4), [0, 1, 2]);
        assert_eq!(spread(10, 4), [0, 3, 6, 9]);
    }
}
