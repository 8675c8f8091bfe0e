//! The report of a comparison: all measured values and the conditions.
//!
//! - [`summary`]: computes medians, intervals and ratios from the rounds.
//! - [`ack_stages`]: the stages of acknowledged records.
//! - [`table`], [`html`] (with [`chart`]): human-readable output. `--json` writes the report itself.
//! - [`decision`]: the table at the beginning, with its [`setting`] and the curves of a [`sweep`]. [`files`]: writes the files.
//! - [`baseline`]: changes since an earlier report. [`known`]: the results of a run that ends early.
//! - [`options`]: the command-line options of all comparisons.

pub mod ack_stages;
pub mod baseline;
pub mod chart;
pub mod decision;
pub mod files;
pub mod html;
pub mod known;
pub mod options;
pub mod setting;
pub mod summary;
pub mod sweep;
pub mod table;

use crate::runner::{Better, LinkFigures};
use crate::stats::Interval;
use serde::{Deserialize, Serialize};

/// The version of the report's format. Other versions are not read.
pub const FORMAT: u32 = 1;

/// A report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    pub format: u32,
    pub benchmark: String,
    /// The command line.
    pub command: String,
    /// Start time in seconds since 1970.
    pub began: u64,
    pub took_seconds: f64,
    pub seed: u64,
    pub rounds: usize,
    pub candidates: Vec<String>,
    /// The candidate that ratios refer to.
    pub reference: String,
    pub machine: Vec<Fact>,
    /// Other conditions, such as durability, encryption and versions.
    pub conditions: Vec<Fact>,
    pub cases: Vec<Case>,
    pub notes: Vec<String>,
    #[serde(default)]
    pub decision: decision::Decision,
}

impl Report {
    /// Everything that a repetition needs.
    pub fn all_conditions(&self) -> Vec<Fact> {
        let began = time::OffsetDateTime::from_unix_timestamp(self.began.cast_signed());
        let began =
            began.map(|at| format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute())).unwrap_or_default();
        let seconds = self.took_seconds as u64;
        let of_run = [
            Fact::new("command", &*self.command),
            Fact::new("date", began),
            Fact::new("duration", format!("{} min {} s", seconds / 60, seconds % 60)),
            Fact::new("rounds", format!("{} in balanced random order, seed {}", self.rounds, self.seed)),
        ];
        of_run.into_iter().chain(self.machine.iter().chain(&self.conditions).cloned()).collect()
    }
}

/// A name and a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    pub name: String,
    pub value: String,
}

impl Fact {
    pub fn new(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self { name: name.into(), value: value.into() }
    }
}

/// A kind of work with the results of all candidates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Case {
    pub name: String,
    pub about: String,
    pub rounds: usize,
    /// Number of rounds that were disturbed and repeated.
    pub made_again: usize,
    pub candidates: Vec<Candidate>,
    pub ratios: Vec<Compared>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Candidate {
    pub name: String,
    pub facts: Vec<Fact>,
    /// Number of rounds whose latencies do not count because the generator lagged, with the reason for the first one.
    pub invalid_rounds: usize,
    pub invalid_because: Option<String>,
    /// Why figures are missing in a round, if so.
    #[serde(default)]
    pub missing_because: Option<String>,
    pub figures: Vec<Summary>,
    pub latencies: Vec<Distribution>,
    /// The stages of acknowledged records over all rounds, if the broker has these metrics. Reports of earlier releases
    /// do not contain them.
    #[serde(default)]
    pub stages: Vec<Stage>,
    /// The medians of each link that has carried data.
    #[serde(default)]
    pub links: Vec<LinkFigures>,
}

impl Candidate {
    /// The reason to show in the place of a figure that other candidates have.
    pub fn why_missing(&self) -> &str {
        self.missing_because.as_deref().or(self.invalid_because.as_deref()).unwrap_or("not measured")
    }
}

/// A stage of acknowledged records; see [`ack_stages`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stage {
    /// Stages in the same row may be added.
    pub row: String,
    pub name: String,
    /// Number of measured batches.
    pub count: u64,
    pub mean_micros: f64,
    /// `None` if it is unknown.
    pub p99_micros_at_most: Option<f64>,
}

/// A figure over all rounds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    pub name: String,
    pub unit: String,
    pub better: Better,
    pub median: f64,
    /// The 95 % confidence interval of the median; `None` with fewer than six rounds.
    pub interval: Option<Interval>,
    /// The value in each round; `None` if it does not count.
    pub values: Vec<Option<f64>>,
}

impl Summary {
    /// The end of the interval, or the median without one.
    pub fn highest(&self) -> f64 {
        self.interval.map_or(self.median, |interval| interval.high)
    }
}

/// A latency distribution over all rounds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Distribution {
    pub name: String,
    pub count: u64,
    /// Quantiles with their latency in microseconds. The last one is the maximum.
    pub micros: Vec<(f64, f64)>,
}

/// The interpretation of a ratio.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Better,
    Worse,
    /// Higher or lower, for a figure that is no goal.
    Differs,
    NoDifference,
    TooFewPairs,
}

/// A candidate's figure relative to the reference's, from pairs of the same round.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Compared {
    pub figure: String,
    pub candidate: String,
    pub ratio: f64,
    pub interval: Option<Interval>,
    pub pairs: usize,
    pub verdict: Verdict,
}

impl Verdict {
    pub fn of(ratio: &crate::stats::Ratio, better: Better) -> Self {
        let Some(interval) = ratio.interval else { return Verdict::TooFewPairs };
        if interval.covers(1.0) {
            return Verdict::NoDifference;
        }
        match (better, interval.low > 1.0) {
            (Better::Neither, _) => Verdict::Differs,
            (Better::Higher, true) | (Better::Lower, false) => Verdict::Better,
            (Better::Higher, false) | (Better::Lower, true) => Verdict::Worse,
        }
    }

    pub fn words(self) -> &'static str {
        match self {
            Verdict::Better => "better",
            Verdict::Worse => "worse",
            Verdict::Differs => "differs",
            Verdict::NoDifference => "no difference seen",
            Verdict::TooFewPairs => "too few rounds to tell",
        }
    }
}
