//! The bounds on schemas, comparisons and records. They keep time, memory and the stack small for any input.

use crate::text::excerpt;
use crate::{SchemaError, Source};

/// The text of one schema. Other registries store a schema in one Kafka record, which has about this size at most.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;

/// The texts of a schema and of all its direct and indirect references.
pub const WITH_REFERENCES_BYTES_MAX: usize = 8 << 20;

/// The direct and indirect references of a schema. Loading the schema takes one look-up for each.
pub const REFERENCES_MAX: usize = 1_000;

/// How deeply the types in the text of a schema are nested.
pub const SCHEMA_DEPTH_MAX: usize = 64;

/// How deeply the values of a record are nested. Protobuf's libraries have the same limit.
pub const RECORD_DEPTH_MAX: usize = 100;

/// The values in a record that take none of its bytes, or that are held in memory: a few bytes of Avro can announce 2⁶⁰
/// nulls, and two bytes of JSON take 32 when they are parsed.
pub const RECORD_ITEMS_MAX: usize = 1 << 20;

/// The JSON text of one decoded record. Field names repeat, so it can be much larger than the record.
pub const DECODED_BYTES_MAX: usize = 64 << 20;

/// The steps of one comparison. A step compares two types, fields or values.
pub const COMPARISON_STEPS_MAX: usize = 1_000_000;

/// How deeply a comparison follows nested and named types.
pub const COMPARISON_DEPTH_MAX: usize = 256;

/// The incompatibilities that one comparison reports.
pub const INCOMPATIBILITIES_MAX: usize = 50;

/// How deeply the arrays and objects of any JSON text are nested. An Avro record in a union takes four levels.
pub const JSON_DEPTH_MAX: usize = 4 * SCHEMA_DEPTH_MAX + 4;

/// The characters of a JSON number. Jackson has the same limit.
pub const NUMBER_BYTES_MAX: usize = 1_000;

/// The names of Avro types, each with its namespace, wherever they are defined or used. A text has a namespace only once.
pub const AVRO_NAMES_BYTES_MAX: usize = 2 * WITH_REFERENCES_BYTES_MAX;

/// The digits of an Avro decimal that is shown as a number. The time for a longer one grows with the square, so it stays bytes.
pub const AVRO_DECIMAL_DIGITS_MAX: usize = 100;

/// The types, fields, enum values and options of a Protobuf schema with its imports. Each takes a few hundred bytes of memory.
pub const PROTOBUF_DECLARATIONS_MAX: usize = 100_000;

/// A name in Protobuf, with its package and the messages around it. protoc has this limit for packages.
pub const PROTOBUF_NAME_BYTES_MAX: usize = 512;

/// The required fields of one Protobuf message. A check keeps a bit for each on the stack.
pub const PROTOBUF_REQUIRED_FIELDS_MAX: usize = 1_024;

/// The schemas in a JSON Schema and in the parts of its references that it uses. Each takes a few hundred bytes.
pub const SUBSCHEMAS_MAX: usize = 100_000;

/// The memory for the JSON values of a JSON Schema and its references, and for their resolved URIs, while they are parsed.
pub const PARSING_BYTES_MAX: usize = 64 << 20;

/// The instructions of all regular expressions of a JSON Schema. A group with a count, such as `(ab){1000}`, is written out.
pub const PATTERN_INSTRUCTIONS_MAX: usize = 500_000;

/// The memory for the automata of all regular expressions of a JSON Schema. Further ones are matched by backtracking.
pub(crate) const AUTOMATA_BYTES_MAX: usize = 4 << 20;

/// Building an automaton takes at least this many steps for each of its bytes. So one count limits time and memory.
pub(crate) const AUTOMATON_STEPS_PER_BYTE: usize = 8;

/// The steps for building the automata of a JSON Schema.
pub(crate) const AUTOMATA_STEPS_MAX: usize = AUTOMATA_BYTES_MAX * AUTOMATON_STEPS_PER_BYTE;

