//! The connection to the process of an engine: the queue of requests, the calls that wait, and their deadlines.
//!
//! The caller writes its own requests if the socket has room, so a request wakes only the process. One thread writes the rest.
//! Another one reads the answers, and kills the process if it is late.
//!
//! Invariant: each queued call gets one result, outside all locks.

use crate::failure::{Code, Failure};
use crate::lock;
use crate::mirror::Mirror;
use crate::setup::Setup;
use crate::wire::{Incoming, Kind, Message, Outgoing};
use chronik_base::wal::{Refused, Usage};
use rustix::event::{PollFd, PollFlags, poll};
use std::collections::BTreeMap;
use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The bytes of calls that may wait for the process: half a second at 128 MB/s. Further appends are refused as busy.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// What a waiting call counts in addition to its records.
const CALL_BYTES: usize = 512;
/// The size of each socket's buffer, if the system allows it.
const SOCKET_BYTES: usize = 1 << 20;
/// How often a caller writes what others have queued meanwhile, before it leaves that to the thread.
const ROUNDS_MAX: usize = 3;
/// The interval between two checks of the deadlines.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A process sends a sign of life twice a second. It hangs if it sends nothing for this long.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);
/// After the engine had no free space, appends are refused for this long, or until it has more space.
const FULL_FOR: Duration = Duration::from_secs(10);
/// The increase of free space after which appends are accepted again.
const FREED_BYTES_MIN: u64 = 1 << 20;

pub(crate) type Answer = Result<Message, Failure>;
pub(crate) type Then = Box<dyn FnOnce(Answer) + Send>;

struct Waiting {
    kind: Kind,
    log: u64,
    bytes: usize,
    /// By [`Calls::clock`].
    since: Duration,
    then: Then,
}

/// Who writes to the socket.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Writer {
    #[default]
    Nobody,
    Caller,
    Thread,
}

#[derive(Default)]
struct Calls {
    /// Why the process takes no more calls.
    ended: Option<Failure>,
    queued: Outgoing,
    writer: Writer,
    waiting: BTreeMap<u64, Waiting>,
    waiting_bytes: usize,
    /// The last number of a request or a log.
    number: u64,
    logs: BTreeMap<u64, Arc<Mutex<Mirror>>>,
    /// Stands still while the broker itself is stopped, so that the process is not blamed for that.
    clock: Duration,
    usage: Usage,
    /// When the engine had no free space, and its usage then.
    full: Option<(Duration, Usage)>,
    has_stored_records: bool,
    /// The process is stopped for an upgrade.
    is_superseded: bool,
}

/// What an engine, its logs and its two threads share.
pub(crate) struct Connection {
    calls: Mutex<Calls>,
    /// The messages that are being written. Only the [`Writer`] locks it.
    writing: Mutex<Outgoing>,
    /// Wakes the writing thread.
    has_work: Condvar,
    requests: UnixStream,
    answers: UnixStream,
    child: Mutex<Option<Child>>,
    /// Whether calls fail. The sender is dropped when the process no longer exists.
    has_ended: watch::Receiver<bool>,
    pub setup: Setup,
}

impl Connection {
    /// Starts the process and the threads. If the process cannot be started, the first call says why.
    pub fn open(program: &Path, setup: Setup) -> io::Result<Arc<Self>> {
        let ((requests, their_requests), (answers, their_answers)) = (UnixStream::pair()?, UnixStream::pair()?);
        for socket in [&requests, &their_answers] {
            let _may_be_refused = rustix::net::sockopt::set_socket_send_buffer_size(socket, SOCKET_BYTES);
        }
        requests.set_nonblocking(true)?;
        answers.set_read_timeout(Some(CHECK_EVERY))?;
        let from = Incoming::new(answers.try_clone()?);
        let mut command = Command::new(program);
        // In a group of its own, it does not get the signals of the broker's terminal.
        command.arg0("chronik").args(["plugin", "process", &setup.engine]).process_group(0);
        command.stdin(OwnedFd::from(their_requests)).stdout(OwnedFd::from(their_answers));
        let (ended, has_ended) = watch::channel(false);
        let (calls, writing, has_work, child) = Default::default();
        let connection = Arc::new(Self { calls, writing, has_work, requests, answers, child, has_ended, setup });
        let (receiver, sender) = (connection.clone(), connection.clone());
        let thread = |name: &str| std::thread::Builder::new().name(name.into());
        thread("engine-receive").spawn(move || receiver.run(command, from, &ended))?;
        thread("engine-send").spawn(move || sender.send()).inspect_err(|_| connection.kill(Failure::closed()))?;
        Ok(connection)
    }

    /// Gives a log the number that its messages carry.
    pub fn add_log(&self, mirror: Arc<Mutex<Mirror>>) -> u64 {
        let mut calls = lock(&self.calls);
        calls.number += 1;
        let number = calls.number;
        calls.logs.insert(number, mirror);
        number
    }

