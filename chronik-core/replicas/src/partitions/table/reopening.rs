//! Reopens failed logs, and logs that could not be opened, without a restart.
//!
//! The cause may disappear: a full disk, an exceeded quota, a lack of file descriptors, a detached device. So each such
//! log is retried after a pause that grows (see [`super::offline_replicas`]). Its engine verifies the stored data, and
//! [`chronik_core::driver::reopening`] decides how the replica continues.
//!
//! A log that has failed as damaged or stale is retried only while its partition has no leader.
//! It is replaced when another replica is an intact leader and this one is neither in sync nor
//! eligible.

use super::opening::{Opened, Opening, open_existing};
use super::{Assignment, OPENING_MAX, OpenError, PartitionTable};
use crate::engines::checkpoints::Saved;
use crate::engines::{Engines, LogError};
use crate::metadata::MetadataLog;
use crate::partitions::future_logs::Patches;
use crate::partitions::lost_records;
use chronik_core::driver::Part;
use chronik_core::driver::reopening::{ConfirmedState, Others, Resumed};
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::metadata::controller;
use chronik_core::pending::Pending;
use chronik_core::time::Timestamp;
use chronik_core::wal::{EngineError, Survives, Wal, WalError};
use chronik_runtime::lock;
use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// How often the table is checked for such logs. This costs almost nothing if there are none.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after new leader epochs could not be written.
const EPOCHS_PAUSE: Duration = Duration::from_secs(3);

/// The failed log of a replica, and what the replica had promised.
pub struct Reopen {
    log: Arc<dyn Wal>,
    promised: ConfirmedState,
    others: Others,
}

impl Reopen {
    /// Opens the log and determines how the replica continues.
    pub(super) async fn open(
        mut self,
        engines: &Engines,
        wanted: Assignment,
        now: Timestamp,
    ) -> Result<Opened, OpenError> {
        // Such an engine has no logs after its process has ended.
        let is_volatile = engines.registry.stored(&wanted.storage).is_some_and(|it| it.survives == Survives::Nothing);
        let may_create = wanted.may_create && (is_volatile || engines.absent.is_given_up(wanted.id));
        let reports_loss = self.others == Others::None && !is_volatile && !engines.absent.is_given_up(wanted.id);
        let existing = Assignment { may_create, ..wanted.clone() };
        let mut opened = open_existing(engines, existing.clone(), now).await?;
        if Arc::ptr_eq(&opened.log, &self.log) {
            // The log works, and only its replica had stopped using it. Close the log first, so that pending operations
            // end before another replica uses it.
            let _closed = Pending::start(|done| self.log.close(done)).await;
            opened = open_existing(engines, existing, now).await?;
        }
        let (topic, index, end) = (wanted.topic.clone(), wanted.id.partition, opened.recovered.log.end);
        if is_volatile && end == Offset::ZERO {
            // A new leader may hold committed records above its own high watermark.
            self.promised.end = self.promised.end.max(self.log.state().written_end);
        }
        let promised = self.promised.end;
        let confirmed_end = promised.max(opened.recovered.checkpoint.high_watermark);
        let resumed = self.promised.resume(opened.recovered, wanted.role_change.clone(), self.others);
        let Some(Resumed { recovered, first, offline_until, lost_from }) = resumed else {
            return Err(OpenError::Lost { topic, index });
        };
        if let Some(from) = lost_from {
            if reports_loss {
                opened.lost = lost_records::with_stored(&*opened.log, from..promised).await;
            }
            // The stored checkpoint has a higher watermark, and would report the loss again at the next start.
            let saved = Saved { log: &*opened.log, of: Some((engines, wanted.id)) }
                .store(&recovered.checkpoint, Vec::new())
                .await;
            saved.map_err(|source| OpenError::Log { topic: topic.clone(), index, source })?;
        }
        match lost_from {
            None => tracing::info!(topic, partition = index, log_end = end.0, "the log was checked and is open again"),
            Some(_) => tracing::error!(
                topic,
                partition = index,
                log_end = end.0,
                promised_end = promised.0,
                "the log is open again without records that were acknowledged: {} has lost them",
                if is_volatile { "its storage engine" } else { "the disk" }
            ),
        }
        let wanted = Assignment { role_change: first, ..wanted };
        Ok(Opened { wanted, recovered, offline_until, confirmed_end, ..opened })
    }
}

