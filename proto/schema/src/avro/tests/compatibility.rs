use super::*;

/// Each incompatibility as its field and rule.
fn faults(reader: &str, writer: &str) -> Vec<String> {
    schema(reader).reads(&schema(writer)).iter().map(|it| format!("{} {}", it.field, it.rule)).collect()
}

#[track_caller]
fn only_the_first_reads(first: &str, second: &str, fault: &str) {
    assert_eq!(faults(first, second), [""; 0]);
    assert_eq!(faults(second, first), [fault]);
}

#[test]
fn numbers_widen_and_strings_match_bytes() {
    let names = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
    for (r, reader) in names.iter().enumerate() {
        for (w, writer) in names.iter().enumerate() {
            let reads = r == w || (2 <= w && w < r && r <= 5) || (r >= 6 && w >= 6);
            let found = faults(&format!("'{reader}'"), &format!("'{writer}'"));
            assert_eq!(found, [" TYPE_MISMATCH"][usize::from(reads)..], "{reader} reads {writer}");
        }
    }
    assert_eq!(
        faults("{'type':'long','logicalType':'timestamp-millis'}", "{'type':'int','logicalType':'date'}"),
        [""; 0]
    );
}

#[test]
fn a_new_field_needs_a_default_even_if_it_can_be_null() {
    let (empty, nullable) = (record("R", ""), with_field("['null','int']"));
    only_the_first_reads(&empty, &nullable, "a READER_FIELD_MISSING_DEFAULT_VALUE");
    assert_has(&schema(&nullable).reads(&schema(&empty))[0].remedy, "'default': null");
    assert_eq!(faults(&with_field("['null','int'],'default':null"), &empty), [""; 0]);
}

#[test]
fn only_the_aliases_of_the_reader_count() {
    let old = record("R", "{'name':'old','type':'int'}");
    only_the_first_reads(&with_field("'int','aliases':['old']"), &old, "old READER_FIELD_MISSING_DEFAULT_VALUE");
    let both = record("R", "{'name':'old','type':'int'},{'name':'a','type':'int'}");
    assert_eq!(faults(&with_field("'int','aliases':['old']"), &both), ["a AMBIGUOUS_ALIAS"]);

    let renamed = "{'type':'record','name':'shop.New','aliases':['Old'],'fields':[]}";
    only_the_first_reads(renamed, &record("shop.Old", ""), " NAME_MISMATCH");
    assert_eq!(faults(renamed, &record("other.Old", "")), [" NAME_MISMATCH"]);
    assert_eq!(faults(renamed, &record("other.New", "")), [""; 0]);
}

#[test]
fn enums_fixed_types_and_unions_must_cover_the_writer() {
    let symbols = |rest| format!("{{'type':'enum','name':'E','symbols':{rest}}}");
    only_the_first_reads(&symbols("['B','A']"), &symbols("['A']"), " MISSING_ENUM_SYMBOLS");
    assert_eq!(faults(&symbols("['A'],'default':'A'"), &symbols("['B']")), [""; 0]);
    let fixed = |size| format!("{{'type':'fixed','name':'F','size':{size}}}");
    assert_eq!(faults(&fixed(2), &fixed(1)), [" FIXED_SIZE_MISMATCH"]);
    only_the_first_reads("['null','long']", "'long'", " TYPE_MISMATCH");
    only_the_first_reads("['string','null','long']", "['null','long']", " MISSING_UNION_BRANCH");
    only_the_first_reads("'double'", "['int','float']", " MISSING_UNION_BRANCH");
}

#[test]
fn each_cause_has_its_path_also_in_unions_and_recursive_types() {
    let order = |number| {
        let line =
            record("Line", &format!("{{'name':'count','type':'{number}'}},{{'name':'price','type':'{number}'}}"));
        let lines = format!("{{'name':'lines','type':['null',{{'type':'array','items':{line}}}]}}");
        record("Order", &format!("{{'name':'next','type':['null','Order']}},{lines},{{'name':'last','type':'Line'}}"))
    };
    assert_eq!(faults(&order("long"), &order("int")), [""; 0]);
    assert_eq!(faults(&order("int"), &order("long")), ["lines[].count TYPE_MISMATCH", "lines[].price TYPE_MISMATCH"]);
    assert_eq!(
        schema(&order("int")).reads(&schema(&order("long")))[0].to_string(),
        "field lines[].count: the reader's type int cannot read the writer's long (TYPE_MISMATCH); keep the type, give the \
         reader a union with both types, or add a field with another name"
    );
}

#[test]
fn a_change_in_a_reference_counts() {
    let with = |number| parse_with("['null','R']", &[&with_field(number)]).unwrap();
    assert_eq!(with("'long'").reads(&with("'int'")), []);
    assert_eq!(with("'int'").reads(&with("'long'"))[0].field, "a");
}

/// Java decides `X` while it assumes that `A` reads `B`, and keeps that verdict.
#[test]
fn the_verdict_is_that_of_java_also_where_its_order_decides() {
    let cycle = |name| {
        record(name, &format!("{{'name':'x','type':{}}}", record("X", &format!("{{'name':'y','type':'{name}'}}"))))
    };
    let root = |first: &str| record("R", &format!("{{'name':'a','type':{first}}},{{'name':'b','type':'X'}}"));
    assert_eq!(faults(&root(&format!("[{},{}]", cycle("A"), record("B", ""))), &root(&cycle("B"))), [""; 0]);
    assert_eq!(
        faults(&root(&format!("[{},{}]", record("B", ""), cycle("A"))), &root(&cycle("B"))),
        ["b.y NAME_MISMATCH"]
    );
}
