//! Producers of which a replica knows only markers.

use super::*;
use crate::compaction::gaps::filler;
use crate::ids::LeaderEpoch;
use crate::partition::checkpoint::Checkpoint;
use crate::partition::recovery::Recovering;
use crate::wal::LogState;

const REFUSED: Result<Verdict, Refused> = Err(Refused::OutOfOrder { sent: 10, last: -1 });

fn fill(producers: &mut Producers, base: i64, next: i64) {
    producers.record(&filler(Offset(base), Offset(next), LeaderEpoch(0)).header, None, Timestamp(1), Offset(next));
}

/// The state after a restart without a checkpoint, if the log has only a marker of epoch 0 at this offset.
fn recovered(at: i64) -> Producers {
    let log = LogState { start: Offset(at), end: Offset(at + 1), ..LogState::default() };
    let marker = EndMarker { commits: true, coordinator_epoch: 3 };
    let header = Header { base_offset: Offset(at), ..marker.to_batch(ProducerId(7), 0, Timestamp(1)).header };
    let mut recovering = Recovering::new(log, None);
    recovering.replay_parts(&header, Some(marker));
    recovering.finish(Timestamp(1)).checkpoint.producers
}

#[test]
fn a_producer_continues_after_its_marker_if_its_batches_were_deleted() {
    let mut compacted = Producers::default();
    fill(&mut compacted, 0, 10);
    write_marker(&mut compacted, 0, 10, true, 11);
    let mut expired = Producers::default();
    write(&mut expired, 0..9, 0);
    write_marker(&mut expired, 0, 9, true, 10);
    expired.expire(Timestamp(2), 0);
    expired.trimmed(Offset(10));
    write_marker(&mut expired, 0, 10, false, 11);
    for producers in [recovered(10), compacted, expired] {
        let saved = Checkpoint { producers: producers.clone(), ..Checkpoint::default() }.encode();
        for mut producers in [producers, Checkpoint::decode(&saved).expect("intact").producers] {
            assert_eq!(sent(&producers, 10, 1), Ok(Verdict::New));
            assert_eq!(producers.epoch_of(ProducerId(7)), None, "its first batch is guarded like a new producer's");
            write(&mut producers, [10], 11);
            assert_eq!(sent(&producers, 12, 1), Err(Refused::OutOfOrder { sent: 12, last: 10 }));
            assert_eq!(sent(&producers, 9, 1), Err(Refused::OutOfOrder { sent: 9, last: 10 }), "it is no retry");
        }
    }
}

#[test]
fn a_producer_begins_with_sequence_0_if_none_of_its_batches_can_be_missing() {
    let mut whole = recovered(0);
    assert_eq!((sent(&whole, 10, 1), whole.epoch_of(ProducerId(7))), (REFUSED, Some(0)));
    whole.trimmed(Offset(1));
    write_marker(&mut whole, 0, 1, true, 2);
    assert_eq!(sent(&whole, 10, 1), REFUSED, "the replica has seen all that was deleted");

    // The marker ends a transaction of the former epoch, or follows one.
    let mut renewed = recovered(10);
    fill(&mut renewed, 11, 20);
    write(&mut renewed, [10], 20);
    for (epoch, at) in [(1, 21), (2, 22)] {
        write_marker(&mut renewed, epoch, at, true, at + 1);
        assert_eq!(renewed.check_sequence(&transactional(epoch, 10, 0)), REFUSED, "epoch {epoch}");
    }
}

#[test]
fn compaction_hides_batches_between_markers_but_no_epoch_and_no_known_sequence() {
    let mut producers = Producers::default();
    write(&mut producers, [0], 0);
    fill(&mut producers, 1, 5);
    write_marker(&mut producers, 0, 5, true, 6);
    fill(&mut producers, 6, 9);
    write_marker(&mut producers, 0, 9, true, 10);
    assert_eq!(sent(&producers, 10, 1), Err(Refused::OutOfOrder { sent: 10, last: 0 }));
    write_marker(&mut producers, 1, 10, false, 11);
    // The second marker is not kept, but it shows the gap.
    fill(&mut producers, 11, 20);
    write_marker(&mut producers, 1, 20, true, 21);
    assert_eq!(producers.check_sequence(&transactional(1, 10, 0)), Ok(Verdict::New));
    assert_eq!(producers.check_sequence(&transactional(2, 10, 0)), REFUSED);
    assert_eq!(sent(&producers, 1, 1), Err(Refused::StaleEpoch { sent: 0, current: 1 }));
}

#[test]
fn a_truncation_does_not_search_the_log_for_deleted_batches() {
    for (end, count) in [(11, 1), (10, 0)] {
        let mut producers = recovered(10);
        assert!(producers.cut(Offset(end), Offset(10)), "truncated to {end}");
        assert_eq!((producers.len(), sent(&producers, 10, 1)), (count, Ok(Verdict::New)));
    }
}
