//! The way back: writes everything since the switch to the source at the same offsets, and follows again.
//!
//! A [`Return`] is the memory of one command, which may be lost after any request. The caller repeats: describe the topics,
//! ask [`Return::next`], carry out the [`Step`], and call [`Return::completed`] if that has succeeded.
//!
//! **One command at a time.** A command claims its topics with a change of their metadata, and the latest claim wins. A command
//! writes only for [`LEASE`] after it has seen its claim, and one that takes over first waits for [`QUIET`].
//!
//! [`Partition`] decides where the source stands, and [`Write`] is what is sent to it.

mod partition;
#[cfg(test)]
mod tests;
mod writes;

pub use partition::{Answer, Diverged, Last, Local, Look, Need, Partition, QUIET};
pub use writes::{Backlog, Reading, Write};

use crate::ids::{Offset, TopicId};
use crate::metadata::mirror::{MirrorChange, Mirrored, NewSourceEpochs, SourceChange};
use crate::partition::mirrored::State;
use crate::time::Monotonic;
use partition::Standing;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a command may write after it has seen its claim.
pub const LEASE: Duration = Duration::from_secs(2);
const _: () = assert!(2 * LEASE.as_millis() <= QUIET.as_millis(), "a request has time to arrive");

/// Writes here are refused as soon as a pass over the new records takes less than this.
const PAUSE_WANTED: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Write everything back, and follow again.
    Return,
    /// Write back what there is, and stay switched.
    Prepare,
    /// Take an unfinished return back, and stay switched. What was written back stays at the source.
    Cancel,
}

impl Goal {
    /// Whether a topic in this state has reached the goal, so that a repeated command leaves it out.
    pub fn is_reached_in(self, state: State) -> bool {
        matches!((self, state), (Goal::Return, State::Following) | (Goal::Cancel, State::Switched))
    }
}

/// A configuration of a topic at the source.
#[derive(Clone, Debug)]
pub struct Setting {
    pub name: String,
    pub value: String,
    /// The topic sets it, not the broker.
    pub is_own: bool,
}

/// What was read about a topic after it was described.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub settings: Vec<Setting>,
    /// The command's user can write at the source although the topic is locked. The lock then stays until the end.
    pub may_write: bool,
    /// `max.message.bytes` of the topic here.
    pub local_batch_bytes_max: i64,
}

impl Survey {
    /// The changes without which the source would replace the times of records, or refuse records.
    fn relaxations(&self) -> impl Iterator<Item = SourceChange> {
        self.settings.iter().filter_map(|Setting { name, value, is_own }| {
            // A record may grow a little when it is compressed again.
            let raised = |limit: i64| limit.saturating_add(limit / 8).min(limit.max(i32::MAX.into())).to_string();
            let at_least = |limit: i64| value.parse().is_ok_and(|set: i64| set < limit).then(|| raised(limit));
            let wanted = match &**name {
                "message.timestamp.type" => (value != "CreateTime").then(|| "CreateTime".to_owned()),
                "message.timestamp.before.max.ms" | "message.timestamp.after.max.ms" => at_least(i64::MAX),
                // Before Kafka 4.0, this one holds if the other two have their highest value.
                "message.timestamp.difference.max.ms" => at_least(i64::MAX),
                // Kafka also refuses a batch that is larger than a segment.
                "max.message.bytes" | "segment.bytes" => at_least(self.local_batch_bytes_max),
                _ => None,
            };
            Some(SourceChange::Config { name: name.clone(), value: wanted?, earlier: is_own.then(|| value.clone()) })
        })
    }
}

