//! A directory as a store. A write goes to `KEY#NUMBER`, is synced, and is then renamed.

use chronik_core::remote::store::StoreError;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

pub struct Directory {
    root: PathBuf,
    /// No write takes longer.
    timeout: Duration,
}

impl Directory {
    pub fn new(root: &str, timeout: Duration) -> Self {
        Self { root: root.into(), timeout }
    }

    /// The directory is never created: its volume may not be mounted yet.
    pub fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let root = self.root.display();
        let unusable = |why: io::Error| StoreError::Failed(format!("{root} of remote.url: {why}. Create or mount it"));
        fs::metadata(&self.root).map_err(unusable)?;
        let store = LocalFileSystem::new_with_prefix(&self.root).map_err(|why| super::failed(&why))?;
        Ok(Arc::new(store.with_fsync(true).with_automatic_cleanup(true)))
    }

    /// Removes the files of writes that a crash has interrupted. Listings omit them. The root may have the files of others.
    pub fn remove_unfinished(&self, folder: &str) -> io::Result<()> {
        if folder.is_empty() { Ok(()) } else { self.remove_unfinished_in(&self.root.join(folder)) }
    }

    fn remove_unfinished_in(&self, folder: &Path) -> io::Result<()> {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let number = entry.file_name().to_str().and_then(|name| name.rsplit_once('#')?.1.parse::<u32>().ok());
            if entry.file_type()?.is_dir() {
                self.remove_unfinished_in(&entry.path())?;
            } else if number.is_some() && entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age > self.timeout) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}
