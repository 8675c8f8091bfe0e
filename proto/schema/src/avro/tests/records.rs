use super::*;
use crate::Numbers;

#[track_caller]
fn encoded(text: &str, value: &str) -> Vec<u8> {
    schema(text).encode(&json(value), None).unwrap()
}

#[track_caller]
fn assert_refused(text: &str, value: &str, expected: &str) {
    assert_has(schema(text).encode(&json(value), None).unwrap_err(), expected);
}

/// The payload is decoded as `value`, and both forms of its JSON give the payload again.
#[track_caller]
fn assert_both_ways(text: &str, payload: &[u8], value: &str) {
    let parsed = schema(text);
    assert_eq!(parsed.decode(payload, Numbers::Plain).unwrap(), json(value));
    assert_eq!(encoded(text, value), payload);
    assert_eq!(parsed.encode(&parsed.decode(payload, Numbers::WideAsText).unwrap(), None).unwrap(), payload);
}

fn logical(kind: &str, name: &str) -> String {
    format!("{{'type':'{kind}','logicalType':'{name}'}}")
}

/// In a union, because a schema of only bytes has no length.
const PRICE: &str = "['null',{'type':'bytes','logicalType':'decimal','precision':6,'scale':2}]";

#[test]
fn each_type_has_its_encoding_and_its_json() {
    assert_both_ways("'null'", &[], "null");
    assert_both_ways("'boolean'", &[1], "true");
    assert_both_ways("'int'", &[0xff, 0xff, 0xff, 0xff, 0x0f], "-2147483648");
    assert_both_ways("'long'", &[0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1], "9223372036854775807");
    assert_both_ways("'float'", &0.1_f32.to_le_bytes(), "0.1");
    assert_both_ways("'float'", &f32::NAN.to_le_bytes(), "'NaN'");
    assert_both_ways("'double'", &(-1e300_f64).to_le_bytes(), "-1e300");
    assert_both_ways("'string'", b"\x06\xc3\xa4\n", "'ä\\n'");
    assert_both_ways(&with_field("'bytes'"), b"\x08a\\\0\x9b", "{'a':'a\\\\\\u0000\\u009B'}");
    assert_both_ways("'bytes'", b"no length", "'no length'");
    assert_both_ways("{'type':'enum','name':'E','symbols':['B','A']}", &[2], "'A'");
    assert_both_ways("{'type':'array','items':'int'}", &[4, 1, 2, 0], "[-1,1]");
    assert_both_ways("{'type':'array','items':'null'}", &[4, 0], "[null,null]");
    assert_both_ways("{'type':'map','values':'int'}", b"\x04\x02z\x02\x02a\x04\0", "{'z':1,'a':2}");
    assert_eq!(schema("'long'").decode(&[2], Numbers::WideAsText).unwrap(), json("'1'"));
    // Two blocks, of which the first states its size.
    assert_eq!(
        schema("{'type':'array','items':'int'}").decode(&[3, 4, 2, 4, 2, 6, 0], Numbers::Plain).unwrap(),
        "[1,2,3]"
    );
}

#[test]
fn a_branch_is_named_only_if_its_value_does_not_tell_it() {
    assert_both_ways("['null','string','long']", &[0], "null");
    assert_both_ways("['null','string','long']", b"\x02\x021", "'1'");
    assert_both_ways("['null','string','long']", &[4, 2], "1");
    assert_both_ways("['int','long']", &[2, 2], "{'long':1}");
    assert_both_ways("['string','float']", &[2, 0, 0, 0x80, 0x7f], "{'float':'Infinity'}");
    assert_both_ways(&format!("[{},{}]", record("A", ""), record("n.B", "")), &[2], "{'n.B':{}}");
    let map = "['string',{'type':'map','values':'string'}]";
    assert_both_ways(map, b"\x02\x02\x02k\0\0", "{'k':''}");
    assert_both_ways(map, b"\x02\x02\x0cstring\0\0", "{'map':{'string':''}}");
}

#[test]
fn a_value_without_a_name_takes_the_branch_that_keeps_it() {
    let branch = |text: &str, value| encoded(text, value)[0] / 2;
    let numbers = "['float','double','int','long']";
    assert_eq!(["1", "4000000000", "0.1", "1.0", "{'float':1}"].map(|value| branch(numbers, value)), [2, 3, 1, 1, 0]);
    assert_eq!(branch("['long','bytes','string']", "'12'"), 2);
    let events = format!("[{},{}]", with_field("'int'"), record("S", "{'name':'R','type':'int'}"));
    assert_eq!(["{'a':1}", "{'R':{'a':1}}", "{'R':1}"].map(|value| branch(&events, value)), [0, 0, 1]);
    assert_refused(&events, "{'b':1}", "an object fits no branch of [R, S]");
    assert_refused(&events, "{'R':{'a':true}}", "field a: true is not a value of the type int");
}

