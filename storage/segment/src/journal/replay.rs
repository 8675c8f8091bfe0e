//! Reads the journal and writes its entries to their segment files.
//!
//! Memory holds only the positions of the entries, 24 bytes for each. Their data is read again when it is written.

use super::format::{self, BLOCK_BYTES, Entry, HEADER_BYTES, Header};
use super::segments::WHOLE_FILE;
use super::{FILES, batch_bytes_max};
use crate::disk::{Disk, DiskFile, Shortage, Wait, read_full, write_all};
use crate::segment::SegmentFile;
use chronik_base::causes::JournalError;
use chronik_base::crc32c::crc32c;
use chronik_base::ids::{LogId, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Larger than any journal file that the options allow.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// The size of a read, unless a batch is larger.
const WINDOW_BYTES: u64 = 1 << 20;
/// Segments that are written before the first of them is synced: a quarter of the fewest descriptors of an engine.
const OPEN_MAX: usize = 16;

/// The valid entries of the journal files. Each file may be missing.
#[derive(Default)]
pub struct Contents {
    files: [Option<Reader>; 2],
    /// The generation of each file that begins with a valid batch.
    pub generations: [Option<u64>; 2],
    /// In the order in which they were written.
    positions: BTreeMap<LogId, BTreeMap<Offset, Vec<FilePosition>>>,
}

/// The data of an entry.
struct FilePosition {
    in_segment: u64,
    in_journal: u32,
    bytes: u32,
    /// After a failed sync, a second read may return other data.
    crc: u32,
    file: u8,
}

/// Reads a journal file from its beginning to its end.
struct Reader {
    file: Arc<dyn DiskFile>,
    file_bytes: u64,
    window: Vec<u8>,
    window_at: u64,
    /// The end of the valid batches that were read.
    end: u64,
    /// Whether a batch of the file's generation has entries, even if it is torn.
    has_entries: bool,
}

impl Reader {
    /// Returns nothing if the file ends earlier.
    fn bytes(&mut self, at: u64, bytes: usize) -> io::Result<&[u8]> {
        let (end, file_end) = (at + bytes as u64, self.file_bytes.min(FILE_BYTES_MAX));
        if end > file_end {
            return Ok(&[]);
        }
        if at < self.window_at || end > self.window_at + self.window.len() as u64 {
            // Two blocks show whether the file is empty, as after a clean shutdown.
            let ahead = if at == 0 { 2 * BLOCK_BYTES } else { WINDOW_BYTES };
            self.window.resize(((at + ahead).clamp(end, file_end) - at) as usize, 0);
            let read = read_full(&*self.file, &mut self.window, at, Wait::Yes).map_err(unreadable)?;
            self.window[read..].fill(0);
            self.window_at = at;
        }
        Ok(&self.window[(at - self.window_at) as usize..][..bytes])
    }

    /// The batch at a position, if it is wanted and its checksum is right.
    fn batch(&mut self, at: u64, is_wanted: impl Fn(&Header) -> bool) -> io::Result<Option<(Header, &[u8])>> {
        let Some(header) = Header::of(self.bytes(at, HEADER_BYTES)?).filter(is_wanted) else { return Ok(None) };
        let batch = self.bytes(at, header.batch_bytes)?;
        Ok(format::is_intact(batch).then_some((header, batch)))
    }

    /// Whether the file has one empty batch.
    fn is_empty(&self) -> bool {
        self.end == BLOCK_BYTES && !self.has_entries
    }
}

fn unreadable(error: io::Error) -> io::Error {
    if crate::disk::Shortage::of(&error).is_some() {
        return error;
    }
    io::Error::new(error.kind(), JournalError::Unreadable(error))
}

fn damaged(name: &str, position: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, JournalError::Damaged { name: name.to_owned(), position })
}

