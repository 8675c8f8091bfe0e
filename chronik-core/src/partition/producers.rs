//! Idempotent producers (KIP-98): tracks appended sequence numbers, so that a retried batch is stored only once.
//!
//! For each producer id, the epoch and the last five batches are kept. Five is the number of batches that Kafka's
//! clients may have in flight. A retry of one of these batches is a duplicate and is answered with its original offset.
//!
//! **Uncommitted batches may be truncated.** The producer's state must then return to what it was before them.
//! Therefore all uncommitted batches and the last committed one are kept, also if they are more than five. They
//! determine the next sequence number even if the log has already deleted the producer's older records.
//!
//! **Retries of older batches** are recognised if all sequence numbers from that batch on were appended here without a
//! gap. They are answered with DUPLICATE_SEQUENCE_NUMBER, which all clients treat as success. Clients do send such
//! retries. For example, five batches are in flight to a leader that becomes isolated; another replica with these
//! batches becomes leader and receives the next ones; then the requests for the first ones time out and are retried.
//! With an out-of-order error, Java's client would retry for ever, and librdkafka would renumber the records and store
//! them twice.
//!
//! **Transactions** (KIP-98, KIP-890). A producer's first transactional batch begins its transaction in the partition, and
//! the coordinator's marker ends it. Markers are kept like batches, since they can be truncated as well: then their
//! transactions are open again. The marker of a client with transactions V2 also begins a new producer epoch.
//!
//! **A transaction that has ended gets no retries.** When librdkafka aborts, it drops the batches that wait for a retry, and gives their
//! sequence numbers to the next ones. Such a batch looks like a duplicate, but has other records, so it is refused.
//!
//! Coordinators repeat markers until they are acknowledged, and each repetition is appended. It stores the epoch of a new
//! coordinator, whose predecessor may still have markers on the way: with V1 these look like the marker of the producer's
//! next transaction.
//!
//! A producer without state here, because it is new or its state has expired, may start at any sequence number. The
//! host makes two exceptions, so that a new producer's first batch is not overtaken. State
//! is only removed after a time ([`Producers::expire`]) or, for the longest inactive producers, when there are too many
//! producers. Only a copied producer with an open transaction is removed with its records ([`Producers::trimmed`]).
//!
//! **A marker does not tell which sequence number follows it.** Without transactions V2, the numbers continue across markers. So
//! if a replica knows only markers of a producer's epoch, and its log has deleted batches where the producer's may have been, the
//! producer is treated like one without state. If nothing was deleted there, its next batch must have sequence 0.

mod producer;

pub(super) use self::producer::steps;
pub use self::producer::{AppendedBatch, BATCHES_KEPT, BATCHES_KEPT_MAX, Ended, Producer};

use self::producer::SEQUENCES_APART_MAX;
use super::mirrored::is_copied;
use super::transactions::{AbortedTransactions, Transactions};
use crate::batch::{EndMarker, Header};
use crate::ids::{Offset, ProducerId};
use crate::time::Timestamp;
use std::collections::{BTreeMap, VecDeque};

/// How a batch relates to the batches that its producer has already appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The batch is new and must be appended.
    New,
    /// The batch was already appended, with these offsets.
    Duplicate(AppendedBatch),
    /// The batch was already appended at an unknown offset below `before`.
    Forgotten { before: Offset },
}

/// Why a producer's batch is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("the producer's epoch {sent} is older than {current}")]
    StaleEpoch { sent: i16, current: i16 },
    #[error("sequence {sent} does not follow {last}")]
    OutOfOrder { sent: i32, last: i32 },
    /// The coordinator has not confirmed that the partition belongs to the producer's transaction.
    #[error("the batch belongs to no open transaction")]
    NotInTransaction,
    #[error("the producer has an open transaction in this partition, and the batch does not belong to it")]
    OutsideTransaction,
    /// Another coordinator has taken over the producer's transactions.
    #[error("the transaction coordinator's epoch {sent} is older than {current}")]
    CoordinatorFenced { sent: i32, current: i32 },
    #[error(
        "sequence {sent} was used in a transaction that has ended, so the batch is not stored: abort the transaction, and \
         continue with a new producer epoch or a new producer"
    )]
    SequenceReused { sent: i32 },
    /// See [`crate::txn::resolution`].
    #[error("an unclean election has left a transaction of the producer open: retry when the leader has ended it")]
    Reopened,
}

