//! Rules G: replacing segments, for engines that support it.

use super::declare_rules;
use super::driver::{Log, everything, run_of};
use super::model::{Model, Rng};
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::payload::Payload;
use chronik_base::wal::{ReadRange, Run, SegmentInfo, Survives, WalError};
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
    (runs, log.segmented().map(|segmented| segmented.segments()).unwrap_or_default())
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
        assert!(replace(&log, &runs, replaced, stays).is_ok());
        let left: Vec<_> = runs.iter().filter(|run| stays(run)).cloned().collect();
        for _ in 0..2 {
            let state = log.state();
            assert_eq!((state.start, state.end, state.durable_end), (before.start, before.end, before.durable_end));
            assert!(state.bytes < before.bytes && state.last_epoch == before.last_epoch);
            for from in 0..100 {
                let next = left.partition_point(|run| run.next_offset <= Offset(from));
                let range = ReadRange { from: Offset(from), upto: state.end, max_bytes: 1000, min_one: true };
                let chunk = log.read(range).await;
                assert_eq!(chunk.base, left[next].base, "from {from}");
                assert!(bytes_of(&left[next..]).to_bytes().starts_with(&chunk.bytes.to_bytes()), "from {from}");
                let found = log.offset_for_timestamp(1000 + from).await;
                assert_eq!(found, Some(left[next].base), "the first remaining run at this time");
            }
            let now = log.segmented().map(|segmented| segmented.segments()).unwrap_or_default();
            assert_eq!(now.len(), segments.len() - 2);
            assert_eq!((now[1].base, now[1].end, now[1].sealed), (replaced[0].base, end, true));
            assert_eq!(now.iter().map(|segment| segment.bytes).sum::<u64>(), state.bytes);
            assert_eq!(engine.usage().bytes, state.bytes, "the space of the old segments must be free");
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
            assert!(matches!(segmented.replace(range.clone()), Err(WalError::OutOfRange { .. })), "{range:?}");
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
            assert!(matches!(outcome, Err(WalError::OutOfRange { .. })), "{wrong:?}");
        }
        let newer = Run { epoch: LeaderEpoch(end.epoch.0 + 1), ..end };
        for wrong in [&[][..], &[begin], &[newer]] {
            let outcome = segmented.replace(first.base..last.end).and_then(|mut replacement| {
                wrong.iter().cloned().try_for_each(|run| replacement.append(run))?;
                replacement.commit()
            });
            assert!(matches!(outcome, Err(WalError::OutOfRange { .. })), "{wrong:?}");
        }
        assert_eq!(log.read_all(Offset(0)).await, bytes_of(&runs));
        assert_eq!(segmented.segments(), segments);
        assert_eq!(engine.usage().bytes, log.state().bytes, "abandoned replacements must free their space");
    }

    g03_replace_changed: "a replacement fails if its segments were truncated or deleted since it began", |store| {
        let engine = store.start();
        if !engine.replaces_segments() {
            return;
        }
        for how in 0..6 {
            let log = Log::open(&*engine, how).await;
            let (runs, segments) = filled(&log, 100).await;
            let (first, last) = (segments[1], segments[3]);
            let Some(segmented) = log.segmented() else { return };
            let replacement = segmented.replace(first.base..last.end);
            let Ok(mut replacement) = replacement else { panic!("the segments are sealed and durable") };
            let inside = runs.iter().filter(|run| first.base <= run.base && run.next_offset <= last.end);
            let outcome = inside.cloned().try_for_each(|run| replacement.append(run));
            assert!(outcome.is_ok(), "{outcome:?}");
            let changed = match how {
                0 => log.truncate_suffix(last.base.0 + 1).await,
                1 => log.truncate_prefix(segments[2].base.0).await,
                2 => log.reset(first.base.0).await,
                3 => log.close().await,
                4 => engine.delete(super::driver::id(how)).await.map_err(|_| WalError::Closed),
                // These do not affect the segments.
                _ => log.truncate_prefix(first.base.0 + 1).await.and(log.truncate_suffix(last.end.0).await),
            };
            assert!(changed.is_ok(), "{changed:?}");
            let outcome = replacement.commit();
            assert_eq!(outcome.is_ok(), how == 5, "{how}: {outcome:?}");
            if how == 3 || how == 4 {
                continue;
            }
            let state = log.state();
            let left = runs.iter().filter(|run| run.base >= state.start && run.next_offset <= state.end);
            assert_eq!(log.read(everything(state.start)).await.bytes, bytes_of(left), "{how}");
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
                    assert!(chunk.next_offset > from, "a read below the end must return data");
                    let inside = all.iter().filter(|run| chunk.base <= run.base && run.next_offset <= chunk.next_offset);
                    let (read, mut at) = (chunk.bytes.to_bytes(), 0);
                    for run in inside {
                        let bytes = run.bytes.to_bytes();
                        at += if read[at..].starts_with(&bytes) { bytes.len() } else { 0 };
                        // Runs whose offset is a multiple of 50 always stay.
                        assert!(run.base.0 % 50 != 0 || read[..at].ends_with(&bytes), "{} is missing", run.base);
                    }
                    assert_eq!(at, read.len(), "{range:?} returned other data");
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
            assert!(replace(&log, &model.runs, &segments[first..=last], stays).is_ok());
            let (base, inside) = (segments[first].base, |run: &Run| run.next_offset <= end);
            model.runs.retain(|run| run.base < base || !inside(run) || stays(run));
        }
        done.store(true, Ordering::Relaxed);
        assert!(reading.join().is_ok(), "the reader found other data");
        assert_eq!(log.read_all(Offset(0)).await, bytes_of(&model.runs));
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
            assert!(matches!(outcome, None | Some(Ok(()))), "{outcome:?}");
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
