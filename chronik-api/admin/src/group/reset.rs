//! Plans and commits new offsets of a group.

use crate::failure::Failure;
use crate::offsets::{Found, OffsetSpec};
use crate::plans::{Refusal, Remark, group_in_command};
use crate::rights;
use crate::text::counted;
use chronik_client::offsets::Offsets;
use chronik_client::{Client, ClientError, Topic, groups};
use chronik_core::security::Operation;
use chronik_proto_kafka::ErrorCode;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// Where a group continues in each partition.
#[derive(Clone, Copy, Debug)]
pub enum Position {
    At(OffsetSpec),
    /// This many offsets after the present one.
    Shifted(i64),
}

/// The partitions of a group that are reset. An empty list stands for all.
#[derive(Clone, Copy, Debug)]
pub struct Selection<'a> {
    pub group: &'a str,
    pub topics: &'a [String],
    pub partitions: &'a [i32],
}

/// The change in one partition.
pub struct Reset {
    pub topic: String,
    pub partition: i32,
    pub before: Option<i64>,
    /// The offset that the user has named. The log may lack it.
    pub wanted: Option<i64>,
    pub to: i64,
    pub start: i64,
    pub end: i64,
}

/// The topics among these that the user may not read. A broker would refuse only their offsets, and set the others.
pub fn unreadable<'a>(client: &mut Client, topics: impl Iterator<Item = &'a str>) -> Result<Vec<String>, ClientError> {
    let rights = rights::on_topics(client, &Vec::from_iter(BTreeSet::from_iter(topics)))?;
    Ok(rights.into_iter().filter(|(_, rights)| rights.lacks(Operation::Read)).map(|(topic, _)| topic).collect())
}

/// Warns of offsets that a log lacks. They are no error, since the partitions of a topic have different ends.
pub fn missing_offsets(resets: &[Reset]) -> Vec<Remark> {
    let mut remarks = Vec::new();
    for (side, relation, effect) in [
        (Ordering::Greater, "after the end", "the end, which skips all present records"),
        (Ordering::Less, "before the start", "the oldest record"),
    ] {
        let mut outside = resets.iter().filter(|at| at.wanted.is_some_and(|wanted| wanted.cmp(&at.to) == side));
        let Some(&Reset { ref topic, partition, wanted: Some(wanted), to, .. }) = outside.next() else { continue };
        let others: Vec<&Reset> = outside.collect();
        let partitions = counted(1 + others.len(), "partition");
        let warning = if others.iter().all(|at| at.wanted == Some(wanted)) {
            format!("offset {wanted} is {relation} of {partitions} ({to} in partition {partition} of {topic}). It is")
        } else {
            format!(
                "the offsets of {partitions} are {relation}, such as {wanted} in partition {partition} of {topic}. Each is"
            )
        };
        remarks.push(Remark::Warning(format!("{warning} replaced by {effect}.")));
    }
    remarks
}

/// Which offsets the group has, if it exists. It must have no members, since they would overwrite the new offsets with their own.
pub fn offsets_of_empty_group(client: &mut Client, group: &str, must_share: bool) -> Result<Option<Offsets>, Refusal> {
    let why = match groups::find(client, group) {
        Ok(found) if must_share && Offsets::of(found.kind) != Offsets::Start => {
            format!("group {group} is a {} group: leave out --share, or choose another name", found.kind)
        }
        Ok(found) if found.members.is_empty() => return Ok(Some(Offsets::of(found.kind))),
        Ok(found) => format!(
            "group {group} has {} members: stop its consumers first. `chronik group describe {}` shows them",
            found.members.len(),
            group_in_command(group)
        ),
        // Offsets may be set before a group has its first member.
        Err(why) if why.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => return Ok(None),
        Err(why) => return Err(why.into()),
    };
    Err(Failure::failed(why).into())
}

/// Finds the new offsets. [`Offsets::set`] applies them.
pub fn plan(
    client: &mut Client,
    chosen: Selection<'_>,
    offsets: Offsets,
    position: Position,
) -> Result<Vec<Reset>, Refusal> {
    let group = chosen.group;
    let (present, kind) = (offsets.read(client, group)?, offsets.name());
    let topics: BTreeSet<String> = match chosen.topics.is_empty() {
        true => present.keys().map(|(topic, _)| topic.clone()).collect(),
        false => chosen.topics.iter().cloned().collect(),
    };
    if topics.is_empty() {
        return Err(
            Failure::failed(format!("group {group} has no {kind} offsets: name the topics with --topic")).into()
        );
    }
    let spec = if let Position::At(spec) = position { spec } else { OffsetSpec::Latest };
    let wanted = if let OffsetSpec::At(offset) = spec { Some(offset) } else { None };
    let mut resets = Vec::new();
    for name in topics {
        let mut topic: Topic = match client.topic(&name, false) {
            // The group's offsets of a deleted topic expire.
            Err(why) if chosen.topics.is_empty() && why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                continue;
            }
            topic => topic?,
        };
        topic.keep(chosen.partitions).map_err(Failure::usage)?;
        for (partition, found) in spec.find(client, &topic)? {
            let before = present.get(&(name.clone(), partition)).map(|progress| progress.offset);
            let to = match (position, before) {
                (Position::At(_), _) => found.inside(),
                (Position::Shifted(by), Some(before)) => Found { offset: before.saturating_add(by), ..found }.inside(),
                // The group has read nothing here.
                (Position::Shifted(_), None) => continue,
            };
            resets.push(Reset {
                topic: name.clone(),
                partition,
                before,
                wanted,
                to,
                start: found.start,
                end: found.end,
            });
        }
    }
    if resets.is_empty() {
        return Err(Failure::failed(format!("group {group} has no {kind} offsets in these partitions")).into());
    }
    Ok(resets)
}
