//! Frames over transports that deliver bytes in parts of arbitrary length.
//!
//! Sending copies nothing: the headers of all frames in one call share an allocation, and bodies are sent as they are.
//! A received body that is in one part is a slice of it. One that is in several parts is **copied** once, to a buffer
//! that grows as the bytes arrive, so that no memory is allocated based on a received length.

use crate::link::{Frame, GREETING_BYTES_MAX, HEAD_BYTES, Head, LinkError};
use async_trait::async_trait;
use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;

/// Initial size of the buffer for a large body.
const BODY_STEP_BYTES: usize = 1 << 20;

/// Removes the frames from the queue and encodes them.
pub fn slices_of(frames: &mut VecDeque<Frame>) -> Vec<Bytes> {
    let mut slices = Vec::with_capacity(frames.len() * 3);
    let mut heads = BytesMut::with_capacity(frames.len() * HEAD_BYTES);
    for frame in frames.drain(..) {
        heads.extend_from_slice(&frame.head().to_bytes());
        slices.push(heads.split().freeze());
        slices.extend(frame.body);
    }
    slices
}

/// Delivers received bytes in parts.
#[async_trait]
pub trait Source: Send {
    /// Returns the next part, which is not empty, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, LinkError>;

    /// Returns the next part if it is known without waiting. This saves the future of [`Source::next`] for short parts.
    fn buffered(&mut self) -> Option<Bytes> {
        None
    }
}

/// Decodes frames from parts.
pub struct Pieces<S> {
    source: S,
    /// Received bytes that are not processed yet.
    received: Bytes,
    frame_bytes_max: usize,
}

impl<S: Source> Pieces<S> {
    pub fn new(source: S) -> Self {
        Self { source, received: Bytes::new(), frame_bytes_max: GREETING_BYTES_MAX }
    }

    pub fn set_frame_bytes_max(&mut self, bytes: usize) {
        self.frame_bytes_max = bytes;
    }

    /// Implements [`crate::LaneReceiver::receive`].
    pub async fn frame(&mut self) -> Result<Option<Frame>, LinkError> {
        let mut head = [0; HEAD_BYTES];
        let mut filled = 0;
        while filled < HEAD_BYTES {
            if !self.has_some().await? {
                return if filled == 0 { Ok(None) } else { Err(LinkError::Ended) };
            }
            let taken = self.received.len().min(HEAD_BYTES - filled);
            self.received.copy_to_slice(&mut head[filled..filled + taken]);
            filled += taken;
        }
        let head = Head::from_bytes(&head);
        let wanted = head.body_bytes as usize;
        if wanted > self.frame_bytes_max {
            return Err(LinkError::TooLarge { bytes: wanted as u64, max: self.frame_bytes_max });
        }
        let mut frame = Frame::new(head.kind, head.number).with(self.body(wanted).await?);
        frame.flags = head.flags;
        Ok(Some(frame))
    }

    async fn body(&mut self, wanted: usize) -> Result<Bytes, LinkError> {
        if wanted == 0 {
            return Ok(Bytes::new());
        }
        if !self.has_some().await? {
            return Err(LinkError::Ended);
        }
        if wanted <= self.received.len() {
            return Ok(self.received.split_to(wanted));
        }
        let mut body = BytesMut::with_capacity(wanted.min(self.received.len() + BODY_STEP_BYTES));
        while body.len() < wanted {
            if !self.has_some().await? {
                return Err(LinkError::Ended);
            }
            let taken = self.received.len().min(wanted - body.len());
            body.extend_from_slice(&self.received[..taken]);
            self.received.advance(taken);
        }
        Ok(body.freeze())
    }

    /// Makes sure that there are bytes to process. Returns false at the end.
    async fn has_some(&mut self) -> Result<bool, LinkError> {
        while self.received.is_empty() {
            if let Some(piece) = self.source.buffered() {
                self.received = piece;
                continue;
            }
            match self.source.next().await? {
                Some(piece) => self.received = piece,
                None => return Ok(false),
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encoded frames, split into parts of the same length.
    struct SplitBytes(VecDeque<Bytes>);

    #[async_trait]
    impl Source for SplitBytes {
        async fn next(&mut self) -> Result<Option<Bytes>, LinkError> {
            Ok(self.0.pop_front())
        }
    }

    fn frames() -> VecDeque<Frame> {
        let body = |bytes: &'static [u8]| Bytes::from_static(bytes);
        let mut flagged = Frame::new(3, 9).with(body(b"of two")).with(body(b" slices"));
        flagged.flags = 5;
        VecDeque::from([Frame::new(1, 7), Frame::new(2, 8).with(body(b"abc")), flagged])
    }

    fn split(bytes: &[u8], length: usize) -> Pieces<SplitBytes> {
        Pieces::new(SplitBytes(bytes.chunks(length).map(Bytes::copy_from_slice).collect()))
    }

    fn written() -> Vec<u8> {
        slices_of(&mut frames()).concat()
    }

    #[tokio::test]
    async fn frames_are_decoded_unchanged_however_they_were_split() {
        let bytes = written();
        for length in 1..=bytes.len() {
            let mut pieces = split(&bytes, length);
            for sent in frames() {
                let received = pieces.frame().await.expect("it can be read").expect("not the end");
                assert_eq!((received.kind, received.flags, received.number), (sent.kind, sent.flags, sent.number));
                assert_eq!(received.into_body(), sent.into_body());
            }
            assert!(matches!(pieces.frame().await, Ok(None)));
        }
    }

    #[tokio::test]
    async fn an_end_within_a_frame_is_an_error() {
        let bytes = written();
        let whole = [HEAD_BYTES, 2 * HEAD_BYTES + 3, bytes.len()];
        for length in 0..=bytes.len() {
            let mut pieces = split(&bytes[..length], 7);
            let end = loop {
                match pieces.frame().await {
                    Ok(Some(_)) => {}
                    end => break end,
                }
            };
            if length == 0 || whole.contains(&length) {
                assert!(matches!(end, Ok(None)), "{length}: {end:?}");
            } else {
                assert!(matches!(end, Err(LinkError::Ended)), "{length}: {end:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_body_above_the_limit_is_refused_and_one_in_one_part_is_not_copied() {
        let head = Head { kind: 1, flags: 0, body_bytes: GREETING_BYTES_MAX as u32 + 1, number: 1 }.to_bytes();
        assert!(matches!(split(&head, 4).frame().await, Err(LinkError::TooLarge { .. })));
        let piece = Bytes::from(written());
        let mut pieces = Pieces::new(SplitBytes(VecDeque::from([piece.clone()])));
        while let Some(frame) = pieces.frame().await.expect("it can be read") {
            let body = frame.into_body();
            assert!(body.is_empty() || piece.as_ptr_range().contains(&body.as_ptr()));
        }
    }
}
