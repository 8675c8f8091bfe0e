//! Rules about the records of the share group.
//!
//! They see each request when a broker dispatches it, and its response when that leaves the broker. Records are acquired at
//! some time in between. A leader that does not know its successor may still deliver records, but cannot store anything.

use super::cluster_state::ClusterState;
use super::compaction::last_values;
use super::{Violation, violation};
use crate::node::{DELIVERIES_MAX, LOCK};
use chronik_core::batch::Header;
use chronik_core::ids::{LeaderEpoch, LogId, TopicId};
use chronik_core::share::partition::Verdict;
use chronik_core::time::{Monotonic, Timestamp};
use chronik_proto_kafka::api::share_fetch::AcquiredRecords;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Weak;
use std::time::Duration;

/// The first back-off and the delay of a group with waits.
pub const WAIT: Duration = Duration::from_millis(200);
/// The same, less a margin for clocks that drift.
const WAIT_MIN: Duration = Duration::from_millis(170);

/// What a worker says about records, by partition and offset.
pub type Verdicts = BTreeMap<LogId, BTreeMap<i64, Verdict>>;

/// A ShareFetch or ShareAcknowledge request that a broker has dispatched.
#[derive(Clone, Debug)]
pub struct Dispatched {
    pub worker: u64,
    /// Whether the session is open. It is dropped when the worker gives up the session's connection.
    pub session: Weak<Cell<bool>>,
    /// The time of the simulation, and that of the broker.
    pub at: (Duration, Monotonic),
    /// The leader epochs of the broker's replicas.
    pub epochs: BTreeMap<LogId, LeaderEpoch>,
    pub verdicts: Verdicts,
    /// Whether the records that it releases must wait.
    pub backs_off: bool,
}

/// Records in a response.
#[derive(Debug)]
pub struct Delivery {
    pub log: LogId,
    pub offsets: Range<i64>,
    pub count: i16,
    /// The time of the broker when the response leaves it.
    pub now: Monotonic,
    /// That of the simulation.
    pub at: Duration,
}

/// A record that its leader could deliver. While this stays equal, nothing has happened to the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub epoch: LeaderEpoch,
    pub offset: i64,
    pub version: u64,
}

/// The latest delivery of a record.
struct Lock {
    worker: u64,
    session: Weak<Cell<bool>>,
    epoch: LeaderEpoch,
    count: i16,
    /// It does not expire before this time. `None` after an acknowledgement.
    until: Option<Monotonic>,
}

#[derive(Default)]
struct Record {
    lock: Option<Lock>,
    /// A broker has received its acceptance.
    is_accepted: bool,
    /// When and by which leader its end was first confirmed.
    finished: Option<(Duration, LeaderEpoch)>,
    /// When and by which leader its latest release was confirmed, and the earliest end of its back-off.
    released: Option<(Duration, LeaderEpoch, Duration)>,
}

#[derive(Default)]
struct Queue {
    records: BTreeMap<i64, Record>,
    /// The latest leader that has delivered a record.
    epoch: Option<LeaderEpoch>,
}

/// A record that successive responses of a session have left out.
struct PassedOver {
    record: Waiting,
    times: usize,
    /// The most partitions of the session in these responses. Those that it has lost since then have had their turns.
    partitions_max: usize,
}

/// What the workers and the brokers have told each other.
#[derive(Default)]
pub struct Shares {
    queues: BTreeMap<LogId, Queue>,
    /// Workers with a request that arrived after they had given up its connection. It may end their next session.
    overtaken: BTreeSet<u64>,
    /// The records with a dead letter, by the name of their topic, and then by partition and offset.
    letters: BTreeMap<String, BTreeSet<(i32, i64)>>,
    /// The offsets that the batches of responses have covered, like `letters`, and whether any had a record there.
    found: BTreeMap<String, BTreeMap<(i32, i64), bool>>,
    /// The partitions of each topic when a worker first got one of its records. Later ones must be read from their beginning.
    first_partitions: BTreeMap<TopicId, usize>,
    /// For each session, the records that its latest responses with records have passed over.
    passed: BTreeMap<u64, BTreeMap<LogId, PassedOver>>,
    /// The partitions and offsets of the rejections that brokers have received, in any topic.
    rejected: BTreeSet<(i32, i64)>,
    /// The offsets at which workers have found records of transactions, by partition.
    pub transactional: BTreeSet<(i32, i64)>,
    /// When the batches without a timestamp were sent, by their checksums.
    pub untimed: BTreeMap<(LogId, u32), Duration>,
}

