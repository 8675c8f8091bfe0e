//! What `chronik mirror switch` tells the operator.

use super::SwitchArgs;
use crate::mirror::groups::Outcome;
use crate::mirror::lock::Change;
use crate::mirror::plan::Plan;
use crate::mirror::states::{STOP_MEMBERS, listed, named, offsets};
use crate::mirror::survey::{Survey, WayBack};
use chronik_admin::text::counted;
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::switching::{Observed, Pending, Topic};
use chronik_core::partition::mirrored::State;
use chronik_core::security::Operation;

pub(super) fn plan(args: &SwitchArgs, survey: &Survey, observed: &Observed) -> Plan {
    let mut plan = Plan::default();
    if args.producers_are_stopped {
        plan.warn(
            "The source is not locked. What a producer still writes there is missing here, and prevents a return.",
        );
    } else if let Ok(rules) = &observed.rules {
        let of_topic = |Topic { mirrored, .. }: &Topic| {
            let changes = rules.lock(&mirrored.name, &mirrored.mirror.source_changes).unwrap_or_default();
            changes.into_iter().map(|change| (mirrored.name.clone(), change)).collect::<Vec<_>>()
        };
        let changes: Vec<Change> = observed.topics.iter().flat_map(of_topic).collect();
        plan.step("Lock the source. Its producers get TOPIC_AUTHORIZATION_FAILED.").changes(&changes, false);
        plan.warn("The lock does not stop the source's super users. Stop their producers yourself.");
    }
    let open = match &observed.transactions[..] {
        [] => String::new(),
        ids => format!(" Open now: {}.", listed(ids)),
    };
    let lag = observed.topics.iter().map(Topic::lag).fold(0, u64::saturating_add);
    plan.step(format!("Wait for the source's open transactions.{open}"));
    plan.step(format!("Copy the last records, now {}, and the offsets of the groups.", offsets(lag)));
    plan.step("Accept writes here. Until `chronik mirror finish`, retention and compaction keep all new records.");
    if survey.may(Operation::Describe, None) == Some(false) {
        plan.warn(
            "The user may not describe the source's cluster, so only the groups that it may describe are copied.",
        );
    }
    let beginning =
        observed.topics.iter().map(|topic| &topic.mirrored).filter(|it| it.mirror.state == State::Following);
    let mut unknown = Vec::new();
    for Mirrored { name, .. } in beginning {
        match survey.way_back(name) {
            WayBack::Works => {}
            WayBack::Unknown => unknown.push(name),
            WayBack::Blocked(why) => {
                plan.warn(format!("Topic {name} cannot return: {why}."));
            }
        }
    }
    if !unknown.is_empty() {
        plan.warn(format!("The source does not say whether the user may return {}.", named("topic", &unknown)));
    }
    plan
}

pub(super) fn not_mirrored(names: &[String]) -> String {
    format!(
        "cannot switch: the pattern also matches {} at the source, which is not mirrored\n  Let `chronik mirror run` copy it, or \
         leave it out with --exclude.",
        named("topic", names)
    )
}

/// Takes the topic as the source describes it.
pub(super) fn chained(Mirrored { name, mirror, .. }: &Mirrored) -> String {
    format!(
        "cannot switch topic {name}: at the source it is itself a mirror of the cluster at {}, in the state {}. Records written \
         to that cluster would be missing here\n  First run `chronik mirror switch {name}` at the source, or `chronik mirror \
         failover {name}` there if it has stopped or that cluster is lost.",
        mirror.source.addresses, mirror.state
    )
}

pub(super) fn locked(name: &str) -> String {
    format!(
        "cannot switch topic {name}: the source denies everyone to write to it, which may be the lock of another mirror\n  If it \
         was switched to another cluster, that has the newer records: run `chronik mirror return {name}` there, or mirror that \
         cluster. Otherwise add --allow-locked-source, or remove the rule. --dry-run shows the commands."
    )
}

pub(super) fn hidden(groups: &[&String]) -> String {
    format!(
        "cannot switch: the user may not read the offsets of {} at the source\n  Allow it to describe them, or leave out those \
         of other topics with --ignore-group.",
        named("group", groups)
    )
}

/// The first line names the cause, and the second one the remedy.
pub(super) fn pending(pending: &Pending) -> String {
    let abort = "`chronik transaction abort` at the source ends a transaction whose producer is gone. Before Kafka 3.0, wait for its time-out";
    match pending {
        Pending::Lock => "the source's brokers have different ACLs, or the topics keep changing".into(),
        Pending::Writes => {
            "the source is still being written\n  Stop its producers. The lock does not stop those of super users."
                .into()
        }
        Pending::Records(lag) => format!(
            "the copy is {} behind\n  The source gives out only records that all its replicas in sync have.",
            offsets(*lag)
        ),
        Pending::Transactions(ids) => format!("the source has open transactions of {}\n  {abort}.", listed(ids)),
        Pending::UnstableAtSource { topic, partition, offset } => {
            format!(
                "the source has an open transaction at offset {offset} of {topic} partition {partition}\n  {abort}."
            )
        }
        Pending::UnstableHere { topic, partition, offset } => format!(
            "the copy of {topic} partition {partition} is committed only up to offset {offset}\n  If `chronik cluster status` shows \
             no problem, the copy has missed the end of a transaction. To copy it again, cancel the switch and delete the topic here."
        ),
        Pending::Pause => "the ends of the source's logs are read once more".into(),
        Pending::Members(groups) => format!("the source has members of {}\n  {STOP_MEMBERS}.", named("group", groups)),
        Pending::Groups => "the offsets of groups are being copied".into(),
    }
}

/// What the operator must change before the offsets of all groups can be copied.
pub(super) fn blocker(Outcome { busy, ahead, .. }: &Outcome) -> Option<String> {
    if !busy.is_empty() {
        return Some(format!(
            "this cluster has members of {}, so the latest offsets of the source cannot be copied\n  Stop these consumers until the \
             switch has ended. With --ignore-group, they read records again.",
            named("group", busy)
        ));
    }
    (!ahead.is_empty()).then(|| {
        format!(
            "the offsets of {} are higher here than at the source\n  After a reset at the source, run `chronik group \
             reset-offsets` here too, or records are skipped. If consumers have read here, add --ignore-group.",
            named("group", ahead)
        )
    })
}

pub(super) fn unstable(Outcome { unstable, .. }: &Outcome) -> Option<String> {
    (!unstable.is_empty())
        .then(|| format!("an open transaction at the source has offsets of {}", named("group", unstable)))
}

pub(super) fn switched(topics: &[Mirrored], groups: usize, seconds: f64) -> String {
    let partitions = counted(topics.iter().map(|topic| topic.mirror.partitions.len()).sum(), "partition");
    format!(
        "switched {} with {partitions} and {} in {seconds:.1} s. Start the clients with this cluster's address",
        named("topic", &crate::mirror::ends::names(topics)),
        counted(groups, "group")
    )
}

pub(super) fn written(topic: &str, count: u64) -> String {
    format!(
        "topic {topic} is switched, but the source has got {} since then. They are missing here, and prevent a return\n  Stop the \
         producer that still writes there.",
        offsets(count)
    )
}
