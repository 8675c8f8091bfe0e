//! The codec "tonic": calls go through tonic's client and server, as those of generated code do.
//!
//! tonic **copies** each message once when it sends it, and once when it receives it. It passes on only complete messages, and
//! allocates the announced length, which is at most [`MESSAGE_BYTES_MAX`].

use crate::call::{AnyError, Body, Caller, ORIGIN, PATH, broken};
use crate::direct::{PREFIX_BYTES, Parts};
use crate::lane::{MESSAGE_BYTES_MAX, Outgoing, Piece};
use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes};
use chronik_core::causes::with_causes;
use chronik_link::LinkError;
use chronik_link::pieces::Source;
use futures_util::future::BoxFuture;
use futures_util::stream::{Map, StreamExt};
use http::uri::{PathAndQuery, Uri};
use http_body::Frame;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::error::Error;
use std::future::{Ready, ready};
use std::pin::Pin;
use std::task::{self, Context, Poll};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Response, Status, Streaming, client, server};

/// Opens a call that sends `outgoing`, and returns its incoming messages.
pub async fn call(caller: Caller, outgoing: Outgoing) -> Result<Messages, LinkError> {
    let mut client =
        client::Grpc::with_origin(caller, Uri::from_static(ORIGIN)).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let response = client.streaming(Request::new(outgoing), PathAndQuery::from_static(PATH), Raw).await;
    Ok(Messages::new(response.map_err(failure)?.into_inner()))
}

/// Answers a call. `open` takes its incoming messages, and returns the outgoing ones.
pub async fn answer(
    request: http::Request<Incoming>,
    open: impl FnMut(Messages) -> Result<Outgoing, Status> + Send,
) -> http::Response<Body> {
    let mut server = server::Grpc::new(Raw).max_decoding_message_size(MESSAGE_BYTES_MAX);
    server.streaming(Method(open), request.map(PrefixFirst::new)).await.map(body)
}

pub fn body(encoded: tonic::body::Body) -> Body {
    encoded.map_frame(|frame| frame.map_data(Parts::from)).boxed_unsync()
}

/// tonic wraps the errors of a connection in a status. The log shows them as it does for the other codec.
fn failure(status: Status) -> LinkError {
    status.source().map(|cause| broken(with_causes(cause))).unwrap_or_else(|| broken(status))
}

impl client::GrpcService<tonic::body::Body> for Caller {
    type ResponseBody = PrefixFirst;
    type Error = AnyError;
    type Future = BoxFuture<'static, Result<http::Response<PrefixFirst>, AnyError>>;

    /// The connection is new, and has no other call.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), AnyError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let response = self.clone().send(request.map(body));
        Box::pin(async { Ok(response.await?.map(PrefixFirst::new)) })
    }
}

struct Method<F>(F);

impl<F: FnMut(Messages) -> Result<Outgoing, Status>> server::StreamingService<Bytes> for Method<F> {
    type Response = Piece;
    type ResponseStream = Map<Outgoing, fn(Piece) -> Result<Piece, Status>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        let outgoing = (self.0)(Messages::new(request.into_inner()));
        ready(outgoing.map(|outgoing| Response::new(outgoing.map(Ok as fn(_) -> _))))
    }
}

/// Messages without a schema.
struct Raw;

impl Codec for Raw {
    type Encode = Piece;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Piece;
    type Error = Status;

    fn encode(&mut self, piece: Piece, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // A buffer that grows in steps would be copied at each step.
        into.reserve(piece.iter().map(Bytes::len).sum());
        piece.iter().for_each(|slice| into.put_slice(slice));
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    /// Takes the message out of tonic's buffer without a copy.
    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}

/// A received body that passes on the first bytes of each HTTP/2 frame separately. They are usually the prefix of a message.
///
/// After a prefix, tonic reserves the message's length in addition to what its buffer holds. If the message were in the buffer
/// by then, it would be copied a second time, to twice the memory.
pub struct PrefixFirst {
    body: Incoming,
    rest: Option<Bytes>,
}

impl PrefixFirst {
    fn new(body: Incoming) -> Self {
        Self { body, rest: None }
    }
}

impl http_body::Body for PrefixFirst {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        if let Some(rest) = self.rest.take() {
            return Poll::Ready(Some(Ok(Frame::data(rest))));
        }
        let mut frame = task::ready!(Pin::new(&mut self.body).poll_frame(cx)?);
        let data = frame.as_mut().and_then(Frame::data_mut).filter(|data| data.len() > PREFIX_BYTES);
        self.rest = data.map(|data| data.split_off(PREFIX_BYTES));
        Poll::Ready(frame.map(Ok))
    }
}

/// Reads a call's messages until the empty one that marks the end.
pub struct Messages {
    stream: Streaming<Bytes>,
    is_finished: bool,
}

impl Messages {
    fn new(stream: Streaming<Bytes>) -> Self {
        Self { stream, is_finished: false }
    }
}

#[async_trait]
impl Source for Messages {
    async fn next(&mut self) -> Result<Option<Bytes>, LinkError> {
        if self.is_finished {
            return Ok(None);
        }
        let message = self.stream.message().await.map_err(failure)?.ok_or(LinkError::Ended)?;
        self.is_finished = message.is_empty();
        Ok((!self.is_finished).then_some(message))
    }
}
