//! Transport over TCP: one connection per lane, with or without TLS.
//!
//! A frame is sent with a gather-write of its slices; without TLS nothing is copied before the kernel. Data is received
//! in large buffers, and bodies are slices of them. A body larger than the received data gets its own buffer, which
//! grows as the bytes arrive, so that no memory is allocated based on a received length.

#![forbid(unsafe_code)]

mod lane;

use async_trait::async_trait;
use chronik_link::port::{self, Port, Protocol, Stream};
use chronik_link::tcp::{self, Dialled};
use chronik_link::tls::{Credentials, EncryptedStream, Tls};
use chronik_link::{Congestion, Endpoint, Incoming, Lane, LaneClass, Link, LinkError};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::net::TcpSocket;
use tokio::sync::mpsc;

const NAME: &str = "tcp";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Buffer sizes of each socket in the operating system; 0 means automatic.
    pub send_buffer_bytes: u32,
    pub receive_buffer_bytes: u32,
    /// `None`: that of the operating system.
    pub congestion: Option<Congestion>,
}

/// The TCP transport.
pub struct TcpLink {
    tls: Option<Tls>,
    options: Options,
    local_address: Option<IpAddr>,
}

impl TcpLink {
    pub fn new(tls: Option<Tls>, options: Options) -> Self {
        Self { tls, options, local_address: None }
    }

    /// Outgoing connections leave from this address. By default, the operating system chooses it.
    pub fn with_local_address(mut self, local_address: Option<IpAddr>) -> Self {
        self.local_address = local_address;
        self
    }
}

impl Protocol for Options {
    fn is_http2(&self) -> bool {
        false
    }

    fn prepare(&self, socket: &TcpSocket) -> std::io::Result<()> {
        if self.send_buffer_bytes > 0 {
            socket.set_send_buffer_size(self.send_buffer_bytes)?;
        }
        if self.receive_buffer_bytes > 0 {
            socket.set_recv_buffer_size(self.receive_buffer_bytes)?;
        }
        Ok(())
    }

    fn serve(&self, stream: Stream, remote: SocketAddr, lanes: &mpsc::Sender<Lane>) -> std::io::Result<()> {
        tcp::set_congestion(stream.socket(), self.congestion)?;
        let lane = match stream {
            Stream::Plain(stream) => lane::plain(stream, remote),
            Stream::Secure(stream, certified) => lane::secure(EncryptedStream::new(*stream), remote, certified),
        };
        lanes.try_send(lane).map_err(|_| std::io::Error::other("too many connections wait to be accepted"))
    }
}

#[async_trait]
impl Link for TcpLink {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn listen(&self, at: SocketAddr) -> Result<Box<dyn Incoming>, LinkError> {
        Ok(Box::new(Port::listen(at, vec![Arc::new(self.options)], port::fixed(self.tls.clone()))?))
    }

    async fn dial(&self, to: &Endpoint, _: LaneClass) -> Result<Lane, LinkError> {
        let dialled = tcp::dial_from(self.local_address, to, &self.options, self.tls.as_ref(), self.options.congestion);
        Ok(match dialled.await? {
            Dialled::Plain(stream, remote) => lane::plain(stream, remote),
            Dialled::Secure(stream, remote, certified) => {
                lane::secure(EncryptedStream::new(*stream), remote, certified)
            }
        })
    }

    fn credentials(&self) -> Option<&Credentials> {
        self.tls.as_ref().map(|tls| &tls.credentials)
    }

    fn over_tcp(&self) -> Option<Arc<dyn Protocol>> {
        Some(Arc::new(self.options))
    }
}
