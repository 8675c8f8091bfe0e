//! Converts between the schemas of requests, those of records, and parsed ones.

use super::annotations;
use chronik_core::schemas::{Content, Hash, REFERENCES_MAX, Reference};
use chronik_schema::{Format, Guid, SchemaError, Source, json, limits};
use chronik_wire::schemas::{self as api, Error, Schema, code};
use ring::digest::{Context, SHA256};
use std::sync::Arc;

const _: () = assert!(REFERENCES_MAX == limits::REFERENCES_MAX);

/// The size of a schema in an answer, where its text is escaped. With a part of its references it fits into a message between nodes.
const ANSWER_BYTES_MAX: usize = 3 << 20;
/// What the names and numbers of a schema or a reference take in JSON.
const FIELDS_BYTES: usize = 200;

/// The result of [`chronik_core::schemas::State::sources`].
pub(super) type Sources = [(String, Arc<Content>)];

/// The size of a string in JSON.
pub(super) fn text_bytes(text: &str) -> usize {
    let escaped = |byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..0x20 => 6,
        _ => 1,
    };
    text.bytes().map(escaped).sum()
}

/// The size of a schema in JSON, or a little more.
pub(super) fn json_bytes(schema: &Schema) -> usize {
    let references = schema.references.iter().map(|it| FIELDS_BYTES + text_bytes(&it.name) + text_bytes(&it.subject));
    let metadata = schema.metadata.iter().filter_map(|it| serde_json::to_vec(it).ok());
    let annotations = metadata.chain(schema.rule_set.iter().filter_map(|it| serde_json::to_vec(it).ok()));
    let texts = text_bytes(&schema.schema) + schema.subject.as_deref().map_or(0, text_bytes);
    FIELDS_BYTES + texts + references.sum::<usize>() + annotations.map(|json| json.len()).sum::<usize>()
}

pub(super) fn format(name: Option<&str>) -> Result<Format, Error> {
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(Format::Avro) };
    Format::from_name(name).ok_or_else(|| {
        Error::new(code::INVALID_SCHEMA, format!("The schemaType '{name:.40}' is unknown. Use AVRO, PROTOBUF or JSON."))
    })
}

pub(super) fn has_serialized_form(format: &str) -> bool {
    format == Format::Protobuf.name()
}

/// Reads a guid that a client looks for.
pub(super) fn guid(text: &str) -> Result<Guid, Error> {
    text.parse().map_err(|why| Error::new(code::SCHEMA_NOT_FOUND, format!("Schema '{text:.80}' not found: {why}.")))
}

pub(super) fn refusal(why: SchemaError, what: impl std::fmt::Display) -> Error {
    match why {
        SchemaError::Invalid(why) => Error::new(code::INVALID_SCHEMA, format!("Invalid {what}: {why}")),
        SchemaError::TooLarge(why) => Error::new(code::TOO_LARGE, format!("The schema is too large: {why}")),
    }
}

fn texts(sources: &Sources) -> Vec<Source<'_>> {
    sources.iter().map(|(name, content)| Source { name, text: &content.text }).collect()
}

pub(super) fn check_size(text: &str, sources: &Sources) -> Result<(), Error> {
    limits::check_size(text, &texts(sources)).map_err(|why| refusal(why, "schema"))
}

pub(super) fn parse(name: &str, text: &str, sources: &Sources) -> Result<chronik_schema::Schema, Error> {
    if let Some((reference, other)) = sources.iter().find(|(_, content)| content.format != name) {
        let why =
            format!("The reference '{reference:.200}' has the schemaType {}, and the schema {name}.", other.format);
        return Err(Error::new(code::INVALID_SCHEMA, format!("{why} Both must have the same.")));
    }
    let parsed = chronik_schema::Schema::parse(format(Some(name))?, text, &texts(sources));
    parsed.map_err(|why| refusal(why, format_args!("schema of the schemaType {name}")))
}

/// The first half of the SHA-256 of these parts, each after its length.
pub(super) fn digest(parts: &[&[u8]]) -> Hash {
    let mut sha = Context::new(&SHA256);
    for part in parts {
        sha.update(&(part.len() as u64).to_be_bytes());
        sha.update(part);
    }
    Hash::of_bytes(sha.finish().as_ref().first_chunk().copied().unwrap_or_default())
}

/// Adds the digest and the guid to a new schema. Both are stored, so their computation must not change.
pub(super) fn seal(context: &str, mut content: Content, imported: Option<Guid>) -> Result<Arc<Content>, Error> {
    let Content { format, text, references, metadata, rules, .. } = &content;
    let versions: Vec<_> = references.iter().map(|it| it.version.to_be_bytes()).collect();
    let mut parts = Vec::from([context, format, text, metadata, rules].map(str::as_bytes));
    for (it, version) in references.iter().zip(&versions) {
        parts.extend([it.name.as_bytes(), it.subject.as_bytes(), version]);
    }
    let guid = imported.unwrap_or_else(|| {
        let references: Vec<_> = references.iter().map(|it| (&*it.name, &*it.subject, it.version)).collect();
        Guid::of(text, &references, json::parse(metadata).ok().as_ref(), json::parse(rules).ok().as_ref())
    });
    (content.digest, content.guid) = (digest(&parts), Hash::of_bytes(*guid.as_bytes()));
    let bytes = json_bytes(&to_schema(0, &content));
    if bytes > ANSWER_BYTES_MAX {
        let why = format!("With its references and metadata the schema takes {bytes} bytes of JSON");
        return Err(Error::new(code::TOO_LARGE, format!("{why}, and the limit is {ANSWER_BYTES_MAX}. Split it.")));
    }
    Ok(Arc::new(content))
}

pub(super) fn to_schema(id: i32, content: &Content) -> Schema {
    let reference =
        |it: &Reference| api::Reference { name: it.name.clone(), subject: it.subject.clone(), version: it.version };
    Schema {
        id: Some(id),
        guid: Some(Guid::from_bytes(content.guid.to_bytes()).to_string()),
        schema_type: Some(content.format.clone()),
        references: content.references.iter().map(reference).collect(),
        metadata: annotations::metadata_of(&content.metadata),
        rule_set: annotations::rules_of(&content.rules),
        schema: content.text.clone(),
        ..Schema::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_a_text_is_that_in_json() {
        let text = "a\"\\\n\u{1}\u{7f}ä";
        assert_eq!(text_bytes(text) + 2, serde_json::to_string(text).expect("a string").len());
    }

    #[test]
    fn the_digest_stays_the_same_in_later_releases() {
        let references = vec![Reference { name: "n".into(), subject: "s".into(), version: 2 }];
        let content = Content { format: "AVRO".into(), text: "\"int\"".into(), references, ..Content::default() };
        let digest = seal("c", content, None).expect("it is small").digest;
        assert_eq!(format!("{:032x}", u128::from_be_bytes(digest.to_bytes())), "b2bb0826829482f747c75218b08cd00e");
    }
}
