//! The list of a backup's files. Its first line has the format and a checksum, and the rest is JSON.

use chronik_core::crc32c::crc32c;
use chronik_core::ids::{LogId, TopicId};
use serde::{Deserialize, Serialize};

/// The beginning of the first line, before the number of the format.
const MAGIC: &str = "chronik-backup";
const FORMAT: u32 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub cluster_id: String,
    /// The time of the cut, in milliseconds since 1970.
    pub taken_ms: i64,
    /// Files are named by numbers, which are never used twice. This is the next one.
    pub next_file: u64,
    pub metadata: Stored,
    pub logs: Vec<LogCopy>,
}

/// A file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    pub number: u64,
    pub bytes: u64,
    /// Of the whole file. The checksums of batches do not cover their offsets and leader epochs.
    pub crc32c: u32,
}

/// The copy of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogCopy {
    pub topic: String,
    #[serde(with = "as_text")]
    pub topic_id: TopicId,
    pub partition: i32,
    /// The first part may begin below it.
    pub start: i64,
    /// The size at the end of the last run that has copied the partition from its start.
    pub whole_bytes: u64,
    /// Each begins where the previous one ends, and ends above `start`.
    pub parts: Vec<Part>,
}

/// A file of batches, as consumers receive them. Each begins where the previous one ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub base: i64,
    pub end: i64,
    /// The leader epoch of the last batch.
    pub last_epoch: i32,
    pub file: Stored,
}

/// Why a manifest cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAManifest {
    #[error("it has format {0}, and this release reads format {FORMAT}: use the release that has written it")]
    Format(u32),
    #[error("{0}")]
    Damaged(String),
}

impl LogCopy {
    pub fn id(&self) -> LogId {
        LogId { topic: self.topic_id, partition: self.partition }
    }

    pub fn end(&self) -> i64 {
        self.parts.last().map_or(self.start, |part| part.end)
    }

    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.file.bytes).sum()
    }
}

impl Manifest {
    /// The size of all batches.
    pub fn bytes(&self) -> u64 {
        self.logs.iter().map(LogCopy::bytes).sum()
    }

    pub fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_string(self).expect("it has only text, numbers and lists") + "\n";
        format!("{MAGIC} {FORMAT} {:08x}\n{json}", crc32c(json.as_bytes())).into_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, NotAManifest> {
        let damaged = |why: &str| NotAManifest::Damaged(why.to_owned());
        let text = std::str::from_utf8(bytes).map_err(|_| damaged("it is not text"))?;
        let (first, json) = text.split_once('\n').unwrap_or_default();
        let mut words = first.split(' ');
        let format = words.next().filter(|word| *word == MAGIC).and_then(|_| words.next()?.parse().ok());
        match format {
            None => return Err(damaged("its first line is not that of a manifest")),
            Some(FORMAT) => {}
            Some(other) => return Err(NotAManifest::Format(other)),
        }
        if words.next() != Some(&format!("{:08x}", crc32c(json.as_bytes()))) {
            return Err(damaged("its checksum is wrong"));
        }
        serde_json::from_str(json).map_err(|why| damaged(&why.to_string()))
    }
}

mod as_text {
    use super::TopicId;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(id: &TopicId, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(id)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<TopicId, D::Error> {
        String::deserialize(input)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_byte_and_a_later_format_are_refused() {
        let log = LogCopy { topic_id: TopicId([7; 16]), parts: vec![Part::default()], ..LogCopy::default() };
        let manifest = Manifest { logs: vec![log], ..Manifest::default() };
        let bytes = manifest.encode();
        assert_eq!(Manifest::decode(&bytes), Ok(manifest));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(Manifest::decode(&changed).is_err() && Manifest::decode(&bytes[..at]).is_err(), "byte {at}");
        }
        assert_eq!(Manifest::decode(b"chronik-backup 2\nanything"), Err(NotAManifest::Format(2)));
    }
}
