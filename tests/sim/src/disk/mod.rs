//! A simulated disk that implements the engine's disk interface.
//!
//! It stores the current and the durable state. After a killed process the current state remains. After a power failure the
//! durable state remains, with random parts of the unsynced changes. A failed sync loses its data, although the data is still
//! visible, and the next sync succeeds. **Faults stay within what a file system may do**: a rename is atomic, a synced file is
//! complete, and names created in a directory become durable in order.

mod failures;
mod inode;

pub use failures::{Cause, Failures, Power};

use crate::rng::Rng;
use chronik_storage_segment::disk::{Disk, DiskEntry, DiskFile, DiskSpace, FileTimes, Wait};
use failures::Operation;
use inode::Inode;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Files by directory and name, each with its number. Files of the root directory have an empty directory name. There
/// are no nested directories.
type Names = BTreeMap<String, BTreeMap<String, u64>>;

/// Splits a path into directory and name.
fn split(path: &Path) -> (&str, &str) {
    let path = path.to_str().unwrap_or_default();
    path.rsplit_once('/').unwrap_or(("", path))
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    inodes: BTreeMap<u64, Inode>,
    now: Names,
    durable: Names,
    /// Names that differ from those in `durable`, by directory.
    unsynced: BTreeMap<String, BTreeSet<String>>,
    /// All syncs fail from now on, as on a broken device.
    fails_syncs: bool,
    /// Calls that need more space fail.
    is_full: bool,
    failures: Option<Failures>,
    power: Option<Power>,
    /// The next write to an index of this log goes to this file and position instead.
    misdirected: Option<(String, u64, usize)>,
}

/// A simulated disk. Clones refer to the same disk.
#[derive(Clone, Debug)]
pub struct SimDisk(Arc<Mutex<State>>);

impl Default for SimDisk {
    fn default() -> Self {
        let mut state = State::default();
        state.now.entry(String::new()).or_default();
        state.durable.entry(String::new()).or_default();
        Self(Arc::new(Mutex::new(state)))
    }
}

fn missing() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl SimDisk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_fails_syncs(&self, fails: bool) {
        self.state().fails_syncs = fails;
    }

    pub fn set_failures(&self, failures: Option<Failures>) {
        self.state().failures = failures;
    }

    pub fn set_power(&self, power: Option<Power>) {
        self.state().power = power;
    }

    /// The name of a log whose file `control` marks it as format 2.
    pub fn log_in_format_2(&self) -> Option<String> {
        let state = self.state();
        let is_marked = |files: &BTreeMap<String, u64>| {
            let (control, mut magic) = (files.get("control").and_then(|number| state.inodes.get(number)), [0; 4]);
            control.is_some_and(|inode| inode.read(&mut magic, 0) > 0) && magic == *b"cRc2"
        };
        state.now.iter().find(|(_, files)| is_marked(files)).map(|(log, _)| log.clone())
    }

    pub fn set_full(&self, is_full: bool) {
        self.state().is_full = is_full;
    }

    /// The disk for the next process. Handles of the previous process no longer work.
    pub fn after_kill(&self) -> SimDisk {
        let mut state = std::mem::take(&mut *self.state());
        state.fails_syncs = false;
        state.is_full = false;
        state.misdirected = None;
        state.power = None;
        let names = state.now.values().chain(state.durable.values());
        let known: BTreeSet<u64> = names.flat_map(|names| names.values().copied()).collect();
        state.inodes.retain(|number, _| known.contains(number));
        SimDisk(Arc::new(Mutex::new(state)))
    }

    /// The same after a power failure.
    pub fn after_power_cut(&self, rng: &mut Rng) -> SimDisk {
        let left = self.after_kill();
        {
            let mut state = left.state();
            state.inodes.values_mut().for_each(|inode| inode.cut_power(rng));
            if rng.once_in(2) {
                state.now = state.durable.clone();
            }
            state.durable = state.now.clone();
            state.unsynced.clear();
        }
        left
    }
}

impl State {
    /// Fails the operation if a fault applies.
    fn fail_if_due(&mut self, operation: Operation) -> io::Result<()> {
        self.power.iter().try_for_each(|power| power.fail_if_due(operation))?;
        if matches!(operation, Operation::Sync | Operation::SyncNames) && self.fails_syncs {
            return Err(io::Error::other("the device has failed"));
        }
        self.failures.as_mut().map_or(Ok(()), |failures| failures.fail_if_due(operation))
    }

