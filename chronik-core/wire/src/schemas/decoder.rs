//! Decodes the keys and values of records that name a schema. The commands and the page share it.
//!
//! Any bytes can look like an id, so a failure is an ordinary result. The cache has what one caller may see: callers with
//! different rights need different decoders.

use super::{Answer, Error, Page, Request, Schema, Source, SubjectVersion, code, subject};
use chronik_core::batch::Record;
use chronik_schema::framing::{Framed, FramingError, KEY_HEADER, VALUE_HEADER};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use chronik_schema::framing::SchemaId;
pub use chronik_schema::{Format, Numbers, json};

/// The schemas and failures in the cache. A topic rarely has more than a few dozen schemas.
const CACHED_MAX: usize = 1_000;
/// The memory of the cached schemas. The one that was used last stays, whatever its size.
const CACHED_BYTES_MAX: usize = 64 << 20;
/// How long a failed look-up is not repeated. The schema may be imported later, and the registry may return.
const FAILURE_LASTS: Duration = Duration::from_secs(10);

/// The parts of a record that can have a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The header that may have the id.
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => KEY_HEADER,
            Self::Value => VALUE_HEADER,
        }
    }

    /// The subject that serializers use by default.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// The result for a key or a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Decoded {
    /// It is null, or has no id.
    Plain,
    /// `json` is one line.
    Json { id: SchemaId, json: String, origin: Arc<Origin> },
    /// `id` is `None` if the header has no id. With `is_transient` the registry has not answered, so the record may be valid.
    Failed { id: Option<SchemaId>, why: String, is_transient: bool },
}

/// Where the registry has a schema.
#[derive(Clone, Debug, PartialEq)]
pub struct Origin {
    pub format: Format,
    /// A version with the schema, if the caller may see one. The subject of the topic is preferred.
    pub version: Option<SubjectVersion>,
}

/// Loads a schema with its references, and parses it. `subject` selects the context of a number.
pub fn load(source: &mut dyn Source, subject: &str, id: SchemaId) -> Result<(Schema, chronik_schema::Schema), Error> {
    let Answer::Resolved(resolved) = source.ask(&Request::resolve(subject, id, true))? else {
        return Err(Error::new(code::INTERNAL, format!("the registry's answer for schema {id} is no schema")));
    };
    let parsed = resolved.references.and_then(|references| parse(&resolved.schema, &references));
    let invalid = |why| Error::new(code::INVALID_SCHEMA, format!("schema {id} cannot be used: {why}"));
    Ok((resolved.schema, parsed.map_err(invalid)?))
}

/// Parses a schema. `references` has the names and texts of all schemas that it needs, dependencies first.
pub fn parse(schema: &Schema, references: &[(String, String)]) -> Result<chronik_schema::Schema, String> {
    let name = schema.schema_type.as_deref().unwrap_or(Format::Avro.name());
    let format = Format::from_name(name).ok_or_else(|| format!("its format {name:.40} is unknown"))?;
    let sources: Vec<_> = references.iter().map(|(name, text)| chronik_schema::Source { name, text }).collect();
    chronik_schema::Schema::parse(format, &schema.schema, &sources).map_err(|why| why.to_string())
}

pub struct Decoder {
    numbers: Numbers,
    /// By the subject of the records, which selects the context, and the id.
    cache: BTreeMap<(String, SchemaId), Cached>,
    cached_bytes: usize,
    /// Counts the uses of the cache.
    uses: u64,
    look_ups_left: usize,
    /// When and why the registry has not answered. Other ids would wait just as long.
    outage: Option<(Instant, Error)>,
}

struct Cached {
    found: Result<(chronik_schema::Schema, Arc<Origin>), (Instant, Error)>,
    bytes: usize,
    last_use: u64,
}

impl Decoder {
    pub fn new(numbers: Numbers) -> Self {
        Self { numbers, cache: BTreeMap::new(), cached_bytes: 0, uses: 0, look_ups_left: usize::MAX, outage: None }
    }

    /// Loads at most this number of schemas. Binary records can look like thousands of ids.
    pub fn with_look_ups_max(self, look_ups_left: usize) -> Self {
        Self { look_ups_left, ..self }
    }

