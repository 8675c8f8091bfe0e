//! One connection to a broker, with the requests that are in flight on it.
//!
//! **Invariant:** a connection that has failed is never used again, so a late response is never taken for that of another
//! request.

use super::security::{Login, Mechanism, Security};
use super::stream::Stream;
use super::{ClientError, check, kerberos, sasl};
use bytes::Bytes;
use chronik_gssapi::HostName;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::chronik_backup::ChronikBackupRequest;
use chronik_proto_kafka::api::chronik_mirror::ChronikMirrorRequest;
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateRequest;
use chronik_proto_kafka::api::sasl_handshake::SaslHandshakeRequest;
use chronik_proto_kafka::{ErrorCode, Request, Secret, decode_response, encode_request};
use chronik_wire::error::TlsFault;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The client id in the broker's logs and metrics, and the name of the software. Brokers send batches without records only to
/// software of this name.
const CLIENT_ID: &str = "chronik-cli";

/// The most requests in flight: as many batches as brokers remember of an idempotent producer. A further one waits.
const IN_FLIGHT_MAX: usize = 5;

/// The longest pause that a broker can demand.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// The part of a session after which the client logs in again. The rest is for requests on their way.
const SESSION_USED_MAX: f64 = 0.8;

/// Where a connection puts a response. The connection drops its reference then, or when it fails.
type Slot = Arc<OnceLock<Result<Bytes, ClientError>>>;

/// A request that was sent. If it is dropped, its response is discarded.
pub struct Pending<R> {
    pub(super) address: String,
    version: i16,
    slot: Slot,
    request: PhantomData<fn() -> R>,
}

impl<R: Request> Pending<R> {
    pub(super) fn is_in_flight(&self) -> bool {
        Arc::strong_count(&self.slot) > 1
    }

    /// The response to a request that is no longer in flight.
    pub(super) fn response(self) -> Result<R::Response, ClientError> {
        let (address, api) = (self.address, R::NAME);
        let Some(frame) = Arc::into_inner(self.slot).and_then(OnceLock::into_inner) else {
            return Err(ClientError::Closed { address, api });
        };
        let decoded = decode_response::<R>(frame?, self.version).map(|(_, response)| response);
        decoded.map_err(|why| ClientError::InvalidResponse { address, api, why: why.to_string() })
    }
}

struct InFlight {
    api: &'static str,
    correlation_id: i32,
    /// How long the response may take after the one before it.
    timeout: Duration,
    slot: Slot,
}

pub(super) fn versions_request() -> ApiVersionsRequest {
    let (client_software_name, client_software_version) = (CLIENT_ID.into(), env!("CARGO_PKG_VERSION").into());
    ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() }
}

/// A connection with the versions that its broker supports.
pub(super) struct Connection {
    pub address: String,
    pub stream: Box<dyn Stream>,
    security: Security,
    timeout: Duration,
    versions: BTreeMap<i16, (i16, i16)>,
    correlation_id: i32,
    in_flight: VecDeque<InFlight>,
    /// When the first request in flight became the first.
    waits_since: Instant,
    pub has_failed: bool,
    /// The broker throttles this client until then (KIP-219).
    pub paused_until: Instant,
    /// When and how the client must log in again (KIP-368).
    next_login: Option<(Instant, Mechanism)>,
    /// What the Kerberos tickets of all its logins are for.
    host_name: HostName,
}

