//! ACLs and super users.

use super::*;
use crate::metadata::image::ConfigResource;
use crate::security::acl::{Acl, AclFilter, AclOperation, Client, RawAcl, WithoutAcls};
use crate::security::{Operation, Principal, Resource};
use std::net::IpAddr;

pub(super) fn acl(topic: &str, user: &str, operation: i8, permission: i8) -> Acl {
    let raw = RawAcl {
        resource_type: 2,
        resource_name: topic,
        pattern_type: 3,
        principal: &format!("User:{user}"),
        host: "*",
        operation,
        permission,
    };
    Acl::new(raw).expect("valid")
}

impl Cluster {
    pub(super) fn create_acls(&mut self, acls: &[Acl]) {
        let decision = create_acls(&self.image, acls).expect("the level is high enough");
        self.carry_out(decision);
    }

    pub(super) fn delete_acls(&mut self, filters: &[AclFilter]) -> Vec<Vec<Acl>> {
        let decision = delete_acls(&self.image, filters).expect("the level is high enough");
        self.carry_out(decision).0
    }

    fn may_write(&self, user: &str) -> bool {
        let principal = Principal::user(user);
        let client = Client::new(&principal, IpAddr::from([10, 0, 0, 1]));
        let authorized = self.image.access().acls().authorized(client, Resource::Topic("t"), WithoutAcls::Deny);
        authorized.contains(Operation::Write)
    }
}

#[test]
fn rules_are_a_set_and_each_filter_reports_what_it_deletes() {
    let mut cluster = Cluster::of(&[1]);
    let (allow, deny) = (acl("t", "a", 2, 3), acl("t", "a", 4, 2));
    cluster.create_acls(&[allow.clone(), deny.clone(), allow.clone()]);
    let written = cluster.log.len();
    cluster.create_acls(&[deny.clone(), allow.clone()]);
    assert_eq!((cluster.log.len(), cluster.image.access().acls().len()), (written, 2), "they exist already");
    assert!(!cluster.may_write("a"));
    let denies = AclFilter { operation: Some(AclOperation::One(Operation::Write)), ..AclFilter::ALL };
    let none = AclFilter { principal: Some("User:b".into()), ..AclFilter::ALL };
    assert_eq!(cluster.delete_acls(&[denies.clone(), none, denies]), [vec![deny.clone()], vec![], vec![deny]]);
    assert!(cluster.may_write("a") && !cluster.may_write("b"));
    assert_eq!(cluster.delete_acls(&[AclFilter::ALL]), [[allow]]);
    assert!(cluster.image.access().acls().is_empty());
}

#[test]
fn one_request_changes_as_many_rules_as_in_kafka() {
    let mut cluster = Cluster::of(&[1]);
    let all: Vec<Acl> = (0..=ACLS_PER_REQUEST_MAX).map(|at| acl(&format!("t{at}"), "a", 2, 3)).collect();
    assert_eq!(create_acls(&cluster.image, &all), Err(AlterAclsError::TooManyCreated));
    let (first, others) = all.split_first().expect("not empty");
    cluster.create_acls(others);
    cluster.create_acls(std::slice::from_ref(first));
    assert_eq!(delete_acls(&cluster.image, &[AclFilter::ALL]), Err(AlterAclsError::TooManyDeleted));
    let one = AclFilter { name: Some("t0".into()), ..AclFilter::ALL };
    assert_eq!(cluster.delete_acls(&[one]), [[first.clone()]]);
    assert_eq!(cluster.delete_acls(&[AclFilter::ALL])[0].len(), ACLS_PER_REQUEST_MAX);
}

