//! Rules B: memory that is used longer than the contract allows, and results that a later call changes.

use crate::actor::Actor;
use crate::examine;
use crate::history::{Abilities, History};
use crate::judge::Judge;
use crate::process::{closed, started, temp_dir};
use crate::snapshot::Expected;
use crate::step::{Shape, Step, lent};
use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::time::Timestamp;
use chronik_base::wal::{ReadRange, WalError};
use chronik_conformance::wal::expect::{Shown, holds, ok, same, same_bytes};
use chronik_conformance::wal::{Log, run_of};
use futures::executor::block_on;

/// So many calls of each kind are pending together.
const CALLS: i64 = 64;
/// So often the runs that are being read are removed.
const REMOVALS: i32 = 16;

/// Steps overwrite their memory after each completion. So this only has to read everything after each of them.
pub(crate) fn lent_memory(judge: &Judge) {
    let history = History::every_change(Abilities::of(&judge.subject));
    let scratch = temp_dir();
    let mut actor = Actor::start(&judge.subject, &scratch.path().join("data"));
    let mut expected = Expected::default();
    for step in &history.steps {
        actor.must(step);
        expected.step(step);
        if !matches!(step, Step::Order(_) | Step::Begin(_) | Step::Use(_)) {
            examine::store(&actor.engine, &expected);
        }
    }
    closed(&actor.engine);
}

fn one_run(at: i64) -> ReadRange {
    ReadRange { from: Offset(at), upto: Offset(at + 1), max_bytes: 1 << 20, min_one: true }
}

/// The next call uses the memory of the previous one's arguments. All results are held while the log changes and closes.
pub(crate) fn pending_calls(judge: &Judge) {
    let scratch = temp_dir();
    let engine = started(judge, &scratch.path().join("data"));
    let shape = |base| Shape { base, records: 1, epoch: 0, time: base, bytes: 100 + base as usize };
    let key = |number: i64| format!("key {number}");
    let value = |number: i64| format!("value {number}");
    let mut chunks = Vec::new();
    let mut values = Vec::new();
    block_on(async {
        let log = Log::open(&engine, 1).await;
        let put = |number, value: &str| {
            Pending::start(|done| log.wal.meta_put(vec![(key(number), Some(lent(value.as_bytes())))], done))
        };
        let changes =
            |number| (ok(log.order_when_ready(shape(number).lent_run()), "append"), put(number, &value(number)));
        let changes: Vec<_> = (0..CALLS).map(changes).collect();
        log.wal.write_queued();
        for (append, put) in changes {
            ok(append.await, "the completion of append");
            ok(put.await, "meta_put");
        }
        let reads = |number| {
            let read = Pending::start(|done| log.wal.read(one_run(number), done));
            let get = Pending::start(|done| log.wal.meta_get(&key(number), done));
            let find = Pending::start(|done| log.wal.offset_for_timestamp(Timestamp(number), done));
            (number, read, get, find)
        };
        for (number, read, get, find) in (0..CALLS).map(reads).collect::<Vec<_>>() {
            chunks.push(ok(read.await, one_run(number).shown()));
            values.push(ok(get.await, "meta_get"));
            let call = format!("offset_for_timestamp(time={number}), among many pending calls");
            same(ok(find.await, &call), Some(Offset(number)), &call);
        }
        for put in (0..CALLS).map(|number| put(number, "another")).collect::<Vec<_>>() {
            ok(put.await, "meta_put");
        }
        ok(log.truncate_suffix(0).await, "truncate_suffix");
        log.fill(CALLS as usize).await;
        log.read_all(Offset(0)).await;
    });
    let compare = |when: &str| {
        for (number, (chunk, found)) in (0..).zip(chunks.iter().zip(&values)) {
            let read = one_run(number).shown();
            same_bytes(&chunk.bytes, &shape(number).run().bytes, format_args!("the buffer of {read}, {when}"));
            let found = found.as_ref().map(|found| String::from_utf8_lossy(found).into_owned());
            same(found, Some(value(number)), format_args!("the buffer of meta_get({:?}), {when}", key(number)));
        }
    };
    compare("which was not released while other calls were made");
    closed(&engine);
    drop(engine);
    compare("which was not released before engine_close");
}

/// Removes runs while reads of them are pending, and appends others in their place.
pub(crate) fn removed_while_read(judge: &Judge) {
    let scratch = temp_dir();
    let engine = started(judge, &scratch.path().join("data"));
    let run = |base, epoch| run_of(base, 1, epoch, base, 300);
    block_on(async {
        let log = Log::open(&engine, 1).await;
        let fill = |from, epoch| {
            (from..CALLS).map(|base| ok(log.order_when_ready(run(base, epoch)), "append")).collect::<Vec<_>>()
        };
        let mut appends = fill(0, 0);
        let mut epochs = [0; CALLS as usize];
        for epoch in 1..=REMOVALS {
            log.wal.write_queued();
            for append in appends {
                ok(append.await, "the completion of append");
            }
            let reads: Vec<_> = (0..CALLS).map(|at| Pending::start(|done| log.wal.read(one_run(at), done))).collect();
            // A truncation near the end leaves a part of the last segment, whose space the new runs get.
            let from = if epoch % 4 < 2 { 0 } else { CALLS - 2 };
            let removal = Pending::start(|done| match epoch % 4 {
                0 => log.wal.reset(Offset(from), done),
                _ => log.wal.truncate_suffix(Offset(from), done),
            });
            appends = fill(from, epoch);
            log.wal.write_queued();
            for (at, read) in (0..).zip(reads) {
                let call = format!("{}, while its run is removed and another one is appended", one_run(at).shown());
                let chunk = match read.await {
                    Err(WalError::OutOfRange { .. }) => continue,
                    outcome => ok(outcome, &call),
                };
                let is_empty = chunk.next_offset == Offset(at);
                let is_whole = [epochs[at as usize], epoch].iter().any(|epoch| chunk.bytes == run(at, *epoch).bytes);
                let found = String::from_utf8_lossy(&chunk.bytes.to_bytes()).into_owned();
                holds(is_empty || is_whole, found, "the old run, the new one, or none", call);
            }
            ok(removal.await, "truncate_suffix or reset");
            epochs[from as usize..].fill(epoch);
        }
    });
    closed(&engine);
}
