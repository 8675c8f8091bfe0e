//! Reads files with the offsets of a group.
//!
//! Without a header, a line has a topic, a partition and an offset, or a group before these. That is the CSV of Kafka's
//! tools, and with spaces the format of rpk. With a header, the names of the columns decide, so the tables that commands print
//! can be read, too. So can the JSON of `chronik group`.
//!
//! **Invariant:** a line that may mean something else is refused. A wrong offset makes a group skip records.

mod aligned;
mod remarks;

use aligned::Line;
use chronik_admin::failure::{Failure, note};
use chronik_core::text;
use chronik_schema::text::excerpt;
use remarks::Remark;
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
    origin: String,
    group: Option<String>,
    topic: String,
    partition: i32,
    /// `None` if the file says that the group has none.
    offset: Option<i64>,
}

#[derive(Default)]
struct Content {
    entries: Vec<Entry>,
    /// Those that the file names. They may have no entries.
    groups: BTreeSet<String>,
}

/// The groups that a file names besides the one that is set.
#[derive(Debug, PartialEq, Eq)]
enum OtherGroups {
    None,
    /// It is the only group of the file.
    Used(String),
    /// Their names, separated by commas. One may be a misspelling of the right name.
    Ignored(String),
}

/// What a line has in the columns that matter.
struct Cells<'a> {
    group: Option<String>,
    topic: &'a str,
    partition: &'a str,
    offset: &'a str,
}

/// Which field of a line has what.
#[derive(Clone, Copy)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
    count: usize,
    /// Whether the heading says that the offsets are those of commits.
    has_commits: bool,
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
    let name = name(path);
    let (offsets, others) =
        parsed.map_err(|why| Failure::usage(format!("cannot read the offsets in {name}: {why}")))?;
    match others {
        OtherGroups::None => {}
        OtherGroups::Used(other) => note(&format!(
            "chronik: warning: {name} has the offsets of group {}, not of group {group}. They are used for {group}.",
            excerpt(&other)
        )),
        OtherGroups::Ignored(others) => note(&format!(
            "chronik: warning: {name} also names other groups ({}). Only the offsets of group {group} are used.",
            excerpt(&others)
        )),
    }
    Ok(offsets)
}

/// The file in a message.
pub(super) fn name(path: &Path) -> String {
    if is_standard_input(path) { "standard input".to_owned() } else { path.display().to_string() }
}

fn is_standard_input(path: &Path) -> bool {
    path == Path::new("-")
}

fn parse(bytes: &[u8], group: &str) -> Result<(ByPartition, OtherGroups), String> {
    let file = text::decode(bytes).map_err(|why| why.to_string())?;
    let text = &*file.text;
    let mut content = if text.trim_start().starts_with('{') { from_json(text)? } else { from_lines(text)? };
    // Topics and numbers are ASCII, and titles and comments may have any byte.
    let of_entries = content.entries.iter().filter_map(|entry| Some((entry.group.as_ref()?, &*entry.origin)));
    let mut groups = of_entries.chain(content.groups.iter().map(|name| (name, "the name of a group")));
    if let Some((_, origin)) = groups.find(|(name, _)| file.is_undecodable(name)) {
        return Err(format!("{origin} is no text in UTF-8; save the file as UTF-8"));
    }
    let others = content.keep_group(group)?;
    let mut found: BTreeMap<(String, i32), (i64, String)> = BTreeMap::new();
    for Entry { origin, topic, partition, offset, .. } in content.entries {
        let Some(offset) = offset else { continue };
        let (first, first_origin) = found.entry((topic.clone(), partition)).or_insert((offset, origin.clone()));
        if *first != offset {
            return Err(format!(
                "partition {partition} of {topic} has offset {first} in {first_origin}, and {offset} in {origin}. Remove one"
            ));
        }
    }
    if found.is_empty() {
        return Err("it has none. Write a line like orders,0,1200 for each partition".to_owned());
    }
    Ok((found.into_iter().map(|(partition, (offset, _))| (partition, offset)).collect(), others))
}

