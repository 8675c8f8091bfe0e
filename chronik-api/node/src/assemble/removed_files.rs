//! The directory `removed-records` in the data directory, or in the folder `logs` of a further disk.
//! It holds truncated records that may have been acknowledged. See [`chronik_core::partition::removed`].

use super::state_files::{StateFileDirectory, replace};
use chronik_core::partition::removed::{DIRECTORY, RemovedRange};
use chronik_replicas::engines::removed_files::RemovedFiles;
use std::fs::{self, File};
use std::io;

/// An operator may delete the directory or a file at any time.
fn if_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl RemovedFiles for StateFileDirectory {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let directory = self.0.join(DIRECTORY);
        let mut files = Vec::new();
        for entry in if_found(fs::read_dir(&directory))?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.strip_suffix(".new").and_then(RemovedRange::of_file).is_some() {
                if_found(fs::remove_file(entry.path()))?;
            } else if let Some(metadata) = if_found(entry.metadata())? {
                files.push((name, metadata.len()));
            }
        }
        Ok(files)
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let directory = self.0.join(DIRECTORY);
        fs::create_dir_all(&directory)?;
        File::open(&self.0)?.sync_all()?;
        replace(&directory.join(name), content)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if_found(super::state_files::remove(&self.0.join(DIRECTORY).join(name))).map(drop)
    }

    fn sync_names(&self) -> io::Result<()> {
        File::open(self.0.join(DIRECTORY))?.sync_all()
    }
}
