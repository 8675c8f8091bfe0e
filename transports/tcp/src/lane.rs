//! A TCP connection as a lane.

use async_trait::async_trait;
use bytes::{Buf, Bytes, BytesMut};
use chronik_base::receive_buffers::POOL;
use chronik_link::link::{GREETING_BYTES_MAX, HEAD_BYTES};
use chronik_link::path::Path;
use chronik_link::pieces::slices_of;
use chronik_link::tcp::SocketPath;
use chronik_link::tls::{Certified, failure};
use chronik_link::{Frame, Head, Lane, LaneReceiver, LaneSender, LinkError};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// Size of the receive buffer: room for many small frames, or a good part of a large one.
const READ_BYTES: usize = 256 << 10;
/// A new buffer is allocated when the current one has less space than this. A frame keeps its whole buffer allocated,
/// so small frames must share buffers.
const READ_BYTES_MIN: usize = 16 << 10;
/// Longer bodies get their own buffer from the [`POOL`]. Shorter ones are slices of the receive buffer.
const LARGE_BODY_BYTES: usize = READ_BYTES / 2;
/// Initial size of a large body's buffer. Later sizes are four times the received length.
const BODY_STEP_BYTES: usize = 1 << 20;
/// Maximum read after a large body, since another large one may follow. Bytes of a large body that are read before its
/// length is known must be copied.
const READ_AFTER_LARGE_BYTES: usize = 4 << 10;
/// Maximum number of slices in one gather-write; the kernel accepts at most 1024.
const GATHER_SLICES_MAX: usize = 256;

pub fn plain(stream: TcpStream, remote: SocketAddr) -> Lane {
    let path = SocketPath::of(&stream);
    let (read, write) = stream.into_split();
    lane(read, write, remote, None, Some(path))
}

pub fn secure<S>(stream: S, remote: SocketAddr, certified: Certified) -> Lane
where
    S: AsyncRead + AsyncWrite + AsRawFd + Send + 'static,
{
    let path = SocketPath::of(&stream);
    let (read, write) = tokio::io::split(stream);
    lane(read, write, remote, Some(certified), Some(path))
}

fn lane<R, W>(read: R, write: W, remote: SocketAddr, certified: Option<Certified>, path: Option<SocketPath>) -> Lane
where
    R: AsyncRead + Unpin + Send + 'static,
    W: AsyncWrite + Unpin + Send + 'static,
{
    let receiver = Receiver { read, buffer: BytesMut::new(), after_large: false, frame_bytes_max: GREETING_BYTES_MAX };
    Lane {
        transport: crate::NAME,
        remote,
        certified,
        sender: Box::new(Sender { path, write }),
        receiver: Box::new(receiver),
    }
}

struct Sender<W> {
    /// Dropped before the socket.
    path: Option<SocketPath>,
    write: W,
}

#[async_trait]
impl<W: AsyncWrite + Unpin + Send> LaneSender for Sender<W> {
    async fn send(&mut self, frames: &mut VecDeque<Frame>) -> Result<(), LinkError> {
        let mut slices = VecDeque::from(slices_of(frames));
        while !slices.is_empty() {
            let gathered: Vec<IoSlice<'_>> =
                slices.iter().take(GATHER_SLICES_MAX).map(|slice| IoSlice::new(slice)).collect();
            let mut written = self.write.write_vectored(&gathered).await.map_err(failure)?;
            if written == 0 {
                return Err(LinkError::Ended);
            }
            while let Some(first) = slices.front_mut()
                && written > 0
            {
                let of_first = written.min(first.len());
                first.advance(of_first);
                written -= of_first;
                if first.is_empty() {
                    slices.pop_front();
                }
            }
            // Slices that were empty from the start.
            while slices.front().is_some_and(Bytes::is_empty) {
                slices.pop_front();
            }
        }
        // TLS may have buffered some data.
        self.write.flush().await.map_err(failure)
    }

    async fn finish(&mut self) {
        // If the peer does not get this, it notices that nothing arrives.
        let _ = self.write.shutdown().await;
    }

    fn path(&self) -> Option<Arc<dyn Path>> {
        self.path.as_ref().map(SocketPath::path)
    }
}

struct Receiver<R> {
    read: R,
    buffer: BytesMut,
    /// Whether the last body was a large one.
    after_large: bool,
    frame_bytes_max: usize,
}

#[async_trait]
impl<R: AsyncRead + Unpin + Send> LaneReceiver for Receiver<R> {
    async fn receive(&mut self) -> Result<Option<Frame>, LinkError> {
        while self.buffer.len() < HEAD_BYTES {
            if self.buffer.capacity() - self.buffer.len() < READ_BYTES_MIN {
                self.buffer.reserve(READ_BYTES);
            }
            let ahead = if self.after_large { READ_AFTER_LARGE_BYTES } else { READ_BYTES };
            if (&mut self.read).take(ahead as u64).read_buf(&mut self.buffer).await.map_err(failure)? == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(LinkError::Ended) };
            }
        }
        let mut bytes = [0; HEAD_BYTES];
        self.buffer.copy_to_slice(&mut bytes);
        let head = Head::from_bytes(&bytes);
        let wanted = head.body_bytes as usize;
        if wanted > self.frame_bytes_max {
            return Err(Head::refuse(&bytes, self.frame_bytes_max));
        }
        self.after_large = wanted > LARGE_BODY_BYTES;
        let body = if self.after_large && wanted > self.buffer.len() {
            self.large(wanted).await?
        } else {
            self.fill(wanted).await?;
            self.buffer.split_to(wanted).freeze()
        };
        let mut frame = Frame::new(head.kind, head.number).with(body);
        frame.flags = head.flags;
        Ok(Some(frame))
    }

    fn set_frame_bytes_max(&mut self, bytes: usize) {
        self.frame_bytes_max = bytes;
    }
}

