use super::condition::PATH_NAMES_MAX;
use super::*;
use chronik_core::batch::{Builder, RecordOut, Records};
use chronik_core::time::Timestamp;
use chronik_schema::{Numbers, Schema};

const UNTYPED: Types = [None, None];

fn filter(conditions: &[&str], expressions: &[&str], types: Types) -> Result<Filter, String> {
    let owned = |texts: &[&str]| Vec::from_iter(texts.iter().copied().map(String::from));
    Filter::new(&owned(conditions), &owned(expressions), types)
}

fn with_conditions(conditions: &[&str]) -> Filter {
    filter(conditions, &[], UNTYPED).expect("valid")
}

fn matches(filter: &mut Filter, key: Option<&[u8]>, value: &[u8], decode: &mut Decode<'_>) -> bool {
    let mut builder = Builder::new(Timestamp(7));
    let headers: [(&[u8], Option<&[u8]>); 4] =
        [(b"a.b", Some(b"1")), (b"a.b", Some(b"x=y")), (b"none", None), (b"a>b", Some(b"2"))];
    builder.push(&RecordOut { timestamp: None, key, value: Some(value), headers: &headers });
    let batch = builder.build();
    filter.matches(&Records::new(&batch.records).next().expect("one").expect("whole"), decode)
}

/// For a record with the key 17, and without a schema.
fn has(value: &str, condition: &str) -> bool {
    matches(&mut with_conditions(&[condition]), Some(b"17"), value.as_bytes(), &mut |_, _| None)
}

/// The conditions are separated by spaces.
#[track_caller]
fn assert_conditions(is_met: impl Fn(&str) -> bool, met: &str, unmet: &str) {
    for condition in met.split_whitespace() {
        assert!(is_met(condition), "{condition} is not met");
    }
    for condition in unmet.split_whitespace() {
        assert!(!is_met(condition), "{condition} is met");
    }
}

