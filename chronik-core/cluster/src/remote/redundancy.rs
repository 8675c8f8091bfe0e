//! Reads objects back before their local copies are deleted ([`chronik_core::remote::redundancy`]).
//!
//! These reads use no cache, and `remote.upload_bytes_per_second` does not limit them: a disk may be waiting for the
//! space.

use super::health::Activity;
use super::leader::Leading;
use super::{PAUSE, Remote, RemoteError};
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::remote::{Head, Pointer};
use chronik_core::remote::keys;
use chronik_core::remote::manifest::Entry;
use chronik_core::remote::redundancy::{Redundancy, Term, with_offsets};
use chronik_core::remote::replace::Deletion;
use chronik_core::remote::store::StoreError;
use chronik_core::repair::joined;
use chronik_core::time::Backoff;
use chronik_replicas::partitions::{Partition, Unreadable, Uploaded};
use chronik_runtime::lock;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Partitions of a node whose objects are read at the same time, each with one request. Most permits for reads are left
/// for clients.
pub(super) const READ_BACKS_MAX: usize = 8;
/// Objects that are read with one permit. Then other partitions get it, and the trim can begin.
const OBJECTS_PER_PERMIT: usize = 256;
/// The pause after a failure doubles up to this. An attempt reads the manifest and what has failed, but no object that
/// has passed the check.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// An idle task looks for its replica this often, since that may have been opened again.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// How long the objects of one partition of a deleted topic are read at a time. A disk waits for the space.
const DELETED_READS_MAX: Duration = Duration::from_secs(3);
/// Failed reads of such a partition, after which it keeps its records for now.
const DELETED_ATTEMPTS: usize = 3;
/// A log that must be emptied waits this long for a store that returns nothing. Then its records are saved.
const RESET_WAIT_MAX: Duration = Duration::from_secs(20);

/// Adds the offsets to a loss.
fn lost_at(offsets: Range<Offset>) -> impl FnOnce(RemoteError) -> RemoteError {
    |why| if why.is_loss() { why.at(offsets) } else { why }
}

impl Remote {
    /// Reads the manifest, and the footers of the first objects with `unread` offsets. Advances `unread` past each of them.
    /// [`RemoteError::Lost`] has the offsets of the manifest, page or object that is missing or damaged.
    async fn read_back(&self, log: LogId, head: &Head, unread: &mut Range<Offset>) -> Result<(), RemoteError> {
        let name = head.manifest().ok_or(RemoteError::Outdated)?;
        let manifest = self.objects.manifest(log, name).await.map_err(lost_at(head.start..head.end))?;
        let mut count = 0;
        for page in with_offsets(&manifest.pages, unread.clone()) {
            let objects = self.objects.page(log, page).await.map_err(lost_at(page.base..page.end))?;
            count += self.read_footers(log, &objects, unread).await?;
            if count >= OBJECTS_PER_PERMIT {
                return Ok(());
            }
        }
        count += self.read_footers(log, &manifest.objects, unread).await?;
        if count > 0 { Ok(()) } else { Err(RemoteError::Outdated) }
    }

    /// [`Remote::read_back`], as one of [`READ_BACKS_MAX`].
    pub(super) async fn read_back_with_permit(
        &self,
        log: LogId,
        head: &Head,
        unread: &mut Range<Offset>,
    ) -> Result<(), RemoteError> {
        let _permit = self.read_backs.acquire().await;
        self.read_back(log, head, unread).await
    }

    /// A loss counts only in the store of this cluster. Another one lacks all objects.
    async fn unless_foreign(&self, outcome: Result<(), RemoteError>) -> Result<(), RemoteError> {
        if outcome.as_ref().is_err_and(RemoteError::is_loss) {
            self.check_owns().await?;
        }
        outcome
    }

