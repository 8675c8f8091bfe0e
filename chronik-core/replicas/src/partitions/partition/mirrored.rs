//! What a replica of a mirrored topic does ([`chronik_core::partition::mirrored`]).

use super::{AckReceiver, Partition};
use chronik_core::driver::AppendError;
use chronik_core::ids::Offset;
use chronik_core::partition::mirrored::{CopiedBatch, MirroredLog};
use chronik_core::wal::Refused;
use chronik_runtime::lock;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The batches that are ordered under one hold of the driver's lock, and then written together. A request may have thousands of
/// small ones, and readers must not wait for all of them.
const COPIES_AT_ONCE: usize = 256;

impl Partition {
    /// To be called before the replica gets the role of the same metadata.
    pub(crate) fn set_mirrored(&self, mirrored: Option<MirroredLog>) {
        *lock(&self.mirrored) = mirrored;
    }

    pub fn mirrored(&self) -> Option<MirroredLog> {
        *lock(&self.mirrored)
    }

    /// Lowers an offset up to which records are to be compacted, so that a return finds all that it needs. Call it
    /// after reading the ends of the log: the topic may be switched in between.
    pub(crate) fn sparing_way_back(&self, upto: Offset) -> Offset {
        self.mirrored().and_then(|log| log.kept_from).map_or(upto, |kept_from| upto.min(kept_from))
    }

    /// Appends and writes batches of the source. The receiver gets the result when all are committed. After an error, the first
    /// ones may be appended.
    pub fn append_copied(self: &Arc<Self>, mut rest: &[CopiedBatch]) -> Result<AckReceiver, AppendError> {
        let mut was_busy = false;
        loop {
            let ((sender, receiver), some) = (oneshot::channel(), &rest[..rest.len().min(COPIES_AT_ONCE)]);
            let (count, outcome) = self.change(|driver, now| driver.append_copied(some, sender, now));
            some[..count].iter().for_each(|copied| self.count_appended(copied.header()));
            self.write();
            rest = &rest[count..];
            match outcome {
                Ok(()) if rest.is_empty() => return Ok(receiver),
                Ok(()) => was_busy = false,
                // Too many bytes were queued, and the write has freed some.
                Err(AppendError::Log(Refused::Busy)) if count > 0 || !was_busy => was_busy = true,
                Err(why) => return Err(self.refusal(why)),
            }
        }
    }
}
