//! The members of share groups.

use super::assignor::assign;
use super::heartbeat::Heartbeat;
use super::states::StateChanges;
use crate::coordinator::simulation::{Simulation, replay};
use crate::group::consumer::assignor::Subscriber;
use crate::group::consumer::heartbeat::{self as consumer, Answer};
use crate::group::consumer::tests::{grow, settings, topic};
use crate::group::coordinator::{Coordinator, GroupError, Reply};
use crate::group::group_members::members::LEAVE;
use crate::group::group_members::records::Partitions;
use crate::group::offsets::Commit;
use crate::ids::LogId;
use crate::metadata::{ClusterDefaults, Image};
use crate::time::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;

struct World {
    sim: Simulation<Coordinator<u64>>,
    image: Arc<Image>,
}

fn partitions(count: i32) -> Partitions {
    [(topic("t"), (0..count).collect())].into()
}

impl World {
    fn new() -> Self {
        let image = grow(&Arc::new(Image::empty(ClusterDefaults::default())), &[("t", 2)]);
        Self { sim: Simulation::of(Coordinator::new(settings())), image }
    }

    fn reply(&mut self) -> Reply {
        self.sim.commit_writes();
        self.sim.replies.remove(&0).unwrap()
    }

    fn beat(&mut self, member: &str, epoch: i32) -> Result<(Answer, StateChanges), GroupError> {
        let topics = (epoch == 0).then(|| ["t".to_owned()].into());
        let beat = Heartbeat { group: "g".into(), member_id: member.into(), epoch, topics, ..Heartbeat::default() };
        let changes = self.sim.coordinator.share_heartbeat(self.sim.now(), &self.image, beat, 0);
        let Reply::Heartbeat(answer) = self.reply() else { panic!("another reply") };
        answer.map(|answer| (*answer, changes))
    }

    fn done(&mut self, changes: &StateChanges) {
        self.sim.coordinator.share_states_changed("g", changes, 0);
        assert_eq!(self.reply(), Reply::Stored(Ok(())));
    }

    /// Returns the epoch of a first member that has both partitions.
    fn join(&mut self) -> i32 {
        let (first, changes) = self.beat("a", 0).unwrap();
        assert_eq!((first.assignment, first.interval_ms, &changes.initialize), (Some([].into()), 200, &partitions(2)));
        assert!(changes.grown.is_empty());
        self.done(&changes);
        let (second, _) = self.beat("a", first.epoch).unwrap();
        assert_eq!((second.assignment, second.interval_ms), (Some(partitions(2)), 5_000));
        second.epoch
    }

    fn restart(&mut self) {
        let mut successor = Coordinator::new(settings());
        replay(&mut successor, &self.sim.log.records[self.sim.log.start..self.sim.log.committed]);
        successor.loaded(self.sim.now(), |_, _| false);
        self.sim.coordinator = successor;
    }
}

#[test]
fn new_partitions_are_assigned_when_they_have_a_state() {
    let mut world = World::new();
    let epoch = world.join();
    world.image = grow(&world.image, &[("t", 3)]);
    world.sim.pass(1_000);
    let (answer, changes) = world.beat("a", epoch).unwrap();
    assert_eq!((answer.assignment, &changes.initialize), (None, &[(topic("t"), [2].into())].into()));
    assert_eq!(changes.grown, [topic("t")].into());
    assert!(world.beat("a", epoch).unwrap().1.is_empty());
    world.sim.pass(5_000);
    assert_eq!(world.beat("a", epoch).unwrap().1, changes, "it is repeated after a pause");
    world.restart();
    assert_eq!(world.beat("a", epoch).unwrap().1, changes, "and by the next coordinator");
    world.done(&changes);
    assert_eq!(world.beat("a", epoch).unwrap().0.assignment, Some(partitions(3)));
    assert_eq!(
        world.beat("a", epoch).map(|(answer, _)| answer.epoch),
        Ok(epoch + 1),
        "the response may have been lost"
    );
    assert_eq!(world.beat("a", epoch + 2), Err(GroupError::FencedMemberEpoch));
}

