//! Records with schemas, and topics that validate them.

use super::*;
use crate::registry_routes;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"note","type":["null","string"]}]}"#;
const SOLD: &str = r#"syntax = "proto3"; message Sold { int64 count = 1; }"#;
const PRICED: &str = r#"{"type":"object","properties":{"price":{"type":"number"}}}"#;

#[tokio::test(flavor = "multi_thread")]
async fn json_is_encoded_with_the_schema_of_the_request() {
    let (broker, mut client) = with_topic(1, &[], registry_routes::switch_on).await;
    for (id, (format, schema, value, payload)) in (1u8..).zip([
        ("avro", ORDER, json!({"note": {"string": "a"}}), &b"\x02\x02a"[..]),
        ("protobuf", SOLD, json!({"count": 3}), b"\0\x08\x03"),
        ("jsonschema", PRICED, json!({"price": 1.5}), br#"{"price":1.5}"#),
    ]) {
        client.create_topic(format, 1, &[("chronik.value.schema.validation", "full")]).await;
        let path = format!("/topics/{format}");
        let records = json!([{"value": value, "headers": [{"key": "__value_schema_id", "value": "AAAAAGM="}]}]);
        for (field, named) in
            [("value_schema", json!(schema)), ("value_schema", json!(schema)), ("value_schema_id", json!(id))]
        {
            let answer = body(&send(&broker, v2(&path, format, json!({"records": records, field: named}))), 200);
            assert_eq!([&answer["key_schema_id"], &answer["value_schema_id"]], [&Value::Null, &json!(id)]);
        }
        let found = stored(&mut client, format, 0).await.into_iter().map(|record| (record.value, record.headers.len()));
        assert_eq!(Vec::from_iter(found), vec![(Some([&[0, 0, 0, 0, id], payload].concat()), 0); 3], "{format}");
        let versions = registry_routes::send(&broker, Request::get(&format!("/subjects/{format}-value/versions")));
        assert_eq!(versions.body, "[1]");
    }
    let tombstone = json!({"key_schema": "\"int\"", "records": [{"key": 1, "value": null}]});
    assert_eq!(body(&send(&broker, v2("/topics/t", "avro", tombstone)), 200)["key_schema_id"], 4);

    let valid = json!({"value": {"note": null}});
    for (sent, part) in [
        (
            json!({"value_schema_id": 1, "records": [valid, {"value": {"note": 1}}]}),
            "index 1: its value does not match schema 1",
        ),
        (
            json!({"value_schema_id": 1, "records": [valid, {"key": 1, "value": null}]}),
            "Add key_schema_id or key_schema",
        ),
        (json!({"value_schema_id": 99, "records": [valid]}), "The schema of the values cannot be used"),
        (json!({"value_schema_id": 2, "records": [valid]}), "the media type of the request is for"),
        (json!({"value_schema": "{", "records": [valid]}), "The schema of the values cannot be used"),
    ] {
        assert_refused(&send(&broker, v2("/topics/t", "avro", sent)), 422, 42201, part);
    }
    let found = stored(&mut client, "t", 0).await.into_iter().map(|record| (record.key, record.value));
    assert_eq!(Vec::from_iter(found), [(Some(vec![0, 0, 0, 0, 4, 2]), None)]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn defaults_of_a_schema_cannot_grow_a_request_without_limit() {
    let (broker, mut client) = with_topic(1, &[], |config| {
        registry_routes::switch_on(config);
        config.http.body_bytes = chronik_api::config::ByteSize::mib(1);
    })
    .await;
    let field = json!({"name": "a", "type": "string", "default": "x".repeat(100_000)});
    let schema = json!({"type": "record", "name": "R", "fields": [field]}).to_string();
    let request =
        |count| v2("/topics/t", "avro", json!({"value_schema": schema, "records": vec![json!({"value": {}}); count]}));
    assert_refused(&send(&broker, request(1_000)), 413, 41301, "index 10: the encoded records up to it exceed");
    body(&send(&broker, request(10)), 200);
    assert_eq!(stored(&mut client, "t", 0).await.len(), 10);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_its_leader_refuses_makes_the_request_fail_with_the_result_of_each_record() {
    let (broker, mut client) =
        with_topic(2, &[("chronik.value.schema.validation", "full")], registry_routes::switch_on).await;
    let first = json!({"value_schema": "\"int\"", "records": [{"value": 1, "partition": 1}]});
    body(&send(&broker, v2("/topics/t", "avro", first)), 200);
    let valid = |partition| json!({"value": "AAAAAAEC", "partition": partition});
    let records = json!([valid(0), valid(1), {"value": "bm8=", "partition": 1}]);
    let response = send(&broker, v2("/topics/t", "binary", json!({ "records": records })));
    assert_refused(&response, 422, 42201, "the record with index 2");
    let answer = body(&response, 422);
    assert_eq!(column(&answer, "result"), json!(["stored", "refused", "refused"]));
    assert_eq!(
        [column(&answer, "offset"), column(&answer, "error_code")],
        [json!([0, null, null]), json!([null, 42201, 42201])]
    );

    let again = body(&send(&broker, v2("/topics/t", "binary", json!({"records": [valid(0), valid(1)]}))), 200);
    assert_eq!(column(&again, "offset"), json!([1, 1]));
    assert_eq!([stored(&mut client, "t", 0).await.len(), stored(&mut client, "t", 1).await.len()], [2, 2]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_registry_the_error_names_its_key() {
    let (broker, _) = with_topic(1, &[], |_| {}).await;
    let sent = json!({"value_schema": "\"int\"", "records": [{"value": 1}]});
    assert_refused(&send(&broker, v2("/topics/t", "avro", sent)), 422, 42201, "registry.listen");
    broker.stop().await;
}
