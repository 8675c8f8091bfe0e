//! The report for `chronik cluster drain` and `chronik topic replicas`: what other APIs do not tell about the moves.

use super::broker::Broker;
use chronik_core::ids::NodeId;
use chronik_core::metadata::describe_config::{ConfigEntry, ConfigSource};
use chronik_core::metadata::moves::REPORT;
use chronik_core::metadata::topic_config::Kind;
use chronik_core::metadata::{Image, controller};
use serde_json::json;
use std::collections::BTreeSet;

/// The report, as an entry of DescribeConfigs.
pub fn entry(broker: &Broker, image: &Image) -> ConfigEntry {
    let (mut image, mut voters) = (image.clone(), BTreeSet::new());
    if let Some(cluster) = &broker.cluster {
        image.set_obstacles(cluster.controller_client.obstacles());
        let status = cluster.status.borrow();
        voters.extend(status.members.iter().filter(|(_, votes)| *votes).map(|(member, _)| member.node()));
    }
    let ids = |nodes: &mut dyn Iterator<Item = &NodeId>| nodes.map(|node| node.0).collect::<Vec<_>>();
    let report = json!({
        "nodes": ids(&mut image.brokers().keys()),
        "drained": ids(&mut image.drained().iter()),
        "voters": ids(&mut voters.iter()),
        "growing_topics": image.topics().filter(|topic| topic.config.replicas.is_some()).count(),
        "default_replicas": image.default_replication_factor(),
        "rate": image.move_rate(),
        "hindrances": controller::hindrances(&image, &voters),
    });
    ConfigEntry {
        name: REPORT.into(),
        value: Some(report.to_string()),
        source: ConfigSource::Default,
        read_only: true,
        kind: Kind::String,
        documentation: "The state of drains and of topics that get more replicas, as JSON.",
        synonyms: Vec::new(),
    }
}
