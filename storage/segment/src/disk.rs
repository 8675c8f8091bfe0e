//! Interface between the engine and the disk: every file operation of the engine is a call of these traits.
//!
//! **Purpose.** Tests must be able to inject a fault at every single operation. A simulated disk can run under the
//! production engine and tear writes, lose unsynced data, fill up or fail.
//!
//! **Invariants.** Paths are relative to the data directory. Changes are durable only after the corresponding sync has
//! returned: [`DiskFile::sync_data`] for the contents and length of a file, [`Disk::sync_dir`] for the names in a
//! directory.

mod host;
mod open_files;
mod platform;
mod trial;

pub use host::HostDisk;
pub(crate) use open_files::{CountedDisk, was_disk_full};
pub(crate) use platform::prefer_huge_pages;
use rustix::io::Errno;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
pub use trial::TrialDisk;

/// The position, the length and the address of a direct read or write are multiples of this.
pub const DIRECT_ALIGNMENT: usize = 4 << 10;

/// A resource that was missing for a call. The call has at most written a part of its bytes, and it succeeds when it is
/// repeated after the resource is available again.
///
/// An error of a sync is never a shortage: the kernel reports once that it could not write some data and then treats it
/// as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// Space on the device, or in a quota.
    Space,
    /// File descriptors of this process or of the machine.
    Descriptors,
    /// Memory, or a temporary condition after which the kernel asks for a retry.
    Other,
}

impl Shortage {
    pub fn of(error: &io::Error) -> Option<Self> {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Some(Self::Space),
            io::ErrorKind::OutOfMemory | io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock => Some(Self::Other),
            _ => match Errno::from_io_error(error) {
                Some(Errno::MFILE | Errno::NFILE) => Some(Self::Descriptors),
                Some(Errno::NOBUFS) => Some(Self::Other),
                _ => None,
            },
        }
    }
}

/// Whether a read may wait for the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Read only cached data. If there is not enough, the call returns fewer bytes or [`io::ErrorKind::WouldBlock`].
    No,
    Yes,
}

/// An open file.
pub trait DiskFile: Send + Sync {
    /// Writes a part of `parts` at `position` and returns the number of written bytes, which may be less than the
    /// total.
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize>;

    /// Reads from `position` and returns the number of bytes. Zero means the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64, wait: Wait) -> io::Result<usize>;

    /// Makes the contents and length of the file durable. After an error, the state of the data written since the last
    /// sync is unknown: the page cache may still contain it although it is lost, and another sync may succeed.
    fn sync_data(&self) -> io::Result<()>;

    /// Fails if the device has refused data of this file. Called after [`Disk::sync_filesystem`]. An error means the same as
    /// one of [`DiskFile::sync_data`], but success does not make the data durable.
    fn check_written(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()>;

    /// Gives the space of this range back to the device. The range then reads as zeros, and the file keeps its length.
    /// Needs no free space. Returns [`io::ErrorKind::Unsupported`] if the file system cannot do it.
    fn free(&self, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Length of the part at the beginning that was freed. Zero if it is unknown.
    fn freed_bytes(&self) -> u64 {
        0
    }

    /// Starts writing these bytes to the device, so that the next sync has less to do. It guarantees nothing and may
    /// block while the device is busy.
    fn write_back(&self, _range: Range<u64>) {}

    /// Removes the synced data of the file from the page cache. Best effort. Large reads and writes leave large pages there,
    /// and each later small write or sync would process a whole page.
    fn drop_cached(&self) {}

    /// Like [`DiskFile::read_at`], without the page cache if the file system allows that. The file is used for no other calls.
    fn read_direct(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buffer, position, Wait::Yes)
    }

    /// Removes the page with this byte from the page cache, even if sockets refer to it. A truncation at this byte then changes
    /// nothing that they send. Best effort. It may extend the file with zeros. The file is used for no other calls meanwhile.
    fn detach_page(&self, _position: u64) {}

    /// Opens the same file again, for writes that bypass the page cache. They must be aligned to [`DIRECT_ALIGNMENT`], and wait for
    /// the device. Only a sync makes them durable. This call and those writes return [`io::ErrorKind::Unsupported`] if the file
    /// system refuses them.
    fn open_direct(&self) -> io::Result<Arc<dyn DiskFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reserves space for this range without writing it. If the file is shorter, it is extended with zeros.
    fn allocate(&self, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Sets the time of the last write. Best effort.
    fn set_modified(&self, _time: SystemTime) {}

    /// The file's descriptor, if the file belongs to the operating system.
    fn descriptor(self: Arc<Self>) -> Option<Arc<dyn AsFd + Send + Sync>> {
        None
    }
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskEntry {
    pub name: String,
    pub is_dir: bool,
    /// Length of a file; zero for a directory.
    pub bytes: u64,
}

/// See [`Disk::file_times`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileTimes {
    pub created: Option<SystemTime>,
    pub modified: Option<SystemTime>,
}

/// Space on the device in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    /// Space that this process may still use.
    pub free: u64,
}

/// A directory of files on some device.
pub trait Disk: Send + Sync {
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates a file that must not exist.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// The entries of a directory, in no particular order. Names that are not UTF-8 do not belong to the engine and are
    /// left out.
    fn entries(&self, path: &Path) -> io::Result<Vec<DiskEntry>>;

