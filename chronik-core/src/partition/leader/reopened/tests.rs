use super::*;
use crate::batch::{Batch, Builder, CheckedBatch, EndMarker, RecordOut};
use crate::ids::NodeId;
use crate::partition::flush::Flush;
use crate::partition::leader::{Acks, Admitted, Durability};
use crate::partition::mirrored::{State, copied_id};
use crate::partition::outcomes::Outcomes;
use crate::partition::producers::MarkerRequest;
use crate::partition::recovery::Recovering;
use crate::partition::replicas::{Membership, Replicas};
use crate::partition::verification::Unverified;
use crate::time::{Monotonic, Timestamp};
use crate::wal::LogState;
use std::collections::BTreeSet;
use std::time::Duration;

const NOW: Timestamp = Timestamp(1);
const PRODUCER: ProducerId = ProducerId(7);
const REOPENED: Option<Refused> = Some(Refused::Producer(producers::Refused::Reopened));

fn batch(producer: ProducerId, sequence: i32) -> Batch {
    let mut builder = Builder::new(NOW).idempotent(producer, 0, sequence).transactional();
    builder.push(&RecordOut::default());
    builder.build()
}

/// It leads in epoch 5. The producer has a transaction that is open since epoch 3.
fn leader(producer: ProducerId, unclean_epoch: i32) -> Leader<()> {
    let end = Offset(1);
    let mut recovering = Recovering::new(LogState { end, written_end: end, ..LogState::default() }, None);
    let mut first = batch(producer, 0);
    (first.header.base_offset, first.header.leader_epoch) = (Offset::ZERO, LeaderEpoch(3));
    recovering.replay(&first);
    let me = BTreeSet::from([NodeId(1)]);
    let membership = Membership { replicas: me.clone(), in_sync: me, in_sync_min: 1, partition_epoch: 0 };
    let replicas = Replicas::new(NodeId(1), LeaderEpoch(5), end, Duration::MAX, membership, Monotonic::default());
    Leader::new(recovering.finish(NOW), replicas, Durability::Replicated, Flush::default())
        .with_unclean_epoch(Some(LeaderEpoch(unclean_epoch)))
}

fn marker(leader: &Leader<()>, resolves: bool) -> Result<Admitted, Refused> {
    let marker = EndMarker { commits: !resolves, coordinator_epoch: 0 };
    leader.admit_marker(&MarkerRequest { producer: PRODUCER, epoch: 0, marker, transaction_version: 0, resolves }, NOW)
}

#[test]
fn only_the_leader_ends_a_transaction_from_before_an_unclean_election() {
    let mut leader = leader(PRODUCER, 4);
    let next = Unverified { producer: PRODUCER, epoch: 1, sequence: 0, enlists: true };
    assert_eq!(marker(&leader, false).err(), REOPENED);
    assert_eq!(leader.admit(CheckedBatch::trusted(batch(PRODUCER, 1)), Acks::All, None).err(), REOPENED);
    assert_eq!(leader.verify(next, NOW).err(), REOPENED);
    assert!(leader.admit_end_after_restore(LeaderEpoch(5), &Outcomes::default(), NOW).is_none());

    let Ok(Admitted::Append(stamped)) = marker(&leader, true) else { panic!("the leader's marker is refused") };
    leader.ordered(stamped, NOW);
    assert!(leader.verify(next, NOW).is_ok() && marker(&leader, false).is_ok());
}

#[test]
fn later_and_copied_transactions_are_not_reopened() {
    assert!(marker(&leader(PRODUCER, 3), false).is_ok());
    for mirror in [leader(copied_id(PRODUCER), 4), leader(PRODUCER, 4).with_read_only(Some(State::Following))] {
        assert_eq!(mirror.own_transactions().count(), 0);
        assert!(!mirror.is_reopened(PRODUCER) && !mirror.is_reopened(copied_id(PRODUCER)));
    }
}
