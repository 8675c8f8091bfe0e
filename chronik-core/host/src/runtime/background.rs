//! A thread for long work, with a lower priority than the rest of the broker. If processors are scarce, requests do not wait
//! for it.
//!
//! A thread without privileges cannot raise its priority again, so threads that other jobs share cannot be used.

use super::platform::lower_priority;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, PoisonError};
use tokio::runtime::Handle;

pub type Job = Box<dyn FnOnce() + Send>;

/// Jobs run one after the other.
#[derive(Default)]
pub struct Background(Mutex<Option<Sender<Job>>>);

impl Background {
    /// Runs a job on the thread, which the first job starts. Returns the job if no thread can be started.
    pub fn run(&self, job: Job, runtime: &Handle) -> Result<(), Job> {
        // The sender is only ever set, so it is valid after a panic.
        let mut sender = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if sender.is_none() {
            let (give, take) = channel();
            let runtime = runtime.clone();
            let started = std::thread::Builder::new().name("background".into()).spawn(move || work(&take, &runtime));
            *sender = started.ok().map(|_| give);
        }
        match &*sender {
            Some(sender) => sender.send(job).map_err(|refused| refused.0),
            None => Err(job),
        }
    }
}

fn work(jobs: &Receiver<Job>, runtime: &Handle) {
    lower_priority();
    let _entered = runtime.enter();
    for job in jobs {
        // The task that waits for the job notices a panic, because it gets no result.
        let _ = catch_unwind(AssertUnwindSafe(job));
    }
}

#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::platform::NICE;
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
}
