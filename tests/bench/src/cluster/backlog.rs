//! A further consumer, which reads older records from the disk while the producers write.

use super::clients::Step;
use super::records::VALUE_BYTES;
use super::session::Session;
use crate::load::{CLIENT_NICE, joined, raise_priority};
use crate::machine::page_cache;
use crate::requests::topics::{Topic, stored_offsets};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Instant;

pub struct Backlog {
    topic: String,
    /// The address of each leader, and the offsets of its partitions.
    leaders: Vec<(String, BTreeMap<i32, Range<i64>>)>,
}

#[derive(Clone, Copy)]
pub struct CaughtUp {
    pub bytes_per_second: f64,
    /// What the brokers have read from the device, for each byte of the backlog. `None` if the kernel does not tell.
    pub share_from_disk: Option<f64>,
}

impl Backlog {
    /// The last `partition_bytes` of each partition.
    pub fn at_the_ends(topic: &Topic, partition_bytes: u64) -> io::Result<Self> {
        let records = partition_bytes.div_ceil(VALUE_BYTES as u64) as i64;
        let mut leaders = Vec::new();
        for leader in &topic.leaders {
            let mut stored = stored_offsets(leader, &topic.name)?;
            for offsets in stored.values_mut() {
                offsets.start = offsets.start.max(offsets.end - records);
            }
            leaders.push((leader.address.clone(), stored));
        }
        Ok(Self { topic: topic.name.clone(), leaders })
    }

    /// Reads from all leaders at the same time, and then ends the span.
    pub fn read(&self, step: &Step<'_>, pids: &[u32]) -> io::Result<CaughtUp> {
        let missed_before = page_cache::missed_bytes(pids);
        let began = Instant::now();
        let records: io::Result<u64> = std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for (address, offsets) in &self.leaders {
                threads.push(scope.spawn(move || {
                    raise_priority(CLIENT_NICE);
                    Session::read_backlog(address, &self.topic, offsets, step)
                }));
            }
            threads.into_iter().map(joined).sum()
        });
        step.end_span();
        let bytes = (records? * VALUE_BYTES as u64) as f64;
        let missed =
            page_cache::missed_bytes(pids).zip(missed_before).map(|(after, before)| after.saturating_sub(before));
        Ok(CaughtUp {
            bytes_per_second: bytes / began.elapsed().as_secs_f64(),
            share_from_disk: missed.map(|missed| missed as f64 / bytes.max(1.0)),
        })
    }
}
