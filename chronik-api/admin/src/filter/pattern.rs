//! A text or a regular expression that must occur somewhere in a record.

use super::escapes;
use chronik_config::expressions::{self, Dialect};
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Input, meta};
use std::cell::OnceCell;
use std::ops::Range;

/// The memory for an expression in each stage of its compilation. It also limits the time that this takes.
const EXPRESSION_BYTES_MAX: usize = 4 << 20;
/// The size of an expression that has no deterministic automaton. At worst, each byte of a record visits all of it.
const NONDETERMINISTIC_BYTES_MAX: usize = 128 << 10;

pub(super) struct Pattern {
    matcher: Matcher,
    /// The pattern in the syntax of RE2.
    expression: String,
    /// It finds where matches begin and end. Only the page needs it. `None` if the expression is too large for it.
    locator: OnceCell<Option<meta::Regex>>,
}

enum Matcher {
    /// A deterministic automaton takes one step for each byte, whatever the expression.
    Deterministic(Box<dense::DFA<Vec<u32>>>),
    /// For expressions like `a.{0,30}b`, which have too many states. It is slower.
    Nondeterministic(meta::Regex),
    /// In lower case, and not empty.
    Text(String),
}

impl Pattern {
    /// The error continues the words "the regular expression …".
    pub fn expression(expression: &str) -> Result<Self, String> {
        let translated =
            expressions::translate(expression, Dialect::Re2).map_err(|why| format!("is not valid: {why}"))?;
        let matcher = match deterministic(&translated) {
            Some(automaton) => Matcher::Deterministic(Box::new(automaton)),
            None => Matcher::Nondeterministic(
                nondeterministic(&translated)
                    .ok_or("is too complex. Shorten it, or use * in place of a count like {20}")?,
            ),
        };
        Ok(Self { matcher, expression: expression.to_owned(), locator: OnceCell::new() })
    }

    /// A text in upper or lower case. It is not empty.
    pub fn text(text: &str) -> Self {
        let characters: String = text.chars().map(|it| format!("\\x{{{:x}}}", u32::from(it))).collect();
        let expression = format!("(?i){characters}");
        Self { matcher: Matcher::Text(text.to_lowercase()), expression, locator: OnceCell::new() }
    }

    /// JSON is searched as it is written, and with its escapes resolved.
    pub fn is_in(&self, bytes: &[u8]) -> bool {
        if self.matcher.is_in(bytes) {
            return true;
        }
        escapes::resolved(bytes).is_some_and(|text| self.matcher.is_in(&text))
    }

    /// The byte ranges of the first matches: up to `most` as the bytes are written, and as many with resolved escapes.
    pub fn ranges(&self, bytes: &[u8], most: usize) -> Vec<Range<usize>> {
        let build = || nondeterministic(&expressions::translate(&self.expression, Dialect::Re2).ok()?);
        let Some(locator) = self.locator.get_or_init(build) else { return Vec::new() };
        let mut ranges: Vec<_> = locator.find_iter(bytes).take(most).map(|found| found.range()).collect();
        if let Some(text) = escapes::resolved(bytes) {
            for found in locator.find_iter(&text).take(most) {
                ranges.push(escapes::offset_in_json(bytes, found.start())..escapes::offset_in_json(bytes, found.end()));
            }
        }
        ranges
    }
}

impl Matcher {
    fn is_in(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Deterministic(automaton) => {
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

fn deterministic(translated: &str) -> Option<dense::DFA<Vec<u32>>> {
    let limit = Some(EXPRESSION_BYTES_MAX);
    dense::Builder::new()
        .configure(
            dense::Config::new().start_kind(StartKind::Unanchored).dfa_size_limit(limit).determinize_size_limit(limit),
        )
        .syntax(syntax::Config::new().utf8(false))
        .thompson(thompson::Config::new().utf8(false).nfa_size_limit(limit))
        .build(translated)
        .ok()
}

fn nondeterministic(translated: &str) -> Option<meta::Regex> {
    let config = meta::Config::new().utf8_empty(false).which_captures(thompson::WhichCaptures::Implicit);
    meta::Builder::new()
        .configure(config.nfa_size_limit(Some(NONDETERMINISTIC_BYTES_MAX)))
        .syntax(syntax::Config::new().utf8(false))
        .build(translated)
        .ok()
}
