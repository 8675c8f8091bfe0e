//! The codec "direct": writes gRPC messages to HTTP/2 bodies and reads them from there. A message is a flag, a length, and that
//! many bytes of the stream of frames.
//!
//! Long slices go from the log's buffers to the socket without a copy, many in one frame, and received bodies are slices of
//! HTTP/2's buffers.
//! No memory is allocated based on a received length; HTTP/2's windows limit the memory used for a peer.

use crate::call::{self, Caller, ORIGIN, PATH, broken, refusal};
use crate::lane::{MESSAGE_BYTES_MAX, Outgoing, Piece};
use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_link::LinkError;
use chronik_link::pieces::Source;
use futures_util::Stream;
use http::{HeaderMap, HeaderValue, header};
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::collections::VecDeque;
use std::error::Error;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;

/// Length of a message's prefix: the compression flag, which is always zero, and the length.
pub const PREFIX_BYTES: usize = 5;

/// Shorter slices are copied together, because HTTP/2 combines at most 16 slices in one write.
const COPIED_BELOW_BYTES: usize = 4 << 10;
/// Parts of a message are combined to HTTP/2 frames of up to this size, which is what peers accept by default. Both
/// ends have a fixed cost for each frame.
const TOGETHER_BYTES_MAX: usize = 1 << 20;

/// Opens a call that sends `outgoing`, and returns its incoming messages.
pub async fn call(caller: Caller, outgoing: Outgoing) -> Result<Messages<Incoming>, LinkError> {
    let request = http::Request::post(format!("{ORIGIN}{PATH}"))
        .header(header::TE, "trailers")
        .header(header::CONTENT_TYPE, GRPC_CONTENT_TYPE)
        .body(Encoded { outgoing, parts: VecDeque::new(), trailers: None }.boxed_unsync())
        .map_err(broken)?;
    Ok(Messages::new(caller.send(request).await.map_err(broken)?.into_body()))
}

/// Answers a call. `open` takes its incoming messages, and returns the outgoing ones.
pub fn answer(
    request: http::Request<Incoming>,
    open: impl FnOnce(Messages<Incoming>) -> Result<Outgoing, Status>,
) -> http::Response<call::Body> {
    open(Messages::new(request.into_body())).map_or_else(Status::into_http, |outgoing| {
        let trailers = Some(HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]));
        let mut response = http::Response::new(Encoded { outgoing, parts: VecDeque::new(), trailers }.boxed_unsync());
        response.headers_mut().insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
        response
    })
}

/// A lane's messages as the body of a request or response.
struct Encoded {
    outgoing: Outgoing,
    /// The rest of the current message, which HTTP/2 has not requested yet.
    parts: VecDeque<Bytes>,
    trailers: Option<HeaderMap>,
}

impl Body for Encoded {
    type Data = Parts;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Parts>, Status>>> {
        if self.parts.is_empty() {
            self.parts = ready!(Pin::new(&mut self.outgoing).poll_next(cx)).map(parts_of).unwrap_or_default();
        }
        let frame = match Parts::next_of(&mut self.parts) {
            Some(parts) => Some(http_body::Frame::data(parts)),
            None => self.trailers.take().map(http_body::Frame::trailers),
        };
        Poll::Ready(frame.map(Ok))
    }
}

/// The content of an HTTP/2 frame: slices that are written with one gather-write or a few.
#[derive(Debug, Default)]
pub struct Parts {
    slices: VecDeque<Bytes>,
    bytes: usize,
}

impl Parts {
    /// Takes the next slices that fit into one frame. A longer slice is sent alone, so that it arrives in one piece.
    fn next_of(from: &mut VecDeque<Bytes>) -> Option<Self> {
        let mut parts = Parts::default();
        while let Some(slice) =
            from.pop_front_if(|slice| parts.slices.is_empty() || parts.bytes + slice.len() <= TOGETHER_BYTES_MAX)
        {
            parts.bytes += slice.len();
            parts.slices.push_back(slice);
        }
        (!parts.slices.is_empty()).then_some(parts)
    }
}

