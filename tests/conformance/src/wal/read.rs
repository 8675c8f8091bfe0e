//! Rules R: reads.

use super::declare_rules;
use super::driver::{Log, everything, run_of};
use super::expect::{Shown, chunk_is, ends, fails, holds, ok, same};
use chronik_base::ids::Offset;
use chronik_base::wal::ReadRange;

declare_rules! {
    r01_at_the_end: "a read at the end returns no bytes", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for end in [Offset(0), Offset(4)] {
            chunk_is(&log.read(everything(end)).await, end.0..end.0, 0, "a read at the end");
            if end == Offset(0) {
                log.append(run_of(0, 4, 0, 0, 10)).await;
            }
        }
    }

    r02_out_of_range: "a read outside the log fails with the log's range", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.fill(30).await;
        ok(log.truncate_prefix(10).await, "truncate_prefix");
        let end = log.state().end;
        for from in [Offset(0), Offset(9), end + 1, Offset(-1), Offset(i64::MAX)] {
            let outcome = log.try_read(everything(from)).await;
            fails(outcome, &format!("CK_OUT_OF_RANGE, offset=10, next_offset={end}"), format_args!("a read from {from}"));
        }
    }

    r03_middle_of_a_run: "a read from within a run returns the whole run", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.append(run_of(0, 10, 0, 0, 100)).await;
        log.append(run_of(10, 10, 0, 0, 100)).await;
        for from in 10..20 {
            let chunk = log.read(everything(Offset(from))).await;
            chunk_is(&chunk, 10..20, 100, format_args!("a read from {from}"));
        }
    }

    r04_max_bytes: "a read stops before it exceeds max_bytes, but returns the first run on request", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for base in 0..10 {
            log.append(run_of(base, 1, 0, 0, 100)).await;
        }
        let range = |max_bytes, min_one| ReadRange { from: Offset(0), upto: Offset(10), max_bytes, min_one };
        for (max_bytes, min_one, runs) in [(99, true, 1), (0, true, 1), (99, false, 0), (100, false, 1), (399, false, 3)] {
            let range = range(max_bytes, min_one);
            chunk_is(&log.read(range).await, 0..runs, 100 * runs as usize, range.shown());
        }
    }

    r05_upto: "a read returns only runs that end at or below upto", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for base in [0, 3, 6] {
            log.append(run_of(base, 3, 0, 0, 100)).await;
        }
        for (upto, runs) in [(0, 0), (2, 0), (3, 1), (5, 1), (6, 2), (8, 2), (9, 3), (100, 3)] {
            let range = ReadRange { upto: Offset(upto), ..everything(Offset(0)) };
            same(log.read(range).await.bytes.len(), 100 * runs, format_args!("the number of bytes of {}", range.shown()));
        }
    }

    r06_from_every_offset: "a read may begin at any offset of the log, in any order", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.fill(60).await;
        let end = log.state().end.0;
        let all = log.read(everything(Offset(0))).await.bytes;
        for from in (0..end).rev().chain(0..end) {
            let chunk = log.read(everything(Offset(from))).await;
            same(chunk.next_offset.0, end, format_args!("ck_result.next_offset of the last read from {from} on"));
            // `fill` creates runs of up to three records.
            let is_near = (0..3).contains(&(from - chunk.base.0));
            holds(is_near, chunk.base, "the base of its run", format_args!("ck_result.offset of a read from {from}"));
            ends(&chunk.bytes, &all, format_args!("a read from {from}"));
        }
    }

    r07_timestamps: "the offset for a time is the base of the first run at or after it", |store| {
        let (_engine, log) = Log::fresh(store).await;
        same(log.offset_for_timestamp(0).await, None, "offset_for_timestamp in an empty log");
        let times = [10, 50, 20, -1, 60, 60, 90];
        for (base, time) in times.into_iter().enumerate() {
            log.append(run_of(base as i64 * 2, 2, 0, time, 900)).await;
        }
        let expected = [(0, 0), (10, 0), (11, 2), (50, 2), (51, 8), (60, 8), (61, 12), (90, 12)];
        for (time, base) in expected {
            same(log.offset_for_timestamp(time).await, Some(Offset(base)), format_args!("offset_for_timestamp(time={time})"));
        }
        same(log.offset_for_timestamp(91).await, None, "offset_for_timestamp(time=91)");
        ok(log.truncate_prefix(5).await, "truncate_prefix");
        same(log.offset_for_timestamp(0).await, Some(Offset(4)), "offset_for_timestamp(time=0) with start inside a run");
    }

    r08_old_and_new: "one read may return both old runs and runs that were just appended", |store| {
        let (engine, log) = Log::fresh(store).await;
        log.fill(30).await;
        let log = log.reopen(&*engine, 1).await;
        log.fill(30).await;
        let end = log.state().end;
        let ordered = ok(log.order(run_of(end.0, 4, 0, 0, 100)), "append");
        let chunk = log.read(everything(Offset(0))).await;
        same((chunk.base, chunk.next_offset), (Offset(0), end + 4), "the first offset and the last next_offset of the reads");
        log.wal.write_queued();
        ok(ordered.await, "the completion of append");
    }

    r09_timestamps_from: "the offset for a time from an offset is that of the first run past it, or past the start", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let times = [90, 50, 20, -1, 60, 70, 10];
        for (at, time) in times.into_iter().enumerate() {
            log.append(run_of(at as i64 * 2, 2, 0, time, 900)).await;
        }
        for start in [0, 1, 5] {
            ok(log.truncate_prefix(start).await, "truncate_prefix");
            for (from, time) in (0..=14).flat_map(|from| [0, 15, 55, 65, 80, 95].map(|time| (from, time))) {
                let past = |from: i64| {
                    let all = times.into_iter().enumerate().map(|(at, time)| (at as i64 * 2, time));
                    all.filter(|(base, _)| base + 2 > from.max(start)).find(|(_, at)| *at >= time).map(|(base, _)| base)
                };
                let found = log.offset_for_timestamp_from(Offset(from), time).await.map(|found| found.0);
                if found != past(0) {
                    same(found, past(from), format_args!("offset_for_timestamp(time={time}) from {from}"));
                }
            }
        }
    }
}
