//! Protobuf against protoc and its library for Python. `clients/python/protobuf_oracle.py` makes the files and records, and
//! judges what this module makes of them.

use chronik_e2e::client::{cache, sources};
use chronik_e2e::workload::{number, seeded};
use chronik_schema::{Format, Numbers, Schema, Source};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

fn oracle(command: &str, directory: &Path, arguments: &[&str]) -> Value {
    let mut python = Command::new(cache().join("oracles/bin/python"));
    python.arg("-B").arg(sources().join("python/protobuf_oracle.py")).arg(command).arg(directory).args(arguments);
    let output = python.output().expect("`tests/e2e/prepare oracles` installs this program");
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[track_caller]
fn assert_same(ours: &str, expected: &str) {
    let first = ours.lines().zip(expected.lines()).find(|(ours, expected)| ours != expected);
    assert!(ours == expected, "{ours}\n{expected}\nthe first difference: {first:?}");
}

fn answer_record(schema: &Schema, record: &Value) -> Value {
    let digits = [text(&record["path"]), text(&record["body"])].concat();
    let payload: Vec<u8> =
        (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect();
    if let Err(error) = schema.check(&payload) {
        return json!({ "error": error.to_string() });
    }
    // A damaged record can fit the message that the path names if the entries of maps are not counted.
    let name = schema.name(&payload);
    if name != record["message"].as_str() {
        assert_eq!(record["kind"], "changed", "{record}");
        return json!({ "error": "it is of another message" });
    }
    let json = schema.decode(&payload, Numbers::Plain).unwrap();
    let encoded = schema.encode(&json, name).unwrap_or_else(|error| panic!("{json}: {error}"));
    assert_eq!(schema.decode(&encoded, Numbers::Plain).unwrap(), json);
    json!({ "json": json, "encoded": encoded.iter().map(|byte| format!("{byte:02x}")).collect::<String>() })
}

fn answer(case: &Value) -> Value {
    let references = case["references"].as_object().unwrap().iter();
    let references: Vec<_> = references.map(|(name, content)| Source { name, text: text(content) }).collect();
    let parse = |text: &str| {
        Schema::parse(Format::Protobuf, text, &references).unwrap_or_else(|error| panic!("{text}\n{error}"))
    };
    let (written, compiled) = (parse(text(&case["text"])), parse(text(&case["descriptor"])));
    let printed = [written.print(false), compiled.print(false), written.print(true)];
    assert_same(&compiled.print(true), &printed[2]);
    for (index, stored) in printed.iter().enumerate() {
        let (again, is_normalized) = (parse(stored), index == 2);
        assert_same(&again.print(is_normalized), stored);
        assert_same(&again.identity(is_normalized), &written.identity(is_normalized));
        assert_eq!((again.reads(&written), written.reads(&again)), (vec![], vec![]), "{stored}");
    }
    // The broker has only the stored text.
    let stored = parse(&printed[1]);
    let records: Vec<_> =
        case["records"].as_array().unwrap().iter().map(|record| answer_record(&stored, record)).collect();
    json!({ "serialized": written.serialized(), "printed": printed, "records": records })
}

/// Answers the cases that `command` makes, and returns what the oracle has counted.
fn compare(command: &str, arguments: &[&str]) -> Value {
    let directory = tempfile::tempdir().unwrap();
    oracle(command, directory.path(), arguments);
    let cases: Vec<Value> =
        serde_json::from_slice(&std::fs::read(directory.path().join("cases.json")).unwrap()).unwrap();
    std::fs::write(directory.path().join("answers.json"), cases.iter().map(answer).collect::<Value>().to_string())
        .unwrap();
    let counts = oracle("verify", directory.path(), &[]);
    eprintln!("{counts}");
    counts
}

/// `CHRONIK_PROTOBUF_FILES` sets the number of files.
#[test]
fn generated_files_and_records_agree_with_protoc() {
    let files = number("CHRONIK_PROTOBUF_FILES", 100);
    let counts = compare("generate", &[&seeded(1).0.to_string(), &files.to_string()]);
    for (what, least) in [("files", 1), ("decoded", 15), ("encoded", 10), ("read by protoc", 1), ("refused by both", 5)]
    {
        assert!(counts[what].as_u64().unwrap() >= least * files, "{what}: {counts}");
    }
}

#[test]
fn the_files_of_googles_packages_agree_with_protoc() {
    assert!(compare("collect", &[])["files"].as_u64().unwrap() >= 60);
}

#[test]
fn the_built_in_imports_declare_what_the_originals_do() {
    let (directory, ours) =
        (tempfile::tempdir().unwrap(), sources().join("../../../proto/schema/src/protobuf/built_in.txt"));
    assert_eq!(oracle("built-in", directory.path(), &[ours.to_str().unwrap()])["files"], 32);
}
