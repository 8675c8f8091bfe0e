//! A node's part of `chronik cluster bundle`: the route `/bundle` and the operation DescribeNode. A node also gets the parts of
//! other nodes, over the connection for metadata, which needs no controller.
//!
//! **Invariant:** no file has a record or a secret. Nothing here reads a log of a partition, a credential of the metadata or a
//! private key. Configurations are shown by lists of what may be shown ([`Config::shareable`], [`is_shown`]). Free text passes
//! through [`secrets`], and [`recent_lines`] keeps only some log lines.

pub mod recent_lines;
mod secrets;

pub use secrets::record_secrets;

use crate::metrics::exposition::Exposition;
use crate::metrics::formats::Format;
use crate::status::Sampler;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_admin::text::{printable_lines, rfc3339};
use chronik_cluster::quorum::forward;
use chronik_config::Config;
use chronik_config::shareable::HIDDEN;
use chronik_core::RELEASE;
use chronik_core::batch::Compression;
use chronik_core::ids::NodeId;
use chronik_core::metadata::rebalancing::PLAN;
use chronik_core::metadata::topic_config::{self, Kind, Valid};
use chronik_core::metadata::{ConfigResource, Image, dynamic_broker_config};
use chronik_core::security::acl::WILDCARD;
use chronik_core::security::{Operation, Resource};
use chronik_kafka::broker::Broker;
use chronik_kafka::handler::Call;
use chronik_link::handshake::PROTOCOL_REVISION;
use chronik_node::cluster::status::numbers;
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_proto_kafka::{ErrorCode, decode_response};
use chronik_replicas::error_codes::with_message;
use chronik_wire::compression::deflate;
use chronik_wire::operations::reports::NodeFiles;
use chronik_wire::operations::{DescribeNode, Operation as _};
use chronik_wire::status::Status;
use secrets::Secrets;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Longer files are cut. Compressed, all of them fit into a response between nodes.
const FILE_BYTES_MAX: usize = 8 << 20;
/// How long another node may take.
const OTHER_TIMEOUT: Duration = Duration::from_secs(10);

/// Collects the files.
pub struct Bundle {
    /// As it was at the start.
    config: Config,
    sampler: Arc<Sampler>,
    exposition: Exposition,
    /// One at a time, since each needs memory for all files.
    collecting: tokio::sync::Mutex<()>,
}

impl Bundle {
    pub fn new(config: &Config, sampler: Arc<Sampler>, exposition: Exposition) -> Arc<Self> {
        record_secrets(config);
        Arc::new(Self { config: config.clone(), sampler, exposition, collecting: Default::default() })
    }

