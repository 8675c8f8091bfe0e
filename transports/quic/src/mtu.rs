//! The initial size of a connection's datagrams.
//!
//! It must fit the outgoing network interface. Larger datagrams are lost. Linux kernels from before early 2025 also
//! refuse a whole buffer with such datagrams, and the socket then permanently disables segmentation offload.

use crate::MTU_BYTES_MIN;
use std::net::SocketAddr;

/// Size of the IP and UDP headers in bytes.
const HEADERS_V4: u32 = 20 + 8;
const HEADERS_V6: u32 = 40 + 8;

/// The initial size of datagrams: the size that the network is known to support, and at most `largest`.
pub fn first_datagram(largest: u16, supported: Option<u16>) -> u16 {
    supported.unwrap_or(MTU_BYTES_MIN).min(largest).max(MTU_BYTES_MIN)
}

/// The largest datagram that the system would send to this peer without fragmentation, in bytes. `None` if it is
/// unknown.
pub fn datagram_bytes_towards(peer: SocketAddr) -> Option<u16> {
    let headers = if peer.ip().to_canonical().is_ipv4() { HEADERS_V4 } else { HEADERS_V6 };
    let payload = chronik_link::route::mtu_bytes(peer)?.saturating_sub(headers);
    Some(u16::try_from(payload).unwrap_or(u16::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_datagrams_fit_the_interface_and_the_configuration() {
        assert_eq!(first_datagram(6_000, Some(1_472)), 1_472, "Ethernet");
        assert_eq!(first_datagram(6_000, Some(8_972)), 6_000, "jumbo frames");
        assert_eq!(first_datagram(1_400, Some(1_472)), 1_400, "the configured limit, for example because of a tunnel");
        assert_eq!(first_datagram(6_000, Some(548)), MTU_BYTES_MIN, "QUIC needs that much");
        assert_eq!(first_datagram(6_000, None), MTU_BYTES_MIN);
    }

    #[test]
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn the_system_reports_the_size_for_a_route() {
        let mtu = std::fs::read_to_string("/sys/class/net/lo/mtu").expect("Linux has loopback");
        let mtu: u32 = mtu.trim().parse().expect("a number");
        let without = |mtu: u32, headers| u16::try_from(mtu - headers).expect("of a packet");
        let towards = |peer: &str| datagram_bytes_towards(peer.parse().expect("an address"));
        // IPv4 packets are limited to this size, whatever the interface supports.
        let v4 = Some(without(mtu.min(65_535), HEADERS_V4));
        assert_eq!((towards("127.0.0.1:9"), towards("[::ffff:127.0.0.1]:9")), (v4, v4));
        // Machines without IPv6 have no route for it.
        assert!(towards("[::1]:9").is_none_or(|supported| supported == without(mtu, HEADERS_V6)));
    }
}
