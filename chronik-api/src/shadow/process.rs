//! The process of a shadow, as a storage engine. Calls are queued and never block the caller.

use super::wire::{self, Call, Request, Response, Setup};
use async_trait::async_trait;
use bytes::Bytes;
use chronik_core::causes::with_causes;
use chronik_core::ids::{LogId, Offset};
use chronik_core::payload::Payload;
use chronik_core::pending::{Done, Started};
use chronik_core::time::Timestamp;
use chronik_core::wal::{
    Appended, Capabilities, Cause, Chunk, EngineError, LogState, OpenOptions, ReadRange, Refused, Rejected, Run,
    Survives, Usage, Wal, WalEngine, WalError,
};
use chronik_host::engines::pairing::in_words;
use chronik_host::runtime::lock;
use std::collections::BTreeMap;
use std::io::{self, BufReader};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// The bytes of appends that may wait for the process: half a second at 128 MB/s. A shadow that is further behind ends.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// What a waiting call counts in addition to its records.
const CALL_BYTES: usize = 512;

type Answer = Result<([i64; 2], Bytes), WalError>;

struct Waiting {
    bytes: usize,
    state: Option<Arc<Mutex<LogState>>>,
    then: Box<dyn FnOnce(Answer) + Send>,
}

struct Calls {
    /// The queue to the process, or why it has ended.
    queue: Result<mpsc::Sender<(Request, Payload)>, WalError>,
    waiting: BTreeMap<u64, Waiting>,
    bytes: usize,
    next: u64,
}

/// What the engine, its logs and its threads share.
struct Connection {
    calls: Mutex<Calls>,
    socket: UnixStream,
    child: Mutex<Child>,
}

impl Connection {
    fn send(&self, id: LogId, call: Call, bytes: Payload, waiting: Waiting) {
        let calls = &mut *lock(&self.calls);
        let queue = match &calls.queue {
            Ok(queue) => queue,
            Err(why) => return (waiting.then)(Err(why.clone())),
        };
        calls.next += 1;
        // If the writing thread has ended, the reading one answers the call.
        let _ = queue.send((Request { number: calls.next, partition: id.partition, topic: id.topic.0, call }, bytes));
        calls.bytes += waiting.bytes;
        calls.waiting.insert(calls.next, waiting);
    }

    async fn ask(&self, id: LogId, call: Call, state: Option<Arc<Mutex<LogState>>>) -> Result<i64, WalError> {
        let (sender, answer) = oneshot::channel();
        let then = Box::new(move |answer: Answer| drop(sender.send(answer)));
        self.send(id, call, Payload::new(), Waiting { bytes: CALL_BYTES, state, then });
        Ok(answer.await.map_err(|_| WalError::Closed)??.0[0])
    }

    /// Answers all waiting and later calls with this error, unless there is an earlier one.
    fn end(&self, why: WalError) {
        let calls = &mut *lock(&self.calls);
        let why = calls.queue.as_ref().err().cloned().unwrap_or(why);
        std::mem::take(&mut calls.waiting).into_values().for_each(|waiting| (waiting.then)(Err(why.clone())));
        (calls.queue, calls.bytes) = (Err(why), 0);
    }

    fn kill(&self) {
        // The reading thread holds the lock only after it has killed the process.
        if let Ok(mut child) = self.child.try_lock() {
            let _has_ended = child.kill();
        }
        let _has_ended = self.socket.shutdown(Shutdown::Both);
    }

    /// Passes on the responses until the process ends.
    fn receive(&self) {
        let mut from = BufReader::with_capacity(64 << 10, &self.socket);
        let broken = loop {
            let (Response { number, result, state }, bytes) = match wire::read(&mut from) {
                Ok(response) => response,
                Err(why) => break why,
            };
            let mut calls = lock(&self.calls);
            let Some(waiting) = calls.waiting.remove(&number) else { continue };
            calls.bytes -= waiting.bytes;
            drop(calls);
            waiting.state.zip(state).into_iter().for_each(|(known, state)| *lock(&known) = state.into());
            (waiting.then)(result.map(|numbers| (numbers, bytes)).map_err(WalError::from));
        };
        self.kill();
        let status = lock(&self.child).wait().map_or_else(|why| why.to_string(), |status| status.to_string());
        self.end(WalError::Io(Cause::new(match broken.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                format!("its process has ended ({status})")
            }
            _ => format!("its process has sent an invalid message: {broken}"),
        })));
    }
}

