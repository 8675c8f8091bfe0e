//! The rules of the protocol, one by one.

use super::*;
use crate::group::group_members::members::LEAVE_FOR_A_WHILE;
use crate::group::offsets::{Commit, OffsetToCommit};

/// A group whose members have adopted their assignments.
fn stable(members: &[&str], topics: &[(&str, i32)]) -> (World, Vec<Client>) {
    let mut world = World::new(topics);
    let names: Vec<&str> = topics.iter().map(|(name, _)| *name).collect();
    let mut clients: Vec<Client> = members.iter().map(|id| Client::new(id, &names)).collect();
    world.settle(&mut clients);
    assert_eq!(world.state(), "Stable");
    (world, clients)
}

#[test]
fn only_partitions_that_move_are_revoked() {
    let (mut world, mut clients) = stable(&["a", "b"], &[("t", 6)]);
    assert_eq!(clients.iter().map(Client::len).collect::<Vec<_>>(), [3, 3]);
    let before = clients.clone();
    clients.push(Client::new("c", &["t"]));
    world.sim.pass(1_000);
    clients[2].turn(&mut world);
    assert_eq!((clients[2].len(), world.state()), (0, "Reconciling"), "the others still have all partitions");
    let epoch = clients[0].epoch;
    let answer = world.beat(clients[0].request()).expect("a member");
    assert_eq!(answer.epoch, epoch, "the epoch increases when the partition is revoked");
    clients[0].receive(Ok(answer));
    let unreported = world.beat(Heartbeat { owned: None, ..clients[0].request() }).expect("a member");
    assert_eq!((unreported.epoch, unreported.assignment), (epoch, None), "no partitions are reported");
    clients[0].adopt();
    clients[0].turn(&mut world);
    assert_eq!(clients[0].epoch, epoch + 1);
    world.settle(&mut clients);
    assert_eq!(clients.iter().map(Client::len).collect::<Vec<_>>(), [2, 2, 2]);
    for (before, after) in before.iter().zip(&clients) {
        assert!(after.owned[&topic("t")].is_subset(&before.owned[&topic("t")]));
    }
    assert_eq!((owned(&clients).len(), world.state()), (6, "Stable"));
}

#[test]
fn epochs_protect_against_outdated_members() {
    let (mut world, mut clients) = stable(&["a", "b"], &[("t", 4)]);
    let beat = |epoch, owned| Heartbeat { epoch, owned, ..clients[0].request() };
    let epoch = clients[0].epoch;
    assert_eq!(world.beat(beat(epoch + 1, None)), Err(GroupError::FencedMemberEpoch));
    assert_eq!(world.beat(beat(epoch - 1, None)), Err(GroupError::FencedMemberEpoch), "nothing is reported");
    let owned = Some(clients[0].owned.clone());
    assert!(world.beat(beat(epoch - 1, owned)).is_ok(), "the response with the new epoch was lost");
    let foreign = Some(clients[1].owned.clone());
    assert_eq!(world.beat(beat(epoch - 1, foreign)), Err(GroupError::FencedMemberEpoch));
    assert_eq!(world.beat(Heartbeat { member_id: "x".into(), ..beat(epoch, None) }), Err(GroupError::UnknownMember));
    assert_eq!(world.beat(Heartbeat { group: "x".into(), ..beat(epoch, None) }), Err(GroupError::NotFound));
    assert!(world.sim.coordinator.group("x").is_none());
    clients[0].forget();
    world.settle(&mut clients);
    assert_eq!(super::owned(&clients).len(), 4, "a member can always join again");
}

#[test]
fn members_that_are_silent_or_do_not_revoke_are_removed() {
    let (mut world, mut clients) = stable(&["a", "b"], &[("t", 4)]);
    clients.truncate(1);
    for _ in 0..8 {
        world.sim.pass(5_000);
        clients[0].turn(&mut world);
    }
    assert_eq!(clients[0].len(), 2);
    world.sim.pass(5_000);
    world.settle(&mut clients);
    assert_eq!(clients[0].len(), 4, "the session of b has ended");
    let mut other = Client::new("c", &["t"]);
    for _ in 0..13 {
        world.sim.pass(5_000);
        other.turn(&mut world);
        // It does not revoke anything.
        let _ = world.beat(Heartbeat { owned: None, ..clients[0].request() });
    }
    assert_eq!(other.len(), 4, "its own rebalance time-out has passed");
    assert_eq!(world.beat(clients[0].request()), Err(GroupError::UnknownMember));
}

