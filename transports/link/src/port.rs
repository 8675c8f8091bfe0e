//! A TCP port that the transports over TCP share, with or without TLS.
//!
//! A connection belongs to the transport over HTTP/2 if its TLS handshake has chosen that protocol, or without TLS if it begins
//! like HTTP/2. Handshakes run in parallel, so slow or invalid peers do not delay others.

use crate::link::{Incoming, Lane, LinkError};
use crate::tcp;
use crate::tls::{self, Certified, TLS_HANDSHAKE, Tls};
use async_trait::async_trait;
use chronik_core::causes::with_causes;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The name of HTTP/2 in a TLS handshake (RFC 7301).
pub const HTTP2_ALPN: &[u8] = b"h2";
/// The first byte of HTTP/2's preface (RFC 9113, section 3.4). No kind of frame has this number.
const HTTP2_BEGIN: u8 = b'P';
/// Maximum number of connections that wait to be accepted: a few lanes from each of several hundred nodes.
const BACKLOG: u32 = 1_024;
/// Maximum number of concurrent handshakes. Further connections wait to be accepted.
const HANDSHAKES_MAX: usize = 64;
/// Time limit for the first byte and the TLS handshake.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(3);
/// Maximum number of lanes that wait to be accepted: as many as connections may wait.
const LANES_WAITING: usize = BACKLOG as usize;
/// Pause after a failed accept, whose usual cause is a temporary lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// An accepted connection.
pub enum Stream {
    Plain(TcpStream),
    Secure(Box<TlsStream<TcpStream>>, Certified),
}

impl Stream {
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Secure(stream, _) => stream.get_ref().0,
        }
    }
}

/// A transport on a TCP port.
pub trait Protocol: Send + Sync + 'static {
    fn is_http2(&self) -> bool;

    /// Sets options of a socket before it dials or listens. Accepted connections inherit them.
    fn prepare(&self, _socket: &TcpSocket) -> io::Result<()> {
        Ok(())
    }

    /// Takes a connection, and sends its lanes to `lanes`. Must not wait.
    fn serve(&self, stream: Stream, remote: SocketAddr, lanes: &mpsc::Sender<Lane>) -> io::Result<()>;
}

/// The TLS of a port. It may be set while the port is open.
pub type PortTls = Arc<OnceLock<Tls>>;

/// Once this flag is set and true, a port whose TLS was optional requires it. The port opens before the flag's owner exists.
#[doc(hidden)]
pub type RefusesPlaintext = Arc<OnceLock<Arc<AtomicBool>>>;

/// The TLS of a port that never changes.
pub fn fixed(tls: Option<Tls>) -> PortTls {
    Arc::new(tls.map_or_else(OnceLock::new, OnceLock::from))
}

/// The listener. Dropping it closes the port, but not the accepted connections.
pub struct Port {
    address: SocketAddr,
    lanes: mpsc::Receiver<Lane>,
    listener: Arc<TcpListener>,
    server: Arc<Server>,
    accepting: JoinHandle<()>,
}

impl Port {
    /// The first protocol also gets connections that fit none. Must be called inside a Tokio runtime.
    pub fn listen(at: SocketAddr, protocols: Vec<Arc<dyn Protocol>>, tls: PortTls) -> Result<Self, LinkError> {
        Self::listen_with(at, protocols, tls, Arc::default())
    }

