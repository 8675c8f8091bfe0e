//! The fetch session of one consumer with one leader. After the first request it names only partitions whose offset has moved.

use super::clients::{ANSWER_WITHIN, Step};
use super::records::{Consumed, Content, Place};
use crate::requests::connection::{FETCH_VERSION, FETCH_WAIT_MS, PARTITION_BYTES, check};
use crate::requests::exchange::{Exchange, invalid};
use crate::requests::topics;
use bytes::Bytes;
use chronik_core::batch::{Batch, Compression, NotABatch, Records};
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use std::collections::BTreeMap;
use std::io;
use std::time::Instant;

/// The default limit of consumers for a response.
const RESPONSE_BYTES: i32 = 50 << 20;
/// The epoch that closes a session.
const FINAL_EPOCH: i32 = -1;

pub struct Session {
    exchange: Exchange,
    topic: Str,
    id: i32,
    epoch: i32,
    /// The next offset of each partition.
    offsets: BTreeMap<i32, i64>,
    /// The offsets that the leader does not know yet.
    moved: BTreeMap<i32, i64>,
}

impl Session {
    /// The partitions must be empty.
    pub fn open(address: &str, topic: &str, partitions: &[i32]) -> io::Result<Self> {
        let offsets: BTreeMap<i32, i64> = partitions.iter().map(|partition| (*partition, 0)).collect();
        let exchange = Exchange::open(address, None)?;
        Ok(Self { exchange, topic: topic.into(), id: 0, epoch: 0, moved: offsets.clone(), offsets })
    }

    /// Reads until the producers are done, and then to the end of each partition.
    pub fn run(&mut self, step: &Step<'_>) -> io::Result<Vec<Consumed>> {
        let mut consumed = Vec::new();
        while !step.is_produced() {
            self.fetch(step.content, &mut consumed)?;
        }
        let (began, partitions) = (Instant::now(), self.offsets.keys().copied().collect::<Vec<_>>());
        for (partition, end) in topics::end_offsets(&mut self.exchange, &self.topic, &partitions)? {
            while let Some(offset) = self.offsets.get(&partition).filter(|offset| **offset < end) {
                if began.elapsed() > ANSWER_WITHIN {
                    return Err(invalid(format!(
                        "partition {partition} ends at offset {end}, but its consumer is at {offset} after {} s",
                        ANSWER_WITHIN.as_secs()
                    )));
                }
                self.fetch(step.content, &mut consumed)?;
            }
        }
        Ok(consumed)
    }

    fn request(&mut self) -> FetchRequest {
        let partition_max_bytes = PARTITION_BYTES as i32;
        let wanted = |(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes,
            ..Default::default()
        };
        let partitions = std::mem::take(&mut self.moved).into_iter().map(wanted).collect();
        let topic = FetchTopic { topic: self.topic.clone(), partitions, ..Default::default() };
        FetchRequest {
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES,
            session_id: self.id,
            session_epoch: self.epoch,
            topics: if topic.partitions.is_empty() { Vec::new() } else { vec![topic] },
            ..Default::default()
        }
    }

    fn fetch(&mut self, content: &Content, consumed: &mut Vec<Consumed>) -> io::Result<()> {
        let request = self.request();
        self.exchange.ask(FETCH_VERSION, &request, |response| {
            let at = Instant::now();
            topics::check(response.error_code)?;
            if response.session_id == 0 {
                return Err(invalid("a leader has opened no fetch session: raise its limit for them"));
            }
            (self.id, self.epoch) = (response.session_id, self.epoch.checked_add(1).unwrap_or(1));
            for got in response.responses.iter().flat_map(|topic| &topic.partitions) {
                let partition = got.partition_index;
                check(got.error_code, partition)?;
                let bytes = got.records.as_ref().map(|records| records.to_bytes()).unwrap_or_default();
                let each = |offset, number| consumed.push(Consumed { number, place: Place { partition, offset }, at });
                let next =
                    read(content, bytes, each).map_err(|why| invalid(format!("partition {partition}: {why}")))?;
                if let Some(next) = next {
                    self.offsets.insert(partition, next);
                    self.moved.insert(partition, next);
                }
            }
            Ok(())
        })
    }

    /// Frees the session in the broker, which has a limited number of them.
    pub fn close(mut self) -> io::Result<()> {
        let request = FetchRequest { session_id: self.id, session_epoch: FINAL_EPOCH, ..Default::default() };
        self.exchange.ask(FETCH_VERSION, &request, |_| Ok(()))
    }
}

/// Passes the offset of each record to `each`, with its number unless it is damaged. Returns the offset after the last batch.
fn read(content: &Content, mut bytes: Bytes, mut each: impl FnMut(i64, Option<u64>)) -> io::Result<Option<i64>> {
    let mut next = None;
    loop {
        let batch = match Batch::split_from(&mut bytes) {
            // Brokers cut a response at the requested size.
            Err(NotABatch::Truncated { .. }) => return Ok(next),
            batch => batch.map_err(invalid)?,
        };
        let (base, is_intact) = (batch.header.base_offset.0, batch.is_intact());
        if is_intact && batch.header.attributes.compression() != Some(Compression::None) {
            return Err(invalid("the broker has compressed a batch: set its compression type to \"producer\""));
        }
        for record in Records::new(&batch.records) {
            let Ok(record) = record else {
                each(base, None);
                break;
            };
            let value = record.value.filter(|_| is_intact && record.key.is_none() && record.headers().next().is_none());
            each(base.saturating_add(record.offset_delta.into()), value.and_then(|value| content.number_of(value)));
        }
        next = Some(batch.header.next_offset().0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};

    #[test]
    fn a_wrong_checksum_damages_all_records_and_a_cut_batch_is_left() {
        let (content, mut builder) = (Content::new(1), Builder::new(crate::requests::batches::now()));
        for number in [5, 6] {
            builder.push(&RecordOut { value: Some(&content.value(number)), ..RecordOut::default() });
        }
        let mut batch = builder.build();
        let seen = |batch: &Batch| {
            let (header, mut seen) = (batch.header.to_bytes(), Vec::new());
            let bytes = [&header[..], &batch.records, &header[..]].concat().into();
            assert_eq!(read(&content, bytes, |offset, number| seen.push((offset, number))).ok(), Some(Some(2)));
            seen
        };
        assert_eq!(seen(&batch), [(0, Some(5)), (1, Some(6))]);
        batch.header.crc ^= 1;
        assert_eq!(seen(&batch), [(0, None), (1, None)]);
    }
}
