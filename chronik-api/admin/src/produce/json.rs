//! Reads a record in the form that `chronik consume --json` prints.
//!
//! Unknown fields and a missing value are errors. Otherwise any other JSON document would become a null value, which
//! deletes a key from a compacted topic. The field `transaction` is an error, too: the copy would be a committed record.

use crate::produce::encode::Encoder;
use chronik_core::time::Timestamp;
use chronik_wire::printable;
use chronik_wire::schemas::decoder;
use chronik_wire::schemas::encoder::Edit;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;

const FORM: &str = r#"A line looks like {"key":"a","value":"text"}, as `chronik consume --json` prints it."#;

/// A part of the line, or a copy if it has escapes or is hexadecimal.
type Field<'l> = Cow<'l, [u8]>;

#[derive(Debug, PartialEq)]
pub struct Record<'l> {
    /// The topic from which it was read.
    pub topic: Option<Cow<'l, str>>,
    pub partition: Option<i32>,
    pub timestamp: Option<Timestamp>,
    pub key: Option<Field<'l>>,
    pub value: Option<Field<'l>>,
    pub headers: Vec<(Field<'l>, Option<Field<'l>>)>,
    /// Whether the line has `key_decoded` and `value_decoded`.
    has_decoded: [bool; 2],
    /// Whether it has one of them without the stored bytes.
    has_only_decoded: bool,
    /// For the key and the value, if the line has both their bytes and their decoded form.
    pub edits: [Option<Edit>; 2],
}

#[derive(Deserialize)]
struct Text<'l>(#[serde(borrow)] Cow<'l, str>);

/// A key or a value that is not null.
#[derive(Deserialize)]
#[serde(untagged)]
enum Part<'l> {
    Text(#[serde(borrow)] Text<'l>),
    Json(IgnoredAny),
}

impl<'l> Part<'l> {
    /// The content of a string, or else the JSON text of the line's field `name`.
    fn text(self, name: &str, line: &[u8]) -> Result<Text<'l>, String> {
        match self {
            Self::Text(text) => Ok(text),
            Self::Json(IgnoredAny) => {
                Ok(Text(exact(line)?.get(name).map(ToString::to_string).unwrap_or_default().into()))
            }
        }
    }
}

/// Parses a line, and keeps the order of fields and the digits of numbers.
fn exact(line: &[u8]) -> Result<chronik_schema::json::Value, String> {
    let options = chronik_schema::json::Options { is_lossless: true, ..Default::default() };
    chronik_schema::json::parse_with(&String::from_utf8_lossy(line), options).map_err(|why| why.cause)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, bound(deserialize = "'de: 'l"))]
struct Line<'l> {
    key: Option<Part<'l>>,
    key_hex: Option<Text<'l>>,
    /// `Some(None)` is null.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<Part<'l>>>,
    value_hex: Option<Text<'l>>,
    headers: Option<Vec<Header<'l>>>,
    timestamp_ms: Option<i64>,
    partition: Option<i32>,
    transaction: Option<Text<'l>>,
    /// The topic and offset of the record that was read.
    topic: Option<Part<'l>>,
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
    /// The fields of `--decode`.
    #[serde(default, deserialize_with = "present")]
    key_decoded: Option<IgnoredAny>,
    #[serde(default, deserialize_with = "present")]
    value_decoded: Option<IgnoredAny>,
    #[serde(default, rename = "key_schema")]
    _key_schema: IgnoredAny,
    #[serde(default, rename = "value_schema")]
    _value_schema: IgnoredAny,
    #[serde(default, rename = "key_error")]
    _key_error: IgnoredAny,
    #[serde(default, rename = "value_error")]
    _value_error: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, bound(deserialize = "'de: 'l"), expecting = "a header with key and value")]
struct Header<'l> {
    key: Option<Text<'l>>,
    key_hex: Option<Text<'l>>,
    value: Option<Text<'l>>,
    value_hex: Option<Text<'l>>,
}

fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<Option<T>, D::Error> {
    T::deserialize(input).map(Some)
}

