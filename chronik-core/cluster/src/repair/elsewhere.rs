//! Reads other replicas and the object store for [`chronik_replicas::partitions::redundancy`].

use super::Repairs;
use super::sources::ANSWER_WITHIN;
use async_trait::async_trait;
use chronik_core::copies::redundancy::END;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::remote::Head;
use chronik_core::wal::ReadRange;
use chronik_replicas::partitions::redundancy::{Elsewhere, Piece};
use chronik_wire::operations::ReadCopy;
use chronik_wire::operations::repair::Position;

#[async_trait]
impl Elsewhere for Repairs {
    async fn read_peer(&self, node: NodeId, log: LogId, from: Offset) -> Result<Piece, String> {
        let silent = || format!("node {node} does not return its records");
        let request = ReadCopy { from: Position::new(log, from), upto: Some(END.0) };
        let offer = self.peers.operate(node, &request, ANSWER_WITHIN).await.ok_or_else(silent)?;
        Ok(Piece {
            start: Offset(offer.log_start),
            batches: bytes::Bytes::from(offer.records().ok_or_else(silent)?).into(),
            damaged_to: offer.is_damaged.then(|| offer.next.map_or(END, Offset)),
            is_compacted: offer.compacted_to.is_some(),
        })
    }

    async fn read_store(&self, log: LogId, head: Head, from: Offset) -> Result<Piece, String> {
        let range = ReadRange { from, upto: head.end, max_bytes: usize::MAX, min_one: true };
        match self.remote.reads.read(log, head, from, None).await {
            Ok(Some(batches)) => Ok(Piece { batches: batches.read(range).0.bytes, ..Piece::default() }),
            Ok(None) => Err(format!("the object store does not return offset {from}")),
            Err(why) if why.is_loss() => Ok(Piece { damaged_to: Some(head.end), ..Piece::default() }),
            Err(why) => Err(why.to_string()),
        }
    }
}
