//! How long failed writes to the metadata log are retried.
//!
//! If the disk is full, the broker retries without a limit and serves all requests that need no metadata change. If the
//! device keeps failing for another reason, the process exits after [`GIVE_UP_AFTER`]. In a cluster, other nodes take over
//! earlier ([`Unwritable`]).

use chronik_core::time::{Backoff, Monotonic};
use chronik_core::wal::{EngineError, WalError};
use chronik_runtime::Runtime;
use std::time::Duration;

/// The pauses between attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// A device counts as broken after this time.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// After this time other nodes take over. A shorter outage is not worth a change of leaders.
pub const HAND_OVER_AFTER: Duration = Duration::from_secs(3);

/// Why a node has not been able to write its metadata log for [`HAND_OVER_AFTER`]. It applies no further changes, so as a leader
/// it cannot change an in-sync set, and as the controller it cannot complete a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unwritable {
    /// The node reports that as a demotion reason. It keeps the partitions that no other node can lead, so that they
    /// can be read.
    Full,
    /// The node sends no heartbeats, so that the controller fences it.
    Failing,
}

/// A period in which the log cannot be written.
pub struct Outage {
    runtime: Runtime,
    failing_since: Option<Monotonic>,
    backoff: Backoff,
}

impl Outage {
    pub fn new(runtime: &Runtime) -> Self {
        Self { runtime: runtime.clone(), failing_since: None, backoff: BACKOFF }
    }

    /// Waits before the next attempt after a failed one. Returns `false` if the caller must stop retrying.
    pub async fn wait(&mut self, is_full: bool) -> bool {
        let now = self.runtime.monotonic();
        if is_full {
            self.failing_since = None;
        } else if *self.failing_since.get_or_insert(now) + GIVE_UP_AFTER <= now {
            return false;
        }
        self.runtime.sleep(self.backoff.pause()).await;
        true
    }
}

/// Whether a retry may succeed: `Some(true)` if the disk is full, `Some(false)` after another transient error, `None`
/// if the error is permanent.
pub fn is_wal_error_retriable(why: &WalError) -> Option<bool> {
    match why {
        WalError::Full => Some(true),
        WalError::Failed(_) | WalError::Io(_) | WalError::Closed => Some(false),
        WalError::Corrupt { .. } | WalError::OutOfRange { .. } => None,
    }
}

/// Like [`is_wal_error_retriable`], for errors of the engine.
pub fn is_engine_error_retriable(why: &EngineError) -> Option<bool> {
    match why {
        EngineError::Full => Some(true),
        EngineError::Io { .. } => Some(false),
        _ => None,
    }
}
