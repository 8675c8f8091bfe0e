//! Each rule, in both directions.

use super::*;

/// `loose` reads `strict`, and `strict` does not read `loose`, by these rules.
#[track_caller]
fn one_way(strict: &str, loose: &str, expected: &str) {
    both(strict, loose, expected, "");
}

/// The rules by which the first does not read the second, and the second does not read the first. Each reads itself.
#[track_caller]
fn both(first: &str, second: &str, first_reading: &str, second_reading: &str) {
    let (a, b) = (schema(first), schema(second));
    assert_eq!([rules(&a, &b), rules(&b, &a)], [first_reading, second_reading], "{first} and {second}");
    assert_eq!([rules(&a, &a), rules(&b, &b)], ["", ""], "{first} and {second}");
    assert_eq!([a.reads(&b).is_empty(), b.reads(&a).is_empty()], [first_reading.is_empty(), second_reading.is_empty()]);
}

#[track_caller]
fn same(first: &str, second: &str) {
    both(first, second, "", "");
}

#[test]
fn annotations_may_change() {
    same(
        "{'title':'A','description':'a','default':1,'$id':'a','format':'date'}",
        "{'title':'B','default':2,'examples':[1]}",
    );
}

#[test]
fn types_may_only_widen() {
    one_way("{'type':'integer'}", "{'type':'number'}", "TYPE_NARROWED");
    one_way("{'type':'string'}", "{'type':['null','string']}", "TYPE_NARROWED");
    one_way("{'type':'object'}", "{}", "TYPE_NARROWED");
    one_way("false", "{'type':'null'}", "TYPE_CHANGED");
    both("{'type':'string'}", "{'type':'number'}", "TYPE_CHANGED", "TYPE_CHANGED");
    same("{'type':'string','maximum':1}", "{'type':'string'}");
}

#[test]
fn bounds_may_only_loosen() {
    let lower = [
        ("minimum", "MINIMUM"),
        ("exclusiveMinimum", "EXCLUSIVE_MINIMUM"),
        ("minLength", "MIN_LENGTH"),
        ("minItems", "MIN_ITEMS"),
        ("minProperties", "MIN_PROPERTIES"),
    ];
    for (min, min_rule) in lower {
        let max = min.replace("inimum", "aximum").replace("min", "max");
        let max_rule = min_rule.replace("MINIMUM", "MAXIMUM").replace("MIN_", "MAX_");
        one_way(&format!("{{'{min}':3}}"), &format!("{{'{min}':2}}"), &format!("{min_rule}_INCREASED"));
        one_way(&format!("{{'{min}':3}}"), "{}", &format!("{min_rule}_ADDED"));
        one_way(&format!("{{'{max}':2}}"), &format!("{{'{max}':3}}"), &format!("{max_rule}_DECREASED"));
        one_way(&format!("{{'{max}':2}}"), "{}", &format!("{max_rule}_ADDED"));
    }
    one_way("{'exclusiveMaximum':5}", "{'maximum':5}", "EXCLUSIVE_MAXIMUM_DECREASED");
    one_way("{'maximum':9007199254740992}", "{'maximum':9007199254740993}", "MAXIMUM_DECREASED");
    same("{@4,'minimum':1,'exclusiveMinimum':true}", "{'exclusiveMinimum':1.0,'minLength':0}");
}

#[test]
fn a_divisor_may_only_become_one_of_its_own() {
    one_way("{'multipleOf':0.3}", "{'multipleOf':0.1}", "MULTIPLE_OF_CHANGED");
    one_way("{'multipleOf':2}", "{}", "MULTIPLE_OF_ADDED");
    both("{'multipleOf':2}", "{'multipleOf':3}", "MULTIPLE_OF_CHANGED", "MULTIPLE_OF_CHANGED");
    same("{'type':'integer','multipleOf':0.5}", "{'type':'integer'}");
}

#[test]
fn a_pattern_may_only_go() {
    one_way("{'pattern':'^a'}", "{}", "PATTERN_ADDED");
    both("{'pattern':'^a'}", "{'pattern':'^[ab]'}", "PATTERN_CHANGED", "PATTERN_CHANGED");
}

