//! Reads a file of batches, and checks each of them.

use crate::BackupError;
use crate::manifest::Part;
use crate::store::Content;
use chronik_core::batch::{Batch, HEADER_BYTES, Header};
use chronik_core::crc32c::crc32c_append;
use std::io::Read;
use std::path::PathBuf;

pub struct PartReader {
    path: PathBuf,
    file: Box<dyn Read>,
    expected: Part,
    /// What was read so far.
    found: Part,
}

impl PartReader {
    pub fn new(content: Content, expected: Part) -> Self {
        let mut found = Part { end: expected.base, ..expected };
        (found.file.bytes, found.file.crc32c) = (0, 0);
        Self { path: content.path, file: content.reader, expected, found }
    }

    /// The next batch. The file as a whole is only known to be intact when this returns `None`.
    pub fn next_batch(&mut self) -> Result<Option<Batch>, BackupError> {
        let (path, found) = (&self.path, &mut self.found);
        let left = self.expected.file.bytes - found.file.bytes;
        if left == 0 {
            let is_intact = *found == self.expected;
            return if is_intact { Ok(None) } else { Err(BackupError::damaged(path, "its checksum is wrong")) };
        }
        let offset = found.end;
        let damaged = |why: &str| BackupError::damaged(path, format!("the batch at offset {offset} {why}"));
        let mut fields = [0; HEADER_BYTES];
        if left < HEADER_BYTES as u64 {
            return Err(damaged("is incomplete"));
        }
        self.file.read_exact(&mut fields).map_err(BackupError::io(path))?;
        let header = Header::parse_beginning(&fields).map_err(|_| damaged("has an invalid header"))?;
        if header.size_bytes() as u64 > left {
            return Err(damaged("is longer than the rest of the file"));
        }
        if header.base_offset.0 != offset || header.last_offset_delta < 0 {
            return Err(damaged("has other offsets"));
        }
        if !(0..=self.expected.last_epoch).contains(&header.leader_epoch.0) {
            return Err(damaged("has another leader epoch"));
        }
        let mut records = vec![0; header.size_bytes() - HEADER_BYTES];
        self.file.read_exact(&mut records).map_err(BackupError::io(path))?;
        let batch = Batch { header, records: records.into() };
        if !batch.is_intact() {
            return Err(damaged("has a wrong checksum"));
        }
        found.file.crc32c = crc32c_append(crc32c_append(found.file.crc32c, &fields), &batch.records);
        found.file.bytes += header.size_bytes() as u64;
        (found.end, found.last_epoch) = (header.next_offset().0, header.leader_epoch.0);
        Ok(Some(batch))
    }
}
