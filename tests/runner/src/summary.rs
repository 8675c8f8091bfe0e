//! Counts the results, and names what has failed and what has not run.

use crate::jobs::Ended;
use std::collections::BTreeSet;
use std::fmt;

/// The end of a failed test's output is shown, up to so many lines. The log has the rest.
const LINES_MAX: usize = 40;
const LINE_CHARS_MAX: usize = 600;

#[derive(Default)]
pub struct Summary {
    pub passed: usize,
    /// The name of each failed test, with the reason.
    pub failed: Vec<String>,
    /// Parts that this run has not repeated. Their tests count as passed.
    pub passed_before: Vec<&'static str>,
    /// Parts of the level that `--affected` has not selected.
    pub unaffected: Vec<&'static str>,
    /// Parts that were not selected.
    pub left_out: Vec<&'static str>,
    /// What was selected, but cannot run on this machine, with the reason.
    pub not_run: Vec<String>,
    /// The checks that tests have left out on this machine, each with its part.
    pub omitted: BTreeSet<String>,
    pub lacks_slow_tests: bool,
    /// They do not fail the run.
    pub warnings: Vec<String>,
}

fn shortened(line: &str) -> String {
    line.chars().take(LINE_CHARS_MAX).collect()
}

/// The panics of a process and the end of its output.
pub fn excerpt(ended: &Ended) -> String {
    let lines: Vec<_> = ended.output.lines().collect();
    let tail = lines.len().saturating_sub(LINES_MAX);
    let follows_panic = |at: &usize| lines[at.saturating_sub(3)..=*at].iter().any(|line| line.contains("panicked at"));
    let shown = (0..tail).filter(follows_panic).take(LINES_MAX).chain(tail..lines.len());
    let shown: Vec<_> = shown.map(|at| format!("    {}\n", shortened(lines[at]))).collect();
    format!("{}    The whole output: {}", shown.concat(), ended.log.display())
}

/// A test prints `NOT RUN: REASON` for a check that it cannot make on this machine.
pub fn omissions(ended: &Ended) -> impl Iterator<Item = &str> {
    ended.output.lines().filter_map(|line| Some(line.split_once("NOT RUN: ")?.1))
}

/// Those tests of a process that have not passed.
pub fn failed_among<'a>(tests: &'a [String], ended: &Ended) -> Vec<&'a String> {
    if ended.succeeded() {
        return Vec::new();
    }
    let failed: Vec<_> = tests.iter().filter(|test| !ended.output.contains(&format!("test {test} ... ok"))).collect();
    // The process may fail after its last test.
    if failed.is_empty() { tests.iter().collect() } else { failed }
}

impl Summary {
    /// Counts the tests of one process, and returns the new failures.
    pub fn count(&mut self, part: &str, tests: &[String], ended: &Ended) -> &[String] {
        let failed = failed_among(tests, ended);
        let line_with = |words| ended.output.lines().find(|line| line.contains(words)).map(shortened);
        let why = match ended.status {
            None => format!("no result within the time limit of {} s", ended.took.as_secs()),
            // The simulator's line has the seed.
            Some(status) => line_with("breaks a rule").unwrap_or_else(|| status.to_string()),
        };
        self.omitted.extend(omissions(ended).map(|why| format!("a check of {part}: {why}")));
        self.passed += tests.len() - failed.len();
        let before = self.failed.len();
        self.failed.extend(failed.iter().map(|test| format!("{part}: {test} ({why})")));
        &self.failed[before..]
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (parts, what) in [
            (&self.passed_before, "passed before with the same inputs (--again repeats them)"),
            (&self.unaffected, "skipped, since they do not test the changed folders"),
            (&self.left_out, "skipped, since they were not selected (./tests/run NAME runs one)"),
        ] {
            if !parts.is_empty() {
                writeln!(f, "{} parts {what}: {}", parts.len(), parts.join(" "))?;
            }
        }
        if self.lacks_slow_tests {
            writeln!(f, "the tests in tests/runner/src/slow.rs were skipped (./tests/run PART runs those of a part)")?;
        }
        self.warnings.iter().try_for_each(|what| writeln!(f, "WARNING: {what}"))?;
        self.not_run.iter().chain(&self.omitted).try_for_each(|what| writeln!(f, "NOT RUN: {what}"))?;
        self.failed.iter().try_for_each(|what| writeln!(f, "FAILED: {what}"))?;
        let skipped = self.unaffected.len() + self.left_out.len() + self.not_run.len();
        write!(f, "{} passed, {} failed, {skipped} skipped", self.passed, self.failed.len())
    }
}
