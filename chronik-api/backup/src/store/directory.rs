//! A backup in a directory. Only its owner can read what is created here.
//!
//! ```text
//! chronik-backup.lock                        marks the directory as that of a backup
//! manifest
//! manifest.next                              what an unfinished first run has copied
//! older-source                               exists after a run has met older metadata than the backup's
//! states/<number>.bin                        the manifests of earlier states
//! metadata/<number>.bin
//! records/<topic id>-<partition>/<number>.bin
//! ```

use super::{Content, Folder, Medium, Name, OLDER_SOURCE, Opening, SUFFIX, Span, Used, decode};
use crate::BackupError;
use crate::manifest::Manifest;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

const LOCK: &str = "chronik-backup.lock";
const MANIFEST: &str = "manifest";
/// Earlier releases delete this file before they use the numbers of its files again.
const UNFINISHED: &str = "manifest.next";
/// A manifest while it is written.
const NEW_MANIFEST: &str = "manifest.new";
const METADATA: &str = "metadata";
const STATES: &str = "states";
const RECORDS: &str = "records";
const TO_EARLIER_STATE: &str = "To restore an earlier state, copy the directory, and replace `manifest` in the copy with the file \
                                of `states` that has the highest number. `chronik backup verify` checks the result.";
/// Bytes read at a time.
const READ_BYTES: usize = 256 << 10;

/// A directory that no other command changes while this value exists.
pub struct Directory {
    root: PathBuf,
    /// The files that were written since the last manifest. Only one thread writes, but several may read.
    unsynced: Mutex<BTreeSet<Name>>,
    _lock: Option<File>,
}

/// Creates a directory with its parents, for its owner only. Its name is durable on return.
pub fn create_private(path: &Path) -> Result<(), BackupError> {
    let path = std::path::absolute(path).map_err(BackupError::io(path))?;
    let missing: Vec<&Path> = path.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    create_directory(&path)?;
    missing.iter().filter_map(|created| created.parent()).try_for_each(sync)
}

fn create_directory(path: &Path) -> Result<(), BackupError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(BackupError::io(path))
}

/// The names in a directory, which may be missing. The folder that file systems have at their root does not count.
pub fn names(directory: &Path) -> Result<Vec<String>, BackupError> {
    let entries = match fs::read_dir(directory) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(BackupError::io(directory))?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>().map_err(BackupError::io(directory))?;
    names.retain(|name| name != "lost+found");
    names.sort();
    Ok(names)
}

/// Makes a file, or the names in a directory, durable.
fn sync(path: &Path) -> Result<(), BackupError> {
    File::open(path).and_then(|file| file.sync_all()).map_err(BackupError::io(path))
}

/// Appends to a file. If `is_new`, creates it and its directory.
fn append(path: &Path, is_new: bool, bytes: &[u8]) -> Result<(), BackupError> {
    if let Some(directory) = path.parent().filter(|_| is_new) {
        create_directory(directory)?;
    }
    let file = File::options().append(true).create_new(is_new).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(bytes)).map_err(BackupError::io(path))
}

fn read_if_there(path: &Path) -> Result<Option<Vec<u8>>, BackupError> {
    match fs::read(path) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(BackupError::io(path)),
    }
}

fn remove_if_there(path: &Path) -> Result<(), BackupError> {
    if path.exists() { fs::remove_file(path).map_err(BackupError::io(path)) } else { Ok(()) }
}

/// Removes what follows these bytes in a file, if anything does.
fn shorten(path: &Path, bytes: u64) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|found| found.len() > bytes) {
        let file = File::options().write(true).open(path)?;
        file.set_len(bytes)?;
        file.sync_all()?;
    }
    Ok(())
}

fn open(path: PathBuf, span: Span) -> Result<Content, BackupError> {
    let mut file = File::open(&path).map_err(BackupError::io(&path))?;
    let bytes = file.metadata().map_err(BackupError::io(&path))?.len();
    if bytes != span.file_bytes {
        return Err(BackupError::damaged(&path, format!("it has {bytes} bytes instead of {}", span.file_bytes)));
    }
    file.seek(SeekFrom::Start(span.position)).map_err(BackupError::io(&path))?;
    Ok(Content { path, reader: Box::new(BufReader::with_capacity(READ_BYTES, file.take(span.bytes))) })
}

impl Directory {
    fn new(root: &Path, lock: Option<File>) -> Self {
        Self { root: root.to_owned(), unsynced: Mutex::default(), _lock: lock }
    }

    /// Opens a directory for a run that writes. It must be missing, empty, or that of a backup.
    pub fn for_writing(root: &Path) -> Result<Self, BackupError> {
        let found = names(root)?;
        if let Some(other) = found.first().filter(|_| !found.iter().any(|name| name == LOCK)) {
            return Err(BackupError::Refused(format!(
                "{} is not a backup and has other files, such as {other}: name a new or empty directory",
                root.display()
            )));
        }
        create_private(root)?;
        let path = root.join(LOCK);
        let lock = File::options().append(true).create(true).mode(0o600).open(&path).map_err(BackupError::io(&path))?;
        let locked = lock.try_lock();
        let directory = Self::locked(root, lock, locked)?;
        sync(root)?;
        Ok(directory)
    }

