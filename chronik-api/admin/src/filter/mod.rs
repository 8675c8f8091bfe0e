//! The filter of `chronik consume` and of the page. A record must meet all its conditions and patterns.
//!
//! - `condition`: parses `--where`. `fields`: finds a path in JSON. `comparison` and `number`: compare what was found.
//! - `pattern`: `--grep`, and the page's search for text. `escapes`: lets them find what JSON has escaped.
//! - `hints`: why a condition cannot match. `highlights`: where a record matches.
//!
//! Conditions on stored bytes are checked first, and do not decode. A key or a value is decoded only if a condition needs it,
//! and once; Protobuf once for paths and once for patterns. Each condition takes time in proportion to the size of the record.

mod comparison;
mod condition;
mod escapes;
mod fields;
mod highlights;
mod hints;
mod number;
mod pattern;
#[cfg(test)]
mod tests;

pub use condition::doubt;
pub use hints::Hint;

use crate::java_types::{JavaType, Typed};
use chronik_core::batch::Record;
use chronik_wire::schemas::decoder::{Format, Part};
use comparison::Value;
use condition::{Condition, Subject};
use pattern::Pattern;

/// The types that the user has named for keys and for values.
pub type Types = [Option<JavaType>; 2];

/// Returns the JSON of a part that has a schema, decoded for these paths, and the format of the schema.
pub type Decode<'d> = dyn FnMut(Part, &[String]) -> Option<(String, Format)> + 'd;

pub struct Filter {
    types: Types,
    conditions: Vec<Condition>,
    /// The paths of the conditions on fields, for keys and for values.
    paths: [Vec<String>; 2],
    patterns: Vec<Pattern>,
}

impl Filter {
    /// Takes conditions like `key=a`, and regular expressions. The error is a message for users.
    pub fn new(conditions: &[String], expressions: &[String], types: Types) -> Result<Self, String> {
        let mut filter = Self { types, conditions: Vec::new(), paths: Default::default(), patterns: Vec::new() };
        for text in conditions {
            let condition = Condition::parse(text, types).map_err(|why| {
                format!(
                    "the condition {text:?} {why}. Write it like key=order-17, header.trace!=abc or value.total>=42"
                )
            })?;
            if let Subject::Field(part, path) = &condition.subject {
                filter.paths[*part as usize].push(path.clone());
            }
            filter.conditions.push(condition);
        }
        for text in expressions {
            let pattern = Pattern::expression(text).map_err(|why| format!("the regular expression {text:?} {why}"))?;
            filter.patterns.push(pattern);
        }
        Ok(filter)
    }

    /// Also requires this text somewhere in the record, in upper or lower case.
    pub fn containing(mut self, text: &str) -> Self {
        if !text.is_empty() {
            self.patterns.push(Pattern::text(text));
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.conditions.is_empty() && self.patterns.is_empty()
    }

    pub fn type_of(&self, part: Part) -> Option<JavaType> {
        self.types[part as usize]
    }

    /// The paths that conditions name in this part.
    pub fn paths(&self, part: Part) -> &[String] {
        &self.paths[part as usize]
    }

    /// Whether a condition or a pattern looks at this part.
    pub fn looks_at(&self, part: Part) -> bool {
        let is_compared = self.conditions.iter().any(|condition| condition.subject == Subject::Whole(part));
        is_compared || !self.paths(part).is_empty() || !self.patterns.is_empty()
    }

    /// It also collects what the record has, for [`Filter::hints`].
    pub fn matches(&mut self, record: &Record<'_>, decode: &mut Decode<'_>) -> bool {
        let mut parts = Parts { record, types: self.types, paths: &self.paths, decode, decoded: [None, None] };
        for on_fields in [false, true] {
            let mut is_match = true;
            for condition in self.conditions.iter_mut().filter(|it| it.is_on_a_field() == on_fields) {
                // After a mismatch, a condition is still examined while it may need a hint.
                if is_match || !condition.seen.is_suited {
                    is_match &= parts.meet(condition);
                }
            }
            if !is_match {
                return false;
            }
        }
        self.patterns.iter().all(|pattern| parts.contain(pattern))
    }

    /// A hint for each condition, in their order. `type_option` says where the user chooses the type of a part.
    pub fn hints(&self, type_option: fn(Part) -> &'static str) -> Vec<Hint> {
        let has_others = !self.conditions.iter().all(Condition::is_on_a_field);
        let hint = |condition: &Condition| {
            if condition.is_on_a_field() && has_others {
                condition.hint("record that meets the conditions without a path", type_option)
            } else {
                condition.hint("searched record", type_option)
            }
        };
        self.conditions.iter().map(hint).collect()
    }
}

/// Whether the decoder chooses how values such as timestamps are written. JSON keeps the text of its producer.
fn has_own_spellings(format: Format) -> bool {
    format != Format::Json
}

/// The key, the value and the headers of the record that is examined.
struct Parts<'a, 'r, 'd> {
    record: &'a Record<'r>,
    types: Types,
    paths: &'a [Vec<String>; 2],
    decode: &'a mut Decode<'d>,
    /// For the key and for the value, once they were needed.
    decoded: [Option<DecodedPart>; 2],
}

