//! A record as one line of JSON. Bytes that do not fit the requested format are shown as base64, and marked.

use super::query::Format;
use crate::records::json::{tokens, units};
use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use chronik_kafka::callers::CallerRequests;
use chronik_kafka::registry;
use chronik_wire::compression::records::StampedRecord;
use chronik_wire::schemas::decoder::{Decoded, Decoder, Numbers, Part, SchemaId};
use chronik_wire::schemas::{Answer, Error, Request, Source};
use serde::de::IgnoredAny;
use serde_json::to_writer;
use std::io::{self, ErrorKind, Write};
use tokio::runtime::Handle;

/// The schemas that the records of one fetch load. Other bytes can look like thousands of ids.
const LOOK_UPS_MAX: usize = 200;
/// Parsers refuse a whole page with deeper JSON: serde_json from 128 levels on.
const DEPTH_MAX: usize = 100;

/// Appends up to a length, and then fails with `FileTooLarge`.
struct Limited<'a> {
    text: &'a mut Vec<u8>,
    end: usize,
}

impl Write for Limited<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.text.len() + bytes.len() > self.end {
            return Err(ErrorKind::FileTooLarge.into());
        }
        self.text.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The registry as the caller sees it, for a thread that may block.
struct Registry(CallerRequests, Handle);

impl Source for Registry {
    fn ask(&mut self, request: &Request) -> Result<Answer, Error> {
        self.1.block_on(registry::ask(&self.0.broker, self.0.caller.clone(), request.clone()))
    }
}

/// Shows the records of one fetch. Schemas are not kept for longer, so an idle stream holds none.
pub struct Show {
    formats: [(Part, Format); 2],
    /// With the context of its subjects.
    topic: String,
    registry: Registry,
    decoder: Decoder,
}

impl Show {
    pub fn new(requests: CallerRequests, topic: String, key: Format, value: Format) -> Self {
        let decoder = Decoder::new(Numbers::Plain).with_look_ups_max(LOOK_UPS_MAX);
        let registry = Registry(requests, Handle::current());
        Self { formats: [(Part::Key, key), (Part::Value, value)], topic, registry, decoder }
    }

