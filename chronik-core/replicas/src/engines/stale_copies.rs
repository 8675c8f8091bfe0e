//! Changes which logs a replica has. [`chronik_core::copies::choice`] has decided it, and each change holds the
//! replica's permit.

use super::copies::Copies;
use super::logs::{Replica, log_error};
use super::{LogError, role};
use chronik_core::copies::redundancy::Redundant;
use chronik_core::copies::role::CopyRole;
use chronik_core::copies::{Copy, LogLocation};
use chronik_core::disks::Number;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::pending::Pending;
use chronik_core::wal::{Cause, EngineError, WalError};
use chronik_runtime::lock;

/// Why a replica continues with other disks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Relocation {
    /// Nothing depends on its records, and its leader fills it.
    Refill,
    /// The records of an only copy are given up. The new log has this epoch or a later one.
    GivenUp(LeaderEpoch),
    /// A stale copy takes part in an election. That is undone if another node leads.
    Promotion,
}

impl Copies<'_> {
    /// Deletes a stale copy, unless it has changed its role since it was listed.
    pub async fn delete(self, copy: &Copy, _proof: &Redundant) -> Result<(), LogError> {
        self.remove(copy, false).await
    }

    /// Like [`Self::delete`], but the stale copy is quarantined.
    pub async fn set_aside(self, copy: &Copy) -> Result<(), LogError> {
        self.remove(copy, true).await
    }

    async fn remove(self, Copy { location, is_listed, .. }: &Copy, keeps: bool) -> Result<(), LogError> {
        let (engines, id) = (self.engines, self.id);
        let serving = engines.paired_log(id).filter(|log| *is_listed && !log.is_retired());
        if let Some(log) = &serving {
            log.forget_copy().await;
        }
        let replica = engines.replica(id);
        let _guard = replica.exclusive.lock().await;
        let listed = self.listed();
        if !self.is_stale_copy(location) || listed.contains(location) != *is_listed || listed == [location.clone()] {
            return Ok(());
        }
        if let Some(log) = &serving {
            self.put_serving_role_beside(log, location).await?;
        }
        self.remove_locked(&replica, location, keeps).await
    }

    pub(super) async fn remove_locked(
        self,
        replica: &Replica,
        location: &LogLocation,
        keeps: bool,
    ) -> Result<(), LogError> {
        let (engine, id) = (self.engines.engine(location)?, self.id);
        match if keeps {
            self.quarantine_stale_copy(location).await
        } else {
            engine.delete_moved(id).await.map_err(Into::into)
        } {
            Ok(()) if keeps => {}
            Ok(()) => tracing::info!(log = %id, "the log in {location} was deleted"),
            Err(LogError::Engine(EngineError::NotFound(_))) => {}
            Err(why) => return Err(why),
        }
        self.leave(replica, location);
        Ok(())
    }

    /// Stops looking for the replica in a location. A log that is on that disk becomes a former one.
    pub(crate) async fn unlist(self, location: &LogLocation) -> Result<(), LogError> {
        let replica = self.engines.replica(self.id);
        let _guard = replica.exclusive.lock().await;
        if !self.listed().contains(location) {
            // A former log is only forgotten if it does not exist.
            if let Err(LogError::Engine(EngineError::NotFound(_))) = self.open_locked(location).await {
                self.leave(&replica, location);
            }
            return Ok(());
        }
        let log = self
            .engines
            .paired_log(self.id)
            .filter(|log| log.serving().location != *location)
            .ok_or(EngineError::Closed)?;
        if role::read(&*log).await.map_err(|why| log_error(self.id, why))? != CopyRole::None {
            self.put_serving_role(&log).await?;
        }
        self.leave_behind(&replica, location);
        Ok(())
    }

    /// Makes sure that the serving log is chosen at the next start, whatever happens to the others.
    pub(super) async fn put_serving_role(self, log: &super::paired_log::PairedLog) -> Result<u64, LogError> {
        if log.is_retired() {
            return Err(EngineError::Closed.into());
        }
        let serving = log.serving().log;
        match role::read(&*serving).await.map_err(|why| log_error(self.id, why))? {
            CopyRole::Serves(number) => Ok(number),
            other => {
                let number = other.number().unwrap_or(0) + 2;
                role::put(CopyRole::Serves(number), &*serving).await.map_err(|why| log_error(self.id, why))?;
                Ok(number)
            }
        }
    }

    /// Prepares a stale copy for its promotion: removes the records that the partition has deleted, and closes it.
    pub async fn prepare(self, location: &LogLocation, start: Offset) -> Result<(), LogError> {
        let log = match self.open_stale_copy(location).await {
            Err(LogError::Engine(EngineError::Corrupt { .. } | EngineError::NotFound(_))) => return Ok(()),
            log => log?,
        };
        if log.state().start < start {
            Pending::start(|done| log.truncate_prefix(start, done)).await.map_err(|why| log_error(self.id, why))?;
        }
        let _is_checked_when_it_is_opened = Pending::start(|done| log.close(done)).await;
        Ok(())
    }

    /// Lets the replica continue with only these disks. Its logs on other disks become former ones.
    pub async fn relocate(self, disks: Vec<Number>, why: Relocation) {
        let (engines, id) = (self.engines, self.id);
        let replica = engines.replica(id);
        let _guard = replica.exclusive.lock().await;
        if let Some(log) = engines.paired_log(id) {
            log.retire(WalError::Failed(Cause::new("the replica continues on another disk")));
        }
        engines.observer.iter().for_each(|observer| observer.removed(id));
        let Some(mut state) = engines.disks.state() else { return };
        let before = state.locations.disks(id).to_vec();
        let online = Vec::from_iter(before.iter().copied().filter(|number| state.is_online(*number)));
        state.former.extend(online.into_iter().map(|number| (id, number)));
        for number in &disks {
            state.former.remove(&(id, *number));
        }
        state.moves.remove(&id);
        let former_bytes = state.locations.bytes(id);
        // A promoted log fetches nothing, and a demoted one may return to a disk that was given up.
        if why != Relocation::Promotion && disks.iter().all(|number| state.is_online(*number)) {
            state.refills.insert(id, former_bytes);
        } else {
            state.refills.remove(&id);
        }
        state.locations.change_before_use(id, |entry| {
            entry.disks.clone_from(&disks);
            entry.bytes = 0;
            entry.ordered = None;
            entry.takeover_number = None;
            let from = entry.promoted_from.take().unwrap_or(before);
            match why {
                Relocation::Refill => {}
                Relocation::GivenUp(epoch) => entry.lossy_epoch = Some(epoch.0),
                Relocation::Promotion => {
                    entry.promoted_from = Some(from.into_iter().filter(|it| !disks.contains(it)).collect())
                }
            }
        });
        drop(state);
        let mut kept_by = lock(&replica.kept_by);
        kept_by.retain(|location| location.disk().is_none());
        kept_by.extend(disks.into_iter().map(LogLocation::Disk));
        drop(kept_by);
        engines.created.stop_expecting(id);
        if why == Relocation::Refill {
            lock(&engines.absent.given_up).remove(&id);
            lock(&engines.absent.replaced).remove(&id);
        } else {
            lock(&engines.absent.given_up).insert(id);
            lock(&engines.absent.replaced).insert(id);
        }
    }
}
