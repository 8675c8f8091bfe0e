//! AlterClientQuotas (49, KIP-546). Each entity is changed or refused on its own.

pub use chronik_proto_kafka::api::alter_client_quotas::AlterClientQuotasRequest;

use crate::error_codes::{KafkaError, code_and_message, with_message};
use crate::kafka::handler::{Call, Handler, Reply};
use chronik_core::metadata::controller::{self, QuotaAlteration};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::alter_client_quotas::*;
use std::convert::Infallible;

impl Handler for AlterClientQuotasRequest {
    const BY_CONTROLLER: bool = true;
    const LEVEL: i16 = controller::QUOTAS_LEVEL;

    fn handle(self, call: Call) -> Reply<AlterClientQuotasResponse> {
        if let Err((code, words)) = call.require_with_message(Operation::AlterConfigs, Resource::Cluster) {
            let outcomes = vec![with_message(code, words); self.entries.len()];
            return Reply::Now(respond(self.entries, outcomes));
        }
        let asked: Vec<QuotaAlteration> = self.entries.iter().map(alteration).collect();
        let image = call.broker.metadata.image();
        if controller::require_level(&image, Self::LEVEL).is_err() {
            // The reply states the reason for each entity.
            let refused = controller::alter_client_quotas(&image, &asked).reply;
            return Reply::Now(respond(self.entries, refused.iter().map(code_and_message).collect()));
        }
        Reply::exclusive(async move {
            let validate_only = self.validate_only;
            let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
                let decision = controller::alter_client_quotas(image, &asked);
                if validate_only { decision.without_records() } else { decision }
            });
            let outcomes = match decided.await {
                Ok(outcomes) => outcomes.iter().map(code_and_message).collect(),
                Err(why) => vec![why.code_and_message(); self.entries.len()],
            };
            respond(self.entries, outcomes)
        })
    }
}

fn alteration(entry: &EntryData) -> QuotaAlteration {
    let part = |part: &EntityData| (part.entity_type.to_string(), part.entity_name.as_ref().map(Str::to_string));
    let op = |op: &OpData| (op.key.to_string(), (!op.remove).then_some(op.value));
    QuotaAlteration { entity: entry.entity.iter().map(part).collect(), ops: entry.ops.iter().map(op).collect() }
}

/// The response contains the entities as the client has named them.
fn respond(entries: Vec<EntryData>, outcomes: Vec<(i16, Option<Str>)>) -> AlterClientQuotasResponse {
    let entries = entries.into_iter().zip(outcomes).map(|(entry, (error_code, error_message))| ResponseEntryData {
        error_code,
        error_message,
        entity: entry.entity,
    });
    AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}
