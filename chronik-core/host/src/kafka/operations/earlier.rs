//! The forms of operations in releases without ChronikOperation. Their command lines and nodes use them, and so does this node
//! until the feature is finalized.
//!
//! - A report is JSON in the entries of a DescribeConfigs request that names one key.
//! - A command of undo is the value of [`UNDO`] in IncrementalAlterConfigs. Other commands set their keys themselves.
//! - Nodes ask for loads and for the values of share groups with frames whose API key does not exist.

use super::{Outcome, begin, handlers, invalid};
use crate::cluster::{forward, load};
use crate::kafka::broker::Broker;
use crate::kafka::handler::Call;
use crate::kafka::handlers::alter_configs;
use crate::kafka::handlers::describe_configs::{BROKER, TOPIC};
use crate::kafka::{move_report, undo};
use crate::metrics::shares;
use bytes::Bytes;
use chronik_client::operations::{reports::Text, *};
use chronik_core::metadata::controller::AlterResource;
use chronik_core::metadata::describe_config::ConfigEntry;
use chronik_core::metadata::undo::{Command, NotACommand, UNDO};
use chronik_core::metadata::{Image, moves, rebalancing::PROPOSAL, remote::REMOTE, second_engine};
use chronik_proto_kafka::api::describe_configs::DescribeConfigsResource;
use chronik_proto_kafka::api::incremental_alter_configs::*;
use chronik_proto_kafka::{ErrorCode, decode_response};
use futures_util::future::join_all;
use serde_json::{Deserializer, json};

/// Kafka's number for the operation that sets a value.
const SET: i8 = 0;
const ALTER_VERSION: i16 = 1;
/// The bytes of a proposal in one entry. A string of Kafka's protocol has at most 32,767.
const ENTRY_BYTES: usize = 32_000;

/// The key of the report that DescribeConfigs asks for, if it asks for one.
pub fn report_key(resources: &[DescribeConfigsResource]) -> Option<&'static str> {
    let [DescribeConfigsResource { resource_type, resource_name, configuration_keys: Some(keys) }] = resources else {
        return None;
    };
    let known: &[&str] = match *resource_type {
        TOPIC => &[second_engine::REPORT],
        BROKER if resource_name.is_empty() => &[UNDO, REMOTE, moves::REPORT, PROPOSAL],
        _ => &[],
    };
    known.iter().copied().find(|known| matches!(&keys[..], [key] if **key == **known))
}

/// The entries for a key from [`report_key`].
pub async fn report(call: Call, key: &'static str, topic: String) -> Result<Vec<ConfigEntry>, (ErrorCode, String)> {
    if key == UNDO {
        return Ok(list(&call, &call.broker.metadata.image()));
    }
    let values =
        values(call, key, topic).await.map_err(|(code, why)| (ErrorCode(code), why.unwrap_or_default().to_string()))?;
    Ok(values.into_iter().map(|value| ConfigEntry::read_only(key, value, "A report, as JSON.")).collect())
}

/// What can be restored of the topics that the client may describe, with one entry for each.
pub fn list(call: &Call, image: &Image) -> Vec<ConfigEntry> {
    let entry = |kept| ConfigEntry::read_only(UNDO, json!(kept).to_string(), "A report, as JSON.");
    undo::kept(call, image).into_iter().map(entry).collect()
}

async fn values(call: Call, key: &str, topic: String) -> Outcome<Vec<String>> {
    let values = match key {
        moves::REPORT => vec![json!(begin(call, DescribeMoves {}, move_report::moves)?.await?)],
        REMOTE => {
            let reports::Remote { node, partitions } = begin(call, DescribeRemote {}, handlers::remote)?.await?;
            [json!(node)].into_iter().chain(partitions.iter().map(|partition| json!(partition))).collect()
        }
        PROPOSAL => {
            let mut rest = json!(begin(call, ProposeRebalance {}, move_report::proposal)?.await?).to_string();
            let part = || (!rest.is_empty()).then(|| rest.drain(..rest.floor_char_boundary(ENTRY_BYTES)).collect());
            return Ok(std::iter::from_fn(part).collect());
        }
        _ => vec![json!(begin(call, DescribeSecondLogs { topic }, handlers::second_logs)?.await?)],
    };
    Ok(values.iter().map(ToString::to_string).collect())
}

