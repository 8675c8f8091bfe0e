//! The formats of the schema registry: parsers, printers, comparisons, and the checks, decoders and encoders of records.
//!
//! The first byte of an input selects its kind. Texts are a schema, a second one to compare it with, the text of a reference
//! and a record in JSON, between [`SEPARATOR`]s. Most mutations of those break the schema, so the other kinds are only a payload
//! or a JSON text, for a fixed schema that the second byte selects.

mod examples;

use crate::target::{Seen, Target, about};
use chronik_schema::framing::{self, Framed};
use chronik_schema::{Format, Guid, Numbers, RecordError, Schema, SchemaError, Source, json, limits};
use examples::Examples;

const TEXTS: u8 = 0;
const PAYLOAD: u8 = 1;
const JSON: u8 = 2;
const SEPARATOR: &str = "\n--\n";

/// A few bytes of Avro can decode to many MiB. Longer texts are not encoded again, because that would only take time.
const ROUND_TRIP_BYTES_MAX: usize = 64 * 1024;

/// The targets `avro`, `protobuf` and `json-schema`.
pub struct Schemas {
    format: Format,
    examples: &'static Examples,
    fixed: Vec<Schema>,
}

impl Schemas {
    pub fn new(format: Format) -> Self {
        let examples = examples::of(format);
        let mut target = Self { format, examples, fixed: Vec::new() };
        let fixed = examples.schemas.iter().map(|(text, _)| target.parse(text, examples.reference.1));
        target.fixed = fixed.map(|schema| schema.expect("the examples are valid")).collect();
        target
    }

    fn parse(&self, text: &str, reference: &str) -> Result<Schema, SchemaError> {
        let source = Source { name: self.examples.reference.0, text: reference };
        Schema::parse(self.format, text, if reference.is_empty() { &[] } else { std::slice::from_ref(&source) })
    }

    fn texts(&self, input: &str) -> Seen {
        let mut parts = input.splitn(4, SEPARATOR);
        let [text, other, reference, record] = std::array::from_fn(|_| parts.next().unwrap_or(""));
        let schema = match self.parse(text, reference) {
            Ok(schema) => schema,
            Err(error) => return Seen::refused(kind_of(&error.to_string()), None),
        };
        let is_new = schema.check_new().is_ok();
        for normalize in [false, true] {
            let printed = schema.print(normalize);
            let again = self.parse(&printed, reference).unwrap_or_else(|error| panic!("{error}: {printed}"));
            assert_eq!(again.print(normalize), printed, "a stored text is printed differently");
            assert_eq!(again.identity(normalize), schema.identity(normalize), "a stored text is not found");
        }
        if let Some(serialized) = schema.serialized() {
            let again =
                self.parse(&serialized, reference).unwrap_or_else(|error| panic!("the serialized form: {error}"));
            // A descriptor has no options that nothing declares, so its identity can differ from the text's.
            assert_eq!(again.serialized(), Some(serialized), "the serialized form changes");
            let stored = self.parse(&again.print(false), reference).expect("a stored descriptor is valid");
            assert_eq!(stored.identity(false), again.identity(false), "the serialized form is not found");
        }
        // An alias can make an Avro schema unable to read itself, also in Java's library.
        let own = schema.reads(&schema);
        let is_excused = self.format == Format::Avro && [text, reference].iter().any(|it| it.contains("aliases"));
        assert!(is_excused || own.iter().all(|it| it.rule == "TOO_COMPLEX"), "a schema does not read itself: {own:?}");

        let verdicts = self.parse(other, reference).ok().map(|other| [schema.reads(&other), other.reads(&schema)]);
        let rules = verdicts.map(|both| {
            assert!(
                both.iter().flatten().all(|it| !it.rule.is_empty() && !it.cause.is_empty() && !it.remedy.is_empty())
            );
            both.map(|found| found.first().map(|it| it.rule))
        });
        let encoded = from_json(&schema, record).map_err(|error| kind_of(&error.cause));
        _ = from_payload(&schema, record.as_bytes());
        Seen::taken((is_new, rules, encoded.err(), about(schema.memory_bytes())))
    }
}

impl Target for Schemas {
    fn name(&self) -> &'static str {
        match self.format {
            Format::Avro => "avro",
            Format::Protobuf => "protobuf",
            Format::Json => "json-schema",
        }
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let mut seeds = Vec::new();
        for (index, ((text, record), schema)) in (0u8..).zip(self.examples.schemas.iter().zip(&self.fixed)) {
            let payload = schema.encode(record, None).unwrap_or_else(|error| panic!("{record}: {error}"));
            seeds.push([&[PAYLOAD, index][..], &payload].concat());
            seeds.push([&[JSON, index][..], record.as_bytes()].concat());
            for first in [Some((*text).to_owned()), schema.serialized()].into_iter().flatten() {
                let texts = [&first, *text, self.examples.reference.1, record].join(SEPARATOR);
                seeds.push([&[TEXTS, 0][..], texts.as_bytes()].concat());
            }
        }
        seeds
    }

    fn feed(&self, input: &[u8]) -> Seen {
        let [kind, index, rest @ ..] = input else { return Seen::refused((), None) };
        let index = usize::from(*index) % self.fixed.len();
        if kind % 3 == PAYLOAD && self.format != Format::Json {
            let (checked, peak) = crate::memory::measured(|| self.fixed[index].check(rest));
            assert!(checked.is_err() || peak == 0, "the check of a valid record has allocated {peak} bytes");
        }
        let result = match kind % 3 {
            PAYLOAD => from_payload(&self.fixed[index], rest),
            JSON => from_json(&self.fixed[index], &String::from_utf8_lossy(rest)),
            _ => return self.texts(&String::from_utf8_lossy(rest)),
        };
        match result {
            Ok(size) => Seen::taken((kind % 3, index, size.min(1024) / 4, about(size))),
            Err(error) => Seen::refused((kind % 3, index, kind_of(&error.cause), about(error.field.len())), None),
        }
    }

    fn words(&self) -> &[&'static [u8]] {
        self.examples.words
    }

    /// A decoded record has a limit of its own, and its buffer is moved when it grows. Schemas need less.
    fn more_memory_bytes(&self) -> usize {
        3 * limits::DECODED_BYTES_MAX
    }
}