impl Content {
    /// The offsets of a single group may be given to any group. A file with several groups must have the one that is set.
    fn keep_group(&mut self, group: &str) -> Result<OtherGroups, String> {
        self.groups.extend(self.entries.iter().filter_map(|entry| entry.group.clone()));
        if self.groups.len() <= 1 {
            let other = self.groups.pop_first().filter(|name| !name.is_empty() && name != group);
            return Ok(other.map_or(OtherGroups::None, OtherGroups::Used));
        }
        let has_group = self.groups.remove(group);
        let others = self.groups.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        if !has_group {
            return Err(format!(
                "it has several groups ({}), but not {group}. Keep only the lines of one group",
                excerpt(&others)
            ));
        }
        self.entries.retain(|entry| entry.group.as_deref().is_none_or(|name| name == group));
        if self.entries.is_empty() {
            return Err(format!("it has offsets of other groups, but none of group {group}"));
        }
        Ok(OtherGroups::Ignored(others))
    }
}

fn from_json(text: &str) -> Result<Content, String> {
    let json: Value = serde_json::from_str(text).map_err(|why| format!("it is not valid JSON: {why}"))?;
    let like = "like the output of `chronik group export-offsets --json`";
    let elements =
        json["partitions"].as_array().ok_or_else(|| format!("its JSON has no list \"partitions\", {like}"))?;
    let mut entries = Vec::new();
    for (number, element) in (1..).zip(elements) {
        let origin = format!("element {number}");
        let offset = ["committed", "start", "offset"].into_iter().find_map(|name| element.get(name));
        let (Some(topic), Some(partition), Some(offset)) =
            (element["topic"].as_str(), element.get("partition"), offset)
        else {
            return Err(format!("{origin} needs the fields \"topic\", \"partition\" and \"committed\", {like}"));
        };
        let digits = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let offset = if offset.is_null() { "-".to_owned() } else { digits(offset) };
        entries.push(Entry::new(origin, None, topic, &digits(partition), &offset)?);
    }
    Ok(Content { entries, groups: json["group"].as_str().map(str::to_owned).into_iter().collect() })
}