#[test]
fn missing_fields_take_their_default_or_null() {
    assert_eq!(encoded(&with_field("['long','string'],'default':'7'"), "{}"), b"\x02\x027");
    assert_eq!(encoded(&with_field("['int','null']"), "{}"), [2]);
    assert_eq!(encoded(&with_field(&format!("{PRICE},'default':'0'")), "{}"), b"\x02\x020");
    let nested = record("S", "{'name':'b','type':'int','default':2},{'name':'c','type':'int'}");
    assert_eq!(encoded(&with_field(&format!("{nested},'default':{{'c':3}}")), "{}"), [4, 6]);
    assert_refused(&with_field("'int'"), "{}", "field a: it is missing and has no default");
    assert_refused(&with_field("'string','default':null"), "{}", "field a: it is missing, and its default is invalid");
}

#[test]
fn json_that_does_not_fit_is_refused_with_its_field() {
    let lines = record(
        "Order",
        &format!("{{'name':'lines','type':{{'type':'array','items':['null',{}]}}}}", with_field("'int'")),
    );
    assert_refused(&lines, "{'lines':[null,{'a':'1'}]}", "field lines[1].a: '1' is not a value of the type int");
    assert_refused(&lines, "{'lines':[{'A':1}]}", "field lines[0].A: R has no such field; its fields are a");
    assert_refused(&lines, "{'lines':[7]}", "field lines[0]: 7 is not a value of the type [null, R]");
    assert_refused("['null','int']", "2147483648", "out of range; int is from -2147483648 to 2147483647");
    assert_refused("['null','long']", "1.5", "1.5 is not a value of the type long");
    assert_refused("'float'", "1e39", "out of range for a float");
    assert_refused("'bytes'", "'€'", "does not stand for bytes");
    assert_refused("{'type':'fixed','name':'F','size':2}", "'abc'", "has the length 3, but fixed F takes 2");
    assert_refused("{'type':'enum','name':'E','symbols':['A','B']}", "'a'", "use one of A, B");
    assert_has(schema("'int'").encode("1", Some("Order")).unwrap_err(), "only a Protobuf schema has messages");
}

#[test]
fn damaged_records_are_refused_with_their_field() {
    let overlong = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2];
    for (field, payload, expected) in [
        ("'int'", &[2_u8, 0][..], "the value ends after 1 of the record"),
        ("'int'", &[0x80], "field a: the record ends before this value does"),
        ("'int'", &[0xff, 0xff, 0xff, 0xff, 0x10], "is not encoded as an int"),
        ("'int'", &[0x80, 0x80, 0x80, 0x80, 0x80, 0], "is not encoded as an int"),
        ("'long'", &overlong, "more than 64 bits"),
        ("'boolean'", &[2], "a boolean is the byte 0 or 1, but this is 2"),
        ("'double'", &[0; 7], "(bytes needed: 8, left: 7)"),
        ("'bytes'", &[1], "the length -1 is negative"),
        ("'string'", b"\x04a", "(bytes needed: 2, left: 1)"),
        ("'string'", b"\x02\xff", "field a: the string is not valid UTF-8"),
        ("{'type':'enum','name':'E','symbols':['A']}", &[2], "there is no symbol 1: the enum has 1"),
        ("['null','R']", &[2, 2, 1], "field a.a.a: there is no branch -1"),
        ("{'type':'array','items':'boolean'}", &[2, 0, 4, 1, 7, 0], "field a[2]: a boolean"),
        ("{'type':'array','items':'boolean'}", &[1, 4, 0, 0], "does not have the size that it states"),
        ("{'type':'map','values':'boolean'}", b"\x02\x02k\x07\0", "field a.k: a boolean"),
        ("{'type':'map','values':'null'}", b"\x02\x02\xff\0", "not valid UTF-8"),
    ] {
        let parsed = schema(&with_field(field));
        assert_has(parsed.check(payload).unwrap_err(), expected);
        assert_eq!(parsed.decode(payload, Numbers::Plain).map(drop), parsed.check(payload));
    }
}

#[test]
fn times_are_text_of_iso_8601() {
    for (kind, name, number, text) in [
        ("int", "date", "19782", "'2024-02-29'"),
        ("int", "date", "-719162", "'0001-01-01'"),
        ("int", "date", "2932896", "'9999-12-31'"),
        ("int", "date", "2932897", "2932897"),
        ("int", "time-millis", "86399999", "'23:59:59.999'"),
        ("long", "time-micros", "-1", "-1"),
        ("long", "timestamp-millis", "-1", "'1969-12-31T23:59:59.999Z'"),
        ("long", "timestamp-micros", "9223372036854775807", "9223372036854775807"),
        ("long", "timestamp-nanos", "-9223372036854775808", "'1677-09-21T00:12:43.145224192Z'"),
        ("long", "local-timestamp-micros", "1000000000000001", "'2001-09-09T01:46:40.000001'"),
        ("long", "date", "1", "1"),
    ] {
        assert_both_ways(&logical(kind, name), &encoded(&logical(kind, name), number), text);
    }
    let millis = logical("long", "timestamp-millis");
    assert_eq!(encoded(&millis, "'1970-01-01 01:30+01:30'"), [0]);
    assert_eq!(encoded(&millis, "'1969-12-31T23:00:00.020000-01:00'"), [40]);
    for wrong in ["1970-01-01T00:00:00", "1970-01-01T00:00:00.0001Z", "2023-02-29T00:00Z", "1970-01-01T24:00Z", "ä"] {
        assert_refused(&millis, &format!("'{wrong}'"), "write it like '2025-01-31T12:30:00.000Z'");
    }
}

