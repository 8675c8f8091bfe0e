//! The page's data on schemas: decoded records, subjects, and the validation of a topic.

use super::*;
use chronik_api::config::Principals;
use chronik_core::security::Principal;
use serde_json::{Value, json};

const PAYMENT: &str = r#"{"type":"record","name":"Payment","fields":[{"name":"cents","type":"long"}]}"#;
const WITH_STATE: &str = r#"{"type":"record","name":"Payment","fields":[{"name":"cents","type":"long"},
    {"name":"state","type":{"type":"enum","name":"State","symbols":["OPEN","REFUNDED"]},"default":"OPEN"}]}"#;

/// The status and the body, for a browser that has the key if there is one.
async fn get(broker: &Running, path: &str, header: &str) -> (u16, Value) {
    let key = broker.page_key.as_ref().map(|key| key.replace("#key=", "x-chronik-key: "));
    let headers: Vec<&str> = key.as_deref().into_iter().chain([header]).filter(|line| !line.is_empty()).collect();
    let request = chronik_kit::http::Request::get(&format!("/page/{path}")).headers(&headers.join("\n"));
    let answer = send_http(broker.admin.expect("it has one"), request).await.expect("an answer");
    (answer.head[9..12].parse().expect("a status"), serde_json::from_str(&answer.body).unwrap_or_default())
}

/// Repeats the request while the registry does not answer within the page's short timeout.
async fn data(broker: &Running, path: &str) -> Value {
    let mut answer = (0, Value::Null);
    until("the registry answers", async || {
        answer = get(broker, path, "").await;
        let mut notes = answer.1["missing"].as_array().into_iter().flatten();
        answer.0 != 503 && notes.all(|note| note.to_string().contains("was searched as bytes"))
    })
    .await;
    assert_eq!(answer.0, 200, "{path}: {}", answer.1);
    answer.1
}

#[tokio::test]
async fn records_are_decoded_and_searched_and_failures_keep_their_bytes() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let old = register(&broker, "a-value", "AVRO", PAYMENT).await;
    register(&broker, "t-value", "AVRO", PAYMENT).await;
    let (_, new) = register_with_guid(&broker, "t-value", "AVRO", WITH_STATE).await;
    let greatest = framed(old, &[0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]);
    let values =
        [greatest, framed(new, &[2, 2]), framed(new, &[2, 8]), framed(SchemaId::Number(9), &[]), b"plain".to_vec()];
    assert_stored(&client.produce("t", -1, sealed(of_values(&values))).await, 0);

    let shown = data(&broker, "records?name=t").await;
    let value = |offset: usize| &shown["records"][values.len() - 1 - offset]["value"];
    assert_eq!(value(0)["text"], r#"{"cents":9223372036854775807}"#);
    assert_eq!(value(0)["schema"], json!({ "id": "1", "subject": "t-value", "version": 1 }));
    assert_eq!(value(1)["schema"], json!({ "id": new.to_string(), "subject": "t-value", "version": 2 }));
    assert!(value(2)["undecoded"].as_str().is_some_and(|why| why.contains("field state")), "{}", value(2));
    assert_eq!(value(3)["hex"], "0000000009");
    assert!(value(3)["undecoded"].as_str().is_some_and(|why| why.contains("schema 9")), "{}", value(3));
    assert_eq!(value(4), &json!({ "text": "plain", "bytes": 5 }));
    // The symbol is only in the schema.
    let found = data(&broker, "records?name=t&text=refunded").await;
    assert_eq!((found["records"].as_array().map(Vec::len), &found["records"][0]["offset"]), (Some(1), &json!(1)));
    let by_field = data(&broker, "records?name=t&where=value.state%3DREFUNDED").await;
    assert_eq!(found["records"][0]["value"]["marks"], json!([[20, 28]]));
    // The highlight of a field includes its quotes.
    let mut expected = found["records"].clone();
    expected[0]["value"]["marks"] = json!([[19, 29]]);
    assert_eq!(by_field["records"], expected);
    assert!(by_field["missing"].to_string().contains("A value was searched as bytes"), "{by_field}");

    assert_eq!(data(&broker, "topic?name=t").await["validation"], Value::Null);
    client.create_topic("checked", 1, &[(VALUES, "full"), (MODE, "count")]).await;
    client.produce("checked", -1, sealed(batch(&["plain"]))).await;
    until("the page has the topic", async || get(&broker, "topic?name=checked", "").await.0 == 200).await;
    let value = json!({ "level": "full", "subject": "checked-value", "by_type": false });
    let expected =
        json!({ "key": null, "value": value, "only_counts": true, "valid": 0, "invalid": 1, "unchecked": 0 });
    assert_eq!(data(&broker, "topic?name=checked").await["validation"], expected);
    broker.stop().await;
}

