//! Compares the index with a model that checks each rule.

use super::*;
use crate::rng::{Rng, Seed};
use crate::security::{Operation, Principal, Resource, ResourceKind};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Few values, so that rules meet each other. The last one is not ASCII: prefixes end between characters.
const NAMES: [&str; 10] = ["a", "ab", "abc", "abd", "b", "ba", "*", "a*", "é", "éa"];
const USERS: [&str; 3] = ["User:a", "User:b", "User:*"];
const HOSTS: [&str; 5] = ["*", "10.0.0.1", "10.0.0.0/8", "::1", "a.example"];
const ADDRESSES: [&str; 4] = ["10.0.0.1", "10.0.0.2", "::ffff:10.0.0.1", "::1"];

/// All rules in no order.
#[derive(Default)]
struct Model(BTreeSet<Acl>);

impl Model {
    fn matches(acl: &Acl, kind: ResourceKind, name: &str) -> bool {
        acl.pattern.kind == kind
            && match acl.pattern.pattern_type {
                PatternType::Literal => [name, WILDCARD].contains(&&*acl.pattern.name),
                PatternType::Prefixed => name.starts_with(&*acl.pattern.name),
            }
    }

    fn concerns(acl: &Acl, principal: &Principal, address: IpAddr) -> bool {
        let host = HostPattern::parse(&acl.host).expect("valid");
        (acl.principal == *principal || acl.principal.to_string() == "User:*") && host.includes(address.to_canonical())
    }

    fn implies(acl: &Acl, operation: Operation) -> bool {
        use Operation::*;
        let AclOperation::One(own) = acl.operation else { return true };
        let implied = match operation {
            Describe => [Read, Write, Delete, Alter].contains(&own),
            DescribeConfigs => own == AlterConfigs,
            _ => false,
        };
        own == operation || implied && acl.permission == Permission::Allow
    }

    fn allows(
        &self,
        (principal, address): (&Principal, IpAddr),
        operation: Operation,
        (kind, name): (ResourceKind, &str),
        without: WithoutAcls,
    ) -> bool {
        let of_resource: Vec<&Acl> = self.0.iter().filter(|acl| Self::matches(acl, kind, name)).collect();
        let mut applying = of_resource
            .iter()
            .filter(|acl| Self::concerns(acl, principal, address) && Self::implies(acl, operation))
            .map(|acl| acl.permission)
            .peekable();
        match applying.peek() {
            Some(_) => applying.all(|permission| permission == Permission::Allow),
            None => of_resource.is_empty() && without == WithoutAcls::Allow,
        }
    }
}

fn pick<T: Copy>(rng: &mut Rng, of: &[T]) -> T {
    of[rng.below(of.len() as u64) as usize]
}

fn random_acl(rng: &mut Rng) -> Acl {
    let raw = RawAcl {
        resource_type: pick(rng, &[2, 2, 3]),
        resource_name: pick(rng, &NAMES),
        pattern_type: pick(rng, &[3, 4]),
        principal: pick(rng, &USERS),
        host: if rng.once_in(3) { pick(rng, &HOSTS) } else { WILDCARD },
        operation: pick(rng, &[2, 3, 4, 8, 10, 11]),
        permission: if rng.once_in(3) { Permission::Deny.number() } else { Permission::Allow.number() },
    };
    Acl::new(raw).expect("valid")
}

