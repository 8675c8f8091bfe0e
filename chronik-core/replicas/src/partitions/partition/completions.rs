//! The queue of completions that a partition's log reports.

use super::Partition;
use crate::partitions::ack_latency::AckSampler;
use chronik_core::driver::Completion;
use chronik_core::ids::Offset;
use chronik_core::pending::Inbox;
use chronik_core::wal::{Appended, Chunk, WalError};
use chronik_runtime::tasks::Task;
use chronik_runtime::{Runtime, Work, lock};
use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// A partition takes a few microseconds. So a task does not delay others, and several workers share a large sync.
const PARTITIONS_PER_TASK_MAX: usize = 64;

/// The completions that the log has reported. The reference to the partition is weak, since the partition holds the log
/// and the log holds this.
pub(super) struct Completions {
    pub(super) queue: Mutex<Vec<Completion>>,
    pub(super) scheduled: AtomicBool,
    pub(super) partition: OnceLock<Weak<Partition>>,
    pub(super) runtime: Runtime,
    pub(super) ack_sampler: Arc<AckSampler>,
}

/// One inbox for each kind of completion, since they differ in whether a task must be started.
pub(super) struct WrittenInbox(pub(super) Arc<Completions>);
pub(super) struct DurableInbox(pub(super) Arc<Completions>);
pub(super) struct ReadInbox(pub(super) Arc<Completions>);

impl Partition {
    /// Reports a panic during a completion or a timer of the driver.
    pub(super) fn task(&self) -> Task<'_> {
        self.runtime().tasks().named("replica").on(&self.topic, self.index()).once()
    }
}

impl Completions {
    fn push(&self, completion: Completion) {
        lock(&self.queue).push(completion);
    }

    /// Starts a task that processes the queue, unless there is one.
    fn schedule(&self) {
        if self.scheduled.swap(true, Ordering::AcqRel) {
            return;
        }
        let Some(partition) = self.partition.get().and_then(Weak::upgrade) else { return };
        let alone = COLLECTED.with_borrow_mut(|collected| match collected {
            Some(collected) => {
                collected.push(partition);
                None
            }
            None => Some(partition),
        });
        if let Some(partition) = alone {
            self.runtime.spawn_unwatched(async move { drop(partition.task().call(|| partition.drain())) });
        }
    }
}

/// Calls `report`, in which logs of one node report completions. One task then processes those of many partitions, so that
/// their messages to another node share a system call. Each task passes through `wrap`.
pub fn complete_together(report: &mut dyn FnMut(), wrap: fn(Work) -> Work) {
    /// Starts the tasks, also after a panic.
    struct Collecting(fn(Work) -> Work);

    impl Drop for Collecting {
        fn drop(&mut self) {
            for partitions in COLLECTED.take().unwrap_or_default().chunks(PARTITIONS_PER_TASK_MAX) {
                let (runtime, partitions) = (partitions[0].runtime(), partitions.to_vec());
                runtime.spawn_unwatched(self.0(Box::pin(async move {
                    for partition in partitions {
                        // A panic must not stop the other partitions.
                        let _is_reported = partition.task().call(|| partition.drain_once());
                    }
                })));
            }
        }
    }

    COLLECTED.with_borrow_mut(|collected| *collected = collected.take().or(Some(Vec::new())));
    let _collecting = Collecting(wrap);
    report();
}

impl Inbox<Result<Appended, WalError>> for WrittenInbox {
    fn deliver(&self, token: u64, outcome: Result<Appended, WalError>) {
        if let Ok(appended) = &outcome {
            self.0.ack_sampler.written(appended.written_end);
        }
        self.0.push(Completion::Written(token, outcome));
        // The thread in [`Partition::write`] processes the queue afterwards. Another thread may be writing for another
        // partition, or belong to the engine, so a task is started.
        if !WRITING.with(|writing| writing.get()) {
            self.0.schedule();
        }
    }
}

impl Inbox<Result<Offset, WalError>> for DurableInbox {
    fn deliver(&self, token: u64, outcome: Result<Offset, WalError>) {
        if let Ok(end) = &outcome {
            self.0.ack_sampler.durable(*end);
        }
        self.0.push(Completion::Durable(token, outcome));
        self.0.schedule();
    }
}

impl Inbox<Result<Chunk, WalError>> for ReadInbox {
    fn deliver(&self, token: u64, outcome: Result<Chunk, WalError>) {
        self.0.push(Completion::Read(token, outcome));
        self.0.schedule();
    }
}

thread_local! {
    /// Inside [`complete_together`]: the partitions that need a task.
    static COLLECTED: RefCell<Option<Vec<Arc<Partition>>>> = const { RefCell::new(None) };
    /// This thread is inside [`Partition::write`], which processes the queue when the write returns. An inline write
    /// concerns one log only, so all completions that this thread reports meanwhile belong to that log.
    pub(super) static WRITING: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}
