//! The implementation of [`Wal`]. Each call becomes an [`Op`] in a slot, enters the plug-in, and has its result
//! validated.

use super::op::{Op, Request, Waiter};
use super::replace::PluginReplacement;
use super::{ACTIVE_CALL, CLOSING, IN_FLIGHT, Log, LogRef, UNKNOWN};
use crate::kept::Kept;
use crate::minor::WithNewFields;
use crate::plugin::Functions;
use crate::slots::{self, Call, FreeSlot, Lookup};
use crate::stuck::Function;
use crate::validate;
use bytes::Bytes;
use chronik_base::ids::Offset;
use chronik_base::pending::{Done, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::{
    Appended, Chunk, LogState, ReadRange, Refused, Rejected, Replacement, Run, SegmentInfo, Segmented, Wal, WalError,
};
use chronik_plugin_abi as abi;
use chronik_plugin_abi::{ck_append_args, ck_read_args, ck_result, ck_segment};
use std::ffi::c_void;
use std::hint::cold_path;
use std::mem::ManuallyDrop;
use std::ops::{Deref, Range};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

/// Initial capacity for a list of segments.
const SEGMENTS_ROOM: usize = 64;
/// More segments than this are treated as a breach of the contract.
const SEGMENTS_MAX: usize = 1 << 22;

/// A call inside the plug-in. Dropping it marks the return.
pub(super) struct ActiveCall<'a>(&'a Log);

impl Drop for ActiveCall<'_> {
    fn drop(&mut self) {
        self.0.leave();
    }
}

/// Enters the plug-in. After a failure, calls that change the log are refused; others are refused only if the log is
/// distrusted. Returns [`WalError::Closed`] once a close has begun.
pub(super) fn enter_for(log: &Log, changes: bool) -> Result<ActiveCall<'_>, WalError> {
    let was = log.call_counts.fetch_add(ACTIVE_CALL, Ordering::AcqRel);
    let active_call = ActiveCall(log);
    if was & CLOSING != 0 {
        return Err(WalError::Closed);
    }
    match log.failed.get() {
        Some(cause) if changes || log.distrusted.load(Ordering::Acquire) => Err(WalError::Failed(cause.clone())),
        _ => Ok(active_call),
    }
}

/// The user's reference to a plug-in's log. All calls are made through it, so none begins after it is dropped.
pub(crate) struct PluginLog(ManuallyDrop<Arc<Log>>);

impl Deref for PluginLog {
    type Target = Arc<Log>;

    fn deref(&self) -> &Arc<Log> {
        &self.0
    }
}

impl Drop for PluginLog {
    fn drop(&mut self) {
        // SAFETY: not accessed after this.
        LogRef::drop_user(unsafe { ManuallyDrop::take(&mut self.0) });
    }
}

impl PluginLog {
    pub fn new(log: Arc<Log>) -> Self {
        Self(ManuallyDrop::new(log))
    }

