//! Transport over QUIC (RFC 9000): one stream per lane, always encrypted.
//!
//! - [`socket`]: quinn's configuration and the UDP socket.
//! - [`runtime`]: runs quinn's tasks, and combines their datagrams.
//! - [`clock`]: the time of quinn, without the pauses of this process.
//! - [`incoming`]: accepts lanes.
//! - [`lane`]: a stream as a lane.
//! - [`path`]: the statistics of a connection.
//! - [`mtu`]: the initial size of datagrams.
//!
//! **Lanes to an endpoint share a connection as long as one of them exists.** The next lane after that creates a new
//! connection. So after a peer was killed and restarted, no lane uses the connection to its former process, which would only
//! fail after a time-out.
//!
//! A lane that is not read does not block others: each stream has its own window, and the connection's window is as large as
//! several of them. A stream's priority depends on its class, so that small urgent frames are sent first.

#![forbid(unsafe_code)]

mod clock;
mod incoming;
mod lane;
mod mtu;
mod path;
mod runtime;
mod socket;

use async_trait::async_trait;
use chronik_link::addresses::connect_from;
use chronik_link::tls::{self, Certified, Credentials, Tls};
use chronik_link::{Congestion, Endpoint, Incoming, Lane, LaneClass, Link, LinkError};
use incoming::QuicIncoming;
use path::ConnectionPath;
use quinn::Connection;
use rustls::pki_types::CertificateDer;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError, Weak};

const NAME: &str = "quic";

/// The options of the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Maximum size of a datagram in bytes. Larger datagrams need fewer system calls and encryption operations. A
    /// connection starts with the size that its network interface supports and probes for larger ones up to this limit.
    /// If the path supports less, 1200 bytes are used until a larger size is found.
    pub mtu_bytes: u16,
    /// Whether several datagrams are passed to the kernel in one call.
    pub segmentation_offload: bool,
    /// quinn's BBR is experimental: it does not slow down enough at a bottleneck.
    pub congestion: Congestion,
    /// Bytes that a peer may send on a lane before they are read.
    pub stream_window_bytes: u32,
    /// Bytes that a peer may send on all lanes together.
    pub connection_window_bytes: u32,
    /// The assumed round-trip time before one is measured. If it is too long, early losses are repaired late.
    pub initial_rtt_ms: u32,
    /// Size of the socket's send and receive buffers in the operating system, which may use less.
    pub socket_buffer_bytes: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            mtu_bytes: 6_000,
            segmentation_offload: true,
            congestion: Congestion::Cubic,
            stream_window_bytes: 16 << 20,
            connection_window_bytes: 64 << 20,
            initial_rtt_ms: 2,
            socket_buffer_bytes: 8 << 20,
        }
    }
}

/// The minimum datagram size that every network supports (RFC 9000, section 14).
pub const MTU_BYTES_MIN: u16 = 1_200;

/// Why the transport cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetupError {
    #[error("QUIC is never without TLS: it needs cluster.tls.cert, .key and .ca (`chronik cluster certs` makes them)")]
    NoTls,
    #[error("the TLS configuration cannot be used with QUIC: {0}")]
    Tls(String),
}

/// A connection that is closed when the last reference is dropped.
#[derive(Debug)]
struct Held(Connection, Arc<ConnectionPath>);

impl Held {
    fn new(connection: Connection) -> Arc<Self> {
        Arc::new_cyclic(|held| Self(connection, Arc::new(ConnectionPath(held.clone()))))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.close(0u32.into(), b"");
    }
}

/// Holds the connection to an endpoint. It is locked while the connection is made, which may take long. Each endpoint
/// has its own lock, so that an unresponsive node does not delay dialling others.
type ConnectionCell = tokio::sync::Mutex<Weak<Held>>;

/// The QUIC transport.
pub struct QuicLink {
    client: quinn::ClientConfig,
    server: quinn::ServerConfig,
    credentials: Credentials,
    options: Options,
    local_address: Option<IpAddr>,
    /// The sockets for outgoing connections, by address family. Created on first use, inside the Tokio runtime.
    diallers: Mutex<BTreeMap<bool, quinn::Endpoint>>,
    connections: Mutex<BTreeMap<(String, u16), Arc<ConnectionCell>>>,
}

