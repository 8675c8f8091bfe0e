//! Rules E: opening, listing and deleting logs.

use super::declare_rules;
use super::driver::{Log, everything, id, options, run_of};
use super::expect::{Shown, at_least, below, fails, ok, same, same_bytes, same_state, wrong};
use chronik_base::ids::Offset;
use chronik_base::wal::{EngineError, LogState, OpenMode, Survives};

declare_rules! {
    e01_missing_log: "opening a log that must exist and does not returns CK_NOT_FOUND", |store| {
        let engine = store.start();
        let opened = engine.open(id(1), options(OpenMode::Existing)).await;
        fails(opened, "CK_NOT_FOUND, for log 1", "log_open with CK_OPEN_EXISTING");
        same(ok(engine.list().await, "engine_list"), vec![], "engine_list");
    }

    e02_create_twice: "opening a log that must not exist and does returns CK_ALREADY_EXISTS", |store| {
        let engine = store.start();
        ok(engine.open(id(1), options(OpenMode::CreateNew)).await, "log_open with CK_OPEN_CREATE_NEW");
        let again = engine.open(id(1), options(OpenMode::CreateNew)).await;
        fails(again, "CK_ALREADY_EXISTS, for log 1", "a second log_open with CK_OPEN_CREATE_NEW");
    }

    e03_create_if_missing: "CK_OPEN_CREATE_IF_MISSING opens or creates a log", |store| {
        let (engine, log) = Log::fresh(store).await;
        log.fill(3).await;
        let again = log.reopen(&*engine, 1).await;
        same(again.state().end, log.state().end, "ck_state.end after log_open");
    }

    e04_open_is_shared: "opening an open log returns the same one", |store| {
        let (engine, log) = Log::fresh(store).await;
        let other = Log::open(&*engine, 1).await;
        log.append(run_of(0, 2, 0, 0, 10)).await;
        // The engine may also sync by itself, between the two readings.
        log.sync().await;
        same_state(other.state(), log.state(), "of a log that was opened twice");
        other.append(run_of(2, 1, 0, 0, 10)).await;
        same(log.state().end.0, 3, "ck_state.end");
    }

    e05_list_is_ordered: "engine_list returns every log, in order", |store| {
        let engine = store.start();
        for number in [7, 1, 200, 3] {
            Log::open(&*engine, number).await;
        }
        let logs = ok(engine.list().await, "engine_list");
        same(logs, [1, 3, 7, 200].map(id).to_vec(), "engine_list");
    }

    e06_delete_is_for_good: "a deleted log is closed and no longer exists, and its name may be used again", |store| {
        let (engine, log) = Log::fresh(store).await;
        log.fill(40).await;
        ok(log.put(&[("key", Some("value"))]).await, "meta_put");
        ok(engine.delete(id(1)).await, "log_delete");
        fails(log.try_read(everything(Offset(0))).await, "CK_CLOSED", "a read of the deleted log");
        same(ok(engine.list().await, "engine_list"), vec![], "engine_list after log_delete");
        fails(engine.open(id(1), options(OpenMode::Existing)).await, "CK_NOT_FOUND", "log_open of the deleted log");
        let fresh = Log::open(&*engine, 1).await;
        same(fresh.state().end.0, 0, "ck_state.end of a log that was deleted and created again");
        same(fresh.get("key").await, None, "meta_get in a log that was deleted and created again");
        fresh.fill(3).await;
        let small = fresh.read_all(Offset(0)).await;
        same_bytes(&fresh.read(everything(Offset(0))).await.bytes, &small, "a large read, compared with small ones");
    }

    e07_delete_of_missing: "deleting a log that does not exist returns CK_NOT_FOUND", |store| {
        let engine = store.start();
        fails(engine.delete(id(9)).await, "CK_NOT_FOUND, for log 9", "log_delete");
    }

    e08_closed_engine: "a closed engine and its logs return CK_CLOSED", |store| {
        let (engine, log) = Log::fresh(store).await;
        log.fill(2).await;
        ok(engine.close().await, "engine_close");
        fails(engine.open(id(1), options(OpenMode::Existing)).await, "CK_CLOSED", "log_open");
        fails(engine.list().await, "CK_CLOSED", "engine_list");
        fails(engine.delete(id(1)).await, "CK_CLOSED", "log_delete");
        fails(log.try_read(everything(Offset(0))).await, "CK_CLOSED", "read");
    }

    e09_usage: "engine_usage counts the logs and their size", |store| {
        let (engine, log) = Log::fresh(store).await;
        same(engine.usage().logs, 1, "ck_usage.logs");
        log.fill(100).await;
        let full = engine.usage().bytes;
        at_least(full, log.read_all(Offset(0)).await.len() as u64, "ck_usage.bytes");
        same(full, log.state().bytes, "ck_usage.bytes, compared with ck_state.bytes of the only log");
        ok(log.truncate_suffix(0).await, "truncate_suffix");
        below(engine.usage().bytes, full, "ck_usage.bytes after truncate_suffix");
        ok(engine.delete(id(1)).await, "log_delete");
        same((engine.usage().logs, engine.usage().bytes), (0, 0), "ck_usage.logs and bytes after log_delete");
    }

    e10_capabilities: "capabilities say whether there are segments, and whether data survives the process", |store| {
        let (engine, log) = Log::fresh(store).await;
        let capabilities = engine.capabilities();
        same(log.segmented().is_some(), capabilities.segments, "whether a log has segments, by CK_CAP_SEGMENTS");
        at_least(capabilities.run_bytes_max, 1 << 20, "ck_engine_info.run_bytes_max");
        if capabilities.survives == Survives::PowerLoss {
            same_state(log.state(), LogState { last_epoch: log.state().last_epoch, ..log.state() }, "without a change");
        }
    }

    e11_close_waits_for_appends: "closing an engine writes all accepted appends", |store| {
        let (engine, log) = Log::fresh(store).await;
        let ordered: Vec<_> = (0..20).filter_map(|base| log.order(run_of(base, 1, 0, 0, 100)).ok()).collect();
        ok(engine.close().await, "engine_close");
        for append in ordered {
            ok(append.await, "the completion of an append before log_close");
        }
    }

    e12_set_aside: "a log that is set aside is closed and no longer exists, its name may be used again, and the engine never reads \
        what it held; an engine that sets nothing aside says so and leaves the log as it is", |store| {
        let (engine, log) = Log::fresh(store).await;
        log.fill(40).await;
        ok(log.put(&[("key", Some("value"))]).await, "meta_put");
        log.sync().await;
        let (state, all) = (log.state(), log.read_all(Offset(0)).await);
        match engine.set_aside(id(1)).await {
            Ok(()) => {}
            Err(EngineError::CannotSetAside) => {
                same_state(log.state(), state, "of a log that was not set aside");
                same_bytes(&log.read_all(Offset(0)).await, &all, "a log that was not set aside");
                return;
            }
            Err(error) => wrong(error.shown(), "CK_OK", "log_set_aside"),
        }
        fails(log.try_read(everything(Offset(0))).await, "CK_CLOSED", "a read of the log that was set aside");
        fails(engine.set_aside(id(1)).await, "CK_NOT_FOUND, for log 1", "a second log_set_aside");
        // Twice, because data that was quarantined before must not interfere.
        for round in 0..2 {
            same(ok(engine.list().await, "engine_list"), vec![], "engine_list after log_set_aside");
            same((engine.usage().logs, engine.usage().bytes), (0, 0), "ck_usage.logs and bytes after log_set_aside");
            let existing = engine.open(id(1), options(OpenMode::Existing)).await;
            fails(existing, "CK_NOT_FOUND", "log_open of the log that was set aside");
            ok(engine.open(id(1), options(OpenMode::CreateNew)).await, "log_open with CK_OPEN_CREATE_NEW");
            let fresh = Log::open(&*engine, 1).await;
            same((fresh.state().end.0, fresh.state().last_epoch.0), (0, 0), "ck_state.end and last_epoch of the new log");
            same(fresh.get("key").await, None, "meta_get in the new log");
            fresh.fill(3 + round).await;
            ok(fresh.put(&[("key", Some("another"))]).await, "meta_put");
            ok(engine.set_aside(id(1)).await, "log_set_aside");
        }
        let lasts = engine.capabilities().survives > Survives::Nothing;
        let fresh = Log::open(&*engine, 1).await;
        fresh.fill(7).await;
        let (state, all) = (fresh.state(), fresh.read_all(Offset(0)).await);
        ok(engine.close().await, "engine_close");
        let again = store.start();
        if lasts {
            same(ok(again.list().await, "engine_list"), vec![id(1)], "engine_list of the next engine");
            let log = Log::open(&*again, 1).await;
            same(log.state().end, state.end, "ck_state.end in the next engine");
            same_bytes(&log.read_all(Offset(0)).await, &all, "the log in the next engine");
        }
        // Deletes the quarantined data too, even if the log itself does not exist.
        if lasts {
            ok(again.delete(id(1)).await, "log_delete");
        }
        Log::open(&*again, 2).await;
        ok(again.set_aside(id(2)).await, "log_set_aside");
        fails(again.delete(id(2)).await, "CK_NOT_FOUND, for log 2", "log_delete of a log that was set aside");
        same(ok(again.list().await, "engine_list"), vec![], "engine_list after log_delete");
    }
}
