//! Parsing, validation and formatting of configuration values, with Kafka's types.

use crate::metadata::access::parse_super_users;
use crate::metadata::transport_rules::TransportRules;
use std::collections::BTreeSet;
use std::fmt;

/// Kafka's types of configurations, with the numbers of DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Boolean = 1,
    String = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
    /// A secret, whose value is never reported.
    Password = 9,
}

/// The additional conditions for a value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Valid {
    Any,
    AtLeast(i64),
    Between(i64, i64),
    /// −1 (the codec's default) or a level in this range.
    Level(i64, i64),
    Fraction,
    OneOf(&'static [&'static str]),
    /// A list of these words; it may be empty.
    Subset(&'static [&'static str]),
    /// `*`, or a list of `partition:broker`.
    ThrottledReplicas,
    /// The name of a storage engine: letters, digits and hyphens.
    EngineName,
    /// A list of node ids.
    NodeIds,
    /// `User:NAME`, separated by semicolons.
    Principals,
    /// See [`crate::metadata::transport_rules`].
    TransportRules,
}

/// A parsed value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Boolean(bool),
    Text(String),
    Number(i64),
    Fraction(f64),
    List(Vec<String>),
}

impl Value {
    /// The number; zero if this is not a number, which the types in the table exclude.
    pub fn as_i64(&self) -> i64 {
        if let Value::Number(number) = self { *number } else { 0 }
    }

    pub fn as_bool(&self) -> bool {
        matches!(self, Value::Boolean(true))
    }

    pub fn as_text(&self) -> &str {
        if let Value::Text(text) = self { text } else { "" }
    }

    pub fn as_list(&self) -> &[String] {
        if let Value::List(list) = self { list } else { &[] }
    }

    pub fn as_f64(&self) -> f64 {
        if let Value::Fraction(number) = self { *number } else { 0.0 }
    }
}

/// Formats the value as Kafka's DescribeConfigs does.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Boolean(value) => value.fmt(f),
            Value::Text(text) => text.fmt(f),
            Value::Number(number) => number.fmt(f),
            Value::Fraction(number) => write_double(f, *number),
            Value::List(items) => items.join(",").fmt(f),
        }
    }
}

/// Formats the number like Java's `Double.toString`.
fn write_double(f: &mut fmt::Formatter<'_>, number: f64) -> fmt::Result {
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return write!(f, "{number:?}");
    }
    let scientific = format!("{number:E}");
    match scientific.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => write!(f, "{digits}.0E{exponent}"),
        _ => f.write_str(&scientific),
    }
}

/// The name is also used for directories and in messages.
const ENGINE_NAME_BYTES_MAX: usize = 64;

