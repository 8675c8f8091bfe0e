//! Runs quinn's tasks, and sends their datagrams with fewer system calls.
//!
//! quinn passes at most 10 datagrams to the socket at once: 14 KB on Ethernet, where the kernel accepts 64 KB. Here successive
//! groups of a connection are **copied** together. Datagrams wait only while their connection's task makes further ones, or while
//! the socket is full. So pacing and congestion control are not changed.

use crate::clock::{Clock, Timer};
use chronik_link::in_place;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime, UdpPoller};
use std::cell::RefCell;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Instant;

/// If quinn passes this many datagrams, further ones may follow at once.
const GROUP_DATAGRAMS: usize = 10;
/// Maximum length of one send. It must fit into an IP packet.
const BATCH_BYTES_MAX: usize = 65_000;
// Linux accepts 64 datagrams in one send.
const _: () = assert!(BATCH_BYTES_MAX / crate::MTU_BYTES_MIN as usize <= 64);
/// Maximum number of polls of a connection for one batch. quinn makes 20 datagrams in each.
const POLLS_MAX: usize = 3;

thread_local! {
    /// The batch of the connection that this thread polls.
    static BATCH: RefCell<Option<Batch>> = const { RefCell::new(None) };
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Creates an endpoint. Must be called inside the Tokio runtime that will drive it.
pub fn endpoint(
    config: quinn::EndpointConfig,
    server: Option<quinn::ServerConfig>,
    socket: UdpSocket,
) -> io::Result<quinn::Endpoint> {
    let socket = TokioRuntime.wrap_udp_socket(socket)?;
    let clock = Arc::new(Clock::new(TokioRuntime.now()));
    let tasks = Arc::new(Tasks { socket: socket.clone(), clock, has_endpoint: AtomicBool::new(false) });
    quinn::Endpoint::new_with_abstract_socket(config, server, Arc::new(Socket(socket)), tasks)
}

/// The runtime of one endpoint.
#[derive(Debug)]
struct Tasks {
    socket: Arc<dyn AsyncUdpSocket>,
    clock: Arc<Clock>,
    has_endpoint: AtomicBool,
}

impl Runtime for Tasks {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(Timer { clock: self.clock.clone(), system: TokioRuntime.new_timer(self.clock.system_time(at)) })
    }

    fn spawn(&self, task: Task) {
        // The first task receives for all connections. As a scope, it would also decrypt for all of them, on one thread.
        if !self.has_endpoint.swap(true, Ordering::Relaxed) {
            return TokioRuntime.spawn(task);
        }
        tokio::spawn(in_place::sender(Connection::new(task, self.socket.clone())));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        self.clock.now(|| TokioRuntime.now())
    }
}

/// The task of a connection, with its datagrams that are not sent yet.
struct Connection {
    task: Task,
    batch: Batch,
    socket: Arc<dyn AsyncUdpSocket>,
    poller: Pin<Box<dyn UdpPoller>>,
}

impl Connection {
    fn new(task: Task, socket: Arc<dyn AsyncUdpSocket>) -> Self {
        Self { task, batch: Batch::default(), poller: socket.clone().create_io_poller(), socket }
    }
}

impl Future for Connection {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { task, batch, socket, poller } = self.get_mut();
        let mut polled = Poll::Pending;
        for _ in 0..POLLS_MAX {
            let before = batch.contents.len();
            BATCH.set(Some(std::mem::take(batch)));
            polled = task.as_mut().poll(cx);
            *batch = BATCH.take().unwrap_or_default();
            if polled.is_ready() || !batch.is_open || batch.contents.len() == before {
                break;
            }
        }
        // After other errors the datagrams are lost, as on the network.
        while batch.send(&**socket).is_err_and(|why| is_full(&why))
            && matches!(poller.as_mut().poll_writable(cx), Poll::Ready(Ok(())))
        {}
        polled
    }
}

fn is_full(why: &io::Error) -> bool {
    why.kind() == io::ErrorKind::WouldBlock
}

/// Datagrams for one send. All but the last one have the same length.
#[derive(Default)]
struct Batch {
    /// The fields of the first group; `None` if the batch is empty.
    first: Option<Transmit<'static>>,
    contents: Vec<u8>,
    /// Whether another group may be added.
    is_open: bool,
}

impl Batch {
    /// Sends the datagrams or keeps them. After an error, they are not kept.
    fn add(&mut self, next: &Transmit<'_>, socket: &dyn AsyncUdpSocket) -> io::Result<()> {
        if !self.accepts(next) {
            self.send(socket)?;
        }
        let bytes = next.contents.len();
        let is_whole_group = next.segment_size.is_some_and(|datagram| bytes == datagram * GROUP_DATAGRAMS);
        let is_open = is_whole_group && self.contents.len() + 2 * bytes <= BATCH_BYTES_MAX;
        if self.first.is_none() && !is_open {
            return socket.try_send(next);
        }
        let &Transmit { destination, ecn, segment_size, src_ip, .. } = next;
        self.first.get_or_insert(Transmit { destination, ecn, contents: &[], segment_size, src_ip });
        self.contents.extend_from_slice(next.contents);
        self.is_open = is_open;
        if is_open { Ok(()) } else { self.send(socket).or_else(|why| if is_full(&why) { Ok(()) } else { Err(why) }) }
    }