impl Contents {
    /// Finds the entries of some or all logs.
    pub fn read(disk: &dyn Disk, only: Option<&BTreeSet<LogId>>) -> io::Result<Self> {
        let (entries, mut contents) = (disk.entries(Path::new(""))?, Self::default());
        for (index, name) in FILES.into_iter().enumerate() {
            let Some(entry) = entries.iter().find(|entry| entry.name == name && !entry.is_dir) else { continue };
            let (file, file_bytes) = (disk.open(Path::new(name))?, entry.bytes);
            let mut reader = Reader { file, file_bytes, window: Vec::new(), window_at: 0, end: 0, has_entries: false };
            contents.generations[index] = reader.batch(0, |it| it.sequence == 0)?.map(|(first, _)| first.generation);
            contents.files[index] = Some(reader);
        }
        contents.older_first().into_iter().try_for_each(|index| contents.scan(index, only))?;
        if let Some(torn) = contents.torn_by_reuse() {
            let all = contents.positions.values_mut().flat_map(BTreeMap::values_mut);
            all.for_each(|positions| positions.retain(|position| usize::from(position.file) != torn));
        }
        Ok(contents)
    }

    /// The older file, if its valid batches end early although the newer file is full. Earlier releases begin to overwrite it
    /// with a batch of any size. Its remaining entries are synced in their segments, and may have lost their void entries.
    fn torn_by_reuse(&self) -> Option<usize> {
        let [index, other] = self.older_first();
        let (older, newer) = (self.files[index].as_ref()?, self.files[other].as_ref()?);
        let batch = batch_bytes_max(newer.file_bytes);
        ((1..batch).contains(&older.end) && newer.end + batch > newer.file_bytes).then_some(index)
    }

    /// A message for each file of which a torn part is ignored.
    pub fn describe_torn(&mut self) -> io::Result<Vec<String>> {
        let reused = self.torn_by_reuse();
        let mut messages = Vec::new();
        for (index, name) in FILES.into_iter().enumerate() {
            let Some(reader) = &mut self.files[index] else { continue };
            let end = reader.end;
            let next = reader.bytes(end, HEADER_BYTES)?;
            let is_torn = match self.generations[index] {
                Some(generation) => Header::of(next).is_some_and(|header| header.generation == generation),
                // A file that was never used has only zeros.
                None => next.iter().any(|byte| *byte != 0),
            };
            // A file with only its empty first batch has nothing to ignore.
            let is_overwritten = reused == Some(index) && reader.has_entries;
            if is_torn || is_overwritten {
                let from = if is_overwritten { 0 } else { end };
                messages.push(format!(
                    "{name} is torn at byte {end}, and is ignored from byte {from} on. After a crash during a write, no \
                     acknowledged record is missing. Otherwise the disk has damaged the file, and logs may lack their latest \
                     records: check the disk"
                ));
            }
        }
        Ok(messages)
    }

    pub fn older_first(&self) -> [usize; 2] {
        if self.generations[0] <= self.generations[1] { [0, 1] } else { [1, 0] }
    }

    /// Valid batches have the generation of the first one, and consecutive sequence numbers.
    fn scan(&mut self, index: usize, only: Option<&BTreeSet<LogId>>) -> io::Result<()> {
        let (Some(reader), Some(generation)) = (&mut self.files[index], self.generations[index]) else { return Ok(()) };
        for sequence in 0.. {
            let (at, is_next) = (reader.end, |it: &Header| (it.generation, it.sequence) == (generation, sequence));
            let header = Header::of(reader.bytes(at, HEADER_BYTES)?).filter(is_next);
            reader.has_entries |= header.is_some_and(|header| header.batch_bytes > HEADER_BYTES);
            let Some((header, batch)) = reader.batch(at, is_next)? else { break };
            let Some(entries) = format::entries(batch) else { break };
            for entry in entries {
                match entry {
                    Entry::Void { log } => drop(self.positions.remove(&log)),
                    Entry::Bytes { log, .. } if only.is_some_and(|only| !only.contains(&log)) => {}
                    Entry::Bytes { log, segment, position, data } => {
                        self.positions.entry(log).or_default().entry(segment).or_default().push(FilePosition {
                            in_segment: position,
                            in_journal: (at + data.start as u64) as u32,
                            bytes: data.len() as u32,
                            crc: crc32c(&batch[data]),
                            file: index as u8,
                        });
                    }
                }
            }
            reader.end += (header.batch_bytes as u64).next_multiple_of(BLOCK_BYTES);
        }
        Ok(())
    }

    /// Fails unless the valid batches of a file reach a position up to which this process has synced them.
    pub fn check_reaches(&self, index: usize, generation: u64, position: u64) -> io::Result<()> {
        let reader = self.files[index].as_ref().filter(|_| self.generations[index] == Some(generation));
        let end = reader.map_or(0, |reader| reader.end);
        if end < position { Err(damaged(FILES[index], end)) } else { Ok(()) }
    }

