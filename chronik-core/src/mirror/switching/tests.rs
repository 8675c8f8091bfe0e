use super::*;
use crate::metadata::mirror::{Mirror, MirroredPartition, Source};
use crate::mirror::lock::{allow, deny};
use std::collections::BTreeSet;

const ID: TopicId = TopicId([7; 16]);

fn at(end: i64) -> LogEnd {
    LogEnd { end: Offset(end), stable: Offset(end) }
}

fn mirrored(state: State) -> Mirrored {
    let source = Source { cluster_id: "old".into(), topic_id: ID, addresses: String::new() };
    let mirror = Mirror { state, source, partitions: vec![MirroredPartition::default()], ..Mirror::default() };
    Mirrored { name: "t".into(), id: TopicId([1; 16]), mirror, seen: None }
}

/// One topic with one partition, at a source of two brokers that allows everyone.
struct World {
    observed: Observed,
    switch: Switch,
    now: Monotonic,
}

impl World {
    fn new() -> Self {
        let source = Some(SourceTopic { id: ID, ends: vec![at(10)], epochs: vec![LeaderEpoch(3)] });
        let observed = Observed {
            rules: Ok(Rules { by_broker: vec![BTreeSet::new(); 2], allows_everyone: Some(true) }),
            transactions: Vec::new(),
            cluster_id: "old".into(),
            topics: vec![Topic { mirrored: mirrored(State::Following), here: vec![at(7)], source }],
            members: Some(Vec::new()),
        };
        Self {
            observed,
            switch: Switch::new(Options { producers_are_stopped: false, lag_max: 5 }),
            now: Monotonic::default(),
        }
    }

    fn topic(&mut self) -> &mut Topic {
        &mut self.observed.topics[0]
    }

    fn source(&mut self) -> &mut Vec<LogEnd> {
        &mut self.topic().source.as_mut().expect("it exists").ends
    }

    fn brokers(&mut self) -> &mut Vec<BTreeSet<Acl>> {
        &mut self.observed.rules.as_mut().expect("it has an authorizer").by_broker
    }

    fn next(&mut self) -> Result<Step, Refusal> {
        self.switch.next(self.now, &self.observed)
    }

    fn apply(&mut self, changes: &[MirrorChange]) {
        let mirror = &mut self.topic().mirrored.mirror;
        assert!(changes[0].version == mirror.version && mirror.state.may_become(changes[0].state));
        (mirror.state, mirror.version) = (changes[0].state, mirror.version + 1);
        mirror.source_changes.clone_from(&changes[0].source_changes);
        mirror.partitions[0].switch_offset = changes[0].switch_offsets.first().copied();
    }

