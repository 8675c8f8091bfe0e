//! Rules as values, for the command and the console. [`crate::acl::create`] and [`crate::acl::delete`] apply them.

use crate::acl::{MATCH, filter, matching, words};
use crate::failure::Failure;
use crate::names::Users;
use crate::values::check_length;
use chronik_client::{Client, ClientError};
use chronik_core::security::acl::{Acl, AclOperation, PatternType, Permission, RawAcl, ResourcePattern};
use chronik_core::security::{Operation, ResourceKind};
use chronik_proto_kafka::api::delete_acls::DeleteAclsFilter;
use serde::{Deserialize, Serialize};

/// Rules for each of the principals on each of the resources.
#[derive(Debug)]
pub struct Addition {
    pub principals: Vec<String>,
    pub patterns: Vec<ResourcePattern>,
    pub operations: Vec<AclOperation>,
    /// Adds the operations that a producer needs.
    pub producer: bool,
    /// Adds the operations that a consumer needs.
    pub consumer: bool,
    pub host: String,
    pub deny: bool,
}

impl Addition {
    pub fn plan(&self, users: &Users) -> Result<Vec<Acl>, Failure> {
        if self.patterns.is_empty() {
            return Err(Failure::usage("name a resource: --topic, --group, --transactional-id or --cluster"));
        }
        let mut rights = Vec::new();
        for typed in &self.patterns {
            check_length(typed.name.as_bytes()).map_err(Failure::usage)?;
            let pattern = users.resource(typed).map_err(Failure::usage)?;
            rights.extend(self.operations_on(pattern.kind)?.into_iter().map(|operation| (pattern.clone(), operation)));
        }
        let permission = if self.deny { Permission::Deny } else { Permission::Allow };
        let mut acls = Vec::new();
        for typed in &self.principals {
            let principal = &users.principal(typed).map_err(Failure::usage)?.to_string();
            for (pattern, operation) in &rights {
                let raw = RawAcl {
                    resource_type: pattern.kind.number(),
                    resource_name: &pattern.name,
                    pattern_type: pattern.pattern_type.number(),
                    principal,
                    host: &self.host,
                    operation: operation.number(),
                    permission: permission.number(),
                };
                acls.push(checked(raw)?);
            }
        }
        Ok(acls)
    }

    fn operations_on(&self, kind: ResourceKind) -> Result<Vec<AclOperation>, Failure> {
        let of_producers: &[Operation] = match kind {
            ResourceKind::Topic if self.producer => &[Operation::Write, Operation::Describe, Operation::Create],
            ResourceKind::TransactionalId if self.producer => &[Operation::Write, Operation::Describe],
            _ => &[],
        };
        let of_consumers: &[Operation] = match kind {
            ResourceKind::Topic if self.consumer => &[Operation::Read, Operation::Describe],
            ResourceKind::Group if self.consumer => &[Operation::Read],
            _ => &[],
        };
        let needed = of_producers.iter().chain(of_consumers).copied().map(AclOperation::One);
        let operations: Vec<_> = self.operations.iter().copied().chain(needed).collect();
        if operations.is_empty() {
            let who = if self.producer { "producers" } else { "consumers" };
            return Err(Failure::usage(format!("{who} need no right on a {}", words(kind.name()))));
        }
        let unusual = |operation: &AclOperation| match operation {
            AclOperation::All => false,
            AclOperation::One(operation) => !kind.operations().contains(operation),
        };
        if let Some(operation) = self.operations.iter().find(|operation| unusual(operation)) {
            let known =
                kind.operations().iter().map(|operation| words(operation.name())).collect::<Vec<_>>().join(", ");
            let (operation, kind) = (words(operation.name()), words(kind.name()));
            return Err(Failure::usage(format!("a {kind} has no operation {operation}: there are {known} and all")));
        }
        Ok(operations)
    }
}

fn checked(raw: RawAcl<'_>) -> Result<Acl, Failure> {
    for text in [raw.resource_name, raw.principal, raw.host] {
        check_length(text.as_bytes()).map_err(Failure::usage)?;
    }
    Acl::new(raw).map_err(|why| Failure::usage(why.to_string()))
}

/// A rule as it is shown.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shown {
    pub resource: String,
    pub name: String,
    pub pattern: String,
    pub principal: String,
    pub permission: String,
    pub operation: String,
    pub host: String,
}

