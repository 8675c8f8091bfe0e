//! Compares logs with their expected state run by run, through every call that reads.

use crate::snapshot::{Expected, ExpectedLog, KEYS};
use chronik_base::ids::Offset;
use chronik_base::wal::{ReadRange, WalEngine};
use chronik_conformance::wal::expect::{Shown, chunk_is, holds, ok, same, same_bytes};
use chronik_conformance::wal::{Log, Model, everything, id};
use futures::executor::block_on;

/// Compares all logs of an engine.
pub(crate) fn store(engine: &dyn WalEngine, expected: &Expected) {
    let logs = expected.logs.keys().map(|number| id(*number)).collect();
    same(ok(block_on(engine.list()), "engine_list"), logs, "engine_list");
    expected.logs.keys().for_each(|number| one_log(engine, expected, *number));
}

/// Compares one log of an engine, and its values.
pub(crate) fn one_log(engine: &dyn WalEngine, expected: &Expected, number: u8) {
    let ExpectedLog { model, values, .. } = &expected.logs[&number];
    let name = id(number).shown();
    block_on(async {
        let opened = Log::open(engine, number).await;
        log(&opened, model, &name).await;
        // Without a limit, a read also shows runs that were removed.
        let all = everything(Offset(model.start));
        let expected = model.live().flat_map(|run| run.bytes.clone()).collect();
        same_bytes(&opened.read(all).await.bytes, &expected, format_args!("{} of {name}", all.shown()));
        for (key, value) in KEYS.iter().zip(values) {
            same(&opened.get(key).await, value, format_args!("meta_get({key:?}) of {name}"));
        }
    });
}

fn state(log: &Log, model: &Model, name: &str) {
    let state = log.state();
    same(state.start.0, model.start, format_args!("ck_state.start of {name}"));
    same(state.end.0, model.end, format_args!("ck_state.end of {name}"));
    same(state.last_epoch.0, model.last_epoch(), format_args!("ck_state.last_epoch of {name}"));
    let greatest = model.live().map(|run| run.max_timestamp.0).max().unwrap_or(-1);
    same(state.max_timestamp.0, greatest, format_args!("ck_state.max_timestamp of {name}"));
}

/// Compares one log. Its runs must not be empty.
pub(crate) async fn log(log: &Log, model: &Model, name: &str) {
    state(log, model, name);
    let mut previous_end = Offset(model.start);
    for (number, run) in model.live().enumerate() {
        // In turns from the gap before the run, and from its last offset.
        let from = if number % 2 == 0 { previous_end } else { run.next_offset + -1 };
        let range = ReadRange { from, upto: run.next_offset, max_bytes: 1, min_one: true };
        let read = format!("{} of {name}", range.shown());
        let chunk = ok(log.try_read(range).await, &read);
        same_bytes(&chunk.bytes, &run.bytes, &read);
        chunk_is(&chunk, run.base.0..run.next_offset.0, run.bytes.len(), &read);
        previous_end = run.next_offset;

        let time = run.max_timestamp.0 + number as i64 % 2;
        let first = model.live().find(|run| run.max_timestamp.0 >= time).map(|run| run.base);
        same(log.offset_for_timestamp(time).await, first, format_args!("offset_for_timestamp(time={time}) of {name}"));
    }
    segments(log, model, name);
}

/// Retention deletes by the offsets and timestamps of segments, so they must cover the runs.
fn segments(log: &Log, model: &Model, name: &str) {
    let Some(segmented) = log.segmented() else { return };
    let segments = segmented.segments();
    same(
        segments.last().map(|last| last.end.0),
        Some(model.end),
        format_args!("the end of the last segment of {name}"),
    );
    let do_follow = segments.windows(2).all(|pair| pair[0].end <= pair[1].base);
    holds(
        do_follow,
        &segments,
        "that each begins at or after the end of the one before",
        format_args!("the segments of {name}"),
    );
    for run in model.live() {
        let base = run.base.max(Offset(model.start));
        let segment = segments.iter().find(|segment| segment.end > base);
        let covers = segment.is_some_and(|segment| {
            segment.base <= base && run.next_offset <= segment.end && run.max_timestamp <= segment.max_timestamp
        });
        let expected = format!("one that covers {base} to {} and the time {}", run.next_offset, run.max_timestamp);
        holds(covers, segment, expected, format_args!("the segment of a run of {name}"));
    }
}

/// Removes the runs one by one. Only this shows the epoch that is stored with each of them.
pub(crate) async fn epochs(log: &Log, mut model: Model, name: &str) {
    while let Some(last) = model.live().last() {
        let at = last.base.0.max(model.start);
        ok(log.truncate_suffix(at).await, format_args!("truncate_suffix(offset={at})"));
        model.truncate_suffix(at);
        state(log, &model, name);
    }
}
