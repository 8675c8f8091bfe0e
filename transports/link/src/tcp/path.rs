//! The kernel's statistics of a TCP connection, as a [`Path`].

use crate::lock;
use crate::path::{Path, PathSample};
use crate::platform::{self, TcpInfo};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::{Arc, Mutex};

/// Whether this build can read the statistics of TCP connections.
pub const REPORTS_PATHS: bool = cfg!(all(target_os = "linux", not(feature = "portable")));

/// Observes a socket without a descriptor of its own. **It must be dropped before the socket**, whose number is then used again:
/// declare it before the field that owns the socket.
#[derive(Debug)]
pub struct SocketPath(Arc<Observed>);

#[derive(Debug)]
struct Observed(Mutex<Option<Socket>>);

#[derive(Debug, Default)]
struct Socket {
    descriptor: RawFd,
    sent_packets: u64,
    retransmitted_packets: u64,
    duplicate_packets: u64,
    lost_packets: u64,
}

impl SocketPath {
    pub fn of(socket: &impl AsRawFd) -> Self {
        let socket = Socket { descriptor: socket.as_raw_fd(), ..Socket::default() };
        Self(Arc::new(Observed(Mutex::new(Some(socket)))))
    }

    pub fn path(&self) -> Arc<dyn Path> {
        self.0.clone()
    }
}

impl Drop for SocketPath {
    fn drop(&mut self) {
        *lock(&self.0.0) = None;
    }
}

/// Continues a counter of which the kernel has only 32 bits. Sessions read it several times per second.
fn continued(total: u64, now: u32) -> u64 {
    total + u64::from(now.wrapping_sub(total as u32))
}

impl Socket {
    /// TCP also sends a packet again if its acknowledgement is only late, which is common on an idle link. The peer then reports a
    /// duplicate, and that packet was not lost.
    fn count(&mut self, sent: u32, retransmitted: u32, duplicates: u32) {
        self.sent_packets = continued(self.sent_packets, sent);
        self.retransmitted_packets = continued(self.retransmitted_packets, retransmitted);
        self.duplicate_packets = continued(self.duplicate_packets, duplicates);
        self.lost_packets = self.lost_packets.max(self.retransmitted_packets.saturating_sub(self.duplicate_packets));
    }
}

impl Observed {
    fn read(&self) -> Option<(TcpInfo, PathSample)> {
        let mut socket = lock(&self.0);
        let socket = socket.as_mut()?;
        let info = platform::tcp_info(socket.descriptor)?;
        socket.count(info.sent_segments, info.retransmitted_segments, info.duplicate_segments);
        let TcpInfo { round_trip, window_bytes, sent_bytes, retransmitted_bytes, .. } = info;
        let Socket { sent_packets, lost_packets, .. } = *socket;
        Some((
            info,
            PathSample { round_trip, window_bytes, sent_packets, lost_packets, sent_bytes, retransmitted_bytes },
        ))
    }
}

impl Path for Observed {
    /// Also counts segments that wait behind a lost one.
    fn arrivals(&self) -> Option<u64> {
        self.read().map(|(info, _)| info.received_segments.into())
    }

    fn sample(&self) -> Option<PathSample> {
        self.read().map(|(_, sample)| sample)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{self, Read, Write};
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_counter_continues_beyond_32_bits() {
        assert_eq!(continued(u64::from(u32::MAX) - 1, 3), (1 << 32) + 3);
        assert_eq!(continued((1 << 32) + 3, 3), (1 << 32) + 3);
    }

    #[test]
    fn duplicates_are_no_losses_and_the_count_never_falls() {
        let mut socket = Socket::default();
        let lost = [(2, 2), (3, 2), (3, 3), (6, 3)].map(|(retransmitted, duplicates)| {
            socket.count(100, retransmitted, duplicates);
            socket.lost_packets
        });
        assert_eq!(lost, [0, 1, 1, 3]);
    }

    #[test]
    fn a_socket_is_observed_until_it_is_closed() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let mut sender = TcpStream::connect(listener.local_addr()?)?;
        let mut receiver = listener.accept()?.0;
        let (sending, receiving) = (SocketPath::of(&sender), SocketPath::of(&receiver));
        sender.write_all(&[7; 100])?;
        receiver.read_exact(&mut [0; 100])?;
        let path = sending.path();
        let sent = path.sample().map(|it| (it.sent_bytes - it.retransmitted_bytes, it.sent_packets - it.lost_packets));
        assert_eq!(sent, REPORTS_PATHS.then_some((100, 1)));
        assert_eq!(path.arrivals(), REPORTS_PATHS.then_some(0), "an acknowledgement is no data");
        assert_eq!(receiving.path().arrivals().is_some_and(|segments| segments > 0), REPORTS_PATHS);
        drop(sending);
        assert_eq!(path.sample(), None);
        Ok(())
    }
}
