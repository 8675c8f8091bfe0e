//! A table of routes. Before a handler runs, its client is admitted and its body is read, in this order.

pub use super::body::Takes;

use super::server::Timeouts;
use super::{Answer, Error, Response, body, path};
use bytes::Bytes;
use chronik_kafka::authentication::http::LastLogin;
use chronik_runtime::identity::Identity;
use chronik_runtime::memory_budget::MemoryBudget;
use chronik_runtime::metrics::http::HttpMetrics;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{ALLOW, HeaderValue, WWW_AUTHENTICATE};
use hyper::{HeaderMap, Method, StatusCode, Uri};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

pub(crate) const BASIC: &str = "Basic realm=\"chronik\"";
pub(crate) const BEARER: &str = "Bearer realm=\"chronik\"";

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// A response whose body is complete or a stream.
type AnyResponse = Response<UnsyncBoxBody<Bytes, io::Error>>;
type Handler<S> = Box<dyn Fn(Arc<S>, Request) -> BoxFuture<'static, Result<AnyResponse, Error>> + Send + Sync>;

/// The client of a request.
#[derive(Clone, Debug)]
pub struct Visitor {
    pub peer: SocketAddr,
    /// This machine's address of the connection.
    pub own: Option<IpAddr>,
    /// The token or the certificate by which it was admitted; anonymous if it needed none.
    pub identity: Identity,
}

pub struct Request {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub visitor: Visitor,
    /// The part of the path that the route's `*` stands for.
    pub rest: Option<String>,
    /// The decoded segments of the path that the route's `{}` stand for.
    pub parameters: Vec<String>,
    /// That of the connection.
    pub last_login: Arc<LastLogin>,
    pub body: Bytes,
}

/// What the routes of one port share. Handlers get it as their state.
pub trait Service: Send + Sync + 'static {
    /// Who may call a route.
    type Callers: Copy + Send + Sync;

    const TIMEOUTS: Timeouts = Timeouts::USUAL;
    const HEAD_BYTES_MAX: usize = super::server::HEAD_BYTES_MAX;

    /// The values of `WWW-Authenticate` with status 401. Browsers ask for a password only after [`BASIC`].
    fn challenges(&self, _: Self::Callers) -> &[&'static str] {
        &[BASIC]
    }

    /// Authorizes a request and returns the client's identity. The request has no body yet, and carries the identity of its
    /// connection.
    fn admit(&self, callers: Self::Callers, request: &Request) -> impl Future<Output = Result<Identity, Error>> + Send;

    /// The response for an error of a request for this path.
    fn error(path: &str, error: Error) -> Response;

    /// The path that routes are compared with.
    fn path(uri: &Uri) -> &str {
        uri.path()
    }

    /// The budget for the bodies of requests. Without one, the number of connections bounds their memory.
    fn memory(&self, _: Self::Callers) -> Option<&MemoryBudget> {
        None
    }

    fn metrics(&self) -> Option<&Arc<HttpMetrics>> {
        None
    }

    /// The maximum number of connections from one address.
    fn connections_of_address_max(&self) -> usize {
        usize::MAX
    }
}

pub struct Route<S: Service> {
    methods: &'static [&'static str],
    path: &'static str,
    pub callers: S::Callers,
    takes: Option<Takes>,
    handler: Handler<S>,
}

impl<S: Service> Route<S> {
    /// Without `methods`, it is for all methods. `path` is a pattern of [`path`].
    pub fn new<
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
        F: Future<Output = Answer<B>> + Send + 'static,
    >(
        methods: &'static [&'static str],
        path: &'static str,
        callers: S::Callers,
        handler: impl Fn(Arc<S>, Request) -> F + Send + Sync + 'static,
    ) -> Self {
        // The handler's future is large, and `map_ok` would copy it.
        let handler: Handler<S> =
            Box::new(move |service, request| handler(service, request).boxed().map_ok(boxed).boxed());
        Self { methods, path, callers, takes: None, handler }
    }

    pub fn takes(self, body: Takes) -> Self {
        Self { takes: Some(body), ..self }
    }

    pub fn is_for(&self, path: &str) -> bool {
        path::matches(self.path, path)
    }
}

