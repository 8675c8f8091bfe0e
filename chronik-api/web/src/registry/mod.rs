//! The listener of the schema registry: Confluent's HTTP API.
//!
//! [`routes`] turns a request into a typed one, and the host answers it. [`Access`] says who the client is. The host checks its
//! rights. [`options`] has the parameters that the host does not get.

mod options;
mod query;
mod routes;

use crate::http::access::Access;
use crate::http::body::{self, MEMORY_PER_BYTE};
use crate::http::listener::Names;
use crate::http::router::{Request, Router, Service};
use crate::http::{self, Answer, Error, JSON, Response};
use chronik_cluster::schemas::Caller;
use chronik_config::Listener;
use chronik_kafka::broker::Broker;
use chronik_runtime::identity::Identity;
use chronik_runtime::memory_budget::MemoryBudget;
use chronik_wire::schemas::{self, code};
use hyper::header::ACCEPT;
use hyper::{StatusCode, Uri};
use options::{Options, UNSUPPORTED};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

pub const NAMES: Names = Names { section: "registry", title: "the schema registry", task: "schema registry listener" };

const VERSIONED: &str = "application/vnd.schemaregistry.v1+json";
const UNVERSIONED: &str = "application/vnd.schemaregistry+json";
/// The maximum size of a request's body: the largest schema with escapes, its references, its metadata and its rules.
const BODY_BYTES_MAX: usize = 4 << 20;
/// Bodies and answers may use this part of `limits.memory_bytes` in addition, and at least enough for the largest of each.
const MEMORY_PART: usize = 4;
const MEMORY_BYTES_MIN: usize = 16 << 20;
const _: () = assert!(BODY_BYTES_MAX * MEMORY_PER_BYTE < MEMORY_BYTES_MIN);
/// Larger bodies are parsed in the blocking pool, since that takes about a millisecond or more.
const PARSED_IN_PLACE_BYTES_MAX: usize = 256 << 10;

/// The requests that are answered at the same time. Each holds an answer before that counts in the budget: a list up to 7 MiB,
/// others up to 1 MiB. Consumers depend on look-ups by id, so these do not wait for other requests.
const LISTS_MAX: usize = 2;
const LOOK_UPS_MAX: usize = 64;
const OTHERS_MAX: usize = 16;
/// How long a request waits for a permit.
const PERMIT_WITHIN: Duration = Duration::from_secs(10);

pub fn router(broker: Arc<Broker>, listener: &Listener) -> Router<Registry> {
    Router { service: Arc::new(Registry::new(broker, listener)), routes: routes::all() }
}

/// What the routes share.
pub struct Registry {
    broker: Arc<Broker>,
    access: Access,
    memory: MemoryBudget,
    connections_max: usize,
    lists: Semaphore,
    look_ups: Semaphore,
    others: Semaphore,
}

impl Registry {
    fn new(broker: Arc<Broker>, listener: &Listener) -> Self {
        let memory_bytes = (broker.config.limits.memory_bytes.as_usize() / MEMORY_PART).max(MEMORY_BYTES_MIN);
        Self {
            access: Access::new(NAMES, &broker.config.registry.hosts.0, &broker.config, listener),
            memory: MemoryBudget::new(memory_bytes),
            connections_max: listener.connections as usize,
            lists: Semaphore::new(LISTS_MAX),
            look_ups: Semaphore::new(LOOK_UPS_MAX),
            others: Semaphore::new(OTHERS_MAX),
            broker,
        }
    }

    /// The response to the request of a route. With `is_text`, it is the text of the schema alone.
    async fn respond(
        &self,
        request: Request,
        typed: Result<(schemas::Request, Options), schemas::Error>,
        is_text: bool,
    ) -> Answer {
        let kind = media_type(&request);
        let answer = async {
            let (typed, options) = typed?;
            self.answer(&request, typed, &options, is_text).await
        };
        Ok(match answer.await {
            Ok(body) => self.success(kind, body)?,
            Err(why) => failure(kind, &why),
        })
    }

    fn success(&self, kind: &'static str, body: Vec<u8>) -> Answer {
        let body = body::with_memory(body, &self.memory)?;
        Ok(http::protected(StatusCode::OK, kind, String::new()).map(|_| body.into()))
    }

