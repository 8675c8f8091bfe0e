//! Clients of single records: one at a fixed rate, and one that finds a new leader. They use prepared requests.

use super::SIZE;
use crate::load::{CLIENT_NICE, Timetable, become_sender, joined, raise_priority};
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
use std::thread::sleep;
use std::time::{Duration, Instant};

const SENT: Figure = Figure::neither("sent", "1/s");
const LAG: Figure = Figure::neither("generator late, p99", "µs");
const CPU: Figure = Figure::lower("broker CPU, per million records", "s");

/// Time for the threads to start.
const BEGIN_AFTER: Duration = Duration::from_millis(20);
const RETRY_AFTER: Duration = Duration::from_millis(5);
/// Time limit for a new leader.
const WRITABLE_WITHIN: Duration = Duration::from_secs(60);

fn one_record() -> io::Result<PreparedBatch> {
    // The rest is for the header of the batch.
    PreparedBatch::new(SIZE + 100, Compression::None)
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
        let timetable =
            Timetable::new(Instant::now() + BEGIN_AFTER, self.per_second, self.warm_up_seconds, self.seconds);
        let Timetable { first, total, .. } = timetable;
        let count = total - first;
        // `next` returns the number of records that it has completed.
        let timed = |next: &mut dyn FnMut() -> io::Result<u64>| -> io::Result<Latencies> {
            raise_priority(CLIENT_NICE);
            let (mut latencies, mut done) = (Latencies::new(), 0);
            while done < total {
                if timetable.due(done).elapsed() > RESPONSE_WITHIN {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                let end = done + next()?;
                (done.max(first)..end).for_each(|number| latencies.record(timetable.due(number).elapsed()));
                done = end;
            }
            Ok(latencies)
        };
        let (late, acknowledged, consumed, used) = std::thread::scope(|scope| {
            let sending = scope.spawn(|| -> io::Result<Latencies> {
                become_sender();
                let mut late = Latencies::new();
                for number in 0..total {
                    timetable.wait_for(number);
                    if number >= first {
                        late.record(timetable.due(number).elapsed());
                    }
                    socket.write_all(&request)?;
                }
                Ok(late)
            });
            let acknowledging = scope.spawn(|| timed(&mut || producer.response().map(|()| 1)));
            let consuming = scope.spawn(|| timed(&mut || fetcher.proceed().map(|done| done.batches)));
            timetable.wait_for(first);
            let window = Window::open(self.pids);
            timetable.wait_for(total);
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
