//! Runs the calls to a directory. Each may hang for ever, and cannot be interrupted.
//!
//! The task that holds the directory's permit waits for its job, so a disk that hangs keeps only one thread. That wait
//! ends early only when an operator replaces the disk. The result of such a job is dropped, and its [`super::Folder`]
//! keeps it from the new disk.

use super::{Directory, DiskSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::{Notify, Semaphore, oneshot};

/// The jobs of one directory that have not returned. Each keeps a thread, and each attempt to replace a disk can leave one.
const JOBS_MAX: usize = 32;

pub(super) struct Jobs {
    threads: Arc<Semaphore>,
    /// Ends the waits for the running jobs.
    pub given_up: Notify,
    /// The disk has completed its test write, and its engine is starting.
    pub is_starting_engine: AtomicBool,
}

impl Default for Jobs {
    fn default() -> Self {
        Self {
            threads: Arc::new(Semaphore::new(JOBS_MAX)),
            given_up: Notify::new(),
            is_starting_engine: AtomicBool::new(false),
        }
    }
}

/// Why a job has no result.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum NoResult {
    #[error("no thread can be started")]
    NoThread,
    #[error("{JOBS_MAX} calls to it still hang. Restart the node with a working disk mounted there")]
    TooMany,
    #[error("a call to it has not returned")]
    GivenUp,
}

impl DiskSet {
    /// The caller holds the directory's permit, unless the job only reads.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        row: usize,
        job: impl FnOnce(&dyn Directory) -> T + Send + 'static,
    ) -> Result<T, NoResult> {
        let jobs = &self.jobs[row];
        let thread = jobs.threads.clone().try_acquire_owned().or(Err(NoResult::TooMany))?;
        let given_up = jobs.given_up.notified();
        let (sender, receiver) = oneshot::channel();
        let directory = self.directories[row].clone();
        self.directories[row].run(Box::new(move || {
            let result = job(&*directory);
            drop(thread);
            let _may_be_late = sender.send(result);
        }));
        tokio::select! {
            biased;
            result = receiver => result.or(Err(NoResult::NoThread)),
            () = given_up => Err(NoResult::GivenUp),
        }
    }
}
