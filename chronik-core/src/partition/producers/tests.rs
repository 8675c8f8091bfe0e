mod deleted;

use super::*;
use crate::batch::{Builder, RecordOut, sequence_after};

/// The header of a batch of `count` records by producer 7, appended at offset `base`.
fn header(epoch: i16, sequence: i32, count: usize, base: i64) -> Header {
    let mut builder = Builder::new(Timestamp(1)).idempotent(ProducerId(7), epoch, sequence);
    (0..count).for_each(|_| builder.push(&RecordOut::default()));
    Header { base_offset: Offset(base), ..builder.build().header }
}

fn after(batches: &[(i16, i32, usize, i64)]) -> Producers {
    let mut producers = Producers::default();
    for (epoch, sequence, count, base) in batches {
        let header = header(*epoch, *sequence, *count, *base);
        producers.record(&header, None, Timestamp(1), header.next_offset());
    }
    producers
}

#[test]
fn retries_of_the_last_five_batches_return_their_offsets() {
    let producers = after(&[(0, 0, 2, 10), (0, 2, 1, 12), (0, 3, 1, 13), (0, 4, 1, 14), (0, 5, 1, 15), (0, 6, 1, 16)]);
    match producers.check_sequence(&header(0, 2, 1, 0)) {
        Ok(Verdict::Duplicate(earlier)) => assert_eq!(earlier.base_offset, Offset(12)),
        other => panic!("{other:?}"),
    }
    // The sixth last batch: its offset is unknown, but it is known to be appended.
    assert_eq!(producers.check_sequence(&header(0, 0, 2, 0)), Ok(Verdict::Forgotten { before: Offset(12) }));
    assert_eq!(
        producers.check_sequence(&header(0, 1, 1, 0)),
        Ok(Verdict::Forgotten { before: Offset(12) }),
        "part of an old batch"
    );
    assert_eq!(
        producers.check_sequence(&header(0, 1, 2, 0)),
        Err(Refused::OutOfOrder { sent: 1, last: 6 }),
        "neither a retry nor the next batch"
    );
    assert_eq!(producers.check_sequence(&header(0, 7, 1, 0)), Ok(Verdict::New));
    assert_eq!(producers.check_sequence(&header(0, 8, 1, 0)), Err(Refused::OutOfOrder { sent: 8, last: 6 }));
}

#[test]
fn sequences_that_were_not_appended_here_are_not_retries() {
    // The first known sequence number is 10. Whether earlier ones were appended is unknown.
    let late = after(&[(0, 10, 1, 1), (0, 11, 1, 2), (0, 12, 1, 3), (0, 13, 1, 4), (0, 14, 1, 5), (0, 15, 1, 6)]);
    assert_eq!(late.check_sequence(&header(0, 10, 1, 0)), Ok(Verdict::Forgotten { before: Offset(2) }));
    assert_eq!(late.check_sequence(&header(0, 9, 1, 0)), Err(Refused::OutOfOrder { sent: 9, last: 15 }));
    assert_eq!(late.check_sequence(&header(0, 9, 2, 0)), Err(Refused::OutOfOrder { sent: 9, last: 15 }));
    // Sequence numbers of an earlier producer epoch do not count.
    let renewed = after(&[(0, 0, 30, 0), (1, 0, 1, 30), (1, 1, 1, 31)]);
    assert_eq!(renewed.check_sequence(&header(1, 2, 1, 0)), Ok(Verdict::New));
    assert_eq!(renewed.check_sequence(&header(1, 5, 1, 0)), Err(Refused::OutOfOrder { sent: 5, last: 1 }));
    // Sequence numbers that wrap around.
    let mut wrapped = after(&[(0, i32::MAX - 1, 1, 0), (0, i32::MAX, 1, 1)]);
    (0..6).for_each(|at| wrapped.record(&header(0, at, 1, 2 + i64::from(at)), None, Timestamp(1), Offset(9)));
    let before = Offset(3);
    assert_eq!(wrapped.check_sequence(&header(0, i32::MAX - 1, 1, 0)), Ok(Verdict::Forgotten { before }));
    assert_eq!(wrapped.check_sequence(&header(0, i32::MAX, 2, 0)), Ok(Verdict::Forgotten { before }));
    let too_far = Err(Refused::OutOfOrder { sent: i32::MAX - 2, last: 5 });
    assert_eq!(wrapped.check_sequence(&header(0, i32::MAX - 2, 1, 0)), too_far);
}

