//! [`Disk`] on the file system of the operating system.

use super::{Disk, DiskEntry, DiskFile, DiskSpace, FileTimes, Wait, platform};
use rustix::fs::{AtFlags, CWD, FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::SystemTime;

/// Maximum number of slices of one `pwritev` call. POSIX allows systems to differ; Linux and macOS have this value.
const IOV_MAX: usize = 1024;

/// Name of the file whose lock shows that a process uses the directory.
const LOCK_FILE: &str = "LOCK";

/// The permissions of new files and directories, before the umask. Other users get none.
const FILE_MODE: Mode = Mode::from_raw_mode(0o660);
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o770);

/// The files under one directory. After [`Self::take`], this process has exclusive use of the directory while this value exists.
#[derive(Debug)]
pub struct HostDisk {
    root: PathBuf,
    /// `None` after a pinned disk was released.
    held: Mutex<Option<Arc<Held>>>,
    owns_filesystem: bool,
    sync_filesystem_reports_errors: bool,
    /// The device and the inode of the directory. See [`Self::pin`].
    pinned_to: Option<(u64, u64)>,
}

#[derive(Debug)]
struct Held {
    /// Open since before the first write, because the kernel reports a failed writeback of the file system only to
    /// descriptors that were open when it happened.
    root_dir: File,
    lock: OnceLock<File>,
}

impl HostDisk {
    /// Locks the directory and creates it if it is missing. Returns [`io::ErrorKind::WouldBlock`] if another process
    /// uses it.
    pub fn take(root: PathBuf) -> io::Result<Self> {
        let missing: Vec<_> = root.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.is_dir()).collect();
        fs::create_dir_all(&root)?;
        // Otherwise a power failure could remove the new directories together with data that was synced in them.
        for parent in missing.into_iter().filter_map(Path::parent) {
            let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
            File::open(parent)?.sync_all()?;
        }
        Self::unlocked(root)?.locked()
    }

    /// Opens an existing directory without locking it. Another disk may later be mounted at its path, or none. All calls with a
    /// path then fail, and one that has already begun changes only this directory.
    pub fn pin(root: PathBuf) -> io::Result<Self> {
        Self::unlocked(root)?.pinned()
    }

    fn unlocked(root: PathBuf) -> io::Result<Self> {
        let held = Mutex::new(Some(Arc::new(Held { root_dir: File::open(&root)?, lock: OnceLock::new() })));
        Ok(Self { root, held, owns_filesystem: false, sync_filesystem_reports_errors: false, pinned_to: None })
    }

    /// Takes the lock, and finds out what the file system offers to an engine.
    pub(crate) fn locked(self) -> io::Result<Self> {
        let lock = self.open_file(Path::new(LOCK_FILE), OFlags::WRONLY | OFlags::CREATE)?;
        rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive)?;
        self.held()?.lock.get_or_init(|| lock);
        let owns_filesystem = platform::is_own_filesystem(&self.root);
        let sync_filesystem_reports_errors = platform::can_sync_filesystem(&self.root);
        Ok(Self { owns_filesystem, sync_filesystem_reports_errors, ..self })
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    fn held(&self) -> io::Result<Arc<Held>> {
        let held = self.held.lock().unwrap_or_else(PoisonError::into_inner).clone();
        held.ok_or_else(|| io::Error::other(format!("{} is no longer in use", self.root.display())))
    }

    /// Whether a process uses this directory now. Changes nothing in it.
    pub fn is_in_use(root: &Path) -> bool {
        let lock = File::open(root.join(LOCK_FILE));
        lock.is_ok_and(|lock| rustix::fs::flock(&lock, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK))
    }

    /// Equal for two directories on one file system, also in different subvolumes. `None` if the directory is missing.
    pub fn filesystem_of(directory: &Path) -> Option<u64> {
        platform::filesystem_device(directory).or_else(|| Some(fs::metadata(directory).ok()?.dev()))
    }

    /// See [`Self::pin`].
    pub(crate) fn pinned(self) -> io::Result<Self> {
        let directory = self.held()?.root_dir.metadata()?;
        Ok(Self { pinned_to: Some((directory.dev(), directory.ino())), ..self })
    }

    /// The path for a call that only reads.
    fn at(&self, path: &Path) -> io::Result<PathBuf> {
        self.check_mounted()?;
        Ok(self.root.join(path))
    }

    /// Makes a call that may change something. It gets a descriptor, and the path from that to the directory.
    fn within<T>(&self, call: impl Fn(BorrowedFd<'_>, &Path) -> rustix::io::Result<T>) -> io::Result<T> {
        if self.pinned_to.is_none() {
            return Ok(rustix::io::retry_on_intr(|| call(CWD, &self.root))?);
        }
        self.check_mounted()?;
        // The check may have hung while another disk was mounted, so the path is not used again.
        let held = self.held()?;
        Ok(rustix::io::retry_on_intr(|| call(held.root_dir.as_fd(), Path::new(".")))?)
    }

    fn open_file(&self, path: &Path, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::CLOEXEC;
        self.within(|start, root| rustix::fs::openat(start, root.join(path), flags, FILE_MODE)).map(File::from)
    }

    fn check_mounted(&self) -> io::Result<()> {
        if let Some(pinned_to) = self.pinned_to {
            let found = match fs::metadata(&self.root) {
                Ok(directory) => Some((directory.dev(), directory.ino())),
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                Err(error) => return Err(error),
            };
            if found != Some(pinned_to) {
                return Err(io::Error::other(format!("the disk of {} is no longer mounted", self.root.display())));
            }
        }
        Ok(())
    }
}

