//! The logical types that have a readable form in JSON. As Avro demands, an unknown or invalid one is ignored.

use super::decimal::Decimal;
use super::time::{Form, Time};
use super::types::Kind;
use crate::json::{Object, Value};

#[derive(Clone, Copy)]
pub enum Logical {
    Decimal(Decimal),
    Time(Time),
    /// In 16 bytes. A UUID in a string is readable as it is.
    Uuid,
}

impl Logical {
    pub fn of(kind: &Kind, object: &Object) -> Option<Self> {
        let time = |form, digits| Some(Self::Time(Time { form, digits }));
        match (kind, object.get("logicalType")?.as_str()?) {
            (Kind::Bytes, "decimal") => Decimal::new(object, None).map(Self::Decimal),
            (Kind::Fixed(size), "decimal") => Decimal::new(object, Some(*size)).map(Self::Decimal),
            (Kind::Fixed(16), "uuid") => Some(Self::Uuid),
            (Kind::Int, "date") => time(Form::Date, 0),
            (Kind::Int, "time-millis") => time(Form::OfDay, 3),
            (Kind::Long, "time-micros") => time(Form::OfDay, 6),
            (Kind::Long, "timestamp-millis") => time(Form::Utc, 3),
            (Kind::Long, "timestamp-micros") => time(Form::Utc, 6),
            (Kind::Long, "timestamp-nanos") => time(Form::Utc, 9),
            (Kind::Long, "local-timestamp-millis") => time(Form::Local, 3),
            (Kind::Long, "local-timestamp-micros") => time(Form::Local, 6),
            (Kind::Long, "local-timestamp-nanos") => time(Form::Local, 9),
            _ => None,
        }
    }
}

/// The kinds of JSON values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl Shape {
    pub const COUNT: usize = 6;

    pub fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(_) => Self::Boolean,
            Value::Number(_) => Self::Number,
            Value::String(_) => Self::String,
            Value::Array(_) => Self::Array,
            Value::Object(_) => Self::Object,
        }
    }

    pub fn of_text(json: &str) -> Self {
        match json.as_bytes().first() {
            Some(b'n') => Self::Null,
            Some(b't' | b'f') => Self::Boolean,
            Some(b'"') => Self::String,
            Some(b'[') => Self::Array,
            Some(b'{') => Self::Object,
            _ => Self::Number,
        }
    }
}

/// The string that stands for a number that JSON does not have.
pub fn not_finite(number: f64) -> Option<&'static str> {
    match number {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => number.is_nan().then_some("NaN"),
    }
}
