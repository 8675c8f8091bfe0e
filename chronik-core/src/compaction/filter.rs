//! Decides which records of a batch remain, and builds the batch without the others.
//!
//! **Tombstones.** A record without a value deletes its key. It is kept for `delete.retention.ms` after the compaction that
//! first finds it, so that consumers that have read an older value learn of the deletion. As in Kafka, the end of this
//! time is stored in the batch (KIP-534): an attribute says that the base timestamp is this *delete horizon*. Readers need
//! not know this, because the timestamps of the records are relative to the base timestamp anyway.

use super::KeyMap;
use crate::batch::{Header, NotARecord, Record, Records, put_varint};
use crate::ids::Offset;
use crate::time::Timestamp;

/// The result of filtering a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterResult {
    /// Every record. The batch is unchanged.
    All,
    /// These records, uncompressed. Length, codec and checksum of the header are not set.
    Some {
        header: Header,
        records: Vec<u8>,
    },
    Nothing,
}

/// Selects the records that a compaction keeps.
#[derive(Debug)]
pub struct Filter {
    pub keys: KeyMap,
    /// When the compaction began.
    pub now: Timestamp,
    pub delete_retention_ms: i64,
    /// No tombstone or marker is removed from this offset on, whatever its age.
    pub(super) keeps_tombstones_from: Offset,
    /// The offset after the last removed one. Tombstones that a later record replaces do not count.
    pub(super) removed_tombstones_end: Offset,
}

impl Filter {
    pub fn new(keys: KeyMap, now: Timestamp, delete_retention_ms: i64) -> Self {
        Self {
            keys,
            now,
            delete_retention_ms,
            keeps_tombstones_from: Offset(i64::MAX),
            removed_tombstones_end: Offset::ZERO,
        }
    }

    /// Whether a tombstone or marker of this batch has been kept long enough.
    fn has_expired(&self, header: &Header, offset: Offset) -> bool {
        offset < self.keeps_tombstones_from && header.delete_horizon().is_some_and(|horizon| horizon <= self.now)
    }

    /// Whether a record at `offset` is the last one of its key, or was added after the keys were read. Records without
    /// a key are removed, as in Kafka: a compacted topic accepts none, but it may have been another topic before.
    fn is_latest(&self, key: Option<&[u8]>, offset: Offset) -> bool {
        offset >= self.keys.end() || key.is_some_and(|key| self.keys.latest(key).is_none_or(|latest| offset >= latest))
    }

    /// Selects the records of a batch. `records` are its decompressed records. The record at the offset `last` remains in any case.
    pub fn apply(&mut self, header: &Header, records: &[u8], last: Option<Offset>) -> Result<FilterResult, NotARecord> {
        let horizon = header.delete_horizon();
        let mut all = Records::new(records);
        let (mut kept, mut count, mut has_tombstones) = (Vec::new(), 0, false);
        let mut max_timestamp = Timestamp::NONE;
        let mut from = 0;
        while let Some(record) = all.next() {
            let record = record?;
            let upto = records.len() - all.remaining();
            let offset = header.base_offset + i64::from(record.offset_delta);
            let is_tombstone = record.value.is_none();
            let has_expired = is_tombstone && offset < self.keys.end() && self.has_expired(header, offset);
            let is_latest = self.is_latest(record.key, offset);
            if last == Some(offset) || is_latest && !has_expired {
                has_tombstones |= is_tombstone;
                count += 1;
                max_timestamp = max_timestamp.max(timestamp(header, &record));
                kept.push(from..upto);
            } else if is_latest {
                self.removed_tombstones_end = offset + 1;
            }
            from = upto;
        }
        // Older values may remain of keys that were not read. Their tombstones are found again.
        let is_read = header.next_offset() <= self.keys.end();
        let new_horizon = (has_tombstones && horizon.is_none() && is_read)
            .then(|| Timestamp(self.now.0.saturating_add(self.delete_retention_ms)));
        if count == 0 {
            return Ok(FilterResult::Nothing);
        }
        if count == header.records_count && new_horizon.is_none() {
            return Ok(FilterResult::All);
        }
        let mut header = Header { records_count: count, ..*header };
        if !header.attributes.is_log_append_time() {
            header.max_timestamp = max_timestamp;
        }
        let mut remaining = Vec::with_capacity(kept.iter().map(ExactSizeIterator::len).sum());
        match new_horizon {
            None => kept.into_iter().for_each(|range| remaining.extend_from_slice(&records[range])),
            Some(horizon) => {
                for range in kept {
                    move_base(&records[range], header.base_timestamp, horizon, &mut remaining)?;
                }
                header = header.with_delete_horizon(horizon);
            }
        }
        Ok(FilterResult::Some { header, records: remaining })
    }

    /// Decides about the marker of a transaction of which no batch is left. It is kept as long as a tombstone, for replicas
    /// that have such a batch.
    pub fn apply_to_marker(&mut self, header: &Header, records: &[u8]) -> Result<FilterResult, NotARecord> {
        if self.has_expired(header, header.base_offset) {
            self.removed_tombstones_end = header.next_offset();
            return Ok(FilterResult::Nothing);
        }
        if header.delete_horizon().is_some() {
            return Ok(FilterResult::All);
        }
        let horizon = Timestamp(self.now.0.saturating_add(self.delete_retention_ms));
        let mut moved = Vec::with_capacity(records.len());
        move_base(records, header.base_timestamp, horizon, &mut moved)?;
        Ok(FilterResult::Some { header: header.with_delete_horizon(horizon), records: moved })
    }
}

fn timestamp(header: &Header, record: &Record<'_>) -> Timestamp {
    Timestamp(header.base_timestamp.0.saturating_add(record.timestamp_delta))
}

