use super::{edition, hex, parse, proto3};
use crate::{Numbers, Schema};

fn order() -> Schema {
    parse(&proto3(
        "package shop;
         message Order {
           int64 order_id = 1; string name = 2; repeated Line lines = 3; map<int32, string> notes = 4;
           repeated sint32 steps = 5; State state = 6; oneof pay { string card = 7; Line gift = 8; }
           optional uint32 count = 9; bytes tag = 10; Line first = 11; repeated fixed32 marks = 12;
           message Line { string sku = 1; float price = 2; }
         }
         enum State { NEW = 0; PAID = 1; }
         message Other { bool flag = 1; }",
    ))
}

fn decode(schema: &Schema, payload: &str) -> String {
    schema.decode(&hex(payload), Numbers::Plain).unwrap()
}

/// The JSON and the bytes stand for each other.
#[track_caller]
fn assert_same(schema: &Schema, json: &str, payload: &str) {
    assert_eq!(schema.encode(json, None).unwrap(), hex(payload), "{json}");
    assert_eq!(decode(schema, payload), json);
}

#[track_caller]
fn assert_refused(schema: &Schema, payload: &str, expected: &str) {
    let error = schema.check(&hex(payload)).unwrap_err();
    assert!(error.to_string().starts_with(expected), "{payload}: {error}");
    assert_eq!(schema.decode(&hex(payload), Numbers::Plain), Err(error));
}

