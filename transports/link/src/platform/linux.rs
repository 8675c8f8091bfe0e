//! The calls of Linux.

use super::TcpInfo;
use rustix::net::sockopt;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd, RawFd};
use std::time::Duration;

/// The MTU of the route of a socket that is connected to `peer`.
pub fn mtu_bytes(socket: &UdpSocket, peer: SocketAddr) -> Option<u32> {
    if peer.is_ipv4() { sockopt::ip_mtu(socket) } else { sockopt::ipv6_mtu(socket) }.ok()
}

pub fn set_congestion(connection: &impl AsFd, name: &str) -> io::Result<()> {
    Ok(sockopt::set_tcp_congestion(connection, name)?)
}

pub fn limit_unacknowledged(connection: &impl AsFd, time: Duration) -> io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(connection, u32::try_from(time.as_millis()).unwrap_or(u32::MAX))?)
}

/// The length of `struct tcp_info` in Linux 4.19. Later kernels only append fields. The C libraries declare different parts of it.
const TCP_INFO_BYTES: usize = 224;

/// `None` with an older kernel.
#[allow(unsafe_code)]
pub fn tcp_info(socket: RawFd) -> Option<TcpInfo> {
    let (mut info, mut length) = ([0u8; TCP_INFO_BYTES], TCP_INFO_BYTES as libc::socklen_t);
    // SAFETY: the kernel writes at most `length` bytes to `info`, whatever the descriptor is.
    let status = unsafe {
        libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, info.as_mut_ptr().cast(), &raw mut length)
    };
    let info = info.get(..length as usize).filter(|_| status == 0)?;
    let short = |at: usize| Some(u32::from_ne_bytes(*info.get(at..)?.first_chunk()?));
    let long = |at: usize| Some(u64::from_ne_bytes(*info.get(at..)?.first_chunk()?));
    // The offsets in `linux/tcp.h`.
    let (snd_mss, rtt, snd_cwnd, total_retrans) = (16, 68, 80, 100);
    let (data_segs_in, data_segs_out, bytes_sent, bytes_retrans, dsack_dups) = (152, 156, 200, 208, 216);
    Some(TcpInfo {
        round_trip: Duration::from_micros(short(rtt)?.into()),
        window_bytes: u64::from(short(snd_cwnd)?) * u64::from(short(snd_mss)?),
        received_segments: short(data_segs_in)?,
        sent_segments: short(data_segs_out)?,
        retransmitted_segments: short(total_retrans)?,
        duplicate_segments: short(dsack_dups)?,
        sent_bytes: long(bytes_sent)?,
        retransmitted_bytes: long(bytes_retrans)?,
    })
}
