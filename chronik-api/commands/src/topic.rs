//! The arguments of `chronik topic`. [`create`], [`delete`], [`compact`]: one command each. [`show`]: `list|describe`.
//! [`change`]: `add-partitions|delete-records`. [`crate::configs`]: `configure`.
//! [`engines`]: `shadow|move-storage`. [`replicas`]: `replicas`. [`undo`]: `restore|erase`.

pub mod change;
mod compact;
pub mod create;
pub mod delete;
mod engines;
mod reduce;
mod replicas;
mod show;
mod sizes;
pub mod undo;

use super::ClientArgs;
use super::announce::DryRun;
use super::configs::{self, ChangeArgs};
use chronik_admin::configs::Owner;
use chronik_admin::failure::Failure;
use chronik_admin::topic::create::NewTopic;
use chronik_admin::values;
use clap::Subcommand;
use show::Selection;
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create topics
    Create {
        /// A name for the topic: letters, digits, dots, underscores and hyphens
        name: String,
        /// Further topics, with the same options
        #[arg(value_name = "NAME")]
        more_names: Vec<String>,
        /// Partitions; the broker's default if not given
        #[arg(long, short, default_value_t = -1, hide_default_value = true)]
        partitions: i32,
        /// Replicas of each; the broker's default if not given
        #[arg(long, short, alias = "replicas", default_value_t = -1, hide_default_value = true)]
        replication_factor: i16,
        /// A configuration of the topic, like --config retention.ms=7d; repeatable
        #[arg(long, short, alias = "topic-config", value_name = "NAME=VALUE", value_parser = values::config)]
        config: Vec<(String, String)>,
        /// Succeed if it exists already, whatever its partitions and configs
        #[arg(long)]
        if_not_exists: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List topics
    List {
        /// Only these topics
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// The names are regular expressions for whole names, like 'orders.*'
        #[arg(long, short, requires = "names")]
        regex: bool,
        /// Also those that the broker keeps for itself
        #[arg(long)]
        internal: bool,
        /// List what can be restored instead: deleted topics, and records that a lower retention has removed
        #[arg(long, conflicts_with = "internal")]
        deleted: bool,
        /// Also the bytes on the brokers' disks: of the leaders, and of all replicas
        #[arg(long, alias = "size", conflicts_with = "deleted")]
        sizes: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show the partitions of topics, and the configurations that hold for them with their sources
    ///
    /// Of the defaults, it shows those for retention, compaction, replicas in sync and the size of batches. JSON has all.
    Describe {
        /// The topic
        name: String,
        /// Further topics
        #[arg(value_name = "NAME")]
        more_names: Vec<String>,
        /// The names are regular expressions for whole names, like 'orders.*'
        #[arg(long, short)]
        regex: bool,
        /// Show all defaults
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Change the configuration of a topic
    Configure {
        /// The topic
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
        /// The topic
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
    /// replicas keep them unless --reduce is given, and a configured min.insync.replicas does not change.
    Replicas(replicas::ReplicasArgs),
    /// Delete the oldest records of a topic now
    DeleteRecords(change::DeleteRecordsArgs),
    /// Compact a topic now, on all its replicas, instead of when min.cleanable.dirty.ratio is reached
    Compact {
        /// The topic
        name: String,
        /// Wait until all replicas are done: for an hour at most, or for a time like --wait 5m
        #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "1h")]
        #[arg(value_parser = values::timeout)]
        wait: Option<Duration>,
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
    /// `chronik topic restore` undoes this for a time: chronik.undo.ms, 24 hours by default, or less if a disk needs space.
    Delete {
        /// The topics. Patterns are refused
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
        TopicCommand::Create { name, more_names, partitions, replication_factor, config, if_not_exists, client } => {
            let new = NewTopic { partitions, replication_factor, configs: config, if_not_exists };
            create::run(&[vec![name], more_names].concat(), &new, &client)
        }
        TopicCommand::List { names, regex, deleted: true, client, .. } => {
            undo::list(&Selection::new(names, regex)?, &client)
        }
        TopicCommand::List { names, regex, internal, sizes, client: args, .. } => {
            let selection = Selection::new(names, regex)?;
            args.read(|client| show::list(client, &selection, internal, sizes, &args))
        }
        TopicCommand::Describe { name, more_names, regex, all, client: args } => {
            let selection = Selection::new([vec![name], more_names].concat(), regex)?;
            args.read(|client| show::describe(client, &selection, all, &args))
        }
        TopicCommand::Configure { name, changes, client } => configs::configure(Owner::Topic(&name), &changes, &client),
        TopicCommand::AddPartitions { name, total, dry_run, client } => {
            change::add_partitions(&name, total, dry_run, &client)
        }
        TopicCommand::Replicas(args) => replicas::run(&args),
        TopicCommand::DeleteRecords(args) => change::delete_records(&args),
        TopicCommand::Compact { name, wait, dry_run, client } => compact::run(&name, wait, dry_run, &client),
        TopicCommand::Shadow(args) => engines::shadow(&args),
        TopicCommand::MoveStorage(args) => engines::move_storage(&args),
        TopicCommand::Delete { names, if_exists, now, dry_run, client } => {
            delete::run(&names, if_exists, now, dry_run, &client)
        }
        TopicCommand::Restore(args) => undo::restore(&args),
        TopicCommand::Erase(args) => undo::erase(&args),
    }
}

/// The first name that was probably meant as a pattern.
fn first_pattern(names: &[String]) -> Option<&String> {
    names.iter().find(|name| name.contains(['*', '?', '|', '^', '[', '\\']))
}

/// The names in their order, each once.
fn without_repeats(names: &[String]) -> Vec<&String> {
    let mut seen = BTreeSet::new();
    names.iter().filter(|name| seen.insert(*name)).collect()
}
