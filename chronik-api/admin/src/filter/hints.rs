//! Explains why a condition cannot match: no record has its path, or the values there are of another kind.

use super::comparison::{Comparison, Value};
use super::condition::{Condition, PATH_NAMES_MAX, Subject};
use super::fields;
use crate::java_types::JavaType;
use chronik_schema::text::excerpt;
use chronik_wire::schemas::decoder::Part;
use std::collections::BTreeSet;

/// Names are collected from so many records, and then from one in so many. That keeps a search with a wrong path fast.
const SAMPLED_RECORDS: u64 = 100;
/// The values of one record whose paths are collected, and the names that are kept for a condition.
const NAMES_MAX: usize = 1_000;
/// Longer names are neither suggested nor corrected. The time to compare two grows with the product of their lengths.
const NAME_BYTES_MAX: usize = 150;

/// What a search knows about one condition.
#[derive(Debug, PartialEq, Eq, serde::Serialize)]
pub struct Hint {
    /// Of the hints from several parts of a search, the one with the lowest rank applies to the whole.
    pub rank: usize,
    /// `None` if there is nothing to say. It has no full stop, and may contain text from records.
    pub text: Option<String>,
}

/// What the records had in the field or header that a condition tests.
#[derive(Default)]
pub(super) struct Seen {
    /// A value was of a kind that can meet the condition. There is no hint then.
    pub is_suited: bool,
    unsuited: Option<Example>,
    /// The number of records without the field or the header, and the paths or the headers that they have.
    missing: u64,
    names: BTreeSet<String>,
}

enum Example {
    Null,
    Array,
    Object,
    Binary { bytes: usize },
    Shown(String),
}

impl Example {
    fn of(value: &Value<'_>) -> Self {
        match value {
            Value::Null | Value::Other(b"null") => Self::Null,
            Value::Other([b'[', ..]) => Self::Array,
            Value::Other([b'{', ..]) => Self::Object,
            Value::Other(json) => Self::Shown(String::from_utf8_lossy(json).into_owned()),
            Value::Number(number) => Self::Shown(excerpt(number).into_owned()),
            Value::Bytes(bytes) if value.text().is_none() => Self::Binary { bytes: bytes.len() },
            _ => Self::Shown(format!("\"{}\"", excerpt(value.text().unwrap_or_default()))),
        }
    }
}

impl Seen {
    pub fn add(&mut self, value: &Value<'_>, comparison: &Comparison) {
        if self.is_suited || comparison.suits(value) {
            self.is_suited = true;
        } else if matches!(self.unsuited, None | Some(Example::Null)) {
            self.unsuited = Some(Example::of(value));
        }
    }

    pub(crate) fn add_other_headers<'r>(&mut self, headers: impl Iterator<Item = &'r [u8]>) {
        if self.count_missing() {
            for name in headers.take(NAMES_MAX).filter_map(|name| str::from_utf8(name).ok()) {
                self.add_name(format!(".{name}"));
            }
        }
    }

    pub(crate) fn add_other_fields(&mut self, json: &[u8]) {
        if self.count_missing() {
            let mut values_left = NAMES_MAX;
            self.add_paths(fields::trimmed(json), "", &mut values_left);
        }
    }

    /// Counts a record that lacks the name. Returns whether its names are to be collected.
    fn count_missing(&mut self) -> bool {
        self.missing += 1;
        let is_sampled = self.missing <= SAMPLED_RECORDS || self.missing.is_multiple_of(SAMPLED_RECORDS);
        is_sampled && !self.is_suited && self.unsuited.is_none()
    }

    fn add_name(&mut self, name: String) {
        if name.len() <= NAME_BYTES_MAX && self.names.len() < NAMES_MAX {
            self.names.insert(name);
        }
    }

    fn add_paths(&mut self, json: &[u8], path: &str, values_left: &mut usize) {
        if path.len() > NAME_BYTES_MAX || path.matches('.').count() >= PATH_NAMES_MAX {
            return;
        }
        let children: Box<dyn Iterator<Item = (String, &[u8])>> = match json {
            [b'{', inner @ ..] => {
                Box::new(fields::members(inner).map(|(name, value)| (format!("{path}.{name}"), value)))
            }
            // Most elements have the same fields, and a long array must not hide what follows it.
            [b'[', inner @ ..] => Box::new(fields::items(inner).take(3).map(|item| (format!("{path}.*"), item))),
            _ => return,
        };
        for (child_path, value) in children {
            if *values_left == 0 {
                return;
            }
            *values_left -= 1;
            self.add_paths(value, &child_path, values_left);
            self.add_name(child_path);
        }
    }

    /// The collected name that is nearest to this one, with its distance.
    fn nearest(&self, wanted: &str) -> Option<(usize, &str)> {
        if wanted.len() > NAME_BYTES_MAX {
            return None;
        }
        self.names.iter().map(|name| (distance(wanted, name), name.as_str())).min()
    }
}

