//! Whether a copy is *redundant*: an in-sync replica or the store has just been read intact over its offsets, with the
//! same leader epochs. The host reads what [`RedundancyCheck::next`] asks for, and passes it on as [`Span`]s.
//!
//! Two kinds of offsets need not be redundant: those below the partition's start, and a tail that was never committed.

use super::{Copy, LogLocation};
use crate::batch::Header;
use crate::compaction::gaps::is_filler;
use crate::ids::{LeaderEpoch, Offset};
use std::collections::VecDeque;
use std::ops::Range;

/// After every offset.
pub const END: Offset = Offset(i64::MAX);
/// How many of the ranges that are not redundant are named. Further ones are joined with the last.
const RANGES_MAX: usize = 100;

/// What a log has at some offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    Records(LeaderEpoch),
    /// The end of a transaction. It may stand in the place of records that were given up.
    Marker(LeaderEpoch),
    /// Records that were given up or compacted.
    Filler(LeaderEpoch),
    Damaged,
    /// Below the partition's start, which is the lowest offset that the store, the log or an undo still holds.
    Deleted,
    Absent,
}

/// It begins where the one before has ended, or at the offset that was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub end: Offset,
    pub content: Content,
}

impl Span {
    /// For an intact batch.
    pub fn of(header: &Header) -> Self {
        let content = if header.attributes.is_control() {
            Content::Marker(header.leader_epoch)
        } else if is_filler(header) {
            Content::Filler(header.leader_epoch)
        } else {
            Content::Records(header.leader_epoch)
        };
        Self { end: header.next_offset(), content }
    }
}

/// What is known about the partition and about the replica that is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Basis {
    pub leader_epoch: LeaderEpoch,
    /// The last epoch that may have begun without all committed records.
    pub lossy_epoch: Option<LeaderEpoch>,
    /// The replica has each record that was committed since that epoch.
    pub is_complete: bool,
    /// The topic is compacted.
    pub compacts: bool,
}

/// The proof that a copy may be deleted, or truncated at [`Self::from`]. Only this module constructs it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Redundant {
    location: LogLocation,
    offsets: (Offset, Offset),
    last_epoch: Option<LeaderEpoch>,
    leader_epoch: LeaderEpoch,
}

impl Redundant {
    /// A move has just compared all batches of the copy with those of the serving log.
    pub fn by_comparison(copy: &Copy, leader_epoch: LeaderEpoch) -> Self {
        Self {
            location: copy.location.clone(),
            offsets: (copy.start, copy.end),
            last_epoch: copy.last_epoch,
            leader_epoch,
        }
    }

    pub fn location(&self) -> &LogLocation {
        &self.location
    }

    /// The first offset that was examined.
    pub fn from(&self) -> Offset {
        self.offsets.0
    }

