//! Tests of the broker for tests and laptops, with brokers in this process.

mod addresses;
mod copies;
mod faults;
mod first_batches;
mod guards;
mod page;
mod queues;
mod sequences;
mod topics;

use crate::broker::{Client, Running, send_http, try_run_with};
use chronik_api::config::{Config, Durability, Engine, Millis};
use chronik_api::faults::Options;
use chronik_core::batch::{Records, batches};
use chronik_core::payload::Payload;
use chronik_kit::http::Request;
use chronik_node::cluster::StartOptions;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::join_group::JoinGroupResponse;
use serde_json::Value;
use std::net::SocketAddr;

const AS_JSON: &str = "host: localhost\r\ncontent-type: application/json\r\n";

/// A broker in memory with the topic `orders`, which has two partitions.
fn config() -> Config {
    let mut config = Config::default();
    config.kafka.listen.port = 0;
    config.admin.enabled = false;
    config.storage.engine = Engine::Memory;
    config.topics.durability = Durability::Replicated;
    config.topics.create.0.push("orders:2".parse().expect("valid"));
    config.groups.initial_rebalance_delay_ms = Millis(0);
    config.groups.offsets_partitions = 2;
    config
}

fn with_faults(options: Options) -> StartOptions {
    StartOptions { faults: Some(options), ..StartOptions::default() }
}

async fn for_tests() -> Running {
    try_run_with(config(), with_faults(Options::default())).await.expect("it starts")
}

/// Sends `METHOD PATH` with these header lines. Returns the status and the body, or 0 if there is no response.
async fn http_with(address: SocketAddr, request: &str, headers: &str, body: &str) -> (u16, Value) {
    match send_http(address, Request::new(request).without_default_host().headers(headers).body(body)).await {
        Ok(answer) => (answer.status, serde_json::from_str(&answer.body).unwrap_or_else(|_| answer.body.into())),
        Err(why) if why.kind() == std::io::ErrorKind::UnexpectedEof => (0, Value::Null),
        Err(why) => panic!("{request}: {why}"),
    }
}

/// Sends a request that must succeed.
async fn http(address: SocketAddr, request: &str, body: Value) -> Value {
    let (status, answer) = http_with(address, request, AS_JSON, &body.to_string()).await;
    assert!((200..300).contains(&status), "{request} {body}: {status} {answer}");
    answer
}

/// The values in partition 0 of a topic.
async fn values(client: &mut Client, topic: &str) -> Vec<String> {
    let fetched = client.fetch(topic, 0, 0).await;
    assert_eq!(ErrorCode(fetched.error_code), ErrorCode::NONE);
    let mut values = Vec::new();
    for batch in batches(&Payload::from(fetched.records.unwrap_or_default().to_bytes())) {
        let batch = batch.expect("a batch");
        let records = Records::new(&batch.records).map(|record| record.expect("a record"));
        values.extend(records.map(|record| String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned()));
    }
    values
}

async fn write(client: &mut Client, values: &[&str]) -> ErrorCode {
    ErrorCode(client.produce("orders", -1, crate::broker::sealed(crate::broker::batch(values))).await.error_code)
}

/// Joins the group of `group_test` as its only member, and completes the rebalance.
async fn join(client: &mut Client) -> JoinGroupResponse {
    crate::group_test::find(client, 0, &[crate::group_test::GROUP]).await;
    loop {
        // This version needs no second request for the member id.
        let joined = client.ask_in(3, crate::group_test::join("")).await;
        if ErrorCode(joined.error_code) != ErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
            assert_eq!((joined.error_code, joined.members.len()), (0, 1));
            let sync = crate::group_test::sync(&joined.member_id, joined.generation_id, &[]);
            assert_eq!(client.ask(sync).await.error_code, 0);
            return joined;
        }
    }
}

/// Commits an offset for partition 0 of `orders`.
async fn commit(client: &mut Client, member: &JoinGroupResponse, offset: i64) -> ErrorCode {
    let request =
        crate::group_test::commit_of(crate::group_test::GROUP, &member.member_id, member.generation_id, offset);
    ErrorCode(client.ask_in(crate::group_test::NAMED_COMMIT, request).await.topics[0].partitions[0].error_code)
}

/// The offset that the group has committed for partition 0 of `orders`.
async fn committed(client: &mut Client) -> i64 {
    use chronik_proto_kafka::api::offset_fetch::OffsetFetchRequest;
    let request = OffsetFetchRequest { group_id: crate::group_test::GROUP.into(), ..Default::default() };
    client.ask_in(7, request).await.topics[0].partitions[0].committed_offset
}
