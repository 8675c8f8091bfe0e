//! Runs a storage engine in a separate process.

use super::cases::BATCH_BYTES;
use super::floor::{Files, Floor};
use super::logs::{Logs, random_bytes};
use super::work::{Engine, Order, Seen, SyncedAppends, Work};
use crate::part::{self, PartMessage};
use crate::stats::Latencies;
use chronik_core::wal::{OpenMode, Survives, WalEngine};
use chronik_plugin_check::bench::Bench;
use chronik_plugin_check::{Subject, whole};
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use futures::executor::block_on;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Memory limit of the memory engine: twice the size at which the log is emptied.
const MEMORY_BYTES: u64 = 512 << 20;
/// Amount of data for reads.
const READABLE_BYTES: u64 = 64 << 20;
/// Size of its batches.
const READABLE_BATCH_BYTES: usize = 64 << 10;

const SURVIVES_POWER_LOSS: &str = "a power failure, once synced";

/// Executes the order from the main process.
pub fn run() -> Result<(), String> {
    let done = part::order().and_then(|order| measured(&order));
    match &done {
        Ok((seen, _still_open)) => part::send(&PartMessage::Ended(seen.clone())),
        Err(why) => part::send::<Seen>(&PartMessage::Failed(why.clone())),
    }
    // The main process can read /proc, or kill the open engine, until then.
    part::wait_for_end();
    done.map(drop)
}

/// An engine and its logs, which are not closed while this exists.
type Open = (Option<Logs>, Box<dyn WalEngine>);

fn measured(order: &Order) -> Result<(Seen, Option<Open>), String> {
    let (random, began) = (random_bytes(), Instant::now());
    let directory = &order.directory;
    let engine: Box<dyn WalEngine> = match &order.engine {
        Engine::Floor(floor) => return Ok((of_floor(*floor, order)?, None)),
        Engine::Segment => {
            Box::new(SegmentEngine::start(directory.to_owned(), SegmentOptions::default()).map_err(|why| whole(&why))?)
        }
        Engine::Memory => Box::new(MemoryEngine::new(MEMORY_BYTES)),
        Engine::Plugin { library, options } => {
            let subject = Subject { library: library.clone(), options: options.clone() };
            Box::new(subject.start(directory).map_err(|why| whole(&why))?)
        }
    };
    let open = |count, mode| Logs::open(&*engine, count, mode, random);
    let (seen, logs) = match order.work {
        Work::Append { bytes } => {
            (of_one_caller(&*engine, order, 0, |log| log.append(bytes).map(|()| bytes as u64))?, None)
        }
        Work::AppendAndSync { bytes } => {
            let once = |log: &mut Bench| log.append(bytes).and_then(|()| log.sync()).map(|()| bytes as u64);
            (of_one_caller(&*engine, order, 0, once)?, None)
        }
        Work::Read { bytes } => (of_one_caller(&*engine, order, READABLE_BYTES, |log| log.read(bytes))?, None),
        Work::Callers { callers, logs, bytes, syncs } => {
            let logs = open(logs, OpenMode::CreateNew)?;
            (of_callers(order, callers, &|turn| logs.append(turn, bytes, syncs).map(|()| bytes as u64))?, Some(logs))
        }
        Work::Fill { logs, batches } => {
            let logs = open(logs, OpenMode::CreateNew)?;
            (0..batches / 2).try_for_each(|turn| logs.append(turn, BATCH_BYTES, false))?;
            logs.sync()?;
            (batches / 2..batches).try_for_each(|turn| logs.append(turn, BATCH_BYTES, false))?;
            (Seen::default(), Some(logs))
        }
        Work::Recover { logs } => {
            let logs = open(logs, OpenMode::Existing)?;
            (Seen { count: logs.read_ends()?, seconds: began.elapsed().as_secs_f64(), ..Seen::default() }, Some(logs))
        }
        Work::Store { batches } => {
            let logs = open(1, OpenMode::CreateNew)?;
            (0..batches).try_for_each(|turn| logs.append(turn, BATCH_BYTES, true))?;
            block_on(engine.close()).map_err(|why| whole(&why))?;
            (Seen { bytes: (batches * BATCH_BYTES) as u64, ..Seen::default() }, None)
        }
    };
    let survives = engine.capabilities().survives;
    let words = match survives {
        Survives::Nothing => "nothing",
        Survives::Process => "the end of the process",
        Survives::PowerLoss => SURVIVES_POWER_LOSS,
    };
    Ok((Seen { survives: words.to_owned(), is_volatile: survives == Survives::Nothing, ..seen }, Some((logs, engine))))
}

