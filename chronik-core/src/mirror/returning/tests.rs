//! Commands that return one partition to a source which checks producers as a broker does.

use super::*;
use crate::batch::{Batch, Builder, Compression, EndMarker, RecordOut, Records};
use crate::ids::LeaderEpoch;
use crate::metadata::mirror::{Mirror, MirroredPartition, SourceEpoch};
use crate::mirror::lock::deny;
use crate::partition::producers::{MarkerRequest, Producers, Verdict};
use crate::rng::Rng;
use crate::time::Timestamp;

const AT: (usize, usize) = (0, 0);
const TYPE: &str = "message.timestamp.type";
const ABORT: EndMarker = EndMarker { commits: false, coordinator_epoch: 0 };

fn batch_of(value: u8) -> Batch {
    let mut builder = Builder::new(Timestamp(value.into()));
    builder.push(&RecordOut { value: Some(&[value]), ..RecordOut::default() });
    builder.build()
}

/// Both clusters. A log has a character for each offset: `-` stands for a marker or an aborted record.
struct World {
    now: Monotonic,
    topic: Mirrored,
    here: String,
    /// The offsets at the end of the log here that belong to an open transaction.
    open: usize,
    source: Vec<Batch>,
    source_start: i64,
    producers: Producers,
    is_locked: bool,
    replaces_times: bool,
    /// What happens to the next writes.
    fates: Vec<Fate>,
    late: Vec<(Monotonic, Write)>,
}

#[derive(Clone, Copy)]
enum Fate {
    Answered,
    Refused,
    FailsAfterAppend,
    Dropped,
    /// It arrives after this time, and has no answer.
    Late(Duration),
}

impl World {
    /// The topic was switched after the record `a`.
    fn new(since_switch: &str) -> Self {
        let partitions = vec![MirroredPartition { switch_offset: Some(Offset(1)), ..MirroredPartition::default() }];
        let source_changes = vec![SourceChange::AddedAcl(deny("t"))];
        let mirror = Mirror { state: State::Switched, partitions, source_changes, ..Mirror::default() };
        let mut world = Self {
            now: Monotonic::default(),
            topic: Mirrored { name: "t".into(), mirror, ..Mirrored::default() },
            here: format!("a{since_switch}"),
            open: 0,
            source: Vec::new(),
            source_start: 0,
            producers: Producers::default(),
            is_locked: true,
            replaces_times: true,
            fates: Vec::new(),
            late: Vec::new(),
        };
        world.append(batch_of(b'a'));
        world
    }

    fn source_end(&self) -> Offset {
        self.source.last().map_or(Offset::ZERO, |last| last.header.next_offset())
    }

    fn source_log(&self) -> String {
        let of_batch = |batch: &Batch| match batch.header.attributes.is_control() {
            true => vec!['-'],
            false => {
                Records::new(&batch.records).map(|it| it.expect("valid").value.expect("a value")[0].into()).collect()
            }
        };
        self.source.iter().flat_map(of_batch).collect()
    }

    fn append(&mut self, mut batch: Batch) -> Offset {
        let offset = self.source_end();
        (batch.header.base_offset, batch.header.leader_epoch) = (offset, LeaderEpoch(3));
        self.producers.record(&batch.header, EndMarker::of(&batch), Timestamp(0), offset);
        self.source.push(batch);
        offset
    }

    fn arrive(&mut self, write: Write) -> Answer {
        match write {
            Write::Records { batch, .. } => match self.producers.check_sequence(&batch.header) {
                Ok(Verdict::New) if !self.is_locked => {
                    assert!(batch.is_intact() && !self.replaces_times);
                    Answer::Written(Some(self.append(batch)))
                }
                Ok(Verdict::Duplicate(earlier)) => Answer::Written(Some(earlier.base_offset)),
                _ => Answer::Failed,
            },
            Write::Marker { producer, epoch, .. } => {
                let request = MarkerRequest { producer, epoch, marker: ABORT, transaction_version: 0, resolves: false };
                if self.producers.check_marker(&request).is_err() {
                    return Answer::Failed;
                }
                self.append(ABORT.to_batch(producer, epoch, Timestamp(0)));
                Answer::Written(None)
            }
        }
    }

    fn send(&mut self, write: Write) -> Answer {
        match if self.fates.is_empty() { Fate::Answered } else { self.fates.remove(0) } {
            Fate::Answered => return self.arrive(write),
            Fate::Refused => return Answer::Failed,
            Fate::FailsAfterAppend => {
                self.arrive(write);
                return Answer::Failed;
            }
            Fate::Dropped => {}
            Fate::Late(delay) => self.late.push((self.now + delay, write)),
        }
        Answer::Lost
    }

