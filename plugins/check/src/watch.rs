//! Watches an engine in this process. Before each of its system calls that changes a file, it records what a crash
//! would leave. It can also delay a sync, and let a call fail.
//!
//! Syncs are only recorded and never made, so these rules do not wait for a disk.

mod files;
mod scan;

pub(crate) use files::{Crash, FileNumber, Files, Image};

use crate::judge::skip;
use crate::system_calls::{self, Answer, Effect, Stopped, Stops};
use rustix::io::Errno;
use scan::Scanner;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// A sync is delayed for at most this time, because the calls that are made meanwhile may wait for it.
const DELAY_MAX: Duration = Duration::from_millis(200);
/// Many times the calls of any history.
const POINTS_MAX: usize = 20_000;

/// How far a history has come, in numbers of steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub begun: usize,
    /// The steps whose effects must survive a kill.
    pub written: usize,
    /// The steps whose effects must survive a power failure, except for appends that were not synced.
    pub durable: usize,
}

/// A moment at which the engine can be interrupted.
#[derive(Clone)]
pub(crate) struct Point {
    pub files: Files,
    pub progress: Progress,
    /// The system call that comes next. `None` between two steps.
    pub call: Option<SystemCall>,
    /// The file that this call syncs.
    synced_next: Option<FileNumber>,
    /// Whether `progress` is what the engine has reported during a sync, and not what has completed.
    pub is_reported: bool,
}

impl Point {
    /// What a power failure may leave here.
    pub fn power_failures(&self) -> impl Iterator<Item = Crash> {
        Crash::POWER_FAILURES.into_iter().chain(self.synced_next.map(Crash::WithoutFile))
    }

    pub fn call_in_words(&self) -> Option<&str> {
        self.call.as_ref().map(|call| call.in_words.as_str())
    }
}

#[derive(Clone)]
pub(crate) struct SystemCall {
    pub effect: Effect,
    /// Its name and its file.
    pub in_words: String,
}

/// What happens to one of the engine's system calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// It fails with `EIO`.
    Error,
    /// It extends a file by half of its bytes, and the next write fails with `ENOSPC`.
    FullDevice,
    /// It and the next write each store only a part of their first slice, and nothing fails.
    ShortWrites,
}

struct DelayedSync {
    /// Dropping it ends the delay.
    _end: Sender<()>,
    since: Instant,
    /// The number of points, with its own.
    points: usize,
}

struct Watched {
    scanner: Scanner,
    progress: Progress,
    points: Vec<Point>,
    /// Whether each system call is a point. If not, the files are only read for syncs and between steps.
    records_calls: bool,
    /// The fault, and the number of calls before it.
    fault: Option<(usize, Fault)>,
    /// The call that has had the fault.
    failed: Option<SystemCall>,
    /// What the fault does to the next write.
    next_write: Option<Answer>,
    delays_next_sync: bool,
    delayed_sync: Option<DelayedSync>,
    /// Why the points do not describe the engine.
    blocker: Option<String>,
}

impl Watched {
    fn record(&mut self, call: Option<SystemCall>) {
        if self.points.len() >= POINTS_MAX {
            self.blocker = Some(format!("the engine makes more than {POINTS_MAX} system calls for a few changes"));
        }
        if self.blocker.is_some() {
            return;
        }
        let is_read = matches!(call, Some(SystemCall { effect: Effect::Read(_), .. }));
        let scanned = if is_read { Ok(()) } else { self.scanner.scan() };
        let synced_next = match &call {
            Some(SystemCall { effect: Effect::Sync(file), .. }) => self.scanner.number_of(file),
            _ => None,
        };
        match scanned {
            Ok(()) => self.points.push(Point {
                files: self.scanner.files.clone(),
                progress: self.progress,
                call,
                synced_next,
                is_reported: false,
            }),
            Err(error) => self.blocker = Some(format!("the engine's files cannot be read at each call: {error}")),
        }
    }

