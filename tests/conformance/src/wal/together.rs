//! Rules T: concurrent callers. The host serialises appends and changes of a log; reads, syncs and writes may run
//! concurrently.

use super::declare_rules;
use super::driver::{Log, everything, options, run_of};
use super::expect::{Shown, at_least, fails, ok, same, same_bytes, wrong};
use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::wal::{OpenMode, ReadRange, Refused};
use futures::executor::block_on;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

const APPENDERS: usize = 4;
const APPENDS: usize = 500;

/// Sets a flag also after a panic, so that the threads that wait for it end.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Appends from several threads. As in the host, a lock serialises the appends but not the writes.
fn append_from_many(log: &Log, payload_bytes: usize) {
    let host = Mutex::new(());
    thread::scope(|scope| {
        for _ in 0..APPENDERS {
            scope.spawn(|| {
                for _ in 0..APPENDS {
                    let ordered = loop {
                        let guard = host.lock();
                        let ordered = log.order(run_of(log.state().end.0, 1, 0, 0, payload_bytes));
                        drop(guard);
                        match ordered {
                            Ok(ordered) => break ordered,
                            Err(Refused::Busy) => thread::yield_now(),
                            Err(why) => wrong(why.shown(), "CK_OK", "append"),
                        }
                    };
                    log.wal.write_queued();
                    ok(block_on(ordered), "the completion of append");
                }
            });
        }
    });
}

declare_rules! {
    t01_concurrent_appends: "an append is written even if another caller is writing at the time", |store| {
        let (_engine, log) = Log::fresh(store).await;
        append_from_many(&log, 100);
        let count = (APPENDERS * APPENDS) as i64;
        same((log.state().end.0, log.state().written_end.0), (count, count), "ck_state.end and written_end");
        for base in (0..count).step_by(97) {
            let range = ReadRange { max_bytes: 1, ..everything(Offset(base)) };
            same_bytes(&log.read(range).await.bytes, &run_of(base, 1, 0, 0, 100).bytes, range.shown());
        }
    }

    t02_readers_beside_writers: "a concurrent reader gets every run once, complete and in order", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let over = AtomicBool::new(false);
        thread::scope(|scope| {
            for max_bytes in [1, 1000, 100_000] {
                let (log, over) = (&log, &over);
                scope.spawn(move || {
                    let mut from = Offset(0);
                    loop {
                        let was_over = over.load(Ordering::Acquire);
                        let range = ReadRange { max_bytes, ..everything(from) };
                        let outcome = block_on(log.try_read(range));
                        let chunk = ok(outcome, range.shown());
                        let runs = (chunk.base.0..chunk.next_offset.0).flat_map(|base| run_of(base, 1, 0, 0, 300).bytes);
                        same_bytes(&chunk.bytes, &runs.collect(), range.shown());
                        if chunk.next_offset == from && was_over {
                            same(from, log.state().end, "the offset at which read returns no bytes");
                            return;
                        }
                        from = chunk.next_offset;
                    }
                });
            }
            let _ends_the_readers = SetOnDrop(&over);
            append_from_many(&log, 300);
        });
    }

    t03_syncs_shared: "many syncs may be pending while others append", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let over = AtomicBool::new(false);
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    let mut last = Offset(0);
                    while !over.load(Ordering::Acquire) {
                        let end = log.state().end;
                        let outcome = block_on(log.try_sync(end));
                        let durable_end = ok(outcome, "sync");
                        at_least(durable_end, end.max(last), "ck_result.offset of sync");
                        last = durable_end;
                    }
                });
            }
            let _ends_the_syncs = SetOnDrop(&over);
            append_from_many(&log, 100);
        });
        log.sync().await;
    }

    t04_closed_log: "a closed log has completed earlier appends and returns CK_CLOSED afterwards", |store| {
        let (engine, log) = Log::fresh(store).await;
        let ordered: Vec<_> = (0..100).filter_map(|base| log.order(run_of(base, 1, 0, 0, 100)).ok()).collect();
        let sync = Pending::start(|done| log.wal.sync(Offset(100), done));
        ok(log.close().await, "log_close");
        for append in ordered {
            ok(append.await, "the completion of an append before log_close");
        }
        ok(sync.await, "the completion of a sync before log_close");
        same(log.refused(run_of(100, 1, 0, 0, 10)), Refused::Closed, "append after log_close");
        fails(log.try_read(everything(Offset(0))).await, "CK_CLOSED", "read after log_close");
        fails(log.try_sync(Offset(0)).await, "CK_CLOSED", "sync after log_close");
        fails(log.truncate_suffix(0).await, "CK_CLOSED", "truncate_suffix after log_close");
        fails(log.truncate_prefix(0).await, "CK_CLOSED", "truncate_prefix after log_close");
        fails(log.reset(0).await, "CK_CLOSED", "reset after log_close");
        fails(log.put(&[("key", None)]).await, "CK_CLOSED", "meta_put after log_close");
        fails(log.close().await, "CK_CLOSED", "log_close after log_close");
        log.wal.write_queued();
        let again = engine.open(log_id(), options(OpenMode::Existing)).await;
        same(ok(again, "log_open").state().end.0, 100, "ck_state.end after log_open");
    }

    t05_sync_writes: "a sync writes accepted appends, even without write_queued", |store| {
        let (_engine, log) = Log::fresh(store).await;
        let host = Mutex::new(());
        thread::scope(|scope| {
            for _ in 0..APPENDERS {
                scope.spawn(|| {
                    for _ in 0..APPENDS / 5 {
                        let guard = host.lock();
                        let base = log.state().end;
                        let ordered = log.order(run_of(base.0, 1, 0, 0, 100));
                        drop(guard);
                        at_least(ok(block_on(log.try_sync(base + 1)), "sync"), base + 1, "ck_result.offset of sync");
                        ok(block_on(ok(ordered, "append")), "the completion of append");
                    }
                });
            }
        });
    }
}

fn log_id() -> chronik_base::ids::LogId {
    super::driver::id(1)
}