    /// Opens a directory for a command that only reads. It may be on a read-only medium.
    pub(crate) fn for_reading(root: &Path) -> Result<Self, BackupError> {
        let path = root.join(LOCK);
        match File::open(&path) {
            Ok(lock) => {
                let locked = lock.try_lock_shared();
                Self::locked(root, lock, locked)
            }
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Self::new(root, None)),
            Err(why) => Err(BackupError::Io { path, why }),
        }
    }

    fn locked(root: &Path, lock: File, locked: Result<(), TryLockError>) -> Result<Self, BackupError> {
        match locked {
            Ok(()) => Ok(Self::new(root, Some(lock))),
            Err(TryLockError::WouldBlock) => Err(BackupError::Refused(format!(
                "another `chronik backup` uses {}: try again when it has ended",
                root.display()
            ))),
            Err(TryLockError::Error(why)) => Err(BackupError::Io { path: root.join(LOCK), why }),
        }
    }

    fn unsynced(&self) -> MutexGuard<'_, BTreeSet<Name>> {
        self.unsynced.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Medium for Directory {
    fn path(&self, name: Name) -> PathBuf {
        let folder = match name.folder {
            Folder::Metadata => self.root.join(METADATA),
            Folder::States => self.root.join(STATES),
            Folder::Records(log) => self.root.join(RECORDS).join(log.to_string()),
        };
        folder.join(format!("{}{SUFFIX}", name.number))
    }

    fn manifest_path(&self) -> PathBuf {
        self.root.join(MANIFEST)
    }

    fn manifest(&self) -> Result<Option<Manifest>, BackupError> {
        let path = self.manifest_path();
        if let Some(bytes) = read_if_there(&path)? {
            return decode(&path, &bytes, TO_EARLIER_STATE).map(Some);
        }
        // An earlier release may have left anything there.
        let bytes = read_if_there(&self.root.join(UNFINISHED))?.unwrap_or_default();
        let unfinished = Manifest::decode(&bytes).ok().filter(|manifest| manifest.is_unfinished);
        if unfinished.is_some() {
            return Ok(unfinished);
        }
        // A new first run would delete the files of all states.
        let why = "it is missing. Put it back, or create a backup in a new directory.";
        if !names(&self.root.join(STATES))?.is_empty() {
            return Err(BackupError::damaged(&path, format!("{why}\n  {TO_EARLIER_STATE}")));
        }
        if !names(&self.root.join(METADATA))?.is_empty() {
            return Err(BackupError::damaged(&path, why));
        }
        Ok(None)
    }

    fn length(&self, name: Name) -> io::Result<Option<u64>> {
        match fs::metadata(self.path(name)) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            found => Ok(Some(found?.len())),
        }
    }

    fn read(&self, span: Span) -> Opening<'_> {
        Box::new(move || open(self.path(span.name), span))
    }

    fn append(&self, name: Name, is_new: bool, bytes: &[u8]) -> Result<(), BackupError> {
        self.unsynced().insert(name);
        append(&self.path(name), is_new, bytes)
    }

    fn can_append(&self, _: Name) -> bool {
        true
    }

    fn publish(&self, manifest: &mut Manifest, used: &Used) -> Result<(), BackupError> {
        let unsynced = std::mem::take(&mut *self.unsynced());
        // Each file, and each directory above it.
        let mut paths = BTreeSet::new();
        for name in unsynced.into_iter().filter(|name| used.files.contains_key(name)) {
            paths.extend(self.path(name).ancestors().take_while(|above| *above != self.root).map(Path::to_owned));
        }
        paths.iter().try_for_each(|path| sync(path))?;
        let new = self.root.join(NEW_MANIFEST);
        append(&new, true, &manifest.encode())?;
        sync(&new)?;
        sync(&self.root)?;
        let name = if manifest.is_unfinished { UNFINISHED } else { MANIFEST };
        fs::rename(&new, self.root.join(name)).map_err(BackupError::io(&new))?;
        sync(&self.root)
    }

    fn remove_unused(&self, used_by: &dyn Fn(&Manifest) -> Used) -> Result<(), BackupError> {
        // After a power failure, the manifest that is read here must still be the valid one.
        sync(&self.root)?;
        let manifest = self.manifest()?;
        let used = manifest.as_ref().map(used_by).unwrap_or_default();
        if manifest.is_some_and(|manifest| manifest.is_unfinished) {
            // The run went on writing to its files.
            for (name, bytes) in &used.files {
                let path = self.path(*name);
                shorten(&path, *bytes).map_err(BackupError::io(&path))?;
            }
        } else {
            remove_if_there(&self.root.join(UNFINISHED))?;
        }
        let paths: BTreeSet<PathBuf> =
            used.files.keys().chain(&used.of_fallback).map(|name| self.path(*name)).collect();
        let records = self.root.join(RECORDS);
        let logs = names(&records)?.into_iter().map(|name| records.join(name)).filter(|path| path.is_dir());
        let is_numbered = |name: &String| {
            name.strip_suffix(SUFFIX).is_some_and(|it| it.parse::<u64>().is_ok_and(|number| number >= used.all_below))
        };
        for directory in logs.chain([METADATA, STATES].map(|name| self.root.join(name))) {
            let numbered = names(&directory)?.into_iter().filter(is_numbered).map(|name| directory.join(name));
            numbered.filter(|path| !paths.contains(path)).try_for_each(|path| remove_if_there(&path))?;
            let _only_if_it_is_empty = fs::remove_dir(&directory);
        }
        remove_if_there(&self.root.join(NEW_MANIFEST))
    }

    fn has_older_source(&self) -> Result<bool, BackupError> {
        let path = self.root.join(OLDER_SOURCE);
        path.try_exists().map_err(BackupError::io(&path))
    }

    fn record_older_source(&self, why: &str) -> Result<(), BackupError> {
        let path = self.root.join(OLDER_SOURCE);
        append(&path, true, why.as_bytes())?;
        sync(&path)?;
        sync(&self.root)
    }
}
