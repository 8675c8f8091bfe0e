//! The records per second that were written to each topic and to all together, since this process started.
//!
//! A rate is the growth of the ends of the logs between two samples. It leaves out internal topics, and partitions whose end is
//! missing in one of the two.

use crate::observed::Observed;
use crate::status::brokers::Brokers;
use crate::status::cluster_snapshot::address;
use crate::status::history::{History, Point, SAMPLE_EVERY};
use chronik_client::leaders::Led;
use chronik_client::{Client, Isolation, LATEST};
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::Image;
use chronik_kafka::broker::Broker;
use chronik_runtime::lock;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The name of the sum of all topics. No topic has it.
pub(super) const ALL_TOPICS: &str = "";
/// The partitions that a node samples in [`SAMPLE_EVERY`]. With more, samples are further apart, so their cost does not grow.
const PARTITIONS_PER_INTERVAL: usize = 2_000;
/// The timeout for the ends of one leader.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How often a starting node looks whether it can take the first sample.
const START_PAUSE: Duration = Duration::from_secs(1);
/// The history stores whole numbers: the records in this many seconds.
const STORED_SECONDS: f64 = 1_000.0;

/// The high watermarks of the partitions whose leaders have answered.
type Ends = BTreeMap<LogId, i64>;

pub(super) struct Throughput {
    observed: Arc<Observed>,
    /// Connections of its own, so that a failed sample does not delay the views.
    brokers: Brokers,
    history: Mutex<History>,
}

impl Throughput {
    pub fn new(observed: &Arc<Observed>) -> Self {
        Self { observed: observed.clone(), brokers: Brokers::new(None, true, observed), history: Mutex::default() }
    }

    /// Takes samples until it is cancelled. `listener` is the name of the first Kafka listener.
    pub async fn record(&self, listener: &str) {
        let mut before: Option<(Instant, Ends)> = None;
        loop {
            let Some(broker) = self.observed.broker() else {
                tokio::time::sleep(START_PAUSE).await;
                continue;
            };
            let image = broker.metadata.image();
            let now = Instant::now();
            let ends = self.ends(broker, &image, listener).await;
            if let Some((then, earlier)) = &before {
                let topics = image.topics().map(|topic| (&*topic.name, topic.id));
                let rates = rates(topics, earlier, &ends, now - *then);
                lock(&self.history).add(broker.runtime.wall().0, rates.into_iter());
            }
            before = Some((now, ends));
            let pause = interval(image.partitions_count());
            drop(image);
            tokio::time::sleep(pause).await;
        }
    }

    async fn ends(&self, broker: &Broker, image: &Image, listener: &str) -> Ends {
        let mut ends = Ends::new();
        let mut of_others: BTreeMap<NodeId, Vec<Led>> = BTreeMap::new();
        for topic in image.topics().filter(|topic| !topic.internal) {
            for (partition, facts) in (0..).zip(&topic.partitions) {
                let Some(leader) = facts.leader else { continue };
                let id = LogId { topic: topic.id, partition };
                if leader != broker.node {
                    let led = Led { id, topic: topic.name.clone(), leader: leader.0, epoch: -1 };
                    of_others.entry(leader).or_default().push(led);
                } else if let Some(status) = broker.replicas.partitions.get(topic.id, partition).map(|it| it.status())
                    && status.leads
                {
                    ends.insert(id, status.high_watermark.0);
                }
            }
        }
        let requests = of_others.into_iter().map(|(leader, led)| async move {
            let ask = move |client: &mut Client| {
                let found = client.offsets_at(&Vec::from_iter(&led), LATEST, Isolation::ReadUncommitted)?;
                Ok(Ends::from_iter(led.iter().zip(found).filter_map(|(led, end)| Some((led.id, end.ok()?)))))
            };
            self.brokers.ask(leader, &address(image.broker(leader)?, listener), TIMEOUT, ask).await.ok()
        });
        ends.extend(join_all(requests).await.into_iter().flatten().flatten());
        self.brokers.retain(&Vec::from_iter(image.brokers().values().map(|known| address(known, listener))));
        ends
    }

