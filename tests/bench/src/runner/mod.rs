//! Compares several candidates with the same work in turns: the values of a turn, and of all rounds.

pub mod lag;
pub mod progress;
pub mod rounds;
pub mod stop;

pub use rounds::{CaseGroup, Outcomes, Plan, run};

use crate::ack_stages::Stages;
use crate::stats::Latencies;
use serde::{Deserialize, Serialize};

/// The better direction of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Better {
    Higher,
    Lower,
    /// The figure explains others and is no goal.
    Neither,
}

impl Better {
    /// The direction between two texts; nothing for a figure that is no goal.
    pub fn remark(self, before: &str, after: &str) -> String {
        match self {
            Better::Higher => format!("{before}higher is better{after}"),
            Better::Lower => format!("{before}lower is better{after}"),
            Better::Neither => String::new(),
        }
    }
}

/// A measured quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figure {
    pub name: &'static str,
    pub unit: &'static str,
    pub better: Better,
}

impl Figure {
    pub const fn higher(name: &'static str, unit: &'static str) -> Self {
        Self { name, unit, better: Better::Higher }
    }

    pub const fn lower(name: &'static str, unit: &'static str) -> Self {
        Self { name, unit, better: Better::Lower }
    }

    pub const fn neither(name: &'static str, unit: &'static str) -> Self {
        Self { name, unit, better: Better::Neither }
    }
}

/// One direction of a link between nodes, as its sender reports it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LinkFigures {
    pub name: String,
    pub round_trip_ms: f64,
    pub window_kib: f64,
    pub lost_percent: f64,
    pub retransmitted_percent: f64,
}

impl LinkFigures {
    /// The titles of [`Self::values`].
    pub const TITLES: [&str; 4] = ["round trip, ms", "window, KiB", "packets lost, %", "bytes sent again, %"];

    pub fn values(&self) -> [f64; 4] {
        [self.round_trip_ms, self.window_kib, self.lost_percent, self.retransmitted_percent]
    }
}

/// The results of a case in one turn.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// In the order of the output.
    pub figures: Vec<(Figure, f64)>,
    pub latencies: Vec<(&'static str, Latencies)>,
    /// Properties of the candidate that are the same in all rounds, such as its number of sockets.
    pub facts: Vec<(&'static str, String)>,
    /// The stages of acknowledged records, including the warm-up, if the broker has these metrics.
    pub stages: Stages,
    pub links: Vec<LinkFigures>,
    /// Why the latencies do not count, if so.
    pub invalid: Option<String>,
    /// Why figures are missing, if so.
    pub missing: Option<String>,
}

impl Observation {
    /// A turn without figures.
    pub fn missing(why: impl Into<String>) -> Self {
        Self { missing: Some(why.into()), ..Self::default() }
    }

    pub fn figure(mut self, figure: Figure, value: f64) -> Self {
        self.figures.push((figure, value));
        self
    }

    /// Adds a figure whose value may be unknown.
    pub fn figure_if_known(self, figure: Figure, value: Option<f64>) -> Self {
        match value {
            Some(value) => self.figure(figure, value),
            None => self,
        }
    }
}

/// A case: a kind of work and what is measured.
#[derive(Clone, Debug)]
pub struct Case {
    pub name: String,
    /// A description in one sentence.
    pub about: String,
}

/// The results of a case in all rounds.
#[derive(Clone)]
pub struct Outcome {
    pub case: Case,
    /// For each candidate the results of all rounds that count, which are the same for all.
    pub observed: Vec<Vec<Observation>>,
    /// Number of rounds that were repeated because a hypervisor took away processor time.
    pub made_again: usize,
}
