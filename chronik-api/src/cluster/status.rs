//! The status in `/cluster`: nodes and why they should not lead, Raft members, partitions that are not fully in sync, and
//! connections between nodes.

use super::links::ClusterLinks;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::Member;
use chronik_core::partition::follower::Phase;
use chronik_host::kafka::broker::Broker;
use chronik_link::handshake::PROTOCOL_REVISION;
use chronik_link::session::PeerStatus;
use serde_json::{Value, json};

/// The cluster as this node sees it, as JSON.
pub fn status(broker: &Broker, links: Option<&ClusterLinks>) -> Value {
    let image = broker.metadata.image();
    let (Some(cluster), Some(links)) = (&broker.cluster, links) else {
        return json!({ "cluster_id": image.cluster_id(), "node": broker.node.0, "alone": true });
    };
    let quorum = cluster.status.borrow().clone();
    let obstacles = cluster.controller_client.obstacles();
    let nodes = image.brokers().values().map(|known| {
        json!({
            "node": known.id.0,
            "epoch": known.epoch.0,
            "fenced": known.fenced,
            "stopping": known.in_controlled_shutdown,
            "drained": image.is_drained(known.id),
            "rack": known.rack,
            "failed_logs": known.offline.len(),
            "obstacles": obstacles.brokers.get(&known.id).map(|texts| texts.values().collect::<Vec<_>>()).unwrap_or_default(),
        })
    });
    let members = quorum.members.iter().map(|(member, is_voter)| {
        let progress = quorum.progress.iter().find(|progress| progress.id == member.id());
        let role = match (quorum.role.leader == Some(member.node()), is_voter) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        let registered = image.broker(member.node()).map(|known| known.directory_id);
        json!({
            "node": member.node().0,
            "address": member.address(),
            "role": role,
            "former_disk": is_former(&quorum.members, member, *is_voter, registered),
            "lag": progress.map(|progress| quorum.last_index.saturating_sub(progress.matched)),
            "active": progress.map(|progress| progress.is_active),
        })
    });
    let mut behind = Vec::new();
    // The operator's own topics come before internal ones.
    let mut topics: Vec<_> = image.topics().collect();
    topics.sort_by_key(|topic| topic.internal);
    for topic in topics {
        for (number, partition) in (0..).zip(&topic.partitions) {
            let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
            if partition.isr.len() < partition.replicas.len() || partition.leader.is_none() {
                behind.push(json!({
                    "topic": &*topic.name,
                    "internal": topic.internal,
                    "partition": number,
                    "leader": partition.leader.map(|leader| leader.0),
                    "replicas": numbers(&partition.replicas),
                    "adding": numbers(&partition.adding),
                    "in_sync": numbers(&partition.isr),
                    "eligible": numbers(&partition.elr),
                }));
            }
        }
    }
    let waiting = broker.partitions.all().into_iter().filter_map(|partition| {
        partition.with_leader(|leader| {
            let streams_to_all = leader.replicas().followers().all(|(.., streams)| streams);
            (leader.log_end() > leader.high_watermark() || !streams_to_all).then(|| {
                let (written, durable) = leader.own_ends();
                let followers = leader.replicas().followers().map(|(node, written, durable, streams)| {
                    json!({ "node": node.0, "written": written.0, "durable": durable.0, "streams": streams })
                });
                let numbers =
                    |nodes: &std::collections::BTreeSet<NodeId>| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
                json!({
                    "topic": partition.topic(),
                    "partition": partition.index(),
                    "log_end": leader.log_end().0,
                    "high_watermark": leader.high_watermark().0,
                    "written": written.0,
                    "durable": durable.0,
                    "in_sync": numbers(leader.replicas().in_sync()),
                    "asked": leader.replicas().asked().map(numbers),
                    "followers": followers.collect::<Vec<_>>(),
                })
            })
        })?
    });
    let held_up = broker.partitions.all().into_iter().filter_map(|partition| {
        let (epoch, phase) = partition.phase()?;
        let why = match phase {
            Phase::Streaming => return None,
            Phase::Detached => "there is no connection to its leader".to_owned(),
            Phase::Attaching => "the leader was asked, and has not answered yet".to_owned(),
            Phase::Waiting { .. } => "the leader was not ready, and is asked again".to_owned(),
            Phase::Installing => "a segment of the leader is being added to its log".to_owned(),
            Phase::Cutting => "its log is being cut to what the leader has".to_owned(),
            Phase::Offline(why) => why.to_string(),
        };
        Some(json!({ "topic": partition.topic(), "partition": partition.index(), "epoch": epoch.0, "why": why }))
    });
    json!({
        "waiting_to_be_committed": waiting.collect::<Vec<_>>(),
        "not_following": held_up.collect::<Vec<_>>(),
        "cluster_id": image.cluster_id(),
        "node": broker.node.0,
        "alone": false,
        "quorum": links.quorum_monitor.status(),
        "controller": quorum.role.leader.map(|leader| leader.0),
        "term": quorum.role.term,
        "committed": quorum.committed,
        "nodes": nodes.collect::<Vec<_>>(),
        "raft": members.collect::<Vec<_>>(),
        "raft_peers": peers(&links.raft.status()),
        "replication_peers": peers(&links.replication.status()),
        "transport_rules": links.rules(&image),
        "links": links.listed(&image),
        "protocol_revision": PROTOCOL_REVISION,
        "cut_links": obstacles.cut_links.iter().map(|(one, other)| [one.0, other.0]).collect::<Vec<_>>(),
        "partitions": image.partitions_count(),
        "not_in_sync": behind,
    })
}

