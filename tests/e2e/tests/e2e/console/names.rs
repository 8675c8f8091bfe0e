//! Typed names, and what the lists of ACLs, users and quotas find.

use super::access::{refusal, warnings};
use super::{ADMIN, Site};
use serde_json::{Value, json};

fn field(list: &Value, name: &str) -> Vec<String> {
    list["entries"].as_array().expect("a list").iter().map(|it| it[name].as_str().unwrap_or_default().into()).collect()
}

#[test]
fn no_typed_name_becomes_another_one_or_a_rule_without_effect() {
    let site = Site::start(&[]);
    site.add_user("bob");
    let admin = site.log_in(ADMIN);
    for user in ["bob ", "ops;User:eve", "*", "ANONYMOUS", "User:eve", "sso:ann"] {
        let create = json!({ "change": "create_user", "user": user, "password": "a password", "is_super": true });
        assert_eq!(refusal(&admin, &create).0, 400, "{user}");
    }
    let rule = |principal: &str, topic: &str| {
        let resources = json!([{ "resource": "topic", "name": topic }]);
        json!({ "change": "add_acls", "principal": principal, "resources": resources, "operations": ["read"] })
    };
    assert!(refusal(&admin, &rule("bob", "a, b")).1.contains("would match no topic"));
    admin.change(&rule("bob ", "pay-new "));
    admin.change(&rule("*", "news"));
    admin.change(&rule("bobby", "other"));
    let of_bob = admin.data("acls?name=User:bob");
    assert_eq!([field(&of_bob, "principal"), field(&of_bob, "name")], [["User:*", "User:bob"], ["news", "pay-new"]]);
    assert_eq!(field(&admin.data("acls?name=PAY"), "name"), ["pay-new"]);
    assert_eq!(field(&admin.data("users?name=BO"), "user"), ["bob"]);
    let remove = json!({ "change": "remove_acls", "rules": [of_bob["entries"][1]] });
    assert_eq!(
        [(); 2].map(|()| admin.change(&remove)["done"].clone()),
        ["Removed 1 rule.", "The rule was already gone."]
    );

    let quota = |who: &str| json!({ "change": "set_quotas", "who": [who], "quotas": { "producer_byte_rate": "1MiB" }, "is_new": true });
    assert!(warnings(&admin, quota("user=bop")).contains("There is no user bop"));
    admin.change(&quota("user=User:bob "));
    assert_eq!(admin.data("quotas")["entries"][0]["entity"], json!({ "user": "bob" }));
    assert!(refusal(&admin, &quota("user=bob")).1.contains("has quotas already"));

    let schema = json!({ "change": "register_schema", "subject": "shop-value ", "format": "AVRO", "text": "\"int\"" });
    assert_eq!(admin.change(&schema)["data"]["subject"], "shop-value");

    let bob = site.log_in("bob");
    admin.change(&json!({ "change": "end_sessions", "user": "User:bob" }));
    assert_eq!(bob.get("state").status, 401);
}

#[test]
fn a_super_user_is_listed_without_a_password_and_can_be_demoted() {
    let site = Site::start(&[]);
    site.admin(&["broker", "configure", &format!("super.users=User:{ADMIN};User:gone")]);
    let admin = site.log_in(ADMIN);
    assert_eq!(
        admin.data("users?name=gone")["entries"],
        json!([{ "user": "gone", "mechanisms": [], "is_super": true }])
    );
    admin.change(&json!({ "change": "demote_user", "user": "gone" }));
    assert_eq!(admin.data("users?name=gone")["total"], 0);
    assert!(refusal(&admin, &json!({ "change": "demote_user", "user": ADMIN })).1.contains("the last super user"));
}
