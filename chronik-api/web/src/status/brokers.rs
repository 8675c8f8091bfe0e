//! The connections of the page to the brokers of the cluster, as a Kafka client. Requests go to their listeners, or pass between the
//! nodes, see [`chronik_node::cluster::node_requests`].
//!
//! Each broker has one connection with one request at a time. The number of threads for all brokers is limited. After a
//! failure, a broker gets no new request for a few seconds, so that each update of the page does not wait for its
//! timeout.

use crate::observed::Observed;
use chronik_client::{Client, ClientError};
use chronik_config::Listener;
use chronik_core::ids::NodeId;
use chronik_node::cluster::node_stream;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// The maximum number of threads that wait for brokers. Further requests are queued.
const THREADS_MAX: usize = 8;
/// The timeout for connecting, and for each response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time after a failure in which a broker gets no new request. Meanwhile, requests return its last error.
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// The connection to one broker.
#[derive(Default)]
struct Slot {
    client: Option<Client>,
    failed: Option<(Instant, String)>,
}

impl Slot {
    fn ask<T>(
        &mut self,
        connect: impl FnOnce() -> Result<Client, ClientError>,
        request: impl FnOnce(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, String> {
        let answer = match &mut self.client {
            Some(client) => request(client),
            none => connect().and_then(|connected| request(none.insert(connected.pinned()))),
        };
        // An error code from the broker is a response: the connection stays usable.
        let failure = answer.as_ref().err().filter(|why| why.code().is_none());
        self.failed = failure.map(|why| (Instant::now(), why.to_string()));
        if self.failed.is_some() {
            self.client = None;
        }
        answer.map_err(|why| why.to_string())
    }
}

/// Locked while a request is in progress.
type SharedSlot = Arc<tokio::sync::Mutex<Slot>>;

/// The connections by the id and the address of the broker.
pub struct Brokers {
    observed: Arc<Observed>,
    /// Otherwise requests pass between the nodes.
    uses_listeners: bool,
    slots: Mutex<BTreeMap<(NodeId, String), SharedSlot>>,
    threads: Arc<Semaphore>,
}

impl Brokers {
    /// `listener` is the one that the page would use. With `avoids_listeners` it does not, whatever the listener demands.
    pub fn new(listener: Option<&Listener>, avoids_listeners: bool, observed: &Arc<Observed>) -> Self {
        let is_protected = avoids_listeners || listener.is_some_and(|listener| !listener.is_plain());
        let uses_listeners = !is_protected;
        let threads = Arc::new(Semaphore::new(THREADS_MAX));
        Self { observed: observed.clone(), uses_listeners, slots: Mutex::default(), threads }
    }

    /// Closes all connections except those to `addresses`.
    pub fn retain(&self, addresses: &[String]) {
        lock(&self.slots).retain(|(_, address), _| addresses.contains(address));
    }

    /// Sends a request to this node, whose broker listens at this address. The error is a message for users.
    pub async fn ask<T: Send + 'static>(
        &self,
        node: NodeId,
        address: &str,
        timeout: Duration,
        request: impl FnOnce(&mut Client) -> Result<T, ClientError> + Send + 'static,
    ) -> Result<T, String> {
        let slot = lock(&self.slots).entry((node, address.to_owned())).or_default().clone();
        let response = async {
            let mut slot = slot.lock_owned().await;
            if let Some((when, why)) = &slot.failed
                && when.elapsed() < RETRY_AFTER
            {
                return Err(why.clone());
            }
            let stopping = |_| "this broker is stopping".to_owned();
            let thread = self.threads.clone().acquire_owned().await.map_err(|closed| stopping(closed.to_string()))?;
            let address = address.to_owned();
            let requests = if self.uses_listeners {
                None
            } else {
                Some(self.observed.node_requests().ok_or("this broker is starting")?.clone())
            };
            let connect = move || match requests {
                Some(requests) => node_stream::client(requests, node, Handle::current(), CLIENT_TIMEOUT),
                None => Client::connect(&address, CLIENT_TIMEOUT),
            };
            // The thread continues after a timeout, and keeps its permit until it ends.
            let result = tokio::task::spawn_blocking(move || {
                let _thread = thread;
                slot.ask(connect, request)
            });
            result.await.map_err(|ended| stopping(ended.to_string()))?
        };
        let timed_out = |_| Err(format!("{address} did not answer within {} s", timeout.as_secs()));
        tokio::time::timeout(timeout, response).await.unwrap_or_else(timed_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[tokio::test]
    async fn a_broker_gets_no_request_for_a_while_after_a_failure() {
        let closed = format!("127.0.0.1:{}", chronik_kit::ports::free_port().expect("a free port"));
        let brokers = Brokers::new(None, false, &Observed::new(1, None));
        let ask = || brokers.ask(NodeId(1), &closed, Duration::from_secs(5), |_| Ok(()));
        let first = ask().await.expect_err("the port is closed");
        assert!(first.contains(&closed), "{first}");
        // The address accepts connections now, but the pause is not over.
        let listener = TcpListener::bind(&closed).expect("still free");
        listener.set_nonblocking(true).expect("possible");
        assert_eq!(ask().await.expect_err("the pause is not over"), first);
        assert!(listener.accept().is_err(), "there was a connection");
    }
}