    /// Appends the record. It fails with `FileTooLarge` above `bytes_max`, and otherwise only if the registry does not answer.
    pub fn record(
        &mut self,
        text: &mut Vec<u8>,
        bytes_max: usize,
        partition: i32,
        stamped: &StampedRecord<'_>,
    ) -> io::Result<()> {
        let out = &mut Limited { end: text.len() + bytes_max, text };
        let StampedRecord { offset, timestamp_ms, record } = stamped;
        write!(out, r#"{{"partition":{partition},"offset":{offset},"timestamp":{timestamp_ms}"#)?;
        for ((part, format), bytes) in self.formats.into_iter().zip([record.key, record.value]) {
            let name = part.name();
            if format == Format::Schema {
                match self.decoder.decode(&mut self.registry, &self.topic, part, record) {
                    Decoded::Json { json, .. } if json == "null" => {
                        write!(out, r#","{name}_error":"its JSON is null, which would read as a missing {name}""#)?;
                    }
                    Decoded::Json { json, .. } if let Some(why) = refused_by_parsers(&json) => {
                        write!(out, r#","{name}_error":"its JSON has {why}""#)?;
                    }
                    Decoded::Json { id, json, .. } => {
                        let quote = if matches!(id, SchemaId::Guid(_)) { "\"" } else { "" };
                        write!(out, r#","{name}":{json},"{name}_schema_id":{quote}{id}{quote}"#)?;
                        continue;
                    }
                    Decoded::Failed { why, is_transient: true, .. } => return Err(io::Error::other(why)),
                    Decoded::Failed { why, .. } => {
                        write!(out, r#","{name}_error":"#)?;
                        to_writer(&mut *out, &why)?;
                    }
                    Decoded::Plain => {}
                }
            }
            member(out, name, bytes, format)?;
        }
        out.write_all(br#","headers":["#)?;
        for (index, header) in record.headers().enumerate() {
            write!(out, r#"{}{{"key":"#, if index == 0 { "" } else { "," })?;
            to_writer(&mut *out, &String::from_utf8_lossy(header.key))?;
            member(out, "value", header.value, Format::Text)?;
            out.write_all(b"}")?;
        }
        out.write_all(b"]}")
    }
}

/// Appends a comma and a member. It is at most twice as long as the bytes, since text with rare control characters does not fit.
fn member(out: &mut impl Write, name: &str, bytes: Option<&[u8]>, format: Format) -> io::Result<()> {
    write!(out, r#","{name}":"#)?;
    let Some(bytes) = bytes else { return out.write_all(b"null") };
    match (format, str::from_utf8(bytes)) {
        (Format::Json, Ok(text)) if fits_as_json(text) => {
            // A copy keeps the digits of numbers. JSON has line breaks only between its tokens.
            for (index, line) in text.trim().as_bytes().split(|byte| matches!(byte, b'\n' | b'\r')).enumerate() {
                if index > 0 {
                    out.write_all(b" ")?;
                }
                out.write_all(line)?;
            }
            Ok(())
        }
        (Format::Text, Ok(text)) if bytes.iter().all(|byte| *byte >= b' ' || b"\t\n\r".contains(byte)) => {
            Ok(to_writer(out, text)?)
        }
        _ => write!(out, r#""{}","{name}_encoding":"base64""#, Base64Display::new(bytes, &BASE64_STANDARD)),
    }
}

fn fits_as_json(text: &str) -> bool {
    // The text `null` would look like a tombstone.
    text.trim() != "null" && serde_json::from_str::<IgnoredAny>(text).is_ok() && refused_by_parsers(text).is_none()
}

/// What strict parsers refuse in valid JSON. They would refuse the whole page.
fn refused_by_parsers(json: &str) -> Option<&'static str> {
    let mut depth = 0_usize;
    for token in tokens(json) {
        match token.as_bytes() {
            [b'[' | b'{'] if depth == DEPTH_MAX => return Some("more than 100 levels"),
            [b'[' | b'{'] => depth += 1,
            [b']' | b'}'] => depth = depth.saturating_sub(1),
            // PHP refuses it in the name of a member.
            [b'"', ..] if token.starts_with(r#""\u0000"#) && is_name(json, token) => {
                return Some("a name that begins with U+0000");
            }
            [b'"', ..] if token.contains("\\u") && char::decode_utf16(units(token)).any(|char| char.is_err()) => {
                return Some("half a surrogate pair");
            }
            [b'-' | b'0'..=b'9', ..] if token.parse().is_ok_and(f64::is_infinite) => {
                return Some("a number beyond 1e308");
            }
            _ => {}
        }
    }
    None
}

/// Whether a colon follows this part of the text.
fn is_name(json: &str, string: &str) -> bool {
    json.substr_range(string).is_some_and(|range| json[range.end..].trim_ascii_start().starts_with(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_do_not_fit_are_marked_and_none_ends_the_line() {
        let cases: [(Format, &[u8], &str); 8] = [
            (Format::Json, b"{\r\n\"a\":1.10000000000000000001}\n", r#"{  "a":1.10000000000000000001}"#),
            (Format::Json, b"null", r#""bnVsbA==","v_encoding":"base64""#),
            (Format::Json, b"1,2", r#""MSwy","v_encoding":"base64""#),
            (Format::Json, b"\"\n\"", r#""Igoi","v_encoding":"base64""#),
            (Format::Json, b"", r#""","v_encoding":"base64""#),
            (Format::Text, "ä\n\nid: 1".as_bytes(), r#""ä\n\nid: 1""#),
            (Format::Text, b"\0\0\0", r#""AAAA","v_encoding":"base64""#),
            (Format::Binary, b"abc", r#""YWJj","v_encoding":"base64""#),
        ];
        for (format, bytes, expected) in cases {
            let mut out = Vec::new();
            member(&mut out, "v", Some(bytes), format).expect("in memory");
            assert_eq!(String::from_utf8_lossy(&out), format!(r#","v":{expected}"#));
        }
    }
}
