//! Connects a client in the broker's process to the nodes of the same cluster, through [`NodeRequests`].

use crate::cluster::node_requests::NodeRequests;
use bytes::Bytes;
use chronik_client::security::Security;
use chronik_client::{Client, ClientError, Connector, Stream};
use chronik_core::ids::NodeId;
use chronik_proto_kafka::api::metadata::MetadataResponseBroker;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The address of a node is this text and its id.
const NODE: &str = "node ";

/// A client that finds the cluster through `node`. It blocks, so it must not be used on a thread of the runtime.
pub(crate) fn client(
    requests: Arc<NodeRequests>,
    node: NodeId,
    runtime: Handle,
    timeout: Duration,
) -> Result<Client, ClientError> {
    let first = NodeStream { requests, node, runtime, responses: VecDeque::new() };
    Client::over(first, &format!("{NODE}{node}"), timeout, Security::default())
}

#[derive(Clone)]
struct NodeStream {
    requests: Arc<NodeRequests>,
    node: NodeId,
    runtime: Handle,
    /// At most as many as a connection has requests in flight.
    responses: VecDeque<Bytes>,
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
        self.responses.push_back(self.runtime.block_on(self.requests.ask(self.node, without_length, timeout))?);
        Ok(())
    }

    fn is_readable(&mut self, _: Duration) -> io::Result<bool> {
        Ok(!self.responses.is_empty())
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        self.responses.pop_front().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}
