use super::garbage::Sweep;
use super::manifest::{Entry, Manifest};
use super::object::{Batches, Builder, Footer};
use super::redundancy::{Redundancy, Term};
use super::*;
use crate::batch::{self, RecordOut};
use crate::ids::{LeaderEpoch, LogId, Offset, ProducerId, TopicId};
use crate::metadata::remote::{Floor, Stamp};
use crate::partition::epochs::Epochs;
use crate::partition::recovery::Recovered;
use crate::partition::retention::Retention;
use crate::partition::transactions::AbortedTransaction;
use crate::time::{Monotonic, Timestamp};
use crate::wal::{LogState, ReadRange, SegmentInfo};
use std::time::Duration;

const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 3 };

fn stamp(epoch: i32, version: i64) -> Stamp {
    Stamp { epoch: LeaderEpoch(epoch), version, nonce: 0xab }
}

fn epochs(starts: &[(i32, i64)]) -> Epochs {
    Epochs::from_starts(starts.iter().map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))))
}

/// Objects of 10 records and 100 bytes. The timestamp of each is its end.
fn entries(numbers: std::ops::Range<i64>) -> Vec<Entry> {
    let entry = |number| {
        let (base, end, time) = (Offset(number * 10), Offset(number * 10 + 10), Timestamp(number * 10 + 10));
        Entry { base, end, max_timestamp: time, aged_from: time, bytes: 100, objects: 1, ..Entry::default() }
    };
    numbers.map(entry).collect()
}

/// Segments like [`entries`]. The last one is not sealed.
fn segments(numbers: std::ops::Range<i64>) -> Vec<SegmentInfo> {
    let last = Offset(numbers.end * 10);
    let segment = |Entry { base, end, bytes, max_timestamp, .. }| SegmentInfo {
        base,
        end,
        bytes,
        max_timestamp,
        sealed: end < last,
    };
    entries(numbers).into_iter().map(segment).collect()
}

#[test]
fn only_own_keys_are_parsed() {
    let name = Name { kind: Kind::Records, end: Offset(12), stamp: stamp(2, 5) };
    let key = name.key(LOG);
    assert_eq!(key, format!("topics/{}/3/records/00000000000000000012-5-2-00000000000000ab", "07".repeat(16)));
    assert_eq!(Name::parse(LOG, Kind::Records, &key), Some(name));
    for other in [format!("{key}-copy"), format!("{key}.bak"), key.replace("/3/", "/4/"), key.replace("/000", "/")] {
        assert_eq!(Name::parse(LOG, Kind::Records, &other), None, "{other}");
    }
}

/// A batch of two records and 77 bytes.
fn batch_at(base: i64) -> Bytes {
    let mut records = batch::Builder::new(Timestamp(base));
    (0..2).for_each(|_| records.push(&RecordOut { value: Some(b"v"), ..RecordOut::default() }));
    let mut batch = records.build();
    batch.header.base_offset = Offset(base);
    batch.to_payload().to_bytes()
}

#[test]
fn an_object_takes_no_damaged_batch() {
    let intact = [batch_at(3), batch_at(5)].concat();
    // Nothing in a batch protects its leader epoch.
    for at in (0..intact.len()).filter(|at| !(12..16).contains(&(at % 77))) {
        for bits in [0, 1, 2, 128] {
            let mut builder = Builder::new(Offset(3), 250, Default::default());
            builder.buffer().extend_from_slice(&intact);
            builder.buffer()[at] ^= bits;
            let added = builder.add(Offset(3)..Offset(7));
            assert_eq!(added.is_ok(), bits == 0, "bits {bits} of byte {at}");
            // A wrong base offset may only show in the next batch.
            if bits != 0 && at != 7 {
                assert_eq!(added, Err(Offset(if at < 77 { 3 } else { 5 })), "bits {bits} of byte {at}");
            }
        }
    }
}

#[test]
fn an_object_is_read_in_whole_batches_and_each_changed_byte_is_found() {
    let mut builder = Builder::new(Offset(1), 250, Default::default());
    for base in (0..10).step_by(2) {
        builder.buffer().extend_from_slice(&batch_at(base));
        builder.add(Offset(base)..Offset(base + 2)).expect("a batch");
    }
    let aborted =
        AbortedTransaction { producer: ProducerId(9), first: Offset(4), last: Offset(50), stable: Offset(51) };
    let (entry, content) = builder.finish(stamp(0, 1), vec![aborted], Bytes::new(), Timestamp(99));
    assert_eq!((entry.base.0, entry.end.0, entry.aged_from.0, entry.bytes), (1, 10, 8, 5 * 77));
    let open = |content: Bytes| {
        let footer: Footer = unseal(&content.slice(entry.bytes as usize..))?;
        let chunks = footer.chunks.iter().map(|chunk| {
            Batches::new(
                chunk,
                content.slice(chunk.position as usize..(chunk.position + chunk.bytes) as usize),
                &footer.aborted,
            )
        });
        chunks.collect::<Result<Vec<_>, _>>()
    };
    let chunks = open(content.clone()).expect("intact");
    let read = |chunk: usize, from, upto, max_bytes, min_one| {
        let (read, aborted) =
            chunks[chunk].read(ReadRange { from: Offset(from), upto: Offset(upto), max_bytes, min_one });
        (read.base.0..read.next_offset.0, read.bytes.len() / 77, aborted.len())
    };
    assert_eq!(read(0, 1, 10, 1_000, false), (0..6, 3, 1));
    assert_eq!(read(0, 1, 5, 1_000, true), (0..4, 2, 0));
    assert_eq!(read(0, 2, 10, 153, false), (2..4, 1, 0));
    assert_eq!((read(1, 7, 10, 0, true), read(1, 7, 10, 0, false).1), ((6..8, 1, 1), 0));
    for at in 0..content.len() {
        let mut changed = content.to_vec();
        changed[at] ^= 1;
        assert_eq!(open(changed.into()).err(), Some(Damage::Checksum), "byte {at}");
    }
}