#[test]
fn decimals_are_exact_numbers() {
    assert_both_ways(PRICE, &[2, 2, 0], "0.00");
    assert_both_ways(PRICE, &[2, 2, 0x80], "-1.28");
    assert_both_ways(PRICE, &[2, 4, 0, 0x80], "1.28");
    assert_both_ways(PRICE, &[2, 4, 0xff, 0], "-2.56");
    assert_both_ways(PRICE, &[2, 2, b'5'], "0.53");
    // Too many digits for the type, and for any.
    let decoded = |payload: &[u8]| schema(PRICE).decode(payload, Numbers::Plain).unwrap();
    assert_eq!(decoded(b"\x02\x06abc"), "63821.79");
    assert_eq!(decoded(&[&[2, 100], &[b'1'; 50][..]].concat()), format!("\"\\u0000{}\"", "1".repeat(50)));
    let wide = "{'type':'fixed','name':'F','size':16,'logicalType':'decimal','precision':38}";
    assert_both_ways(wide, &(1 - 10_i128.pow(38)).to_be_bytes(), &format!("-{}", "9".repeat(38)));
    assert_both_ways(wide, &12_i128.to_be_bytes(), "12");
    for same in ["12.5", "'12.500'", "1250e-2", "'1.25E+1'", "{'bytes':'12.5'}"] {
        assert_eq!(encoded(PRICE, same), [2, 4, 4, 0xe2]);
    }
    assert_refused(PRICE, "0.001", "0.001 has more than 2 digits after the point");
    assert_refused(PRICE, "1e999999999", "has more than 4 digits before the point");
}

#[test]
fn a_text_for_a_decimal_is_a_number_except_in_avros_own_json() {
    for (text, number, bytes) in [("'5'", "5.00", "0.53"), ("'1.5'", "1.50", "32230.93"), ("'0E1'", "0.00", "31634.41")]
    {
        let parsed = schema(&PRICE.replace('6', "7"));
        let decoded = |payload: Vec<u8>| parsed.decode(&payload, Numbers::Plain).unwrap();
        assert_eq!(decoded(encoded(PRICE, text)), number);
        assert_eq!(decoded(parsed.encode_avro_json(&json(text)).unwrap()), bytes);
    }
    assert_eq!(schema(PRICE).encode_avro_json("1.5").unwrap(), encoded(PRICE, "1.5"));
    for beyond in ["''", "'1.5'"] {
        let error = schema(PRICE).encode_avro_json(&json(beyond)).unwrap_err();
        assert!(error.to_string().contains("no decimal of this precision"), "{error}");
    }
    for no_number in ["'12,50'", "''", "' 1'", "'1 000'", "{'bytes':'\\u0004\\u00e2'}"] {
        assert_refused(PRICE, no_number, "is no decimal; write it like 12.50");
    }
}

#[test]
fn a_value_gets_the_only_record_that_it_spells() {
    let (order, reason) = ("{'name':'order','type':'int'}", "{'name':'reason','type':['null','string']}");
    let (refunded, shipped) = (record("Refunded", &format!("{order},{reason}")), record("Shipped", order));
    assert_eq!(encoded(&format!("[{refunded},{shipped}]"), "{'order':1}"), [2, 2]);
    assert_eq!(encoded(&format!("[{shipped},{refunded}]"), "{'order':1,'reason':null}"), [2, 2, 0]);
    assert_eq!(encoded(&format!("[{},{refunded}]", record("Empty", "")), "{'order':1}"), [2, 2, 0]);
    let noted = record("Noted", &format!("{{'name':'order','type':'string'}},{reason}"));
    assert_refused(&format!("[{noted},{shipped}]"), "{'order':'one'}", "field order");
    let twins = format!("[{shipped},{}]", record("Packed", order));
    assert_refused(&twins, "{'order':1}", "fits the records Shipped, Packed; name one");
    assert_eq!(encoded(&twins, "{'Packed':{'order':1}}"), [2, 2]);
    assert_eq!(encoded(&with_field(&format!("{twins},'default':{{'order':1}}")), "{}"), [0, 2]);
}

#[test]
fn a_uuid_in_bytes_is_text() {
    let uuid = "{'type':'fixed','name':'F','size':16,'logicalType':'uuid'}";
    assert_both_ways(uuid, b"0123456789abcdef", "'30313233-3435-3637-3839-616263646566'");
    assert_eq!(encoded(uuid, "'0123456789abcdef'"), b"0123456789abcdef");
}