#[test]
fn an_enum_may_only_grow_or_go() {
    one_way("{'enum':['a']}", "{'enum':['b','a']}", "ENUM_ARRAY_NARROWED");
    one_way("{'const':'a'}", "{'enum':['a',null]}", "ENUM_ARRAY_NARROWED");
    one_way("{'enum':['a']}", "{'type':'string'}", "ENUM_ADDED");
    both("{'const':1}", "{'const':2}", "ENUM_ARRAY_NARROWED", "ENUM_ARRAY_NARROWED");
    same("{'enum':[1,2]}", "{'oneOf':[{'const':2.0},{'const':1}]}");
    same("{'enum':[true,false]}", "{'type':'boolean'}");
}

#[test]
fn a_property_is_compared_with_its_namesake() {
    let with = |kind| format!("{{'properties':{{'a':{{'items':{{'properties':{{'b':{{'type':'{kind}'}}}}}}}}}}}}");
    one_way(&with("integer"), &with("number"), "TYPE_NARROWED a[].b");
}

#[test]
fn a_property_is_not_added_if_the_writer_is_open() {
    one_way("{'properties':{'a':{'type':'string'}}}", "{}", "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL a");
    same("{'properties':{'a':{'description':'anything'}}}", "{'additionalProperties':true}");

    let found = schema("{'properties':{'note':{'type':'string'}}}").reads(&schema("{}"));
    let expected = "field note: only the reader has this property, and the writer is open, so its records may have the property \
        with any value (PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL); a property can be added only if the writer has \
        \"additionalProperties\": false; use closed schemas, or a compatibility level that does not compare in this direction";
    assert_eq!(found[0].to_string(), expected);
}

#[test]
fn a_property_is_not_removed_if_the_reader_is_closed() {
    let closed = "{'additionalProperties':false}";
    let with_a = "{'properties':{'a':{'type':'string'}},'additionalProperties':false}";
    one_way(closed, with_a, "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL a");
    same(closed, "{'properties':{'a':false},'additionalProperties':false}");
}

#[test]
fn other_properties_may_only_loosen() {
    one_way("{'additionalProperties':false}", "{}", "ADDITIONAL_PROPERTIES_REMOVED");
    one_way(
        "{'additionalProperties':false}",
        "{'additionalProperties':{'type':'null'}}",
        "ADDITIONAL_PROPERTIES_REMOVED",
    );
    one_way("{'additionalProperties':{'type':'null'}}", "{}", "ADDITIONAL_PROPERTIES_NARROWED");
    one_way("{'additionalProperties':{'minimum':1}}", "{'additionalProperties':{'minimum':0}}", "MINIMUM_INCREASED *");
    one_way("{'propertyNames':{'maxLength':1}}", "{'propertyNames':{'maxLength':2}}", "PROPERTY_NAMES_NARROWED");
}

#[test]
fn a_property_that_one_side_lacks_is_compared_with_its_pattern_or_its_other_properties() {
    let with = |kind, rest| format!("{{'properties':{{'a':{{'type':'{kind}'}}}},{rest}}}");
    let added = "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL a, TYPE_NARROWED a";
    for rest in ["'additionalProperties':{'type':'number'}", "'patternProperties':{'^a':{'type':'number'}}"] {
        same(&with("number", rest), &format!("{{{rest}}}"));
        one_way(&with("integer", rest), &format!("{{{rest}}}"), added);
    }
    let integers = "'additionalProperties':{'type':'integer'}";
    let removed = "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL a, TYPE_NARROWED a";
    one_way(&format!("{{{integers}}}"), &with("number", integers), removed);
}

