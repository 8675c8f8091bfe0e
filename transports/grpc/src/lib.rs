//! Transport over gRPC. A lane is one call of `chronik.link.Link/Open`, a bidirectional stream of `bytes` messages. An empty
//! message marks the end.
//!
//! - `with_tonic`, `direct`: the two codecs, which make calls and encode messages. The messages are parts of the stream of frames.
//! - `incoming`: accepts calls. `health`: the standard health check.
//! - `lane`: a call as a lane.
//! - `call`, `connection`: HTTP/2, and the TCP or TLS connection below it.
//!
//! **Each lane has its own HTTP/2 connection.** Calls on the same connection share its flow-control window and TCP's order
//! of bytes, so a lane that is not read, or that transfers a snapshot, would delay heartbeats.

#![forbid(unsafe_code)]

mod call;
mod connection;
mod direct;
mod health;
mod incoming;
mod lane;
mod with_tonic;

use async_trait::async_trait;
use call::Caller;
use chronik_link::in_place;
use chronik_link::port::{self, Port, Protocol};
use chronik_link::tcp::{self, Dialled};
use chronik_link::tls::{Credentials, EncryptedStream, Tls};
use chronik_link::{Congestion, Endpoint, Incoming, Lane, LaneClass, Link, LinkError};
use connection::Connection;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;

const NAME: &str = "grpc";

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

/// What makes calls and encodes their messages. Both have the same format, so the ends of a lane may differ.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Codec {
    #[default]
    Tonic,
    Direct,
}

/// The codec is not a field of [`Options`], so that programs which name all of its fields still compile.
#[derive(Clone, Copy)]
struct Settings {
    options: Options,
    codec: Codec,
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
    settings: Settings,
    local_address: Option<IpAddr>,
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
        Self { tls, settings: Settings { options, codec: Codec::default() }, local_address: None }
    }

    /// Outgoing connections leave from this address. By default, the operating system chooses it.
    pub fn with_local_address(mut self, local_address: Option<IpAddr>) -> Self {
        self.local_address = local_address;
        self
    }

    /// The default is tonic.
    pub fn with_codec(mut self, codec: Codec) -> Self {
        self.settings.codec = codec;
        self
    }
}

#[async_trait]
impl Link for GrpcLink {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn listen(&self, at: SocketAddr) -> Result<Box<dyn Incoming>, LinkError> {
        Ok(Box::new(Port::listen(at, vec![Arc::new(self.settings)], port::fixed(self.tls.clone()))?))
    }

    async fn dial(&self, to: &Endpoint, _: LaneClass) -> Result<Lane, LinkError> {
        let Settings { options, codec } = &self.settings;
        let dialled = tcp::dial_from(self.local_address, to, options, self.tls.as_ref(), options.congestion).await?;
        let path = tcp::SocketPath::of(dialled.socket());
        let connection = match dialled {
            Dialled::Plain(stream, remote) => Connection::plain(stream, remote),
            Dialled::Secure(stream, remote, certified) => {
                Connection::secure(EncryptedStream::new(*stream), remote, certified)
            }
        };
        let connection = connection.observed(path);
        let remote = connection.remote_end();
        let caller = Caller::new(connection, options).await?;
        let (sending, outgoing) = lane::outgoing(*codec);
        Ok(match codec {
            Codec::Tonic => lane::lane(&remote, sending, with_tonic::call(caller, outgoing).await?, None),
            Codec::Direct => lane::lane(&remote, sending, direct::call(caller, outgoing).await?, None),
        })
    }

    fn credentials(&self) -> Option<&Credentials> {
        self.tls.as_ref().map(|tls| &tls.credentials)
    }

    fn over_tcp(&self) -> Option<Arc<dyn Protocol>> {
        Some(Arc::new(self.settings))
    }
}

#[cfg(test)]
mod tests;
