//! Settings of share groups (KIP-932) and streams groups (KIP-1071).

use super::group_times::{Bounded, group_section};
use super::setting::I32_MAX;
use super::units::{ByteSize, Millis};
use super::validate::Conflict;

group_section! {
    /// Share groups: queues on topics (KIP-932). `kafka-configs.sh --entity-type groups` sets times and limits for single groups.
    pub struct ShareGroups {
        /// Members of a group. Kafka's default.
        max_size: i32 = 200, 1..=1_000;
        /// After this time without an acknowledgement, a record is delivered again. Kafka's default.
        record_lock_duration_ms: Millis = Millis::seconds(30), 1_000..=3_600_000;
        /// The shortest lock that a group may have. Kafka's default.
        min_record_lock_duration_ms: Millis = Millis::seconds(15), 1_000..=3_600_000;
        /// The longest lock that a group may have. Kafka's default.
        max_record_lock_duration_ms: Millis = Millis::seconds(60), 1_000..=3_600_000;
        /// How often a record is delivered at most. Then it is archived, or written to the dead-letter topic. Kafka's default.
        delivery_count_limit: i32 = 5, 2..=25;
        /// The lowest limit of deliveries that a group may have. Kafka's default.
        min_delivery_count_limit: i32 = 2, 2..=25;
        /// The highest limit of deliveries that a group may have. Kafka's default.
        max_delivery_count_limit: i32 = 10, 2..=25;
        /// How far a group reads ahead of its first unfinished record in a partition, in records. Kafka's default.
        record_locks: i32 = 2_000, 100..=10_000;
        /// The lowest number of record locks that a group may have. Kafka's default.
        min_record_locks: i32 = 100, 100..=10_000;
        /// The highest number of record locks that a group may have. Kafka's default.
        max_record_locks: i32 = 4_000, 100..=10_000;
        /// Memory for the record locks of all groups on this broker, counted as if each record had its own state. At the
        /// limit, no new record is delivered until others are finished.
        memory_bytes: ByteSize = ByteSize::mib(256), ByteSize::MIB..=i64::MAX;
        /// Members that fetch from this broker. Kafka's default.
        max_sessions: u32 = 2_000, 1..=1_000_000;
        /// Partitions that groups read from this broker, counted once for each group. The sessions may name as many together.
        max_partitions: u32 = 100_000, 1..=10_000_000;
        /// The names of dead-letter topics must begin with this. Empty allows all. Kafka's default.
        dead_letter_prefix: String = "dlq.".to_owned();
        /// Whether the broker creates a missing dead-letter topic. Kafka's default.
        create_dead_letter_topics: bool = false;
        /// Partitions of `__share_group_state`, fixed when the topic is created. Kafka's default.
        state_partitions: i32 = 50, 1..=10_000;
        /// Replicas of `__share_group_state`, at most one per node of the cluster. Kafka's default.
        state_replication_factor: i32 = 3, 1..=1_000;
        /// `min.insync.replicas` of `__share_group_state`, set when the topic is created. Kafka's default.
        state_min_insync_replicas: i32 = 2, 1..=1_000;
        /// The segment size of `__share_group_state`. Kafka's default.
        state_segment_bytes: ByteSize = ByteSize::mib(100), ByteSize::MIB..=I32_MAX;
    }
}

group_section! {
    /// Groups of Kafka Streams with `group.protocol=streams` (KIP-1071). `kafka-configs.sh --entity-type groups` sets times and
    /// standby tasks for single groups.
    pub struct StreamsGroups {
        /// Members of a group. Each thread of an application is one. Kafka's default: no limit.
        max_size: i32 = i32::MAX, 1..=I32_MAX;
        /// How many other processes keep a copy of each task's state. Kafka's default.
        standby_replicas: i32 = 0, 0..=I32_MAX;
        /// The most standby replicas that a group may have. Kafka's default.
        max_standby_replicas: i32 = 2, 0..=I32_MAX;
        /// How long the first assignment of a group waits for more members. Kafka's default.
        initial_rebalance_delay_ms: Millis = Millis::seconds(3), 0..=I32_MAX;
    }
}

fn numbers(min: i32, default: i32, max: i32) -> Bounded {
    Bounded { min: min.into(), default: default.into(), max: max.into() }
}

impl ShareGroups {
    pub fn lock_durations(&self) -> Bounded {
        Bounded::times(self.min_record_lock_duration_ms, self.record_lock_duration_ms, self.max_record_lock_duration_ms)
    }

    pub fn delivery_limits(&self) -> Bounded {
        numbers(self.min_delivery_count_limit, self.delivery_count_limit, self.max_delivery_count_limit)
    }

    pub fn lock_limits(&self) -> Bounded {
        numbers(self.min_record_locks, self.record_locks, self.max_record_locks)
    }

    pub(super) fn conflicts(&self, found: &mut Vec<Conflict>) {
        self.times().conflicts("share", found);
        self.lock_durations().conflicts("share", "record_lock_duration_ms", found);
        self.delivery_limits().conflicts("share", "delivery_count_limit", found);
        self.lock_limits().conflicts("share", "record_locks", found);
    }
}

impl StreamsGroups {
    pub fn standby_limits(&self) -> Bounded {
        numbers(0, self.standby_replicas, self.max_standby_replicas)
    }

    pub(super) fn conflicts(&self, found: &mut Vec<Conflict>) {
        self.times().conflicts("streams", found);
        self.standby_limits().conflicts("streams", "standby_replicas", found);
    }
}
