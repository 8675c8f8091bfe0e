//! Defaults that grow with the number of worker threads. The built-in defaults suit two to four.

use super::{ByteSize, Config};
use std::collections::BTreeMap;

/// Each lane is a connection to each other node, and more lanes combine fewer frames in one system call.
const LANES_MAX: u32 = 8;
/// About the depth of a device's queue.
const READ_THREADS_MAX: u32 = 32;
/// A sync waits for the device most of the time. With syncs of 2 ms, these threads make 2,000 a second for each worker.
const SYNC_THREADS_PER_WORKER: u32 = 4;
/// The total of a node. A device does not work on more requests at once.
const SYNC_THREADS_MAX: u32 = 256;
/// The rate of a node grows with its workers. With this, the cache holds records for the same time.
const TAIL_CACHE_MIB_PER_WORKER: u32 = 2;
const TAIL_CACHE_MIB_MAX: u32 = 128;
/// With direct writes, the page cache does not have the newest records. The tail cache must then hold all that are being replicated.
const DIRECT_TAIL_CACHE_FACTOR: u32 = 16;
const DIRECT_TAIL_CACHE_MIB_MIN: u32 = 64;
const DIRECT_TAIL_CACHE_MIB_MAX: u32 = 1024;

/// Raises the values that are not configured. Returns their origins.
pub(super) fn adapt(config: &mut Config, origins: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    fn raise<T: PartialOrd>(value: &mut T, to: T) -> bool {
        (*value < to).then(|| *value = to).is_some()
    }
    type Raise = fn(&mut Config, u32) -> bool;
    let keys: [(&str, Raise); 4] = [
        ("replication.lanes", |config, workers| raise(&mut config.replication.lanes, (workers / 2).min(LANES_MAX))),
        ("storage.segment.read_threads", |config, workers| {
            raise(&mut config.storage.segment.read_threads, workers.min(READ_THREADS_MAX))
        }),
        ("storage.segment.sync_threads", |config, workers| {
            let threads = workers.saturating_mul(SYNC_THREADS_PER_WORKER).min(SYNC_THREADS_MAX);
            raise(&mut config.storage.segment.sync_threads, threads)
        }),
        ("storage.segment.tail_cache_bytes", |config, workers| {
            let mut mib = workers.saturating_mul(TAIL_CACHE_MIB_PER_WORKER).min(TAIL_CACHE_MIB_MAX);
            if config.storage.segment.direct_from_bytes.as_u64() > 0 {
                mib = (mib * DIRECT_TAIL_CACHE_FACTOR).clamp(DIRECT_TAIL_CACHE_MIB_MIN, DIRECT_TAIL_CACHE_MIB_MAX);
            }
            raise(&mut config.storage.segment.tail_cache_bytes, ByteSize::mib(mib.into()))
        }),
    ];
    let workers = u32::try_from(config.worker_threads()).unwrap_or(u32::MAX);
    keys.into_iter()
        .filter(|(key, raise)| !origins.contains_key(*key) && raise(config, workers))
        .map(|(key, _)| (key.to_owned(), format!("default: for {workers} worker threads")))
        .collect()
}

impl Config {
    /// The number of threads that serve requests.
    #[doc(hidden)]
    pub fn worker_threads(&self) -> usize {
        match self.node.worker_threads {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            threads => threads as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::memory_limit::Memory;
    use crate::{ByteSize, Sources, load};

    #[test]
    fn defaults_follow_the_workers_within_the_memory_unless_they_are_configured() {
        let values = |mib, sets: &[&str]| {
            let memory = Some(Memory { bytes: ByteSize::mib(mib), is_limit: true });
            let sets = sets.iter().map(ToString::to_string).collect();
            let config = load(&Sources { sets, memory, ..Sources::default() }).expect("valid").config;
            let segment = config.storage.segment;
            (config.replication.lanes, segment.read_threads, segment.tail_cache_bytes.as_u64() >> 20)
        };
        assert_eq!(values(8192, &["node.worker_threads=1"]), (2, 4, 8));
        assert_eq!(values(8192, &["node.worker_threads=8"]), (4, 8, 16));
        assert_eq!(values(8192, &["node.worker_threads=256"]), (8, 32, 128));
        assert_eq!(values(512, &["node.worker_threads=256", "replication.lanes=2"]), (2, 32, 16));
        let direct = "storage.segment.direct_from_bytes=64KiB";
        let caches = ["1", "8", "256"].map(|count| values(65536, &[&format!("node.worker_threads={count}"), direct]).2);
        assert_eq!(caches, [64, 256, 1024]);
    }

    #[test]
    fn sync_threads_follow_the_workers_unless_they_are_configured() {
        let threads = |sets: &[&str]| {
            let memory = Some(Memory { bytes: ByteSize::mib(8192), is_limit: true });
            let sets = sets.iter().map(ToString::to_string).collect();
            load(&Sources { sets, memory, ..Sources::default() }).expect("valid").config.storage.segment.sync_threads
        };
        assert_eq!(threads(&["node.worker_threads=1"]), 8);
        assert_eq!(threads(&["node.worker_threads=32"]), 128);
        assert_eq!(threads(&["node.worker_threads=256"]), 256);
        assert_eq!(threads(&["node.worker_threads=32", "storage.segment.sync_threads=8"]), 8);
    }
}
