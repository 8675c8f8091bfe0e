//! The trait for request handlers, and the conversion from a frame to a call.

use crate::answer::{Answer, Close, Encoded, Working};
use crate::broker::Broker;
use crate::context::RequestContext;
use crate::quotas::{self, MutationQuota};
use crate::{audited, rights};
use bytes::Bytes;
use chronik_core::security::{Operation, Resource, ResourceKind};
use chronik_core::time::Monotonic;
use chronik_proto_kafka::{Decoder, ErrorCode, Message, Request, decode_request, decode_response, encode_response};
use chronik_runtime::Runtime;
use chronik_runtime::identity::AuthenticationMethod;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// The context of a handler's call.
#[derive(Clone)]
pub struct Call {
    pub broker: Arc<Broker>,
    pub context: RequestContext,
}

impl Call {
    pub fn version(&self) -> i16 {
        self.context.version
    }

    /// The quota for created and deleted partitions. From version `error_since` on, the client knows the error for it.
    pub(crate) fn mutation_quota(&self, error_since: i16) -> Option<MutationQuota> {
        self.broker.security.quotas.of_client(&self.context)?.mutations(self.version() >= error_since)
    }

    /// Whether the client may carry out an operation that it has requested.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        debug_assert!(
            rights::contains(self.context.api_key, operation, resource.kind()),
            "the table of rights lacks {operation} on {} for API {}",
            resource.kind(),
            self.context.api_key
        );
        let is_allowed = self.broker.security.authorizer.allows(&self.context, operation, resource);
        audited::authorized(&*self.broker.security.audit, &self.context, operation, resource, is_allowed);
        is_allowed
    }

    /// Like [`Call::allows`]. The error is Kafka's code for this kind of resource.
    pub(super) fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        self.allows(operation, resource).then_some(()).ok_or(match resource {
            Resource::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            Resource::Topic(_) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Resource::Group(_) => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            Resource::TransactionalId(_) => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            Resource::DelegationToken(_) | Resource::User(_) => ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        })
    }

    /// Like [`Call::require`], with Kafka's message, such as "Topic authorization failed."
    pub(super) fn require_with_message(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), (ErrorCode, String)> {
        self.require(operation, resource)
            .map_err(|code| (code, format!("{} authorization failed.", resource.type_and_name().0)))
    }

    /// Whether a node of this cluster has sent the request itself.
    pub(super) fn is_node(&self) -> bool {
        self.context.identity.method == AuthenticationMethod::Node
    }

    /// Like [`Call::allows`], for a right without which the client may have another one that is checked next. So a refusal is
    /// not recorded.
    pub fn suffices(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.shows(operation, resource) && self.allows(operation, resource)
    }

    /// Whether the client may carry out an operation on any resource of this kind.
    pub fn allows_somewhere(&self, operation: Operation, kind: ResourceKind) -> bool {
        debug_assert!(rights::contains(self.context.api_key, operation, kind));
        self.broker.security.authorizer.allows_somewhere(&self.context, operation, kind)
    }

    /// Like [`Call::allows`], without an event in the audit log: for what the client has not named, which the response omits
    /// without the right, and for checks that are repeated.
    pub fn shows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        debug_assert!(rights::contains(self.context.api_key, operation, resource.kind()));
        self.broker.security.authorizer.allows(&self.context, operation, resource)
    }
}

/// The result of a handler.
pub enum Reply<R> {
    Now(R),
    /// The request has no response (acks=0).
    Nothing,
    /// The request changes nothing and may have a large response. It is started when all earlier requests of its
    /// connection are answered, so that no memory is held for a response that cannot be sent yet.
    InOrder(Pin<Box<dyn Future<Output = R> + Send>>),
    /// The request has taken effect. The response follows later.
    Later(Pin<Box<dyn Future<Output = R> + Send>>),
    /// The request takes effect while the future runs. The connection's next request waits for it.
    Exclusive(Pin<Box<dyn Future<Output = R> + Send>>),
    /// Like [`Reply::Exclusive`], without a response, unless the connection must be closed.
    ExclusiveNothing(Pin<Box<dyn Future<Output = Result<(), Close>> + Send>>),
    /// The connection must be closed.
    Close(Close),
}

impl<R> Reply<R> {
    pub fn in_order(future: impl Future<Output = R> + Send + 'static) -> Self {
        Reply::InOrder(Box::pin(future))
    }

    pub fn later(future: impl Future<Output = R> + Send + 'static) -> Self {
        Reply::Later(Box::pin(future))
    }

    pub fn exclusive(future: impl Future<Output = R> + Send + 'static) -> Self {
        Reply::Exclusive(Box::pin(future))
    }
}

/// A request type that this broker supports.
pub trait Handler: Request + Send + 'static
where
    Self::Response: Send + 'static,
{
    /// The lowest advertised version, if it is lower than the lowest supported one.
    const ADVERTISED_FROM: i16 = *Self::VERSIONS.start();
    /// In a cluster, the request is forwarded to the controller.
    const BY_CONTROLLER: bool = false;

    fn handle(self, call: Call) -> Reply<Self::Response>;
}

