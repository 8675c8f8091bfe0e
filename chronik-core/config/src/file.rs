//! Reads a configuration file in TOML.
//!
//! Users paste characters that look similar, and pass their existing `server.properties` or JAAS file. Such a file is refused
//! with the cause and a remedy. If some lines are not valid TOML, the other lines are still checked, so that all problems are
//! reported together. The file is refused in any case.

use super::kafka_names;
use super::problem::Problem;
use super::properties::{self, Property};
use super::sources::{KEY_PARTS_MAX, Layer, unreadable};
use chronik_core::text::{self, NotText};
use figment::value::{Dict, Value};
use std::collections::{BTreeMap, BTreeSet};
use toml::de::{DeTable, DeValue};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// The content of a file.
#[derive(Debug)]
pub(super) struct File {
    pub layer: Layer,
    pub lines: Lines,
    pub problems: Vec<Problem>,
}

/// Decodes a TOML file. Only comments may have undecodable bytes.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let file = text::decode(bytes)?;
    let wrong = tokens(&file.text).find(|(kind, _, token)| *kind != TokenKind::Comment && file.is_undecodable(token));
    match wrong {
        Some((_, start, _)) => Err(NotText::after(&file.text.as_bytes()[..start])),
        None => Ok(file.text.into_owned()),
    }
}

/// The tokens of TOML, each with its offset.
fn tokens(text: &str) -> impl Iterator<Item = (TokenKind, usize, &str)> {
    Source::new(text).lex().map(|token| {
        let span = token.span();
        (token.kind(), span.start(), &text[span.start()..span.end()])
    })
}

/// Parses the text of a file.
pub(super) fn read(name: String, text: &str) -> File {
    let (table, mistakes) = DeTable::parse_recoverable(text);
    if mistakes.is_empty() {
        let (values, problems) = match values(text) {
            Ok(values) => (values, Vec::new()),
            Err(why) => (Dict::new(), vec![unreadable(name.clone(), format!("cannot be read: {why}"))]),
        };
        return File { lines: Lines::of(&name, text, table.get_ref()), layer: Layer { name, values }, problems };
    }
    if let Some(problems) = kafka_names::of_jaas_file(&name, text) {
        return File::refused(name, "", problems);
    }
    if let Some(Properties { toml, stray_lines }) = from_properties(text) {
        let problem = Problem {
            suggestion: Some("Write a TOML file with chronik's own keys: below stands which they are.".into()),
            ..unreadable(name.clone(), "is a properties file of Kafka's, and chronik reads TOML".into())
        };
        let stray = stray_lines.into_iter().map(|line| Problem {
            suggestion: Some("If it continues the line before it, end that line with a backslash.".into()),
            ..unreadable(format!("{name}:{line}"), "is no setting, and Kafka ignores it".into())
        });
        let problems = [problem].into_iter().chain(stray).collect();
        let mut file = File::refused(name, &toml, problems);
        file.lines.is_properties = true;
        return file;
    }
    let (mut problems, starts) = (Vec::new(), Starts::of(text));
    let mut wrong = BTreeSet::new();
    for mistake in mistakes {
        let Some(line) = mistake.span().map(|span| starts.line_at(span.start)) else {
            // The parser reports a key with too many parts a second time, without its position.
            if problems.is_empty() {
                problems.push(unreadable(name.clone(), format!("is not TOML: {}", mistake.message())));
            }
            continue;
        };
        let position = format!("{name}:{line}");
        // If a line has a wrong, similar-looking character, that is the cause of all its errors.
        let problem = match text.lines().nth(line - 1).and_then(lookalike) {
            Some(found) => Problem {
                suggestion: Some("Delete it, or type the plain space, quotation mark, dash or line end.".into()),
                ..unreadable(position, format!("has {found:?} (U+{:04X}) where TOML allows none", u32::from(found)))
            },
            None => unreadable(position, format!("is not TOML: {}", mistake.message())),
        };
        if problems.last() != Some(&problem) {
            problems.push(problem);
        }
        wrong.insert(line);
    }
    File::refused(name, &without(text, &wrong), problems)
}

impl File {
    /// Creates the result for a file that is refused for these problems, with the rest of its content.
    fn refused(name: String, rest: &str, problems: Vec<Problem>) -> Self {
        let (table, _) = DeTable::parse_recoverable(rest);
        let lines = Lines::of(&name, rest, table.get_ref());
        Self { layer: Layer { name, values: values(rest).unwrap_or_default() }, lines, problems }
    }
}

fn values(text: &str) -> Result<Dict, String> {
    let table = toml::from_str::<toml::Table>(text).map_err(|why| why.message().to_owned())?;
    let value = Value::serialize(table).map_err(|why| why.to_string())?;
    Ok(value.into_dict().unwrap_or_default())
}

/// Replaces these lines by empty ones, and also the lines after an invalid table heading, since their table is unknown.
fn without(text: &str, wrong: &BTreeSet<usize>) -> String {
    let mut rest = String::with_capacity(text.len());
    let mut below_wrong = false;
    for (number, line) in (1..).zip(text.lines()) {
        let is_wrong = wrong.contains(&number);
        if line.trim_start().starts_with('[') {
            below_wrong = is_wrong;
        }
        if !is_wrong && !below_wrong {
            rest.push_str(line);
        }
        rest.push('\n');
    }
    rest
}