#[test]
fn patterns_of_properties_follow_the_rules_of_properties() {
    let closed = |patterns| format!("{{'patternProperties':{{{patterns}}},'additionalProperties':false}}");
    one_way(&closed("'^a':{'minimum':1}"), &closed("'^a':{'minimum':0}"), "MINIMUM_INCREASED ^a");
    one_way(&closed("'^a':true"), &closed("'^a':true,'^b':{'type':'null'}"), "PATTERN_PROPERTY_REMOVED ^b");
    one_way("{'patternProperties':{'^a':{'type':'null'}}}", "{}", "PATTERN_PROPERTY_ADDED ^a");
    both(
        &closed("'^a':true"),
        &closed("'^a':true,'b':{'type':'null'}"),
        "PATTERN_PROPERTY_REMOVED b",
        "PATTERN_PROPERTY_ADDED b",
    );
    let named = "{'properties':{'ab':{'type':'string'}},'additionalProperties':false}";
    both(named, &closed("'^a':{'type':'string'}"), "PATTERN_PROPERTY_REMOVED ^a", "");
    both(named, &closed("'^a':false"), "", "PATTERN_PROPERTY_ADDED ^a");
}

#[test]
fn a_newly_required_property_needs_a_default() {
    one_way("{'properties':{'a':{}},'required':['a']}", "{'properties':{'a':{}}}", "REQUIRED_ATTRIBUTE_ADDED a");
    one_way("{'required':['a','b']}", "{'required':['b']}", "REQUIRED_ATTRIBUTE_ADDED a");
    same("{'properties':{'a':{'default':null}},'required':['a']}", "{'properties':{'a':{}}}");
    same("{'properties':{'a':{'$ref':'#/x'}},'required':['a'],'x':{'default':1}}", "{}");

    let closed = "{'additionalProperties':false}";
    let new = |a| format!("{{'properties':{{'a':{a}}},'required':['a'],'additionalProperties':false}}");
    both(&new("{}"), closed, "REQUIRED_ATTRIBUTE_ADDED a", "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL a");
    both(&new("{'default':1}"), closed, "", "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL a");
}

#[test]
fn dependencies_may_only_loosen() {
    one_way("{'dependencies':{'a':['b']}}", "{}", "DEPENDENCY_ARRAY_ADDED a");
    one_way("{'dependencies':{'a':['b','c']}}", "{'dependencies':{'a':['c']}}", "DEPENDENCY_ARRAY_EXTENDED a");
    one_way("{'dependencies':{'a':{'required':['b']}}}", "{}", "DEPENDENCY_SCHEMA_ADDED a");
    let with_max = |max| format!("{{@2019,'dependentSchemas':{{'a':{{'maxProperties':{max}}}}}}}");
    one_way(&with_max(1), &with_max(2), "DEPENDENCY_SCHEMA_NARROWED a");
    same("{'dependencies':{'a':['b']}}", "{@2020,'dependentRequired':{'a':['b']}}");
    same("{'dependencies':{'a':['b']},'additionalProperties':false}", "{'additionalProperties':false}");
}

#[test]
fn items_may_only_loosen() {
    one_way("{'items':{'type':'integer'}}", "{'items':{'type':'number'}}", "TYPE_NARROWED []");
    one_way("{'items':{'type':'integer'}}", "{}", "ADDITIONAL_ITEMS_NARROWED");
    one_way("{'uniqueItems':true}", "{'uniqueItems':false}", "UNIQUE_ITEMS_ADDED");
    one_way("{'contains':{'minimum':2}}", "{'contains':{'minimum':1}}", "CONTAINS_NARROWED");
    let contains = |count| format!("{{@2019,'contains':{{'minimum':1}},{count}}}");
    one_way(&contains("'minContains':2"), &contains("'minContains':1"), "MIN_CONTAINS_INCREASED");
    one_way(&contains("'maxContains':1"), &contains("'maxContains':2"), "MAX_CONTAINS_DECREASED");
    one_way(&contains("'maxContains':1"), &contains("'minContains':1"), "MAX_CONTAINS_ADDED");
}

