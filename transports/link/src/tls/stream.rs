//! A TLS connection after its handshake, for large amounts of data.
//!
//! tokio-rustls reads 4 to 16 KiB from the socket with each system call, returns one record for each call, and writes 64 KiB at a
//! time. This stream uses rustls in the same way, with larger reads and writes. Received bytes are **copied** once more for that.

use rustls::Connection;
use std::io::{self, BufRead, IoSlice, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;

/// Maximum length of a read from the socket.
const READ_BYTES: usize = 128 << 10;
/// Maximum number of encrypted bytes that wait for the socket.
const WRITE_BYTES: usize = 256 << 10;
/// Data is copied to and from rustls in parts of this length. glibc before 2.39 copies longer ones with an instruction that takes
/// twenty times as long on AMD's Zen 3 and 4 if the destination is a few bytes further into its page than the source. That is
/// the usual case: a batch has nearly the same position in a request as in a TLS record.
const COPY_BYTES: usize = 2 << 10;

/// An encrypted connection. Written bytes may wait in it until it is flushed.
pub struct EncryptedStream {
    socket: BufReader<TcpStream>,
    tls: Connection,
}

impl EncryptedStream {
    /// Takes the parts of a stream of tokio-rustls whose handshake is complete.
    pub fn new((socket, tls): (TcpStream, impl Into<Connection>)) -> Self {
        let mut tls: Connection = tls.into();
        tls.set_buffer_limit(Some(WRITE_BYTES));
        Self { socket: BufReader::with_capacity(READ_BYTES, socket), tls }
    }

    /// Reads from the socket if nothing is buffered, and decrypts what rustls accepts. Also tells rustls of the socket's end.
    fn poll_decrypt(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut received = ready!(Pin::new(&mut self.socket).poll_fill_buf(cx))?;
        let taken = self.tls.read_tls(&mut received)?;
        Pin::new(&mut self.socket).consume(taken);
        if let Err(why) = self.tls.process_new_packets() {
            // Sends the alert if the socket has room.
            let _ = self.tls.write_tls(&mut Socket(self.socket.get_ref()));
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, why)));
        }
        Poll::Ready(Ok(()))
    }

    /// Writes all encrypted bytes to the socket.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let socket = self.socket.get_ref();
        while self.tls.wants_write() {
            ready!(socket.poll_write_ready(cx))?;
            match self.tls.write_tls(&mut Socket(socket)) {
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Err(why) if why.kind() != io::ErrorKind::WouldBlock => return Poll::Ready(Err(why)),
                _ => {}
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsRawFd for EncryptedStream {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.get_ref().as_raw_fd()
    }
}

impl AsyncRead for EncryptedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, room) = (self.get_mut(), into.remaining());
        while into.remaining() > 0 {
            let (has_some, is_drained) = (into.remaining() < room, this.socket.buffer().is_empty());
            let mut reader = this.tls.reader();
            match reader.fill_buf() {
                // The peer has ended the stream in order.
                Ok([]) => break,
                Ok(plain) => {
                    let taken = plain.len().min(into.remaining());
                    plain[..taken].chunks(COPY_BYTES).for_each(|part| into.put_slice(part));
                    reader.consume(taken);
                }
                // Returns what it has instead of reading from the socket again.
                Err(_) if has_some && is_drained => break,
                Err(why) if why.kind() == io::ErrorKind::WouldBlock => ready!(this.poll_decrypt(cx))?,
                Err(why) => return Poll::Ready(Err(why)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for EncryptedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    /// Sends the bytes of the previous call, and encrypts these. The last ones are sent by a flush.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        let (mut parts, mut bytes) = (Vec::with_capacity(slices.len()), 0);
        for part in slices.iter().flat_map(|slice| slice.chunks(COPY_BYTES)) {
            parts.push(IoSlice::new(part));
            bytes += part.len();
            if bytes >= WRITE_BYTES {
                break;
            }
        }
        Poll::Ready(this.tls.writer().write_vectored(&parts))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_send(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // Only the first call queues an alert.
        this.tls.send_close_notify();
        ready!(this.poll_send(cx))?;
        match ready!(Pin::new(&mut this.socket).poll_shutdown(cx)) {
            // The peer has closed its end first.
            Err(why) if why.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            outcome => Poll::Ready(outcome),
        }
    }
}

/// Lets rustls write to the socket without waiting.
struct Socket<'a>(&'a TcpStream);

impl Write for Socket<'_> {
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
