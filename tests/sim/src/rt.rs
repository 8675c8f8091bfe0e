//! The runtime of the simulation: one thread, a virtual clock, and tasks that belong to processes.
//!
//! **Determinism.** There is a single queue of events, sorted by time and then by number, so that the same seed gives
//! the same order. Tasks use ordinary `async` code and are woken by timed events or other tasks, never by threads.
//!
//! **Processes.** Each event belongs to a process. The events of a paused process are kept until it is resumed, while
//! its clock continues, as with SIGSTOP. The tasks of a dead process are dropped.
//!
//! **Jobs of dead engines still run.** They have no effect, because the disk handles no longer work. But an engine's
//! logs wait for their queued jobs, and would never be freed if the jobs did not run.

mod agenda;
mod platform;

use crate::logs;
use crate::rng::Rng;
use crate::trace::Trace;
use agenda::{Agenda, Timed};
use chronik_core::time::{Monotonic, Now};
use chronik_runtime::{Platform, lock};
use chronik_storage_segment::threads::{Job, Lane};
use platform::{Asked, Clock, SimPlatform};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// A run of a process. The simulation itself is the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process(pub u64);

pub const SIMULATION: Process = Process(0);

/// Maximum delay of a new task of a host.
const START_DELAY_MAX: Duration = Duration::from_micros(150);

/// Maximum number of rounds for the jobs that dead engines queue at the end. Some retry without limit.
const LAST_JOBS_ROUNDS: usize = 10;

/// A task's number, and its index in the list of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TaskId {
    number: u64,
    index: usize,
}

enum What {
    /// Wakes a task, unless it has continued meanwhile.
    Wake(Waker, Arc<AtomicBool>),
    Call(Box<dyn FnOnce()>),
    /// A job of an engine.
    Job(Job),
}

impl What {
    fn is_cancelled(&self) -> bool {
        matches!(self, Self::Wake(_, waits) if !waits.load(Ordering::Relaxed))
    }
}

struct Event {
    of: Process,
    what: What,
}

/// A list with stable indexes, which are reused.
struct Slab<T> {
    things: Vec<Option<T>>,
    free: Vec<usize>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { things: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slab<T> {
    /// The index of the next element.
    fn next(&self) -> usize {
        self.free.last().copied().unwrap_or(self.things.len())
    }

    fn put(&mut self, thing: T) -> usize {
        match self.free.pop() {
            Some(index) => {
                self.things[index] = Some(thing);
                index
            }
            None => {
                self.things.push(Some(thing));
                self.things.len() - 1
            }
        }
    }

    fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.things.get_mut(index)?.as_mut()
    }

    fn take(&mut self, index: usize) -> Option<T> {
        let thing = self.things.get_mut(index)?.take()?;
        self.free.push(index);
        Some(thing)
    }
}

struct Task {
    number: u64,
    of: Process,
    /// `None` while it runs.
    idle: Option<Idle>,
}

/// What a task needs to continue.
struct Idle {
    waker: Waker,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

struct State {
    clock: Arc<Clock>,
    is_paused: bool,
    kept_events: Vec<What>,
    kept_tasks: Vec<TaskId>,
    /// Set while syncs hang.
    kept_syncs: Option<Vec<What>>,
}

/// A job that an engine has queued.
struct Put {
    of: Process,
    lane: Lane,
    wait: Option<Duration>,
    job: Job,
}

/// Data that is accessed from `Send` types. Only one thread ever locks it.
#[derive(Default)]
struct Shared {
    now_us: AtomicU64,
    queues: Mutex<Queues>,
}

/// What tasks and hosts have queued for the next step.
#[derive(Default)]
struct Queues {
    /// The tasks that can continue.
    ready: VecDeque<TaskId>,
    put: Vec<Put>,
    asked: Vec<Asked>,
}

/// The duration of an engine's jobs, for each process.
#[derive(Clone, Copy, Debug)]
pub struct DiskPace {
    pub least: Duration,
    pub most: Duration,
}

struct Inner {
    numbers: Cell<u64>,
    turns: Cell<u64>,
    agenda: RefCell<Agenda<Event>>,
    tasks: RefCell<Slab<Task>>,
    processes: RefCell<BTreeMap<Process, State>>,
    paces: RefCell<BTreeMap<Process, DiskPace>>,
    shared: Arc<Shared>,
    /// Empty, with room for what the next step takes from the queues.
    taken: RefCell<(Vec<Put>, Vec<Asked>)>,
    rng: RefCell<Rng>,
    trace: RefCell<Trace>,
}

/// A handle of the runtime.
#[derive(Clone)]
pub struct Sim(Rc<Inner>);

struct TaskWaker {
    shared: Arc<Shared>,
    id: TaskId,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }
    fn wake_by_ref(self: &Arc<Self>) {
        lock(&self.shared.queues).ready.push_back(self.id);
    }
}

/// Receives the jobs of a process's engine.
pub struct Lanes {
    shared: Arc<Shared>,
    of: Process,
}

impl chronik_storage_segment::threads::Threads for Lanes {
    fn report_together(&self, report: &mut dyn FnMut()) {
        chronik_replicas::partitions::partition::complete_together(report, |task| task);
    }