    fn accepts(&self, next: &Transmit<'_>) -> bool {
        let Some(first) = self.first.as_ref().filter(|_| self.is_open) else { return false };
        let has_its_length = match next.segment_size {
            Some(_) => next.segment_size == first.segment_size,
            None => Some(next.contents.len()) <= first.segment_size,
        };
        has_its_length
            && (next.destination, next.ecn, next.src_ip) == (first.destination, first.ecn, first.src_ip)
            && self.contents.len() + next.contents.len() <= BATCH_BYTES_MAX
    }

    /// Empties the batch, unless the socket is full.
    fn send(&mut self, socket: &dyn AsyncUdpSocket) -> io::Result<()> {
        let Some(Transmit { destination, ecn, segment_size, src_ip, .. }) = self.first else { return Ok(()) };
        self.is_open = false;
        let sent = socket.try_send(&Transmit { destination, ecn, contents: &self.contents, segment_size, src_ip });
        if !sent.as_ref().is_err_and(is_full) {
            self.first = None;
            self.contents.clear();
        }
        sent
    }
}

/// Adds the datagrams of connections to their batches.
#[derive(Debug)]
struct Socket(Arc<dyn AsyncUdpSocket>);

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.0.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        BATCH.with_borrow_mut(|batch| match batch {
            Some(batch) => batch.add(transmit, &*self.0),
            None => self.0.try_send(transmit),
        })
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        into: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_recv(cx, into, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.0.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.0.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.0.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;
    use std::sync::Mutex;
    use std::task::Waker;

    /// Records the sends, each as its datagrams.
    #[derive(Debug, Default)]
    struct Recorder {
        sends: Mutex<Vec<Vec<Vec<u8>>>>,
        is_full: AtomicBool,
    }

    #[derive(Debug)]
    struct NeverWritable;

    impl UdpPoller for NeverWritable {
        fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncUdpSocket for Recorder {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            Box::pin(NeverWritable)
        }

        fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
            if self.is_full.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let datagrams = transmit.contents.chunks(transmit.segment_size.unwrap_or(usize::MAX));
            self.sends.lock().expect("not poisoned").push(datagrams.map(<[u8]>::to_vec).collect());
            Ok(())
        }

        fn poll_recv(
            &self,
            _: &mut Context<'_>,
            _: &mut [IoSliceMut<'_>],
            _: &mut [RecvMeta],
        ) -> Poll<io::Result<usize>> {
            Poll::Pending
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    /// Passes groups like quinn, two in each poll, and returns the number of datagrams in each send. A group is its length and
    /// that of its datagrams. The socket is full during the first polls.
    fn sends(groups: &[(usize, usize)], full_polls: usize) -> Vec<usize> {
        let recorder = Arc::new(Recorder::default());
        let socket = Socket(recorder.clone());
        let mut left: VecDeque<_> = groups.iter().zip(0..).map(|(&(bytes, each), n)| (vec![n; bytes], each)).collect();
        let expected: Vec<_> = left.iter().flat_map(|(bytes, each)| bytes.chunks(*each).map(<[u8]>::to_vec)).collect();
        let task = std::future::poll_fn(move |_| {
            for _ in 0..2 {
                let Some((contents, each)) = left.front() else { break };
                let (destination, segment_size) =
                    (([127, 0, 0, 1], 1).into(), Some(*each).filter(|n| *n < contents.len()));
                if socket.try_send(&Transmit { destination, ecn: None, contents, segment_size, src_ip: None }).is_ok() {
                    left.pop_front();
                }
            }
            Poll::Pending
        });
        let mut connection = Connection::new(Box::pin(task), recorder.clone());
        for poll in 0..full_polls + groups.len() {
            recorder.is_full.store(poll < full_polls, Ordering::Relaxed);
            assert!(Pin::new(&mut connection).poll(&mut Context::from_waker(Waker::noop())).is_pending());
            assert!(poll < full_polls || connection.batch.contents.is_empty(), "no datagram may wait");
        }
        let sends = recorder.sends.lock().expect("not poisoned");
        assert!(sends.concat() == expected, "the datagrams must be unchanged and in order");
        sends.iter().map(Vec::len).collect()
    }

    const WHOLE: (usize, usize) = (14_520, 1_452);

    #[test]
    fn successive_groups_are_sent_together() {
        assert_eq!(sends(&[WHOLE; 9], 0), [40, 40, 10]);
        assert_eq!(sends(&[WHOLE, (2_000, 1_452), WHOLE, (50, 1_452), (50, 1_452)], 0), [12, 11, 1]);
        assert_eq!(sends(&[(12_000, 1_200); 6], 0), [50, 10]);
    }

    #[test]
    fn datagrams_that_do_not_fit_are_sent_separately() {
        assert_eq!(sends(&[WHOLE, (1_500, 1_500), WHOLE, (12_000, 1_200)], 0), [10, 1, 10, 10]);
        assert_eq!(sends(&[(60_000, 6_000); 2], 0), [10, 10]);
    }

    #[test]
    fn a_full_socket_loses_nothing() {
        assert_eq!(sends(&[WHOLE; 6], 3), [40, 20]);
        assert_eq!(sends(&[WHOLE, (50, 1_452), (50, 1_452)], 3), [11, 1]);
    }
}
