//! The queue of frames to be sent on a lane, and the task that sends them.
//!
//! Senders only add frames to the queue and do not wait. **The queue is limited**: a frame that exceeds the limit on
//! frames or bytes is refused, and the caller decides how to continue.
//!
//! **Only the latest update is sent.** A stream's update replaces a waiting update of the same kind, so frequent
//! updates do not fill the queue. The new update takes the position of the old one, otherwise frequent updates on a
//! busy lane would be delayed for ever. If the stream has queued another frame since, the update goes to the end, so
//! that it overtakes nothing *within* its stream.
//!
//! **Waiting records are combined.** Successive records of a stream that wait in the queue become one frame. The busier
//! the lane, the fewer frames, and no record is delayed to wait for others.
//!
//! **Catching up yields.** One call of the transport gets only a small part of the records for followers that are not in sync.
//! Frames of other streams overtake the rest.
//!
//! **A deferred update waits for the next frame**, for at most 40 ms. Both then share a packet and a system call.

#[cfg(test)]
mod tests;

use crate::link::{Frame, LaneSender, LinkError};
use crate::{in_place, lock};
use chronik_core::replication::Permit;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::pin::Pin;
use std::sync::{LazyLock, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use tokio::time::Sleep;

/// Maximum number of frames passed to the transport in one call.
const GATHER_FRAMES: usize = 64;

/// One call gets no further frame for a follower that catches up when it has this many bytes of them.
const CATCH_UP_BYTES: usize = 256 << 10;
/// The frames that one call passes over at most, which bounds the time under the lock.
const OVERTAKEN_MAX: usize = 128;

/// Maximum size of a combined frame, since frames of other streams wait behind it.
const JOINED_BYTES_MAX: usize = 1 << 20;
/// Maximum number of parts of a combined frame, so that a transport can send it with one call.
const JOINED_PARTS_MAX: usize = 512;

/// From this many waiting bytes on, another thread may send them while the caller continues; see [`in_place`].
const PARALLEL_BYTES_MIN: usize = 128 << 10;

/// Longest wait of a deferred update. From 50 frames a second on a lane, most find another frame within this time.
const DEFERRED_MAX: Duration = Duration::from_millis(40);

/// The limits of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bound {
    pub frames: usize,
    pub bytes: usize,
}

/// A frame's order relative to others of its stream, and whether it replaces one. `S` identifies the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order<S> {
    /// Belongs to no stream.
    Alone,
    /// Follows all other frames of its stream.
    Each(S),
    /// An update of this kind for its stream.
    Latest(S, u8),
    /// Follows all other frames of its stream. If the stream's last frame is of the same kind and still waits, the two
    /// are combined: the new first part replaces the old one, and the other parts are appended. The new frame also
    /// replaces a waiting update of this kind.
    Joined(S, u8),
}

/// Why a frame was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    #[error("too much waits to be sent")]
    Full,
    #[error("a frame of {bytes} bytes is more than the {max} that a peer takes")]
    TooLarge { bytes: usize, max: usize },
}

/// A lane's queue of frames.
#[derive(Debug)]
pub struct Outbox<S> {
    queue: Mutex<Queue<S>>,
    bound: Bound,
    frame_bytes_max: usize,
}

#[derive(Debug)]
struct Queue<S> {
    next: u64,
    /// Sorted by number.
    waiting: BTreeMap<u64, Waiting<S>>,
    /// The positions of the streams' waiting updates.
    latest: FxHashMap<(S, u8), u64>,
    /// The position of each stream's last frame that is not an update.
    last: FxHashMap<S, u64>,
    bytes: usize,
    closed: bool,
    /// Set while the sending task waits for frames. Every urgent frame wakes it, since a thread that has woken it before may be
    /// blocked.
    idle: Option<Waker>,
    /// A frame waits that is not deferred.
    is_urgent: bool,
    /// Ends the wait of deferred updates. It continues when they are sent earlier, and then serves the next ones.
    timer: Option<Pin<Box<Sleep>>>,
}

#[derive(Debug)]
struct Waiting<S> {
    frame: Frame,
    bytes: usize,
    order: Order<S>,
    permits: SmallVec<[Permit; 1]>,
}

impl<S: Copy + Eq + Hash> Outbox<S> {
    pub fn new(bound: Bound, frame_bytes_max: usize) -> Self {
        let queue = Queue {
            next: 0,
            waiting: BTreeMap::new(),
            latest: FxHashMap::default(),
            last: FxHashMap::default(),
            bytes: 0,
            closed: false,
            idle: None,
            is_urgent: false,
            timer: None,
        };
        Self { queue: Mutex::new(queue), bound, frame_bytes_max }
    }

