//! A leader and its followers.

use super::*;
use crate::batch::{Builder, RecordOut};
use crate::ids::ProducerId;
use crate::partition::producers::Refused;
use crate::partition::stream::{BOUNDS_ONLY_INTERVAL, COALESCE_BYTES, COALESCE_WAIT_MAX, LogBounds};
use crate::time::Timestamp;
use std::sync::LazyLock;

const ME: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const EPOCH: LeaderEpoch = LeaderEpoch(4);

fn set(nodes: &[NodeId]) -> BTreeSet<NodeId> {
    nodes.iter().copied().collect()
}

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

fn membership(in_sync: &[NodeId], in_sync_min: usize) -> Membership {
    versioned(in_sync, in_sync_min, 1)
}

fn versioned(in_sync: &[NodeId], in_sync_min: usize, partition_epoch: i32) -> Membership {
    Membership { replicas: set(&[ME, B, C]), in_sync: set(in_sync), in_sync_min, partition_epoch }
}

/// The epochs of the leader's log: 1 from offset 0, and 4 from offset 10. The log ends at 20.
fn epochs() -> Epochs {
    Epochs::from_starts([(LeaderEpoch(1), Offset(0)), (EPOCH, Offset(10))])
}

static NO_PRODUCERS: LazyLock<Producers> = LazyLock::new(Producers::default);

fn log(epochs: &Epochs) -> LeaderLog<'_> {
    let (start, end, high_watermark) = (Offset(5), Offset(20), Offset(12));
    LeaderLog { epochs, producers: &NO_PRODUCERS, start, end, high_watermark, removed_tombstones_end: Offset::ZERO }
}

fn attach(log_end: i64, last_epoch: Option<i32>) -> Attach {
    let last_epoch = last_epoch.map(LeaderEpoch);
    Attach {
        epoch: EPOCH,
        log_start: Offset(0),
        log_end: Offset(log_end),
        last_epoch,
        credit_bytes: 100,
        files_from: None,
    }
}

fn progress(written: i64, durable: i64) -> Progress {
    let (written_end, durable_end) = (Offset(written), Offset(durable));
    Progress { epoch: EPOCH, log_start: Offset(0), written_end, durable_end, credit_bytes: 100 }
}

fn source(log_end: i64, bounds: LogBounds) -> Source {
    Source { log_end: Offset(log_end), bounds, is_awaited: false }
}

fn replicas(in_sync: &[NodeId], in_sync_min: usize) -> Replicas {
    Replicas::new(ME, EPOCH, Offset(10), Duration::from_secs(1), membership(in_sync, in_sync_min), at(0))
}

#[test]
fn a_reset_has_the_state_of_producers_whose_batches_were_deleted() {
    let header = |sequence| {
        let mut builder = Builder::new(Timestamp(1)).idempotent(ProducerId(7), 0, sequence);
        builder.push(&RecordOut::default());
        builder.build().header
    };
    let mut producers = Producers::default();
    producers.record(&header(0), None, Timestamp(1), Offset(1));
    let epochs = epochs();
    let log = LeaderLog { producers: &producers, ..log(&epochs) };

    let answer = replicas(&[ME, B], 1).attach(at(0), B, attach(0, None), log);
    let Attached::Reset { known, .. } = answer else { panic!("{answer:?}") };
    let known = Checkpoint::decode(&known).expect("a checkpoint").producers;
    assert_eq!(known.check_sequence(&header(2)), Err(Refused::OutOfOrder { sent: 2, last: 0 }));
}