#[tokio::test]
async fn decimals_are_compared_as_numbers() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;
    let id = register(&broker, "t-value", "AVRO", decimal).await;
    // 9.50 and 10.00.
    let values = [framed(id, &950_i16.to_be_bytes()), framed(id, &1_000_i16.to_be_bytes())];
    assert_stored(&client.produce("t", -1, sealed(of_values(&values))).await, 0);
    for (condition, text) in [("value.%3D9.5", "9.50"), ("value.%3D10", "10.00"), ("value.%3E9.5", "10.00")] {
        let found = data(&broker, &format!("records?name=t&where={condition}")).await;
        let texts = found["records"].as_array().into_iter().flatten().map(|record| &record["value"]["text"]);
        assert_eq!(texts.collect::<Vec<_>>(), [text], "{condition}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn subjects_have_their_versions_and_the_version_before() {
    let broker = start(with_registry).await;
    Client::to(&broker).await.create_topic("t", 1, &[]).await;
    ask(&broker, no_compatibility("t-value")).await;
    for (subject, schema) in [("t-value", PAYMENT), ("t-value", WITH_STATE), ("t-value", ORDER), (":.team:a/b", ORDER)]
    {
        register(&broker, subject, "AVRO", schema).await;
    }
    ask(&broker, Request::DeleteVersion { subject: "t-value".into(), version: 3, permanent: false }).await;
    let mut subjects = data(&broker, "subjects").await["subjects"].as_array().cloned().expect("a list");
    subjects.sort_by_key(Value::to_string);
    let expected = [
        json!({ "subject": ":.team:a/b", "topic": null, "format": "AVRO", "version": 1, "id": 1 }),
        json!({ "subject": "t-value", "topic": "t", "format": "AVRO", "version": 2, "id": 2 }),
    ];
    assert_eq!(subjects, expected);
    let latest = data(&broker, "subject?name=t-value").await;
    assert_eq!(
        [&latest["versions"], &latest["deleted"], &latest["compatibility"]],
        [&json!([1, 2, 3]), &json!([3]), &json!("NONE")]
    );
    assert_eq!((&latest["shown"]["version"], &latest["previous"]["text"]), (&json!(2), &json!(PAYMENT)));
    assert_eq!(data(&broker, "subject?name=t-value&version=3").await["previous"]["version"], 2);
    assert_eq!(data(&broker, "subject?name=:.team:a%2Fb").await["previous"], Value::Null);
    for (path, status) in
        [("subject?name=none", 404), ("subject?name=t-value&version=4", 404), ("subject?name=t-value&version=x", 422)]
    {
        assert_eq!(get(&broker, path, "").await.0, status, "{path}");
    }
    assert_eq!(get(&broker, "subjects", "origin: http://other.example").await.0, 403);
    broker.stop().await;
}

#[tokio::test]
async fn without_a_registry_the_page_says_how_to_turn_it_on() {
    let broker = start(|config| (config.admin.enabled, config.admin.listen.port) = (true, 0)).await;
    let shown = data(&broker, "subjects").await;
    assert!(shown["off"].as_str().is_some_and(|why| why.contains("registry.listen")), "{shown}");
    broker.stop().await;
}

#[tokio::test]
async fn with_authorization_schemas_need_the_token() {
    const TOKEN: &str = "a-token-of-some-length";
    let home = tempfile::tempdir().expect("a directory");
    std::fs::write(home.path().join("token"), TOKEN).expect("written");
    for (token_file, expected) in [(None, 403), (Some(home.path().join("token")), 200)] {
        let mut broker = start(|config| {
            with_registry(config);
            (config.authorization.enabled, config.admin.token_file) = (true, token_file);
            config.authorization.super_users = Principals(vec![Principal::anonymous()]);
        })
        .await;
        register(&broker, "t-value", "AVRO", PAYMENT).await;
        // The requests go without the key.
        broker.page_key = None;
        for path in ["subjects", "subject?name=t-value"] {
            let (status, shown) = get(&broker, path, &format!("authorization: Bearer {TOKEN}")).await;
            assert_eq!((status, shown.to_string().contains("t-value")), (expected, expected == 200), "{path}: {shown}");
        }
        broker.stop().await;
    }
}

#[tokio::test]
async fn records_are_decoded_in_the_context_of_a_topic_that_validates_nothing() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("named", 1, &[("confluent.schema.validation.context.name", ".shop")]).await;
    client.create_topic("plain", 1, &[]).await;
    let id = register(&broker, "named-value", "AVRO", &PAYMENT.replace("cents", "degrees")).await;
    for topic in ["named", "plain"] {
        assert_eq!(register(&broker, &format!(":.shop:{topic}-value"), "AVRO", PAYMENT).await, id);
        assert_stored(&client.produce(topic, -1, sealed(of_values(&[framed(id, &[84])]))).await, 0);
    }
    for topic in ["named", "plain"] {
        let shown = data(&broker, &format!("records?name={topic}")).await;
        assert!(shown["records"][0]["value"]["text"].as_str().is_some_and(|text| text.contains("cents")), "{shown}");
    }
    broker.stop().await;
}
