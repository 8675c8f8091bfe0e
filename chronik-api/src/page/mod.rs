//! The web page at `/` of the admin endpoint, and its data below `/page/`.
//!
//! - [`overview`]: the JSON data of all views except the records, from the samples of `crate::status`. [`moves`]: its part on
//!   drains, rebalances and other moves.
//! - [`search`]: requests for records. [`records`]: reads them. [`shown`]: their JSON. [`download`]: uncut records.
//! - [`throughput`]: the writes to each topic over time.
//! - [`clients`]: the connections of all nodes.
//! - [`changes`]: what the page can change on a broker for development.
//! - [`schemas`]: subjects and the validation of topics. [`decoding`]: keys and values that have a schema.
//! - [`guard`]: access control. [`key`]: the key for records. [`cache`]: keeps responses.
//! - [`document`]: the HTML document. Its HTML, CSS and JavaScript are in `web`.
//!
//! **The load does not grow with the number of open browsers.** Responses are cached for a second, and concurrent
//! requests share one response. A snapshot costs about as much as a scrape of the metrics.

mod cache;
mod changes;
mod clients;
mod decoding;
mod document;
mod download;
pub mod guard;
pub mod key;
mod moves;
mod overview;
mod racks;
mod records;
mod schemas;
mod search;
mod shown;
mod throughput;

use crate::cluster::StartOptions;
use crate::config::{Config, Listener};
use crate::http::{self, Answer, Error, Response, refuse};
use crate::observed::Observed;
use crate::readiness::Readiness;
use crate::status::{Assessment, CACHE_FOR, Sampler, cluster_snapshot};
use cache::ResponseCache;
use chronik_client::{To, groups};
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::security::{Operation, Resource};
use chronik_host::audit::{AuditEvent, Kind, Outcome};
use chronik_host::kafka::broker::Broker;
use chronik_host::kafka::context::{ConnectionContext, ListenerContext, RequestContext};
use chronik_host::metrics::Metrics;
use chronik_host::runtime::lock;
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_proto_kafka::api::fetch::FetchRequest;
use guard::{Guard, Visitor};
use hyper::header::ACCEPT;
use hyper::{HeaderMap, StatusCode, Uri};
use key::PageKey;
use schemas::Registry;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use throughput::Throughput;
use tokio::sync::Semaphore;

/// The path of the data. It is an internal API: it may change with each version.
pub(crate) const DATA: &str = "/page/";

/// The timeout for the members of a group.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);