#[test]
fn attaching_returns_where_the_logs_diverge() {
    let epochs = epochs();
    let mut replicas = replicas(&[ME, B], 1);
    let mut answer = |attach| replicas.attach(at(0), B, attach, log(&epochs));
    let stream = Attached::Stream { epoch: EPOCH, high_watermark: Offset(12), removed: Default::default() };
    assert_eq!(answer(attach(20, Some(4))), stream.clone());
    assert_eq!(answer(attach(10, Some(1))), stream.clone(), "ends with an earlier epoch");
    assert_eq!(answer(attach(7, None)), stream, "an empty log after a reset");
    let diverged = |last, end| Attached::Diverged { epoch: EPOCH, last_epoch: LeaderEpoch(last), end: Offset(end) };
    assert_eq!(answer(attach(11, Some(1))), diverged(1, 10), "more records of an earlier epoch than the leader has");
    assert_eq!(answer(attach(21, Some(4))), diverged(4, 20));
    assert_eq!(answer(attach(15, Some(3))), diverged(1, 10), "an epoch that the leader does not have");
    let known = Checkpoint { upto: Offset(5), ..Checkpoint::default() }.encode();
    let reset = Attached::Reset { epoch: EPOCH, start: Offset(5), known: known.into() };
    assert_eq!(answer(attach(4, Some(1))), reset.clone(), "the next records are deleted");
    assert_eq!(answer(attach(15, Some(0))), reset, "older than all known epochs");
    assert_eq!(answer(Attach { epoch: LeaderEpoch(3), ..attach(20, Some(4)) }), Attached::Fenced { current: EPOCH });
    assert_eq!(answer(Attach { epoch: LeaderEpoch(5), ..attach(20, Some(4)) }), Attached::NotYet { epoch: EPOCH });
    let unknown = replicas.attach(at(0), NodeId(9), attach(20, Some(4)), log(&epochs));
    assert_eq!(unknown, Attached::NotYet { epoch: EPOCH });
}

#[test]
fn the_high_watermark_waits_for_current_and_requested_in_sync_sets() {
    let epochs = epochs();
    let mut replicas = replicas(&[ME, B], 1);
    for (node, end) in [(B, 20), (C, 14)] {
        replicas.attach(at(0), node, attach(end, Some(4)), log(&epochs));
        replicas.progress(at(0), node, progress(end, end - 1), Offset(20));
    }
    let committed = |replicas: &Replicas, durability| replicas.committed(durability, Offset(20)).map(|end| end.0);
    assert_eq!(committed(&replicas, Durability::Fsync), Some(19));
    assert_eq!(committed(&replicas, Durability::Replicated), Some(20));
    let wanted = replicas.wanted_in_sync(at(0), log(&epochs), Durability::Fsync, &set(&[]), |_| true);
    assert_eq!(wanted, Some(set(&[ME, B, C])), "C has all committed records and has reached this epoch");
    replicas.ask(set(&[ME, B, C]), &set(&[]));
    assert_eq!(
        committed(&replicas, Durability::Fsync),
        Some(13),
        "C may be elected as soon as the request is accepted"
    );
    assert_eq!(
        replicas.wanted_in_sync(at(0), log(&epochs), Durability::Fsync, &set(&[]), |_| true),
        None,
        "one request at a time"
    );
    replicas.applied(membership(&[ME, B], 1), at(0));
    assert_eq!(
        committed(&replicas, Durability::Fsync),
        Some(13),
        "the partition epoch is the same, so the request stays open"
    );
    replicas.applied(versioned(&[ME, B], 1, 2), at(0));
    assert_eq!(
        committed(&replicas, Durability::Fsync),
        Some(19),
        "the request is void, because the partition has changed"
    );
    let request = replicas.ask(set(&[ME, B, C]), &set(&[]));
    replicas.refused(&InSyncRequest { partition_epoch: 1, ..request.clone() });
    assert_eq!(committed(&replicas, Durability::Fsync), Some(13), "the answer to an earlier request");
    replicas.refused(&request);
    assert_eq!(committed(&replicas, Durability::Fsync), Some(19), "refused");
    replicas.ask(set(&[ME]), &set(&[]));
    assert_eq!(committed(&replicas, Durability::Fsync), Some(19), "a replica that is to be removed counts until then");
    replicas.applied(versioned(&[ME], 1, 3), at(0));
    assert_eq!(committed(&replicas, Durability::Fsync), Some(20));
    replicas.applied(versioned(&[ME], 2, 4), at(0));
    assert_eq!(committed(&replicas, Durability::Fsync), None, "too few in-sync replicas");
}

