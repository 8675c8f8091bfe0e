//! The schemas that copied records name. A registry does not list the subjects that a login may not describe, so a comparison
//! of both lists cannot find that these are missing.

use crate::schema::registry::Registry;
use chronik_admin::failure::Failure;
use chronik_admin::schema::named::NamedSchemas;
use chronik_admin::schema::registry::failure;
use chronik_wire::schemas::decoder::Part;
use chronik_wire::schemas::{Request, Source};
use std::collections::BTreeMap;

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