#[test]
fn a_manifest_keeps_its_sums_and_epochs_through_pages_and_trims() {
    let mut manifest = Manifest::empty(stamp(0, 1), Offset::ZERO);
    assert_eq!(manifest.head().manifest(), None);
    manifest.append(entries(0..4), &epochs(&[(0, 0), (2, 35), (3, 40)]));
    assert_eq!((manifest.head().last_epoch, manifest.take_page(4)), (LeaderEpoch(2), None));
    manifest.append(entries(4..9), &epochs(&[(2, 38), (4, 60)]));
    let whole = manifest.head();
    let pages: Vec<_> = std::iter::from_fn(|| manifest.take_page(4)).collect();
    assert_eq!((pages.len(), manifest.objects.len(), manifest.head()), (2, 1, whole));
    assert_eq!(unseal(&seal(&manifest)), Ok(manifest.clone()));
    assert_eq!(manifest.epochs_with(&epochs(&[(4, 80), (7, 95)])), epochs(&[(0, 0), (2, 35), (4, 60), (7, 95)]));
    manifest.trim(Offset(55), &pages[1].1);
    assert_eq!(manifest.head(), Head { start: Offset(55), bytes: 400, objects: 4, ..whole });
    assert_eq!((manifest.pages[0].name(Kind::Page), manifest.epochs), (pages[1].0, epochs(&[(2, 55), (4, 60)])));
}

#[test]
fn only_objects_that_no_manifest_can_name_are_garbage() {
    let head = Head { stamp: stamp(2, 5), start: Offset(20), end: Offset(50), objects: 3, ..Head::default() };
    let name = |kind, end, epoch, version| Name { kind, end: Offset(end), stamp: stamp(epoch, version) };
    let quick = Sweep { epoch: LeaderEpoch(3), head, named: None };
    let full = Sweep { named: Some([name(Kind::Records, 30, 1, 3)].into()), ..quick.clone() };
    for (what, name, expected) in [
        ("the manifest", name(Kind::Manifest, 50, 2, 5), [false, false]),
        ("the previous manifest", name(Kind::Manifest, 50, 2, 4), [true, true]),
        ("named", name(Kind::Records, 30, 1, 3), [false, false]),
        ("expired", name(Kind::Records, 20, 1, 2), [true, true]),
        ("of a failed upload", name(Kind::Records, 30, 0, 3), [false, true]),
        ("of a former leader", name(Kind::Records, 60, 2, 6), [true, true]),
        ("being uploaded", name(Kind::Records, 60, 3, 6), [false, false]),
        ("of a later leader", name(Kind::Manifest, 70, 4, 9), [false, false]),
    ] {
        assert_eq!([quick.is_garbage(&name), full.is_garbage(&name)], expected, "{what}");
    }
}

#[test]
fn sealed_and_stable_segments_are_due_after_either_lag() {
    let local = plan::only_local(segments(0..6), Offset(15));
    assert_eq!((local.len(), local[0].base, local[0].bytes), (5, Offset(15), 50));
    let due = |stable, age_ms_max, bytes_max, now| {
        plan::due(&local, Offset(stable), &Retention { age_ms_max, bytes_max }, Timestamp(now))
            .last()
            .map(|last| last.end.0)
    };
    assert_eq!((due(60, Some(0), None, 50), due(49, Some(0), None, 50)), (Some(50), Some(40)));
    assert_eq!((due(60, Some(70), None, 100), due(60, Some(70), Some(200), 100)), (Some(30), Some(40)));
    assert_eq!((due(60, None, None, 100), due(60, Some(70), None, 5)), (None, Some(50)));
}

#[test]
fn records_in_both_tiers_count_once() {
    let (remote, local) = (entries(0..4), plan::only_local(segments(2..6), Offset(40)));
    let below = |age_ms_max, bytes_max| {
        plan::expired_below(&remote, &local, Offset(60), &Retention { age_ms_max, bytes_max }, Timestamp(100)).0
    };
    assert_eq!([600, 501, 500, 100].map(|bytes| below(None, Some(bytes))), [0, 0, 10, 50]);
    assert_eq!([90, 75, 0].map(|ms| below(Some(ms), None)), [0, 20, 60]);
}

