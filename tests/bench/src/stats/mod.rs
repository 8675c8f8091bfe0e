//! The order of turns, and the evaluation of rounds.
//!
//! Pure functions: they use no clock or files, and random numbers come from a seed.

pub mod interval;
pub mod latencies;
pub mod order;

pub use chronik_base::rng::Rng;
pub use interval::{Interval, PAIRS_MIN, Ratio, median, median_interval, paired, unpaired};
pub use latencies::Latencies;
pub use order::Order;
