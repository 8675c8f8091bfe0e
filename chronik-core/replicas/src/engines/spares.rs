//! Changes which logs a replica has. [`chronik_core::copies::choice`] has decided it, and each change holds the
//! replica's permit.

use super::copies::Copies;
use super::logs::{Replica, unmarked};
use super::{LogError, mark};
use chronik_core::copies::cover::Covered;
use chronik_core::copies::mark::Mark;
use chronik_core::copies::{Copy, Place};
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
    pub async fn delete(self, copy: &Copy, _proof: &Covered) -> Result<(), LogError> {
        self.remove(copy, false).await
    }

    /// Like [`Self::delete`], but the stale copy is quarantined.
    pub async fn set_aside(self, copy: &Copy) -> Result<(), LogError> {
        self.remove(copy, true).await
    }

    async fn remove(self, Copy { place, is_listed, .. }: &Copy, keeps: bool) -> Result<(), LogError> {
        let (engines, id) = (self.engines, self.id);
        let serving = engines.paired_log(id).filter(|log| *is_listed && !log.is_retired());
        if let Some(log) = &serving {
            log.forget_copy().await;
        }
        let replica = engines.replica(id);
        let _turn = replica.turn.lock().await;
        let listed = self.listed();
        if !self.is_spare(place) || listed.contains(place) != *is_listed || listed == [place.clone()] {
            return Ok(());
        }
        if let Some(log) = &serving {
            self.mark_serving_beside(log, place).await?;
        }
        self.remove_in_turn(&replica, place, keeps).await
    }

    pub(super) async fn remove_in_turn(self, replica: &Replica, place: &Place, keeps: bool) -> Result<(), LogError> {
        let (engine, id) = (self.engines.engine(place)?, self.id);
        match if keeps { self.keep_spare(place).await } else { engine.delete_moved(id).await.map_err(Into::into) } {
            Ok(()) if keeps => {}
            Ok(()) => tracing::info!(log = %id, "the log in {place} was deleted"),
            Err(LogError::Engine(EngineError::NotFound(_))) => {}
            Err(why) => return Err(why),
        }
        self.leave(replica, place);
        Ok(())
    }

    /// Stops looking for the replica in a location. A log that is on that disk becomes a former one.
    pub async fn unlist(self, place: &Place) -> Result<(), LogError> {
        let replica = self.engines.replica(self.id);
        let _turn = replica.turn.lock().await;
        if !self.listed().contains(place) {
            // A former log is only forgotten if it does not exist.
            if let Err(LogError::Engine(EngineError::NotFound(_))) = self.open_in_turn(place).await {
                self.leave(&replica, place);
            }
            return Ok(());
        }
        let log =
            self.engines.paired_log(self.id).filter(|log| log.serving().place != *place).ok_or(EngineError::Closed)?;
        if mark::read(&*log).await.map_err(|why| unmarked(self.id, why))? != Mark::None {
            self.mark_serving(&log).await?;
        }
        self.leave_behind(&replica, place);
        Ok(())
    }

    /// Makes sure that the serving log is chosen at the next start, whatever happens to the others.
    pub(super) async fn mark_serving(self, log: &super::paired_log::PairedLog) -> Result<u64, LogError> {
        if log.is_retired() {
            return Err(EngineError::Closed.into());
        }
        let serving = log.serving().log;
        match mark::read(&*serving).await.map_err(|why| unmarked(self.id, why))? {
            Mark::Serves(number) => Ok(number),
            other => {
                let number = other.number().unwrap_or(0) + 2;
                mark::put(Mark::Serves(number), &*serving).await.map_err(|why| unmarked(self.id, why))?;
                Ok(number)
            }
        }
    }

    /// Prepares a stale copy for its promotion: removes the records that the partition has deleted, and closes it.
    pub async fn prepare(self, place: &Place, start: Offset) -> Result<(), LogError> {
        let log = match self.open_spare(place).await {
            Err(LogError::Engine(EngineError::Corrupt { .. } | EngineError::NotFound(_))) => return Ok(()),
            log => log?,
        };
        if log.state().start < start {
            Pending::start(|done| log.truncate_prefix(start, done)).await.map_err(|why| unmarked(self.id, why))?;
        }
        let _is_checked_when_it_is_opened = Pending::start(|done| log.close(done)).await;
        Ok(())
    }

    /// Lets the replica continue with only these disks. Its logs on other disks become former ones.
    pub async fn relocate(self, disks: Vec<Number>, why: Relocation) {
        let (engines, id) = (self.engines, self.id);
        let replica = engines.replica(id);
        let _turn = replica.turn.lock().await;
        if let Some(log) = engines.paired_log(id) {
            log.retire(WalError::Failed(Cause::new("the replica continues on another disk")));
        }
        engines.observer.iter().for_each(|observer| observer.removed(id));
        let Some(mut state) = engines.disk_state() else { return };
        let before = state.places.disks(id).to_vec();
        let online = Vec::from_iter(before.iter().copied().filter(|number| state.is_online(*number)));
        state.former.extend(online.into_iter().map(|number| (id, number)));
        for number in &disks {
            state.former.remove(&(id, *number));
        }
        state.moves.remove(&id);
        let former_bytes = state.places.bytes(id);
        // A promoted log fetches nothing, and a demoted one may return to a disk that was given up.
        if why != Relocation::Promotion && disks.iter().all(|number| state.is_online(*number)) {
            state.refills.insert(id, former_bytes);
        } else {
            state.refills.remove(&id);
        }
        state.places.change_before_use(id, |entry| {
            entry.disks.clone_from(&disks);
            entry.bytes = 0;
            entry.ordered = None;
            entry.takeover_mark = None;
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
        kept_by.retain(|place| place.disk().is_none());
        kept_by.extend(disks.into_iter().map(Place::Disk));
        drop(kept_by);
        lock(&engines.created.expected).remove(&id);
        if why == Relocation::Refill {
            lock(&engines.absent.given_up).remove(&id);
            lock(&engines.absent.replaced).remove(&id);
        } else {
            lock(&engines.absent.given_up).insert(id);
            lock(&engines.absent.replaced).insert(id);
        }
    }
}
