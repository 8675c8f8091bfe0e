//! The copies that other replicas have of a damaged range. They travel as operations, on the connection for metadata.

use super::Repairs;
use crate::engines::is_incomplete;
use crate::partitions::inspecting::Stored;
use chronik_client::operations::ReadCopy;
use chronik_client::operations::repair::{Offer, Position};
use chronik_core::batch::{Batch, batches};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::requests::FORWARD_BYTES_MAX;
use chronik_core::partition::epochs::Epochs;
use chronik_core::payload::Payload;
use chronik_core::repair::{last_resort, usable};
use chronik_core::wal::repair::{Damage, Inspected, Remains};
use chronik_core::wal::{Cause, Wal, WalError};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How long a node checks records for one request, and how long its answer may take.
const CHECK_FOR: Duration = Duration::from_secs(1);
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// With Base64, this fits into an answer. A log with a larger damaged batch is filled again.
const RECORDS_BYTES_MAX: usize = FORWARD_BYTES_MAX / 3 * 2;

pub(crate) async fn offer(repairs: &Repairs, ReadCopy { from, upto }: ReadCopy) -> Result<Offer, WalError> {
    let stored = Stored::of(repairs, from.log()).ok_or(WalError::Closed)?;
    let (state, until) = (stored.log.state(), repairs.runtime.monotonic() + CHECK_FOR);
    let (mut offer, mut left) = (Offer::default(), Offset(from.offset)..upto.map_or(state.written_end, Offset));
    while let Some(piece) = stored.next(&mut left).await? {
        match piece {
            Inspected::Damaged(damage) => {
                repairs.list().report(stored.id, damage.offsets.start, damage.remains != Remains::Unreadable);
                (offer.is_damaged, offer.is_unreadable) = (true, damage.remains == Remains::Unreadable);
            }
            Inspected::Intact(_) if upto.is_none() && repairs.runtime.monotonic() < until => continue,
            Inspected::Intact(_) if upto.is_none() => {}
            Inspected::Intact(chunk) if chunk.bytes.len() <= RECORDS_BYTES_MAX => {
                offer.set_records(&chunk.bytes.to_bytes())
            }
            Inspected::Intact(_) => return Err(WalError::Io(Cause::new("a batch is too large to be sent"))),
        }
        offer.next = Some(left.start.0);
        break;
    }
    // After the read, since both may have changed meanwhile.
    Ok(Offer {
        log_start: stored.log.state().start.0,
        compacted_to: stored.compacted_to().await?.map(|it| it.0),
        ..offer
    })
}

/// Lets this node or another one check its whole log. `false` if it does not answer, or once `is_needed` is false.
pub(super) async fn has_intact_log(repairs: &Repairs, node: NodeId, log: LogId, is_needed: impl Fn() -> bool) -> bool {
    let mut from = Offset::ZERO;
    while is_needed() {
        let request = ReadCopy { from: Position::new(log, from), upto: None };
        let answer = if node == repairs.node {
            offer(repairs, request).await.ok()
        } else {
            repairs.peers.operate(node, &request, ANSWER_WITHIN).await
        };
        let Some(Offer { is_damaged: false, next, .. }) = answer else { return false };
        let Some(next) = next else { return true };
        from = Offset(next);
    }
    false
}

/// What there is for the beginning of a damaged range.
pub(super) enum Found {
    /// At least one.
    Batches(Vec<Batch>),
    /// Nothing below this offset.
    Nothing(Offset),
}

/// The other replicas of a partition, during one attempt.
pub(super) struct Sources<'a> {
    pub repairs: &'a Repairs,
    pub own: &'a Stored,
    pub nodes: Vec<NodeId>,
    /// The logs of this replica in other engines, from a move.
    pub moved: Vec<Arc<dyn Wal>>,
    /// `None` if the replica is not open.
    pub epochs: Option<Epochs>,
    /// How far any log of the partition may be compacted.
    pub compacted_to: Option<Offset>,
    /// No batch of a transaction is taken here: see [`crate::partitions::damage::skipped`].
    pub skipped: Option<Range<Offset>>,
    /// The records are given up otherwise. So a compacted log also takes batches that are not identical.
    pub is_last_resort: bool,
    /// Those that have not answered. They are not asked again.
    pub away: BTreeSet<NodeId>,
    /// The highest start of their logs.
    pub log_start: Offset,
}

