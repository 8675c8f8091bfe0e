//! Finds the ACLs with which a mirror has locked topics at its source.

use crate::acl;
use chronik_client::{Client, ClientError, check};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::lock::{self, NoLock, Rules};
use chronik_core::security::ResourceKind;
use chronik_core::security::acl::{Acl, AclOperation, Permission, RawAcl, WILDCARD};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use std::collections::{BTreeMap, BTreeSet};

/// The mirrored topics among these. Empty for brokers that know no mirrors.
pub fn among(client: &mut Client, names: &[String]) -> Vec<Mirrored> {
    let mut topics = client.describe_mirrors().unwrap_or_default();
    topics.retain(|topic| names.contains(&topic.name));
    topics
}

/// The commands that remove the rules of locks, in the cluster at `addresses` or in this one.
pub fn removal(rules: &[Acl], addresses: Option<&str>) -> String {
    let cluster = addresses.map_or(String::new(), |addresses| format!(" -b {addresses}"));
    let command = |some: Vec<Acl>| {
        let topics = String::from_iter(some.iter().map(|acl| format!(" --topic {}", acl.pattern.name)));
        let what = if some.iter().any(|acl| acl.permission == Permission::Deny) { "write --deny" } else { "all" };
        format!("`chronik acl remove{topics} --principal '*' --host '*' -o {what}{cluster}`")
    };
    Vec::from_iter(lock::removals(rules).map(command)).join(", and then ")
}

/// A line for each source that keeps locks of these topics.
pub fn remaining_locks(topics: &[Mirrored]) -> Vec<String> {
    let mut by_source = BTreeMap::<&str, Vec<Acl>>::new();
    for Mirrored { mirror, .. } in topics {
        by_source.entry(&mirror.source.addresses).or_default().extend(lock::acls(&mirror.source_changes).cloned());
    }
    let line = |(addresses, rules): (&str, Vec<Acl>)| {
        let allows = rules.iter().any(|acl| acl.permission == Permission::Allow);
        format!(
            "The lock stays at the source, also for a new topic of the same name: DENY User:* WRITE{}. When no producer has \
             that address any more, run {}.",
            if allows { ", and ALLOW User:* ALL, which lets everyone read whatever rules are added" } else { "" },
            removal(&rules, Some(addresses))
        )
    };
    by_source.into_iter().filter(|(_, rules)| !rules.is_empty()).map(line).collect()
}

/// A rule that chronik would refuse is replaced by another one for the same topics, since it closes them to everyone else.
pub fn parse(answer: &DescribeAclsResponse) -> BTreeSet<Acl> {
    let (operation, permission) = (AclOperation::All.number(), Permission::Allow.number());
    let parsed = acl::raw_rules(answer).filter_map(|raw| {
        let other = RawAcl { principal: "User:other", host: WILDCARD, operation, permission, ..raw };
        Acl::new(raw).or_else(|_| Acl::new(other)).ok()
    });
    parsed.collect()
}

/// Asks every broker for its rules on topics, in one attempt. The result lacks [`Rules::allows_everyone`].
pub fn rules(source: &mut Client) -> Result<Result<Rules, NoLock>, ClientError> {
    source.metadata(Some(&[]), false)?;
    let mut by_broker = Vec::new();
    for node in source.all_nodes() {
        // The list of all rules may be long, so only one broker sends it.
        let filter = acl::filter((!by_broker.is_empty()).then_some("User:*"));
        let request = DescribeAclsRequest { resource_type_filter: ResourceKind::Topic.number(), ..filter };
        let answer = match source.ask(node, &request) {
            Err(ClientError::NotServed { .. }) => return Ok(Err(NoLock::NoAuthorizer)),
            answer => answer?,
        };
        match ErrorCode(answer.error_code) {
            ErrorCode::SECURITY_DISABLED => return Ok(Err(NoLock::NoAuthorizer)),
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => return Ok(Err(NoLock::Forbidden)),
            code => check(code.0, answer.error_message.as_ref(), || "listing the source's ACLs".into())?,
        }
        by_broker.push(parse(&answer));
    }
    if by_broker.is_empty() {
        return Err(ClientError::not_yet("waiting for a broker of the source"));
    }
    Ok(Ok(Rules { by_broker, allows_everyone: None }))
}
