use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{parse, proto3, try_parse};
use crate::limits::{
    INCOMPATIBILITIES_MAX, PROTOBUF_NAME_BYTES_MAX, PROTOBUF_REQUIRED_FIELDS_MAX, RECORD_DEPTH_MAX, RECORD_ITEMS_MAX,
    SCHEMA_DEPTH_MAX,
};
use crate::protobuf::wire::Writer;
use crate::{Numbers, SchemaError};

#[track_caller]
fn assert_too_large(text: &str, expected: &str) {
    match try_parse(text, &[]) {
        Err(SchemaError::TooLarge(error)) => assert!(error.contains(expected), "{error}"),
        other => panic!("{other:?}"),
    }
}

/// `inner` in this many fields with one number, each in the next.
fn wrapped(number: u32, inner: &[u8], times: usize, before: &[u8]) -> Vec<u8> {
    (0..times).fold(inner.to_vec(), |inner, _| {
        let mut out = Writer(before.to_vec());
        out.bytes(number, &inner);
        out.0
    })
}

#[test]
fn messages_are_nested_up_to_the_limit() {
    let nested = |depth: usize| format!("{} map<bool, bool> m = 1; {}", "message M {".repeat(depth), "}".repeat(depth));
    let deepest = parse(&nested(SCHEMA_DEPTH_MAX));
    assert_eq!(parse(&deepest.serialized().unwrap()).identity(false), deepest.identity(false));
    let path = deepest.encode("{}", Some(&["M"; SCHEMA_DEPTH_MAX].join("."))).unwrap();
    assert_eq!(deepest.check(&path), Ok(()));
    let expected = "messages are nested more than 64 levels deep";
    assert_too_large(&nested(SCHEMA_DEPTH_MAX + 1), expected);
    assert_too_large(&nested(50_000), expected);
    assert_too_large(&format!("message M {{ {}", "optional group G = 1 {".repeat(40_000)), expected);
    for depth in [SCHEMA_DEPTH_MAX + 1, 5_000] {
        let message = wrapped(3, b"\x0a\x01M", depth - 1, b"\x0a\x01M");
        assert_too_large(&STANDARD.encode(wrapped(4, &message, 1, b"")), expected);
    }
}

#[test]
fn options_are_nested_up_to_the_limit() {
    let declared = "import \"google/protobuf/descriptor.proto\"; message R { optional R r = 1; }
                    extend google.protobuf.FileOptions { optional R r = 5000; }";
    let nested =
        |depth: usize| format!("{declared} option (r) = {}{{}}{};", "{ r ".repeat(depth - 1), "}".repeat(depth - 1));
    let deepest = parse(&nested(SCHEMA_DEPTH_MAX));
    assert_eq!(parse(&parse(&deepest.serialized().unwrap()).print(false)).identity(false), deepest.identity(false));
    let expected = "the values of an option are nested more than 64 levels deep";
    assert_too_large(&nested(SCHEMA_DEPTH_MAX + 1), expected);
    assert_too_large(&nested(100_000), expected);
    assert_too_large(&format!("{declared} option (r){} = {{}};", ".r".repeat(100_000)), expected);
    let mut descriptor = Writer(STANDARD.decode(parse(declared).serialized().unwrap()).unwrap());
    descriptor.bytes(8, &wrapped(5000, &wrapped(1, b"", 5_000, b""), 1, b""));
    assert_too_large(&STANDARD.encode(descriptor.0), expected);
}

#[test]
fn names_and_declarations_are_limited() {
    let name = |bytes: usize| "n".repeat(bytes);
    let longest =
        parse(&format!("package p; message {0} {{ optional {0} a = 1; }}", name(PROTOBUF_NAME_BYTES_MAX - 2)));
    parse(&longest.print(true));
    assert_too_large(&format!("package p; message {} {{}}", name(PROTOBUF_NAME_BYTES_MAX - 1)), "more than 512 bytes");
    assert_too_large(&format!("package {};", ["p"; 100_000].join(".")), "more than 512 bytes");
    assert_too_large(&format!("message M {{ optional bool {} = 1; }}", name(100_000)), "more than 512 bytes");
    assert_too_large(&format!("enum E {{ {} }}", "A=0;".repeat(100_000)), "more than 100000 types, fields");
    let ranges: Vec<_> = (1..20).map(|number| number.to_string()).collect();
    assert_too_large(&format!("message M {{ extensions {} [a = 1]; }}", ranges.join(",")), "more than 16 ranges");
}

