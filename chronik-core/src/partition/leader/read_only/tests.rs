//! Tests of leaders of mirrored topics.

use super::*;
use crate::batch::{Batch, Builder, CheckedBatch, EndMarker, RecordOut};
use crate::compaction::gaps::{emptied, filler};
use crate::ids::{LeaderEpoch, NodeId, Offset};
use crate::partition::checkpoint::Checkpoint;
use crate::partition::flush::Flush;
use crate::partition::leader::Durability;
use crate::partition::mirrored::copied_id;
use crate::partition::producers::MarkerRequest;
use crate::partition::recovery::{Recovered, Recovering};
use crate::partition::replicas::{Membership, Replicas};
use crate::partition::verification::{Unverified, Verification};
use crate::time::{Monotonic, Timestamp};
use crate::wal::LogState;
use std::collections::BTreeSet;
use std::time::Duration;

const NOW: Timestamp = Timestamp(1);
const BASE: i32 = 10_000;

/// The only replica, with the batches that it has stored.
struct Log {
    leader: Leader<()>,
    stored: Vec<Batch>,
}

fn lead(recovered: Recovered, epoch: i32, state: State) -> Leader<()> {
    let me = BTreeSet::from([NodeId(1)]);
    let membership = Membership { replicas: me.clone(), in_sync: me, in_sync_min: 1, partition_epoch: 0 };
    let (epoch, end) = (LeaderEpoch(epoch), recovered.log.end);
    let replicas = Replicas::new(NodeId(1), epoch, end, Duration::from_secs(1), membership, Monotonic::default());
    Leader::new(recovered, replicas, Durability::Replicated, Flush::default())
        .with_read_only(Some(state).filter(|state| !state.accepts_writes()))
}

impl Log {
    fn new(state: State) -> Self {
        Self { leader: lead(Recovered::empty(LogState::default()), BASE, state), stored: Vec::new() }
    }

    fn changed_to(self, state: State) -> Self {
        let epoch = self.leader.epoch().0 + 1;
        Self { leader: lead(self.leader.into_recovered(), epoch, state), ..self }
    }

    fn store(&mut self, stamped: Stamped) {
        self.stored.push(Batch { header: stamped.header, records: stamped.records.clone() });
        self.leader.ordered(stamped, NOW);
        self.leader.written(self.leader.log_end());
    }

    fn append(&mut self, admitted: Result<Admitted, Refused>) {
        let Ok(Admitted::Append(stamped)) = admitted else { panic!("{admitted:?}") };
        self.store(stamped);
    }

    fn admit_copy(&self, mut batch: Batch, offset: Offset) -> Result<Stamped, Refused> {
        (batch.header.base_offset, batch.header.leader_epoch) = (offset, LeaderEpoch(7));
        self.leader.admit_copied(&CopiedBatch::all_of(batch.to_payload().to_bytes()).expect("valid")[0])
    }

    fn copy(&mut self, batch: Batch) {
        self.store(self.admit_copy(batch, self.leader.log_end()).expect("it follows"));
    }

    fn produce(&self, batch: Batch) -> Result<Admitted, Refused> {
        self.leader.admit(CheckedBatch::trusted(batch), Acks::All, None)
    }

    fn end(&self, producer: ProducerId) -> Result<Admitted, Refused> {
        let marker = EndMarker { commits: true, coordinator_epoch: 0 };
        self.leader
            .admit_marker(&MarkerRequest { producer, epoch: 0, marker, transaction_version: 1, resolves: false }, NOW)
    }

    /// What a replica knows that reads the log from its start.
    fn read_again(&self) -> Checkpoint {
        let log = LogState { start: self.leader.log_start(), end: self.leader.log_end(), ..LogState::default() };
        let mut recovering = Recovering::new(LogState { start: Offset::ZERO, ..log }, None);
        self.stored.iter().for_each(|batch| recovering.replay(batch));
        let saved = recovering.finish(NOW).checkpoint.encode();
        Recovering::new(log, Some(&saved)).finish(NOW).checkpoint
    }
}

fn batch(producer: i64, sequence: i32, is_transactional: bool) -> Batch {
    let builder = Builder::new(NOW).idempotent(ProducerId(producer), 0, sequence);
    let mut builder = if is_transactional { builder.transactional() } else { builder };
    builder.push(&RecordOut::default());
    builder.build()
}

fn marker(producer: i64, commits: bool) -> Batch {
    EndMarker { commits, coordinator_epoch: 4 }.to_batch(ProducerId(producer), 0, NOW)
}

#[test]
fn each_state_takes_either_copies_or_batches_of_clients() {
    for state in State::ALL {
        let log = Log::new(state);
        let copied = log.admit_copy(batch(1, 0, false), Offset(0));
        assert_eq!(copied.err(), (!state.accepts_copies()).then_some(Refused::NoCopies), "{state}");
        let refusal = (!state.accepts_writes()).then_some(Refused::ReadOnly(state));
        assert_eq!(log.produce(batch(1, 0, false)).err(), refusal, "{state}");
    }
}

