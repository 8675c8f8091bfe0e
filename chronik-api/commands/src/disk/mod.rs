//! `chronik disk list|drain|replace|forget`: the disks of nodes. Each node is asked itself, since the metadata has no disks.

mod drain;
mod lost;

use crate::follow::{self, Waiting};
use crate::output::Table;
use crate::{ClientArgs, broker};
use chronik_admin::failure::{self, Failure};
use chronik_admin::text;
use chronik_admin::text::{counted, size};
use chronik_client::{Client, To};
use chronik_wire::operations::connections::Query;
use chronik_wire::operations::disks::{Disk, NodeDisks};
use chronik_wire::operations::{DescribeDisks, ListConnections};
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The shortest pause between two looks at a node.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A command stops waiting after this time without progress, if the node names a cause.
const BLOCKED_MAX: Duration = Duration::from_secs(10);
/// The same if it names none, or does not answer.
const STALLED_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Subcommand)]
pub enum DiskCommand {
    /// List the disks of all nodes, or of one, with their states, replicas and free space
    List {
        /// The node's id
        node: Option<i32>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Move all replicas from a disk to the other disks of its node
    ///
    /// The disk gets no new replicas until --cancel. Producers and consumers continue. The node continues if the command is
    /// interrupted, and after a restart; run the command again to watch. It needs the rights to describe and alter the cluster.
    Drain(drain::DrainArgs),
    /// Use what is now at the path of an offline disk as a new disk
    ///
    /// The replicas of the former disk are copied again from their leaders. The command refuses if the former disk has the only
    /// copy of a partition. It needs the rights to describe and alter the cluster.
    Replace(lost::LostArgs),
    /// Continue without an offline or drained disk
    ///
    /// Its replicas are copied again from their leaders, to the node's other disks. The command refuses if the disk has the only
    /// copy of a partition. It needs the rights to describe and alter the cluster.
    Forget(lost::LostArgs),
}

/// Names one disk.
#[derive(Args, Debug)]
struct DiskArgs {
    /// The node's id
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// The disk's directory on that node, as `chronik disk list` shows it
    path: PathBuf,
    #[command(flatten)]
    client: ClientArgs,
}

pub fn run(command: DiskCommand) -> Result<(), Failure> {
    match command {
        DiskCommand::List { node, client } => list(node, &client),
        DiskCommand::Drain(args) => drain::run(&args),
        DiskCommand::Replace(args) => lost::replace(&args),
        DiskCommand::Forget(args) => lost::forget(&args),
    }
}

impl DiskArgs {
    /// Connects, and finds the disk.
    fn connect(&self) -> Result<(Client, Disk), Failure> {
        let mut client = self.client.connect()?;
        nodes(&mut client, Some(self.node))?;
        let disk = self.find(ask(&mut client, self.node)?.disks)?;
        Ok((client, disk))
    }