#[test]
fn super_users_are_set_for_all_brokers() {
    let mut cluster = Cluster::of(&[1]);
    let named = |cluster: &Cluster| -> Vec<String> {
        cluster.image.access().super_users().iter().map(ToString::to_string).collect()
    };
    cluster.alter(4, "", &[("super.users", set("User:CN=b,OU=c; User:a;"))]).expect("altered");
    assert_eq!(named(&cluster), ["User:CN=b,OU=c", "User:a"]);
    let refused = cluster.alter(4, "", &[("super.users", set("User:a,alice;alice"))]).expect_err("refused").to_string();
    assert!(refused.contains("\"alice\" is not a principal"), "{refused}");
    let refused = cluster.alter(4, "1", &[("super.users", set("User:a"))]).expect_err("refused").to_string();
    assert!(refused.contains("all brokers must agree"), "{refused}");
    cluster.alter(4, "", &[("super.users", AlterOp::Delete)]).expect("altered");
    assert_eq!(named(&cluster), [""; 0]);
}

#[test]
fn super_users_change_only_for_those_who_may_alter_the_cluster() {
    let mut cluster = Cluster::of(&[1]);
    cluster.alter(4, "", &[("super.users", set("User:a")), ("log.roll.ms", set("9"))]).expect("altered");
    let all_brokers = || AlterResource { kind: 4, name: String::new() };
    let replaced = |cluster: &mut Cluster, configs: &[(&str, &str)], super_users| {
        let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
        let asked = [ResourceAlteration { resource: all_brokers(), configs }];
        let decision = replace_configs(&cluster.image, &asked, super_users);
        let changes = config_changes(&cluster.image, &decision.records);
        let changes: Vec<_> = changes.into_iter().map(|change| (change.name, change.before, change.after)).collect();
        (cluster.carry_out(decision).0.remove(0).1, changes)
    };
    let own = |cluster: &Cluster| {
        let own = cluster.image.overrides(&ConfigResource::AllBrokers).iter();
        own.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    };
    let changed = |name: &str, before: Option<&str>, after: Option<&str>| {
        (name.to_owned(), before.map(str::to_owned), after.map(str::to_owned))
    };

    // A request that does not name them leaves them, and one that repeats their value changes nothing.
    let (outcome, changes) = replaced(&mut cluster, &[("log.retention.ms", "5")], SuperUsers::Unchanged);
    let expected = [changed("log.roll.ms", Some("9"), None), changed("log.retention.ms", None, Some("5"))];
    assert_eq!((outcome, changes.as_slice()), (Ok(()), expected.as_slice()));
    assert_eq!(own(&cluster), "log.retention.ms=5 super.users=User:a");
    assert_eq!(replaced(&mut cluster, &[("super.users", "User:a")], SuperUsers::Unchanged).0, Ok(()));
    assert_eq!(own(&cluster), "super.users=User:a");

    let refused = Err(AlterConfigError::SuperUsersNeedAlter);
    let with_eve = [("super.users", "User:a;User:eve"), ("log.roll.ms", "7")];
    assert_eq!(replaced(&mut cluster, &with_eve, SuperUsers::Unchanged), (refused.clone(), Vec::new()));
    for op in [set("User:eve"), AlterOp::Delete] {
        let configs = vec![("super.users".to_owned(), op)];
        let asked = [ResourceAlteration { resource: all_brokers(), configs }];
        let decision = alter_configs(&cluster.image, &asked, SuperUsers::Unchanged);
        assert_eq!((&decision.reply[0].1, decision.records.len()), (&refused, 0));
        // Nobody could administer the cluster without them.
        let empty =
            [ResourceAlteration { configs: vec![("super.users".to_owned(), AlterOp::Delete)], ..asked[0].clone() }];
        let decision = alter_configs(&cluster.image, &empty, SuperUsers::NotEmpty);
        assert_eq!((&decision.reply[0].1, decision.records.len()), (&Err(AlterConfigError::LastSuperUser), 0));
    }
    let (outcome, changes) = replaced(&mut cluster, &with_eve, SuperUsers::NotEmpty);
    assert_eq!((outcome, changes.len(), own(&cluster).contains("eve")), (Ok(()), 2, true));
}
