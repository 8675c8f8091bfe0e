//! The table of routes and rights. [`super::rights`] tries it, and checks that it is complete.

use super::WAIT;
use super::records::position;
use super::rights::Console::{Changes, Previews, Shows};
use super::rights::{Case, Row};
use serde_json::{Value, json};

const TOPIC: &str = "topic create {topic} --config retention.ms=987654321";
const RECORD: &str = "produce {topic} <<< a-secret";
const LETTER: &str =
    "produce {topic} -H __dlq.errors.topic={topic} -H __dlq.errors.partition=0 -H __dlq.errors.offset=0 <<< a-secret";
const SEND_AGAIN: &str = "consume {topic} --until-offset 1 --json | produce {topic} --input json --timestamp now";
const GROUP: &str = "group reset-offsets {group} --topic {topic} --to-start";
const DELETED: &str = "topic delete {topic}";
const SCHEMA: &str = "schema register {topic}-value - <<< \"long\"";
const RULE: &str = "acl add --principal {user} --topic {topic} --operation read";
const USER: &str = "user create {user} --new-password-file {home}/password --iterations 4096";
const QUOTA: &str = "quota set user={user} --produce 1MiB";

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    // What comes from the samples.
    Row { rights: &["describe topic"], prepare: &[TOPIC],
        console: Shows("state", "/topics", "{topic}"), command: "topic list", prints: "{topic}" },
    Row { rights: &["describe topic"], prepare: &[TOPIC, DELETED],
        console: Shows("state", "/deleted", "{topic}"), command: "topic list --deleted", prints: "{topic}" },
    Row { rights: &["describe group"], prepare: &[TOPIC, GROUP],
        console: Shows("state", "/groups", "{group}"), command: "group list", prints: "{group}" },
    Row { rights: &["alter cluster"], prepare: &[],
        console: Shows("state", "/nodes/0/state", ""), command: "cluster status --json", prints: "nodes" },
    Row { rights: &["alter cluster"], prepare: &[],
        console: Shows("state", "/acks", ""), command: "cluster status --json", prints: "problems" },
    Row { rights: &["describe topic"], prepare: &[TOPIC, RECORD],
        console: Shows("topic?name={topic}", "/partitions/0/end", "1"), command: "topic list {topic}", prints: "{topic}" },
    Row { rights: &["describe topic", "describe cluster"], prepare: &[TOPIC, RECORD],
        console: Shows("topic?name={topic}", "/summary/bytes", ""), command: "topic list {topic} --sizes", prints: "{topic}" },
    Row { rights: &["describe topic", "describe-configs topic"], prepare: &[TOPIC],
        console: Shows("topic?name={topic}", "", "987654321"), command: "topic describe {topic} --json", prints: "987654321" },
    Row { rights: &["describe topic", "describe group"], prepare: &[TOPIC, GROUP],
        console: Shows("topic?name={topic}", "/groups", "{group}"), command: "group describe {group}", prints: "{topic}" },
    Row { rights: &["describe group"], prepare: &[TOPIC, GROUP],
        console: Shows("group?name={group}", "/state", "Empty"), command: "group describe {group}", prints: "Empty" },
    Row { rights: &["describe topic", "describe group"], prepare: &[TOPIC, RECORD, GROUP],
        console: Shows("group?name={group}", "/lag", "1"), command: "group describe {group}", prints: "lag: 1" },
    Row { rights: &["describe cluster"], prepare: &[],
        console: Shows("clients", "/rows", ""), command: "client list", prints: "" },

    // Records.
    Row { rights: &["read topic"], prepare: &[TOPIC, RECORD],
        console: Shows("records?name={topic}", "", "a-secret"), command: "consume {topic} --from-beginning -e", prints: "a-secret" },
    Row { rights: &["read topic"], prepare: &[TOPIC, RECORD],
        console: Shows("download?name={topic}&offsets=0", "", "a-secret"), command: "consume {topic} -o 0 -e --json", prints: "a-secret" },
    Row { rights: &["write topic"], prepare: &[TOPIC],
        console: Changes("write_record", |case| json!({ "topic": case.topic, "line": r#"{"value":"a"}"# })), command: RECORD, prints: "" },
    Row { rights: &["read topic", "write topic"], prepare: &[TOPIC, RECORD],
        console: Changes("send_record", sending), command: SEND_AGAIN, prints: "" },
    Row { rights: &["read topic", "write topic"], prepare: &[TOPIC, RECORD, LETTER],
        console: Changes("return_letter", returning), command: SEND_AGAIN, prints: "" },
    Row { rights: &["read topic"], prepare: &[TOPIC, RECORD, LETTER],
        console: Previews("return_letter", returning), command: "consume {topic} --until-offset 2", prints: "a-secret" },

    // Changes of topics and groups.
    Row { rights: &["create topic"], prepare: &[],
        console: Changes("create_topic", |case| json!({ "topic": case.topic, "partitions": 1 })), command: "topic create {topic}", prints: "" },
    Row { rights: &["alter topic"], prepare: &[TOPIC],
        console: Changes("add_partitions", |case| json!({ "topic": case.topic, "total": 2 })),
        command: "topic add-partitions {topic} --total 2", prints: "" },
    Row { rights: &["alter-configs topic"], prepare: &[TOPIC],
        console: Changes("configure_topic", larger_records), command: "topic configure {topic} max.message.bytes=2000000", prints: "" },
    Row { rights: &["alter-configs topic"], prepare: &[TOPIC],
        console: Previews("configure_topic", larger_records), command: "topic configure {topic} max.message.bytes=2000000 --dry-run", prints: "" },
    Row { rights: &["delete topic"], prepare: &[TOPIC],
        console: Changes("delete_topic", deletion), command: DELETED, prints: "" },
    Row { rights: &["describe topic"], prepare: &[TOPIC],
        console: Previews("delete_topic", |case| json!({ "topic": case.topic })), command: "topic delete {topic} --dry-run", prints: "{topic} with " },
    Row { rights: &["create topic", "delete topic"], prepare: &[TOPIC, DELETED],
        console: Changes("restore_topic", restoration), command: "topic restore {topic}", prints: "" },
    Row { rights: &["create topic", "delete topic"], prepare: &[TOPIC, DELETED],
        console: Previews("restore_topic", restoration), command: "topic restore {topic} --dry-run", prints: "" },
    Row { rights: &["read group", "read topic"], prepare: &[TOPIC, RECORD, GROUP],
        console: Changes("reset_group", reset), command: "group reset-offsets {group} --topic {topic} --to-end", prints: "" },
    Row { rights: &["describe group", "read topic"], prepare: &[TOPIC, RECORD, GROUP],
        console: Previews("reset_group", to_end), command: "group reset-offsets {group} --topic {topic} --to-end --dry-run", prints: "" },

    // Schemas, ACLs, users and quotas.
    Row { rights: &["describe topic"], prepare: &[SCHEMA],
        console: Shows("subjects", "/subjects", "{topic}"), command: "schema list", prints: "{topic}" },
    Row { rights: &["describe topic"], prepare: &[SCHEMA],
        console: Shows("subject?name={topic}-value", "/shown/text", "long"), command: "schema get {topic}-value", prints: "long" },
    Row { rights: &["write topic"], prepare: &[],
        console: Changes("register_schema", schema), command: SCHEMA, prints: "" },
    Row { rights: &["describe topic"], prepare: &[],
        console: Previews("register_schema", schema), command: "schema check {topic}-value - <<< \"long\"", prints: "" },
    Row { rights: &["describe cluster"], prepare: &[RULE],
        console: Shows("acls", "/entries", "{user}"), command: "acl list", prints: "{user}" },
    Row { rights: &["alter cluster"], prepare: &[],
        console: Changes("add_acls", new_rule), command: RULE, prints: "" },
    Row { rights: &["alter cluster"], prepare: &[],
        console: Previews("add_acls", new_rule), command: RULE, prints: "" },
    Row { rights: &["alter cluster"], prepare: &[RULE],
        console: Changes("remove_acls", present_rule), command: "acl remove --principal {user}", prints: "" },
    Row { rights: &["alter cluster"], prepare: &[RULE],
        console: Previews("remove_acls", present_rule), command: "acl remove --principal {user}", prints: "" },
    Row { rights: &["describe cluster"], prepare: &[],
        console: Shows("users", "/entries", "admin"), command: "user list", prints: "admin" },
    Row { rights: &["alter cluster"], prepare: &[],
        console: Changes("create_user", with_password), command: USER, prints: "" },
    Row { rights: &["alter cluster"], prepare: &[],
        console: Previews("create_user", user), command: USER, prints: "" },
    Row { rights: &["alter cluster"], prepare: &[USER],
        console: Changes("set_password", with_password), command: USER, prints: "" },
    Row { rights: &["alter cluster"], prepare: &[USER],
        console: Changes("delete_user", |case| json!({ "user": case.user, "typed_name": case.user })), command: "user delete {user}", prints: "" },
    Row { rights: &["alter cluster"], prepare: &[USER],
        console: Previews("delete_user", user), command: "user delete {user}", prints: "" },
    Row { rights: &["alter cluster"], prepare: &[USER],
        console: Changes("demote_user", user), command: "user demote {user}", prints: "" },
    Row { rights: &["alter cluster"], prepare: &[USER],
        console: Previews("demote_user", user), command: "user demote {user}", prints: "" },
    Row { rights: &["alter cluster"], prepare: &[],
        console: Changes("end_sessions", user), command: "user logout {user}", prints: "" },
    Row { rights: &["describe-configs cluster"], prepare: &[QUOTA],
        console: Shows("quotas", "/entries", "{user}"), command: "quota list", prints: "{user}" },
    Row { rights: &["alter-configs cluster"], prepare: &[],
        console: Changes("set_quotas", |case| json!({ "who": [format!("user={}", case.user)], "quotas": { "producer_byte_rate": "1MiB" } })),
        command: QUOTA, prints: "" },
    Row { rights: &["alter-configs cluster"], prepare: &[],
        console: Previews("set_quotas", |case| json!({ "who": [format!("user={}", case.user)], "quotas": { "producer_byte_rate": "1MiB" } })),
        command: QUOTA, prints: "" },
    Row { rights: &["alter-configs cluster"], prepare: &[QUOTA],
        console: Changes("remove_quotas", |case| json!({ "who": [format!("user={}", case.user)] })), command: "quota remove user={user}", prints: "" },
];

fn schema(case: &Case) -> Value {
    json!({ "subject": format!("{}-value", case.topic), "format": "avro", "text": "\"long\"" })
}

fn new_rule(case: &Case) -> Value {
    json!({ "principal": case.user, "resources": [{ "resource": "topic", "name": case.topic }], "operations": ["read"] })
}

fn present_rule(case: &Case) -> Value {
    json!({ "rules": case.admin.data(&format!("acls?name=User:{}", case.user))["entries"] })
}

fn user(case: &Case) -> Value {
    json!({ "user": case.user })
}

fn with_password(case: &Case) -> Value {
    json!({ "user": case.user, "password": "another" })
}

fn sending(case: &Case) -> Value {
    json!({ "record": position(&case.admin, &case.topic, 0), "topic": case.topic })
}

fn returning(case: &Case) -> Value {
    json!({ "letter": position(&case.admin, &case.topic, 1), "topic": case.topic, "is_original": true })
}

fn larger_records(case: &Case) -> Value {
    json!({ "topic": case.topic, "set": ["max.message.bytes=2000000"] })
}

fn deletion(case: &Case) -> Value {
    let plan = case.admin.change(&json!({ "change": "delete_topic", "preview": true, "topic": case.topic }));
    json!({ "topic": case.topic, "id": plan["id"], "typed_name": case.topic })
}

fn restoration(case: &Case) -> Value {
    let find = || case.admin.data("state")["deleted"].as_array()?.iter().find(|it| it["topic"] == case.topic).cloned();
    json!({ "topic": case.topic, "id": WAIT.until("the topic is listed as deleted", find)["id"] })
}

fn to_end(case: &Case) -> Value {
    json!({ "group": case.group, "topics": [case.topic], "to": "end" })
}

fn reset(case: &Case) -> Value {
    let plan =
        case.admin.change(&json!({ "change": "reset_group", "preview": true, "group": case.group, "to": "end" }));
    json!({ "group": case.group, "plan": plan["plan"] })
}
