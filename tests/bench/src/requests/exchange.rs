//! A connection that sends requests and reads their responses, one after the other.

use super::tls::{Tls, TlsStream};
use bytes::Bytes;
use chronik_proto_kafka::{ErrorCode, Request, decode_response, encode_request};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Larger responses are refused, because only a defective or a different server sends them.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Time limit for a response.
pub const RESPONSE_WITHIN: Duration = Duration::from_secs(30);
const CLIENT_ID: &str = "chronik-bench";

pub fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// The kind of errors that say that a partition has lost its leader or its followers.
pub const UNAVAILABLE: io::ErrorKind = io::ErrorKind::ResourceBusy;

/// The error for a broker's error code.
pub fn refusal(code: ErrorCode, why: String) -> io::Error {
    match code {
        ErrorCode::NOT_LEADER_OR_FOLLOWER
        | ErrorCode::LEADER_NOT_AVAILABLE
        | ErrorCode::NOT_ENOUGH_REPLICAS
        | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
        | ErrorCode::REQUEST_TIMED_OUT => io::Error::new(UNAVAILABLE, why),
        _ => invalid(why),
    }
}

/// A request with its length, as it is sent.
pub fn frame<R: Request>(request: &R, version: i16) -> Vec<u8> {
    encode_request(request, version, 0, Some(CLIENT_ID)).concat()
}

/// A connection whose buffer for responses is reused.
pub struct Exchange {
    stream: Stream,
    buffer: Vec<u8>,
}

enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream>),
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Exchange {
    /// Connects to `HOST:PORT`.
    pub fn open(address: &str, tls: Option<&Tls>) -> io::Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(RESPONSE_WITHIN))?;
        socket.set_write_timeout(Some(RESPONSE_WITHIN))?;
        let stream = match tls {
            None => Stream::Plain(socket),
            Some(tls) => Stream::Tls(Box::new(tls.connect(socket, address)?)),
        };
        Ok(Self { stream, buffer: Vec::new() })
    }

    /// Sends a request and passes its response to `look`.
    pub fn ask<R: Request, T>(
        &mut self,
        version: i16,
        request: &R,
        look: impl FnOnce(R::Response) -> io::Result<T>,
    ) -> io::Result<T> {
        self.send(&frame(request, version))?;
        self.receive::<R, T>(version, look)
    }

    /// Sends a [`frame`].
    pub fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        match &mut self.stream {
            Stream::Plain(socket) => socket.write_all(frame),
            Stream::Tls(stream) => stream.send(frame),
        }
    }

    /// Reads a response and passes it to `look`.
    pub fn receive<R: Request, T>(
        &mut self,
        version: i16,
        look: impl FnOnce(R::Response) -> io::Result<T>,
    ) -> io::Result<T> {
        let length = self.response_length()?;
        self.response::<R, T>(length, version, look)
    }

    /// Reads the length of the next response.
    pub fn response_length(&mut self) -> io::Result<usize> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = usize::try_from(i32::from_be_bytes(length)).ok().filter(|length| *length <= RESPONSE_BYTES_MAX);
        length.ok_or_else(|| invalid("the response has an invalid length; is it a Kafka broker?"))
    }

    /// Reads a response after its length; see [`Exchange::receive`].
    pub fn response<R: Request, T>(
        &mut self,
        length: usize,
        version: i16,
        look: impl FnOnce(R::Response) -> io::Result<T>,
    ) -> io::Result<T> {
        if self.buffer.len() < length {
            self.buffer.resize(length, 0);
        }
        self.stream.read_exact(&mut self.buffer[..length])?;
        let whole = Bytes::from(std::mem::take(&mut self.buffer));
        let response = decode_response::<R>(whole.slice(..length), version).map_err(invalid)?;
        let outcome = look(response.1);
        // Does not copy, unless `look` has kept a slice.
        self.buffer = whole.into();
        outcome
    }

    /// The socket of a connection without TLS, for another thread that sends.
    pub fn socket(&self) -> io::Result<TcpStream> {
        match &self.stream {
            Stream::Plain(socket) => socket.try_clone(),
            Stream::Tls(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// The encrypted connection, which can pass over responses without decrypting them.
    pub fn encrypted(&mut self) -> Option<&mut TlsStream> {
        match &mut self.stream {
            Stream::Plain(_) => None,
            Stream::Tls(stream) => Some(stream),
        }
    }
}
