//! The listener `console.listen`: the web page for people who log in.
//!
//! **It has no rights of its own.** It finds out who sends a request, and [`crate::page`] answers with that person's rights.
//! It never admits anonymous visitors, the admin endpoint's token, or the page's key. Any node answers any request.
//!
//! `origin` refuses other web sites. `login` has the routes that begin and end a session, and `cookie` names the session.
//! `sso` has the routes of single sign-on, and `sso_provider` its requests to the provider.

mod cookie;
mod login;
mod origin;
mod sso;
mod sso_claims;
pub mod sso_provider;

use crate::http::listener::Names;
use crate::http::router::{Request, Route, Router, Service, Takes};
use crate::http::{Answer, Error, Response, refuse};
use crate::page::{DATA, Page, PageBody, Person};
use chronik_config::Listener;
use chronik_kafka::authentication::http::HttpLogins;
use chronik_kafka::broker::Broker;
use chronik_kafka::context::ListenerContext;
use chronik_runtime::audit::CONSOLE_LISTENER;
use chronik_runtime::identity::Identity;
use chronik_runtime::memory_budget::MemoryBudget;
use cookie::Cookie;
use hyper::{HeaderMap, Method, StatusCode};
use origin::Origin;
use std::sync::Arc;

pub const NAMES: Names = Names { section: CONSOLE_LISTENER, title: "the console", task: "console" };

/// The header in which the document names its release.
const RELEASE_HEADER: &str = "x-chronik-release";
/// For the bodies of all changes in progress: twenty of the largest.
const MEMORY_BYTES: usize = 64 << 20;

/// Who may call a route.
#[derive(Clone, Copy)]
pub enum Callers {
    /// Everyone, also by a link on another site. Such a route shows no data of the cluster.
    Everyone,
    /// The console's own page, also without a login.
    OwnPage,
    /// The console's own page, with a login.
    Persons,
}

/// What the routes share.
pub struct Console {
    broker: Arc<Broker>,
    page: Arc<Page>,
    origin: Origin,
    cookie: Cookie,
    /// `None` if the Kafka listener takes no passwords.
    logins: Option<HttpLogins>,
    /// `None` without single sign-on.
    sso: Option<sso_provider::Provider>,
    /// The console, as the authorizer and the audit log see it.
    listener: Arc<ListenerContext>,
    /// The name of the Kafka listener whose logins apply.
    kafka_listener: String,
    memory: MemoryBudget,
}

pub fn router(broker: Arc<Broker>, listener: &Listener, page: Arc<Page>) -> Router<Console> {
    const GET: &[&str] = &["GET", "HEAD"];
    const POST: &[&str] = &["POST"];
    let routes = vec![
        Route::new(GET, "/", Callers::Everyone, async |_, _| Ok(Page::document())),
        Route::new(GET, "/page/login", Callers::OwnPage, login::ways),
        Route::new(POST, "/page/login", Callers::OwnPage, login::log_in).takes(login::BODY),
        Route::new(POST, "/page/logout", Callers::OwnPage, login::log_out).takes(login::BODY),
        Route::new(&["GET"], sso::START, Callers::Everyone, sso::begin),
        Route::new(&["GET"], sso::CALLBACK, Callers::Everyone, sso::finish),
        Route::new(POST, "/page/change", Callers::Persons, change).takes(Takes::JSON),
        Route::new(GET, "/page/*", Callers::Persons, view),
    ];
    let service = Console {
        page,
        origin: Origin::new(&broker.config.console),
        cookie: Cookie::new(broker.metadata.image().cluster_id()),
        logins: HttpLogins::new(NAMES.section, listener),
        sso: sso_provider::Provider::new(&broker.config.console.sso),
        listener: Arc::new(ListenerContext {
            config: Listener { name: NAMES.section.into(), ..listener.clone() },
            advertised_host: String::new(),
            advertised_port: 0,
        }),
        kafka_listener: listener.name.clone(),
        memory: MemoryBudget::new(MEMORY_BYTES),
        broker,
    };
    Router { service: Arc::new(service), routes }
}

async fn view(console: Arc<Console>, request: Request) -> Answer<PageBody> {
    console.page.answer_person(&request.uri, &console.person(&request)).await.map(Page::for_sending)
}

async fn change(console: Arc<Console>, request: Request) -> Answer {
    check_release(&request.headers)?;
    console.page.change_as(&console.person(&request), &request.body).await
}

/// During an upgrade, a load balancer passes requests to nodes of two releases, for which a change may mean different things.
fn check_release(headers: &HeaderMap) -> Result<(), Error> {
    const OWN: &str = env!("CARGO_PKG_VERSION");
    let of_document = headers.get(RELEASE_HEADER).and_then(|release| release.to_str().ok()).unwrap_or("none");
    if of_document == OWN {
        return Ok(());
    }
    let why = format!(
        "Nothing was changed: this page is of release {of_document:.20}, and the node runs {OWN}. Reload the page."
    );
    refuse(StatusCode::CONFLICT, why)
}

impl Console {
    /// The sender of a request that was admitted for [`Callers::Persons`].
    fn person(&self, request: &Request) -> Person {
        Person {
            identity: Arc::new(request.visitor.identity.clone()),
            peer: request.visitor.peer,
            listener: self.listener.clone(),
            kafka_listener: self.kafka_listener.clone(),
            may_change: self.broker.config.console.changes,
        }
    }
}

impl Service for Console {
    type Callers = Callers;

    /// The page has its own form.
    fn challenges(&self, _: Callers) -> &[&'static str] {
        &[]
    }

    async fn admit(&self, callers: Callers, request: &Request) -> Result<Identity, Error> {
        if *self.broker.turns_away.borrow() {
            let why = "This node gets no new metadata, so its logins and rights may be old. Use another node, or \
                       try again soon. `chronik cluster status --admin HOST:PORT` names the cause.";
            return refuse(StatusCode::SERVICE_UNAVAILABLE, why);
        }
        if !matches!(callers, Callers::Everyone) {
            self.origin.check(&request.headers, request.method == Method::POST)?;
        }
        match callers {
            Callers::Everyone | Callers::OwnPage => Ok(Identity::anonymous()),
            Callers::Persons => login::identify(self, request).await,
        }
    }

    fn error(path: &str, error: Error) -> Response {
        if path.starts_with(DATA) { error.into_json() } else { error.into_text() }
    }

    fn memory(&self, _: Callers) -> Option<&MemoryBudget> {
        Some(&self.memory)
    }

    fn connections_of_address_max(&self) -> usize {
        self.broker.config.console.connections.div_ceil(2) as usize
    }
}
