//! The records of a topic, and their check.
//!
//! The number of a [unit](super::load) determines its producer, its partition and its values. So producers and consumers share no state.

use crate::stats::Rng;
use chronik_base::rng::mix;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

pub const PRODUCERS: u64 = 16;
pub const VALUE_BYTES: usize = 1024;
/// A value is the unit's number, and then this many random bytes.
const FILL_BYTES: usize = VALUE_BYTES - size_of::<u64>();
/// The number of different fills. They overlap, and fit into a processor's cache.
const FILLS: usize = 1 << 16;

/// What the records of a topic contain, and where they go.
pub struct Content {
    partitions: u64,
    fills: Vec<u8>,
}

impl Content {
    pub fn new(partitions: u16) -> Self {
        Self { partitions: partitions.into(), fills: Rng(1).bytes(FILLS + FILL_BYTES) }
    }

    /// The first records of each producer go to each partition once, and all later ones to random partitions.
    pub fn partition(&self, number: u64) -> i32 {
        let turn = number / PRODUCERS;
        (if turn < self.partitions { turn } else { mix(number) % self.partitions }) as i32
    }

    fn fill(&self, number: u64, index: usize) -> &[u8] {
        &self.fills[((mix(number) >> 32) as usize + index) % FILLS..][..FILL_BYTES]
    }

    /// `index` counts the records of the unit.
    pub fn value(&self, number: u64, index: usize) -> [u8; VALUE_BYTES] {
        let mut value = [0; VALUE_BYTES];
        value[..size_of::<u64>()].copy_from_slice(&number.to_be_bytes());
        value[size_of::<u64>()..].copy_from_slice(self.fill(number, index));
        value
    }

