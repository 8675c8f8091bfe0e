//! The topics of a partial backup: names and patterns, in ascending order. No selection stands for the whole cluster.
//!
//! A run drops the topics that it does not select. So the selection of a backup never changes.

use crate::BackupError;
use crate::manifest::Manifest;
use bytes::Bytes;
use chronik_admin::topic::patterns::selects;
use chronik_core::metadata::Image;
use chronik_core::names::is_internal;

/// Whether a backup with this selection is meant to have this topic.
pub fn has(selection: &[String], topic: &str) -> bool {
    selection.is_empty() || selection.iter().any(|pattern| selects(pattern, topic))
}

/// The selection in words.
pub fn described(selection: &[String]) -> String {
    if selection.is_empty() { "the whole cluster".into() } else { format!("only {}", selection.join(", ")) }
}

/// The selection of a run. `known` is that of an earlier or an interrupted one, and `image` has the topics of the cluster.
pub fn chosen(asked: &[String], known: Option<&Manifest>, image: &Image) -> Result<Vec<String>, BackupError> {
    let mut asked = asked.to_vec();
    asked.sort();
    asked.dedup();
    match known.map(|known| &known.selection) {
        Some(known) if asked.is_empty() || asked == *known => Ok(known.clone()),
        Some(known) => Err(BackupError::Refused(format!(
            "this backup has {}, and cannot change to {}: leave out --topic, or name a new location for another backup",
            described(known),
            described(&asked)
        ))),
        None => {
            let has_topic =
                |pattern: &String| image.topics().any(|topic| !topic.internal && selects(pattern, &topic.name));
            match asked.iter().find(|pattern| !has_topic(pattern)) {
                Some(name) if is_internal(name) => Err(BackupError::Refused(format!(
                    "{name} is an internal topic, and cannot be selected. Every backup has the offsets of all groups"
                ))),
                Some(pattern) => Err(BackupError::Refused(format!(
                    "the cluster has no topic {pattern}: check --topic with `chronik topic list`"
                ))),
                None => Ok(asked),
            }
        }
    }
}

/// The part of a cluster's metadata that a backup with this selection has.
pub fn metadata(whole: Bytes, selection: &[String]) -> Result<Bytes, BackupError> {
    if selection.is_empty() {
        return Ok(whole);
    }
    Ok(Image::from_backup(&whole)?.to_partial_backup(|name| has(selection, name)).into())
}
