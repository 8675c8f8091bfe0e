//! The plan of a running rebalance. [`super::controller::balance`] makes plans, and [`super::controller::plan_moves`]
//! carries them out.
//!
//! The plan is the configuration [`PLAN`] of all brokers, so a new controller continues it. It is a list of steps, at most
//! one for each partition:
//!
//! | Step | Meaning |
//! |---|---|
//! | `TOPIC-ID/3:1>4` | The replica of partition 3 on node 1 moves to node 4. |
//! | `TOPIC-ID/3:>4` | Node 4, which has a replica, becomes the preferred leader. |
//!
//! When a plan ends, its steps that no longer wait become another configuration of all brokers: [`DONE`] and a number. Their partitions
//! rest until the controller removes it.

use super::image::{ConfigResource, Image, Partition};
use super::topic_config::split_list;
use crate::ids::{LogId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub const PLAN: &str = "chronik.rebalance.plan";
/// The beginning of the names of finished plans. Only the controller sets them, and no client sees them.
pub const DONE: &str = "chronik.rebalance.done.";
/// The maximum number of finished plans; the oldest is dropped. The controller itself begins at most 80 while one rests.
pub const DONE_MAX: usize = 100;
/// What the controller balances by itself: one of [`MODES`].
pub const MODE: &str = "chronik.rebalance";
pub const MODES: &[&str] = &["off", "leaders", "auto"];
/// The maximum number of steps of a running plan, whose text must fit into a string of Kafka's protocol.
pub const STEPS_MAX: usize = 400;

/// What the controller balances by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Off,
    /// Changes leaders, and only recommends copies.
    Leaders,
    Auto,
}

impl Mode {
    pub fn named(name: &str) -> Option<Self> {
        MODES.iter().zip([Self::Off, Self::Leaders, Self::Auto]).find(|(known, _)| **known == name).map(|it| it.1)
    }

    pub fn name(self) -> &'static str {
        MODES[self as usize]
    }
}

/// The change of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Copy { from: NodeId, to: NodeId },
    Lead { to: NodeId },
}

impl Step {
    pub fn is_copy(self) -> bool {
        matches!(self, Step::Copy { .. })
    }

    pub fn target(self) -> NodeId {
        let (Step::Copy { to, .. } | Step::Lead { to }) = self;
        to
    }

    /// Whether this step is the partition's current reassignment.
    pub fn is_running(self, partition: &Partition) -> bool {
        matches!(self, Step::Copy { from, to } if partition.adding == [to] && partition.removing == [from])
    }

    /// Whether the step has not begun, and still fits the partition's replicas.
    pub fn is_waiting(self, partition: &Partition) -> bool {
        let has = |node| partition.replicas.contains(&node);
        !partition.is_reassigning()
            && match self {
                Step::Copy { from, to } => has(from) && !has(to),
                Step::Lead { to } => has(to) && partition.replicas.first() != Some(&to),
            }
    }

    pub fn is_done(self, partition: &Partition) -> bool {
        match self {
            Step::Copy { from, to } => partition.replicas.contains(&to) && !partition.replicas.contains(&from),
            Step::Lead { to } => partition.replicas.first() == Some(&to),
        }
    }
}

/// The value of [`PLAN`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan(pub BTreeMap<LogId, Step>);

impl Plan {
    /// `None` if a step is malformed, if a partition has two, or if there are too many.
    pub fn parse(text: &str) -> Option<Self> {
        let items = split_list(text);
        let steps: BTreeMap<LogId, Step> = items.iter().map(|item| parse_step(item)).collect::<Option<_>>()?;
        (steps.len() == items.len() && steps.len() <= STEPS_MAX).then_some(Self(steps))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The steps whose partitions exist, with the states of these.
    pub fn steps<'a>(&'a self, image: &'a Image) -> impl Iterator<Item = (LogId, Step, &'a Partition)> {
        self.0.iter().filter_map(|(log, step)| Some((*log, *step, image.partition(log.topic, log.partition)?)))
    }
}

fn parse_step(text: &str) -> Option<(LogId, Step)> {
    let (topic, rest) = text.split_once('/')?;
    let (partition, nodes) = rest.split_once(':')?;
    let (from, to) = nodes.split_once('>')?;
    let to = NodeId(to.parse().ok()?);
    let step = if from.is_empty() { Step::Lead { to } } else { Step::Copy { from: NodeId(from.parse().ok()?), to } };
    Some((LogId { topic: topic.parse().ok()?, partition: partition.parse().ok()? }, step))
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (log, step)) in self.0.iter().enumerate() {
            write!(f, "{}{}/{}:", if at == 0 { "" } else { "," }, log.topic, log.partition)?;
            if let Step::Copy { from, .. } = step {
                write!(f, "{from}")?;
            }
            write!(f, ">{}", step.target())?;
        }
        Ok(())
    }
}

impl Image {
    /// The plan of the running rebalance; empty if there is none.
    pub fn rebalancing(&self) -> &Plan {
        &self.rebalancing
    }

    /// The names and values of the finished plans, the oldest first.
    pub fn done_plans(&self) -> impl Iterator<Item = (&String, &String)> {
        self.overrides(&ConfigResource::AllBrokers).iter().filter(|(name, _)| name.starts_with(DONE))
    }

    /// The partitions of the finished plans, with whether they were copied.
    pub fn resting(&self) -> BTreeSet<(LogId, bool)> {
        let steps = self.done_plans().filter_map(|(_, text)| Plan::parse(text)).flat_map(|plan| plan.0);
        steps.map(|(log, step)| (log, step.is_copy())).collect()
    }

    /// The value of [`MODE`], if it was set for the cluster.
    pub fn rebalance_mode(&self) -> Option<Mode> {
        Mode::named(self.overrides(&ConfigResource::AllBrokers).get(MODE)?.trim())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::TopicId;

    #[test]
    fn the_longest_plan_round_trips_in_a_kafka_string() {
        let step = |number: i32| {
            let (from, to) = (NodeId(i32::MAX), NodeId(i32::MAX - 1));
            let step = if number == 0 { Step::Lead { to } } else { Step::Copy { from, to } };
            (LogId { topic: TopicId([0xab; 16]), partition: i32::MAX - number }, step)
        };
        let plan = Plan((0..STEPS_MAX as i32).map(step).collect());
        assert!(plan.to_string().len() <= i16::MAX as usize);
        assert_eq!(Plan::parse(&plan.to_string()), Some(plan));
        assert_eq!(Plan::parse(&Plan((0..=STEPS_MAX as i32).map(step).collect()).to_string()), None);
        let id = TopicId([1; 16]);
        for wrong in [format!("{id}/0:1>2,{id}/0:>3"), format!("{id}/0:1>"), format!("{id}:1>2"), "t/0:1>2".into()] {
            assert_eq!(Plan::parse(&wrong), None, "{wrong}");
        }
    }
}
