//! Injects the fault of a case, and checks that it has taken effect.

use super::Run;
use super::case::{FileFault, FilePosition, Moment};
use super::files::{Directory, Needs, Which, directory_name};
use super::workload::LogKind;
use crate::check::{Violation, violation};
use crate::disk::SimDisk;
use chronik_core::ids::LogId;
use chronik_core::metadata::raft::store::{ENTRIES_LOG, SNAPSHOTS_LOG};
use chronik_runtime::lock;
use chronik_storage_segment::disk::{Disk, write_all};
use std::io;
use std::path::Path;

pub const INJECTED: &str = "the fault of a case takes effect";
/// One sector, so that a segment of a few batches has several blocks.
pub const BLOCK_BYTES: usize = 512;

/// The position of the last byte that is not zero.
fn last_used(bytes: &[u8]) -> Option<usize> {
    // Whole blocks are compared first, which is fast without optimisation, too.
    let block = bytes.chunks(BLOCK_BYTES).rposition(|block| ![0; BLOCK_BYTES].starts_with(block))?;
    bytes[..bytes.len().min((block + 1) * BLOCK_BYTES)].iter().rposition(|byte| *byte != 0)
}

/// Resolves a position to an index in these bytes. It avoids padding and preallocated zeros, if the file has other
/// bytes.
fn byte_index(bytes: &[u8], position: FilePosition) -> usize {
    let used = last_used(bytes).map_or(bytes.len(), |last| last + 1);
    let at = position.among(used);
    last_used(&bytes[..=at]).unwrap_or(at)
}

/// Changes the stored file. Open handles see the change.
pub(super) fn damage(disk: &SimDisk, path: &Path, bytes: &[u8], at: usize, fault: FileFault) -> io::Result<()> {
    let file = disk.open(path)?;
    match fault {
        FileFault::WrongBit => write_all(&*file, &[bytes[at] ^ 1], at as u64)?,
        FileFault::ZeroedBlock => {
            let from = at - at % BLOCK_BYTES;
            write_all(&*file, &vec![0; BLOCK_BYTES.min(bytes.len() - from)], from as u64)?;
        }
        FileFault::Short => file.set_len(at as u64)?,
        FileFault::Missing => {
            disk.remove_file(path)?;
            disk.sync_dir(Path::new(directory_name(path)))?;
        }
        FileFault::FailedRead | FileFault::FailedWrite | FileFault::FailedSync => {}
        FileFault::Failing | FileFault::Hanging | FileFault::Old => {}
    }
    file.sync_data()
}

impl Run {
    /// Gives the fault to one file in each directory of its kind.
    pub(super) fn inject(&self) {
        let kind = self.case.file;
        if kind.needs == Needs::WholeDisk {
            return self.inject_into_disk();
        }
        let node = self.faulty();
        let directories = self.directories();
        let mut drives = lock(&self.drives);
        drives.faulty = Some((node, self.case));
        if self.case.fault.is_of_writing() {
            return self.simulation.sim.log(|| format!("-- {:?}: n{node}, from now on", self.case.fault));
        }
        let disk = &self.disk_with_file(node);
        let mut files = disk.files();
        if kind.suffix == ".index" {
            // Not every segment has an index.
            files.retain(|path| path.extension().is_some_and(|it| it == "log"));
            files = files.iter().map(|path| path.with_extension("index")).collect();
        }
        files.retain(|path| kind.has(path) && path.extension().is_none_or(|it| it != "draft"));
        if matches!(self.case.moment, Moment::Late(_)) {
            // A coordinator that has lost its own last record would write a lost marker again.
            files.retain(|path| directories.iter().any(|name| name == directory_name(path)));
        }
        for files in files.chunk_by(|one, next| one.parent() == next.parent()) {
            let path = match (kind.which, files) {
                (Which::First, [path, _, ..]) | (Which::BeforeLast, [.., path, _]) | (Which::Last, [.., path]) => path,
                _ => continue,
            };
            let Some(bytes) = disk.file(path).filter(|bytes| !bytes.is_empty()) else { continue };
            let at = byte_index(&bytes, self.case.position);
            let fault = self.case.fault;
            self.simulation.sim.log(|| format!("-- {fault:?}: n{node}, {path:?} at {at} of {} bytes", bytes.len()));
            if fault == FileFault::FailedRead {
                drives.unreadable.insert(path.clone(), at as u64);
            } else if damage(disk, path, &bytes, at, fault).is_ok() && disk.file(path) != Some(bytes) {
                drives.affected.insert(directory_name(path).to_owned());
            }
        }
        if kind.directory == Directory::Replica || kind.needs == Needs::Journal {
            self.all_logs().iter().for_each(|log| self.simulation.spoiled(node, &log.to_string()));
        }
    }

    /// The directories in which the fault must take effect.
    fn directories(&self) -> Vec<String> {
        let logs = LogKind::ALL.map(|kind| self.log(kind));
        match self.case.file.directory {
            _ if self.case.file.needs == Needs::Compaction => vec![self.log(LogKind::Compacted).to_string()],
            Directory::Root => vec![String::new()],
            Directory::Replica => logs.map(|log| log.to_string()).into(),
            Directory::Checkpoints => logs.map(|log| LogId { partition: -1, ..log }.to_string()).into(),
            Directory::RaftEntries => vec![ENTRIES_LOG.to_string()],
            Directory::RaftSnapshots => vec![SNAPSHOTS_LOG.to_string()],
        }
    }

    pub(super) fn check_injected(&self) -> Result<(), Violation> {
        let lacks_direct_writes = || self.disk_with_file(self.faulty()).direct_segment_writes() == 0;
        if self.case.file.needs == Needs::DirectWrites && lacks_direct_writes() {
            return violation(INJECTED, "no write was direct".into());
        }
        let mut directories = self.directories();
        directories.retain(|name| !lock(&self.drives).affected.contains(name));
        if directories.is_empty() {
            return Ok(());
        }
        violation(INJECTED, format!("no byte has changed and no call has failed in the directories {directories:?}"))
    }
}