fn from_lines(text: &str) -> Result<Content, String> {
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
    let mut columns: Option<Columns> = None;
    // The header, if spaces align it.
    let mut header: Option<Line<'_>> = None;
    let mut group_of_title: Option<&str> = None;
    let mut content = Content::default();
    let mut lines = lines.into_iter().peekable();
    while let Some((number, line, mut fields)) = lines.next() {
        let origin = format!("line {number}");
        let separator = separator(line);
        if let Some(named) = Columns::of_header(&fields) {
            columns = Some(named.map_err(|why| format!("{origin} {why}"))?);
            header = Some(Line::new(line)).filter(|header| separator.is_none() && header.count() == fields.len());
            is_title = false;
            continue;
        }
        match Remark::read(line, lines.peek().map_or("", |(_, next, _)| *next)) {
            Some(Remark::Title(group)) => {
                content.groups.insert(group.to_owned());
                group_of_title = Some(group);
                columns = None;
                header = None;
                is_title = has_header;
                continue;
            }
            Some(Remark::Note(group)) => {
                content.groups.extend(group.map(str::to_owned));
                continue;
            }
            None => {}
        }
        // Tabs may align the fields. Below a header, two in a row are an empty cell.
        if separator == Some('\t') && !has_header {
            fields.retain(|field| !field.is_empty());
        }
        let of_line = columns.or_else(|| Columns::without_header(fields.len()));
        let cells = of_line.and_then(|of_line| {
            let counted = || of_line.counted(&fields, separator);
            match &header {
                Some(header) if !line.contains('\t') => of_line.aligned(header, &Line::new(line), counted),
                _ => counted(),
            }
        });
        let Some(Cells { group, topic, partition, offset }) = cells else {
            if is_title {
                continue;
            }
            let wanted = match columns {
                Some(columns) if header.is_some() => {
                    format!("{} fields, or its topic, partition and offset exactly below their headings", columns.count)
                }
                Some(columns) => format!("the {} fields of the lines before it", columns.count),
                None => "a topic, a partition and an offset, like orders,0,1200".to_owned(),
            };
            return Err(format!("{origin} is \"{}\", but needs {wanted}", excerpt(line)));
        };
        // Kafka's tools print such a row for a member without partitions.
        if [topic, partition, offset] == ["-"; 3] {
            continue;
        }
        // rpk prints -1 for a partition without a commit. Elsewhere, -1 may mean the end of the log.
        let offset = if offset == "-1" && of_line.is_some_and(|it| it.has_commits) { "-" } else { offset };
        match Entry::new(origin, group.or_else(|| group_of_title.map(str::to_owned)), topic, partition, offset) {
            Ok(entry) => content.entries.push(entry),
            Err(_) if is_title => continue,
            Err(why) => return Err(why),
        }
        columns = of_line;
        is_title = false;
    }
    Ok(content)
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
            3 => Some(Self { group: None, topic: 0, partition: 1, offset: 2, count, has_commits: false }),
            4 => Some(Self { group: Some(0), topic: 1, partition: 2, offset: 3, count, has_commits: false }),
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
        let has_commits = column(&["committed", "committedoffset", "currentoffset"]).is_some();
        Some(Ok(Self {
            group: column(&["group", "groupid"]),
            topic,
            partition,
            offset,
            count: fields.len(),
            has_commits,
        }))
    }

    /// Finds the cells by counting the fields.
    fn counted<'a>(&self, fields: &'a [String], separator: Option<char>) -> Option<Cells<'a>> {
        // A further field may be a part of a number like 1,200. Empty columns at the end of a table have no field.
        // Between spaces an empty cell leaves no trace, and the next one would take its place.
        if fields.len() > self.count || separator.is_none() && fields.len() < self.count {
            return None;
        }
        Some(Cells {
            group: self.group.map(|column| fields.get(column).cloned().unwrap_or_default()),
            topic: fields.get(self.topic)?,
            partition: fields.get(self.partition)?,
            offset: fields.get(self.offset)?,
        })
    }

    /// Finds the cells by their positions in the line. A row that is not aligned with the header is `counted`.
    fn aligned<'a>(
        &self,
        header: &Line<'_>,
        row: &Line<'a>,
        counted: impl FnOnce() -> Option<Cells<'a>>,
    ) -> Option<Cells<'a>> {
        let cell = |column| row.cell(header, column).map(|text| text.trim_matches('"'));
        match [self.topic, self.partition, self.offset].map(cell) {
            [Some(topic), Some(partition), Some(offset)] => {
                let group = self.group.map(|column| unquoted(&row.text(header, column)));
                Some(Cells { group, topic, partition, offset })
            }
            [Some(_), Some(_), None] if row.is_empty_at(header, self.offset) => None,
            _ => counted(),
        }
    }
}

impl Entry {
    fn new(origin: String, group: Option<String>, topic: &str, partition: &str, offset: &str) -> Result<Self, String> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if topic.is_empty() || !topic.chars().all(is_name) {
            return Err(format!("{origin} has \"{}\", which is no name of a topic", excerpt(topic)));
        }
        let not_a_number = |what: &str, text: &str| {
            format!("{origin} has the {what} \"{}\". Write a whole number from 0, with digits only", excerpt(text))
        };
        let Ok(partition @ 0..) = partition.parse::<i32>() else { return Err(not_a_number("partition", partition)) };
        let offset = match offset.parse::<i64>() {
            Ok(offset @ 0..) => Some(offset),
            // Tables show a dash for a partition without a commit.
            _ if offset == "-" => None,
            _ => return Err(not_a_number("offset", offset)),
        };
        Ok(Self { origin, group, topic: topic.to_owned(), partition, offset })
    }
}

#[cfg(test)]
mod tests;
