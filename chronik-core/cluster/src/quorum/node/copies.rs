//! Recognises forwarded requests that must not be served: copies, and markers that arrive after their retry.
//!
//! A transport may deliver a message twice, or after a later one. In both cases a transaction's marker could arrive during the
//! producer's next transaction. It would end that transaction if the epoch is the same, as with clients that do not know KIP-890.
//!
//! Each request is served by a task of its own, which may be delayed, too. So a retry is refused until the first request has started.

use bytes::Bytes;
use chronik_core::ids::{NodeId, ProducerId};
use chronik_core::txn::recent::Recent;
use chronik_proto_kafka::api::write_txn_markers::WriteTxnMarkersRequest;
use chronik_proto_kafka::{Decoder, Request, RequestHeader, decode_request};
use futures_util::FutureExt;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};

/// The requests that are remembered for each other node, in about 2 MiB. At 10,000 requests a second, a copy is recognised for six
/// seconds.
const REMEMBERED_MAX: usize = 65_536;
/// A producer is remembered until a node has sent markers of this many others after its last one. That takes at most about 4 MiB for
/// each other node.
const PRODUCERS_MIN: usize = 32_768;
/// The lower bits of a request's number count the requests of a process. The higher ones are random for each process.
const COUNTER_BITS: u32 = 32;

/// The latest forwarded requests of each node.
#[derive(Default)]
pub struct Copies {
    numbers: BTreeMap<NodeId, Latest>,
    /// By process and producer.
    markers: BTreeMap<NodeId, Recent<(u64, ProducerId), LastMarker>>,
}

/// The last [`REMEMBERED_MAX`] numbers.
#[derive(Default)]
struct Latest {
    numbers: BTreeSet<u64>,
    /// The same numbers in the order of their arrival.
    order: VecDeque<u64>,
}

impl Latest {
    /// Returns whether the number is new.
    fn insert(&mut self, number: u64) -> bool {
        if !self.numbers.insert(number) {
            return false;
        }
        if self.order.len() == REMEMBERED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.numbers.remove(&oldest);
        }
        self.order.push_back(number);
        true
    }
}

/// The last admitted request with a marker of a producer.
#[derive(Default)]
struct LastMarker {
    number: u64,
    unstarted: Weak<()>,
}

/// An admitted request with markers. Until it has started or is dropped, later markers of its producers are refused.
pub(super) struct Unstarted(Arc<()>);

impl Unstarted {
    /// Serves the request. Its handler appends all markers when it is first polled, and then waits for their replicas.
    pub(super) async fn serve<T>(self, mut serving: impl Future<Output = T> + Unpin) -> T {
        let at_once = (&mut serving).now_or_never();
        drop(self);
        match at_once {
            Some(response) => response,
            None => serving.await,
        }
    }
}

impl Copies {
    /// Records a request, and returns whether it has arrived before.
    pub fn is_copy(&mut self, from: NodeId, number: u64) -> bool {
        !self.numbers.entry(from).or_default().insert(number)
    }

    /// Records the markers of a request. `None` if one of their producers has a marker in a later request of the same
    /// process, or in an earlier one that has not started. The coordinator sends refused markers again if it still
    /// needs them.
    pub(super) fn admit_markers(&mut self, from: NodeId, number: u64, frame: &Bytes) -> Option<Unstarted> {
        let producers = producers_that_keep_their_epoch(frame);
        let process = number >> COUNTER_BITS;
        let recent = self.markers.entry(from).or_insert_with(|| Recent::new(PRODUCERS_MIN));
        for &producer in &producers {
            let last = recent.entry((process, producer));
            if last.number > number || last.unstarted.strong_count() > 0 {
                return None;
            }
        }
        let admitted = Unstarted(Arc::new(()));
        for producer in producers {
            *recent.entry((process, producer)) = LastMarker { number, unstarted: Arc::downgrade(&admitted.0) };
        }
        Some(admitted)
    }
}

/// Whether a frame is a WriteTxnMarkers request.
pub(super) fn has_markers(frame: &[u8]) -> bool {
    frame.starts_with(&WriteTxnMarkersRequest::KEY.to_be_bytes())
}

