//! `chronik disk drain`: empties a disk.

use super::{DiskArgs, Left, ask, wait};
use crate::{configs, output};
use chronik_admin::configs::{Operation, Owner};
use chronik_admin::failure::Failure;
use chronik_admin::text::{counted, size};
use chronik_client::{Client, To};
use chronik_core::disks::DiskState;
use chronik_core::metadata::cordons::DISK_MOVE_RATE;
use chronik_wire::operations::DrainDisk;
use chronik_wire::operations::disks::Disk;
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
pub struct DrainArgs {
    #[command(flatten)]
    disk: DiskArgs,
    /// Bytes per second that the node copies between its disks, like 200MiB. Stays set for the node, as
    /// replica.alter.log.dirs.io.max.bytes.per.second
    #[arg(long, value_name = "BYTES", value_parser = chronik_admin::values::size)]
    rate: Option<u64>,
    /// Do not wait; the node continues
    #[arg(long)]
    no_wait: bool,
    /// Take the drain back. Replicas that have moved stay where they are
    #[arg(long, conflicts_with_all = ["rate", "no_wait"])]
    cancel: bool,
    /// Change nothing; fail unless the disk may be removed from storage.disks: it is drained and empty, or forgotten
    #[arg(long, conflicts_with_all = ["rate", "no_wait", "cancel"])]
    check: bool,
}

pub(super) fn run(args: &DrainArgs) -> Result<(), Failure> {
    if args.rate == Some(0) {
        return Err(Failure::usage("--rate is 0, so nothing would move: name at least 1 byte a second"));
    }
    let (mut client, disk) = args.disk.connect()?;
    let Disk { node, path, .. } = &disk;
    let name = format!("disk {path} of node {node}");
    let end =
        |state: &str, text: String| args.disk.client.say(json!({ "node": node, "path": path, "state": state }), &text);
    if args.check {
        check(&disk).map_err(|why| Failure::failed(format!("the {name} must not be removed: {why}")))?;
        return end("empty", format!("The {name} is empty, and may be removed from storage.disks."));
    }
    if args.cancel {
        if !disk.is_draining {
            return Err(Failure::failed(format!("the {name} is not being drained: there is nothing to take back")));
        }
        if !disk.is_listed {
            return Err(Failure::failed(format!(
                "storage.disks does not name the {name}: add it, and restart the node"
            )));
        }
        order(&mut client, &disk, false)?;
        return end("cancelled", format!("The {name} is no longer drained."));
    }
    if let Some(rate) = args.rate.map(|rate| rate.to_string()) {
        let change = [(DISK_MOVE_RATE, Operation::Set(&rate))];
        configs::alter_at_controller(&mut client, &[Owner::Broker(*node)], &change, false, "setting the rate")?;
    }
    order(&mut client, &disk, true)?;
    if !args.disk.client.json {
        let replicas = counted(disk.replicas, "replica");
        output::line(&format!("The {name} has {replicas} with {}. Producers continue.", size(disk.log_bytes)))?;
    }
    if args.no_wait {
        return end("draining", "The node drains it. Run the command again to watch it.".into());
    }
    wait(&mut client, *node, |answer| {
        let now = args.disk.find(answer.disks)?;
        if !now.is_draining {
            return Err(Failure::failed(format!("the drain of the {name} was taken back")));
        }
        Ok((Left { replicas: now.left_to_drain, bytes: now.bytes_to_move }, now.stuck))
    })?;
    let drained = args.disk.find(ask(&mut client, *node)?.disks)?;
    if !drained.is_data_dir && !drained.set_aside.is_empty() {
        return Err(Failure::failed(format!("the {name} has no replicas left, but {}", set_aside(&drained))));
    }
    let next = if disk.is_data_dir {
        "It is the data directory, and keeps the node's metadata: do not remove it."
    } else {
        "Remove it from storage.disks, and restart the node."
    };
    end("empty", format!("The {name} is empty. {next}"))
}

fn order(client: &mut Client, disk: &Disk, drains: bool) -> Result<(), Failure> {
    let request = DrainDisk { path: disk.path.clone(), drains };
    Ok(client.retry(|client| client.operate_at(To::Node(disk.node), &request, "changing the drain of a disk"))?)
}

fn set_aside(disk: &Disk) -> String {
    format!(
        "its folder `logs` has logs that no replica uses, and that may have the last copy of records: {}. Move them away, \
         or run `chronik disk forget {} {} --give-up`",
        disk.set_aside.join(", "),
        disk.node,
        disk.path
    )
}

/// Fails with the reason if the node needs the disk, or may put replicas on it.
fn check(disk: &Disk) -> Result<(), String> {
    let command = format!("`chronik disk drain {} {}`", disk.node, disk.path);
    let left = counted(disk.left_to_drain, "replica");
    match (disk.is_draining, disk.left_to_drain) {
        _ if disk.state == DiskState::Unused.word() => Ok(()),
        (true, 0) if disk.set_aside.is_empty() => Ok(()),
        (true, 0) => Err(set_aside(disk)),
        (true, _) => Err(format!("it has {left}. {command} shows the progress of its drain")),
        (false, 0) => Err(format!("it is not drained, so new replicas may use it. Run {command} first")),
        (false, _) => Err(format!("it has {left}. Run {command} first")),
    }
}
