//! Reads a copy and an in-sync replica side by side, for [`chronik_core::copies::redundancy`]. It writes nothing.

use super::inspecting::StoredLog;
use super::totals::Totals;
use crate::engines::Engines;
use crate::engines::quarantine::Folder;
use async_trait::async_trait;
use chronik_core::batch::batches;
use chronik_core::causes::with_causes;
use chronik_core::copies::Copy;
use chronik_core::copies::redundancy::{Basis, Content, END, NotRedundant, RedundancyCheck, Redundant, Side, Span};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::remote::Head;
use chronik_core::payload::Payload;
use chronik_core::wal::quarantine::{Cursor, Portion};
use chronik_core::wal::repair::{CorruptData, Inspected};
use chronik_core::wal::{Wal, WalError};
use chronik_runtime::Runtime;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The time limit for one read. An engine that hangs must not keep its permit.
const READ_WITHIN: Duration = Duration::from_secs(30);

/// What one read has returned.
#[derive(Default)]
pub struct Piece {
    /// The start of the log. The other fields do not count if it is beyond the offset that was asked for.
    pub start: Offset,
    /// Whole batches. Empty at damage, and at the end of the log.
    pub batches: Payload,
    /// The end of the damage at the offset.
    pub damaged_to: Option<Offset>,
    pub is_compacted: bool,
}

impl Piece {
    fn spans(&self) -> Vec<Span> {
        let mut spans = Vec::from_iter(self.damaged_to.map(|end| Span { end, content: Content::Damaged }));
        for batch in batches(&self.batches) {
            match batch {
                Ok(batch) if batch.is_intact() => {
                    spans.push(Span { end: batch.header.base_offset, content: Content::Absent });
                    spans.push(Span::of(&batch.header));
                }
                // A plug-in has returned wrong bytes.
                _ => return [spans, vec![Span { end: END, content: Content::Damaged }]].concat(),
            }
        }
        // Only a gap between two batches leaves a span without records.
        spans.dedup_by(|next, last| next.end <= last.end);
        spans
    }
}

async fn read_quarantined(quarantined: Option<&Folder>, from: Offset, cursor: &mut Cursor) -> Result<Piece, String> {
    let Some(folder) = quarantined else { return Ok(Piece::default()) };
    let read = async { folder.store()?.read(folder.name, from, *cursor).await };
    let Portion { damaged_to, runs, next } = read.await.map_err(|why| with_causes(&why))?;
    *cursor = next;
    Ok(Piece { batches: bytes::Bytes::from(runs).into(), damaged_to, ..Piece::default() })
}

/// The copies outside this node. The layers that reach them implement it.
#[async_trait]
pub trait Elsewhere: Send + Sync {
    async fn read_peer(&self, node: NodeId, log: LogId, from: Offset) -> Result<Piece, String>;
    async fn read_store(&self, log: LogId, head: Head, from: Offset) -> Result<Piece, String>;
}

/// Tests copies for cover.
pub struct RedundancyChecker {
    engines: Arc<Engines>,
    runtime: Runtime,
    totals: Arc<Totals>,
    /// Not set on a node without repairs.
    pub elsewhere: OnceLock<Weak<dyn Elsewhere>>,
}

/// One test.
pub struct Question<'a> {
    pub id: LogId,
    pub copy: &'a Copy,
    /// The records of the copy. `None` if it cannot be opened.
    pub log: Option<Arc<dyn Wal>>,
    /// See [`RedundancyCheck::new`].
    pub from: Offset,
    /// The node whose replica is read. `None` for this node's serving log.
    pub peer: Option<NodeId>,
    pub basis: Basis,
}

impl RedundancyChecker {
    pub(super) fn new(engines: Arc<Engines>, runtime: Runtime, totals: Arc<Totals>) -> Self {
        Self { engines, runtime, totals, elsewhere: OnceLock::new() }
    }

    /// Reads at the rate of moves, so it may take long, and may be dropped. Damage of the replica is reported for its repair.
    /// The outer error says why something could not be read. A later check may succeed.
    pub async fn test(&self, asked: Question<'_>) -> Result<Result<Redundant, NotRedundant>, String> {
        self.test_from(asked, None).await
    }

