use super::giving_up::LostRange;
use super::*;
use crate::batch::{Builder, EndMarker, RecordOut};
use crate::ids::{LeaderEpoch, ProducerId};
use crate::partition::producers::Producers;
use crate::time::Timestamp;

fn at_offset(mut batch: Batch, offset: i64, epoch: i32) -> Batch {
    (batch.header.base_offset, batch.header.leader_epoch) = (Offset(offset), LeaderEpoch(epoch));
    batch
}

fn record(mut builder: Builder, value: &[u8]) -> Batch {
    builder.push(&RecordOut { value: Some(value), ..RecordOut::default() });
    builder.build()
}

fn epochs() -> Epochs {
    Epochs::from_starts([(LeaderEpoch(0), Offset(0)), (LeaderEpoch(1), Offset(3))])
}

#[test]
fn a_batch_is_usable_if_it_has_the_same_epoch_or_the_same_checksum() {
    let batch = |value: &[u8], epoch| at_offset(record(Builder::new(Timestamp(1)), value), 3, epoch).to_payload();
    let corrupt_data = CorruptData::Run { bytes: Default::default(), checksum: batch(b"own", 1).crc32c() };
    let known = Damage { offsets: Offset(3)..Offset(4), corrupt_data };
    let unknown = Damage { corrupt_data: CorruptData::Unknown, ..known.clone() };
    assert_eq!(usable(&unknown, &batch(b"own", 1), Some(&epochs())).len(), 1);
    assert_eq!(usable(&unknown, &batch(b"diverged", 0), Some(&epochs())), []);
    assert_eq!(usable(&known, &batch(b"own", 1), None).len(), 1);
    assert_eq!(usable(&known, &batch(b"not compacted", 1), None), []);
    assert_eq!(usable(&unknown, &batch(b"own", 1), None), []);
    let given_up = |end| filler(Offset(3), Offset(end), LeaderEpoch(1));
    assert_eq!(usable(&unknown, &given_up(9).to_payload(), Some(&epochs())), [given_up(4)]);
}

/// The state of a replica that reads these batches.
fn replayed(log: &[Batch]) -> Producers {
    let mut producers = Producers::default();
    log.iter().for_each(|batch| producers.record(&batch.header, EndMarker::of(batch), Timestamp(0), Offset::ZERO));
    producers
}

/// Two producers write two transactions each, with all results. Each range is given up once.
#[test]
fn giving_up_changes_the_result_of_no_transaction() {
    let steps =
        [(1, None), (2, None), (1, Some(0)), (1, None), (2, None), (1, Some(1)), (2, Some(2)), (2, None), (2, Some(3))];
    for (results, start, end) in
        (0..16).flat_map(|it| (0..9).flat_map(move |start| (start + 1..=9).map(move |end| (it, start, end))))
    {
        let batch = |(producer, marker): (i64, Option<u8>)| match marker {
            None => record(Builder::new(Timestamp(1)).in_transaction(ProducerId(producer), 0), b"v"),
            Some(bit) => EndMarker { commits: results >> bit & 1 == 1, coordinator_epoch: 0 }.to_batch(
                ProducerId(producer),
                0,
                Timestamp(1),
            ),
        };
        let log: Vec<_> = (0..).zip(steps).map(|(at, step)| at_offset(batch(step), at, (at >= 3).into())).collect();
        let (before, others) = (replayed(&log), || log[..start].iter().chain(&log[end..]));
        let mut lost = LostRange::new(Offset(start as i64)..Offset(end as i64), before.transactions().aborted.clone());
        others().for_each(|batch| lost.record(batch));
        let (new, case) = ([&log[..start], &lost.into_batches(&epochs()), &log[end..]].concat(), (results, start, end));
        assert!(new.windows(2).all(|two| two[0].header.next_offset() == two[1].header.base_offset), "{case:?}");
        assert!(new.iter().all(|it| epochs().at(it.header.last_offset()) == Some(it.header.leader_epoch)), "{case:?}");
        let after = replayed(&new);
        assert!(!after.transactions().any_open(), "{case:?}");
        for header in others().map(|batch| batch.header).filter(|header| !header.attributes.is_control()) {
            let aborted =
                |state: &Producers| state.transactions().aborted.overlapping(header.base_offset, header.next_offset());
            let is_aborted = |state| aborted(state).iter().any(|it| it.producer == header.producer_id);
            assert_eq!(is_aborted(&after), is_aborted(&before), "{case:?} at {}", header.base_offset);
        }
    }
}

#[test]
fn a_recovery_past_damage_forgets_no_aborted_transaction() {
    use crate::partition::recovery::Recovering;
    let mut data = at_offset(record(Builder::new(Timestamp(1)).idempotent(ProducerId(7), 0, 0), b"aborted"), 0, 1);
    data.header.attributes = data.header.attributes.with_transactional();
    let marker =
        at_offset(EndMarker { commits: false, coordinator_epoch: 0 }.to_batch(ProducerId(7), 0, Timestamp(1)), 1, 1);
    let damaged = |batch: &Batch| Damage {
        offsets: batch.header.base_offset..batch.header.next_offset(),
        corrupt_data: CorruptData::Run { bytes: batch.to_payload().to_bytes(), checksum: 0 },
    };
    let mut recovering = Recovering::new(crate::wal::LogState { end: Offset(2), ..Default::default() }, None);
    assert!(!recovering.skip_damaged(&Damage { corrupt_data: CorruptData::Nothing, ..damaged(&data) }, false));
    assert!(recovering.skip_damaged(&damaged(&data), false));
    assert!(!recovering.skip_damaged(&damaged(&marker), true));
    recovering.replay(&marker);
    let producers = recovering.finish(Timestamp(1)).checkpoint.producers;
    assert_eq!(producers.transactions().aborted.overlapping(Offset(0), Offset(1)).len(), 1);
}
