//! A log in the process of an engine.
//!
//! An append is accepted or refused here, without asking the process. If the engine refuses it later, the log fails.

use crate::connection::{Answer, Connection, Then};
use crate::failure::{Code, Failure};
use crate::lock;
use crate::mirror::{Change, Mirror};
use crate::wire::{Kind, Message, RECORD_BYTES_MAX};
use bytes::Bytes;
use chronik_base::ids::{LogId, Offset};
use chronik_base::pending::{Done, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::{
    Appended, Capabilities, Chunk, LogState, ReadRange, Refused, Rejected, Replacement, Run, SegmentInfo, Segmented,
    Wal, WalError,
};
use chronik_plugin_host::Verify;
use std::ops::Range;
use std::sync::{Arc, Mutex, mpsc};

pub(crate) struct RemoteLog {
    connection: Arc<Connection>,
    id: LogId,
    /// The log's number in the messages.
    pub number: u64,
    /// Held while a call is queued, so that the mirror and the process see the same order.
    mirror: Arc<Mutex<Mirror>>,
    capabilities: Capabilities,
    verify: Option<Verify>,
}

/// Records the first failure that lasts until the log is opened again.
fn record_failure(mirror: &Mutex<Mirror>, why: Failure) -> WalError {
    if matches!(why.code, Code::Failed | Code::NoSpace) {
        lock(mirror).failed.get_or_insert_with(|| why.clone());
    }
    why.into()
}

impl RemoteLog {
    pub fn new(connection: &Arc<Connection>, id: LogId, capabilities: Capabilities, verify: Option<Verify>) -> Self {
        let mirror = Arc::<Mutex<Mirror>>::default();
        Self {
            connection: connection.clone(),
            id,
            number: connection.add_log(mirror.clone()),
            mirror,
            capabilities,
            verify,
        }
    }

    pub fn is_usable(&self) -> bool {
        let mirror = lock(&self.mirror);
        !mirror.is_closed && mirror.failed.is_none()
    }

    /// Sends a request, unless the log cannot take it.
    fn send(&self, request: Message, change: Option<Change>, then: Then) -> Result<(), Failure> {
        let mut mirror = lock(&self.mirror);
        match &mirror.failed {
            _ if mirror.is_closed => return Err(Failure::closed()),
            Some(why) if request.kind != Kind::Close => return Err(why.clone()),
            _ => mirror.is_closed = request.kind == Kind::Close,
        }
        let number = self.connection.queue(Message { log: self.number, ..request }, then)?;
        change.into_iter().for_each(|change| mirror.sent(number, change));
        drop(mirror);
        self.connection.flush();
        Ok(())
    }

    fn call<T: 'static>(
        &self,
        (request, change): (Message, Option<Change>),
        done: Done<Result<T, WalError>>,
        decode: impl FnOnce(Message) -> Result<T, WalError> + Send + 'static,
    ) -> Started<Result<T, WalError>> {
        let mirror = self.mirror.clone();
        let then =
            move |answer: Answer| done.complete(answer.map_err(|why| record_failure(&mirror, why)).and_then(decode));
        match self.send(request, change, Box::new(then)) {
            Ok(()) => Started::Later,
            Err(why) => Started::Now(Err(why.into())),
        }
    }

    /// A call without a result.
    fn order(
        &self,
        request: Message,
        change: Option<Change>,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        self.call((request, change), done, |_| Ok(()))
    }

    fn refusal(&self, mirror: &Mirror, run: &Run) -> Option<Refused> {
        let (state, max) = (mirror.state(), self.capabilities.run_bytes_max);
        if mirror.is_closed {
            Some(Refused::Closed)
        } else if mirror.failed.is_some() {
            (!self.connection.setup.is_shadow).then_some(Refused::Failed)
        } else if run.base < state.end || run.next_offset <= run.base {
            Some(Refused::OutOfOrder { expected: state.end })
        } else if run.epoch < state.last_epoch {
            Some(Refused::Fenced { current: state.last_epoch })
        } else if run.bytes.len() > max {
            Some(Refused::TooLarge { max })
        } else {
            self.connection.refusal()
        }
    }
}

impl Wal for RemoteLog {
    fn state(&self) -> LogState {
        lock(&self.mirror).state()
    }

    fn append(
        &self,
        run: Run,
        done: Done<Result<Appended, WalError>>,
    ) -> Result<Started<Result<Appended, WalError>>, Box<Rejected>> {
        let mut mirror = lock(&self.mirror);
        if let Some(why) = self.refusal(&mirror, &run) {
            return Err(Box::new(Rejected { why, run }));
        }
        let (next_offset, epoch, max_timestamp) = (run.next_offset, run.epoch, run.max_timestamp);
        let change = Change::Append { next_offset, epoch, max_timestamp, bytes: run.bytes.len() as u64 };
        let of_log = self.mirror.clone();
        let then = move |answer: Answer| {
            let appended = answer.map(|answer| Appended { written_end: Offset(answer.words[0]) });
            done.complete(appended.map_err(|why| record_failure(&of_log, why)));
        };
        let request = Message { log: self.number, ..Message::of_run(Kind::Append, run) };
        match mirror.failed.clone().map_or_else(|| self.connection.queue(request, Box::new(then)), Err) {
            Ok(number) => mirror.sent(number, change),
            Err(why) => return Ok(Started::Now(Err(why.into()))),
        }
        Ok(Started::Later)
    }

