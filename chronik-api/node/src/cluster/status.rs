//! The status in `/cluster`: nodes and why they should not lead, Raft members, partitions that are not fully in sync, and
//! connections between nodes.

use super::links::ClusterLinks;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::Member;
use chronik_core::partition::follower::Phase;
use chronik_kafka::broker::Broker;
use chronik_link::handshake::PROTOCOL_REVISION;
use chronik_link::path::PathSample;
use chronik_link::session::PeerStatus;
use chronik_wire::status::{self as report, Cluster, MirrorStatus, Node, NotInSync, Peer, Status};
use serde_json::{Value, json};

/// The names of topics with one replica that a status has. They should fit on a line.
const EXAMPLES_MAX: usize = 5;

/// The cluster as this node sees it, as JSON.
pub fn status(broker: &Broker, links: Option<&ClusterLinks>) -> Value {
    json!(report(broker, links))
}

pub fn report(broker: &Broker, links: Option<&ClusterLinks>) -> Status {
    let image = broker.metadata.image();
    let (cluster_id, mirrors) = (Some(image.cluster_id().into()), MirrorStatus::all(&image, broker.runtime.wall()));
    let status = Status { cluster_id, node: broker.node.0, mirrors, ..Status::default() };
    let (Some(cluster), Some(links)) = (&broker.cluster, links) else { return Status { alone: true, ..status } };
    let quorum = cluster.status.borrow().clone();
    let demotion_reasons = cluster.controller_client.demotion_reasons();
    let nodes = image.brokers().values().map(|known| Node {
        node: known.id.0,
        epoch: known.epoch.0,
        fenced: known.fenced,
        stopping: known.in_controlled_shutdown,
        drained: image.is_drained(known.id),
        rack: known.rack.clone(),
        failed_logs: image.failed_logs(known).count(),
        obstacles: demotion_reasons
            .brokers
            .get(&known.id)
            .into_iter()
            .flat_map(|texts| texts.values().cloned())
            .collect(),
    });
    let members = quorum.members.iter().map(|(member, is_voter)| {
        let progress = quorum.progress.iter().find(|progress| progress.id == member.id());
        let role = match (quorum.role.leader == Some(member.node()), is_voter) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        let registered = image.broker(member.node()).map(|known| known.directory_id);
        report::Member {
            node: member.node().0,
            address: member.address().into(),
            role: role.into(),
            former_disk: is_former(&quorum.members, member, *is_voter, registered),
            lag: progress.map(|progress| quorum.last_index.saturating_sub(progress.matched)),
            active: progress.map(|progress| progress.is_active),
        }
    });
    // The operator's own topics come before internal ones.
    let mut topics: Vec<_> = image.topics().collect();
    topics.sort_by_key(|topic| topic.internal);
    let partitions = topics.iter().flat_map(|topic| (0..).zip(&topic.partitions).map(move |it| (topic, it)));
    let behind = partitions.filter(|(_, (_, it))| it.isr.len() < it.replicas.len() || it.leader.is_none());
    let behind = behind.map(|(topic, (number, partition))| NotInSync {
        topic: topic.name.to_string(),
        internal: Some(topic.internal),
        partition: number,
        leader: partition.leader.map(|leader| leader.0),
        replicas: numbers(&partition.replicas),
        adding: numbers(&partition.adding),
        in_sync: numbers(&partition.isr),
        eligible: numbers(&partition.elr),
    });
    let unreplicated = topics.iter().filter(|topic| topic.partitions.iter().any(|it| it.replicas.len() == 1));
    let replicas = broker.replicas.partitions.all();
    let waiting = replicas.iter().filter_map(|partition| {
        partition.with_leader(|leader| {
            let streams_to_all = leader.replicas().followers().all(|(.., streams)| streams);
            (leader.log_end() > leader.high_watermark() || !streams_to_all).then(|| {
                let (written, durable) = leader.own_ends();
                let followers = leader.replicas().followers().map(|(node, written, durable, streams)| {
                    json!({ "node": node.0, "written": written.0, "durable": durable.0, "streams": streams })
                });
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
    let held_up = replicas.iter().filter_map(|partition| {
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
    let cluster = Cluster {
        waiting_to_be_committed: waiting.collect(),
        not_following: held_up.collect(),
        controller: quorum.role.leader.map(|leader| leader.0),
        term: quorum.role.term,
        committed: quorum.committed,
        nodes: nodes.collect(),
        raft: members.collect(),
        raft_peers: links.raft.status().into_iter().map(peer).collect(),
        replication_peers: links.replication.status().into_iter().map(peer).collect(),
        transport_rules: links.rules_by_plane(&image),
        links: Some(links.report(&image)),
        protocol_revision: PROTOCOL_REVISION,
        cut_links: demotion_reasons.cut_links.iter().map(|(one, other)| [one.0, other.0]).collect(),
        partitions: image.partitions_count(),
        not_in_sync: behind.collect(),
        unreplicated_topics: unreplicated.clone().count(),
        unreplicated_examples: unreplicated.take(EXAMPLES_MAX).map(|topic| topic.name.to_string()).collect(),
    };
    Status { quorum: Some(links.quorum_monitor.report()), cluster, ..status }
}

pub fn numbers<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<i32> {
    nodes.into_iter().map(|node| node.0).collect()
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

pub fn peer(peer: PeerStatus) -> Peer {
    let PeerStatus { node, address, is_up: up, is_encrypted: encrypted, trouble, protocol_revision, .. } = peer;
    let (transport, round_trip_us) = (peer.transport.into(), peer.round_trip.map(|time| time.as_micros() as u64));
    Peer {
        node: node.0,
        address,
        transport,
        encrypted,
        up,
        round_trip_us,
        trouble,
        protocol_revision,
        path: peer.path.map(path),
    }
}

pub(super) fn path(sample: PathSample) -> report::Path {
    let PathSample { round_trip, window_bytes, sent_packets, lost_packets, sent_bytes, retransmitted_bytes } = sample;
    let round_trip_us = round_trip.as_micros() as u64;
    report::Path { round_trip_us, window_bytes, sent_packets, lost_packets, sent_bytes, retransmitted_bytes }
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