    fn enter_for(&self, changes: bool) -> Result<ActiveCall<'_>, WalError> {
        enter_for(&self.0, changes)
    }

    /// Makes one call. `free_slot` holds the memory that the plug-in uses; `make` calls the plug-in's function.
    fn call<T>(
        &self,
        free_slot: FreeSlot,
        request: Request,
        waiter: Waiter,
        validate: fn(&Op, i32, &ck_result) -> Result<T, WalError>,
        make: impl FnOnce(&Functions, *mut c_void, u64, *mut ck_result) -> i32,
    ) -> Started<Result<T, WalError>> {
        let context = free_slot.start(Op::begin(LogRef::new(&self.0), request, waiter, None));
        let mut result = ck_result::empty();
        let status = self
            .0
            .watched
            .call(request.function(), || make(self.0.functions(), self.0.handle, context, &raw mut result));
        if status == abi::PENDING {
            return Started::Later;
        }
        self.answered(context).map_or(Started::Later, |call| Started::Now(validate(&call, status, &result)))
    }

    /// Takes the call after the plug-in has returned its result. `None` if it completed already: by the host, or by a
    /// callback in breach of the contract.
    fn answered(&self, context: u64) -> Option<Call> {
        match slots::take(context) {
            Lookup::Call(call) => Some(call),
            Lookup::GivenUp(_) => None,
            Lookup::Unknown(_) => {
                self.0.distrust("completed a call that it also answered at once");
                None
            }
        }
    }

    /// A call whose only argument is an offset.
    fn offset_call(
        &self,
        of: fn(&Functions) -> abi::ck_offset_call,
        request: Request,
        offset: Offset,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        let _active_call = match self.enter_for(true) {
            Ok(active_call) => active_call,
            Err(error) => return Started::Now(Err(error)),
        };
        self.0.end_known.store(UNKNOWN, Ordering::Release);
        self.0.changes.fetch_add(1, Ordering::AcqRel);
        self.call(
            FreeSlot::take(),
            request,
            Waiter::Unit(done),
            validate::unit,
            |functions, handle, context, result| {
                // SAFETY: the handle is the plug-in's and not released during the call; the result outlives the call.
                unsafe { of(functions)(handle, offset.0, context, result) }
            },
        )
    }

    /// Whether the plug-in may get one more append, in addition to the pending ones.
    #[inline(always)]
    fn has_room(&self, in_flight: u64, bytes: u64) -> bool {
        // Without a pending append, no completion would trigger a retry.
        in_flight == 0 || self.has_room_beside(in_flight, bytes)
    }

    fn has_room_beside(&self, in_flight: u64, bytes: u64) -> bool {
        let queued = self.0.in_flight_bytes.load(Ordering::Acquire);
        in_flight < self.0.appends_max
            && queued.saturating_add(bytes) <= self.0.append_bytes_max
            && self.0.ready_owed.load(Ordering::Acquire) <= 0
    }

    /// Handles an append that completed with its return value.
    fn append_answered(&self, context: u64, status: i32, result: &ck_result, args: &ck_append_args) -> Begun {
        let Some(call) = self.answered(context) else { return Ok(Started::Later) };
        if status >= 0 {
            return Ok(Started::Now(validate::appended(&call, status, result)));
        }
        rejected(validate::refused(&call, status, result, args), call.run().expect("an append lends its run"))
    }

    /// Calls `append` with the larger arguments of a later version's host.
    #[cold]
    fn append_as_later(&self, args: &ck_append_args, context: u64, result: &mut ck_result) -> i32 {
        let args = WithNewFields::new(*args);
        // SAFETY: as for the call in `Wal::append`.
        unsafe { (self.0.append)(self.0.handle, &raw const args.known, context, result) }
    }
}

/// The outcome of starting an append.
type Begun = Result<Started<Result<Appended, WalError>>, Box<Rejected>>;

#[cold]
fn rejected<T>(why: Refused, run: Run) -> Result<T, Box<Rejected>> {
    Err(Box::new(Rejected { why, run }))
}

impl Wal for PluginLog {
    fn state(&self) -> LogState {
        self.0.state()
    }

