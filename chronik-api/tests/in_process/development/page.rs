//! Changes by the page.

use super::{AS_JSON, commit, committed, config, faults, http_with, join, values, with_faults};
use crate::broker::{Client, Running, try_run_with};
use crate::group_test::GROUP;
use chronik_api::config::{Config, SaslMechanism};
use chronik_node::cluster::StartOptions;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::leave_group::LeaveGroupRequest;
use serde_json::{Value, json};

async fn with_page(development: bool, adjust: fn(&mut Config)) -> Running {
    let mut config = config();
    (config.admin.enabled, config.admin.listen.port) = (true, 0);
    adjust(&mut config);
    try_run_with(config, StartOptions { development, ..StartOptions::default() }).await.expect("it starts")
}

fn key(broker: &Running) -> String {
    let key = broker.page_key.as_ref().and_then(|key| key.strip_prefix("#key="));
    key.map(|key| format!("x-chronik-key: {key}\r\n")).unwrap_or_default()
}

async fn change_with(broker: &Running, headers: &str, change: Value) -> (u16, Value) {
    http_with(broker.admin.expect("it has one"), "POST /page/change", headers, &change.to_string()).await
}

async fn change(broker: &Running, change: Value) -> (u16, Value) {
    change_with(broker, &format!("{AS_JSON}{}", key(broker)), change).await
}

/// It has no id if the broker offers no changes.
async fn delete_orders(broker: &Running) -> Value {
    let (_, plan) = change(broker, json!({"change": "delete_topic", "preview": true, "topic": "orders"})).await;
    json!({"change": "delete_topic", "topic": "orders", "id": plan["id"], "typed_name": "orders"})
}

