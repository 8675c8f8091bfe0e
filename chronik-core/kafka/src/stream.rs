//! The connection to a client: plain TCP, or TLS over it.

use crate::send::{self, Sent};
use crate::tls::TlsStream;
use bytes::BufMut;
use chronik_proto_kafka::Part;
use futures_util::FutureExt;
use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// The time in which a client must accept responses with file ranges, which keep the disk space of deleted records in use. By
/// default, the Java client gives up a request after 30 s, and librdkafka after 60 s.
const FILE_RANGES_WITHIN: Duration = Duration::from_secs(120);

/// The connection to a client.
pub enum ClientStream {
    Plain(TcpStream),
    Tls(Box<TlsStream>),
}

impl From<TcpStream> for ClientStream {
    fn from(socket: TcpStream) -> Self {
        Self::Plain(socket)
    }
}

impl From<TlsStream> for ClientStream {
    fn from(stream: TlsStream) -> Self {
        Self::Tls(Box::new(stream))
    }
}

impl ClientStream {
    /// The socket, to see whether the client is still there. Its bytes may be encrypted.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.socket(),
        }
    }

    /// Waits until there is something to read, so that idle connections need no buffer.
    pub async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.readable().await,
            Self::Tls(stream) => stream.readable().await,
        }
    }

    /// Reads into the free capacity of `buffer`. Returns zero at the end of the connection. Cancellation safe.
    pub async fn read_buf(&mut self, buffer: &mut impl BufMut) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read_buf(buffer).await,
            Self::Tls(stream) => stream.read_buf(buffer).await,
        }
    }

    /// Whether the connection is known to have ended, and all its bytes were read. Does not wait.
    pub(super) fn is_exhausted(&mut self) -> bool {
        if let Self::Tls(stream) = self
            && stream.has_buffered_input()
        {
            return false;
        }
        matches!(self.socket().peek(&mut [0]).now_or_never(), Some(Ok(0) | Err(_)))
    }

    /// Sends all parts. Fails if the client accepts no bytes for `stall`, or takes too long for parts with file ranges.
    pub async fn send_all(&mut self, out: VecDeque<Part>, stall: Duration) -> io::Result<Sent> {
        let has_file_ranges = out.iter().any(|part| matches!(part, Part::InFile(_)));
        let send = pin!(async {
            match self {
                Self::Plain(socket) => send::send_all(socket, out, stall).await,
                Self::Tls(stream) => stream.send_all(out, stall).await,
            }
        });
        if has_file_ranges { tokio::time::timeout(FILE_RANGES_WITHIN.max(stall), send).await? } else { send.await }
    }

    /// Tells the client that the connection ends here and was not cut, as far as the protocol can express that. Does not
    /// wait.
    pub(crate) fn say_goodbye(&mut self) {
        if let Self::Tls(stream) = self {
            stream.send_close_notify();
        }
    }

    /// Ends the sending direction, and discards what arrives until the client closes. A close with unread bytes would reset the
    /// connection, and the client would lose its last responses.
    pub(super) async fn linger(&self) -> io::Result<()> {
        let socket = self.socket();
        rustix::net::shutdown(socket, rustix::net::Shutdown::Write)?;
        let mut discarded = vec![0; 16 << 10];
        loop {
            socket.readable().await?;
            match socket.try_read(&mut discarded) {
                Ok(0) => return Ok(()),
                Err(why) if why.kind() != io::ErrorKind::WouldBlock => return Err(why),
                _ => tokio::task::coop::consume_budget().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_proto_kafka::InFile;
    use std::sync::Arc;
    use tokio::net::TcpListener;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_slowly_holds_a_file_for_a_limited_time() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let client = TcpStream::connect(listener.local_addr().expect("it is bound")).await.expect("it listens");
        let mut stream = ClientStream::from(listener.accept().await.expect("the client connects").0);
        tokio::spawn(async move {
            let mut piece = vec![0; 1 << 20];
            loop {
                let _may_be_nothing = client.try_read(&mut piece);
                sleep(Duration::from_secs(1)).await;
            }
        });
        let file = Arc::new(tempfile::tempfile().expect("a temporary file"));
        file.set_len(1 << 20).expect("it grows");
        let parts = vec![Part::InFile(InFile { file: file.clone(), position: 0, bytes: 1 << 20 }); 200];
        let began = Instant::now();
        let sent = stream.send_all(parts.into(), FILE_RANGES_WITHIN - Duration::from_secs(1)).await;
        assert_eq!(sent.expect_err("it would take 200 s").kind(), io::ErrorKind::TimedOut);
        assert_eq!(began.elapsed().as_secs(), FILE_RANGES_WITHIN.as_secs());
        assert_eq!(Arc::strong_count(&file), 1);
    }
}