impl OpenError {
    /// Whether a retry may succeed.
    fn is_retriable(&self) -> bool {
        match self {
            Self::Engine { source: LogError::Engine(why), .. } => {
                matches!(why, EngineError::Io { .. } | EngineError::Full)
            }
            Self::Engine { source: LogError::DiskOffline(_), .. } => true,
            Self::Log { source, .. } => !matches!(source, WalError::Corrupt { .. }),
            Self::Engine { .. } | Self::NotBatches { .. } | Self::Lost { .. } | Self::Missing { .. } => false,
        }
    }
}

impl PartitionTable {
    pub(super) fn record_failure(&self, id: LogId, failure: &OpenError) {
        let open = self.get(id.topic, id.partition);
        let is_only_copy = self.assignments.with(id, |wanted| wanted.is_only_copy) == Some(true);
        // The repair reports damaged records.
        let is_refused = !failure.is_retriable() && !matches!(failure, OpenError::Log { .. });
        if open.is_some() && is_only_copy && is_refused {
            self.offline_replicas.add_refused(id, failure.as_refusal());
        }
        match open {
            None => self.offline_replicas.add_unopened(id, (!failure.is_retriable()).then(|| failure.as_refusal())),
            Some(open) if failure.is_damage() && !matches!(failure, OpenError::Lost { .. }) => {
                open.health.set_damaged()
            }
            Some(_) => {}
        }
        if let OpenError::Log { source: WalError::Corrupt { offset }, .. } = failure {
            self.totals().damage.report(id, *offset, true);
        }
        let storage_at_start = self.assignments.get(id).filter(|it| !it.may_create).map(|it| it.storage);
        self.offline_replicas.record_failure(id, failure, storage_at_start);
    }

    /// Lets replicas notice that the process of their engine has ended, and retries at once the logs of engines that are back.
    async fn follow_engines(&self) {
        let changes = self.engines.registry.take_changes();
        if changes.restarted.is_empty() && !changes.has_new_engine {
            return;
        }
        // Logs that are being opened may belong to the process that has ended.
        let _guard = self.assigning.lock().await;
        for Assignment { id, storage, .. } in self.assignments.filter(|_| true) {
            let engine = self.engines.paired_log(id).map_or(storage, |log| log.serving().engine);
            let has_restarted = changes.restarted.contains(&engine);
            if changes.has_new_engine {
                self.offline_replicas.retry_now(id);
            } else if has_restarted {
                self.offline_replicas.end_pause(id);
            }
            if has_restarted && self.engines.waits_for_disk(id) {
                // Its read errors are no longer a demotion reason for the whole node.
                self.totals().damage.forget(id);
            }
            if let Some(partition) = self.get(id.topic, id.partition).filter(|it| has_restarted && !it.has_failed()) {
                self.runtime().spawn(async move { partition.check_log().await });
            }
        }
    }

    /// Replaces the damaged log of an open replica: see [`crate::partitions::future_logs`].
    pub async fn rebuild(&self, id: LogId, patches: Patches) -> Result<(), String> {
        const INTERRUPTED: &str = "the replica has changed while its log was being rebuilt";
        let result = {
            // No later assignment is applied before this one.
            let _in_order = lock(&self.backlog);
            let wanted = self.assignments.get(id).ok_or(INTERRUPTED)?;
            let partition = self.get(id.topic, id.partition).ok_or(INTERRUPTED)?;
            self.future_logs.rebuild(&wanted, &partition, patches)
        };
        result.await.map_err(|_| INTERRUPTED)?
    }

