//! A simulated disk that implements the engine's disk interface.
//!
//! It stores the current and the durable state. After a killed process the current state remains. After a power failure the
//! durable state remains, with random parts of the unsynced changes. A failed sync loses its data, although the data is still
//! visible, and the next sync succeeds. **Faults stay within what a file system may do**: a rename is atomic, a synced file is
//! complete, and names created in a directory become durable in order.
//!
//! A sync of the whole file system is as weak as on real drives. Its data stays in the device's cache until any file is synced.
//! If it fails, all files lose their unsynced data, and the next such sync succeeds. Each of these files reports its loss once.

mod failures;
mod file;
mod inode;
mod script;

pub use failures::{Cause, Failures, Power};
pub use script::Kind;

use chronik_base::rng::Rng;
use chronik_storage_segment::disk::{Disk, DiskEntry, DiskFile, DiskSpace, FileTimes};
use failures::Operation;
use file::SimFile;
use inode::Inode;
use script::Script;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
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

/// Properties of the device and its file system. They outlast a process.
#[derive(Clone, Copy, Default)]
struct Properties {
    has_holes: bool,
    capacity: Option<u64>,
    file_bytes_max: Option<usize>,
    nothing_cached: bool,
    owns_filesystem: bool,
    refuses_direct_writes: bool,
}

#[derive(Default)]
struct State {
    properties: Properties,
    script: Script,
    /// Of all processes.
    direct_writes: usize,
    direct_segment_writes: usize,
    next: u64,
    inodes: BTreeMap<u64, Inode>,
    now: Names,
    durable: Names,
    /// Names that differ from those in `durable`, by directory.
    unsynced: BTreeMap<String, BTreeSet<String>>,
    /// A sync of the file system has left data in the device's cache.
    awaits_flush: bool,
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
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<State>>);

impl Default for SimDisk {
    fn default() -> Self {
        let mut state = State::default();
        state.now.entry(String::new()).or_default();
        state.durable.entry(String::new()).or_default();
        Self(Arc::new(Mutex::new(state)))
    }
}

impl std::fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SimDisk").field(&self.files()).finish()
    }
}

fn missing() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl SimDisk {
    /// A disk that can free a part of a file. The default one cannot.
    pub fn with_holes() -> Self {
        let disk = Self::default();
        disk.state().properties.has_holes = true;
        disk
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins an operation. Returns an error beside the state if the operation must fail.
    fn begin(&self, kind: Kind, operation: Operation) -> (MutexGuard<'_, State>, io::Result<()>) {
        let mut state = self.state();
        if let Some((_, act)) = state.script.meanwhile.take_if(|(at, _)| *at == kind) {
            drop(state);
            act();
            state = self.state();
        }
        let outcome = state.script.fail_if_due(kind).and_then(|()| state.fail_if_due(operation));
        (state, outcome)
    }

    fn operate(&self, kind: Kind, operation: Operation) -> io::Result<MutexGuard<'_, State>> {
        let (state, outcome) = self.begin(kind, operation);
        outcome.map(|()| state)
    }

    /// Limits the length of all files together. The write that reaches the limit stores as much as fits.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().properties.capacity = bytes;
    }

    /// Limits the length of each file.
    pub fn set_file_bytes_max(&self, bytes: usize) {
        self.state().properties.file_bytes_max = Some(bytes);
    }

    /// Reads that must not wait find no cached data.
    pub fn set_nothing_cached(&self, nothing: bool) {
        self.state().properties.nothing_cached = nothing;
    }

    pub fn set_owns_filesystem(&self, owns: bool) {
        self.state().properties.owns_filesystem = owns;
    }

    /// Files can be opened for direct writes, but these are unsupported.
    pub fn set_refuses_direct_writes(&self, refuses: bool) {
        self.state().properties.refuses_direct_writes = refuses;
    }

    pub fn direct_writes(&self) -> usize {
        self.state().direct_writes
    }

    pub fn direct_segment_writes(&self) -> usize {
        self.state().direct_segment_writes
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

    /// Whether it is not full, and its syncs do not all fail.
    pub fn works(&self) -> bool {
        let state = self.state();
        !state.is_full && !state.fails_syncs
    }

    /// The disk for the next process. Handles of the previous process no longer work.
    pub fn after_kill(&self) -> SimDisk {
        let mut state = std::mem::take(&mut *self.state());
        state.fails_syncs = false;
        state.is_full = false;
        state.misdirected = None;
        state.power = None;
        state.script = Script::default();
        let names = state.now.values().chain(state.durable.values());
        let known: BTreeSet<u64> = names.flat_map(|names| names.values().copied()).collect();
        state.inodes.retain(|number, _| known.contains(number));
        SimDisk(Arc::new(Mutex::new(state)))
    }

    /// The same after a power failure.
    pub fn after_power_cut(&self, rng: &mut Rng) -> SimDisk {
        let left = self.after_kill();
        left.state().cut_power(Some(rng));
        left
    }

    /// A copy of the disk as a kill would leave it. This disk goes on working.
    pub fn if_killed(&self) -> SimDisk {
        let state = self.state();
        let inodes = state.inodes.iter().map(|(number, inode)| (*number, inode.copy())).collect();
        let (now, durable, unsynced) = (state.now.clone(), state.durable.clone(), state.unsynced.clone());
        let State { properties, next, .. } = *state;
        SimDisk(Arc::new(Mutex::new(State { properties, next, inodes, now, durable, unsynced, ..State::default() })))
    }

    /// The same for a power failure. Without `rng`, only the synced data remains.
    pub fn if_power_cut(&self, mut rng: Option<Rng>) -> SimDisk {
        let left = self.if_killed();
        left.state().cut_power(rng.as_mut());
        left
    }
}