    #[doc(hidden)]
    pub fn listen_with(
        at: SocketAddr,
        protocols: Vec<Arc<dyn Protocol>>,
        tls: PortTls,
        refuses_plaintext: RefusesPlaintext,
    ) -> Result<Self, LinkError> {
        let bind = || -> io::Result<TcpListener> {
            let socket = if at.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            // Allows binding the port right after its last owner was killed.
            socket.set_reuseaddr(true)?;
            protocols.iter().try_for_each(|protocol| protocol.prepare(&socket))?;
            socket.bind(at)?;
            socket.listen(BACKLOG)
        };
        let listener = Arc::new(bind().map_err(LinkError::Unreachable)?);
        let address = listener.local_addr().map_err(LinkError::Broken)?;
        let (sender, lanes) = mpsc::channel(LANES_WAITING);
        let server = Arc::new(Server { protocols, tls, refuses_plaintext, lanes: sender });
        let accepting = tokio::spawn(accept(listener.clone(), server.clone()));
        Ok(Self { address, lanes, listener, server, accepting })
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

#[async_trait]
impl Incoming for Port {
    fn local_address(&self) -> Result<SocketAddr, LinkError> {
        Ok(self.address)
    }

    /// If the task that accepts connections has panicked, it starts again, and its panic continues here. The caller's task is watched.
    async fn accept(&mut self) -> Result<Lane, LinkError> {
        let outcome = tokio::select! {
            lane = self.lanes.recv() => return lane.ok_or(LinkError::Ended),
            outcome = &mut self.accepting => outcome,
        };
        self.accepting = tokio::spawn(accept(self.listener.clone(), self.server.clone()));
        match outcome {
            Err(ended) if ended.is_panic() => std::panic::resume_unwind(ended.into_panic()),
            // The runtime is stopping.
            _ => Err(LinkError::Ended),
        }
    }
}

struct Server {
    protocols: Vec<Arc<dyn Protocol>>,
    tls: PortTls,
    refuses_plaintext: RefusesPlaintext,
    lanes: mpsc::Sender<Lane>,
}

async fn accept(listener: Arc<TcpListener>, server: Arc<Server>) {
    let mut handshakes = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = handshakes.join_next() => {}
            accepted = listener.accept(), if handshakes.len() < HANDSHAKES_MAX => match accepted {
                Ok((stream, remote)) => drop(handshakes.spawn(server.clone().take(stream, remote))),
                Err(why) => {
                    tracing::warn!(%why, "a connection between nodes could not be accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}

impl Server {
    async fn take(self: Arc<Self>, stream: TcpStream, remote: SocketAddr) {
        match tokio::time::timeout(HANDSHAKE_WITHIN, self.hand_over(stream, remote)).await {
            // Port scanners and health checks connect and say nothing.
            Ok(Ok(()) | Err(LinkError::Ended)) | Err(_) => {}
            Ok(Err(why)) => tracing::warn!(%remote, "a connection between nodes is refused: {}", with_causes(&why)),
        }
    }

    async fn hand_over(&self, stream: TcpStream, remote: SocketAddr) -> Result<(), LinkError> {
        tcp::prepare(&stream).map_err(LinkError::Broken)?;
        let mut first = [0];
        if !matches!(stream.peek(&mut first).await, Ok(1)) {
            return Err(LinkError::Ended);
        }
        let uses_tls = first[0] == TLS_HANDSHAKE;
        let refuses_plaintext = self.refuses_plaintext.get().is_some_and(|flag| flag.load(Ordering::Acquire));
        let (stream, is_http2) = match self.tls.get() {
            None if uses_tls => return Err(LinkError::TlsOnPlaintext),
            Some(tls) if uses_tls => self.encrypt(tls, stream).await?,
            Some(tls) if !tls.optional || refuses_plaintext => return Err(LinkError::Layer(tls::REQUIRED.into())),
            _ => (Stream::Plain(stream), first[0] == HTTP2_BEGIN),
        };
        let protocol = self.protocols.iter().find(|protocol| protocol.is_http2() == is_http2);
        let protocol = protocol.or(self.protocols.first()).ok_or(LinkError::Ended)?;
        protocol.serve(stream, remote, &self.lanes).map_err(LinkError::Broken)
    }

    /// Also returns whether the peer has chosen HTTP/2.
    async fn encrypt(&self, tls: &Tls, stream: TcpStream) -> Result<(Stream, bool), LinkError> {
        let mut config = (*tls.server).clone();
        if self.protocols.iter().any(|protocol| protocol.is_http2()) {
            config.alpn_protocols = vec![HTTP2_ALPN.to_vec()];
        }
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.map_err(tls::failure)?;
        let connection = stream.get_ref().1;
        let certified = Certified::of_peer(connection.peer_certificates())?;
        let is_http2 = connection.alpn_protocol() == Some(HTTP2_ALPN);
        Ok((Stream::Secure(Box::new(stream), certified), is_http2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::panic::AssertUnwindSafe;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_panic_of_the_accepting_task_reaches_the_caller_and_the_port_stays_open() {
        let mut port = Port::listen(([127, 0, 0, 1], 0).into(), Vec::new(), fixed(None)).expect("it listens");
        port.accepting.abort();
        port.accepting = tokio::spawn(async { panic!("on purpose") });
        assert!(AssertUnwindSafe(port.accept()).catch_unwind().await.is_err());
        // A port without protocols accepts a connection, and closes it after the first byte.
        let mut stream = TcpStream::connect(port.address).await.expect("it connects");
        stream.write_all(&[0]).await.expect("it is sent");
        let read = tokio::time::timeout(Duration::from_secs(60), stream.read_u8()).await;
        assert!(read.expect("the connection is accepted").is_err());
    }
}
