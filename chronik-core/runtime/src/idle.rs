//! Starts tasks for other threads, such as those of an engine, while all workers sleep.
//!
//! For such a task, Tokio wakes a worker, and that worker wakes a second one, which finds no work. For an event of a descriptor it
//! wakes only the worker that waits for sockets. So the task is queued here, and a write to a descriptor reports it.
//!
//! If any worker is awake, possibly no worker waits for sockets. The task is then started in the usual way. A worker may wake up
//! just after that check. The task then waits for it as a socket does: see [`crate::stall`].

use crate::{Work, lock, platform};
use std::fs::File;
use std::io::Write;
use std::sync::{Arc, Mutex};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::task::AbortHandle;

/// Starts the tasks of one runtime.
pub struct IdleSpawner {
    workers: RuntimeMetrics,
    shared: Arc<Shared>,
    receiving: AbortHandle,
}

struct Shared {
    /// It is never read: each write is an event.
    events: AsyncFd<File>,
    /// Tasks are added only while all workers sleep, and the first one wakes a worker. `None` after the runtime has stopped.
    waiting: Mutex<Option<Vec<Work>>>,
}

impl IdleSpawner {
    /// For the current runtime, which must serve sockets. `None` if it has one worker, or if there is no such descriptor.
    pub fn start() -> Option<Self> {
        let workers = Handle::current().metrics();
        if workers.num_workers() < 2 {
            return None;
        }
        let file = platform::event_descriptor()?;
        // SAFETY: a `File` owns its descriptor, and nothing replaces this one.
        let events = unsafe { AsyncFd::register_with_interest(file, Interest::READABLE) }.ok()?;
        let shared = Arc::new(Shared { events, waiting: Mutex::new(Some(Vec::new())) });
        let receiving = tokio::spawn(Receiver(shared.clone()).run()).abort_handle();
        Some(Self { workers, shared, receiving })
    }

    /// Returns the task if the caller must start it.
    pub(crate) fn try_spawn(&self, task: Work) -> Result<(), Work> {
        if !self.do_all_workers_sleep() {
            return Err(task);
        }
        let mut waiting = lock(&self.shared.waiting);
        let Some(tasks) = waiting.as_mut() else { return Err(task) };
        if !tasks.is_empty() {
            tasks.push(task);
            return Ok(());
        }
        tasks.push(task);
        // The woken worker needs the lock at once, and may take this thread's processor.
        drop(waiting);
        let _fails_only_after_2_to_the_64_writes = self.shared.events.get_ref().write(&1u64.to_ne_bytes());
        Ok(())
    }

    fn do_all_workers_sleep(&self) -> bool {
        (0..self.workers.num_workers()).all(|worker| self.workers.worker_park_unpark_count(worker) % 2 == 1)
    }
}

impl Drop for IdleSpawner {
    fn drop(&mut self) {
        self.receiving.abort();
    }
}

struct Receiver(Arc<Shared>);

impl Receiver {
    async fn run(self) {
        while let Ok(mut event) = self.0.events.readable().await {
            event.clear_ready();
            let tasks = lock(&self.0.waiting).as_mut().map(std::mem::take);
            for task in tasks.unwrap_or_default() {
                // Tokio wakes another worker only if this one has more than one task.
                tokio::spawn(task);
            }
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let tasks = lock(&self.0.waiting).take();
        if let Ok(runtime) = Handle::try_current() {
            for task in tasks.unwrap_or_default() {
                // A runtime that is stopping drops it.
                runtime.spawn(task);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::{Duration, Instant};
    use tokio::runtime::Runtime;

    const WAIT_MAX: Duration = Duration::from_secs(60);

    fn start() -> Option<(Runtime, IdleSpawner)> {
        if platform::event_descriptor().is_none() {
            println!("NOT RUN: this system has no descriptors for events");
            return None;
        }
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let spawner = runtime.block_on(async { IdleSpawner::start() }).expect("it has two workers");
        Some((runtime, spawner))
    }

    fn wait_for_sleep(spawner: &IdleSpawner) {
        let began = Instant::now();
        while !spawner.do_all_workers_sleep() {
            assert!(began.elapsed() < WAIT_MAX, "the workers never sleep");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn a_task_of_another_thread_wakes_one_worker() {
        const TASKS: u64 = 50;
        let Some((_runtime, spawner)) = start() else { return };
        let wake_ups = || (0..2).map(|worker| spawner.workers.worker_park_unpark_count(worker) / 2).sum::<u64>();
        let (sender, ran) = mpsc::channel();
        wait_for_sleep(&spawner);
        let before = wake_ups();
        for _ in 0..TASKS {
            let sender = sender.clone();
            let mut task: Work = Box::pin(async move { sender.send(()).unwrap() });
            // A worker that was woken at the start may run only now.
            while let Err(refused) = spawner.try_spawn(task) {
                task = refused;
                wait_for_sleep(&spawner);
            }
            ran.recv_timeout(WAIT_MAX).expect("the task runs");
            wait_for_sleep(&spawner);
        }
        let woken = wake_ups() - before;
        assert!((TASKS..TASKS + TASKS / 5).contains(&woken), "{woken} wake-ups");
    }

    #[test]
    fn no_task_of_several_threads_is_lost() {
        let Some((runtime, spawner)) = start() else { return };
        let spawn_and_wait = || {
            for _ in 0..1_000 {
                let (sender, ran) = mpsc::channel();
                if let Err(task) = spawner.try_spawn(Box::pin(async move { sender.send(()).unwrap() })) {
                    runtime.spawn(task);
                }
                ran.recv_timeout(WAIT_MAX).expect("the task runs");
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(spawn_and_wait);
            }
        });
    }

    #[test]
    fn a_task_is_returned_while_a_worker_is_busy_and_after_the_runtime_has_stopped() {
        let Some((runtime, spawner)) = start() else { return };
        let (begin, begun) = mpsc::channel();
        let (end, ended) = mpsc::channel::<()>();
        runtime.spawn(async move {
            begin.send(()).unwrap();
            let _ = ended.recv();
        });
        begun.recv_timeout(WAIT_MAX).expect("the task runs");
        assert!(spawner.try_spawn(Box::pin(async {})).is_err());
        drop(end);
        drop(runtime);
        assert!(spawner.try_spawn(Box::pin(async {})).is_err());
    }
}
