//! `chronik disk replace|forget`: a node continues without the logs of a disk.

use super::{DiskArgs, Left, wait};
use crate::announce::{DryRun, inventory};
use crate::output;
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::counted;
use chronik_client::To;
use chronik_core::metadata::controller::forecast::Order;
use chronik_wire::operations::{ForgetDisk, Operation, ReplaceDisk};
use clap::Args;
use serde_json::json;

/// The number of partitions that a line names. `--json` has all.
const NAMED_MAX: usize = 20;
const REPLACE: &str = "replace";

#[derive(Args, Debug)]
pub struct LostArgs {
    #[command(flatten)]
    disk: DiskArgs,
    /// Also give up the records of which the disk has the only copy, and its quarantined logs. It cannot be undone
    #[arg(long)]
    give_up: bool,
    /// Do not wait until the node has a disk for each replica again
    #[arg(long, conflicts_with = "dry_run")]
    no_wait: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

pub(super) fn replace(args: &LostArgs) -> Result<(), Failure> {
    run(args, REPLACE, "replaced", |path, dry_run| ReplaceDisk { path, gives_up: args.give_up, dry_run })?;
    if let Ok((_, disk)) = args.disk.connect()
        && let Some(other) = disk.same_file_system_as
    {
        failure::note(&format!("{} is on the same file system as {other}. Is the new disk mounted?", disk.path));
    }
    Ok(())
}

pub(super) fn forget(args: &LostArgs) -> Result<(), Failure> {
    run(args, "forget", "forgotten", |path, dry_run| ForgetDisk { path, gives_up: args.give_up, dry_run })?;
    if !args.dry_run.is_on {
        failure::note("If storage.disks still has the path, remove it before the next start of the node.");
    }
    Ok(())
}

/// `request` takes the path, and whether the node only lists the only copies.
fn run<O>(args: &LostArgs, verb: &str, done: &str, request: impl Fn(String, bool) -> O) -> Result<(), Failure>
where
    O: Operation<Report = Vec<String>>,
{
    let (mut client, disk) = args.disk.connect()?;
    let node = disk.node;
    let name = format!("disk {} of node {node}", disk.path);
    let doing = format!("asking to {verb} the {name}");
    let mut only_copies =
        client.retry(|it| it.operate_at(To::Node(node), &request(disk.path.clone(), true), &doing))?;
    let mut what = format!("{verb} the {name}, which has {}", counted(disk.replicas, "replica"));
    if args.give_up || !only_copies.is_empty() {
        inventory(&mut client, Order::GiveUpDisk { node, path: disk.path.clone(), is_replaced: verb == REPLACE });
    }
    if !only_copies.is_empty() {
        let partitions = named(&only_copies);
        if !args.give_up && !args.dry_run.is_on {
            let refusal = Failure::failed(format!("nothing was changed: the {name} has the only copy of {partitions}"));
            return Err(refusal.with_hint(
                "Mount the disk again, or bring back another replica that has all records. If they are lost, add --give-up. The \
                 best other replica then leads, or an empty log if there is none.",
            ));
        }
        what += &format!(", and with --give-up lose the records of {partitions}");
    }
    args.dry_run.announce(&mut client, &what)?;
    if !args.dry_run.is_on {
        // It is not repeated: after an answer that was lost, the node would refuse it.
        only_copies = client.operate_at(To::Node(node), &request(disk.path.clone(), false), &doing)?;
        if !args.disk.client.json {
            output::line(&format!("The {name} is {done}."))?;
            if !only_copies.is_empty() {
                output::line(&format!("The records of {} are given up.", named(&only_copies)))?;
            }
        }
        if !args.no_wait {
            wait(&mut client, node, |answer| {
                Ok((Left { replicas: answer.awaiting_refill, bytes: 0 }, answer.refill_waits))
            })?;
        }
        if disk.replicas > only_copies.len() {
            failure::note(
                "Its replicas copy their leaders. `chronik cluster health --wait` ends when they are in sync.",
            );
        }
    }
    let state = if args.dry_run.is_on { "planned" } else { done };
    let result = json!({ "node": node, "path": disk.path, "state": state, "given_up": only_copies });
    args.dry_run.print(&args.disk.client, result)
}

fn named(partitions: &[String]) -> String {
    let first = partitions[..partitions.len().min(NAMED_MAX)].join(", ");
    let others = if partitions.len() > NAMED_MAX { " and others" } else { "" };
    format!("{} ({first}{others})", counted(partitions.len(), "partition"))
}