    fn append(&self, run: Run, done: Done<Result<Appended, WalError>>) -> Begun {
        let log = &*self.0;
        let bytes = run.bytes.len() as u64;
        let was = log.call_counts.fetch_add(ACTIVE_CALL | IN_FLIGHT, Ordering::AcqRel);
        let _active_call = ActiveCall(log);
        let is_usable = was & CLOSING == 0 && log.failed.get().is_none();
        if !is_usable || !self.has_room(was / IN_FLIGHT, bytes) {
            cold_path();
            log.call_counts.fetch_sub(IN_FLIGHT, Ordering::AcqRel);
            let unusable = if was & CLOSING == 0 { Refused::Failed } else { Refused::Closed };
            return rejected(if is_usable { Refused::Busy } else { unusable }, run);
        }
        if log.bounds_append_bytes() {
            log.in_flight_bytes.fetch_add(bytes, Ordering::AcqRel);
        }
        let next_offset = run.next_offset;
        // Before the call, because the append may complete and be validated before the call returns.
        log.raise_highest(next_offset);
        let kept = log.keeps_appends.then(Kept::begin);
        let mut args = ck_append_args {
            struct_size: log.append_args_size,
            epoch: run.epoch.0,
            base: run.base.0,
            next_offset: next_offset.0,
            max_timestamp: run.max_timestamp.0,
            slices: std::ptr::null(),
            slices_len: run.bytes.slices_len() as u64,
            bytes,
            kept: kept.map_or(0, Kept::number),
        };
        let mut free_slot = FreeSlot::take();
        args.slices = free_slot.lent().store_run(run);
        // SAFETY: the append was counted in `IN_FLIGHT` above.
        let log_ref = unsafe { LogRef::in_flight(&self.0, bytes) };
        let context = free_slot.start(Op::begin(log_ref, Request::Append { next_offset }, Waiter::Append(done), kept));
        let mut result = ck_result::empty();
        log.appending.store(true, Ordering::Release);
        let status = log.watched.call(Function::Append, || {
            if args.struct_size as usize > size_of::<ck_append_args>() {
                self.append_as_later(&args, context, &mut result)
            } else {
                // SAFETY: the handle is not released during the call; the slot holds the arguments' memory until the append
                // completes.
                unsafe { (log.append)(log.handle, &raw const args, context, &raw mut result) }
            }
        });
        if !log.append_returned(status == abi::BUSY) {
            cold_path();
            log.distrust("said `ready` without having said BUSY");
        }
        if status >= 0 {
            log.end_known.store(next_offset.0, Ordering::Release);
        }
        if status == abi::PENDING {
            return Ok(Started::Later);
        }
        cold_path();
        self.append_answered(context, status, &result, &args)
    }

    fn write_queued(&self) {
        let Some(write_queued) = self.0.write_queued else { return };
        let _active_call = if self.0.writes_until_release {
            if self.0.failed.get().is_some() {
                return;
            }
            None
        } else {
            let Ok(active_call) = self.enter_for(true) else { return };
            Some(active_call)
        };
        // SAFETY: the handle is not released during the call; unless the plug-in allows it, the log is not closed either.
        unsafe { write_queued(self.0.handle) };
    }

