//! Splits the bytes of a client connection into frames.
//!
//! **Memory.** The length of a frame alone allocates no memory. The buffer grows in steps as bytes arrive, and each
//! step is reserved from the broker's budget first. A large frame waits while the budget is exhausted. Requests that wait
//! while they hold memory could block each other for ever, so one of them at a time is read without a reservation. Frames that
//! are complete in the read buffer never wait: only the connection's limits for pending requests bound them.
//!
//! **Copies.** A large frame is read into its own buffer from the [`POOL`], and records are slices of it. A frame that is complete
//! in the connection's read buffer (at most [`READ_BYTES_MAX`]) is copied, so that a record in memory does not keep the whole buffer.

use crate::answer::Dispatch;
use crate::stream::ClientStream;
use bytes::{Buf, Bytes, BytesMut};
use chronik_cluster::sasl::unauthenticated::{self, UnauthenticatedConnection};
use chronik_core::receive_buffers::{Buffer, POOL};
use chronik_runtime::memory_budget::{MemoryBudget, MemoryPermit};
use std::io;

/// The size of a read between large frames. Their bytes in it are copied once more.
const READ_BYTES_MIN: usize = 16 * 1024;
/// The largest read buffer. The first step of a large frame must hold all that was read before.
const READ_BYTES_MAX: usize = FRAME_STEP_BYTES;
/// A read has capacity for this number of frames like the last one. Producers have several requests in flight, and
/// requests that are read together are also answered with one system call.
const FRAMES_PER_READ: usize = 4;
/// The first buffer of a large frame, until the connection has sent a complete large frame. Later buffers are four
/// times the bytes that have arrived. After a complete large frame, the first buffer has its size, so that the frames
/// of a typical producer are never moved.
const FRAME_STEP_BYTES: usize = 64 * 1024;

/// Splits the byte stream into frames.
pub(super) struct FrameReader {
    /// The client has not authenticated.
    pub is_unauthenticated: bool,
    pub frame_bytes_max: usize,
    memory: MemoryBudget,
    /// Unprocessed bytes: complete frames, and the start of the next one.
    buffer: BytesMut,
    /// The size of the next such buffer.
    read_bytes: usize,
    large: Option<LargeFrame>,
    /// The size of the largest complete frame so far.
    large_frame_bytes: usize,
    bad_length: Option<i32>,
}

/// A frame with its own buffer.
struct LargeFrame {
    length: usize,
    /// The bytes that were read with the length, until the first memory is reserved.
    beginning: BytesMut,
    bytes: Buffer,
    /// The capacity of `bytes` exceeds this by at most an eighth.
    reserved_bytes: usize,
    memory: Option<MemoryPermit>,
}

impl FrameReader {
    pub fn new(frame_bytes_max: usize, memory: MemoryBudget) -> Self {
        Self {
            is_unauthenticated: false,
            frame_bytes_max,
            memory,
            buffer: BytesMut::new(),
            read_bytes: READ_BYTES_MIN,
            large: None,
            large_frame_bytes: FRAME_STEP_BYTES,
            bad_length: None,
        }
    }

    /// Applies the limits of a client that has not authenticated.
    pub(crate) fn restrict(&mut self, connection: &UnauthenticatedConnection) {
        self.is_unauthenticated = true;
        self.frame_bytes_max = self.frame_bytes_max.min(unauthenticated::REQUEST_BYTES_MAX);
        self.memory = connection.memory().clone();
    }

    /// Lifts these limits when the client has authenticated.
    pub(crate) fn update_limits(&mut self, dispatch: &mut dyn Dispatch, frame_bytes_max: usize, memory: &MemoryBudget) {
        // The memory of a frame belongs to one budget.
        if self.is_unauthenticated && self.large.is_none() && !matches!(dispatch.unauthenticated(), Ok(Some(_))) {
            self.is_unauthenticated = false;
            self.frame_bytes_max = frame_bytes_max;
            self.memory = memory.clone();
        }
    }

    /// An invalid frame length that was read. The rest of the stream cannot be parsed.
    pub(crate) fn bad_length(&self) -> Option<i32> {
        self.bad_length
    }

    /// The length prefix at the start of the buffer, if it is complete and valid.
    fn length(&mut self) -> Option<usize> {
        let prefix = i32::from_be_bytes(*self.buffer.first_chunk::<4>()?);
        match usize::try_from(prefix) {
            Ok(length) if length <= self.frame_bytes_max => Some(length),
            _ => {
                self.bad_length = Some(prefix);
                None
            }
        }
    }