/// What the caller does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// End the command if a group of the topics has members in either cluster.
    CheckGroups,
    /// Read the ends here, from leaders that know the topics' versions, and call [`Return::read`] for each partition.
    ReadEnds,
    /// Do once for each partition what [`Return::need`] says.
    Work,
    /// End the command if the last records below [`Partition::equal_below`] differ between both clusters. One of them has then
    /// lost records, and has got others in their place.
    Compare,
    Change(Vec<MirrorChange>),
    /// Take back the first list, make the second one, and wait until every broker of the source knows that.
    AtSource {
        take_back: Vec<(String, SourceChange)>,
        make: Vec<(String, SourceChange)>,
    },
    /// Commit the offsets of all groups at the source.
    CopyGroups,
    StoreEpochs(Vec<NewSourceEpochs>),
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("topic {topic} is {state}")]
    State { topic: String, state: State },
    /// A topic has changed before it was claimed. The caller begins again.
    #[error("topic {0} has changed meanwhile")]
    Outdated(String),
    #[error("another command has taken over topic {0}")]
    TakenOver(String),
    #[error("{topic} partition {partition} cannot return: {why}")]
    Diverged { topic: String, partition: usize, why: Diverged },
    /// Only for [`Goal::Cancel`].
    #[error("clients already write to {topic} partition {partition} at the source")]
    SourceIsInUse { topic: String, partition: usize },
}

/// The stages of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    CheckGroups,
    /// Finds where the source stands, and writes nothing.
    Look,
    Compare,
    Claim,
    /// Writes while clients write here, in passes that get shorter.
    CatchUp,
    RefuseWrites,
    /// Writes until the logs here have their final ends.
    WriteRest,
    CopyGroups,
    Release,
    StoreEpochs,
    Follow,
    Lock,
    StaySwitched,
}

#[derive(Clone, Debug)]
struct Topic {
    /// As this command has last changed it, or found it before its claim.
    known: Mirrored,
    /// The stored changes at the source, and those of this command.
    changes: Vec<SourceChange>,
    may_write: bool,
    /// It took writes here when the command began.
    was_writable: bool,
    partitions: Vec<Partition>,
}

#[derive(Clone, Debug)]
pub struct Return {
    goal: Goal,
    topics: Vec<Topic>,
    /// The last one is the current one.
    phases: Vec<Phase>,
    /// The step that [`Return::next`] has last given.
    step: Step,
    /// When the ends were read for this pass.
    pass_began: Option<Monotonic>,
    last_pass: Duration,
    /// The source takes this command's writes.
    is_open: bool,
    /// When the claim was last seen.
    seen_at: Option<Monotonic>,
}

fn is_lock(change: &SourceChange) -> bool {
    matches!(change, SourceChange::AddedAcl(_))
}

impl Topic {
    fn new(goal: Goal, known: Mirrored, survey: &Survey) -> Result<Self, Refusal> {
        let (state, mut changes) = (known.mirror.state, known.mirror.source_changes.clone());
        let offsets: Option<Vec<Offset>> = known.mirror.partitions.iter().map(|it| it.switch_offset).collect();
        let is_possible = state.keeps_way_back() && (goal, state) != (Goal::Prepare, State::EndingReturn);
        let Some(offsets) = offsets.filter(|_| is_possible) else {
            return Err(Refusal::State { topic: known.name, state });
        };
        let name = |change: &SourceChange| match change {
            SourceChange::Config { name, .. } => Some(name.clone()),
            SourceChange::AddedAcl(_) => None,
        };
        for new in survey.relaxations().filter(|_| goal != Goal::Cancel) {
            // The stored change has the value from before the first attempt.
            if !changes.iter().any(|stored| name(stored) == name(&new)) {
                changes.push(new);
            }
        }
        let partitions = offsets.into_iter().map(|offset| Partition::new(offset, state != State::Switched)).collect();
        Ok(Self { known, changes, may_write: survey.may_write, was_writable: state.accepts_writes(), partitions })
    }

    fn is(&self, other: &Mirrored) -> bool {
        (other.id, other.mirror.version) == (self.known.id, self.known.mirror.version)
    }
}

