//! Nodes that run but should not lead, and disks that fill.

use super::remedy::Defect;
use super::{FREE_SHARE_MIN, Facts, Kind, Problem, Remedy};
use crate::ids::NodeId;
use crate::metadata::Image;
use crate::metadata::demotion_reasons::DemotionReason;
use crate::words::nodes;
use std::collections::{BTreeMap, BTreeSet};

/// What an operator can do about a demotion reason.
pub fn remedy(reason: DemotionReason) -> &'static str {
    kind_of(reason).remedy()
}

fn kind_of(reason: DemotionReason) -> Kind {
    match reason {
        DemotionReason::NoSpace => Kind::DiskFull,
        DemotionReason::Certificate => Kind::CertificateForOtherHost,
        DemotionReason::Clock => Kind::WrongClock,
        DemotionReason::SlowStorage => Kind::SlowStorage,
        DemotionReason::LargePackets => Kind::LargePacketsLost,
        DemotionReason::ClientPort => Kind::ClientPortUnreachable,
        DemotionReason::ReadErrors => Kind::ReadErrors,
        DemotionReason::NoDisk => Kind::DiskTakesNoReplicas,
        DemotionReason::Kerberos => Kind::SecurityFilesUnusable,
        DemotionReason::SlowDisk => Kind::SlowDisk,
    }
}

/// Like [`remedy`], with regard to the topics of a cluster.
pub fn remedy_in(image: &Image, reason: DemotionReason) -> &'static str {
    let has_tiers = || image.has_remote_topics() || image.topics().any(|topic| image.is_remote(topic));
    let keeps_way_back = || image.mirrors().any(|(_, mirror)| mirror.state.keeps_way_back());
    match reason {
        DemotionReason::NoSpace if keeps_way_back() => MAKE_ROOM_WITH_WAY_BACK,
        DemotionReason::NoSpace if has_tiers() => MAKE_ROOM_WITH_TIERS,
        _ => remedy(reason),
    }
}

/// The demotion reason does not say why each disk takes no replicas. A disk that lacks space or inodes has a problem of
/// its own.
const GIVE_A_DISK: &str = "Give the node a disk that takes replicas: solve the other problems of its disks, take a drain back with \
    `chronik disk drain --cancel`, or add a disk to storage.disks.";

/// Reports why brokers should not lead, although they run.
pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    const EFFECT: &str = "In-sync replicas on other nodes lead its partitions.";
    for (node, demotion_reasons) in &facts.demotion_reasons.brokers {
        for (reason, text) in demotion_reasons {
            let (kind, what) = (kind_of(*reason), format!("Node {node}: {text}. {EFFECT}"));
            found.push(match reason {
                DemotionReason::NoSpace => Problem::with_remedies(kind, true, what, [make_room(facts, *node)]),
                DemotionReason::ReadErrors => {
                    let exchange = Remedy::ExchangeDisk { node: Some(*node), defect: Defect::Unreadable };
                    Problem::with_remedies(kind, true, what, [Remedy::inspect("Check the kernel's log."), exchange])
                }
                DemotionReason::NoDisk => {
                    let problem = Problem::with_remedies(kind, true, what, [Remedy::MakeDiskUsable { node: *node }]);
                    Problem { todo: GIVE_A_DISK.to_owned(), ..problem }
                        .with_command(format!("chronik disk list {node}"))
                }
                DemotionReason::SlowDisk => Problem::of(kind, false, what),
                _ => Problem::of(kind, true, what),
            });
        }
    }
    let transport = facts.replication_transport;
    let protocol = match transport {
        "quic" => "UDP",
        "mixed" => "TCP or UDP",
        _ => "TCP",
    };
    // One message for each node that explains the most of the remaining links.
    let mut links = facts.demotion_reasons.cut_links.clone();
    let is_lossy = |node: &NodeId| facts.demotion_reasons.has(*node, |it| it == DemotionReason::LargePackets);
    links.retain(|(one, other)| !is_lossy(one) && !is_lossy(other));
    while let Some(node) = most_cut(&links) {
        let (of_node, others) = links.into_iter().partition(|(one, other)| [*one, *other].contains(&node));
        links = others;
        let of_node: BTreeSet<(NodeId, NodeId)> = of_node;
        let peers = of_node.into_iter().map(|(one, other)| if one == node { other } else { one }).collect();
        let what = format!("Node {node} has no replication connection to {}, although all run.", nodes(&peers));
        let todo = format!(
            "A firewall is a likely cause: the transport is {transport}, so open the port of replication.listen for \
             {protocol}. With replication.fallback = false, the nodes also need the same replication.transport. \
             In-sync replicas that the others can reach take over until then. \
             `chronik cluster check-links` also finds paths that lose large packets."
        );
        found.push(Problem::new(Kind::ReplicationCut, true, what, todo).with_command(&*facts.status_command));
    }
}

/// The node with the most cut links.
fn most_cut(links: &BTreeSet<(NodeId, NodeId)>) -> Option<NodeId> {
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in links.iter().flat_map(|(one, other)| [one, other]) {
        *counts.entry(*node).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(node, count)| (*count, std::cmp::Reverse(*node))).map(|(node, _)| node)
}

const MAKE_ROOM_WITH_WAY_BACK: &str = "Free up space: enlarge the disk, or lower retention.bytes of large topics; with a remote tier, \
    local.retention.bytes. Switched topics keep all records since their switch until `chronik mirror finish`: `chronik mirror \
    status` shows how many.";
const MAKE_ROOM_WITH_TIERS: &str = "Free up space: enlarge the disk, or lower local.retention.bytes of topics with a remote tier. That \
    loses nothing, and frees what is uploaded: see `chronik remote status`. For other topics, lower retention.bytes, run `chronik \
    topic delete-records`, or delete them. With a remote tier, these also delete the records in the object store.";

fn make_room(facts: &Facts<'_>, node: NodeId) -> Remedy {
    Remedy::MakeRoom { node, advice: remedy_in(facts.image, DemotionReason::NoSpace).to_owned() }
}

pub(super) fn find_lack_of_space(facts: &Facts<'_>, node: NodeId, found: &mut Vec<Problem>) {
    let Some((total, free)) = facts.nodes.get(&node).and_then(|known| known.device) else { return };
    if facts.has_controller() && facts.demotion_reasons.has(node, |reason| reason == DemotionReason::NoSpace) {
        // The demotion reason says more.
        return;
    }
    if free < facts.free_bytes_min {
        let what = format!("The disk of node {node} is full: writes are refused.");
        found.push(Problem::with_remedies(Kind::DiskFull, true, what, [make_room(facts, node)]));
    } else if (free as f64) < total as f64 * FREE_SHARE_MIN {
        let what = format!("Less than a tenth of the disk of node {node} is free.");
        found.push(Problem::with_remedies(Kind::DiskNearlyFull, false, what, [make_room(facts, node)]));
    }
}
