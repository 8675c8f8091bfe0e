//! Rules that let one system call of an engine fail.

use super::{CALLS_OF_A_STEP_MAX, Executed, execute, execute_new, spread};
use crate::history::{Abilities, CHANGED_LOG, History};
use crate::judge::{Judge, situation, steps_in_words};
use crate::snapshot::{Expected, FIRST_LOG};
use crate::step::{Shape, Step};
use crate::system_calls::{Effect, Stops};
use crate::watch::{Crash, Fault, Files, SystemCall, Watch};
use chronik_base::wal::Survives;
use chronik_conformance::wal::expect::mismatch;

/// Of successive calls of one kind on one file, the first and the last one fail.
const EQUAL_CALLS_MAX: usize = 2;
/// The same while a log is opened, when each of them reads another part of it.
const EQUAL_READS_MAX: usize = 6;

/// A store with sealed segments, and each kind of change of it. The first step of a change only opens the log.
fn changes(abilities: Abilities) -> (History, Vec<Vec<Step>>) {
    let mut history = History::two_logs();
    let replacement = abilities.replaces.then(|| history.replacement());
    history.appends(2);
    let small = history.next_run();
    let large = Shape { bytes: 5000, ..small };
    let mut changes = vec![
        vec![Step::Order(small), Step::Wait, Step::Sync],
        vec![Step::Order(large), Step::Wait, Step::Reopen],
        vec![Step::Suffix(history.model().runs[1].base.0)],
        vec![Step::Prefix(history.base_of_last(1) + 1)],
        vec![Step::Reset(500)],
        vec![Step::Put("a".to_owned(), "b".to_owned())],
        vec![Step::Create(CHANGED_LOG + 1)],
        vec![Step::Delete(CHANGED_LOG)],
    ];
    changes.extend(replacement.map(|step| vec![step]));
    changes.extend(abilities.sets_aside.then(|| vec![Step::Aside(CHANGED_LOG)]));
    changes.iter_mut().for_each(|steps| steps.insert(0, Step::Use(CHANGED_LOG)));
    history.add([Step::Restart, Step::Use(FIRST_LOG)]);
    (history, changes)
}

/// The faults for the system calls that a history makes after its first step, each with the number of calls before it.
fn faults(executed: &Executed) -> Vec<(usize, Fault)> {
    let of_change = executed.points.iter().filter(|point| point.progress.written > 0);
    let until_the_close = of_change.take_while(|point| point.progress.written < executed.steps.len());
    let calls: Vec<_> = until_the_close.filter_map(|point| point.call.as_ref()).enumerate().collect();
    let mut faults = Vec::new();
    for equal in calls.chunk_by(|(_, one), (_, next)| one.in_words == next.in_words) {
        let max = if matches!(equal[0].1.effect, Effect::Read(_)) { EQUAL_READS_MAX } else { EQUAL_CALLS_MAX };
        faults.extend(spread(equal.to_vec(), max).map(|(at, _)| (at, Fault::Error)));
        // A write that does not extend the file needs no space.
        let last_growth = equal.iter().rfind(|(_, call)| matches!(call.effect, Effect::Write { extends: true, .. }));
        faults.extend(last_growth.map(|(at, _)| (*at, Fault::FullDevice)));
    }
    let mut faults: Vec<_> = spread(faults, CALLS_OF_A_STEP_MAX).collect();
    if executed.steps.contains(&Step::Wait) {
        let first_write = calls.iter().find(|(_, call)| matches!(call.effect, Effect::Write { .. }));
        faults.extend(first_write.map(|(at, _)| (*at, Fault::ShortWrites)));
    }
    faults
}

/// Executes the steps once for each fault. Returns the executions with their faults in words.
fn with_each_fault(judge: &Judge, watch: &Watch, from: (&Files, &Expected), steps: &[Step]) -> Vec<(String, Executed)> {
    let mut all = Vec::new();
    for (calls_before, fault) in faults(&execute(judge, watch, from, steps, None)) {
        situation(&format!("A system call was made to fail during these calls:\n{}", steps_in_words(steps)));
        let executed = execute(judge, watch, from, steps, Some((calls_before, fault)));
        let Some(SystemCall { in_words, .. }) = &executed.failed else { continue };
        let cause = match fault {
            Fault::Error => format!("The engine's {in_words} failed with EIO. "),
            Fault::FullDevice => format!("The engine's {in_words} was short, and its next write failed with ENOSPC. "),
            Fault::ShortWrites => format!("The engine's {in_words} and its next write were short. "),
        };
        all.push((cause, executed));
    }
    situation("");
    all
}

/// Each execution is followed by a crash, or by a close of the engine.
fn check(judge: &Judge, executions: &[(String, Executed)]) {
    let survives_power_loss = Abilities::of(&judge.subject).survives == Survives::PowerLoss;
    let crash = if survives_power_loss { Crash::OnlySynced } else { Crash::Kill };
    for (cause, executed) in executions {
        executed.check(judge, cause, [(executed.last_files(true), crash), (executed.last_files(false), Crash::Kill)]);
    }
}

pub(crate) fn in_changes(judge: &Judge) {
    let executions: Vec<_> = Watch::during(Stops::Changes, |watch| {
        let (history, changes) = changes(Abilities::of(&judge.subject));
        let filled = execute_new(judge, watch, &history);
        let from = (&filled.last_files(false).files, &history.expected);
        changes.iter().flat_map(|steps| with_each_fault(judge, watch, from, steps)).collect()
    });
    check(judge, &executions);
}

/// An engine that takes a failed read for the end of a log removes what follows. Its last runs are written and not synced,
/// so no file says that they must be there.
pub(crate) fn in_opening(judge: &Judge) {
    let executions = Watch::during(Stops::ChangesAndReads, |watch| {
        let mut history = History::two_logs();
        history.appends(3);
        let mut files = execute_new(judge, watch, &history).last_files(true).files.clone();
        // The system has written them to the device since the kill.
        files.sync_all();
        let expected = Expected { used: FIRST_LOG, ..history.expected };
        with_each_fault(judge, watch, (&files, &expected), &[Step::Use(FIRST_LOG), Step::Use(CHANGED_LOG)])
    });
    // A broker quarantines a damaged log, or stops serving it.
    for (cause, executed) in &executions {
        if let Some(failure) = executed.failure.as_ref().filter(|failure| failure.reports_damage) {
            panic!("{}\n{cause}The log is intact.", mismatch(&failure.why, "CK_IO or CK_OK", "log_open"));
        }
    }
    check(judge, &executions);
}