fn compare(acls: &Acls, model: &Model, rng: &mut Rng) {
    assert_eq!(acls.iter().collect::<BTreeSet<_>>(), model.0);
    assert_eq!((acls.len(), acls.is_empty()), (model.0.len(), model.0.is_empty()));
    let without = pick(rng, &[WithoutAcls::Deny, WithoutAcls::Allow]);
    let kind = pick(rng, &[ResourceKind::Topic, ResourceKind::Group]);
    let address: IpAddr = pick(rng, &ADDRESSES).parse().expect("an address");
    for user in ["a", "b", "c"] {
        let principal = Principal::user(user);
        let client = Client::new(&principal, address);
        let allows = |operation, name: &str| model.allows((&principal, address), operation, (kind, name), without);
        for name in NAMES.into_iter().chain(["abcd", "c"]) {
            let resource = if kind == ResourceKind::Topic { Resource::Topic(name) } else { Resource::Group(name) };
            let authorized = acls.authorized(client, resource, without);
            for operation in Operation::ALL {
                assert_eq!(authorized.contains(operation), allows(operation, name), "{principal} {operation} {name}");
            }
        }
        // Names that no rule has, with each prefix.
        let free = NAMES.into_iter().chain([""]).map(|name| format!("{name}~"));
        let mut names = free.chain(NAMES.map(str::to_owned));
        let somewhere = names.any(|name| allows(Operation::Write, &name));
        assert_eq!(acls.authorized_somewhere(client, Operation::Write, kind, without), somewhere, "{principal}");
    }
}

#[test]
fn decisions_equal_those_of_a_model_that_checks_each_rule() {
    for seed in 0..200 {
        let _seed = Seed(seed);
        let mut rng = Rng(seed);
        let (mut acls, mut model) = (Acls::default(), Model::default());
        let rules = 1 + rng.below(12);
        for _ in 0..60 {
            if model.0.len() as u64 > rules || rng.once_in(3) {
                let removed = match rng.once_in(4) {
                    true => random_acl(&mut rng),
                    false => model
                        .0
                        .iter()
                        .nth(rng.below(1 + model.0.len() as u64) as usize)
                        .cloned()
                        .unwrap_or_else(|| random_acl(&mut rng)),
                };
                assert_eq!(acls.remove(&removed), model.0.remove(&removed));
            } else {
                let added = random_acl(&mut rng);
                assert_eq!(acls.contains(&added), model.0.contains(&added));
                assert_eq!(acls.insert(&added), model.0.insert(added));
            }
            compare(&acls, &model, &mut rng);
        }
    }
}

#[test]
fn removing_a_rule_keeps_the_others_that_have_the_same_effect() {
    let raw = RawAcl {
        resource_type: 2,
        resource_name: "a",
        pattern_type: 3,
        principal: "User:a",
        host: "*",
        operation: 4,
        permission: 2,
    };
    let acl = |raw| Acl::new(raw).expect("valid");
    let principal = Principal::user("a");
    let client = Client::new(&principal, IpAddr::from([127, 0, 0, 1]));
    let others = [
        RawAcl { operation: 2, ..raw },
        RawAcl { host: "127.0.0.1", ..raw },
        RawAcl { principal: "User:*", ..raw },
        RawAcl { pattern_type: 4, ..raw },
        RawAcl { resource_name: "*", ..raw },
    ];
    for other in others {
        let mut acls = Acls::default();
        for raw in [RawAcl { operation: 2, permission: 3, ..raw }, raw, other] {
            assert!(acls.insert(&acl(raw)) && !acls.insert(&acl(raw)));
        }
        assert!(acls.remove(&acl(raw)) && !acls.remove(&acl(raw)));
        let authorized = acls.authorized(client, Resource::Topic("a"), WithoutAcls::Deny);
        assert!(!authorized.contains(Operation::Write), "{other:?} still denies it");
        assert!(acls.remove(&acl(other)));
        let authorized = acls.authorized(client, Resource::Topic("a"), WithoutAcls::Deny);
        assert!(authorized.contains(Operation::Write), "no rule denies it any more");
    }
}

#[test]
fn the_time_for_a_change_does_not_grow_with_the_number_of_hosts() {
    let acl = |number: u16| {
        let [high, low] = number.to_be_bytes();
        let raw = RawAcl {
            resource_type: 2,
            resource_name: "a",
            pattern_type: 3,
            principal: "User:a",
            host: &format!("10.0.{high}.{low}"),
            operation: 3,
            permission: 3,
        };
        Acl::new(raw).expect("valid")
    };
    let (mut acls, began) = (Acls::default(), Instant::now());
    (0..20_000).for_each(|number| assert!(acls.insert(&acl(number))));
    (0..20_000).for_each(|number| assert!(acls.remove(&acl(number))));
    // It takes a tenth of a second, and would take minutes if each change considered all hosts.
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
}
