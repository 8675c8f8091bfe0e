//! The stored watermarks, the list of disks and the removed records of a node, on its disk for records.

use super::state_files::DiskStateFiles;
use chronik_core::partition::removed::{DIRECTORY, RemovedRange};
use chronik_replicas::engines::removed_files::RemovedFiles;
use chronik_replicas::engines::state_files::{DISK_COUNTERS, DISKS, StateFileStore, WATERMARKS};
use chronik_storage_segment::disk::{self, Durable};
use std::io;
use std::path::Path;

const SELECTED_STATE_FILES: [&str; 3] = [WATERMARKS, DISKS, DISK_COUNTERS];

/// Drops the other state files. Their guards keep replicas offline until an operator acts, and the random runs have no
/// such operator.
pub struct SelectedStateFiles(pub DiskStateFiles);

impl StateFileStore for SelectedStateFiles {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        if SELECTED_STATE_FILES.contains(&name) { self.0.read(name) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        if SELECTED_STATE_FILES.contains(&name) { StateFileStore::write(&self.0, name, content) } else { Ok(()) }
    }
}

impl RemovedFiles for DiskStateFiles {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let entries = match self.0.entries(Path::new(DIRECTORY)) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => Vec::new(),
            outcome => outcome?,
        };
        let mut files = Vec::new();
        for entry in entries {
            match RemovedRange::of_file(&entry.name) {
                Some(_) => files.push((entry.name, entry.bytes)),
                None => self.0.remove_file(&Path::new(DIRECTORY).join(entry.name))?,
            }
        }
        Ok(files)
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        match self.0.create_dir(Path::new(DIRECTORY)) {
            Err(why) if why.kind() == io::ErrorKind::AlreadyExists => {}
            outcome => outcome?,
        }
        self.0.sync_dir(Path::new(""))?;
        disk::replace(&*self.0, Path::new(DIRECTORY), name, content, Durable::Now)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove_file(&Path::new(DIRECTORY).join(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        self.0.sync_dir(Path::new(DIRECTORY))
    }
}
