//! All rules, indexed for the decision.
//!
//! A request is decided from the rules of its client and those of all users, for the patterns that match the resource. So
//! its cost does not depend on the number of principals or resources that have rules. The rules for one principal,
//! pattern and host are summed up as sets of operations. A sum is computed anew when one of its rules changes, because
//! several rules may contribute the same operation.

use super::host::HostPattern;
use super::rule::{Acl, AclOperation, PatternType, Permission, ResourcePattern, WILDCARD};
use crate::security::{Operation, Principal, Resource, ResourceKind};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

/// A set of operations. Bit n stands for Kafka's operation n.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OperationSet(u16);

impl OperationSet {
    pub const NONE: Self = Self(0);
    pub const ALL: Self = {
        let (mut all, mut at) = (0, 0);
        while at < Operation::ALL.len() {
            all |= 1 << Operation::ALL[at].number();
            at += 1;
        }
        Self(all)
    };

    pub const fn of(operation: Operation) -> Self {
        Self(1 << operation.number())
    }

    pub const fn contains(self, operation: Operation) -> bool {
        self.0 & Self::of(operation).0 != 0
    }

    /// Only the operations that describe a resource.
    pub const fn describing(self) -> Self {
        Self(self.0 & Self::of(Operation::Describe).with(Self::of(Operation::DescribeConfigs)).0)
    }

    const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// The client of a request.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    principal: &'a Principal,
    address: IpAddr,
}

impl<'a> Client<'a> {
    pub fn new(principal: &'a Principal, address: IpAddr) -> Self {
        // An IPv6 listener sees IPv4 clients with mapped addresses.
        Self { principal, address: address.to_canonical() }
    }
}

/// What holds for resources without rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WithoutAcls {
    #[default]
    Deny,
    /// `allow.everyone.if.no.acl.found`
    Allow,
}

/// All rules. Clones share most of their memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls {
    /// The rules of each principal, except those of `User:*`.
    principals: BTreeMap<Principal, Arc<ByKind<Arc<Rules>>>>,
    all_users: Arc<ByKind<Arc<Rules>>>,
    /// The number of rules for each pattern.
    patterns: ByKind<usize>,
    count: usize,
}

/// Indexed by the kind of resource.
type ByKind<T> = [Patterns<T>; ResourceKind::ALL.len()];

/// Values for the patterns of one kind of resource.
#[derive(Clone, Debug, PartialEq)]
struct Patterns<T> {
    literal: BTreeMap<Arc<str>, T>,
    prefixed: BTreeMap<Arc<str>, T>,
}

/// The rules for one principal and pattern.
#[derive(Clone, Debug, Default, PartialEq)]
struct Rules {
    all: BTreeSet<Rule>,
    /// The sum of the rules for any host …
    anywhere: Rights,
    /// … and the sums of those for each other host, by its text.
    by_host: BTreeMap<Arc<str>, (HostPattern, Rights)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rule {
    host: Arc<str>,
    operation: AclOperation,
    permission: Permission,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Rights {
    allowed: OperationSet,
    denied: OperationSet,
}

impl Acls {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn len(&self) -> usize {
        self.count
    }

    /// Adds a rule. Returns `false` if it exists already.
    pub fn insert(&mut self, acl: &Acl) -> bool {
        let Acl { pattern: ResourcePattern { kind, pattern_type, name }, principal, .. } = acl;
        let of_principal = match is_all_users(principal) {
            true => &mut self.all_users,
            false => self.principals.entry(principal.clone()).or_default(),
        };
        let patterns = Arc::make_mut(of_principal)[*kind as usize].of_type_mut(*pattern_type);
        let rules = Arc::make_mut(patterns.entry(name.clone()).or_default());
        if !rules.all.insert(Rule::of(acl)) {
            return false;
        }
        rules.sum_up(&acl.host);
        *self.patterns[*kind as usize].of_type_mut(*pattern_type).entry(name.clone()).or_default() += 1;
        self.count += 1;
        true
    }

    /// Removes a rule. Returns `false` if it does not exist.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        if !self.contains(acl) {
            return false;
        }
        let Acl { pattern: ResourcePattern { kind, pattern_type, name }, principal, .. } = acl;
        let of_principal = match is_all_users(principal) {
            true => Some(&mut self.all_users),
            false => self.principals.get_mut(principal),
        };
        let Some(of_principal) = of_principal else { return false };
        let patterns = Arc::make_mut(of_principal)[*kind as usize].of_type_mut(*pattern_type);
        if let Some(rules) = patterns.get_mut(name).map(Arc::make_mut) {
            rules.all.remove(&Rule::of(acl));
            rules.sum_up(&acl.host);
            if rules.all.is_empty() {
                patterns.remove(name);
            }
        }
        if of_principal.iter().all(Patterns::is_empty) {
            self.principals.remove(principal);
        }
        let counts = self.patterns[*kind as usize].of_type_mut(*pattern_type);
        if let Some(count) = counts.get_mut(name) {
            *count -= 1;
            if *count == 0 {
                counts.remove(name);
            }
        }
        self.count -= 1;
        true
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        let ResourcePattern { kind, pattern_type, name } = &acl.pattern;
        let of_principal = match is_all_users(&acl.principal) {
            true => Some(&self.all_users),
            false => self.principals.get(&acl.principal),
        };
        let rules = of_principal.and_then(|patterns| patterns[*kind as usize].of_type(*pattern_type).get(name));
        rules.is_some_and(|rules| rules.all.contains(&Rule::of(acl)))
    }

