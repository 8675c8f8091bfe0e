//! The seccomp filter, and the thread that receives its notifications. See `seccomp_unotify(2)`.

#![allow(unsafe_code, reason = "no dependency wraps these calls")]

use super::{Answer, Effect, Stops};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread;

const PATH_BYTES: usize = libc::PATH_MAX as usize;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Write,
    Read,
    Open,
    Resize,
    Rename,
    Sync,
    SyncAll,
    Hidden,
}

/// The calls that are stopped. Files that others create or change are seen at the next one of these.
const CALLS: &[(libc::c_long, &str, Class)] = &[
    (libc::SYS_write, "write", Class::Write),
    (libc::SYS_writev, "writev", Class::Write),
    (libc::SYS_pwrite64, "pwrite", Class::Write),
    (libc::SYS_pwritev, "pwritev", Class::Write),
    (libc::SYS_pwritev2, "pwritev2", Class::Write),
    (libc::SYS_read, "read", Class::Read),
    (libc::SYS_readv, "readv", Class::Read),
    (libc::SYS_pread64, "pread", Class::Read),
    (libc::SYS_preadv, "preadv", Class::Read),
    (libc::SYS_preadv2, "preadv2", Class::Read),
    (libc::SYS_openat, "openat", Class::Open),
    (libc::SYS_ftruncate, "ftruncate", Class::Resize),
    (libc::SYS_fallocate, "fallocate", Class::Resize),
    (libc::SYS_truncate, "truncate", Class::Rename),
    (libc::SYS_renameat, "renameat", Class::Rename),
    (libc::SYS_renameat2, "renameat2", Class::Rename),
    (libc::SYS_unlinkat, "unlinkat", Class::Rename),
    (libc::SYS_linkat, "linkat", Class::Rename),
    (libc::SYS_mkdirat, "mkdirat", Class::Rename),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_rename, "rename", Class::Rename),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_unlink, "unlink", Class::Rename),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_link, "link", Class::Rename),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_mkdir, "mkdir", Class::Rename),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_rmdir, "rmdir", Class::Rename),
    (libc::SYS_fsync, "fsync", Class::Sync),
    (libc::SYS_fdatasync, "fdatasync", Class::Sync),
    (libc::SYS_syncfs, "syncfs", Class::SyncAll),
    (libc::SYS_sync, "sync", Class::SyncAll),
    (libc::SYS_msync, "msync", Class::SyncAll),
    (libc::SYS_io_uring_enter, "io_uring_enter", Class::Hidden),
    (libc::SYS_io_submit, "io_submit", Class::Hidden),
];

/// Installs a filter that takes this action for the chosen calls, and allows all others.
fn install(is_chosen: impl Fn(Class) -> bool, action: u32, flags: libc::c_ulong) -> io::Result<libc::c_long> {
    let instruction = |code: u32, skipped_if_false: u8, k: u32| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: skipped_if_false,
        k,
    };
    // The number of the call is the first field of the filter's input.
    let mut program = vec![instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for (number, ..) in CALLS.iter().filter(|(.., class)| is_chosen(*class)) {
        program.push(instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, *number as u32));
        program.push(instruction(libc::BPF_RET | libc::BPF_K, 0, action));
    }
    program.push(instruction(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ALLOW));
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    // SAFETY: the first call has no pointers. The second one only reads the program, which outlives it.
    let result = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64);
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Lets syncs succeed without any effect, which saves time in rules that cut no power.
pub(crate) fn skip_syncs() {
    let is_sync = |class| matches!(class, Class::Sync | Class::SyncAll);
    let _the_rule_is_only_slower_without_it = install(is_sync, libc::SECCOMP_RET_ERRNO, 0);
}

/// A system call that waits for its answer.
pub(crate) struct Stopped {
    listener: Arc<OwnedFd>,
    call: libc::seccomp_notif,
}

impl Stopped {
    fn row(&self) -> (&'static str, Class) {
        let row = CALLS.iter().find(|(number, ..)| *number == libc::c_long::from(self.call.data.nr));
        row.map_or(("an unknown call", Class::Hidden), |(_, name, class)| (name, *class))
    }

