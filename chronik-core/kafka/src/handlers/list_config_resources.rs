//! ListConfigResources (74, KIP-1142): the resources that have a configuration. Version 0 lists only client metrics,
//! which are not supported.

pub use chronik_proto_kafka::api::list_config_resources::ListConfigResourcesRequest;

use super::describe_configs::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use crate::handler::{Call, Handler, Reply};
use crate::loggers::BROKER_LOGGER;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::list_config_resources::*;
use chronik_proto_kafka::{ErrorCode, Str};

const KINDS: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

impl Handler for ListConfigResourcesRequest {
    fn handle(self, call: Call) -> Reply<ListConfigResourcesResponse> {
        let failed = |code: ErrorCode| {
            Reply::Now(ListConfigResourcesResponse { error_code: code.0, ..ListConfigResourcesResponse::default() })
        };
        if !call.allows(Operation::DescribeConfigs, Resource::Cluster) {
            return failed(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        }
        if self.resource_types.iter().any(|kind| !KINDS.contains(kind)) {
            return failed(ErrorCode::UNSUPPORTED_VERSION);
        }
        let kinds = match call.version() {
            0 => &[CLIENT_METRICS][..],
            _ if self.resource_types.is_empty() => &KINDS[..],
            _ => &self.resource_types[..],
        };
        let image = call.broker.metadata.image();
        let mut config_resources = Vec::new();
        for kind in KINDS.into_iter().filter(|kind| kinds.contains(kind)) {
            let named = |name: Str| ConfigResource { resource_name: name, resource_type: kind };
            match kind {
                TOPIC => config_resources.extend(image.topics().map(|topic| named((&*topic.name).into()))),
                BROKER | BROKER_LOGGER => {
                    config_resources.extend(image.brokers().keys().map(|id| named(id.to_string().into())));
                }
                GROUP => config_resources.extend(image.configured_groups().map(|group| named(group.into()))),
                // Not configurable on this broker.
                _ => {}
            }
        }
        Reply::Now(ListConfigResourcesResponse { config_resources, ..ListConfigResourcesResponse::default() })
    }
}
