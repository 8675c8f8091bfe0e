//! Compares one value of a record with the text of a condition.

use super::fields;
use super::number::Number;
use crate::java_types::Typed;
use crate::values;
use std::borrow::Cow;
use std::cmp::Ordering;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

/// A key, a value, a header or a field.
pub(super) enum Value<'a> {
    /// A key, a value or a header that is null.
    Null,
    /// They may be text.
    Bytes(&'a [u8]),
    Text(Cow<'a, str>),
    /// A string of Avro or Protobuf. It may be a timestamp, whose spelling the decoder has chosen.
    Decoded(Cow<'a, str>),
    Number(&'a str),
    /// The JSON of `true`, `false`, `null`, an array or an object.
    Other(&'a [u8]),
}

impl<'a> Value<'a> {
    pub fn of_json(json: &'a [u8], is_decoded: bool) -> Self {
        let value = match json {
            [b'"', ..] if is_decoded => fields::string(json).map(Self::Decoded),
            [b'"', ..] => fields::string(json).map(Self::Text),
            [b'-' | b'0'..=b'9', ..] => str::from_utf8(json).ok().map(Self::Number),
            [b'[' | b'{', ..] | b"true" | b"false" | b"null" => Some(Self::Other(json)),
            _ => None,
        };
        value.unwrap_or(Self::Bytes(json))
    }

    pub(crate) fn of_typed(typed: &'a Typed) -> Self {
        if typed.is_number { Self::Number(&typed.text) } else { Self::Text(Cow::Borrowed(&typed.text)) }
    }

    /// The text of a string, or of bytes that are not binary.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) | Self::Decoded(text) => Some(text),
            Self::Bytes(bytes) => {
                let is_binary = |it: char| it.is_control() && !"\n\r\t".contains(it);
                str::from_utf8(bytes).ok().filter(|text| !text.contains(is_binary))
            }
            Self::Null | Self::Number(_) | Self::Other(_) => None,
        }
    }
}

pub(super) struct Comparison {
    operator: Operator,
    /// As it was written.
    pub literal: String,
    /// The text between the quotes, if it has quotes.
    unquoted: Option<String>,
    /// The time, if the text is one.
    time: Option<OffsetDateTime>,
    /// The text would be a time if it had a zone.
    lacks_zone: bool,
}

impl Comparison {
    pub fn new(operator: Operator, literal: String) -> Self {
        let unquoted = unquoted(&literal);
        let wanted = unquoted.as_deref().unwrap_or(&literal);
        let lacks_zone = time(&format!("{wanted}Z")).is_some();
        let time = time(wanted);
        Self { operator, literal, unquoted, time, lacks_zone }
    }

    pub(crate) fn is_met_by(&self, value: &Value<'_>) -> bool {
        match self.operator {
            Operator::Equal => self.equals(value),
            Operator::NotEqual => !self.equals(value),
            Operator::Less => self.order(value).is_some_and(Ordering::is_lt),
            Operator::AtMost => self.order(value).is_some_and(Ordering::is_le),
            Operator::Greater => self.order(value).is_some_and(Ordering::is_gt),
            Operator::AtLeast => self.order(value).is_some_and(Ordering::is_ge),
        }
    }

    /// Whether a value of this kind can meet the condition. No number equals `abc`, for example.
    pub fn suits(&self, value: &Value<'_>) -> bool {
        if self.is_met_by(value) {
            return true;
        }
        match self.operator {
            Operator::Equal => self.has_the_kind_of(value),
            Operator::NotEqual => true,
            _ => self.order(value).is_some(),
        }
    }

    fn wanted(&self) -> &str {
        self.unquoted.as_deref().unwrap_or(&self.literal)
    }

    /// A number in quotes is a text for strings.
    fn wants_number(&self) -> bool {
        Number::parse(&self.literal).is_some()
    }

    fn has_the_kind_of(&self, value: &Value<'_>) -> bool {
        match value {
            Value::Number(_) => Number::parse(self.wanted()).is_some(),
            Value::Other(b"true" | b"false") => matches!(self.wanted(), "true" | "false"),
            Value::Other(json @ [b'[' | b'{', ..]) => json.first() == self.wanted().as_bytes().first(),
            // Digits with leading zeros are of the same kind as a number.
            _ if self.wants_number() => value.text().is_some_and(|text| text.parse::<f64>().is_ok()),
            _ => value.text().is_some(),
        }
    }

    fn equals(&self, value: &Value<'_>) -> bool {
        let is_wanted = |bytes: &[u8]| bytes == self.literal.as_bytes() || bytes == self.wanted().as_bytes();
        match value {
            Value::Null => false,
            Value::Bytes(bytes) | Value::Other(bytes) => is_wanted(bytes),
            Value::Text(text) => is_wanted(text.as_bytes()),
            Value::Decoded(text) => is_wanted(text.as_bytes()) || (self.time.is_some() && time(text) == self.time),
            Value::Number(number) => is_wanted(number.as_bytes()) || self.order(value) == Some(Ordering::Equal),
        }
    }

    /// `None` if the value and the text have no order.
    fn order(&self, value: &Value<'_>) -> Option<Ordering> {
        let wanted = self.wanted();
        if let Value::Number(number) = value {
            return order_of_numbers(number, wanted);
        }
        let text = value.text()?;
        if self.wants_number() {
            return order_of_numbers(text, wanted);
        }
        if let Some(wanted) = self.time
            && let Some(time) = time(text)
        {
            return Some(time.cmp(&wanted));
        }
        if self.lacks_zone && time(text).is_some() {
            return None;
        }
        // Protobuf's durations are seconds, like 1.5s.
        let seconds = text.strip_suffix('s').zip(wanted.strip_suffix('s'));
        let by_seconds = seconds.and_then(|(one, other)| order_of_numbers(one, other));
        Some(by_seconds.unwrap_or_else(|| text.cmp(wanted)))
    }
}

fn order_of_numbers(one: &str, other: &str) -> Option<Ordering> {
    Some(Number::parse_with_infinity(one)?.compare(&Number::parse_with_infinity(other)?))
}

/// Accepts the same spellings of a date with a time and a zone as the options of commands.
fn time(text: &str) -> Option<OffsetDateTime> {
    let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
    parse(text).or_else(|| parse(&values::in_full(text)?))
}

/// The text between double or single quotes. A valid string of JSON may have escapes.
pub(super) fn unquoted(literal: &str) -> Option<String> {
    let between = |quote: char| literal.strip_prefix(quote)?.strip_suffix(quote);
    let inner = between('"').or_else(|| between('\''))?;
    Some(serde_json::from_str(literal).unwrap_or_else(|_| inner.to_owned()))
}
