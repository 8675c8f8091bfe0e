//! Reading records and topics over HTTP. Kafka clients write them.

mod polls;
mod streams;

use crate::broker::{Client, NAMED_PRODUCE, Running, batch, produce_to, sealed, send_http, start};
use bytes::Bytes;
use chronik_api::config::Config;
use chronik_kit::http::Request;
use chronik_proto_kafka::api::{create_partitions, delete_records, delete_topics};
use serde_json::{Value, json};

fn with_http(config: &mut Config) {
    config.http.listen = Some(config.kafka.listen.clone());
    config.groups.initial_rebalance_delay_ms.0 = 0;
}

/// A broker with the topic `t`.
async fn broker_with(partitions: i32) -> (Running, Client) {
    let broker = start(with_http).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", partitions, &[]).await;
    (broker, client)
}

async fn get(broker: &Running, path: &str) -> (u16, Value) {
    let response = send_http(broker.http.expect("it is on"), Request::get(path)).await.expect("a response");
    (response.status, serde_json::from_str(&response.body).unwrap_or_else(|why| panic!("{why}: {response}")))
}

/// A page of the topic `t`.
async fn page(broker: &Running, query: &str) -> Value {
    let (status, page) = get(broker, &format!("/topics/t/records?{query}")).await;
    assert_eq!(status, 200, "{query}: {page}");
    page
}

/// The parameter that continues after a page.
fn after(page: &Value) -> String {
    format!("from={}", page["cursor"].as_str().expect("a cursor"))
}

/// One field of each record.
fn all(page: &Value, field: &str) -> Value {
    page["records"].as_array().expect("a list").iter().map(|record| record[field].clone()).collect()
}

async fn write(client: &mut Client, partition: i32, values: &[&str]) {
    assert_eq!(try_write(client, partition, sealed(batch(values))).await, 0);
}

async fn try_write(client: &mut Client, partition: i32, batch: Bytes) -> i16 {
    let mut request = produce_to("t", -1, batch);
    request.topic_data[0].partition_data[0].index = partition;
    client.ask_in(NAMED_PRODUCE, request).await.responses[0].partition_responses[0].error_code
}

async fn grow(client: &mut Client, count: i32) {
    let topics = vec![create_partitions::CreatePartitionsTopic { name: "t".into(), count, assignments: None }];
    let request = create_partitions::CreatePartitionsRequest { topics, timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(request).await.results[0].error_code, 0);
}

async fn delete_topic(client: &mut Client) {
    let request =
        delete_topics::DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask_in(5, request).await.responses[0].error_code, 0);
}

async fn delete_before(client: &mut Client, partition_index: i32, offset: i64) {
    let partitions = vec![delete_records::DeleteRecordsPartition { partition_index, offset }];
    let topics = vec![delete_records::DeleteRecordsTopic { name: "t".into(), partitions }];
    let request = delete_records::DeleteRecordsRequest { topics, timeout_ms: 10_000 };
    assert_eq!(client.ask(request).await.topics[0].partitions[0].error_code, 0);
}

#[tokio::test]
async fn topics_partitions_and_offsets_have_the_format_of_v2() {
    let (broker, mut client) = broker_with(2).await;
    client.create_topic("a", 1, &[("retention.ms", "123456")]).await;
    write(&mut client, 0, &["1", "2", "3"]).await;
    delete_before(&mut client, 0, 1).await;
    let partition = |index: i32| json!({"partition": index, "leader": 1, "replicas": [{"broker": 1, "leader": true, "in_sync": true}]});
    assert_eq!(get(&broker, "/topics").await, (200, json!(["a", "t"])));
    let (_, topic) = get(&broker, "/topics/a").await;
    assert_eq!(
        (&topic["name"], &topic["configs"]["retention.ms"], &topic["partitions"]),
        (&json!("a"), &json!("123456"), &json!([partition(0)]))
    );
    assert_eq!(get(&broker, "/topics/t/partitions").await, (200, json!([partition(0), partition(1)])));
    assert_eq!(get(&broker, "/topics/t/partitions/1").await, (200, partition(1)));
    assert_eq!(
        get(&broker, "/topics/t/partitions/0/offsets").await,
        (200, json!({"beginning_offset": 1, "end_offset": 3}))
    );
    for (path, code, word) in [
        ("/topics/none/records", 40401, "none"),
        ("/topics/none", 40401, "none"),
        ("/topics/t/partitions/2/offsets", 40402, "0 to 1"),
        ("/topics/t/partitions/x", 40402, "0 to 1"),
        ("/topics/t/records?partition=1-2", 40402, "0 to 1"),
        ("/topics/t/records?offset=0", 40001, "from"),
        ("/consumers/group/instances/a/records", 404, "GET /topics/TOPIC/records"),
    ] {
        let (status, refusal) = get(&broker, path).await;
        assert_eq!(
            (status, &refusal["error_code"]),
            (code.to_string()[..3].parse().expect("a status"), &json!(code)),
            "{path}"
        );
        assert!(refusal["message"].to_string().contains(word), "{path}: {refusal}");
    }
    assert_eq!(get(&broker, "/topics").await.1, json!(["a", "t"]), "no route creates a topic");
}
