//! Opens and deletes the logs of replicas, and hands a replica over from one engine to another.

use super::copies::Copies;
use super::owner::{put_log_identity, read_log_identity};
use super::paired_log::{NamedLog, PairedLog};
use super::pairing::Pairing;
use super::quarantine::Reason;
use super::strays::Unnamed;
use super::{Engines, LogError, LostEnd, role};
use chronik_core::causes::with_causes;
use chronik_core::copies::LogLocation;
use chronik_core::copies::role::{Candidate, CopyRole, choose};
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::metadata::log_identity::LogIdentity;
use chronik_core::pending::Pending;
use chronik_core::wal::{Cause, EngineError, LogState, OpenMode, OpenOptions, Segmented, Wal, WalError};
use chronik_runtime::{Runtime, lock};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// What is known about the logs of one replica.
#[derive(Default)]
pub(super) struct Replica {
    /// Held while a log is opened or deleted, and during a handover.
    pub(super) exclusive: tokio::sync::Mutex<()>,
    /// The engines, or their locations on disks, that may have a log.
    pub(super) kept_by: Mutex<BTreeSet<LogLocation>>,
    open: Mutex<Option<Arc<PairedLog>>>,
    /// The location and the state of a log that was retired, while the attempts to open the replica again fail.
    retired: Mutex<Option<(LogLocation, LogState)>>,
    /// The identity of the log that was last opened or refused.
    pub(super) identity: Mutex<Option<LogIdentity>>,
    /// The replica was removed, and had other logs than the one that served.
    pub(super) has_stale_copies: AtomicBool,
    /// The replica of a tiered topic was removed, and had no records that the other replicas have deleted.
    pub(super) has_followed_trims: AtomicBool,
    /// A truncation of the checkpoint log that did not end in time.
    pub(super) parts_cut: Mutex<Option<Pending<Result<(), WalError>>>>,
}

/// An opened log with its copy role and identity.
pub(super) struct Found {
    pub named: NamedLog,
    pub role: CopyRole,
    pub owner: Option<LogIdentity>,
}

impl Found {
    pub(super) async fn read(id: LogId, named: NamedLog) -> Result<Self, LogError> {
        let role = role::read(&*named.log).await.map_err(|why| log_error(id, why))?;
        let owner = read_log_identity(&*named.log).await.map_err(|why| log_error(id, why))?;
        Ok(Self { named, role, owner })
    }
}

/// What becomes of the logs of a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    Delete,
    SetAside(Reason),
}

/// When the records that a crash has left unsynced become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsynced {
    BeforeOpening,
    /// See [`chronik_core::wal::WalEngine::open_unsynced`].
    Later,
}

pub(super) fn log_error(id: LogId, source: WalError) -> LogError {
    LogError::Engine(match source {
        WalError::Full => EngineError::Full,
        WalError::Corrupt { offset } => EngineError::Corrupt { log: id, offset, what: source.to_string() },
        _ => EngineError::Io {
            doing: format!("reading or writing the identity or copy role of log {id}"),
            source: Cause::new(source),
        },
    })
}

impl Copies<'_> {
    /// Quarantines the logs of a replica that cannot be used. `engine` is that of its topic.
    pub(crate) async fn set_all_aside(self, engine: &str, reason: Reason) -> Result<(), LogError> {
        let replica = self.engines.replica(self.id);
        let _guard = replica.exclusive.lock().await;
        self.engines.remove_locked(&replica, engine, self.id, Removal::SetAside(reason)).await
    }

    pub async fn open_copy(self, location: &LogLocation, of: &PairedLog, bytes: u64) -> Result<NamedLog, LogError> {
        let Self { engines, id } = self;
        let replica = lock(&engines.replicas).get(&id).cloned().ok_or(EngineError::NotFound(id))?;
        let _guard = replica.exclusive.lock().await;
        engines.engine(location)?;
        self.put_serving_role_beside(of, location).await?;
        if let Err(why) = self.list_location(location).await {
            if !lock(&replica.kept_by).contains(location) {
                self.leave_behind(&replica, location);
            }
            return Err(why);
        }
        lock(&replica.kept_by).insert(location.clone());
        let options = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: bytes };
        let Found { named: copy, role, owner } =
            engines.create_in(location, id, options, Unsynced::BeforeOpening).await?;
        if role != CopyRole::Copy {
            role::put(CopyRole::Copy, &*copy.log).await.map_err(|why| log_error(id, why))?;
        }
        let wanted = lock(&replica.identity).clone();
        if let Some(wanted) = wanted.filter(|wanted| owner.as_ref() != Some(wanted)) {
            put_log_identity(&*copy.log, &wanted).await.map_err(|why| log_error(id, why))?;
        }
        Ok(copy)
    }
}

