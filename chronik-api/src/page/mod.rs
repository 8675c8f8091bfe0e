//! The web page at `/` of the admin endpoint, and its data below `/page/`.
//!
//! - [`cluster_snapshot`]: the state of all brokers; [`brokers`]: the connections to them. [`shares`]: the sums of share groups.
//! - [`problems`]: what problems are found from, for the page and for `/cluster`. [`overview`]: the JSON data of all views except the records.
//! - [`history`]: the lag of groups since this process started. [`acks`]: the time that acknowledgements spend in each
//!   stage.
//! - [`records`]: the newest records of a topic. [`changes`]: what the page can change on a broker for development.
//! - [`guard`]: access control. [`key`]: the key for records. [`request`]: queries, responses and their cache.
//! - [`document`]: the HTML document. Its HTML, CSS and JavaScript are in `web`.
//!
//! **The load does not grow with the number of open browsers.** Responses are cached for a second, and concurrent
//! requests share one response. A snapshot costs about as much as a scrape of the metrics.

mod acks;
mod brokers;
mod changes;
mod cluster_snapshot;
mod document;
pub mod guard;
mod history;
pub mod key;
mod overview;
mod problems;
mod records;
mod request;
mod shares;

use crate::cluster::StartOptions;
use crate::config::{Config, Listener};
use crate::observed::Observed;
use crate::readiness::Readiness;
use acks::Stages;
use brokers::Brokers;
use bytes::Bytes;
use chronik_client::{To, groups};
use chronik_core::ids::{LogId, NodeId};
use chronik_core::security::{Operation, Resource};
use chronik_host::audit::{AuditEvent, Kind, Outcome};
use chronik_host::kafka::broker::Broker;
use chronik_host::kafka::context::{ConnectionContext, ListenerContext, RequestContext};
use chronik_host::metrics::Metrics;
use chronik_host::runtime::lock;
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::fetch::FetchRequest;
use cluster_snapshot::{ClusterSnapshot, Lag};
use guard::{Guard, Visitor};
use history::History;
use http_body_util::Full;
use hyper::header::ACCEPT;
use hyper::{HeaderMap, Response, StatusCode, Uri};
use key::PageKey;
use overview::{LocalData, Snapshots};
use records::Filter;
use request::{Answer, ResponseCache, parameters, refused};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The path of the data. It is an internal API: it may change with each version.
const DATA: &str = "/page/";

/// How long responses are cached. The page is updated every two seconds.
const CACHE_FOR: Duration = Duration::from_secs(1);
/// The minimum time between the two snapshots that rates are computed from. Over shorter times, rates vary with each
/// batch.
const RATES_MIN_TIME: Duration = Duration::from_secs(5);
/// The timeout for the members of a group.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for the records of one broker, including the time in its queue.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(10);

/// How long `/cluster` waits for the other brokers. If one of them hangs, the problems are found from its last answer.
const PROBLEMS_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of the cluster and the statistics of acknowledgements at one time.
struct Sample {
    cluster: ClusterSnapshot,
    stages: Stages,
}

/// The newest sample, and earlier ones for rates.
#[derive(Default)]
struct Samples {
    now: Option<Arc<Sample>>,
    before: Option<Arc<Sample>>,
    /// Replaces `before` when it is old enough.
    next_before: Option<Arc<Sample>>,
}

/// The page and its data.
pub struct Page {
    observed: Arc<Observed>,
    readiness: Readiness,
    metrics: Arc<Metrics>,
    guard: Guard,
    allows_changes: bool,
    /// The admin endpoint, as the authorizer and the audit log see it.
    endpoint: Arc<ListenerContext>,
    /// The name of the first Kafka listener, and its address for connections from this machine.
    listener: (String, SocketAddr),
    status_command: String,
    samples: Mutex<Samples>,
    /// Locked while a sample is taken.
    sampling: tokio::sync::Mutex<()>,
    history: Mutex<History>,
    cache: ResponseCache,
    /// Separate connections for snapshots and for records, so that a long search does not delay the overview.
    brokers: Arc<Brokers>,
    readers: Arc<Brokers>,
    /// For the offsets of share groups.
    coordinators: Arc<Brokers>,
}

