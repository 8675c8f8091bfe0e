//! Connections that work at the same time, and what they achieve together.

use super::batches::PreparedBatch;
use super::connection::{Done, Fetcher, Producer};
use super::tls::Tls;
use super::topics::Leader;
use super::work::{Direction, Work};
use crate::BenchError;
use crate::machine::window::Used;
use crate::machine::{Window, memory};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::sleep;
use std::time::Duration;

/// Time for connections to open, and for buffers and caches to reach their size.
const WARM_UP: Duration = Duration::from_millis(500);
/// No broker stores more in a second on the machines that the benchmarks were made for.
const STORED_PER_SECOND_MAX: f64 = 1.5e9;
/// Amount of data for fetches: more than a broker caches itself, less than the page cache of a small machine.
const READABLE_BYTES: usize = 256 << 20;
/// Otherwise a slow broker would take minutes to store small batches.
const READABLE_BATCHES: usize = 200_000;

/// Number of batches per partition that a topic for fetches has.
pub fn readable_batches(work: &Work, batch: &PreparedBatch) -> usize {
    let partitions = work.partitions as usize;
    (READABLE_BYTES / (batch.bytes.len() * partitions)).min(READABLE_BATCHES / partitions).max(2)
}

/// The load of one turn.
#[derive(Clone, Copy, Debug)]
pub struct Load<'a> {
    pub work: &'a Work,
    pub batch: &'a PreparedBatch,
    pub topic: &'a str,
    pub leaders: &'a [Leader],
    pub tls: Option<&'a Tls>,
    /// Number of connections to each leader.
    pub connections: usize,
    /// Maximum number of produce requests in flight per connection.
    pub in_flight: usize,
    pub acks: i16,
}

/// The results of one turn.
pub struct Flow {
    pub done: Done,
    pub used: Used,
}

/// What all connections have done so far.
#[derive(Default)]
struct Total {
    batches: AtomicU64,
    bytes: AtomicU64,
    ended: AtomicBool,
}

impl Total {
    fn add(&self, done: Done) {
        self.batches.fetch_add(done.batches, Ordering::Relaxed);
        self.bytes.fetch_add(done.bytes, Ordering::Relaxed);
    }

    fn now(&self) -> Done {
        Done { batches: self.batches.load(Ordering::Relaxed), bytes: self.bytes.load(Ordering::Relaxed) }
    }
}

fn failed(source: io::Error) -> BenchError {
    BenchError::Requests(source)
}

impl Load<'_> {
    fn producer(&self, leader: &Leader) -> io::Result<Producer> {
        Producer::open(leader, self.tls, self.topic, self.batch, self.in_flight, self.acks)
    }

    /// Writes the records for fetches.
    pub fn fill(&self) -> Result<(), BenchError> {
        for leader in self.leaders {
            let mut producer = self.producer(leader).map_err(failed)?;
            for _ in 0..readable_batches(self.work, self.batch) {
                producer.proceed().map_err(failed)?;
            }
            producer.finish().map_err(failed)?;
        }
        Ok(())
    }

    /// Works for a warm-up and then `seconds`, which are measured.
    pub fn measure(&self, seconds: f64, pids: &[u32]) -> Result<Flow, BenchError> {
        if self.work.direction == Direction::Produce {
            let stored = (WARM_UP.as_secs_f64() + seconds) * STORED_PER_SECOND_MAX;
            memory::use_once(stored as u64)?;
        }
        self.during(|done| {
            sleep(WARM_UP);
            let (window, before) = (Window::open(pids), done());
            sleep(Duration::from_secs_f64(seconds));
            let after = done();
            let used = window.close();
            Flow { done: Done { batches: after.batches - before.batches, bytes: after.bytes - before.bytes }, used }
        })
    }

    /// Works while `look` runs. That gets a function for what was done so far.
    pub fn during<T>(&self, look: impl FnOnce(&dyn Fn() -> Done) -> T) -> Result<T, BenchError> {
        let total = Total::default();
        std::thread::scope(|scope| {
            let total = &total;
            let connections =
                self.leaders.iter().flat_map(|leader| (0..self.connections).map(move |index| (leader, index)));
            let threads: Vec<_> = connections
                .map(|(leader, index)| {
                    scope.spawn(move || {
                        let done = self.connection(leader, index, total);
                        // Without one of the connections, the measurement is worthless.
                        total.ended.fetch_or(done.is_err(), Ordering::Relaxed);
                        done
                    })
                })
                .collect();
            let seen = look(&|| total.now());
            total.ended.store(true, Ordering::Relaxed);
            for thread in threads {
                match thread.join() {
                    Ok(done) => done.map_err(failed)?,
                    Err(panic) => std::panic::resume_unwind(panic),
                }
            }
            Ok(seen)
        })
    }

    /// Works on one connection until the end of the turn.
    fn connection(&self, leader: &Leader, index: usize, total: &Total) -> io::Result<()> {
        let is_on = || !total.ended.load(Ordering::Relaxed);
        match self.work.direction {
            Direction::Produce => {
                let mut producer = self.producer(leader)?;
                while is_on() {
                    total.add(producer.proceed()?);
                }
                producer.finish()
            }
            Direction::Fetch => {
                // The connections are at different positions, like consumers of different groups.
                let first = readable_batches(self.work, self.batch) * index / self.connections;
                let offset = first as i64 * self.batch.records;
                let mut fetcher = Fetcher::open(leader, self.tls, self.topic, self.work, self.batch, offset)?;
                while is_on() {
                    total.add(fetcher.proceed()?);
                }
                Ok(())
            }
        }
    }
}
