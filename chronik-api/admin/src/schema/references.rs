//! Follows the references of a schema, for registries that cannot do that in one request.

use chronik_schema::limits::{REFERENCES_MAX, WITH_REFERENCES_BYTES_MAX};
use chronik_wire::schemas::{Error, Reference, Schema, code, subject};
use std::collections::BTreeSet;

/// Loads a version of a subject.
pub(super) type Load<'a> = dyn FnMut(&str, i32) -> Result<Schema, Error> + 'a;

/// The subject of a reference. One without a context is in the context of the subject that refers to it.
pub fn subject_of(reference: &Reference, referring: &str) -> String {
    subject::referenced(subject::split(referring).0, &reference.subject)
}

/// The names and texts of all direct and indirect references of a schema in this subject, dependencies first.
pub fn all(schema: &Schema, subject: &str, load: &mut Load<'_>) -> Result<Vec<(String, String)>, Error> {
    /// A reference is loaded first, and listed after those that it needs.
    enum Step {
        Load(String, Reference),
        List(String, String),
    }
    let loads = |references: &[Reference], subject: &str| -> Vec<Step> {
        references.iter().rev().map(|it| Step::Load(subject_of(it, subject), it.clone())).collect()
    };
    let (mut steps, mut names) = (loads(&schema.references, subject), BTreeSet::new());
    let (mut listed, mut bytes) = (Vec::new(), 0);
    while let Some(step) = steps.pop() {
        match step {
            Step::List(name, text) => listed.push((name, text)),
            Step::Load(subject, Reference { name, version, .. }) if names.insert(name.clone()) => {
                let loaded = load(&subject, version).map_err(|why| {
                    Error::new(why.error_code, format!("it refers to version {version} of {subject}: {why}"))
                })?;
                bytes += loaded.schema.len();
                if names.len() > REFERENCES_MAX || bytes > WITH_REFERENCES_BYTES_MAX {
                    let limits = format!("{REFERENCES_MAX} schemas or {WITH_REFERENCES_BYTES_MAX} bytes");
                    return Err(Error::new(code::TOO_LARGE, format!("it refers to more than {limits}")));
                }
                steps.push(Step::List(name, loaded.schema));
                steps.extend(loads(&loaded.references, &subject));
            }
            Step::Load(..) => {}
        }
    }
    Ok(listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn referring_to(subjects: &[&str]) -> Schema {
        let reference =
            |subject: &&str| Reference { name: subject.to_string(), subject: subject.to_string(), version: 1 };
        Schema { references: subjects.iter().map(reference).collect(), ..Schema::default() }
    }

    #[test]
    fn each_reference_is_listed_once_after_those_that_it_needs() {
        let mut load = |subject: &str, _| {
            let needs: &[&str] = match subject {
                ":.x:a" => &["c", "a"],
                ":.x:b" => &["c", ":.:d"],
                _ => &[],
            };
            Ok(Schema { schema: subject.into(), ..referring_to(needs) })
        };
        let listed = all(&referring_to(&["a", "b"]), ":.x:top", &mut load).expect("all exist");
        assert_eq!(listed.iter().map(|(_, text)| text).collect::<Vec<_>>(), [":.x:c", ":.x:a", "d", ":.x:b"]);
    }

    #[test]
    fn an_endless_chain_is_refused() {
        let mut load = |subject: &str, _| Ok(referring_to(&[&format!("{subject}+")]));
        assert_eq!(all(&referring_to(&["a"]), "", &mut load).map_err(|why| why.error_code), Err(code::TOO_LARGE));
    }
}
