//! Offsets are kept for the retention after the last member has left, however old they are.

use super::*;
use crate::group::joining::Join;
use crate::group::members::Protocol;
use crate::group::offsets::{Commit, OffsetToCommit};
use crate::time::Timestamp;

/// A group with one member, and an offset that is older than the retention.
fn with_old_offset() -> (World, Client) {
    let mut world = World::new(&[("t", 1)]);
    let offset = OffsetToCommit { topic: "t".into(), topic_id: topic("t"), ..OffsetToCommit::default() };
    let commit = Commit { group: GROUP.into(), generation: -1, offsets: vec![offset], ..Commit::default() };
    assert!(world.sim.coordinator.commit(world.sim.now(), commit, 0).is_ok());
    world.sim.commit_writes();
    world.sim.pass(2_000_000);
    let mut client = Client::new("a", &["t"]);
    client.turn(&mut world);
    assert_eq!(world.sim.coordinator.expire_offsets(world.sim.now().wall), 0);
    (world, client)
}

/// A new coordinator must neither forget the time nor start it again.
fn assert_retention_starts(mut world: World, start: Timestamp) {
    let end = start.0 + settings().offsets_retention_ms;
    assert_eq!(world.sim.coordinator.expire_offsets(Timestamp(end - 1)), 0);
    world.sim.pass(5_000);
    world.restart();
    assert_eq!(world.sim.coordinator.expire_offsets(Timestamp(end - 1)), 0);
    assert_eq!(world.sim.coordinator.expire_offsets(Timestamp(end)), 1);
    world.sim.commit_writes();
    assert_eq!(world.state(), "Dead");
}

#[test]
fn the_retention_starts_when_the_last_member_leaves() {
    let (mut world, mut client) = with_old_offset();
    world.sim.pass(3_000);
    client.leave(&mut world);
    let left = world.sim.now().wall;
    assert_retention_starts(world, left);
}

#[test]
fn the_retention_starts_when_the_last_session_ends() {
    let (mut world, _) = with_old_offset();
    world.sim.pass(45_000);
    world.sim.commit_writes();
    assert_eq!(world.state(), "Empty");
    let ended = world.sim.now().wall;
    assert_retention_starts(world, ended);
}

#[test]
fn an_incomplete_classic_join_does_not_change_the_retention() {
    let (mut world, mut client) = with_old_offset();
    client.leave(&mut world);
    let left = world.sim.now().wall;
    world.sim.pass(3_000);
    let join = Join {
        group: GROUP.into(),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: Default::default() }],
        session_timeout_ms: 45_000,
        requires_known_member_id: true,
        ..Join::default()
    };
    world.sim.coordinator.join(world.sim.now(), join, 100);
    world.sim.commit_writes();
    assert_eq!(world.sim.coordinator.group(GROUP).map(|group| group.group_type()), Some(None));
    assert_retention_starts(world, left);
}

#[test]
fn the_stored_time_does_not_delay_the_next_member() {
    let (mut world, mut client) = with_old_offset();
    client.leave(&mut world);
    let mut next = Client::new("b", &["t"]);
    next.turn(&mut world);
    assert_eq!(next.len(), 1);
}
