//! Stores the [`CopyRole`] of a log among its values.

use bytes::Bytes;
use chronik_core::copies::role::CopyRole;
use chronik_core::pending::Pending;
use chronik_core::wal::{Cause, Wal, WalError};

const KEY: &str = "engine.mark";
/// The value that a copy has while it may have missed a compaction. [`super::paired_log`] sets it. It is no [`CopyRole`], so that
/// earlier releases can open the log.
pub(super) const INCOMPLETE: &str = "engine.incomplete";

/// Whether the log may have records, a checkpoint or a progress of compaction that do not fit each other.
pub async fn is_incomplete(log: &dyn Wal) -> Result<bool, WalError> {
    Ok(Pending::start(|done| log.meta_get(INCOMPLETE, done)).await?.is_some())
}

pub(super) async fn read(log: &dyn Wal) -> Result<CopyRole, WalError> {
    let Some(value) = Pending::start(|done| log.meta_get(KEY, done)).await? else { return Ok(CopyRole::None) };
    let text = String::from_utf8_lossy(&value);
    match text.split_once(' ').map(|(word, number)| (word, number.parse())) {
        None if text == "copy" => Ok(CopyRole::Copy),
        Some(("serves", Ok(number))) => Ok(CopyRole::Serves(number)),
        Some(("hands-over", Ok(number))) => Ok(CopyRole::HandsOver(number)),
        _ => Err(WalError::Io(Cause::new(format!("the log's value {KEY} is {text:?}, which is not a copy role")))),
    }
}

/// Durable on return.
pub(super) async fn put(role: CopyRole, log: &dyn Wal) -> Result<(), WalError> {
    let text = match role {
        CopyRole::None => None,
        CopyRole::Copy => Some("copy".to_owned()),
        CopyRole::Serves(number) => Some(format!("serves {number}")),
        CopyRole::HandsOver(number) => Some(format!("hands-over {number}")),
    };
    Pending::start(|done| log.meta_put(vec![(KEY.to_owned(), text.map(Bytes::from))], done)).await
}
