//! `chronik cluster rebalance`: shows the controller's proposal, and executes it.

use crate::ClientArgs;
use crate::configs::{self, Operation, Owner};
use crate::moves::{Left, Look, PartitionState, Progress, conclude, follow};
use crate::output::{Failure, Table, about, counted, printable, size};
use chronik_client::Client;
use chronik_core::metadata::moves::MOVE_RATE;
use chronik_core::metadata::rebalancing::{MODE, PLAN, PROPOSAL, STEPS_MAX};
use clap::Args;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, Write};

/// The maximum number of steps in the table. The JSON output contains all.
const SHOWN_MAX: usize = 30;

#[derive(Args, Debug)]
pub struct RebalanceArgs {
    /// Execute the plan, or watch the one that is running
    #[arg(long)]
    execute: bool,
    /// Bytes per second that each node sends and receives for the copies, like 200MiB. Stays set for the cluster; 100MiB at first
    #[arg(long, value_name = "BYTES", value_parser = crate::values::size)]
    rate: Option<u64>,
    /// Do not wait; the cluster continues
    #[arg(long, requires = "execute")]
    no_wait: bool,
    /// Stop the running rebalance. Copies that are complete stay
    #[arg(long, conflicts_with_all = ["execute", "rate"])]
    cancel: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) fn run(args: &RebalanceArgs) -> Result<(), Failure> {
    let mut client = args.client.connect()?;
    let look = Look::take(&mut client)?;
    let is_running = look.rebalancing.is_some();
    if args.cancel {
        if !is_running {
            return Err(Failure::failed("no rebalance is running: there is nothing to stop"));
        }
        alter(&mut client, PLAN, Operation::Delete, "stopping the rebalance")?;
        let text = format!("The rebalance is stopped. `chronik broker configure {MODE}=off` prevents automatic ones.");
        return conclude(&args.client, json!({}), "cancelled", &text);
    }
    let rate = args.rate.unwrap_or(look.rate);
    if args.execute && args.rate.is_some() {
        alter(&mut client, MOVE_RATE, Operation::Set(&rate.to_string()), "setting the rate")?;
    }
    if is_running && (!args.execute || args.no_wait) {
        let left = left(&mut client, &look);
        let text = format!(
            "A rebalance is running: {} left, {}, {}. --execute watches it, and --cancel stops it.",
            counted(left.replicas, "replica"),
            size(left.bytes),
            about(left.time(rate))
        );
        return conclude(&args.client, json!({ "left": left.to_json(rate) }), "running", &text);
    }
    if is_running {
        watch(&mut client)?;
    }
    let (mut result, mut plan) = proposal(&mut client, rate)?;
    if !args.client.json {
        print_proposal(&result)?;
    }
    if plan.is_empty() {
        return conclude(&args.client, result, "unchanged", "There is nothing to move.");
    }
    if !args.execute {
        return conclude(&args.client, result, "planned", "Nothing was changed. --execute begins the moves.");
    }
    let mut steps = list(&result, "steps").len();
    loop {
        alter(&mut client, PLAN, Operation::Set(&plan), "beginning the rebalance")?;
        if args.no_wait {
            let text = format!(
                "The cluster executes the first {}. Run the command again to continue.",
                counted(steps.min(STEPS_MAX), "step")
            );
            return conclude(&args.client, result, "running", &text);
        }
        watch(&mut client)?;
        // The plan may have had only the first steps, or may have ended early.
        let next;
        (next, plan) = proposal(&mut client, rate)?;
        let before = std::mem::replace(&mut steps, list(&next, "steps").len());
        if before <= STEPS_MAX || plan.is_empty() {
            result["measured"] = next["nodes"].clone();
            result["steps_left"] = steps.into();
            let text = match steps {
                0 => "The rebalance has ended.".to_owned(),
                _ => format!(
                    "The rebalance has ended. A new plan has {}: run the command again.",
                    counted(steps, "step")
                ),
            };
            return conclude(&args.client, result, "done", &text);
        }
    }
}

fn alter(client: &mut Client, name: &str, operation: Operation<'_>, doing: &str) -> Result<(), Failure> {
    Ok(configs::alter_at_controller(client, &[Owner::AllBrokers], &[(name, operation)], false, doing)?)
}

fn left(client: &mut Client, look: &Look) -> Left {
    let is_left = |partition: &PartitionState| {
        look.rebalancing
            .as_ref()
            .is_some_and(|all| all.contains(&format!("{}/{}", partition.topic_id, partition.number)))
    };
    let (listed, _) = look.left(client, None, |partition| usize::from(is_left(partition)));
    Left { replicas: look.rebalancing.as_ref().map_or(0, BTreeSet::len), ..listed }
}

