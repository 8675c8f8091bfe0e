//! DescribeAcls (29), CreateAcls (30), DeleteAcls (31). Without authorization they answer SECURITY_DISABLED: an empty list
//! would mean that everything is denied.
//!
//! A change is acknowledged when all active brokers have applied it.

pub use chronik_proto_kafka::api::create_acls::CreateAclsRequest;
pub use chronik_proto_kafka::api::delete_acls::DeleteAclsRequest;
pub use chronik_proto_kafka::api::describe_acls::DescribeAclsRequest;

use super::actions::{self, Actions, Asked};
use crate::authorizer::with_a_record;
use crate::handler::{Call, Handler, Reply};
use chronik_core::metadata::{Image, controller};
use chronik_core::security::acl::{Acl, AclFilter, PatternFilter, RawAcl, ResourcePattern, UnknownFilter};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::create_acls::*;
use chronik_proto_kafka::api::delete_acls::*;
use chronik_proto_kafka::api::describe_acls::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::{CodeAndMessage, KafkaError, code_and_message, with_message};
use chronik_runtime::audit::{Action, ActionResult};
use std::collections::BTreeMap;

/// Checks the client's right, and whether there is anything to ask about.
fn check(call: &Call, operation: Operation) -> Result<(), CodeAndMessage> {
    call.require_with_message(operation, Resource::Cluster).map_err(|(code, words)| with_message(code, words))?;
    if !call.broker.security.authorizer.uses_acls() {
        return Err(with_message(ErrorCode::SECURITY_DISABLED, "No Authorizer is configured."));
    }
    Ok(())
}

impl Handler for DescribeAclsRequest {
    fn handle(self, call: Call) -> Reply<DescribeAclsResponse> {
        let described = check(&call, Operation::Describe)
            .and_then(|()| Ok(describe(&call, &filter(self).map_err(|why| why.code_and_message())?)));
        Reply::Now(match described {
            Ok(resources) => DescribeAclsResponse { resources, ..Default::default() },
            Err((error_code, error_message)) => {
                DescribeAclsResponse { error_code, error_message, ..Default::default() }
            }
        })
    }
}

fn filter(asked: DeleteAclsFilter) -> Result<AclFilter, UnknownFilter> {
    let (kind, pattern) = (asked.resource_type_filter, asked.pattern_type_filter);
    let text = |text: Option<Str>| text.map(|text| text.to_string());
    Ok(AclFilter {
        name: text(asked.resource_name_filter),
        principal: text(asked.principal_filter),
        host: text(asked.host_filter),
        ..AclFilter::of_numbers(kind, pattern, asked.operation, asked.permission_type)?
    })
}

fn describe(call: &Call, filter: &AclFilter) -> Vec<DescribeAclsResource> {
    let image = call.broker.metadata.image();
    let mut by_pattern: BTreeMap<ResourcePattern, Vec<AclDescription>> = BTreeMap::new();
    for acl in image.access().acls().iter().filter(|acl| filter.selects(acl)) {
        let described = AclDescription {
            principal: acl.principal.to_string().into(),
            host: (&*acl.host).into(),
            operation: acl.operation.number(),
            permission_type: acl.permission.number(),
        };
        by_pattern.entry(acl.pattern).or_default().push(described);
    }
    let resource = |(pattern, acls): (ResourcePattern, _)| DescribeAclsResource {
        resource_type: pattern.kind.number(),
        resource_name: (&*pattern.name).into(),
        pattern_type: pattern.pattern_type.number(),
        acls,
    };
    by_pattern.into_iter().map(resource).collect()
}

impl Handler for CreateAclsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<CreateAclsResponse> {
        let result = |(error_code, error_message): CodeAndMessage| AclCreationResult { error_code, error_message };
        if let Err(refused) = check(&call, Operation::Alter) {
            actions::refused(&call, self.creations.iter().map(asked_creation), &refused);
            let results = self.creations.iter().map(|_| result(refused.clone())).collect();
            return Reply::Now(CreateAclsResponse { results, ..Default::default() });
        }
        Reply::exclusive(async move {
            let audited = Actions::begin(&call, self.creations.iter().map(asked_creation));
            let acls: Vec<_> = self.creations.iter().map(acl).collect();
            let wanted: Vec<Acl> = acls.iter().flatten().cloned().collect();
            let create =
                move |image: &Image| controller::create_acls(image, &wanted).map(|it| with_a_record(image, it));
            let created = call.broker.metadata.propose(create).await;
            let created = code_and_message(&call.broker.applied_by_all(created).await);
            let results = acls.iter().map(|acl| match acl {
                Ok(_) => result(created.clone()),
                Err(why) => result(why.code_and_message()),
            });
            let results: Vec<_> = results.collect();
            audited.end(results.iter().map(|it| actions::result(it.error_code, it.error_message.as_ref())));
            CreateAclsResponse { results, ..Default::default() }
        })
    }
}