    /// Like [`Self::test`]. Without a log, the copy is read from this quarantined log.
    pub(crate) async fn test_from(
        &self,
        asked: Question<'_>,
        quarantined: Option<&Folder>,
    ) -> Result<Result<Redundant, NotRedundant>, String> {
        let mut check = RedundancyCheck::new(asked.copy, asked.from, asked.basis);
        let mut cursor = Cursor::default();
        let (mut unpaid_bytes, mut began) = (0, self.runtime.monotonic());
        while let Some((side, from)) = check.next() {
            if unpaid_bytes > 0 {
                self.keep_to_rate(
                    std::mem::take(&mut unpaid_bytes),
                    self.runtime.monotonic().0.saturating_sub(began.0),
                )
                .await;
                began = self.runtime.monotonic();
            }
            let read = async {
                match (side, &asked.log) {
                    // A move has queued these records, and has ended. Nothing will write them, least of all on a full disk.
                    (Side::Copy, Some(log)) if log.state().written_end <= from => {
                        Ok((Piece::default(), Some(Span { end: END, content: Content::Absent })))
                    }
                    (Side::Copy, Some(log)) => Ok((self.read(asked.id, Side::Copy, log.clone(), from).await?.0, None)),
                    (Side::Copy, None) => Ok((read_quarantined(quarantined, from, &mut cursor).await?, None)),
                    (Side::Replica, _) => self.read_replica(asked.id, asked.peer, from).await,
                }
            };
            let late = |_| Err(format!("a read has not ended within {} s", READ_WITHIN.as_secs()));
            let (piece, instead) = self.runtime.timeout(READ_WITHIN, read).await.unwrap_or_else(late)?;
            if piece.is_compacted {
                check.record_compaction();
            }
            if side == Side::Replica {
                unpaid_bytes = piece.batches.len() as u64;
            }
            check.add(side, instead.map_or_else(|| piece.spans(), |span| vec![span]));
        }
        Ok(check.finish())
    }

    /// Also returns whether damage is certain, and not only an error of the device.
    async fn read(&self, id: LogId, side: Side, log: Arc<dyn Wal>, from: Offset) -> Result<(Piece, bool), String> {
        let (runtime, engines) = (self.runtime.clone(), self.engines.clone());
        // A copy must be readable while the disk of the serving log is offline: the refill may wait for its check.
        let stored = StoredLog { id, log, runtime, engines, is_background: false, is_stale_copy: side == Side::Copy };
        let failed = |why: WalError| format!("a log cannot be read: {}", with_causes(&why));
        let (mut piece, mut is_corrupt) = (Piece::default(), false);
        match stored.next(&mut (from..END)).await.map_err(failed)? {
            Some(Inspected::Intact(chunk)) => piece.batches = chunk.bytes,
            Some(Inspected::Damaged(damage)) => {
                piece.damaged_to = Some(damage.offsets.end);
                is_corrupt = damage.corrupt_data != CorruptData::Unreadable;
            }
            None if from < stored.log.state().end && stored.log.state().start <= from => {
                return Err("a log has records that are not written yet".into());
            }
            None => {}
        }
        // After the read, since both may have changed meanwhile.
        piece.start = stored.log.state().start;
        piece.is_compacted = stored.compacted_to().await.map_err(failed)?.is_some();
        Ok((piece, is_corrupt))
    }

    /// The span stands for offsets below the start of the log that the store does not have either.
    async fn read_replica(
        &self,
        id: LogId,
        peer: Option<NodeId>,
        from: Offset,
    ) -> Result<(Piece, Option<Span>), String> {
        let elsewhere = || self.elsewhere.get().and_then(Weak::upgrade).ok_or("this node reads no other copies");
        let piece = match peer {
            Some(node) => elsewhere()?.read_peer(node, id, from).await?,
            None => {
                let log = self.engines.paired_log(id).filter(|log| !log.is_retired());
                let (piece, is_corrupt) =
                    self.read(id, Side::Replica, log.ok_or("the serving log is closed")?, from).await?;
                if piece.damaged_to.is_some() {
                    self.totals.damage.report(id, from.max(piece.start), is_corrupt);
                }
                piece
            }
        };
        if piece.start <= from {
            return Ok((piece, None));
        }
        let pointer = self.engines.owner.metadata().and_then(|(_, image)| image.pointer(id));
        let instead = |end: Offset, content| Ok((Piece::default(), Some(Span { end: end.min(piece.start), content })));
        match pointer.filter(|pointer| pointer.has_records()) {
            None => instead(END, Content::Deleted),
            Some(pointer) if from < pointer.start.max(pointer.head.start) => {
                instead(pointer.start.max(pointer.head.start), Content::Deleted)
            }
            Some(pointer) if from < pointer.head.end => {
                Ok((elsewhere()?.read_store(id, pointer.head, from).await?, None))
            }
            Some(_) => Err("the uploads are not known yet".into()),
        }
    }

    /// On a node with one disk, moves have no rate, and rest as long as they have worked.
    async fn keep_to_rate(&self, mut bytes: u64, worked: Duration) {
        while bytes > 0 {
            let granted = self.engines.disks.state().map(|mut state| state.rate.ask(self.runtime.monotonic(), bytes));
            match granted {
                None => return self.runtime.sleep(worked).await,
                Some(Ok(granted)) => bytes -= granted,
                Some(Err(retry_at)) => self.runtime.sleep_until(retry_at).await,
            }
        }
    }
}