    /// `topic` may begin with a context, as a subject does.
    pub fn decode(&mut self, source: &mut dyn Source, topic: &str, part: Part, record: &Record<'_>) -> Decoded {
        self.decode_for_paths(source, topic, part, record, &[])
    }

    /// For a search: see `Schema::decode_for_paths`.
    pub fn decode_for_paths(
        &mut self,
        source: &mut dyn Source,
        topic: &str,
        part: Part,
        record: &Record<'_>,
        paths: &[String],
    ) -> Decoded {
        let Some(framed) = framed(record, part) else { return Decoded::Plain };
        let framed = match framed {
            Ok(framed) => framed,
            Err(why @ FramingError::Header) => {
                return Decoded::Failed { id: None, why: why.to_string(), is_transient: false };
            }
            Err(_) => return Decoded::Plain,
        };
        let (id, numbers) = (framed.id, self.numbers);
        let failed = |why, is_transient| Decoded::Failed { id: Some(id), why, is_transient };
        match self.find(source, part.subject(topic), id).map(|cached| &cached.found) {
            Ok(Ok((schema, origin))) => match schema.decode_for_paths(&framed.payload(), numbers, paths) {
                Ok(json) => Decoded::Json { id, json, origin: origin.clone() },
                Err(why) => failed(format!("it does not match schema {id}: {why}"), false),
            },
            Ok(Err((_, why))) if why.error_code == code::SCHEMA_NOT_FOUND => {
                failed(format!("it names schema {id}, which the registry does not have"), false)
            }
            Ok(Err((_, why))) => failed(why.message.clone(), false),
            Err(why) => failed(why.message.clone(), !is_about_the_schema(&why)),
        }
    }

    /// The full name of the Protobuf message in a key or value that was just decoded.
    pub fn message(&self, topic: &str, part: Part, record: &Record<'_>) -> Option<&str> {
        let framed = framed(record, part)?.ok()?;
        let (schema, origin) = self.cache.get(&(part.subject(topic), framed.id))?.found.as_ref().ok()?;
        if origin.format == Format::Protobuf { schema.name(&framed.payload()) } else { None }
    }

    /// Whether a key or value that was just decoded has fields that its JSON lacks.
    pub fn has_unknown_fields(&self, topic: &str, part: Part, record: &Record<'_>) -> bool {
        let Some(Ok(framed)) = framed(record, part) else { return false };
        let found = self.cache.get(&(part.subject(topic), framed.id)).and_then(|cached| cached.found.as_ref().ok());
        found.is_some_and(|(schema, _)| schema.has_unknown_fields(&framed.payload()))
    }

    /// The error is not cached for the id.
    fn find(&mut self, source: &mut dyn Source, subject: String, id: SchemaId) -> Result<&Cached, Error> {
        let key = (subject, id);
        let is_fresh = |since: &Instant| since.elapsed() < FAILURE_LASTS;
        let cached = match self.cache.remove(&key).inspect(|cached| self.cached_bytes -= cached.bytes) {
            Some(cached) if cached.found.as_ref().err().is_none_or(|(since, _)| is_fresh(since)) => cached,
            _ => match self.outage.as_ref().filter(|(since, _)| is_fresh(since)) {
                Some((_, why)) => return Err(why.clone()),
                None => self.look_up(source, &key.0, id)?,
            },
        };
        self.cached_bytes += cached.bytes;
        while self.cache.len() >= CACHED_MAX || self.cached_bytes > CACHED_BYTES_MAX {
            let oldest = self.cache.iter().min_by_key(|(_, cached)| cached.last_use).map(|(key, _)| key.clone());
            let Some(oldest) = oldest.and_then(|key| self.cache.remove(&key)) else { break };
            self.cached_bytes -= oldest.bytes;
        }
        self.uses += 1;
        Ok(self.cache.entry(key).or_insert(Cached { last_use: self.uses, ..cached }))
    }

