//! Reads a body in the v2 format of Confluent's REST Proxy.
//!
//! Keys and values are parts of the body, unless they are base64 or have escapes. Unknown fields and a missing value are errors.
//! Otherwise any other JSON document would become a tombstone.

use crate::records::json::as_jackson_writes;
use crate::records::refusal::{Refusal, code};
use base64::Engine;
use base64::engine::general_purpose;
use bytes::Bytes;
use chronik_wire::schemas::{decoder, optional_integer};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::borrow::Cow;

/// The maximum number of records and headers in a request. It bounds the memory of the parsed form, and that of the answer.
pub const ELEMENTS_MAX: usize = 100_000;
/// The shortest record or header.
pub const ELEMENT_BYTES_MIN: usize = r#"{"value":0}"#.len();

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
static BASE64: std::sync::LazyLock<base64::engine::Simd> =
    std::sync::LazyLock::new(|| base64::engine::Simd::standard(general_purpose::PAD_INDIFFERENT));
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
static BASE64: general_purpose::GeneralPurpose = general_purpose::STANDARD_PAD_INDIFFERENT;

/// How keys and values are written.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Format {
    Json,
    /// Strings in base64.
    Binary,
    Text,
    /// JSON, which a schema encodes later.
    Schema(decoder::Format),
}

/// In the order of [`FORMATS`].
pub(crate) const MEDIA_TYPES: [&str; 6] = [
    "application/vnd.kafka.json.v2+json",
    "application/vnd.kafka.binary.v2+json",
    "application/vnd.kafka.text.v2+json",
    "application/vnd.kafka.avro.v2+json",
    "application/vnd.kafka.protobuf.v2+json",
    "application/vnd.kafka.jsonschema.v2+json",
];
pub const FORMATS: [Format; 6] = [
    Format::Json,
    Format::Binary,
    Format::Text,
    Format::Schema(decoder::Format::Avro),
    Format::Schema(decoder::Format::Protobuf),
    Format::Schema(decoder::Format::Json),
];

#[derive(Debug, Default, PartialEq)]
pub struct Record {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub partition: Option<i32>,
    pub timestamp: Option<i64>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// How a request names the schema of its keys, or that of its values.
#[derive(Debug, Default, PartialEq)]
pub struct NamedSchema {
    pub id: Option<i32>,
    pub text: Option<String>,
}

#[derive(Debug, Default)]
pub struct Written {
    pub records: Vec<Record>,
    /// Of the keys and of the values.
    pub schemas: [NamedSchema; 2],
    /// The number of records and headers.
    pub elements: usize,
}

pub fn parse(body: &Bytes, format: Format) -> Result<Written, Refusal> {
    const FIELDS: [&str; 5] = ["records", "key_schema", "key_schema_id", "value_schema", "value_schema_id"];
    let text = std::str::from_utf8(body).map_err(|why| broken(why.valid_up_to(), "this is not UTF-8"))?;
    let at = body.len() - chronik_core::text::without_bom(body).len();
    let mut input = Input { body, text, at, format, elements: 0 };
    let mut written = Written::default();
    let [key, value] = &mut written.schemas;
    let fields = if matches!(format, Format::Schema(_)) { &FIELDS[..] } else { &FIELDS[..1] };
    input.object(&FIELDS, "records", |input, name| {
        match name {
            "records" => written.records = input.list(Input::record)?,
            _ if input.take("null") => {}
            _ if !fields.contains(&name) => {
                return Err(invalid(input.at, format!("{name} needs the media type of Avro, Protobuf or JSON Schema")));
            }
            "key_schema" => key.text = input.next()?,
            "key_schema_id" => key.id = input.integer()?,
            "value_schema" => value.text = input.next()?,
            _ => value.id = input.integer()?,
        }
        Ok(())
    })?;
    if !input.rest().is_empty() {
        return Err(broken(input.at, "the object must end the body"));
    }
    if written.records.is_empty() {
        return Err(invalid(input.at, "records is empty"));
    }
    Ok(Written { elements: input.elements, ..written })
}

fn broken(at: usize, why: impl std::fmt::Display) -> Refusal {
    Refusal::new(code::BAD_REQUEST, format!("The body is not JSON, near byte {at}: {why}."))
}

fn invalid(at: usize, why: impl std::fmt::Display) -> Refusal {
    let form = r#"A body looks like {"records":[{"key":…,"value":…}]}."#;
    Refusal::new(code::INVALID, format!("The body is invalid near byte {at}: {why}. {form}"))
}

#[derive(Deserialize)]
struct Text<'b>(#[serde(borrow)] Cow<'b, str>);

#[derive(Deserialize)]
#[serde(bound = "T: TryFrom<i64>")]
struct Integer<T>(#[serde(deserialize_with = "optional_integer")] Option<T>);

/// Reads the objects and lists around keys and values. serde_json reads all the rest, but cannot tell where a value stands.
struct Input<'b> {
    body: &'b Bytes,
    /// The same bytes.
    text: &'b str,
    at: usize,
    format: Format,
    elements: usize,
}

