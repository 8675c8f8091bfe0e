//! Tests of the formats of files with offsets.

use super::*;

fn parse(bytes: &[u8], group: &str) -> Result<ByPartition, String> {
    super::parse(bytes, group).map(|(offsets, _)| offsets)
}

fn wanted() -> Result<ByPartition, String> {
    Ok(ByPartition::from([(("a.b".to_owned(), 0), 1_200), (("c".to_owned(), 11), 9_007_199_254_740_993)]))
}

#[test]
fn the_formats_of_kafka_rpk_and_chronik_give_the_same_offsets() {
    for text in [
        "a.b,0,1200\nc,11,MAX\n",
        "a.b 0 1200\n\nc\t11\tMAX",
        "old,a.b,0,1200\nold,c,11,MAX\n",
        "\"x,y\",a.b,0,7\ng,a.b,0,1200\ng,c,11,MAX\n",
        "group g: Empty, members: 0, lag: 3\n\nTOPIC  PARTITION  COMMITTED   END  LAG  MEMBER\n\
         a.b  0  1200  1203  3  -\na.b  1  -  5  -  -\nc  11  MAX  -  -  -\n",
        "Consumer group 'g' has no active members.\n\nGROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG HOST\n\
         g a.b 0 1200 1203 3 -\ng c 11 MAX MAX 0 -\n",
        r#"{"partitions": [{"topic": "a.b", "partition": 0, "committed": 1200, "end": 1203},
            {"topic": "a.b", "partition": 1, "committed": null}, {"topic": "c", "partition": 11, "start": MAX}]}"#,
    ] {
        assert_eq!(parse(text.replace("MAX", "9007199254740993").as_bytes(), "g"), wanted(), "{text}");
    }
}

#[test]
fn files_of_editors_and_spreadsheets_give_the_same_offsets() {
    for text in [
        "\u{feff}a.b,0,1200\r\n\u{feff}c,11,MAX\r\n",
        "a.b,0,1200\rc,11,MAX\r",
        "sep=;\na.b;0;1200;;\n;;;;\nc;11;MAX;;\n",
        "# before the release\n \"a.b\" , \"0\" , 1200 \nc, 11, MAX\nc, 11, MAX\n",
        "Offsets of May,,\n\nOffset,Topic,Partition,Note\n1200,a.b,0,\"a, b\"\nMAX,c,11,\n",
        "note\ttopic\tpartition\toffset\n\ta.b\t0\t1200\nlate\tc\t11\tMAX\n",
        "a.b\t\t0\t1200\n\tc\t\t11\tMAX\n",
        ",topic,partition,offset\n0,a.b,0,1200\n1,c,11,MAX\n",
        "| Topic | Partition | Offset |\n|---|---|---|\n| a.b | 0 | 1200 |\n| c | 11 | MAX |\n",
    ] {
        let text = text.replace("MAX", "9007199254740993");
        assert_eq!(parse(text.as_bytes(), "g"), wanted(), "{text}");
        let utf16 = "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes);
        assert_eq!(parse(&Vec::from_iter(utf16), "g"), wanted(), "{text} in UTF-16");
    }
    assert_eq!(parse(b"# M\xe4rz\na.b,0,1200\nc,11,9007199254740993", "g"), wanted());
    let refused = parse(b"g,a,0,1\nb\xe4r,a,0,2", "b\u{e4}r").expect_err("the name is not known");
    assert_eq!(refused, "line 2 is no text in UTF-8; save the file as UTF-8");
}

