//! Kafka requests of this node itself, such as those of the status page, to any node of its cluster.
//!
//! They do not pass through a listener: clients need certificates, passwords or rights there, which a node does not have. A
//! request to this node is dispatched in this process. A request to another node uses the connection for metadata, on which
//! nodes prove who they are.

use bytes::Bytes;
use chronik_cluster::quorum::controller_client::ControllerClient;
use chronik_cluster::quorum::forward::Peers;
use chronik_cluster::quorum::node::Forwarded;
use chronik_core::ids::NodeId;
use chronik_core::metadata::requests::Answer;
use chronik_kafka::forwarded::Serve;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Sends requests to nodes.
pub struct NodeRequests {
    pub serve: Arc<Serve>,
    /// `None` for a single broker.
    pub others: Option<Arc<ControllerClient>>,
}

impl NodeRequests {
    /// Sends a request and returns its response, both without their length prefix.
    pub async fn ask(&self, node: NodeId, frame: Bytes, timeout: Duration) -> io::Result<Bytes> {
        let own = self.serve.broker.node;
        if node == own {
            // A request without a listener is one of the node itself.
            let served = tokio::time::timeout(timeout, self.serve.serve(String::new(), None, frame));
            return served.await?.ok_or_else(|| io::Error::other("this broker cannot answer"));
        }
        match (Peers { own, controller_client: self.others.clone() }).send(node, frame, timeout).await {
            Some(Answer::Forwarded { frame }) => Ok(frame),
            Some(Answer::Refused(why)) => Err(io::Error::other(why.to_string())),
            Some(_) => Err(io::ErrorKind::InvalidData.into()),
            None => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}
