//! Which requests mean the same schema: texts, references, metadata, rules and imports.

use super::*;

const SIZE: &str = r#"{"type":"enum","name":"Size","symbols":["S"]}"#;
const FILE: &str =
    "syntax = \"proto3\";\n// A comment.\nmessage M { map<string, int32> a = 1; optional string b = 2; }";

fn text(format: &str, text: &str) -> Value {
    json!({"schemaType": format, "schema": text})
}

fn properties(json: Value, properties: Value) -> Value {
    with(json, "metadata", json!({ "properties": properties }))
}

#[tokio::test]
async fn texts_that_are_printed_alike_have_one_id_and_normalize_joins_more() {
    let (broker, mut registry) = Registry::start().await;
    registry.configure("", json!({"compatibility": "NONE"})).await;
    let first = registry.json(register("a", text("AVRO", r#"{ "type": "string" }"#))).await;
    // The output of `printf '"string"' | md5sum`.
    assert_eq!(
        (&first["schema"], &first["guid"]),
        (&json!("\"string\""), &json!("095d71cf-1255-6b9d-5e33-0ad575b3df5d"))
    );
    assert_eq!(registry.id_and_version(register("b", text("", "\"string\""))).await, Ok((1, 1)));

    let [sorted, unsorted] =
        [r#"{"title":"t","type":"object"}"#, r#"{"type":"object", "title":"t"}"#].map(|it| text("JSON", it));
    assert_eq!(registry.id_and_version(register("j", unsorted)).await, Ok((2, 1)));
    assert_eq!(registry.id_and_version(find("j", sorted.clone())).await, Err(code::SCHEMA_NOT_FOUND));
    registry.configure("j", json!({"normalize": true})).await;
    assert_eq!(registry.id_and_version(register("j", sorted)).await, Ok((2, 1)));

    assert_eq!(registry.id_and_version(register("p", text("PROTOBUF", FILE))).await, Ok((3, 1)));
    let serialized = registry.json(Request::ById { id: 3, subject: "p".into(), serialized: true, max_id: true }).await;
    let descriptor = text("PROTOBUF", serialized["schema"].as_str().filter(|it| !it.contains(' ')).expect("base64"));
    assert_eq!(registry.id_and_version(find("p", descriptor.clone())).await, Ok((3, 1)));
    assert_eq!(
        (registry.id_and_version(register("q", descriptor)).await, &serialized["maxId"]),
        (Ok((3, 1)), &json!(3))
    );
    broker.stop().await;
}

#[tokio::test]
async fn references_are_resolved_in_their_context_and_may_be_written_inline() {
    let (broker, mut registry) = Registry::start().await;
    let referring = |subject: &str, version| {
        with(record(&["size:Size"]), "references", json!([{"name": "Size", "subject": subject, "version": version}]))
    };
    registry.json(register(":.c:size", text("AVRO", SIZE))).await;
    registry.json(register(":.c:json", text("JSON", "{}"))).await;
    for (subject, schema, why) in [
        ("a", referring("size", 1), "version 1 of subject 'size' does not exist"),
        (":.c:a", referring("size", 2), "version 2 of subject ':.c:size'"),
        (":.c:a", referring("size", 0), "a version from 1"),
        (":.c:a", referring("json", 1), "schemaType JSON"),
        (":.c:a", record(&["size:Size"]), "Size"),
    ] {
        let refusal = registry.refusal(register(subject, schema)).await;
        assert!(refusal.error_code == code::INVALID_SCHEMA && refusal.message.contains(why), "{refusal}");
    }
    let registered = registry.json(register(":.c:a", referring("size", LATEST))).await;
    assert_eq!((&registered["id"], &registered["references"]), (&json!(3), &referring("size", 1)["references"]));
    let inline = format!(r#"{{"type":"record","name":"R","fields":[{{"name":"size","type":{SIZE}}}]}}"#);
    for same in [referring(":.c:size", 1), text("AVRO", &inline)] {
        assert_eq!(registry.id_and_version(find(":.c:a", same)).await, Ok((3, 1)));
    }
    let by = Request::ReferencedBy { subject: ":.c:size".into(), version: 1, page: Page::default() };
    assert_eq!(registry.json(by).await, json!([3]));
    assert_eq!(registry.refusal(delete(":.c:size", false)).await.error_code, code::STILL_REFERENCED);
    broker.stop().await;
}

#[tokio::test]
async fn metadata_and_rules_are_inherited_and_merged_and_old_producers_add_no_versions() {
    let (broker, mut registry) = Registry::start().await;
    let (old, new, rules) = (record(&[]), record(&["a:int=0"]), json!({"domainRules": [{"name": "r", "type": "CEL"}]}));
    let owned = |json: &Value, owner: &str| properties(json.clone(), json!({ "owner": owner }));
    registry.json(register("a", with(owned(&old, "ann"), "ruleSet", rules.clone()))).await;
    let second = registry.json(register("a", new.clone())).await;
    assert_eq!((&second["metadata"]["properties"], &second["ruleSet"]), (&json!({"owner": "ann"}), &rules));
    let third = registry.json(register("a", owned(&json!({}), "bob"))).await;
    assert_eq!((&third["id"], &third["schema"], &third["ruleSet"]), (&json!(3), &second["schema"], &rules));
    assert_ne!(third["guid"], second["guid"]);

    for (schema, id_and_version) in [(old.clone(), (1, 1)), (new.clone(), (3, 3)), (owned(&new, "ann"), (2, 2))] {
        assert_eq!(registry.id_and_version(register("a", schema.clone())).await, Ok(id_and_version));
        assert_eq!(registry.id_and_version(find("a", schema)).await, Ok(id_and_version));
    }
    assert_eq!(registry.id_and_version(find("a", owned(&new, "eve"))).await, Err(code::SCHEMA_NOT_FOUND));
    for (owner, id_and_version) in [("ann", Ok((2, 2))), ("eve", Err(code::SCHEMA_NOT_FOUND))] {
        let properties = vec![("owner".into(), owner.into())];
        assert_eq!(
            registry
                .id_and_version(Request::WithMetadata {
                    subject: "a".into(),
                    properties,
                    deleted: false,
                    serialized: false
                })
                .await,
            id_and_version
        );
    }

    let (defaults, overrides) =
        (json!({"properties": {"owner": "nobody", "tier": 1}}), json!({"properties": {"checked": true}}));
    registry.configure("", json!({"defaultMetadata": defaults, "overrideMetadata": overrides})).await;
    assert_eq!(registry.id_and_version(find("a", new.clone())).await, Ok((3, 3)));
    let merged = registry.json(register("a", new.clone())).await;
    assert_eq!(merged["metadata"]["properties"], json!({"owner": "bob", "tier": "1", "checked": "true"}));
    assert_eq!(registry.id_and_version(register("a", new)).await, Ok((4, 4)));
    broker.stop().await;
}

#[tokio::test]
async fn imported_schemas_keep_their_texts_and_guids_and_are_found_by_their_meaning() {
    let (broker, mut registry) = Registry::start().await;
    const GUID: &str = "00000000-0000-0000-0000-000000000007";
    let at = |json: Value, id: i32, version: i32| with(with(json, "id", id.into()), "version", version.into());
    let imported = with(at(text("PROTOBUF", FILE), 70, 5), "guid", GUID.into());
    assert_eq!(registry.id_and_version(register("p", imported.clone())).await, Err(code::NOT_PERMITTED));
    registry.json(set_mode("", "IMPORT")).await;
    assert_eq!(registry.id_and_version(register("p", text("PROTOBUF", FILE))).await, Err(code::NOT_PERMITTED));
    assert_eq!(registry.id_and_version(register("p", imported)).await, Ok((70, 5)));
    let invalid = at(text("AVRO", "{"), 8, 1);
    assert!(registry.refusal(register("broken", invalid.clone())).await.message.contains("force=true"));
    let forced = Request::Register {
        subject: "broken".into(),
        schema: body(invalid),
        normalize: false,
        serialized: false,
        force: true,
    };
    assert_eq!(registry.id_and_version(forced).await, Ok((8, 1)));
    registry.json(set_mode("", "READWRITE")).await;

    assert_eq!(registry.json(Request::ByGuid { guid: GUID.into(), serialized: false }).await["schema"], FILE);
    let without_comment = text("PROTOBUF", &FILE.replace("// A comment.", ""));
    assert_eq!(registry.id_and_version(register("p", without_comment.clone())).await, Ok((70, 5)));
    registry.json(delete("p", false)).await;
    assert_eq!(registry.id_and_version(register("p", without_comment.clone())).await, Ok((70, 6)));
    let why = registry.refusal(register("broken", record(&[]))).await;
    assert!(why.error_code == code::INCOMPATIBLE && why.message.contains("Version 1 cannot be compared"), "{why}");
    assert_eq!(registry.id_and_version(register("other", record(&[]))).await, Ok((71, 1)));

    registry.json(set_mode("", "READONLY")).await;
    assert_eq!(registry.id_and_version(register("p", without_comment)).await, Ok((70, 6)), "producers continue");
    assert_eq!(registry.id_and_version(register("p", record(&[]))).await, Err(code::NOT_PERMITTED));
    broker.stop().await;
}

#[tokio::test]
async fn what_could_not_be_read_back_is_refused() {
    let (broker, mut registry) = Registry::start().await;
    // Each line gets an indentation of 100 spaces when it is printed.
    let fields = String::from_iter((1..12_000).map(|number| format!("int32 f{number}={number};")));
    let nested = format!("syntax=\"proto3\";{}{fields}{}", "message M{".repeat(50), "}".repeat(50));
    assert_eq!(registry.id_and_version(register("a", text("PROTOBUF", &nested))).await, Err(code::TOO_LARGE));
    let large = properties(record(&[]), json!({"a": "x".repeat(300_000)}));
    assert_eq!(registry.id_and_version(register("a", large)).await, Err(code::TOO_LARGE));
    broker.stop().await;
}
