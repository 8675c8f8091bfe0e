//! Rules S: the state after a reopen, a killed process or a power failure.

use super::driver::{Log, everything, id, run_of};
use super::expect::{at_least, begins, below, ok, same, same_bytes, same_state};
use super::model::{Model, Rng};
use super::{Store, declare_rules};
use chronik_base::ids::Offset;
use chronik_base::wal::{LogState, Survives};
use std::sync::Arc;

/// The expected state after a close: everything is written and durable.
fn after_close(state: LogState) -> LogState {
    LogState { written_end: state.end, durable_end: state.end, ..state }
}

/// Starts an engine on the remaining data. `None` if the store does not support it, or if the engine does not promise
/// that data survives.
fn after(
    left: Option<Box<dyn Store>>,
    promised: bool,
) -> Option<(Box<dyn Store>, Arc<dyn chronik_base::wal::WalEngine>)> {
    let store = left.filter(|_| promised)?;
    let engine = store.start();
    Some((store, engine))
}

declare_rules! {
    s01_reopen: "a log that is closed and opened again is unchanged", |store| {
        let (engine, mut log) = Log::fresh(store).await;
        for _ in 0..5 {
            log.fill(37).await;
            let (state, all) = (log.state(), log.read_all(Offset(0)).await);
            log = log.reopen(&*engine, 1).await;
            same_state(log.state(), after_close(state), "after log_close and log_open");
            same_bytes(&log.read_all(Offset(0)).await, &all, "the log after log_close and log_open");
        }
    }

    s02_reopen_changed: "a log that was truncated or reset stays truncated or reset", |store| {
        let (engine, log) = Log::fresh(store).await;
        log.fill(100).await;
        ok(log.truncate_suffix(60).await, "truncate_suffix");
        ok(log.truncate_prefix(20).await, "truncate_prefix");
        let (state, all) = (log.state(), log.read_all(Offset(20)).await);
        let log = log.reopen(&*engine, 1).await;
        same_state(log.state(), after_close(state), "after log_close and log_open");
        same_bytes(&log.read_all(Offset(20)).await, &all, "the log after log_close and log_open");
        ok(log.truncate_prefix(60).await, "truncate_prefix");
        let log = log.reopen(&*engine, 1).await;
        same((log.state().start.0, log.state().end.0), (60, 60), "ck_state.start and end after truncate_prefix and log_open");
        ok(log.reset(7).await, "reset");
        let log = log.reopen(&*engine, 1).await;
        same((log.state().start.0, log.state().end.0), (7, 7), "ck_state.start and end after reset and log_open");
        log.append(run_of(7, 1, 0, 0, 10)).await;
    }

    s03_reopen_engine: "data that survives the process is available to another engine on the store", |store| {
        let (engine, log) = Log::fresh(store).await;
        let promised = engine.capabilities().survives > Survives::Nothing;
        log.fill(100).await;
        let other = Log::open(&*engine, 2).await;
        other.fill(3).await;
        let (state, all) = (log.state(), log.read_all(Offset(0)).await);
        ok(engine.close().await, "engine_close");
        let again = store.start();
        if promised {
            same(ok(again.list().await, "engine_list"), vec![id(1), id(2)], "engine_list of the next engine");
            let log = Log::open(&*again, 1).await;
            same_state(log.state(), after_close(state), "in the next engine");
            same_bytes(&log.read_all(Offset(0)).await, &all, "the log in the next engine");
            log.fill(10).await;
        }
    }

    s04_killed: "written data survives the process, if the engine promises it", |store| {
        let (engine, log) = Log::fresh(store).await;
        log.fill(100).await;
        let (state, all) = (log.state(), log.read_all(Offset(0)).await);
        let promised = engine.capabilities().survives >= Survives::Process;
        let Some((_left, again)) = after(store.after_kill(), promised) else { return };
        let log = Log::open(&*again, 1).await;
        same_state(log.state(), after_close(state), "in an engine on a copy of the files");
        same_bytes(&log.read_all(Offset(0)).await, &all, "the log in an engine on a copy of the files");
        log.fill(10).await;
    }

    s05_power_cut: "durable data survives a power failure, if the engine promises it", |store| {
        let (engine, log) = Log::fresh(store).await;
        let promised = engine.capabilities().survives >= Survives::PowerLoss;
        for round in 0..12 {
            log.fill(9).await;
            if round % 3 == 1 {
                log.sync().await;
            }
            if round % 4 == 3 {
                let end = log.state().end;
                ok(log.truncate_suffix(end.0 / 6 * 6 - 6).await, "truncate_suffix");
            }
            if round == 8 {
                ok(log.truncate_prefix(20).await, "truncate_prefix");
            }
            let (state, all) = (log.state(), log.read_all(log.state().start).await);
            let Some((_left, again)) = after(store.after_power_cut(), promised) else { return };
            let found = Log::open(&*again, 1).await;
            let there = found.state();
            same(there.start, state.start, "ck_state.start after a power failure");
            at_least(there.end, state.durable_end, "ck_state.end after a power failure");
            below(there.end, state.end + 1, "ck_state.end after a power failure");
            begins(&found.read_all(there.start).await, &all, "the log after a power failure");
            found.fill(3).await;
        }
    }

    s06_durable_end_stays: "the durable end never decreases, not even when the log is reopened", |store| {
        let (engine, mut log) = Log::fresh(store).await;
        let mut durable_end = Offset(0);
        for round in 0..10 {
            log.fill(5).await;
            if round % 2 == 0 {
                at_least(log.sync().await, durable_end, "ck_result.offset of sync");
            }
            if round % 3 == 0 {
                log = log.reopen(&*engine, 1).await;
            }
            at_least(log.state().durable_end, durable_end, "ck_state.durable_end");
            durable_end = log.state().durable_end;
        }
        same(log.read(everything(log.state().end)).await.bytes.len(), 0, "the number of bytes of a read at the end");
    }

    s07_any_history_reopened: "after a random history with reopens the log equals a model", |store| {
        let engine = store.start();
        for seed in 100..115 {
            let mut rng = Rng(seed);
            let mut log = Log::open(&*engine, seed as u8).await;
            let mut model = Model { compacts: engine.replaces_segments(), ..Model::default() };
            for _ in 0..12 {
                for _ in 0..rng.below(12) {
                    model.step(&log, &mut rng).await;
                }
                log = log.reopen(&*engine, seed as u8).await;
                model.compare(&log, &mut rng).await;
            }
        }
    }
}
