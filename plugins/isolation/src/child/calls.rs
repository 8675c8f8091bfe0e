//! Makes the broker's calls on the engine, in the order of the requests.
//!
//! Calls on logs are made on the thread that reads the requests, which also writes the appends that have arrived together.
//! Calls on whole logs and those of replacements may block, so other threads make them.

use super::reports::{Reports, Served};
use crate::connection::Answer;
use crate::failure::{Code, Failure};
use crate::lock;
use crate::wire::{Incoming, Kind, Message, id_of};
use bytes::Bytes;
use chronik_base::ids::Offset;
use chronik_base::pending::{Done, Inbox, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::{
    Appended, Chunk, EngineError, OpenMode, OpenOptions, ReadRange, Refused, Replacement, Wal, WalEngine, WalError,
};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;

/// The longest pause after the engine was too busy for an append. The broker limits the whole wait.
const BUSY_PAUSE: Duration = Duration::from_millis(1);

/// Passes the result of a call on a log to the reports.
struct Reply<T> {
    reports: &'static Reports,
    log: Arc<Served>,
    encode: fn(T) -> Message,
}

impl<T> Inbox<Result<T, WalError>> for Reply<T> {
    fn deliver(&self, number: u64, outcome: Result<T, WalError>) {
        self.reports.answer(number, Some(&self.log), outcome.map(self.encode).map_err(Failure::from));
    }
}

fn nothing(_: ()) -> Message {
    Message::done(&[])
}

/// A replacement with its log.
type Replacing = (Arc<Served>, Box<dyn Replacement>);

/// What all threads share.
struct Shared {
    engine: Arc<dyn WalEngine>,
    reports: &'static Reports,
    logs: Mutex<BTreeMap<u64, Arc<Served>>>,
    /// Each is taken out during its call. The broker makes one call at a time on it.
    replacements: Mutex<BTreeMap<u64, Replacing>>,
}

pub(super) struct Server {
    shared: Arc<Shared>,
    runtime: Handle,
    /// The logs with appends since the last write.
    to_write: BTreeMap<u64, Arc<Served>>,
}

impl Server {
    pub fn new(engine: Arc<dyn WalEngine>, reports: &'static Reports, runtime: Handle) -> Self {
        let shared = Arc::new(Shared { engine, reports, logs: Mutex::default(), replacements: Mutex::default() });
        Self { shared, runtime, to_write: BTreeMap::new() }
    }

    /// Returns when the broker has left.
    pub fn run(&mut self, from: &mut Incoming) -> io::Result<()> {
        loop {
            while let Some(request) = from.take()? {
                self.handle(request);
            }
            self.write();
            from.fill()?;
        }
    }

    fn write(&mut self) {
        while let Some((_, served)) = self.to_write.pop_first() {
            served.log.write_queued();
        }
        self.shared.reports.send(false);
    }

    fn handle(&mut self, request: Message) {
        let (number, reports) = (request.number, self.shared.reports);
        match request.kind {
            Kind::CloseEngine | Kind::List | Kind::Open | Kind::Delete | Kind::SetAside => {
                let shared = self.shared.clone();
                self.runtime.spawn(async move {
                    let answer = shared.on_engine(&request).await.map_err(Failure::from);
                    let opened = lock(&shared.logs).get(&request.log).cloned();
                    reports.answer(number, opened.as_ref(), answer);
                });
            }
            Kind::BeginReplacement | Kind::AppendToReplacement | Kind::CommitReplacement => {
                let shared = self.shared.clone();
                self.runtime.spawn_blocking(move || match shared.on_replacement(request) {
                    Ok(changed) => reports.answer(number, changed.as_ref(), Ok(nothing(()))),
                    Err(why) => reports.answer(number, None, Err(why.into())),
                });
            }
            Kind::DropReplacement => {
                let abandoned = lock(&self.shared.replacements).remove(&request.log);
                drop(abandoned);
                reports.answer(number, None, Ok(nothing(())));
            }
            _ => {
                let served = lock(&self.shared.logs).get(&request.log).cloned();
                let Some(served) = served else { return reports.answer(number, None, Err(Failure::closed())) };
                if let Some(answer) = self.on_log(&served, request) {
                    reports.answer(number, Some(&served), answer);
                }
            }
        }
    }

    /// Returns the answer, unless the log gives it later.
    fn on_log(&mut self, served: &Arc<Served>, request: Message) -> Option<Answer> {
        let (number, log, [first, second, third, fourth, ..]) = (request.number, &*served.log, request.words);
        if request.kind == Kind::Close {
            lock(&self.shared.logs).remove(&served.number);
            return self.call(served, number, nothing, |done| log.close(done));
        }
        let mut progress = lock(&served.progress);
        if let Some(why) = progress.refused.clone() {
            return Some(Err(why));
        }
        if request.kind == Kind::Append {
            drop(progress);
            return self.append(served, request);
        }
        progress.changed_by = number;
        match request.kind {
            Kind::Sync => {
                self.call(served, number, |end: Offset| Message::done(&[end.0]), |done| log.sync(Offset(first), done))
            }
            Kind::Read => {
                let (from, upto) = (Offset(first), Offset(second));
                let range = ReadRange { from, upto, max_bytes: third as usize, min_one: fourth != 0 };
                let encode = |chunk: Chunk| Message::done(&[chunk.base.0, chunk.next_offset.0]).with(chunk.bytes);
                self.call(served, number, encode, |done| log.read(range, done))
            }
            Kind::FindTime => {
                let encode =
                    |found: Option<Offset>| Message::done(&[found.is_some().into(), found.map_or(0, |it| it.0)]);
                self.call(served, number, encode, |done| log.offset_for_timestamp(Timestamp(first), done))
            }
            Kind::PutValues => self.call(served, number, nothing, |done| log.meta_put(request.values(), done)),
            Kind::GetValue => {
                let encode =
                    |value: Option<Bytes>| Message::done(&[value.is_some().into()]).with(value.unwrap_or_default());
                self.call(served, number, encode, |done| log.meta_get(&request.text(), done))
            }
            kind => {
                progress.has_other_segments = true;
                self.change(served, number, kind, first)
            }
        }
    }

    /// The calls other than appends that change the segments.
    fn change(&self, served: &Arc<Served>, number: u64, kind: Kind, argument: i64) -> Option<Answer> {
        let (log, offset): (&dyn Wal, _) = (&*served.log, Offset(argument));
        match kind {
            Kind::TruncateSuffix => {
                return self.call(served, number, nothing, |done| log.truncate_suffix(offset, done));
            }
            Kind::TruncatePrefix => {
                return self.call(served, number, nothing, |done| log.truncate_prefix(offset, done));
            }
            Kind::Reset => return self.call(served, number, nothing, |done| log.reset(offset, done)),
            Kind::Roll => log.segmented().into_iter().for_each(|log| log.roll()),
            Kind::SetSegmentBytes => log.segmented().into_iter().for_each(|log| log.set_segment_bytes(argument as u64)),
            _ => return Some(Err(Failure::failed(format!("{kind:?} is no call on a log")))),
        }
        Some(Ok(nothing(())))
    }

    fn call<T: 'static>(
        &self,
        served: &Arc<Served>,
        number: u64,
        encode: fn(T) -> Message,
        call: impl FnOnce(Done<Result<T, WalError>>) -> Started<Result<T, WalError>>,
    ) -> Option<Answer> {
        let reply = Arc::new(Reply { reports: self.shared.reports, log: served.clone(), encode });
        match call(Done::new(reply, number)) {
            Started::Now(outcome) => Some(outcome.map(encode).map_err(Failure::from)),
            Started::Later => None,
        }
    }

    /// The broker has accepted the run already, so this waits while the engine is busy.
    fn append(&mut self, served: &Arc<Served>, request: Message) -> Option<Answer> {
        let (number, mut run) = (request.number, request.into_run());
        loop {
            let (mut progress, mut rejected) = (lock(&served.progress), None);
            let answer = self.call(
                served,
                number,
                |it: Appended| Message::done(&[it.written_end.0]),
                |done| {
                    served.log.append(run, done).unwrap_or_else(|why| {
                        rejected = Some(why);
                        Started::Later
                    })
                },
            );
            let Some(rejected) = rejected else {
                progress.changed_by = number;
                self.to_write.entry(served.number).or_insert_with(|| served.clone());
                return answer;
            };
            if rejected.why != Refused::Busy {
                let code = if rejected.why == Refused::Full { Code::NoSpace } else { Code::Failed };
                let why = Failure::new(code, format!("its engine has refused an append: {}", rejected.why));
                return Some(Err(progress.refused.insert(why).clone()));
            }
            drop(progress);
            run = rejected.run;
            self.write();
            std::thread::park_timeout(BUSY_PAUSE);
        }
    }
}

