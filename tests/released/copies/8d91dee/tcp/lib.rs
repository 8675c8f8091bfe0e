//! Transport over TCP: one connection per lane, with or without TLS.
//!
//! A frame is sent with a gather-write of its slices; without TLS nothing is copied before the kernel. Data is received
//! in large buffers, and bodies are slices of them. A body larger than the received data gets its own buffer, which
//! grows as the bytes arrive, so that no memory is allocated based on a received length.

#![forbid(unsafe_code)]

mod lane;

use async_trait::async_trait;
use chronik_link::port::{self, Port, Protocol, Stream};
use chronik_link::tls::{self, Certified, Credentials, Tls};
use chronik_link::{Congestion, Endpoint, Incoming, Lane, LaneClass, Link, LinkError, tcp};
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;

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
}

impl TcpLink {
    pub fn new(tls: Option<Tls>, options: Options) -> Self {
        Self { tls, options }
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
            Stream::Secure(stream, certified) => lane::secure(*stream, remote, certified),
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
        let (stream, remote) = self.connect(to).await?;
        let Some(tls) = &self.tls else { return Ok(lane::plain(stream, remote)) };
        match encrypt(tls, stream, remote, to).await {
            Err(why) if tls::may_lack_tls(tls.optional, &why) => {
                let (stream, remote) = self.connect(to).await?;
                Ok(lane::plain(stream, remote))
            }
            encrypted => encrypted,
        }
    }

    fn credentials(&self) -> Option<&Credentials> {
        self.tls.as_ref().map(|tls| &tls.credentials)
    }

    fn over_tcp(&self) -> Option<Arc<dyn Protocol>> {
        Some(Arc::new(self.options))
    }
}

async fn encrypt(tls: &Tls, stream: TcpStream, remote: SocketAddr, to: &Endpoint) -> Result<Lane, LinkError> {
    // The host name does not matter; the certificate must name the right node.
    let host = ServerName::try_from(to.host.clone()).unwrap_or(ServerName::IpAddress(remote.ip().into()));
    let stream = TlsConnector::from(tls.client.clone()).connect(host, stream).await.map_err(tls::failure)?;
    let certified = Certified::of_peer(stream.get_ref().1.peer_certificates())?;
    Ok(lane::secure(stream, remote, certified))
}

impl TcpLink {
    /// Returns a new connection and its remote address. A name may have several addresses, and each call uses the first one
    /// that answers.
    async fn connect(&self, to: &Endpoint) -> Result<(TcpStream, SocketAddr), LinkError> {
        let stream = self.connect_to_any(to).await.map_err(LinkError::Unreachable)?;
        tcp::prepare(&stream).map_err(LinkError::Broken)?;
        tcp::set_congestion(&stream, self.options.congestion).map_err(LinkError::Broken)?;
        let remote = stream.peer_addr().map_err(LinkError::Broken)?;
        Ok((stream, remote))
    }

    async fn connect_to_any(&self, to: &Endpoint) -> std::io::Result<TcpStream> {
        let mut failed = None;
        for address in tokio::net::lookup_host((to.host.as_str(), to.port)).await? {
            let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            self.options.prepare(&socket)?;
            match socket.connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(why) => failed = Some(why),
            }
        }
        Err(failed.unwrap_or_else(|| std::io::Error::new(std::io::ErrorKind::NotFound, "its name has no address")))
    }
}