/// Whether this is a valid name of a storage engine.
pub fn is_engine_name(text: &str) -> bool {
    text.len() <= ENGINE_NAME_BYTES_MAX
        && text.starts_with(|c: char| c.is_ascii_lowercase())
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

/// The items of a list without duplicates. An empty text has none.
pub fn split_list(text: &str) -> Vec<String> {
    if text.trim().is_empty() {
        return Vec::new();
    }
    let mut seen = BTreeSet::new();
    text.split(',').map(str::trim).filter(|item| seen.insert(*item)).map(str::to_owned).collect()
}

/// The value as DescribeConfigs shows it. A value that this release cannot parse, because a later one has accepted it,
/// is returned unchanged.
pub fn normalised(kind: Kind, text: &str) -> String {
    read(kind, text).map_or_else(|_| text.to_owned(), |value| value.to_string())
}

/// Parses and validates a value. Errors use Kafka's wording.
pub(super) fn parse(kind: Kind, valid: Valid, text: &str) -> Result<Value, String> {
    let value = read(kind, text)?;
    check(valid, &value)?;
    Ok(value)
}

fn read(kind: Kind, text: &str) -> Result<Value, String> {
    let text = text.trim();
    Ok(match kind {
        Kind::Boolean if text.eq_ignore_ascii_case("true") => Value::Boolean(true),
        Kind::Boolean if text.eq_ignore_ascii_case("false") => Value::Boolean(false),
        Kind::Boolean => return Err("Expected value to be either true or false".into()),
        Kind::String | Kind::Password => Value::Text(text.to_owned()),
        Kind::Int => Value::Number(text.parse::<i32>().map_err(|_| "Not a number of type INT")?.into()),
        Kind::Long => Value::Number(text.parse::<i64>().map_err(|_| "Not a number of type LONG")?),
        Kind::Double => match text.parse::<f64>() {
            Ok(number) if number.is_finite() => Value::Fraction(number),
            _ => return Err("Not a number of type DOUBLE".into()),
        },
        Kind::List => Value::List(split_list(text)),
    })
}

fn check(valid: Valid, value: &Value) -> Result<(), String> {
    match (valid, value) {
        (Valid::AtLeast(min), Value::Number(number)) if *number < min => Err(format!("Value must be at least {min}")),
        (Valid::Level(..), Value::Number(-1)) => Ok(()),
        (Valid::Between(min, max) | Valid::Level(min, max), Value::Number(number)) if !(min..=max).contains(number) => {
            Err(format!("Value must be between {min} and {max}"))
        }
        (Valid::Fraction, Value::Fraction(number)) if !(0.0..=1.0).contains(number) => {
            Err("Value must be between 0 and 1".into())
        }
        (Valid::OneOf(names), Value::Text(text)) if !names.contains(&text.as_str()) => {
            Err(format!("String must be one of: {}", names.join(", ")))
        }
        (Valid::Subset(names), Value::List(items)) => match items.iter().find(|item| !names.contains(&item.as_str())) {
            Some(item) => Err(format!("'{item}' is not one of: {}", names.join(", "))),
            None => Ok(()),
        },
        (Valid::EngineName, Value::Text(text)) if !is_engine_name(text) => Err(format!(
            "Not an engine's name: at most {ENGINE_NAME_BYTES_MAX} small letters, digits and hyphens, a letter first"
        )),
        (Valid::TransportRules, Value::Text(text)) => TransportRules::parse(text).map(drop),
        (Valid::Principals, Value::Text(text)) => {
            let wrong = parse_super_users(text).find_map(Result::err);
            wrong.map_or(Ok(()), |why| Err(format!("{why}; several are separated by semicolons")))
        }
        (Valid::NodeIds, Value::List(items)) => {
            // Lists are edited as text, so each id has one spelling.
            let is_id = |item: &String| item.parse::<i32>().is_ok_and(|id| id >= 0 && id.to_string() == *item);
            if items.iter().all(is_id) { Ok(()) } else { Err("must be a list of node ids, such as 3,4".into()) }
        }
        (Valid::ThrottledReplicas, Value::List(items)) => {
            let is_replica = |item: &String| {
                item.split_once(':').is_some_and(|(partition, broker)| {
                    partition.parse::<u32>().is_ok() && broker.parse::<u32>().is_ok()
                })
            };
            if items.len() == 1 && items[0] == "*" || items.iter().all(is_replica) {
                Ok(())
            } else {
                Err("must be '*' or a list of [partition]:[broker],…".into())
            }
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_formatted_like_in_kafka() {
        // The answers of Kafka 4.4.
        for (kind, typed, shown) in [
            (Kind::Long, " 3600000 ", "3600000"),
            (Kind::Long, "+5", "5"),
            (Kind::Int, "007", "7"),
            (Kind::Boolean, " TRUE ", "true"),
            (Kind::String, " gzip", "gzip"),
            (Kind::List, "compact , delete", "compact,delete"),
            (Kind::List, "delete,delete", "delete"),
            (Kind::List, " ", ""),
            (Kind::Double, "1", "1.0"),
            (Kind::Double, ".5", "0.5"),
            (Kind::Double, "0.00001", "1.0E-5"),
            (Kind::Double, "1.25e-4", "1.25E-4"),
            (Kind::Double, "0", "0.0"),
            (Kind::Double, "12345678", "1.2345678E7"),
        ] {
            assert_eq!(normalised(kind, typed), shown, "{typed}");
        }
        assert_eq!(normalised(Kind::Long, "of a later release"), "of a later release");
    }
}
