//! What the operating system knows about the path to a peer.

use crate::platform;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The largest IP packet that the system would send to this peer, in bytes: the MTU of the interface, or a smaller one that a
/// router has reported. `None` if it is unknown.
pub fn mtu_bytes(peer: SocketAddr) -> Option<u32> {
    let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
    let any: SocketAddr = match peer {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).ok()?;
    // Connecting a datagram socket sends nothing, but makes the system choose a route.
    socket.connect(peer).ok()?;
    platform::mtu_bytes(&socket, peer)
}