#[test]
fn records_have_the_json_mapping() {
    let order = order();
    assert_same(&order, "{}", "00");
    assert_same(&order, r#"{"orderId":"-1","name":"ä\n"}"#, "00 08ffffffffffffffffff01 1203c3a40a");
    assert_same(&order, r#"{"lines":[{"price":0.1},{}]}"#, "00 1a05 15cdcccc3d 1a00");
    assert_same(&order, r#"{"lines":[{"price":"-Infinity"},{"price":-0.0}]}"#, "00 1a05 15000080ff 1a05 1500000080");
    assert_same(&order, r#"{"notes":{"0":"","2":"b"}}"#, "00 2204 0800 1200 2205 0802 120162");
    assert_same(&order, r#"{"steps":[-1,64],"state":"PAID"}"#, "00 2a03 01 8001 3001");
    assert_same(&order, r#"{"state":7,"card":"","count":0,"tag":"+/8="}"#, "00 3007 3a00 4800 5202fbff");
}

#[test]
fn fields_on_the_paths_of_a_search_have_their_defaults_and_declared_names() {
    let order = order();
    for (payload, paths, json) in [
        ("00 0807", ".name", r#"{"orderId":"7","name":""}"#),
        ("00 0807", ".order_id .orderId", r#"{"orderId":7,"order_id":7}"#),
        ("00", ".state .state .steps.0 .notes", r#"{"notes":{},"steps":[],"state":"NEW"}"#),
        ("00", ".count .card .first.sku", "{}"),
        ("00 1a00 1a03 0a0161 5a00", ".lines.*.sku", r#"{"lines":[{"sku":""},{"sku":"a"}],"first":{}}"#),
        ("00 1a00 1a00", ".lines.0.other", r#"{"lines":[{"sku":"","price":0.0},{}]}"#),
        ("00 0807 5a00", ".first", r#"{"orderId":"7","first":{}}"#),
    ] {
        let paths: Vec<String> = paths.split(' ').map(String::from).collect();
        assert_eq!(order.decode_for_paths(&hex(payload), Numbers::Plain, &paths).unwrap(), json, "{paths:?}");
    }
    let map = parse(&proto3("message M { map<string, M> by_name = 1; bool is_set = 2; }"));
    let decoded = map.decode_for_paths(&hex("00 0a05 0a03612e62"), Numbers::Plain, &[".by_name.a.b.is_set".into()]);
    assert_eq!(decoded.unwrap(), r#"{"by_name":{"a.b":{"is_set":false}}}"#);
}

#[test]
fn decoding_sees_what_other_readers_see() {
    let order = order();
    assert_eq!(decode(&order, "00 0801 0802 1200 3000"), r#"{"orderId":"2"}"#);
    assert_eq!(decode(&order, "00 2802 2a0104 2806"), r#"{"steps":[1,2,3]}"#);
    assert_eq!(decode(&order, "00 5a03 0a0161 5a05 150000803f"), r#"{"first":{"sku":"a","price":1.0}}"#);
    assert_eq!(decode(&order, "00 4203 0a0161 3a0162 4200"), r#"{"gift":{}}"#);
    assert_eq!(decode(&order, "00 2203 120161 2202 0801 2205 120162 0800"), r#"{"notes":{"0":"b","1":""}}"#);
}

#[test]
fn encoding_takes_all_spellings_of_the_mapping() {
    let order = order();
    let expected = order.encode(r#"{"orderId":"1000","state":"PAID","count":5,"tag":"+/8="}"#, None).unwrap();
    let other = r#"{"tag":"-_8","count":"5","state":1,"order_id":1e3,"name":"","lines":null,"steps":[],"gift":null}"#;
    assert_eq!(order.encode(other, None).unwrap(), expected);
}

#[test]
fn encoding_names_the_field_of_a_mistake() {
    let order = order();
    for (json, expected) in [
        ("[]", "expected an object for the message shop.Order, found an array"),
        ("{", "invalid JSON at line 1"),
        (
            r#"{"lines":[{},{"cost":1}]}"#,
            "field lines[1].cost: the message shop.Order.Line has no such field; it has sku, price",
        ),
        (r#"{"lines":[{"price":1e39}]}"#, "field lines[0].price: expected a number that fits into float, found 1e39"),
        (r#"{"lines":[null]}"#, "field lines[0]: expected an object"),
        (r#"{"lines":{}}"#, "field lines: expected an array"),
        (r#"{"notes":{"x":""}}"#, "field notes.x: expected an integer that fits into int32, found \"x\""),
        (r#"{"count":-1}"#, "field count: expected an integer that fits into uint32, found -1"),
        (r#"{"orderId":9223372036854775808}"#, "field orderId: expected an integer that fits into int64"),
        (r#"{"orderId":1.5}"#, "field orderId: expected an integer"),
        (r#"{"steps":[2147483648]}"#, "field steps[0]: expected an integer that fits into sint32"),
        (r#"{"name":5}"#, "field name: expected a string, found 5"),
        (r#"{"tag":"!"}"#, "field tag: expected bytes in base64"),
        (r#"{"state":"paid"}"#, "field state: expected a value of the enum shop.State (NEW, PAID), found \"paid\""),
        (r#"{"card":"","gift":{}}"#, "field gift: the oneof pay has card already"),
        (r#"{"orderId":1,"order_id":1}"#, "field order_id: the field is also given as orderId"),
    ] {
        let error = order.encode(json, None).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{json}: {error}");
    }
}

#[test]
fn the_check_reads_to_the_last_byte_and_names_the_field() {
    let order = order();
    assert_refused(&order, "00 1a00 0801 1a03 0a01ff", "field lines[1].sku: the string is not valid UTF-8");
    assert_refused(
        &order,
        "00 1a02 1001",
        "field lines[0].price: the number 2 is float in the schema, which is 4 bytes",
    );
    assert_refused(&order, "00 1205 61", "field name: the bytes end in the middle of a value");
    assert_refused(&order, "00 12 ffffffffffffffffff01", "field name: the bytes end");
    assert_refused(&order, "00 08 ffffffffffffffffffff01", "field order_id: a varint has more than 10 bytes");
    assert_refused(&order, "00 2a01 80", "field steps: the bytes end");
    assert_refused(&order, "00 6203 000000", "field marks: the bytes end");
    assert_refused(&order, "00 0801 00", "a tag has no valid field number");
    assert_refused(&order, "00 0801 0e", "a tag has no valid field number");
    assert_refused(&order, "00 0801 08", "field order_id: the bytes end");
}

#[test]
fn unknown_fields_must_only_be_well_formed() {
    let order = order();
    assert_eq!(decode(&order, "00 7801 7a01ff 7d00000000 7b 0a00 7c 0801"), r#"{"orderId":"1"}"#);
    assert_refused(
        &order,
        "00 7a05ff",
        "the bytes end in the middle of a value, in a field with the unknown number 15",
    );
    assert_refused(&order, "00 7b 74", "a group ends that has not begun");
    assert_refused(&order, "00 7c", "a group ends that has not begun");
}

#[test]
fn proto2_has_required_fields_closed_enums_groups_and_extensions() {
    let schema = parse(
        "message M {
           required int32 id = 1; repeated E e = 2; repeated group G = 3 { required string s = 1; }
           extensions 10;
         }
         enum E { A = 1; } extend M { optional bool more = 10; }",
    );
    assert_same(&schema, r#"{"id":0,"e":["A"],"g":[{"s":""}],"[more]":true}"#, "00 0800 1001 1b 0a00 1c 5001");
    assert_eq!(decode(&schema, "00 0800 1b 0a01ff 1c"), "{\"id\":0,\"g\":[{\"s\":\"\u{fffd}\"}]}");
    assert_refused(&schema, "00", "field id: the field is required and missing");
    assert_refused(&schema, "00 0800 1b 0a00 1c 1b 1c", "field g[1].s: the field is required and missing");
    assert_refused(&schema, "00 0800 1b 0a00", "field g[0]: the bytes end");
    assert_refused(&schema, "00 0800 1202 0102", "field e: 2 is no value of the enum E");
    assert_eq!(schema.encode("{}", None).unwrap_err().to_string(), "field id: the field is required and missing");
    assert!(schema.encode(r#"{"id":0,"e":[2]}"#, None).is_err());
}

#[test]
fn an_entry_needs_its_value_if_that_has_required_fields() {
    let schema = parse("message M { map<bool, V> m = 1; map<bool, M> n = 2; } message V { required bool b = 1; }");
    assert_refused(&schema, "00 0a00", "field m[0].value: the field is required and missing");
    assert_eq!(decode(&schema, "00 0a04 12020800 1200"), r#"{"m":{"false":{"b":false}},"n":{"false":{}}}"#);
}

#[test]
fn fields_with_one_name_in_json_have_their_declared_names() {
    assert_same(
        &parse("message M { optional bool a_b = 1; optional bool aB = 2; }"),
        r#"{"a_b":true,"aB":false}"#,
        "00 0801 1000",
    );
}

#[test]
fn the_features_of_an_edition_change_the_encoding() {
    let fields = "message M { int32 a = 1; repeated int32 b = 2; M c = 3; string d = 4; }";
    let json = r#"{"a":0,"b":[1],"c":{}}"#;
    let plain = parse(&edition(fields));
    assert_same(&plain, json, "00 0800 120101 1a00");
    assert_refused(&plain, "00 2201ff", "field d: the string is not valid UTF-8");
    let changed = parse(&edition(&format!(
        "option features = {{ field_presence: IMPLICIT repeated_field_encoding: EXPANDED }};
         option features.message_encoding = DELIMITED; option features.utf8_validation = NONE; {fields}"
    )));
    assert_eq!(changed.encode(json, None).unwrap(), hex("00 1001 1b1c"));
    assert_eq!(changed.check(&hex("00 2201ff")), Ok(()));
}

#[test]
fn the_path_selects_the_message() {
    let order = order();
    for (name, full_name, path) in [
        ("Order", "shop.Order", "00"),
        ("shop.Other", "shop.Other", "0202"),
        (".shop.Order.Line", "shop.Order.Line", "040002"),
    ] {
        assert_eq!(order.encode("{}", Some(name)).unwrap(), hex(path));
        assert_eq!(order.name(&hex(path)), Some(full_name));
    }
    assert_eq!(decode(&order, "0200 0801"), r#"{"orderId":"1"}"#);
    assert_eq!(decode(&order, "0202 0801"), r#"{"flag":true}"#);
    // The last is a record without a path.
    for payload in ["", "0204", "0201", "01", "0400", "040004", "feffffffffffffffff01", "0801 120161"] {
        assert_refused(&order, payload, "the bytes after the schema id do not begin with the path");
    }
    let error = order.encode("{}", Some("Line")).unwrap_err().to_string();
    assert_eq!(error, "the schema declares no message Line; it has Order, Order.Line, Other");
    assert_refused(&parse("enum E { A = 0; }"), "00", "the schema declares no message");
}

#[test]
fn a_path_may_count_the_entries_of_maps_or_not() {
    let schema =
        parse(&proto3("message O { map<bool, bool> m = 1; message A { bool a = 1; } message B { string b = 1; } }"));
    assert_eq!(decode(&schema, "040002 0801"), r#"{"a":true}"#);
    assert_eq!(decode(&schema, "040004 0a0178"), r#"{"b":"x"}"#);
    assert_eq!(decode(&schema, "040000 0801"), r#"{"a":true}"#);
    assert_eq!(decode(&schema, "040002 0a0178"), r#"{"b":"x"}"#);
}

fn well_known(file: &str, name: &str) -> Schema {
    let imports = format!("import \"google/protobuf/{file}.proto\"; import \"google/protobuf/duration.proto\";");
    parse(&proto3(&format!("{imports} message M {{ google.protobuf.{name} v = 1; }} message N {{ bool b = 1; }}")))
}

#[test]
fn times_and_durations_are_texts() {
    let time = well_known("timestamp", "Timestamp");
    assert_same(&time, r#"{"v":"1970-01-01T00:00:00Z"}"#, "00 0a00");
    assert_same(&time, r#"{"v":"1969-12-31T23:59:59.000000001Z"}"#, "00 0a0d 08ffffffffffffffffff01 1001");
    let again = |json: &str| time.decode(&time.encode(json, None)?, Numbers::Plain);
    assert_eq!(again(r#"{"v":"2024-03-01T00:30:00.5+01:00"}"#).unwrap(), r#"{"v":"2024-02-29T23:30:00.500Z"}"#);
    for edge in [r#"{"v":"0001-01-01T00:00:00Z"}"#, r#"{"v":"9999-12-31T23:59:59.999999Z"}"#, r#"{"v":{"nanos":-1}}"#] {
        assert_eq!(again(edge).unwrap(), edge);
    }
    for wrong in
        ["2023-02-29T00:00:00Z", "2023-00-01T00:00:00Z", "2023-01-01T00:00:00", "2023-01-01", "0000-01-01T00:00:00Z"]
    {
        let error = again(&format!("{{\"v\":\"{wrong}\"}}")).unwrap_err().to_string();
        assert!(error.starts_with("field v: expected a time such as"), "{wrong}: {error}");
    }
    let duration = well_known("duration", "Duration");
    assert_same(&duration, r#"{"v":"1.000001s"}"#, "00 0a05 0801 10e807");
    assert_same(&duration, r#"{"v":"-0.000000001s"}"#, "00 0a0b 10ffffffffffffffffff01");
    assert_same(&duration, r#"{"v":{"seconds":"1","nanos":-1}}"#, "00 0a0d 0801 10ffffffffffffffffff01");
}

#[test]
fn other_well_known_types_have_their_own_forms() {
    assert_same(&well_known("wrappers", "Int64Value"), r#"{"v":"0"}"#, "00 0a00");
    assert_same(&well_known("field_mask", "FieldMask"), r#"{"v":"aB,c"}"#, "00 0a08 0a03615f62 0a0163");
    assert_same(&well_known("field_mask", "FieldMask"), r#"{"v":{"paths":["A"]}}"#, "00 0a03 0a0141");
    let value = well_known("struct", "Value");
    assert_same(&value, r#"{"v":null}"#, "00 0a02 0800");
    assert_same(&value, r#"{"v":{"a":[true]}}"#, "00 0a0f 2a0d 0a0b 0a0161 1206 3204 0a02 2001");
    let any = well_known("any", "Any");
    assert_same(&any, r#"{"v":{}}"#, "00 0a00");
    assert_same(&any, r#"{"v":{"@type":"/N","b":true}}"#, "00 0a08 0a022f4e 12020801");
    assert_same(&any, r#"{"v":{"@type":"/N","@bytes":"/w=="}}"#, "00 0a07 0a022f4e 1201ff");
    assert_same(&any, r#"{"v":{"@type":"/X","@bytes":"CAE="}}"#, "00 0a08 0a022f58 12020801");
    let duration = r#"{"v":{"@type":"/google.protobuf.Duration","value":"1s"}}"#;
    assert_eq!(any.decode(&any.encode(duration, None).unwrap(), Numbers::Plain).unwrap(), duration);
    let error = any.encode(r#"{"v":{"@type":"/X","b":true}}"#, None).unwrap_err().to_string();
    assert!(error.starts_with("field v.@type: the schema does not have the type /X"), "{error}");
}
