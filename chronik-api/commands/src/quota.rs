//! `chronik quota list|set|remove`: limits for users, client ids and addresses.

use super::ClientArgs;
use super::announce::DryRun;
use super::output::Table;
use chronik_admin::failure::{self, Failure};
use chronik_admin::names::Users;
use chronik_admin::plans::Remark;
use chronik_admin::quota::{Part, Plan, listed, part, to_json};
use chronik_admin::values;
use chronik_client::Client;
use chronik_config::ByteSize;
use chronik_core::metadata::client_quotas::{QuotaKey, USER};
use clap::{Args, Subcommand};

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

fn list(mut client: Client, args: &ClientArgs) -> Result<(), Failure> {
    let entries = listed(&mut client)?;
    if entries.is_empty() && !args.json {
        failure::note("There are no quotas. `chronik quota set user=NAME --produce 10MiB` makes one.");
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
