//! Rules G: replacing segments, for engines that support it.

use super::declare_rules;
use super::driver::{Log, id, run_of};
use super::expect::{Shown, at_least, begins, below, fails, ok, same, same_bytes, same_state, wrong};
use super::model::{Model, Rng};
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::payload::Payload;
use chronik_base::wal::{LogState, ReadRange, Run, SegmentInfo, Survives, WalEngine, WalError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Appends runs of one record each and makes them durable. Returns them with the log's segments.
async fn filled(log: &Log, count: i64) -> (Vec<Run>, Vec<SegmentInfo>) {
    let run = |base: i64| run_of(base, 1, (base / 40) as i32, 1000 + base, 200);
    let runs: Vec<_> = (0..count).map(run).collect();
    for run in &runs {
        log.append(run.clone()).await;
    }
    log.sync().await;
    let segments = log.segmented().map(|segmented| segmented.segments()).unwrap_or_default();
    at_least(segments.len(), 5, format_args!("the number of segments of 4 KiB for {count} runs of 200 bytes"));
    (runs, segments)
}

/// Replaces the segments from `first` to `last` by the runs of the range that `stays` accepts.
fn replace(log: &Log, runs: &[Run], segments: &[SegmentInfo], stays: impl Fn(&Run) -> bool) -> Result<(), WalError> {
    let (Some(first), Some(last)) = (segments.first(), segments.last()) else { return Ok(()) };
    let Some(segmented) = log.segmented() else { return Ok(()) };
    let mut replacement = segmented.replace(first.base..last.end)?;
    let inside = runs.iter().filter(|run| first.base <= run.base && run.next_offset <= last.end);
    inside.filter(|run| stays(run)).cloned().try_for_each(|run| replacement.append(run))?;
    replacement.commit()
}

fn bytes_of<'a>(runs: impl IntoIterator<Item = &'a Run>) -> Payload {
    runs.into_iter().flat_map(|run| run.bytes.clone()).collect()
}

/// What happens to a log while its segments 1 to 3 are being replaced.
#[derive(Clone, Copy)]
enum Change {
    EndMovesInside,
    /// The log has the same offsets and segments afterwards, with other bytes.
    AppendedAgain,
    FirstIsDeleted,
    Reset,
    Close,
    Delete,
    StartMovesInside,
    TruncatedAround,
    Appends,
}

/// What the contract allows `replace_commit` to do.
#[derive(Clone, Copy)]
enum Commit {
    Fails,
    MayFail,
    Succeeds,
}

const CHANGES: [(Change, Commit); 9] = [
    (Change::EndMovesInside, Commit::Fails),
    (Change::AppendedAgain, Commit::Fails),
    (Change::FirstIsDeleted, Commit::Fails),
    (Change::Reset, Commit::Fails),
    (Change::Close, Commit::Fails),
    (Change::Delete, Commit::Fails),
    (Change::StartMovesInside, Commit::MayFail),
    (Change::TruncatedAround, Commit::MayFail),
    (Change::Appends, Commit::Succeeds),
];