    /// Times of the file's creation and last write. They are missing if the file system does not store them.
    fn file_times(&self, path: &Path) -> io::Result<FileTimes>;

    /// Atomic. Replaces `to` if it exists.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove_file(&self, path: &Path) -> io::Result<()>;

    fn remove_dir(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Writes all data on the directory's file system to the device. The data may stay in the device's cache until the next
    /// [`DiskFile::sync_data`] of any file. Only one call reports a failed write, and it may be a call for other files.
    fn sync_filesystem(&self) -> io::Result<()>;

    /// Whether the directory has its own file system, so that a sync of this file system delays no other users.
    fn owns_filesystem(&self) -> bool;

    /// Whether [`Disk::sync_filesystem`] is known to work on this kernel and file system. Otherwise it must not be used.
    fn sync_filesystem_reports_errors(&self) -> bool;

    /// Returns [`io::ErrorKind::Unsupported`] if the file system has no size.
    fn space(&self) -> io::Result<DiskSpace>;

    /// `None` if the file system does not limit the number of files.
    fn free_inodes(&self) -> Option<u64> {
        None
    }

    /// Releases the directory for other processes. No other method may be called after this.
    fn release(&self) {}
}

/// Writes all of `bytes` at `position`.
pub fn write_all(file: &dyn DiskFile, mut bytes: &[u8], mut position: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write_at(&[IoSlice::new(bytes)], position)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => {
                bytes = &bytes[written..];
                position += written as u64;
            }
        }
    }
    Ok(())
}

/// Fills `buffer` from `position`, up to the end of the file or, with [`Wait::No`], of the cached data. Returns the
/// number of bytes read.
pub fn read_full(file: &dyn DiskFile, buffer: &mut [u8], position: u64, wait: Wait) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], position + filled as u64, wait) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && filled > 0 => break,
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Reads a small file; `None` if it does not exist.
pub fn read_small(disk: &dyn Disk, path: &Path, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut contents = Vec::new();
    // Most files have a few hundred bytes, so the buffer starts small and doubles.
    let mut window = 1024;
    loop {
        let from = contents.len();
        contents.resize((from + window).min(bytes_max + 1), 0);
        let read = read_full(&*file, &mut contents[from..], from as u64, Wait::Yes)?;
        contents.truncate(from + read);
        if contents.len() > bytes_max {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is larger than its format allows"));
        }
        if read < window {
            return Ok(Some(contents));
        }
        window *= 2;
    }
}

/// When a replaced file must be durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durable {
    Now,
    /// After a power failure there may be the old file, the new file, or a file whose checksum is wrong.
    Eventually,
}

/// Replaces the file `name` in `dir` atomically: readers see either the old or the new contents.
pub fn replace(disk: &dyn Disk, dir: &Path, name: &str, contents: &[u8], durable: Durable) -> io::Result<()> {
    let (path, draft) = (dir.join(name), dir.join(format!("{name}.draft")));
    match disk.remove_file(&draft) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = disk.create(&draft)?;
    write_all(&*file, contents, 0)?;
    if durable == Durable::Now {
        file.sync_data()?;
    }
    disk.rename(&draft, &path)?;
    if durable == Durable::Now { disk.sync_dir(dir) } else { Ok(()) }
}

/// Removes a file if it exists.
pub fn remove_if_there(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}