/// Calls `wanted_in_sync` every 50 ms, as a broker does, and returns the first requested set with its time.
fn first_request(replicas: &mut Replicas, from_ms: u64, upto_ms: u64, log_end: i64) -> Option<(u64, BTreeSet<NodeId>)> {
    first_request_with(replicas, &[], from_ms, upto_ms, log_end)
}

/// Like [`first_request`], while these followers are hindered.
fn first_request_with(
    replicas: &mut Replicas,
    blocked: &[NodeId],
    from_ms: u64,
    upto_ms: u64,
    log_end: i64,
) -> Option<(u64, BTreeSet<NodeId>)> {
    let blocked = set(blocked);
    let epochs = epochs();
    let log = LeaderLog { end: Offset(log_end), ..log(&epochs) };
    let check = |ms| Some((ms, replicas.wanted_in_sync(at(ms), log, Durability::Fsync, &blocked, |_| true)?));
    (from_ms..=upto_ms).step_by(50).find_map(check)
}

/// A leader whose log ends at 20, with followers B and C that have reached these ends.
fn with_followers(ends: [i64; 2]) -> Replicas {
    let epochs = epochs();
    let mut replicas = replicas(&[ME, B, C], 1);
    for (node, end) in [B, C].into_iter().zip(ends) {
        replicas.attach(at(0), node, attach(end, Some(4)), log(&epochs));
        replicas.progress(at(0), node, progress(end, end), Offset(20));
    }
    replicas
}

#[test]
fn a_lagging_follower_leaves_and_an_idle_one_stays() {
    let mut replicas = with_followers([20, 14]);
    assert_eq!(first_request(&mut replicas, 0, 1_000, 20), None);
    assert_eq!(first_request(&mut replicas, 1_050, 60_000, 20), Some((1_050, set(&[ME, B]))));
    let request = replicas.ask(set(&[ME, B]), &set(&[]));
    assert_eq!(request.moves, [InSyncMove { node: C, joins: false, cause: InSyncCause::Lags }]);
}

#[test]
fn a_blocked_follower_leaves_soon_after_it_lacks_records_and_returns_later() {
    let mut replicas = with_followers([20, 20]);
    assert_eq!(first_request_with(&mut replicas, &[C], 0, 60_000, 20), None, "C has all records");
    replicas.sent(at(60_000), B, Offset(21), 50, source(21, LogBounds::default()));
    replicas.progress(at(60_000), B, progress(21, 21), Offset(21));
    let left = first_request_with(&mut replicas, &[C], 60_050, 61_000, 21);
    assert_eq!(left, Some((60_550, set(&[ME, B]))), "500 ms after the last check at which it lacked none");
    let request = replicas.ask(set(&[ME, B]), &set(&[C]));
    assert_eq!(request.moves, [InSyncMove { node: C, joins: false, cause: InSyncCause::NoSpace }]);
    replicas.applied(versioned(&[ME, B], 1, 2), at(60_600));
    replicas.sent(at(60_600), C, Offset(21), 50, source(21, LogBounds::default()));
    replicas.progress(at(60_600), C, progress(21, 21), Offset(21));
    assert_eq!(first_request_with(&mut replicas, &[C], 60_650, 90_000, 21), None, "C is still hindered");
    assert_eq!(first_request(&mut replicas, 90_050, 90_050, 21), Some((90_050, set(&[ME, B, C]))));
}

