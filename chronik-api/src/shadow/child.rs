//! The process of a shadow: it makes the broker's calls on its engine. Its standard input is a socket to the broker.

use super::wire::{self, Call, Failure, Request, Response, Setup};
use crate::assemble::engines;
use crate::config::{ByteSize, Config};
use bytes::Bytes;
use chronik_core::causes::with_causes;
use chronik_core::ids::{LeaderEpoch, LogId, Offset, TopicId};
use chronik_core::payload::Payload;
use chronik_core::pending::{Done, Inbox, Started};
use chronik_core::time::Timestamp;
use chronik_core::wal::{
    Appended, Chunk, OpenMode, OpenOptions, ReadRange, Refused, Run, Survives, Wal, WalEngine, WalError,
};
use std::collections::BTreeMap;
use std::io::{self, BufReader};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// The shadow leaves the processors to the broker, but still gets a share of them.
pub(super) const NICENESS: i32 = 10;
/// The pause after the engine was too busy for an append. The broker limits the whole wait.
const BUSY_PAUSE: Duration = Duration::from_millis(1);
/// How often the process checks that the broker still runs.
const ORPHAN_CHECK: Duration = Duration::from_secs(1);

type Answer = Result<([i64; 2], Payload), Failure>;
/// As long as the broker's queue at most, since each element answers one of its calls.
type Responses = mpsc::Sender<(u64, Option<Arc<dyn Wal>>, Answer)>;

/// Sends the result of a call on a log.
struct Reply<T> {
    responses: Responses,
    log: Arc<dyn Wal>,
    encode: fn(T) -> ([i64; 2], Payload),
}

impl<T> Inbox<Result<T, WalError>> for Reply<T> {
    fn deliver(&self, number: u64, outcome: Result<T, WalError>) {
        let _broker_has_left =
            self.responses.send((number, Some(self.log.clone()), outcome.map(self.encode).map_err(Failure::from)));
    }
}

fn nothing(_: ()) -> ([i64; 2], Payload) {
    Default::default()
}

struct Server {
    runtime: tokio::runtime::Runtime,
    responses: Responses,
    engine: Option<Arc<dyn WalEngine>>,
    logs: BTreeMap<LogId, Arc<dyn Wal>>,
}

/// Serves the broker until it closes the socket.
pub fn run() -> io::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let _may_be_refused = rustix::process::nice(NICENESS);
    let broker = rustix::process::getppid();
    // An engine that hangs would keep the process from reading the end of the socket.
    std::thread::Builder::new().spawn(move || {
        while rustix::process::getppid() == broker {
            std::thread::sleep(ORPHAN_CHECK);
        }
        std::process::exit(1);
    })?;
    let (responses, queue): (Responses, _) = mpsc::channel();
    let to = socket.try_clone()?;
    std::thread::Builder::new().spawn(move || {
        wire::write_all(to, &queue, |mut to, (number, log, answer)| {
            let (result, bytes) = match answer {
                Ok((numbers, bytes)) => (Ok(numbers), bytes),
                Err(why) => (Err(why), Payload::new()),
            };
            wire::write(&mut to, &Response { number, result, state: log.map(|log| log.state().into()) }, &bytes)
        })
    })?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut server = Server { runtime, responses, engine: None, logs: BTreeMap::new() };
    let mut from = BufReader::with_capacity(64 << 10, socket);
    loop {
        let (Request { number, partition, topic, call }, bytes) = wire::read(&mut from)?;
        let id = LogId { topic: TopicId(topic), partition };
        let answer = match server.call(number, id, call, bytes) {
            Ok(None) => continue,
            Ok(Some(value)) => Ok(([value, 0], Payload::new())),
            Err(why) => Err(Failure::Other(why)),
        };
        let _broker_has_left = server.responses.send((number, server.logs.get(&id).cloned(), answer));
    }
}

async fn start(setup: Setup) -> Result<Arc<dyn WalEngine>, String> {
    let mut config = Config::default();
    config.node.data_dir = setup.directory;
    config.storage.memory.bytes = ByteSize(setup.memory_bytes);
    let plugin = setup.plugin.map(wire::PluginSetup::options);
    engines::start_one(&config, &setup.engine, plugin).await.map_err(|why| with_causes(&why))
}

