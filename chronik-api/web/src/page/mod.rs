//! The web page at `/` of the admin endpoint, and its data below `/page/`.
//!
//! - [`person`]: the sender of a request. [`routes`]: the data of the console. [`view_filter`]: what a person may see of the samples.
//! - [`view`]: makes answers from the samples of `crate::status`. [`overview`]: the lists. [`details`]: a topic or a group.
//!   [`cluster`]: nodes and problems. [`moves`]: drains, rebalances and other moves. [`rows`]: what all lists share.
//!   [`members`]: those of a group. [`limiter`]: the order in which persons get their views.
//! - [`search`]: requests for records. [`records`]: reads them. [`shown`]: their JSON. [`download`]: uncut records.
//!   [`query`]: the parameters of both. [`stored`]: reads records by their offsets. [`audited_reads`]: the events of persons.
//! - [`limits`]: what one person may take of a node's threads and downloads.
//! - [`throughput`]: the writes to each topic over time.
//! - [`clients`]: the connections of all nodes.
//! - [`changes`]: what the console, and the page of a broker for development, can change.
//! - [`schemas`]: subjects and the validation of topics. [`decoding`]: keys and values that have a schema.
//! - [`access`]: the lists of ACLs, users and quotas.
//! - [`guard`]: access control. [`key`]: the key for records. [`cache`]: keeps responses.
//! - [`document`]: the HTML document. Its HTML, CSS and JavaScript are in `web`.
//!
//! **All browsers share the samples**, which are kept for a second. One costs about as much as a scrape of the metrics. The admin
//! endpoint also shares its responses. Those of the console are filtered for each request.

mod access;
mod audited_reads;
mod cache;
mod changes;
mod clients;
mod cluster;
mod decoding;
mod details;
mod document;
mod download;
pub mod guard;
pub mod key;
mod limiter;
pub(crate) mod limits;
mod members;
mod moves;
mod overview;
mod person;
mod query;
mod racks;
mod records;
mod routes;
mod rows;
mod schemas;
mod search;
mod shown;
mod stored;
mod throughput;
mod view;
mod view_filter;

pub use changes::is_open;
pub(crate) use download::PageBody;
pub(crate) use person::{Asker, Person};

use crate::http::{self, Answer, Error, Response, refuse};
use crate::observed::Observed;
use crate::status::{Assessment, CACHE_FOR, Sampler, cluster_snapshot};
use cache::ResponseCache;
use chronik_config::{Config, Listener};
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::security::{Operation, Resource};
use chronik_kafka::audited::authorization_event;
use chronik_kafka::broker::Broker;
use chronik_kafka::broker::BrokerSecurity;
use chronik_kafka::context::{ConnectionContext, ListenerContext, RequestContext};
use chronik_node::cluster::StartOptions;
use chronik_node::readiness::Readiness;
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_proto_kafka::api::fetch::FetchRequest;
use chronik_runtime::audit::{Kind, Outcome};
use chronik_runtime::metrics::Metrics;
use guard::{Guard, Visitor};
use hyper::header::ACCEPT;
use hyper::{HeaderMap, StatusCode, Uri};
use key::PageKey;
use schemas::Registry;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use throughput::Throughput;
use view_filter::ViewFilter;

/// The path of the data. It is an internal API: it may change with each version.
pub(crate) const DATA: &str = "/page/";

