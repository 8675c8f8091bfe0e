//! The cases for links without a cluster, and the results of a turn.

use super::pair::Measured;
use super::paths::{self, Samples};
use super::selection::Kind;
use super::work::{Bulk, Carried, Probes, Work};
use crate::network::Link;
use crate::runner::{CaseGroup, Figure, Observation};
use crate::stats::Latencies;

pub const THROUGHPUT: Figure = Figure::higher("throughput", "MB/s");
const FRAMES: Figure = Figure::higher("frames", "1/s");
pub const CPU: Figure = Figure::lower("CPU, both ends", "s/GB");
const CPU_SENDS: Figure = Figure::lower("CPU, sender", "s/GB");
const CPU_RECEIVES: Figure = Figure::lower("CPU, receiver", "s/GB");
const CPU_PROBES: Figure = Figure::lower("CPU, both ends, per million round trips", "s");
const SWITCHES: Figure = Figure::lower("context switches", "1/MB");
const SWITCHES_PROBES: Figure = Figure::lower("context switches, per round trip", "1");
const WIRE: Figure = Figure::lower("bytes on the wire, per byte of payload", "1");
const PACKETS: Figure = Figure::neither("packets, per MB", "1/MB");
const ANSWERED: Figure = Figure::neither("answered", "1/s");
const LAG: Figure = Figure::neither("generator late, p99", "µs");
const PEAK: Figure = Figure::lower("memory at its peak, both ends", "MB");

/// A case.
#[derive(Clone, Debug)]
pub struct LinkCase {
    pub kind: Kind,
    pub name: String,
    pub about: String,
    pub work: Work,
}

/// The parameters of the cases.
#[derive(Clone, Debug)]
pub struct Extent {
    pub frame_bytes: Vec<usize>,
    pub windows: Vec<usize>,
    pub lanes: u8,
    pub per_second: f64,
    pub quick: bool,
}

/// The typical size of a Raft heartbeat.
const HEARTBEAT_BYTES: usize = 64;
/// Size of frames beside heartbeats and over many lanes: a typical append of the replication.
const APPEND_BYTES: usize = 64 << 10;
const APPEND_WINDOW: usize = 16;
/// Sizes of single round trips: an acknowledgement, and a small append.
const PROBE_BYTES: [usize; 2] = [256, 64 << 10];

/// All cases.
pub fn cases(extent: &Extent) -> Vec<LinkCase> {
    let mut cases = Vec::new();
    let bulk = |frame_bytes, window, lanes| Bulk { frame_bytes, window, lanes };
    let mut add = |name: String, about: String, bulk: Option<Bulk>, probes: Option<Probes>| {
        let kind = match probes {
            None => Kind::Bulk,
            Some(Probes { frame_bytes: HEARTBEAT_BYTES, .. }) => Kind::Heartbeats,
            Some(_) => Kind::RoundTrips,
        };
        cases.push(LinkCase { kind, name: format!("link: {name}"), about, work: Work { bulk, probes } });
    };
    let (sizes, windows, probe_sizes) = if extent.quick {
        (vec![APPEND_BYTES], vec![APPEND_WINDOW], &PROBE_BYTES[..1])
    } else {
        (extent.frame_bytes.clone(), extent.windows.clone(), &PROBE_BYTES[..])
    };
    for &size in &sizes {
        for &window in &windows {
            let about = format!(
                "One lane, frames of {} one way, {window} on their way at a time, cumulative acknowledgements the other way.",
                bytes(size)
            );
            add(format!("{} × {window}", bytes(size)), about, Some(bulk(size, window, 1)), None);
        }
    }
    if extent.lanes > 1 && !extent.quick {
        let about = format!(
            "{} lanes at once, frames of {}, {APPEND_WINDOW} on their way on each.",
            extent.lanes,
            bytes(APPEND_BYTES)
        );
        let name = format!("{} × {APPEND_WINDOW} on {} lanes", bytes(APPEND_BYTES), extent.lanes);
        add(name, about, Some(bulk(APPEND_BYTES, APPEND_WINDOW, extent.lanes)), None);
    }
    let probes = |frame_bytes, on_bulk_lane| Probes { frame_bytes, per_second: extent.per_second, on_bulk_lane };
    let rate = extent.per_second;
    for &size in probe_sizes {
        let about =
            format!("Frames of {} at {rate} a second, each sent back; from when each was meant to leave.", bytes(size));
        add(format!("round trips of {}", bytes(size)), about, None, Some(probes(size, false)));
    }
    let beside = format!(
        "{HEARTBEAT_BYTES} B at {rate} a second, while {} × {APPEND_WINDOW} goes as fast as it can",
        bytes(APPEND_BYTES)
    );
    let appends = Some(bulk(APPEND_BYTES, APPEND_WINDOW, 1));
    add(
        "heartbeats beside bulk".into(),
        format!("{beside} on another lane: the delay that bulk data causes despite separate lanes."),
        appends,
        Some(probes(HEARTBEAT_BYTES, false)),
    );
    if !extent.quick {
        add(
            "heartbeats alone".into(),
            format!(
                "{HEARTBEAT_BYTES} B at {rate} a second without other traffic, as a reference for the cases with bulk data."
            ),
            None,
            Some(probes(HEARTBEAT_BYTES, false)),
        );
        add(
            "heartbeats within bulk".into(),
            format!("{beside} on the same lane: the delay that separate lanes avoid."),
            appends,
            Some(probes(HEARTBEAT_BYTES, true)),
        );
    }
    cases
}

