//! Decides what a leader does about lost objects whose records are still in its log.
//!
//! It uploads these records again, reads the new objects back, and only then commits a manifest that has them in place of the lost
//! ones. So every manifest names all intact objects, and a change of leader leaves only objects that no manifest names.
//! The log start does not change: only an operator gives records up.

use super::keys::{Kind, Name};
use super::manifest::{Entry, Manifest, from_offset};
use crate::ids::Offset;
use crate::metadata::remote::{Head, Stamp};
use crate::partition::epochs::Epochs;
use crate::time::{Monotonic, Timestamp};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// The pause after a search that has left a loss. A store that damages all objects gets each record again at most this often.
pub const PAUSE: Duration = Duration::from_secs(3_600);

/// What the leader knows before each upload.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    /// The generation of the store.
    pub generation: u32,
    /// The manifest was written before this generation, so the store may never have had it.
    pub is_inherited: bool,
    /// A trim, a sweep or an upload has met a missing or damaged object since the last facts.
    pub has_met_loss: bool,
    pub log_start: Offset,
}

/// What to do about a lost manifest, page or object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Upload these records again.
    Replace(Range<Offset>),
    /// The log lacks some of its records, or it was replaced a short time ago. Search on after it.
    Skip,
}

/// The search of one leader for lost objects. It continues where a failure has interrupted it.
#[derive(Clone, Debug, Default)]
pub struct Search {
    generation: Option<u32>,
    is_wanted: bool,
    /// The log start when it began. `None` between searches.
    began_with: Option<Offset>,
    has_left_loss: bool,
    /// The store has lost new objects at once. Another log start does not change that.
    is_store_damaging: bool,
    /// No search begins before this time, unless there is a log start here, and the present one differs.
    pause: Option<(Monotonic, Option<Offset>)>,
    /// The time and the first offset of the last replacement.
    replaced: Option<(Monotonic, Offset)>,
    /// The objects below it were read or skipped.
    pub read_below: Offset,
    /// The new objects of a replacement that a failure has interrupted.
    pub written: Vec<Entry>,
}

impl Search {
    /// Whether a search begins or continues now.
    pub fn is_due(&mut self, facts: Facts, now: Monotonic) -> bool {
        if self.generation != Some(facts.generation) {
            *self = Self { generation: Some(facts.generation), is_wanted: facts.is_inherited, ..Self::default() };
        }
        self.is_wanted |= facts.has_met_loss;
        self.pause.take_if(|(until, log_start)| *until <= now || log_start.is_some_and(|it| it != facts.log_start));
        let is_due = self.is_wanted && self.pause.is_none();
        if is_due {
            self.began_with.get_or_insert(facts.log_start);
        }
        is_due
    }

    pub fn step(&self, lost: &Range<Offset>, log_start: Offset, local_start: Offset, now: Monotonic) -> Step {
        let first = lost.start.max(log_start);
        let is_lost_again = self.replaced.is_some_and(|(at, replaced)| now < at + PAUSE && replaced == first);
        if first < local_start || is_lost_again { Step::Skip } else { Step::Replace(first..lost.end) }
    }

    /// Where the upload of these offsets continues. Drops written objects that do not fit them, or that a sweep may delete because
    /// `version` is not theirs.
    pub fn resume(&mut self, offsets: &Range<Offset>, version: i64) -> Offset {
        self.written.retain(|object| object.end > offsets.start);
        let fits = self.written.first().is_some_and(|first| first.base <= offsets.start)
            && self.written.iter().all(|object| object.stamp.version == version && object.end <= offsets.end);
        if !fits {
            self.written.clear();
        }
        self.written.last().map_or(offsets.start, |last| last.end)
    }

    /// Records a loss that stays, and ends at this offset.
    pub fn leave(&mut self, end: Offset) {
        self.has_left_loss = true;
        self.read_below = end;
    }

    /// Like [`Search::leave`], if the store has lost the new objects, too.
    pub fn leave_lost_again(&mut self, end: Offset) {
        self.written.clear();
        self.is_store_damaging = true;
        self.leave(end);
    }

