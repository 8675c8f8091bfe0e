//! A gRPC call as a lane.
//!
//! **An empty message marks an orderly end.** The end of the HTTP/2 stream is not enough: a request that its client has
//! abandoned, or one that is cut off after a message's length, may look like a normal end.

use crate::connection::{InUse, Remote};
use crate::message::{MESSAGE_BYTES_MAX, Messages, Parts, Piece, parts_of};
use async_trait::async_trait;
use bytes::Bytes;
use chronik_link::path::Path;
use chronik_link::pieces::{Pieces, slices_of};
use chronik_link::{Frame, Lane, LaneReceiver, LaneSender, LinkError};
use http::HeaderMap;
use hyper::body::Incoming;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;

/// Capacity of the queue between a lane and its connection: one message that is being sent, and the next one. HTTP/2's
/// flow control limits the connection, so a peer that does not read blocks the sender.
const WAITING_MAX: usize = 2;

/// Creates the outgoing side of a lane; `trailers` are sent at the end.
pub fn outgoing(trailers: Option<HeaderMap>) -> (Sending, Outgoing) {
    let (pieces, receiver) = mpsc::channel(WAITING_MAX);
    let finished = Arc::new(AtomicBool::new(false));
    let outgoing = Outgoing { pieces: receiver, parts: VecDeque::new(), finished: finished.clone(), trailers };
    (Sending { pieces, finished }, outgoing)
}

/// The lane's end of the queue.
pub struct Sending {
    pieces: mpsc::Sender<Piece>,
    finished: Arc<AtomicBool>,
}

/// The connection's end of the queue: the body of a request or response.
pub struct Outgoing {
    pieces: mpsc::Receiver<Piece>,
    /// The rest of the current message, which HTTP/2 has not requested yet.
    parts: VecDeque<Bytes>,
    /// Whether the empty last message has to be sent. Set before the sender is dropped, so that finishing never waits
    /// for space in the queue.
    finished: Arc<AtomicBool>,
    trailers: Option<HeaderMap>,
}

impl http_body::Body for Outgoing {
    type Data = Parts;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Parts>, Infallible>>> {
        if self.parts.is_empty() {
            let piece = ready!(self.pieces.poll_recv(cx));
            let piece = piece.or_else(|| self.finished.swap(false, Ordering::AcqRel).then(Piece::new));
            self.parts = piece.map(parts_of).unwrap_or_default();
        }
        let frame = match Parts::next_of(&mut self.parts) {
            Some(parts) => Some(http_body::Frame::data(parts)),
            None => self.trailers.take().map(http_body::Frame::trailers),
        };
        Poll::Ready(frame.map(Ok))
    }
}

/// `in_use` counts the lane on an accepted connection.
pub fn lane(end: &Remote, sending: Sending, incoming: Incoming, in_use: Option<InUse>) -> Lane {
    let in_use = in_use.map(Arc::new);
    let receiver = Receiver { pieces: Pieces::new(Messages::new(incoming)), _in_use: in_use.clone() };
    let sender = Sender { sending: Some(sending), path: end.path.clone(), _in_use: in_use };
    let (remote, certified) = (end.remote, end.certified.clone());
    Lane { transport: crate::NAME, remote, certified, sender: Box::new(sender), receiver: Box::new(receiver) }
}

struct Sender {
    /// `None` once the lane is finished.
    sending: Option<Sending>,
    path: Option<Arc<dyn Path>>,
    _in_use: Option<Arc<InUse>>,
}

#[async_trait]
impl LaneSender for Sender {
    async fn send(&mut self, frames: &mut VecDeque<Frame>) -> Result<(), LinkError> {
        let Some(sending) = &self.sending else { return Err(LinkError::Ended) };
        for piece in pieces(slices_of(frames)) {
            // The call has ended. The receiver reports the reason.
            sending.pieces.send(piece).await.map_err(|_| LinkError::Ended)?;
        }
        Ok(())
    }

    async fn finish(&mut self) {
        if let Some(sending) = self.sending.take() {
            sending.finished.store(true, Ordering::Release);
        }
    }

