//! The requests of one connection that are not answered yet, in order.
//!
//! A request takes effect when it is dispatched, before the next one is processed, and responses are sent in request
//! order. Several requests may be pending (so that pipelined produce requests share one sync), up to a limit on their
//! number and bytes. A request that takes effect later ([`Answer::Exclusive`]) blocks the following ones, until it is
//! complete or has reported its [`Effect`]. It runs while earlier ones wait for their responses, because it may hold what
//! requests of other connections need. Every request keeps its memory permit until it is answered.

use crate::answer::{Answer, Close, Dispatch, Effect, Encoded, Working};
use bytes::Bytes;
use chronik_proto_kafka::Part;
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::fetch::FetchRequest;
use chronik_proto_kafka::api::join_group::JoinGroupRequest;
use chronik_proto_kafka::api::share_fetch::ShareFetchRequest;
use chronik_proto_kafka::api::sync_group::SyncGroupRequest;
use chronik_replicas::partitions::ack_latency::{AckSample, AckSampleSlot};
use chronik_runtime::memory_budget::MemoryPermit;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Responses are sent together up to this size.
const ANSWERS_COALESCED_BYTES: usize = 64 * 1024;

/// The limits of one connection's pending requests.
#[derive(Clone, Copy, Debug)]
pub struct PendingLimits {
    pub requests_max: usize,
    pub bytes_max: usize,
}

/// The APIs whose requests may wait for as long as their clients choose.
const WAITING: [i16; 4] = [FetchRequest::KEY, ShareFetchRequest::KEY, JoinGroupRequest::KEY, SyncGroupRequest::KEY];

/// The pending requests of one connection.
#[derive(Default)]
pub struct Requests {
    pending: VecDeque<Pending>,
    bytes: usize,
    /// The last request takes effect while it is pending.
    is_exclusive: bool,
    /// Where that request reports that it has.
    effect: Option<Effect>,
}

struct Pending {
    work: Work,
    frame_bytes: usize,
    /// The request waits for records or for a rebalance, and its client loses nothing without the answer.
    only_waits: bool,
    ack_sample: Option<AckSample>,
    _memory: Option<MemoryPermit>,
}

enum Work {
    Ready(Encoded),
    Later(Working),
    InOrder(Working),
}

/// Complete responses, in order.
#[derive(Default)]
pub struct Answers {
    /// Whether any request was completed. It may have no response.
    pub is_any: bool,
    pub parts: VecDeque<Part>,
    pub ack_samples: SmallVec<[AckSample; 4]>,
}

impl Requests {
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether the next response is not that of a write or a change, whose client must learn the result.
    pub(super) fn next_only_waits(&self) -> bool {
        self.pending.front().is_none_or(|pending| pending.only_waits)
    }

    /// Whether the next request may be dispatched now.
    pub fn may_dispatch(&self, limits: PendingLimits) -> bool {
        !self.is_exclusive
            && self.pending.len() < limits.requests_max
            && (self.pending.is_empty() || self.bytes < limits.bytes_max)
    }

    /// Dispatches a frame. After an error the connection must be closed.
    pub fn dispatch(
        &mut self,
        dispatch: &mut dyn Dispatch,
        frame: Bytes,
        memory: Option<MemoryPermit>,
    ) -> Result<(), Close> {
        let frame_bytes = frame.len();
        let only_waits = frame.first_chunk().is_some_and(|key| WAITING.contains(&i16::from_be_bytes(*key)));
        if let Some(effect) = dispatch.effect() {
            effect.reset();
        }
        let dispatched = dispatch.dispatch(frame);
        let ack_sample = dispatch.ack_sample().and_then(AckSampleSlot::take);
        let work = match dispatched? {
            Answer::Ready(encoded) => Work::Ready(encoded),
            Answer::Nothing => return Ok(()),
            Answer::Later(working) => Work::Later(working),
            Answer::InOrder(working) => Work::InOrder(working),
            Answer::Exclusive(working) => {
                self.effect = dispatch.effect().cloned();
                // The dispatcher may have polled it.
                self.is_exclusive = !self.has_reported_effect();
                Work::Later(working)
            }
        };
        self.bytes += frame_bytes;
        self.pending.push_back(Pending { work, frame_bytes, only_waits, ack_sample, _memory: memory });
        Ok(())
    }