impl Change {
    fn in_words(self) -> &'static str {
        match self {
            Change::EndMovesInside => "truncate_suffix inside its last segment",
            Change::AppendedAgain => "truncate_suffix inside its last segment, and new runs with the same offsets",
            Change::FirstIsDeleted => "truncate_prefix has deleted its first segment",
            Change::Reset => "reset",
            Change::Close => "log_close",
            Change::Delete => "log_delete",
            Change::StartMovesInside => "truncate_prefix inside its first segment",
            Change::TruncatedAround => "truncations before and after its segments",
            Change::Appends => "appends",
        }
    }

    /// Changes the log and its model.
    async fn make(self, engine: &dyn WalEngine, number: u8, log: &Log, segments: &[SegmentInfo], model: &mut Model) {
        let first = segments[1];
        let last = segments[3];
        let mut start = model.start;
        let mut end = model.end;
        let mut appended = Vec::new();
        match self {
            Change::EndMovesInside => end = last.base.0 + 1,
            Change::AppendedAgain => {
                end = last.base.0 + 1;
                let other = |run: &Run| Run { bytes: run_of(run.base.0, 1, 9, 0, 200).bytes, ..run.clone() };
                appended = model.runs[end as usize..].iter().map(other).collect();
            }
            Change::FirstIsDeleted => start = segments[2].base.0,
            Change::Reset => {
                ok(log.reset(first.base.0).await, "reset");
                return model.reset(first.base.0);
            }
            Change::Close => return ok(log.close().await, "log_close"),
            Change::Delete => return ok(engine.delete(id(number)).await, "log_delete"),
            Change::StartMovesInside => start = first.base.0 + 3,
            Change::TruncatedAround => {
                start = first.base.0;
                end = last.end.0;
            }
            Change::Appends => appended = (100..140).map(|base| run_of(base, 1, 2, base, 200)).collect(),
        }
        if start > model.start {
            ok(log.truncate_prefix(start).await, "truncate_prefix");
            model.truncate_prefix(start);
        }
        if end < model.end {
            ok(log.truncate_suffix(end).await, "truncate_suffix");
            model.truncate_suffix(end);
        }
        for run in appended {
            log.append(run.clone()).await;
            model.append(run);
        }
        log.sync().await;
    }
}

/// The offsets and epochs of runs.
fn in_words(runs: &[Run]) -> String {
    let shown: Vec<_> =
        runs.iter().map(|run| format!("{}..{} of epoch {}", run.base, run.next_offset, run.epoch)).collect();
    format!("the runs [{}]", shown.join(", "))
}

