//! Who may append to a mirrored topic that clients cannot write to. Each change of the topic's state begins a leader epoch, so
//! the answer is the same for as long as a [`Leader`] exists.
//!
//! | State | Copies | New batches of clients | Markers of open transactions |
//! |---|---|---|---|
//! | following, switching | appended | refused | refused |
//! | stopped | refused | refused | refused |
//! | end of a return | refused | refused | appended |
//!
//! A retry of a stored batch is still acknowledged. So is a marker that ends nothing here, but it is not appended: it would take
//! an offset of the source, and its coordinator would repeat it for ever if it were refused.

use super::{Acks, Admitted, Leader, Refused, Stamped};
use crate::batch::Header;
use crate::ids::ProducerId;
use crate::partition::mirrored::{CopiedBatch, State};
use crate::partition::producers::Verdict;

impl<K> Leader<K> {
    /// See [`crate::driver::Part::Lead`].
    #[must_use]
    pub fn with_read_only(self, read_only: Option<State>) -> Self {
        Self { read_only, ..self }
    }

    pub fn accepts_copies(&self) -> bool {
        self.read_only.is_some_and(State::accepts_copies)
    }

    /// Like [`Leader::admit`], for a batch of the source, which must begin at the end of the log. Its sequence numbers and its
    /// transaction are not checked: compaction may have removed the batches before it.
    pub fn admit_copied(&self, copied: &CopiedBatch) -> Result<Stamped, Refused> {
        if !self.accepts_copies() {
            return Err(Refused::NoCopies);
        }
        if copied.header().base_offset != self.log_end {
            return Err(Refused::Misplaced { log_end: self.log_end });
        }
        self.check_in_sync(Acks::All)?;
        Ok(self.stamp(copied.batch().clone()))
    }

    /// Refuses a client's batch, unless it is stored already.
    #[cold]
    pub(super) fn check_is_retry(&self, header: &Header, state: State) -> Result<(), Refused> {
        match self.producers.check_sequence(header) {
            Ok(Verdict::Duplicate(_) | Verdict::Forgotten { .. }) => Ok(()),
            Ok(Verdict::New) | Err(_) => Err(Refused::ReadOnly(state)),
        }
    }

    /// Whether markers of this cluster may take offsets.
    pub(super) fn ends_transactions(&self) -> bool {
        matches!(self.read_only, None | Some(State::EndingReturn))
    }

    /// What happens to a marker instead of its append, if anything.
    pub(super) fn instead_of_marker(&self, producer: ProducerId) -> Result<Option<Admitted>, Refused> {
        if self.read_only.is_none() {
            return Ok(None);
        }
        if !self.producers.transactions().open().any(|(_, open)| open == producer) {
            // The marker that has ended its transaction may not be committed yet.
            return Ok(Some(Admitted::Forgotten { before: self.log_end }));
        }
        if self.ends_transactions() { Ok(None) } else { Err(Refused::CopiedTransaction) }
    }
}

#[cfg(test)]
mod tests;