/// Whether this member is the previous data directory of a node that has joined with a new one. The new one is a
/// learner until it has caught up, and then takes over the vote.
fn is_former(members: &[(Member, bool)], member: &Member, is_voter: bool, registered: Option<[u8; 16]>) -> bool {
    let is_same_node = |other: &Member| other.node() == member.node() && other.id() != member.id();
    members.iter().filter(|(other, _)| is_same_node(other)).any(|(_, votes)| match (is_voter, votes) {
        (true, false) => true,
        (false, true) => false,
        _ => registered.is_some_and(|registered| registered != *member.directory_id()),
    })
}

fn peers(all: &[PeerStatus]) -> Vec<Value> {
    let one = |peer: &PeerStatus| {
        json!({
            "node": peer.node.0,
            "address": peer.address,
            "transport": peer.transport,
            "encrypted": peer.is_encrypted,
            "up": peer.is_up,
            "round_trip_us": peer.round_trip.map(|round_trip| round_trip.as_micros() as u64),
            "trouble": peer.trouble,
            "protocol_revision": peer.protocol_revision,
        })
    };
    all.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_is_the_former_directory_while_the_new_one_is_a_learner() {
        let member = |node: i32, disk: u8| Member::new(NodeId(node), [disk; 16], "host:1").expect("well formed");
        let former = |members: [(Member, bool); 3], registered: u8| {
            members.each_ref().map(|(member, votes)| is_former(&members, member, *votes, Some([registered; 16])))
        };
        let members = |votes: [bool; 2]| [(member(1, 1), true), (member(2, 2), votes[0]), (member(2, 3), votes[1])];
        // The result does not depend on which directory the node has registered with.
        assert_eq!(former(members([true, false]), 2), [false, true, false]);
        assert_eq!(former(members([true, false]), 3), [false, true, false]);
        // Without a vote, only the registration shows which directory is current.
        assert_eq!(
            former([(member(2, 2), false), (member(2, 3), false), (member(2, 4), false)], 3),
            [true, false, true]
        );
        let alone = [(member(1, 1), true), (member(2, 2), true), (member(3, 3), true)];
        assert_eq!(former(alone, 9), [false; 3], "a node with one directory has no former one");
    }
}