    fn run(&self, lane: Lane, job: Job) {
        lock(&self.shared.queues).put.push(Put { of: self.of, lane, wait: None, job });
    }
    fn run_after(&self, wait: Duration, lane: Lane, job: Job) {
        lock(&self.shared.queues).put.push(Put { of: self.of, lane, wait: Some(wait), job });
    }
}

impl Sim {
    pub fn new(rng: Rng, trace: Trace) -> Self {
        let sim = Self(Rc::new(Inner {
            numbers: Cell::new(0),
            turns: Cell::new(0),
            agenda: RefCell::default(),
            tasks: RefCell::default(),
            processes: RefCell::default(),
            paces: RefCell::default(),
            shared: Arc::default(),
            taken: RefCell::default(),
            rng: RefCell::new(rng),
            trace: RefCell::new(trace),
        }));
        sim.begin(SIMULATION, 0, 0);
        sim
    }

    pub fn elapsed(&self) -> Duration {
        Duration::from_micros(self.now_us())
    }

    /// Number of steps so far.
    pub fn turns(&self) -> u64 {
        self.0.turns.get()
    }

    /// The clocks of a process.
    pub fn now(&self, of: Process) -> Now {
        self.clock(of).now(self.now_us())
    }

    fn now_us(&self) -> u64 {
        self.0.shared.now_us.load(Ordering::Relaxed)
    }

    fn clock(&self, of: Process) -> Arc<Clock> {
        self.0.processes.borrow().get(&of).map(|state| state.clock.clone()).unwrap_or_default()
    }

    /// The runtime for a process's host.
    pub fn platform(&self, of: Process) -> Arc<dyn Platform> {
        let rng = Mutex::new(self.roll(Rng::fork));
        Arc::new(SimPlatform { shared: self.0.shared.clone(), of, clock: self.clock(of), rng })
    }

    /// Converts a duration on a process's clock to simulated time.
    fn true_span(&self, of: Process, span: Duration) -> Duration {
        self.clock(of).true_span(span)
    }

    pub fn roll<R>(&self, with: impl FnOnce(&mut Rng) -> R) -> R {
        with(&mut self.0.rng.borrow_mut())
    }

    /// Adds a line to the trace.
    pub fn log(&self, line: impl FnOnce() -> String) {
        self.0.trace.borrow_mut().log(self.elapsed(), line);
    }

    /// Adds a number to the trace's hash.
    pub fn mix_in(&self, what: u64) {
        self.0.trace.borrow_mut().mix_in(what);
    }

    pub fn trace(&self) -> std::cell::RefMut<'_, Trace> {
        self.0.trace.borrow_mut()
    }

    pub fn begin(&self, of: Process, drift_ppm: i64, wall_offset_ms: i64) {
        let clock = Arc::new(Clock { drift_ppm, wall_offset_ms: AtomicI64::new(wall_offset_ms) });
        let state =
            State { clock, is_paused: false, kept_events: Vec::new(), kept_tasks: Vec::new(), kept_syncs: None };
        self.0.processes.borrow_mut().insert(of, state);
    }

    /// Changes the wall clock. The monotonic clock continues.
    pub fn jump_wall(&self, of: Process, by_ms: i64) {
        if let Some(state) = self.0.processes.borrow_mut().get_mut(&of) {
            state.clock.wall_offset_ms.fetch_add(by_ms, Ordering::Relaxed);
        }
    }

