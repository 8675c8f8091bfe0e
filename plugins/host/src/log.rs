//! One log of a plug-in.
//!
//! Each call becomes an [`Op`] in a slot and completes once: with the call's return value, with its callback, or, if
//! the plug-in breaks the contract or misses the deadline, with an error from the host. After a breach the log is
//! *distrusted*: it returns `Failed` with the reason, and makes no more calls to the plug-in until the log was closed
//! and opened again. [`calls`] makes the calls, [`replace`] those of compaction, [`op`] describes a pending one, and [`lent`] holds the memory that it
//! uses.

mod calls;
mod lent;
mod log_ref;
mod op;
mod replace;

pub(crate) use calls::PluginLog;
pub(crate) use lent::Lent;
pub(crate) use log_ref::LogRef;
pub(crate) use op::{FailureReason, Op, Request, Waiter};

use crate::buffer;
use crate::engine::EngineContext;
use crate::numbers;
use crate::plugin::{Append, Functions, WriteQueued};
use crate::reaper;
use crate::slots::{self, FreeSlot, Lookup};
use crate::stuck::{Function, Watched};
use crate::validate;
use chronik_base::ids::{LogId, Offset};
use chronik_base::payload::Payload;
use chronik_base::wal::{Cause, LogState, WalError};
use chronik_plugin_abi as abi;
use chronik_plugin_abi::ck_result;
use std::ffi::c_void;
use std::mem::size_of;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};

/// In [`Log::call_counts`]: no further call may begin.
const CLOSING: u64 = 1 << 63;
/// In [`Log::call_counts`]: one call inside the plug-in.
const ACTIVE_CALL: u64 = 1;
/// In [`Log::call_counts`]: one pending append. The number of calls inside the plug-in stays below this, since each has a
/// thread.
const IN_FLIGHT: u64 = 1 << 32;
/// In [`Log::call_counts`]: the log's user has dropped it. The last pending append releases the log.
const USER_DROPPED: u64 = 1 << 62;
/// In [`Log::end_known`]: a truncation or reset has moved the end, and no append has succeeded since.
const UNKNOWN: i64 = i64::MIN;

/// Progress of a close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closing {
    Open,
    Closed,
    /// The plug-in did not close the log in time and may still use it.
    TimedOut,
}

/// The fields that every append uses come first, so that they share cache lines.
#[repr(C)]
pub(crate) struct Log {
    handle: *mut c_void,
    /// The calls inside the plug-in, counted in [`ACTIVE_CALL`], the pending appends, counted in [`IN_FLIGHT`], and
    /// [`CLOSING`] and [`USER_DROPPED`]. The last call to return starts the close, so no call runs during or after it.
    call_counts: AtomicU64,
    append: Append,
    write_queued: Option<WriteQueued>,
    /// Whether `write_queued` may be called during and after the close.
    writes_until_release: bool,
    /// The highest offset that was ever passed to an append. No offset from the plug-in may be greater.
    highest: AtomicI64,
    end_known: AtomicI64,
    /// Number of truncations and resets. Checks that assume that ends only grow are valid while it does not change.
    changes: AtomicU64,
    /// `BUSY` results that no `ready` has followed yet. Negative if the `ready` was called first: the plug-in may call
    /// it from another thread before `append` has returned `BUSY`.
    ready_owed: AtomicI64,
    /// Whether an append is inside the plug-in. The host makes one at a time.
    appending: AtomicBool,
    distrusted: AtomicBool,
    /// Whether appends pass [`ck_append_args::kept`](abi::ck_append_args::kept).
    keeps_appends: bool,
    watched: Watched,
    append_args_size: u32,
    failed: OnceLock<Cause>,
    context: u64,
    appends_max: u64,
    append_bytes_max: u64,
    engine_context: Arc<EngineContext>,
    /// Bytes of pending appends, counted only if the plug-in limits them.
    in_flight_bytes: AtomicU64,
    id: LogId,
    close_op: Mutex<Option<Op>>,
    closing: Mutex<Closing>,
    closing_changed: Condvar,
    /// The tick of the first `BUSY` that no `ready` has followed, or that of the last `ready` if more are due.
    busy_since: AtomicU64,
    last_state: Mutex<LogState>,
}

// SAFETY: only the plug-in dereferences the handle, and the contract allows calling every function from any thread,
// concurrently with others.
unsafe impl Send for Log {}
// SAFETY: as above.
unsafe impl Sync for Log {}

/// The parameters of [`Log::new`].
pub(crate) struct Opened {
    pub engine_context: Arc<EngineContext>,
    pub id: LogId,
    pub handle: *mut c_void,
    pub context: u64,
    pub appends_max: u32,
    pub append_bytes_max: u64,
}

