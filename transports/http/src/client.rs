//! The HTTP client, for the admin port, schema registries and the keys of OAuth providers.

use crate::{Connector, Proxy};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use hyper::header::{ACCEPT, AUTHORIZATION, HOST, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode, Uri};
use rustls::ClientConfig;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("the URL needs a host, and must not contain credentials")]
    Url,
    #[error("the token cannot be sent in a header")]
    Token(#[from] hyper::http::Error),
    #[error(transparent)]
    Connection(#[from] io::Error),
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

impl HttpError {
    /// Whether the server may just be stopped or busy.
    pub fn is_transient(&self) -> bool {
        match self {
            // TLS reports a refused certificate as invalid data.
            Self::Connection(why) => why.kind() != io::ErrorKind::InvalidData,
            Self::Http(why) => !why.is_parse(),
            Self::TimedOut(_) => true,
            Self::Url | Self::Token(_) | Self::Status(..) | Self::Body(..) => false,
        }
    }
}

/// A request for JSON, on a connection of its own.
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
        self.send_through(&Proxy::default()).await
    }

    pub async fn send_through(&self, proxy: &Proxy) -> Result<Bytes, HttpError> {
        self.send_as(Request::builder(), Bytes::new(), proxy).await
    }

    /// With the method and the headers of `request`, and with a body.
    pub async fn send_as(&self, request: Builder, body: Bytes, proxy: &Proxy) -> Result<Bytes, HttpError> {
        let exchange = self.exchange(request, body, proxy);
        tokio::time::timeout(self.timeout, exchange).await.unwrap_or(Err(HttpError::TimedOut(self.timeout)))
    }

    async fn exchange(&self, request: Builder, body: Bytes, proxy: &Proxy) -> Result<Bytes, HttpError> {
        let uri: Uri = self.url.parse().map_err(|_| HttpError::Url)?;
        let mut request = request.uri(uri.path_and_query().map_or("/", |path| path.as_str()));
        if let Some(token) = self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let mut connection = Connection::open(&uri, self.tls.clone(), proxy, self.timeout).await?;
        connection.send(request, body, self.bytes_max).await
    }
}

/// A connection for one request after the other. The caller limits the time.
pub struct Connection {
    /// The value of the header Host.
    server: String,
    /// The scheme and the server.
    origin: String,
    proxy: Proxy,
    sender: SendRequest<Full<Bytes>>,
    /// Responses report its errors. Dropping the set ends the connection.
    _running: JoinSet<hyper::Result<()>>,
}

impl Connection {
    /// Connects to the server of a URL.
    pub async fn open(
        uri: &Uri,
        tls: Option<Arc<ClientConfig>>,
        proxy: &Proxy,
        timeout: Duration,
    ) -> Result<Self, HttpError> {
        let server = uri.authority().filter(|server| !server.as_str().contains('@')).ok_or(HttpError::Url)?;
        let origin = format!("{}://{server}", if tls.is_some() { "https" } else { "http" });
        let url: Uri = origin.parse().map_err(|_| HttpError::Url)?;
        let stream = Connector { tls, proxy: proxy.clone(), timeout, tune: |_| () }.connect(url).await?;
        let (sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        let mut running = JoinSet::new();
        running.spawn(connection);
        Ok(Self { server: server.as_str().to_owned(), origin, proxy: proxy.clone(), sender, _running: running })
    }

    /// Asks for JSON. Returns the body of a response with status 200.
    pub async fn send(&mut self, head: Builder, body: Bytes, bytes_max: usize) -> Result<Bytes, HttpError> {
        let mut request = head
            .header(HOST, &self.server)
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, concat!("chronik/", env!("CARGO_PKG_VERSION")))
            .body(Full::new(body))?;
        let whole: Uri = format!("{}{}", self.origin, request.uri()).parse().map_err(|_| HttpError::Url)?;
        let path = std::mem::replace(request.uri_mut(), whole);
        if !self.proxy.prepare(&mut request) {
            *request.uri_mut() = path;
        }
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, bytes_max).collect().await;
        let body = body.map_err(|why| HttpError::Body(bytes_max, why.to_string()))?.to_bytes();
        if head.status == StatusCode::OK { Ok(body) } else { Err(HttpError::Status(head.status, body)) }
    }
}

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::{SocketAddr, TcpListener};

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A server for one request. Its thread returns the head.
    fn answering(response: &'static str) -> (SocketAddr, std::thread::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let server = std::thread::spawn(move || {
            let mut socket = listener.accept().expect("a client").0;
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            socket.write_all(response.as_bytes()).expect("the client waits");
            head
        });
        (address, server)
    }

    #[tokio::test]
    async fn a_proxy_gets_the_whole_url_and_its_login() {
        let url = format!("http://127.0.0.1:{}/a?b", chronik_kit::ports::free_port().expect("a free port"));
        let get = Get { url: &url, tls: None, token: None, timeout: TIMEOUT, bytes_max: 8 };
        let direct = get.send().await;
        assert!(matches!(direct, Err(HttpError::Connection(why)) if why.kind() == io::ErrorKind::ConnectionRefused));
        let (address, server) = answering("HTTP/1.1 200 OK\r\n\r\n[]");
        let proxy = Proxy::new(Some(&format!("http://u:p@{address}"))).expect("valid");
        assert_eq!(get.send_through(&proxy).await.expect("the proxy answers"), "[]");
        let head = server.join().expect("it has answered");
        assert_eq!(head[0], format!("GET {url} HTTP/1.1"));
        assert!(head.contains(&"proxy-authorization: Basic dTpw".into()), "{head:?}");
    }

    #[tokio::test]
    async fn only_a_whole_response_with_status_200_is_returned() {
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\n[\r\n1\r\n]\r\n0\r\n\r\n", Ok("[]")),
            ("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n[]", Err("cannot be read")),
            ("HTTP/1.1 200 OK\r\n\r\n[1, 2, 3]", Err("more than 8 bytes")),
            ("HTTP/1.1 302 Found\r\n\r\n", Err("302 Found, and redirections are not followed")),
            ("SSH-2.0\r\n", Err("does not speak HTTP")),
        ] {
            let (address, server) = answering(response);
            let url = format!("http://{address}/a?b");
            let answer = Get { url: &url, tls: None, token: Some("t"), timeout: TIMEOUT, bytes_max: 8 }.send().await;
            match (answer, expected) {
                (Ok(body), Ok(expected)) => assert_eq!(body, expected),
                (Err(why), Err(part)) => assert!(why.to_string().contains(part), "{response:?}: {why}"),
                (other, _) => panic!("{response:?}: {other:?}"),
            }
            let head = server.join().expect("it has answered");
            assert!(head[0] == "GET /a?b HTTP/1.1" && head.contains(&"authorization: Bearer t".into()), "{head:?}");
        }
    }
}