#[test]
fn a_static_member_keeps_its_partitions_while_it_restarts() {
    let mut world = World::new(&[("t", 4)]);
    let mut clients = vec![Client::new("a", &["t"]), Client::new("b", &["t"])];
    clients[0].instance = Some("i".into());
    world.settle(&mut clients);
    let mut successor = Client { id: "a2".into(), epoch: 0, owned: Partitions::new(), ..clients[0].clone() };
    assert_eq!(world.beat(successor.request()), Err(GroupError::UnreleasedInstance));
    let epoch = clients[1].epoch;
    assert!(world.beat(Heartbeat { epoch: LEAVE_FOR_A_WHILE, ..clients[0].request() }).is_ok());
    clients[1].turn(&mut world);
    assert_eq!((clients[1].epoch, clients[1].len()), (epoch, 2));
    successor.turn(&mut world);
    assert_eq!(successor.owned, clients[0].owned);
    assert_eq!(world.beat(clients[0].request()), Err(GroupError::FencedInstance));
    assert_eq!(clients[1].epoch, epoch, "there was no rebalance");
}

#[test]
fn new_partitions_topics_and_regular_expressions_lead_to_new_assignments() {
    let mut world = World::new(&[("alpha", 2), ("beta", 2)]);
    let mut clients = vec![Client::new("a", &[]), Client::new("b", &["beta"])];
    clients[0].regex = Some("a.*".into());
    world.settle(&mut clients);
    assert_eq!(clients.iter().map(Client::len).collect::<Vec<_>>(), [2, 2]);
    world.image = grow(&world.image, &[("alpha", 5)]);
    world.settle(&mut clients);
    assert_eq!(clients[0].len(), 5);
    clients[0].regex = Some("c.*".into());
    let answer = world.beat(Heartbeat { regex: clients[0].regex.clone(), ..clients[0].request() });
    clients[0].receive(answer);
    clients[0].adopt();
    world.settle(&mut clients);
    assert_eq!(clients[0].len(), 0, "no topic matches");
    world.image = grow(&world.image, &[("gamma", 3), ("chi", 1)]);
    world.sim.pass(10_000);
    world.settle(&mut clients);
    assert_eq!(clients.iter().map(Client::len).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn another_preferred_assignor_leads_to_a_new_assignment() {
    let (mut world, mut clients) = stable(&["a", "b"], &[("t", 3), ("u", 3)]);
    assert_eq!(clients.iter().map(Client::len).collect::<Vec<_>>(), [3, 3]);
    let mut prefer = |client: &mut Client, assignor: &str| {
        let answer = world.beat(Heartbeat { assignor: Some(assignor.into()), ..client.request() });
        client.receive(answer);
        world.state()
    };
    assert_eq!(prefer(&mut clients[0], "uniform"), "Stable", "the group has this assignor already");
    assert_eq!(prefer(&mut clients[0], "range"), "Reconciling");
    world.settle(&mut clients);
    assert_eq!(clients.iter().map(Client::len).collect::<Vec<_>>(), [4, 2]);
}

#[test]
fn assignments_are_calculated_once_in_an_interval() {
    let mut world = World::new(&[("t", 8)]);
    let mut clients: Vec<Client> = ["a", "b", "c", "d"].map(|id| Client::new(id, &["t"])).into();
    for client in &mut clients {
        client.turn(&mut world);
    }
    let group = |world: &World| {
        let consumers = &world.sim.coordinator.group(GROUP).expect("a group").consumers;
        (consumers.epoch().epoch, consumers.target_epoch().epoch)
    };
    assert_eq!(group(&world), (4, 1));
    world.sim.pass(1_000);
    clients[0].turn(&mut world);
    assert_eq!(group(&world), (4, 4));
}

#[test]
fn a_clock_that_was_set_back_does_not_delay_assignments() {
    let (mut world, _) = stable(&["a"], &[("t", 2)]);
    let mut now = world.sim.now();
    now.wall.0 -= 3_600_000;
    world.sim.coordinator.consumer_heartbeat(now, &world.image, Client::new("b", &["t"]).request(), 0);
    assert_eq!(world.state(), "Reconciling");
}

#[test]
fn commits_with_an_older_epoch_are_valid_for_partitions_of_that_epoch() {
    let (mut world, mut clients) = stable(&["a"], &[("t", 2)]);
    let old = clients[0].epoch;
    clients.push(Client::new("b", &["t"]));
    world.settle(&mut clients);
    assert!(clients[0].epoch > old && clients[0].len() == 1);
    let kept = *clients[0].owned[&topic("t")].first().expect("a partition");
    let mut commit = |client: &Client, epoch, partition, knows_member_epochs| {
        let offset = OffsetToCommit { topic: "t".into(), topic_id: topic("t"), partition, ..OffsetToCommit::default() };
        let commit = Commit {
            group: GROUP.into(),
            member_id: client.id.clone(),
            generation: epoch,
            knows_member_epochs,
            offsets: vec![offset],
            ..Commit::default()
        };
        world.sim.coordinator.commit(world.sim.now(), commit, 0).map(drop).map_err(|(error, _)| error)
    };
    assert_eq!(commit(&clients[0], old, kept, true), Ok(()));
    assert_eq!(commit(&clients[0], old, 1 - kept, true), Err(GroupError::StaleMemberEpoch), "it was revoked");
    assert_eq!(commit(&clients[1], old, 1 - kept, true), Err(GroupError::StaleMemberEpoch), "b got it later");
    assert_eq!(commit(&clients[1], clients[1].epoch, 1 - kept, true), Ok(()));
    assert_eq!(commit(&clients[1], clients[1].epoch, 1 - kept, false), Err(GroupError::UnsupportedVersion));
    let group = &world.sim.coordinator;
    assert_eq!(group.check_fetch(GROUP, None, -1), Ok(()));
    assert_eq!(group.check_fetch(GROUP, Some("a"), old), Err(GroupError::StaleMemberEpoch));
    assert_eq!(group.check_fetch(GROUP, Some("a"), clients[0].epoch), Ok(()));
}

#[test]
fn a_group_survives_its_coordinator_and_the_last_member() {
    let (mut world, mut clients) = stable(&["a", "b"], &[("t", 4)]);
    world.restart();
    let epochs = clients.iter().map(|client| client.epoch).collect::<Vec<_>>();
    world.settle(&mut clients);
    assert_eq!(clients.iter().map(|client| client.epoch).collect::<Vec<_>>(), epochs, "nothing has changed");
    clients.iter_mut().for_each(|client| client.leave(&mut world));
    assert_eq!(world.state(), "Empty");
    world.sim.coordinator.delete_group(GROUP, 0);
    world.sim.commit_writes();
    assert_eq!((world.state(), world.sim.replies.remove(&0)), ("Dead", Some(Reply::Stored(Ok(())))));
    world.restart();
    assert_eq!(world.state(), "Dead");
}

#[test]
fn a_failed_write_restores_the_committed_state() {
    let (mut world, mut clients) = stable(&["a"], &[("t", 4)]);
    let mut other = Client::new("b", &["t"]);
    world.sim.pass(1_000);
    world.sim.coordinator.consumer_heartbeat(world.sim.now(), &world.image, other.request(), 1_000);
    world.sim.coordinator.consumer_heartbeat(world.sim.now(), &world.image, clients[0].request(), 1_001);
    world.sim.fail_writes();
    for key in [1_000, 1_001] {
        let answer = world.sim.replies.remove(&key);
        assert_eq!(answer, Some(Reply::Heartbeat(Err(GroupError::NotAvailable))), "it was based on the failed write");
    }
    assert_eq!(world.state(), "Stable");
    other.turn(&mut world);
    clients.push(other);
    world.settle(&mut clients);
    assert_eq!(owned(&clients).len(), 4);
}

#[test]
fn a_write_that_may_still_be_committed_stops_assignments() {
    let (mut world, mut clients) = stable(&["a"], &[("t", 4)]);
    world.sim.pass(1_000);
    // In the log, "a" has left. In the coordinator, it has all partitions again.
    let leave = Heartbeat { epoch: LEAVE, ..clients[0].request() };
    world.sim.coordinator.consumer_heartbeat(world.sim.now(), &world.image, leave, 1_000);
    world.sim.leave_writes_unconfirmed();
    clients[0].forget();
    assert_eq!(world.beat(clients[0].request()), Err(GroupError::NotAvailable));
    let elsewhere = Heartbeat { group: "other".into(), ..clients[0].request() };
    assert!(world.beat(elsewhere).is_ok(), "other groups are not concerned");

    world.restart();
    world.settle(&mut clients);
    assert_eq!(owned(&clients).len(), 4);
}
