//! Access control for the data of the page.
//!
//! By default, the admin endpoint has no authentication, so requests of other web sites are refused. Records need more, see
//! [`Guard::check_records`].

use super::key::{HEADER, PageKey};
use crate::http::origin::Origins;
pub use crate::http::router::Visitor;
use crate::http::{Error, refuse};
use chronik_config::{AdminRecords, ClientAuth, Config};
use chronik_runtime::identity::AuthenticationMethod;
use hyper::{HeaderMap, StatusCode};
use std::sync::OnceLock;

/// Headers that proxies add. With one of them, the address of the client is unknown. Names that begin with
/// `x-forwarded-` count as well.
const PROXY_HEADERS: [&str; 3] = ["forwarded", "via", "x-real-ip"];

impl Visitor {
    pub(crate) fn is_on_same_machine(&self, headers: &HeaderMap) -> bool {
        let mut names = headers.keys().map(|name| name.as_str());
        let is_proxied = names.any(|name| PROXY_HEADERS.contains(&name) || name.starts_with("x-forwarded-"));
        let client = self.peer.ip().to_canonical();
        !is_proxied && (client.is_loopback() || Some(client) == self.own.map(|address| address.to_canonical()))
    }
}

/// Checks the requests for data.
#[derive(Debug)]
pub struct Guard {
    pub origins: Origins,
    records: AdminRecords,
    /// Clients have only the rights that ACLs give them.
    has_authorization: bool,
    /// A Kafka listener asks for a login.
    has_logins: bool,
    /// Every client has proved who it is.
    is_restricted: bool,
    /// Set when the broker has started.
    key: OnceLock<PageKey>,
}

impl Guard {
    pub fn new(config: &Config) -> Self {
        let mut names = vec![config.admin.listen.host.clone(), chronik_config::host_name()];
        names.extend(config.admin.hosts.0.iter().map(|host| host.trim_end_matches('.').to_owned()));
        for listener in config.listeners() {
            names.push(listener.listen.host);
            names.extend(listener.advertise.map(|advertised| advertised.host));
        }
        let own = config.cluster.voters.0.iter().filter(|voter| voter.node == config.node.id);
        names.extend(own.map(|voter| voter.address.host.clone()));
        names.extend(
            [&config.raft.advertise, &config.replication.advertise].into_iter().flatten().map(|at| at.host.clone()),
        );
        Self {
            origins: Origins::new(names, true),
            records: config.admin.records,
            has_authorization: config.authorization.enabled,
            has_logins: config.listeners().iter().any(|it| it.sasl.is_on() || it.tls.client_auth != ClientAuth::None),
            is_restricted: config.admin.token_file.is_some() || config.admin.tls.client_auth != ClientAuth::None,
            key: OnceLock::new(),
        }
    }

    /// Opens the key, if browsers need one. Returns it as the part of the link behind the path.
    pub(super) fn open_key(&self, open: impl FnOnce() -> PageKey) -> Option<String> {
        let needs_key = (self.records == AdminRecords::Local || self.has_authorization) && !self.is_restricted;
        needs_key.then(|| self.key.get_or_init(open).fragment())
    }

