//! Carries out the effects of the driver.

use super::{Partition, Waiter};
use crate::partitions::send_budget::Resume;
use chronik_core::driver::HostEffect;
use chronik_core::driver::budget::Urgency;
use chronik_core::ids::NodeId;
use chronik_core::partition::follower::Offline;
use chronik_core::replication::{Message, Permit};
use chronik_core::wal::WalError;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The pause before a failed read for a follower is repeated.
const READ_PAUSE: Duration = Duration::from_millis(500);

impl Resume for Partition {
    fn resume(self: Arc<Self>, to: NodeId, urgency: Urgency, permit: Permit) {
        self.change(|driver, now| driver.resume_stream(to, urgency, permit, now));
    }
}

impl Partition {
    /// Queues messages for other nodes and returns the other effects. Called under the driver's lock, so that messages
    /// of successive changes keep their order.
    pub(super) fn send(&self, mut outward: Vec<HostEffect<Waiter>>) -> Vec<HostEffect<Waiter>> {
        let sends = |effect: &mut _| matches!(effect, HostEffect::Send { .. } | HostEffect::SendWithPermit { .. });
        for effect in outward.extract_if(.., sends) {
            match effect {
                HostEffect::SendWithPermit { to, message, permit } => {
                    if let Message::Records(records) = &message {
                        self.ack_sampler.sent(&records.batches);
                    }
                    self.context.channel.send_with_permit(to, self.id, message, permit);
                }
                HostEffect::Send { to, message } => self.context.channel.send(to, self.id, message),
                _ => {}
            }
        }
        outward
    }

    /// `wake`: the watchers are woken even if no effect requires it.
    pub(super) fn run_effects(self: &Arc<Self>, outward: Vec<HostEffect<Waiter>>, mut wake: bool) {
        for effect in outward {
            match effect {
                // The receiver is dropped if the client has disconnected.
                HostEffect::Acknowledge { key } => drop(key.send(Ok(()))),
                HostEffect::Abandon { key, why } => drop(key.send(Err(why))),
                HostEffect::WatermarkAdvanced { .. } => wake = true,
                HostEffect::NoSpace => self.report_no_space(),
                // Sent by [`Self::send`].
                HostEffect::Send { .. } | HostEffect::SendWithPermit { .. } => {}
                HostEffect::Cut(cut) => {
                    let partition = self.clone();
                    self.context.runtime.spawn(async move { partition.cut(cut).await });
                }
                HostEffect::Unreadable { offset, is_corrupt } => {
                    self.context.totals.damage.report(self.id, offset, is_corrupt);
                    self.context.totals.damage.record_waiting_follower(self.id);
                    if self.listed.retries_reads.swap(true, Ordering::SeqCst) {
                        continue;
                    }
                    let partition = self.clone();
                    self.context.runtime.spawn(async move {
                        partition.runtime().sleep(READ_PAUSE).await;
                        partition.listed.retries_reads.store(false, Ordering::SeqCst);
                        partition.change(|driver, now| driver.retry_reads(now));
                    });
                }
                HostEffect::FileSteps => {
                    let partition = self.clone();
                    self.context.runtime.spawn(async move { partition.run_file_steps().await });
                }
                HostEffect::Trim { upto } => {
                    let partition = self.clone();
                    self.context.runtime.spawn(async move {
                        if partition.trim_after_leader(upto).await.is_err() {
                            // The maintenance repeats it, and reports the reason.
                            partition.listed.record_failed_trim();
                        }
                    });
                }
                HostEffect::Failed { cause: WalError::Failed(_) | WalError::Closed } if self.log.is_superseded() => {
                    wake = true;
                    self.listed.list_as_offline();
                    tracing::info!(
                        topic = self.topic,
                        partition = self.id.partition,
                        "the partition waits for the upgrade of its storage plug-in"
                    );
                }
                HostEffect::Failed { cause } => {
                    wake = true;
                    let is_damaged = matches!(cause, WalError::Corrupt { .. });
                    if is_damaged {
                        self.health.set_damaged();
                    }
                    self.listed.list_as_offline();
                    let message = match is_damaged {
                        true => "the partition's log is damaged: this replica is offline",
                        false => {
                            "the partition's log failed: it takes no records until it has been checked and opened again"
                        }
                    };
                    tracing::error!(
                        topic = self.topic,
                        partition = self.id.partition,
                        error = &cause as &dyn std::error::Error,
                        "{message}"
                    );
                }
                // The topic was deleted, or the replica was moved to another broker.
                HostEffect::Offline(_) if self.is_closed() => wake = true,
                HostEffect::Offline(why @ Offline::Stale { .. }) => {
                    wake = true;
                    self.health.set_stale();
                    self.listed.list_as_offline();
                    tracing::warn!(
                        topic = self.topic,
                        partition = self.id.partition,
                        reason = %why,
                        "this replica of a compacted log may differ from its leader: it is filled again"
                    );
                }
                HostEffect::Offline(why) => {
                    wake = true;
                    self.could_not_follow.store(true, Ordering::Relaxed);
                    tracing::error!(
                        topic = self.topic,
                        partition = self.id.partition,
                        reason = %why,
                        "this replica cannot follow its leader"
                    );
                }
            }
        }
        if wake {
            self.wake_watchers();
            self.listed.list_watermark();
        }
    }

    /// See [`crate::engines::Engines::unless_disk_fails`].
    pub async fn unless_disk_fails<T>(&self, work: impl Future<Output = T>) -> Result<T, WalError> {
        let work = std::pin::pin!(work);
        match self.totals().engines() {
            Some(engines) => engines.unless_disk_fails(self.id, work).await,
            None => Ok(work.await),
        }
    }

    pub(super) fn report_no_space(&self) {
        self.listed.list_as_refusing();
        if self
            .totals()
            .engines()
            .is_none_or(|engines| engines.record_refusal(self.id, self.context.runtime.monotonic()))
        {
            self.context.no_space.notify_one();
        }
    }
}
