//! An only copy can lose records without an election. [`chronik_core::txn::resolution`] needs an unclean epoch, so the node asks the
//! controller for one if the loss concerns transactions. Until the metadata has it, the leader counts its present epoch as
//! unclean, and a coordinator waits.

use super::{Partition, PartitionTable};
use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::ShortenedLog;
use chronik_core::metadata::features::{RELEASE, RELEASE_0_6};
use chronik_core::names::TRANSACTION_STATE;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The logs, each with its leader epoch at the loss.
#[derive(Default)]
pub(super) struct UnrecordedLosses(Mutex<BTreeMap<LogId, LeaderEpoch>>);

impl UnrecordedLosses {
    fn has(&self, log: LogId, image: Option<&Image>) -> bool {
        let Some(lost_in) = lock(&self.0).get(&log).copied() else { return false };
        image.and_then(|it| it.partition(log.topic, log.partition)).is_some_and(|it| !it.was_unclean_since(lost_in))
    }
}

impl PartitionTable {
    /// The log may lack records. Call it before the replica leads.
    pub(crate) fn add_unrecorded_loss(&self, log: LogId, image: &Image) {
        let has_transactions = image.topic(TRANSACTION_STATE).is_some() && image.feature_level(RELEASE) >= RELEASE_0_6;
        let state = image.partition(log.topic, log.partition).filter(|state| state.is_only_copy(self.node()));
        if let Some(state) = state.filter(|_| has_transactions) {
            lock(&self.totals().unrecorded_losses.0).insert(log, state.leader_epoch);
        }
    }

    /// Records the losses that the start has found before it had the metadata.
    pub fn add_losses_of_start(&self, image: &Image) {
        let states = image
            .topic(TRANSACTION_STATE)
            .into_iter()
            .flat_map(|topic| (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition }));
        let is_short = |log: &LogId| {
            self.totals().watermarks.get(*log).and_then(|stored| self.is_short(*log, stored)) == Some(true)
        };
        states
            .filter(is_short)
            .chain(self.engines().disks.doubted())
            .for_each(|log| self.add_unrecorded_loss(log, image));
    }

    /// The losses that this node must report now.
    pub(super) fn unrecorded_losses(&self, image: &Image) -> Vec<ShortenedLog> {
        let mut all = lock(&self.totals().unrecorded_losses.0);
        let state = |log: &LogId| image.existing_or_soft_deleted(log.topic)?.partition(log.partition);
        all.retain(|log, lost_in| state(log).is_some_and(|state| !state.was_unclean_since(*lost_in)));
        let report = |log: &LogId| {
            let state = state(log).filter(|state| state.leader == Some(self.node()))?;
            Some(ShortenedLog { log: *log, leader_epoch: state.leader_epoch, is_whole: false, stored: None })
        };
        all.keys().filter_map(report).collect()
    }

    pub(super) fn with_unrecorded_loss(&self, log: LogId, mut role: RoleChange) -> RoleChange {
        if let Part::Lead { unclean_epoch, .. } = &mut role.part
            && self
                .totals()
                .unrecorded_losses
                .has(log, self.engines().owner.metadata().as_ref().map(|(_, image)| &**image))
        {
            *unclean_epoch = Some(role.epoch);
        }
        role
    }
}

impl Partition {
    pub fn has_unrecorded_loss(&self) -> bool {
        let metadata = self.totals().engines.get().and_then(|engines| engines.upgrade()?.owner.metadata());
        self.totals().unrecorded_losses.has(self.id(), metadata.as_ref().map(|(_, image)| &**image))
    }
}
