//! Makes the data durable that a log found after a crash ([`crate::unsynced`]), while the log is in use.
//!
//! The data is written again and synced before the log's first sync round, before a truncation, and otherwise in the
//! background. Until then the log reports only the end that is known to be durable.

use super::{Directory, SegmentLog};
use crate::disk::{Disk, Shortage};
use crate::shared::Shared;
use crate::threads::Lane;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// The background work begins when no log was added for this time, so that it does not delay the opening of other logs.
const QUIET: Duration = Duration::from_millis(500);

/// The logs of an engine that wait for the background work. One job takes them one after the other, so that clients
/// keep a part of the threads and of the device.
#[derive(Default)]
pub struct Rewrites(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    logs: VecDeque<Weak<SegmentLog>>,
    has_grown: bool,
    has_job: bool,
}

impl Rewrites {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        // Single pushes and pops leave the queue valid.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a log that was just opened, if it has unsynced data.
    pub fn add(&self, shared: &Arc<Shared>, log: &Arc<SegmentLog>) {
        if !log.inner().syncs.awaits_rewrite {
            return;
        }
        let mut queue = self.queue();
        queue.logs.push_back(Arc::downgrade(log));
        queue.has_grown = true;
        if !std::mem::replace(&mut queue.has_job, true) {
            drop(queue);
            Self::continue_after(shared, Duration::ZERO);
        }
    }

    fn continue_after(shared: &Arc<Shared>, delay: Duration) {
        let engine = Arc::downgrade(shared);
        let job = move || engine.upgrade().into_iter().for_each(|shared| shared.rewrites.take_next(&shared));
        shared.threads.run_after(delay, Lane::Work, Box::new(job));
    }

    fn take_next(&self, shared: &Arc<Shared>) {
        let mut queue = self.queue();
        if std::mem::take(&mut queue.has_grown) {
            drop(queue);
            return Self::continue_after(shared, QUIET);
        }
        let next = queue.logs.pop_front();
        queue.has_job = next.is_some();
        drop(queue);
        let Some(next) = next else { return };
        if let Some(log) = next.upgrade().filter(|log| log.begin_rewrite()) {
            log.rewrite_and_sync();
        }
        Self::continue_after(shared, Duration::ZERO);
    }
}

impl SegmentLog {
    /// Schedules a round, unless one is scheduled or the log is no longer in use. Returns whether it did.
    fn begin_rewrite(&self) -> bool {
        let mut inner = self.inner();
        inner.check_open().is_ok() && !std::mem::replace(&mut inner.syncs.is_scheduled, true)
    }

    /// The first step of the log's first round, which is scheduled. Passes the log to the syncer afterwards.
    pub(super) fn rewrite_and_sync(self: Arc<Self>) {
        let outcome = self.rewrite(&mut self.directory());
        let shared = self.shared.clone();
        if let Err(error) = outcome {
            // A log that is being closed does not wait: the next opening finds the data again.
            if Shortage::of(&error).is_some() && self.is_usable() {
                return shared.run_later(Lane::Work, move || self.rewrite_and_sync());
            }
            self.fail_for(error);
        }
        // The round of a failed log reports nothing as durable.
        shared.syncer.add(&shared, self);
    }

    /// Writes the data again that was found unsynced, and syncs it. The call may be repeated after a [`Shortage`].
    pub(super) fn rewrite(&self, directory: &mut Directory) -> io::Result<()> {
        let disk = &*self.shared.disk;
        if !directory.unsynced.is_empty() && !directory.deleted {
            for unsynced in &directory.unsynced {
                match disk.open(&unsynced.segment.path()) {
                    // The start of the log has moved past the segment.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    opened => unsynced.make_durable(&*opened?)?,
                }
            }
            disk.sync_dir(&self.dir)?;
        }
        directory.unsynced.clear();
        self.inner().syncs.awaits_rewrite = false;
        Ok(())
    }
}