/// Whether the partition has no later leader epoch. A former leader may have lost its locks, and may have begun a new epoch.
fn is_current(cluster: &ClusterState, log: LogId, epoch: LeaderEpoch) -> bool {
    let partition = cluster.image.as_ref().and_then(|image| image.partition(log.topic, log.partition));
    partition.is_some_and(|partition| partition.leader_epoch == epoch)
}

impl Lock {
    /// Whether the worker certainly still has the record.
    fn holds(&self, epoch: LeaderEpoch, now: Monotonic, overtaken: &BTreeSet<u64>) -> bool {
        let is_open = self.session.upgrade().is_some_and(|is_open| is_open.get()) && !overtaken.contains(&self.worker);
        is_open && self.epoch == epoch && self.until.is_some_and(|until| now < until)
    }
}

impl Shares {
    /// Records a request. Returns the partitions whose acknowledgements must be refused, with the rule that says so.
    pub fn dispatch(&mut self, cluster: &ClusterState, request: &Dispatched) -> BTreeMap<LogId, Violation> {
        let (worker, mut refusals) = (request.worker, BTreeMap::new());
        if request.session.strong_count() == 0 {
            self.overtaken.insert(worker);
        }
        for (log, verdicts) in &request.verdicts {
            let (queue, epoch) = (self.queues.entry(*log).or_default(), request.epochs[log]);
            if queue.epoch > Some(epoch) && verdicts.values().any(|verdict| *verdict != Verdict::Renew) {
                let what =
                    format!("{log}: {epoch:?} confirms to worker {worker} after a delivery in {:?}", queue.epoch);
                refusals.insert(*log, Violation { rule: "former leaders confirm no acknowledgements", what });
            }
            for (offset, verdict) in verdicts {
                let record = queue.records.entry(*offset).or_default();
                record.is_accepted |= *verdict == Verdict::Accept;
                self.rejected.extend((*verdict == Verdict::Reject).then_some((log.partition, *offset)));
                let Some(lock) = &mut record.lock else { continue };
                let holds = is_current(cluster, *log, epoch) && lock.holds(epoch, request.at.1, &self.overtaken);
                if lock.worker != worker && holds {
                    let what = format!("{log}: worker {worker} acknowledges {offset}, which {} has", lock.worker);
                    refusals.insert(*log, Violation { rule: "workers acknowledge only their own records", what });
                } else if lock.worker == worker && !(holds && *verdict == Verdict::Renew) {
                    lock.until = None;
                }
            }
        }
        refusals
    }

    /// The response confirms the acknowledgements for a partition.
    pub fn confirm(&mut self, request: &Dispatched, log: LogId, at: Duration) {
        for (offset, verdict) in request.verdicts.get(&log).into_iter().flatten() {
            let record = self.queues.entry(log).or_default().records.entry(*offset).or_default();
            match verdict {
                Verdict::Accept | Verdict::Reject | Verdict::Gap => {
                    record.finished.get_or_insert((at, request.epochs[&log]));
                }
                Verdict::Renew => {
                    if let Some(lock) = record.lock.as_mut().filter(|lock| lock.worker == request.worker) {
                        lock.until = lock.until.map(|_| request.at.1 + LOCK);
                    }
                }
                Verdict::Release if request.backs_off => {
                    record.released = Some((at, request.epochs[&log], request.at.0 + WAIT_MIN));
                }
                Verdict::Release => {}
            }
        }
    }