    pub(crate) fn has_frame(&mut self) -> bool {
        match &self.large {
            Some(large) => large.bytes.filled() == large.length,
            None => self.length().is_some_and(|length| self.buffer.len() - 4 >= length),
        }
    }

    /// The known size of the current frame.
    pub fn frame_bytes(&self) -> u64 {
        self.large.as_ref().map_or(self.buffer.len(), |large| large.length) as u64
    }

    /// Whether memory is reserved for the current frame. It is then read and dispatched even during a pause, since
    /// other connections may wait for the memory.
    pub fn holds_memory(&self) -> bool {
        self.large.is_some()
    }

    pub(crate) fn is_inside_frame(&self) -> bool {
        self.large.is_some() || !self.buffer.is_empty()
    }

    /// The next complete frame, with its memory permit.
    pub(crate) fn next_frame(&mut self) -> Option<(Bytes, Option<MemoryPermit>)> {
        if !self.has_frame() {
            return None;
        }
        if let Some(large) = self.large.take() {
            self.large_frame_bytes = self.large_frame_bytes.max(large.length);
            self.expect_frames_of(large.length);
            return Some((large.bytes.freeze(), large.memory));
        }
        let length = self.length()?;
        self.buffer.advance(4);
        let frame = Bytes::copy_from_slice(&self.buffer[..length]);
        self.buffer.advance(length);
        if self.buffer.is_empty() {
            // Idle connections keep no buffer.
            self.buffer = BytesMut::new();
        }
        self.expect_frames_of(length);
        if !is_large(length) {
            return Some((frame, None));
        }
        let permit = self.memory.try_take(length);
        if permit.is_none() {
            // This frame is in memory already. With short reads, the following ones wait for their memory.
            self.read_bytes = READ_BYTES_MIN;
        }
        Some((frame, permit))
    }

    fn expect_frames_of(&mut self, length: usize) {
        let bytes = 4 + length;
        self.read_bytes = match bytes <= READ_BYTES_MAX / 2 && !self.is_unauthenticated {
            true => (FRAMES_PER_READ * bytes).next_power_of_two().clamp(READ_BYTES_MIN, READ_BYTES_MAX),
            false => READ_BYTES_MIN,
        };
    }

    /// Reserves the memory that the current frame needs for the next read. Returns `false` if it is not available now.
    /// The frame must be incomplete.
    pub(crate) fn try_reserve(&mut self) -> bool {
        if self.large.is_none() {
            let Some(length) = self.length().filter(|length| is_large(*length)) else { return true };
            self.buffer.advance(4);
            let beginning = std::mem::take(&mut self.buffer);
            self.large = Some(LargeFrame { length, beginning, bytes: POOL.buffer(), reserved_bytes: 0, memory: None });
        }
        let first_step = self.large_frame_bytes;
        let Some(large) = self.large.as_mut().filter(|large| large.bytes.filled() >= large.reserved_bytes) else {
            return true;
        };
        let step = large.next_step(first_step);
        let permit = self.memory.try_take(step - large.reserved_bytes);
        permit.map(|permit| large.grow(step, permit)).is_some()
    }

    /// Waits until the memory for the next step of the current frame is reserved. Cancellation safe.
    pub(crate) async fn wait_for_memory(&mut self) {
        let first_step = self.large_frame_bytes;
        let Some(large) = &mut self.large else { return };
        let step = large.next_step(first_step);
        let (step, permit) = tokio::select! {
            biased;
            permit = self.memory.take(step - large.reserved_bytes) => (step, permit),
            permit = self.memory.overdraw(), if large.memory.is_some() => (large.length, permit),
        };
        if let Some(permit) = permit {
            large.grow(step, permit);
        }
    }

    /// Reads once. The memory for a large frame is reserved before.
    pub async fn read(&mut self, stream: &mut ClientStream) -> io::Result<usize> {
        let Some(large) = &mut self.large else {
            if self.buffer.capacity() - self.buffer.len() < self.read_bytes / 4 {
                // Wait for bytes before allocating, so that idle connections need no buffer.
                if self.buffer.is_empty() {
                    stream.readable().await?;
                }
                self.buffer.reserve_exact_to(self.read_bytes.max(self.buffer.len() + READ_BYTES_MIN));
            }
            return stream.read_buf(&mut self.buffer).await;
        };
        stream.read_buf(&mut large.bytes.room_up_to(large.reserved_bytes)).await
    }
}

