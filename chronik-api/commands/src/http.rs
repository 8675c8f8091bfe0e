//! The HTTP client, for the admin port and for the keys of OAuth providers. Each request has a connection of its own.

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, HOST, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("the URL needs a host, and must not contain credentials")]
    Url,
    #[error("the token cannot be sent in a header")]
    Token(#[from] hyper::http::Error),
    #[error(transparent)]
    Connection(#[from] std::io::Error),
    #[error("what answers there does not speak HTTP")]
    Http(#[from] hyper::Error),
    /// With the body.
    #[error("the server answers {0}{note}", note = if .0.is_redirection() { ", and redirections are not followed" } else { "" })]
    Status(StatusCode, Bytes),
    #[error("the answer cannot be read, or has more than {0} bytes: {1}")]
    Body(usize, String),
    #[error("the server has not answered within {0:?}")]
    TimedOut(Duration),
}

/// A request for JSON.
pub struct Get<'a> {
    pub url: &'a str,
    /// For `https://`.
    pub tls: Option<Arc<ClientConfig>>,
    pub token: Option<&'a str>,
    /// For the whole request.
    pub timeout: Duration,
    pub bytes_max: usize,
}

impl Get<'_> {
    /// Returns the body of a response with status 200.
    pub async fn send(&self) -> Result<Bytes, HttpError> {
        tokio::time::timeout(self.timeout, self.exchange()).await.unwrap_or(Err(HttpError::TimedOut(self.timeout)))
    }

    async fn exchange(&self) -> Result<Bytes, HttpError> {
        let uri: Uri = self.url.parse().map_err(|_| HttpError::Url)?;
        let server = uri.authority().filter(|server| !server.as_str().contains('@')).ok_or(HttpError::Url)?;
        let host = server.host().trim_matches(['[', ']']);
        let mut request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, server.as_str())
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, concat!("chronik/", env!("CARGO_PKG_VERSION")));
        if let Some(token) = self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let port = server.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let socket = TcpStream::connect((host, port)).await?;
        let stream: Box<dyn Stream> = match self.tls.clone() {
            Some(tls) => {
                let name = ServerName::try_from(host.to_owned()).map_err(|_| HttpError::Url)?;
                Box::new(TlsConnector::from(tls).connect(name, socket).await?)
            }
            None => Box::new(socket),
        };
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The response reports its errors. Dropping the set ends the connection.
        let mut running = tokio::task::JoinSet::new();
        running.spawn(connection);
        let (head, body) = sender.send_request(request.body(Empty::<Bytes>::new())?).await?.into_parts();
        let body = Limited::new(body, self.bytes_max).collect().await;
        let body = body.map_err(|why| HttpError::Body(self.bytes_max, why.to_string()))?.to_bytes();
        if head.status == StatusCode::OK { Ok(body) } else { Err(HttpError::Status(head.status, body)) }
    }
}

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}