#[test]
fn epochs_never_decrease_and_a_new_epoch_starts_at_sequence_zero() {
    let producers = after(&[(3, 0, 2, 10)]);
    assert_eq!(producers.check_sequence(&header(2, 0, 1, 0)), Err(Refused::StaleEpoch { sent: 2, current: 3 }));
    assert_eq!(producers.check_sequence(&header(4, 5, 1, 0)), Err(Refused::OutOfOrder { sent: 5, last: -1 }));
    assert_eq!(producers.check_sequence(&header(4, 0, 1, 0)), Ok(Verdict::New));
}

#[test]
fn an_unknown_producer_may_start_anywhere_and_sequences_wrap() {
    assert_eq!(Producers::default().check_sequence(&header(0, 99, 1, 0)), Ok(Verdict::New));
    let at_the_edge = after(&[(0, i32::MAX - 1, 2, 0)]);
    assert_eq!(at_the_edge.check_sequence(&header(0, 0, 1, 0)), Ok(Verdict::New));
    let across = after(&[(0, i32::MAX, 2, 0)]);
    assert_eq!(across.check_sequence(&header(0, 1, 1, 0)), Ok(Verdict::New));
}

#[test]
fn producers_expire_by_time_and_by_count() {
    let mut producers = Producers::default();
    for id in 0..10 {
        let mut batch = header(0, 0, 1, 0);
        batch.producer_id = ProducerId(id);
        producers.record(&batch, None, Timestamp(id), Offset(1));
    }
    producers.expire(Timestamp(4), 3);
    assert_eq!(producers.iter().map(|(id, _)| id.0).collect::<Vec<_>>(), [7, 8, 9]);
}

/// Producer 7 after single-record batches `(epoch, sequence)` at offsets from 0. Those below `high_watermark` are
/// committed.
fn uncommitted(batches: &[(i16, i32)], high_watermark: i64) -> Producers {
    let mut producers = Producers::default();
    for (at, (epoch, sequence)) in (0..).zip(batches) {
        producers.record(&header(*epoch, *sequence, 1, at), None, Timestamp(1), Offset(high_watermark));
    }
    producers
}

#[test]
fn truncation_restores_the_producers_earlier_state() {
    let all: Vec<_> = (0..30).map(|sequence| (0, sequence)).collect();
    for committed in 0..=20 {
        for end in committed.max(1)..=30 {
            let mut producers = uncommitted(&all, committed);
            assert!(producers.cut(Offset(end), Offset(committed)), "cut from 30 to {end}, committed {committed}");
            let next = i32::try_from(end).expect("it is small");
            assert_eq!(producers.check_sequence(&header(0, next, 1, 0)), Ok(Verdict::New));
            assert_eq!(
                producers.check_sequence(&header(0, next + 1, 1, 0)),
                Err(Refused::OutOfOrder { sent: next + 1, last: next - 1 })
            );
            let again = producers.check_sequence(&header(0, next - 1, 1, 0));
            assert!(
                matches!(again, Ok(Verdict::Duplicate(batch)) if batch.base_offset == Offset(end - 1)),
                "{again:?}"
            );
            let known = producers.iter().next().map(|(_, producer)| producer.unbroken);
            assert_eq!(known, Some(end.unsigned_abs()), "all earlier sequences are known as appended");
        }
    }
}

#[test]
fn truncation_restores_the_epoch_and_counts_only_contiguous_sequences() {
    let renewed = [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1)];
    let mut producers = uncommitted(&renewed, 2);
    assert!(producers.cut(Offset(3), Offset(2)));
    assert_eq!(producers.check_sequence(&header(0, 3, 1, 0)), Ok(Verdict::New));
    assert_eq!(producers.check_sequence(&header(1, 0, 1, 0)), Ok(Verdict::New));
    assert_eq!(producers.check_sequence(&header(1, 1, 1, 0)), Err(Refused::OutOfOrder { sent: 1, last: -1 }));
    assert_eq!(producers.iter().next().map(|(_, producer)| producer.unbroken), Some(3));

    let mut with_a_gap = uncommitted(&[(0, 0), (0, 1), (0, 8), (0, 9)], 0);
    assert!(with_a_gap.cut(Offset(3), Offset(0)));
    assert_eq!(with_a_gap.check_sequence(&header(0, 9, 1, 0)), Ok(Verdict::New));
    assert!(with_a_gap.cut(Offset(2), Offset(0)));
    assert_eq!(with_a_gap.check_sequence(&header(0, 2, 1, 0)), Ok(Verdict::New));
    assert_eq!(with_a_gap.iter().next().map(|(_, producer)| producer.unbroken), Some(2));
}