impl Return {
    pub fn new(goal: Goal, topics: Vec<(Mirrored, Survey)>) -> Result<Self, Refusal> {
        use Phase::*;
        let is_ending = topics.iter().any(|(topic, _)| topic.mirror.state == State::EndingReturn);
        let mut phases = match goal {
            Goal::Return => {
                let ending = [CheckGroups, RefuseWrites, WriteRest, CopyGroups, Release, StoreEpochs, Follow];
                [&[CheckGroups, Look, Compare, Claim, CatchUp], &ending[..]].concat()
            }
            Goal::Prepare => vec![Look, Compare, Claim, CatchUp, Lock, StaySwitched],
            Goal::Cancel if is_ending => vec![Look, Claim, Look, Lock, StaySwitched],
            Goal::Cancel => vec![Claim, Look, Lock, StaySwitched],
        };
        phases.reverse();
        let topics = topics.into_iter().map(|(topic, survey)| Topic::new(goal, topic, &survey));
        let (topics, step, last_pass) = (topics.collect::<Result<_, _>>()?, Step::Work, Duration::MAX);
        Ok(Self { goal, topics, phases, step, pass_began: None, last_pass, is_open: false, seen_at: None })
    }

    /// The topics in the order of [`Return::new`], each with its partitions.
    pub fn topics(&self) -> impl Iterator<Item = (&Mirrored, &[Partition])> {
        self.topics.iter().map(|topic| (&topic.known, &topic.partitions[..]))
    }

    /// `at` has the indexes of a topic and of its partition, as in all methods. They must exist.
    pub fn partition(&mut self, at: (usize, usize)) -> &mut Partition {
        &mut self.topics[at.0].partitions[at.1]
    }

    pub fn read(&mut self, at: (usize, usize), local: Local) {
        self.partition(at).local = local;
    }

    pub fn need(&self, at: (usize, usize)) -> Need {
        self.topics[at.0].partitions[at.1].need(self.writes())
    }

    /// What to send now for [`Need::Write`]. `None` until [`Return::next`] has seen the claim again.
    pub fn write(&self, at: (usize, usize), now: Monotonic) -> Option<Write> {
        let is_leased = self.seen_at.is_some_and(|seen_at| now < seen_at + LEASE);
        let is_due = is_leased && self.is_open && self.need(at) == Need::Write;
        self.topics[at.0].partitions[at.1].write().filter(|_| is_due)
    }

    fn writes(&self) -> bool {
        matches!(self.phases.last(), Some(Phase::CatchUp | Phase::WriteRest))
    }

    pub fn has_claimed(&self) -> bool {
        !self.phases.contains(&Phase::Claim)
    }

    fn partitions(&self) -> impl Iterator<Item = (&Topic, usize, &Partition)> {
        self.topics.iter().flat_map(|topic| topic.partitions.iter().enumerate().map(move |(at, it)| (topic, at, it)))
    }

    fn changes(&self, is_wanted: impl Fn(&Topic, &SourceChange) -> bool) -> Vec<(String, SourceChange)> {
        let all = self.topics.iter().flat_map(|topic| topic.changes.iter().map(move |change| (topic, change)));
        all.filter(|(topic, change)| is_wanted(topic, change))
            .map(|(topic, it)| (topic.known.name.clone(), it.clone()))
            .collect()
    }

    /// Makes the source take the records.
    pub fn opening(&self) -> Step {
        let take_back = self.changes(|topic, change| is_lock(change) && !topic.may_write);
        Step::AtSource { take_back, make: self.changes(|_, change| !is_lock(change)) }
    }

    /// Gives the source its configurations back. It stays locked unless the topics follow again.
    pub fn closing(&self) -> Step {
        let stays = |_: &Topic, change: &SourceChange| is_lock(change) && self.goal != Goal::Return;
        Step::AtSource { take_back: self.changes(|topic, change| !stays(topic, change)), make: self.changes(stays) }
    }

