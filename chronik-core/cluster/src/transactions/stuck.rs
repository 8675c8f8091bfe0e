//! The transactions whose markers this node's coordinators keep failing to write.

use chronik_core::problems::findings::StuckMarker;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::ErrorCode;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Elections take less, and a former coordinator stops earlier.
const STUCK_AFTER: Duration = Duration::from_secs(10);
/// Longer than the time between two attempts.
const ENDED_AFTER: Duration = Duration::from_secs(7);
/// Further ones are not named.
const TRANSACTIONS_MAX: usize = 1_000;

struct Stuck {
    /// From the first attempt, which identifies the transaction, to the last failure.
    during: Range<Monotonic>,
    marker: StuckMarker,
    is_forced: bool,
}

#[derive(Default)]
pub struct StuckMarkers(Mutex<BTreeMap<Arc<str>, Stuck>>);

impl StuckMarkers {
    pub(super) fn record(&self, id: &Arc<str>, during: Range<Monotonic>, (topic, index): (&str, i32), code: ErrorCode) {
        if during.end < during.start + STUCK_AFTER {
            return;
        }
        let (mut all, is_fenced) = (lock(&self.0), code == ErrorCode::TRANSACTION_COORDINATOR_FENCED);
        let marker = StuckMarker {
            id: id.to_string(),
            partition: format!("{topic}-{index}"),
            error: code.to_string(),
            is_fenced,
        };
        if let Some(known) = all.get_mut(id).filter(|known| known.during.start == during.start) {
            known.during = during;
            if !known.marker.is_fenced || known.is_forced {
                known.marker = marker;
            }
            return;
        }
        all.retain(|_, stuck| during.end < stuck.during.end + ENDED_AFTER);
        if all.len() < TRANSACTIONS_MAX {
            tracing::warn!(transactional_id = &**id, topic, partition = index, %code, "a transaction cannot end, because its marker is not written: see `chronik cluster status`");
            all.insert(id.clone(), Stuck { during, marker, is_forced: false });
        }
    }

    /// The fenced ones come first.
    pub fn all(&self, now: Monotonic) -> Vec<StuckMarker> {
        let mut all = lock(&self.0);
        all.retain(|_, stuck| now < stuck.during.end + ENDED_AFTER);
        let lasting = all.values().filter(|stuck| !(stuck.is_forced && stuck.marker.is_fenced));
        let mut markers: Vec<_> = lasting.map(|stuck| stuck.marker.clone()).collect();
        markers.sort_by_key(|marker| !marker.is_fenced);
        markers
    }

    /// Lets the fenced markers of the present transaction have the highest epoch. Returns whether there are any.
    pub fn force(&self, id: &str, now: Monotonic) -> bool {
        let mut all = lock(&self.0);
        let stuck = all.get_mut(id).filter(|stuck| stuck.marker.is_fenced && now < stuck.during.end + ENDED_AFTER);
        stuck.map(|stuck| stuck.is_forced = true).is_some()
    }

    pub(super) fn is_forced(&self, id: &str, since: Monotonic) -> bool {
        lock(&self.0).get(id).is_some_and(|stuck| stuck.is_forced && stuck.during.start == since)
    }
}