impl<'l> Record<'l> {
    /// The error is a message for users.
    pub fn parse(line: &'l [u8]) -> Result<Self, String> {
        match Self::read(line).map_err(|why| format!("{}\n  {FORM}", printable(&why)))? {
            (record, None) => Ok(record),
            (_, Some(Text(state))) => Err(format!(
                "its transaction is {}, and a copy would be a committed record.\n  \
                 Read only committed records, or remove the field transaction to write this one nevertheless.",
                printable(&state)
            )),
        }
    }

    /// Also returns the field `transaction`.
    fn read(line: &'l [u8]) -> Result<(Self, Option<Text<'l>>), String> {
        if !line.trim_ascii_start().starts_with(b"{") {
            return Err("it is no JSON object".into());
        }
        let text = |name: &str, part: Option<Part<'l>>| part.map(|part| part.text(name, line)).transpose();
        // The parser sees only this line, so its number of the line is always 1.
        let line: Line<'l> =
            serde_json::from_slice(line).map_err(|why| why.to_string().replace(" line 1 column ", " column "))?;
        if line.value.is_none() && line.value_hex.is_none() && line.value_decoded.is_none() {
            return Err("it lacks the field value or value_hex".into());
        }
        if let Some(time) = line.timestamp_ms.filter(|time| *time < Timestamp::NONE.0) {
            return Err(format!("timestamp_ms is {time}. Write milliseconds since 1970, or -1 for no time"));
        }
        let header = |header: Header<'l>| {
            // A name that is not UTF-8 is printed in both forms.
            let name = field("key", header.key.filter(|_| header.key_hex.is_none()), header.key_hex)?;
            Ok((name.ok_or("a header lacks its key")?, field("value", header.value, header.value_hex)?))
        };
        let has_only_decoded = line.value.is_none() && line.value_hex.is_none()
            || line.key_decoded.is_some() && line.key.is_none() && line.key_hex.is_none();
        let record = Self {
            has_only_decoded,
            topic: if let Some(Part::Text(Text(topic))) = line.topic { Some(topic) } else { None },
            partition: line.partition,
            timestamp: line.timestamp_ms.map(Timestamp),
            key: field("key", text("key", line.key)?, line.key_hex)?,
            value: field("value", text("value", line.value.flatten())?, line.value_hex)?,
            headers: line.headers.into_iter().flatten().map(header).collect::<Result<_, String>>()?,
            has_decoded: [line.key_decoded.is_some(), line.value_decoded.is_some()],
            edits: [None; 2],
        };
        Ok((record, line.transaction))
    }

    /// The encoders of the parts that do not keep their bytes.
    pub fn needed<'e>(&self, encoders: &'e [Option<Encoder>; 2]) -> [Option<&'e Encoder>; 2] {
        [0, 1].map(|part| encoders[part].as_ref().filter(|_| self.edits[part] != Some(Edit::None)))
    }

    /// Keeps the stored bytes of the parts that also have a decoded form.
    pub fn without_decoded(mut self) -> Result<Self, String> {
        if self.has_only_decoded {
            return Err("it has a decoded key or value without its bytes. Leave out --ignore-decoded".into());
        }
        self.edits = self.has_decoded.map(|has_decoded| has_decoded.then_some(Edit::None));
        Ok(self)
    }

    /// Replaces the key and the value by the JSON text of their decoded forms, if those were edited. Without an encoder, they would
    /// be ignored.
    pub fn with_decoded(mut self, line: &[u8], encoders: &[Option<Encoder>; 2]) -> Result<Self, String> {
        if self.has_decoded == [false; 2] {
            return Ok(self);
        }
        let object = exact(line)?;
        let parts = [
            (decoder::Part::Key, &mut self.key, "key_decoded", "--key-schema or --key-type"),
            (decoder::Part::Value, &mut self.value, "value_decoded", "--schema or --value-type"),
        ];
        for (which, part, name, option) in parts {
            let Some(decoded) = object.get(name) else { continue };
            let Some(encoder) = &encoders[which as usize] else {
                return Err(format!(
                    "it has {name}. Add {option} to encode that, or --ignore-decoded to copy the bytes"
                ));
            };
            let mut text = String::new();
            decoded.write(&mut text);
            let header = self.headers.iter().rfind(|(name, _)| **name == *which.header().as_bytes());
            let header = header.and_then(|(_, value)| value.as_deref());
            let edit = part.as_deref().map(|stored| encoder.edit(stored, header, text.as_bytes())).transpose()?;
            self.edits[which as usize] = edit;
            if edit != Some(Edit::None) {
                *part = Some(text.into_bytes().into());
            }
        }
        Ok(self)
    }
}