    /// Records a committed replacement.
    pub fn record_replaced(&mut self, offsets: &Range<Offset>, now: Monotonic) {
        self.replaced = Some((now, offsets.start));
        self.read_below = offsets.end;
    }

    pub fn end(&mut self, now: Monotonic) {
        *self = Self {
            generation: self.generation,
            is_wanted: self.has_left_loss,
            pause: self.has_left_loss.then(|| (now + PAUSE, self.began_with.filter(|_| !self.is_store_damaging))),
            replaced: self.replaced,
            ..Self::default()
        };
    }
}

/// Puts `objects` in place of the entries with their offsets. Returns the new page if a page listed those. The caller stores it.
///
/// `page` is the content of that page, or empty if it is lost. The manifest begins a generation, because the new objects may have
/// other chunks than those that readers have cached.
pub fn replace(manifest: &mut Manifest, stamp: Stamp, objects: &[Entry], page: &[Entry]) -> Option<(Name, Vec<Entry>)> {
    let (base, end) = (objects.first()?.base, objects.last()?.end);
    (manifest.stamp, manifest.generation) = (stamp, stamp.version);
    let start = manifest.start;
    let spliced = |entries: &[Entry]| -> Vec<Entry> {
        let before = from_offset(entries, start).iter().filter(|entry| entry.end <= base);
        before.chain(objects).chain(from_offset(entries, end)).copied().collect()
    };
    let Some(sum) = manifest.pages.iter_mut().find(|sum| sum.end >= end) else {
        manifest.objects = spliced(&manifest.objects);
        return None;
    };
    let page = spliced(page);
    *sum = Entry::sum(stamp, page.iter().copied())?;
    Some((sum.name(Kind::Page), page))
}

/// Extends an earlier manifest to the end of the lost one of `head`, with entries whose objects do not exist. They count as lost
/// objects, and none spans `local_start`. So the leader replaces all that its log has. `local` are the epochs of that log.
pub fn extend_as_lost(manifest: &mut Manifest, head: &Head, local_start: Offset, local: &Epochs, now: Timestamp) {
    let aged_from = if head.max_timestamp == Timestamp::NONE { now } else { head.max_timestamp };
    for end in [local_start.min(head.end), head.end] {
        let base = manifest.end();
        if base < end {
            // A read of an empty range would not show that the object is missing.
            let lost = Entry {
                stamp: manifest.stamp,
                base,
                end,
                max_timestamp: head.max_timestamp,
                aged_from,
                bytes: 0,
                footer_bytes: 1,
                objects: 1,
            };
            manifest.append(vec![lost], local);
        }
    }
    manifest.epochs.record(head.last_epoch, head.end + -1);
}

/// The deletion of records that ends the wait for a lost manifest, page or object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub log_start: Offset,
    /// The records before it are not known to be lost.
    pub first_lost: Offset,
    /// The first offset that stays.
    pub before: Offset,
}

impl Deletion {
    /// `None` if the local log has all lost records.
    pub fn of(lost: &Range<Offset>, log_start: Offset, local_start: Offset) -> Option<Self> {
        let (first_lost, before) = (lost.start.max(log_start), lost.end.min(local_start));
        (first_lost < before).then_some(Self { log_start, first_lost, before })
    }
}