/// All producers of a partition.
#[derive(Clone, Debug, Default, Eq)]
pub struct Producers {
    by_id: BTreeMap<ProducerId, Producer>,
    transactions: Transactions,
    deleted: Deleted,
}

/// Compares what a checkpoint stores.
impl PartialEq for Producers {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id && self.transactions == other.transactions
    }
}

/// Where the log lacks batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Deleted {
    /// The log starts after offset 0.
    has_prefix: bool,
    /// The offset of the last batch that stands for removed ones, since the log was opened.
    last_filler: Option<Offset>,
}

impl Deleted {
    /// Whether the producer may have written batches since its last known one that this replica has not seen.
    fn may_hide_batches_of(self, producer: &Producer) -> bool {
        match producer.batches.back() {
            Some(last) => self.last_filler.is_some_and(|at| at > last.last_offset),
            None => self.has_prefix || self.last_filler.is_some(),
        }
    }
}

/// A marker that a coordinator wants to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerRequest {
    pub producer: ProducerId,
    pub epoch: i16,
    pub marker: EndMarker,
    /// The level of `transaction.version` of the producer's client. From 2 on, each marker has a new producer epoch, so
    /// that late requests of earlier transactions are recognised.
    pub transaction_version: i8,
    /// The leader itself writes it, after it has [resolved](crate::txn::resolution) the transaction.
    pub resolves: bool,
}

impl Producers {
    /// Decides whether the batch may be appended. Changes nothing; [`Producers::record`] records appended batches.
    pub fn check_sequence(&self, header: &Header) -> Result<Verdict, Refused> {
        if !header.is_idempotent() {
            return Ok(Verdict::New);
        }
        let Some(known) = self.by_id.get(&header.producer_id) else {
            return Ok(Verdict::New);
        };
        let (sent, last) = (header.base_sequence, header.last_sequence());
        if header.producer_epoch < known.epoch {
            return Err(Refused::StaleEpoch { sent: header.producer_epoch, current: known.epoch });
        }
        if sent < 0 {
            // Written by a coordinator of this cluster. Clients cannot send it.
            return Ok(Verdict::New);
        }
        if header.producer_epoch > known.epoch {
            return if sent == 0 { Ok(Verdict::New) } else { Err(Refused::OutOfOrder { sent, last: -1 }) };
        }
        if header.attributes.is_transactional() && known.has_ended(sent) {
            return Err(Refused::SequenceReused { sent });
        }
        let same = |batch: &&AppendedBatch| (batch.first_sequence, batch.last_sequence) == (sent, last);
        if let Some(earlier) = known.of_this_epoch().find(same) {
            return Ok(Verdict::Duplicate(*earlier));
        }
        let latest = known.of_this_epoch().next_back();
        if let (Some(oldest), Some(latest)) = (known.of_this_epoch().next(), latest) {
            let back = |sequence| steps(sequence, latest.last_sequence);
            let was_appended = back(sent) < known.unbroken.min(SEQUENCES_APART_MAX) && back(last) <= back(sent);
            if was_appended && back(last) > back(oldest.first_sequence) {
                return Ok(Verdict::Forgotten { before: oldest.base_offset });
            }
        }
        match latest {
            Some(latest) if !latest.is_followed_by(sent) => {
                Err(Refused::OutOfOrder { sent, last: latest.last_sequence })
            }
            // A marker has begun this epoch.
            None if sent != 0 && !known.lacks_last_sequence() => Err(Refused::OutOfOrder { sent, last: -1 }),
            _ => Ok(Verdict::New),
        }
    }

    /// Whether the producer has an open transaction in this epoch.
    pub fn is_in_transaction(&self, producer: ProducerId, epoch: i16) -> bool {
        self.by_id.get(&producer).is_some_and(|known| known.open.is_some() && known.epoch == epoch)
    }

