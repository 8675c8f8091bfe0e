//! Reads the keys of batches, and rewrites batches without the records that a compaction removes.

use super::KeyMap;
use super::filter::{Filter, FilterResult};
use super::gaps::{Gaps, emptied, is_filler};
use super::history::{Markers, ProducerHistory};
use crate::batch::{Batch, Compression, EndMarker, NotARecord, Records};
use crate::ids::Offset;
use crate::partition::removal::Removal;
use bytes::Bytes;
use std::sync::Arc;

/// Compresses and decompresses the records of batches.
pub trait Codecs {
    /// Returns the decompressed records; `None` if they exceed the memory for one batch. The error is a description.
    fn inflate(&self, batch: &Batch) -> Result<Option<Bytes>, String>;

    fn deflate(&self, codec: Compression, records: Bytes) -> Result<Bytes, String>;
}

/// A batch whose records cannot be read. It must not be removed, so its log cannot be compacted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the batch at offset {at} cannot be read: {why}")]
pub struct Unreadable {
    pub at: Offset,
    pub why: String,
}

/// The records of a batch whose records may be removed.
fn inflate(batch: &Batch, codecs: &impl Codecs) -> Result<Option<Bytes>, Unreadable> {
    codecs.inflate(batch).map_err(|why| Unreadable { at: batch.header.base_offset, why })
}

/// Adds the keys of a batch to the map. Returns `false` if the map is full. Its end is then the first record that is
/// missing.
pub fn read_keys(
    keys: &mut KeyMap,
    batch: &Batch,
    history: &ProducerHistory,
    codecs: &impl Codecs,
) -> Result<bool, Unreadable> {
    let header = &batch.header;
    if !header.attributes.is_control()
        && header.records_count > 0
        && !history.is_aborted(header)
        && let Some(records) = inflate(batch, codecs)?
    {
        for record in Records::new(&records) {
            let record = record.map_err(|why| Unreadable { at: header.base_offset, why: why.to_string() })?;
            let offset = header.base_offset + i64::from(record.offset_delta);
            if let Some(key) = record.key.filter(|_| offset >= keys.end())
                && keys.put(key, offset).is_err()
            {
                keys.set_end(offset);
                return Ok(false);
            }
        }
    }
    keys.set_end(header.next_offset());
    Ok(true)
}

/// Rewrites the batches of a log from its start on.
#[derive(Debug)]
pub struct Rewriter {
    filter: Filter,
    markers: Markers,
    gaps: Gaps,
    removes: bool,
    removed_aborts: Vec<Offset>,
    /// The offset of the last record that consumers can read.
    last: Option<Offset>,
}

impl Rewriter {
    pub fn new(filter: Filter, history: Arc<ProducerHistory>) -> Self {
        Self {
            filter,
            markers: Markers::new(history),
            gaps: Gaps::default(),
            removes: false,
            removed_aborts: Vec::new(),
            last: None,
        }
    }

    /// Keeps the record or marker before `end`, the offset up to which all consumers can read. Some clients, such as librdkafka,
    /// move their position only with a record or a marker, and would never reach that offset. Kafka keeps its last record because
    /// it never compacts the newest segment.
    ///
    /// An aborted record is removed in any case, because consumers of committed records skip it.
    #[must_use]
    pub fn keeping_last_before(self, end: Offset) -> Self {
        Self { last: Some(Offset(end.0 - 1)), ..self }
    }

    /// Keeps all further tombstones and markers from this offset on.
    pub fn keep_tombstones_from(&mut self, offset: Offset) {
        self.filter.keeps_tombstones_from = self.filter.keeps_tombstones_from.min(offset);
    }

    /// Passes on the retained part of the batch, and of the removed batches before it.
    pub fn add(&mut self, batch: Batch, codecs: &impl Codecs, out: &mut Vec<Batch>) -> Result<(), Unreadable> {
        let header = &batch.header;
        let is_control = header.attributes.is_control();
        let is_removable_marker = self.markers.add(&batch) && self.last != Some(header.last_offset());
        let history = &self.markers.history;
        let unreadable = |why: NotARecord| Unreadable { at: header.base_offset, why: why.to_string() };
        let filter_result = if header.records_count == 0 && !is_control {
            FilterResult::Nothing
        } else if header.base_offset >= self.filter.keys.end() || is_control && !is_removable_marker {
            FilterResult::All
        } else if is_control {
            self.filter.apply_to_marker(header, &batch.records).map_err(unreadable)?
        } else if history.is_aborted(header) {
            FilterResult::Nothing
        } else if let Some(records) = inflate(&batch, codecs)? {
            self.filter.apply(header, &records, self.last).map_err(unreadable)?
        } else {
            // The records are too large to be held in memory. They may have a value of any key, so a later tombstone of this
            // key must stay.
            self.filter.keeps_tombstones_from = Offset::ZERO;
            FilterResult::All
        };
        let remaining = match filter_result {
            FilterResult::All => batch,
            FilterResult::Some { header, records } => {
                self.removes = true;
                let codec = header.attributes.compression().unwrap_or_default();
                let unreadable = |why| Unreadable { at: header.base_offset, why };
                let records = codecs.deflate(codec, records.into()).map_err(unreadable)?;
                Batch { header, records: Bytes::new() }.with_records(codec, records)
            }
            FilterResult::Nothing if history.is_kept(header) => {
                self.removes |= header.records_count > 0;
                emptied(&batch)
            }
            FilterResult::Nothing => {
                self.removes |= !is_filler(header);
                if is_control && EndMarker::of(&batch).is_some_and(|marker| !marker.commits) {
                    self.removed_aborts.push(header.base_offset);
                }
                out.extend(self.gaps.add(header));
                return Ok(());
            }
        };
        out.extend(self.gaps.close());
        out.push(remaining);
        Ok(())
    }

    /// Ends a segment: passes on the removed batches at its end. Returns whether anything was removed from it.
    pub fn end_segment(&mut self, out: &mut Vec<Batch>) -> bool {
        out.extend(self.gaps.close());
        std::mem::take(&mut self.removes)
    }

    /// The tombstones and markers that were removed since the last call, if there are any.
    pub fn take_removal(&mut self) -> Option<Removal> {
        let end = std::mem::take(&mut self.filter.removed_tombstones_end);
        (end > Offset::ZERO).then(|| Removal { end, aborts: std::mem::take(&mut self.removed_aborts) })
    }
}
