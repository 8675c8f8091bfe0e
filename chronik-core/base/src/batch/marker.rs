//! Transaction markers: control batches that end a producer's transaction in one partition (KIP-98).
//!
//! A marker is a batch with one record, whose key and value Kafka defines:
//!
//! ```text
//! key: version i16 = 0, type i16 (0 abort, 1 commit)      value: version i16 = 0, coordinator epoch i32
//! ```
//!
//! The batch names the producer and its epoch. The marker concerns all records of that producer since its previous
//! marker. Consumers skip markers, and those that read only committed records skip the records of aborted transactions
//! (`chronik_core::partition::transactions`).

use super::{Batch, Builder, Header, RecordOut, Records};
use crate::ids::ProducerId;
use crate::time::Timestamp;

const ABORT: i16 = 0;
const COMMIT: i16 = 1;

/// The content of a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndMarker {
    /// Whether the transaction was committed. Otherwise it was aborted.
    pub commits: bool,
    /// The leader epoch of the coordinator's partition in `__transaction_state`.
    pub coordinator_epoch: i32,
}

impl EndMarker {
    /// The marker in a batch. `None` for batches with user records, and for control batches of other types or without
    /// records.
    pub fn of(batch: &Batch) -> Option<Self> {
        Self::read(&batch.header, &batch.records)
    }

    /// Like [`EndMarker::of`], for the two parts of a batch.
    pub fn read(header: &Header, records: &[u8]) -> Option<Self> {
        if !header.attributes.is_control() {
            return None;
        }
        let record = Records::new(records).next()?.ok()?;
        let commits = match i16::from_be_bytes(*record.key?.get(2..)?.first_chunk()?) {
            ABORT => false,
            COMMIT => true,
            _ => return None,
        };
        let coordinator_epoch = i32::from_be_bytes(*record.value?.get(2..)?.first_chunk()?);
        Some(Self { commits, coordinator_epoch })
    }

    /// The batch that ends the transaction of this producer.
    pub fn to_batch(self, producer: ProducerId, epoch: i16, now: Timestamp) -> Batch {
        let kind = if self.commits { COMMIT } else { ABORT };
        let (version, kind) = (0i16.to_be_bytes(), kind.to_be_bytes());
        let key = [version, kind].concat();
        let value = [&version[..], &self.coordinator_epoch.to_be_bytes()].concat();
        let mut builder = Builder::new(now).in_transaction(producer, epoch).control();
        builder.push(&RecordOut { key: Some(&key), value: Some(&value), ..RecordOut::default() });
        builder.build()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_have_kafkas_format() {
        for commits in [false, true] {
            let marker = EndMarker { commits, coordinator_epoch: 0x0102_0304 };
            let batch = marker.to_batch(ProducerId(7), 3, Timestamp(1000));
            assert_eq!(EndMarker::of(&batch), Some(marker));
            let header = &batch.header;
            assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), (ProducerId(7), 3, -1));
            assert!(header.attributes.is_transactional() && header.attributes.is_control() && batch.is_intact());
            let record = Records::new(&batch.records).next().expect("one record").expect("valid");
            assert_eq!(record.key, Some(&[0, 0, 0, u8::from(commits)][..]));
            assert_eq!(record.value, Some(&[0, 0, 1, 2, 3, 4][..]));
        }
    }

    #[test]
    fn other_batches_are_no_markers() {
        let mut builder = Builder::new(Timestamp(1)).in_transaction(ProducerId(7), 0);
        builder.push(&RecordOut { key: Some(&[0, 0, 0, 1]), value: Some(&[0; 6]), ..RecordOut::default() });
        assert_eq!(EndMarker::of(&builder.build()), None, "user records");
        let control = |key: &[u8], value: &[u8]| {
            let mut builder = Builder::new(Timestamp(1)).in_transaction(ProducerId(7), 0).control();
            builder.push(&RecordOut { key: Some(key), value: Some(value), ..RecordOut::default() });
            EndMarker::of(&builder.build())
        };
        assert_eq!(control(&[0, 0, 0, 2], &[0; 6]), None, "another type of control record");
        assert_eq!(control(&[0, 0, 0], &[0; 6]), None);
        assert_eq!(control(&[0, 0, 0, 1], &[0; 5]), None);
        assert_eq!(EndMarker::of(&Builder::new(Timestamp(1)).control().build()), None, "compaction removed the record");
    }
}
