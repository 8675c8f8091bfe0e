//! Stores the checkpoints of replicas.
//!
//! A small one is a value of the replica's log. Engines limit these values and write them whole. So a large one is stored in
//! [`parts`], in a checkpoint log of the built-in engine, whichever engine serves the replica. The parts are durable before the
//! replica's log names them, and are deleted only when it names others.
//!
//! The replica's log then also has a [`stand_in`]. It is used if the checkpoint log is lost or damaged.

use super::Engines;
use super::logs::Replica;
use bytes::Bytes;
use chronik_core::causes::with_causes;
use chronik_core::crc32c::crc32c_append;
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::partition::checkpoint::{Checkpoint, META_KEY};
use chronik_core::partition::parts::{self, Head, counterpart};
use chronik_core::pending::{Done, Pending};
use chronik_core::time::Timestamp;
use chronik_core::wal::{Cause, EngineError, OpenMode, OpenOptions, ReadRange, Refused, Run, Survives, Wal, WalError};
use chronik_runtime::lock;
use futures_util::FutureExt;
use std::sync::Arc;
use std::time::Duration;

/// Larger checkpoints are stored in parts: from about 1,200 producers, or 20,000 aborted transactions.
pub const WHOLE_BYTES_MAX: usize = 128 << 10;
/// All parts are written again when their log is this many times as large as the checkpoint.
const GROWTH_MAX: u64 = 3;
const SEGMENT_BYTES: u64 = 64 << 20;
/// On a full disk, a write waits for space. The deletion that would free space must not wait for it.
const WAIT_MAX: Duration = Duration::from_secs(20);

type Values = Vec<(String, Option<Bytes>)>;

/// A checkpoint with which the state is rebuilt from all records of the log. It keeps what they cannot show.
pub fn stand_in(of: &Checkpoint) -> Bytes {
    let Checkpoint { high_watermark, removed_tombstones_end, .. } = *of;
    Checkpoint { high_watermark, removed_tombstones_end, ..Checkpoint::default() }.encode().into()
}

/// The checkpoint of one replica.
#[derive(Clone, Copy)]
pub(crate) struct Saved<'a> {
    pub log: &'a dyn Wal,
    /// `None` for a log that no broker has opened. It has no checkpoint log.
    pub of: Option<(&'a Engines, LogId)>,
}

impl Saved<'_> {
    pub async fn load(self) -> Result<Option<Bytes>, WalError> {
        if let Some((engines, id)) = self.of
            && let Some(head) = self.head().await?
        {
            let parts = match engines.checkpoint_log(id, OpenMode::Existing).await? {
                Some(log) => read_parts(&*log, head).await?,
                None => None,
            };
            if let Some(parts) = parts {
                return Ok(Some(Vec::from_iter(parts.iter().map(|(part, _)| &part[..])).concat().into()));
            }
            tracing::error!(
                log = %id,
                "the checkpoint log {} is missing, damaged or of another time: the state is rebuilt from the records, without the \
                 producers of deleted ones",
                counterpart(id)
            );
            // The parts must not be used if they return after a truncation.
            Pending::start(|done| self.log.meta_put(vec![(parts::META_KEY.to_owned(), None)], done)).await?;
        }
        Pending::start(|done| self.log.meta_get(META_KEY, done)).await
    }

    /// Replaces the checkpoint together with other values. Atomic, and durable on return.
    pub async fn store(self, checkpoint: &Checkpoint, others: Values) -> Result<(), WalError> {
        let bytes = Bytes::from(checkpoint.encode());
        let Some((engines, id)) = self.of else { return self.put(bytes, None, others).await };
        // Parts must last as long as the records.
        let is_large = bytes.len() > engines.whole_checkpoint_bytes_max
            && engines.registry.for_metadata().capabilities().survives == Survives::PowerLoss;
        let has_parts = self.head().await?.is_some();
        if !is_large && !has_parts {
            return self.put(bytes, None, others).await;
        }
        // Excludes the deletion of the replica, and the replica that follows this one after a failure.
        let replica = lock(&engines.replicas).get(&id).cloned().ok_or(WalError::Closed)?;
        let _guard = replica.exclusive.lock().await;
        if !is_large {
            self.put(bytes, None, others).await?;
            let _is_deleted_with_the_replica = engines.delete_checkpoint_log(id).await;
            return Ok(());
        }
        match engines.append_parts((id, &replica), self, bytes.clone()).await {
            Ok((log, head, start)) => {
                self.put(stand_in(checkpoint), Some(head), others).await?;
                let _is_repeated_by_the_next_one = Pending::start(|done| log.truncate_prefix(start, done)).await;
                Ok(())
            }
            // A value may use the last space of a disk, or may be on another disk.
            Err(why) => {
                self.put(bytes, None, others).await.map_err(|_| why)?;
                let _is_deleted_with_the_replica = engines.delete_checkpoint_log(id).await;
                Ok(())
            }
        }
    }

    async fn head(self) -> Result<Option<Head>, WalError> {
        Ok(Pending::start(|done| self.log.meta_get(parts::META_KEY, done)).await?.as_deref().and_then(Head::decode))
    }

    /// Stores the present values again. A write that has failed may still have reached the disk.
    async fn confirm(self, head: Option<Head>) -> Result<(), WalError> {
        let present = Pending::start(|done| self.log.meta_get(META_KEY, done)).await?;
        self.put(present.unwrap_or_else(|| stand_in(&Checkpoint::default())), head, Vec::new()).await
    }

    async fn put(self, checkpoint: Bytes, head: Option<Head>, mut values: Values) -> Result<(), WalError> {
        values.push((META_KEY.to_owned(), Some(checkpoint)));
        values.push((parts::META_KEY.to_owned(), head.map(|head| head.encode())));
        Pending::start(|done| self.log.meta_put(values, done)).await
    }
}

