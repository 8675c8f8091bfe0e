//! `chronik broker describe|configure`: the configuration of running brokers.

use super::ClientArgs;
use super::configs::{self, ChangeArgs, Owner};
use super::output::{self, Failure};
use chronik_client::To;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum BrokerCommand {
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
    /// The change applies at once and survives restarts. It takes precedence over the configuration file.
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
        BrokerCommand::Describe { node, all, client } => describe(node, all, &client),
        BrokerCommand::Configure { node, changes, client } => configs::configure(owner(node), &changes, &client),
    }
}

fn owner(node: Option<i32>) -> Owner<'static> {
    node.map_or(Owner::AllBrokers, Owner::Broker)
}

fn describe(node: Option<i32>, all: bool, args: &ClientArgs) -> Result<(), Failure> {
    const DEFAULT: i8 = 5;
    let mut client = args.connect()?;
    client.metadata(Some(&[]), false)?;
    // Only the broker itself knows its configuration file.
    let to = node.map_or(To::Any, To::Node);
    let owner = owner(node);
    if let Some(node) = node
        && !client.all_nodes().contains(&to)
    {
        return Err(Failure::failed(format!(
            "broker {node} is not running, or does not exist. `chronik cluster status` shows all nodes"
        )));
    }
    let mut configs =
        configs::describe(&mut client, to, owner, None, || format!("asking for the configuration of {owner}"))?;
    configs.retain(|config| all || config.config_source != DEFAULT);
    if configs.is_empty() && !args.json {
        let hint = if node.is_none() {
            "`chronik broker describe ID` shows those of one broker"
        } else {
            "--all shows the defaults"
        };
        output::note(&format!("Nothing was changed for {owner}. {hint}."));
        return Ok(());
    }
    configs::print(configs, args)
}
