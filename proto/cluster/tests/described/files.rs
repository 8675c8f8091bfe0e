//! Reads the types of the `.proto` files, with the parser of the schema registry.

use crate::Types;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_schema::{Format, Numbers, Schema, Source};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;

/// The type of the service's method. It is never encoded, so the code does not have it.
const PLACEHOLDER: &str = "message chronik.link.RawBytes";

pub fn types() -> Types {
    let mut types = Types::new();
    for file in descriptors() {
        let package = text(&file["package"]);
        assert_eq!(file["syntax"], "proto3", "a file of {package}");
        let mut add = |kind: &str, declared: &Value, members| {
            let key = format!("{kind} {package}.{}", text(&declared["name"]));
            let mut nested = list(&declared["nestedType"]).chain(list(&declared["enumType"]));
            assert!(nested.next().is_none(), "{key}: this test does not support nested types and maps");
            assert!(types.insert(key.clone(), members).is_none(), "two files declare {key}");
        };
        for message in list(&file["messageType"]) {
            add("message", message, list(&message["field"]).map(|it| member(package, message, it)).collect());
        }
        for enumeration in list(&file["enumType"]) {
            let values = list(&enumeration["value"]).map(|it| format!("{} = {}", text(&it["name"]), it["number"]));
            add("enum", enumeration, values.collect());
        }
    }
    assert_eq!(types.remove(PLACEHOLDER), Some(BTreeSet::new()), "{PLACEHOLDER} must exist and have no fields");
    types
}

fn member(package: &str, message: &Value, field: &Value) -> String {
    let label = match field["oneofIndex"].as_u64() {
        _ if field["proto3Optional"] == true => "optional ".to_owned(),
        Some(index) => format!("oneof {} ", text(&message["oneofDecl"][index as usize]["name"])),
        None if field["label"] == "LABEL_REPEATED" => "repeated ".to_owned(),
        None => String::new(),
    };
    let kind = match field["typeName"].as_str() {
        Some(name) => name.trim_start_matches(&format!(".{package}.")).to_owned(),
        None => text(&field["type"]).trim_start_matches("TYPE_").to_lowercase(),
    };
    let options = if field["options"]["packed"] == false { " [packed = false]" } else { "" };
    format!("{label}{kind} {} = {}{options}", text(&field["name"]), field["number"])
}

/// The `FileDescriptorProto` of each file, as JSON.
fn descriptors() -> Vec<Value> {
    let entries = fs::read_dir(".").expect("the package's directory");
    let names = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
    let names = Vec::from_iter(names.filter(|name| name.ends_with(".proto")));
    let texts = Vec::from_iter(names.iter().map(|name| fs::read_to_string(name).expect(name)));
    let sources = Vec::from_iter(names.iter().zip(&texts).map(|(name, text)| Source { name, text }));

    let wrapper = r#"syntax = "proto3"; import "google/protobuf/descriptor.proto";
        message Wrapper { google.protobuf.FileDescriptorProto file = 1; }"#;
    let wrapper = Schema::parse(Format::Protobuf, wrapper, &[]).expect("a valid schema");
    let descriptor = |source: &Source<'_>| {
        let schema = Schema::parse(Format::Protobuf, source.text, &sources);
        let schema = schema.unwrap_or_else(|why| panic!("{}: {why}", source.name));
        let bytes = STANDARD.decode(schema.serialized().expect("a descriptor")).expect("base64");
        // The zero selects the first message of the schema.
        let mut payload = vec![0];
        prost::encoding::bytes::encode(1, &bytes, &mut payload);
        let json = wrapper.decode(&payload, Numbers::Plain).expect("a valid descriptor");
        serde_json::from_str::<Value>(&json).expect("JSON")["file"].take()
    };
    sources.iter().map(descriptor).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
