//! The compressed batches of a step.
//!
//! Their records are compressed before the step, and consumers compare the compressed bytes. So the clients spend no time on a
//! codec. The number of a unit cannot be in such records: it is in the timestamp of the batch.

use super::load::Batches;
use super::records::VALUE_BYTES;
use crate::requests::batches::{compress, event, now};
use crate::stats::Rng;
use chronik_base::rng::mix;
use chronik_core::batch::{Batch, Builder, Header, RecordOut};
use chronik_core::ids::ProducerId;
use chronik_core::time::Timestamp;
use std::io;

/// The values of all different batches together. A processor cannot learn the branches of decompressing so many.
const VALUES_BYTES: usize = 4 << 20;
/// The age of a step's first timestamp. Each unit adds a millisecond, and Kafka refuses timestamps in the future.
const AGE_MS: i64 = 3 * 60 * 60 * 1_000;
const _: () = assert!(AGE_MS > super::STEP_RECORDS_MAX as i64);

pub struct Compressed {
    /// There is at least one.
    batches: Vec<Batch>,
    /// The number and the timestamp of the step's first unit.
    base: u64,
    base_timestamp: Timestamp,
}

impl Compressed {
    pub fn new(Batches { records, codec, .. }: Batches, base: u64) -> io::Result<Self> {
        let base_timestamp = Timestamp(now().0 - AGE_MS);
        let mut numbers = Rng(1);
        let mut batches = Vec::new();
        for _ in 0..VALUES_BYTES.div_ceil(records * VALUE_BYTES) {
            let mut builder = Builder::new(base_timestamp);
            for _ in 0..records {
                builder.push(&RecordOut { value: Some(&event(&mut numbers, VALUE_BYTES)), ..RecordOut::default() });
            }
            let batch = builder.build();
            let compressed = compress(codec, &batch.records)?;
            batches.push(batch.with_records(codec, compressed));
        }
        Ok(Self { batches, base, base_timestamp })
    }

    fn prepared(&self, number: u64) -> &Batch {
        &self.batches[mix(!number) as usize % self.batches.len()]
    }

    /// The batch of a unit of the step.
    pub fn batch(&self, number: u64, (producer_id, producer_epoch): (ProducerId, i16), base_sequence: i32) -> Batch {
        let Batch { header, records } = self.prepared(number).clone();
        let time = Timestamp(self.base_timestamp.0 + (number - self.base).cast_signed());
        let mut header =
            Header { base_timestamp: time, max_timestamp: time, producer_id, producer_epoch, base_sequence, ..header };
        header.crc = header.checksum(&records);
        Batch { header, records }
    }

    /// `None` if no unit of the step has this batch.
    pub fn number_of(&self, batch: &Batch) -> Option<u64> {
        let index = batch.header.base_timestamp.0.checked_sub(self.base_timestamp.0)?;
        let number = self.base + u64::try_from(index).ok()?;
        let sent = self.prepared(number);
        let has_its_header = batch.header.records_count == sent.header.records_count
            && batch.header.attributes.compression() == sent.header.attributes.compression();
        (has_its_header && batch.records == sent.records && batch.is_intact()).then_some(number)
    }

    /// The mean size of a batch, for each byte of its values.
    pub fn share(&self) -> f64 {
        let bytes: usize = self.batches.iter().map(|batch| batch.header.size_bytes()).sum();
        let records: i32 = self.batches.iter().map(|batch| batch.header.records_count).sum();
        bytes as f64 / f64::from(records) / VALUE_BYTES as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::Compression;

    #[test]
    fn a_batch_tells_its_number_unless_it_was_changed() {
        let compressed = Compressed::new(Batches::new(64, Compression::Lz4, 1), 32).expect("it compresses");
        assert!((0.2..0.4).contains(&compressed.share()), "{}", compressed.share());
        let [batch, other] = [40, 41].map(|number| compressed.batch(number, (ProducerId(7), 0), 128));
        assert_eq!((compressed.number_of(&batch), batch.header.base_sequence), (Some(40), 128));

        let with_other_records = batch.clone().with_records(Compression::Lz4, other.records);
        let with_other_codec = batch.clone().with_records(Compression::Zstd, batch.records.clone());
        let with_wrong_checksum = Batch { header: Header { crc: !batch.header.crc, ..batch.header }, ..batch };
        for changed in [with_other_records, with_other_codec, with_wrong_checksum] {
            assert_eq!(compressed.number_of(&changed), None, "{:?}", changed.header);
        }
    }
}
