//! Clients of single records: one at a fixed rate, and one that finds a new leader. They use prepared requests.

use super::SIZE;
use crate::load::{SENDER_NICE, raise_priority};
use crate::machine::Window;
use crate::requests::batches::PreparedBatch;
use crate::requests::connection::{ACKS_ALL, Fetcher, Producer};
use crate::requests::exchange::RESPONSE_WITHIN;
use crate::requests::topics::{Cluster, Leader};
use crate::requests::work::{Direction, Work};
use crate::runner::{Figure, Observation, lag};
use crate::stats::Latencies;
use chronik_core::batch::Compression;
use std::io::{self, Write};
use std::thread::{ScopedJoinHandle, sleep};
use std::time::{Duration, Instant};

const SENT: Figure = Figure::neither("sent", "1/s");
const LAG: Figure = Figure::neither("generator late, p99", "µs");
const CPU: Figure = Figure::lower("broker CPU, per million records", "s");

/// The threads that read responses have priority over the brokers.
const CLIENT_NICE: i32 = -10;
/// Time for the threads to start.
const BEGIN_AFTER: Duration = Duration::from_millis(20);
const RETRY_AFTER: Duration = Duration::from_millis(5);
/// Time limit for a new leader.
const WRITABLE_WITHIN: Duration = Duration::from_secs(60);

fn one_record() -> io::Result<PreparedBatch> {
    // The rest is for the header of the batch.
    PreparedBatch::new(SIZE + 100, Compression::None)
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Single records on a schedule, whether or not earlier ones were acknowledged. The topic is empty and has one partition.
pub struct Paced<'a> {
    pub leader: &'a Leader,
    pub topic: &'a str,
    pub per_second: f64,
    pub warm_up_seconds: f64,
    pub seconds: f64,
    pub pids: &'a [u32],
}

impl Paced<'_> {
    pub fn observe(&self) -> io::Result<Observation> {
        let batch = one_record()?;
        let work = Work { direction: Direction::Fetch, batch_bytes: SIZE, partitions: 1, codec: Compression::None };
        let mut fetcher = Fetcher::open(self.leader, None, self.topic, &work, &batch, 0)?.following();
        let mut producer = Producer::open(self.leader, None, self.topic, &batch, 1, ACKS_ALL)?;
        let (mut socket, request) = producer.sending_half()?;
        let number = |seconds: f64| (seconds * self.per_second).ceil() as u64;
        let (first, count) = (number(self.warm_up_seconds), number(self.seconds).max(1));
        let (total, began) = (first + count, Instant::now() + BEGIN_AFTER);
        let due = |number: u64| began + Duration::from_secs_f64(number as f64 / self.per_second);
        let wait_for = |number: u64| sleep(due(number).saturating_duration_since(Instant::now()));
        // `next` returns the number of records that it has completed.
        let timed = |next: &mut dyn FnMut() -> io::Result<u64>| -> io::Result<Latencies> {
            raise_priority(CLIENT_NICE);
            let (mut latencies, mut done) = (Latencies::new(), 0);
            while done < total {
                if due(done).elapsed() > RESPONSE_WITHIN {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                let end = done + next()?;
                (done.max(first)..end).for_each(|number| latencies.record(due(number).elapsed()));
                done = end;
            }
            Ok(latencies)
        };
        let (late, acknowledged, consumed, used) = std::thread::scope(|scope| {
            let sending = scope.spawn(|| -> io::Result<Latencies> {
                raise_priority(SENDER_NICE);
                let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1));
                let mut late = Latencies::new();
                for number in 0..total {
                    wait_for(number);
                    if number >= first {
                        late.record(due(number).elapsed());
                    }
                    socket.write_all(&request)?;
                }
                Ok(late)
            });
            let acknowledging = scope.spawn(|| timed(&mut || producer.response().map(|()| 1)));
            let consuming = scope.spawn(|| timed(&mut || fetcher.proceed().map(|done| done.batches)));
            wait_for(first);
            let window = Window::open(self.pids);
            wait_for(total);
            let used = window.close();
            (joined(sending), joined(acknowledging), joined(consuming), used)
        });
        let (late, acknowledged, consumed) = (late?, acknowledged?, consumed?);
        let cpu = used.together().map(|spent| spent.cpu_seconds * 1e6 / count as f64);
        let shown = Observation::default().figure(SENT, count as f64 / used.seconds).figure_if_known(CPU, cpu);
        Ok(Observation {
            invalid: lag::judge(&late, self.per_second),
            latencies: vec![("acknowledged", acknowledged), ("consumed", consumed)],
            ..used.busy(shown).figure(LAG, late.micros(0.99))
        })
    }
}

/// The time from `fault` until the first acknowledgement of a later record. The topic has one partition.
pub fn until_writable_again(bootstrap: &str, topic: &str, fault: impl FnOnce()) -> io::Result<Duration> {
    let batch = one_record()?;
    let write_via = |node: &str| {
        let leaders = Cluster { bootstrap: node, tls: None }.leaders(topic, 1)?;
        leaders
            .iter()
            .try_for_each(|leader| Producer::open(leader, None, topic, &batch, 1, ACKS_ALL)?.proceed().map(drop))
    };
    let write = || {
        let began = Instant::now();
        for node in bootstrap.split(',').cycle() {
            match write_via(node) {
                Err(_) if began.elapsed() < WRITABLE_WITHIN => sleep(RETRY_AFTER),
                written => return written,
            }
        }
        Ok(())
    };
    write()?;
    let began = Instant::now();
    fault();
    write().map(|()| began.elapsed())
}
