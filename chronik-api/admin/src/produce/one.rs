//! Writes a single record as `chronik produce --input json` does, with the present time. The console uses it.

use crate::produce::encode::{self, Encoder};

use super::json;
use chronik_client::producer::{Acks, Origin, Producer};
use chronik_client::{Client, ClientError};
use chronik_core::batch::{Compression, Record, RecordOut};
use std::sync::Arc;

/// A **copy** of the key, the value and the headers of a record.
pub struct Content {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Content {
    fn new<'r>(
        [key, value]: [Option<&[u8]>; 2],
        headers: impl IntoIterator<Item = (&'r [u8], Option<&'r [u8]>)>,
    ) -> Self {
        let headers = headers.into_iter().map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec)));
        Self { key: key.map(<[u8]>::to_vec), value: value.map(<[u8]>::to_vec), headers: headers.collect() }
    }

    pub fn of_stored(record: &Record<'_>) -> Self {
        Self::new([record.key, record.value], record.headers().map(|header| (header.key, header.value)))
    }

    /// `encoders` are those of the key and of the value. The error is a message for users, and may quote the line.
    pub fn of_line(line: &[u8], encoders: &[Option<Encoder>; 2]) -> Result<Self, String> {
        let read = json::Record::parse(line)?.with_decoded(line, encoders)?;
        if read.timestamp.is_some() || read.partition.is_some() {
            return Err("it has timestamp_ms or partition, which only `chronik produce` takes".into());
        }
        let headers = Vec::from_iter(read.headers.iter().map(|(name, value)| (&name[..], value.as_deref())));
        let record =
            RecordOut { timestamp: None, key: read.key.as_deref(), value: read.value.as_deref(), headers: &headers };
        let encoded = encode::record(read.needed(encoders), &record)?;
        Ok(Self::new(encoded.parts(), encoded.headers()))
    }

    /// Returns the partition and the offset. Without a partition, the key chooses one. A missing topic is not created.
    pub fn write(&self, client: &mut Client, topic: &str, partition: Option<i32>) -> Result<(i32, i64), NotWritten> {
        let producer = Producer::new(client, topic, false, Compression::None, Acks::All);
        let mut producer = producer.map_err(|why| NotWritten { why: why.into(), is_certain: true })?;
        let headers = Vec::from_iter(self.headers.iter().map(|(name, value)| (&name[..], value.as_deref())));
        let record =
            RecordOut { timestamp: None, key: self.key.as_deref(), value: self.value.as_deref(), headers: &headers };
        let pushed = producer.push(client, partition, &record, Origin::default());
        let flushed = pushed.and_then(|()| producer.flush(client));
        flushed.map_err(|unwritten| NotWritten { why: unwritten.why, is_certain: unwritten.is_certain })?;
        Ok(producer.written().offsets.first_key_value().map_or((0, -1), |(partition, offset)| (*partition, *offset)))
    }
}

pub struct NotWritten {
    pub why: Arc<ClientError>,
    /// False if the record may have been written.
    pub is_certain: bool,
}
