//! Runs calls that may block for long on separate threads with a deadline. If a plug-in never returns, that thread is
//! lost, but the caller gets an error.

use chronik_base::pending::{Done, Pending, Started};
use std::io;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// Why a lifecycle call has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoAnswer {
    #[error("the plug-in has not answered `{call}` for {waited:?}")]
    Late { call: &'static str, waited: Duration },
    #[error("no thread for the call")]
    NoThread(#[source] io::Error),
}

/// Starts `work`. If it finishes after the deadline, its result is dropped.
pub(crate) fn run<T: Send + 'static>(
    call: &'static str,
    deadline: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Pending<Result<T, NoAnswer>> {
    Pending::start(|done| {
        // Taken by the first of the two threads that has a result: the worker, or the one that watches the deadline.
        let done = Arc::new(Mutex::new(Some(done)));
        let take = |done: &Mutex<Option<Done<_>>>| done.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (over, wait) = channel::<()>();
        let worker_done = done.clone();
        let worker = move || {
            let answer = work();
            match take(&worker_done) {
                Some(done) => done.complete(Ok(answer)),
                None => drop(answer),
            }
            drop(over);
        };
        let clock_done = done.clone();
        let clock = move || {
            if wait.recv_timeout(deadline) == Err(RecvTimeoutError::Timeout)
                && let Some(done) = take(&clock_done)
            {
                done.complete(Err(NoAnswer::Late { call, waited: deadline }));
            }
        };
        let spawn = |name: &str, work: Box<dyn FnOnce() + Send>| thread::Builder::new().name(name.into()).spawn(work);
        let started = spawn("plugin-clock", Box::new(clock)).and_then(|_| spawn("plugin-call", Box::new(worker)));
        if let Err(error) = started
            && let Some(done) = take(&done)
        {
            drop(done);
            return Started::Now(Err(NoAnswer::NoThread(error)));
        }
        Started::Later
    })
}

/// Blocks until the call has completed.
pub(crate) fn wait<T: Send + 'static>(pending: Pending<T>) -> T {
    struct Unpark(thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Arc::new(Unpark(thread::current())).into();
    let mut context = std::task::Context::from_waker(&waker);
    let mut pending = std::pin::pin!(pending);
    loop {
        match pending.as_mut().poll(&mut context) {
            std::task::Poll::Ready(answer) => return answer,
            std::task::Poll::Pending => thread::park(),
        }
    }
}
