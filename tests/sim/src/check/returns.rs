//! The rule that a record which a replica has compacted away does not return to it, for example from its log in another engine.

use super::cluster_state::ClusterState;
use super::{Rule, Violation, violation};
use crate::facts::{Fact, Replica};
use chronik_core::ids::{LogId, NodeId, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A compacted range of a log, and the offsets of the records that it had left.
struct Left {
    range: Range<Offset>,
    records: Vec<Offset>,
}

/// A replica that copies records from another one may get those that it had removed. Its ranges are forgotten then.
#[derive(Default)]
pub struct NothingReturns {
    logs: BTreeMap<(NodeId, LogId), Vec<Left>>,
    /// The nodes whose logs may be repaired.
    spoiled: BTreeSet<NodeId>,
}

impl NothingReturns {
    fn forget_above(&mut self, replica: &Replica, end: Offset) {
        if let Some(known) = self.logs.get_mut(&(replica.node, replica.log)) {
            known.retain(|left| left.range.end <= end);
        }
    }

    fn holds(&mut self, replica: &Replica, now: Left) -> Result<(), Violation> {
        let Replica { node, log, .. } = *replica;
        let known = self.logs.entry((node, log)).or_default();
        for left in &*known {
            let was_removed =
                |offset: &&Offset| left.range.contains(*offset) && left.records.binary_search(offset).is_err();
            if let Some(offset) = now.records.iter().find(was_removed) {
                return violation(
                    "records that a replica has compacted away do not return",
                    format!("n{node} has offset {offset} of {log}, which it has removed from {:?}", left.range),
                );
            }
        }
        known.retain(|left| left.range.start < now.range.start || now.range.end < left.range.end);
        known.push(now);
        Ok(())
    }
}

impl Rule for NothingReturns {
    fn observe(&mut self, fact: &Fact, _: &ClusterState) -> Result<(), Violation> {
        match fact {
            Fact::Holds { replica, from, upto, records } if !self.spoiled.contains(&replica.node) => {
                return self.holds(replica, Left { range: *from..*upto, records: records.clone() });
            }
            Fact::Cut { replica, from: end } | Fact::Opened { replica, end, .. } => self.forget_above(replica, *end),
            Fact::Reset { replica, .. } | Fact::Deleted { replica } => self.forget_above(replica, Offset::ZERO),
            Fact::Ended { node, disk: true, .. } => self.logs.retain(|(of, _), _| of != node),
            Fact::Spoiled { node, .. } => drop(self.spoiled.insert(*node)),
            _ => {}
        }
        Ok(())
    }
}