    pub fn name(&self) -> &'static str {
        self.row().0
    }

    pub fn effect(&self) -> Effect {
        let descriptor = self.call.data.args[0] as i32;
        let file = PathBuf::from(format!("/proc/self/fd/{descriptor}"));
        match self.row() {
            (name, Class::Write) => {
                // SAFETY: this call only reads the flags of a descriptor, and fails if there is none.
                let flags = unsafe { libc::fcntl(descriptor, libc::F_GETFL) };
                let call_flags = if name == "pwritev2" { self.call.data.args[5] as i32 } else { 0 };
                let is_durable = flags & libc::O_DSYNC != 0 || call_flags & (libc::RWF_DSYNC | libc::RWF_SYNC) != 0;
                let position = match self.call.data.args[3] as i64 {
                    position if name.starts_with('p') && position >= 0 => position,
                    // SAFETY: this call only reads the position of a descriptor, and fails if there is none.
                    _ => unsafe { libc::lseek(descriptor, 0, libc::SEEK_CUR) },
                };
                let is_at_the_end = fs::metadata(&file).is_ok_and(|is| position as u64 >= is.len());
                Effect::Write { file, is_durable, extends: is_at_the_end || flags & libc::O_APPEND != 0 }
            }
            (_, Class::Read) => Effect::Read(file),
            // An absolute path takes the place of the directory.
            (_, Class::Open) => Effect::Read(file.join(path_at(self.call.data.args[1], &mut [0; PATH_BYTES]))),
            (_, Class::Resize) => Effect::Resize(file),
            (_, Class::Rename) => Effect::Rename,
            (_, Class::Sync) => Effect::Sync(file),
            (_, Class::SyncAll) => Effect::SyncAll,
            (_, Class::Hidden) => Effect::Hidden,
        }
    }

    /// Whether the call opens a file in `/proc`, or reads one without a size. `malloc` does so while it holds its locks, so
    /// this function does not allocate.
    fn reads_no_data(&self) -> bool {
        match self.row().1 {
            Class::Open => path_at(self.call.data.args[1], &mut [0; PATH_BYTES]).starts_with("/proc"),
            // SAFETY: the struct has only integers, and outlives the call. That fails if there is no such descriptor.
            Class::Read => unsafe {
                let mut file: libc::stat = std::mem::zeroed();
                libc::fstat(self.call.data.args[0] as i32, &raw mut file);
                file.st_size == 0
            },
            _ => false,
        }
    }

    /// Makes a write of the stopped thread with these bytes or slices, and answers with its result.
    fn write_instead(&self, memory: u64, count: u64) -> io::Result<()> {
        let [descriptor, _, _, position, fifth, sixth] = self.call.data.args;
        let number = libc::c_long::from(self.call.data.nr);
        // SAFETY: all writes have their count as this argument, and only read memory. The kernel checks the addresses.
        let wrote = unsafe { libc::syscall(number, descriptor, memory, count, position, fifth, sixth) };
        if wrote < 0 {
            return self.send(0, io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO), 0);
        }
        self.send(wrote, 0, 0)
    }

    fn send(&self, value: i64, error: i32, flags: u32) -> io::Result<()> {
        let mut response = libc::seccomp_notif_resp { id: self.call.id, val: value, error: -error, flags };
        // SAFETY: the request has this type of argument, which outlives the call.
        let sent = unsafe { libc::ioctl(self.listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) };
        if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }

    pub fn answer(self, answer: Answer) {
        let [_, memory, count, ..] = self.call.data.args;
        let sent = match answer {
            Answer::Succeed => self.send(0, 0, 0),
            Answer::Fail(error) => self.send(0, error, 0),
            Answer::WriteHalfASlice if self.name().contains("writev") => match slice_at(memory) {
                Some([at, len]) if count > 0 && len > 0 => {
                    let half = [at, len.div_ceil(2)];
                    self.write_instead(half.as_ptr().expose_provenance() as u64, 1)
                }
                _ => self.write_instead(memory, count),
            },
            Answer::WriteHalf | Answer::WriteHalfASlice if self.row().1 == Class::Write => {
                self.write_instead(memory, count.div_ceil(2))
            }
            Answer::Continue | Answer::WriteHalf | Answer::WriteHalfASlice => {
                self.send(0, 0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32)
            }
        };
        // Kernels before 5.5 cannot continue a call. Any other error means that a signal has interrupted it.
        if sent.is_err_and(|error| error.raw_os_error() == Some(libc::EINVAL)) {
            let _it_may_be_interrupted = self.send(0, libc::ENOSYS, 0);
        }
    }
}

