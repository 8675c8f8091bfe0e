//! Round trip, window, loss and retransmissions of each link, as its sender reports them.

use crate::runner::{Figure, LinkFigures, Observation};
use chronik_link::path::PathSample;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const ROUND_TRIP: Figure = Figure::neither("round trip, as the transport sees it", "ms");
const WINDOW: Figure = Figure::neither("congestion window", "KiB");
pub const LOST: Figure = Figure::neither("packets lost, as the transport sees it", "%");
const RETRANSMITTED: Figure = Figure::neither("bytes sent again", "%");

/// A link with a smaller part of all bytes has carried only acknowledgements.
const SHARE_MIN: f64 = 0.02;

/// The state of one direction of a link. The fields are those of `path` in a node's status.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Sample {
    pub round_trip_us: u64,
    pub window_bytes: u64,
    pub sent_packets: u64,
    pub lost_packets: u64,
    pub sent_bytes: u64,
    pub retransmitted_bytes: u64,
}

/// By sender and receiver.
pub type Samples = BTreeMap<(i32, i32), Sample>;

impl From<PathSample> for Sample {
    fn from(sample: PathSample) -> Self {
        let PathSample { round_trip, window_bytes, sent_packets, lost_packets, sent_bytes, retransmitted_bytes } =
            sample;
        let round_trip_us = round_trip.as_micros() as u64;
        Self { round_trip_us, window_bytes, sent_packets, lost_packets, sent_bytes, retransmitted_bytes }
    }
}

impl Sample {
    /// With the counts since an earlier sample. They begin at zero again with a new session.
    pub fn since(self, before: Option<&Self>) -> Self {
        let Some(before) = before.filter(|before| before.sent_bytes <= self.sent_bytes) else { return self };
        Self {
            sent_packets: self.sent_packets.saturating_sub(before.sent_packets),
            lost_packets: self.lost_packets.saturating_sub(before.lost_packets),
            sent_bytes: self.sent_bytes - before.sent_bytes,
            retransmitted_bytes: self.retransmitted_bytes.saturating_sub(before.retransmitted_bytes),
            ..self
        }
    }
}

/// Adds the links that have carried data, and their means. The counts are those of the measurement.
pub fn add_to(mut shown: Observation, samples: &Samples) -> Observation {
    let all_bytes: u64 = samples.values().map(|sample| sample.sent_bytes).sum();
    let percent = |part: u64, whole: u64| 100.0 * part as f64 / whole.max(1) as f64;
    let busy = samples.iter().filter(|(_, sample)| sample.sent_bytes as f64 > SHARE_MIN * all_bytes as f64);
    let figures = |((from, to), sample): (&(i32, i32), &Sample)| LinkFigures {
        name: format!("{from} to {to}"),
        round_trip_ms: sample.round_trip_us as f64 / 1e3,
        window_kib: sample.window_bytes as f64 / 1024.0,
        lost_percent: percent(sample.lost_packets, sample.sent_packets),
        retransmitted_percent: percent(sample.retransmitted_bytes, sample.sent_bytes),
    };
    let links: Vec<LinkFigures> = busy.map(figures).collect();
    if !links.is_empty() {
        let mean = |at: usize| links.iter().map(|link| link.values()[at]).sum::<f64>() / links.len() as f64;
        shown.figures.extend([ROUND_TRIP, WINDOW, LOST, RETRANSMITTED].into_iter().zip((0..).map(mean)));
    }
    Observation { links, ..shown }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_measurement_counts_and_only_links_with_data() {
        let sample = |packets: u64, lost_packets: u64| Sample {
            round_trip_us: 40_000,
            window_bytes: 2048,
            sent_packets: packets,
            lost_packets,
            sent_bytes: packets * 1000,
            retransmitted_bytes: lost_packets * 500,
        };
        let measured = sample(1_500, 120).since(Some(&sample(500, 100)));
        let shown = add_to(Observation::default(), &Samples::from([((1, 2), measured), ((2, 1), sample(10, 5))]));
        let [link] = &shown.links[..] else { panic!("one link: {:?}", shown.links) };
        assert_eq!((link.name.as_str(), link.values()), ("1 to 2", [40.0, 2.0, 2.0, 1.0]));
        assert_eq!(shown.figures[2], (LOST, 2.0));
        assert_eq!(sample(10, 1).since(Some(&sample(500, 100))).lost_packets, 1, "a new session");
    }
}
