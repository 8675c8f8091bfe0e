//! Logins to the schema registry over HTTP.

use super::*;
use crate::registry_routes::{error_code, send, switch_on};
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_api::config::{Names, Principals};
use chronik_core::security::{Operation, Principal};
use chronik_kit::http;
use chronik_proto_kafka::api::create_acls::{AclCreation, CreateAclsRequest};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use std::io::BufReader;
use std::net::TcpStream;

fn basic(user: &str, password: &str) -> String {
    format!("authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

/// A connection that stays open.
struct Connection(BufReader<TcpStream>);

impl Connection {
    fn to(broker: &Running) -> Self {
        Self(BufReader::new(TcpStream::connect(broker.registry.expect("it is on")).expect("it listens")))
    }

    fn status(&mut self, headers: &str) -> u16 {
        http::Request::get("/subjects").headers(headers).send_and_keep_open(&mut self.0).expect("a response").status
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_route_needs_the_login_of_the_strictest_listener() {
    let broker = start_with_alice(switch_on).await;
    for path in ["/", "/subjects", "/schemas/types", "/schemas/ids/1"] {
        let refused = send(&broker, http::Request::get(path));
        assert!(error_code(&refused) == 401 && refused.head.contains("www-authenticate: Basic"), "{refused}");
    }
    let get = |headers: &str| send(&broker, http::Request::get("/subjects").headers(headers));
    assert_eq!(get(&format!("{}\nhost: any.example.org", basic("alice", "secret"))).status, 200);
    assert_eq!(get(&format!("{}\norigin: https://example.org", basic("alice", "secret"))).status, 403);
    let (wrong, unknown) = (get(&basic("alice", "wrong")), get(&basic("nobody", "secret")));
    assert_eq!((error_code(&wrong), &wrong.body), (401, &unknown.body));
    for headers in
        ["authorization: Bearer abc", "authorization: Basic ?", &basic("alice", ""), &basic("a\0alice", "secret")]
    {
        assert_eq!(error_code(&get(headers)), 401, "{headers}");
    }
    broker.stop().await;

    let open = start_with_alice(|config| {
        switch_on(config);
        config.registry.listener = Some("open".into());
    })
    .await;
    assert_eq!(Connection::to(&open).status(""), 200);
    open.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_logs_in_once_until_the_credential_changes() {
    let home = tempfile::tempdir().expect("a directory");
    let log = home.path().join("audit.log");
    let broker = start_with_alice(|config| {
        switch_on(config);
        (config.audit.file, config.audit.events) = (Some(log.clone()), AuditEvents::All);
    })
    .await;
    let (mut connection, first, second) = (Connection::to(&broker), basic("alice", "secret"), basic("alice", "new:ä"));
    let sent: [&str; 6] = [&first, &first, &first, &second, "", &first];
    assert_eq!(sent.map(|headers| connection.status(headers)), [200, 200, 200, 401, 401, 200]);
    set_password(&broker, "bob", "other").await;
    assert_eq!(connection.status(&first), 200);
    set_password(&broker, "alice", "new:ä").await;
    assert_eq!([connection.status(&first), connection.status(&second)], [401, 200]);
    let deletion = |it: ScramMechanism| ScramCredentialDeletion { name: "alice".into(), mechanism: it.number() };
    for deletions in ScramMechanism::ALL.map(|mechanism| vec![deletion(mechanism)]) {
        Client::to(&broker).await.ask(AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await;
    }
    assert_eq!(connection.status(&second), 401);
    broker.stop().await;

    let log = std::fs::read_to_string(log).expect("the audit log");
    let events = log.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let logins: Vec<Value> = events.filter(|event| event["api"] == "HttpLogin").collect();
    let outcomes: Vec<&str> = logins.iter().filter_map(|event| event["outcome"].as_str()).collect();
    assert_eq!(outcomes, ["allowed", "denied", "denied", "allowed", "denied", "allowed", "denied"]);
    assert_eq!([&logins[1]["principal"], &logins[1]["listener"]], ["User:alice", "registry"]);
    assert!(!log.contains("secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_are_limited_and_a_client_that_has_logged_in_continues() {
    let broker = start_with_alice(|config| {
        switch_on(config);
        config.limits.authentication_ms = Millis(100);
    })
    .await;
    let (mut known, right) = (Connection::to(&broker), basic("alice", "secret"));
    assert_eq!(known.status(&right), 200);
    let statuses: Vec<u16> = std::thread::scope(|scope| {
        let clients =
            Vec::from_iter((0..100).map(|_| scope.spawn(|| Connection::to(&broker).status(&basic("alice", "no")))));
        clients.into_iter().map(|client| client.join().expect("it ends")).collect()
    });
    assert!(statuses.contains(&429) && statuses.iter().all(|status| [401, 429].contains(status)), "{statuses:?}");
    assert_eq!(known.status(&right), 200);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_has_the_rights_of_its_topics() {
    let broker = start_with_alice(|config| {
        switch_on(config);
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal::anonymous()]);
    })
    .await;
    let write = AclCreation {
        resource_type: 2,
        resource_name: "orders".into(),
        resource_pattern_type: 3,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: Operation::Write.number(),
        permission_type: 3,
    };
    assert_eq!(
        Client::to(&broker).await.ask(CreateAclsRequest { creations: vec![write] }).await.results[0].error_code,
        0
    );
    let ask = |line, body| send(&broker, http::Request::new(line).headers(&basic("alice", "secret")).json(body));
    let schema = r#"{"schema": "\"int\""}"#;
    assert_eq!(ask("POST /subjects/orders-value/versions", schema).status, 200);
    assert_eq!(ask("GET /schemas/ids/1", "").status, 200);
    assert_eq!(error_code(&ask("POST /subjects/payments-value/versions", schema)), 40301);
    assert_eq!(error_code(&ask("DELETE /subjects/orders-value", "")), 40301);
    assert_eq!(error_code(&ask("PUT /config", r#"{"compatibility": "NONE"}"#)), 40301);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_of_the_provider_is_valid_until_it_expires() {
    let (random, algorithm) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
    let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
    let pair = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).expect("the same key");
    let [x, y] = [1..33, 33..65].map(|part| BASE64_URL_SAFE_NO_PAD.encode(&pair.public_key().as_ref()[part]));
    let keys = tempfile::NamedTempFile::new().expect("a file");
    let set = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y, "kid": "k"}]});
    std::fs::write(keys.path(), set.to_string()).expect("written");
    let bearer = |audience: &str, seconds: i64| {
        let claims = json!({"iss": "provider", "aud": audience, "sub": "alice", "exp": now_ms() / 1_000 + seconds});
        let signed =
            [json!({"alg": "ES256", "kid": "k"}), claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string()));
        let signed = signed.join(".");
        let signature = BASE64_URL_SAFE_NO_PAD.encode(pair.sign(&random, signed.as_bytes()).expect("signed"));
        format!("authorization: Bearer {signed}.{signature}")
    };
    let broker = start_with_alice(|config| {
        switch_on(config);
        config.http.listen = "127.0.0.1:0".parse().ok();
        let sasl = &mut config.kafka.listeners[1].sasl;
        sasl.mechanisms = Mechanisms(vec![SaslMechanism::OAuthBearer]);
        let provider = &mut sasl.oauthbearer;
        (provider.jwks, provider.issuer) = (Some(keys.path().display().to_string()), Some("provider".into()));
        (provider.audience, provider.clock_skew_ms) = (Names(vec!["kafka".into()]), Millis(0));
    })
    .await;
    let mut connection = Connection::to(&broker);
    until("the keys are read", async || connection.status(&bearer("kafka", 600)) == 200).await;
    assert_eq!([connection.status(&bearer("other", 600)), connection.status(&basic("alice", "secret"))], [401, 401]);
    Client::to(&broker).await.create_topic("t", 1, &[]).await;
    let write = |login: &str| {
        let request = http::Request::new("POST /topics/t/records").headers(login);
        request.send(broker.http.expect("it is on")).expect("a response").status
    };
    assert_eq!([write(&bearer("kafka", 600)), write(&bearer("other", 600)), write("")], [200, 401, 401]);
    let mut brief = String::new();
    until("a brief token is accepted", async || {
        brief = bearer("kafka", 1);
        connection.status(&brief) == 200
    })
    .await;
    until("it has expired", async || connection.status(&brief) == 401).await;
    assert_eq!(write(&brief), 401, "also for records");
    broker.stop().await;
}
