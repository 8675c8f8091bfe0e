//! IncrementalAlterConfigs (44, KIP-339): sets, removes, appends to and subtracts from single configurations.

pub use chronik_proto_kafka::api::incremental_alter_configs::IncrementalAlterConfigsRequest;

use super::alter_configs::{Outcome, alter, response};
use super::sent_back;
use crate::handler::{Call, Handler, Reply};
use crate::loggers::{self, BROKER_LOGGER};
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::incremental_alter_configs::*;

impl Handler for IncrementalAlterConfigsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<IncrementalAlterConfigsResponse> {
        Reply::exclusive(async move {
            let alteration = |resource: AlterConfigsResource| ResourceAlteration {
                resource: AlterResource { kind: resource.resource_type, name: resource.resource_name.to_string() },
                configs: resource.configs.iter().map(|config| (config.name.to_string(), operation(config))).collect(),
            };
            let (loggers, others): (Vec<_>, Vec<_>) =
                self.resources.into_iter().partition(|resource| resource.resource_type == BROKER_LOGGER);
            let of_loggers = loggers.into_iter().map(|resource| alter_loggers(&call, resource, self.validate_only));
            let mut outcomes: Vec<Outcome> = of_loggers.collect();
            if !others.is_empty() {
                let mut asked: Vec<_> = others.into_iter().map(alteration).collect();
                sent_back::clean_alterations(&call, &mut asked, set_value);
                outcomes.extend(alter(&call, asked, self.validate_only, controller::alter_configs).await);
            }
            IncrementalAlterConfigsResponse {
                throttle_time_ms: 0,
                responses: outcomes.into_iter().map(response).collect(),
            }
        })
    }
}

fn alter_loggers(call: &Call, resource: AlterConfigsResource, validate_only: bool) -> Outcome {
    let allowed = call.require_with_message(Operation::AlterConfigs, Resource::Cluster);
    let altered =
        allowed.and_then(|()| loggers::alter(call, &resource.resource_name, &resource.configs, validate_only));
    let (code, words) = altered.map_or_else(|(code, words)| (code, Some(words.into())), |()| (ErrorCode::NONE, None));
    (AlterResource { kind: BROKER_LOGGER, name: resource.resource_name.to_string() }, (code.0, words))
}

fn set_value(operation: &AlterOp) -> Option<&str> {
    if let AlterOp::Set(value) = operation { value.as_deref() } else { None }
}

fn operation(config: &AlterableConfig) -> AlterOp {
    let value = config.value.as_ref().map(|value| value.to_string());
    match config.config_operation {
        0 => AlterOp::Set(value),
        1 => AlterOp::Delete,
        2 => AlterOp::Append(value),
        3 => AlterOp::Subtract(value),
        number => AlterOp::Unknown(number),
    }
}
