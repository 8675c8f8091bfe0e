//! The producers and consumers of a topic. They work in *steps*, each at one rate.
//!
//! **Invariant:** after a step that has succeeded, every record that was sent is acknowledged, read and checked.

use super::producer::Producer;
use super::records::{self, Acknowledged, Consumed, Content, Faults, PRODUCERS};
use super::session::Session;
use crate::load::{CLIENT_NICE, Timetable, become_sender, joined, raise_priority};
use crate::requests::topics::{Cluster, Topic};
use crate::stats::Latencies;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// They divide the partitions, like the members of a group.
pub const CONSUMERS: usize = 4;
/// Time limit for an acknowledgement, and for reading the rest. It is the Java producer's limit for a delivery.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(120);
/// How soon a waiting thread sees that the step was abandoned.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Why a step has no result.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    #[error("a request failed: {0}")]
    Request(#[from] io::Error),
    #[error("the consumers have not read what was acknowledged: {0}")]
    Records(Faults),
}

/// What the threads of a step share.
pub struct Step<'a> {
    pub content: &'a Content,
    timetable: Timetable,
    /// The number of the step's first record.
    base: u64,
    /// The step is abandoned when a record is unacknowledged for this time, so that an overloaded cluster can recover.
    patience: Duration,
    is_abandoned: AtomicBool,
    is_produced: AtomicBool,
}

impl Step<'_> {
    pub fn numbers(&self) -> Range<u64> {
        self.base..self.base + self.timetable.total
    }

    /// The planned time of one of [`Self::numbers`].
    pub fn due(&self, number: u64) -> Instant {
        self.timetable.due(number - self.base)
    }

    pub fn is_measured(&self, number: u64) -> bool {
        number >= self.base + self.timetable.first
    }

    /// The time after the warm-up.
    pub fn span(&self) -> Range<Instant> {
        self.timetable.due(self.timetable.first)..self.timetable.due(self.timetable.total)
    }

    /// Whether the producers must send no further records.
    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
    }

    /// Whether all producers have ended.
    pub fn is_produced(&self) -> bool {
        self.is_produced.load(Ordering::Acquire)
    }

    /// Applies the time limits to a producer's oldest record.
    pub fn note_unacknowledged(&self, number: u64) -> io::Result<()> {
        let waited = self.due(number).elapsed();
        if waited > self.patience {
            self.abandon();
        }
        if waited > ANSWER_WITHIN {
            let (partition, seconds) = (self.content.partition(number), waited.as_secs());
            return Err(io::Error::other(format!(
                "partition {partition} has not acknowledged a record in {seconds} s"
            )));
        }
        Ok(())
    }

    /// Returns early if the step is abandoned.
    pub fn wait_until(&self, time: Instant) {
        while let Some(left) = time.checked_duration_since(Instant::now()).filter(|_| !self.is_abandoned()) {
            std::thread::sleep(left.min(LOOK_EVERY));
        }
    }

    fn latencies(&self, arrivals: impl Iterator<Item = (u64, Instant)>) -> Latencies {
        let mut latencies = Latencies::new();
        for (number, at) in arrivals.filter(|(number, _)| self.is_measured(*number)) {
            latencies.record(at.saturating_duration_since(self.due(number)));
        }
        latencies
    }

    fn checked(
        &self,
        mut acknowledged: Vec<Acknowledged>,
        consumed: &[Consumed],
        late: Latencies,
    ) -> Result<Traffic, Faults> {
        records::check(self.base, &mut acknowledged, consumed)?;
        let span = self.span();
        let in_span = acknowledged.iter().filter(|record| span.contains(&record.at)).count();
        Ok(Traffic {
            records: acknowledged.len() as u64,
            per_second: in_span as f64 / (span.end - span.start).as_secs_f64(),
            acknowledged: self.latencies(acknowledged.iter().map(|record| (record.number, record.at))),
            consumed: self.latencies(consumed.iter().filter_map(|record| Some((record.number?, record.at)))),
            late,
            is_abandoned: self.is_abandoned(),
        })
    }
}

/// What the clients have seen in a step.
#[derive(Default)]
pub struct Traffic {
    /// Including those of the warm-up.
    pub records: u64,
    /// The rate of acknowledgements in the measured span.
    pub per_second: f64,
    pub acknowledged: Latencies,
    pub consumed: Latencies,
    /// By how much the producers' threads were late.
    pub late: Latencies,
    pub is_abandoned: bool,
}

pub struct Clients {
    pub topic: String,
    content: Content,
    producers: Vec<Producer>,
    sessions: Vec<Session>,
    /// The number of records that all steps have planned.
    pub planned: u64,
}

impl Clients {
    pub fn open(cluster: Cluster<'_>, topic: &Topic, partitions: u16) -> io::Result<Self> {
        let producers = (0..PRODUCERS).map(|it| Producer::open(cluster, topic, it)).collect::<io::Result<_>>()?;
        let mut sessions = Vec::new();
        for leader in &topic.leaders {
            for consumer in 0..CONSUMERS.min(leader.partitions.len()) {
                let own: Vec<i32> = leader.partitions.iter().copied().skip(consumer).step_by(CONSUMERS).collect();
                sessions.push(Session::open(&leader.address, &topic.name, &own)?);
            }
        }
        Ok(Self { topic: topic.name.clone(), content: Content::new(partitions), producers, sessions, planned: 0 })
    }

    /// Makes a step. `watch` runs meanwhile on a thread of its own.
    pub fn step<T: Send>(
        &mut self,
        timetable: Timetable,
        patience: Duration,
        watch: impl FnOnce(&Step<'_>) -> T + Send,
    ) -> Result<(Traffic, T), StepError> {
        let (is_abandoned, is_produced) = (AtomicBool::new(false), AtomicBool::new(false));
        let step = &Step { content: &self.content, timetable, base: self.planned, patience, is_abandoned, is_produced };
        self.planned += timetable.total;
        let (producers, sessions) = (self.producers.iter_mut(), self.sessions.iter_mut());
        let (produced, read, watched) = std::thread::scope(|scope| {
            let consume = |session: &mut Session| {
                raise_priority(CLIENT_NICE);
                session.run(step).inspect_err(|_| step.abandon())
            };
            let produce = |producer: &mut Producer| {
                become_sender();
                producer.run(step).inspect_err(|_| step.abandon())
            };
            let consuming: Vec<_> = sessions.map(|session| scope.spawn(move || consume(session))).collect();
            let producing: Vec<_> = producers.map(|producer| scope.spawn(move || produce(producer))).collect();
            let watching = scope.spawn(|| {
                raise_priority(CLIENT_NICE);
                watch(step)
            });
            // The consumers must also end after a panic of a producer.
            let produced: Vec<_> = producing.into_iter().map(|thread| thread.join()).collect();
            step.is_produced.store(true, Ordering::Release);
            (produced, consuming.into_iter().map(joined).collect::<io::Result<Vec<_>>>(), joined(watching))
        });
        let (mut acknowledged, mut late) = (Vec::new(), Latencies::new());
        for one in produced {
            let (records, lag) = one.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            acknowledged.extend(records);
            late.add(&lag);
        }
        Ok((step.checked(acknowledged, &read?.concat(), late).map_err(StepError::Records)?, watched))
    }

    pub fn close(self) -> io::Result<()> {
        self.sessions.into_iter().try_for_each(Session::close)
    }
}
