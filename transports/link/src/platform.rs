//! The socket options that only Linux has, and what other systems do instead.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

/// What the kernel reports about a TCP connection. Segments without data do not count.
#[derive(Clone, Copy, Debug)]
pub struct TcpInfo {
    pub round_trip: std::time::Duration,
    pub window_bytes: u64,
    pub received_segments: u32,
    pub sent_segments: u32,
    pub retransmitted_segments: u32,
    /// Segments that the peer has received twice (RFC 2883).
    pub duplicate_segments: u32,
    pub sent_bytes: u64,
    pub retransmitted_bytes: u64,
}
