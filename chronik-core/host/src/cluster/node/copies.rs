//! Recognises forwarded requests that must not be served: copies, and markers that arrive after their retry.
//!
//! A transport may deliver a message twice, or after a later one. In both cases a transaction's marker could arrive during the
//! producer's next transaction. It would end that transaction if the epoch is the same, as with clients that do not know KIP-890.

use bytes::Bytes;
use chronik_core::ids::{NodeId, ProducerId};
use chronik_proto_kafka::api::write_txn_markers::WriteTxnMarkersRequest;
use chronik_proto_kafka::{Decoder, Request, RequestHeader, decode_request};
use std::collections::{BTreeMap, VecDeque};

/// The requests and the producers that are remembered for each other node, in about 2 and 4 MiB. At 10,000 requests a second,
/// a copy is recognised for six seconds.
const REMEMBERED_MAX: usize = 65_536;
/// The lower bits of a request's number count the requests of a process. The higher ones are random for each process.
const COUNTER_BITS: u32 = 32;

/// The latest forwarded requests of each node.
#[derive(Default)]
pub(super) struct Copies {
    numbers: BTreeMap<NodeId, Latest<u64, ()>>,
    /// For each process and producer, the highest number of a request with a marker.
    markers: BTreeMap<NodeId, Latest<(u64, ProducerId), u64>>,
}

/// A map that keeps the last [`REMEMBERED_MAX`] keys.
#[derive(Default)]
struct Latest<K, V> {
    values: BTreeMap<K, V>,
    /// The keys in the order of their first arrival.
    order: VecDeque<K>,
}

impl<K: Copy + Ord, V> Latest<K, V> {
    /// Returns whether the key is new.
    fn insert(&mut self, key: K, value: V) -> bool {
        if self.values.insert(key, value).is_some() {
            return false;
        }
        if self.order.len() == REMEMBERED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.values.remove(&oldest);
        }
        self.order.push_back(key);
        true
    }
}

impl Copies {
    /// Notes a request, and returns whether it has arrived before.
    pub(super) fn is_copy(&mut self, from: NodeId, number: u64) -> bool {
        !self.numbers.entry(from).or_default().insert(number, ())
    }

    /// Notes the markers of a request. Returns whether a later request of the same process had a marker for one of their
    /// producers. The coordinator sends refused markers again if it still needs them.
    pub(super) fn has_late_marker(&mut self, from: NodeId, number: u64, frame: &Bytes) -> bool {
        let producers = producers_that_keep_their_epoch(frame);
        let process = number >> COUNTER_BITS;
        let latest = self.markers.entry(from).or_default();
        for &producer in &producers {
            if latest.values.get(&(process, producer)).is_some_and(|&highest| highest > number) {
                return true;
            }
        }
        for producer in producers {
            latest.insert((process, producer), number);
        }
        false
    }
}

/// The producers of a WriteTxnMarkers request whose next transaction has the epoch of the marker. Other requests have none.
fn producers_that_keep_their_epoch(frame: &Bytes) -> Vec<ProducerId> {
    if !frame.starts_with(&WriteTxnMarkersRequest::KEY.to_be_bytes()) {
        return Vec::new();
    }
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
    use crate::cluster::forward;
    use chronik_proto_kafka::api::write_txn_markers::WritableTxnMarker;

    /// A request with a marker for each of these producers.
    pub(in crate::cluster::node) fn markers(producers: &[i64], transaction_version: i8) -> Bytes {
        let marker = |&producer_id: &i64| WritableTxnMarker {
            producer_id,
            producer_epoch: 0,
            transaction_result: true,
            topics: Vec::new(),
            coordinator_epoch: 0,
            transaction_version,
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
        let mut is_late = |node, number, frame: Bytes| copies.has_late_marker(NodeId(node), number, &frame);
        assert!(!is_late(1, process + 9, markers(&[7, 7], 0)));
        assert!(is_late(1, process + 8, markers(&[6, 7], 1)));
        assert!(!is_late(1, process + 7, markers(&[6], 0)), "the refused request has not written its markers");
        assert!(!is_late(1, process + 6, markers(&[7], 2)), "the partition refuses an old epoch");
        assert!(!is_late(2, process + 5, markers(&[7], 0)), "another node");
        assert!(!is_late(1, (4 << 32) + 1, markers(&[7], 0)), "another process");
        assert!(!is_late(1, process + 10, markers(&[7], 0)), "the next transaction");
        assert!(is_late(1, process + 9, markers(&[7], 0)));
    }
}
