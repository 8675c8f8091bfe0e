//! One client connection: reads requests and writes responses, in the same order.
//!
//! **Order.** See [`super::requests`]. A waiting fetch or join delays only the responses of its own connection, and is
//! dropped when the client disconnects.
//!
//! **Memory.** The length of a frame alone allocates no memory. The buffer grows in steps as bytes arrive, and each
//! step is reserved from the broker's budget first. Nothing is read while the budget is exhausted, and this wait does not
//! count as the client's delay. Nor does a pause because of a quota. Requests that wait while they hold memory could block each other for ever: one of them at a
//! time is read without a reservation, so that the broker uses at most one request more than the budget.
//!
//! **Copies.** A large frame is read into its own buffer, and records are slices of it. A small frame is copied out of
//! the connection's read buffer (at most [`READ_BUFFER_BYTES`]), so that a record in memory does not keep the whole
//! buffer. [`super::send`] sends responses.
//!
//! **Encryption.** [`super::stream`] hides whether the connection uses TLS.

use super::answer::{Close, Dispatch};
use super::requests::{PendingLimits, Requests};
use super::stream::ClientStream;
use crate::metrics::Metrics;
use crate::partitions::ack_latency::{AckSample, Arrival};
use crate::runtime::memory_budget::{MemoryBudget, MemoryPermit};
use crate::sasl::newcomers::{self, Newcomer};
use bytes::{Buf, Bytes, BytesMut};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// The size of a read between large frames, and the maximum size of a copied frame.
const READ_BUFFER_BYTES: usize = 16 * 1024;
/// The first buffer of a large frame, until the connection has sent a complete large frame. Later buffers are four
/// times the bytes that have arrived. After a complete large frame, the first buffer has its size, so that the frames
/// of a typical producer are never moved.
const FRAME_STEP_BYTES: usize = 64 * 1024;
/// The limits of one connection.
#[derive(Clone, Debug)]
pub struct Limits {
    pub request_bytes_max: usize,
    pub pending_requests_max: usize,
    /// Bytes of requests without a response yet.
    pub pending_bytes_max: usize,
    /// A connection without pending requests is closed after this time without input.
    pub idle: Duration,
    /// A frame must arrive within this time …
    pub frame_within: Duration,
    /// … plus its size divided by this rate.
    pub receive_bytes_per_second: u64,
    /// A client that accepts no response bytes for this time is disconnected.
    pub send_stall: Duration,
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum Ended {
    #[error("the client closed the connection")]
    ByClient,
    #[error("nothing came within limits.connection_idle_ms ({})", .0.as_millis())]
    Idle(Duration),
    #[error("a request did not arrive completely within limits.partial_request_ms ({})", .0.as_millis())]
    Stalled(Duration),
    /// The second number is the limit.
    #[error(
        "a request claims {0} bytes, and at most {1} are allowed (limits.request_bytes, or less before authentication)"
    )]
    FrameLength(i32, usize),
    #[error(transparent)]
    Refused(#[from] Close),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the broker is shutting down")]
    ShuttingDown,
}

/// Serves one connection until it ends. When `shutdown` completes, no more requests are read, and pending ones are
/// still answered.
pub async fn serve(
    stream: impl Into<ClientStream>,
    mut dispatch: impl Dispatch,
    limits: Limits,
    memory: MemoryBudget,
    metrics: &Metrics,
    shutdown: impl Future<Output = ()> + Send,
) -> Ended {
    let mut stream = stream.into();
    let ended = run(&mut stream, &mut dispatch, limits, memory, metrics, std::pin::pin!(shutdown)).await;
    stream.say_goodbye();
    ended
}

/// What a connection waits for, besides responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitFor {
    /// More bytes from the client.
    Bytes,
    /// Memory for them.
    Memory,
    /// Nothing but the end of the connection, since no more requests are accepted now.
    End,
}

