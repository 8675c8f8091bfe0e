//! Writes a damaged segment or log again, from its own intact batches and from copies of the others.

use super::sources::{Found, Sources};
use chronik_core::batch::{Batch, batches};
use chronik_core::ids::Offset;
use chronik_core::pending::Pending;
use chronik_core::repair::giving_up::LostRange;
use chronik_core::wal::repair::{CorruptData, Damage, Inspected, Rewrite};
use chronik_core::wal::{Cause, Run, WalError};
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::damage::repairable;
use chronik_replicas::partitions::future_logs::Patches;
use chronik_replicas::partitions::inspecting::StoredLog;
use std::collections::BTreeMap;
use std::ops::Range;

/// Missing segments become one. A log that lacks more is filled again.
const SEGMENT_BYTES_MAX: u64 = 4 << 30;
/// The copies for one log in a plug-in. They stay in memory until the log is rebuilt.
const PATCHES_BYTES_MAX: usize = 64 << 20;

/// The batches for ranges that are given up, by their first offsets.
pub(super) type Substitutes = BTreeMap<Offset, Vec<Batch>>;

/// The parts of a damaged range of which there is no usable copy. With `stops`, returns `None` at the first copy.
pub(super) async fn lacking(sources: &mut Sources<'_>, mut damage: Damage, stops: bool) -> Option<Vec<Range<Offset>>> {
    let mut lacking = Vec::new();
    while !damage.offsets.is_empty() {
        damage.offsets.start = match sources.find(&damage).await {
            Found::Batches(_) if stops => return None,
            Found::Batches(found) => found.last()?.header.next_offset(),
            Found::Nothing(end) => {
                lacking.push(damage.offsets.start..end);
                end
            }
        };
    }
    Some(lacking)
}

/// The best known content of a range, piece by piece.
struct Content<'a, 'b> {
    sources: &'a mut Sources<'b>,
    substitutes: &'a Substitutes,
    left: Range<Offset>,
    /// The rest of a damaged range.
    damage: Option<Damage>,
}

impl Content<'_, '_> {
    async fn next(&mut self) -> Result<Option<Result<Vec<Batch>, Damage>>, WalError> {
        let damage = match self.damage.take().filter(|damage| !damage.offsets.is_empty()) {
            Some(damage) => damage,
            None => match self.sources.own.next(&mut self.left).await? {
                None => return Ok(None),
                Some(Inspected::Damaged(damage)) => damage,
                Some(Inspected::Intact(chunk)) => {
                    let all = batches(&chunk.bytes).collect::<Result<_, _>>();
                    return Ok(Some(Ok(all.map_err(|why| WalError::Io(Cause::new(why)))?)));
                }
            },
        };
        let Range { start, end } = damage.offsets;
        let found = match self.substitutes.get(&start) {
            Some(substitutes) => Found::Batches(substitutes.clone()),
            None => self.sources.find(&damage).await,
        };
        let (next, piece) = match found {
            Found::Batches(found) => (found.last().map_or(end, |last| last.header.next_offset()), Ok(found)),
            // One run is not divided.
            Found::Nothing(_) if matches!(damage.corrupt_data, CorruptData::Run { .. }) => (end, Err(damage.clone())),
            Found::Nothing(next) => (next, Err(Damage { offsets: start..next, ..damage.clone() })),
        };
        self.left.start = self.left.start.max(next);
        self.damage = Some(Damage { offsets: next..end, ..damage });
        Ok(Some(piece))
    }
}

/// Finds the batches for lost ranges, in their order. That reads the log from its start.
pub(super) async fn substitutes(
    sources: &mut Sources<'_>,
    partition: &Partition,
    lost: &[Range<Offset>],
) -> Result<Substitutes, WalError> {
    let mut all = Substitutes::new();
    for offsets in lost {
        let mut range = LostRange::new(offsets.clone(), partition.all_aborted().ok_or(WalError::Closed)?);
        let left = Offset::ZERO..partition.stored_status().high_watermark;
        let (mut content, mut at) = (Content { sources, substitutes: &all, left, damage: None }, Offset::ZERO);
        while range.needs(at)
            && let Some(piece) = content.next().await?
        {
            for batch in piece.iter().flatten() {
                range.record(batch);
                at = batch.header.next_offset();
            }
        }
        all.insert(offsets.start, range.into_batches(&partition.with_epochs(|epochs, _| epochs.clone())));
    }
    Ok(all)
}

