//! The routes of the schema registry over HTTP: paths, parameters, media types and errors.

mod fields;

use crate::broker::{Client, Running, start, until};
use chronik_api::config::Config;
use chronik_kit::http::{Request, Response};
use chronik_proto_kafka::api::metadata::MetadataRequest;
use serde_json::{Value, json};
use std::io::BufReader;
use std::net::TcpStream;

const VERSIONED: &str = "application/vnd.schemaregistry.v1+json";

pub fn switch_on(config: &mut Config) {
    config.registry.listen = "127.0.0.1:0".parse().ok();
}

pub fn send(broker: &Running, request: Request) -> Response {
    request.send(broker.registry.expect("it is on")).expect("a response")
}

/// The code of an error, which must have the form of the API.
#[track_caller]
pub fn error_code(response: &Response) -> u64 {
    let body: Value = serde_json::from_str(&response.body).unwrap_or_else(|_| panic!("not JSON: {response}"));
    let has_message = body["message"].as_str().is_some_and(|message| !message.is_empty());
    assert!(has_message && body.as_object().is_some_and(|fields| fields.len() == 2), "{response}");
    assert!(body["error_code"].to_string().starts_with(&response.status.to_string()), "{response}");
    body["error_code"].as_u64().expect("a number")
}

struct Registry(Running);

impl Registry {
    async fn start() -> Self {
        Self(start(switch_on).await)
    }

    /// Takes `METHOD PATH`, and null for no body.
    fn send(&self, line: &str, body: &Value) -> Response {
        let request = Request::new(line).headers(&format!("content-type: {VERSIONED}"));
        send(&self.0, if body.is_null() { request } else { request.body(&body.to_string()) })
    }

    #[track_caller]
    fn ask(&self, line: &str, body: &Value) -> Value {
        let response = self.send(line, body);
        assert_eq!(response.status, 200, "{line}: {response}");
        serde_json::from_str(&response.body).expect("JSON")
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.ask(&format!("GET {path}"), &Value::Null)
    }

    #[track_caller]
    fn delete(&self, path: &str) -> Value {
        self.ask(&format!("DELETE {path}"), &Value::Null)
    }

    #[track_caller]
    fn register(&self, subject: &str, schema: &Value) -> Value {
        self.ask(&format!("POST /subjects/{subject}/versions"), schema)["id"].clone()
    }

    #[track_caller]
    fn refusal(&self, line: &str, body: &Value) -> u64 {
        error_code(&self.send(line, body))
    }
}