#[test]
fn a_follower_that_may_not_join_is_left_out_of_requests() {
    let epochs = epochs();
    let wanted = |in_sync: &[NodeId]| {
        let mut replicas = with_followers([20, 20]);
        replicas.applied(versioned(in_sync, 2, 2), at(0));
        replicas.wanted_in_sync(at(0), log(&epochs), Durability::Fsync, &set(&[]), |node| node != C)
    };
    assert_eq!(wanted(&[ME]), Some(set(&[ME, B])));
    assert_eq!(wanted(&[ME, B]), None);
    assert_eq!(wanted(&[ME, B, C]), None, "only the controller removes a replica for this reason");
}

#[test]
fn idle_time_does_not_count_as_lag() {
    let mut replicas = with_followers([20, 20]);
    assert_eq!(first_request(&mut replicas, 0, 60_000, 20), None);
    // A record after the idle period: B had no time to fetch it yet, and C's session has just ended.
    replicas.session_down(C);
    assert_eq!(first_request(&mut replicas, 60_050, 61_000, 21), None);
    replicas.sent(at(61_000), B, Offset(21), 50, source(21, LogBounds::default()));
    replicas.progress(at(61_000), B, progress(21, 21), Offset(21));
    assert_eq!(
        first_request(&mut replicas, 61_050, 70_000, 21),
        Some((61_050, set(&[ME, B]))),
        "C has been detached for too long"
    );
    let request = replicas.ask(set(&[ME, B]), &set(&[]));
    assert_eq!(request.moves, [InSyncMove { node: C, joins: false, cause: InSyncCause::Detached }]);
}

#[test]
fn pauses_of_the_leaders_process_do_not_count_as_lag() {
    let mut replicas = with_followers([20, 14]);
    assert_eq!(first_request(&mut replicas, 0, 500, 20), None);
    // The process was paused for a minute. The followers' reports, also for the next records, are still in its socket
    // buffers.
    assert_eq!(first_request(&mut replicas, 60_500, 60_500, 25), None);
    assert_eq!(
        first_request(&mut replicas, 60_550, 62_000, 25),
        Some((60_550, set(&[ME, B]))),
        "C lags for 1 s without the pause"
    );
}

#[test]
fn a_follower_joins_only_after_reaching_the_epoch_start() {
    let epochs = epochs();
    let mut replicas = replicas(&[ME], 1);
    let log = LeaderLog { high_watermark: Offset(8), ..log(&epochs) };
    replicas.attach(at(0), B, attach(9, Some(1)), log);
    replicas.progress(at(0), B, progress(9, 9), Offset(20));
    assert_eq!(
        replicas.wanted_in_sync(at(0), log, Durability::Fsync, &set(&[]), |_| true),
        None,
        "past the high watermark, but before the epoch start"
    );
    replicas.sent(at(0), B, Offset(10), 50, source(20, LogBounds::default()));
    replicas.progress(at(0), B, progress(10, 10), Offset(20));
    assert_eq!(replicas.wanted_in_sync(at(0), log, Durability::Fsync, &set(&[]), |_| true), Some(set(&[ME, B])));
}

#[test]
fn a_distant_follower_that_writes_fast_gets_more_than_its_credit() {
    const MIB: u64 = 1 << 20;
    let bounds = LogBounds { high_watermark: Offset(12), log_start: Offset(0) };
    let allowed = |round_trip_ms| {
        let mut replicas = replicas(&[ME, B], 1);
        replicas.attach(at(0), B, Attach { credit_bytes: 4 * MIB, ..attach(15, Some(4)) }, log(&epochs()));
        replicas.set_round_trip(B, Duration::from_millis(round_trip_ms));
        replicas.sent(at(0), B, Offset(17), 20 * MIB, source(20, bounds));
        replicas.progress(at(200), B, Progress { credit_bytes: 24 * MIB, ..progress(17, 17) }, Offset(20));
        replicas.due(at(200), B, source(20, bounds)).map(|due| due.bytes_max)
    };
    assert_eq!([1, 40].map(allowed), [Some(4 * MIB), Some(8 * MIB)]);
}

