//! Adds and removes ACLs, as `chronik acl` does.
//!
//! A preview warns of effects that are easy to overlook. It reads this node's metadata instead of sending requests, which would
//! be in the audit log. It needs the right Alter on the cluster, with which a person can get any other right.

use super::{Change, Done, Error, Work};
use crate::page::Person;
use crate::page::access::is_super_user;
use chronik_admin::acl::plan::{Addition, Shown, resource_kind};
use chronik_admin::acl::{self, words};
use chronik_admin::names::{Users, resource_doubt};
use chronik_admin::text::counted;
use chronik_core::security::acl::{
    Acl, AclFilter, Acls, Client, PatternFilter, PatternType, Permission, ResourcePattern, WILDCARD, WithoutAcls,
};
use chronik_core::security::{Operation, Principal, Resource, ResourceKind};
use chronik_kafka::broker::Broker;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The most resources and operations of an addition, and rules of a removal. A preview reads all rules for each resource.
const NAMED_MAX: usize = 32;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AddAcls {
    principal: String,
    resources: Vec<Named>,
    #[serde(default)]
    operations: Vec<String>,
    #[serde(default)]
    producer: bool,
    #[serde(default)]
    consumer: bool,
    /// The names are prefixes.
    #[serde(default)]
    prefixed: bool,
    host: Option<String>,
    #[serde(default)]
    deny: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Named {
    /// Like `topic`.
    resource: String,
    /// The cluster needs none.
    #[serde(default)]
    name: String,
}

impl AddAcls {
    fn plan(&self, users: &Users) -> Result<BTreeSet<Acl>, Error> {
        check_amount(self.resources.len(), "resources")?;
        if !self.producer && !self.consumer {
            check_amount(self.operations.len(), "operations")?;
        } else if self.deny || !self.operations.is_empty() {
            return Err(Error::Invalid("The rules of producers and consumers only allow their own operations.".into()));
        }
        let invalid = |what: &'static str| move |why| Error::Invalid(format!("The {what} is invalid: {why}."));
        let operations = self.operations.iter().map(|text| acl::operation(text).map_err(invalid("operation")));
        let addition = Addition {
            principals: vec![acl::principal(&self.principal).map_err(invalid("user"))?],
            patterns: self.resources.iter().map(|named| self.pattern(named)).collect::<Result<_, _>>()?,
            operations: operations.collect::<Result<_, _>>()?,
            producer: self.producer,
            consumer: self.consumer,
            host: acl::host(self.host.as_deref().unwrap_or(WILDCARD)).map_err(invalid("address"))?,
            deny: self.deny,
        };
        Ok(addition.plan(users)?.into_iter().collect())
    }

    fn pattern(&self, named: &Named) -> Result<ResourcePattern, Error> {
        let kind = resource_kind(&named.resource)?;
        let is_prefix = self.prefixed && kind != ResourceKind::Cluster;
        let name = match kind {
            ResourceKind::Cluster => Resource::CLUSTER_NAME.to_owned(),
            ResourceKind::User => acl::principal(&named.name).map_err(Error::Invalid)?,
            _ => named.name.clone(),
        };
        let pattern_type = if is_prefix { PatternType::Prefixed } else { PatternType::Literal };
        Ok(ResourcePattern { kind, pattern_type, name: name.into() })
    }
}

impl Change for AddAcls {
    fn resource(&self) -> (&'static str, String) {
        Resource::Cluster.type_and_name()
    }

    fn target(&self) -> String {
        self.plan(&Users::default()).map_or_else(|_| format!("rules for {}", self.principal), |acls| joined(&acls))
    }

    fn needs_person(&self) -> bool {
        true
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let person = work.require_on_cluster(Operation::Alter)?;
        let users = Users::of(&work.broker.metadata.image());
        let added = self.plan(&users)?;
        let mut warnings = effects(&work.broker, person, &added, Acls::insert);
        warnings.extend(added.first().and_then(|acl| doubt(&work.broker, &users, acl)));
        warnings.extend(added.iter().find_map(|acl| resource_doubt(&acl.pattern)));
        Ok(json!({ "rules": added.iter().map(Shown::from).collect::<Vec<_>>(), "warnings": warnings }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        work.require_on_cluster(Operation::Alter)?;
        let acls = Vec::from_iter(self.plan(&Users::of(&work.broker.metadata.image()))?);
        acl::create(work.client()?, &acls)?;
        Ok(Done::new(format!("Added {}.", counted(acls.len(), "rule"))))
    }
}

/// Removes exactly these rules.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveAcls {
    rules: Vec<Shown>,
}

impl RemoveAcls {
    fn plan(&self) -> Result<BTreeSet<Acl>, Error> {
        check_amount(self.rules.len(), "rules")?;
        Ok(self.rules.iter().map(Shown::to_acl).collect::<Result<_, _>>()?)
    }
}

impl Change for RemoveAcls {
    fn resource(&self) -> (&'static str, String) {
        Resource::Cluster.type_and_name()
    }

    fn target(&self) -> String {
        self.plan().map_or_else(|_| "invalid rules".into(), |acls| joined(&acls))
    }

    fn needs_person(&self) -> bool {
        true
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let person = work.require_on_cluster(Operation::Alter)?;
        let removed = self.plan()?;
        let mut warnings = effects(&work.broker, person, &removed, Acls::remove);
        if removed.iter().any(|acl| acl.permission == Permission::Deny) {
            warnings.push("Without a rule that denies, the user may do whatever other rules allow.".into());
        }
        // `chronik acl remove` would remove these, too.
        let image = work.broker.metadata.image();
        let twins = removed.iter().map(|acl| Acl { permission: Permission::Deny, ..acl.clone() });
        let twins = twins.filter(|twin| !removed.contains(twin) && image.access().acls().contains(twin));
        Ok(json!({ "denying_twins": twins.map(|acl| Shown::from(&acl)).collect::<Vec<_>>(), "warnings": warnings }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        work.require_on_cluster(Operation::Alter)?;
        let acls = Vec::from_iter(self.plan()?);
        Ok(Done::new(match acl::delete(work.client()?, &acls)? {
            0 if acls.len() == 1 => "The rule was already gone.".to_owned(),
            0 => "The rules were already gone.".to_owned(),
            removed => format!("Removed {}.", counted(removed, "rule")),
        }))
    }
}

fn check_amount(amount: usize, what: &str) -> Result<(), Error> {
    if (1..=NAMED_MAX).contains(&amount) {
        return Ok(());
    }
    Err(Error::Invalid(format!("The change has {amount} {what}. Name 1 to {NAMED_MAX}.")))
}

fn joined(acls: &BTreeSet<Acl>) -> String {
    acls.iter().map(Acl::to_string).collect::<Vec<_>>().join("; ")
}

/// What the person loses, and which resources open or close for all users, if `change` is applied to each of the rules.
fn effects(broker: &Broker, person: &Person, acls: &BTreeSet<Acl>, change: fn(&mut Acls, &Acl) -> bool) -> Vec<String> {
    let image = broker.metadata.image();
    let before = image.access().acls();
    let mut after = before.clone();
    for acl in acls {
        change(&mut after, acl);
    }
    let allows_without_rules = broker.config.authorization.allow_everyone_if_no_acl_found;
    let without = if allows_without_rules { WithoutAcls::Allow } else { WithoutAcls::Deny };
    let principal = &person.identity.principal;
    let own = after.authorized(Client::new(principal, person.peer.ip()), Resource::Cluster, without);
    let mut warnings = Vec::new();
    if broker.security.authorizer.uses_acls() && !own.contains(Operation::Alter) && !is_super_user(broker, principal) {
        warnings.push(
            "You lock yourself out: you lose the right Alter on the cluster, so you cannot undo this. Only another \
             administrator can."
                .into(),
        );
    }
    if !allows_without_rules {
        return warnings;
    }
    for pattern in acls.iter().map(|acl| &acl.pattern).collect::<BTreeSet<_>>() {
        let name = Some(pattern.name.to_string());
        let applying = AclFilter { kind: Some(pattern.kind), name, pattern: PatternFilter::Match, ..AclFilter::ALL };
        let has_rule = |acls: &Acls| acls.iter().any(|acl| applying.selects(&acl));
        let resource = match pattern.kind {
            ResourceKind::Cluster => "the cluster".to_owned(),
            kind => format!("{} {}", words(kind.name()), pattern.name),
        };
        match (has_rule(before), has_rule(&after)) {
            (false, true) => {
                warnings.push(format!("This is the first rule for {resource}. Users without a rule lose access."))
            }
            (true, false) => {
                warnings.push(format!("No rule for {resource} is left. Then all users may do everything with it."))
            }
            _ => {}
        }
    }
    warnings
}

/// Why a new rule may apply to other users than intended.
fn doubt(broker: &Broker, users: &Users, acl: &Acl) -> Option<String> {
    let principal = &acl.principal;
    if *principal == Principal::user(WILDCARD) {
        return Some("The rules apply to all users, also to those who are added later.".into());
    }
    if is_super_user(broker, principal) {
        return Some(format!("{principal} is a super user. Rules have no effect on super users."));
    }
    users.doubt(principal)
}
