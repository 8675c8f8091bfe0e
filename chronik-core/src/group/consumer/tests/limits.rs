//! The searches for regular expressions, and groups at their limits.

use super::*;
use crate::coordinator::journal::COMMAND_BYTES_MAX;
use crate::coordinator::simulation::LogRecord;
use crate::group::limits::EXPRESSIONS_MAX;

fn with_regex(id: &str, regex: &str) -> Heartbeat {
    Heartbeat { regex: Some(regex.into()), ..Client::new(id, &[]).request() }
}

/// Returns the searches that a heartbeat begins. They do not end.
fn searches(world: &mut World, beat: Heartbeat) -> Vec<String> {
    world.sim.coordinator.consumer_heartbeat(world.sim.now(), &world.image, beat, 0)
}

#[test]
fn an_expression_that_is_used_again_is_resolved_at_once() {
    let mut world = World::new(&[("alpha", 2)]);
    for _ in 0..2 {
        world.beat(with_regex("m", "a.*")).expect("it joins");
        let group = &world.sim.coordinator.group(GROUP).expect("the group").consumers;
        assert!(group.resolved("a.*").is_some_and(|found| found.topics.contains("alpha")));
        world.beat(Heartbeat { epoch: LEAVE, ..with_regex("m", "") }).expect("it leaves");
    }
}

#[test]
fn each_expression_has_one_search_at_a_time() {
    let mut world = World::new(&[("alpha", 2)]);
    world.beat(with_regex("a", "a.*")).expect("it joins");
    assert_eq!(searches(&mut world, with_regex("b", "b.*")), ["b.*"], "the result of the other one is recent");
    world.image = grow(&world.image, &[("beta", 2)]);
    world.sim.pass(20_000);
    assert!(searches(&mut world, with_regex("b", "b.*")).is_empty());
    world.sim.coordinator.topics_found(world.sim.now(), &world.image, GROUP, [("b.*".into(), [].into())].into());
    assert_eq!(searches(&mut world, with_regex("b", "b.*")), ["a.*", "b.*"]);
    let changes = (0..2 * EXPRESSIONS_MAX).map(|n| searches(&mut world, with_regex("b", &n.to_string())).len());
    assert_eq!(2 + changes.sum::<usize>(), EXPRESSIONS_MAX);
}

#[test]
fn a_group_has_a_limited_number_of_expressions() {
    let mut world = World::new(&[]);
    for n in (0..EXPRESSIONS_MAX).map(|n| n.to_string()) {
        world.beat(with_regex(&n, &n)).expect("it joins");
    }
    assert_eq!(world.beat(with_regex("new", "new")), Err(GroupError::TooManyExpressions));
    world.beat(with_regex("new", "0")).expect("the group has this expression");
    world.beat(with_regex("1", "other")).expect("it replaces an expression");
}

#[test]
fn a_change_of_many_members_is_split_and_begins_with_the_group_epoch() {
    let mut world = World::new(&[("t", 4)]);
    for n in 0..300 {
        world.beat(Client::new(&format!("{n:x<30000}"), &["t"]).request()).expect("it joins");
    }
    let consumers = |world: &World| {
        let group = &world.sim.coordinator.group(GROUP).expect("the group").consumers;
        (group.epoch().epoch, group.members().len())
    };
    let (epoch, _) = consumers(&world);
    world.sim.pass(45_000);
    let bytes = |record: &LogRecord| match record {
        LogRecord::Final((key, value)) => (key.len() + value.as_ref().map_or(0, |value| value.len())) as u64,
        _ => 0,
    };
    for (_, first, end) in &world.sim.log.appended {
        assert!(world.sim.log.records[*first..*end].iter().map(bytes).sum::<u64>() <= COMMAND_BYTES_MAX);
    }
    // Only the first batch is committed.
    world.sim.commit_one();
    world.sim.fail_writes();
    let (later, members) = consumers(&world);
    assert!(later > epoch && (1..300).contains(&members), "epoch {later}, {members} members");
    world.restart();
    assert_eq!(consumers(&world), (later, members));
    let mut clients = [Client::new("new", &["t"])];
    (0..3).for_each(|_| world.settle(&mut clients));
    assert_eq!(clients[0].len(), 4);
}