#[test]
fn tuples_follow_the_rules_of_properties() {
    let tuple = |items, rest| format!("{{'items':[true,{items}],'additionalItems':{rest}}}");
    let short = |rest| format!("{{'items':[true],'additionalItems':{rest}}}");
    let (integer, number) = ("{'type':'integer'}", "{'type':'number'}");
    one_way(&tuple(integer, "true"), &tuple(number, "true"), "TYPE_NARROWED [1]");
    one_way(&tuple(integer, "true"), &short("true"), "ITEM_ADDED_TO_OPEN_CONTENT_MODEL [1]");
    one_way(&short("false"), &tuple(integer, "false"), "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL [1]");
    one_way(&short("false"), &short("true"), "ADDITIONAL_ITEMS_REMOVED");
    let added = "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL [1], TYPE_NARROWED [1]";
    one_way(&tuple(integer, number), &short(number), added);
    let removed = "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL [1], TYPE_NARROWED [1]";
    one_way(&short(integer), &tuple(number, integer), removed);
    same(&tuple("{}", "true"), &short("true"));
    same(&tuple("false", "false"), "{@2020,'prefixItems':[true],'items':false}");
    same("{'items':[true,false],'maxItems':1}", "{'maxItems':1}");
}

#[test]
fn each_branch_needs_a_partner_of_its_own() {
    for keyword in ["oneOf", "anyOf"] {
        let of = |branches: &[&str]| format!("{{'{keyword}':[{}]}}", branches.join(","));
        let [null, string, short, long] = [
            "{'type':'null'}",
            "{'type':'string'}",
            "{'type':'string','maxLength':1}",
            "{'type':'string','minLength':9}",
        ];
        let [paid, sent, lost] = ["{'required':['paid']}", "{'required':['sent']}", "{'required':['lost']}"];
        same(&of(&[null, string]), &of(&[string, null]));
        same(&of(&[null, string]), "{'type':['string','null']}");
        one_way(string, &of(&[null, string]), "TYPE_NARROWED");
        one_way(&of(&[paid, sent]), &of(&[lost, sent, paid]), "SUM_TYPE_NARROWED");
        one_way(&of(&[null, short]), &of(&[null, string]), "COMBINED_TYPE_SUBSCHEMAS_CHANGED, MAX_LENGTH_ADDED");
        one_way(&of(&[null, short]), "{'type':['string','null']}", "SUM_TYPE_NARROWED, MAX_LENGTH_ADDED");
        one_way(
            &of(&[short, long]),
            &of(&[null, &of(&[short, long])]),
            &["COMBINED_TYPE_SUBSCHEMAS_CHANGED"; 2].join(", "),
        );
        // One branch that reads two is not enough.
        assert_eq!(
            rules(&schema(&of(&[string, null])), &schema(&of(&[short, long]))),
            "COMBINED_TYPE_SUBSCHEMAS_CHANGED"
        );
        // The first branch must leave its first partner to the second.
        assert_eq!(rules(&schema(&of(&[string, short])), &schema(&of(&[short, long]))), "");
    }
}

#[test]
fn one_of_may_become_any_of() {
    let of = |keyword, second| format!("{{'{keyword}':[{{'type':'integer'}},{{'type':'{second}'}}]}}");
    one_way(&of("oneOf", "number"), &of("anyOf", "number"), "COMBINED_TYPE_CHANGED");
    same(&of("oneOf", "null"), &of("anyOf", "null"));
}

#[test]
fn all_of_may_only_lose_or_loosen_parts() {
    one_way("{'allOf':[{'minimum':1},{'maximum':2}]}", "{'allOf':[{'maximum':2}]}", "MINIMUM_ADDED");
    same("{'allOf':[{'properties':{'a':false}},{'required':['b']}]}", "{'properties':{'a':false},'required':['b']}");
}

#[test]
fn not_may_only_refuse_less() {
    one_way("{'not':{'type':'number'}}", "{'not':{'type':'integer'}}", "NOT_TYPE_EXTENDED");
    one_way("{'not':{'type':'null'}}", "{}", "NOT_ADDED");
    same("{'type':'string','not':{'type':'null'}}", "{'type':'string'}");
}

