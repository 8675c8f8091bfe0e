//! *Quarantined logs*: logs that were taken out of use, but may have the last copy of records. They are never replaced,
//! and are not served unless they are put back.

use super::EngineError;
use crate::ids::{LeaderEpoch, LogId, Offset};
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

/// Earlier releases know no other suffix of such folders.
const SUFFIX: &str = ".damaged";

/// The name of the folder of a quarantined log: `ID.damaged`, `ID.1.damaged`, and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    pub log: LogId,
    pub number: u32,
}

impl Name {
    /// `None` for any name that [`Self`] does not display.
    pub fn parse(folder: &str) -> Option<Self> {
        let stem = folder.strip_suffix(SUFFIX)?;
        let (log, number) = stem.split_once('.').unwrap_or((stem, "0"));
        let (topic, partition) = log.split_once('-')?;
        let log = LogId { topic: topic.parse().ok()?, partition: partition.parse().ok()? };
        Some(Self { log, number: number.parse().ok()? }).filter(|name| name.to_string() == folder)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            0 => write!(out, "{}{SUFFIX}", self.log),
            number => write!(out, "{}.{number}{SUFFIX}", self.log),
        }
    }
}

/// What the files of a quarantined log show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub bytes: u64,
    /// Up to the end of the last run that can be found.
    pub offsets: Range<Offset>,
    /// Of that run.
    pub last_epoch: Option<LeaderEpoch>,
    /// Other bytes follow that run, so the log may have had later offsets.
    pub has_unknown_end: bool,
    /// The values of the log. Empty if they are damaged.
    pub values: BTreeMap<String, Bytes>,
}

/// Where a read has ended. The default is the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    pub segment: Offset,
    pub position: u64,
}

/// The result of one read. It is empty after the last run.
#[derive(Clone, Debug, Default)]
pub struct Portion {
    /// The end of the damage at the offset that was asked for.
    pub damaged_to: Option<Offset>,
    /// The bytes of the intact runs that follow.
    pub runs: Vec<u8>,
    pub next: Cursor,
}

/// The quarantined logs in an engine. Only the methods that add one need free space.
#[async_trait]
pub trait QuarantineStore: Send + Sync {
    /// Like [`super::WalEngine::set_aside`], but logs that were quarantined earlier stay.
    async fn add(&self, id: LogId) -> Result<Name, EngineError>;

    /// Undoes [`Self::add`]. Fails if the engine has a log with that id.
    async fn put_back(&self, name: Name) -> Result<(), EngineError>;

    /// Like [`super::WalEngine::salvage`] with `truncates`. A copy of the segment that loses bytes is quarantined
    /// first.
    async fn cut_end(&self, id: LogId, offset: Offset) -> Result<bool, EngineError>;

    /// In order. An operator may delete quarantined logs at any time.
    async fn names(&self) -> Result<Vec<Name>, EngineError>;

    async fn summary(&self, name: Name) -> Result<Summary, EngineError>;

    /// Reads about 1 MiB. `cursor` is that of a read which has ended at or before this offset.
    async fn read(&self, name: Name, from: Offset, cursor: Cursor) -> Result<Portion, EngineError>;

    async fn discard(&self, name: Name) -> Result<(), EngineError>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_that_are_displayed_are_parsed() {
        let log = LogId { partition: 3, ..LogId::default() };
        assert_eq!(Name::parse(&format!("{log}.damaged")), Some(Name { log, number: 0 }));
        assert_eq!(Name::parse(&format!("{log}.12.damaged")), Some(Name { log, number: 12 }));
        for suffix in ["", ".0.damaged", ".01.damaged", ".old.damaged", ".1.deleted"] {
            assert_eq!(Name::parse(&format!("{log}{suffix}")), None, "{suffix}");
        }
    }
}
