//! The log of a replica. It passes calls to the log that serves, and can also pass them to a log in a second engine.
//!
//! Without a future or shadow log, an append, a sync or a read costs one uncontended read lock more. [`replacing`] has
//! the rules for compactions.

mod receiving;
mod replacing;

pub(crate) use replacing::{Announced, BetweenReplacements, joined};

use super::pairing::{Call, Caller, Outcome, Pairing, Timings};
use bytes::Bytes;
use chronik_core::copies::LogLocation;
use chronik_core::ids::Offset;
use chronik_core::pending::{Done, Inbox, Pending, Started};
use chronik_core::time::Timestamp;
use chronik_core::wal::repair::Repairable;
use chronik_core::wal::{
    Appended, Chunk, ChunkInFiles, FileInfo, IncomingFile, LogState, ReadRange, Refused, Rejected, Replacement, Run,
    SealedFile, SegmentInfo, SegmentTimes, Segmented, Wal, WalError,
};
use chronik_runtime::{Runtime, lock};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The bytes that are collected while the last records are copied. That takes milliseconds.
const COLLECTED_BYTES_MAX: usize = 16 << 20;

/// A log with the name of its engine.
#[derive(Clone)]
pub struct NamedLog {
    pub engine: String,
    pub log: Arc<dyn Wal>,
    /// `engine` is its name.
    pub location: LogLocation,
}

impl NamedLog {
    pub(crate) fn new(location: LogLocation, log: Arc<dyn Wal>) -> Self {
        Self { engine: location.to_string(), log, location }
    }
}

enum Second {
    None,
    /// The appends since [`PairedLog::collect`] with their size; `None` if they were too many.
    Collecting(Mutex<Option<(Vec<Run>, usize)>>),
    Paired(NamedLog, Arc<Pairing>),
    /// The log must be opened again. Until then, it keeps this state.
    Retired(LogState, WalError),
}

struct Logs {
    serving: NamedLog,
    second: Second,
}

/// What a call changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Values,
    Prefix,
    /// The records from this offset on.
    Suffix(Offset),
}

/// The truncations, the received files, the replacements and the changes of stored values. A copy that overlaps one of them may be wrong.
#[derive(Default)]
struct Changes {
    begun: u64,
    ended: u64,
    /// The lowest offset from which the suffix was removed since [`PairedLog::take_cut`].
    cut: Option<Offset>,
    /// The number of future or shadow logs so far.
    pairings: u64,
    /// The number of truncations of either end that have begun.
    truncations: u64,
    replacements: replacing::Replacements,
}

/// The log of a replica.
pub struct PairedLog {
    logs: RwLock<Logs>,
    changes: Arc<Mutex<Changes>>,
    /// Locked while a replacement is committed, and during a handover.
    copy: Arc<tokio::sync::Mutex<Option<replacing::CopyLog>>>,
}

/// Passes the result of one call to a function.
struct Then<F>(Mutex<Option<F>>);

impl<T, F: FnOnce(T) + Send> Inbox<T> for Then<F> {
    fn deliver(&self, _: u64, outcome: T) {
        let then = lock(&self.0).take();
        then.into_iter().zip([outcome]).for_each(|(then, outcome)| then(outcome));
    }
}

/// Starts a call whose result goes to `then`, whether it comes at once or later.
fn start<T: 'static, E>(
    call: impl FnOnce(Done<T>) -> Result<Started<T>, E>,
    then: impl FnOnce(T) + Send + 'static,
) -> Result<(), E> {
    let inbox = Arc::new(Then(Mutex::new(Some(then))));
    if let Started::Now(outcome) = call(Done::new(inbox.clone(), 0))? {
        inbox.deliver(0, outcome);
    }
    Ok(())
}

/// Makes a call on both logs. `end` extracts the offset from a result.
fn call_both<T: 'static>(
    (serving, second, pairing): (&NamedLog, &NamedLog, &Arc<Pairing>),
    (kind, caller, end): (Call, Caller, fn(T) -> Offset),
    call: impl Fn(&dyn Wal, Done<Result<T, WalError>>) -> Result<Started<Result<T, WalError>>, Box<Rejected>>,
) -> Result<(), Box<Rejected>> {
    let (number, index, is_paired) = pairing.begin(kind, caller);
    let on = |log: &NamedLog, index| {
        let pairing = pairing.clone();
        start(|done| call(&*log.log, done), move |result| pairing.answered(number, index, result.map(end)))
    };
    on(serving, index).inspect_err(|_| pairing.forget(number))?;
    if is_paired && let Err(rejected) = on(second, 1 - index) {
        pairing.end(format!("it has refused an append: {}", rejected.why));
    }
    Ok(())
}