    /// `None` if no unit has this value at this index.
    pub fn number_of(&self, value: &[u8], index: usize) -> Option<u64> {
        let (number, fill) = value.split_first_chunk()?;
        Some(u64::from_be_bytes(*number)).filter(|number| fill == self.fill(*number, index))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordPosition {
    pub partition: i32,
    pub offset: i64,
}

#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    pub number: u64,
    pub position: RecordPosition,
    /// Latencies count from this time.
    pub due: Instant,
    pub at: Instant,
}

#[derive(Clone, Copy, Debug)]
pub struct Consumed {
    /// `None` if the record is damaged.
    pub number: Option<u64>,
    pub position: RecordPosition,
    pub at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// It was acknowledged, and no consumer has read it unchanged.
    Lost,
    /// It was read before.
    Duplicated,
    /// It follows a later record of its producer, or is not where it was acknowledged.
    Reordered,
    /// No producer has sent it so.
    Changed,
}

/// For each kind of fault the number of records, and the position of the first one.
#[derive(Clone, Debug, Default)]
pub struct Faults(BTreeMap<Fault, (u64, RecordPosition)>);

impl Faults {
    fn add(&mut self, fault: Fault, position: RecordPosition) {
        self.0.entry(fault).or_insert((0, position)).0 += 1;
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.0.iter().map(|(fault, (count, RecordPosition { partition, offset }))| {
            let name = format!("{fault:?}").to_lowercase();
            format!("{count} {name} (first in partition {partition} at offset {offset})")
        });
        f.write_str(&all.collect::<Vec<_>>().join(", "))
    }
}

/// Compares all records of a step. Numbers below `base` belong to earlier steps, which have passed this check. `consumed` has
/// the records of each partition in the order of their arrival. Sorts `acknowledged` by number.
pub fn check(base: u64, acknowledged: &mut [Acknowledged], consumed: &[Consumed]) -> Result<(), Faults> {
    acknowledged.sort_unstable_by_key(|record| record.number);
    let (mut faults, mut is_read) = (Faults::default(), vec![false; acknowledged.len()]);
    let mut latest: BTreeMap<(i32, u64), u64> = BTreeMap::new();
    for &Consumed { number, position, .. } in consumed {
        match number.and_then(|number| acknowledged.binary_search_by_key(&number, |record| record.number).ok()) {
            None if number.is_some_and(|number| number < base) => faults.add(Fault::Duplicated, position),
            None => faults.add(Fault::Changed, position),
            Some(index) if is_read[index] => faults.add(Fault::Duplicated, position),
            Some(index) => {
                is_read[index] = true;
                let sent = acknowledged[index];
                let before = latest.insert((position.partition, sent.number % PRODUCERS), sent.number);
                if before > Some(sent.number) || sent.position != position {
                    faults.add(Fault::Reordered, position);
                }
            }
        }
    }
    let unread = acknowledged.iter().zip(is_read).filter(|(_, is_read)| !is_read);
    unread.for_each(|(record, _)| faults.add(Fault::Lost, record.position));
    if faults.0.is_empty() { Ok(()) } else { Err(faults) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The faults of a partition that has these numbers from offset 0 on. The step begins with number 10.
    fn faults(acknowledged: &[u64], consumed: &[u64]) -> String {
        let (at, position) = (Instant::now(), |offset| RecordPosition { partition: 7, offset });
        let acknowledged = (0..).zip(acknowledged).map(|(offset, &number)| Acknowledged {
            number,
            position: position(offset),
            due: at,
            at,
        });
        let consumed = (0..).zip(consumed).map(|(offset, &number)| Consumed {
            number: Some(number),
            position: position(offset),
            at,
        });
        let checked = check(10, &mut acknowledged.collect::<Vec<_>>(), &consumed.collect::<Vec<_>>());
        checked.err().unwrap_or_default().to_string()
    }

    #[test]
    fn records_of_different_producers_may_have_any_order() {
        assert_eq!(faults(&[11, 10, 10 + PRODUCERS], &[11, 10, 10 + PRODUCERS]), "");
    }

    #[test]
    fn lost_records_are_found() {
        assert_eq!(faults(&[10, 11, 12], &[10]), "2 lost (first in partition 7 at offset 1)");
    }

    #[test]
    fn duplicates_of_this_step_and_of_earlier_ones_are_found() {
        assert_eq!(faults(&[10, 11], &[10, 11, 10, 9]), "2 duplicated (first in partition 7 at offset 2)");
    }

    #[test]
    fn records_keep_the_order_of_their_producer_and_their_offsets() {
        let swapped = [10 + PRODUCERS, 10];
        assert_eq!(faults(&swapped, &swapped), "1 reordered (first in partition 7 at offset 1)");
        assert_eq!(faults(&[10, 11], &[11, 10]), "2 reordered (first in partition 7 at offset 0)");
    }

    #[test]
    fn damaged_records_and_those_that_nobody_sent_are_changed() {
        assert_eq!(faults(&[10], &[10, 99]), "1 changed (first in partition 7 at offset 1)");
        let damaged =
            Consumed { number: None, position: RecordPosition { partition: 0, offset: 0 }, at: Instant::now() };
        assert!(check(10, &mut [], &[damaged]).is_err_and(|faults| faults.to_string().starts_with("1 changed")));
    }

    #[test]
    fn a_change_of_any_byte_is_seen() {
        let content = Content::new(3);
        let value = content.value(42, 0);
        assert_eq!((value.len(), content.number_of(&value, 0)), (VALUE_BYTES, Some(42)));
        for at in 0..VALUE_BYTES {
            let mut changed = value;
            changed[at] ^= 1;
            assert_eq!((content.number_of(&changed, 0), content.number_of(&value[..at], 0)), (None, None), "byte {at}");
        }
    }

    #[test]
    fn the_first_records_and_each_producer_reach_all_partitions() {
        let content = Content::new(32);
        assert!((0..PRODUCERS).all(|own| (0..32).map(|count| content.partition(count * PRODUCERS + own)).eq(0..32)));
        let of_one = (32..1_000).map(|count| content.partition(count * PRODUCERS));
        assert_eq!(of_one.collect::<std::collections::BTreeSet<_>>().len(), 32);
    }
}
