//! The frames of one connection before its login, on a listener with GSSAPI, SCRAM and PLAIN.
//!
//! Each frame follows its length in two bytes. The broker has no users, and a fake in place of the Kerberos library. So a client
//! is logged in only after the fake has accepted its ticket and its signature, and no other request is served before.

use crate::target::{Seen, Target, about};
use bytes::Bytes;
use chronik_api::config::{Config, Durability, KerberosRules, Listener, Mechanisms, SaslMechanism};
use chronik_cluster::sasl::gssapi::{Accepted, Kerberos, SessionKey, TICKET_TAG, TicketError, Tickets};
use chronik_core::ids::NodeId;
use chronik_kafka::answer::{Answer, Dispatch};
use chronik_kafka::authentication::session::Session;
use chronik_kafka::authorizer;
use chronik_kafka::context::{ConnectionContext, ListenerContext};
use chronik_kafka::dispatch::Dispatcher;
use chronik_kafka::start::{self, Running};
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateRequest;
use chronik_proto_kafka::api::sasl_handshake::SaslHandshakeRequest;
use chronik_proto_kafka::{Request, Secret, encode_request};
use chronik_replicas::engines::Engines;
use chronik_replicas::metadata::settings::cluster_defaults;
use chronik_replicas::metadata::{MetadataLog, Options};
use chronik_replicas::partitions::NoPeers;
use chronik_runtime::Runtime;
use chronik_runtime::audit::{AuditEvent, AuditLog, Kind, Outcome};
use chronik_runtime::clock::Clock;
use chronik_runtime::identity::Identity;
use chronik_runtime::metrics::Metrics;
use chronik_storage_memory::MemoryEngine;
use std::future::poll_fn;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::task::Poll;

/// The target `login`.
pub struct Login;

const SIGNATURE: &[u8] = b"signed:";

/// What has happened on the current connection.
static IS_DENIED: AtomicBool = AtomicBool::new(false);
static HAS_SIGNED: AtomicBool = AtomicBool::new(false);
/// Each connection has its own address, so that earlier wrong passwords do not delay it.
static ADDRESS: AtomicU32 = AtomicU32::new(0);

/// Shared by all workers, which use it in turns.
static BROKER: LazyLock<Mutex<(tokio::runtime::Runtime, Running)>> = LazyLock::new(|| {
    let threads = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("threads");
    let running = threads.block_on(start_broker());
    Mutex::new((threads, running))
});

/// A ticket is the tag, a byte of flags, and the principal. It also records refusals, as the audit log.
struct Fake;

impl Tickets for Fake {
    fn accept(&self, token: &[u8]) -> Result<Accepted, TicketError> {
        let [TICKET_TAG, flags @ 0..=3, principal @ ..] = token else {
            return Err(TicketError::Refused(String::from_utf8_lossy(token).into_owned()));
        };
        let principal = String::from_utf8_lossy(principal).into_owned();
        let proof = if flags & 1 == 1 { b"proof".to_vec() } else { Vec::new() };
        Ok(Accepted { principal, is_anonymous: flags & 2 == 2, proof, key: Box::new(Fake) })
    }
}

impl SessionKey for Fake {
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, TicketError> {
        Ok([SIGNATURE, message].concat())
    }

    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, TicketError> {
        let message = token.strip_prefix(SIGNATURE).ok_or_else(|| TicketError::Refused("no signature".into()))?;
        HAS_SIGNED.store(true, Ordering::SeqCst);
        Ok(message.to_vec())
    }
}

impl AuditLog for Fake {
    fn wants(&self, _: Kind, _: Outcome) -> bool {
        true
    }

    fn record(&self, event: AuditEvent) {
        IS_DENIED.fetch_or(event.outcome == Outcome::Denied, Ordering::SeqCst);
    }
}

async fn start_broker() -> Running {
    let mut config = Config::default();
    config.topics.durability = Durability::Replicated;
    let runtime = Runtime::tokio(Clock::start()).expect("a thread");
    let engines = Arc::new(Engines::only("memory", Arc::new(MemoryEngine::new(16 << 20))));
    let options = Options::new(NodeId(config.node.id), cluster_defaults(&config, &engines));
    let metadata = MetadataLog::open(engines.registry.for_metadata().clone(), options, runtime.clone()).await;
    let metadata = metadata.expect("the log opens");
    metadata.register(None, Vec::new(), true, Vec::new()).await.expect("registered");
    let begun = start::begin(start::Parts {
        remote_store: None,
        stream_store: None,
        authorizer: authorizer::of(&config.authorization, &metadata),
        config,
        runtime,
        engines,
        metadata,
        metrics: Arc::new(Metrics::default()),
        channel: Arc::new(NoPeers),
        cluster: None,
        observer: None,
        coordinator_snapshots: Default::default(),
        audit: Arc::new(Fake),
        compaction: Default::default(),
    });
    let running = begun.await.expect("it begins").finish().await;
    let kerberos =
        Kerberos { tickets: Arc::new(Fake), rules: KerberosRules::default(), default_realm: Some("R".into()) };
    running.broker.security.authentication.accept_tickets([("kafka".to_owned(), kerberos)].into());
    running
}

