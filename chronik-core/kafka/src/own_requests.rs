//! Requests of this broker itself, to the handlers of any broker. They have all rights.

use crate::broker::Broker;
use crate::context::{ConnectionContext, ListenerContext, NO_CONNECTION, RequestContext};
use crate::handler::{Call, Handler, Reply};
use chronik_cluster::quorum::forward::Peers;
use chronik_core::ids::NodeId;
use chronik_runtime::identity::Identity;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Sends requests.
#[derive(Clone)]
pub struct OwnRequests {
    pub broker: Arc<Broker>,
    connection: Arc<ConnectionContext>,
    identity: Arc<Identity>,
}

impl OwnRequests {
    /// Does not keep the client's connection.
    pub fn of(call: &Call) -> Self {
        Self::new(call.broker.clone(), call.context.connection.listener.clone())
    }

    /// Responses have the addresses of this listener.
    pub fn new(broker: Arc<Broker>, listener: Arc<ListenerContext>) -> Self {
        let nowhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let connection = Arc::new(ConnectionContext::new(listener, nowhere, NO_CONNECTION));
        Self { broker, connection, identity: Arc::new(Identity::node()) }
    }

    /// Sends a request in its latest version. `None` if there is no response in time. A request to this broker is not encoded.
    pub async fn send<R: Handler + Sync>(&self, node: NodeId, request: R, timeout: Duration) -> Option<R::Response>
    where
        R::Response: Send + 'static,
    {
        let (broker, version) = (&self.broker, *R::VERSIONS.end());
        if node != broker.node {
            let controller_client = broker.cluster.as_ref().map(|cluster| cluster.controller_client.clone());
            return Peers { own: broker.node, controller_client }.call(node, &request, version, timeout).await;
        }
        let (connection, identity) = (self.connection.clone(), self.identity.clone());
        let context = RequestContext { connection, identity, client_id: None, api: R::NAME, api_key: R::KEY, version };
        match request.handle(Call { broker: broker.clone(), context }) {
            Reply::Now(response) => Some(response),
            Reply::InOrder(response) | Reply::Later(response) | Reply::Exclusive(response) => {
                broker.runtime.timeout(timeout, response).await.ok()
            }
            Reply::Nothing | Reply::ExclusiveNothing(_) | Reply::Close(_) => None,
        }
    }
}
