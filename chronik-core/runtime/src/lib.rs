//! What all tasks of a node run on and report to: clocks, timers, threads, random numbers, metrics and audit events.
//!
//! It knows no partition, group or request. Begin at [`Runtime`].
//!
//! The broker uses tokio ([`Runtime::tokio`]). The simulator has a [`Platform`] of its own, with simulated clocks and
//! one thread. The same seed must give the same run there. So the crates `replicas`, `cluster` and `kafka` use no other clock
//! or random source, no `tokio::time` or `tokio::spawn`, no `select!` without `biased`, no `tokio::sync::watch`
//! (see [`watch`]), and no iteration over a `HashMap`. The exceptions are `chronik_kafka::connection` and
//! `chronik_kafka::send`, which need real sockets, the pauses after a panic, and measurements that nothing depends on.
//!
//! - [`clock`], [`random`]: the real clocks and random numbers. `background`, `stall`: threads for long work and slow writes.
//! - `idle`: starts the tasks of other threads with one wake-up.
//! - `agreed_time`: corrects the wall clock by those of the voters. [`tasks`]: restarts and reports tasks that panic.
//! - [`watch`]: channels that keep the last value. [`memory_budget`]: bounds the memory of requests and responses.
//! - [`metrics`]: counters and collected values. [`log_levels`]: the levels of loggers.
//! - [`identity`]: who a client is. [`audit`]: decisions about access. [`observer`]: what the simulator learns from a node.

mod agreed_time;
pub mod audit;
mod background;
pub mod clock;
pub mod identity;
mod idle;
pub mod log_levels;
pub mod memory_budget;
pub mod metrics;
pub mod observer;
mod platform;
pub mod random;
mod stall;
pub mod tasks;
pub mod watch;

pub use platform::lower_priority;

use background::Background;
use chronik_core::ids::TopicId;
use chronik_core::metadata::ClusterSecret;
use chronik_core::time::{Monotonic, Now, Timestamp};
use clock::Clock;
use idle::IdleSpawner;
use stall::StallWatch;
use std::future::Future;
use std::panic::{AssertUnwindSafe, Location, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;
use tasks::Tasks;
use tokio::sync::oneshot;

/// A task.
pub type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The functions that a runtime provides.
pub trait Platform: Send + Sync + 'static {
    /// Both clocks.
    fn now(&self) -> Now;
    /// For how long the machine has been suspended since the monotonic clock began. That clock does not count this time.
    fn slept(&self) -> Duration {
        Duration::ZERO
    }
    /// The bytes that this process has read from disks and written to them. Zero if the system does not count them.
    fn disk_bytes(&self) -> u64 {
        0
    }
    /// Completes at this time of the monotonic clock.
    fn sleep_until(&self, at: Monotonic) -> Work;
    fn spawn(&self, task: Work);
    /// Like [`Platform::spawn`], for a task that can be aborted.
    fn spawn_abortable(&self, task: Work) -> TaskHandle;
    /// Runs a job that may block, without delaying tasks.
    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>);
    /// Like [`Platform::run_blocking`], for long work that must not delay anything else. These jobs run one after the other.
    fn run_background(&self, job: Box<dyn FnOnce() + Send>) {
        self.run_blocking(job);
    }
    /// The background job that is running may never end, so the further ones must not wait for it.
    fn leave_background_job_behind(&self) {}
    /// Runs a short write of the current task, which may block if the disk is slow.
    fn write(&self, write: &mut dyn FnMut());
    fn random(&self) -> [u8; 16];
}

/// Aborts a task. Dropping the handle does not.
pub struct TaskHandle(Box<dyn Fn() + Send + Sync>);

impl TaskHandle {
    pub fn new(abort: impl Fn() + Send + Sync + 'static) -> Self {
        Self(Box::new(abort))
    }

    pub fn abort(&self) {
        (self.0)();
    }
}

impl std::fmt::Debug for TaskHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TaskHandle").finish_non_exhaustive()
    }
}

/// The time is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not in time")]
pub struct Elapsed;

/// A handle on the runtime.
#[derive(Clone)]
pub struct Runtime(Arc<Shared>);

struct Shared {
    platform: Arc<dyn Platform>,
    time: agreed_time::AgreedTime,
    tasks: Tasks,
}

impl Runtime {
    /// Panics of tasks reach the platform.
    pub fn new(platform: Arc<dyn Platform>) -> Self {
        Self::of(platform, Tasks::UNWATCHED)
    }

