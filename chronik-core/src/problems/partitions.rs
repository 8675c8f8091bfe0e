//! Problems of partitions and their replicas.

use super::brokers::fault_of_tls;
use super::lacking::Waiting;
use super::remedy::{Needed, TOPICS_MAX};
use super::{Facts, Kind, Problem, Remedy};
use crate::ids::{LogId, NodeId};
use crate::metadata::demotion_reasons::DemotionReason;
use crate::words::{have, nodes, retained};
use std::collections::BTreeSet;

/// Running nodes that are impaired or slow, or lack space for records or a replication connection to another one.
fn blocked(facts: &Facts<'_>) -> BTreeSet<NodeId> {
    let full = facts
        .demotion_reasons
        .brokers
        .iter()
        .filter(|(_, all)| all.keys().any(|it| *it == DemotionReason::NoSpace || it.delays_acknowledgements()));
    let cut = facts.demotion_reasons.cut_links.iter().flat_map(|(one, other)| [*one, *other]);
    full.map(|(node, _)| *node).chain(cut).collect()
}

/// What to do about those of these nodes that cannot have replicas in sync. `None` if all of them can.
fn remedies_for_absent(facts: &Facts<'_>, among: &BTreeSet<NodeId>, needed: Needed) -> Option<Vec<Remedy>> {
    let those = |is_so: &dyn Fn(NodeId) -> bool| -> Option<BTreeSet<NodeId>> {
        Some(BTreeSet::from_iter(among.iter().copied().filter(|node| is_so(*node)))).filter(|it| !it.is_empty())
    };
    if let Some(stopped) = those(&|node| facts.is_down(node) && fault_of_tls(facts, node).is_none()) {
        return Some(vec![Remedy::Start { nodes: stopped, needed }]);
    }
    if let Some(refused) = those(&|node| facts.is_down(node)) {
        return Some(vec![Remedy::inspect(format!("Solve the problem with TLS of {}.", nodes(&refused)))]);
    }
    let removed = those(&|node| facts.image.broker(node).is_none())?;
    let drain = Remedy::Drain { node: *removed.first()? };
    let cause = format!("Replicas are still assigned to {}, which was removed from the cluster.", nodes(&removed));
    Some(vec![Remedy::inspect(cause), Remedy::Start { nodes: removed, needed }, drain])
}

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let (mut leaderless, mut unwritable, mut behind) = (Vec::new(), Vec::new(), Vec::new());
    let (mut could_lead, mut lacking) = (BTreeSet::new(), BTreeSet::new());
    let mut needed = Needed::HasRecords;
    // Their last leaders run, and have lost records.
    let mut need_election = BTreeSet::new();
    // The nodes whose missing replicas are offline.
    let mut offline = BTreeSet::new();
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
            let log = LogId { topic: topic.id, partition: number as i32 };
            offline.extend(out.clone().filter(|node| partition.leader.is_some() && facts.is_offline(**node, log)));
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
                let eligible = BTreeSet::from_iter(partition.isr.iter().chain(&partition.elr).copied());
                if partition.is_unsynced(&topic.config) && partition.replicas.len() > 1 {
                    needed = needed.max(Needed::LeadsNext);
                } else if eligible.is_empty() {
                    needed = needed.max(Needed::MayHaveRecords);
                }
                if eligible.is_empty() {
                    let last = partition.last_known_leader;
                    let serves = last.and_then(|last| facts.image.broker(last)).is_some_and(|last| last.serves(log));
                    if serves && need_election.len() < TOPICS_MAX {
                        need_election.insert(topic.name.to_string());
                    }
                    could_lead.extend(partition.replicas.iter().filter(|node| last.is_none_or(|last| last == **node)));
                }
                could_lead.extend(eligible);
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
        let mut remedies = remedies_for_absent(facts, &could_lead, needed).unwrap_or_default();
        if !need_election.is_empty() {
            remedies.push(Remedy::inspect(
                "The last leader has lost committed records. If you have its intact files, put them back. Start all replicas.",
            ));
            remedies.push(Remedy::ElectUnclean { topics: need_election });
        } else if remedies.is_empty() {
            remedies.push(Remedy::SolveOther { nodes: could_lead });
        }
        found.push(Problem::with_remedies(Kind::NoLeader, true, what, remedies).with_command(status));
    }
    found.extend(waiting.problem(facts));
    if !comparing.is_empty() {
        let what = format!("{} no leader until the logs of {} are compared.", have(&comparing), nodes(&candidates));
        let mut remedies = remedies_for_absent(facts, &candidates, Needed::MayHaveRecords).unwrap_or_default();
        remedies
            .push(Remedy::wait("After cluster.log_comparison_timeout_ms, the best log that has answered is elected."));
        found.push(Problem::with_remedies(Kind::NoLeader, true, what, remedies).with_command(status));
    }
    if !retaining.is_empty() {
        let what = retained::what(&retaining, &holders);
        let stopped = BTreeSet::from_iter(holders.iter().copied().filter(|node| facts.is_down(*node)));
        let first_step = match stopped.is_empty() {
            true => Remedy::SolveOther { nodes: holders },
            false => Remedy::Start { nodes: stopped.clone(), needed: Needed::AsReplica },
        };
        let mut remedies = vec![first_step, Remedy::wait("Then wait until its replicas are in sync.")];
        remedies.extend(stopped.into_iter().map(|node| Remedy::Unregister { node }));
        found.push(Problem::with_remedies(Kind::NotInSync, false, what, remedies).with_command(status));
    }
    let blocked = blocked(facts);
    let wait_for = &(&lacking & &blocked) | &offline;
    let (remedies, command) = match remedies_for_absent(facts, &lacking, Needed::AsReplica) {
        Some(remedies) => (remedies, status.to_owned()),
        None if !wait_for.is_empty() => (vec![Remedy::SolveOther { nodes: wait_for }], status.to_owned()),
        None => {
            let advice = format!(
                "Wait: the replicas are catching up. If the number does not fall, ask {}: `not_following` in its output of this \
                 command says why.",
                nodes(&lacking)
            );
            (vec![Remedy::wait(advice)], format!("{status} --json"))
        }
    };
    if !unwritable.is_empty() {
        let what = format!(
            "{} fewer in-sync replicas than min.insync.replicas: writes with acks=all are refused.",
            have(&unwritable)
        );
        found.push(Problem::with_remedies(Kind::TooFewInSync, true, what, &*remedies).with_command(&*command));
    }
    // Nodes that are down, or whose replicas cannot follow, are reported separately.
    if !behind.is_empty() && !lacking.iter().all(|node| facts.is_down(*node) || blocked.contains(node)) {
        let what = format!("{} replicas that are not in sync.", have(&behind));
        found.push(Problem::with_remedies(Kind::NotInSync, false, what, remedies).with_command(command));
    }
}