#[test]
fn only_a_follower_in_sync_gets_the_overdraft_of_the_store() {
    let bounds = LogBounds { high_watermark: Offset(12), log_start: Offset(0) };
    let allowed = |node| {
        let mut replicas = replicas(&[ME, B], 1);
        replicas.attach(at(0), node, attach(15, Some(4)), log(&epochs()));
        replicas.set_via_store(node, true);
        replicas.due(at(0), node, source(20, bounds)).map(|due| due.bytes_max)
    };
    assert_eq!([B, C].map(allowed), [Some(100 + crate::partition::stream::STORE_OVERDRAFT_BYTES), Some(100)]);
}

#[test]
fn a_follower_that_is_steadily_behind_through_the_store_stays_in_sync() {
    let epochs = epochs();
    // The leader gets a record every 50 ms, and the follower reports as often. Returns whether it is late, and whether it stays.
    let run = |behind: i64| {
        let mut replicas = replicas(&[ME, B], 1);
        replicas.attach(at(0), B, attach(20, Some(4)), log(&epochs));
        replicas.set_via_store(B, true);
        let mut was_late = false;
        let mut stays = true;
        for step in 1..100 {
            let now = at(50 * step as u64);
            let end = 20 + step;
            replicas.sent(now, B, Offset(end), 1, source(end, LogBounds::default()));
            let written = (end - behind).max(20);
            replicas.progress(now, B, progress(written, written), Offset(end));
            let log = LeaderLog { end: Offset(end), ..log(&epochs) };
            stays &= replicas.wanted_in_sync(now, log, Durability::Fsync, &set(&[]), |_| true).is_none();
            was_late |= replicas.is_late(B);
        }
        (was_late, stays)
    };
    assert_eq!([2, 6, 30].map(run), [(false, true), (true, true), (true, false)]);
}

#[test]
fn a_late_follower_uses_the_store_again_when_it_has_all_records() {
    let mut replicas = with_followers([20, 20]);
    assert_eq!(first_request(&mut replicas, 0, 500, 21), None);
    assert!(replicas.is_late(B));
    replicas.pause_checks();
    assert!(!replicas.is_late(B));
}

#[test]
fn a_blocked_follower_gets_the_link_and_its_whole_time() {
    let epochs = epochs();
    let log = LeaderLog { end: Offset(21), ..log(&epochs) };
    let mut replicas = replicas(&[ME, B], 1);
    replicas.attach(at(0), B, attach(20, Some(4)), log);
    replicas.set_via_store(B, true);
    let stays = |ms| {
        replicas.wanted_in_sync(at(ms), log, Durability::Fsync, &set(&[B]), |_| true).is_none() && replicas.is_late(B)
    };
    assert_eq!([300, 550, 800, 850].map(stays), [true, true, true, false]);
}

#[test]
fn credit_limits_records_but_not_news() {
    let epochs = epochs();
    let mut replicas = replicas(&[ME, B], 1);
    let bounds = LogBounds { high_watermark: Offset(12), log_start: Offset(0) };
    replicas.attach(at(0), B, attach(15, Some(4)), log(&epochs));
    let due = |replicas: &Replicas, bounds| replicas.due(at(1), B, source(20, bounds));
    assert_eq!(due(&replicas, bounds), Some(Due { from: Offset(15), bytes_max: 100 }));
    replicas.sent(at(1), B, Offset(17), 130, source(20, bounds));
    assert_eq!(due(&replicas, bounds), None, "no credit");
    let later = LogBounds { high_watermark: Offset(15), ..bounds };
    assert_eq!(due(&replicas, later), Some(Due { from: Offset(17), bytes_max: 0 }));
    replicas.sent(at(1), B, Offset(17), 0, source(20, later));
    replicas.progress(at(0), B, Progress { credit_bytes: 150, ..progress(17, 17) }, Offset(20));
    assert_eq!(due(&replicas, later), Some(Due { from: Offset(17), bytes_max: 20 }));
    replicas.session_down(B);
    assert_eq!(due(&replicas, bounds), None);
}

