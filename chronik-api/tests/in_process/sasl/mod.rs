//! Authentication with SASL over real connections: each mechanism, what clients may do before, and the limits of those who
//! do not authenticate.

mod cluster;
mod passwords;
mod refusals;
mod registry;
mod revocation;

use crate::broker::*;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_api::config::{AuditEvents, Config, Listener, Mechanisms, Millis, Sasl, SaslMechanism};
use chronik_cluster::sasl::scram;
use chronik_core::metadata::controller::FirstUser;
use chronik_core::security::ScramMechanism;
use chronik_kafka::handlers::APIS;
use chronik_node::cluster::StartOptions;
use chronik_proto_kafka::api::alter_user_scram_credentials::*;
use chronik_proto_kafka::api::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use chronik_proto_kafka::api::create_delegation_token::{
    CreatableRenewers, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use chronik_proto_kafka::api::describe_delegation_token::DescribeDelegationTokenRequest;
use chronik_proto_kafka::api::describe_user_scram_credentials::*;
use chronik_proto_kafka::api::expire_delegation_token::ExpireDelegationTokenRequest;
use chronik_proto_kafka::api::metadata::MetadataRequest;
use chronik_proto_kafka::api::renew_delegation_token::RenewDelegationTokenRequest;
use chronik_proto_kafka::api::sasl_authenticate::*;
use chronik_proto_kafka::api::sasl_handshake::*;
use chronik_proto_kafka::{ErrorCode, Request, Secret, decode_response};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;

const SALT: &[u8] = b"a salt that is long enough";
const ITERATIONS: u32 = 4_096;
const ALL: [SaslMechanism; 3] = [SaslMechanism::ScramSha256, SaslMechanism::ScramSha512, SaslMechanism::Plain];

fn listener(name: &str, mechanisms: &[SaslMechanism]) -> Listener {
    Listener {
        name: name.into(),
        listen: "127.0.0.1:0".parse().expect("an address"),
        sasl: Sasl { mechanisms: Mechanisms(mechanisms.to_vec()), ..Sasl::default() },
        ..Listener::default()
    }
}

/// A broker with an open listener and one with SASL, and with the user alice.
async fn start_with_alice(adjust: impl FnOnce(&mut Config)) -> Running {
    let broker = start(|config| {
        config.kafka.listeners = vec![listener("open", &[]), listener("sasl", &ALL)];
        adjust(config);
    })
    .await;
    set_password(&broker, "alice", "secret").await;
    broker
}

async fn set_password(broker: &Running, user: &str, password: &str) {
    set_password_by(&mut Client::to(broker).await, user, password).await;
}

async fn set_password_by(client: &mut Client, user: &str, password: &str) {
    let upsertion = |mechanism: ScramMechanism| ScramCredentialUpsertion {
        name: user.into(),
        mechanism: mechanism.number(),
        iterations: ITERATIONS as i32,
        salt: SALT.into(),
        salted_password: Secret(scram::salt_password(mechanism, password.as_bytes(), SALT, ITERATIONS).into()),
        keep_old_ms: 0,
    };
    let upsertions = ScramMechanism::ALL.map(upsertion).to_vec();
    let request = AlterUserScramCredentialsRequest { upsertions, ..Default::default() };
    let answer = client.ask(request).await;
    assert!(answer.results.iter().all(|result| result.error_code == 0), "{answer:?}");
}

impl Client {
    async fn sasl(broker: &Running) -> Client {
        Client::at(broker.addresses[1]).await
    }

    async fn handshake(&mut self, mechanism: SaslMechanism) -> SaslHandshakeResponse {
        self.ask(SaslHandshakeRequest { mechanism: mechanism.word().into() }).await
    }

    async fn token(&mut self, token: &[u8]) -> SaslAuthenticateResponse {
        self.ask(SaslAuthenticateRequest { auth_bytes: Secret(token.to_vec().into()) }).await
    }

    /// Authenticates, and returns the last answer.
    async fn authenticate(&mut self, mechanism: SaslMechanism, user: &str, password: &str) -> SaslAuthenticateResponse {
        assert_eq!(self.handshake(mechanism).await.error_code, 0);
        let mechanism = match mechanism {
            SaslMechanism::ScramSha256 => ScramMechanism::Sha256,
            SaslMechanism::ScramSha512 => ScramMechanism::Sha512,
            _ => return self.token(format!("\0{user}\0{password}").as_bytes()).await,
        };
        self.scram(scram::Client::new(mechanism, user, password, "a-nonce")).await
    }

    /// Logs in with a delegation token.
    async fn authenticate_with(&mut self, id: &str, hmac: &[u8]) -> SaslAuthenticateResponse {
        assert_eq!(self.handshake(SaslMechanism::ScramSha256).await.error_code, 0);
        self.scram(scram::Client::with_token(ScramMechanism::Sha256, id, &BASE64_STANDARD.encode(hmac), "a-nonce"))
            .await
    }

    async fn scram(&mut self, (mut client, first): (scram::Client, Vec<u8>)) -> SaslAuthenticateResponse {
        let challenge = self.token(&first).await;
        assert_eq!(challenge.error_code, 0, "the challenge does not tell whether the user exists");
        let last = self.token(&client.answer(&challenge.auth_bytes).expect("a valid challenge")).await;
        if last.error_code == 0 {
            client.finish(&last.auth_bytes).expect("the server knows the credential");
        }
        last
    }

    async fn is_served(&mut self) -> bool {
        self.ask(MetadataRequest::default()).await.brokers.len() == 1
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_authenticate_with_each_mechanism_and_are_then_served() {
    let broker = start_with_alice(|_| {}).await;
    for mechanism in ALL {
        let mut client = Client::sasl(&broker).await;
        assert_eq!(
            client
                .ask(ApiVersionsRequest {
                    client_software_name: "t".into(),
                    client_software_version: "1".into(),
                    ..Default::default()
                })
                .await
                .error_code,
            0
        );
        let answer = client.authenticate(mechanism, "alice", "secret").await;
        assert_eq!((answer.error_code, answer.session_lifetime_ms), (0, 0), "{mechanism:?}: {answer:?}");
        assert!(client.is_served().await);
        let again = client.token(b"").await;
        assert_eq!(ErrorCode(again.error_code), ErrorCode::ILLEGAL_SASL_STATE, "no exchange has begun");
    }
    // The next client with PLAIN finds the remembered password.
    assert_eq!(Client::sasl(&broker).await.authenticate(SaslMechanism::Plain, "alice", "secret").await.error_code, 0);
    set_password(&broker, "alice", "changed").await;
    assert_ne!(Client::sasl(&broker).await.authenticate(SaslMechanism::Plain, "alice", "secret").await.error_code, 0);
    assert_eq!(Client::sasl(&broker).await.authenticate(SaslMechanism::Plain, "alice", "changed").await.error_code, 0);
    // Without SASL, the requests have no meaning.
    let mut open = Client::to(&broker).await;
    assert_eq!(ErrorCode(open.handshake(SaslMechanism::Plain).await.error_code), ErrorCode::ILLEGAL_SASL_STATE);
    assert_eq!(ErrorCode(open.token(b"").await.error_code), ErrorCode::ILLEGAL_SASL_STATE);
    broker.stop().await;
}

/// Clients before Kafka 1.0 send the tokens alone.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_without_requests_are_served_after_the_first_version_of_the_handshake() {
    let broker = start_with_alice(|_| {}).await;
    let mut client = Client::sasl(&broker).await;
    let request = SaslHandshakeRequest { mechanism: "SCRAM-SHA-256".into() };
    assert_eq!(client.ask_in(0, request).await.error_code, 0);
    let (mut exchange, first) = scram::Client::new(ScramMechanism::Sha256, "alice", "secret", "a-nonce");
    async fn raw(client: &mut Client, token: &[u8]) -> Vec<u8> {
        client.0.write_i32(token.len() as i32).await.expect("sent");
        client.0.write_all(token).await.expect("sent");
        client.frame().await.expect("an answer").to_vec()
    }
    let challenge = raw(&mut client, &first).await;
    let last = raw(&mut client, &exchange.answer(&challenge).expect("a challenge")).await;
    exchange.finish(&last).expect("the server knows the credential");
    assert!(client.is_served().await);

    let mut wrong = Client::sasl(&broker).await;
    wrong.ask_in(0, SaslHandshakeRequest { mechanism: "PLAIN".into() }).await;
    wrong.0.write_all(b"\0\0\0\x09\0alice\0no").await.expect("sent");
    assert!(wrong.is_closed().await);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_else_is_served_before_the_authentication() {
    let broker = start_with_alice(|_| {}).await;
    let mut tried = 0;
    for key in (-2..128).chain([i16::MIN, i16::MAX]) {
        let known = APIS.iter().find(|api| api.key == key);
        let versions = known.map_or(0..=1, |api| 0..=api.upto + 1);
        for version in versions {
            let mut client = Client::sasl(&broker).await;
            // A header with an empty client id, and no body.
            let frame = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 7, 0, 0, 0]].concat();
            client.0.write_i32(frame.len() as i32).await.expect("sent");
            client.0.write_all(&frame).await.expect("sent");
            let answer = client.frame().await;
            let is_allowed =
                [SaslHandshakeRequest::KEY, ApiVersionsRequest::KEY, SaslAuthenticateRequest::KEY].contains(&key);
            assert!(is_allowed || answer.is_none(), "{:?} version {version} is answered", known.map(|api| api.name));
            tried += 1;
        }
    }
    assert!(tried > 300, "{tried}");
    // The same between the tokens of an exchange.
    let mut client = Client::sasl(&broker).await;
    client.handshake(SaslMechanism::ScramSha256).await;
    client.send(12, 7, &MetadataRequest::default()).await;
    assert!(client.is_closed().await);
    assert!(Client::to(&broker).await.is_served().await);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_users_and_wrong_passwords_are_answered_alike() {
    let broker = start_with_alice(|_| {}).await;
    for mechanism in ALL {
        let mut answers = Vec::new();
        for user in ["alice", "bob"] {
            let mut client = Client::sasl(&broker).await;
            let began = Instant::now();
            let answer = client.authenticate(mechanism, user, "wrong").await;
            assert!(began.elapsed() >= Duration::from_millis(100), "failures are delayed");
            assert!(client.is_closed().await);
            answers.push(answer);
        }
        assert_eq!(ErrorCode(answers[0].error_code), ErrorCode::SASL_AUTHENTICATION_FAILED);
        assert_eq!(answers[0], answers[1]);
    }
    // The salt of an unknown user looks like the others, and stays the same.
    let mut challenges = Vec::new();
    for user in ["alice", "bob", "bob", "carol"] {
        let mut client = Client::sasl(&broker).await;
        client.handshake(SaslMechanism::ScramSha256).await;
        let (_, first) = scram::Client::new(ScramMechanism::Sha256, user, "", "a-nonce");
        let challenge = String::from_utf8(client.token(&first).await.auth_bytes.to_vec()).expect("text");
        let (_, salt) = challenge.split_once(",s=").expect("a salt");
        challenges.push(salt.to_owned());
    }
    assert_eq!(challenges[1], challenges[2]);
    assert!(challenges[0] != challenges[1] && challenges[1] != challenges[3]);
    assert!(
        challenges.iter().all(|salt| salt.len() == challenges[0].len() && salt.ends_with("i=4096")),
        "{challenges:?}"
    );
    broker.stop().await;
}

/// A client that has logged in with a password.
async fn logged_in(broker: &Running, user: &str) -> Client {
    let mut client = Client::sasl(broker).await;
    assert_eq!(client.authenticate(SaslMechanism::ScramSha256, user, "secret").await.error_code, 0);
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_log_in_with_delegation_tokens_until_these_expire() {
    let broker = start_with_alice(|config| {
        config.delegation_tokens.enabled = true;
        config.delegation_tokens.expiry_check_interval_ms = Millis(100);
    })
    .await;
    set_password(&broker, "bob", "secret").await;
    let (mut alice, mut bob) = (logged_in(&broker, "alice").await, logged_in(&broker, "bob").await);
    let renewers = vec![CreatableRenewers { principal_type: "User".into(), principal_name: "bob".into() }];
    let create = CreateDelegationTokenRequest { renewers, max_lifetime_ms: 60_000, ..Default::default() };
    let token = alice.ask(create.clone()).await;
    assert_eq!((token.error_code, &*token.principal_name), (0, "alice"));
    assert_eq!(token.expiry_timestamp_ms, token.issue_timestamp_ms + 60_000);

    let mut holder = Client::sasl(&broker).await;
    let answer = holder.authenticate_with(&token.token_id, &token.hmac).await;
    assert_eq!(answer.error_code, 0, "{answer:?}");
    assert!((1..=60_000).contains(&answer.session_lifetime_ms), "the session ends with the token: {answer:?}");
    assert!(holder.is_served().await);
    for mut client in [holder, Client::to(&broker).await] {
        let refused = ErrorCode(client.ask(create.clone()).await.error_code);
        assert_eq!(refused, ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, "tokens need a real login");
    }
    let absent = Client::sasl(&broker).await.authenticate_with("AAAAAAAAAAAAAAAAAAAAAA", &token.hmac).await;
    let wrong = Client::sasl(&broker).await.authenticate_with(&token.token_id, b"wrong").await;
    assert_eq!((ErrorCode(wrong.error_code), &wrong), (ErrorCode::SASL_AUTHENTICATION_FAILED, &absent));

    let renewed = bob.ask(RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: 1_000 }).await;
    assert!(renewed.error_code == 0 && renewed.expiry_timestamp_ms < token.expiry_timestamp_ms, "{renewed:?}");
    let described = alice.ask(DescribeDelegationTokenRequest { owners: None }).await;
    assert_eq!((described.tokens.len(), &described.tokens[0].hmac), (1, &token.hmac));
    let expire = ExpireDelegationTokenRequest { hmac: token.hmac.clone(), expiry_time_period_ms: -1 };
    assert_eq!(alice.ask(expire.clone()).await.error_code, 0);
    assert_eq!(ErrorCode(alice.ask(expire).await.error_code), ErrorCode::DELEGATION_TOKEN_NOT_FOUND);
    assert_ne!(Client::sasl(&broker).await.authenticate_with(&token.token_id, &token.hmac).await.error_code, 0);

    let brief = alice.ask(CreateDelegationTokenRequest { max_lifetime_ms: 1, ..Default::default() }).await;
    assert_eq!(brief.error_code, 0);
    let began = Instant::now();
    while !alice.ask(DescribeDelegationTokenRequest { owners: None }).await.tokens.is_empty() {
        assert!(began.elapsed() < Duration::from_secs(10), "expired tokens are removed");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delegation_tokens_are_refused_unless_they_are_enabled() {
    let broker = start_with_alice(|_| {}).await;
    let mut alice = logged_in(&broker, "alice").await;
    let disabled = ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED;
    assert_eq!(ErrorCode(alice.ask(CreateDelegationTokenRequest::default()).await.error_code), disabled);
    assert_eq!(ErrorCode(alice.ask(DescribeDelegationTokenRequest::default()).await.error_code), disabled);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_mechanisms_are_refused_with_the_supported_ones() {
    let broker = start_with_alice(|config| config.kafka.listeners[1].sasl.mechanisms.0.truncate(1)).await;
    for mechanism in ["GSSAPI", "PLAIN", ""] {
        let mut client = Client::sasl(&broker).await;
        let answer = client.ask(SaslHandshakeRequest { mechanism: mechanism.into() }).await;
        assert_eq!(ErrorCode(answer.error_code), ErrorCode::UNSUPPORTED_SASL_MECHANISM);
        assert_eq!(answer.mechanisms, ["SCRAM-SHA-256"]);
        assert!(client.is_closed().await);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_end_unless_the_client_authenticates_again() {
    let lifetime = Millis(700);
    let broker = start_with_alice(|config| config.kafka.listeners[1].sasl.session_lifetime_ms = lifetime).await;
    set_password(&broker, "bob", "secret").await;
    let mut clients = Vec::new();
    for _ in 0..3 {
        let mut client = Client::sasl(&broker).await;
        let answer = client.authenticate(SaslMechanism::ScramSha256, "alice", "secret").await;
        assert_eq!((answer.error_code, answer.session_lifetime_ms), (0, lifetime.0));
        clients.push(client);
    }
    let [mut lazy, mut renewed, mut other] = <[Client; 3]>::try_from(clients).ok().expect("three");
    assert!(lazy.is_served().await);
    tokio::time::sleep(lifetime.duration()).await;
    lazy.send(12, 7, &MetadataRequest::default()).await;
    assert!(lazy.is_closed().await, "the session has expired");
    for _ in 0..10 {
        assert_eq!(renewed.authenticate(SaslMechanism::ScramSha256, "alice", "secret").await.error_code, 0);
    }
    assert!(renewed.is_served().await);
    let changed = other.authenticate(SaslMechanism::ScramSha256, "bob", "secret").await;
    assert!(changed.error_message.is_some_and(|why| why.contains("same principal")));
    let mechanism = renewed.authenticate(SaslMechanism::Plain, "alice", "secret").await;
    assert!(mechanism.error_message.is_some_and(|why| why.contains("same mechanism")));
    assert!(renewed.is_closed().await);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_do_not_authenticate_are_limited_and_others_are_served() {
    let broker = start_with_alice(|config| {
        config.limits.unauthenticated_connections = 20;
        config.limits.authentication_ms = Millis(3_000);
    })
    .await;
    let mut served = Client::sasl(&broker).await;
    assert_eq!(served.authenticate(SaslMechanism::Plain, "alice", "secret").await.error_code, 0);
    // Requests before the authentication are small, later ones may be large.
    let mut large = Client::sasl(&broker).await;
    large.0.write_i32(512 * 1024 + 1).await.expect("sent");
    assert!(large.is_closed().await);
    let records = "x".repeat(600 * 1024);
    served.create_topic("large", 1, &[]).await;
    assert_eq!(served.produce("large", 1, sealed(batch(&[&records]))).await.error_code, 0);

    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(Client::sasl(&broker).await);
    }
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    for _ in 0..5 {
        let mut client = Client::sasl(&broker).await;
        assert_eq!(client.authenticate(SaslMechanism::Plain, "alice", "secret").await.error_code, 0);
    }
    assert!(silent[0].is_closed().await, "the oldest one made room");
    let began = Instant::now();
    assert!(silent[19].is_closed().await, "the others must authenticate in time");
    assert!(began.elapsed() < Duration::from_secs(3));
    assert!(served.is_served().await);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_limited_for_each_user() {
    let broker = start_with_alice(|config| {
        config.limits.connections_per_user = 2;
        (config.admin.enabled, config.admin.listen.port) = (true, 0);
    })
    .await;
    set_password(&broker, "bob", "secret").await;
    let (mut first, second) = (logged_in(&broker, "alice").await, logged_in(&broker, "alice").await);
    assert_eq!(
        first.authenticate(SaslMechanism::ScramSha256, "alice", "secret").await.error_code,
        0,
        "it is counted once"
    );
    let mut third = Client::sasl(&broker).await;
    third.handshake(SaslMechanism::Plain).await;
    third.send(2, 7, &SaslAuthenticateRequest { auth_bytes: Secret(b"\0alice\0secret"[..].into()) }).await;
    assert!(third.is_closed().await, "without an answer, after which clients do not try again");
    assert!(logged_in(&broker, "bob").await.is_served().await);
    assert!(broker.metrics().await.contains("chronik_connections_refused_total{limit=\"connections_per_user\"} 1"));
    drop(second);
    let is_free = async {
        loop {
            let mut client = Client::sasl(&broker).await;
            client.handshake(SaslMechanism::Plain).await;
            client.send(2, 7, &SaslAuthenticateRequest { auth_bytes: Secret(b"\0alice\0secret"[..].into()) }).await;
            if client.frame().await.is_some() {
                return;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(10), is_free).await.expect("a closed connection makes room");
    assert!(first.is_served().await);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn api_versions_name_the_requests_of_sasl() {
    let broker = start_with_alice(|_| {}).await;
    let mut client = Client::sasl(&broker).await;
    client.send(99, 7, &ApiVersionsRequest::default()).await;
    let frame = client.frame().await.expect("an answer");
    let (_, answer) = decode_response::<ApiVersionsRequest>(frame, 0).expect("version 0");
    let ApiVersionsResponse { error_code, .. } = answer;
    assert_eq!(ErrorCode(error_code), ErrorCode::UNSUPPORTED_VERSION);
    let keys: Vec<i16> =
        client.ask_in(0, ApiVersionsRequest::default()).await.api_keys.iter().map(|api| api.api_key).collect();
    assert!([17, 36].iter().all(|key| keys.contains(key)), "{keys:?}");
    broker.stop().await;
}

fn first_user(name: &str) -> FirstUser {
    let mechanism = ScramMechanism::Sha512;
    let salted = scram::salt_password(mechanism, b"secret", SALT, ITERATIONS);
    let credentials = vec![(mechanism, scram::credential(mechanism, &salted, SALT, ITERATIONS))];
    FirstUser { name: name.into(), is_super: true, credentials }
}

async fn may_log_in(broker: &Running, user: &str) -> bool {
    let mut client = Client::to(broker).await;
    client.authenticate(SaslMechanism::ScramSha512, user, "secret").await.error_code == 0 && client.is_served().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_broker_knows_its_first_user_and_an_existing_one_ignores_it() {
    let home = tempfile::tempdir().expect("a directory");
    let mut config = Config::default();
    (config.node.data_dir, config.admin.enabled) = (home.path().into(), false);
    config.kafka.listeners = vec![listener("sasl", &ALL)];
    for user in ["admin", "other"] {
        let options = StartOptions { first_user: Some(first_user(user)), ..StartOptions::default() };
        let broker = try_run_with(config.clone(), options).await.expect("it starts");
        assert!(may_log_in(&broker, "admin").await);
        assert!(!may_log_in(&broker, "other").await);
        broker.stop().await;
    }
}
