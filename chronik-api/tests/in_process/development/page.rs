//! Changes by the page.

use super::{AS_JSON, commit, committed, config, http_with, join, values};
use crate::broker::{Client, Running, try_run_with};
use crate::group_test::GROUP;
use chronik_api::cluster::StartOptions;
use chronik_api::config::{Config, SaslMechanism};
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

fn delete_orders() -> Value {
    json!({"change": "delete_topic", "topic": "orders"})
}

#[tokio::test]
async fn the_page_changes_topics_records_and_groups() {
    let broker = with_page(true, |_| {}).await;
    let mut client = Client::to(&broker).await;
    let create = json!({"change": "create_topic", "topic": "new", "partitions": 1, "compact": true});
    assert_eq!(change(&broker, create.clone()).await, (200, json!({"done": "Topic new was created."})));
    assert_eq!(change(&broker, create).await.0, 409);
    assert_eq!(change(&broker, json!({"change": "write_record", "topic": "new", "value": "no key"})).await.0, 409);
    for topic in ["new", "orders", "orders"] {
        let record = json!({"change": "write_record", "topic": topic, "partition": 0, "key": "k", "value": "ä"});
        assert_eq!(change(&broker, record).await.0, 200);
    }
    assert_eq!(values(&mut client, "new").await, ["ä"]);

    let member = join(&mut client).await;
    commit(&mut client, &member, 1).await;
    let reset = |to| change(&broker, json!({"change": "reset_group", "group": GROUP, "to": to}));
    let (status, why) = reset("end").await;
    assert!(status == 409 && why.to_string().contains("stop its consumers"), "{why}");
    client
        .ask_in(0, LeaveGroupRequest { group_id: GROUP.into(), member_id: member.member_id, members: Vec::new() })
        .await;
    for (to, offset) in [("end", 2), ("start", 0)] {
        assert_eq!((reset(to).await.0, committed(&mut client).await), (200, offset));
    }
    assert_eq!(change(&broker, delete_orders()).await.0, 200);
    assert_eq!(ErrorCode(client.fetch("orders", 0, 0).await.error_code), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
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
        assert_eq!(change_with(&broker, &headers, delete_orders()).await.0, status, "{headers}");
    }
    assert!(values(&mut Client::to(&broker).await, "orders").await.is_empty(), "the topic is still there");
    broker.stop().await;
}

#[tokio::test]
async fn the_page_of_any_other_broker_is_read_only() {
    let with_login = |config: &mut Config| config.kafka.sasl.mechanisms.0 = vec![SaslMechanism::ScramSha512];
    for broker in [with_page(false, |_| {}).await, with_page(true, with_login).await] {
        assert_eq!(change(&broker, delete_orders()).await.0, 405);
        let (_, state) = http_with(broker.admin.expect("it has one"), "GET /page/state", AS_JSON, "").await;
        assert_eq!(state["changes"], false);
        broker.stop().await;
    }
}