    fn write_queued(&self) {
        self.connection.flush();
    }

    fn sync(&self, upto: Offset, done: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>> {
        self.call((Message::new(Kind::Sync, &[upto.0]), None), done, |answer| Ok(Offset(answer.words[0])))
    }

    /// The records are verified here, since a plug-in can damage all memory of its own process.
    fn read(&self, range: ReadRange, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>> {
        let ReadRange { from, upto, max_bytes, min_one } = range;
        let request =
            Message::new(Kind::Read, &[from.0, upto.0, max_bytes.min(RECORD_BYTES_MAX) as i64, min_one.into()]);
        let (id, mirror, verify) = (self.id, self.mirror.clone(), self.verify.clone());
        self.call((request, None), done, move |Message { words: [base, next, ..], bytes, .. }| {
            let chunk = Chunk { base: Offset(base), next_offset: Offset(next), bytes };
            let Some(why) = verify.and_then(|verify| verify(from, &chunk).err()) else { return Ok(chunk) };
            let why = format!("the storage plug-in returned wrong records for a read from offset {from}: {why}");
            tracing::error!(target: "chronik_api::isolation::log", log = %id, "{why}; the log is out of service");
            record_failure(&mirror, Failure::failed(why));
            Err(WalError::Corrupt { offset: chunk.base })
        })
    }

    fn truncate_suffix(&self, from: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.order(Message::new(Kind::TruncateSuffix, &[from.0]), Some(Change::TruncateSuffix(from)), done)
    }

    fn truncate_prefix(&self, upto: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.order(Message::new(Kind::TruncatePrefix, &[upto.0]), None, done)
    }

    fn reset(&self, start: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.order(Message::new(Kind::Reset, &[start.0]), Some(Change::Reset(start)), done)
    }

    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        let found = |Message { words: [is_found, offset, ..], .. }| Ok((is_found != 0).then_some(Offset(offset)));
        self.call((Message::new(Kind::FindTime, &[time.0]), None), done, found)
    }

    fn meta_put(
        &self,
        entries: Vec<(String, Option<Bytes>)>,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        self.order(Message::of_values(entries), None, done)
    }

    fn meta_get(
        &self,
        key: &str,
        done: Done<Result<Option<Bytes>, WalError>>,
    ) -> Started<Result<Option<Bytes>, WalError>> {
        let request = Message::new(Kind::GetValue, &[]).with(Bytes::copy_from_slice(key.as_bytes()));
        self.call((request, None), done, |answer| Ok((answer.words[0] != 0).then(|| answer.bytes.to_bytes())))
    }

    fn is_superseded(&self) -> bool {
        self.connection.is_superseded()
    }

    fn segmented(&self) -> Option<&dyn Segmented> {
        self.capabilities.segments.then_some(self)
    }

    fn close(&self, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.order(Message::new(Kind::Close, &[]), None, done)
    }
}

impl Segmented for RemoteLog {
    fn segments(&self) -> Vec<SegmentInfo> {
        lock(&self.mirror).segments()
    }

    fn roll(&self) {
        self.order(Message::new(Kind::Roll, &[]), Some(Change::Roll), Done::ignored());
    }

    fn set_segment_bytes(&self, segment_bytes: u64) {
        self.order(Message::new(Kind::SetSegmentBytes, &[segment_bytes as i64]), None, Done::ignored());
    }

    fn replace(&self, range: Range<Offset>) -> Result<Box<dyn Replacement>, WalError> {
        let request = Message::new(Kind::BeginReplacement, &[range.start.0, range.end.0]);
        let number = wait(|then| self.send(request, None, then))?.number;
        Ok(Box::new(RemoteReplacement { connection: self.connection.clone(), number }))
    }
}

/// Sends a request, and blocks until it is answered.
fn wait(send: impl FnOnce(Then) -> Result<(), Failure>) -> Result<Message, WalError> {
    let (sender, answer) = mpsc::channel();
    send(Box::new(move |answer| drop(sender.send(answer))))?;
    Ok(answer.recv().map_err(|_| WalError::Closed)??)
}

/// A replacement in the process. Its messages carry the number of the request that began it, in place of that of a log.
struct RemoteReplacement {
    connection: Arc<Connection>,
    number: u64,
}

impl RemoteReplacement {
    fn send(&self, request: Message, then: Then) -> Result<(), Failure> {
        self.connection.queue(Message { log: self.number, ..request }, then).map(|_| self.connection.flush())
    }
}

impl Replacement for RemoteReplacement {
    fn append(&mut self, run: Run) -> Result<(), WalError> {
        wait(|then| self.send(Message::of_run(Kind::AppendToReplacement, run), then)).map(drop)
    }

    fn commit(self: Box<Self>) -> Result<(), WalError> {
        wait(|then| self.send(Message::new(Kind::CommitReplacement, &[]), then)).map(drop)
    }
}

impl Drop for RemoteReplacement {
    fn drop(&mut self) {
        let _has_ended = self.send(Message::new(Kind::DropReplacement, &[]), Box::new(drop));
    }
}