/// An Avro record with these fields of the type int, which have defaults.
fn record(fields: &[&str]) -> Value {
    let fields: Vec<_> = fields.iter().map(|name| format!(r#"{{"name":"{name}","type":"int","default":0}}"#)).collect();
    json!({ "schema": format!(r#"{{"type":"record","name":"R","fields":[{}]}}"#, fields.join(",")) })
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_are_registered_and_found_by_each_route() {
    let registry = Registry::start().await;
    let (first, mut second) = (record(&["a"]), record(&["a", "b"]));
    (second["metadata"], second["unknown"]) = (json!({"properties": {"owner": "a b&c", "tier": "1"}}), json!([1]));
    let registered = registry.ask("POST /subjects/t-value/versions?unknown=1", &first);
    let guid = registered["guid"].as_str().expect("a guid");
    assert_eq!(
        [&registered["id"], &registered["version"], &registered["schema"]],
        [&json!(1), &json!(1), &first["schema"]]
    );
    assert_eq!(registry.register("t-value", &second), 2);
    assert_eq!(registry.register("a%2Fb+c.proto", &first), 1);
    let outer = r#"{"type":"record","name":"Outer","fields":[{"name":"r","type":"R"}]}"#;
    let references = json!([{"name": "R", "subject": "a/b+c.proto", "version": 1}]);
    assert_eq!(
        registry.register("outer", &json!({"schema": outer, "references": references, "id": -1, "version": 0})),
        3
    );

    for (path, field, expected) in [
        ("/schemas/ids/1", "schema", &first["schema"]),
        ("/schemas/ids/1?subject=&fetchMaxId=true", "maxId", &json!(3)),
        ("/schemas/ids/3?subject=t-value", "references", &references),
        (&format!("/schemas/guids/{guid}"), "schema", &first["schema"]),
        ("/subjects/t-value/versions/1", "guid", &json!(guid)),
        ("/subjects/t-value/versions/latest", "version", &json!(2)),
        ("/subjects/t-value/versions/-1", "subject", &json!("t-value")),
        ("/subjects/t-value/metadata?key=owner&key=tier&value=a+b%26c&value=1", "id", &json!(2)),
    ] {
        assert_eq!(&registry.get(path)[field], expected, "{path}");
    }
    let text: Value = serde_json::from_str(first["schema"].as_str().expect("text")).expect("JSON");
    for (path, expected) in [
        ("/", json!({})),
        ("/schemas/types", json!(["JSON", "PROTOBUF", "AVRO"])),
        ("/contexts", json!(["."])),
        ("/subjects", json!(["a/b+c.proto", "outer", "t-value"])),
        ("//subjects/?offset=1&limit=1", json!(["outer"])),
        ("/subjects?subjectPrefix=t-&limit=-1", json!(["t-value"])),
        ("/subjects/t-value/versions", json!([1, 2])),
        ("/subjects/t-value/versions?offset=1", json!([2])),
        ("/subjects/t-value/versions/1/schema", text.clone()),
        ("/subjects/a%2Fb%2Bc.proto/versions/1/referencedby", json!([3])),
        ("/schemas/ids/1/schema", text),
        ("/schemas/ids/1/subjects", json!(["a/b+c.proto", "t-value"])),
        ("/schemas/ids/2/versions", json!([{"subject": "t-value", "version": 2}])),
    ] {
        assert_eq!(registry.get(path), expected, "{path}");
    }
    let ids = |path| Vec::from_iter(registry.get(path).as_array().expect("a list").iter().map(|it| it["id"].clone()));
    assert_eq!(ids("/schemas"), [1, 3, 1, 2]);
    assert_eq!(ids("/schemas?subjectPrefix=t&latestOnly=true"), [2]);
    let found = registry.ask("POST /subjects/t-value", &first);
    assert_eq!([&found["subject"], &found["version"]], [&json!("t-value"), &json!(1)]);
    // Clients send an answer back as a request.
    assert_eq!(registry.ask("POST /subjects/t-value", &found), found);
    registry.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_are_normalized_serialized_and_checked_on_request() {
    let registry = Registry::start().await;
    let of_json = |text: &str| json!({"schemaType": "JSON", "schema": text});
    let unsorted = of_json(r#"{"type":"string","title":"T"}"#);
    let sorted = registry.ask("POST /subjects/j/versions?normalize=True", &unsorted);
    assert_eq!(sorted["schema"], r#"{"title":"T","type":"string"}"#);
    assert_eq!(registry.ask("POST /subjects/j?normalize=true", &unsorted)["id"], 1);
    assert_eq!(registry.refusal("POST /subjects/j?normalize=False", &unsorted), 40403);

    registry
        .register("p", &json!({"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message M { int32 a = 1; }"}));
    let (text, serialized) = (registry.get("/schemas/ids/2"), registry.get("/schemas/ids/2?format=serialized"));
    assert!(text["schema"].as_str().is_some_and(|text| text.contains("message M")) && text != serialized);
    assert_eq!(registry.get("/subjects/p/versions/1?format=serialized")["schema"], serialized["schema"]);
    assert_eq!(registry.send("GET /schemas/ids/2/schema", &Value::Null).body, text["schema"]);
    assert_eq!(registry.ask("POST /subjects/p", &serialized)["id"], 2);

    registry.register("a", &record(&["a"]));
    let breaking = json!({"schema": r#"{"type":"record","name":"R","fields":[{"name":"needed","type":"int"}]}"#});
    for path in ["versions", "versions/latest", "versions/1"] {
        let line = format!("POST /compatibility/subjects/a/{path}");
        assert_eq!(registry.ask(&line, &record(&["a", "b"])), json!({"is_compatible": true}));
        assert_eq!(registry.ask(&line, &breaking), json!({"is_compatible": false}));
        assert!(registry.ask(&format!("{line}?verbose=true"), &breaking)["messages"].to_string().contains("needed"));
    }
    let refused = registry.send("POST /subjects/a/versions", &breaking);
    assert!(error_code(&refused) == 409 && refused.body.contains("needed"), "{refused}");
    registry.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_are_soft_first() {
    let registry = Registry::start().await;
    for fields in [&["a"][..], &["b"], &["c"]] {
        registry.register("s", &record(fields));
    }
    let refusal = |line: &str| registry.refusal(line, &Value::Null);
    assert_eq!(refusal("DELETE /subjects/s/versions/1?permanent=true"), 40407);
    assert_eq!(registry.delete("/subjects/s/versions/1"), 1);
    assert_eq!([refusal("DELETE /subjects/s/versions/1"), refusal("GET /subjects/s/versions/1")], [40406, 40402]);
    assert_eq!(registry.get("/subjects/s/versions/1?deleted=true")["id"], 1);
    assert_eq!(registry.ask("POST /subjects/s?deleted=true", &record(&["a"]))["version"], 1);
    for (query, versions) in [("", json!([2, 3])), ("deleted=true", json!([1, 2, 3])), ("deletedOnly=true", json!([1]))]
    {
        assert_eq!(registry.get(&format!("/subjects/s/versions?{query}")), versions, "{query}");
    }
    assert_eq!(registry.get("/schemas/ids/1/subjects?deleted=true"), json!(["s"]));
    assert_eq!(registry.get("/schemas?deleted=true&limit=1")[0]["id"], 1);
    assert_eq!(registry.delete("/subjects/s/versions/1?permanent=true"), 1);
    assert_eq!([refusal("GET /schemas/ids/1"), refusal("DELETE /subjects/s?permanent=true")], [40403, 40405]);
    assert_eq!(registry.delete("/subjects/s/versions/latest"), 3);
    assert_eq!(registry.delete("/subjects/s"), json!([2]));
    assert_eq!(refusal("DELETE /subjects/s"), 40404);
    assert_eq!([registry.get("/subjects"), registry.get("/subjects?deleted=true")], [json!([]), json!(["s"])]);
    assert_eq!(registry.delete("/subjects/s?permanent=true"), json!([2, 3]));
    assert_eq!(refusal("GET /subjects/s/versions?deleted=true"), 40401);
    registry.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_and_contexts_have_their_routes() {
    let registry = Registry::start().await;
    let refusal = |line: &str| registry.refusal(line, &Value::Null);
    let (level, mode) = (|name: &str| json!({"compatibilityLevel": name}), |name: &str| json!({"mode": name}));
    assert_eq!([registry.get("/config"), registry.get("/mode")], [level("BACKWARD"), mode("READWRITE")]);
    assert_eq!([refusal("GET /config/s"), refusal("GET /mode/s")], [40408, 40409]);
    for (path, name) in [("/config", "FULL"), ("/config/s", "NONE"), ("/contexts/.c/config", "FORWARD")] {
        let body = json!({"compatibility": name});
        assert_eq!([registry.ask(&format!("PUT {path}"), &body), registry.get(path)], [body, level(name)]);
    }
    assert_eq!(registry.get("/config/:.c:s?defaultToGlobal=true"), level("FORWARD"));
    assert_eq!(registry.delete("/config/s"), level("NONE"));
    assert_eq!(registry.get("/config/s?defaultToGlobal=true"), level("FULL"));
    assert_eq!([registry.delete("/config"), registry.get("/config")], [level("FULL"), level("BACKWARD")]);

    assert_eq!(registry.register("s", &record(&["a"])), 1);
    assert_eq!(registry.ask("POST /contexts/.c/subjects/s/versions", &record(&["b"]))["id"], 1);
    for path in ["/contexts/.c/schemas/ids/1", "/schemas/ids/1?subject=:.c:", "/subjects/%3A.c%3As/versions/1"] {
        assert_eq!(registry.get(path)["schema"], record(&["b"])["schema"], "{path}");
    }
    assert_eq!(registry.get("/contexts/./schemas/ids/1")["schema"], record(&["a"])["schema"]);
    for (path, expected) in [
        ("/contexts", json!([".", ".c"])),
        ("/subjects", json!([":.c:s", "s"])),
        ("/contexts/.c/subjects", json!([":.c:s"])),
        ("/contexts/./subjects", json!(["s"])),
    ] {
        assert_eq!(registry.get(path), expected, "{path}");
    }

    assert_eq!(registry.refusal("PUT /mode/s", &mode("IMPORT")), 42205);
    assert_eq!(registry.ask("PUT /mode/s?force=true", &mode("IMPORT")), mode("IMPORT"));
    let imported = json!({"schema": "\"int\"", "id": 70, "version": 7});
    assert_eq!([registry.register("s", &imported), registry.get("/subjects/s/versions")], [json!(70), json!([1, 7])]);
    assert_eq!(registry.delete("/mode/s"), mode("IMPORT"));
    assert_eq!(registry.ask("PUT /mode", &mode("READONLY")), registry.get("/mode/s?defaultToGlobal=true"));
    assert_eq!(registry.refusal("POST /subjects/new/versions", &record(&[])), 42205);
    registry.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_mistake_gets_an_error_of_the_api_that_names_it() {
    let registry = Registry::start().await;
    registry.register("s", &record(&["a"]));
    assert_eq!(registry.get("/associations/resources/-/t?resourceType=topic"), json!([]));
    const REGISTER: &str = "POST /subjects/s/versions";
    for (line, body, code, part) in [
        ("POST /associations", "{}", 404, "no route"),
        ("GET /subjects/a/b.proto/versions", "", 404, "%2F"),
        ("PUT /subjects/s", "{}", 405, "DELETE and POST"),
        ("GET /subjects/%ff/versions", "", 400, "UTF-8"),
        ("GET /subjects/a%0Ab/versions", "", 42208, "control character"),
        ("GET /subjects/other/versions", "", 40401, "other"),
        ("GET /subjects/s/versions/0", "", 42202, "latest"),
        ("GET /subjects/s/versions/99999999999", "", 42202, "99999999999"),
        ("GET /subjects/s/metadata?key=a", "", 400, "value"),
        ("GET /subjects?limit=all", "", 400, "limit"),
        ("GET /schemas/ids/9", "", 40403, "9"),
        ("GET /schemas/ids/first", "", 40403, "first"),
        (REGISTER, "", 400, "JSON object"),
        (REGISTER, "[]", 400, "JSON object"),
        (REGISTER, r#"{"schema": "#, 400, "not valid JSON"),
        (REGISTER, r#"{"type": "int"}"#, 42201, "as a string"),
        (REGISTER, r#"{"schema": {"type": "int"}}"#, 42201, "as a string"),
        (REGISTER, r#"{"schema": "\"integer\""}"#, 42201, "integer"),
        (REGISTER, r#"{"schema": "{}", "schemaType": "XML"}"#, 42201, "XML"),
        ("PUT /config", r#"{"compatibility": "SIDEWAYS"}"#, 42203, "SIDEWAYS"),
        ("PUT /config", r#"{"compatibility": 1}"#, 422, "FULL"),
        ("PUT /mode", r#"{"mode": "OPEN"}"#, 42204, "OPEN"),
    ] {
        let response = send(&registry.0, Request::new(line).json(body));
        assert!(error_code(&response) == code && response.body.contains(part), "{line} {body}: {response}");
    }
    registry.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_media_types_of_the_api_are_accepted_and_returned() {
    let broker = start(switch_on).await;
    let body = format!("\u{feff}{}\r\n", record(&[]));
    let post = |headers: &str| send(&broker, Request::new("POST /subjects/s/versions").headers(headers).body(&body));
    for kind in [VERSIONED, "application/vnd.schemaregistry+json", "application/json"] {
        let response = post(&format!("content-type: {kind}; charset=UTF-8\naccept: {kind}"));
        assert!(response.status == 200 && response.head.contains(&format!("content-type: {kind}\r")), "{response}");
    }
    assert!(post("content-type: application/json\naccept: */*").head.contains(VERSIONED));
    let form = post("content-type: application/x-www-form-urlencoded");
    assert!(error_code(&form) == 415 && form.body.contains("application/json"), "{form}");
    let chunked = Request::new("PUT /mode").headers("content-type: application/json\ntransfer-encoding: chunked");
    let chunks = "9\r\n{\"mode\": \r\nb\r\n\"READONLY\"}\r\n0\r\n\r\n";
    assert_eq!(send(&broker, chunked.raw_body(chunks)).body, r#"{"mode":"READONLY"}"#);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn web_pages_and_foreign_host_names_are_refused() {
    let broker = start(|config| {
        switch_on(config);
        config.registry.hosts.0.push("Schemas.example.org".into());
        config.kafka.advertise = "broker.example.org".parse().ok();
    })
    .await;
    for (headers, status) in [
        ("host: schemas.example.org:8081", 200),
        ("host: broker.example.org", 200),
        ("host: schema-registry:8081", 200),
        ("host: chronik.apps.svc.cluster.local.", 200),
        ("host: [::1]:8081\nsec-fetch-site: none", 200),
        ("host: other.example.org", 403),
        ("host: localhost.example.org", 403),
        ("origin: http://localhost", 403),
        ("sec-fetch-site: cross-site", 403),
    ] {
        let response = send(&broker, Request::get("/subjects").headers(headers));
        assert!(response.status == status && (status == 200 || error_code(&response) == 403), "{headers}: {response}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_gets_half_of_the_connections_and_open_ones_do_not_delay_the_stop() {
    let broker = start(|config| {
        switch_on(config);
        config.registry.connections = 4;
    })
    .await;
    let address = broker.registry.expect("it is on");
    let connect = || {
        let mut stream = BufReader::new(TcpStream::connect(address).expect("it listens"));
        Request::get("/").send_and_keep_open(&mut stream).map(|_| stream)
    };
    let (first, _second) = (connect().expect("served"), connect().expect("served"));
    assert!(connect().is_err());
    drop(first);
    until("the place is free", async || connect().is_ok()).await;
    broker.stop().await;
    assert!(TcpStream::connect(address).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_write_creates_the_topic() {
    let registry = Registry::start().await;
    let mut client = Client::to(&registry.0).await;
    let mut topics = async || client.ask(MetadataRequest { topics: None, ..Default::default() }).await.topics.len();
    assert_eq!(registry.get("/subjects"), json!([]));
    assert_eq!(registry.refusal("GET /schemas/ids/1", &Value::Null), 40403);
    assert_eq!(topics().await, 0);
    registry.register("s", &record(&[]));
    assert_eq!(topics().await, 1);
    registry.0.stop().await;
}