    /// The answer that the planned fault requires for this call, if any.
    fn fault_of(&mut self, call: &SystemCall) -> Option<Answer> {
        let is_write = matches!(call.effect, Effect::Write { .. });
        if is_write && self.next_write.is_some() {
            return self.next_write.take();
        }
        let (calls_before, fault) = self.fault.take()?;
        if calls_before > 0 {
            self.fault = Some((calls_before - 1, fault));
            return None;
        }
        match fault {
            Fault::FullDevice if !matches!(call.effect, Effect::Write { extends: true, .. }) => None,
            Fault::FullDevice => {
                self.failed = Some(call.clone());
                self.next_write = Some(Answer::Fail(Errno::NOSPC.raw_os_error()));
                Some(Answer::WriteHalf)
            }
            Fault::ShortWrites if !is_write => None,
            Fault::ShortWrites => {
                self.failed = Some(call.clone());
                self.next_write = Some(Answer::WriteHalfASlice);
                self.next_write
            }
            Fault::Error => {
                self.failed = Some(call.clone());
                Some(Answer::Fail(Errno::IO.raw_os_error()))
            }
        }
    }

    fn handle(&mut self, stopped: Stopped) {
        let effect = stopped.effect();
        let in_words = match &effect {
            Effect::Write { file, .. } | Effect::Read(file) | Effect::Resize(file) | Effect::Sync(file) => {
                match self.scanner.name_of(file) {
                    Some(name) if name.as_os_str().is_empty() => {
                        format!("{} of the engine's directory", stopped.name())
                    }
                    Some(name) => format!("{} of {}", stopped.name(), name.display()),
                    None => return pass(stopped, &effect),
                }
            }
            Effect::Rename | Effect::SyncAll => stopped.name().to_owned(),
            Effect::Hidden => {
                self.blocker = Some(format!("the engine uses {}, whose writes cannot be seen", stopped.name()));
                return pass(stopped, &effect);
            }
        };
        let call = SystemCall { effect, in_words };
        if self.records_calls || is_sync(&call.effect) || matches!(call.effect, Effect::Write { is_durable: true, .. })
        {
            self.record(Some(call.clone()));
        }
        if let Some(answer) = self.fault_of(&call) {
            return stopped.answer(answer);
        }
        let synced = match &call.effect {
            Effect::Write { file, is_durable: true, .. } => self.scanner.sync_always(file),
            Effect::Sync(file) => self.scanner.sync(file),
            Effect::SyncAll => {
                self.scanner.files.sync_all();
                Ok(())
            }
            _ => Ok(()),
        };
        if let Err(error) = synced {
            self.blocker = Some(format!("a file of the engine that has no name cannot be read: {error}"));
        }
        if is_sync(&call.effect) && std::mem::take(&mut self.delays_next_sync) {
            let (end, ended) = channel();
            self.delayed_sync = Some(DelayedSync { _end: end, since: Instant::now(), points: self.points.len() });
            thread::spawn(move || {
                let _either_ends_the_delay = ended.recv_timeout(DELAY_MAX);
                stopped.answer(Answer::Succeed);
            });
        } else {
            pass(stopped, &call.effect);
        }
    }
}

pub(crate) fn is_sync(effect: &Effect) -> bool {
    matches!(effect, Effect::Sync(_) | Effect::SyncAll)
}

fn pass(stopped: Stopped, effect: &Effect) {
    stopped.answer(if is_sync(effect) { Answer::Succeed } else { Answer::Continue });
}

fn locked(watched: &Mutex<Option<Watched>>) -> MutexGuard<'_, Option<Watched>> {
    watched.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Shared with the thread that handles the stopped calls. A watched thread must neither use files nor panic while it holds
/// the lock, because its call would wait for that thread.
pub(crate) struct Watch {
    watched: Arc<Mutex<Option<Watched>>>,
    /// Asks a thread that is not watched for a point between two steps. It drops the sender when it has recorded the
    /// point.
    step_ends: Sender<Sender<()>>,
}

