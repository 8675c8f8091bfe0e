//! Several logs of one engine, which several callers use at the same time.

use crate::broker::locked;
use crate::stats::Rng;
use bytes::Bytes;
use chronik_core::ids::{LeaderEpoch, LogId, Offset, TopicId};
use chronik_core::pending::{Pending, Started};
use chronik_core::time::Timestamp;
use chronik_core::wal::{OpenMode, OpenOptions, ReadRange, Refused, Run, Survives, Wal, WalEngine};
use chronik_plugin_check::whole;
use futures::executor::block_on;
use std::sync::{Arc, Mutex};

const SEGMENT_BYTES: u64 = 64 << 20;
/// The logs are emptied when they have this size together, so that the disk or the memory does not fill up.
pub const ON_DISK_BYTES_MAX: u64 = 2 << 30;
const IN_MEMORY_BYTES_MAX: u64 = 256 << 20;
/// Batches are parts of this many random bytes, so that an engine cannot compress them.
const RANDOM_BYTES: usize = 2 << 20;

pub struct Logs {
    /// The lock orders the appends of a log, as the broker does.
    logs: Vec<(Arc<dyn Wal>, Mutex<()>)>,
    random: Bytes,
    log_bytes_max: u64,
}

pub fn random_bytes() -> Bytes {
    let mut rng = Rng(1);
    (0..RANDOM_BYTES / 4).flat_map(|_| (rng.below(1 << 32) as u32).to_le_bytes()).collect()
}

impl Logs {
    /// Opens all logs at the same time. `random` is from [`random_bytes`].
    pub fn open(engine: &dyn WalEngine, count: usize, mode: OpenMode, random: Bytes) -> Result<Self, String> {
        let options = OpenOptions { mode, segment_bytes: SEGMENT_BYTES };
        let open = |partition| engine.open(LogId { topic: TopicId([1; 16]), partition }, options);
        let logs = block_on(futures::future::try_join_all((0..count as i32).map(open))).map_err(|why| whole(&why))?;
        let is_in_memory = engine.capabilities().survives == Survives::Nothing;
        let bytes_max = if is_in_memory { IN_MEMORY_BYTES_MAX } else { ON_DISK_BYTES_MAX };
        let logs = logs.into_iter().map(|log| (log, Mutex::new(()))).collect();
        Ok(Self { logs, random, log_bytes_max: bytes_max / count as u64 })
    }

    /// Appends a batch of one record to the log `turn` modulo their number, and waits until it is written, or synced.
    pub fn append(&self, turn: usize, bytes: usize, syncs: bool) -> Result<(), String> {
        let (log, order) = &self.logs[turn % self.logs.len()];
        let from = turn * 4_099 % (RANDOM_BYTES - bytes);
        let (written, next_offset) = loop {
            let _ordering = locked(order);
            let state = log.state();
            if state.bytes > self.log_bytes_max {
                block_on(Pending::start(|done| log.reset(state.end, done))).map_err(|why| whole(&why))?;
            }
            let run = Run {
                base: state.end,
                next_offset: state.end + 1,
                epoch: LeaderEpoch(0),
                max_timestamp: Timestamp(0),
                bytes: self.random.slice(from..from + bytes).into(),
            };
            let mut refused = None;
            let written = Pending::start(|done| {
                log.append(run, done).unwrap_or_else(|rejected| {
                    refused = Some(rejected.why);
                    Started::Later
                })
            });
            match refused {
                None => break (written, state.end + 1),
                Some(Refused::Busy) => std::thread::yield_now(),
                Some(why) => return Err(format!("an append was refused: {why}")),
            }
        };
        log.write_queued();
        block_on(written).map_err(|why| whole(&why))?;
        if syncs {
            block_on(Pending::start(|done| log.sync(next_offset, done))).map_err(|why| whole(&why))?;
        }
        Ok(())
    }

    pub fn sync(&self) -> Result<(), String> {
        let syncs = self.logs.iter().map(|(log, _)| Pending::start(|done| log.sync(log.state().end, done)));
        block_on(futures::future::try_join_all(syncs)).map(drop).map_err(|why| whole(&why))
    }

    /// Reads the last batch of each log that has one. Returns the number of batches in all logs.
    pub fn read_ends(&self) -> Result<u64, String> {
        let mut batches = 0;
        for (log, _) in &self.logs {
            let end = log.state().end;
            let range = ReadRange { from: Offset((end.0 - 1).max(0)), upto: end, max_bytes: 1, min_one: true };
            block_on(Pending::start(|done| log.read(range, done))).map_err(|why| whole(&why))?;
            batches += end.0.cast_unsigned();
        }
        Ok(batches)
    }
}