    fn sync(&self, upto: Offset, done: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>> {
        let _active_call = match self.enter_for(true) {
            Ok(active_call) => active_call,
            Err(error) => return Started::Now(Err(error)),
        };
        let at_least = upto.0.min(self.0.end_known.load(Ordering::Acquire));
        self.call(
            FreeSlot::take(),
            Request::Sync { at_least },
            Waiter::Offset(done),
            validate::synced,
            |functions, handle, context, result| {
                // SAFETY: the handle is not released during the call; the result outlives the call.
                unsafe { (functions.sync)(handle, upto.0, context, result) }
            },
        )
    }

    fn read(&self, range: ReadRange, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>> {
        let _active_call = match self.enter_for(false) {
            Ok(active_call) => active_call,
            Err(error) => return Started::Now(Err(error)),
        };
        let args = WithNewFields::new(ck_read_args {
            struct_size: self.0.engine_context.minor.size::<ck_read_args>(),
            min_one: u32::from(range.min_one),
            from: range.from.0,
            upto: range.upto.0,
            max_bytes: range.max_bytes as u64,
        });
        self.call(
            FreeSlot::take(),
            Request::Read(range),
            Waiter::Chunk(done),
            validate::chunk,
            |functions, handle, context, result| {
                // SAFETY: the handle is not released during the call; arguments and result outlive the call.
                unsafe { (functions.read)(handle, &raw const args.known, context, result) }
            },
        )
    }

    fn truncate_suffix(&self, from: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.offset_call(|functions| functions.truncate_suffix, Request::Truncate, from, done)
    }

    fn truncate_prefix(&self, upto: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.offset_call(|functions| functions.truncate_prefix, Request::Truncate, upto, done)
    }

    fn reset(&self, start: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.0.raise_highest(start);
        self.offset_call(|functions| functions.reset, Request::Truncate, start, done)
    }

    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        let _active_call = match self.enter_for(false) {
            Ok(active_call) => active_call,
            Err(error) => return Started::Now(Err(error)),
        };
        self.call(
            FreeSlot::take(),
            Request::Find,
            Waiter::Found(done),
            validate::found_offset,
            |functions, handle, context, result| {
                // SAFETY: the handle is not released during the call; the result outlives the call.
                unsafe { (functions.offset_for_timestamp)(handle, time.0, context, result) }
            },
        )
    }

    fn meta_put(
        &self,
        entries: Vec<(String, Option<Bytes>)>,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        let _active_call = match self.enter_for(true) {
            Ok(active_call) => active_call,
            Err(error) => return Started::Now(Err(error)),
        };
        let len = entries.len() as u64;
        let mut free_slot = FreeSlot::take();
        let at = free_slot.lent().store_entries(entries);
        self.call(free_slot, Request::Put, Waiter::Unit(done), validate::unit, |functions, handle, context, result| {
            // SAFETY: the handle is not released during the call; the slot holds the entries until the call completes.
            unsafe { (functions.meta_put)(handle, at, len, context, result) }
        })
    }

    fn meta_get(
        &self,
        key: &str,
        done: Done<Result<Option<Bytes>, WalError>>,
    ) -> Started<Result<Option<Bytes>, WalError>> {
        let _active_call = match self.enter_for(false) {
            Ok(active_call) => active_call,
            Err(error) => return Started::Now(Err(error)),
        };
        let mut free_slot = FreeSlot::take();
        let at = free_slot.lent().store_key(key);
        self.call(
            free_slot,
            Request::Get,
            Waiter::Value(done),
            validate::value,
            |functions, handle, context, result| {
                // SAFETY: the handle is not released during the call; the slot holds the key until the call completes.
                unsafe { (functions.meta_get)(handle, at, context, result) }
            },
        )
    }

    fn segmented(&self) -> Option<&dyn Segmented> {
        self.0.functions().segments.is_some().then_some(self)
    }

    fn close(&self, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        let log = &*self.0;
        let mut close_op = log.close_op.lock().unwrap_or_else(PoisonError::into_inner);
        if log.is_closing() {
            return Started::Now(Err(WalError::Closed));
        }
        *close_op = Some(Op::begin(LogRef::new(&self.0), Request::Close, Waiter::Close(done), None));
        // Counted like any call, so that the last call to return starts the close, which may be this one. Under the
        // lock, so that there is only one close.
        log.call_counts.fetch_add(ACTIVE_CALL, Ordering::AcqRel);
        log.call_counts.fetch_or(CLOSING, Ordering::AcqRel);
        drop(close_op);
        log.leave();
        Started::Later
    }
}

impl Segmented for PluginLog {
    fn segments(&self) -> Vec<SegmentInfo> {
        let (Some(segments), Ok(_active_call)) = (self.0.functions().segments, self.enter_for(false)) else {
            return Vec::new();
        };
        let empty = ck_segment { base: 0, end: 0, bytes: 0, max_timestamp: abi::NONE, sealed: 0, reserved: 0 };
        let mut room = SEGMENTS_ROOM;
        loop {
            let mut given = vec![empty; room];
            // SAFETY: the handle is not released during the call, and `into` has the capacity that we pass.
            let list = || unsafe { segments(self.0.handle, given.as_mut_ptr(), room as u64) };
            let count = self.0.watched.call(Function::Segments, list);
            let Some(count) = usize::try_from(count).ok().filter(|&count| count <= SEGMENTS_MAX) else {
                self.0.distrust("says that a log has millions of segments");
                return Vec::new();
            };
            if count <= room {
                given.truncate(count);
                return given.iter().map(validate::segment).collect();
            }
            room = count;
        }
    }

    fn roll(&self) {
        if let (Some(roll), Ok(_active_call)) = (self.0.functions().roll, self.enter_for(true)) {
            // SAFETY: the handle is not released during the call.
            self.0.watched.call(Function::Segments, || unsafe { roll(self.0.handle) });
        }
    }

    fn set_segment_bytes(&self, segment_bytes: u64) {
        if let (Some(set), Ok(_active_call)) = (self.0.functions().set_segment_bytes, self.enter_for(true)) {
            // SAFETY: the handle is not released during the call.
            self.0.watched.call(Function::Segments, || unsafe { set(self.0.handle, segment_bytes) });
        }
    }

    fn replace(&self, range: Range<Offset>) -> Result<Box<dyn Replacement>, WalError> {
        Ok(Box::new(PluginReplacement::begin(&self.0, range)?))
    }
}
