//! Serves accepted connections. Each has its own task, so slow or invalid peers do not delay others.

use crate::call::{Body, PATH};
use crate::connection::{Connection, Remote};
use crate::health::Health;
use crate::lane::{self, Outgoing};
use crate::{Codec, Executor, Options, SEND_BYTES_MAX, Settings, direct, with_tonic};
use chronik_link::pieces::Source;
use chronik_link::port::{Protocol, Stream};
use chronik_link::tls::EncryptedStream;
use chronik_link::{Lane, in_place, tcp};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;
use tonic::Status;

/// Maximum number of calls on one connection. Each lane has its own connection.
const CALLS_MAX: u32 = 4;

impl Protocol for Options {
    fn is_http2(&self) -> bool {
        true
    }

    fn serve(&self, stream: Stream, remote: SocketAddr, lanes: &mpsc::Sender<Lane>) -> std::io::Result<()> {
        Settings { options: *self, codec: Codec::default() }.serve(stream, remote, lanes)
    }
}

impl Protocol for Settings {
    fn is_http2(&self) -> bool {
        true
    }

    fn serve(&self, stream: Stream, remote: SocketAddr, lanes: &mpsc::Sender<Lane>) -> std::io::Result<()> {
        tcp::set_congestion(stream.socket(), self.options.congestion)?;
        let path = tcp::SocketPath::of(stream.socket());
        let connection = match stream {
            Stream::Plain(stream) => Connection::plain(stream, remote),
            Stream::Secure(stream, certified) => Connection::secure(EncryptedStream::new(*stream), remote, certified),
        };
        let mut http = http2::Builder::new(Executor);
        http.initial_stream_window_size(self.options.stream_window_bytes)
            .initial_connection_window_size(self.options.connection_window_bytes)
            .max_frame_size(self.options.frame_bytes)
            .max_send_buf_size(SEND_BYTES_MAX)
            .max_concurrent_streams(CALLS_MAX);
        let connection = connection.observed(path).close_when_unused();
        let service = Arc::new(Service { codec: self.codec, remote: connection.remote_end(), lanes: lanes.clone() });
        let called = service_fn(move |request| service.clone().answer(request));
        let serving = http.serve_connection(TokioIo::new(connection), called);
        // The lanes report the errors of their connection.
        tokio::spawn(in_place::sender(async { drop(serving.await) }));
        Ok(())
    }
}

/// Answers the calls of one connection.
struct Service {
    codec: Codec,
    remote: Remote,
    lanes: mpsc::Sender<Lane>,
}

impl Service {
    async fn answer(self: Arc<Self>, request: http::Request<Incoming>) -> Result<http::Response<Body>, Infallible> {
        Ok(match (request.uri().path(), self.codec) {
            (PATH, Codec::Tonic) => with_tonic::answer(request, |messages| self.open(messages)).await,
            (PATH, Codec::Direct) => direct::answer(request, |messages| self.open(messages)),
            _ => Health { port: self.lanes.clone(), uses: self.remote.lanes.clone() }.answer(request).await,
        })
    }

    /// Creates a lane and returns its outgoing messages.
    fn open(&self, incoming: impl Source + 'static) -> Result<Outgoing, Status> {
        let (sending, outgoing) = lane::outgoing(self.codec);
        let lane = lane::lane(&self.remote, sending, incoming, Some(self.remote.lanes.open()));
        // The listener is closed, or too many lanes are waiting, which does not happen with normal peers.
        self.lanes.try_send(lane).map_err(|_| Status::unavailable("the node accepts no lane now: try again"))?;
        Ok(outgoing)
    }
}