impl Disk for HostDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(HostFile::new(self.open_file(path, OFlags::RDWR)?)))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(HostFile::new(self.open_file(path, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?)))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.within(|start, root| rustix::fs::mkdirat(start, root.join(path), DIRECTORY_MODE))
    }

    fn entries(&self, path: &Path) -> io::Result<Vec<DiskEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(self.at(path)?)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let is_dir = entry.file_type()?.is_dir();
            let bytes = if is_dir { 0 } else { entry.metadata()?.len() };
            entries.push(DiskEntry { name, is_dir, bytes });
        }
        Ok(entries)
    }

    fn file_times(&self, path: &Path) -> io::Result<FileTimes> {
        let file = fs::metadata(self.at(path)?)?;
        Ok(FileTimes { created: file.created().ok(), modified: file.modified().ok() })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.within(|start, root| rustix::fs::renameat(start, root.join(from), start, root.join(to)))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.within(|start, root| rustix::fs::unlinkat(start, root.join(path), AtFlags::empty()))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.within(|start, root| rustix::fs::unlinkat(start, root.join(path), AtFlags::REMOVEDIR))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.open_file(path, OFlags::RDONLY)?.sync_all()
    }

    fn sync_filesystem(&self) -> io::Result<()> {
        Ok(platform::sync_filesystem(&self.held()?.root_dir)?)
    }

    fn owns_filesystem(&self) -> bool {
        self.owns_filesystem
    }

    fn sync_filesystem_reports_errors(&self) -> bool {
        self.sync_filesystem_reports_errors
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let stat = rustix::fs::fstatvfs(&self.held()?.root_dir)?;
        // As ramfs, and tmpfs without a limit.
        if stat.f_blocks == 0 {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system has no size"));
        }
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(DiskSpace { total: bytes(stat.f_blocks), free: bytes(stat.f_bavail) })
    }

    fn free_inodes(&self) -> Option<u64> {
        let stat = rustix::fs::fstatvfs(&self.held().ok()?.root_dir).ok()?;
        (stat.f_files > 0).then_some(stat.f_favail)
    }

    fn release(&self) {
        let Ok(held) = self.held() else { return };
        if let Some(lock) = held.lock.get() {
            // Closing the file when the last log is dropped has the same effect.
            let _ = rustix::fs::flock(lock, FlockOperation::Unlock);
        }
        if self.pinned_to.is_some() {
            // Offline replicas keep their logs. Open files would keep the disk from being unmounted and mounted again.
            *self.held.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
    }
}

