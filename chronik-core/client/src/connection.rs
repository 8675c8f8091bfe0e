//! One connection to a broker.

use super::sasl::Exchange;
use super::security::{Login, Mechanism, Security, Tls};
use super::stream::{self, Stream};
use super::{ClientError, check};
use bytes::Bytes;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::chronik_backup::ChronikBackupRequest;
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateRequest;
use chronik_proto_kafka::api::sasl_handshake::SaslHandshakeRequest;
use chronik_proto_kafka::{ErrorCode, Request, Secret, decode_response, encode_request};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// The client id in the broker's logs and metrics.
const CLIENT_ID: &str = "chronik-cli";

/// The maximum size of a response: larger than any fetch requests.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// A connection with the versions that its broker supports.
pub(super) struct Connection {
    pub address: String,
    stream: Stream,
    tls: Option<Tls>,
    client_id: &'static str,
    versions: BTreeMap<i16, (i16, i16)>,
    correlation_id: i32,
}

impl Connection {
    /// Connects and logs in. If no mechanism is given, the strongest one that the listener offers is used.
    pub fn open(address: &str, timeout: Duration, security: &Security) -> Result<Self, ClientError> {
        let Some(login) = &security.login else { return Self::connect(address, timeout, security) };
        let (chosen, first) = match login {
            Login::Password { mechanism, .. } => (*mechanism, Mechanism::ScramSha512),
            Login::Token(_) => (Some(Mechanism::OAuthBearer), Mechanism::OAuthBearer),
        };
        let log_in = |mechanism| {
            let mut connection = Self::connect(address, timeout, security)?;
            connection.log_in(login, mechanism, timeout)?;
            Ok(connection)
        };
        let refused = match log_in(chosen.unwrap_or(first)) {
            Err(refused @ ClientError::Mechanism { .. }) if chosen.is_none() => refused,
            done => return done,
        };
        let ClientError::Mechanism { offered, .. } = &refused else { return Err(refused) };
        // A password is only sent as it is over an encrypted connection, unless PLAIN was chosen.
        let is_usable = |mechanism: &Mechanism| match mechanism {
            Mechanism::OAuthBearer => false,
            Mechanism::Plain => security.tls.is_some(),
            Mechanism::ScramSha512 | Mechanism::ScramSha256 => true,
        };
        let is_offered = |mechanism: &Mechanism| offered.iter().any(|name| name == mechanism.name());
        match Mechanism::ALL.into_iter().find(|mechanism| is_usable(mechanism) && is_offered(mechanism)) {
            // The listener has closed the first connection.
            Some(mechanism) => log_in(mechanism),
            None => Err(refused),
        }
    }

    fn connect(address: &str, timeout: Duration, security: &Security) -> Result<Self, ClientError> {
        let unreachable = |why| ClientError::Unreachable { address: address.to_owned(), why };
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
        for candidate in address.to_socket_addrs().map_err(unreachable)? {
            match TcpStream::connect_timeout(&candidate, timeout) {
                Ok(socket) => {
                    socket.set_nodelay(true).map_err(unreachable)?;
                    socket.set_write_timeout(Some(timeout)).map_err(unreachable)?;
                    socket.set_read_timeout(Some(timeout)).map_err(unreachable)?;
                    let stream = Stream::open(socket, security.tls.as_ref(), address)?;
                    return Self::begin(address, stream, timeout, security);
                }
                Err(why) => last = why,
            }
        }
        Err(unreachable(last))
    }

    /// Requests the versions of the broker.
    pub fn begin(address: &str, stream: Stream, timeout: Duration, security: &Security) -> Result<Self, ClientError> {
        let mut connection = Self {
            address: address.to_owned(),
            stream,
            tls: security.tls.clone(),
            client_id: security.client_id.unwrap_or(CLIENT_ID),
            versions: BTreeMap::from([(ApiVersionsRequest::KEY, (0, 3))]),
            correlation_id: 0,
        };
        connection.fetch_versions(timeout)?;
        Ok(connection)
    }

