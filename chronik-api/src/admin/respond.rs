//! Responses of the admin endpoints.

use super::{AdminState, Client, MethodAndPath};
use crate::http::{JSON, response as answer};
use crate::metrics::formats::Format;
use crate::page::guard::Visitor;
use bytes::Bytes;
use chronik_host::identity::Identity;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, ALLOW, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, Request, Response, StatusCode};

const TEXT: &str = "text/plain; charset=utf-8";

const INDEX: &str = "\
chronik's admin endpoint:

  /healthz   200 while the process answers
  /readyz    200 once clients are served, else 503 and the reason
  /metrics   for Prometheus
  /cluster   problems, nodes, Raft, partitions that are not fully in sync, as JSON
  /cluster/links   tests all transports between all nodes
";

const NO_ACCESS: &str = "\
a token is needed: send \"Authorization: Bearer TOKEN\", or the token as the password of any user.
It is in the file that admin.token_file names on the broker's machine.
";

/// The client by which a request is admitted, or `None` if it is refused.
async fn admitted(state: &AdminState, request: &Request<Incoming>, client: &Client) -> Option<Identity> {
    if !state.access.is_restricted() {
        return Some(client.certified.clone());
    }
    let asked = MethodAndPath { method: request.method().to_string(), path: request.uri().path().to_owned() };
    let (access, headers, client) = (state.access.clone(), request.headers().clone(), client.clone());
    // The files with tokens are read.
    let admit = move || access.admit(&asked, &headers, &client.certified, client.peer);
    tokio::task::spawn_blocking(admit).await.ok().flatten()
}

pub(super) async fn respond(state: &AdminState, request: Request<Incoming>, client: &Client) -> Response<Full<Bytes>> {
    let changes =
        state.page.as_ref().filter(|page| request.method() == Method::POST && page.takes_changes(request.uri()));
    if changes.is_none() && !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut refused = answer(StatusCode::METHOD_NOT_ALLOWED, TEXT, "GET and HEAD only\n".into());
        refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    let Some(identity) = admitted(state, &request, client).await else {
        let mut refused = answer(StatusCode::UNAUTHORIZED, TEXT, NO_ACCESS.into());
        // Browsers ask for a password only if the scheme is Basic.
        refused.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"chronik\""));
        return refused;
    };
    let visitor = Visitor { peer: client.peer, own: client.own, identity };
    if let Some(page) = changes {
        return page.change(request, &visitor).await;
    }
    if let Some(page) = &state.page
        && let Some(response) = page.respond(request.uri(), request.headers(), &visitor).await
    {
        return response;
    }
    // Probes and scrapers may know this machine by any name. `/cluster` shows as much as the page.
    if request.uri().path().starts_with("/cluster")
        && let Some(Err(why)) = state.page.as_ref().map(|page| page.check_origin(request.headers()))
    {
        return answer(StatusCode::FORBIDDEN, TEXT, format!("{why}\n"));
    }
    match request.uri().path() {
        "/" => answer(StatusCode::OK, TEXT, INDEX.into()),
        "/healthz" => answer(StatusCode::OK, TEXT, "ok\n".into()),
        "/readyz" => match state.readiness.get() {
            Ok(()) => {
                let notes = state.readiness.notes().into_iter().map(|note| format!("but {note}\n"));
                answer(StatusCode::OK, TEXT, format!("ready\n{}", notes.collect::<String>()))
            }
            Err(why) => answer(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("not ready: {why}\n")),
        },
        "/metrics" => {
            let accepts: Vec<&str> =
                request.headers().get_all(ACCEPT).iter().filter_map(|it| it.to_str().ok()).collect();
            let format = Format::accepted(&accepts.join(","));
            let _one_at_a_time = state.scrape.lock().await;
            match state.exposition.render(format, state.readiness.get().is_ok()).await {
                Ok(text) => answer(StatusCode::OK, format.content_type(), text),
                Err(_) => answer(StatusCode::INTERNAL_SERVER_ERROR, TEXT, "the metrics cannot be shown\n".into()),
            }
        }
        "/cluster/links" => match state.observed.as_ref().and_then(|observed| observed.links()) {
            Some(links) => answer(StatusCode::OK, JSON, format!("{:#}\n", links.check().await)),
            None => answer(
                StatusCode::SERVICE_UNAVAILABLE,
                TEXT,
                "this broker is alone, or has not joined its cluster yet\n".into(),
            ),
        },
        "/cluster" => match state.cluster() {
            Some(mut status) => {
                if let Some(page) = &state.page {
                    page.add_to_status(&mut status).await;
                }
                answer(StatusCode::OK, JSON, format!("{status:#}\n"))
            }
            None => {
                answer(StatusCode::SERVICE_UNAVAILABLE, TEXT, "not ready: nothing is known of a cluster yet\n".into())
            }
        },
        _ => answer(StatusCode::NOT_FOUND, TEXT, format!("there is no such page\n\n{INDEX}")),
    }
}
