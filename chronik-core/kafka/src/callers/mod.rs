//! Kafka requests to any node, with the identity and the address of a caller, such as a client of HTTP.
//!
//! The handlers see the caller as if it had connected to their node. So ACLs, quotas, the validation of schemas and the audit log
//! apply. A request is sent once and never repeated. Each error says whether it may have had an effect.
//!
//! - `serving`: hands a request to its handler, within the budgets of memory.
//! - [`Exchange`]: carries requests and responses between nodes, on the replication plane.

mod exchange;
mod serving;

pub use chronik_cluster::schemas::Caller;
pub use exchange::{CallChannel, Exchange};
pub use serving::Callers;

use crate::broker::Broker;
use crate::{dispatch, handlers};
use bytes::{Buf, Bytes};
use chronik_core::ids::NodeId;
use chronik_core::quota::Expires;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::api::fetch::FetchRequest;
use chronik_proto_kafka::{Decoder, Message, Request, RequestHeader, decode_response, encode_request};
use chronik_runtime::lock;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// A message in parts, whose records are shared.
pub type Slices = smallvec::SmallVec<[Bytes; 4]>;

/// Why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallerError {
    #[error("this user has exceeded a quota. Wait {} ms, or raise the quota", .0.as_millis().max(1))]
    Throttled(Duration),
    #[error("node {0} cannot be reached, or serves no clients now. Try again")]
    Unreachable(NodeId),
    #[error("node {0} has no memory for the request now. Try again, or raise limits.memory_bytes")]
    Busy(NodeId),
    #[error("the request has {bytes} bytes, and limits.request_bytes allows {bytes_max}. Send less at once")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[error("node {0} refuses the request: {1}")]
    Refused(NodeId, String),
    #[error("node {0} has not answered, so the request may or may not have had its effect")]
    Lost(NodeId),
}

impl CallerError {
    pub fn may_have_effect(&self) -> bool {
        matches!(self, Self::Lost(_))
    }
}

/// The user, the client id and the API. A caller has no connection that could be paused.
type PauseKey = (Arc<str>, Option<String>, i16);

/// The pause that the responses have asked for.
#[derive(Debug, Default)]
struct Pause {
    until: Monotonic,
    /// The generation of the quotas. A change of them ends the pause, since a caller cannot end it with a new connection.
    quotas: u64,
}

impl Expires for Pause {
    fn is_expired(&self, now: Monotonic) -> bool {
        self.until <= now
    }
}

/// Sends the requests of one caller.
#[derive(Clone)]
pub struct CallerRequests {
    pub broker: Arc<Broker>,
    pub caller: Caller,
    kafka_listener: String,
    obeys_pauses: bool,
}

impl CallerRequests {
    /// Responses have the addresses of the Kafka listener with this name.
    pub fn new(broker: Arc<Broker>, caller: Caller, kafka_listener: &str) -> Self {
        Self { broker, caller, kafka_listener: kafka_listener.to_owned(), obeys_pauses: true }
    }

    /// For work that must not end in its middle. Quotas still count these requests, and their pause applies to later ones.
    pub fn ignoring_pauses(self) -> Self {
        Self { obeys_pauses: false, ..self }
    }

    /// How long the caller must wait before its next request of this API, because it has exceeded a quota on any node.
    pub fn pause<R: Request>(&self) -> Option<Duration> {
        self.pause_of(R::KEY)
    }