#[test]
fn a_held_follower_gets_only_news() {
    let epochs = epochs();
    let mut replicas = replicas(&[ME, C], 1);
    for node in [B, C] {
        replicas.attach(at(0), node, attach(15, Some(4)), log(&epochs));
    }
    let bounds = |to| LogBounds { high_watermark: Offset(to), log_start: Offset(0) };
    let due = |replicas: &Replicas, ms, node| replicas.due(at(ms), node, source(20, bounds(12)));
    let records = Some(Due { from: Offset(15), bytes_max: 100 });
    replicas.sent(at(0), B, Offset(15), 0, source(20, bounds(12)));
    replicas.sent(at(0), C, Offset(15), 0, source(20, bounds(12)));
    replicas.hold(B, at(500));
    replicas.hold(C, at(500));
    assert!(replicas.is_catching_up(B) && !replicas.is_catching_up(C));
    assert_eq!(due(&replicas, 499, C), records, "in-sync replicas are not held");
    assert_eq!(due(&replicas, 499, B), None);
    assert_eq!(replicas.due_at(source(20, bounds(12)), |node| node == C), Some(at(500)));
    assert_eq!(replicas.due_at(source(15, bounds(12)), |_| false), None, "no records to send");
    let answer = replicas.due(at(499), B, source(20, bounds(13)));
    assert_eq!(answer, Some(Due { from: Offset(15), bytes_max: 0 }), "the high watermark is sent");
    assert_eq!(due(&replicas, 500, B), records);
    replicas.hold(B, at(1_000));
    replicas.ask(set(&[ME, B, C]), &set(&[]));
    assert_eq!(due(&replicas, 501, B), records, "the high watermark now waits for B");
    replicas.applied(versioned(&[ME, C], 1, 2), at(501));
    assert_eq!(due(&replicas, 501, B), None);
    replicas.release();
    assert_eq!(due(&replicas, 501, B), records);
}

#[test]
fn frequent_news_are_combined() {
    let epochs = epochs();
    let mut replicas = replicas(&[ME, B], 1);
    replicas.attach(at(0), B, attach(20, Some(4)), log(&epochs));
    let bounds = |to| LogBounds { high_watermark: Offset(to), log_start: Offset(0) };
    let alone = Some(Due { from: Offset(20), bytes_max: 0 });
    assert_eq!(replicas.due(at(7), B, source(20, bounds(13))), alone, "new bounds are sent immediately");
    replicas.sent(at(7), B, Offset(20), 0, source(20, bounds(13)));
    assert_eq!(replicas.due_at(source(20, bounds(13)), |_| false), None, "the bounds are unchanged");
    assert_eq!(replicas.due(at(8), B, source(20, bounds(14))), None);
    assert_eq!(replicas.due_at(source(20, bounds(14)), |_| false), Some(at(7) + BOUNDS_ONLY_INTERVAL));
    assert_eq!(replicas.due_at(source(20, bounds(14)), |to| to == B), None, "the next message includes the bounds");
    let with_records = Some(Due { from: Offset(20), bytes_max: 100 });
    assert_eq!(replicas.due(at(9), B, source(21, bounds(14))), with_records, "records are not delayed");
    replicas.sent(at(9), B, Offset(21), 50, source(21, bounds(14)));
    let last = Some(Due { from: Offset(21), bytes_max: 0 });
    assert_eq!(
        replicas.due(at(7) + BOUNDS_ONLY_INTERVAL, B, source(21, bounds(15))),
        last,
        "the last bounds are sent as well"
    );
}