    fn pass_time(&mut self, time: Duration) {
        self.now = self.now + time;
        while let Some(due) = self.late.iter().position(|(at, _)| *at <= self.now) {
            let (_, write) = self.late.remove(due);
            self.arrive(write);
        }
    }

    fn begin(&self, goal: Goal) -> Return {
        let value = if self.replaces_times { "LogAppendTime" } else { "CreateTime" };
        let settings = vec![Setting { name: TYPE.into(), value: value.into(), is_own: true }];
        let survey = Survey { settings, may_write: !self.is_locked, local_batch_bytes_max: 0 };
        Return::new(goal, vec![(self.topic.clone(), survey)]).expect("its state fits")
    }

    fn change(&mut self, change: &MirrorChange) {
        let mirror = &mut self.topic.mirror;
        assert!(change.version == mirror.version && mirror.state.may_become(change.state));
        (mirror.version, mirror.state) = (mirror.version + 1, change.state);
        mirror.source_changes.clone_from(&change.source_changes);
        if let Some(offset) = change.switch_offsets.first() {
            mirror.partitions[0].switch_offset = Some(*offset);
        }
    }

    fn look(&self) -> Look {
        let (source_end, local_end) = (self.source_end(), Offset(self.here.len() as i64));
        let offset = source_end.min(local_end) + -1;
        let last =
            self.source.iter().find(|it| it.header.next_offset() > offset).filter(|_| offset.0 >= self.source_start);
        Look {
            leader_epoch: LeaderEpoch(3),
            source_end,
            local_end,
            last: last.map_or(Last::Deleted, |it| Last::Batch(it.header)),
        }
    }

    fn work(&mut self, command: &mut Return) {
        match command.need(AT) {
            Need::Look => {
                command.partition(AT).looked(self.now, &self.look());
                // The real command fetches in the same round.
                if matches!(command.need(AT), Need::Fetch { .. }) {
                    self.work(command);
                }
            }
            Need::Fetch { from, to } => {
                // Three records fit into a batch.
                let (mut reading, to) = (Reading::new(from, 85), to.min(from + 7));
                for offset in from.0..to.0 {
                    let value = self.here.as_bytes()[offset as usize];
                    let batch = batch_of(value);
                    for record in Records::new(&batch.records).flatten().filter(|_| value != b'-') {
                        reading.push(Offset(offset), Timestamp(value.into()), Compression::None, &record);
                    }
                }
                command.partition(AT).fetched(reading.finish(to));
            }
            Need::Write => {
                if let Some(write) = command.write(AT, self.now) {
                    let answer = self.send(write);
                    command.partition(AT).answered(answer);
                }
            }
            Need::Nothing => {}
        }
    }

    /// Carries out one step, and leaves it to the caller to report that.
    fn carry_out(&mut self, command: &mut Return) -> Result<Step, Refusal> {
        self.pass_time(Duration::from_millis(50));
        let step = command.next(self.now, std::slice::from_ref(&self.topic), self.now)?;
        match &step {
            Step::ReadEnds => {
                let end = Offset(self.here.len() as i64);
                command.read(AT, Local { start: Offset::ZERO, stable: end + -(self.open as i64), end });
            }
            Step::Work => self.work(command),
            Step::Change(changes) => self.change(&changes[0]),
            Step::AtSource { take_back, make } => {
                for (change, is_made) in
                    take_back.iter().map(|it| (&it.1, false)).chain(make.iter().map(|it| (&it.1, true)))
                {
                    assert!(self.topic.mirror.source_changes.contains(change), "it is stored first");
                    match change {
                        SourceChange::AddedAcl(_) => self.is_locked = is_made,
                        SourceChange::Config { value, earlier, .. } => {
                            self.replaces_times = (if is_made { Some(value) } else { earlier.as_ref() })
                                .is_some_and(|it| it != "CreateTime");
                        }
                    }
                }
            }
            Step::CopyGroups => {
                assert!(self.source_log().starts_with(&self.here) && !self.topic.mirror.state.accepts_writes())
            }
            Step::StoreEpochs(new) => {
                self.topic.mirror.partitions[0].source_epochs = new[0].epochs.iter().map(|it| it.1).collect()
            }
            Step::CheckGroups | Step::Compare | Step::Done => {}
        }
        Ok(step)
    }

    fn step(&mut self, command: &mut Return) -> Result<Step, Refusal> {
        self.carry_out(command).inspect(|_| command.completed(self.now))
    }

    /// Runs until the condition holds, or to the end.
    fn run_until(&mut self, command: &mut Return, is_far: impl Fn(&Self) -> bool) -> Result<(), Refusal> {
        for _ in 0..10_000 {
            if is_far(self) || self.step(command)? == Step::Done {
                return Ok(());
            }
        }
        panic!("the command does not end: {command:#?}");
    }

    fn run(&mut self, goal: Goal) -> Result<(), Refusal> {
        self.run_until(&mut self.begin(goal), |_| false)
    }