fn watch(client: &mut Client) -> Result<(), Failure> {
    let progress = |client: &mut Client, look: &Look| Progress {
        left: left(client, look),
        is_done: look.rebalancing.is_none(),
        is_withdrawn: false,
        note: String::new(),
    };
    follow(client, progress).map(drop)
}

fn list<'a>(proposal: &'a Value, key: &str) -> &'a [Value] {
    proposal[key].as_array().map_or(&[], Vec::as_slice)
}

/// The controller's proposal with its totals at this rate, and the text of the plan.
fn proposal(client: &mut Client, rate: u64) -> Result<(Value, String), Failure> {
    let entries = client.retry_anywhere(|client| {
        let to = client.controller()?;
        configs::describe(client, to, Owner::AllBrokers, Some(vec![PROPOSAL.into()]), || "asking for a plan".into())
    })?;
    let text: String = entries.iter().filter_map(|entry| entry.value.as_deref()).collect();
    let Ok(Value::Object(mut proposal)) = serde_json::from_str(&text) else {
        return Err(Failure::failed(
            "the controller runs an older release, which cannot do this. Upgrade all nodes first",
        ));
    };
    if let Some(why) = proposal.get("refusal").and_then(Value::as_str) {
        return Err(Failure::failed(format!("no rebalance is possible now: {}", printable(why))));
    }
    let plan = proposal.remove("plan").and_then(|plan| Some(plan.as_str()?.to_owned())).unwrap_or_default();
    let mut proposal = Value::Object(proposal);
    let copies = || list(&proposal, "steps").iter().filter(|step| step["moves"] == "replica");
    let nodes = |side: &str| copies().filter_map(|step| step[side].as_i64()).collect::<BTreeSet<_>>().len();
    let bytes = copies().filter_map(|step| step["bytes"].as_u64()).fold(0, u64::saturating_add);
    // The leaders send, which need not be the nodes that give up replicas.
    proposal["copies"] =
        Left { replicas: copies().count(), bytes, lanes: nodes("from").min(nodes("to")), room: None }.to_json(rate);
    Ok((proposal, plan))
}

fn print_proposal(proposal: &Value) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let bytes = |value: &Value| size(value.as_u64().unwrap_or(0));
    let per_second = |value: &Value| format!("{}/s", bytes(value));
    let percent = |value: &Value| value.as_f64().map_or("-".to_owned(), |percent| format!("{percent:.1} %"));
    let mut table = Table::new(&["#NODE", "#DISK", "#AFTERWARDS", "#TRAFFIC", "#AFTERWARDS"]);
    for node in list(proposal, "nodes") {
        let [disk, later_disk] = ["before", "after"].map(|when| percent(&node[when]["disk_percent"]));
        let [traffic, later_traffic] = ["before", "after"].map(|when| per_second(&node[when]["traffic"]));
        table.row([&node["node"], &disk, &later_disk, &traffic, &later_traffic]);
    }
    table.print(&mut out)?;
    let steps = list(proposal, "steps");
    if !steps.is_empty() {
        let mut table = Table::new(&["PARTITION", "MOVES", "#FROM", "#TO", "#TO COPY", "#TRAFFIC", "REASON"]);
        for step in steps.iter().take(SHOWN_MAX) {
            let [topic, moves, reason] =
                ["topic", "moves", "reason"].map(|key| step[key].as_str().unwrap_or("(hidden)"));
            let (partition, copied) = (format!("{topic}-{}", step["partition"]), bytes(&step["bytes"]));
            table.row([
                &partition,
                &moves,
                &step["from"],
                &step["to"],
                &copied,
                &per_second(&step["traffic"]),
                &reason,
            ]);
        }
        writeln!(out)?;
        table.print(&mut out)?;
        if steps.len() > SHOWN_MAX {
            writeln!(out, "… and {} more; --json shows all", steps.len() - SHOWN_MAX)?;
        }
        let copies = &proposal["copies"];
        let replicas = copies["replicas"].as_u64().unwrap_or(0) as usize;
        writeln!(
            out,
            "{} and {} move: {} to copy, {}. Producers continue.",
            counted(replicas, "replica"),
            counted(steps.len().saturating_sub(replicas), "leader"),
            bytes(&copies["bytes"]),
            about(copies["seconds"].as_f64().unwrap_or(0.0))
        )?;
    }
    list(proposal, "advice").iter().filter_map(Value::as_str).try_for_each(|text| writeln!(out, "{}", printable(text)))
}