impl From<Bytes> for Parts {
    fn from(slice: Bytes) -> Self {
        Self { bytes: slice.len(), slices: [slice].into() }
    }
}

impl Buf for Parts {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.slices.front().map_or(&[], |slice| slice)
    }

    fn chunks_vectored<'a>(&'a self, into: &mut [IoSlice<'a>]) -> usize {
        let pairs = into.iter_mut().zip(&self.slices);
        pairs.map(|(into, slice)| *into = IoSlice::new(slice)).count()
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        while let Some(first) = self.slices.front_mut() {
            if count < first.len() {
                first.advance(count);
                return;
            }
            count -= first.len();
            self.slices.pop_front();
        }
    }
}

/// Encodes a message. Slices shorter than [`COPIED_BELOW_BYTES`] are **copied** once.
fn parts_of(piece: Piece) -> VecDeque<Bytes> {
    let is_short = |slice: &&Bytes| slice.len() < COPIED_BELOW_BYTES;
    let bytes: usize = piece.iter().map(Bytes::len).sum();
    let short_bytes: usize = piece.iter().filter(is_short).map(Bytes::len).sum();
    let mut short = BytesMut::with_capacity(PREFIX_BYTES + short_bytes);
    short.put_u8(0);
    short.put_u32(u32::try_from(bytes).expect("messages have at most MESSAGE_BYTES_MAX bytes"));
    let mut parts = VecDeque::new();
    for slice in piece {
        if is_short(&&slice) {
            short.put_slice(&slice);
            continue;
        }
        if !short.is_empty() {
            parts.push_back(short.split().freeze());
        }
        parts.push_back(slice);
    }
    if !short.is_empty() {
        parts.push_back(short.freeze());
    }
    parts
}

/// Reads a call's messages until the empty one that marks the end.
pub struct Messages<B> {
    body: B,
    /// Received bytes that are not processed yet.
    received: Bytes,
    /// The received part of the next message's prefix.
    prefix: [u8; PREFIX_BYTES],
    prefix_filled: usize,
    /// The remaining bytes of the current message.
    left: usize,
    is_finished: bool,
}

impl<B> Messages<B>
where
    B: Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    fn new(body: B) -> Self {
        Self { body, received: Bytes::new(), prefix: [0; PREFIX_BYTES], prefix_filled: 0, left: 0, is_finished: false }
    }

    /// Receives more bytes. The end of the body is an error here, because an orderly end has an empty message.
    async fn more(&mut self) -> Result<Bytes, LinkError> {
        loop {
            let frame = match self.body.frame().await {
                None => return Err(LinkError::Ended),
                Some(Err(why)) => return Err(broken(why)),
                Some(Ok(frame)) => frame,
            };
            match frame.into_data() {
                Ok(bytes) => return Ok(bytes),
                Err(other) => {
                    if let Some(why) = other.trailers_ref().and_then(refusal) {
                        return Err(broken(why));
                    }
                }
            }
        }
    }

    /// Returns the length of the message from its prefix.
    fn length(&self) -> Result<usize, LinkError> {
        let mut prefix = &self.prefix[..];
        let (flag, bytes) = (prefix.get_u8(), prefix.get_u32() as usize);
        let unsound = |what: String| Err(LinkError::Broken(io::Error::new(io::ErrorKind::InvalidData, what)));
        match flag {
            0 if bytes > MESSAGE_BYTES_MAX => {
                unsound(format!("a message of {bytes} bytes is longer than {MESSAGE_BYTES_MAX}"))
            }
            0 => Ok(bytes),
            flag => unsound(format!("a message is compressed, or of no known kind ({flag})")),
        }
    }
}