#[test]
fn a_schema_must_fit_into_the_limit_when_it_is_printed() {
    let with = |count: usize| {
        let fields: String = (1..=count).map(|n| format!("M f{n} = {n};")).collect();
        proto3(&format!("package {}; message M {{ {fields} }}", "p".repeat(500)))
    };
    parse(&parse(&with(1_900)).print(true));
    assert_too_large(&with(2_100), "printed with indentation and full names, the schema has more than 1048576 bytes");
}

#[test]
fn the_last_of_the_required_fields_is_checked() {
    let with = |count| {
        format!("message M {{ {} }}", (1..=count).map(|n| format!("required bool f{n} = {n};")).collect::<String>())
    };
    assert_too_large(&with(PROTOBUF_REQUIRED_FIELDS_MAX + 1), "more than 1024 required fields");
    let schema = parse(&with(PROTOBUF_REQUIRED_FIELDS_MAX));
    let mut payload = Writer(vec![0]);
    (1..PROTOBUF_REQUIRED_FIELDS_MAX as u32).for_each(|number| payload.integer(number, 1));
    assert_eq!(schema.check(&payload.0).unwrap_err().field, "f1024");
    payload.integer(1024, 1);
    assert_eq!(schema.check(&payload.0), Ok(()));
    assert_eq!(parse("message M {}").reads(&schema).len(), INCOMPATIBILITIES_MAX);
}

#[test]
fn a_long_chain_of_types_is_compared_without_recursion() {
    let chain: String = (0..5_000).map(|n| format!("message M{n} {{ M{} next = 1; }}", n + 1)).collect();
    let with = |last: &str| {
        let imported = proto3(&format!("{chain} message M5000 {{ {last} end = 1; }}"));
        try_parse(&proto3("import \"chain\"; message Top { M0 first = 1; }"), &[("chain", &imported)]).unwrap()
    };
    assert_eq!(with("bool").reads(&with("string"))[0].field, "M5000.end");
}

#[test]
fn records_are_nested_up_to_the_limit() {
    let schema = parse(&proto3("message M { M m = 1; }"));
    let payload = |depth: usize| [&[0][..], &wrapped(1, b"", depth - 1, b"")].concat();
    let json = |depth: usize| format!("{}{{}}{}", "{\"m\":".repeat(depth - 1), "}".repeat(depth - 1));
    assert_eq!(schema.decode(&payload(RECORD_DEPTH_MAX), Numbers::Plain).unwrap(), json(RECORD_DEPTH_MAX));
    assert_eq!(schema.encode(&json(RECORD_DEPTH_MAX), None).unwrap(), payload(RECORD_DEPTH_MAX));
    let unknown_groups = [&[0][..], &[0x13; 100_000]].concat();
    for error in [
        schema.check(&payload(RECORD_DEPTH_MAX + 1)).unwrap_err(),
        schema.check(&payload(5_000)).unwrap_err(),
        schema.check(&unknown_groups).unwrap_err(),
        schema.encode(&json(RECORD_DEPTH_MAX + 1), None).unwrap_err(),
    ] {
        assert!(error.cause.starts_with("messages are nested more than 100 levels deep"), "{error}");
    }
}

#[test]
fn an_any_in_an_any_is_decoded_only_up_to_the_limit() {
    let schema = parse(&proto3("import \"google/protobuf/any.proto\"; message M { google.protobuf.Any a = 1; }"));
    let payload = wrapped(1, &wrapped(2, b"", 1_000, b"\x0a\x13google.protobuf.Any"), 1, b"\0");
    let json = schema.decode(&payload, Numbers::Plain).unwrap();
    assert_eq!((json.matches("@type").count(), json.matches("@bytes").count()), (RECORD_DEPTH_MAX - 1, 1));
    assert!(schema.encode(&json, None).is_ok());
}

#[test]
fn decoding_is_limited_and_the_check_is_not() {
    let name = "n".repeat(100_000);
    let schema =
        parse(&proto3(&format!("message M {{ repeated bool b = 1; repeated M m = 2 [json_name = \"{name}\"]; }}")));
    let many = wrapped(1, &vec![0; RECORD_ITEMS_MAX + 1], 1, b"\0");
    let wordy = [&[0][..], &b"\x12\x02\x12\0".repeat(1_000)].concat();
    for (payload, expected) in [(many, "more than 1048576 values"), (wordy, "more than 67108864 bytes as JSON")] {
        assert_eq!(schema.check(&payload), Ok(()));
        let error = schema.decode(&payload, Numbers::Plain).map(|json| json.len()).unwrap_err();
        assert!(error.cause.contains(expected), "{error}");
    }
}
