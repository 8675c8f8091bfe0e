//! The search for the highest rate within a latency. It only decides which rate is tried next.

/// The search ends when a rate has failed that is at most this factor above one that has passed.
pub const PRECISION: f64 = 1.05;
pub const PRECISION_QUICK: f64 = 1.5;
/// Lower rates give too few records for a 99th percentile.
const RATE_MIN: u32 = 50;
/// A rate is too high only after this many failed steps. One pause of a broker or of the machine must not end the search.
const FAILURES_MIN: usize = 2;

/// The next rate after these rates with their results, or `None` at the end. A failure below a rate that has passed is ignored.
pub fn next(tried: &[(u32, bool)], rate_max: u32, precision: f64) -> Option<u32> {
    let passed = tried.iter().filter(|(_, has_passed)| *has_passed).map(|(rate, _)| *rate).max();
    let failed = tried.iter().map(|(rate, _)| *rate).filter(|rate| Some(*rate) > passed).min();
    if failed.is_some() && tried.iter().filter(|(rate, _)| Some(*rate) == failed).count() < FAILURES_MIN {
        return failed;
    }
    match (passed, failed) {
        (None, failed) => failed.map(|failed| failed / 2).filter(|rate| *rate >= RATE_MIN),
        (Some(passed), None) => (passed < rate_max).then(|| passed.saturating_mul(2).min(rate_max)),
        (Some(passed), Some(failed)) => {
            let (low, high) = (f64::from(passed), f64::from(failed));
            let middle = (low * high).sqrt().round() as u32;
            (high > low * precision && middle > passed).then_some(middle)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result for a cluster that carries all rates up to `limit`.
    fn found(first: u32, limit: u32) -> Option<u32> {
        found_despite(None, first, limit)
    }

    /// The step with the index `slow_step` fails at any rate.
    fn found_despite(slow_step: Option<usize>, first: u32, limit: u32) -> Option<u32> {
        let mut tried = vec![(first, first <= limit && slow_step != Some(0))];
        while let Some(rate) = next(&tried, 100_000, PRECISION) {
            assert!(tried.len() < 16 * FAILURES_MIN && !tried.contains(&(rate, true)), "{rate} after {tried:?}");
            tried.push((rate, rate <= limit && slow_step != Some(tried.len())));
        }
        tried.into_iter().filter_map(|(rate, has_passed)| has_passed.then_some(rate)).max()
    }

    #[test]
    fn the_limit_is_found_from_below_and_from_above() {
        for (first, limit) in (100..100_000).step_by(97).flat_map(|limit| [(300, limit), (30_000, limit)]) {
            let rate = found(first, limit).expect("a rate passes");
            assert!(rate <= limit && f64::from(rate) * PRECISION >= f64::from(limit), "{rate} for {limit}");
        }
    }

    #[test]
    fn one_slow_step_does_not_change_the_result() {
        for slow_step in 0..12 {
            assert_eq!(found_despite(Some(slow_step), 300, 6_500), found(300, 6_500), "step {slow_step}");
        }
    }

    #[test]
    fn the_search_ends_at_its_bounds_and_between_neighbours() {
        assert_eq!([found(300, u32::MAX), found(300, 0), found(1, 3)], [Some(100_000), None, Some(3)]);
    }

    #[test]
    fn a_failure_below_a_passed_rate_does_not_limit_the_search() {
        assert_eq!(
            next(&[(300, false), (1_000, true), (4_000, false), (4_000, false)], 100_000, PRECISION),
            Some(2_000)
        );
    }
}