fn of_floor(floor: Floor, order: &Order) -> Result<Seen, String> {
    let SyncedAppends { callers, logs, bytes } = order.work.synced_appends().ok_or(super::ONLY_SYNCED_APPENDS)?;
    let failed = |why| format!("cannot write in {}: {why}. Give another --data-dir", order.directory.display());
    let files = Files::create(floor, &order.directory, logs, bytes).map_err(failed)?;
    let seen = of_callers(order, callers, &|turn| files.append(turn).map(|()| bytes as u64).map_err(failed))?;
    Ok(Seen { survives: SURVIVES_POWER_LOSS.to_owned(), ..seen })
}

/// What a caller has done in the measurement.
#[derive(Default)]
struct Repeated {
    seconds: f64,
    bytes: u64,
    latencies: Latencies,
}

/// Repeats an operation, which returns its bytes, from the warm-up until the end. The measurement begins at `begins`.
fn repeat(
    order: &Order,
    begins: Instant,
    tells: bool,
    once: &mut dyn FnMut() -> Result<u64, String>,
) -> Result<Repeated, String> {
    while Instant::now() < begins {
        once()?;
    }
    if tells {
        part::send::<Seen>(&PartMessage::Begun);
    }
    let (mut done, began) = (Repeated::default(), Instant::now());
    let mut last = began;
    while last.duration_since(began).as_secs_f64() < order.seconds {
        done.bytes += once()?;
        // The clock is read once per operation.
        let now = Instant::now();
        done.latencies.record(now.duration_since(last));
        last = now;
    }
    Ok(Repeated { seconds: began.elapsed().as_secs_f64(), ..done })
}

fn after_warm_up(order: &Order) -> Instant {
    Instant::now() + Duration::from_secs_f64(order.warm_up_seconds)
}

/// The sum of the callers, each of which has worked for about the same time.
fn summed(callers: &[Repeated]) -> Seen {
    let mut latencies = Latencies::new();
    callers.iter().for_each(|caller| latencies.add(&caller.latencies));
    Seen {
        seconds: callers.iter().map(|caller| caller.seconds).sum::<f64>() / callers.len() as f64,
        count: latencies.count(),
        bytes: callers.iter().map(|caller| caller.bytes).sum(),
        latencies: latencies.counts(),
        ..Seen::default()
    }
}

/// The log has `first_bytes` before the warm-up.
fn of_one_caller(
    engine: &dyn WalEngine,
    order: &Order,
    first_bytes: u64,
    once: impl Fn(&mut Bench) -> Result<u64, String>,
) -> Result<Seen, String> {
    let mut log = Bench::open(engine)?;
    (0..first_bytes / READABLE_BATCH_BYTES as u64).try_for_each(|_| log.append(READABLE_BATCH_BYTES))?;
    Ok(summed(&[repeat(order, after_warm_up(order), true, &mut || once(&mut log))?]))
}

/// `once` gets a number that no other call gets.
fn of_callers(
    order: &Order,
    callers: usize,
    once: &(dyn Fn(usize) -> Result<u64, String> + Sync),
) -> Result<Seen, String> {
    let (begins, turns) = (after_warm_up(order), &AtomicUsize::new(0));
    let done: Result<Vec<Repeated>, String> = std::thread::scope(|scope| {
        let work =
            |caller| move || repeat(order, begins, caller == 0, &mut || once(turns.fetch_add(1, Ordering::Relaxed)));
        let threads: Vec<_> = (0..callers).map(|caller| scope.spawn(work(caller))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    Ok(summed(&done?))
}
