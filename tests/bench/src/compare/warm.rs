//! The warm-up before the rounds: all brokers work until their rate is steady, or until a time limit. A JVM compiles
//! frequently used code only after some time, which must not affect the first candidate. All brokers get the same
//! warm-up, whether they need it or not.

use crate::BenchError;
use crate::comparison::known::Warmed;
use crate::comparison::options::Run;
use crate::report::readable;
use clap::Args;
use std::time::{Duration, Instant};

/// Number of successive turns that must be similar.
const ALIKE: usize = 3;
/// Maximum relative difference from the highest of them.
const WITHIN: f64 = 0.05;
/// Keeps the warm-up shorter than the rounds. On a busy machine, or on one processor, a rate may never become steady.
const SECONDS_MAX: u64 = 60;

#[derive(Args, Clone, Copy, Debug)]
pub struct WarmUpArgs {
    /// No further turn of a broker's warm-up begins after this time. The report says if the broker was not steady.
    #[arg(long, value_name = "SECONDS", default_value_t = SECONDS_MAX, value_parser = clap::value_parser!(u64).range(0..=3600))]
    warm_up_max: u64,
}

/// When a warm-up ends although the rate is not steady. It always has one turn.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// After the first turn.
    Quick,
    Time(Duration),
}

impl WarmUpArgs {
    /// The limit for each of the `parts` of a broker's warm-up.
    pub fn limit(self, quick: bool, parts: usize) -> Limit {
        if quick { Limit::Quick } else { Limit::Time(Duration::from_secs(self.warm_up_max).div_f64(parts as f64)) }
    }
}

/// Repeats a turn until its rate is steady, and adds the result to the report. `turn` returns the rate in `unit`, or
/// infinity if the turn does not count.
pub fn until_steady(
    run: &Run<'_>,
    name: &str,
    unit: &str,
    limit: Limit,
    mut turn: impl FnMut() -> Result<f64, BenchError>,
) -> Result<(), BenchError> {
    let (mut rates, began) = (Vec::new(), Instant::now());
    loop {
        let rate = run.unless_stopped(&mut turn)?;
        rates.push(rate);
        let took = began.elapsed();
        let end = End::after(&rates, took, limit);
        let shown = |rate: &f64| if rate.is_finite() { readable(*rate) } else { "(not counted)".to_owned() };
        let last: Vec<String> = rates[rates.len().saturating_sub(ALIKE)..].iter().map(shown).collect();
        let why = end.map_or("not finished".to_owned(), End::words);
        let about =
            format!("{} turns in {} s, the last with {} {unit}; {why}", rates.len(), took.as_secs(), last.join(", "));
        run.warmed(Warmed { name: name.to_owned(), about, is_unsteady: end == Some(End::Time) });
        if rate.is_finite() {
            eprintln!("warming {name}: {} {unit}", readable(rate));
        }
        if end.is_some() {
            return Ok(());
        }
    }
}

/// Why a warm-up has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Steady,
    Quick,
    Time,
}

impl End {
    /// `None` if another turn follows.
    fn after(rates: &[f64], took: Duration, limit: Limit) -> Option<Self> {
        match limit {
            Limit::Quick => Some(End::Quick),
            _ if is_flat(rates) => Some(End::Steady),
            Limit::Time(max) => (took >= max).then_some(End::Time),
        }
    }

    fn words(self) -> String {
        let percent = WITHIN * 100.0;
        match self {
            End::Steady => format!("steady within {percent} %"),
            End::Quick => "not checked (--quick)".to_owned(),
            End::Time => format!("not steady within {percent} % at the time limit (--warm-up-max)"),
        }
    }
}

fn is_flat(rates: &[f64]) -> bool {
    let Some(last) = rates.len().checked_sub(ALIKE).map(|from| &rates[from..]) else { return false };
    let highest = last.iter().copied().fold(f64::MIN, f64::max);
    let lowest = last.iter().copied().fold(f64::MAX, f64::min);
    highest.is_finite() && lowest >= highest * (1.0 - WITHIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_similar_rates_in_a_row_are_steady() {
        assert!(!is_flat(&[]) && !is_flat(&[1.0, 1.0]));
        assert!(!is_flat(&[100.0, 100.0, 100.0, 120.0]));
        assert!(!is_flat(&[f64::INFINITY; ALIKE]));
        assert!(is_flat(&[10.0, 100.0, 98.0, 102.0]));
    }

    #[test]
    fn a_warm_up_ends_when_it_is_steady_or_at_the_time_limit() {
        let args = WarmUpArgs { warm_up_max: 60 };
        let end = |rates: &[f64], seconds, limit| End::after(rates, Duration::from_secs(seconds), limit);
        let rising = [1.0, 2.0, 3.0, 4.0];
        assert_eq!(end(&rising, 59, args.limit(false, 1)), None);
        assert_eq!(end(&rising, 60, args.limit(false, 1)), Some(End::Time));
        assert_eq!(end(&rising, 15, args.limit(false, 4)), Some(End::Time));
        assert_eq!(end(&[7.0; ALIKE], 99, args.limit(false, 1)), Some(End::Steady));
        assert_eq!(end(&[7.0], 0, args.limit(true, 1)), Some(End::Quick));
    }
}
