//! Each codec against a plain HTTP/2 client or server.

use super::*;
use crate::call::PATH;
use bytes::Bytes;
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use chronik_link::Frame;
use chronik_link::pieces::slices_of;
use h2::client::SendRequest;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

const CODECS: [Codec; 2] = [Codec::Tonic, Codec::Direct];

fn link(codec: Codec) -> GrpcLink {
    GrpcLink::new(None, Options::default()).with_codec(codec)
}

async fn listen(codec: Codec) -> (Box<dyn Incoming>, SocketAddr) {
    let port = link(codec).listen(([127, 0, 0, 1], 0).into()).await.expect("it listens");
    let address = port.local_address().expect("it is bound");
    (port, address)
}

/// A listener, and an HTTP/2 client connected to it.
async fn h2_client(codec: Codec) -> (Box<dyn Incoming>, SendRequest<Bytes>, JoinHandle<()>) {
    let (incoming, address) = listen(codec).await;
    let (client, connection) = connect(address).await;
    (incoming, client, connection)
}

async fn connect(address: SocketAddr) -> (SendRequest<Bytes>, JoinHandle<()>) {
    let stream = TcpStream::connect(address).await.expect("it is reached");
    let (client, connection) = h2::client::handshake(stream).await.expect("it speaks HTTP/2");
    let connection = tokio::spawn(async move { drop(connection.await) });
    (client.ready().await.expect("it is there"), connection)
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
    let ends = [("said", said)].into_iter().chain(otherwise);
    for (codec, (how, end)) in ends.flat_map(|end| CODECS.map(|codec| (codec, end))) {
        let (mut incoming, mut client, connection) = h2_client(codec).await;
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
    let (_incoming, address) = listen(Codec::Tonic).await;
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
    let (mut incoming, client, _connection) = h2_client(Codec::Tonic).await;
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

async fn content(body: &mut h2::RecvStream) -> Vec<u8> {
    let mut all = Vec::new();
    while let Some(data) = body.data().await {
        all.extend(data.expect("it is received"));
    }
    all
}

/// Sends the frame of [`message`], and ends the lane. Returns the bytes that the peer must get.
async fn send_and_finish(lane: &mut Lane) -> Vec<u8> {
    lane.sender.send(&mut VecDeque::from([Frame::new(1, 7)])).await.expect("it is sent");
    lane.sender.finish().await;
    [&[0, 0, 0, 0, 16][..], &[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7], &[0; 5]].concat()
}

#[tokio::test]
async fn a_response_has_the_released_bytes_and_ends_with_its_status() {
    for codec in CODECS {
        let (mut incoming, mut client, _connection) = h2_client(codec).await;
        let (answer, _body) = client.send_request(request(PATH), false).expect("a call");
        let mut lane = incoming.accept().await.expect("a lane");
        let expected = send_and_finish(&mut lane).await;
        let (head, mut body) = answer.await.expect("an answer").into_parts();
        assert_eq!(head.headers["content-type"], "application/grpc");
        assert_eq!(content(&mut body).await, expected, "{codec:?}");
        let trailers = body.trailers().await.expect("they are received");
        assert_eq!(format!("{trailers:?}"), r#"Some({"grpc-status": "0"})"#, "{codec:?}");
    }
}

/// Dials a server that gives this response. Also returns the request, and the stream that keeps the response open.
async fn dial(
    codec: Codec,
    response: http::response::Builder,
) -> (Result<Lane, LinkError>, (http::Request<h2::RecvStream>, h2::SendStream<Bytes>)) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("it listens");
    let to = Endpoint::parse(NodeId(2), &listener.local_addr().expect("it is bound").to_string()).expect("an address");
    let serve = async {
        let mut server = h2::server::handshake(listener.accept().await.expect("a peer").0).await.expect("HTTP/2");
        let (request, mut respond) = server.accept().await.expect("a call").expect("a valid one");
        tokio::spawn(async move { server.accept().await.is_some() });
        (request, respond.send_response(response.body(()).expect("a response"), false).expect("it is sent"))
    };
    let link = link(codec);
    tokio::join!(link.dial(&to, LaneClass::Control), serve)
}

#[tokio::test]
async fn a_request_has_the_released_bytes() {
    for codec in CODECS {
        let (lane, (request, _response)) = dial(codec, http::Response::builder()).await;
        let (mut lane, (head, mut body)) = (lane.expect("a lane"), request.into_parts());
        assert_eq!(
            format!("{} {} {:?}", head.method, head.uri, head.headers),
            r#"POST http://chronik/chronik.link.Link/Open {"te": "trailers", "content-type": "application/grpc"}"#
        );
        assert_eq!(send_and_finish(&mut lane).await, content(&mut body).await, "{codec:?}");
    }
}

#[tokio::test]
async fn a_refused_call_names_the_reason() {
    for codec in CODECS {
        let by_status = http::Response::builder().header("grpc-status", "14").header("grpc-message", "no%20route");
        for (response, end) in
            [(http::Response::builder().status(502), "with 502 Bad Gateway"), (by_status, "\"no route\"")]
        {
            let why = with_causes(&dial(codec, response).await.0.err().expect("no lane"));
            assert!(why.ends_with(end), "{codec:?}: {why}");
        }
    }
}

/// The words also show which codec has read the message.
#[tokio::test]
async fn the_chosen_codec_refuses_long_and_compressed_messages_at_both_ends() {
    let (long, compressed): (&[u8], &[u8]) = (&[0, 0, 0x40, 0, 1], &[1, 0, 0, 0, 1]);
    for (codec, prefix, words) in [
        (Codec::Tonic, long, "decoded message length too large"),
        (Codec::Tonic, compressed, "compressed-flag"),
        (Codec::Direct, long, "a message of 4194305 bytes"),
        (Codec::Direct, compressed, "a message is compressed"),
    ] {
        let (mut incoming, mut client, _connection) = h2_client(codec).await;
        let (_answer, to_accepted) = client.send_request(request(PATH), false).expect("a call");
        let (dialled, (_request, to_dialled)) = dial(codec, http::Response::builder()).await;
        for (lane, mut body) in [(incoming.accept().await, to_accepted), (dialled, to_dialled)] {
            body.send_data(Bytes::from_static(prefix), false).expect("it is sent");
            let why = with_causes(&lane.expect("a lane").receiver.receive().await.expect_err("no frame"));
            assert!(why.contains(words), "{codec:?}: {why}");
        }
    }
}

/// Messages of the health check with its three states.
const SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 1];
const NOT_SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 2];
const SERVICE_UNKNOWN: &[u8] = &[0, 0, 0, 0, 2, 8, 3];