impl Page {
    /// `kafka` and `admin` are the bound addresses of the first Kafka listener and of the admin endpoint.
    pub fn new(
        config: &Config,
        options: &StartOptions,
        observed: Arc<Observed>,
        readiness: Readiness,
        metrics: Arc<Metrics>,
        kafka: SocketAddr,
        admin: SocketAddr,
    ) -> Arc<Self> {
        let listener = config.listeners().into_iter().next();
        // The requests of the page must not use up the faults of a test.
        let avoids_listeners = config.authorization.enabled || options.faults.is_some();
        let [brokers, readers] =
            [(); 2].map(|()| Arc::new(Brokers::new(listener.as_ref(), avoids_listeners, &observed)));
        let name = listener.map(|listener| listener.name).unwrap_or_default();
        Arc::new(Self {
            coordinators: Arc::new(Brokers::new(None, true, &observed)),
            observed,
            readiness,
            metrics,
            guard: Guard::new(config),
            allows_changes: changes::are_allowed(config, options),
            endpoint: Arc::new(ListenerContext {
                config: Listener { name: "admin".into(), ..Listener::default() },
                advertised_host: admin.ip().to_string(),
                advertised_port: admin.port(),
            }),
            listener: (name, from_here(kafka)),
            status_command: format!("chronik cluster status --admin {}", from_here(admin)),
            samples: Mutex::default(),
            sampling: tokio::sync::Mutex::default(),
            history: Mutex::default(),
            cache: ResponseCache::new(CACHE_FOR),
            brokers,
            readers,
        })
    }

    /// Opens the key that browsers need to see records. Returns the part of the link that contains it, or `None` if they need
    /// none. Called when the data directory exists.
    pub fn open_key(&self, config: &Config) -> Option<String> {
        self.guard.open_key(|| PageKey::open(config.has_data_dir().then_some(config.node.data_dir.as_path())))
    }

    /// Refuses requests from other web sites and for other hosts. The error is a message for users.
    pub fn check_origin(&self, headers: &HeaderMap) -> Result<(), String> {
        self.guard.check(headers)
    }

