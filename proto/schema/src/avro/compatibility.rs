//! Whether a reader's schema can read the records of a writer's, with the verdicts of Java's `SchemaCompatibility`.
//!
//! [`Comparison::demands`] holds the rules. One pass decides each pair of types once; a pair that is being decided counts as
//! compatible, which ends recursion. A second pass follows the failed pairs to their causes.

use std::collections::HashMap;

use super::Schema;
use super::types::{Enum, Field, Id, Kind, Record, Type, listed};
use crate::Incompatibility;
use crate::limits::{COMPARISON_DEPTH_MAX, COMPARISON_STEPS_MAX, INCOMPATIBILITIES_MAX};
use crate::text::excerpt;

pub fn compare(reader: &Schema, writer: &Schema) -> Vec<Incompatibility> {
    // In a union, Java also compares the fields of records with different names, and in rare recursive cases that changes its
    // verdict. The work grows with the square of the union, so a comparison that gets too long is repeated without it.
    for tries_all_branches in [true, false] {
        let (readers, writers, root) = (&reader.types, &writer.types, (reader.root, writer.root));
        let mut comparison = Comparison { readers, writers, tries_all_branches, verdicts: HashMap::new(), steps: 0 };
        let mut found = Vec::new();
        match comparison.decide(root, 0) {
            Ok(true) => return found,
            Ok(false) => Comparison { steps: 0, ..comparison }.explain(root, &mut String::new(), 0, &mut found),
            Err(Stop::Ambiguous(incompatibility)) => found.push(*incompatibility),
            Err(Stop::TooComplex) => {}
        }
        if !found.is_empty() {
            return found;
        }
    }
    vec![Incompatibility::too_complex()]
}

/// A type of the reader and one of the writer.
type Pair = (Id, Id);

enum Stop {
    TooComplex,
    /// Java gives up here, even in a branch of a union.
    Ambiguous(Box<Incompatibility>),
}