#[test]
fn what_may_mean_something_else_is_refused_with_its_line() {
    for (text, said) in [
        ("", "it has none"),
        ("topic,partition,offset\na,0,-\n", "it has none"),
        ("a,0,5\n\na,1,1,200\n", "line 3 is \"a,1,1,200\", but needs the 3 fields"),
        ("topic,partition,offset\na,1,1,200\n", "line 2 is"),
        ("a,0,5\na,1\n", "line 2 is"),
        ("a,0,5\na,1,x\ntopic,partition,offset\n", "line 2 has the offset \"x\""),
        ("topic\tpartition\toffset\tend\na\t0\t\t1203\n", "line 2 has the offset \"\""),
        ("topic partition offset end\na     0                1203\n", "line 2 is"),
        ("topic\t\tpartition\toffset\tend\norders-eu\t0\t5\t9\n", "line 1 has a column without a name"),
        ("a 0 1,200\n", "line 1 is"),
        ("a;0;1.200\n", "line 1 has the offset \"1.200\""),
        ("a,0,1.23E+11\n", "line 1 has the offset"),
        ("a,0,-1\n", "line 1 has the offset"),
        ("a,4294967296,1\n", "line 1 has the partition"),
        ("a b,0,1\n", "no name of a topic"),
        ("a,0,5\r\na,0,6\r\n", "offset 5 in line 1, and 6 in line 2"),
        ("x,a,0,5\ny,a,0,6\n", "several groups (x, y), but not g"),
        ("TOPIC PARTITION COMMITTED BEFORE COMMITTED LAG\na 0 1 2 3\n", "line 1 has several columns"),
        (r#"{"partitions": [{"topic": "a", "partition": 0}]}"#, "element 1 needs"),
        ("PK\u{3}\u{4}\0\0", "no text"),
    ] {
        let why = parse(text.as_bytes(), "g").expect_err(text);
        assert!(why.contains(said), "{text}: {why}");
    }
}

const OF_RPK: &str = "\
GROUP                  old one
COORDINATOR-NODE       0
COORDINATOR-PARTITION  __consumer_offsets/2
STATE                  Stable
BALANCER               range
MEMBERS                1
TOTAL-LAG              3

TOPIC  PARTITION  CURRENT-OFFSET    LOG-START-OFFSET  LOG-END-OFFSET  LAG  MEMBER-ID  INSTANCE-ID  CLIENT-ID  HOST      ERROR
a.b    0          1200              0                 1203            3    m-1                     a, \"b; c   10.0.0.1
a.b    1          -                 0                 0               -
c      11         9007199254740993  -1                -1              -1                                                No, sorry.
";

const OF_KAFKA: &str = "
Warning: Consumer group 'the old one of May' is rebalancing.

GROUP              TOPIC           PARTITION  CURRENT-OFFSET   LOG-END-OFFSET   LAG             CONSUMER-ID     HOST            CLIENT-ID
the old one of May a.b             0          1200             1203             3               m-1             /10.0.0.1       my client
the old one of May c               11         9007199254740993 9007199254740993 0               -               -               -
the old one of May -               -          -                -                -               m-2             /10.0.0.2
";

const OWN: &str = "\
group old: x: Stable, members: 1, lag: 3 or more, since it is unknown in 1 of 3 partitions

MEMBER  INSTANCE  CLIENT  HOST       PARTITIONS
m-1     -         a       /10.0.0.1  a.b-0 a.b-1

TOPIC  PARTITION         COMMITTED   END  LAG  MEMBER
a.b            0              1200  1203    3  m 1
c             11  9007199254740993     -    -  -
The group has no offset in a.b-1. The auto.offset.reset of its consumers decides where it begins there.
";

#[test]
fn tables_are_read_as_they_are_printed_and_name_their_group() {
    let json = r#"{"group": "old", "partitions": [{"topic": "a.b", "partition": 0, "committed": 1200},
        {"topic": "c", "partition": 11, "committed": 9007199254740993}]}"#;
    let csv = "old,a.b,0,1200\nold,c,11,9007199254740993";
    for (text, group) in
        [(OF_RPK, "old one"), (OF_KAFKA, "the old one of May"), (OWN, "old: x"), (json, "old"), (csv, "old")]
    {
        let offsets = wanted().expect("valid");
        for text in [text.to_owned(), text.replace('\n', "   \r\n"), format!("\n{text}").replace('\n', "\n  ")] {
            assert_eq!(super::parse(text.as_bytes(), group), Ok((offsets.clone(), OtherGroups::None)), "{text}");
            assert_eq!(
                super::parse(text.as_bytes(), "g"),
                Ok((offsets.clone(), OtherGroups::Used(group.into()))),
                "{text}"
            );
        }
    }
    assert_eq!(super::parse(b"a,0,1", "g").map(|(_, other)| other), Ok(OtherGroups::None));
    let misspelled = super::parse(b"g,a,0,1\nG,a,1,1", "g");
    assert_eq!(misspelled.map(|(_, others)| others), Ok(OtherGroups::Ignored("G".into())));
}

