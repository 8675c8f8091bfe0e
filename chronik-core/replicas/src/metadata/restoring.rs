//! The metadata log of a single broker that is being restored from a backup.
//!
//! The log begins with a record that no broker accepts. It is durable before any other log exists. The metadata follows it
//! as a snapshot when all other logs are durable. **Deleting that first record completes the restore**, in one atomic step.

use super::log::{METADATA_LOG, OPEN_OPTIONS, store_directory_id};
use super::runs::{self, ReplayError};
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::{ClusterDefaults, Image, Position};
use chronik_core::pending::{Done, Pending};
use chronik_core::time::Timestamp;
use chronik_core::wal::{EngineError, OpenMode, OpenOptions, Refused, Run, Wal, WalEngine, WalError};
use std::sync::Arc;

/// The offset after the first record.
const SNAPSHOT_AT: Offset = Offset(1);

/// Why a restore has stopped.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("it has the data of a broker")]
    Occupied,
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Log(#[from] WalError),
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error("internal error: a copy of the metadata differs from the original")]
    Differs,
}

/// Appends a run. A failure of its write is reported by the next sync.
pub async fn append(log: &dyn Wal, run: Run) -> Result<(), RestoreError> {
    let Err(rejected) = log.append(run, Done::ignored()) else { return Ok(()) };
    if rejected.why != Refused::Busy {
        // A failed log reports the cause here.
        sync(log).await?;
        return Err(rejected.why.into());
    }
    sync(log).await?;
    log.append(rejected.run, Done::ignored()).map(drop).map_err(|rejected| rejected.why.into())
}

/// Makes all runs durable.
pub async fn sync(log: &dyn Wal) -> Result<(), WalError> {
    log.write_queued();
    Pending::start(|done| log.sync(log.state().end, done)).await.map(drop)
}

/// Refuses an engine that has anything but an unfinished restore. Changes nothing.
pub async fn check_is_free(engine: &dyn WalEngine) -> Result<(), RestoreError> {
    let logs = engine.list().await?;
    if !logs.contains(&METADATA_LOG) {
        return if logs.is_empty() { Ok(()) } else { Err(RestoreError::Occupied) };
    }
    let log = engine.open(METADATA_LOG, OpenOptions { mode: OpenMode::Existing, ..OPEN_OPTIONS }).await?;
    match runs::replay(&*log, ClusterDefaults::default()).await {
        Err(ReplayError::Restoring) => Ok(()),
        Err(ReplayError::Log(why)) => Err(why.into()),
        Ok(_) if log.state().end == Offset::ZERO && logs.len() == 1 => Ok(()),
        _ => Err(RestoreError::Occupied),
    }
}

/// A metadata log from which no broker starts.
pub struct RestoringLog(Arc<dyn Wal>);

impl RestoringLog {
    /// Begins a restore, and removes what an unfinished one has written.
    pub async fn begin(engine: &dyn WalEngine, now: Timestamp) -> Result<Self, RestoreError> {
        check_is_free(engine).await?;
        let log = engine.open(METADATA_LOG, OPEN_OPTIONS).await?;
        if log.state().end == Offset::ZERO {
            append(&*log, runs::restoring(now)).await?;
        }
        sync(&*log).await?;
        if log.state().end > SNAPSHOT_AT {
            Pending::start(|done| log.truncate_suffix(SNAPSHOT_AT, done)).await?;
        }
        for other in engine.list().await?.into_iter().filter(|other| *other != METADATA_LOG) {
            engine.delete(other).await?;
        }
        Ok(Self(log))
    }

    /// Completes the restore. All other logs must be durable.
    pub async fn finish(self, image: &Image, directory_id: [u8; 16], now: Timestamp) -> Result<(), RestoreError> {
        let log = &*self.0;
        let image = image.clone().at(Position { next: SNAPSHOT_AT, epoch: LeaderEpoch(0) });
        let snapshot = runs::snapshot(&image, now);
        if !runs::restores(&image, &snapshot) {
            return Err(RestoreError::Differs);
        }
        store_directory_id(log, directory_id).await?;
        for run in snapshot {
            append(log, run).await?;
        }
        sync(log).await?;
        Ok(Pending::start(|done| log.truncate_prefix(SNAPSHOT_AT, done)).await?)
    }
}
