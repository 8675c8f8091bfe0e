//! `chronik cluster drain`: empties a node.

use crate::configs;
use crate::moves::{Left, Look, MoveArgs, PartitionState, Progress, conclude, follow, warn_of_low_space};
use crate::output::{self, about};
use chronik_admin::configs::{Operation, Owner};
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::{counted, size};
use chronik_client::Client;
use chronik_core::metadata::moves::{DRAIN, MOVE_RATE};
use chronik_wire::operations::CancelDrain;
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
pub struct DrainArgs {
    /// The node's id
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// Change nothing; fail unless the node may be removed: it is drained and empty, or not in the cluster
    #[arg(long, conflicts_with_all = ["rate", "dry_run", "no_wait", "cancel"])]
    check: bool,
    #[command(flatten)]
    moves: MoveArgs,
}

pub(super) fn run(args: &DrainArgs) -> Result<(), Failure> {
    let (node, moves) = (args.node, &args.moves);
    let mut client = moves.client.connect()?;
    let look = Look::take(&mut client)?;
    if args.check {
        return check(&mut client, &look, node, moves);
    }
    if moves.cancel {
        return cancel(&mut client, &look, node, moves);
    }
    let (id, rate) = (node.to_string(), moves.rate.map(|rate| rate.to_string()));
    let set_rate = rate.iter().map(|rate| (MOVE_RATE, Operation::Set(rate)));
    let changes: Vec<_> = set_rate.chain([(DRAIN, Operation::Append(&id))]).collect();
    let doing = format!("draining node {node}");
    configs::alter_at_controller(&mut client, &[Owner::AllBrokers], &changes, moves.dry_run, &doing)?;
    let (left, rate) = (left(&mut client, &look, node), moves.rate.unwrap_or(look.moves.rate));
    if !moves.client.json {
        output::line(&format!(
            "Node {node} has {}, leads {} and has {} vote. {} to copy, {}. Producers continue.",
            counted(left.replicas, "replica"),
            counted(leaders(&look, node), "partition"),
            if look.moves.voters.contains(&node) { "a" } else { "no" },
            size(left.bytes),
            about(left.time(rate))
        ))?;
    }
    warn_of_low_space(left, &look);
    if let hidden @ 1.. = left.replicas.saturating_sub(listed(&look, node)) {
        let hidden = counted(hidden, "replica");
        failure::note(&format!("The bytes and the time leave out {hidden} of topics that this user may not describe."));
    }
    let result = json!({ "node": node, "plan": left.to_json(rate) });
    let end = |state, text: &str| conclude(&moves.client, result, state, text);
    if moves.dry_run {
        return end("planned", "Nothing was changed, because of --dry-run.");
    }
    if moves.no_wait {
        return end("draining", "The cluster drains it. Run the command again to watch it.");
    }
    let look = follow(&mut client, |client, look| progress(client, look, node))?;
    if look.moves.voters.len() < 3 {
        let voters = counted(look.moves.voters.len(), "voter");
        failure::note(&format!(
            "Warning: the cluster has {voters}. If one fails, it decides nothing until it is back."
        ));
    }
    match look.moves.drained.contains(&node) {
        true => end("empty", &format!("Node {node} is empty. Stop it: it then leaves the cluster.")),
        false => end("removed", &format!("Node {node} is empty and has left the cluster.")),
    }
}

fn cancel(client: &mut Client, look: &Look, node: i32, args: &MoveArgs) -> Result<(), Failure> {
    let has_left = look.moves.departed.contains(&node) && !look.moves.nodes.contains(&node);
    if !look.moves.drained.contains(&node) && !has_left {
        return Err(Failure::failed(format!("node {node} is not being drained: there is nothing to take back")));
    }
    client.operate(&CancelDrain { node }, "taking the drain back")?;
    let mut text = format!(
        "Node {node} is no longer drained. Replicas that have moved stay where they are; `chronik cluster rebalance` gives \
         it others."
    );
    if has_left {
        text.push_str(" It has left the cluster, and joins again when it starts.");
    }
    if !look.moves.voters.contains(&node) {
        text.push_str(&format!(" It has no vote; `chronik cluster add-voter {node}` gives it one."));
    }
    conclude(&args.client, json!({ "node": node, "plan": null }), "cancelled", &text)
}

/// Fails unless the cluster needs nothing of the node, and gives it nothing.
fn check(client: &mut Client, look: &Look, node: i32, args: &MoveArgs) -> Result<(), Failure> {
    let (is_registered, is_drained) = (look.moves.nodes.contains(&node), look.moves.drained.contains(&node));
    let replicas = left(client, look, node).replicas;
    let remedy = match is_drained {
        true => format!("`chronik cluster drain {node}` shows the progress of its drain."),
        false => format!("Run `chronik cluster drain {node}` first."),
    };
    let why = if replicas > 0 {
        format!("it has {}. {remedy}", counted(replicas, "replica"))
    } else if look.moves.voters.contains(&node) {
        format!("it has a vote. {remedy}")
    } else if is_registered && !is_drained {
        format!("it is not drained, so new topics may use it. {remedy}")
    } else {
        let (state, why) =
            if is_registered { ("empty", "drained and empty") } else { ("removed", "not in the cluster") };
        let text = format!("Node {node} may be removed: it is {why}.");
        return conclude(&args.client, json!({ "node": node, "plan": null }), state, &text);
    };
    Err(Failure::failed(format!("node {node} must not be removed: {why}")))
}

fn left(client: &mut Client, look: &Look, node: i32) -> Left {
    let of_node = |partition: &PartitionState| usize::from(partition.replicas.contains(&node));
    let (listed, _) = look.left(client, Some(node), of_node);
    Left { replicas: look.moves.counts.replicas.get(&node).copied().unwrap_or(0), ..listed }
}

/// The replicas of the node that the user may describe.
fn listed(look: &Look, node: i32) -> usize {
    look.partitions.iter().filter(|partition| partition.replicas.contains(&node)).count()
}

fn leaders(look: &Look, node: i32) -> usize {
    look.moves.counts.leaders.get(&node).copied().unwrap_or(0)
}

fn progress(client: &mut Client, look: &Look, node: i32) -> Progress {
    let (left, is_drained, votes) =
        (left(client, look, node), look.moves.drained.contains(&node), look.moves.voters.contains(&node));
    // A node that does not run is unregistered as the last step.
    let is_at_end = if is_drained { look.running.contains(&node) } else { !look.moves.nodes.contains(&node) };
    let vote = if left.replicas == 0 && votes { "; its vote is being passed on" } else { "" };
    Progress {
        left,
        is_done: left.replicas == 0 && !votes && is_at_end,
        is_withdrawn: !is_drained,
        note: format!("; leaders: {}{vote}", leaders(look, node)),
    }
}
