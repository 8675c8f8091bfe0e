//! The command line: `chronik` alone runs the broker. The other commands are Kafka clients and tools for first steps
//! and troubleshooting.
//!
//! - [`serve`]: runs the broker as a process.
//! - [`config`], [`mod@bench`]: tools that need no broker.
//! - [`dev`], [`cluster`]: runs a local cluster; shows and changes clusters, and creates certificates.
//! - [`chronik_commands`]: the commands that only talk to a cluster.
//! - [`backup`]: creates, checks and restores backups.
//! - [`dump`]: reads a log's files.
//! - [`plugin`]: creates and checks storage plug-ins.
//! - [`completions`]: completions for shells, and manual pages.
//! - `help`, `familiar`: arrange the help, and name chronik's commands for those of other tools.
//!
//! **Conventions.** Results go to standard output, as a table or with `--json` as JSON. Everything else goes to
//! standard error. Exit codes: 0 success, 1 failure, 2 invalid arguments or configuration. Errors contain a hint.

mod backup;
mod bench;
mod broker_user;
mod client_certificate;
mod cluster;
mod completions;
mod config;
mod dev;
mod disk_wait;
mod dump;
pub mod familiar;
pub mod greeting;
mod help;
mod inventory;
mod options_file;
mod plugin;
mod principal;
mod reload;
mod remote;
mod serve;
mod signals;

use crate::config::Sources;
use crate::config::kafka_variables::Container;
use chronik_admin::failure::Failure;
use chronik_commands::{acl, broker, consume, group, produce, quota, topic, transaction, user, with_commit};
use chronik_core::text::{check_not_pem, check_path};
use chronik_proto_kafka::Uuid;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

/// A Kafka-compatible broker in one binary. Without a command, it runs the broker.
#[derive(Debug, Parser)]
#[command(name = "chronik", version = version())]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    serve: ServeArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the broker
    Serve(ServeArgs),
    /// Run a trial cluster of several nodes on this machine
    Dev(dev::DevArgs),
    /// Show a cluster, drain a node, change its voters, or create certificates
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// List the disks of nodes, and drain, replace or forget one
    #[command(subcommand)]
    Disk(chronik_commands::disk::DiskCommand),
    /// Check or show the configuration
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// List brokers, and show and change their configuration
    #[command(subcommand)]
    Broker(broker::BrokerCommand),
    /// Create, describe, change and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// List, describe and configure consumer, share and streams groups, and reset or delete their offsets
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// List, describe and abort transactions
    #[command(subcommand)]
    Transaction(transaction::TransactionCommand),
    /// Register, check and delete schemas, and move them between registries
    #[command(subcommand)]
    Schema(chronik_commands::schema::SchemaCommand),
    /// List who is connected, and why connections were closed
    #[command(subcommand)]
    Client(chronik_commands::client::ClientCommand),
    /// Limit what clients use
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Create, list, describe and delete the users that clients authenticate as
    #[command(subcommand)]
    User(user::UserCommand),
    /// List, add and remove the rules for what clients may do
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Copy a running cluster to a directory or a bucket, check the copy, or restore a broker from it
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Follow topics of Kafka or of another chronik with equal offsets, and move their clients here and back
    #[command(subcommand)]
    Mirror(chronik_commands::mirror::MirrorCommand),
    /// Show and check tiered storage, or restore a broker from its object store
    #[command(subcommand)]
    Remote(remote::RemoteCommand),
    /// Keep the addresses and logins of clusters under names
    #[command(subcommand)]
    Profile(chronik_commands::profile::ProfileCommand),
    /// Write lines to a topic
    Produce(produce::ProduceArgs),
    /// Print a topic's records
    Consume(consume::ConsumeArgs),
    /// Print the contents of log files
    #[command(subcommand)]
    Log(dump::LogCommand),
    /// Create and check storage plug-ins
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// Measure a broker: runs chronik-bench with the arguments given
    #[command(disable_help_flag = true)]
    Bench(bench::BenchArgs),
    /// Print a script that completes chronik's commands in a shell
    Completions(completions::CompletionsArgs),
    /// Write the manual pages, for packages
    #[command(hide = true)]
    Manual(completions::ManualArgs),
}

