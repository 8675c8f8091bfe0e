//! Connects a client in the broker's process to the nodes of the same cluster, as the node through [`NodeRequests`],
//! or as a user through [`CallerRequests`].

use crate::cluster::node_requests::NodeRequests;
use bytes::Bytes;
use chronik_client::security::Security;
use chronik_client::{Client, ClientError, Connector, Stream};
use chronik_core::ids::NodeId;
use chronik_kafka::callers::{CallerRequests, Slices};
use chronik_proto_kafka::api::metadata::MetadataResponseBroker;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The address of a node is this text and its id.
const NODE: &str = "node ";

/// For quotas and the audit log. The requests and their [`CallerRequests`] must name the same one.
const CLIENT_ID_OF_CALLERS: &str = "chronik-console";

/// A client that finds the cluster through `node`. It blocks, so it must not be used on a thread of the runtime.
pub fn client(
    requests: Arc<NodeRequests>,
    node: NodeId,
    runtime: Handle,
    timeout: Duration,
) -> Result<Client, ClientError> {
    connect(Requests::OfNode(requests), node, runtime, timeout, Security::default())
}

/// Like [`client`], with the rights and the quotas of a caller. It finds the cluster through this node.
pub fn client_of_caller(
    mut requests: CallerRequests,
    runtime: Handle,
    timeout: Duration,
) -> Result<Client, ClientError> {
    let security = Security { client_id: Some(CLIENT_ID_OF_CALLERS), ..Security::default() };
    requests.caller.client_id = Some(CLIENT_ID_OF_CALLERS.into());
    let node = requests.broker.node;
    connect(Requests::OfCaller(requests), node, runtime, timeout, security)
}

fn connect(
    requests: Requests,
    node: NodeId,
    runtime: Handle,
    timeout: Duration,
    security: Security,
) -> Result<Client, ClientError> {
    let first = NodeStream { requests, node, runtime, responses: VecDeque::new() };
    Client::over(first, &format!("{NODE}{node}"), timeout, security)
}

/// Whose requests a stream carries.
#[derive(Clone)]
enum Requests {
    OfNode(Arc<NodeRequests>),
    OfCaller(CallerRequests),
}

#[derive(Clone)]
struct NodeStream {
    requests: Requests,
    node: NodeId,
    runtime: Handle,
    /// At most as many as a connection has requests in flight. `None` for a request of a caller that was not answered.
    responses: VecDeque<Option<Bytes>>,
}

impl Connector for NodeStream {
    /// Several nodes may advertise the same address, for example one on loopback.
    fn address(&self, node: &MetadataResponseBroker) -> String {
        format!("{NODE}{}", node.node_id)
    }

    fn connect(&self, address: &str, _: Duration) -> Result<Box<dyn Stream>, ClientError> {
        let node = address.trim_start_matches(NODE).parse().map_or(self.node, NodeId);
        Ok(Box::new(Self { node, ..self.clone() }))
    }
}

impl Stream for NodeStream {
    /// Waits for the response, since nodes do not keep the order of such requests.
    fn send(&mut self, request: &[Bytes], timeout: Duration) -> io::Result<()> {
        let without_length = Bytes::from(request.concat()).slice(4..);
        let response = match &self.requests {
            Requests::OfNode(requests) => {
                Some(self.runtime.block_on(requests.ask(self.node, without_length, timeout))?)
            }
            Requests::OfCaller(requests) => {
                let key = without_length.first_chunk().copied().map_or(-1, i16::from_be_bytes);
                let frame = Slices::from_iter([without_length]);
                match self.runtime.block_on(requests.send_frame(self.node, key, frame, timeout)) {
                    Ok(response) => Some(response),
                    // As on a socket, the request counts as sent, and its response as late.
                    Err(why) if why.may_have_effect() => None,
                    Err(why) => return Err(io::Error::other(why)),
                }
            }
        };
        self.responses.push_back(response);
        Ok(())
    }

    fn is_readable(&mut self, _: Duration) -> io::Result<bool> {
        Ok(!self.responses.is_empty())
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        let response = self.responses.pop_front().ok_or(io::ErrorKind::UnexpectedEof)?;
        response.ok_or_else(|| io::ErrorKind::TimedOut.into())
    }

    /// The pause of a caller outlasts its client, and is waited for only within the time-out.
    fn takes_pause(&mut self, api_key: i16, throttle_time_ms: i32) -> bool {
        let Requests::OfCaller(requests) = &self.requests else { return false };
        requests.remember_pause(api_key, throttle_time_ms);
        true
    }
}