impl LinkCase {
    pub fn group(&self) -> CaseGroup {
        CaseGroup::of(self.name.clone(), self.about.clone())
    }

    /// The results of a turn. `own_network`: no other program uses the device that was counted.
    pub fn observed(&self, measured: Measured, own_network: bool, link: Link) -> Observation {
        let Measured { seen, used, sockets, traffic } = measured;
        let both = used.together();
        let mut shown = Observation::default();
        let (near, far) = (used.processes.first().copied().flatten(), used.processes.get(1).copied().flatten());
        if self.work.bulk.is_some() && seen.bytes == 0 {
            shown.missing = Some(format!("no frame was acknowledged in {:.1} s: give more --seconds", seen.seconds));
        } else if self.work.bulk.is_some() {
            let (megabytes, gigabytes) = (seen.bytes as f64 / 1e6, seen.bytes as f64 / 1e9);
            shown =
                shown.figure(THROUGHPUT, megabytes / seen.seconds).figure(FRAMES, seen.frames as f64 / seen.seconds);
            if self.work.probes.is_none() {
                shown = shown
                    .figure_if_known(CPU, both.map(|both| both.cpu_seconds / gigabytes))
                    .figure_if_known(CPU_SENDS, near.map(|near| near.cpu_seconds / gigabytes))
                    .figure_if_known(CPU_RECEIVES, far.map(|far| far.cpu_seconds / gigabytes))
                    .figure_if_known(SWITCHES, both.map(|both| both.context_switches as f64 / megabytes));
                shown = traffic.add_to(shown, Some(seen.bytes as f64 / seen.seconds));
                // The device carries a competing flow, too.
                let own_network = own_network && !link.has_competitor;
                match seen.carried.filter(|_| own_network) {
                    Some(Carried { bytes, packets, payload_bytes }) => {
                        let payload = payload_bytes as f64;
                        shown =
                            shown.figure(WIRE, bytes as f64 / payload).figure(PACKETS, packets as f64 / payload * 1e6);
                    }
                    None if own_network => {
                        shown.missing = Some("the last frames were too slow for a count of the wire".into())
                    }
                    None => {}
                }
            }
        }
        let samples: Samples = seen.path.map(|sample| ((super::NEAR, super::FAR), sample)).into_iter().collect();
        shown = paths::add_to(shown, &samples);
        if let Some(probes) = &self.work.probes {
            let lag = Latencies::from(seen.lag.clone());
            let answered = seen.probes - seen.unanswered;
            shown = shown.figure(ANSWERED, answered as f64 / seen.seconds).figure(LAG, lag.micros(0.99));
            if self.work.bulk.is_none() && answered > 0 {
                shown = shown
                    .figure_if_known(CPU_PROBES, both.map(|both| both.cpu_seconds * 1e6 / answered as f64))
                    .figure_if_known(SWITCHES_PROBES, both.map(|both| both.context_switches as f64 / answered as f64));
            }
            shown.invalid = crate::runner::lag::judge(&lag, probes.per_second);
            shown.latencies.push(("round trip", Latencies::from(seen.round_trips)));
        }
        shown = used.busy(shown.figure_if_known(PEAK, both.map(|both| both.peak_bytes as f64 / 1e6)));
        shown
            .facts
            .push(("sockets", format!("{} at the end that dials, {} at the end that listens", sockets[0], sockets[1])));
        shown
    }
}

/// Formats a number of bytes.
pub fn bytes(count: usize) -> String {
    match count {
        mib if mib >= 1 << 20 && mib % (1 << 20) == 0 => format!("{} MiB", mib >> 20),
        kib if kib >= 1 << 10 && kib % (1 << 10) == 0 => format!("{} KiB", kib >> 10),
        bytes => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(quick: bool) -> Extent {
        Extent { frame_bytes: vec![1024, 1 << 20], windows: vec![4, 64], lanes: 16, per_second: 1000.0, quick }
    }

    #[test]
    fn a_measurement_has_all_cases_and_a_quick_run_few() {
        let names = |quick| cases(&extent(quick)).into_iter().map(|case| case.name).collect::<Vec<_>>();
        let all = names(false);
        for name in
            ["1 KiB × 4", "1 MiB × 64", "64 KiB × 16 on 16 lanes", "round trips of 64 KiB", "heartbeats within bulk"]
        {
            assert!(all.contains(&format!("link: {name}")), "{name} is not in {all:?}");
        }
        let distinct: std::collections::BTreeSet<_> = all.iter().collect();
        assert_eq!(distinct.len(), all.len());
        assert!(names(true).len() <= 4);
    }
}