declare_rules! {
    g01_replace: "new runs take the place of sealed segments; all other runs and offsets stay", |store| {
        let (engine, mut log) = Log::fresh(store).await;
        if !engine.replaces_segments() {
            return;
        }
        let (runs, segments) = filled(&log, 100).await;
        let (before, replaced) = (log.state(), &segments[1..4]);
        let end = replaced[2].end;
        let stays = |run: &Run| run.base < replaced[0].base || run.base >= end || run.base.0 % 3 == 0 || run.next_offset == end;
        ok(replace(&log, &runs, replaced, stays), "the replacement of sealed and durable segments");
        let left: Vec<_> = runs.iter().filter(|run| stays(run)).cloned().collect();
        for is_reopened in [false, true] {
            let state = log.state();
            same_state(state, LogState { bytes: state.bytes, ..before }, "after replace_commit");
            below(state.bytes, before.bytes, "ck_state.bytes after replace_commit");
            for from in 0..100 {
                let next = left.partition_point(|run| run.next_offset <= Offset(from));
                let range = ReadRange { from: Offset(from), upto: state.end, max_bytes: 1000, min_one: true };
                let chunk = log.read(range).await;
                same(chunk.base, left[next].base, format_args!("ck_result.offset of {}", range.shown()));
                begins(&chunk.bytes, &bytes_of(&left[next..]), range.shown());
                let found = log.offset_for_timestamp(1000 + from).await;
                same(found, Some(left[next].base), format_args!("offset_for_timestamp(time={})", 1000 + from));
            }
            let now = log.segmented().map(|segmented| segmented.segments()).unwrap_or_default();
            // An engine may seal the last segment when it opens the log. An empty one follows then.
            let is_empty_at_the_end = |segments: &[SegmentInfo]| segments.last().is_some_and(|last| last.base == last.end);
            let has_sealed = is_reopened && is_empty_at_the_end(&now) && !is_empty_at_the_end(&segments);
            same(now.len() - usize::from(has_sealed), segments.len() - 2, "the number of segments after replace_commit");
            same(now[1], SegmentInfo { base: replaced[0].base, end, sealed: true, ..now[1] }, "the new segment");
            same(now.iter().map(|segment| segment.bytes).sum(), state.bytes, "the sum of ck_segment.bytes");
            same(engine.usage().bytes, state.bytes, "ck_usage.bytes after replace_commit");
            log = log.reopen(&*engine, 1).await;
        }
        log.fill(10).await;
    }

    g02_replace_refused: "a replacement that does not fit changes nothing", |store| {
        let (engine, log) = Log::fresh(store).await;
        if !engine.replaces_segments() {
            return;
        }
        let (runs, segments) = filled(&log, 100).await;
        let Some(segmented) = log.segmented() else { return };
        let (first, last) = (segments[1], segments[2]);
        let unsealed = segments[segments.len() - 1];
        let ranges = [
            first.base + 1..last.end,
            first.base..last.end + -1,
            first.base..first.base,
            first.base..unsealed.end,
            Offset(500)..Offset(600),
        ];
        for range in ranges {
            let call = format!("replace_begin(from={}, upto={})", range.start, range.end);
            fails(segmented.replace(range), "CK_OUT_OF_RANGE", call);
        }
        let inside: Vec<_> = runs.iter().filter(|run| first.base <= run.base && run.next_offset <= last.end).collect();
        let (begin, end) = (inside[0].clone(), inside[inside.len() - 1].clone());
        let outside = run_of(first.base.0 - 1, 1, 0, 0, 10);
        let beyond = run_of(last.end.0, 1, begin.epoch.0, 0, 10);
        let older = Run { epoch: LeaderEpoch(begin.epoch.0 - 1), ..inside[1].clone() };
        for wrong in [&[outside][..], &[beyond], &[begin.clone(), begin.clone()], &[end.clone(), begin.clone()], &[begin.clone(), older]] {
            let outcome = segmented.replace(first.base..last.end).and_then(|mut replacement| {
                wrong.iter().cloned().try_for_each(|run| replacement.append(run))
            });
            fails(outcome, "CK_OUT_OF_RANGE", format_args!("replace_append of {}", in_words(wrong)));
        }
        let newer = Run { epoch: LeaderEpoch(end.epoch.0 + 1), ..end };
        for wrong in [&[][..], &[begin], &[newer]] {
            let outcome = segmented.replace(first.base..last.end).and_then(|mut replacement| {
                wrong.iter().cloned().try_for_each(|run| replacement.append(run))?;
                replacement.commit()
            });
            fails(outcome, "CK_OUT_OF_RANGE", format_args!("replace_commit of {}", in_words(wrong)));
        }
        same_bytes(&log.read_all(Offset(0)).await, &bytes_of(&runs), "the log after refused replacements");
        same(segmented.segments(), segments, "the segments after refused replacements");
        same(engine.usage().bytes, log.state().bytes, "ck_usage.bytes after replace_release");
    }

    g03_replace_changed: "a replacement fails if its segments were truncated or deleted since it began, but not after \
        appends", |store| {
        let engine = store.start();
        if !engine.replaces_segments() {
            return;
        }
        for (number, (change, outcome)) in (0..).zip(CHANGES) {
            let log = Log::open(&*engine, number).await;
            let (runs, segments) = filled(&log, 100).await;
            let (first, last) = (segments[1], segments[3]);
            let Some(segmented) = log.segmented() else { return };
            let mut replacement = ok(segmented.replace(first.base..last.end), "replace_begin");
            let is_replaced = |run: &Run| first.base <= run.base && run.next_offset <= last.end;
            let stays = |run: &Run| !is_replaced(run) || run.base.0 % 2 == 0 || run.next_offset == last.end;
            for run in runs.iter().filter(|run| is_replaced(run) && stays(run)) {
                ok(replacement.append(run.clone()), "replace_append");
            }
            let mut model = Model { runs, end: 100, ..Model::default() };
            change.make(&*engine, number, &log, &segments, &mut model).await;
            let committed = replacement.commit();
            let call = format!("replace_commit after {}", change.in_words());
            match (&committed, outcome) {
                (Ok(()), Commit::Fails) => wrong("CK_OK", "an error", call),
                (Ok(()), _) => model.runs.retain(stays),
                (Err(error), Commit::Succeeds) => wrong(error.shown(), "CK_OK", call),
                (Err(error @ WalError::Failed(_)), _) => wrong(error.shown(), "another error", call),
                (Err(_), _) => {}
            }
            if matches!(change, Change::Close | Change::Delete) {
                continue;
            }
            model.compare(&log, &mut Rng(1)).await;
            let log = log.reopen(&*engine, number).await;
            model.compare(&log, &mut Rng(2)).await;
            log.fill(5).await;
        }
    }

    g04_replace_beside_readers: "readers get the old or the new runs of a range, in order, while it is replaced", |store| {
        let (engine, log) = Log::fresh(store).await;
        if !engine.replaces_segments() {
            return;
        }
        let (runs, _) = filled(&log, 300).await;
        let reader = log.clone();
        let done = Arc::new(AtomicBool::new(false));
        let read = Arc::new(AtomicU64::new(0));
        let (is_done, seen, all) = (done.clone(), read.clone(), runs.clone());
        let reading = std::thread::spawn(move || {
            while !is_done.load(Ordering::Relaxed) {
                let mut from = Offset(0);
                while from < Offset(300) {
                    let range = ReadRange { from, upto: Offset(300), max_bytes: 700, min_one: true };
                    let chunk = futures::executor::block_on(reader.read(range));
                    at_least(chunk.next_offset, from + 1, format_args!("ck_result.next_offset of {}", range.shown()));
                    let inside = all.iter().filter(|run| chunk.base <= run.base && run.next_offset <= chunk.next_offset);
                    let (read, mut at) = (chunk.bytes.to_bytes(), 0);
                    for run in inside {
                        let bytes = run.bytes.to_bytes();
                        at += if read[at..].starts_with(&bytes) { bytes.len() } else { 0 };
                        // Runs whose offset is a multiple of 50 always stay.
                        let is_there = run.base.0 % 50 != 0 || read[..at].ends_with(&bytes);
                        same(is_there, true, format_args!("whether {} returns the run {}", range.shown(), run.base));
                    }
                    same(read.len(), at, format_args!("the number of bytes of {}, in old or new runs", range.shown()));
                    from = chunk.next_offset;
                    seen.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        let (mut model, mut rng) = (Model { runs, end: 300, compacts: true, ..Model::default() }, Rng(7));
        for _ in 0..30 {
            let before = read.load(Ordering::Relaxed);
            while read.load(Ordering::Relaxed) == before && !reading.is_finished() {
                std::thread::yield_now();
            }
            let Some(segmented) = log.segmented() else { return };
            let segments = segmented.segments();
            let first = rng.below(segments.len() as u64 - 1) as usize;
            let last = (first + 1).min(segments.len() - 2);
            let end = segments[last].end;
            let stays = |run: &Run| run.base.0 % 50 == 0 || run.next_offset == end || run.base.0 % 5 != 0;
            ok(replace(&log, &model.runs, &segments[first..=last], stays), "the replacement beside a reader");
            let (base, inside) = (segments[first].base, |run: &Run| run.next_offset <= end);
            model.runs.retain(|run| run.base < base || !inside(run) || stays(run));
        }
        done.store(true, Ordering::Relaxed);
        if let Err(why) = reading.join() {
            std::panic::resume_unwind(why);
        }
        same_bytes(&log.read_all(Offset(0)).await, &bytes_of(&model.runs), "the log after the replacements");
    }

    g05_replace_survives: "a replacement survives what durable data survives", |store| {
        let (engine, log) = Log::fresh(store).await;
        if !engine.replaces_segments() {
            return;
        }
        filled(&log, 200).await;
        let runs = (0..200).map(|base: i64| run_of(base, 1, (base / 40) as i32, 1000 + base, 200)).collect();
        let (mut model, mut rng) = (Model { runs, end: 200, compacts: true, ..Model::default() }, Rng(3));
        let survives = engine.capabilities().survives;
        for round in 0..6 {
            let outcome = model.compact(&log, &mut rng);
            ok(outcome.transpose(), "the replacement of sealed and durable segments");
            let left = match survives {
                Survives::Nothing => None,
                Survives::PowerLoss if round % 2 == 0 => store.after_power_cut(),
                _ => store.after_kill(),
            };
            let Some(left) = left else { continue };
            let again = left.start();
            let found = Log::open(&*again, 1).await;
            model.compare(&found, &mut rng).await;
            found.fill(3).await;
        }
        model.compare(&log, &mut rng).await;
    }
}
