//! The logs that the metadata does not name. Each is deleted if its deletion is proved, and otherwise kept and reported.

use super::copies::Copies;
use super::logs::{Unsynced, log_error};
use super::owner::put_log_identity;
use super::{Engines, LogError};
use chronik_core::causes::with_causes;
use chronik_core::copies::LogLocation;
use chronik_core::disks::Number;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::history::Standing;
use chronik_core::metadata::log_identity::{Stray, Verdict};
use chronik_core::partition::parts::{counterpart, is_checkpoint_log};
use chronik_core::pending::Pending;
use chronik_core::wal::{EngineError, OpenMode, OpenOptions};
use chronik_runtime::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Nothing is appended to these logs, so the size of segments has no effect.
const OPTIONS: OpenOptions = OpenOptions { mode: OpenMode::Existing, segment_bytes: 1 << 30 };
const NOT_YET: &str = "it has not been opened yet";

/// The state of a log that the metadata does not name.
#[derive(Clone, Debug)]
pub(super) enum Unnamed {
    /// Its identity has not been read, for this reason.
    Unchecked(String),
    /// It is to be deleted.
    Removed,
    Kept(Stray),
}

impl Engines {
    /// Records the logs of all engines that the metadata does not name. Call it once, before logs are created.
    pub async fn find_unnamed(&self) {
        let Some((node, image)) = self.owner.metadata() else { return };
        self.lost_ends.forget_former(node, &image);
        let mut to_delete: Vec<&String> = self.orders.delete_logs.iter().collect();
        self.forget_unnamed_locations(|id| image.replica_of(node, id).is_some());
        let (further, are_all_online) = self.disks.further_locations();
        let mut knows_all = lock(&self.absent.engines).is_empty() && are_all_online;
        for location in self.registry.names().into_iter().map(LogLocation::of_engine).chain(further) {
            let Ok(engine) = self.engine(&location) else { continue };
            let logs = engine.list().await.unwrap_or_else(|why| {
                tracing::warn!(engine = %location, "former logs stay, because they cannot be listed: {}", with_causes(&why));
                knows_all = false;
                Vec::new()
            });
            for id in logs.into_iter().filter(|id| id.topic != TopicId::METADATA) {
                if is_checkpoint_log(id) {
                    lock(&self.checkpoint_logs).insert(counterpart(id));
                } else if image.replica_of(node, id).is_none() {
                    let text = id.to_string();
                    to_delete.retain(|ordered| **ordered != text);
                    self.record_unnamed(id, &location);
                }
            }
        }
        // A crash has left these after their replicas' logs were deleted, unless an absent engine has those.
        let mut left = lock(&self.checkpoint_logs).clone();
        left.retain(|id| image.replica_of(node, *id).is_none() && !lock(&self.owner.unnamed).contains_key(id));
        self.owner.knows_all_unnamed.store(knows_all, Ordering::SeqCst);
        if knows_all {
            lock(&self.owner.unnamed).extend(left.into_iter().map(|id| (id, Unnamed::Removed)));
        }
        for id in to_delete {
            tracing::warn!(
                "--delete-log {id} has no effect, except on a log that a plug-in cannot quarantine: there is no such log, or a replica uses it"
            );
        }
    }

    fn record_unnamed(&self, id: LogId, location: &LogLocation) {
        let (replica, copies) = (self.replica(id), Copies::of(self, id));
        let is_former = copies.former().contains(location);
        Copies::of(self, id).leave(&replica, location);
        lock(&replica.kept_by).insert(location.clone());
        replica.has_stale_copies.fetch_or(is_former || copies.listed().len() > 1, Ordering::Relaxed);
        let mut unnamed = lock(&self.owner.unnamed);
        let state = unnamed.entry(id).or_insert_with(|| Unnamed::Unchecked(NOT_YET.into()));
        if self.orders.delete_logs.contains(&id.to_string()) {
            *state = Unnamed::Removed;
            replica.has_stale_copies.store(false, Ordering::Relaxed);
            replica.has_followed_trims.store(true, Ordering::Relaxed);
        }
    }

    /// Lets [`Self::settle`] judge a former log on a disk, if the node no longer has its replica.
    pub(crate) async fn record_unnamed_former(&self, id: LogId, disk: Number) {
        let replica = self.replica(id);
        let _guard = replica.exclusive.lock().await;
        let is_unnamed = self.owner.metadata().is_some_and(|(node, image)| image.replica_of(node, id).is_none());
        // Another log of the replica is judged or deleted first.
        let is_alone = Copies::of(self, id).listed().iter().all(|location| location.disk() == Some(disk));
        if is_unnamed && is_alone && self.disks.state().is_some_and(|state| state.former.contains(&(id, disk))) {
            self.record_unnamed(id, &LogLocation::Disk(disk));
            self.owner.has_work.notify_one();
        }
    }

    /// Forgets the unnamed logs on a disk that is no longer online. They are found again if it returns.
    pub(crate) fn forget_strays_in(&self, location: &LogLocation) {
        self.owner.knows_all_unnamed.store(false, Ordering::SeqCst);
        let unnamed = Vec::from_iter(lock(&self.owner.unnamed).keys().copied());
        for id in unnamed.into_iter().filter(|id| Copies::of(self, *id).listed().contains(location)) {
            Copies::of(self, id).leave(&self.replica(id), location);
            if Copies::of(self, id).listed().is_empty() {
                lock(&self.owner.unnamed).remove(&id);
            }
        }
    }

