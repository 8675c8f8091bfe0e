//! Other systems.

use super::TcpInfo;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd, RawFd};
use std::time::Duration;

/// It is unknown. QUIC then begins with its smallest datagrams and tries larger ones.
pub fn mtu_bytes(_socket: &UdpSocket, _peer: SocketAddr) -> Option<u32> {
    None
}

pub fn set_congestion(_connection: &impl AsFd, _name: &str) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only the build for Linux can choose the congestion control of TCP"))
}

/// The limit of the system stays.
pub fn limit_unacknowledged(_connection: &impl AsFd, _time: Duration) -> io::Result<()> {
    Ok(())
}

/// It is unknown. Only whole frames are signs of life then.
pub fn tcp_info(_socket: RawFd) -> Option<TcpInfo> {
    None
}