    fn of(platform: Arc<dyn Platform>, tasks: Tasks) -> Self {
        Self(Arc::new(Shared { platform, time: Default::default(), tasks }))
    }

    /// A new runtime on the same threads, whose panics are reported to `tasks`.
    pub fn with_tasks(&self, tasks: Tasks) -> Self {
        Self::of(self.0.platform.clone(), tasks)
    }

    /// The current tokio runtime. Fails if no thread can be started to watch slow writes.
    pub fn tokio(clock: Clock) -> std::io::Result<Self> {
        Self::tokio_with(clock, None)
    }

    /// Like [`Runtime::tokio`], if that runtime serves sockets. The completions of engines then wake fewer threads.
    pub fn tokio_with_sockets(clock: Clock) -> std::io::Result<Self> {
        Self::tokio_with(clock, IdleSpawner::start())
    }

    fn tokio_with(clock: Clock, idle: Option<IdleSpawner>) -> std::io::Result<Self> {
        let handle = tokio::runtime::Handle::current();
        let stalls = Some(StallWatch::start(handle.clone())?);
        Ok(Self::of(
            Arc::new(Tokio { clock, handle, stalls, idle, background: Background::default() }),
            Tasks::default(),
        ))
    }

    /// The current tokio runtime, for tasks that do not write.
    pub fn tokio_without_writes(clock: Clock) -> Self {
        let (handle, background) = (tokio::runtime::Handle::current(), Background::default());
        Self::of(Arc::new(Tokio { clock, handle, stalls: None, idle: None, background }), Tasks::default())
    }

    /// The wall clock is that of most voters, if the own one disagrees with them.
    pub fn now(&self) -> Now {
        self.0.time.correct(self.own_now())
    }

    pub fn monotonic(&self) -> Monotonic {
        self.own_now().monotonic
    }

    /// See [`Platform::disk_bytes`].
    pub fn disk_bytes(&self) -> u64 {
        self.0.platform.disk_bytes()
    }

    pub fn wall(&self) -> Timestamp {
        self.now().wall
    }

    pub async fn sleep(&self, span: Duration) {
        self.sleep_until(self.monotonic() + span).await;
    }

    pub async fn sleep_until(&self, at: Monotonic) {
        self.0.platform.sleep_until(at).await;
    }

    pub async fn timeout<T>(&self, span: Duration, future: impl Future<Output = T>) -> Result<T, Elapsed> {
        self.timeout_at(self.monotonic() + span, future).await
    }

    /// Returns the future's result, unless it takes longer. The future is polled at least once.
    pub async fn timeout_at<T>(&self, at: Monotonic, future: impl Future<Output = T>) -> Result<T, Elapsed> {
        let mut future = pin!(future);
        // Most futures are ready at once and need no timer.
        let mut sleep = None;
        std::future::poll_fn(|cx| {
            if let Poll::Ready(result) = future.as_mut().poll(cx) {
                return Poll::Ready(Ok(result));
            }
            sleep.get_or_insert_with(|| self.0.platform.sleep_until(at)).as_mut().poll(cx).map(|()| Err(Elapsed))
        })
        .await
    }