    /// Makes what was read durable. Otherwise a power failure could bring an earlier generation back.
    pub fn sync(&self) -> io::Result<()> {
        self.files.iter().flatten().try_for_each(|reader| reader.file.sync_data())
    }

    pub fn sizes(&self) -> [Option<u64>; 2] {
        self.files.each_ref().map(|file| Some(file.as_ref()?.file_bytes))
    }

    /// Whether both files have one empty batch.
    pub fn is_empty(&self) -> bool {
        self.files.iter().all(|file| file.as_ref().is_some_and(Reader::is_empty))
    }

    /// No batch that can become readable has a higher generation.
    ///
    /// Fails if an intact batch follows one that cannot be read. That one was durable then, so it is damaged and not torn. It
    /// cannot be skipped, because it may have void entries.
    pub fn highest_generation(&mut self) -> io::Result<u64> {
        let newest = self.generations.into_iter().flatten().max().unwrap_or(0);
        let mut highest = newest;
        let torn = self.torn_by_reuse().map(|index| FILES[index]);
        for ((reader, generation), name) in self.files.iter_mut().zip(self.generations).zip(FILES) {
            let Some(reader) = reader.as_mut().filter(|reader| !reader.is_empty()) else { continue };
            let (end, mut at) = (reader.end, reader.end);
            while at < reader.file_bytes.min(FILE_BYTES_MAX) {
                let Some((found, _)) = reader.batch(at, |_| true)? else {
                    at += BLOCK_BYTES;
                    continue;
                };
                if torn != Some(name) && generation.map_or(found.generation > newest, |own| found.generation == own) {
                    return Err(damaged(name, end));
                }
                highest = highest.max(found.generation);
                // Its records may look like a batch.
                at += (found.batch_bytes as u64).next_multiple_of(BLOCK_BYTES);
            }
        }
        Ok(highest)
    }

    /// Writes the entries to their segments, durably. Returns the logs for which that has failed.
    pub fn apply(&self, disk: &dyn Disk) -> BTreeMap<LogId, io::Error> {
        let mut segments = self.positions.iter().flat_map(|(log, all)| all.iter().map(|one| (*log, one))).peekable();
        let mut failures = BTreeMap::new();
        while segments.peek().is_some() {
            let mut written = Vec::new();
            while let Some(&(log, (base, positions))) = segments.peek().filter(|_| written.len() < OPEN_MAX) {
                match self.write(disk, log, *base, positions) {
                    Ok(file) => written.extend(file.map(|file| (log, file))),
                    Err(error) if Shortage::of(&error) == Some(Shortage::Descriptors) && !written.is_empty() => break,
                    Err(error) => drop(failures.insert(log, error)),
                }
                segments.next();
            }
            failures.extend(written.into_iter().filter_map(|(log, file)| Some((log, file.sync_data().err()?))));
        }
        failures
    }

