//! ACLs, quotas and configurations of groups follow the source if the copier has written them. Each copy is a new process.

use super::extras::with_topic;
use super::*;

#[test]
fn copied_rules_follow_the_source_until_the_switch_and_own_ones_stay() {
    let pair = with_topic(&SUPER_USER, &SUPER_USER);
    let Pair { source, target } = &pair;
    let add = |side: &Side, user: &str| side.run(&format!("acl add --principal {user} --topic t -o read")).ok();
    let remove = |user: &str| source.run(&format!("acl remove --principal {user}")).ok();
    ["leaver", "earlier", "late", "adopted"].iter().for_each(|user| drop(add(source, user)));
    ["own", "earlier", "adopted"].iter().for_each(|user| drop(add(target, user)));
    pair.copy("t").ends(0, "added 2 ACLs");
    ["leaver", "earlier"].iter().for_each(|user| drop(remove(user)));
    pair.mirror("verify").ends(0, "only this cluster has the rule \"ALLOW User:earlier READ");
    pair.copy("t --adopt").ends(0, "removed 1 ACL");
    remove("adopted");
    pair.copy("t").ends(0, "removed 1 ACL");
    let left = ["t User:earlier allow", "t User:late allow", "t User:own allow"];
    assert_eq!(target.acls(), left);
    pair.mirror("switch t --allow-everyone false").ok();
    remove("late");
    pair.copy("t").ends(0, "since a topic has switched");
    assert_eq!(target.acls(), left);
}

#[test]
fn the_last_rule_of_a_topic_stays_if_everyone_could_use_it_afterwards() {
    let open = [&SUPER_USER[..], &["authorization.allow_everyone_if_no_acl_found=true"]].concat();
    let pair = with_topic(&SUPER_USER, &open);
    pair.source.run("acl add --principal ann --topic t -o read").ok();
    pair.copy("t").ok();
    pair.source.run("acl remove --principal ann").ok();
    pair.copy("t").ends(0, "its removal would open a resource");
    assert_eq!(pair.target.acls(), ["t User:ann allow"]);
    pair.target.run("acl add --principal bob --topic t -o read").ok();
    pair.copy("t").ends(0, "removed 1 ACL");
}

#[test]
fn copied_quotas_and_group_settings_follow_the_source_and_own_values_stay() {
    let mut pair = with_topic(&[], &[]);
    let set = |side: &Side, user: &str, value: u32| {
        side.run(&format!("quota set user={user} --produce {value}")).ok();
        side.run(&format!("group configure {user} consumer.session.timeout.ms={value}")).ok();
    };
    let has = |side: &Side, user: &str, value: &str| {
        let quotas = side.run("quota list --json").ok().json();
        let quota = quotas.as_array().expect("a list").iter().find(|it| it["entity"]["user"] == user).cloned();
        [quota.unwrap_or_default().to_string(), side.run(&format!("group configure {user}")).out]
            .map(|it| it.contains(value))
    };
    ["changed", "removed", "own"].iter().for_each(|user| set(&pair.source, user, 50_001));
    pair.copy("t").ok();
    pair.target.restart();
    set(&pair.target, "own", 50_003);
    ["changed", "own"].iter().for_each(|user| set(&pair.source, user, 50_002));
    pair.source.run_all(&["quota remove user=removed", "group configure removed --reset consumer.session.timeout.ms"]);
    assert_eq!(has(&pair.target, "removed", "50001"), [true; 2]);
    pair.copy("t").ok();
    assert_eq!(has(&pair.target, "changed", "50002"), [true; 2]);
    assert_eq!(has(&pair.target, "removed", "50001"), [false; 2]);
    assert_eq!(has(&pair.target, "own", "50003"), [true; 2]);
    let verified = pair.mirror("verify").ends(0, "of user=own is 50003 here, and 50002 at the source");
    verified.ends(0, "of group own is 50003 here, and 50002 at the source");
}
