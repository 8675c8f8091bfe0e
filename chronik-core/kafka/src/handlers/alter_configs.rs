//! AlterConfigs (33): replaces the whole configuration of a resource. Deprecated in favour of IncrementalAlterConfigs,
//! but still in use. IncrementalAlterConfigs also uses [`alter`].

pub use chronik_proto_kafka::api::alter_configs::AlterConfigsRequest;

use super::describe_configs::secured;
use super::sent_back;
use crate::audited::{self, config_change_event};
use crate::authorizer::with_a_record;
use crate::handler::{Call, Handler, Reply};
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{
    self, AlterConfigError, AlterConfigsReply, AlterResource, ConfigChange, Decision, ResourceAlteration, SuperUsers,
};
use chronik_core::metadata::cordons::{CORDONED, NewCordons};
use chronik_core::metadata::moves::NEED_ALTER;
use chronik_core::metadata::records::Record;
use chronik_core::security::{Operation, Resource, SUPER_USERS};
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::alter_configs::*;
use chronik_replicas::error_codes::{KafkaError, code_and_message};
use chronik_runtime::audit::{self, Kind};
use std::collections::BTreeMap;
use std::convert::Infallible;

impl Handler for AlterConfigsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<AlterConfigsResponse> {
        Reply::exclusive(async move {
            let alteration = |resource: AlterConfigsResource| ResourceAlteration {
                resource: AlterResource { kind: resource.resource_type, name: resource.resource_name.to_string() },
                configs: resource
                    .configs
                    .iter()
                    .map(|config| (config.name.to_string(), config.value.as_ref().map(|value| value.to_string())))
                    .collect(),
            };
            let mut requested: Vec<_> = self.resources.into_iter().map(alteration).collect();
            sent_back::clean_alterations(&call, &mut requested, |value: &Option<String>| value.as_deref());
            let outcomes = alter(&call, requested, self.validate_only, controller::replace_configs).await;
            AlterConfigsResponse { throttle_time_ms: 0, responses: outcomes.into_iter().map(response).collect() }
        })
    }
}

/// The result for a resource: error code and message.
pub type Outcome = (AlterResource, (i16, Option<Str>));

pub(super) fn response((resource, (error_code, error_message)): Outcome) -> AlterConfigsResourceResponse {
    let (resource_type, resource_name) = (resource.kind, resource.name.into());
    AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
}

/// Carries out the changes, or only validates them. Used by both AlterConfigs and IncrementalAlterConfigs.
pub async fn alter<T: Send + 'static>(
    call: &Call,
    requested: Vec<ResourceAlteration<T>>,
    validate_only: bool,
    decide: fn(&Image, &[ResourceAlteration<T>], SuperUsers) -> Decision<AlterConfigsReply>,
) -> Vec<Outcome> {
    let (mut allowed, mut forbidden) = (Vec::new(), Vec::new());
    let mut known_disks = BTreeMap::new();
    for alteration in requested {
        let resource = secured(alteration.resource.kind, &alteration.resource.name);
        if let Err(code) = call.require(Operation::AlterConfigs, resource) {
            forbidden.push((alteration.resource, (code.0, None)));
            continue;
        }
        let cordons = new_cordons(call, &alteration, decide);
        if let Some(cordons) = cordons {
            let disks = call.broker.log_dirs_of(cordons.node).await;
            match cordons.check(disks.as_deref()) {
                Ok(record) => known_disks.insert(cordons.node, record),
                Err(why) => {
                    forbidden.push((alteration.resource, why.code_and_message()));
                    continue;
                }
            };
        }
        allowed.push(alteration);
    }
    [apply(call, allowed, known_disks, validate_only, decide).await, forbidden].concat()
}

/// The paths that a change would cordon.
fn new_cordons<T>(
    call: &Call,
    alteration: &ResourceAlteration<T>,
    decide: fn(&Image, &[ResourceAlteration<T>], SuperUsers) -> Decision<AlterConfigsReply>,
) -> Option<NewCordons> {
    if !alteration.configs.iter().any(|(name, _)| name == CORDONED) {
        return None;
    }
    let image = call.broker.metadata.image();
    let records = decide(&image, std::slice::from_ref(alteration), SuperUsers::Any).records;
    controller::config_changes(&image, &records).iter().find_map(NewCordons::of)
}

/// Like [`alter`], for a client that has the right to alter the configurations of these resources. `known_disks` has the
/// records that are stored with new cordons.
pub(crate) async fn apply<T: Send + 'static>(
    call: &Call,
    allowed: Vec<ResourceAlteration<T>>,
    known_disks: BTreeMap<NodeId, Record>,
    validate_only: bool,
    decide: fn(&Image, &[ResourceAlteration<T>], SuperUsers) -> Decision<AlterConfigsReply>,
) -> Vec<Outcome> {
    let names = |config: &str| allowed.iter().any(|it| it.configs.iter().any(|(name, _)| name == config));
    let names_super_users = names(SUPER_USERS);
    let super_users = match names_super_users || NEED_ALTER.into_iter().any(names) {
        true if !call.shows(Operation::Alter, Resource::Cluster) => SuperUsers::Unchanged,
        _ if call.broker.security.authorizer.depends_on_metadata() => SuperUsers::NotEmpty,
        _ => SuperUsers::Any,
    };
    let resources: Vec<AlterResource> = allowed.iter().map(|alteration| alteration.resource.clone()).collect();
    let now = call.broker.runtime.wall();
    let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
        let Decision { mut records, reply } = decide(image, &allowed, super_users);
        if validate_only {
            records.clear();
        }
        let changes = controller::config_changes(image, &records);
        let cordoned = changes.iter().filter_map(NewCordons::of);
        records.extend(cordoned.filter_map(|cordons| known_disks.get(&cordons.node).cloned()));
        let changes_rights = names_super_users && !validate_only && reply.iter().any(|(_, outcome)| outcome.is_ok());
        let decision = controller::soft_delete_removed_records(image, Decision::new(records, (reply, changes)), now);
        if changes_rights { with_a_record(image, decision) } else { decision }
    });
    let mut decided = decided.await.map(|(reply, changes)| {
        record(call, &reply, changes);
        reply
    });
    if names_super_users && !validate_only {
        decided = call.broker.applied_by_all(decided).await;
    }
    match decided {
        Ok(reply) => reply.into_iter().map(|(resource, outcome)| (resource, code_and_message(&outcome))).collect(),
        Err(why) => resources.into_iter().map(|resource| (resource, why.code_and_message())).collect(),
    }
}

/// Records changed configurations in the audit log, and the refusal to change super users or to drain.
fn record(call: &Call, reply: &AlterConfigsReply, changes: Vec<ConfigChange>) {
    let log = &*call.broker.security.audit;
    if reply.iter().any(|(_, outcome)| {
        matches!(outcome, Err(AlterConfigError::SuperUsersNeedAlter | AlterConfigError::MovesNeedAlter(_)))
    }) {
        audited::authorized(log, &call.context, Operation::Alter, Resource::Cluster, false);
    }
    if log.wants(Kind::Other, audit::Outcome::Allowed) {
        changes.into_iter().for_each(|change| log.record(config_change_event(&call.context, change)));
    }
}
