//! Fetches batches from the leaders of partitions.

use crate::leaders::Led;
use crate::{Client, ClientError, Isolation, Retries, check};
use chronik_core::batch::Batch;
use chronik_core::mirror::copying::whole_batches;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use chronik_proto_kafka::{ErrorCode, Records, Uuid};
use std::collections::BTreeMap;
use std::time::Duration;

/// The settings of fetches. The first partition that has batches returns at least one, whatever the limits.
#[derive(Clone, Copy, Debug)]
pub struct Fetcher {
    pub isolation: Isolation,
    /// How long a leader without records waits for some.
    pub wait: Duration,
    pub bytes_max: i32,
    pub partition_bytes_max: i32,
}

/// Where a fetch of a partition begins.
pub struct Position<'a> {
    pub partition: &'a Led,
    pub offset: i64,
    /// The leader epoch of the batch before the offset; −1 if it is unknown. A leader whose log differs answers with a
    /// `diverging_epoch`.
    pub last_epoch: i32,
}

impl Fetcher {
    /// Fetches all records that there are, up to this size, without waiting.
    pub const fn up_to(bytes_max: i32) -> Self {
        Self { isolation: Isolation::ReadUncommitted, wait: Duration::ZERO, bytes_max, partition_bytes_max: bytes_max }
    }

    /// Fetches from partitions of one leader. Returns their data in the same order, each with its own error code. Returns
    /// nothing if a quota is used up.
    pub fn fetch(&self, client: &mut Client, positions: &[Position<'_>]) -> Result<Vec<PartitionData>, ClientError> {
        let Some(first) = positions.first().map(|position| position.partition) else { return Ok(Vec::new()) };
        let wanted = |position: &Position<'_>| FetchPartition {
            partition: position.partition.id.partition,
            current_leader_epoch: position.partition.epoch,
            fetch_offset: position.offset,
            last_fetched_epoch: position.last_epoch,
            partition_max_bytes: self.partition_bytes_max,
            ..Default::default()
        };
        let topics = positions.chunk_by(|one, other| one.partition.topic == other.partition.topic).map(|of_topic| {
            let (Led { id, topic, .. }, partitions) = (of_topic[0].partition, of_topic.iter().map(wanted).collect());
            FetchTopic { topic: (&**topic).into(), topic_id: Uuid(id.topic.0), partitions }
        });
        let request = FetchRequest {
            max_wait_ms: millis(self.wait),
            min_bytes: i32::from(!self.wait.is_zero()),
            max_bytes: self.bytes_max,
            isolation_level: self.isolation as i8,
            topics: topics.collect(),
            ..Default::default()
        };
        let answer = client.ask_waiting(first.to()?, &request, i16::MAX, self.wait)?;
        check(answer.error_code, None, || format!("reading {first}"))?;
        if answer.responses.is_empty() && answer.throttle_time_ms > 0 {
            return Ok(Vec::new());
        }
        // Depending on its version, a response has the ids of topics or their names.
        let (mut by_id, mut by_name) = (BTreeMap::new(), BTreeMap::new());
        for topic in answer.responses {
            for data in topic.partitions {
                match topic.topic.is_empty() {
                    true => by_id.insert((topic.topic_id.0, data.partition_index), data),
                    false => by_name.insert((topic.topic.to_string(), data.partition_index), data),
                };
            }
        }
        let data = |Position { partition: led, .. }: &Position<'_>| {
            let found = by_id.remove(&(led.id.topic.0, led.id.partition));
            let found = found.or_else(|| by_name.remove(&(led.topic.to_string(), led.id.partition)));
            found.ok_or_else(|| not_now(format!("reading {led}"), "the response lacks it"))
        };
        positions.iter().map(data).collect()
    }

    /// Like [`Fetcher::fetch`]. A leader that is downloading the records sends none: then it is asked again, within the timeout.
    pub fn fetch_awaiting_downloads(
        &self,
        client: &mut Client,
        positions: &[Position<'_>],
    ) -> Result<Vec<PartitionData>, ClientError> {
        let has_nothing = |data: &PartitionData| {
            data.error_code == 0
                && data.diverging_epoch.end_offset < 0
                && data.records.as_ref().is_none_or(Records::is_empty)
        };
        let end = |data: &PartitionData| match self.isolation {
            Isolation::ReadCommitted => data.last_stable_offset,
            Isolation::ReadUncommitted => data.high_watermark,
        };
        let mut retries = Retries::within(client.timeout());
        loop {
            let fetched = self.fetch(client, positions)?;
            let lacks_records = positions.iter().zip(&fetched).any(|(position, data)| position.offset < end(data));
            if !(lacks_records && fetched.iter().all(has_nothing) && retries.pause()) {
                return Ok(fetched);
            }
        }
    }
}

/// The [`whole_batches`] of a response. An error is a message for users.
pub fn batches(records: Option<&Records>) -> impl Iterator<Item = Result<Batch, String>> + use<> {
    whole_batches(records.map(Records::to_bytes).unwrap_or_default()).map(|batch| batch.map_err(|why| why.to_string()))
}

/// A condition that may pass, with its cause.
pub fn not_now(doing: String, why: impl Into<String>) -> ClientError {
    ClientError::refused(doing, ErrorCode::LEADER_NOT_AVAILABLE, why)
}

/// A batch cannot be read, and another attempt would not help.
pub fn unreadable(led: &Led, why: String) -> ClientError {
    ClientError::refused(format!("reading a batch of {led}"), ErrorCode::INVALID_RECORD, why)
}

/// A duration in a request.
pub fn millis(span: Duration) -> i32 {
    i32::try_from(span.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};
    use chronik_core::time::Timestamp;

    #[test]
    fn a_condition_of_the_client_is_not_printed_as_an_error_of_the_broker() {
        let why = not_now("reading t-0".into(), "the broker sends no records");
        assert_eq!((why.to_string().as_str(), why.is_transient()), ("reading t-0: the broker sends no records", true));
    }

    #[test]
    fn a_cut_batch_is_left_out_and_a_damaged_one_is_an_error() {
        let mut builder = Builder::new(Timestamp(1));
        builder.push(&RecordOut::default());
        let batch = builder.build().to_payload().to_bytes();
        let results = |second: &[u8]| {
            let records = Records::from(bytes::Bytes::from([&batch, second].concat()));
            batches(Some(&records)).map(|batch| batch.is_ok()).collect::<Vec<_>>()
        };
        assert_eq!(results(&batch), [true, true]);
        for length in 0..batch.len() {
            assert_eq!(results(&batch[..length]), [true], "cut after {length} bytes");
        }
        // The format's version, and a byte of the record.
        for at in [16, batch.len() - 1] {
            let mut changed = batch.repeat(2);
            changed[at] ^= 3;
            assert_eq!(results(&changed), [true, false], "byte {at}");
        }
    }
}
