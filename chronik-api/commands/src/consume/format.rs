//! The output format of records: a template, or one JSON object per line.

use super::super::output::Failure;
use super::super::unescaped;
use super::filter::Types;
use super::typed::stored;
use crate::java_types::{JavaType, Typed};
use chronik_client::compression::records::StampedRecord;
use chronik_client::leaders::Led;
use chronik_client::schemas::decoder::{self, Decoded, SchemaId};
use chronik_client::uncommitted::Uncommitted;
use chronik_core::batch::RecordHeader;
use serde_json::{Value, json};
use std::io::{self, Write};

/// The output format. Templates print keys, values and headers as raw bytes, unless they are decoded.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Format {
    Template {
        parts: Vec<Part>,
        /// What stands for null.
        null: Vec<u8>,
    },
    Json,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Part {
    Text(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    Headers,
}

/// What is printed for a key or a value, in place of its bytes or beside them.
pub(super) enum Readable {
    BySchema(Decoded),
    Typed(Typed),
}

impl Readable {
    /// For a key and a value that are not decoded.
    pub const PLAIN: [Self; 2] = [Self::BySchema(Decoded::Plain), Self::BySchema(Decoded::Plain)];

    pub fn of_type(of_type: JavaType, bytes: &[u8]) -> Self {
        match of_type.read(bytes) {
            Ok(typed) => Self::Typed(typed),
            Err(why) => Self::BySchema(Decoded::Failed { id: None, why, is_transient: false }),
        }
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::BySchema(Decoded::Json { json, .. }) => Some(json),
            Self::BySchema(Decoded::Plain | Decoded::Failed { .. }) => None,
            Self::Typed(typed) => Some(&typed.text),
        }
    }
}

impl Format {
    /// Parses a template such as `%k=%v\n`. `null` stands for keys, values and headers that are null.
    pub fn template(text: &str, null: &str) -> Result<Self, Failure> {
        let mut parts = Vec::new();
        let mut plain = Vec::new();
        let wrong = |what: String| Failure::usage(format!("--format {text:?}: {what}"));
        let unescaped = unescaped(text).map_err(|why| wrong(why.to_string()))?;
        let mut characters = unescaped.chars();
        while let Some(c) = characters.next() {
            let part = match (c, if c == '%' { characters.next() } else { None }) {
                ('%', Some('t')) => Part::Topic,
                ('%', Some('p')) => Part::Partition,
                ('%', Some('o')) => Part::Offset,
                ('%', Some('T')) => Part::Timestamp,
                ('%', Some('k')) => Part::Key,
                ('%', Some('v' | 's')) => Part::Value,
                ('%', Some('h')) => Part::Headers,
                ('%', None) => return Err(wrong("it ends with a lone %".into())),
                ('%', Some(other)) if other != '%' => {
                    return Err(wrong(format!("%{other} is none of %t %p %o %T %k %v %h %%")));
                }
                (c, _) => {
                    plain.extend(c.encode_utf8(&mut [0; 4]).bytes());
                    continue;
                }
            };
            if !plain.is_empty() {
                parts.push(Part::Text(std::mem::take(&mut plain)));
            }
            parts.push(part);
        }
        if !plain.is_empty() {
            parts.push(Part::Text(plain));
        }
        Ok(Self::Template { parts, null: null.into() })
    }

    pub fn prints(&self, part: &Part) -> bool {
        match self {
            Self::Json => true,
            Self::Template { parts, .. } => parts.contains(part),
        }
    }

    /// Whether each record ends with a line feed.
    pub fn ends_lines(&self) -> bool {
        match self {
            Self::Json => true,
            Self::Template { parts, .. } => matches!(parts.last(), Some(Part::Text(text)) if text.ends_with(b"\n")),
        }
    }

    /// `readable` has the key and the value.
    pub fn print(
        &self,
        out: &mut impl Write,
        led: &Led,
        read: &StampedRecord<'_>,
        state: Option<Uncommitted>,
        readable: &[Readable; 2],
    ) -> io::Result<()> {
        let [key, value] = readable.each_ref().map(Readable::text);
        match self {
            Self::Json => writeln!(out, "{}", with_decoded(as_json(led, read, state), readable)),
            Self::Template { parts, null } => parts.iter().try_for_each(|part| match (part, key, value) {
                (Part::Key, Some(text), _) | (Part::Value, _, Some(text)) => out.write_all(text.as_bytes()),
                _ => part.print(out, led, read, null),
            }),
        }
    }
}

impl Part {
    fn print(&self, out: &mut impl Write, led: &Led, read: &StampedRecord<'_>, null: &[u8]) -> io::Result<()> {
        match self {
            Self::Text(text) => out.write_all(text),
            Self::Topic => out.write_all(led.topic.as_bytes()),
            Self::Partition => write!(out, "{}", led.id.partition),
            Self::Offset => write!(out, "{}", read.offset),
            Self::Timestamp => write!(out, "{}", read.timestamp_ms),
            Self::Key => out.write_all(read.record.key.unwrap_or(null)),
            Self::Value => out.write_all(read.record.value.unwrap_or(null)),
            Self::Headers => {
                for (index, header) in read.record.headers().enumerate() {
                    if index > 0 {
                        out.write_all(b",")?;
                    }
                    out.write_all(header.key)?;
                    out.write_all(b"=")?;
                    out.write_all(header.value.unwrap_or(null))?;
                }
                Ok(())
            }
        }
    }
}

