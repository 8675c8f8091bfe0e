//! The batches of a producer, from their first record until they are written.

use super::Origin;
use crate::ClientError;
use bytes::Bytes;
use chronik_core::batch::{Batch, Builder, Compression, Record, RecordOut, Records};
use chronik_core::ids::ProducerId;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::produce::PartitionProduceData;
use chronik_wire::compression::deflate;

/// What the producer keeps of a record besides its bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecordContext {
    pub origin: Origin,
    /// The number of records before it.
    pub index: u64,
    /// The caller has chosen its partition.
    pub has_explicit_partition: bool,
}

/// A batch that takes records.
pub(super) struct Filling {
    pub records: Builder,
    contexts: Vec<RecordContext>,
}

impl Filling {
    /// `first` is the time of the first record.
    pub fn new(first: Timestamp) -> Self {
        Self { records: Builder::new(first), contexts: Vec::new() }
    }

    pub fn push(&mut self, context: RecordContext, record: &RecordOut<'_>) {
        self.records.push(record);
        self.contexts.push(context);
    }

    /// **Copies** a record of another batch.
    pub fn copy(&mut self, (context, time, record): (RecordContext, Timestamp, Record<'_>)) {
        let headers: Vec<_> = record.headers().map(|header| (header.key, header.value)).collect();
        self.push(
            context,
            &RecordOut { timestamp: Some(time), key: record.key, value: record.value, headers: &headers },
        );
    }

    pub fn finish(self, partition: i32, rest: Option<Box<Outgoing>>) -> Outgoing {
        Outgoing { partition, batch: self.records.build(), contexts: self.contexts, may_be_written: false, rest }
    }
}

/// A finished batch, uncompressed.
pub(super) struct Outgoing {
    pub partition: i32,
    pub batch: Batch,
    pub contexts: Vec<RecordContext>,
    /// It was sent, and the broker has not said whether it was appended.
    pub may_be_written: bool,
    /// The batch that follows in its partition, after a split.
    pub rest: Option<Box<Outgoing>>,
}

impl Outgoing {
    pub fn records(&self) -> impl Iterator<Item = (RecordContext, Timestamp, Record<'_>)> {
        let base = self.batch.header.base_timestamp.0;
        // The records come from a builder, so they are valid.
        let records = Records::new(&self.batch.records).flatten().zip(&self.contexts);
        records.map(move |(record, context)| (*context, Timestamp(base.wrapping_add(record.timestamp_delta)), record))
    }

    /// Moves the records from the index `wrong` on, or else the second half, to a batch that follows. Returns false if
    /// no record would stay.
    pub fn split(&mut self, wrong: Option<usize>) -> bool {
        let at = wrong.filter(|at| *at < self.contexts.len()).unwrap_or(self.contexts.len() / 2);
        let mut parts = [None, None];
        for (index, record) in self.records().enumerate() {
            parts[usize::from(index >= at)].get_or_insert_with(|| Filling::new(record.1)).copy(record);
        }
        let [Some(before), Some(after)] = parts else { return false };
        *self = before.finish(self.partition, Some(Box::new(after.finish(self.partition, self.rest.take()))));
        true
    }

    /// The batch as it is sent. `sequence` has the id, the epoch and the sequence number of an idempotent producer.
    pub fn encode(
        &self,
        codec: Compression,
        sequence: Option<(ProducerId, i16, i32)>,
    ) -> Result<PartitionProduceData, ClientError> {
        let mut batch = self.batch.clone();
        if let Some(sequence) = sequence {
            (batch.header.producer_id, batch.header.producer_epoch, batch.header.base_sequence) = sequence;
        }
        let batch =
            batch.with_records(codec, deflate(codec, &self.batch.records, None).map_err(ClientError::Compression)?);
        let parts = [Bytes::copy_from_slice(&batch.header.to_bytes()), batch.records];
        Ok(PartitionProduceData { index: self.partition, records: Some(parts.into_iter().collect()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outgoing(values: &[&str]) -> Outgoing {
        let mut batch = Filling::new(Timestamp(0));
        for (index, value) in (0..).zip(values) {
            let record = RecordOut { value: Some(value.as_bytes()), ..RecordOut::default() };
            batch.push(RecordContext { index, ..RecordContext::default() }, &record);
        }
        batch.finish(0, None)
    }

    #[test]
    fn a_compressed_batch_is_intact_and_has_the_same_records() {
        use Compression::{Gzip, Lz4, None, Snappy, Zstd};
        for codec in [None, Gzip, Snappy, Lz4, Zstd] {
            let plain = outgoing(&["x".repeat(4_000).as_str()]);
            let sent = plain.encode(codec, Some((ProducerId(1), 2, 3))).expect("memory takes it").records;
            let sent = Batch::split_from(&mut sent.expect("it has some").to_bytes()).expect("a batch");
            assert!(sent.is_intact());
            assert_eq!((sent.header.attributes.compression(), sent.header.base_sequence), (Some(codec), 3));
            assert_eq!(
                chronik_wire::compression::inflate(codec, &sent.records, 1 << 20).expect("whole"),
                plain.batch.records
            );
        }
    }

    #[test]
    fn a_refused_batch_is_split_until_its_wrong_record_is_found() {
        for (wrong, first) in [(None, 2), (Some(3), 3), (Some(9), 2)] {
            let mut batch = outgoing(&["a", "b", "c", "d"]);
            assert!(batch.split(wrong));
            let values: Vec<_> = batch.records().filter_map(|(.., record)| record.value).collect();
            assert_eq!(values, [&b"a"[..], b"b", b"c"][..first]);
            let mut rest = batch.rest.expect("the second part");
            while rest.split(None) {}
            assert_eq!((rest.contexts.len(), rest.contexts[0].index), (1, first as u64));
        }
    }
}
