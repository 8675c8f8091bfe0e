//! Runs operations also on nodes of releases without ChronikOperation. These take commands as values of configurations, and
//! return reports as JSON in DescribeConfigs. An operation that they lack needs only [`Client::operate_at`].

use crate::configs::{self, Owner};
use chronik_client::operations::{reports::Text, *};
use chronik_client::{Client, ClientError, To, now};
use chronik_core::metadata::rebalancing::{PLAN, PROPOSAL};
use chronik_core::metadata::second_engine::{self, SHADOW, Shadow};
use chronik_core::metadata::undo::{Command, UNDO};
use chronik_core::metadata::{moves, remote::REMOTE, topic_config::COMPACT_REQUEST};
use chronik_proto_kafka::ErrorCode;
use serde::de::DeserializeOwned;

type Outcome<T> = Result<T, ClientError>;

/// Runs an operation on the controller or on any node. Tries for the time-out, because nodes may change or stop.
pub fn operate<O: EarlierForm>(client: &mut Client, request: &O, doing: &str) -> Outcome<O::Report> {
    client.retry_at(O::PLACE, |client, to| operate_at(client, to, request, doing))
}

/// Like [`Client::operate_at`].
pub fn operate_at<O: EarlierForm>(client: &mut Client, to: To, request: &O, doing: &str) -> Outcome<O::Report> {
    match client.operate_at(to, request, doing) {
        Err(why) if why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => request.run(&mut Node { client, to, doing }),
        outcome => outcome,
    }
}

/// A node of an earlier release.
pub struct Node<'a> {
    client: &'a mut Client,
    to: To,
    doing: &'a str,
}

impl Node<'_> {
    fn set(&mut self, owner: Owner<'_>, key: &str, value: Option<&str>, dry_run: bool) -> Outcome<()> {
        configs::alter(self.client, self.to, &[owner], &[(key, configs::Operation::to(value))], dry_run, self.doing)
    }

    /// The values of all entries with this key, joined.
    fn get(&mut self, owner: Owner<'_>, key: &str) -> Outcome<String> {
        configs::value(self.client, self.to, owner, key, self.doing)
    }

    /// A report that is one JSON value.
    fn report<T: DeserializeOwned>(&mut self, owner: Owner<'_>, key: &str) -> Outcome<T> {
        serde_json::from_str(&self.get(owner, key)?).map_err(|_| unsupported(self.doing))
    }

    /// The JSON values that follow each other in a text.
    fn list<T: DeserializeOwned>(&self, text: &str) -> Outcome<Vec<T>> {
        serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect::<Result<_, _>>()
            .map_err(|_| unsupported(self.doing))
    }
}

/// An operation that earlier releases have in another form.
pub trait EarlierForm: Operation {
    fn run(&self, node: &mut Node<'_>) -> Outcome<Self::Report>;
}

/// Each row has an operation, names for its request and for the node, and its earlier form.
macro_rules! forms {
    ($($name:ident => |$request:pat_param, $node:ident| $form:expr;)*) => {$(
        impl EarlierForm for $name {
            fn run(&self, $node: &mut Node<'_>) -> Outcome<Self::Report> {
                let $request = self;
                $form
            }
        }
    )*};
}

forms! {
    DescribeMoves => |_, node| node.report(Owner::AllBrokers, moves::REPORT);
    ProposeRebalance => |_, node| node.report(Owner::AllBrokers, PROPOSAL);
    Rebalance => |it, node| node.set(Owner::AllBrokers, PLAN, it.plan.as_deref(), false);
    CancelDrain => |it, node| {
        let change = (moves::DRAIN, configs::Operation::Subtract(&it.node.to_string()));
        configs::alter(node.client, node.to, &[Owner::AllBrokers], &[change], false, node.doing)
    };
    DescribeSecondLogs => |it, node| node.report(Owner::Topic(&it.topic), second_engine::REPORT);
    CompactTopic => |it, node| node.set(Owner::Topic(&it.topic), COMPACT_REQUEST, Some(&now().0.to_string()), false);
    RestartShadow => |it, node| {
        let shadow = Shadow::parse(&node.get(Owner::Topic(&it.topic), SHADOW)?).ok_or_else(|| unsupported(node.doing))?;
        node.set(Owner::Topic(&it.topic), SHADOW, Some(&shadow.restarted(it.kills, now()).to_string()), false)
    };
    ListKept => |_, node| node.get(Owner::AllBrokers, UNDO).and_then(|text| node.list(&text));
    Undo => |it, node| it.commands.iter().try_for_each(|(topic, Text(command))| {
        // The answers of brokers that keep nothing, and take this for a configuration.
        let keeps_nothing = [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::INVALID_CONFIG].map(Some);
        match node.set(Owner::Topic(topic), UNDO, Some(&command.to_string()), it.dry_run) {
            Err(why) if matches!(command, Command::Erase(_)) && keeps_nothing.contains(&why.code()) => Ok(()),
            outcome => outcome,
        }
    });
    // The entry of the node comes first.
    DescribeRemote => |_, node| {
        let text = node.get(Owner::AllBrokers, REMOTE)?;
        let mut values = serde_json::Deserializer::from_str(&text).into_iter();
        let first = values.next().and_then(Result::ok).ok_or_else(|| unsupported(node.doing))?;
        Ok(reports::Remote { node: first, partitions: node.list(&text[values.byte_offset()..])? })
    };
}
