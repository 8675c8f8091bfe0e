//! The filter of `chronik consume` and of the page. A record must meet all its conditions.
//!
//! Conditions on stored bytes are checked first, and neither allocate nor decode. A key or a value is decoded at most once, and
//! only if a condition needs it. Each condition takes time in proportion to the size of the record.

use super::fields;
use chronik_client::schemas::decoder::Part;
use chronik_config::expressions::{self, Dialect};
use chronik_core::batch::Record;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Input, meta};

/// The memory for an expression in each stage of its compilation. It also limits the time that this takes.
const EXPRESSION_BYTES_MAX: usize = 4 << 20;
/// The size of an expression that has no deterministic automaton. At worst, each byte of a record visits all of it.
const NONDETERMINISTIC_BYTES_MAX: usize = 128 << 10;
/// The names in the path of a field. The JSON is read once for each.
const PATH_NAMES_MAX: usize = 32;

/// Stored bytes that must equal a text.
enum Stored {
    Key,
    Value,
    Header(String),
}

/// What must occur somewhere in a record.
enum Pattern {
    /// A deterministic automaton takes one step for each byte, whatever the expression.
    Expression(Box<dense::DFA<Vec<u32>>>),
    /// For expressions like `a.{0,30}b`, which have too many states. It is slower.
    Nondeterministic(meta::Regex),
    /// In lower case, and not empty.
    Text(String),
}

#[derive(Default)]
pub struct Filter {
    stored: Vec<(Stored, String)>,
    /// With the path, in which each name follows a dot, and the wanted text.
    fields: Vec<(Part, String, String)>,
    patterns: Vec<Pattern>,
}

impl Filter {
    /// Takes conditions like `key=a`, and regular expressions. The error is a message for users.
    pub fn new(conditions: &[String], expressions: &[String]) -> Result<Self, String> {
        let mut filter = Self::default();
        for text in conditions {
            filter.require(text).map_err(|why| {
                format!(
                    "the condition {text:?} {why}. Write it like key=order-17, header.trace=abc or value.customer.id=42"
                )
            })?;
        }
        for text in expressions {
            let pattern = compile(text).map_err(|why| format!("the regular expression {text:?} {why}"))?;
            filter.patterns.push(pattern);
        }
        Ok(filter)
    }

    /// Also requires this text somewhere in the record, in upper or lower case.
    pub fn containing(mut self, text: &str) -> Self {
        self.patterns.extend((!text.is_empty()).then(|| Pattern::Text(text.to_lowercase())));
        self
    }

    fn require(&mut self, condition: &str) -> Result<(), String> {
        let (name, wanted) = condition.split_once('=').ok_or("has no =")?;
        // These would be taken for a part of the name, and nothing would be found.
        if name.ends_with(['!', '<', '>', '~', ' ']) {
            return Err("can only compare with =, without spaces around it".into());
        }
        let (root, path) = name.split_at(name.find('.').unwrap_or(name.len()));
        match (root, path.strip_prefix('.')) {
            ("key", None) => self.stored.push((Stored::Key, wanted.into())),
            ("value", None) => self.stored.push((Stored::Value, wanted.into())),
            ("header", Some(name)) => self.stored.push((Stored::Header(name.into()), wanted.into())),
            ("key" | "value", Some(names)) => {
                if names.split('.').count() > PATH_NAMES_MAX {
                    return Err(format!("has a path of more than {PATH_NAMES_MAX} names"));
                }
                let part = if root == "key" { Part::Key } else { Part::Value };
                let path = if names.is_empty() { "" } else { path };
                self.fields.push((part, path.into(), wanted.into()));
            }
            _ => return Err("does not begin with key, value or header.NAME".into()),
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.stored.is_empty() && self.fields.is_empty() && self.patterns.is_empty()
    }

    /// Whether a condition names a field of this part.
    pub fn has_field_of(&self, part: Part) -> bool {
        self.fields.iter().any(|(of, ..)| *of == part)
    }

    /// `decode` returns the JSON of a part that has a schema.
    pub fn matches(&self, record: &Record<'_>, mut decode: impl FnMut(Part) -> Option<String>) -> bool {
        for (stored, wanted) in &self.stored {
            let wanted = Some(wanted.as_bytes());
            let is_equal = match stored {
                Stored::Key => record.key == wanted,
                Stored::Value => record.value == wanted,
                Stored::Header(name) => record.headers().any(|it| it.key == name.as_bytes() && it.value == wanted),
            };
            if !is_equal {
                return false;
            }
        }
        let mut decoded: [Option<Option<String>>; 2] = [None, None];
        let has_fields = self.fields.iter().all(|(part, path, wanted)| {
            let json = decoded[*part as usize].get_or_insert_with(|| decode(*part));
            let stored = if *part == Part::Key { record.key } else { record.value };
            json.as_deref().map(str::as_bytes).or(stored).is_some_and(|json| fields::has(json, path, wanted))
        });
        let has_pattern = |pattern: &Pattern| {
            let headers = record.headers().flat_map(|header| [Some(header.key), header.value]);
            [record.key, record.value].into_iter().chain(headers).flatten().any(|bytes| pattern.is_in(bytes))
                || [Part::Key, Part::Value].into_iter().any(|part| {
                    let json = decoded[part as usize].get_or_insert_with(|| decode(part));
                    json.as_deref().is_some_and(|json| pattern.is_in(json.as_bytes()))
                })
        };
        has_fields && self.patterns.iter().all(has_pattern)
    }
}

impl Pattern {
    fn is_in(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Expression(automaton) => {
                matches!(automaton.try_search_fwd(&Input::new(bytes).earliest(true)), Ok(Some(_)))
            }
            Self::Nondeterministic(expression) => expression.is_match(bytes),
            Self::Text(text) if text.is_ascii() => {
                bytes.windows(text.len()).any(|part| part.eq_ignore_ascii_case(text.as_bytes()))
            }
            Self::Text(text) => String::from_utf8_lossy(bytes).to_lowercase().contains(text.as_str()),
        }
    }
}