    pub fn deliver(
        &mut self,
        cluster: &ClusterState,
        request: &Dispatched,
        delivery: &Delivery,
    ) -> Result<(), Violation> {
        let (worker, &Delivery { log, count, now, .. }) = (request.worker, delivery);
        let what = |offset: i64| format!("{log}: worker {worker} gets {offset} with the count {count}");
        if !(1..=DELIVERIES_MAX).contains(&count) {
            return violation("delivery counts stay within the limit", what(delivery.offsets.start));
        }
        // A late request may have changed the partitions of the session.
        let epoch = request.epochs.get(&log).copied().unwrap_or(LeaderEpoch(-1));
        if let Some(topic) = cluster.image.as_ref().and_then(|image| image.topic_by_id(log.topic)) {
            self.first_partitions.entry(log.topic).or_insert(topic.partitions.len());
        }
        let queue = self.queues.entry(log).or_default();
        let is_current = is_current(cluster, log, epoch);
        queue.epoch = queue.epoch.max(Some(epoch));
        for offset in delivery.offsets.clone() {
            let record = queue.records.entry(offset).or_default();
            if let Some((at, by)) = record.finished.filter(|(at, by)| *at < request.at.0 && *by <= epoch) {
                let what = format!("{} in {epoch:?}; its end was confirmed in {by:?} at {at:?}", what(offset));
                return violation("finished records are not delivered again", what);
            }
            if record.released.is_some_and(|(at, by, due)| at < request.at.0 && by <= epoch && delivery.at < due) {
                let what = format!("{} at {:?}, after the release {:?}", what(offset), delivery.at, record.released);
                return violation("no retry of a confirmed release comes early", what);
            }
            if !is_current {
                continue;
            }
            match &record.lock {
                // The response has waited for a write.
                Some(lock) if (lock.epoch, lock.count) > (epoch, count) => continue,
                Some(lock) if lock.holds(epoch, now, &self.overtaken) => {
                    let what = format!("{}, but worker {} has it", what(offset), lock.worker);
                    return violation("one worker has a record at a time", what);
                }
                Some(lock) if (lock.epoch, lock.count) == (epoch, count) => {
                    return violation("a leader counts each delivery", format!("{} again", what(offset)));
                }
                _ => {}
            }
            let (session, until) = (request.session.clone(), Some(request.at.1 + LOCK));
            record.lock = Some(Lock { worker, session, epoch, count, until });
        }
        Ok(())
    }

    /// A response has this batch at this time.
    pub fn check_delay(
        &self,
        cluster: &ClusterState,
        log: LogId,
        batch: &Header,
        at: Duration,
    ) -> Result<(), Violation> {
        // After an unclean election, a new record can have an offset that was due.
        let is_clean = cluster.histories.get(&log).is_some_and(|history| history.unclean.is_none());
        match self.untimed.get(&(log, batch.crc)) {
            Some(sent) if is_clean && batch.max_timestamp == Timestamp::NONE && at < *sent + WAIT_MIN => violation(
                "no record comes before its delay is over",
                format!("{log}: {} was sent at {sent:?}, and is delivered at {at:?}", batch.base_offset),
            ),
            _ => Ok(()),
        }
    }

    /// A response covers these offsets of a partition, with or without records, and has acquired some.
    pub fn find(
        &mut self,
        cluster: &ClusterState,
        log: LogId,
        content: &BTreeMap<i64, bool>,
        acquired: &[AcquiredRecords],
    ) -> Result<(), Violation> {
        if let Some(topic) = cluster.image.as_ref().and_then(|image| image.existing_or_soft_deleted(log.topic)) {
            let found = self.found.entry(topic.name.to_string()).or_default();
            content.iter().for_each(|(offset, has)| *found.entry((log.partition, *offset)).or_default() |= *has);
        }
        let mut offsets = acquired.iter().flat_map(|it| it.first_offset..=it.last_offset);
        match offsets.find(|offset| content.get(offset) != Some(&true)) {
            Some(offset) => violation("workers acquire only records that exist", format!("{log} has none at {offset}")),
            None => Ok(()),
        }
    }

