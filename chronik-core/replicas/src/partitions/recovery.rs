//! Recovers a log, as [`chronik_core::partition::recovery`] requests.

use super::damage::repairable;
use crate::engines::checkpoints::Saved;
use chronik_core::batch::{self, EndMarker, HEADER_BYTES, Header};
use chronik_core::ids::Offset;
use chronik_core::partition::recovery::Recovering;
use chronik_core::pending::Pending;
use chronik_core::wal::repair::Inspected;
use chronik_core::wal::{InFile, ReadRange, Wal, WalError};
use std::ops::Range;
use std::sync::Arc;

/// Bytes read at a time. They fit into the processor's cache.
const READ_BYTES: usize = 256 << 10;

/// Bytes of batches whose headers are read at a time, which takes about as long.
const SKIPPED_BYTES: usize = 4 << 20;

/// Bytes that are read of each batch whose records are skipped. A transaction marker has 78.
const BEGINNING_BYTES: usize = 128;

/// Why a log cannot be recovered.
pub enum RecoverError {
    Log(WalError),
    NotBatches(batch::NotABatch),
}

/// Recovers a log from its checkpoint, or from its start if there is none.
pub async fn recover(log: &Arc<dyn Wal>) -> Result<Recovering, RecoverError> {
    recover_from(Saved { log: &**log, of: None }).await
}

pub(crate) async fn recover_from(saved: Saved<'_>) -> Result<Recovering, RecoverError> {
    recover_skipping(saved, None).await
}

/// Lets a recovery pass over damaged records, as far as that changes the result of no transaction.
#[derive(Default)]
pub(crate) struct Skipping {
    /// Also over records of which nothing is known. If they returned, their aborted transactions would be unknown.
    pub is_blind: bool,
    /// The first offsets of the skipped ranges.
    pub skipped: Vec<Offset>,
    /// From the first to the last of those of which nothing is known.
    pub unknown: Option<Range<Offset>>,
}

pub(crate) async fn recover_skipping(
    saved: Saved<'_>,
    mut skipping: Option<&mut Skipping>,
) -> Result<Recovering, RecoverError> {
    let checkpoint = saved.load().await.map_err(RecoverError::Log)?;
    let (log, state) = (saved.log, saved.log.state());
    let mut recovering = Recovering::new(state, checkpoint.as_deref());
    if let Some(replacement) = recovering.replacement() {
        saved.store(replacement, Vec::new()).await.map_err(RecoverError::Log)?;
    }
    while let Some(from) = recovering.next_read() {
        let range = ReadRange { from, upto: state.end, max_bytes: READ_BYTES, min_one: true };
        // Without a limit, the engine knows that these bytes are not sent, and need not keep them after a truncation.
        let unlimited = ReadRange { upto: Offset(i64::MAX), max_bytes: SKIPPED_BYTES, ..range };
        let parts = log.in_files(unlimited).map(|chunk| chunk.parts).unwrap_or_default();
        // What is left after a failure is read.
        let _all = parts.iter().try_for_each(|part| replay_headers(part, &mut recovering));
        if recovering.next_read() != Some(from) {
            continue;
        }
        let read = Pending::start(|done| log.read(range, done)).await;
        if let (Err(WalError::Corrupt { .. }), Some(skipping)) = (&read, &mut skipping)
            && let Some((log, runtime)) = repairable(log).zip(saved.of.and_then(|(engines, _)| engines.runtime.get()))
            && let Inspected::Damaged(damage) =
                runtime.blocking(move || log.inspect(from..state.end, 0)).await.map_err(RecoverError::Log)?
            && let is_known = recovering.skip_damaged(&damage, false)
            && (is_known || recovering.skip_damaged(&damage, skipping.is_blind))
        {
            if !is_known {
                skipping.unknown.get_or_insert(from..from).end = damage.offsets.end;
            }
            skipping.skipped.push(from);
            continue;
        }
        let chunk = read.map_err(RecoverError::Log)?;
        for batch in batch::batches(&chunk.bytes) {
            recovering.replay(&batch.map_err(RecoverError::NotBatches)?);
        }
        recovering.skip_to(if chunk.bytes.is_empty() { state.end } else { chunk.next_offset });
    }
    Ok(recovering)
}

