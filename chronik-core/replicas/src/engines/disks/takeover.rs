//! Ends a move between disks without a write to the disk that is left, so that a full disk can be left.
//!
//! A [handover](chronik_core::copies::role) stores copy roles in both logs. In a *takeover*, the list of the disks
//! decides instead.
//!
//! | Step | A crash leaves |
//! |---|---|
//! | 1. Appends are refused, and the copy is synced. So it has all that the first log can still report | The first log |
//! | 2. The list names only the new disk, with the number of the copy's next copy role | The copy, which gets that role when it is opened. The first log is a former one |
//! | 3. The copy serves, and gets the role | The same |
//! | 4. The list drops the number | The new log |
//! | instead of 3, if the copy has failed: the list names both disks again | One of the logs. Nothing was acknowledged that the other one lacks |
//!
//! The first log is deleted like each former log: when it is redundant.

use crate::engines::copies::Copies;
use crate::engines::logs::{Found, log_error};
use crate::engines::paired_log::{NamedLog, PairedLog};
use crate::engines::pairing::{Pairing, in_words};
use crate::engines::{LogError, role};
use chronik_core::causes::with_causes;
use chronik_core::copies::LogLocation;
use chronik_core::copies::role::CopyRole;
use chronik_core::disks::Number;
use chronik_core::pending::Pending;
use chronik_core::wal::{Cause, EngineError, Wal, WalError};
use chronik_runtime::{Runtime, lock};
use std::time::Duration;

/// Whether a log lacks the space to store a copy role.
pub(crate) async fn cannot_store_role(log: &dyn Wal) -> bool {
    matches!(Pending::start(|done| log.meta_put(Vec::new(), done)).await, Err(WalError::Full))
}

impl Copies<'_> {
    /// Like [`Self::put_serving_role`], before a log in this location is created or removed. On a full disk, a log that has
    /// never had a copy role does without one: it is chosen before a copy on another disk.
    pub(in crate::engines) async fn put_serving_role_beside(
        self,
        log: &PairedLog,
        other: &LogLocation,
    ) -> Result<(), LogError> {
        let are_disks = other.disk().is_some() && self.listed().iter().all(|location| location.disk().is_some());
        match self.put_serving_role(log).await {
            Err(LogError::Engine(EngineError::Full))
                if are_disks && matches!(role::read(log).await, Ok(CopyRole::None)) =>
            {
                Ok(())
            }
            stored => stored.map(drop),
        }
    }

    /// Lets the copy on another disk serve. The logs must be paired and equal. `limit` bounds the wait for the sync of the copy.
    pub(crate) async fn let_copy_take_over(
        self,
        (log, new, pairing): (&PairedLog, &NamedLog, &Pairing),
        (runtime, limit): (&Runtime, Duration),
    ) -> Result<(), String> {
        let Self { engines, id } = self;
        let replica = lock(&engines.replicas).get(&id).cloned().ok_or("the replica was deleted")?;
        let _guard = replica.exclusive.lock().await;
        let first = log.serving();
        let (from, to) = first.location.disk().zip(new.location.disk()).ok_or("a log is not on a disk")?;
        let number = role::read(&*first.log).await.map_err(|why| in_words(&why))?.number().unwrap_or(0) + 1;
        let ended = || pairing.ended().unwrap_or_default();
        let end = log.begin_takeover().ok_or_else(ended)?;
        let synced = match runtime.timeout(limit, Pending::start(|done| new.log.sync(end, done))).await {
            Ok(synced) => synced.map_err(|why| in_words(&why)),
            Err(_) => Err(format!("it has not answered a sync within {} s", limit.as_secs())),
        };
        if let Err(why) = synced {
            pairing.give_up_handover(why.clone());
            return Err(why);
        }
        let swapped = match self.list_takeover(vec![to], Some(number)).await {
            Ok(()) if log.swap() => Ok(()),
            Ok(()) => Err(ended()),
            Err(why) => Err(with_causes(&why)),
        };
        if let Err(why) = swapped {
            match self.list_takeover(vec![from, to], None).await {
                Ok(()) => pairing.give_up_handover(why.clone()),
                // It is opened again when the list is written.
                Err(failure) => log.retire(WalError::Failed(Cause::new(failure))),
            }
            return Err(why);
        }
        log.unpair();
        self.leave_behind(&replica, &first.location);
        if let Err(why) = self.end_takeover(&*new.log, number).await {
            // No further move may begin with a serving log that has the role of a copy.
            let text = with_causes(&why);
            log.retire(WalError::Failed(Cause::new(why)));
            return Err(text);
        }
        let _is_repeated = self.persist_locations().await;
        Ok(())
    }

    /// Durable on return.
    async fn list_takeover(self, disks: Vec<Number>, number: Option<u64>) -> Result<(), LogError> {
        let Self { engines, id } = self;
        if let Some(mut state) = engines.disks.state() {
            state.locations.change_before_use(id, |entry| {
                entry.disks = disks;
                entry.takeover_number = number;
            });
        }
        self.persist_locations().await
    }

    async fn end_takeover(self, log: &dyn Wal, number: u64) -> Result<(), LogError> {
        role::put(CopyRole::Serves(number), log).await.map_err(|why| log_error(self.id, why))?;
        self.forget_takeover();
        Ok(())
    }

    fn forget_takeover(self) {
        let Self { engines, id } = self;
        if let Some(mut state) = engines.disks.state() {
            state.locations.change_before_use(id, |entry| entry.takeover_number = None);
        }
    }

    /// Completes a takeover that was interrupted. `found` are the logs of a replica that is being opened.
    pub(in crate::engines) async fn resume_takeover(self, found: &mut [Found]) -> Result<(), LogError> {
        let Self { engines, id } = self;
        let Some((disk, number)) = engines.disks.state().and_then(|state| state.locations.takeover(id)) else {
            return Ok(());
        };
        let Some(log) = found.iter_mut().find(|log| log.named.location == LogLocation::Disk(disk)) else {
            return Ok(());
        };
        if log.role == CopyRole::Copy {
            self.end_takeover(&*log.named.log, number).await?;
            log.role = CopyRole::Serves(number);
        } else {
            self.forget_takeover();
        }
        Ok(())
    }
}