impl Shared {
    async fn on_engine(&self, request: &Message) -> Result<Message, EngineError> {
        let [high, low, partition, mode, segment_bytes, ..] = request.words;
        let id = id_of([high, low, partition]);
        match request.kind {
            Kind::List => return self.engine.list().await.map(Message::of_logs),
            Kind::Open => {
                let mode = [OpenMode::CreateNew, OpenMode::CreateIfMissing].into_iter().find(|it| *it as i64 == mode);
                let options =
                    OpenOptions { mode: mode.unwrap_or(OpenMode::Existing), segment_bytes: segment_bytes as u64 };
                let log = self.engine.open(id, options).await?;
                lock(&self.logs).insert(request.log, Served::new(request.log, log));
            }
            Kind::Delete => self.engine.delete(id).await?,
            Kind::SetAside => self.engine.set_aside(id).await?,
            _ => self.engine.close().await?,
        }
        Ok(nothing(()))
    }

    /// Returns the log if it has changed.
    fn on_replacement(&self, request: Message) -> Result<Option<Arc<Served>>, WalError> {
        if request.kind == Kind::BeginReplacement {
            let served = lock(&self.logs).get(&request.log).cloned().ok_or(WalError::Closed)?;
            let range = Offset(request.words[0])..Offset(request.words[1]);
            let replacement = served.log.segmented().ok_or(WalError::Closed)?.replace(range)?;
            lock(&self.replacements).insert(request.number, (served, replacement));
            return Ok(None);
        }
        let number = request.log;
        let (served, mut replacement) = lock(&self.replacements).remove(&number).ok_or(WalError::Closed)?;
        if request.kind == Kind::CommitReplacement {
            replacement.commit()?;
            lock(&served.progress).has_other_segments = true;
            return Ok(Some(served));
        }
        let appended = replacement.append(request.into_run());
        lock(&self.replacements).insert(number, (served, replacement));
        appended.map(|()| None)
    }
}
