//! The routes of Confluent's API, each with its typed request. All also exist below `/contexts/NAME`.
//!
//! Serializers first ask for a topic's associations, and name the subject after the topic if it has none. They get an empty list:
//! after 404, Node's client tries its next URL, and fails if that node is down.

use super::options::Options;
use super::query::Query;
use super::{BODY_BYTES_MAX, Registry, UNVERSIONED, VERSIONED, media_type};
use crate::http::JSON;
use crate::http::body::Takes;
use crate::http::router::Route;
use chronik_wire::schemas::{Answer, Config, Error, Request, Schema, TYPES};
use hyper::StatusCode;
use std::sync::Arc;

const GET: &[&str] = &["GET", "HEAD"];
const POST: &[&str] = &["POST"];
const PUT: &[&str] = &["PUT"];
const DELETE: &[&str] = &["DELETE"];

const BODY: Takes = Takes {
    media_types: &[VERSIONED, UNVERSIONED, JSON],
    bytes_max: BODY_BYTES_MAX,
    too_large: StatusCode::PAYLOAD_TOO_LARGE,
};

/// Makes the typed request of a route. The body is put into it later.
type Build = fn(&Query<'_>) -> Result<Request, Error>;

/// The most frequent routes stand first. Those that end with `/schema` return the text alone.
const ROUTES: &[(&[&str], &str, Build)] = &[
    (GET, "schemas/ids/{}", by_id),
    (GET, "schemas/guids/{}", |it| Ok(Request::ByGuid { guid: it.segment(0).into(), serialized: it.is_serialized() })),
    (GET, "subjects/{}/versions/{}", version),
    (POST, "subjects/{}/versions", register),
    (POST, "subjects/{}", find),
    (GET, "schemas/ids/{}/schema", by_id),
    (GET, "schemas/ids/{}/subjects", |it| {
        Ok(Request::SubjectsOfId {
            id: it.id()?,
            subject: it.subject_of_id(),
            deleted: it.is("deleted"),
            page: it.page()?,
        })
    }),
    (GET, "schemas/ids/{}/versions", |it| {
        Ok(Request::VersionsOfId {
            id: it.id()?,
            subject: it.subject_of_id(),
            deleted: it.is("deleted"),
            page: it.page()?,
        })
    }),
    (GET, "schemas", |it| {
        let (deleted, latest_only) = (it.is("deleted"), it.is("latestOnly"));
        Ok(Request::Schemas { prefix: it.prefix(""), deleted, latest_only, page: it.page()? })
    }),
    (GET, "subjects", |it| Ok(Request::Subjects { prefix: it.prefix(":*:"), deleted: it.deleted(), page: it.page()? })),
    (GET, "subjects/{}/versions", |it| {
        Ok(Request::Versions { subject: it.subject(), deleted: it.deleted(), page: it.page()? })
    }),
    (GET, "subjects/{}/versions/{}/schema", version),
    (GET, "subjects/{}/versions/{}/referencedby", |it| {
        Ok(Request::ReferencedBy { subject: it.subject(), version: it.version()?, page: it.page()? })
    }),
    (GET, "subjects/{}/metadata", |it| {
        let (deleted, serialized) = (it.is("deleted"), it.is_serialized());
        Ok(Request::WithMetadata { subject: it.subject(), properties: it.properties()?, deleted, serialized })
    }),
    (GET, "contexts", |it| Ok(Request::Contexts { page: it.page()? })),
    (DELETE, "subjects/{}", |it| Ok(Request::DeleteSubject { subject: it.subject(), permanent: it.is("permanent") })),
    (DELETE, "subjects/{}/versions/{}", |it| {
        Ok(Request::DeleteVersion { subject: it.subject(), version: it.version()?, permanent: it.is("permanent") })
    }),
    (POST, "compatibility/subjects/{}/versions", check),
    (POST, "compatibility/subjects/{}/versions/{}", check),
    (GET, "config", config),
    (GET, "config/{}", config),
    (PUT, "config", set_config),
    (PUT, "config/{}", set_config),
    (DELETE, "config", delete_config),
    (DELETE, "config/{}", delete_config),
    (GET, "mode", mode),
    (GET, "mode/{}", mode),
    (PUT, "mode", set_mode),
    (PUT, "mode/{}", set_mode),
    (DELETE, "mode", delete_mode),
    (DELETE, "mode/{}", delete_mode),
];

pub(crate) fn has_body(method: &str) -> bool {
    matches!(method, "POST" | "PUT")
}

pub fn all() -> Vec<Route<Registry>> {
    let mut routes = Vec::new();
    for &(methods, path, build) in ROUTES {
        let is_text = path.ends_with("/schema");
        let route = Route::new(methods, path, (), move |registry: Arc<Registry>, request| async move {
            let typed = Query::of(&request).and_then(|query| {
                let mut typed = build(&query)?;
                Options::of(&query, &mut typed).map(|options| (typed, options))
            });
            registry.respond(request, typed, is_text).await
        });
        routes.push(if has_body(methods[0]) { route.takes(BODY) } else { route });
    }
    let types = Answer::Names(TYPES.map(String::from).into()).to_json();
    let associations = ("associations/resources/{}/{}", b"[]".to_vec());
    for (path, body) in [("", b"{}".to_vec()), ("schemas/types", types), associations] {
        routes.push(Route::new(GET, path, (), move |registry: Arc<Registry>, request| {
            std::future::ready(registry.success(media_type(&request), body.clone()))
        }));
    }
    routes
}

fn by_id(it: &Query<'_>) -> Result<Request, Error> {
    let (serialized, max_id) = (it.is_serialized(), it.is("fetchMaxId"));
    Ok(Request::ById { id: it.id()?, subject: it.subject_of_id(), serialized, max_id })
}

fn version(it: &Query<'_>) -> Result<Request, Error> {
    let (deleted, serialized) = (it.is("deleted"), it.is_serialized());
    Ok(Request::Version { subject: it.subject(), version: it.version()?, deleted, serialized })
}

fn register(it: &Query<'_>) -> Result<Request, Error> {
    let (normalize, serialized, force) = (it.is("normalize"), it.is_serialized(), it.is("force"));
    Ok(Request::Register { subject: it.subject(), schema: Schema::default(), normalize, serialized, force })
}

fn find(it: &Query<'_>) -> Result<Request, Error> {
    let (normalize, deleted, serialized) = (it.is("normalize"), it.is("deleted"), it.is_serialized());
    Ok(Request::Find { subject: it.subject(), schema: Schema::default(), normalize, deleted, serialized })
}

fn check(it: &Query<'_>) -> Result<Request, Error> {
    let version = if it.segment(1).is_empty() { None } else { Some(it.version()?) };
    let (normalize, verbose) = (it.is("normalize"), it.is("verbose"));
    Ok(Request::Check { subject: it.subject(), version, schema: Schema::default(), normalize, verbose })
}

fn config(it: &Query<'_>) -> Result<Request, Error> {
    Ok(Request::Config { subject: it.subject(), default_to_global: it.is("defaultToGlobal") })
}

fn set_config(it: &Query<'_>) -> Result<Request, Error> {
    Ok(Request::SetConfig { subject: it.subject(), config: Config::default() })
}

fn delete_config(it: &Query<'_>) -> Result<Request, Error> {
    Ok(Request::DeleteConfig { subject: it.subject() })
}

fn mode(it: &Query<'_>) -> Result<Request, Error> {
    Ok(Request::Mode { subject: it.subject(), default_to_global: it.is("defaultToGlobal") })
}

fn set_mode(it: &Query<'_>) -> Result<Request, Error> {
    Ok(Request::SetMode { subject: it.subject(), mode: String::new(), force: it.is("force") })
}

fn delete_mode(it: &Query<'_>) -> Result<Request, Error> {
    Ok(Request::DeleteMode { subject: it.subject() })
}