/// Not generic, so that it is compiled once, in this crate and with its optimisation.
async fn run(
    stream: &mut ClientStream,
    dispatch: &mut dyn Dispatch,
    limits: Limits,
    memory: MemoryBudget,
    metrics: &Metrics,
    mut shutdown: Pin<&mut (dyn Future<Output = ()> + Send)>,
) -> Ended {
    let mut reader = FrameReader::new(limits.request_bytes_max, memory.clone());
    if let Ok(Some(newcomer)) = dispatch.newcomer() {
        reader.restrict(newcomer);
    }
    let mut requests = Requests::default();
    let pending_limits =
        PendingLimits { requests_max: limits.pending_requests_max, bytes_max: limits.pending_bytes_max };
    let mut shutting_down = false;
    let mut last_byte = Instant::now();
    let mut frame_began = last_byte;
    // When the first bytes of the next frame arrived, and the last bytes read so far.
    let (mut first_read, mut last_read) = (last_byte, last_byte);
    loop {
        // Dispatch all complete frames, within the limits.
        let mut cut = false;
        while !shutting_down
            && (dispatch.pause().is_zero() || reader.holds_memory())
            && requests.may_dispatch(pending_limits)
            && let Some((frame, permit)) = reader.next_frame()
        {
            cut = true;
            if let Some(slot) = dispatch.ack_sample() {
                slot.arrived(Arrival { first_byte: first_read.into_std(), last_byte: last_read.into_std() });
            }
            // The following bytes arrived with the last read: the frame was not complete before.
            first_read = last_read;
            if let Err(close) = requests.dispatch(dispatch, frame, permit) {
                return close.into();
            }
            reader.update_limits(dispatch, &limits, &memory);
        }
        if let Some(claimed) = reader.bad_length() {
            return Ended::FrameLength(claimed, reader.frame_bytes_max);
        }
        if cut {
            // The rest of the buffer is the start of another frame.
            frame_began = Instant::now();
        }
        reader.update_limits(dispatch, &limits, &memory);
        let inside_frame = reader.is_inside_frame();
        // Send the responses that are ready, in order.
        let answers = requests.take_answers();
        if !answers.parts.is_empty() {
            match stream.send_all(answers.parts, limits.send_stall).await {
                Ok(sent) => {
                    metrics.sent_bytes.add(sent.bytes);
                    metrics.sent_from_files_bytes.add(sent.from_files_bytes);
                }
                Err(failure) => return failure.into(),
            }
            answers.ack_samples.into_iter().for_each(AckSample::replied);
            last_byte = Instant::now();
        }
        if answers.is_any {
            // There may be capacity for frames that were read already.
            continue;
        }
        if requests.is_empty() && shutting_down {
            return Ended::ShuttingDown;
        }
        let pause = if reader.holds_memory() { Duration::ZERO } else { dispatch.pause() };
        let may_read =
            !shutting_down && pause.is_zero() && requests.may_dispatch(pending_limits) && !reader.has_frame();
        let wait_for = match may_read {
            true if reader.try_reserve() => WaitFor::Bytes,
            true => WaitFor::Memory,
            false => WaitFor::End,
        };
        let deadline = match (reader.is_inside_frame(), requests.is_empty()) {
            (true, _) => {
                let at_rate = Duration::from_secs(reader.frame_bytes() / limits.receive_bytes_per_second.max(1));
                Some((frame_began + limits.frame_within + at_rate, Ended::Stalled(limits.frame_within)))
            }
            (false, true) => Some((last_byte + limits.idle, Ended::Idle(limits.idle))),
            (false, false) => None,
        };
        let waits_since = (wait_for == WaitFor::Memory || !pause.is_zero()).then(Instant::now);
        // Clients that do not authenticate lose their place. The time for processing their requests does not count.
        let newcomer = match dispatch.newcomer() {
            Ok(newcomer) => newcomer.filter(|_| requests.is_empty()),
            Err(close) => return close.into(),
        };
        tokio::select! {
            biased;
            answered = requests.answered() => {
                if let Err(close) = answered {
                    return close.into();
                }
            }
            read = reader.proceed(stream, wait_for) => match read {
                Ok(None) => {}
                Ok(Some(0)) => return Ended::ByClient,
                Ok(Some(bytes)) => {
                    metrics.received_bytes.add(bytes as u64);
                    last_byte = Instant::now();
                    last_read = last_byte;
                    if !inside_frame {
                        (frame_began, first_read) = (last_byte, last_byte);
                    }
                }
                Err(ended) => return ended,
            },
            () = end(pause), if !pause.is_zero() => {}
            () = &mut shutdown, if !shutting_down => shutting_down = true,
            close = overdue(newcomer) => return close.into(),
            ended = expire(deadline), if wait_for == WaitFor::Bytes => return ended,
        }
        if let Some(since) = waits_since {
            frame_began += since.elapsed();
            last_byte += since.elapsed();
        }
    }
}