/// Whether a record with a binary value matches, and how many of its parts were decoded.
fn check(conditions: &[&str], expressions: &[&str]) -> (bool, usize) {
    let mut decoded = 0;
    let mut filter = filter(conditions, expressions, UNTYPED).expect("valid");
    let is_match = matches(&mut filter, Some(b"17"), b"\xff raw", &mut |part, _| {
        decoded += 1;
        (part == Part::Value).then(|| (r#"{"id":42,"size":"Größe"}"#.to_owned(), Format::Avro))
    });
    (is_match, decoded)
}

fn matches_with_schema(filter: &mut Filter, schema: &Schema, json: &str) -> bool {
    let payload = schema.encode(json, None).expect("valid");
    matches(filter, None, b"\xff", &mut |part, paths| {
        let json = schema.decode_for_paths(&payload, Numbers::Plain, paths).expect("valid");
        (part == Part::Value).then_some((json, schema.format()))
    })
}

fn hints(filter: &Filter) -> Vec<String> {
    filter.hints(JavaType::option).into_iter().filter_map(|hint| hint.text).collect()
}

#[test]
fn stored_bytes_are_compared_first_and_without_decoding() {
    assert_eq!(check(&["key=17", "header.a.b=1", "header.a.b=x=y"], &[]), (true, 0));
    for other in ["key=1", "value=raw", "header.none=", "header.a=1"] {
        assert_eq!(check(&["value.id=42", other], &["size"]), (false, 0), "{other}");
    }
}

#[test]
fn all_conditions_apply_and_a_part_is_decoded_once() {
    assert_eq!(check(&["value.id=42", "value.size=Größe", "key.=17"], &["(?i)GRÖ.E"]), (true, 2));
    assert_eq!(check(&["value.id=42", "value.id=4"], &[]), (false, 1));
    assert_eq!(check(&["value.id=4", "value.id=42"], &[]), (false, 1));
    assert_eq!(check(&[], &[r"^\d+$", r"\braw$", "^none", "x=y"]), (true, 0));
    assert_eq!(check(&[], &["raw", "RAW"]), (false, 2));
}

#[test]
fn a_field_is_compared_by_its_text() {
    let json = r#" { "a" : {"id": 42}, "a.b": {"c": null}, "list": [1, {"x": "}"}, true], "price": 9.50, "ten": 10,
        "t\u00e4": "a\"b", "text": "42", "wide": 18446744073709551617, "*": 1, "a<b": ">2", "pair": [1,2]}"#;
    assert_conditions(
        |condition| has(json, &format!("value{condition}")),
        r#".a.id=42 .a.b.c=null .list.1.x=} .list.2=true .price=9.5 .ten=10.0 .tä=a"b .text=42 .wide=18446744073709551617
           .*=1 .a<b=>2 .pair=[1,2]"#,
        ".id=42 .a.id=4 .a.idx=42 .a.id.x=42 .list.3=true .list.x=1 .ten=1 .none=null .wide=18446744073709551616
         .text=42.0 .*=10",
    );
    assert!(has("\u{feff}{\"id\":7}", "value.id=7"));
}

#[test]
fn numbers_are_compared_exactly() {
    for (json, same) in [("1.0E7", "10000000"), ("5e-05", "0.00005"), ("-120", "-1.2e+2"), ("-0.0", "0")] {
        assert_conditions(|operator| has(json, &format!("value.{operator}{same}")), "= <= >=", "!= < >");
    }
    assert_conditions(|condition| has("7", condition), "", "value.=007 value.>006 value.=");
    let ascending = [
        "-1e400",
        "-9007199254740993",
        "-9007199254740992",
        "-10",
        "-9.5",
        "-0.01",
        "0",
        "1e-400",
        "0.1",
        "0.10000000000000000001",
        "2",
        "1.01e2",
        "110",
        "18446744073709551616",
        "18446744073709551617",
    ];
    for (index, lower) in ascending.iter().enumerate() {
        for higher in &ascending[index + 1..] {
            for quote in ["", "\""] {
                let is_met = |json: &str, operator: &str, other: &str| {
                    has(&format!("{quote}{json}{quote}"), &format!("value.{operator}{other}"))
                };
                assert_conditions(|operator| is_met(lower, operator, higher), "!= < <=", "= > >=");
                assert_conditions(|operator| is_met(higher, operator, lower), "!= > >=", "= < <=");
            }
        }
    }
}

#[test]
fn texts_times_and_elements_are_compared() {
    let json = r#"{"name":"bob","none":null,"no":"n/a","ten":"10","at":"2026-05-01T08:00:00.5Z","wait":"10s","most":"Infinity",
        "items":[{"sku":"a","n":[1,2]},{"sku":"b","n":[]},{}],"empty":[],"quoted":"\"x\""}"#;
    assert_conditions(
        |condition| has(json, &format!("value.{condition}")),
        r#"name>ann name<c name!=ann none!=1 ten>9 ten<"9" wait>9.5s most>1e300 at>=2026-05-01 at>2026-05-01T08:00:00Z
           at<2026-05-01T07:00:01-01:00 items.*.sku=b items.*.sku!=a items.*.n.*>1 name="bob" name='bob' name="b\u006fb"
           quoted="x" quoted="\"x\"" ten="10""#,
        r#"name>bob name!=bob name!="bob" other!=1 none>0 none<1 no>5 no<5 at=2026-05-01T08:00:00.500Z items.*.sku=c
           items.*.n.*>2 empty.*!=1 items.sku=a quoted=x name="bob"#,
    );
    assert_conditions(
        |condition| has("\"x\"", condition),
        r#"key>9 key<=17 key!=1 key="17" value="x" header.a.b!=1 header.none!=1 header.a>b=2 header.a.b<2"#,
        r#"key>17 key!=17 key=17.0 value=x header.other!=1 header.none<1"#,
    );
    assert!(matches(&mut with_conditions(&["key!=a"]), None, b"", &mut |_, _| None));
}

#[test]
fn times_are_ordered_in_each_spelling_that_has_a_zone() {
    let is_after = |time: &str| {
        let json = r#"{"at":"2026-05-01T08:00:00.000Z"}"#;
        [">", "<"].map(|operator| has(json, &format!("value.at{operator}{time}")))
    };
    assert_eq!(is_after("2026-05-01 09:00 +0000"), [false, true]);
    assert_eq!(is_after("2026-05-01T09:00+02:00"), [true, false]);
    assert_eq!(is_after("2026-05-01T09:00:00+0200"), [true, false]);
    assert_eq!(is_after("2026-05-01T08:00Z"), [false, false]);
    assert_eq!(is_after("2026-05-01 09:00"), [false, false]);
}

#[test]
fn the_numbers_of_python_hide_no_field() {
    let json = r#"{"a": NaN, "b": {"c": [-Infinity, "]\"}", 2]}, "d": Infinity, "name": "Zo\u00eb"}"#;
    assert_conditions(
        |condition| has(json, &format!("value.{condition}")),
        "a=NaN b.c.0<-1e300 b.c.2=2 d>1e300 name=Zoë",
        "a>0 a<=0 d<0",
    );
    assert!(Pattern::text("Zoë").is_in(json.as_bytes()));
}