    /// The current epoch of a producer whose next sequence number is known. `None` if it may start at any number. The caller
    /// must then keep its first batch from being overtaken.
    pub fn epoch_of(&self, producer: ProducerId) -> Option<i16> {
        self.by_id.get(&producer).filter(|known| !known.lacks_last_sequence()).map(|known| known.epoch)
    }

    /// The time of the producer's batch that begins at `base_offset`, if that batch is still known.
    pub fn time_of(&self, producer: ProducerId, base_offset: Offset) -> Option<Timestamp> {
        let batch = self.by_id.get(&producer)?.batches.iter().find(|batch| batch.base_offset == base_offset)?;
        Some(batch.max_timestamp)
    }

    /// Checks whether a batch that passed [`Producers::check_sequence`] belongs to its producer's transaction.
    /// `is_verified`: the coordinator has confirmed that the partition was added to the transaction.
    pub fn check_transaction(&self, header: &Header, is_verified: bool) -> Result<(), Refused> {
        if !header.is_idempotent() {
            return Ok(());
        }
        if header.attributes.is_transactional() {
            let is_open = is_verified || self.is_in_transaction(header.producer_id, header.producer_epoch);
            return if is_open { Ok(()) } else { Err(Refused::NotInTransaction) };
        }
        // Usually there are none, which saves the lookup.
        let is_open = self.transactions.any_open()
            && self.by_id.get(&header.producer_id).is_some_and(|known| known.open.is_some());
        if is_open { Err(Refused::OutsideTransaction) } else { Ok(()) }
    }

    /// Checks whether a marker may be appended.
    pub fn check_marker(&self, request: &MarkerRequest) -> Result<(), Refused> {
        let Some(known) = self.by_id.get(&request.producer) else { return Ok(()) };
        let (sent, current) = (request.epoch, known.epoch);
        // With V2, only a repeated marker can have the current epoch, and the transaction has ended then. The greatest epoch
        // cannot be increased, and a transaction with it must be able to end.
        let may_be_current = request.transaction_version < 2 || sent == i16::MAX || known.open.is_none();
        if sent < current || (sent == current && !may_be_current) {
            return Err(Refused::StaleEpoch { sent, current });
        }
        let (sent, current) = (request.marker.coordinator_epoch, known.coordinator_epoch);
        if sent < current { Err(Refused::CoordinatorFenced { sent, current }) } else { Ok(()) }
    }

    /// Adds a batch to its producer's state, after it was appended or when it is read from the log. `marker` is the
    /// content of a transaction marker. Records below the high watermark are never truncated.
    pub fn record(&mut self, header: &Header, marker: Option<EndMarker>, seen: Timestamp, high_watermark: Offset) {
        if !header.is_idempotent() {
            if header.records_count == 0 {
                self.deleted.last_filler = Some(header.base_offset);
            }
            return;
        }
        if header.attributes.is_control() && marker.is_none() {
            return;
        }
        let producer = self.by_id.entry(header.producer_id).or_insert_with(|| Producer {
            epoch: header.producer_epoch,
            batches: VecDeque::with_capacity(BATCHES_KEPT + 1),
            unbroken: 0,
            last_seen: seen,
            open: None,
            coordinator_epoch: -1,
        });
        let mut batch = AppendedBatch {
            epoch: header.producer_epoch,
            first_sequence: header.base_sequence,
            // Batches of coordinators have no sequence numbers.
            last_sequence: if header.base_sequence < 0 { -1 } else { header.last_sequence() },
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            max_timestamp: header.max_timestamp,
            marker: None,
        };
        if let Some(marker) = marker {
            let first = producer.open.take();
            if let Some(first) = first {
                let (id, at) = (header.producer_id, header.base_offset);
                self.transactions.end(first, at, id, !marker.commits, high_watermark);
            }
            if header.producer_epoch != producer.epoch {
                producer.unbroken = 0;
            }
            let has_batches = || producer.with_sequences().any(|batch| batch.epoch == header.producer_epoch);
            if first.is_none() && self.deleted.may_hide_batches_of(producer) && !has_batches() {
                producer.unbroken = 1;
            }
            producer.coordinator_epoch = producer.coordinator_epoch.max(marker.coordinator_epoch);
            let is_marker = |last: &AppendedBatch| last.marker.is_some() && last.epoch == header.producer_epoch;
            if first.is_none() && producer.batches.back().is_some_and(is_marker) {
                // Nothing to return to after a truncation. If such markers were kept, they would replace the batches that
                // determine the next sequence number.
                producer.last_seen = producer.last_seen.max(seen);
                return;
            }
            batch.marker = Some(Ended { first });
        } else {
            let latest = producer.with_sequences().next_back();
            let follows = |latest: &AppendedBatch| {
                latest.epoch == header.producer_epoch && latest.is_followed_by(header.base_sequence)
            };
            if !latest.is_some_and(follows) {
                producer.unbroken = 0;
            }
            producer.unbroken = producer.unbroken.saturating_add(batch.sequences());
            if header.attributes.is_transactional() && producer.open.is_none() {
                producer.open = Some(header.base_offset);
                self.transactions.begin(header.base_offset, header.producer_id);
            }
        }
        producer.epoch = header.producer_epoch;
        producer.last_seen = producer.last_seen.max(seen);
        producer.batches.push_back(batch);
        producer.prune_batches(high_watermark);
    }

