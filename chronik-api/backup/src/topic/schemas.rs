//! Compares the schemas that restored records name with those that the cluster has under the same ids.
//!
//! Only ids that the backup's registry knows are compared. Others belong to another registry, or the bytes are no id.

use crate::reading::Backup;
use crate::{BackupError, some_of};
use chronik_admin::schema::named::NamedSchemas;
use chronik_client::Client;
use chronik_core::coordinator::snapshot;
use chronik_core::metadata::Topic;
use chronik_core::schemas::{Content, Coordinator, Hash, Limits};
use chronik_wire::printable;
use chronik_wire::schemas::decoder::{Part, SchemaId};
use chronik_wire::schemas::{Answer, Request, Source, code, subject};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The ids that consumers cannot use as before. One of another context than the default is like "7 in .team".
#[derive(Debug, Default)]
pub struct Compared {
    pub missing: Vec<String>,
    pub differing: Vec<String>,
    /// Why some ids were not compared.
    pub failure: Option<String>,
}

impl Compared {
    /// One sentence for each kind of finding.
    pub fn findings(&self) -> Vec<String> {
        let kinds = [
            (&self.missing, "that this cluster's registry lacks"),
            (&self.differing, "that have other schemas in this cluster's registry"),
        ];
        let of_ids = kinds.into_iter().filter(|(ids, _)| !ids.is_empty());
        let of_ids = of_ids.map(|(ids, what)| format!("the records name schema ids {what}: {}", some_of(ids, ", ")));
        let failure = self.failure.as_deref().map(printable);
        let failure = failure.map(|why| format!("the schemas of the records were not compared with those here: {why}"));
        of_ids.chain(failure).collect()
    }

    /// Fails unless consumers get the same schemas as from the backup's cluster.
    pub(super) fn check(&self) -> Result<(), BackupError> {
        let findings = self.findings();
        if findings.is_empty() {
            return Ok(());
        }
        let remedy = if self.missing.is_empty() && self.differing.is_empty() {
            "Wait until the registry answers."
        } else if self.differing.is_empty() {
            "Consumers could not decode these records. Restore the backup to a broker on other ports, and copy its schemas with \
             `chronik schema import --from URL`."
        } else {
            "Consumers would decode these records wrongly. Restore the backup to a broker on other ports, copy its schemas with \
             `chronik schema import --from URL --context NAME`, and let the consumers use that context."
        };
        Err(BackupError::Refused(format!(
            "{}.\n  {remedy} If the consumers use another registry or context, or no schemas, add --allow-schema-mismatch.",
            findings.join(".\n  ")
        )))
    }
}

/// The schema registry of a backup.
pub struct Registry(Coordinator<()>);

impl Registry {
    /// `None` if the cluster had none.
    pub fn of(backup: &Backup) -> Result<Option<Self>, BackupError> {
        let found = backup.manifest.logs.iter().find(|log| Some(log.id()) == backup.image.schemas_log());
        let empty = || Coordinator::new(snapshot::Settings::default(), Limits::default());
        found.map(|log| backup.replayed(log, empty()).map(Self)).transpose()
    }

    /// The schema that a record of this topic means by an id, with its context.
    fn find<'a>(&'a self, topic: &'a Topic, id: SchemaId) -> Option<(&'a str, &'a Arc<Content>)> {
        let state = self.0.state();
        let number = match id {
            SchemaId::Number(number) => number,
            SchemaId::Guid(guid) => {
                let (context, _, content) = state.with_guid(Hash::of_bytes(*guid.as_bytes())).next()?;
                return Some((context, content));
            }
        };
        let own = topic.config.schemas.as_ref().map(|rules| rules.context.as_str());
        let subjects = [Part::Value, Part::Key].map(|part| part.subject(&topic.name));
        if own.is_none()
            && subjects.iter().all(|subject| state.version_with_id(subject, number).is_none())
            && let Some(found) = subjects.iter().find_map(|subject| state.namesakes_with_id(subject, number).pop())
        {
            return Some(found);
        }
        let context = own.unwrap_or_default();
        Some((context, state.schema(context, number).ok()?))
    }

    pub fn compare(&self, client: &mut Client, topic: &Topic, named: &NamedSchemas) -> Compared {
        let mut compared = Compared::default();
        for id in named.ids() {
            let Some((context, content)) = self.find(topic, id) else { continue };
            let name = if context.is_empty() { id.to_string() } else { format!("{id} in .{context}") };
            let request = Request::resolve(&subject::join(context, &Part::Value.subject(&topic.name)), id, true);
            match Source::ask(client, &request) {
                Ok(Answer::Resolved(here)) => {
                    let needed = self.0.state().sources(context, &content.references).unwrap_or_default();
                    let needed = BTreeSet::from_iter(needed.into_iter().map(|(name, it)| (name, it.text.clone())));
                    let has_them = BTreeSet::from_iter(here.references.unwrap_or_default()) == needed;
                    if here.schema.schema != content.text || !has_them {
                        compared.differing.push(name);
                    }
                }
                Err(why) if why.status() == 404 || why.error_code == code::OFF => compared.missing.push(name),
                other => {
                    let why = other.err().map_or("the registry's answer does not fit".into(), |why| why.message);
                    compared.failure = Some(why);
                    break;
                }
            }
        }
        compared
    }
}
