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

use crate::link::{Frame, LaneSender, LinkError};
use crate::{in_place, lock};
use chronik_core::replication::Permit;
use smallvec::SmallVec;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;
use std::sync::{Mutex, MutexGuard};
use std::task::{Poll, Waker};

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
    latest: HashMap<(S, u8), u64>,
    /// The position of each stream's last frame that is not an update.
    last: HashMap<S, u64>,
    bytes: usize,
    closed: bool,
    /// Set while the sending task waits for frames. Every frame wakes it, since a thread that has woken it before may be blocked.
    idle: Option<Waker>,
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
            latest: HashMap::new(),
            last: HashMap::new(),
            bytes: 0,
            closed: false,
            idle: None,
        };
        Self { queue: Mutex::new(queue), bound, frame_bytes_max }
    }

    /// Adds a frame. A refused frame changes nothing. Once the queue is closed, frames are dropped.
    pub fn push(&self, frame: Frame, order: Order<S>) -> Result<(), SendError> {
        self.push_with(frame, order, None)
    }

    /// Like [`Outbox::push`]. The permit is dropped when the transport has taken the frame.
    pub(crate) fn push_with(&self, frame: Frame, order: Order<S>, mut permit: Option<Permit>) -> Result<(), SendError> {
        let bytes = frame.body_bytes();
        if bytes > self.frame_bytes_max {
            return Err(SendError::TooLarge { bytes, max: self.frame_bytes_max });
        }
        let mut queue = lock(&self.queue);
        if queue.closed {
            return Ok(());
        }
        let frame = match order {
            Order::Joined(stream, kind) => {
                match queue.join(frame, &mut permit, bytes, stream, kind, self.bound.bytes) {
                    Some(frame) => frame,
                    None => {
                        wake_sender(queue);
                        return Ok(());
                    }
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
        wake_sender(queue);
        Ok(())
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
            queue.idle = (queue.waiting.is_empty() && !queue.closed).then(|| cx.waker().clone());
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

impl<S: Copy + Eq + Hash> Queue<S> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn frame(number: u64, bytes: usize) -> Frame {
        Frame::new(1, number).with(Bytes::from(vec![0; bytes]))
    }

    fn numbers(outbox: &Outbox<char>) -> Vec<u64> {
        let mut frames = VecDeque::new();
        outbox.take(&mut frames, &mut Vec::new());
        frames.iter().map(|frame| frame.number).collect()
    }

    fn outbox(frames: usize, bytes: usize) -> Outbox<char> {
        Outbox::new(Bound { frames, bytes }, 1_000)
    }

    #[test]
    fn a_later_update_replaces_an_earlier_one_in_its_position() {
        use Order::{Alone, Each, Latest};
        let outbox = outbox(10, 1_000);
        // Frames of other streams do not delay a frequent update.
        let queue = [(1, Latest('a', 0)), (2, Each('b')), (3, Alone), (4, Latest('b', 0)), (5, Latest('a', 0))];
        for (number, order) in queue {
            outbox.push(frame(number, 10), order).expect("there is room");
        }
        assert_eq!(numbers(&outbox), [5, 2, 3, 4]);
        outbox.push(frame(6, 10), Latest('a', 0)).expect("there is room");
        assert_eq!(numbers(&outbox), [6], "a frame that was taken must not be replaced");
    }

    #[test]
    fn other_streams_overtake_records_that_catch_up() {
        use Order::{Each, Joined, Latest};
        let outbox = Outbox::new(Bound { frames: 10, bytes: 10 << 20 }, 1 << 20);
        let queue =
            [(Each('a'), true), (Each('b'), true), (Latest('b', 0), false), (Each('c'), true), (Joined('d', 0), false)];
        for (number, (order, is_catch_up)) in (1..).zip(queue) {
            let mut permit = Permit::unlimited();
            permit.is_catch_up = is_catch_up;
            outbox.push_with(frame(number, CATCH_UP_BYTES), order, Some(permit)).expect("there is room");
        }
        assert_eq!([(); 3].map(|()| numbers(&outbox)), [&[1, 5][..], &[2, 3], &[4]]);
    }

    #[test]
    fn an_update_overtakes_no_frame_of_its_stream() {
        use Order::{Each, Latest};
        let outbox = outbox(10, 1_000);
        let queue =
            [(1, Latest('a', 0)), (2, Latest('a', 1)), (3, Each('a')), (4, Latest('a', 0)), (5, Latest('a', 0))];
        for (number, order) in queue {
            outbox.push(frame(number, 10), order).expect("there is room");
        }
        assert_eq!(numbers(&outbox), [2, 3, 5], "behind later frames of the stream, separately for each kind");
        // Frames that were sent already have no effect on the order.
        for (number, order) in [(6, Latest('a', 0)), (7, Each('b')), (8, Latest('a', 0))] {
            outbox.push(frame(number, 10), order).expect("there is room");
        }
        assert_eq!(numbers(&outbox), [8, 7]);
    }

    #[test]
    fn waiting_records_are_combined() {
        use Order::{Each, Joined, Latest};
        let of = |parts: [&'static str; 2]| Frame::new(1, 0).with(parts[0].into()).with(parts[1].into());
        let outbox = outbox(10, 1_000);
        let queue = [
            (of(["1", "a"]), Joined('x', 1)),
            (of(["2", "b"]), Joined('y', 1)),
            (of(["3", "news"]), Latest('x', 1)),
            (of(["4", "cd"]), Joined('x', 1)),
            (of(["5", "asks"]), Each('x')),
            (of(["6", "e"]), Joined('x', 1)),
            (of(["7", "news"]), Latest('y', 1)),
            (of(["8", "news"]), Latest('y', 2)),
            (of(["9", "f"]), Joined('y', 1)),
        ];
        for (frame, order) in queue {
            outbox.push(frame, order).expect("there is room");
        }
        let mut frames = VecDeque::new();
        outbox.take(&mut frames, &mut Vec::new());
        let texts = |frames: &VecDeque<Frame>| -> Vec<String> {
            frames.iter().map(|frame| String::from_utf8_lossy(&frame.clone().into_body()).into_owned()).collect()
        };
        assert_eq!(
            texts(&frames),
            ["4acd", "9bf", "5asks", "6e", "8news"],
            "records must not overtake other frames of their stream"
        );
        assert_eq!(lock(&outbox.queue).bytes, 0);
        outbox.push(of(["1", "a"]), Joined('x', 1)).expect("there is room");
        outbox.push(of(["2", "news"]), Latest('x', 1)).expect("there is room");
        outbox.push(of(["3", "asks"]), Each('x')).expect("there is room");
        outbox.push(of(["4", "b"]), Joined('x', 1)).expect("there is room");
        frames.clear();
        outbox.take(&mut frames, &mut Vec::new());
        assert_eq!(texts(&frames), ["1a", "3asks", "4b"], "records must replace the update");
        assert_eq!(lock(&outbox.queue).bytes, 0);
    }

    #[test]
    fn a_combined_frame_has_a_limit() {
        let outbox = Outbox::new(Bound { frames: 10, bytes: usize::MAX }, JOINED_BYTES_MAX * 2);
        for _ in 0..3 {
            let half = Frame::new(1, 0).with("1".into()).with(vec![0; JOINED_BYTES_MAX / 2 - 1].into());
            outbox.push(half, Order::Joined('x', 1)).expect("there is room");
        }
        let mut frames = VecDeque::new();
        outbox.take(&mut frames, &mut Vec::new());
        let bytes: Vec<_> = frames.iter().map(Frame::body_bytes).collect();
        assert_eq!(bytes, [JOINED_BYTES_MAX - 1, JOINED_BYTES_MAX / 2]);
        for _ in 0..JOINED_PARTS_MAX {
            let small = Frame::new(1, 0).with("1".into()).with("a".into());
            outbox.push(small, Order::Joined('x', 1)).expect("there is room");
        }
        frames.clear();
        outbox.take(&mut frames, &mut Vec::new());
        assert_eq!(frames.len(), 2);
    }

    #[test]
    fn the_queue_is_limited_but_always_accepts_one_large_frame() {
        let outbox = outbox(3, 100);
        outbox.push(frame(1, 500), Order::Alone).expect("a single frame is always accepted");
        assert_eq!(outbox.push(frame(2, 1), Order::Alone), Err(SendError::Full));
        assert_eq!(numbers(&outbox), [1]);
        for number in 2..5 {
            outbox.push(frame(number, 0), Order::Latest('a', number as u8)).expect("there is room");
        }
        assert_eq!(outbox.push(frame(5, 0), Order::Alone), Err(SendError::Full));
        outbox.push(frame(6, 0), Order::Latest('a', 3)).expect("it needs no more room");
        assert_eq!(outbox.push(frame(7, 101), Order::Latest('a', 3)), Ok(()), "the replaced frame must not count");
        assert_eq!(outbox.push(frame(8, 1), Order::Latest('a', 2)), Err(SendError::Full));
        assert_eq!(numbers(&outbox), [2, 7, 4], "a refused frame must change nothing");
        assert_eq!(outbox.push(frame(9, 1_001), Order::Alone), Err(SendError::TooLarge { bytes: 1_001, max: 1_000 }));
        outbox.push(frame(10, 0), Order::Alone).expect("there is room");
        outbox.close();
        assert_eq!(numbers(&outbox), Vec::<u64>::new());
    }
}