    /// Like [`Producers::record`], for batches that may already be included.
    pub fn record_again(
        &mut self,
        header: &Header,
        marker: Option<EndMarker>,
        seen: Timestamp,
        high_watermark: Offset,
    ) {
        let latest = self.by_id.get(&header.producer_id).and_then(|known| known.batches.back());
        if latest.is_none_or(|latest| latest.last_offset < header.base_offset) {
            self.record(header, marker, seen, high_watermark);
        }
    }

    /// All transactions below this offset have ended.
    pub fn last_stable_offset(&self, log_start: Offset, high_watermark: Offset) -> Offset {
        self.transactions.last_stable(log_start, high_watermark)
    }

    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// The first offset of the oldest open transaction, if its producer has appended nothing since `horizon`.
    pub fn idle_transaction(&self, horizon: Timestamp) -> Option<Offset> {
        let (first, producer) = self.transactions.open().next()?;
        (self.by_id.get(&producer)?.last_seen < horizon).then_some(first)
    }

    /// Records the start of the log, before its batches are added.
    pub(super) fn record_log_start(&mut self, start: Offset) {
        self.deleted.has_prefix = start > Offset::ZERO;
    }

    /// The records below `start` were deleted.
    pub fn trimmed(&mut self, start: Offset) {
        self.record_log_start(start);
        self.transactions.aborted.truncate_prefix(start);
        // The source of a mirror may have deleted the marker of a transaction with its records, before the marker was copied.
        // No coordinator repeats it here. If the transaction is still open at the source, its next batch begins it again.
        let is_deleted = |producer: &Producer| producer.batches.back().is_none_or(|last| last.last_offset < start);
        let mut ended = Vec::from_iter(self.transactions.open().take_while(|(first, _)| *first < start));
        ended.retain(|(_, id)| is_copied(*id) && self.by_id.get(id).is_some_and(is_deleted));
        for (first, id) in ended {
            self.by_id.remove(&id);
            self.transactions.forget(first);
        }
    }

    /// Compaction removes these markers of aborted transactions.
    pub fn forget_aborted(&mut self, markers: &[Offset]) {
        self.transactions.aborted.remove(markers);
    }

    /// Removes the batches that were kept because they were not committed.
    pub fn prune_batches(&mut self, high_watermark: Offset) {
        self.by_id.values_mut().for_each(|producer| producer.prune_batches(high_watermark));
    }

    /// The state of the producers that have appended records below `start`, as of that offset.
    #[must_use]
    pub fn before(&self, start: Offset) -> Self {
        let mut before = self.clone();
        before.by_id.retain(|_, producer| producer.cut(start));
        before.transactions.aborted = AbortedTransactions::default();
        before.restore_transactions();
        before
    }

