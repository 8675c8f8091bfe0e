//! The keys and values of records, for the rules about compaction.

use chronik_core::batch::{self, Batch, Records};
use chronik_core::ids::Offset;
use chronik_core::payload::Payload;
use chronik_wire::compression::records::inflate_batch;

/// Maximum size of a simulated batch without compression.
const INFLATED_BYTES_MAX: usize = 1 << 20;

/// A record, as far as the rules need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedRecord {
    pub offset: Offset,
    /// The hash of the key.
    pub key: Option<u64>,
    /// The hash of the value; `None` deletes the key.
    pub value: Option<u64>,
}

pub fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The records of a batch; `None` if its content is invalid.
pub fn records_of(batch: &Batch) -> Option<Vec<KeyedRecord>> {
    let inflated = inflate_batch(batch, INFLATED_BYTES_MAX).ok()?;
    let one = |record: batch::Record<'_>| KeyedRecord {
        offset: batch.header.base_offset + i64::from(record.offset_delta),
        key: record.key.map(hash),
        value: record.value.map(hash),
    };
    Records::new(&inflated).map(|record| record.ok().map(one)).collect()
}

/// The records of all batches of a run that are not control batches; `None` if its content is invalid.
pub fn keyed_records(bytes: &Payload) -> Option<Vec<KeyedRecord>> {
    let mut all = Vec::new();
    for batch in batch::batches(bytes) {
        let batch = batch.ok()?;
        if !batch.header.attributes.is_control() {
            all.extend(records_of(&batch)?);
        }
    }
    Some(all)
}
