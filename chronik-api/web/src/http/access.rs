//! Who a client of the registry or of the API for records is. It logs in like those of a Kafka listener. Web pages are refused.

use super::listener::Names;
use super::origin::Origins;
use super::router::{BASIC, BEARER, Request};
use super::{Error, refuse};
use chronik_cluster::sasl::exchange::AuthenticationError;
use chronik_config::{Config, Listener, SaslMechanism, host_name};
use chronik_kafka::authentication::http::HttpLogins;
use chronik_kafka::broker::Broker;
use chronik_runtime::identity::Identity;
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue, ORIGIN};

/// Nobody can register names below these in the public DNS. Containers and pods have them.
const PRIVATE_DOMAINS: [&str; 4] = ["localhost", "local", "internal", "svc"];

pub struct Access {
    port: Names,
    /// The names by which clients may reach the listener. `None` with TLS or a login: a site that lets its name resolve to the
    /// broker has neither its certificate nor a password.
    names: Option<Origins>,
    /// `None` if clients need no login, or only a certificate.
    logins: Option<HttpLogins>,
    pub challenges: Vec<&'static str>,
}

impl Access {
    /// `hosts` are further names of this machine.
    pub fn new(port: Names, hosts: &[String], config: &Config, listener: &Listener) -> Self {
        let mut names = vec![listener.listen.host.clone(), host_name()];
        names.extend(hosts.iter().map(|host| host.trim_end_matches('.').to_owned()));
        for kafka in config.listeners() {
            names.push(kafka.listen.host);
            names.extend(kafka.advertise.map(|advertised| advertised.host));
        }
        let names = listener.is_plain().then(|| Origins::new(names, false));
        let taken = [
            listener.sasl.has_passwords().then_some(BASIC),
            listener.sasl.has(SaslMechanism::OAuthBearer).then_some(BEARER),
        ];
        Self {
            port,
            names,
            logins: HttpLogins::new(port.section, listener),
            challenges: taken.into_iter().flatten().collect(),
        }
    }

    pub async fn admit(&self, broker: &Broker, request: &Request) -> Result<Identity, Error> {
        self.check_site(&request.headers)?;
        let Some(logins) = &self.logins else { return Ok(request.visitor.identity.clone()) };
        let proof = request.headers.get(AUTHORIZATION).map_or(&[][..], HeaderValue::as_bytes);
        if let Some(identity) = request.last_login.identity(broker, proof) {
            return Ok(identity);
        }
        logins.log_in(broker, &request.last_login, request.visitor.peer, proof).await.map_err(|why| match why {
            // Clients try again after this status, and the password may be right.
            AuthenticationError::Unchecked(why) => Error(StatusCode::TOO_MANY_REQUESTS, format!("Try again: {why}.")),
            why => Error(StatusCode::UNAUTHORIZED, why.for_client()),
        })
    }

    fn check_site(&self, headers: &HeaderMap) -> Result<(), Error> {
        // A sender of CloudEvents names its host there. The origin of a web page has a scheme, or is null.
        let is_host =
            |origin: &HeaderValue| origin != "null" && !origin.is_empty() && !origin.as_bytes().contains(&b':');
        if !headers.get_all(ORIGIN).iter().all(is_host)
            || headers.get("sec-fetch-site").is_some_and(|site| site != "none")
        {
            let why = format!("Web pages may not use {}. Send the request from a program.", self.port.title);
            return refuse(StatusCode::FORBIDDEN, why);
        }
        // Browsers always send the header, and some health checks do not.
        let (Some(names), Some(host)) = (&self.names, headers.get(HOST)) else { return Ok(()) };
        let host = host.to_str().unwrap_or("?.?");
        if names.is_own_host(host) || is_private(host) {
            return Ok(());
        }
        let why = format!(
            "\"{host:.200}\" is not known to be this broker. Add the name to {}.hosts, or use an IP address or the name \
             that the broker advertises.",
            self.port.section
        );
        refuse(StatusCode::FORBIDDEN, why)
    }
}

/// Whether no public web site can have this host: its name has no dot, or is in a private domain.
fn is_private(host: &str) -> bool {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name).trim_end_matches('.');
    name.rsplit_once('.').is_none_or(|(_, last)| PRIVATE_DOMAINS.iter().any(|known| known.eq_ignore_ascii_case(last)))
}