/// Returns the size of the decoded record.
fn from_payload(schema: &Schema, payload: &[u8]) -> Result<usize, RecordError> {
    _ = schema.name(payload);
    let (checked, decoded) = (schema.check(payload), schema.decode(payload, Numbers::Plain));
    checked?;
    let line = match decoded {
        Err(error) if error.cause.contains(&limits::DECODED_BYTES_MAX.to_string()) => return Err(error),
        decoded => decoded.expect("a checked record can be decoded"),
    };
    assert!(!line.contains('\n'), "a record takes more than one line");
    if line.len() <= ROUND_TRIP_BYTES_MAX {
        let wide = schema.decode(payload, Numbers::WideAsText).expect("a checked record can be decoded");
        let [value, _] = [&line, &wide].map(|it| json::parse(it).unwrap_or_else(|error| panic!("{error}: {it}")));
        // The payload's path may name any message of a Protobuf file.
        let message = schema.name(payload).filter(|_| schema.format() == Format::Protobuf);
        let encoded = match schema.encode(&line, message) {
            // An invalid decimal is printed, and is not written again.
            Err(error) if ["digits before the point", "is no decimal"].iter().any(|it| error.cause.contains(it)) => {
                return Err(error);
            }
            encoded => encoded.unwrap_or_else(|error| panic!("{error}: {line}")),
        };
        let again = schema.decode(&encoded, Numbers::Plain).unwrap_or_else(|error| panic!("{error}: {line}"));
        // Parsing drops the repeated keys of a map.
        assert_eq!(json::parse(&again), Ok(value), "a record changes when it is encoded again: {line} and {again}");
    }
    Ok(line.len())
}

fn from_json(schema: &Schema, record: &str) -> Result<usize, RecordError> {
    let payload = schema.encode(record, None)?;
    schema.check(&payload).unwrap_or_else(|error| panic!("an encoded record is refused: {error}"));
    from_payload(schema, &payload)
}

/// Tells messages apart by their last words, which rarely come from the input.
fn kind_of(message: &str) -> String {
    assert!(!message.is_empty(), "an error has no message");
    let unquoted = message.split(['"', '\'']).step_by(2).flat_map(str::chars);
    let letters: Vec<char> = unquoted.filter(char::is_ascii_lowercase).collect();
    letters.iter().rev().take(16).collect()
}

/// The target `schema-ids`: the ids in records and headers, guids, and the files of schemas. The first byte is the length of the
/// header.
pub struct Ids;

impl Target for Ids {
    fn name(&self) -> &'static str {
        "schema-ids"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let guid = Guid::of("\"string\"", &[], None, None);
        let prefix = framing::SchemaId::Guid(guid).prefix();
        vec![
            b"\0\0\0\0\0\x07{\"a\":[1.5e3,\"\\u00e4\"]}\r\n".to_vec(),
            b"\x07\0\0\0\x01\0\x02\x04\xff\xfe{\0}\0".to_vec(),
            [&[0][..], &prefix, guid.to_string().as_bytes()].concat(),
        ]
    }

    fn feed(&self, input: &[u8]) -> Seen {
        let Some((&length, rest)) = input.split_first() else { return Seen::refused((), None) };
        let (header, bytes) = rest.split_at(usize::from(length).min(rest.len()));
        let framed = match Framed::new(Some(header).filter(|it| !it.is_empty()), bytes) {
            Ok(framed) => framed,
            Err(error) => return Seen::refused(kind_of(&error.to_string()), Some(1)),
        };
        assert_eq!([&framed.id.prefix(), framed.payload_in(&mut Vec::new())].concat(), rest);

        let file = chronik_core::text::decode(framed.body).and_then(|file| file.with_comments(&[])).ok();
        let guid = file.as_ref().and_then(|file| file.parse::<Guid>().ok());
        assert!(guid.is_none_or(|guid| guid.to_string().parse() == Ok(guid)));
        let value = file.as_ref().map(|file| json::parse(file).map_err(|error| kind_of(&error.cause)));
        if let Some(Ok(value)) = &value {
            assert_eq!(json::parse(&value.to_string()).as_ref(), Ok(value));
            Guid::of("", &[], Some(value), Some(value));
        }
        Seen::taken((header.is_empty(), about(framed.path.len()), guid.is_some(), value.map(Result::err)))
    }

    /// Each two bytes of JSON can be a value of 32 bytes and an allocation. There are two such values, and one grows.
    fn more_memory_bytes(&self) -> usize {
        1 << 20
    }
}
