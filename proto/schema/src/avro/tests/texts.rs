use super::*;

#[test]
fn printing_drops_what_has_no_meaning_and_keeps_the_rest() {
    assert_eq!(schema("{'type':'string','doc':'x'} // text").print(false), json("'string'"));
    let written = "{'aliases':['shop.Old','x.Old'],'z':1e3,'fields':[
        {'x':[1.50],'default':'1.5','order':'DESCENDING','aliases':['p','p'],'doc':'ä\\n','type':'double','name':'price'},
        {'name':'state','order':'ascending','type':{'symbols':['A'],'default':'A','name':'shop.State','type':'enum'}},
        {'name':'next','type':['null','shop.Order','shop.State'],'default':null},
        {'name':'id','type':{'size':2,'namespace':'','name':'Id','type':'fixed'}}
        ],'doc':'An order','name':'Order','namespace':'shop','type':'record'}";
    let printed = "{'type':'record','name':'Order','namespace':'shop','doc':'An order','fields':[\
        {'name':'price','type':'double','doc':'ä\\n','default':1.5,'order':'descending','aliases':['p'],'x':[1.5]},\
        {'name':'state','type':{'type':'enum','name':'State','symbols':['A'],'default':'A'}},\
        {'name':'next','type':['null','Order','State'],'default':null},\
        {'name':'id','type':{'type':'fixed','name':'Id','namespace':'','size':2}}\
        ],'z':1000.0,'aliases':['Old','x.Old']}";
    assert_eq!(schema(written).print(false), json(printed));
    assert_eq!(schema(printed).print(false), json(printed));
}

#[test]
fn normalisation_sorts_properties_and_aliases_but_no_fields_or_symbols() {
    let fields = |first: &str| {
        format!("{{'name':'b',{first}}},{{'name':'a','type':{{'type':'enum','name':'E','symbols':['Z','A']}}}}")
    };
    let unsorted =
        "'type':{'type':'map','values':'int','z':1,'a':{'z':1,'a':2}},'default':{'z':1,'a':2},'aliases':['z','y']";
    let sorted =
        "'type':{'type':'map','values':'int','a':{'a':2,'z':1},'z':1},'default':{'a':2,'z':1},'aliases':['y','z']";
    let [unsorted, sorted] = [unsorted, sorted].map(|first| record("R", &fields(first)));
    assert_eq!(schema(&unsorted).print(false), json(&unsorted));
    assert_eq!(schema(&unsorted).print(true), json(&sorted));
    assert_ne!(schema(&unsorted).identity(false), schema(&sorted).identity(false));
    assert_eq!(schema(&unsorted).identity(true), schema(&sorted).identity(true));
}

#[test]
fn referenced_types_stay_names_and_match_their_inline_form() {
    let zip = "{'type':'fixed','name':'geo.Zip','size':5}";
    let address = |zip| record("geo.Address", &format!("{{'name':'zip','type':{zip}}}"));
    let references = [zip, &address("'Zip'")];
    let (named, inline) =
        (with_field("['geo.Address','geo.Zip']"), with_field(&format!("[{},'geo.Zip']", address(zip))));
    let referring = parse_with(&named, &references).unwrap();
    assert_eq!(referring.print(false), json(&named));
    assert_eq!(parse_with(&inline, &references).unwrap().print(false), json(&named));
    assert_eq!(schema(&inline).identity(false), referring.identity(false));
    assert_ne!(schema(&inline.replace('5', "6")).identity(false), referring.identity(false));

    assert_has(parse_with(&inline.replace('5', "6"), &references).unwrap_err(), "type geo.Zip: it has two different");
    assert_has(parse_with(&named, &[]).unwrap_err(), "field a of R: the type 'geo.Address' is not defined");
    assert_has(parse_with(&named, &references[1..]).unwrap_err(), "in the reference 'other': field zip of geo.Address");
}

#[test]
fn a_name_may_be_used_before_its_definition() {
    let fixed = "{'type':'fixed','name':'F','size':1}";
    let fields = |a, b| record("R", &format!("{{'name':'a','type':{a}}},{{'name':'b','type':{b}}}"));
    assert_eq!(schema(&fields("'F'", fixed)).print(false), json(&fields(fixed, "'F'")));
}