    /// Records the lag of all groups until it is cancelled.
    pub async fn record_lag(self: Arc<Self>) {
        let mut timer = tokio::time::interval(history::SAMPLE_EVERY);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            timer.tick().await;
            let Some(broker) = self.observed.broker() else { continue };
            // Without groups, do not send requests to other brokers.
            if !broker.groups.topic_exists() {
                continue;
            }
            let (sample, _) = self.samples(broker).await;
            let known = |lag: &Lag<'_>| lag.total().filter(|_| lag.unknown == 0);
            let lags = sample.cluster.lags().map(|lag| (lag.group.name.as_str(), known(&lag)));
            lock(&self.history).add(broker.runtime.wall().0, lags);
        }
    }

    /// Responds to browsers at `/` and to requests for data. `None` for all other requests.
    pub async fn respond(&self, uri: &Uri, headers: &HeaderMap, visitor: &Visitor) -> Option<Response<Full<Bytes>>> {
        if uri.path().starts_with(DATA) {
            return Some(self.answer(uri, headers, visitor).await.into_response());
        }
        let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|line| line.to_str().ok());
        let is_browser = accepted.any(|line| line.to_ascii_lowercase().contains("text/html"));
        (uri.path() == "/" && is_browser).then(document::document)
    }

    async fn answer(&self, uri: &Uri, headers: &HeaderMap, visitor: &Visitor) -> Answer {
        if let Err(why) = self.guard.check(headers) {
            return refused(StatusCode::FORBIDDEN, why);
        }
        let asked = parameters(uri.query().unwrap_or_default());
        let name = asked.get("name").map(String::as_str).unwrap_or_default();
        let what = uri.path().strip_prefix(DATA).unwrap_or_default();
        let Some(broker) = self.observed.broker() else {
            return match what {
                "state" => Answer::json(&self.starting()),
                _ => refused(StatusCode::SERVICE_UNAVAILABLE, "The broker is not ready yet. Try again in a moment."),
            };
        };
        if what == "records"
            && let Err(why) = self.check_records(broker, headers, visitor, name)
        {
            return refused(StatusCode::FORBIDDEN, why);
        }
        let key = uri.path_and_query().map_or(what, |asked| asked.as_str());
        match what {
            "state" => self.cache.get(key, async { Answer::json(&self.state(broker).await) }).await,
            "topic" => self.cache.get(key, self.topic(broker, name)).await,
            "group" => self.cache.get(key, self.group(broker, name)).await,
            "records" => self.cache.get(key, self.records(broker, name, &asked)).await,
            _ => refused(
                StatusCode::NOT_FOUND,
                "There is no such data. Reload the page: the broker may be another version.",
            ),
        }
    }

    /// Checks that the client may see the records of a topic, and records the decision in the audit log.
    fn check_records(
        &self,
        broker: &Broker,
        headers: &HeaderMap,
        visitor: &Visitor,
        topic: &str,
    ) -> Result<(), String> {
        let (operation, resource) = (Operation::Read, Resource::Topic(topic));
        let context = RequestContext {
            connection: Arc::new(ConnectionContext::new(self.endpoint.clone(), visitor.peer, 0)),
            identity: Arc::new(visitor.identity.clone()),
            client_id: None,
            api: "GET /page/records",
            api_key: FetchRequest::KEY,
            version: 0,
        };
        let may_read = || broker.authorizer.allows(&context, operation, resource);
        let checked = self.guard.check_records(headers, visitor, may_read);
        let outcome = Outcome::of(checked.is_ok());
        // People read few records here, so these events belong to those that are always wanted.
        if broker.audit.wants(Kind::Other, outcome) {
            broker.audit.record(AuditEvent::authorization(&context, operation, resource, outcome));
        }
        checked
    }

    /// The state while the broker waits for its cluster or opens its logs.
    fn starting(&self) -> Value {
        json!({ "starting": true, "problems": problems::to_json(self.problem_at_start().as_slice()) })
    }

    /// Adds the problems and the groups of the cluster to the content of `/cluster`.
    pub async fn add_to_status(self: &Arc<Self>, status: &mut Value) {
        let Some(broker) = self.observed.broker() else {
            status["problems"] = problems::to_json(self.problem_at_start().as_slice());
            return;
        };
        let (page, asking) = (self.clone(), broker.clone());
        let sampling = tokio::spawn(async move { page.samples(&asking).await.0 });
        let sample = match tokio::time::timeout(PROBLEMS_TIMEOUT, sampling).await {
            Ok(Ok(sample)) => Some(sample),
            _ => self.lock_samples().now.clone(),
        };
        let own;
        let cluster = match &sample {
            Some(sample) => &sample.cluster,
            None => {
                own = ClusterSnapshot::of_this_broker(broker, &self.listener.0);
                &own
            }
        };
        let found = self.problems(broker, &broker.metadata.image(), cluster, &lock(&self.history));
        status["problems"] = problems::to_json(&found);
        status["groups"] = overview::groups(cluster);
    }

    fn lock_samples(&self) -> MutexGuard<'_, Samples> {
        lock(&self.samples)
    }

    /// Returns the newest sample, and an earlier one for rates if there is one.
    async fn samples(&self, broker: &Arc<Broker>) -> (Arc<Sample>, Option<Arc<Sample>>) {
        let _sampling = self.sampling.lock().await;
        {
            let samples = self.lock_samples();
            if let Some(now) = samples.now.as_ref().filter(|now| now.cluster.at.elapsed() < CACHE_FOR) {
                return (now.clone(), samples.before.clone());
            }
        }
        let mut cluster = ClusterSnapshot::take(broker, &self.brokers, &self.listener.0).await;
        if let Some(between_nodes) = self.observed.node_requests() {
            cluster.add_shares(&self.coordinators, between_nodes).await;
        }
        let transport = self.observed.links().map(|links| links.replication_transport(broker));
        let now = Arc::new(Sample { cluster, stages: Stages::now(&self.metrics.ack_stages, transport) });
        let mut samples = self.lock_samples();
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
        (now, samples.before.clone())
    }

    async fn state(&self, broker: &Arc<Broker>) -> Value {
        let (now, before) = self.samples(broker).await;
        let controller = match self.observed.quorum() {
            Some(quorum) => quorum.controller,
            None => Some(broker.node),
        };
        let history = lock(&self.history);
        let local = LocalData {
            node: broker.node,
            controller,
            is_ready: self.readiness.get().is_ok(),
            allows_changes: self.allows_changes,
            now_ms: broker.runtime.wall().0,
            problems: self.problems(broker, &now.cluster.image, &now.cluster, &history),
            links: self.observed.links().map(|links| links.listed(&now.cluster.image)),
            upgrade: self.observed.upgrade.status(broker, self.observed.links()),
            history: &history,
            stages: &now.stages,
            stages_before: before.as_ref().map(|before| &before.stages),
        };
        overview::state(&Snapshots { now: &now.cluster, before: before.as_ref().map(|before| &before.cluster) }, &local)
    }

    async fn topic(&self, broker: &Arc<Broker>, name: &str) -> Answer {
        let (now, before) = self.samples(broker).await;
        let snapshots = Snapshots { now: &now.cluster, before: before.as_ref().map(|before| &before.cluster) };
        match overview::topic(&snapshots, name) {
            Some(topic) => Answer::json(&topic),
            None => no_topic(name),
        }
    }

    async fn group(&self, broker: &Arc<Broker>, name: &str) -> Answer {
        let (now, _) = self.samples(broker).await;
        let found = {
            let history = lock(&self.history);
            overview::group(&now.cluster, &history, name)
        };
        let Some((coordinator, mut group)) = found else {
            let missing = now.cluster.nodes.iter().filter(|(_, node)| node.data.is_err()).map(|(id, _)| id.to_string());
            let missing: Vec<String> = missing.collect();
            let why = match missing.is_empty() {
                true => format!("There is no group {name}. It may have been deleted, or its offsets have expired."),
                false => {
                    format!(
                        "No broker that answers has group {name}. These do not answer: node {}.",
                        missing.join(", ")
                    )
                }
            };
            return refused(StatusCode::NOT_FOUND, why);
        };
        let address = self.address(broker, &now.cluster, coordinator);
        let asked = name.to_owned();
        let describe = move |client: &mut chronik_client::Client| groups::describe(client, To::Any, &asked);
        match self.brokers.ask(coordinator, &address, MEMBERS_TIMEOUT, describe).await {
            Ok(described) => {
                let members = described.members.into_iter().map(|member| {
                    let partitions = member.partitions.iter().map(|(topic, partition)| format!("{topic}-{partition}"));
                    let partitions: Vec<String> = partitions.collect();
                    json!({ "member": member.id, "client": member.client, "host": member.host, "partitions": partitions, "tasks": member.tasks })
                });
                group["members"] = members.collect::<Vec<_>>().into();
            }
            Err(why) => group["members_why"] = why.into(),
        }
        Answer::json(&group)
    }

    async fn records(&self, broker: &Arc<Broker>, name: &str, asked: &BTreeMap<String, String>) -> Answer {
        let image = broker.metadata.image();
        let Some(topic) = image.topic(name) else { return no_topic(name) };
        let number = |key: &str| asked.get(key).filter(|text| !text.is_empty()).map(|text| text.parse::<i64>());
        let (only, until_ms) = match (number("partition").transpose(), number("until").transpose()) {
            (Ok(only), Ok(until_ms)) => (only, until_ms),
            _ => return refused(StatusCode::BAD_REQUEST, "The partition and the time must be numbers."),
        };
        // The offsets where the previous request stopped, as `PARTITION:OFFSET,…`. Partitions that are read completely
        // are missing.
        let before = asked.get("before").map(String::as_str).unwrap_or_default();
        let before: BTreeMap<i32, i64> = before
            .split(',')
            .filter_map(|pair| pair.split_once(':'))
            .filter_map(|(partition, offset)| Some((partition.parse().ok()?, offset.parse().ok()?)))
            .collect();
        let chosen = (0..).zip(&topic.partitions).filter(|(partition, _)| {
            only.is_none_or(|only| only == i64::from(*partition))
                && (before.is_empty() || before.contains_key(partition))
        });
        let mut chosen: Vec<_> = chosen.collect();
        if chosen.is_empty() {
            return refused(StatusCode::NOT_FOUND, format!("Topic {name} has no such partition."));
        }
        if chosen.len() > records::PARTITIONS_MAX {
            let (sample, _) = self.samples(broker).await;
            let log = |partition| sample.cluster.log(LogId { topic: topic.id, partition });
            chosen.retain(|(partition, _)| log(*partition).is_none_or(|log| log.end > log.start));
        }
        let (mut leaders, mut missing) = (BTreeMap::<NodeId, BTreeMap<i32, i32>>::new(), Vec::new());
        for (partition, facts) in chosen.iter().take(records::PARTITIONS_MAX) {
            match facts.leader {
                Some(leader) => drop(leaders.entry(leader).or_default().insert(*partition, leader.0)),
                None => missing.push(format!("Partition {partition} has no leader.")),
            }
        }
        if chosen.len() > records::PARTITIONS_MAX {
            let read = records::PARTITIONS_MAX;
            missing.push(format!(
                "Only the first {read} of {} partitions with records are read. Choose one for the others.",
                chosen.len()
            ));
        }
        let filter = Filter { text: asked.get("text").cloned().unwrap_or_default(), until_ms };
        let mut readings = Vec::new();
        for (leader, leaders) in leaders {
            let address = match image.broker(leader) {
                _ if leader == broker.node => self.listener.1.to_string(),
                Some(known) => cluster_snapshot::address(known, &self.listener.0),
                None => continue,
            };
            let of_leader =
                chronik_client::Topic { name: name.to_owned(), id: chronik_proto_kafka::Uuid(topic.id.0), leaders };
            let (readers, filter, before) = (self.readers.clone(), filter.clone(), before.clone());
            readings.push(tokio::spawn(async move {
                let read =
                    move |client: &mut chronik_client::Client| records::read(client, &of_leader, &before, &filter);
                let read = readers.ask(leader, &address, RECORDS_TIMEOUT, read).await;
                read.map_err(|why| format!("Node {leader} at {address} was not read: {why}"))
            }));
        }
        let mut reads = Vec::new();
        for reading in readings {
            match reading.await {
                Ok(Ok(read)) => reads.extend(read),
                Ok(Err(why)) => missing.push(why),
                Err(why) => missing.push(why.to_string()),
            }
        }
        let mut shown = records::merge_newest(reads);
        shown["missing"] = missing.into();
        Answer::json(&shown)
    }

    /// The address of a broker for connections from this machine.
    fn address(&self, broker: &Broker, snapshot: &ClusterSnapshot, node: NodeId) -> String {
        match snapshot.nodes.get(&node) {
            Some(other) if node != broker.node => other.address.clone(),
            _ => self.listener.1.to_string(),
        }
    }
}

fn no_topic(name: &str) -> Answer {
    refused(
        StatusCode::NOT_FOUND,
        format!("There is no topic {name}. It may have been deleted; the list of topics shows the others."),
    )
}

/// Replaces the unspecified address of a bound socket by loopback.
fn from_here(bound: SocketAddr) -> SocketAddr {
    let ip = match bound.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, bound.port())
}
