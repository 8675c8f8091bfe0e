//! The server-side assignors: they calculate a target assignment from the subscriptions, the topics and the previous target.
//! Like Kafka's, they do not consider racks.

use crate::group::group_members::records::Partitions;
use crate::ids::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// Kafka's assignors, by name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Equal numbers of partitions, of which as few as possible move.
    #[default]
    Uniform,
    /// Successive partitions of each topic. Members get the same partition numbers of topics with equal numbers of partitions.
    Range,
}

impl Assignor {
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// The partitions of each member, in the order of `members`. `topics` has the number of partitions of each topic.
    pub fn assign(self, members: &[Subscriber<'_>], topics: &BTreeMap<TopicId, i32>) -> Vec<Partitions> {
        match self {
            Assignor::Uniform => uniform(members, topics),
            Assignor::Range => range(members, topics),
        }
    }
}

/// A member of a group.
#[derive(Clone, Copy, Debug)]
pub struct Subscriber<'a> {
    pub id: &'a str,
    pub instance_id: Option<&'a str>,
    pub topics: &'a BTreeSet<TopicId>,
    /// Its previous target assignment.
    pub previous: Option<&'a Partitions>,
}

/// The topics that each set of members is subscribed to.
fn by_subscribers(members: &[Subscriber<'_>], topics: &BTreeMap<TopicId, i32>) -> BTreeMap<Vec<usize>, Vec<TopicId>> {
    // Members with the same subscription share its set, so that it is visited once. Addresses do not affect the result.
    let mut sharing: BTreeMap<*const BTreeSet<TopicId>, Vec<usize>> = BTreeMap::new();
    for (at, member) in members.iter().enumerate() {
        sharing.entry(std::ptr::from_ref(member.topics)).or_default().push(at);
    }
    let sharing: Vec<Vec<usize>> = sharing.into_values().collect();
    let mut subscriptions: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (subscription, alike) in sharing.iter().enumerate() {
        for topic in members[alike[0]].topics.iter().filter(|topic| topics.contains_key(topic)) {
            subscriptions.entry(*topic).or_default().push(subscription);
        }
    }
    let mut alike: BTreeMap<Vec<usize>, Vec<TopicId>> = BTreeMap::new();
    subscriptions.into_iter().for_each(|(topic, subscriptions)| alike.entry(subscriptions).or_default().push(topic));
    let subscribers = |subscriptions: Vec<usize>| {
        let mut subscribers: Vec<usize> = subscriptions.iter().flat_map(|at| &sharing[*at]).copied().collect();
        subscribers.sort_unstable();
        subscribers
    };
    alike.into_iter().map(|(subscriptions, topics)| (subscribers(subscriptions), topics)).collect()
}

fn range(members: &[Subscriber<'_>], topics: &BTreeMap<TopicId, i32>) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); members.len()];
    for (mut subscribers, subscribed) in by_subscribers(members, topics) {
        // Static members come first, because they return with the same position in the order.
        subscribers.sort_by_key(|at| (members[*at].instance_id.is_none(), members[*at].instance_id, members[*at].id));
        let len = i32::try_from(subscribers.len()).unwrap_or(i32::MAX);
        for topic in subscribed {
            let (count, mut next) = (topics[&topic], 0);
            for (nth, at) in (0..count).zip(&subscribers) {
                let end = next + count / len + i32::from(nth < count % len);
                assigned[*at].insert(topic, (next..end).collect());
                next = end;
            }
            debug_assert_eq!(next, count.max(0), "the ranges do not cover the partitions of topic {topic}");
        }
    }
    assigned
}

/// Rounds of balancing in [`uniform`]. Two suffice unless subscriptions overlap without being equal. Then each round roughly
/// halves the difference.
const ROUNDS_MAX: usize = 16;

/// Topic and number of a partition.
type Partition = (TopicId, i32);

/// Partitions with the same subscribers. They are distributed together, so the cost hardly depends on the number of topics.
#[derive(Default)]
struct Pool {
    /// Indexes of members.
    subscribers: Vec<usize>,
    free: Vec<Partition>,
    /// What each member has.
    shares: BTreeMap<usize, Vec<Partition>>,
}

fn uniform(members: &[Subscriber<'_>], topics: &BTreeMap<TopicId, i32>) -> Vec<Partitions> {
    let mut load = vec![0; members.len()];
    let mut pools = pools(members, topics, &mut load);
    // Those with few subscribers come first, because the others can still balance the result.
    pools.sort_by_key(|pool| pool.subscribers.len());
    pools.iter_mut().for_each(|pool| pool.distribute(&mut load));
    for _ in 0..ROUNDS_MAX {
        let moved: usize = pools.iter_mut().map(|pool| pool.balance(&mut load)).sum();
        if moved == 0 {
            break;
        }
    }
    let mut assigned = vec![Partitions::new(); members.len()];
    for (member, partitions) in pools.into_iter().flat_map(|pool| pool.shares) {
        for (topic, partition) in partitions {
            assigned[member].entry(topic).or_default().insert(partition);
        }
    }
    assigned
}

/// All partitions, with their previous owners. `load` gets the number of partitions that each member keeps.
fn pools(members: &[Subscriber<'_>], topics: &BTreeMap<TopicId, i32>, load: &mut [usize]) -> Vec<Pool> {
    let mut owners: BTreeMap<Partition, usize> = BTreeMap::new();
    for (at, member) in members.iter().enumerate() {
        let previous = member.previous.into_iter().flatten().filter(|(topic, _)| member.topics.contains(topic));
        for (topic, partitions) in previous {
            owners.extend(partitions.iter().map(|partition| ((*topic, *partition), at)));
        }
    }
    let mut pools = Vec::new();
    for (subscribers, subscribed) in by_subscribers(members, topics) {
        let mut pool = Pool { subscribers, ..Pool::default() };
        for partition in subscribed.into_iter().flat_map(|topic| (0..topics[&topic]).map(move |at| (topic, at))) {
            match owners.get(&partition) {
                Some(owner) => {
                    pool.shares.entry(*owner).or_default().push(partition);
                    load[*owner] += 1;
                }
                None => pool.free.push(partition),
            }
        }
        pools.push(pool);
    }
    pools
}

impl Pool {
    /// The subscribers, ordered by their number of partitions.
    fn by_load(&self, load: &[usize]) -> BTreeSet<(usize, usize)> {
        self.subscribers.iter().map(|at| (load[*at], *at)).collect()
    }

    /// Gives each free partition to the member with the fewest.
    fn distribute(&mut self, load: &mut [usize]) {
        let mut by_load = self.by_load(load);
        for partition in std::mem::take(&mut self.free) {
            let Some((_, least)) = by_load.pop_first() else { break };
            self.shares.entry(least).or_default().push(partition);
            load[least] += 1;
            by_load.insert((load[least], least));
        }
    }

    /// Moves partitions from the members with most to those with fewest partitions. Returns their number.
    fn balance(&mut self, load: &mut [usize]) -> usize {
        let mut by_load = self.by_load(load);
        let mut moved = 0;
        while let (Some((fewest, least)), Some((highest, most))) = (by_load.first().copied(), by_load.last().copied())
            && highest > fewest + 1
        {
            by_load.remove(&(highest, most));
            // A member whose partitions belong to other pools has none to give.
            let Some(partition) = self.shares.get_mut(&most).and_then(Vec::pop) else { continue };
            by_load.remove(&(fewest, least));
            self.shares.entry(least).or_default().push(partition);
            load[most] -= 1;
            load[least] += 1;
            by_load.extend([(load[most], most), (load[least], least)]);
            moved += 1;
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::{Rng, Seed};

    fn topic(number: u8) -> TopicId {
        TopicId([number; 16])
    }

    fn total(partitions: &Partitions) -> usize {
        partitions.values().map(BTreeSet::len).sum()
    }

    fn assign(
        assignor: Assignor,
        members: &[(&str, &BTreeSet<TopicId>, Option<&Partitions>)],
        topics: &BTreeMap<TopicId, i32>,
    ) -> Vec<Partitions> {
        let members: Vec<Subscriber<'_>> = members
            .iter()
            .map(|(id, topics, previous)| Subscriber {
                id,
                instance_id: id.strip_prefix("static-"),
                topics,
                previous: *previous,
            })
            .collect();
        assignor.assign(&members, topics)
    }

    #[test]
    fn ranges_are_equal_for_equal_topics_and_static_members_come_first() {
        let both = BTreeSet::from([topic(1), topic(2)]);
        let topics = BTreeMap::from([(topic(1), 5), (topic(2), 5)]);
        let assigned = assign(Assignor::Range, &[("a", &both, None), ("static-z", &both, None)], &topics);
        assert_eq!(assigned[0], Partitions::from([topic(1), topic(2)].map(|id| (id, BTreeSet::from([3, 4])))));
        assert_eq!(assigned[1], Partitions::from([topic(1), topic(2)].map(|id| (id, BTreeSet::from([0, 1, 2])))));
    }

    #[test]
    fn few_partitions_move_when_members_come_and_go() {
        let one = BTreeSet::from([topic(1)]);
        let topics = BTreeMap::from([(topic(1), 12)]);
        let first = assign(Assignor::Uniform, &[("a", &one, None), ("b", &one, None)], &topics);
        let members = [("a", &one, Some(&first[0])), ("b", &one, Some(&first[1])), ("c", &one, None)];
        let second = assign(Assignor::Uniform, &members, &topics);
        assert_eq!(second.iter().map(total).collect::<Vec<_>>(), [4, 4, 4]);
        for at in 0..2 {
            assert!(second[at][&topic(1)].is_subset(&first[at][&topic(1)]), "only partitions for c have moved");
        }
    }

    #[test]
    fn random_groups_are_balanced_and_complete() {
        for seed in 0..200 {
            let _seed = Seed(seed);
            let mut rng = Rng(seed);
            let topics: BTreeMap<TopicId, i32> = (0..4).map(|id| (topic(id), rng.below(9) as i32)).collect();
            let is_equal = rng.once_in(2);
            let mut subscription =
                || -> BTreeSet<TopicId> { (0..5).filter(|id| *id == 0 || rng.once_in(2)).map(topic).collect() };
            let first = subscription();
            let subscriptions: Vec<_> = (0..5).map(|_| if is_equal { first.clone() } else { subscription() }).collect();
            let names = ["a", "b", "c", "d", "e"];
            for assignor in Assignor::ALL {
                let mut previous: Vec<Option<Partitions>> = vec![None; 5];
                for count in [3, 5, 2, 4] {
                    let members: Vec<_> =
                        (0..count).map(|at| (names[at], &subscriptions[at], previous[at].as_ref())).collect();
                    let assigned = assign(assignor, &members, &topics);
                    let mut seen = BTreeSet::new();
                    for (at, partitions) in assigned.iter().enumerate() {
                        for (topic, partition) in
                            partitions.iter().flat_map(|(id, all)| all.iter().map(|at| (*id, *at)))
                        {
                            assert!(seen.insert((topic, partition)), "assigned twice");
                            assert!(subscriptions[at].contains(&topic) && partition < topics[&topic]);
                        }
                    }
                    let is_wanted = |id: &TopicId| subscriptions[..count].iter().any(|all| all.contains(id));
                    let wanted: i32 = topics.iter().filter(|(id, _)| is_wanted(id)).map(|(_, count)| *count).sum();
                    assert_eq!(seen.len(), wanted as usize, "{assignor:?}");
                    let loads = assigned.iter().map(total);
                    if is_equal && assignor == Assignor::Uniform {
                        assert!(loads.clone().max() <= loads.min().map(|least| least + 1));
                    }
                    previous = assigned.into_iter().map(Some).chain(std::iter::repeat(None)).take(5).collect();
                }
            }
        }
    }
}
