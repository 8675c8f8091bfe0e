//! `chronik quota list|set|remove`: limits for users, client ids and addresses.

use super::ClientArgs;
use super::announce::DryRun;
use super::names::Users;
use super::output::{self, Failure, Table};
use super::plans::Remark;
use super::values;
use chronik_client::{Client, ClientError, Role, check};
use chronik_config::ByteSize;
use chronik_core::metadata::client_quotas::{ADDRESS, CLIENT_ID, QuotaKey, USER};
use chronik_core::security::Principal;
use chronik_proto_kafka::api::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use chronik_proto_kafka::api::describe_client_quotas::DescribeClientQuotasRequest;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// List all quotas
    List {
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Limit a user, a client id, both together, or an address
    ///
    /// Clients that exceed a limit pause. Limits apply to each broker on its own. The most specific one applies: that of a
    /// user with a client id before that of a user, and this before that of a client id.
    Set {
        #[command(flatten)]
        who: WhoArgs,
        /// Bytes per second that producers may send, like 10MiB
        #[arg(long, value_name = "BYTES", value_parser = values::size)]
        produce: Option<u64>,
        /// Bytes per second that consumers may read
        #[arg(long, value_name = "BYTES", value_parser = values::size)]
        fetch: Option<u64>,
        /// Time for processing requests, in per cent of one thread
        #[arg(long, value_name = "PERCENT")]
        request: Option<f64>,
        /// Partitions per second that may be created or deleted
        #[arg(long, value_name = "NUMBER")]
        mutations: Option<f64>,
        /// New connections per second, for addresses only
        #[arg(long, value_name = "NUMBER")]
        connections: Option<f64>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Remove the quotas of a user, a client id, both together, or an address
    Remove {
        #[command(flatten)]
        who: WhoArgs,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        client: ClientArgs,
    },
}

#[derive(Args, Debug)]
pub struct WhoArgs {
    /// Whose quota: user=NAME, client-id=NAME, both of them, or ip=ADDRESS. Without a name, like `user`, it is the default
    /// for all that have no quota of their own
    #[arg(required = true, value_name = "WHO", value_parser = part)]
    who: Vec<Part>,
}

/// A part of an entity: its type and its name; `None` is the default.
pub type Part = (&'static str, Option<String>);

pub fn part(text: &str) -> Result<Part, String> {
    let (kind, name) = match text.split_once('=') {
        Some((kind, name)) => (kind, Some(name)),
        None => (text, None),
    };
    let Some(kind) = [USER, CLIENT_ID, ADDRESS].into_iter().find(|known| *known == kind) else {
        return Err("write user=NAME, client-id=NAME or ip=ADDRESS".into());
    };
    match name {
        Some(name) if Users::default().name(name).is_empty() => {
            Err(format!("name the {kind}, or write only `{kind}` for all that have no quota of their own"))
        }
        name => Ok((kind, name.map(str::to_owned))),
    }
}

pub fn run(command: QuotaCommand) -> Result<(), Failure> {
    match command {
        QuotaCommand::List { client: args } => args.read(|client| list(client, &args)),
        QuotaCommand::Set { who, produce, fetch, request, mutations, connections, client } => {
            let values = [
                (QuotaKey::ProducerByteRate, produce.map(|bytes| bytes as f64)),
                (QuotaKey::ConsumerByteRate, fetch.map(|bytes| bytes as f64)),
                (QuotaKey::RequestPercentage, request),
                (QuotaKey::ControllerMutationRate, mutations),
                (QuotaKey::ConnectionCreationRate, connections),
            ];
            let given: Vec<_> = values.into_iter().filter(|(_, value)| value.is_some()).collect();
            if given.is_empty() {
                return Err(Failure::usage(
                    "say what to limit: --produce, --fetch, --request, --mutations, or --connections for an address",
                ));
            }
            alter(Plan { who: who.who, values: given }, None, &client)
        }
        QuotaCommand::Remove { who, dry_run, client } => alter(Plan::removal(who.who), Some(dry_run), &client),
    }
}

/// A change of the quotas of one entity, for the command and the console.
#[derive(Debug)]
pub struct Plan {
    pub who: Vec<Part>,
    /// `None` removes a quota.
    pub values: Vec<(QuotaKey, Option<f64>)>,
}

impl Plan {
    /// Removes all quotas.
    pub fn removal(who: Vec<Part>) -> Self {
        let of_address = who.iter().any(|(kind, _)| *kind == ADDRESS);
        let all = QuotaKey::ALL.into_iter().filter(|key| key.is_of_addresses() == of_address);
        Self { who, values: all.map(|key| (key, None)).collect() }
    }

    /// Replaces typed names by those that they mean. An entity that has quotas keeps its names, so that it can be changed.
    pub fn resolve(mut self, client: &mut Client, users: &Users) -> Result<Self, ClientError> {
        let meant = |(kind, name): &Part| {
            let name = name.as_deref().map(|name| if *kind == USER { users.name(name) } else { name.trim() });
            (*kind, name.map(str::to_owned))
        };
        let who = Vec::from_iter(self.who.iter().map(meant));
        if who != self.who && !self.exists(client)? {
            self.who = who;
        }
        Ok(self)
    }

    /// Whether the entity has a quota.
    pub fn exists(&self, client: &mut Client) -> Result<bool, ClientError> {
        let entity = Value::from_iter(self.parts());
        Ok(listed(client)?.iter().any(|(_, quotas)| quotas["entity"] == entity))
    }

    /// A warning if the quota's name probably matches no client.
    pub fn doubt(&self, users: &Users) -> Option<String> {
        if let Some((kind, _)) = self.parts().find(|(_, name)| *name == Some("*")) {
            return Some(format!(
                "In a quota, * is an ordinary name. For a default, leave out the name of the {kind}."
            ));
        }
        let (_, name) = self.parts().find(|(kind, _)| *kind == USER)?;
        users.doubt(&Principal::user(name?))
    }

    fn parts(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.who.iter().map(|(kind, name)| (*kind, name.as_deref()))
    }

    /// The entity as the commands take it.
    pub fn name(&self) -> String {
        name(self.parts())
    }

    pub fn apply(&self, client: &mut Client, validate_only: bool) -> Result<(), ClientError> {
        let entity =
            self.parts().map(|(kind, name)| EntityData { entity_type: kind.into(), entity_name: name.map(Into::into) });
        let op = |(key, value): &(QuotaKey, Option<f64>)| OpData {
            key: key.name().into(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        };
        let entry = EntryData { entity: entity.collect(), ops: self.values.iter().map(op).collect() };
        let request = AlterClientQuotasRequest { entries: vec![entry], validate_only };
        for entry in client.call(Role::Controller, &request, Ok)?.entries {
            check(entry.error_code, entry.error_message.as_ref(), || {
                format!("changing the quotas of {}", self.name())
            })?;
        }
        Ok(())
    }
}

/// `removal`: the option of a command that removes the quotas.
fn alter(plan: Plan, removal: Option<DryRun>, args: &ClientArgs) -> Result<(), Failure> {
    let dry_run = removal.filter(|dry_run| dry_run.is_on);
    let mut client = args.connect()?;
    let names_user = plan.parts().any(|(kind, name)| kind == USER && name.is_some());
    let users = if names_user { Users::ask(&mut client) } else { Users::default() };
    let plan = plan.resolve(&mut client, &users)?;
    let name = plan.name();
    if let Some(removal) = removal {
        removal.announce(&mut client, &format!("remove all quotas of {name}"))?;
    } else if let Some(doubt) = plan.doubt(&users) {
        Remark::Warning(doubt).print();
    }
    plan.apply(&mut client, dry_run.is_some())?;
    if let Some(dry_run) = dry_run {
        return dry_run.print(args, to_json(plan.parts(), [].into_iter()));
    }
    let done = if removal.is_some() { "removed" } else { "set" };
    let values = plan.values.iter().map(|(key, value)| (key.name(), *value));
    args.say(to_json(plan.parts(), values), &format!("quotas of {name} {done}"))
}

fn to_json<'a>(
    parts: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    values: impl Iterator<Item = (&'a str, Option<f64>)>,
) -> Value {
    values.map(|(key, value)| (key, json!(value))).chain([("entity", parts.collect())]).collect()
}

/// An entity as the commands take it.
pub(crate) fn name<'a>(parts: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    let part = |(kind, name): (&str, Option<&str>)| name.map_or(kind.to_owned(), |name| format!("{kind}={name}"));
    parts.map(part).collect::<Vec<_>>().join(" ")
}

/// Each entity as the commands take it, with its quotas as `chronik quota list --json` shows them.
pub fn listed(client: &mut Client) -> Result<Vec<(String, Value)>, ClientError> {
    let answer = client.ask(chronik_client::To::Any, &DescribeClientQuotasRequest::default())?;
    check(answer.error_code, answer.error_message.as_ref(), || "listing quotas".into())?;
    let mut listed = Vec::new();
    for entry in answer.entries.iter().flatten() {
        let parts = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
        let values: BTreeMap<&str, f64> = entry.values.iter().map(|value| (&*value.key, value.value)).collect();
        listed.push((name(parts.clone()), to_json(parts, values.iter().map(|(key, value)| (*key, Some(*value))))));
    }
    Ok(listed)
}

fn list(mut client: Client, args: &ClientArgs) -> Result<(), Failure> {
    let entries = listed(&mut client)?;
    if entries.is_empty() && !args.json {
        output::note("There are no quotas. `chronik quota set user=NAME --produce 10MiB` makes one.");
        return Ok(());
    }
    let headings = ["WHO", "#PRODUCE/S", "#FETCH/S", "#REQUEST %", "#MUTATIONS/S", "#CONNECTIONS/S"];
    let mut table = Table::new(&headings);
    for (name, values) in &entries {
        let shown = |key: QuotaKey| match (values[key.name()].as_f64(), key) {
            (None, _) => "-".to_owned(),
            (Some(rate), QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate) => ByteSize(rate as i64).to_string(),
            (Some(number), _) => number.to_string(),
        };
        let [produce, fetch, request, mutations, connections] = QuotaKey::ALL.map(shown);
        table.row([name, &produce, &fetch, &request, &mutations, &connections]);
    }
    args.show(entries.into_iter().map(|(_, json)| json).collect(), &table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entities_are_written_as_in_the_list() {
        for text in ["user=alice", "client-id", "ip=10.0.0.1", "user=a=b"] {
            let (kind, of) = part(text).expect("valid");
            assert_eq!(name([(kind, of.as_deref())].into_iter()), text);
        }
        for wrong in ["alice", "user=", "group=g", ""] {
            assert!(part(wrong).is_err(), "{wrong}");
        }
    }
}
