//! Rules C: truncations, resets, small values and segments.

use super::declare_rules;
use super::driver::{Log, everything, run_of};
use super::expect::{at_least, begins, below, chunk_is, ends, fails, holds, ok, same, same_bytes, same_state};
use super::model::{Model, Rng};
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::pending::Pending;
use chronik_base::wal::Refused;

declare_rules! {
    c01_truncate_suffix: "a truncation removes every run that reaches past it", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.fill(100).await;
        let all = log.read_all(Offset(0)).await;
        for run in (0..100).rev().step_by(7) {
            // `fill` creates runs of 1, 2, 3, 1, 2, 3, … records.
            let from = run / 3 * 6 + [0, 1, 3][run as usize % 3];
            ok(log.truncate_suffix(from).await, "truncate_suffix");
            let state = log.state();
            same(state.end.0, from, "ck_state.end after truncate_suffix");
            let greatest = if run == 0 { -1 } else { 1000 + from - [3, 1, 2][run as usize % 3] };
            same(state.max_timestamp.0, greatest, "ck_state.max_timestamp after truncate_suffix");
            let left = log.read_all(Offset(0)).await;
            begins(&left, &all, "the log after truncate_suffix");
            fails(log.try_read(everything(Offset(from + 1))).await, "CK_OUT_OF_RANGE", "a read beyond the new end");
        }
    }

    c02_truncate_suffix_places: "a truncation outside the log or inside a run returns CK_OUT_OF_RANGE and changes nothing", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for base in [0, 10, 30] {
            log.append(run_of(base, 10, 0, base, 50)).await;
        }
        ok(log.truncate_prefix(5).await, "truncate_prefix");
        // Sync first, because the engine may also sync by itself, which would change the state.
        log.sync().await;
        let before = log.state();
        for from in [4, 0, 41, 15, 39, 6] {
            let outcome = log.truncate_suffix(from).await;
            fails(outcome, "CK_OUT_OF_RANGE, offset=5, next_offset=40", format_args!("truncate_suffix(offset={from})"));
        }
        same_state(log.state(), before, "after refused truncations");
        ok(log.truncate_suffix(40).await, "truncate_suffix at the end");
        same(log.state().end.0, 40, "ck_state.end after truncate_suffix at the end");
        ok(log.truncate_suffix(25).await, "truncate_suffix inside a gap");
        same(log.state().end.0, 20, "ck_state.end after truncate_suffix inside a gap");
    }

    c03_epoch_after_truncation: "after a truncation the last epoch is that of the last remaining run", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for base in 0..10 {
            log.append(run_of(base, 1, base as i32 * 2, 0, 700)).await;
        }
        ok(log.truncate_suffix(4).await, "truncate_suffix");
        same(log.state().last_epoch.0, 6, "ck_state.last_epoch after truncate_suffix");
        same(log.refused(run_of(4, 1, 5, 0, 10)), Refused::Fenced { current: LeaderEpoch(6) }, "append");
        log.append(run_of(4, 1, 7, 0, 10)).await;
    }

    c04_truncate_to_start: "a truncation to the start leaves an empty log, also if the start is inside a run", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.append(run_of(0, 10, 3, 7, 50)).await;
        log.append(run_of(10, 10, 4, 8, 50)).await;
        ok(log.truncate_prefix(5).await, "truncate_prefix");
        ok(log.truncate_suffix(5).await, "truncate_suffix");
        let state = log.state();
        same((state.start.0, state.end.0), (5, 5), "ck_state.start and end");
        same(state.last_epoch.0, 3, "ck_state.last_epoch");
        same(state.max_timestamp.0, -1, "ck_state.max_timestamp of the empty log");
        same(log.offset_for_timestamp(0).await, None, "offset_for_timestamp in the empty log");
        log.append(run_of(5, 1, 3, 1, 10)).await;
        chunk_is(&log.read(everything(Offset(5))).await, 5..6, 10, "a read from 5");
    }

    c05_truncate_prefix: "moving the start removes the runs below it and keeps the others", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.fill(100).await;
        let end = log.state().end;
        let all = log.read_all(Offset(0)).await;
        for upto in (1..=end.0).step_by(11) {
            ok(log.truncate_prefix(upto).await, "truncate_prefix");
            same((log.state().start, log.state().end), (Offset(upto), end), "ck_state.start and end");
            fails(log.try_read(everything(Offset(upto - 1))).await, "CK_OUT_OF_RANGE", "a read below the new start");
            if upto < end.0 {
                let chunk = log.read(everything(Offset(upto))).await;
                below(chunk.base.0, upto + 1, "ck_result.offset of a read from the start, whose run must still be whole");
                ends(&chunk.bytes, &all, "the log after truncate_prefix");
            }
        }
        ok(log.truncate_prefix(end.0).await, "truncate_prefix");
        same((log.state().start, log.state().end), (end, end), "ck_state.start and end");
        same(log.state().max_timestamp.0, -1, "ck_state.max_timestamp of the empty log");
        log.fill(3).await;
    }

    c06_truncate_prefix_places: "the start never moves back, and never past the end", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.fill(30).await;
        let end = log.state().end;
        ok(log.truncate_prefix(10).await, "truncate_prefix");
        for upto in [10, 9, 0, -5] {
            ok(log.truncate_prefix(upto).await, "truncate_prefix");
            same(log.state().start.0, 10, "ck_state.start");
        }
        fails(log.truncate_prefix(end.0 + 1).await, "CK_OUT_OF_RANGE", "truncate_prefix above the end");
        same((log.state().start, log.state().end), (Offset(10), end), "ck_state.start and end");
    }

    c07_epoch_before_start: "an empty log keeps the epoch of the last run before its start", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for base in 0..10 {
            log.append(run_of(base * 2, 2, base as i32, 0, 700)).await;
        }
        ok(log.truncate_prefix(20).await, "truncate_prefix");
        same(log.state().last_epoch.0, 9, "ck_state.last_epoch of the empty log");
        same(log.refused(run_of(20, 1, 8, 0, 10)), Refused::Fenced { current: LeaderEpoch(9) }, "append");
    }

    c08_reset: "a reset empties the log; it may continue at any offset and with any epoch", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for start in [1000, 5, 5, 0, 70] {
            log.append(run_of(log.state().end.0, 3, 8, 99, 100)).await;
            log.fill(40).await;
            ok(log.reset(start).await, "reset");
            let state = log.state();
            let at = Offset(start);
            same((state.start, state.end), (at, at), "ck_state.start and end after reset");
            same((state.last_epoch.0, state.max_timestamp.0), (0, -1), "ck_state.last_epoch and max_timestamp after reset");
            chunk_is(&log.read(everything(at)).await, start..start, 0, "a read after reset");
            log.append(run_of(start, 1, 0, 0, 10)).await;
        }
    }

    c09_call_order: "appends, truncations and resets take effect in the order of the calls", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let mut started = Vec::new();
        let mut expected = Vec::new();
        for round in 0..30 {
            let base = log.state().end.0;
            for more in 0..4 {
                ok(log.order_when_ready(run_of(base + more, 1, 0, 0, 300)).map(drop), "append");
            }
            started.push(Pending::start(|done| log.wal.truncate_suffix(Offset(base + 1), done)));
            same(log.state().end.0, base + 1, "ck_state.end when truncate_suffix has returned");
            let kept = run_of(base + 1, 1, 0, round, 200);
            ok(log.order_when_ready(kept.clone()).map(drop), "append while a truncation is pending");
            expected.push((run_of(base, 1, 0, 0, 300), kept));
            if round % 3 == 0 {
                log.wal.write_queued();
            }
            if round == 10 {
                started.push(Pending::start(|done| log.wal.reset(Offset(500), done)));
                expected.clear();
            }
        }
        log.wal.write_queued();
        for change in started {
            ok(change.await, "the completion of truncate_suffix or reset");
        }
        log.sync().await;
        let bytes: Vec<_> = expected.into_iter().flat_map(|(first, kept)| [first.bytes, kept.bytes]).collect();
        let bytes: chronik_base::payload::Payload = bytes.into_iter().flatten().collect();
        same_bytes(&log.read_all(Offset(500)).await, &bytes, "the log");
    }

    c10_values: "small values are kept until they are replaced or removed", |store| {
        let (engine, log) = Log::fresh(store).await;
        same(log.get("vote").await, None, "meta_get of a key that was never set");
        ok(log.put(&[("vote", Some("1")), ("term", Some(""))]).await, "meta_put");
        same(log.get("vote").await.as_deref(), Some("1"), "meta_get");
        same(log.get("term").await.as_deref(), Some(""), "meta_get of an empty value");
        ok(log.put(&[("vote", Some("2")), ("term", None)]).await, "meta_put");
        log.fill(3).await;
        ok(log.truncate_prefix(2).await, "truncate_prefix");
        let log = log.reopen(&*engine, 1).await;
        same(log.get("vote").await.as_deref(), Some("2"), "meta_get after log_open");
        same(log.get("term").await, None, "meta_get of a removed key");
        ok(log.reset(0).await, "reset");
        same(log.get("vote").await.as_deref(), Some("2"), "meta_get after reset");
    }

    c11_values_all_or_none: "concurrent puts are atomic, in the order of their calls", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let puts: Vec<_> = (0..50)
            .map(|number: i32| {
                let value = bytes::Bytes::from(number.to_string());
                let entries = ["a", "b"].map(|key| (key.to_owned(), Some(value.clone()))).to_vec();
                Pending::start(|done| log.wal.meta_put(entries, done))
            })
            .collect();
        for put in puts {
            ok(put.await, "meta_put");
        }
        let values = (log.get("a").await, log.get("b").await);
        same((values.0.as_deref(), values.1.as_deref()), (Some("49"), Some("49")), "meta_get of both keys");
    }

    c12_segments: "segments are contiguous and contain the log; roll starts a new one", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let Some(segmented) = log.segmented() else { return };
        same(segmented.segments().len(), 1, "the number of segments of a new log");
        segmented.roll();
        same(segmented.segments().len(), 1, "the number of segments after roll of an empty one");
        log.fill(100).await;
        let segments = segmented.segments();
        at_least(segments.len(), 4, "the number of segments of 4 KiB for about 20 KiB");
        for pair in segments.windows(2) {
            let follow = pair[0].sealed && pair[0].end <= pair[1].base && pair[0].base < pair[0].end;
            holds(follow, (pair[0], pair[1]), "a sealed one that is not empty and ends before the next", "two segments");
        }
        let is_open = segments.last().is_some_and(|last| !last.sealed && last.end == log.state().end);
        holds(is_open, segments.last(), "one that is not sealed and ends with the log", "the last segment");
        same(segments.iter().map(|segment| segment.bytes).sum(), log.state().bytes, "the sum of ck_segment.bytes");
        let greatest = segments.iter().map(|segment| segment.max_timestamp).max();
        same(greatest, Some(log.state().max_timestamp), "the greatest ck_segment.max_timestamp");

        segmented.roll();
        let rolled = segmented.segments();
        let end = log.state().end;
        let is_new = rolled.last().is_some_and(|last| !last.sealed && (last.base, last.end, last.bytes) == (end, end, 0));
        holds(is_new, rolled.last(), "an empty one at the end, not sealed", "the last segment after roll");
        same(rolled.len(), segments.len() + 1, "the number of segments after roll");
        segmented.set_segment_bytes(1 << 20);
        log.fill(100).await;
        same(segmented.segments().len(), segments.len() + 1, "the number of segments after set_segment_bytes");
    }

    c13_retention: "a start at a segment's base deletes the segments before it", |store| {
        let (engine, log) = Log::fresh(store).await;
        let Some(segmented) = log.segmented() else { return };
        log.fill(200).await;
        let segments = segmented.segments();
        let keep = segments[segments.len() / 2];
        ok(log.truncate_prefix(keep.base.0).await, "truncate_prefix");
        same(segmented.segments(), segments[segments.len() / 2..].to_vec(), "the segments after truncate_prefix");
        let left = segments[segments.len() / 2..].iter().map(|segment| segment.bytes).sum::<u64>();
        same((log.state().bytes, engine.usage().bytes), (left, left), "ck_state.bytes and ck_usage.bytes");
        let log = log.reopen(&*engine, 1).await;
        same(log.state().start, keep.base, "ck_state.start after log_open");
        same(log.state().bytes, left, "ck_state.bytes after log_open");
    }

    c14_sync_cut_off: "a sync of records that a truncation removes completes with the remaining ones", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for round in 0..20 {
            let base = log.state().end.0;
            for more in 0..10 {
                ok(log.order_when_ready(run_of(base + more, 1, 0, round, 500)).map(drop), "append");
            }
            let sync = Pending::start(|done| log.wal.sync(Offset(base + 10), done));
            let cut = Pending::start(|done| log.wal.truncate_suffix(Offset(base + 1), done));
            log.wal.write_queued();
            ok(sync.await, "sync");
            ok(cut.await, "truncate_suffix");
            same(ok(log.try_sync(Offset(base + 1)).await, "sync").0, base + 1, "ck_result.offset of sync");
        }
    }

    c15_any_history: "after a random history the log equals a model", |store| {
        let engine = store.start();
        for seed in 0..20 {
            let mut rng = Rng(seed);
            let log = Log::open(&*engine, seed as u8).await;
            let mut model = Model { compacts: engine.replaces_segments(), ..Model::default() };
            for _ in 0..60 {
                model.step(&log, &mut rng).await;
                model.compare(&log, &mut rng).await;
            }
        }
    }
}
