//! The reports of the operations that check and repair stored records.

use super::reports::Text;
use crate::reports;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_core::ids::{LogId, Offset, TopicId};
use std::ops::Range;

reports! {
    /// A position in the logs of a node, which are ordered by their ids.
    pub struct Position {
        pub topic_id: Text<TopicId>,
        pub partition: i32,
        pub offset: i64,
        /// The end of the log when its check began.
        pub end: Option<i64>,
    }

    /// A part of a check.
    pub struct Step {
        /// `None` after the last log.
        pub next: Option<Position>,
        pub checked_bytes: u64,
        /// The size of all logs that the check concerns.
        pub total_bytes: u64,
        pub found: Vec<Damaged>,
        /// The replicas that could not be checked, each with the reason.
        pub unchecked: Vec<String>,
    }

    /// Records of a replica that cannot be read.
    pub struct Damaged {
        pub topic: String,
        pub partition: i32,
        /// The first and the last offset of each range.
        pub offsets: Vec<[i64; 2]>,
        /// An attempt to repair them is due or in progress.
        pub is_pending: bool,
        pub todo: String,
    }

    /// What a replica has from an offset on.
    pub struct Offer {
        pub log_start: i64,
        /// `None` if the log was never compacted.
        pub compacted_to: Option<i64>,
        pub is_damaged: bool,
        /// The device returns errors, so the records may be intact.
        pub is_unreadable: bool,
        /// The end of the intact, damaged or deleted records. `None` at the end of the log.
        pub next: Option<i64>,
        /// In Base64.
        pub records: String,
    }

    /// What a stale copy has from an offset on.
    pub struct StaleCopyOffer {
        /// Empty if the replica has fewer stale copies.
        pub offer: Offer,
        pub spares: usize,
        /// The path of a disk of the node that may have another stale copy, and cannot be read.
        pub offline_disk: Option<String>,
    }

    /// The intact replica that should lead a partition.
    pub struct Successor {
        pub topic_id: Text<TopicId>,
        pub partition: i32,
        pub node: i32,
    }

    /// The checks and repairs of a node since its start.
    #[derive(PartialEq, Eq)]
    pub struct Totals {
        pub checked_bytes: u64,
        /// The damaged ranges that were found, and the segments or logs that were replaced.
        pub found: u64,
        pub repaired: u64,
        /// The time since the last complete check. `None` before the first one.
        pub age_seconds: Option<u64>,
    }

    pub struct NodeFindings {
        /// An urgent one makes the cluster unhealthy.
        pub problems: Vec<crate::status::Problem>,
        /// Those that only the status shows.
        pub further_problems: Option<Vec<crate::status::Problem>>,
        pub scrub: Totals,
        pub disks: Vec<super::disks::Disk>,
        pub rack_bytes: Vec<super::racks::RackBytes>,
    }
}

impl Position {
    pub fn new(log: LogId, offset: Offset) -> Self {
        Self { topic_id: Text(log.topic), partition: log.partition, offset: offset.0, end: None }
    }

    pub fn log(&self) -> LogId {
        LogId { topic: self.topic_id.0, partition: self.partition }
    }
}

impl Damaged {
    pub fn new(topic: &str, partition: i32, ranges: &[Range<Offset>]) -> Self {
        let offsets = ranges.iter().map(|range| [range.start.0, range.end.0 - 1]).collect();
        Self { topic: topic.to_owned(), partition, offsets, ..Self::default() }
    }

    pub fn ranges(&self) -> Vec<Range<Offset>> {
        self.offsets.iter().map(|[first, last]| Offset(*first)..Offset(last.saturating_add(1))).collect()
    }
}

impl Offer {
    pub fn set_records(&mut self, records: &[u8]) {
        self.records = STANDARD.encode(records);
    }

    pub fn records(&self) -> Option<Vec<u8>> {
        STANDARD.decode(&self.records).ok()
    }
}

/// For each coordinator of a node: its partition of `__transaction_state`, its leader epoch, and the outcomes that it
/// knows, each with the index of its transaction in the request.
pub type Outcomes = Vec<(i32, i32, Vec<(usize, chronik_core::txn::resolution::Outcome)>)>;