#[test]
fn a_shorter_or_different_log_does_not_continue_the_remote_tier() {
    let floor = Floor { offset: Offset(50), last_epoch: Some(LeaderEpoch(2)) };
    let continues = |floor: Floor, start, end, starts: &[_]| {
        let mut recovered =
            Recovered::empty(LogState { start: Offset(start), end: Offset(end), ..LogState::default() });
        recovered.checkpoint.epochs = epochs(starts);
        floor.is_continued_by(&recovered)
    };
    assert!(continues(floor, 0, 50, &[(1, 0), (2, 49)]) && continues(floor, 50, 50, &[]));
    assert!(!continues(floor, 0, 49, &[(2, 0)]) && !continues(floor, 0, 70, &[(1, 0), (2, 50)]));
    assert!(continues(Floor { last_epoch: None, ..floor }, 0, 70, &[(1, 0)]) && continues(Floor::default(), 0, 0, &[]));
}

#[test]
fn only_recent_reads_of_this_leader_in_this_store_allow_a_trim() {
    let term = |epoch, generation| Term { epoch: LeaderEpoch(epoch), generation };
    let at = |seconds| Monotonic(Duration::from_secs(seconds));
    let redundancy = Redundancy { term: term(2, 1), end: Offset(30), read_at: at(100) };
    for (what, redundancy, log_start, term, now, expected) in [
        ("nothing was read", Redundancy::default(), 5, term(0, 0), 0, 5),
        ("just read", redundancy, 5, term(2, 1), 100, 30),
        ("a later step in the same object", redundancy, 5, term(2, 1), 3_699, 30),
        ("read long ago", redundancy, 5, term(2, 1), 3_700, 5),
        ("another leader epoch", redundancy, 5, term(3, 1), 100, 5),
        ("an adopted store", redundancy, 5, term(2, 2), 100, 5),
        ("deleted records", redundancy, 45, term(2, 1), 100, 45),
    ] {
        assert_eq!(redundancy.allows(Offset(log_start), term, at(now)), Offset(expected), "{what}");
    }
}

#[test]
fn a_trim_needs_each_object_of_which_it_deletes_a_record() {
    let all = entries(0..4);
    for (from, upto, expected) in
        [(0, 10, 0..1), (0, 11, 0..2), (9, 20, 0..2), (10, 20, 1..2), (15, 16, 1..2), (15, 15, 0..0), (35, 90, 3..4)]
    {
        assert_eq!(redundancy::with_offsets(&all, Offset(from)..Offset(upto)), entries(expected), "{from}..{upto}");
    }
}

#[test]
fn a_replacement_keeps_all_other_objects_and_the_end() {
    let mut before = Manifest::empty(stamp(0, 1), Offset::ZERO);
    before.append(entries(0..10), &epochs(&[(0, 0), (2, 40), (3, 85)]));
    let pages: Vec<_> = std::iter::from_fn(|| before.take_page(4)).collect();
    before.trim(Offset(15), &pages[0].1);
    // Single objects, and a whole page.
    for (lost, page) in [(1..2, Some(0)), (3..4, Some(0)), (4..5, Some(1)), (4..8, None), (8..9, None), (9..10, None)] {
        let new: Vec<_> = entries(lost.clone()).into_iter().map(|it| Entry { stamp: stamp(4, 7), ..it }).collect();
        let (mut after, mut stored) = (before.clone(), pages.clone());
        stored.extend(replace::replace(&mut after, stamp(4, 7), &new, page.map_or(&[], |page: usize| &pages[page].1)));
        let content = |page: &Entry| &stored.iter().find(|it| it.0 == page.name(Kind::Page)).expect("stored").1;
        let named = after.pages.iter().flat_map(content).chain(&after.objects).filter(|it| it.end > after.start);
        let expected = [entries(1..lost.start), new, entries(lost.end..10)].concat();
        assert_eq!(named.copied().collect::<Vec<_>>(), expected, "{lost:?}");
        assert_eq!(after.head(), Head { stamp: stamp(4, 7), generation: 7, ..before.head() }, "{lost:?}");
    }
}

#[test]
fn only_the_keys_that_a_tier_writes_are_its_own() {
    let log = crate::ids::LogId { topic: crate::ids::TopicId([7; 16]), partition: 3 };
    let of_partition = Kind::ALL.map(|kind| entries(0..1)[0].name(kind).key(log));
    let others =
        "state/metadata state/schemas state/offsets/0 state/shares/49 state/check/1 earlier/0-17 owners/node-2";
    for key in others.split(' ').chain(of_partition.iter().map(String::as_str)) {
        assert!(keys::is_own(key), "{key}");
        let (folder, name) = key.rsplit_once('/').expect("a folder");
        for foreign in [format!("{key}.copy"), format!("{key}/1"), format!("{folder}/backup/{name}")] {
            assert!(!keys::is_own(&foreign), "{foreign}");
        }
    }
}