#[test]
fn truncation_reports_if_older_batches_may_be_missing() {
    let mut new = uncommitted(&[(0, 0), (0, 1)], 0);
    assert!(new.cut(Offset(0), Offset(0)), "the producer had no earlier batches");
    assert_eq!(new.len(), 0);
    let all: Vec<_> = (0..200).map(|sequence| (0, sequence)).collect();
    let mut more_than_is_kept = uncommitted(&all, 0);
    let kept = more_than_is_kept.iter().next().map(|(_, producer)| producer.batches.len());
    assert_eq!(kept, Some(BATCHES_KEPT_MAX));
    assert!(!more_than_is_kept.cut(Offset(50), Offset(0)));
    let mut committed = uncommitted(&all, 200);
    assert_eq!(committed.iter().next().map(|(_, producer)| producer.batches.len()), Some(BATCHES_KEPT));
    assert!(!committed.cut(Offset(50), Offset(200)), "an unclean election may truncate more than the kept batches");
    let mut settled = uncommitted(&all[..40], 0);
    settled.prune_batches(Offset(38));
    assert_eq!(settled.iter().next().map(|(_, producer)| producer.batches.len()), Some(BATCHES_KEPT));
}

/// The header of a transactional batch with one record.
fn transactional(epoch: i16, sequence: i32, base: i64) -> Header {
    let header = header(epoch, sequence, 1, base);
    Header { attributes: header.attributes.with_transactional(), ..header }
}

/// Adds a marker of producer 7, which is committed immediately if `committed` is after it.
fn write_marker(producers: &mut Producers, epoch: i16, at: i64, commits: bool, committed: i64) {
    write_marker_by(producers, 3, epoch, at, commits, committed);
}

fn write_marker_by(
    producers: &mut Producers,
    coordinator_epoch: i32,
    epoch: i16,
    at: i64,
    commits: bool,
    committed: i64,
) {
    let marker = EndMarker { commits, coordinator_epoch };
    let batch = marker.to_batch(ProducerId(7), epoch, Timestamp(1));
    let header = Header { base_offset: Offset(at), ..batch.header };
    producers.record(&header, Some(marker), Timestamp(1), Offset(committed));
}

fn request(epoch: i16, coordinator_epoch: i32, transaction_version: i8) -> MarkerRequest {
    let marker = EndMarker { commits: true, coordinator_epoch };
    MarkerRequest { producer: ProducerId(7), epoch, marker, transaction_version, resolves: false }
}

fn stable(producers: &Producers, high_watermark: i64) -> i64 {
    producers.last_stable_offset(Offset(0), Offset(high_watermark)).0
}

#[test]
fn a_transaction_lasts_from_its_first_batch_to_its_marker() {
    let mut producers = Producers::default();
    assert_eq!(producers.check_transaction(&transactional(0, 0, 0), false), Err(Refused::NotInTransaction));
    assert_eq!(producers.check_transaction(&transactional(0, 0, 0), true), Ok(()));
    producers.record(&transactional(0, 0, 0), None, Timestamp(1), Offset(0));
    assert_eq!(producers.check_transaction(&transactional(0, 1, 0), false), Ok(()));
    assert_eq!(producers.check_transaction(&header(0, 1, 1, 0), false), Err(Refused::OutsideTransaction));
    assert_eq!(stable(&producers, 1), 0);
    write_marker(&mut producers, 0, 1, false, 1);
    assert_eq!(producers.check_transaction(&transactional(0, 1, 0), false), Err(Refused::NotInTransaction));
    assert_eq!(producers.check_sequence(&transactional(0, 1, 0)), Ok(Verdict::New), "the sequence continues");
    assert_eq!((stable(&producers, 1), stable(&producers, 2)), (0, 2), "the marker must be committed");
    let aborted = producers.transactions().aborted.overlapping(Offset(0), Offset(2));
    assert_eq!(aborted.iter().map(|aborted| (aborted.first.0, aborted.last.0)).collect::<Vec<_>>(), [(0, 1)]);
}

