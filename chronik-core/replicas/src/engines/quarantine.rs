//! Quarantines logs, and describes the quarantined ones. [`chronik_core::copies::quarantine`] decides when they are
//! deleted.

use super::copies::Copies;
use super::logs::Replica;
use super::{Engines, LogError};
use chronik_core::causes::with_causes;
use chronik_core::compaction::progress;
use chronik_core::copies::quarantine::{QuarantinedLog, STALE_KEY};
use chronik_core::copies::{Copy, Kind, LogLocation};
use chronik_core::ids::Offset;
use chronik_core::metadata::history::Standing;
use chronik_core::metadata::log_identity::{self, LogIdentity, Verdict};
use chronik_core::partition::checkpoint::{self, Checkpoint};
use chronik_core::pending::Pending;
use chronik_core::wal::quarantine::{Name, QuarantineStore};
use chronik_core::wal::{EngineError, Wal, WalEngine};
use chronik_runtime::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The folder of one quarantined log.
#[derive(Clone)]
pub struct Folder {
    pub location: LogLocation,
    pub name: Name,
    engine: Arc<dyn WalEngine>,
}

/// The quarantined logs on the online disks, and the locations that cannot be listed.
pub(crate) async fn folders(engines: &Engines) -> (Vec<Folder>, Vec<(LogLocation, String)>) {
    let (mut found, mut unexamined) = (Vec::new(), Vec::new());
    for location in
        engines.registry.names().into_iter().map(LogLocation::of_engine).chain(engines.disks.further_locations().0)
    {
        let Ok(engine) = engines.engine(&location) else { continue };
        let Some(store) = engine.quarantine() else { continue };
        let folder = |name| Folder { location: location.clone(), name, engine: engine.clone() };
        match store.names().await {
            Ok(names) => found.extend(names.into_iter().map(folder)),
            Err(why) => unexamined.push((location, with_causes(&why))),
        }
    }
    (found, unexamined)
}

impl Folder {
    pub fn store(&self) -> Result<&dyn QuarantineStore, EngineError> {
        self.engine.quarantine().ok_or(EngineError::CannotSetAside)
    }

    pub async fn describe(&self, engines: &Engines) -> Result<QuarantinedLog, EngineError> {
        let summary = self.store()?.summary(self.name).await?;
        let owner = summary.values.get(log_identity::META_KEY).and_then(|bytes| LogIdentity::from_bytes(bytes));
        let (mut is_own, mut is_topic_known) = (true, false);
        if let Some((owner, (node, image))) = owner.zip(engines.owner.metadata()) {
            is_own =
                owner.node == node && !owner.was_newer && image.standing(&owner.metadata_position) == Standing::Known;
            // A single broker may continue with older metadata, and quarantined logs are not marked as newer than that.
            let is_in_cluster = image.brokers().len() > 1;
            let has_stray = lock(&engines.owner.unnamed).contains_key(&self.name.log);
            let is_removed = image.judge_log(node, self.name.log, Some(&owner), false) == Verdict::Removed;
            is_topic_known = is_removed && is_in_cluster && !has_stray;
        }
        let checkpoint = summary.values.get(checkpoint::META_KEY).and_then(|bytes| Checkpoint::decode(bytes));
        let mut high_watermark = summary.offsets.end;
        if lock(&engines.quarantined_with_tails).contains(&(self.location.clone(), self.name)) {
            high_watermark = checkpoint.map_or(Offset::ZERO, |it| it.high_watermark);
        }
        let copy = Copy {
            is_readable: summary.last_epoch.is_some() || !summary.has_unknown_end,
            is_own,
            start: summary.offsets.start,
            end: summary.offsets.end,
            last_epoch: summary.last_epoch,
            high_watermark,
            is_compacted: summary.values.contains_key(progress::META_KEY),
            ..Copy::unreadable(self.location.clone(), Kind::Quarantined)
        };
        let is_stale_copy = summary.values.get(STALE_KEY).is_some_and(|end| end[..] == copy.end.0.to_be_bytes());
        Ok(QuarantinedLog {
            copy,
            bytes: summary.bytes,
            has_unknown_end: summary.has_unknown_end,
            is_topic_known,
            is_stale_copy,
        })
    }
}

/// Why a log is quarantined.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Each of its records may have been acknowledged.
    NotRedundant,
    /// It cannot be used, and its leader has all committed records. It may end with others, which need not be
    /// redundant.
    Replaced,
}