impl Log {
    /// If the plug-in reports an impossible state, the log is out of service from the beginning.
    pub fn new(opened: Opened) -> Arc<Self> {
        let unlimited = |max: u64| if max == 0 { u64::MAX } else { max };
        let engine_context = opened.engine_context;
        let log = Arc::new(Self {
            append: engine_context.functions.append,
            write_queued: engine_context.functions.write_queued,
            writes_until_release: engine_context.writes_until_release,
            keeps_appends: engine_context.keeps_appends,
            watched: engine_context.watched,
            append_args_size: engine_context.minor.append_args_size(),
            engine_context,
            id: opened.id,
            handle: opened.handle,
            context: opened.context,
            appends_max: unlimited(u64::from(opened.appends_max)),
            append_bytes_max: unlimited(opened.append_bytes_max),
            call_counts: AtomicU64::new(0),
            close_op: Mutex::default(),
            closing: Mutex::new(Closing::Open),
            closing_changed: Condvar::new(),
            failed: OnceLock::new(),
            distrusted: AtomicBool::new(false),
            changes: AtomicU64::new(0),
            highest: AtomicI64::new(i64::MAX),
            end_known: AtomicI64::new(UNKNOWN),
            in_flight_bytes: AtomicU64::new(0),
            ready_owed: AtomicI64::new(0),
            busy_since: AtomicU64::new(0),
            appending: AtomicBool::new(false),
            last_state: Mutex::default(),
        });
        numbers::register_log(opened.context, &log);
        let state = log.state();
        log.highest.store(state.end.0, Ordering::Release);
        log.end_known.store(state.end.0, Ordering::Release);
        log
    }

    /// The number that identifies the log in the plug-in's callbacks.
    pub fn context(&self) -> u64 {
        self.context
    }

    pub fn highest(&self) -> i64 {
        self.highest.load(Ordering::Acquire)
    }

    /// An append up to `end` is about to be made. The calls that change `highest` are made one after the other.
    fn raise_highest(&self, end: Offset) {
        if self.highest() < end.0 {
            self.highest.store(end.0, Ordering::Release);
        }
    }

    /// Whether the plug-in limits the bytes of pending appends.
    fn bounds_append_bytes(&self) -> bool {
        self.append_bytes_max != u64::MAX
    }

    pub fn engine_context(&self) -> &EngineContext {
        &self.engine_context
    }

    /// The content of a result's buffer.
    pub fn payload(&self, result: &ck_result) -> Result<Payload, WalError> {
        // SAFETY: the buffer comes from a result of the plug-in.
        unsafe { buffer::payload(&result.buf, &self.engine_context.retained_bytes) }
            .map_err(|why| WalError::Failed(self.distrust(&why)))
    }

    pub fn set_closing(&self, to: Closing) {
        *self.closing.lock().unwrap_or_else(PoisonError::into_inner) = to;
        self.closing_changed.notify_all();
        // After `closing` is set, because each entry of the list is checked only once.
        if to == Closing::Closed {
            self.engine_context.closed.lock().unwrap_or_else(PoisonError::into_inner).push(self.id);
        }
    }

    pub fn closed(&self) -> bool {
        *self.closing.lock().unwrap_or_else(PoisonError::into_inner) == Closing::Closed
    }

    /// Whether a close has begun.
    pub fn is_closing(&self) -> bool {
        self.call_counts.load(Ordering::Acquire) & CLOSING != 0
    }

    /// Waits until a close that has begun has ended.
    pub fn wait_closed(&self) -> Closing {
        let mut closing = self.closing.lock().unwrap_or_else(PoisonError::into_inner);
        while *closing == Closing::Open {
            closing = self.closing_changed.wait(closing).unwrap_or_else(PoisonError::into_inner);
        }
        *closing
    }

    /// Marks the log as failed, as reported by the plug-in. Returns the first failure's reason.
    #[cold]
    pub fn fail(&self, why: &str) -> Cause {
        self.fail_with(why, Cause::new)
    }

    /// Like [`Self::fail`], after the status `CK_IO`.
    #[cold]
    pub fn fail_with_io(&self, why: &str) -> Cause {
        self.fail_with(why, |text| Cause::new(crate::FailedWithIo(text)))
    }

    fn fail_with(&self, why: &str, cause_of: fn(String) -> Cause) -> Cause {
        let mut first = false;
        let cause = self.failed.get_or_init(|| {
            first = true;
            cause_of(format!("the storage plug-in {} {why}", self.engine_context.label))
        });
        if first {
            tracing::error!(log = %self.id, plugin = %self.engine_context.label, "a storage plug-in {why}; the log is out of service");
        }
        cause.clone()
    }

    /// Marks the log as failed because the plug-in broke the contract. It makes no more calls to the plug-in.
    #[cold]
    pub fn distrust(self: &Log, why: &str) -> Cause {
        let cause = self.fail(why);
        if !self.distrusted.swap(true, Ordering::AcqRel) {
            slots::give_up(|op| {
                let mine = std::ptr::eq(&raw const *op.log, self) && !matches!(op.request, Request::Close);
                mine.then(|| FailureReason::Distrusted(cause.clone()))
            });
        }
        cause
    }

