//! A store in a directory, for engines that use files. A copy of the files is the state after the process was killed.

use super::Store;
use chronik_base::wal::WalEngine;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

/// Starts an engine on a directory, which may not exist yet.
pub type StartIn = Arc<dyn Fn(&Path) -> Arc<dyn WalEngine> + Send + Sync>;

/// A temporary directory, deleted with the store, and the function that starts an engine on it.
pub struct Directory {
    place: TempDir,
    start: StartIn,
}

impl Directory {
    /// Creates an empty store. Panics if no temporary directory can be created.
    pub fn new(start: impl Fn(&Path) -> Arc<dyn WalEngine> + Send + Sync + 'static) -> Self {
        Self::with(Arc::new(start))
    }

    fn with(start: StartIn) -> Self {
        let place = tempfile::tempdir().unwrap_or_else(|error| panic!("no directory for temporary files: {error}"));
        Self { place, start }
    }
}

impl Store for Directory {
    fn start(&self) -> Arc<dyn WalEngine> {
        (self.start)(&self.place.path().join("data"))
    }

    fn after_kill(&self) -> Option<Box<dyn Store>> {
        loop {
            let left = Self::with(self.start.clone());
            match copy_tree(&self.place.path().join("data"), &left.place.path().join("data")) {
                Ok(()) => return Some(Box::new(left)),
                // The engine may be replacing a file in the background. A copy with a missing file is no consistent
                // state, so copy again.
                Err(vanished) if vanished.kind() == io::ErrorKind::NotFound => {}
                Err(failure) => panic!("the store cannot be copied: {failure}"),
            }
        }
    }
}

/// Copies a directory recursively.
///
/// # Errors
/// `NotFound` if a file was deleted during the copy, and other errors of the system.
pub fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_tree(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}
