//! The metrics of mirrored topics. They come from the metadata, so all nodes report the same values.

use super::{Families, Series, worst};
use chronik_wire::status::MirrorStatus;
use std::fmt;

/// The maximum number of topics with their own series.
const TOPICS_MAX: usize = 5_000;

pub(super) fn encode(mirrors: &[MirrorStatus], out: &mut Families<'_>) -> fmt::Result {
    let (shown, omitted) = worst(mirrors, TOPICS_MAX, |it| {
        let seconds = it.lag_seconds.max(it.silent_seconds).max(it.paused_seconds);
        (it.state == "stopped", it.written_at_source, it.groups_on_both_sides.len(), seconds, it.lag)
    });
    let mirrors = || shown.iter().copied();
    let states = mirrors().map(|it| ([("topic", &*it.topic), ("state", &*it.state)], 1));
    out.gauges("chronik_mirror_state", "1 for the state of a mirrored topic", states)?;
    let gauges: [Series<MirrorStatus, Option<u64>>; 6] = [
        ("chronik_mirror_lag", "Offsets of the source that were not copied at the last report", |it| it.lag),
        ("chronik_mirror_lag_seconds", "How long the copy had lacked records then", |it| Some(it.lag_seconds)),
        ("chronik_mirror_silent_seconds", "How long a following topic has had no report", |it| Some(it.silent_seconds)),
        ("chronik_mirror_paused_seconds", "How long a switch or return has paused all writes", |it| {
            Some(it.paused_seconds)
        }),
        ("chronik_mirror_written_at_source", "Offsets that the source has got after the switch", |it| {
            Some(it.written_at_source)
        }),
        ("chronik_mirror_groups_on_both_sides", "Groups with members here and at the source", |it| {
            Some(it.groups_on_both_sides.len() as u64)
        }),
    ];
    for (name, help, value) in gauges {
        out.gauges(name, help, mirrors().filter_map(|it| Some(([("topic", &*it.topic)], value(it)?))))?;
    }
    out.gauge("chronik_mirror_topics_omitted", "Mirrored topics too many to be shown one by one", omitted)
}
