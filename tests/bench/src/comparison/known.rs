//! What a run has found so far. It is printed if a signal or a failure ends the run.

use super::{Fact, Report, table};
use std::io::Write;

/// The state of a broker's warm-up.
#[derive(Clone, Debug)]
pub struct Warmed {
    pub name: String,
    /// The turns, their rates, and why the warm-up has ended.
    pub about: String,
    /// True if the warm-up has reached its limit before the rate was steady.
    pub is_unsteady: bool,
}

#[derive(Default)]
pub struct Known {
    warmed: Vec<Warmed>,
    pub report: Option<Report>,
    /// Whether a report was printed.
    is_printed: bool,
}

impl Known {
    /// Replaces the earlier state of the same warm-up.
    pub fn warmed(&mut self, state: Warmed) {
        self.warmed.retain(|earlier| earlier.name != state.name);
        self.warmed.push(state);
    }

    /// The warm-ups, for the conditions of a report.
    pub fn conditions(&self) -> Vec<Fact> {
        self.warmed.iter().map(|it| Fact::new(format!("{} warmed", it.name), &*it.about)).collect()
    }

    /// A note for the report if a broker was not steady.
    pub fn note(&self) -> Option<String> {
        let unsteady: Vec<&str> = self.warmed.iter().filter(|it| it.is_unsteady).map(|it| it.name.as_str()).collect();
        (!unsteady.is_empty()).then(|| {
            format!(
                "Not steady at the end of the warm-up: {}. The conditions show the last rates. If they still improve, give a \
                 larger --warm-up-max.",
                unsteady.join("; ")
            )
        })
    }

    /// Prevents later output. Returns false if a report was printed before.
    pub fn end(&mut self) -> bool {
        self.warmed.clear();
        !std::mem::replace(&mut self.is_printed, true)
    }

    /// Prints the report so far, or the warm-up if no case is complete. Neither is printed twice.
    pub fn print(&mut self, as_json: bool) {
        // An error means that the output was closed.
        let _ = match self.report.take() {
            None => write!(std::io::stderr(), "{}", self.take_warm_up()),
            Some(_) if !self.end() => Ok(()),
            Some(report) if as_json => {
                writeln!(std::io::stdout(), "{}", serde_json::to_string_pretty(&report).unwrap_or_default())
            }
            Some(report) => write!(std::io::stdout(), "\n{}", table::text(&report)),
        };
    }

    /// The warm-ups as text. They are forgotten.
    pub fn take_warm_up(&mut self) -> String {
        let lines: String = self.conditions().iter().map(|fact| format!("  {}: {}\n", fact.name, fact.value)).collect();
        self.warmed.clear();
        if lines.is_empty() { lines } else { format!("\nNo case is complete. The warm-up so far:\n{lines}") }
    }
}