    /// Queues a request and returns its number. [`Self::flush`] sends it. After an error, `then` is not called.
    pub fn queue(&self, mut request: Message, then: Then) -> Result<u64, Failure> {
        let calls = &mut *lock(&self.calls);
        if let Some(why) = &calls.ended {
            return Err(why.clone());
        }
        calls.number += 1;
        request.number = calls.number;
        let (kind, log, bytes) = (request.kind, request.log, CALL_BYTES + request.bytes.len());
        calls.waiting.insert(request.number, Waiting { kind, log, bytes, since: calls.clock, then });
        calls.waiting_bytes += bytes;
        calls.queued.push(request);
        Ok(calls.number)
    }

    /// Why no append is accepted now.
    pub fn refusal(&self) -> Option<Refused> {
        let calls = lock(&self.calls);
        match &calls.ended {
            // The append of a shadow fails with the reason, which its report shows.
            Some(_) if self.setup.is_shadow => None,
            Some(why) if why.code == Code::Closed => Some(Refused::Closed),
            Some(_) => Some(Refused::Failed),
            None if calls.full.is_some() => Some(Refused::Full),
            None => (calls.waiting_bytes > QUEUE_BYTES_MAX).then_some(Refused::Busy),
        }
    }

    /// Sends the queued requests. Never waits for the process.
    pub fn flush(&self) {
        let mut calls = lock(&self.calls);
        if calls.writer != Writer::Nobody || calls.queued.is_empty() {
            return;
        }
        calls.writer = Writer::Caller;
        // Clients do not wait while records are copied to a shadow.
        for _ in 0..if self.setup.is_shadow { 0 } else { ROUNDS_MAX } {
            drop(calls);
            let written = self.write();
            calls = lock(&self.calls);
            if written.is_err() {
                break;
            } else if calls.queued.is_empty() {
                calls.writer = Writer::Nobody;
                return;
            }
        }
        calls.writer = Writer::Thread;
        drop(calls);
        self.has_work.notify_one();
    }

    fn write(&self) -> io::Result<()> {
        let mut writing = lock(&self.writing);
        writing.take_from(&mut lock(&self.calls).queued);
        writing.write(&self.requests)
    }

    /// Writes what callers have left, until the process ends.
    fn send(&self) {
        if self.setup.is_shadow {
            crate::platform::lower_thread_priority(crate::child::SHADOW_NICENESS);
        }
        loop {
            let is_idle = |calls: &mut Calls| calls.writer != Writer::Thread && calls.ended.is_none();
            if self
                .has_work
                .wait_while(lock(&self.calls), is_idle)
                .unwrap_or_else(PoisonError::into_inner)
                .ended
                .is_some()
            {
                break;
            }
            match self.write() {
                Ok(()) => {
                    let mut calls = lock(&self.calls);
                    if calls.queued.is_empty() {
                        calls.writer = Writer::Nobody;
                    }
                }
                Err(why) if why.kind() == io::ErrorKind::WouldBlock => {
                    let _is_tried_again = poll(&mut [PollFd::new(&self.requests, PollFlags::OUT)], None);
                }
                // The other thread finds the reason.
                Err(_) => break,
            }
        }
        *lock(&self.writing) = Outgoing::default();
    }

    /// Runs the process. On Linux it ends with the thread that has started it, so this one does.
    fn run(&self, mut command: Command, from: Incoming, ended: &watch::Sender<bool>) {
        let started = command.spawn();
        // It holds the process's ends of the sockets.
        drop(command);
        let why = match started {
            Ok(child) => {
                *lock(&self.child) = Some(child);
                self.receive(from)
            }
            Err(why) => Some(format!("its process cannot be started: {why}")),
        };
        // Calls do not wait for the end of a process that hangs: it may be stuck in the kernel.
        if let Some(why) = why {
            self.end(Failure::failed(why));
            ended.send_replace(true);
        }
        let child = lock(&self.child).take();
        if let Some(mut child) = child {
            let _has_ended = child.kill();
            let status = child.wait().map_or_else(|why| why.to_string(), |status| status.to_string());
            self.end(Failure::failed(format!("its process has ended ({status})")));
        }
    }

    /// Passes on the answers until the socket is closed. Returns the reason if the process must be killed.
    fn receive(&self, mut from: Incoming) -> Option<String> {
        let (mut checked_at, mut silence) = (Instant::now(), Duration::ZERO);
        loop {
            match from.fill() {
                Ok(()) => silence = Duration::ZERO,
                Err(why) if why.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return None,
            }
            loop {
                match from.take() {
                    Ok(Some(message)) => self.received(message),
                    Ok(None) => break,
                    Err(what) => return Some(format!("its process was killed, because it has sent {what}")),
                }
            }
            let passed = checked_at.elapsed().min(2 * CHECK_EVERY);
            if passed >= CHECK_EVERY {
                (checked_at, silence) = (Instant::now(), silence + passed);
                let silent = (silence > SILENCE_MAX).then(|| format!("has sent nothing for {SILENCE_MAX:?}"));
                if let Some(fault) = self.overdue(passed).or(silent) {
                    return Some(format!("its process was killed, because it {fault}"));
                }
            }
        }
    }

