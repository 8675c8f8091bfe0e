//! Logins with GSSAPI, frame by frame, with a fake of the Kerberos library.

use super::broker::TestBroker;
use bytes::Bytes;
use chronik_cluster::sasl::exchange::{Exchange, Peer};
use chronik_cluster::sasl::gssapi::{Accepted, Kerberos, SessionKey, Stage, TicketError, Tickets};
use chronik_config::{KerberosRules, Listener, Mechanisms, SaslMechanism};
use chronik_kafka::answer::{Answer, Close, Dispatch};
use chronik_kafka::authentication::http::{HttpLogins, LastLogin};
use chronik_kafka::authentication::session::Session;
use chronik_kafka::context::{ConnectionContext, ListenerContext};
use chronik_kafka::dispatch::Dispatcher;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::metadata::MetadataRequest;
use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateRequest;
use chronik_proto_kafka::api::sasl_handshake::SaslHandshakeRequest;
use chronik_proto_kafka::{ErrorCode, Request, Secret, decode_response, encode_request, in_memory};
use chronik_runtime::audit::Outcome;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use futures_util::FutureExt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, mpsc};

const ALICE: &str = "Alice@EXAMPLE.COM";
const OFFER: &[u8] = b"signed:\x01\0\0\0";
const PROOF: &[u8] = b"proof";

/// Takes tickets of the form `` `KIND PRINCIPAL ``. A slow one waits until the sender of this channel is dropped.
struct Fake(Mutex<mpsc::Receiver<()>>);

impl Tickets for Fake {
    fn accept(&self, token: &[u8]) -> Result<Accepted, TicketError> {
        let text = String::from_utf8_lossy(token);
        let (kind, principal) = text.trim_end().split_once(' ').unwrap_or_default();
        match kind {
            "`simple" | "`mutual" | "`anonymous" => {}
            "`slow" => assert!(self.0.lock().expect("no test panics here").recv().is_err()),
            "`replayed" => return Err(TicketError::NotNow("Request is a replay".into())),
            _ => return Err(TicketError::Refused("no key in /secret/keytab\nfor it".into())),
        }
        let proof = if kind == "`mutual" { PROOF.to_vec() } else { Vec::new() };
        Ok(Accepted { principal: principal.into(), is_anonymous: kind == "`anonymous", proof, key: Box::new(Key) })
    }
}

struct Key;

impl SessionKey for Key {
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, TicketError> {
        Ok([b"signed:".as_slice(), message].concat())
    }

    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, TicketError> {
        token.strip_prefix(b"signed:").map(<[u8]>::to_vec).ok_or(TicketError::Refused("bad signature".into()))
    }
}

fn ticket(kind: &str, principal: &str) -> Vec<u8> {
    format!("`{kind} {principal}").into()
}

fn choice(wanted: &str) -> Vec<u8> {
    [OFFER, wanted.as_bytes()].concat()
}

fn kerberos() -> (Kerberos, mpsc::Sender<()>) {
    let (gate, closed) = mpsc::channel();
    let rules = KerberosRules::new(r"RULE:[1:$1@$0](.*@EXAMPLE\.COM)s/@.*//L,DEFAULT").expect("valid");
    let tickets = Arc::new(Fake(Mutex::new(closed)));
    (Kerberos { tickets, rules, default_realm: Some("EXAMPLE.COM".into()) }, gate)
}

async fn start() -> (TestBroker, mpsc::Sender<()>) {
    let broker = TestBroker::start(false).await;
    let (kerberos, gate) = kerberos();
    broker.broker.security.authentication.accept_tickets([("kafka".to_owned(), kerberos)].into());
    broker.take_events();
    (broker, gate)
}

fn listener(mechanisms: &[SaslMechanism]) -> Listener {
    let mut listener = Listener { name: "kafka".into(), ..Listener::default() };
    listener.sasl.mechanisms = Mechanisms(mechanisms.to_vec());
    listener
}

fn peer() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 1))
}

struct Client(Dispatcher);

impl Client {
    fn new(broker: &TestBroker) -> Self {
        Self::with(broker, &[SaslMechanism::Gssapi, SaslMechanism::Plain])
    }

    fn with(broker: &TestBroker, mechanisms: &[SaslMechanism]) -> Self {
        let config = listener(mechanisms);
        let listener = ListenerContext { config, advertised_host: "localhost".into(), advertised_port: 9092 };
        let connection = Arc::new(ConnectionContext::new(Arc::new(listener), peer(), 1));
        Self(Dispatcher {
            session: Session::begin(&broker.broker, &connection).map(Box::new),
            broker: broker.broker.clone(),
            connection,
            identity: Arc::new(Identity::anonymous()),
            elements_max: 10_000,
            forwards_to_controller: true,
        })
    }

