//! TLS on the connection to a client. rustls implements the protocol; this module moves the bytes.
//!
//! **Copies.** Received bytes are decrypted in the buffers of rustls and copied once into the request. If many arrive, they are
//! copied into these buffers too ([`ReadAhead`]). Responses are encrypted directly from the slices that they consist of, in
//! records of the maximum size, and several records are sent with one system call. File ranges are read into memory in pieces,
//! since the kernel cannot encrypt them.
//!
//! **Memory.** A connection that sends holds at most [`SEND_BYTES`] of encrypted bytes, and as much of a file. One that receives
//! holds at most [`RECEIVE_BYTES`]. An idle one holds about 12 KiB.

use crate::file_parts;
use crate::platform::GATHER_SLICES_MAX;
use crate::send::{self, Sent};
use bytes::BufMut;
use chronik_proto_kafka::Part;
use rustls::pki_types::CertificateDer;
use rustls::{ServerConfig, ServerConnection};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, BufRead, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::net::TcpStream;

/// Bytes of a response that are encrypted before they are sent: eight records of the maximum size.
const SEND_BYTES: usize = 128 << 10;

/// Encrypted bytes that are received with one system call, if there are so many.
const RECEIVE_BYTES: usize = 64 << 10;
/// What rustls reads at a time.
const READ_BYTES: usize = 4 << 10;

/// A connection whose handshake is complete.
pub struct TlsStream {
    socket: TcpStream,
    session: ServerConnection,
    ahead: ReadAhead,
}

