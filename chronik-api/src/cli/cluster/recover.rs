//! `chronik cluster recover` and `chronik serve --recover`.

use crate::cli::backup::skipped_schema_ids;
use crate::cli::broker_user::become_owner;
use crate::cli::{ConfigArgs, inventory, runtime};
use crate::config::Config;
use chronik_admin::failure::Failure;
use chronik_cluster::quorum::recovery::RecoveryError;
use chronik_commands::output::{Table, print_json};
use chronik_core::causes::with_causes;
use chronik_core::metadata::backup::{EPOCHS_SKIPPED, PRODUCER_IDS_SKIPPED};
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::metadata::schema_ids::{SCHEMA_IDS_SKIPPED, SCHEMA_IDS_SKIPPED_MAX};
use chronik_core::metadata::survivor::Holding;
use chronik_node::assemble::Purpose;
use chronik_node::cluster::recovery::{RecoverError, StoppedNode};
use chronik_proto_kafka::Uuid;
use clap::Args;
use serde_json::{Value, json};
use std::error::Error;
use std::io::{self, Write};

#[derive(Args, Debug)]
pub(in crate::cli) struct RecoverArgs {
    #[command(flatten)]
    source: ConfigArgs,
    /// Recover the node. The value is the id of its data directory, which the command shows without this option
    #[arg(long, value_name = "DIRECTORY_ID", allow_hyphen_values = true)]
    confirm: Option<Uuid>,
    /// Change nothing, also with --confirm
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The numbers of the partitions of a topic, by what the node has of them.
struct TopicPlan {
    name: String,
    complete: Vec<usize>,
    behind: Vec<usize>,
    absent: Vec<usize>,
}

pub(super) fn run(args: RecoverArgs) -> Result<(), Failure> {
    let config = args.source.clone().load()?.config;
    // The broker must be able to use the new files.
    become_owner(&config.node.data_dir).map_err(|why| failed(&config, &why))?;
    runtime()?.block_on(recover(&config, args.confirm.filter(|_| !args.dry_run), args.json))
}

/// `chronik serve --recover`. The option may stay in a command line: it acts only on the directory with this id. Returns
/// whether the broker starts.
pub(in crate::cli) fn before_start(config: &Config, confirm: Option<Uuid>) -> Result<bool, Failure> {
    let runtime = runtime()?;
    if let Some(confirmed) = confirm {
        let directory = match runtime.block_on(StoppedNode::open(config, Purpose::Trial)) {
            Ok(stopped) => Some(Uuid(stopped.local_metadata.directory_id)),
            Err(RecoverError::Recovery(RecoveryError::Blank)) => None,
            Err(why) => return Err(failed(config, &why)),
        };
        if directory != confirm {
            let has = directory.map_or("no metadata of a cluster".into(), |id| format!("the id {id}"));
            tracing::warn!(
                "--recover={confirmed} changes nothing, since the data directory has {has}: the node was recovered already, or \
                 the id is wrong. Remove the option, or correct it"
            );
            return Ok(true);
        }
    }
    runtime.block_on(recover(config, confirm, false))?;
    Ok(confirm.is_some())
}

fn failed(config: &Config, why: &dyn Error) -> Failure {
    Failure::failed(format!("cannot recover {}: {}", config.node.data_dir.display(), with_causes(why)))
}

async fn recover(config: &Config, confirm: Option<Uuid>, json: bool) -> Result<(), Failure> {
    let stopped = StoppedNode::open(config, Purpose::Trial).await.map_err(|why| failed(config, &why))?;
    let running = stopped.running_nodes().await.map_err(|why| failed(config, &why))?;
    inventory::print(config, &stopped.local_metadata.image, &Order::Recover { node: config.node.id }).await;
    let (image, node) = (&stopped.local_metadata.image, config.node.id);
    let (directory, topics) = (Uuid(stopped.local_metadata.directory_id), plan(&stopped));
    let running: Vec<i32> = running.iter().map(|node| node.0).collect();
    let still_run = format!(
        "Nodes of this cluster still run: {}. If they have a majority, start this node instead. Otherwise stop them, and \
         compare what they have with `chronik cluster recover`.",
        running.iter().map(i32::to_string).collect::<Vec<_>>().join(", ")
    );
    let mut schema_ids_skipped = None;
    if let Some(confirmed) = confirm {
        if confirmed != directory {
            return Err(Failure::failed(format!(
                "the data directory of node {node} has the id {directory}, not {confirmed}: it was recovered already, or is that \
                 of another node. Nothing was changed. Run the command without --confirm to see what it has."
            )));
        }
        if !running.is_empty() {
            return Err(Failure::failed(format!("nothing was changed. {still_run}")));
        }
        let writable = StoppedNode::open(config, Purpose::Serve).await.map_err(|why| failed(config, &why))?;
        let recovered = writable.recover().await.map_err(|why| failed(config, &why))?;
        schema_ids_skipped = Some(recovered.schema_ids_skipped() - image.schema_ids_skipped());
    }
    let (out, last_entry) = (&mut io::stdout(), image.position().next.0 - 1);
    if json {
        let topic = |it: &TopicPlan| json!({"name": it.name, "complete": it.complete, "behind": it.behind, "absent": it.absent});
        let json = json!({
            "cluster_id": image.cluster_id(),
            "node": node,
            "directory_id": directory.to_string(),
            "metadata_term": image.position().epoch.0,
            "metadata_offset": last_entry,
            "topics": topics.iter().map(topic).collect::<Value>(),
            "offline_disks": Value::from_iter(stopped.offline_disks.iter().map(|(path, why)| json!({"path": path, "why": why}))),
            "running_nodes": running,
            "recovered": confirm.is_some(),
            "schema_ids_skipped": schema_ids_skipped,
        });
        return Ok(print_json(out, &json)?);
    }
    let (cluster, term) = (image.cluster_id(), image.position().epoch);
    writeln!(out, "Node {node} has the metadata of cluster {cluster} up to term {term}, offset {last_entry}.\n")?;
    for (path, why) in &stopped.offline_disks {
        writeln!(
            out,
            "The disk {path} is offline: {why}.\nIts partitions count as absent. If you have the disk, mount it first.\n"
        )?;
    }
    print_plan(out, &topics)?;
    if let Some(count) = schema_ids_skipped {
        writeln!(out, "{}", skipped_schema_ids(count))?;
    }
    Ok(match confirm {
        Some(_) => writeln!(
            out,
            "Node {node} is now a cluster of one. Before you start it, move the contents of the other nodes' data directories and \
             further disks away.\nKeep them: they may have the only copy of records that this node lacks.\n\
             Do not move them later: the first two nodes that join get a vote, also those that already wait with new disks.\n\
             Then run `chronik topic replicas --all 3`, and restart producers."
        ),
        None if !running.is_empty() => writeln!(out, "Nothing was changed. {still_run}"),
        None => writeln!(
            out,
            "Nothing was changed. To continue with this node alone, which cannot be undone, run the command again with:\n  \
             --confirm {directory}"
        ),
    }?)
}

fn plan(stopped: &StoppedNode<'_>) -> Vec<TopicPlan> {
    let topics = stopped.local_metadata.image.topics().map(|topic| {
        let holdings = stopped.holdings(topic);
        let those = |wanted| (0..holdings.len()).filter(|number| holdings[*number] == wanted).collect();
        let [complete, behind, absent] = [Holding::Complete, Holding::Behind, Holding::Absent].map(those);
        TopicPlan { name: topic.name.to_string(), complete, behind, absent }
    });
    topics.collect()
}

fn print_plan(out: &mut dyn Write, topics: &[TopicPlan]) -> io::Result<()> {
    let mut table = Table::new(&["TOPIC", "#COMPLETE", "#BEHIND", "#ABSENT"]);
    for TopicPlan { name, complete, behind, absent } in topics {
        table.row([name, &complete.len(), &behind.len(), &absent.len()]);
    }
    table.print(out)?;
    writeln!(out, "\nWhat may be lost:")?;
    writeln!(out, "- Changes and records that the other nodes made after this node last heard from them.")?;
    let behind: usize = topics.iter().map(|topic| topic.behind.len()).sum();
    if behind > 0 {
        writeln!(out, "- The latest records of {behind} partitions whose replica on this node was not in sync.")?;
    }
    let absent: usize = topics.iter().map(|topic| topic.absent.len()).sum();
    if absent > 0 {
        writeln!(
            out,
            "- All records of {absent} partitions without a log on this node, except those in an object store."
        )?;
    }
    writeln!(out, "Producer ids jump by {PRODUCER_IDS_SKIPPED}, and leader epochs by {EPOCHS_SKIPPED}.")?;
    writeln!(out, "Schema ids jump by a number from {SCHEMA_IDS_SKIPPED} to {SCHEMA_IDS_SKIPPED_MAX}.\n")
}