#[test]
fn a_printed_name_never_means_another_type() {
    let bare = "{'type':'fixed','name':'A','size':1}";
    let spaced = record("n.A", "{'name':'next','type':['null','n.A']}");
    let user = record("n.User", "{'name':'id','type':'A'}");
    for text in [format!("[{bare},{spaced}]"), format!("[{{'type':'map','values':'n.A'}},{bare},{user},{spaced}]")] {
        let written = schema(&text);
        assert_eq!(schema(&written.print(false)).identity(false), written.identity(false));
    }
}

#[test]
fn a_mistake_is_named_with_its_path() {
    for (text, expected) in [
        ("{'type':'record',}".to_owned(), "invalid JSON at line 1, column 18"),
        ("{'type':'object','properties':{}}".into(), "'object' is not a type of Avro"),
        ("{'fields':[]}".into(), "needs 'type'"),
        ("{'type':'record','fields':[]}".into(), "the record needs 'name' with a string, but it is missing"),
        ("{'type':'record','name':'R'}".into(), "type R: a record needs 'fields'"),
        (record("int", ""), "cannot have the name 'int'"),
        (record("R", "'a'"), "a field is an object"),
        (record("R", "{'name':'a'}"), "field a of R: a field needs 'type'"),
        (record("R", "{'name':'a','type':'int'},{'name':'a','type':'int'}"), "two fields have the name 'a'"),
        (with_field("'String'"), "field a of R: the type 'String' is not defined"),
        (with_field("[null,'int']"), "a type is a name in quotes, an object or an array, but this is null"),
        (with_field("['int',['null']]"), "a union contains a union"),
        (with_field("['int',{'type':'int','logicalType':'date'}]"), "two branches of the type int"),
        (with_field("{'type':'array'}"), "the array needs 'items'"),
        (with_field("'int','order':'up'"), "ascending, descending or ignore, but it is 'up'"),
        (with_field("'int','aliases':'b'"), "'aliases' with an array of strings"),
        (with_field(&record("R", "")), "type R: it has two different definitions"),
        ("{'type':'enum','name':'E','symbols':['A','A']}".into(), "the symbol 'A' occurs twice"),
        ("{'type':'enum','name':'E','symbols':['A'],'default':'B'}".into(), "the default 'B' is not a symbol"),
        ("{'type':'fixed','name':'F','size':-1}".into(), "type F: a fixed type needs 'size'"),
    ] {
        let Err(SchemaError::Invalid(message)) = parse_with(&text, &[]) else { panic!("{text}") };
        assert_has(message, expected);
    }
}

#[test]
fn what_other_registries_hold_is_usable_but_not_accepted_as_new() {
    for (text, expected) in [
        (with_field("'string','default':null"), "field a of R: the default null is not a value of the type string"),
        (with_field("'int','default':2147483648"), "the default 2147483648 is not"),
        (with_field("'double','default':'much'"), "the default 'much' is not"),
        (with_field(&format!("{},'default':{{}}", record("S", "{'name':'b','type':'int'}"))), "of the type record S"),
        (record("my-server.Value", ""), "'my-server' is not a valid name"),
        (record("R", "{'name':'1st','type':'int'}"), "type R: '1st' is not a valid name"),
    ] {
        let old = schema(&text);
        assert_has(old.check_new().unwrap_err(), expected);
        assert_eq!(old.reads(&old), []);
        assert_eq!(parse_with("'int'", &[&text]).unwrap().check_new(), Ok(()));
    }
    for field in ["['int','null'],'default':null", "'float','default':'NaN'", "['null','R'],'default':{'a':null}"] {
        assert_eq!(schema(&with_field(field)).check_new(), Ok(()));
    }
}

#[test]
fn the_name_is_that_of_the_written_record_type() {
    assert_eq!(schema(&record("shop.Order", "")).name(&[]), Some("shop.Order"));
    let events = schema(&format!("['int',{},{}]", record("Paid", ""), record("shop.Sent", "")));
    assert_eq!([0, 2, 4, 6].map(|branch| events.name(&[branch])), [None, Some("Paid"), Some("shop.Sent"), None]);
}

#[test]
fn a_named_type_may_stand_within_an_object() {
    let net = "{'name':'net','type':{'type':'enum','name':'Unit','symbols':['G','KG']}}";
    let parcel = |unit: &str| schema(&record("Parcel", &format!("{net},{{'name':'gross','type':{unit}}}")));
    assert_eq!(parcel("{'type':'Unit'}").check_new(), Ok(()));
    assert_eq!(parcel("{'type':'Unit'}").print(false), parcel("'Unit'").print(false));
}
