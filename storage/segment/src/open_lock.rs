//! Allows one lifecycle call (open, delete, quarantine) per log at a time. Further calls wait.

use chronik_base::ids::LogId;
use chronik_base::pending::{Done, Pending, Started};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Logs with a running call, each with the calls that wait for it.
#[derive(Default)]
pub struct OpenLocks(Mutex<BTreeMap<LogId, Vec<Done<()>>>>);

impl OpenLocks {
    fn with<R>(&self, act: impl FnOnce(&mut BTreeMap<LogId, Vec<Done<()>>>) -> R) -> R {
        // Single inserts and removals leave the map valid.
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Waits until no other call for `id` is running.
    pub async fn acquire(self: &Arc<Self>, id: LogId) -> OpenLock {
        loop {
            let mut acquired = false;
            let released = Pending::start(|done| {
                self.with(|running| match running.get_mut(&id) {
                    Some(waiting) => {
                        waiting.push(done);
                        Started::Later
                    }
                    None => {
                        running.insert(id, Vec::new());
                        acquired = true;
                        Started::Now(())
                    }
                })
            });
            if acquired {
                return OpenLock { open_locks: self.clone(), id };
            }
            released.await;
        }
    }
}

/// Blocks other calls for the log until it is dropped.
pub struct OpenLock {
    open_locks: Arc<OpenLocks>,
    id: LogId,
}

impl Drop for OpenLock {
    fn drop(&mut self) {
        let waiting = self.open_locks.with(|running| running.remove(&self.id)).unwrap_or_default();
        waiting.into_iter().for_each(|done| done.complete(()));
    }
}
