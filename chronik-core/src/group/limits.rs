//! The limits of what members make a coordinator keep. They apply to requests. Stored groups are loaded whatever their size.

use crate::coordinator::journal::COMMAND_BYTES_MAX;

/// The maximum size of a member's topic names, topology, tags, or protocols. Kafka's limit for the records of a heartbeat is about the same.
pub const FIELD_BYTES_MAX: usize = 1 << 20;
/// What each element of a list counts for [`FIELD_BYTES_MAX`], besides its text.
pub const ELEMENT_BYTES: usize = 4;
/// The id is repeated in the assignment of each member. Kafka Streams uses numbers.
pub const SUBTOPOLOGY_ID_BYTES_MAX: usize = 255;
/// The partitions that a topology may add by reading a topic more than once. Kafka Streams reads each topic once.
pub const REPEATED_PARTITIONS_MAX: i64 = 50_000;
/// The id of a share group is repeated in the state of each partition.
pub const SHARE_GROUP_ID_BYTES_MAX: usize = 512;
/// The different regular expressions of a group. Each is compared with all topics.
pub const EXPRESSIONS_MAX: usize = 1_000;
/// The records of a conversion must be in one batch. The rest of it is for the member that causes the conversion.
pub const CONVERSION_BYTES_MAX: u64 = COMMAND_BYTES_MAX - (4 << 20);
