//! The directory of a backup. Only its owner can read what is created here.
//!
//! ```text
//! chronik-backup.lock                        marks the directory as that of a backup
//! manifest
//! older-source                               exists after a run has met older metadata than the backup's
//! states/<number>.bin                        the manifests of earlier states
//! metadata/<number>.bin
//! records/<topic id>-<partition>/<number>.bin
//! ```

use super::BackupError;
use super::manifest::{Manifest, NotAManifest, Part, Stored};
use chronik_core::crc32c::crc32c;
use chronik_core::ids::LogId;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const LOCK: &str = "chronik-backup.lock";
const MANIFEST: &str = "manifest";
const NEXT_MANIFEST: &str = "manifest.next";
const METADATA: &str = "metadata";
const STATES: &str = "states";
const OLDER_SOURCE: &str = "older-source";
const RECORDS: &str = "records";
const SUFFIX: &str = ".bin";

/// A directory that no other command changes while this value exists.
pub struct Store {
    root: PathBuf,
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
pub fn append(path: &Path, is_new: bool, bytes: &[u8]) -> Result<(), BackupError> {
    if let Some(directory) = path.parent().filter(|_| is_new) {
        create_directory(directory)?;
    }
    let file = File::options().append(true).create_new(is_new).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(bytes)).map_err(BackupError::io(path))
}

fn has_length(path: &Path, file: &Stored) -> bool {
    fs::metadata(path).is_ok_and(|found| found.len() == file.bytes)
}

fn read(path: &Path, file: &Stored) -> Result<Vec<u8>, BackupError> {
    let bytes = fs::read(path).map_err(BackupError::io(path))?;
    let is_intact = bytes.len() as u64 == file.bytes && crc32c(&bytes) == file.crc32c;
    if is_intact { Ok(bytes) } else { Err(BackupError::damaged(path, "its checksum is wrong")) }
}