/// The producers of a WriteTxnMarkers request whose next transaction has the epoch of the marker.
fn producers_that_keep_their_epoch(frame: &Bytes) -> Vec<ProducerId> {
    let mut input = Decoder::new(frame.clone());
    let Ok(header) = RequestHeader::decode(&mut input) else { return Vec::new() };
    let Ok(request) = decode_request::<WriteTxnMarkersRequest>(&mut input, header.api_version) else {
        return Vec::new();
    };
    let markers = request.markers.iter().filter(|marker| marker.transaction_version < 2);
    markers.map(|marker| ProducerId(marker.producer_id)).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::quorum::forward;
    use chronik_proto_kafka::api::write_txn_markers::WritableTxnMarker;

    /// A request with a marker for each of these producers.
    pub(in crate::quorum::node) fn markers(producers: &[i64], transaction_version: i8) -> Bytes {
        let marker = |&producer_id: &i64| WritableTxnMarker {
            producer_id,
            producer_epoch: 0,
            transaction_result: true,
            topics: Vec::new(),
            coordinator_epoch: 0,
            transaction_version,
            only_waits: false,
        };
        forward::frame(&WriteTxnMarkersRequest { markers: producers.iter().map(marker).collect() }, 2)
    }

    #[test]
    fn only_the_second_arrival_of_a_recent_request_is_a_copy() {
        let mut copies = Copies::default();
        let arrivals = [(1, 8), (1, 7), (2, 8), (1, 8), (1, 7)];
        assert_eq!(
            arrivals.map(|(node, number)| copies.is_copy(NodeId(node), number)),
            [false, false, false, true, true]
        );
        for number in 1..REMEMBERED_MAX as u64 {
            assert!(!copies.is_copy(NodeId(1), 100 + number));
        }
        assert!(copies.is_copy(NodeId(1), 7));
        assert!(!copies.is_copy(NodeId(1), 8), "the oldest one is forgotten");
    }

    #[test]
    fn a_marker_is_late_only_after_a_later_one_of_its_process_and_producer() {
        let process = 5 << 32;
        let mut copies = Copies::default();
        let mut is_late = |node, number, frame: Bytes| copies.admit_markers(NodeId(node), number, &frame).is_none();
        assert!(!is_late(1, process + 9, markers(&[7, 7], 0)));
        assert!(is_late(1, process + 8, markers(&[6, 7], 1)));
        assert!(!is_late(1, process + 7, markers(&[6], 0)), "the refused request has not written its markers");
        assert!(!is_late(1, process + 6, markers(&[7], 2)), "the partition refuses an old epoch");
        assert!(!is_late(2, process + 5, markers(&[7], 0)), "another node");
        assert!(!is_late(1, (4 << 32) + 1, markers(&[7], 0)), "another process");
        assert!(!is_late(1, process + 10, markers(&[7], 0)), "the next transaction");
        assert!(is_late(1, process + 9, markers(&[7], 0)));
    }

    #[test]
    fn a_producer_is_remembered_from_its_last_marker() {
        let mut copies = Copies::default();
        let mut is_late = |number, ids: &[i64]| copies.admit_markers(NodeId(1), number, &markers(ids, 0)).is_none();
        let others = Vec::from_iter(100..100 + 2 * PRODUCERS_MIN as i64);
        assert!(!is_late(1, &[7]));
        assert!(!is_late(2, &others[1..]));
        assert!(!is_late(4, &[7]), "the retry");
        assert!(!is_late(5, &others[..1]));
        assert!(is_late(3, &[7]));
    }

    #[test]
    fn a_retry_is_refused_until_the_first_request_has_appended_its_markers() {
        let mut copies = Copies::default();
        let mut admit = |number, producer| copies.admit_markers(NodeId(1), number, &markers(&[producer], 0));
        let mut first = Box::pin(admit(1, 7).expect("the first one").serve(std::future::pending::<()>()));
        assert!(admit(2, 7).is_none(), "its task has not run");
        assert!(admit(3, 8).is_some(), "another producer");
        assert_eq!(first.as_mut().now_or_never(), None);
        assert!(admit(4, 7).is_some(), "it only waits for the replicas");
    }
}
