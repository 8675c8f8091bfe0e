//! `chronik remote status|verify|states|restore|adopt`.

mod adopt;
mod store_test;

use super::backup::{ExpiryArgs, LEFT_OUT, PRINT_EVERY, left_out, report_expired, reporter, skipped_schema_ids};
use super::{ConfigArgs, runtime};
use chronik_admin::failure::Failure;
use chronik_admin::hints::explained;
use chronik_admin::text::{counted, rfc3339, size};
use chronik_backup::bucket::{self, Bucket, Contents, Role};
use chronik_backup::expiry::Expiry;
use chronik_backup::target::Target;
use chronik_backup::{BackupError, some_of};
use chronik_client::Client;
use chronik_commands::ClientArgs;
use chronik_commands::output::{Table, print_json};
use chronik_core::ids::NodeId;
use chronik_core::metadata::backup::{Restored, SHARES_LOST_DAYS};
use chronik_core::remote::earlier::Earlier;
use chronik_wire::operations::DescribeRemote;
use chronik_wire::operations::reports::{RemoteFailure, RemoteNode, RemotePartition};
use chronik_wire::printable;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Instant;

const REPAIR: &str = "Put such an object back from a copy or an earlier version in the bucket. Otherwise consumers wait at these \
                      offsets, until you move them or delete the records up to there.";