impl Store {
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
        let store = Self::locked(root, lock, locked)?;
        sync(root)?;
        Ok(store)
    }

    /// Opens a directory for a command that only reads. It may be on a read-only medium.
    pub fn for_reading(root: &Path) -> Result<Self, BackupError> {
        let path = root.join(LOCK);
        match File::open(&path) {
            Ok(lock) => {
                let locked = lock.try_lock_shared();
                Self::locked(root, lock, locked)
            }
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Self { root: root.to_owned(), _lock: None }),
            Err(why) => Err(BackupError::Io { path, why }),
        }
    }

    fn locked(root: &Path, lock: File, locked: Result<(), TryLockError>) -> Result<Self, BackupError> {
        match locked {
            Ok(()) => Ok(Self { root: root.to_owned(), _lock: Some(lock) }),
            Err(TryLockError::WouldBlock) => Err(BackupError::Refused(format!(
                "another `chronik backup` uses {}: try again when it has ended",
                root.display()
            ))),
            Err(TryLockError::Error(why)) => Err(BackupError::Io { path: root.join(LOCK), why }),
        }
    }

    pub fn manifest_path(&self) -> PathBuf {
        self.root.join(MANIFEST)
    }

    pub fn metadata_path(&self, file: &Stored) -> PathBuf {
        self.root.join(METADATA).join(format!("{}{SUFFIX}", file.number))
    }

    pub fn state_path(&self, file: &Stored) -> PathBuf {
        self.root.join(STATES).join(format!("{}{SUFFIX}", file.number))
    }

    pub fn older_source_path(&self) -> PathBuf {
        self.root.join(OLDER_SOURCE)
    }

    /// Creates the file [`Store::older_source_path`] durably.
    pub fn note_older_source(&self, why: &str) -> Result<(), BackupError> {
        append(&self.older_source_path(), true, why.as_bytes())?;
        sync(&self.older_source_path())?;
        sync(&self.root)
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Whether the file is there with its length.
    pub fn has_part(&self, log: LogId, part: &Part) -> bool {
        has_length(&self.part_path(log, &part.file), &part.file)
    }

    /// Like [`Store::has_part`], for all files of a state.
    pub fn has_files(&self, manifest: &Manifest) -> bool {
        self.files(manifest).all(|(file, path)| has_length(&path, file))
    }

    pub fn part_path(&self, log: LogId, file: &Stored) -> PathBuf {
        self.root.join(RECORDS).join(log.to_string()).join(format!("{}{SUFFIX}", file.number))
    }

    /// `None` if no run has finished.
    pub fn manifest(&self) -> Result<Option<Manifest>, BackupError> {
        let path = self.manifest_path();
        match fs::read(&path).map(|bytes| Manifest::decode(&bytes)) {
            Ok(Ok(manifest)) => Ok(Some(manifest)),
            Ok(Err(why @ NotAManifest::Format(_))) => Err(BackupError::Refused(format!("{}: {why}", path.display()))),
            Ok(Err(why)) => Err(BackupError::damaged(&path, format!("{why}. Create a backup in a new directory"))),
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(why) => Err(BackupError::Io { path, why }),
        }
    }

    pub fn metadata(&self, file: &Stored) -> Result<Vec<u8>, BackupError> {
        read(&self.metadata_path(file), file)
    }

    /// The manifest of an earlier state.
    pub fn state(&self, file: &Stored) -> Result<Manifest, BackupError> {
        let path = self.state_path(file);
        Manifest::decode(&read(&path, file)?).map_err(|why| BackupError::damaged(&path, why))
    }

    /// Makes the files from the number `first_new` on durable, and then replaces the manifest.
    pub fn publish(&self, manifest: &Manifest, first_new: u64) -> Result<(), BackupError> {
        let new = self.files(manifest).filter(|(file, _)| file.number >= first_new);
        // Each file, and each directory above it.
        let mut paths = BTreeSet::new();
        for (_, path) in new {
            paths.extend(path.ancestors().take_while(|above| *above != self.root).map(Path::to_owned));
        }
        paths.iter().try_for_each(|path| sync(path))?;
        let next = self.root.join(NEXT_MANIFEST);
        append(&next, true, &manifest.encode())?;
        sync(&next)?;
        sync(&self.root)?;
        fs::rename(&next, self.manifest_path()).map_err(BackupError::io(&next))?;
        sync(&self.root)
    }

    fn files<'a>(&'a self, manifest: &'a Manifest) -> impl Iterator<Item = (&'a Stored, PathBuf)> {
        let parts = manifest
            .logs
            .iter()
            .flat_map(move |log| log.parts.iter().map(move |part| (&part.file, self.part_path(log.id(), &part.file))));
        let states = manifest.earlier.iter().map(|earlier| (&earlier.file, self.state_path(&earlier.file)));
        parts.chain(states).chain([(&manifest.metadata, self.metadata_path(&manifest.metadata))])
    }

    /// Deletes the numbered files that no state names: those of interrupted runs, and those that are no longer
    /// needed.
    pub fn remove_unused(&self) -> Result<(), BackupError> {
        // After a power failure, the manifest that is read here must still be the valid one.
        sync(&self.root)?;
        let manifest = self.manifest()?;
        let mut used: BTreeSet<PathBuf> = manifest.iter().flat_map(|it| self.files(it)).map(|(_, path)| path).collect();
        let mut first_removed = 0;
        for (manifest, earlier) in manifest.iter().flat_map(|it| it.earlier.iter().map(move |earlier| (it, earlier))) {
            match self.state(&earlier.file) {
                Ok(state) => used.extend(self.files(&state).map(|(_, path)| path)),
                // Any file of a finished run may belong to that state.
                Err(_) => first_removed = manifest.next_file,
            }
        }
        let records = self.root.join(RECORDS);
        let logs = names(&records)?.into_iter().map(|name| records.join(name)).filter(|path| path.is_dir());
        let is_numbered = |name: &String| {
            name.strip_suffix(SUFFIX).is_some_and(|it| it.parse::<u64>().is_ok_and(|number| number >= first_removed))
        };
        let remove = |path: PathBuf| fs::remove_file(&path).map_err(BackupError::io(&path));
        for directory in logs.chain([METADATA, STATES].map(|name| self.root.join(name))) {
            let numbered = names(&directory)?.into_iter().filter(is_numbered).map(|name| directory.join(name));
            numbered.filter(|path| !used.contains(path)).try_for_each(remove)?;
            let _only_if_it_is_empty = fs::remove_dir(&directory);
        }
        Some(self.root.join(NEXT_MANIFEST)).filter(|next| next.exists()).map_or(Ok(()), remove)
    }
}
