//! Carries out the plan of a rebalance ([`crate::metadata::rebalancing`]).
//!
//! A plan waits while a node is down or the releases differ. It ends early if other moves begin, or if a disk that is to
//! receive replicas is full or would pass its limit: the sizes on which it was based no longer hold then. Its running copies finish, except those
//! to a full disk.

use super::super::Decision;
use super::super::draft::Draft;
use super::super::partition_state::Lead;
use super::super::reassign::{moving, taken_back};
use super::Planned;
use super::planner::{Planner, can_receive};
use crate::ids::{LogId, NodeId};
use crate::metadata::cluster_space::Fit;
use crate::metadata::image::{ConfigResource, Image, Partition};
use crate::metadata::rebalancing::{DONE, DONE_MAX, PLAN, Plan, Step};
use crate::metadata::records::Record;
use crate::metadata::snapshot::config_record;
use crate::words::nodes;
use std::collections::BTreeSet;

/// Why no step of a rebalance begins now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoRebalance {
    #[error("the cluster drains {}. Stop it when it is empty, or take that back with `chronik cluster drain ID --cancel`", nodes(.0))]
    Draining(BTreeSet<NodeId>),
    #[error("other replicas are being moved or added. Wait until that has finished")]
    Reassigning,
    #[error("the cluster is without {}. Start or drain what is down", nodes(.0))]
    Down(BTreeSet<NodeId>),
    #[error("the nodes run different releases. Finish the upgrade; `chronik cluster upgrade` shows it")]
    ReleasesDiffer,
    #[error("another rebalance is running. `chronik cluster rebalance --execute` shows its progress")]
    Running,
    #[error("the load of {} is not known: there was no answer. Try again", nodes(.0))]
    NoLoad(BTreeSet<NodeId>),
}

/// Checks whether the steps of the running plan may begin.
pub(super) fn check_undisturbed(image: &Image) -> Result<(), NoRebalance> {
    if !image.drained().is_empty() {
        return Err(NoRebalance::Draining(image.drained().clone()));
    }
    for topic in image.topics() {
        let is_other = |(partition, state): (i32, &Partition)| {
            let step = || image.rebalancing().0.get(&LogId { topic: topic.id, partition });
            state.is_reassigning() && !step().is_some_and(|step| step.is_running(state))
        };
        if topic.config.replicas.is_some() || (0..).zip(&topic.partitions).any(is_other) {
            return Err(NoRebalance::Reassigning);
        }
    }
    let down: BTreeSet<NodeId> = image.brokers().keys().copied().filter(|node| !image.is_active(*node)).collect();
    if !down.is_empty() {
        return Err(NoRebalance::Down(down));
    }
    let brokers = || image.brokers().values();
    match brokers().zip(brokers().skip(1)).all(|(one, next)| one.features == next.features) {
        true => Ok(()),
        false => Err(NoRebalance::ReleasesDiffer),
    }
}

/// Checks whether a new plan may begin.
pub fn check_rebalance(image: &Image) -> Result<(), NoRebalance> {
    if image.rebalancing().is_empty() { check_undisturbed(image) } else { Err(NoRebalance::Running) }
}

pub(in crate::metadata::controller) fn plan_record(plan: &Plan) -> Record {
    config_record(&ConfigResource::AllBrokers, PLAN, (!plan.is_empty()).then(|| plan.to_string()))
}

/// The steps that are not waiting: those that run or have finished, and those whose partitions an operator has reassigned or
/// deleted since. None of these partitions is moved again soon.
pub(in crate::metadata::controller) fn without_waiting(plan: &Plan, image: &Image) -> Plan {
    let waits =
        |log: &LogId, step: &Step| image.partition(log.topic, log.partition).is_some_and(|it| step.is_waiting(it));
    Plan(plan.0.iter().filter(|(log, step)| !waits(log, step)).map(|(log, step)| (*log, *step)).collect())
}

/// Lets the partitions rest that have changed during a plan. The plan ends in this draft.
pub(super) fn record_done(plan: &Plan, draft: &mut Draft) {
    let image = draft.image();
    let done = without_waiting(plan, image);
    if done.is_empty() {
        return;
    }
    let earlier: Vec<String> = image.done_plans().map(|(name, _)| name.clone()).collect();
    let last = earlier.last().and_then(|name| name[DONE.len()..].parse::<u64>().ok());
    for name in &earlier[..(earlier.len() + 1).saturating_sub(DONE_MAX)] {
        draft.push(config_record(&ConfigResource::AllBrokers, name, None));
    }
    // With leading zeros, the names sort by age.
    let name = format!("{DONE}{:020}", last.map_or(0, |last| last.saturating_add(1)));
    draft.push(config_record(&ConfigResource::AllBrokers, &name, Some(done.to_string())));
}

/// Decides the next steps of the running plan, or ends it.
pub(super) fn continue_plan(image: &Image) -> Decision<Planned> {
    let (mut draft, mut planned) = (Draft::new(image), Planned::default());
    let plan = image.rebalancing();
    if plan.is_empty() {
        return draft.decide(planned);
    }
    let steps = |which: fn(Step, &Partition) -> bool| plan.steps(image).filter(move |it| which(it.1, it.2));
    let is_lost = |step: Step| {
        let is_full = image.is_active(step.target()) && !can_receive(image, step.target());
        step.is_copy() && is_full || image.broker(step.target()).is_none()
    };
    let verdict = check_undisturbed(image);
    let mut planner = Planner::new(image);
    let is_outdated = matches!(verdict, Err(NoRebalance::Draining(_) | NoRebalance::Reassigning))
        || steps(Step::is_running).chain(steps(Step::is_waiting)).any(|(_, step, _)| is_lost(step))
        || steps(Step::is_waiting).any(|(log, step, _)| step.is_copy() && planner.fit(log, step.target()) == Fit::No);
    let waits = steps(Step::is_waiting).next().is_some();
    if !waits && steps(Step::is_running).next().is_none() {
        draft.push(plan_record(&Plan::default()));
        record_done(plan, &mut draft);
        planned.ends_rebalance = true;
    } else if is_outdated {
        let mut rest = without_waiting(plan, image);
        for (log, ..) in steps(Step::is_running).filter(|(_, step, _)| is_lost(*step)) {
            if let Some(target) = taken_back(image, log) {
                draft.update_from(log, target, None, Lead::Keep);
                rest.0.remove(&log);
            }
        }
        if rest != *plan {
            draft.push(plan_record(&rest));
            planned.cuts_rebalance = true;
        }
    } else if waits && verdict.is_ok() {
        for (log, step, state) in steps(Step::is_waiting) {
            let (target, lead) = match step {
                Step::Copy { from, to } => (planner.move_replica(log, state, from, to), Lead::Keep),
                Step::Lead { to } => {
                    let others = state.replicas.iter().copied().filter(|node| *node != to);
                    (moving(state, [to].into_iter().chain(others).collect()).ok(), Lead::Prefer)
                }
            };
            planned.steps += usize::from(target.is_some_and(|target| draft.update_from(log, target, None, lead)));
        }
    }
    draft.decide(planned)
}