    /// All rules, ordered by principal. The rules of all users come last.
    pub fn iter(&self) -> impl Iterator<Item = Acl> + '_ {
        let all_users = (!self.all_users.iter().all(Patterns::is_empty)).then(|| (all_users(), &self.all_users));
        let principals = self.principals.iter().map(|(principal, rules)| (principal.clone(), rules)).chain(all_users);
        principals.flat_map(|(principal, by_kind)| {
            let patterns = ResourceKind::ALL.into_iter().zip(by_kind.iter()).flat_map(|(kind, patterns)| {
                let types = [PatternType::Literal, PatternType::Prefixed].into_iter();
                types.flat_map(move |pattern_type| {
                    patterns
                        .of_type(pattern_type)
                        .iter()
                        .map(move |(name, rules)| (ResourcePattern { kind, pattern_type, name: name.clone() }, rules))
                })
            });
            patterns.flat_map(move |(pattern, rules)| {
                let principal = principal.clone();
                rules.all.iter().map(move |rule| Acl {
                    pattern: pattern.clone(),
                    principal: principal.clone(),
                    host: rule.host.clone(),
                    operation: rule.operation,
                    permission: rule.permission,
                })
            })
        })
    }

    /// The operations that a client is authorized for on a resource.
    pub fn authorized(&self, client: Client<'_>, resource: Resource<'_>, without: WithoutAcls) -> OperationSet {
        self.authorized_by_name(client, resource.kind(), resource.name(), without)
    }

    fn authorized_by_name(
        &self,
        client: Client<'_>,
        kind: ResourceKind,
        name: &str,
        without: WithoutAcls,
    ) -> OperationSet {
        let mut rights = Rights::default();
        for patterns in self.of_client(client, kind) {
            patterns.each_match(name, &mut |rules: &Arc<Rules>| rights.add(rules.of(client.address)));
        }
        if rights == Rights::default() && without == WithoutAcls::Allow && !self.patterns[kind as usize].matches(name) {
            return OperationSet::ALL;
        }
        rights.effective()
    }

    /// Whether a client is authorized for an operation on any resource of this kind, whether or not it exists yet.
    pub fn authorized_somewhere(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        without: WithoutAcls,
    ) -> bool {
        let has_allowed = |rules: &Arc<Rules>| rules.of(client.address).allowed.contains(operation);
        let mut everywhere = Rights::default();
        for patterns in self.of_client(client, kind) {
            everywhere.add(patterns.literal.get(WILDCARD).map(|rules| rules.of(client.address)).unwrap_or_default());
        }
        if everywhere.denied.contains(operation) {
            return false;
        }
        // There are always names without rules, except if a rule is for all names.
        let has_free_names = !self.patterns[kind as usize].literal.contains_key(WILDCARD);
        if everywhere.allowed.contains(operation) || without == WithoutAcls::Allow && has_free_names {
            return true;
        }
        self.of_client(client, kind).any(|patterns| {
            let mut names = patterns.literal.iter().filter(|(_, rules)| has_allowed(rules));
            let mut prefixes = patterns.prefixed.iter().filter(|(_, rules)| has_allowed(rules));
            names.any(|(name, _)| self.authorized_by_name(client, kind, name, without).contains(operation))
                || prefixes.any(|(prefix, _)| !self.denies_prefix(client, operation, kind, prefix))
        })
    }

    /// Whether the operation is denied on all resources whose names begin with `prefix`.
    fn denies_prefix(&self, client: Client<'_>, operation: Operation, kind: ResourceKind, prefix: &str) -> bool {
        let mut denied = OperationSet::NONE;
        for patterns in self.of_client(client, kind) {
            patterns.each_prefix(prefix, &mut |rules: &Arc<Rules>| {
                denied = denied.with(rules.of(client.address).denied);
            });
        }
        denied.contains(operation)
    }

    /// The rules of the client and of all users.
    fn of_client(&self, client: Client<'_>, kind: ResourceKind) -> impl Iterator<Item = &Patterns<Arc<Rules>>> {
        let own = self.principals.get(client.principal);
        [Some(&self.all_users), own].into_iter().flatten().map(move |by_kind| &by_kind[kind as usize])
    }
}