    /// Corrects a wall clock that has jumped far.
    pub fn correct_wall(&self, of: Process) {
        let offset_ms = self.clock(of).wall_offset_ms.load(Ordering::Relaxed);
        self.jump_wall(of, offset_ms % 2_000 - offset_ms);
    }

    /// Ends a process and drops its tasks. Must not be called from one of its own tasks.
    pub fn end(&self, of: Process) {
        self.hang_syncs(of, false);
        let state = self.0.processes.borrow_mut().remove(&of);
        for what in state.into_iter().flat_map(|state| state.kept_events) {
            if matches!(what, What::Job(_)) {
                self.push(of, Duration::ZERO, what);
            }
        }
        let mut gone: Vec<(u64, usize)> = {
            let tasks = self.0.tasks.borrow();
            let all = tasks.things.iter().enumerate().filter_map(|(index, task)| Some((index, task.as_ref()?)));
            all.filter(|(_, task)| task.of == of).map(|(index, task)| (task.number, index)).collect()
        };
        // Sorted by the order in which they began, which differs from their indexes.
        gone.sort_unstable();
        for (number, index) in gone {
            // Dropped outside the borrow, because dropping a task may wake others.
            let task = self.take_task(TaskId { number, index });
            drop(task);
        }
    }

    pub fn is_alive(&self, of: Process) -> bool {
        self.0.processes.borrow().contains_key(&of)
    }

    pub fn is_running(&self, of: Process) -> bool {
        self.0.processes.borrow().get(&of).is_some_and(|state| !state.is_paused)
    }

    pub fn pause(&self, of: Process) {
        if let Some(state) = self.0.processes.borrow_mut().get_mut(&of) {
            state.is_paused = true;
        }
    }

    /// Runs everything that became due during the pause, in order.
    pub fn resume(&self, of: Process) {
        let (events, tasks) = match self.0.processes.borrow_mut().get_mut(&of) {
            Some(state) if state.is_paused => {
                state.is_paused = false;
                (std::mem::take(&mut state.kept_events), std::mem::take(&mut state.kept_tasks))
            }
            _ => return,
        };
        for what in events {
            self.push(of, Duration::ZERO, what);
        }
        lock(&self.0.shared.queues).ready.extend(tasks);
    }

    /// Keeps the syncs of a process from completing, or lets them complete.
    pub fn hang_syncs(&self, of: Process, hangs: bool) {
        let mut processes = self.0.processes.borrow_mut();
        let Some(state) = processes.get_mut(&of).filter(|state| state.kept_syncs.is_some() != hangs) else { return };
        let kept = std::mem::replace(&mut state.kept_syncs, hangs.then(Vec::new));
        kept.into_iter().flatten().for_each(|sync| self.push(of, Duration::ZERO, sync));
    }

    pub fn set_pace(&self, of: Process, pace: DiskPace) {
        self.0.paces.borrow_mut().insert(of, pace);
    }

    pub fn lanes(&self, of: Process) -> Arc<Lanes> {
        Arc::new(Lanes { shared: self.0.shared.clone(), of })
    }

    fn number(&self) -> u64 {
        self.0.numbers.set(self.0.numbers.get() + 1);
        self.0.numbers.get()
    }

    fn push(&self, of: Process, after: Duration, what: What) {
        let at_us = self.now_us() + u64::try_from(after.as_micros()).unwrap_or(u64::MAX / 2);
        let number = self.number();
        self.0.agenda.borrow_mut().push(Timed { at_us, number, event: Event { of, what } });
    }

    /// Returns the task, if its index was not reused.
    fn take_task(&self, id: TaskId) -> Option<Task> {
        let mut tasks = self.0.tasks.borrow_mut();
        tasks.get_mut(id.index).filter(|task| task.number == id.number)?;
        tasks.take(id.index)
    }

    /// Calls a function after a duration of simulated time, if the process is still alive.
    pub fn after(&self, of: Process, span: Duration, call: impl FnOnce() + 'static) {
        self.push(of, span, What::Call(Box::new(call)));
    }

