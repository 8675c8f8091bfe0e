//! Catches the panics of background tasks, and remembers them for the status.
//!
//! | The work | Use | After a panic |
//! |---|---|---|
//! | is a loop that can begin again | [`Runtime::spawn_restarting`], [`Task::keep_running`] | it begins again after a growing pause |
//! | concerns one of many partitions | [`Task::attempt`] | the caller continues with the others |
//! | has state that cannot be rebuilt | [`Runtime::spawn_essential`] | the node hands over and stops |
//! | is short | [`Runtime::spawn`] | it is only reported |
//!
//! Locks stay usable after a panic: see [`lock`]. A loop that begins again must first undo what its last run has left,
//! such as a demotion reason.
//!
//! The simulator's runtime passes each panic on, which fails the run. So tokio's clock, which is used only after a panic, never
//! affects a simulation.

use crate::{Runtime, TaskHandle, Work, lock};
use chronik_core::problems::tasks::{FailingTask, TASK_REPORTED_FOR};
use chronik_core::time::Backoff;
use std::any::Any;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A single panic hardly delays the work, and one that repeats hardly costs time or lines in the log.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The part of a panic's message that the status shows. Standard error has all of it.
const MESSAGE_CHARS_MAX: usize = 200;

// A task that keeps failing stays in the status.
const _: () = assert!(PAUSE_MAX.as_secs() < TASK_REPORTED_FOR.as_secs());

/// The panics of one node's tasks. Clones share them.
#[derive(Clone)]
pub struct Tasks(Option<Arc<Panics>>);

#[derive(Default)]
struct Panics {
    /// Names are constants, which bounds their number.
    by_name: Mutex<BTreeMap<&'static str, Failures>>,
    fatal: OnceLock<Panicked>,
    has_fatal: Notify,
}

/// The recent panics of the tasks with one name.
struct Failures {
    reported: FailingTask,
    last: Instant,
    backoff: Backoff,
}

impl Failures {
    fn is_over(&self) -> bool {
        self.reported.is_repeated && self.last.elapsed() >= TASK_REPORTED_FOR
    }
}

/// A panic that was caught and reported.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the task \"{task}\" has panicked: {message}")]
pub struct Panicked {
    task: &'static str,
    message: String,
    /// The time to wait before the work is repeated.
    pub pause: Duration,
}

impl Panicked {
    /// Waits until the work may be repeated.
    pub async fn wait(&self) {
        tokio::time::sleep(self.pause).await;
    }
}

impl Default for Tasks {
    fn default() -> Self {
        Self(Some(Arc::default()))
    }
}

impl Tasks {
    /// Passes all panics on.
    pub(super) const UNWATCHED: Self = Self(None);

    pub(super) fn is_watched(&self) -> bool {
        self.0.is_some()
    }

    /// Operators see the name in the status and in the metrics.
    pub fn named(&self, name: &'static str) -> Task<'_> {
        Task { tasks: self, name, partition: None, pause_max: PAUSE_MAX, is_repeated: true }
    }

    /// Like [`Task::keep_running`], for a future that is to be spawned.
    pub fn restarting<S, F>(&self, name: &'static str, start: S) -> Work
    where
        S: FnMut() -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let tasks = self.clone();
        Box::pin(async move { tasks.named(name).keep_running(start).await })
    }

    /// The tasks that have panicked recently, and those whose work was not repeated.
    pub fn failing(&self) -> Vec<FailingTask> {
        let Some(panics) = &self.0 else { return Vec::new() };
        let by_name = lock(&panics.by_name);
        by_name.values().filter(|failures| !failures.is_over()).map(|failures| failures.reported.clone()).collect()
    }

    /// The first panic after which the node must stop.
    pub fn fatal(&self) -> Option<Panicked> {
        self.0.as_ref()?.fatal.get().cloned()
    }

    /// Returns when [`Tasks::fatal`] has a value.
    pub async fn until_fatal(&self) {
        let Some(panics) = &self.0 else { return std::future::pending().await };
        let notified = panics.has_fatal.notified();
        if panics.fatal.get().is_none() {
            notified.await;
        }
    }
}

/// Runs work under a name.
#[derive(Clone, Copy)]
pub struct Task<'a> {
    tasks: &'a Tasks,
    name: &'static str,
    partition: Option<(&'a str, i32)>,
    pause_max: Duration,
    is_repeated: bool,
}

impl<'a> Task<'a> {
    /// Names the partition that the work concerns.
    pub fn on(self, topic: &'a str, partition: i32) -> Self {
        Self { partition: Some((topic, partition)), ..self }
    }

