//! Serves accepted connections. Each has its own task, so slow or invalid peers do not delay others.

use crate::connection::{Connection, Remote};
use crate::lane::{self, Outgoing};
use crate::message::Parts;
use crate::{CONTENT_TYPE, Executor, Options, PATH, SEND_BYTES_MAX};
use chronik_link::port::{Protocol, Stream};
use chronik_link::tls::EncryptedStream;
use chronik_link::{Lane, in_place, tcp};
use http::{HeaderMap, HeaderValue, header};
use http_body_util::{Either, Empty};
use hyper::body::Incoming as Body;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use tokio::sync::mpsc;
use tonic::Status;

/// Maximum number of calls on one connection. Each lane has its own connection.
const CALLS_MAX: u32 = 4;

impl Protocol for Options {
    fn is_http2(&self) -> bool {
        true
    }

    fn serve(&self, stream: Stream, remote: SocketAddr, lanes: &mpsc::Sender<Lane>) -> std::io::Result<()> {
        tcp::set_congestion(stream.socket(), self.congestion)?;
        let path = tcp::SocketPath::of(stream.socket());
        let connection = match stream {
            Stream::Plain(stream) => Connection::plain(stream, remote),
            Stream::Secure(stream, certified) => Connection::secure(EncryptedStream::new(*stream), remote, certified),
        };
        let mut http = http2::Builder::new(Executor);
        http.initial_stream_window_size(self.stream_window_bytes)
            .initial_connection_window_size(self.connection_window_bytes)
            .max_frame_size(self.frame_bytes)
            .max_send_buf_size(SEND_BYTES_MAX)
            .max_concurrent_streams(CALLS_MAX);
        let service = Service { http, lanes: lanes.clone() };
        tokio::spawn(in_place::sender(service.serve(connection.observed(path).close_when_unused())));
        Ok(())
    }
}

/// The only gRPC service.
struct Service {
    http: http2::Builder<Executor>,
    lanes: mpsc::Sender<Lane>,
}

/// The response to a call: the lane's outgoing messages, or only a status.
type Answer = Either<Outgoing, Empty<Parts>>;

impl Service {
    /// Serves a connection until it ends. Errors are reported by its lanes.
    async fn serve(self, connection: Connection) {
        let remote = connection.remote_end();
        let called = service_fn(|request| {
            let refused = |status: Status| status.into_http::<()>().map(|()| Either::Right(Empty::new()));
            ready(Ok::<_, Infallible>(self.open(&remote, request).unwrap_or_else(refused)))
        });
        drop(self.http.serve_connection(TokioIo::new(connection), called).await);
    }

    /// Handles a call: creates a lane and returns its outgoing messages.
    fn open(&self, remote: &Remote, request: http::Request<Body>) -> Result<http::Response<Answer>, Status> {
        if request.uri().path() != PATH {
            return Err(Status::unimplemented("there is no such method"));
        }
        let ended = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
        let (sender, answers) = lane::outgoing(Some(ended));
        let lane = lane::lane(remote, sender, request.into_body(), Some(remote.lanes.open()));
        // The listener is closed, or too many lanes are waiting, which does not happen with normal peers.
        self.lanes.try_send(lane).map_err(|_| Status::unavailable("it is not accepted"))?;
        let mut response = http::Response::new(Either::Left(answers));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use chronik_link::pieces::slices_of;
    use chronik_link::port::Port;
    use chronik_link::{Frame, Incoming, LinkError};
    use h2::client::SendRequest;
    use std::collections::VecDeque;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::task::JoinHandle;

    fn listen() -> (Port, SocketAddr) {
        let port = Port::listen(([127, 0, 0, 1], 0).into(), vec![Arc::new(Options::default())], Arc::default());
        let port = port.expect("it listens");
        let address = port.local_address().expect("it is bound");
        (port, address)
    }

    /// A listener, and an HTTP/2 client connected to it.
    async fn h2_client() -> (Port, SendRequest<Bytes>, JoinHandle<()>) {
        let (incoming, address) = listen();
        let stream = TcpStream::connect(address).await.expect("it is reached");
        let (client, connection) = h2::client::handshake(stream).await.expect("it speaks HTTP/2");
        let connection = tokio::spawn(async move { drop(connection.await) });
        (incoming, client.ready().await.expect("it is there"), connection)
    }

    fn request(path: &str) -> http::Request<()> {
        let request = http::Request::post(format!("http://chronik{path}")).header("content-type", "application/grpc");
        request.body(()).expect("a request")
    }

    /// A message with one frame.
    fn message() -> Bytes {
        let frame = slices_of(&mut VecDeque::from([Frame::new(1, 7)])).concat();
        let length = u32::try_from(frame.len()).expect("a short one");
        [&[0], &length.to_be_bytes()[..], &frame].concat().into()
    }

    #[tokio::test]
    async fn only_a_lane_with_an_end_message_ends_in_order() {
        type End = fn(&mut h2::SendStream<Bytes>, &JoinHandle<()>);
        let said: End = |body, _| body.send_data(Bytes::from_static(&[0; 5]), true).expect("it is sent");
        let otherwise: [(&str, End); 3] = [
            ("ended without a word", |body, _| body.send_data(Bytes::new(), true).expect("it is sent")),
            ("reset", |body, _| body.send_reset(h2::Reason::CANCEL)),
            ("cut", |_, connection| connection.abort()),
        ];
        for (how, end) in [("said", said)].into_iter().chain(otherwise) {
            let (mut incoming, mut client, connection) = h2_client().await;
            let (_answer, mut body) = client.send_request(request(PATH), false).expect("a call");
            body.send_data(message(), false).expect("it is sent");
            let mut lane = incoming.accept().await.expect("a lane");
            assert_eq!(lane.receiver.receive().await.expect("a frame").expect("not the end").number, 7);
            end(&mut body, &connection);
            let ended = lane.receiver.receive().await;
            match how {
                "said" => assert!(matches!(ended, Ok(None)), "{ended:?}"),
                _ => assert!(matches!(ended, Err(LinkError::Ended | LinkError::Broken(_))), "{how}: {ended:?}"),
            }
        }
    }

    /// Tokio's clock advances when all tasks are idle.
    #[tokio::test(start_paused = true)]
    async fn idle_connections_are_closed() {
        let (_incoming, address) = listen();
        let mut stream = TcpStream::connect(address).await.expect("it is reached");
        stream.write_all(b"P").await.expect("it is sent");
        let mut read = Vec::new();
        for _ in 0..100 {
            let closed = tokio::time::timeout(Duration::from_secs(10), stream.read_to_end(&mut read)).await;
            if closed.is_ok() {
                return;
            }
        }
        panic!("the connection is still open");
    }

    #[tokio::test]
    async fn unknown_methods_are_refused() {
        let (mut incoming, client, _connection) = h2_client().await;
        let (answer, _body) = client.clone().send_request(request("/chronik.link.Link/Other"), true).expect("a call");
        let answer = answer.await.expect("an answer");
        assert_eq!(answer.headers().get("grpc-status").map(|code| code.as_bytes()), Some(&b"12"[..]));
        // The next accepted lane is the one of this call.
        let mut client = client.ready().await.expect("it is there");
        let (_answer, mut body) = client.send_request(request(PATH), false).expect("a call");
        body.send_data(message(), true).expect("it is sent");
        let mut lane = incoming.accept().await.expect("a lane");
        assert_eq!(lane.receiver.receive().await.expect("a frame").expect("not the end").number, 7);
    }
}
