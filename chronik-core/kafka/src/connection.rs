//! One client connection: reads requests and writes responses, in the same order.
//!
//! **Order.** See [`crate::requests`]. A waiting fetch or join delays only the responses of its own connection, and is
//! dropped when the client disconnects.
//!
//! **The end.** A producer with acks=0 closes its connection without waiting for anything. So all complete requests of a client
//! that has disconnected are still handled, in their order, and the pending responses are dropped. They count for its quotas, but
//! cause no pause: that could keep the connection for days, and a new connection would not be paused either. Records and
//! offsets of transactions are an exception: see `late_requests`.
//!
//! **A revoked login.** No further request is handled. Pending writes and changes are answered, and waiting fetches are dropped.
//!
//! **Time limits.** A wait for memory does not count as the client's delay. Nor does a pause because of a quota.
//!
//! **Bytes.** [`crate::frames`] reads requests, and [`crate::send`] sends responses.
//!
//! **Encryption.** [`crate::stream`] hides whether the connection uses TLS.

use crate::answer::{Close, Dispatch};
use crate::frames::FrameReader;
use crate::late_requests::needs_open_connection;
use crate::requests::{PendingLimits, Requests};
use crate::send;
use crate::stream::ClientStream;
use chronik_cluster::sasl::unauthenticated::UnauthenticatedConnection;
use chronik_replicas::partitions::ack_latency::{AckSample, Arrival};
use chronik_replicas::partitions::coalescing;
use chronik_runtime::memory_budget::MemoryBudget;
use chronik_runtime::metrics::Metrics;
use futures_util::future::{BoxFuture, FutureExt, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Tokio lets other tasks run after 128 operations of any size. With this, it does so after 1 MiB. Otherwise fast producers on
/// a busy machine delay the heartbeats, and the broker is fenced.
const BYTES_PER_OPERATION: usize = 8 << 10;

/// How long one request of a disconnected client may wait for memory, or take to have its effect. The connection counts towards
/// the limits of connections meanwhile. The Java client gives a request the same time.
const DISCONNECTED_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long the pending writes of a revoked login may take. That is the default time-out of a request in clients.
const REVOKED_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long its client then has to read the last responses.
const LINGER_MAX: Duration = Duration::from_secs(5);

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
    #[error("the password or delegation token of its login was deleted or replaced, or has expired")]
    Revoked,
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
    let connection = dispatch.connection().cloned();
    let stop = async {
        match &connection {
            Some(connection) => _ = select(pin!(shutdown), pin!(connection.login.revoked())).await,
            None => shutdown.await,
        }
    };
    let ended = boxed_run(&mut stream, &mut dispatch, limits, memory, metrics, pin!(stop)).await;
    if let Some(connection) = &connection {
        connection.set_closed();
    }
    stream.say_goodbye();
    if matches!(ended, Ended::Revoked) {
        // The connection ends in any case.
        let _ = tokio::time::timeout(LINGER_MAX, stream.linger()).await;
    }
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

/// Boxed and not generic, so that the loop is compiled once, in this crate and with its optimisation.
#[inline(never)]
fn boxed_run<'a>(
    stream: &'a mut ClientStream,
    dispatch: &'a mut dyn Dispatch,
    limits: Limits,
    memory: MemoryBudget,
    metrics: &'a Metrics,
    shutdown: Pin<&'a mut (dyn Future<Output = ()> + Send)>,
) -> BoxFuture<'a, Ended> {
    let mut run = Box::pin(run(stream, dispatch, limits, memory, metrics, shutdown));
    Box::pin(std::future::poll_fn(move |cx| coalescing::during(|| run.as_mut().poll(cx))))
}

