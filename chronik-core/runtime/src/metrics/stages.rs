//! Histograms of the stages of acknowledged produce requests, by stage, storage engine and acks.
//!
//! **The stages of a path are consecutive**, so their durations may be added. Different paths overlap.
//! `chronik_replicas::partitions::ack_latency` measures the stages.

use crate::lock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The number of buckets with an upper bound: from 1 µs, doubling up to 16.8 s. An append in memory takes a few
/// microseconds at most, and producers time out before the last bound.
const BOUNDS: usize = 25;

/// The transport label of a single broker.
const NO_TRANSPORT: &str = "none";

/// The histogram of one stage.
#[derive(Debug, Default)]
pub struct StageTimes {
    /// One bucket per bound, and one for larger values. The counts are not cumulative.
    buckets: [AtomicU64; BOUNDS + 1],
    sum_ns: AtomicU64,
}

impl StageTimes {
    pub fn observe(&self, took: Duration) {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let us = ns.div_ceil(1_000).max(1);
        let bucket = (u64::BITS - (us - 1).leading_zeros()) as usize;
        self.buckets[bucket.min(BOUNDS)].fetch_add(1, Ordering::Relaxed);
        self.sum_ns.fetch_add(ns, Ordering::Relaxed);
    }

    /// Takes over the samples of `from`.
    fn take_from(&self, from: &Self) {
        for (to, from) in self.buckets.iter().zip(&from.buckets).chain([(&self.sum_ns, &from.sum_ns)]) {
            to.fetch_add(from.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        }
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    pub fn sum_seconds(&self) -> f64 {
        self.sum_ns.load(Ordering::Relaxed) as f64 / 1e9
    }

    /// The upper bound of each bucket in seconds, with its count. The last bound is infinity.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = (0..BOUNDS).map(|power| (1u64 << power) as f64 / 1e6).chain([f64::INFINITY]);
        bounds.zip(self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed))).collect()
    }
}

/// A part of the time between the first byte of a produce request and the last byte of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// From the first byte of the request to the last.
    Read,
    /// Until the batch is decoded and checked, including earlier requests of the connection.
    Decode,
    /// Until the batch's write starts: the partition's lock, the append, and other batches of the request.
    Queue,
    /// Until the batch is passed to the operating system, including a write that was already in progress.
    Append,
    /// Until the leader has synced the batch.
    LocalSync,
    /// The additional time of the slowest in-sync follower.
    Followers,
    /// Until the high watermark has passed the batch, so that the response can be sent.
    Watermark,
    /// Until the response is passed to the operating system, including earlier responses and the other partitions of
    /// the request.
    Reply,
    /// From the append until the batch is queued for the last in-sync follower, with other batches that are sent
    /// together.
    Send,
    /// From then until all in-sync followers have confirmed the batch: the transport in both directions, and the
    /// followers' writes.
    RoundTrip,
    /// On a follower: from the arrival of the frame until it is passed to the operating system.
    FollowerAppend,
    /// On a follower: until the frame is synced.
    FollowerSync,
}

impl Stage {
    pub const ALL: [Stage; 12] = [
        Stage::Read,
        Stage::Decode,
        Stage::Queue,
        Stage::Append,
        Stage::LocalSync,
        Stage::Followers,
        Stage::Watermark,
        Stage::Reply,
        Stage::Send,
        Stage::RoundTrip,
        Stage::FollowerAppend,
        Stage::FollowerSync,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Stage::Read => "read",
            Stage::Decode => "decode",
            Stage::Queue => "queue",
            Stage::Append => "append",
            Stage::LocalSync => "local_sync",
            Stage::Followers => "followers",
            Stage::Watermark => "watermark",
            Stage::Reply => "reply",
            Stage::Send => "send",
            Stage::RoundTrip => "round_trip",
            Stage::FollowerAppend => "follower_append",
            Stage::FollowerSync => "follower_sync",
        }
    }

    /// The path of a stage: the request, the leader's replication, or, within its round trip, the follower.
    pub fn path(self) -> &'static str {
        match self {
            Stage::Send | Stage::RoundTrip => "replication",
            Stage::FollowerAppend | Stage::FollowerSync => "follower",
            _ => "request",
        }
    }
}

/// The `acks` setting of the producer, if it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    Leader,
    All,
    /// Followers do not know it.
    Unknown,
}

impl Awaited {
    const ALL: [Awaited; 3] = [Awaited::Leader, Awaited::All, Awaited::Unknown];

    /// The value that Kafka's clients use.
    fn acks(self) -> Option<&'static str> {
        match self {
            Awaited::Leader => Some("1"),
            Awaited::All => Some("all"),
            Awaited::Unknown => None,
        }
    }
}

