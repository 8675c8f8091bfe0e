//! The rules of the copy, with answers as Kafka gives them.

use super::*;
use crate::batch::{Builder, RecordOut};
use crate::compaction::gaps;
use crate::ids::TopicId;
use crate::metadata::mirror::{Ends, Mirror, MirroredPartition, Seen};
use std::ops::Range;

const DAY: i64 = 86_400_000;

fn batch_of(value: &str, offsets: Range<i64>, epoch: i32) -> Batch {
    let mut builder = Builder::new(Timestamp(1));
    offsets.clone().for_each(|_| builder.push(&RecordOut { value: Some(value.as_bytes()), ..RecordOut::default() }));
    let mut batch = builder.build();
    (batch.header.base_offset, batch.header.leader_epoch) = (Offset(offsets.start), LeaderEpoch(epoch));
    batch
}

fn batch(offsets: Range<i64>, epoch: i32) -> Batch {
    batch_of("value", offsets, epoch)
}

fn filler(offsets: Range<i64>, epoch: i32) -> Batch {
    gaps::filler(Offset(offsets.start), Offset(offsets.end), LeaderEpoch(epoch))
}

fn bytes(batches: &[Batch]) -> Vec<u8> {
    batches.iter().flat_map(|batch| batch.to_payload().to_bytes()).collect()
}

fn records(log: Range<i64>, batches: &[Batch]) -> Answer {
    Answer::Records { start: Offset(log.start), high_watermark: Offset(log.end), records: bytes(batches).into() }
}

fn range(log: Range<i64>) -> Answer {
    Answer::Range { start: Offset(log.start), end: Offset(log.end) }
}

fn epoch_end(epoch: i32, end: i64) -> Answer {
    Answer::EpochEnd { epoch: LeaderEpoch(epoch), end: Offset(end) }
}

fn fetch(offset: i64, last_epoch: Option<i32>) -> Question {
    Question::Records { offset: Offset(offset), last_epoch: last_epoch.map(LeaderEpoch) }
}

fn source_epoch((epoch, first): (i32, i64)) -> SourceEpoch {
    SourceEpoch { epoch: LeaderEpoch(epoch), first: Offset(first) }
}

fn write(epoch: Option<(i32, i64)>, batches: &[Batch], start: i64) -> Step {
    Step::Write(Write { epoch: epoch.map(source_epoch), batches: batches.to_vec(), start: Offset(start) })
}

/// A question to the leader in epoch 9 of a compacted topic, at this time.
fn at(ms: i64) -> Asked {
    let at = Timestamp(ms);
    Asked { at, answered_at: at, leader_epoch: LeaderEpoch(9), keeps_tombstones_ms: Some(DAY) }
}

/// The copy of a topic that was created at time 0.
fn copy(name: &str, log: Range<i64>, epochs: &[(i32, i64)], caught_up: Option<i64>) -> PartitionCopy {
    let source_epochs = epochs.iter().copied().map(source_epoch).collect();
    let partitions = vec![MirroredPartition { source_epochs, ..MirroredPartition::default() }];
    let ends = vec![Ends { caught_up: caught_up.map(Timestamp), ..Ends::default() }];
    let (mirror, seen) = (Mirror { partitions, ..Mirror::default() }, Some(Seen { ends, ..Seen::default() }));
    let topic = Mirrored { name: name.into(), mirror, seen, ..Mirrored::default() };
    PartitionCopy::new(&topic, 0, Offset(log.start), Offset(log.end))
}

/// A copy of the offsets up to 10 from epoch 4, after its checks.
fn checked(name: &str, caught_up: Option<i64>) -> PartitionCopy {
    let mut copy = copy(name, 0..10, &[(4, 0)], caught_up);
    assert_eq!(copy.question(), Question::EpochEnd(LeaderEpoch(4)));
    assert_eq!(copy.take(epoch_end(4, 10), &at(0)), Step::Continue);
    assert_eq!(copy.question(), Question::LastBatches(Offset(9)));
    let (own, source) = (Some(batch(5..10, 10_004)), Some(batch(5..10, 4)));
    assert_eq!(copy.take(Answer::LastBatches { own, source }, &at(0)), Step::Continue);
    assert_eq!(copy.question(), fetch(10, Some(4)));
    copy
}

