//! The routes that store records.
//!
//! [`body`] or [`webhook`] reads the records, and `schemas` encodes them. `batches` checks all of them before any is sent.
//! `sending` stores them with one of the `producers`, and `answer` tells the result of each. [`signature`] admits the
//! senders of configured webhooks.

mod answer;
mod batches;
pub mod body;
mod producers;
mod schemas;
mod sending;
pub mod signature;
pub mod webhook;

use super::refusal::{Refusal, code};
use super::topic::Topic;
use super::{Callers, NAMES, Records, route};
use crate::http::body::{SMALL_BYTES, Takes, media_type, take};
use crate::http::router::{Request, Route};
use crate::http::{self, Response};
use answer::Answered;
use batches::{Destination, refuse_record};
use body::{ELEMENT_BYTES_MIN, ELEMENTS_MAX, FORMATS, Format, MEDIA_TYPES, Written};
use chronik_config::Listener;
use chronik_core::metadata::features::{RELEASE, RELEASE_0_6};
use chronik_core::security::Principal;
use chronik_kafka::authentication::http::refuse_signature;
use chronik_kafka::callers::{CallerError, CallerRequests};
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_runtime::memory_budget::MemoryPermit;
use chronik_wire::schemas::decoder::{self, Part};
use chronik_wire::schemas::subject;
use hyper::StatusCode;
use hyper::header::{ALLOW, CONTENT_ENCODING, HeaderValue, USER_AGENT};
use producers::Producers;
use sending::Sending;
use signature::Verifier;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Semaphore;

/// The memory for a record or a header: its parsed form, and later its part of the answer.
const ELEMENT_MEMORY: usize = 200;
/// The memory that a request may need besides that for the bytes of its body.
pub(super) const PARSED_BYTES_MAX: usize = ELEMENTS_MAX * ELEMENT_MEMORY + (1 << 20);
/// Larger bodies are processed in the blocking pool, since that takes about a millisecond or more.
const IN_PLACE_BYTES_MAX: usize = 512 << 10;
/// The jobs in the blocking pool at the same time. Each may hold two parsed schemas, and the parsed JSON of one record.
const JOBS_MAX: usize = 2;

/// What the writes of a node share.
pub(super) struct Writers {
    producers: Producers,
    jobs: Arc<Semaphore>,
    /// Strangers can cause these jobs, so they have their own permits.
    signature_jobs: Arc<Semaphore>,
    /// Selects the partition of records without a key.
    requests: AtomicUsize,
}

impl Default for Writers {
    fn default() -> Self {
        let [jobs, signature_jobs] = [JOBS_MAX; 2].map(Semaphore::new).map(Arc::new);
        Self { producers: Producers::default(), jobs, signature_jobs, requests: 0.into() }
    }
}

pub(super) fn routes(bytes_max: usize) -> Vec<Route<Records>> {
    let any = Takes { media_types: &[], bytes_max, too_large: StatusCode::PAYLOAD_TOO_LARGE };
    let v2 = Takes { media_types: &MEDIA_TYPES, ..any };
    let mut signed = route(&["POST"], "/webhooks/{}", write_signed).takes(any);
    signed.callers = Callers::Webhooks;
    vec![
        signed,
        route(&["OPTIONS"], "/topics/{}/records", allow_sender),
        route(&["POST"], "/topics/{}", write_v2).takes(v2),
        route(&["POST"], "/topics/{}/partitions/{}", write_v2).takes(v2),
        route(&["POST"], "/topics/{}/records", write_one).takes(any),
    ]
}

/// A request whose caller may write to its topic.
struct Write {
    records: Arc<Records>,
    request: Request,
    requests: CallerRequests,
    topic: Topic,
    memory: Vec<MemoryPermit>,
}

/// How the keys and values of a request become bytes.
#[derive(Clone, Copy)]
enum Encoding {
    None,
    /// With the schemas that the body names.
    Named(decoder::Format),
    /// Only the value, with the latest schema of the topic.
    Latest,
}

/// The handshake of CloudEvents' webhooks.
async fn allow_sender(records: Arc<Records>, request: Request) -> Result<Response, Refusal> {
    let Some(sender) = request.headers.get("webhook-request-origin").cloned() else {
        return Err(Refusal::new(code::BAD_REQUEST, "OPTIONS needs the header WebHook-Request-Origin."));
    };
    Write::begin(records, request).await?;
    let mut response = http::protected(StatusCode::OK, super::V2, String::new());
    response.headers_mut().insert("webhook-allowed-origin", sender);
    response.headers_mut().insert("webhook-allowed-rate", HeaderValue::from_static("*"));
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
    Ok(response)
}

