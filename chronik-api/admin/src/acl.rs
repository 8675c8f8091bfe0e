//! Lists, creates and deletes ACLs, and describes them in words.

pub mod plan;

use crate::acl::plan::Shown;
use chronik_client::{Client, ClientError, Role, To, check};
use chronik_core::security::Operation;
use chronik_core::security::acl::{Acl, AclOperation, HostPattern, RawAcl};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::create_acls::{AclCreation, CreateAclsRequest};
use chronik_proto_kafka::api::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use chronik_proto_kafka::api::describe_acls::DescribeAclsResponse;

/// Kafka's numbers in filters.
pub const ANY: i8 = 1;

pub const MATCH: i8 = 2;

/// Parses a principal. A name alone is that of a user.
pub fn principal(text: &str) -> Result<String, String> {
    match text {
        "" | "User:" => Err("write a name, like alice".into()),
        _ if text.contains(':') => crate::values::check_length(text.as_bytes()).map(|()| text.to_owned()),
        _ => principal(&format!("User:{text}")),
    }
}

pub fn operation(text: &str) -> Result<AclOperation, String> {
    let name = text.to_ascii_uppercase().replace('-', "_");
    let all = || [AclOperation::All].into_iter().chain(Operation::ALL.map(AclOperation::One));
    let names = || all().map(|operation| words(operation.name())).collect::<Vec<_>>().join(", ");
    all().find(|operation| operation.name() == name).ok_or_else(|| format!("write one of {}", names()))
}

pub fn host(text: &str) -> Result<String, String> {
    match HostPattern::parse(text) {
        Ok(HostPattern::Nothing) => Err("write an address: brokers do not look up names".into()),
        Ok(_) => Ok(text.to_owned()),
        Err(why) => Err(why.to_string()),
    }
}

/// A filter for all rules, or for those of a principal.
pub fn filter(principal: Option<&str>) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: principal.map(Into::into),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}

pub fn describe(client: &mut Client, filter: DeleteAclsFilter) -> Result<DescribeAclsResponse, ClientError> {
    client.ask(To::Any, &filter)
}

/// Whether the brokers may leave something out of their lists, because they check rights.
pub fn may_hide(client: &mut Client) -> bool {
    // No rule has this principal, so the response is small.
    !describe(client, filter(Some(""))).is_ok_and(|rules| ErrorCode(rules.error_code) == ErrorCode::SECURITY_DISABLED)
}

/// Kafka's names as this command writes them: `describe-configs`.
pub fn words(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// The rules that match one of the filters.
pub fn matching(client: &mut Client, filters: &[DeleteAclsFilter]) -> Result<Vec<Shown>, ClientError> {
    let mut acls = Vec::new();
    for filter in filters {
        let answer = describe(client, filter.clone())?;
        check(answer.error_code, answer.error_message.as_ref(), || "listing ACLs".into())?;
        for found in &answer.resources {
            let resource = (found.resource_type, &*found.resource_name, found.pattern_type);
            for acl in &found.acls {
                acls.push(Shown::new(resource, &acl.principal, &acl.host, acl.operation, acl.permission_type));
            }
        }
    }
    // Several of the resources may have the same rules.
    acls.sort();
    acls.dedup();
    Ok(acls)
}

/// The rules in a response.
pub fn raw_rules(answer: &DescribeAclsResponse) -> impl Iterator<Item = RawAcl<'_>> {
    answer.resources.iter().flat_map(|found| {
        found.acls.iter().map(move |acl| RawAcl {
            resource_type: found.resource_type,
            resource_name: &found.resource_name,
            pattern_type: found.pattern_type,
            principal: &acl.principal,
            host: &acl.host,
            operation: acl.operation,
            permission: acl.permission_type,
        })
    })
}

fn creation(acl: &Acl) -> AclCreation {
    AclCreation {
        resource_type: acl.pattern.kind.number(),
        resource_name: (&*acl.pattern.name).into(),
        resource_pattern_type: acl.pattern.pattern_type.number(),
        principal: acl.principal.to_string().into(),
        host: (&*acl.host).into(),
        operation: acl.operation.number(),
        permission_type: acl.permission.number(),
    }
}

/// Adds rules with one request. A rule that exists is no error.
pub fn create(client: &mut Client, acls: &[Acl]) -> Result<(), ClientError> {
    let request = CreateAclsRequest { creations: acls.iter().map(creation).collect() };
    client.call(Role::Controller, &request, |answer| {
        acls.iter().zip(answer.results).try_for_each(|(acl, result)| {
            check(result.error_code, result.error_message.as_ref(), || format!("adding {acl}"))
        })
    })
}

/// Removes exactly these rules with one request. Returns the number of those that existed.
pub fn delete(client: &mut Client, acls: &[Acl]) -> Result<usize, ClientError> {
    let filter = |acl: AclCreation| DeleteAclsFilter {
        resource_type_filter: acl.resource_type,
        resource_name_filter: Some(acl.resource_name),
        pattern_type_filter: acl.resource_pattern_type,
        principal_filter: Some(acl.principal),
        host_filter: Some(acl.host),
        operation: acl.operation,
        permission_type: acl.permission_type,
    };
    let request = DeleteAclsRequest { filters: acls.iter().map(creation).map(filter).collect() };
    client.call(Role::Controller, &request, |answer| {
        acls.iter().zip(answer.filter_results).try_fold(0, |removed, (acl, result)| {
            let doing = || format!("removing {acl}");
            check(result.error_code, result.error_message.as_ref(), doing)?;
            result.matching_acls.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref(), doing))?;
            Ok(removed + result.matching_acls.len())
        })
    })
}