    fn look_up(&mut self, source: &mut dyn Source, subject: &str, id: SchemaId) -> Result<Cached, Error> {
        let too_many = || Error::new(code::TOO_LARGE, format!("schema {id} is not loaded: the records name too many"));
        self.look_ups_left = self.look_ups_left.checked_sub(1).ok_or_else(too_many)?;
        let (found, bytes) = match search(source, subject, id) {
            Ok((schema, version)) => {
                let (origin, bytes) = (Origin { format: schema.format(), version }, schema.memory_bytes());
                (Ok((schema, Arc::new(origin))), bytes)
            }
            Err(why) if is_about_the_schema(&why) => {
                let bytes = why.message.len();
                (Err((Instant::now(), why)), bytes)
            }
            Err(why) => {
                self.outage = Some((Instant::now(), why.clone()));
                return Err(why);
            }
        };
        Ok(Cached { found, bytes, last_use: 0 })
    }
}

/// `None` if the part is null.
fn framed<'r>(record: &Record<'r>, part: Part) -> Option<Result<Framed<'r>, FramingError>> {
    let bytes = if part == Part::Key { record.key } else { record.value }?;
    let header = record.headers().filter(|header| header.key == part.header().as_bytes()).last();
    Some(Framed::new(header.and_then(|header| header.value), bytes))
}

/// Loads the schema of a record, and finds a version with it. If the subject names no context, the registry selects one.
fn search(
    source: &mut dyn Source,
    subject: &str,
    id: SchemaId,
) -> Result<(chronik_schema::Schema, Option<SubjectVersion>), Error> {
    let (mut subject, mut version) = (subject.to_owned(), None);
    if let SchemaId::Number(id) = id
        && subject::is_unqualified(&subject)
        && let Answer::Schema(Schema { subject: Some(owner), version: number, .. }) =
            source.ask(&Request::ById { id, subject: subject.clone(), serialized: false, max_id: false })?
    {
        version = number.map(|version| SubjectVersion { subject: owner.clone(), version });
        subject = owner;
    }
    let (stored, schema) = load(source, &subject, id)?;
    let number = if let SchemaId::Number(number) = id { Some(number) } else { stored.id };
    Ok((schema, version.or_else(|| version_of(source, &subject, number?, id))))
}

/// Whether the schema is missing, forbidden or unusable. Other errors are the same for all schemas.
fn is_about_the_schema(why: &Error) -> bool {
    matches!(why.status(), 403 | 404 | 422)
}

