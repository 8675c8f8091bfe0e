//! Checks whether a load generator has kept its schedule. If not, the measured latencies are partly its own.

use crate::stats::Latencies;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Maximum part of the records that may be sent late.
const LATE_SHARE: f64 = 0.01;
/// A record is late if the delay exceeds the interval between two records, but at least this: the system's timers are
/// not more precise.
const LATE_MICROS_MIN: f64 = 1_000.0;

/// Returns the reason why the latencies do not count, if any.
pub fn judge(lag: &Latencies, per_second: f64) -> Option<String> {
    let late = lag.micros(1.0 - LATE_SHARE);
    let allowed = (1e6 / per_second).max(LATE_MICROS_MIN);
    (late > allowed).then(|| {
        format!("the generator lagged: one record in a hundred was sent more than {late:.0} µs late ({allowed:.0} µs are allowed)")
    })
}

/// The rates that [`rate_that_holds`] chooses from. They are few, so that runs on one machine mostly have the same.
const RATES: [f64; 5] = [1_000.0, 500.0, 200.0, 100.0, 50.0];
/// Timers are later during a measurement than during this short trial, by up to this factor.
const RESERVE: f64 = 2.0;

/// The highest rate whose schedule a generator can keep on this machine while all processors are busy.
pub fn rate_that_holds() -> f64 {
    let (is_over, mut lag) = (AtomicBool::new(false), Latencies::new());
    std::thread::scope(|scope| {
        for _ in 0..2 * std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        scope.spawn(|| {
            crate::load::raise_priority(crate::load::SENDER_NICE);
            let began = Instant::now();
            for due in (0..500).map(|ms| began + Duration::from_millis(ms)) {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                lag.record(due.elapsed());
            }
            is_over.store(true, Ordering::Relaxed);
        });
    });
    RATES.into_iter().find(|rate| judge(&lag, rate * RESERVE).is_none()).unwrap_or(RATES[RATES.len() - 1])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_few_records_may_be_late() {
        let lag = |late: u32| {
            let mut lag = Latencies::new();
            (0..1_000).for_each(|number| lag.record(Duration::from_micros(if number < late { 20_000 } else { 10 })));
            lag
        };
        assert_eq!(judge(&lag(5), 1000.0), None);
        assert!(judge(&lag(20), 1000.0).is_some_and(|why| why.contains("the generator lagged")));
        assert_eq!(judge(&lag(20), 10.0), None, "at ten records per second, 20 ms are acceptable");
    }
}
