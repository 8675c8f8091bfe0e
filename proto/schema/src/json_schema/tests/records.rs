//! Checking, decoding and encoding.

use super::*;

/// A schema, a record that matches it, one that does not, and the start of the error.
#[rustfmt::skip]
const KEYWORDS: &[(&str, &str, &str, &str)] = &[
    ("{'type':['string','null']}", "null", "1", "expected null or string, found a number"),
    ("{'type':'integer'}", "1.0e2", "1.5", "expected integer, found a fraction"),
    ("{'enum':[1,{'a':[1],'b':2}]}", "{'b':2.0,'a':[1]}", "true", "the value is not one of [1, {'a':[1],'b':2}]"),
    ("{'enum':['a','b'],'const':'a'}", "'a'", "'b'", "the value is not one of ['a']"),
    ("{'maximum':9007199254740992}", "9007199254740992", "9007199254740993", "the number breaks maximum 9007"),
    ("{'minimum':-1.5}", "-1.5", "-1.51", "the number breaks minimum -1.5"),
    ("{'exclusiveMinimum':0}", "1e-400", "0", "the number breaks exclusiveMinimum 0"),
    ("{@4,'maximum':3,'exclusiveMaximum':true}", "2.9", "3", "the number breaks exclusiveMaximum 3"),
    ("{'multipleOf':0.01}", "19.99", "19.995", "the number is not a multiple of 0.01"),
    ("{'maxLength':2}", "'😀ä'", "'abc'", "the length is 3, and maxLength is 2"),
    ("{'minLength':1,'format':'email'}", "'a'", "''", "the length is 0, and minLength is 1"),
    ("{'pattern':'^(?!x)'}", "1", "'xy'", "the string does not match the pattern ^(?!x)"),
    ("{'items':{'type':'null'}}", "[null]", "[null,1]", "field [1]: expected null"),
    ("{'items':[true],'additionalItems':false}", "[1]", "[1,2]", "field [1]: the schema allows no value here"),
    ("{@2020,'prefixItems':[true],'items':{'const':2}}", "[1,2]", "[1,1]", "field [1]: the value is not one of [2]"),
    ("{'minItems':1,'maxItems':1}", "[1]", "[]", "the number of items is 0, and minItems is 1"),
    ("{'uniqueItems':true}", "[1,'1',[1],true]", "[{'a':1},0,{'a':1.0}]", "field [2]: the item repeats"),
    ("{'contains':{'const':1}}", "[0,1]", "[0]", "the number of items that match contains is 0"),
    ("{@2019,'contains':{'const':1},'minContains':0,'maxContains':1}", "[]", "[1,1]", "the number of items that match"),
    ("{'required':['a']}", "{'a':null}", "{'b':1}", "field a: the property is required and missing"),
    ("{'maxProperties':1}", "{'a':1}", "{'a':1,'b':2}", "the number of properties is 2, and maxProperties is 1"),
    ("{'properties':{'a':{'items':{'required':['b']}}}}", "{}", "{'a':[{'b':1},{}]}", "field a[1].b: the property is"),
    ("{'properties':{'ab':true},'patternProperties':{'^a':{'const':1}}}", "{'b':2}", "{'ab':2}", "field ab: the value"),
    ("{'patternProperties':{'^a':true},'additionalProperties':false}", "{'ab':1}", "{'b':1}", "field b: the schema allows"),
    ("{'propertyNames':{'maxLength':1}}", "{'a':1}", "{'ab':1}", "field ab: the name does not match"),
    ("{'dependencies':{'a':['b']}}", "{'b':1}", "{'a':1}", "field b: the property is missing, and a requires it"),
    ("{'dependencies':{'a':{'required':['b']}}}", "{}", "{'a':1}", "field b: the property is required"),
    ("{'allOf':[{'minimum':1},{'maximum':2}]}", "2", "3", "the number breaks maximum 2"),
    ("{'anyOf':[{'type':'null'},{'type':'number'}]}", "1", "''", "the value is a string, and matches none of the 2"),
    ("{'oneOf':[{'minimum':1},{'maximum':2}]}", "3", "2", "the value matches the branches 0 and 1 of oneOf"),
    ("{'not':{'type':'null'}}", "1", "null", "the value matches the schema in not"),
    ("{'if':{'minimum':5},'then':{'multipleOf':5},'else':{'const':1}}", "1", "6", "the number is not a multiple"),
    ("{'if':{'minimum':5},'then':{'multipleOf':5},'else':{'const':1}}", "10", "2", "the value is not one of [1]"),
    (
        "{@2019,'anyOf':[{'properties':{'a':true}},{'properties':{'b':{'const':1}}}],'unevaluatedProperties':false}",
        "{'a':1,'b':1}", "{'a':1,'b':2}", "field b: the schema allows no value",
    ),
    (
        "{@2020,'allOf':[{'prefixItems':[true]}],'contains':{'const':2},'unevaluatedItems':false}",
        "[1,2]", "[1,2,3]", "field [2]: the schema allows no value",
    ),
];

#[test]
fn each_keyword_accepts_one_record_and_names_the_fault_of_another() {
    for (text, valid, invalid, start) in KEYWORDS {
        let schema = schema(text);
        assert_eq!(verdict(&schema, valid), "ok", "{text}");
        assert!(verdict(&schema, invalid).starts_with(&json(start)), "{text}: {}", verdict(&schema, invalid));
    }
}

#[test]
fn the_error_is_that_of_the_branch_that_was_meant() {
    let event = schema(
        "{'oneOf':[{'type':'null'},
            {'type':'object','properties':{'kind':{'const':'paid'},'sum':{'type':'number'}},'required':['sum']},
            {'type':'object','properties':{'kind':{'const':'sent'},'to':{'type':'string'}},'required':['to']}]}",
    );
    assert_eq!(verdict(&event, "{'kind':'sent','to':1}"), "field to: expected string, found a number");
    assert_eq!(verdict(&event, "{'kind':'sent'}"), "field to: the property is required and missing");
}

#[test]
fn a_record_is_one_value_in_utf8() {
    let any = schema("true");
    assert_eq!(verdict(&any, " {} \n"), "ok");
    assert_eq!(verdict(&any, "{}{}"), "invalid JSON at line 1, column 3: expected the end of the text, found '{'");
    assert!(verdict(&any, "").contains("the text ends"));
    assert_eq!(any.check(b"\"\xff\"").unwrap_err().cause, "invalid JSON: byte 1 is not UTF-8");
}

#[test]
fn decoding_gives_one_line_with_exact_numbers() {
    let record = json("{\n'b': [9007199254740991, -9007199254740992, 99999999999999999999, 1.10], 'a': 'x\\ny'}");
    let decoded = |numbers| schema("false").decode(record.as_bytes(), numbers).unwrap();
    assert_eq!(
        decoded(Numbers::Plain),
        json("{'b':[9007199254740991,-9007199254740992,99999999999999999999,1.10],'a':'x\\ny'}")
    );
    assert!(
        decoded(Numbers::WideAsText)
            .starts_with(&json("{'b':[9007199254740991,'-9007199254740992','99999999999999999999',1.10]"))
    );
}

#[test]
fn encoding_checks_the_record() {
    let order = schema("{'required':['id']}");
    assert_eq!(order.encode("{ \"id\": 1.0 }\r\n", None).unwrap(), b"{\"id\":1.0}");
    assert_eq!(order.encode("{}", None).unwrap_err().field, "id");
    assert!(order.encode("{\"id\":1}", Some("Order")).unwrap_err().cause.starts_with("only Protobuf has messages"));
}
