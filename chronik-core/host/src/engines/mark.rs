//! Which log of a replica has its records, if several engines keep one. Each log stores a [`Mark`] among its values.
//!
//! A handover writes the marks in this order. From step 2 until the new log serves, both logs hold every acknowledged record.
//!
//! | Step | Former log | New log |
//! |---|---|---|
//! | before | `serves N` | `copy` |
//! | 1 | `hands-over N` | |
//! | 2 | | `hands-over N+1` |
//! | 3 | | `serves N+1` |
//! | 4 | `copy` | |
//! | instead of 3, if the new log fails | `serves N+2` | |

use bytes::Bytes;
use chronik_core::pending::Pending;
use chronik_core::wal::{Cause, Wal, WalError};

const KEY: &str = "engine.mark";
/// The value that a copy has while it may have missed a compaction. [`super::paired_log`] sets it. It is no [`Mark`], so that
/// earlier releases can open the log.
pub(super) const INCOMPLETE: &str = "engine.incomplete";

/// Whether the log may have records, a checkpoint or a progress of compaction that do not fit each other.
pub(crate) async fn is_incomplete(log: &dyn Wal) -> Result<bool, WalError> {
    Ok(Pending::start(|done| log.meta_get(INCOMPLETE, done)).await?.is_some())
}

/// The role of a log among those of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    /// The log has never had a second one, or is a copy that was just created.
    None,
    /// The log may lack records.
    Copy,
    Serves(u64),
    /// The log has all records unless another one has a higher number.
    HandsOver(u64),
}

impl Mark {
    pub(super) async fn of(log: &dyn Wal) -> Result<Self, WalError> {
        let Some(value) = Pending::start(|done| log.meta_get(KEY, done)).await? else { return Ok(Self::None) };
        let text = String::from_utf8_lossy(&value);
        match text.split_once(' ').map(|(word, number)| (word, number.parse())) {
            None if text == "copy" => Ok(Self::Copy),
            Some(("serves", Ok(number))) => Ok(Self::Serves(number)),
            Some(("hands-over", Ok(number))) => Ok(Self::HandsOver(number)),
            _ => Err(WalError::Io(Cause::new(format!("the log's value {KEY} is {text:?}, which is not a mark")))),
        }
    }

    /// Durable on return.
    pub(super) async fn put(self, log: &dyn Wal) -> Result<(), WalError> {
        let text = match self {
            Self::None => None,
            Self::Copy => Some("copy".to_owned()),
            Self::Serves(number) => Some(format!("serves {number}")),
            Self::HandsOver(number) => Some(format!("hands-over {number}")),
        };
        Pending::start(|done| log.meta_put(vec![(KEY.to_owned(), text.map(Bytes::from))], done)).await
    }

    /// `None` for a copy.
    pub(super) fn number(self) -> Option<u64> {
        match self {
            Self::None => Some(0),
            Self::Copy => None,
            Self::Serves(number) | Self::HandsOver(number) => Some(number),
        }
    }
}

/// A log that could be opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub mark: Mark,
    pub is_empty: bool,
}

/// The index of the log that has the replica's records; `None` if none is known to have them. `all_known` is false if another
/// log may exist that could not be opened. Of logs with the same number, the first one is chosen.
pub(super) fn choose(logs: &[Candidate], all_known: bool) -> Option<usize> {
    let (index, best) = logs.iter().enumerate().rev().max_by_key(|(_, log)| log.mark.number())?;
    let has_records = match best.mark {
        Mark::Serves(_) => true,
        Mark::None => all_known || !best.is_empty,
        Mark::HandsOver(_) => all_known && logs.len() > 1,
        Mark::Copy => false,
    };
    has_records.then_some(index)
}

#[cfg(test)]
mod tests {
    use super::Mark::{Copy, HandsOver, Serves};
    use super::*;

    #[test]
    fn a_log_that_may_lack_records_is_never_chosen() {
        let chosen = |marks: &[Mark], all_known| {
            let logs: Vec<_> = marks.iter().map(|mark| Candidate { mark: *mark, is_empty: true }).collect();
            choose(&logs, all_known)
        };
        for (marks, of_both, if_second_is_lost, if_first_is_lost) in [
            ([Serves(1), Mark::None], 0, true, None),
            ([Serves(1), Copy], 0, true, Some(false)),
            ([HandsOver(1), Copy], 0, false, Some(false)),
            ([HandsOver(1), HandsOver(2)], 1, false, Some(false)),
            ([HandsOver(1), Serves(2)], 1, false, Some(true)),
            ([Copy, Serves(2)], 1, false, Some(true)),
            ([Serves(3), HandsOver(2)], 0, true, Some(false)),
        ] {
            assert_eq!(chosen(&marks, true), Some(of_both), "{marks:?}");
            for all_known in [true, false] {
                assert_eq!(chosen(&marks[..1], all_known).is_some(), if_second_is_lost, "{marks:?}");
                let second = if_first_is_lost.unwrap_or(all_known);
                assert_eq!(chosen(&marks[1..], all_known).is_some(), second, "{marks:?}");
            }
        }
        assert_eq!(chosen(&[Mark::None, Mark::None], true), Some(0));
        assert_eq!(choose(&[Candidate { mark: Mark::None, is_empty: false }], false), Some(0));
    }
}
