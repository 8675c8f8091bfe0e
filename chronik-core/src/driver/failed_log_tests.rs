//! How the driver handles a log that failed in an operation of another component, and completions that arrive after a
//! truncation or an election.

use super::{AppendError, Completion, Environment, HostEffect, Inboxes, Part, PartitionDriver, RoleChange};
use crate::batch::{Builder, CheckedBatch, RecordOut};
use crate::ids::{LeaderEpoch, NodeId, Offset, ProducerId};
use crate::partition::flush::Flush;
use crate::partition::leader::{Acks, Durability};
use crate::partition::recovery::Recovered;
use crate::partition::replicas::Membership;
use crate::partition::verification::{Unverified, Verification};
use crate::pending::{Done, Inbox, Started};
use crate::replication::{Attach, Message};
use crate::throttle::Throttles;
use crate::time::{Monotonic, Now, Timestamp};
use crate::wal::{Appended, Chunk, LogState, ReadRange, Refused, Rejected, Run, Wal, WalError};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A log that failed in an operation that was not reported to the driver. With `accepts_appends`, a log that accepts
/// everything.
#[derive(Default)]
struct TestLog {
    accepts_appends: bool,
    /// Pending calls, which the test completes.
    calls: Arc<Calls>,
}

#[derive(Default)]
struct Calls {
    appends: Mutex<Vec<Done<Result<Appended, WalError>>>>,
    syncs: Mutex<Vec<Done<Result<Offset, WalError>>>>,
    /// The result of [`Wal::state`].
    state: Mutex<LogState>,
}

fn accepting_log() -> TestLog {
    TestLog { accepts_appends: true, ..TestLog::default() }
}

