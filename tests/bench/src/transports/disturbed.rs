//! The cases for links that lose packets in bursts, fail for a time, or drop large packets.

use super::layer::Layer;
use super::pair::{self, Turns};
use super::selection::Kind;
use super::work::{Bulk, Probes, Work};
use crate::BenchError;
use crate::network::Disturbance;
use crate::runner::{CaseGroup, Figure, Observation};
use crate::stats::Latencies;
use std::time::Duration;

pub const RECOVERY: Figure = Figure::lower("longest delay beyond the disturbance", "ms");
const LONGEST: Figure = Figure::lower("longest delay", "ms");
const THROUGHPUT: Figure = Figure::higher("throughput", "MB/s");

/// Shorter than the 1.5 s of silence after which nodes connect anew, so the transports must recover by themselves.
const LASTS: Duration = Duration::from_secs(1);
const BURST_LOSS_PERCENT: f64 = 30.0;
/// The MTU of common tunnels is between this and Ethernet's.
const SMALL_MTU_BYTES: usize = 1_280;
/// Enough for several attempts of a transport that searches for the MTU.
const SMALL_MTU_LASTS: Duration = Duration::from_secs(3);
/// A steady stream of 1.6 MB/s in each direction, which the relay carries easily.
const STREAM: Probes = Probes { frame_bytes: 8 << 10, per_second: 200.0, on_bulk_lane: false };
const BULK: Bulk = Bulk { frame_bytes: 64 << 10, window: 16, lanes: 1 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisturbedCase {
    Outage,
    BurstOfLoss,
    SmallMtu,
}

impl DisturbedCase {
    pub fn of(kind: Kind) -> Option<Self> {
        match kind {
            Kind::Outage => Some(Self::Outage),
            Kind::BurstOfLoss => Some(Self::BurstOfLoss),
            Kind::SmallMtu => Some(Self::SmallMtu),
            _ => None,
        }
    }

    pub fn group(self) -> CaseGroup {
        let (frame, seconds) = (super::bytes(STREAM.frame_bytes), LASTS.as_secs());
        let stream = format!("Frames of {frame} at {} a second, each sent back.", STREAM.per_second);
        match self {
            Self::Outage => CaseGroup::of("link: outage", format!("{stream} All packets are lost for {seconds} s.")),
            Self::BurstOfLoss => CaseGroup::of(
                "link: burst of loss",
                format!("{stream} {BURST_LOSS_PERCENT} % of the packets are lost for {seconds} s."),
            ),
            Self::SmallMtu => CaseGroup::of(
                "link: small MTU",
                format!(
                    "Bulk frames. For {} s the path drops packets of more than {SMALL_MTU_BYTES} B without an ICMP message, as a \
                     tunnel behind a firewall does.",
                    SMALL_MTU_LASTS.as_secs()
                ),
            ),
        }
    }

    pub fn turn(self, layer: Layer, turns: Turns<'_>) -> Result<Observation, BenchError> {
        let stream = Work { bulk: None, probes: Some(STREAM) };
        let (work, disturbance, lasts) = match self {
            Self::Outage => (stream, Disturbance::Loss(100.0), LASTS),
            Self::BurstOfLoss => (stream, Disturbance::Loss(BURST_LOSS_PERCENT), LASTS),
            Self::SmallMtu => {
                (Work { bulk: Some(BULK), probes: None }, Disturbance::Mtu(SMALL_MTU_BYTES), SMALL_MTU_LASTS)
            }
        };
        // Late frames are waited for after the turn.
        let turns = Turns { seconds: lasts.as_secs_f64(), ..turns };
        let seen = pair::measure(layer, &work, turns, Some((disturbance, lasts)))?.seen;
        let longest_ms = Latencies::from(seen.round_trips).max_micros() / 1e3;
        Ok(match self {
            // Frames that were on their way when it began do not count as progress.
            Self::SmallMtu if seen.frames <= 2 * BULK.window as u64 => Observation::missing(match layer.datagrams() {
                None => "the link stalls; net.ipv4.tcp_mtu_probing=1 lets TCP find the MTU",
                Some(_) => "the link stalls",
            }),
            Self::SmallMtu => Observation::default().figure(THROUGHPUT, seen.bytes as f64 / 1e6 / seen.seconds),
            _ if seen.unanswered > 0 => Observation::missing(format!("{} frames did not come back", seen.unanswered)),
            Self::Outage => Observation::default().figure(RECOVERY, (longest_ms - lasts.as_secs_f64() * 1e3).max(0.0)),
            Self::BurstOfLoss => Observation::default().figure(LONGEST, longest_ms),
        })
    }
}
