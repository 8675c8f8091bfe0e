//! Why a schema, a record or a change of a schema is refused.

use std::error::Error;
use std::fmt;

use crate::limits::COMPARISON_STEPS_MAX;
use crate::text::excerpt;

/// Why a text is not accepted as a schema. The message names the schema path, the cause and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaError {
    /// The text breaks a rule of its format, or refers to something that is missing.
    Invalid(String),
    /// The schema is beyond one of the [`limits`](crate::limits).
    TooLarge(String),
}

impl fmt::Display for SchemaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Invalid(message) | Self::TooLarge(message)) = self;
        f.write_str(message)
    }
}

impl Error for SchemaError {}

impl SchemaError {
    /// Says that the fault is in the reference with this name.
    pub(crate) fn in_reference(mut self, name: &str) -> Self {
        let (Self::Invalid(message) | Self::TooLarge(message)) = &mut self;
        *message = format!("in the reference \"{}\": {message}", excerpt(name));
        self
    }
}

/// Why a record does not match its schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The path of the field, such as `lines[2].price`. It is empty for the record as a whole.
    pub field: String,
    pub cause: String,
}

impl RecordError {
    /// An error of the current value. Each enclosing value adds its part of the path as the error is returned, so a valid
    /// record builds no path.
    #[cold]
    pub fn new(cause: impl Into<String>) -> Self {
        Self { field: String::new(), cause: cause.into() }
    }

    /// Puts the name of a field, or the key of a map, before the path.
    #[cold]
    #[must_use]
    pub fn in_field(self, name: &str) -> Self {
        self.within(&excerpt(name))
    }

    /// Puts the index of an array's item before the path.
    #[cold]
    #[must_use]
    pub fn in_item(self, index: usize) -> Self {
        self.within(&format!("[{index}]"))
    }

    fn within(mut self, part: &str) -> Self {
        let separator = if self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
        self.field = format!("{part}{separator}{}", self.field);
        self
    }
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.field.is_empty() {
            write!(f, "field {}: ", self.field)?;
        }
        f.write_str(&self.cause)
    }
}

impl Error for RecordError {}

/// One reason why a schema, the reader, cannot read the records of another, the writer. The texts say "reader" and "writer";
/// only the caller knows which of them is the new version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The path of the field. It is empty for the schema as a whole.
    pub field: String,
    /// The name of the rule, such as `TYPE_CHANGED`.
    pub rule: &'static str,
    /// What differs, with the values.
    pub cause: String,
    pub remedy: String,
}

impl Incompatibility {
    pub(crate) fn new(
        field: impl Into<String>,
        rule: &'static str,
        cause: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { field: field.into(), rule, cause: cause.into(), remedy: remedy.into() }
    }

    /// The result of a comparison that has reached its limit of steps or of depth.
    pub(crate) fn too_complex() -> Self {
        Self::new(
            "",
            "TOO_COMPLEX",
            format!("the comparison takes more than {COMPARISON_STEPS_MAX} steps, or follows too many nested types"),
            "use fewer or less deeply nested alternatives, or set the subject's compatibility level to NONE",
        )
    }
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.field.is_empty() {
            write!(f, "field {}: ", self.field)?;
        }
        write!(f, "{} ({}); {}", self.cause, self.rule, self.remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_built_from_the_inside() {
        let error = RecordError::new("is negative").in_field("price").in_item(2).in_item(0).in_field("lines");
        assert_eq!(error.to_string(), "field lines[0][2].price: is negative");
        assert_eq!(RecordError::new("is empty").to_string(), "is empty");
    }
}