    /// A response in a session with this many partitions has records, but not these, which its broker could deliver. That may
    /// happen once for each other partition. The rule allows more, since a partition loses a turn if another worker is faster.
    pub fn pass_over(
        &mut self,
        worker: u64,
        session: u64,
        partitions: usize,
        passed: Vec<(LogId, Waiting)>,
    ) -> Result<(), Violation> {
        let before = self.passed.remove(&session).unwrap_or_default();
        // A late request may have changed the partitions of the session.
        for (log, record) in passed.into_iter().filter(|_| !self.overtaken.contains(&worker)) {
            let earlier = before.get(&log).filter(|earlier| earlier.record == record);
            let times = 1 + earlier.map_or(0, |earlier| earlier.times);
            let partitions_max = partitions.max(earlier.map_or(0, |earlier| earlier.partitions_max));
            if times > 2 * partitions_max {
                let what = format!("{log}: worker {worker} got other records {times} times, and not {record:?}");
                return violation("the partitions of a session take turns", what);
            }
            self.passed.entry(session).or_default().insert(log, PassedOver { record, times, partitions_max });
        }
        Ok(())
    }

    /// The dead-letter topic has a committed letter for a record with this number of deliveries.
    pub fn letter(
        &mut self,
        topic: &str,
        partition: i32,
        offset: i64,
        count: i64,
        cause: &str,
    ) -> Result<(), Violation> {
        self.letters.entry(topic.to_owned()).or_default().insert((partition, offset));
        if self.found.get(topic).and_then(|found| found.get(&(partition, offset))) == Some(&false) {
            return violation(
                "dead letters name records that exist",
                format!("{topic}-{partition} has none at {offset}"),
            );
        }
        let is_wrong = match cause.contains("rejected") {
            true => !self.rejected.contains(&(partition, offset)),
            false => count != i64::from(DELIVERIES_MAX),
        };
        if is_wrong {
            let what = format!("{topic}-{partition}: {offset} has a letter after {count} deliveries: {cause}");
            return violation("only failed records get dead letters, with their cause", what);
        }
        Ok(())
    }

    /// Checks a partition that the group has finished. `committed` has the offsets of committed records if it has
    /// transactions. With `from_latest`, the group began at or before the first record that it got, unless the
    /// partition was added later.
    pub fn check_finished(
        &self,
        cluster: &ClusterState,
        log: LogId,
        committed: Option<Vec<i64>>,
        from_latest: bool,
    ) -> Result<(), Violation> {
        let (Some(history), none) = (cluster.histories.get(&log), BTreeMap::new()) else { return Ok(()) };
        let records = self.queues.get(&log).map_or(&none, |queue| &queue.records);
        let is_added = self.first_partitions.get(&log.topic).is_some_and(|count| log.partition as usize >= *count);
        let first = if from_latest && !is_added { records.keys().next().copied().unwrap_or(i64::MAX) } else { 0 };
        let kept = committed.unwrap_or_else(|| match cluster.forms.is_compacted(log) {
            true => last_values(cluster, log, history).into_iter().map(|offset| offset.0).collect(),
            false => (history.start.0..history.end.0).collect(),
        });
        let topic = cluster.image.as_ref().and_then(|image| image.topic_by_id(log.topic));
        let letters = topic.and_then(|topic| self.letters.get(&*topic.name));
        let is_done = |offset: &i64| {
            records.get(offset).is_some_and(|record| record.is_accepted)
                || letters.is_some_and(|letters| letters.contains(&(log.partition, *offset)))
        };
        match kept.into_iter().find(|offset| *offset >= first.max(history.start.0) && !is_done(offset)) {
            Some(offset) => violation(
                "each record is accepted or in the dead-letter topic",
                format!("{log}: the group has passed {offset}, which is neither"),
            ),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_may_wait_for_the_partitions_that_its_session_had() {
        let waiting = (LogId::default(), Waiting { epoch: LeaderEpoch(0), offset: 0, version: 0 });
        let first_violation = |sizes: &[usize]| {
            let mut shares = Shares::default();
            sizes.iter().position(|partitions| shares.pass_over(1, 1, *partitions, vec![waiting]).is_err())
        };
        assert_eq!(first_violation(&[2, 2, 2, 2, 2]), Some(4));
        assert_eq!(first_violation(&[3, 3, 3, 3, 2, 2, 2]), Some(6));
    }
}
