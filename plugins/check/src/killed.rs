//! Rules K: the state of a log after its process was killed many times, or after power failures.

use crate::device::Device;
use crate::history::{Abilities, History};
use crate::judge::{Judge, situation, steps_in_words};
use crate::process::temp_dir;
use crate::snapshot::{Expected, FIRST_LOG, Snapshot, find_state};
use crate::step::Step;
use crate::trial::{last_calls, recent_calls_in_words};
use chronik_conformance::wal::expect::mismatch;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread;
use std::time::Duration;

/// Number of times that the writer is killed. All rounds use the same store, since damage may only show later.
const KILLS: u64 = 16;
/// Minimum number of steps for the writer in each round. It is killed during one of them.
const STEPS: usize = 40;
/// Maximum delay between the last awaited acknowledgement and the kill, so that it happens during the following steps.
const MICROSECONDS_MORE: u64 = 3000;

/// When the writer of a round is killed.
#[derive(Clone, Copy)]
enum Kill {
    Anywhere,
    DuringTheLastStep,
    /// No later step syncs what the last one should have synced.
    AfterTheLastStep,
}

pub(crate) fn appending(judge: &Judge) {
    kill_often(judge, History::random_appends);
}

pub(crate) fn changing(judge: &Judge) {
    kill_often(judge, |history| {
        let at = history.any_offset();
        match history.rng.below(6) {
            // The new start may be inside a run; the new end may not.
            0 => history.add([Step::Prefix(at)]),
            1 if history.rng.once_in(4) => {
                let start = history.rng.below(10_000) as i64;
                history.add([Step::Reset(start)]);
            }
            1 | 2 if history.model().is_boundary(at) => history.add([Step::Suffix(at)]),
            3 => history.add([Step::Sync]),
            _ => history.random_appends(),
        }
    });
}

pub(crate) fn values(judge: &Judge) {
    kill_often(judge, History::put);
}

pub(crate) fn creating(judge: &Judge) {
    kill_often(judge, |history| {
        let number = 2 + history.rng.below(12) as u8;
        let exists = history.expected.logs.contains_key(&number);
        history.add([if exists { Step::Delete(number) } else { Step::Create(number) }]);
    });
}

/// Creates, quarantines and deletes the same few logs repeatedly. Quarantined data must not interfere, and a
/// deletion removes it too.
pub(crate) fn setting_aside(judge: &Judge) {
    kill_often(judge, |history| {
        let number = 2 + history.rng.below(4) as u8;
        let exists = history.expected.logs.contains_key(&number);
        let step = match history.rng.below(4) {
            0 if exists => Step::Delete(number),
            _ if exists => Step::Aside(number),
            _ => Step::Create(number),
        };
        history.add([step]);
    });
}

pub(crate) fn replacing(judge: &Judge) {
    let scratch = temp_dir();
    let plan = |_, history: &mut History| {
        let replacement = history.replacement();
        history.add([replacement]);
        Kill::DuringTheLastStep
    };
    interrupt_often(judge, &scratch.path().join("data"), is_acknowledged, || {}, plan);
}

/// Ends a history with one of the calls that must be durable. Each of them is last in some round.
fn add_durable_call(history: &mut History, number: u64, abilities: Abilities) {
    let other_log = 2 + number as u8;
    history.appends(2);
    history.add([Step::Sync]);
    match number % 8 {
        0 => history.add([Step::Suffix(history.base_of_last(1))]),
        1 => history.add([Step::Prefix(history.base_of_last(1))]),
        2 => history.add([Step::Reset(history.model().end + 100)]),
        3 => history.put(),
        4 if abilities.replaces => {
            let replacement = history.replacement();
            history.add([replacement]);
        }
        5 => history.add([Step::Create(other_log)]),
        kind @ (6 | 7) => {
            history.add([Step::Create(other_log), Step::Use(other_log)]);
            history.appends(2);
            let removal =
                if kind == 7 && abilities.sets_aside { Step::Aside(other_log) } else { Step::Delete(other_log) };
            history.add([Step::Sync, Step::Reopen, Step::Use(FIRST_LOG), removal]);
        }
        _ => {}
    }
}

