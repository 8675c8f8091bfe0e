//! Measures the overhead of the plug-in interface: the segment engine compiled in, and as a plug-in, in turns within
//! one run.
//!
//! ```sh
//! cargo build --release -p chronik-plugin-segment --example boundary
//! cargo rustc --release -p chronik-plugin-segment --lib --crate-type cdylib
//! target/release/examples/boundary
//! target/release/examples/boundary 'append 64'    # only benchmarks with this in their name
//! target/release/examples/boundary 'append 64' 1800    # with this number of rounds
//! ```
//!
//! The second command builds the plug-in as plug-in authors do, as a `cdylib` alone. Only then is it optimised across
//! crates, like the engine that is compiled in.
//!
//! The engines take turns in short windows. The time of each call is measured. The result of a window is the mean of
//! its calls without the longest ones, during which another process had the processor. Appends are made as leaders make
//! them, each with newly received bytes. Reads are served from the tail in memory, so that the call itself is measured.
//!
//! The addresses of the data in memory and in the page cache affect the times more than the interface does. So each
//! window ends with an empty log, and the next one gets the same memory. The first calls of a window are not counted,
//! because nothing leaves the log's memory until it is full.
//!
//! The engine that is compiled in has two windows in each round, with separate logs. The plug-in is compared with the
//! mean of both. The difference between the two shows the precision of the measurement.

use bytes::Bytes;
use chronik_base::batch::HEADER_BYTES;
use chronik_base::ids::Offset;
use chronik_base::payload::Payload;
use chronik_base::pending::Pending;
use chronik_base::wal::{OpenMode, OpenOptions, ReadRange, Run, WalEngine};
use chronik_conformance::wal::{Log, id, run_of};
use chronik_plugin_host::{PluginEngine, PluginOptions};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use futures::executor::block_on;
use std::cell::Cell;
use std::env;
use std::hint::black_box;
use std::time::{Duration, Instant};

// The broker's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Duration of the counted part of a window.
const WINDOW: Duration = Duration::from_millis(15);
/// Default number of rounds.
const ROUNDS: usize = 180;
/// Number of calls at the beginning of a window that are not counted. This many batches of 64 KiB fill the part of a
/// log that is kept in memory.
const UNCOUNTED: usize = 128;
/// Percentage of a window's calls that are discarded, the longest ones.
const LONGEST_PERCENT: usize = 5;
/// Number of calls that are timed together if one call takes less than reading the clock.
const TOGETHER: u32 = 64;

/// Makes one call and returns its duration.
type Timed<'a> = dyn Fn(&Side) -> Duration + 'a;

struct Side {
    engine: Box<dyn WalEngine>,
    log: Log,
    /// Stored here, so that an append is measured without reading the log's state.
    end: Cell<i64>,
}

impl Side {
    fn over(engine: impl WalEngine + 'static) -> Self {
        let options = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 64 << 20 };
        let wal = block_on(engine.open(id(1), options)).expect("it opens");
        Self { log: Log { wal }, engine: Box::new(engine), end: Cell::new(0) }
    }

    /// Appends the content as one batch, like a leader: with a newly written header, and records that are a part of the
    /// received request.
    fn append(&self, content: &[u8], durably: bool) -> Duration {
        let (base, next_offset) = (Offset(self.end.get()), Offset(self.end.get() + 1));
        let records = Bytes::copy_from_slice(content).slice(HEADER_BYTES..);
        let header = content.first_chunk::<HEADER_BYTES>().expect("it begins with one");
        let bytes = Payload::batch(header, records.clone());
        let run = Run { base, next_offset, bytes, ..run_of(0, 1, 0, 0, 0) };
        let began = Instant::now();
        let ordered = Pending::start(|done| self.log.wal.append(run, done).expect("it takes it"));
        drop(records);
        self.log.wal.write_queued();
        block_on(ordered).expect("it is written");
        if durably {
            block_on(self.log.sync());
        }
        let took = began.elapsed();
        self.end.set(next_offset.0);
        took
    }

    fn empty(&self) {
        block_on(self.log.reset(0)).expect("it empties");
        self.end.set(0);
    }

    fn read(&self, bytes: usize) {
        let end = Offset(self.end.get());
        let range = ReadRange { from: Offset(end.0 - 1), upto: end, max_bytes: bytes, min_one: true };
        black_box(block_on(self.log.try_read(range)).expect("it reads"));
    }

    /// The mean duration of a call in nanoseconds.
    fn window(&self, call: &Timed<'_>) -> f64 {
        self.append(&content_of(64 << 10), false);
        for _ in 0..UNCOUNTED {
            call(self);
        }
        let mut took = Vec::new();
        let began = Instant::now();
        while began.elapsed() < WINDOW {
            took.push(call(self).as_nanos() as f64);
        }
        self.empty();
        took.sort_unstable_by(f64::total_cmp);
        took.truncate((took.len() * (100 - LONGEST_PERCENT)).div_ceil(100));
        took.iter().sum::<f64>() / took.len() as f64
    }
}