#[async_trait]
impl<B> Source for Messages<B>
where
    B: Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    /// Returns the next part of a message that is in one piece. May be called again after it was cancelled.
    async fn next(&mut self) -> Result<Option<Bytes>, LinkError> {
        while !self.is_finished {
            if self.received.is_empty() {
                self.received = self.more().await?;
            } else if self.left > 0 {
                let part = self.received.split_to(self.received.len().min(self.left));
                self.left -= part.len();
                return Ok(Some(part));
            } else {
                let taken = self.received.len().min(PREFIX_BYTES - self.prefix_filled);
                self.received.copy_to_slice(&mut self.prefix[self.prefix_filled..][..taken]);
                self.prefix_filled += taken;
                if self.prefix_filled == PREFIX_BYTES {
                    self.prefix_filled = 0;
                    self.left = self.length()?;
                    self.is_finished = self.left == 0;
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_link::Frame;
    use chronik_link::link::HEAD_BYTES;
    use chronik_link::pieces::{Pieces, slices_of};
    use http_body_util::StreamBody;
    use std::convert::Infallible;

    /// A message with its prefix.
    fn message(bytes: &[u8]) -> Vec<u8> {
        let length = u32::try_from(bytes.len()).expect("a short one");
        [&[0], &length.to_be_bytes()[..], bytes].concat()
    }

    /// A call whose bytes arrive in parts of this length.
    fn call(bytes: &[u8], length: usize) -> Messages<impl Body<Data = Bytes, Error = Infallible> + Send + Unpin> {
        let parts: Vec<_> = bytes.chunks(length).map(Bytes::copy_from_slice).collect();
        let parts = parts.into_iter().map(|part| Ok::<_, Infallible>(http_body::Frame::data(part)));
        Messages::new(StreamBody::new(tokio_stream::iter(parts)))
    }

    fn frames() -> VecDeque<Frame> {
        let (abc, long) = (Bytes::from_static(b"abc"), Bytes::from_static(&[7; 300]));
        VecDeque::from([Frame::new(1, 7), Frame::new(2, 8).with(abc), Frame::new(3, 9).with(long.clone()).with(long)])
    }

    #[test]
    fn a_message_has_a_prefix_and_only_short_slices_are_copied() {
        let long = Bytes::from(vec![7; COPIED_BELOW_BYTES]);
        let short = Bytes::from_static(b"short");
        let parts = parts_of(vec![short.clone(), short.clone(), long.clone(), long.clone(), short.clone()]);
        let lengths: Vec<_> = parts.iter().map(Bytes::len).collect();
        assert_eq!(lengths, [PREFIX_BYTES + 10, COPIED_BELOW_BYTES, COPIED_BELOW_BYTES, 5]);
        assert_eq!((parts[1].as_ptr(), parts[2].as_ptr()), (long.as_ptr(), long.as_ptr()));
        let whole = [&short[..], &short, &long, &long, &short].concat();
        assert_eq!(Vec::from(parts).concat(), message(&whole));
        assert_eq!(Vec::from(parts_of(Piece::new())).concat(), message(b""), "the end");
    }

    #[test]
    fn short_slices_share_a_frame_and_long_ones_are_sent_alone() {
        let half = Bytes::from(vec![7; TOGETHER_BYTES_MAX / 2]);
        let long = Bytes::from(vec![8; TOGETHER_BYTES_MAX + 1]);
        let short = Bytes::from_static(b"short");
        let slices = [half.clone(), half.clone(), short.clone(), long.clone(), short.clone(), half];
        let mut left = VecDeque::from(slices.to_vec());
        let mut lengths = Vec::new();
        let mut sent = Vec::new();
        while let Some(mut parts) = Parts::next_of(&mut left) {
            lengths.push(parts.slices.iter().map(Bytes::len).collect::<Vec<_>>());
            // The socket accepts up to this many bytes at a time, which may end within any slice.
            while parts.has_remaining() {
                let mut gathered = [IoSlice::new(&[]); 2];
                let count = parts.chunks_vectored(&mut gathered);
                let first: Vec<u8> = gathered[..count].iter().flat_map(|slice| slice.to_vec()).take(300_000).collect();
                parts.advance(first.len());
                sent.extend(first);
            }
        }
        let half = TOGETHER_BYTES_MAX / 2;
        assert_eq!(lengths, [vec![half, half], vec![5], vec![TOGETHER_BYTES_MAX + 1], vec![5, half]]);
        assert!(sent == slices.concat(), "the bytes must be unchanged and in order");
    }

    #[tokio::test]
    async fn a_message_is_decoded_unchanged_however_it_was_split() {
        let bytes = [message(b"of three"), message(b"next"), message(b"")].concat();
        for length in 1..=bytes.len() {
            let (mut call, mut received) = (call(&bytes, length), Vec::new());
            while let Some(part) = call.next().await.expect("it can be read") {
                assert!(!part.is_empty());
                received.extend_from_slice(&part);
            }
            assert_eq!(received, b"of threenext", "in pieces of {length}");
            assert!(matches!(call.next().await, Ok(None)), "the end must be permanent");
        }
    }

    #[tokio::test]
    async fn a_frame_may_span_messages() {
        let bytes = slices_of(&mut frames()).concat();
        for length in [1, 2, HEAD_BYTES, 100, bytes.len()] {
            let messages: Vec<u8> = bytes.chunks(length).chain([&[][..]]).flat_map(message).collect();
            let mut pieces = Pieces::new(call(&messages, 64));
            for sent in frames() {
                let received = pieces.frame().await.expect("it can be read").expect("not the end");
                assert_eq!((received.kind, received.number), (sent.kind, sent.number));
                assert_eq!(received.into_body(), sent.into_body());
            }
            assert!(matches!(pieces.frame().await, Ok(None)));
        }
    }

    #[tokio::test]
    async fn a_message_above_the_limit_is_refused() {
        let first_of = |length: u32| [&[0][..], &length.to_be_bytes(), b"abc"].concat();
        let longest = first_of(MESSAGE_BYTES_MAX as u32);
        assert!(matches!(call(&longest, 1).next().await, Ok(Some(_))));
        for length in [MESSAGE_BYTES_MAX as u32 + 1, u32::MAX] {
            let prefix = first_of(length);
            assert!(matches!(call(&prefix, 1).next().await, Err(LinkError::Broken(_))), "{length} bytes");
        }
    }

    #[tokio::test]
    async fn compressed_and_unknown_messages_are_refused() {
        for flag in [1, 2, 255] {
            let mut bytes = message(b"abc");
            bytes[0] = flag;
            assert!(matches!(call(&bytes, 64).next().await, Err(LinkError::Broken(_))), "{flag}");
        }
    }

    #[tokio::test]
    async fn a_call_that_ends_with_a_status_fails_with_it() {
        let mut trailers = http::HeaderMap::new();
        trailers.insert("grpc-status", http::HeaderValue::from_static("14"));
        trailers.insert("grpc-message", http::HeaderValue::from_static("gone%20home"));
        let frames = [http_body::Frame::data(Bytes::from(message(b"abc"))), http_body::Frame::trailers(trailers)];
        let mut call = Messages::new(StreamBody::new(tokio_stream::iter(frames.map(Ok::<_, Infallible>))));
        assert_eq!(call.next().await.expect("it can be read").expect("not the end"), "abc");
        let Err(LinkError::Broken(why)) = call.next().await else { panic!("the call must end with a reason") };
        assert!(why.to_string().contains("gone home"), "{why}");
    }

    #[tokio::test]
    async fn an_end_without_the_end_message_is_an_error() {
        // A frame in two messages, and then the empty message.
        let bytes = slices_of(&mut VecDeque::from([Frame::new(1, 7).with(Bytes::from_static(b"abc"))])).concat();
        let (first, second) = bytes.split_at(HEAD_BYTES + 1);
        let frame = [message(first), message(second)].concat();
        let messages = [&frame[..], &message(b"")].concat();
        for length in 0..=messages.len() {
            let mut pieces = Pieces::new(call(&messages[..length], 8));
            if length >= frame.len() {
                assert_eq!(pieces.frame().await.expect("a frame").expect("not the end").number, 7);
            }
            let end = pieces.frame().await;
            if length < messages.len() {
                assert!(matches!(end, Err(LinkError::Broken(_) | LinkError::Ended)), "{length}: {end:?}");
            } else {
                assert!(matches!(end, Ok(None)), "{end:?}");
                assert!(matches!(pieces.frame().await, Ok(None)), "the end must be permanent");
            }
        }
    }
}
