//! Notices a consumer that does not go to the follower that the leader names.
//!
//! aiokafka and kafka-python ask the leader again and again if their metadata lacks that node, as after its restart. So does a
//! client that cannot reach it. Such a connection gets its records from the leader for a while.

use chronik_core::ids::LogId;
use chronik_core::time::Monotonic;
use std::time::Duration;

/// So many redirects for one partition within [`WINDOW`] are more than a client needs to refresh its metadata.
const REDIRECTS_MAX: u32 = 10;
/// Long enough for a client that pauses for a second between its attempts.
const WINDOW: Duration = Duration::from_secs(15);
/// The time until the leader names a follower again.
const PAUSE: Duration = Duration::from_secs(60);

/// The redirects of one connection. It counts those of one partition in each window, so its size is fixed.
#[derive(Debug, Default)]
pub(crate) enum Redirects {
    #[default]
    None,
    Counting {
        log: LogId,
        count: u32,
        until: Monotonic,
    },
    Paused {
        until: Monotonic,
    },
}

impl Redirects {
    /// Counts a redirect. Returns `false` if the leader should serve the fetch instead.
    pub(crate) fn permit(&mut self, redirected: LogId, now: Monotonic) -> bool {
        match self {
            Self::Paused { until } if now < *until => return false,
            Self::Counting { log, count, until } if now < *until => {
                *count += u32::from(*log == redirected);
                if *count == REDIRECTS_MAX {
                    *self = Self::Paused { until: now + PAUSE };
                }
            }
            _ => *self = Self::Counting { log: redirected, count: 1, until: now + WINDOW },
        }
        true
    }
}
