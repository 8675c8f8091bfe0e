//! The rules of heartbeats and commits, one at a time.

use super::*;
use crate::group::coordinator::NotConverted;
use crate::group::group_members::members::LEAVE_FOR_A_WHILE;
use crate::group::joining::Join;
use crate::group::members::Protocol;
use crate::group::membership::{Leaver, Sync};
use crate::group::offsets::{Commit, OffsetToCommit};
use crate::group::streams::records::Endpoint;

/// A group with 4 active tasks.
fn stable(standbys: i32, ids: &[&str]) -> (World, Vec<Client>) {
    let mut world = World::ready(standbys, 2);
    let mut clients: Vec<Client> = ids.iter().map(|id| Client::new(id)).collect();
    world.settle(&mut clients);
    (world, clients)
}

fn codes(answer: &Answer) -> Vec<StatusCode> {
    answer.statuses.iter().map(|status| status.code).collect()
}

/// Commits offset 7.
fn commit(world: &mut World, member: &str, epoch: i32, name: &str, partition: i32) -> Result<(), GroupError> {
    let offset =
        OffsetToCommit { topic: name.into(), topic_id: topic(name), partition, offset: 7, ..Default::default() };
    let commit = Commit {
        group: GROUP.into(),
        member_id: member.into(),
        generation: epoch,
        knows_member_epochs: true,
        offsets: vec![offset],
        ..Commit::default()
    };
    let result = world.sim.coordinator.commit(world.sim.now(), commit, 1).map(drop).map_err(|(error, _)| error);
    world.sim.commit_writes();
    result
}

#[test]
fn the_first_assignment_waits_for_more_members() {
    let (mut world, mut clients) = (World::ready(0, 2), [Client::new("a"), Client::new("b")]);
    let first = clients[0].turn(&mut world);
    assert!(first.epoch > 0, "with epoch 0 it would join again");
    assert_eq!((codes(&first), world.state()), (vec![StatusCode::AssignmentDelayed], "Assigning"));
    world.sim.pass(2_999);
    clients[1].turn(&mut world);
    clients[0].turn(&mut world);
    assert_eq!(owned(&clients), (0, 0));
    world.sim.pass(1);
    assert!(clients.iter_mut().all(|client| client.turn(&mut world).statuses.is_empty()));
    assert_eq!((owned(&clients[..1]), owned(&clients[1..]), world.state()), ((2, 0), (2, 0), "Stable"));
}

#[test]
fn tasks_wait_for_their_topics() {
    let (mut world, mut clients) = (World::new(0, &[]), [Client::new("a")]);
    world.run(&mut clients, 5);
    let answer = clients[0].turn(&mut world);
    assert_eq!((codes(&answer), world.state()), (vec![StatusCode::MissingSourceTopics], "NotReady"));
    world.image = grow(&world.image, &[("in", 3)]);
    world.sim.pass(1_000);
    let answer = clients[0].turn(&mut world);
    assert_eq!((codes(&answer), owned(&clients)), (vec![StatusCode::MissingInternalTopics], (0, 0)));
    assert_eq!(answer.missing, [internal("ch", 3), internal("re", 3)]);
    world.image = grow(&world.image, &[("re", 3), ("ch", 3)]);
    world.settle(&mut clients);
    assert_eq!(owned(&clients), (6, 0));

    world.image = grow(&world.image, &[("in", 4)]);
    world.run(&mut clients, 3);
    let answer = clients[0].turn(&mut world);
    assert_eq!((codes(&answer), owned(&clients)), (vec![StatusCode::IncorrectlyPartitionedTopics], (0, 0)));
    world.image = grow(&world.image, &[("re", 4), ("ch", 4)]);
    world.settle(&mut clients);
    assert_eq!(owned(&clients), (8, 0));
}