/// Records are decoded without the version, too, so errors are ignored.
fn version_of(source: &mut dyn Source, subject: &str, number: i32, id: SchemaId) -> Option<SubjectVersion> {
    let request =
        Request::VersionsOfId { id: number, subject: subject.to_owned(), deleted: true, page: Page::default() };
    let Ok(Answer::SubjectVersions(versions)) = source.ask(&request) else { return None };
    let best = versions.into_iter().rev().max_by_key(|found| (found.subject == subject).then_some(found.version))?;
    let SchemaId::Guid(guid) = id else { return Some(best) };
    // A guid is valid in all contexts, and its number may be that of another one.
    let SubjectVersion { subject, version } = best.clone();
    match source.ask(&Request::Version { subject, version, deleted: true, serialized: false }) {
        Ok(Answer::Schema(found)) if found.guid == Some(guid.to_string()) => Some(best),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schemas::Resolved;
    use chronik_core::batch::{Builder, RecordOut, Records};
    use chronik_core::time::Timestamp;

    const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"size","type":"Size"}]}"#;
    const SIZE: &str = r#"{"type":"enum","name":"Size","symbols":["S","L"]}"#;

    /// Has a valid schema with the id 1, and an invalid one with the id 2.
    #[derive(Default)]
    struct Registry {
        look_ups: usize,
        is_down: bool,
    }

    impl Source for Registry {
        fn ask(&mut self, request: &Request) -> Result<Answer, Error> {
            let Request::Resolve { id, .. } = request else {
                let version = |subject: &str, version| SubjectVersion { subject: subject.into(), version };
                return Ok(Answer::SubjectVersions(vec![version("a", 9), version("t-value", 3), version("z", 9)]));
            };
            self.look_ups += 1;
            let text = match id {
                _ if self.is_down => return Err(Error::new(code::UNAVAILABLE, "no leader")),
                Some(1) => ORDER,
                Some(2) => "{",
                _ => return Err(Error::new(code::SCHEMA_NOT_FOUND, "not found")),
            };
            let schema = Schema { schema: text.into(), ..Schema::default() };
            let references = Ok(vec![("Size".into(), SIZE.into())]);
            Ok(Answer::Resolved(Resolved { schema, subjects: Vec::new(), granted_by: None, references }))
        }
    }

    /// The JSON, or the reason after `!`, or after `?` if it is transient.
    fn decode(decoder: &mut Decoder, registry: &mut Registry, header: Option<&[u8]>, value: &[u8]) -> String {
        let mut builder = Builder::new(Timestamp(1));
        let headers = [(KEY_HEADER.as_bytes(), Some(&b"other"[..])), (VALUE_HEADER.as_bytes(), header)];
        builder.push(&RecordOut { value: Some(value), headers: &headers, ..RecordOut::default() });
        let batch = builder.build();
        let record = Records::new(&batch.records).next().expect("one").expect("whole");
        assert_eq!(decoder.decode(registry, "t", Part::Key, &record), Decoded::Plain, "the key is null");
        match decoder.decode(registry, "t", Part::Value, &record) {
            Decoded::Plain => "plain".into(),
            Decoded::Json { json, origin, .. } => {
                assert_eq!(origin.version, Some(SubjectVersion { subject: "t-value".into(), version: 3 }));
                json
            }
            Decoded::Failed { why, is_transient, .. } => format!("{}{why}", if is_transient { '?' } else { '!' }),
        }
    }

    fn with_id(id: usize) -> Vec<u8> {
        [SchemaId::Number(id as i32).prefix(), vec![2]].concat()
    }

    #[test]
    fn a_value_is_decoded_or_has_a_reason_and_each_id_is_looked_up_once() {
        let (mut decoder, mut registry) = (Decoder::new(Numbers::Plain), Registry::default());
        let cases = [
            (None::<&[u8]>, &[0, 0, 0, 0, 1, 2][..], r#"{"size":"L"}"#),
            (Some(&[0, 0, 0, 0, 1]), &[0], r#"{"size":"S"}"#),
            (None, b"text", "plain"),
            (None, &[0, 0], "plain"),
            (None, &[0, 0, 0, 0, 1, 8], "!it does not match schema 1: field size: "),
            (None, &[0, 0, 0, 0, 2, 0], "!schema 2 cannot be used: "),
            (None, &[0, 0, 0, 0, 3, 0], "!it names schema 3, which the registry does not have"),
            (Some(b"1"), &[0, 0, 0, 0, 1, 2], "!its header"),
        ];
        for (header, value, expected) in cases.repeat(2) {
            let decoded = decode(&mut decoder, &mut registry, header, value);
            assert!(decoded.starts_with(expected), "{value:?}: {decoded}");
        }
        assert_eq!(registry.look_ups, 3);
    }

    #[test]
    fn many_wrong_ids_neither_fill_the_memory_nor_displace_a_schema_in_use() {
        let (mut decoder, mut registry) = (Decoder::new(Numbers::Plain), Registry::default());
        for id in 10..10 + 2 * CACHED_MAX {
            decode(&mut decoder, &mut registry, None, &with_id(id));
            assert_eq!(decode(&mut decoder, &mut registry, None, &with_id(1)), r#"{"size":"L"}"#);
        }
        assert_eq!((decoder.cache.len(), registry.look_ups), (CACHED_MAX, 1 + 2 * CACHED_MAX));
        assert_eq!(decoder.cached_bytes, decoder.cache.values().map(|cached| cached.bytes).sum::<usize>());
    }

    #[test]
    fn look_ups_end_at_their_limit_and_while_the_registry_is_down() {
        let (mut decoder, mut registry) = (Decoder::new(Numbers::Plain).with_look_ups_max(1), Registry::default());
        assert!(decode(&mut decoder, &mut registry, None, &with_id(1)).starts_with('{'));
        assert!(decode(&mut decoder, &mut registry, None, &with_id(3)).starts_with("!schema 3 is not loaded"));

        (decoder.look_ups_left, registry.is_down) = (9, true);
        let decoded = [3, 4, 1].map(|id| decode(&mut decoder, &mut registry, None, &with_id(id)));
        assert_eq!(decoded, ["?no leader", "?no leader", r#"{"size":"L"}"#]);
        assert_eq!(registry.look_ups, 2);
    }
}
