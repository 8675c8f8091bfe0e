//! Hostile schemas and records. Without the limits these tests would not end, or would overflow the stack.

use super::*;
use crate::limits::{COMPARISON_DEPTH_MAX, INCOMPATIBILITIES_MAX, SCHEMA_DEPTH_MAX, SUBSCHEMAS_MAX};

/// Definitions of which each is `link` with `NEXT` for the next one.
fn chain(length: usize, link: &str, last: &str) -> Schema {
    let links = list(length, |index| link.replace("NEXT", &format!("{{'$ref':'#/all/{}'}}", index + 1)));
    schema(&format!("{{'$ref':'#/all/0','all':[{links},{last}]}}"))
}

#[track_caller]
fn assert_too_large(result: Result<Schema, SchemaError>, part: &str) {
    let error = result.err();
    assert!(matches!(&error, Some(SchemaError::TooLarge(message)) if message.contains(part)), "{error:?}");
}

#[test]
fn schemas_beyond_a_limit_are_refused() {
    let nested = |depth| "{'not':".repeat(depth) + "{}" + &"}".repeat(depth);
    schema(&nested(SCHEMA_DEPTH_MAX));
    assert_too_large(parse_with(&nested(SCHEMA_DEPTH_MAX + 1), &[]), "more than 64 levels");
    assert_too_large(parse_with(&nested(100_000), &[]), "more than 260 levels");

    let many = format!("{{'allOf':[{}]}}", list(SUBSCHEMAS_MAX, |_| "{'':0}".into()));
    assert_too_large(parse_with(&many, &[]), "more than 100000 schemas");
    assert_too_large(parse_with("{'pattern':'((ab){999}){999}'}", &[]), "patterns have more than");

    let long_ids =
        format!("{{'$id':'{}/','allOf':[{}]}}", "a".repeat(500_000), list(20_000, |id| format!("{{'$id':'{id}'}}")));
    assert_too_large(parse_with(&long_ids, &[]), "when they are parsed");
    let zeros = format!("{{'examples':[{}0]}}", "0,".repeat(500_000));
    assert_too_large(parse_with("true", &[("a", zeros.as_str()); 7]), "when they are parsed");
    let growing = format!("{{'examples':[{}0]}}", "1e1,".repeat(250_000));
    assert_too_large(parse_with(&growing, &[]), "as it is stored");
}

#[test]
fn records_beyond_a_limit_are_refused() {
    let lists = schema("{'$ref':'#/a','a':{'anyOf':[{'type':'null'},{'$ref':'#/b'}]},'b':{'items':{'$ref':'#/a'}}}");
    let nested = |depth| "[".repeat(depth) + "1" + &"]".repeat(depth);
    assert_eq!(verdict(&lists, &nested(RECORD_DEPTH_MAX)), "ok");
    assert!(verdict(&lists, &nested(RECORD_DEPTH_MAX + 1)).contains("more than 100 levels"));
}

#[test]
fn nested_alternatives_use_up_the_steps() {
    let doubling = chain(60, "{'anyOf':[NEXT,NEXT]}", "false");
    assert!(verdict(&doubling, "1").starts_with("the check takes too many steps"));
    assert!(verdict(&chain(60, "{'allOf':[NEXT,NEXT]}", "true"), "1").starts_with("the check takes too many steps"));
}

#[test]
fn a_check_that_was_stopped_is_no_mismatch() {
    let slow = "{'pattern':'^(?=a)(a+)+$'}";
    let record = format!("'{}!'", "a".repeat(60));
    for text in
        [slow.to_owned(), format!("{{'not':{slow}}}"), format!("{{'anyOf':[{slow},true]}}"), format!("{{'if':{slow}}}")]
    {
        assert!(verdict(&schema(&text), &record).starts_with("the check takes too many steps"), "{text}");
    }
}

