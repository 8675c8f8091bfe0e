//! Each test names the rules that a change breaks in both directions.

use super::{edition, parse, proto3, try_parse};
use crate::Schema;

const NONE: &[&str] = &[];

fn rules(reader: &Schema, writer: &Schema) -> Vec<&'static str> {
    reader.reads(writer).iter().map(|found| found.rule).collect()
}

/// `backward`: the new schema reads the old one's records. `forward` is the reverse.
#[track_caller]
fn assert_change(old: &str, new: &str, backward: &[&str], forward: &[&str]) {
    let (old_schema, new_schema) = (parse(old), parse(new));
    assert_eq!(rules(&new_schema, &old_schema), backward, "backward from {old} to {new}");
    assert_eq!(rules(&old_schema, &new_schema), forward, "forward from {old} to {new}");
}

fn in_proto2(fields: &str) -> String {
    format!("message M {{ {fields} }} message A {{}} message B {{}} enum E {{ E0 = 0; }} enum F {{ F0 = 0; }}")
}

fn in_proto3(fields: &str) -> String {
    proto3(&in_proto2(fields))
}

#[test]
fn optional_fields_may_come_go_and_be_renamed() {
    assert_change(&in_proto3("bool a = 1;"), &in_proto3("bool a = 1; A b = 2; map<bool, A> c = 3;"), NONE, NONE);
    assert_change(&in_proto3("bool a = 1; string b = 2;"), &in_proto3("string a = 2; bool b = 1;"), NONE, NONE);
    assert_change(&in_proto3("bool a = 1;"), &in_proto3("string a = 2;"), NONE, NONE);
    assert_change(&in_proto2("optional bool a = 1;"), &in_proto3("bool a = 1;"), NONE, NONE);
}

#[test]
fn the_package_must_stay() {
    let with = |package: &str| proto3(&format!("{package} message M {{ N n = 1; }} message N {{}}"));
    let changed = &["PACKAGE_CHANGED"];
    assert_change(&with("package a;"), &with("package b;"), changed, changed);
    assert_change(&with(""), &with("package b;"), changed, changed);
    assert_change(&with("package a;"), &with("package a;"), NONE, NONE);
}

#[test]
fn a_message_may_be_added_or_moved_but_not_removed() {
    let removed = &["MESSAGE_REMOVED"];
    assert_change("message A {}", "message A {} message B { message C {} }", NONE, removed);
    assert_change("message A { message B {} }", "message A {}", removed, NONE);
    assert_change("message A {}", "message B {}", removed, removed);
    assert_change("message A {} message B {}", "message B {} message A {}", NONE, NONE);
    assert_change("message A { optional group G = 1 {} }", "message A {}", NONE, NONE);
}

#[test]
fn enums_and_their_values_may_change() {
    assert_change("enum E { A = 0; B = 1; } enum F { C = 0; }", "enum E { X = 0; Y = 2; }", NONE, NONE);
}

#[test]
fn a_field_must_keep_its_message_type() {
    let changed = &["MESSAGE_TYPE_CHANGED"];
    assert_change(&in_proto3("A a = 1;"), &in_proto3("B a = 1;"), changed, changed);
    assert_change(&in_proto3("A a = 1;"), &in_proto3(".A a = 1;"), NONE, NONE);
    let changed = &["TYPE_CHANGED"];
    for other in ["bytes a = 1;", "E a = 1;", "map<bool, A> a = 1;"] {
        assert_change(&in_proto3("A a = 1;"), &in_proto3(other), changed, changed);
    }
    let delimited = edition(&in_proto2("A a = 1 [features.message_encoding = DELIMITED];"));
    assert_change(&in_proto3("A a = 1;"), &delimited, changed, changed);
}

#[test]
fn required_fields_may_neither_come_nor_go() {
    let (added, removed) = (&["REQUIRED_FIELD_ADDED"], &["REQUIRED_FIELD_REMOVED"]);
    assert_change(&in_proto2(""), &in_proto2("required bool a = 1;"), added, removed);
    assert_change(&in_proto2("required A a = 1;"), &in_proto2(""), removed, added);
    assert_change(&in_proto2("required bool a = 1;"), &in_proto2("required bool b = 1;"), NONE, NONE);
    assert_change(&in_proto2("optional string a = 1;"), &in_proto2("required string a = 1;"), added, NONE);
    let required = edition(&in_proto2("bool a = 1 [features.field_presence = LEGACY_REQUIRED];"));
    assert_change(&in_proto2(""), &required, added, removed);
    assert_change(&in_proto2("required bool a = 1;"), &required, NONE, NONE);
}

