//! When a run warns about its processor time.

use chronik_runner::budget::{Used, warnings};
use chronik_runner::part::Level;
use chronik_runner::plan::{BUDGETS, PARTS};
use std::time::Duration;

const BUILD: Duration = Duration::from_secs(1_000);

/// The warnings of a run in which each of these parts has used so many seconds.
fn warned(level: Level, seconds: &[(&str, u64)]) -> Vec<String> {
    let used = seconds.iter().map(|(name, seconds)| Used {
        part: PARTS.iter().find(|part| part.name == *name).expect(name),
        processor_time: Duration::from_secs(*seconds),
    });
    warnings(level, &Vec::from_iter(used), BUILD)
}

#[test]
fn a_level_is_warned_above_its_budget_and_lints_do_not_count() {
    let [quick, ci] = [0, 1].map(|at| BUILD.mul_f64(BUDGETS[at].builds).as_secs());
    assert_eq!(warned(Level::Ci, &[("broker", quick), ("clients", ci - quick), ("lints", ci)]), [""; 0]);

    let above_quick = warned(Level::Ci, &[("broker", quick), ("libraries", 1)]);
    let beginning = format!("the tests of --quick took {} s of processor time. Their budget is {quick} s", quick + 1);
    assert!(above_quick.len() == 1 && above_quick[0].starts_with(&beginning), "{above_quick:?}");

    let above_ci = warned(Level::Ci, &[("broker", quick), ("fixed-seeds", ci - quick + 2)]);
    assert!(above_ci.len() == 1 && above_ci[0].starts_with("the tests of --ci "), "{above_ci:?}");
    assert_eq!(
        warned(Level::Quick, &[("clients", 2 * ci)]),
        [""; 0],
        "a quick run has no budget for named parts of CI"
    );
}
