//! The copies that other replicas and stale copies have of a damaged range. They travel as operations, on the
//! connection for metadata.

use super::Repairs;
use chronik_core::batch::{Batch, batches};
use chronik_core::copies::{Kind, LogLocation};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::requests::FORWARD_BYTES_MAX;
use chronik_core::partition::epochs::Epochs;
use chronik_core::payload::Payload;
use chronik_core::repair::choice::Unrepaired;
use chronik_core::repair::{last_resort, usable};
use chronik_core::wal::repair::{CorruptData, Damage, Inspected};
use chronik_core::wal::{Cause, WalError};
use chronik_replicas::engines::copies::{Copies, Listing};
use chronik_replicas::engines::is_incomplete;
use chronik_replicas::partitions::inspecting::StoredLog;
use chronik_wire::operations::repair::{Offer, Position, StaleCopyOffer};
use chronik_wire::operations::{ReadCopy, ReadSpare};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// How long a node checks records for one request, and how long its answer may take.
const CHECK_FOR: Duration = Duration::from_secs(1);
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// With Base64, this fits into an answer. A log with a larger damaged batch is filled again.
pub const RECORDS_BYTES_MAX: usize = FORWARD_BYTES_MAX / 3 * 2;

pub async fn offer(repairs: &Repairs, ReadCopy { from, upto }: ReadCopy) -> Result<Offer, WalError> {
    let engines = repairs.partitions.engines();
    // The asker learns of the disk when it asks for stale copies, and then waits for it unless the operator has said
    // otherwise.
    if engines.waits_for_disk(from.log()) {
        let image = repairs.metadata.image();
        let compacts = image.topic_by_id(from.log().topic).is_some_and(|topic| topic.config.cleanup_policy.compact);
        return Ok(Offer { is_damaged: true, compacted_to: compacts.then_some(i64::MAX), ..Offer::default() });
    }
    let stored = repairs.stored(from.log()).ok_or(WalError::Closed)?;
    offer_from(repairs, &stored, Offset(from.offset), upto.map(Offset), RECORDS_BYTES_MAX).await
}

/// Also works while the replica has no serving log.
pub async fn offer_stale_copy(
    repairs: &Repairs,
    ReadSpare { from, upto, number }: &ReadSpare,
    bytes_max: usize,
) -> Result<StaleCopyOffer, WalError> {
    let (id, engines) = (from.log(), repairs.partitions.engines().clone());
    let logs = Copies::of(&engines, id);
    let has_stale_copies = repairs.partitions.assignments.contains(id) && logs.listed().len() + logs.former().len() > 1;
    let Listing { copies, unexamined } = if has_stale_copies { logs.list().await } else { Listing::default() };
    let spares = Vec::from_iter(copies.iter().filter(|it| it.kind == Kind::StaleCopy && it.is_readable && it.is_own));
    let serving = logs.serving().map(|log| log.location);
    let has_failed =
        |location| Some(&location) != serving.as_ref() && unexamined.iter().any(|(other, _)| *other == location);
    let offline_disk = engines.disks.state().and_then(|state| {
        let disk =
            state.disks.keys().copied().find(|disk| !state.is_online(*disk) || has_failed(LogLocation::Disk(*disk)))?;
        state.path(disk).map(str::to_owned)
    });
    let mut offer = Offer::default();
    if let Some(stale_copy) = spares.get(*number) {
        let log = logs.open_stale_copy(&stale_copy.location).await.map_err(|why| WalError::Io(Cause::new(why)))?;
        let runtime = repairs.runtime.clone();
        let stored =
            StoredLog { id, log, runtime, engines: engines.clone(), is_background: false, is_stale_copy: true };
        offer = offer_from(repairs, &stored, Offset(from.offset), Some(Offset(*upto)), bytes_max).await?;
        // The first compaction has no progress until it ends.
        if is_incomplete(&*stored.log).await? {
            offer.compacted_to = Some(i64::MAX);
        }
    }
    Ok(StaleCopyOffer { offer, spares: spares.len(), offline_disk })
}

