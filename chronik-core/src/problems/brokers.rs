//! Nodes that are down, silent or not connected.

use super::remedy::{Defect, Needed};
use super::{Facts, Kind, Problem, Remedy, Unconnected};
use crate::ids::NodeId;

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    for (id, broker) in facts.image.brokers() {
        let known = facts.nodes.get(id);
        let address = known.map_or(String::new(), |node| format!(" at {}", node.address));
        if let Some(why) = fault_of_tls(facts, *id).filter(|_| broker.fenced) {
            let what = format!("Node {id}{address} runs, but TLS between the nodes fails: {why}");
            found.push(Problem::new(Kind::NodeDown, false, what, MEND_TLS));
        } else if broker.fenced {
            let what = format!("Node {id}{address} is down, or the controller does not receive its heartbeats.");
            let remedies = [
                Remedy::Start { nodes: [*id].into(), needed: Needed::AsReplica },
                Remedy::inspect("If it runs, its log contains the reason."),
                Remedy::ExchangeDisk { node: Some(*id), defect: Defect::Lost },
                Remedy::Drain { node: *id },
            ];
            found.push(Problem::with_remedies(Kind::NodeDown, false, what, remedies));
        } else if let Some(why) = known.and_then(|node| node.silent.as_ref()) {
            let what = format!("Node {id}{address} does not answer: {why}.");
            found.push(Problem::of(Kind::NodeSilent, false, what));
        }
    }
}

const MEND_TLS: &str = "Compare cluster.tls of the nodes. Each needs a valid certificate for its own id, from an authority that the \
                        others trust. `chronik cluster certs` creates them.";

/// The error of the connections to a node, if it shows that the node runs and that TLS fails.
pub(super) fn fault_of_tls<'a>(facts: &'a Facts<'_>, node: NodeId) -> Option<&'a str> {
    facts.unconnected.iter().find(|peer| peer.node == node && peer.is_of_tls)?.why.as_deref()
}

/// The connections that this node lacks. Those to nodes that are down are no further problem.
pub(super) fn find_unconnected(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    if !facts.has_controller() {
        return;
    }
    for Unconnected { node, plane, transport, address, why, is_of_tls } in &facts.unconnected {
        if facts.is_down(*node) {
            continue;
        }
        let why = why.as_deref().unwrap_or("not connected yet");
        let what =
            format!("Node {} has no {plane} connection to node {node} at {address} ({transport}): {why}", facts.node);
        let todo = if *is_of_tls { MEND_TLS } else { Kind::NotConnected.remedy() };
        found.push(Problem::new(Kind::NotConnected, false, what, todo).with_command(&*facts.status_command));
    }
}
