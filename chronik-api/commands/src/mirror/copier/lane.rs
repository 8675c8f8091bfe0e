//! Copies partitions of one leader at the source. While the brokers here write one response, the next one is fetched.

use super::super::source::Sides;
use super::asking::{self, Answers};
use super::{Route, Trouble, routes};
use chronik_admin::failure;
use chronik_client::fetcher::Fetcher;
use chronik_client::mirrored::{Append, Sent};
use chronik_core::ids::{LeaderEpoch, LogId, Offset, TopicId};
use chronik_core::metadata::mirror::{Mirrored, NewSourceEpochs};
use chronik_core::mirror::copying::{Answer, Asked, PartitionCopy, Question, Step, Write};
use chronik_core::time::{Backoff, Timestamp};
use chronik_wire::now;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The pauses of a partition after a failure, or after another copier was faster. A new leader ends them.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));

/// How far a partition is.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The log here has all that the source had at this time.
    pub caught_up: Option<Timestamp>,
    /// The log here has reached the first high watermark that the source has named.
    pub is_done: bool,
    /// The epoch of the source's leader when it became done.
    pub epoch: LeaderEpoch,
    /// The last failure, and since when nothing has worked.
    pub trouble: Option<(Trouble, Instant)>,
}

struct Slot {
    route: Route,
    /// `None` until the end of the log here is known.
    copy: Option<PartitionCopy>,
    /// The first high watermark that the source has named.
    goal: Option<Offset>,
    /// See [`PartitionCopy::began`].
    began: Timestamp,
    progress: Progress,
    backoff: Backoff,
    paused_until: Instant,
    /// The last round in which it was served. The first partitions use up the budget of a response, so the others go
    /// first next time.
    served_in: u64,
}

impl Slot {
    fn new(route: Route) -> Self {
        let (began, progress, paused_until) = (Timestamp::default(), Progress::default(), Instant::now());
        Self { route, copy: None, goal: None, began, progress, backoff: BACKOFF, paused_until, served_in: 0 }
    }

    /// Forgets the position, which is read again after a pause.
    fn begin_again(&mut self) {
        (self.copy, self.paused_until) = (None, Instant::now() + self.backoff.pause());
    }

    fn fail(&mut self, trouble: Trouble) {
        let since = self.progress.trouble.take().map_or_else(Instant::now, |(_, since)| since);
        self.progress.trouble = Some((trouble, since));
        self.begin_again();
    }

    /// All writes of the copy are committed, and the source has no objection to it.
    fn succeed(&mut self) {
        let Some(copy) = &self.copy else { return };
        let is_done = self.progress.is_done || self.goal.is_some_and(|goal| goal <= copy.end());
        let epoch = if self.progress.is_done { self.progress.epoch } else { LeaderEpoch(self.route.source.epoch) };
        let caught_up = self.progress.caught_up.max(copy.caught_up());
        self.progress = Progress { caught_up, is_done, epoch, trouble: None };
        self.began = copy.began();
        self.backoff.reset();
    }
}

/// What a round has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Round {
    /// The size of the fetched records.
    pub bytes: u64,
    /// It has sent records, or has finished a step of a check.
    pub has_advanced: bool,
}

#[derive(Default)]
pub struct Lane {
    /// By the partition's id here.
    slots: BTreeMap<LogId, Slot>,
    /// The appends of the last round, one for each leader here.
    in_flight: Vec<(Sent, Vec<LogId>)>,
    round: u64,
}

impl Lane {
    /// Replaces the partitions. Those whose route is the same continue where they are.
    pub fn assign(&mut self, sides: &mut Sides, routes: &[Route]) {
        self.settle(sides);
        let mut former = std::mem::take(&mut self.slots);
        for route in routes {
            let slot = match former.remove(&route.target.id) {
                Some(slot) if slot.route == *route => slot,
                Some(Slot { goal, began, progress, .. }) => Slot { goal, began, progress, ..Slot::new(route.clone()) },
                None => Slot::new(route.clone()),
            };
            self.slots.insert(route.target.id, slot);
        }
    }

    pub fn progress(&self) -> impl Iterator<Item = (LogId, &Progress)> {
        self.slots.iter().map(|(id, slot)| (*id, &slot.progress))
    }

