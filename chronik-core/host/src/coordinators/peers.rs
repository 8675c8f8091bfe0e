//! Requests of this broker to others.

use super::lookup;
use crate::cluster::controller_client::ControllerClient;
use chronik_core::ids::NodeId;
use chronik_core::metadata::requests::{Answer, Request as NodeRequest};
use chronik_proto_kafka::{Request, decode_response};
use std::sync::Arc;
use std::time::Duration;

/// Sends requests of the Kafka protocol to other brokers.
#[derive(Clone)]
pub struct Peers {
    pub own: NodeId,
    /// `None` on a single broker.
    pub controller_client: Option<Arc<ControllerClient>>,
}

impl Peers {
    /// The response of another broker; `None` if there is none in time.
    pub async fn call<R: Request>(
        &self,
        node: NodeId,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Option<R::Response> {
        let forward =
            NodeRequest::Forward { listener: String::new(), frame: lookup::frame(request, version), client: None };
        match self.controller_client.as_ref()?.send_to(node, &forward, timeout).await? {
            Answer::Forwarded { frame } => decode_response::<R>(frame, version).ok().map(|(_, response)| response),
            _ => None,
        }
    }
}