    /// Whether the power has ended. A sync that fails for this reason loses nothing by itself.
    fn is_off(&self) -> bool {
        self.power.as_ref().is_some_and(Power::has_ended)
    }

    /// A name was created or removed, or refers to another file now.
    fn name_changed(&mut self, dir: &str, name: &str) {
        match self.unsynced.get_mut(dir) {
            Some(names) => drop(names.insert(name.to_owned())),
            None => drop(self.unsynced.insert(dir.to_owned(), BTreeSet::from([name.to_owned()]))),
        }
    }

    fn find(&self, path: &Path) -> Option<u64> {
        let (dir, name) = split(path);
        self.now.get(dir)?.get(name).copied()
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        state.fail_if_due(Operation::Open)?;
        let number = state.find(path).ok_or_else(missing)?;
        let inode = state.inodes.get(&number).ok_or_else(missing)?;
        Ok(SimFile::open(self, path, number, inode))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        state.fail_if_due(Operation::Create)?;
        if state.find(path).is_some() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        state.next += 1;
        let (number, (dir, name)) = (state.next, split(path));
        state.now.get_mut(dir).ok_or_else(missing)?.insert(name.to_owned(), number);
        state.name_changed(dir, name);
        let inode = state.inodes.entry(number).or_default();
        Ok(SimFile::open(self, path, number, inode))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let (_, name) = split(path);
        let mut state = self.state();
        state.fail_if_due(Operation::Take)?;
        if state.now.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        state.now.insert(name.to_owned(), BTreeMap::new());
        // A directory with this name may have existed before and may still be durable.
        let former: BTreeSet<String> =
            state.durable.get(name).map(|names| names.keys().cloned().collect()).unwrap_or_default();
        state.unsynced.insert(name.to_owned(), former);
        Ok(())
    }

    fn entries(&self, path: &Path) -> io::Result<Vec<DiskEntry>> {
        let mut state = self.state();
        state.fail_if_due(Operation::Open)?;
        let dir = path.to_str().unwrap_or_default();
        let files = state.now.get(dir).ok_or_else(missing)?;
        let bytes = |number: &u64| state.inodes.get(number).map_or(0, |inode| inode.len() as u64);
        let file =
            |(name, number): (&String, &u64)| DiskEntry { name: name.clone(), is_dir: false, bytes: bytes(number) };
        let mut entries: Vec<_> = files.iter().map(file).collect();
        if dir.is_empty() {
            let dirs = state.now.keys().filter(|name| !name.is_empty());
            entries.extend(dirs.map(|name| DiskEntry { name: name.clone(), is_dir: true, bytes: 0 }));
        }
        Ok(entries)
    }

    fn file_times(&self, _path: &Path) -> io::Result<FileTimes> {
        Ok(FileTimes::default())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.fail_if_due(Operation::Change)?;
        let ((from_dir, from_name), (to_dir, to_name)) = (split(from), split(to));
        if from_dir.is_empty() && to_dir.is_empty() && state.now.contains_key(from_name) {
            let files = state.now.remove(from_name).ok_or_else(missing)?;
            state.unsynced.remove(from_name);
            state.unsynced.insert(to_name.to_owned(), files.keys().cloned().collect());
            state.now.insert(to_name.to_owned(), files);
            return Ok(());
        }
        if !state.now.contains_key(to_dir) {
            return Err(missing());
        }
        let number = state.now.get_mut(from_dir).and_then(|files| files.remove(from_name)).ok_or_else(missing)?;
        state.now.entry(to_dir.to_owned()).or_default().insert(to_name.to_owned(), number);
        state.name_changed(from_dir, from_name);
        state.name_changed(to_dir, to_name);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let (dir, name) = split(path);
        let mut state = self.state();
        state.fail_if_due(Operation::Change)?;
        state.now.get_mut(dir).and_then(|files| files.remove(name)).ok_or_else(missing)?;
        state.name_changed(dir, name);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let (_, name) = split(path);
        let mut state = self.state();
        state.fail_if_due(Operation::Change)?;
        match state.now.get(name) {
            None => Err(missing()),
            Some(files) if !files.is_empty() => Err(io::ErrorKind::DirectoryNotEmpty.into()),
            Some(_) => {
                state.now.remove(name);
                Ok(())
            }
        }
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let dir = path.to_str().unwrap_or_default();
        let mut state = self.state();
        state.fail_if_due(Operation::SyncNames)?;
        let State { now, durable, unsynced, inodes, .. } = &mut *state;
        let files = now.get(dir).ok_or_else(missing)?;
        if dir.is_empty() {
            // Directories are entries of the root. Removed directories disappear with their content, and new ones are
            // empty until they are synced themselves.
            durable.retain(|name, _| now.contains_key(name));
            unsynced.retain(|name, _| now.contains_key(name));
            for name in now.keys().filter(|name| !durable.contains_key(*name)).cloned().collect::<Vec<_>>() {
                durable.insert(name, BTreeMap::new());
            }
        }
        // If the directory's own name is not durable yet, its content may be lost with it.
        let mut former = Vec::new();
        if let Some(kept) = durable.get_mut(dir) {
            for name in unsynced.remove(dir).into_iter().flatten() {
                former.extend(match files.get(&name) {
                    Some(number) => kept.insert(name, *number),
                    None => kept.remove(&name),
                });
            }
        }
        // Free the space of files that no longer have a name.
        for number in former {
            let has_name = now.values().chain(durable.values()).any(|files| files.values().any(|file| *file == number));
            if !has_name && inodes.get(&number).is_some_and(|inode| !inode.is_open()) {
                inodes.remove(&number);
            }
        }
        Ok(())
    }

