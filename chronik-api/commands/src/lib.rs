//! The commands that only talk to a cluster: their flags and their output. The crate `chronik` puts them into its command line.
//!
//! They know no part of the broker. What they share with the console is in `chronik-admin`. Begin at the module of a command.
//!
//! - [`topic`], [`group`], [`transaction`], [`acl`], [`quota`], [`user`], [`broker`], [`cluster`], [`produce`], [`consume`],
//!   [`schema`], [`mirror`], `client`, `disk`: one command each.
//! - [`ClientArgs`], [`profile`], [`security`], [`properties`]: how the commands connect and log in.
//!   `current`: how they avoid a node that is cut off. `cluster_choice`: which cluster they use.
//! - `configs`, `password`, `signals`, `topic_patterns`: parts of several commands.
//! - [`output`]: prints tables and JSON. [`announce`]: says what a command will destroy.
//! - [`follow`]: waits for the cluster. [`moves`]: follows replicas that move.

pub mod acl;
pub mod announce;
pub mod broker;
pub mod client;
pub mod cluster;
mod cluster_choice;
pub mod configs;
pub mod consume;
mod current;
pub mod disk;
pub mod follow;
pub mod group;
pub mod mirror;
pub mod moves;
pub mod output;
mod password;
pub mod produce;
pub mod profile;
pub mod properties;
pub mod quota;
pub mod schema;
pub mod security;
pub mod signals;
pub mod topic;
mod topic_patterns;
pub mod transaction;
pub mod user;

use chronik_admin::failure::Failure;
use chronik_admin::java_types::JavaType;
use chronik_admin::values;
use chronik_client::Client;
use chronik_client::security::Security;
use chronik_core::text::{BadEscape, Escapes, unescape};
use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use output::Table;
use serde_json::Value;
use std::sync::OnceLock;
use std::time::Duration;

/// The default address of a broker, for both the broker and the clients.
pub const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

/// Reads an option in which escapes like \t stand for characters that are hard to type.
fn unescaped(text: &str) -> Result<String, BadEscape> {
    unescape(text, Escapes::InOptions)
}

/// The values of `--key-type` and `--value-type`.
fn java_type() -> impl TypedValueParser<Value = JavaType> {
    let values = [
        PossibleValue::new("long").help("A whole number in 8 bytes, as LongSerializer writes it"),
        PossibleValue::new("integer").alias("int").help("A whole number in 4 bytes, as IntegerSerializer writes it"),
        PossibleValue::new("double").help("A number in 8 bytes, as DoubleSerializer writes it"),
        PossibleValue::new("uuid").help("Text of 36 characters in lower case, as UUIDSerializer writes it"),
    ];
    PossibleValuesParser::new(values).try_map(|name| JavaType::named(&name).ok_or("it is no type of Java"))
}

/// The options of all commands that are Kafka clients.
#[derive(Args, Clone, Debug)]
pub struct ClientArgs {
    /// Addresses of one or more brokers, separated by commas [default: those of the profile, CHRONIK_BOOTSTRAP, bootstrap.servers
    /// of --command-config, or 127.0.0.1:9092]
    #[arg(long, short, visible_alias = "bootstrap-server", value_name = "HOST:PORT")]
    pub bootstrap: Option<String>,
    /// Take the addresses and the login from this profile [default: CHRONIK_PROFILE, or that of `chronik profile use`]
    #[arg(long, value_name = "NAME", conflicts_with = "command_config")]
    pub profile: Option<String>,
    /// How long to wait for a broker, like 5s; a number means seconds
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = values::timeout)]
    pub timeout: Duration,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub security: security::SecurityArgs,
    /// A command may connect several times, but asks for a password and reads a pipe only once.
    #[arg(skip)]
    chosen: OnceLock<(String, Security)>,
}

impl ClientArgs {
    pub fn connect(&self) -> Result<Client, Failure> {
        let (addresses, security) = self.chosen()?.clone();
        Client::connect_with(&addresses, self.timeout, security).map_err(|why| self.with_profile(why.into()))
    }

    /// The addresses of the brokers, and how to connect to them.
    pub fn chosen(&self) -> Result<&(String, Security), Failure> {
        self.chosen.get().map_or_else(|| self.choose().map(|chosen| self.chosen.get_or_init(|| chosen)), Ok)
    }

    pub fn timeout_ms(&self) -> i32 {
        chronik_client::fetcher::millis(self.timeout)
    }

    /// Prints a result: as JSON with `--json`, or else as a line.
    pub fn say(&self, json: Value, line: &str) -> Result<(), Failure> {
        if self.json { output::json(json) } else { output::line(line) }
    }

    /// Prints a result: as JSON with `--json`, or else as a table.
    pub fn show(&self, json: Value, table: &Table) -> Result<(), Failure> {
        if self.json { output::json(json) } else { table.show() }
    }
}

/// A release, with its commit if that is known.
pub fn with_commit(release: &str, commit: &str) -> String {
    if commit.is_empty() { release.to_owned() } else { format!("{release} ({commit})") }
}
