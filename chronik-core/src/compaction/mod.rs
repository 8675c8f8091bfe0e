//! Compaction: of all records with the same key, a log keeps the last one (`cleanup.policy=compact`).
//!
//! A log is compacted in two steps. First the keys of the records that were added since the last compaction are read into
//! a [`KeyMap`], which has the latest offset of each key. Then all segments up to there are rewritten without the records
//! that have a later record with the same key. If the map is full before all records are read, another compaction
//! continues from there.
//!
//! - [`plan`]: which segments can be compacted, whether it is time, and which become one segment.
//! - [`key_map`]: the latest offset of each key, with a fixed amount of memory.
//! - [`filter`]: which records of a batch remain.
//! - [`rewrite`]: reads keys and rewrites batches.
//! - [`history`]: aborted transactions, and what must be kept of each producer.
//! - [`gaps`]: batches without records for the offsets of removed batches. `skipping`: consumers do not get them.
//! - [`progress`]: up to where a log was compacted, stored with the log.
//!
//! **Invariants.**
//! - Records keep their offset, timestamp, key, value and headers. Batches keep their first and last offset, leader epoch,
//!   producer and sequence numbers, as in Kafka.
//! - Only committed records of sealed segments are removed, so no replica ever truncates what was compacted here, unless
//!   an election was unclean.
//! - **No offsets are missing.** Every offset of a log belongs to a batch. Followers append only what begins at the end of
//!   their log, and derive the start of each leader epoch from the batches. Therefore a batch without records stands in
//!   the place of removed batches of the same epoch.
//! - **The last record stays**, also a tombstone or a marker ([`rewrite::Rewriter::keeping_last_before`]).
//! - What cannot be read is not removed.
//!
//! **Replicas.** Each replica removes tombstones and transaction markers by itself. A follower that lacks one may still have
//! the deleted key or the aborted records, and would keep them for ever. So:
//!
//! - A leader keeps those that a follower lacks while that follower copies the log. It keeps none for one that has
//!   gone away while it was in sync.
//! - A log's checkpoint has the end of those that were removed from it, or from the log of which it is a copy. It is stored
//!   before they are removed.
//! - A follower whose log ends before that offset of its leader is *stale*, and is filled again.
//! - A follower that has begun empty with this leader has got no record that the earlier removals concern. It is only stale
//!   after a later one. Another leader may have removed other markers, so the copy begins again after an election.
//! - A log that is truncated below its high watermark may lack values that the truncated records had replaced. Its checkpoint
//!   gets an offset beyond its end, so it is stale, too.

pub mod filter;
pub mod gaps;
pub mod history;
pub mod key_map;
pub mod plan;
pub mod progress;
pub mod rewrite;
pub mod skipping;
#[cfg(test)]
mod tests;

pub use filter::{Filter, FilterResult};
pub use gaps::Gaps;
pub use history::ProducerHistory;
pub use key_map::KeyMap;
pub use progress::Progress;