impl Shown {
    /// Later releases may have numbers that this one does not know.
    pub fn new(
        (kind, name, pattern): (i8, &str, i8),
        principal: &str,
        host: &str,
        operation: i8,
        permission: i8,
    ) -> Self {
        let known = |name: Option<&str>, number: i8| name.map_or_else(|| format!("unknown ({number})"), words);
        Self {
            resource: known(ResourceKind::of_number(kind).map(ResourceKind::name), kind),
            name: name.to_owned(),
            pattern: known(PatternType::of_number(pattern).map(PatternType::name), pattern),
            principal: principal.to_owned(),
            permission: known(Permission::of_number(permission).map(Permission::name), permission),
            operation: known(AclOperation::of_number(operation).map(AclOperation::name), operation),
            host: host.to_owned(),
        }
    }

    /// The one rule that is shown like this.
    pub fn to_acl(&self) -> Result<Acl, Failure> {
        let pattern_type = named(&self.pattern, [PatternType::Literal, PatternType::Prefixed], PatternType::name)?;
        checked(RawAcl {
            resource_type: resource_kind(&self.resource)?.number(),
            resource_name: &self.name,
            pattern_type: pattern_type.number(),
            principal: &self.principal,
            host: &self.host,
            operation: crate::acl::operation(&self.operation).map_err(Failure::usage)?.number(),
            permission: named(&self.permission, [Permission::Allow, Permission::Deny], Permission::name)?.number(),
        })
    }
}

impl From<&Acl> for Shown {
    fn from(acl: &Acl) -> Self {
        let resource = (acl.pattern.kind.number(), &*acl.pattern.name, acl.pattern.pattern_type.number());
        Self::new(resource, &acl.principal.to_string(), &acl.host, acl.operation.number(), acl.permission.number())
    }
}

/// Parses a kind of resource, like `transactional-id`.
pub fn resource_kind(text: &str) -> Result<ResourceKind, Failure> {
    named(text, ResourceKind::ALL, ResourceKind::name)
}

fn named<T: Copy, const N: usize>(text: &str, all: [T; N], name: fn(T) -> &'static str) -> Result<T, Failure> {
    let names = all.map(|one| words(name(one)));
    let index = names.iter().position(|name| name == text);
    index
        .map(|index| all[index])
        .ok_or_else(|| Failure::usage(format!("{text:.40} is not one of {}", names.join(", "))))
}

/// The rules that a person looks for with this text. An empty one finds all.
///
/// For a principal, these are its rules and those of all users. Any other text also finds the rules that contain it, and those that
/// apply to a resource with this name.
pub fn listed(client: &mut Client, users: &Users, text: &str) -> Result<Vec<Shown>, ClientError> {
    let mut all = matching(client, &[filter(None)])?;
    let (name, part) = (users.name(text), text.trim().to_lowercase());
    let principal = format!("User:{name}");
    let is_principal = users.contains(name) || all.iter().any(|rule| rule.principal == principal);
    let is_only_principal = text.starts_with("User:");
    let mut of_resource = Vec::new();
    if !is_only_principal && !part.is_empty() {
        let name = Some(text.trim().into());
        of_resource = matching(
            client,
            &[DeleteAclsFilter { resource_name_filter: name, pattern_type_filter: MATCH, ..filter(None) }],
        )?;
    }
    all.retain(|rule| {
        let applies =
            rule.principal == principal || (rule.principal == "User:*" && (is_principal || is_only_principal));
        let contains =
            || [&rule.principal, &rule.resource, &rule.name].iter().any(|it| it.to_lowercase().contains(&part));
        applies || (!(is_only_principal && is_principal) && contains()) || of_resource.binary_search(rule).is_ok()
    });
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_rule_names_exactly_that_rule() {
        let patterns =
            [(ResourceKind::TransactionalId, PatternType::Prefixed), (ResourceKind::Topic, PatternType::Literal)];
        let addition = Addition {
            principals: vec!["User:CN=a:b".into()],
            patterns: patterns
                .map(|(kind, pattern_type)| ResourcePattern { kind, pattern_type, name: "*".into() })
                .into(),
            operations: vec![AclOperation::All, AclOperation::One(Operation::Describe)],
            producer: false,
            consumer: false,
            host: "10.0.0.0/8".into(),
            deny: true,
        };
        let acls = addition.plan(&Users::default()).expect("valid");
        assert_eq!(acls.len(), 4);
        for acl in &acls {
            assert_eq!(Shown::from(acl).to_acl().as_ref().ok(), Some(acl));
        }
        // In a filter, this would select further rules.
        let any = || "any".to_owned();
        let shown = || Shown::from(&acls[0]);
        for wrong in [
            Shown { resource: any(), ..shown() },
            Shown { pattern: any(), ..shown() },
            Shown { operation: any(), ..shown() },
            Shown { permission: any(), ..shown() },
        ] {
            assert!(wrong.to_acl().is_err(), "{wrong:?}");
        }
    }
}
