//! Which records the page shows, and their JSON. Long keys, values and lists of headers are cut.

use super::decoding::Decoding;
use chronik_client::schemas::decoder::{Decoded, Part};
use chronik_commands::consume::filter::Filter;
use chronik_core::batch::Record;
use serde_json::{Value, json};

/// The number of bytes that are shown of a key, value or header that is text.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// The number of bytes that are shown of binary data.
const BINARY_BYTES_MAX: usize = 512;
/// The maximum number of headers that are shown of a record.
const HEADERS_MAX: usize = 50;

/// How the records of one broker are searched and shown.
pub(super) struct Reading {
    pub filter: Filter,
    pub decoding: Option<Decoding>,
}

impl Reading {
    /// Why records with a schema may be shown and searched as bytes.
    pub fn hindrance(&self) -> Option<String> {
        Some(format!("Some records were not decoded. {}", self.decoding.as_ref()?.hindrance.as_ref()?))
    }

    pub fn matches(&mut self, record: &Record<'_>) -> bool {
        self.filter.matches(record, |part| {
            let decoding = self.decoding.as_mut()?;
            match decoding.decode(record, part) {
                Decoded::Json { json, .. } => Some(json),
                // The record may have the field, for example if the visitor may not read its schema.
                Decoded::Failed { why, .. } if self.filter.has_field_of(part) => {
                    decoding.hindrance.get_or_insert_with(|| format!("A {} was searched as bytes: {why}", part.name()));
                    None
                }
                Decoded::Plain | Decoded::Failed { .. } => None,
            }
        })
    }

    pub fn show(&mut self, record: &Record<'_>) -> Value {
        let mut shown = record_json(record);
        for part in [Part::Key, Part::Value] {
            match self.decoding.as_mut().map_or(Decoded::Plain, |it| it.decode(record, part)) {
                Decoded::Plain => {}
                Decoded::Json { id, json, origin } => {
                    let (subject, version) = origin.version.as_ref().map(|it| (&it.subject, it.version)).unzip();
                    let schema = json!({ "id": id.to_string(), "subject": subject, "version": version });
                    let text = &json[..json.floor_char_boundary(TEXT_BYTES_MAX)];
                    shown[part.name()] = json!({ "text": text, "bytes": json.len(), "schema": schema });
                }
                Decoded::Failed { why, .. } => shown[part.name()]["undecoded"] = why.into(),
            }
        }
        shown
    }
}

fn record_json(record: &Record<'_>) -> Value {
    let (mut headers, mut size) = (Vec::new(), 0);
    for header in record.headers().take(HEADERS_MAX) {
        headers.push(json!([bytes(Some(header.key)), bytes(header.value)]));
        size += header.key.len() + header.value.unwrap_or_default().len();
        if size >= TEXT_BYTES_MAX {
            break;
        }
    }
    json!({
        "key": bytes(record.key),
        "value": bytes(record.value),
        "headers": headers,
        "headers_count": record.headers().count(),
    })
}

/// UTF-8 text as text and other bytes in hexadecimal, both with the full length. Null stays null.
fn bytes(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let beginning = &bytes[..bytes.len().min(TEXT_BYTES_MAX)];
    let text = match std::str::from_utf8(beginning) {
        Ok(text) => Some(text),
        // The limit may split a character.
        Err(cut) if beginning.len() < bytes.len() && cut.error_len().is_none() => {
            std::str::from_utf8(&beginning[..cut.valid_up_to()]).ok()
        }
        Err(_) => None,
    };
    let is_text = |text: &&str| !text.chars().any(|c| c.is_control() && !"\n\r\t".contains(c));
    match text.filter(is_text) {
        Some(text) => json!({ "text": text, "bytes": bytes.len() }),
        None => {
            let hex: String = bytes.iter().take(BINARY_BYTES_MAX).map(|byte| format!("{byte:02x}")).collect();
            json!({ "hex": hex, "bytes": bytes.len() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_shown_as_text_and_other_bytes_in_hexadecimal() {
        assert_eq!(bytes(None), Value::Null);
        assert_eq!(bytes(Some(b"")), json!({ "text": "", "bytes": 0 }));
        assert_eq!(bytes(Some("<b>Größe</b>\n".as_bytes())), json!({ "text": "<b>Größe</b>\n", "bytes": 15 }));
        assert_eq!(bytes(Some(b"\xff\x00")), json!({ "hex": "ff00", "bytes": 2 }));
        assert_eq!(bytes(Some(b"\x00\x00\x00\x00\x01abc")), json!({ "hex": "0000000001616263", "bytes": 8 }));
        let long = "ä".repeat(TEXT_BYTES_MAX);
        let shown = bytes(Some(&long.as_bytes()[1..]));
        assert!(shown["hex"].is_string(), "it begins within a character");
        let shown = bytes(Some(format!("a{long}").as_bytes()));
        assert_eq!(shown["text"].as_str().map(str::len), Some(TEXT_BYTES_MAX - 1));
        assert_eq!(shown["bytes"], 2 * TEXT_BYTES_MAX + 1);
    }
}
