//! Reads the configurations of topics, groups and brokers, and plans and applies their changes.

use crate::amounts::inventory_lines;
use crate::failure::Failure;
use chronik_client::{Client, ClientError, Retries, Role, To, check};
use chronik_core::copies::inventory::UNCLEAN_ELECTIONS;
use chronik_core::metadata::controller::forecast::Order;
use chronik_proto_kafka::Str;
pub use chronik_proto_kafka::api::describe_configs::DescribeConfigsResourceResult as Described;
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use chronik_proto_kafka::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use std::fmt;
use std::time::Duration;

/// Kafka's numbers for three sources of a value.
pub const OF_TOPIC: i8 = 1;

pub const DEFAULT: i8 = 5;

pub const OF_GROUP: i8 = 8;

/// Kafka confirms a change before its brokers know it. Commands wait for them this long.
pub const BROKERS_LAG_MAX: Duration = Duration::from_secs(3);

/// What the configurations belong to.
#[derive(Clone, Copy, Debug)]
pub enum Owner<'a> {
    Topic(&'a str),
    Group(&'a str),
    Broker(i32),
    AllBrokers,
}

impl fmt::Display for Owner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::Broker(node) => write!(f, "broker {node}"),
            Self::AllBrokers => write!(f, "all brokers"),
        }
    }
}

impl Owner<'_> {
    /// Like [`describe`], with the owner's name in errors.
    pub fn describe(self, client: &mut Client, to: To, names: &[&str]) -> Result<Vec<Described>, ClientError> {
        describe(client, to, self, names, &format!("asking for the configuration of {self}"))
    }

    /// Whether the descriptions show that the owner has set this value, or none. Brokers may spell it in another way.
    pub fn has(self, configs: &[Described], name: &str, value: Option<&str>) -> bool {
        let source = match self {
            Self::Topic(_) => OF_TOPIC,
            Self::Broker(_) => 2,
            Self::AllBrokers => 3,
            Self::Group(_) => OF_GROUP,
        };
        let plain = |text: &str| text.trim().parse::<f64>().map_err(|_| text.replace(' ', "").to_lowercase());
        match (configs.iter().find(|config| config.name == name && config.config_source == source), value) {
            (Some(own), Some(value)) => own.value.as_deref().is_none_or(|shown| plain(shown) == plain(value)),
            (own, value) => own.is_none() && value.is_none(),
        }
    }

    /// Kafka's number for the type, and the name. An empty name stands for all brokers.
    pub fn type_and_name(self) -> (i8, Str) {
        match self {
            Self::Topic(name) => (2, name.into()),
            Self::Group(name) => (32, name.into()),
            Self::Broker(node) => (4, node.to_string().into()),
            Self::AllBrokers => (4, "".into()),
        }
    }
}

/// Returns the configurations with these names, or all if there are none. `doing` describes the request in errors.
pub fn describe(
    client: &mut Client,
    to: To,
    owner: Owner<'_>,
    names: &[&str],
    doing: &str,
) -> Result<Vec<Described>, ClientError> {
    let (resource_type, resource_name) = owner.type_and_name();
    let configuration_keys = (!names.is_empty()).then(|| names.iter().copied().map(Str::from).collect());
    let resource = DescribeConfigsResource { resource_type, resource_name, configuration_keys };
    let answer = client.ask(to, &DescribeConfigsRequest { resources: vec![resource], ..Default::default() })?;
    let described = answer.results.into_iter().next().unwrap_or_default();
    check(described.error_code, described.error_message.as_ref(), || doing.into())?;
    Ok(described.configs)
}

/// The value of one configuration; empty if it has none. A long one may come in several entries.
pub fn value(client: &mut Client, to: To, owner: Owner<'_>, name: &str, doing: &str) -> Result<String, ClientError> {
    Ok(describe(client, to, owner, &[name], doing)?.iter().filter_map(|entry| entry.value.as_deref()).collect())
}

