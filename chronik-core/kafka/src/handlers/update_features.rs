//! UpdateFeatures (57, KIP-584): applies all updates of a request or none.

pub use chronik_proto_kafka::api::update_features::UpdateFeaturesRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_core::metadata::controller::{self, FeatureUpdate, UpdateKind};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::update_features::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::code_and_message;
use std::collections::BTreeSet;

/// The last version with a separate result for each feature.
const RESULTS_UNTIL: i16 = 1;

impl Handler for UpdateFeaturesRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<UpdateFeaturesResponse> {
        let version = call.version();
        let failed = |code: ErrorCode, why: &str| UpdateFeaturesResponse {
            error_code: code.0,
            error_message: Some(why.into()),
            ..Default::default()
        };
        if let Err((code, words)) = call.require_with_message(Operation::Alter, Resource::Cluster) {
            return Reply::Now(failed(code, &words));
        }
        let mut updates = Vec::with_capacity(self.feature_updates.len());
        for requested in &self.feature_updates {
            let kind = match (version, requested.upgrade_type) {
                (0, _) if requested.allow_downgrade => UpdateKind::SafeDowngrade,
                (0, _) | (_, 1) => UpdateKind::Upgrade,
                (_, 2) => UpdateKind::SafeDowngrade,
                (_, 3) => UpdateKind::UnsafeDowngrade,
                _ => return Reply::Now(failed(ErrorCode::INVALID_REQUEST, "There is no such type of an upgrade.")),
            };
            updates.push(FeatureUpdate {
                name: requested.feature.to_string(),
                level: requested.max_version_level,
                kind,
            });
        }
        let names: Vec<Str> = self.feature_updates.into_iter().map(|requested| requested.feature).collect();
        let validate_only = self.validate_only;
        let members = match &call.broker.cluster {
            Some(cluster) => cluster.status.borrow().members.iter().map(|(member, _)| member.node()).collect(),
            None => BTreeSet::new(),
        };
        Reply::exclusive(async move {
            let decide = move |image: &chronik_core::metadata::Image| {
                let decision = controller::update_features(image, &members, &updates)?;
                Ok(if validate_only { decision.without_records() } else { decision })
            };
            let decided = call.broker.metadata.propose::<_, controller::UpdateFeaturesError>(decide).await;
            let (error_code, error_message) = code_and_message(&decided);
            let result = |feature| UpdatableFeatureResult { feature, error_code, error_message: error_message.clone() };
            let results = if version <= RESULTS_UNTIL { names.into_iter().map(result).collect() } else { Vec::new() };
            UpdateFeaturesResponse { error_code, error_message, results, ..Default::default() }
        })
    }
}