    fn has_reported_effect(&self) -> bool {
        self.effect.as_ref().is_some_and(Effect::is_reported)
    }

    /// Takes the responses that are complete and next in the order.
    pub fn take_answers(&mut self) -> Answers {
        let mut answers = Answers::default();
        while let Some(front) = self.pending.pop_front_if(|front| matches!(front.work, Work::Ready(_))) {
            answers.is_any = true;
            self.bytes -= front.frame_bytes;
            answers.ack_samples.extend(front.ack_sample);
            if let Work::Ready(encoded) = front.work {
                answers.parts.extend(encoded);
            }
        }
        answers
    }

    /// Drops all requests except an exclusive one that is still running, because the client takes no more responses. Returns
    /// whether there were any.
    pub(super) fn discard_answers(&mut self) -> bool {
        let count = self.pending.len().saturating_sub(usize::from(self.is_exclusive));
        for discarded in self.pending.drain(..count) {
            self.bytes -= discarded.frame_bytes;
        }
        count > 0
    }

    /// Waits until the first pending request is complete, or an exclusive one blocks further requests no more. Never returns if
    /// there is none. Cancellation safe.
    pub async fn answered(&mut self) -> Result<(), Close> {
        let effect = self.effect.as_ref().filter(|_| self.is_exclusive);
        Front { pending: &mut self.pending, is_exclusive: self.is_exclusive, effect }.await?;
        self.is_exclusive &= !self.has_reported_effect();
        // An exclusive request is the last pending one, since nothing is dispatched after it.
        self.is_exclusive &= self.pending.back().is_some_and(|last| !matches!(last.work, Work::Ready(_)));
        Ok(())
    }
}

/// Completes when the first pending request is complete, and then also polls the following ones. Also completes when the last
/// one is exclusive, and is complete or reports its effect. Never completes if there is none.
///
/// One sync often completes many produce requests. Their responses are sent with one system call. The client receives
/// them together, and so sends its next records in fewer, larger batches.
struct Front<'a> {
    pending: &'a mut VecDeque<Pending>,
    is_exclusive: bool,
    effect: Option<&'a Effect>,
}

impl Future for Front<'_> {
    type Output = Result<(), Close>;
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let (mut answered, mut coalesced_bytes) = (0, 0);
        for pending in self.pending.iter_mut() {
            let outcome = match &mut pending.work {
                Work::Ready(_) => None,
                Work::InOrder(_) if answered > 0 => break,
                Work::Later(working) | Work::InOrder(working) => match working.as_mut().poll(cx) {
                    Poll::Ready(outcome) => Some(outcome),
                    Poll::Pending => break,
                },
            };
            match outcome {
                Some(Ok(encoded)) => pending.work = Work::Ready(encoded.unwrap_or_default()),
                Some(Err(close)) if answered == 0 => return Poll::Ready(Err(close)),
                // Earlier responses are sent first. The error closes the connection when it is the first in the queue.
                Some(Err(close)) => {
                    pending.work = Work::Later(Box::pin(std::future::ready(Err(close))));
                    break;
                }
                None => {}
            }
            answered += 1;
            if let Work::Ready(encoded) = &pending.work {
                coalesced_bytes += encoded.iter().map(Part::len).sum::<usize>();
            }
            if coalesced_bytes >= ANSWERS_COALESCED_BYTES {
                break;
            }
        }
        let is_any_complete = answered > 0 || (self.is_exclusive && self.pending.len() > 1 && self.poll_last(cx));
        if is_any_complete || self.effect.is_some_and(Effect::is_reported) {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }
}

