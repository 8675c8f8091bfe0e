//! A pattern as a deterministic automaton of `regex-automata`, the engine of the `regex` crate.
//!
//! The automaton is complete when the schema is parsed. So a match needs no cache and no lock, and takes the same steps on
//! every node. `regex::Regex` has a cache for each thread, and cannot count its steps.
//!
//! The automaton reads one byte for each character, its symbol. ASCII stands for itself. Other characters share a symbol if
//! the pattern does not tell them apart. With UTF-8, each repetition of `\p{L}` would take hundreds of states.

use std::collections::{BTreeMap, BTreeSet};

use regex_automata::dfa::{Automaton as _, StartKind, dense};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::{primitives::StateID, start};
use regex_syntax::hir::{self, ClassBytes, ClassBytesRange, Hir, Look, Repetition};

use super::class::after;
use super::parse::{Assertion, Count, Parsed, Runs, Term};
use crate::json_schema::steps::{Steps, Stop};
use crate::limits::AUTOMATON_STEPS_PER_BYTE;

/// The steps for translating one part of a pattern.
const PART_STEPS: usize = 64;

pub struct Automaton {
    dfa: dense::DFA<Vec<u32>>,
    start: StateID,
    alphabet: Alphabet,
}

impl Automaton {
    /// `None` if no automaton expresses the pattern, or if the steps do not suffice for building it.
    pub fn new(parsed: &Parsed, steps: &mut Steps) -> Option<Self> {
        let size = parsed.term.size(Runs::WrittenOut);
        // There is about a state for each part, with several transitions. So this pattern would only waste the steps.
        if size.saturating_mul(size) > steps.left() / 4 {
            return None;
        }
        let mut literals = BTreeSet::new();
        find_literals(&parsed.term, &mut literals)?;
        steps.take(size * PART_STEPS + size_of::<Self>() * AUTOMATON_STEPS_PER_BYTE).ok()?;
        let (alphabet, classes) = Alphabet::new(parsed, &literals, steps)?;
        let nfa = thompson::Compiler::new()
            .configure(thompson::Config::new().utf8(false).which_captures(WhichCaptures::None))
            .build_from_hir(&translate(&parsed.term, &alphabet, &classes)?)
            .ok()?;

        // Computing a transition can visit every part. So the limit on the size also limits the time.
        let steps_per_byte = AUTOMATON_STEPS_PER_BYTE + size / size_of::<StateID>();
        let bytes_max = steps.left() / steps_per_byte;
        let config = dense::Config::new().start_kind(StartKind::Unanchored).accelerate(false);
        let dfa = dense::Builder::new().configure(config.dfa_size_limit(Some(bytes_max))).build_from_nfa(&nfa).ok();
        steps.take(dfa.as_ref().map_or(bytes_max, dense::DFA::memory_usage) * steps_per_byte).ok()?;
        let dfa = dfa?;
        Some(Self { start: dfa.start_state(&start::Config::new()).ok()?, dfa, alphabet })
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.dfa.memory_usage() + size_of_val(&*self.alphabet.0)
    }

    pub fn is_found_in(&self, text: &str, steps: &mut Steps) -> Result<bool, Stop> {
        let mut state = self.start;
        for char in text.chars() {
            steps.take(1)?;
            state = self.dfa.next_state(state, self.alphabet.symbol(char));
            // In this configuration only matches and the dead state are special.
            if self.dfa.is_special_state(state) {
                return Ok(self.dfa.is_match_state(state));
            }
        }
        steps.take(1)?;
        Ok(self.dfa.is_match_state(self.dfa.next_eoi_state(state)))
    }
}

/// The first character and the symbol of each range, in ascending order. The first range begins directly after ASCII.
struct Alphabet(Box<[(char, u8)]>);

