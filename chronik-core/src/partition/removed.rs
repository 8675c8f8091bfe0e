//! The files for records that a replica has removed although they may have been acknowledged, and their limits.
//!
//! The name of a file describes its records ([`RemovedRange`]), so a node needs no index, and an operator may delete any file.
//! An empty file that ends in `.lost` names records that could not be kept. A file that ends in `.kept` has this format:
//!
//! | Bytes | Content |
//! |---|---|
//! | 0 to 3 | `CKRM` |
//! | 4 to 7 | the format, 1, big-endian |
//! | 8 to 11 | the CRC-32C of the rest, big-endian |
//! | the rest | the record batches, unchanged |

use crate::batch::{Batch, EndMarker};
use crate::crc32c::crc32c;
use crate::ids::{LeaderEpoch, LogId, Offset};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;

/// In the data directory, and in the folder `logs` of each further disk.
pub const DIRECTORY: &str = "removed-records";
/// The bytes that a node keeps on disks without [ample free space](has_ample_space). Nothing deletes them by itself.
pub const NODE_BYTES_MAX: u64 = 1 << 30;
/// The bytes that it keeps of one partition, so that a long log leaves space for the others.
pub const PARTITION_BYTES_MAX: u64 = NODE_BYTES_MAX / 4;
/// Records that an object store probably has are kept only while the node keeps less. The rest is for last copies.
pub const UNEXAMINED_BYTES_MAX: u64 = NODE_BYTES_MAX / 2;
/// The files of a node, which are listed in memory: several for each of 4,000 partitions.
pub const FILES_MAX: usize = 20_000;
pub const HEADER_BYTES: usize = 12;
const MAGIC: [u8; 4] = *b"CKRM";
const FORMAT: u32 = 1;

/// Whether a fifth of a disk, given by its total and its free bytes, stays free after this file. No limit of bytes applies then.
pub fn has_ample_space((total, free): (u64, u64), bytes: u64) -> bool {
    free.saturating_sub(bytes) >= total.div_ceil(5).max(1)
}

/// The records of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemovedRange {
    pub log: LogId,
    /// The last leader epoch of the log before its truncation. It tells apart records that had the same offsets.
    pub epoch: LeaderEpoch,
    pub from: Offset,
    pub upto: Offset,
    pub is_kept: bool,
    /// The file has transaction markers. Their transactions may be open again in the log.
    pub has_markers: bool,
}

impl RemovedRange {
    pub fn offsets(&self) -> Range<Offset> {
        self.from..self.upto
    }

    /// `LOG_EPOCH_FIRST_LAST.kept`, or `.lost`. With transaction markers, `_markers` follows `LAST`.
    pub fn file_name(&self) -> String {
        let ending = if self.is_kept { "kept" } else { "lost" };
        let markers = if self.has_markers { "_markers" } else { "" };
        format!("{}_{}_{}_{}{markers}.{ending}", self.log, self.epoch, self.from, self.upto.0 - 1)
    }

    /// `None` for any other file.
    pub fn of_file(name: &str) -> Option<Self> {
        let (stem, ending) = name.rsplit_once('.')?;
        let mut fields = stem.split('_');
        let (topic, partition) = fields.next()?.split_once('-')?;
        let range = Self {
            log: LogId { topic: topic.parse().ok()?, partition: partition.parse().ok()? },
            epoch: LeaderEpoch(fields.next()?.parse().ok()?),
            from: Offset(fields.next()?.parse().ok()?),
            upto: Offset(fields.next()?.parse::<i64>().ok()?.checked_add(1)?),
            is_kept: ending == "kept",
            has_markers: fields.next().is_some(),
        };
        (range.from < range.upto && range.file_name() == name).then_some(range)
    }
}

/// Whether one of these batches ends a transaction.
pub fn has_markers(mut batches: Bytes) -> bool {
    std::iter::from_fn(|| Batch::split_from(&mut batches).ok()).any(|batch| EndMarker::of(&batch).is_some())
}

