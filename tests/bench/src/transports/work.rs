//! The orders for the two ends of a link, and their results.

use super::layer::Layer;
use super::paths::Sample;
use crate::network::Ends;
use crate::stats::latencies::Counts;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The order for an end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    pub layer: Layer,
    pub certs: PathBuf,
    pub ends: Ends,
    /// `None` for the end that listens.
    pub near: Option<Near>,
}

/// The work of the dialling end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Near {
    pub port: u16,
    pub work: Work,
    pub warm_up_seconds: f64,
    pub seconds: f64,
}

/// The traffic on the link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Work {
    pub bulk: Option<Bulk>,
    pub probes: Option<Probes>,
}

/// A window of frames in flight on each lane. The acknowledgements are cumulative, as in the replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bulk {
    pub frame_bytes: usize,
    pub window: usize,
    pub lanes: u8,
}

/// Frames on a schedule, independent of earlier ones. Each is sent back.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Probes {
    pub frame_bytes: usize,
    pub per_second: f64,
    /// Use the first bulk lane instead of a separate one.
    pub on_bulk_lane: bool,
}

/// The results of the dialling end.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Seen {
    pub seconds: f64,
    /// Number of acknowledged bulk frames.
    pub frames: u64,
    pub bytes: u64,
    pub probes: u64,
    pub unanswered: u64,
    /// What the transport reports of all lanes, with the counts of the measurement.
    pub path: Option<Sample>,
    /// Sent in a second message, when all frames have arrived.
    pub carried: Option<Carried>,
    pub round_trips: Counts,
    /// The delay of the sent probes relative to their schedule.
    pub lag: Counts,
}

/// What the link's device has carried from the first frame to the last, and the payload of these frames.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Carried {
    pub bytes: u64,
    pub packets: u64,
    pub payload_bytes: u64,
}

/// A bulk frame. Its number is the number of frames before it.
pub const BULK: u8 = 1;
/// Contains the number of bulk frames that have arrived.
pub const ACKNOWLEDGED: u8 = 2;
/// A frame that is sent back.
pub const PROBE: u8 = 3;
pub const ANSWER: u8 = 4;

/// Maximum size of a frame.
pub const FRAME_BYTES_MAX: usize = 16 << 20;