impl Engines {
    pub(super) fn replica(&self, id: LogId) -> Arc<Replica> {
        lock(&self.replicas).entry(id).or_default().clone()
    }

    /// Lets the logs of replicas use this format, which the cluster has finalized. Logs of the metadata stay in format 1, so
    /// that an earlier release can read why it must not start.
    pub fn allow_format(&self, format: i16) {
        if self.format.fetch_max(format, Ordering::SeqCst) < format {
            let replicas: Vec<_> = lock(&self.replicas).values().cloned().collect();
            replicas.iter().filter_map(|replica| lock(&replica.open).clone()).for_each(|log| log.allow_format(format));
        }
    }

    /// The open log of a replica.
    pub fn paired_log(&self, id: LogId) -> Option<Arc<PairedLog>> {
        lock(&lock(&self.replicas).get(&id)?.open).clone()
    }

    /// The location and the state of the log that serves a replica, or that has last served it and is not open again.
    pub(crate) fn last_state(&self, id: LogId) -> Option<(LogLocation, LogState)> {
        let open = self.paired_log(id).map(|log| log.serving()).map(|named| (named.location, named.log.state()));
        open.or_else(|| lock(&lock(&self.replicas).get(&id)?.retired).clone())
    }

    /// The engines other than this one that may have a log of the replica.
    pub fn others_with(&self, id: LogId, engine: &str) -> Vec<String> {
        Copies::of(self, id).listed().iter().map(LogLocation::to_string).filter(|name| name != engine).collect()
    }

    /// Opens the log that has the replica's records. `name` is the engine of its topic, and `other` the other engine of a move.
    pub async fn open(
        &self,
        name: &str,
        other: Option<&str>,
        id: LogId,
        options: OpenOptions,
        unsynced: Unsynced,
    ) -> Result<Arc<dyn Wal>, LogError> {
        let replica = self.replica(id);
        let _guard = replica.exclusive.lock().await;
        let retired = lock(&replica.open).take_if(|open| open.is_retired());
        if let Some(retired) = retired {
            let NamedLog { location, log, .. } = retired.serving();
            *lock(&replica.retired) = Some((location, log.state()));
            // Its pending calls must end before another replica uses the log.
            let _has_failed_or_is_closed = Pending::start(|done| retired.close(done)).await;
        }
        let mut serving = self.open_serving(name, other, id, options, unsynced).await;
        let in_the_way = match &serving {
            _ if options.mode == OpenMode::Existing => None,
            Err(LogError::Removed) => Some(Removal::Delete),
            Err(LogError::Stray { engine, why, is_new: true }) => {
                tracing::warn!(log = %id, engine, "a log is quarantined, because a new replica needs its name: {why}");
                Some(Removal::SetAside(Reason::NotRedundant))
            }
            _ => None,
        };
        if let Some(removal) = in_the_way {
            self.remove_locked(&replica, name, id, removal).await?;
            serving = self.open_serving(name, other, id, options, unsynced).await;
        }
        let serving = serving?;
        replica.has_followed_trims.store(false, Ordering::Relaxed);
        Copies::of(self, id).persist_locations().await?;
        lock(&replica.kept_by).insert(serving.named.location.clone());
        lock(&self.absent.doubtful).remove(&id);
        lock(&self.absent.given_up).remove(&id);
        self.adopt(id, &replica, &serving).await?;
        self.add_created(id, serving.named.location.engine());
        let serving = serving.named;
        let log = {
            let mut open = lock(&replica.open);
            if let Some(former) = open.take_if(|open| !Arc::ptr_eq(&open.serving().log, &serving.log)) {
                former.retire(WalError::Failed(Cause::new("the log was opened again")));
            }
            open.get_or_insert_with(|| Arc::new(PairedLog::new(serving))).clone()
        };
        lock(&replica.retired).take();
        if let Some(Err(why)) = self.disks.engine(&log.serving().location) {
            // The disk has failed meanwhile, and this log was not yet among those that fail with it.
            log.retire(WalError::Failed(Cause::new(why.to_string())));
            return Err(why);
        }
        lock(&self.owner.needing_identity).insert(id);
        self.owner.has_work.notify_one();
        Ok(match &self.observer {
            Some(observer) => observer.opened(id, log).await,
            None => log,
        })
    }