/// The bytes of the field `name` or `name_hex`.
fn field<'l>(name: &str, text: Option<Text<'l>>, hex: Option<Text<'l>>) -> Result<Option<Field<'l>>, String> {
    match (text, hex) {
        (None, None) => Ok(None),
        (Some(Text(Cow::Borrowed(text))), None) => Ok(Some(text.as_bytes().into())),
        (Some(Text(Cow::Owned(text))), None) => Ok(Some(text.into_bytes().into())),
        (None, Some(Text(hex))) => {
            let digit = |digit: u8| char::from(digit).to_digit(16);
            let byte = |pair: &[u8]| Some((digit(pair[0])? * 16 + digit(*pair.get(1)?)?) as u8);
            let bytes: Option<Vec<u8>> = hex.as_bytes().chunks(2).map(byte).collect();
            Ok(Some(bytes.ok_or_else(|| format!("{name}_hex must have two hexadecimal digits for each byte"))?.into()))
        }
        (Some(_), Some(_)) => Err(format!("it has both {name} and {name}_hex")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_bytes_empty_and_null_stay_apart() {
        let line = br#"{"topic":"t","offset":7,"partition":2,"timestamp_ms":-1,"key":"","value_hex":"fF00",
            "headers":[{"key":"a\n","value":null},{"key":"\ufffd","key_hex":"ff","value":"x"}]}"#;
        let bytes = |bytes: &'static [u8]| Field::from(bytes);
        let expected = Record {
            topic: Some("t".into()),
            partition: Some(2),
            timestamp: Some(Timestamp::NONE),
            key: Some(bytes(b"")),
            value: Some(bytes(b"\xff\0")),
            headers: vec![(bytes(b"a\n"), None), (bytes(b"\xff"), Some(bytes(b"x")))],
            has_decoded: [false; 2],
            has_only_decoded: false,
            edits: [None; 2],
        };
        assert_eq!(Record::parse(line), Ok(expected));
        let null = Record {
            topic: None,
            partition: None,
            timestamp: None,
            key: None,
            value: None,
            headers: Vec::new(),
            has_decoded: [false; 2],
            has_only_decoded: false,
            edits: [None; 2],
        };
        assert_eq!(Record::parse(br#"{"value":null}"#), Ok(null));
    }

    #[test]
    fn a_line_that_is_no_record_is_refused_with_the_reason() {
        for (line, reason) in [
            ("hello", "no JSON object"),
            (r#"{"key":"a"}"#, "lacks the field value"),
            (r#"{"value":"a","Key":"b"}"#, "unknown field `Key`"),
            (r#"{"value_hex":{"id":1}}"#, "expected a string at column"),
            (r#"{"value":{},"value_hex":"00"}"#, "both value and value_hex"),
            (r#"{"value":"a"}{"value":"b"}"#, "trailing characters"),
            (r#"{"value":"a","value_hex":"00"}"#, "both value and value_hex"),
            (r#"{"value_hex":"abc"}"#, "two hexadecimal digits"),
            (r#"{"value":"a","key_hex":"+1"}"#, "two hexadecimal digits"),
            (r#"{"value":"a","timestamp_ms":-2}"#, "timestamp_ms is -2"),
            (r#"{"value":"a","headers":[{"value":"b"}]}"#, "a header lacks its key"),
            (r#"{"value":"a","transaction":"aborted"}"#, "its transaction is aborted"),
            (r#"{"value":"a","transaction":"undecided"}"#, "its transaction is undecided"),
        ] {
            let why = Record::parse(line.as_bytes()).expect_err(line);
            assert!(why.contains(reason), "{line}: {why}");
        }
    }

    #[test]
    fn other_json_than_a_string_keeps_its_order_and_digits() {
        let read =
            Record::parse(br#"{"key": 17, "value": {"z": 1.10, "a": [123456789012345678901, "\n"]}}"#).expect("valid");
        assert_eq!(read.key.as_deref(), Some(&b"17"[..]));
        assert_eq!(read.value.as_deref(), Some(&br#"{"z":1.10,"a":[123456789012345678901,"\n"]}"#[..]));
    }
}
