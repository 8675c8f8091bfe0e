//! Transport over gRPC. A lane is one call of `chronik.link.Link/Open`, a bidirectional stream of `bytes` messages. An empty
//! message marks the end.
//!
//! - [`message`]: gRPC messages without a schema. The messages are parts of the stream of frames.
//! - [`incoming`]: accepts lanes.
//! - [`lane`]: a call as a lane.
//! - [`connection`]: the TCP or TLS connection below HTTP/2.
//!
//! **Each lane has its own HTTP/2 connection.** Calls on the same connection share its flow-control window and TCP's order
//! of bytes, so a lane that is not read, or that transfers a snapshot, would delay heartbeats.

#![forbid(unsafe_code)]

mod connection;
mod incoming;
mod lane;
mod message;

use async_trait::async_trait;
use chronik_link::in_place;
use chronik_link::port::{self, Port, Protocol};
use chronik_link::tcp::{self, Dialled};
use chronik_link::tls::{Credentials, EncryptedStream, Tls};
use chronik_link::{Congestion, Endpoint, Incoming, Lane, LaneClass, Link, LinkError};
use connection::Connection;
use http::header;
use hyper_util::rt::TokioIo;
use message::broken;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

const NAME: &str = "grpc";
/// The path of the only gRPC method.
pub(crate) const PATH: &str = "/chronik.link.Link/Open";
pub(crate) const CONTENT_TYPE: &str = "application/grpc";

/// Bytes that a connection buffers of a lane. With less, the task that produces messages and the one that writes to the
/// socket often wait for each other.
pub(crate) const SEND_BYTES_MAX: usize = 4 << 20;

/// HTTP/2's limits for windows and frames (RFC 9113, sections 6.5.2 and 6.9.1).
const WINDOW_BYTES_MAX: u32 = (1 << 31) - 1;
const FRAME_BYTES: RangeInclusive<u32> = 1 << 14..=(1 << 24) - 1;

/// HTTP/2 settings (RFC 9113). Each end configures what it receives. Values outside HTTP/2's limits are replaced by the
/// nearest allowed ones.
///
/// Up to a window's size is **held in memory** for each connection whose data is not read, including unauthenticated
/// ones without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Bytes that a peer may send on a call before they are read, at most 2 GiB - 1. The default of 16 MiB corresponds
    /// to 13 ms at 10 Gbit/s. HTTP/2's default of 64 KiB would stall a lane several times during one append.
    pub stream_window_bytes: u32,
    /// Bytes that a peer may send on a connection, at most 2 GiB - 1. A connection has only one lane. The default,
    /// twice the lane's window, ensures that only the lane's window limits the peer.
    pub connection_window_bytes: u32,
    /// The largest HTTP/2 frame that is accepted, 16 KiB to 16 MiB - 1. Long frames cost less per byte. They delay no
    /// other lane, and a body that arrives in one frame is not copied. The default of 1 MiB is the size up to which
    /// waiting appends are combined. HTTP/2 allocates this much for a frame that a peer announces.
    pub frame_bytes: u32,
    /// `None`: that of the operating system.
    pub congestion: Option<Congestion>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            stream_window_bytes: 16 << 20,
            connection_window_bytes: 32 << 20,
            frame_bytes: 1 << 20,
            congestion: None,
        }
    }
}

/// Runs hyper's tasks: that of a connection, and the one that passes it the messages of a call.
#[derive(Clone, Copy)]
struct Executor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        tokio::spawn(in_place::sender(task));
    }
}

/// The gRPC transport.
pub struct GrpcLink {
    tls: Option<Tls>,
    options: Options,
}

impl GrpcLink {
    pub fn new(tls: Option<Tls>, options: Options) -> Self {
        let options = Options {
            stream_window_bytes: options.stream_window_bytes.min(WINDOW_BYTES_MAX),
            connection_window_bytes: options.connection_window_bytes.min(WINDOW_BYTES_MAX),
            // The HTTP/2 library panics on values outside these limits.
            frame_bytes: options.frame_bytes.clamp(*FRAME_BYTES.start(), *FRAME_BYTES.end()),
            ..options
        };
        Self { tls, options }
    }
}

#[async_trait]
impl Link for GrpcLink {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn listen(&self, at: SocketAddr) -> Result<Box<dyn Incoming>, LinkError> {
        Ok(Box::new(Port::listen(at, vec![Arc::new(self.options)], port::fixed(self.tls.clone()))?))
    }

    async fn dial(&self, to: &Endpoint, _: LaneClass) -> Result<Lane, LinkError> {
        let dialled = tcp::dial(to, &self.options, self.tls.as_ref(), self.options.congestion).await?;
        let path = tcp::SocketPath::of(dialled.socket());
        let connection = match dialled {
            Dialled::Plain(stream, remote) => Connection::plain(stream, remote),
            Dialled::Secure(stream, remote, certified) => {
                Connection::secure(EncryptedStream::new(*stream), remote, certified)
            }
        };
        let connection = connection.observed(path);
        let remote = connection.remote_end();
        let (mut caller, connection) = hyper::client::conn::http2::Builder::new(Executor)
            .initial_stream_window_size(self.options.stream_window_bytes)
            .initial_connection_window_size(self.options.connection_window_bytes)
            .max_frame_size(self.options.frame_bytes)
            .max_send_buf_size(SEND_BYTES_MAX)
            .handshake(TokioIo::new(connection))
            .await
            .map_err(broken)?;
        // The task ends with its only call, which reports the reason.
        tokio::spawn(async move { drop(connection.await) });
        let (sender, pieces) = lane::outgoing(None);
        let request = http::Request::post(format!("http://chronik{PATH}"))
            .header(header::TE, "trailers")
            .header(header::CONTENT_TYPE, CONTENT_TYPE)
            .body(pieces)
            .map_err(broken)?;
        let answer = caller.send_request(request).await.map_err(broken)?;
        if let Some(why) = message::refusal(answer.headers()) {
            return Err(broken(why));
        }
        if answer.status() != http::StatusCode::OK {
            return Err(broken(format!("a call is answered with {}", answer.status())));
        }
        Ok(lane::lane(&remote, sender, answer.into_body(), None))
    }

    fn credentials(&self) -> Option<&Credentials> {
        self.tls.as_ref().map(|tls| &tls.credentials)
    }

    fn over_tcp(&self) -> Option<Arc<dyn Protocol>> {
        Some(Arc::new(self.options))
    }
}