    /// Checks that the client may see the records of a topic. The error is a message for users.
    ///
    /// - With authorization, it needs the token or the key, or a certificate whose user `may_read` the topic.
    /// - With `admin.records = "local"`, it must be on this machine, and prove it with the key if it has proved nothing else.
    pub fn check_records(
        &self,
        headers: &HeaderMap,
        visitor: &Visitor,
        may_read: impl FnOnce() -> bool,
    ) -> Result<(), String> {
        if self.records == AdminRecords::Off {
            return Err("Records are not shown, because admin.records = \"off\". `chronik consume` prints them.".into());
        }
        let method = visitor.identity.method;
        if self.has_authorization && method != AuthenticationMethod::Token {
            if method != AuthenticationMethod::Certificate {
                return Err("Clients of this broker need rights, so records are shown only to those who open this page by the link that \
                            the broker printed, with the token of the admin endpoint (admin.token_file), or with a certificate \
                            whose user may read the topic \
                            (admin.tls.client_auth)."
                    .into());
            }
            if !may_read() {
                return Err(format!(
                    "{} has no right to read this topic. `chronik acl add --consumer` gives it.",
                    visitor.identity.principal
                ));
            }
        }
        if self.records == AdminRecords::All {
            return Ok(());
        }
        if !visitor.is_on_same_machine(headers) {
            return Err("Records are shown on the broker's own machine only. Open the page there, for example through \
                        `ssh -L 9644:127.0.0.1:9644 HOST`, or set admin.records = \"all\" if everyone who may use this page may read \
                        all records."
                .into());
        }
        self.check_key(headers, "see records")
    }

    /// Checks that the client may ask the schema registry. Where its clients need no login, everyone may, as for the names of
    /// topics. Otherwise the client has proved who it is, or may see records.
    pub fn check_schemas(&self, headers: &HeaderMap, visitor: &Visitor) -> Result<(), Error> {
        let has_proved =
            matches!(visitor.identity.method, AuthenticationMethod::Token | AuthenticationMethod::Certificate);
        if has_proved
            || !(self.has_authorization || self.has_logins)
            || self.check_records(headers, visitor, || false).is_ok()
        {
            return Ok(());
        }
        let why = "Clients of this broker log in or need rights, so schemas are shown only to those who may see records here, or \
                   who open this page with the token of the admin endpoint (admin.token_file) or with a certificate \
                   (admin.tls.client_auth). `chronik schema list` prints them.";
        refuse(StatusCode::FORBIDDEN, why)
    }

    /// Checks that the client may see who is connected. The rule is that for schemas. With authorization, the user of a
    /// certificate also needs a right, which `may_describe` checks.
    pub(crate) fn check_clients(
        &self,
        headers: &HeaderMap,
        visitor: &Visitor,
        may_describe: impl FnOnce() -> bool,
    ) -> Result<(), String> {
        if self.check_schemas(headers, visitor).is_err() {
            return Err("Clients of this broker log in or need rights, so their connections are shown only to those who may see \
                        records here, or who open this page with the token of the admin endpoint (admin.token_file) or with a \
                        certificate (admin.tls.client_auth). `chronik client list` prints them."
                .into());
        }
        if self.has_authorization && visitor.identity.method == AuthenticationMethod::Certificate && !may_describe() {
            let principal = &visitor.identity.principal;
            return Err(format!("{principal} lacks the right Describe on the cluster. `chronik acl add` gives it."));
        }
        Ok(())
    }

    /// Checks that the client may change topics and groups.
    pub(crate) fn check_changes(&self, headers: &HeaderMap, visitor: &Visitor) -> Result<(), Error> {
        self.origins.check(headers)?;
        let checked = match visitor.is_on_same_machine(headers) {
            false => Err("Changes are possible on the broker's own machine only, and not through a proxy.".into()),
            true if self.records == AdminRecords::Local => self.check_key(headers, "change anything"),
            true => Ok(()),
        };
        checked.or_else(|why| refuse(StatusCode::FORBIDDEN, why))
    }

    /// Whether the request has the key: in the page's header, or like a token.
    pub fn has_key(&self, headers: &HeaderMap) -> bool {
        let token = crate::http::token::token_of(headers);
        let mut sent =
            headers.get(HEADER).map(|it| it.as_bytes()).into_iter().chain(token.as_ref().map(String::as_bytes));
        self.key.get().is_some_and(|key| sent.any(|sent| key.matches(sent)))
    }

