//! Lets the calls for single files fail, and records the files that are not in the list.

use super::case::{Case, FileFault};
use super::files::{OnDisk, directory_name, is_listed};
use super::injection::BLOCK_BYTES;
use crate::disk::{Kind, SimDisk};
use chronik_core::ids::NodeId;
use chronik_runtime::lock;
use chronik_storage_segment::disk::{Disk, DiskEntry, DiskFile, DiskSpace, FileTimes, Wait, write_all};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The state of the drives of a run. It outlasts the processes.
#[derive(Debug, Default)]
pub struct Drives {
    /// The faulty node, from the injection on.
    pub faulty: Option<(NodeId, Case)>,
    /// The position in each file whose block cannot be read. Once a read has failed, a write there or a new file ends the fault.
    pub unreadable: BTreeMap<PathBuf, u64>,
    /// The directories in which the fault has taken effect.
    pub affected: BTreeSet<String>,
    pub unlisted: BTreeSet<PathBuf>,
    /// An earlier state of the faulty node's further disk.
    pub old_copy: Option<SimDisk>,
    /// `--serve-copy` for the next start of a node.
    pub serve_copies: BTreeMap<NodeId, Vec<String>>,
    /// The node whose next start has `--replace`.
    pub replaced: Option<NodeId>,
}

/// A disk of a node.
#[derive(Clone)]
pub struct Drive {
    pub disk: SimDisk,
    pub node: NodeId,
    pub is_further: bool,
    pub drives: Arc<Mutex<Drives>>,
}

fn device_error() -> io::Error {
    Errno::IO.into()
}

impl Drive {
    /// The case, if this disk has this fault.
    fn case_with(&self, fault: FileFault) -> Option<Case> {
        let (node, case) = lock(&self.drives).faulty?;
        let is_faulty = node == self.node && self.is_further == (case.file.disk == OnDisk::Further);
        (is_faulty && case.fault == fault).then_some(case)
    }

    /// The case, if this call must fail. One call fails in each directory.
    fn take_fault(&self, fault: FileFault, path: &Path) -> Option<Case> {
        let case = self.case_with(fault).filter(|case| case.file.has(path))?;
        lock(&self.drives).affected.insert(directory_name(path).to_owned()).then_some(case)
    }

    /// These bytes of a file, or of all files in a directory, were replaced or removed.
    fn replaced(&self, path: &Path, bytes: Range<u64>) {
        if self.case_with(FileFault::FailedRead).is_some() {
            let Drives { unreadable, affected, .. } = &mut *lock(&self.drives);
            unreadable.retain(|file, position| {
                !(file.starts_with(path) && bytes.contains(position) && affected.contains(directory_name(file)))
            });
        }
    }

    fn record_file_kind(&self, path: &Path) {
        if !is_listed(path) {
            lock(&self.drives).unlisted.insert(path.to_owned());
        }
    }

    fn file(&self, path: &Path, inner: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(DriveFile { inner, buffered: None, path: path.to_owned(), drive: self.clone() })
    }
}

impl Disk for Drive {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.file(path, self.disk.open(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.record_file_kind(path);
        Ok(self.file(path, self.disk.create(path)?))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn entries(&self, path: &Path) -> io::Result<Vec<DiskEntry>> {
        self.disk.entries(path)
    }

    fn file_times(&self, path: &Path) -> io::Result<FileTimes> {
        self.disk.file_times(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)?;
        if self.disk.file(to).is_some() {
            self.record_file_kind(to);
        }
        self.replaced(from, 0..u64::MAX);
        self.replaced(to, 0..u64::MAX);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.replaced(path, 0..u64::MAX);
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn sync_filesystem(&self) -> io::Result<()> {
        self.disk.sync_filesystem()
    }

    fn owns_filesystem(&self) -> bool {
        self.disk.owns_filesystem()
    }

    fn sync_filesystem_reports_errors(&self) -> bool {
        self.disk.sync_filesystem_reports_errors()
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.disk.space()
    }
}

#[derive(Clone)]
struct DriveFile {
    inner: Arc<dyn DiskFile>,
    /// If `inner` is for direct writes: the same file for writes of any length.
    buffered: Option<Arc<dyn DiskFile>>,
    path: PathBuf,
    drive: Drive,
}

impl DiskFile for DriveFile {
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        if let Some(case) = self.drive.take_fault(FileFault::FailedWrite, &self.path) {
            let bytes = Vec::from_iter(parts.iter().map(|part| &**part)).concat();
            write_all(
                &**self.buffered.as_ref().unwrap_or(&self.inner),
                &bytes[..case.position.among(bytes.len())],
                position,
            )?;
            return Err(device_error());
        }
        let written = self.inner.write_at(parts, position)?;
        self.drive.replaced(&self.path, position..position + written as u64);
        Ok(written)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64, wait: Wait) -> io::Result<usize> {
        let read = self.inner.read_at(buffer, position, wait)?;
        if self.drive.case_with(FileFault::FailedRead).is_some() {
            let mut drives = lock(&self.drive.drives);
            let block = BLOCK_BYTES as u64;
            let blocks = position - position % block..(position + read as u64).next_multiple_of(block);
            if read > 0 && drives.unreadable.get(&self.path).is_some_and(|at| blocks.contains(at)) {
                drives.affected.insert(directory_name(&self.path).to_owned());
                buffer[..read].fill(0);
                return Err(device_error());
            }
        }
        Ok(read)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.drive.take_fault(FileFault::FailedSync, &self.path).is_none() {
            return self.inner.sync_data();
        }
        // The disk itself must fail, so that it loses the data.
        self.drive.disk.fail_as(Kind::SyncData, Errno::IO.raw_os_error());
        let failed = self.inner.sync_data();
        self.drive.disk.fail(Kind::SyncData, None);
        failed
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.drive.replaced(&self.path, bytes..u64::MAX);
        self.inner.set_len(bytes)
    }

    fn open_direct(&self) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Self { inner: self.inner.open_direct()?, buffered: Some(self.inner.clone()), ..self.clone() }))
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.inner.allocate(range)
    }

    fn free(&self, range: Range<u64>) -> io::Result<()> {
        self.inner.free(range)
    }
}
