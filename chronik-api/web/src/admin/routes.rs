//! The routes of the admin endpoint.
//!
//! **With authorization**, a visitor without a credential learns no name that ACLs hide. If the endpoint has neither a token nor
//! certificates, the key in `page.key` is its credential.

use super::anonymous::{self, Visible};
use super::{AdminState, MethodAndPath};
use crate::health;
use crate::http::router::{Request, Route, Service, Takes};
use crate::http::{Answer, Error, Response, json, refuse, response, text};
use crate::metrics::formats::Format;
use crate::page::{DATA, Page, PageBody};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use hyper::StatusCode;
use hyper::header::ACCEPT;
use std::sync::Arc;

const INDEX: &str = "\
chronik's admin endpoint:

  /healthz   200 while the process answers
  /readyz    200 once clients are served, else 503 and the reason
  /readyz/replicas  the same, but after a start only once this node's replicas are in sync
  /metrics   for Prometheus
  /cluster   problems, nodes, Raft, partitions that are not fully in sync, as JSON
  /cluster/health  200 if the cluster is healthy, or with ?can-stop=ID if that node can stop; else 503
  /cluster/links   tests all transports between all nodes
  /bundle    a node's part of `chronik cluster bundle`
";

const NO_ACCESS: &str = "\
a token is needed: send \"Authorization: Bearer TOKEN\", or the token as the password of any user.
It is in the file that admin.token_file names on the broker's machine.";

/// Who may call a route. Probes and scrapers may know this machine by any name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callers {
    /// Everyone, since probes have no credentials.
    Probes,
    /// Operators, and those with the token for metrics.
    Scrapers,
    /// Those with the token or a certificate, if either is configured.
    Operators,
    /// Operators, but not through another web site or by a foreign host name.
    OwnSite,
    /// Like `OwnSite`. With authorization, it needs no key, and then gets no names.
    Monitors,
    /// Like `OwnSite`, and on the broker's machine.
    Developers,
}

pub(super) fn all(allows_changes: bool) -> Vec<Route<AdminState>> {
    const GET: &[&str] = &["GET", "HEAD"];
    let mut routes = vec![
        Route::new(GET, "/healthz", Callers::Probes, |_, _| async { Ok(text(StatusCode::OK, "ok\n")) }),
        Route::new(GET, "/readyz", Callers::Probes, ready),
        Route::new(GET, "/readyz/replicas", Callers::Probes, ready_and_in_sync),
        Route::new(GET, "/metrics", Callers::Scrapers, metrics),
        Route::new(GET, "/cluster", Callers::OwnSite, cluster),
        Route::new(GET, "/cluster/health", Callers::Monitors, cluster_health),
        Route::new(GET, "/cluster/links", Callers::OwnSite, links),
        Route::new(GET, "/bundle", Callers::OwnSite, bundle),
        Route::new(GET, "/bundle/*", Callers::OwnSite, bundle),
        Route::new(GET, "/page/*", Callers::OwnSite, page),
        Route::new(GET, "*", Callers::Operators, page),
    ];
    routes.extend(
        allows_changes.then(|| Route::new(&["POST"], "/page/change", Callers::Developers, change).takes(Takes::JSON)),
    );
    routes
}

impl Service for AdminState {
    type Callers = Callers;

    async fn admit(&self, callers: Callers, request: &Request) -> Result<Identity, Error> {
        let mut visitor = request.visitor.clone();
        if self.access.is_restricted() {
            let asked = MethodAndPath { method: request.method.to_string(), path: request.uri.path().to_owned() };
            let (access, headers) = (self.access.clone(), request.headers.clone());
            // The files with tokens are read.
            let admit = move || access.admit_as(callers, &asked, &headers, (&visitor.identity, visitor.peer));
            let admitted = tokio::task::spawn_blocking(admit).await.ok().flatten();
            visitor.identity = admitted.ok_or_else(|| Error(StatusCode::UNAUTHORIZED, NO_ACCESS.into()))?;
        }
        match (&self.page, callers) {
            (Some(page), Callers::OwnSite | Callers::Monitors) => page.guard.origins.check(&request.headers)?,
            (Some(page), Callers::Developers) => page.guard.check_changes(&request.headers, &visitor)?,
            _ => {}
        }
        if let Some(page) = self.page.as_ref().filter(|_| self.protected.is_some() && !self.access.is_restricted()) {
            if page.guard.has_key(&request.headers) {
                visitor.identity.method = AuthenticationMethod::Token;
            } else if callers == Callers::OwnSite && self.visible_without_credential(request) < Visible::Everything {
                return refuse(StatusCode::UNAUTHORIZED, page.guard.ask_for_key());
            }
        }
        Ok(visitor.identity)
    }

    fn error(path: &str, error: Error) -> Response {
        if path.starts_with(DATA) { error.into_json() } else { error.into_text() }
    }
}

impl AdminState {
    fn visible_without_credential(&self, Request { visitor, headers, .. }: &Request) -> Visible {
        let Some(config) = &self.protected else { return Visible::Everything };
        let image = self.observed.as_ref().and_then(|it| it.broker()).map(|broker| broker.metadata.image());
        anonymous::visible(config, image.as_deref(), visitor.peer.ip(), visitor.is_on_same_machine(headers))
    }

