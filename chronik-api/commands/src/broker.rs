//! `chronik broker list|describe|configure`: the brokers of a cluster, and their configuration.

use super::ClientArgs;
use super::configs::{self, ChangeArgs};
use super::output::Table;
use chronik_admin::configs::Owner;
use chronik_admin::failure::{self, Failure};
use chronik_client::{Client, Role, To, check};
use chronik_proto_kafka::api::describe_cluster::{DescribeClusterBroker, DescribeClusterRequest};
use clap::Subcommand;
use serde_json::json;

#[derive(Debug, Subcommand)]
pub enum BrokerCommand {
    /// List the brokers with their addresses for clients
    List {
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show the configuration of a broker, or what was changed for all brokers
    Describe {
        /// The node id of the broker; without it, the values that were changed for all brokers
        node: Option<i32>,
        /// Also the defaults
        #[arg(long, requires = "node")]
        all: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Change the configuration of running brokers
    ///
    /// The change applies at once and survives restarts. It takes precedence over the configuration file. A broker that
    /// is not running gets it when it starts.
    Configure {
        /// Change only the broker with this node id, instead of all
        #[arg(long, value_name = "ID")]
        node: Option<i32>,
        #[command(flatten)]
        changes: ChangeArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
}

pub fn run(command: BrokerCommand) -> Result<(), Failure> {
    match command {
        BrokerCommand::List { client: args } => args.read(|client| list(client, &args)),
        BrokerCommand::Describe { node, all, client: args } => args.read(|client| describe(client, node, all, &args)),
        BrokerCommand::Configure { node, changes, client } => configs::configure(owner(node), &changes, &client),
    }
}

/// All brokers by their ids, the fenced ones too.
pub(crate) fn all(client: &mut Client) -> Result<Vec<DescribeClusterBroker>, Failure> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let mut brokers = client.call(Role::Fixed(To::Any), &request, |answer| {
        check(answer.error_code, answer.error_message.as_ref(), || "listing brokers".into()).map(|()| answer.brokers)
    })?;
    brokers.sort_by_key(|broker| broker.broker_id);
    Ok(brokers)
}

fn list(mut client: Client, args: &ClientArgs) -> Result<(), Failure> {
    let brokers = all(&mut client)?;
    let row = |DescribeClusterBroker { broker_id, host, port, rack, is_fenced }: &DescribeClusterBroker| {
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let state = if *is_fenced { "fenced" } else { "active" };
        json!({ "node": broker_id, "address": address, "rack": rack.as_deref(), "state": state })
    };
    let rows: Vec<_> = brokers.iter().map(row).collect();
    let columns = [("#NODE", "node"), ("ADDRESS", "address"), ("RACK", "rack"), ("STATE", "state")];
    args.show(json!(rows), &Table::of(&rows, &columns))
}

fn owner(node: Option<i32>) -> Owner<'static> {
    node.map_or(Owner::AllBrokers, Owner::Broker)
}

fn describe(mut client: Client, node: Option<i32>, all: bool, args: &ClientArgs) -> Result<(), Failure> {
    client.metadata(Some(&[]), false)?;
    // Only the broker itself knows its configuration file.
    let to = node.map_or(To::Any, To::Node);
    let owner = owner(node);
    if let Some(node) = node
        && !client.all_nodes().contains(&to)
    {
        return Err(Failure::failed(format!(
            "broker {node} is not running, or does not exist. `chronik broker list` shows all brokers"
        )));
    }
    let mut configs = owner.describe(&mut client, to, &[])?;
    configs.retain(|config| all || config.config_source != chronik_admin::configs::DEFAULT);
    if configs.is_empty() && !args.json {
        let hint = if node.is_none() {
            "`chronik broker describe ID` shows those of one broker"
        } else {
            "--all shows the defaults"
        };
        failure::note(&format!("Nothing was changed for {owner}. {hint}."));
        return Ok(());
    }
    configs::print(configs, args)
}
