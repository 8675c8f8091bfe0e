//! Cache of open segment files. All logs share a limited number of files, and the least recently used ones are closed
//! first.
//!
//! A handle also holds the entries of the segment's index file after a reader has needed them, so eviction covers both.
//! Logs keep files with unsynced data open in addition, independently of this cache: closing such a file could lose the
//! report that its writeback failed.

use crate::disk::DiskFile;
use crate::index::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockWriteGuard};

/// Maximum number of cached index entries: 16 MiB, enough for the indexes of 16 GiB of segments that are read at
/// random.
const ENTRIES_MAX: usize = (16 << 20) / size_of::<Entry>();

/// Number of closed files in the order after which it is cleaned, in addition to the number of open files.
const ORDER_SPARE: usize = 64;

/// Added to a segment's number for the descriptor of its direct writes. That counts as a file of its own.
const DIRECT: u64 = 1 << 63;

pub struct Handle {
    pub file: Arc<dyn DiskFile>,
    entries: OnceLock<Arc<[Entry]>>,
}

impl Handle {
    pub fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, entries: OnceLock::new() }
    }

    /// The entries of the index file, if a reader has loaded them.
    pub fn entries(&self) -> Option<&Arc<[Entry]>> {
        self.entries.get()
    }
}

/// Open segment files by segment number. Numbers are never reused.
pub struct Handles {
    files_max: usize,
    open: RwLock<Open>,
}

#[derive(Default)]
struct Open {
    by_number: BTreeMap<u64, Slot>,
    /// The order in which files are considered for closing. May also contain numbers of closed files.
    order: VecDeque<u64>,
    entries: usize,
}

struct Slot {
    handle: Arc<Handle>,
    /// Whether the file was used since it was last considered for closing.
    used: AtomicBool,
}

impl Handles {
    pub fn new(files_max: usize) -> Self {
        Self { files_max, open: RwLock::default() }
    }

    fn open(&self) -> RwLockWriteGuard<'_, Open> {
        // The map only changes by single inserts and removals. The next insert corrects the counts.
        self.open.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn get(&self, number: u64) -> Option<Arc<Handle>> {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        let slot = open.by_number.get(&number)?;
        if !slot.used.load(Ordering::Relaxed) {
            slot.used.store(true, Ordering::Relaxed);
        }
        Some(slot.handle.clone())
    }

    /// Adds an open file unless another caller has added one. Returns the handle to use.
    pub fn put(&self, number: u64, file: Arc<dyn DiskFile>) -> Arc<Handle> {
        let mut open = self.open();
        let Open { by_number, order, .. } = &mut *open;
        let slot = by_number.entry(number).or_insert_with(|| {
            order.push_back(number);
            Slot { handle: Arc::new(Handle::new(file)), used: false.into() }
        });
        slot.used = true.into();
        let handle = slot.handle.clone();
        let closed = open.shrink(self.files_max);
        drop(open);
        // Files are closed after the lock is released, because closing may wait for the device.
        drop(closed);
        handle
    }

    /// Stores the entries of a segment's index file in its handle, unless the handle was closed meanwhile.
    pub fn put_entries(&self, number: u64, entries: Arc<[Entry]>) -> Arc<[Entry]> {
        let mut open = self.open();
        let Some(slot) = open.by_number.get(&number) else { return entries };
        let handle = slot.handle.clone();
        if handle.entries.set(entries.clone()).is_err() {
            return entries;
        }
        open.entries += entries.len();
        let closed = open.shrink(self.files_max);
        drop(open);
        drop(closed);
        entries
    }

    pub fn get_direct(&self, number: u64) -> Option<Arc<dyn DiskFile>> {
        self.get(DIRECT + number).map(|handle| handle.file.clone())
    }

    /// Like [`Self::put`], for a file from [`DiskFile::open_direct`].
    pub fn put_direct(&self, number: u64, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        self.put(DIRECT + number, file).file.clone()
    }

    pub fn forget(&self, number: u64) {
        let mut open = self.open();
        let closed = [open.remove(number), open.remove(DIRECT + number)];
        drop(open);
        drop(closed);
    }