/// The line of `--json` for a record. `decode` is called for its key and its value, unless they have a type.
pub fn json_line(
    led: &Led,
    read: &StampedRecord<'_>,
    state: Option<Uncommitted>,
    types: Types,
    mut decode: impl FnMut(decoder::Part) -> Decoded,
) -> String {
    let readable =
        [decoder::Part::Key, decoder::Part::Value].map(|part| match types[part as usize].zip(stored(read, part)) {
            Some((of_type, bytes)) => Readable::of_type(of_type, bytes),
            None => Readable::BySchema(decode(part)),
        });
    with_decoded(as_json(led, read, state), &readable)
}

/// Converts a record to JSON. Bytes that are not UTF-8 are in a field with the suffix `_hex`.
fn as_json(led: &Led, read: &StampedRecord<'_>, state: Option<Uncommitted>) -> Value {
    let mut object = json!({
        "topic": &*led.topic,
        "partition": led.id.partition,
        "offset": read.offset,
        "timestamp_ms": read.timestamp_ms,
    });
    if let Some(state) = state {
        object["transaction"] = state.name().into();
    }
    let put = |object: &mut Value, name: &str, bytes: Option<&[u8]>| match bytes.map(std::str::from_utf8) {
        None => object[name] = Value::Null,
        Some(Ok(text)) => object[name] = text.into(),
        Some(Err(_)) => object[format!("{name}_hex")] = hexadecimal(bytes.unwrap_or_default()).into(),
    };
    put(&mut object, "key", read.record.key);
    put(&mut object, "value", read.record.value);
    let header = |header: RecordHeader<'_>| {
        // A header always has a `key`, also beside `key_hex`.
        let mut object = json!({ "key": String::from_utf8_lossy(header.key) });
        put(&mut object, "key", Some(header.key));
        put(&mut object, "value", header.value);
        object
    };
    let headers: Vec<Value> = read.record.headers().map(header).collect();
    if !headers.is_empty() {
        object["headers"] = headers.into();
    }
    object
}

/// Adds the fields of `--decode` and of types. Decoded JSON is added as text, which keeps its order and its long numbers.
fn with_decoded(mut object: Value, readable: &[Readable; 2]) -> String {
    let mut texts = String::new();
    for (name, readable) in ["key", "value"].into_iter().zip(readable) {
        match readable {
            Readable::Typed(typed) => texts.extend([",\"", name, "_decoded\":", &typed.json()]),
            Readable::BySchema(Decoded::Plain) => {}
            Readable::BySchema(Decoded::Failed { why, .. }) => object[format!("{name}_error")] = why.as_str().into(),
            Readable::BySchema(Decoded::Json { id, json, origin }) => {
                let mut schema = match id {
                    SchemaId::Number(number) => json!({ "id": number }),
                    SchemaId::Guid(guid) => json!({ "guid": guid.to_string() }),
                };
                schema["format"] = origin.format.name().into();
                schema["subject"] = json!(origin.version.as_ref().map(|it| &it.subject));
                schema["version"] = json!(origin.version.as_ref().map(|it| it.version));
                object[format!("{name}_schema")] = schema;
                texts.extend([",\"", name, "_decoded\":", json]);
            }
        }
    }
    let mut line = object.to_string();
    line.insert_str(line.len() - "}".len(), &texts);
    line
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut, Records};
    use chronik_core::ids::LogId;
    use chronik_core::time::Timestamp;

    fn printed(format: &Format, key: Option<&[u8]>, value: Option<&[u8]>) -> String {
        let mut builder = Builder::new(Timestamp(7));
        builder.push(&RecordOut { timestamp: None, key, value, headers: &[(b"h", Some(b"1")), (b"i", None)] });
        let batch = builder.build();
        let record = Records::new(&batch.records).next().expect("one").expect("whole");
        let mut out = Vec::new();
        let led = Led { id: LogId { partition: 2, ..LogId::default() }, topic: "t".into(), leader: 1, epoch: 0 };
        let read = StampedRecord { offset: 3, timestamp_ms: 7, record };
        format.print(&mut out, &led, &read, None, &Readable::PLAIN).expect("memory takes it");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn a_template_prints_the_parts_of_a_record() {
        let format = Format::template("%t/%p@%o %T %k=%v (%h) 100%%\\n", "").expect("right");
        assert_eq!(printed(&format, Some(b"key"), Some(b"value")), "t/2@3 7 key=value (h=1,i=) 100%\n");
        assert_eq!(printed(&format, None, None), "t/2@3 7 = (h=1,i=) 100%\n");
        let format = Format::template(r"%k\x1f%v %h\\%%v", "NULL").expect("right");
        assert_eq!(printed(&format, None, Some(b"")), "NULL\x1f h=1,i=NULL\\%v");
    }

    #[test]
    fn a_wrong_template_is_refused() {
        for wrong in ["%q", "100%", "\\x"] {
            assert!(Format::template(wrong, "").is_err(), "{wrong}");
        }
    }

    #[test]
    fn json_distinguishes_text_bytes_and_null() {
        let shown: Value = serde_json::from_str(&printed(&Format::Json, None, Some(b"\xff\x00"))).expect("JSON");
        assert_eq!(shown["key"], Value::Null);
        assert_eq!(shown["value_hex"], "ff00");
        assert_eq!(shown["headers"][0], json!({ "key": "h", "value": "1" }));
    }
}