    /// Whether the client of an admitted request may see the names of topics and groups.
    fn shows_names(&self, request: &Request) -> bool {
        request.visitor.identity.method != AuthenticationMethod::None
            || self.visible_without_credential(request) >= Visible::Names
    }
}

async fn ready(state: Arc<AdminState>, request: Request) -> Answer {
    state.readiness.get().or_else(|why| refuse(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}")))?;
    let mut notes = state.readiness.notes();
    if !notes.is_empty() && !state.shows_names(&request) {
        notes = vec!["this node has a problem: `chronik cluster status` names it".into()];
    }
    let notes = notes.into_iter().map(|note| format!("but {note}\n"));
    Ok(text(StatusCode::OK, format!("ready\n{}", notes.collect::<String>())))
}

async fn ready_and_in_sync(state: Arc<AdminState>, request: Request) -> Answer {
    let answer = ready(state.clone(), request).await?;
    match state.observed.as_deref().and_then(health::awaited_after_start) {
        Some(why) => refuse(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}")),
        None => Ok(answer),
    }
}

async fn metrics(state: Arc<AdminState>, request: Request) -> Answer {
    let accepts: Vec<&str> = request.headers.get_all(ACCEPT).iter().filter_map(|it| it.to_str().ok()).collect();
    let format = Format::accepted(&accepts.join(","));
    let mut shows_names = state.access.is_restricted() || state.shows_names(&request);
    if !shows_names {
        let access = state.access.clone();
        shows_names =
            tokio::task::spawn_blocking(move || access.opens_metrics(&request.headers)).await.unwrap_or(false);
    }
    let _one_at_a_time = state.scrape.lock().await;
    match state.exposition.render(format, state.readiness.get().is_ok(), shows_names).await {
        Ok(text) => Ok(response(StatusCode::OK, format.content_type(), text)),
        Err(_) => refuse(StatusCode::INTERNAL_SERVER_ERROR, "the metrics cannot be shown"),
    }
}

async fn cluster(state: Arc<AdminState>, _: Request) -> Answer {
    let mut status = (state.cluster)();
    if status.is_null() {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "not ready: nothing is known of a cluster yet");
    }
    if let Some(page) = &state.page {
        page.add_to_status(&mut status).await;
    }
    json(StatusCode::OK, format!("{status:#}"))
}

async fn cluster_health(state: Arc<AdminState>, request: Request) -> Answer {
    // A misspelt parameter must not get the answer to another question.
    let can_stop = request.uri.query().filter(|query| !query.is_empty()).map(|query| {
        let node = query.strip_prefix("can-stop=").and_then(|node| node.parse().ok());
        node.ok_or_else(|| {
            Error(StatusCode::BAD_REQUEST, "the only parameter is can-stop=ID, with the id of one node".into())
        })
    });
    let can_stop = can_stop.transpose()?;
    let Some(observed) = &state.observed else { return refuse(StatusCode::NOT_FOUND, "there is no broker") };
    let shows_names = state.shows_names(&request);
    let health = health::check(observed, &state.readiness, can_stop, &|_| shows_names).await;
    let status = if health.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    json(status, format!("{:#}", serde_json::json!(health)))
}

async fn links(state: Arc<AdminState>, _: Request) -> Answer {
    match state.observed.as_ref().and_then(|observed| observed.links()) {
        Some(links) => json(StatusCode::OK, format!("{:#}", links.check().await)),
        None => refuse(StatusCode::SERVICE_UNAVAILABLE, "this broker is alone, or has not joined its cluster yet"),
    }
}

/// The files of this node, or of the one whose id follows in the path.
async fn bundle(state: Arc<AdminState>, request: Request) -> Answer {
    let Some(bundle) = state.bundle.clone() else { return refuse(StatusCode::NOT_FOUND, "there is no such page") };
    match request.rest.map(|id| id.parse()).transpose() {
        Ok(node) => json(StatusCode::OK, serde_json::json!(bundle.files(node).await)),
        Err(_) => refuse(StatusCode::BAD_REQUEST, "write /bundle, or /bundle/ID with the id of a node"),
    }
}

/// The page and its data, or else the list of routes.
async fn page(state: Arc<AdminState>, Request { uri, headers, visitor, .. }: Request) -> Answer<PageBody> {
    if let Some(page) = &state.page
        && let Some(response) = page.respond(&uri, &headers, &visitor).await
    {
        return Ok(Page::for_sending(response));
    }
    Ok(Page::for_sending(match uri.path() {
        "/" => text(StatusCode::OK, INDEX),
        _ => text(StatusCode::NOT_FOUND, format!("there is no such page\n\n{INDEX}")),
    }))
}

async fn change(state: Arc<AdminState>, request: Request) -> Answer {
    let Some(page) = &state.page else { return refuse(StatusCode::NOT_FOUND, "there is no page") };
    page.apply(crate::page::Asker::Admin(&request.visitor), &request.body).await
}