    /// Determines the open transactions from the state of the producers.
    fn restore_transactions(&mut self) {
        let open = self.by_id.iter().filter_map(|(id, producer)| Some((producer.open?, *id)));
        let markers = self.by_id.values().flat_map(|producer| &producer.batches);
        let ended = markers.filter_map(|batch| Some((batch.marker?.first?, batch.base_offset)));
        self.transactions.restore(open, ended);
    }

    /// Adapts the state to a log that was truncated to `end` and committed up to `high_watermark`. Returns false if the
    /// log may contain batches of a producer that are missing here.
    pub fn cut(&mut self, end: Offset, high_watermark: Offset) -> bool {
        let mut all_known = true;
        self.by_id.retain(|_, producer| {
            let kept = producer.batches.len();
            let has_its_first = producer.batches.front().is_some_and(|it| (it.epoch, it.first_sequence) == (0, 0));
            // Reading the log again would not find deleted batches.
            let were_deleted = producer.lacks_last_sequence();
            let some_are_left = producer.cut(end) && (were_deleted || !producer.lacks_last_sequence());
            // A producer without remaining batches had none before `end`, unless older batches were already removed
            // from its state. A small count does not exclude that: an earlier truncation may have lowered it.
            let had_no_other =
                kept < BATCHES_KEPT_MAX && end >= high_watermark && (were_deleted || producer.unbroken == 0);
            all_known &= some_are_left || has_its_first || had_no_other;
            some_are_left
        });
        self.transactions.aborted.truncate_suffix(end);
        self.restore_transactions();
        all_known
    }

    /// Restores the state from a checkpoint.
    pub fn restore(producers: impl IntoIterator<Item = (ProducerId, Producer)>, aborted: AbortedTransactions) -> Self {
        let mut restored = Self { by_id: producers.into_iter().collect(), ..Self::default() };
        restored.transactions.aborted = aborted;
        restored.restore_transactions();
        restored
    }

    /// Sets when all producers were last seen.
    pub fn seen_at(&mut self, now: Timestamp) {
        self.by_id.values_mut().for_each(|producer| producer.last_seen = now);
    }

    /// Makes the idle time of all producers so much shorter.
    pub(super) fn shorten_idle_times(&mut self, ms: i64, now: Timestamp) {
        self.by_id.values_mut().for_each(|it| it.last_seen = Timestamp(it.last_seen.0.saturating_add(ms)).min(now));
    }

    /// Removes producers that were last seen before `horizon`, and the longest inactive ones beyond `count_max`, but none
    /// with an open transaction.
    pub fn expire(&mut self, horizon: Timestamp, count_max: usize) {
        self.by_id.retain(|_, producer| producer.last_seen >= horizon || producer.open.is_some());
        if let Some(surplus) = self.by_id.len().checked_sub(count_max).filter(|surplus| *surplus > 0) {
            let idle = self.by_id.iter().filter(|(_, producer)| producer.open.is_none());
            let mut by_age: Vec<_> = idle.map(|(id, producer)| (producer.last_seen, *id)).collect();
            by_age.sort_unstable();
            by_age.iter().take(surplus).for_each(|(_, id)| drop(self.by_id.remove(id)));
        }
    }

    /// Removes producers that were last seen before `horizon`, but none with an open transaction or an uncommitted batch.
    pub fn evict(&mut self, horizon: Timestamp, high_watermark: Offset) {
        let is_uncommitted =
            |producer: &Producer| producer.batches.back().is_some_and(|it| it.last_offset >= high_watermark);
        self.by_id.retain(|_, it| it.last_seen >= horizon || it.open.is_some() || is_uncommitted(it));
    }

    pub fn get(&self, producer: ProducerId) -> Option<&Producer> {
        self.by_id.get(&producer)
    }

    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &Producer)> {
        self.by_id.iter().map(|(id, producer)| (*id, producer))
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

#[cfg(test)]
mod tests;