fn connect(running: &Running) -> Dispatcher {
    let mut config = Listener { name: "kafka".into(), ..Listener::default() };
    config.sasl.mechanisms = Mechanisms(vec![SaslMechanism::Gssapi, SaslMechanism::ScramSha256, SaslMechanism::Plain]);
    let listener = ListenerContext { config, advertised_host: "localhost".into(), advertised_port: 9092 };
    // The address is only a label: there is no socket.
    let peer = SocketAddr::from((Ipv4Addr::from_bits(ADDRESS.fetch_add(1, Ordering::Relaxed)), 1));
    let connection = Arc::new(ConnectionContext::new(Arc::new(listener), peer, 1));
    Dispatcher {
        session: Session::begin(&running.broker, &connection).map(Box::new),
        broker: running.broker.clone(),
        connection,
        identity: Arc::new(Identity::anonymous()),
        elements_max: 10_000,
        forwards_to_controller: false,
    }
}

/// Whether the connection stays open after this frame.
async fn send(dispatcher: &mut Dispatcher, frame: &[u8]) -> bool {
    match dispatcher.dispatch(Bytes::copy_from_slice(frame)) {
        Err(_) => false,
        Ok(Answer::Ready(_) | Answer::Nothing) => true,
        Ok(Answer::Later(mut working) | Answer::InOrder(mut working) | Answer::Exclusive(mut working)) => {
            poll_fn(|context| match working.as_mut().poll(context) {
                // Does not wait for the delay of a refusal.
                Poll::Pending if IS_DENIED.load(Ordering::SeqCst) => Poll::Ready(false),
                polled => polled.map(|answer| answer.is_ok()),
            })
            .await
        }
    }
}

async fn converse(mut dispatcher: Dispatcher, mut input: &[u8]) -> Seen {
    let mut served = Vec::new();
    let mut has_handshake = false;
    while let Some((length, rest)) = input.split_first_chunk::<2>() {
        let (frame, rest) = rest.split_at(usize::from(u16::from_be_bytes(*length)).min(rest.len()));
        input = rest;
        if !send(&mut dispatcher, frame).await {
            return Seen::refused((served, about(frame.len())), None);
        }
        let key = frame.first_chunk().copied().map(i16::from_be_bytes);
        let of_login = [ApiVersionsRequest::KEY, SaslHandshakeRequest::KEY, SaslAuthenticateRequest::KEY];
        let key = key.filter(|key| of_login.contains(key));
        has_handshake |= key == Some(SaslHandshakeRequest::KEY) || frame.first() == Some(&TICKET_TAG);
        assert!(key.is_some() || has_handshake, "a frame is served that does not belong to a login");
        served.push(key);
        assert!(served.len() <= 20, "a client without a login may send any number of frames");
        match dispatcher.unauthenticated() {
            Ok(Some(_)) => {}
            Ok(None) => {
                assert!(HAS_SIGNED.load(Ordering::SeqCst), "a client is logged in without a proof");
                return Seen::taken(served);
            }
            Err(_) => break,
        }
    }
    Seen::refused(served, None)
}

fn request<R: Request>(request: &R, version: i16) -> Vec<u8> {
    encode_request(request, version, 1, Some("fuzz")).concat().split_off(4)
}

fn handshake(mechanism: &str, version: i16) -> Vec<u8> {
    request(&SaslHandshakeRequest { mechanism: mechanism.into() }, version)
}

fn token(token: &[u8], version: i16) -> Vec<u8> {
    request(&SaslAuthenticateRequest { auth_bytes: Secret(Bytes::copy_from_slice(token)) }, version)
}

impl Target for Login {
    fn name(&self) -> &'static str {
        "login"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let versions = request(&ApiVersionsRequest::default(), 0);
        let (simple, mutual) = (b"\x60\0alice@R".to_vec(), b"\x60\x01app/host@R".to_vec());
        let (choice, named) = (b"signed:\x01\0\0\0".to_vec(), b"signed:\x01\0\0\0alice@R".to_vec());
        let connections = [
            vec![versions.clone(), handshake("GSSAPI", 1), token(&simple, 2), token(&named, 2)],
            vec![handshake("GSSAPI", 1), token(&mutual, 0), token(b"", 1), token(&choice, 1)],
            vec![handshake("GSSAPI", 0), mutual, Vec::new(), choice.clone()],
            vec![versions, simple, choice],
        ];
        let with_length = |frame: Vec<u8>| [(frame.len() as u16).to_be_bytes().to_vec(), frame].concat();
        connections.into_iter().map(|frames| frames.into_iter().flat_map(with_length).collect()).collect()
    }

    fn feed(&self, input: &[u8]) -> Seen {
        let broker = BROKER.lock().unwrap_or_else(PoisonError::into_inner);
        let (threads, running) = &*broker;
        IS_DENIED.store(false, Ordering::SeqCst);
        HAS_SIGNED.store(false, Ordering::SeqCst);
        threads.block_on(async { converse(connect(running), input).await })
    }

    /// With the handshakes of the other mechanisms, which no seed can complete.
    fn words(&self) -> &[&'static [u8]] {
        &[
            b"\0\x11\0\x11\0\0\0\0\0\x01\xff\xff\0\x05PLAIN\0\x04\0a\0b",
            b"\0\x19\0\x11\0\0\0\0\0\x01\xff\xff\0\x0dSCRAM-SHA-256\0\x0cn,,n=a,r=abc",
            b"\x60",
            b"signed:",
            b"@R",
            b"WELLKNOWN/ANONYMOUS",
            b"kafka@",
        ]
    }

    fn input_bytes_max(&self) -> usize {
        1024
    }

    /// The broker and its runtime are started on the calling thread.
    fn more_memory_bytes(&self) -> usize {
        64 << 20
    }
}