/// Replays batches that the engine has checked and that are in memory, without copying their records. After a crash, that copy
/// would take a third of the start.
fn replay_headers(part: &InFile, recovering: &mut Recovering) -> Option<()> {
    let mut position = part.position;
    while position < part.position + part.bytes as u64 {
        let mut bytes = [0; BEGINNING_BYTES];
        let read = rustix::io::pread(&part.file, &mut bytes, position).ok()?;
        let header = Header::parse_beginning(&bytes[..read]).ok()?;
        let marker = match header.attributes.is_control() {
            true => EndMarker::read(&header, bytes[..read].get(HEADER_BYTES..header.size_bytes())?),
            false => None,
        };
        recovering.replay_parts(&header, marker);
        position += header.size_bytes() as u64;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};
    use chronik_core::ids::{LeaderEpoch, LogId, Offset, ProducerId, TopicId};
    use chronik_core::pending::Done;
    use chronik_core::time::Timestamp;
    use chronik_core::wal::{OpenMode, OpenOptions, Run, WalEngine};
    use chronik_storage_segment::{SegmentEngine, SegmentOptions};

    #[tokio::test(flavor = "multi_thread")]
    async fn the_headers_alone_give_the_same_state_as_whole_batches() {
        let home = tempfile::tempdir().expect("a directory");
        let options = SegmentOptions { format: 2, tail_cache_bytes: 0, ..SegmentOptions::default() };
        let engine = SegmentEngine::start(home.path().to_owned(), options).expect("starts");
        let how = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 3 << 20 };
        let log = engine.open(LogId { topic: TopicId([7; 16]), partition: 0 }, how).await.expect("a new log");
        let mut batches = Vec::new();
        for number in 0..200 {
            let producer = ProducerId(number / 4 % 3);
            let mut batch = if number % 4 == 3 {
                EndMarker { commits: number % 5 == 0, coordinator_epoch: 1 }.to_batch(producer, 0, Timestamp(1))
            } else {
                let mut builder = Builder::new(Timestamp(1)).idempotent(producer, 0, number as i32).transactional();
                builder.push(&RecordOut { value: Some(&[7; 70_000]), ..RecordOut::default() });
                builder.build()
            };
            let (base, epoch) = (Offset(number), LeaderEpoch(number as i32 / 70));
            (batch.header.base_offset, batch.header.leader_epoch) = (base, epoch);
            let run =
                Run { base, next_offset: base + 1, epoch, max_timestamp: Timestamp(1), bytes: batch.to_payload() };
            log.append(run, Done::ignored()).expect("accepted");
            log.write_queued();
            batches.push(batch);
            if number == 0 {
                // The log has format 2 when this is stored.
                Pending::start(|done| log.meta_put(Vec::new(), done)).await.expect("stored");
            }
        }
        let mut expected = Recovering::new(log.state(), None);
        batches.iter().for_each(|batch| expected.replay(batch));
        let expected = expected.finish(Timestamp(2)).checkpoint;
        // The engine decides which parts are read whole.
        let Ok(recovering) = recover(&log).await else { panic!("the log is intact") };
        assert_eq!(recovering.finish(Timestamp(2)).checkpoint, expected);

        let bytes: Vec<u8> = batches.iter().flat_map(|batch| batch.to_payload().to_bytes()).collect();
        let path = home.path().join("batches");
        std::fs::write(&path, &bytes).expect("written");
        let file = Arc::new(std::fs::File::open(path).expect("opened"));
        let mut recovering = Recovering::new(log.state(), None);
        assert_eq!(replay_headers(&InFile { file, position: 0, bytes: bytes.len() }, &mut recovering), Some(()));
        assert_eq!(recovering.finish(Timestamp(2)).checkpoint, expected);
    }
}
