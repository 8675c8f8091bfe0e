//! Registers a schema, as `chronik schema register` does. Its preview is `chronik schema check`.

use super::{Change, Done, Error, Work};
use crate::page::decoding::Blocking;
use crate::page::schemas::Registry;
use chronik_admin::schema::candidate::{Candidate, Finding};
use chronik_admin::text::or_dash;
use chronik_core::security::Operation;
use chronik_wire::schemas::decoder::Format;
use chronik_wire::schemas::{self, Reference, Schema, code, subject};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

/// The time for all requests of a change. The first schema of a cluster waits for a new topic, and browsers wait for 15 s.
const TIMEOUT: Duration = Duration::from_secs(11);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RegisterSchema {
    subject: String,
    format: String,
    text: String,
    /// The version -1 is the latest.
    #[serde(default)]
    references: Vec<Reference>,
    #[serde(default)]
    normalize: bool,
}

impl RegisterSchema {
    /// `operation` is the right that it needs.
    fn plan(&self, work: &Work, operation: Operation) -> Result<(Candidate, Blocking), Error> {
        let name = subject::checked(&self.subject).map_err(|why| Error::Invalid(why.message))?;
        let registry = Registry::of(&work.broker, work.asker());
        registry.require(operation, name.trim())?;
        let unknown =
            || Error::Invalid(format!("There is no format {:.40}. Choose avro, protobuf or json.", self.format));
        let format = Format::from_name(&self.format).ok_or_else(unknown)?;
        // The registry would take the previous version for an empty text.
        if self.text.trim().is_empty() {
            return Err(Error::Invalid("The schema is empty.".into()));
        }
        let schema = Schema {
            schema: self.text.clone(),
            schema_type: Some(format.name().to_owned()),
            references: self.references.clone(),
            ..Schema::default()
        };
        let mut candidate = Candidate { subject: name, schema, normalize: self.normalize };
        let mut asking = Blocking::within(registry, TIMEOUT);
        candidate.resolve_subject(&mut asking).map_err(refusal)?;
        candidate.pin_references(&mut asking).map_err(|(subject, why)| {
            refusal(schemas::Error::new(
                why.error_code,
                format!("The reference to subject {subject} cannot be used: {why}"),
            ))
        })?;
        Ok((candidate, asking))
    }
}

fn refusal(why: schemas::Error) -> Error {
    match why.error_code {
        code::FORBIDDEN => Error::Denied(why.message),
        code::OUTCOME_UNKNOWN => Error::Unknown(why.message),
        _ if why.is_transient() => Error::Unavailable(why.message),
        _ => Error::Failed(why.message),
    }
}

impl Change for RegisterSchema {
    fn resource(&self) -> (&'static str, String) {
        ("Subject", self.subject.clone())
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let (candidate, mut registry) = self.plan(work, Operation::Describe)?;
        Ok(match candidate.check(&mut registry, None).map_err(refusal)? {
            Finding::Registered(version) => json!({ "result": "registered", "version": version }),
            Finding::NewSubject => json!({ "result": "new_subject" }),
            Finding::Compatible => json!({ "result": "compatible", "compared": candidate.compared(&mut registry) }),
            Finding::Incompatible(reasons) => {
                json!({ "result": "incompatible", "reasons": reasons, "is_refused": true })
            }
            Finding::ReadOnly(why) => json!({ "result": "read_only", "reasons": [why], "is_refused": true }),
            Finding::Invalid(why) => json!({ "result": "invalid", "reasons": [why], "is_refused": true }),
        })
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        let (candidate, mut registry) = self.plan(work, Operation::Write)?;
        let (stored, is_new) = candidate.register(&mut registry).map_err(refusal)?;
        let (version, id, subject) = (or_dash(stored.version), or_dash(stored.id), &candidate.subject);
        let what = if is_new { "was registered" } else { "has this schema already" };
        let done = Done::new(format!("Version {version} of {subject} {what}. Its id is {id}."));
        Ok(done.with_data(json!({ "subject": subject, "version": stored.version, "id": stored.id })))
    }
}