    /// Carries out a step, and returns its name.
    fn step(&mut self) -> &'static str {
        let step = self.next().expect("no refusal");
        match &step {
            Step::Begin(changes) | Step::Complete(changes) => self.apply(changes),
            Step::Lock(acls) => self.brokers().iter_mut().for_each(|rules| rules.extend(acls.iter().cloned())),
            Step::Copy => {
                self.topic().here = self.source().clone();
                let leaders = self.topic().leaders().collect();
                self.switch.copied(&leaders);
            }
            Step::CopyGroups => self.switch.groups_copied(),
            Step::Wait => self.now = self.now + PAUSE,
            _ => {}
        }
        match step {
            Step::Begin(_) => "begin",
            Step::Lock(_) => "lock",
            Step::Copy => "copy",
            Step::Wait => "wait",
            Step::CopyGroups => "groups",
            Step::Complete(_) => "complete",
            Step::Done => "done",
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn takes(&mut self, steps: &str) -> &mut Self {
        assert_eq!(steps.split(' ').map(|_| self.step()).collect::<Vec<_>>().join(" "), steps);
        self
    }

    fn switch_offset(&mut self) -> Option<i64> {
        self.topic().mirrored.mirror.partitions[0].switch_offset.map(|offset| offset.0)
    }
}

#[test]
fn a_switch_stores_its_lock_first_and_continues_after_a_crash_in_any_step() {
    let all = ["begin", "lock", "lock", "copy", "wait", "groups", "complete", "done"];
    for crash in 1..all.len() {
        let mut world = World::new();
        world.takes(&all[..crash].join(" "));
        let stored = [SourceChange::AddedAcl(allow("t")), SourceChange::AddedAcl(deny("t"))];
        assert_eq!(world.topic().mirrored.mirror.source_changes, stored);
        world.switch = Switch::new(world.switch.options);
        // The checks after the lock are repeated.
        world.takes(&all[if crash == 7 { 7 } else { crash.min(3) }..].join(" "));
        assert_eq!(world.switch_offset(), Some(10));
    }
}

#[test]
fn a_switch_is_refused_before_it_changes_anything() {
    let refusal = |change: fn(&mut World)| {
        let mut world = World::new();
        change(&mut world);
        world.next().expect_err("refused")
    };
    let topic = || "t".to_owned();
    assert_eq!(refusal(|it| it.source()[0] = at(13)), Refusal::Lag(6));
    assert_eq!(refusal(|it| it.source().push(at(3))), Refusal::Lag(6));
    assert_eq!(refusal(|it| it.observed.members = Some(vec!["g".into()])), Refusal::Members(vec!["g".into()]));
    assert_eq!(
        refusal(|it| it.observed.cluster_id = "other".into()),
        Refusal::OtherCluster { topic: topic(), expected: "old".into() }
    );
    assert_eq!(refusal(|it| it.topic().source = None), Refusal::OtherTopic { topic: topic() });
    assert_eq!(
        refusal(|it| it.topic().mirrored.mirror.source.topic_id = TopicId([8; 16])),
        Refusal::OtherTopic { topic: topic() }
    );
    let truncated = Refusal::Truncated { topic: topic(), partition: 0, here: Offset(7), source: Offset(6) };
    assert_eq!(refusal(|it| it.source()[0] = at(6)), truncated);
    let open = Refusal::NoLock { topic: topic(), why: NoLock::NoAuthorizer };
    assert_eq!(refusal(|it| it.observed.rules = Err(NoLock::NoAuthorizer)), open);
    let stopped = Refusal::State { topic: topic(), state: State::Stopped };
    assert_eq!(refusal(|it| it.topic().mirrored.mirror.state = State::Stopped), stopped);
}

#[test]
fn stopped_producers_need_no_lock_but_a_later_attempt_may_add_one() {
    let mut world = World::new();
    world.switch = Switch::new(Options { producers_are_stopped: true, lag_max: 5 });
    world.takes("begin copy wait groups");
    assert!(world.brokers()[0].is_empty() && world.topic().mirrored.mirror.source_changes.is_empty());
    world.switch = Switch::default();
    world.takes("begin lock lock copy wait groups complete");
}

#[test]
fn the_lock_must_be_on_every_broker_until_the_end() {
    let mut world = World::new();
    world.takes("begin lock lock copy wait groups").brokers()[1].remove(&deny("t"));
    assert_eq!(world.next(), Ok(Step::Lock(vec![deny("t")])));
    world.takes("lock copy wait groups complete");
}

#[test]
fn a_rule_that_only_a_late_broker_shows_delays_the_lock() {
    let mut world = World::new();
    world.brokers()[1].insert(allow("t"));
    world.takes("wait wait").brokers()[1].clear();
    world.takes("begin");
    assert_eq!(world.topic().mirrored.mirror.source_changes, [allow("t"), deny("t")].map(SourceChange::AddedAcl));
}

#[test]
fn a_late_write_or_a_new_partition_repeats_all_checks() {
    let mut world = World::new();
    world.takes("begin lock lock copy wait groups").source()[0] = at(11);
    assert_eq!(world.takes("copy").switch.pending(), &Pending::Writes);
    world.takes("wait groups").source().push(at(0));
    assert_eq!(world.takes("copy wait groups complete").switch_offset(), Some(11));
}

#[test]
fn equal_ends_are_compared_until_that_succeeds() {
    let mut world = World::new();
    world.topic().here = vec![at(10)];
    world.takes("begin lock lock");
    assert_eq!([world.next(), world.next()], [Ok(Step::Copy), Ok(Step::Copy)]);
}

#[test]
fn a_switch_waits_for_transactions_with_and_without_records() {
    let mut world = World::new();
    world.observed.transactions = vec!["shop".into()];
    assert_eq!(
        world.takes("begin lock lock copy wait wait").switch.pending(),
        &Pending::Transactions(vec!["shop".into()])
    );
    world.observed.transactions.clear();
    world.source()[0].stable = Offset(4);
    let (topic, partition, offset) = ("t".to_owned(), 0, Offset(4));
    assert_eq!(
        world.takes("wait").switch.pending(),
        &Pending::UnstableAtSource { topic: topic.clone(), partition, offset }
    );
    (world.source()[0], world.topic().here[0].stable) = (at(10), offset);
    assert_eq!(world.takes("wait").switch.pending(), &Pending::UnstableHere { topic, partition, offset });
    world.source()[0] = at(11);
    assert_eq!(world.takes("copy wait groups complete").switch_offset(), Some(11));
}

#[test]
fn groups_are_copied_again_after_they_had_members() {
    let mut world = World::new();
    world.takes("begin lock lock copy wait groups").observed.members = None;
    assert_eq!(world.next(), Ok(Step::LookAtGroups));
    world.observed.members = Some(vec!["g".into()]);
    world.takes("wait wait").observed.members = Some(Vec::new());
    world.takes("groups complete");
}

#[test]
fn a_cancel_fences_the_switch_before_it_unlocks_the_source() {
    let mut world = World::new();
    world.takes("begin lock lock copy wait groups");
    let next = |world: &mut World| cancel(std::slice::from_ref(&world.topic().mirrored));
    let Ok(Cancel::Follow(changes)) = next(&mut world) else { panic!("it follows first") };
    world.apply(&changes);
    assert_eq!(world.next(), Ok(Step::Unlock(vec![allow("t"), deny("t")])));
    assert_eq!(Switch::default().next(world.now, &world.observed), Err(Refusal::ChangesRemain { topic: "t".into() }));
    let Ok(Cancel::TakeBack(changes)) = next(&mut world) else { panic!("the lock is still stored") };
    world.apply(&changes);
    assert_eq!(next(&mut world), Ok(Cancel::Done));
    assert_eq!(cancel(&[mirrored(State::Switched)]), Err(Refusal::State { topic: "t".into(), state: State::Switched }));
}

#[test]
fn only_a_switched_topic_is_finished() {
    for state in State::ALL {
        let states = finish(&[mirrored(state)]).map(|changes| changes.iter().map(|it| it.state).collect::<Vec<_>>());
        let expected =
            if state == State::Switched { Some(vec![State::Finished]) } else { state.is_final().then(Vec::new) };
        assert_eq!(states.ok(), expected, "{state}");
    }
}

#[test]
fn a_failover_stops_the_copier_before_it_takes_the_ends() {
    let ends = BTreeMap::from([(mirrored(State::Stopped).id, vec![Offset(7)])]);
    let next = |state, ends| fail_over(&[mirrored(state)], ends);
    for state in [State::Following, State::Switching] {
        assert!(matches!(next(state, &ends), FailOver::Stop(changes) if changes[0].state == State::Stopped));
    }
    let opened = mirrored(State::Stopped).change_to(State::FailedOver);
    assert_eq!(fail_over(&[mirrored(State::Stopped)], &BTreeMap::new()), FailOver::ReadEnds);
    assert_eq!(next(State::EndingReturn, &ends), FailOver::Open(vec![opened.clone()]));
    assert_eq!(
        next(State::Stopped, &ends),
        FailOver::Open(vec![MirrorChange { switch_offsets: vec![Offset(7)], ..opened }])
    );
    assert_eq!([State::Switched, State::FailedOver].map(|state| next(state, &ends)), [FailOver::Done, FailOver::Done]);
}

#[test]
fn a_switch_compares_the_copy_with_the_leader_that_has_named_the_end() {
    let mut world = World::new();
    world.takes("begin lock lock copy wait groups");
    let former: Leaders = world.topic().leaders().collect();
    world.topic().source.as_mut().expect("it exists").epochs[0] = LeaderEpoch(4);
    assert_eq!(world.next(), Ok(Step::Copy), "the new leader has the same end, and may have other records");
    world.switch.copied(&former);
    world.takes("copy wait groups complete");
}