impl Front<'_> {
    /// Returns whether the last request is complete.
    fn poll_last(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(last) = self.pending.back_mut() else { return false };
        let Work::Later(working) = &mut last.work else { return false };
        match working.as_mut().poll(cx) {
            Poll::Pending => false,
            Poll::Ready(Ok(encoded)) => {
                last.work = Work::Ready(encoded.unwrap_or_default());
                true
            }
            Poll::Ready(Err(close)) => {
                // Closes the connection when the earlier responses are sent.
                last.work = Work::Later(Box::pin(std::future::ready(Err(close))));
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_runtime::memory_budget::MemoryBudget;
    use futures_util::FutureExt;
    use std::sync::Mutex;
    use tokio::sync::oneshot;

    struct Prepared(Mutex<VecDeque<Answer>>, Effect);

    impl Dispatch for Prepared {
        fn dispatch(&mut self, _: Bytes) -> Result<Answer, Close> {
            Ok(self.0.get_mut().expect("not poisoned").pop_front().expect("an answer for each request"))
        }

        fn effect(&self) -> Option<&Effect> {
            Some(&self.1)
        }
    }

    #[test]
    fn an_exclusive_request_blocks_later_ones_until_its_effect_and_holds_memory_until_its_response() {
        let effect = Effect::default();
        let mut senders = Vec::new();
        let mut answers = VecDeque::new();
        for _ in 0..3 {
            let (append, appended) = oneshot::channel::<()>();
            let (store, stored) = oneshot::channel::<()>();
            senders.push((append, store));
            let effect = effect.clone();
            answers.push_back(Answer::Exclusive(Box::pin(async move {
                let _ = appended.await;
                effect.report();
                let _ = stored.await;
                Ok(None)
            })));
        }
        let mut prepared = Prepared(Mutex::new(answers), effect);
        let limits = PendingLimits { requests_max: 10, bytes_max: 100 };
        let memory = MemoryBudget::new(3 << 10);
        let mut requests = Requests::default();
        let mut stores = Vec::new();
        for (append, store) in senders {
            assert!(requests.may_dispatch(limits));
            let frame = Bytes::from_static(&[0; 40]);
            requests.dispatch(&mut prepared, frame, memory.try_take(1 << 10)).expect("the connection stays open");
            assert!(requests.answered().now_or_never().is_none() && !requests.may_dispatch(limits));
            drop(append);
            assert!(requests.answered().now_or_never().is_some() && !requests.take_answers().is_any);
            assert!(requests.answered().now_or_never().is_none(), "an effect ends one wait");
            stores.push(store);
        }
        assert!(!requests.may_dispatch(limits) && memory.try_take(1 << 10).is_none());
        drop(stores);
        assert!(requests.answered().now_or_never().is_some() && requests.take_answers().is_any);
        assert!(requests.is_empty() && memory.try_take(3 << 10).is_some());
    }

    #[tokio::test]
    async fn an_exclusive_request_runs_while_earlier_ones_wait() {
        let (told, waits) = oneshot::channel::<()>();
        let waiting = async move {
            let _ = waits.await;
            Ok(None)
        };
        let working = async {
            tokio::task::yield_now().await;
            Ok(None)
        };
        let answers = [Answer::Later(Box::pin(waiting)), Answer::Exclusive(Box::pin(working))];
        let mut prepared = Prepared(Mutex::new(answers.into()), Effect::default());
        let limits = PendingLimits { requests_max: 10, bytes_max: 100 };
        let mut requests = Requests::default();
        for _ in 0..2 {
            assert!(requests.may_dispatch(limits));
            requests.dispatch(&mut prepared, Bytes::new(), None).expect("the connection stays open");
        }
        assert!(!requests.may_dispatch(limits));
        requests.answered().await.expect("the exclusive request is complete");
        assert!(requests.may_dispatch(limits) && !requests.take_answers().is_any);
        drop(told);
        requests.answered().await.expect("the first request is complete");
        assert!(requests.take_answers().is_any && requests.is_empty());
    }
}