/// The batches for the damaged ranges of a log that is rebuilt, which needs space for the whole log. `None` if one has
/// no copy.
pub(super) async fn patches(
    sources: &mut Sources<'_>,
    damaged: Vec<Range<Offset>>,
    substitutes: &Substitutes,
) -> Result<Option<Patches>, WalError> {
    let mut patches = Patches::default();
    let mut bytes = 0;
    for left in damaged {
        let mut from = left.start;
        let mut content = Content { sources, substitutes, left, damage: None };
        while let Some(piece) = content.next().await? {
            let Ok(found) = piece else { return Ok(None) };
            for batch in found {
                bytes += size_of::<Run>() + batch.header.size_bytes();
                patches.add(from, &batch);
                from = batch.header.next_offset();
            }
            if bytes > PATCHES_BYTES_MAX {
                return Err(WalError::Io(Cause::new(format!(
                    "more than {} MiB of a log in a plug-in are damaged. Repair another replica first, or put intact files back",
                    PATCHES_BYTES_MAX >> 20
                ))));
            }
        }
    }
    Ok(Some(patches))
}

/// The offsets of the segment with this one, and whether it is sealed.
pub(super) fn segment_of(stored: &StoredLog, offset: Offset) -> Option<(Range<Offset>, bool)> {
    let segment = stored.log.segmented()?.segments().into_iter().find(|segment| segment.end > offset)?;
    Some((segment.base..segment.end, segment.sealed))
}

/// Rewrites the segment with this offset. Returns [`WalError::Corrupt`] if that would lose the corrupt data of a range
/// without a copy.
pub(super) async fn rewrite(
    sources: &mut Sources<'_>,
    partition: Option<&Partition>,
    offset: Offset,
    substitutes: &Substitutes,
) -> Result<(), WalError> {
    let own = sources.own;
    let log = &own.log;
    if let Some((_, false)) = segment_of(sources.own, offset) {
        match partition {
            Some(partition) => partition.roll().await,
            None => log.segmented().into_iter().for_each(|log| log.roll()),
        }
    }
    let ((segment, _), engine) = segment_of(sources.own, offset).zip(repairable(&**log)).ok_or(WalError::Closed)?;
    Pending::start(|done| log.sync(segment.end, done)).await?;
    let (left, end) = (segment.clone(), segment.start);
    let mut output = Output { rewrite: own.blocking(move || engine.rewrite(segment)).await?, end, bytes: 0 };
    // The epochs must be those of this segment. The engine notices later truncations.
    if let Some((epochs, partition)) = sources.epochs.as_mut().zip(partition) {
        partition.all_aborted().ok_or(WalError::Closed)?;
        *epochs = partition.with_epochs(|epochs, _| epochs.clone());
    }
    let mut content = Content { sources, substitutes, left, damage: None };
    while let Some(piece) = content.next().await? {
        output = own.blocking(move || output.write(piece).map(|()| output)).await?;
    }
    own.blocking(move || output.rewrite.commit()).await
}

struct Output {
    rewrite: Box<dyn Rewrite>,
    end: Offset,
    bytes: u64,
}

impl Output {
    fn write(&mut self, piece: Result<Vec<Batch>, Damage>) -> Result<(), WalError> {
        let found = match piece {
            Ok(found) => found,
            Err(damage) => {
                self.end = damage.offsets.end;
                return self.rewrite.keep(damage);
            }
        };
        for batch in found {
            let run = Run { bytes: batch.to_payload(), ..batch.to_run(self.end) };
            (self.end, self.bytes) = (run.next_offset, self.bytes + run.bytes.len() as u64);
            self.rewrite.append(run)?;
        }
        match self.bytes > SEGMENT_BYTES_MAX {
            true => Err(WalError::Io(Cause::new("the missing records are too many for one segment"))),
            false => Ok(()),
        }
    }
}
