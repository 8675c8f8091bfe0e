//! A pending call: its request and its waiter. It is stored in a slot together with the memory that it lends.
//!
//! Invariant: the waiter gets one result, outside all locks.

use super::{Closing, Log, LogRef};
use crate::kept::Kept;
use crate::reaper;
use crate::slots::Call;
use crate::stuck::Function;
use crate::validate;
use bytes::Bytes;
use chronik_base::ids::Offset;
use chronik_base::pending::Done;
use chronik_base::wal::{Appended, Cause, Chunk, ReadRange, WalError};
use chronik_plugin_abi as abi;
use chronik_plugin_abi::ck_result;
use std::hint::cold_path;
use std::sync::atomic::Ordering;

/// The parts of a request that are needed to validate the result.
#[derive(Clone, Copy)]
pub(crate) enum Request {
    Append { next_offset: Offset },
    Sync { at_least: i64 },
    Read(ReadRange),
    Truncate,
    Find,
    Put,
    Get,
    Close,
}

impl Request {
    pub fn function(self) -> Function {
        match self {
            Request::Append { .. } => Function::Append,
            Request::Sync { .. } => Function::Sync,
            Request::Read(_) => Function::Read,
            Request::Truncate => Function::Truncate,
            Request::Find => Function::Find,
            Request::Put => Function::Put,
            Request::Get => Function::Get,
            Request::Close => Function::Close,
        }
    }

    pub fn name(self) -> &'static str {
        self.function().name()
    }
}

/// The receiver of a call's result.
pub(crate) enum Waiter {
    Nobody,
    Append(Done<Result<Appended, WalError>>),
    Offset(Done<Result<Offset, WalError>>),
    Chunk(Done<Result<Chunk, WalError>>),
    Unit(Done<Result<(), WalError>>),
    Found(Done<Result<Option<Offset>, WalError>>),
    Value(Done<Result<Option<Bytes>, WalError>>),
    Close(Done<Result<(), WalError>>),
}

/// A pending call.
pub(crate) struct Op {
    pub log: LogRef,
    pub request: Request,
    pub waiter: Waiter,
    /// [`Log::changes`] when the call began.
    changes: u64,
    tick: u64,
    /// Receives an append's bytes when it ends, if the plug-in keeps them.
    pub kept: Option<&'static Kept>,
    /// Whether the first slice is kept too, because the plug-in has called `keep`.
    pub keeps_head: bool,
}

/// Why the host fails a call before the plug-in completes it.
pub(crate) enum FailureReason {
    Late(Request),
    Distrusted(Cause),
}

impl Waiter {
    /// Completes with an error. Must be called outside all locks.
    #[cold]
    pub fn fail(self, log: &Log, reason: &FailureReason) {
        let cause = match reason {
            FailureReason::Late(request) => {
                if matches!(self, Waiter::Close(_)) {
                    log.set_closing(Closing::TimedOut);
                }
                let waited = log.engine_context.timeout(*request);
                log.distrust(&format!("has not completed `{}` within {waited:?}", request.name()))
            }
            FailureReason::Distrusted(cause) => cause.clone(),
        };
        let error = WalError::Failed(cause);
        match self {
            Waiter::Nobody => {}
            Waiter::Append(done) => done.complete(Err(error)),
            Waiter::Offset(done) => done.complete(Err(error)),
            Waiter::Chunk(done) => done.complete(Err(error)),
            Waiter::Unit(done) | Waiter::Close(done) => done.complete(Err(error)),
            Waiter::Found(done) => done.complete(Err(error)),
            Waiter::Value(done) => done.complete(Err(error)),
        }
    }
}

impl Op {
    /// Creates the call before it is made.
    #[inline(always)]
    pub(super) fn begin(log: LogRef, request: Request, waiter: Waiter, kept: Option<&'static Kept>) -> Self {
        let (changes, tick) = (log.changes.load(Ordering::Acquire), reaper::tick());
        Self { log, request, waiter, changes, tick, kept, keeps_head: false }
    }

    pub fn stop_waiting(&mut self) -> Waiter {
        std::mem::replace(&mut self.waiter, Waiter::Nobody)
    }

    pub fn overdue(&self, tick: u64) -> Option<FailureReason> {
        (tick.saturating_sub(self.tick) > self.log.engine_context.ticks(self.request))
            .then_some(FailureReason::Late(self.request))
    }

    pub fn is_append(&self) -> bool {
        matches!(self.request, Request::Append { .. })
    }

    /// Whether there was no truncation or reset since the call began.
    pub fn undisturbed(&self) -> bool {
        self.log.changes.load(Ordering::Acquire) == self.changes
    }
}

impl Call {
    /// Handles the callback. `result` is `None` if the plug-in passed an invalid result.
    #[inline(always)]
    pub fn completed(mut self, result: Option<&ck_result>) {
        let waiter = self.stop_waiting();
        let Some(result) = result else {
            cold_path();
            let cause = self.log.distrust("completed a call with something that is not a result");
            return waiter.fail(&self.log, &FailureReason::Distrusted(cause));
        };
        let status = if result.status == abi::PENDING { abi::INVALID } else { result.status };
        // `is_closing` needs no lock, so that appends stay cheap.
        if self.log.is_closing() {
            self.completed_while_closing();
        }
        match waiter {
            // The first arm, so that it needs no unpredictable branch.
            Waiter::Append(done) => {
                let outcome = validate::appended(&self, status, result);
                // Before `done` completes, so that its receiver can append again and is within the limit.
                self.end();
                done.complete(outcome);
            }
            waiter => {
                cold_path();
                self.complete_waiter(waiter, status, result);
            }
        }
    }

    #[cold]
    fn completed_while_closing(&self) {
        if !matches!(self.request, Request::Close | Request::Read(_) | Request::Get) && self.log.closed() {
            self.log.log_breach(&format!("completes `{}` after it has closed the log", self.request.name()));
        }
    }

    #[inline(never)]
    fn complete_waiter(&self, waiter: Waiter, status: i32, result: &ck_result) {
        match waiter {
            Waiter::Nobody => {}
            Waiter::Append(done) => done.complete(validate::appended(self, status, result)),
            Waiter::Offset(done) => done.complete(validate::synced(self, status, result)),
            Waiter::Chunk(done) => done.complete(validate::chunk(self, status, result)),
            Waiter::Unit(done) => done.complete(validate::unit(self, status, result)),
            Waiter::Found(done) => done.complete(validate::found_offset(self, status, result)),
            Waiter::Value(done) => done.complete(validate::value(self, status, result)),
            Waiter::Close(done) => {
                let outcome = validate::unit(self, status, result);
                self.log.set_closing(Closing::Closed);
                done.complete(outcome);
            }
        }
    }
}
