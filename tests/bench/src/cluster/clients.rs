//! The producers and consumers of a topic. They work in *steps*, each with one [`Load`].
//!
//! **Invariant:** after a step that has succeeded, every record that was sent is acknowledged, read and checked.

use super::compressed::Compressed;
use super::load::Load;
use super::producer::Producer;
use super::records::{self, Acknowledged, Consumed, Content, Faults, PRODUCERS};
use super::session::Session;
use crate::load::{CLIENT_NICE, become_sender, joined, raise_priority};
use crate::requests::topics::{Cluster, Topic};
use crate::stats::Latencies;
use chronik_core::batch::Compression;
use std::io;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// They divide the partitions, like the members of a group.
pub const CONSUMERS: usize = 4;
/// Time limit for an acknowledgement, and for reading the rest. It is the Java producer's limit for a delivery.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(120);
/// Brokers close connections that are idle for ten minutes.
const IDLE_MAX: Duration = Duration::from_mins(9);
/// Time for the threads to start.
const BEGIN_AFTER: Duration = Duration::from_millis(50);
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
    /// It replaces the values of `content`, if the load has a codec.
    pub compressed: Option<Compressed>,
    pub load: Load,
    /// The number of the step's first unit. It is a multiple of [`PRODUCERS`].
    pub base: u64,
    /// Set if the span of a closed loop ends before its planned time.
    early_end: OnceLock<Instant>,
    /// The step is abandoned when a record is unacknowledged for this time, so that an overloaded cluster can recover.
    patience: Duration,
    is_abandoned: AtomicBool,
    is_produced: AtomicBool,
}

impl Step<'_> {
    /// The time after the warm-up.
    pub fn span(&self) -> Range<Instant> {
        let planned = self.load.span();
        planned.start..self.early_end.get().map_or(planned.end, |end| (*end).clamp(planned.start, planned.end))
    }

    pub fn end_span(&self) {
        self.early_end.get_or_init(Instant::now);
    }

    /// Whether the producers must send no further records.
    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    pub fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
    }

    /// Whether all producers have ended.
    pub fn is_produced(&self) -> bool {
        self.is_produced.load(Ordering::Acquire)
    }

    /// Applies the time limits to a producer's oldest record.
    pub fn record_unacknowledged(&self, number: u64, due: Instant) -> io::Result<()> {
        let waited = due.elapsed();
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

    /// Returns earlier if the span ends, or if the step is abandoned.
    pub fn wait_until(&self, time: Instant) {
        while let Some(left) =
            time.min(self.span().end).checked_duration_since(Instant::now()).filter(|_| !self.is_abandoned())
        {
            std::thread::sleep(left.min(LOOK_EVERY));
        }
    }

    /// `arrivals` has the due time and the time of arrival. A closed loop has its full load only in the span.
    fn latencies(&self, arrivals: impl Iterator<Item = (Instant, Instant)>) -> Latencies {
        let span = self.span();
        let mut latencies = Latencies::new();
        for (due, at) in arrivals {
            let counts = match self.load {
                Load::Rate(_) => due >= span.start,
                Load::Batches { .. } => span.contains(&at),
            };
            if counts {
                latencies.record(at.saturating_duration_since(due));
            }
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
        let per_second = |units: usize| units as f64 / (span.end - span.start).as_secs_f64();
        let due_of = |unit: &Consumed| {
            let index = acknowledged.binary_search_by_key(&unit.number?, |it| it.number).ok()?;
            Some(acknowledged[index].due)
        };
        Ok(Traffic {
            units: acknowledged.len() as u64,
            per_second: per_second(acknowledged.iter().filter(|unit| span.contains(&unit.at)).count()),
            consumed_per_second: per_second(consumed.iter().filter(|unit| span.contains(&unit.at)).count()),
            acknowledged: self.latencies(acknowledged.iter().map(|unit| (unit.due, unit.at))),
            consumed: self.latencies(consumed.iter().filter_map(|unit| Some((due_of(unit)?, unit.at)))),
            late,
            compressed_share: self.compressed.as_ref().map(Compressed::share),
            is_abandoned: self.is_abandoned(),
        })
    }
}

/// What the clients have seen in a step.
#[derive(Default)]
pub struct Traffic {
    /// Including those of the warm-up.
    pub units: u64,
    /// The rate of acknowledged units in the measured span.
    pub per_second: f64,
    pub consumed_per_second: f64,
    pub acknowledged: Latencies,
    pub consumed: Latencies,
    /// By how much the producers' threads were late.
    pub late: Latencies,
    /// The bytes of compressed batches, for each byte of their values.
    pub compressed_share: Option<f64>,
    pub is_abandoned: bool,
}

pub struct Clients {
    content: Content,
    producers: Vec<Producer>,
    sessions: Vec<Session>,
    /// The [`Step::base`] of the next step.
    base: u64,
    last_used: Instant,
    /// The records of all steps, and how many uncompressed ones would have their size.
    records: f64,
    records_by_size: f64,
}

impl Clients {
    pub fn open(cluster: Cluster<'_>, topic: &Topic, partitions: u16) -> io::Result<Self> {
        let producers = (0..PRODUCERS).map(|it| Producer::open(cluster, topic, it)).collect::<io::Result<_>>()?;
        let mut sessions = Vec::new();
        for leader in &topic.leaders {
            for consumer in 0..CONSUMERS.min(leader.partitions.len()) {
                let own: Vec<i32> = leader.partitions.iter().copied().skip(consumer).step_by(CONSUMERS).collect();
                sessions.push(Session::at_ends(&leader.address, &topic.name, &own)?);
            }
        }
        let content = Content::new(partitions);
        Ok(Self {
            content,
            producers,
            sessions,
            base: 0,
            last_used: Instant::now(),
            records: 0.0,
            records_by_size: 0.0,
        })
    }

    /// Makes a step, which begins when it is prepared. `watch` runs meanwhile on a thread of its own.
    pub fn step<T: Send>(
        &mut self,
        load: Load,
        patience: Duration,
        watch: impl FnOnce(&Step<'_>) -> T + Send,
    ) -> Result<(Traffic, T), StepError> {
        let (is_abandoned, is_produced) = (AtomicBool::new(false), AtomicBool::new(false));
        let compressed = match load {
            Load::Batches { batches, .. } if batches.codec != Compression::None => {
                Some(Compressed::new(batches, self.base)?)
            }
            _ => None,
        };
        let step = &Step {
            content: &self.content,
            compressed,
            load: load.beginning_at(Instant::now() + BEGIN_AFTER),
            base: self.base,
            early_end: OnceLock::new(),
            patience,
            is_abandoned,
            is_produced,
        };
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
        self.last_used = Instant::now();
        let records = (acknowledged.len() * load.unit_records()) as f64;
        self.records += records;
        self.records_by_size += records * step.compressed.as_ref().map_or(1.0, Compressed::share);
        if let Some(last) = acknowledged.iter().map(|unit| unit.number).max() {
            self.base = (last + 1).next_multiple_of(PRODUCERS);
        }
        Ok((step.checked(acknowledged, &read?.concat(), late).map_err(StepError::Records)?, watched))
    }

    /// The bytes that were sent for each byte of values, in all steps.
    pub fn sent_share(&self) -> f64 {
        if self.records > 0.0 { self.records_by_size / self.records } else { 1.0 }
    }

    /// Whether the turns of other sides took so long that the brokers may have closed the connections.
    pub fn may_be_closed(&self) -> bool {
        self.last_used.elapsed() > IDLE_MAX
    }

    pub fn close(self) -> io::Result<()> {
        self.sessions.into_iter().try_for_each(Session::close)
    }
}
