//! What a node finds in its own process, and in its own view of the voters and the groups.

use super::{CERTIFICATE_DAYS_MIN, COMPACTION_DUE_MAX, DESCRIPTORS_SHARE_MAX};
use super::{CertificateFacts, CompactionFacts, Facts, GroupFacts, Kind, Problem};
use crate::words::{named, nodes, shell_quoted};

/// The maximum number of groups that are reported, since one cause often affects many groups.
const GROUPS_MAX: usize = 5;
/// The maximum number of users whose logins are reported.
const LOGINS_MAX: usize = 5;
/// A smaller lag is not reported.
const LAG_MIN: i64 = 1_000;
/// The minimum time for which a group must have fallen behind.
const BEHIND_FOR_MS: i64 = 5 * 60_000;

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    quorum(facts, found);
    groups(facts, found);
    compactions(facts, found);
    process(facts, found);
    certificates(facts, found);
    logins(facts, found);
}

fn quorum(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let Some(quorum) = facts.quorum.as_ref().filter(|_| facts.not_ready.is_none()) else { return };
    let without = &quorum.without_new_vote;
    if !without.is_empty() {
        let what = format!("The new disk of {} has no vote yet.", nodes(without));
        let todo = format!(
            "Wait until {} is a follower before you stop another node. If it does not join, its own status says why.",
            nodes(without)
        );
        found.push(Problem::new(Kind::NewDiskWithoutVote, false, what, todo).with_command(&*facts.status_command));
    } else if !quorum.missing().is_empty() && quorum.to_spare() == 0 {
        let what = if quorum.reachable.len() < quorum.majority() {
            "This node reaches no majority of the voters. Without one, no topic, configuration or leader can change."
        } else {
            "If one more voter fails, no topic, configuration or leader can change."
        };
        let missing = quorum.missing();
        let verb = if missing.len() == 1 { "is" } else { "are" };
        let todo = format!("Do not stop another node before {} {verb} back.", nodes(&missing));
        found.push(
            Problem::new(Kind::NoVoterToSpare, false, what.to_owned(), todo).with_command(&*facts.status_command),
        );
    }
}

/// Reports groups whose lag has grown. A group whose lag was never lower is probably no longer in use.
fn groups(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let mut behind: Vec<_> = facts.groups.iter().filter(|group| group.lag >= LAG_MIN).collect();
    behind.sort_by_key(|group| std::cmp::Reverse(group.lag));
    let reported = behind.iter().filter_map(|group| {
        let GroupFacts { name, has_members, lag, history } = group;
        let before = falls_behind(history, *lag, facts.now_ms)?;
        let waits = facts.image.share_group_config(name).limits.waits;
        let (what, todo) = match has_members {
            _ if waits.is_paused => ("is paused", "Resume it when its workers can continue."),
            true if !waits.delay.is_zero() => (
                "has a delay",
                "Delayed records count as lag. If the lag is much higher than their number, start more workers.",
            ),
            false => ("has no members", "Start its consumers, or look into their logs."),
            true => ("reads more slowly than producers write", Kind::GroupFallsBehind.remedy()),
        };
        let what = format!("Group {name} {what}: its lag has grown from {before} to {lag} records.");
        let command = format!("chronik group describe {}", shell_quoted(name));
        Some(Problem::new(Kind::GroupFallsBehind, false, what, todo).with_command(command))
    });
    found.extend(reported.take(GROUPS_MAX));
}

/// The lowest known lag, if the present lag is more than twice as large and that was at least five minutes ago.
pub(super) fn falls_behind(points: &[(i64, Option<i64>)], now: i64, now_ms: i64) -> Option<i64> {
    let known = points.iter().filter_map(|(time, lag)| Some((*time, (*lag)?)));
    let (time, lowest) = known.min_by_key(|(time, lag)| (*lag, -time))?;
    let is_behind = lowest.saturating_mul(2) < now && now_ms.saturating_sub(time) >= BEHIND_FOR_MS;
    is_behind.then_some(lowest)
}

fn compactions(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let names = |which: fn(&CompactionFacts) -> bool| -> Vec<String> {
        facts.compactions.iter().filter(|log| which(log)).map(|log| log.partition.clone()).collect()
    };
    let invalid = names(|log| log.has_invalid_batch);
    if !invalid.is_empty() {
        let what = format!(
            "Node {} cannot compact a batch with invalid records, so the log grows: {}.",
            facts.node,
            named(&invalid)
        );
        let todo = "The node's log names the offset. Set cleanup.policy=compact,delete, and remove that batch with `chronik topic \
                    delete-records`. That also deletes all records before it.";
        found.push(Problem::new(Kind::CompactionBlocked, false, what, todo));
    }
    let blocked = names(|log| log.is_blocked && !log.has_invalid_batch);
    if !blocked.is_empty() {
        let what = format!("Node {} cannot compact, so the log grows: {}.", facts.node, named(&blocked));
        found.push(Problem::of(Kind::CompactionBlocked, false, what));
    }
    let late = names(|log| !log.is_blocked && log.due_for > COMPACTION_DUE_MAX);
    if !late.is_empty() {
        let what = format!("Node {} is late with compaction by more than an hour: {}.", facts.node, named(&late));
        found.push(Problem::of(Kind::CompactionLate, false, what));
    }
}

fn process(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    if facts.oldest_transaction > facts.transaction_max {
        let what = format!(
            "A transaction that node {} coordinates has been open for {} s: consumers of committed records stand still in its \
             partitions.",
            facts.node,
            facts.oldest_transaction.as_secs()
        );
        found.push(Problem::of(Kind::TransactionStaysOpen, true, what).with_command("chronik transaction list"));
    }
    if let Some((open, max)) = facts.descriptors
        && open as f64 > max as f64 * DESCRIPTORS_SHARE_MAX
    {
        let what = format!("Node {} has opened {open} of at most {max} file descriptors.", facts.node);
        found.push(Problem::of(Kind::FewDescriptorsLeft, false, what));
    }
}

fn certificates(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    for certificate in facts.certificates.iter().filter(|left| left.days_left < CERTIFICATE_DAYS_MIN) {
        let CertificateFacts { key, for_clients, days_left, consequence, subject } = certificate;
        let of = match subject {
            Some(subject) => format!("The certificate of {subject:?} in {key} of node {}", facts.node),
            None => format!("The certificate in {key} of node {}", facts.node),
        };
        let what = match days_left {
            0.. => format!("{of} expires in {days_left} days."),
            _ => format!("{of} has expired: {consequence}."),
        };
        // The certificate of one client does not make the cluster unhealthy.
        let is_urgent = *days_left < 0 && subject.is_none();
        let problem = |todo: &str| Problem::new(Kind::CertificateExpires, is_urgent, what, todo);
        found.push(match for_clients {
            true => problem(Kind::CertificateExpires.remedy()),
            false => problem("Create new certificates, and install them on every node.")
                .with_command("chronik cluster certs --help"),
        });
    }
}

fn logins(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let waiting = facts.waiting_logins.iter().map(|(address, user)| {
        let whose = user.as_ref().map_or("all users".to_owned(), |user| format!("user {user}"));
        let what = format!("Logins of {whose} from {address} wait on node {}: many passwords were wrong.", facts.node);
        Problem::of(Kind::LoginsWait, false, what)
    });
    found.extend(waiting.take(LOGINS_MAX));
}
