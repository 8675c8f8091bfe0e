//! Latency at a fixed rate. Records are sent on schedule, whether or not earlier ones were acknowledged, and are
//! measured from their planned time: to the acknowledgement, and to a consumer at the end of the log.

use super::{CLIENT_NICE, Timetable, become_sender, joined, raise_priority};
use crate::BenchError;
use crate::client::{Producing, consumer, producer};
use crate::machine::Window;
use crate::runner::{Figure, Observation, lag};
use crate::stats::Latencies;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseRecord, Producer};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

const ANSWERED: Figure = Figure::neither("sent", "1/s");
const LAG: Figure = Figure::neither("generator late, p99", "µs");
const CPU: Figure = Figure::lower("broker CPU, per million records", "s");

/// Time limit for the last records to arrive.
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);
const SILENCE: Duration = Duration::from_secs(30);
/// Time for the clients to connect.
const BEGIN_AFTER: Duration = Duration::from_millis(500);

/// The broker and the parameters of the load.
#[derive(Clone, Copy, Debug)]
pub struct Pacing<'a> {
    pub bootstrap: &'a str,
    pub topic: &'a str,
    /// Records are sent to the partitions in turn.
    pub partitions: i32,
    pub acks: &'static str,
    pub linger_ms: &'static str,
    pub size: usize,
    pub per_second: f64,
    pub warm_up_seconds: f64,
    pub seconds: f64,
    /// Whether a consumer also receives the records.
    pub consumed: bool,
    pub pids: &'a [u32],
}

fn record(into: &Mutex<Latencies>, took: Duration) {
    into.lock().unwrap_or_else(PoisonError::into_inner).record(took);
}

fn taken(from: &Mutex<Latencies>) -> Latencies {
    std::mem::take(&mut *from.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Returns the end offset of a partition. Retries while the broker does not know the topic yet.
fn end_of(consumer: &BaseConsumer, topic: &str, partition: i32) -> Result<i64, BenchError> {
    let began = Instant::now();
    loop {
        match consumer.fetch_watermarks(topic, partition, SILENCE) {
            Ok((_, end)) => return Ok(end),
            Err(why) if began.elapsed() > SILENCE => return Err(why.into()),
            Err(_) => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}

/// Reads this many records, and calls `heard` with the number at the beginning of each.
fn read(consumer: &BaseConsumer, total: u64, heard: impl Fn(u64)) -> Result<(), BenchError> {
    for seen in 0..total {
        match consumer.poll(SILENCE) {
            Some(Ok(message)) => {
                let number = message.payload().and_then(|payload| payload.first_chunk::<8>());
                let number = number.map(|number| u64::from_be_bytes(*number));
                number.filter(|number| *number < total).into_iter().for_each(&heard);
            }
            Some(Err(why)) => return Err(why.into()),
            None => return Err(BenchError::Unread { seen, expected: total }),
        }
    }
    Ok(())
}

impl Pacing<'_> {
    /// A consumer at the end of the topic.
    fn consumer_at_end(&self) -> Result<BaseConsumer, BenchError> {
        let consumer = consumer(self.bootstrap)?;
        let mut from = TopicPartitionList::new();
        for partition in 0..self.partitions {
            let end = end_of(&consumer, self.topic, partition)?;
            from.add_partition_offset(self.topic, partition, Offset::Offset(end))?;
        }
        consumer.assign(&from)?;
        consumer.poll(Duration::from_millis(200));
        Ok(consumer)
    }

    pub fn observe(&self) -> Result<Observation, BenchError> {
        raise_priority(CLIENT_NICE);
        let shown = self.observe_ahead();
        raise_priority(0);
        shown
    }

    fn observe_ahead(&self) -> Result<Observation, BenchError> {
        // The payload begins with the record's number.
        let size = self.size.max(8);
        let consumer = self.consumed.then(|| self.consumer_at_end()).transpose()?;
        let timetable =
            Timetable::new(Instant::now() + BEGIN_AFTER, self.per_second, self.warm_up_seconds, self.seconds);
        let (first, count) = (timetable.first, timetable.total - timetable.first);
        let acknowledged = Arc::<Mutex<Latencies>>::default();
        let (consumed, late) = (Mutex::<Latencies>::default(), Mutex::<Latencies>::default());
        let heard = acknowledged.clone();
        let producer =
            producer(self.bootstrap, Producing { acks: self.acks, linger_ms: self.linger_ms }, move |number| {
                if number as u64 >= first {
                    record(&heard, timetable.due(number as u64).elapsed());
                }
            })?;
        let done = AtomicBool::new(false);
        let failure = Mutex::new(None);
        let done_all = std::thread::scope(|scope| {
            let polling = scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    producer.poll(Duration::from_millis(20));
                }
            });
            // On a separate thread, because reading /proc takes longer than the sender may be late.
            let watching = scope.spawn(|| {
                timetable.wait_for(first);
                let window = Window::open(self.pids);
                timetable.wait_for(timetable.total);
                window.close()
            });
            let sending = scope.spawn(|| {
                become_sender();
                let mut payload = vec![b'x'; size];
                for number in 0..timetable.total {
                    timetable.wait_for(number);
                    if number >= first {
                        record(&late, timetable.due(number).elapsed());
                    }
                    payload[..8].copy_from_slice(&number.to_be_bytes());
                    let next = BaseRecord::<(), [u8], usize>::with_opaque_to(self.topic, number as usize);
                    let partition = i32::try_from(number % self.partitions.max(1) as u64).unwrap_or(0);
                    if let Err((why, _)) = producer.send(next.partition(partition).payload(&payload[..])) {
                        *failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(why);
                        break;
                    }
                }
            });
            let read = consumer.map_or(Ok(()), |consumer| {
                read(&consumer, timetable.total, |number| {
                    if number >= first {
                        record(&consumed, timetable.due(number).elapsed());
                    }
                })
            });
            joined(sending);
            let used = joined(watching);
            let flushed = producer.flush(ANSWERS_WITHIN);
            done.store(true, Ordering::Relaxed);
            let _ = polling.join();
            read.and_then(|()| Ok(flushed?)).map(|()| used)
        });
        if let Some(why) = failure.into_inner().unwrap_or_else(PoisonError::into_inner) {
            return Err(why.into());
        }
        let used = done_all?;
        let failed = producer.context().failed.load(Ordering::Relaxed);
        if failed > 0 {
            return Err(BenchError::Undelivered { failed, sent: timetable.total });
        }
        let late = taken(&late);
        let cpu = used.together().map(|spent| spent.cpu_seconds * 1e6 / count as f64);
        let shown = Observation::default().figure(ANSWERED, count as f64 / used.seconds).figure_if_known(CPU, cpu);
        let mut shown = used.busy(shown).figure(LAG, late.micros(0.99));
        shown.invalid = lag::judge(&late, self.per_second);
        shown.latencies = vec![("acknowledged", taken(&acknowledged))];
        if self.consumed {
            shown.latencies.push(("consumed", taken(&consumed)));
        }
        Ok(shown)
    }
}