    /// The changes that let clients write here again, if the command gives up before the source can take over.
    pub fn giving_up(&self) -> Vec<MirrorChange> {
        let is_early = self.has_claimed() && self.phases.contains(&Phase::CopyGroups);
        let is_closed =
            |topic: &&Topic| is_early && topic.was_writable && topic.known.mirror.state == State::EndingReturn;
        self.topics.iter().filter(is_closed).map(|topic| topic.known.change_to(State::Returning)).collect()
    }

    /// `described` includes the command's topics, and was asked for at `described_at`, after the last [`Step::Change`].
    pub fn next(&mut self, now: Monotonic, described: &[Mirrored], described_at: Monotonic) -> Result<Step, Refusal> {
        self.check_claim(described)?;
        self.seen_at = Some(described_at);
        self.step = loop {
            let Some(phase) = self.phases.last().copied() else { break Step::Done };
            match self.step_in(phase, now)? {
                Some(step) => break step,
                None => self.leave_phase(),
            }
        };
        Ok(self.step.clone())
    }

    /// The step of the last [`Return::next`] has succeeded. A [`Step::Change`] counts only if its first request has.
    pub fn completed(&mut self, now: Monotonic) {
        match std::mem::replace(&mut self.step, Step::Work) {
            Step::Work | Step::Done => {}
            Step::ReadEnds => self.pass_began = Some(now),
            Step::AtSource { .. } if self.writes() => self.is_open = true,
            Step::Change(changes) => {
                self.apply(&changes);
                self.leave_phase();
            }
            _ => self.leave_phase(),
        }
    }

    fn check_claim(&mut self, described: &[Mirrored]) -> Result<(), Refusal> {
        if self.phases.is_empty() {
            return Ok(());
        }
        let described: BTreeMap<TopicId, &Mirrored> = described.iter().map(|it| (it.id, it)).collect();
        // A change whose answer was lost. No other command makes the same one, except for the claim.
        let is_made = |change: &MirrorChange| {
            let made = (change.version + 1, change.state);
            described.get(&change.topic).is_some_and(|it| (it.mirror.version, it.mirror.state) == made)
        };
        if matches!(&self.step, Step::Change(changes) if self.has_claimed() && changes.iter().all(is_made)) {
            self.completed(Monotonic::default());
        }
        let is_known = |topic: &&Topic| described.get(&topic.known.id).is_some_and(|other| topic.is(other));
        match self.topics.iter().find(|topic| !is_known(topic)).map(|topic| topic.known.name.clone()) {
            None => Ok(()),
            Some(name) if self.has_claimed() => Err(Refusal::TakenOver(name)),
            Some(name) => Err(Refusal::Outdated(name)),
        }
    }

    fn apply(&mut self, changes: &[MirrorChange]) {
        let is_claim = !self.has_claimed();
        for topic in &mut self.topics {
            let mirror = &mut topic.known.mirror;
            let is_taken_over = is_claim && mirror.state != State::Switched;
            if let Some(change) = changes.iter().find(|change| change.topic == topic.known.id) {
                (mirror.version, mirror.state) = (change.version + 1, change.state);
                mirror.source_changes.clone_from(&change.source_changes);
            }
            for partition in &mut topic.partitions {
                partition.has_begun = true;
                partition.wants_proof = self.goal == Goal::Prepare || !is_claim;
                if is_taken_over {
                    partition.standing = Standing::InDoubt(None);
                } else if self.phases.last() == Some(&Phase::RefuseWrites) {
                    partition.look_again();
                }
            }
        }
    }

    fn leave_phase(&mut self) {
        self.phases.pop();
        self.pass_began = None;
    }