impl PairedLog {
    pub(super) fn new(serving: NamedLog) -> Self {
        Self {
            logs: RwLock::new(Logs { serving, second: Second::None }),
            changes: Arc::default(),
            copy: Arc::default(),
        }
    }

    fn logs(&self) -> RwLockReadGuard<'_, Logs> {
        self.logs.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// No call begins while this is held.
    fn logs_mut(&self) -> RwLockWriteGuard<'_, Logs> {
        self.logs.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn serving(&self) -> NamedLog {
        self.logs().serving.clone()
    }

    /// For calls that may block.
    fn serving_log(&self) -> Arc<dyn Wal> {
        self.logs().serving.log.clone()
    }

    /// Whether the log was closed, deleted or opened again.
    pub(crate) fn is_retired(&self) -> bool {
        matches!(self.logs().second, Second::Retired(..))
    }

    /// Answers all waiting and later changes with this error.
    pub(super) fn retire(&self, error: WalError) {
        let mut logs = self.logs_mut();
        let mut state = logs.serving.log.state();
        match &logs.second {
            Second::Retired(..) => return,
            Second::Paired(_, pairing) => {
                state = pairing.limit(state);
                pairing.fail(&error);
            }
            Second::None | Second::Collecting(_) => {}
        }
        logs.second = Second::Retired(state, error);
        lock(&self.changes).replacements.handovers += 1;
    }

    /// The number of changes so far; `None` while one is in progress.
    pub fn changes(&self) -> Option<u64> {
        let changes = lock(&self.changes);
        (changes.begun == changes.ended).then_some(changes.begun)
    }

    /// The number of truncations of either end that have begun.
    pub(crate) fn truncations(&self) -> u64 {
        lock(&self.changes).truncations
    }

    /// The lowest offset from which the suffix was removed since the last call.
    pub(crate) fn take_cut(&self) -> Option<Offset> {
        lock(&self.changes).cut.take()
    }

    /// Keeps the appends from now on for [`Self::pair`], and returns the state before them.
    pub fn collect(&self) -> LogState {
        let mut logs = self.logs_mut();
        if matches!(logs.second, Second::None | Second::Collecting(_)) {
            logs.second = Second::Collecting(Mutex::new(Some((Vec::new(), 0))));
        }
        logs.serving.log.state()
    }

    /// Passes the collected appends and all further changes to a log that has the state of [`Self::collect`]. Returns
    /// `None` if it has missed something: the number of `changes` is higher now, there were too many appends, or the
    /// copy could not be flagged as incomplete.
    pub fn pair(&self, second: NamedLog, changes: u64, how: (Runtime, bool, Arc<Timings>)) -> Option<Arc<Pairing>> {
        let mut logs = self.logs_mut();
        let Second::Collecting(collected) = &logs.second else { return None };
        let (runs, _) = lock(collected).take()?;
        match &mut *lock(&self.changes) {
            now if now.replacements.flag_failure.is_some() => return None,
            now if (now.begun, now.ended) == (changes, changes) => now.pairings += 1,
            _ => return None,
        }
        for run in runs {
            // A failed write also fails the next call.
            start(|done| second.log.append(run, done), drop).ok()?;
        }
        let pairing = Arc::new(Pairing::new(how.0, how.1, how.2));
        logs.second = Second::Paired(second, pairing.clone());
        Some(pairing)
    }

    /// Waits until both logs of a move durably hold all that was acknowledged. From then on, they hold all that will be.
    pub(crate) async fn converge(&self) -> Result<(), WalError> {
        // Calls from before the pairing report ends that only the serving log has reached. They end before this sync.
        Pending::start(|done| self.sync(self.state().end, done)).await?;
        if let Logs { serving, second: Second::Paired(_, pairing) } = &*self.logs_mut() {
            pairing.limit_from(serving.log.state());
        }
        Pending::start(|done| self.sync(self.state().end, done)).await.map(drop)
    }

    /// Continues with the serving log alone. Must not be called during a handover.
    pub(crate) fn unpair(&self) {
        let mut logs = self.logs_mut();
        match &logs.second {
            Second::Retired(..) => return,
            Second::Paired(_, pairing) => pairing.end("it is no longer needed".into()),
            Second::None | Second::Collecting(_) => {}
        }
        logs.second = Second::None;
    }