    pub fn spawn(&self, of: Process, future: impl Future<Output = ()> + 'static) {
        if !self.is_alive(of) {
            return;
        }
        let number = self.number();
        let mut tasks = self.0.tasks.borrow_mut();
        let id = TaskId { number, index: tasks.next() };
        let waker = Waker::from(Arc::new(TaskWaker { shared: self.0.shared.clone(), id }));
        tasks.put(Task { number, of, idle: Some(Idle { waker, future: Box::pin(future) }) });
        lock(&self.0.shared.queues).ready.push_back(id);
    }

    /// Waits for a duration on the process's clock.
    pub fn sleep(&self, of: Process, span: Duration) -> Sleep {
        let span = self.true_span(of, span);
        let until_us = self.now_us() + u64::try_from(span.as_micros()).unwrap_or(u64::MAX / 2);
        Sleep { sim: self.clone(), of, until_us, waits: None }
    }

    /// Waits until a time on the process's clock.
    pub fn sleep_until(&self, of: Process, at: Monotonic) -> Sleep {
        let now = self.now(of).monotonic;
        self.sleep(of, at.0.saturating_sub(now.0))
    }

    /// Returns the future's result, or `None` if it takes longer than `span`.
    pub async fn within<T>(&self, of: Process, span: Duration, future: impl Future<Output = T>) -> Option<T> {
        let future = std::pin::pin!(future);
        match futures::future::select(future, self.sleep(of, span)).await {
            futures::future::Either::Left((outcome, _)) => Some(outcome),
            futures::future::Either::Right(_) => None,
        }
    }

    /// Begins what the last step has asked for, and returns the next task that can continue.
    fn next_ready(&self) -> Option<TaskId> {
        let mut taken = self.0.taken.borrow_mut();
        let (put, asked) = &mut *taken;
        {
            let mut queues = lock(&self.0.shared.queues);
            if queues.put.is_empty() && queues.asked.is_empty() {
                return queues.ready.pop_front();
            }
            std::mem::swap(&mut queues.put, put);
            std::mem::swap(&mut queues.asked, asked);
        }
        self.begin_jobs(put);
        self.begin_asked(asked);
        lock(&self.0.shared.queues).ready.pop_front()
    }

    fn begin_jobs(&self, put: &mut Vec<Put>) {
        for Put { of, lane, wait, job } in put.drain(..) {
            let pace = self.0.paces.borrow().get(&of).copied();
            let pace = pace.unwrap_or(DiskPace { least: Duration::ZERO, most: Duration::from_micros(100) });
            let mut after = self.roll(|rng| rng.span(pace.least, pace.most));
            if lane != Lane::Sync {
                after /= 4;
            } else if let Some(State { kept_syncs: Some(kept), .. }) = self.0.processes.borrow_mut().get_mut(&of) {
                kept.push(What::Job(job));
                continue;
            }
            self.push(of, wait.unwrap_or_default() + after, What::Job(job));
        }
    }

    /// Starts the tasks and timers that hosts have asked for. Some tasks start a little later, as on a busy processor.
    fn begin_asked(&self, asked: &mut Vec<Asked>) {
        for asked in asked.drain(..) {
            match asked {
                Asked::Spawn { of, task } => {
                    let delay = self.roll(|rng| rng.once_in(4).then(|| rng.span(Duration::ZERO, START_DELAY_MAX)));
                    match delay {
                        None => self.spawn(of, task),
                        Some(span) => {
                            let sim = self.clone();
                            self.after(of, span, move || sim.spawn(of, task));
                        }
                    }
                }
                Asked::Wake { of, at_us, waker, waits } => {
                    let span = Duration::from_micros(at_us.saturating_sub(self.now_us()));
                    self.push(of, span, What::Wake(waker, waits));
                }
            }
        }
    }

    fn poll(&self, id: TaskId) {
        let (of, mut idle) = {
            let mut tasks = self.0.tasks.borrow_mut();
            let Some(task) = tasks.get_mut(id.index).filter(|task| task.number == id.number) else { return };
            if let Some(state) = self.0.processes.borrow_mut().get_mut(&task.of)
                && state.is_paused
            {
                if !state.kept_tasks.contains(&id) {
                    state.kept_tasks.push(id);
                }
                return;
            }
            let Some(idle) = task.idle.take() else { return };
            (task.of, idle)
        };
        logs::runs(self.now_us(), of.0);
        let outcome = idle.future.as_mut().poll(&mut Context::from_waker(&idle.waker));
        let is_over = outcome.is_ready() || !self.is_alive(of);
        if is_over {
            drop(self.take_task(id));
        } else if let Some(task) = self.0.tasks.borrow_mut().get_mut(id.index).filter(|task| task.number == id.number) {
            task.idle = Some(idle);
        }
    }