/// The choices to which one match of a regular expression can return. Each takes 32 bytes.
pub const PATTERN_CHOICES_MAX: usize = 1 << 20;

/// The tables of a JSON Schema that find an alternative by its constant. Further alternatives are tried one by one.
pub(crate) const SELECTORS_BYTES_MAX: usize = 4 << 20;

/// The matches that the check of one record remembers. Each takes about 32 bytes.
pub(crate) const REMEMBERED_MATCHES_MAX: usize = 1 << 14;

/// How many JSON Schemas apply within each other to a record: about four for each of its levels.
pub const CHECK_DEPTH_MAX: usize = 4 * RECORD_DEPTH_MAX + 4;

/// The steps for checking a record of this size with a JSON Schema. A step applies one schema to one value, or matches one
/// character. Most of the steps are a reserve for long lists of alternatives.
pub const fn check_steps_max(record_bytes: usize) -> usize {
    let steps = record_bytes.saturating_mul(256).saturating_add(20_000);
    if steps < 50_000_000 { steps } else { 50_000_000 }
}

const _: () = assert!(SCHEMA_BYTES_MAX <= WITH_REFERENCES_BYTES_MAX);
const _: () = assert!(SCHEMA_DEPTH_MAX <= COMPARISON_DEPTH_MAX);
// A decoded Avro union may wrap its value in an object.
const _: () = assert!(2 * RECORD_DEPTH_MAX <= JSON_DEPTH_MAX);

/// Refuses texts that are too large, before anything parses them.
pub fn check_size(text: &str, references: &[Source<'_>]) -> Result<(), SchemaError> {
    let too_large = |what: &str, bytes: usize| {
        SchemaError::TooLarge(format!(
            "{what} has {bytes} bytes, and the limit is {SCHEMA_BYTES_MAX}; move some of its types to a referenced schema"
        ))
    };
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(too_large("the schema", text.len()));
    }
    if references.len() > REFERENCES_MAX {
        return Err(SchemaError::TooLarge(format!(
            "the schema has {} direct and indirect references, and the limit is {REFERENCES_MAX}; join some of them",
            references.len()
        )));
    }
    if let Some(large) = references.iter().find(|reference| reference.text.len() > SCHEMA_BYTES_MAX) {
        return Err(too_large(&format!("the reference \"{}\"", excerpt(large.name)), large.text.len()));
    }
    let bytes = text.len() + references.iter().map(|reference| reference.text.len()).sum::<usize>();
    if bytes > WITH_REFERENCES_BYTES_MAX {
        return Err(SchemaError::TooLarge(format!(
            "the schema and its references have {bytes} bytes, and the limit is {WITH_REFERENCES_BYTES_MAX}; refer only to \
             the schemas that it needs"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, Schema};

    fn refusal(format: Format, text: &str, references: &[Source<'_>]) -> String {
        match Schema::parse(format, text, references) {
            Err(SchemaError::TooLarge(message)) => message,
            other => panic!("{format}: {other:?}"),
        }
    }

    #[test]
    fn sizes_are_checked_before_the_text() {
        let large = "?".repeat(SCHEMA_BYTES_MAX + 1);
        let largest = Source { name: "largest", text: &large[1..] };
        let empty = Source { name: "empty", text: "" };
        assert_eq!(check_size(largest.text, &[largest; 7]), Ok(()));
        assert_eq!(check_size("", &[empty; REFERENCES_MAX]), Ok(()));
        for format in Format::ALL {
            assert!(refusal(format, &large, &[]).starts_with("the schema has 1048577 bytes"));
            assert!(refusal(format, "?", &[Source { name: "a", text: &large }]).starts_with("the reference \"a\" has"));
            assert!(refusal(format, "?", &[largest; 8]).contains("8388609 bytes"));
            assert!(refusal(format, "?", &[empty; REFERENCES_MAX + 1]).contains("1001 direct and indirect"));
        }
    }
}