    async fn open_serving(
        &self,
        name: &str,
        other: Option<&str>,
        id: LogId,
        options: OpenOptions,
        unsynced: Unsynced,
    ) -> Result<Found, LogError> {
        let mut names = self.disks.locations_in(name, id);
        let of_other = other.into_iter().flat_map(|other| self.disks.locations_in(other, id));
        for location in Copies::of(self, id).listed().into_iter().chain(of_other) {
            if !names.contains(&location) {
                names.push(location);
            }
        }
        // While a log is being rebuilt, only the built-in engine may have it. That is not listed if no plug-in has a log.
        let is_unlisted = self.disks.set.is_none() && !names.iter().any(|it| it.disk().is_some());
        if self.created.contains(id) && lock(&self.replica(id).kept_by).is_empty() && is_unlisted {
            names.extend(self.registry.stored(BUILT_IN).map(|_| LogLocation::of_engine(BUILT_IN)));
        }
        // A move compares two logs and chooses between them, so both must keep what they have.
        let unsynced = if names.len() <= 1 { unsynced } else { Unsynced::BeforeOpening };
        let (mut found, mut failure, mut transient) = (Vec::new(), None, None);
        for name in &names {
            match self.open_with_role(name, id, OpenOptions { mode: OpenMode::Existing, ..options }, unsynced).await {
                Ok(log) => {
                    lock(&self.replica(id).kept_by).insert(name.clone());
                    found.push(log);
                }
                Err(LogError::Engine(EngineError::NotFound(_))) => {}
                Err(why @ LogError::Engine(EngineError::Io { .. } | EngineError::Full)) => transient = Some(why),
                // Damage of another log must not let the replica be replaced.
                Err(why @ LogError::DiskOffline(_)) => failure = Some(why),
                Err(why) => drop(failure.get_or_insert(why)),
            }
        }
        let may_open_later = transient.is_some() || matches!(failure, Some(LogError::DiskOffline(_)));
        let failure = transient.or(failure);
        self.check_own(id, &found)?;
        Copies::of(self, id).resume_takeover(&mut found).await?;
        if found.is_empty() && failure.is_none() {
            lock(&self.owner.unnamed).remove(&id);
        }
        let has_records = |log: &Found| log.named.log.state().end > Offset::ZERO;
        let candidates: Vec<_> =
            found.iter().map(|log| Candidate { role: log.role, is_empty: !has_records(log) }).collect();
        let chosen = choose(&candidates, failure.is_none());
        let Some(index) = chosen.filter(|index| !Copies::of(self, id).may_be_new_copy(&found[*index])) else {
            return self.open_without_records((name, id), (options, unsynced), found, failure).await;
        };
        let mut serving = found.swap_remove(index);
        // The other log may have replaced this one while its engine was absent.
        if let Some(failure) = failure.filter(|_| may_open_later && serving.named.location.engine() != BUILT_IN) {
            return Err(failure);
        }
        if self.lost_ends.get(id) == Some(LostEnd::Ordered) {
            serving = Copies::of(self, id).best_after_truncation(serving, &mut found).await?;
        }
        if self.absent.is_given_up(id) && !self.orders.serve_copies.is_empty() {
            tracing::warn!(log = %id, "--serve-copy has no effect on this replica, unless its log is damaged: remove the option before the next start");
        }
        match serving.role {
            CopyRole::None
                if ![Some(name), other].contains(&Some(serving.named.location.engine()))
                    && !self.may_have_moved(id) =>
            {
                return Err(LogError::Elsewhere { name: name.to_owned(), by: serving.named.engine });
            }
            CopyRole::None => return Copies::of(self, id).complete_replacement(&mut serving).await.map(|()| serving),
            CopyRole::HandsOver(number) => {
                role::put(CopyRole::Serves(number + 2), &*serving.named.log).await.map_err(|why| log_error(id, why))?
            }
            CopyRole::Serves(_) | CopyRole::Copy => {}
        }
        // No handover leaves such a log behind.
        let has_served =
            |log: &&Found| matches!(log.role, CopyRole::Serves(_)) || log.role == CopyRole::None && has_records(log);
        for former in found.iter().filter(has_served).collect::<Vec<_>>() {
            Copies::of(self, id).supersede(former).await?;
        }
        Ok(serving)
    }