#[test]
fn other_bytes_have_no_fields() {
    let deep = format!("{{\"a\":{}", "[".repeat(100_000));
    for other in ["", "a=1", "{", "{\"a\"", "{\"a\":", "{1:1}", deep.as_str()] {
        assert!(!has(other, "value.a=1") && !has(other, "value.a.*!=1"), "{other:.20}");
    }
}

#[test]
fn protobuf_fields_have_their_defaults_their_declared_names_and_their_types() {
    let text = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message Pay { enum State { NEW = 0; PAID = 1; } string user_name = 1; bool done = 2; State state = 3; int32 tries = 4;
          uint64 cents = 5; repeated Line order_lines = 6; optional int32 tip = 7; google.protobuf.Timestamp at = 8; }
        message Line { int64 unit_price = 1; }"#;
    let schema = Schema::parse(Format::Protobuf, text, &[]).expect("valid");
    let json = r#"{"user_name":"ann","cents":"18446744073709551615","order_lines":[{"unit_price":10},{}],"at":"2026-05-01T08:00:00Z"}"#;
    assert_conditions(
        |condition| matches_with_schema(&mut with_conditions(&[&format!("value.{condition}")]), &schema, json),
        r#"done=false state=NEW tries=0 tries<1 user_name=ann userName=ann done!=true cents>18446744073709551614
           cents="18446744073709551615" order_lines.*.unit_price=0 orderLines.0.unit_price=1e1 order_lines.0.unitPrice>"9"
           orderLines.0={"unitPrice":"10"} at=2026-05-01T10:00:00.000+02:00"#,
        "done=true state=PAID tries!=0 tip=0 tip!=1 cents=18446744073709551614 order_lines.0.unit_price=0",
    );
    // A pattern sees the JSON that is printed.
    for (expression, is_found) in [("userName", true), ("false", false)] {
        let mut both = filter(&["value.done=false", "value.user_name=ann"], &[expression], UNTYPED).expect("valid");
        assert_eq!(matches_with_schema(&mut both, &schema, json), is_found, "{expression}");
    }
    let mut mistyped = with_conditions(&["value.trys=0"]);
    assert!(!matches_with_schema(&mut mistyped, &schema, json));
    assert_eq!(hints(&mistyped), ["no searched record has value.trys. The nearest is value.tries"]);
}

#[test]
fn avro_decimals_are_numbers() {
    let text = r#"{"type":"bytes","logicalType":"decimal","precision":30,"scale":2}"#;
    let schema = Schema::parse(Format::Avro, text, &[]).expect("valid");
    assert_conditions(
        |condition| matches_with_schema(&mut with_conditions(&[condition]), &schema, "12345678901234567890.50"),
        "value.=12345678901234567890.5 value.>12345678901234567890.49 value.>9",
        "value.=12345678901234567890.51 value.>12345678901234567890.5",
    );
}

#[test]
fn a_type_gives_bytes_their_value() {
    let long = 9_007_199_254_740_993_i64.to_be_bytes();
    let uuid = b"095d71cf-1255-4b9d-9e33-0ad575b3df5d";
    let is_met = |conditions: &[&str], expressions: &[&str]| {
        let mut typed = filter(conditions, expressions, [Some(JavaType::Long), Some(JavaType::Uuid)]).expect("valid");
        matches(&mut typed, Some(&long), uuid, &mut |_, _| panic!("a part with a type has no schema"))
    };
    assert_conditions(
        |condition| is_met(&[condition], &[]),
        "key=9007199254740993 key.=9007199254740993 key>9007199254740992 value=095D71CF-1255-4B9D-9E33-0AD575B3DF5D",
        "key=9007199254740992 key<0 value=095d71cf",
    );
    assert!(is_met(&[], &["^9007.*993$"]) && !is_met(&[], &["0992"]));
    assert!(filter(&["key.id=1"], &[], [Some(JavaType::Long), None]).is_err_and(|why| why.contains("Long has none")));
}

#[test]
fn text_is_found_in_the_escapes_of_json() {
    let is_in = |expression: &str, text: &str| Pattern::expression(expression).expect("valid").is_in(text.as_bytes());
    let json = r#"{"name": "Zo\u00eb \ud83d\ude00", "url": "a\/b", "path": "C:\\new", "said": "\"hi\"\n"}"#;
    for expression in ["Zoë 😀", "a/b", r"C:\\new", r#""hi"\n"#, "u00eb"] {
        assert!(is_in(expression, json) && is_in(expression, &format!("\0\0\0\0\x07{json}")), "{expression}");
    }
    assert!(Pattern::text("ZOË").is_in(json.as_bytes()));
    assert!(!is_in(r"C:\n", json) && !is_in(r"\t", r"C:\temp"), "these are no escapes");
    for broken in [r#""\u00"#, r#""\ud83d""#, r#""\ud83d\u00"#, "\"\\", r#""\u+0eb""#] {
        assert!(!is_in("ë", broken), "{broken}");
    }
}

