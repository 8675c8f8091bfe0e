//! The time that acknowledgements spend in each stage on this broker. The data is that of the metric
//! `chronik_ack_stage_seconds`.

use chronik_runtime::metrics::stages::{AckStages, Stage as TimedStage};
use serde_json::{Value, json};
use std::convert::Infallible;

/// The histogram of one stage, summed over all storage engines and transports.
#[derive(Clone, Debug, PartialEq)]
struct Stage {
    path: String,
    name: String,
    /// The `acks` of the producer: "1" or "all". Empty if unknown.
    acks: String,
    sum_seconds: f64,
    /// The upper bound of each bucket in seconds, and its count.
    buckets: Vec<(f64, u64)>,
}

/// The histograms of all stages since the start of the process.
#[derive(Clone, Debug, Default)]
pub struct Stages(Vec<Stage>);

impl Stages {
    pub fn now(counted: &AckStages, transport: Option<&'static str>) -> Self {
        let mut all: Vec<Stage> = Vec::new();
        let Ok(()) = counted.each(transport, |(labels, times)| {
            let label = |wanted: &str| {
                let found = labels.iter().find(|(name, _)| *name == wanted);
                found.map(|(_, value)| (*value).to_owned()).unwrap_or_default()
            };
            let (path, name, acks) = (label("path"), label("stage"), label("acks"));
            let (sum_seconds, buckets) = (times.sum_seconds(), times.buckets());
            match all.iter_mut().find(|known| known.name == name && known.acks == acks) {
                Some(known) => {
                    known.sum_seconds += sum_seconds;
                    known.buckets.iter_mut().zip(buckets).for_each(|(known, (_, count))| known.1 += count);
                }
                None => all.push(Stage { path, name, acks, sum_seconds, buckets }),
            }
            Ok::<_, Infallible>(())
        });
        Self(all)
    }

    /// The difference from `before`, without the stages that have no new values.
    fn since(&self, before: &Self) -> Self {
        let rest = self.0.iter().cloned().map(|mut stage| {
            let earlier = before.0.iter().find(|known| known.name == stage.name && known.acks == stage.acks);
            if let Some(earlier) = earlier {
                stage.sum_seconds = (stage.sum_seconds - earlier.sum_seconds).max(0.0);
                let both = stage.buckets.iter_mut().zip(&earlier.buckets);
                both.for_each(|(now, then)| now.1 = now.1.saturating_sub(then.1));
            }
            stage
        });
        Self(rest.filter(|stage| stage.count() > 0).collect())
    }

    /// The statistics since `before` as JSON. If no write to this broker was measured since then, they cover the time since
    /// the start of the process. The stages of a follower alone would hide the writes to this broker.
    pub fn to_json(&self, before: Option<&Self>) -> Value {
        let has_writes = |stages: &Self| stages.0.iter().any(|stage| stage.path == TimedStage::Read.path());
        let recent = before.map(|before| self.since(before)).filter(has_writes);
        let is_recent = recent.is_some();
        let stages = recent.as_ref().unwrap_or(self).0.iter().map(|stage| {
            json!({
                "path": stage.path,
                "stage": stage.name,
                "acks": stage.acks,
                "count": stage.count(),
                "mean_ms": stage.sum_seconds * 1_000.0 / stage.count().max(1) as f64,
                "p99_ms": stage.quantile(0.99).map(|seconds| seconds * 1_000.0),
            })
        });
        json!({ "recent": is_recent, "stages": stages.collect::<Vec<_>>() })
    }
}

impl Stage {
    fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum()
    }

    /// This quantile, rounded up to the upper bound of its bucket. `None` for the last bucket, which has no upper
    /// bound.
    fn quantile(&self, share: f64) -> Option<f64> {
        let rank = (self.count() as f64 * share).ceil() as u64;
        let mut cumulative = 0;
        let reached = self.buckets.iter().find(|(_, count)| {
            cumulative += count;
            cumulative >= rank
        });
        reached.map(|(bound, _)| *bound).filter(|bound| bound.is_finite())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_runtime::metrics::stages::Awaited;
    use std::time::Duration;

    #[test]
    fn statistics_cover_recent_acknowledgements_if_there_are_any() {
        let counted = AckStages::default();
        let sync = |engine: &str, ms| {
            let engine = counted.engine(engine);
            engine.of(Awaited::All, TimedStage::LocalSync).observe(Duration::from_millis(ms));
        };
        sync("segment", 2);
        let before = Stages::now(&counted, None);
        let shown = before.to_json(None);
        assert_eq!((&shown["recent"], &shown["stages"][0]["mean_ms"]), (&json!(false), &json!(2.0)));
        counted.engine("segment").of(Awaited::Unknown, TimedStage::FollowerSync).observe(Duration::from_millis(1));
        let shown = Stages::now(&counted, None).to_json(Some(&before));
        assert_eq!(
            (&shown["recent"], &shown["stages"][0]["acks"]),
            (&json!(false), &json!("all")),
            "only a follower wrote"
        );
        let before = Stages::now(&counted, None);
        sync("segment", 10);
        sync("memory", 30);
        let shown = Stages::now(&counted, None).to_json(Some(&before));
        assert_eq!(shown["stages"].as_array().map(Vec::len), Some(1), "{shown}");
        let stage = &shown["stages"][0];
        assert_eq!((&shown["recent"], &stage["count"], &stage["acks"]), (&json!(true), &json!(2), &json!("all")));
        assert!(stage["mean_ms"].as_f64().is_some_and(|mean| (mean - 20.0).abs() < 0.001), "{stage}");
        assert!(stage["p99_ms"].as_f64().is_some_and(|p99| (30.0..40.0).contains(&p99)), "{stage}");
    }
}