#[test]
fn a_oneof_may_grow_or_go_but_not_lose_a_part() {
    let both = in_proto3("oneof o { bool a = 1; bool b = 2; }");
    let (removed, joined) = (&["ONEOF_FIELD_REMOVED"], &["FIELDS_JOINED_IN_ONEOF"]);
    assert_change(&both, &in_proto3("oneof o { bool a = 1; }"), removed, NONE);
    assert_change(&both, &in_proto3("oneof renamed { bool a = 1; }"), removed, NONE);
    assert_change(&both, &in_proto3("oneof o { bool a = 1; } bool b = 2;"), NONE, joined);
    let only = in_proto3("oneof o { bool a = 1; }");
    assert_change(&only, &in_proto3("bool a = 1;"), NONE, NONE);
    assert_change(&only, &in_proto3("bool a = 1; oneof o { bool c = 3; }"), NONE, removed);
    assert_change(&both, &in_proto3("oneof renamed { bool a = 1; bool b = 2; }"), NONE, NONE);
    assert_change(&both, &in_proto3(""), NONE, NONE);
    let changed = &["TYPE_CHANGED"];
    assert_change(&both, &in_proto3("oneof o { bool a = 1; string b = 2; }"), changed, changed);
}

#[test]
fn existing_fields_may_not_be_joined_in_a_oneof() {
    let (joined, both) = (&["FIELDS_JOINED_IN_ONEOF"], in_proto3("oneof o { bool a = 1; bool b = 2; }"));
    assert_change(&in_proto3("bool a = 1; bool b = 2;"), &both, joined, NONE);
    assert_change(&in_proto3("optional bool a = 1; optional bool b = 2;"), &both, joined, NONE);
    assert_change(&in_proto3("oneof x { bool a = 1; } oneof y { bool b = 2; }"), &both, joined, NONE);
    assert_change(&in_proto3("bool a = 1;"), &both, NONE, NONE);
    assert_change(&in_proto3("string a = 1;"), &both, &["TYPE_CHANGED"], &["TYPE_CHANGED"]);
}

#[test]
fn a_number_must_keep_its_explicit_label() {
    let changed = &["LABEL_CHANGED"];
    let field = |label: &str, kind: &str| in_proto3(&format!("{label} {kind} a = 1;"));
    for kind in ["int32", "sint64", "fixed32", "sfixed64", "float", "double", "bool", "E"] {
        assert_change(&field("optional", kind), &field("repeated", kind), changed, changed);
        assert_change(&field("", kind), &field("optional", kind), NONE, NONE);
        assert_change(&field("", kind), &field("repeated", kind), NONE, NONE);
    }
    for kind in ["string", "bytes", "A"] {
        assert_change(&field("optional", kind), &field("repeated", kind), NONE, NONE);
    }
    let (optional, required) = (in_proto2("optional int32 a = 1;"), in_proto2("required int32 a = 1;"));
    assert_change(&optional, &required, &["LABEL_CHANGED", "REQUIRED_FIELD_ADDED"], changed);
}

#[test]
fn a_scalar_must_stay_in_its_group() {
    let groups: [&[&str]; 7] = [
        &["int32", "int64", "uint32", "uint64", "bool", "E", "F"],
        &["sint32", "sint64"],
        &["string", "bytes"],
        &["fixed32", "sfixed32"],
        &["fixed64", "sfixed64"],
        &["float"],
        &["double"],
    ];
    for form in ["{} a = 1;", "map<string, {}> a = 1;"] {
        let schemas =
            |group: usize| groups[group].iter().map(move |kind| (group, kind, in_proto3(&form.replace("{}", kind))));
        let all: Vec<_> =
            (0..groups.len()).flat_map(schemas).map(|(group, kind, text)| (group, kind, parse(&text))).collect();
        for (group, kind, reader) in &all {
            for (other_group, other_kind, writer) in &all {
                let expected = if group == other_group { NONE } else { &["TYPE_CHANGED"] };
                assert_eq!(rules(reader, writer), expected, "{form}: {kind} reads {other_kind}");
            }
        }
    }
}

