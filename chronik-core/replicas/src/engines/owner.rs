//! Compares logs with the metadata ([`chronik_core::metadata::log_identity`]), and writes their identities.
//!
//! The log of a replica that a reassignment adds gets its identity before it is used. All others get theirs soon after
//! they were opened, so that the creation of a partition does not wait for that.

use super::logs::{Found, Replica, log_error};
use super::strays::Unnamed;
use super::{Engines, LogError};
use bytes::Bytes;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::features::RELEASE;
use chronik_core::metadata::log_identity::{LogIdentity, META_KEY, Stray, Verdict};
use chronik_core::pending::Pending;
use chronik_core::wal::{Wal, WalError};
use chronik_runtime::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The metadata that logs are compared with, and the logs that it does not name.
#[derive(Default)]
pub struct LogOwnership {
    /// `None` until the metadata contains the registration of this process. Until then it may lag, and no log is judged.
    metadata: Mutex<Option<(NodeId, Arc<Image>)>>,
    /// Open logs whose identities may be missing or outdated.
    pub(super) needing_identity: Mutex<BTreeSet<LogId>>,
    pub(super) unnamed: Mutex<BTreeMap<LogId, Unnamed>>,
    /// The topics of the logs that the search has found and deleted: their identities are older than the metadata.
    pub(super) left_topics: Mutex<BTreeSet<chronik_core::ids::TopicId>>,
    /// The search for unnamed logs has listed all locations, and none of them has gone offline since.
    pub(super) knows_all_unnamed: AtomicBool,
    /// Notified when there may be an identity to write or a log to delete.
    pub(super) has_work: Arc<Notify>,
}

pub(super) async fn read_log_identity(log: &dyn Wal) -> Result<Option<LogIdentity>, WalError> {
    Ok(Pending::start(|done| log.meta_get(META_KEY, done)).await?.and_then(|bytes| LogIdentity::from_bytes(&bytes)))
}

/// Durable on return.
pub(super) async fn put_log_identity(log: &dyn Wal, identity: &LogIdentity) -> Result<(), WalError> {
    Pending::start(|done| log.meta_put(vec![(META_KEY.to_owned(), Some(Bytes::from(identity.to_bytes())))], done)).await
}

fn is_empty(log: &dyn Wal) -> bool {
    log.state().end == Offset::ZERO
}

impl LogOwnership {
    /// Sets the metadata that logs are compared with. It must be committed, and contain the registration of this process.
    pub fn follow(&self, node: NodeId, image: &Arc<Image>) {
        let before = lock(&self.metadata).replace((node, image.clone()));
        if before.is_none() {
            self.has_work.notify_one();
        }
    }

    pub fn metadata(&self) -> Option<(NodeId, Arc<Image>)> {
        lock(&self.metadata).clone()
    }

    /// Whether the cluster has finalized this level of [`RELEASE`].
    pub(crate) fn has_release(&self, level: i16) -> bool {
        self.metadata().is_some_and(|(_, image)| image.feature_level(RELEASE) >= level)
    }

    /// Returns when there may be an identity to write or a log to delete.
    pub async fn wait_for_work(&self) {
        self.has_work.notified().await;
    }

    pub(crate) fn may_have_transactions(&self) -> bool {
        self.metadata().is_none_or(|(_, image)| image.topic(chronik_core::names::TRANSACTION_STATE).is_some())
    }

    /// The value of `cordoned.log.dirs`.
    pub(crate) fn cordoned(&self) -> Vec<String> {
        self.metadata().map(|(node, image)| image.cordoned_dirs(node)).unwrap_or_default()
    }

    /// The logs for [`Engines::settle`].
    pub fn unsettled(&self) -> Vec<LogId> {
        let unnamed = lock(&self.unnamed);
        unnamed.iter().filter(|(_, state)| !matches!(state, Unnamed::Kept(_))).map(|(id, _)| *id).collect()
    }

    /// The logs that are kept although the metadata does not name them.
    pub fn strays(&self) -> Vec<(LogId, Stray)> {
        let reason = |(id, state): (&LogId, &Unnamed)| match state {
            Unnamed::Kept(why) => Some((*id, why.clone())),
            Unnamed::Unchecked(why) => Some((*id, Stray::Unreadable(why.clone()))),
            Unnamed::Removed => None,
        };
        lock(&self.unnamed).iter().filter_map(reason).collect()
    }

    /// Whether this node has deleted a log of this topic that an earlier process had left.
    pub(crate) fn has_deleted_left_log(&self, topic: chronik_core::ids::TopicId) -> bool {
        lock(&self.left_topics).contains(&topic)
    }
}

