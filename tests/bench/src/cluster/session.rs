//! The fetch session of one consumer with one leader. After the first request it names only partitions whose offset has moved.

use super::clients::{ANSWER_WITHIN, Step};
use super::records::{Consumed, Content, RecordPosition};
use crate::requests::connection::{FETCH_VERSION, FETCH_WAIT_MS, PARTITION_BYTES, check};
use crate::requests::exchange::{Exchange, invalid};
use crate::requests::topics;
use crate::runner::stop;
use bytes::Bytes;
use chronik_core::batch::{Batch, Compression, NotABatch, Records};
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use chronik_proto_kafka::{ErrorCode, Str};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Instant;

/// The default limit of consumers for a response.
const RESPONSE_BYTES: i32 = 50 << 20;
/// The epoch that closes a session.
const FINAL_EPOCH: i32 = -1;
/// The kind of the error of a consumer whose next records were deleted.
pub const OVERTAKEN: io::ErrorKind = io::ErrorKind::NotFound;

pub struct Session {
    exchange: Exchange,
    topic: Str,
    id: i32,
    epoch: i32,
    /// The next offset of each partition.
    offsets: BTreeMap<i32, i64>,
    /// The offsets that the leader does not know yet.
    moved: BTreeMap<i32, i64>,
    /// The partitions that the next request removes from the session.
    forgotten: Vec<i32>,
}

impl Session {
    pub fn at_ends(address: &str, topic: &str, partitions: &[i32]) -> io::Result<Self> {
        let mut exchange = Exchange::open(address, None)?;
        let offsets = topics::end_offsets(&mut exchange, topic, partitions)?;
        Ok(Self::new(exchange, topic, offsets))
    }

    fn new(exchange: Exchange, topic: &str, offsets: BTreeMap<i32, i64>) -> Self {
        Self { exchange, topic: topic.into(), id: 0, epoch: 0, moved: offsets.clone(), offsets, forgotten: Vec::new() }
    }

    /// Reads these offsets of earlier steps in a new session, at most until the span ends. Returns the number of delivered records.
    pub fn read_backlog(
        address: &str,
        topic: &str,
        backlog: &BTreeMap<i32, Range<i64>>,
        step: &Step<'_>,
    ) -> io::Result<u64> {
        let starts = backlog.iter().map(|(partition, offsets)| (*partition, offsets.start)).collect();
        let mut session = Self::new(Exchange::open(address, None)?, topic, starts);
        let mut unfinished = backlog.clone();
        let mut records = 0;
        while !unfinished.is_empty() && Instant::now() < step.span().end && !step.is_abandoned() && !stop::is_asked() {
            session.fetch(|_, batch, _| {
                records += u64::from(batch.header.records_count.unsigned_abs());
                if batch.is_intact() { Ok(()) } else { Err(invalid("a batch has a wrong checksum")) }
            })?;
            for (partition, _) in
                unfinished.extract_if(.., |partition, wanted| session.offsets[partition] >= wanted.end)
            {
                session.moved.remove(&partition);
                session.forgotten.push(partition);
            }
        }
        session.close()?;
        Ok(records)
    }