/// The sources of the configuration.
#[derive(Args, Clone, Debug)]
struct ConfigArgs {
    /// Configuration file (TOML); without one, the defaults apply
    #[arg(long, short, value_name = "FILE", env = "CHRONIK_CONFIG")]
    config: Option<PathBuf>,
    /// Override one key, like --set kafka.listen=0.0.0.0:9092; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Also read the KAFKA_… variables of Kafka's container images, as the image `dev` does
    #[arg(long)]
    kafka_variables: bool,
}

/// The options of `chronik serve`.
#[derive(Args, Clone, Debug)]
struct ServeArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Create the cluster of the configuration when all its voters are started with this option. Without it, a new
    /// node waits for an existing cluster
    #[arg(long)]
    bootstrap: bool,
    /// The first user of a new cluster, from `chronik user create --verifier FILE`. In a cluster, start all voters with the
    /// same file and --bootstrap. An existing cluster ignores it
    #[arg(long, value_name = "FILE")]
    first_user: Option<PathBuf>,
    /// Replace the node's former data directory at once, without waiting for it to come back. Records of which it has
    /// the only copy are lost
    #[arg(long, help_heading = help::RESCUE)]
    replace: bool,
    /// If the data directory has this id, first do what `chronik cluster recover --confirm` does. That changes the id, so later
    /// starts are as usual. Without an id, show what the node has, and exit
    #[arg(long, value_name = "DIRECTORY_ID", require_equals = true, help_heading = help::RESCUE)]
    recover: Option<Option<Uuid>>,
    /// Read further options from this file, one in each line, like --set=node.rack=a. ${NAME} is the value of an environment
    /// variable, and $$ is $
    #[arg(long, value_name = "FILE")]
    options_file: Option<PathBuf>,
    /// Serve what is left of this topic: the copy of a move whose other engine is gone, a log whose damage keeps it offline, or
    /// an empty log for a missing one. The other records are lost
    #[arg(long, value_name = "TOPIC", help_heading = help::RESCUE)]
    serve_copy: Vec<String>,
    /// Only show what --replace, --serve-copy or --recover would lose on this stopped node, and exit
    #[arg(long, help_heading = help::RESCUE)]
    dry_run: bool,
    /// Delete this log, which the broker keeps although the metadata does not name it, or give up one that a plug-in cannot quarantine
    #[arg(long, value_name = "ID", help_heading = help::RESCUE)]
    delete_log: Vec<String>,
    /// Before the start, wait at most this long for disks of storage.disks that are not mounted, like 30s. The broker then starts
    /// without them
    #[arg(long, value_name = "TIME", value_parser = chronik_admin::values::timeout)]
    wait_for_disks: Option<Duration>,
    /// For tests: let everyone who can connect provoke errors, delays and outages, and start copies of the broker, over HTTP
    /// on the Kafka port. Includes --development
    #[arg(long)]
    faults: bool,
    /// The ports for copies, like 19100-19199; by default free ones
    #[arg(long, value_name = "FIRST-LAST", requires = "faults", value_parser = port_range)]
    copy_ports: Option<RangeInclusive<u16>>,
    /// Let the page in the browser create and delete topics, write records and reset groups, if the broker listens on loopback
    /// only and has no TLS, logins or rights
    #[arg(long)]
    development: bool,
}

fn port_range(text: &str) -> Result<RangeInclusive<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("write two ports from 1 to 65535, the lower one first, like 19100-19199".into()),
    }
}

impl ConfigArgs {
    fn sources(self) -> Sources {
        let container = self.kafka_variables.then(Container::of_process);
        Sources { container, ..Sources::of_process(self.config, self.set) }
    }

    fn load(self) -> Result<crate::config::Loaded, Failure> {
        crate::config::load(&self.sources()).map_err(|error| Failure::usage(error.to_string()))
    }
}

