//! The file with the recorded calls. It is mapped into memory, so it is complete however the process ends.
//!
//! It has three areas of lines that are filled up with zeros: the names of the calls that have not returned, the last
//! calls that change something, and the last calls that only read. The last two are separate, so that many reads do not
//! displace the changes that led to their results.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Longer lines are cut off.
const LINE_BYTES: usize = 400;
/// More threads than a rule has.
const RUNNING_MAX: usize = 32;
/// The numbers of calls that are kept. Together they fill about half a screen.
const CHANGES_MAX: usize = 12;
const READS_MAX: usize = 4;
const FILE_BYTES: usize = (RUNNING_MAX + CHANGES_MAX + READS_MAX) * LINE_BYTES;

static RECORD: OnceLock<Mutex<Record>> = OnceLock::new();

/// Whether a call changes something.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Change,
    Read,
}

struct Entry {
    number: u64,
    line: usize,
    name: &'static str,
    context: Option<u64>,
    call: String,
    is_completed: bool,
}

struct Record {
    mapped: &'static mut [u8],
    calls: u64,
    changes: VecDeque<Entry>,
    reads: VecDeque<Entry>,
    is_stopped: bool,
}

/// Calls come from any thread. The lock is not held during a call into the plug-in.
fn record() -> Option<MutexGuard<'static, Record>> {
    RECORD.get().map(|record| record.lock().unwrap_or_else(PoisonError::into_inner))
}

impl Record {
    fn write(&mut self, line: usize, text: &str) {
        let line = &mut self.mapped[line * LINE_BYTES..][..LINE_BYTES];
        let bytes = text.len().min(LINE_BYTES);
        line.fill(0);
        line[..bytes].copy_from_slice(&text.as_bytes()[..bytes]);
    }

    /// Adds a call, in the place of the oldest one of its kind.
    fn add(&mut self, kind: Kind, name: &'static str, context: Option<u64>, call: String) {
        let (entries, first_line, max) = match kind {
            Kind::Change => (&mut self.changes, RUNNING_MAX, CHANGES_MAX),
            Kind::Read => (&mut self.reads, RUNNING_MAX + CHANGES_MAX, READS_MAX),
        };
        let oldest = if entries.len() == max { entries.pop_front() } else { None };
        let line = oldest.map_or(first_line + entries.len(), |oldest| oldest.line);
        let text = format!("{} {call} has not returned", self.calls);
        entries.push_back(Entry { number: self.calls, line, name, context, call, is_completed: false });
        self.write(line, &text);
    }

    /// Writes the outcome of a call, unless the call was displaced or has completed.
    fn end(&mut self, is_wanted: impl Fn(&Entry) -> bool, completes: bool, outcome: impl FnOnce(&str) -> String) {
        let mut entries = self.changes.iter_mut().chain(&mut self.reads);
        let Some(entry) = entries.find(|entry| !entry.is_completed && is_wanted(entry)) else { return };
        entry.is_completed = completes;
        let text = format!("{} {} {}", entry.number, entry.call, outcome(entry.name));
        let line = entry.line;
        if !self.is_stopped {
            self.write(line, &text);
        }
    }
}

/// A call that has not returned.
pub(super) struct Call {
    number: u64,
    running_line: Option<usize>,
}

impl Call {
    pub fn begin(kind: Kind, name: &'static str, context: Option<u64>, arguments: &str) -> Self {
        let Some(mut record) = record() else { return Self { number: 0, running_line: None } };
        record.calls += 1;
        let running_line = (0..RUNNING_MAX).find(|line| record.mapped[line * LINE_BYTES] == 0);
        if let Some(line) = running_line {
            record.write(line, name);
        }
        if !record.is_stopped {
            record.add(kind, name, context, format!("{name}({arguments})"));
        }
        Self { number: record.calls, running_line }
    }

    pub fn returned(self, outcome: &str) {
        let Some(mut record) = record() else { return };
        if let Some(line) = self.running_line {
            record.write(line, "");
        }
        let shown = |_: &str| if outcome.is_empty() { String::new() } else { format!("= {outcome}") };
        record.end(|entry| entry.number == self.number, false, shown);
    }
}

/// Records the completion of a pending call. `outcome` gets the name of its function.
pub(super) fn completed(context: u64, outcome: impl FnOnce(&str) -> String) {
    if let Some(mut record) = record() {
        let shown = |name: &str| format!("= CK_PENDING, then {}", outcome(name));
        record.end(|entry| entry.context == Some(context), true, shown);
    }
}

pub(crate) fn is_recording() -> bool {
    RECORD.get().is_some()
}

/// Records all calls into plug-ins that this process enters from now on. A process can load only one plug-in then.
///
/// # Errors
/// If the file cannot be created.
pub fn record_calls(into: &Path) -> io::Result<()> {
    if is_recording() {
        return Ok(());
    }
    // Written, so that the mapping needs no more space on the device.
    std::fs::write(into, vec![0; FILE_BYTES])?;
    let file = File::options().read(true).write(true).open(into)?;
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the system chooses the address, so no other memory is affected.
    let at = unsafe { libc::mmap(std::ptr::null_mut(), FILE_BYTES, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    if at == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the mapping has this length and is never removed. Only this slice writes to the file.
    let mapped = unsafe { std::slice::from_raw_parts_mut(at.cast::<u8>(), FILE_BYTES) };
    let record = Record { mapped, calls: 0, changes: VecDeque::new(), reads: VecDeque::new(), is_stopped: false };
    let _the_first_file_stays = RECORD.set(Mutex::new(record));
    Ok(())
}

/// Keeps the present result of [`recent_calls`], so that the calls that clean up after a failure do not displace it.
pub fn keep_recent_calls() {
    if let Some(mut record) = record() {
        record.is_stopped = true;
    }
}

fn lines_of(file: &Path) -> io::Result<Vec<String>> {
    let text = |line: &[u8]| String::from_utf8_lossy(line).trim_end_matches(['\0', ' ']).to_owned();
    Ok(std::fs::read(file)?.chunks(LINE_BYTES).map(text).collect())
}

/// The functions of the plug-in that threads were in when the process ended.
///
/// # Errors
/// If the file cannot be read.
pub fn interrupted_calls(file: &Path) -> io::Result<Vec<String>> {
    Ok(lines_of(file)?.into_iter().take(RUNNING_MAX).filter(|name| !name.is_empty()).collect())
}

/// The last calls with their arguments and results, in order. Each has its number among all calls of the process.
///
/// # Errors
/// If the file cannot be read.
pub fn recent_calls(file: &Path) -> io::Result<Vec<(u64, String)>> {
    let numbered = |line: &String| {
        let (number, call) = line.split_once(' ')?;
        Some((number.parse().ok()?, call.to_owned()))
    };
    let mut calls: Vec<_> = lines_of(file)?.iter().skip(RUNNING_MAX).filter_map(numbered).collect();
    calls.sort_unstable();
    Ok(calls)
}
