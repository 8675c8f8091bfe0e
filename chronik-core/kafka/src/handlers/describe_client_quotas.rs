//! DescribeClientQuotas (48, KIP-546).

pub use chronik_proto_kafka::api::describe_client_quotas::DescribeClientQuotasRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_core::metadata::client_quotas::{BadFilter, EntityName, FilterPart, QuotaEntity, QuotaFilter, QuotaKey};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::describe_client_quotas::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::with_message;
use std::collections::BTreeMap;

impl Handler for DescribeClientQuotasRequest {
    fn handle(self, call: Call) -> Reply<DescribeClientQuotasResponse> {
        let allowed = call.require_with_message(Operation::DescribeConfigs, Resource::Cluster);
        let filter = match allowed.and_then(|()| filter(&self)) {
            Ok(filter) => filter,
            Err((code, words)) => {
                let (error_code, error_message) = with_message(code, words);
                return Reply::Now(DescribeClientQuotasResponse { error_code, error_message, ..Default::default() });
            }
        };
        let image = call.broker.metadata.image();
        let entries = image.client_quotas().matching(&filter).map(|(entity, quotas)| entry(entity, quotas));
        Reply::Now(DescribeClientQuotasResponse { entries: Some(entries.collect()), ..Default::default() })
    }
}

fn filter(request: &DescribeClientQuotasRequest) -> Result<QuotaFilter, (ErrorCode, String)> {
    let mut filter = QuotaFilter::new(request.strict);
    for component in &request.components {
        let part = match (component.match_type, component.matching.as_deref()) {
            (0, Some(name)) => FilterPart::Name(EntityName::from_option(Some(name))),
            (1, None) => FilterPart::Name(EntityName::Default),
            (2, None) => FilterPart::Any,
            (0..=2, _) => {
                let words = "Only a filter for an exact name has a name to match, and it must have one.";
                return Err((ErrorCode::INVALID_REQUEST, words.to_owned()));
            }
            (other, _) => return Err((ErrorCode::INVALID_REQUEST, format!("Unknown match type {other}"))),
        };
        filter.add(&component.entity_type, part).map_err(|why| {
            let code = match why {
                BadFilter::UnknownType(_) => ErrorCode::UNSUPPORTED_VERSION,
                _ => ErrorCode::INVALID_REQUEST,
            };
            (code, why.to_string())
        })?;
    }
    Ok(filter)
}

fn entry(entity: &QuotaEntity, quotas: &BTreeMap<QuotaKey, f64>) -> EntryData {
    let part = |(kind, name): (&'static str, &EntityName)| EntityData {
        entity_type: Str::from_static(kind),
        entity_name: name.as_option().map(Str::from),
    };
    let value = |(key, value): (&QuotaKey, &f64)| ValueData { key: Str::from_static(key.name()), value: *value };
    EntryData { entity: entity.parts().map(part).collect(), values: quotas.iter().map(value).collect() }
}