    /// Sends a request once. One that only the controller serves goes to the controller instead of `node`. Produce needs acks.
    ///
    /// It waits for the end of a quota's pause if `timeout` allows that. Dropping the future ends a fetch that waits. The bytes of
    /// the response count towards the node's memory until they are dropped.
    pub fn send<'a, R: Request>(
        &'a self,
        node: NodeId,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> impl Future<Output = Result<R::Response, CallerError>> + Send + use<'a, R> {
        let frame = without_prefix(encode_request(request, version, 0, self.caller.client_id.as_deref()));
        async move {
            let response = self.send_frame(node, R::KEY, frame, timeout).await?;
            let (_, response) = decode_response::<R>(response, version).or(Err(CallerError::Lost(node)))?;
            self.remember_pause(R::KEY, response.throttle_time_ms());
            Ok(response)
        }
    }

    /// Like [`CallerRequests::send`], for an encoded request without its length. The response's throttle time belongs into
    /// [`CallerRequests::remember_pause`].
    pub fn send_frame(
        &self,
        node: NodeId,
        key: i16,
        frame: Slices,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallerError>> {
        Box::pin(async move {
            let broker = &self.broker;
            let deadline = broker.runtime.monotonic() + timeout;
            let bytes = frame.iter().map(Bytes::len).sum();
            let bytes_max = broker.config.limits.request_bytes.as_usize();
            if bytes > bytes_max {
                return Err(CallerError::TooLarge { bytes, bytes_max });
            }
            match self.pause_of(key).filter(|_| self.obeys_pauses) {
                Some(pause) if pause >= timeout => return Err(CallerError::Throttled(pause)),
                Some(pause) => broker.runtime.sleep(pause).await,
                None => {}
            }
            let node = self.controller_for(key, &frame).unwrap_or(node);
            let is_fetch = key == FetchRequest::KEY;
            if node != broker.node {
                let exchange = broker.callers.exchange().ok_or(CallerError::Unreachable(node))?;
                let response = exchange.call(self, node, frame, deadline).await?;
                let memory = broker.callers.hold_response(broker, response.len(), is_fetch)?;
                return Ok(serving::holding(response, memory));
            }
            let answering = async {
                let admitted = broker.callers.admit(broker, &self.caller, &self.kafka_listener, joined(frame))?;
                let response = admitted.respond().await?;
                let memory = broker.callers.hold_response(broker, response.bytes(), is_fetch)?;
                Ok(serving::holding(joined(response.read().await?), memory))
            };
            broker.runtime.timeout_at(deadline, answering).await.or(Err(CallerError::Lost(node)))?
        })
    }

    /// The controller, if it is known and must serve this request. Otherwise the handler answers that its node is not the controller.
    fn controller_for(&self, key: i16, frame: &Slices) -> Option<NodeId> {
        let controller = self.broker.cluster.as_ref()?.controller_client.controller();
        // Joining the slices would copy the records.
        let api = handlers::find(key)
            .filter(|_| chronik_runtime::audit::Kind::of_api(key) != chronik_runtime::audit::Kind::Records)?;
        let mut input = Decoder::new(joined(frame.clone()));
        let header = RequestHeader::decode(&mut input).ok()?;
        controller.filter(|_| dispatch::is_for_controller(&self.broker, api, header.api_version, &input))
    }

    fn pause_key(&self, api_key: i16) -> PauseKey {
        (self.caller.identity.principal.name.clone(), self.caller.client_id.clone(), api_key)
    }

    fn pause_of(&self, api_key: i16) -> Option<Duration> {
        let quotas = self.broker.security.quotas.generation()?;
        let now = self.broker.runtime.monotonic();
        let pause = self.broker.callers.pauses.of(self.pause_key(api_key), now);
        let pause = lock(&pause);
        (pause.quotas == quotas && now < pause.until).then(|| pause.until.0 - now.0)
    }

    pub fn remember_pause(&self, api_key: i16, throttle_time_ms: i32) {
        let Ok(millis @ 1..) = u64::try_from(throttle_time_ms) else { return };
        let Some(quotas) = self.broker.security.quotas.generation() else { return };
        let now = self.broker.runtime.monotonic();
        let pause = self.broker.callers.pauses.of(self.pause_key(api_key), now);
        let mut pause = lock(&pause);
        let until = now + Duration::from_millis(millis);
        if pause.quotas != quotas || pause.until < until {
            *pause = Pause { until, quotas };
        }
    }
}

/// Removes the length before a frame. It is in the first slice.
fn without_prefix(mut frame: Slices) -> Slices {
    if let Some(first) = frame.first_mut() {
        first.advance(dispatch::PREFIX_BYTES);
    }
    frame
}

/// **Copies** if there are several slices.
fn joined(parts: Slices) -> Bytes {
    match parts.as_slice() {
        [only] => only.clone(),
        parts => parts.concat().into(),
    }
}