/// A failure of the checkpoint log is none of the replica's log.
fn of_checkpoint_log(why: WalError) -> WalError {
    match why {
        WalError::Full => why,
        _ => WalError::Io(Cause::new(format!("the checkpoint log cannot be used: {}", with_causes(&why)))),
    }
}

/// `None` if the run is missing or damaged.
async fn read_run(log: &dyn Wal, from: Offset) -> Result<Option<Bytes>, WalError> {
    let range = ReadRange { from, upto: log.state().end, max_bytes: 0, min_one: true };
    match Pending::start(|done| log.read(range, done)).await {
        // A copy, since the bytes of a read may keep a larger buffer.
        Ok(chunk) => Ok((!chunk.bytes.is_empty()).then(|| Bytes::copy_from_slice(&chunk.bytes.to_bytes()))),
        Err(WalError::OutOfRange { .. } | WalError::Corrupt { .. }) => Ok(None),
        Err(why) => Err(of_checkpoint_log(why)),
    }
}

/// `None` unless the log has all parts of this head.
async fn read_parts(log: &dyn Wal, head: Head) -> Result<Option<Vec<(Bytes, Offset)>>, WalError> {
    let Some(list) = read_run(log, head.list).await? else { return Ok(None) };
    let (mut found, mut crc) = (Vec::new(), 0);
    for offset in parts::decode_list(&list) {
        let Some(part) = read_run(log, offset).await? else { return Ok(None) };
        crc = crc32c_append(crc, &part);
        found.push((part, offset));
    }
    Ok((crc == head.crc).then_some(found))
}

/// Durable on return. The engine's threads write the runs.
async fn append_runs(log: &dyn Wal, runs: Vec<Bytes>) -> Result<(), WalError> {
    let sync = || Pending::start(|done| log.sync(log.state().end, done));
    for bytes in runs {
        let (base, epoch, max_timestamp) = (log.state().end, LeaderEpoch(0), Timestamp::NONE);
        let run = Run { base, next_offset: base + 1, epoch, max_timestamp, bytes: bytes.into() };
        if let Err(rejected) = log.append(run, Done::ignored()) {
            // That frees the memory of the runs that wait.
            sync().await?;
            log.append(rejected.run, Done::ignored()).map_err(|rejected| match rejected.why {
                // Callers retry this error.
                Refused::Full | Refused::Busy => WalError::Full,
                why => WalError::Io(Cause::new(why)),
            })?;
        }
    }
    sync().await.map(drop)
}