    pub(super) async fn open_with_role(
        &self,
        location: &LogLocation,
        id: LogId,
        options: OpenOptions,
        unsynced: Unsynced,
    ) -> Result<Found, LogError> {
        let options = self.observer.as_ref().map_or(options, |observer| observer.options(options));
        let log = match unsynced {
            Unsynced::BeforeOpening => self.engine(location)?.open(id, options).await?,
            Unsynced::Later => self.engine(location)?.open_unsynced(id, options).await?,
        };
        log.segmented().into_iter().for_each(|log| log.allow_format(self.format.load(Ordering::SeqCst)));
        Found::read(id, NamedLog::new(location.clone(), log)).await
    }

    /// See [`chronik_core::wal::WalEngine::salvage`]. It is for the logs in the built-in engine.
    pub(crate) async fn salvage(&self, id: LogId, offset: Offset, truncates: bool) -> Result<bool, EngineError> {
        if self.disks.set.is_none() {
            return self.registry.for_metadata().salvage(id, offset, truncates).await;
        }
        for location in self.disks.locations_in(BUILT_IN, id) {
            if let Ok(engine) = self.engine(&location)
                && engine.salvage(id, offset, truncates).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Frees the memory of a replica's log that was closed.
    pub fn release(&self, id: LogId) {
        let replica = lock(&self.replicas).get(&id).cloned();
        replica.into_iter().for_each(|replica| drop(lock(&replica.open).take_if(|open| open.is_retired())));
    }

    /// Removes the logs of a replica from its topic's engine and from all others. After a failure, [`Self::settle`] does it.
    pub async fn delete(&self, name: &str, id: LogId) -> Result<(), LogError> {
        let replica = self.replica(id);
        let _guard = replica.exclusive.lock().await;
        if self.outlives_deletion(id) {
            lock(&replica.open).take().into_iter().for_each(|open| open.retire(WalError::Closed));
            return Ok(());
        }
        let removed = self.remove_locked(&replica, name, id, Removal::Delete).await;
        if lock(&replica.kept_by).is_empty() {
            lock(&self.replicas).remove(&id);
            lock(&self.owner.unnamed).remove(&id);
        } else if self.owner.metadata().is_some_and(|(node, image)| image.replica_of(node, id).is_none()) {
            lock(&self.owner.unnamed).insert(id, Unnamed::Removed);
            self.owner.has_work.notify_one();
        }
        removed
    }

    /// Quarantines the logs of a damaged replica, so that an operator can inspect them. Its leader must have all
    /// committed records.
    pub async fn set_aside(&self, name: &str, id: LogId) -> Result<(), LogError> {
        Copies::of(self, id).set_all_aside(name, Reason::Replaced).await
    }

    async fn remove_locked(&self, replica: &Replica, name: &str, id: LogId, how: Removal) -> Result<(), LogError> {
        let open = lock(&replica.open).take();
        lock(&replica.retired).take();
        open.iter().for_each(|open| open.retire(WalError::Closed));
        let (copies, serving) = (Copies::of(self, id), open.map(|open| open.serving().location));
        replica.has_stale_copies.fetch_or(how == Removal::Delete && copies.listed().len() > 1, Ordering::Relaxed);
        self.observer.iter().for_each(|observer| observer.removed(id));
        let mut result = Ok(());
        let own = self.disks.locations_in(name, id);
        let others = copies.listed().into_iter().filter(|location| !own.contains(location));
        for location in Vec::from_iter(others.chain(own.iter().cloned())) {
            match self.engine(&location) {
                // Its log is a former one if the disk returns.
                Err(LogError::DiskOffline(_)) => {
                    Copies::of(self, id).leave(replica, &location);
                    continue;
                }
                engine => drop(engine?),
            }
            let removed = match how {
                Removal::Delete => copies.remove_left(replica, &location, serving.as_ref() == Some(&location)).await,
                Removal::SetAside(reason) => copies.keep(&location, reason).await,
            };
            match removed {
                Ok(()) | Err(LogError::Engine(EngineError::NotFound(_))) => {
                    Copies::of(self, id).leave(replica, &location)
                }
                Err(failure) => {
                    lock(&replica.kept_by).insert(location);
                    result = Err(failure);
                }
            }
        }
        result?;
        if let Err(failure) = self.delete_checkpoint_log(id).await {
            // So that the removal is repeated.
            lock(&replica.kept_by).insert(LogLocation::of_engine(name));
            return Err(failure.into());
        }
        lock(&replica.identity).take();
        replica.has_stale_copies.store(false, Ordering::Relaxed);
        Copies::of(self, id).forget_locations(how == Removal::Delete);
        self.created.forget(id);
        self.lost_ends.forget(id);
        lock(&self.owner.unnamed).remove(&id);
        lock(&self.absent.doubtful).remove(&id);
        lock(&self.absent.given_up).remove(&id);
        Ok(())
    }

    /// Lets the future log serve, after [`PairedLog::converge`]. [`super::role`] lists the steps. `limit` bounds each
    /// wait until the new log has stored a copy role.
    pub async fn hand_over(
        &self,
        id: LogId,
        (log, new, pairing): (&PairedLog, &NamedLog, &Pairing),
        (runtime, limit): (&Runtime, Duration),
    ) -> Result<(), String> {
        let replica = lock(&self.replicas).get(&id).cloned().ok_or("the replica was deleted")?;
        let _guard = replica.exclusive.lock().await;
        let number = Copies::of(self, id).put_serving_role(log).await.map_err(|why| with_causes(&why))?;
        let former = log.serving().log;
        role::put(CopyRole::HandsOver(number), &*former).await.map_err(|why| with_causes(&why))?;
        if !pairing.begin_handover() {
            return Err(pairing.ended().unwrap_or_default());
        }
        let stored = match runtime.timeout(limit, role::put(CopyRole::HandsOver(number + 1), &*new.log)).await {
            Ok(Ok(())) if log.swap() => Ok(()),
            Ok(Ok(())) => Err(pairing.ended().unwrap_or_default()),
            Ok(Err(why)) => Err(with_causes(&why)),
            Err(_) => Err(format!("it has not stored a value within {} s", limit.as_secs())),
        };
        if let Err(why) = stored {
            match role::put(CopyRole::Serves(number + 2), &*former).await {
                Ok(()) => pairing.give_up_handover(why.clone()),
                // The copy roles decide when the log is opened again.
                Err(failure) => log.retire(WalError::Failed(Cause::new(failure))),
            }
            return Err(why);
        }
        role::put(CopyRole::Serves(number + 1), &*new.log).await.map_err(|why| with_causes(&why))?;
        role::put(CopyRole::Copy, &*former).await.map_err(|why| with_causes(&why))
    }
}
