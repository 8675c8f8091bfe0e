//! An open file.

use super::{Inode, Kind, Operation, SimDisk, State, missing, split};
use chronik_storage_segment::disk::{DIRECT_ALIGNMENT, DiskFile, Wait};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct SimFile {
    disk: SimDisk,
    number: u64,
    /// The directory, if this file is an index.
    index_of: Option<String>,
    is_direct: bool,
    is_segment: bool,
    _open: Arc<()>,
}

impl SimFile {
    pub fn open(disk: &SimDisk, path: &Path, number: u64, inode: &Inode) -> Arc<dyn DiskFile> {
        let (dir, name) = split(path);
        let index_of = name.ends_with(".index").then(|| dir.to_owned());
        let is_segment = name.ends_with(".log");
        Arc::new(Self { disk: disk.clone(), number, index_of, is_direct: false, is_segment, _open: inode.open() })
    }

    /// Fails for a handle of a process that has ended.
    fn inode<'a>(&self, state: &'a mut State) -> io::Result<&'a mut Inode> {
        state.inodes.get_mut(&self.number).ok_or_else(missing)
    }

    /// Counts a direct write, or refuses it. A real disk reports one that is not aligned as unsupported. This one reports an error
    /// that fails the log, so that no fallback hides the mistake.
    fn check_direct(&self, parts: &[IoSlice<'_>], position: usize) -> io::Result<()> {
        let mut numbers = parts.iter().flat_map(|part| [part.as_ptr().addr(), part.len()]).chain([position]);
        if !numbers.all(|number| number.is_multiple_of(DIRECT_ALIGNMENT)) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "a direct write is not aligned"));
        }
        let mut state = self.disk.state();
        if state.properties.refuses_direct_writes {
            return Err(io::ErrorKind::Unsupported.into());
        }
        state.direct_writes += 1;
        state.direct_segment_writes += usize::from(self.is_segment);
        Ok(())
    }

    /// The file and position to which a write to this file is misdirected, once.
    fn goes_elsewhere(&self) -> Option<(u64, usize)> {
        let index_of = self.index_of.as_ref()?;
        self.disk.state().misdirected.take_if(|(log, ..)| log == index_of).map(|(_, number, at)| (number, at))
    }
}

impl DiskFile for SimFile {
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        let at = usize::try_from(position).map_err(io::Error::other)?;
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        if self.is_direct {
            self.check_direct(parts, at)?;
        }
        if let Some((number, at)) = self.goes_elsewhere() {
            if let Some(inode) = self.disk.state().inodes.get_mut(&number) {
                inode.write(parts.iter().map(|part| &**part), at);
                inode.sync();
            }
            return Ok(bytes);
        }
        let mut state = self.disk.operate(Kind::Write, Operation::Take)?;
        let length_max = state.properties.file_bytes_max.unwrap_or(usize::MAX);
        if at > length_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let grows = (at + bytes).saturating_sub(self.inode(&mut state)?.len());
        let excess = state.free_bytes().map_or(0, |free| grows.saturating_sub(free as usize));
        if (state.is_full && grows > 0) || at + bytes > length_max || excess >= bytes.max(1) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut left = bytes - excess;
        let fitting = parts.iter().map(|part| {
            let part = &part[..part.len().min(left)];
            left -= part.len();
            part
        });
        Ok(self.inode(&mut state)?.write(fitting, at))
    }

    fn read_at(&self, buffer: &mut [u8], position: u64, wait: Wait) -> io::Result<usize> {
        let position = usize::try_from(position).map_err(io::Error::other)?;
        let mut state = self.disk.operate(Kind::Read, Operation::Look)?;
        if wait == Wait::No && state.properties.nothing_cached {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let read = self.inode(&mut state)?.read(buffer, position);
        state.script.read_bytes += read;
        Ok(read)
    }

    fn sync_data(&self) -> io::Result<()> {
        let (mut state, outcome) = self.disk.begin(Kind::SyncData, Operation::Sync);
        if state.is_off() {
            return outcome;
        }
        let inode = self.inode(&mut state)?;
        outcome.and(inode.report_loss()).inspect_err(|_| inode.fail_sync())?;
        inode.sync();
        if std::mem::take(&mut state.awaits_flush) {
            state.inodes.values_mut().for_each(Inode::flush);
        }
        Ok(())
    }

    fn check_written(&self) -> io::Result<()> {
        self.inode(&mut self.disk.state())?.report_loss()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let length = usize::try_from(bytes).map_err(io::Error::other)?;
        let operation = if length > 0 { Operation::Take } else { Operation::Change };
        let mut state = self.disk.operate(Kind::SetLen, operation)?;
        if state.properties.file_bytes_max.is_some_and(|max| length > max) {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.inode(&mut state).map(|inode| inode.set_len(length))
    }

    fn free(&self, range: Range<u64>) -> io::Result<()> {
        if !self.disk.state().properties.has_holes {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let zeros = vec![0; (range.end - range.start) as usize];
        self.write_at(&[IoSlice::new(&zeros)], range.start).map(drop)
    }

    fn open_direct(&self) -> io::Result<Arc<dyn DiskFile>> {
        drop(self.disk.operate(Kind::Open, Operation::Open)?);
        Ok(Arc::new(Self { is_direct: true, ..self.clone() }))
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        let mut state = self.disk.state();
        let grows = range.end.saturating_sub(self.inode(&mut state)?.len() as u64);
        let lacks_space = state.is_full || state.free_bytes().is_some_and(|free| free < grows);
        drop(state);
        match grows {
            0 => Ok(()),
            _ if lacks_space => Err(io::ErrorKind::StorageFull.into()),
            _ => self.set_len(range.end),
        }
    }

    fn write_back(&self, range: Range<u64>) {
        self.disk.state().script.written_back.push(range);
    }
}