#[derive(Debug, Subcommand)]
pub(super) enum RemoteCommand {
    /// Show what is uploaded, what waits for its upload, and what fails
    ///
    /// Without a topic, all nodes first test the store. That takes about two seconds.
    Status {
        /// Show the partitions of this topic
        topic: Option<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Download every object of records and check it
    ///
    /// It reads the store of the configuration. The cluster may be running or not.
    Verify {
        /// Check only this topic
        topic: Option<String>,
        /// Check an earlier state, from `chronik remote states`
        #[arg(long, value_name = "NAME")]
        state: Option<Earlier>,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// List the earlier states of the cluster that the store keeps for a restore
    States {
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Write the data directory of a single broker from the object store, after all disks of a cluster were lost
    ///
    /// The broker gets the topics, schemas, configurations, users, rights and offsets of groups, and reads the uploaded records
    /// from the store. Records that were not uploaded are lost. It uses node.id and node.data_dir of the configuration, and can
    /// then grow into a cluster.
    Restore {
        /// Confirm that the old cluster is not used any more. The restored broker takes the store from it
        #[arg(long)]
        old_cluster_is_gone: bool,
        /// Restore a copy that never writes to the store, for a drill or for staging. The cluster may be running
        #[arg(long, conflicts_with = "old_cluster_is_gone")]
        read_only: bool,
        /// Restore an earlier state, from `chronik remote states`
        #[arg(long, value_name = "NAME")]
        state: Option<Earlier>,
        #[command(flatten)]
        expiry: ExpiryArgs,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Make a running cluster the owner of a store that it refuses
    ///
    /// This is for a copy of the bucket, for a new bucket after the loss of the old one, and for a cluster that is to continue
    /// although another one has written to the store. It first checks that the store has the cluster's objects.
    Adopt(adopt::AdoptArgs),
}

/// The options of commands that read the store themselves.
#[derive(Args, Debug)]
pub(super) struct StoreArgs {
    #[command(flatten)]
    pub source: ConfigArgs,
    /// The cluster, if the store has several
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster_id: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(command: RemoteCommand) -> Result<(), Failure> {
    match command {
        RemoteCommand::Status { topic, client } => status(topic.as_deref(), &client),
        RemoteCommand::Verify { topic, state, store } => runtime()?.block_on(verify(topic.as_deref(), state, store)),
        RemoteCommand::States { store } => runtime()?.block_on(states(store)),
        RemoteCommand::Restore { old_cluster_is_gone: false, read_only: false, .. } => Err(Failure::usage(
            "the restored broker takes over the store, and the old cluster can no longer upload to it.\n  \
             If the old cluster is not used any more, add --old-cluster-is-gone. For a trial, add --read-only.",
        )),
        RemoteCommand::Restore { read_only, state, expiry, store, .. } => runtime()?.block_on(restore(
            if read_only { Role::Reader } else { Role::Owner },
            state,
            expiry.chosen(),
            store,
        )),
        RemoteCommand::Adopt(args) => adopt::run(args),
    }
}

impl RemoteCommand {
    /// The options that name the configuration, if the command reads the store itself.
    pub fn source(&mut self) -> Option<&mut ConfigArgs> {
        match self {
            Self::Status { .. } => None,
            Self::Verify { store, .. } | Self::States { store } | Self::Restore { store, .. } => {
                Some(&mut store.source)
            }
            Self::Adopt(args) => Some(&mut args.source),
        }
    }
}

/// What the nodes report.
#[derive(Default)]
struct Reports {
    nodes: Vec<RemoteNode>,
    partitions: Vec<RemotePartition>,
    /// One line for each node that has not answered.
    problems: Vec<String>,
}

fn reports(client: &mut Client) -> Result<Reports, Failure> {
    let mut all = Reports::default();
    client.retry_anywhere(|client| client.metadata(Some(&[]), false))?;
    for to in client.all_nodes() {
        match client.operate_at(to, &DescribeRemote {}, "asking for uploads") {
            Ok(report) => {
                all.nodes.push(report.node);
                all.partitions.extend(report.partitions);
            }
            Err(why) if why.is_transient() => {
                all.problems.push(format!("the partitions of a node are not shown: {}", explained(&why)))
            }
            Err(why) => return Err(why.into()),
        }
    }
    Ok(all)
}

/// Like [`reports`], after a test of the store.
fn tested_reports(client: &mut Client) -> Result<Reports, Failure> {
    let nodes: Vec<i32> = reports(client)?.nodes.iter().map(|node| node.node).collect();
    let problems = store_test::run(client, &nodes)?;
    let mut all = reports(client)?;
    all.problems.extend(problems);
    let can_write =
        |it: &&RemoteNode| it.url.is_some() && !it.read_only && it.owner != Some(false) && it.failures.is_empty();
    let writers: Vec<i32> = all.nodes.iter().filter(can_write).map(|node| node.node).collect();
    all.problems.extend(store_test::compare(client, &writers)?);
    Ok(all)
}

fn status(topic: Option<&str>, args: &ClientArgs) -> Result<(), Failure> {
    let ask = if topic.is_none() { tested_reports } else { reports };
    let Reports { nodes, mut partitions, mut problems } = ask(&mut args.connect_current_or_any()?)?;
    partitions.retain(|it| topic.is_none_or(|topic| it.topic == topic));
    partitions.sort_by_key(|it| (it.topic.clone(), it.partition));
    for node in &nodes {
        problems.extend(node.failures.iter().map(|RemoteFailure { activity, lasts, why }| {
            printable(&format!("node {}, {activity}, for {} s: {why}", node.node, lasts.as_secs()))
        }));
    }
    let urls: BTreeSet<_> = nodes.iter().map(|node| node.url.as_deref()).collect();
    if urls.len() > 1 {
        let of_nodes: Vec<_> = nodes.iter().map(|node| format!("node {} has {}", node.node, json!(node.url))).collect();
        problems.push(format!("all nodes need the same remote.url: {}", of_nodes.join(", ")));
    }
    if let Some(topic) = topic.filter(|_| partitions.is_empty()) {
        problems.push(format!("topic {topic} does not exist, has no leaders, or lacks remote.storage.enable=true"));
    }
    let mut out = io::stdout().lock();
    if args.json {
        print_json(&mut out, &json!({ "nodes": nodes, "partitions": partitions, "problems": problems }))?;
    } else {
        writeln!(
            out,
            "Store: {}",
            urls.last().copied().flatten().map_or("none. Set remote.url on all nodes.".into(), printable)
        )?;
        if nodes.iter().any(|node| node.read_only) {
            writeln!(out, "This cluster is a read-only copy. Its new records stay on its disks.")?;
        }
        match topic {
            None if partitions.is_empty() => writeln!(out, "No topic has remote.storage.enable=true.")?,
            None => topics_table(&partitions).print(&mut out)?,
            Some(_) => partitions_table(&partitions).print(&mut out)?,
        }
        if let Some(erased @ 1..) = nodes.iter().map(|node| node.erased_topics).max() {
            writeln!(out, "The objects of {} are being deleted.", counted(erased, "erased topic"))?;
        }
    }
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(format!("tiered storage has problems:\n  {}", some_of(&problems, "\n  ")))),
    }
}

/// The cells LOCAL, REMOTE, OBJECTS and WAITING for these partitions.
fn sizes(partitions: &[RemotePartition]) -> [String; 4] {
    let sum = |of: fn(&RemotePartition) -> u64| partitions.iter().map(of).sum::<u64>();
    let due = partitions.iter().map(|it| it.lag.as_secs()).max().filter(|seconds| *seconds > 0);
    let waiting = size(sum(|it| it.lag_bytes)) + &due.map(|seconds| format!(" for {seconds} s")).unwrap_or_default();
    [size(sum(|it| it.local_bytes)), size(sum(|it| it.remote_bytes)), sum(|it| it.objects).to_string(), waiting]
}

fn topics_table(partitions: &[RemotePartition]) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "LOCAL", "REMOTE", "OBJECTS", "WAITING"]);
    for of_topic in partitions.chunk_by(|one, next| one.topic == next.topic) {
        let [local, remote, objects, waiting] = sizes(of_topic);
        table.row([&of_topic[0].topic, &of_topic.len(), &local, &remote, &objects, &waiting]);
    }
    table
}