    /// Ends the doubt in the metadata of a single broker, unless a location may have newer logs that were not marked as
    /// such.
    pub fn trust_metadata(&self) {
        if self.owner.knows_all_unnamed.load(Ordering::SeqCst) {
            self.disks.state().into_iter().for_each(|mut state| state.trust_metadata());
        }
    }

    /// Whether a deletion in the metadata is about another log with this id. Such a log is recorded as unnamed.
    pub(super) fn outlives_deletion(&self, id: LogId) -> bool {
        let identity = lock(&self.replica(id).identity).clone();
        let standing = identity
            .zip(self.owner.metadata())
            .map(|(identity, (_, image))| image.standing(&identity.metadata_position));
        let mut unnamed = lock(&self.owner.unnamed);
        if matches!(standing, Some(Standing::Foreign | Standing::Rival)) {
            unnamed.entry(id).or_insert_with(|| Unnamed::Unchecked(NOT_YET.into()));
            self.owner.has_work.notify_one();
        }
        !matches!(unnamed.get(&id), None | Some(Unnamed::Removed | Unnamed::Kept(Stray::NoIdentity)))
    }

    /// Deletes an unnamed log, or decides to keep it. After an error it is still unsettled.
    pub async fn settle(&self, id: LogId) -> Result<(), LogError> {
        let replica = self.replica(id);
        let _guard = replica.exclusive.lock().await;
        // If the metadata names it now, the new replica removes it.
        let is_named = self.owner.metadata().is_some_and(|(node, image)| image.replica_of(node, id).is_some());
        let is_removed = match lock(&self.owner.unnamed).get(&id).filter(|_| !is_named) {
            None | Some(Unnamed::Kept(_)) => return Ok(()),
            Some(state) => matches!(state, Unnamed::Removed),
        };
        let (locations, mut kept) = (lock(&replica.kept_by).clone(), None);
        for location in locations {
            let verdict = if is_removed { Ok(Verdict::Removed) } else { self.inspect(&location, id).await };
            let verdict = verdict.inspect_err(|why| {
                lock(&self.owner.unnamed).insert(id, Unnamed::Unchecked(with_causes(why)));
            });
            match verdict? {
                // The metadata has changed meanwhile.
                Verdict::Own => return Ok(()),
                Verdict::Stray(why) => {
                    tracing::warn!(log = %id, engine = %location, "a log that the metadata does not name is kept: {why}");
                    kept = Some(why);
                }
                Verdict::Removed => {
                    lock(&self.owner.left_topics).extend((!is_removed).then_some(id.topic));
                    self.observer.iter().for_each(|observer| observer.removed(id));
                    match Copies::of(self, id).remove_left(&replica, &location, false).await {
                        Ok(()) | Err(LogError::Engine(EngineError::NotFound(_))) => {
                            Copies::of(self, id).leave(&replica, &location)
                        }
                        Err(failure) => return Err(failure),
                    }
                    tracing::info!(log = %id, engine = %location, "the log of a former replica was removed");
                }
            }
        }
        if kept.is_none() {
            self.delete_checkpoint_log(id).await?;
            self.created.forget(id);
            self.lost_ends.forget(id);
            Copies::of(self, id).forget_locations(true);
            let mut replicas = lock(&self.replicas);
            // A third reference belongs to a task that waits for the replica's permit.
            if Arc::strong_count(&replica) == 2 && replicas.get(&id).is_some_and(|known| Arc::ptr_eq(known, &replica)) {
                replicas.remove(&id);
            }
        }
        let mut unnamed = lock(&self.owner.unnamed);
        match kept {
            Some(why) => unnamed.insert(id, Unnamed::Kept(why)),
            None => unnamed.remove(&id),
        };
        Ok(())
    }

    /// Opens a log, compares its identity with the metadata, and closes it if it stays.
    pub(super) async fn inspect(&self, location: &LogLocation, id: LogId) -> Result<Verdict, LogError> {
        let found = match self.open_with_role(location, id, OPTIONS, Unsynced::Later).await {
            Err(LogError::Engine(EngineError::NotFound(_))) => return Ok(Verdict::Removed),
            Err(LogError::Engine(damage @ EngineError::Corrupt { .. })) => {
                return Ok(Verdict::Stray(Stray::Unreadable(damage.to_string())));
            }
            found => found?,
        };
        let log = &*found.named.log;
        let verdict = self.judge(id, found.owner.as_ref(), log);
        if let Some(mut identity) =
            found.owner.filter(|identity| !identity.was_newer && verdict == Verdict::Stray(Stray::Newer))
        {
            identity.was_newer = true;
            put_log_identity(log, &identity).await.map_err(|why| log_error(id, why))?;
        }
        if verdict != Verdict::Removed {
            let _has_nothing_to_write = Pending::start(|done| log.close(done)).await;
        }
        Ok(verdict)
    }
}
