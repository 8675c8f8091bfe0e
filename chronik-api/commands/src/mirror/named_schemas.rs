//! The schemas that copied records name. A registry does not list the subjects that a login may not describe, so a comparison
//! of both lists cannot find that these are missing.

use crate::output::Failure;
use crate::schema::registry::{Registry, failure};
use chronik_client::schemas::decoder::{Part, SchemaId};
use chronik_client::schemas::{Request, Source};
use chronik_core::batch::Record;
use chronik_schema::framing::Framed;
use std::collections::{BTreeMap, BTreeSet};

/// The ids that are kept for a topic. Each costs a request, and binary records can look like any number of ids.
const IDS_MAX: usize = 1_000;

/// The ids in the records of one topic or partition.
#[derive(Debug, Default)]
pub struct NamedSchemas(BTreeSet<SchemaId>);

impl NamedSchemas {
    pub fn add_record(&mut self, record: &Record<'_>) {
        for (part, bytes) in [(Part::Key, record.key), (Part::Value, record.value)] {
            let Some(bytes) = bytes else { continue };
            let header = record.headers().filter(|header| header.key == part.header().as_bytes()).last();
            if let Ok(framed) = Framed::new(header.and_then(|header| header.value), bytes) {
                self.add(framed.id);
            }
        }
    }

    pub fn add_all(&mut self, other: Self) {
        other.0.into_iter().for_each(|id| self.add(id));
    }

    pub fn ids(&self) -> impl Iterator<Item = SchemaId> {
        self.0.iter().copied()
    }

    /// Registries count from 1, so the lowest numbers are the likeliest to be ids.
    fn add(&mut self, id: SchemaId) {
        if !matches!(id, SchemaId::Number(..=0)) && self.0.insert(id) && self.0.len() > IDS_MAX {
            self.0.pop_last();
        }
    }
}

/// The schemas that the source's registry refuses to show, each like "7 in topic orders".
pub(super) fn hidden(source: &mut Registry, by_topic: &BTreeMap<String, NamedSchemas>) -> Result<Vec<String>, Failure> {
    let mut hidden = Vec::new();
    for (topic, ids) in by_topic {
        for id in &ids.0 {
            match source.ask(&Request::resolve(&Part::Value.subject(topic), *id, false)) {
                Err(why) if why.status() == 403 => hidden.push(format!("{id} in topic {topic}")),
                Err(why) if why.is_transient() => return Err(failure("looking up the schemas of the records")(why)),
                // The comparison of the lists has covered it, or the bytes are no id.
                _ => {}
            }
        }
    }
    Ok(hidden)
}
