//! What a node knows of the whole cluster, for the page and for the status.
//!
//! - [`cluster_snapshot`]: the state of all brokers; [`brokers`]: the connections to them. [`shares`]: the sums of share groups.
//! - [`problems`]: what problems are found from. [`history`]: the lag of groups since this process started.
//! - [`drains`]: the size of each drain at its start. `findings`: the problems that each node finds itself.
//! - [`acks`]: the time that acknowledgements spend in each stage. [`operations`]: the status for commands that log in.

pub mod acks;
pub mod brokers;
pub mod cluster_snapshot;
pub mod drains;
pub(crate) mod findings;
pub mod history;
pub(crate) mod operations;
pub mod problems;
pub mod shares;
pub(crate) mod uncommitted;

use crate::observed::Observed;
use acks::Stages;
use brokers::Brokers;
use chronik_config::Config;
use chronik_kafka::broker::Broker;
use chronik_node::cluster::StartOptions;
use chronik_node::readiness::Readiness;
use chronik_runtime::lock;
use chronik_runtime::metrics::Metrics;
use chronik_wire::operations::disks::Disk;
use chronik_wire::status::{NotAsked, Problem, Status};
use cluster_snapshot::{ClusterSnapshot, Lag, Scope};
use drains::DrainStarts;
use findings::Answers;
use history::History;
use serde_json::Value;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// How long samples and the responses of the page are cached. The page is updated every two seconds.
pub(crate) const CACHE_FOR: Duration = Duration::from_secs(1);
/// The minimum time between the two snapshots that rates are computed from. Over shorter times, rates vary with each
/// batch.
const RATES_MIN_TIME: Duration = Duration::from_secs(5);
/// How long the status waits for the other nodes, so that it is complete within two seconds. If a node hangs, the lag of groups
/// is that of the last sample.
const ANSWERS_TIMEOUT: Duration = Duration::from_millis(1_200);

/// The part of the status for which all nodes are asked.
#[derive(Default)]
pub struct Assessment {
    pub problems: Vec<Problem>,
    pub not_asked: Vec<NotAsked>,
    /// `None` until the broker has started.
    pub groups: Option<Vec<Value>>,
    pub disks: Vec<Disk>,
}

impl Assessment {
    pub fn add_to(self, status: Status) -> Status {
        let Self { problems, not_asked, groups, disks } = self;
        Status { problems: Some(problems), not_asked, groups, disks, ..status }
    }
}

/// The state of the cluster and the statistics of acknowledgements at one time.
pub struct Sample {
    pub cluster: ClusterSnapshot,
    pub stages: Stages,
    /// Found for the first view that shows them.
    pub problems: OnceLock<Vec<Problem>>,
}

/// The newest sample and one from some seconds before. Rates are computed from both.
pub struct Recent {
    pub now: Arc<Sample>,
    pub before: Option<Arc<Sample>>,
}

/// The newest sample, and earlier ones for rates.
#[derive(Default)]
struct Samples {
    now: Option<Arc<Sample>>,
    before: Option<Arc<Sample>>,
    /// Replaces `before` when it is old enough.
    next_before: Option<Arc<Sample>>,
    /// The newest sample of any scope.
    of_lags: Option<Arc<Sample>>,
}

/// Takes samples when they are asked for.
pub struct Sampler {
    pub observed: Arc<Observed>,
    pub readiness: Readiness,
    metrics: Arc<Metrics>,
    /// The name of the first Kafka listener.
    pub listener: String,
    status_command: String,
    samples: Mutex<Samples>,
    /// Locked while a sample is taken.
    sampling: tokio::sync::Mutex<()>,
    pub history: Mutex<History>,
    pub drain_starts: DrainStarts,
    pub brokers: Brokers,
    /// Separate connections for records, so that a long search does not delay the overview.
    pub readers: Brokers,
    /// For the offsets of share groups, and for moves to another storage engine.
    coordinators: Brokers,
}

impl Sampler {
    pub fn new(
        (config, options): (&Config, &StartOptions),
        observed: Arc<Observed>,
        readiness: Readiness,
        metrics: Arc<Metrics>,
        status_command: String,
    ) -> Arc<Self> {
        let listener = config.listeners().into_iter().next();
        // The requests of the page must not use up the faults of a test.
        let avoids_listeners = config.authorization.enabled || options.faults.is_some();
        Arc::new(Self {
            // An advertised address is for clients. From here it may lead nowhere, as `localhost` does in a container.
            brokers: Brokers::new(None, true, &observed),
            readers: Brokers::new(listener.as_ref(), avoids_listeners, &observed),
            coordinators: Brokers::new(None, true, &observed),
            observed,
            readiness,
            metrics,
            listener: listener.map(|listener| listener.name).unwrap_or_default(),
            status_command,
            samples: Mutex::default(),
            sampling: tokio::sync::Mutex::default(),
            history: Mutex::default(),
            drain_starts: DrainStarts::default(),
        })
    }