impl Sources<'_> {
    async fn ask(&mut self, node: NodeId, from: Offset, upto: Option<Offset>) -> Option<Offer> {
        if !self.away.insert(node) || !self.repairs.metadata.image().compares_with_peers(node) {
            return None;
        }
        let request = ReadCopy { from: Position::new(self.own.id, from), upto: upto.map(|upto| upto.0) };
        let offer = self.repairs.peers.operate(node, &request, ANSWER_WITHIN).await?;
        self.away.remove(&node);
        self.compacted_to = self.compacted_to.max(offer.compacted_to.map(Offset));
        self.log_start = self.log_start.max(Offset(offer.log_start));
        Some(offer)
    }

    /// Learns whether another log was compacted. This one may have been copied from it. Also opens the logs from a move.
    pub async fn greet(&mut self) {
        for node in self.nodes.clone() {
            self.ask(node, Offset::ZERO, Some(Offset::ZERO)).await;
        }
        let image = self.repairs.metadata.image();
        let Some(topic) = image.topic_by_id(self.own.id.topic) else { return };
        if !self.away.is_empty() && topic.config.cleanup_policy.compact {
            self.compacted_to = Some(Offset(i64::MAX));
        }
        if self.skipped.is_none() {
            let moved = self.repairs.partitions.engines().copies(self.own.id, topic.config.segment_bytes);
            self.moved = self.repairs.runtime.timeout(ANSWER_WITHIN, moved).await.unwrap_or_default();
        }
    }

    pub async fn find(&mut self, damage: &Damage) -> Found {
        let (from, mut end) = (damage.offsets.start, damage.offsets.end);
        // The memory of this node, or a deleted file that is still open, may have the records.
        let own = self.own.read(from..end).await.unwrap_or_default();
        let own = Vec::from_iter(batches(&own.bytes).map_while(Result::ok).take_while(Batch::is_intact));
        if !own.is_empty() {
            return Found::Batches(own);
        }
        for log in &self.moved {
            let copy = Stored { log: log.clone(), ..self.own.clone() };
            let read = async {
                // The first compaction has no progress until it ends.
                let has_missed_compaction = is_incomplete(&**log).await?;
                Ok::<_, WalError>((has_missed_compaction, copy.read(from..end.min(log.state().end)).await?))
            };
            let Ok(Ok((has_missed_compaction, chunk))) = self.repairs.runtime.timeout(ANSWER_WITHIN, read).await else {
                continue;
            };
            let epochs = self.epochs.as_ref().filter(|_| self.compacted_to.is_none() && !has_missed_compaction);
            let found = usable(damage, &chunk.bytes, epochs);
            if !found.is_empty() {
                return Found::Batches(found);
            }
        }
        for node in self.nodes.clone() {
            let Some(offer) = self.ask(node, from, Some(damage.offsets.end)).await else { continue };
            self.away.extend((offer.is_unreadable && self.is_last_resort).then_some(node));
            if offer.log_start > from.0 {
                end = end.min(Offset(offer.log_start));
                continue;
            }
            let offered = Payload::from(bytes::Bytes::from(offer.records().unwrap_or_default()));
            let mut found = usable(damage, &offered, self.epochs.as_ref().filter(|_| self.compacted_to.is_none()));
            if let (Some(upto), Some(epochs), true) =
                (self.compacted_to, &self.epochs, self.is_last_resort && found.is_empty())
            {
                found = last_resort(damage, &offered, epochs, upto);
            }
            let is_unknown = |Batch { header, .. }: &Batch| {
                header.attributes.is_transactional()
                    && self.skipped.as_ref().is_some_and(|it| it.contains(&header.base_offset))
            };
            found.truncate(found.iter().position(is_unknown).unwrap_or(found.len()));
            if self.is_last_resort {
                // The batch after a refused one may be usable.
                let next =
                    batches(&offered).map_while(Result::ok).map(|it| it.header.next_offset()).find(|it| *it > from);
                end = end.min(next.unwrap_or(end));
            }
            if !found.is_empty() {
                return Found::Batches(found);
            }
            end =
                offer.next.filter(|next| offer.is_damaged && *next > from.0).map_or(end, |next| end.min(Offset(next)));
        }
        Found::Nothing(end)
    }

    /// Lets a node check its whole log. One of an earlier release cannot, and is trusted, as that release does.
    pub async fn is_intact(&mut self, node: NodeId) -> bool {
        let (was_away, mut from) = (self.away.remove(&node), Offset::ZERO);
        let is_intact = loop {
            match self.ask(node, from, None).await {
                None => break !self.repairs.metadata.image().compares_with_peers(node),
                Some(Offer { is_damaged: true, .. }) => break false,
                Some(Offer { next: None, .. }) => break true,
                Some(Offer { next: Some(next), .. }) => from = Offset(next),
            }
        };
        self.away.extend(was_away.then_some(node));
        is_intact
    }
}
