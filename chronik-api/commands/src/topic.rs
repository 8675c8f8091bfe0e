//! `chronik topic create|list|describe|compact|delete`. [`change`]: `configure|add-partitions|delete-records`.
//! [`engines`]: `shadow|move-storage`. [`replicas`]: `replicas`. [`undo`]: `restore|erase`.

mod change;
mod engines;
mod guards;
mod reduce;
mod replicas;
mod undo;

use super::announce::{DryRun, amount_of_topic};
use super::configs::{self, ChangeArgs, Owner, shown};
use super::earlier;
use super::output::{self, Failure, Table};
use super::{ClientArgs, acl, values};
use crate::hints::explained;
use chronik_client::operations::CompactTopic;
use chronik_client::{Client, ClientError, EARLIEST, LATEST, Retries, Role, To, Topic, check};
use chronik_core::ids::TopicId;
use chronik_proto_kafka::api::delete_topics::{DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest};
use chronik_proto_kafka::api::metadata::MetadataResponseTopic;
use chronik_proto_kafka::{ErrorCode, Str};
use clap::Subcommand;
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create a topic
    Create {
        name: String,
        /// Partitions; the broker's default if not given
        #[arg(long, short, default_value_t = -1, hide_default_value = true)]
        partitions: i32,
        /// Replicas of each; the broker's default if not given
        #[arg(long, default_value_t = -1, hide_default_value = true)]
        replication_factor: i16,
        /// A configuration of the topic, like --config retention.ms=7d; repeatable
        #[arg(long, value_name = "NAME=VALUE", value_parser = values::config)]
        config: Vec<(String, String)>,
        /// Succeed if it exists already, whatever its partitions and configs
        #[arg(long)]
        if_not_exists: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List topics
    List {
        /// Also those that the broker keeps for itself
        #[arg(long)]
        internal: bool,
        /// List what can be restored instead: deleted topics, and records that a lower retention has removed
        #[arg(long, conflicts_with = "internal")]
        deleted: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show a topic's partitions, and the configurations that hold for it with their sources
    ///
    /// Of the defaults, it shows those for retention, compaction, replicas in sync and the size of batches. JSON has all.
    Describe {
        name: String,
        /// Show all defaults
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Change the configuration of a topic
    Configure {
        name: String,
        #[command(flatten)]
        changes: ChangeArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Add partitions to a topic
    ///
    /// The number cannot be reduced later. Records that are in the topic stay where they are, but new records with the
    /// same key may go to another partition.
    AddPartitions {
        name: String,
        /// How many partitions the topic has afterwards
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(1..))]
        total: i32,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Add replicas to topics while clients use them, or remove some with --reduce
    ///
    /// Prints a plan, and then the progress. The cluster continues if the command is interrupted. Partitions that have more
    /// replicas keep them unless --reduce is given, and min.insync.replicas does not change.
    Replicas(replicas::ReplicasArgs),
    /// Delete the oldest records of a topic now
    DeleteRecords(change::DeleteRecordsArgs),
    /// Compact a topic now, on all its replicas, instead of when min.cleanable.dirty.ratio is reached
    Compact {
        name: String,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Try another storage engine beside a topic's own, or show how it does
    ///
    /// The shadow receives the topic's records on all replicas, in a process of its own, and is read and compared in the
    /// background. An error, a delay or a crash ends the shadow, not the partition. Without ENGINE, the command prints the
    /// report, and fails if the shadow has failed.
    Shadow(engines::ShadowArgs),
    /// Move a topic to another storage engine while clients use it, or show the move
    ///
    /// The records are copied and compared, and then the new engine serves the topic. Both engines keep all records until
    /// --confirm. Until then, the former engine as ENGINE moves the topic back. The command can be interrupted and repeated.
    MoveStorage(engines::MoveArgs),
    /// Delete topics with all their records
    ///
    /// `chronik topic restore` undoes this for a time: chronik.undo.ms, 24 hours by default, or less if a disk needs the room.
    Delete {
        #[arg(required = true)]
        names: Vec<String>,
        /// Succeed if one does not exist
        #[arg(long)]
        if_exists: bool,
        /// Erase them at once, so that they cannot be restored
        #[arg(long)]
        now: bool,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Restore a deleted topic, or the records that a lower retention has removed
    ///
    /// A deleted topic returns with its records, configurations and group offsets. After a lower retention, the records return
    /// together with the former limits.
    Restore(undo::RestoreArgs),
    /// Erase what could be restored of a topic, and free its space
    Erase(undo::EraseArgs),
}

pub fn run(command: TopicCommand) -> Result<(), Failure> {
    match command {
        TopicCommand::Create { name, partitions, replication_factor, config, if_not_exists, client } => {
            create(&name, (partitions, replication_factor), config, if_not_exists, &client)
        }
        TopicCommand::List { deleted: true, client, .. } => undo::list(&client),
        TopicCommand::List { internal, client, .. } => list(internal, &client),
        TopicCommand::Describe { name, all, client } => describe(&name, all, &client),
        TopicCommand::Configure { name, changes, client } => configs::configure(Owner::Topic(&name), &changes, &client),
        TopicCommand::AddPartitions { name, total, dry_run, client } => {
            change::add_partitions(&name, total, dry_run, &client)
        }
        TopicCommand::Replicas(args) => replicas::run(&args),
        TopicCommand::DeleteRecords(args) => change::delete_records(&args),
        TopicCommand::Compact { name, dry_run, client } => compact(&name, dry_run, &client),
        TopicCommand::Shadow(args) => engines::shadow(&args),
        TopicCommand::MoveStorage(args) => engines::move_storage(&args),
        TopicCommand::Delete { names, if_exists, now, dry_run, client } => {
            delete(&names, if_exists, now, dry_run, &client)
        }
        TopicCommand::Restore(args) => undo::restore(&args),
        TopicCommand::Erase(args) => undo::erase(&args),
    }
}

fn create(
    name: &str,
    counts: (i32, i16),
    configs: Vec<(String, String)>,
    if_not_exists: bool,
    args: &ClientArgs,
) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let made = client.create_topic(Role::Controller, name, counts, configs);
    let exists = |why: &ClientError| why.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS);
    let existed = if_not_exists && made.as_ref().is_err_and(exists);
    if !existed {
        made?;
    }
    // Wait until all partitions have leaders, so that scripts can use the topic immediately.
    let described = client.retry(|client| client.topic(name, false))?;
    let (partitions, what) = (described.leaders.len(), if existed { "exists already" } else { "created" });
    let json = json!({ "topic": name, "id": described.id.to_string(), "partitions": partitions, "created": !existed });
    args.say(json, &format!("topic {name} {what}, partitions: {partitions}"))
}

fn list(internal: bool, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let mut topics = client.metadata(None, false)?.topics;
    topics.retain(|topic| internal || !topic.is_internal);
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    if topics.is_empty() && !args.json {
        return acl::say_none(&mut client, "topics", "`chronik topic create NAME` makes one.");
    }
    let rows = topics.iter().map(|topic| {
        json!({
            "topic": topic.name.as_deref().unwrap_or_default(),
            "id": topic.topic_id.to_string(),
            "partitions": topic.partitions.len(),
            "replicas": topic.partitions.first().map_or(0, |partition| partition.replica_nodes.len()),
            "internal": topic.is_internal,
        })
    });
    let rows: Vec<_> = rows.collect();
    let columns = [("TOPIC", "topic"), ("#PARTITIONS", "partitions"), ("#REPLICAS", "replicas"), ("ID", "id")];
    args.show(json!(rows), &Table::of(&rows, &columns))
}

fn describe(name: &str, all: bool, args: &ClientArgs) -> Result<(), Failure> {
    /// The topic's storage engine, and what its records survive.
    const STORAGE: [&str; 2] = ["chronik.storage", "chronik.storage.survives"];
    const MAIN: [&str; 5] =
        ["cleanup.policy", "max.message.bytes", "min.insync.replicas", "retention.bytes", "retention.ms"];
    let mut client = args.connect()?;
    let mut described = client.describe_topic(name, false)?;
    described.partitions.sort_by_key(|partition| partition.partition_index);
    let topic = Topic::new(name, &described);
    let doing = format!("asking for the configs of {name}");
    let mut configs = configs::describe(&mut client, To::Any, Owner::Topic(name), &[], &doing)?;
    configs.sort_by(|a, b| a.name.cmp(&b.name));
    // Partitions without a leader, or whose leader does not answer, have unknown offsets.
    let [starts, ends] = [EARLIEST, LATEST].map(|end| client.known_offsets(&topic, end));
    let mut table = Table::new(&["#PARTITION", "#LEADER", "REPLICAS", "IN SYNC", "#START", "#END", "#OFFSETS"]);
    let mut partitions = Vec::new();
    for at in &described.partitions {
        let [start, end] = [&starts, &ends].map(|offsets| offsets.get(&at.partition_index).copied());
        let records = start.zip(end).map(|(start, end)| end.saturating_sub(start).max(0));
        partitions.push(json!({
            "partition": at.partition_index,
            "leader": at.leader_id,
            "leader_epoch": at.leader_epoch,
            "replicas": at.replica_nodes,
            "in_sync": at.isr_nodes,
            "log_start_offset": start,
            "high_watermark": end,
            "offsets": records,
        }));
        let leader = Some(i64::from(at.leader_id)).filter(|leader| *leader >= 0);
        let [leader, start, end, records] = [leader, start, end, records].map(output::or_dash);
        let [replicas, in_sync] = [&at.replica_nodes, &at.isr_nodes].map(|nodes| output::cell(&json!(nodes)));
        table.row([&at.partition_index, &leader, &replicas, &in_sync, &start, &end, &records]);
    }
    let (id, internal) = (described.topic_id.to_string(), described.is_internal);
    if args.json {
        let effective = configs::by_name(&configs, configs::with_source);
        configs.retain(|config| config.config_source == configs::OF_TOPIC || STORAGE.contains(&&*config.name));
        return output::json(json!({
            "topic": name,
            "id": id,
            "internal": internal,
            "partitions": partitions,
            "configs": configs::by_name(&configs, |config| json!(config.value.as_deref())),
            "effective_configs": effective,
        }));
    }
    output::line(&format!("topic {name}, id {id}{}", if internal { ", internal" } else { "" }))?;
    let is_main = |name: &str| MAIN.contains(&name) || STORAGE.contains(&name);
    for config in configs.iter().filter(|it| all || it.config_source != configs::DEFAULT || is_main(&it.name)) {
        let (value, source) = (shown(config), configs::source(config.config_source));
        let with_unit = values::with_unit(&config.name, &value).map(|text| text + ", ").unwrap_or_default();
        output::line(&format!("  {} = {value} ({with_unit}{source})", config.name))?;
    }
    output::line("")?;
    table.show()
}

fn compact(name: &str, dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let doing = format!("asking for the configs of {name}");
    let policy = configs::value(&mut client, To::Any, Owner::Topic(name), "cleanup.policy", &doing)?;
    if !policy.split(',').any(|word| word.trim() == "compact") {
        return Err(Failure::failed(format!(
            "topic {name} is not compacted: its cleanup.policy is {}. Set it to compact first, for example with \
             `chronik topic configure {name} cleanup.policy=compact`",
            if policy.is_empty() { "empty" } else { &policy }
        )));
    }
    let amount = amount_of_topic(&mut client, name)?;
    dry_run.announce(&mut client, &format!("compact topic {name} with {amount}"))?;
    if dry_run.is_on {
        return dry_run.print(args, json!({ "topic": name, "requested": false }));
    }
    let doing = format!("asking to compact topic {name}");
    earlier::operate(&mut client, &CompactTopic { topic: name.to_owned() }, &doing)?;
    let line = format!(
        "topic {name} is compacted as soon as its brokers have time. The metric \
         chronik_compaction_last_run_timestamp_seconds shows when a partition is done"
    );
    args.say(json!({ "topic": name, "requested": true }), &line)
}

fn delete(names: &[String], if_exists: bool, now: bool, dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let verb = if now { "delete and erase" } else { "delete" };
    let (mut planned, mut refused) = (Vec::new(), Vec::new());
    for name in names {
        let amount = match amount_of_topic(&mut client, name) {
            Ok(amount) => format!(" with {amount}"),
            Err(why) if if_exists && why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => continue,
            // The right to delete topics can be given on the cluster, without that to describe them.
            Err(why) if dry_run.is_on && why.code() != Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                return Err(why.into());
            }
            Err(_) => String::new(),
        };
        let what = format!("{verb} topic {name}{amount}");
        let refusal = if dry_run.is_on { guards::refusal(&mut client, name) } else { Ok(None) };
        match refusal {
            Ok(None) => dry_run.announce(&mut client, &what)?,
            Ok(Some(why)) => {
                refused.push(format!("deleting topic {name} would be refused: {why}"));
                continue;
            }
            Err(why) => {
                dry_run.announce(&mut client, &format!("try to {what}"))?;
                output::note(&output::printable(&format!("It is not known whether the cluster forbids this: {why}")));
            }
        }
        guards::warn(&mut client, name);
        planned.push(json!({ "topic": name, "deleted": false }));
    }
    let mut mirrored = crate::mirror::among(&mut client, names);
    if dry_run.is_on {
        mirrored.retain(|topic| planned.iter().any(|it| it["topic"] == topic.name.as_str()));
        crate::mirror::note_remaining_locks(&mirrored);
        dry_run.print(args, planned.into())?;
        return Failure::all(refused);
    }
    let state = |name: &String| DeleteTopicState { name: Some(name.as_str().into()), ..Default::default() };
    let request = DeleteTopicsRequest {
        topics: names.iter().map(state).collect(),
        topic_names: names.iter().map(|name| name.as_str().into()).collect(),
        timeout_ms: args.timeout_ms(),
    };
    let to = client.controller()?;
    let answer = client.ask(to, &request)?;
    let (mut shown, mut failed) = (Vec::new(), Vec::new());
    for result in &answer.responses {
        let name = result.name.as_ref().map(Str::to_string).unwrap_or_default();
        let missing = ErrorCode(result.error_code) == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let done = check(result.error_code, result.error_message.as_ref(), || format!("deleting topic {name}"));
        let deleted = done.is_ok();
        mirrored.retain(|topic| deleted || topic.name != name);
        match done {
            Err(_) if if_exists && missing => {}
            Err(why) => failed.push(explained(&why)),
            Ok(()) if now => {
                let erased = undo::erase_deleted(&mut client, &name, TopicId(result.topic_id.0));
                failed.extend(erased.as_ref().err().map(explained));
            }
            Ok(()) => {}
        }
        if !args.json && deleted {
            output::line(&format!("topic {name} deleted"))?;
        }
        shown.push(json!({ "topic": name, "deleted": deleted, "error": ErrorCode(result.error_code).name() }));
    }
    crate::mirror::note_remaining_locks(&mirrored);
    wait_until_gone(&mut client, &answer.responses);
    if args.json {
        output::json(shown)?;
    }
    Failure::all(failed)
}

/// Waits for a short time until the broker knows of the deletions, so that the next command of a script does not see the topics.
fn wait_until_gone(client: &mut Client, results: &[DeletableTopicResult]) {
    let deleted: Vec<_> = results.iter().filter(|result| result.error_code == 0).collect();
    let names: Vec<&str> = deleted.iter().filter_map(|result| result.name.as_deref()).collect();
    let ids: BTreeSet<_> = deleted.iter().map(|result| result.topic_id.0).collect();
    let is_left = |topic: &MetadataResponseTopic| topic.error_code == 0 && ids.contains(&topic.topic_id.0);
    let mut retries = Retries::within(configs::BROKERS_LAG_MAX);
    while client.metadata(Some(&names), false).is_ok_and(|known| known.topics.iter().any(is_left)) && retries.pause() {}
}