    /// Drops all remaining events and tasks. All processes must have ended.
    pub fn forget(&self) {
        let agenda = std::mem::take(&mut *self.0.agenda.borrow_mut());
        drop(std::mem::take(&mut *self.0.tasks.borrow_mut()));
        let asked = std::mem::take(&mut lock(&self.0.shared.queues).asked);
        drop(asked);
        let mut jobs: Vec<Job> = Vec::new();
        for timed in agenda.into_ordered() {
            if let What::Job(job) = timed.event.what {
                jobs.push(job);
            }
        }
        for _ in 0..LAST_JOBS_ROUNDS {
            jobs.into_iter().for_each(|job| job());
            let put = std::mem::take(&mut lock(&self.0.shared.queues).put);
            jobs = put.into_iter().map(|put| put.job).collect();
        }
    }

    /// Runs everything that is due now, and then the next event if it is not later than `until`. Returns whether
    /// anything ran.
    pub fn step(&self, until: Duration) -> bool {
        if let Some(id) = self.next_ready() {
            self.0.turns.set(self.0.turns.get() + 1);
            self.poll(id);
            return true;
        }
        let until_us = u64::try_from(until.as_micros()).unwrap_or(u64::MAX);
        let next = self.0.agenda.borrow_mut().pop(until_us, |event| event.what.is_cancelled());
        let Some(Timed { at_us, event, .. }) = next else {
            self.0.shared.now_us.fetch_max(until_us, Ordering::Relaxed);
            return false;
        };
        if event.what.is_cancelled() {
            return true;
        }
        self.0.turns.set(self.0.turns.get() + 1);
        self.0.shared.now_us.store(at_us, Ordering::Relaxed);
        let of = event.of;
        {
            let mut processes = self.0.processes.borrow_mut();
            match processes.get_mut(&of) {
                None => {
                    drop(processes);
                    if let What::Job(job) = event.what {
                        job();
                    }
                    return true;
                }
                Some(state) if state.is_paused => {
                    state.kept_events.push(event.what);
                    return true;
                }
                Some(_) => {}
            }
        }
        logs::runs(at_us, of.0);
        match event.what {
            What::Wake(waker, _) => waker.wake(),
            What::Call(call) => call(),
            What::Job(job) => job(),
        }
        true
    }
}

/// The future of [`Sim::sleep`].
pub struct Sleep {
    sim: Sim,
    of: Process,
    until_us: u64,
    waits: Option<Arc<AtomicBool>>,
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(waits) = &self.waits {
            waits.store(false, Ordering::Relaxed);
        }
    }
}

impl Future for Sleep {
    type Output = ();
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let now = self.sim.now_us();
        if now >= self.until_us {
            return Poll::Ready(());
        }
        if self.waits.is_none() {
            let waits = Arc::new(AtomicBool::new(true));
            let span = Duration::from_micros(self.until_us - now);
            self.sim.push(self.of, span, What::Wake(cx.waker().clone(), waits.clone()));
            self.waits = Some(waits);
        }
        Poll::Pending
    }
}

/// Wakes the waiting tasks of a process after a change. A change before the wait is not missed.
#[derive(Clone, Default)]
pub struct Changes(Rc<RefCell<(u64, Vec<Waker>)>>);

impl Changes {
    pub fn notify(&self) {
        let wakers = {
            let mut inner = self.0.borrow_mut();
            inner.0 += 1;
            std::mem::take(&mut inner.1)
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Waits until `look` returns a value. It is called now and after every change.
    pub async fn wait_for<T>(&self, mut look: impl FnMut() -> Option<T>) -> T {
        std::future::poll_fn(move |cx| match look() {
            Some(found) => Poll::Ready(found),
            None => {
                self.0.borrow_mut().1.push(cx.waker().clone());
                Poll::Pending
            }
        })
        .await
    }
}
