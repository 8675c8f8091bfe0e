//! The logs of this node that it does not serve.

use super::words::have;
use super::{Facts, Kind, Problem};

/// Logs, each with its name and the reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogFacts {
    /// Replicas whose logs stay closed until an operator acts, as in `orders-3`.
    pub refused: Vec<(String, String)>,
    /// Logs that the metadata does not name, by their ids.
    pub strays: Vec<(String, String)>,
}

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let (node, LogFacts { refused, strays }) = (facts.node, &facts.logs);
    if let Some((_, why)) = refused.first() {
        let names: Vec<String> = refused.iter().map(|(name, _)| name.clone()).collect();
        let what = format!("{} no usable log on node {node}: {why}.", have(&names));
        let todo = "The node's log has the reason for each partition. See the manual's page on recovery.";
        found.push(Problem::new(Kind::LogsFailed, true, what, todo));
    }
    if let Some((id, why)) = strays.first() {
        let what = match strays.len() {
            1 => format!("Node {node} keeps the log {id}, which the metadata does not name: {why}."),
            count => format!("Node {node} keeps {count} logs that the metadata does not name. One is {id}: {why}."),
        };
        let todo = "The node's log lists them. Check that the node has the right data directory. To delete a log that you do not \
                    need, start the node with --delete-log ID.";
        found.push(Problem::new(Kind::StrayLogs, false, what, todo));
    }
}
