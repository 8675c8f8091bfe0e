//! Kafka's assignor `simple`: each partition gets a member, and each member a partition of each of its topics.
//!
//! All partitions of a topic have the same number of members. Members keep their partitions as far as that allows.

use crate::group::consumer::assignor::Subscriber;
use crate::group::group_members::records::Partitions;

/// The name that tools show.
pub const NAME: &str = "simple";

/// Returns the partitions of the members, in their order.
pub fn assign(members: &[Subscriber<'_>], topics: &Partitions) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); members.len()];
    // The partitions of each member in earlier topics.
    let mut totals = vec![0; members.len()];
    for (topic, partitions) in topics.iter().filter(|(_, partitions)| !partitions.is_empty()) {
        let subscribers: Vec<usize> = (0..members.len()).filter(|at| members[*at].topics.contains(topic)).collect();
        if subscribers.is_empty() {
            continue;
        }
        let sharing = subscribers.len().div_ceil(partitions.len());
        let quota = sharing * partitions.len() / subscribers.len();
        let mut counts = vec![0; members.len()];
        let previous: Vec<_> = members.iter().map(|member| member.previous.and_then(|all| all.get(topic))).collect();
        let had = |at: usize, partition| previous[at].is_some_and(|all| all.contains(partition));
        let mut owners: Vec<Vec<usize>> = Vec::with_capacity(partitions.len());
        for partition in partitions {
            let keep = subscribers.iter().copied().filter(|at| counts[*at] < quota && had(*at, partition));
            let keep: Vec<usize> = keep.take(sharing).collect();
            keep.iter().for_each(|at| counts[*at] += 1);
            owners.push(keep);
        }
        for (partition, mut owners) in partitions.iter().zip(owners) {
            let lacking = sharing - owners.len();
            if lacking > 0 {
                let others = subscribers.iter().copied().filter(|at| owners.binary_search(at).is_err());
                let mut others: Vec<_> = others.map(|at| (counts[at], !had(at, partition), totals[at], at)).collect();
                others.select_nth_unstable(lacking - 1);
                for (.., next) in others.into_iter().take(lacking) {
                    counts[next] += 1;
                    owners.push(next);
                }
            }
            debug_assert_eq!(owners.len(), sharing, "partition {partition} of {topic} has another number of members");
            for at in owners {
                assigned[at].entry(*topic).or_default().insert(*partition);
            }
        }
        totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
    }
    assigned
}
