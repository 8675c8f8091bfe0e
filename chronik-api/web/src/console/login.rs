//! Logins and logouts. A password opens a session, which all nodes know. A certificate needs none.

use super::Console;
use crate::http::body::SMALL_BYTES;
use crate::http::router::{Request, Takes};
use crate::http::{Answer, Error, json, refuse};
use chronik_cluster::sasl::exchange::AuthenticationError;
use chronik_kafka::authentication::sessions::{self, SessionError};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use hyper::StatusCode;
use hyper::header::{HeaderValue, SET_COOKIE};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

/// Visitors without a login take nothing from the budget for bodies.
pub(super) const BODY: Takes = Takes { bytes_max: SMALL_BYTES, ..Takes::JSON };

#[derive(Deserialize)]
struct Login {
    user: String,
    password: String,
}

/// Tells the page how people can log in.
pub(super) async fn ways(console: Arc<Console>, _: Request) -> Answer {
    let config = &console.broker.config.console;
    let ways = json!({
        "url": console.origin.as_str(),
        "passwords": console.logins.is_some(),
        "certificates": config.certificate_logins,
        "sso": config.sso.is_on(),
    });
    json(StatusCode::OK, ways)
}

pub(super) async fn log_in(console: Arc<Console>, request: Request) -> Answer {
    let Some(logins) = &console.logins else {
        let why =
            format!("This console takes no passwords, since the listener {:?} takes none.", console.kafka_listener);
        return refuse(StatusCode::FORBIDDEN, why);
    };
    // The parser's message may contain the password.
    let login = serde_json::from_slice::<Login>(&request.body).ok();
    let Some(Login { user, password }) = login.filter(|it| !it.user.is_empty() && !it.password.is_empty()) else {
        return refuse(StatusCode::BAD_REQUEST, "A login needs a user and a password.");
    };
    let session = sessions::log_in(&console.broker, logins, request.visitor.peer, &user, &password).await?;
    with_cookie(console.cookie.set(&session))
}

/// If the session cannot be ended, the browser keeps its cookie, so that the person can try again.
pub(super) async fn log_out(console: Arc<Console>, request: Request) -> Answer {
    if let Some(cookie) = console.cookie.value(&request.headers) {
        sessions::end(&console.broker, &console.listener, request.visitor.peer, cookie).await?;
    }
    with_cookie(console.cookie.remove())
}

fn with_cookie(cookie: HeaderValue) -> Answer {
    let mut response = json(StatusCode::OK, json!({}))?;
    response.headers_mut().insert(SET_COOKIE, cookie);
    Ok(response)
}

/// Who sends this request: the person of its session, or else the user of its certificate.
pub(super) async fn identify(console: &Console, request: &Request) -> Result<Identity, Error> {
    sessions::check_controller(&console.broker)?;
    if let Some(cookie) = console.cookie.value(&request.headers)
        && let Some(identity) = sessions::find(&console.broker, cookie).await?
    {
        return Ok(identity);
    }
    let of_connection = &request.visitor.identity;
    if console.broker.config.console.certificate_logins && of_connection.method == AuthenticationMethod::Certificate {
        return Ok(of_connection.clone());
    }
    refuse(StatusCode::UNAUTHORIZED, "You were not logged in, so nothing was done. Log in, and try again.")
}

impl From<SessionError> for Error {
    fn from(error: SessionError) -> Self {
        match error {
            // The password may be right.
            SessionError::Login(AuthenticationError::Unchecked(why)) => {
                Self(StatusCode::TOO_MANY_REQUESTS, format!("Try again: {why}."))
            }
            SessionError::Login(why) => Self(StatusCode::UNAUTHORIZED, why.for_client()),
            why => Self(StatusCode::SERVICE_UNAVAILABLE, why.to_string()),
        }
    }
}