    /// Reads until the producers are done, and then to the end of each partition.
    pub fn run(&mut self, step: &Step<'_>) -> io::Result<Vec<Consumed>> {
        let mut consumed = Vec::new();
        let mut on_batch = |partition, batch: &Batch, at| {
            let mut each =
                |offset, number| consumed.push(Consumed { number, position: RecordPosition { partition, offset }, at });
            let Some(compressed) = &step.compressed else {
                return read_units(step.content, batch, step.load.unit_records(), each);
            };
            each(batch.header.base_offset.0, compressed.number_of(batch));
            Ok(())
        };
        while !step.is_produced() {
            self.fetch(&mut on_batch)?;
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
                self.fetch(&mut on_batch)?;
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
        let partitions = std::mem::take(&mut self.forgotten);
        let forgotten = ForgottenTopic { topic: self.topic.clone(), partitions, ..Default::default() };
        FetchRequest {
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES,
            session_id: self.id,
            session_epoch: self.epoch,
            topics: if topic.partitions.is_empty() { Vec::new() } else { vec![topic] },
            forgotten_topics_data: if forgotten.partitions.is_empty() { Vec::new() } else { vec![forgotten] },
            ..Default::default()
        }
    }

    /// Passes each batch to `each`, with its partition and the time of the response.
    fn fetch(&mut self, mut each: impl FnMut(i32, &Batch, Instant) -> io::Result<()>) -> io::Result<()> {
        let request = self.request();
        let mut out_of_range = None;
        self.exchange.ask(FETCH_VERSION, &request, |response| {
            let at = Instant::now();
            topics::check(response.error_code)?;
            if response.session_id == 0 {
                return Err(invalid("a leader has opened no fetch session: raise its limit for them"));
            }
            (self.id, self.epoch) = (response.session_id, self.epoch.checked_add(1).unwrap_or(1));
            for got in response.responses.iter().flat_map(|topic| &topic.partitions) {
                let partition = got.partition_index;
                if ErrorCode(got.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
                    out_of_range = Some(partition);
                    break;
                }
                check(got.error_code, partition)?;
                let bytes = got.records.as_ref().map(|records| records.to_bytes()).unwrap_or_default();
                let next = read_batches(bytes, |batch| each(partition, batch, at));
                let next = next.map_err(|why| invalid(format!("partition {partition}: {why}")))?;
                if let Some(next) = next {
                    self.offsets.insert(partition, next);
                    self.moved.insert(partition, next);
                }
            }
            Ok(())
        })?;
        let Some(partition) = out_of_range else { return Ok(()) };
        let starts = topics::start_offsets(&mut self.exchange, &self.topic, &[partition])?;
        if self.offsets.get(&partition) < starts.get(&partition) {
            let why = format!(
                "partition {partition} no longer has the next records of a consumer (give a larger --topic-mib)"
            );
            return Err(io::Error::new(OVERTAKEN, why));
        }
        Err(invalid(format!(
            "partition {partition} has lost records that a consumer has read: see the logs of the brokers"
        )))
    }

    /// Frees the session in the broker, which has a limited number of them.
    pub fn close(mut self) -> io::Result<()> {
        let request = FetchRequest { session_id: self.id, session_epoch: FINAL_EPOCH, ..Default::default() };
        self.exchange.ask(FETCH_VERSION, &request, |_| Ok(()))
    }
}

/// Returns the offset after the last batch.
fn read_batches(mut bytes: Bytes, mut each: impl FnMut(&Batch) -> io::Result<()>) -> io::Result<Option<i64>> {
    let mut next = None;
    loop {
        let batch = match Batch::split_from(&mut bytes) {
            // Brokers cut a response at the requested size.
            Err(NotABatch::Truncated { .. }) => return Ok(next),
            batch => batch.map_err(invalid)?,
        };
        each(&batch)?;
        next = Some(batch.header.next_offset().0);
    }
}

/// Passes the first offset of each unit to `each`, with its number unless it is damaged.
fn read_units(
    content: &Content,
    batch: &Batch,
    unit_records: usize,
    mut each: impl FnMut(i64, Option<u64>),
) -> io::Result<()> {
    let base = batch.header.base_offset.0;
    let is_intact = batch.is_intact();
    if is_intact && batch.header.attributes.compression() != Some(Compression::None) {
        return Err(invalid("the broker has compressed a batch: set its compression type to \"producer\""));
    }
    let mut unit = None;
    for (position, record) in Records::new(&batch.records).enumerate() {
        let Ok(record) = record else {
            each(base, None);
            break;
        };
        let index = position % unit_records;
        let value = record.value.filter(|_| is_intact && record.key.is_none() && record.headers().next().is_none());
        let number = value.and_then(|value| content.number_of(value, index));
        unit = if index == 0 || unit == number { number } else { None };
        if index + 1 == unit_records {
            each(base.saturating_add(i64::from(record.offset_delta) - index as i64), unit);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};

    #[test]
    fn a_unit_needs_all_its_records_in_their_order() {
        let content = Content::new(1);
        let seen = |records: &[(u64, usize)]| {
            let mut builder = Builder::new(crate::requests::batches::now());
            for &(number, index) in records {
                builder.push(&RecordOut { value: Some(&content.value(number, index)), ..RecordOut::default() });
            }
            let mut seen = Vec::new();
            read_units(&content, &builder.build(), 3, |offset, number| seen.push((offset, number)))
                .expect("it is plain");
            seen
        };
        assert_eq!(seen(&[(5, 0), (5, 1), (5, 2)]), [(0, Some(5))]);
        assert_eq!(seen(&[(5, 1), (5, 0), (5, 2)]), [(0, None)]);
        assert_eq!(seen(&[(5, 0), (6, 1), (5, 2)]), [(0, None)]);
        assert_eq!(seen(&[(5, 0), (5, 1)]), []);
    }

    #[test]
    fn a_wrong_checksum_damages_all_records_and_a_cut_batch_is_left() {
        let (content, mut builder) = (Content::new(1), Builder::new(crate::requests::batches::now()));
        for number in [5, 6] {
            builder.push(&RecordOut { value: Some(&content.value(number, 0)), ..RecordOut::default() });
        }
        let mut batch = builder.build();
        let seen = |batch: &Batch| {
            let (header, mut seen) = (batch.header.to_bytes(), Vec::new());
            let bytes = [&header[..], &batch.records, &header[..]].concat().into();
            let each = |batch: &Batch| read_units(&content, batch, 1, |offset, number| seen.push((offset, number)));
            assert_eq!(read_batches(bytes, each).ok(), Some(Some(2)));
            seen
        };
        assert_eq!(seen(&batch), [(0, Some(5)), (1, Some(6))]);
        batch.header.crc ^= 1;
        assert_eq!(seen(&batch), [(0, None), (1, None)]);
    }
}
