//! The data that a person can ask the console for. The admin endpoint has its own list of routes, with its own rules.
//!
//! No answer that depends on the person is cached: ACLs can change at any time, and depend on the address.

use super::audited_reads::Read;
use super::schemas::Registry;
use super::view_filter::ViewFilter;
use super::{DATA, Page, Person, clients};
use crate::http::{Answer, Error, refuse};
use chronik_core::security::{Operation, Resource};
use hyper::{StatusCode, Uri};
use serde::Deserialize;
use serde::de::value::StrDeserializer;
use std::collections::BTreeMap;

/// The paths below `/page/`.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Route {
    State,
    Topic,
    Group,
    Clients,
    Records,
    Download,
    Subjects,
    Subject,
    Acls,
    Users,
    Quotas,
}

impl Route {
    /// The error names all routes.
    fn of(uri: &Uri) -> Result<Self, Error> {
        let name = uri.path().strip_prefix(DATA).unwrap_or_default();
        Self::deserialize(StrDeserializer::<serde::de::value::Error>::new(name)).or_else(|why| {
            let why = format!("There is no such data: {why}. Reload the page: the broker may be another version.");
            refuse(StatusCode::NOT_FOUND, why)
        })
    }
}

impl Page {
    /// Answers a GET request below `/page/`. The console has checked its origin and its login.
    pub(crate) async fn answer_person(&self, uri: &Uri, person: &Person) -> Answer {
        let route = Route::of(uri)?;
        let query = uri.query().unwrap_or_default();
        // If a parameter occurs twice, the last value applies.
        let asked: BTreeMap<_, _> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let name = asked.get("name").map(String::as_str).unwrap_or_default();
        let Some(broker) = self.sampler.observed.broker() else {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, "The broker is not ready yet. Try again in a moment.");
        };
        // The other routes have their own limits, or wait for no shared thread.
        let _permit = match route {
            Route::State | Route::Topic | Route::Group | Route::Clients => {
                Some(self.limiter.of_person(&person.identity.principal).await?)
            }
            _ => None,
        };
        let view_filter = || ViewFilter::of_person(broker, person);
        let registry = Registry::of_person(broker, person);
        match route {
            Route::State => self.state(view_filter()).await,
            Route::Topic => self.topic(view_filter(), name).await.map_err(or_hidden),
            Route::Group => self.group(view_filter(), name).await.map_err(or_hidden),
            Route::Clients => {
                person.require(broker, Operation::Describe, Resource::Cluster)?;
                // Everyone with this right gets the same list.
                self.cache.get(&format!("clients {name}"), clients::list(broker, name)).await
            }
            Route::Records => self.read_as(broker, person, Read::Search, name, query).await,
            Route::Download => self.read_as(broker, person, Read::Download, name, query).await,
            Route::Subjects => registry.subjects().await,
            Route::Subject => registry.subject(name, &asked).await,
            Route::Acls => self.acls(broker, person, name).await,
            Route::Users => self.users(broker, person, name).await,
            Route::Quotas => self.quotas(broker, person, name).await,
        }
    }
}

/// Adds the other possible cause to the refusal of a name.
fn or_hidden(Error(status, why): Error) -> Error {
    match status {
        StatusCode::NOT_FOUND => {
            Error(status, format!("{why} You see only names for which you have the right Describe."))
        }
        _ => Error(status, why),
    }
}