/// The page and its data.
pub struct Page {
    pub(crate) sampler: Arc<Sampler>,
    pub(crate) guard: Guard,
    pub(crate) allows_changes: bool,
    /// The admin endpoint, as the authorizer and the audit log see it.
    endpoint: Arc<ListenerContext>,
    /// The address of the first Kafka listener for connections from this machine.
    kafka: SocketAddr,
    cache: ResponseCache,
    throughput: Throughput,
    downloads: Arc<Semaphore>,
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
        let status_command = format!("chronik cluster status --admin {}", from_here(admin));
        Arc::new(Self {
            throughput: Throughput::new(&observed),
            downloads: Arc::new(Semaphore::new(download::DOWNLOADS_MAX)),
            sampler: Sampler::new((config, options), observed, readiness, metrics, status_command),
            guard: Guard::new(config),
            allows_changes: changes::are_allowed(config, options),
            endpoint: Arc::new(ListenerContext {
                config: Listener { name: "admin".into(), ..Listener::default() },
                advertised_host: admin.ip().to_string(),
                advertised_port: admin.port(),
            }),
            kafka: from_here(kafka),
            cache: ResponseCache::new(CACHE_FOR),
        })
    }

    /// Opens the key that browsers need to see records. Returns the part of the link that contains it, or `None` if they need
    /// none. Called when the data directory exists.
    pub fn open_key(&self, config: &Config) -> Option<String> {
        self.guard.open_key(|| PageKey::open(config.has_data_dir().then_some(config.node.data_dir.as_path())))
    }

    /// Refuses requests from other web sites and for other hosts. The error is a message for users.
    pub fn check_origin(&self, headers: &HeaderMap) -> Result<(), String> {
        self.guard.origins.check(headers).map_err(|Error(_, why)| why)
    }

    /// Records the lag of all groups, the writes to topics, and the starts of drains, until it is cancelled.
    pub async fn record_lag(self: Arc<Self>) {
        tokio::join!(
            self.sampler.record_lag(),
            self.throughput.record(&self.sampler.listener),
            self.sampler.drain_starts.record(&self.sampler.observed)
        );
    }

    /// Responds to browsers at `/` and to requests for data. `None` for all other requests.
    pub async fn respond(&self, uri: &Uri, headers: &HeaderMap, visitor: &Visitor) -> Option<Response> {
        if uri.path().starts_with(DATA) {
            return Some(self.answer(uri, headers, visitor).await.unwrap_or_else(Error::into_json));
        }
        let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|line| line.to_str().ok());
        let is_browser = accepted.any(|line| line.to_ascii_lowercase().contains("text/html"));
        (uri.path() == "/" && is_browser).then(document::document)
    }

    async fn answer(&self, uri: &Uri, headers: &HeaderMap, visitor: &Visitor) -> Answer {
        self.guard.origins.check(headers)?;
        let query = uri.query().unwrap_or_default();
        // If a parameter occurs twice, the last value applies.
        let asked: BTreeMap<_, _> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let name = asked.get("name").map(String::as_str).unwrap_or_default();
        let what = uri.path().strip_prefix(DATA).unwrap_or_default();
        let Some(broker) = self.sampler.observed.broker() else {
            return match what {
                "state" => found(json!({ "starting": true, "problems": self.sampler.problem_at_start().as_slice() })),
                _ => refuse(StatusCode::SERVICE_UNAVAILABLE, "The broker is not ready yet. Try again in a moment."),
            };
        };
        if what == "records" || what == "download" {
            let api = if what == "records" { "GET /page/records" } else { "GET /page/download" };
            self.check_records(broker, headers, visitor, api, name)
                .or_else(|why| refuse(StatusCode::FORBIDDEN, why))?;
        }
        if what.starts_with("subject") {
            self.guard.check_schemas(headers, visitor)?;
        }
        if what == "clients" {
            self.check_clients(broker, headers, visitor).or_else(|why| refuse(StatusCode::FORBIDDEN, why))?;
        }
        let key = uri.path_and_query().map_or(what, |asked| asked.as_str());
        // What the registry answers depends on the visitor's rights.
        let (registry, own_key) = (Registry::new(broker, visitor), format!("{key} {:?}", visitor.identity));
        let version = asked.get("version").map(String::as_str);
        match what {
            "state" => self.cache.get(key, async { found(self.state(broker).await) }).await,
            "topic" => self.cache.get(key, self.topic(broker, name)).await,
            "group" => self.cache.get(key, self.group(broker, name)).await,
            "clients" => self.cache.get(key, clients::list(broker, name)).await,
            "records" => self.cache.get(&own_key, self.records(broker, &registry, name, query)).await,
            "download" => self.download(broker, &registry, name, query).await,
            "subjects" => self.cache.get(&own_key, registry.subjects()).await,
            "subject" => self.cache.get(&own_key, registry.subject(name, version)).await,
            _ => refuse(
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
        api: &'static str,
        topic: &str,
    ) -> Result<(), String> {
        let (operation, resource) = (Operation::Read, Resource::Topic(topic));
        let context = self.context(visitor, api, FetchRequest::KEY);
        let may_read = || broker.authorizer.allows(&context, operation, resource);
        let checked = self.guard.check_records(headers, visitor, may_read);
        let outcome = Outcome::of(checked.is_ok());
        // People read few records here, so these events belong to those that are always wanted.
        if broker.audit.wants(Kind::Other, outcome) {
            broker.audit.record(AuditEvent::authorization(&context, operation, resource, outcome));
        }
        checked
    }

    /// Checks that the client may see the connections, and records the decision in the audit log.
    fn check_clients(&self, broker: &Broker, headers: &HeaderMap, visitor: &Visitor) -> Result<(), String> {
        let (operation, resource) = (Operation::Describe, Resource::Cluster);
        let context = self.context(visitor, "GET /page/clients", ChronikOperationRequest::KEY);
        let may_describe = || broker.authorizer.allows(&context, operation, resource);
        let checked = self.guard.check_clients(headers, visitor, may_describe);
        let outcome = Outcome::of(checked.is_ok());
        if broker.audit.wants(Kind::Other, outcome) {
            broker.audit.record(AuditEvent::authorization(&context, operation, resource, outcome));
        }
        checked
    }

    /// A request of a visitor, as the authorizer and the audit log see it.
    fn context(&self, visitor: &Visitor, api: &'static str, api_key: i16) -> RequestContext {
        RequestContext {
            connection: Arc::new(ConnectionContext::new(self.endpoint.clone(), visitor.peer, 0)),
            identity: Arc::new(visitor.identity.clone()),
            client_id: None,
            api,
            api_key,
            version: 0,
        }
    }

    /// Adds the problems, the disks and the groups of the cluster to the content of `/cluster`.
    pub async fn add_to_status(self: &Arc<Self>, status: &mut Value) {
        let Assessment { problems, not_asked, groups, disks } = self.sampler.assess().await;
        status["problems"] = json!(problems);
        if !not_asked.is_empty() {
            status["not_asked"] = json!(not_asked);
        }
        if !disks.is_empty() {
            status["disks"] = json!(disks);
        }
        if let Some(groups) = groups {
            status["groups"] = groups.into();
        }
    }

    async fn topic(&self, broker: &Arc<Broker>, name: &str) -> Answer {
        let Some(mut shown) = overview::topic(&self.sampler.samples(broker).await, &self.throughput, name) else {
            return no_topic(name);
        };
        shown["validation"] =
            json!(broker.metadata.image().topic(name).map(|topic| schemas::validation(broker, topic)));
        found(shown)
    }

    async fn group(&self, broker: &Arc<Broker>, name: &str) -> Answer {
        let now = self.sampler.samples(broker).await.now;
        let Some(lag) = now.cluster.lags().find(|lag| lag.group.name == name) else {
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
            return refuse(StatusCode::NOT_FOUND, why);
        };
        let coordinator = lag.coordinator;
        let address = self.address(broker, &now.cluster.image, coordinator).unwrap_or_default();
        let asked = name.to_owned();
        let describe = move |client: &mut chronik_client::Client| groups::describe(client, To::Any, &asked);
        let described = self.sampler.brokers.ask(coordinator, &address, MEMBERS_TIMEOUT, describe).await;
        let members = described.iter().flat_map(|described| &described.members);
        let assigned = members.flat_map(|member| &member.partitions).map(|(topic, _)| topic.as_str()).collect();
        let mut group = overview::group(&now.cluster, &lock(&self.sampler.history), &lag, assigned);
        match described {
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
        found(group)
    }

    /// The address of a broker for connections from this machine.
    fn address(&self, broker: &Broker, image: &Image, node: NodeId) -> Option<String> {
        match node == broker.node {
            true => Some(self.kafka.to_string()),
            false => image.broker(node).map(|known| cluster_snapshot::address(known, &self.sampler.listener)),
        }
    }
}

fn found(data: Value) -> Answer {
    http::json(StatusCode::OK, data)
}

fn no_topic(name: &str) -> Answer {
    refuse(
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