/// Whether this part of IncrementalAlterConfigs is for [`carry_out`].
pub fn is_command(resource: &AlterConfigsResource) -> bool {
    resource.resource_type == TOPIC && resource.configs.iter().any(|config| *config.name == *UNDO)
}

pub async fn carry_out(
    call: &Call,
    requested: Vec<AlterConfigsResource>,
    dry_run: bool,
) -> Vec<alter_configs::Outcome> {
    join_all(requested.into_iter().map(|resource| command(call, resource, dry_run))).await
}

async fn command(call: &Call, resource: AlterConfigsResource, dry_run: bool) -> alter_configs::Outcome {
    let name = resource.resource_name.to_string();
    let done = async {
        let text = match &resource.configs[..] {
            [config] if config.config_operation == SET => config.value.as_deref().unwrap_or_default(),
            _ => "",
        };
        let command = text.parse().map_err(|why: NotACommand| invalid(why.to_string()))?;
        let request = Undo { commands: vec![(name.clone(), Text(command))], dry_run };
        // All refusals are about the topic here.
        begin(call.clone(), request, undo::run).map_err(|_| (ErrorCode::TOPIC_AUTHORIZATION_FAILED.0, None))?.await
    };
    let outcome = done.await.err().unwrap_or_default();
    (AlterResource { kind: TOPIC, name }, outcome)
}

/// Whether this frame of a node is for [`answer`].
pub fn is_question(frame: &[u8]) -> bool {
    [load::REQUEST, shares::REQUEST].contains(&frame)
}

pub fn answer(broker: &Broker, frame: &[u8]) -> Option<Bytes> {
    match frame {
        load::REQUEST => load::encode(broker.balancing.as_ref()?.own_load()),
        _ => shares::encode(broker.shares.samples()),
    }
}

/// An operation that nodes send each other before the feature is finalized.
pub trait EarlierForm: Operation {
    fn frame(&self) -> Bytes;
    fn report(frame: Bytes) -> Result<Self::Report, String>;
}

impl EarlierForm for DescribeLoad {
    fn frame(&self) -> Bytes {
        load::REQUEST.into()
    }

    fn report(frame: Bytes) -> Result<Self::Report, String> {
        serde_json::from_slice(&frame).map_err(|why| why.to_string())
    }
}

impl EarlierForm for DescribeShares {
    fn frame(&self) -> Bytes {
        shares::REQUEST.into()
    }

    fn report(frame: Bytes) -> Result<Self::Report, String> {
        Deserializer::from_slice(&frame).into_iter().collect::<Result<_, _>>().map_err(|why| why.to_string())
    }
}

impl EarlierForm for Undo {
    fn frame(&self) -> Bytes {
        let resource = |(name, Text(command)): &(String, Text<Command>)| {
            let config =
                AlterableConfig { name: UNDO.into(), config_operation: SET, value: Some(command.to_string().into()) };
            AlterConfigsResource { resource_type: TOPIC, resource_name: name.as_str().into(), configs: vec![config] }
        };
        let resources = self.commands.iter().map(resource).collect();
        forward::frame(&IncrementalAlterConfigsRequest { resources, validate_only: self.dry_run }, ALTER_VERSION)
    }

    fn report(frame: Bytes) -> Result<(), String> {
        let decoded = decode_response::<IncrementalAlterConfigsRequest>(frame, ALTER_VERSION);
        let refused = decoded.map_err(|why| why.to_string())?.1.responses.into_iter().find(|it| it.error_code != 0);
        refused.map_or(Ok(()), |refused| Err(ErrorCode(refused.error_code).to_string()))
    }
}
