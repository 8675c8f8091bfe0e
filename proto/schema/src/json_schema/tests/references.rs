//! What a `$ref` names, and what it never opens.

use std::io::{ErrorKind, Write};
use std::net::TcpListener;

use super::*;

fn accepts_only_one(text: &str, references: &[(&str, &str)]) {
    let schema = parse_with(text, references).unwrap_or_else(|error| panic!("{text}: {error}"));
    assert_eq!([verdict(&schema, "1"), verdict(&schema, "2")], ["ok", "the value is not one of [1]"], "{text}");
}

#[test]
fn a_reference_names_a_part_of_the_schema() {
    let texts = [
        "{'$ref':'#/definitions/a~1b%20~0','definitions':{'a/b ~':{'const':1}}}",
        "{'$ref':'#/components/all/1','components':{'all':[0,{'const':1}]}}",
        "{'$ref':'#one','definitions':{'a':{'$id':'#one','const':1}}}",
        "{@4,'$ref':'#one','definitions':{'a':{'id':'#one','enum':[1]}}}",
        "{@2019,'$ref':'#one','$defs':{'a':{'$anchor':'one','const':1}}}",
        "{'$id':'https://shop.example/a/b','$ref':'../c#/x','definitions':{'a':{'$id':'/c','x':{'const':1}}}}",
        "{'allOf':[{'$id':'inner','allOf':[{'$ref':'#/x'}],'x':{'const':1}}],'x':false}",
        "{'allOf':[{'$id':'inner','allOf':[{'$ref':'#/x'}]}],'x':{'const':1}}",
    ];
    texts.into_iter().for_each(|text| accepts_only_one(text, &[]));
}

#[test]
fn a_reference_names_another_schema_by_its_name_or_its_id() {
    accepts_only_one("{'$ref':'one.json'}", &[("one.json", "{'const':1}")]);
    accepts_only_one("{'$ref':'./one.json#/x'}", &[("one.json", "{'x':{'$ref':'#/y'},'y':{'const':1}}")]);
    accepts_only_one("{'$id':'https://shop.example/a','$ref':'https://shop.example/b'}", &[("b", "{'const':1}")]);
    accepts_only_one("{'$ref':'urn:one'}", &[("other", "{'$id':'urn:one','const':1}")]);
    let chain = [("c.json", "{'const':1}"), ("a/b.json", "{'$id':'https://other.example/b','$ref':'c.json'}")];
    accepts_only_one("{'$id':'https://shop.example/','$ref':'a/b.json'}", &chain);
    accepts_only_one("{'$ref':'one'}", &[("one", "false"), ("one", "{'const':1}")]);
    // Each schema has its own draft.
    accepts_only_one("{@4,'$ref':'one'}", &[("one", "{'const':1}")]);
}

#[test]
fn a_fault_in_a_reference_names_it() {
    let error = |text| parse_with("{'$ref':'a#/x'}", &[("a", text)]).err().unwrap().to_string();
    assert!(error("{").starts_with("in the reference \"a\": invalid JSON"));
    assert!(error("{'x':{'type':1}}").starts_with("in the reference \"a\": #/x/type is 1"));
    assert_eq!(error("{}"), "# has a $ref to \"a#/x\", which does not exist; correct it");
}

#[test]
fn a_schema_may_contain_itself() {
    let tree = schema("{'properties':{'children':{'items':{'$ref':'#'}}},'required':['id']}");
    assert_eq!(verdict(&tree, "{'id':1,'children':[{'id':2,'children':[]}]}"), "ok");
    assert!(
        verdict(&tree, "{'id':1,'children':[{'id':2,'children':[{}]}]}")
            .starts_with("field children[0].children[0].id:")
    );
}

#[test]
fn a_dynamic_reference_names_the_outermost_anchor() {
    let drafts = [
        ("@2019,'$recursiveAnchor':true", "'$recursiveRef':'#'"),
        ("@2020,'$dynamicAnchor':'n'", "'$dynamicRef':'#n'"),
    ];
    for (anchor, reference) in drafts {
        let list = format!("{{{anchor},'properties':{{'next':{{{reference}}}}}}}");
        let with_ids =
            parse_with(&format!("{{{anchor},'$ref':'list','required':['id']}}"), &[("list", &list)]).unwrap();
        assert_eq!(verdict(&schema(&list), "{'id':1,'next':{}}"), "ok");
        assert!(verdict(&with_ids, "{'id':1,'next':{}}").starts_with("field next.id:"));
        assert_eq!(rules(&with_ids, &with_ids), "");
    }
}

#[test]
fn no_reference_opens_a_file_or_a_url() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"{}").unwrap();
    let path = file.path().to_str().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}/a.json", listener.local_addr().unwrap());

    for address in [path, &format!("file://{path}"), &url] {
        let name = address.rsplit('/').next().unwrap();
        let texts = [
            format!("{{'$ref':'{address}'}}"),
            format!("{{'$id':'{address}.other','$ref':'{name}'}}"),
            format!("{{@2020,'$dynamicRef':'{address}'}}"),
        ];
        for text in texts {
            assert!(refusal(&text).to_string().contains("is not among the references"), "{text}");
            assert!(parse_with("{'$ref':'a'}", &[("a", &text)]).is_err(), "{text}");
        }
        assert_eq!(verdict(&schema(&format!("{{'$schema':'{address}'}}")), "1"), "ok");
        accepts_only_one(&format!("{{'$ref':'{address}'}}"), &[(address, "{'const':1}")]);
    }
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn the_meta_schemas_need_no_reference() {
    for draft in ["draft-04", "draft-06", "draft-07", "draft/2019-09", "draft/2020-12"] {
        for uri in
            [format!("http://json-schema.org/{draft}/schema#"), format!("https://json-schema.org/{draft}/schema")]
        {
            let form = schema(&format!("{{'$schema':'{uri}','properties':{{'layout':{{'$ref':'{uri}'}}}}}}"));
            assert_eq!(form.check_new(), Ok(()));
            assert_eq!(verdict(&form, "{'layout':{'items':{'type':['null']},'required':['a'],'x':1}}"), "ok");
            assert!(
                verdict(&form, "{'layout':{'not':{'type':'text'}}}").starts_with("field layout.not.type:"),
                "{uri}"
            );
            assert_eq!(rules(&form, &form), "", "{uri}");
        }
    }
}

#[test]
fn a_meta_schema_can_be_used_in_part_extended_or_replaced() {
    for part in ["draft-07/schema#/definitions", "draft/2020-12/meta/validation#/$defs"] {
        let count = schema(&format!("{{'$ref':'https://json-schema.org/{part}/nonNegativeInteger'}}"));
        assert_eq!([verdict(&count, "0"), verdict(&count, "-1")], ["ok", "the number breaks minimum 0"]);
    }
    let uri = "https://json-schema.org/draft/2020-12/schema";
    let strict = schema(&format!("{{@2020,'$dynamicAnchor':'meta','$ref':'{uri}','unevaluatedProperties':false}}"));
    assert!(verdict(&strict, "{'not':{'title':'','x':1}}").starts_with("field not.x:"));
    accepts_only_one(&format!("{{'$ref':'{uri}'}}"), &[(uri, "{'const':1}")]);
}