    /// Begins a return, and kills it when the source has this many offsets.
    fn kill_at(&mut self, end: i64) {
        self.run_until(&mut self.begin(Goal::Return), |world| world.source_end().0 >= end).expect("it runs");
    }

    #[track_caller]
    fn assert_returned(&self, why: &str) {
        let mirror = &self.topic.mirror;
        assert_eq!((self.source_log(), mirror.state), (self.here.clone(), State::Following), "{why}");
        assert!(!self.is_locked && self.replaces_times && mirror.source_changes.is_empty(), "{why}");
    }
}

fn why(outcome: Result<(), Refusal>) -> Diverged {
    let Err(Refusal::Diverged { why, .. }) = outcome else { panic!("{outcome:?}") };
    why
}

#[test]
fn records_and_markers_get_their_offsets_and_the_source_gets_its_settings_back() {
    let mut world = World::new("bcdef--g-");
    world.run(Goal::Return).expect("it returns");
    world.assert_returned("");
    let stamps = world.source[1..].iter().map(|it| (it.header.producer_epoch, it.header.base_sequence));
    assert_eq!(stamps.collect::<Vec<_>>(), [(1, 0), (1, 3), (6, -1), (7, -1), (8, 0), (9, -1)]);
    assert_eq!(
        world.topic.mirror.partitions[0].source_epochs,
        [SourceEpoch { epoch: LeaderEpoch(3), first: Offset(10) }]
    );
}

#[test]
fn only_limits_that_could_refuse_or_change_a_record_are_relaxed() {
    let highest = i64::MAX.to_string();
    let settings = [
        (TYPE, "CreateTime", true),
        ("message.timestamp.before.max.ms", &*highest, false),
        ("message.timestamp.after.max.ms", "3600000", false),
        ("max.message.bytes", "1000", true),
        ("retention.ms", "1", true),
    ];
    let settings =
        settings.map(|(name, value, is_own)| Setting { name: name.into(), value: value.into(), is_own }).to_vec();
    let config = |name: &str, value: &str, earlier: Option<&str>| SourceChange::Config {
        name: name.into(),
        value: value.into(),
        earlier: earlier.map(Into::into),
    };
    assert_eq!(
        Survey { settings, may_write: true, local_batch_bytes_max: 2_000 }.relaxations().collect::<Vec<_>>(),
        [config("message.timestamp.after.max.ms", &highest, None), config("max.message.bytes", "2250", Some("1000"))]
    );
}

#[test]
fn a_return_completes_in_spite_of_kills_late_requests_and_second_commands() {
    for seed in 0..300 {
        let (mut rng, mut world) = (Rng::new(seed), World::new("b-"));
        let mut commands: [Option<Return>; 2] = [None, None];
        for _ in 0..1_500 {
            if world.topic.mirror.state == State::Following {
                break;
            }
            if world.topic.mirror.state.accepts_writes() && rng.once_in(12) {
                world.here.push(*rng.pick(&['x', 'y', 'z', '-', '-']).expect("some"));
            }
            let late = Fate::Late(rng.span(Duration::ZERO, QUIET - LEASE));
            let fate = rng.pick(&[Fate::Refused, Fate::FailsAfterAppend, Fate::Dropped, late]).copied();
            world.fates = fate.filter(|_| rng.once_in(8)).into_iter().collect();
            let index = usize::from(rng.once_in(100));
            let goal = if rng.once_in(4) { Goal::Cancel } else { Goal::Return };
            if commands[index].is_none() && goal.is_reached_in(world.topic.mirror.state) {
                continue;
            }
            let command = commands[index].get_or_insert_with(|| world.begin(goal));
            match world.carry_out(command) {
                Ok(Step::Done) | Err(Refusal::TakenOver(_) | Refusal::Outdated(_)) => commands[index] = None,
                Err(refusal) => panic!("seed {seed}: {refusal}"),
                Ok(_) if rng.once_in(200) => commands[index] = None,
                // The answer is lost.
                Ok(_) if rng.once_in(10) => {}
                Ok(_) => command.completed(world.now),
            }
            assert!(world.here.starts_with(&world.source_log()), "seed {seed}");
        }
        if world.topic.mirror.state != State::Following {
            world.fates.clear();
            world.run(Goal::Return).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        }
        world.pass_time(QUIET);
        world.assert_returned(&format!("seed {seed}"));
    }
}

#[test]
fn a_write_that_arrives_at_any_later_time_is_refused_or_recognised() {
    let late = Fate::Late(Duration::from_secs(600));
    let mut world = World::new("bc-d-e");
    world.fates = vec![late, Fate::Answered, late, Fate::Answered, late];
    world.run(Goal::Return).expect("it returns");
    assert_eq!(world.late.len(), 3);
    world.pass_time(Duration::from_secs(600));
    world.assert_returned("");
}

