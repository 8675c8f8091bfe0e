use super::{edition, parse, proto3, try_parse};
use crate::SchemaError;
use crate::protobuf::imports::built_in;

const ORDER: &str = r#"
// An order.
syntax = 'proto3';
import "google/protobuf/timestamp.proto"; import "confluent/meta.proto";
option java_package = "com." "example"; option go_package = "./shop";
package shop;
enum State { NEW = 0; SENT = 2; PAID = 0x1 [deprecated = true]; reserved 5 to max; }
message Order {
  oneof payment { string iban = 7; string card = 6; }
  /* The id. */ int64 id = 2 [json_name = "key", (confluent.field_meta).tags = "PII", deprecated = true];
  map<string, Line> lines = 1;
  optional google.protobuf.Timestamp time = 3;
  reserved 10 to 12, 9; reserved "old";
  message Line { message Empty {}; State state = 1; }
}
service Shop { rpc Place (stream Order) returns (Order.Line) { option deprecated = true; } }
"#;

/// The texts below show the indentation of an empty line as two dots.
fn printed(text: &str) -> String {
    text.trim_start().replace("··", "  ")
}

#[test]
fn a_file_is_printed_without_comments() {
    let expected = printed(
        r#"
syntax = "proto3";
package shop;

import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";

option java_package = "com.example";
option go_package = "./shop";

message Order {
  reserved 10 to 12, 9;
  reserved "old";

  int64 id = 2 [
    (confluent.field_meta).tags = "PII",
    deprecated = true,
    json_name = "key"
  ];
  map<string, Line> lines = 1;
  optional google.protobuf.Timestamp time = 3;

  oneof payment {
    string iban = 7;
    string card = 6;
  }

  message Line {
    State state = 1;
··
    message Empty {}
  }
}
enum State {
  reserved 5 to max;
  NEW = 0;
  SENT = 2;
  PAID = 1 [deprecated = true];
}

service Shop {
  rpc Place (stream Order) returns (Order.Line) {
    option deprecated = true;
  };
}
"#,
    );
    assert_eq!(parse(ORDER).print(false), expected);
    assert_eq!(parse(&expected).print(false), expected);
    assert_eq!(parse(&format!("\u{feff}{}", ORDER.replace('\n', "\r\n"))).print(false), expected);
}

#[test]
fn normalizing_sorts_and_writes_full_names() {
    let expected = printed(
        r#"
syntax = "proto3";
package shop;

import "confluent/meta.proto";
import "google/protobuf/timestamp.proto";

option go_package = "./shop";
option java_package = "com.example";

message Order {
  reserved 9;
  reserved 10 to 12;
  reserved "old";

  map<string, .shop.Order.Line> lines = 1;
  int64 id = 2 [
    (confluent.field_meta) = {
      tags: "PII"
    },
    deprecated = true,
    json_name = "key"
  ];
  optional .google.protobuf.Timestamp time = 3;

  oneof payment {
    string card = 6;
    string iban = 7;
  }

  message Line {
    .shop.State state = 1;
··
    message Empty {}
  }
}
enum State {
  reserved 5 to max;
  NEW = 0;
  PAID = 1 [deprecated = true];
  SENT = 2;
}

service Shop {
  rpc Place (stream .shop.Order) returns (.shop.Order.Line) {
    option deprecated = true;
  };
}
"#,
    );
    assert_eq!(parse(ORDER).print(true), expected);
    assert_eq!(parse(&expected).print(true), expected);
    assert_eq!(parse(&expected).identity(true), parse(ORDER).identity(true));
    assert_ne!(parse(&expected).identity(false), parse(ORDER).identity(false));
}

#[test]
fn normalizing_keeps_the_order_of_messages_and_the_default_of_an_enum() {
    let normalized = parse("message B {} message A {} enum E { Z = 9; Y = 2; X = 1; }").print(true);
    assert_eq!(normalized, "\nmessage B {}\nmessage A {}\nenum E {\n  Z = 9;\n  X = 1;\n  Y = 2;\n}\n");
    assert_ne!(parse("message B {} message A {}").identity(true), parse("message A {} message B {}").identity(true));
    assert_eq!(parse("syntax = \"proto2\";").print(true), "syntax = \"proto2\";\n");
}