fn asked_creation(creation: &AclCreation) -> Asked {
    let target = match acl(creation) {
        Ok(acl) => acl.to_string(),
        Err(_) => format!("a rule for {} on {}", creation.principal, creation.resource_name),
    };
    ("create_acl", target)
}

fn acl(creation: &AclCreation) -> Result<Acl, chronik_core::security::acl::InvalidAcl> {
    Acl::new(RawAcl {
        resource_type: creation.resource_type,
        resource_name: &creation.resource_name,
        pattern_type: creation.resource_pattern_type,
        principal: &creation.principal,
        host: &creation.host,
        operation: creation.operation,
        permission: creation.permission_type,
    })
}

impl Handler for DeleteAclsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<DeleteAclsResponse> {
        let refused = |(error_code, error_message): CodeAndMessage| DeleteAclsFilterResult {
            error_code,
            error_message,
            matching_acls: Vec::new(),
        };
        if let Err(why) = check(&call, Operation::Alter) {
            let asked = self.filters.iter().map(|asked| asked_deletion(&filter(asked.clone())));
            actions::refused(&call, asked, &why);
            let filter_results = self.filters.iter().map(|_| refused(why.clone())).collect();
            return Reply::Now(DeleteAclsResponse { filter_results, ..Default::default() });
        }
        Reply::exclusive(async move {
            let filters: Vec<_> = self.filters.into_iter().map(filter).collect();
            let audited = Actions::begin(&call, filters.iter().map(asked_deletion));
            let valid: Vec<AclFilter> = filters.iter().flatten().cloned().collect();
            let delete = move |image: &Image| controller::delete_acls(image, &valid).map(|it| with_a_record(image, it));
            let deleted = call.broker.metadata.propose(delete).await;
            let deleted = call.broker.applied_by_all(deleted).await;
            let (failed, mut deleted) = (code_and_message(&deleted), deleted.unwrap_or_default().into_iter());
            let outcomes = filters.iter().map(|filter| match filter {
                Ok(_) => (deleted.next().unwrap_or_default(), failed.clone()),
                Err(why) => (Vec::new(), why.code_and_message()),
            });
            let outcomes: Vec<_> = outcomes.collect();
            audited
                .end_with(filters.iter().zip(&outcomes).flat_map(|(filter, (acls, why))| deletions(filter, acls, why)));
            let filter_results = outcomes.into_iter().map(|(acls, why)| DeleteAclsFilterResult {
                matching_acls: acls.iter().map(matching).collect(),
                ..refused(why)
            });
            DeleteAclsResponse { filter_results: filter_results.collect(), ..Default::default() }
        })
    }
}

const DELETE_ACL: &str = "delete_acl";

/// A filter in the form of a rule, with `ANY` for each condition that it lacks.
fn asked_deletion(filter: &Result<AclFilter, UnknownFilter>) -> Asked {
    const ANY: &str = "ANY";
    let Ok(filter) = filter else { return (DELETE_ACL, "an invalid filter".into()) };
    let pattern = match filter.pattern {
        PatternFilter::Any => ANY,
        PatternFilter::Match => "MATCH",
        PatternFilter::Type(pattern_type) => pattern_type.name(),
    };
    let target = format!(
        "{} {} {} on {} {pattern} {} from {}",
        filter.permission.map_or(ANY, |permission| permission.name()),
        filter.principal.as_deref().unwrap_or(ANY),
        filter.operation.map_or(ANY, |operation| operation.name()),
        filter.kind.map_or(ANY, |kind| kind.name()),
        filter.name.as_deref().unwrap_or(ANY),
        filter.host.as_deref().unwrap_or(ANY),
    );
    (DELETE_ACL, target)
}

/// An action for each rule that a filter has deleted. Without such a rule, the filter is the target.
fn deletions(
    filter: &Result<AclFilter, UnknownFilter>,
    deleted: &[Acl],
    (code, message): &CodeAndMessage,
) -> Vec<Action> {
    if !deleted.is_empty() {
        let done = |acl: &Acl| Action { name: DELETE_ACL, target: acl.to_string(), result: ActionResult::Done };
        return deleted.iter().map(done).collect();
    }
    let result = match actions::result(*code, message.as_ref()) {
        ActionResult::Done => ActionResult::Failed("No rule matches.".into()),
        other => other,
    };
    let (name, target) = asked_deletion(filter);
    vec![Action { name, target, result }]
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: ErrorCode::NONE.0,
        error_message: None,
        resource_type: acl.pattern.kind.number(),
        resource_name: (&*acl.pattern.name).into(),
        pattern_type: acl.pattern.pattern_type.number(),
        principal: acl.principal.to_string().into(),
        host: (&*acl.host).into(),
        operation: acl.operation.number(),
        permission_type: acl.permission.number(),
    }
}
