//! Compares a mirrored topic in both clusters: starts, ends, groups, retention and locks. Each command decides which
//! [`Difference`] refuses it. What could not be read is not compared.

use super::lock;
use crate::metadata::mirror::{LACKS_OLD_RECORDS, Mirrored};
use crate::partition::mirrored::State;
use crate::security::acl::Acl;
use std::collections::{BTreeMap, BTreeSet};

/// The offsets of a partition in one cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extent {
    pub start: i64,
    pub stable: i64,
    /// The high watermark.
    pub end: i64,
    /// Records below this offset exceed the retention. Only estimated, and only for this cluster.
    pub expired: i64,
}

/// The configurations that remove records. A limit that does not apply is [`i64::MAX`].
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub age_ms: i64,
    pub bytes: i64,
    pub compacts_after_ms: i64,
    pub tombstones_ms: i64,
}

impl Limits {
    pub fn is_compacted(&self) -> bool {
        self.compacts_after_ms < i64::MAX
    }

    fn named(self) -> [(&'static str, i64); 4] {
        [
            ("retention.ms", self.age_ms),
            ("retention.bytes", self.bytes),
            ("min.compaction.lag.ms", self.compacts_after_ms),
            ("delete.retention.ms", self.tombstones_ms),
        ]
    }
}

/// Who has committed an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    Mirror,
    Client,
    Unknown,
}

/// A group in one topic of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// By partition. `None` while an open transaction may change the offset.
    pub offsets: BTreeMap<i32, Option<(i64, Author)>>,
    pub has_members: bool,
}

/// A topic in one cluster.
#[derive(Clone, Debug, Default)]
pub struct Side {
    /// The partitions whose leaders have answered.
    pub logs: BTreeMap<i32, Extent>,
    pub limits: Option<Limits>,
    pub groups: Option<BTreeMap<String, Group>>,
    /// Those rules of a lock that exist.
    pub rules: Option<Vec<Acl>>,
}

/// A partition with an offset in each cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetPair {
    pub partition: i32,
    pub here: i64,
    pub source: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The copy starts later than its source.
    StartsLater(OffsetPair),
    /// The same, in the words of the copier's last report.
    Reported(String),
    /// The source has deleted records that the retention here keeps. A return would delete them here.
    SourceStartsLater(OffsetPair),
    /// The source ends before an offset that was copied.
    SourceIsShort(OffsetPair),
    /// The source ends after the last common offset, and the topic does not follow it.
    SourceIsLong(OffsetPair),
    /// The numbers of partitions, if the source has added some.
    LacksPartitions {
        here: usize,
        source: usize,
    },
    /// Groups have at most the offsets that are copied so far.
    FirstCopy,
    Restored,
    /// The group would skip records here.
    GroupAhead {
        group: String,
        at: OffsetPair,
        author: Author,
    },
    /// After a failover, the group would skip new records.
    GroupBeyondEnd {
        group: String,
        partition: i32,
        offset: i64,
        end: i64,
    },
    /// The group has a copied offset here, and none at the source.
    GroupGone {
        group: String,
        partition: i32,
    },
    /// A return would set the group back at the source.
    GroupAheadAtSource {
        group: String,
        at: OffsetPair,
        author: Author,
    },
    /// After a switch, a failover, a return or `finish`, retention may delete records that the group has not read.
    GroupLoses {
        group: String,
        partition: i32,
        from: i64,
        to: i64,
    },
    ShorterRetention {
        name: &'static str,
        here: i64,
        source: i64,
    },
    /// This cluster has these rules of a lock.
    LockedHere(Vec<Acl>),
    /// The source has these rules of a lock, and the topic's metadata lacks them.
    UnknownLock(Vec<Acl>),
    /// The lock of a switched topic was removed.
    Unlocked,
}

/// `here` must have been read before `source`, or a running copier seems to be ahead. Without a source, pass the default.
pub fn compare(topic: &Mirrored, here: &Side, source: &Side) -> Vec<Difference> {
    let mut found = logs(topic, here, source);
    found.extend(groups(topic.mirror.state, here, source));
    if let Some((own, theirs)) = here.limits.zip(source.limits).filter(|_| topic.mirror.state.keeps_way_back()) {
        let lower = own.named().into_iter().zip(theirs.named()).filter(|(own, theirs)| theirs.1 < own.1);
        found.extend(lower.map(|((name, here), (_, source))| Difference::ShorterRetention { name, here, source }));
    }
    found.extend(locks(topic, here, source));
    found
}

fn logs(Mirrored { mirror, seen, .. }: &Mirrored, here: &Side, source: &Side) -> Vec<Difference> {
    let (state, mut found) = (mirror.state, Vec::new());
    found.extend((state == State::Restored).then_some(Difference::Restored));
    if let Some(seen) = seen.as_ref().filter(|_| source.logs.is_empty() && state.is_before_switch()) {
        found.extend(seen.trouble.contains(LACKS_OLD_RECORDS).then(|| Difference::Reported(seen.trouble.clone())));
        found.extend(
            seen.ends.iter().any(|it| it.caught_up.is_none() && it.copied < it.source).then_some(Difference::FirstCopy),
        );
    }
    if state.is_before_switch() && source.logs.len() > mirror.partitions.len() {
        found.push(Difference::LacksPartitions { here: mirror.partitions.len(), source: source.logs.len() });
    }
    for (&partition, theirs) in &source.logs {
        // The source may have added partitions.
        let (own, switch_offset) = match (mirror.partition(partition), here.logs.get(&partition)) {
            (None, _) => (Extent::default(), None),
            (Some(known), Some(own)) => (*own, known.switch_offset),
            (Some(_), None) => continue,
        };
        let starts = OffsetPair { partition, here: own.start, source: theirs.start };
        if theirs.start < own.start.min(theirs.end) {
            found.push(Difference::StartsLater(starts));
        } else if state.keeps_way_back() && theirs.start.min(own.end) > own.start.max(own.expired) {
            found.push(Difference::SourceStartsLater(starts));
        }
        let ends = OffsetPair { partition, here: switch_offset.map_or(own.end, |it| it.0), source: theirs.end };
        if ends.source < ends.here && (state.is_before_switch() || switch_offset.is_some()) {
            found.push(Difference::SourceIsShort(ends));
        } else if ends.source > ends.here && (matches!(state, State::Stopped | State::Switched) || state.is_final()) {
            found.push(Difference::SourceIsLong(ends));
        }
    }
    found
}