    fn log_in(&mut self, login: &Login, mechanism: Mechanism, timeout: Duration) -> Result<(), ClientError> {
        let address = self.address.clone();
        let no_such =
            |offered| ClientError::Mechanism { address: address.clone(), mechanism: mechanism.name(), offered };
        if !self.versions.contains_key(&SaslHandshakeRequest::KEY) {
            return Err(no_such(Vec::new()));
        }
        let request = SaslHandshakeRequest { mechanism: mechanism.name().into() };
        let answer = self.ask_in(&request, 1, timeout)?;
        if answer.error_code != 0 {
            return Err(no_such(answer.mechanisms.iter().map(|name| name.to_string()).collect()));
        }
        let user = match login {
            Login::Password { user, .. } => user.clone(),
            Login::Token(file) => format!("the token in {}", file.display()),
        };
        let refused = |why: String| ClientError::Login { address: address.clone(), user: user.clone(), why };
        let version = self.version::<SaslAuthenticateRequest>(i16::MAX)?;
        let mut exchange = Exchange::new(login, mechanism)?;
        let mut received = Secret::default();
        while let Some(message) = exchange.answer(&received).map_err(|why| refused(why.0))? {
            let request = SaslAuthenticateRequest { auth_bytes: Secret(message.into()) };
            let answer = self.ask_in(&request, version, timeout)?;
            if answer.error_code != 0 {
                let message = answer.error_message.map(|message| message.to_string());
                return Err(refused(message.unwrap_or_else(|| ErrorCode(answer.error_code).to_string())));
            }
            received = answer.auth_bytes;
        }
        Ok(())
    }

    fn fetch_versions(&mut self, timeout: Duration) -> Result<(), ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_ID.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let mut answer = self.ask_in(&request, 3, timeout);
        // A broker that does not support version 3 answers in version 0, with or without its own range (KIP-511).
        if matches!(&answer, Ok(known) if ErrorCode(known.error_code) == ErrorCode::UNSUPPORTED_VERSION)
            || matches!(answer, Err(ClientError::InvalidResponse { .. }))
        {
            answer = self.ask_in(&request, 0, timeout);
        }
        let answer = answer?;
        check(answer.error_code, None, || format!("requesting the versions of {}", self.address))?;
        let ranges = answer.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version)));
        self.versions = ranges.collect();
        // They are not advertised. A broker without them closes the connection.
        self.versions.extend([ChronikBackupRequest::KEY, ChronikOperationRequest::KEY].map(|key| (key, (0, 0))));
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

    pub fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<i32, ClientError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = encode_request(request, version, self.correlation_id, Some(self.client_id));
        for part in frame {
            self.stream.write_all(&part).map_err(|why| self.broken::<R>(why))?;
        }
        self.stream.flush().map_err(|why| self.broken::<R>(why))?;
        Ok(self.correlation_id)
    }

    pub fn ask_in<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        self.stream.set_timeout(timeout).map_err(|why| self.broken::<R>(why))?;
        let correlation_id = self.send(request, version)?;
        let frame = self.receive().map_err(|why| self.broken::<R>(why))?;
        let invalid = |why| ClientError::InvalidResponse { address: self.address.clone(), api: R::NAME, why };
        let (echoed, answer) = decode_response::<R>(frame, version).map_err(|why| invalid(why.to_string()))?;
        if echoed != correlation_id {
            return Err(invalid(format!("it answers request {echoed}, not {correlation_id}")));
        }
        Ok(answer)
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        if stream::is_tls(length) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > RESPONSE_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("its length is {length} bytes")));
        }
        // The buffer grows as bytes arrive, since the length may be wrong.
        let mut frame = Vec::new();
        if Read::by_ref(&mut self.stream).take(length as u64).read_to_end(&mut frame)? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(frame.into())
    }

    fn broken<R: Request>(&self, why: io::Error) -> ClientError {
        let (address, api) = (self.address.clone(), R::NAME);
        if let Some(tls) = &self.tls
            && why.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())
        {
            // A client without an accepted certificate learns of it only now.
            return ClientError::Tls { address, why: stream::explain(&why, tls) };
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
