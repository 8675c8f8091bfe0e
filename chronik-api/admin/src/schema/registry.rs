//! Asks a registry for one schema, and converts the registry's errors.

use crate::failure::Failure;
use chronik_wire::schemas::{Answer, Error, Request, Schema, Source, code};

pub fn unfitting_answer() -> Error {
    Error::new(code::INTERNAL, "the registry's answer does not fit the request")
}

/// For a request that is answered with a schema.
pub fn schema_of(source: &mut dyn Source, request: &Request) -> Result<Schema, Error> {
    match source.ask(request)? {
        Answer::Schema(schema) => Ok(schema),
        _ => Err(unfitting_answer()),
    }
}

/// With `deleted`, it may be soft-deleted.
pub fn version_of(source: &mut dyn Source, subject: &str, version: i32, deleted: bool) -> Result<Schema, Error> {
    schema_of(source, &Request::Version { subject: subject.into(), version, deleted, serialized: false })
}

/// `None` if the registry answers that something does not exist.
pub fn found<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(why) if why.status() == 404 => Ok(None),
        answer => answer.map(Some),
    }
}

/// Whether the registry answers that a subject or a version does not exist, or is deleted. A wrong URL has other codes.
pub fn is_gone(why: &Error) -> bool {
    use code::{SUBJECT_NOT_FOUND, SUBJECT_SOFT_DELETED, VERSION_NOT_FOUND, VERSION_SOFT_DELETED};
    matches!(why.error_code, SUBJECT_NOT_FOUND | VERSION_NOT_FOUND | SUBJECT_SOFT_DELETED | VERSION_SOFT_DELETED)
}

/// Converts the errors of the registry, and adds hints. `doing` is like "listing subjects".
pub fn failure(doing: impl Into<String>) -> impl Fn(Error) -> Failure {
    let doing = doing.into();
    move |why| {
        let hint = match why.error_code {
            code::SUBJECT_NOT_FOUND => {
                "\n  `chronik schema list` shows all subjects, `chronik schema register` creates one."
            }
            code::VERSION_NOT_FOUND => "\n  `chronik schema list SUBJECT --deleted` shows all its versions.",
            code::SUBJECT_SOFT_DELETED | code::VERSION_SOFT_DELETED => "\n  --permanent deletes it for good.",
            _ if why.status() == 409 => "\n  `chronik schema configure SUBJECT` shows its compatibility level.",
            _ => "",
        };
        let kind = if why.is_transient() { Failure::Unavailable } else { Failure::Failed };
        kind(format!("{doing}: {why}{hint}"))
    }
}

/// The status for a missing route, and the code that Confluent sends with it.
pub const NO_ROUTE: u32 = 404;