/// Written data must survive every later operation that survives a power failure, so that the state afterwards is one
/// of the states that the log has had.
pub(crate) fn power(judge: &Judge) {
    let abilities = Abilities::of(&judge.subject);
    let mut device = Device::mounted().unwrap_or_else(|error| panic!("a disk could be mounted before: {error}"));
    let directory = device.at().join("data");
    let cut = || device.cut_power().unwrap_or_else(|error| panic!("the power cannot be cut: {error}"));
    let synced = |step: &Step| !matches!(step, Step::Order(_) | Step::Wait | Step::Roll | Step::Use(_));
    interrupt_often(judge, &directory, synced, cut, |round, history| {
        if round % 2 == 1 {
            add_durable_call(history, round / 2, abilities);
            return Kill::AfterTheLastStep;
        }
        while history.steps.len() < STEPS {
            let at = history.any_offset();
            match history.rng.below(12) {
                0 => history.add([Step::Sync, Step::Prefix(at)]),
                1 if history.model().is_boundary(at) => history.add([Step::Sync, Step::Suffix(at)]),
                2 => {
                    history.add([Step::Sync]);
                    history.put();
                }
                3 | 4 => history.add([Step::Sync]),
                _ => history.random_appends(),
            }
        }
        Kill::Anywhere
    });
}

pub(crate) fn writer_of(directory: &Path) -> String {
    format!("writer {}", directory.display())
}

/// A writer process. It prints an acknowledgement for each step that it has received and done.
pub(crate) struct Writer {
    child: Child,
    steps: Option<ChildStdin>,
    done: Lines<BufReader<ChildStdout>>,
}

impl Writer {
    pub fn start(command: &mut Command) -> Self {
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().unwrap_or_else(|error| panic!("no process to write: {error}"));
        let (steps, Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            panic!("the writer has no pipes");
        };
        Self { child, steps, done: BufReader::new(stdout).lines() }
    }

    /// Sends the process all its steps. It keeps its log open after them, until [`Self::wait`].
    fn with_steps(command: &mut Command, steps: &[Step]) -> Self {
        let mut writer = Self::start(command);
        steps.iter().for_each(|step| writer.send(step));
        writer
    }

    fn send(&mut self, step: &Step) {
        if let Some(steps) = &mut self.steps {
            // The process may have ended. This is reported later.
            let _it_may_be_gone = steps.write_all(format!("{step}\n").as_bytes());
        }
    }

    /// Sends a step and waits for its acknowledgement. Returns `false` if the process has ended.
    pub fn does(&mut self, step: &Step) -> bool {
        self.send(step);
        self.acknowledgements(1) == 1
    }

    /// Waits for this many more acknowledgements, and returns their number. It is less if the process has ended.
    fn acknowledgements(&mut self, wanted: usize) -> usize {
        self.done.by_ref().take(wanted).take_while(|line| matches!(line.as_deref(), Ok("done"))).count()
    }

    /// Kills the process and returns the number of acknowledgements that were not awaited yet.
    pub fn kill(mut self) -> usize {
        let _it_may_have_ended = self.child.kill();
        let next_steps = self.acknowledgements(usize::MAX);
        let _ended = self.child.wait();
        next_steps
    }