async fn run(
    stream: &mut ClientStream,
    dispatch: &mut dyn Dispatch,
    limits: Limits,
    memory: MemoryBudget,
    metrics: &Metrics,
    shutdown: Pin<&mut (dyn Future<Output = ()> + Send)>,
) -> Ended {
    // It is polled only when it was woken, since a poll takes a lock that the connections share.
    let mut shutdown = FuturesUnordered::from_iter([shutdown]);
    let mut reader = FrameReader::new(limits.request_bytes_max, memory.clone());
    if let Ok(Some(unauthenticated)) = dispatch.unauthenticated() {
        reader.restrict(unauthenticated);
    }
    let connection = dispatch.connection().cloned();
    let activity = connection.as_ref().map(|connection| &connection.activity);
    let mut requests = Requests::default();
    let pending_limits =
        PendingLimits { requests_max: limits.pending_requests_max, bytes_max: limits.pending_bytes_max };
    let mut shutting_down = false;
    // Set when the login is revoked.
    let mut revoked_until = None;
    // Set when the client is known to have disconnected.
    let mut gone: Option<Ended> = None;
    let mut last_byte = Instant::now();
    let mut frame_began = last_byte;
    // When the first bytes of the next frame arrived, and the last bytes read so far.
    let (mut first_read, mut last_read) = (last_byte, last_byte);
    loop {
        if gone.is_some()
            && let Some(connection) = &connection
        {
            // An exclusive request may still be waiting.
            connection.set_closed();
        }
        if revoked_until.is_none() && connection.as_ref().is_some_and(|connection| connection.login.is_revoked()) {
            (shutting_down, revoked_until) = (true, Some(Instant::now() + REVOKED_WAIT_MAX));
        }
        if revoked_until.is_some_and(|until| requests.next_only_waits() || until <= Instant::now()) {
            return Ended::Revoked;
        }
        // Dispatch all complete frames, within the limits.
        let mut cut = false;
        while !shutting_down
            && (dispatch.pause().is_zero() || reader.holds_memory() || gone.is_some())
            && requests.may_dispatch(pending_limits)
            && let Some((frame, permit)) = reader.next_frame()
        {
            cut = true;
            if let Some(slot) = dispatch.ack_sample() {
                slot.arrived(Arrival { first_byte: first_read.into_std(), last_byte: last_read.into_std() });
            }
            // The following bytes arrived with the last read: the frame was not complete before.
            first_read = last_read;
            if needs_open_connection(&frame)
                && has_end_arrived(stream.socket())
                && let Some(connection) = &connection
            {
                connection.set_closed();
            }
            if let Err(close) = requests.dispatch(dispatch, frame, permit) {
                return close.into();
            }
            reader.update_limits(dispatch, limits.request_bytes_max, &memory);
        }
        if let Some(claimed) = reader.bad_length() {
            return Ended::FrameLength(claimed, reader.frame_bytes_max);
        }
        if cut {
            // The rest of the buffer is the start of another frame.
            frame_began = Instant::now();
        }
        reader.update_limits(dispatch, limits.request_bytes_max, &memory);
        let inside_frame = reader.is_inside_frame();
        if gone.is_some() && requests.discard_answers() {
            continue;
        }
        if let Some(ended) = gone.take_if(|_| is_finished(&requests, &mut reader, stream)) {
            return ended;
        }
        // Send the responses that are ready, in order.
        let answers = requests.take_answers();
        if !answers.parts.is_empty() {
            match stream.send_all(answers.parts, limits.send_stall).await {
                Ok(sent) => {
                    metrics.sent_bytes.add(sent.bytes);
                    metrics.sent_from_files_bytes.add(sent.from_files_bytes);
                    last_byte = Instant::now();
                    if let Some(activity) = activity {
                        activity.count_sent(sent.bytes, last_byte.into_std());
                    }
                }
                Err(failure) if send::is_reset(&failure) => {
                    gone = Some(failure.into());
                    continue;
                }
                Err(failure) => return failure.into(),
            }
            answers.ack_samples.into_iter().for_each(AckSample::replied);
        }
        if answers.is_any {
            // There may be capacity for frames that were read already.
            continue;
        }
        if requests.is_empty() && shutting_down {
            return Ended::ShuttingDown;
        }
        let pause = if reader.holds_memory() || gone.is_some() { Duration::ZERO } else { dispatch.pause() };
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
        // Clients that do not authenticate lose their connection slot. The time for processing their requests does not
        // count.
        let unauthenticated = match dispatch.unauthenticated() {
            Ok(unauthenticated) => unauthenticated.filter(|_| requests.is_empty()),
            Err(close) => return close.into(),
        };
        tokio::select! {
            biased;
            answered = requests.answered() => {
                if let Err(close) = answered {
                    return close.into();
                }
            }
            progress = proceed(&mut reader, stream, wait_for, gone.is_some()) => match progress {
                Ok(Progress::Reserved) => {}
                Ok(Progress::Disconnected(ended)) => gone = Some(ended),
                // Nothing is read while a complete request has not taken effect.
                Ok(Progress::Read(0)) => return gone.unwrap_or(Ended::ByClient),
                Ok(Progress::Read(bytes)) => {
                    metrics.received_bytes.add(bytes as u64);
                    last_byte = Instant::now();
                    last_read = last_byte;
                    if let Some(activity) = activity {
                        activity.count_received(bytes as u64, last_byte.into_std());
                    }
                    if !inside_frame {
                        (frame_began, first_read) = (last_byte, last_byte);
                    }
                    for _ in 0..bytes / BYTES_PER_OPERATION {
                        tokio::task::coop::consume_budget().await;
                    }
                }
                Err(ended) => return ended,
            },
            () = end(pause), if !pause.is_zero() => {}
            _ = shutdown.next(), if !shutting_down => shutting_down = true,
            ended = expire(revoked_until.map(|at| (at, Ended::Revoked))), if revoked_until.is_some() => return ended,
            close = overdue(unauthenticated) => return close.into(),
            ended = expire(deadline), if wait_for == WaitFor::Bytes => return ended,
        }
        if let Some(since) = waits_since {
            frame_began += since.elapsed();
            last_byte += since.elapsed();
        }
    }
}

