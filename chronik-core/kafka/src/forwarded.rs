//! Serves requests that other brokers have forwarded. [`chronik_cluster::quorum::forward`] sends them.

use crate::broker::Broker;
use crate::context::{ConnectionContext, ListenerContext, NO_CONNECTION};
use crate::dispatch::Dispatcher;
use crate::handlers;
use bytes::Bytes;
use chronik_cluster::quorum::node::Forwarded;
use chronik_core::metadata::requests::ForwardedClient;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;

/// Whether a request must be served by the controller. The first two bytes are the API key. Other requests are served
/// by the node that receives them.
pub fn is_for_controller(frame: &[u8]) -> bool {
    let key = frame.first_chunk().copied().map(i16::from_be_bytes);
    key.and_then(handlers::find).is_none_or(|api| api.by_controller)
}

/// Who has sent a request, and from where. `None` if the client has authenticated in a way that this release does not know.
fn sender(listener: &str, client: Option<ForwardedClient>) -> Option<(Identity, IpAddr)> {
    const NOWHERE: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    match client {
        Some(ForwardedClient { principal, method, address }) => {
            Some((Identity { principal, method: AuthenticationMethod::of_name(&method)? }, address))
        }
        None => listener.is_empty().then(|| (Identity::node(), NOWHERE)),
    }
}

/// Serves requests that other brokers have forwarded.
pub struct Serve {
    pub broker: Arc<Broker>,
    pub listeners: BTreeMap<String, Arc<ListenerContext>>,
    pub elements_max: usize,
}

impl Forwarded for Serve {
    fn serve(
        &self,
        listener: String,
        client: Option<ForwardedClient>,
        frame: Bytes,
    ) -> Pin<Box<dyn Future<Output = Option<Bytes>> + Send>> {
        let sender = sender(&listener, client);
        // The listener's name may not exist on this broker.
        let listener = self.listeners.get(&listener).or_else(|| self.listeners.values().next()).cloned();
        let (broker, elements_max) = (self.broker.clone(), self.elements_max);
        Box::pin(async move {
            let (identity, address) = sender?;
            let connection = Arc::new(ConnectionContext::new(listener?, SocketAddr::new(address, 0), NO_CONNECTION));
            let identity = Arc::new(identity);
            let dispatcher =
                Dispatcher { broker, connection, identity, elements_max, session: None, forwards_to_controller: false };
            // The forwarding broker adds the length prefix again.
            dispatcher.respond(frame).await
        })
    }
}