    /// Shortens the longest pause.
    pub fn pausing_at_most(self, pause_max: Duration) -> Self {
        Self { pause_max, ..self }
    }

    /// The caller does not repeat the work. So a panic is reported until the node restarts.
    pub fn once(self) -> Self {
        Self { is_repeated: false, ..self }
    }

    /// Calls a function, and reports its panic.
    pub fn call<T>(self, work: impl FnOnce() -> T) -> Result<T, Panicked> {
        catch_unwind(AssertUnwindSafe(work)).map_err(|payload| self.report(payload))
    }

    /// Like [`Task::call`], for a future.
    pub fn attempt<T>(self, work: impl Future<Output = T>) -> impl Future<Output = Result<T, Panicked>> {
        let mut work = Box::pin(work);
        poll_fn(move |cx| match self.call(|| work.as_mut().poll(cx)) {
            Ok(polled) => polled.map(Ok),
            Err(panicked) => Poll::Ready(Err(panicked)),
        })
    }

    /// Starts the work again after each panic, until it returns.
    pub async fn keep_running<F: Future<Output = ()>>(self, mut start: impl FnMut() -> F) {
        while let Err(panicked) = self.attempt(async { start().await }).await {
            panicked.wait().await;
        }
    }

    fn report(self, payload: Box<dyn Any + Send>) -> Panicked {
        let Some(panics) = &self.tasks.0 else { resume_unwind(payload) };
        let message = message_of(&*payload);
        let partition = self.partition.map(|(topic, index)| format!("{topic}-{index}"));
        let mut by_name = lock(&panics.by_name);
        let earlier = by_name.remove(self.name).filter(|failures| !failures.is_over());
        let mut backoff = earlier.as_ref().map_or(Backoff::new(PAUSE_FIRST, PAUSE_MAX), |earlier| earlier.backoff);
        let pause = backoff.pause().min(self.pause_max);
        let reported = FailingTask {
            name: self.name,
            partition: partition.clone(),
            message: message.clone(),
            panics: 1 + earlier.as_ref().map_or(0, |earlier| earlier.reported.panics),
            is_repeated: self.is_repeated && earlier.is_none_or(|earlier| earlier.reported.is_repeated),
        };
        by_name.insert(self.name, Failures { reported, last: Instant::now(), backoff });
        drop(by_name);
        let panicked = Panicked { task: self.name, message, pause };
        tracing::error!(partition, "{panicked}. This is a bug in chronik: please report it");
        panicked
    }
}

fn message_of(payload: &(dyn Any + Send)) -> String {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let text = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
    text.and_then(|text| text.lines().next()).unwrap_or("no message").chars().take(MESSAGE_CHARS_MAX).collect()
}

impl Runtime {
    pub fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// Starts a task, and starts it again after each panic.
    pub fn spawn_restarting<F>(&self, name: &'static str, start: impl FnMut() -> F + Send + 'static) -> TaskHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.platform.spawn_abortable(self.tasks().restarting(name, start))
    }

    /// Starts a task that cannot be started again safely. Its panic becomes [`Tasks::fatal`].
    pub fn spawn_essential(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> TaskHandle {
        let tasks = self.tasks().clone();
        self.spawn_abortable(async move {
            if let Err(panicked) = tasks.named(name).once().attempt(work).await
                && let Some(panics) = &tasks.0
            {
                panics.fatal.get_or_init(|| panicked);
                panics.has_fatal.notify_waiters();
            }
        })
    }
}

#[cfg(test)]
mod tests;