#[test]
fn small_appends_are_batched_per_message() {
    let epochs = epochs();
    let mut replicas = replicas(&[ME, B], 1);
    let attached = Attach { credit_bytes: 1 << 20, ..attach(20, Some(4)) };
    replicas.attach(at(0), B, attached, log(&epochs));
    let bounds = LogBounds { high_watermark: Offset(12), log_start: Offset(0) };
    replicas.sent(at(0), B, Offset(20), 0, source(20, bounds));
    let answer = |to| Progress { credit_bytes: 1 << 20, ..progress(to, to) };
    let from = |due: Option<Due>| due.filter(|due| due.bytes_max > 0).map(|due| due.from.0);
    replicas.ordered(100);
    assert_eq!(from(replicas.due(at(1), B, source(21, bounds))), Some(20), "no message is in transit");
    replicas.sent(at(1), B, Offset(21), 100, source(21, bounds));
    assert_eq!(replicas.due_at(source(21, bounds), |_| false), None, "everything was sent");
    replicas.ordered(100);
    let later = LogBounds { high_watermark: Offset(20), ..bounds };
    assert_eq!(replicas.due(at(1), B, source(22, later)), None, "the bounds wait for the records");
    assert_eq!(replicas.due_at(source(22, later), |_| false), Some(at(1) + COALESCE_WAIT_MAX));
    let awaited = Source { is_awaited: true, ..source(22, later) };
    assert_eq!(from(replicas.due(at(1), B, awaited)), Some(21), "a producer waits for the followers");
    assert_eq!(
        from(replicas.due(at(1) + COALESCE_WAIT_MAX, B, source(22, bounds))),
        Some(21),
        "the maximum delay has passed"
    );
    replicas.ordered(100);
    replicas.progress(at(2), B, answer(21), Offset(23));
    assert_eq!(from(replicas.due(at(2), B, source(23, bounds))), Some(21), "the follower has reported");
    replicas.sent(at(2), B, Offset(23), 200, source(23, bounds));
    replicas.ordered(COALESCE_BYTES - 1);
    assert_eq!(replicas.due(at(2), B, source(24, bounds)), None);
    replicas.ordered(1);
    assert_eq!(from(replicas.due(at(2), B, source(25, bounds))), Some(23), "enough bytes for a message");
    replicas.sent(at(2), B, Offset(24), COALESCE_BYTES - 1, source(25, bounds));
    assert_eq!(replicas.due(at(2), B, source(25, bounds)), None, "few bytes are left");
}

#[test]
fn a_follower_that_lacks_much_gets_records_without_delay() {
    let epochs = epochs();
    let mut replicas = replicas(&[ME, B], 1);
    replicas.attach(at(0), B, attach(15, Some(4)), log(&epochs));
    let bounds = LogBounds { high_watermark: Offset(12), log_start: Offset(0) };
    replicas.sent(at(0), B, Offset(17), 60, source(20, bounds));
    assert_eq!(replicas.due(at(0), B, source(20, bounds)), Some(Due { from: Offset(17), bytes_max: 40 }));
    replicas.sent(at(0), B, Offset(20), 60, source(20, bounds));
    replicas.ordered(100);
    assert_eq!(replicas.due(at(9), B, source(21, bounds)), None, "no credit");
    assert_eq!(replicas.due_at(source(21, bounds), |_| false), None, "no deadline without credit");
}

#[test]
fn a_sync_is_reported_when_all_committed_records_are_durable() {
    let with = |durable, in_sync_min| {
        let mut replicas = replicas(&[ME, B], in_sync_min);
        replicas.attach(at(0), B, attach(20, Some(4)), log(&epochs()));
        replicas.progress(at(0), B, progress(20, durable), Offset(20));
        replicas
    };
    assert_eq!(with(11, 2).ask_as_synced(Offset(12), Offset(20)), None, "the follower has not synced");
    assert_eq!(with(20, 2).ask_as_synced(Offset(12), Offset(11)), None, "the leader has not synced");
    assert_eq!(with(9, 2).ask_as_synced(Offset(8), Offset(20)), None, "an earlier leader may have committed more");
    assert_eq!(with(20, 3).ask_as_synced(Offset(12), Offset(20)), None, "eligible replicas may not have synced");
    let mut replicas = with(12, 2);
    let request = replicas.ask_as_synced(Offset(12), Offset(12)).expect("both have synced");
    assert_eq!((request.in_sync, request.moves), (set(&[ME, B]), vec![]));
    assert_eq!(replicas.ask_as_synced(Offset(12), Offset(12)), None, "one request at a time");
}

