//! Ordinary records stay within the steps.

use super::*;

#[track_caller]
fn assert_judges(text: &str, valid: &str, invalid: &str, error: &str) {
    let schema = schema(text);
    assert_eq!(verdict(&schema, valid), "ok");
    assert!(verdict(&schema, invalid).contains(&json(error)), "{}", verdict(&schema, invalid));
}

fn nested(levels: usize, outer: &str, innermost: &str) -> String {
    (0..levels).fold(innermost.to_owned(), |inner, _| outer.replace("INNER", &inner))
}

#[test]
fn a_long_text_may_fail_a_pattern() {
    let pictures = r"{'type':'string','anyOf':[{'pattern':'.*\\.png$'},{'pattern':'.*\\.jpg$'}]}";
    assert_judges(pictures, &format!("'{}.jpg'", "dir/".repeat(100)), "'a.txt'", "does not match the pattern");
    let remark = "{'type':'string','not':{'pattern':'.*secret.*'}}";
    assert_judges(remark, &format!("'{}'", "word ".repeat(100)), "'a secret'", "matches the schema in not");
}

#[test]
fn a_code_selects_its_branch() {
    let branches = list(250, |code| format!("{{'const':{code},'title':'Region {code}'}}"));
    let codes = format!("{{'type':'array','items':{{'oneOf':[{branches}]}}}}");
    for count in [40, 5_000] {
        let record = format!("[{}]", list(count, |index| (index % 250).to_string()));
        assert_judges(&codes, &record, "[250]", "matches none of the 250 branches");
    }
}

#[test]
fn a_constant_property_selects_its_branch_wherever_it_stands() {
    let branches = ["and", "or", "not", "eq"].map(|op| {
        let args = "{'type':'array','items':{'$ref':'#'}}";
        format!("{{'type':'object','properties':{{'args':{args},'op':{{'const':'{op}'}}}},'required':['op']}}")
    });
    let condition = format!("{{'oneOf':[{}]}}", branches.join(","));
    for levels in [0, 6, 40] {
        let [valid, invalid] =
            ["{'op':'eq'}", "{'op':'xor'}"].map(|it| nested(levels, "{'args':[INNER],'op':'and'}", it));
        assert_judges(&condition, &valid, &invalid, "op: the value is not one of");
    }
}

#[test]
fn constants_are_found_behind_references() {
    let base = format!("{{'properties':{{'k':{{'enum':[{}]}}}}}}", list(500, |kind| kind.to_string()));
    let kinds =
        list(500, |kind| format!("{{'allOf':[{{'$ref':'#/base'}},{{'properties':{{'k':{{'const':{kind}}}}}}}]}}"));
    let events = format!("{{'base':{base},'items':{{'oneOf':[{kinds}]}}}}");
    assert_judges(&events, &format!("[{}]", list(100, |kind| format!("{{'k':{kind}}}"))), "[{}]", "branches 0 and 1");
}

#[test]
fn branches_without_a_constant_still_count() {
    let mixed = "{'oneOf':[{'const':1},{'type':'number','minimum':3},{'enum':[2,3,[]]},{'const':2}]}";
    assert_judges(mixed, "1.0", "3", "branches 1 and 2");
    assert_judges(mixed, "4", "2", "branches 2 and 3");
    assert_judges(mixed, "[]", "0", "breaks minimum 3");
}

#[test]
fn branches_do_not_check_a_common_part_again() {
    let branches =
        list(4, |name| format!("{{'properties':{{'args':{{'items':{{'$ref':'#'}}}}}},'required':['{name}']}}"));
    let record = nested(30, "{'args':[INNER],'3':0}", "{'0':0}");
    assert_judges(&format!("{{'oneOf':[{branches}]}}"), &record, "{'args':[{}],'3':0}", "required and missing");
}
