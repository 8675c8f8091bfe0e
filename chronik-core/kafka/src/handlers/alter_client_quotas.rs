//! AlterClientQuotas (49, KIP-546). Each entity is changed or refused on its own.

pub use chronik_proto_kafka::api::alter_client_quotas::AlterClientQuotasRequest;

use super::actions::{self, Actions, Asked};
use crate::handler::{Call, Handler, Reply};
use chronik_core::metadata::client_quotas::QuotaKey;
use chronik_core::metadata::controller::{self, QuotaAlteration};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::alter_client_quotas::*;
use chronik_replicas::error_codes::{KafkaError, code_and_message, with_message};
use std::convert::Infallible;

impl Handler for AlterClientQuotasRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<AlterClientQuotasResponse> {
        if let Err((code, words)) = call.require_with_message(Operation::AlterConfigs, Resource::Cluster) {
            let refused = with_message(code, words);
            actions::refused(&call, asked_changes(&self), &refused);
            let outcomes = vec![refused; self.entries.len()];
            return Reply::Now(respond(self.entries, outcomes));
        }
        let asked: Vec<QuotaAlteration> = self.entries.iter().map(alteration).collect();
        Reply::exclusive(async move {
            let audited = Actions::begin(&call, asked_changes(&self));
            let validate_only = self.validate_only;
            let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
                let decision = controller::alter_client_quotas(image, &asked);
                if validate_only { decision.without_records() } else { decision }
            });
            let outcomes: Vec<_> = match decided.await {
                Ok(outcomes) => outcomes.iter().map(code_and_message).collect(),
                Err(why) => vec![why.code_and_message(); self.entries.len()],
            };
            audited.end(outcomes.iter().map(|(code, message)| actions::result(*code, message.as_ref())));
            respond(self.entries, outcomes)
        })
    }
}

/// Targets like `user=alice client-id: producer_byte_rate=1024, consumer_byte_rate removed`.
fn asked_changes(request: &AlterClientQuotasRequest) -> impl ExactSizeIterator<Item = Asked> {
    let part = |part: &EntityData| match &part.entity_name {
        Some(name) => format!("{}={name}", part.entity_type),
        None => part.entity_type.to_string(),
    };
    let op = |op: &OpData| if op.remove { format!("{} removed", op.key) } else { format!("{}={}", op.key, op.value) };
    let entries = if request.validate_only { &[] } else { &request.entries[..] };
    entries.iter().map(move |entry| {
        let entity: Vec<_> = entry.entity.iter().map(part).collect();
        // An entry with more of them is refused.
        let ops: Vec<_> = entry.ops.iter().take(QuotaKey::ALL.len()).map(op).collect();
        ("alter_quotas", format!("{}: {}", entity.join(" "), ops.join(", ")))
    })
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
