//! The callers that wait for a job on the device. If the device hangs and the engine is abandoned, they get an error at once.
//!
//! Appends, syncs and reads from memory are not listed here. A failed log answers the first two itself.

use chronik_base::pending::{Done, Inbox, Started};
use chronik_base::wal::{Cause, EngineError, WalError};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

pub const ABANDONED: &str = "the disk has failed";

/// An error that tells a caller that the engine was abandoned.
pub trait Abandoned: Send + 'static {
    fn abandoned() -> Self;
}

impl Abandoned for WalError {
    fn abandoned() -> Self {
        Self::Failed(Cause::new(ABANDONED))
    }
}

impl Abandoned for EngineError {
    fn abandoned() -> Self {
        Self::Io { doing: "waiting for the disk".into(), source: Cause::new(ABANDONED) }
    }
}

#[derive(Clone, Default)]
pub struct Callers(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    is_abandoned: bool,
    next: u64,
    callers: BTreeMap<u64, Weak<dyn Fail>>,
}

trait Fail: Send + Sync {
    fn fail(&self);
}

/// Passes on the first result: that of the job, or the error.
struct Caller<T, E> {
    done: Mutex<Option<Done<Result<T, E>>>>,
    number: u64,
    all: Callers,
}

impl<T, E> Inbox<Result<T, E>> for Caller<T, E> {
    fn deliver(&self, _: u64, outcome: Result<T, E>) {
        let done = self.done.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(done) = done {
            done.complete(outcome);
        }
    }
}

impl<T, E: Abandoned> Fail for Caller<T, E> {
    fn fail(&self) {
        self.deliver(0, Err(E::abandoned()));
    }
}

impl<T, E> Drop for Caller<T, E> {
    fn drop(&mut self) {
        self.all.waiting().callers.remove(&self.number);
    }
}

impl Callers {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        // Single inserts and removals leave the map valid.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a call, unless the engine is abandoned.
    pub fn call<T: 'static, E: Abandoned>(
        &self,
        done: Done<Result<T, E>>,
        start: impl FnOnce(Done<Result<T, E>>) -> Started<Result<T, E>>,
    ) -> Started<Result<T, E>> {
        let mut waiting = self.waiting();
        if waiting.is_abandoned {
            return Started::Now(Err(E::abandoned()));
        }
        waiting.next += 1;
        let number = waiting.next;
        let caller = Arc::new(Caller { done: Mutex::new(Some(done)), number, all: self.clone() });
        waiting.callers.insert(number, Arc::<Caller<T, E>>::downgrade(&caller));
        drop(waiting);
        start(Done::new(caller, 0))
    }

    /// Fails the waiting calls, and all later ones.
    pub fn abandon(&self) {
        let mut waiting = self.waiting();
        waiting.is_abandoned = true;
        let callers = std::mem::take(&mut waiting.callers);
        drop(waiting);
        callers.values().filter_map(Weak::upgrade).for_each(|caller| caller.fail());
    }
}