    /// Records the lag of all groups until it is cancelled.
    pub async fn record_lag(&self) {
        let mut timer = tokio::time::interval(history::SAMPLE_EVERY);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            timer.tick().await;
            let Some(broker) = self.observed.broker() else { continue };
            // Without groups, do not send requests to other brokers.
            if !broker.coordinators.groups.topic_exists() {
                continue;
            }
            let sample = self.sample_of_lags(broker).await;
            let known = |lag: &Lag<'_>| lag.total().filter(|_| lag.unknown == 0);
            let lags = sample.cluster.lags().map(|lag| (lag.group.name.as_str(), known(&lag)));
            let mut history = lock(&self.history);
            for (_, group) in sample.cluster.groups() {
                history.set_parts(&group.name, &uncommitted::topics_of(group));
            }
            history.add(broker.runtime.wall().0, lags);
        }
    }

    /// Finds the problems of the cluster. It takes at most [`ANSWERS_TIMEOUT`], and the time for computing.
    pub async fn assess(self: &Arc<Self>) -> Assessment {
        let Some(broker) = self.observed.broker() else {
            return Assessment { problems: Vec::from_iter(self.problem_at_start()), ..Assessment::default() };
        };
        let (sampler, asking) = (self.clone(), broker.clone());
        let sampling = tokio::spawn(async move { sampler.sample_of_lags(&asking).await });
        let sampling = tokio::time::timeout(ANSWERS_TIMEOUT, sampling);
        let (sample, answers) = tokio::join!(sampling, Answers::collect(broker, ANSWERS_TIMEOUT));
        let sample = match sample {
            Ok(Ok(sample)) => Some(sample),
            _ => lock(&self.samples).of_lags.clone(),
        };
        let cluster = match &sample {
            Some(sample) => &sample.cluster,
            None => &ClusterSnapshot::of_this_broker(broker, &self.listener),
        };
        let image = broker.metadata.image();
        Assessment {
            problems: self.problems(broker, &image, cluster, &answers, &lock(&self.history)),
            not_asked: problems::not_asked(broker.node, &image, &answers),
            groups: Some(shares::groups(cluster)),
            disks: answers.disks(),
        }
    }

    /// Lets the next request take a new sample.
    pub fn expire(&self) {
        let mut samples = lock(&self.samples);
        (samples.now, samples.of_lags) = (None, None);
    }

    async fn take(&self, broker: &Arc<Broker>, scope: Scope) -> Arc<Sample> {
        let taking = ClusterSnapshot::take(broker, &self.brokers, &self.listener, scope);
        let asking = async {
            match scope {
                Scope::All => Answers::collect(broker, ANSWERS_TIMEOUT).await,
                Scope::Lags => Answers::default(),
            }
        };
        let (mut cluster, answers) = tokio::join!(taking, asking);
        cluster.answers = answers;
        let has_started = self.observed.node_requests().is_some();
        if has_started {
            cluster.add_shares(broker, &self.coordinators).await;
        }
        if scope == Scope::Lags {
            cluster.add_ends(broker, &self.brokers).await;
        } else if has_started {
            cluster.add_storage_moves(broker, &self.coordinators).await;
        }
        let transport = self.observed.links().map(|links| links.replication_transport(broker));
        let stages = Stages::now(&self.metrics.ack_stages, transport);
        let sample = Arc::new(Sample { cluster, stages, problems: OnceLock::new() });
        lock(&self.samples).of_lags = Some(sample.clone());
        sample
    }

    /// Returns a recent sample with at least [`Scope::Lags`].
    async fn sample_of_lags(&self, broker: &Arc<Broker>) -> Arc<Sample> {
        let _sampling = self.sampling.lock().await;
        let cached = lock(&self.samples).of_lags.clone();
        match cached.filter(|sample| sample.cluster.at.elapsed() < CACHE_FOR) {
            Some(sample) => sample,
            None => self.take(broker, Scope::Lags).await,
        }
    }

    /// Returns the newest sample, and an earlier one for rates if there is one.
    pub async fn samples(&self, broker: &Arc<Broker>) -> Recent {
        let _sampling = self.sampling.lock().await;
        {
            let samples = lock(&self.samples);
            if let Some(now) = samples.now.as_ref().filter(|now| now.cluster.at.elapsed() < CACHE_FOR) {
                return Recent { now: now.clone(), before: samples.before.clone() };
            }
        }
        let now = self.take(broker, Scope::All).await;
        let mut samples = lock(&self.samples);
        let is_old = |sample: &Option<Arc<Sample>>| {
            sample.as_ref().is_none_or(|sample| sample.cluster.at.elapsed() >= RATES_MIN_TIME)
        };
        if samples.before.is_none() {
            samples.before = samples.now.take();
            samples.next_before = samples.before.clone();
        } else if is_old(&samples.next_before) {
            samples.before = samples.next_before.replace(now.clone());
        }
        samples.now = Some(now.clone());
        Recent { now, before: samples.before.clone() }
    }
}
