//! Why a value does not match a schema. Most failures end in an `anyOf` or `not`, so a failure only points to its parts, and
//! its text is written last.

use super::documents::{Step, path_to};
use super::model::{Alternatives, Bound, Counted, Counts, Types};
use super::pattern::Pattern;
use super::steps::Stop;
use crate::RecordError;
use crate::json::{Number, Value};
use crate::limits::CHECK_DEPTH_MAX;
use crate::text::excerpt;

/// The values of an `enum` that a message shows.
const VALUES_SHOWN_MAX: usize = 5;

#[derive(Clone, Copy)]
pub struct Failure<'a> {
    pub value: &'a Value,
    /// How deep the value is in the record.
    pub level: usize,
    pub cause: Cause<'a>,
}

#[derive(Clone, Copy)]
pub enum Cause<'a> {
    Stop(Stop),
    Type(Types),
    NotListed(&'a [(String, Value)]),
    Bound(&'a Bound),
    MultipleOf(&'a Number),
    Count(Counted, &'a Counts, usize),
    Pattern(&'a Pattern),
    Repeated,
    Missing(&'a str),
    /// The first property needs the second.
    MissingDependency(&'a str, &'a str),
    Name(&'a str),
    NoAlternative(&'a Alternatives),
    SeveralAlternatives(usize, usize),
    Not,
}

impl Failure<'_> {
    pub fn stop(&self) -> Option<Stop> {
        if let Cause::Stop(stop) = self.cause { Some(stop) } else { None }
    }

    /// How well the value fitted before it failed. Among alternatives, the failure with the highest rank is reported. A wrong
    /// constant ranks lowest on its level, because such constants usually tell the alternatives apart.
    pub fn rank(&self) -> (usize, u8) {
        match self.cause {
            Cause::NotListed([_]) => (self.level, 0),
            Cause::Type(_) => (self.level, 1),
            Cause::Missing(_) | Cause::MissingDependency(..) => (self.level + 1, 1),
            _ => (self.level, 2),
        }
    }

    pub fn explain(&self, record: &Value) -> RecordError {
        let mut error = RecordError::new(self.text());
        if let Cause::Missing(name) | Cause::MissingDependency(_, name) | Cause::Name(name) = self.cause {
            error = error.in_field(name);
        }
        path_to(record, self.value).into_iter().flatten().fold(error, |error, step| match step {
            Step::Key(key) => error.in_field(key),
            Step::Index(index) => error.in_item(index),
        })
    }

    /// The text has nothing of the value but its type and size, because it goes to logs.
    fn text(&self) -> String {
        match self.cause {
            Cause::Stop(Stop::Steps) => {
                "the check takes too many steps; simplify the schema's alternatives or patterns".into()
            }
            Cause::Stop(Stop::Depth) => {
                format!(
                    "more than {CHECK_DEPTH_MAX} schemas apply within each other; look for a $ref that leads to itself"
                )
            }
            Cause::Stop(Stop::UnknownClass(char)) => format!(
                "a pattern has a class \\p{{…}} that cannot be checked for U+{:04X}; list the characters in the pattern",
                u32::from(char)
            ),
            Cause::Type(Types::NONE) => "the schema allows no value here".into(),
            Cause::Type(Types::INTEGER) if self.value.as_number().is_some() => {
                "expected integer, found a fraction".into()
            }
            Cause::Type(types) => format!("expected {types}, found {}", self.value.kind()),
            Cause::NotListed(values) => {
                let shown = values.iter().take(VALUES_SHOWN_MAX).map(|it| excerpt(&it.1.to_string()).into_owned());
                let more = (values.len() > VALUES_SHOWN_MAX).then(|| "…".to_owned());
                format!("the value is not one of [{}]", shown.chain(more).collect::<Vec<_>>().join(", "))
            }
            Cause::Bound(bound) => format!("the number breaks {} {}", bound.keyword(), excerpt(bound.limit.as_str())),
            Cause::MultipleOf(divisor) => format!("the number is not a multiple of {}", excerpt(divisor.as_str())),
            Cause::Count(counted, counts, found) => {
                let what = match counted {
                    Counted::Length => "the length",
                    Counted::Items => "the number of items",
                    Counted::Properties => "the number of properties",
                    Counted::Contains => "the number of items that match contains",
                };
                let (end, limit) = if found < counts.min { ("min", counts.min) } else { ("max", counts.max) };
                format!("{what} is {found}, and {end}{counted:?} is {limit}")
            }
            Cause::Pattern(pattern) => format!("the string does not match the pattern {}", excerpt(pattern.source())),
            Cause::Repeated => "the item repeats an earlier one, and the schema has uniqueItems".into(),
            Cause::Missing(_) => "the property is required and missing".into(),
            Cause::MissingDependency(cause, _) => {
                format!("the property is missing, and {} requires it", excerpt(cause))
            }
            Cause::Name(_) => "the name does not match propertyNames".into(),
            Cause::NoAlternative(alternatives) => format!(
                "the value is {}, and matches none of the {} branches of {}",
                self.value.kind(),
                alternatives.branches.len(),
                alternatives.keyword()
            ),
            Cause::SeveralAlternatives(first, second) => {
                format!("the value matches the branches {first} and {second} of oneOf, and may match only one")
            }
            Cause::Not => "the value matches the schema in not".into(),
        }
    }
}
