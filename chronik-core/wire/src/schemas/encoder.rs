//! Turns JSON into keys and values of a registered schema. The commands and the HTTP API for records share it.

use super::decoder::{Format, Part, SchemaId};
use crate::printable;
use chronik_schema::framing::Framed;
use chronik_schema::{Numbers, Schema, json};

pub struct Encoder {
    pub part: Part,
    /// Of the schema, for errors.
    pub name: String,
    pub id: SchemaId,
    pub schema: Schema,
    /// The message of a Protobuf schema. `None` is the first one.
    pub message: Option<String>,
    /// See [`Schema::encode_avro_json`].
    pub takes_avro_json: bool,
}

/// How JSON differs from the stored key or value that it was decoded from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    None,
    Changed {
        drops_unknown_fields: bool,
    },
    /// The stored one has another schema, or none.
    OtherSchema,
}

impl Encoder {
    /// The key or value, with the id before it. The error is a message for users.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, String> {
        Ok([self.id.prefix(), self.payload(json)?].concat())
    }

    /// The key or value without the id, and the value of the header that has the id.
    pub fn encode_with_header(&self, json: &[u8]) -> Result<(Vec<u8>, Vec<u8>), String> {
        let payload = self.payload(json)?;
        let (path, body) =
            if self.schema.format() == Format::Protobuf { split_path(&payload) } else { (&[][..], &*payload) };
        Ok((body.to_vec(), [&self.id.prefix(), path].concat()))
    }

    /// `header` is the value of the header with the id.
    pub fn edit(&self, stored: &[u8], header: Option<&[u8]>, edited: &[u8]) -> Edit {
        let Some(framed) = Framed::new(header, stored).ok().filter(|it| it.id == self.id) else {
            return Edit::OtherSchema;
        };
        let payload = framed.payload();
        if self.message.is_some() && self.payload(edited).is_ok_and(|new| split_path(&new).0 != split_path(&payload).0)
        {
            return Edit::OtherSchema;
        }
        // Tools that rewrite JSON may sort members, or write 1.50 as 1.5.
        let canonical = |text: &str| {
            let mut out = String::new();
            json::parse(text).ok()?.write_canonical(&mut out);
            Some(out)
        };
        let before = self.schema.decode(&payload, Numbers::Plain).ok().and_then(|text| canonical(&text));
        if before.is_some() && before == std::str::from_utf8(edited).ok().and_then(canonical) {
            return Edit::None;
        }
        Edit::Changed { drops_unknown_fields: self.schema.has_unknown_fields(&payload) }
    }

    /// Refuses to encode the JSON of a stored key or value as another Protobuf message, unless that was chosen.
    pub fn check_message(&self, stored: &[u8], header: Option<&[u8]>) -> Result<(), String> {
        let takes_first = self.message.is_none() && self.schema.format() == Format::Protobuf;
        let Some(framed) = Framed::new(header, stored).ok().filter(|_| takes_first) else { return Ok(()) };
        let payload = framed.payload();
        // Both paths mean the first message.
        if matches!(split_path(&payload).0, [0] | [2, 0]) {
            return Ok(());
        }
        let name = self.schema.name(&payload).filter(|_| framed.id == self.id).unwrap_or("NAME");
        let (part, option) = (self.part.name(), if self.part == Part::Key { "--key-message" } else { "--message" });
        Err(format!("its stored {part} is not the first message of {}. Add {option} {}", self.name, printable(name)))
    }

    fn payload(&self, json: &[u8]) -> Result<Vec<u8>, String> {
        let part = self.part.name();
        let json = std::str::from_utf8(json).map_err(|_| format!("its {part} is not JSON in UTF-8"))?;
        let payload = match self.takes_avro_json && self.schema.format() == Format::Avro {
            true => self.schema.encode_avro_json(json),
            false => self.schema.encode(json, self.message.as_deref()),
        };
        payload.map_err(|why| format!("its {part} does not match {}: {}", self.name, printable(&why.to_string())))
    }
}

/// Splits a payload of Protobuf after the path of its message: a count and so many numbers, as zigzag varints. The limit on
/// nesting keeps the count in one byte.
fn split_path(payload: &[u8]) -> (&[u8], &[u8]) {
    let count = payload.first().map_or(0, |count| usize::from(count >> 1));
    let last = payload.iter().enumerate().filter(|(_, byte)| **byte < 0x80).nth(count);
    payload.split_at(last.map_or(0, |(at, _)| at + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_order_and_spelling_are_no_edit() {
        let text =
            "syntax = 'proto3'; message A { double a = 1; int32 b = 2; } message B { double a = 1; int32 b = 2; }";
        let schema = Schema::parse(Format::Protobuf, text, &[]).unwrap();
        let (part, name, id) = (Part::Value, String::new(), SchemaId::Number(1));
        let mut encoder = Encoder { part, name, id, schema, message: None, takes_avro_json: false };
        let stored = encoder.encode(br#"{"a":1.5,"b":2}"#).unwrap();
        assert_eq!(encoder.edit(&stored, None, br#"{"b":2,"a":1.50}"#), Edit::None);
        assert_eq!(encoder.edit(&stored, None, br#"{"b":2,"a":1.51}"#), Edit::Changed { drops_unknown_fields: false });
        encoder.message = Some("B".into());
        assert_eq!(encoder.edit(&stored, None, br#"{"a":1.5,"b":2}"#), Edit::OtherSchema);
    }

    #[test]
    fn the_path_of_a_message_ends_after_its_numbers() {
        for (payload, length) in [(&[0, 8, 1][..], 1), (&[0], 1), (&[2, 2, 8], 2), (&[4, 0x80, 1, 0, 8], 4), (&[], 0)] {
            assert_eq!(split_path(payload).0.len(), length, "{payload:?}");
        }
    }
}