    /// The body of the response.
    async fn answer(
        &self,
        request: &Request,
        mut typed: schemas::Request,
        options: &Options,
        is_text: bool,
    ) -> Result<Vec<u8>, schemas::Error> {
        use schemas::Request::{ByGuid, ById, DeleteMode, Register, Schemas, SetConfig, Subjects};
        let permits = match typed {
            ById { .. } | ByGuid { .. } => &self.look_ups,
            Schemas { .. } | Subjects { .. } => &self.lists,
            _ => &self.others,
        };
        let _permit = match permits.try_acquire() {
            Ok(permit) => permit,
            Err(_) => tokio::time::timeout(PERMIT_WITHIN, permits.acquire())
                .await
                .ok()
                .and_then(Result::ok)
                .ok_or_else(|| {
                    let message = "The registry of this node is busy, or its requests wait for a leader. Try again.";
                    schemas::Error::new(code::UNAVAILABLE, message)
                })?,
        };
        let (has_body, mut nulls) = (routes::has_body(request.method.as_str()), Vec::new());
        if request.body.len() > PARSED_IN_PLACE_BYTES_MAX {
            let body = request.body.clone();
            let read = move || typed.read_body(&body).map(|nulls| (typed, nulls));
            (typed, nulls) = self.broker.runtime.blocking(read).await?;
        } else if has_body {
            nulls = typed.read_body(&request.body)?;
        }
        match &typed {
            Register { schema, .. } => options.check_format(schema)?,
            SetConfig { subject, config } => self.check_nulls(request, subject, config, nulls).await?,
            // PUT with the mode null also succeeds if there is no mode.
            DeleteMode { .. } if has_body => {
                return match self.ask(request, typed).await {
                    Err(why) if why.error_code != code::SUBJECT_NOT_FOUND => Err(why),
                    _ => Ok(br#"{"mode":null}"#.to_vec()),
                };
            }
            _ => {}
        }
        let is_write = typed.is_write();
        let mut answer = self.ask(request, typed).await?;
        if let (schemas::Answer::Schema(schema), false) = (&answer, is_write) {
            options.check_format(schema)?;
        }
        options.apply(&mut answer);
        Ok(match answer {
            schemas::Answer::Schema(schema) if is_text => schema.schema.into_bytes(),
            answer => answer.to_json(),
        })
    }

    /// In Confluent's API, null removes a field of a configuration. This registry cannot do that, so it refuses null for a field
    /// that has a value. Some clients send null for each field that they do not use.
    async fn check_nulls(
        &self,
        request: &Request,
        subject: &str,
        sent: &schemas::Config,
        mut nulls: Vec<String>,
    ) -> Result<(), schemas::Error> {
        nulls.retain(|name| {
            name != "compatibilityLevel" && (name != "compatibility" || sent.compatibility_level.is_none())
        });
        if nulls.is_empty() {
            return Ok(());
        }
        let read = schemas::Request::Config { subject: subject.to_owned(), default_to_global: false };
        let own = match self.ask(request, read).await {
            Ok(schemas::Answer::Config(own)) => serde_json::json!(own),
            Err(why) if why.error_code != code::NO_OWN_CONFIG => return Err(why),
            _ => return Ok(()),
        };
        let Some(name) = nulls.iter().find(|name| *name == "compatibility" || own.get(name).is_some()) else {
            return Ok(());
        };
        let why = format!("The setting {name}=null is not supported: this registry removes no single setting.");
        let remedy = "Leave it out, or DELETE the configuration and PUT the settings that stay.";
        Err(schemas::Error::new(UNSUPPORTED, format!("{why} {remedy}")))
    }

    async fn ask(&self, request: &Request, typed: schemas::Request) -> Result<schemas::Answer, schemas::Error> {
        let (identity, peer) = (Arc::new(request.visitor.identity.clone()), request.visitor.peer);
        let caller = Caller { identity, peer, listener: NAMES.section.into(), client_id: None };
        chronik_kafka::registry::ask(&self.broker, caller, typed).await
    }
}

impl Service for Registry {
    /// All routes have the same clients.
    type Callers = ();

    async fn admit(&self, (): (), request: &Request) -> Result<Identity, Error> {
        self.access.admit(&self.broker, request).await
    }

    fn error(path: &str, Error(status, why): Error) -> Response {
        let (code, message) = match status {
            StatusCode::NOT_FOUND => {
                (404, format!("The registry has no route /{path:.200}. In a subject, write / as %2F."))
            }
            StatusCode::METHOD_NOT_ALLOWED => (405, format!("The route /{path:.200} takes {why}.")),
            StatusCode::PAYLOAD_TOO_LARGE => (code::TOO_LARGE, format!("The request is too large: {why}.")),
            StatusCode::SERVICE_UNAVAILABLE => {
                (code::UNAVAILABLE, format!("The registry of this node is busy: {why}."))
            }
            _ => (status.as_u16().into(), why),
        };
        failure(VERSIONED, &schemas::Error::new(code, message))
    }

    fn path(uri: &Uri) -> &str {
        query::split_context(uri.path()).1
    }

    fn challenges(&self, (): ()) -> &[&'static str] {
        &self.access.challenges
    }

    fn memory(&self, (): ()) -> Option<&MemoryBudget> {
        Some(&self.memory)
    }

    /// Half of all, so that one machine cannot lock out the others.
    fn connections_of_address_max(&self) -> usize {
        self.connections_max.div_ceil(2)
    }
}

/// The first of the API's media types that the client accepts.
fn media_type(request: &Request) -> &'static str {
    let accepts = request.headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_accepted = |kind: &&str| accepts.contains(*kind);
    [VERSIONED, UNVERSIONED, JSON].into_iter().find(is_accepted).unwrap_or(VERSIONED)
}

fn failure(kind: &'static str, why: &schemas::Error) -> Response {
    let status = StatusCode::from_u16(why.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    http::protected(status, kind, serde_json::to_string(why).unwrap_or_default())
}
