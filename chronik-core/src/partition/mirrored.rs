//! The replicas of mirrored topics ([`crate::metadata::mirror`]): the batches that they take from another cluster, and what
//! they must know besides their role. [`super::leader`] decides who may append.
//!
//! A copied batch keeps its offsets, times and records. It gets the leader epoch of this cluster, so that replication, tiered
//! storage and undo treat it like any other. It also gets another producer id: both clusters count their ids from 0, and the
//! first batch of a new producer here could otherwise be acknowledged as a duplicate and dropped.

use crate::batch::{Batch, Header, NotABatch};
use crate::crc32c::crc32c_join;
use crate::ids::{LeaderEpoch, Offset, ProducerId};
use bytes::Bytes;
use std::fmt;

/// What is added to the producer ids of copied batches. No cluster issues this many.
pub const PRODUCER_ID_DISTANCE: i64 = 1 << 56;

/// The id here of a producer of the source. The sum is taken modulo 2^63.
pub fn copied_id(id: ProducerId) -> ProducerId {
    ProducerId(id.0.wrapping_add(PRODUCER_ID_DISTANCE) & i64::MAX)
}

/// Whether this is the id of a producer of another cluster.
pub fn is_copied(id: ProducerId) -> bool {
    id.0 >= PRODUCER_ID_DISTANCE
}

/// Why bytes cannot be appended as copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotCopyable {
    #[error(transparent)]
    NotABatch(#[from] NotABatch),
    #[error("the batch at offset {0} has a wrong checksum")]
    Checksum(Offset),
    #[error("the header of the batch at offset {0} has an invalid count, last offset or compression")]
    Header(Offset),
    #[error("a batch begins at offset {found} instead of {expected}")]
    Gap { found: Offset, expected: Offset },
}

/// A batch of the source with a verified checksum, and with the id that its producer has here.
#[derive(Clone, Debug)]
pub struct CopiedBatch(Batch);

impl CopiedBatch {
    /// Takes whole batches without gaps between them. Shares their records, and does not look into them: the source has accepted
    /// them under its own limits.
    pub fn all_of(mut bytes: Bytes) -> Result<Vec<Self>, NotCopyable> {
        let mut all: Vec<Self> = Vec::new();
        while !bytes.is_empty() {
            let batch = Batch::split_from(&mut bytes)?;
            let found = batch.header.base_offset;
            if let Some(expected) = all.last().map(|last| last.header().next_offset()).filter(|next| *next != found) {
                return Err(NotCopyable::Gap { found, expected });
            }
            all.push(Self::new(batch)?);
        }
        Ok(all)
    }

    fn new(mut batch: Batch) -> Result<Self, NotCopyable> {
        let sent = batch.header;
        if !batch.is_intact() {
            return Err(NotCopyable::Checksum(sent.base_offset));
        }
        // Compaction leaves batches with fewer records than offsets, or with none.
        let fits = sent.last_offset_delta >= 0
            && (0..=i64::from(sent.last_offset_delta) + 1).contains(&sent.records_count.into());
        if !fits || sent.attributes.compression().is_none() {
            return Err(NotCopyable::Header(sent.base_offset));
        }
        if sent.is_idempotent() {
            batch.header.producer_id = copied_id(sent.producer_id);
            // The checksum is linear, so the records need not be read again.
            let difference = sent.checksum(&[]) ^ batch.header.checksum(&[]);
            batch.header.crc = crc32c_join(difference, sent.crc, batch.records.len());
        }
        Ok(Self(batch))
    }

    pub fn header(&self) -> &Header {
        &self.0.header
    }

    pub fn batch(&self) -> &Batch {
        &self.0
    }
}

/// What each replica of a mirrored partition knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirroredLog {
    /// The first leader epoch in this cluster.
    pub base_epoch: LeaderEpoch,
    /// The first leader epoch in which clients could write. `None` while the source's records are still expected.
    pub own_epoch: Option<LeaderEpoch>,
    /// A return needs all records from this offset on, so retention and compaction leave them.
    pub kept_from: Option<Offset>,
}

impl MirroredLog {
    /// Whether clients cannot write yet.
    pub fn is_copy(&self) -> bool {
        self.own_epoch.is_none()
    }

    /// Lowers the offset below which retention removes records. Before a switch it removes none, since the copier sets the start.
    pub fn expiring(&self, below: Offset) -> Offset {
        if self.is_copy() { Offset::ZERO } else { below.min(self.kept_from.unwrap_or(below)) }
    }

    /// Whether a client that names this epoch has read its last record from the source.
    pub fn is_of_source(&self, epoch: LeaderEpoch) -> bool {
        (LeaderEpoch(0)..self.base_epoch).contains(&epoch)
    }

    /// All epochs of the source end where this epoch ends here: the two logs are equal up to there. `None` while clients cannot
    /// have written, since the log then gets whatever the client has read.
    pub fn last_common_epoch(&self) -> Option<LeaderEpoch> {
        self.own_epoch.map(|own| LeaderEpoch(own.0.saturating_sub(1)))
    }
}

