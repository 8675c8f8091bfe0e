//! Parsing and printing.

use super::*;

#[test]
fn printing_drops_white_space_and_normalizing_sorts_keys() {
    let order = schema(
        "{ 'title': 'Order',\r\n 'properties': {'b': {'maximum': 1e3, 'enum': [2.50, 1]}, 'a': true}, 'x-own': 1 }",
    );
    let printed = "{'title':'Order','properties':{'b':{'maximum':1E+3,'enum':[2.50,1]},'a':true},'x-own':1}";
    let sorted = "{'properties':{'a':true,'b':{'enum':[2.50,1],'maximum':1E+3}},'title':'Order','x-own':1}";
    assert_eq!((order.print(false), order.print(true)), (json(printed), json(sorted)));
    assert_eq!(order.identity(false), schema(printed).identity(false));
    assert_ne!(order.identity(false), schema(sorted).identity(false));
    assert_eq!(order.identity(true), schema(sorted).identity(true));
    assert_eq!((order.name(b"{}"), schema("true").name(b"{}")), (Some("Order"), None));
}

#[test]
fn a_byte_order_mark_is_ignored() {
    let references = [Source { name: "a", text: "\u{feff}true" }];
    let parsed = crate::Schema::parse(crate::Format::Json, "\u{feff}{\"$ref\":\"a\"}", &references).unwrap();
    assert_eq!(parsed.print(false), r#"{"$ref":"a"}"#);
}

#[test]
fn a_keyword_with_a_wrong_value_is_refused_with_its_path() {
    let cases = [
        ("{'type':", "invalid JSON at line 1, column 9"),
        ("'string'", "# is 'string'; it must be a schema"),
        ("{'properties':{'a/b':{'type':['null','int']}}}", "#/properties/a~1b/type/1 is 'int'; it must be 'null', "),
        ("{'type':'record','fields':[]}", "#/type is 'record', which is a type of Avro"),
        ("{'properties':{'a':'string'}}", "#/properties/a is 'string'; it must be a schema"),
        ("{'properties':[]}", "#/properties is []; it must be an object"),
        ("{'required':true}", "#/required is true; it must be an array with names"),
        ("{'enum':'a'}", "#/enum is 'a'; it must be an array"),
        ("{'anyOf':{}}", "#/anyOf is {}; it must be an array"),
        ("{'maximum':'1'}", "#/maximum is '1'; it must be a number"),
        ("{'exclusiveMaximum':true}", "#/exclusiveMaximum is true; it must be a number, unless $schema names draft 4"),
        ("{@4,'exclusiveMaximum':1}", "#/exclusiveMaximum is 1; it must be true or false"),
        ("{'multipleOf':0}", "#/multipleOf is 0; it must be above 0"),
        ("{'minLength':-1}", "#/minLength is -1; it must be an integer"),
        ("{'maxItems':1.5}", "#/maxItems is 1.5; it must be an integer"),
        ("{'pattern':'[a'}", "#/pattern has the pattern '[a', in which a [ has no ]"),
        ("{'$ref':1}", "#/$ref is 1; it must be a string"),
        ("{@2020,'items':[true]}", "# has an array in items; in 2020-12, name it prefixItems"),
    ];
    for (text, start) in cases {
        let error = refusal(text);
        assert!(matches!(&error, SchemaError::Invalid(message) if message.starts_with(&json(start))), "{error}");
    }
}

#[test]
fn a_wrong_keyword_without_an_effect_is_refused_only_in_a_new_version() {
    let text = json("{'properties':{'a':{'type':'string','required':true}}}");
    let old = crate::Schema::parse(crate::Format::Json, &text, &[]).unwrap();
    assert_eq!((old.check(b"{}"), old.check(b"{\"a\":1}").is_err()), (Ok(()), true));
    assert!(old.check_new().unwrap_err().to_string().starts_with("#/properties/a/required is true"));
    assert_eq!(schema("{'type':'string','required':['a']}").check_new(), Ok(()));
}

#[test]
fn a_schema_has_the_keywords_of_its_draft_and_draft_7_is_the_default() {
    let cases = [
        ("'const':1", "2", [true, false, false, false]),
        ("'if':{},'then':false", "2", [true, false, false, false]),
        ("'$ref':'#/a','a':{},'type':'string'", "2", [true, true, false, false]),
        ("'dependentRequired':{'a':['b']}", "{'a':1}", [true, true, false, false]),
        ("'unevaluatedProperties':false", "{'a':1}", [true, true, false, false]),
        ("'prefixItems':[false]", "[1]", [true, true, true, false]),
    ];
    for (keywords, record, expected) in cases {
        let passes = |draft: &str| verdict(&schema(&format!("{{{draft},{keywords}}}")), record) == "ok";
        assert_eq!(["@4", "'title':''", "@2019", "@2020"].map(passes), expected, "{keywords}");
        assert_eq!(passes("'$schema':'https://shop.example/own'"), expected[1], "{keywords}");
    }
}
