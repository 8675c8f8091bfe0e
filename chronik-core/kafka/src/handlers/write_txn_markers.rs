//! WriteTxnMarkers (27): ends transactions in partitions of this broker. Transaction coordinators send it, and tools that
//! abort a hanging transaction (KIP-664).

pub use chronik_proto_kafka::api::write_txn_markers::WriteTxnMarkersRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::write_txn_markers::*;

impl Handler for WriteTxnMarkersRequest {
    fn handle(self, call: Call) -> Reply<WriteTxnMarkersResponse> {
        let (alter, act) = (Operation::Alter, Operation::ClusterAction);
        if !call.suffices(alter, Resource::Cluster) && !call.allows(act, Resource::Cluster) {
            let markers = self.markers.into_iter().map(refused).collect();
            return Reply::Now(WriteTxnMarkersResponse { markers });
        }
        Reply::later(async move {
            WriteTxnMarkersResponse {
                markers: call.broker.coordinators.transactions.marker_writer().write(self.markers).await,
            }
        })
    }
}

fn refused(marker: WritableTxnMarker) -> WritableTxnMarkerResult {
    let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
    let partition = |partition_index| WritableTxnMarkerPartitionResult { partition_index, error_code };
    let topic = |topic: WritableTxnMarkerTopic| WritableTxnMarkerTopicResult {
        name: topic.name,
        partitions: topic.partition_indexes.into_iter().map(partition).collect(),
    };
    let topics = marker.topics.into_iter().map(topic).collect();
    WritableTxnMarkerResult { producer_id: marker.producer_id, topics }
}
