//! Data shared by logs, writer and readers: the queues of work and their limits.
//!
//! Invariants: nothing here references the database, so that logs which the broker has not released yet do not keep it
//! open. Work is queued while its log is locked, so it is in the order of the calls.

use crate::index::{Chosen, Removal};
use crate::log::Log;
use crate::store::Head;
use chronik_plugin_sdk::bytes::Bytes;
use chronik_plugin_sdk::ids::{LogId, Offset};
use chronik_plugin_sdk::payload::Payload;
use chronik_plugin_sdk::pending::Done;
use chronik_plugin_sdk::wal::{Appended, Chunk, ReadRange, Refused, WalError};
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// Minimum free space on the device for appends to be accepted. The database needs space to compact before it can free
/// any.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// Work for the writer thread.
pub enum Work {
    Append {
        log: LogId,
        number: u64,
        head: Head,
        body: Payload,
        done: Done<Result<Appended, WalError>>,
    },
    Sync {
        log: LogId,
        done: Done<Result<Offset, WalError>>,
    },
    Put {
        log: LogId,
        entries: Vec<(String, Option<Bytes>)>,
        done: Done<Result<(), WalError>>,
    },
    Get {
        log: LogId,
        key: String,
        done: Done<Result<Option<Bytes>, WalError>>,
    },
    Remove {
        log: LogId,
        removal: Removal,
        done: Done<Result<(), WalError>>,
    },
    /// Without a `Done` when the whole engine closes.
    Close {
        log: LogId,
        done: Option<Done<Result<(), WalError>>>,
    },
}

/// A read from the database.
pub struct Read {
    pub log: LogId,
    pub range: ReadRange,
    pub chosen: Chosen,
    pub done: Done<Result<Chunk, WalError>>,
}

/// A queue of work for threads.
struct Queue<T> {
    waiting: Mutex<(VecDeque<T>, bool)>,
    wake: Condvar,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { waiting: Mutex::default(), wake: Condvar::new() }
    }
}

impl<T> Queue<T> {
    fn lock(&self) -> MutexGuard<'_, (VecDeque<T>, bool)> {
        // Every change leaves the queue and the flag valid, so a poisoned lock is usable.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, item: T) {
        self.lock().0.push_back(item);
        self.wake.notify_one();
    }

    fn stop(&self) {
        self.lock().1 = true;
        self.wake.notify_all();
    }

    /// Waits until there is an item and calls `take`. Returns `None` when the queue is stopped and empty.
    fn wait<R>(&self, take: impl FnOnce(&mut VecDeque<T>) -> R) -> Option<R> {
        let mut queue = self.lock();
        while queue.0.is_empty() {
            if queue.1 {
                return None;
            }
            queue = self.wake.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
        Some(take(&mut queue.0))
    }
}

/// Shared by all logs and threads of an engine.
pub struct Shared {
    pub run_bytes_max: u64,
    directory: PathBuf,
    works: Queue<Work>,
    reads: Queue<Read>,
    /// Bytes of appends that are not written yet, and their limit.
    unwritten: AtomicU64,
    unwritten_max: u64,
    /// Free bytes on the device at the last query.
    free: AtomicU64,
    /// The open logs.
    logs: Mutex<BTreeMap<LogId, Arc<Log>>>,
}

impl Shared {
    pub fn new(directory: &Path, run_bytes_max: u64, unwritten_max: u64) -> Self {
        let shared = Self {
            run_bytes_max,
            directory: directory.to_owned(),
            works: Queue::default(),
            reads: Queue::default(),
            unwritten: AtomicU64::new(0),
            unwritten_max,
            free: AtomicU64::new(u64::MAX),
            logs: Mutex::default(),
        };
        shared.ask_device();
        shared
    }

    /// Queries the device's total and free bytes; `None` if this fails, or if the file system has no size.
    pub fn ask_device(&self) -> Option<(u64, u64)> {
        let is = rustix::fs::statvfs(&self.directory).ok().filter(|is| is.f_blocks > 0)?;
        let free = is.f_bavail.saturating_mul(is.f_frsize);
        self.free.store(free, Ordering::Relaxed);
        Some((is.f_blocks.saturating_mul(is.f_frsize), free))
    }

    pub fn unwritten(&self) -> u64 {
        self.unwritten.load(Ordering::Acquire)
    }

    /// Counts an append, unless it exceeds the limit.
    pub fn take_space(&self, bytes: u64) -> Result<(), Refused> {
        let queued = self.unwritten();
        // A single append is accepted whatever its size, because without pending appends nothing would trigger a retry.
        if queued > 0 && queued.saturating_add(bytes) > self.unwritten_max {
            return Err(Refused::Busy);
        }
        let wanted = FREE_BYTES_MIN.saturating_add(queued).saturating_add(bytes);
        let is_full = || self.free.load(Ordering::Relaxed) < wanted;
        // Query the device again before an append is refused, since other processes may have freed space.
        if is_full() && self.ask_device().is_some() && is_full() {
            return Err(Refused::Full);
        }
        self.unwritten.fetch_add(bytes, Ordering::AcqRel);
        Ok(())
    }

    pub fn give_back(&self, bytes: u64) {
        self.unwritten.fetch_sub(bytes, Ordering::AcqRel);
    }

    pub fn queue(&self, work: Work) {
        self.works.push(work);
    }

    /// Waits for work and takes all of it, in order.
    pub fn wait_for_work(&self) -> Option<VecDeque<Work>> {
        self.works.wait(std::mem::take)
    }

    pub fn read(&self, read: Read) {
        self.reads.push(read);
    }

    pub fn wait_for_read(&self) -> Option<Read> {
        self.reads.wait(VecDeque::pop_front).flatten()
    }

    /// The threads end when the queued work is done.
    pub fn stop(&self) {
        self.works.stop();
        self.reads.stop();
    }

    pub fn logs(&self) -> MutexGuard<'_, BTreeMap<LogId, Arc<Log>>> {
        // Single inserts and removals leave the map valid, so a poisoned lock is usable.
        self.logs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn log(&self, id: LogId) -> Option<Arc<Log>> {
        self.logs().get(&id).cloned()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_a_size_is_not_full() {
        // It reports no blocks. Nothing is written to it.
        let shared = Shared::new(Path::new("/proc"), 1 << 20, 1 << 20);
        assert_eq!(shared.ask_device(), None);
        assert!(shared.take_space(100).is_ok());
    }
}