    /// Adds a frame. A refused frame changes nothing. Once the queue is closed, frames are dropped.
    pub fn push(&self, frame: Frame, order: Order<S>) -> Result<(), SendError> {
        self.push_with(frame, order, None)
    }

    /// Like [`Outbox::push`]. The permit is dropped when the transport has taken the frame.
    pub(crate) fn push_with(&self, frame: Frame, order: Order<S>, permit: Option<Permit>) -> Result<(), SendError> {
        let mut queue = self.add(frame, order, permit)?;
        queue.is_urgent = true;
        wake_sender(queue);
        Ok(())
    }

    /// Like [`Outbox::push`], for an update that may wait for other frames.
    pub(crate) fn defer(&self, frame: Frame, order: Order<S>) -> Result<(), SendError> {
        let queue = self.add(frame, order, None)?;
        // The sending task starts the timer.
        if queue.timer.is_none() {
            wake_sender(queue);
        }
        Ok(())
    }

    /// Returns the locked queue, so that the caller can wake the sending task.
    fn add(
        &self,
        frame: Frame,
        order: Order<S>,
        mut permit: Option<Permit>,
    ) -> Result<MutexGuard<'_, Queue<S>>, SendError> {
        let bytes = frame.body_bytes();
        if bytes > self.frame_bytes_max {
            return Err(SendError::TooLarge { bytes, max: self.frame_bytes_max });
        }
        let mut queue = lock(&self.queue);
        if queue.closed {
            return Ok(queue);
        }
        let frame = match order {
            Order::Joined(stream, kind) => {
                match queue.join(frame, &mut permit, bytes, stream, kind, self.bound.bytes) {
                    Some(frame) => frame,
                    None => return Ok(queue),
                }
            }
            _ => frame,
        };
        let earlier = match order {
            Order::Latest(stream, kind) | Order::Joined(stream, kind) => queue.latest.get(&(stream, kind)).copied(),
            Order::Alone | Order::Each(_) => None,
        };
        let instead_of = earlier.and_then(|number| queue.waiting.get(&number)).map(|waiting| waiting.bytes);
        let before = queue.bytes - instead_of.unwrap_or(0);
        let frames = queue.waiting.len() - usize::from(instead_of.is_some());
        // A single large frame is always accepted.
        if frames >= self.bound.frames || (before > 0 && before + bytes > self.bound.bytes) {
            return Err(SendError::Full);
        }
        let overtakes = |number: u64| match order {
            Order::Latest(stream, _) => queue.last.get(&stream).is_some_and(|last| *last > number),
            // The frame is added at the end, not in the position of the update that it replaces.
            Order::Joined(..) => true,
            Order::Alone | Order::Each(_) => false,
        };
        let number = match earlier {
            Some(number) if !overtakes(number) => number,
            _ => {
                queue.next += 1;
                queue.next
            }
        };
        if let Some(earlier) = earlier {
            queue.waiting.remove(&earlier);
        }
        match order {
            Order::Alone => {}
            Order::Each(stream) => drop(queue.last.insert(stream, number)),
            Order::Joined(stream, kind) => {
                queue.latest.remove(&(stream, kind));
                queue.last.insert(stream, number);
            }
            Order::Latest(stream, kind) => drop(queue.latest.insert((stream, kind), number)),
        }
        queue.bytes = before + bytes;
        queue.waiting.insert(number, Waiting { frame, bytes, order, permits: permit.into_iter().collect() });
        Ok(queue)
    }

    /// Closes the queue and drops the waiting frames.
    pub fn close(&self) {
        let mut queue = lock(&self.queue);
        queue.closed = true;
        queue.waiting.clear();
        queue.latest.clear();
        queue.last.clear();
        queue.bytes = 0;
        wake_sender(queue);
    }

    /// Takes some of the waiting frames. Returns false once closed.
    fn take(&self, into: &mut VecDeque<Frame>, held: &mut Vec<Permit>) -> bool {
        let mut queue = lock(&self.queue);
        let (mut from, mut catch_up_bytes, mut overtaken) = (0, 0, Vec::new());
        while into.len() < GATHER_FRAMES
            && overtaken.len() < OVERTAKEN_MAX
            && let Some((&number, next)) = queue.waiting.range(from..).next()
        {
            from = number + 1;
            let is_catch_up = next.permits.last().is_some_and(|permit| permit.is_catch_up);
            if let Order::Each(stream) | Order::Latest(stream, _) | Order::Joined(stream, _) = next.order
                && catch_up_bytes >= CATCH_UP_BYTES
                && (is_catch_up || overtaken.contains(&stream))
            {
                overtaken.push(stream);
                continue;
            }
            let Some(Waiting { frame, bytes, order, permits }) = queue.waiting.remove(&number) else { break };
            catch_up_bytes += if is_catch_up { bytes } else { 0 };
            held.extend(permits);
            queue.bytes -= bytes;
            match order {
                Order::Alone => {}
                Order::Each(stream) | Order::Joined(stream, _) => {
                    if queue.last.get(&stream) == Some(&number) {
                        queue.last.remove(&stream);
                    }
                }
                Order::Latest(stream, kind) => drop(queue.latest.remove(&(stream, kind))),
            }
            into.push_back(frame);
        }
        queue.is_urgent &= !queue.waiting.is_empty();
        !queue.closed
    }

    /// Sends frames until the queue is closed or the lane fails.
    pub async fn send_all(&self, lane: &mut dyn LaneSender) -> Result<(), LinkError> {
        let (mut frames, mut permits) = (VecDeque::new(), Vec::new());
        while self.take(&mut frames, &mut permits) {
            if frames.is_empty() {
                self.changed().await;
            } else {
                lane.send(&mut frames).await?;
                permits.clear();
            }
        }
        Ok(())
    }

    /// Waits until there is a frame to send, or the queue is closed.
    async fn changed(&self) {
        std::future::poll_fn(|cx| {
            let mut queue = lock(&self.queue);
            let has_work = queue.is_urgent || queue.closed || queue.has_timer_expired(cx);
            queue.idle = (!has_work).then(|| cx.waker().clone());
            if queue.idle.is_some() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }
}

/// Unlocks the queue, and wakes the sending task if it waits for frames.
fn wake_sender<S>(queue: MutexGuard<'_, Queue<S>>) {
    let (idle, bytes) = (queue.idle.clone(), queue.bytes);
    drop(queue);
    match idle {
        Some(waker) if bytes >= PARALLEL_BYTES_MIN => in_place::wake_in_parallel(&waker),
        Some(waker) => waker.wake(),
        None => {}
    }
}

/// The time until the next multiple of [`DEFERRED_MAX`]. The timers of all lanes expire together, and wake the node once.
fn until_next_tick() -> Duration {
    static FIRST_TICK: LazyLock<Instant> = LazyLock::new(Instant::now);
    let since_tick = FIRST_TICK.elapsed().as_nanos() % DEFERRED_MAX.as_nanos();
    DEFERRED_MAX - Duration::from_nanos(since_tick as u64)
}

impl<S: Copy + Eq + Hash> Queue<S> {
    /// Starts the timer if updates wait without one.
    fn has_timer_expired(&mut self, cx: &mut Context<'_>) -> bool {
        if self.timer.is_none() && !self.waiting.is_empty() {
            self.timer = Some(Box::pin(tokio::time::sleep(until_next_tick())));
        }
        self.timer.take_if(|timer| timer.as_mut().poll(cx).is_ready()).is_some()
    }

    /// Combines a frame with the last one of its stream if both have the same kind; otherwise returns it.
    fn join(
        &mut self,
        frame: Frame,
        permit: &mut Option<Permit>,
        bytes: usize,
        stream: S,
        kind: u8,
        bytes_max: usize,
    ) -> Option<Frame> {
        let is_its_kind = |order| matches!(order, Order::Joined(_, of) if of == kind);
        let last = self.last.get(&stream).and_then(|number| self.waiting.get_mut(number));
        let Some(last) = last.filter(|last| is_its_kind(last.order)) else { return Some(frame) };
        let fits = last.bytes + bytes <= JOINED_BYTES_MAX
            && last.frame.body.len() + frame.body.len() <= JOINED_PARTS_MAX
            && self.bytes + bytes <= bytes_max;
        if !fits {
            return Some(frame);
        }
        last.permits.extend(permit.take());
        let mut parts = frame.body.into_iter();
        if let (Some(first), Some(new)) = (last.frame.body.first_mut(), parts.next()) {
            let before = first.len();
            *first = new;
            last.frame.body.extend(parts);
            let bytes = bytes + last.bytes - before;
            self.bytes = self.bytes - last.bytes + bytes;
            last.bytes = bytes;
        }
        if let Some(told) = self.latest.remove(&(stream, kind)).and_then(|number| self.waiting.remove(&number)) {
            self.bytes -= told.bytes;
        }
        None
    }
}
