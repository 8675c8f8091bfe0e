//! Joins the small files of each partition. Each run adds one, so hourly runs would leave thousands.
//!
//! The last files are joined when they double the first of them. So a byte is copied a few times, and the number of small files
//! grows with the logarithm of the number of runs.

use crate::BackupError;
use crate::manifest::{Inside, LogCopy, Manifest, Part};
use crate::store::{Folder, Store};
use std::ops::Range;

/// A file of this size stays as it is. A joined one has less than twice as much.
const SMALL_BELOW_BYTES: u64 = 8 << 20;
/// The last files of a partition wait until they are so many.
const LAST_FILES_MIN: usize = 4;
/// A run joins up to this much, and four times what it has copied. The originals need their space until it ends, and
/// the backup of an earlier release may consist of small files.
const BYTES_PER_RUN: u64 = 1 << 30;

/// The parts that are due to be joined.
fn due(log: &LogCopy) -> Vec<Range<usize>> {
    let parts = &log.parts;
    let mut groups = Vec::new();
    // Deleted records do not move to a new file.
    let mut first = parts.iter().take_while(|part| part.base < log.start).count();
    while first < parts.len() {
        let mut end = first;
        let mut bytes = 0;
        while bytes < SMALL_BELOW_BYTES && parts.get(end).is_some_and(|part| part.file.bytes < SMALL_BELOW_BYTES) {
            bytes += parts[end].file.bytes;
            end += 1;
        }
        let is_due = if end == parts.len() {
            end - first >= LAST_FILES_MIN && bytes >= 2 * parts[first].file.bytes
        } else {
            end - first > 1
        };
        if is_due {
            groups.push(first..end);
            first = end;
        } else {
            first += 1;
        }
    }
    groups
}

/// Earlier states find their files inside the joined ones.
///
/// Returns the damage of the files that cannot be read. Their groups stay as they are.
pub fn merge(store: &Store, manifest: &mut Manifest, copied_bytes: u64) -> Result<Vec<BackupError>, BackupError> {
    let mut bytes_left = BYTES_PER_RUN + 4 * copied_bytes;
    let mut groups = Vec::new();
    let mut parts = Vec::new();
    for (at, log) in manifest.logs.iter().enumerate() {
        // The last group comes first, so that the positions of the others stay.
        for group in due(log).into_iter().rev() {
            let originals = &log.parts[group.clone()];
            let Some(left) = bytes_left.checked_sub(originals.iter().map(|part| part.file.bytes).sum()) else { break };
            bytes_left = left;
            parts.extend(originals.iter().map(|part| (log.id(), *part)));
            groups.push((at, group));
        }
    }
    let mut contents = store.contents(parts);
    let mut damage = Vec::new();
    for (at, group) in groups {
        let damaged_before = damage.len();
        let mut bytes = Vec::new();
        // All files of a group are taken, so that the next group begins with its own.
        for content in contents.by_ref().take(group.len()) {
            match content {
                Ok(content) => bytes.extend(content),
                Err(why @ (BackupError::Damaged { .. } | BackupError::Io { .. })) => damage.push(why),
                Err(why) => return Err(why),
            }
        }
        if damage.len() > damaged_before {
            continue;
        }
        let folder = Folder::Records(manifest.logs[at].id());
        let file = store.add(manifest, folder, &bytes)?;
        let log = &mut manifest.logs[at];
        let joined = Part { base: log.parts[group.start].base, file, ..log.parts[group.end - 1] };
        let mut position = 0;
        for original in log.parts.splice(group, [joined]) {
            if let Some(outcomes) = &mut log.outcomes {
                outcomes.record_merge(original.file.number, file.number);
            }
            manifest.merged.insert(original.file.number, Inside { file, position });
            position += original.file.bytes;
        }
    }
    Ok(damage)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Stored;

    /// The files that are left after runs of these sizes, and the bytes that were joined.
    fn after(runs: impl Iterator<Item = u64>) -> (usize, u64) {
        let part = |bytes| Part { file: Stored { bytes, ..Stored::default() }, ..Part::default() };
        let mut log = LogCopy::default();
        let mut joined_bytes = 0;
        for bytes in runs {
            log.parts.push(part(bytes));
            for group in due(&log).into_iter().rev() {
                let bytes = log.parts.drain(group.clone()).map(|part| part.file.bytes).sum();
                log.parts.insert(group.start, part(bytes));
                joined_bytes += bytes;
            }
        }
        (log.parts.len(), joined_bytes)
    }

    #[test]
    fn a_file_with_deleted_records_is_joined_with_no_later_one() {
        let file = Stored { bytes: 100, ..Stored::default() };
        let parts = (0..5).map(|at| Part { base: 10 * at, end: 10 * at + 10, file, ..Part::default() }).collect();
        let log = LogCopy { start: 1, parts, ..LogCopy::default() };
        assert_eq!(due(&log).first(), Some(&(1..5)));
    }

    #[test]
    fn a_year_of_hourly_runs_leaves_few_files_and_copies_each_byte_a_few_times() {
        for runs in [168, 720, 8_760] {
            let (files, joined_bytes) = after((0..runs).map(|_| 500));
            assert!(files <= 12 && joined_bytes <= 10 * runs * 500, "{runs}: {files}, {joined_bytes}");
        }
        let (files, _) = after((0..720).map(|run| 100_000 - 100 * run));
        assert!(files <= 20, "runs that shrink leave {files}");
        let (files, _) = after((0..30).flat_map(|_| [SMALL_BELOW_BYTES, 1, 1, 1]));
        assert_eq!(files, 29 * 2 + 4, "the files between large ones are joined");
    }
}
