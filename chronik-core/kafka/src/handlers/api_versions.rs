//! ApiVersions (18): the supported APIs and features (KIP-35, KIP-511, KIP-584, KIP-1242).
//!
//! The APIs come from the table of handlers, so only served versions are advertised. Finalized features come from the
//! metadata image.

use super::APIS;
use crate::handler::{Call, Handler, Reply};
use chronik_core::metadata::controller;
use chronik_core::metadata::features::ELIGIBLE_LEADER_REPLICAS;
use chronik_proto_kafka::api::api_versions::*;
use chronik_proto_kafka::{ErrorCode, Request};

/// The first version with features whose lowest level is 0.
const LEVEL_ZERO_SINCE: i16 = 4;
/// The node id in requests that name no node.
const NO_NODE: i32 = -1;

/// Whether a client's software name or version is valid (KIP-511).
fn is_software_name(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    edge(text.chars().next()) && edge(text.chars().last()) && text.chars().all(inner)
}

fn api_keys() -> Vec<ApiVersion> {
    APIS.iter()
        .map(|api| ApiVersion { api_key: api.key, min_version: api.advertised_from, max_version: api.upto })
        .collect()
}

/// Whether the request names both a cluster and a node, or neither (KIP-1242).
fn names_both_or_neither(request: &ApiVersionsRequest) -> bool {
    request.cluster_id.is_some() == (request.node_id != NO_NODE)
}

/// A response with an error and no other content.
fn refused(code: ErrorCode) -> ApiVersionsResponse {
    ApiVersionsResponse { error_code: code.0, ..Default::default() }
}

/// The response to an unsupported version: the range of this API only, in version 0.
pub fn unsupported() -> ApiVersionsResponse {
    let own = api_keys().into_iter().filter(|api| api.api_key == ApiVersionsRequest::KEY).collect();
    ApiVersionsResponse { error_code: ErrorCode::UNSUPPORTED_VERSION.0, api_keys: own, ..Default::default() }
}

impl Handler for ApiVersionsRequest {
    fn handle(self, call: Call) -> Reply<ApiVersionsResponse> {
        if call.version() >= 3 {
            let is_named =
                is_software_name(&self.client_software_name) && is_software_name(&self.client_software_version);
            if !is_named || !names_both_or_neither(&self) {
                return Reply::Now(refused(ErrorCode::INVALID_REQUEST));
            }
            call.context.connection.set_software(&self.client_software_name, &self.client_software_version);
        }
        let image = call.broker.metadata.image();
        // Another node has the address now, so the client must bootstrap again.
        if let Some(cluster_id) = &self.cluster_id
            && (**cluster_id != *image.cluster_id() || self.node_id != call.broker.node.0)
        {
            return Reply::Now(refused(ErrorCode::REBOOTSTRAP_REQUIRED));
        }
        let finalized = image.features().iter().map(|(name, level)| (name.as_str(), *level));
        let finalized = finalized.chain([(ELIGIBLE_LEADER_REPLICAS, 1)]).map(|(name, level)| FinalizedFeatureKey {
            name: name.into(),
            max_version_level: level,
            min_version_level: level,
        });
        // Earlier clients cannot read a feature whose lowest level is 0.
        let is_readable = |min: i16| min > 0 || call.version() >= LEVEL_ZERO_SINCE;
        let supported = controller::supported_features().into_iter().filter(|(_, levels)| is_readable(*levels.start()));
        let supported = supported.chain([(ELIGIBLE_LEADER_REPLICAS.to_owned(), 1..=1)]).map(|(name, levels)| {
            SupportedFeatureKey { name: name.into(), min_version: *levels.start(), max_version: *levels.end() }
        });
        Reply::Now(ApiVersionsResponse {
            error_code: ErrorCode::NONE.0,
            api_keys: api_keys(),
            throttle_time_ms: 0,
            supported_features: supported.collect(),
            finalized_features_epoch: image.features_epoch(),
            finalized_features: finalized.collect(),
            zk_migration_ready: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_are_what_kip_511_allows() {
        assert!(is_software_name("apache-kafka-java") && is_software_name("4.1.0-rc.1"));
        assert!(!is_software_name("") && !is_software_name("-x") && !is_software_name("a b"));
    }
}
