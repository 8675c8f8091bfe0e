//! The transactions that were open at an unclean election. See [`crate::txn::resolution`].

use super::{Leader, Refused};
use crate::ids::{LeaderEpoch, Offset, ProducerId};
use crate::partition::mirrored::is_copied;
use crate::partition::producers;

impl<K> Leader<K> {
    /// See [`crate::driver::Part::Lead`].
    #[must_use]
    pub fn with_unclean_epoch(self, unclean_epoch: Option<LeaderEpoch>) -> Self {
        Self { unclean_epoch, ..self }
    }

    pub fn unclean_epoch(&self) -> Option<LeaderEpoch> {
        self.unclean_epoch
    }

    /// The open transactions that this cluster may end, with their first offsets. Those of a mirror's source end there.
    pub fn own_transactions(&self) -> impl Iterator<Item = (Offset, ProducerId)> {
        self.producers.transactions().open().filter(|(_, producer)| self.is_own(*producer))
    }

    fn is_own(&self, producer: ProducerId) -> bool {
        self.ends_transactions() && !is_copied(producer)
    }

    /// Whether the producer has an open transaction whose marker may be lost.
    pub fn is_reopened(&self, producer: ProducerId) -> bool {
        self.unclean_epoch.is_some()
            && self.is_own(producer)
            && (self.producers.get(producer).and_then(|known| known.open))
                .is_some_and(|first| self.epochs.at(first.max(self.log_start)) < self.unclean_epoch)
    }

    #[inline]
    pub(super) fn check_not_reopened(&self, producer: ProducerId) -> Result<(), Refused> {
        if self.is_reopened(producer) { Err(producers::Refused::Reopened.into()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests;