impl Cli {
    /// Parses a command line. Options of the broker may precede the command that they apply to: `chronik --config FILE
    /// config print`.
    fn read<Word: Into<OsString> + Clone>(words: impl IntoIterator<Item = Word>) -> Result<Self, clap::Error> {
        let mut grammar = help::shortened(grammar());
        let mut words: Vec<OsString> = words.into_iter().map(Into::into).collect();
        move_profile_behind_command(&grammar, &mut words);
        let matches = grammar.try_get_matches_from_mut(&words);
        // PEM begins with dashes, so the parser would quote it as an unknown option.
        if matches.as_ref().is_err_and(|wrong| wrong.kind() == ErrorKind::UnknownArgument)
            && let Err(why) = words.iter().try_for_each(|word| check_not_pem(&word.to_string_lossy()))
        {
            return Err(grammar.error(ErrorKind::InvalidValue, format!("an argument {why}")));
        }
        let mut matches = matches.map_err(|wrong| familiar::with_hints(wrong, &grammar, &words))?;
        if let Ok(Some(file)) = innermost(&matches).try_get_one::<PathBuf>("options_file") {
            words.extend(options_file::read(file).map_err(|wrong| grammar.error(ErrorKind::InvalidValue, wrong))?);
            matches = grammar.try_get_matches_from_mut(&words)?;
        }
        check_paths(&matches).map_err(|wrong| grammar.error(ErrorKind::InvalidValue, wrong))?;
        let mut cli = Self::from_arg_matches(&matches).map_err(|wrong| wrong.format(&mut grammar))?;
        let Some(command) = &mut cli.command else { return Ok(cli) };
        check_lengths(innermost(&matches)).map_err(|wrong| grammar.error(ErrorKind::InvalidValue, wrong))?;
        let only_behind = [
            "kafka_variables",
            "faults",
            "copy_ports",
            "development",
            "serve_copy",
            "dry_run",
            "delete_log",
            "recover",
            "options_file",
            "wait_for_disks",
        ];
        if let Some(option) = only_behind.into_iter().find(|option| is_typed(&matches, option)) {
            let wrong = format!("write --{} behind the command", option.replace('_', "-"));
            return Err(grammar.error(ErrorKind::ArgumentConflict, wrong));
        }
        let passed = cli.serve.clone().pass_to(command, &matches);
        passed.map_err(|wrong| grammar.error(ErrorKind::ArgumentConflict, wrong))?;
        Ok(cli)
    }
}

/// `--profile` may precede the words of a command. It is no global option, so commands without a cluster refuse it.
fn move_profile_behind_command(mut command: &clap::Command, words: &mut [OsString]) {
    // The words of the option are `start..end`.
    let (mut start, mut end) = (1, 1);
    while let Some(word) = words.get(end).and_then(|word| word.to_str()) {
        if word == "--profile" {
            end += 2;
        } else if word.starts_with("--profile=") {
            end += 1;
        } else if let Some(inner) = command.find_subcommand(word) {
            words[start..=end].rotate_right(1);
            (command, start, end) = (inner, start + 1, end + 1);
        } else {
            break;
        }
    }
}

fn is_typed(matches: &ArgMatches, option: &str) -> bool {
    matches.value_source(option) == Some(ValueSource::CommandLine)
}

fn innermost(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, inner)| innermost(inner))
}

/// Refuses a URL in each option that takes a path.
fn check_paths(matches: &ArgMatches) -> Result<(), String> {
    let mut paths = matches.ids().filter_map(|id| matches.try_get_many::<PathBuf>(id.as_str()).ok()?).flatten();
    paths.try_for_each(|path| check_path(&path.to_string_lossy()).map_err(|why| format!("an argument {why}")))?;
    matches.subcommand().map_or(Ok(()), |(_, inner)| check_paths(inner))
}

/// Checks the names and values of a command that sends requests. All such commands have a time-out.
fn check_lengths(matches: &ArgMatches) -> Result<(), String> {
    /// These options are parts of records, which may be longer.
    const OF_RECORDS: [&str; 2] = ["header", "record_key"];
    let sends = matches.ids().any(|id| id == "timeout");
    let options = matches.ids().filter(|id| sends && !OF_RECORDS.contains(&id.as_str()));
    let mut texts = options.filter_map(|id| matches.get_raw(id.as_str())).flatten();
    texts.try_for_each(|text| chronik_admin::values::check_length(text.as_encoded_bytes()))
}

/// Prints the help or an error of the parser, and exits. The parser quotes arguments with their control characters.
fn exit(wrong: &clap::Error) -> ! {
    if wrong.use_stderr() && std::env::args_os().any(|word| word.to_string_lossy().contains(char::is_control)) {
        chronik_admin::failure::note(wrong.to_string().trim_end());
        std::process::exit(wrong.exit_code());
    }
    wrong.exit()
}