/// What a mirrored topic accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The copier appends the source's records.
    #[default]
    Following,
    /// Nothing is appended. The metadata says why.
    Stopped,
    /// The source is being locked, and its last records are copied.
    Switching,
    /// Clients write here. Everything from the switch offset on is kept for a return.
    Switched,
    /// Clients still write here, while their records are written to the source.
    Returning,
    /// Clients cannot write. Their open transactions end, and the last records are written to the source.
    EndingReturn,
    /// Clients write here, and the source may have records that are missing here.
    FailedOver,
    /// Clients write here, and the way back was given up.
    Finished,
    /// The topic was restored. Markers of aborted transactions may have taken offsets of the source. Clients write here.
    Restored,
}

impl State {
    /// In the order of their stored numbers.
    pub const ALL: [State; 9] = {
        use State::*;
        [Following, Stopped, Switching, Switched, Returning, EndingReturn, FailedOver, Finished, Restored]
    };

    /// The name in reports and metrics.
    pub fn name(self) -> &'static str {
        match self {
            State::Following => "following",
            State::Stopped => "stopped",
            State::Switching => "switching",
            State::Switched => "switched",
            State::Returning => "returning",
            State::EndingReturn => "ending-return",
            State::FailedOver => "failed-over",
            State::Finished => "finished",
            State::Restored => "restored",
        }
    }

    /// Whether the source's batches may be appended.
    pub fn accepts_copies(self) -> bool {
        matches!(self, State::Following | State::Switching)
    }

    /// Whether clients may produce.
    pub fn accepts_writes(self) -> bool {
        matches!(self, State::Switched | State::Returning) || self.is_final()
    }

    /// Whether the log has only the source's records, and the topic has no switch offsets.
    pub fn is_before_switch(self) -> bool {
        matches!(self, State::Following | State::Stopped | State::Switching)
    }

    /// Whether the records from the switch offset on must be kept for a return.
    pub fn keeps_way_back(self) -> bool {
        matches!(self, State::Switched | State::Returning | State::EndingReturn)
    }

    /// Whether the topic never follows again. Only then can clients delete records and add partitions.
    pub fn is_final(self) -> bool {
        matches!(self, State::FailedOver | State::Finished | State::Restored)
    }

    /// Whether a command may change this state to `next`. A topic that accepts copies stops before it fails over, so that
    /// the ends of its logs can be read.
    pub fn may_become(self, next: State) -> bool {
        use State::*;
        self == next
            || matches!(
                (self, next),
                (Following, Stopped | Switching)
                    | (Stopped, Following | FailedOver)
                    | (Switching, Following | Stopped | Switched)
                    | (Switched, Returning | Finished | FailedOver)
                    | (Returning, Switched | EndingReturn | Finished | FailedOver)
                    | (EndingReturn, Following | Switched | Returning | Finished | FailedOver)
            )
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, Compression, RecordOut};
    use crate::compaction::gaps::filler;
    use crate::time::Timestamp;

    fn batch(offset: i64, producer: i64, value_bytes: usize) -> Batch {
        let mut builder = Builder::new(Timestamp(1)).idempotent(ProducerId(producer), 0, 0);
        builder.push(&RecordOut { value: Some(&vec![7; value_bytes]), ..RecordOut::default() });
        let mut batch = builder.build();
        batch.header.base_offset = Offset(offset);
        batch
    }

    fn copied(batches: &[Batch]) -> Result<Vec<CopiedBatch>, NotCopyable> {
        CopiedBatch::all_of(batches.iter().flat_map(|batch| batch.to_payload().to_bytes()).collect())
    }

    #[test]
    fn only_the_producer_id_and_the_checksum_change() {
        let ids = [(0, 1 << 56), (5, (1 << 56) + 5), (1 << 56, 2 << 56), (i64::MAX, (1 << 56) - 1), (-1, -1)];
        for ((sent, stored), value_bytes) in ids.into_iter().zip([0, 300, 70_000, 1, 9]) {
            let sent = batch(3, sent, value_bytes);
            let found = copied(std::slice::from_ref(&sent)).expect("valid")[0].batch().clone();
            assert!(found.is_intact() && found.records == sent.records);
            assert_eq!(found.header, Header { producer_id: ProducerId(stored), crc: found.header.crc, ..sent.header });
        }
    }

    #[test]
    fn gaps_cut_batches_and_damage_are_refused() {
        let empty = filler(Offset(1), Offset(9), LeaderEpoch(0));
        assert_eq!(copied(&[batch(0, 1, 1), empty, batch(9, 1, 1)]).map(|all| all.len()), Ok(3));
        let gap = NotCopyable::Gap { found: Offset(2), expected: Offset(1) };
        assert_eq!(copied(&[batch(0, 1, 1), batch(2, 1, 1)]).err(), Some(gap));
        let cut = batch(0, 1, 1).to_payload().to_bytes().slice(..65);
        assert!(matches!(CopiedBatch::all_of(cut), Err(NotCopyable::NotABatch(NotABatch::Truncated { .. }))));
        let mut damaged = batch(4, 1, 1);
        damaged.header.producer_epoch = 1;
        assert_eq!(copied(&[damaged]).err(), Some(NotCopyable::Checksum(Offset(4))));
        for (last_offset_delta, records_count) in [(-1, 0), (0, 2), (0, -1)] {
            let Batch { header, records } = batch(4, 1, 1);
            let wrong = Batch { header: Header { last_offset_delta, records_count, ..header }, records: Bytes::new() };
            let wrong = wrong.with_records(Compression::None, records);
            assert_eq!(copied(&[wrong]).err(), Some(NotCopyable::Header(Offset(4))));
        }
    }
}
