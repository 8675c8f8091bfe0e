//! Keeps a running node from writing into the mount point of its data directory after that was unmounted. Files there would let
//! the next start take the mount point for the data directory.

use super::state_files::StateFileDirectory;
use chronik_replicas::engines::removed_files::RemovedFiles;
use chronik_replicas::engines::state_files::StateFileStore;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Fails unless `path` still leads to the `open` directory. While that is open, no other one gets its inode.
pub fn check_is_same(path: &Path, open: &File) -> io::Result<()> {
    let found = fs::metadata(path)?;
    let expected = open.metadata()?;
    if (found.dev(), found.ino()) != (expected.dev(), expected.ino()) {
        return Err(io::Error::other("it was unmounted, or another directory has taken its place"));
    }
    Ok(())
}

/// The small files of the data directory with which the node has started.
pub struct PinnedFiles {
    files: StateFileDirectory,
    directory: File,
}

impl PinnedFiles {
    pub fn open(data_dir: &Path) -> io::Result<Self> {
        Ok(Self { files: StateFileDirectory(data_dir.to_owned()), directory: File::open(data_dir)? })
    }

    fn files(&self) -> io::Result<&StateFileDirectory> {
        check_is_same(&self.files.0, &self.directory)?;
        Ok(&self.files)
    }
}

impl StateFileStore for PinnedFiles {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.files()?.read(name)
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        StateFileStore::write(self.files()?, name, content)
    }
}

impl RemovedFiles for PinnedFiles {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        self.files()?.list()
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        RemovedFiles::write(self.files()?, name, content)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files()?.remove(name)
    }

    fn sync_names(&self) -> io::Result<()> {
        self.files()?.sync_names()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_written_to_a_directory_that_has_taken_the_place() {
        let home = tempfile::tempdir().expect("a directory");
        let data = home.path().join("data");
        fs::create_dir(&data).expect("created");
        let files = PinnedFiles::open(&data).expect("opened");
        StateFileStore::write(&files, "note", b"first").expect("written");

        fs::rename(&data, home.path().join("away")).expect("moved");
        fs::create_dir(&data).expect("created");
        assert!(StateFileStore::write(&files, "note", b"second").is_err());
        assert!(RemovedFiles::write(&files, "records", b"second").is_err());
        assert_eq!(fs::read_dir(&data).expect("listed").count(), 0);

        fs::rename(home.path().join("away"), &data).expect("moved back");
        assert_eq!(files.read("note").expect("read"), b"first");
    }
}
