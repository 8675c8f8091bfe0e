//! The state of the schema registry in the store, for a restore: the last value of each key of its log.

use super::{Damage, seal, unseal};
use crate::batch::{Batch, Builder, RecordOut, Records};
use crate::coordinator::journal::BATCH_BYTES;
use crate::ids::{LeaderEpoch, Offset};
use crate::schemas::is_filler;
use crate::time::Timestamp;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The live records of the registry's log. They are not decoded, so that the store gets the fields of all releases.
#[derive(Debug, Default)]
pub struct LiveRecords {
    values: BTreeMap<Bytes, Bytes>,
    /// Not all records were fillers, which the registry also writes for requests that only read.
    pub has_changes: bool,
}

impl LiveRecords {
    /// Adds the next batch of the log. Keys and values are copied, so that outdated records free their memory.
    pub fn add_batch(&mut self, batch: &Batch) -> Result<(), String> {
        for record in Records::new(&batch.records) {
            let record = record.map_err(|why| why.to_string())?;
            let Some(key) = record.key.filter(|key| !is_filler(key)) else { continue };
            self.has_changes = true;
            match record.value {
                Some(value) => self.values.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)),
                None => self.values.remove(key),
            };
        }
        Ok(())
    }

    /// The object.
    pub fn encode(self) -> Bytes {
        seal(&Vec::from_iter(self.values))
    }
}

/// The log of the registry in a restored broker.
pub fn restored(object: &Bytes, now: Timestamp) -> Result<Vec<Batch>, Damage> {
    let (mut batches, mut base) = (Vec::new(), Offset::ZERO);
    let mut records = unseal::<Vec<(Bytes, Bytes)>>(object)?.into_iter().peekable();
    while records.peek().is_some() {
        let mut builder = Builder::new(now);
        while (builder.size_bytes() as u64) < BATCH_BYTES
            && let Some((key, value)) = records.next()
        {
            builder.push(&RecordOut { key: Some(&key), value: Some(&value), ..RecordOut::default() });
        }
        let mut batch = builder.build();
        (batch.header.base_offset, batch.header.leader_epoch) = (base, LeaderEpoch(0));
        base = batch.header.next_offset();
        batches.push(batch);
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_log_has_the_last_value_of_each_key_in_batches_of_limited_size() {
        let large = vec![7; BATCH_BYTES as usize];
        let log: [(&[u8], Option<&[u8]>); 6] = [
            (b"d", Some(b"kept")),
            (b"a", Some(b"replaced")),
            (b"b", Some(b"deleted")),
            (b"a", Some(&large)),
            (b"b", None),
            (b"c", Some(b"")),
        ];
        let mut live = LiveRecords::default();
        for (key, value) in log {
            let mut builder = Builder::new(Timestamp(0));
            builder.push(&RecordOut { key: Some(key), value, ..RecordOut::default() });
            live.add_batch(&builder.build()).expect("valid");
        }
        let object = live.encode();
        let batches = restored(&object, Timestamp(1)).expect("intact");
        let offsets: Vec<_> = batches.iter().map(|it| (it.header.base_offset.0, it.header.next_offset().0)).collect();
        assert_eq!(offsets, [(0, 1), (1, 3)]);
        let records = batches.iter().flat_map(|batch| Records::new(&batch.records)).flatten();
        assert!(records.map(|it| (it.key.unwrap_or_default(), it.value)).eq([log[3], log[5], log[0]]));
        assert_eq!(restored(&object.slice(1..), Timestamp(1)).err(), Some(Damage::Checksum));
    }
}
