//! A TCP connection that sends through the bottleneck as fast as it can, towards the ends that listen.

use super::relay;
use chronik_link::Congestion;
use rustix::net::sockopt;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

const CONNECTED_WITHIN: Duration = Duration::from_secs(60);
const CHUNK_BYTES: usize = 64 << 10;

/// The bytes that have arrived on all such connections.
static RECEIVED: AtomicU64 = AtomicU64::new(0);

pub fn received_bytes() -> u64 {
    RECEIVED.load(Ordering::Relaxed)
}

/// The kernel's name of its congestion control. Most traffic uses CUBIC, and every process may use Reno.
pub fn congestion() -> &'static str {
    if chronik_link::tcp::check_congestion(Some(Congestion::Cubic)).is_ok() { "cubic" } else { "reno" }
}

/// Sends until it is dropped.
pub struct Competitor {
    sockets: [TcpStream; 2],
    threads: Vec<JoinHandle<()>>,
}

impl Competitor {
    pub fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((relay::HERE, 0))?;
        let port = listener.local_addr()?.port();
        relay::state().competitor_port = Some(port);
        let sender = TcpStream::connect_timeout(&(relay::THERE, port).into(), CONNECTED_WITHIN)?;
        sockopt::set_tcp_congestion(&sender, congestion())?;
        // Otherwise the kernel would send the rest of its buffer during the next turn.
        sockopt::set_socket_linger(&sender, Some(Duration::ZERO))?;
        let mut competitor_sends = sender.try_clone()?;
        let sending = std::thread::spawn(move || while competitor_sends.write_all(&[0; CHUNK_BYTES]).is_ok() {});
        let (receiver, _) = listener.accept()?;
        let mut competitor_receives = receiver.try_clone()?;
        let receiving = std::thread::spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(bytes @ 1..) = competitor_receives.read(&mut buffer) {
                RECEIVED.fetch_add(bytes as u64, Ordering::Relaxed);
            }
        });
        Ok(Self { sockets: [sender, receiver], threads: vec![sending, receiving] })
    }
}

impl Drop for Competitor {
    fn drop(&mut self) {
        // An error means that the connection has ended already.
        self.sockets.iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}