    /// Asks the next question of each partition, and sends what follows from the answers.
    pub fn round(&mut self, sides: &mut Sides, fetcher: Fetcher) -> Round {
        self.round += 1;
        self.find_positions(sides);
        let mut ready = Vec::from_iter(self.slots.values().filter_map(|slot| Some((slot, slot.copy.as_ref()?))));
        ready.sort_by_key(|(slot, _)| slot.served_in);
        let questions = Vec::from_iter(ready.iter().map(|(slot, copy)| (&slot.route, copy.question())));
        let at = now();
        let mut answers = asking::checks(sides, &questions);
        let has_checked = answers.iter().any(|(_, answer)| answer.is_ok());
        // The checks go on in the next round, which must not wait for new records.
        let wait = if has_checked { Duration::ZERO } else { fetcher.wait };
        answers.extend(asking::records(&mut sides.source, &questions, Fetcher { wait, ..fetcher }));
        let size = |(_, answer): &(LogId, Result<Answer, Trouble>)| match answer {
            Ok(Answer::Records { records, .. }) => records.len() as u64,
            _ => 0,
        };
        let bytes = answers.iter().map(size).sum();
        // The questions have counted on these appends. If one has failed, its answer is not used.
        self.settle(sides);
        let writes = self.take(sides, answers, at);
        self.send(sides, writes);
        Round { bytes, has_advanced: has_checked || !self.in_flight.is_empty() }
    }

    /// Reads the ends of the logs here, for the partitions that lack a position.
    fn find_positions(&mut self, sides: &mut Sides) {
        let now = Instant::now();
        let lacking = self.slots.values_mut().filter(|slot| slot.copy.is_none() && slot.paused_until <= now);
        let mut lacking: Vec<&mut Slot> = lacking.collect();
        if lacking.is_empty() {
            return;
        }
        let partitions = Vec::from_iter(lacking.iter().map(|slot| slot.route.target.clone()));
        let versions: BTreeMap<LogId, u64> = lacking.iter().map(|it| (it.route.target.id, it.route.version)).collect();
        let mut read = || -> Result<_, Trouble> {
            // Brokers may have new addresses.
            sides.source_metadata(&[])?;
            sides.target.metadata(Some(&[]), false)?;
            let ends = sides.target.mirrored_ends(&partitions, |led| versions[&led.id]);
            // Only a later description has the source's epochs of all batches below these ends.
            let topics = sides.target.describe_mirrors()?.into_iter().map(|topic| (topic.id, topic));
            Ok((ends, topics.collect::<BTreeMap<TopicId, Mirrored>>()))
        };
        let (ends, topics) = match read() {
            Ok(read) => read,
            Err(trouble) => return lacking.iter_mut().for_each(|slot| slot.fail(trouble.clone())),
        };
        for (slot, ends) in lacking.into_iter().zip(ends) {
            let LogId { topic, partition } = slot.route.target.id;
            match (topics.get(&topic).filter(|topic| topic.mirror.version == slot.route.version), ends) {
                (None, _) => slot.begin_again(),
                (_, Err(why)) => slot.fail(Trouble::here(&why)),
                (Some(topic), Ok(ends)) => {
                    let copy = PartitionCopy::new(topic, partition, Offset(ends.log_start), Offset(ends.log_end));
                    slot.copy = Some(copy.knowing(slot.began, slot.progress.caught_up));
                }
            }
        }
    }

    /// Waits for the results of the last round's appends.
    pub fn settle(&mut self, sides: &mut Sides) {
        for (sent, ids) in std::mem::take(&mut self.in_flight) {
            match sides.target.receive_copies(sent) {
                Err(why) => self.fail(&ids, &Trouble::here(&why)),
                Ok(results) => {
                    for (id, result) in ids.iter().zip(results) {
                        let Some(slot) = self.slots.get_mut(id) else { continue };
                        match result {
                            Ok(appended) if appended.is_misplaced => slot.begin_again(),
                            Ok(_) => slot.succeed(),
                            Err(why) => slot.fail(Trouble::here(&why)),
                        }
                    }
                }
            }
        }
    }

    fn fail(&mut self, ids: &[LogId], trouble: &Trouble) {
        for id in ids {
            if let Some(slot) = self.slots.get_mut(id) {
                slot.fail(trouble.clone());
            }
        }
    }