/// A running engine. Dropping it kills the process.
pub struct Process {
    connection: Arc<Connection>,
    survives: Survives,
    /// The sender is dropped when the process has ended.
    runs: watch::Receiver<()>,
}

impl Process {
    pub async fn start(program: &Path, setup: Setup) -> Result<Arc<Self>, String> {
        let mut process = Self::spawn(program).map_err(|why| format!("its process cannot be started: {why}"))?;
        let started = process.connection.ask(LogId::default(), Call::Start(setup), None).await;
        if started.map_err(|why| format!("its engine has not started: {}", in_words(&why)))? != 0 {
            process.survives = Survives::Process;
        }
        Ok(Arc::new(process))
    }

    fn spawn(program: &Path) -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        let to = socket.try_clone()?;
        let mut command = Command::new(program);
        // In a group of its own, it does not get the signals of the broker's terminal.
        command.arg0("chronik").args(["plugin", "shadow-process"]).process_group(0);
        let child = command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).spawn()?;
        let (sender, queue) = mpsc::channel();
        let calls = Mutex::new(Calls { queue: Ok(sender), waiting: BTreeMap::new(), bytes: 0, next: 0 });
        let connection = Arc::new(Connection { calls, socket, child: Mutex::new(child) });
        let (alive, runs) = watch::channel(());
        let process = Self { connection: connection.clone(), survives: Survives::Nothing, runs };
        std::thread::Builder::new().name("shadow-receive".into()).spawn(move || {
            connection.receive();
            drop(alive);
        })?;
        std::thread::Builder::new().name("shadow-send".into()).spawn(move || {
            crate::platform::lower_thread_priority(super::child::NICENESS);
            wire::write_all(to, &queue, |mut to, (request, bytes)| wire::write(&mut to, &request, &bytes))
        })?;
        Ok(process)
    }

    pub fn kill(&self) {
        self.connection.end(WalError::Closed);
        self.connection.kill();
    }

    /// Ends the process, after its engine has had this time to close. Returns why it did not close.
    pub async fn stop(&self, close_within: Option<Duration>) -> Result<(), String> {
        let runs = lock(&self.connection.calls).queue.is_ok();
        let closed = match close_within.filter(|_| runs) {
            Some(limit) => match tokio::time::timeout(limit, self.close()).await {
                Ok(closed) => closed.map_err(|why| format!("its engine has not closed: {}", with_causes(&why))),
                Err(_) => Err(format!("its engine has not closed within {} s", limit.as_secs())),
            },
            None => Ok(()),
        };
        self.kill();
        let _has_ended = self.runs.clone().changed().await;
        closed
    }

    async fn ask(&self, id: LogId, call: Call, state: Option<Arc<Mutex<LogState>>>) -> Result<(), EngineError> {
        let failed = |why| EngineError::Io {
            doing: "a call of its engine has failed".into(),
            source: Cause::new(in_words(&why)),
        };
        self.connection.ask(id, call, state).await.map(drop).map_err(failed)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

#[async_trait]
impl WalEngine for Process {
    fn capabilities(&self) -> Capabilities {
        Capabilities { survives: self.survives, segments: false, run_bytes_max: usize::MAX }
    }

    /// Creates the log if it is missing.
    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        let log = RemoteLog { connection: self.connection.clone(), id, state: Arc::default() };
        self.ask(id, Call::Open { segment_bytes: options.segment_bytes }, Some(log.state.clone())).await?;
        Ok(Arc::new(log))
    }

    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        Err(EngineError::Io { doing: "listing logs".into(), source: Cause::new(NOT_ASKED) })
    }

    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        self.ask(id, Call::Delete, None).await
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }

    async fn close(&self) -> Result<(), EngineError> {
        self.ask(LogId::default(), Call::CloseEngine, None).await
    }
}