    /// Sends a frame, and returns the answer without its length.
    async fn send(&mut self, frame: &[u8]) -> Result<Option<Vec<u8>>, Close> {
        let encoded = match self.0.dispatch(Bytes::copy_from_slice(frame))? {
            Answer::Ready(encoded) => Some(encoded),
            Answer::Later(working) | Answer::InOrder(working) | Answer::Exclusive(working) => working.await?,
            Answer::Nothing => None,
        };
        Ok(encoded.map(|encoded| in_memory(encoded).expect("no file").concat().split_off(4)))
    }

    async fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, Close> {
        let frame = encode_request(request, version, 7, None).concat().split_off(4);
        let answer = self.send(&frame).await?.expect("an answer");
        Ok(decode_response::<R>(answer.into(), version).expect("valid").1)
    }

    async fn handshake(&mut self, version: i16, mechanism: &str) {
        let answer = self.ask(version, &SaslHandshakeRequest { mechanism: mechanism.into() }).await;
        assert_eq!(answer.expect("it is served").error_code, 0);
    }

    /// Sends a token in a request. The error is the message for the client, or `closed`.
    async fn token(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
        let request = SaslAuthenticateRequest { auth_bytes: Secret(Bytes::copy_from_slice(token)) };
        let answer = self.ask(2, &request).await.map_err(|_| "closed".to_owned())?;
        match ErrorCode(answer.error_code) == ErrorCode::NONE {
            true => Ok(answer.auth_bytes.to_vec()),
            false => Err(answer.error_message.expect("a message").to_string()),
        }
    }

    async fn log_in(&mut self, ticket: &[u8], choice: &[u8]) -> Result<(), String> {
        self.handshake(1, "GSSAPI").await;
        assert_eq!(self.token(ticket).await?, OFFER);
        assert_eq!(self.token(choice).await?, b"");
        Ok(())
    }

    /// The user whose requests are served. `None` if they are not.
    async fn user(&mut self) -> Option<String> {
        self.ask(12, &MetadataRequest::default()).await.ok()?;
        assert_eq!(self.0.identity.method, AuthenticationMethod::Gssapi);
        Some(self.0.identity.principal.name.to_string())
    }
}

#[tokio::test]
async fn a_ticket_logs_in_as_the_user_of_the_rules_and_is_audited() {
    let (broker, _gate) = start().await;
    let mut client = Client::new(&broker);
    client.handshake(1, "GSSAPI").await;
    assert_eq!(client.token(&ticket("mutual", ALICE)).await, Ok(PROOF.to_vec()));
    assert_eq!(client.token(b"").await, Ok(OFFER.to_vec()));
    assert_eq!(client.token(&choice("")).await, Ok(Vec::new()));
    let events = broker.take_events();
    let [event] = &events[..] else { panic!("{events:?}") };
    assert_eq!((&*event.principal.name, event.method.name(), event.outcome), ("alice", "gssapi", Outcome::Allowed));
    assert_eq!(event.reason.as_deref(), Some("as the Kerberos principal Alice@EXAMPLE.COM"));
    assert_eq!(client.user().await.as_deref(), Some("alice"));

    let mut early = Client::new(&broker);
    early.handshake(1, "GSSAPI").await;
    assert_eq!(early.token(&ticket("simple", ALICE)).await, Ok(OFFER.to_vec()));
    assert_eq!(early.user().await, None, "a ticket alone could be a copy");
}

#[tokio::test]
async fn tokens_without_requests_work_with_and_without_a_handshake() {
    let (broker, _gate) = start().await;
    for (has_versions, has_handshake) in [(false, false), (true, false), (true, true)] {
        let mut client = Client::new(&broker);
        if has_versions {
            client.ask(0, &ApiVersionsRequest::default()).await.expect("it is served");
        }
        if has_handshake {
            client.handshake(0, "GSSAPI").await;
        }
        assert_eq!(client.send(&ticket("mutual", "app/host@EXAMPLE.COM")).await.ok(), Some(Some(PROOF.to_vec())));
        assert_eq!(client.send(b"").await.ok(), Some(Some(OFFER.to_vec())));
        assert_eq!(client.send(&choice("")).await.ok(), Some(None), "the last token has no answer");
        assert_eq!(client.user().await.as_deref(), Some("app"));
    }
    let refused = Client::with(&broker, &[SaslMechanism::Plain]).send(&ticket("simple", ALICE)).await;
    assert!(refused.expect_err("the listener has no GSSAPI").0.contains("needs SASL (PLAIN)"));
}

#[tokio::test]
async fn the_user_is_that_of_the_ticket_whatever_the_last_token_names() {
    let (broker, _gate) = start().await;
    // librdkafka on Windows ends the name with a zero byte, and kafka-python names the broker.
    let of_clients = [ALICE, "alice@EXAMPLE.COM", "alice", "Alice@EXAMPLE.COM\0", "\0", "kafka@localhost"];
    for wanted in of_clients.into_iter().chain(["admin", "admin@EXAMPLE.COM", "admin@EXAMPLE.COM\0", "kafka"]) {
        let mut client = Client::new(&broker);
        assert_eq!(client.log_in(&ticket("simple", ALICE), &choice(wanted)).await, Ok(()), "{wanted:?}");
        let events = broker.take_events();
        assert!(matches!(&events[..], [event] if &*event.principal.name == "alice"), "{events:?}");
        assert_eq!(client.user().await.as_deref(), Some("alice"));
        broker.take_events();
    }
    let refused = Client::new(&broker).log_in(&ticket("simple", "bob@OTHER"), &choice(ALICE)).await;
    assert!(refused.expect_err("the name gives no user").contains("matches none"));
}

