//! Appends batches and markers to the log of a leader.

use super::completions::WRITING;
use super::{AckReceiver, Partition};
use crate::partitions::ack_latency::{AckSampleSlot, AppendedBatch};
use chronik_core::batch::{CheckedBatch, HEADER_BYTES, Header};
use chronik_core::driver::{AppendError, AppendInfo, Found};
use chronik_core::ids::{LeaderEpoch, ProducerId};
use chronik_core::partition::leader::{Acks, Leader};
use chronik_core::partition::producers::{self, MarkerRequest, Verdict};
use chronik_core::partition::verification::VerificationToken;
use chronik_core::time::Now;
use chronik_core::wal::Refused;
use chronik_runtime::lock;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;

/// How a batch is appended.
#[derive(Clone, Copy, Debug)]
pub struct AppendOptions {
    pub acks: Acks,
    /// Proves that the first batch of a transaction belongs to it.
    pub verified: Option<VerificationToken>,
    /// The batch is refused if the partition has another leader epoch now.
    pub epoch: Option<LeaderEpoch>,
}

impl From<Acks> for AppendOptions {
    fn from(acks: Acks) -> Self {
        Self { acks, verified: None, epoch: None }
    }
}

impl Partition {
    /// Appends a batch to the log. Unless the acks are [`Acks::None`], the receiver gets the result when the batch is
    /// stored as requested.
    ///
    /// The batch is only queued. Call [`Partition::write`] afterwards, once for each partition of a request.
    pub fn append(
        self: &Arc<Self>,
        batch: CheckedBatch,
        options: impl Into<AppendOptions>,
        now: Now,
    ) -> Result<(AppendInfo, Option<AckReceiver>), AppendError> {
        self.append_measured(&AckSampleSlot::default(), batch, options, now)
    }

    /// Like [`Partition::append`]. May measure the request.
    pub fn append_measured(
        self: &Arc<Self>,
        slot: &AckSampleSlot,
        batch: CheckedBatch,
        options: impl Into<AppendOptions>,
        now: Now,
    ) -> Result<(AppendInfo, Option<AckReceiver>), AppendError> {
        let AppendOptions { acks, verified, epoch } = options.into();
        let is_sampled = acks != Acks::None && self.ack_sampler.is_due(now.monotonic);
        let request = if is_sampled { slot.arrival() } else { None }.map(|arrival| (arrival, Instant::now()));
        let header = *batch.header();
        let (key, receiver) = match acks {
            Acks::None => (None, None),
            _ => {
                let (sender, receiver) = oneshot::channel();
                (Some(sender), Some(receiver))
            }
        };
        let (info, ack_sample, outward, sync_deadline) = {
            let mut driver = lock(&self.driver);
            let is_outdated = epoch.is_some_and(|epoch| epoch != driver.status().epoch);
            let info = match is_outdated {
                true => Err(AppendError::NotLeader),
                false => driver.append_verified(batch, acks, verified, key, now),
            };
            let info = match info {
                Ok(info) => info,
                Err(why) => {
                    drop(driver);
                    if let AppendError::Log(Refused::Failed) = why {
                        // The driver has just failed. Its effects report that, and let the log be opened again.
                        self.change(|_, _| ());
                    }
                    return Err(self.refusal(why));
                }
            };
            let ack_sample = match (request, driver.leader()) {
                (Some((arrival, checked)), Some(leader)) if info.found == Found::New => {
                    let AppendInfo { base_offset: base, next_offset, .. } = info;
                    let appended = AppendedBatch { arrival, checked, base, next_offset, acks };
                    self.ack_sampler.begin(now.monotonic, appended, leader, self.context.node)
                }
                _ => None,
            };
            self.observe(&mut driver);
            let sync_deadline = driver.leader().and_then(Leader::sync_deadline);
            (info, ack_sample, self.send(driver.take_host_effects()), sync_deadline)
        };
        if info.found == Found::New {
            self.count_appended(&header);
        }
        self.run_effects(outward, false);
        // An engine that writes synchronously reports no completion, which would set the timer.
        self.set_timer(sync_deadline);
        if let Some(ack_sample) = ack_sample {
            slot.put(ack_sample);
        }
        Ok((info, receiver))
    }