/// The error of calls that only a serving log gets.
const NOT_ASKED: &str = "a shadow does not answer this call";

/// A log in the process. Its state is that of the last response.
struct RemoteLog {
    connection: Arc<Connection>,
    id: LogId,
    state: Arc<Mutex<LogState>>,
}

impl RemoteLog {
    fn call<T: Send + 'static>(
        &self,
        (call, bytes): (Call, Payload),
        done: Done<Result<T, WalError>>,
        decode: fn([i64; 2], Bytes) -> T,
    ) -> Started<Result<T, WalError>> {
        let then = Box::new(move |answer: Answer| done.complete(answer.map(|(numbers, bytes)| decode(numbers, bytes))));
        let waiting = Waiting { bytes: CALL_BYTES + bytes.len(), state: Some(self.state.clone()), then };
        self.connection.send(self.id, call, bytes, waiting);
        Started::Later
    }
}

fn not_asked<T>() -> Started<Result<T, WalError>> {
    Started::Now(Err(WalError::Io(Cause::new(NOT_ASKED))))
}

impl Wal for RemoteLog {
    fn state(&self) -> LogState {
        *lock(&self.state)
    }

    fn append(
        &self,
        run: Run,
        done: Done<Result<Appended, WalError>>,
    ) -> Result<Started<Result<Appended, WalError>>, Box<Rejected>> {
        if lock(&self.connection.calls).bytes > QUEUE_BYTES_MAX {
            return Err(Box::new(Rejected { why: Refused::Busy, run }));
        }
        let (base, next_offset, epoch, max_timestamp) =
            (run.base.0, run.next_offset.0, run.epoch.0, run.max_timestamp.0);
        let call = Call::Append { base, next_offset, epoch, max_timestamp };
        Ok(self.call((call, run.bytes), done, |[end, _], _| Appended { written_end: Offset(end) }))
    }

    fn sync(&self, upto: Offset, done: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>> {
        self.call((Call::Sync(upto.0), Payload::new()), done, |[end, _], _| Offset(end))
    }

    fn read(&self, range: ReadRange, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>> {
        let ReadRange { from, upto, max_bytes, min_one } = range;
        let decode = |[base, next]: [i64; 2], bytes: Bytes| Chunk {
            base: Offset(base),
            next_offset: Offset(next),
            bytes: bytes.into(),
        };
        self.call((Call::Read { from: from.0, upto: upto.0, max_bytes, min_one }, Payload::new()), done, decode)
    }

    fn truncate_suffix(&self, from: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.call((Call::TruncateSuffix(from.0), Payload::new()), done, |_, _| ())
    }

    fn truncate_prefix(&self, upto: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.call((Call::TruncatePrefix(upto.0), Payload::new()), done, |_, _| ())
    }

    fn reset(&self, start: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.call((Call::Reset(start.0), Payload::new()), done, |_, _| ())
    }

    fn meta_put(
        &self,
        entries: Vec<(String, Option<Bytes>)>,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        let keys = entries.iter().map(|(key, value)| (key.clone(), value.as_ref().map(Bytes::len))).collect();
        let values = entries.into_iter().filter_map(|(_, value)| value).collect();
        self.call((Call::MetaPut(keys), values), done, |_, _| ())
    }

    fn offset_for_timestamp(
        &self,
        _: Timestamp,
        _: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        not_asked()
    }

    fn meta_get(&self, _: &str, _: Done<Result<Option<Bytes>, WalError>>) -> Started<Result<Option<Bytes>, WalError>> {
        not_asked()
    }

    fn close(&self, _: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        not_asked()
    }
}
