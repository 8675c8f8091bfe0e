//! Collects the schema ids that occur in copied records.

use chronik_core::batch::Record;
use chronik_schema::framing::Framed;
use chronik_wire::schemas::decoder::{Part, SchemaId};
use std::collections::BTreeSet;

/// The ids that are kept for a topic. Each costs a request, and binary records can look like any number of ids.
const IDS_MAX: usize = 1_000;

/// The ids in the records of one topic or partition.
#[derive(Debug, Default)]
pub struct NamedSchemas(pub BTreeSet<SchemaId>);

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