async fn offer_from(
    repairs: &Repairs,
    stored: &StoredLog,
    from: Offset,
    upto: Option<Offset>,
    bytes_max: usize,
) -> Result<Offer, WalError> {
    let (state, until) = (stored.log.state(), repairs.runtime.monotonic() + CHECK_FOR);
    let (mut offer, mut left) = (Offer::default(), from..upto.unwrap_or(state.written_end));
    while let Some(piece) = stored.next(&mut left).await? {
        match piece {
            Inspected::Damaged(damage) => {
                if !stored.is_stale_copy {
                    repairs.list().report(
                        stored.id,
                        damage.offsets.start,
                        damage.corrupt_data != CorruptData::Unreadable,
                    );
                }
                (offer.is_damaged, offer.is_unreadable) = (true, damage.corrupt_data == CorruptData::Unreadable);
            }
            Inspected::Intact(_) if upto.is_none() && repairs.runtime.monotonic() < until => continue,
            Inspected::Intact(_) if upto.is_none() => {}
            Inspected::Intact(chunk) if chunk.bytes.len() <= bytes_max => offer.set_records(&chunk.bytes.to_bytes()),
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
    pub own: &'a StoredLog,
    pub nodes: Vec<NodeId>,
    /// `None` if the replica is not open.
    pub epochs: Option<Epochs>,
    /// How far any log of the partition may be compacted.
    pub compacted_to: Option<Offset>,
    /// No batch of a transaction is taken here: see [`chronik_replicas::partitions::damage::skipped`].
    pub skipped: Option<Range<Offset>>,
    /// The records are given up otherwise. So a compacted log also takes batches that are not identical.
    pub is_last_resort: bool,
    /// Those that have not answered. They are not asked again.
    pub away: BTreeSet<NodeId>,
    /// The nodes that have no stale copies, or have not answered for them. They are not asked for stale copies again.
    pub without_stale_copies: BTreeSet<NodeId>,
    /// Why a stale copy may have been overlooked. It is known once a range has had no copy.
    pub awaited_stale_copy: Option<Unrepaired>,
    /// The highest start of their logs.
    pub log_start: Offset,
}

impl Sources<'_> {
    async fn ask(&mut self, node: NodeId, from: Offset, upto: Option<Offset>) -> Option<Offer> {
        if !self.away.insert(node) {
            return None;
        }
        let request = ReadCopy { from: Position::new(self.own.id, from), upto: upto.map(|upto| upto.0) };
        let offer = self.repairs.peers.operate(node, &request, ANSWER_WITHIN).await?;
        self.away.remove(&node);
        self.compacted_to = self.compacted_to.max(offer.compacted_to.map(Offset));
        self.log_start = self.log_start.max(Offset(offer.log_start));
        Some(offer)
    }

    /// Learns whether another log was compacted. This one may have been copied from it.
    pub async fn greet(&mut self) {
        for node in self.nodes.clone() {
            self.ask(node, Offset::ZERO, Some(Offset::ZERO)).await;
        }
        let image = self.repairs.metadata.image();
        let Some(topic) = image.topic_by_id(self.own.id.topic) else { return };
        if !self.away.is_empty() && topic.config.cleanup_policy.compact {
            self.compacted_to = Some(Offset(i64::MAX));
        }
    }

    /// `None` after the last stale copy of the node.
    async fn ask_stale_copy(&mut self, node: NodeId, number: usize, offsets: &Range<Offset>) -> Option<Offer> {
        let repairs = self.repairs;
        let is_own = node == repairs.node;
        if self.without_stale_copies.contains(&node) || !is_own && !repairs.can_list_copies(node) {
            return None;
        }
        let request = ReadSpare { from: Position::new(self.own.id, offsets.start), upto: offsets.end.0, number };
        let answer = if is_own {
            let read = repairs.runtime.timeout(ANSWER_WITHIN, offer_stale_copy(repairs, &request, usize::MAX));
            read.await.ok().and_then(Result::ok)
        } else {
            repairs.peers.operate(node, &request, ANSWER_WITHIN).await
        };
        if answer.as_ref().is_none_or(|answer| answer.spares == 0) {
            self.without_stale_copies.insert(node);
        }
        let Some(StaleCopyOffer { offer, spares, offline_disk }) = answer else {
            self.awaited_stale_copy.get_or_insert(Unrepaired::StaleCopyUnread(node));
            return None;
        };
        if let Some(path) = offline_disk {
            self.awaited_stale_copy.get_or_insert(Unrepaired::DiskOffline(node, path));
        }
        (number < spares).then_some(offer)
    }

    /// Asks the serving logs first, since they may have given the range up.
    pub async fn find(&mut self, damage: &Damage) -> Found {
        let (from, mut end) = (damage.offsets.start, damage.offsets.end);
        // The memory of this node, or a deleted file that is still open, may have the records.
        let own = self.own.read(from..end).await.unwrap_or_default();
        let own = Vec::from_iter(batches(&own.bytes).map_while(Result::ok).take_while(Batch::is_intact));
        if !own.is_empty() {
            return Found::Batches(own);
        }
        for node in self.nodes.clone() {
            let Some(offer) = self.ask(node, from, Some(damage.offsets.end)).await else { continue };
            self.away.extend((offer.is_unreadable && self.is_last_resort).then_some(node));
            match self.take(damage, &offer, Kind::Serving) {
                Found::Nothing(next) => end = end.min(next),
                found => return found,
            }
        }
        for node in [&[self.repairs.node], &self.nodes[..]].concat() {
            for number in 0.. {
                let Some(offer) = self.ask_stale_copy(node, number, &damage.offsets).await else { break };
                match self.take(damage, &offer, Kind::StaleCopy) {
                    Found::Nothing(next) => end = end.min(next),
                    found => return found,
                }
            }
        }
        Found::Nothing(end)
    }

    /// What an offer has for the beginning of a damaged range.
    fn take(&self, damage: &Damage, offer: &Offer, kind: Kind) -> Found {
        let (from, mut end) = (damage.offsets.start, damage.offsets.end);
        if offer.log_start > from.0 {
            return Found::Nothing(end.min(Offset(offer.log_start)));
        }
        let offered = Payload::from(bytes::Bytes::from(offer.records().unwrap_or_default()));
        let is_compacted = self.compacted_to.is_some() || offer.compacted_to.is_some();
        let mut found = usable(damage, &offered, self.epochs.as_ref().filter(|_| !is_compacted));
        // A stale copy may be so old that it would bring back many deleted keys.
        let takes_other_forms = self.is_last_resort && kind == Kind::Serving && found.is_empty();
        if let (Some(upto), Some(epochs), true) = (self.compacted_to, &self.epochs, takes_other_forms) {
            found = last_resort(damage, &offered, epochs, upto);
        }
        let is_unknown = |Batch { header, .. }: &Batch| {
            header.attributes.is_transactional()
                && self.skipped.as_ref().is_some_and(|it| it.contains(&header.base_offset))
        };
        found.truncate(found.iter().position(is_unknown).unwrap_or(found.len()));
        if !found.is_empty() {
            return Found::Batches(found);
        }
        if self.is_last_resort {
            // The batch after a refused one may be usable.
            let next = batches(&offered).map_while(Result::ok).map(|it| it.header.next_offset()).find(|it| *it > from);
            end = end.min(next.unwrap_or(end));
        }
        let after_damage = offer.next.filter(|next| offer.is_damaged && *next > from.0);
        Found::Nothing(after_damage.map_or(end, |next| end.min(Offset(next))))
    }

    /// Lets a node check its whole log.
    pub async fn is_intact(&mut self, node: NodeId) -> bool {
        let (was_away, mut from) = (self.away.remove(&node), Offset::ZERO);
        let is_intact = loop {
            match self.ask(node, from, None).await {
                None | Some(Offer { is_damaged: true, .. }) => break false,
                Some(Offer { next: None, .. }) => break true,
                Some(Offer { next: Some(next), .. }) => from = Offset(next),
            }
        };
        self.away.extend(was_away.then_some(node));
        is_intact
    }
}
