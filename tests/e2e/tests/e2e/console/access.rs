//! Schemas, ACLs, users and quotas. The steps in Chromium are in `clients/node/browser_access.js`.

use super::{ADMIN, Site, Visitor, WAIT};
use chronik_client::Role;
use chronik_e2e::client::is_missing;
use chronik_proto_kafka::api::create_acls::{AclCreation, CreateAclsRequest};
use serde_json::{Value, json};

/// The status and the text of a change that must fail.
pub(super) fn refusal(visitor: &Visitor, change: &Value) -> (u16, String) {
    let answer = visitor.post("change", change);
    let body: Value = serde_json::from_str(&answer.body).expect("JSON");
    (answer.status, body["error"].as_str().unwrap_or_else(|| panic!("{change} has succeeded")).to_owned())
}

pub(super) fn warnings(visitor: &Visitor, mut change: Value) -> String {
    change["preview"] = true.into();
    visitor.change(&change)["warnings"].to_string()
}

fn allow(site: &Site, words: &str) -> Value {
    let words = format!("acl add --json {words}");
    serde_json::from_str(&site.admin(&Vec::from_iter(words.split(' ')))).expect("JSON")
}

/// Waits for the event of a change.
fn event(site: &Site, api: &str, action: &str) -> Value {
    WAIT.until("the event is written", || {
        site.audit().into_iter().rfind(|it| it["api"] == api && it["action"] == action)
    })
}

#[test]
fn exactly_the_chosen_rules_are_removed_after_a_warning() {
    let site = Site::start(&[]);
    site.add_user("ann");
    let own = allow(&site, "--principal ann --cluster -o alter");
    let chosen = allow(&site, "--principal bob --topic * -o read");
    for similar in ["--topic * -o read --deny", "--topic * -o all", "--topic a -o read", "--topic * -o read --host ::1"]
    {
        allow(&site, &format!("--principal bob {similar}"));
    }
    let (ann, listed) = (site.log_in("ann"), || site.admin(&["acl", "list", "--json"]));
    let mut expected: Vec<Value> = serde_json::from_str(&listed()).expect("a list");
    expected.retain(|rule| *rule != chosen[0]);
    let removal = |rules: &Value| json!({ "change": "remove_acls", "rules": rules });
    assert_eq!(warnings(&ann, removal(&chosen)), "[]");
    ann.change(&removal(&chosen));
    assert_eq!(serde_json::from_str::<Vec<Value>>(&listed()).expect("a list"), expected);
    assert_eq!(ann.data("acls")["entries"].as_array().map(Vec::len), Some(5));
    assert_eq!(ann.data("acls?name=other")["total"], 3, "those for all topics");
    assert_eq!(ann.data("acls?name=User:ann")["entries"], own);
    for (api, action) in [("POST /page/change", "remove_acls"), ("DeleteAcls", "delete_acl")] {
        let event = event(&site, api, action);
        let found = json!([event["principal"], event["listener"], event["target"], event["result"]]);
        assert_eq!(found, json!(["User:ann", "console", "ALLOW User:bob READ on TOPIC LITERAL * from *", "done"]));
    }

    let denial = |host| json!({ "change": "add_acls", "principal": "*", "resources": [{ "resource": "cluster" }], "operations": ["all"], "deny": true, "host": host });
    assert!(warnings(&ann, removal(&own)).contains("lock yourself out"));
    assert!(warnings(&ann, denial("127.0.0.0/8")).contains("lock yourself out"));
    assert!(!warnings(&ann, denial("10.0.0.0/8")).contains("lock yourself out"));
    assert!(!warnings(&site.log_in(ADMIN), denial("*")).contains("lock yourself out"));
    assert_eq!(refusal(&ann, &removal(&json!([]))).0, 400);
    ann.change(&removal(&own));
    let (status, why) = refusal(&ann, &denial("*"));
    assert!(status == 403 && why.contains("lacks the right Alter on the cluster"), "{why}");
}