    /// Returns the number of objects that it has read.
    async fn read_footers(
        &self,
        log: LogId,
        objects: &[Entry],
        unread: &mut Range<Offset>,
    ) -> Result<usize, RemoteError> {
        let needed = with_offsets(objects, unread.clone());
        for object in needed {
            // The footer is at the end, so this also finds an object that is too short.
            self.objects.footer(log, object).await.map_err(lost_at(object.base..object.end))?;
            unread.start = object.end;
            self.read_back_count.one();
        }
        Ok(needed.len())
    }

    /// For a deleted topic: the offset below which the store returns the records of a log that begins at `local_start`.
    /// Without an error, an offset below the floor means that the time has run out. One task calls this, so it waits
    /// for no permit.
    pub async fn redundant_end_of_deleted(
        &self,
        log: LogId,
        topic: &str,
        pointer: &Pointer,
        local_start: Offset,
    ) -> (Offset, Result<(), RemoteError>) {
        let mut unread = local_start.max(pointer.start)..pointer.floor();
        let (first, mut failures) = (unread.start, 0);
        let reads = async {
            while !unread.is_empty() {
                if let Err(why) = self.read_back(log, &pointer.head, &mut unread).await {
                    failures += 1;
                    if why.is_loss() || failures == DELETED_ATTEMPTS {
                        return Err(why);
                    }
                }
            }
            Ok(())
        };
        let outcome = self.runtime.timeout(DELETED_READS_MAX, reads).await;
        let outcome = outcome.unwrap_or_else(|_| {
            let why = StoreError::Failed(format!("the store has not answered in {} s", DELETED_READS_MAX.as_secs()));
            let late = RemoteError::Store { verb: "read", key: keys::topic_folder(log.topic), why };
            if unread.start > first { Ok(()) } else { Err(late) }
        });
        self.health.record(Activity::TrimDeleted, Some((log, topic)), &outcome);
        (unread.start.min(unread.end), outcome)
    }
}

#[async_trait::async_trait]
impl Uploaded for Remote {
    async fn unreadable(&self, log: LogId, offsets: Range<Offset>) -> Unreadable {
        let mut found = Unreadable::default();
        let mut from = offsets.start;
        let mut waited = Duration::ZERO;
        while let Some(pointer) = self.metadata.image().pointer(log) {
            let mut unread = from.max(pointer.start)..offsets.end.min(pointer.floor());
            if unread.is_empty() {
                break;
            }
            if waited >= RESET_WAIT_MAX || !self.objects.has_store() {
                found.unexamined = Some(unread);
                break;
            }
            let count = self.read_back_count.get();
            let Ok(permit) = self.runtime.timeout(RESET_WAIT_MAX, self.read_backs.acquire()).await else {
                // The wait for a permit counts only if the store has answered no other partition either.
                if self.read_back_count.get() == count {
                    waited = RESET_WAIT_MAX;
                }
                continue;
            };
            let first = unread.start;
            let outcome = self.runtime.timeout(RESET_WAIT_MAX, self.read_back(log, &pointer.head, &mut unread)).await;
            drop(permit);
            from = unread.start;
            let Ok(outcome) = outcome else {
                if from == first {
                    waited = RESET_WAIT_MAX;
                }
                continue;
            };
            match self.unless_foreign(outcome).await {
                Ok(()) => {}
                // A sweep deletes what the pointer no longer names.
                Err(_) if self.metadata.image().pointer(log) != Some(pointer) => {}
                Err(RemoteError::NotOwner(_)) => waited = RESET_WAIT_MAX,
                Err(RemoteError::Lost { offsets, .. }) => {
                    from = offsets.end.min(unread.end);
                    found.lost.push(unread.start..from);
                }
                Err(_) => {
                    self.runtime.sleep(PAUSE).await;
                    waited += PAUSE;
                }
            }
        }
        Unreadable { lost: joined(found.lost), ..found }
    }

