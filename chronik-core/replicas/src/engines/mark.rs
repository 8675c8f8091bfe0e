//! Stores the [`Mark`] of a log among its values.

use bytes::Bytes;
use chronik_core::copies::mark::Mark;
use chronik_core::pending::Pending;
use chronik_core::wal::{Cause, Wal, WalError};

const KEY: &str = "engine.mark";
/// The value that a copy has while it may have missed a compaction. [`super::paired_log`] sets it. It is no [`Mark`], so that
/// earlier releases can open the log.
pub(super) const INCOMPLETE: &str = "engine.incomplete";

/// Whether the log may have records, a checkpoint or a progress of compaction that do not fit each other.
pub async fn is_incomplete(log: &dyn Wal) -> Result<bool, WalError> {
    Ok(Pending::start(|done| log.meta_get(INCOMPLETE, done)).await?.is_some())
}

pub(super) async fn read(log: &dyn Wal) -> Result<Mark, WalError> {
    let Some(value) = Pending::start(|done| log.meta_get(KEY, done)).await? else { return Ok(Mark::None) };
    let text = String::from_utf8_lossy(&value);
    match text.split_once(' ').map(|(word, number)| (word, number.parse())) {
        None if text == "copy" => Ok(Mark::Copy),
        Some(("serves", Ok(number))) => Ok(Mark::Serves(number)),
        Some(("hands-over", Ok(number))) => Ok(Mark::HandsOver(number)),
        _ => Err(WalError::Io(Cause::new(format!("the log's value {KEY} is {text:?}, which is not a copy role")))),
    }
}

/// Durable on return.
pub(super) async fn put(mark: Mark, log: &dyn Wal) -> Result<(), WalError> {
    let text = match mark {
        Mark::None => None,
        Mark::Copy => Some("copy".to_owned()),
        Mark::Serves(number) => Some(format!("serves {number}")),
        Mark::HandsOver(number) => Some(format!("hands-over {number}")),
    };
    Pending::start(|done| log.meta_put(vec![(KEY.to_owned(), text.map(Bytes::from))], done)).await
}