    /// `None` if the segment was deleted since, because the start of the log has moved.
    fn write(
        &self,
        disk: &dyn Disk,
        log: LogId,
        base: Offset,
        positions: &[FilePosition],
    ) -> io::Result<Option<Arc<dyn DiskFile>>> {
        let file = match disk.open(&PathBuf::from(log.to_string()).join(SegmentFile::name(base))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut data = Vec::new();
        for position in positions {
            let index = usize::from(position.file);
            let journal = self.files[index].as_ref().expect("the entry was read from it");
            data.resize(position.bytes as usize, 0);
            read_full(&*journal.file, &mut data, position.in_journal.into(), Wait::Yes)?;
            if crc32c(&data) != position.crc {
                let what = format!("{} has changed at byte {} since it was checked", FILES[index], position.in_journal);
                return Err(io::Error::other(what));
            }
            write_all(&*file, &data, position.in_segment)?;
        }
        file.write_back(WHOLE_FILE);
        Ok(Some(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::HostDisk;
    use chronik_base::ids::TopicId;
    use format::Draft;

    const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 1 };

    fn batch(generation: u64, sequence: u64, bytes: u64) -> Vec<u8> {
        let mut draft = Draft::new();
        draft.push_bytes(LOG, Offset(40), Some(9..9 + bytes), |_, _| Ok::<_, ()>(())).expect("it cannot fail");
        draft.finish(generation, sequence).to_vec()
    }

    fn read(files: &[&[Vec<u8>]]) -> Contents {
        let directory = tempfile::tempdir().expect("a directory for temporary files");
        let disk = HostDisk::take(directory.path().join("data")).expect("it is new");
        for (name, batches) in FILES.iter().zip(files) {
            write_all(&*disk.create(Path::new(name)).expect("it is new"), &batches.concat(), 0).expect("written");
        }
        Contents::read(&disk, None).expect("the disk works")
    }

    /// The lengths of the valid entries.
    fn lengths(files: &[&[Vec<u8>]]) -> Vec<u32> {
        read(files)
            .positions
            .get(&LOG)
            .into_iter()
            .flat_map(|it| &it[&Offset(40)])
            .map(|position| position.bytes)
            .collect()
    }

    #[test]
    fn reading_ends_at_the_first_torn_batch() {
        let file = [batch(3, 0, 3), batch(3, 1, 5000), batch(3, 2, 1_045_000), batch(3, 3, 1)];
        assert_eq!(lengths(&[&file]), [3, 5000, 1_045_000, 1]);
        for at in [0, 5, 9, 17, 27, 30, 40, 100, 4999] {
            let mut torn = file.clone();
            torn[1][at] ^= 1;
            assert_eq!(lengths(&[&torn]), [3], "flipped at {at}");
        }
    }

    #[test]
    fn batches_of_another_generation_are_ignored() {
        assert_eq!(lengths(&[&[batch(4, 0, 1), batch(2, 1, 2)]]), [1]);
        assert_eq!(lengths(&[&[batch(4, 0, 1), batch(4, 2, 2)]]), [1]);
        assert!(lengths(&[&[batch(4, 1, 1)], &[vec![0; 8192]]]).is_empty());
        assert_eq!(read(&[&[batch(4, 0, 1), batch(6, 3, 2)]]).highest_generation().ok(), Some(6));
    }

    #[test]
    fn a_void_entry_invalidates_the_earlier_entries_of_both_files() {
        let mut void = Draft::new();
        void.push_void(LOG);
        let older = [batch(3, 0, 1), batch(3, 1, 5000)];
        assert_eq!(lengths(&[&[batch(4, 0, 2), void.finish(4, 1).to_vec(), batch(4, 2, 3)], &older]), [3]);
    }

    #[test]
    fn entries_of_a_partly_overwritten_file_are_ignored() {
        let full = |generation| [0, 1, 2, 3].map(|sequence| batch(generation, sequence, generation));
        let (mut older, mut newer) = (full(3), full(4));
        assert_eq!(lengths(&[&older, &newer]), [3, 3, 3, 3, 4, 4, 4, 4]);
        older[1] = batch(5, 0, 5000).split_off(4096);
        assert_eq!(lengths(&[&older, &newer]), [4; 4]);
        let messages = read(&[&older, &newer]).describe_torn().expect("the disk works");
        let expected = "journal-0 is torn at byte 4096, and is ignored from byte 0 on.";
        assert!(matches!(&messages[..], [only] if only.starts_with(expected)), "{messages:?}");
        assert_eq!(read(&[&newer, &older]).highest_generation().ok(), Some(4));
        newer[2..].fill(vec![0; 4096]);
        assert!(read(&[&older, &newer]).highest_generation().is_err(), "the newer file had room for that batch");
    }

    #[test]
    fn a_file_is_empty_if_no_batch_of_its_generation_follows_an_empty_one() {
        let (empty, is_empty) = (Draft::new().finish(5, 0).to_vec(), |file: &[Vec<u8>]| read(&[file, file]).is_empty());
        assert!(is_empty(&[empty.clone(), batch(3, 1, 1)]));
        assert!(is_empty(&[empty.clone(), vec![0; 4096]]));
        assert!(!is_empty(&[empty.clone(), batch(5, 1, 1)]));
        assert!(!is_empty(&[batch(5, 0, 1)]));
        let mut damaged = batch(5, 1, 1);
        damaged[40] ^= 1;
        assert!(!is_empty(&[empty, damaged, batch(5, 2, 1)]), "a new second batch would make the third readable");
    }
}