    async fn redundant_end(&self, log: LogId, topic: &str, offsets: Range<Offset>) -> Offset {
        let Some(pointer) = self.metadata.image().pointer(log) else { return offsets.start };
        // The leader may know a later pointer, so the offsets above this one's floor wait.
        let mut unread = offsets.start.max(pointer.start)..offsets.end.min(pointer.floor());
        let mut outcome = Ok(());
        if !unread.is_empty() {
            outcome = self.read_back_with_permit(log, &pointer.head, &mut unread).await;
        }
        let outcome = self.unless_foreign(outcome).await;
        // A sweep deletes what the pointer no longer names.
        if outcome.is_ok() || self.metadata.image().pointer(log) == Some(pointer) {
            self.health.record(Activity::TrimMissed, Some((log, topic)), &outcome);
        }
        unread.start.min(offsets.end)
    }

    fn forget_missed_trim(&self, log: LogId) {
        self.health.forget(Activity::TrimMissed, log);
    }
}

impl Leading {
    /// Runs the redundancy checks for the trims that wait.
    pub(super) async fn run_redundancy_checks(&self) {
        let runtime = &self.remote.runtime;
        let pointer = || self.remote.metadata.image().pointer(self.log);
        let mut backoff = Backoff::new(PAUSE, RETRY_PAUSE_MAX);
        loop {
            let Ok(partition) = self.replica() else {
                runtime.sleep(PAUSE).await;
                continue;
            };
            let trims = partition.tier.trims().clone();
            let waiting = *lock(&trims.waiting);
            let before = pointer();
            let mut outcome = Ok(());
            if let Some(wanted) = waiting {
                outcome = Box::pin(self.extend_redundancy(&partition, wanted)).await;
                partition.listed.wake_maintenance();
            }
            let local_start = partition.log_state().start;
            let deletion = match (&outcome, before) {
                (Err(RemoteError::Lost { offsets, .. }), Some(it)) => Deletion::of(offsets, it.start, local_start),
                _ => None,
            };
            self.remote.health.record_with(Activity::Trim, Some((self.log, partition.topic())), &outcome, deletion);
            drop(partition);
            if outcome.is_ok() {
                backoff.reset();
                let _asked_or_not = runtime.timeout(IDLE_MAX, trims.asked.notified()).await;
                continue;
            }
            let retry_at = runtime.monotonic() + backoff.pause();
            while runtime.monotonic() < retry_at {
                runtime.sleep(PAUSE).await;
                // Another manifest or a later start may end the failure.
                if lock(&trims.waiting).is_none() || pointer() != before {
                    backoff.reset();
                    break;
                }
            }
        }
    }

    /// Extends the redundant range towards `wanted`.
    async fn extend_redundancy(&self, partition: &Partition, wanted: Offset) -> Result<(), RemoteError> {
        let mut redundancy = partition.tier.trims().redundancy.lock().await;
        self.check_leads(partition)?;
        let term = Term { epoch: self.epoch, generation: self.remote.metadata.image().ownership().generation() };
        let Some(pointer) = self.rules()?.tier else {
            *lock(&partition.tier.trims().waiting) = None;
            return Ok(());
        };
        let read_at = self.remote.runtime.monotonic();
        let from = redundancy.allows(pointer.start, term, read_at).max(partition.log_state().start);
        let mut unread = from..wanted.min(pointer.floor());
        if unread.is_empty() {
            return Ok(());
        }
        let outcome = self.remote.read_back_with_permit(self.log, &pointer.head, &mut unread).await;
        if unread.start > from {
            *redundancy = Redundancy { term, end: unread.start, read_at };
        }
        drop(redundancy);
        if outcome.as_ref().is_err_and(RemoteError::is_loss) {
            // Another store lacks all objects, and a sweep deletes those that the pointer no longer names.
            self.remote.check_owns().await?;
            if self.rules()?.tier != Some(pointer) {
                return Err(RemoteError::Outdated);
            }
            self.has_met_loss.store(true, Ordering::Relaxed);
        }
        outcome
    }
}
