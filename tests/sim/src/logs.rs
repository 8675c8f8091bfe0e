//! Prints the brokers' own log lines, with the simulated time and the number of the life of the node.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

thread_local! {
    /// The simulated time in microseconds, and the process whose code runs.
    static RUNNING: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

/// Records which process runs from now on. Its log lines name it.
pub fn runs(now_us: u64, process: u64) {
    RUNNING.set((now_us, process));
}

struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let (now_us, process) = RUNNING.get();
        let at = Duration::from_micros(now_us).as_secs_f64() * 1_000.0;
        write!(writer, "{at:>10.3} ms    life {process}:")
    }
}

/// Prints the lines of this level and above from now on.
pub fn print(level: LevelFilter) {
    tracing_subscriber::fmt()
        .with_max_level(level)
        .with_ansi(false)
        .with_target(false)
        .with_timer(SimulatedTime)
        .init();
}
