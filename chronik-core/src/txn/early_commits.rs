//! Commits that arrive before the records of their transaction.
//!
//! Java's producer checks for unsent records before it takes the next request from its queue. If the application adds records
//! and commits in between, the commit is sent first. With transactions V2 no transaction is open then, and INVALID_TXN_STATE would
//! end the producer. After CONCURRENT_TRANSACTIONS it sends the records, and commits again.
//!
//! Such a commit is not held: the producer sends nothing while it waits for the answer.

use super::transitions::{Identity, TransactionError};
use crate::time::Monotonic;
use std::time::Duration;

/// How long a commit without an open transaction is answered as concurrent. A client that has no records then gets the final
/// error, long before its own time limit.
pub const EARLY_COMMIT_MAX: Duration = Duration::from_secs(5);

/// The first early commit of a transactional id's latest producer epoch. It is not stored.
#[derive(Debug, Default)]
pub(super) struct EarlyCommit(Option<(Identity, Monotonic)>);

impl EarlyCommit {
    /// The error for a commit of this producer, which has no open transaction.
    pub fn refuse(&mut self, producer: Identity, now: Monotonic) -> TransactionError {
        self.0.take_if(|(earlier, _)| *earlier != producer);
        let (_, first) = *self.0.get_or_insert((producer, now));
        if now < first + EARLY_COMMIT_MAX { TransactionError::Concurrent } else { TransactionError::InvalidState }
    }
}