/// The description of an API.
#[derive(Clone, Copy)]
pub struct Api {
    pub key: i16,
    pub name: &'static str,
    /// The advertised versions …
    pub advertised_from: i16,
    pub upto: i16,
    /// … and the lowest supported one.
    pub served_from: i16,
    pub flexible_since: i16,
    pub by_controller: bool,
    pub dispatch: fn(Call, Decoder, i32) -> Result<Answer, Close>,
    /// Reads the pause that a response imposes on the client.
    pub throttle_time_ms: fn(Bytes, i16) -> i32,
}

/// Creates the description of an API.
pub const fn api<R: Handler>() -> Api
where
    R::Response: Send + 'static,
{
    Api {
        key: R::KEY,
        name: R::NAME,
        advertised_from: R::ADVERTISED_FROM,
        upto: *R::VERSIONS.end(),
        served_from: *R::VERSIONS.start(),
        flexible_since: R::FLEXIBLE_SINCE,
        by_controller: R::BY_CONTROLLER,
        dispatch: dispatch::<R>,
        throttle_time_ms: |response, version| {
            decode_response::<R>(response, version).map_or(0, |(_, response)| response.throttle_time_ms())
        },
    }
}

fn dispatch<R: Handler>(call: Call, mut input: Decoder, correlation_id: i32) -> Result<Answer, Close>
where
    R::Response: Send + 'static,
{
    let version = call.version();
    let request = decode_request::<R>(&mut input, version)
        .map_err(|malformed| Close(format!("{} version {version}: {malformed}", R::NAME)))?;
    let broker = call.broker.clone();
    let began = Instant::now();
    let quotas = call.broker.security.quotas.of_client(&call.context);
    let mut processing = Processing::begin(quotas.as_ref());
    let encode = move |mut response: R::Response, processing: Duration| -> Encoded {
        if let Some(quotas) = quotas {
            quotas.processed(processing);
            response.set_throttle_time_ms(response.throttle_time_ms().max(quotas.throttle_time_ms()));
        }
        let encoded = encode_response::<R>(correlation_id, version, &response);
        let metrics = broker.metrics.api(R::KEY);
        metrics.latency.observe(began.elapsed());
        metrics.response_bytes.add(encoded.iter().map(|part| part.len() as u64).sum());
        encoded
    };
    let reply = request.handle(call);
    processing.end();
    let (mut future, exclusive): (Working, bool) = match reply {
        Reply::Now(response) => return Ok(Answer::Ready(encode(response, processing.took))),
        Reply::Nothing => return Ok(Answer::Nothing),
        Reply::Close(close) => return Err(close),
        Reply::InOrder(future) => return Ok(Answer::InOrder(Box::pin(completed(future, processing, encode)))),
        Reply::Later(future) => (Box::pin(completed(future, processing, encode)), false),
        Reply::Exclusive(future) => (Box::pin(completed(future, processing, encode)), true),
        Reply::ExclusiveNothing(future) => (Box::pin(async move { future.await.map(|()| None) }), true),
    };
    // Many futures complete immediately: a fetch that finds records, a commit in memory. Polling once avoids the queue.
    match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Ok(Some(encoded))) => Ok(Answer::Ready(encoded)),
        Poll::Ready(Ok(None)) => Ok(Answer::Nothing),
        Poll::Ready(Err(close)) => Err(close),
        Poll::Pending if exclusive => Ok(Answer::Exclusive(future)),
        Poll::Pending => Ok(Answer::Later(future)),
    }
}

/// Waits for a response and encodes it.
async fn completed<T>(
    mut future: Pin<Box<dyn Future<Output = T> + Send>>,
    mut processing: Processing,
    encode: impl FnOnce(T, Duration) -> Encoded,
) -> Result<Option<Encoded>, Close> {
    let response = std::future::poll_fn(|cx| {
        processing.resume();
        let polled = future.as_mut().poll(cx);
        processing.end();
        polled
    });
    let response = response.await;
    Ok(Some(encode(response, processing.took)))
}

/// Measures the time for processing a request, without the time that it waits. Only if there is a quota for it.
struct Processing {
    clock: Option<Runtime>,
    since: Monotonic,
    took: Duration,
}

impl Processing {
    fn begin(quotas: Option<&quotas::Client>) -> Self {
        let clock = quotas.and_then(|quotas| quotas.request_clock()).cloned();
        let mut processing = Self { clock, since: Monotonic::default(), took: Duration::ZERO };
        processing.resume();
        processing
    }

    fn resume(&mut self) {
        if let Some(clock) = &self.clock {
            self.since = clock.monotonic();
        }
    }

    fn end(&mut self) {
        if let Some(clock) = &self.clock {
            self.took += clock.monotonic().0.saturating_sub(self.since.0);
        }
    }
}
