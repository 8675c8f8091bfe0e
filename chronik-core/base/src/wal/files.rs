//! The transfer of a sealed segment from one log to another log of the same engine, as a file.
//!
//! The format of the file belongs to the engine. The receiving engine checks every run, so the sender checks nothing.

use super::{Chunk, WalError};
use crate::ids::Offset;
use crate::pending::{Done, Started};
use std::ops::Range;

/// The offsets and the length of a sealed segment's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileInfo {
    pub base: Offset,
    pub end: Offset,
    pub bytes: u64,
}

/// The file of a sealed segment: see [`super::Segmented::sealed_file`].
pub trait SealedFile: Send {
    fn info(&self) -> FileInfo;

    /// Reads a range of the file that is not empty. The chunk has the offsets of the whole file. Returns an error if the segment
    /// was truncated, deleted or replaced; the log is intact then.
    fn read(&self, range: Range<u64>, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>>;
}

/// A file that is being received: see [`super::Segmented::receive_file`]. Dropping it deletes the file. All calls may block on the
/// device.
pub trait IncomingFile: Send {
    /// Stores the next bytes of the file. Calls `each_run` with the bytes of each run that is complete and valid now, in order.
    /// With the last bytes, returns [`WalError::Corrupt`] if the runs are not those of the [`FileInfo`].
    fn write(&mut self, bytes: &[u8], each_run: &mut dyn FnMut(&[u8])) -> Result<(), WalError>;

    /// Adds the complete file to the log as a sealed segment. The log must end at the file's base and be durable. The call counts
    /// as an append: the runs are written on return, and durable after the next sync.
    ///
    /// Atomic, also if it is interrupted. The log is unchanged after any error but [`WalError::Failed`].
    fn commit(self: Box<Self>) -> Result<(), WalError>;
}
