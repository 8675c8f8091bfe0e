//! The HTTP client of `object_store`. Its own one would add a second library of cryptography.

use crate::errors::Secret;
use crate::platform::limit_unsent;
use crate::progress::Progress;
use async_trait::async_trait;
use bytes::Bytes;
use chronik_http::{Connector, Proxy};
use http::header::{CONTENT_LENGTH, LOCATION, RANGE};
use http::{HeaderValue, Method, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::net::TcpStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// S3 closes a connection after 20 s without a request.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// What the kernel accepts ahead of the link. It would otherwise take megabytes at once, and show no progress while it sends them.
const UNSENT_BYTES_MAX: u32 = 256 << 10;

#[derive(Clone, Debug)]
pub struct Http {
    client: Client<Connector, Watched<HttpRequestBody>>,
    tls: Arc<rustls::ClientConfig>,
    proxy: Proxy,
}

impl Http {
    pub fn new(tls: Arc<rustls::ClientConfig>, proxy: Proxy) -> Self {
        let connector = Connector { tls: Some(tls.clone()), proxy: proxy.clone(), timeout: CONNECT_TIMEOUT, tune };
        let mut builder = Client::builder(TokioExecutor::new());
        let client = builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).build(connector);
        Self { client, tls, proxy }
    }
}

fn tune(socket: &TcpStream) {
    let _it_also_works_without = limit_unsent(socket, UNSENT_BYTES_MAX);
}

impl HttpConnector for Http {
    /// The credentials of a machine or a container never pass a proxy: it could read them, or would get those of its own machine.
    /// From default options, `object_store` sets `allow_http` for exactly these clients.
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let is_local = options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|it| it == "true");
        Ok(HttpClient::new(if is_local { Self::new(self.tls.clone(), Proxy::default()) } else { self.clone() }))
    }
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (progress, has_range) = (Progress::of_task(), request.headers().contains_key(RANGE));
        let is_batch = request.method() == Method::POST
            && request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == "comp=batch"));
        let mut request = request.map(|body| Watched(body, progress.clone()));
        self.proxy.prepare(&mut request);
        let secret = Secret::of(request.headers());
        // All requests of the broker may be repeated, which these two kinds allow.
        let mut response = self.client.request(request).await.map_err(|why| {
            HttpError::new(if why.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request }, why)
        })?;
        progress.record();
        // Some servers ignore the range if the object is empty.
        let is_empty = response.headers().get(CONTENT_LENGTH).is_some_and(|length| length == "0");
        if has_range && is_empty && response.status() == StatusCode::OK {
            *response.status_mut() = StatusCode::RANGE_NOT_SATISFIABLE;
        }
        // S3 names no location if the bucket is in another region. `object_store` would then drop the status.
        if response.status().is_redirection() {
            response.headers_mut().entry(LOCATION).or_insert(HeaderValue::from_static("/"));
        }
        let interrupted = |why| HttpError::new(HttpErrorKind::Interrupted, why);
        let mut response = response.map(|body| HttpResponseBody::new(Watched(body, progress).map_err(interrupted)));
        if is_batch && response.status().is_success() {
            response = with_status_of_part(response).await?;
        }
        let Some(secret) = secret.filter(|_| !response.status().is_success()) else { return Ok(response) };
        let (head, body) = response.into_parts();
        let body = body.bytes().await?;
        Ok(HttpResponse::from_parts(head, secret.removed_from(&String::from_utf8_lossy(&body)).into()))
    }
}

/// Azure gets each deletion as a batch with one part, and reports its failure inside a response with status 202. With the status
/// of that part, the request is repeated and its refusal is recognised like any other. `object_store` handles a missing object.
async fn with_status_of_part(response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (mut head, body) = response.into_parts();
    let body = body.bytes().await?;
    let text = String::from_utf8_lossy(&body);
    let of_part = text.lines().find_map(|line| line.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse::<StatusCode>().ok());
    if let Some(status) = of_part.filter(|status| !status.is_success() && *status != StatusCode::NOT_FOUND) {
        head.status = status;
    }
    Ok(HttpResponse::from_parts(head, body.into()))
}

/// A body whose parts count as progress.
#[derive(Debug)]
struct Watched<B>(B, Progress);

impl<B: Body<Data = Bytes> + Unpin> Body for Watched<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.0).poll_frame(context));
        self.1.record();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}
