//! A store in a directory, for engines that use files. A copy of the files is the state after the process was killed.

use super::Store;
use chronik_base::wal::WalEngine;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// An engine that gets no calls ends its background work on a small store within this time, also on a slow machine.
const CHANGING_MAX: Duration = Duration::from_secs(60);
const PAUSE_BETWEEN_COPIES: Duration = Duration::from_millis(10);

/// Starts an engine on a directory, which may not exist yet.
pub type StartIn = Arc<dyn Fn(&Path) -> Arc<dyn WalEngine> + Send + Sync>;

/// A temporary directory, deleted with the store, and the function that starts an engine on it.
pub struct Directory {
    scratch: TempDir,
    start: StartIn,
}

impl Directory {
    /// Creates an empty store. Panics if no temporary directory can be created.
    pub fn new(start: impl Fn(&Path) -> Arc<dyn WalEngine> + Send + Sync + 'static) -> Self {
        Self::with(Arc::new(start))
    }

    fn with(start: StartIn) -> Self {
        let scratch = tempfile::tempdir().unwrap_or_else(|error| panic!("no directory for temporary files: {error}"));
        Self { scratch, start }
    }
}

impl Store for Directory {
    fn start(&self) -> Arc<dyn WalEngine> {
        (self.start)(&self.scratch.path().join("data"))
    }

    fn after_kill(&self) -> Option<Box<dyn Store>> {
        let left = Self::with(self.start.clone());
        let copied = copy_tree_in_use(&self.scratch.path().join("data"), &left.scratch.path().join("data"));
        copied.unwrap_or_else(|failure| panic!("the store cannot be copied: {failure}"));
        Some(Box::new(left))
    }
}

/// Copies the directory of a running engine as a kill would leave it. The engine may change its files in the background, and a
/// copy of files from different moments is no state that it must handle. So this copies until the copy equals the original.
///
/// # Errors
/// Those of the system, and `TimedOut` if the files keep changing. `to` must not exist.
pub fn copy_tree_in_use(from: &Path, to: &Path) -> io::Result<()> {
    let began = Instant::now();
    while began.elapsed() < CHANGING_MAX {
        match copy_tree(from, to).and_then(|()| are_equal(from, to)) {
            Ok(true) => return Ok(()),
            Err(failure) if failure.kind() != io::ErrorKind::NotFound || !from.exists() => return Err(failure),
            _ => fs::remove_dir_all(to)?,
        }
        thread::sleep(PAUSE_BETWEEN_COPIES);
    }
    let why =
        format!("the engine has changed its files during each copy for {CHANGING_MAX:?}, although it got no calls");
    Err(io::Error::new(io::ErrorKind::TimedOut, why))
}

/// Whether two directories have the same names and contents.
fn are_equal(one: &Path, other: &Path) -> io::Result<bool> {
    let mut count = 0;
    for entry in fs::read_dir(one)? {
        let entry = entry?;
        let other = other.join(entry.file_name());
        let is_equal = if entry.file_type()?.is_dir() {
            are_equal(&entry.path(), &other)?
        } else {
            fs::read(entry.path())? == fs::read(other)?
        };
        if !is_equal {
            return Ok(false);
        }
        count += 1;
    }
    Ok(count == fs::read_dir(other)?.count())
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
