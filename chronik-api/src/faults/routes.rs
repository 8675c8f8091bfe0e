//! `/faults` and `/copies`: HTTP on the Kafka port, since that is the only port that container modules publish.
//!
//! A web page that a developer visits must not be able to use it. A browser lets a page send JSON or DELETE to another site only
//! if that site agrees, which this one never does.

use super::copies::Wanted;
use super::{Control, Refusal};
use chronik_kafka::context::ListenerContext;
use chronik_node::kafka::listener::Http;
use chronik_runtime::identity::Identity;
use chronik_web::http::router::{Request, Route, Router, Service, Takes};
use chronik_web::http::{Answer, Error, Response, json, refuse, server};
use hyper::{StatusCode, Uri};
use serde_json::Value;
use std::sync::Arc;
use tokio::time::Instant;

const ROUTES: &str =
    "this broker serves GET, POST and DELETE for /faults and /copies, and DELETE for /faults/ID and /copies/ID";

struct Port {
    control: Arc<Control>,
    listener: Arc<ListenerContext>,
}

/// Serves the HTTP connections of a listener.
pub fn of_listener(control: Arc<Control>, listener: Arc<ListenerContext>) -> Http {
    let routes = vec![
        Route::new(&["GET"], "faults", (), |port: Arc<Port>, _| async move {
            json(StatusCode::OK, Value::from(port.control.rules().list(Instant::now())))
        }),
        Route::new(&["POST"], "faults", (), add_rule).takes(Takes::JSON),
        Route::new(&["DELETE"], "faults", (), remove_rules),
        Route::new(&["DELETE"], "faults/*", (), remove_rules),
        Route::new(&["GET"], "copies", (), |port: Arc<Port>, _| async move {
            json(StatusCode::OK, Value::from_iter(port.control.copies()?.running().iter().map(|it| it.listed())))
        }),
        Route::new(&["POST"], "copies", (), start_copy).takes(Takes::JSON),
        Route::new(&["DELETE"], "copies", (), stop_copies),
        Route::new(&["DELETE"], "copies/*", (), stop_copies),
        Route::new(&[], "*", (), unknown),
    ];
    let router = Arc::new(Router { service: Arc::new(Port { control, listener }), routes });
    Arc::new(move |socket, stopping| Box::pin(server::serve("/faults", socket, None, router.clone(), stopping)))
}

impl Service for Port {
    /// Everyone except web pages.
    type Callers = ();

    async fn admit(&self, (): (), request: &Request) -> Result<Identity, Error> {
        self.control.origins.check(&request.headers).map(|()| Identity::anonymous())
    }

    fn error(_: &str, error: Error) -> Response {
        error.into_json()
    }

    fn path(uri: &Uri) -> &str {
        uri.path().trim_matches('/')
    }
}

impl From<Refusal> for (StatusCode, String) {
    fn from(refusal: Refusal) -> Self {
        let Error(status, why) = refusal.into();
        (status, why)
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Invalid(why) => Self(StatusCode::BAD_REQUEST, why),
            Refusal::NotFound(why) => Self(StatusCode::NOT_FOUND, why),
            Refusal::Impossible(why) => Self(StatusCode::CONFLICT, why),
        }
    }
}

async fn add_rule(port: Arc<Port>, request: Request) -> Answer {
    json(StatusCode::CREATED, port.control.add_rule(&request.body)?)
}

async fn remove_rules(port: Arc<Port>, request: Request) -> Answer {
    removed(&request, "faults", port.control.rules().remove(id(&request, "faults")?, Instant::now()))
}

async fn start_copy(port: Arc<Port>, Request { body, .. }: Request) -> Answer {
    let wanted = if body.trim_ascii().is_empty() { Ok(Wanted::default()) } else { serde_json::from_slice(&body) };
    let wanted = wanted.map_err(|why| Refusal::Invalid(format!("no options of a copy: {why}")))?;
    json(StatusCode::CREATED, port.control.copies()?.start(&port.listener, wanted).await?.listed())
}

async fn stop_copies(port: Arc<Port>, request: Request) -> Answer {
    let (id, mut stopped) = (id(&request, "copies")?, Vec::new());
    for copy in port.control.copies()?.running().iter().filter(|copy| id.is_none_or(|id| id == copy.id)) {
        copy.stop().await;
        stopped.push(copy.listed());
    }
    removed(&request, "copies", stopped)
}

async fn unknown(_: Arc<Port>, request: Request) -> Answer {
    let is_known = matches!(Port::path(&request.uri).split('/').next(), Some("faults" | "copies"));
    refuse(if is_known { StatusCode::METHOD_NOT_ALLOWED } else { StatusCode::NOT_FOUND }, ROUTES)
}

/// The id in the path. Without one, the request is for all.
fn id(request: &Request, list: &str) -> Result<Option<u64>, Error> {
    request.rest.as_ref().map(|id| id.parse().map_err(|_| not_found(id, list))).transpose()
}

fn removed(request: &Request, list: &str, all: Vec<Value>) -> Answer {
    match &request.rest {
        Some(id) if all.is_empty() => Err(not_found(id, list)),
        _ => json(StatusCode::OK, Value::from(all)),
    }
}

fn not_found(id: &str, list: &str) -> Error {
    Error(StatusCode::NOT_FOUND, format!("/{list}/{id} does not exist. GET /{list} lists what does"))
}
