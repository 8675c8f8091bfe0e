//! What the commands share: changes of the states of topics, and the words for their refusals.

use super::plan;
use chronik_admin::failure::Failure;
use chronik_admin::text::counted;
use chronik_client::Client;
use chronik_core::metadata::mirror::{MirrorChange, Mirrored};
use chronik_core::mirror::lock::NoLock;
use chronik_core::mirror::switching::Refusal;
use chronik_core::partition::mirrored::State;
use chronik_wire::operations::mirrors::CHANGED_MEANWHILE;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A message names this many topics or groups.
const NAMES_MAX: usize = 10;

/// Describes the same topics again. Fails if one was deleted.
pub(super) fn again(target: &mut Client, topics: &[Mirrored]) -> Result<Vec<Mirrored>, Failure> {
    let mut all: BTreeMap<_, _> = target.describe_mirrors()?.into_iter().map(|topic| (topic.id, topic)).collect();
    let deleted = |topic: &Mirrored| Failure::failed(format!("topic {} was deleted meanwhile", topic.name));
    topics.iter().map(|topic| all.remove(&topic.id).ok_or_else(|| deleted(topic))).collect()
}

/// Makes all changes, or returns false if a topic has changed since it was described.
pub(super) fn change(target: &mut Client, changes: Vec<MirrorChange>) -> Result<bool, Failure> {
    match target.change_mirrors(changes) {
        Err(why) if why.code() == Some(CHANGED_MEANWHILE) => Ok(false),
        changed => Ok(changed.map(|_| true)?),
    }
}

/// The first names of a list.
pub(super) fn listed(names: &[impl AsRef<str>]) -> String {
    let first = names.iter().take(NAMES_MAX).map(AsRef::as_ref).collect::<Vec<_>>().join(", ");
    if names.len() > NAMES_MAX { format!("{first} and {} more", names.len() - NAMES_MAX) } else { first }
}

/// Like "topic orders", or "2 topics (orders, payments)".
pub(super) fn named(noun: &str, names: &[impl AsRef<str>]) -> String {
    match names {
        [only] => format!("{noun} {}", only.as_ref()),
        _ => format!("{} ({})", counted(names.len(), noun), listed(names)),
    }
}

pub(super) fn offsets(count: u64) -> String {
    counted(usize::try_from(count).unwrap_or(usize::MAX), "offset")
}

pub(super) fn to_json(topic: &Mirrored) -> Value {
    let mirror = &topic.mirror;
    let offsets: Option<Vec<i64>> = mirror.partitions.iter().map(|it| Some(it.switch_offset?.0)).collect();
    let changes =
        mirror.source_changes.iter().map(|change| plan::describe(&(topic.name.clone(), change.clone()), false));
    let changes: Vec<String> = changes.collect();
    json!({ "topic": topic.name, "state": mirror.state.name(), "switch_offsets": offsets, "source_changes": changes })
}

/// What applies to a topic in this state.
fn advice(state: State) -> &'static str {
    match state {
        State::Following => {
            "`chronik mirror switch` moves its writes here, or `chronik mirror failover` if the source is lost"
        }
        State::Stopped => "`chronik mirror status` says why, and `chronik mirror resume` lets it follow again",
        State::Switching => "Repeat `chronik mirror switch`, or take it back with --cancel",
        State::Switched => "Clients write to it here. `chronik mirror return` moves it back to the source",
        State::Returning | State::EndingReturn => "Repeat `chronik mirror return`, or take it back with --cancel",
        State::FailedOver | State::Finished | State::Restored => "Clients write to it here, and it never follows again",
    }
}

pub(super) const STOP_MEMBERS: &str = "Stop their consumers, or name a group that may stay there with --ignore-group. A member \
    that was killed, and one of Kafka Streams, counts until its session expires, by default after 45 s";

/// `what` is like "switch".
pub(super) fn refused(what: &str, refusal: Refusal) -> Failure {
    let copy_again = "The records here may be the last copy, and `chronik mirror failover` keeps them. Only if they are not \
        needed, cancel a switch that has begun, and delete the topic here to copy it again";
    Failure::failed(match refusal {
        Refusal::State { topic, state } => {
            format!("cannot {what} topic {topic}: its state is {state}\n  {}.", advice(state))
        }
        Refusal::ChangesRemain { topic } => format!(
            "cannot {what} topic {topic}: an earlier command has not taken back its changes at the source\n  Run `chronik mirror \
             switch {topic} --cancel` first."
        ),
        Refusal::OtherCluster { topic, expected } => {
            format!(
                "cannot {what} topic {topic}: another cluster answers in place of its source, cluster {expected}\n  Check --from."
            )
        }
        Refusal::OtherTopic { topic } => {
            format!(
                "cannot {what} topic {topic}: the source has deleted it, and may have created it again\n  {copy_again}."
            )
        }
        Refusal::Truncated { topic, partition, here, source } => format!(
            "cannot {what} topic {topic}: the source has lost records. Partition {partition} ends at offset {source} there, and at \
             {here} here\n  {copy_again}."
        ),
        Refusal::NoLock { topic, why } => {
            let remedy = match why {
                NoLock::NoAuthorizer => "Stop all its producers, and add --producers-are-stopped",
                NoLock::Forbidden => {
                    "Allow the user ALTER on the cluster. Or stop all producers of the topic, and add --producers-are-stopped"
                }
                NoLock::UnknownDefault => {
                    "Give the value from its brokers' configuration with --allow-everyone true or false. A wrong `true` opens the \
                     topic to everyone"
                }
            };
            format!("cannot lock topic {topic} at the source: {why}\n  {remedy}.")
        }
        Refusal::Lag(lag) => format!(
            "cannot {what} yet: the copy is {} behind, and writes would pause until it has caught up\n  Let `chronik mirror run` \
             catch up, or raise --max-lag.",
            offsets(lag)
        ),
        Refusal::Members(groups) => {
            format!("cannot {what} yet: the source has members of {}\n  {STOP_MEMBERS}.", named("group", &groups))
        }
    })
}
