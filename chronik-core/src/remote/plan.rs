//! Decides which records are uploaded, and which have expired.

use super::manifest::Entry;
use crate::ids::Offset;
use crate::partition::retention::{Retention, drop_old};
use crate::time::Timestamp;
use crate::wal::SegmentInfo;

/// The parts of the local segments from `floor` on. The size of a part is estimated from its offsets.
pub fn only_local(mut segments: Vec<SegmentInfo>, floor: Offset) -> Vec<SegmentInfo> {
    segments.retain(|segment| segment.end > floor.max(segment.base));
    if let Some(first) = segments.first_mut().filter(|first| first.base < floor) {
        let (part, whole) = (u128::from(first.end.since(floor)), u128::from(first.end.since(first.base)));
        (first.base, first.bytes) = (floor, (u128::from(first.bytes) * part / whole) as u64);
    }
    segments
}

/// Those of [`only_local`] that are uploaded now. A segment is due when it is as old as `lag` says, or when that many bytes
/// follow it. As in Kafka, a timestamp in the future does not delay it.
pub fn due<'a>(local: &'a [SegmentInfo], last_stable: Offset, lag: &Retention, now: Timestamp) -> &'a [SegmentInfo] {
    let mut following: u64 = local.iter().map(|segment| segment.bytes).sum();
    let is_due = |segment: &&SegmentInfo| {
        following -= segment.bytes;
        let age = now.0.saturating_sub(segment.max_timestamp.0);
        let has_waited = lag.age_ms_max.is_some_and(|ms| !(0..ms).contains(&age))
            || lag.bytes_max.is_some_and(|bytes| following >= bytes);
        segment.sealed && segment.end <= last_stable && has_waited
    };
    &local[..local.iter().take_while(is_due).count()]
}

/// The offset below which the records of a partition exceed these limits. Its size is that of the committed objects and of
/// [`only_local`], so no record counts twice.
pub fn expired_below<'a>(
    remote: impl IntoIterator<Item = &'a Entry>,
    local: &[SegmentInfo],
    high_watermark: Offset,
    retention: &Retention,
    now: Timestamp,
) -> Offset {
    let as_segment = |&Entry { base, end, bytes, aged_from, .. }: &Entry| SegmentInfo {
        base,
        end,
        bytes,
        max_timestamp: aged_from,
        sealed: true,
    };
    let all: Vec<_> = remote.into_iter().map(as_segment).chain(local.iter().copied()).collect();
    drop_old(&all, high_watermark, retention, now).map_or(Offset::ZERO, |trim| trim.start)
}