fn partitions_table(partitions: &[RemotePartition]) -> Table {
    let mut table = Table::new(&[
        "PARTITION",
        "LEADER",
        "START",
        "LOCAL START",
        "REMOTE END",
        "END",
        "LOCAL",
        "REMOTE",
        "OBJECTS",
        "WAITING",
    ]);
    for it in partitions {
        let [local, remote, objects, waiting] = sizes(std::slice::from_ref(it));
        let RemotePartition { partition, leader, start, local_start, remote_end, end, .. } = it;
        table.row([partition, leader, start, local_start, remote_end, end, &local, &remote, &objects, &waiting]);
    }
    table
}

/// The contents as a sentence and as JSON.
fn summary(bucket: &Bucket, Contents { partitions, objects, bytes, damage, unused, .. }: &Contents) -> (String, Value) {
    let json = json!({
        "cluster_id": bucket.image.cluster_id(),
        "partitions": partitions,
        "objects": objects,
        "bytes": bytes,
        "damage": damage,
        "unused": unused,
    });
    let (objects, partitions) = (counted(*objects as usize, "object"), counted(*partitions, "partition"));
    (format!("{} in {objects} of {partitions}", size(*bytes)), json)
}

async fn states(args: StoreArgs) -> Result<(), Failure> {
    let objects = bucket::find(&args.source.load()?.config, args.cluster_id).await?;
    let (states, mut out) = (objects.earlier_states().await.map_err(BackupError::from)?, io::stdout().lock());
    if args.json {
        let state =
            |it: &Earlier| json!({ "state": it.to_string(), "generation": it.generation, "time_ms": it.time.0 });
        return Ok(print_json(&mut out, &json!({ "states": states.iter().map(state).collect::<Value>() }))?);
    }
    if states.is_empty() {
        return Ok(writeln!(out, "The store has only the last state.")?);
    }
    let mut table = Table::new(&["STATE", "GENERATION", "KEPT AT"]);
    for state in &states {
        table.row([state, &state.generation, &rfc3339(state.time)]);
    }
    Ok(table.print(&mut out)?)
}

async fn verify(topic: Option<&str>, state: Option<Earlier>, args: StoreArgs) -> Result<(), Failure> {
    let bucket = Bucket::at(bucket::find(&args.source.load()?.config, args.cluster_id).await?, state).await?;
    let contents = bucket.verify(topic, &mut reporter("checked", None)).await?;
    let (text, json) = summary(&bucket, &contents);
    let printed = match args.json {
        true => print_json(&mut io::stdout(), &json),
        false => {
            let unused = Some(some_of(&contents.unused, "; ")).filter(|unused| !unused.is_empty());
            let unused = unused.map(|unused| format!("\nNot checked: {unused}.")).unwrap_or_default();
            writeln!(io::stdout(), "Checked {text}. Missing or damaged: {}.{unused}", contents.damage.len())
        }
    };
    match contents.damage.is_empty() {
        true => Ok(printed?),
        false => Err(Failure::failed(format!(
            "the store has lost records:\n  {}\n  {REPAIR}",
            some_of(&contents.damage, "\n  ")
        ))),
    }
}

