//! Which versions a new one is compared with. The formats have the tests of their rules.

use super::*;

fn check(subject: &str, version: Option<i32>, json: Value) -> Request {
    Request::Check { subject: subject.into(), version, schema: body(json), normalize: false, verbose: true }
}

#[tokio::test]
async fn each_level_compares_its_versions_in_its_directions() {
    let (broker, mut registry) = Registry::start().await;
    registry.configure("a", json!({"compatibility": "NONE"})).await;
    for fields in [&["first:int", "both:int"][..], &["both:int", "second:int", "first:int=0"]] {
        registry.json(register("a", record(fields))).await;
    }
    let candidates = [
        // It lacks a field that both versions need.
        record(&["first:int=0", "second:int=0"]),
        // It needs a field that both lack.
        record(&["first:int", "both:int", "second:int", "new:int"]),
        // It needs a field that only the first one lacks.
        record(&["first:int", "both:int", "second:int"]),
        // It lacks a field that only the first one needs.
        record(&["both:int", "second:int=0"]),
        json!({"schemaType": "JSON", "schema": "{}"}),
    ];
    for (level, expected) in [
        ("NONE", "yyyyy"),
        ("BACKWARD", "y-yy-"),
        ("BACKWARD_TRANSITIVE", "y--y-"),
        ("FORWARD", "-yyy-"),
        ("FORWARD_TRANSITIVE", "-yy--"),
        ("FULL", "--yy-"),
        ("full_transitive", "-----"),
    ] {
        registry.configure("a", json!({ "compatibility": level })).await;
        let mut verdicts = String::new();
        for candidate in &candidates {
            let verdict = registry.json(check("a", None, candidate.clone())).await;
            assert_eq!(verdict["is_compatible"] == true, verdict["messages"] == json!([]), "{verdict}");
            verdicts.push(if verdict["is_compatible"] == true { 'y' } else { '-' });
        }
        assert_eq!(verdicts, expected, "{level}");
    }
    for (version, expected) in [(1, false), (2, true), (LATEST, true)] {
        assert_eq!(registry.json(check("a", Some(version), candidates[2].clone())).await["is_compatible"], expected);
    }
    assert_eq!(registry.refusal(check("a", Some(3), record(&[]))).await.error_code, code::VERSION_NOT_FOUND);
    assert_eq!(registry.json(check("absent", Some(LATEST), record(&[]))).await["is_compatible"], true);

    let why = registry.refusal(register("a", candidates[2].clone())).await;
    assert_eq!(why.error_code, code::INCOMPATIBLE);
    for part in ["'a'", "FULL_TRANSITIVE", "version 1", "second", "READER_FIELD_MISSING_DEFAULT_VALUE"] {
        assert!(why.message.contains(part), "{part}: {why}");
    }
    assert_eq!(
        registry.id_and_version(register("a", record(&["first:int", "both:int"]))).await,
        Ok((1, 1)),
        "it is not compared"
    );
    registry.json(Request::DeleteVersion { subject: "a".into(), version: 1, permanent: false }).await;
    assert_eq!(
        registry.id_and_version(register("a", candidates[2].clone())).await,
        Ok((3, 3)),
        "deleted versions do not count"
    );
    broker.stop().await;
}

#[tokio::test]
async fn only_versions_of_the_same_group_are_compared() {
    let (broker, mut registry) = Registry::start().await;
    registry.configure("", json!({"compatibilityGroup": "major"})).await;
    let of = |major: i32, field: &str| with(record(&[field]), "metadata", json!({"properties": {"major": major}}));
    for (schema, id_and_version) in [
        (of(1, "a:int"), Ok((1, 1))),
        (of(1, "b:int"), Err(code::INCOMPATIBLE)),
        (of(2, "b:int"), Ok((2, 2))),
        (of(1, "a:long"), Ok((3, 3))),
        (of(2, "a:long"), Err(code::INCOMPATIBLE)),
        // It inherits the group 1.
        (record(&["b:long"]), Err(code::INCOMPATIBLE)),
    ] {
        assert_eq!(registry.id_and_version(register("a", schema.clone())).await, id_and_version, "{schema}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_configuration_without_an_effect_is_refused() {
    let (broker, mut registry) = Registry::start().await;
    for (json, code) in
        [(json!({"compatibilty": "FULL"}), code::INVALID_LEVEL), (json!({"alias": "b"}), code::INVALID_SUBJECT)]
    {
        let config = serde_json::from_value(json).expect("a configuration");
        assert_eq!(registry.refusal(Request::SetConfig { subject: "a".into(), config }).await.error_code, code);
    }
    broker.stop().await;
}

#[tokio::test]
async fn an_imported_subject_with_an_invalid_name_or_default_gets_new_versions() {
    let (broker, mut registry) = Registry::start().await;
    let avro = r#",{"name":"b","type":"int","default":0}"#;
    for (id, format, text, more) in [
        (10, "AVRO", r#"{"type":"record","name":"eu-shop.R","fields":[{"name":"a","type":"int"}…]}"#, avro),
        (20, "AVRO", r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":null}…]}"#, avro),
        (30, "JSON", r#"{"type":"string","required":true…}"#, r#","title":"T""#),
        (40, "PROTOBUF", r#"syntax = "proto3"; package eu-shop.sales; message R { int32 a = 1; … }"#, "int32 b = 2;"),
    ] {
        let [old, new] = ["", more].map(|more| json!({"schemaType": format, "schema": text.replace('…', more)}));
        let subject = format!("s{id}");
        if format != "PROTOBUF" {
            assert_eq!(
                registry.id_and_version(register(&subject, new.clone())).await,
                Err(code::INVALID_SCHEMA),
                "{text}"
            );
        }
        registry.json(set_mode(&subject, "IMPORT")).await;
        assert_eq!(
            registry.id_and_version(register(&subject, with(old, "id", id.into()))).await,
            Ok((id, 1)),
            "{text}"
        );
        registry.json(set_mode(&subject, "READWRITE")).await;
        assert_eq!(registry.id_and_version(register(&subject, new)).await, Ok((id + 1, 2)), "{text}");
    }
    assert_eq!(registry.id_and_version(register("s20", record(&["b-b:int"]))).await, Err(code::INCOMPATIBLE));
    registry.json(register("valid", record(&[]))).await;
    assert_eq!(registry.id_and_version(register("valid", record(&["b-b:int=0"]))).await, Err(code::INVALID_SCHEMA));
    broker.stop().await;
}