impl Watch {
    /// Does the work on a thread that is watched, with all threads that it starts. That must be the first to load the
    /// plug-in. Ends the rule as not checked if this system cannot watch.
    ///
    /// The caller's own system calls are not stopped, which would make them slow. Its later syncs are skipped.
    pub fn during<T: Send>(stops: Stops, work: impl FnOnce(&Self) -> T + Send) -> T {
        let outcome = thread::scope(|scope| scope.spawn(|| work(&Self::install(stops))).join());
        system_calls::skip_syncs();
        outcome.unwrap_or_else(|why| std::panic::resume_unwind(why))
    }

    fn install(stops: Stops) -> Self {
        let (step_ends, requests) = channel();
        let watch = Self { watched: Arc::default(), step_ends };
        let shared = watch.watched.clone();
        thread::spawn(move || {
            for _recorded in requests {
                locked(&shared).iter_mut().for_each(|watched| watched.record(None));
            }
        });
        let shared = watch.watched.clone();
        let handle = move |stopped: Stopped| match &mut *locked(&shared) {
            Some(watched) => watched.handle(stopped),
            None => {
                let effect = stopped.effect();
                pass(stopped, &effect);
            }
        };
        system_calls::supervise(stops, handle).unwrap_or_else(|why| skip(why));
        watch
    }

    fn with<T: Default>(&self, work: impl FnOnce(&mut Watched) -> T) -> T {
        locked(&self.watched).as_mut().map(work).unwrap_or_default()
    }

    /// Writes the files to an empty directory, and watches it.
    pub fn begin(&self, directory: &Path, files: &Files, records_calls: bool) {
        let scanner = Scanner::resume(directory, files);
        let scanner = scanner.unwrap_or_else(|error| panic!("the files cannot be written: {error}"));
        *locked(&self.watched) = Some(Watched {
            scanner,
            progress: Progress::default(),
            points: Vec::new(),
            records_calls,
            fault: None,
            failed: None,
            next_write: None,
            delays_next_sync: false,
            delayed_sync: None,
            blocker: None,
        });
    }

    pub fn begin_step(&self, progress: Progress) {
        self.with(|watched| watched.progress = progress);
    }

    /// Records a point between two steps.
    pub fn end_step(&self, progress: Progress) {
        self.begin_step(progress);
        let (recorded, wait) = channel();
        let _the_thread_ends_with_the_watch = self.step_ends.send(recorded);
        let _it_is_dropped = wait.recv();
    }

    pub fn plan_fault(&self, calls_before: usize, fault: Fault) {
        self.with(|watched| watched.fault = Some((calls_before, fault)));
    }

    /// Lets no further call fail. Returns the one that has had the fault.
    pub fn end_fault(&self) -> Option<SystemCall> {
        self.with(|watched| {
            watched.fault = None;
            watched.next_write = None;
            watched.failed.take()
        })
    }

    pub fn delay_next_sync(&self) {
        self.with(|watched| watched.delays_next_sync = true);
    }

    pub fn has_delayed_sync(&self) -> bool {
        self.with(|watched| watched.delayed_sync.is_some())
    }

    /// Ends the delay of a sync, and delays the next one.
    pub fn move_delay(&self) {
        self.with(|watched| {
            watched.delays_next_sync = true;
            watched.delayed_sync = None;
        });
    }

    /// Records that the engine has just reported this progress, without the delayed sync. Records nothing if that may
    /// have returned, or if other calls have followed it.
    pub fn record_reported(&self, progress: Progress) {
        self.with(|watched| {
            let is_last = |sync: &DelayedSync| sync.since.elapsed() < DELAY_MAX && sync.points == watched.points.len();
            if let Some(point) = watched.points.last().filter(|_| watched.delayed_sync.as_ref().is_some_and(is_last)) {
                watched.points.push(Point { progress, call: None, is_reported: true, ..point.clone() });
            }
        });
    }

    pub fn end_delay(&self) {
        self.with(|watched| {
            watched.delays_next_sync = false;
            watched.delayed_sync = None;
        });
    }

    /// Stops watching, and returns the points. Ends the rule as not checked if they do not describe the engine.
    pub fn end(&self) -> Vec<Point> {
        let watched = locked(&self.watched).take();
        match watched {
            Some(Watched { blocker: Some(why), .. }) => skip(why),
            Some(Watched { points, .. }) => points,
            None => Vec::new(),
        }
    }
}