#[derive(Debug)]
struct HostFile {
    file: File,
    /// Whether the file system supports reads of cached data only. The first attempt determines this.
    can_refuse_to_wait: AtomicBool,
}

impl HostFile {
    fn new(file: File) -> Self {
        platform::keep_access_time(&file);
        Self { file, can_refuse_to_wait: AtomicBool::new(true) }
    }
}

impl DiskFile for HostFile {
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        Ok(rustix::io::retry_on_intr(|| rustix::io::pwritev(&self.file, &parts[..parts.len().min(IOV_MAX)], position))?)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64, wait: Wait) -> io::Result<usize> {
        if wait == Wait::Yes {
            return self.file.read_at(buffer, position);
        }
        if !self.can_refuse_to_wait.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        match platform::read_cached(&self.file, buffer, position) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                self.can_refuse_to_wait.store(false, Ordering::Relaxed);
                Err(io::ErrorKind::WouldBlock.into())
            }
            outcome => Ok(outcome?),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn check_written(&self) -> io::Result<()> {
        platform::check_written(&self.file)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn free(&self, range: Range<u64>) -> io::Result<()> {
        match platform::free(&self.file, range) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(io::ErrorKind::Unsupported.into()),
            outcome => Ok(outcome?),
        }
    }

    fn freed_bytes(&self) -> u64 {
        platform::freed_bytes(&self.file)
    }

    fn read_direct(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match platform::read_direct(&self.file, buffer, position) {
            Err(Errno::INVAL | Errno::NOSYS) => self.file.read_at(buffer, position),
            outcome => Ok(outcome?),
        }
    }

    fn detach_page(&self, position: u64) {
        let _truncated_anyway = platform::detach_page(&self.file, position);
    }

    fn open_direct(&self) -> io::Result<Arc<dyn DiskFile>> {
        match platform::open_direct(&self.file) {
            // The second one means that /proc is not mounted.
            Err(Errno::INVAL | Errno::NOENT | Errno::OPNOTSUPP | Errno::NOSYS) => {
                Err(io::ErrorKind::Unsupported.into())
            }
            opened => Ok(Arc::new(DirectFile(opened?))),
        }
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        Ok(platform::allocate(&self.file, range)?)
    }

    fn drop_cached(&self) {
        platform::drop_cached(&self.file);
    }

    fn write_back(&self, range: Range<u64>) {
        platform::write_back(&self.file, range);
    }

    fn set_modified(&self, time: SystemTime) {
        // Without it, records without timestamps are deleted later.
        let _ = self.file.set_modified(time);
    }

    fn descriptor(self: Arc<Self>) -> Option<Arc<dyn AsFd + Send + Sync>> {
        Some(self)
    }
}

/// See [`DiskFile::open_direct`].
struct DirectFile(File);

impl DiskFile for DirectFile {
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        match rustix::io::retry_on_intr(|| rustix::io::pwritev(&self.0, &parts[..parts.len().min(IOV_MAX)], position)) {
            // For example, the device has larger blocks.
            Err(Errno::INVAL | Errno::OPNOTSUPP) => Err(io::ErrorKind::Unsupported.into()),
            outcome => Ok(outcome?),
        }
    }

    fn read_at(&self, _: &mut [u8], _: u64, _: Wait) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }
}

impl AsFd for HostFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_has_passed_the_check_changes_only_the_pinned_directory() {
        let home = tempfile::tempdir().expect("a directory");
        let (path, unmounted) = (home.path().join("logs"), home.path().join("unmounted"));
        fs::create_dir(&path).expect("created");
        let disk = HostDisk::pin(path.clone()).expect("it exists");
        let late = disk.within(|start, root| {
            fs::rename(&path, &unmounted).and_then(|()| fs::create_dir(&path)).expect("exchanged");
            rustix::fs::mkdirat(start, root.join("late"), DIRECTORY_MODE)
        });
        late.expect("created");
        assert!(unmounted.join("late").exists() && !path.join("late").exists());
        assert!(disk.create_dir(Path::new("later")).is_err_and(|why| why.to_string().contains("no longer mounted")));
    }
}
