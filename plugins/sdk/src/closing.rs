//! Delays the completion of a log's close until all of its calls have ended. The contract requires this, and an
//! engine's reads may take longer than its close.
//!
//! Invariant: the close completes exactly once, when the last call ends; the close itself is one of these calls.

use chronik_base::wal::WalError;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// The context and outcome of the close.
type Closed = (u64, Result<(), WalError>);

/// The calls on one log except appends, which the engine completes before its close does.
#[derive(Default)]
pub(crate) struct Calls {
    /// Calls that have begun and not ended.
    pending: AtomicU64,
    /// Whether the engine has closed the log. It is read after every call, without a lock.
    closed: AtomicBool,
    outcome: Mutex<Option<Closed>>,
}

/// A call that has begun. Dropping it ends the call.
pub(crate) struct PendingCall<'a> {
    calls: &'a Calls,
    on_closed: fn(Closed),
}

impl Calls {
    pub fn begin(&self, on_closed: fn(Closed)) -> PendingCall<'_> {
        self.pending.fetch_add(1, Ordering::SeqCst);
        PendingCall { calls: self, on_closed }
    }

    /// The engine has closed the log. The close still counts as a pending call until [`Calls::end`].
    pub fn close(&self, context: u64, outcome: Result<(), WalError>) {
        *self.outcome.lock().unwrap_or_else(PoisonError::into_inner) = Some((context, outcome));
        self.closed.store(true, Ordering::SeqCst);
    }

    pub fn end(&self, on_closed: fn(Closed)) {
        // The close counts as pending until `closed` is set, so the call that ends last sees the flag.
        if self.pending.fetch_sub(1, Ordering::SeqCst) != 1 || !self.closed.load(Ordering::SeqCst) {
            return;
        }
        let closed = self.outcome.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(closed) = closed {
            on_closed(closed);
        }
    }
}

impl PendingCall<'_> {
    /// The call's completion calls [`Calls::end`] instead.
    pub fn completes_later(self) {
        std::mem::forget(self);
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.calls.end(self.on_closed);
    }
}