#[test]
fn batches_are_appended_with_fillers_and_after_their_epoch() {
    let mut copy = copy("t", 0..0, &[], None);
    assert_eq!(copy.question(), fetch(0, None));
    let fetched = [batch(0..2, 1), batch(5..6, 3)];
    let expected = [batch(0..2, 1), filler(2..5, 3), batch(5..6, 3)];
    assert_eq!(copy.take(records(0..8, &fetched), &at(100)), write(Some((3, 0)), &expected, 0));
    assert_eq!((copy.question(), copy.caught_up()), (fetch(6, Some(3)), None));
    // An empty response is not the end.
    assert_eq!(copy.take(records(0..9, &[]), &at(200)), Step::Continue);
    assert_eq!(copy.take(records(0..9, &[batch(6..8, 3)]), &at(300)), write(None, &[batch(6..8, 3)], 0));
    assert_eq!(copy.caught_up(), Some(Timestamp(100)), "it has what the source had at the first answer");
    assert_eq!(copy.take(records(7..9, &[]), &at(400)), write(None, &[], 7));
    assert_eq!(copy.take(records(2..9, &[]), &at(500)), Step::Continue, "a start never goes back");
}

#[test]
fn a_cut_batch_is_fetched_again_and_a_damaged_one_is_no_reason_to_stop() {
    let both = bytes(&[batch(10..12, 4), batch(12..14, 4)]);
    let take = |records: &[u8]| {
        let answer = Answer::Records { start: Offset(0), high_watermark: Offset(14), records: records.to_vec().into() };
        checked("t", None).take(answer, &at(0))
    };
    for length in 0..both.len() {
        let expected = if length < both.len() / 2 { Step::Continue } else { write(None, &[batch(10..12, 4)], 0) };
        assert_eq!(take(&both[..length]), expected, "{length} bytes");
    }
    let changed = |at: usize, value: u8| take(&[&both[..at], &[value], &both[at + 1..]].concat());
    assert!(matches!(changed(70, 0xee), Step::Retry(why) if why.contains("checksum")));
    assert!(matches!(changed(16, 1), Step::Stop(why) if why.to_string().contains("format version 1")));
}

#[test]
fn a_first_copy_begins_at_the_start_of_the_source() {
    let begun = |log: Range<i64>| {
        let mut copy = copy("t", 0..0, &[], None);
        assert_eq!((copy.take(Answer::OutOfRange, &at(0)), copy.question()), (Step::Continue, Question::Range));
        assert_eq!((copy.take(range(log.clone()), &at(0)), copy.question()), (Step::Continue, fetch(log.start, None)));
        copy
    };
    let mut copy = begun(500..600);
    assert_eq!(copy.take(records(500..600, &[]), &at(0)), Step::Continue, "the start may be inside a batch");
    let first = batch(498..502, 2);
    let step = copy.take(records(500..600, std::slice::from_ref(&first)), &at(2 * DAY));
    assert_eq!(step, write(Some((2, 0)), &[filler(0..498, 2), first], 500));

    let far = i64::from(i32::MAX) + 6;
    let step = begun(far..far).take(records(far..far, &[]), &at(0));
    assert_eq!(step, write(None, &[filler(0..far - 5, -1), filler(far - 5..far, -1)], far));
    let step = begun(1 << 60..1 << 60).take(records(1 << 60..1 << 60, &[]), &at(0));
    assert!(matches!(step, Step::Stop(Reason::Unusable { .. })), "{step:?}");
}

#[test]
fn deleted_records_stop_a_copy_that_was_complete() {
    for (name, caught_up, stops) in [("t", Some(0), true), ("t", None, false), ("app-a-repartition", Some(0), false)] {
        let mut copy = checked(name, caught_up);
        copy.take(Answer::OutOfRange, &at(0));
        let step = copy.take(range(20..20), &at(0));
        if stops {
            assert_eq!(step, Step::Stop(Reason::Deleted { partition: 0, end: Offset(10), start: Offset(20) }));
            continue;
        }
        assert_eq!(copy.question(), fetch(20, None));
        assert_eq!(copy.take(records(20..20, &[]), &at(0)), write(Some((9, 10)), &[filler(10..20, 9)], 20));
        // The next leader does not know epoch 9, which has no record.
        assert_eq!(copy.take(epoch_end(6, 20), &at(0)), Step::Continue);
        assert_eq!(copy.question(), fetch(20, Some(6)));
    }
}