/// A warning about a condition that is valid, but probably has the syntax of another tool.
pub(super) fn doubt(condition: &str) -> Option<String> {
    let (name, wanted) = condition.split_once('=')?;
    let why = if wanted.starts_with('=') {
        "a text that begins with =. To compare, write a single ="
    } else if name.contains('[') && !name.starts_with("header.") {
        "a name with brackets. Write an index like value.items.0.sku"
    } else {
        return None;
    };
    Some(format!("warning: the condition {condition:?} looks for {why}"))
}

fn compile(expression: &str) -> Result<Pattern, String> {
    let translated = expressions::translate(expression, Dialect::Re2).map_err(|why| format!("is not valid: {why}"))?;
    let limit = Some(EXPRESSION_BYTES_MAX);
    let whole = dense::Builder::new()
        .configure(
            dense::Config::new().start_kind(StartKind::Unanchored).dfa_size_limit(limit).determinize_size_limit(limit),
        )
        .syntax(syntax::Config::new().utf8(false))
        .thompson(thompson::Config::new().utf8(false).nfa_size_limit(limit))
        .build(&translated);
    if let Ok(automaton) = whole {
        return Ok(Pattern::Expression(Box::new(automaton)));
    }
    let config = meta::Config::new().utf8_empty(false).which_captures(thompson::WhichCaptures::Implicit);
    meta::Builder::new()
        .configure(config.nfa_size_limit(Some(NONDETERMINISTIC_BYTES_MAX)))
        .syntax(syntax::Config::new().utf8(false))
        .build(&translated)
        .map(Pattern::Nondeterministic)
        .map_err(|_| "is too complex. Shorten it, or use * in place of a count like {20}".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut, Records};
    use chronik_core::time::Timestamp;

    fn filter(conditions: &[&str], expressions: &[&str]) -> Result<Filter, String> {
        let owned = |texts: &[&str]| Vec::from_iter(texts.iter().copied().map(String::from));
        Filter::new(&owned(conditions), &owned(expressions))
    }

    /// Whether a record with a binary value matches, and how many of its parts were decoded.
    fn check(conditions: &[&str], expressions: &[&str]) -> (bool, usize) {
        let mut builder = Builder::new(Timestamp(7));
        let headers: [(&[u8], Option<&[u8]>); 3] = [(b"a.b", Some(b"1")), (b"a.b", Some(b"x=y")), (b"none", None)];
        builder.push(&RecordOut { timestamp: None, key: Some(b"17"), value: Some(b"\xff raw"), headers: &headers });
        let batch = builder.build();
        let record = Records::new(&batch.records).next().expect("one").expect("whole");
        let mut decoded = 0;
        let is_match = filter(conditions, expressions).expect("valid").matches(&record, |part| {
            decoded += 1;
            (part == Part::Value).then(|| r#"{"id":42,"size":"Größe"}"#.to_owned())
        });
        (is_match, decoded)
    }

    #[test]
    fn stored_bytes_are_compared_first_and_without_decoding() {
        assert_eq!(check(&["key=17", "header.a.b=1", "header.a.b=x=y"], &[]), (true, 0));
        for other in ["key=1", "value=raw", "header.none=", "header.a=1"] {
            assert_eq!(check(&["value.id=42", other], &["size"]), (false, 0), "{other}");
        }
    }

    #[test]
    fn all_conditions_apply_and_a_part_is_decoded_once() {
        assert_eq!(check(&["value.id=42", "value.size=Größe", "key.=17"], &["(?i)GRÖ.E"]), (true, 2));
        assert_eq!(check(&["value.id=42", "value.id=4"], &[]), (false, 1));
        assert_eq!(check(&[], &[r"^\d+$", r"\braw$", "^none", "x=y"]), (true, 0));
        assert_eq!(check(&[], &["raw", "RAW"]), (false, 2));
    }

    #[test]
    fn an_expression_can_limit_a_distance() {
        let pattern = compile("error.{0,30}timeout").expect("valid");
        let is_in = |distance| pattern.is_in(format!("an error{}timeout", "ä".repeat(distance)).as_bytes());
        assert_eq!([0, 30, 31].map(is_in), [true, true, false]);
        assert!(pattern.is_in(b"\xff error: timeout"));
    }

    #[test]
    fn the_syntax_of_other_tools_gets_a_warning() {
        assert!(doubt("value.id==7").is_some_and(|it| it.contains("a single =")));
        assert!(doubt("value.id[0]=1").is_some_and(|it| it.contains("items.0")));
        assert_eq!(["key=YQ==", "value.id=[1]"].map(doubt), [None, None]);
    }

    #[test]
    fn mistakes_are_refused() {
        let deep = format!("value{}=1", ".a".repeat(PATH_NAMES_MAX + 1));
        for wrong in ["key", "id=1", "header=1", "value.id!=1", "value.id>=1", "value.id = 1", deep.as_str()] {
            assert!(filter(&[wrong], &[]).is_err_and(|why| why.contains(wrong)), "{wrong}");
        }
        assert!(filter(&[], &["("]).is_err_and(|why| why.contains("is not valid")));
        assert!(filter(&[], &["a.{900}c"]).is_err_and(|why| why.contains("too complex")));
    }
}
