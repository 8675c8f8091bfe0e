//! Keeps deleted topics and removed records, restores them, and erases them ([`crate::metadata::undo`]).
//!
//! - [`topics`]: deleted topics.
//! - [`retention`]: records that a lower retention has removed.

mod retention;
mod topics;

pub use retention::{soft_delete_removed_records, store_retention};
pub use topics::{SOFT_DELETED_CONFIG_BYTES_MAX, SOFT_DELETED_PARTITIONS_MAX, soft_delete_topics};

use super::draft::Draft;
use super::{AlterConfigError, Decision};
use crate::metadata::image::{Image, Topic};
use crate::metadata::records::{Record, TopicDeletedRecord};
use crate::metadata::undo::{Command, Undo};
use crate::time::Timestamp;
use crate::words;

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UndoError {
    #[error(
        "There is no soft-deleted data of topic '{0}' with this id. `chronik topic list --deleted` shows what can be restored."
    )]
    NotRestorable(String),
    #[error(
        "Another topic has the name '{0}' now, perhaps because a client has created it automatically. With --replace it is \
         deleted, and can be restored in turn."
    )]
    NameTaken(String),
    #[error("The schema registry has a topic with the name '{0}' now, which cannot be replaced.")]
    NameOfRegistry(String),
    #[error(
        "A mirrored topic has the name '{0}' now, and its switch or return is not complete. Complete or cancel it first; \
         `chronik mirror status` says how."
    )]
    NameOfMirror(String),
    #[error("Topic '{name}' collides with the existing topic '{existing}'. Delete that one first.")]
    Collides { name: String, existing: String },
    #[error("{0}")]
    TooManyPartitions(String),
    #[error(
        "{partitions} no running replica that is known to have all records. {remedy} With --allow-loss the topic is restored \
         now, with the records of the running replicas."
    )]
    WouldLose { partitions: String, remedy: String },
    #[error(
        "All nodes that had partition {0} have left the cluster. The topic can be restored if one of them returns."
    )]
    NoReplicas(i32),
    #[error("The former retention cannot be set: {0}")]
    Config(#[from] AlterConfigError),
    #[error("The topic that has the name now cannot be replaced. {0}")]
    Guarded(super::DeleteTopicError),
}

impl UndoError {
    /// A single broker lacks the logs of these partitions.
    pub fn without_logs(partitions: &[String]) -> Self {
        let remedy = "The logs are missing, or their disk is offline or was given up. If `chronik disk list` shows an offline disk, \
                      put it back, and repeat the command.";
        Self::WouldLose { partitions: words::have(partitions), remedy: remedy.to_owned() }
    }
}

/// Carries out commands, each for the topic with this name. Returns their results in order.
pub fn undo(image: &Image, commands: &[(String, Command)], now: Timestamp) -> Decision<Vec<Result<(), UndoError>>> {
    let mut draft = Draft::new(image);
    let mut reply = Vec::with_capacity(commands.len());
    for (name, command) in commands {
        let records = decide(draft.image(), name, command, now);
        reply.push(records.map(|records| records.into_iter().for_each(|record| draft.push(record))));
    }
    draft.decide(reply)
}

/// A command may be repeated, so one whose result holds already succeeds.
fn decide(image: &Image, name: &str, command: &Command, now: Timestamp) -> Result<Vec<Record>, UndoError> {
    // The client's rights were checked for the name.
    let topic = image.existing_or_soft_deleted(command.topic()).filter(|topic| *topic.name == *name);
    let deleted = topic.filter(|topic| topic.undo.deleted.is_some());
    let lowered = topic.filter(|_| deleted.is_none()).and_then(|topic| Some((topic, topic.undo.lowered?)));
    let not_restorable = || UndoError::NotRestorable(name.to_owned());
    match command {
        Command::Restore(_, how) => match deleted {
            Some(topic) => topics::restore(image, topic, *how, now),
            None => topic.map(|_| Vec::new()).ok_or_else(not_restorable),
        },
        Command::RestoreRecords(_) => {
            let (topic, lowered) = lowered.ok_or_else(not_restorable)?;
            retention::restore(image, topic, lowered)
        }
        Command::Erase(_) => Ok(deleted.map(|topic| erase(topic)).into_iter().collect()),
        Command::EraseRecords(_) => Ok(lowered.map(|(topic, _)| erase(topic)).into_iter().collect()),
        Command::Hide(_, hidden) => {
            Ok(lowered.and_then(|(topic, _)| retention::hide(topic, hidden)).into_iter().collect())
        }
        Command::StoreOutcomes(_, at, outcomes) => {
            let topic = deleted.filter(|topic| topic.undo.deleted == Some(*at));
            Ok(topic.and_then(|topic| topics::store_outcomes(topic, outcomes)).into_iter().collect())
        }
    }
}

/// The record that makes a topic's deletion final, or else its lower retention. The leaders then delete the hidden records.
fn erase(topic: &Topic) -> Record {
    match topic.undo.deleted {
        Some(_) => Record::TopicDeleted(TopicDeletedRecord { topic_id: topic.id.0.to_vec() }),
        None => Undo { lowered: None, ..Undo::clone(&topic.undo) }.to_record(topic.id),
    }
}

/// Erases the soft-deleted data whose time has passed. Replies with the names of the topics.
pub fn erase_expired(image: &Image, now: Timestamp) -> Decision<Vec<String>> {
    let expired = image.restorable().filter(|restorable| restorable.until() <= now).take(SOFT_DELETED_PARTITIONS_MAX);
    let (records, names) =
        expired.map(|restorable| (erase(restorable.topic), restorable.topic.name.to_string())).unzip();
    Decision::new(records, names)
}

/// Whether this topic's data is soft-deleted. Coordinators could not use an earlier state of their topics.
fn has_undo(topic: &Topic) -> bool {
    topic.config.undo_ms > 0 && !topic.internal && !topic.is_being_restored()
}
