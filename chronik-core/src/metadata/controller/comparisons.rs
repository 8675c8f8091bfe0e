//! Collects the log ends of candidates, and completes the elections that wait for them ([`crate::metadata::log_comparison`]).
//!
//! Answers are not written as records. Brokers repeat them until there is a leader, so a new controller gets them, too. It
//! begins the time limit again. The memory is bounded by one answer for each replica of the partitions without a leader.

use super::Decision;
use super::brokers::LEADER_MOVES_PER_ROUND;
use super::draft::Draft;
use super::partition_state::Lead;
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset};
use crate::metadata::image::{Image, Partition};
use crate::metadata::log_comparison::{LogEnd, ReportedEnd};
use crate::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often the waiting elections are visited while no answer arrives.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How much longer an election waits for a candidate that runs. It may have just started, or its answer was lost.
const GRACE: Duration = Duration::from_secs(3);

/// The answers for one partition.
#[derive(Debug)]
struct Answers {
    leader_epoch: LeaderEpoch,
    /// When the election stops waiting for further answers.
    deadline: Monotonic,
    /// Each with the broker epoch of the process that has sent it.
    ends: BTreeMap<NodeId, (Offset, LogEnd)>,
    /// All replicas that have been candidates since the first answer.
    asked: BTreeSet<NodeId>,
}

impl Answers {
    /// Those of candidates that could lead now, and have not restarted since.
    fn usable(&self, image: &Image, log: LogId, state: &Partition) -> BTreeMap<NodeId, LogEnd> {
        let mut usable = BTreeMap::new();
        for (node, (broker_epoch, end)) in &self.ends {
            let can_lead = image.broker(*node).is_some_and(|it| it.epoch == *broker_epoch && it.serves(log));
            if can_lead && state.comparison.candidates.contains(node) {
                usable.insert(*node, *end);
            }
        }
        usable
    }

    /// Whether the election still waits for a candidate without a usable answer.
    fn waits_for(&self, node: NodeId, now: Monotonic, image: &Image, log: LogId, state: &Partition) -> bool {
        match image.broker(node) {
            Some(broker) if broker.serves(log) => now < self.deadline + GRACE,
            Some(_) => now < self.deadline && !state.comparison.is_among_running,
            None => false,
        }
    }
}

/// The state with the eligible replicas that lack committed records according to these answers. `None` if it has them already.
fn with_lacking(state: &Partition, ends: &BTreeMap<NodeId, LogEnd>) -> Option<Partition> {
    let committed = state.comparison.committed?;
    let was_lacking = |node: &NodeId| state.comparison.lacking.contains(node);
    let lacks = |node: &NodeId| ends.get(node).map_or(was_lacking(node), |end| end.lacks(committed));
    if state.elr.iter().all(|node| lacks(node) == was_lacking(node)) {
        return None;
    }
    let mut target = state.clone();
    target.comparison.lacking = state.elr.iter().copied().filter(lacks).collect();
    target.comparison.unverified.extend(&target.comparison.lacking);
    Some(target)
}

/// Whether only logs that lack committed records have answered, and the election waits for another one without a time limit.
fn waits_for_records(image: &Image, log: LogId, state: &Partition, ends: &BTreeMap<NodeId, LogEnd>) -> bool {
    let Some(topic) = image.topic_by_id(log.topic) else { return false };
    let all_lack = ends.keys().all(|node| state.comparison.lacking.contains(node));
    if all_lack && !state.unreported(image, &topic.config).is_empty() {
        return true;
    }
    let Some(committed) = state.comparison.committed else { return false };
    let is_empty = |end: &LogEnd| end.last_epoch.is_none() || end.offset == Offset::ZERO;
    let all_are_empty = ends.values().all(|end| is_empty(end) && end.lacks(committed));
    all_are_empty && !state.stopped_candidates(image, &topic.config).is_empty()
}