    /// Gives the answers to the rules. The questions were sent after `at`.
    fn take(&mut self, sides: &mut Sides, answers: Answers, at: Timestamp) -> Vec<(Route, Write)> {
        let (answered_at, mut writes) = (now(), Vec::new());
        // Each stop asks the controller, and one is enough for a topic.
        let mut stopped = None;
        for (id, answer) in answers {
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            let Some(copy) = &mut slot.copy else { continue };
            let answer = match answer {
                Ok(answer) => answer,
                Err(trouble) => {
                    slot.fail(trouble);
                    continue;
                }
            };
            let Route { source, keeps_tombstones_ms, .. } = &slot.route;
            let asked = Asked {
                at,
                answered_at,
                leader_epoch: LeaderEpoch(source.epoch),
                keeps_tombstones_ms: *keeps_tombstones_ms,
            };
            let high_watermark = match answer {
                Answer::Records { high_watermark, .. } => Some(high_watermark),
                _ => None,
            };
            let (question, end) = (copy.question(), copy.end());
            slot.goal = slot.goal.or(high_watermark);
            let is_unreadable = slot.progress.trouble.as_ref().is_some_and(|(trouble, _)| trouble.is_of_storage);
            match copy.take(answer, &asked) {
                // The source still holds back its records, so the error stays.
                Step::Continue if is_unreadable && high_watermark > Some(end) => {}
                Step::Continue if high_watermark.is_some() => slot.succeed(),
                Step::Continue => {}
                Step::Retry(why) => slot.fail(Trouble::passing(format!("reading {source} at the source: {why}"))),
                Step::Write(write) => {
                    if let Question::Records { offset, .. } = question
                        && Offset::ZERO < end
                        && end < offset
                    {
                        failure::note(&format!(
                            "{source}: the source has deleted the offsets from {end} up to {offset} before they were copied. \
                             The copy continues after them."
                        ));
                    }
                    slot.served_in = self.round;
                    writes.push((slot.route.clone(), write));
                }
                Step::Stop(_) if stopped == Some(id.topic) => slot.begin_again(),
                Step::Stop(reason) => {
                    stopped = Some(id.topic);
                    match routes::stop(sides, &slot.route, end.0, reason) {
                        Ok(()) => slot.begin_again(),
                        Err(trouble) => slot.fail(trouble),
                    }
                }
            }
        }
        writes
    }

    /// Stores the new epochs of the source, and sends the batches without waiting.
    fn send(&mut self, sides: &mut Sides, writes: Vec<(Route, Write)>) {
        self.store_epochs(sides, &writes);
        let mut by_leader: BTreeMap<i32, Vec<Append<'_>>> = BTreeMap::new();
        for (Route { target, version, .. }, Write { batches, start, .. }) in &writes {
            if self.slots.get(&target.id).is_some_and(|slot| slot.copy.is_some()) {
                let append = Append { partition: target, changes: *version, batches, log_start: start.0 };
                by_leader.entry(target.leader).or_default().push(append);
            }
        }
        for appends in by_leader.into_values() {
            let ids = Vec::from_iter(appends.iter().map(|append| append.partition.id));
            match sides.target.send_copies(&appends) {
                Ok(sent) => self.in_flight.push((sent, ids)),
                Err(why) => self.fail(&ids, &Trouble::here(&why)),
            }
        }
    }

    /// A partition loses its position unless its epoch is stored.
    fn store_epochs(&mut self, sides: &mut Sides, writes: &[(Route, Write)]) {
        let mut by_topic: BTreeMap<TopicId, NewSourceEpochs> = BTreeMap::new();
        for (route, epoch) in writes.iter().filter_map(|(route, write)| Some((route, write.epoch?))) {
            let LogId { topic, partition } = route.target.id;
            let new = NewSourceEpochs { topic, version: route.version, epochs: Vec::new() };
            by_topic.entry(topic).or_insert(new).epochs.push((partition, epoch));
        }
        if by_topic.is_empty() {
            return;
        }
        let stored = sides.target.store_source_epochs(by_topic.values().cloned().collect());
        for (at, NewSourceEpochs { topic, epochs, .. }) in by_topic.into_values().enumerate() {
            let trouble = match stored.as_ref().map(|outcomes| outcomes.get(at)) {
                Ok(Some(Ok(_))) => continue,
                Ok(Some(Err(why))) => Trouble::passing(why.clone()),
                Ok(None) => Trouble::passing("the controller has not stored the source's epochs".into()),
                Err(why) => Trouble::here(why),
            };
            self.fail(&Vec::from_iter(epochs.iter().map(|&(partition, _)| LogId { topic, partition })), &trouble);
        }
    }
}
