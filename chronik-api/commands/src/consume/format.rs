//! The output format of records: a template, or one JSON object per line.

use super::super::unescaped;
use chronik_admin::failure::Failure;
use chronik_admin::record_json::{Readable, as_json, with_decoded};
use chronik_client::leaders::Led;
use chronik_client::uncommitted::Uncommitted;
use chronik_wire::compression::records::StampedRecord;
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

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut, Records};
    use chronik_core::ids::LogId;
    use chronik_core::time::Timestamp;
    use serde_json::{Value, json};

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
