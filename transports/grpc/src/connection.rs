//! The byte stream below HTTP/2: TCP, or TLS over TCP.
//!
//! An accepted connection is closed if it has had no lane for some time. HTTP/2 keeps idle connections open without
//! limit, so connections of other programs, and of refused peers that do not close them, would accumulate.

use chronik_link::path::Path;
use chronik_link::tcp::SocketPath;
use chronik_link::tls::Certified;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Interval, interval_at};

/// Interval between checks of an accepted connection. It is closed if it had no lane since the previous check. The
/// interval is several times the limit for a handshake, so that a refused peer can read the reason.
const UNUSED_WITHIN: Duration = Duration::from_secs(10);

/// Any byte stream.
trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// The other end of a connection, and the count of the connection's lanes.
pub struct Remote {
    pub remote: SocketAddr,
    pub certified: Option<Certified>,
    pub lanes: Lanes,
    pub path: Option<Arc<dyn Path>>,
}

/// Counts how many lanes a connection has had and how many have ended.
#[derive(Clone, Debug, Default)]
pub struct Lanes(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    opened: AtomicU64,
    gone: AtomicU64,
}

impl Lanes {
    pub fn open(&self) -> InUse {
        self.0.opened.fetch_add(1, Ordering::Relaxed);
        InUse(self.clone())
    }

    /// No other memory access depends on the order of these counters.
    fn counts(&self) -> (u64, u64) {
        (self.0.opened.load(Ordering::Relaxed), self.0.gone.load(Ordering::Relaxed))
    }
}

/// Held by a lane for its lifetime.
#[derive(Debug)]
pub struct InUse(Lanes);

impl Drop for InUse {
    fn drop(&mut self) {
        self.0.0.gone.fetch_add(1, Ordering::Relaxed);
    }
}

/// Detects accepted connections without lanes.
struct UnusedCheck {
    lanes: Lanes,
    checks: Interval,
    seen: (u64, u64),
}

impl UnusedCheck {
    /// Must be called inside a Tokio runtime, because it starts a timer.
    fn new() -> Self {
        let checks = interval_at(Instant::now() + UNUSED_WITHIN, UNUSED_WITHIN);
        Self { lanes: Lanes::default(), checks, seen: (0, 0) }
    }

    /// Whether there was no lane since the previous check. Registers a wake-up for the next check.
    fn is_unused(&mut self, cx: &mut Context<'_>) -> bool {
        while self.checks.poll_tick(cx).is_ready() {
            let before = std::mem::replace(&mut self.seen, self.lanes.counts());
            let (opened, gone) = self.seen;
            if before == self.seen && opened == gone {
                return true;
            }
        }
        false
    }
}

/// A byte stream for HTTP/2. Accepted connections close themselves when they are not used.
pub struct Connection {
    /// Dropped before the socket.
    path: Option<SocketPath>,
    io: Box<dyn Io>,
    pub remote: SocketAddr,
    pub certified: Option<Certified>,
    /// `None` on the dialling side, which closes unused connections itself.
    unused_check: Option<UnusedCheck>,
}

impl Connection {
    pub fn plain(stream: TcpStream, remote: SocketAddr) -> Self {
        Self { path: None, io: Box::new(stream), remote, certified: None, unused_check: None }
    }

    pub fn secure(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        remote: SocketAddr,
        certified: Certified,
    ) -> Self {
        Self { path: None, io: Box::new(stream), remote, certified: Some(certified), unused_check: None }
    }

    /// Lets its lanes report the statistics of its socket.
    pub fn observed(self, path: SocketPath) -> Self {
        Self { path: Some(path), ..self }
    }

    /// Closes the connection when it is not used. Must be called inside a Tokio runtime.
    pub fn close_when_unused(self) -> Self {
        Self { unused_check: Some(UnusedCheck::new()), ..self }
    }

    /// The information for the connection's lanes.
    pub fn remote_end(&self) -> Remote {
        let lanes = self.unused_check.as_ref().map(|unused_check| unused_check.lanes.clone()).unwrap_or_default();
        Remote {
            remote: self.remote,
            certified: self.certified.clone(),
            lanes,
            path: self.path.as_ref().map(SocketPath::path),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // Checked before reading, so that a peer which only sends HTTP/2 pings is closed too.
        if self.unused_check.as_mut().is_some_and(|unused_check| unused_check.is_unused(cx)) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        match Pin::new(&mut self.io).poll_read(cx, into) {
            // TLS reports an error if the other end closes without a closing alert. Lanes have their own message for an
            // orderly end.
            Poll::Ready(Err(why)) if why.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => read,
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::NodeId;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::{sleep, timeout};

    fn somebody() -> Certified {
        Certified { node: NodeId(1), chain: Arc::new([]) }
    }

    /// An accepted connection, and its other end.
    fn accepted() -> (Connection, DuplexStream) {
        let (end, stranger) = duplex(64);
        (Connection::secure(end, ([127, 0, 0, 1], 1).into(), somebody()).close_when_unused(), stranger)
    }

    /// Tokio's clock is paused in these tests and advances when all tasks are idle.
    const LONG: Duration = Duration::from_secs(100 * UNUSED_WITHIN.as_secs());

    async fn is_closed(connection: &mut Connection) -> bool {
        match timeout(LONG, connection.read_u8()).await {
            Ok(read) => read.is_err_and(|why| why.kind() == io::ErrorKind::TimedOut),
            Err(_) => false,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_connections_without_lanes_are_closed() {
        let (mut connection, _stranger) = accepted();
        assert!(is_closed(&mut connection).await, "silence");
        let (mut connection, _stranger) = accepted();
        let (first, second) = (connection.remote_end().lanes.open(), connection.remote_end().lanes.open());
        assert!(!is_closed(&mut connection).await, "two lanes");
        drop(first);
        assert!(!is_closed(&mut connection).await, "a lane");
        drop(second);
        assert!(is_closed(&mut connection).await, "the lanes have ended");
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_with_traffic_but_without_lanes_is_closed() {
        let (mut connection, mut stranger) = accepted();
        let busy = tokio::spawn(async move {
            while stranger.write_u8(7).await.is_ok() {
                sleep(UNUSED_WITHIN / 100).await;
            }
        });
        let mut read = 0;
        let why = loop {
            match connection.read_u8().await {
                Ok(_) => read += 1,
                Err(why) => break why,
            }
            assert!(read < 1_000, "the unused connection must be closed");
        };
        assert_eq!(why.kind(), io::ErrorKind::TimedOut);
        drop(connection);
        busy.await.expect("it only writes");
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_stays_open_for_some_time_after_its_last_lane() {
        let (mut connection, _stranger) = accepted();
        let lanes = connection.remote_end().lanes;
        assert!(timeout(UNUSED_WITHIN - Duration::from_millis(1), connection.read_u8()).await.is_err());
        drop(lanes.open());
        let soon = timeout(UNUSED_WITHIN, connection.read_u8()).await;
        assert!(soon.is_err(), "there was a lane between two checks: {soon:?}");
        assert!(is_closed(&mut connection).await);
    }

    #[tokio::test(start_paused = true)]
    async fn dialled_connections_are_not_checked() {
        let (end, _other) = duplex(64);
        let mut connection = Connection::secure(end, ([127, 0, 0, 1], 1).into(), somebody());
        assert!(!is_closed(&mut connection).await);
    }
}
