//! Reads files with the offsets of a group.
//!
//! Without a header, a line has a topic, a partition and an offset, or a group before these. That is the CSV of Kafka's
//! tools, and with spaces the format of rpk. With a header, the names of the columns decide, so the tables that commands print
//! can be read, too. So can the JSON of `chronik group`.
//!
//! **Invariant:** a line that may mean something else is refused. A wrong offset makes a group skip records.

use crate::output::Failure;
use chronik_core::text;
use chronik_schema::text::excerpt;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;

/// Offsets by topic and partition.
pub(super) type ByPartition = BTreeMap<(String, i32), i64>;

/// In the order in which a line is searched for them. A spreadsheet that writes decimal commas uses one of the first two.
const SEPARATORS: [char; 4] = ['\t', ';', ',', '|'];
/// The names of the column of offsets, in lower case and with letters only.
const OFFSET_HEADINGS: [&str; 7] =
    ["offset", "committed", "committedoffset", "currentoffset", "newoffset", "start", "startoffset"];

/// One line of the file, or one element of its JSON.
struct Entry {
    /// Like "line 3".
    place: String,
    group: Option<String>,
    topic: String,
    partition: i32,
    /// `None` if the file says that the group has none.
    offset: Option<i64>,
}

/// Which field of a line has what.
#[derive(Clone, Copy)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
    count: usize,
}

/// Reads the offsets for this group from a file, or from standard input if the path is `-`.
pub(super) fn read(path: &Path, group: &str) -> Result<ByPartition, Failure> {
    let content = if is_standard_input(path) {
        text::read_file(std::io::stdin())
    } else {
        File::open(path).and_then(text::read_file)
    };
    let parsed = match content {
        Ok(bytes) => parse(&bytes, group),
        Err(why) if why.kind() == std::io::ErrorKind::NotFound => {
            Err(format!("{why}. --to-file reads a file. `chronik group export-offsets` writes one"))
        }
        Err(why) => Err(why.to_string()),
    };
    parsed.map_err(|why| Failure::usage(format!("cannot read the offsets in {}: {why}", name(path))))
}

/// The file in a message.
pub(super) fn name(path: &Path) -> String {
    if is_standard_input(path) { "standard input".to_owned() } else { path.display().to_string() }
}

fn is_standard_input(path: &Path) -> bool {
    path == Path::new("-")
}

fn parse(bytes: &[u8], group: &str) -> Result<ByPartition, String> {
    let text = match chronik_schema::text::from_file(bytes) {
        Ok(text) if !text.contains('\0') => text,
        // Topics and numbers are ASCII, so an old encoding matters only in titles and comments.
        Err(_) if !bytes.contains(&0) => bytes.iter().copied().map(char::from).collect(),
        _ => return Err("it is no text in UTF-8. Save it as CSV in UTF-8".to_owned()),
    };
    let entries = if text.trim_start().starts_with('{') { from_json(&text)? } else { from_lines(&text)? };
    let mut found: BTreeMap<(String, i32), (i64, String)> = BTreeMap::new();
    for Entry { place, topic, partition, offset, .. } in of_group(entries, group)? {
        let Some(offset) = offset else { continue };
        let (first, first_place) = found.entry((topic.clone(), partition)).or_insert((offset, place.clone()));
        if *first != offset {
            return Err(format!(
                "partition {partition} of {topic} has offset {first} in {first_place}, and {offset} in {place}. Remove one"
            ));
        }
    }
    if found.is_empty() {
        return Err("it has none. Write a line like orders,0,1200 for each partition".to_owned());
    }
    Ok(found.into_iter().map(|(partition, (offset, _))| (partition, offset)).collect())
}

/// The offsets of a single group may be given to any group. A file with several groups must have the one that is set.
fn of_group(mut entries: Vec<Entry>, group: &str) -> Result<Vec<Entry>, String> {
    let groups: BTreeSet<&str> = entries.iter().filter_map(|entry| entry.group.as_deref()).collect();
    if groups.len() <= 1 {
        return Ok(entries);
    }
    if !groups.contains(group) {
        let names = Vec::from_iter(groups).join(", ");
        return Err(format!(
            "it has several groups ({}), but not {group}. Keep only the lines of one group",
            excerpt(&names)
        ));
    }
    entries.retain(|entry| entry.group.as_deref().is_none_or(|name| name == group));
    Ok(entries)
}

fn from_json(text: &str) -> Result<Vec<Entry>, String> {
    let json: Value = serde_json::from_str(text).map_err(|why| format!("it is not valid JSON: {why}"))?;
    let like = "like the output of `chronik group export-offsets --json`";
    let elements =
        json["partitions"].as_array().ok_or_else(|| format!("its JSON has no list \"partitions\", {like}"))?;
    let mut entries = Vec::new();
    for (number, element) in (1..).zip(elements) {
        let place = format!("element {number}");
        let offset = ["committed", "start", "offset"].into_iter().find_map(|name| element.get(name));
        let (Some(topic), Some(partition), Some(offset)) =
            (element["topic"].as_str(), element.get("partition"), offset)
        else {
            return Err(format!("{place} needs the fields \"topic\", \"partition\" and \"committed\", {like}"));
        };
        let digits = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let offset = if offset.is_null() { "-".to_owned() } else { digits(offset) };
        entries.push(Entry::new(place, None, topic, &digits(partition), &offset)?);
    }
    Ok(entries)
}