#[test]
fn an_expression_can_limit_a_distance() {
    let pattern = Pattern::expression("error.{0,30}timeout").expect("valid");
    let is_in = |distance| pattern.is_in(format!("an error{}timeout", "ä".repeat(distance)).as_bytes());
    assert_eq!([0, 30, 31].map(is_in), [true, true, false]);
    assert!(pattern.is_in(b"\xff error: timeout"));
}

#[test]
fn a_condition_that_cannot_match_gets_a_hint() {
    let hint = |conditions: &[&str]| {
        let mut filter = with_conditions(conditions);
        for value in ["text", r#"{"paid":null}"#, r#"{"customer":{"userId":7},"items":[{"sku":"a"}],"paid":true}"#] {
            matches(&mut filter, Some(&17_i64.to_be_bytes()), value.as_bytes(), &mut |_, _| None);
        }
        hints(&filter).join("\n")
    };
    for (condition, end) in [
        ("value.custmer.userId=7", "no searched record has value.custmer.userId. The nearest is value.customer.userId"),
        ("value.user_id=7", "The nearest is value.customer.userId"),
        ("value.items.sku=a", "The nearest is value.items.*.sku"),
        ("value.items[0].sku=a", "The nearest is value.items.*.sku"),
        ("header.None=1", "The nearest is header.none"),
        ("key.id=1", "or has a schema with fields"),
        ("value.paid=True", "in no searched record can value.paid be compared with True. In one, it is true"),
        ("value.items=a", "Write value.items.* for any of its elements"),
        ("value.items.*.sku>5", "In one, it is \"a\""),
        ("key=17", "choose its type with --key-type"),
    ] {
        assert!(hint(&[condition]).ends_with(end), "{condition}: {}", hint(&[condition]));
    }
    for right in ["value.paid=false", "value.customer.userId>7", "value.items.*.sku=b", "header.a.b=2", "value=other"] {
        assert_eq!(hint(&[right]), "", "{right}");
    }
    assert!(hint(&["value.paid=false", "value.item.0.sku=a"]).starts_with("no searched record has value.item.0.sku"));
    assert!(hint(&["value=text", "value.paid=true"]).starts_with("no record that meets the conditions without a path"));
    assert_eq!(hint(&["value=other", "value.paid=true"]), "", "no record was examined for the path");
}

#[test]
fn highlights_are_at_the_matches() {
    let json = r#"{"name":"ä Zo\u00eb, zoë","items":[{"n":1},{"n": 20},{"n":3}]}"#;
    let filter = filter(&["value.items.*.n>2", "key=17", "header.h=1"], &[r"na", "ame", "x*"], UNTYPED).expect("valid");
    let filter = filter.containing("ZOË");
    let highlighted: Vec<&str> =
        filter.highlights(Part::Value, json, None).into_iter().map(|range| &json[range]).collect();
    assert_eq!(highlighted, ["name", r"Zo\u00eb", "zoë", "20", "3"]);
    assert_eq!(filter.highlights(Part::Key, "17", None).first(), Some(&(0..2)));
    assert_eq!(filter.highlights_in_header(b"h", "1").first(), Some(&(0..1)));
    assert!(filter.highlights_in_header(b"h", "2").is_empty() && filter.highlights_in_header(b"other", "1").is_empty());
}

#[test]
fn the_syntax_of_other_tools_gets_a_warning() {
    assert!(doubt("value.id==7").is_some_and(|it| it.contains("a single =")));
    assert!(doubt("value.id=>7").is_some_and(|it| it.contains(">=")));
    assert!(doubt("value.id[0]>1").is_some_and(|it| it.contains("items.0")));
    assert_eq!(["key=YQ==", "value.id=[1]", "value=<a>"].map(doubt), [None, None, None]);
}

#[test]
fn mistakes_are_refused() {
    let deep = format!("value{}=1", ".a".repeat(PATH_NAMES_MAX + 1));
    let others = ["key", "id=1", "header=1", "value.id~=1", "value.id<>1", "value.id = 1", "value.id> 1", "value.id<"];
    for wrong in others.into_iter().chain([deep.as_str()]) {
        assert!(filter(&[wrong], &[], UNTYPED).is_err_and(|why| why.contains(wrong)), "{wrong}");
    }
    assert!(filter(&[], &["("], UNTYPED).is_err_and(|why| why.contains("is not valid")));
    assert!(filter(&[], &["a.{900}c"], UNTYPED).is_err_and(|why| why.contains("too complex")));
}