#[test]
fn a_condition_must_stay_and_its_results_may_loosen() {
    let of = |condition, then| format!("{{'if':{{'minimum':{condition}}},'then':{{'maximum':{then}}}}}");
    one_way(&of(1, 5), "{}", "CONDITION_ADDED");
    one_way(&of(1, 5), &of(1, 6), "CONDITION_CHANGED");
    both(&of(1, 5), &of(2, 5), "CONDITION_CHANGED", "CONDITION_CHANGED");
}

#[test]
fn unevaluated_members_close_a_schema_with_all_its_parts() {
    let object = |names| format!("{{@2020,'allOf':[{{'properties':{{{names}}}}}],'unevaluatedProperties':false}}");
    one_way(
        &object("'a':true"),
        &object("'a':true,'b':{'type':'null'}"),
        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL b",
    );
    one_way(&object("'a':true"), "{'properties':{'a':true}}", "ADDITIONAL_PROPERTIES_REMOVED");
    same(&object("'a':true"), "{'properties':{'a':true},'additionalProperties':false}");
    let array = |items| format!("{{@2020,'allOf':[{{'prefixItems':[{items}]}}],'unevaluatedItems':false}}");
    one_way(&array("true"), &array("true,{'type':'null'}"), "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL [1]");
}

#[test]
fn references_are_followed() {
    let list =
        |kind| format!("{{'properties':{{'next':{{'$ref':'#'}},'value':{{'$ref':'#/v'}}}},'v':{{'type':'{kind}'}}}}");
    one_way(&list("integer"), &list("number"), "TYPE_NARROWED value");
    same("{'$ref':'#/definitions/a','definitions':{'a':{'minimum':1}}}", "{'minimum':1}");

    let order = |customer| parse_with("{'properties':{'customer':{'$ref':'c'}}}", &[("c", customer)]).unwrap();
    let (strict, loose) = (order("{'required':['name']}"), order("{}"));
    assert_eq!((strict.reads(&loose)[0].field.as_str(), loose.reads(&strict)), ("customer.name", vec![]));
}

#[test]
fn dynamic_references_are_compared_with_all_their_anchors() {
    let with = |reference, min| {
        schema(&format!(
            "{{@2020,'items':{{'{reference}':'#n'}},'$defs':{{'a':{{'$dynamicAnchor':'n','type':'number'}},
                'b':{{'$id':'b','$dynamicAnchor':'n','minimum':{min}}}}}}}"
        ))
    };
    let (strict, loose) = (with("$dynamicRef", 2), with("$dynamicRef", 1));
    assert_eq!([rules(&strict, &loose), rules(&loose, &strict)], ["DYNAMIC_REF_CHANGED []", ""]);
    assert_eq!(rules(&strict, &with("$ref", 2)), "DYNAMIC_REF_ADDED []");
}

/// `b` is first compared while `a` is assumed to be compatible. That verdict must not be used for `second`.
#[test]
fn a_verdict_that_rests_on_a_wrong_assumption_is_forgotten() {
    let with = |first, kind| {
        schema(&format!(
            "{{'properties':{{'first':{first},'second':{{'$ref':'#/b'}}}},'b':{{'properties':{{'a':{{'$ref':'#/a'}}}}}},
                'a':{{'properties':{{'b':{{'$ref':'#/b'}},'z':{{'type':'{kind}'}}}}}}}}"
        ))
    };
    let (reader, writer) = (with("{'anyOf':[{'$ref':'#/a'},true]}", "integer"), with("{'$ref':'#/a'}", "number"));
    assert_eq!(rules(&reader, &writer), "TYPE_NARROWED second.a.z");
}

#[test]
fn another_format_is_incompatible() {
    let json = crate::Schema::parse(crate::Format::Json, r#"{"type":"string"}"#, &[]).unwrap();
    let avro = crate::Schema::parse(crate::Format::Avro, r#"{"type":"string"}"#, &[]).unwrap();
    assert_eq!([json.reads(&avro)[0].rule, avro.reads(&json)[0].rule], ["FORMAT_CHANGED"; 2]);
}
