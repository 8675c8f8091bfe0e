//! What real senders and readers need: signatures, handshakes, and their spellings of JSON.

use super::*;
use crate::registry_routes;
use chronik_api::config::{SignatureScheme, Webhook};
use chronik_core::security::Principal;

const PRICE: &str = r#"{"type":"bytes","logicalType":"decimal","precision":12,"scale":2}"#;

async fn values(client: &mut Client) -> Vec<Vec<u8>> {
    stored(client, "t", 0).await.into_iter().flat_map(|record| record.value).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_signed_request_acts_as_the_user_of_its_webhook() {
    let home = tempfile::tempdir().expect("a directory");
    let secret = home.path().join("secret");
    std::fs::write(&secret, "It's a Secret to Everybody\r\n").expect("written");
    let hook = |user: &str| Webhook {
        name: user.into(),
        topic: "t".into(),
        user: user.into(),
        scheme: Some(SignatureScheme::GitHub),
        secret_file: Some(secret.clone()),
    };
    let (broker, mut client) = with_topic(1, &[], |config| {
        config.http.webhooks = vec![hook("allowed"), hook("denied")];
        config.authorization.enabled = true;
        config.authorization.super_users.0 = vec![Principal::anonymous(), Principal::user("allowed")];
    })
    .await;
    let signature = "x-hub-signature-256: sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
    let post =
        |name: &str, text| send(&broker, Request::new(&format!("POST /webhooks/{name}")).headers(signature).body(text));
    body(&post("allowed", "Hello, World!"), 200);
    assert_refused(&post("allowed", "Hello, World?"), 401, 40101, "its signature is wrong");
    assert_refused(&post("denied", "Hello, World!"), 403, 40301, "lacks a right on topic t");
    assert_refused(&post("other", "Hello, World!"), 404, 404, "http.webhooks");
    std::fs::write(&secret, "").expect("written");
    assert_refused(&post("allowed", "Hello, World!"), 503, 50003, "cannot read the secret");
    assert_eq!(values(&mut client).await, [b"Hello, World!"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_text_for_a_decimal_is_bytes_in_the_v2_format_and_a_number_in_a_webhook() {
    let (broker, mut client) =
        with_topic(1, &[("chronik.value.schema.validation", "full")], registry_routes::switch_on).await;
    let hook = |text| send(&broker, Request::new("POST /topics/t/records?schema=latest&key=a").body(text));
    assert_refused(&hook("1"), 422, 42201, "The schema of the values cannot be used");
    body(&send(&broker, v2("/topics/t", "avro", json!({"value_schema": PRICE, "records": [{"value": "1.5"}]}))), 200);
    let quoted = json!({"value_schema_id": "1", "records": [{"value": 1.5, "partition": "0"}]});
    body(&send(&broker, v2("/topics/t", "avro", format!("\u{feff}{quoted}"))), 200);
    let refers = json!({"schema": "\"int\"", "references": [{"name": "Price", "subject": "t-value", "version": "1"}]});
    body(&registry_routes::send(&broker, Request::new("POST /subjects/other/versions").json(&refers.to_string())), 200);
    assert_eq!(body(&hook("\"1.5\""), 200)["value_schema_id"], 1);
    assert_refused(&hook("\"12,50\""), 422, 42201, "is no decimal");
    assert_eq!(values(&mut client).await, [&b"\0\0\0\0\x011.5"[..], b"\0\0\0\0\x01\0\x96", b"\0\0\0\0\x01\0\x96"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn senders_get_their_handshake_their_parameters_and_a_short_answer() {
    let (broker, mut client) =
        with_topic(1, &[], |config| config.http.ignored_parameters.0.push("bodySHA256".into())).await;
    let allowed = send(&broker, Request::new("OPTIONS /topics/t/records").headers("webhook-request-origin: a.example"));
    assert!(allowed.status == 200 && allowed.to_string().contains("webhook-allowed-origin: a.example"), "{allowed}");
    let post = |headers| send(&broker, Request::new("POST /topics/t/records?bodySHA256=0").headers(headers).body("1"));
    let origins = ["origin: a.example\nce-id: \"a \\\"%C3%A4\"", "origin: https://a.example", "origin: null"];
    assert_eq!(origins.map(|origin| post(origin).status), [200, 403, 403]);
    assert_eq!(stored(&mut client, "t", 0).await[0].headers, [("ce_id".to_owned(), Some("a \"ä".to_owned()))]);
    for header in ["user-agent: Fluent-Bit", "prefer: wait=5, return=minimal"] {
        let many = v2("/topics/t", "json", json!({"records": vec![json!({"value": 1}); 100]})).headers(header);
        assert_eq!(body(&send(&broker, many), 200)["offsets"], json!([]));
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_that_strict_parsers_refuse_is_read_as_base64() {
    let (broker, _client) = with_topic(1, &[], |_| {}).await;
    let sent = [
        r#"["\ud83d"]"#,
        r#""\ude00\ud83d""#,
        "[1e999]",
        r#"{"\u0000a" :1}"#,
        r#"["\ud83d\ude00\\ud83d","\u0000",1e308]"#,
    ];
    for text in sent {
        body(&send(&broker, Request::new("POST /topics/t/records").body(text)), 200);
    }
    let page = body(&send(&broker, Request::get("/topics/t/records")), 200);
    let is_base64 =
        page["records"].as_array().expect("a list").iter().map(|record| record["value_encoding"] == "base64");
    assert_eq!(Vec::from_iter(is_base64), [true, true, true, true, false]);

    let long = "c".repeat(15_000);
    let two_cursors =
        Request::get(&format!("/topics/t/records?from={long}")).headers(&format!("last-event-id: {long}"));
    assert_refused(&send(&broker, two_cursors), 400, 40001, "is not a cursor");
    broker.stop().await;
}