#[test]
fn a_task_moves_when_it_is_revoked_or_the_time_for_that_has_passed() {
    for revokes in [true, false] {
        let (mut world, mut clients) = stable(0, &["a"]);
        let (old, mut new) = (&mut clients[0], Client::new("b"));
        let epoch = old.epoch;
        for _ in 0..20 {
            world.sim.pass(1_000);
            new.turn(&mut world);
            old.beat(&mut world);
        }
        assert_eq!((old.epoch, owned([&new]), world.state()), (epoch, (0, 0), "Reconciling"));
        if revokes {
            old.turn(&mut world);
            old.turn(&mut world);
        }
        world.sim.pass(1_000);
        new.turn(&mut world);
        assert_eq!(owned([&new]), (if revokes { 2 } else { 4 }, 0));
        assert_eq!(world.beat(old.request()).err(), (!revokes).then_some(GroupError::UnknownMember));
    }
}

#[test]
fn a_thread_waits_for_the_standby_task_of_its_own_process() {
    let (mut world, mut clients) = stable(1, &["a", "b1"]);
    assert_eq!(owned(&clients), (4, 2));
    clients.push(Client::new("b2"));
    clients.remove(0).leave(&mut world);
    // b1 does not give its standby task up.
    for _ in 0..5 {
        world.sim.pass(1_000);
        clients[1].turn(&mut world);
        clients[0].beat(&mut world);
    }
    assert_eq!(owned(&clients), (3, 1));
    world.settle(&mut clients);
    assert_eq!(owned(&clients), (4, 0));
}

#[test]
fn a_static_member_returns_to_its_tasks() {
    let with = |id| Client { instance: Some("i".into()), ..Client::new(id) };
    let (mut world, mut clients) = (World::ready(1, 2), [with("a1"), Client::new("b")]);
    world.settle(&mut clients);
    let (before, mut successor) = (clients.clone(), with("a2"));
    assert_eq!(world.beat(successor.request()), Err(GroupError::UnreleasedInstance));
    world.beat(Heartbeat { epoch: LEAVE_FOR_A_WHILE, ..before[0].request() }).expect("it leaves");
    world.restart();
    world.run(&mut clients[1..], 10);
    successor.turn(&mut world);
    assert_eq!((successor.epoch, &successor.owned), (before[0].epoch, &before[0].owned));
    assert_eq!((clients[1].epoch, &clients[1].owned, world.state()), (before[1].epoch, &before[1].owned, "Stable"));
    assert_eq!(world.beat(before[0].request()), Err(GroupError::FencedInstance));

    world.beat(Heartbeat { epoch: LEAVE_FOR_A_WHILE, ..successor.request() }).expect("it leaves");
    world.run(&mut clients[1..], 50);
    assert_eq!(owned(&clients[1..]), (4, 0), "its session has ended");
}

#[test]
fn a_changed_topology_is_refused_and_an_older_one_is_stale() {
    let mut world = World::ready(0, 2);
    let mut join = |id, epoch, length: usize| {
        let topology = Topology { epoch, subtopologies: word_count().subtopologies[..length].to_vec() };
        let answer = world.beat(Heartbeat { topology: Some(topology), ..Client::new(id).request() });
        answer.map(|answer| codes(&answer).contains(&StatusCode::StaleTopology))
    };
    assert_eq!([join("a", 1, 2), join("b", 1, 2), join("c", 0, 1)], [Ok(false), Ok(false), Ok(true)]);
    assert_eq!([join("d", 1, 1), join("e", 2, 2)], [Err(GroupError::TopologyChanged); 2]);
    assert_eq!(world.group().map(|group| group.members().len()), Some(3));
}

#[test]
fn tasks_that_the_topology_does_not_have_are_refused() {
    let (mut world, clients) = stable(0, &["a"]);
    for (subtopology, partition) in [("0", 2), ("0", -1), ("2", 0)] {
        let owned = [(Tasks { role: Role::Active, subtopology: subtopology.into() }, [partition].into())];
        let beat = Heartbeat { owned: Some(owned.into()), ..clients[0].request() };
        assert_eq!(world.beat(beat), Err(GroupError::UnknownTask));
    }
}