#[tokio::test]
async fn refusals_are_explained_and_audited() {
    let (broker, _gate) = start().await;
    let (alice, layer) = (ticket("simple", ALICE), b"signed:\x04\0\0\0".to_vec());
    for (ticket, choice, told, audited) in [
        (ticket("forged", ALICE), choice(""), "the broker's log has the reason", r"/secret/keytab\nfor it"),
        (ticket("replayed", ALICE), choice(""), "closed", "Request is a replay"),
        (ticket("anonymous", ALICE), choice(""), "anonymous", "anonymous"),
        (ticket("simple", "bob@OTHER"), choice(""), "matches none", "\"bob@OTHER\" matches none"),
        (ticket("simple", "a/b/c@EXAMPLE.COM"), choice(""), "two components", "two components"),
        (alice.clone(), layer, "use TLS", "security layer"),
        (alice.clone(), b"\x01\0\0\0".to_vec(), "is refused", "bad signature"),
        (alice.clone(), b"signed:\x01".to_vec(), "names no security layer", "names no security layer"),
        (alice, choice(&"a".repeat(5_000)), "too long", "too long"),
    ] {
        let mut client = Client::new(&broker);
        let why = client.log_in(&ticket, &choice).await.expect_err(told);
        assert!(why.contains(told) && !why.contains("/secret"), "{why}");
        let events = broker.take_events();
        let [event] = &events[..] else { panic!("{events:?}") };
        assert_eq!((event.outcome, event.method), (Outcome::Denied, AuthenticationMethod::Gssapi));
        assert!(event.reason.as_deref().is_some_and(|reason| reason.contains(audited)), "{event:?}");
        assert_eq!(client.user().await, None);
    }
}

#[tokio::test]
async fn a_client_authenticates_again_only_as_the_same_user() {
    let (broker, _gate) = start().await;
    let mut client = Client::new(&broker);
    for _ in 0..10 {
        assert_eq!(client.log_in(&ticket("simple", ALICE), &choice("")).await, Ok(()));
        assert_eq!(client.user().await.as_deref(), Some("alice"));
    }
    let refused = client.log_in(&ticket("simple", "bob@EXAMPLE.COM"), &choice("")).await;
    assert!(refused.expect_err("another user").contains("the same principal"));
    assert_eq!(client.user().await, None);
}

#[tokio::test]
async fn a_slow_library_and_large_tickets_delay_no_other_client() {
    let (broker, gate) = start().await;
    let slow = [ticket("slow", ALICE), vec![b' '; 60_000]].concat();
    let choice = choice("");
    // More than the threads that check tickets.
    let count = std::thread::available_parallelism().map_or(1, usize::from) + 2;
    let mut clients: Vec<Client> = (0..count).map(|_| Client::new(&broker)).collect();
    let mut logins: Vec<_> = clients.iter_mut().map(|client| Box::pin(client.log_in(&slow, &choice))).collect();
    for login in &mut logins {
        assert_eq!(login.now_or_never(), None);
    }
    let mut other = Client::new(&broker);
    other.handshake(1, "PLAIN").await;
    assert!(other.token(b"\0bob\0wrong").await.expect_err("it is checked").contains("password is wrong"));
    drop(gate);
    assert!(futures_util::future::join_all(logins).await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn the_wait_for_the_library_ends() {
    let (broker, _gate) = start().await;
    let (kerberos, _own_gate) = kerberos();
    let (address, until) = (peer().ip(), broker.broker.runtime.monotonic());
    let mut peer = Peer { address, validator: None, kerberos: Some(&kerberos), user: String::new(), until };
    let slow = ticket("slow", ALICE);
    let step = Exchange::Gssapi(Stage::Ticket).next(&broker.broker.security.authentication, &mut peer, &slow).await;
    assert!(step.expect_err("its time is over").to_string().contains("limits.authentication_ms"));
}

#[tokio::test]
async fn gssapi_does_not_allow_passwords_over_http() {
    let (broker, _gate) = start().await;
    let model = listener(&[SaslMechanism::Gssapi, SaslMechanism::OAuthBearer]);
    let (logins, last) = (HttpLogins::new("registry", &model).expect("it has SASL"), LastLogin::default());
    let why = logins.log_in(&broker.broker, &last, peer(), b"Basic YTpi").await.expect_err("no passwords").to_string();
    assert_eq!(why, "the header Authorization must have a token of the cluster's OAuth provider (Bearer)");
}