impl ServeArgs {
    /// Passes each option that precedes a command to it, or returns why that is impossible. Values from the environment are
    /// not included, since they apply to every command.
    fn pass_to(mut self, command: &mut Command, matches: &ArgMatches) -> Result<(), String> {
        let (mut file, mut set) = (self.config.config.filter(|_| is_typed(matches, "config")), self.config.set);
        let (source, sets) = match command {
            Command::Serve(args) => {
                args.bootstrap |= std::mem::take(&mut self.bootstrap);
                args.replace |= std::mem::take(&mut self.replace);
                args.first_user = args.first_user.take().or(self.first_user.take());
                (Some(&mut args.config.config), Some(&mut args.config.set))
            }
            Command::Config(
                config::ConfigCommand::Check { source, .. } | config::ConfigCommand::Print { source, .. },
            ) => (Some(&mut source.config), Some(&mut source.set)),
            Command::Remote(command) => command.source().map(|it| (&mut it.config, &mut it.set)).unzip(),
            Command::Backup(command) => {
                let source = command.source();
                (Some(&mut source.config), Some(&mut source.set))
            }
            Command::Dev(args) => (None, Some(&mut args.set)),
            _ => (None, None),
        };
        if let Some(source) = source.filter(|_| file.is_some()) {
            if is_typed(innermost(matches), "config") {
                return Err("--config is given twice, before the command and behind it".into());
            }
            *source = file.take();
        }
        if let Some(sets) = sets {
            // Later options override earlier ones.
            sets.splice(0..0, std::mem::take(&mut set));
        }
        let left = [
            ("--config", file.is_some()),
            ("--set", !set.is_empty()),
            ("--bootstrap", self.bootstrap),
            ("--first-user", self.first_user.is_some()),
            ("--replace", self.replace),
        ];
        match left.iter().find(|(_, is_left)| *is_left) {
            Some((option, _)) => Err(format!(
                "{option} before a command is for the broker's configuration, which this command does not read; \
                 options of the command itself stand behind it"
            )),
            None => Ok(()),
        }
    }
}

/// Converts the error of an operation on a file or directory.
fn cannot<Why: Display>(doing: &str, path: &Path) -> impl Fn(Why) -> Failure + Copy {
    move |why| Failure::failed(format!("cannot {doing} {}: {why}", path.display()))
}

/// A runtime on this thread.
fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|why| Failure::failed(format!("cannot start: {why}")))
}

/// The release, with the commit if it is known.
fn version() -> &'static str {
    static VERSION: OnceLock<String> = OnceLock::new();
    VERSION.get_or_init(|| with_commit(chronik_core::RELEASE, chronik_link::commit::own()))
}

/// The definition of the command line, for completions, manual pages and the test of the manual.
pub fn grammar() -> clap::Command {
    help::with_headings(Cli::command())
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let cli = Cli::read(std::env::args_os()).unwrap_or_else(|wrong| exit(&wrong));
    let command = cli.command.unwrap_or(Command::Serve(cli.serve));
    if matches!(command, Command::Serve(_) | Command::Backup(_) | Command::Remote(_)) {
        chronik_node::assemble::privacy::restrict_umask();
    }
    let done = match command {
        Command::Serve(args) => serve::run(args),
        Command::Dev(args) => dev::run(args),
        Command::Cluster(command) => cluster::run(command),
        Command::Disk(command) => chronik_commands::disk::run(command),
        Command::Config(command) => config::run(command),
        Command::Broker(command) => broker::run(command),
        Command::Topic(command) => topic::run(command),
        Command::Group(command) => group::run(command),
        Command::Transaction(command) => transaction::run(command),
        Command::Schema(command) => chronik_commands::schema::run(command),
        Command::Client(command) => chronik_commands::client::run(command),
        Command::Quota(command) => quota::run(command),
        Command::User(command) => user::run(command),
        Command::Acl(command) => acl::run(command),
        Command::Remote(command) => remote::run(command),
        Command::Backup(command) => backup::run(command),
        Command::Mirror(command) => chronik_commands::mirror::run(command),
        Command::Profile(command) => chronik_commands::profile::run(command),
        Command::Produce(args) => produce::run(args),
        Command::Consume(args) => consume::run(args),
        Command::Log(command) => dump::run(command),
        Command::Plugin(command) => plugin::run(command),
        Command::Bench(args) => bench::run(args),
        Command::Completions(args) => completions::run(&args, grammar()),
        Command::Manual(args) => completions::write_manual(&args, grammar()),
    };
    done.map_or_else(Failure::report, |()| ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests;