    /// `None` if the phase is over.
    fn step_in(&mut self, phase: Phase, now: Monotonic) -> Result<Option<Step>, Refusal> {
        let change = |change: &dyn Fn(&Topic) -> MirrorChange| Step::Change(self.topics.iter().map(change).collect());
        Ok(Some(match phase {
            Phase::Look | Phase::CatchUp | Phase::WriteRest => return self.pass(phase, now),
            Phase::CheckGroups => Step::CheckGroups,
            Phase::Compare => Step::Compare,
            Phase::Claim => change(&|topic| {
                let keeps_state = self.goal == Goal::Return && !topic.was_writable;
                let state = if keeps_state { State::EndingReturn } else { State::Returning };
                MirrorChange { source_changes: topic.changes.clone(), ..topic.known.change_to(state) }
            }),
            Phase::RefuseWrites => {
                let writable = self.topics.iter().filter(|topic| topic.was_writable);
                let changes: Vec<_> = writable.map(|topic| topic.known.change_to(State::EndingReturn)).collect();
                if changes.is_empty() {
                    self.apply(&[]);
                    return Ok(None);
                }
                Step::Change(changes)
            }
            Phase::CopyGroups => Step::CopyGroups,
            Phase::Release | Phase::Lock => self.closing(),
            Phase::StoreEpochs => {
                let of_topic = |topic: &Topic| {
                    let known = (0..).zip(&topic.partitions).filter_map(|(at, it)| Some((at, it.position()?.epoch?)));
                    let epochs = known.filter(|(_, it)| it.epoch.0 >= 0).collect();
                    NewSourceEpochs { topic: topic.known.id, version: topic.known.mirror.version, epochs }
                };
                Step::StoreEpochs(self.topics.iter().map(of_topic).collect())
            }
            Phase::Follow => {
                change(&|topic| MirrorChange { source_changes: Vec::new(), ..topic.known.change_to(State::Following) })
            }
            Phase::StaySwitched => change(&|topic| {
                // The next return continues there, and the records below it are no foreign writes.
                let offset = |it: &Partition| it.equal_below().unwrap_or(it.switch_offset).max(it.switch_offset);
                let switch_offsets = topic.partitions.iter().map(offset).collect();
                let source_changes = topic.changes.iter().filter(|change| is_lock(change)).cloned().collect();
                MirrorChange { switch_offsets, source_changes, ..topic.known.change_to(State::Switched) }
            }),
        }))
    }

    /// A pass reads the ends here, and works until the source has everything below their stable offsets.
    fn pass(&mut self, phase: Phase, now: Monotonic) -> Result<Option<Step>, Refusal> {
        let Some(began) = self.pass_began else { return Ok(Some(Step::ReadEnds)) };
        let diverged = self.partitions().find_map(|(topic, partition, it)| {
            it.diverged().map(|why| Refusal::Diverged { topic: topic.known.name.clone(), partition, why })
        });
        if let Some(refusal) = diverged.clone().filter(|_| self.goal != Goal::Cancel) {
            return Err(refusal);
        }
        let needs = || self.partitions().map(|(.., partition)| partition.need(self.writes()));
        if !self.is_open && needs().any(|need| matches!(need, Need::Fetch { .. } | Need::Write)) {
            return Ok(Some(self.opening()));
        }
        if needs().any(|need| need != Need::Nothing) {
            return Ok(Some(Step::Work));
        }
        let took = now.0.saturating_sub(began.0);
        let is_over = match phase {
            // If the passes get no shorter, clients write as fast as the source takes their records.
            Phase::CatchUp => self.goal == Goal::Prepare || took < PAUSE_WANTED || took >= self.last_pass,
            Phase::WriteRest => self.partitions().all(|(.., it)| it.local.stable == it.local.end),
            _ => true,
        };
        if self.goal == Goal::Cancel && !self.has_claimed() && diverged.is_none() {
            let is_used =
                |topic: &Topic, it: &Partition| !topic.was_writable && it.position().is_some_and(|it| it.is_ahead);
            if let Some((topic, partition, _)) = self.partitions().find(|(topic, _, it)| is_used(topic, it)) {
                return Err(Refusal::SourceIsInUse { topic: topic.known.name.clone(), partition });
            }
        }
        if phase == Phase::CatchUp {
            self.last_pass = took;
        }
        Ok((!is_over).then_some(Step::ReadEnds))
    }
}
