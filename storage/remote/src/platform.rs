//! The calls that only Linux has, and what other systems do instead.

use std::fs::File;
use std::io;
use tokio::net::TcpStream;

/// Sets whether writes go past the page cache.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
    use rustix::fs::{OFlags, fcntl_setfl};
    Ok(fcntl_setfl(file, if is_direct { OFlags::DIRECT } else { OFlags::empty() })?)
}

/// All writes go through the page cache. The sync that follows them is the same.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub fn set_direct(_file: &File, is_direct: bool) -> io::Result<()> {
    if is_direct { Err(io::ErrorKind::Unsupported.into()) } else { Ok(()) }
}

/// Limits the bytes that wait in the kernel until they can be sent.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub fn limit_unsent(socket: &TcpStream, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// The size of the buffer also limits the bytes that are on their way, and so the speed of a long link.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub fn limit_unsent(socket: &TcpStream, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(socket).set_send_buffer_size(2 * bytes as usize)
}