#[test]
fn a_shutdown_reaches_all_members_and_ends_with_the_last() {
    let (mut world, mut clients) = stable(0, &["a", "b"]);
    world.beat(Heartbeat { epoch: LEAVE, shuts_down: true, ..clients[0].request() }).expect("it leaves");
    clients[0] = Client::new("c");
    for client in &mut clients {
        assert!(codes(&client.turn(&mut world)).contains(&StatusCode::ShutdownApplication));
    }
    clients.iter().for_each(|client| client.leave(&mut world));
    assert_eq!(codes(&Client::new("d").turn(&mut world)), [StatusCode::AssignmentDelayed]);
}

#[test]
fn endpoints_name_the_input_partitions_and_change_their_epoch_with_them() {
    let (mut world, mut clients) = stable(1, &["a"]);
    let endpoint = Endpoint { host: "a".into(), port: 80 };
    world.beat(Heartbeat { endpoint: Some(endpoint.clone()), ..clients[0].request() }).expect("a member");
    let alone = clients[0].turn(&mut world).endpoints.expect("endpoints");
    assert_eq!(alone.members[0].active, [("in".into(), [0, 1].into()), ("re".into(), [0, 1].into())].into());
    clients.push(Client::new("b"));
    world.settle(&mut clients);
    let shared = clients[1].turn(&mut world).endpoints.expect("endpoints");
    let [only] = &shared.members[..] else { panic!("b has no endpoint: {shared:?}") };
    assert_eq!((&only.endpoint, &only.active["re"], &only.standby["re"]), (&endpoint, &[0].into(), &[1].into()));
    assert_ne!(shared.epoch, alone.epoch);
    world.restart();
    assert_eq!(clients[1].turn(&mut world).endpoints, Some(shared));
}

#[test]
fn commits_with_an_older_epoch_are_valid_for_active_tasks_of_that_epoch() {
    let (mut world, mut clients) = stable(1, &["a"]);
    let old = clients[0].epoch;
    clients.push(Client::new("b"));
    world.settle(&mut clients);
    // The epochs of the tasks are stored.
    world.restart();
    let (epoch, stale) = (clients[0].epoch, Err(GroupError::StaleMemberEpoch));
    assert_eq!(in_role(&clients[0].owned, Role::Active), [("0".into(), 0), ("1".into(), 0)].into());
    assert_eq!([commit(&mut world, "a", old, "in", 0), commit(&mut world, "a", old, "re", 0)], [Ok(()); 2]);
    assert_eq!(commit(&mut world, "a", old, "re", 1), stale, "it is a standby task now");
    assert_eq!(commit(&mut world, "a", old, "ch", 0), stale, "no task reads it");
    assert_eq!(commit(&mut world, "b", old, "re", 1), stale, "b got it later");
    assert_eq!(commit(&mut world, "b", epoch, "re", 1), Ok(()));
    assert_eq!(commit(&mut world, "b", epoch + 1, "re", 1), stale);
    assert_eq!(commit(&mut world, "x", epoch, "re", 1), Err(GroupError::UnknownMember));
}

#[test]
fn a_new_coordinator_changes_nothing() {
    let (mut world, mut clients) = stable(1, &["a1", "a2", "b"]);
    world.restart();
    let written = world.sim.log.records.len();
    world.settle(&mut clients);
    assert_eq!((world.sim.log.records.len(), owned(&clients)), (written, (4, 2)));
}