#[test]
fn a_reference_that_leads_to_itself_ends() {
    let texts = [
        "{'$ref':'#'}",
        "{'anyOf':[{'$ref':'#'},true]}",
        "{@2019,'not':{'$ref':'#'},'unevaluatedProperties':false}",
        "{@2019,'dependentSchemas':{'a':{'$ref':'#'}},'unevaluatedProperties':false}",
    ];
    for text in texts {
        let cycle = schema(text);
        assert!(verdict(&cycle, "{'a':1}").ends_with("look for a $ref that leads to itself"), "{text}");
        assert_eq!(rules(&cycle, &cycle), "", "{text}");
    }
}

#[test]
fn long_lists_of_alternatives_and_large_records_are_within_the_steps() {
    let codes = schema(&format!("{{'items':{{'oneOf':[{}]}}}}", list(250, |code| format!("{{'const':'c{code}'}}"))));
    assert_eq!(verdict(&codes, &format!("[{}]", list(100, |_| "'c7'".into()))), "ok");
    let unique = schema("{'uniqueItems':true,'items':{'pattern':'^([a-z]|[0-9])+$'}}");
    assert_eq!(verdict(&unique, &format!("[{}]", list(20_000, |item| format!("'item{item}'")))), "ok");
}

#[test]
fn compared_pairs_are_remembered() {
    let doubling = |last| chain(60, "{'properties':{'a':NEXT,'b':NEXT}}", last);
    let (strict, loose) = (doubling("{'minimum':1}"), doubling("{'minimum':0}"));
    assert_eq!(rules(&loose, &strict), "");
    assert_eq!(rules(&strict, &loose), format!("MINIMUM_INCREASED {}a", "a.".repeat(59)));
}

#[test]
fn a_comparison_has_a_limit_of_steps() {
    let branches = |order: fn(usize) -> usize| {
        schema(&format!("{{'anyOf':[{}]}}", list(3_000, |index| format!("{{'required':['{}']}}", order(index)))))
    };
    let ascending = branches(|index| index);
    assert_eq!(rules(&ascending, &ascending), "");
    assert_eq!(rules(&ascending, &branches(|index| 2_999 - index)), "TOO_COMPLEX");
}

#[test]
fn a_comparison_has_a_limit_of_depth() {
    let links =
        ["{'properties':{'a':NEXT}}", "{'items':NEXT}", "{'anyOf':[false,NEXT]}", "{'dependencies':{'a':NEXT}}"];
    for link in links {
        let deep = |length, min| chain(length, link, &format!("{{'minProperties':{min}}}"));
        let within = COMPARISON_DEPTH_MAX - 1;
        assert_eq!(rules(&deep(within, 1), &deep(within, 2)), "", "{link}");
        assert_ne!(rules(&deep(within, 2), &deep(within, 1)), "", "{link}");
        assert_eq!(rules(&deep(2_000, 1), &deep(2_000, 2)), "TOO_COMPLEX", "{link}");
        assert_eq!(deep(2_000, 1).reads(&deep(2_000, 1)), [], "{link}");
    }
    let cycle = chain(COMPARISON_DEPTH_MAX - 1, links[0], "{'anyOf':[{'$ref':'#/all/255'},true]}");
    assert_eq!(rules(&cycle, &chain(COMPARISON_DEPTH_MAX - 1, links[0], "{'const':1}")), "TOO_COMPLEX");
}

#[test]
fn the_report_has_a_limit() {
    let many = schema(&format!("{{'required':[{}]}}", list(1_000, |name| format!("'{name}'"))));
    assert_eq!(many.reads(&schema("{}")).len(), INCOMPATIBILITIES_MAX);
}

#[test]
fn selectors_have_a_limit_of_memory() {
    let (codes, branches) = (list(10_000, |code| code.to_string()), list(10_000, |_| "{'$ref':'#/codes'}".into()));
    let repeated = schema(&format!("{{'codes':{{'enum':[{codes}]}},'anyOf':[{{'const':'a'}},{branches}]}}"));
    assert!(repeated.memory_bytes() < 8 << 20);
    assert_eq!(verdict(&repeated, "7"), "ok");
}