fn groups(state: State, here: &Side, source: &Side) -> Vec<Difference> {
    let (Some(own), none) = (here.groups.as_ref().filter(|_| !state.is_final()), Group::default()) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for name in BTreeSet::from_iter(own.keys().chain(source.groups.iter().flat_map(BTreeMap::keys))) {
        let (own, theirs) =
            (own.get(name).unwrap_or(&none), source.groups.as_ref().map(|all| all.get(name).unwrap_or(&none)));
        for (&partition, log) in &here.logs {
            let (offset, group) = (|it: &Group| it.offsets.get(&partition).copied().flatten(), || name.clone());
            let is_gone = theirs.is_some_and(|it| !it.offsets.contains_key(&partition)) && state.is_before_switch();
            // The end was read first, so the copier or a member may have passed it since.
            if let Some((offset, Author::Client | Author::Unknown)) = offset(own)
                && offset > log.end
                && state.is_before_switch()
                && source.logs.is_empty()
                && !own.has_members
            {
                found.push(Difference::GroupBeyondEnd { group: group(), partition, offset, end: log.end });
            }
            // Where the group continues.
            let next = match (offset(own), theirs.and_then(offset)) {
                (None | Some((_, Author::Mirror)), Some((source, _))) => source,
                (Some((here, author)), Some((source, _))) => {
                    let at = OffsetPair { partition, here, source };
                    if state.is_before_switch() && here > source {
                        found.push(Difference::GroupAhead { group: group(), at, author });
                    } else if state.keeps_way_back() && here < source {
                        found.push(Difference::GroupAheadAtSource { group: group(), at, author });
                    }
                    if state.keeps_way_back() { here } else { here.max(source) }
                }
                (Some((here, author)), None) => {
                    if is_gone && author != Author::Client && !own.has_members && here > log.start {
                        found.push(Difference::GroupGone { group: group(), partition });
                    }
                    here
                }
                (None, None) => continue,
            };
            let (from, to) = (next.max(log.start), log.expired);
            found.extend((from < to).then(|| Difference::GroupLoses { group: group(), partition, from, to }));
        }
    }
    found
}

fn locks(Mirrored { name, mirror, .. }: &Mirrored, here: &Side, source: &Side) -> impl Iterator<Item = Difference> {
    let deny = lock::deny(name);
    let lock_of = |side: &Side| side.rules.clone().filter(|rules| rules.contains(&deny));
    let is_stored = lock::acls(&mirror.source_changes).any(|acl| *acl == deny);
    let at_source = match lock_of(source) {
        Some(rules) if !is_stored && !mirror.state.is_final() => Some(Difference::UnknownLock(rules)),
        None if is_stored && source.rules.is_some() && mirror.state == State::Switched => Some(Difference::Unlocked),
        _ => None,
    };
    lock_of(here).map(Difference::LockedHere).into_iter().chain(at_source)
}

#[cfg(test)]
mod tests {
    use super::{Difference::*, *};
    use crate::ids::Offset;
    use crate::metadata::mirror::{Mirror, MirroredPartition};
    use std::ops::Range;

    /// The topic is switched at offset 10, and the records below offset 2 exceed its retention.
    fn differences(state: State, here: Range<i64>, source: Range<i64>) -> Vec<Difference> {
        let switch_offset = (!state.is_before_switch()).then_some(Offset(10));
        let partitions = vec![MirroredPartition { switch_offset, ..Default::default() }];
        let topic = Mirrored { mirror: Mirror { state, partitions, ..Default::default() }, ..Default::default() };
        let side = |Range { start, end }: Range<i64>| Side {
            logs: [(0, Extent { start, stable: end, end, expired: 2 })].into(),
            ..Side::default()
        };
        compare(&topic, &side(here), &side(source))
    }

    #[test]
    fn a_lag_is_no_difference_but_other_starts_and_ends_are() {
        let at = |here, source| OffsetPair { partition: 0, here, source };
        assert_eq!(differences(State::Following, 0..5, 3..20), []);
        assert_eq!(differences(State::Stopped, 4..20, 3..5), [StartsLater(at(4, 3)), SourceIsShort(at(20, 5))]);
        assert_eq!(differences(State::Switched, 0..20, 2..10), []);
        assert_eq!(differences(State::Switched, 0..20, 3..9), [SourceStartsLater(at(0, 3)), SourceIsShort(at(10, 9))]);
        assert_eq!(differences(State::Returning, 5..20, 0..15), [StartsLater(at(5, 0))]);
        for state in [State::Switched, State::Finished, State::FailedOver] {
            assert_eq!(differences(state, 0..20, 0..11), [SourceIsLong(at(10, 11))]);
        }
    }
}
