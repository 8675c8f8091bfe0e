//! A thread for long work, with a lower priority than the rest of the broker. If processors are scarce, requests do not wait
//! for it.
//!
//! A thread without privileges cannot raise its priority again, so threads that other jobs share cannot be used.

use rustix::process::{getpriority_process, setpriority_process};
use rustix::thread::gettid;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;

pub type Job = Box<dyn FnOnce() + Send>;

/// The kernel's value. With it the thread still gets about a tenth of a processor that others want, so its work ends.
const NICE: i32 = 10;

/// Longer than the kernel's usual time slice, which is 0.7 to 2.8 ms. Since version 6.12 the kernel interrupts a thread at once for
/// one with a shorter slice, and otherwise lets it finish its own.
const SLICE: Duration = Duration::from_millis(5);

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

/// Sets the priority and the time slice of this thread. If the system refuses, the jobs have the usual ones.
pub fn lower_priority() {
    /// `struct sched_attr` of the kernel, in its first version.
    #[repr(C)]
    struct SchedAttr {
        size: u32,
        policy: u32,
        flags: u64,
        nice: i32,
        priority: u32,
        runtime: u64,
        deadline: u64,
        period: u64,
    }
    // The whole broker may run with a lower priority already.
    let nice = getpriority_process(Some(gettid())).map_or(NICE, |own| own.max(NICE));
    let attributes = SchedAttr {
        size: size_of::<SchedAttr>() as u32,
        policy: libc::SCHED_OTHER as u32,
        flags: 0,
        nice,
        priority: 0,
        runtime: SLICE.as_nanos() as u64,
        deadline: 0,
        period: 0,
    };
    // SAFETY: the kernel only reads the structure, whose length it contains. Zero means this thread.
    let refused = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } != 0;
    if refused {
        let _ = setpriority_process(Some(gettid()), nice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