#[test]
fn printing_keeps_the_paths_of_messages_that_stand_between_maps() {
    let text = proto3("message O { message A {} map<bool, A> z = 2; message B {} map<bool, B> y = 1; message C {} }");
    for schema in [parse(&text), parse(&parse(&text).print(false)), parse(&parse(&text).print(true))] {
        let paths = ["O.A", "O.B", "O.C"].map(|name| schema.encode("{}", Some(name)).unwrap());
        assert_eq!(paths, [[4, 0, 0], [4, 0, 4], [4, 0, 8]]);
    }
    // Other registries print the nested messages last.
    let imported =
        proto3("message O { map<bool, A> z = 2; map<bool, B> y = 1; message A {} message B {} message C {} }");
    assert_eq!(parse(&imported).identity(false), parse(&text).identity(false));
}

#[test]
fn the_entries_that_java_writes_match_a_map_and_stay_in_the_text() {
    let map = parse(&proto3("package p; message M { map<string, int32> by_name = 1; }"));
    let java = parse(&proto3(
        "package p; message M { repeated .p.M.ByNameEntry by_name = 1;
         message ByNameEntry { option map_entry = true; string key = 1; int32 value = 2; } }",
    ));
    assert_eq!(java.identity(false), map.identity(false));
    assert_eq!(java.print(true), map.print(true));
    assert_eq!(java.serialized(), map.serialized());
    assert!(java.print(false).contains("  message ByNameEntry {\n    option map_entry = true;\n"));
}