fn from_lines(text: &str) -> Result<Vec<Entry>, String> {
    let text = text.replace("\r\n", "\n");
    let mut lines = Vec::new();
    for (number, line) in (1_usize..).zip(text.split(['\n', '\r'])) {
        // Files that were joined have a byte order mark in the middle.
        let line = line.trim_start_matches('\u{feff}');
        let fields = split(line);
        let is_blank = fields.iter().all(|field| field.chars().all(|c| c == '-'));
        // Excel names its separator in a line `sep=;`.
        if !is_blank && !line.trim_start().starts_with('#') && !line.starts_with("sep=") {
            lines.push((number, line, fields));
        }
    }
    let has_header = lines.iter().any(|(_, _, fields)| Columns::of_header(fields).is_some());
    let mut is_title = has_header;
    let mut columns = None;
    let mut entries: Vec<Entry> = Vec::new();
    for (number, line, mut fields) in lines {
        let place = format!("line {number}");
        if let Some(named) = Columns::of_header(&fields) {
            columns = Some(named.map_err(|why| format!("{place} {why}"))?);
            is_title = false;
            continue;
        }
        let separator = separator(line);
        // Tabs may align the fields. Below a header, two in a row are an empty cell.
        if separator == Some('\t') && !has_header {
            fields.retain(|field| !field.is_empty());
        }
        // Between spaces an empty cell leaves no trace, and the next one would take its place.
        let fits = |columns: &Columns| columns.fit(&fields) && (separator.is_some() || fields.len() == columns.count);
        let Some(of_line) = columns.or_else(|| Columns::without_header(fields.len())).filter(fits) else {
            if is_title {
                continue;
            }
            let wanted = match columns {
                Some(columns) => format!("the {} fields of the lines before it", columns.count),
                None => "a topic, a partition and an offset, like orders,0,1200".to_owned(),
            };
            return Err(format!("{place} is \"{}\", but needs {wanted}", excerpt(line)));
        };
        let field = |column: usize| fields.get(column).map_or("", String::as_str);
        let group = of_line.group.map(|column| field(column).to_owned());
        match Entry::new(place, group, field(of_line.topic), field(of_line.partition), field(of_line.offset)) {
            Ok(entry) => entries.push(entry),
            Err(_) if is_title => continue,
            Err(why) => return Err(why),
        }
        columns = Some(of_line);
        is_title = false;
    }
    Ok(entries)
}

/// `None` stands for spaces.
fn separator(line: &str) -> Option<char> {
    let outside_quotes: String = line.trim().split('"').step_by(2).collect();
    SEPARATORS.into_iter().find(|separator| outside_quotes.contains(*separator))
}

/// The fields of a line, without quotes, and without the empty ones at its end.
fn split(line: &str) -> Vec<String> {
    let separator = separator(line);
    let mut is_quoted = false;
    let parts = line.split(|c: char| {
        is_quoted ^= c == '"';
        !is_quoted && separator.map_or(c.is_whitespace(), |separator| c == separator)
    });
    let mut fields: Vec<String> = parts.map(|part| unquoted(part.trim())).collect();
    // Spaces align columns, so several in a row are one separator.
    if separator.is_none() {
        fields.retain(|field| !field.is_empty());
    }
    while fields.last().is_some_and(String::is_empty) {
        fields.pop();
    }
    fields
}

fn unquoted(field: &str) -> String {
    match field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => inner.replace("\"\"", "\"").trim().to_owned(),
        None => field.to_owned(),
    }
}

impl Columns {
    fn without_header(count: usize) -> Option<Self> {
        match count {
            3 => Some(Self { group: None, topic: 0, partition: 1, offset: 2, count }),
            4 => Some(Self { group: Some(0), topic: 1, partition: 2, offset: 3, count }),
            _ => None,
        }
    }

    /// `None` if the fields are no header.
    fn of_header(fields: &[String]) -> Option<Result<Self, &'static str>> {
        let letters = |field: &String| field.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphabetic(), "");
        let headings: Vec<String> = fields.iter().map(letters).collect();
        let column = |names: &[&str]| headings.iter().position(|heading| names.contains(&heading.as_str()));
        let topic = column(&["topic", "topicname"])?;
        let partition = column(&["partition", "partitionid"])?;
        let offset = column(&OFFSET_HEADINGS)?;
        if headings[offset + 1..].iter().any(|heading| OFFSET_HEADINGS.contains(&heading.as_str())) {
            return Some(Err("has several columns of offsets. Keep only one"));
        }
        // Tabs that only align the headings look the same.
        if fields[..topic.max(partition).max(offset)].iter().skip_while(|it| it.is_empty()).any(String::is_empty) {
            return Some(Err("has a column without a name. Name it, or remove it"));
        }
        Some(Ok(Self { group: column(&["group", "groupid"]), topic, partition, offset, count: fields.len() }))
    }

    /// A further field may be a part of a number like 1,200. Empty columns at the end of a table have no field.
    fn fit(&self, fields: &[String]) -> bool {
        let last = self.topic.max(self.partition).max(self.offset);
        (last + 1..=self.count).contains(&fields.len())
    }
}

impl Entry {
    fn new(place: String, group: Option<String>, topic: &str, partition: &str, offset: &str) -> Result<Self, String> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if topic.is_empty() || !topic.chars().all(is_name) {
            return Err(format!("{place} has \"{}\", which is no name of a topic", excerpt(topic)));
        }
        let not_a_number = |what: &str, text: &str| {
            format!("{place} has the {what} \"{}\". Write a whole number from 0, with digits only", excerpt(text))
        };
        let Ok(partition @ 0..) = partition.parse::<i32>() else { return Err(not_a_number("partition", partition)) };
        let offset = match offset.parse::<i64>() {
            Ok(offset @ 0..) => Some(offset),
            // Tables show a dash for a partition without a commit.
            _ if offset == "-" => None,
            _ => return Err(not_a_number("offset", offset)),
        };
        Ok(Self { place, group, topic: topic.to_owned(), partition, offset })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
