//! A thread for long work, with a lower priority than the rest of the broker. If processors are scarce, requests do not wait
//! for it.
//!
//! A thread without privileges cannot raise its priority again, so threads that other jobs share cannot be used.

use crate::lock;
use crate::platform::lower_priority;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;

pub type Job = Box<dyn FnOnce() + Send>;

/// Jobs run one after the other.
#[derive(Default)]
pub struct Background(Mutex<Option<(Sender<Job>, Arc<Queue>)>>);

struct Queue {
    jobs: Mutex<Receiver<Job>>,
    /// The number of the thread that takes jobs, and whether it is running one.
    worker: Mutex<(u64, bool)>,
}

impl Background {
    /// Runs a job on the thread, which the first job starts. Returns the job if no thread can be started.
    pub fn run(&self, job: Job, runtime: &Handle) -> Result<(), Job> {
        let mut started = lock(&self.0);
        if started.is_none() {
            let (give, take) = channel();
            let queue = Arc::new(Queue { jobs: Mutex::new(take), worker: Mutex::default() });
            *started = start(0, &queue, runtime).then_some((give, queue));
        }
        match &*started {
            Some((sender, _)) => sender.send(job).map_err(|refused| refused.0),
            None => Err(job),
        }
    }

    /// Lets a new thread take the further jobs, if one is running now. The present thread ends with that job.
    pub(crate) fn leave_job_behind(&self, runtime: &Handle) {
        let Some((_, queue)) = &*lock(&self.0) else { return };
        let mut worker = lock(&queue.worker);
        let (number, is_busy) = *worker;
        if is_busy && start(number + 1, queue, runtime) {
            *worker = (number + 1, false);
        }
    }
}

/// Returns whether the thread has started.
fn start(number: u64, queue: &Arc<Queue>, runtime: &Handle) -> bool {
    let queue = queue.clone();
    let runtime = runtime.clone();
    std::thread::Builder::new().name("background".into()).spawn(move || work(number, &queue, &runtime)).is_ok()
}

fn work(number: u64, queue: &Queue, runtime: &Handle) {
    lower_priority();
    let _entered = runtime.enter();
    loop {
        let Ok(job) = lock(&queue.jobs).recv() else { return };
        *lock(&queue.worker) = (number, true);
        // The task that waits for the job notices a panic, because it gets no result.
        let _ = catch_unwind(AssertUnwindSafe(job));
        let mut worker = lock(&queue.worker);
        if worker.0 != number {
            return;
        }
        *worker = (number, false);
    }
}

#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::NICE;
    use rustix::process::getpriority_process;
    use rustix::thread::gettid;

    #[test]
    fn jobs_have_a_low_priority_and_a_panic_ends_only_its_job() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let background = Background::default();
        let (give, take) = channel();
        assert!(background.run(Box::new(|| panic!("expected by this test")), runtime.handle()).is_ok());
        let job = move || give.send(getpriority_process(Some(gettid()))).expect("the test waits");
        assert!(background.run(Box::new(job), runtime.handle()).is_ok());
        let own = getpriority_process(Some(gettid())).expect("known");
        assert_eq!(take.recv().expect("the job runs"), Ok(own.max(NICE)));
    }

    #[test]
    fn the_jobs_behind_one_that_hangs_get_another_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let background = Background::default();
        let (give, take) = channel();
        let (_hangs_until_dropped, hang) = channel::<()>();
        let hung = give.clone();
        let hanging = move || {
            hung.send("hangs").expect("the test waits");
            let _test_has_ended = hang.recv();
        };
        assert!(background.run(Box::new(hanging), runtime.handle()).is_ok());
        assert!(background.run(Box::new(move || give.send("next").expect("the test waits")), runtime.handle()).is_ok());
        assert_eq!(take.recv(), Ok("hangs"));
        background.leave_job_behind(runtime.handle());
        assert_eq!(take.recv_timeout(std::time::Duration::from_secs(60)), Ok("next"));
    }
}