/// The end of a pause.
async fn end(pause: Duration) {
    tokio::time::sleep(pause).await;
}

async fn expire(deadline: Option<(Instant, Ended)>) -> Ended {
    match deadline {
        Some((at, ended)) => {
            tokio::time::sleep_until(at).await;
            ended
        }
        None => std::future::pending().await,
    }
}

async fn overdue(newcomer: Option<&mut Newcomer>) -> Close {
    match newcomer {
        Some(newcomer) => Close(newcomer.overdue().await),
        None => std::future::pending().await,
    }
}

/// Waits until the client has closed its end or the connection has failed. Checks the socket periodically: readiness
/// events would be permanent while unread bytes are pending.
async fn disconnected(socket: &TcpStream) -> Ended {
    const CHECK_INTERVAL: Duration = Duration::from_millis(500);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if let Ok(Some(failure)) = socket.take_error() {
            return failure.into();
        }
        let mut byte = [0u8; 1];
        match socket.peek(&mut byte).now_or_pending() {
            Some(Ok(0)) => return Ended::ByClient,
            Some(Err(failure)) => return failure.into(),
            Some(Ok(_)) | None => {}
        }
    }
}

/// Polls a future once.
trait NowOrPending: Future + Sized {
    fn now_or_pending(self) -> Option<Self::Output> {
        let mut future = std::pin::pin!(self);
        match future.as_mut().poll(&mut Context::from_waker(std::task::Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }
}

impl<F: Future> NowOrPending for F {}

/// Splits the byte stream into frames.
struct FrameReader {
    /// The client has not authenticated.
    is_unauthenticated: bool,
    frame_bytes_max: usize,
    memory: MemoryBudget,
    /// Unprocessed bytes: small frames, or the start of a large one.
    buffer: BytesMut,
    large: Option<LargeFrame>,
    /// The size of the largest complete frame so far.
    large_frame_bytes: usize,
    bad_length: Option<i32>,
}

/// A frame with its own buffer.
struct LargeFrame {
    length: usize,
    bytes: BytesMut,
    /// Reserved bytes, at least the capacity of `bytes`.
    reserved_bytes: usize,
    memory: Option<MemoryPermit>,
}

impl FrameReader {
    fn new(frame_bytes_max: usize, memory: MemoryBudget) -> Self {
        Self {
            is_unauthenticated: false,
            frame_bytes_max,
            memory,
            buffer: BytesMut::new(),
            large: None,
            large_frame_bytes: FRAME_STEP_BYTES,
            bad_length: None,
        }
    }

    /// Applies the limits of a client that has not authenticated.
    fn restrict(&mut self, newcomer: &Newcomer) {
        self.is_unauthenticated = true;
        self.frame_bytes_max = self.frame_bytes_max.min(newcomers::REQUEST_BYTES_MAX);
        self.memory = newcomer.memory().clone();
    }

    /// Lifts these limits when the client has authenticated.
    fn update_limits(&mut self, dispatch: &mut dyn Dispatch, limits: &Limits, memory: &MemoryBudget) {
        // The memory of a frame belongs to one budget.
        if self.is_unauthenticated && self.large.is_none() && !matches!(dispatch.newcomer(), Ok(Some(_))) {
            self.is_unauthenticated = false;
            self.frame_bytes_max = limits.request_bytes_max;
            self.memory = memory.clone();
        }
    }

    /// An invalid frame length that was read. The rest of the stream cannot be parsed.
    fn bad_length(&self) -> Option<i32> {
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

    fn has_frame(&mut self) -> bool {
        match &self.large {
            Some(large) => large.bytes.len() == large.length,
            None => self.length().is_some_and(|length| self.buffer.len() - 4 >= length),
        }
    }

    /// The known size of the current frame.
    fn frame_bytes(&self) -> u64 {
        self.large.as_ref().map_or(self.buffer.len(), |large| large.length) as u64
    }

    /// Whether memory is reserved for the current frame. It is then read and dispatched even during a pause, since
    /// other connections may wait for the memory.
    fn holds_memory(&self) -> bool {
        self.large.is_some()
    }

    fn is_inside_frame(&self) -> bool {
        self.large.is_some() || !self.buffer.is_empty()
    }

    /// The next complete frame, with its memory permit.
    fn next_frame(&mut self) -> Option<(Bytes, Option<MemoryPermit>)> {
        if !self.has_frame() {
            return None;
        }
        if let Some(large) = self.large.take() {
            self.large_frame_bytes = self.large_frame_bytes.max(large.length);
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
        Some((frame, None))
    }

    /// Reserves the memory that the current frame needs for the next read. Returns `false` if it is not available now.
    fn try_reserve(&mut self) -> bool {
        if self.large.is_none() {
            // A frame larger than the read buffer gets its own buffer.
            let Some(length) = self.length().filter(|length| *length > READ_BUFFER_BYTES - 4) else { return true };
            self.buffer.advance(4);
            let have = self.buffer.len().min(length);
            let bytes = BytesMut::from(&self.buffer[..have]);
            self.buffer.advance(have);
            self.large = Some(LargeFrame { length, bytes, reserved_bytes: 0, memory: None });
        }
        let first_step = self.large_frame_bytes;
        let Some(large) = self.large.as_mut().filter(|large| large.bytes.len() >= large.reserved_bytes) else {
            return true;
        };
        let step = large.next_step(first_step);
        let permit = self.memory.try_take(step - large.reserved_bytes);
        permit.map(|permit| large.grow(step, permit)).is_some()
    }

    /// Waits until the memory for the next step of the current frame is reserved. Cancellation safe.
    async fn wait_for_memory(&mut self) {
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

    /// Reads once, or waits for memory, which gives `None`. If nothing is read, detects clients that disconnect while
    /// their requests are processed, so that the requests are dropped. Cancellation safe.
    async fn proceed(&mut self, stream: &mut ClientStream, wait_for: WaitFor) -> Result<Option<usize>, Ended> {
        match wait_for {
            WaitFor::Bytes => Ok(Some(self.read(stream).await?)),
            WaitFor::Memory => tokio::select! {
                biased;
                () = self.wait_for_memory() => Ok(None),
                gone = disconnected(stream.socket()) => Err(gone),
            },
            WaitFor::End => Err(disconnected(stream.socket()).await),
        }
    }

    /// Reads once. The memory for a large frame is reserved before.
    async fn read(&mut self, stream: &mut ClientStream) -> io::Result<usize> {
        let Some(large) = &mut self.large else {
            if self.buffer.capacity() - self.buffer.len() < READ_BUFFER_BYTES / 4 {
                // Wait for bytes before allocating, so that idle connections need no buffer.
                if self.buffer.is_empty() {
                    stream.readable().await?;
                }
                self.buffer.reserve(READ_BUFFER_BYTES);
            }
            return stream.read_buf(&mut self.buffer).await;
        };
        let room = large.reserved_bytes - large.bytes.len();
        let mut limited = bytes::BufMut::limit(&mut large.bytes, room);
        stream.read_buf(&mut limited).await
    }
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
        self.bytes.reserve_exact_to(step);
    }
}

/// `BytesMut` reserves more than requested unless it is new. The first buffer of a frame has its exact size.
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