    /// The rates of a topic with their times, in milliseconds since 1970.
    pub fn of(&self, topic: &str) -> Vec<(i64, Option<f64>)> {
        self.sum(&[topic])
    }

    /// The rates of several topics together.
    pub fn sum(&self, topics: &[&str]) -> Vec<(i64, Option<f64>)> {
        lock(&self.history).sum(topics).into_iter().map(|(time, point)| (time, per_second(point))).collect()
    }

    /// The newest rate of a topic.
    pub fn last(&self, topic: &str) -> Option<f64> {
        per_second(lock(&self.history).last(topic))
    }

    pub(crate) fn was_written(&self, topic: &str) -> bool {
        lock(&self.history).has_risen(topic)
    }

    /// The rates of a topic, merged to at most `count` points.
    pub(crate) fn downsampled(&self, topic: &str, count: usize) -> Vec<Option<f64>> {
        lock(&self.history).downsampled(topic, count).into_iter().map(per_second).collect()
    }
}

/// The time between two samples of a cluster with so many partitions.
pub(super) fn interval(partitions: usize) -> Duration {
    SAMPLE_EVERY * u32::try_from(partitions.div_ceil(PARTITIONS_PER_INTERVAL)).unwrap_or(u32::MAX).max(1)
}

fn per_second(point: Point) -> Option<f64> {
    point.map(|records| records as f64 / STORED_SECONDS)
}

/// The points of the topics that have a rate, and that of [`ALL_TOPICS`].
fn rates<'a>(
    topics: impl Iterator<Item = (&'a str, TopicId)>,
    before: &Ends,
    now: &Ends,
    passed: Duration,
) -> Vec<(&'a str, Point)> {
    let mut written = Vec::new();
    for (name, topic) in topics {
        let ends = now.range(LogId { topic, partition: 0 }..=LogId { topic, partition: i32::MAX });
        // A new leader may begin with a lower high watermark.
        let growths = ends.filter_map(|(id, end)| Some(end.saturating_sub(*before.get(id)?).max(0)));
        written.extend(growths.reduce(i64::saturating_add).map(|records| (name, records)));
    }
    let total = written.iter().map(|(_, records)| *records).reduce(i64::saturating_add);
    // Among equal rates, the history keeps the first ones.
    written.splice(..0, total.map(|records| (ALL_TOPICS, records)));
    let point = |records: i64| Some((records as f64 * STORED_SECONDS / passed.as_secs_f64()).round() as i64);
    written.into_iter().map(|(name, records)| (name, point(records))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_counts_only_partitions_with_both_ends() {
        let id = |number: u8| TopicId([number; 16]);
        let ends = |all: &[(u8, i32, i64)]| {
            Ends::from_iter(all.iter().map(|&(topic, partition, end)| (LogId { topic: id(topic), partition }, end)))
        };
        let before = ends(&[(1, 0, 100), (1, 1, 7), (1, 2, 50), (2, 0, 9), (4, 0, 1)]);
        let now = ends(&[(1, 0, 120), (1, 1, 12), (1, 2, 48), (1, 3, 900), (2, 0, 10), (3, 0, 5_000)]);
        let topics = [("busy", id(1)), ("slow", id(2)), ("restored", id(3)), ("silent", id(4))];
        let found = rates(topics.into_iter(), &before, &now, Duration::from_secs(10));
        let found = Vec::from_iter(found.into_iter().map(|(name, point)| (name, per_second(point))));
        assert_eq!(found, [(ALL_TOPICS, Some(2.6)), ("busy", Some(2.5)), ("slow", Some(0.1))]);
    }

    #[test]
    fn large_clusters_are_sampled_less_often() {
        assert_eq!([0, 2_000, 2_001, 20_000].map(|partitions| interval(partitions).as_secs()), [10, 10, 20, 100]);
    }
}
