//! Notices a consumer that does not go to the follower that the leader names.
//!
//! aiokafka and kafka-python ask the leader again and again if their metadata lacks that node, as after its restart. So does a
//! client that cannot reach it. Such a connection gets its records from the leader for a while.

use chronik_core::ids::{LogId, Offset};
use chronik_core::time::Monotonic;
use std::time::Duration;

/// So many redirects for one partition within [`WINDOW`] are more than a client needs to refresh its metadata.
const REDIRECTS_MAX: u32 = 10;
/// It begins again with each attempt that leaves the same records unread, so it also fits a client that pauses for seconds.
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
        unread: Option<Offset>,
        count: u32,
        until: Monotonic,
    },
    Paused {
        until: Monotonic,
    },
}

impl Redirects {
    /// Counts a redirect. Returns `false` if the leader should serve the fetch instead.
    ///
    /// `unread` is the offset of the fetch, if that is below the high watermark.
    pub(crate) fn permit(&mut self, redirected: LogId, unread: Option<Offset>, now: Monotonic) -> bool {
        match self {
            Self::Paused { until } if now < *until => return false,
            Self::Counting { log, unread: unread_before, count, until } if now < *until => {
                if *log == redirected {
                    *count += 1;
                    if unread.is_some() && unread == *unread_before {
                        *until = now + WINDOW;
                    }
                    *unread_before = unread;
                } else if unread.is_some() && unread_before.is_none() {
                    // An idle partition does not show whether the consumer makes progress.
                    *log = redirected;
                    *unread_before = unread;
                }
                if *count == REDIRECTS_MAX {
                    *self = Self::Paused { until: now + PAUSE };
                }
            }
            _ => *self = Self::Counting { log: redirected, unread, count: 1, until: now + WINDOW },
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::TopicId;

    /// The first of 20 fetches that the leader serves. They are 5 s apart, and begin with an idle partition.
    fn first_served(unread: impl Fn(u32) -> Option<Offset>) -> Option<u32> {
        let log = |partition| LogId { topic: TopicId([1; 16]), partition };
        let mut redirects = Redirects::default();
        (0..20).find(|fetch| {
            let now = Monotonic::default() + Duration::from_secs(5) * *fetch;
            redirects.permit(log(0), None, now);
            !redirects.permit(log(1), unread(*fetch), now)
        })
    }

    #[test]
    fn a_slow_consumer_is_served_only_if_it_leaves_records_unread() {
        assert_eq!(first_served(|_| Some(Offset(7))), Some(REDIRECTS_MAX));
        assert_eq!(first_served(|fetch| Some(Offset(fetch.into()))), None);
        assert_eq!(first_served(|_| None), None);
    }
}