impl TlsStream {
    /// Completes the handshake. The caller limits how long that may take.
    pub async fn accept(socket: TcpStream, config: Arc<ServerConfig>) -> io::Result<Self> {
        let mut session = ServerConnection::new(config).map_err(io::Error::other)?;
        session.set_buffer_limit(Some(SEND_BYTES));
        let mut stream = Self { socket, session, ahead: ReadAhead::default() };
        loop {
            stream.flush(Duration::MAX).await?;
            if !stream.session.is_handshaking() {
                return Ok(stream);
            }
            if poll_fn(|cx| stream.poll_receive(cx)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// The certificate of the client, followed by its intermediate certificates. `None` if it has sent none.
    pub fn client_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        self.session.peer_certificates()
    }

    /// See [`crate::stream::ClientStream::readable`].
    pub async fn readable(&self) -> io::Result<()> {
        if self.session.wants_read() && self.ahead.is_empty() { self.socket.readable().await } else { Ok(()) }
    }

    /// Whether there are unread bytes that have left the socket.
    pub(super) fn has_buffered_input(&mut self) -> bool {
        !self.ahead.is_empty() || self.session.reader().fill_buf().is_ok_and(|chunk| !chunk.is_empty())
    }

    /// See [`crate::stream::ClientStream::read_buf`].
    pub async fn read_buf(&mut self, buffer: &mut impl BufMut) -> io::Result<usize> {
        poll_fn(|cx| self.poll_read(cx, buffer)).await
    }

    /// Reads until the buffer is full or the socket is empty.
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut impl BufMut) -> Poll<io::Result<usize>> {
        let (mut room, mut taken) = (buffer.chunk_mut().len(), 0);
        while room > 0 {
            match self.session.reader().fill_buf() {
                // The client has ended the session.
                Ok([]) => break,
                Ok(chunk) => {
                    let bytes = chunk.len().min(room);
                    buffer.put_slice(&chunk[..bytes]);
                    self.session.reader().consume(bytes);
                    (room, taken) = (room - bytes, taken + bytes);
                }
                Err(nothing) if nothing.kind() == io::ErrorKind::WouldBlock => match self.poll_receive(cx) {
                    // The bytes before a reset are valid. The next read finds the end of the connection.
                    Poll::Ready(Err(reset)) if taken > 0 && send::is_reset(&reset) => break,
                    Poll::Ready(received) => drop(received?),
                    Poll::Pending if taken > 0 => break,
                    Poll::Pending => return Poll::Pending,
                },
                // The client has closed the connection without ending the session, as many do. A request that was cut
                // is recognised by its length.
                Err(cut) if cut.kind() == io::ErrorKind::UnexpectedEof => break,
                Err(failure) => return Poll::Ready(Err(failure)),
            }
        }
        Poll::Ready(Ok(taken))
    }

    /// Receives and decrypts once. Returns zero at the end of the connection.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut reader = SocketReader { socket: &mut self.socket, ahead: &mut self.ahead, cx };
        let received = match self.session.read_tls(&mut reader) {
            Err(busy) if busy.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
            received => received?,
        };
        let processed = self.session.process_new_packets();
        if !self.session.is_handshaking() || processed.is_err() {
            // An alert, or the answer to new keys. What the socket does not accept now precedes the next response.
            let _ = self.send_encrypted();
        }
        match processed {
            Ok(_) => Poll::Ready(Ok(received)),
            Err(why) => Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, why))),
        }
    }

    /// See [`crate::stream::ClientStream::send_all`].
    pub async fn send_all(&mut self, mut out: VecDeque<Part>, stall: Duration) -> io::Result<Sent> {
        let mut all = Sent::default();
        while !out.is_empty() {
            file_parts::read_next(&mut out, SEND_BYTES).await?;
            let encrypted = self.encrypt(&out)?;
            all.bytes += encrypted as u64;
            send::advance(&mut out, encrypted);
            self.flush(stall).await?;
        }
        Ok(all)
    }

    /// Encrypts the slices before the first file range, up to [`SEND_BYTES`]. Returns the number of bytes.
    fn encrypt(&mut self, out: &VecDeque<Part>) -> io::Result<usize> {
        let in_memory = out.iter().map_while(|part| match part {
            Part::Bytes(bytes) => Some(IoSlice::new(bytes)),
            Part::InFile(_) => None,
        });
        let slices: SmallVec<[IoSlice<'_>; 16]> = in_memory.take(GATHER_SLICES_MAX).collect();
        io::Write::write_vectored(&mut self.session.writer(), &slices)
    }

    /// Sends everything that is encrypted.
    async fn flush(&mut self, stall: Duration) -> io::Result<()> {
        while self.session.wants_write() {
            match self.send_encrypted() {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(busy) if busy.kind() == io::ErrorKind::WouldBlock => send::writable(&self.socket, stall).await?,
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    /// Sends as much as the socket accepts now.
    fn send_encrypted(&mut self) -> io::Result<usize> {
        self.session.write_tls(&mut SocketWriter(&self.socket))
    }

    /// Tells the client that nothing follows. Does not wait.
    pub(crate) fn send_close_notify(&mut self) {
        self.session.send_close_notify();
        // The client sees the end of the connection in any case.
        let _ = self.send_encrypted();
    }
}

/// Encrypted bytes that rustls has not read yet. It reads little at a time, and a system call for each read would take longer
/// than the decryption.
#[derive(Default)]
struct ReadAhead {
    /// Holds no memory when all bytes are taken, since the connection may be idle then.
    bytes: Vec<u8>,
    taken: usize,
    /// The socket had more than rustls reads at a time, so it probably has more again.
    is_worthwhile: bool,
}

impl ReadAhead {
    fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn take(&mut self, buffer: &mut [u8]) -> usize {
        let left = &self.bytes[self.taken..];
        let bytes = buffer.len().min(left.len());
        buffer[..bytes].copy_from_slice(&left[..bytes]);
        self.taken += bytes;
        if self.taken == self.bytes.len() {
            (self.bytes, self.taken) = (Vec::new(), 0);
        }
        bytes
    }

    /// Reads from the socket, when all bytes are taken.
    fn poll_fill(&mut self, cx: &mut Context<'_>, socket: &mut TcpStream) -> Poll<io::Result<usize>> {
        let mut bytes = Vec::with_capacity(RECEIVE_BYTES);
        let read = std::pin::pin!(socket.read_buf(&mut bytes)).poll(cx);
        self.is_worthwhile = bytes.len() > READ_BYTES;
        if !bytes.is_empty() {
            self.bytes = bytes;
        }
        read
    }
}

/// The socket as rustls reads it: with an error instead of [`Poll::Pending`].
struct SocketReader<'a, 'b> {
    socket: &'a mut TcpStream,
    ahead: &'a mut ReadAhead,
    cx: &'a mut Context<'b>,
}

impl io::Read for SocketReader<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = if !self.ahead.is_empty() {
            return Ok(self.ahead.take(buffer));
        } else if self.ahead.is_worthwhile {
            self.ahead.poll_fill(self.cx, self.socket).map_ok(|_| self.ahead.take(buffer))
        } else {
            let mut buffer = ReadBuf::new(buffer);
            let read = Pin::new(&mut *self.socket).poll_read(self.cx, &mut buffer);
            self.ahead.is_worthwhile = buffer.filled().len() >= READ_BYTES;
            read.map_ok(|()| buffer.filled().len())
        };
        match read {
            Poll::Ready(read) => read,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

/// The socket as rustls writes to it.
struct SocketWriter<'a>(&'a TcpStream);

impl io::Write for SocketWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