#[test]
fn a_copy_is_only_appended_at_its_own_offset() {
    let mut log = Log::new(State::Following);
    log.copy(batch(1, 0, false));
    for offset in [0, 2] {
        let refused = log.admit_copy(batch(1, 1, false), Offset(offset)).err();
        assert_eq!(refused, Some(Refused::Misplaced { log_end: Offset(1) }));
    }
    assert_eq!(log.stored[0].header.leader_epoch, LeaderEpoch(BASE));
}

#[test]
fn a_compacted_source_gives_the_same_state_on_the_leader_and_after_a_restart() {
    let mut log = Log::new(State::Following);
    log.copy(filler(Offset(0), Offset(10), LeaderEpoch(0)));
    log.copy(batch(1, 40, false));
    log.copy(batch(1, 90, false));
    log.copy(marker(2, true));
    log.copy(emptied(&marker(3, false)));
    log.copy(emptied(&batch(4, 7, true)));
    log.copy(batch(5, 3, true));
    log.copy(batch(6, 0, true));
    log.copy(marker(4, true));
    log.copy(marker(5, false));
    let transactions = log.leader.producers().transactions();
    assert_eq!(Vec::from_iter(transactions.open()), [(Offset(16), copied_id(ProducerId(6)))]);
    let aborted = transactions.aborted.iter().map(|it| (it.producer, it.first.0, it.last.0));
    assert_eq!(Vec::from_iter(aborted), [(copied_id(ProducerId(5)), 15, 18)]);
    assert_eq!(log.leader.last_stable_offset(), Offset(16));
    assert_eq!(&log.read_again().producers, log.leader.producers());
}

#[test]
fn a_new_producer_with_the_id_of_a_copied_one_is_not_taken_for_it() {
    let mut log = Log::new(State::Switching);
    log.copy(batch(0, 0, false));
    let log = log.changed_to(State::Switched);
    assert!(matches!(log.produce(batch(0, 0, false)), Ok(Admitted::Append(_))));
}

#[test]
fn no_marker_of_this_cluster_takes_an_offset_of_the_source() {
    let mut log = Log::new(State::Following);
    log.copy(batch(1, 0, true));
    for state in [State::Following, State::Switching, State::Stopped] {
        log = log.changed_to(state);
        assert!(matches!(log.end(ProducerId(1)), Ok(Admitted::Forgotten { before: Offset(1) })));
        assert_eq!(log.end(copied_id(ProducerId(1))).err(), Some(Refused::CopiedTransaction));
        let next_epoch = LeaderEpoch(log.leader.epoch().0 + 1);
        assert!(log.leader.admit_end_after_restore(next_epoch, &Default::default(), NOW).is_none());
    }
    let mut log = log.changed_to(State::FailedOver);
    log.append(Ok(log
        .leader
        .admit_end_after_restore(log.leader.epoch(), &Default::default(), NOW)
        .expect("it is open")));
    assert_eq!(log.leader.last_stable_offset(), Offset(2));
}

#[test]
fn at_the_end_of_a_return_only_open_transactions_get_their_markers() {
    let unverified = |producer| Unverified { producer: ProducerId(producer), epoch: 0, sequence: 0, enlists: false };
    let mut log = Log::new(State::Returning);
    let Ok(Verification::Needed(token)) = log.leader.verify(unverified(1), NOW) else { panic!("it is new") };
    log.append(log.leader.admit(CheckedBatch::trusted(batch(1, 0, true)), Acks::All, Some(token)));
    let Ok(Verification::Needed(late)) = log.leader.verify(unverified(2), NOW) else { panic!("it is new") };

    let mut log = log.changed_to(State::EndingReturn);
    let refusal = Some(Refused::ReadOnly(State::EndingReturn));
    assert!(matches!(log.produce(batch(1, 0, true)), Ok(Admitted::Duplicate(_))), "its acknowledgement was lost");
    assert_eq!(log.produce(batch(1, 1, true)).err(), refusal);
    assert_eq!(log.leader.admit(CheckedBatch::trusted(batch(2, 0, true)), Acks::All, Some(late)).err(), refusal);
    assert_eq!(log.leader.verify(unverified(3), NOW).err(), refusal);
    log.append(log.end(ProducerId(1)));
    for producer in [1, 2] {
        assert!(matches!(log.end(ProducerId(producer)), Ok(Admitted::Forgotten { before: Offset(2) })));
    }
}

#[test]
fn a_copied_transaction_ends_when_all_its_records_are_deleted() {
    let mut log = Log::new(State::Following);
    log.copy(batch(1, 0, true));
    log.copy(batch(2, 0, true));
    // The source has deleted these offsets, with the marker of the first producer.
    log.copy(filler(Offset(2), Offset(9), LeaderEpoch(0)));
    log.copy(batch(2, 5, true));
    log.leader.trimmed(Offset(9));
    let open = log.leader.producers().transactions().open();
    assert_eq!(Vec::from_iter(open), [(Offset(1), copied_id(ProducerId(2)))]);
    assert_eq!(&log.read_again().producers, log.leader.producers());
    log.copy(marker(2, false));
    assert_eq!(log.leader.last_stable_offset(), Offset(11));
}
