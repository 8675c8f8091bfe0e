//! A table of routes. Before a handler runs, its client is admitted and its body is read, in this order.

use super::{Answer, Error, JSON, Response, refuse};
use bytes::Bytes;
use chronik_host::identity::Identity;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::{HeaderMap, Method, StatusCode, Uri};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The timeout for a request's body.
const BODY_WITHIN: Duration = Duration::from_secs(10);

type BoxError = Box<dyn std::error::Error + Send + Sync>;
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
    pub body: Bytes,
}

/// What the routes of one port share. Handlers get it as their state.
pub trait Service: Send + Sync + 'static {
    /// Who may call a route.
    type Callers: Copy + Send + Sync;

    /// Authorizes a request and returns the client's identity. The request has no body yet, and carries the identity of its
    /// connection.
    fn admit(&self, callers: Self::Callers, request: &Request) -> impl Future<Output = Result<Identity, Error>> + Send;

    /// The response for an error of a request for this path.
    fn error(path: &str, error: Error) -> Response;

    /// The path that routes are compared with.
    fn path(uri: &Uri) -> &str {
        uri.path()
    }
}

/// The body that a route takes.
#[derive(Clone, Copy)]
pub struct Takes {
    pub media_types: &'static [&'static str],
    pub bytes_max: usize,
}

impl Takes {
    /// Forms and scripts of other web sites cannot declare a body as JSON. The size is the default maximum of a record.
    pub const JSON: Self = Self { media_types: &[JSON], bytes_max: 1 << 20 };

    pub async fn read(self, headers: &HeaderMap, body: Incoming) -> Result<Bytes, Error> {
        let Self { media_types, bytes_max } = self;
        let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()?.split(';').next()).unwrap_or_default();
        if !media_types.iter().any(|known| known.eq_ignore_ascii_case(kind.trim())) {
            let why = format!("the request needs the header Content-Type: {}", media_types.join(" or "));
            return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, why);
        }
        let Ok(Ok(body)) = tokio::time::timeout(BODY_WITHIN, Limited::new(body, bytes_max).collect()).await else {
            let why = format!("the body must have at most {bytes_max} bytes, and arrive within {BODY_WITHIN:?}");
            return refuse(StatusCode::BAD_REQUEST, why);
        };
        Ok(body.to_bytes())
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
    /// Without `methods`, it is for all methods. A `*` at the end of `path` stands for any text.
    pub fn new<
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
        F: Future<Output = Answer<B>> + Send + 'static,
    >(
        methods: &'static [&'static str],
        path: &'static str,
        callers: S::Callers,
        handler: fn(Arc<S>, Request) -> F,
    ) -> Self {
        let handler: Handler<S> = Box::new(move |service, request| handler(service, request).map_ok(boxed).boxed());
        Self { methods, path, callers, takes: None, handler }
    }

    pub fn takes(self, body: Takes) -> Self {
        Self { takes: Some(body), ..self }
    }

    pub fn is_for(&self, path: &str) -> bool {
        self.path.strip_suffix('*').map_or(path == self.path, |start| path.starts_with(start))
    }
}

fn boxed(response: Response<impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static>) -> AnyResponse {
    response.map(|body| body.map_err(io::Error::other).boxed_unsync())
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

    pub async fn respond(&self, request: hyper::Request<Incoming>, visitor: Visitor) -> AnyResponse {
        let (head, body) = request.into_parts();
        let path = S::path(&head.uri);
        let route = match self.find(head.method.as_str(), path) {
            Ok(route) => route,
            Err(refused) => return boxed(*refused),
        };
        let rest = route.path.strip_suffix('*').map(|start| path[start.len()..].to_owned());
        let (method, uri, headers) = (head.method, head.uri.clone(), head.headers);
        let mut request = Request { method, uri, headers, visitor, rest, body: Bytes::new() };
        let answer = async {
            request.visitor.identity = self.service.admit(route.callers, &request).await?;
            if let Some(takes) = route.takes {
                request.body = takes.read(&request.headers, body).await?;
            }
            (route.handler)(self.service.clone(), request).await
        };
        answer.await.unwrap_or_else(|error| {
            let mut refused = S::error(path, error);
            if refused.status() == StatusCode::UNAUTHORIZED {
                // Browsers ask for a password only if the scheme is Basic.
                refused.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"chronik\""));
            }
            boxed(refused)
        })
    }
}