/// Whether nothing is left to do for a client that has disconnected. One that has not authenticated loses its
/// connection slot at once.
fn is_finished(requests: &Requests, reader: &mut FrameReader, stream: &mut ClientStream) -> bool {
    reader.is_unauthenticated || (requests.is_empty() && !reader.has_frame() && stream.is_exhausted())
}

/// Whether the runtime has seen that the client has closed its end. Bytes may still be unread. Makes no system call.
fn has_end_arrived(socket: &TcpStream) -> bool {
    matches!(socket.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
}

/// The result of [`proceed`].
enum Progress {
    /// This number of bytes, which is zero at the end of the connection.
    Read(usize),
    /// The memory for the next read.
    Reserved,
    Disconnected(Ended),
}

/// Reads once, or waits for memory. If nothing is read, detects that the client disconnects, or limits the wait if it has done
/// so before. Cancellation safe.
async fn proceed(
    reader: &mut FrameReader,
    stream: &mut ClientStream,
    wait_for: WaitFor,
    is_gone: bool,
) -> Result<Progress, Ended> {
    if wait_for == WaitFor::Bytes {
        return Ok(Progress::Read(reader.read(stream).await?));
    }
    tokio::select! {
        biased;
        () = reader.wait_for_memory(), if wait_for == WaitFor::Memory => Ok(Progress::Reserved),
        ended = disconnected(stream.socket()), if !is_gone => Ok(Progress::Disconnected(ended)),
        () = end(DISCONNECTED_WAIT_MAX), if is_gone => Err(Ended::ByClient),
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

async fn overdue(unauthenticated: Option<&mut UnauthenticatedConnection>) -> Close {
    match unauthenticated {
        Some(unauthenticated) => Close(unauthenticated.overdue().await),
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
        match socket.peek(&mut byte).now_or_never() {
            Some(Ok(0)) => return Ended::ByClient,
            Some(Err(failure)) => return failure.into(),
            Some(Ok(_)) | None => {}
        }
    }
}
