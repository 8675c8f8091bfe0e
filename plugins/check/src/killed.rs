//! Rules K: the state of a log after its process was killed many times, or after power failures.

use crate::device::Device;
use crate::judge::Judge;
use crate::process::temp_dir;
use crate::snapshot::{Expected, Snapshot};
use crate::trial::last_calls;
use crate::writer::Step;
use chronik_conformance::wal::Rng;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread;
use std::time::Duration;

/// Number of times that the writer is killed. All rounds use the same store, since damage may only show later.
const KILLS: u64 = 16;
/// Minimum number of steps for the writer in each round. It is killed during one of them.
const STEPS: u64 = 40;
/// Maximum delay between the last awaited acknowledgement and the kill, so that it happens during the following steps.
const MICROSECONDS_MORE: u64 = 3000;

pub(crate) fn appending(judge: &Judge) {
    kill_often(judge, add_appends);
}

pub(crate) fn changing(judge: &Judge) {
    kill_often(judge, |expected, rng, steps| {
        let model = &expected.model;
        let at = model.start + rng.below((model.end - model.start + 1) as u64) as i64;
        match rng.below(6) {
            // The new start may be inside a run; the new end may not.
            0 => steps.push(Step::Prefix(at)),
            1 if rng.below(4) == 0 => steps.push(Step::Reset(rng.below(10_000) as i64)),
            1 | 2 if model.is_boundary(at) => steps.push(Step::Suffix(at)),
            3 => steps.push(Step::Sync),
            _ => add_appends(expected, rng, steps),
        }
    });
}

pub(crate) fn values(judge: &Judge) {
    kill_often(judge, |_, rng, steps| {
        let value = rng.below(1 << 40).to_string();
        steps.push(Step::Put(value.clone(), value.repeat(1 + rng.below(20) as usize)));
    });
}

pub(crate) fn creating(judge: &Judge) {
    kill_often(judge, |expected, rng, steps| {
        let number = 2 + rng.below(12) as u8;
        steps.push(if expected.logs.contains(&number) { Step::Delete(number) } else { Step::Create(number) });
    });
}

/// Creates, sets aside and deletes the same few logs repeatedly. Data that was set aside must not interfere, and a
/// deletion removes it too.
pub(crate) fn setting_aside(judge: &Judge) {
    kill_often(judge, |expected, rng, steps| {
        let number = 2 + rng.below(4) as u8;
        let there = expected.logs.contains(&number);
        steps.push(match rng.below(4) {
            0 if there => Step::Delete(number),
            _ if there => Step::Aside(number),
            _ => Step::Create(number),
        });
    });
}

/// Written data must survive every later operation that survives a power failure, so that the state afterwards is one
/// of the states that the log has had.
pub(crate) fn power(judge: &Judge) {
    let mut device = Device::mounted().unwrap_or_else(|error| panic!("a disk could be mounted before: {error}"));
    let directory = device.at().join("data");
    let cut = || device.cut_power().unwrap_or_else(|error| panic!("the power cannot be cut: {error}"));
    let synced = |step: &Step| !matches!(step, Step::Order(..) | Step::Wait);
    interrupt_often(judge, &directory, synced, cut, |expected, rng, steps| {
        let model = &expected.model;
        let at = model.start + rng.below((model.end - model.start + 1) as u64) as i64;
        let value = rng.below(1 << 40).to_string();
        match rng.below(12) {
            0 => steps.extend([Step::Sync, Step::Prefix(at)]),
            1 if model.is_boundary(at) => steps.extend([Step::Sync, Step::Suffix(at)]),
            2 => steps.extend([Step::Sync, Step::Put(value.clone(), value)]),
            3 | 4 => steps.push(Step::Sync),
            _ => add_appends(expected, rng, steps),
        }
    });
}