impl Engines {
    /// Sets the size above which checkpoints are stored in parts.
    pub fn set_whole_checkpoint_bytes_max(&mut self, bytes: usize) {
        self.whole_checkpoint_bytes_max = bytes;
    }

    /// `None` if the log is missing or damaged.
    async fn checkpoint_log(&self, id: LogId, mode: OpenMode) -> Result<Option<Arc<dyn Wal>>, WalError> {
        lock(&self.checkpoint_logs).insert(id);
        match self
            .registry
            .for_metadata()
            .open(counterpart(id), OpenOptions { mode, segment_bytes: SEGMENT_BYTES })
            .await
        {
            Ok(log) => Ok(Some(log)),
            Err(EngineError::NotFound(_) | EngineError::Corrupt { .. }) => Ok(None),
            Err(EngineError::Full) => Err(WalError::Full),
            Err(why) => Err(WalError::Io(Cause::new(why))),
        }
    }

    /// Returns the checkpoint log, the new head, and the first offset that it needs.
    async fn append_parts(
        &self,
        (id, replica): (LogId, &Replica),
        saved: Saved<'_>,
        bytes: Bytes,
    ) -> Result<(Arc<dyn Wal>, Head, Offset), WalError> {
        lock(&replica.parts_cut).take_if(|cut| cut.now_or_never().is_some());
        if lock(&replica.parts_cut).is_some() {
            // More parts would queue behind the write that waits for space.
            return Err(WalError::Full);
        }
        let mut log = self.checkpoint_log(id, OpenMode::CreateIfMissing).await?;
        if log.is_none() {
            self.delete_checkpoint_log(id).await.map_err(|why| WalError::Io(Cause::new(why)))?;
            log = self.checkpoint_log(id, OpenMode::CreateIfMissing).await?;
        }
        let log = log.ok_or_else(|| WalError::Io(Cause::new("the damaged checkpoint log cannot be deleted")))?;
        let last = saved.head().await?;
        let used_end = last.map_or(Offset::ZERO, |head| head.list + 1).max(log.state().start);
        if used_end < log.state().end {
            // The head of these parts was not stored. Each retry would add more.
            saved.confirm(last).await?;
            self.cut_parts(replica, &*log, used_end).await.map_err(of_checkpoint_log)?;
        }
        let stored = match last.filter(|_| log.state().bytes <= GROWTH_MAX * bytes.len() as u64) {
            Some(head) => read_parts(&*log, head).await?,
            None => None,
        };
        let end = log.state().end;
        let update = parts::update(bytes, stored.unwrap_or_default(), end);
        if update.start > log.state().start {
            // So that the earlier segments can be deleted.
            log.segmented().into_iter().for_each(|log| log.roll());
        }
        if let Err(why) = self.in_time(append_runs(&*log, update.runs)).await.unwrap_or(Err(WalError::Full)) {
            // Unused parts would take the last space of a full disk.
            let _is_freed_by_a_later_one = self.cut_parts(replica, &*log, end).await;
            return Err(of_checkpoint_log(why));
        }
        Ok((log, update.head, update.start))
    }

    /// `None` after [`WAIT_MAX`].
    async fn in_time<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        match self.runtime.get() {
            Some(runtime) => runtime.timeout(WAIT_MAX, call).await.ok(),
            None => Some(call.await),
        }
    }

    /// Truncates a checkpoint log. The engine does that after the earlier writes, which may wait for space.
    async fn cut_parts(&self, replica: &Replica, log: &dyn Wal, from: Offset) -> Result<(), WalError> {
        let mut cut = Pending::start(|done| log.truncate_suffix(from, done));
        self.in_time(&mut cut).await.unwrap_or_else(|| {
            *lock(&replica.parts_cut) = Some(cut);
            Err(WalError::Full)
        })
    }

    pub(super) async fn delete_checkpoint_log(&self, id: LogId) -> Result<(), EngineError> {
        if lock(&self.checkpoint_logs).contains(&id) {
            match self.registry.for_metadata().delete(counterpart(id)).await {
                Ok(()) | Err(EngineError::NotFound(_)) => drop(lock(&self.checkpoint_logs).remove(&id)),
                Err(why) => return Err(why),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
