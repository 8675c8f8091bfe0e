//! What [`crate::partitions::disks`] and [`crate::partitions::quarantine`] need of the table.

use super::backlog::report;
use super::opening::Opening;
use super::{Assignment, PartitionTable};
use crate::engines::copies::Copies;
use crate::engines::quarantine::Folder;
use crate::engines::stale_copies::Relocation;
use crate::engines::{LogError, Unsynced};
use chronik_core::causes::with_causes;
use chronik_core::copies::LogLocation;
use chronik_core::copies::choice::Replica;
use chronik_core::disks::Number;
use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::pending::Pending;
use chronik_core::wal::{OpenMode, OpenOptions, Wal};
use chronik_runtime::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl PartitionTable {
    /// Whether the replica's log has failed, or could not be opened.
    pub(in crate::partitions) fn is_out_of_service(&self, id: LogId) -> bool {
        let is_unopened = self.offline_replicas.is_unopened(id);
        is_unopened || self.get(id.topic, id.partition).is_some_and(|partition| partition.has_failed())
    }

    /// Like [`Self::offline`], with the replicas that a full disk stops while another node is in sync. They stay open,
    /// so that their retention still frees space. It also has the logs of deleted topics that lack their disks, so that
    /// a restore does not count on them.
    pub fn offline_or_full(&self, image: &Image) -> Vec<LogId> {
        let mut logs = self.offline();
        let refusing = self.engines.disks.state().map(|state| Vec::from_iter(state.refusing.keys().copied()));
        let node = self.context.node;
        let has_successor =
            |id: &LogId| image.replica_of(node, *id).is_some_and(|state| state.isr.iter().any(|other| *other != node));
        logs.extend(refusing.into_iter().flatten().filter(has_successor));
        if self.engines.disks.state().is_some() {
            logs.extend(self.soft_deleted.logs().into_iter().filter(|id| self.engines.disks.lacks_disk(*id)));
        }
        logs.sort_unstable();
        logs.dedup();
        logs
    }

    /// The logs that the next heartbeat reports as offline.
    pub fn report_offline(&self, image: &Image) -> Vec<LogId> {
        let offline = self.offline_or_full(image);
        self.offline_replicas.report(offline)
    }

    /// Whether the log of a deleted topic is known to be missing, or lacks its disk.
    pub fn lacks_soft_deleted_log(&self, id: LogId) -> bool {
        self.soft_deleted.is_missing(id) || self.engines.disks.lacks_disk(id)
    }

    /// Lets a replica of an offline disk continue on these, if nothing depends on its records or they are given up.
    pub(in crate::partitions) async fn refill(&self, id: LogId, disks: Vec<Number>, is_given_up: bool) {
        let choose = |wanted: &Assignment| {
            let is_allowed = if wanted.is_only_copy { is_given_up } else { self.offline_replicas.is_replaced(wanted) };
            let next_epoch = LeaderEpoch(wanted.role_change.epoch.0.saturating_add(1));
            let why = if wanted.is_only_copy { Relocation::GivenUp(next_epoch) } else { Relocation::Refill };
            (is_allowed && self.is_out_of_service(id)).then_some(why)
        };
        self.relocate(id, disks, choose, "the replica continues without its offline disk").await;
    }

    /// Lets a stale copy serve an only copy that was given up, or a partition that still has no leader in this epoch.
    pub(in crate::partitions) async fn promote(
        &self,
        id: LogId,
        (disk, start): (Number, Offset),
        replica: &Replica,
    ) -> Result<(), LogError> {
        Copies::of(&self.engines, id).prepare(&LogLocation::Disk(disk), start).await?;
        if replica.is_only_copy {
            self.refill(id, vec![disk], true).await;
            return Ok(());
        }
        let choose =
            |wanted: &Assignment| (wanted.role_change.epoch == replica.leader_epoch).then_some(Relocation::Promotion);
        self.relocate(id, vec![disk], choose, "a stale copy was promoted, and takes part in the election").await;
        Ok(())
    }

    /// Lets a replica with a promoted log follow another leader, with its log on these disks.
    pub(in crate::partitions) async fn end_promotion(&self, id: LogId, disks: Vec<Number>) {
        let choose =
            |_: &Assignment| self.engines.disks.state()?.locations.promoted_from(id).map(|_| Relocation::Refill);
        self.relocate(id, disks, choose, "another node leads, so the promotion of a stale copy has ended").await;
    }

    /// Lets the promoted log of a replica stay.
    pub(in crate::partitions) fn confirm_promotion(&self, id: LogId) {
        if let Some(mut state) = self.engines.disks.state() {
            state.locations.change(id, |entry| entry.promoted_from = None);
        }
    }

    /// The role with what only this node knows. A promoted log may lead, but follows no leader: it may have missed the deletion
    /// of keys.
    pub(super) fn unless_promoted(&self, id: LogId, mut role: RoleChange) -> RoleChange {
        if self.engines.disks.state().is_some_and(|state| state.locations.promoted_from(id).is_some()) {
            match &mut role.part {
                Part::Follow { leader, .. } => *leader = None,
                Part::Lead { .. } => self.confirm_promotion(id),
            }
        }
        self.with_unrecorded_loss(id, role)
    }

    /// Closes the replica, and lets it be opened on these disks. `choose` may refuse that for its latest assignment.
    async fn relocate(
        &self,
        id: LogId,
        disks: Vec<Number>,
        choose: impl FnOnce(&Assignment) -> Option<Relocation>,
        message: &str,
    ) {
        let _guard = self.assigning.lock().await;
        let _claim = self.claim(&[id]);
        let (wanted, why) = {
            // No role is applied between the choice and the removal.
            let _in_order = lock(&self.backlog);
            let Some(wanted) = self.assignments.get(id) else { return };
            let Some(why) = choose(&wanted).filter(|_| !self.is_stopping.load(Ordering::Relaxed)) else { return };
            // A failed only copy stays until its log is reopened, since it must not lead again in the same epoch.
            if !wanted.is_only_copy {
                // A replica that is listed as offline would miss the election.
                if why == Relocation::Refill {
                    self.offline_replicas.begin_refill(id);
                } else {
                    self.offline_replicas.forget_retries(id);
                }
                self.remove(id);
            }
            (wanted, why)
        };
        self.totals().damage.forget(id);
        // If its topic was restored, the new log need not reach as far as the soft-deleted one.
        self.soft_deleted.forget(id);
        Copies::of(&self.engines, id).relocate(disks, why).await;
        tracing::warn!(topic = wanted.topic, partition = id.partition, "{message}");
        self.offline_replicas.retry_now(id);
        if why == Relocation::Promotion {
            report(self.open(vec![(wanted, Opening::Existing)]).await);
        }
    }

    /// Lets a stale log serve again in place of its incomplete replacement, if that `is_due` and the partition still has
    /// no leader.
    pub(in crate::partitions) async fn put_back(
        &self,
        folder: &Folder,
        is_due: impl FnOnce() -> bool,
    ) -> Result<(), LogError> {
        let (id, _guard) = (folder.name.log, self.assigning.lock().await);
        let _claim = self.claim(&[id]);
        let wanted = {
            // No role is applied between the choice and the removal.
            let _in_order = lock(&self.backlog);
            let may_put_back = |wanted: &Assignment| {
                matches!(wanted.role_change.part, Part::Follow { leader: None, .. })
                    && wanted.storage == BUILT_IN
                    && wanted.second_engine.is_none()
                    && !self.is_stopping.load(Ordering::Relaxed)
            };
            let wanted = self.assignments.get(id);
            let Some(wanted) = wanted.filter(|wanted| may_put_back(wanted) && is_due()) else { return Ok(()) };
            self.offline_replicas.forget_retries(id);
            self.remove(id);
            wanted
        };
        self.totals().damage.forget(id);
        let outcome = Copies::of(&self.engines, id).put_back(&wanted.storage, folder).await;
        if outcome.is_ok() {
            let message =
                "the partition has lost its leader before this replica was filled: its former log serves again";
            tracing::warn!(topic = wanted.topic, partition = id.partition, "{message}");
        }
        report(self.open(vec![(wanted, Opening::Existing)]).await);
        outcome
    }

    /// Starts the task that moves an open replica, unless it runs.
    pub(crate) fn follow_move(&self, id: LogId) {
        let _in_order = lock(&self.backlog);
        let wanted = self.assignments.get(id);
        if let Some((wanted, partition)) = wanted.zip(self.get(id.topic, id.partition)) {
            self.future_logs.assign(&wanted, &partition);
        }
    }

    /// The same for a deleted topic, whose log is open only for its move. Takes and returns that log. `None`: the move has ended.
    pub(crate) async fn follow_soft_deleted_move(
        &self,
        id: LogId,
        image: &Image,
        open: Option<Arc<dyn Wal>>,
    ) -> Result<Option<Arc<dyn Wal>>, String> {
        let _guard = self.assigning.lock().await;
        // A restored replica has taken the log over, or the log was deleted.
        let is_free = !self.assignments.contains(id) && !self.is_stopping.load(Ordering::Relaxed);
        let Some((soft_deleted, topic)) =
            self.soft_deleted.get(id).zip(image.soft_deleted_topic(id.topic)).filter(|_| is_free)
        else {
            return Ok(None);
        };
        soft_deleted.settle(&self.engines, id, self.runtime().wall()).await;
        let config = &topic.config;
        // Former logs are compared with the open log.
        if self.engines.is_settled(id, &config.storage) && Copies::of(&self.engines, id).former().is_empty() {
            if let Some(log) = open {
                let _is_checked_at_a_restore = Pending::start(|done| log.close(done)).await;
                self.engines.release(id);
            }
            return Ok(None);
        }
        let log = match open.filter(|_| self.engines.paired_log(id).is_some_and(|log| !log.is_retired())) {
            Some(log) => log,
            None => {
                let options = OpenOptions { mode: OpenMode::Existing, segment_bytes: config.segment_bytes };
                let opened = self.engines.open(&config.storage, None, id, options, Unsynced::BeforeOpening).await;
                opened.map_err(|why| with_causes(&why))?
            }
        };
        self.future_logs.assign_soft_deleted(id, topic);
        Ok(Some(log))
    }
}
