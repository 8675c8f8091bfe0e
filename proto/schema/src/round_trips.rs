//! Each valid record is written back from its JSON as an equal value.
//!
//! The payloads are random bytes that a schema accepts, so they also have forms that the encoders never write.

use crate::{Format, Numbers, Schema, json};

const AVRO: &[&str] = &[
    r#"["null","boolean","int","long","float","double","string","bytes"]"#,
    r#"["null",{"type":"bytes","logicalType":"decimal","precision":40,"scale":2},"string","int"]"#,
    r#"[{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4,"scale":4},"double","bytes"]"#,
    r#"[{"type":"int","logicalType":"date"},{"type":"long","logicalType":"timestamp-micros"},"string"]"#,
    r#"[{"type":"enum","name":"E","symbols":["A","NaN"]},"string","float",{"type":"fixed","name":"F","size":1}]"#,
    r#"[{"type":"record","name":"A","fields":[{"name":"B","type":["null","int"]},{"name":"c","type":["null","A"]}]},
        {"type":"record","name":"B","fields":[{"name":"B","type":"int"}]},{"type":"map","values":["int","B"]}]"#,
    r#"{"type":"array","items":["long",{"type":"map","values":"boolean"},{"type":"array","items":"int"}]}"#,
];

const PROTOBUF: &[&str] = &[
    r#"syntax = "proto3"; enum E { A = 0; B = 1; }
       message M { sint64 a = 1; oneof o { bytes b = 2; E c = 3; } repeated uint64 d = 4; map<bool, M> e = 5; float f = 6; }"#,
    r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
       import "google/protobuf/duration.proto";
       message M { google.protobuf.Timestamp a = 1; google.protobuf.Int64Value b = 2; google.protobuf.Duration c = 3; string d = 4; }"#,
    r#"syntax = "proto2"; message M { optional int32 a = 1 [default = 5]; repeated bool b = 2; optional string c = 3; }"#,
];

const JSON_TOKENS: &[&str] = &[
    "[",
    "]",
    "{",
    "}",
    ",",
    ":",
    " ",
    "1",
    "0.10",
    "1E+400",
    "-0",
    "null",
    r#""a""#,
    r#""\u00e4\ud83d""#,
    r#"{"a":"#,
];

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    /// Small bytes are lengths, branches and tags.
    fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut byte = || {
            let limit = [4, 16, 64, 256][self.below(4)];
            self.below(limit) as u8
        };
        (0..length).map(|_| byte()).collect()
    }
}

fn check(format: Format, text: &str, payload: impl Fn(&mut Random, usize) -> Vec<u8>) {
    let (schema, mut valid) = (Schema::parse(format, text, &[]).unwrap(), 0);
    for seed in 0..20_000 {
        let mut random = Random(seed);
        let length = 1 + random.below(9);
        let payload = payload(&mut random, length);
        let Ok(plain) = schema.decode(&payload, Numbers::Plain) else { continue };
        for line in [&plain, &schema.decode(&payload, Numbers::WideAsText).unwrap()] {
            let again = match schema.encode(line, None) {
                Ok(encoded) => schema.decode(&encoded, Numbers::Plain).unwrap(),
                // A decimal without bytes, or beyond its precision, is not valid.
                Err(why)
                    if why.cause.contains("digits before the point") || why.cause.starts_with("\"\" is no decimal") =>
                {
                    continue;
                }
                Err(why) => panic!("seed {seed}: {why}: {line} in {text}"),
            };
            assert_eq!(json::parse(&again), json::parse(&plain), "seed {seed}: {line} in {text}");
            valid += 1;
        }
    }
    assert!(valid > 50, "only {valid} records are valid for {text}");
}

#[test]
fn avro() {
    AVRO.iter().for_each(|text| check(Format::Avro, text, Random::bytes));
}

#[test]
fn protobuf() {
    let of_first_message = |random: &mut Random, length| [vec![0], random.bytes(length)].concat();
    PROTOBUF.iter().for_each(|text| check(Format::Protobuf, text, of_first_message));
}

#[test]
fn json_schema() {
    let tokens = |random: &mut Random, length| {
        String::from_iter((0..length).map(|_| JSON_TOKENS[random.below(JSON_TOKENS.len())])).into_bytes()
    };
    check(Format::Json, "{}", tokens);
}

#[test]
fn unknown_fields_are_found_at_any_depth() {
    let schema = Schema::parse(Format::Protobuf, r#"syntax = "proto3"; message M { M inner = 1; }"#, &[]).unwrap();
    let found = [&b"\0\x0a\0"[..], b"\0\x10\x01", b"\0\x0a\x02\x10\x01"].map(|it| schema.has_unknown_fields(it));
    assert_eq!(found, [false, true, true]);
}