/// The page and its data.
pub struct Page {
    pub sampler: Arc<Sampler>,
    pub guard: Guard,
    pub allows_changes: bool,
    /// The admin endpoint, as the authorizer and the audit log see it.
    endpoint: Arc<ListenerContext>,
    /// The address of the first Kafka listener for connections from this machine.
    kafka: SocketAddr,
    cache: ResponseCache,
    /// By the names of their groups.
    members: ResponseCache<view::Described>,
    throughput: Arc<Throughput>,
    rows: rows::NewestRows,
    limiter: limiter::Limiter,
    downloads: download::Limiter,
    runs: audited_reads::Runs,
    threads: changes::Threads,
    submissions: changes::Submissions,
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
        Self::with_addresses(config, options, observed, readiness, metrics, kafka, Some(admin))
    }

    /// Without `admin`, only the console serves the page.
    pub fn with_addresses(
        config: &Config,
        options: &StartOptions,
        observed: Arc<Observed>,
        readiness: Readiness,
        metrics: Arc<Metrics>,
        kafka: SocketAddr,
        admin: Option<SocketAddr>,
    ) -> Arc<Self> {
        let option = admin.map(|admin| format!(" --admin {}", from_here(admin))).unwrap_or_default();
        let status_command = format!("chronik cluster status{option}");
        Arc::new(Self {
            throughput: Arc::new(Throughput::new(&observed)),
            rows: rows::NewestRows::default(),
            limiter: limiter::Limiter::default(),
            downloads: download::Limiter::default(),
            runs: audited_reads::Runs::default(),
            sampler: Sampler::new((config, options), observed, readiness, metrics, status_command),
            threads: changes::Threads::default(),
            submissions: changes::Submissions::default(),
            guard: Guard::new(config),
            allows_changes: changes::are_allowed(config, options),
            endpoint: Arc::new(ListenerContext {
                config: Listener { name: "admin".into(), ..Listener::default() },
                advertised_host: admin.map(|admin| admin.ip().to_string()).unwrap_or_default(),
                advertised_port: admin.map_or(0, |admin| admin.port()),
            }),
            kafka: from_here(kafka),
            cache: ResponseCache::new(CACHE_FOR),
            members: ResponseCache::new(CACHE_FOR),
        })
    }

    /// Opens the key that browsers need to see records. Returns the part of the link that contains it, or `None` if they need
    /// none. Called when the data directory exists.
    pub fn open_key(&self, config: &Config) -> Option<String> {
        self.guard.open_key(|| PageKey::open(config.has_data_dir().then_some(config.node.data_dir.as_path())))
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
        (uri.path() == "/" && is_browser).then(Self::document)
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
            self.check_records(&broker.security, headers, visitor, api, name)
                .or_else(|why| refuse(StatusCode::FORBIDDEN, why))?;
        }
        if what.starts_with("subject") {
            self.guard.check_schemas(headers, visitor)?;
        }
        if what == "clients" {
            self.check_clients(&broker.security, headers, visitor).or_else(|why| refuse(StatusCode::FORBIDDEN, why))?;
        }
        let key = uri.path_and_query().map_or(what, |asked| asked.as_str());
        // What the registry answers depends on the visitor's rights.
        let (registry, own_key) = (Registry::new(broker, visitor), format!("{key} {:?}", visitor.identity));
        match what {
            "state" => self.cache.get(key, self.state(ViewFilter::of_admin(broker))).await,
            "topic" => self.cache.get(key, self.topic(ViewFilter::of_admin(broker), name)).await,
            "group" => self.cache.get(key, self.group(ViewFilter::of_admin(broker), name)).await,
            "clients" => self.cache.get(key, clients::list(broker, name)).await,
            "records" => self.cache.get(&own_key, self.records(broker, Asker::Admin(visitor), name, query)).await,
            "download" => self.download(broker, Asker::Admin(visitor), name, query).await,
            "subjects" => self.cache.get(&own_key, registry.subjects()).await,
            "subject" => self.cache.get(&own_key, registry.subject(name, &asked)).await,
            _ => refuse(
                StatusCode::NOT_FOUND,
                "There is no such data. Reload the page: the broker may be another version.",
            ),
        }
    }

    /// Checks that the client may see the records of a topic, and records the decision in the audit log.
    fn check_records(
        &self,
        security: &BrokerSecurity,
        headers: &HeaderMap,
        visitor: &Visitor,
        api: &'static str,
        topic: &str,
    ) -> Result<(), String> {
        let (operation, resource) = (Operation::Read, Resource::Topic(topic));
        let context = self.context(visitor, api, FetchRequest::KEY);
        let may_read = || security.authorizer.allows(&context, operation, resource);
        let checked = self.guard.check_records(headers, visitor, may_read);
        let outcome = Outcome::of(checked.is_ok());
        // People read few records here, so these events belong to those that are always wanted.
        if security.audit.wants(Kind::Other, outcome) {
            security.audit.record(authorization_event(&context, operation, resource, outcome));
        }
        checked
    }

    /// Checks that the client may see the connections, and records the decision in the audit log.
    fn check_clients(&self, security: &BrokerSecurity, headers: &HeaderMap, visitor: &Visitor) -> Result<(), String> {
        let (operation, resource) = (Operation::Describe, Resource::Cluster);
        let context = self.context(visitor, "GET /page/clients", ChronikOperationRequest::KEY);
        let may_describe = || security.authorizer.allows(&context, operation, resource);
        let checked = self.guard.check_clients(headers, visitor, may_describe);
        let outcome = Outcome::of(checked.is_ok());
        if security.audit.wants(Kind::Other, outcome) {
            security.audit.record(authorization_event(&context, operation, resource, outcome));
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
    pub(crate) async fn add_to_status(self: &Arc<Self>, status: &mut Value) {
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

    /// The HTML document. It contains no data.
    pub(crate) fn document() -> Response {
        document::document()
    }

    /// Lets the next update of the page show a change.
    pub(crate) fn forget_samples(&self) {
        self.cache.clear();
        self.members.clear();
        self.sampler.expire();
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

fn no_group<T>(name: &str, is_for_person: bool) -> Result<T, Error> {
    let hidden = or_hidden(is_for_person);
    let why = format!("There is no group {name}{hidden}. It may have been deleted, or its offsets have expired.");
    refuse(StatusCode::NOT_FOUND, why)
}

fn no_topic<T>(name: &str, is_for_person: bool) -> Result<T, Error> {
    let hidden = or_hidden(is_for_person);
    let why =
        format!("There is no topic {name}{hidden}. It may have been deleted; the list of topics shows the others.");
    refuse(StatusCode::NOT_FOUND, why)
}

/// A person gets the same answer for a name that is missing and for one that is forbidden.
fn or_hidden(is_for_person: bool) -> &'static str {
    if is_for_person { ", or none that you may see" } else { "" }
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
