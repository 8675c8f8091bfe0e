//! Faults at operations that a test names, and direct access to the files.

use super::{Inode, SimDisk, split};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The kind of a call to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Open,
    Create,
    Read,
    Write,
    SetLen,
    SyncData,
    SyncDir,
    SyncFilesystem,
    Rename,
    Remove,
}

const KINDS: usize = Kind::Remove as usize + 1;

#[derive(Clone, Copy)]
enum Fault {
    Kind(io::ErrorKind),
    /// An error number of the operating system.
    Os(i32),
}

/// The planned faults and the counted operations of one process.
#[derive(Default)]
pub(super) struct Script {
    operations: u64,
    counts: [usize; KINDS],
    stop_at: Option<u64>,
    faults: [Option<Fault>; KINDS],
    pub meanwhile: Option<(Kind, Box<dyn FnOnce() + Send>)>,
    pub written_back: Vec<Range<u64>>,
    pub read_bytes: usize,
}

impl Script {
    pub fn has_stopped(&self) -> bool {
        self.stop_at.is_some_and(|stop| self.operations >= stop)
    }

    pub fn fail_if_due(&mut self, kind: Kind) -> io::Result<()> {
        self.operations += 1;
        self.counts[kind as usize] += 1;
        match self.faults[kind as usize] {
            _ if self.has_stopped() => Err(io::Error::other("the power has failed")),
            Some(Fault::Kind(kind)) => Err(kind.into()),
            Some(Fault::Os(number)) => Err(io::Error::from_raw_os_error(number)),
            None => Ok(()),
        }
    }
}

impl SimDisk {
    /// Runs `act` during the next operation of the kind, before the operation takes effect.
    pub fn meanwhile(&self, kind: Kind, act: impl FnOnce() + Send + 'static) {
        self.state().script.meanwhile = Some((kind, Box::new(act)));
    }

    pub fn operations(&self) -> u64 {
        self.state().script.operations
    }

    pub fn read_bytes(&self) -> usize {
        self.state().script.read_bytes
    }

    pub fn count(&self, kind: Kind) -> usize {
        self.state().script.counts[kind as usize]
    }

    /// Makes every operation from this one on fail, also reads.
    pub fn stop_at(&self, operation: Option<u64>) {
        self.state().script.stop_at = operation;
    }

    /// Makes every operation of the kind fail with this error, or succeed again with `None`.
    pub fn fail(&self, kind: Kind, error: Option<io::ErrorKind>) {
        self.state().script.faults[kind as usize] = error.map(Fault::Kind);
    }

    /// Like [`Self::fail`], with an error number of the operating system.
    pub fn fail_as(&self, kind: Kind, number: i32) {
        self.state().script.faults[kind as usize] = Some(Fault::Os(number));
    }

    /// The device refuses the unsynced data of a file, outside a sync. Only calls for this file report that.
    pub fn fail_write_back(&self, path: &Path) {
        let mut state = self.state();
        let number = state.find(path).expect("the file exists");
        state.inodes.get_mut(&number).expect("it has a name").fail_write_back();
    }

    /// The ranges of all files for which writeback was started.
    pub fn written_back(&self) -> Vec<Range<u64>> {
        self.state().script.written_back.clone()
    }

    /// The content of a file.
    pub fn file(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state();
        Some(state.inodes.get(&state.find(path)?)?.bytes().to_vec())
    }

    /// Creates or replaces a file durably, with its directory.
    pub fn put_file(&self, path: &Path, bytes: Vec<u8>) {
        let (state, (dir, name)) = (&mut *self.state(), split(path));
        state.next += 1;
        state.inodes.insert(state.next, Inode::durable(bytes));
        for names in [&mut state.now, &mut state.durable] {
            names.entry(dir.to_owned()).or_default().insert(name.to_owned(), state.next);
        }
    }

    /// The number of deleted files that are open. A real disk does not free their space.
    pub fn deleted_open_files(&self) -> usize {
        let state = self.state();
        let has_name = |number| state.now.values().any(|files| files.values().any(|named| named == number));
        state.inodes.iter().filter(|(number, inode)| inode.is_open() && !has_name(*number)).count()
    }

    /// All files, by directory and name.
    pub fn files(&self) -> Vec<PathBuf> {
        let state = self.state();
        state.now.iter().flat_map(|(dir, files)| files.keys().map(move |name| Path::new(dir).join(name))).collect()
    }
}
