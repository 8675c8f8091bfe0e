//! Turns references into records on a follower, in the order of their stream.
//!
//! The first reference to an object starts one read for all partitions. A stream has a queue, and a task that empties it, only while
//! it waits for a read. So a read never blocks the task that receives from the link. If a read fails, the follower reports that to
//! the leader and attaches again.

use super::{StoreChannel, TASK, sha256};
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::remote::stream::outbox::NO_MEMORY;
use chronik_core::remote::stream::{self, MESSAGE_BYTES, StreamId, bytes_of, layout, only_watermark};
use chronik_core::replication::{Attached, Message, ObjectId, Permit, Span, Stored};
use chronik_runtime::lock;
use futures_util::FutureExt;
use futures_util::future::Shared;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// The part of a reason that the leader gets. A store may answer with a whole page.
const REASON_CHARS_MAX: usize = 500;

/// The verified bytes of a span, with their memory. `None` if the read has failed.
type Read = Shared<oneshot::Receiver<Option<Arc<(Bytes, Permit)>>>>;

enum Waiting {
    Stored(Box<Stored>, Read),
    Message(Message),
}

struct Queue {
    /// Tells its task that the queue was replaced.
    number: u64,
    waiting: VecDeque<(Waiting, Permit)>,
}

#[derive(Default)]
pub(super) struct Inbox {
    queues: BTreeMap<StreamId, Queue>,
    /// The reads for which further references will arrive, with their number.
    reads: BTreeMap<(NodeId, ObjectId), (Read, u32)>,
    next_number: u64,
}

impl Inbox {
    pub fn session_down(&mut self, peer: NodeId) {
        self.queues.retain(|(_, from), _| *from != peer);
        self.reads.retain(|(from, _), _| *from != peer);
    }

    fn is_current(&self, stream: StreamId, number: u64) -> bool {
        self.queues.get(&stream).is_some_and(|queue| queue.number == number)
    }

    /// The queue ends when its task finds it empty, which is after the delivery of its last message.
    fn pop(&mut self, stream: StreamId, number: u64) -> Option<(Waiting, Permit)> {
        let queue = self.queues.get_mut(&stream).filter(|queue| queue.number == number)?;
        let next = queue.waiting.pop_front();
        if next.is_none() {
            self.queues.remove(&stream);
        }
        next
    }
}

impl StoreChannel {
    /// Returns what the partition may get at once.
    pub(super) fn receive(&self, stream: StreamId, message: Message) -> Option<Message> {
        let me = self.me.upgrade()?;
        let mut inbox = lock(&self.inbox);
        let mut at_once = None;
        let (waiting, bytes) = match message {
            Message::Stored(stored) => {
                self.store_flag(stream.0.topic).store(true, Ordering::Release);
                let read = me.read_for(&mut inbox, stream, &stored);
                (Waiting::Stored(stored, read), 0)
            }
            message if !inbox.queues.contains_key(&stream) => return Some(message),
            Message::Records(records) => {
                if records.batches.is_empty() {
                    at_once = Some(Message::Records(only_watermark(&records)));
                }
                let bytes = bytes_of(&records);
                (Waiting::Message(Message::Records(records)), bytes)
            }
            Message::FilePart(part) => {
                let bytes = part.bytes.len() as u64;
                (Waiting::Message(Message::FilePart(part)), bytes)
            }
            Message::Attached(answer) => {
                // What waits belongs to a stream that the leader has ended.
                inbox.queues.remove(&stream);
                return Some(Message::Attached(answer));
            }
            // The sender no longer leads. These two let its successor begin, so they must not overtake records.
            Message::Progress(progress) => (Waiting::Message(Message::Progress(progress)), 0),
            Message::Attach(attach) => {
                // A queue may be discarded, and the sender repeats its request only after an answer.
                drop(inbox);
                self.offer(stream, Message::Attached(Attached::NotYet { epoch: attach.epoch }), None);
                return None;
            }
            message @ Message::Unread(_) => return Some(message),
        };
        let Some(memory) = self.reading.reserve(bytes + MESSAGE_BYTES) else {
            inbox.queues.remove(&stream);
            drop(inbox);
            self.tell_leader(stream, NO_MEMORY);
            self.pass_on(stream, None);
            return None;
        };
        if let Some(queue) = inbox.queues.get_mut(&stream) {
            queue.waiting.push_back((waiting, memory));
            return at_once;
        }
        inbox.next_number += 1;
        let number = inbox.next_number;
        inbox.queues.insert(stream, Queue { number, waiting: VecDeque::from([(waiting, memory)]) });
        drop(inbox);
        self.runtime.spawn(me.deliver(stream, number));
        at_once
    }