impl Engines {
    pub(super) fn judge(&self, id: LogId, identity: Option<&LogIdentity>, log: &dyn Wal) -> Verdict {
        let Some((node, image)) = self.owner.metadata() else { return Verdict::Own };
        let verdict = image.judge_log(node, id, identity, is_empty(log));
        let may_be_newer = || !is_empty(log) && self.disks.state().is_some_and(|state| state.doubts_metadata);
        if verdict == Verdict::Removed && may_be_newer() { Verdict::Stray(Stray::Newer) } else { verdict }
    }

    /// Whether the open log still belongs to the replica. It may have been opened before the registration, or its replica may
    /// have been removed and added again between two images.
    pub fn is_own(&self, id: LogId) -> bool {
        let Some(log) = self.paired_log(id) else { return true };
        let identity = lock(&self.replica(id).identity).clone();
        self.judge(id, identity.as_ref(), &*log) == Verdict::Own
    }

    /// Refuses logs that do not belong to the replica.
    pub(super) fn check_own(&self, id: LogId, found: &[Found]) -> Result<(), LogError> {
        // The metadata may have removed the replica since it was assigned. Its deletion follows.
        let Some((node, image)) = self.owner.metadata().filter(|(node, image)| image.replica_of(*node, id).is_some())
        else {
            return Ok(());
        };
        let unnamed = lock(&self.owner.unnamed).get(&id).cloned();
        let is_new = unnamed.is_some() || image.is_new_replica(node, id);
        let mut is_removed = false;
        for log in found {
            let verdict = match (&unnamed, self.judge(id, log.owner.as_ref(), &*log.named.log)) {
                (Some(Unnamed::Removed), _) => Verdict::Removed,
                (Some(Unnamed::Kept(why)), _) => Verdict::Stray(why.clone()),
                (Some(Unnamed::Unchecked(why)), Verdict::Own) => Verdict::Stray(Stray::Unreadable(why.clone())),
                (_, verdict) => verdict,
            };
            match verdict {
                Verdict::Own => {}
                Verdict::Removed => is_removed = true,
                Verdict::Stray(why) => {
                    lock(&self.replica(id).identity).clone_from(&log.owner);
                    return Err(LogError::Stray { engine: log.named.engine.clone(), why, is_new });
                }
            }
        }
        if is_removed { Err(LogError::Removed) } else { Ok(()) }
    }

    /// Records the identity of the log that serves a replica, and writes the identity of a new replica's log.
    pub(super) async fn adopt(&self, id: LogId, replica: &Replica, serving: &Found) -> Result<(), LogError> {
        let new =
            self.owner.metadata().filter(|(node, image)| serving.owner.is_none() && image.is_new_replica(*node, id));
        let identity = new.and_then(|(node, image)| image.log_identity(node, id));
        if let Some(identity) = &identity {
            put_log_identity(&*serving.named.log, identity).await.map_err(|why| log_error(id, why))?;
        }
        *lock(&replica.identity) = identity.or_else(|| serving.owner.clone());
        Ok(())
    }

    /// The open log of a replica with the identity that it lacks.
    fn missing_identity(&self, id: LogId) -> Option<(Arc<dyn Wal>, LogIdentity)> {
        let ((node, image), log) = (self.owner.metadata()?, self.paired_log(id).filter(|log| !log.is_retired())?);
        let (wanted, has) = (image.log_identity(node, id)?, lock(&self.replica(id).identity).clone());
        let is_own = image.judge_log(node, id, has.as_ref(), is_empty(&*log)) == Verdict::Own;
        (is_own && has.is_none_or(|has| !has.is_as_good_as(&wanted))).then_some((log, wanted))
    }

    /// The open logs that lack their identities: all with records, and then at most `empty_max` others.
    pub(crate) fn needing_identity(&self, empty_max: usize) -> Vec<LogId> {
        if self.owner.metadata().is_none() {
            return Vec::new();
        }
        let (mut logs, mut empty) = (Vec::new(), Vec::new());
        lock(&self.owner.needing_identity).retain(|id| {
            let Some(is_empty) = self.paired_log(*id).map(|log| is_empty(&*log)) else { return false };
            // Thousands of new logs may wait, so they are not compared in each round.
            if is_empty && empty.len() == empty_max {
                return true;
            }
            let lacks = self.missing_identity(*id).is_some();
            if is_empty { &mut empty } else { &mut logs }.extend(lacks.then_some(*id));
            lacks
        });
        logs.append(&mut empty);
        logs
    }

    /// Writes the identity of a replica's open log, if it lacks it.
    pub async fn write_log_identity(&self, id: LogId) -> Result<(), WalError> {
        let Some(replica) = lock(&self.replicas).get(&id).cloned() else { return Ok(()) };
        let _guard = replica.exclusive.lock().await;
        if let Some((log, identity)) = self.missing_identity(id) {
            put_log_identity(&*log, &identity).await?;
            *lock(&replica.identity) = Some(identity);
        }
        Ok(())
    }
}