#[test]
fn a_name_of_single_sign_on_is_not_taken_for_a_type_of_principal() {
    let site = Site::start(&[]);
    let run = |words: &str| site.command(ADMIN, &Vec::from_iter(words.split(' ')), "");
    for words in [
        "acl add --principal sso:ann --topic a -o read --deny",
        "acl add --principal bob --token-owner sso:ann -o create-tokens",
        "broker configure super.users=User:admin;sso:ann",
    ] {
        let refused = run(words);
        assert!(!refused.ok && refused.stderr.contains("write User:sso:ann"), "{words}: {}", refused.stderr);
    }
    let working = allow(&site, "--principal User:sso:ann --topic a -o read");

    // Kafka's tools can store such a rule.
    let rule = AclCreation {
        resource_type: 2,
        resource_name: "a".into(),
        resource_pattern_type: 3,
        principal: "sso:ann".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    let request = CreateAclsRequest { creations: vec![rule] };
    site.client(ADMIN).call(Role::Controller, &request, |_| Ok(())).expect("an answer");
    let printed = |words| serde_json::from_str::<Value>(&run(words).stdout).expect("JSON");
    let stored = printed("acl list --json --principal sso:ann");
    assert_eq!(stored[0]["principal"], "sso:ann");
    assert_eq!(printed("acl remove --json --principal sso:ann"), stored);
    assert_eq!(printed("acl list --json"), working);
}

#[test]
fn the_first_and_the_last_rule_of_an_open_resource_have_warnings() {
    let site = Site::start(&["authorization.allow_everyone_if_no_acl_found=true"]);
    site.add_user("ann");
    let ann = site.log_in("ann");
    let addition = |resource, name| json!({ "change": "add_acls", "principal": "admin", "resources": [{ "resource": resource, "name": name }], "operations": ["describe"] });
    assert!(warnings(&ann, addition("cluster", "")).contains("lock yourself out"));
    assert!(warnings(&ann, addition("topic", "a-b")).contains("first rule for topic a-b"));
    let rules = allow(&site, "--principal ann --topic a- --prefixed -o read");
    assert!(!warnings(&ann, addition("topic", "a-b")).contains("first rule"));
    assert!(warnings(&ann, json!({ "change": "remove_acls", "rules": rules })).contains("all users may do everything"));
}

#[test]
fn a_password_is_set_only_as_asked_and_is_in_no_log() {
    // This hides no change on the console.
    let site = Site::start(&["audit.except_users=User:admin"]);
    let admin = site.log_in(ADMIN);
    let change = |kind, user, password: &str| json!({ "change": kind, "user": user, "password": password });
    let (first, second) = ("first-secret", "second-secret");
    assert_eq!(refusal(&admin, &change("set_password", "ann", first)).0, 409);
    assert_eq!(refusal(&admin, &change("create_user", "ann", "")).0, 409);
    admin.change(&change("create_user", "ann", first));
    assert!(refusal(&admin, &change("create_user", "ann", second)).1.contains("exists already"));
    let ann = site.visitor().log_in("ann", first);
    assert_eq!(refusal(&ann, &change("set_password", ADMIN, second)).0, 403);
    admin.change(&change("set_password", "ann", second));
    assert_eq!(ann.get("state").status, 401);
    let ann = site.visitor().log_in("ann", second);
    admin.change(&json!({ "change": "end_sessions", "user": "ann" }));
    assert_eq!(ann.get("state").status, 401);

    let deletion = |typed| json!({ "change": "delete_user", "user": "ann", "typed_name": typed });
    assert_eq!(refusal(&admin, &deletion("an")).0, 400);
    assert!(site.admin(&["user", "list"]).contains("ann"));
    admin.change(&deletion("ann"));
    assert!(!site.admin(&["user", "list"]).contains("ann"));
    assert_eq!(event(&site, "RevokeUsers", "delete_user")["target"], "User:ann");
    assert!(!format!("{:?} {}", site.audit(), site.log(1)).contains("-secret"));
}

#[test]
fn only_who_may_configure_the_cluster_creates_and_sees_super_users() {
    let site = Site::start(&[]);
    site.add_user("ann");
    allow(&site, "--principal ann --cluster -o alter");
    let ann = site.log_in("ann");
    let creation = json!({ "change": "create_user", "user": "root", "password": "p", "is_super": true });
    assert!(refusal(&ann, &creation).1.contains("lacks the right AlterConfigs"));
    let users = ann.data("users").to_string();
    assert!(!users.contains("root") && !users.contains("is_super"), "{users}");
    allow(&site, "--principal ann --cluster -o alter-configs");
    ann.change(&creation);
    assert_eq!(ann.data("users?name=roo")["entries"][0]["is_super"], true);
}

#[test]
#[ignore = "run by tests/run"]
fn changes_reach_the_controller_and_the_registry_from_every_node() {
    let site = Site::cluster(&[]);
    let admin = site.log_in(ADMIN);
    for node in 1..=3 {
        let (here, other, user) = (admin.at(node), admin.at(node % 3 + 1), format!("user{node}"));
        here.change(&json!({ "change": "create_user", "user": user, "password": "p", "is_super": node == 2 }));
        let resources = json!([{ "resource": "topic", "name": user }]);
        here.change(&json!({ "change": "add_acls", "principal": user, "resources": resources, "producer": true }));
        assert_eq!(other.data(&format!("acls?name=User:{user}"))["total"], 3);
        here.change(&json!({ "change": "set_quotas", "who": [format!("user={user}")], "quotas": { "producer_byte_rate": "1MiB" } }));
        assert_eq!(here.data(&format!("quotas?name={user}"))["total"], 1);
        let person = site.visitor().at(node).log_in(&user, "p");
        person.change(&json!({ "change": "register_schema", "subject": format!("{user}-key"), "format": "avro", "text": "\"int\"" }));
        let is_own = |it: &Value| {
            it["resource_type"] == "Subject" && it["operation"] == "Write" && it["principal"] == format!("User:{user}")
        };
        let event = WAIT.until("the registry records the person", || site.audit().into_iter().find(is_own));
        assert_eq!(event["listener"], "console");
        assert!(
            here.change(&json!({ "change": "end_sessions", "user": user }))["done"].to_string().contains("1 session")
        );
    }
}

fn browse(scenario: &str) {
    if !is_missing("browser") {
        let site = Site::start(&[]);
        site.add_user("ann");
        site.browse("browser_access.js", scenario);
    }
}

#[test]
#[ignore = "run by tests/run"]
fn rules_are_added_and_removed_in_the_browser() {
    browse("acls");
}

#[test]
#[ignore = "run by tests/run"]
fn users_are_changed_in_the_browser() {
    browse("users");
}

#[test]
#[ignore = "run by tests/run"]
fn quotas_are_changed_in_the_browser() {
    browse("quotas");
}

#[test]
#[ignore = "run by tests/run"]
fn schemas_are_registered_and_compared_in_the_browser() {
    browse("schemas");
}

#[test]
#[ignore = "run by tests/run"]
fn each_view_and_dialog_of_access_is_usable_on_every_screen() {
    for screen in ["light", "dark", "phone"] {
        browse(screen);
    }
}
