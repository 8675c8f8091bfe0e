//! A record as one JSON object.

use crate::filter::Types;
use crate::java_types::{JavaType, Typed};
use chronik_client::leaders::Led;
use chronik_client::uncommitted::Uncommitted;
use chronik_core::batch::RecordHeader;
use chronik_wire::compression::records::StampedRecord;
use chronik_wire::schemas::decoder::{self, Decoded, Part, SchemaId};
use serde_json::{Value, json};

/// What is printed for a key or a value, in place of its bytes or beside them.
pub enum Readable {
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

    pub fn text(&self) -> Option<&str> {
        match self {
            Self::BySchema(Decoded::Json { json, .. }) => Some(json),
            Self::BySchema(Decoded::Plain | Decoded::Failed { .. }) => None,
            Self::Typed(typed) => Some(&typed.text),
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
pub fn as_json(led: &Led, read: &StampedRecord<'_>, state: Option<Uncommitted>) -> Value {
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
        Some(Err(_)) => object[format!("{name}_hex")] = chronik_core::text::hex(bytes.unwrap_or_default()).into(),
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
pub fn with_decoded(mut object: Value, readable: &[Readable; 2]) -> String {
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

pub fn stored<'r>(read: &StampedRecord<'r>, part: Part) -> Option<&'r [u8]> {
    if part == Part::Key { read.record.key } else { read.record.value }
}