    /// Starts the read of a reference, unless an earlier reference has.
    fn read_for(self: &Arc<Self>, inbox: &mut Inbox, stream: StreamId, stored: &Stored) -> Read {
        let id = (stream.1, stored.object);
        let (read, references) = inbox.reads.remove(&id).unwrap_or_else(|| {
            let key = stream::key(stream.1, stored.object);
            let span = stored.span.clone();
            let memory = self.reading.reserve(span.range.end.saturating_sub(span.range.start));
            let me = self.clone();
            let read = async move {
                let outcome = me.read(stream, &key, span, memory).await;
                outcome.inspect_err(|why| me.tell_leader(stream, why)).ok().map(Arc::new)
            };
            (self.runtime.spawn_with_result(read).shared(), stored.references)
        });
        if references > 1 {
            inbox.reads.insert(id, (read.clone(), references - 1));
        }
        read
    }

    async fn read(
        &self,
        stream: StreamId,
        key: &str,
        span: Span,
        memory: Option<Permit>,
    ) -> Result<(Bytes, Permit), String> {
        let memory = memory.ok_or(NO_MEMORY)?;
        let Span { range, digest } = span;
        let began = self.runtime.monotonic();
        let bytes = self.in_time("read", async { self.objects()?.get(key, Some(range)).await }).await?;
        let slow = lock(&self.read_times).record("read", bytes.len() as u64, self.time_since(began));
        if let Some(why) = slow {
            // These records are still used.
            self.tell_leader(stream, &why);
        }
        let (found, bytes) = self.runtime.blocking(move || (sha256(&bytes), bytes)).await;
        if found != digest {
            return Err(format!("the store has returned other bytes for {key} than were written"));
        }
        Ok((bytes, memory))
    }

    fn tell_leader(&self, (log, leader): StreamId, why: &str) {
        self.link.send(leader, log, Message::Unread(why.chars().take(REASON_CHARS_MAX).collect()));
    }

    /// Empties a queue.
    async fn deliver(self: Arc<Self>, stream: StreamId, number: u64) {
        loop {
            let next = lock(&self.inbox).pop(stream, number);
            let Some((waiting, _memory)) = next else { return };
            let message = match waiting {
                Waiting::Message(message) => Some(message),
                Waiting::Stored(stored, read) => {
                    let span = read.await.ok().flatten();
                    span.and_then(|span| layout::unpack(&stored, &span.0)).map(Message::Records)
                }
            };
            // If the stream ends just after this, the follower still takes only records that continue its log in this epoch.
            if lock(&self.inbox).is_current(stream, number) {
                // After a panic, the queue must still end.
                let _is_reported = self.runtime.tasks().named(TASK).call(|| self.pass_on(stream, message));
            }
        }
    }

    /// Gives the partition a message, or with `None` tells it that records are missing.
    fn pass_on(&self, (log, from): StreamId, message: Option<Message>) {
        let partition = self.remote().and_then(|remote| remote.partitions.get(log.topic, log.partition));
        let Some(partition) = partition else { return };
        match message {
            Some(message) => partition.received(from, message),
            None => partition.missed_records(from),
        }
    }
}
