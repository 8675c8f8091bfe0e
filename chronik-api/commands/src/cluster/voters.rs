//! `chronik cluster add-voter|remove-voter|unregister`: changes the voters and members of the cluster.

use super::status::joined;
use crate::announce::{DryRun, inventory};
use crate::{ClientArgs, output};
use chronik_admin::failure::{self, Failure};
use chronik_client::{Client, ClientError, Role, To, check};
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::names::CLUSTER_METADATA;
use chronik_proto_kafka::api::add_raft_voter::{AddRaftVoterRequest, Listener};
use chronik_proto_kafka::api::describe_quorum::{DescribeQuorumRequest, Node, PartitionData, ReplicaState, TopicData};
use chronik_proto_kafka::api::remove_raft_voter::RemoveRaftVoterRequest;
use chronik_proto_kafka::api::unregister_broker::UnregisterBrokerRequest;
use chronik_wire::RAFT;
use clap::Args;
use serde_json::json;

/// A voter counts as failed if the leader has not heard from it for this time.
const HEARD_WITHIN_MS: i64 = 10_000;

#[derive(Args, Debug)]
pub struct VoterArgs {
    /// The node's id
    node: i32,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    dry_run: DryRun,
}

impl VoterArgs {
    /// Ends a dry run.
    fn only_announce(&self, client: &mut Client, what: &str) -> Result<(), Failure> {
        self.dry_run.announce(client, what)?;
        self.dry_run.print(&self.client, json!({ "node": self.node }))
    }
}

/// The voters and observers of the metadata quorum.
pub(super) struct Quorum {
    pub voters: Vec<ReplicaState>,
    pub observers: Vec<ReplicaState>,
    nodes: Vec<Node>,
}

impl Quorum {
    pub fn fetch(client: &mut Client) -> Result<Self, ClientError> {
        let partitions = vec![PartitionData { partition_index: 0 }];
        let topic = TopicData { topic_name: CLUSTER_METADATA.into(), partitions };
        let request = DescribeQuorumRequest { topics: vec![topic] };
        let doing = || "asking who votes".to_owned();
        let answer = client.call(Role::Fixed(To::Any), &request, |answer| {
            check(answer.error_code, answer.error_message.as_ref(), doing).map(|()| answer)
        })?;
        let partition = answer.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.ok_or_else(|| ClientError::not_yet(&doing()))?;
        check(partition.error_code, partition.error_message.as_ref(), doing)?;
        Ok(Self { voters: partition.current_voters, observers: partition.observers, nodes: answer.nodes })
    }

    fn voter(&self, node: i32) -> Option<&ReplicaState> {
        self.voters.iter().find(|voter| voter.replica_id == node)
    }

    /// The node as an observer. If it has several data directories, the most recently active one.
    fn observer(&self, node: i32) -> Option<&ReplicaState> {
        let observers = self.observers.iter().filter(|observer| observer.replica_id == node);
        observers.max_by_key(|observer| observer.last_fetch_timestamp)
    }

    /// How many voters may fail without loss of the majority.
    fn to_spare(&self) -> usize {
        let voters = &self.voters;
        let newest = voters.iter().map(|voter| voter.last_fetch_timestamp).max().unwrap_or(0);
        let heard = voters.iter().filter(|voter| newest - voter.last_fetch_timestamp < HEARD_WITHIN_MS).count();
        heard.saturating_sub(voters.len() / 2 + 1)
    }
}

pub(super) fn add(args: &VoterArgs) -> Result<(), Failure> {
    let (node, mut client) = (args.node, args.client.connect()?);
    let quorum = Quorum::fetch(&mut client)?;
    if quorum.voter(node).is_some() {
        return Err(Failure::failed(format!("node {node} votes already")));
    }
    let absent = || {
        Failure::failed(format!(
            "node {node} takes no part in the cluster yet\n  Start it first, with the cluster's voters in cluster.voters."
        ))
    };
    let observer = quorum.observer(node).ok_or_else(absent)?;
    let known = quorum.nodes.iter().find(|known| known.node_id == node).and_then(|known| known.listeners.first());
    let at = known.ok_or_else(absent)?;
    if args.dry_run.is_on {
        return args.only_announce(&mut client, &format!("give node {node} a vote"));
    }
    let request = AddRaftVoterRequest {
        timeout_ms: args.client.timeout_ms(),
        voter_id: node,
        voter_directory_id: observer.replica_directory_id,
        listeners: vec![Listener { name: RAFT.into(), host: at.host.clone(), port: at.port }],
        ack_when_committed: true,
        ..Default::default()
    };
    let answer = client.ask(To::Any, &request)?;
    check(answer.error_code, answer.error_message.as_ref(), || format!("giving node {node} a vote"))?;
    print_voters(&mut client, args)
}

pub(super) fn remove(args: &VoterArgs) -> Result<(), Failure> {
    let (node, mut client) = (args.node, args.client.connect()?);
    let quorum = Quorum::fetch(&mut client)?;
    let voter = quorum.voter(node).ok_or_else(|| Failure::failed(format!("node {node} has no vote")))?;
    if args.dry_run.is_on {
        return args.only_announce(&mut client, &format!("take the vote of node {node} away"));
    }
    let request =
        RemoveRaftVoterRequest { voter_id: node, voter_directory_id: voter.replica_directory_id, ..Default::default() };
    let answer = client.ask(To::Any, &request)?;
    check(answer.error_code, answer.error_message.as_ref(), || format!("taking the vote of node {node} away"))?;
    print_voters(&mut client, args)
}

/// Removes a node permanently.
pub(super) fn unregister(args: &VoterArgs) -> Result<(), Failure> {
    let (node, mut client) = (args.node, args.client.connect()?);
    if Quorum::fetch(&mut client)?.voter(node).is_some() {
        return Err(Failure::failed(format!(
            "node {node} votes on the metadata\n  Run `chronik cluster remove-voter {node}` first."
        )));
    }
    inventory(&mut client, Order::Unregister { node });
    if args.dry_run.is_on {
        if !crate::broker::all(&mut client)?.iter().any(|broker| broker.broker_id == node) {
            return Err(Failure::failed(format!(
                "node {node} is not registered. `chronik broker list` shows all nodes"
            )));
        }
        return args.only_announce(&mut client, &format!("unregister node {node}"));
    }
    let request = UnregisterBrokerRequest { broker_id: node };
    let answer = client.ask(To::Any, &request)?;
    check(answer.error_code, answer.error_message.as_ref(), || format!("unregistering node {node}"))?;
    if !args.client.json {
        output::line(&format!("Node {node} is unregistered. It takes part again if it is started again."))?;
    }
    Ok(())
}

/// Prints the current voters, and a warning if none of them may fail.
fn print_voters(client: &mut Client, args: &VoterArgs) -> Result<(), Failure> {
    let quorum = Quorum::fetch(client)?;
    let mut voters: Vec<i32> = quorum.voters.iter().map(|voter| voter.replica_id).collect();
    voters.sort_unstable();
    let to_spare = quorum.to_spare();
    let line = format!("Voters: {}", joined(&voters, ", "));
    args.client.say(json!({ "voters": voters, "voters_to_spare": to_spare }), &line)?;
    if to_spare == 0 {
        failure::note(
            "Warning: no voter can be spared now. If one fails, the cluster decides nothing until it is back.",
        );
    }
    Ok(())
}