    #[inline]
    pub(super) fn count_appended(&self, header: &Header) {
        let bytes = header.size_bytes() as u64;
        self.add_uncheckpointed(bytes);
        self.metrics.produced_batches.one();
        self.metrics.produced_bytes.add(bytes);
        self.traffic[0].add(bytes);
        self.metrics.produced_records.add(u64::from(header.records_count.unsigned_abs()));
    }

    /// Like [`Partition::append`] for a batch that the log has already. Returns `None` for any other, and appends nothing.
    pub fn find_duplicate(
        self: &Arc<Self>,
        batch: CheckedBatch,
        acks: Acks,
        now: Now,
    ) -> Result<Option<(AppendInfo, Option<AckReceiver>)>, AppendError> {
        if !batch.header().is_idempotent() {
            return Ok(None);
        }
        let (sender, receiver) = (acks != Acks::None).then(oneshot::channel).unzip();
        let info = self.change_at(now, |driver, now| match driver.producers().check_sequence(batch.header()) {
            Ok(Verdict::New) | Err(_) => Ok(None),
            Ok(_) => driver.append_verified(batch, acks, None, sender, now).map(Some),
        });
        Ok(info.map_err(|why| self.refusal(why))?.map(|info| (info, receiver)))
    }

    /// Ends a producer's transaction. The receiver gets the result when the marker is committed. Call [`Partition::write`]
    /// afterwards. `epoch`: see [`AppendOptions::epoch`].
    pub fn append_marker(
        self: &Arc<Self>,
        request: &MarkerRequest,
        epoch: Option<LeaderEpoch>,
        now: Now,
    ) -> Result<(AppendInfo, Option<AckReceiver>), AppendError> {
        let (sender, receiver) = oneshot::channel();
        let info = self.change_at(now, |driver, now| {
            if epoch.is_some_and(|epoch| epoch != driver.status().epoch) {
                return Err(AppendError::NotLeader);
            }
            driver.append_marker(request, Some(sender), now)
        });
        let info = info.map_err(|why| self.refusal(why))?;
        self.add_uncheckpointed(HEADER_BYTES as u64);
        Ok((info, Some(receiver)))
    }

    /// Whether this replica has appended a producer's batch since it was opened. Takes no lock.
    pub fn has_been_produced_to(&self) -> bool {
        self.traffic[0].get() > 0
    }

    pub fn knows_producer(&self, producer: ProducerId) -> bool {
        lock(&self.driver).producers().epoch_of(producer).is_some()
    }

    /// Whether a transactional batch has a sequence number of a transaction that has ended.
    pub fn reuses_sequence(&self, header: &Header) -> bool {
        header.attributes.is_transactional()
            && matches!(
                lock(&self.driver).producers().check_sequence(header),
                Err(producers::Refused::SequenceReused { .. })
            )
    }

    /// The reason for the caller whose append was refused.
    pub(super) fn refusal(&self, why: AppendError) -> AppendError {
        if let AppendError::Log(Refused::Full) = why {
            self.report_no_space();
        }
        if self.is_closed() { AppendError::NotLeader } else { why }
    }

    /// Completes when the leader's own log has stored everything appended so far, as the topic's durability requires.
    /// The sender is dropped if this broker is not the leader.
    pub fn await_local_sync(self: &Arc<Self>) -> AckReceiver {
        let (sender, receiver) = oneshot::channel();
        self.change(|driver, now| driver.await_local_sync(sender, now));
        receiver
    }

    /// Writes the queued batches in this thread, unless another thread is writing them. Then processes the log's
    /// completions.
    pub fn write(self: &Arc<Self>) {
        self.ack_sampler.write_started();
        WRITING.with(|writing| writing.set(true));
        self.context.runtime.write(|| self.log.write_queued());
        WRITING.with(|writing| writing.set(false));
        self.drain();
    }
}