    pub fn serve_operation(self: &Arc<Self>, broker: &Broker) {
        // The bundle owns the broker.
        let bundle = Arc::downgrade(self);
        broker.operations.serve(move |call, DescribeNode { node }| {
            let bundle = bundle.upgrade();
            async move {
                if !may_see_all_names(&call) {
                    let why =
                        "log lines and metrics name topics and groups: this needs the right DESCRIBE on all of them";
                    return Err(with_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, why));
                }
                let stopping = || with_message(ErrorCode::BROKER_NOT_AVAILABLE, "this broker is stopping");
                Ok(bundle.ok_or_else(stopping)?.files(node).await)
            }
        });
    }

    /// The files of a node, or of this one.
    pub async fn files(self: Arc<Self>, node: Option<i32>) -> NodeFiles {
        let own = self.config.node.id;
        let node = node.unwrap_or(own);
        let files = if node == own { self.own().await } else { self.of_other(NodeId(node)).await };
        files.unwrap_or_else(|why| NodeFiles { node, missing: Some(why), ..NodeFiles::default() })
    }

    async fn of_other(&self, node: NodeId) -> Result<NodeFiles, String> {
        let (observed, own) = (&self.sampler.observed, self.config.node.id);
        let requests = observed.node_requests().ok_or_else(|| format!("node {own} has not joined its cluster"))?;
        let frame = forward::frame(&DescribeNode { node: None }.encode(), 0);
        let answer = requests.ask(node, frame, OTHER_TIMEOUT).await;
        let answer = answer.map_err(|why| match why.kind() {
            // Also without a connection.
            std::io::ErrorKind::TimedOut => format!("it does not answer node {own}"),
            _ => format!("it does not answer node {own}: {why}"),
        })?;
        let (_, response) = decode_response::<ChronikOperationRequest>(answer, 0).map_err(|why| why.to_string())?;
        DescribeNode::decode(&response, "asking it").map_err(|why| why.to_string())
    }

    async fn own(self: Arc<Self>) -> Result<NodeFiles, String> {
        let _collecting = self.collecting.lock().await;
        let status = self.sampler.assess().await.add_to(self.sampler.observed.report().unwrap_or_default());
        let metrics = self.exposition.render(Format::Text, self.sampler.readiness.get().is_ok(), true).await;
        let (bundle, metrics) = (self.clone(), metrics.unwrap_or_default());
        let packed = tokio::task::spawn_blocking(move || bundle.pack(&status, metrics)).await;
        packed.map_err(|why| why.to_string())?.map_err(|why| why.to_string())
    }

    /// Reads files and compresses.
    fn pack(&self, status: &Status, metrics: String) -> std::io::Result<NodeFiles> {
        let (node, shareable) = (self.config.node.id, self.config.shareable());
        let secrets = Secrets::of_process(&self.config, &shareable)?;
        let cleaned = |mut value: Value| {
            secrets.remove_in(&mut value);
            format!("{value:#}\n")
        };
        let version = json!({
            "release": RELEASE,
            "commit": chronik_link::commit::own(),
            "protocol_revision": PROTOCOL_REVISION,
            "system": std::env::consts::OS,
            "architecture": std::env::consts::ARCH,
            "processors": std::thread::available_parallelism().map_or(0, usize::from),
            "time": rfc3339(chronik_wire::now()),
        });
        let mut state = json!(status);
        state["not_ready"] = json!(self.sampler.readiness.get().err());
        let lines = recent_lines::all().into_iter().map(|line| printable_lines(&secrets.remove(&line)) + "\n");
        let image = self.sampler.observed.broker().map(|broker| broker.metadata.image());
        let mut texts = vec![
            ("version.json", format!("{version:#}\n")),
            ("status.json", cleaned(state)),
            ("log.txt", lines.collect()),
            ("metrics.txt", metrics),
            ("configuration.toml", shareable.text),
        ];
        texts.extend(image.as_ref().map(|image| ("dynamic-configurations.json", format!("{:#}\n", dynamic(image)))));
        let mut files = BTreeMap::new();
        for (name, mut text) in texts {
            if text.len() > FILE_BYTES_MAX {
                text.truncate(text.floor_char_boundary(FILE_BYTES_MAX));
                text.push_str("\n# The rest is left out.\n");
            }
            files.insert(name.to_owned(), BASE64_STANDARD.encode(deflate(Compression::Gzip, &text.into(), None)?));
        }
        let mut others: BTreeSet<i32> = status.quorum.iter().flat_map(|quorum| quorum.voters.clone()).collect();
        others.extend(status.cluster.raft.iter().map(|member| member.node));
        others.extend(image.iter().flat_map(|image| numbers(image.brokers().keys())));
        others.remove(&node);
        Ok(NodeFiles { node, others, missing: None, files })
    }
}

fn may_see_all_names(call: &Call) -> bool {
    let shows_topic = |name: &str| call.shows(Operation::Describe, Resource::Topic(name));
    shows_topic(WILDCARD)
        && call.shows(Operation::Describe, Resource::Group(WILDCARD))
        && call.broker.metadata.image().topics().all(|topic| shows_topic(&topic.name))
}

/// The configurations of brokers and topics that were set while the cluster runs.
fn dynamic(image: &Image) -> Value {
    let of = |resource: ConfigResource| -> Map<String, Value> {
        let entry = |(name, value): (&String, &String)| {
            (name.clone(), json!(if is_shown(name) { value.as_str() } else { HIDDEN }))
        };
        image.overrides(&resource).iter().map(entry).collect()
    };
    let brokers = image.brokers().keys().map(|node| (node.to_string(), of(ConfigResource::Broker(*node))));
    let topics =
        image.topics().map(|topic| (topic.name.to_string(), of(ConfigResource::Topic(topic.name.to_string()))));
    let (brokers, topics): (BTreeMap<_, _>, BTreeMap<_, _>) = (brokers.collect(), topics.collect());
    json!({ "all_brokers": of(ConfigResource::AllBrokers), "brokers": brokers, "topics": topics })
}

/// Whether this release knows the configuration, and it takes no free text.
fn is_shown(name: &str) -> bool {
    let of_topics = topic_config::definition(name).or_else(|| topic_config::definition_by_synonym(name));
    let of_brokers = || dynamic_broker_config::definition(name).map(|def| (def.kind, def.valid));
    match of_topics.map(|def| (def.kind, def.valid)).or_else(of_brokers) {
        Some((Kind::Boolean | Kind::Int | Kind::Long | Kind::Double, _)) => true,
        Some((Kind::String | Kind::List, valid)) => valid != Valid::Any || name == PLAN,
        Some((Kind::Password, _)) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dynamic_configurations_with_free_text_or_unknown_names_are_hidden() {
        let names = [
            "retention.ms",
            "log.cleanup.policy",
            "chronik.drain",
            "ssl.key.password",
            "chronik.storage.shadow",
            "later",
        ];
        assert_eq!(names.map(is_shown), [true, true, true, false, false, false]);
    }
}
