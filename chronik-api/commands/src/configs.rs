//! The flags and the output of the commands that show and change configurations of topics, groups and brokers.
//! [`chronik_admin::configs`] reads and changes them.

use super::ClientArgs;
use super::announce::DryRun;
use super::output::{self, Table};
use chronik_admin::configs::{Described, Operation, Owner, Plan, alter, source};
use chronik_admin::failure::{self, Failure};
use chronik_admin::values;
use chronik_client::{Client, ClientError, To};
use chronik_wire::operations::Route;
use chronik_wire::printable;
use clap::Args;
use serde_json::{Value, json};

/// Like [`alter`], also if the controller changes meanwhile.
pub fn alter_at_controller(
    client: &mut Client,
    owners: &[Owner<'_>],
    changes: &[(&str, Operation<'_>)],
    validate_only: bool,
    doing: &str,
) -> Result<(), ClientError> {
    const OWNERS_PER_REQUEST: usize = 200;
    owners.chunks(OWNERS_PER_REQUEST).try_for_each(|some| {
        client.retry_at(Route::Controller, |client, to| alter(client, to, some, changes, validate_only, doing))
    })
}

/// The changes that a command makes to configurations.
#[derive(Args, Debug)]
pub struct ChangeArgs {
    /// New values, like retention.ms=7d or retention.bytes=1GiB
    #[arg(value_name = "NAME=VALUE", value_parser = values::config, required_unless_present = "reset")]
    values: Vec<(String, String)>,
    /// Return this configuration to its default; repeatable
    #[arg(long, value_name = "NAME")]
    reset: Vec<String>,
    /// Only check whether the change is possible
    #[arg(long)]
    dry_run: bool,
}

impl ChangeArgs {
    pub fn is_empty(&self) -> bool {
        self.values.is_empty() && self.reset.is_empty()
    }
}

/// Changes the configurations and prints the values that hold afterwards.
pub fn configure(owner: Owner<'_>, changes: &ChangeArgs, args: &ClientArgs) -> Result<(), Failure> {
    let plan = Plan::new(owner, &changes.values, &changes.reset)?;
    let names = plan.names.join(", ");
    let mut client = args.connect()?;
    plan.inventory(&mut client).iter().for_each(|line| failure::note(&printable(line)));
    // Some values delete records, like a lower retention.
    DryRun { is_on: changes.dry_run }.announce(&mut client, &format!("change {names} of {owner}"))?;
    plan.apply(&mut client, changes.dry_run)?;
    if changes.dry_run {
        let line = format!("this change of {owner} is valid; nothing was changed, because of --dry-run");
        return args.say(json!({ "accepted": true, "changed": false }), &line);
    }
    let to = match owner {
        // Only the broker itself describes its configuration.
        Owner::Broker(node) => To::Node(node),
        // The controller knows the new values before the other nodes.
        _ => client.controller()?,
    };
    let now = match plan.wait(&mut client, to) {
        Err(why) if matches!(owner, Owner::Broker(_)) && why.is_transient() => {
            failure::note(&format!("The change is stored. It applies when {owner} answers again: {why}"));
            let stored = plan.changes.iter().map(|(name, value)| (name.to_string(), json!(value))).collect();
            return args.say(stored, &format!("changed {names} of {owner}"));
        }
        now => now?,
    };
    if let Owner::Group(name) = owner {
        crate::group::losses::check_settings(&mut client, to, name);
    }
    if args.json {
        return output::json(by_name(&now, |config| json!(config.value.as_deref())));
    }
    output::line(&owner.to_string())?;
    now.iter().try_for_each(|config| output::line(&format!("  {} = {}", config.name, shown(config))))
}

/// A JSON object with a field for each configuration.
pub fn by_name(configs: &[Described], value: impl Fn(&Described) -> Value) -> Value {
    configs.iter().map(|config| (config.name.to_string(), value(config))).collect()
}

pub fn with_source(config: &Described) -> Value {
    json!({ "value": config.value.as_deref(), "source": source(config.config_source) })
}

/// Prints configurations with their sources, sorted by name.
pub fn print(mut configs: Vec<Described>, args: &ClientArgs) -> Result<(), Failure> {
    configs.sort_by(|a, b| a.name.cmp(&b.name));
    let mut table = Table::new(&["NAME", "VALUE", "SOURCE"]);
    for config in &configs {
        table.row([&config.name, &shown(config), &source(config.config_source)]);
    }
    args.show(by_name(&configs, with_source), &table)
}

/// The value of a configuration for people.
pub fn shown(config: &Described) -> String {
    match &config.value {
        Some(value) => printable(value),
        None if config.is_sensitive => "(not shown)".to_owned(),
        None => "(not set)".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_admin::configs::{DEFAULT, OF_TOPIC};

    #[test]
    fn a_change_is_known_when_the_owner_has_the_value() {
        let has = |config_source, shown: &str, value| {
            let config = Described { name: "a".into(), value: Some(shown.into()), config_source, ..Default::default() };
            Owner::Topic("t").has(&[config], "a", value)
        };
        assert!(has(OF_TOPIC, "0.5", Some("0.50")) && has(OF_TOPIC, "compact,delete", Some("compact, delete")));
        assert!(!has(OF_TOPIC, "1", Some("2")) && !has(DEFAULT, "1", Some("1")));
        assert!(has(DEFAULT, "1", None) && !has(OF_TOPIC, "1", None));
    }
}
