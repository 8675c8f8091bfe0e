//! Health and metrics over HTTP/1: `/healthz` (the process answers), `/readyz` (clients are served), `/metrics`,
//! `/cluster`, and the web page at `/`.
//!
//! For scrapers, probes and operators, not for public access: it listens on loopback by default. [`access`] says who may
//! use it.

pub mod access;
mod anonymous;
mod routes;

use crate::bundle::Bundle;
use crate::http::router::Router;
use crate::http::server;
use crate::metrics::exposition::Exposition;
use crate::observed::Observed;
use crate::page::Page;
use access::Access;
use chronik_config::{ClientAuth, Config};
use chronik_link::tls::TlsError;
use chronik_node::readiness::Readiness;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_runtime::tasks::Tasks;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// The data of the endpoints.
pub struct AdminState {
    pub readiness: Readiness,
    pub exposition: Exposition,
    access: Arc<Access>,
    /// One scrape at a time, since each needs memory for the text of all metrics.
    scrape: tokio::sync::Mutex<()>,
    /// The status of the cluster.
    cluster: ClusterStatus,
    /// For `/cluster/links`, `/cluster/health` and `/readyz/replicas`.
    observed: Option<Arc<Observed>>,
    /// For `/bundle`.
    bundle: Option<Arc<Bundle>>,
    /// The web page.
    page: Option<Arc<Page>>,
    /// The configuration of a broker with authorization.
    protected: Option<Box<Config>>,
}

type ClusterStatus = Box<dyn Fn() -> serde_json::Value + Send + Sync>;

impl AdminState {
    pub fn new(readiness: Readiness, exposition: Exposition, access: Access) -> Self {
        Self {
            readiness,
            exposition,
            access: Arc::new(access),
            scrape: tokio::sync::Mutex::new(()),
            cluster: Box::new(|| serde_json::Value::Null),
            observed: None,
            bundle: None,
            page: None,
            protected: None,
        }
    }

    /// Hides what the ACLs of this broker hide from anonymous clients.
    pub fn with_authorization(self, config: &Config) -> Self {
        Self { protected: config.authorization.enabled.then(|| Box::new(config.clone())), ..self }
    }

    /// Serves this page to browsers at `/`.
    pub fn with_page(self, page: Option<Arc<Page>>) -> Self {
        Self { page, ..self }
    }

    pub fn with_bundle(self, bundle: Arc<Bundle>) -> Self {
        Self { bundle: Some(bundle), ..self }
    }

    /// Sets the content of `/cluster`.
    pub fn with_cluster(self, status: impl Fn() -> serde_json::Value + Send + Sync + 'static) -> Self {
        Self { cluster: Box::new(status), ..self }
    }

    /// Lets `/cluster/links` test the links of this broker.
    pub fn with_links(self, observed: Arc<Observed>) -> Self {
        Self { observed: Some(observed), ..self }
    }
}

/// The endpoint, bound but not serving yet.
pub struct Admin {
    listener: TcpListener,
    connections_max: usize,
    /// `None` for plain text.
    pub credentials: Option<ServerCredentials>,
}

/// A request, as access rules see it.
#[derive(Clone, Debug)]
pub struct MethodAndPath {
    pub method: String,
    pub path: String,
}

/// Reads the certificates of the endpoint. `None` if it does not use TLS.
pub fn credentials(config: &chronik_config::Admin) -> Result<Option<ServerCredentials>, TlsError> {
    let mut tls = config.tls.clone();
    // Probes have no certificates. [`Access`] demands one where it is needed.
    if tls.client_auth == ClientAuth::Required {
        tls.client_auth = ClientAuth::Requested;
    }
    ServerCredentials::load(&tls, "admin.tls", "admin")
}

impl Admin {
    /// Binds the endpoint. `None` if it is disabled.
    pub async fn bind(
        config: &chronik_config::Admin,
        credentials: Option<ServerCredentials>,
    ) -> std::io::Result<Option<Self>> {
        if !config.enabled {
            return Ok(None);
        }
        let listener = TcpListener::bind(config.listen.pair()).await?;
        Ok(Some(Self { listener, connections_max: config.connections as usize, credentials }))
    }

    pub fn local_address(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `shutdown`, then waits for responses in progress.
    pub async fn serve(self, state: Arc<AdminState>, shutdown: impl Future<Output = ()>) {
        let mut lag_recorder = tokio::task::JoinSet::new();
        lag_recorder.extend(state.page.clone().map(Page::record_lag));
        self.accept(state, shutdown).await;
    }

    /// Like [`Admin::serve`], and begins again after a panic.
    pub async fn keep_serving(self, state: Arc<AdminState>, tasks: Tasks, stopping: watch::Receiver<bool>) {
        let mut lag_recorder = tokio::task::JoinSet::new();
        if let Some(page) = state.page.clone() {
            lag_recorder.spawn(tasks.restarting("history of the lag", move || page.clone().record_lag()));
        }
        let accept = || {
            let mut stopping = stopping.clone();
            self.accept(state.clone(), async move { drop(stopping.wait_for(|stops| *stops).await) })
        };
        tasks.named("admin endpoint").keep_running(accept).await;
    }

    async fn accept(&self, state: Arc<AdminState>, shutdown: impl Future<Output = ()>) {
        let routes = routes::all(state.page.as_ref().is_some_and(|page| page.allows_changes));
        let router = Arc::new(Router { service: state, routes });
        server::accept(
            "the admin endpoint",
            &self.listener,
            self.connections_max,
            self.credentials.clone(),
            router,
            shutdown,
        )
        .await;
    }
}

#[cfg(test)]
mod tests;