impl Alphabet {
    /// Also returns the symbols of each class. `None` if there are too few symbols or steps, or if a class has no table.
    fn new(parsed: &Parsed, literals: &BTreeSet<char>, steps: &mut Steps) -> Option<(Self, Vec<ClassBytes>)> {
        let mut borders = vec!['\u{80}'];
        borders.extend(literals.iter().flat_map(|&char| [char, after(char)]));
        parsed.classes.iter().try_for_each(|class| class.add_borders(&mut borders, steps)).ok()?;
        borders.retain(|char| !char.is_ascii());
        borders.sort();
        borders.dedup();

        // One character for each symbol.
        let mut examples: Vec<char> = ('\0'..='\x7f').collect();
        let (mut symbols, mut ranges) = (BTreeMap::new(), Vec::new());
        for char in borders {
            steps.take(size_of::<(char, u8)>() * AUTOMATON_STEPS_PER_BYTE).ok()?;
            let answers: Result<Vec<bool>, Stop> = parsed.classes.iter().map(|class| class.has(char, steps)).collect();
            let symbol = *symbols.entry((literals.get(&char), answers.ok()?)).or_insert_with(|| {
                examples.push(char);
                examples.len() - 1
            });
            ranges.push((char, u8::try_from(symbol).ok()?));
        }
        ranges.dedup_by_key(|range| range.1);

        let mut classes = Vec::new();
        for class in &parsed.classes {
            let mut members: Vec<ClassBytesRange> = Vec::new();
            for (symbol, &char) in (0..=u8::MAX).zip(&examples) {
                if class.has(char, steps).ok()? {
                    let adjacent = members.pop_if(|last| last.end() + 1 == symbol);
                    members.push(ClassBytesRange::new(adjacent.map_or(symbol, |it| it.start()), symbol));
                }
            }
            classes.push(ClassBytes::new(members));
        }
        Some((Self(ranges.into()), classes))
    }

    fn symbol(&self, char: char) -> u8 {
        if char.is_ascii() { char as u8 } else { self.0[self.0.partition_point(|range| range.0 <= char) - 1].1 }
    }
}

/// Collects the characters outside of classes. `None` if the term needs backtracking.
fn find_literals(term: &Term, literals: &mut BTreeSet<char>) -> Option<()> {
    match term {
        Term::Char(char) => _ = literals.insert(*char),
        Term::Class(_) | Term::Assert(_) => {}
        Term::Sequence(terms) | Term::Either(terms) => terms.iter().try_for_each(|it| find_literals(it, literals))?,
        Term::Group(_, inner) | Term::Repeat(_, inner) => find_literals(inner, literals)?,
        Term::Again(_) | Term::Look(..) => return None,
    }
    Some(())
}

fn translate(term: &Term, alphabet: &Alphabet, classes: &[ClassBytes]) -> Option<Hir> {
    let one = |term| translate(term, alphabet, classes);
    Some(match term {
        Term::Char(char) => Hir::literal([alphabet.symbol(*char)]),
        Term::Class(class) => Hir::class(hir::Class::Bytes(classes[*class].clone())),
        Term::Assert(Assertion::Start) => Hir::look(Look::Start),
        Term::Assert(Assertion::End) => Hir::look(Look::End),
        Term::Assert(Assertion::Boundary(true)) => Hir::look(Look::WordAscii),
        Term::Assert(Assertion::Boundary(false)) => Hir::look(Look::WordAsciiNegate),
        // The crate does not know all of JavaScript's line ends.
        Term::Assert(Assertion::LineStart | Assertion::LineEnd) => return None,
        Term::Again(_) | Term::Look(..) => return None,
        Term::Sequence(terms) => Hir::concat(terms.iter().map(one).collect::<Option<_>>()?),
        Term::Either(branches) => Hir::alternation(branches.iter().map(one).collect::<Option<_>>()?),
        Term::Group(_, inner) => one(inner)?,
        Term::Repeat(Count { max: 0, .. }, _) => Hir::empty(),
        Term::Repeat(count, inner) => Hir::repetition(Repetition {
            min: count.min,
            max: (count.max != Count::ENDLESS).then_some(count.max),
            greedy: count.is_greedy,
            sub: Box::new(one(inner)?),
        }),
    })
}