#[test]
fn a_map_is_compared_by_its_key_and_value() {
    let map = in_proto3("map<int32, A> a = 1;");
    assert_change(&map, &in_proto3("map<uint64, A> renamed = 1;"), NONE, NONE);
    assert_change(&map, &in_proto3("map<string, A> a = 1;"), &["TYPE_CHANGED"], &["TYPE_CHANGED"]);
    assert_change(&map, &in_proto3("map<int32, B> a = 1;"), &["MESSAGE_TYPE_CHANGED"], &["MESSAGE_TYPE_CHANGED"]);
}

#[test]
fn changed_imports_are_followed() {
    let with = |far: &str| {
        let near = proto3("import \"far\"; message Near { map<bool, Far> far = 1; Near again = 2; }");
        try_parse(&proto3("import \"near\"; message M { Near near = 1; }"), &[("far", far), ("near", &near)]).unwrap()
    };
    let old = with("message Far { optional int32 a = 1; } message Unused { optional bool a = 1; }");
    for (far, backward, forward) in [
        ("message Far { optional int64 a = 1; optional bool b = 2; }", NONE, NONE),
        ("message Far { optional string a = 1; }", &["TYPE_CHANGED"], &["TYPE_CHANGED"]),
        ("message Far { required bool b = 2; }", &["REQUIRED_FIELD_ADDED"], &["REQUIRED_FIELD_REMOVED"]),
    ] {
        assert_eq!(rules(&with(far), &old), backward, "{far}");
        assert_eq!(rules(&old, &with(far)), forward, "{far}");
    }
}

#[test]
fn a_refusal_names_the_field_the_rule_and_a_remedy() {
    let with =
        |kind: &str| parse(&proto3(&format!("package shop; message Order {{ message Line {{ {kind} price = 3; }} }}")));
    assert_eq!(
        with("string").reads(&with("double"))[0].to_string(),
        "field shop.Order.Line.price: the number 3 is string in the reader and double in the writer (TYPE_CHANGED); keep the \
         type, or add a field with a new number and reserve the old one"
    );
}

#[test]
fn a_message_type_may_move_to_another_package_or_out_of_an_import() {
    let home = |kind: &str| format!("message Outer {{ message Home {{ {kind} id = 1; }} }}");
    let imported = |package: &str, kind: &str| {
        let text = proto3(&format!("import \"home\"; message M {{ {package}.Outer.Home home = 1; }}"));
        try_parse(&text, &[("home", &proto3(&format!("package {package}; {}", home(kind))))]).unwrap()
    };
    let old = imported("a", "int32");
    assert_eq!(rules(&imported("b.c", "int64"), &old), NONE);
    assert_eq!(rules(&imported("b.c", "string"), &old), ["TYPE_CHANGED"]);
    let own = parse(&proto3(&format!("message M {{ Outer.Home home = 1; }} {}", home("int32"))));
    assert_eq!(rules(&own, &old), NONE);
    assert_eq!(rules(&old, &own), ["MESSAGE_REMOVED"]);
}

#[test]
fn pairs_of_messages_with_one_name_have_a_limit() {
    let with = |package_of: fn(usize) -> usize| {
        let flags: String = (1..=250).map(|it| format!("bool f{it} = {it};")).collect();
        let file = |it| (format!("p{it}"), proto3(&format!("package p{it}; message N {{ {flags} }}")));
        let files: Vec<_> = (0..50).map(file).collect();
        let imports: String = files.iter().map(|it| format!("import \"{}\";", it.0)).collect();
        let fields: String = (1..2_500).map(|it| format!("p{}.N f{it} = {it};", package_of(it))).collect();
        let references: Vec<_> = files.iter().map(|it| (it.0.as_str(), it.1.as_str())).collect();
        try_parse(&proto3(&format!("{imports} message M {{ {fields} }}")), &references).unwrap()
    };
    assert_eq!(rules(&with(|field| field / 50), &with(|field| field % 50)), ["TOO_COMPLEX"]);
}