fn content_of(bytes: usize) -> Bytes {
    run_of(0, 1, 0, 0, bytes).bytes.to_bytes()
}

fn timed(call: impl Fn()) -> Duration {
    let began = Instant::now();
    (0..TOGETHER).for_each(|_| call());
    began.elapsed() / TOGETHER
}

/// The median and its 95 % confidence interval (order statistics with the normal approximation).
fn median(mut of: Vec<f64>) -> (f64, f64, f64) {
    of.sort_unstable_by(f64::total_cmp);
    let (half, far) = (of.len() as f64 / 2.0, 0.98 * (of.len() as f64).sqrt());
    let at = |index: f64| of[(index.max(0.0) as usize).min(of.len() - 1)];
    (at(half), at(half - far), at(half + far))
}

/// The overhead in each round's pair of windows: `(one, other)`.
fn compared(rounds: impl Iterator<Item = (f64, f64)> + Clone) -> String {
    let (adds, ..) = median(rounds.clone().map(|(one, other)| one - other).collect());
    let (ratio, low, high) = median(rounds.map(|(one, other)| one / other).collect());
    format!("{adds:>6.0} ns  {ratio:.3} ({low:.3} to {high:.3})")
}

fn main() {
    let scratch = tempfile::tempdir().expect("a directory");
    let library = chronik_kit::built::plugin("segment");
    let at = |name: &str| scratch.path().join(name);
    let built_in = |name: &str| SegmentEngine::start(at(name), SegmentOptions::default()).expect("it starts");
    let plugin = PluginEngine::start(PluginOptions::new(library, at("plug-in"))).expect("it starts");
    let sides = [Side::over(built_in("built-in")), Side::over(built_in("again")), Side::over(plugin)];
    let (large, small) = (content_of(64 << 10), content_of(200));
    let calls: [(&str, &Timed<'_>); 7] = [
        ("append 64 KiB, written", &|side| side.append(&large, false)),
        ("append 64 KiB, durable", &|side| side.append(&large, true)),
        ("read 64 KiB of the tail", &|side| timed(|| side.read(64 << 10))),
        ("append 200 B, written", &|side| side.append(&small, false)),
        ("append 200 B, durable", &|side| side.append(&small, true)),
        ("read 200 B of the tail", &|side| timed(|| side.read(200))),
        ("state", &|side| timed(|| _ = black_box(side.log.state()))),
    ];
    println!("{:<24} {:>11}   {:<38} {:<38}", "", "compiled in", "the same again adds", "as a plug-in adds");
    let wanted = env::args().nth(1).unwrap_or_default();
    let rounds = env::args().nth(2).map_or(ROUNDS, |rounds| rounds.parse().expect("a number of rounds"));
    for (name, call) in calls.into_iter().filter(|(name, ..)| name.contains(&wanted)) {
        let round = |round: usize| {
            // Rotates the order of the windows, so that each order is equally frequent.
            let first = round % 3;
            let (second, third) = ((first + 1) % 3, (first + 2) % 3);
            let order = if (round / 3).is_multiple_of(2) { [first, second, third] } else { [first, third, second] };
            let mut took = [0.0; 3];
            order.into_iter().for_each(|side| took[side] = sides[side].window(call));
            took
        };
        let took: Vec<_> = (0..rounds).map(round).collect();
        let built_in = |[one, again, _]: &[f64; 3]| (one + again) / 2.0;
        let again = compared(took.iter().map(|[one, again, _]| (*again, *one)));
        let through = compared(took.iter().map(|took| (took[2], built_in(took))));
        println!("{name:<24} {:>8.0} ns   {again:<38} {through:<38}", median(took.iter().map(built_in).collect()).0);
    }
    // Close the engines before the end of the process destroys static data of the plug-in library.
    sides.iter().for_each(|side| block_on(side.engine.close()).expect("it closes"));
}
