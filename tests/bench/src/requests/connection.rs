//! One connection with prepared requests. It costs little processor time, so that the broker determines the result.
//!
//! **Encryption.** Responses to fetches are decrypted once for each length. All batches have the same size, so responses of
//! the same length have the same number of batches, and only their lengths are read.

use super::batches::PreparedBatch;
use super::exchange::{Exchange, RESPONSE_WITHIN, frame, invalid, refusal};
use super::tls::Tls;
use super::topics::Leader;
use super::work::Work;
use chronik_core::batch::Header;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, Str};
use std::collections::BTreeMap;
use std::io;

/// Supported by all brokers, and accepts every codec.
pub const PRODUCE_VERSION: i16 = 7;
pub const FETCH_VERSION: i16 = 11;
/// The default limit of consumers for one partition.
pub const PARTITION_BYTES: usize = 1 << 20;
/// A fetch may wait this long for records. Consumers have the same default.
pub const FETCH_WAIT_MS: i32 = 500;
/// An acknowledgement is sent when all in-sync replicas have the records.
pub const ACKS_ALL: i16 = -1;

/// The work that requests have done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Done {
    pub batches: u64,
    pub bytes: u64,
}

pub fn check(code: i16, partition: i32) -> io::Result<()> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(refusal(code, format!("the broker answered {code} for partition {partition}"))),
    }
}

/// Sends the same produce request repeatedly, with several in flight.
pub struct Producer {
    exchange: Exchange,
    request: Vec<u8>,
    each: Done,
    in_flight: usize,
    in_flight_max: usize,
}

impl Producer {
    pub fn open(
        leader: &Leader,
        tls: Option<&Tls>,
        topic: &str,
        batch: &PreparedBatch,
        in_flight_max: usize,
        acks: i16,
    ) -> io::Result<Self> {
        let partitions = &leader.partitions;
        let data = |&index| PartitionProduceData { index, records: Some(batch.bytes.clone().into()) };
        let topic_data = TopicProduceData {
            name: Str::from(topic),
            partition_data: partitions.iter().map(data).collect(),
            ..Default::default()
        };
        let request = ProduceRequest {
            acks,
            timeout_ms: RESPONSE_WITHIN.as_millis() as i32,
            topic_data: vec![topic_data],
            ..Default::default()
        };
        let request = frame(&request, PRODUCE_VERSION);
        let each = Done { batches: partitions.len() as u64, bytes: (partitions.len() * batch.bytes.len()) as u64 };
        Ok(Self { exchange: Exchange::open(&leader.address, tls)?, request, each, in_flight: 0, in_flight_max })
    }

    /// Sends a request, and waits for a response if the maximum number of requests is in flight.
    pub fn proceed(&mut self) -> io::Result<Done> {
        self.exchange.send(&self.request)?;
        self.in_flight += 1;
        if self.in_flight < self.in_flight_max { Ok(Done::default()) } else { self.receive() }
    }

    /// The socket and the request, for a thread that sends while another one waits for each [`Self::response`].
    pub fn sending_half(&self) -> io::Result<(std::net::TcpStream, Vec<u8>)> {
        Ok((self.exchange.socket()?, self.request.clone()))
    }

    pub fn response(&mut self) -> io::Result<()> {
        self.exchange.receive::<ProduceRequest, ()>(PRODUCE_VERSION, |response| {
            let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
            partitions.try_for_each(|partition| check(partition.error_code, partition.index))
        })
    }

    fn receive(&mut self) -> io::Result<Done> {
        self.response()?;
        self.in_flight -= 1;
        Ok(self.each)
    }

    /// Waits for all responses.
    pub fn finish(mut self) -> io::Result<()> {
        while self.in_flight > 0 {
            self.receive()?;
        }
        Ok(())
    }
}

/// Reads partitions repeatedly from the beginning to the end, with one fetch at a time, like a consumer.
pub struct Fetcher {
    exchange: Exchange,
    request: FetchRequest,
    /// The content of encrypted responses, by their length.
    known: BTreeMap<usize, Content>,
    /// Whether it begins again at the end of the log.
    repeats: bool,
}

/// The content of a response.
#[derive(Clone, Debug, Default)]
struct Content {
    done: Done,
    /// For each requested partition: the number of records, and the high watermark.
    partitions: Vec<(i64, i64)>,
}