fn boxed(response: Response<impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static>) -> AnyResponse {
    response.map(|body| body.map_err(io::Error::other).boxed_unsync())
}

/// A body that counts its bytes. Unlike `map_frame`, it keeps the length, so the response has `Content-Length`.
struct Counted {
    body: UnsyncBoxBody<Bytes, io::Error>,
    metrics: Arc<HttpMetrics>,
}

impl Body for Counted {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Pin::new(&mut self.body).poll_frame(context).map_ok(|frame| {
            self.metrics.sent_bytes.add(frame.data_ref().map_or(0, Bytes::len) as u64);
            frame
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

pub struct Router<S: Service> {
    pub service: Arc<S>,
    /// The first one with the path and the method of a request applies.
    pub routes: Vec<Route<S>>,
}

impl<S: Service> Router<S> {
    /// The route of a request, or its refusal.
    fn find(&self, method: &str, path: &str) -> Result<&Route<S>, Box<Response>> {
        let on_path = || self.routes.iter().filter(|route| route.is_for(path));
        on_path().find(|route| route.methods.is_empty() || route.methods.contains(&method)).ok_or_else(|| {
            let allowed = Vec::from_iter(BTreeSet::from_iter(on_path().flat_map(|route| route.methods).copied()));
            let error = match allowed.is_empty() {
                true => Error(StatusCode::NOT_FOUND, "there is no such page".into()),
                false => Error(StatusCode::METHOD_NOT_ALLOWED, format!("{} only", allowed.join(" and "))),
            };
            let mut refused = S::error(path, error);
            refused.headers_mut().extend(HeaderValue::from_str(&allowed.join(", ")).map(|methods| (ALLOW, methods)));
            refused.into()
        })
    }

    pub async fn respond(
        &self,
        request: hyper::Request<Incoming>,
        visitor: Visitor,
        last_login: Arc<LastLogin>,
    ) -> AnyResponse {
        let (labels, response) = match self.find(request.method().as_str(), S::path(request.uri())) {
            Ok(route) => {
                let method = route.methods.iter().find(|method| *request.method() == **method).unwrap_or(&"");
                ((*method, route.path), self.follow(route, request, visitor, last_login).await)
            }
            Err(refused) => (("", ""), boxed(*refused)),
        };
        let Some(metrics) = self.service.metrics().cloned() else { return response };
        metrics.count(labels, response.status().as_u16());
        response.map(|body| Counted { body, metrics }.boxed_unsync())
    }

    async fn follow(
        &self,
        route: &Route<S>,
        request: hyper::Request<Incoming>,
        visitor: Visitor,
        last_login: Arc<LastLogin>,
    ) -> AnyResponse {
        let (head, body) = request.into_parts();
        let path = S::path(&head.uri);
        let rest = route.path.strip_suffix('*').map(|start| path[start.len()..].to_owned());
        let (method, uri, headers) = (head.method, head.uri.clone(), head.headers);
        let mut request =
            Request { method, uri, headers, visitor, rest, parameters: Vec::new(), last_login, body: Bytes::new() };
        let answer = async {
            match self.service.admit(route.callers, &request).await {
                Ok(identity) => request.visitor.identity = identity,
                Err(refusal) => {
                    body::leave_unread(&request.headers, body);
                    return Err(refusal);
                }
            }
            request.parameters = path::parameters(route.path, path)?;
            if let Some(takes) = route.takes {
                request.body = takes
                    .read_with(&request.headers, body, self.service.memory(route.callers), S::TIMEOUTS.body)
                    .await?;
                self.service.metrics().inspect(|metrics| metrics.received_bytes.add(request.body.len() as u64));
            }
            (route.handler)(self.service.clone(), request).await
        };
        let mut response = answer.await.unwrap_or_else(|error| boxed(S::error(path, error)));
        if response.status() == StatusCode::UNAUTHORIZED && !response.headers().contains_key(WWW_AUTHENTICATE) {
            for challenge in self.service.challenges(route.callers) {
                response.headers_mut().append(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
            }
        }
        response
    }
}