impl State {
    fn cut_power(&mut self, mut rng: Option<&mut Rng>) {
        self.inodes.values_mut().for_each(|inode| inode.cut_power(rng.as_deref_mut()));
        if rng.is_none_or(|rng| rng.once_in(2)) {
            self.now = self.durable.clone();
        }
        self.durable = self.now.clone();
        self.unsynced.clear();
    }

    /// The unused part of the capacity, if there is one.
    fn free_bytes(&self) -> Option<u64> {
        let capacity = self.properties.capacity?;
        let files = self.now.values().flat_map(BTreeMap::values).filter_map(|number| self.inodes.get(number));
        Some(capacity.saturating_sub(files.map(|inode| inode.len() as u64).sum()))
    }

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
        let state = self.operate(Kind::Open, Operation::Open)?;
        let number = state.find(path).ok_or_else(missing)?;
        let inode = state.inodes.get(&number).ok_or_else(missing)?;
        Ok(SimFile::open(self, path, number, inode))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.operate(Kind::Create, Operation::Create)?;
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
        let mut state = self.operate(Kind::Create, Operation::Take)?;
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
        let state = self.operate(Kind::Open, Operation::Open)?;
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
        let mut state = self.operate(Kind::Rename, Operation::Change)?;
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
        let mut state = self.operate(Kind::Remove, Operation::Change)?;
        state.now.get_mut(dir).and_then(|files| files.remove(name)).ok_or_else(missing)?;
        state.name_changed(dir, name);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let (_, name) = split(path);
        let mut state = self.operate(Kind::Remove, Operation::Change)?;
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
        let mut state = self.operate(Kind::SyncDir, Operation::SyncNames)?;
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
        let (mut state, outcome) = self.begin(Kind::SyncFilesystem, Operation::Sync);
        if let Err(failed) = outcome {
            if !state.is_off() && !state.script.has_stopped() {
                state.inodes.values_mut().for_each(Inode::fail_write_back);
            }
            return Err(failed);
        }
        state.durable = state.now.clone();
        state.unsynced.clear();
        state.inodes.values_mut().for_each(Inode::write_back);
        state.awaits_flush = true;
        Ok(())
    }

    fn owns_filesystem(&self) -> bool {
        self.state().properties.owns_filesystem
    }

    fn sync_filesystem_reports_errors(&self) -> bool {
        true
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let state = self.state();
        let free = if state.is_full { 0 } else { state.free_bytes().unwrap_or(1 << 39) };
        Ok(DiskSpace { total: state.properties.capacity.unwrap_or(1 << 40), free })
    }
}