    /// Closes the files with this number or a later one, and all descriptors for direct writes.
    pub fn forget_from(&self, number: u64) {
        let mut open = self.open();
        let numbers: Vec<u64> = open.by_number.range(number..).map(|(number, _)| *number).collect();
        let closed: Vec<_> = numbers.into_iter().map(|number| open.remove(number)).collect();
        drop(open);
        drop(closed);
    }

    /// Closes up to `count_max` cached files that no log is reading or writing, least recently used first. Returns the
    /// number of closed files.
    pub fn close_idle(&self, count_max: usize) -> usize {
        let is_idle = |slot: &Slot| Arc::strong_count(&slot.handle) == 1 && Arc::strong_count(&slot.handle.file) == 1;
        let mut open = self.open();
        let closed = open.close(count_max, is_idle);
        drop(open);
        closed.len()
    }

    pub fn len(&self) -> usize {
        self.open().by_number.len()
    }

    pub fn entries_bytes(&self) -> u64 {
        (self.open().entries * size_of::<Entry>()) as u64
    }
}

impl Open {
    fn remove(&mut self, number: u64) -> Option<Slot> {
        let slot = self.by_number.remove(&number)?;
        if self.order.len() > 2 * self.by_number.len() + ORDER_SPARE {
            self.order.retain(|number| self.by_number.contains_key(number));
        }
        self.entries = self.entries.saturating_sub(slot.handle.entries().map_or(0, |entries| entries.len()));
        Some(slot)
    }

    fn shrink(&mut self, files_max: usize) -> Vec<Slot> {
        let mut closed = Vec::new();
        while self.by_number.len() > files_max || self.entries > ENTRIES_MAX && self.by_number.len() > 1 {
            match self.close(1, |_| true).pop() {
                Some(slot) => closed.push(slot),
                None => break,
            }
        }
        debug_assert!(self.by_number.len() <= files_max, "{} files stay open, of {files_max}", self.by_number.len());
        closed
    }

    /// Removes up to `count_max` files that `may_close` accepts. A file that was used recently is spared once, so the
    /// least recently used ones are removed, without a search through all files.
    fn close(&mut self, count_max: usize, may_close: impl Fn(&Slot) -> bool) -> Vec<Slot> {
        let mut closed = Vec::new();
        // The first pass may skip every file.
        for _ in 0..2 * self.order.len() {
            if closed.len() == count_max {
                break;
            }
            let Some(number) = self.order.pop_front() else { break };
            match self.by_number.get_mut(&number) {
                None => {}
                Some(slot) if slot.used.load(Ordering::Relaxed) || !may_close(slot) => {
                    slot.used = false.into();
                    self.order.push_back(number);
                }
                Some(_) => closed.extend(self.remove(number)),
            }
        }
        closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, HostDisk};
    use std::path::Path;

    #[test]
    fn the_least_recently_used_files_are_closed_first() {
        let directory = tempfile::tempdir().expect("a directory for temporary files");
        let disk = HostDisk::take(directory.path().join("data")).expect("no other process has locked the directory");
        let handles = Handles::new(4);
        let open = |number: u64| {
            let file = disk.create(Path::new(&number.to_string())).expect("it is new");
            drop(handles.put(number, file));
        };
        (0..4).for_each(open);
        assert_eq!(handles.close_idle(0), 0);
        open(4);
        let there = || (0..8).filter(|number| handles.open().by_number.contains_key(number)).collect::<Vec<_>>();
        assert_eq!(there(), [1, 2, 3, 4]);
        let used = [handles.get(1), handles.get(2)];
        open(5);
        assert_eq!(there(), [1, 2, 4, 5]);
        assert_eq!(handles.close_idle(8), 2, "two are in use");
        assert_eq!(there(), [1, 2]);
        drop(used);
        assert_eq!(handles.close_idle(8), 2);
        (10..100).for_each(|number| {
            open(number);
            handles.forget(number);
        });
        assert!(handles.open().order.len() <= 2 * 4 + ORDER_SPARE, "closed files must not accumulate");
    }
}