    /// Starts a short task. Its panic is reported under the name of the caller's file.
    #[track_caller]
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let name = Location::caller().file();
        let tasks = self.tasks().clone();
        self.spawn_unwatched(async move { drop(tasks.named(name).once().attempt(task).await) });
    }

    /// Starts a task that reports its own panics.
    pub fn spawn_unwatched(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.platform.spawn(Box::pin(task));
    }

    /// The task must report its own panics.
    pub fn spawn_abortable(&self, task: impl Future<Output = ()> + Send + 'static) -> TaskHandle {
        self.0.platform.spawn_abortable(Box::pin(task))
    }

    /// Starts a task with a result. The receiver fails if the task has panicked.
    #[track_caller]
    pub fn spawn_with_result<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        // The receiver may have been dropped.
        self.spawn(async move { drop(sender.send(task.await)) });
        receiver
    }

    /// Runs a job that may block or compute for long. A panic of the job is passed on.
    pub async fn blocking<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (job, receiver) = self.with_result(job);
        self.0.platform.run_blocking(job);
        result_of(receiver).await
    }

    /// Like [`Runtime::blocking`], with a lower priority than everything else in this process.
    pub async fn background<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (job, receiver) = self.with_result(job);
        self.0.platform.run_background(job);
        result_of(receiver).await
    }

    /// See [`Platform::leave_background_job_behind`].
    pub fn leave_background_job_behind(&self) {
        self.0.platform.leave_background_job_behind();
    }

    /// Makes a job send its result or its panic.
    fn with_result<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> (background::Job, oneshot::Receiver<std::thread::Result<T>>) {
        let (sender, receiver) = oneshot::channel();
        // In the simulator, a panic must fail the run also if no task waits for the job any more.
        let catches = self.tasks().is_watched();
        let sending = move || {
            let outcome = if catches { catch_unwind(AssertUnwindSafe(job)) } else { Ok(job()) };
            drop(sender.send(outcome));
        };
        (Box::new(sending), receiver)
    }

    /// Runs a short write of the current task.
    pub fn write(&self, write: impl FnOnce()) {
        let mut write = Some(write);
        self.0.platform.write(&mut || {
            if let Some(write) = write.take() {
                write();
            }
        });
    }

    /// 16 random bytes.
    pub fn identity(&self) -> [u8; 16] {
        self.0.platform.random()
    }

    /// A candidate for a topic id. The controller generates another one if it is taken.
    pub fn topic_id(&self) -> TopicId {
        TopicId(self.identity())
    }

    /// A secret for the cluster's metadata: 32 random bytes.
    pub fn cluster_secret(&self) -> ClusterSecret {
        let mut secret = [0; 32];
        secret[..16].copy_from_slice(&self.identity());
        secret[16..].copy_from_slice(&self.identity());
        ClusterSecret(secret)
    }

    /// A random number.
    pub fn seed(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.identity();
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }

    /// A timer that first fires at `first`, and then a period after each tick.
    pub fn interval(&self, first: Monotonic, period: Duration) -> Interval {
        Interval { runtime: self.clone(), next: first, period }
    }
}

async fn result_of<T>(receiver: oneshot::Receiver<std::thread::Result<T>>) -> T {
    match receiver.await {
        Ok(Ok(result)) => result,
        Ok(Err(payload)) => resume_unwind(payload),
        Err(_) => panic!("a blocking job has ended without a result"),
    }
}

/// Fires repeatedly. A late tick delays the following ones.
pub struct Interval {
    runtime: Runtime,
    next: Monotonic,
    period: Duration,
}

impl Interval {
    /// Waits for the next tick. Cancellation safe.
    pub async fn tick(&mut self) {
        self.runtime.sleep_until(self.next).await;
        self.next = self.runtime.monotonic() + self.period;
    }
}

/// Locks data that is valid even after a panic: each section leaves it consistent before it calls other code. The panic itself is
/// reported where it happens.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lets other tasks run first.
pub async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

struct Tokio {
    clock: Clock,
    handle: tokio::runtime::Handle,
    stalls: Option<Arc<StallWatch>>,
    idle: Option<IdleSpawner>,
    background: Background,
}

impl Platform for Tokio {
    fn now(&self) -> Now {
        self.clock.now()
    }

    fn slept(&self) -> Duration {
        self.clock.slept()
    }

    fn disk_bytes(&self) -> u64 {
        platform::disk_bytes()
    }

    fn sleep_until(&self, at: Monotonic) -> Work {
        Box::pin(tokio::time::sleep_until(self.clock.instant(at)))
    }

    fn spawn(&self, task: Work) {
        let spawned = match &self.idle {
            Some(idle) => idle.try_spawn(task),
            None => Err(task),
        };
        if let Err(task) = spawned {
            self.handle.spawn(task);
        }
    }

    fn spawn_abortable(&self, task: Work) -> TaskHandle {
        let task = self.handle.spawn(task).abort_handle();
        TaskHandle::new(move || task.abort())
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.handle.spawn_blocking(job);
    }

    fn run_background(&self, job: Box<dyn FnOnce() + Send>) {
        if let Err(job) = self.background.run(job, &self.handle) {
            self.run_blocking(job);
        }
    }

    fn leave_background_job_behind(&self) {
        self.background.leave_job_behind(&self.handle);
    }

    fn write(&self, write: &mut dyn FnMut()) {
        match &self.stalls {
            Some(stalls) => stalls.during(write),
            None => write(),
        }
    }

    fn random(&self) -> [u8; 16] {
        random::identity()
    }
}