async fn health(client: &SendRequest<Bytes>, method: &str, service: &str) -> http::Response<h2::RecvStream> {
    let mut client = client.clone().ready().await.expect("it is there");
    let path = format!("/grpc.health.v1.Health/{method}");
    let (answer, mut body) = client.send_request(request(&path), false).expect("a call");
    let length = service.len() as u8;
    body.send_data([&[0, 0, 0, 0, length + 2, 10, length], service.as_bytes()].concat().into(), true).expect("sent");
    answer.await.expect("an answer")
}

#[tokio::test]
async fn a_port_is_healthy_until_it_is_closed() {
    for codec in CODECS {
        let (incoming, client, _connection) = h2_client(codec).await;
        for service in ["", "chronik.link.Link"] {
            assert_eq!(content(health(&client, "Check", service).await.body_mut()).await, SERVING);
        }
        assert_eq!(health(&client, "Check", "other").await.headers()["grpc-status"], "5");
        drop(incoming);
        assert_eq!(content(health(&client, "Check", "").await.body_mut()).await, NOT_SERVING);
    }
}

/// One test, because the limit is that of the process.
#[tokio::test]
async fn watches_are_limited_and_last_until_the_port_is_closed() {
    let (incoming, client, _connection) = h2_client(Codec::Tonic).await;
    let mut watches = vec![(health(&client, "Watch", "other").await, SERVICE_UNKNOWN.to_vec())];
    while watches.len() < health::WATCHES_MAX {
        let (client, _) = connect(incoming.local_address().expect("it is bound")).await;
        watches.push((health(&client, "Watch", "").await, [SERVING, NOT_SERVING].concat()));
    }
    assert_eq!(health(&client, "Watch", "").await.headers()["grpc-status"], "8");
    // Unused connections are closed in this time.
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(100)).await;
    tokio::time::resume();
    drop(incoming);
    for (mut watch, expected) in watches {
        assert_eq!(content(watch.body_mut()).await, expected);
    }
    assert_eq!(content(health(&client, "Watch", "").await.body_mut()).await, NOT_SERVING);
}
