//! A listener for clients of the cluster. It is bound at the start, and answers once the broker serves.

use super::router::{Router, Service};
use super::server;
use chronik_kafka::broker::Broker;
use chronik_node::kafka::listener::stopped;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_runtime::tasks::Tasks;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

/// The names of a listener.
#[derive(Clone, Copy)]
pub struct Names {
    /// Its section of the configuration, and its name in metrics and in the audit log.
    pub section: &'static str,
    /// For sentences.
    pub title: &'static str,
    pub task: &'static str,
}

/// A socket, and how it serves.
pub struct Port {
    pub names: Names,
    pub address: SocketAddr,
    pub socket: TcpListener,
    /// The certificates of its own section.
    pub own_credentials: Option<ServerCredentials>,
    /// Those of the Kafka listener, which apply otherwise.
    pub shared_credentials: Option<ServerCredentials>,
    pub connections_max: usize,
    pub is_cluster: bool,
}

/// The listener, which does not answer yet.
pub struct Bound {
    pub address: SocketAddr,
    pub own_credentials: Option<ServerCredentials>,
    broker: oneshot::Sender<Arc<Broker>>,
    task: JoinHandle<()>,
}

impl Bound {
    pub fn new<S: Service>(
        port: Port,
        tasks: Tasks,
        stopping: watch::Receiver<bool>,
        router: impl FnOnce(Arc<Broker>) -> Router<S> + Send + 'static,
    ) -> Self {
        let Port { names, address, socket, own_credentials, shared_credentials, connections_max, is_cluster } = port;
        let credentials = own_credentials.clone().or(shared_credentials);
        let (broker, started) = oneshot::channel();
        let task = tokio::spawn(async move {
            // A node may wait long for its cluster. It closes connections until then, so that clients use their next URL.
            let close_connections = async {
                while is_cluster && socket.accept().await.is_ok() {}
                std::future::pending().await
            };
            let started = tokio::select! {
                biased;
                started = started => started,
                never = close_connections => never,
            };
            let Ok(broker) = started else { return };
            let router = Arc::new(router(broker));
            let accept = || {
                let mut stopping = stopping.clone();
                let stop = async move { stopped(&mut stopping).await };
                server::accept(names.title, &socket, connections_max, credentials.clone(), router.clone(), stop)
            };
            tasks.named(names.task).keep_running(accept).await;
        });
        Self { address, own_credentials, broker, task }
    }

    /// Answers from now on. The task ends after the broker has begun to stop.
    pub fn serve(self, broker: Arc<Broker>) -> JoinHandle<()> {
        // It fails only if the runtime has ended the task.
        let _ = self.broker.send(broker);
        self.task
    }
}