#[test]
fn a_marker_of_a_later_epoch_fences_the_earlier_one() {
    let mut producers = Producers::default();
    producers.record(&transactional(4, 0, 0), None, Timestamp(1), Offset(0));
    write_marker(&mut producers, 5, 1, true, 2);
    let stale = Err(Refused::StaleEpoch { sent: 4, current: 5 });
    assert_eq!(producers.check_sequence(&transactional(4, 1, 0)), stale, "a late batch of the previous transaction");
    assert_eq!(producers.check_sequence(&transactional(5, 1, 0)), Err(Refused::OutOfOrder { sent: 1, last: -1 }));
    assert_eq!(producers.check_sequence(&transactional(5, 0, 0)), Ok(Verdict::New));
    // A partition without records of the transaction learns the epoch as well.
    let mut other = Producers::default();
    write_marker(&mut other, 5, 0, true, 1);
    assert_eq!(other.check_sequence(&transactional(4, 0, 0)), stale);
    assert_eq!(stable(&other, 1), 1);
}

#[test]
fn repeated_and_late_markers_end_no_other_transaction() {
    let mut producers = Producers::default();
    assert_eq!(producers.check_marker(&request(5, 3, 2)), Ok(()));
    producers.record(&transactional(4, 0, 0), None, Timestamp(1), Offset(0));
    assert_eq!(producers.check_marker(&request(5, 3, 2)), Ok(()));
    assert_eq!(producers.check_marker(&request(4, 3, 2)), Err(Refused::StaleEpoch { sent: 4, current: 4 }));
    assert_eq!(producers.check_marker(&request(4, 3, 1)), Ok(()), "V1 does not change the epoch");
    write_marker(&mut producers, 5, 1, true, 2);
    assert_eq!(producers.check_marker(&request(5, 3, 2)), Ok(()), "repeated");
    assert_eq!(producers.check_marker(&request(5, 2, 2)), Err(Refused::CoordinatorFenced { sent: 2, current: 3 }));
    producers.record(&transactional(5, 0, 2), None, Timestamp(1), Offset(2));
    assert_eq!(producers.check_marker(&request(5, 3, 2)), Err(Refused::StaleEpoch { sent: 5, current: 5 }));
}

#[test]
fn a_new_coordinator_fences_the_markers_of_the_former_one() {
    // With V1 all transactions have the same epoch, so a late marker looks like that of the next transaction.
    let mut producers = Producers::default();
    producers.record(&transactional(4, 0, 0), None, Timestamp(1), Offset(0));
    write_marker_by(&mut producers, 3, 4, 1, false, 2);
    assert_eq!(producers.check_marker(&request(4, 5, 1)), Ok(()), "repeated by the new coordinator");
    write_marker_by(&mut producers, 5, 4, 2, false, 3);
    producers.record(&transactional(4, 1, 3), None, Timestamp(1), Offset(3));
    let late = producers.check_marker(&request(4, 3, 1));
    assert_eq!(late, Err(Refused::CoordinatorFenced { sent: 3, current: 5 }));
    assert_eq!(producers.check_marker(&request(4, 5, 1)), Ok(()));
}

#[test]
fn markers_of_empty_transactions_do_not_replace_the_last_sequence() {
    let mut producers = Producers::default();
    producers.record(&transactional(4, 0, 0), None, Timestamp(1), Offset(0));
    (1..100).for_each(|at| write_marker(&mut producers, 4, at, false, 0));
    assert_eq!(producers.check_sequence(&transactional(4, 1, 100)), Ok(Verdict::New));
    assert_eq!(producers.check_sequence(&transactional(4, 2, 100)), Err(Refused::OutOfOrder { sent: 2, last: 0 }));
    assert!(producers.cut(Offset(50), Offset(0)));
    assert!(!producers.transactions().any_open(), "the first marker is left");
    assert!(producers.cut(Offset(1), Offset(0)));
    assert!(producers.transactions().any_open());
}

/// A committed transaction with the sequence numbers 0 and 1, and this many batches of the next one, from offset 3.
fn with_second_transaction(count: i32, high_watermark: i64) -> Producers {
    let mut producers = Producers::default();
    write(&mut producers, 0..2, 0);
    write_marker(&mut producers, 0, 2, true, 3);
    for (at, sequence) in (3..).zip(2..2 + count) {
        producers.record(&transactional(0, sequence, at), None, Timestamp(1), Offset(high_watermark));
    }
    producers
}