impl Connection {
    /// Connects and logs in. If no mechanism is given, the strongest one that the listener offers is used.
    pub fn open(
        address: &str,
        connect: impl Fn() -> Result<Box<dyn Stream>, ClientError>,
        timeout: Duration,
        security: &Security,
    ) -> Result<Self, ClientError> {
        let log_in_with = |mechanism, host_name| {
            let mut connection = Self {
                address: address.to_owned(),
                stream: connect()?,
                security: security.clone(),
                timeout,
                versions: BTreeMap::new(),
                correlation_id: 0,
                in_flight: VecDeque::new(),
                waits_since: Instant::now(),
                has_failed: false,
                paused_until: Instant::now(),
                next_login: None,
                host_name,
            };
            connection.fetch_versions()?;
            connection.log_in(mechanism).map(|()| connection)
        };
        let log_in = |mechanism| log_in_with(mechanism, HostName::Given);
        let chosen = match &security.login {
            Some(Login::Password { mechanism, .. }) => *mechanism,
            Some(Login::Kerberos(login)) => {
                return kerberos::log_in(address, login, timeout, |host_name| {
                    log_in_with(Mechanism::Gssapi, host_name)
                });
            }
            Some(Login::Token(_)) | None => Some(Mechanism::OAuthBearer),
        };
        let refused = match log_in(chosen.unwrap_or(Mechanism::ScramSha512)) {
            Err(refused) if chosen.is_none() => refused,
            done => return done,
        };
        let ClientError::Mechanism { offered, .. } = &refused else { return Err(refused) };
        // A password is only sent as it is over an encrypted connection, unless PLAIN was chosen.
        let is_usable = |mechanism: &Mechanism| match mechanism {
            Mechanism::OAuthBearer | Mechanism::Gssapi => false,
            Mechanism::Plain => security.tls.is_some(),
            Mechanism::ScramSha512 | Mechanism::ScramSha256 => true,
        };
        let is_offered = |mechanism: &Mechanism| offered.iter().any(|name| name == mechanism.name());
        // The listener has closed the first connection.
        Mechanism::ALL.into_iter().find(|one| is_usable(one) && is_offered(one)).map_or(Err(refused), log_in)
    }

    /// Logs in, if the client has a login.
    fn log_in(&mut self, mechanism: Mechanism) -> Result<(), ClientError> {
        let Some(login) = self.security.login.clone() else { return Ok(()) };
        let address = self.address.clone();
        let no_such =
            |offered| ClientError::Mechanism { address: address.clone(), mechanism: mechanism.name(), offered };
        if !self.versions.contains_key(&SaslHandshakeRequest::KEY) {
            return Err(no_such(Vec::new()));
        }
        let answer = self.ask(&SaslHandshakeRequest { mechanism: mechanism.name().into() }, 1)?;
        if answer.error_code != 0 {
            return Err(no_such(answer.mechanisms.iter().map(|name| name.to_string()).collect()));
        }
        let version = self.version::<SaslAuthenticateRequest>(i16::MAX)?;
        sasl::exchange(&address, &login, mechanism, self.host_name, self.timeout, |message| {
            let asked = Instant::now();
            let answer = self.ask(&SaslAuthenticateRequest { auth_bytes: Secret(message.into()) }, version)?;
            if answer.error_code != 0 {
                let why = answer.error_message.unwrap_or_else(|| ErrorCode(answer.error_code).to_string().into());
                return Err(sasl::refused(&address, &login, why));
            }
            let lifetime = u64::try_from(answer.session_lifetime_ms).ok().filter(|ms| *ms > 0);
            let at = lifetime.and_then(|ms| asked.checked_add(Duration::from_millis(ms).mul_f64(SESSION_USED_MAX)));
            self.next_login = at.map(|at| (at, mechanism));
            Ok(answer.auth_bytes.0)
        })
    }

