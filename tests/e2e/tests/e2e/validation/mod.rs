//! What real producers make of a record that fails the validation of schemas. Their programs are in `clients/validation`.

mod speed;

use chronik_e2e::broker::Broker;
use chronik_e2e::client::{TIMEOUT, cache, chronik, is_missing, java, run, sources};
use chronik_wire::schemas::decoder::SchemaId;
use chronik_wire::schemas::{Answer, Request, Schema, Source};

pub const WITH_REGISTRY: &str = "registry.listen=127.0.0.1:0";

pub fn register(broker: &Broker, subject: &str, schema: Schema) -> SchemaId {
    let mut client = chronik_client::Client::connect(&broker.bootstrap(), TIMEOUT).expect("it listens");
    let request =
        Request::Register { subject: subject.into(), schema, normalize: false, serialized: false, force: false };
    match Source::ask(&mut client, &request) {
        Ok(Answer::Schema(Schema { id: Some(id), .. })) => SchemaId::Number(id),
        other => panic!("{subject}: {other:?}"),
    }
}

/// The program writes one batch in which only the first of three records is valid, and then a valid record. It does so
/// as an idempotent producer, and then in transactions. It prints the result of each record in a line, which must contain
/// `invalid` or `beside`.
///
/// With only one invalid record, librdkafka would give the valid ones the same code, and only another text.
fn check_producer(mut words: Vec<String>, invalid: &str, beside: &str) {
    let broker = Broker::with(&[WITH_REGISTRY, "transactions.state_partitions=1"]);
    let schema = r#"{"type":"object","properties":{"price":{"type":"number"}}}"#.into();
    register(&broker, "orders-value", Schema { schema_type: Some("JSON".into()), schema, ..Schema::default() });
    chronik(
        &broker.bootstrap(),
        &["topic", "create", "orders", "--config", "chronik.value.schema.validation=full"],
        "",
    );
    words.push(broker.bootstrap());
    let output = run(&words, b"");
    let lines: Vec<&str> = output.stdout.lines().collect();
    let expected = [beside, invalid, invalid, "stored"].repeat(2);
    let is_expected = lines.len() == expected.len() && lines.iter().zip(expected).all(|(line, it)| line.contains(it));
    assert!(output.ok && is_expected, "{}\n{}", output.stdout, output.stderr);
    let read = ["consume", "orders", "--from-beginning", "--exit-at-end", "--decode"];
    assert_eq!(chronik(&broker.bootstrap(), &read, ""), "{\"price\":4}\n".repeat(2));
}

#[test]
#[ignore = "run by tests/run"]
fn javas_producer_names_the_record_and_the_field_and_continues() {
    if !is_missing("java") {
        let words = java(&sources().join("validation/Refused.java").display().to_string());
        let invalid =
            "InvalidRecordException: topic orders refuses the value: it does not match schema 1 in field price";
        check_producer(words, invalid, "part of a batch");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn librdkafkas_producer_names_the_record_and_continues() {
    if !is_missing("confluent-kafka") {
        let paths = [cache().join("python/bin/python"), sources().join("validation/refused.py")];
        check_producer(
            paths.map(|path| path.display().to_string()).into(),
            "INVALID_RECORD",
            "INVALID_DIFFERENT_RECORD",
        );
    }
}