    /// Waits for the process to end. Returns the number of completed steps, and the error message if it did not
    /// complete all.
    pub fn wait(mut self) -> (usize, String) {
        self.steps = None;
        let done = self.acknowledgements(usize::MAX);
        let process = self.child.id();
        let words = match self.child.wait_with_output() {
            Ok(output) => {
                use std::os::unix::process::ExitStatusExt;
                if let Some(signal) = output.status.signal() {
                    let calls = last_calls(&std::env::temp_dir(), process);
                    let recent = recent_calls_in_words(&std::env::temp_dir(), process).join("\n");
                    panic!("after {done} steps the process was ended by signal {signal} {calls}\n{recent}");
                }
                String::from_utf8_lossy(&output.stderr).into_owned()
            }
            Err(error) => error.to_string(),
        };
        (done, words)
    }
}

/// Runs a writer until it ends. Returns the number of completed steps and the error message of the failed one.
pub(crate) fn run_to_end(command: &mut Command, steps: &[Step]) -> (usize, String) {
    Writer::with_steps(command, steps).wait()
}

/// Runs a writer until it has completed all steps, and then kills it, so that its log is not closed.
pub(crate) fn run_and_kill(command: &mut Command, steps: &[Step]) {
    let mut writer = Writer::with_steps(command, steps);
    let done = writer.acknowledgements(steps.len());
    if done < steps.len() {
        let (_, why) = writer.wait();
        panic!("{why}These calls were made:\n{}", steps_in_words(&steps[..=done]));
    }
    writer.kill();
}

/// `Order` only starts an append; the following `Wait` acknowledges it.
fn is_acknowledged(step: &Step) -> bool {
    !matches!(step, Step::Order(_))
}

/// Like [`interrupt_often`], but only the process is killed, at any step. `add_steps` is called until there are enough.
fn kill_often(judge: &Judge, add_steps: impl Fn(&mut History)) {
    let scratch = temp_dir();
    let plan = |_, history: &mut History| {
        while history.steps.len() < STEPS {
            add_steps(history);
        }
        Kill::Anywhere
    };
    interrupt_often(judge, &scratch.path().join("data"), is_acknowledged, || {}, plan);
}

/// Starts a writer with the steps that `plan` adds for a round, kills it, calls `after_kill`, and checks the store;
/// repeated many times. The store must match its state after the last acknowledged step for which `sure` holds, or
/// after a later one.
fn interrupt_often(
    judge: &Judge,
    directory: &Path,
    sure: impl Fn(&Step) -> bool,
    mut after_kill: impl FnMut(),
    plan: impl Fn(u64, &mut History) -> Kill,
) {
    let mut expected = Expected::default();
    for round in 0..KILLS {
        let mut history = History::after(expected.clone(), round);
        let kill = plan(round, &mut history);
        let History { steps, mut rng, .. } = history;
        let wanted = match kill {
            Kill::Anywhere => rng.index(steps.len() + 1),
            Kill::DuringTheLastStep => steps.len() - 1,
            Kill::AfterTheLastStep => steps.len(),
        };
        situation("");
        let mut writer = Writer::with_steps(&mut judge.again.command(&writer_of(directory)), &steps);
        let mut acknowledged = writer.acknowledgements(wanted);
        if acknowledged < wanted {
            let why = writer.wait().1;
            panic!("{why}After {round} kills, these calls were made:\n{}", steps_in_words(&steps[..=acknowledged]));
        }
        thread::sleep(Duration::from_micros(rng.below(MICROSECONDS_MORE)));
        acknowledged += writer.kill();
        after_kill();
        let next =
            steps.get(acknowledged).map_or_else(String::new, |step| format!("\nThe next one was {}.", step.call()));
        let done = steps_in_words(&steps[..acknowledged]);
        situation(&format!("Interruption {} came after these calls:\n{done}{next}", round + 1));
        let found = Snapshot::of(&judge.subject, directory)
            .unwrap_or_else(|why| panic!("{}", mismatch(why, "CK_OK", "engine_start and engine_close")));
        let sure = steps[..acknowledged].iter().rposition(&sure).map_or(0, |at| at + 1);
        expected = find_state(&expected.moments(&steps)[sure..], &found).unwrap_or_else(|why| panic!("{why}"));
    }
}
