//! `chronik produce --schema` and `chronik consume --decode`.

use super::{SIZE, Site, order};
use serde_json::{Value, json};

const PROTO: &str = "syntax = \"proto3\"; message First { bool a = 1; } message Second { string name = 1; }";
const OBJECT: &str = r#"{"type":"object","properties":{"n":{"type":"integer"}},"required":["n"]}"#;

fn consume(site: &Site, topic_and_options: &str) -> String {
    site.run(&format!("consume {topic_and_options} -o beginning -e")).ok().out
}

fn as_json(site: &Site, topic_and_options: &str) -> Vec<Value> {
    let lines = consume(site, &format!("{topic_and_options} --json"));
    lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[test]
fn records_of_each_format_have_the_bytes_of_serializers_and_are_decoded_again() {
    let site = Site::start();
    site.register("size", SIZE);
    site.register("avro-value --reference Size=size@1", &order(r#",{"name":"size","type":"Size"}"#));
    site.register("proto-value", PROTO);
    site.register("json-value", OBJECT);
    for (topic, option, line, bytes) in [
        ("avro", "", r#"{"id":-2,"size":"L"}"#, &b"\0\0\0\0\x02\x03\x02"[..]),
        ("proto", " --message Second", r#"{"name":"x"}"#, b"\0\0\0\0\x03\x02\x02\x0a\x01x"),
        ("json", "", r#"{"n":1}"#, b"\0\0\0\0\x04{\"n\":1}"),
    ] {
        for registry in [String::new(), format!(" --registry {}", site.http)] {
            site.pipe(&format!("produce {topic} --schema{option}{registry}"), format!("\u{feff}{line}\r\n\r\n")).ok();
        }
        assert_eq!(site.run(&format!("consume {topic} -o 1 -e -f %v")).bytes, bytes);
        site.pipe(&format!("produce {topic} --schema{option} --id-in-header"), line).ok();
        let (headed, path_bytes) =
            (site.run(&format!("consume {topic} -o 2 -e -f %h")).bytes, if topic == "proto" { 2 } else { 0 });
        assert!(headed.starts_with(b"__value_schema_id=\x01") && headed.len() == 18 + 17 + path_bytes, "{headed:?}");
        assert_eq!(site.run(&format!("consume {topic} -o 2 -e -f %v")).bytes, bytes[5 + path_bytes..]);
        for registry in [String::new(), format!(" --registry {}", site.http)] {
            assert_eq!(consume(&site, &format!("{topic} --decode{registry}")), format!("{line}\n").repeat(3));
        }
    }
}

#[test]
fn a_filter_finds_fields_by_their_schema() {
    let site = Site::start();
    site.register("t-key", "\"string\"");
    site.register("t-value", &order(""));
    site.pipe("produce t --schema t-value --key-schema t-key -k |", "\"a\"|{\"id\":41}\n\"b\"|{\"id\":42}\n").ok();
    for options in ["--where value.id=42", "--where key.=b", "--decode --grep id.:42"] {
        assert_eq!(consume(&site, &format!("t -f %o {options}")), "1", "{options}");
    }
    assert_eq!(site.run("consume t -o 0 -e --where value.id=42").bytes, b"\0\0\0\0\x02\x54\n");
}

#[test]
fn a_filter_finds_protobuf_fields_as_they_are_declared() {
    let site = Site::start();
    site.register("t-value", "syntax = \"proto3\"; message Pay { string user_name = 1; bool done = 2; }");
    let lines = "17|{\"user_name\":\"ann\"}\n18|{\"user_name\":\"bob\",\"done\":true}\n";
    site.pipe("produce t --schema --key-type long -k |", lines).ok();
    for condition in ["value.done=false", "value.user_name=ann", "value.userName!=bob", "key=17"] {
        let found = site.run(&format!("consume t -e --decode --key-type long -f %k|%v --where {condition}")).ok();
        assert_eq!((found.out.as_str(), found.err.as_str()), ("17|{\"userName\":\"ann\"}", ""), "{condition}");
    }
    site.run("consume t -o 0 -e --decode -f %k").ends(0, "If it is the Long 17 of Java, add --key-type long");
    site.run("consume t -e --grep userName").ends(0, "only with --decode");
}

#[test]
fn json_keeps_its_fields_and_can_be_written_with_another_schema() {
    let site = Site::start();
    site.register(":.x:t-key", "\"string\"");
    site.register(":.x:t-value", &order(""));
    let lines = "\"a\"|{\"id\":9007199254740993}\n\"b\"|-\n";
    site.pipe("produce t --schema :.x:t-value --key-schema :.x:t-key -k | --null-marker -", lines).ok();
    assert_eq!(consume(&site, r"t --decode --context x -f %k|%v\n --null-marker -"), lines);
    let (plain, decoded) = (as_json(&site, "t"), as_json(&site, "t --decode=values --context .x"));
    let mut expected = plain[0].clone();
    expected["value_decoded"] = json!({ "id": 9007199254740993_i64 });
    expected["value_schema"] = json!({ "id": 2, "format": "AVRO", "subject": ":.x:t-value", "version": 1 });
    assert_eq!(decoded, [expected, plain[1].clone()]);

    site.register("u-value", &order(r#",{"name":"note","type":"string","default":"none"}"#));
    let lines = consume(&site, "t --decode=values --context x --json");
    site.pipe("produce u --input json", &lines).ends(1, "Add --schema");
    site.pipe("produce u --input json --schema -H __value_schema_id=stale", &lines).ok();
    assert_eq!(consume(&site, "u --decode"), "{\"id\":9007199254740993,\"note\":\"none\"}\n\n");
    assert_eq!(as_json(&site, "u")[0]["key"], plain[0]["key"]);
}

#[test]
fn an_edited_copy_keeps_the_bytes_of_its_untouched_parts() {
    let site = Site::start();
    site.pipe("schema register t-key - --format json", "{}").ok();
    site.pipe("schema register t-value - --format protobuf", PROTO).ok();
    // The key has a space, and the value has the unknown field 2.
    site.pipe(
        "produce t --input json",
        r#"{"key":"\u0000\u0000\u0000\u0000\u0001[1, 2]","value_hex":"00000000020008011001"}"#,
    )
    .ok();
    let (line, write) = (as_json(&site, "t --decode").remove(0), "produce t --input json --schema --key-schema");
    site.pipe(write, line.to_string()).ok();
    let mut edited = line.clone();
    edited["value_decoded"] = json!({});
    site.pipe(write, edited.to_string()).ends(1, "fields that its schema lacks");
    for name in ["value", "value_hex"] {
        edited.as_object_mut().expect("an object").remove(name);
    }
    site.pipe(write, edited.to_string()).ok();
    let parts = |it: &Value| ["key", "key_hex", "value", "value_hex"].map(|name| it[name].clone());
    let [first, copy, changed] = &Vec::from_iter(as_json(&site, "t").iter().map(parts))[..] else {
        panic!("three records")
    };
    assert_eq!((copy, &changed[..2]), (first, &first[..2]));
    assert_ne!(changed, first);
}

#[test]
fn a_text_for_a_decimal_holds_bytes_only_with_an_option() {
    let site = Site::start();
    site.register("t-value", r#"{"type":"bytes","logicalType":"decimal","precision":12,"scale":2}"#);
    site.pipe("produce t --schema", "\"1.5\"\n\"12,50\"").ends(1, "--avro-json");
    site.pipe("produce t --schema --avro-json", "\"1.5\"").ok();
    assert_eq!(consume(&site, "t --decode"), "1.50\n32230.93\n");
}

#[test]
fn a_line_that_does_not_match_ends_the_command_with_its_number_and_its_field() {
    let site = Site::start();
    site.write("t.avsc", order(""));
    site.pipe("produce t --schema", "{}").ends(1, "chronik schema register");
    site.pipe("produce t --schema t.avsc", "{}").ends(2, "is a file");
    assert_eq!(site.run("topic list --json").ok().json(), json!([]));
    site.register("t-value", &order(""));
    let failed = site.pipe("produce t --schema", "{\"id\":1}\n\n{\"id\":true}\n{\"id\":4}\n");
    failed
        .ends(1, "line 3 of standard input was not written: its value does not match version 1 of t-value: field id: ");
    assert_eq!(consume(&site, "t --decode"), "{\"id\":1}\n");
    site.pipe("produce t --schema", "{\n  \"id\": 1\n}").ends(1, "on one line");
    for wrong in ["--schema --message Order", "--key-schema t-value", "--id-in-header", "--registry-user alice"] {
        site.pipe(&format!("produce t {wrong}"), "{\"id\":1}").ends(2, "");
    }
}

#[test]
fn what_cannot_be_decoded_is_printed_as_bytes_unless_the_registry_is_down() {
    let site = Site::start();
    site.register("t-value", SIZE);
    let values = ["74657874", "000000000102", "000000000108", "000000000941"];
    site.pipe("produce t --input json", values.map(|hex| format!("{{\"value_hex\":\"{hex}\"}}\n")).concat()).ok();
    let printed = site.run("consume t -o beginning -e --decode");
    assert_eq!(printed.bytes, b"text\n\"L\"\n\0\0\0\0\x01\x08\n\0\0\0\0\x09A\n");
    printed.ends(0, "the value at offset 2 of t partition 0 is printed as bytes: it does not match schema 1");
    let records = as_json(&site, "t --decode");
    assert_eq!(records[3]["value_error"], "it names schema 9, which the registry does not have");
    assert_eq!((records[0].get("value_error"), &records[3]["value"]), (None, &json!("\0\0\0\0\x09A")));

    let closed = chronik_kit::ports::free_port().expect("a free port");
    let in_group = "consume t --group g --from-beginning -e --decode";
    assert_eq!(site.run(&format!("{in_group} --registry 127.0.0.1:{closed}")).ends(1, "offset 1").out, "text\n");
    site.run(in_group).ends(0, "\"L\"");
}

#[test]
fn records_are_written_and_read_with_the_schemas_of_their_topics_context() {
    let site = Site::start();
    let row =
        |field: &str| json!({"type": "record", "name": "R", "fields": [{"name": field, "type": "int"}]}).to_string();
    for (subject, field) in [("paid-value", "degrees"), (":.shop:paid-value", "cents"), (":.shop:plain-value", "cents")]
    {
        assert_eq!(site.register(subject, &row(field)), 1);
    }
    site.run("topic create paid --config confluent.schema.validation.context.name=.shop").ok();
    let (line, url) = ("{\"cents\":42}\n", format!(" --registry {}", site.http));
    site.pipe("produce paid --schema", line).ok();
    site.pipe(&format!("produce paid --schema paid-value{url}"), line).ok();
    site.pipe("produce plain --schema :.shop:plain-value", line).ok();
    for registry in ["", &url] {
        assert_eq!(consume(&site, &format!("paid plain --decode{registry}")), line.repeat(3));
    }
    assert_eq!(consume(&site, "paid --decode --context ."), "{\"degrees\":42}\n".repeat(2));
}

#[test]
fn an_edited_copy_keeps_its_message_and_its_characters() {
    let site = Site::start();
    let proto = r#"syntax="proto3"; message Charge{string id=1;} message Refund{string id=2;}"#;
    site.pipe("schema register t-value - --format protobuf", proto).ok();
    site.pipe("produce t --schema --message Refund", r#"{"id":"old"}"#).ok();
    let mut line = as_json(&site, "t --decode").remove(0);
    line["value_decoded"]["id"] = "new".into();
    site.pipe("produce t --input json --schema", line.to_string()).ends(1, "Add --message Refund");
    site.pipe("produce t --input json --schema --message Refund", line.to_string()).ok();
    assert_eq!(as_json(&site, "t")[1]["value"], "\0\0\0\0\u{1}\u{2}\u{2}\u{12}\u{3}new");

    site.pipe("schema register u-value - --format json", "{}").ok();
    site.pipe("produce u --schema", r#"["\ud800"]"#).ends(1, "both halves of a surrogate pair");
    site.pipe("produce u", "\0\0\0\0\u{2}[\"\\ud800\"]").ok();
    assert!(as_json(&site, "u --decode")[0]["value_error"].as_str().is_some_and(|why| why.contains("surrogate pair")));
}
