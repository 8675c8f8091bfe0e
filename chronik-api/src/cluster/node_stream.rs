//! A stream to a node of the same cluster, for a client in the broker's process. It behaves like a socket, and hands whole
//! requests to [`NodeRequests`].

use crate::cluster::node_requests::NodeRequests;
use bytes::{Buf, Bytes, BytesMut};
use chronik_client::InProcess;
use chronik_core::ids::NodeId;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// Blocks, so it must not be used on a thread of the runtime.
pub(crate) struct NodeStream {
    pub requests: Arc<NodeRequests>,
    pub node: NodeId,
    pub runtime: Handle,
    pub timeout: Duration,
    /// The beginning of a request.
    pub outgoing: BytesMut,
    /// The rest of the last response.
    pub incoming: Bytes,
}

impl NodeStream {
    /// Creates a stream. Must be called in the runtime or in a thread that it has started.
    pub fn new(requests: Arc<NodeRequests>, node: NodeId, timeout: Duration) -> Self {
        let (outgoing, incoming) = (BytesMut::new(), Bytes::new());
        Self { requests, node, runtime: Handle::current(), timeout, outgoing, incoming }
    }

    /// The next whole request, without its length prefix.
    fn request(&mut self) -> Option<Bytes> {
        let length = u32::from_be_bytes(*self.outgoing.first_chunk()?) as usize;
        if self.outgoing.len() < 4 + length {
            return None;
        }
        self.outgoing.advance(4);
        Some(self.outgoing.split_to(length).freeze())
    }
}

impl InProcess for NodeStream {
    fn node(&self) -> NodeId {
        self.node
    }

    fn timeout(&self) -> Duration {
        self.timeout
    }

    fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }
}

impl Write for NodeStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.outgoing.extend_from_slice(bytes);
        while let Some(request) = self.request() {
            let response = self.runtime.block_on(self.requests.ask(self.node, request, self.timeout))?;
            let length = (response.len() as u32).to_be_bytes();
            self.incoming = [&self.incoming[..], &length, &response].concat().into();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for NodeStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = buffer.len().min(self.incoming.len());
        self.incoming.copy_to_slice(&mut buffer[..bytes]);
        Ok(bytes)
    }
}
