//! Without its limit, each of these inputs would take hours, gigabytes, or more stack than a thread has.

use super::*;
use crate::Numbers;
use crate::avro::binary::write_long;
use crate::limits::{RECORD_DEPTH_MAX, RECORD_ITEMS_MAX, SCHEMA_DEPTH_MAX};

#[track_caller]
fn assert_too_large(text: &str, expected: &str) {
    let Err(SchemaError::TooLarge(message)) = parse_with(text, &[]) else { panic!("it is not too large") };
    assert_has(message, expected);
}

fn joined(count: usize, part: impl Fn(usize) -> String) -> String {
    (0..count).map(part).collect::<Vec<_>>().join(",")
}

/// A reference with the records `T0` to `T{last}`. Each has fields of these types, where `#` is the record before it.
fn chain(last: usize, types: &[&str]) -> String {
    let fields = joined(types.len(), |at| format!("{{'name':'f{at}','type':{}}}", types[at]));
    let records = joined(last, |at| record(&format!("T{}", at + 1), &fields.replace('#', &format!("'T{at}'"))));
    format!("[{},{records}]", record("T0", ""))
}

#[test]
fn the_depth_of_a_schema_is_bounded_as_written_and_as_printed() {
    let nested = |depth| {
        let around = |inner, at| record(&format!("R{at}"), &format!("{{'name':'a','type':['null',{inner}]}}"));
        (0..depth).fold("'int'".to_owned(), around)
    };
    let deepest = schema(&nested(SCHEMA_DEPTH_MAX));
    assert_eq!(deepest.reads(&deepest), []);
    assert_too_large(&nested(SCHEMA_DEPTH_MAX + 1), "levels deep");
    assert_too_large(&("{'type':'map','values':".repeat(65) + "'int'" + &"}".repeat(65)), "more than 64 levels deep");
    let flat = chain(3_000, &["#"]);
    assert_too_large(&format!("[{{'type':'map','values':'T3000'}},{}", &flat[1..]), "more than 64 levels deep");
}

#[test]
fn a_long_namespace_cannot_multiply_memory() {
    let fields = joined(1_000, |at| format!("{{'name':'f{at}','type':'R'}}"));
    assert_too_large(&record(&format!("{}.R", "n".repeat(100_000)), &fields), "shorten the namespaces");
}

#[test]
fn the_printed_text_must_fit_the_limit_too() {
    assert_too_large(&format!("{{'type':'int','x':[{}0]}}", "1e6,".repeat(110_000)), "as the registry prints it");
}

#[test]
fn a_long_chain_of_types_overflows_no_stack() {
    let long = parse_with("'T3000'", &[&chain(3_000, &["['null',#]"])]).unwrap();
    assert_eq!(long.identity(false).lines().count(), 3_002);
    assert_eq!(long.reads(&long)[0].rule, "TOO_COMPLEX");
    assert_has(long.check(&[2; 3_000]).unwrap_err(), "more than 100 levels deep");
    let endless = schema(&with_field("'R','default':{}"));
    assert_has(endless.check(&[]).unwrap_err(), "more than 100 levels deep");
    assert_has(endless.encode("{}", None).unwrap_err(), "more than 100 levels deep");
}

#[test]
fn a_record_may_be_as_deep_as_the_limit() {
    let list = schema(&with_field("['null','R']"));
    let payload = |depth: usize| [vec![2; depth - 1], vec![0]].concat();
    let deepest = list.decode(&payload(RECORD_DEPTH_MAX), Numbers::Plain).unwrap();
    assert_eq!(list.encode(&deepest, None).unwrap(), payload(RECORD_DEPTH_MAX));
    assert_has(list.check(&payload(RECORD_DEPTH_MAX + 1)).unwrap_err(), "levels deep");
    assert_has(list.encode(&json(&format!("{{'a':{deepest}}}")), None).unwrap_err(), "levels deep");

    let empty = |root| parse_with(root, &[&chain(RECORD_DEPTH_MAX, &["#"])]).unwrap().check(&[]);
    assert_eq!(empty("'T99'"), Ok(()));
    assert_has(empty("'T100'").unwrap_err(), "levels deep");
}

#[test]
fn values_without_bytes_are_counted() {
    let array = |counts: &[i64]| {
        let mut payload = Vec::new();
        counts.iter().chain(&[0]).for_each(|&count| write_long(&mut payload, count));
        payload
    };
    let (nulls, most) = (schema("{'type':'array','items':'null'}"), RECORD_ITEMS_MAX as i64);
    assert_eq!(nulls.check(&array(&[most])), Ok(()));
    for counts in [&[most, 1][..], &[1 << 60], &[i64::MIN, 0]] {
        assert_has(
            nulls.decode(&array(counts), Numbers::Plain).unwrap_err(),
            "more than 1048576 values that take no bytes",
        );
    }
    assert_has(schema("{'type':'array','items':'int'}").check(&array(&[1 << 60])).unwrap_err(), "the record ends");
    let doubling = parse_with("'T60'", &[&chain(60, &["#", "#"])]).unwrap();
    assert_has(doubling.check(&[]).unwrap_err(), "values that take no bytes");
    assert_eq!(doubling.reads(&doubling), []);
}

#[test]
fn the_json_of_a_record_is_bounded() {
    let long = record("R", &format!("{{'name':'{}','type':'null'}}", "a".repeat(500_000)));
    let decoded = schema(&format!("{{'type':'array','items':{long}}}")).decode(&[0x80, 0x80, 0x01, 0], Numbers::Plain);
    assert_has(decoded.unwrap_err(), "more than 67108864 bytes as JSON");
}

#[test]
fn defaults_and_the_search_for_branches_take_bounded_steps() {
    let doubling = parse_with("'T60'", &[&chain(60, &["#,'default':{}", "#,'default':{}"])]).unwrap();
    assert_has(doubling.encode("{}", None).unwrap_err(), "steps");

    let twins =
        format!("[{},{}]", record("A", "{'name':'a','type':['A','B']}"), record("B", "{'name':'a','type':['A','B']}"));
    let value = "{'a':".repeat(60) + "1" + &"}".repeat(60);
    assert_has(schema(&twins).encode(&json(&value), None).unwrap_err(), "name the branches of its unions");
    let with_default = schema(&with_field(&format!("{twins},'default':{value}")));
    assert!(matches!(with_default.check_new(), Err(SchemaError::TooLarge(_))));

    let huge = "{'type':'fixed','name':'F','size':2000000000,'logicalType':'decimal','precision':9}";
    assert_has(schema(huge).encode("1", None).unwrap_err(), "67108864 bytes to encode");
}

#[test]
fn a_union_of_hundreds_of_records_is_compared_and_one_of_thousands_is_refused() {
    let union = |records, fields, last: &str| {
        let fields = joined(fields, |at| format!("{{'name':'f{at}','type':'int'}}"));
        let records = joined(records, |at| record(&format!("R{at}"), &fields));
        schema(&format!("[{records},{}]", with_field(last)))
    };
    let (ints, longs) = (union(300, 30, "'int'"), union(300, 30, "'long'"));
    assert_eq!(ints.reads(&longs).iter().map(|it| &*it.field).collect::<Vec<_>>(), ["a"]);
    let wide = union(1_500, 2, "'int'");
    assert_eq!(wide.reads(&wide)[0].rule, "TOO_COMPLEX");
}