impl Wal for TestLog {
    fn state(&self) -> LogState {
        *self.calls.state.lock().expect("one thread")
    }
    fn append(
        &self,
        run: Run,
        done: Done<Result<Appended, WalError>>,
    ) -> Result<Started<Result<Appended, WalError>>, Box<Rejected>> {
        if self.accepts_appends {
            self.calls.appends.lock().expect("one thread").push(done);
            return Ok(Started::Later);
        }
        Err(Box::new(Rejected { why: Refused::Failed, run }))
    }
    fn sync(&self, _: Offset, done: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>> {
        self.calls.syncs.lock().expect("one thread").push(done);
        Started::Later
    }
    fn read(&self, _: ReadRange, _: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>> {
        Started::Later
    }
    fn truncate_suffix(&self, _: Offset, _: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        Started::Later
    }
    fn truncate_prefix(&self, _: Offset, _: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        Started::Later
    }
    fn reset(&self, _: Offset, _: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        Started::Later
    }
    fn offset_for_timestamp(
        &self,
        _: Timestamp,
        _: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        Started::Later
    }
    fn meta_put(
        &self,
        _: Vec<(String, Option<Bytes>)>,
        _: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        Started::Later
    }
    fn meta_get(&self, _: &str, _: Done<Result<Option<Bytes>, WalError>>) -> Started<Result<Option<Bytes>, WalError>> {
        Started::Later
    }
    fn close(&self, _: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        Started::Later
    }
}

/// Completions that were not passed to the driver yet.
#[derive(Default)]
struct Reports(Mutex<Vec<Completion>>);

struct IgnoreReads;
struct WrittenInbox(Arc<Reports>);
struct DurableInbox(Arc<Reports>);

impl<T> Inbox<T> for IgnoreReads {
    fn deliver(&self, _: u64, _: T) {}
}
impl Inbox<Result<Appended, WalError>> for WrittenInbox {
    fn deliver(&self, token: u64, outcome: Result<Appended, WalError>) {
        self.0.0.lock().expect("one thread").push(Completion::Written(token, outcome));
    }
}
impl Inbox<Result<Offset, WalError>> for DurableInbox {
    fn deliver(&self, token: u64, outcome: Result<Offset, WalError>) {
        self.0.0.lock().expect("one thread").push(Completion::Durable(token, outcome));
    }
}

fn driver_over(log: TestLog, part: Part, epoch: i32, now: Now) -> PartitionDriver<()> {
    driver_with(log, part, epoch, now, &Arc::default())
}

fn driver_with(log: TestLog, part: Part, epoch: i32, now: Now, reports: &Arc<Reports>) -> PartitionDriver<()> {
    let first = RoleChange {
        epoch: LeaderEpoch(epoch),
        durability: Durability::Fsync,
        flush: Flush::default(),
        throttled: false,
        part,
    };
    let (written, durable) = (Arc::new(WrittenInbox(reports.clone())), Arc::new(DurableInbox(reports.clone())));
    let inboxes = Inboxes { written, durable, read: Arc::new(IgnoreReads) };
    let environment = Environment { node: ME, log: Arc::new(log), inboxes, throttles: Throttles::unlimited() };
    PartitionDriver::new(environment, Recovered::empty(LogState::default()), first, BTreeSet::new(), now)
}

fn lead() -> Part {
    let membership = Membership {
        replicas: BTreeSet::from([ME, NodeId(2)]),
        in_sync: BTreeSet::from([ME, NodeId(2)]),
        in_sync_min: 1,
        partition_epoch: 0,
    };
    Part::Lead {
        membership,
        lag_max: Duration::from_secs(1),
        floor: Default::default(),
        read_only: None,
        unclean_epoch: None,
    }
}

fn batch() -> CheckedBatch {
    let mut builder = Builder::new(Timestamp(1));
    builder.push(&RecordOut { value: Some(b"one"), ..RecordOut::default() });
    CheckedBatch::trusted(builder.build())
}

const ME: NodeId = NodeId(1);
const NOW: Now = Now { monotonic: Monotonic(Duration::ZERO), wall: Timestamp(1) };

#[test]
fn a_new_leader_whose_truncation_failed_refuses_appends() {
    let follow = Part::Follow { leader: Some(NodeId(2)), unclean_epoch: None, uncompared_epoch: None };
    let mut driver = driver_over(accepting_log(), follow, 0, NOW);
    // The role's state assumes more records than the log has. Another append would leave a gap.
    driver.log_failed(WalError::Full, NOW);
    let next = RoleChange {
        epoch: LeaderEpoch(1),
        durability: Durability::Fsync,
        flush: Flush::default(),
        throttled: false,
        part: lead(),
    };
    driver.become_role(next, NOW);
    assert!(driver.leader().is_some() && driver.has_failed());
    let refused = driver.append(batch(), Acks::Leader, Some(()), NOW);
    assert!(matches!(refused, Err(AppendError::Log(Refused::Failed))), "{refused:?}");
}

#[test]
fn without_syncs_a_new_leader_has_promised_the_records_of_earlier_epochs() {
    let mut test = LeaderTest::new();
    test.append();
    let (epoch, durability) = (LeaderEpoch(1), Durability::Replicated);
    let next = RoleChange { epoch, durability, flush: Flush::default(), throttled: false, part: lead() };
    test.write(1);
    test.deliver_reports();
    test.driver.become_role(next, NOW);
    assert_eq!((test.driver.status().high_watermark, test.driver.promised().end), (Offset(0), Offset(1)));
}

#[test]
fn a_leader_goes_offline_when_its_log_refuses_an_append() {
    let mut driver = driver_over(TestLog::default(), lead(), 0, NOW);
    let refused = driver.append(batch(), Acks::All, Some(()), NOW);
    assert!(matches!(refused, Err(AppendError::Log(Refused::Failed))), "{refused:?}");
    // This is reported to the controller, which elects another leader.
    assert!(driver.has_failed());
    assert!(driver.take_host_effects().iter().any(|effect| matches!(effect, HostEffect::Failed { .. })));
}

#[test]
fn a_follower_gets_the_new_log_start_after_an_unreported_trim() {
    let Part::Lead { mut membership, lag_max, floor, read_only, unclean_epoch } = lead() else {
        unreachable!("it leads")
    };
    membership.in_sync = BTreeSet::from([ME]);
    let mut driver =
        driver_over(accepting_log(), Part::Lead { membership, lag_max, floor, read_only, unclean_epoch }, 0, NOW);
    for _ in 0..2 {
        driver.append(batch(), Acks::Leader, Some(()), NOW).expect("the log accepts all appends");
    }
    driver.complete(Completion::Durable(0, Ok(Offset(2))), NOW);
    driver.session_up(NodeId(2), NOW);
    let attach = Attach {
        epoch: LeaderEpoch(0),
        log_start: Offset(0),
        log_end: Offset(0),
        last_epoch: None,
        credit_bytes: 1 << 20,
        files_from: None,
    };
    driver.received(NodeId(2), Message::Attach(attach), NOW);
    driver.take_host_effects();
    // The first read fails, because the start of the log was trimmed without a report to the driver.
    let gone = WalError::OutOfRange { start: Offset(1), end: Offset(2) };
    driver.complete(Completion::Read(1, Err(gone)), NOW);
    let effects = driver.take_host_effects();
    let starts: Vec<Offset> = effects
        .iter()
        .filter_map(|effect| match effect {
            HostEffect::Send { to: NodeId(2), message: Message::Records(records) } => Some(records.log_start),
            _ => None,
        })
        .collect();
    assert_eq!(starts, [Offset(1)], "with an earlier start the follower would wait for ever: {effects:?}");
}

/// A leader whose log accepts all appends and completes them when the test says so.
struct LeaderTest {
    driver: PartitionDriver<()>,
    calls: Arc<Calls>,
    reports: Arc<Reports>,
}

impl LeaderTest {
    fn new() -> Self {
        let (log, reports) = (accepting_log(), Arc::<Reports>::default());
        let calls = log.calls.clone();
        Self { driver: driver_with(log, lead(), 0, NOW, &reports), calls, reports }
    }

    fn append(&mut self) {
        self.driver.append(batch(), Acks::Leader, Some(()), NOW).expect("the log accepts all appends");
    }

    fn become_role(&mut self, epoch: i32, part: Part) {
        let (epoch, durability) = (LeaderEpoch(epoch), Durability::Fsync);
        self.driver.become_role(RoleChange { epoch, durability, flush: Flush::default(), throttled: false, part }, NOW);
    }

    /// Another node leads from that epoch on.
    fn follow(&mut self, epoch: i32) {
        self.become_role(epoch, Part::Follow { leader: Some(NodeId(2)), unclean_epoch: None, uncompared_epoch: None });
    }

    /// Completes all pending appends, with this written end.
    fn write(&self, end: i64) {
        let appends = std::mem::take(&mut *self.calls.appends.lock().expect("one thread"));
        appends.into_iter().for_each(|done| done.complete(Ok(Appended { written_end: Offset(end) })));
    }

    /// Completes all pending syncs with this durable end. Returns their number.
    fn sync(&self, end: i64) -> usize {
        let syncs = std::mem::take(&mut *self.calls.syncs.lock().expect("one thread"));
        syncs.into_iter().map(|done| done.complete(Ok(Offset(end)))).count()
    }

    /// Passes the log's completions to the driver.
    fn deliver_reports(&mut self) {
        let reports = std::mem::take(&mut *self.reports.0.lock().expect("one thread"));
        reports.into_iter().for_each(|report| self.driver.complete(report, NOW));
    }

    fn ends(&self) -> (i64, i64) {
        let (written, durable) = self.driver.leader().expect("it leads").own_ends();
        (written.0, durable.0)
    }
}

#[test]
fn completions_from_before_a_truncation_are_ignored_after_it() {
    let mut test = LeaderTest::new();
    (0..3).for_each(|_| test.append());
    test.write(2);
    test.deliver_reports();
    test.sync(2);
    // Another node leads and has none of the records. The completions of the sync and of the third append were not
    // delivered yet.
    test.follow(1);
    test.write(3);
    test.driver.cut(Recovered::empty(LogState::default()), NOW);
    test.become_role(2, lead());
    test.append();
    test.deliver_reports();
    assert_eq!(test.ends(), (0, 0), "the log has not completed the new batch");
    test.write(1);
    test.deliver_reports();
    test.sync(1);
    test.deliver_reports();
    assert_eq!(test.ends(), (1, 1));
}

#[test]
fn appends_that_survive_a_truncation_are_still_completed() {
    let mut test = LeaderTest::new();
    (0..3).for_each(|_| test.append());
    // The third record is truncated; the first two are not written yet.
    test.follow(1);
    let left = LogState { end: Offset(2), ..LogState::default() };
    test.driver.cut(Recovered::empty(left), NOW);
    test.become_role(2, lead());
    assert_eq!(test.ends(), (0, 0));
    *test.calls.state.lock().expect("one thread") = LogState { written_end: Offset(2), ..left };
    test.write(3);
    test.deliver_reports();
    assert_eq!(test.ends(), (2, 0), "from the state of the log, not from the completion");
    assert_eq!(test.sync(2), 1);
    test.deliver_reports();
    assert_eq!(test.ends(), (2, 2));
}

#[test]
fn appends_that_complete_during_the_recovery_count_as_written() {
    let mut test = LeaderTest::new();
    (0..2).for_each(|_| test.append());
    test.follow(1);
    let before = LogState { end: Offset(2), ..LogState::default() };
    *test.calls.state.lock().expect("one thread") = LogState { written_end: Offset(2), ..before };
    test.write(2);
    test.deliver_reports();
    test.driver.cut(Recovered::empty(before), NOW);
    test.become_role(2, lead());
    assert_eq!(test.ends(), (2, 0));
}

#[test]
fn a_verification_of_an_earlier_leader_epoch_gets_an_error_that_producers_retry() {
    let mut driver = driver_over(accepting_log(), lead(), 0, NOW);
    let first = Unverified { producer: ProducerId(7), epoch: 0, sequence: 0, enlists: false };
    let Ok(Verification::Needed(token)) = driver.verify(first, NOW) else { panic!("the producer is new") };
    let next = RoleChange {
        epoch: LeaderEpoch(1),
        durability: Durability::Fsync,
        flush: Flush::default(),
        throttled: false,
        part: lead(),
    };
    driver.become_role(next, NOW);
    let refused = driver.append_verified(batch(), Acks::All, Some(token), None, NOW);
    assert!(matches!(refused, Err(AppendError::NotLeader)), "{refused:?}");
}