#[test]
fn a_command_writes_only_while_it_has_seen_its_claim() {
    let mut world = World::new("---b");
    let mut first = world.begin(Goal::Return);
    world.run_until(&mut first, |world| world.source_end().0 == 2).expect("it runs");
    assert!(first.write(AT, world.now).is_some() && first.write(AT, world.now + LEASE).is_none());
    let (mut second, began) = (world.begin(Goal::Return), world.now);
    world.run_until(&mut second, |world| world.source_end().0 == 3).expect("it runs");
    assert!(world.now >= began + QUIET);
    assert_eq!(world.step(&mut first), Err(Refusal::TakenOver("t".into())));
}

#[test]
fn a_foreign_record_is_found_wherever_it_is_written() {
    for end in 1..8 {
        // The next command begins at the source's end, or the running one meets the record.
        for is_killed in [true, false] {
            let mut world = World::new("b-c--d-");
            let mut command = world.begin(Goal::Return);
            world.run_until(&mut command, |world| world.source_end().0 >= end).expect("it runs");
            world.append(batch_of(b'!'));
            why(if is_killed { world.run(Goal::Return) } else { world.run_until(&mut command, |_| false) });
            assert!(world.source_log().contains('!') && world.topic.mirror.state.keeps_way_back(), "at {end}");
            // A record of the return that follows it does not hide it.
            why(world.run(Goal::Return));
            if world.topic.mirror.state != State::Switched {
                world.run(Goal::Cancel).expect("it is taken back");
            }
            assert!(world.is_locked && world.replaces_times);
            assert_eq!(world.topic.mirror.partitions[0].switch_offset, Some(Offset(1)));
        }
    }
}

#[test]
fn a_source_that_has_everything_may_have_more() {
    let mut world = World::new("b-");
    world
        .run_until(&mut world.begin(Goal::Return), |world| !world.topic.mirror.state.accepts_writes())
        .expect("it runs");
    world.append(batch_of(b'!'));
    assert_eq!(world.run(Goal::Cancel), Err(Refusal::SourceIsInUse { topic: "t".into(), partition: 0 }));
    world.run(Goal::Return).expect("it returns");
    assert_eq!((world.source_log(), world.topic.mirror.state), ("ab-!".into(), State::Following));
}

#[test]
fn a_short_source_is_refused_and_a_deleted_batch_counts_only_during_a_return() {
    let mut world = World::new("b");
    world.source.clear();
    assert_eq!(why(world.run(Goal::Return)), Diverged::Truncated { end: Offset(0), switch_offset: Offset(1) });

    let mut world = World::new("bc");
    world.append(batch_of(b'!'));
    world.source_start = 2;
    assert_eq!(why(world.run(Goal::Return)), Diverged::Foreign { from: Offset(1), to: Offset(2) });

    // Others have written past the end of the log here.
    let mut world = World::new("b-");
    world.kill_at(2);
    world.append(batch_of(b'!'));
    world.append(batch_of(b'!'));
    world.source_start = 3;
    assert_eq!(why(world.run(Goal::Return)), Diverged::Foreign { from: Offset(1), to: Offset(3) });

    let mut world = World::new("bcdefg");
    world.kill_at(4);
    world.source_start = 4;
    world.run(Goal::Return).expect("it returns");
    world.assert_returned("");
}

#[test]
fn a_prepared_return_leaves_the_source_locked_and_the_next_one_continues() {
    let mut world = World::new("bc-de");
    world.open = 1;
    world.run(Goal::Prepare).expect("it is prepared");
    let mirror = &world.topic.mirror;
    assert_eq!((mirror.state, mirror.partitions[0].switch_offset), (State::Switched, Some(Offset(5))));
    assert!(world.is_locked && world.replaces_times && mirror.source_changes.len() == 1);

    // The transaction keeps the return from ending, and a command that gives up lets clients write again.
    let (mut command, until) = (world.begin(Goal::Return), world.now + Duration::from_secs(10));
    world.run_until(&mut command, |world| world.now >= until).expect("it waits");
    assert_eq!(command.giving_up(), [world.topic.change_to(State::Returning)]);
    (world.open, world.here) = (0, world.here.clone() + "-");
    world.run_until(&mut command, |_| false).expect("it returns");
    world.assert_returned("");
    assert_eq!(command.giving_up(), []);
}

#[test]
fn a_former_leader_is_not_believed() {
    let world = World::new("b");
    let mut partition = Partition::new(Offset(1), false);
    assert!(partition.looked(world.now, &world.look()));
    assert!(
        !partition.looked(world.now, &Look { leader_epoch: LeaderEpoch(2), source_end: Offset(0), ..world.look() })
    );
    assert_eq!(partition.equal_below(), Some(Offset(1)));
}
