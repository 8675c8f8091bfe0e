//! Newtypes for identifiers and counters, so that, for example, an offset cannot be passed as an epoch.

use std::fmt;

/// A record's offset in its partition. In names that end in `end`, the offset of the next record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset(pub i64);

impl Offset {
    /// The first offset of a new log.
    pub const ZERO: Offset = Offset(0);

    /// The number of offsets from `earlier` up to this one; zero if `earlier` is greater.
    pub fn since(self, earlier: Offset) -> u64 {
        u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0)
    }
}

impl std::ops::Add<i64> for Offset {
    type Output = Offset;
    /// Saturates: offsets are received from clients, and the sum of two valid offsets may overflow.
    fn add(self, records: i64) -> Offset {
        Offset(self.0.saturating_add(records))
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The leader epoch (KIP-101), which increases with every new leader of a partition and starts at zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderEpoch(pub i32);

impl fmt::Display for LeaderEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A broker's id, unique in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub i32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A topic's id (KIP-516). A topic that is deleted and created again with the same name gets a new id.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicId(pub [u8; 16]);

impl TopicId {
    /// Means "no topic"; never assigned.
    pub const NONE: TopicId = TopicId([0; 16]);
    /// The metadata log's topic id, the same that Kafka reserves for it.
    pub const METADATA: TopicId = TopicId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
}

impl fmt::Display for TopicId {
    /// Lower-case hexadecimal, 32 digits. Unlike base64, this is a valid file name on all file systems.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

/// The text is not a topic id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a topic id is 32 hexadecimal digits")]
pub struct NotATopicId;

impl std::str::FromStr for TopicId {
    type Err = NotATopicId;
    fn from_str(text: &str) -> Result<Self, NotATopicId> {
        let mut id = [0u8; 16];
        if text.len() != 32 || !text.is_ascii() {
            return Err(NotATopicId);
        }
        for (byte, digits) in id.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
            let digits = std::str::from_utf8(digits).map_err(|_| NotATopicId)?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| NotATopicId)?;
        }
        Ok(TopicId(id))
    }
}

/// Identifies a log on a node: a partition of a topic, by topic id and not by name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    pub topic: TopicId,
    pub partition: i32,
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The id of an idempotent or transactional producer (KIP-98). The cluster assigns each id only once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerId(pub i64);

impl ProducerId {
    /// Marks batches of producers that are not idempotent.
    pub const NONE: ProducerId = ProducerId(-1);
}

impl fmt::Display for ProducerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_ids_parse_from_their_text_and_reject_other_text() {
        let id = TopicId(*b"0123456789abcdef");
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!("xyz".parse::<TopicId>(), Err(NotATopicId));
        assert_eq!("é".repeat(16).parse::<TopicId>(), Err(NotATopicId));
    }
}
