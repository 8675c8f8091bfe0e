//! Rules A: appends.

use super::declare_rules;
use super::driver::{Log, everything, run_of};
use super::expect::{Shown, at_least, chunk_is, fails, ok, same, same_bytes, same_state};
use bytes::Bytes;
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::payload::Payload;
use chronik_base::pending::{Done, Inbox, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::{Appended, LogState, ReadRange, Refused, Run, WalError};
use std::sync::{Arc, Mutex, PoisonError};

/// Records the tokens of delivered results.
#[derive(Default)]
struct Counter(Mutex<Vec<u64>>);

impl<T> Inbox<T> for Counter {
    fn deliver(&self, token: u64, _outcome: T) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(token);
    }
}

declare_rules! {
    a01_new_log_is_empty: "a new log is empty and begins at zero", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let none = LogState { max_timestamp: Timestamp::NONE, ..LogState::default() };
        same_state(LogState { bytes: 0, ..log.state() }, none, "of a new log");
    }

    a02_readable_before_written: "a run is readable as soon as append has returned", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let run = run_of(0, 3, 0, 5, 100);
        let ordered = ok(log.order(run.clone()), "append");
        same(log.state().end.0, 3, "ck_state.end when append has returned");
        same_bytes(&log.read(everything(Offset(0))).await.bytes, &run.bytes, "read when append has returned");
        log.wal.write_queued();
        ok(ordered.await, "the completion of append");
    }

    a03_completes_when_written: "an append completes when it is written, and returns the written end", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for base in 0..10 {
            log.append(run_of(base, 1, 0, 0, 50)).await;
            at_least(log.state().written_end.0, base + 1, "ck_state.written_end when append has completed");
        }
    }

    a04_out_of_order: "a run that begins before the end is refused, with the log's end", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.append(run_of(0, 5, 0, 0, 10)).await;
        for base in [0, 4] {
            same(log.refused(run_of(base, 9, 0, 0, 10)), Refused::OutOfOrder { expected: Offset(5) }, "append");
        }
    }

    a05_gaps: "a run may leave a gap, and a read inside the gap returns the next run", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.append(run_of(0, 2, 0, 0, 10)).await;
        log.append(run_of(10, 2, 0, 0, 20)).await;
        for from in 2..10 {
            let chunk = log.read(everything(Offset(from))).await;
            chunk_is(&chunk, 10..12, 20, format_args!("a read from {from}"));
        }
        same(log.read(everything(Offset(0))).await.bytes.len(), 30, "the number of bytes of a read across the gap");
    }

    a06_fenced: "a run of an epoch before the last one is refused, with the last epoch", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.append(run_of(0, 1, 4, 0, 10)).await;
        same(log.refused(run_of(1, 1, 3, 0, 10)), Refused::Fenced { current: LeaderEpoch(4) }, "append");
        log.append(run_of(1, 1, 4, 0, 10)).await;
        log.append(run_of(2, 1, 9, 0, 10)).await;
        same(log.state().last_epoch.0, 9, "ck_state.last_epoch");
    }

    a07_empty_range: "a run of no offsets is refused", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.append(run_of(0, 3, 0, 0, 10)).await;
        for next_offset in [3, 2, 0] {
            let run = Run { next_offset: Offset(next_offset), ..run_of(3, 1, 0, 0, 10) };
            same(log.refused(run), Refused::OutOfOrder { expected: Offset(3) }, "append");
        }
    }

    a08_too_large: "a run larger than the engine's limit is refused, with the limit", |store| {
        let (engine, log) = Log::fresh(store).await;
        let max = engine.capabilities().run_bytes_max;
        // One mebibyte that is referenced many times: a large run that needs little memory.
        let brick = Bytes::from(vec![7; 1 << 20]);
        let bytes: Payload = (0..=max >> 20).map(|_| brick.clone()).collect();
        let run = Run { bytes, ..run_of(0, 1, 0, 0, 0) };
        same(log.refused(run), Refused::TooLarge { max }, "append");
    }

    a09_refusal_changes_nothing: "a refused append changes nothing", |store| {
        let (_engine, log) = Log::fresh(store).await;
        log.append(run_of(0, 5, 3, 7, 10)).await;
        log.sync().await;
        let before = log.state();
        log.refused(run_of(4, 9, 3, 0, 10));
        log.refused(run_of(5, 9, 2, 0, 10));
        log.wal.write_queued();
        same_state(log.state(), before, "after refused appends");
        log.append(run_of(5, 1, 3, 0, 10)).await;
    }

    a10_bytes_come_back: "reads return the appended bytes, however they were split", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let mut all = Payload::new();
        for (base, bytes) in [0, 1, 2, 63, 64, 65, 4095, 4096, 4097, 70_000, 1, 300_000].into_iter().enumerate() {
            let run = run_of(base as i64, 1, 0, 0, bytes);
            let many: Payload = run.bytes.to_bytes().chunks(777).map(Bytes::copy_from_slice).collect();
            all.append(many.clone());
            log.append(Run { bytes: many, ..run }).await;
        }
        same_bytes(&log.read_all(Offset(0)).await, &all, "the log in small reads");
        same_bytes(&log.read(everything(Offset(0))).await.bytes, &all, "the log in large reads");
    }

    a11_write_carries_all: "write_queued also writes the appends of other callers", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let ordered: Vec<_> = (0..1000).filter_map(|base| log.order(run_of(base, 1, 0, 0, 100)).ok()).collect();
        same(ordered.len(), 1000, "the number of small appends that are accepted before write_queued");
        log.wal.write_queued();
        for append in ordered {
            ok(append.await, "the completion of append");
        }
        same(log.state().written_end.0, 1000, "ck_state.written_end");
    }

    a12_every_done_once: "a call that returns CK_PENDING is completed exactly once, and no other call is", |store| {
        let (engine, log) = Log::fresh(store).await;
        let counter = Arc::new(Counter::default());
        let mut later = 0;
        let mut count = |is_later: bool| later += u64::from(is_later);
        let started = |started: &Started<Result<Appended, WalError>>| matches!(started, Started::Later);
        for base in 0..50 {
            let done = Done::new(counter.clone(), 1);
            count(log.wal.append(run_of(base, 1, 0, 0, 100), done).is_ok_and(|call| started(&call)));
            let refused = log.wal.append(run_of(base, 1, 0, 0, 100), Done::new(counter.clone(), 2));
            fails(refused.map_err(|rejected| rejected.why), "CK_OUT_OF_ORDER", "a second append of a run");
            count(matches!(log.wal.sync(Offset(base), Done::new(counter.clone(), 3)), Started::Later));
            count(matches!(log.wal.read(everything(Offset(0)), Done::new(counter.clone(), 4)), Started::Later));
            if base % 10 == 9 {
                count(matches!(log.wal.truncate_prefix(Offset(base / 2), Done::new(counter.clone(), 5)), Started::Later));
                count(matches!(log.wal.truncate_suffix(Offset(base + 1), Done::new(counter.clone(), 6)), Started::Later));
                let put = vec![("key".to_owned(), Some(Bytes::new()))];
                count(matches!(log.wal.meta_put(put, Done::new(counter.clone(), 7)), Started::Later));
                count(matches!(log.wal.meta_get("key", Done::new(counter.clone(), 8)), Started::Later));
                count(matches!(log.wal.offset_for_timestamp(Timestamp(0), Done::new(counter.clone(), 9)), Started::Later));
            }
        }
        log.wal.write_queued();
        count(matches!(log.wal.sync(Offset(50), Done::new(counter.clone(), 10)), Started::Later));
        ok(engine.close().await, "engine_close");
        drop((engine, log));
        // A close waits for appends and changes. Pending reads may complete a little later.
        while Arc::strong_count(&counter) > 1 {
            std::thread::yield_now();
        }
        let delivered = counter.0.lock().unwrap_or_else(PoisonError::into_inner);
        same(delivered.len() as u64, later, "the number of calls of complete()");
        same(delivered.iter().filter(|token| **token == 2).count(), 0, "the number of completions of refused appends");
    }

    a13_state_follows: "log_state has the end, the last epoch and the greatest timestamp", |store| {
        let (_engine, log) = Log::fresh(store).await;
        for (base, timestamp, greatest) in [(0, 50, 50), (1, -1, 50), (2, 70, 70), (3, 60, 70)] {
            log.append(run_of(base, 1, base as i32, timestamp, 10)).await;
            let state = log.state();
            same(state.end.0, base + 1, "ck_state.end");
            same(state.last_epoch.0, base as i32, "ck_state.last_epoch");
            same(state.max_timestamp.0, greatest, "ck_state.max_timestamp");
            at_least(state.bytes, 10 * (base as u64 + 1), "ck_state.bytes");
        }
        let range = ReadRange { from: Offset(4), upto: Offset(4), max_bytes: 0, min_one: false };
        chunk_is(&log.read(range).await, 4..4, 0, range.shown());
    }
}
