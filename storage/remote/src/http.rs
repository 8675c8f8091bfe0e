//! The HTTP client of `object_store`. Its own one would add a second library of cryptography.

use crate::platform::limit_unsent;
use crate::progress::Progress;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use http::header::{CONTENT_LENGTH, RANGE};
use http::{StatusCode, Uri};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::net::TcpStream;
use tower_service::Service;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// S3 closes a connection after 20 s without a request.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// What the kernel accepts ahead of the link. It would otherwise take megabytes at once, and show no progress while it sends them.
const UNSENT_BYTES_MAX: u32 = 256 << 10;

#[derive(Clone, Debug)]
pub struct Http(Client<HttpsConnector<Tcp>, Watched<HttpRequestBody>>);

impl Http {
    pub fn new(tls: Arc<rustls::ClientConfig>) -> Self {
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let mut builder = Client::builder(TokioExecutor::new());
        Self(
            builder
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_MAX)
                .build(HttpsConnector::from((Tcp(tcp), tls))),
        )
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (progress, has_range) = (Progress::of_task(), request.headers().contains_key(RANGE));
        let request = request.map(|body| Watched(body, progress.clone()));
        // All requests of the broker may be repeated, which these two kinds allow.
        let mut response = self.0.request(request).await.map_err(|why| {
            HttpError::new(if why.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request }, why)
        })?;
        progress.note();
        // Some servers ignore the range if the object is empty.
        let is_empty = response.headers().get(CONTENT_LENGTH).is_some_and(|length| length == "0");
        if has_range && is_empty && response.status() == StatusCode::OK {
            *response.status_mut() = StatusCode::RANGE_NOT_SATISFIABLE;
        }
        let interrupted = |why| HttpError::new(HttpErrorKind::Interrupted, why);
        Ok(response.map(|body| HttpResponseBody::new(Watched(body, progress).map_err(interrupted))))
    }
}

/// A body whose parts count as progress.
#[derive(Debug)]
struct Watched<B>(B, Progress);

impl<B: Body<Data = Bytes> + Unpin> Body for Watched<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.0).poll_frame(context));
        self.1.note();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

/// Opens connections with [`UNSENT_BYTES_MAX`].
#[derive(Clone, Debug)]
struct Tcp(connect::HttpConnector);

impl Service<Uri> for Tcp {
    type Response = TokioIo<TcpStream>;
    type Error = <connect::HttpConnector as Service<Uri>>::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        // The connection also works without the limit.
        self.0.call(uri).inspect_ok(|socket| drop(limit_unsent(socket.inner(), UNSENT_BYTES_MAX))).boxed()
    }
}
