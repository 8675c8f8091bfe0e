//! `chronik cluster rebalance`: shows the controller's proposal, and executes it.

use crate::moves::{Left, Look, PartitionState, Progress, conclude, follow};
use crate::output::{Table, about};
use crate::{ClientArgs, configs};
use chronik_admin::configs::{Operation, Owner};
use chronik_admin::failure::Failure;
use chronik_admin::text::{counted, or_dash, size};
use chronik_client::Client;
use chronik_core::metadata::moves::MOVE_RATE;
use chronik_core::metadata::rebalancing::{MODE, STEPS_MAX};
use chronik_wire::operations::reports::Proposal;
use chronik_wire::operations::{ProposeRebalance, Rebalance};
use chronik_wire::printable;
use clap::Args;
use serde_json::json;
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
    #[arg(long, value_name = "BYTES", value_parser = chronik_admin::values::size)]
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
    let is_running = look.moves.rebalance.is_some();
    if args.cancel {
        if !is_running {
            return Err(Failure::failed("no rebalance is running: there is nothing to stop"));
        }
        client.operate(&Rebalance { plan: None }, "stopping the rebalance")?;
        let text = format!("The rebalance is stopped. `chronik broker configure {MODE}=off` prevents automatic ones.");
        return conclude(&args.client, json!({}), "cancelled", &text);
    }
    let rate = args.rate.unwrap_or(look.moves.rate);
    if args.execute && args.rate.is_some() {
        let change = (MOVE_RATE, Operation::Set(&rate.to_string()));
        configs::alter_at_controller(&mut client, &[Owner::AllBrokers], &[change], false, "setting the rate")?;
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
    let (first, mut plan) = proposal(&mut client)?;
    let (mut result, copies) = (json!(first), copies(&first));
    result["copies"] = copies.to_json(rate);
    if !args.client.json {
        print_proposal(&first, copies, rate)?;
    }
    if plan.is_empty() {
        return conclude(&args.client, result, "unchanged", "There is nothing to move.");
    }
    if !args.execute {
        return conclude(&args.client, result, "planned", "Nothing was changed. --execute begins the moves.");
    }
    let mut steps = first.steps.len();
    loop {
        client.operate(&Rebalance { plan: Some(plan) }, "beginning the rebalance")?;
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
        (next, plan) = proposal(&mut client)?;
        let before = std::mem::replace(&mut steps, next.steps.len());
        if before <= STEPS_MAX || plan.is_empty() {
            result["measured"] = json!(next.nodes);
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

fn left(client: &mut Client, look: &Look) -> Left {
    let copies = look.moves.rebalance.clone().unwrap_or_default().copies;
    let is_left = |partition: &PartitionState| copies.contains(&format!("{}/{}", partition.topic_id, partition.number));
    let (listed, _) = look.left(client, None, |partition| usize::from(is_left(partition)));
    Left { replicas: copies.len(), ..listed }
}

fn watch(client: &mut Client) -> Result<(), Failure> {
    let progress = |client: &mut Client, look: &Look| Progress {
        left: left(client, look),
        is_done: look.moves.rebalance.is_none(),
        is_withdrawn: false,
        note: String::new(),
    };
    follow(client, progress).map(drop)
}

/// The controller's proposal, and apart from it the text of the plan.
fn proposal(client: &mut Client) -> Result<(Proposal, String), Failure> {
    let mut proposal = client.operate(&ProposeRebalance {}, "asking for a plan")?;
    if let Some(why) = &proposal.refusal {
        return Err(Failure::failed(format!("no rebalance is possible now: {}", printable(why))));
    }
    let plan = std::mem::take(&mut proposal.plan);
    Ok((proposal, plan))
}

fn copies(proposal: &Proposal) -> Left {
    let copies = || proposal.steps.iter().filter(|step| step.moves == "replica");
    let (from, to): (BTreeSet<_>, BTreeSet<_>) = copies().map(|step| (step.from, step.to)).unzip();
    let bytes = copies().map(|step| step.bytes).fold(0, u64::saturating_add);
    // The leaders send, which need not be the nodes that give up replicas.
    Left { replicas: copies().count(), bytes, lanes: from.len().min(to.len()), usable_space: None }
}

fn print_proposal(Proposal { nodes, steps, advice, .. }: &Proposal, copies: Left, rate: u64) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let per_second = |bytes| format!("{}/s", size(bytes));
    let percent = |value: Option<f64>| value.map_or("-".to_owned(), |percent| format!("{percent:.1} %"));
    let mut table =
        Table::new(&["#NODE", "#DISK", "#AFTERWARDS", "#REPLICAS", "#AFTERWARDS", "#TRAFFIC", "#AFTERWARDS"]);
    for it in nodes {
        let [before, after] =
            [&it.before, &it.after].map(|it| (percent(it.disk_percent), or_dash(it.replicas), per_second(it.traffic)));
        table.row([&it.node, &before.0, &after.0, &before.1, &after.1, &before.2, &after.2]);
    }
    table.print(&mut out)?;
    if !steps.is_empty() {
        let mut table = Table::new(&["PARTITION", "MOVES", "#FROM", "#TO", "#TO COPY", "#TRAFFIC", "REASON"]);
        for it in steps.iter().take(SHOWN_MAX) {
            let partition = format!("{}-{}", it.topic.as_deref().unwrap_or("(hidden)"), it.partition);
            table.row([&partition, &it.moves, &it.from, &it.to, &size(it.bytes), &per_second(it.traffic), &it.reason]);
        }
        writeln!(out)?;
        table.print(&mut out)?;
        if steps.len() > SHOWN_MAX {
            writeln!(out, "… and {} more; --json shows all", steps.len() - SHOWN_MAX)?;
        }
        let (replicas, leaders) =
            (counted(copies.replicas, "replica"), counted(steps.len() - copies.replicas, "leader"));
        let (bytes, time) = (size(copies.bytes), about(copies.time(rate).ceil()));
        writeln!(out, "{replicas} and {leaders} move: {bytes} to copy, {time}. Producers continue.")?;
    }
    advice.iter().try_for_each(|text| writeln!(out, "{}", printable(text)))
}