/// The first character that is wrong but may look right: a carriage return, or a sign beyond ASCII outside of strings and comments.
fn lookalike(line: &str) -> Option<char> {
    let is_wrong = |it: &char| *it == '\r' || !it.is_ascii() && !it.is_alphanumeric();
    let mut bare = tokens(line).filter(|(kind, ..)| matches!(kind, TokenKind::Atom | TokenKind::Newline));
    // The lexer skips a byte order mark at the beginning.
    line.chars().next().filter(is_wrong).or_else(|| bare.find_map(|(_, _, token)| token.chars().find(is_wrong)))
}

/// A Kafka `server.properties`.
struct Properties {
    toml: String,
    /// The lines that [`is_stray`] finds. They are not shown.
    stray_lines: BTreeSet<usize>,
}

/// Converts a Kafka `server.properties` to TOML, with each key in its line. Returns `None` if the text is not a Java
/// properties file with at least one Kafka key.
fn from_properties(text: &str) -> Option<Properties> {
    let lines: Vec<&str> = text.lines().collect();
    let (mut toml, mut is_of_kafka) = (vec![String::new(); lines.len()], false);
    let all = properties::parse(text).ok()?.into_iter();
    let (stray, settings): (Vec<_>, Vec<_>) = all.partition(|it| is_stray(it, &lines));
    let stray_lines = stray.iter().map(|it| it.line).collect();
    // Of two values for a name, the later one counts.
    let by_name: BTreeMap<_, _> = settings.into_iter().map(|it| (it.name.clone(), it)).collect();
    for Property { line, name, value } in by_name.values() {
        let is_part =
            |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || ['_', '-'].contains(&c));
        if !name.split('.').all(is_part) || name.split('.').count() > KEY_PARTS_MAX {
            return None;
        }
        is_of_kafka |= kafka_names::find(name).is_some();
        // In TOML, `max.connections` cannot be both a value and the table of `max.connections.per.ip`.
        let extends_another = name.match_indices('.').any(|(at, _)| by_name.contains_key(&name[..at]));
        let name = if extends_another { format!("\"{name}\"") } else { name.clone() };
        // A line end in the value would move the lines below.
        *toml.get_mut(line - 1)? = format!("{name} = {}", toml::Value::from(value.replace(['\n', '\r'], " ").trim()));
    }
    is_of_kafka.then(|| Properties { toml: toml.join("\n"), stray_lines })
}

/// Whether the name may be a part of a private key in which a line lacks its backslash. The value is the rest of the key then.
fn is_stray(Property { line, name, .. }: &Property, lines: &[&str]) -> bool {
    let is_of_pem = |text: &str| {
        text.chars().all(|c| c.is_ascii_alphanumeric() || c.is_whitespace() || ['+', '/', '-', '\\'].contains(&c))
    };
    // A backslash can join a line of the key with the name of the next setting.
    let begins_in_key = lines.get(line - 1).is_some_and(|first| is_of_pem(first));
    (is_of_pem(name) || begins_in_key) && kafka_names::find(name).is_none()
}

/// The start offsets of lines.
#[derive(Debug)]
struct Starts(Vec<usize>);

impl Starts {
    fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at + 1).collect())
    }

    /// The number of the line that contains this byte, starting at one.
    fn line_at(&self, byte: usize) -> usize {
        1 + self.0.partition_point(|start| *start <= byte)
    }
}

/// The line of each key in the file.
#[derive(Debug, Default)]
pub(super) struct Lines {
    file: String,
    of_key: BTreeMap<String, usize>,
    /// Whether it is a properties file, which has names with dots instead of tables.
    pub is_properties: bool,
}

impl Lines {
    /// The line of a key; `None` if the source is not this file.
    pub fn line_of(&self, source: &str, key: &str) -> Option<usize> {
        if source == self.file { self.of_key.get(key).copied() } else { None }
    }

    /// Collects the lines of all keys of a parsed file.
    fn of(name: &str, text: &str, table: &DeTable<'_>) -> Self {
        let mut lines = Self { file: name.to_owned(), ..Self::default() };
        lines.record_table("", table, &Starts::of(text));
        lines
    }

    fn record_table(&mut self, at: &str, table: &DeTable<'_>, starts: &Starts) {
        for (name, value) in table {
            let key = if at.is_empty() { name.get_ref().to_string() } else { format!("{at}.{}", name.get_ref()) };
            self.record_value_lines(&key, name.span().start, value.get_ref(), starts);
        }
    }

    fn record_value_lines(&mut self, key: &str, start: usize, value: &DeValue<'_>, starts: &Starts) {
        self.of_key.insert(key.to_owned(), starts.line_at(start));
        match value {
            DeValue::Table(table) => self.record_table(key, table, starts),
            DeValue::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.record_value_lines(&format!("{key}[{index}]"), item.span().start, item.get_ref(), starts);
                }
            }
            _ => {}
        }
    }
}