/// What a pair needs to be compatible.
enum Demand<'a> {
    Inner(Part<'a>, Pair),
    /// One of these types of the reader must read the writer's type.
    AnyOf(&'a [Id]),
    Unmet(Fault<'a>),
}

enum Part<'a> {
    Field(&'a str),
    /// Of an array or a map.
    Items,
    /// Of the writer's union.
    Branch,
}

enum Fault<'a> {
    Type,
    Branch,
    Name,
    Size { reader: usize, writer: usize },
    Symbols { reader: &'a Enum, writer: &'a Enum },
    NoDefault(&'a Field),
}

struct Comparison<'a> {
    readers: &'a [Type],
    writers: &'a [Type],
    tries_all_branches: bool,
    verdicts: HashMap<Pair, bool>,
    steps: usize,
}

impl<'a> Comparison<'a> {
    fn demands(&mut self, (reader_id, writer_id): Pair) -> Result<Vec<Demand<'a>>, Stop> {
        let (reader, writer) = (&self.readers[reader_id], &self.writers[writer_id]);
        let mut demands = Vec::new();
        if reader.kind.is_like(&writer.kind) && !self.have_one_name(reader, writer) {
            demands.push(Demand::Unmet(Fault::Name));
        }
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(union)) => {
                demands.extend(union.branches.iter().map(|&branch| Demand::Inner(Part::Branch, (reader_id, branch))));
            }
            (Kind::Union(union), _) => demands.push(Demand::AnyOf(&union.branches)),
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                demands.push(Demand::Inner(Part::Items, (*reader, *writer)));
            }
            (Kind::Record(fields), Kind::Record(written)) => {
                for field in &fields.fields {
                    match self.written_field(field, reader, written)? {
                        Some(id) => demands.push(Demand::Inner(Part::Field(&field.name), (field.of_type, id))),
                        None if field.default.is_none() => demands.push(Demand::Unmet(Fault::NoDefault(field))),
                        None => {}
                    }
                }
            }
            (Kind::Enum(reader), Kind::Enum(writer)) if reader.default.is_none() => {
                self.steps += writer.symbols.len();
                if missing_symbols(reader, writer).next().is_some() {
                    demands.push(Demand::Unmet(Fault::Symbols { reader, writer }));
                }
            }
            (&Kind::Fixed(reader), &Kind::Fixed(writer)) if reader != writer => {
                demands.push(Demand::Unmet(Fault::Size { reader, writer }));
            }
            (reader, writer) if reader.is_like(writer) || is_promoted(reader, writer) => {}
            _ => demands.push(Demand::Unmet(Fault::Type)),
        }
        Ok(demands)
    }

    /// Namespaces do not count, except in aliases. Types without names always match.
    fn have_one_name(&mut self, reader: &Type, writer: &Type) -> bool {
        let (Some(reader), Some(writer)) = (&reader.named, &writer.named) else { return true };
        self.steps += reader.aliases.len();
        reader.name.short() == writer.name.short()
            || reader.aliases.iter().any(|alias| !alias.is_ignored && alias.name.full() == writer.name.full())
    }

    /// The type of the writer's field that has the name or an alias of the reader's.
    fn written_field(&mut self, field: &Field, owner: &Type, written: &Record) -> Result<Option<Id>, Stop> {
        self.steps += 1 + field.aliases.len();
        let mut matches = [&field.name].into_iter().chain(&field.aliases).filter_map(|name| written.field(name));
        match (matches.next(), matches.next()) {
            (Some(first), Some(second)) => {
                let (owner, first, second) = (excerpt(owner.name()), excerpt(&first.name), excerpt(&second.name));
                Err(Stop::Ambiguous(Box::new(Incompatibility::new(
                    excerpt(&field.name),
                    "AMBIGUOUS_ALIAS",
                    format!(
                        "in the reader's {owner}, the field matches two fields of the writer, {first} and {second}"
                    ),
                    format!("remove the alias {second}"),
                ))))
            }
            (only, _) => Ok(only.map(|field| field.of_type)),
        }
    }

    /// Whether the types have the same kind and name.
    fn are_partners(&mut self, (reader, writer): Pair) -> bool {
        let (reader, writer) = (&self.readers[reader], &self.writers[writer]);
        reader.kind.is_like(&writer.kind) && self.have_one_name(reader, writer)
    }

    fn decide(&mut self, pair: Pair, depth: usize) -> Result<bool, Stop> {
        self.step(depth)?;
        if let Some(&verdict) = self.verdicts.get(&pair) {
            return Ok(verdict);
        }
        self.verdicts.insert(pair, true);
        let mut verdict = true;
        for demand in self.demands(pair)? {
            verdict &= match demand {
                Demand::Inner(Part::Branch, inner) => self.decide(inner, depth)?,
                Demand::Inner(_, inner) => self.decide(inner, depth + 1)?,
                Demand::AnyOf(branches) => self.any_reads(branches, pair.1, depth)?,
                Demand::Unmet(_) => false,
            };
        }
        self.verdicts.insert(pair, verdict);
        Ok(verdict)
    }

    fn any_reads(&mut self, branches: &[Id], writer: Id, depth: usize) -> Result<bool, Stop> {
        for &branch in branches {
            let is_candidate = self.tries_all_branches || self.writers[writer].named.is_none();
            if !is_candidate && !self.are_partners((branch, writer)) {
                self.step(depth)?;
            } else if self.decide((branch, writer), depth)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn step(&mut self, depth: usize) -> Result<(), Stop> {
        self.steps += 1;
        if self.steps > COMPARISON_STEPS_MAX || depth > COMPARISON_DEPTH_MAX { Err(Stop::TooComplex) } else { Ok(()) }
    }

    /// Reports the causes of a failed pair. A pair of records, enums or fixed types is reported only for the first field that
    /// has it, and a pair that fails by its kinds for each.
    fn explain(&mut self, pair: Pair, path: &mut String, depth: usize, found: &mut Vec<Incompatibility>) {
        if self.step(depth).is_err() || self.verdicts.get(&pair) != Some(&false) {
            return;
        }
        let (reader, writer) = (&self.readers[pair.0], &self.writers[pair.1]);
        if reader.named.is_some() && reader.kind.is_like(&writer.kind) {
            self.verdicts.remove(&pair);
        }
        for demand in self.demands(pair).unwrap_or_default() {
            let length = path.len();
            match demand {
                _ if found.len() >= INCOMPATIBILITIES_MAX => return,
                Demand::Inner(Part::Branch, inner) => self.explain(inner, path, depth, found),
                Demand::Inner(part, inner) => {
                    extend(path, &part);
                    self.explain(inner, path, depth + 1, found);
                }
                // The branch that was meant to read the type has the more exact cause.
                Demand::AnyOf(branches) => match branches.iter().find(|&&branch| self.are_partners((branch, pair.1))) {
                    Some(&partner) => self.explain((partner, pair.1), path, depth, found),
                    None => found.push(self.describe(&Fault::Branch, pair, path)),
                },
                Demand::Unmet(fault) => {
                    if let Fault::NoDefault(field) = fault {
                        extend(path, &Part::Field(&field.name));
                    }
                    found.push(self.describe(&fault, pair, path));
                }
            }
            path.truncate(length);
        }
    }

    fn describe(&self, fault: &Fault<'_>, pair: Pair, path: &str) -> Incompatibility {
        let (reader, writer) = (&self.readers[pair.0], &self.writers[pair.1]);
        let (read, written) = (reader.describe(self.readers), writer.describe(self.writers));
        let (rule, cause, remedy) = match *fault {
            Fault::Type => (
                "TYPE_MISMATCH",
                format!("the reader's type {read} cannot read the writer's {written}"),
                "keep the type, give the reader a union with both types, or add a field with another name".to_owned(),
            ),
            Fault::Branch => (
                "MISSING_UNION_BRANCH",
                format!("no branch of the reader's union {read} can read the writer's {written}"),
                format!("give the reader's union a branch for {written}, or leave it out of the writer"),
            ),
            Fault::Name => (
                "NAME_MISMATCH",
                format!("the reader's {read} has another name than the writer's {written}"),
                if writer.name().contains('.') || !reader.name().contains('.') {
                    format!("keep the name, or give the reader's type the alias \"{}\"", excerpt(writer.name()))
                } else {
                    "keep the name, because no alias can match a type without a namespace".to_owned()
                },
            ),
            Fault::Size { reader, writer } => (
                "FIXED_SIZE_MISMATCH",
                format!("the reader's {read} has the size {reader}, and the writer's has {writer}"),
                "keep the size, or add a field with another name".to_owned(),
            ),
            Fault::Symbols { reader, writer } => (
                "MISSING_ENUM_SYMBOLS",
                format!("the reader's {read} lacks the writer's symbols {}", listed(missing_symbols(reader, writer))),
                "give both the same symbols, or give the reader's enum a \"default\"".to_owned(),
            ),
            Fault::NoDefault(field) => (
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                "the reader has this field without a default, and the writer does not have it".to_owned(),
                match &self.readers[field.of_type].kind {
                    Kind::Union(union) if union.position("null", self.readers).is_some() => {
                        "give the reader's field \"default\": null, because a type that allows null is no default"
                    }
                    _ => "give the reader's field a \"default\", or an alias if it was renamed",
                }
                .to_owned(),
            ),
        };
        Incompatibility::new(path, rule, cause, remedy)
    }
}

fn is_promoted(reader: &Kind, writer: &Kind) -> bool {
    matches!(
        (reader, writer),
        (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::Bytes, Kind::String)
            | (Kind::String, Kind::Bytes)
    )
}

fn missing_symbols<'a>(reader: &'a Enum, writer: &'a Enum) -> impl Iterator<Item = &'a str> {
    writer.symbols.iter().map(|symbol| &**symbol).filter(|symbol| reader.position(symbol).is_none())
}

fn extend(path: &mut String, part: &Part<'_>) {
    match part {
        Part::Field(name) => {
            path.push_str(if path.is_empty() { "" } else { "." });
            path.push_str(&excerpt(name));
        }
        Part::Items => path.push_str("[]"),
        Part::Branch => {}
    }
}