#[tokio::test]
async fn the_page_changes_topics_records_and_groups() {
    let broker = with_page(true, |_| {}).await;
    let mut client = Client::to(&broker).await;
    let create =
        json!({"change": "create_topic", "topic": "new", "partitions": 1, "configs": ["cleanup.policy=compact"]});
    assert_eq!(change(&broker, create.clone()).await, (200, json!({"done": "Topic new was created."})));
    assert_eq!(change(&broker, create).await.0, 409);
    let without_key = json!({"change": "write_record", "topic": "new", "line": r#"{"value":"no key"}"#});
    assert_eq!(change(&broker, without_key).await.0, 400);
    for topic in ["new", "orders", "orders"] {
        let line = r#"{"key":"k","value":"ä"}"#;
        let record = json!({"change": "write_record", "topic": topic, "partition": 0, "line": line});
        assert_eq!(change(&broker, record).await.0, 200);
    }
    assert_eq!(values(&mut client, "new").await, ["ä"]);

    let member = join(&mut client).await;
    commit(&mut client, &member, 1).await;
    let preview = |to| change(&broker, json!({"change": "reset_group", "preview": true, "group": GROUP, "to": to}));
    let (status, why) = preview("end").await;
    assert!(status == 409 && why.to_string().contains("stop its consumers"), "{why}");
    client
        .ask_in(0, LeaveGroupRequest { group_id: GROUP.into(), member_id: member.member_id, members: Vec::new() })
        .await;
    for (to, offset) in [("end", 2), ("start", 0)] {
        let reset = json!({"change": "reset_group", "group": GROUP, "plan": preview(to).await.1["plan"]});
        assert_eq!((change(&broker, reset).await.0, committed(&mut client).await), (200, offset));
    }
    assert_eq!(change(&broker, delete_orders(&broker).await).await.0, 200);
    assert_eq!(ErrorCode(client.fetch("orders", 0, 0).await.error_code), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    broker.stop().await;
}

#[tokio::test]
async fn a_change_without_a_sure_answer_is_sent_once_and_has_an_unknown_result() {
    let mut config = config();
    (config.admin.enabled, config.admin.listen.port) = (true, 0);
    let broker = try_run_with(config, with_faults(Default::default())).await.expect("it starts");
    let create = |topic| json!({"change": "create_topic", "topic": topic});
    let configure = json!({"change": "configure_topic", "topic": "orders", "set": ["segment.ms=1d"]});
    // Other clients repeat a request after each of these faults.
    for (mut fault, request) in [
        (json!({"api": "CreateTopics", "lose": "response"}), create("new")),
        (json!({"api": "CreateTopics", "error": "REQUEST_TIMED_OUT"}), create("other")),
        (json!({"api": "IncrementalAlterConfigs", "lose": "request"}), configure),
        (json!({"api": "DeleteTopics", "lose": "response"}), delete_orders(&broker).await),
    ] {
        fault["times"] = 5.into();
        faults::add(&broker, fault.clone()).await;
        let (status, why) = change(&broker, request).await;
        assert!(status == 504 && why.to_string().contains("result is not known"), "{fault}: {status} {why}");
        assert_eq!(faults::hits(&broker).await, [1], "{fault}");
    }
    // What only reads is still repeated.
    faults::add(&broker, json!({"api": "Metadata", "lose": "response"})).await;
    assert_eq!(change(&broker, create("third")).await.0, 200);
    assert_eq!(faults::hits(&broker).await, [1]);
    broker.stop().await;
}

#[tokio::test]
async fn the_page_registers_schemas_but_has_no_acls_users_or_quotas() {
    let broker = with_page(true, |config| config.registry.listen = "127.0.0.1:0".parse().ok()).await;
    let schema = |text| json!({"change": "register_schema", "subject": "orders-value", "format": "avro", "text": text});
    assert_eq!(change_with(&broker, AS_JSON, schema("\"int\"")).await.0, 403, "without the link's key");
    assert_eq!(change(&broker, schema("\"int\"")).await.1["data"]["version"], 1);
    let (status, why) = change(&broker, schema("\"string\"")).await;
    assert!(status == 409 && why.to_string().contains("incompatible"), "{why}");
    for refused in [
        json!({"change": "add_acls", "principal": "a", "resources": [{"resource": "cluster"}], "operations": ["all"]}),
        json!({"change": "remove_acls", "rules": []}),
        json!({"change": "create_user", "user": "a", "password": "p"}),
        json!({"change": "create_user", "user": "a", "preview": true}),
        json!({"change": "set_password", "user": "a", "password": "p"}),
        json!({"change": "delete_user", "user": "a", "typed_name": "a"}),
        json!({"change": "end_sessions", "user": "a"}),
        json!({"change": "set_quotas", "who": ["user"], "quotas": {"producer_byte_rate": "1MiB"}}),
        json!({"change": "remove_quotas", "who": ["user"]}),
    ] {
        assert_eq!(change(&broker, refused.clone()).await.0, 403, "{refused}");
    }
    for list in ["acls", "users", "quotas"] {
        let (admin, headers) = (broker.admin.expect("it has one"), format!("{AS_JSON}{}", key(&broker)));
        assert_eq!(http_with(admin, &format!("GET /page/{list}"), &headers, "").await.0, 404, "{list}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn other_sites_and_proxies_change_nothing() {
    let broker = with_page(true, |_| {}).await;
    let key = key(&broker);
    for (headers, status) in [
        (AS_JSON.to_owned(), 403),
        (format!("{AS_JSON}{key}origin: http://other.example\r\n"), 403),
        (format!("{AS_JSON}{key}x-forwarded-for: 192.0.2.1\r\n"), 403),
        (format!("host: rebound.example\r\ncontent-type: application/json\r\n{key}"), 403),
        (format!("host: localhost\r\ncontent-type: text/plain\r\n{key}"), 415),
    ] {
        assert_eq!(change_with(&broker, &headers, delete_orders(&broker).await).await.0, status, "{headers}");
    }
    assert!(values(&mut Client::to(&broker).await, "orders").await.is_empty(), "the topic is still there");
    broker.stop().await;
}

#[tokio::test]
async fn the_page_of_any_other_broker_is_read_only() {
    let with_login = |config: &mut Config| config.kafka.sasl.mechanisms.0 = vec![SaslMechanism::ScramSha512];
    for broker in [with_page(false, |_| {}).await, with_page(true, with_login).await] {
        assert_eq!(change(&broker, delete_orders(&broker).await).await.0, 405);
        let (_, state) = http_with(broker.admin.expect("it has one"), "GET /page/state", AS_JSON, "").await;
        assert_eq!(state["changes"], false);
        broker.stop().await;
    }
}
