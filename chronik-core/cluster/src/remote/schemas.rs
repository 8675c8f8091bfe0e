//! Uploads the state of the schema registry, on the leader of its log. Uploaded records cannot be decoded without their
//! schemas, so a change does not wait for `remote.state_interval_ms`.

use super::{PAUSE, Remote, RemoteError};
use crate::coordinators::loading::all_committed;
use chronik_core::batch::batches;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::remote::keys;
use chronik_core::remote::owner::Verdict;
use chronik_core::remote::schemas::LiveRecords;
use chronik_core::time::Monotonic;
use chronik_core::wal::ReadRange;
use chronik_replicas::partitions::Partition;
use std::time::Duration;

/// Bytes read at a time.
const READ_BYTES: usize = 1 << 20;
/// An upload is followed by a pause of this many times its duration, so that a large import is not uploaded all the time.
const PAUSE_PER_UPLOAD: u32 = 4;

/// The content that this node has last written.
#[derive(Clone, Copy)]
struct Written {
    /// That of the store.
    generation: u32,
    epoch: LeaderEpoch,
    end: Offset,
    /// When it is written a second time, in case an earlier write has arrived after the first one.
    again_at: Option<Monotonic>,
}

/// The uploads of this node.
#[derive(Default)]
pub(super) struct SchemaUploads {
    written: Option<Written>,
    not_before: Monotonic,
}

impl SchemaUploads {
    /// Uploads the schemas if this node leads their log, and the store may lack some. `None` if it is too early for that.
    pub(crate) async fn save_if_due(
        &mut self,
        remote: &Remote,
        retry_pause: Duration,
    ) -> Option<Result<(), RemoteError>> {
        let began = remote.runtime.monotonic();
        if began < self.not_before {
            return None;
        }
        let outcome = self.save(remote).await;
        let ended = remote.runtime.monotonic();
        self.not_before = match outcome {
            Ok(()) => ended + (ended.0.saturating_sub(began.0) * PAUSE_PER_UPLOAD).min(interval(remote)),
            Err(RemoteError::Outdated) => ended,
            Err(_) => ended + retry_pause.min(interval(remote)),
        };
        Some(outcome)
    }

    async fn save(&mut self, remote: &Remote) -> Result<(), RemoteError> {
        let image = remote.metadata.image();
        let (log, generation) =
            (image.schemas_log().filter(|_| image.has_remote_topics()), image.ownership().generation());
        drop(image);
        let partition = log.and_then(|log| remote.partitions.get(log.topic, log.partition));
        let Some(partition) = partition.filter(|partition| partition.status().leads) else {
            self.written = None;
            return Ok(());
        };
        let mut status = partition.status();
        self.written.take_if(|it| (it.generation, it.epoch) != (generation, status.epoch));
        if let Some(written) = self.written.as_mut().filter(|it| it.end >= status.log_start)
            && !read(remote, &partition, written.end, status.high_watermark).await?.has_changes
        {
            written.end = status.high_watermark;
        }
        let same = self.written.filter(|it| it.end == status.high_watermark);
        if same.is_some_and(|it| it.again_at.is_none_or(|at| remote.runtime.monotonic() < at)) {
            return Ok(());
        }
        // A node that does not own the store would read the log in vain.
        if remote.verdict().is_some_and(|verdict| verdict != Verdict::Owns) {
            return Err(RemoteError::Outdated);
        }
        if self.written.is_none() {
            // The high watermark of a new leader may be below what the former one has uploaded.
            let committed = remote.runtime.timeout(PAUSE, all_committed(&partition)).await;
            status = committed.ok().and_then(Result::ok).ok_or(RemoteError::Outdated)?;
        }
        let (epoch, end) = (status.epoch, status.high_watermark);
        let live = read(remote, &partition, status.log_start, end).await?;
        let content = remote.runtime.blocking(move || live.encode()).await;
        remote.check_owns().await?;
        // A node without a controller may be outdated.
        let is_connected = remote.controller.as_ref().is_none_or(|client| client.controller().is_some());
        let now = partition.status();
        if !is_connected || !now.leads || now.epoch != epoch || !remote.metadata.image().has_remote_topics() {
            return Err(RemoteError::Outdated);
        }
        remote.objects.put(keys::SCHEMAS, content).await?;
        let again_at = same.is_none().then(|| remote.runtime.monotonic() + interval(remote));
        self.written = Some(Written { generation, epoch, end, again_at });
        Ok(())
    }
}

fn interval(remote: &Remote) -> Duration {
    remote.config.state_interval_ms.duration()
}

/// Reads the records from `start` to `end`.
async fn read(remote: &Remote, partition: &Partition, start: Offset, end: Offset) -> Result<LiveRecords, RemoteError> {
    let unreadable = |why: String| RemoteError::Log(format!("the schemas: {why}"));
    let (mut live, mut from) = (LiveRecords::default(), start);
    while from < end {
        let read = partition.read(ReadRange { from, upto: end, max_bytes: READ_BYTES, min_one: true }).await;
        // A snapshot of the registry has replaced these records.
        if partition.status().log_start > from {
            return Err(RemoteError::Outdated);
        }
        let chunk = read.map_err(|why| unreadable(why.to_string()))?;
        if chunk.next_offset <= from {
            return Err(RemoteError::Outdated);
        }
        from = chunk.next_offset;
        let add_batches = move || {
            batches(&chunk.bytes).try_for_each(|batch| live.add_batch(&batch.map_err(|why| why.to_string())?))?;
            Ok(live)
        };
        live = remote.runtime.blocking(add_batches).await.map_err(unreadable)?;
    }
    Ok(live)
}