/// A change of one configuration.
#[derive(Clone, Copy, Debug)]
pub enum Operation<'a> {
    Set(&'a str),
    Delete,
    /// Adds an item to a list.
    Append(&'a str),
    Subtract(&'a str),
}

impl<'a> Operation<'a> {
    /// Sets the value, or returns the configuration to its default if there is none.
    pub fn to(value: Option<&'a str>) -> Self {
        value.map_or(Self::Delete, Self::Set)
    }
}

/// Makes the same changes for all owners, and fails with the first refusal. With `validate_only`, the controller only checks
/// whether it would accept them.
pub fn alter(
    client: &mut Client,
    to: To,
    owners: &[Owner<'_>],
    changes: &[(&str, Operation<'_>)],
    validate_only: bool,
    doing: &str,
) -> Result<(), ClientError> {
    let change = |(name, operation): &(&str, Operation<'_>)| {
        // Kafka's numbers.
        let (config_operation, value) = match *operation {
            Operation::Set(value) => (0, Some(value)),
            Operation::Delete => (1, None),
            Operation::Append(item) => (2, Some(item)),
            Operation::Subtract(item) => (3, Some(item)),
        };
        AlterableConfig { name: (*name).into(), config_operation, value: value.map(Into::into) }
    };
    let resource = |owner: &Owner<'_>| {
        let (resource_type, resource_name) = owner.type_and_name();
        AlterConfigsResource { resource_type, resource_name, configs: changes.iter().map(change).collect() }
    };
    let resources = owners.iter().map(resource).collect();
    let answer = client.ask(to, &IncrementalAlterConfigsRequest { resources, validate_only })?;
    let refused = answer.responses.into_iter().find(|altered| altered.error_code != 0).unwrap_or_default();
    check(refused.error_code, refused.error_message.as_ref(), || doing.into())
}

/// A change of several configurations of one owner.
pub struct Plan<'a> {
    owner: Owner<'a>,
    /// Without a value, a configuration returns to its default.
    pub changes: Vec<(&'a str, Option<&'a str>)>,
    /// Sorted.
    pub names: Vec<&'a str>,
}

impl<'a> Plan<'a> {
    pub fn new(owner: Owner<'a>, values: &'a [(String, String)], reset: &'a [String]) -> Result<Self, Failure> {
        let set = values.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
        let changes: Vec<_> = set.chain(reset.iter().map(|name| (name.as_str(), None))).collect();
        let mut names: Vec<&str> = changes.iter().map(|(name, _)| *name).collect();
        names.sort_unstable();
        if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(Failure::usage(format!("{} is given twice", twice[0])));
        }
        Ok(Self { owner, changes, names })
    }

    /// If the change allows unclean elections: the copies of the partitions that these can harm, and what is lost.
    pub fn inventory(&self, client: &mut Client) -> Vec<String> {
        let allows_loss = |(name, value): &(&str, Option<&str>)| {
            *name == UNCLEAN_ELECTIONS && value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
        };
        if !self.changes.iter().any(allows_loss) {
            return Vec::new();
        }
        let topic = if let Owner::Topic(name) = self.owner { Some(name.to_owned()) } else { None };
        inventory_lines(client, Order::ElectUnclean { topic })
    }

    pub fn apply(&self, client: &mut Client, validate_only: bool) -> Result<(), ClientError> {
        let doing = format!("changing the configuration of {}", self.owner);
        let operations: Vec<_> = self.changes.iter().map(|(name, value)| (*name, Operation::to(*value))).collect();
        let attempt = |client: &mut Client, to| alter(client, to, &[self.owner], &operations, validate_only, &doing);
        client.retry_with(Role::Controller, attempt)
    }

    /// Waits for a short time until a node has the new values, and returns those that it has.
    pub fn wait(&self, client: &mut Client, to: To) -> Result<Vec<Described>, ClientError> {
        let mut retries = Retries::within(BROKERS_LAG_MAX);
        loop {
            let now = self.owner.describe(client, to, &self.names)?;
            if self.changes.iter().all(|(name, value)| self.owner.has(&now, name, *value)) || !retries.pause() {
                return Ok(now);
            }
        }
    }
}

/// Where the value of a configuration comes from, by Kafka's number.
pub fn source(number: i8) -> &'static str {
    match number {
        OF_TOPIC => "changed for this topic",
        2 => "changed for this broker",
        3 => "changed for all brokers",
        4 => "configuration file",
        DEFAULT => "default",
        OF_GROUP => "changed for this group",
        _ => "other",
    }
}