/// Whether a frame counts towards the memory budget.
fn is_large(length: usize) -> bool {
    4 + length > READ_BYTES_MIN
}

impl LargeFrame {
    /// The size of the buffer after the next reservation.
    fn next_step(&self, first_step: usize) -> usize {
        self.length.min((self.reserved_bytes * 4).max(first_step))
    }

    fn grow(&mut self, step: usize, permit: MemoryPermit) {
        match &mut self.memory {
            Some(held) => held.merge(permit),
            none => *none = Some(permit),
        }
        self.reserved_bytes = step;
        self.bytes.grow_to(step);
        self.bytes.extend(&std::mem::take(&mut self.beginning));
    }
}

/// `BytesMut` reserves more than requested unless it is new.
trait ReserveExactTo {
    fn reserve_exact_to(&mut self, capacity: usize);
}

impl ReserveExactTo for BytesMut {
    fn reserve_exact_to(&mut self, capacity: usize) {
        if self.capacity() < capacity {
            let mut grown = BytesMut::with_capacity(capacity);
            grown.extend_from_slice(self);
            *self = grown;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    /// The client's end and the broker's.
    async fn connected() -> (TcpStream, ClientStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let client = TcpStream::connect(listener.local_addr().expect("it is bound")).await.expect("it listens");
        (client, listener.accept().await.expect("the client has connected").0.into())
    }

    fn content(length: usize) -> Vec<u8> {
        (0..length).map(|index| ((index + length) % 251) as u8).collect()
    }

    fn framed(lengths: &[usize]) -> Vec<u8> {
        lengths.iter().flat_map(|length| [(*length as u32).to_be_bytes().to_vec(), content(*length)].concat()).collect()
    }

    /// Checks the next frames. Returns the number of reads.
    async fn receive(reader: &mut FrameReader, stream: &mut ClientStream, lengths: &[usize]) -> usize {
        let mut reads = 0;
        for length in lengths {
            while !reader.has_frame() {
                assert!(reader.try_reserve());
                assert_ne!(reader.read(stream).await.expect("it is connected"), 0, "in a frame of {length} bytes");
                assert!(reader.buffer.capacity() <= READ_BYTES_MAX);
                reads += 1;
            }
            assert!(reader.next_frame().expect("it is complete").0 == content(*length), "{length} bytes");
        }
        reads
    }

    #[tokio::test]
    async fn requests_with_default_batches_are_read_together() {
        let ((mut client, mut stream), mut reader) =
            (connected().await, FrameReader::new(1 << 20, MemoryBudget::new(1 << 20)));
        for (lengths, reads) in [(&[16_500][..], 2), (&[16_500, 15_000, 16_500], 1)] {
            let mut bytes = framed(lengths);
            client.write_all(&bytes).await.expect("it is connected");
            while stream.socket().peek(&mut bytes).await.expect("it is connected") < bytes.len() {}
            assert_eq!(receive(&mut reader, &mut stream, lengths).await, reads);
            assert_eq!(reader.buffer.capacity(), 0, "an idle connection keeps no buffer");
        }
    }

    #[tokio::test]
    async fn large_frames_that_are_read_together_use_the_memory_budget() {
        let ((mut client, mut stream), mut reader) =
            (connected().await, FrameReader::new(1 << 20, MemoryBudget::new(1 << 20)));
        tokio::spawn(async move { client.write_all(&framed(&[20_000; 100])).await });
        let mut pending = Vec::new();
        while reader.try_reserve() {
            assert_ne!(reader.read(&mut stream).await.expect("it is connected"), 0, "all frames were read");
            pending.extend(std::iter::from_fn(|| reader.next_frame()));
        }
        assert!(pending.len() * 20_000 <= (1 << 20) + 2 * READ_BYTES_MAX, "{} frames", pending.len());
    }

    #[tokio::test]
    async fn frames_of_all_sizes_arrive_whole_in_any_order() {
        let ((mut client, mut stream), mut reader) =
            (connected().await, FrameReader::new(1 << 20, MemoryBudget::new(1 << 20)));
        let sizes = [0, 100, 5_000, 16_380, 16_381, 32_764, 32_765, 65_532, 65_533, 65_537, 300_000];
        let lengths: Vec<usize> = sizes.into_iter().flat_map(|one| sizes.map(|other| [one, other])).flatten().collect();
        let bytes = framed(&lengths);
        let (sent, _) = tokio::join!(client.write_all(&bytes), receive(&mut reader, &mut stream, &lengths));
        sent.expect("it is connected");
        assert!(!reader.is_inside_frame());
    }
}