    fn sync_filesystem(&self) -> io::Result<()> {
        let mut state = self.state();
        if let Err(failed) = state.fail_if_due(Operation::Sync) {
            if !state.is_off() {
                state.inodes.values_mut().for_each(Inode::fail_sync);
            }
            return Err(failed);
        }
        state.durable = state.now.clone();
        state.unsynced.clear();
        state.inodes.values_mut().for_each(Inode::sync);
        Ok(())
    }

    fn owns_filesystem(&self) -> bool {
        false
    }

    fn sync_filesystem_reports_errors(&self) -> bool {
        true
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let free = if self.state().is_full { 0 } else { 1 << 39 };
        Ok(DiskSpace { total: 1 << 40, free })
    }
}

struct SimFile {
    disk: SimDisk,
    number: u64,
    /// The directory, if this file is an index.
    index_of: Option<String>,
    _open: Arc<()>,
}

impl SimFile {
    fn open(disk: &SimDisk, path: &Path, number: u64, inode: &Inode) -> Arc<dyn DiskFile> {
        let (dir, name) = split(path);
        let index_of = name.ends_with(".index").then(|| dir.to_owned());
        Arc::new(Self { disk: disk.clone(), number, index_of, _open: inode.open() })
    }

    fn with<R>(&self, operation: Operation, act: impl FnOnce(&mut Inode, bool) -> R) -> io::Result<R> {
        let mut state = self.disk.state();
        state.fail_if_due(operation)?;
        let is_full = state.is_full;
        // A handle of a process that has ended.
        state.inodes.get_mut(&self.number).map(|inode| act(inode, is_full)).ok_or_else(missing)
    }

    /// The file and position to which a write to this file is misdirected, once.
    fn goes_elsewhere(&self) -> Option<(u64, usize)> {
        let index_of = self.index_of.as_ref()?;
        self.disk.state().misdirected.take_if(|(log, ..)| log == index_of).map(|(_, number, at)| (number, at))
    }
}

impl DiskFile for SimFile {
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        let at = usize::try_from(position).map_err(io::Error::other)?;
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        if let Some((number, at)) = self.goes_elsewhere() {
            if let Some(inode) = self.disk.state().inodes.get_mut(&number) {
                inode.write(parts.iter().map(|part| &**part), at);
                inode.sync();
            }
            return Ok(bytes);
        }
        self.with(Operation::Take, |inode, is_full| {
            if is_full && at + bytes > inode.len() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            Ok(inode.write(parts.iter().map(|part| &**part), at))
        })?
    }

    fn read_at(&self, buffer: &mut [u8], position: u64, _: Wait) -> io::Result<usize> {
        let position = usize::try_from(position).map_err(io::Error::other)?;
        self.with(Operation::Look, |inode, _| inode.read(buffer, position))
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        let outcome = state.fail_if_due(Operation::Sync);
        if state.is_off() {
            return outcome;
        }
        let inode = state.inodes.get_mut(&self.number).ok_or_else(missing)?;
        if outcome.is_ok() {
            inode.sync()
        } else {
            inode.fail_sync()
        }
        outcome
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let length = usize::try_from(bytes).map_err(io::Error::other)?;
        let operation = if length > 0 { Operation::Take } else { Operation::Change };
        self.with(operation, |inode, _| inode.set_len(length))
    }
}