    /// Begins a handover during which the logs do not grow, and returns their end. `None` if the future log has missed
    /// a call.
    pub(super) fn begin_takeover(&self) -> Option<Offset> {
        let Logs { serving, second: Second::Paired(_, pairing) } = &*self.logs_mut() else { return None };
        pairing.begin_takeover().then(|| serving.log.state().end)
    }

    /// Lets the future log serve. Returns `false` if it has missed a call.
    pub(super) fn swap(&self) -> bool {
        let Logs { serving, second: Second::Paired(second, pairing) } = &mut *self.logs_mut() else { return false };
        if !pairing.swap() {
            return false;
        }
        std::mem::swap(serving, second);
        lock(&self.changes).replacements.handovers += 1;
        true
    }

    /// Truncates, or changes stored values.
    fn change(
        &self,
        change: Change,
        done: Done<Result<(), WalError>>,
        call: impl Fn(&dyn Wal, Done<Result<(), WalError>>) -> Started<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        let logs = self.logs();
        if let Second::Retired(_, error) = &logs.second {
            return Started::Now(Err(error.clone()));
        }
        let cut = if let Change::Suffix(from) = change { Some(from) } else { None };
        let changes = self.changes.clone();
        {
            let mut changes = lock(&changes);
            changes.begun += 1;
            changes.truncations += u64::from(change != Change::Values);
            changes.cut = changes.cut.into_iter().chain(cut).min();
        }
        let ended = move |result| {
            lock(&changes).ended += 1;
            done.complete(result);
        };
        let call = |log: &dyn Wal, done| Ok(call(log, done));
        let _never_rejected = match &logs.second {
            Second::Paired(second, pairing) => {
                let caller = Box::new(move |outcome: Outcome| ended(outcome.map(drop)));
                let begun =
                    call_both((&logs.serving, second, pairing), (Call::Change, caller, |()| Offset::ZERO), call);
                // A sync that began before this call may report the former end.
                cut.into_iter().for_each(|from| pairing.cut(from));
                begun
            }
            _ => start(|done| call(&*logs.serving.log, done), ended),
        };
        Started::Later
    }

    /// Applies a setting to the logs that keep segments.
    fn each_segmented(&self, act: impl Fn(&dyn Segmented)) {
        let logs = self.logs();
        logs.serving.log.segmented().into_iter().for_each(&act);
        if let Second::Paired(second, _) = &logs.second {
            second.log.segmented().into_iter().for_each(act);
        }
    }
}

impl Wal for PairedLog {
    fn state(&self) -> LogState {
        let logs = self.logs();
        match &logs.second {
            Second::None | Second::Collecting(_) => logs.serving.log.state(),
            Second::Paired(_, pairing) => pairing.limit(logs.serving.log.state()),
            Second::Retired(state, _) => *state,
        }
    }

    fn append(
        &self,
        run: Run,
        done: Done<Result<Appended, WalError>>,
    ) -> Result<Started<Result<Appended, WalError>>, Box<Rejected>> {
        let logs = self.logs();
        match &logs.second {
            Second::None => logs.serving.log.append(run, done),
            Second::Collecting(collected) => {
                let started = logs.serving.log.append(run.clone(), done)?;
                let mut collected = lock(collected);
                collected.take_if(|(_, bytes)| *bytes > COLLECTED_BYTES_MAX);
                if let Some((runs, bytes)) = &mut *collected {
                    *bytes += run.bytes.len();
                    runs.push(run);
                }
                Ok(started)
            }
            Second::Paired(_, pairing) if pairing.refuses_appends() => {
                Err(Box::new(Rejected { why: Refused::Full, run }))
            }
            Second::Paired(second, pairing) => {
                pairing.before_append(|| logs.serving.log.state().end);
                let caller = Box::new(|end: Outcome| done.complete(end.map(|written_end| Appended { written_end })));
                let call = (Call::Append, caller as Caller, (|it| it.written_end) as fn(Appended) -> Offset);
                call_both((&logs.serving, second, pairing), call, |log, done| log.append(run.clone(), done))?;
                Ok(Started::Later)
            }
            Second::Retired(_, WalError::Closed) => Err(Box::new(Rejected { why: Refused::Closed, run })),
            Second::Retired(..) => Err(Box::new(Rejected { why: Refused::Failed, run })),
        }
    }

    fn write_queued(&self) {
        let logs = self.logs();
        let second = if let Second::Paired(second, _) = &logs.second { Some(second.log.clone()) } else { None };
        let serving = logs.serving.log.clone();
        drop(logs);
        serving.write_queued();
        second.into_iter().for_each(|log| log.write_queued());
    }

