//! The calls of Linux.

use rustix::net::sockopt;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;

/// The MTU of the route of a socket that is connected to `peer`.
pub fn mtu_bytes(socket: &UdpSocket, peer: SocketAddr) -> Option<u32> {
    if peer.is_ipv4() { sockopt::ip_mtu(socket) } else { sockopt::ipv6_mtu(socket) }.ok()
}

pub fn set_congestion(connection: &impl AsFd, name: &str) -> io::Result<()> {
    Ok(sockopt::set_tcp_congestion(connection, name)?)
}