    fn find(&self, disks: Vec<Disk>) -> Result<Disk, Failure> {
        let paths = Vec::from_iter(disks.iter().map(|disk| disk.path.as_str())).join(", ");
        let unknown = || format!("node {} has no disk {}. Its disks are {paths}", self.node, self.path.display());
        disks.into_iter().find(|disk| Path::new(&disk.path) == self.path).ok_or_else(|| Failure::failed(unknown()))
    }
}

/// The ids of all nodes, or of the wanted one, each with whether it is fenced.
pub(crate) fn nodes(client: &mut Client, wanted: Option<i32>) -> Result<Vec<(i32, bool)>, Failure> {
    let all = broker::all(client)?.into_iter().map(|node| (node.broker_id, node.is_fenced));
    let found = Vec::from_iter(all.filter(|(node, _)| wanted.is_none_or(|wanted| wanted == *node)));
    if let Some(node) = wanted.filter(|_| found.is_empty()) {
        if is_registered(client, node) {
            let why = format!("node {node} lacks the listener of this command. Connect to another listener");
            return Err(Failure::failed(why));
        }
        return Err(Failure::failed(format!("the cluster has no node {node}. `chronik broker list` shows all nodes")));
    }
    Ok(found)
}

/// DescribeCluster leaves out the nodes that lack the client's listener, but a list of connections names all nodes. False if
/// there is no such list, as in earlier releases.
fn is_registered(client: &mut Client, node: i32) -> bool {
    let request = ListConnections { query: Query { closed: true, limit: 1, ..Query::default() } };
    let listing = client.retry_anywhere(|client| client.operate_at(To::Any, &request, "listing nodes"));
    listing.is_ok_and(|listing| listing.cluster.contains(&node))
}

fn ask(client: &mut Client, node: i32) -> Result<NodeDisks, Failure> {
    let doing = format!("asking node {node} for its disks");
    Ok(client.retry_anywhere(|client| {
        // The node may have started again, at another address.
        client.metadata(Some(&[]), false)?;
        client.operate_at(To::Node(node), &DescribeDisks {}, &doing)
    })?)
}

fn list(wanted: Option<i32>, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect_current_or_any()?;
    let mut disks = Vec::new();
    let mut failures = Vec::new();
    for (node, is_fenced) in nodes(&mut client, wanted)? {
        let answer = if is_fenced { Err(Failure::failed("it is fenced")) } else { ask(&mut client, node) };
        match answer {
            Ok(answer) => {
                if answer.awaiting_refill > 0 {
                    let waiting = counted(answer.awaiting_refill, "replica");
                    let why = answer.refill_waits.map_or_else(String::new, |why| format!(": {why}"));
                    failure::note(&format!(
                        "Node {node} has {waiting} of former disks that no disk has taken yet{why}."
                    ));
                }
                disks.extend(answer.disks);
            }
            Err(why) => failures.push(format!("the disks of node {node} are missing: {}", why.text())),
        }
    }
    args.show(json!(disks), &table(&disks))?;
    Failure::all(failures)
}

pub(crate) fn table(disks: &[Disk]) -> Table {
    let mut table = Table::new(&["#NODE", "PATH", "STATE", "#REPLICAS", "#LOGS", "#FREE", "#SIZE", "NOTE"]);
    for disk in disks {
        let [free, total] = [disk.free_bytes, disk.total_bytes].map(|bytes| text::or_dash(bytes.map(size)));
        let logs = size(disk.log_bytes);
        table.row([&disk.node, &disk.path, &disk.state, &disk.replicas, &logs, &free, &total, &notes(disk).join("; ")]);
    }
    table
}

fn notes(disk: &Disk) -> Vec<String> {
    let cordon = match (disk.is_draining, disk.left_to_drain) {
        (true, 0) => "drained",
        (true, _) => "draining",
        (false, _) => "cordoned",
    };
    let notes = [
        disk.is_data_dir.then(|| "data directory".to_owned()),
        disk.why.clone(),
        disk.is_cordoned.then(|| cordon.to_owned()),
        (disk.is_full && disk.takes_no_replicas.is_none()).then(|| "full".to_owned()),
        disk.takes_no_replicas.as_ref().map(|why| format!("takes no new replicas: {why}")),
        (disk.ordered > 0).then(|| format!("{} held by an order", counted(disk.ordered, "replica"))),
        (disk.moves_in > 0).then(|| format!("{} to it", counted(disk.moves_in, "move"))),
        (disk.moves_out > 0).then(|| format!("{} from it", counted(disk.moves_out, "move"))),
        disk.stuck.clone(),
        disk.same_file_system_as.as_ref().map(|other| format!("shares its space with {other}")),
        (!disk.set_aside.is_empty()).then(|| format!("{} that no replica uses", counted(disk.set_aside.len(), "log"))),
    ];
    notes.into_iter().flatten().collect()
}

/// What a node has still to do for a command.
#[derive(Clone, PartialEq, Eq)]
struct Left {
    replicas: usize,
    /// Of the running moves.
    bytes: u64,
}

/// Prints the progress until nothing is left. `look` also returns why the node does not advance, if it says so.
fn wait(
    client: &mut Client,
    node: i32,
    look: impl Fn(NodeDisks) -> Result<(Left, Option<String>), Failure>,
) -> Result<(), Failure> {
    let mut before: Option<Left> = None;
    follow::follow(LOOK_EVERY, |waiting| {
        let (left, cause) = match ask(client, node) {
            Ok(answer) => look(answer)?,
            Err(Failure::Unavailable(why)) => return check_stall(waiting, STALLED_MAX, &why).map(|()| None),
            Err(why) => return Err(why),
        };
        if left.replicas == 0 {
            return Ok(Some(()));
        }
        if before.replace(left.clone()).is_none_or(|before| before != left) {
            waiting.advance();
        }
        let mut line = format!("{} left", counted(left.replicas, "replica"));
        if left.bytes > 0 {
            line += &format!("; the running moves have {} to copy", size(left.bytes));
        }
        if waiting.is_time_to_print() {
            failure::note(&line);
        }
        match cause {
            Some(cause) => check_stall(waiting, BLOCKED_MAX, &format!("{line}: {cause}"))?,
            None => check_stall(waiting, STALLED_MAX, &line)?,
        }
        Ok(None)
    })
}

fn check_stall(waiting: &Waiting, limit: Duration, what: &str) -> Result<(), Failure> {
    if waiting.stalled() < limit {
        return Ok(());
    }
    let stalled = Failure::failed(format!("no progress for {} s: {what}", limit.as_secs()));
    Err(stalled.with_hint("The node keeps trying. `chronik disk list` and `chronik cluster status` show more."))
}