    /// The answer to a client that needs the key because of authorization.
    pub(crate) fn ask_for_key(&self) -> String {
        let hint = match self.key.get().and_then(|key| key.file.as_ref()) {
            Some(file) => format!("It is in {} on the broker's machine", file.display()),
            None => "It is in the link that the broker prints at its start, and in page.key of a data directory".into(),
        };
        format!(
            "This broker has authorization, so its admin endpoint needs a key. {hint}. Open the link that the broker printed, send \
             \"Authorization: Bearer KEY\", or enter the key as the password of any user."
        )
    }

    /// A client that has proved nothing else needs the key.
    fn check_key(&self, headers: &HeaderMap, purpose: &str) -> Result<(), String> {
        if self.is_restricted || self.has_key(headers) {
            return Ok(());
        }
        let again = match self.key.get().and_then(|key| key.file.as_ref()) {
            Some(file) => format!(" The key behind `#key=` is also in {} on the broker's machine.", file.display()),
            None => String::new(),
        };
        Err(format!("To {purpose}, open this page by the link that the broker printed when it started.{again}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_runtime::identity::Identity;
    use hyper::header::{HeaderName, HeaderValue};

    fn headers(lines: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        lines.iter().map(pair).collect()
    }

    fn guard(records: AdminRecords) -> Guard {
        let mut config = Config::default();
        config.admin.records = records;
        config.kafka.advertise = Some("Broker-1.example.com:9092".parse().expect("an address"));
        config.admin.hosts.0.push("Proxy.example.com.".into());
        Guard::new(&config)
    }

    #[test]
    fn only_names_of_this_machine_are_accepted() {
        let guard = guard(AdminRecords::Local);
        let accepted =
            ["localhost:9644", "LOCALHOST", "127.0.0.1:9644", "10.1.2.3", "[::1]:9644", "broker-1.example.com:9644"];
        for host in accepted.into_iter().chain(["proxy.example.com"]) {
            assert_eq!(guard.origins.check(&headers(&[("host", host)])), Ok(()), "{host}");
        }
        for host in ["evil.example:9644", "localhost.evil.example", "127.0.0.1.evil.example", "", "[evil.example]", "?"]
        {
            assert!(guard.origins.check(&headers(&[("host", host)])).is_err(), "{host}");
        }
        assert!(guard.origins.check(&headers(&[])).is_err());
    }

    #[test]
    fn other_web_sites_are_refused() {
        let guard = guard(AdminRecords::All);
        let with = |name, value| guard.origins.check(&headers(&[("host", "localhost:9644"), (name, value)]));
        for site in ["same-origin", "none"] {
            assert_eq!(with("sec-fetch-site", site), Ok(()));
        }
        for site in ["cross-site", "same-site", "new-word"] {
            assert!(with("sec-fetch-site", site).is_err(), "{site}");
        }
        assert_eq!(with("origin", "http://localhost:9644"), Ok(()));
        for origin in ["http://evil.example", "http://localhost:8000", "null"] {
            assert!(with("origin", origin).is_err(), "{origin}");
        }
    }

    fn visitor(client: &str, own: &str, method: AuthenticationMethod) -> Visitor {
        let peer = std::net::SocketAddr::new(client.parse().expect("an address"), 4711);
        Visitor { peer, own: own.parse().ok(), identity: Identity { method, ..Identity::anonymous() } }
    }

    #[test]
    fn records_are_shown_to_direct_clients_on_the_same_machine_with_the_key() {
        use AuthenticationMethod::None as Anonymous;
        let here = visitor("127.0.0.1", "127.0.0.1", Anonymous);
        let elsewhere = visitor("10.0.0.6", "10.0.0.5", Anonymous);
        let local = guard(AdminRecords::Local);
        let link = local.open_key(|| PageKey::open(None)).expect("there is a key");
        let with_key = |more: &[(&'static str, &'static str)]| {
            let mut headers = headers(&[&[("host", "127.0.0.1:9644")][..], more].concat());
            let key = link.strip_prefix("#key=").expect("the link contains it");
            headers.insert(HEADER, HeaderValue::from_str(key).expect("digits"));
            headers
        };
        let check = |headers: &HeaderMap, visitor: &Visitor| local.check_records(headers, visitor, || false);
        for (client, own) in
            [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::ffff:127.0.0.1", "::"), ("10.0.0.5", "10.0.0.5")]
        {
            assert_eq!(check(&with_key(&[]), &visitor(client, own, Anonymous)), Ok(()), "{client}");
        }
        assert!(check(&with_key(&[]), &elsewhere).is_err());
        for header in ["forwarded", "x-forwarded-for", "x-forwarded-host", "via", "x-real-ip"] {
            assert!(check(&with_key(&[(header, "")]), &here).is_err(), "{header}");
        }
        // What a proxy sends by default cannot be told from a browser on this machine.
        let direct = headers(&[("host", "127.0.0.1:9644")]);
        assert!(check(&direct, &here).expect_err("it has no key").contains("link"));
        let wrong = headers(&[("host", "127.0.0.1:9644"), (HEADER, "0123456789abcdef0123456789abcdef")]);
        assert!(check(&wrong, &here).is_err());

        let all = guard(AdminRecords::All);
        assert_eq!(all.open_key(|| panic!("it needs no key")), None);
        assert_eq!(all.check_records(&direct, &elsewhere, || false), Ok(()));
        assert!(guard(AdminRecords::Off).check_records(&with_key(&[]), &here, || true).is_err());
    }

    #[test]
    fn schemas_need_a_proof_where_clients_log_in() {
        use AuthenticationMethod::{Certificate, None as Anonymous, Token};
        let direct = headers(&[("host", "localhost")]);
        let shows =
            |guard: &Guard, method| guard.check_schemas(&direct, &visitor("10.0.0.6", "10.0.0.5", method)).is_ok();
        assert!(shows(&guard(AdminRecords::Off), Anonymous));
        for (has_logins, has_authorization, records, to_anyone) in [
            (true, false, AdminRecords::Local, false),
            (true, false, AdminRecords::All, true),
            (false, true, AdminRecords::All, false),
        ] {
            let guard = Guard { has_logins, has_authorization, ..guard(records) };
            assert_eq!([Anonymous, Certificate, Token].map(|method| shows(&guard, method)), [to_anyone, true, true]);
        }
    }

    #[test]
    fn with_authorization_connections_need_the_token_or_the_right_to_describe_the_cluster() {
        use AuthenticationMethod::{Certificate, None as Anonymous, Token};
        let direct = headers(&[("host", "localhost")]);
        for (has_authorization, may_describe, expected) in
            [(false, false, [true, true, true]), (true, false, [false, false, true]), (true, true, [false, true, true])]
        {
            let guard = Guard { has_authorization, ..guard(AdminRecords::All) };
            let shows = |method| {
                guard.check_clients(&direct, &visitor("10.0.0.6", "10.0.0.5", method), || may_describe).is_ok()
            };
            assert_eq!([Anonymous, Certificate, Token].map(shows), expected);
        }
    }

    #[test]
    fn with_authorization_records_need_the_token_or_the_right_to_read_the_topic() {
        use AuthenticationMethod::{Certificate, None as Anonymous, Token};
        let direct = headers(&[("host", "localhost")]);
        for records in [AdminRecords::All, AdminRecords::Local, AdminRecords::Off] {
            let mut config = Config::default();
            (config.admin.records, config.authorization.enabled) = (records, true);
            config.admin.token_file = Some("token".into());
            let guard = Guard::new(&config);
            for (method, may_read, expected) in
                [(Anonymous, true, false), (Certificate, false, false), (Certificate, true, true), (Token, false, true)]
            {
                let here = visitor("127.0.0.1", "127.0.0.1", method);
                let is_shown = guard.check_records(&direct, &here, || may_read).is_ok();
                assert_eq!(is_shown, expected && records != AdminRecords::Off, "{records} {method} {may_read}");
            }
        }
    }
}
