//! The parameters that a typed request does not have. This node applies them to the answer, or refuses them. So they do not depend
//! on the release of the registry's leader.

use super::query::Query;
use chronik_wire::schemas::{Answer, Error, Page, Request, Schema, subject};

/// The code of a parameter or a field that this registry cannot fulfil.
pub const UNSUPPORTED: u32 = 422;

#[derive(Default)]
pub struct Options {
    /// `contextPrefix` with its dot, and the page of the contexts that have it.
    contexts: Option<(String, Page)>,
    /// `referenceFormat=qualified`.
    qualifies_references: bool,
    /// `format`, in lower case.
    format: String,
}

fn unsupported(name: &str, value: &str, remedy: &str) -> Error {
    Error::new(UNSUPPORTED, format!("This registry does not support the parameter {name}={value:.80}. {remedy}"))
}

impl Options {
    /// If a list is filtered here, its request then asks for all of it.
    pub fn of(query: &Query<'_>, request: &mut Request) -> Result<Self, Error> {
        use Request::*;
        let given = |name| query.get(name).filter(|value| !value.is_empty());
        let refuse = |name, remedy| given(name).map_or(Ok(()), |value| Err(unsupported(name, value, remedy)));
        let mut options = Self::default();
        match request {
            Contexts { page } => {
                let with_dot = |prefix: &str| format!(".{}", prefix.strip_prefix('.').unwrap_or(prefix));
                options.contexts = given("contextPrefix").map(|prefix| (with_dot(prefix), std::mem::take(page)));
            }
            Schemas { .. } => {
                refuse("ruleType", "Leave it out, and select the schemas by their field ruleSet.")?;
                for name in ["resourceType", "associationType", "lifecycle"] {
                    refuse(name, "It has no associations. Select subjects with subjectPrefix.")?;
                }
            }
            Versions { .. } if query.is("deletedAsNegative") => {
                refuse("deletedAsNegative", "deletedOnly=true lists the soft-deleted versions.")?;
            }
            DeleteMode { subject } if query.is("recursive") && subject::split(subject).1.is_empty() => {
                refuse("recursive", "Leave it out, and delete the mode of each subject with DELETE /mode/SUBJECT.")?;
            }
            Register { .. } | Find { .. } | Version { .. } | WithMetadata { .. } | ById { .. } | ByGuid { .. } => {
                refuse("findTags", "Read the tags in the text and in the metadata of the schema.")?;
                options.format = given("format").unwrap_or_default().to_ascii_lowercase();
                if !matches!(&*options.format, "" | "default" | "serialized" | "resolved" | "ignore_extensions") {
                    refuse("format", "Use serialized, or leave it out.")?;
                }
                match given("referenceFormat").map(str::to_ascii_lowercase).as_deref() {
                    None | Some("default") => {}
                    Some("qualified") if !matches!(request, ByGuid { .. }) => options.qualifies_references = true,
                    Some(_) => refuse("referenceFormat", "Use qualified with an id or a subject, or leave it out.")?,
                }
            }
            _ => {}
        }
        Ok(options)
    }

    /// Refuses a `format` that could change the text of this schema. Each format applies to one type of schemas.
    pub fn check_format(&self, schema: &Schema) -> Result<(), Error> {
        let remedy = match (&*self.format, schema.schema_type.as_deref().unwrap_or_default()) {
            ("resolved", "" | "AVRO") if !schema.references.is_empty() => "Leave it out, and read each reference.",
            ("ignore_extensions", "PROTOBUF") => "Leave it out: the text then has its extensions.",
            _ => return Ok(()),
        };
        Err(unsupported("format", &self.format, remedy))
    }

    pub fn apply(&self, answer: &mut Answer) {
        match (answer, &self.contexts) {
            (Answer::Names(names), Some((prefix, page))) => {
                let selected = names.drain(..).filter(|name| name.starts_with(prefix));
                *names = selected.skip(page.offset).take(page.limit.unwrap_or(usize::MAX)).collect();
            }
            (Answer::Schema(schema), _) if self.qualifies_references => {
                let owner = schema.subject.clone().unwrap_or_default();
                schema.qualify_references(subject::split(&owner).0);
            }
            _ => {}
        }
    }
}
