//! An only copy that has lost the end of its log continues after its former end. If new records got the lost offsets, groups
//! would skip them.
//!
//! The former end is known from the log's checkpoint, from the node's stored high watermarks, or from the replica that
//! has failed. Fillers take the lost offsets before the replica leads. They get a leader epoch that has no records yet,
//! so that no stale copy and no new replica takes its own records for them. Until such an epoch begins, the replica has
//! no leading role. Then its log is opened again.

use super::opening::{Opened, append_durably};
use super::{Assignment, OpenError, PartitionTable};
use crate::partitions::lost_records;
use chronik_core::driver::Part;
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::metadata::log_comparison::LogEnd;
use chronik_core::partition::leader::Durability;
use chronik_core::partition::recovery::Recovering;
use chronik_core::partition::watermark::StoredWatermark;
use chronik_core::repair::giving_up::lost_end;
use chronik_core::time::Timestamp;

/// The end that a log must reach before its replica leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct FormerEnd {
    offset: Offset,
    /// The lost records have this epoch at most.
    pub epoch: LeaderEpoch,
}

/// What the table knows about the end of a log before it is opened.
pub(super) struct KnownEnd {
    former: Option<FormerEnd>,
    stored: Option<StoredWatermark>,
    /// An inventory has named the loss.
    is_given_up: bool,
}

pub(super) fn leads(wanted: &Assignment) -> bool {
    matches!(wanted.role_change.part, Part::Lead { .. })
}

impl KnownEnd {
    /// Fills the lost offsets of an only copy, or sets [`Opened::former_end`] if that must wait for a new epoch.
    pub async fn reach(self, mut opened: Opened, now: Timestamp) -> Result<Opened, OpenError> {
        let (wanted, log, recovered) = (&opened.wanted, &opened.log, &opened.recovered);
        let (end, epoch) = (recovered.log.end, wanted.role_change.epoch);
        let found = LogEnd { last_epoch: recovered.latest_epoch(), offset: end };
        let stored = self.stored.filter(|stored| found.lacks(*stored)).map_or(end, |stored| stored.offset);
        let reported = self.former.map_or(opened.confirmed_end, |former| former.offset.max(opened.confirmed_end));
        let known = reported.max(recovered.checkpoint.high_watermark);
        let offset = known.max(stored);
        if offset <= end || !wanted.can_give_up_end() {
            return Ok(opened);
        }
        // Without syncs, a power cut is expected to lose records.
        if known < stored && !self.is_given_up && wanted.role_change.durability == Durability::Fsync {
            opened.lost = lost_records::with_stored(&**log, end..stored).await;
        }
        // A log that ends below its uploads begins again after them.
        if wanted.tier.is_some_and(|tier| tier.head.end > end) {
            return Ok(opened);
        }
        if !leads(wanted) || self.former.is_some_and(|former| epoch <= former.epoch) {
            return Ok(Opened { former_end: Some(FormerEnd { offset, epoch }), ..opened });
        }
        let (topic, index) = (&wanted.topic, wanted.id.partition);
        let batches = lost_end(recovered, offset, epoch, now);
        let appended = append_durably(&**log, &batches).await;
        appended.map_err(|source| OpenError::Log { topic: topic.clone(), index, source })?;
        tracing::warn!(
            topic,
            partition = index,
            "the only copy has lost the offsets from {end} to {}. Consumers skip them, and new records get later ones. \
             Transactions that were open before them are aborted",
            offset + -1
        );
        opened.aborted.extend(recovered.checkpoint.producers.transactions().open());
        let mut recovering = Recovering::new(log.state(), Some(&recovered.checkpoint.encode()));
        batches.iter().for_each(|batch| recovering.replay(batch));
        Ok(Opened { recovered: recovering.finish(now), ..opened })
    }
}

impl PartitionTable {
    pub(super) fn known_end(&self, id: LogId) -> KnownEnd {
        let former = self.offline_replicas.former_end(id);
        KnownEnd { former, stored: self.totals().watermarks.get(id), is_given_up: self.engines.absent.is_given_up(id) }
    }
}