impl<'b> Input<'b> {
    /// Skips white space.
    fn rest(&mut self) -> &'b str {
        let bytes = self.text.as_bytes();
        while self.at < bytes.len() && matches!(bytes[self.at], b' ' | b'\t' | b'\r' | b'\n') {
            self.at += 1;
        }
        &self.text[self.at..]
    }

    fn take(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token);
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn next<T: Deserialize<'b>>(&mut self) -> Result<T, Refusal> {
        let mut values = serde_json::Deserializer::from_str(self.rest()).into_iter();
        let value = values.next().ok_or_else(|| broken(self.at, "it ends too early"))?.map_err(|why| {
            // The position in the message counts from the start of this value.
            let position = format!(" at line {} column {}", why.line(), why.column());
            let words = format!("{:.200}", why.to_string().trim_end_matches(&position));
            if why.is_data() { invalid(self.at, words) } else { broken(self.at, words) }
        })?;
        self.at += values.byte_offset();
        Ok(value)
    }

    fn integer<T: TryFrom<i64>>(&mut self) -> Result<Option<T>, Refusal> {
        // A list or an object would be held in memory first.
        if self.rest().starts_with(['[', '{']) {
            return Err(invalid(self.at, "expected an integer"));
        }
        self.next().map(|Integer(integer)| integer)
    }

    /// Calls `each` for the members of an object or a list.
    fn members(
        &mut self,
        [open, close]: [&str; 2],
        mut each: impl FnMut(&mut Self) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        if !self.take(open) {
            let start = self.at;
            self.next::<IgnoredAny>()?;
            return Err(invalid(start, format!("expected {open}")));
        }
        let mut is_closed = self.take(close);
        while !is_closed {
            each(self)?;
            is_closed = self.take(close);
            if !is_closed && !self.take(",") {
                return Err(broken(self.at, format!("expected , or {close}")));
            }
        }
        Ok(())
    }

    /// `field` gets one of the `known` names, and reads its value.
    fn object(
        &mut self,
        known: &[&str],
        required: &str,
        mut field: impl FnMut(&mut Self, &str) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut seen = 0u8;
        let bit = |name: &str| known.iter().position(|known| *known == name).map_or(0, |index| 1 << index);
        self.members(["{", "}"], |input| {
            let Text(name) = input.next()?;
            if !input.take(":") {
                return Err(broken(input.at, "expected :"));
            }
            if bit(&name) & !seen == 0 {
                let known = known.join(", ");
                return Err(invalid(input.at, format!("{name:.80} is repeated, or none of the fields {known}")));
            }
            seen |= bit(&name);
            field(input, &name)
        })?;
        if seen & bit(required) == 0 {
            return Err(invalid(self.at, format!("the field {required} is missing")));
        }
        Ok(())
    }

    fn list<T>(&mut self, element: fn(&mut Self) -> Result<T, Refusal>) -> Result<Vec<T>, Refusal> {
        let mut list = Vec::new();
        self.members(["[", "]"], |input| {
            input.elements += 1;
            if input.elements > ELEMENTS_MAX {
                let why = format!("The body has more than {ELEMENTS_MAX} records and headers. Send smaller requests.");
                return Err(Refusal::new(code::TOO_LARGE, why));
            }
            list.push(element(input)?);
            Ok(())
        })?;
        list.shrink_to_fit();
        Ok(list)
    }

    fn record(&mut self) -> Result<Record, Refusal> {
        let mut record = Record::default();
        self.object(&["key", "value", "partition", "timestamp", "headers"], "value", |input, name| {
            match name {
                _ if input.take("null") => {}
                "key" if input.format == Format::Json => record.key = Some(json_key(input.field(input.format)?)),
                "key" => record.key = Some(input.field(input.format)?),
                "value" => record.value = Some(input.field(input.format)?),
                "partition" => record.partition = input.integer()?,
                "timestamp" => record.timestamp = input.integer()?,
                _ => record.headers = input.list(Self::header)?,
            }
            Ok(())
        })?;
        if let Some(time @ ..0) = record.timestamp {
            return Err(invalid(self.at, format!("the timestamp is {time}, and must be milliseconds since 1970")));
        }
        Ok(record)
    }

    fn header(&mut self) -> Result<(Bytes, Option<Bytes>), Refusal> {
        let mut header = (Bytes::new(), None);
        self.object(&["key", "value"], "key", |input, name| {
            match name {
                "key" => header.0 = input.field(Format::Text)?,
                _ if input.take("null") => {}
                _ => header.1 = Some(input.field(Format::Binary)?),
            }
            Ok(())
        })?;
        Ok(header)
    }

    fn field(&mut self, format: Format) -> Result<Bytes, Refusal> {
        self.rest();
        let start = self.at;
        Ok(match format {
            Format::Json | Format::Schema(_) => {
                self.next::<IgnoredAny>()?;
                self.body.slice(start..self.at)
            }
            Format::Text => match self.next()? {
                Text(Cow::Borrowed(text)) => self.body.slice_ref(text.as_bytes()),
                Text(Cow::Owned(text)) => text.into(),
            },
            Format::Binary => {
                let decoded = BASE64.decode(&*self.next::<Text<'b>>()?.0);
                decoded.map_err(|_| invalid(start, "the string is not base64"))?.into()
            }
        })
    }
}

/// The spaces and escapes that a sender has chosen must not change a key's partition.
fn json_key(json: Bytes) -> Bytes {
    std::str::from_utf8(&json).ok().and_then(as_jackson_writes).map_or(json, Bytes::from)
}