async fn restore(role: Role, state: Option<Earlier>, expiry: Expiry, args: StoreArgs) -> Result<(), Failure> {
    let config = args.source.load()?.config;
    let target = Target { data_directory: config.node.data_dir.clone(), node: NodeId(config.node.id), expiry };
    let bucket = Bucket::at(bucket::find(&config, args.cluster_id).await?, state).await?;
    let mut printed_at = Instant::now();
    let mut step = |what: &str, done: usize, count: usize| {
        if done == count || printed_at.elapsed() >= PRINT_EVERY {
            printed_at = Instant::now();
            // The work goes on without a reader.
            let _ = writeln!(io::stderr(), "{done} of {} {what}", counted(count, "partition"));
        }
    };
    let (Restored { image, left_out: configs }, contents) = bucket.restore(role, &target, &mut step).await?;
    let deleted: Vec<_> = image.soft_deleted_topics().map(|topic| topic.name.to_string()).collect();
    let lost = bucket.image.soft_deleted_topics().filter(|topic| image.soft_deleted_topic(topic.id).is_none());
    let lost: Vec<_> = lost.map(|topic| topic.name.to_string()).collect();
    let empty = image.topics().filter(|topic| !topic.internal && topic.config.tiering.is_none());
    let (empty, configs) = (empty.map(|topic| topic.name.to_string()).collect::<Vec<_>>(), left_out(&configs));
    let ((text, mut json), mut out) = (summary(&bucket, &contents), io::stdout());
    let schema_ids_skipped = image.schema_ids_skipped() - bucket.image.schema_ids_skipped();
    if args.json {
        json["schema_ids_skipped"] = schema_ids_skipped.into();
        json["topics_with_expired_records"] = contents.expired.into();
        json["share_progress_lost"] = contents.lacks_shares.into();
        (json["empty_topics"], json["configs_left_out"]) = (empty.into(), configs.into());
        (json["deleted_topics"], json["deleted_topics_lost"]) = (deleted.into(), lost.into());
        (json["generation"], json["read_only"]) = (image.history().generation.into(), (role == Role::Reader).into());
        return Ok(print_json(&mut out, &json)?);
    }
    writeln!(out, "Restored node {} to {}. The store has {text}.", target.node, target.data_directory.display())?;
    for (what, names) in [
        ("Empty, because they have no remote tier", &empty),
        (LEFT_OUT, &configs),
        ("Soft-deleted, and available to `chronik topic restore` until chronik.undo.ms from now", &deleted),
        ("Deleted, and not restorable because they have no remote tier", &lost),
        ("Not restored, and left in the store", &contents.unused),
        ("Warning: not readable", &contents.damage),
    ] {
        if !names.is_empty() {
            writeln!(out, "{what}: {}.", some_of(names, "; "))?;
        }
    }
    if contents.lacks_shares {
        writeln!(
            out,
            "Warning: the state may lack the progress of some share groups. For {SHARES_LOST_DAYS} days, groups without progress begin at \
             the start of their topics, and repeat finished jobs. To choose another start, run `chronik group reset-offsets GROUP \
             --share --topic TOPIC` before you start their workers."
        )?;
    }
    writeln!(out, "{}", skipped_schema_ids(schema_ids_skipped))?;
    match role {
        Role::Owner => writeln!(out, "The broker owns the store now. The old cluster can no longer upload to it.")?,
        Role::Reader => {
            writeln!(out, "The broker never changes the store. It reads records until their owner deletes them.")?
        }
    }
    report_expired(&mut out, &contents.expired)?;
    let voters = if config.is_cluster() { ", and with only itself in cluster.voters" } else { "" };
    Ok(writeln!(out, "Start the broker with this configuration{voters}. Restart producers and consumers.")?)
}