fn all_users() -> Principal {
    Principal::user(WILDCARD)
}

fn is_all_users(principal: &Principal) -> bool {
    principal.is("User:*")
}

impl<T> Default for Patterns<T> {
    fn default() -> Self {
        Self { literal: BTreeMap::new(), prefixed: BTreeMap::new() }
    }
}

impl<T> Patterns<T> {
    fn of_type(&self, pattern_type: PatternType) -> &BTreeMap<Arc<str>, T> {
        match pattern_type {
            PatternType::Literal => &self.literal,
            PatternType::Prefixed => &self.prefixed,
        }
    }

    fn of_type_mut(&mut self, pattern_type: PatternType) -> &mut BTreeMap<Arc<str>, T> {
        match pattern_type {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        }
    }

    fn is_empty(&self) -> bool {
        self.literal.is_empty() && self.prefixed.is_empty()
    }

    /// Passes on the values of all patterns that match a resource.
    fn each_match(&self, name: &str, found: &mut impl FnMut(&T)) {
        if !self.literal.is_empty() {
            self.literal.get(WILDCARD).into_iter().for_each(&mut *found);
            self.literal.get(name).into_iter().for_each(&mut *found);
        }
        self.each_prefix(name, found);
    }

    fn matches(&self, name: &str) -> bool {
        let mut any = false;
        self.each_match(name, &mut |_| any = true);
        any
    }

    /// Passes on the values of all prefixes of a name, the longest first.
    fn each_prefix(&self, name: &str, found: &mut impl FnMut(&T)) {
        let mut upto = Bound::Included(name);
        while let Some((prefix, value)) = self.prefixed.range::<str, _>((Bound::Unbounded, upto)).next_back() {
            upto = if name.starts_with(&**prefix) {
                found(value);
                Bound::Excluded(&name[..prefix.len()])
            } else {
                // Prefixes of the name that are smaller than this one are also prefixes of what the two have in common.
                Bound::Included(common_start(name, prefix))
            };
        }
    }
}

/// The longest text with which both begin.
fn common_start<'a>(one: &'a str, other: &str) -> &'a str {
    let differing = one.char_indices().zip(other.chars()).find(|((_, a), b)| a != b);
    &one[..differing.map_or(one.len().min(other.len()), |((at, _), _)| at)]
}

impl Rule {
    fn of(acl: &Acl) -> Self {
        Self { host: acl.host.clone(), operation: acl.operation, permission: acl.permission }
    }

    fn rights(&self) -> Rights {
        let operations = match self.operation {
            AclOperation::All => OperationSet::ALL,
            AclOperation::One(operation) => OperationSet::of(operation),
        };
        let implied = match self.operation {
            AclOperation::One(Operation::Read | Operation::Write | Operation::Delete | Operation::Alter) => {
                OperationSet::of(Operation::Describe)
            }
            AclOperation::One(Operation::AlterConfigs) => OperationSet::of(Operation::DescribeConfigs),
            _ => OperationSet::NONE,
        };
        match self.permission {
            Permission::Allow => Rights { allowed: operations.with(implied), ..Rights::default() },
            Permission::Deny => Rights { denied: operations, ..Rights::default() },
        }
    }
}

impl Rules {
    /// Computes the sum of the rules for a host, of which there are few.
    fn sum_up(&mut self, host: &Arc<str>) {
        let first = Rule { host: host.clone(), operation: AclOperation::All, permission: Permission::Deny };
        let mut rights = Rights::default();
        for rule in self.all.range(first..).take_while(|rule| rule.host == *host) {
            rights.add(rule.rights());
        }
        // The host was checked when the rule was created.
        match HostPattern::parse(host).unwrap_or(HostPattern::Nothing) {
            HostPattern::Any => self.anywhere = rights,
            _ if rights == Rights::default() => drop(self.by_host.remove(host)),
            pattern => drop(self.by_host.insert(host.clone(), (pattern, rights))),
        }
    }

    fn of(&self, address: IpAddr) -> Rights {
        let mut rights = self.anywhere;
        for (_, more) in self.by_host.values().filter(|(host, _)| host.includes(address)) {
            rights.add(*more);
        }
        rights
    }
}

impl Rights {
    fn add(&mut self, other: Self) {
        self.allowed = self.allowed.with(other.allowed);
        self.denied = self.denied.with(other.denied);
    }

    fn effective(self) -> OperationSet {
        self.allowed.without(self.denied)
    }
}
