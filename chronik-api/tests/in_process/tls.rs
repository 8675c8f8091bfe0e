//! Tests of TLS for clients, with a broker in this process.

mod handshake;
mod kinds;
mod listed;
mod records;
mod registry;

use crate::broker::{NAMED_FETCH, NAMED_PRODUCE, Running, batch, produce_to, start, until};
use chronik_admin::tls::{self as client, TlsClient};
use chronik_api::config::{
    AdminRecords, ClientAuth, Config, HostCertificate, Millis, PrincipalRules, Principals, ServerTls, TlsVersion,
};
use chronik_core::security::Principal;
use chronik_kit::authority::{Authority, Files};
use chronik_kit::http;
use chronik_link::tls::files::{Authorities, KeyPair};
use chronik_node::tls::credentials::ServerCredentials;
use chronik_proto_kafka::api::{api_versions, create_topics, fetch};
use chronik_proto_kafka::{Request, decode_response, encode_request};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// The files of a broker with the host names `localhost` and `broker.example`, and of its clients.
struct Home {
    directory: TempDir,
    authority: Authority,
    ca: PathBuf,
}

impl Home {
    fn new() -> Self {
        let (directory, authority) = (tempfile::tempdir().expect("a directory"), Authority::new());
        let ca = authority.write(&directory.path().join("ca.pem"));
        Self { directory, authority, ca }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn issue(&self, name: &str, hosts: &[&str]) -> Files {
        self.authority.issue(self.path(), name, hosts)
    }

    async fn start(&self, adjust: impl FnOnce(&mut Config)) -> Running {
        let Files { cert, key } = self.issue("broker", &["localhost", "broker.example"]);
        start(|config| {
            (config.kafka.tls.cert, config.kafka.tls.key) = (Some(cert), Some(key));
            config.audit.file = Some(self.path().join("audit.log"));
            adjust(config);
        })
        .await
    }

    /// The events of the audit log, when it has this many.
    async fn audited(&self, count: usize) -> Vec<Value> {
        loop {
            let text = std::fs::read_to_string(self.path().join("audit.log")).expect("the broker has created it");
            let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
            if lines.len() >= count {
                return lines;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Sends requests in a thread, since this client blocks.
    async fn ask<T: Send + 'static>(
        &self,
        address: SocketAddr,
        host: &'static str,
        identity: Option<&Files>,
        ask: impl FnOnce(&mut TlsClient) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let identity = identity.map(|Files { cert, key }| (cert.as_path(), key.as_path()));
        let config = client::config(Some(&self.ca), identity).expect("valid files");
        let asked = tokio::task::spawn_blocking(move || {
            let mut stream = client::connect(TcpStream::connect(address)?, host, config)?;
            ask(&mut stream)
        });
        asked.await.expect("no panic")
    }
}

fn ask<R: Request>(stream: &mut impl ReadWrite, version: i16, request: &R) -> io::Result<R::Response> {
    stream.write_all(&encode_request(request, version, 7, Some("test")).concat())?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; i32::from_be_bytes(length) as usize];
    stream.read_exact(&mut answer)?;
    Ok(decode_response::<R>(answer.into(), version).expect("a response").1)
}

trait ReadWrite: Read + Write {}
impl<S: Read + Write> ReadWrite for S {}

fn versions(stream: &mut TlsClient) -> io::Result<i16> {
    Ok(ask(stream, 0, &api_versions::ApiVersionsRequest::default())?.error_code)
}

/// The common name of the certificate that the broker presents.
fn presented(stream: &mut TlsClient) -> io::Result<String> {
    let certificates = stream.conn.peer_certificates().expect("there is one");
    Ok(chronik_node::tls::distinguished_name::of(&certificates[0]).expect("a name"))
}

#[tokio::test(flavor = "multi_thread")]
async fn large_requests_and_responses_arrive_whole() {
    let home = Home::new();
    let broker = home.start(|_| {}).await;
    let value = "0123456789abcdef".repeat(1 << 15);
    let records = crate::broker::sealed(batch(&[&value, "end"]));
    let read = home.ask(broker.address, "localhost", None, move |stream| {
        let (name, num_partitions, replication_factor) = ("t".into(), 1, 1);
        let topic = create_topics::CreatableTopic { name, num_partitions, replication_factor, ..Default::default() };
        ask(stream, 5, &create_topics::CreateTopicsRequest { topics: vec![topic], ..Default::default() })?;
        let stored = ask(stream, NAMED_PRODUCE, &produce_to("t", 1, records))?;
        assert_eq!(stored.responses[0].partition_responses[0].error_code, 0);
        ask(stream, NAMED_FETCH, &crate::broker::fetch_from("t", 0, 10_000))
    });
    let fetched: fetch::FetchResponse = read.await.expect("served");
    let records = fetched.responses[0].partitions[0].records.clone().expect("records");
    let bytes = records.to_bytes();
    assert!(bytes.windows(value.len()).any(|part| part == value.as_bytes()), "{} bytes", bytes.len());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_identifies_its_client() {
    let home = Home::new();
    let ca = home.ca.clone();
    let broker = home.start(|config| {
        let tls = &mut config.kafka.tls;
        (tls.client_auth, tls.ca) = (ClientAuth::Requested, Some(ca));
        tls.principal_mapping_rules = PrincipalRules::new("RULE:^CN=(a.*),O=Test$/$1/U").expect("valid");
    });
    let broker = broker.await;
    let stranger = Authority::new().issue(home.path(), "alien", &[]);
    let expired = home.authority.issue_until(home.path(), "ancient", &[], 2002);
    assert_eq!(home.ask(broker.address, "localhost", None, versions).await.expect("served"), 0);
    assert_eq!(
        home.ask(broker.address, "localhost", Some(&home.issue("alice", &[])), versions).await.expect("served"),
        0
    );
    home.audited(1).await;
    for (events, refused) in (2..).zip([stranger, expired, home.issue("bob", &[])]) {
        assert!(home.ask(broker.address, "localhost", Some(&refused), versions).await.is_err(), "{refused:?}");
        // The client may know that it was refused before the broker has recorded it.
        home.audited(events).await;
    }
    let events = home.audited(4).await;
    let shown = |event: &Value| {
        let text = |key: &str| event[key].as_str().unwrap_or_default().to_owned();
        let cause = text("reason").split(':').next().unwrap_or_default().to_owned();
        [text("outcome"), text("principal"), text("authentication"), cause]
    };
    let shown: Vec<_> = events.iter().map(shown).collect();
    let refused = |principal: &str, reason: &str| ["denied", principal, "certificate", reason].map(str::to_owned);
    assert_eq!(
        shown,
        [
            ["allowed", "User:ALICE", "certificate", ""].map(str::to_owned),
            refused("User:ANONYMOUS", "its certificate is not signed by an authority in tls.ca"),
            refused("User:ANONYMOUS", "its certificate has expired"),
            refused("User:CN=bob,O=Test", "none of tls.principal_mapping_rules matches its name \"CN=bob,O=Test\""),
        ]
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_without_a_certificate_are_refused_if_it_is_required() {
    let home = Home::new();
    let ca = home.ca.clone();
    let broker = home.start(|config| {
        (config.kafka.tls.client_auth, config.kafka.tls.ca) = (ClientAuth::Required, Some(ca));
    });
    let broker = broker.await;
    assert!(home.ask(broker.address, "localhost", None, versions).await.is_err());
    home.audited(1).await;
    let alice = home.issue("alice", &[]);
    assert_eq!(home.ask(broker.address, "localhost", Some(&alice), versions).await.expect("served"), 0);
    assert_eq!(home.audited(2).await[1]["principal"], "User:CN=alice,O=Test");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_limited_for_each_certificate() {
    let home = Home::new();
    let ca = home.ca.clone();
    let broker = home.start(|config| {
        (config.kafka.tls.client_auth, config.kafka.tls.ca) = (ClientAuth::Requested, Some(ca));
        config.limits.connections_per_user = 1;
    });
    let broker = broker.await;
    let address = broker.address;
    let [alice, bob] = ["alice", "bob"].map(|name| home.issue(name, &[]));
    let identities = [Some(&alice), Some(&bob), None, None];
    let configs = identities.map(|identity| {
        client::config(Some(&home.ca), identity.map(|files| (files.cert.as_path(), files.key.as_path())))
            .expect("valid files")
    });
    let served = home.ask(address, "localhost", Some(&alice), move |first| {
        versions(first)?;
        let others = configs.map(|config| {
            let mut stream = client::connect(TcpStream::connect(address)?, "localhost", config)?;
            versions(&mut stream)
        });
        versions(first)?;
        Ok(others.map(|served| served.is_ok()))
    });
    assert_eq!(served.await.expect("the first one is served"), [false, true, true, true]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_the_certificate_for_the_host_that_they_connect_to() {
    let home = Home::new();
    let other = home.issue("other", &["*.other.example"]);
    let broker = home.start(|config| {
        config.kafka.tls.min_version = TlsVersion::V1_3;
        config.kafka.tls.certificates = vec![HostCertificate { cert: Some(other.cert), key: Some(other.key) }];
    });
    let broker = broker.await;
    for (host, expected) in [("broker.example", "CN=broker,O=Test"), ("a.other.example", "CN=other,O=Test")] {
        assert_eq!(home.ask(broker.address, host, None, presented).await.expect("it is valid"), expected);
    }
    assert!(home.ask(broker.address, "unknown.example", None, presented).await.is_err());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_endpoint_uses_tls_and_asks_for_a_certificate_or_a_token() {
    let home = Home::new();
    let token = home.path().join("token");
    std::fs::write(&token, "a-token-of-some-length\n").expect("written");
    let (Files { cert, key }, ca) = (home.issue("admin", &["localhost"]), home.ca.clone());
    let broker = home.start(|config| {
        let admin = &mut config.admin;
        (admin.enabled, admin.listen.port, admin.token_file) = (true, 0, Some(token));
        (admin.tls.cert, admin.tls.key, admin.tls.ca) = (Some(cert), Some(key), Some(ca));
        admin.tls.client_auth = ClientAuth::Required;
    });
    let broker = broker.await;
    let get = |path: &'static str, header: &'static str| {
        move |stream: &mut TlsClient| {
            let answer = http::Request::get(path).headers(header).send_over(stream)?;
            Ok(answer.head.lines().next().unwrap_or_default().to_owned())
        }
    };
    let admin = broker.admin.expect("it is enabled");
    let alice = home.issue("alice", &[]);
    let with_token = "authorization: Bearer a-token-of-some-length\r\n";
    for (path, header, identity, expected) in [
        ("/readyz", "", None, "HTTP/1.1 200 OK"),
        ("/cluster", "", None, "HTTP/1.1 401 Unauthorized"),
        ("/metrics", "", None, "HTTP/1.1 401 Unauthorized"),
        ("/cluster", with_token, None, "HTTP/1.1 200 OK"),
        ("/cluster", "", Some(&alice), "HTTP/1.1 200 OK"),
    ] {
        let answer = home.ask(admin, "localhost", identity, get(path, header)).await.expect("answered");
        assert_eq!(answer, expected, "{path} {header}");
    }
    let mut plain = TcpStream::connect(admin).expect("it listens");
    plain.write_all(b"GET /readyz HTTP/1.1\r\nhost: localhost\r\n\r\n").expect("sent");
    let mut answer = String::new();
    plain.read_to_string(&mut answer).expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("https://"), "{answer}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_shows_records_to_certificates_whose_user_may_read_the_topic() {
    let home = Home::new();
    let (Files { cert, key }, ca) = (home.issue("admin", &["localhost"]), home.ca.clone());
    let broker = home.start(|config| {
        let admin = &mut config.admin;
        (admin.enabled, admin.listen.port, admin.records) = (true, 0, AdminRecords::All);
        (admin.tls.cert, admin.tls.key, admin.tls.ca) = (Some(cert), Some(key), Some(ca));
        admin.tls.client_auth = ClientAuth::Required;
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal::user("CN=alice,O=Test")]);
    });
    let broker = broker.await;
    let admin = broker.admin.expect("it is enabled");
    for (name, status) in [("bob", "403"), ("alice", "404")] {
        let identity = home.issue(name, &[]);
        let answer = home.ask(admin, "localhost", Some(&identity), |stream| {
            Ok(http::Request::get("/page/records?name=orders").send_over(stream)?.to_string())
        });
        let answer = answer.await.expect("answered");
        assert_eq!(answer.split(' ').nth(1), Some(status), "{name}: {answer}");
    }
    // Each request is in the audit log twice: when the endpoint admits it, and with the topic.
    let events = home.audited(4).await;
    let read = events.iter().filter(|event| event["operation"] == "Read");
    let read =
        read.map(|event| ["principal", "outcome", "resource", "api"].map(|key| event[key].as_str().unwrap_or("")));
    let event = |principal, outcome| [principal, outcome, "orders", "GET /page/records"];
    let expected = [event("User:CN=bob,O=Test", "denied"), event("User:CN=alice,O=Test", "allowed")];
    assert_eq!(read.collect::<Vec<_>>(), expected);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_handshakes_end_and_others_are_served() {
    const HELLO: &[u8] = &[0x16, 3, 1, 2, 0, 1];
    let home = Home::new();
    let broker = home.start(|config| {
        config.limits.partial_request_ms = Millis(2_000);
        (config.admin.enabled, config.admin.listen.port) = (true, 0);
    });
    let broker = broker.await;
    let connect = |bytes: &[u8]| {
        let mut stream = TcpStream::connect(broker.address).expect("it listens");
        stream.write_all(bytes).expect("sent");
        stream
    };
    let (mut silent, mut slow) = (connect(&[]), connect(HELLO));
    // A handshake that is cut, one with an invalid record, and a client without TLS.
    drop(connect(HELLO));
    let (mut invalid, mut plain) = (connect(&[0x16, 9, 9, 0, 1, 1]), connect(&[0, 0, 0, 9, 0, 18, 0, 0]));
    assert_eq!(home.ask(broker.address, "localhost", None, versions).await.expect("served"), 0);
    let ended = tokio::task::spawn_blocking(move || {
        // The end of the connection, after an alert for the client that has begun a handshake.
        [&mut silent, &mut slow, &mut invalid, &mut plain].map(|stream| io::copy(stream, &mut io::sink()).is_ok())
    });
    ended.await.expect("the broker closes them");
    // The broker counts a handshake after it has closed the connection.
    for (result, count) in [("completed", 1), ("failed", 2), ("unfinished", 2)] {
        let line = format!("chronik_tls_handshakes_total{{result=\"{result}\"}} {count}");
        until(&line, async || broker.metrics().await.lines().any(|found| found == line)).await;
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_of_version_1_are_refused_with_the_cause_and_the_remedy() {
    let home = Home::new();
    let old = home.authority.issue_version_1(home.path(), "old");
    let provider = Arc::new(chronik_tls::crypto_provider());
    let why = KeyPair::read(&old.cert, &old.key, &provider).expect_err("it has no host names").to_string();
    let command = format!("openssl x509 -x509toreq -in {} -signkey {}", old.cert.display(), old.key.display());
    assert!(why.contains("version 1") && why.contains(&command), "{why}");

    let ca = home.ca.clone();
    let broker = home.start(|config| {
        (config.kafka.tls.client_auth, config.kafka.tls.ca) = (ClientAuth::Required, Some(ca));
    });
    let (broker, roots) = (broker.await, Authorities::read(&home.ca).expect("an authority").roots);
    let key = PrivateKeyDer::from_pem_file(&old.key).expect("a key");
    let key = rustls::crypto::ring::sign::any_supported_type(&key).expect("a key");
    let own = CertifiedKey::new(vec![CertificateDer::from_pem_file(&old.cert).expect("a certificate")], key);
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("they exist")
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    let address = broker.address;
    let asked = tokio::task::spawn_blocking(move || {
        versions(&mut client::connect(TcpStream::connect(address)?, "localhost", Arc::new(config))?)
    });
    assert!(asked.await.expect("no panic").is_err());
    let events = home.audited(1).await;
    let reason = events[0]["reason"].as_str().expect("there is one");
    assert!(reason.contains("version 1") && reason.contains("-extfile"), "{reason}");
    broker.stop().await;
}

#[test]
fn certificates_are_compared_with_the_advertised_host() {
    let home = Home::new();
    let [first, second] = [("first", &["a.example", "10.0.0.1"][..]), ("second", &["*.b.example", "10.0.0.2"])]
        .map(|(name, hosts)| home.issue(name, hosts));
    let further = HostCertificate { cert: Some(second.cert), key: Some(second.key) };
    let (cert, key) = (Some(first.cert.clone()), Some(first.key));
    let settings = ServerTls { cert, key, certificates: vec![further], ..ServerTls::default() };
    let credentials = ServerCredentials::load(&settings, "kafka.tls", "kafka").expect("valid").expect("there are some");
    for host in ["a.example", "A.EXAMPLE", "10.0.0.1", "x.b.example"] {
        assert_eq!(credentials.check_host(host), Ok(()));
    }
    // Clients do not say to which address they connect, so they get the first certificate.
    for host in ["10.0.0.2", "b.example", "c.example"] {
        let why = credentials.check_host(host).expect_err(host).to_string();
        let file = first.cert.display();
        assert_eq!(why, format!("the certificate in {file} is valid for a.example, 10.0.0.1, but not for {host}"));
    }
}