impl Server {
    /// Returns the result, or `None` if the log sends it.
    fn call(&mut self, number: u64, id: LogId, call: Call, mut bytes: Bytes) -> Result<Option<i64>, String> {
        let engine = || self.engine.clone().ok_or("the engine has not started");
        let words = |why| with_causes(&why);
        match call {
            Call::Start(setup) => {
                let engine = self.engine.insert(self.runtime.block_on(start(setup))?);
                return Ok(Some(i64::from(engine.capabilities().survives > Survives::Nothing)));
            }
            Call::CloseEngine => self.runtime.block_on(engine()?.close()).map_err(words)?,
            Call::Open { segment_bytes } => {
                let options = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes };
                let log = self.runtime.block_on(engine()?.open(id, options)).map_err(words)?;
                self.logs.insert(id, log);
            }
            Call::Delete => {
                self.runtime.block_on(engine()?.delete(id)).map_err(words)?;
                self.logs.remove(&id);
            }
            Call::Append { base, next_offset, epoch, max_timestamp } => {
                let (epoch, max_timestamp) = (LeaderEpoch(epoch), Timestamp(max_timestamp));
                let (base, next_offset, bytes) = (Offset(base), Offset(next_offset), bytes.into());
                return self.append(number, id, Run { base, next_offset, epoch, max_timestamp, bytes });
            }
            Call::Sync(upto) => {
                let encode = |end: Offset| ([end.0, 0], Payload::new());
                return self.on_log(number, id, encode, |log, done| log.sync(Offset(upto), done));
            }
            Call::Read { from, upto, max_bytes, min_one } => {
                let range = ReadRange { from: Offset(from), upto: Offset(upto), max_bytes, min_one };
                let encode = |chunk: Chunk| ([chunk.base.0, chunk.next_offset.0], chunk.bytes);
                return self.on_log(number, id, encode, |log, done| log.read(range, done));
            }
            Call::TruncateSuffix(from) => {
                return self.on_log(number, id, nothing, |log, done| log.truncate_suffix(Offset(from), done));
            }
            Call::TruncatePrefix(upto) => {
                return self.on_log(number, id, nothing, |log, done| log.truncate_prefix(Offset(upto), done));
            }
            Call::Reset(start) => return self.on_log(number, id, nothing, |log, done| log.reset(Offset(start), done)),
            Call::MetaPut(keys) => {
                let value = |(key, length): (String, Option<usize>)| (key, length.map(|length| bytes.split_to(length)));
                let entries = keys.into_iter().map(value).collect();
                return self.on_log(number, id, nothing, |log, done| log.meta_put(entries, done));
            }
        }
        Ok(Some(0))
    }

    fn on_log<T: 'static>(
        &self,
        number: u64,
        id: LogId,
        encode: fn(T) -> ([i64; 2], Payload),
        call: impl FnOnce(&dyn Wal, Done<Result<T, WalError>>) -> Started<Result<T, WalError>>,
    ) -> Result<Option<i64>, String> {
        let log = self.logs.get(&id).ok_or("the log is not open")?;
        let reply = Arc::new(Reply { responses: self.responses.clone(), log: log.clone(), encode });
        if let Started::Now(outcome) = call(&**log, Done::new(reply.clone(), number)) {
            reply.deliver(number, outcome);
        }
        log.write_queued();
        Ok(None)
    }

    fn append(&self, number: u64, id: LogId, run: Run) -> Result<Option<i64>, String> {
        loop {
            let mut refused = None;
            let encode = |appended: Appended| ([appended.written_end.0, 0], Payload::new());
            self.on_log(number, id, encode, |log, done| {
                log.append(run.clone(), done).unwrap_or_else(|rejected| {
                    refused = Some(rejected.why);
                    Started::Later
                })
            })?;
            match refused {
                None => return Ok(None),
                Some(Refused::Busy) => std::thread::sleep(BUSY_PAUSE),
                Some(why) => return Err(format!("it has refused an append: {why}")),
            }
        }
    }
}