    /// Whether the proof is about this copy as it is now, and no other leader was elected since. New damage voids it, too.
    pub fn holds(&self, copy: &Copy, leader_epoch: LeaderEpoch) -> bool {
        (&self.location, self.offsets.1, self.last_epoch) == (&copy.location, copy.end, copy.last_epoch)
            && self.leader_epoch == leader_epoch
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotRedundant {
    /// The offsets that only the copy may have. Empty for a copy that is not this node's, or cannot be opened.
    pub ranges: Vec<Range<Offset>>,
    /// The replica is damaged at some of them, so the copy may repair it.
    pub awaits_repair: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Copy,
    /// The in-sync replica, and the store for offsets below the start of its log.
    Replica,
}

/// One comparison. It holds the spans of one read of each side.
#[derive(Debug)]
pub struct RedundancyCheck {
    copy: Copy,
    basis: Basis,
    from: Offset,
    at: Offset,
    end: Offset,
    own: VecDeque<Span>,
    other: VecDeque<Span>,
    /// Both have the same batch at some offset. A log that has begun anew has none of the copy's.
    has_common_past: bool,
    /// The rest of the copy was never committed.
    is_in_tail: bool,
    not_redundant: NotRedundant,
}

impl RedundancyCheck {
    /// Examines the copy from this offset on. A later one than its start means that both have the same batches before it.
    /// A copy that cannot be opened needs the whole replica.
    pub fn new(copy: &Copy, from: Offset, basis: Basis) -> Self {
        let from = from.max(copy.start);
        let mut own = VecDeque::new();
        if !copy.is_readable {
            own.push_back(Span { end: END, content: Content::Damaged });
        }
        Self {
            copy: copy.clone(),
            basis,
            from,
            at: from,
            end: if copy.is_readable { copy.end } else { END },
            own,
            other: VecDeque::new(),
            has_common_past: from > copy.start,
            is_in_tail: false,
            not_redundant: NotRedundant::default(),
        }
    }

    /// What to read, and from which offset. `None`: call [`Self::finish`].
    pub fn next(&self) -> Option<(Side, Offset)> {
        let side = if self.own.is_empty() { Side::Copy } else { Side::Replica };
        (self.at < self.end && self.copy.is_own).then_some((side, self.at))
    }

    /// The log that is being read was compacted.
    pub fn record_compaction(&mut self) {
        self.basis.compacts = true;
    }

    /// Takes what was read for [`Self::next`]. Without a span beyond the offset, that side has nothing further.
    pub fn add(&mut self, side: Side, spans: impl IntoIterator<Item = Span>) {
        let (queue, nothing) = match side {
            Side::Copy => (&mut self.own, Content::Damaged),
            Side::Replica => (&mut self.other, Content::Absent),
        };
        queue.extend(spans.into_iter().filter(|span| span.end > self.at));
        if queue.is_empty() {
            queue.push_back(Span { end: END, content: nothing });
        }
        while self.at < self.end
            && let (Some(own), Some(other)) = (self.own.front().copied(), self.other.front().copied())
        {
            let end = own.end.min(other.end).min(self.end).max(self.at);
            if !self.is_redundant(own.content, other.content) {
                self.not_redundant.awaits_repair |= other.content == Content::Damaged;
                self.record_not_redundant(self.at..end);
            }
            self.at = end;
            self.own.pop_front_if(|span| span.end <= end);
            self.other.pop_front_if(|span| span.end <= end);
        }
    }

    fn is_redundant(&mut self, own: Content, other: Content) -> bool {
        use Content::{Absent, Damaged, Deleted, Filler, Marker, Records};
        let compacts = self.basis.compacts || self.copy.is_compacted || self.copy.is_incomplete;
        // Then each committed record of the copy is the one that the partition has at its offset.
        let is_lossless = self.basis.lossy_epoch <= self.copy.last_epoch;
        let is_same = match (own, other) {
            _ if self.is_in_tail => return true,
            (Filler(own), Filler(other) | Records(other) | Marker(other)) if own == other => true,
            (Filler(_) | Deleted | Absent, _) => return true,
            (_, Deleted) => true,
            (_, Damaged) => return false,
            // A rebuild has given these records up. A plug-in cannot quarantine it, so its log would block the move
            // back.
            (Damaged, Filler(_)) if self.copy.is_readable && self.copy.location.disk().is_none() && is_lossless => true,
            (Damaged, Filler(_)) if !compacts => return false,
            // A damaged part cannot be compared. Intact records make it redundant only if no unclean election has
            // happened since.
            (Damaged, Filler(_) | Records(_) | Marker(_)) if !is_lossless => return false,
            (Damaged, Filler(_) | Records(_) | Marker(_)) => true,
            (Records(own), Records(other)) | (Marker(own), Marker(other)) => own == other,
            (Records(own) | Marker(own), Filler(other)) if compacts => own == other,
            // The records were given up.
            (Records(_) | Marker(_), Filler(_)) => return false,
            (Records(own), Marker(other)) | (Marker(own), Records(other)) if own == other => return false,
            (Records(_) | Marker(_) | Damaged, _) => false,
        };
        self.has_common_past |= is_same;
        // A follower would truncate these records without keeping them.
        let is_uncommitted = self.basis.is_complete && is_lossless && self.at >= self.copy.high_watermark;
        self.is_in_tail = !is_same && is_uncommitted && self.has_common_past;
        is_same || self.is_in_tail
    }

    fn record_not_redundant(&mut self, range: Range<Offset>) {
        let is_full = self.not_redundant.ranges.len() == RANGES_MAX;
        match self.not_redundant.ranges.last_mut() {
            Some(last) if last.end == range.start || is_full => last.end = range.end,
            _ => self.not_redundant.ranges.push(range),
        }
    }

    pub fn finish(self) -> Result<Redundant, NotRedundant> {
        let Self { copy, from, basis, mut not_redundant, .. } = self;
        if self.at >= self.end && not_redundant.ranges.is_empty() && (copy.is_own || copy.end == Offset::ZERO) {
            return Ok(Redundant { offsets: (from, copy.end), ..Redundant::by_comparison(&copy, basis.leader_epoch) });
        }
        if !copy.is_readable {
            not_redundant.ranges.clear();
        }
        Err(not_redundant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copies::Kind;

    /// One character for each offset: the epoch of a record, or a filler, a marker, damage or a deleted record in epoch 1.
    fn spans(log: &str) -> Vec<Span> {
        let content = |letter: char| match letter {
            '_' => Content::Filler(LeaderEpoch(1)),
            'm' => Content::Marker(LeaderEpoch(1)),
            'x' => Content::Damaged,
            '.' => Content::Deleted,
            digit => Content::Records(LeaderEpoch(digit.to_digit(10).expect("an epoch") as i32)),
        };
        (1..).zip(log.chars()).map(|(end, letter)| Span { end: Offset(end), content: content(letter) }).collect()
    }

    /// The offsets that are not redundant, of a copy that knows its first record to be committed. `None` if the copy is
    /// redundant.
    fn not_redundant(own: &str, other: &str, basis: Basis) -> Option<Vec<i64>> {
        not_redundant_in(LogLocation::Disk(1), own, other, basis)
    }

    fn not_redundant_in(location: LogLocation, own: &str, other: &str, basis: Basis) -> Option<Vec<i64>> {
        let mut copy = Copy::unreadable(location, Kind::StaleCopy);
        if own != "?" {
            copy.is_readable = true;
            copy.end = Offset(own.len() as i64);
            copy.last_epoch = Some(LeaderEpoch(1));
            copy.high_watermark = Offset(1);
        }
        let mut check = RedundancyCheck::new(&copy, Offset::ZERO, basis);
        while let Some((side, from)) = check.next() {
            let (log, count) = if side == Side::Copy { (own, 2) } else { (other, 1) };
            check.add(side, spans(log).into_iter().skip(from.0 as usize).take(count));
        }
        Some(check.finish().err()?.ranges.into_iter().flat_map(|range| range.start.0..range.end.0).collect())
    }

    #[test]
    fn the_fillers_of_a_rebuild_make_only_damage_in_a_plugin_redundant() {
        let clean = Basis { is_complete: true, ..Basis::default() };
        assert_eq!(not_redundant_in(LogLocation::of_engine("cold"), "1x1", "1_1", clean), None);
        assert_eq!(not_redundant_in(LogLocation::of_engine("cold"), "111", "1_1", clean), Some(vec![1]));
        assert_eq!(not_redundant_in(LogLocation::of_engine("cold"), "?", "1_1", clean), Some(vec![]));
    }

    #[test]
    fn only_intact_batches_of_the_same_epochs_make_a_copy_redundant() {
        let clean = Basis { is_complete: true, ..Basis::default() };
        let unclean = Basis { lossy_epoch: Some(LeaderEpoch(2)), ..clean };
        let compacted = Basis { compacts: true, ..clean };
        for (own, other, basis, wanted) in [
            ("111", "1112", unclean, None),
            ("1_1", "111", unclean, None),
            ("111", "..1", unclean, None),
            ("111", "1x1", clean, Some(vec![1])),
            ("111", "1_m", clean, Some(vec![1, 2])),
            ("111", "1_1", compacted, None),
            ("1x1", "111", clean, None),
            ("1x1", "1_1", clean, Some(vec![1])),
            ("111", "12", clean, None),
            ("111", "1", clean, None),
            ("111", "12", unclean, Some(vec![1, 2])),
            ("111", "1", Basis::default(), Some(vec![1, 2])),
            ("111", "222", clean, Some(vec![0, 1, 2])),
            ("?", "112", clean, None),
            ("?", "1_2", clean, Some(vec![])),
            ("?", "112", unclean, Some(vec![])),
            ("?", "", clean, Some(vec![])),
        ] {
            assert_eq!(not_redundant(own, other, basis), wanted, "{own} beside {other}, {basis:?}");
        }
    }
}