/// The elections of one round, for the controller's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compared {
    pub partitions: usize,
    /// The nodes with candidates that have not answered in time.
    pub absent: BTreeSet<NodeId>,
}

/// The answers that one controller has received during one term.
#[derive(Debug)]
pub struct Comparisons {
    timeout: Duration,
    answers: BTreeMap<LogId, Answers>,
    /// `None`: at once.
    next_check: Option<Monotonic>,
}

impl Comparisons {
    /// `timeout` counts from the first answer for a partition.
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, answers: BTreeMap::new(), next_check: None }
    }

    /// Takes the answers of a broker. Those of another broker epoch or leader epoch are ignored.
    pub fn report(&mut self, now: Monotonic, image: &Image, node: NodeId, broker_epoch: Offset, ends: &[ReportedEnd]) {
        if image.broker(node).is_none_or(|broker| broker.epoch != broker_epoch) {
            return;
        }
        for &ReportedEnd { log, leader_epoch, end } in ends {
            let candidates = pending(image, log, leader_epoch).map(|state| &state.comparison.candidates);
            let Some(candidates) = candidates.filter(|all| all.contains(&node)) else { continue };
            let deadline = now + self.timeout;
            let new = || Answers { leader_epoch, deadline, ends: BTreeMap::new(), asked: candidates.clone() };
            let answers = self.answers.entry(log).or_insert_with(new);
            if answers.leader_epoch != leader_epoch {
                *answers = new();
            }
            answers.ends.insert(node, (broker_epoch, end));
            self.next_check = None;
        }
    }

    /// Elects the leaders of the partitions whose candidates have all answered, or whose time is over. If the records are lost, a
    /// later call decides again.
    pub fn elect(&mut self, now: Monotonic, image: &Image) -> Decision<Compared> {
        let mut compared = Compared::default();
        if self.answers.is_empty() || self.next_check.is_some_and(|next| now < next) {
            return Decision::new(Vec::new(), compared);
        }
        let mut draft = Draft::new(image);
        let mut changed = 0;
        self.answers.retain(|log, answers| {
            let Some(state) = pending(image, *log, answers.leader_epoch) else { return false };
            if changed == LEADER_MOVES_PER_ROUND {
                return true;
            }
            let ends = answers.usable(image, *log, state);
            if let Some(target) = with_lacking(state, &ends) {
                changed += usize::from(draft.update_from(*log, target, None, Lead::Keep));
                return true;
            }
            if waits_for_records(image, *log, state, &ends) {
                // A candidate that has just returned when this wait ends still gets its `GRACE`.
                answers.deadline = answers.deadline.max(now);
                return true;
            }
            if state.comparison.committed.is_some() && !state.comparison.candidates.is_subset(&answers.asked) {
                answers.asked.extend(&state.comparison.candidates);
                answers.deadline = now + self.timeout;
            }
            let absent = || state.comparison.candidates.iter().filter(|node| !ends.contains_key(node));
            let waits = absent().any(|node| answers.waits_for(*node, now, image, *log, state));
            if !waits && !ends.is_empty() && draft.update(*log, None, Lead::Best(&ends)) {
                changed += 1;
                // Only the candidates have changed.
                if pending(draft.image(), *log, answers.leader_epoch).is_some() {
                    return true;
                }
                compared.partitions += 1;
                compared.absent.extend(absent());
                // No other log has confirmed the end of the elected one. An unclean election records its loss itself.
                if ends.len() == 1 && state.elr.iter().any(|node| ends.contains_key(node)) {
                    draft.record_data_loss(*log);
                }
            }
            true
        });
        self.next_check = (changed < LEADER_MOVES_PER_ROUND).then_some(now + CHECK_INTERVAL);
        draft.decide(compared)
    }
}

/// The state of a partition whose election waits for answers in this epoch.
fn pending(image: &Image, log: LogId, epoch: LeaderEpoch) -> Option<&Partition> {
    image.partition(log.topic, log.partition).filter(|it| it.leader_epoch == epoch && it.comparison.is_pending())
}
