//! Records at a fixed rate until the caller ends them. Each keeps its time, so that the caller can tell apart what happened
//! meanwhile.

use super::raise_priority;
use crate::BenchError;
use crate::client::{Producing, producer};
use crate::stats::Latencies;
use rdkafka::producer::{BaseRecord, Producer};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Bytes of payload.
pub const SIZE: usize = 1_024;
/// The client has priority over the brokers, with which it shares the processors.
const NICE: i32 = -20;
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

/// An acknowledged record.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    /// When it was to be sent.
    pub due: Instant,
    /// The time from then to the acknowledgement.
    pub took: Duration,
}

pub struct Steady {
    pub acknowledged: Vec<Acknowledged>,
    /// By how much records were sent late.
    pub late: Latencies,
}

/// Sends records with acks=all, whether or not earlier ones were acknowledged. Called on a thread of its own, whose priority it
/// changes.
pub fn send(bootstrap: &str, topic: &str, per_second: f64, is_over: &AtomicBool) -> Result<Steady, BenchError> {
    // The threads of the client inherit it.
    raise_priority(NICE);
    let began = Instant::now();
    let due = move |number: usize| began + Duration::from_secs_f64(number as f64 / per_second);
    let acknowledged = Arc::<Mutex<Vec<Acknowledged>>>::default();
    let heard = acknowledged.clone();
    let producer = producer(bootstrap, Producing { acks: "all", linger_ms: "0" }, move |number| {
        let record = Acknowledged { due: due(number), took: due(number).elapsed() };
        heard.lock().unwrap_or_else(PoisonError::into_inner).push(record);
    })?;
    let (mut late, is_done) = (Latencies::new(), AtomicBool::new(false));
    let (sent, flushed) = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                producer.poll(Duration::from_millis(20));
            }
        });
        let payload = [b'x'; SIZE];
        let mut sent = Ok(());
        for number in 0.. {
            if is_over.load(Ordering::Relaxed) || sent.is_err() {
                break;
            }
            std::thread::sleep(due(number).saturating_duration_since(Instant::now()));
            late.record(due(number).elapsed());
            let record = BaseRecord::<(), [u8], usize>::with_opaque_to(topic, number).partition(0);
            sent = producer.send(record.payload(&payload[..])).map_err(|(why, _)| why);
        }
        let flushed = producer.flush(ANSWERS_WITHIN);
        is_done.store(true, Ordering::Relaxed);
        (sent, flushed)
    });
    sent.and(flushed)?;
    let failed = producer.context().failed.load(Ordering::Relaxed);
    let acknowledged = std::mem::take(&mut *acknowledged.lock().unwrap_or_else(PoisonError::into_inner));
    if failed > 0 {
        return Err(BenchError::Undelivered { failed, sent: failed + acknowledged.len() as u64 });
    }
    Ok(Steady { acknowledged, late })
}
