//! ChronikBackup (20000): the metadata for a backup, and a short delay of commits ([`crate::commit_hold`]).
//!
//! Only for super users, since the metadata contains the hashes of passwords. No ACL grants it.

pub use chronik_proto_kafka::api::chronik_backup::ChronikBackupRequest;

use crate::audited::request_event;
use crate::handler::{Call, Handler, Reply};
use chronik_core::security::Resource;
use chronik_proto_kafka::api::chronik_backup::*;
use chronik_proto_kafka::{ErrorCode, Secret};
use chronik_runtime::audit::{Kind, Outcome};
use std::time::Duration;

impl Handler for ChronikBackupRequest {
    fn handle(self, call: Call) -> Reply<ChronikBackupResponse> {
        let is_allowed = call.broker.security.authorizer.allows_everything(&call.context);
        let outcome = Outcome::of(is_allowed);
        if call.broker.security.audit.wants(Kind::Other, outcome) {
            let reason = match (is_allowed, self.include_metadata) {
                (false, _) => "only super users may make backups",
                (true, true) => "a backup reads the metadata, with the hashes of passwords",
                (true, false) => "a backup delays or releases the commits of transactions",
            };
            let resource = Some(Resource::Cluster.type_and_name());
            call.broker.security.audit.record(request_event(&call.context, resource, outcome, Some(reason.into())));
        }
        if !is_allowed {
            let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
            return Reply::Now(ChronikBackupResponse { error_code, ..Default::default() });
        }
        if let Ok(span_ms) = u64::try_from(self.hold_commits_ms) {
            call.broker.commit_hold.set(&call.broker.runtime, Duration::from_millis(span_ms));
        }
        if !self.include_metadata {
            return Reply::Now(ChronikBackupResponse::default());
        }
        Reply::in_order(async move {
            let (broker, mut response) = (&call.broker, ChronikBackupResponse::default());
            // Read before the image, which then has all that earlier controllers have committed.
            response.is_latest = broker.is_controller();
            let image = broker.metadata.image();
            response.metadata_position = image.metadata_position().to_bytes().into();
            // It has megabytes in a large cluster.
            response.metadata = Secret(broker.runtime.blocking(move || image.to_backup()).await.into());
            response
        })
    }
}