impl fmt::Display for Deletion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "That deletes offsets {} to {} for good", self.log_start, self.before.0 - 1)?;
        if self.log_start < self.first_lost {
            write!(f, ", although offsets {} to {} may be intact", self.log_start, self.first_lost.0 - 1)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn offsets(range: Range<i64>) -> Range<Offset> {
        Offset(range.start)..Offset(range.end)
    }

    #[test]
    fn an_object_is_replaced_only_if_the_log_has_its_records() {
        let from = |first| Step::Replace(offsets(first..30));
        for (what, log_start, local_start, replaced, now, expected) in [
            ("the log has earlier records, too", 0, 10, None, 0, from(20)),
            ("the log begins with the object", 0, 20, None, 0, from(20)),
            ("the log lacks its first records", 0, 25, None, 0, Step::Skip),
            ("only some of those are given up", 24, 25, None, 0, Step::Skip),
            ("all of those are given up", 25, 25, None, 0, from(25)),
            ("more are given up, and not yet trimmed", 27, 25, None, 0, from(27)),
            ("it is lost again", 0, 10, Some(20..30), 3_599, Step::Skip),
            ("it is lost again much later", 0, 10, Some(20..30), 3_600, from(20)),
            ("another one was replaced", 0, 10, Some(10..20), 1, from(20)),
        ] {
            let mut search = Search::default();
            if let Some(replaced) = replaced {
                search.record_replaced(&offsets(replaced), at(0));
            }
            search.end(at(0));
            let step = search.step(&offsets(20..30), Offset(log_start), Offset(local_start), at(now));
            assert_eq!(step, expected, "{what}");
        }
    }

    #[test]
    fn an_interrupted_replacement_continues_only_with_objects_that_fit() {
        let stamp = Stamp { version: 7, ..Stamp::default() };
        let object = |base| Entry { stamp, base: Offset(base), end: Offset(base + 10), ..Entry::default() };
        for (wanted, version, from, kept) in [
            (10..50, 7, 30, 2),
            (25..50, 7, 30, 1),
            (35..50, 7, 35, 0),
            (0..50, 7, 0, 0),
            (10..20, 7, 10, 0),
            (10..50, 8, 10, 0),
        ] {
            let mut search = Search { written: vec![object(10), object(20)], ..Search::default() };
            assert_eq!(search.resume(&offsets(wanted.clone()), version), Offset(from), "{wanted:?}");
            assert_eq!(search.written.len(), kept, "{wanted:?}");
        }
    }

    #[test]
    fn a_deletion_names_the_intact_records_that_it_deletes() {
        let of = |log_start, local_start| {
            Deletion::of(&offsets(20..30), Offset(log_start), Offset(local_start)).map(|it| it.to_string())
        };
        assert_eq!(of(5, 20), None);
        assert_eq!(of(25, 25), None);
        assert_eq!(of(20, 40).as_deref(), Some("That deletes offsets 20 to 29 for good"));
        let with_intact = "That deletes offsets 5 to 24 for good, although offsets 5 to 19 may be intact";
        assert_eq!(of(5, 25).as_deref(), Some(with_intact));
    }

    #[test]
    fn a_search_follows_an_adoption_or_a_loss_and_is_not_repeated_without_a_reason() {
        let mut search = Search::default();
        for (what, generation, is_inherited, has_met_loss, log_start, now, expected, leaves_loss) in [
            ("an ordinary leader", 0, false, false, 0, 0, false, false),
            ("an adoption", 1, true, false, 0, 1, true, false),
            ("all was there", 1, true, false, 5, 9_000, false, false),
            ("a trim meets a loss", 1, true, true, 5, 9_001, true, true),
            ("it meets that loss again", 1, true, true, 5, 9_002, false, false),
            ("records are given up", 1, true, false, 6, 9_003, true, true),
            ("the pause lasts", 1, true, true, 6, 12_602, false, false),
            ("the pause has ended", 1, true, false, 6, 12_603, true, true),
            ("another adoption", 2, true, false, 6, 12_604, true, false),
            ("nothing is left", 2, false, false, 7, 20_000, false, false),
        ] {
            let facts = Facts { generation, is_inherited, has_met_loss, log_start: Offset(log_start) };
            assert_eq!(search.is_due(facts, at(now)), expected, "{what}");
            if leaves_loss {
                search.leave(Offset(10));
            }
            if expected {
                assert!(search.is_due(Facts { has_met_loss: false, ..facts }, at(now)), "{what}: after a failure");
                search.end(at(now));
            }
        }
    }

    #[test]
    fn retention_does_not_end_the_pause_for_a_store_that_damages_objects() {
        let facts = |start| Facts { has_met_loss: true, log_start: Offset(start), ..Facts::default() };
        let (mut search, now) = (Search::default(), Monotonic::default());
        assert!(search.is_due(facts(0), now));
        search.leave_lost_again(Offset(10));
        search.end(now);
        assert!(!search.is_due(facts(5), now));
        assert!(search.is_due(facts(5), now + PAUSE));
    }
}