impl Fetcher {
    /// Begins at `fetch_offset` in every partition.
    pub fn open(
        leader: &Leader,
        tls: Option<&Tls>,
        topic: &str,
        work: &Work,
        batch: &PreparedBatch,
        fetch_offset: i64,
    ) -> io::Result<Self> {
        // With many partitions, each response has exactly one batch for each.
        let least = if work.partitions == 1 { PARTITION_BYTES } else { 0 };
        let partition_max_bytes = batch.bytes.len().max(least) as i32;
        let partition =
            |&partition| FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() };
        let topic = FetchTopic {
            topic: Str::from(topic),
            partitions: leader.partitions.iter().map(partition).collect(),
            ..Default::default()
        };
        let request =
            FetchRequest { max_wait_ms: FETCH_WAIT_MS, min_bytes: 1, topics: vec![topic], ..Default::default() };
        Ok(Self { exchange: Exchange::open(&leader.address, tls)?, request, known: BTreeMap::new(), repeats: true })
    }

    /// Makes it wait for new records at the end of the log.
    pub fn following(self) -> Self {
        Self { repeats: false, ..self }
    }

    /// Sends a request and reads the response.
    pub fn proceed(&mut self) -> io::Result<Done> {
        self.exchange.send(&frame(&self.request, FETCH_VERSION))?;
        let length = self.exchange.response_length()?;
        if let Some(known) = self.known.get(&length)
            && let Some(encrypted) = self.exchange.encrypted()
        {
            encrypted.skip(length)?;
            known.advance(&mut self.request.topics[0].partitions, self.repeats);
            return Ok(known.done);
        }
        let wanted = &mut self.request.topics[0].partitions;
        let content = self.exchange.response::<FetchRequest, Content>(length, FETCH_VERSION, |response| {
            check(response.error_code, -1)?;
            let mut content = Content { partitions: vec![(0, i64::MAX); wanted.len()], ..Content::default() };
            for (index, got) in response.responses.iter().flat_map(|topic| &topic.partitions).enumerate() {
                check(got.error_code, got.partition_index)?;
                // Brokers answer in the order of the request. A different order is slower, but correct.
                let is_it = |wanted: &FetchPartition| wanted.partition == got.partition_index;
                let index =
                    if wanted.get(index).is_some_and(is_it) { Some(index) } else { wanted.iter().position(is_it) };
                let index = index.ok_or_else(|| invalid("the response has a partition that was not requested"))?;
                let records = got.records.as_ref().map(|records| records.to_bytes()).unwrap_or_default();
                let read = batches_from(wanted[index].fetch_offset, &records)?;
                content.done.batches += read.batches;
                content.done.bytes += read.bytes;
                content.partitions[index] = (read.next_offset - wanted[index].fetch_offset, got.high_watermark);
            }
            Ok(content)
        })?;
        content.advance(wanted, self.repeats);
        let done = content.done;
        if self.exchange.encrypted().is_some() {
            self.known.insert(length, content);
        }
        Ok(done)
    }
}

impl Content {
    /// Moves the offsets behind the records, and with `repeats` back to the beginning at the end of the log.
    fn advance(&self, wanted: &mut [FetchPartition], repeats: bool) {
        for (wanted, (records, high_watermark)) in wanted.iter_mut().zip(&self.partitions) {
            wanted.fetch_offset += records;
            if repeats && wanted.fetch_offset >= *high_watermark {
                wanted.fetch_offset = 0;
            }
        }
    }
}

struct ReadBatches {
    batches: u64,
    bytes: u64,
    next_offset: i64,
}

/// Counts the complete batches. The last one may be incomplete, because brokers cut responses at the requested size.
fn batches_from(offset: i64, records: &[u8]) -> io::Result<ReadBatches> {
    let mut read = ReadBatches { batches: 0, bytes: 0, next_offset: offset };
    while let Ok(header) = Header::parse(&records[read.bytes as usize..]) {
        if !(header.base_offset.0..=header.last_offset().0).contains(&read.next_offset) {
            return Err(invalid(format!(
                "offset {} was requested, but the batch has {} to {}",
                read.next_offset,
                header.base_offset.0,
                header.last_offset().0
            )));
        }
        read.batches += 1;
        read.bytes += header.size_bytes() as u64;
        read.next_offset = header.next_offset().0;
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::Compression;
    use chronik_core::ids::Offset;

    #[test]
    fn complete_batches_are_counted_and_gaps_are_errors() {
        let one = PreparedBatch::new(4096, Compression::None).expect("a batch");
        let at = |offset: i64| {
            let mut bytes = one.bytes.to_vec();
            bytes[..8].copy_from_slice(&Offset(offset).0.to_be_bytes());
            bytes
        };
        let two = [at(0), at(one.records)].concat();
        let read = batches_from(0, &two[..two.len() - 1]).expect("they follow");
        assert_eq!((read.batches, read.bytes, read.next_offset), (1, one.bytes.len() as u64, one.records));
        let read = batches_from(0, &two).expect("they follow");
        assert_eq!((read.batches, read.next_offset), (2, 2 * one.records));
        assert!(batches_from(0, &at(one.records)).is_err());
    }
}
