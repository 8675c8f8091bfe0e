//! The regular expressions of JSON Schema, which are those of JavaScript.
//!
//! A pattern becomes an [`automaton`] of the `regex` crate, which takes one step for each character. [`backtrack`] matches
//! the patterns that have no automaton, such as those with look-around or back-references. Both give the same verdicts.
//!
//! The additions of Java that schemas use work, too: `\A`, `\z`, `(?i)`, `\Q…\E`, `[a-z&&[^x]]`, atomic groups and possessive
//! counts.

mod automaton;
mod backtrack;
mod class;
mod parse;
mod tables;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use super::steps::{Steps, Stop};
use crate::limits::{AUTOMATA_STEPS_MAX, PATTERN_INSTRUCTIONS_MAX};
use automaton::Automaton;
use backtrack::Program;
use parse::Runs;
use tables::Tables;

/// One automaton gets an eighth of the remaining steps, so that large patterns leave steps for small ones.
const SHARES: usize = 8;

#[derive(Debug, PartialEq, Eq)]
pub enum PatternError {
    /// The text continues "a pattern in which".
    Invalid(&'static str),
    TooLarge,
}

/// Compiles the patterns of one schema. They share the limits, and a repeated pattern counts once.
pub struct Patterns<'a> {
    known: HashMap<&'a str, Pattern>,
    tables: Tables,
    instructions_left: usize,
    steps_left: usize,
}

impl<'a> Patterns<'a> {
    pub fn new() -> Self {
        Self {
            known: HashMap::new(),
            tables: Tables::default(),
            instructions_left: PATTERN_INSTRUCTIONS_MAX,
            steps_left: AUTOMATA_STEPS_MAX,
        }
    }

    pub fn compile(&mut self, source: &'a str) -> Result<Pattern, PatternError> {
        if let Some(known) = self.known.get(source) {
            return Ok(known.clone());
        }
        self.charge(source.len())?;
        let parsed = parse::parse(source, &mut self.tables)?;
        self.charge(parsed.term.size(Runs::Counted))?;

        let share = self.steps_left / SHARES;
        let mut steps = Steps::new(share);
        let automaton = Automaton::new(&parsed, &mut steps);
        self.steps_left -= share - steps.left();

        let program = Program::new(parsed);
        let prefix = program.prefix().collect();
        let engine = automaton.map_or(Engine::Program(program), |it| Engine::Automaton(Box::new(it)));
        let pattern = Pattern(Arc::new(Compiled { source: source.to_owned(), prefix, engine }));
        self.known.insert(source, pattern.clone());
        Ok(pattern)
    }

    /// The memory of all compiled patterns. Matching does not add to it.
    pub fn memory_bytes(&self) -> usize {
        self.tables.memory_bytes() + self.known.values().map(Pattern::memory_bytes).sum::<usize>()
    }

    fn charge(&mut self, instructions: usize) -> Result<(), PatternError> {
        self.instructions_left = self.instructions_left.checked_sub(instructions).ok_or(PatternError::TooLarge)?;
        Ok(())
    }
}

#[derive(Clone)]
pub struct Pattern(Arc<Compiled>);

struct Compiled {
    source: String,
    /// Every matching text begins with this.
    prefix: String,
    engine: Engine,
}

enum Engine {
    Automaton(Box<Automaton>),
    Program(Program),
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source() == other.source()
    }
}

impl Pattern {
    pub fn source(&self) -> &str {
        &self.0.source
    }

    /// Whether no text has both patterns, as far as their first characters show: `^a_` excludes `^b_`.
    pub fn excludes(&self, other: &Self) -> bool {
        self.0.prefix.bytes().zip(other.0.prefix.bytes()).any(|(own, other)| own != other)
    }

    pub fn is_found_in(&self, text: &str, steps: &mut Steps) -> Result<bool, Stop> {
        match &self.0.engine {
            Engine::Automaton(automaton) => automaton.is_found_in(text, steps),
            Engine::Program(program) => program.is_found_in(text, steps),
        }
    }

    fn memory_bytes(&self) -> usize {
        let engine = match &self.0.engine {
            Engine::Automaton(automaton) => automaton.memory_bytes(),
            Engine::Program(program) => program.memory_bytes(),
        };
        size_of::<Compiled>() + self.0.source.len() + self.0.prefix.capacity() + engine
    }
}
