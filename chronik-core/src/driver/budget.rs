//! The node's budget for records on their way to followers.
//!
//! Credit limits one stream, and a node has thousands. So a leader needs a [`Permit`] before it reads for a follower. The permit
//! travels with the message, and ends when the transport has taken that. A stream without a permit sends nothing until
//! [`PartitionDriver::resume_stream`] brings one.

use super::{PartitionDriver, Role};
use crate::ids::NodeId;
use crate::partition::replicas::Replicas;
use crate::replication::Permit;
use crate::time::Now;
use std::collections::BTreeSet;

/// Why records are sent, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The high watermark waits for the follower.
    InSync,
    /// The follower catches up, and the partition has fewer in-sync replicas than `min.insync.replicas`.
    BelowMinimum,
    CatchUp,
}

impl Urgency {
    pub(super) fn of(replicas: &Replicas, follower: NodeId) -> Self {
        match replicas.is_catching_up(follower) {
            false => Self::InSync,
            true if replicas.check_min_in_sync().is_err() => Self::BelowMinimum,
            true => Self::CatchUp,
        }
    }
}

/// One partition's access to the budget.
pub trait SendBudget: Send + Sync {
    /// A permit for at most so many bytes. After `None`, the host calls [`PartitionDriver::resume_stream`] once.
    fn ask(&mut self, to: NodeId, urgency: Urgency, bytes: u64) -> Option<Permit>;

    /// A permit to begin a file. Without one, the segment is sent as batches.
    fn ask_for_file(&mut self, to: NodeId) -> Option<Permit>;
}

/// The permits of one driver. Without a budget, all are granted.
#[derive(Default)]
pub(super) struct Permits {
    budget: Option<Box<dyn SendBudget>>,
    /// The requests that the budget has queued. They outlive streams and roles, so that none is queued twice.
    queued: BTreeSet<(NodeId, Urgency)>,
    /// Set during [`PartitionDriver::resume_stream`].
    granted: Option<((NodeId, Urgency), Permit)>,
}

impl Permits {
    /// A stream whose urgency has changed does not wait for its former request.
    pub fn is_awaited(&self, replicas: &Replicas, to: NodeId) -> bool {
        !self.queued.is_empty() && self.queued.contains(&(to, Urgency::of(replicas, to)))
    }

    pub fn ask(&mut self, to: NodeId, urgency: Urgency, bytes: u64) -> Option<Permit> {
        let Some(budget) = &mut self.budget else { return Some(Permit::unlimited()) };
        let granted = self.granted.take_if(|(of, _)| *of == (to, urgency)).map(|(_, permit)| permit);
        let permit = granted.or_else(|| budget.ask(to, urgency, bytes));
        if permit.is_none() {
            self.queued.insert((to, urgency));
        }
        permit
    }

    pub fn ask_for_file(&mut self, to: NodeId) -> Option<Permit> {
        self.budget.as_mut().map_or_else(|| Some(Permit::unlimited()), |budget| budget.ask_for_file(to))
    }

    pub fn are_counted(&self) -> bool {
        self.budget.is_some()
    }
}

impl<K> PartitionDriver<K> {
    /// From now on, records are sent with [`super::HostEffect::SendWithPermit`].
    pub fn set_send_budget(&mut self, budget: Box<dyn SendBudget>) {
        self.permits.budget = Some(budget);
    }

    /// The answer to a queued request. The permit is dropped if the stream no longer needs it.
    pub fn resume_stream(&mut self, to: NodeId, urgency: Urgency, permit: Permit, now: Now) {
        self.permits.queued.remove(&(to, urgency));
        if let Role::Leader(_) = self.role {
            self.permits.granted = Some(((to, urgency), permit));
            self.run(now);
            self.permits.granted = None;
        }
    }
}