/// How different two paths are. Case, separators and indexes count least, and a path with the same last name is near.
fn distance(one: &str, other: &str) -> usize {
    let [one_names, other_names] = [one, other].map(plain_names);
    let whole = strsim::osa_distance(&one_names.join("."), &other_names.join("."));
    let last = one_names.last().zip(other_names.last()).map(|(one, other)| strsim::osa_distance(one, other));
    let names = last.map_or(whole, |last| whole.min(1 + 2 * last));
    names * (NAME_BYTES_MAX + 1) + strsim::osa_distance(one, other)
}

fn plain_names(path: &str) -> Vec<String> {
    let is_index = |name: &str| name == "*" || name.bytes().all(|byte| byte.is_ascii_digit());
    let names = path.split(['.', '[', ']']).filter(|name| !is_index(name));
    names.map(|name| name.to_lowercase().replace(['_', '-'], "")).collect()
}

impl Condition {
    /// `records` names the records that were examined, like "searched record". `type_option` says where a type is chosen.
    pub(super) fn hint(&self, records: &str, type_option: fn(Part) -> &'static str) -> Hint {
        const SUITED: usize = 0;
        const UNSUITED: usize = 1;
        const NULL: usize = 2;
        const MISSING: usize = 3;
        const WITHOUT_NAMES: usize = 1 << 30;
        const NOT_EXAMINED: usize = WITHOUT_NAMES + 1;

        let (root, path) = match &self.subject {
            Subject::Whole(part) => (part.name(), String::new()),
            Subject::Header(name) => ("header", format!(".{name}")),
            Subject::Field(part, path) if path.is_empty() => (part.name(), ".".to_owned()),
            Subject::Field(part, path) => (part.name(), path.clone()),
        };
        let name = format!("{root}{path}");
        if self.seen.is_suited {
            return Hint { rank: SUITED, text: None };
        }
        if let Some(example) = &self.seen.unsuited {
            let rank = if matches!(example, Example::Null) { NULL } else { UNSUITED };
            let literal = &self.comparison.literal;
            let example = self.describe(example, &name, type_option);
            let text = format!("in no {records} can {name} be compared with {literal}. In one, it is {example}");
            return Hint { rank, text: Some(text) };
        }
        if self.seen.missing == 0 {
            return Hint { rank: NOT_EXAMINED, text: None };
        }
        let mut text = format!("no {records} has {name}");
        if let Some((distance, nearest)) = self.seen.nearest(&path) {
            text.push_str(&format!(". The nearest is {root}{nearest}"));
            return Hint { rank: MISSING + distance, text: Some(text) };
        }
        if self.is_on_a_field() && self.seen.names.is_empty() {
            text.push_str(&format!(
                ". A path needs a {root} that is a JSON object or array, or has a schema with fields"
            ));
        }
        Hint { rank: WITHOUT_NAMES, text: Some(text) }
    }

    fn describe(&self, example: &Example, name: &str, type_option: fn(Part) -> &'static str) -> String {
        let path = name.trim_end_matches('.');
        match (example, &self.subject) {
            (Example::Null, _) => "null".to_owned(),
            (Example::Shown(text), _) => text.clone(),
            (Example::Array, _) => format!("an array. Write {path}.* for any of its elements"),
            (Example::Object, _) => format!("an object. Write {path}.NAME for one of its fields"),
            (Example::Binary { bytes }, Subject::Header(_)) => format!("binary, of length {bytes}"),
            (Example::Binary { bytes }, Subject::Whole(part) | Subject::Field(part, _)) => {
                let mut text = format!("binary, of length {bytes}");
                if JavaType::of_length(*bytes).is_some() {
                    text.push_str(&format!(". For a number of Java, choose its type with {}", type_option(*part)));
                } else if !self.is_on_a_field() {
                    text.push_str(&format!(". If it has a schema, write {path}. or {path}.NAME"));
                }
                text
            }
        }
    }
}