/// Reads the path at an address of this process. It is empty if the address is wrong.
fn path_at(address: u64, bytes: &mut [u8; PATH_BYTES]) -> &Path {
    // The read ends where the memory does.
    let len = File::open("/proc/self/mem").and_then(|memory| memory.read_at(bytes, address)).unwrap_or(0);
    OsStr::from_bytes(bytes[..len].split(|byte| *byte == 0).next().unwrap_or_default()).as_ref()
}

/// Reads the `iovec` at an address of this process: the address and the length of a slice.
fn slice_at(address: u64) -> Option<[u64; 2]> {
    let mut fields = [[0; 8]; 2];
    File::open("/proc/self/mem").ok()?.read_exact_at(fields.as_flattened_mut(), address).ok()?;
    Some(fields.map(u64::from_ne_bytes))
}

/// Whether all threads with the filter have ended.
fn is_unused(listener: &OwnedFd) -> bool {
    let mut wanted = libc::pollfd { fd: listener.as_raw_fd(), events: 0, revents: 0 };
    // SAFETY: the call writes only to this one struct, which outlives it.
    unsafe { libc::poll(&raw mut wanted, 1, 0) };
    wanted.revents & libc::POLLHUP != 0
}

fn receive(listener: &Arc<OwnedFd>) -> io::Result<Stopped> {
    // SAFETY: the struct has only integers. The kernel requires them to be zero.
    let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    // SAFETY: the request has this type of argument, which outlives the call.
    if unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(Stopped { listener: listener.clone(), call })
}

/// From now on, passes the calls of this thread and of the threads that it starts to `handle`. That runs on a thread
/// without the filter.
///
/// # Errors
/// Why this system cannot stop calls.
pub(crate) fn supervise(stops: Stops, mut handle: impl FnMut(Stopped) + Send + 'static) -> Result<(), String> {
    let cannot = |error: io::Error| {
        format!("it needs seccomp notifications of Linux 5.5 or later, to stop the engine at each system call: {error}")
    };
    let (installed, listener) = mpsc::channel::<Arc<OwnedFd>>();
    let supervisor = move || {
        let Ok(listener) = listener.recv() else { return };
        loop {
            match receive(&listener) {
                Ok(stopped) if stopped.reads_no_data() => stopped.answer(Answer::Continue),
                Ok(stopped) => handle(stopped),
                Err(_) if is_unused(&listener) => return,
                // A signal has interrupted this thread or the stopped one.
                Err(error) if matches!(error.raw_os_error(), Some(libc::EINTR | libc::ENOENT)) => {}
                Err(_) => return,
            }
        }
    };
    thread::Builder::new().name("supervisor".to_owned()).spawn(supervisor).map_err(cannot)?;
    let is_chosen = |class| stops == Stops::ChangesAndReads || !matches!(class, Class::Read | Class::Open);
    let install =
        |flags| install(is_chosen, libc::SECCOMP_RET_USER_NOTIF, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | flags);
    // With this flag of Linux 5.19, a signal does not start a call again while it is handled.
    let listener = install(libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV).or_else(|_| install(0));
    // SAFETY: the result of a filter with a listener is a new descriptor.
    let listener = unsafe { OwnedFd::from_raw_fd(listener.map_err(cannot)? as i32) };
    let _the_probe_fails_without_a_supervisor = installed.send(Arc::new(listener));
    // SAFETY: the call has no pointers. It fails because of its descriptor if it is continued.
    unsafe { libc::ftruncate(-1, 0) };
    let probed = io::Error::last_os_error();
    if probed.raw_os_error() == Some(libc::EBADF) { Ok(()) } else { Err(cannot(probed)) }
}
