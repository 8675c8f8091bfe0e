//! The format of the metadata log: one Kafka record batch per run, and one metadata record per Kafka record, so that
//! each metadata record has an offset.
//!
//! Metadata records have no key. A snapshot is a sequence of records with keys: `begin`, the records of the image,
//! `end`. It may span several runs, and no other records are between them. A log starts either with the first record
//! ever written or with a snapshot, since the records before a snapshot are deleted only when the whole snapshot is
//! durable. Other snapshots, complete or not, repeat known content and are skipped.
//!
//! A record with the key `moved-to-cluster` ends the log: the broker has grown into a cluster, whose Raft log continues
//! the metadata. Earlier releases refuse that key, so they do not serve the outdated metadata.
//!
//! A record with the key `restoring` begins the log until a restore is complete. All releases refuse it.

use bytes::Bytes;
use chronik_core::batch::{self, Builder, RecordOut, Records};
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::records::NotARecord;
use chronik_core::metadata::{ApplyError, ClusterDefaults, Delta, Image, Position, Record};
use chronik_core::payload::Payload;
use chronik_core::pending::Pending;
use chronik_core::time::Timestamp;
use chronik_core::wal::{ReadRange, Run, Wal, WalError};

/// Bytes read at a time.
const READ_BYTES: usize = 1 << 20;
/// The approximate size of a snapshot's runs, since engines limit the size of a run.
const SNAPSHOT_RUN_BYTES: usize = 1 << 20;

const BEGIN: &[u8] = b"snapshot-begin";
const PART: &[u8] = b"snapshot";
const END: &[u8] = b"snapshot-end";
const MOVED: &[u8] = b"moved-to-cluster";
const RESTORING: &[u8] = b"restoring";

/// Why the log cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error("it cannot be read")]
    Log(#[from] WalError),
    #[error("there is no valid record batch at offset {offset}: {why}")]
    NotABatch { offset: Offset, why: String },
    #[error("the record at offset {offset} is not supported by this release")]
    NotARecord { offset: Offset, source: NotARecord },
    #[error("the record at offset {offset} is inconsistent with earlier records")]
    Apply { offset: Offset, source: ApplyError },
    #[error("it begins at offset {0}, and what came before is not there")]
    NoBeginning(Offset),
    #[error("a restore has not finished")]
    Restoring,
}

/// Encodes metadata records as one run.
pub fn facts(base: Offset, epoch: LeaderEpoch, now: Timestamp, records: &[Record]) -> Run {
    let mut builder = Builder::new(now);
    for record in records {
        builder.push(&RecordOut { value: Some(&record.to_bytes()), ..RecordOut::default() });
    }
    run(base, epoch, now, builder)
}

/// Encodes an image as the runs of a snapshot.
pub fn snapshot(image: &Image, now: Timestamp) -> Vec<Run> {
    let Position { next, epoch } = image.position();
    let mut base = next;
    let mut runs = Vec::new();
    let mut builder = Builder::new(now);
    let begin = [(BEGIN, Vec::new())];
    let parts = image.to_records().into_iter().map(|record| (PART, record.to_bytes()));
    for (key, value) in begin.into_iter().chain(parts).chain([(END, Vec::new())]) {
        if builder.size_bytes() > SNAPSHOT_RUN_BYTES {
            let full = run(base, epoch, now, std::mem::replace(&mut builder, Builder::new(now)));
            base = full.next_offset;
            runs.push(full);
        }
        builder.push(&RecordOut { key: Some(key), value: Some(&value), ..RecordOut::default() });
    }
    runs.push(run(base, epoch, now, builder));
    runs
}

/// Encodes the record that ends the log of this image.
pub fn moved(image: &Image, now: Timestamp) -> Run {
    sentinel(MOVED, image.position(), now)
}

/// Encodes the record that begins the log of an unfinished restore.
pub fn restoring(now: Timestamp) -> Run {
    sentinel(RESTORING, Position::default(), now)
}

fn sentinel(key: &[u8], Position { next, epoch }: Position, now: Timestamp) -> Run {
    let mut builder = Builder::new(now);
    builder.push(&RecordOut { key: Some(key), value: Some(&[]), ..RecordOut::default() });
    run(next, epoch, now, builder)
}

/// Builds a run. `builder` must contain at least one record.
fn run(base: Offset, epoch: LeaderEpoch, now: Timestamp, builder: Builder) -> Run {
    let mut batch = builder.build();
    // The checksum covers neither field.
    batch.header.base_offset = base;
    batch.header.leader_epoch = epoch;
    Run { base, next_offset: batch.header.next_offset(), epoch, max_timestamp: now, bytes: batch.to_payload() }
}

