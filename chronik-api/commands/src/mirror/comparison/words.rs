//! The text of each difference, with its remedy.

use super::Part;
use crate::mirror::states::named;
use chronik_admin::mirror_locks::removal;
use chronik_core::metadata::mirror::{LACKS_OLD_RECORDS, Mirrored};
use chronik_core::mirror::comparison::Difference::{self, *};
use chronik_core::mirror::comparison::OffsetPair;
use chronik_core::security::acl::Acl;

pub fn part(part: Part) -> &'static str {
    match part {
        Part::Logs => "the starts and ends",
        Part::Limits => "the configurations",
        Part::Expiry => "the ages and sizes of records",
        Part::Groups => "the groups",
        Part::Rules => "the ACLs",
    }
}

/// The group that a difference concerns.
pub fn group(difference: &Difference) -> Option<&String> {
    match difference {
        GroupAhead { group, .. }
        | GroupBeyondEnd { group, .. }
        | GroupGone { group, .. }
        | GroupAheadAtSource { group, .. }
        | GroupLoses { group, .. } => Some(group),
        _ => None,
    }
}

/// Without the metadata of a switch, it is not known who has added the rule that allows.
fn own_grant(rules: &[Acl]) -> &'static str {
    if rules.len() > 1 { ". Leave out the second command if ALLOW User:* ALL is your own rule" } else { "" }
}

pub fn only_at_source(Mirrored { name: topic, mirror, .. }: &Mirrored, groups: &[&String]) -> String {
    let group = if let [only] = groups { only.as_str() } else { "GROUP" };
    format!(
        "Only the source has offsets of {} in topic {topic}. They apply again after a return, in both clusters. If a group was \
         deleted here and should stay so, run `chronik group delete-offsets {group} --topic {topic} -b {}`.",
        named("group", groups),
        mirror.source.addresses
    )
}

/// Removes the remedy from a stored report of [`StartsLater`]. At a failover, the topic here is the only one left.
pub fn without_deletion(mut line: String) -> String {
    if let Some(at) = line.find(". `chronik topic delete") {
        line.truncate(at + 1);
    }
    line
}

pub fn of(Mirrored { name: topic, mirror, .. }: &Mirrored, difference: &Difference) -> String {
    let again = format!("`chronik topic delete {topic}` here lets `chronik mirror run` copy it again");
    match difference {
        StartsLater(OffsetPair { partition, here, source }) if !mirror.state.is_before_switch() => {
            format!("Only the source still has the offsets from {source} up to {here} of {topic} partition {partition}")
        }
        StartsLater(OffsetPair { partition, here, source }) => format!(
            "Topic {topic} {LACKS_OLD_RECORDS}: partition {partition} starts at offset {here} here, and at {source} there. {again}"
        ),
        Reported(text) => text.clone(),
        SourceStartsLater(OffsetPair { partition, here, source }) => format!(
            "The source has deleted the offsets from {here} up to {source} of {topic} partition {partition}, which the retention \
             here keeps. A return deletes them here, too"
        ),
        SourceIsShort(OffsetPair { partition, here, source }) => {
            format!("The source has lost the offsets from {source} up to {here} of {topic} partition {partition}")
        }
        SourceIsLong(OffsetPair { partition, here, source }) => format!(
            "The source has the offsets from {here} up to {source} of {topic} partition {partition}, which may be missing here"
        ),
        LacksPartitions { here, source } => format!(
            "Topic {topic} has {source} partitions at the source, and {here} here. The lag does not count the missing ones"
        ),
        FirstCopy => {
            format!("The first copy of topic {topic} is not complete. A group that moves here now reads records again")
        }
        Restored => format!(
            "Topic {topic} was restored, and never follows its source again. If its records here are not needed, {again}"
        ),
        GroupAhead { group, at: OffsetPair { partition, here, source }, .. } => format!(
            "Group {group} has offset {here} of {topic} partition {partition} here, and {source} at the source. Its consumers skip \
             the records in between, unless you run `chronik group reset-offsets` here"
        ),
        GroupBeyondEnd { group, partition, offset, end } => format!(
            "Group {group} has offset {offset} of {topic} partition {partition}, but the copy ends at {end}. After a failover, its \
             consumers skip the new records in between, unless you run `chronik group reset-offsets` here"
        ),
        GroupGone { group, partition } => format!(
            "Group {group} has an offset of {topic} partition {partition} here, and the source shows none. If it was deleted there, \
             run `chronik group delete-offsets` here, or its consumers skip records"
        ),
        GroupAheadAtSource { group, at: OffsetPair { partition, here, source }, .. } => format!(
            "A return sets group {group} back from offset {source} to {here} of {topic} partition {partition} at the source. To keep \
             its progress there, run `chronik group delete-offsets` here"
        ),
        GroupLoses { group, partition, from, to } if mirror.state.keeps_way_back() => format!(
            "Group {group} has not read the offsets from {from} up to about {to} of {topic} partition {partition}, which exceed the \
             retention. It may delete them as soon as the topic returns or is finished: let the group catch up, or first raise \
             the retention in both clusters"
        ),
        GroupLoses { group, partition, from, to } => format!(
            "Group {group} has not read the offsets from {from} up to about {to} of {topic} partition {partition}, which exceed the \
             retention. It may delete them as soon as the topic accepts writes here: let the group catch up, or first raise \
             the retention at the source; before a failover, raise it here"
        ),
        ShorterRetention { name, here, source } => {
            let here = if *here == i64::MAX { "no such limit applies".into() } else { format!("it is {here}") };
            format!(
                "Topic {topic} has a shorter retention at the source: {name} is {source} there, and {here} here. A return \
                 removes records in both clusters, unless you change {name} or cleanup.policy at the source"
            )
        }
        LockedHere(rules) if mirror.state.keeps_way_back() => format!(
            "This cluster denies everyone to write to topic {topic}. If it was switched on to a third cluster, that has the newer \
             records, and must return first. Only otherwise, run {}{}",
            removal(rules, None),
            own_grant(rules)
        ),
        LockedHere(rules) => format!(
            "This cluster denies everyone to write to topic {topic}. If that is the lock of an earlier switch, run {}{}",
            removal(rules, None),
            own_grant(rules)
        ),
        UnknownLock(rules) => format!(
            "The source denies everyone to write to topic {topic}, and no return removes that rule. It may be the lock of a switch \
             to another cluster. Only if no other cluster accepts writes to the topic, run {}{}",
            removal(rules, Some(&mirror.source.addresses)),
            own_grant(rules)
        ),
        Unlocked => {
            format!("The lock of topic {topic} is gone at the source. What producers write there is missing here")
        }
    }
}