    /// How to open a failed or unopened log; `None` if nothing can be done now.
    fn opening(&self, id: LogId) -> Option<(Assignment, Opening)> {
        let wanted = self.assignments.get(id)?;
        let is_replaced = self.offline_replicas.is_replaced(&wanted);
        let is_loss_known = self.is_loss_known(&wanted);
        let Some(open) = self.get(id.topic, id.partition) else {
            if is_loss_known && !is_replaced {
                return Some((wanted, Opening::Shortened));
            }
            let is_permanent = self.offline_replicas.is_unusable(id)?;
            return (!is_permanent || is_replaced).then_some((wanted, Opening::Existing));
        };
        if !open.has_failed() || open.is_closed() {
            return None;
        }
        let others = match (wanted.is_only_copy, is_replaced || is_loss_known) {
            (true, _) => Others::None,
            (false, true) => Others::Replace,
            (false, false) => Others::DependOnIt,
        };
        if others == Others::DependOnIt && self.offline_replicas.is_lacking(id) {
            return None;
        }
        // Without another leader, its intact records are better than none.
        let has_no_leader = matches!(wanted.role_change.part, Part::Follow { leader: None, .. });
        if open.health.needs_refill() && others != Others::None && !has_no_leader {
            return (is_replaced && !self.totals().damage.holds(id)).then_some((wanted, Opening::Replace));
        }
        let reopen = Reopen { log: open.log().clone(), promised: open.promised(), others };
        Some((wanted, Opening::Reopen(reopen)))
    }

    /// Reopens the logs that are due. Returns the number of attempts, and the failures.
    pub async fn reopen(&self) -> (usize, Vec<OpenError>) {
        let now = self.context.runtime.monotonic();
        let mut due = self.offline_replicas.unopened();
        due.extend(
            self.may_be_offline().iter().filter(|partition| partition.has_failed()).map(|partition| partition.id()),
        );
        due.retain(|id| self.offline_replicas.is_due(*id, now));
        due.retain(|id| !self.engines.waits_for_disk(*id));
        let (mut attempts, mut failures) = (0, Vec::new());
        for round in due.chunks(OPENING_MAX) {
            let _guard = self.assigning.lock().await;
            let _claim = self.claim(round);
            let opening: Vec<_> = round.iter().filter_map(|id| self.opening(*id)).collect();
            attempts += opening.len();
            failures.extend(self.open(opening).await);
        }
        (attempts, failures)
    }

    /// Replicas that need a new leader epoch before they can have a role again, with their current epoch.
    fn awaiting_epochs(&self) -> Vec<(LogId, LeaderEpoch)> {
        let awaits = |partition: Arc<super::Partition>| Some((partition.id(), partition.awaits_epoch_after()?));
        self.may_be_offline().into_iter().filter_map(awaits).collect()
    }
}

/// Reopens logs, forever. `alone` is the metadata of a single broker, which starts new leader epochs by itself. In a
/// cluster the controller does, once a heartbeat reports the offline replicas.
pub async fn run(table: Arc<PartitionTable>, alone: Option<MetadataLog>) {
    let runtime = table.runtime().clone();
    let mut epochs_at = runtime.monotonic();
    loop {
        runtime.sleep(CHECK_INTERVAL).await;
        table.follow_engines().await;
        let (tried, failures) = table.reopen().await;
        if let Some(first) = failures.first() {
            tracing::warn!(
                error = first as &dyn Error,
                "{} of {tried} logs that are offline could not be opened: they are tried again; the first of them",
                failures.len()
            );
        }
        let Some(metadata) = &alone else { continue };
        let (awaiting, shortened) = (table.awaiting_epochs(), table.unrecorded_losses(&metadata.image()));
        if awaiting.is_empty() && shortened.is_empty() || runtime.monotonic() < epochs_at {
            continue;
        }
        let node = metadata.node();
        let begun = metadata.propose_infallible::<_, Infallible>(move |image| match image.broker(node) {
            Some(own) if !shortened.is_empty() => controller::record_shortened_logs(image, node, own.epoch, &shortened),
            _ => controller::start_leader_epochs(image, node, &awaiting),
        });
        if let Err(why) = begun.await {
            tracing::warn!(%why, "no new leader epochs can be written: reopened partitions wait for them");
            epochs_at = runtime.monotonic() + EPOCHS_PAUSE;
        }
    }
}