/// Replays the log.
pub async fn replay(log: &dyn Wal, defaults: ClusterDefaults) -> Result<Replayed, ReplayError> {
    let state = log.state();
    let mut replay = Replay {
        blank: Image::empty(defaults.clone()),
        image: (state.start == Offset::ZERO).then(|| Image::empty(defaults)),
        building: None,
        facts: 0,
        has_moved: false,
    };
    let mut from = state.start;
    while from < state.end {
        let range = ReadRange { from, upto: state.end, max_bytes: READ_BYTES, min_one: true };
        let chunk = Pending::start(|done| log.read(range, done)).await?;
        replay.chunk(&chunk.bytes)?;
        if chunk.next_offset <= from {
            return Err(ReplayError::NoBeginning(from));
        }
        from = chunk.next_offset;
    }
    let image = replay.image.ok_or(ReplayError::NoBeginning(state.start))?;
    // An incomplete snapshot at the end also uses offsets.
    let epoch = image.position().epoch.max(state.last_epoch);
    Ok(Replayed {
        image: image.at(Position { next: state.end, epoch }),
        facts: replay.facts,
        has_moved: replay.has_moved,
    })
}

/// The result of a replay.
#[derive(Debug)]
pub struct Replayed {
    pub image: Image,
    /// The number of records since the start of the log or the last complete snapshot, which the next start would
    /// replay.
    pub facts: u64,
    /// The log has ended, and `image` is outdated.
    pub has_moved: bool,
}

struct Replay {
    blank: Image,
    /// `None` in a log that starts with a snapshot, until the snapshot was read.
    image: Option<Image>,
    building: Option<Image>,
    facts: u64,
    has_moved: bool,
}

impl Replay {
    fn chunk(&mut self, bytes: &Payload) -> Result<(), ReplayError> {
        for batch in batch::batches(bytes) {
            let next = self.image.as_ref().map_or(Offset::ZERO, |image| image.position().next);
            let batch = batch.map_err(|why| ReplayError::NotABatch { offset: next, why: why.to_string() })?;
            let base = batch.header.base_offset;
            for record in Records::new(&batch.records) {
                let record = record.map_err(|why| ReplayError::NotABatch { offset: base, why: why.to_string() })?;
                let offset = base + i64::from(record.offset_delta);
                let value = Bytes::copy_from_slice(record.value.unwrap_or_default());
                self.record(offset, batch.header.leader_epoch, record.key, &value)?;
            }
        }
        Ok(())
    }

    fn record(
        &mut self,
        offset: Offset,
        epoch: LeaderEpoch,
        key: Option<&[u8]>,
        value: &[u8],
    ) -> Result<(), ReplayError> {
        let read = || Record::from_bytes(value).map_err(|source| ReplayError::NotARecord { offset, source });
        let applied = |outcome: Result<(), ApplyError>| outcome.map_err(|source| ReplayError::Apply { offset, source });
        match key {
            None => {
                // After a crash during a snapshot, other records follow an incomplete one.
                self.building = None;
                let image = self.image.as_mut().ok_or(ReplayError::NoBeginning(offset))?;
                self.facts += 1;
                applied(image.apply(offset, epoch, &read()?, &mut Delta::default()))
            }
            Some(BEGIN) => {
                self.building = Some(self.blank.clone().at(Position { next: offset, epoch }));
                Ok(())
            }
            Some(PART) => match self.building.as_mut() {
                Some(image) => applied(image.apply(offset, epoch, &read()?, &mut Delta::default())),
                None => Err(ReplayError::NoBeginning(offset)),
            },
            Some(END) => {
                let built = self.building.take().ok_or(ReplayError::NoBeginning(offset))?;
                let at = Position { next: offset + 1, epoch };
                self.facts = 0;
                self.image = Some(self.image.take().unwrap_or(built).at(at));
                Ok(())
            }
            Some(MOVED) => {
                self.has_moved = true;
                Ok(())
            }
            Some(RESTORING) => Err(ReplayError::Restoring),
            Some(other) => Err(ReplayError::NotABatch {
                offset,
                why: format!("its key {:?} is not known to this release", String::from_utf8_lossy(other)),
            }),
        }
    }
}

/// Whether replaying the snapshot results in the same image. Checked before records are deleted.
pub fn restores(image: &Image, runs: &[Run]) -> bool {
    let blank = Image::empty(image.defaults().clone());
    let mut replay = Replay { blank, image: None, building: None, facts: 0, has_moved: false };
    let read = runs.iter().try_for_each(|run| replay.chunk(&run.bytes));
    read.is_ok() && replay.image.is_some_and(|restored| restored.has_same_content(image))
}
