//! What the bottleneck has done during a measurement. These figures do not depend on what a transport reports.

use super::{competitor, relay};
use crate::runner::{Figure, Observation};
use std::time::Instant;

pub const USED: Figure = Figure::higher("bandwidth used for payload", "%");
pub const DROPPED: Figure = Figure::lower("packets dropped by the path", "%");
const QUEUED: Figure = Figure::lower("wait in the queue of the path, mean", "ms");
pub const COMPETITOR: Figure = Figure::neither("competing flow", "MB/s");

pub struct Meter {
    began: Instant,
    counts: relay::Counts,
    competitor_bytes: u64,
}

/// The figures of a [`Meter`]. There are none without a bottleneck.
#[derive(Default)]
pub struct Traffic {
    figures: Vec<(Figure, f64)>,
    bytes_per_second_max: Option<f64>,
}

impl Meter {
    pub fn open() -> Self {
        Self { began: Instant::now(), counts: relay::state().counts, competitor_bytes: competitor::received_bytes() }
    }

    pub fn close(self) -> Traffic {
        let relay::State { link, counts, .. } = *relay::state();
        let Some(bandwidth) = link.bandwidth else { return Traffic::default() };
        let (passed, dropped) = (counts.passed - self.counts.passed, counts.dropped - self.counts.dropped);
        let mut figures = vec![
            (DROPPED, 100.0 * dropped as f64 / (passed + dropped).max(1) as f64),
            (QUEUED, (counts.queued - self.counts.queued).as_secs_f64() * 1e3 / passed.max(1) as f64),
        ];
        if link.has_competitor {
            let bytes = competitor::received_bytes() - self.competitor_bytes;
            figures.push((COMPETITOR, bytes as f64 / 1e6 / self.began.elapsed().as_secs_f64()));
        }
        Traffic { figures, bytes_per_second_max: Some(bandwidth.bytes_per_second()) }
    }
}

impl Traffic {
    /// `payload_bytes_per_second` is given if all payload has passed the bottleneck once.
    pub fn add_to(&self, shown: Observation, payload_bytes_per_second: Option<f64>) -> Observation {
        let used = payload_bytes_per_second.zip(self.bytes_per_second_max).map(|(rate, max)| 100.0 * rate / max);
        let mut shown = shown.figure_if_known(USED, used);
        shown.figures.extend(&self.figures);
        shown
    }
}
