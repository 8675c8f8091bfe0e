//! Kafka requests between nodes: those of this node itself, and those of clients, for the controller (KIP-590).
//!
//! A forwarded request contains the unchanged bytes of the client, and so does the response. The controller serves it
//! as if the client had connected to its listener of the same name, and authorizes it for the client that the forwarding
//! node has authenticated. Therefore nodes must prove to each other who they are. Other brokers see the change a moment later, as in
//! Kafka.

use super::controller_client::{ControllerClient, ControllerError};
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::requests::{self, FORWARD_BYTES_MAX, ForwardedClient, Request};
use chronik_proto_kafka::{decode_response, encode_request};
use chronik_wire::operations::Operation;
use std::sync::Arc;
use std::time::Duration;

/// How long a forwarded request may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a request was not forwarded. The client retries.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    #[error("there is no controller now")]
    NoController,
    #[error("the controller has not answered in time")]
    TimedOut,
    #[error("a request of {bytes} bytes is more than the {FORWARD_BYTES_MAX} that are handed on")]
    TooLarge { bytes: usize },
    #[error("the controller does not serve it: {0}")]
    NotServed(String),
}

/// Forwards a request to the controller. Returns the response without its length prefix. Requests of this node itself have
/// neither a listener nor a client.
pub async fn to_controller(
    controller_client: &ControllerClient,
    listener: &str,
    client: Option<ForwardedClient>,
    frame: Bytes,
) -> Result<Bytes, ForwardError> {
    if frame.len() > FORWARD_BYTES_MAX {
        return Err(ForwardError::TooLarge { bytes: frame.len() });
    }
    let request = Request::Forward { listener: listener.to_owned(), frame, client };
    match controller_client.forward(&request, TIMEOUT).await {
        Ok(requests::Answer::Forwarded { frame }) => Ok(frame),
        Ok(requests::Answer::Refused(why)) => Err(ForwardError::NotServed(why.to_string())),
        Ok(_) => Err(ForwardError::NotServed("it answers something else".into())),
        Err(ControllerError::NoController) => Err(ForwardError::NoController),
        Err(ControllerError::TimedOut) => Err(ForwardError::TimedOut),
    }
}

/// Encodes a request of this node, without its length prefix.
pub fn frame<R: chronik_proto_kafka::Request>(request: &R, version: i16) -> Bytes {
    encode_request(request, version, 0, Some("chronik")).concat().split_off(4).into()
}

/// The message that carries an encoded request of this node.
pub fn own_request(frame: Bytes) -> Request {
    Request::Forward { listener: String::new(), frame, client: None }
}

/// Sends a request of this node to the controller.
pub async fn call_controller<R: chronik_proto_kafka::Request>(
    controller_client: &ControllerClient,
    request: &R,
    version: i16,
) -> Result<R::Response, ForwardError> {
    let response = to_controller(controller_client, "", None, frame(request, version)).await?;
    let decoded = decode_response::<R>(response, version);
    decoded.map(|(_, response)| response).map_err(|why| ForwardError::NotServed(why.to_string()))
}

/// Sends requests of this node to other nodes. They have all rights.
#[derive(Clone)]
pub struct Peers {
    pub own: NodeId,
    /// `None` on a single broker.
    pub controller_client: Option<Arc<ControllerClient>>,
}

impl Peers {
    /// Sends an encoded request once. `None` if there is no answer in time.
    pub async fn send(&self, node: NodeId, frame: Bytes, timeout: Duration) -> Option<requests::Answer> {
        self.controller_client.as_ref()?.send_to(node, &own_request(frame), timeout).await
    }

    /// The report of an operation on another broker, whose release must have the API. `None` if it refuses, or is late.
    pub async fn operate<O: Operation>(&self, node: NodeId, request: &O, timeout: Duration) -> Option<O::Report> {
        O::decode(&self.call(node, &request.encode(), 0, timeout).await?, O::NAME).ok()
    }

    /// The response of another broker; `None` if there is none in time.
    pub async fn call<R: chronik_proto_kafka::Request>(
        &self,
        node: NodeId,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Option<R::Response> {
        match self.send(node, frame(request, version), timeout).await? {
            requests::Answer::Forwarded { frame } => decode_response::<R>(frame, version).ok().map(|(_, it)| it),
            _ => None,
        }
    }
}
