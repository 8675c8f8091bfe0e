//! Keeps the records that a lower retention removes, and restores them.

use super::{UndoError, has_undo};
use crate::ids::NodeId;
use crate::metadata::apply::RESOURCE_TOPIC;
use crate::metadata::controller::draft::Draft;
use crate::metadata::controller::{AlterOp, AlterResource, Decision, ResourceAlteration, SuperUsers, alter_configs};
use crate::metadata::features::{RELEASE, RELEASE_0_6};
use crate::metadata::image::{Image, Topic};
use crate::metadata::records::Record;
use crate::metadata::topic_config;
use crate::metadata::undo::{FileRetention, Hidden, Limits, Lowered, StoredRetention, Undo, is_below};
use crate::partition::retention::Retention;
use crate::time::Timestamp;

/// Adds the former limits of the topics whose retention this decision lowers on any node. If it was lowered before, the highest
/// limits count, and the time begins again.
pub fn soft_delete_removed_records<R>(image: &Image, decision: Decision<R>, now: Timestamp) -> Decision<R> {
    let mut draft = Draft::new(image);
    decision.records.into_iter().for_each(|record| draft.push(record));
    let after = draft.image().clone();
    // Nodes mostly have the same defaults.
    let mut defaults =
        Vec::from_iter(image.brokers().keys().map(|node| (image.default_limits(*node), after.default_limits(*node))));
    defaults.dedup();
    let topics = match defaults.iter().any(|(was, is)| was != is) {
        true => {
            // A restore must not delete the records of a deleted topic.
            let soft_deleted = image.soft_deleted_topics().filter(|_| image.feature_level(RELEASE) >= RELEASE_0_6);
            image.topics().chain(soft_deleted).map(|topic| &**topic).collect()
        }
        false => draft.reconfigured(image),
    };
    for was in topics {
        let Some(is) = after.existing_or_soft_deleted(was.id).filter(|is| has_undo(is)) else { continue };
        let on_nodes = defaults.iter().map(|(old, new)| (image.limits_of(was, *old), after.limits_of(is, *new)));
        let changes = on_nodes.chain([(Limits::of(&was.config), Limits::of(&is.config))]);
        let former = changes.filter(|(was, is)| is.remove_more_than(was)).map(|(was, _)| was).reduce(Limits::highest);
        if let Some(former) = former {
            let limits = was.undo.lowered.map_or(former, |earlier| former.highest(earlier.limits));
            draft.push(Undo { lowered: Some(Lowered { at: now, limits }), ..Undo::clone(&is.undo) }.to_record(was.id));
        }
    }
    draft.decide(decision.reply)
}

/// Stores the retention in the file of a registered node. Replies with the number of topics whose retention falls.
pub fn store_retention(image: &Image, node: NodeId, file: FileRetention, now: Timestamp) -> Decision<usize> {
    let before = image.retentions.get(&node);
    if !image.stores_retention() || image.broker(node).is_none() || before.is_some_and(|before| before.file == file) {
        return Decision::new(Vec::new(), 0);
    }
    let former_offsets = image.stored_retention(node).and_then(|was| {
        let earlier = image.former_offsets(&was, now);
        match file.offsets_ms < was.file.offsets_ms {
            true => Some((earlier.map_or(0, |(ms, _)| ms).max(was.file.offsets_ms), now)),
            false => earlier.filter(|(ms, _)| *ms > file.offsets_ms),
        }
    });
    let stored = StoredRetention { file, former_offsets }.to_record(node);
    let Decision { records, .. } = soft_delete_removed_records(image, Decision::new(vec![stored], ()), now);
    let lowered = records.len() - 1;
    Decision::new(records, lowered)
}

/// The record that hides these records, if it changes anything.
pub(super) fn hide(topic: &Topic, hidden: &[(i32, Hidden)]) -> Option<Record> {
    let mut undo = Undo::clone(&topic.undo);
    for (partition, hidden) in hidden {
        if topic.partition(*partition).is_some_and(|state| hidden.epoch <= state.leader_epoch) {
            let state = undo.state.entry(*partition).or_default();
            state.hidden = state.hidden.max(Some(*hidden));
        }
    }
    (undo != *topic.undo).then(|| undo.to_record(topic.id))
}

/// Shows the hidden records, and raises the limits that are below the former ones on any node. They would remove the records again.
pub(super) fn restore(image: &Image, topic: &Topic, former: Lowered) -> Result<Vec<Record>, UndoError> {
    let Limits { retention: Retention { age_ms_max, bytes_max }, policy } = former.limits;
    let defaults = Vec::from_iter(image.brokers().keys().map(|node| image.default_limits(*node)));
    let change = |name: &str, is_lower: &dyn Fn(Limits) -> bool, text: String| {
        let mut present = defaults.iter().map(|it| image.limits_of(topic, *it)).chain([Limits::of(&topic.config)]);
        let is_default = topic_config::definition(name).is_some_and(|def| image.topic_default(def) == text)
            && !defaults.iter().copied().any(is_lower);
        present
            .any(is_lower)
            .then(|| (name.to_owned(), if is_default { AlterOp::Delete } else { AlterOp::Set(Some(text)) }))
    };
    let changes = [
        change(
            "cleanup.policy",
            &|it| it.policy.delete && !policy.delete,
            if policy.compact { "compact" } else { "" }.into(),
        ),
        change(
            "retention.bytes",
            &|it| is_below(it.retention.bytes_max, bytes_max),
            bytes_max.map_or("-1".into(), |it| it.to_string()),
        ),
        change(
            "retention.ms",
            &|it| is_below(it.retention.age_ms_max, age_ms_max),
            age_ms_max.unwrap_or(-1).to_string(),
        ),
    ];
    let alteration = ResourceAlteration {
        resource: AlterResource { kind: RESOURCE_TOPIC as i8, name: topic.name.to_string() },
        configs: changes.into_iter().flatten().collect(),
    };
    let Decision { mut records, reply } = alter_configs(image, &[alteration], SuperUsers::Unchanged);
    reply.into_iter().try_for_each(|(_, outcome)| outcome)?;
    let mut undo = Undo { lowered: None, ..Undo::clone(&topic.undo) };
    undo.state.values_mut().for_each(|state| state.hidden = None);
    records.push(undo.to_record(topic.id));
    Ok(records)
}
