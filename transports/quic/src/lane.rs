//! A QUIC stream as a lane. quinn copies the data once, to the datagrams that it encrypts; short slices are **copied**
//! together before. Received data consists of slices of datagrams, and a body that is in one datagram is such a slice.

use crate::{Held, certified};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use chronik_link::path::Path;
use chronik_link::pieces::{Pieces, Source, slices_of};
use chronik_link::{Frame, Lane, LaneReceiver, LaneSender, LinkError};
use quinn::{ReadError, RecvStream, SendStream, WriteError};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of parts read from a stream at once, usually one for each datagram. Each read locks the connection.
const READ_PARTS: usize = 64;
/// Slices shorter than this are copied together.
///
/// For each datagram, quinn searches the data to send from the first slice that is not acknowledged. With frames of 1
/// KiB there are so many slices in flight that this took a third of both ends' processor time.
const SHORT_BYTES: usize = 32 << 10;
/// Maximum size of the combined slices.
const COALESCED_BYTES: usize = 64 << 10;
/// Time limit for delivering the remaining data of a lane that is finished.
const FINISH_WITHIN: Duration = Duration::from_secs(1);

/// Creates a lane from a stream of a connection.
pub fn lane(held: Arc<Held>, send: SendStream, receive: RecvStream) -> Result<Lane, LinkError> {
    let certified = certified(&held.0)?;
    let remote = held.0.remote_address();
    let parts = vec![Bytes::new(); READ_PARTS];
    let receiver = Receiver(Pieces::new(Datagrams { stream: receive, parts, unread: 0..0, _held: held.clone() }));
    let sender = Sender { stream: send, held };
    Ok(Lane {
        transport: crate::NAME,
        remote,
        certified: Some(certified),
        sender: Box::new(sender),
        receiver: Box::new(receiver),
    })
}

struct Sender {
    stream: SendStream,
    held: Arc<Held>,
}

#[async_trait]
impl LaneSender for Sender {
    async fn send(&mut self, frames: &mut VecDeque<Frame>) -> Result<(), LinkError> {
        let mut slices = coalesced(slices_of(frames));
        self.stream.write_all_chunks(&mut slices).await.map_err(|why| match why {
            WriteError::ConnectionLost(_) | WriteError::ClosedStream | WriteError::ZeroRttRejected => broken(why),
            // The peer has closed the lane.
            WriteError::Stopped(_) => LinkError::Ended,
        })
    }

    async fn finish(&mut self) {
        // If the peer does not get this, it notices that nothing arrives. The connection may end with this lane, but
        // not before the peer has all data.
        if self.stream.finish().is_ok() {
            let _ = tokio::time::timeout(FINISH_WITHIN, self.stream.stopped()).await;
        }
    }

    fn path(&self) -> Option<Arc<dyn Path>> {
        Some(self.held.1.clone())
    }
}

/// Combines short slices; see [`SHORT_BYTES`].
fn coalesced(slices: Vec<Bytes>) -> Vec<Bytes> {
    let is_short = |slice: &Bytes| slice.len() < SHORT_BYTES;
    let mut short_bytes: usize = slices.iter().filter(|slice| is_short(slice)).map(Bytes::len).sum();
    let mut coalesced = Vec::with_capacity(slices.len());
    let mut short = BytesMut::with_capacity(short_bytes.min(COALESCED_BYTES));
    for slice in slices {
        if !is_short(&slice) {
            coalesced.extend((!short.is_empty()).then(|| short.split().freeze()));
            coalesced.push(slice);
            continue;
        }
        if short.capacity() - short.len() < slice.len() {
            coalesced.extend((!short.is_empty()).then(|| short.split().freeze()));
            short = BytesMut::with_capacity(short_bytes.min(COALESCED_BYTES));
        }
        short_bytes -= slice.len();
        short.extend_from_slice(&slice);
    }
    coalesced.extend((!short.is_empty()).then(|| short.freeze()));
    coalesced
}

struct Receiver(Pieces<Datagrams>);

#[async_trait]
impl LaneReceiver for Receiver {
    async fn receive(&mut self) -> Result<Option<Frame>, LinkError> {
        self.0.frame().await
    }

    fn set_frame_bytes_max(&mut self, bytes: usize) {
        self.0.set_frame_bytes_max(bytes);
    }
}

struct Datagrams {
    stream: RecvStream,
    /// The result of the last read, and the indexes of the parts that are not taken yet.
    parts: Vec<Bytes>,
    unread: Range<usize>,
    _held: Arc<Held>,
}

#[async_trait]
impl Source for Datagrams {
    async fn next(&mut self) -> Result<Option<Bytes>, LinkError> {
        if self.unread.is_empty() {
            let read = self.stream.read_chunks(&mut self.parts).await.map_err(|why| match why {
                // The peer has closed the lane.
                ReadError::Reset(_) => LinkError::Ended,
                _ => broken(why),
            })?;
            self.unread = 0..read.unwrap_or(0);
        }
        Ok(self.buffered())
    }

    fn buffered(&mut self) -> Option<Bytes> {
        self.unread.next().map(|index| std::mem::take(&mut self.parts[index]))
    }
}

fn broken(why: impl std::error::Error + Send + Sync + 'static) -> LinkError {
    LinkError::Broken(std::io::Error::other(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_slices_are_combined_and_long_ones_are_not() {
        let slice = |byte: u8, bytes: usize| Bytes::from(vec![byte; bytes]);
        let long = slice(9, SHORT_BYTES);
        let mut slices: Vec<_> = (0..100).map(|byte| slice(byte, 1_000)).collect();
        slices.insert(3, long.clone());
        let coalesced = coalesced(slices.clone());
        assert_eq!(coalesced.concat(), slices.concat());
        let bytes: Vec<_> = coalesced.iter().map(Bytes::len).collect();
        assert_eq!(bytes, [3_000, SHORT_BYTES, 62_000, 35_000]);
        assert_eq!(coalesced[1].as_ptr(), long.as_ptr(), "shared");
    }
}