/// The content of a file. **Copies** the batches.
pub fn encode(batches: &[u8]) -> Vec<u8> {
    [&MAGIC[..], &FORMAT.to_be_bytes(), &crc32c(batches).to_be_bytes(), batches].concat()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFile {
    #[error("its header or its checksum is wrong")]
    Damaged,
    #[error("it has format {0}, and this release knows only format {FORMAT}: use the release that wrote it")]
    Format(u32),
}

pub fn check(content: &[u8]) -> Result<(), InvalidFile> {
    let ([MAGIC, format, checksum, ..], _) = content.as_chunks::<4>() else { return Err(InvalidFile::Damaged) };
    match u32::from_be_bytes(*format) {
        FORMAT if u32::from_be_bytes(*checksum) == crc32c(&content[HEADER_BYTES..]) => Ok(()),
        FORMAT => Err(InvalidFile::Damaged),
        other => Err(InvalidFile::Format(other)),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OverLimit {
    #[error("beyond {} MiB of one partition, a fifth of the disk must stay free", PARTITION_BYTES_MAX >> 20)]
    Partition,
    #[error(
        "beyond {} MiB on a node, a fifth of the disk must stay free. While the object store cannot be examined, the limit is \
         half of that on any disk", NODE_BYTES_MAX >> 20
    )]
    Node,
    #[error("a node keeps at most {FILES_MAX} files")]
    Files,
}

/// The files of a node with their sizes.
#[derive(Clone, Debug, Default)]
pub struct Inventory(pub BTreeMap<RemovedRange, u64>);

impl Inventory {
    /// Adds a file if the limits allow it. Earlier files are never given up for it.
    /// Without a limit for the node, only the number of files is limited.
    pub fn add(&mut self, range: RemovedRange, bytes: u64, node_bytes_max: Option<u64>) -> Result<(), OverLimit> {
        if self.0.len() >= FILES_MAX {
            return Err(OverLimit::Files);
        }
        if let Some(node_bytes_max) = node_bytes_max.filter(|_| range.is_kept) {
            let mut of_logs = BTreeMap::<LogId, u64>::new();
            self.0.iter().for_each(|(it, bytes)| *of_logs.entry(it.log).or_default() += bytes);
            if of_logs.get(&range.log).unwrap_or(&0) + bytes > PARTITION_BYTES_MAX {
                return Err(OverLimit::Partition);
            }
            // What a partition has kept on a disk with ample free space takes nothing from the others.
            if of_logs.values().map(|it| PARTITION_BYTES_MAX.min(*it)).sum::<u64>() + bytes > node_bytes_max {
                return Err(OverLimit::Node);
            }
        }
        self.0.insert(range, bytes);
        Ok(())
    }

    /// The end of a file that keeps the first records of this range. A crash may have prevented their truncation.
    pub fn kept_upto(&self, range: RemovedRange) -> Option<Offset> {
        let last = RemovedRange { is_kept: true, has_markers: true, ..range };
        let same_start = RemovedRange { upto: range.from, ..range }..=last;
        self.0.range(same_start).rfind(|(file, _)| file.is_kept).map(|(file, _)| file.upto)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::TopicId;

    fn range(partition: i32, from: i64) -> RemovedRange {
        let log = LogId { topic: TopicId([7; 16]), partition };
        RemovedRange {
            log,
            epoch: LeaderEpoch(3),
            from: Offset(from),
            upto: Offset(from + 10),
            is_kept: true,
            has_markers: false,
        }
    }

    #[test]
    fn records_beyond_the_limits_leave_room_for_other_partitions() {
        let mut inventory = Inventory::default();
        assert_eq!(inventory.add(range(0, 0), 2 * NODE_BYTES_MAX, None), Ok(()));
        assert_eq!(inventory.add(range(0, 10), 1, Some(NODE_BYTES_MAX)), Err(OverLimit::Partition));
        assert_eq!(inventory.add(range(1, 0), PARTITION_BYTES_MAX, Some(NODE_BYTES_MAX)), Ok(()));
    }

    #[test]
    fn unexamined_records_leave_room_for_last_copies() {
        let mut inventory = Inventory::default();
        let added = [0, 1, 2].map(|it| inventory.add(range(it, 0), PARTITION_BYTES_MAX, Some(UNEXAMINED_BYTES_MAX)));
        assert_eq!(added, [Ok(()), Ok(()), Err(OverLimit::Node)]);
        assert_eq!(inventory.add(range(2, 0), PARTITION_BYTES_MAX, Some(NODE_BYTES_MAX)), Ok(()));
    }

    #[test]
    fn format_1_stays_readable_and_any_wrong_bit_is_found() {
        let name = "07070707070707070707070707070707-2_3_10_19.kept";
        assert_eq!(RemovedRange::of_file(name), Some(range(2, 10)));
        assert_eq!(RemovedRange::of_file(&format!("{name}.new")), None);
        let content = *b"CKRM\0\0\0\x01\xe3\x06\x92\x83123456789";
        assert_eq!(encode(b"123456789"), content);
        assert_eq!(check(&content), Ok(()));
        for bit in 0..content.len() * 8 {
            let mut wrong = content;
            wrong[bit / 8] ^= 1 << (bit % 8);
            assert!(check(&wrong).is_err() && check(&content[..bit / 8]).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn records_beyond_the_limits_are_only_named() {
        let mut files = Inventory::default();
        for partition in 0..4 {
            assert_eq!(files.add(range(partition, 0), PARTITION_BYTES_MAX, Some(NODE_BYTES_MAX)), Ok(()));
            assert_eq!(files.add(range(partition, 10), 1, Some(NODE_BYTES_MAX)), Err(OverLimit::Partition));
        }
        assert_eq!(files.add(range(4, 0), 1, Some(NODE_BYTES_MAX)), Err(OverLimit::Node));
        assert_eq!(files.add(RemovedRange { is_kept: false, ..range(4, 0) }, 0, Some(NODE_BYTES_MAX)), Ok(()));
        assert_eq!(files.kept_upto(range(4, 0)), None);
        assert_eq!(files.kept_upto(RemovedRange { upto: Offset(99), ..range(3, 0) }), Some(Offset(10)));
        assert_eq!(files.kept_upto(RemovedRange { epoch: LeaderEpoch(4), ..range(3, 0) }), None);
        let mut many = Inventory((0..).take(FILES_MAX).map(|from| (range(0, from), 1)).collect());
        assert_eq!(many.add(range(1, 0), 1, Some(NODE_BYTES_MAX)), Err(OverLimit::Files));
    }
}
