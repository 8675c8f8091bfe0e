//! The listener `http.listen`: writes and reads records over HTTP.
//!
//! **It has no rights of its own.** Each route sends Kafka requests as its caller, so ACLs, quotas, validation and the audit
//! log apply as for any client. Any node answers any request.
//!
//! [`mod@write`] has the routes that store records, and [`read`] the others. `topic` finds the leaders of a topic.
//! `refusal` has the errors, `pieces` sends large answers, and `json` takes JSON apart.

mod json;
pub(crate) mod pieces;
pub mod read;
mod refusal;
mod topic;
pub mod write;

use crate::http::access::Access;
use crate::http::body::{self, MEMORY_PER_BYTE};
use crate::http::listener::Names;
use crate::http::router::{BoxError, Request, Route, Router, Service};
use crate::http::server::Timeouts;
use crate::http::{self, Error, Response};
use bytes::Bytes;
use chronik_config::Listener;
use chronik_kafka::broker::Broker;
use chronik_kafka::callers::{Caller, CallerRequests};
use chronik_runtime::identity::Identity;
use chronik_runtime::memory_budget::MemoryBudget;
use chronik_runtime::metrics::http::HttpMetrics;
use futures_util::FutureExt;
use http_body_util::Either;
use hyper::StatusCode;
use hyper::body::Body;
use refusal::Refusal;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

pub const NAMES: Names = Names { section: "http", title: "the HTTP API for records", task: "HTTP listener" };

/// The client id of all callers, for quotas and the audit log.
const CLIENT_ID: &str = "chronik-http";
/// The media type of answers and errors.
const V2: &str = "application/vnd.kafka.v2+json";
/// Bodies and answers may use this part of `limits.memory_bytes` in addition, and at least enough for the largest request.
const MEMORY_PART: usize = 4;

/// Who may call a route.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    Users,
    /// Everyone may send a body. The route then checks its signature.
    Webhooks,
}

/// What the routes share.
pub struct Records {
    broker: Arc<Broker>,
    access: Access,
    /// With the name of the Kafka listener whose logins apply.
    listener: Listener,
    memory: MemoryBudget,
    /// For bodies whose signature is not checked yet, so that strangers take nothing from users.
    unproven: MemoryBudget,
    metrics: Arc<HttpMetrics>,
    /// Turns true when the broker stops.
    stopping: watch::Receiver<bool>,
    writers: write::Writers,
    readers: read::Readers,
}

pub fn router(broker: Arc<Broker>, listener: &Listener, stopping: watch::Receiver<bool>) -> Router<Records> {
    let config = &broker.config;
    let largest_request = config.http_body_bytes() * MEMORY_PER_BYTE + write::PARSED_BYTES_MAX;
    let largest_body = (config.http_body_bytes() + body::SMALL_BYTES) * MEMORY_PER_BYTE;
    let share = config.limits.memory_bytes.as_usize() / MEMORY_PART;
    let mut routes = write::routes(config.http_body_bytes());
    routes.extend(read::routes());
    let service = Records {
        access: Access::new(NAMES, &config.http.hosts.0, config, listener),
        listener: listener.clone(),
        unproven: MemoryBudget::new(largest_body.max(share / 2)),
        memory: MemoryBudget::new(largest_request.max(share)),
        metrics: broker.metrics.http.get_or_init(Arc::default).clone(),
        stopping,
        writers: write::Writers::default(),
        readers: read::Readers::new(&broker),
        broker,
    };
    Router { service: Arc::new(service), routes }
}

/// A route whose errors have codes.
fn route<B, F>(
    methods: &'static [&'static str],
    path: &'static str,
    handler: impl Fn(Arc<Records>, Request) -> F + Send + Sync + 'static,
) -> Route<Records>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    F: Future<Output = Result<Response<B>, Refusal>> + Send + 'static,
{
    Route::new(methods, path, Callers::Users, move |records, request| {
        handler(records, request).map(|answer| match answer {
            Ok(response) => Ok(response.map(Either::Left)),
            Err(refusal) => Ok(refusal.into_response().map(Either::Right)),
        })
    })
}

impl Records {
    /// Sends Kafka requests as the client of this request.
    fn caller(&self, request: &Request) -> CallerRequests {
        let caller = Caller {
            identity: Arc::new(request.visitor.identity.clone()),
            peer: request.visitor.peer,
            listener: NAMES.section.into(),
            client_id: Some(CLIENT_ID.into()),
        };
        CallerRequests::new(self.broker.clone(), caller, &self.listener.name)
    }

    /// Fails if the request's token has expired since its admission, its password is no longer valid, or this node turns clients away.
    async fn check_login(&self, request: &Request) -> Result<(), Refusal> {
        self.admit(Callers::Users, request).await?;
        Ok(())
    }

    /// An answer with status 200. It holds memory of the budget until it is sent.
    fn json(&self, body: Vec<u8>) -> Result<Response, Refusal> {
        let body = body::with_memory(body, &self.memory)?;
        Ok(http::protected(StatusCode::OK, V2, String::new()).map(|_| body.into()))
    }
}

impl Service for Records {
    type Callers = Callers;

    /// `EventSource` sends one cursor in the URL, and another one in a header.
    const HEAD_BYTES_MAX: usize = 2 * read::cursor::TEXT_BYTES_MAX + 8 * 1024;

    /// Log shippers send several MiB. Writes, polls and streams have shorter limits of their own than `finish`.
    const TIMEOUTS: Timeouts = Timeouts {
        body: Duration::from_secs(30),
        finish: Duration::from_secs(600),
        stop: Duration::from_secs(5),
        ..Timeouts::USUAL
    };

    async fn admit(&self, callers: Callers, request: &Request) -> Result<Identity, Error> {
        if *self.broker.turns_away.borrow() {
            let why = "This node gets no new metadata, so its users, rights and leaders may be old. Use another node.";
            return http::refuse(StatusCode::SERVICE_UNAVAILABLE, why);
        }
        match callers {
            Callers::Users => self.access.admit(&self.broker, request).await,
            Callers::Webhooks => Ok(Identity::anonymous()),
        }
    }

    fn challenges(&self, callers: Callers) -> &[&'static str] {
        if callers == Callers::Users { &self.access.challenges } else { &[] }
    }

    fn error(path: &str, Error(status, why): Error) -> Response {
        let refusal = match status {
            // 40401 would mean that a topic is missing.
            StatusCode::NOT_FOUND => {
                Refusal::new(404, format!("There is no route {path:.200}. GET /openapi.json lists the routes."))
            }
            StatusCode::METHOD_NOT_ALLOWED => Error(status, format!("The route {path:.200} takes {why}.")).into(),
            StatusCode::PAYLOAD_TOO_LARGE => {
                Error(status, format!("The request is too large: {why}. Send less, or raise http.body_bytes.")).into()
            }
            _ => Error(status, why).into(),
        };
        refusal.into_response()
    }

    fn memory(&self, callers: Callers) -> Option<&MemoryBudget> {
        Some(if callers == Callers::Users { &self.memory } else { &self.unproven })
    }

    fn metrics(&self) -> Option<&Arc<HttpMetrics>> {
        Some(&self.metrics)
    }

    fn connections_of_address_max(&self) -> usize {
        self.broker.config.http.connections_of_address() as usize
    }
}
