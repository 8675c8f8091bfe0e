//! `/faults` and `/copies`: HTTP on the Kafka port, since that is the only port that container modules publish.
//!
//! A web page that a developer visits must not be able to use it. A browser lets a page send JSON or DELETE to another site only
//! if that site agrees, which this one never does. With DNS rebinding the page counts as the same site, so the Host header must
//! name this broker.

use super::copies::Wanted;
use super::{Control, Refusal};
use crate::http::{self, BodyError};
use crate::kafka::listener::{Http, stopped};
use bytes::Bytes;
use chronik_host::kafka::context::ListenerContext;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{HOST, ORIGIN};
use hyper::{Method, Request, Response, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::time::Instant;

const ROUTES: &str =
    "this broker serves GET, POST and DELETE for /faults and /copies, and DELETE for /faults/ID and /copies/ID";

/// Serves the HTTP connections of a listener.
pub fn of_listener(control: Arc<Control>, listener: Arc<ListenerContext>) -> Http {
    Arc::new(move |socket, mut stopping| {
        let (control, listener) = (control.clone(), listener.clone());
        let respond = move |request| respond(control.clone(), listener.clone(), request);
        Box::pin(http::serve(socket, respond, async move { stopped(&mut stopping).await }))
    })
}

async fn respond(
    control: Arc<Control>,
    listener: Arc<ListenerContext>,
    request: Request<Incoming>,
) -> Response<Full<Bytes>> {
    let (status, body) = match answer(&control, &listener, request).await {
        Ok(answer) => answer,
        Err((status, why)) => (status, json!({ "error": why })),
    };
    http::response(status, http::JSON, format!("{body}\n"))
}

impl From<Refusal> for (StatusCode, String) {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Invalid(why) => (StatusCode::BAD_REQUEST, why),
            Refusal::NotFound(why) => (StatusCode::NOT_FOUND, why),
            Refusal::Impossible(why) => (StatusCode::CONFLICT, why),
        }
    }
}

async fn answer(
    control: &Control,
    listener: &ListenerContext,
    request: Request<Incoming>,
) -> Result<(StatusCode, Value), (StatusCode, String)> {
    let (head, body) = request.into_parts();
    let host = head.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    if !http::is_own_host(host, &control.hosts) {
        let why = format!(
            "the Host header is {host:?}. Use localhost, an IP address, or the name that the broker advertises"
        );
        return Err((StatusCode::FORBIDDEN, why));
    }
    if head.headers.contains_key(ORIGIN) {
        return Err((
            StatusCode::FORBIDDEN,
            "web pages may not use this broker. Send the request without an Origin header".into(),
        ));
    }
    let body = match head.method {
        Method::POST => http::json_body(&head.headers, body).await.map_err(|BodyError(status, why)| (status, why))?,
        _ => Bytes::new(),
    };
    let path = head.uri.path().trim_matches('/');
    let (route, id) = path.split_once('/').map_or((path, None), |(route, id)| (route, Some(id)));
    let not_found = || Refusal::NotFound(format!("/{path} does not exist. GET /{route} lists what does"));
    let number = id.map(|id| id.parse::<u64>().map_err(|_| not_found())).transpose();
    let found = |all: Vec<Value>| if all.is_empty() && id.is_some() { Err(not_found()) } else { Ok(Value::from(all)) };
    Ok(match (head.method, route, id) {
        (Method::GET, "faults", None) => (StatusCode::OK, control.rules().list(Instant::now()).into()),
        (Method::POST, "faults", None) => (StatusCode::CREATED, control.add_rule(&body)?),
        (Method::DELETE, "faults", _) => (StatusCode::OK, found(control.rules().remove(number?, Instant::now()))?),
        (Method::GET, "copies", None) => {
            (StatusCode::OK, control.copies()?.running().iter().map(|it| it.listed()).collect())
        }
        (Method::POST, "copies", None) => {
            let wanted =
                if body.trim_ascii().is_empty() { Ok(Wanted::default()) } else { serde_json::from_slice(&body) };
            let wanted = wanted.map_err(|why| Refusal::Invalid(format!("no options of a copy: {why}")))?;
            (StatusCode::CREATED, control.copies()?.start(listener, wanted).await?.listed())
        }
        (Method::DELETE, "copies", _) => {
            let (number, mut stopped) = (number?, Vec::new());
            for copy in control.copies()?.running().iter().filter(|copy| number.is_none_or(|id| id == copy.id)) {
                copy.stop().await;
                stopped.push(copy.listed());
            }
            (StatusCode::OK, found(stopped)?)
        }
        (_, "faults" | "copies", _) => return Err((StatusCode::METHOD_NOT_ALLOWED, ROUTES.into())),
        _ => return Err((StatusCode::NOT_FOUND, ROUTES.into())),
    })
}
