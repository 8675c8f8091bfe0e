//! Problems of partitions and their replicas.

use super::brokers::fault_of_tls;
use super::lacking::Waiting;
use super::words::{have, nodes};
use super::{Facts, Kind, Problem, retained};
use crate::ids::NodeId;
use crate::metadata::obstacles::Obstacle;
use std::collections::BTreeSet;

/// Running nodes that are impaired, or lack room for records or a replication connection to another one.
fn hindered(facts: &Facts<'_>) -> BTreeSet<NodeId> {
    let full =
        facts.obstacles.brokers.iter().filter(|(_, all)| all.keys().any(|it| *it == Obstacle::NoRoom || it.impairs()));
    let cut = facts.obstacles.cut_links.iter().flat_map(|(one, other)| [*one, *other]);
    full.map(|(node, _)| *node).chain(cut).collect()
}

/// What to do about those of these nodes that cannot have replicas in sync. `None` if all of them can.
fn remedy_for_absent(facts: &Facts<'_>, among: &BTreeSet<NodeId>, reason: &str) -> Option<String> {
    let those = |is_so: &dyn Fn(NodeId) -> bool| -> Option<BTreeSet<NodeId>> {
        Some(BTreeSet::from_iter(among.iter().copied().filter(|node| is_so(*node)))).filter(|it| !it.is_empty())
    };
    if let Some(stopped) = those(&|node| facts.is_down(node) && fault_of_tls(facts, node).is_none()) {
        return Some(format!("Start {}{reason}.", nodes(&stopped)));
    }
    if let Some(refused) = those(&|node| facts.is_down(node)) {
        return Some(format!("Solve the problem with TLS of {}{reason}.", nodes(&refused)));
    }
    let removed = those(&|node| facts.image.broker(node).is_none())?;
    let first = removed.first()?;
    Some(format!(
        "Replicas are still assigned to {}, which was removed from the cluster. Start it to let it join again, or replace its \
         replicas with `chronik cluster drain {first}`.",
        nodes(&removed)
    ))
}

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let (mut leaderless, mut unwritable, mut behind) = (Vec::new(), Vec::new(), Vec::new());
    let (mut could_lead, mut lacking) = (BTreeSet::new(), BTreeSet::new());
    let mut comparing = Vec::new();
    let mut candidates: BTreeSet<NodeId> = BTreeSet::new();
    let mut waiting = Waiting::default();
    let mut retaining = Vec::new();
    let mut holders = BTreeSet::new();
    // The first ones are named, so the operator's own topics come before internal ones.
    let mut topics: Vec<_> = facts.image.topics().collect();
    topics.sort_by_key(|topic| topic.internal);
    for topic in topics {
        for (number, partition) in topic.partitions.iter().enumerate() {
            let missing = |node: &&NodeId| !partition.isr.contains(node) && !partition.adding.contains(node);
            let out = partition.replicas.iter().filter(missing);
            let name = || format!("{}-{number}", topic.name);
            if partition.retained_removals().next().is_some() {
                retaining.push(name());
                holders.extend(partition.retained_removals());
            }
            let mut unreported = partition.unreported(facts.image, &topic.config);
            if unreported.is_empty() {
                unreported = partition.stopped_candidates(facts.image, &topic.config);
            }
            if !unreported.is_empty() {
                waiting.add(name(), &topic.name, &partition.comparison.lacking, unreported);
            } else if partition.comparison.is_pending() {
                comparing.push(name());
                candidates.extend(&partition.comparison.candidates);
            } else if partition.leader.is_none() {
                leaderless.push(name());
                could_lead
                    .extend(partition.isr.iter().chain(&partition.elr).chain(&partition.last_known_leader).copied());
            } else if partition.isr.len() < partition.in_sync_min(&topic.config) {
                unwritable.push(name());
                lacking.extend(out.copied());
            } else if partition.is_under_replicated() {
                behind.push(name());
                lacking.extend(out.copied());
            }
        }
    }
    let status = &*facts.status_command;
    if !leaderless.is_empty() {
        let them = if leaderless.len() == 1 { "it" } else { "them" };
        let what = format!("{} no leader: nobody can write to or read from {them}.", have(&leaderless));
        let reason = ", which has the newest records";
        let todo = remedy_for_absent(facts, &could_lead, reason)
            .unwrap_or_else(|| format!("Look at the disks and logs of {}{reason}.", nodes(&could_lead)));
        found.push(Problem::new(Kind::NoLeader, true, what, todo).with_command(status));
    }
    found.extend(waiting.problem(facts));
    if !comparing.is_empty() {
        let what = format!("{} no leader until the logs of {} are compared.", have(&comparing), nodes(&candidates));
        let todo = "Start those of these nodes that are down. After cluster.log_comparison_timeout_ms, the best of the other \
                    logs is elected.";
        found.push(Problem::new(Kind::NoLeader, true, what, todo).with_command(status));
    }
    if !retaining.is_empty() {
        let what = retained::what(&retaining, &holders);
        found.push(Problem::new(Kind::NotInSync, false, what, retained::REMEDY).with_command(status));
    }
    let hindered = hindered(facts);
    let wait_for: BTreeSet<NodeId> = lacking.intersection(&hindered).copied().collect();
    let (todo, command) = match remedy_for_absent(facts, &lacking, "") {
        Some(todo) => (todo, status.to_owned()),
        None if !wait_for.is_empty() => {
            let todo =
                format!("Solve the other problem of {}: its replicas cannot follow until then.", nodes(&wait_for));
            (todo, status.to_owned())
        }
        None => {
            let todo = format!(
                "Wait: the replicas are catching up. If the number does not fall, ask {}: `not_following` in its output of this \
                 command says why.",
                nodes(&lacking)
            );
            (todo, format!("{status} --json"))
        }
    };
    if !unwritable.is_empty() {
        let what = format!(
            "{} fewer in-sync replicas than min.insync.replicas: writes with acks=all are refused.",
            have(&unwritable)
        );
        found.push(Problem::new(Kind::TooFewInSync, true, what, &*todo).with_command(&*command));
    }
    // Nodes that are down, or whose replicas cannot follow, are reported separately.
    if !behind.is_empty() && !lacking.iter().all(|node| facts.is_down(*node) || hindered.contains(node)) {
        let what = format!("{} replicas that are not in sync.", have(&behind));
        found.push(Problem::new(Kind::NotInSync, false, what, todo).with_command(command));
    }
}
