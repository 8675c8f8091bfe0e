//! What carries the frames of a connection: a socket, encrypted or not, or whatever else a [`Connector`] opens.

use super::ClientError;
use super::security::Tls;
use bytes::Bytes;
use chronik_proto_kafka::api::metadata::MetadataResponseBroker;
use chronik_wire::error::TlsFault;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

/// The first two bytes of an alert in TLS, and so of the answer to plain text.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

/// The maximum size of a response: larger than any fetch requests.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// The memory that is reserved for a response before it arrives. Growing would copy the records of a fetch several times.
const RESERVED_BYTES_MAX: usize = 16 << 20;

/// Opens the streams of a client.
pub trait Connector: Send {
    /// The address at which this connector reaches a node of the metadata.
    fn address(&self, node: &MetadataResponseBroker) -> String;

    fn connect(&self, address: &str, timeout: Duration) -> Result<Box<dyn Stream>, ClientError>;
}

/// Carries requests to one broker, and its responses back in the same order.
pub trait Stream: Send {
    /// Sends a request, which begins with its length. Its response may take `timeout`.
    fn send(&mut self, request: &[Bytes], timeout: Duration) -> io::Result<()>;

    /// Whether the next response has begun to arrive, or the stream has ended. It may return early, for example at a signal.
    fn is_readable(&mut self, within: Duration) -> io::Result<bool>;

    /// The next response, without its length.
    fn receive(&mut self) -> io::Result<Bytes>;

    /// Offers the throttle time of a response. A stream that takes it delays its own requests, so the client does not.
    fn takes_pause(&mut self, _api_key: i16, _throttle_time_ms: i32) -> bool {
        false
    }
}

/// Waits until the socket is readable, the time has passed or a signal arrives. Returns whether it is readable.
fn wait(socket: &TcpStream, within: Duration) -> bool {
    poll(&mut [PollFd::new(socket, PollFlags::IN)], Timespec::try_from(within).ok().as_ref())
        .is_ok_and(|ready| ready > 0)
}

/// An encrypted connection that blocks.
pub type TlsClient = StreamOwned<ClientConnection, TcpStream>;

/// Completes the handshake with the server at `HOST` or `HOST:PORT`. The certificate must be valid for the host. An IPv6
/// address is in brackets.
pub fn connect_tls(mut socket: TcpStream, address: &str, config: Arc<ClientConfig>) -> io::Result<TlsClient> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut session = ClientConnection::new(config, host).map_err(io::Error::other)?;
    while session.is_handshaking() {
        session.complete_io(&mut socket)?;
    }
    Ok(StreamOwned::new(session, socket))
}

/// Opens sockets, and encrypts them if it has settings for TLS.
pub(super) struct Sockets(pub Option<Tls>);

impl Connector for Sockets {
    fn address(&self, MetadataResponseBroker { host, port, .. }: &MetadataResponseBroker) -> String {
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    fn connect(&self, address: &str, timeout: Duration) -> Result<Box<dyn Stream>, ClientError> {
        let socket = open(address, timeout).map_err(|why| ClientError::Unreachable { address: address.into(), why })?;
        let Some(tls) = &self.0 else { return Ok(Box::new(Socket::Plain(socket))) };
        match connect_tls(socket, address, tls.config.clone()) {
            Ok(stream) => Ok(Box::new(Socket::Encrypted(Box::new(stream)))),
            Err(why) => Err(ClientError::Tls { address: address.into(), why: TlsFault::of(&why, tls.has_certificate) }),
        }
    }
}

/// Connects to the first address of the name that answers.
fn open(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut opened = Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
    for candidate in address.to_socket_addrs()? {
        opened = opened.or_else(|_| TcpStream::connect_timeout(&candidate, timeout));
    }
    let socket = opened?;
    socket.set_nodelay(true)?;
    socket.set_write_timeout(Some(timeout))?;
    socket.set_read_timeout(Some(timeout))?;
    Ok(socket)
}

enum Socket {
    Plain(TcpStream),
    Encrypted(Box<TlsClient>),
}

impl Stream for Socket {
    fn send(&mut self, request: &[Bytes], _: Duration) -> io::Result<()> {
        let out: &mut dyn Write = match self {
            Self::Plain(socket) => socket,
            Self::Encrypted(stream) => stream,
        };
        // Copied batches have two parts each, and a call for each part would cost more than its bytes.
        let mut parts: Vec<IoSlice<'_>> = request.iter().map(|part| IoSlice::new(part)).collect();
        let mut left = &mut parts[..];
        while !left.is_empty() {
            match out.write_vectored(left) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => IoSlice::advance_slices(&mut left, bytes),
                Err(why) if why.kind() == io::ErrorKind::Interrupted => {}
                Err(why) => return Err(why),
            }
        }
        out.flush()
    }

    fn is_readable(&mut self, mut within: Duration) -> io::Result<bool> {
        let stream = match self {
            Self::Plain(socket) => return Ok(wait(socket, within)),
            Self::Encrypted(stream) => stream,
        };
        // TLS has messages of its own, and it may have decrypted a response together with the one before it.
        loop {
            let state = stream.conn.process_new_packets().map_err(io::Error::other)?;
            if state.plaintext_bytes_to_read() > 0 || state.peer_has_closed() {
                return Ok(true);
            }
            if !wait(&stream.sock, std::mem::take(&mut within)) {
                return Ok(false);
            }
            if stream.conn.read_tls(&mut stream.sock)? == 0 {
                return Ok(true);
            }
        }
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        let input: &mut dyn Read = match self {
            Self::Plain(socket) => socket,
            Self::Encrypted(stream) => stream,
        };
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        if length.starts_with(&TLS_ALERT) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > RESPONSE_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("its length is {length} bytes")));
        }
        // A larger buffer grows as bytes arrive, since the length may be wrong.
        let mut frame = Vec::with_capacity(length.min(RESERVED_BYTES_MAX));
        if input.take(length as u64).read_to_end(&mut frame)? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(frame.into())
    }
}