#[test]
fn a_truncation_stops_the_topic() {
    let truncated = |at| Step::Stop(Reason::Truncated { partition: 0, at: Offset(at), end: Offset(10) });
    assert_eq!(checked("t", None).take(epoch_end(4, 9), &at(0)), truncated(9));
    assert_eq!(checked("t", None).take(epoch_end(3, 12), &at(0)), truncated(10), "an earlier epoch is longer there");
    assert_eq!(checked("t", None).take(range(0..7), &at(0)), truncated(7));
    assert!(matches!(checked("t", None).take(range(0..10), &at(0)), Step::Retry(_)));
    let step = checked("t", None).take(records(0..12, &[batch(8..12, 4)]), &at(0));
    assert_eq!(step, Step::Stop(Reason::Differs { partition: 0, at: Offset(10) }));
    let former_leader = Asked { leader_epoch: LeaderEpoch(3), ..at(0) };
    assert!(matches!(checked("t", None).take(range(0..7), &former_leader), Step::Retry(_)));
}

#[test]
fn other_records_in_the_same_epoch_stop_the_topic() {
    let compare = |own: Batch, source: Option<Batch>| {
        let mut copy = copy("t", 0..10, &[(4, 0)], None);
        copy.take(epoch_end(4, 50), &at(0));
        copy.take(Answer::LastBatches { own: Some(own), source }, &at(0))
    };
    let differs = Step::Stop(Reason::Differs { partition: 0, at: Offset(9) });
    assert_eq!(compare(batch(5..10, 0), Some(batch_of("other", 5..10, 4))), differs);
    assert_eq!(compare(batch(5..10, 0), Some(batch(9..14, 4))), differs);
    // Compactions and deletions.
    for source in [None, Some(batch(12..14, 4)), Some(gaps::emptied(&batch(5..10, 4)))] {
        assert_eq!(compare(batch(5..10, 0), source), Step::Continue);
    }
    assert_eq!(compare(filler(0..10, 0), Some(batch(5..10, 4))), Step::Continue);
}

#[test]
fn after_a_return_the_last_batch_gives_the_epoch_and_is_not_compared() {
    let mut returned = copy("t", 0..10, &[], None);
    let (own, source) = (Some(batch(5..10, 0)), Some(batch_of("a marker", 9..10, 7)));
    assert_eq!(returned.take(Answer::LastBatches { own, source }, &at(0)), write(Some((7, 10)), &[], 0));
    let mut again = copy("t", 0..10, &[(7, 10)], None);
    again.take(epoch_end(7, 10), &at(0));
    assert_eq!((returned.question(), again.question()), (fetch(10, Some(7)), fetch(10, Some(7))));
}

#[test]
fn a_compaction_stops_a_copy_that_was_behind_for_longer_than_tombstones_stay() {
    let stops = |caught_up, asked: Asked, batch: Batch| {
        matches!(checked("t", caught_up).take(records(0..20, &[batch]), &asked), Step::Stop(_))
    };
    assert!(stops(None, at(DAY), batch(11..12, 4)));
    assert!(stops(Some(5), at(DAY + 5), gaps::emptied(&batch(10..12, 4))));
    assert!(!stops(Some(5), at(DAY + 4), batch(11..12, 4)));
    assert!(!stops(None, at(9 * DAY), batch(10..12, 4)), "nothing was removed");
    assert!(!stops(None, Asked { keeps_tombstones_ms: None, ..at(9 * DAY) }, batch(11..12, 4)));
    let mut began_later = checked("t", None).knowing(Timestamp(1), None);
    assert!(matches!(began_later.take(records(0..20, &[batch(11..12, 4)]), &at(DAY)), Step::Write(_)));
    let reason = Reason::MissedTombstones { partition: 0, behind_ms: 2, kept_ms: 1 };
    assert!(
        !Reason::allows_resuming(&reason.to_string()) && Reason::allows_resuming(&Reason::TopicDeleted.to_string())
    );
}

#[test]
fn a_topic_is_gone_if_all_brokers_say_so() {
    let (old, new) = (TopicId([1; 16]), Some(TopicId([2; 16])));
    assert_eq!(Reason::of_topic(old, &[]), None);
    assert_eq!(Reason::of_topic(TopicId::NONE, &[new]), None, "an upgrade has assigned an id");
    assert_eq!(Reason::of_topic(old, &[None, new, Some(old)]), None);
    assert_eq!(Reason::of_topic(old, &[None, None]), Some(Reason::TopicDeleted));
    assert_eq!(Reason::of_topic(old, &[None, new]), Some(Reason::TopicRecreated));
}
