//! Which records the page shows, and their JSON with the positions of the matches. Long keys, values and lists of
//! headers are cut.

use super::decoding::Decoding;
use chronik_admin::filter::Filter;
use chronik_admin::java_types::{JavaType, Typed};
use chronik_core::batch::Record;
use chronik_wire::schemas::decoder::{Decoded, Part, SchemaId};
use serde_json::{Value, json};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The number of bytes that are shown of a key, value or header that is text.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// The number of bytes that are shown of binary data.
const BINARY_BYTES_MAX: usize = 512;
/// The maximum number of headers that are shown of a record.
const HEADERS_MAX: usize = 50;
/// The time for finding the matches to highlight in the records of one broker. Some expressions take long for it.
const HIGHLIGHT_FOR: Duration = Duration::from_secs(1);

/// How the records of one broker are searched and shown.
pub(super) struct Reading {
    pub filter: Filter,
    decoding: Option<Decoding>,
    /// Why the first key or value that does not fit its type was searched as bytes.
    misfit: Option<String>,
    /// The time that highlighting has taken.
    highlighted_for: Duration,
}

impl Reading {
    pub fn new(filter: Filter, decoding: Option<Decoding>) -> Self {
        Self { filter, decoding, misfit: None, highlighted_for: Duration::ZERO }
    }

    /// Why records may be shown and searched as bytes.
    pub fn blocker(&self) -> Option<String> {
        let of_decoding = self.decoding.as_ref().and_then(|decoding| decoding.blocker.as_ref());
        Some(format!("Some records were not decoded. {}", of_decoding.or(self.misfit.as_ref())?))
    }

    pub fn matches(&mut self, record: &Record<'_>) -> bool {
        for part in [Part::Key, Part::Value] {
            if self.misfit.is_none()
                && self.filter.looks_at(part)
                && let Some(Err(why)) = self.typed(record, part)
            {
                self.misfit = Some(format!("A {} was searched as bytes: {why}", part.name()));
            }
        }
        self.filter.matches(record, &mut |part, paths| {
            let decoding = self.decoding.as_mut()?;
            match decoding.decode(record, part, paths) {
                Decoded::Json { json, origin, .. } => Some((json, origin.format)),
                // The record may have the field, for example if the visitor may not read its schema.
                Decoded::Failed { why, .. } if !paths.is_empty() => {
                    decoding.blocker.get_or_insert_with(|| format!("A {} was searched as bytes: {why}", part.name()));
                    None
                }
                Decoded::Plain | Decoded::Failed { .. } => None,
            }
        })
    }

    pub fn show(&mut self, record: &Record<'_>) -> Value {
        let mut shown = record_json(record);
        for part in [Part::Key, Part::Value] {
            self.show_part(record, part, &mut shown[part.name()]);
        }
        let headers = shown["headers"].as_array_mut().into_iter().flatten();
        for (shown, header) in headers.zip(record.headers()) {
            self.highlight(&mut shown[0], Some(header.key), Filter::highlights_in_header_name);
            self.highlight(&mut shown[1], header.value, |filter, text| filter.highlights_in_header(header.key, text));
        }
        shown
    }

    /// `None` if the part is null or has no type.
    fn typed(&self, record: &Record<'_>, part: Part) -> Option<Result<Typed, String>> {
        Some(self.filter.type_of(part)?.read(stored(record, part)?))
    }

    /// `shown` has the bytes of the part. They are replaced if the part has a type or a schema.
    fn show_part(&mut self, record: &Record<'_>, part: Part, shown: &mut Value) {
        let Some(stored) = stored(record, part) else { return };
        let decoded = match (self.typed(record, part), &mut self.decoding) {
            (Some(Ok(Typed { text, .. })), _) => {
                *shown =
                    json!({ "text": text, "bytes": text.len(), "type": self.filter.type_of(part).map(JavaType::name) });
                return self
                    .highlight(shown, Some(text.as_bytes()), |filter, text| filter.highlights(part, text, None));
            }
            (Some(Err(why)), _) => Decoded::Failed { id: None, why, is_transient: false },
            (None, Some(decoding)) => decoding.decode(record, part, self.filter.paths(part)),
            (None, None) => Decoded::Plain,
        };
        if let Decoded::Json { id, json, origin } = decoded {
            let (subject, version) = origin.version.as_ref().map(|it| (&it.subject, it.version)).unzip();
            let mut schema = json!({ "id": id.to_string(), "subject": subject, "version": version });
            if let Some(message) = self.decoding.as_ref().and_then(|decoding| decoding.message(record, part)) {
                schema["message"] = message.into();
            }
            if self.decoding.as_ref().is_some_and(|decoding| decoding.has_unknown_fields(record, part)) {
                schema["has_unknown_fields"] = true.into();
            }
            let text = &json[..json.floor_char_boundary(TEXT_BYTES_MAX)];
            *shown = json!({ "text": text, "bytes": json.len(), "schema": schema });
            return self.highlight(shown, Some(json.as_bytes()), |filter, text| {
                filter.highlights(part, text, Some(origin.format))
            });
        }
        let is_binary = shown.get("hex").is_some();
        if is_binary
            && let Some(likely) = JavaType::of_length(stored.len())
            && let Ok(number) = likely.read(stored)
        {
            shown["may_be"] = json!({ "type": likely.name(), "text": number.text });
        }
        match decoded {
            // Each `Long` below 2²⁴ looks like the id 0, which registries do not assign.
            Decoded::Failed { id: Some(SchemaId::Number(0)), .. } if shown.get("may_be").is_some() => {}
            Decoded::Failed { why, .. } => shown["undecoded"] = why.into(),
            Decoded::Plain | Decoded::Json { .. } => {}
        }
        self.highlight(shown, Some(stored), |filter, text| filter.highlights(part, text, None));
    }

    /// Adds the positions of the matches to a text that is shown. It is the beginning of `whole`.
    fn highlight(
        &mut self,
        shown: &mut Value,
        whole: Option<&[u8]>,
        find: impl FnOnce(&Filter, &str) -> Vec<Range<usize>>,
    ) {
        if self.filter.is_empty() || self.highlighted_for >= HIGHLIGHT_FOR {
            return;
        }
        let Some(text) = shown["text"].as_str() else { return };
        let Some(Ok(whole)) = whole.map(str::from_utf8) else { return };
        let began = Instant::now();
        // JavaScript counts the units of UTF-16.
        let units = |bytes: usize| text[..text.floor_char_boundary(bytes)].encode_utf16().count();
        let ranges = find(&self.filter, whole).into_iter().filter(|range| range.start < text.len());
        let highlights: Vec<[usize; 2]> = ranges.map(|range| [units(range.start), units(range.end)]).collect();
        self.highlighted_for += began.elapsed();
        if !highlights.is_empty() {
            shown["marks"] = json!(highlights);
        }
    }
}

fn stored<'r>(record: &Record<'r>, part: Part) -> Option<&'r [u8]> {
    if part == Part::Key { record.key } else { record.value }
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
            let hex = chronik_core::text::hex(bytes.iter().take(BINARY_BYTES_MAX));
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