#[test]
fn of_several_descriptions_only_that_of_the_group_counts() {
    for (text, group) in [(OF_RPK, "old one"), (OF_KAFKA, "the old one of May"), (OWN, "old: x")] {
        let other = text.replace("old", "new").replace("1200", "1201");
        for both in [format!("{text}\n{other}"), format!("{other}\n{text}")] {
            assert_eq!(parse(both.as_bytes(), group), wanted(), "{both}");
            assert!(parse(both.as_bytes(), "g").is_err_and(|why| why.contains("several groups")), "{both}");
        }
    }
    let without_offsets = format!("GROUP  g\nCOORDINATOR  0\nSTATE  Dead\n\n{OF_RPK}");
    assert!(parse(without_offsets.as_bytes(), "g").is_err_and(|why| why.contains("none of group g")));
}

#[test]
fn a_word_that_may_belong_to_another_column_is_no_offset() {
    for (header, row) in [
        ("TOPIC  PARTITION  OFFSET  END   NOTE", "a      0                  1203"),
        ("TOPIC  PARTITION  OFFSET  END   NOTE", "a      0                  1203  two words"),
        ("TOPIC  PARTITION  OFFSET  END   NOTE", "a      0 1203"),
        ("TOPIC  PARTITION  OFFSET  END   NOTE  MORE", "a      0          1 200   1203"),
        ("TOPIC  PARTITION   OFFSET  END  NOTE", "a              0 1 200000"),
        ("TOPIC  PARTITION  END OFFSET", "a              0        1203"),
        ("TOPIC  PARTITION  OFFSET LAG", "a      0          3"),
        ("TOPIC PARTITION OFFSET END LAG HOST", "order 0 1234567 7654321 5"),
        ("GROUP  TOPIC  PARTITION  OFFSET-LAG", "g      a      0          3"),
        ("TOPIC  PARTITION  OFFSET", "a      0          5\n\nGROUP  x\nb      0          5"),
    ] {
        let read = parse(format!("{header}\n{row}").as_bytes(), "g");
        assert!(read.as_ref().is_err_and(|why| why.starts_with("line ")), "{row}: {read:?}");
    }
    let single_spaces = parse(b"TOPIC PARTITION OFFSET END LAG\norder 0 1234567 7654321 5", "g");
    assert_eq!(single_spaces, Ok(ByPartition::from([(("order".into(), 0), 1_234_567)])));
}

#[test]
fn minus_one_means_no_offset_only_in_a_column_of_commits() {
    let table = "TOPIC   PARTITION  PRIOR-OFFSET  CURRENT-OFFSET\n\
                 orders  0          13            -1\n\
                 orders  1          13            2\n";
    assert_eq!(parse(table.as_bytes(), "g"), Ok(ByPartition::from([(("orders".to_owned(), 1), 2)])));
    for text in [table.replace("-1", "-2"), table.replace("CURRENT-OFFSET", "NEW-OFFSET")] {
        assert!(parse(text.as_bytes(), "g").is_err_and(|why| why.starts_with("line 2 has the offset")), "{text}");
    }
}