    fn sync(&self, upto: Offset, done: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>> {
        let logs = self.logs();
        match &logs.second {
            Second::None | Second::Collecting(_) => logs.serving.log.sync(upto, done),
            Second::Paired(second, pairing) => {
                let caller = Box::new(|end| done.complete(end));
                let sync = |log: &dyn Wal, done| Ok(log.sync(upto, done));
                let _never_rejected =
                    call_both((&logs.serving, second, pairing), (Call::Sync, caller, |end| end), sync);
                Started::Later
            }
            Second::Retired(_, error) => Started::Now(Err(error.clone())),
        }
    }

    fn read(&self, range: ReadRange, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>> {
        self.logs().serving.log.read(range, done)
    }

    fn in_files(&self, range: ReadRange) -> Option<ChunkInFiles> {
        self.logs().serving.log.in_files(range)
    }

    fn in_files_without_short_runs(&self, range: ReadRange, run_bytes_min: usize) -> Option<ChunkInFiles> {
        self.logs().serving.log.in_files_without_short_runs(range, run_bytes_min)
    }

    fn truncate_suffix(&self, from: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.change(Change::Suffix(from), done, |log, done| log.truncate_suffix(from, done))
    }

    fn truncate_prefix(&self, upto: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.change(Change::Prefix, done, |log, done| log.truncate_prefix(upto, done))
    }

    fn reset(&self, start: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.change(Change::Suffix(Offset::ZERO), done, |log, done| log.reset(start, done))
    }

    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        self.logs().serving.log.offset_for_timestamp(time, done)
    }

    fn offset_for_timestamp_from(
        &self,
        from: Offset,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        self.logs().serving.log.offset_for_timestamp_from(from, time, done)
    }

    fn meta_put(
        &self,
        entries: Vec<(String, Option<Bytes>)>,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        self.change(Change::Values, done, |log, done| log.meta_put(entries.clone(), done))
    }

    fn meta_get(
        &self,
        key: &str,
        done: Done<Result<Option<Bytes>, WalError>>,
    ) -> Started<Result<Option<Bytes>, WalError>> {
        self.logs().serving.log.meta_get(key, done)
    }

    fn is_superseded(&self) -> bool {
        self.logs().serving.log.is_superseded()
    }

    fn segmented(&self) -> Option<&dyn Segmented> {
        self.logs().serving.log.segmented().map(|_| self as &dyn Segmented)
    }

    fn close(&self, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.retire(WalError::Closed);
        self.serving_log().close(done)
    }
}

/// After a handover, the serving log may have no segments although [`Wal::segmented`] has just returned some.
impl Segmented for PairedLog {
    fn segments(&self) -> Vec<SegmentInfo> {
        self.serving_log().segmented().map(Segmented::segments).unwrap_or_default()
    }

    fn times(&self, base: Offset) -> SegmentTimes {
        self.serving_log().segmented().map(|segmented| segmented.times(base)).unwrap_or_default()
    }

    fn roll(&self) {
        self.each_segmented(|segmented| segmented.roll());
    }

    fn set_segment_bytes(&self, segment_bytes: u64) {
        self.each_segmented(|segmented| segmented.set_segment_bytes(segment_bytes));
    }

    fn set_syncs_each_append(&self, syncs: bool) {
        self.each_segmented(|segmented| segmented.set_syncs_each_append(syncs));
    }

    fn allow_format(&self, format: i16) {
        self.each_segmented(|segmented| segmented.allow_format(format));
    }

    fn start_of_last(&self, bytes: u64) -> Option<Offset> {
        self.serving_log().segmented()?.start_of_last(bytes)
    }

    fn replace(&self, range: Range<Offset>) -> Result<Box<dyn Replacement>, WalError> {
        self.begin_replacement(range)
    }

    fn sealed_file(&self, from: Offset) -> Option<Box<dyn SealedFile>> {
        self.logs().serving.log.segmented()?.sealed_file(from)
    }

    fn repairable(&self) -> Option<Arc<dyn Repairable>> {
        self.serving_log().segmented()?.repairable()
    }

    fn receives_files(&self) -> bool {
        let logs = self.logs();
        matches!(logs.second, Second::None) && logs.serving.log.segmented().is_some_and(Segmented::receives_files)
    }

    fn receive_file(&self, file: FileInfo) -> Result<Box<dyn IncomingFile>, WalError> {
        self.begin_file(file)
    }
}

#[cfg(test)]
mod tests;
