//! quinn's configuration and the UDP socket.

use crate::{MTU_BYTES_MIN, Options, SetupError, clock, mtu};
use chronik_link::Congestion;
use chronik_link::tls::Tls;
use quinn::congestion::{BbrConfig, CubicConfig, NewRenoConfig};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{EndpointConfig, IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt};
use rustix::io::Errno;
use rustix::net::sockopt;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

/// The ALPN protocol.
const PROTOCOL: &[u8] = b"chronik";
/// Time after which an idle connection fails. Sessions detect silence themselves, and sooner.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// Interval of keep-alive packets on an idle connection.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
// A pause counts for less than the idle time, and the gaps of an idle connection are no pauses.
const _: () = assert!(KEEP_ALIVE.as_millis() + clock::GAP_MAX.as_millis() < IDLE_MAX.as_millis());
const _: () = assert!(KEEP_ALIVE.as_millis() < clock::GAP_MAX.as_millis());
/// Maximum number of lanes on a connection: enough for a few sessions, since one may begin while another ends.
const LANES_MAX: u32 = 256;

/// The configurations for both directions. Each connection adds its own [`transport`] configuration.
pub fn configs(tls: &Tls) -> Result<(quinn::ClientConfig, quinn::ServerConfig), SetupError> {
    let unusable = |why: &dyn std::fmt::Display| SetupError::Tls(why.to_string());
    let mut client = (*tls.client).clone();
    client.alpn_protocols = vec![PROTOCOL.to_vec()];
    let client = QuicClientConfig::try_from(client).map_err(|why| unusable(&why))?;
    let client = quinn::ClientConfig::new(Arc::new(client));
    let mut server = (*tls.server).clone();
    server.alpn_protocols = vec![PROTOCOL.to_vec()];
    let server = QuicServerConfig::try_from(server).map_err(|why| unusable(&why))?;
    let mut server = quinn::ServerConfig::with_crypto(Arc::new(server));
    // Nodes do not change their addresses.
    server.migration(false);
    Ok((client, server))
}

/// The transport configuration for a connection with this peer.
pub fn transport(options: &Options, peer: SocketAddr) -> TransportConfig {
    let mut transport = TransportConfig::default();
    let largest = options.mtu_bytes.max(MTU_BYTES_MIN);
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(largest);
    transport
        .max_concurrent_bidi_streams(LANES_MAX.into())
        .max_concurrent_uni_streams(0u32.into())
        .datagram_receive_buffer_size(None)
        .stream_receive_window(options.stream_window_bytes.into())
        .receive_window(options.connection_window_bytes.into())
        .send_window(options.connection_window_bytes.into())
        .initial_rtt(Duration::from_millis(options.initial_rtt_ms.max(1).into()))
        .initial_mtu(mtu::first_datagram(largest, mtu::datagram_bytes_towards(peer)))
        .min_mtu(MTU_BYTES_MIN)
        .mtu_discovery_config(Some(discovery))
        .enable_segmentation_offload(options.segmentation_offload)
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_MAX.as_millis() as u32))));
    match options.congestion {
        Congestion::Cubic => transport.congestion_controller_factory(Arc::new(CubicConfig::default())),
        Congestion::NewReno => transport.congestion_controller_factory(Arc::new(NewRenoConfig::default())),
        Congestion::Bbr => transport.congestion_controller_factory(Arc::new(BbrConfig::default())),
    };
    transport
}

/// Creates a socket, which accepts connections if there is a server configuration. Must be called inside the Tokio
/// runtime that will drive it.
pub fn endpoint(
    at: SocketAddr,
    server: Option<quinn::ServerConfig>,
    options: &Options,
) -> std::io::Result<quinn::Endpoint> {
    let socket = UdpSocket::bind(at)?;
    let bytes = options.socket_buffer_bytes as usize;
    if bytes > 0 {
        set_buffer(bytes, |bytes| sockopt::set_socket_recv_buffer_size(&socket, bytes))?;
        set_buffer(bytes, |bytes| sockopt::set_socket_send_buffer_size(&socket, bytes))?;
    }
    let mut config = EndpointConfig::default();
    let largest = config.max_udp_payload_size(options.mtu_bytes.max(DATAGRAM_BYTES));
    largest.map_err(std::io::Error::other)?;
    crate::runtime::endpoint(config, server, socket)
}

/// Sets the size of a buffer, or a smaller one if it exceeds the system's limit. Linux lowers it itself, but macOS refuses it.
fn set_buffer(mut bytes: usize, set: impl Fn(usize) -> Result<(), Errno>) -> Result<(), Errno> {
    loop {
        match set(bytes) {
            Err(Errno::NOBUFS) if bytes > usize::from(u16::MAX) => bytes /= 2,
            outcome => return outcome,
        }
    }
}

/// The minimum size that is accepted from peers: a datagram on Ethernet.
const DATAGRAM_BYTES: u16 = 1_472;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_buffer_size_is_halved() {
        assert_eq!(set_buffer(16 << 20, |bytes| if bytes == 4 << 20 { Ok(()) } else { Err(Errno::NOBUFS) }), Ok(()));
        assert_eq!(set_buffer(16 << 20, |_| Err(Errno::NOBUFS)), Err(Errno::NOBUFS));
    }
}