/// A member with the classic protocol joins and gets its assignment. Returns its id.
fn join_classic(world: &mut World) -> Result<String, GroupError> {
    let join = Join {
        group: GROUP.into(),
        fresh: 1u64.into(),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "stream".into(), metadata: Default::default() }],
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 60_000,
        ..Join::default()
    };
    world.sim.coordinator.join(world.sim.now(), join, 2);
    world.sim.commit_writes();
    let Some(Reply::Joined(joined)) = world.sim.replies.remove(&2) else { panic!("no answer") };
    joined.error.map_or(Ok(()), Err)?;
    let (member_id, generation) = (joined.member_id, joined.generation);
    let sync = Sync { group: GROUP.into(), member_id: member_id.clone(), generation, ..Sync::default() };
    world.sim.coordinator.sync(world.sim.now(), sync, 3);
    world.sim.commit_writes();
    assert_eq!(commit(world, &member_id, generation, "in", 0), Ok(()));
    Ok(member_id)
}

#[test]
fn an_empty_classic_group_becomes_a_streams_group_and_back_with_its_offsets() {
    let (mut world, mut clients) = (World::ready(0, 2), [Client::new("a")]);
    let offsets = |world: &World| world.sim.coordinator.group(GROUP).expect("the group").offsets.clone();
    let member_id = join_classic(&mut world).expect("a new group");
    let committed = offsets(&world);
    assert_eq!(world.beat(clients[0].request()), Err(GroupError::NotConverted(NotConverted::Streams)));
    world.sim.coordinator.leave(world.sim.now(), GROUP, &[Leaver { member_id, instance_id: None }]);
    world.settle(&mut clients);
    world.restart();
    world.settle(&mut clients);
    assert_eq!((owned(&clients), offsets(&world)), ((4, 0), committed));
    assert!(
        world.sim.coordinator.group(GROUP).is_some_and(|group| group.stored.is_none()),
        "the generation is deleted"
    );

    assert_eq!(join_classic(&mut world), Err(GroupError::InconsistentProtocol));
    assert_eq!(commit(&mut world, "a", clients[0].epoch, "re", 1), Ok(()));
    let of_streams = offsets(&world).get("re", 1).cloned().expect("it is committed");
    clients[0].leave(&mut world);
    join_classic(&mut world).expect("the streams group is empty");
    world.restart();
    assert!(world.group().is_some_and(StreamsGroup::is_deleted));
    assert_eq!((world.state(), offsets(&world).get("re", 1)), ("Stable", Some(&of_streams)));
}

#[test]
fn the_retention_of_offsets_starts_when_the_last_member_leaves() {
    let (mut world, clients) = stable(0, &["a"]);
    assert_eq!(commit(&mut world, "a", clients[0].epoch, "in", 0), Ok(()));
    world.sim.pass(5_000);
    clients[0].leave(&mut world);
    let mut time = world.sim.now().wall;
    world.restart();
    time.0 += settings().offsets_retention_ms - 1;
    assert_eq!(world.sim.coordinator.expire_offsets(time), 0);
    time.0 += 1;
    assert_eq!(world.sim.coordinator.expire_offsets(time), 1);
}

/// The handler of heartbeats refuses such a topology, but earlier releases have stored it.
#[test]
fn a_stored_group_above_the_limits_is_loaded_and_served() {
    let mut world = World::ready(0, 2);
    let subtopologies = (100..400).map(|n| subtopology(&format!("{n:x<30000}"), &["in"], &[])).collect();
    let mut clients = [Client::new("a")];
    let joined = world.beat(Heartbeat { topology: Some(Topology { epoch: 0, subtopologies }), ..clients[0].request() });
    clients[0].epoch = joined.expect("it joins").epoch;
    world.sim.pass(3_000);
    world.sim.coordinator.streams_heartbeat(world.sim.now(), &world.image, clients[0].request(), 0);
    world.sim.collect();
    assert_eq!(world.sim.log.appended.len(), 2, "the target and the current assignment have 9 MB each");
    world.restart();
    clients[0].must_report = true;
    world.settle(&mut clients);
    assert_eq!(owned(&clients), (600, 0));
}
