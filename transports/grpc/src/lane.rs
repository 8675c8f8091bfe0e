//! A gRPC call as a lane.
//!
//! **An empty message marks an orderly end.** The end of the HTTP/2 stream is not enough: a request that its client has
//! abandoned, or one that is cut off after a message's length, may look like a normal end.

use crate::Codec;
use crate::connection::{InUse, Remote};
use async_trait::async_trait;
use bytes::Bytes;
use chronik_link::path::Path;
use chronik_link::pieces::{Pieces, Source, slices_of};
use chronik_link::{Frame, Lane, LaneReceiver, LaneSender, LinkError};
use futures_util::Stream;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;

/// Maximum length of a message: gRPC's default.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// tonic copies whole messages, and passes on only complete ones. Those of about this length stay in the processor's cache, and
/// their first frame does not wait long for the last one.
const TONIC_ENOUGH_BYTES: usize = 256 << 10;

/// A message as slices, of at most [`MESSAGE_BYTES_MAX`] bytes in total.
pub type Piece = Vec<Bytes>;

/// Capacity of the queue between a lane and its connection: one message that is being sent, and the next one. HTTP/2's
/// flow control limits the connection, so a peer that does not read blocks the sender.
const WAITING_MAX: usize = 2;

/// Creates the outgoing side of a lane.
pub fn outgoing(codec: Codec) -> (Sending, Outgoing) {
    let (pieces, receiver) = mpsc::channel(WAITING_MAX);
    let finished = Arc::new(AtomicBool::new(false));
    let outgoing = Outgoing { pieces: receiver, finished: finished.clone() };
    let enough_bytes = if codec == Codec::Tonic { TONIC_ENOUGH_BYTES } else { usize::MAX };
    (Sending { pieces, finished, enough_bytes }, outgoing)
}

/// The lane's end of the queue.
pub struct Sending {
    pieces: mpsc::Sender<Piece>,
    finished: Arc<AtomicBool>,
    /// A message of this length gets no further frame.
    enough_bytes: usize,
}

/// The connection's end of the queue: the messages of a request or response.
pub struct Outgoing {
    pieces: mpsc::Receiver<Piece>,
    /// Whether the empty last message has to be sent. Set before the sender is dropped, so that finishing never waits
    /// for space in the queue.
    finished: Arc<AtomicBool>,
}

impl Stream for Outgoing {
    type Item = Piece;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Piece>> {
        let piece = ready!(self.pieces.poll_recv(cx));
        Poll::Ready(piece.or_else(|| self.finished.swap(false, Ordering::AcqRel).then(Piece::new)))
    }
}

/// `in_use` counts the lane on an accepted connection.
pub fn lane(end: &Remote, sending: Sending, incoming: impl Source + 'static, in_use: Option<InUse>) -> Lane {
    let in_use = in_use.map(Arc::new);
    let receiver = Receiver { pieces: Pieces::new(incoming), _in_use: in_use.clone() };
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
        while !frames.is_empty() {
            let mut next = take_frames(frames, sending.enough_bytes);
            for piece in pieces(slices_of(&mut next)) {
                // The call has ended. The receiver reports the reason.
                sending.pieces.send(piece).await.map_err(|_| LinkError::Ended)?;
            }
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

/// Takes the first frames that have `enough_bytes` together. The receiver would have to copy a frame that is in two messages.
fn take_frames(frames: &mut VecDeque<Frame>, enough_bytes: usize) -> VecDeque<Frame> {
    let mut bytes = 0;
    let last = frames.iter().position(|frame| {
        bytes += frame.body_bytes();
        bytes >= enough_bytes
    });
    frames.drain(..last.map_or(frames.len(), |last| last + 1)).collect()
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

struct Receiver<S> {
    pieces: Pieces<S>,
    _in_use: Option<Arc<InUse>>,
}

#[async_trait]
impl<S: Source> LaneReceiver for Receiver<S> {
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
    use futures_util::StreamExt;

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
    async fn only_the_messages_of_tonic_are_kept_short_and_they_end_with_a_frame() {
        for (codec, frames_in_messages) in [(Codec::Tonic, &[3, 2][..]), (Codec::Direct, &[5])] {
            let (sending, outgoing) = outgoing(codec);
            let mut sender = Sender { sending: Some(sending), path: None, _in_use: None };
            let frame = Frame::new(1, 7).with(vec![7; 100_000].into());
            sender.send(&mut vec![frame; 5].into()).await.expect("there is room");
            drop(sender);
            let lengths: Vec<_> = outgoing.map(|message| message.concat().len()).collect().await;
            assert_eq!(lengths, Vec::from_iter(frames_in_messages.iter().map(|frames| frames * 100_016)));
        }
    }

    #[tokio::test]
    async fn the_end_message_is_sent_last_and_only_by_finish() {
        for finishes in [true, false] {
            let (sending, mut outgoing) = outgoing(Codec::Tonic);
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
                assert!(outgoing.next().await.is_some_and(|message| !message.is_empty()));
            }
            if finishes {
                assert_eq!(outgoing.next().await, Some(Piece::new()));
            }
            assert_eq!(outgoing.next().await, None);
        }
    }
}