#[test]
fn tombstones_stay_for_a_follower_that_copies_and_others_learn_of_their_removal() {
    let epochs = epochs();
    let log = LeaderLog { removed_tombstones_end: Offset(9), ..log(&epochs) };
    let mut replicas = replicas(&[ME], 1);
    let removed = |replicas: &mut Replicas, node, attach| match replicas.attach(at(0), node, attach, log) {
        Attached::Stream { removed, .. } => (removed.end.0, removed.end_since_empty.0),
        other => panic!("{other:?}"),
    };
    assert_eq!(replicas.tombstones_needed_from(at(0)), None, "both are away");
    assert_eq!(removed(&mut replicas, B, Attach { log_start: Offset(5), ..attach(5, None) }), (9, 0));
    assert_eq!(removed(&mut replicas, B, attach(7, Some(1))), (9, 0));
    assert_eq!(removed(&mut replicas, C, attach(10, Some(1))), (9, 9));
    replicas.progress(at(1_000), B, progress(7, 7), Offset(20));
    replicas.progress(at(2_000), C, progress(10, 10), Offset(20));
    assert_eq!(replicas.tombstones_needed_from(at(3_600_999)), Some(Offset(7)));
    replicas.session_down(C);
    assert_eq!(replicas.tombstones_needed_from(at(3_601_000)), Some(Offset(10)), "the first has stalled");
    replicas.applied(membership(&[ME, C], 1), at(3_601_000));
    assert_eq!(replicas.tombstones_needed_from(at(3_601_000)), None, "the second is away, and was in sync");
    assert_eq!(replicas.remove_tombstones(Offset(8)), [B]);
    assert_eq!(replicas.streams().count(), 0);
    assert_eq!(removed(&mut replicas, B, attach(7, Some(1))), (9, 8));
}

#[test]
fn the_high_watermark_waits_for_a_follower_that_lacks_only_a_sync() {
    let epochs = epochs();
    let mut replicas = replicas(&[ME], 1);
    replicas.attach(at(0), B, attach(20, Some(4)), log(&epochs));
    // Returns whether it joins, and what could be committed.
    let check = |replicas: &mut Replicas, ms, durable, high_watermark| {
        replicas.progress(at(ms), B, progress(20, durable), Offset(20));
        let log = LeaderLog { high_watermark: Offset(high_watermark), ..log(&epochs) };
        let wanted = replicas.wanted_in_sync(at(ms), log, Durability::Fsync, &BTreeSet::new(), |_| true);
        (wanted.is_some(), replicas.committed(Durability::Fsync, Offset(20)).map_or(0, |it| it.0))
    };
    assert_eq!(check(&mut replicas, 0, 10, 12), (false, 20));
    assert_eq!(check(&mut replicas, 900, 10, 13), (false, 20), "its sync may hang");
    assert_eq!(check(&mut replicas, 1_100, 12, 14), (false, 20), "that sync took too long");
    assert_eq!(check(&mut replicas, 1_150, 14, 15), (false, 20), "it may join without a wait");
    assert_eq!(check(&mut replicas, 1_400, 14, 16), (false, 14));
    assert_eq!(check(&mut replicas, 1_700, 16, 16), (true, 16));
    assert_eq!(replicas.awaited(), Some((B, at(3_400))));
    assert!(!replicas.end_wait_if_due(at(3_399)) && replicas.end_wait_if_due(at(3_400)));
    assert_eq!(replicas.committed(Durability::Fsync, Offset(20)), Some(Offset(20)));
}