impl<R: AsyncRead + Unpin + Send> Receiver<R> {
    /// Reads until the buffer contains `wanted` bytes, or more if there is space.
    async fn fill(&mut self, wanted: usize) -> Result<(), LinkError> {
        if self.buffer.capacity() < wanted {
            // Allocate the next buffer and copy the beginning of the body to it.
            self.buffer.reserve(READ_BYTES - self.buffer.len());
        }
        while self.buffer.len() < wanted {
            if self.read.read_buf(&mut self.buffer).await.map_err(failure)? == 0 {
                return Err(LinkError::Ended);
            }
        }
        Ok(())
    }

    /// Reads a large body whose beginning is in the buffer.
    async fn large(&mut self, wanted: usize) -> Result<Bytes, LinkError> {
        let mut body = POOL.buffer();
        body.grow_to(wanted.min(self.buffer.len() + BODY_STEP_BYTES));
        body.extend(&self.buffer);
        self.buffer.clear();
        while body.filled() < wanted {
            if body.filled() == body.capacity() {
                body.grow_to(wanted.min(4 * body.filled()));
            }
            if self.read.read_buf(&mut body.room_up_to(wanted)).await.map_err(failure)? == 0 {
                return Err(LinkError::Ended);
            }
        }
        Ok(body.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{DuplexStream, duplex};

    /// A lane that receives the bytes written by the test.
    fn pipe() -> (DuplexStream, Box<dyn LaneReceiver>) {
        let (pipe, end) = duplex(64 << 10);
        let (read, write) = tokio::io::split(end);
        (pipe, lane(read, write, ([127, 0, 0, 1], 1).into(), None, None).receiver)
    }

    fn head(body_bytes: u32) -> [u8; HEAD_BYTES] {
        Head { kind: 1, flags: 0, body_bytes, number: 7 }.to_bytes()
    }

    #[tokio::test]
    async fn an_end_within_a_frame_is_an_error() {
        for whole in [head(0).to_vec(), [&head(3)[..], b"abc"].concat()] {
            for length in 0..=whole.len() {
                let (mut pipe, mut receiver) = pipe();
                pipe.write_all(&whole[..length]).await.expect("there is room");
                drop(pipe);
                let first = receiver.receive().await;
                match length {
                    0 => assert!(matches!(first, Ok(None)), "{first:?}"),
                    _ if length < whole.len() => assert!(matches!(first, Err(LinkError::Ended)), "{length}: {first:?}"),
                    _ => {
                        assert_eq!(first.expect("a frame").expect("not the end").number, 7);
                        assert!(matches!(receiver.receive().await, Ok(None)));
                    }
                }
            }
        }
    }

    #[tokio::test]
    async fn a_tls_handshake_is_named() {
        for length_of_hello in [0, 1, 255] {
            let (mut pipe, mut receiver) = pipe();
            let hello = [22, 3, 1, 2, length_of_hello, 1, 0, 1, 252, 3, 3, 7, 7, 7, 7, 7, 7];
            pipe.write_all(&hello).await.expect("there is room");
            let refused = receiver.receive().await;
            assert!(matches!(refused, Err(LinkError::TlsOnPlaintext)), "{refused:?}");
        }
        let (mut pipe, mut receiver) = pipe();
        pipe.write_all(&head(5_000)).await.expect("there is room");
        let refused = receiver.receive().await;
        assert!(matches!(refused, Err(LinkError::TooLarge { bytes: 5_000, .. })), "{refused:?}");
    }

    #[tokio::test]
    async fn bodies_of_any_length_are_received_unchanged() {
        let lengths =
            [0, 1, 5_000, LARGE_BODY_BYTES, LARGE_BODY_BYTES + 1, READ_BYTES, READ_BYTES + 1, 3 * BODY_STEP_BYTES];
        // Every combination of two successive lengths.
        let lengths: Vec<usize> =
            lengths.iter().flat_map(|first| lengths.iter().flat_map(|next| [*first, *next])).collect();
        let body = |index: usize, length: usize| vec![index as u8; length];
        let (mut pipe, mut receiver) = pipe();
        receiver.set_frame_bytes_max(usize::MAX);
        let write = async {
            for (index, &length) in lengths.iter().enumerate() {
                let head = head(u32::try_from(length).expect("a length"));
                pipe.write_all(&[&head[..], &body(index, length)].concat()).await.expect("it is read");
            }
        };
        let read = async {
            let mut before = None;
            for (index, &length) in lengths.iter().enumerate() {
                let received = receiver.receive().await.expect("a frame").expect("not the end").into_body();
                assert!(received == body(index, length), "{length} bytes after {before:?}");
                before = Some(length);
            }
        };
        tokio::join!(write, read);
    }

    #[tokio::test]
    async fn small_frames_share_a_buffer() {
        let (mut pipe, mut receiver) = pipe();
        let mut kept = Vec::new();
        for _ in 0..100 {
            pipe.write_all(&[&head(3)[..], b"abc"].concat()).await.expect("there is room");
            kept.push(receiver.receive().await.expect("a frame").expect("not the end").into_body());
        }
        let addresses = kept.iter().map(|body| body.as_ptr() as usize);
        let (first, last) = (addresses.clone().min(), addresses.max());
        assert!(first.zip(last).is_some_and(|(first, last)| last - first < READ_BYTES), "all must share one buffer");
    }
}