#[test]
fn the_sequence_continues_after_a_truncation_to_a_marker_of_the_same_epoch() {
    for count in 1..10 {
        let mut producers = with_second_transaction(count, 3);
        assert!(producers.cut(Offset(3), Offset(3)), "{count} batches");
        assert_eq!(sent(&producers, 2, 1), Ok(Verdict::New), "{count} batches");
        assert_eq!(sent(&producers, 3, 1), Err(Refused::OutOfOrder { sent: 3, last: 1 }), "{count} batches");
    }
}

#[test]
fn the_log_is_read_again_if_a_truncation_leaves_only_a_marker() {
    // Too many batches are not committed, or an unclean election removes committed ones.
    for (count, high_watermark) in [(BATCHES_KEPT_MAX as i32 - 1, 3), (4, 7)] {
        let mut producers = with_second_transaction(count, high_watermark);
        assert!(!producers.cut(Offset(3), Offset(high_watermark)), "{count} batches");
        producers.record_again(&transactional(0, 1, 1), None, Timestamp(1), Offset(3));
        assert_eq!(sent(&producers, 2, 1), Ok(Verdict::New), "{count} batches");
        assert_eq!(sent(&producers, 3, 1), Err(Refused::OutOfOrder { sent: 3, last: 1 }), "{count} batches");
    }
}

#[test]
fn a_transaction_that_is_read_again_keeps_the_last_stable_offset_of_a_later_one() {
    let mut producers = Producers::default();
    producers.record(&transactional(0, 0, 90), None, Timestamp(1), Offset(90));
    write_marker(&mut producers, 0, 100, true, 95);

    let of_other = |header: Header| Header { producer_id: ProducerId(8), ..header };
    let marker = EndMarker { commits: true, coordinator_epoch: 3 };
    let at_two = Header { base_offset: Offset(2), ..marker.to_batch(ProducerId(8), 0, Timestamp(1)).header };
    producers.record_again(&of_other(transactional(0, 0, 0)), None, Timestamp(1), Offset(95));
    producers.record_again(&at_two, Some(marker), Timestamp(1), Offset(95));
    assert_eq!([stable(&producers, 95), stable(&producers, 101)], [90, 101]);
}

#[test]
fn truncated_markers_leave_their_transactions_open() {
    for (end, open) in [(1, Some(0)), (2, Some(0)), (3, None), (4, Some(3)), (5, Some(3)), (6, None)] {
        let mut producers = Producers::default();
        producers.record(&transactional(0, 0, 0), None, Timestamp(1), Offset(0));
        producers.record(&transactional(0, 1, 1), None, Timestamp(1), Offset(0));
        write_marker(&mut producers, 1, 2, false, 0);
        producers.record(&transactional(1, 0, 3), None, Timestamp(1), Offset(0));
        producers.record(&transactional(1, 1, 4), None, Timestamp(1), Offset(0));
        write_marker(&mut producers, 2, 5, false, 0);
        assert!(producers.cut(Offset(end), Offset(0)));
        let found: Vec<_> = producers.transactions().open().map(|(first, _)| first.0).collect();
        assert_eq!(found, open.into_iter().collect::<Vec<_>>(), "truncated to {end}");
        let aborted = producers.transactions().aborted.iter().filter(|aborted| aborted.last >= Offset(end)).count();
        assert_eq!(aborted, 0);
        assert_eq!(producers.epoch_of(ProducerId(7)), Some(i16::from(end >= 3) + i16::from(end >= 6)));
    }
}

#[test]
fn producers_with_open_transactions_do_not_expire() {
    let mut producers = Producers::default();
    producers.record(&transactional(0, 0, 0), None, Timestamp(1), Offset(0));
    producers.expire(Timestamp(100), 0);
    assert_eq!(producers.len(), 1);
    write_marker(&mut producers, 1, 1, true, 2);
    producers.expire(Timestamp(100), 0);
    assert_eq!(producers.len(), 0);
}

/// A transactional batch of epoch 0 that is not appended yet.
fn sent(producers: &Producers, sequence: i32, count: usize) -> Result<Verdict, Refused> {
    let header = header(0, sequence, count, 0);
    producers.check_sequence(&Header { attributes: header.attributes.with_transactional(), ..header })
}

