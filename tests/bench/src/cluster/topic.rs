//! The topic of a side and its clients. Retention bounds its size, so that it can be kept: a new topic makes Kafka compile again.

use super::clients::Clients;
use super::records::VALUE_BYTES;
use crate::requests::topics::{Cluster, Topic, stored_offsets};
use std::io;
use std::ops::Range;

/// Kafka allows no smaller segments, and the largest batch fits. The upper limit is the default of Kafka.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// Kafka syncs each full segment. Single records fill a topic slowly, so they get large segments and rarely a new topic instead.
pub const SINGLE_RECORDS_SEGMENT_BYTES_MIN: u64 = 64 << 20;
/// Brokers apply retention periodically. A topic that exceeds its size by this factor is replaced, so that the disk does not fill.
pub const EXCESS_MAX: u64 = 2;

/// The limits of each partition. It keeps `retention_bytes`, and up to one segment more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub retention_bytes: u64,
    pub segment_bytes: u64,
}

impl Retention {
    pub fn new(topic_bytes: u64, partitions: u16) -> Self {
        let share = topic_bytes / u64::from(partitions);
        let segment_bytes = (share / 2).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        Self { retention_bytes: share.saturating_sub(segment_bytes).max(share / 2), segment_bytes }
    }

    pub fn configs(self) -> [(&'static str, u64); 2] {
        [("retention.bytes", self.retention_bytes), ("segment.bytes", self.segment_bytes)]
    }
}

/// What stays between the steps of a side. For a cluster of `--against`, it also stays between the turns.
pub struct ReusedTopic {
    pub topic: Topic,
    pub partitions: u16,
    /// `None` before the first step, and after one that has failed.
    pub clients: Option<Clients>,
}

impl ReusedTopic {
    /// The size of the values in one replica, after their compression. `records` counts those of a partition, from its stored offsets.
    fn bytes(&self, records: impl Fn(&Range<i64>) -> u64) -> io::Result<u64> {
        let mut total = 0;
        for leader in &self.topic.leaders {
            total += stored_offsets(leader, &self.topic.name)?.values().map(&records).sum::<u64>();
        }
        let share = self.clients.as_ref().map_or(1.0, Clients::sent_share);
        Ok((total as f64 * VALUE_BYTES as f64 * share) as u64)
    }

    /// Includes the values that retention has deleted.
    pub fn written_bytes(&self) -> io::Result<u64> {
        self.bytes(|stored| stored.end.unsigned_abs())
    }

    pub fn stored_bytes(&self) -> io::Result<u64> {
        self.bytes(|stored| stored.end.abs_diff(stored.start))
    }

    pub fn delete(&mut self, cluster: Cluster<'_>) -> io::Result<()> {
        // A broker may have closed idle connections, or evicted the sessions.
        let _already_closed = self.clients.take().map(Clients::close);
        cluster.delete(self.topic.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partitions_divide_the_size_within_the_limits_of_segments() {
        let kib =
            |topic_mib: u64, partitions| Retention::new(topic_mib << 20, partitions).configs().map(|(_, it)| it >> 10);
        assert_eq!(kib(2_048, 128), [8 << 10, 8 << 10]);
        assert_eq!(kib(2_048, 4_096), [256, 1 << 10]);
        assert_eq!(kib(8_192, 1), [7 << 20, 1 << 20]);
    }
}