async fn write_signed(records: Arc<Records>, mut request: Request) -> Result<Answered, Refusal> {
    let broker = &records.broker;
    let Some(webhook) = broker.config.http.webhooks.iter().find(|it| it.name == request.parameters[0]).cloned() else {
        return Err(Refusal::new(404, "This node has no such webhook. Add it to http.webhooks."));
    };
    // The leader must know the method of the identity.
    if broker.metadata.image().feature_level(RELEASE) < RELEASE_0_6 {
        return Err(Refusal::new(code::RETRY, "Webhooks wait until the upgrade of the cluster is finalized."));
    }
    let identity = Identity { principal: Principal::user(&webhook.user), method: AuthenticationMethod::Signature };
    request.parameters[0].clone_from(&webhook.topic);
    let (headers, body, now) = (request.headers.clone(), request.body.clone(), broker.runtime.wall().0 / 1000);
    let verify = move || Verifier::read(&webhook).map(|verifier| verifier.verify(&headers, &body, now));
    let verified = blocking(&records, &records.writers.signature_jobs, verify).await.map_err(|why| {
        tracing::error!("{why}");
        Refusal::new(code::RETRY, "This node cannot read the secret of the webhook. Its log has the cause.")
    })?;
    if let Err(why) = verified {
        let refusal = Refusal::new(code::UNAUTHORIZED, format!("The request is refused: {why}."));
        let listener = Listener { name: NAMES.section.into(), ..records.listener.clone() };
        refuse_signature(broker, listener, request.visitor.peer, &identity, why);
        return Err(refusal);
    }
    request.visitor.identity = identity;
    write_one(records, request).await
}

async fn write_one(records: Arc<Records>, request: Request) -> Result<Answered, Refusal> {
    let write = Write::begin(records, request).await?;
    let Request { uri, headers, body, .. } = &write.request;
    let fields = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    let (record, has_schema) =
        webhook::parse(uri.query().unwrap_or_default(), fields, &write.records.broker.config.http, body.clone())?;
    if has_schema {
        refuse_compression(&write.request)?;
    }
    let written = Written { records: vec![record], ..Written::default() };
    write.store(written, if has_schema { Encoding::Latest } else { Encoding::None }).await
}

fn refuse_compression(request: &Request) -> Result<(), Refusal> {
    if request.headers.get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        let why = "This route takes no compressed body. Send it without Content-Encoding.";
        return Err(Refusal::new(code::MEDIA_TYPE, why));
    }
    Ok(())
}

/// Fluent Bit takes an answer above 4 KiB for a failure, and would send the records again.
fn wants_short_answer(request: &Request) -> bool {
    let mut preferences =
        request.headers.get_all("prefer").iter().flat_map(|all| all.as_bytes().split(|byte| *byte == b','));
    preferences.any(|it| it.trim_ascii().eq_ignore_ascii_case(b"return=minimal"))
        || request.headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Fluent-Bit"))
}

async fn write_v2(records: Arc<Records>, request: Request) -> Result<Answered, Refusal> {
    refuse_compression(&request)?;
    let known = MEDIA_TYPES.iter().position(|known| known.eq_ignore_ascii_case(media_type(&request.headers)));
    let format = FORMATS[known.unwrap_or_default()];
    let mut write = Write::begin(records, request).await?;
    let body = write.request.body.clone();
    let is_large = body.len() > IN_PLACE_BYTES_MAX;
    let memory = write.records.memory.clone();
    let parse = move || {
        let elements_max = ELEMENTS_MAX.min(body.len() / ELEMENT_BYTES_MIN);
        let mut permit = take(&memory, if body.len() > SMALL_BYTES { elements_max * ELEMENT_MEMORY } else { 0 })?;
        let written = body::parse(&body, format)?;
        permit.shrink_to(written.elements * ELEMENT_MEMORY);
        if body.len() <= SMALL_BYTES && written.elements * ELEMENT_MEMORY > SMALL_BYTES {
            permit = take(&memory, written.elements * ELEMENT_MEMORY)?;
        }
        Ok::<_, Refusal>((written, permit))
    };
    let (written, permit) = compute(&write.records, is_large, parse).await?;
    write.memory.push(permit);
    write
        .store(written, if let Format::Schema(format) = format { Encoding::Named(format) } else { Encoding::None })
        .await
}

/// Runs a job in place, or in the blocking pool if it `is_long`.
async fn compute<T: Send + 'static>(records: &Records, is_long: bool, job: impl FnOnce() -> T + Send + 'static) -> T {
    if is_long { blocking(records, &records.writers.jobs, job).await } else { job() }
}

