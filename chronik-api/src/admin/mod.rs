//! Health and metrics over HTTP/1: `/healthz` (the process answers), `/readyz` (clients are served), `/metrics`,
//! `/cluster`, and the web page at `/`.
//!
//! For scrapers, probes and operators, not for public access: it listens on loopback by default. [`access`] says who may
//! use it. All resources are limited: connections, the size and duration of a request's head, the lifetime of a
//! connection, and concurrent scrapes (one).

pub mod access;
mod respond;

use crate::config::ClientAuth;
use crate::http::{self, FINISH_WITHIN};
use crate::metrics::exposition::Exposition;
use crate::observed::Observed;
use crate::page::Page;
use crate::readiness::Readiness;
use crate::tls::credentials::ServerCredentials;
use crate::tls::expect_tls;
use crate::tls::refused::Refused;
use access::Access;
use chronik_host::identity::Identity;
use chronik_link::tls::TlsError;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;

/// The timeout for a TLS handshake.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);

/// The answer to a client that uses `http://` although the endpoint has a certificate.
const USE_HTTPS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: 43\r\nconnection: close\r\n\r\n\
                           This endpoint uses TLS: write https://...\r\n";

/// The data of the endpoints.
pub struct AdminState {
    pub readiness: Readiness,
    pub exposition: Exposition,
    access: Arc<Access>,
    /// One scrape at a time, since each needs memory for the text of all metrics.
    scrape: tokio::sync::Mutex<()>,
    /// The status of the cluster.
    cluster: ClusterStatus,
    /// For `/cluster/links`.
    observed: Option<Arc<Observed>>,
    /// The web page.
    page: Option<Arc<Page>>,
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
            page: None,
        }
    }

    /// Serves this page to browsers at `/`.
    pub fn with_page(self, page: Option<Arc<Page>>) -> Self {
        Self { page, ..self }
    }

    /// Sets the content of `/cluster`.
    pub fn with_cluster(self, status: impl Fn() -> serde_json::Value + Send + Sync + 'static) -> Self {
        Self { cluster: Box::new(status), ..self }
    }

    /// Lets `/cluster/links` test the links of this broker.
    pub fn with_links(self, observed: Arc<Observed>) -> Self {
        Self { observed: Some(observed), ..self }
    }

    fn cluster(&self) -> Option<serde_json::Value> {
        Some((self.cluster)()).filter(|status| !status.is_null())
    }
}

/// The endpoint, bound but not serving yet.
pub struct Admin {
    listener: TcpListener,
    connections: Arc<Semaphore>,
    /// `None` for plain text.
    pub credentials: Option<ServerCredentials>,
}

/// A request, as access rules see it.
#[derive(Clone, Debug)]
pub struct MethodAndPath {
    pub method: String,
    pub path: String,
}

/// The client of a connection.
#[derive(Clone, Debug)]
struct Client {
    peer: SocketAddr,
    /// This machine's address of the connection.
    own: Option<IpAddr>,
    /// Its certificate, if it has one.
    certified: Identity,
}

/// Reads the certificates of the endpoint. `None` if it does not use TLS.
pub fn credentials(config: &crate::config::Admin) -> Result<Option<ServerCredentials>, TlsError> {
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
        config: &crate::config::Admin,
        credentials: Option<ServerCredentials>,
    ) -> std::io::Result<Option<Self>> {
        if !config.enabled {
            return Ok(None);
        }
        let listener = TcpListener::bind(config.listen.pair()).await?;
        let connections = usize::try_from(config.connections).unwrap_or(Semaphore::MAX_PERMITS);
        let connections = Arc::new(Semaphore::new(connections.min(Semaphore::MAX_PERMITS)));
        Ok(Some(Self { listener, connections, credentials }))
    }

    pub fn local_address(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `shutdown`, then waits for responses in progress.
    pub async fn serve(self, state: Arc<AdminState>, shutdown: impl Future<Output = ()>) {
        let (stop, stopped) = watch::channel(());
        let mut shutdown = pin!(shutdown);
        let mut tasks = tokio::task::JoinSet::new();
        let lag_recorder = state.page.clone().map(|page| tokio::spawn(page.record_lag()));
        loop {
            let accepted = tokio::select! {
                () = &mut shutdown => break,
                Some(_) = tasks.join_next() => continue,
                accepted = self.listener.accept() => accepted,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(why) => {
                    // The most likely cause is a lack of file descriptors. An immediate retry would spin.
                    tracing::warn!(%why, "the admin endpoint cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            // Connections above the limit are closed without a response. Scrapers retry, and a queue would need another
            // limit.
            let Ok(place) = self.connections.clone().try_acquire_owned() else { continue };
            let (state, stopped, credentials) = (state.clone(), stopped.clone(), self.credentials.clone());
            tasks.spawn(async move {
                match credentials {
                    None => serve_plain(stream, peer, state, stopped).await,
                    Some(credentials) => serve_tls(stream, peer, &credentials, state, stopped).await,
                }
                drop(place);
            });
        }
        drop(stop);
        if let Some(lag_recorder) = lag_recorder {
            lag_recorder.abort();
        }
        let all_done = async { while tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(FINISH_WITHIN, all_done).await.is_err() {
            tracing::debug!("admin connections were cut off");
        }
    }
}

fn own_address(stream: &TcpStream) -> Option<IpAddr> {
    stream.local_addr().ok().map(|own| own.ip())
}

async fn serve_plain(stream: TcpStream, peer: SocketAddr, state: Arc<AdminState>, stopped: watch::Receiver<()>) {
    let client = Client { peer, own: own_address(&stream), certified: Identity::anonymous() };
    serve_connection(stream, client, state, stopped).await;
}

async fn serve_tls(
    mut stream: TcpStream,
    peer: SocketAddr,
    credentials: &ServerCredentials,
    state: Arc<AdminState>,
    mut stopped: watch::Receiver<()>,
) {
    let own = own_address(&stream);
    let handshake = async {
        match expect_tls(&stream).await {
            Err(Refused::PlainText) => {
                // The request is read first, since closing a socket with unread bytes discards the answer. If any of this
                // fails, the client sees the end of the connection.
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(USE_HTTPS).await;
                return Err(Refused::PlainText);
            }
            other => other?,
        }
        let stream = TlsAcceptor::from(credentials.config()).accept(stream).await?;
        let certified = credentials.identify(stream.get_ref().1.peer_certificates())?;
        Ok((stream, Client { peer, own, certified }))
    };
    let accepted = tokio::select! {
        accepted = tokio::time::timeout(HANDSHAKE_WITHIN, handshake) => accepted,
        _ = stopped.changed() => return,
    };
    match accepted.unwrap_or(Err(Refused::TimedOut(HANDSHAKE_WITHIN))) {
        Ok((stream, client)) => serve_connection(stream, client, state, stopped).await,
        Err(why) if why.needs_correction() && !matches!(why, Refused::PlainText) => {
            tracing::warn!(client = %peer.ip(), "a client of the admin endpoint was refused: {why}");
        }
        Err(why) => tracing::debug!(%peer, reason = %why, "an admin connection did not use TLS, or did not begin"),
    }
}

async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    client: Client,
    state: Arc<AdminState>,
    mut stopped: watch::Receiver<()>,
) {
    let respond = move |request| {
        let (state, client) = (state.clone(), client.clone());
        async move { respond::respond(&state, request, &client).await }
    };
    http::serve(stream, respond, async move { drop(stopped.changed().await) }).await;
}

#[cfg(test)]
mod tests;
