//! The list of a backup's files. Its first line has the format and a checksum, and the rest is JSON.

use crate::outcomes::Outcomes;
use crate::states::Earlier;
use crate::store::Index;
use chronik_core::crc32c::crc32c;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::history::MetadataPosition;
use chronik_core::names;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The beginning of the first line, before the number of the format.
const MAGIC: &str = "chronik-backup";
/// Releases that know only this format skip the fields that were added later. See [`Manifest::format`].
const FIRST_FORMAT: u32 = 1;
const MARKS_FORMAT: u32 = 2;
/// Files may lie inside others, or in objects, and a manifest may be unfinished.
const LAYOUT_FORMAT: u32 = 3;
/// The backup has only some topics.
const FORMAT: u32 = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub cluster_id: String,
    /// The time of the cut, in milliseconds since 1970.
    pub taken_ms: i64,
    /// Files are named by numbers, which are never used twice. This is the next one.
    pub next_file: u64,
    pub metadata: Stored,
    pub logs: Vec<LogCopy>,
    /// The history and the position of the metadata. Earlier releases store none.
    #[serde(default, with = "as_base64")]
    #[serde(rename = "mark")]
    pub metadata_position: Option<MetadataPosition>,
    /// The cluster had finalized `chronik.marks`.
    #[serde(default)]
    pub has_marks: bool,
    /// The number of this state. Each run that changes the backup raises it.
    #[serde(default)]
    pub state: u64,
    /// How many earlier states are kept, if a run has named it.
    #[serde(default)]
    pub keep: Option<usize>,
    /// The oldest comes first. Their own manifests have no such list.
    #[serde(default)]
    pub earlier: Vec<Earlier>,
    /// The sorted names and patterns of the topics of a partial backup. Empty for the whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub selection: Vec<String>,
    /// It has only what a first run has copied so far, without metadata. It cannot be restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unfinished: bool,
    /// By number, the files of earlier states that were joined with others. Only the store uses it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub merged: BTreeMap<u64, Inside>,
    /// Only in a bucket. Only the store uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<Index>,
    /// How long a bucket keeps unused objects, if a run has named it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete_after_ms: Option<u64>,
}

/// The position of a file within a later one of its partition. That may have been joined with others, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inside {
    pub file: Stored,
    pub position: u64,
}

/// The beginning of the copy of a partition. A tombstone for one of its records stays at least until `delete_retention_ms` later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Began {
    pub at_ms: i64,
    /// The lowest value that a run has seen since then.
    pub delete_retention_ms: i64,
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
    /// In the order of their offsets. The parts have batches without records there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Missing>,
    /// Only for partitions that have had a remote tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcomes: Option<Outcomes>,
    /// Only in an unfinished manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<Began>,
}

/// Records that the cluster could not read, because an object in its store is missing or damaged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    pub base: i64,
    pub end: i64,
    pub why: String,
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
    #[error("it has format {0}, and this release reads formats up to {FORMAT}: use the release that has written it")]
    Format(u32),
    #[error("{0}")]
    Damaged(String),
}

impl LogCopy {
    pub fn id(&self) -> LogId {
        LogId { topic: self.topic_id, partition: self.partition }
    }

    /// Whether it has the state of coordinators or of the schema registry.
    pub fn is_internal(&self) -> bool {
        names::is_internal(&self.topic) || names::is_registry(&self.topic, self.topic_id)
    }

    /// The parts, as the store takes them.
    pub(crate) fn each_part(&self) -> impl Iterator<Item = (LogId, Part)> {
        self.parts.iter().map(move |part| (self.id(), *part))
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

    /// One line for each range of records that the backup lacks.
    pub fn missing(&self) -> Vec<String> {
        let of_log = |log: &LogCopy| -> Vec<String> {
            let line = |Missing { base, end, why }: &Missing| {
                format!("{}-{}, offsets {} to {}: {why}", log.topic, log.partition, log.start.max(*base), end - 1)
            };
            log.missing.iter().map(line).collect()
        };
        self.logs.iter().flat_map(of_log).collect()
    }

    /// The lowest format that holds this state. A cluster that has not been migrated may have no log identities.
    fn format(&self) -> u32 {
        if !self.selection.is_empty() {
            return FORMAT;
        }
        if self.is_unfinished || !self.merged.is_empty() || self.objects.is_some() {
            return LAYOUT_FORMAT;
        }
        let is_plain = |log: &LogCopy| log.missing.is_empty() && !log.outcomes.iter().any(Outcomes::has_unmarked);
        if !self.has_marks && self.logs.iter().all(is_plain) { FIRST_FORMAT } else { MARKS_FORMAT }
    }

    pub fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_string(self).expect("it has only text, numbers and lists") + "\n";
        format!("{MAGIC} {} {:08x}\n{json}", self.format(), crc32c(json.as_bytes())).into_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, NotAManifest> {
        let damaged = |why: &str| NotAManifest::Damaged(why.to_owned());
        let text = std::str::from_utf8(bytes).map_err(|_| damaged("it is not text"))?;
        let (first, json) = text.split_once('\n').unwrap_or_default();
        let mut words = first.split(' ');
        let format = words.next().filter(|word| *word == MAGIC).and_then(|_| words.next()?.parse().ok());
        match format {
            None => return Err(damaged("its first line is not that of a manifest")),
            Some(FIRST_FORMAT..=FORMAT) => {}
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

mod as_base64 {
    use super::MetadataPosition;
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

    pub fn serialize<S: Serializer>(position: &Option<MetadataPosition>, out: S) -> Result<S::Ok, S::Error> {
        position.as_ref().map(|position| BASE64_STANDARD.encode(position.to_bytes())).serialize(out)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Option<MetadataPosition>, D::Error> {
        let Some(text) = Option::<String>::deserialize(input)? else { return Ok(None) };
        let position = BASE64_STANDARD.decode(text).ok().and_then(|bytes| MetadataPosition::from_bytes(&bytes));
        position.map(Some).ok_or_else(|| de::Error::custom("its metadata position is invalid"))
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
        assert_eq!(Manifest::decode(b"chronik-backup 5\nanything"), Err(NotAManifest::Format(5)));
    }

    #[test]
    fn the_second_format_is_used_after_the_upgrade_or_for_missing_records() {
        let missing = vec![Missing { base: 0, end: 1, why: "lost".into() }];
        let with_gap = Manifest { logs: vec![LogCopy { missing, ..LogCopy::default() }], ..Manifest::default() };
        let upgraded = Manifest { has_marks: true, ..Manifest::default() };
        assert_eq!([Manifest::default(), with_gap, upgraded].map(|manifest| manifest.format()), [1, 2, 2]);
    }
}
