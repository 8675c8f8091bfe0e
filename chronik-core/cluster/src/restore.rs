//! Writes the data of a single broker from a backup, while no broker runs. [`chronik_replicas::metadata::restoring`] keeps brokers from
//! starting with a part of it.
//!
//! Batches are stored unchanged, so offsets, leader epochs and producers stay. A backup ends where no transaction is partly
//! committed. So each transaction that is open at the end of a log is aborted here, with a marker.

pub use chronik_replicas::metadata::restoring::{RestoreError, check_is_free};

use crate::coordinators::loading::replay;
use bytes::Bytes;
use chronik_config::Config;
use chronik_core::batch::{Batch, EndMarker};
use chronik_core::coordinator::snapshot;
use chronik_core::group::Coordinator;
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::Image;
use chronik_core::partition::checkpoint::{Checkpoint, META_KEY};
use chronik_core::partition::producers::{Producer, Producers};
use chronik_core::pending::Pending;
use chronik_core::remote::offsets;
use chronik_core::time::Timestamp;
use chronik_core::wal::{OpenMode, OpenOptions, Run, Wal, WalEngine};
use chronik_replicas::engines::checkpoints::{WHOLE_BYTES_MAX, stand_in};
use chronik_replicas::metadata::restoring::{RestoringLog, append, sync};
use std::sync::Arc;

/// Batches are collected up to this size for one write.
const WRITE_BYTES: usize = 1 << 20;

/// The markers that abort the open transactions of a log, without their offsets.
pub fn abort_markers(producers: &Producers, now: Timestamp) -> Vec<Batch> {
    let abort = |(id, producer): (_, &Producer)| {
        let marker = EndMarker { commits: false, coordinator_epoch: producer.coordinator_epoch.max(0) };
        marker.to_batch(id, producer.epoch, now)
    };
    producers.iter().filter(|(_, producer)| producer.open.is_some()).map(abort).collect()
}

/// A restore that has begun. If it is dropped, it can only be begun again.
pub struct Restore<'a> {
    engine: &'a dyn WalEngine,
    metadata: RestoringLog,
    now: Timestamp,
}

impl<'a> Restore<'a> {
    pub async fn begin(engine: &'a dyn WalEngine, now: Timestamp) -> Result<Self, RestoreError> {
        Ok(Self { engine, metadata: RestoringLog::begin(engine, now).await?, now })
    }

    /// Creates the log of a partition, whose records begin at `start`.
    pub async fn log(&self, id: LogId, start: Offset, segment_bytes: u64) -> Result<RestoredLog, RestoreError> {
        let log = self.engine.open(id, OpenOptions { mode: OpenMode::CreateNew, segment_bytes }).await?;
        Ok(RestoredLog {
            id,
            log,
            start,
            state: Checkpoint::default(),
            groups: None,
            unwritten_bytes: 0,
            now: self.now,
        })
    }

    /// Lets a broker with this metadata start. The logs of all its partitions must be finished.
    pub async fn finish(self, image: &Image, directory_id: [u8; 16]) -> Result<(), RestoreError> {
        self.metadata.finish(image, directory_id, self.now).await
    }
}

/// The log of a partition that is being written.
pub struct RestoredLog {
    id: LogId,
    log: Arc<dyn Wal>,
    start: Offset,
    /// Stored at the end, so that the first start need not read the log.
    state: Checkpoint,
    /// The groups in the batches so far, if their offsets are to be renewed.
    groups: Option<Coordinator<()>>,
    unwritten_bytes: usize,
    now: Timestamp,
}

impl RestoredLog {
    /// Lets a partition of `__consumer_offsets` end with a new commit of each offset, so that its retention begins anew. Call it
    /// before the first batch.
    pub fn renew_offsets(&mut self) {
        self.groups =
            Some(Coordinator::new(crate::groups::settings(&Config::default(), snapshot::Settings::default())));
    }

    /// Appends the next batch, whose checksum was verified. Batches below the start are skipped.
    pub async fn append(&mut self, batch: &Batch) -> Result<(), RestoreError> {
        let header = &batch.header;
        let (base, next_offset) = (header.base_offset, header.next_offset());
        if next_offset <= self.start {
            return Ok(());
        }
        self.begin_at(base.min(self.start)).await?;
        let (epoch, max_timestamp) = (header.leader_epoch, header.max_timestamp);
        append(&*self.log, Run { base, next_offset, epoch, max_timestamp, bytes: batch.to_verified_payload() }).await?;
        self.state.producers.record(header, EndMarker::of(batch), self.now, next_offset);
        self.state.epochs.record(epoch, base);
        // The broker reports a log that its coordinator cannot load. That must not prevent the restore of all others.
        self.groups.take_if(|groups| replay(groups, batch, self.id).is_err());
        self.unwritten_bytes += header.size_bytes();
        if self.unwritten_bytes >= WRITE_BYTES {
            self.unwritten_bytes = 0;
            self.log.write_queued();
        }
        Ok(())
    }

    /// Moves the start of a log without records.
    async fn begin_at(&self, start: Offset) -> Result<(), RestoreError> {
        if self.state.epochs.latest().is_none() && start > Offset::ZERO {
            Pending::start(|done| self.log.reset(start, done)).await?;
        }
        Ok(())
    }

    /// Aborts the open transactions, makes the log durable and closes it. Returns the number of these transactions.
    pub async fn finish(mut self) -> Result<usize, RestoreError> {
        self.begin_at(self.start).await?;
        let markers = abort_markers(&self.state.producers, self.now);
        let aborted = markers.len();
        let commits = self.groups.take().map(|groups| offsets::renewed(&groups, self.now));
        for mut batch in markers.into_iter().chain(commits.into_iter().flatten()) {
            let state = self.log.state();
            (batch.header.base_offset, batch.header.leader_epoch) = (state.end, state.last_epoch);
            self.append(&batch).await?;
        }
        let Self { log, start, mut state, .. } = self;
        sync(&*log).await?;
        if start > log.state().start {
            Pending::start(|done| log.truncate_prefix(start, done)).await?;
        }
        (state.upto, state.high_watermark) = (log.state().end, log.state().end);
        // The first start rebuilds a large state from the records, all of which are there.
        let whole = Some(Bytes::from(state.encode())).filter(|whole| whole.len() <= WHOLE_BYTES_MAX);
        let checkpoint = vec![(META_KEY.to_owned(), Some(whole.unwrap_or_else(|| stand_in(&state))))];
        Pending::start(|done| log.meta_put(checkpoint, done)).await?;
        Pending::start(|done| log.close(done)).await?;
        Ok(aborted)
    }
}