/// Gives up the sockets for outgoing connections when an attempt fails or is abandoned. A firewall that drops the packets of one
/// connection knows it by its ports, so the next attempt needs another port. Open connections keep their socket.
struct ChangePorts<'a>(&'a QuicLink);

impl Drop for ChangePorts<'_> {
    fn drop(&mut self) {
        self.0.diallers.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

impl QuicLink {
    pub fn new(tls: Option<Tls>, options: Options) -> Result<Self, SetupError> {
        let tls = tls.ok_or(SetupError::NoTls)?;
        let (client, server) = socket::configs(&tls)?;
        Ok(Self {
            client,
            server,
            credentials: tls.credentials,
            options,
            local_address: None,
            diallers: Mutex::default(),
            connections: Default::default(),
        })
    }

    /// Outgoing connections leave from this address. By default, the operating system chooses it.
    pub fn with_local_address(mut self, local_address: Option<IpAddr>) -> Self {
        self.local_address = local_address;
        self
    }

    fn dialler(&self, is_ipv6: bool) -> std::io::Result<quinn::Endpoint> {
        let mut diallers = self.diallers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(made) = diallers.get(&is_ipv6) {
            return Ok(made.clone());
        }
        let any: IpAddr = if is_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let made = socket::endpoint(SocketAddr::new(self.local_address.unwrap_or(any), 0), None, &self.options)?;
        diallers.insert(is_ipv6, made.clone());
        Ok(made)
    }

    async fn connect(&self, to: &Endpoint) -> Result<Connection, LinkError> {
        let attempt = |address: SocketAddr| {
            let dialler = self.dialler(address.is_ipv6())?;
            // The host name does not matter; the certificate must name the right node.
            let name = if to.host.contains(':') { "chronik" } else { to.host.as_str() };
            let mut client = self.client.clone();
            client.transport_config(Arc::new(socket::transport(&self.options, address)));
            let connecting = dialler.connect_with(client, address, name).map_err(std::io::Error::other)?;
            Ok(async move { connecting.await.map_err(refused) })
        };
        let change_ports = ChangePorts(self);
        let connection = connect_from(self.local_address, to, attempt).await?;
        std::mem::forget(change_ports);
        Ok(connection)
    }

    /// Returns the connection that other lanes to this endpoint use, or creates one.
    async fn connection(&self, to: &Endpoint) -> Result<Arc<Held>, LinkError> {
        let cell = {
            let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
            // Entries that are being dialled are referenced elsewhere. Of the others, only open connections are kept.
            connections.retain(|_, cell| {
                Arc::strong_count(cell) > 1 || cell.try_lock().is_ok_and(|held| held.strong_count() > 0)
            });
            connections.entry((to.host.clone(), to.port)).or_default().clone()
        };
        // Serialised, so that lanes of a session that are dialled at the same time share a connection.
        let mut cell = cell.lock().await;
        let open = cell.upgrade();
        if let Some(open) = open.filter(|open| open.0.close_reason().is_none()) {
            return Ok(open);
        }
        let held = Held::new(self.connect(to).await?);
        *cell = Arc::downgrade(&held);
        Ok(held)
    }
}

#[async_trait]
impl Link for QuicLink {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn listen(&self, at: SocketAddr) -> Result<Box<dyn Incoming>, LinkError> {
        let endpoint = socket::endpoint(at, Some(self.server.clone()), &self.options);
        let endpoint = endpoint.map_err(LinkError::Unreachable)?;
        Ok(Box::new(QuicIncoming::new(endpoint, self.server.clone(), self.options)))
    }

    async fn dial(&self, to: &Endpoint, class: LaneClass) -> Result<Lane, LinkError> {
        let held = self.connection(to).await?;
        let (send, receive) = held.0.open_bi().await.map_err(refused)?;
        let priority = match class {
            LaneClass::Control => 3,
            LaneClass::Append => 2,
            LaneClass::Replication(_) => 1,
            LaneClass::Bulk => 0,
        };
        // This only fails if the stream is closed, and it was just opened.
        let _ = send.set_priority(priority);
        lane::lane(held, send, receive)
    }

    fn credentials(&self) -> Option<&Credentials> {
        Some(&self.credentials)
    }
}

/// A peer's verified certificate.
fn certified(connection: &Connection) -> Result<Certified, LinkError> {
    let identity =
        connection.peer_identity().and_then(|identity| identity.downcast::<Vec<CertificateDer<'static>>>().ok());
    Certified::of_peer(identity.as_deref().map(Vec::as_slice))
}

/// The error for a connection that has ended or could not be made.
fn refused(why: quinn::ConnectionError) -> LinkError {
    use quinn::ConnectionError::{ConnectionClosed, TimedOut, TransportError};
    /// TLS alerts are transport errors from this number on (RFC 9001, section 4.8).
    const CRYPTO: u64 = 0x100;
    let (code, own_reason) = match &why {
        TransportError(error) => (u64::from(error.code), Some(error.reason.clone())),
        ConnectionClosed(close) => (u64::from(close.error_code), None),
        TimedOut => return LinkError::Unreachable(std::io::ErrorKind::TimedOut.into()),
        _ => return LinkError::Broken(std::io::Error::other(why)),
    };
    let Some(alert) = code.checked_sub(CRYPTO).and_then(|alert| u8::try_from(alert).ok()) else {
        return LinkError::Broken(std::io::Error::other(why));
    };
    // A reason is debug output of rustls, which contains words only if this node's verifier has refused a certificate.
    let words = std::io::Error::other(match own_reason.as_deref().map(chronik_tls::explanation_in) {
        Some(Some(explanation)) => explanation.to_owned(),
        Some(None) => format!("this node has ended the handshake with TLS alert {alert}: check the peer's cluster.tls"),
        None => chronik_tls::explain_alert(alert.into()),
    });
    match (tls::is_about_certificates(alert), own_reason.is_some()) {
        (true, true) => LinkError::Untrusted(words),
        (true, false) => LinkError::NotTrusted(words),
        (false, _) => LinkError::Broken(words),
    }
}

// Only Linux reports the datagram size of a route.
#[cfg(test)]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod tests {
    use super::*;
    use chronik_conformance::link::authority::Authority;
    use chronik_core::ids::NodeId;
    use std::process::Command;

    /// The expected size of the first datagrams when the test below runs this one in a separate process.
    const EXPECTED: &str = "CHRONIK_TEST_DATAGRAM_BYTES";

    #[tokio::test(flavor = "multi_thread")]
    async fn a_connection_starts_with_the_datagram_size_of_its_interface() {
        // The loopback interface supports the configured size.
        let expected =
            std::env::var(EXPECTED).map_or(Options::default().mtu_bytes, |text| text.parse().expect("a size"));
        let authority = Authority::new();
        let link =
            |node| QuicLink::new(Some(authority.node(node)), Options::default()).expect("there are certificates");
        let mut incoming = link(1).listen(([127, 0, 0, 1], 0).into()).await.expect("a free port");
        let at = incoming.local_address().expect("it is bound");
        let accepted = tokio::spawn(async move { incoming.accept().await.is_ok() });
        let to = Endpoint { node: NodeId(1), host: at.ip().to_string(), port: at.port() };
        let held = link(2).connection(&to).await.expect("it is there");
        assert_eq!(held.0.stats().path.current_mtu, expected);
        accepted.abort();
    }

    #[test]
    fn over_ethernet_a_connection_starts_with_ethernets_datagram_size() {
        let network = |script: &str| {
            let mut command = Command::new("unshare");
            command.args(["--user", "--map-root-user", "--net", "sh", "-c", script, "sh"]);
            command
        };
        if !network("ip link set lo up mtu 1500").status().is_ok_and(|status| status.success()) {
            eprintln!("NOT RUN: a separate network namespace cannot be created here");
            return;
        }
        let this = std::env::current_exe().expect("a running program has a path");
        let again = network("ip link set lo up mtu 1500 && exec \"$@\"")
            .arg(this)
            .args(["--exact", "tests::a_connection_starts_with_the_datagram_size_of_its_interface"])
            .env(EXPECTED, "1472")
            .output()
            .expect("it runs");
        let said = String::from_utf8_lossy(&again.stdout);
        assert!(again.status.success() && said.contains("1 passed"), "{said}");
    }
}