    /// Advances the clock. Returns the call that has missed its deadline.
    fn overdue(&self, passed: Duration) -> Option<String> {
        let calls = &mut *lock(&self.calls);
        calls.clock += passed;
        calls.full.take_if(|(since, _)| *since + FULL_FOR < calls.clock);
        let (lifecycle, call) = (self.setup.lifecycle_timeout(), self.setup.call_timeout());
        calls.waiting.values().find_map(|Waiting { kind, since, .. }| {
            let (limit, key) = match kind {
                Kind::Start | Kind::Inspect | Kind::CloseEngine | Kind::List => (lifecycle, "lifecycle_timeout_ms"),
                Kind::Open | Kind::Delete | Kind::SetAside | Kind::Close => (lifecycle, "lifecycle_timeout_ms"),
                // They may write and sync a whole segment.
                Kind::BeginReplacement | Kind::AppendToReplacement | Kind::CommitReplacement => {
                    (10 * call, "ten times call_timeout_ms")
                }
                _ => (call, "call_timeout_ms"),
            };
            // The clock was up to one step behind when the call began.
            (*since + limit + 2 * CHECK_EVERY < calls.clock)
                .then(|| format!("has not answered the call {kind:?} within {limit:?} ({key})"))
        })
    }

    fn received(&self, message: Message) {
        let mut calls = lock(&self.calls);
        match message.kind {
            Kind::State | Kind::Segments => {
                let Some(mirror) = calls.logs.get(&message.log).cloned() else { return };
                drop(calls);
                match message.kind {
                    Kind::State => lock(&mirror).report_state(message.number, message.state()),
                    _ => lock(&mirror).report_segments(message.segments()),
                }
            }
            Kind::Usage => {
                let now = message.usage();
                let has_space = |then: &Usage| {
                    now.bytes < then.bytes
                        || now.device_free_bytes
                            > then.device_free_bytes.map(|free| free.saturating_add(FREED_BYTES_MIN))
                };
                calls.full.take_if(|(_, then)| has_space(then));
                calls.usage = now;
            }
            _ => {
                let Some(waiting) = calls.waiting.remove(&message.number) else { return };
                calls.waiting_bytes -= waiting.bytes;
                let answer = if message.kind == Kind::Done { Ok(message) } else { Err(Failure::decode(&message)) };
                match (waiting.kind, &answer) {
                    (Kind::Close, _) | (Kind::Open, Err(_)) => drop(calls.logs.remove(&waiting.log)),
                    (Kind::Append, Ok(_)) => calls.has_stored_records = true,
                    (Kind::Append, Err(why)) if why.code == Code::NoSpace => {
                        calls.full = Some((calls.clock, calls.usage))
                    }
                    _ => {}
                }
                drop(calls);
                (waiting.then)(answer);
            }
        }
    }

    /// Answers all waiting and later calls with this error, unless there is an earlier one.
    fn end(&self, why: Failure) {
        let mut calls = lock(&self.calls);
        let why = calls.ended.get_or_insert(why).clone();
        let (waiting, _queued) = (std::mem::take(&mut calls.waiting), std::mem::take(&mut calls.queued));
        drop(calls);
        self.has_work.notify_one();
        for socket in [&self.requests, &self.answers] {
            let _is_closed = socket.shutdown(Shutdown::Both);
        }
        waiting.into_values().for_each(|waiting| (waiting.then)(Err(why.clone())));
    }

    /// Kills the process. Its calls fail for this reason.
    pub fn kill(&self, why: Failure) {
        self.end(why);
        if let Some(child) = &mut *lock(&self.child) {
            let _has_ended = child.kill();
        }
    }

    /// Why the process takes no more calls.
    pub fn failure(&self) -> Option<Failure> {
        lock(&self.calls).ended.clone()
    }

    /// Returns when the process takes no more calls.
    pub async fn ended(&self) {
        let _no_longer_exists = self.has_ended.clone().wait_for(|has_ended| *has_ended).await.is_err();
    }

    /// Returns when the process no longer exists.
    pub async fn gone(&self) {
        let _never = self.has_ended.clone().wait_for(|_| false).await.is_ok();
    }

    /// What the process has last reported.
    pub fn usage(&self) -> Usage {
        lock(&self.calls).usage
    }

    pub fn supersede(&self) {
        lock(&self.calls).is_superseded = true;
    }

    pub fn is_superseded(&self) -> bool {
        lock(&self.calls).is_superseded
    }

    pub fn has_stored_records(&self) -> bool {
        lock(&self.calls).has_stored_records
    }
}