impl Copies<'_> {
    /// Quarantines the log in this location. A plug-in would replace the log that it has quarantined before, and
    /// deletes that with the replica. So it refuses a log that is not redundant, unless the operator has given that up.
    pub(super) async fn keep(self, location: &LogLocation, reason: Reason) -> Result<(), LogError> {
        let (engine, id) = (self.engines.engine(location)?, self.id);
        let Some(store) = engine.quarantine() else {
            return Ok(match reason {
                Reason::Replaced => engine.set_aside(id).await,
                Reason::NotRedundant if self.engines.orders.delete_logs.contains(&id.to_string()) => {
                    engine.set_aside(id).await
                }
                Reason::NotRedundant if engine.list().await?.contains(&id) => Err(EngineError::CannotSetAside),
                Reason::NotRedundant => Err(EngineError::NotFound(id)),
            }?);
        };
        let name = store.add(id).await?;
        tracing::warn!(%location, "a log was quarantined as {name}. It stays until its records were read elsewhere");
        let mut with_tails = lock(&self.engines.quarantined_with_tails);
        match reason {
            Reason::Replaced => with_tails.insert((location.clone(), name)),
            Reason::NotRedundant => with_tails.remove(&(location.clone(), name)),
        };
        Ok(())
    }

    /// Lets the open log count as a stale copy once it is quarantined. After a failure it is treated like any other
    /// quarantined log.
    pub(crate) async fn mark_stale(self) {
        let Some(log) = self.engines.paired_log(self.id) else { return };
        let end = log.state().end;
        let value = vec![(STALE_KEY.to_owned(), Some(end.0.to_be_bytes().to_vec().into()))];
        let _synced = Pending::start(|done| log.sync(end, done)).await;
        let _stored = Pending::start(|done| log.meta_put(value, done)).await;
    }

    /// Quarantines the logs of the replica, and makes this quarantined log its log again.
    pub async fn put_back(self, engine: &str, folder: &Folder) -> Result<(), LogError> {
        self.set_all_aside(engine, Reason::Replaced).await?;
        let replica = self.engines.replica(self.id);
        let _guard = replica.exclusive.lock().await;
        self.list_location(&folder.location).await?;
        Ok(folder.store()?.put_back(folder.name).await?)
    }

    /// Like [`Self::keep`], for a stale copy that is not redundant. One that stays in a plug-in loses its identity, so
    /// that the removal of its replica leaves it as a stray log.
    pub(super) async fn quarantine_stale_copy(self, location: &LogLocation) -> Result<(), LogError> {
        let kept = self.keep(location, Reason::NotRedundant).await;
        if let Err(LogError::Engine(EngineError::CannotSetAside)) = kept
            && let Ok(found) = self.open_locked(location).await
            && found.owner.is_some()
        {
            let removal =
                Pending::start(|done| found.named.log.meta_put(vec![(log_identity::META_KEY.into(), None)], done));
            removal.await.map_err(|why| super::logs::log_error(self.id, why))?;
        }
        kept
    }

    /// Truncates a damaged end of the log in the built-in engine, and quarantines its last segment.
    pub async fn cut_end(self, offset: Offset) -> Result<bool, EngineError> {
        for location in self.engines.disks.locations_in(chronik_core::metadata::engines::BUILT_IN, self.id) {
            let Ok(engine) = self.engines.engine(&location) else { continue };
            if let Some(store) = engine.quarantine()
                && store.cut_end(self.id, offset).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lets the removal of this replica of a tiered topic delete its log without a test.
    pub(crate) fn record_followed_trims(self) {
        self.engines.replica(self.id).has_followed_trims.store(true, Ordering::Relaxed);
    }

    /// Whether the log may have the last copy of records whose objects are lost. New replicas copy only the leader's local log.
    fn may_have_missed_trims(self, replica: &Replica) -> bool {
        let Some((_, image)) = self.engines.owner.metadata() else { return false };
        let has_uploads = image.pointer(self.id).is_some_and(|pointer| pointer.has_records());
        has_uploads && image.topic_by_id(self.id.topic).is_some() && !replica.has_followed_trims.load(Ordering::Relaxed)
    }

    /// Removes a log of a replica that the node no longer has. The removal has only relied on the log that served, so
    /// any other one is quarantined while the topic exists. So is a log that may have missed trims, or whose partition
    /// has no leader.
    pub(super) async fn remove_left(
        self,
        replica: &Replica,
        location: &LogLocation,
        has_served: bool,
    ) -> Result<(), LogError> {
        let (engines, id) = (self.engines, self.id);
        let image = engines.owner.metadata().map(|(_, image)| image);
        let has_topic = image.as_ref().is_some_and(|image| image.existing_or_soft_deleted(id.topic).is_some());
        // The other replicas may be lost, as when a move is cancelled after the loss of its source.
        let state = image.as_ref().and_then(|image| image.partition(id.topic, id.partition));
        let is_given_up = engines.orders.delete_logs.contains(&id.to_string());
        let lacks_leader = !is_given_up && state.is_some_and(|state| state.leader.is_none());
        if lacks_leader || has_topic && !has_served && replica.has_stale_copies.load(Ordering::Relaxed) {
            let kept = if lacks_leader {
                self.quarantine_stale_copy(location).await
            } else {
                self.keep(location, Reason::NotRedundant).await
            };
            match kept {
                Err(LogError::Engine(EngineError::CannotSetAside)) => {}
                kept => return kept,
            }
            if let Verdict::Stray(why) = engines.inspect(location, id).await? {
                tracing::warn!(log = %id, %location, "a stale copy of a former replica is kept: {why}");
                return Ok(());
            }
        }
        if self.may_have_missed_trims(replica) && engines.engine(location)?.quarantine().is_some() {
            return self.keep(location, Reason::Replaced).await;
        }
        Ok(engines.engine(location)?.delete_moved(id).await?)
    }
}
