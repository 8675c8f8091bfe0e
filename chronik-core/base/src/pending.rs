//! How storage calls complete: by delivering their result to an inbox.
//!
//! Calls start in order and may complete later. A call returns [`Started::Now`] with the result, or [`Started::Later`].
//! In the second case, the engine completes the call's [`Done`] exactly once, from any thread, possibly before the call
//! has returned. Completing only enqueues the result: no code of the caller runs inside the engine. So an engine may
//! complete calls while it holds its own locks, and the simulator may reorder completions. [`Pending`] turns a call
//! into a future, for tests and for code that is not performance-critical.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

/// What a call returns: its result, or the promise to complete its [`Done`] later.
#[derive(Debug)]
pub enum Started<T> {
    Now(T),
    Later,
}

/// Receives results. Calls may share an inbox; `token` identifies the call.
pub trait Inbox<T>: Send + Sync {
    /// Receives a result. Must only enqueue it: must not block or call the engine.
    fn deliver(&self, token: u64, outcome: T);
}

/// Completes one call. Must be completed exactly once.
///
/// If it is dropped without being completed, the caller never gets a result. The conformance suite checks that engines
/// do not do this.
pub struct Done<T> {
    inbox: Arc<dyn Inbox<T>>,
    token: u64,
}

impl<T> Done<T> {
    pub fn new(inbox: Arc<dyn Inbox<T>>, token: u64) -> Self {
        Self { inbox, token }
    }

    /// For a call whose result has no receiver.
    pub fn ignored() -> Self {
        struct Discard;
        impl<T> Inbox<T> for Discard {
            fn deliver(&self, _: u64, _: T) {}
        }
        Self::new(Arc::new(Discard), 0)
    }

    pub fn complete(self, outcome: T) {
        self.inbox.deliver(self.token, outcome);
    }
}

impl<T> fmt::Debug for Done<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Done").field("token", &self.token).finish_non_exhaustive()
    }
}

/// The result of one call as a future.
#[derive(Debug)]
pub struct Pending<T> {
    slot: Arc<Slot<T>>,
}

#[derive(Debug)]
struct Slot<T>(Mutex<(Option<T>, Option<Waker>)>);

impl<T> Slot<T> {
    fn with<R>(&self, change: impl FnOnce(&mut (Option<T>, Option<Waker>)) -> R) -> R {
        // Every state of the two options is valid, so a poisoned lock can be used.
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<T: Send> Inbox<T> for Slot<T> {
    fn deliver(&self, _token: u64, outcome: T) {
        let waker = self.with(|(slot, waker)| {
            *slot = Some(outcome);
            waker.take()
        });
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T: Send + 'static> Pending<T> {
    /// Starts a call with a new [`Done`]. The future returns the result, whether it came at once or later.
    pub fn start(call: impl FnOnce(Done<T>) -> Started<T>) -> Self {
        let slot = Arc::new(Slot(Mutex::new((None, None))));
        if let Started::Now(outcome) = call(Done::new(slot.clone(), 0)) {
            slot.with(|(slot, _)| *slot = Some(outcome));
        }
        Self { slot }
    }
}

impl<T> Future for Pending<T> {
    type Output = T;
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.slot.with(|(slot, waker)| match slot.take() {
            Some(outcome) => Poll::Ready(outcome),
            None => {
                *waker = Some(cx.waker().clone());
                Poll::Pending
            }
        })
    }
}
