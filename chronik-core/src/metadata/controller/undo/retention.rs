//! Keeps the records that a lower retention removes, and restores them.

use super::{UndoError, has_undo};
use crate::metadata::apply::RESOURCE_TOPIC;
use crate::metadata::controller::draft::Draft;
use crate::metadata::controller::{AlterOp, AlterResource, Decision, ResourceAlteration, SuperUsers, alter_configs};
use crate::metadata::image::{Image, Topic};
use crate::metadata::records::Record;
use crate::metadata::topic_config::{self, TopicConfig};
use crate::metadata::undo::{Hidden, Lowered, Undo};
use crate::partition::retention::Retention;
use crate::time::Timestamp;

/// Whether a limit is below another one. `None` means no limit.
fn is_below<T: Ord>(limit: Option<T>, other: Option<T>) -> bool {
    limit.is_some_and(|limit| other.is_none_or(|other| limit < other))
}

fn higher<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.zip(other).map(|(one, other)| one.max(other))
}

/// Whether this configuration removes records that the former limits keep.
fn removes_more(config: &TopicConfig, former: &Lowered) -> bool {
    let Retention { age_ms_max, bytes_max } = former.limits();
    config.cleanup_policy.delete
        && (is_below(config.retention_ms, age_ms_max) || is_below(config.retention_bytes, bytes_max))
}

/// Adds the former limits of the topics whose retention this decision lowers. If it was lowered before, the highest limits
/// count, and the time begins again.
pub fn keep_removed_records<R>(image: &Image, decision: Decision<R>, now: Timestamp) -> Decision<R> {
    let mut draft = Draft::new(image);
    decision.records.into_iter().for_each(|record| draft.push(record));
    for was in draft.reconfigured(image) {
        let mut former = Lowered { at: now, retention: was.config.retention(), policy: was.config.cleanup_policy };
        let is = draft.image().topic_by_id(was.id);
        if !is.is_some_and(|is| removes_more(&is.config, &former) && has_undo(image, is)) {
            continue;
        }
        if let Some(earlier) = was.undo.lowered {
            former.retention.age_ms_max = higher(former.retention.age_ms_max, earlier.retention.age_ms_max);
            former.retention.bytes_max = higher(former.retention.bytes_max, earlier.retention.bytes_max);
            if !earlier.policy.delete {
                former.policy = earlier.policy;
            }
        }
        draft.push(Undo { lowered: Some(former), ..Undo::clone(&was.undo) }.to_record(was.id));
    }
    draft.decide(decision.reply)
}

/// The record that hides these records, if it changes anything.
pub(super) fn hide(topic: &Topic, hidden: &[(i32, Hidden)]) -> Option<Record> {
    let mut undo = Undo::clone(&topic.undo);
    for (partition, hidden) in hidden {
        if topic.partition(*partition).is_some_and(|state| hidden.epoch <= state.leader_epoch) {
            let marks = undo.marks.entry(*partition).or_default();
            marks.hidden = marks.hidden.max(Some(*hidden));
        }
    }
    (undo != *topic.undo).then(|| undo.to_record(topic.id))
}

/// Shows the hidden records, and raises the limits that are below the former ones. They would remove the records again.
pub(super) fn restore(image: &Image, topic: &Topic, former: Lowered) -> Result<Vec<Record>, UndoError> {
    let (config, Retention { age_ms_max, bytes_max }) = (&topic.config, former.retention);
    let policy = if former.policy.compact { "compact" } else { "" };
    let changes = [
        ("cleanup.policy", config.cleanup_policy.delete && !former.policy.delete, policy.to_owned()),
        (
            "retention.bytes",
            is_below(config.retention_bytes, bytes_max),
            bytes_max.map_or("-1".into(), |it| it.to_string()),
        ),
        ("retention.ms", is_below(config.retention_ms, age_ms_max), age_ms_max.unwrap_or(-1).to_string()),
    ];
    let change = |(name, _, text): (&str, bool, String)| {
        let is_default = topic_config::definition(name).is_some_and(|def| image.topic_default(def) == text);
        (name.to_owned(), if is_default { AlterOp::Delete } else { AlterOp::Set(Some(text)) })
    };
    let alteration = ResourceAlteration {
        resource: AlterResource { kind: RESOURCE_TOPIC as i8, name: topic.name.to_string() },
        configs: changes.into_iter().filter(|(_, is_lower, _)| *is_lower).map(change).collect(),
    };
    let Decision { mut records, reply } = alter_configs(image, &[alteration], SuperUsers::Unchanged);
    reply.into_iter().try_for_each(|(_, outcome)| outcome)?;
    let mut undo = Undo { lowered: None, ..Undo::clone(&topic.undo) };
    undo.marks.values_mut().for_each(|marks| marks.hidden = None);
    records.push(undo.to_record(topic.id));
    Ok(records)
}