/// Adds a few appends.
pub(crate) fn add_appends(expected: &Expected, rng: &mut Rng, steps: &mut Vec<Step>) {
    let mut base = expected.model.end;
    let epoch = expected.model.last_epoch();
    for _ in 0..=rng.below(4) {
        let records = 1 + rng.below(5) as i64;
        let bytes = if rng.below(20) == 0 { 9000 } else { 1 + rng.below(400) as usize };
        steps.push(Step::Order(base, records, epoch, base, bytes));
        base += records;
    }
    steps.push(Step::Wait);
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

    /// Sends the process all its steps.
    fn with_steps(command: &mut Command, steps: &[Step]) -> Self {
        let mut writer = Self::start(command);
        steps.iter().for_each(|step| writer.send(step));
        writer.steps = None;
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
                    panic!("after {done} steps the process was ended by signal {signal} {calls}");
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
        panic!("{:?} failed: {why}", steps[done].to_string());
    }
    writer.kill();
}

/// Finds the state that matches `found` among `moments`, starting at `acknowledged`.
pub(crate) fn find_state(moments: &[Expected], acknowledged: usize, found: &Snapshot) -> Result<Expected, String> {
    let possible = &moments[acknowledged..];
    let moment = possible.iter().rev().find(|moment| moment.snapshot() == *found);
    moment.cloned().ok_or_else(|| {
        let (least, most) =
            (moments[acknowledged].snapshot().summary(), moments[moments.len() - 1].snapshot().summary());
        format!("acknowledged was {least}; the last step leads to {most}; found {}", found.summary())
    })
}

/// Like [`interrupt_often`], but only the process is killed.
fn kill_often(judge: &Judge, next_steps: impl Fn(&Expected, &mut Rng, &mut Vec<Step>)) {
    let temp_dir = temp_dir();
    // `Order` only starts an append; the following `Wait` acknowledges it.
    let acknowledged = |step: &Step| !matches!(step, Step::Order(..));
    interrupt_often(judge, &temp_dir.path().join("data"), acknowledged, || {}, next_steps);
}

/// Starts a writer with the steps that `next_steps` chooses, kills it at a random step, calls `after_kill`, and checks the store;
/// repeated many times. The store must match its state after the last acknowledged step for which `sure` holds, or
/// after a later one.
fn interrupt_often(
    judge: &Judge,
    directory: &Path,
    sure: impl Fn(&Step) -> bool,
    mut after_kill: impl FnMut(),
    next_steps: impl Fn(&Expected, &mut Rng, &mut Vec<Step>),
) {
    let mut expected = Expected::default();
    for kill in 0..KILLS {
        let mut rng = Rng(kill);
        let (mut steps, mut moments) = (Vec::new(), vec![expected.clone()]);
        while (steps.len() as u64) < STEPS {
            let mut next = Vec::new();
            next_steps(&expected, &mut rng, &mut next);
            for step in next {
                expected.step(&step);
                moments.push(expected.clone());
                steps.push(step);
            }
        }
        let mut writer = Writer::with_steps(&mut judge.again.command(&writer_of(directory)), &steps);
        let wanted = rng.below(steps.len() as u64 + 1) as usize;
        let mut acknowledged = writer.acknowledgements(wanted);
        if acknowledged < wanted {
            let why = writer.wait().1;
            panic!(
                "kill {kill}: after {acknowledged} steps the engine failed to do {:?}: {why}",
                steps[acknowledged].to_string()
            );
        }
        thread::sleep(Duration::from_micros(rng.below(MICROSECONDS_MORE)));
        acknowledged += writer.kill();
        after_kill();
        let found = Snapshot::of(&judge.subject, directory)
            .unwrap_or_else(|why| panic!("kill {kill}: the store cannot be opened after {acknowledged} steps: {why}"));
        let sure = steps[..acknowledged].iter().rposition(&sure).map_or(0, |at| at + 1);
        expected = find_state(&moments, sure, &found)
            .unwrap_or_else(|why| panic!("kill {kill}, after {acknowledged} steps: {why}"));
    }
}
