//! JSON values that keep the order of their members and the digits of their numbers.
//!
//! The identity of a schema depends on both, so `serde_json` does not fit: its features for that would change the output of the
//! whole program. Strings are printed as Jackson prints them, because other registries compute guids from that text.

mod number;
mod parse;
#[cfg(test)]
mod tests;

use std::fmt::{self, Write};

pub use number::{Decimal, Number};
pub use parse::{Error, Options, parse, parse_with};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Null,
    Bool(bool),
    Number(Number),
    String(String),
    Array(Vec<Value>),
    Object(Object),
}

impl Value {
    /// The member with this key, if the value is an object that has one.
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.as_object()?.get(key)
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(*value) } else { None }
    }

    pub fn as_number(&self) -> Option<&Number> {
        if let Self::Number(number) = self { Some(number) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub fn as_array(&self) -> Option<&[Value]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub fn as_object(&self) -> Option<&Object> {
        if let Self::Object(object) = self { Some(object) } else { None }
    }

    /// The kind of value, for messages: "a string", "an array".
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
        }
    }

    /// Appends the value without white space, with members in their order and numbers as they were written.
    pub fn write(&self, out: &mut String) {
        self.write_with(out, false, |number, out| out.push_str(number.as_str()));
    }

    /// Like [`write`](Self::write). `sorted` orders the members of all objects by key, as Java orders strings, and `number`
    /// writes each number.
    pub fn write_with(&self, out: &mut String, sorted: bool, number: fn(&Number, &mut String)) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(value) => number(value, out),
            Self::String(text) => write_string(out, text),
            Self::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    item.write_with(out, sorted, number);
                }
                out.push(']');
            }
            Self::Object(object) => {
                let mut members: Vec<_> = object.iter().collect();
                if sorted {
                    sort_as_java(&mut members);
                }
                out.push('{');
                for (index, (key, value)) in members.into_iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    write_string(out, key);
                    out.push(':');
                    value.write_with(out, sorted, number);
                }
                out.push('}');
            }
        }
    }

    /// Appends a text that is equal for equal values: `1.0` equals `1`, and the order of members does not count.
    pub fn write_canonical(&self, out: &mut String) {
        self.write_with(out, true, |number, out| _ = write!(out, "{}", number.decimal()));
    }

    /// An estimate of the memory that the value holds.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Null | Self::Bool(_) => 0,
                Self::Number(number) => number.as_str().len().next_multiple_of(8),
                Self::String(text) => text.len().next_multiple_of(8),
                Self::Array(items) => items.iter().map(Self::memory_bytes).sum(),
                Self::Object(object) => {
                    object.iter().map(|(key, value)| size_of::<String>() + 8 + key.len() + value.memory_bytes()).sum()
                }
            }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text);
        f.write_str(&text)
    }
}

/// Members in the order of the text, with unique keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Object {
    members: Box<[(String, Value)]>,
    /// The positions of the members in the order of their keys. It is empty for a small object.
    by_key: Box<[u32]>,
}

impl Object {
    /// Up to this size, a search from the start is as fast as an index.
    const SMALL_MAX: usize = 12;

    /// A repeated key keeps its first position and its last value, as in Jackson and JavaScript.
    pub fn new(mut members: Vec<(String, Value)>) -> Self {
        let is_repeated = |index: usize| members[..index].iter().any(|(key, _)| *key == members[index].0);
        if members.len() <= Self::SMALL_MAX && !(1..members.len()).any(is_repeated) {
            return Self { members: members.into(), by_key: Box::default() };
        }
        let mut by_key: Vec<u32> = (0..members.len() as u32).collect();
        by_key.sort_unstable_by_key(|&position| (&members[position as usize].0, position));
        let mut repeats = Vec::new();
        for pair in by_key.windows(2).rev() {
            let (earlier, later) = (pair[0] as usize, pair[1] as usize);
            if members[earlier].0 == members[later].0 {
                members.swap(earlier, later);
                repeats.resize(members.len(), false);
                repeats[later] = true;
            }
        }
        if repeats.is_empty() {
            return Self { members: members.into(), by_key: by_key.into() };
        }
        let mut repeats = repeats.into_iter();
        members.retain(|_| repeats.next() == Some(false));
        Self::new(members)
    }

    pub fn get(&self, key: &str) -> Option<&Value> {
        self.position(key).map(|position| &self.members[position].1)
    }

    /// The index of a key among the members.
    pub fn position(&self, key: &str) -> Option<usize> {
        if self.by_key.is_empty() {
            return self.members.iter().position(|member| member.0 == key);
        }
        let found = self.by_key.binary_search_by(|&position| self.members[position as usize].0.as_str().cmp(key));
        found.ok().map(|index| self.by_key[index] as usize)
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> + Clone {
        self.members.iter().map(|(key, value)| (key.as_str(), value))
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }
}

/// Sorts members by the UTF-16 units of their keys.
pub(crate) fn sort_as_java(members: &mut [(&str, &Value)]) {
    members.sort_unstable_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
}

/// Appends a string with its quotes. Only the quote, the backslash and the characters below U+0020 are escaped.
pub fn write_string(out: &mut String, text: &str) {
    out.push('"');
    let mut written = 0;
    for (index, byte) in text.bytes().enumerate().filter(|(_, byte)| matches!(byte, 0..0x20 | b'"' | b'\\')) {
        out.push_str(&text[written..index]);
        written = index + 1;
        match byte {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            0x08 => out.push_str("\\b"),
            0x0c => out.push_str("\\f"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            _ => _ = write!(out, "\\u{byte:04X}"),
        }
    }
    out.push_str(&text[written..]);
    out.push('"');
}