struct DecodedPart {
    json: Option<(String, Format)>,
    is_for_paths: bool,
}

impl<'a> Parts<'a, '_, '_> {
    fn stored(&self, part: Part) -> Option<&'a [u8]> {
        if part == Part::Key { self.record.key } else { self.record.value }
    }

    /// `None` if the part has no type, or does not fit it.
    fn typed(&self, part: Part) -> Option<Typed> {
        self.types[part as usize]?.read(self.stored(part)?).ok()
    }

    /// The JSON of a part with a schema: for the paths, or as `--decode` prints it. The two differ only for Protobuf.
    fn json(&mut self, part: Part, is_for_paths: bool) -> Option<&(String, Format)> {
        let decoded = &mut self.decoded[part as usize];
        let is_usable = decoded
            .as_ref()
            .is_some_and(|it| it.is_for_paths == is_for_paths || !matches!(it.json, Some((_, Format::Protobuf))));
        if !is_usable {
            let paths = if is_for_paths { &self.paths[part as usize][..] } else { &[] };
            *decoded = Some(DecodedPart { json: (self.decode)(part, paths), is_for_paths });
        }
        decoded.as_ref()?.json.as_ref()
    }

    fn meet(&mut self, condition: &mut Condition) -> bool {
        let Condition { subject, comparison, seen } = condition;
        let mut occurs = false;
        let mut is_met_by = |value: Value<'_>| {
            occurs = true;
            seen.add(&value, comparison);
            comparison.is_met_by(&value)
        };
        match subject {
            Subject::Whole(part) => match self.typed(*part) {
                Some(typed) => is_met_by(Value::of_typed(&typed)),
                None => is_met_by(self.stored(*part).map_or(Value::Null, Value::Bytes)),
            },
            Subject::Header(name) => {
                let mut headers = self.record.headers().filter(|header| header.key == name.as_bytes());
                let is_met = headers.any(|header| is_met_by(header.value.map_or(Value::Null, Value::Bytes)));
                if !occurs {
                    seen.add_other_headers(self.record.headers().map(|header| header.key));
                }
                is_met
            }
            Subject::Field(part, path) => {
                let stored = self.stored(*part);
                let decoded = self.json(*part, true);
                let is_decoded = decoded.is_some_and(|(_, format)| has_own_spellings(*format));
                let json = decoded.map(|(json, _)| json.as_bytes()).or(stored);
                let is_met = json.is_some_and(|json| {
                    fields::any(json, path, &mut |field| is_met_by(Value::of_json(field, is_decoded)))
                });
                if !occurs {
                    seen.add_other_fields(json.unwrap_or_default());
                }
                is_met
            }
        }
    }

    fn contain(&mut self, pattern: &Pattern) -> bool {
        let headers = self.record.headers().flat_map(|header| [Some(header.key), header.value]);
        let mut stored = [self.record.key, self.record.value].into_iter().chain(headers).flatten();
        if stored.any(|bytes| pattern.is_in(bytes)) {
            return true;
        }
        [Part::Key, Part::Value].into_iter().any(|part| {
            if self.types[part as usize].is_some() {
                self.typed(part).is_some_and(|typed| pattern.is_in(typed.text.as_bytes()))
            } else {
                self.json(part, false).is_some_and(|(json, _)| pattern.is_in(json.as_bytes()))
            }
        })
    }
}