#[test]
fn a_partition_whose_first_state_has_failed_is_no_added_one() {
    let mut world = World::new();
    let (first, mut changes) = world.beat("a", 0).unwrap();
    changes.leave_out(LogId { topic: topic("t"), partition: 1 }, false);
    world.done(&changes);
    world.sim.pass(5_000);
    let (_, repeated) = world.beat("a", first.epoch).unwrap();
    assert_eq!((repeated.initialize, repeated.grown), (partitions(2), [].into()));
}

#[test]
fn members_are_limited_and_time_out() {
    let mut world = World::new();
    let epoch = world.join();
    ["b", "c", "d"].into_iter().for_each(|member| drop(world.beat(member, 0).unwrap()));
    assert_eq!(world.beat("e", 0), Err(GroupError::GroupFull));
    world.restart();
    world.sim.pass(45_001);
    assert_eq!(world.beat("a", epoch), Err(GroupError::UnknownMember));
    world.sim.coordinator.expire_offsets(Timestamp(i64::MAX));
    assert_eq!(world.sim.coordinator.group("g").map(|group| group.state_name()), Some("Empty"), "it does not expire");
}

#[test]
fn a_group_is_deleted_after_its_states() {
    let mut world = World::new();
    world.join();
    let delete = |world: &mut World| {
        world.sim.coordinator.delete_share_states(world.sim.now(), &world.image, "g", None, 0);
        let Reply::ShareStates(changes) = world.reply() else { panic!("another reply") };
        changes
    };
    assert_eq!(delete(&mut world), Err(GroupError::NotEmpty));
    world.beat("a", LEAVE).unwrap();
    let changes = delete(&mut world).unwrap();
    assert_eq!(changes.delete, partitions(2));
    world.restart();
    world.sim.coordinator.delete_group("g", 0);
    assert_eq!(world.reply(), Reply::Stored(Err(GroupError::NotAvailable)));
    let (_, repeated) = world.beat("b", 0).unwrap();
    assert_eq!(
        (repeated.initialize, repeated.delete),
        ([].into(), partitions(2)),
        "a member finishes the deletion first"
    );
    world.beat("b", LEAVE).unwrap();
    world.done(&changes);
    world.sim.coordinator.delete_group("g", 0);
    assert_eq!((world.reply(), world.sim.coordinator.live_records()), (Reply::Stored(Ok(())), 0));
}

#[test]
fn a_share_group_takes_no_consumers_and_no_offsets() {
    let mut world = World::new();
    world.join();
    world.beat("a", LEAVE).unwrap();
    let beat = consumer::Heartbeat { group: "g".into(), member_id: "c".into(), ..Default::default() };
    world.sim.coordinator.consumer_heartbeat(world.sim.now(), &world.image, beat, 0);
    assert_eq!(world.reply(), Reply::Heartbeat(Err(GroupError::OtherType)));
    assert_eq!(world.sim.coordinator.check_fetch("g", None, -1), Ok(()), "tools get an empty list, as from Kafka");
    let commit = Commit { group: "g".into(), generation: -1, ..Commit::default() };
    assert_eq!(world.sim.coordinator.commit(world.sim.now(), commit, 0), Err((GroupError::NotFound, 0)));
}

#[test]
fn each_partition_and_each_member_gets_its_share_and_keeps_it() {
    let topics = BTreeSet::from([topic("t")]);
    for count in 1..12 {
        let mut previous: Vec<Partitions> = Vec::new();
        for members in 1..12usize {
            let run = |previous: &[Partitions]| {
                let member = |at| Subscriber { id: "", instance_id: None, topics: &topics, previous: previous.get(at) };
                assign(&(0..members).map(member).collect::<Vec<_>>(), &partitions(count))
            };
            let assigned = run(&previous);
            let sizes: BTreeSet<usize> = assigned.iter().map(|one| one[&topic("t")].len()).collect();
            assert!(sizes.last().unwrap() - sizes.first().unwrap() <= 1, "{members} on {count}: {assigned:?}");
            for partition in 0..count {
                let owners = assigned.iter().filter(|one| one[&topic("t")].contains(&partition)).count();
                assert_eq!(owners, members.div_ceil(count as usize), "{members} on {count}");
            }
            assert_eq!(run(&assigned), assigned, "{members} on {count}");
            previous = assigned;
        }
    }
}