/// The histograms of one storage engine.
#[derive(Debug, Default)]
pub struct EngineStages([[StageTimes; Stage::ALL.len()]; Awaited::ALL.len()]);

impl EngineStages {
    pub fn of(&self, awaited: Awaited, stage: Stage) -> &StageTimes {
        &self.0[awaited as usize][stage as usize]
    }
}

/// The labels and the histogram of a series.
pub type Series<'a> = (Vec<(&'static str, &'a str)>, &'a StageTimes);

/// All histograms of a broker. **Limited**: there is one set per configured engine and transport, and none per topic.
#[derive(Debug, Default)]
pub struct AckStages {
    /// The samples since they were last shown, by engine.
    recent: Mutex<BTreeMap<String, Arc<EngineStages>>>,
    /// The earlier samples, by engine and transport.
    shown: Mutex<BTreeMap<(String, &'static str), EngineStages>>,
}

impl AckStages {
    /// The histograms of an engine, to be kept by its partitions.
    pub fn engine(&self, name: &str) -> Arc<EngineStages> {
        lock(&self.recent).entry(name.to_owned()).or_default().clone()
    }

    /// Calls `show` for each stage with at least one sample. The samples since the previous call get the label `transport`:
    /// that of the replication, or `None` without a cluster.
    pub fn each<E>(
        &self,
        transport: Option<&'static str>,
        mut show: impl FnMut(Series<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut shown = lock(&self.shown);
        for (engine, recent) in lock(&self.recent).iter() {
            let all = shown.entry((engine.clone(), transport.unwrap_or(NO_TRANSPORT))).or_default();
            all.0.iter().flatten().zip(recent.0.iter().flatten()).for_each(|(all, recent)| all.take_from(recent));
        }
        for ((engine, transport), stages) in shown.iter() {
            for awaited in Awaited::ALL {
                for stage in Stage::ALL {
                    let times = stages.of(awaited, stage);
                    if times.count() == 0 {
                        continue;
                    }
                    let mut labels = vec![
                        ("path", stage.path()),
                        ("stage", stage.name()),
                        ("engine", engine.as_str()),
                        ("transport", transport),
                    ];
                    labels.extend(awaited.acks().map(|acks| ("acks", acks)));
                    show((labels, times))?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_first_bucket_with_a_sufficient_bound() {
        let times = StageTimes::default();
        for ns in [0, 1_000, 1_001, 2_000, 3_000, 4_000, 16_777_216_000, 16_777_216_001, u64::MAX] {
            times.observe(Duration::from_nanos(ns));
        }
        let counts: Vec<u64> = times.buckets().into_iter().map(|(_, count)| count).collect();
        assert_eq!((counts[0], counts[1], counts[2], counts[24], counts[25]), (2, 2, 2, 1, 2));
        assert_eq!(times.count(), 9);
        assert_eq!(times.buckets()[24].0, 16.777216);
    }

    #[test]
    fn stages_are_listed_in_the_order_of_their_indexes() {
        for (index, stage) in Stage::ALL.into_iter().enumerate() {
            assert_eq!(stage as usize, index, "{}", stage.name());
        }
        for (index, awaited) in Awaited::ALL.into_iter().enumerate() {
            assert_eq!(awaited as usize, index);
        }
    }

    #[test]
    fn only_stages_with_samples_are_shown_with_their_labels() {
        let all = AckStages::default();
        let engine = all.engine("segment");
        engine.of(Awaited::All, Stage::LocalSync).observe(Duration::from_millis(2));
        engine.of(Awaited::Unknown, Stage::FollowerSync).observe(Duration::from_millis(2));
        assert_eq!(
            shown(&all, "quic"),
            [
                "path=request,stage=local_sync,engine=segment,transport=quic,acks=all 1",
                "path=follower,stage=follower_sync,engine=segment,transport=quic 1",
            ]
        );
    }

    #[test]
    fn samples_keep_their_transport_when_the_links_change() {
        let all = AckStages::default();
        let engine = all.engine("segment");
        let mut last = Vec::new();
        for transport in ["tcp", "quic", "tcp"] {
            engine.of(Awaited::Unknown, Stage::FollowerSync).observe(Duration::from_millis(2));
            last = shown(&all, transport);
        }
        assert_eq!(
            last,
            [
                "path=follower,stage=follower_sync,engine=segment,transport=quic 1",
                "path=follower,stage=follower_sync,engine=segment,transport=tcp 2",
            ]
        );
    }

    fn shown(all: &AckStages, transport: &'static str) -> Vec<String> {
        let mut shown = Vec::new();
        let Ok(()) = all.each(Some(transport), |(labels, times)| {
            let words: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
            shown.push(format!("{} {}", words.join(","), times.count()));
            Ok::<_, std::convert::Infallible>(())
        });
        shown
    }
}