    /// Logs a breach of the contract after which the log needs no change of state.
    #[cold]
    pub fn log_breach(&self, what: &str) {
        tracing::error!(log = %self.id, plugin = %self.engine_context.label, "a storage plug-in {what}");
    }

    pub fn ready(&self) {
        self.busy_since.store(reaper::tick(), Ordering::Release);
        let owed = self.ready_owed.fetch_sub(1, Ordering::AcqRel) - 1;
        let early = owed == -1 && self.appending.load(Ordering::Acquire);
        // `append` may have returned between the two reads. Its `BUSY` is counted before `appending` is cleared.
        if owed < 0 && !early && self.ready_owed.load(Ordering::Acquire) < 0 {
            self.distrust("said `ready` without having said BUSY");
        }
    }

    /// Records that `append` has returned. Returns false if there was a `ready` without a `BUSY`.
    pub fn append_returned(&self, busy: bool) -> bool {
        if busy && self.ready_owed.load(Ordering::Acquire) <= 0 {
            // Stored before `ready_owed` changes, otherwise the `ready` would be overdue at once. Only one append runs
            // at a time, so no other thread changes it from zero.
            self.busy_since.store(reaper::tick(), Ordering::Release);
        }
        let owed = match busy {
            true => self.ready_owed.fetch_add(1, Ordering::AcqRel) + 1,
            false => self.ready_owed.load(Ordering::Acquire),
        };
        self.appending.store(false, Ordering::Release);
        owed >= 0
    }

    /// Takes the log out of service if `ready` has not followed a `BUSY` within the time limit for calls, so that no
    /// append waits for ever.
    pub fn give_up_ready(&self, tick: u64) {
        let late = self.ready_owed.load(Ordering::Acquire) > 0
            && tick.saturating_sub(self.busy_since.load(Ordering::Acquire)) > self.engine_context.call_ticks();
        if late && self.failed.get().is_none() {
            let waited = self.engine_context.call_timeout();
            self.distrust(&format!("said BUSY, and has not said `ready` within {waited:?}"));
        }
    }

    fn functions(&self) -> &Functions {
        &self.engine_context.functions
    }

    #[inline(always)]
    fn leave(&self) {
        let was = self.call_counts.fetch_sub(ACTIVE_CALL, Ordering::AcqRel);
        if was & (CLOSING | (IN_FLIGHT - 1)) == CLOSING | ACTIVE_CALL {
            self.start_close();
        }
    }

    #[cold]
    fn start_close(&self) {
        let Some(op) = self.close_op.lock().unwrap_or_else(PoisonError::into_inner).take() else { return };
        let context = FreeSlot::take().start(op);
        let mut result = ck_result::empty();
        // SAFETY: the handle is not released while `self` exists, and no other call runs now or later.
        let close = || unsafe { (self.functions().log_close)(self.handle, context, &raw mut result) };
        let status = self.watched.call(Function::Close, close);
        if status != abi::PENDING {
            result.status = status;
            match slots::take(context) {
                Lookup::Call(call) => call.completed(Some(&result)),
                Lookup::GivenUp(call) => call.log.set_closing(Closing::Closed),
                Lookup::Unknown(_) => drop(self.distrust("completed a call that it also answered at once")),
            }
        }
    }

    fn state(&self) -> LogState {
        let last = || *self.last_state.lock().unwrap_or_else(PoisonError::into_inner);
        if self.distrusted.load(Ordering::Acquire) {
            return last();
        }
        let changes = self.changes.load(Ordering::Acquire);
        let at_least = self.end_known.load(Ordering::Acquire);
        let mut given = abi::ck_state {
            struct_size: size_of::<abi::ck_state>() as u32,
            last_epoch: 0,
            start: 0,
            end: 0,
            written_end: 0,
            durable_end: 0,
            bytes: 0,
            max_timestamp: abi::NONE,
        };
        // SAFETY: the handle is not released while `self` exists, and `log_state` may be called until then.
        self.watched.call(Function::State, || unsafe { (self.functions().log_state)(self.handle, &raw mut given) });
        let undisturbed = self.changes.load(Ordering::Acquire) == changes;
        match validate::state(&given, self.highest(), if undisturbed { at_least } else { UNKNOWN }) {
            Ok(state) => {
                *self.last_state.lock().unwrap_or_else(PoisonError::into_inner) = state;
                state
            }
            Err(why) => {
                self.distrust(&why);
                last()
            }
        }
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        numbers::unregister_log(self.context);
        let closed = self.closed();
        // If the close did not complete, the plug-in may still use the log, so it is never released.
        if closed {
            // SAFETY: the log is closed, and no reference to it is left; this runs once.
            unsafe { reaper::hand_back(self.functions().log_release, self.handle) };
        }
    }
}
