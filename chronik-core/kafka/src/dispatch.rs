//! Dispatches a frame to its handler, after decoding its header and checking its version.

use crate::answer::{Answer, Close, Dispatch, Effect, Encoded};
use crate::authentication::session::Session;
use crate::broker::Broker;
use crate::context::{ConnectionContext, RequestContext};
use crate::handler::{Api, Call};
use crate::handlers::{self, api_versions};
use crate::{file_parts, loggers, operations};
use bytes::Bytes;
use chronik_cluster::quorum::controller_client::ControllerClient;
use chronik_cluster::quorum::forward;
use chronik_cluster::sasl::unauthenticated::UnauthenticatedConnection;
use chronik_core::metadata::requests::ForwardedClient;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::delete_topics::DeleteTopicsRequest;
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_proto_kafka::{Decoder, Part, Request, RequestHeader, encode_response};
use chronik_replicas::partitions::ack_latency::AckSampleSlot;
use chronik_runtime::identity::Identity;
use std::sync::Arc;
use std::time::Duration;

/// The length before a frame.
pub(super) const PREFIX_BYTES: usize = 4;

/// Dispatches the requests of one connection.
pub struct Dispatcher {
    pub broker: Arc<Broker>,
    pub connection: Arc<ConnectionContext>,
    pub identity: Arc<Identity>,
    /// The maximum number of array elements in one request.
    pub elements_max: usize,
    /// `None` if the client does not authenticate with SASL.
    pub session: Option<Box<Session>>,
    /// Whether requests for the controller are forwarded to it. False for requests that another broker has forwarded.
    pub forwards_to_controller: bool,
}

impl Dispatch for Dispatcher {
    fn dispatch(&mut self, frame: Bytes) -> Result<Answer, Close> {
        if let Some(session) = &mut self.session
            && let Some(answer) = session.admit(&frame, &mut self.identity)?
        {
            return Ok(answer);
        }
        let frame_bytes = frame.len();
        let mut input = Decoder::new(frame.clone()).with_elements_max(self.elements_max);
        let header =
            RequestHeader::decode(&mut input).map_err(|malformed| Close(format!("request header: {malformed}")))?;
        let RequestHeader { api_key, api_version, correlation_id, client_id } = header;
        self.connection.activity.count_request(client_id.as_deref().unwrap_or_default());
        let Some(api) = handlers::find(api_key) else {
            return Err(Close(format!("API key {api_key} is not served")));
        };
        if !(api.served_from..=api.upto).contains(&api_version) {
            // KIP-511: a newer client gets the supported versions in the oldest format.
            if api_key == ApiVersionsRequest::KEY {
                let response = api_versions::unsupported();
                return Ok(Answer::Ready(encode_response::<ApiVersionsRequest>(correlation_id, 0, &response)));
            }
            return Err(Close(format!(
                "{} version {api_version} is not served, only {} to {}",
                api.name, api.served_from, api.upto
            )));
        }
        let metrics = self.broker.metrics.api(api_key);
        metrics.requests.one();
        metrics.request_bytes.add(frame_bytes as u64);
        if let Some(session) = &mut self.session
            && let Some(answer) = session.request(api_key, api_version, correlation_id, &mut input)?
        {
            return Ok(answer);
        }
        let context = RequestContext {
            connection: self.connection.clone(),
            identity: self.identity.clone(),
            client_id,
            api: api.name,
            api_key,
            version: api_version,
        };
        if self.forwards_to_controller
            && let Some(cluster) = &self.broker.cluster
            && is_for_controller(&self.broker, api, api_version, &input)
            && !cluster.controller_client.is_controller()
        {
            let Identity { principal, method } = &*self.identity;
            let (method, address) = (method.name().to_owned(), self.connection.peer.ip());
            let client = ForwardedClient { principal: principal.clone(), method, address };
            let controller_client = cluster.controller_client.clone();
            let listener = self.connection.listener.config.name.clone();
            let quotas = self.broker.security.quotas.of_client(&context);
            let pause = move |response: &Bytes| {
                if let Some(quotas) = quotas {
                    quotas.pause_as_told((api.throttle_time_ms)(response.clone(), api_version));
                }
            };
            return Ok(Answer::Exclusive(Box::pin(forward_to_controller(
                controller_client,
                listener,
                client,
                frame,
                api.name,
                pause,
            ))));
        }
        if api_key == ProduceRequest::KEY
            && let Some(quotas) = self.broker.security.quotas.of_client(&context)
        {
            quotas.produced(frame_bytes);
        }
        (api.dispatch)(Call { broker: self.broker.clone(), context }, input, correlation_id)
    }

    fn pause(&self) -> Duration {
        self.connection.quotas.pause_left(|| self.broker.runtime.monotonic())
    }

    fn ack_sample(&self) -> Option<&AckSampleSlot> {
        Some(&self.connection.ack_sample)
    }

    fn connection(&self) -> Option<&Arc<ConnectionContext>> {
        Some(&self.connection)
    }

    fn effect(&self) -> Option<&Effect> {
        Some(&self.connection.effect)
    }

    fn unauthenticated(&mut self) -> Result<Option<&mut UnauthenticatedConnection>, Close> {
        self.session.as_mut().map_or(Ok(None), |session| session.unauthenticated())
    }
}

impl Dispatcher {
    /// Handles a frame that has not come from a socket. Returns the response without its length prefix, if there is one.
    pub(super) async fn respond(mut self, frame: Bytes) -> Option<Bytes> {
        let encoded = match self.dispatch(frame).ok()? {
            Answer::Ready(encoded) => encoded,
            Answer::Later(working) | Answer::InOrder(working) | Answer::Exclusive(working) => working.await.ok()??,
            Answer::Nothing => return None,
        };
        let response = file_parts::read_all(encoded).await.ok()?;
        (response.len() >= PREFIX_BYTES).then(|| response.slice(PREFIX_BYTES..))
    }
}

/// Whether a node of a cluster leaves a request to the controller. `body` follows the request's header.
pub(super) fn is_for_controller(broker: &Broker, api: &Api, version: i16, body: &Decoder) -> bool {
    (api.by_controller || operations::is_forwarded(broker, api.key, body))
        // The controller may have another file.
        && (api.key != DeleteTopicsRequest::KEY || broker.config.topics.allow_delete)
        && !loggers::concerns_only_loggers(api.key, version, body)
}

/// Forwards a request to the controller and returns its response. If there is none, the connection is closed. The
/// client reconnects, perhaps to another broker, and retries.
async fn forward_to_controller(
    controller_client: Arc<ControllerClient>,
    listener: String,
    client: ForwardedClient,
    frame: Bytes,
    name: &'static str,
    pause: impl FnOnce(&Bytes) + Send,
) -> Result<Option<Encoded>, Close> {
    let answered = forward::to_controller(&controller_client, &listener, Some(client), frame).await;
    let response = answered.map_err(|why| Close(format!("{name} could not be handed on: {why}")))?;
    pause(&response);
    // This does not overflow, since forwarded requests and responses are much smaller.
    let length = (response.len() as i32).to_be_bytes();
    Ok(Some([Bytes::copy_from_slice(&length), response].map(Part::Bytes).into_iter().collect()))
}
