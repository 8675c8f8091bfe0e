//! The steps of `chronik mirror switch --cancel`, `finish` and `failover`. They depend only on what is observed.

use super::{Refusal, SourceTopic};
use crate::ids::{Offset, TopicId};
use crate::metadata::mirror::{MirrorChange, Mirrored};
use crate::partition::mirrored::State;
use std::collections::BTreeMap;

/// The reason of a topic that a failover has stopped.
pub const FAILING_OVER: &str = "a failover has begun. If it does not end, repeat `chronik mirror failover`";

/// The next step of taking a switch back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cancel {
    /// Make these changes here. A switch that is still running can then no longer complete.
    Follow(Vec<MirrorChange>),
    /// Take back the stored changes of all topics at the source. Then make these changes here, which remove them from the lists.
    TakeBack(Vec<MirrorChange>),
    Done,
}

/// The next step of a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailOver {
    /// Make these changes here. No copier can append after them.
    Stop(Vec<MirrorChange>),
    /// Make these changes here. Clients can then write.
    Open(Vec<MirrorChange>),
    /// Ask again with the ends of the stopped topics.
    ReadEnds,
    Done,
}

fn refused(topic: &Mirrored) -> Refusal {
    Refusal::State { topic: topic.name.clone(), state: topic.mirror.state }
}

/// A switch can be taken back until clients may write here.
pub fn cancel(topics: &[Mirrored]) -> Result<Cancel, Refusal> {
    let (mut follow, mut forget) = (Vec::new(), Vec::new());
    for topic in topics {
        match topic.mirror.state {
            State::Switching => follow.push(topic.change_to(State::Following)),
            State::Following | State::Stopped if topic.mirror.source_changes.is_empty() => {}
            state @ (State::Following | State::Stopped) => {
                forget.push(MirrorChange { source_changes: Vec::new(), ..topic.change_to(state) });
            }
            _ => return Err(refused(topic)),
        }
    }
    Ok(match (follow.is_empty(), forget.is_empty()) {
        (false, _) => Cancel::Follow(follow),
        (true, false) => Cancel::TakeBack(forget),
        (true, true) => Cancel::Done,
    })
}

/// The changes that give up the way back. The lock stays, so that a forgotten producer fails instead of losing its records.
pub fn finish(topics: &[Mirrored]) -> Result<Vec<MirrorChange>, Refusal> {
    let unfinished = topics.iter().filter(|topic| !topic.mirror.state.is_final());
    let change = |topic: &Mirrored| match topic.mirror.state {
        State::Switched => Ok(topic.change_to(State::Finished)),
        _ => Err(refused(topic)),
    };
    unfinished.map(change).collect()
}

/// `ends` has the high watermarks of stopped topics, by partition, read after they were described. A topic that it lacks does
/// not keep the others waiting. A switched topic accepts writes already, and keeps its way back.
pub fn fail_over(topics: &[Mirrored], ends: &BTreeMap<TopicId, Vec<Offset>>) -> FailOver {
    let copying = topics.iter().filter(|topic| topic.mirror.state.accepts_copies());
    let stop = |topic: &Mirrored| MirrorChange { reason: FAILING_OVER.into(), ..topic.change_to(State::Stopped) };
    let stops: Vec<MirrorChange> = copying.map(stop).collect();
    if !stops.is_empty() {
        return FailOver::Stop(stops);
    }
    let open = |topic: &Mirrored| {
        let switch_offsets = match topic.mirror.state {
            State::Stopped => ends.get(&topic.id)?.clone(),
            State::Returning | State::EndingReturn => Vec::new(),
            _ => return None,
        };
        Some(MirrorChange { switch_offsets, ..topic.change_to(State::FailedOver) })
    };
    match topics.iter().filter_map(open).collect::<Vec<_>>() {
        changes if !changes.is_empty() => FailOver::Open(changes),
        _ if topics.iter().any(|topic| topic.mirror.state == State::Stopped) => FailOver::ReadEnds,
        _ => FailOver::Done,
    }
}

/// The number of offsets that the source has above the switch offsets of a switched topic.
pub fn written_after_switch(topic: &Mirrored, source: &SourceTopic) -> u64 {
    let switched_at = |partition: usize| topic.mirror.partitions.get(partition)?.switch_offset;
    let ends = source.ends.iter().enumerate();
    ends.map(|(partition, log)| log.end.since(switched_at(partition).unwrap_or_default())).fold(0, u64::saturating_add)
}