/// Appends one batch for each sequence number, at offsets from `base`. Those before each are committed.
fn write(producers: &mut Producers, sequences: impl IntoIterator<Item = i32>, base: i64) {
    for (at, sequence) in (base..).zip(sequences) {
        producers.record(&transactional(0, sequence, at), None, Timestamp(1), Offset(at));
    }
}

fn reused(sent: i32) -> Result<Verdict, Refused> {
    Err(Refused::SequenceReused { sent })
}

#[test]
fn sequences_of_an_ended_transaction_are_refused() {
    for commits in [false, true] {
        let mut producers = Producers::default();
        write(&mut producers, 0..10, 0);
        assert!(matches!(sent(&producers, 9, 1), Ok(Verdict::Duplicate(_))));
        assert!(matches!(sent(&producers, 0, 1), Ok(Verdict::Forgotten { .. })));
        write_marker(&mut producers, 0, 10, commits, 10);
        // A kept batch, a forgotten one, and batches of other sizes.
        for (sequence, count) in [(9, 1), (0, 1), (8, 2), (9, 3), (0, 20)] {
            assert_eq!(sent(&producers, sequence, count), reused(sequence));
        }
        assert_eq!(sent(&producers, 10, 1), Ok(Verdict::New));
        assert_eq!(sent(&producers, 11, 1), Err(Refused::OutOfOrder { sent: 11, last: 9 }));
        assert_eq!(producers.check_sequence(&transactional(1, 0, 0)), Ok(Verdict::New), "a new epoch");
        let outside = producers.check_sequence(&header(0, 9, 1, 0));
        assert!(matches!(outside, Ok(Verdict::Duplicate(_))), "a batch outside transactions");
    }
}

#[test]
fn only_the_open_transaction_has_duplicates_also_after_a_checkpoint() {
    use crate::partition::checkpoint::Checkpoint;
    for first in [0, i32::MAX - 3, i32::MAX - 12] {
        for open_batches in 1..12 {
            let sequence = |number| sequence_after(first, number);
            let mut producers = Producers::default();
            write(&mut producers, (0..10).map(sequence), 0);
            write_marker(&mut producers, 0, 10, false, 10);
            write(&mut producers, (10..10 + open_batches).map(sequence), 11);
            let saved = Checkpoint { producers: producers.clone(), ..Checkpoint::default() }.encode();
            for producers in [producers, Checkpoint::decode(&saved).expect("intact").producers] {
                for ended in (0..10).map(sequence) {
                    assert_eq!(sent(&producers, ended, 1), reused(ended), "{open_batches} batches");
                }
                for open in (10..10 + open_batches).map(sequence) {
                    let verdict = sent(&producers, open, 1);
                    assert!(matches!(verdict, Ok(Verdict::Duplicate(_) | Verdict::Forgotten { .. })), "{verdict:?}");
                }
            }
        }
    }
}

#[test]
fn records_of_other_producers_do_not_make_a_retry_look_reused() {
    let mut producers = Producers::default();
    write(&mut producers, [0], 0);
    write_marker(&mut producers, 0, 1, false, 1);
    for sequence in 1..10 {
        write(&mut producers, [sequence], 100 * i64::from(sequence));
        assert!(sent(&producers, 1, 1).is_ok());
        if sequence <= 5 {
            assert_eq!(sent(&producers, 0, 1), reused(0), "{sequence} batches behind it are stored");
        }
    }
}

#[test]
fn a_truncated_marker_makes_its_batches_duplicates_again() {
    for (end, is_reused) in [(4, true), (3, true), (2, false)] {
        let mut producers = Producers::default();
        write(&mut producers, 0..2, 0);
        write_marker(&mut producers, 0, 2, false, 2);
        write(&mut producers, 2..4, 3);
        assert!(producers.cut(Offset(end), Offset(2)));
        let verdict = sent(&producers, 1, 1);
        assert_eq!(verdict == reused(1), is_reused, "truncated to {end}");
        assert_eq!(matches!(verdict, Ok(Verdict::Duplicate(_))), !is_reused);
    }
}

#[test]
fn a_sequence_that_was_never_appended_is_not_reused_in_the_open_transaction() {
    let mut producers = Producers::default();
    write(&mut producers, 5..7, 0);
    assert_eq!(sent(&producers, 4, 1), Err(Refused::OutOfOrder { sent: 4, last: 6 }));
}