async fn blocking<T: Send + 'static>(
    records: &Records,
    permits: &Arc<Semaphore>,
    job: impl FnOnce() -> T + Send + 'static,
) -> T {
    // The job keeps its permit if its client leaves.
    let permit = permits.clone().acquire_owned().await;
    records.broker.runtime.blocking(move || (job(), drop(permit)).0).await
}

impl Write {
    async fn begin(records: Arc<Records>, request: Request) -> Result<Self, Refusal> {
        let requests = records.caller(&request);
        check_quota(&requests)?;
        let topic = Topic::find(&requests, &request.parameters[0]).await?;
        // Before any check, since their errors tell the topic's configuration.
        if !topic.may_write {
            return Err(sending::deny(&requests, &topic).await);
        }
        Ok(Self { records, request, requests, topic, memory: Vec::new() })
    }

    /// The partition in the path.
    fn partition(&self) -> Result<Option<i32>, Refusal> {
        let Some(named) = self.request.parameters.get(1) else { return Ok(None) };
        let no_number = |_| Refusal::new(code::NO_PARTITION, format!("{named:.80} is not the number of a partition."));
        named.parse().map(Some).map_err(no_number)
    }

    /// The partition for records without a key: the next one that has a leader.
    fn fallback_partition(&self) -> i32 {
        let partitions = &self.topic.partitions;
        let led = || partitions.iter().filter(|partition| partition.leader_id >= 0);
        let turn = self.records.writers.requests.fetch_add(1, Ordering::Relaxed);
        // Multiplied, since a caller that alternates between topics would otherwise miss partitions.
        let mixed = (turn as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        led().nth(((mixed * led().count() as u64) >> 32) as usize).map_or(0, |partition| partition.partition_index)
    }

    async fn store(self, written: Written, encoding: Encoding) -> Result<Answered, Refusal> {
        let (partition, fallback_partition) = (self.partition()?, self.fallback_partition());
        let Self { records, request, requests, topic, mut memory } = self;
        let config = records.broker.metadata.image().topic(&topic.name).map(|known| known.config.clone());
        let config = config.ok_or_else(|| Refusal::new(code::RETRY, "The topic was deleted just now. Try again."))?;
        let mut found = [None, None];
        let (parts, format): (&[Part], _) = match encoding {
            Encoding::None => (&[], None),
            Encoding::Named(format) => (&[Part::Key, Part::Value], Some(format)),
            Encoding::Latest => (&[Part::Value], None),
        };
        let (context, mut named) = (config.schemas.as_ref().map_or("", |rules| &rules.context), written.schemas);
        for &part in parts {
            let (subject, named) =
                (subject::join(context, &part.subject(&topic.name)), std::mem::take(&mut named[part as usize]));
            found[part as usize] = schemas::find(&requests, part, subject, named, format).await?;
        }
        let schema_ids = found.each_ref().map(|found| found.as_ref().map(|found| found.id));
        let body_bytes = request.body.len();
        let is_long = body_bytes > IN_PLACE_BYTES_MAX || !parts.is_empty();
        let service = records.clone();
        let build = move || {
            let [key, value] = found.map(|found| found.map(|found| found.encoder(format)).transpose());
            let encoders = [key?, value?];
            let encoded = written.records.into_iter().enumerate().map(|(position, mut record)| {
                let done = schemas::encode(&encoders, parts, &mut record);
                done.map(|()| record).map_err(|why| refuse_record(code::INVALID, position, &why))
            });
            let (now, leeway) = service.broker.runtime.now_with_leeway();
            let destination =
                Destination { topic: &topic, config: &config, partition, fallback_partition, now: now.wall, leeway };
            let batches =
                destination.batches(encoded, body_bytes, service.broker.config.http_body_bytes(), &service.memory)?;
            Ok::<_, Refusal>((topic, batches))
        };
        let (topic, batches) = compute(&records, is_long, build).await?;
        memory.extend(batches.memory);

        let leaders = batches.by_partition.keys().map(|&partition| topic.leader(partition).ok()).collect();
        let producer = records.writers.producers.lease(&requests, &topic.name, leaders).await?;
        // A quota refuses all records or none. A client that repeated a request would otherwise store only its beginning, again
        // and again.
        check_quota(&requests)?;
        let requests = requests.ignoring_pauses();
        let outcomes = Sending::run(&requests, producer, topic, batches.by_partition).await;
        let (body, refusal) = answer::of(&outcomes, batches.records, schema_ids, wants_short_answer(&request));
        Ok(answer::respond(&records, body, refusal, memory))
    }
}

fn check_quota(requests: &CallerRequests) -> Result<(), CallerError> {
    requests.pause::<ProduceRequest>().map_or(Ok(()), |pause| Err(CallerError::Throttled(pause)))
}
