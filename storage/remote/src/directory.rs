//! A directory as a store. A write goes to `KEY#NUMBER`, is synced, and is then renamed.
//!
//! Objects are written past the page cache where the file system allows it. They would displace the records that consumers read,
//! and the copy takes more processor time than all the rest of an upload.

use crate::platform::set_direct;
use crate::progress::Progress;
use bytes::Bytes;
use chronik_base::remote::store::{ALIGNMENT, StoreError};
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use rustix::buffer::spare_capacity;
use rustix::io::{pread, retry_on_intr};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// One direct write. A log on the same device may have to wait for it.
const WRITE_BYTES: usize = 2 << 20;
/// Attempts to create a file. Unfinished writes occupy names, and the deletion of an object removes its empty folders.
const ATTEMPTS: u32 = 1_000;

pub struct Directory {
    root: PathBuf,
    /// No write pauses for longer.
    timeout: Duration,
}

impl Directory {
    pub fn new(root: &str, timeout: Duration) -> Self {
        Self { root: root.into(), timeout }
    }

    /// The directory is never created: its volume may not be mounted yet.
    fn root(&self) -> Result<PathBuf, StoreError> {
        let unusable = |why| format!("{} of remote.url: {why}. Create or mount it", self.root.display());
        self.root.canonicalize().map_err(unusable).map_err(StoreError::Failed)
    }

    /// For listings and deletions.
    pub fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let store = LocalFileSystem::new_with_prefix(self.root()?).map_err(|why| crate::errors::failed(&why))?;
        Ok(Arc::new(store.with_fsync(true).with_automatic_cleanup(true)))
    }

    fn failed(&self, why: &io::Error) -> StoreError {
        StoreError::Failed(format!("{} of remote.url: {why}", self.root.display()))
    }

    pub fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        read(&self.root()?.join(key), range.unwrap_or(0..u64::MAX)).map_err(|why| match why.kind() {
            ErrorKind::NotFound => self.root().err().unwrap_or(StoreError::NotFound),
            _ => self.failed(&why),
        })
    }

    pub fn put(&self, key: &str, content: &[u8], progress: &Progress) -> Result<(), StoreError> {
        let root = self.root()?;
        let failed = |why| self.failed(&why);
        let (file, unfinished) = create(&root, key).map_err(failed)?;
        let written = write(file, content, progress).and_then(|()| fs::rename(&unfinished, root.join(key)));
        written.inspect_err(|_| drop(fs::remove_file(&unfinished))).map_err(failed)?;
        // Each folder may be new.
        let mut folders = Path::new(key).ancestors().skip(1);
        folders.try_for_each(|folder| File::open(root.join(folder))?.sync_all()).map_err(failed)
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

/// Reads the part of a range that the file has. The buffer is not cleared first, which would take longer than the read.
pub fn read(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let bytes = range.end.min(file.metadata()?.len()).saturating_sub(range.start) as usize;
    let mut content = Vec::with_capacity(bytes);
    while content.len() < bytes {
        let position = range.start + content.len() as u64;
        if retry_on_intr(|| pread(&file, spare_capacity(&mut content), position))? == 0 {
            break;
        }
    }
    content.truncate(bytes);
    Ok(content.into())
}

/// Creates the file for a write, and its folders below the root. Other users get no right on them.
fn create(root: &Path, key: &str) -> io::Result<(File, PathBuf)> {
    let can_pass = |why: &io::Error| matches!(why.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound);
    let mut number = 1;
    loop {
        let path = root.join(format!("{key}#{number}"));
        match File::options().read(true).write(true).create_new(true).mode(0o660).open(&path) {
            Err(why) if can_pass(&why) && number < ATTEMPTS => number += 1,
            created => return created.map(|file| (file, path)),
        }
        for (end, _) in key.match_indices('/') {
            let created = fs::DirBuilder::new().mode(0o770).create(root.join(&key[..end]));
            created.or_else(|why| if can_pass(&why) { Ok(()) } else { Err(why) })?;
        }
    }
}

fn write(file: File, content: &[u8], progress: &Progress) -> io::Result<()> {
    let mut written = 0;
    if content.as_ptr().addr().is_multiple_of(ALIGNMENT) && set_direct(&file, true).is_ok() {
        for part in content[..content.len() / ALIGNMENT * ALIGNMENT].chunks(WRITE_BYTES) {
            match file.write_all_at(part, written as u64) {
                // The device needs another alignment.
                Err(why) if why.kind() == ErrorKind::InvalidInput => break,
                outcome => outcome?,
            }
            written += part.len();
            progress.record();
        }
        set_direct(&file, false)?;
    }
    file.write_all_at(&content[written..], written as u64)?;
    file.sync_all()
}