    fn path(&self) -> Option<Arc<dyn Path>> {
        self.path.clone()
    }
}

/// Combines slices to messages of at most the maximum length.
fn pieces(slices: Vec<Bytes>) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let (mut piece, mut room) = (Piece::new(), MESSAGE_BYTES_MAX);
    for mut slice in slices {
        while !slice.is_empty() {
            let part = slice.split_to(slice.len().min(room));
            room -= part.len();
            piece.push(part);
            if room == 0 {
                pieces.push(std::mem::take(&mut piece));
                room = MESSAGE_BYTES_MAX;
            }
        }
    }
    if !piece.is_empty() {
        pieces.push(piece);
    }
    pieces
}

struct Receiver {
    pieces: Pieces<Messages<Incoming>>,
    _in_use: Option<Arc<InUse>>,
}

#[async_trait]
impl LaneReceiver for Receiver {
    async fn receive(&mut self) -> Result<Option<Frame>, LinkError> {
        self.pieces.frame().await
    }

    fn set_frame_bytes_max(&mut self, bytes: usize) {
        self.pieces.set_frame_bytes_max(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Buf;
    use http_body_util::BodyExt;

    /// The next part to be sent; `None` at the end.
    async fn part(outgoing: &mut Outgoing) -> Option<Bytes> {
        let frame = outgoing.frame().await?;
        let mut parts = frame.expect("it cannot fail").into_data().expect("bytes");
        Some(parts.copy_to_bytes(parts.remaining()))
    }

    #[test]
    fn messages_are_filled_and_the_content_is_unchanged() {
        let slices: Vec<Bytes> =
            [0, 1, MESSAGE_BYTES_MAX, 3, 2 * MESSAGE_BYTES_MAX + 5].map(|bytes| Bytes::from(vec![7; bytes])).to_vec();
        let made = pieces(slices.clone());
        let lengths: Vec<usize> = made.iter().map(|piece| piece.iter().map(Bytes::len).sum()).collect();
        assert_eq!(lengths, [MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX, 9]);
        assert_eq!(made.concat().concat(), slices.concat());
        assert!(
            pieces(vec![Bytes::new()]).is_empty(),
            "empty input must not create an empty message, which marks the end"
        );
    }

    #[tokio::test]
    async fn the_end_message_is_sent_last_and_only_by_finish() {
        for finishes in [true, false] {
            let (sending, mut outgoing) = outgoing(None);
            let mut sender = Sender { sending: Some(sending), path: None, _in_use: None };
            // Fill the queue, since finishing must not need space in it.
            for number in 0..WAITING_MAX as u64 {
                sender.send(&mut VecDeque::from([Frame::new(1, number)])).await.expect("there is room");
            }
            if finishes {
                sender.finish().await;
                let late = sender.send(&mut VecDeque::from([Frame::new(1, 9)])).await;
                assert!(matches!(late, Err(LinkError::Ended)), "after the end: {late:?}");
            }
            drop(sender);
            for _ in 0..WAITING_MAX {
                assert!(part(&mut outgoing).await.is_some_and(|message| message.len() > END_MESSAGE.len()));
            }
            if finishes {
                assert_eq!(part(&mut outgoing).await.as_deref(), Some(&END_MESSAGE[..]));
            }
            assert_eq!(part(&mut outgoing).await, None);
        }
    }

    /// An empty message, which marks the end.
    const END_MESSAGE: [u8; 5] = [0; 5];

    #[tokio::test]
    async fn a_response_ends_with_its_status() {
        let status = HeaderMap::from_iter([(tonic::Status::GRPC_STATUS, http::HeaderValue::from_static("0"))]);
        let (sending, mut outgoing) = outgoing(Some(status.clone()));
        drop(sending);
        let last = outgoing.frame().await.expect("one frame").expect("it cannot fail");
        assert_eq!(last.into_trailers().ok(), Some(status));
        assert!(outgoing.frame().await.is_none());
    }
}