    fn fetch_versions(&mut self) -> Result<(), ClientError> {
        let request = versions_request();
        let mut answer = self.ask(&request, 3);
        // A broker that does not support version 3 answers in version 0, with or without its own range (KIP-511).
        if matches!(&answer, Ok(known) if ErrorCode(known.error_code) == ErrorCode::UNSUPPORTED_VERSION)
            || matches!(answer, Err(ClientError::InvalidResponse { .. })) && !self.has_failed
        {
            answer = self.ask(&request, 0);
        }
        let answer = answer?;
        check(answer.error_code, None, || format!("requesting the versions of {}", self.address))?;
        let ranges = answer.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version)));
        self.versions = ranges.collect();
        // They are not advertised. A broker without them closes the connection.
        let own = [ChronikBackupRequest::KEY, ChronikOperationRequest::KEY, ChronikMirrorRequest::KEY];
        self.versions.extend(own.map(|key| (key, (0, 0))));
        Ok(())
    }

    /// The latest common version, at most `newest`.
    pub fn version<R: Request>(&self, newest: i16) -> Result<i16, ClientError> {
        let (address, api) = (self.address.clone(), R::NAME);
        let Some((min, max)) = self.versions.get(&R::KEY).copied() else {
            return Err(ClientError::NotServed { address, api });
        };
        let ours = *R::VERSIONS.start()..=newest.min(*R::VERSIONS.end());
        let version = max.min(*ours.end());
        if version >= min.max(*ours.start()) {
            return Ok(version);
        }
        let (theirs, ours) = (format!("{min}–{max}"), format!("{}–{}", ours.start(), ours.end()));
        Err(ClientError::NoCommonVersion { address, api, theirs, ours })
    }

    /// Waits until the connection may take another request. `None` if it can take no more.
    pub fn prepared(mut self) -> Option<Self> {
        self.read_while(|connection| connection.in_flight.len() >= IN_FLIGHT_MAX);
        std::thread::sleep(self.paused_until.saturating_duration_since(Instant::now()));
        if let Some((_, mechanism)) = self.next_login.filter(|(at, _)| *at <= Instant::now()) {
            self.read_while(|_| true);
            // If this fails, the login of a new connection says why.
            self.has_failed = self.is_closed() || self.log_in(mechanism).is_err();
        }
        (!self.is_closed()).then_some(self)
    }

    /// Whether the connection has failed, or the broker has closed it while it was idle.
    pub fn is_closed(&mut self) -> bool {
        // Without a request in flight, the only thing to read is the end.
        self.has_failed || self.in_flight.is_empty() && self.stream.is_readable(Duration::ZERO).unwrap_or(true)
    }

    /// Delays further requests by the throttle time of a response.
    pub fn pause(&mut self, throttle_time_ms: i32) {
        let pause = Duration::from_millis(u64::try_from(throttle_time_ms).unwrap_or(0)).min(PAUSE_MAX);
        self.paused_until = self.paused_until.max(Instant::now() + pause);
    }

    /// Sends a request without waiting for a response, which may take `timeout`.
    pub fn write<R: Request>(&mut self, request: &R, version: i16, timeout: Duration) -> Result<(), ClientError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let client_id = self.security.client_id.unwrap_or(CLIENT_ID);
        let frame = encode_request(request, version, self.correlation_id, Some(client_id));
        self.stream.send(&frame, timeout).map_err(|why| self.fail(R::NAME, why))
    }

    /// Sends a request that has a response.
    pub fn send<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<Pending<R>, ClientError> {
        self.write(request, version, timeout)?;
        if self.in_flight.is_empty() {
            self.waits_since = Instant::now();
        }
        let (correlation_id, slot) = (self.correlation_id, Slot::default());
        self.in_flight.push_back(InFlight { api: R::NAME, correlation_id, timeout, slot: slot.clone() });
        Ok(Pending { address: self.address.clone(), version, slot, request: PhantomData })
    }

    fn ask<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, ClientError> {
        let pending = self.send(request, version, self.timeout)?;
        self.read_while(|_| true);
        pending.response()
    }

    /// Waits for responses while the condition holds and a request is in flight.
    pub fn read_while(&mut self, condition: impl Fn(&Self) -> bool) {
        while let Some(&InFlight { api, correlation_id, timeout, .. }) =
            self.in_flight.front().filter(|_| condition(self))
        {
            let left = timeout.saturating_sub(self.waits_since.elapsed());
            let frame = match self.stream.is_readable(left) {
                Ok(true) => self.stream.receive(),
                Ok(false) if left.is_zero() => Err(io::ErrorKind::TimedOut.into()),
                Ok(false) => continue,
                Err(why) => Err(why),
            };
            let frame = frame.and_then(|frame| match frame.starts_with(&correlation_id.to_be_bytes()) {
                true => Ok(frame),
                false => Err(io::Error::new(io::ErrorKind::InvalidData, "it answers another request")),
            });
            if let Some(InFlight { slot, .. }) = self.in_flight.pop_front() {
                slot.get_or_init(|| frame.map_err(|why| self.fail(api, why)));
            }
            self.waits_since = Instant::now();
        }
    }

    /// Gives up the connection and all requests in flight.
    fn fail(&mut self, api: &'static str, why: io::Error) -> ClientError {
        self.has_failed = true;
        self.in_flight.clear();
        let address = self.address.clone();
        if let Some(tls) = &self.security.tls
            && why.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())
        {
            // A client without an accepted certificate learns of it only now.
            return ClientError::Tls { address, why: TlsFault::of(&why, tls.has_certificate) };
        }
        match why.kind() {
            io::ErrorKind::Unsupported => ClientError::NeedsTls { address },
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => ClientError::TimedOut { address, api },
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
                ClientError::Closed { address, api }
            }
            io::ErrorKind::InvalidData => ClientError::InvalidResponse { address, api, why: why.to_string() },
            _ => ClientError::Broken { address, api, why },
        }
    }
}
