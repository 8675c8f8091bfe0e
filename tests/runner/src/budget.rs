//! The budgets of processor time for the quick run and for CI.
//!
//! A budget is a multiple of the time of the run's own build, so it holds on fast and on slow machines. Commands that compile,
//! such as the lints, do not count.

use crate::part::{Level, Part};
use crate::plan::BUDGETS;
use std::time::Duration;

/// The processor time that a part has used in this run.
pub struct Used {
    pub part: &'static Part,
    pub processor_time: Duration,
}

/// A warning for each level up to `level` whose tests have used more than its budget. `build` is the processor time of a build of
/// all the project's crates.
pub fn warnings(level: Level, used: &[Used], build: Duration) -> Vec<String> {
    let mut warnings = Vec::new();
    for budget in BUDGETS.iter().filter(|budget| budget.level <= level) {
        let counted = used.iter().filter(|it| it.part.level <= budget.level && it.part.checks.is_empty());
        let sum: Duration = counted.map(|it| it.processor_time).sum();
        let limit = build.mul_f64(budget.builds);
        if sum > limit {
            warnings.push(format!(
                "the tests of {} took {} s of processor time. Their budget is {} s, which is {} times the build. Add slow tests \
                 to tests/runner/src/slow.rs; target/tests-times has their times",
                budget.option,
                sum.as_secs(),
                limit.as_secs(),
                budget.builds
            ));
        }
    }
    warnings
}

/// The processor time that the tests of a level may use, with those of the levels before it.
pub struct Budget {
    pub level: Level,
    pub option: &'static str,
    /// As a multiple of the build.
    pub builds: f64,
}
