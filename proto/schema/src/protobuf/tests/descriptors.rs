use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{edition, parse, proto3, try_parse};
use crate::protobuf::wire::Writer;

const TEXT: &str = r#"
syntax = "proto3";
package shop;
import "confluent/meta.proto";
message Order {
  map<string, Order> by_name = 1;
  optional int32 item_count = 2 [(confluent.field_meta) = { doc: "d", params: { key: "k" value: "v" } }];
  oneof payment { string card = 3 [json_name = "Card"]; }
}"#;

/// What protoc 35.1 makes of the text for Python: it has `json_name` only where the text does.
const FOR_PYTHON: &str = "\
    CgtvcmRlci5wcm90bxIEc2hvcBoUY29uZmx1ZW50L21ldGEucHJvdG8ixgEKBU9yZGVyEigKB2J5X25hbWUYASADKAsyFy5zaG9wLk9yZGVyLkJ5\
    TmFtZUVudHJ5EicKCml0ZW1fY291bnQYAiABKAVCDoJECwoBZBIGCgFrEgF2SAGIAQESFAoEY2FyZBgDIAEoCUgAUgRDYXJkGjoKC0J5TmFtZUVu\
    dHJ5EgsKA2tleRgBIAEoCRIaCgV2YWx1ZRgCIAEoCzILLnNob3AuT3JkZXI6AjgBQgkKB3BheW1lbnRCDQoLX2l0ZW1fY291bnRiBnByb3RvMw==";

/// What it writes with `--descriptor_set_out`, for a file named "default".
const WITH_JSON_NAMES: &str = "\
    CgdkZWZhdWx0EgRzaG9wGhRjb25mbHVlbnQvbWV0YS5wcm90byLlAQoFT3JkZXISMAoHYnlfbmFtZRgBIAMoCzIXLnNob3AuT3JkZXIuQnlOYW1l\
    RW50cnlSBmJ5TmFtZRIyCgppdGVtX2NvdW50GAIgASgFQg6CRAsKAWQSBgoBaxIBdkgBUglpdGVtQ291bnSIAQESFAoEY2FyZBgDIAEoCUgAUgRD\
    YXJkGkYKC0J5TmFtZUVudHJ5EhAKA2tleRgBIAEoCVIDa2V5EiEKBXZhbHVlGAIgASgLMgsuc2hvcC5PcmRlclIFdmFsdWU6AjgBQgkKB3BheW1l\
    bnRCDQoLX2l0ZW1fY291bnRiBnByb3RvMw==";

#[test]
fn a_descriptor_matches_its_text() {
    let text = parse(TEXT);
    assert_eq!(text.serialized().unwrap(), WITH_JSON_NAMES);
    for descriptor in [FOR_PYTHON, WITH_JSON_NAMES] {
        let descriptor = parse(descriptor);
        assert_eq!(descriptor.identity(false), text.identity(false));
        assert_eq!(descriptor.print(true), text.print(true));
        let stored = descriptor.print(false);
        assert!(
            stored.contains("  map<string, .shop.Order> by_name = 1;\n  optional int32 item_count = 2 ["),
            "{stored}"
        );
        assert_eq!(parse(&stored).serialized().unwrap(), WITH_JSON_NAMES);
    }
}

#[test]
fn all_kinds_of_declarations_survive_a_descriptor() {
    let options = r#"import "google/protobuf/descriptor.proto"; package o;
        message Rule { optional sint32 min = 1; repeated Rule all = 2; extensions 9; }
        extend Rule { optional float weight = 9; }
        extend google.protobuf.MessageOptions { repeated Rule rule = 5000; }"#;
    for text in [
        r#"package p.o; import public "o";
           message M {
             option (.o.rule) = { min: -1 all { [o.weight]: 0.1 } }; option (.o.rule) = {};
             required double a = 1 [default = -inf]; optional bytes b = 2 [default = "\0\377'"];
             repeated group G = 3 { optional string s = 1 [default = "ä\n"]; }
             oneof x { group H = 4 {} E e = 5 [default = B]; }
             repeated int32 c = 6 [packed = true];
             extensions 100 to max; reserved 7, 9 to 11; reserved "z";
             enum E { option allow_alias = true; A = -1; B = -1; reserved 3 to max; }
           }
           extend M { optional group X = 100 {} }
           message Last {}
           service S { rpc R (stream M) returns (Last) { option idempotency_level = IDEMPOTENT; } }"#
            .to_owned(),
        proto3(
            "message M { optional bool a = 1; optional bool _b = 2; oneof X_a { bool _a = 3 [json_name = \"c\"]; } }",
        ),
        edition("message M { reserved old; map<string, string> m = 1 [features.utf8_validation = NONE]; }"),
        r#"edition = "2024"; import option "unknown"; local message M { export enum E { A = 0; } }"#.to_owned(),
    ] {
        let parse = |text: &str| try_parse(text, &[("o", options)]).unwrap_or_else(|error| panic!("{text}: {error}"));
        let original = parse(&text);
        let stored = parse(&original.serialized().unwrap()).print(false);
        assert_eq!(parse(&stored).identity(false), original.identity(false));
        assert_eq!(parse(&original.print(true)).print(true), original.print(true));
    }
}

#[test]
fn a_reference_can_be_a_descriptor() {
    let text = proto3("import \"order.proto\"; message M { shop.Order order = 1; }");
    let schema = try_parse(&text, &[("order.proto", FOR_PYTHON)]).unwrap();
    assert_eq!(schema.encode(r#"{"order":{"Card":""}}"#, None).unwrap(), b"\0\x0a\x02\x1a\0");
}

fn descriptor(build: impl Fn(&mut Writer)) -> String {
    let mut out = Writer::default();
    build(&mut out);
    STANDARD.encode(out.0)
}

#[test]
fn what_is_no_descriptor_of_one_file_is_refused() {
    let set = descriptor(|out| out.bytes(1, &STANDARD.decode(FOR_PYTHON).unwrap()));
    let injected = descriptor(|out| out.bytes(4, b"\x0a\x0eA {} message B"));
    for (text, expected) in [
        ("order", "the base64 is damaged"),
        (&FOR_PYTHON[..100], "the bytes end in the middle of a value"),
        (&set, "it may be a set of files"),
        (&injected, "\"A {} message B\" is no valid name"),
        (&descriptor(|out| out.text(2, "a..b")), "\"\" is no valid name"),
        (&descriptor(|out| out.integer(10, 0)), "a public or weak import does not exist"),
        (&descriptor(|out| out.text(12, "editions")), "the descriptor's edition is not supported"),
    ] {
        let error = try_parse(text, &[]).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_changed_descriptor_is_refused_or_printed_as_a_valid_text() {
    let original = STANDARD.decode(FOR_PYTHON).unwrap();
    let mut accepted = 0;
    for (at, flipped) in (0..original.len()).flat_map(|at| [(at, 1), (at, 8)]) {
        let mut bytes = original.clone();
        bytes[at] ^= flipped;
        if let Ok(schema) = try_parse(&STANDARD.encode(bytes), &[]) {
            let stored = schema.print(false);
            let again = try_parse(&stored, &[]).unwrap_or_else(|error| panic!("{at} {flipped}: {stored}: {error}"));
            assert_eq!(again.identity(false), schema.identity(false), "{at} {flipped}");
            accepted += 1;
        }
    }
    assert!(accepted > 20, "{accepted}");
}