#[test]
fn spellings_of_one_option_have_one_identity() {
    let with = |options: &str| {
        let text = format!("import \"confluent/meta.proto\"; message M {{ optional double a_b = 1 [{options}]; }}");
        parse(&text).identity(false)
    };
    let first = with(r#"default = 16, (confluent.field_meta) = { doc: "d" tags: ["x", "y"] }"#);
    for same in [
        r#"(.confluent.field_meta) = < tags: "x"; doc: '\144', tags: "y" >, default = 1.6e1, json_name = "aB""#,
        r#"(confluent.field_meta).tags = "x", (confluent.field_meta).tags = "y", (confluent.field_meta).doc = "d", default = 0x10"#,
    ] {
        assert_eq!(with(same), first);
    }
    assert_ne!(with(r#"default = 16, (confluent.field_meta) = { doc: "d" tags: ["y", "x"] }"#), first);
    assert_ne!(with(r#"default = 17, (confluent.field_meta) = { doc: "d" tags: ["x", "y"] }"#), first);
}

#[test]
fn options_that_nothing_declares_are_kept() {
    let schema = parse(&proto3("option (scala.options) = { flat: true }; message M { option of_tomorrow = -1.5; }"));
    for text in [schema.print(false), schema.print(true), schema.identity(false)] {
        assert!(text.contains("option (scala.options) = {\n  flat: true\n};"), "{text}");
        assert!(text.contains("option of_tomorrow = -1.5;"), "{text}");
    }
}

#[test]
fn a_descriptor_has_the_declared_parts_of_an_option() {
    let with = |more: &str| {
        let field = format!("bool a = 1 [(confluent.field_meta) = {{ tags: \"PII\" {more} }}];");
        parse(&proto3(&format!("import \"confluent/meta.proto\"; message M {{ {field} }}")))
    };
    assert_eq!(with("of_tomorrow: 1").serialized(), with("").serialized());
    assert_ne!(with("of_tomorrow: 1").identity(true), with("").identity(true));
}

#[test]
fn strings_keep_their_bytes() {
    let schema = parse(r#"message M { optional bytes b = 1 [default = "\0\x7f\377ä\u00e4\ud83d\ude00\n\"'\?\\"]; }"#);
    assert!(schema.print(false).contains(r#"[default = "\000\177\377ää😀\n\"\'?\\"]"#), "{}", schema.print(false));
}

#[test]
fn every_built_in_file_can_be_imported() {
    let imports: String = built_in().map(|(name, _)| format!("import \"{name}\";")).collect();
    let fields = "confluent.type.Decimal a = 1; google.type.Money b = 2; google.protobuf.Struct c = 3;";
    parse(&proto3(&format!("{imports} message M {{ {fields} }}")));
    for (name, text) in built_in() {
        let schema = try_parse(text, &[]).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(parse(&schema.serialized().unwrap()).identity(false), schema.identity(false), "{name}");
    }
}

#[test]
fn an_import_is_a_reference_before_it_is_built_in() {
    let text = proto3("import \"google/protobuf/timestamp.proto\"; message M { google.protobuf.Timestamp t = 1; }");
    let own = proto3("package google.protobuf; message Timestamp { string text = 1; }");
    let schema = try_parse(&text, &[("google/protobuf/timestamp.proto", &own)]).unwrap();
    assert_eq!(schema.encode(r#"{"t":{"text":"a"}}"#, None).unwrap(), b"\0\x0a\x03\x0a\x01a");
}

#[test]
fn an_import_never_opens_a_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("other.proto");
    std::fs::write(&path, "message Other {}").unwrap();
    for name in [path.display().to_string(), format!("file://{}", path.display())] {
        let error = try_parse(&format!("import \"{name}\";"), &[("near.proto", "")]).unwrap_err().to_string();
        assert!(error.contains("is neither a reference nor built in (the references are \"near.proto\")"), "{error}");
    }
}

#[test]
fn only_direct_and_public_imports_are_visible() {
    let text = proto3("import \"b\"; message M { A a = 1; }");
    assert!(try_parse(&text, &[("a", "message A {}"), ("b", "import public \"a\";")]).is_ok());
    let error = try_parse(&text, &[("a", "message A {}"), ("b", "import \"a\";")]).unwrap_err();
    assert_eq!(error.to_string(), "invalid Protobuf at M.a: the type A is declared in \"a\"; import that file");
    let error = try_parse(&text, &[("b", "message A { optional B b = 1; }")]).unwrap_err();
    assert!(error.to_string().starts_with("in the reference \"b\": invalid Protobuf at A.b: the type B is unknown"));
    let error = try_parse(&text, &[("b", "message M {}")]).unwrap_err();
    assert!(error.to_string().starts_with("invalid Protobuf at M: the name is declared already in \"b\""), "{error}");
}

#[test]
fn a_name_is_found_in_the_innermost_scope() {
    let text = proto3("package a.b; message T {} message M { message T {} T x = 1; b.T y = 2; .a.b.M.T z = 3; }");
    assert!(parse(&text).print(true).contains("  .a.b.M.T x = 1;\n  .a.b.T y = 2;\n  .a.b.M.T z = 3;\n"));
}

#[test]
fn mistakes_are_refused_with_their_path() {
    let message = |fields: &str| proto3(&format!("package p; message M {{ {fields} }}"));
    for (text, expected) in [
        (" \n// nothing".to_owned(), "the Protobuf schema is empty"),
        (r#"{"type": "string"}"#.to_owned(), "the text looks like JSON"),
        ("message M {\n  optional string a = 1\n}".to_owned(), "line 3, column 1: expected \";\", found \"}\""),
        ("message M {".to_owned(), "expected \"}\", found the end of the text"),
        ("syntax = “proto3”;".to_owned(), "expected the version in quotes, found the character \\u{201c}"),
        ("syntax = \"proto4\";".to_owned(), "the syntax \"proto4\" is not supported"),
        ("edition = \"2099\";".to_owned(), "the edition \"2099\" is not supported"),
        ("package p; syntax = \"proto3\";".to_owned(), "\"syntax\" must be the first statement"),
        ("package p; package q;".to_owned(), "has a package already"),
        ("/* open".to_owned(), "the comment has no end"),
        ("import \"a;\n".to_owned(), "no closing quote"),
        ("import \"dir\\sub.proto\";".to_owned(), "invalid escape"),
        ("message M { string a = 1; }".to_owned(), "at M.a: a field in proto2 needs optional, required or repeated"),
        ("message M { optional int32 a = 1 [default = 1.5]; }".to_owned(), "at M.a: the default is no value of int32"),
        ("enum E { A = 0; } message M { optional E a = 1 [default = B]; }".to_owned(), "no value of E"),
        ("message M {} extend M { optional bool a = 1; }".to_owned(), "M does not leave the number 1 to extensions"),
        ("message M { extensions 1; } extend M { required bool a = 1; }".to_owned(), "cannot be required"),
        ("message M { extensions 1; } extend M { optional bool a = 1; optional bool b = 1; }".to_owned(), "number 1"),
        ("enum E { A = 0; } service S { rpc R (E) returns (E); }".to_owned(), "at S.R: E is no message"),
        ("export message M {}".to_owned(), "need the edition 2024"),
        (edition("message M { optional bool a = 1; }"), "editions have no label optional"),
        (message("strin a = 1;"), "at p.M.a: the type strin is unknown"),
        (message("bool a = 1; bool b = 1;"), "at p.M.b: the field a has the number 1 already"),
        (message("bool a = 1; bool a = 2;"), "at p.M.a: the name is declared already"),
        (message("bool a_b = 1; bool aB = 2;"), "the field a_b has the same name in JSON"),
        (message("bool a = 0;"), "the number 0 is invalid"),
        (message("bool a = 19000;"), "the number 19000 is invalid"),
        (message("bool a = 536870912;"), "the number 536870912 is invalid"),
        (message("reserved 1 to 3; bool a = 3;"), "the number 3 is reserved"),
        (message("reserved \"a\"; bool a = 3;"), "the name is reserved"),
        (message("reserved 1 to 3, 3;"), "two ranges have the number 3"),
        (message("reserved 3 to 1;"), "the range 3 to 1 is invalid"),
        (message("extensions 5;"), "cannot have extensions"),
        (message("required bool a = 1;"), "proto3 has no required fields"),
        (message("bool a = 1 [default = true];"), "cannot have a default"),
        (message("repeated string a = 1 [packed = true];"), "can be packed"),
        (message("bool a = 1 [deprecated = \"yes\"];"), "in the option deprecated, deprecated needs a value of bool"),
        (message("optional group G = 1 {}"), "only proto2 has groups"),
        (message("oneof o {}"), "at p.M.o: the oneof has no field"),
        (message("oneof o { repeated bool a = 1; }"), "a field of a oneof cannot be repeated"),
        (message("oneof o { map<bool, bool> a = 1; }"), "a oneof cannot have a map"),
        (message("map<float, bool> a = 1;"), "float cannot be the key of a map"),
        (message("repeated map<bool, bool> a = 1;"), "a map cannot be repeated"),
        (message("map<bool, bool> a = 1; repeated AEntry b = 2;"), "AEntry is the entry of another map"),
        (message("option map_entry = true; bool key = 1; bool value = 2;"), "exactly one field must use the entry"),
        (message("enum E {}"), "the enum has no value"),
        (message("enum E { A = 1; }"), "at p.M.E.A: the first value must be 0"),
        (message("enum E { A = 0; B = 0; }"), "A has the number 0 already"),
        (message("enum E { A = 0; } enum F { A = 0; }"), "the values of enums share the scope around them"),
    ] {
        match try_parse(&text, &[]) {
            Err(SchemaError::Invalid(error)) => assert!(error.contains(expected), "{text}: {error}"),
            other => panic!("{text}: {other:?}"),
        }
    }
}

#[test]
fn only_packages_may_have_hyphens() {
    let parse = |text: &str| crate::protobuf::Schema::parse(text, &[]);
    let schema = parse("package eu-1.a-b; message M { optional M m = 1; }").expect("valid");
    for text in [schema.print(true), schema.serialized().expect("a descriptor")] {
        assert_eq!(parse(&text).expect("valid").name(&[]), Some("eu-1.a-b.M"));
    }
    assert!(parse("message M-N {}").is_err());
}
