//! The words for reassignments that wait for a [retained](crate::metadata::log_comparison::Comparison::retained) replica.

use super::{named, nodes};
use crate::ids::NodeId;
use std::collections::BTreeSet;

pub(crate) const REMEDY: &str = "Start each such node, and wait until its replicas are in sync. If its disk is lost, run `chronik \
                                 cluster unregister ID`.";

pub(crate) fn what(partitions: &[String], holders: &BTreeSet<NodeId>) -> String {
    format!(
        "{} cannot be removed from {}, which missed the election after a crash and may have the only copy of acknowledged \
         records.",
        named(partitions),
        nodes(holders)
    )
}