/// Copies an encoded record for a batch with another base timestamp.
fn move_base(record: &[u8], from: Timestamp, to: Timestamp, out: &mut Vec<u8>) -> Result<(), NotARecord> {
    let (attributes, delta, rest) = Record::split(record)?;
    let mut head = vec![attributes];
    put_varint(&mut head, from.0.wrapping_add(delta).wrapping_sub(to.0));
    put_varint(out, (head.len() + rest.len()) as i64);
    out.extend_from_slice(&head);
    out.extend_from_slice(rest);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Batch, Builder, Compression, RecordOut};

    fn keys(latest: &[(&str, i64)], end: i64) -> KeyMap {
        let mut keys = KeyMap::new(Offset(0), 10, 1 << 20, [1; 16]);
        for (key, offset) in latest {
            keys.put(key.as_bytes(), Offset(*offset)).expect("it is large enough");
        }
        keys.set_end(Offset(end));
        keys
    }

    fn batch(records: &[(&str, Option<&str>)]) -> Batch {
        let mut builder = Builder::new(Timestamp(1_000));
        for (step, (key, value)) in (0..).zip(records) {
            let timestamp = Some(Timestamp(1_000 + 10 * step));
            let headers: [(&[u8], Option<&[u8]>); 1] = [(b"header", Some(b"1"))];
            let (key, value) = (Some(key.as_bytes()), value.map(str::as_bytes));
            builder.push(&RecordOut { timestamp, key, value, headers: &headers });
        }
        builder.build()
    }

    /// The records of a batch: offset, timestamp, key and value.
    fn read(batch: &Batch) -> Vec<(i64, i64, String, Option<String>)> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let read = |record: Result<Record<'_>, NotARecord>| {
            let record = record.expect("a record");
            assert_eq!(record.headers().count(), 1);
            let offset = batch.header.base_offset + i64::from(record.offset_delta);
            (offset.0, timestamp(&batch.header, &record).0, text(record.key.unwrap_or(b"")), record.value.map(text))
        };
        Records::new(&batch.records).map(read).collect()
    }

    fn apply(keys: KeyMap, now: i64, batch: &Batch) -> Option<Batch> {
        let mut filter = Filter::new(keys, Timestamp(now), 500);
        match filter.apply(&batch.header, &batch.records, None).expect("valid records") {
            FilterResult::All => Some(batch.clone()),
            FilterResult::Some { header, records } => {
                let left = Batch { header, records: Default::default() };
                Some(left.with_records(Compression::None, records.into()))
            }
            FilterResult::Nothing => None,
        }
    }

    #[test]
    fn only_the_last_record_of_each_key_remains_with_its_offset_and_timestamp() {
        let whole = batch(&[("a", Some("1")), ("b", Some("2")), ("a", Some("3")), ("c", Some("4"))]);
        let left = apply(keys(&[("a", 2), ("b", 9), ("c", 3)], 10), 0, &whole).expect("two records remain");
        let value = |text: &str| Some(text.to_owned());
        assert_eq!(read(&left), [(2, 1_020, "a".into(), value("3")), (3, 1_030, "c".into(), value("4"))]);
        assert_eq!((left.header.last_offset(), left.header.records_count), (Offset(3), 2));
        assert_eq!(left.header.max_timestamp, Timestamp(1_030));
        assert!(left.is_intact());
        assert_eq!(apply(keys(&[("a", 7), ("b", 7), ("c", 7)], 10), 0, &whole), None);
        assert_eq!(apply(keys(&[], 10), 0, &whole), Some(whole.clone()), "no later record has these keys");
        assert_eq!(
            apply(keys(&[("a", 2)], 1), 0, &whole).map(|left| left.header.records_count),
            Some(3),
            "after the end"
        );
    }

    #[test]
    fn a_tombstone_is_kept_for_a_time_after_its_first_compaction() {
        let whole = batch(&[("a", None), ("b", Some("2"))]);
        let keys = || keys(&[("a", 0), ("b", 1)], 10);
        let first = apply(keys(), 5_000, &whole).expect("both records remain");
        assert_eq!(first.header.delete_horizon(), Some(Timestamp(5_500)));
        assert_eq!(read(&first), read(&whole), "the timestamps stay the same");
        assert_eq!(apply(keys(), 5_499, &first), Some(first.clone()), "the time does not begin again");
        let last = apply(keys(), 5_500, &first).expect("one record remains");
        assert_eq!(read(&last), read(&whole)[1..]);
        assert!(last.is_intact());
        assert_eq!(last.header.base_timestamp, Timestamp(5_500));
    }

    #[test]
    fn the_time_of_a_tombstone_begins_when_all_keys_of_its_batch_were_read() {
        let whole = batch(&[("a", Some("1")), ("b", None)]);
        assert_eq!(apply(keys(&[("a", 0)], 1), 5_000, &whole), Some(whole.clone()));
        let left = apply(keys(&[("a", 0), ("b", 1)], 2), 5_000, &whole).expect("both records remain");
        assert_eq!(left.header.delete_horizon(), Some(Timestamp(5_500)));
    }

    #[test]
    fn records_without_a_key_are_removed_and_invalid_records_are_an_error() {
        let mut builder = Builder::new(Timestamp(1));
        builder.push(&RecordOut { value: Some(b"v"), ..RecordOut::default() });
        let keyless = builder.build();
        assert_eq!(apply(keys(&[], 10), 0, &keyless), None);
        assert_eq!(apply(keys(&[], 0), 0, &keyless), Some(keyless.clone()));
        let mut filter = Filter::new(keys(&[], 10), Timestamp(0), 0);
        assert!(filter.apply(&keyless.header, &keyless.records[1..], None).is_err());
    }
}
